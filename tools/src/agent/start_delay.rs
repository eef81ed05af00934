//! Keeps a daemon that has ended under Pacemaker from coming back before sbd resets its node.
//!
//! Pacemaker cannot stop its resources without the daemon, so they keep running. There are two ways
//! in which the daemon can come back too soon:
//!
//! - **A start.** The units of corosync-qdevice, corosync-notifyd and Pacemaker restart by
//!   themselves, and start `corosync.service` within a second. sbd would reconnect and end its
//!   countdown. `corosync-start-delay.service` delays the start.
//! - **A stop or restart** by a script or an administrator. systemd would stop sbd, while the other
//!   nodes count on the reset. `corosync-sbd-guard.service` delays that stop.
//!
//! The first also applies to a Pacemaker that was killed beside a running daemon.

use std::{fs, path::Path, thread, time::Duration};

use config::{Config, sbd::Sbd};

use super::{
    unit::{COROSYNC, PACEMAKER, SBD, Unit},
    uptime,
};
use crate::{Failure, local_daemon::Daemon, pacemaker::FencingSettings, program, say, watchdog};

/// For a busy machine, on which sbd and the eviction are late.
const MARGIN: Duration = Duration::from_secs(30);

/// For a time that this node cannot know: a setting that is not understood, or how long the others
/// need to fence it. A wait that is too long delays a node that has failed anyway, but one that is
/// too short allows two writers.
const UNKNOWN_MAX: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// An environment file of `corosync.service`.
const START_ENVIRONMENT: &str = "/run/corosync-start.env";

/// Returns when the daemon or Pacemaker may start. Tells the daemon whether resources may have
/// outlived the last one.
pub(super) fn await_fencing() -> Result<(), Failure> {
    if COROSYNC.is_active()? {
        return await_reset_for_pacemaker();
    }
    let ended = time_of(COROSYNC, "ActiveExit")?;
    // An orderly stop ends both units, so sbd is not older than the end of the daemon.
    if has_sbd_outlived(ended)? {
        // The others do not fence a node whose Pacemaker has stopped.
        let limit = if had_pacemaker(ended)? {
            fencing_max()
        } else {
            self_reset_max()
        };
        wait_for_sbd("the daemon", ended, limit)?;
    }
    let answer = if had_pacemaker(ended)? { "yes" } else { "no" };
    fs::write(
        START_ENVIRONMENT,
        format!("COROSYNC_ENDED_UNDER_PACEMAKER={answer}\n"),
    )
    .map_err(|error| Failure::new(format_args!("cannot write {START_ENVIRONMENT}: {error}")))
}

/// The other nodes begin their wait when this node's controller is gone. A new Pacemaker would end
/// the countdown of diskless sbd, but not that wait.
fn await_reset_for_pacemaker() -> Result<(), Failure> {
    if !Sbd::of_this_machine().is_some_and(|sbd| sbd.is_diskless) {
        return Ok(());
    }
    // CLD_KILLED and CLD_DUMPED. Unlike the unit's result, they survive `systemctl reset-failed`.
    let was_killed = matches!(PACEMAKER.property("ExecMainCode")?.as_str(), "2" | "3");
    let ended = time_of(PACEMAKER, "ActiveExit")?;
    // If only the main process was killed, its successor adopts the others, and nobody is fenced.
    if was_killed && has_sbd_outlived(ended)? && !has_controller().unwrap_or(false) {
        wait_for_sbd("pacemaker", ended, fencing_max())?;
    }
    Ok(())
}

fn has_controller() -> Result<bool, Failure> {
    let daemon = Daemon::default();
    let node = daemon.cfg()?.local_get()?;
    let nodes = daemon.groups()?.remove("crmd").unwrap_or_default();
    Ok(nodes.contains(&node))
}

/// Returns when sbd may stop.
pub(super) fn await_reset() -> Result<(), Failure> {
    // In an orderly stop, the daemon is the last to end.
    if COROSYNC.is_active()? {
        return Ok(());
    }
    let ended = time_of(COROSYNC, "ActiveExit")?;
    if had_pacemaker(ended)? && has_sbd_outlived(ended)? {
        let limit = fencing_max();
        if has_fence_device() {
            return await_fencing_or_shutdown(ended, limit);
        }
        wait_for_sbd("the daemon", ended, limit)?;
    }
    Ok(())
}

/// The other nodes may write to sbd's disk at any later time, and then take the reset for granted. So
/// sbd has to run for as long as the resources do. Only a shutdown, which ends those, has the `limit`.
fn await_fencing_or_shutdown(ended: Duration, limit: Duration) -> Result<(), Failure> {
    say(&format!(
        "the daemon has ended while pacemaker was running, so resources may still run: {} keeps \
         running until this node is fenced or rebooted",
        SBD.0
    ));
    while has_sbd_outlived(ended)? && !(uptime() >= ended + limit && is_shutting_down()) {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn is_shutting_down() -> bool {
    let state = program::run(&["systemctl", "show", "--value", "-pSystemState"]);
    state.is_ok_and(|state| state.trim() == "stopping")
}

/// Any fence device counts: see [`fencing_max`].
fn has_fence_device() -> bool {
    FencingSettings::stored().is_none_or(|settings| settings.has_device)
}

/// Waits while sbd runs, at most until `limit` has passed since `program` has `ended`.
fn wait_for_sbd(program: &str, ended: Duration, limit: Duration) -> Result<(), Failure> {
    let until = ended + limit;
    if uptime() < until {
        say(&format!(
            "{program} has ended while {} was running: waiting up to {} s, so that this node can \
             be fenced",
            SBD.0,
            until.saturating_sub(uptime()).as_secs()
        ));
    }
    while uptime() < until && has_sbd_outlived(ended)? {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// How long sbd may need to reset a node that has failed under Pacemaker.
///
/// With a disk, sbd acts only on the message of another node. That node first waits for Pacemaker's
/// fencing delays. Before that, it may have to elect a controller, wait for a quorum device, or try
/// other fence devices, and nothing here shows how long that takes. The sender then takes the reset
/// for granted, whether or not an sbd has read its message.
///
/// Any fence device counts, because sbd's file need not show the disk that the running sbd has. A
/// diskless sbd resets the node long before the longer wait is over.
fn fencing_max() -> Duration {
    let delays = match FencingSettings::stored() {
        Some(settings) if !settings.has_device => return self_reset_max(),
        settings => settings.and_then(|it| it.delays),
    };
    eviction_max() + delays.unwrap_or(UNKNOWN_MAX) + UNKNOWN_MAX.max(watchdog_max() + MARGIN)
}

/// How long sbd may need to reset the node without a message.
fn self_reset_max() -> Duration {
    eviction_max() + watchdog_max() + MARGIN
}

fn watchdog_max() -> Duration {
    if Sbd::has_file_changed() || !watchdog::is_sbd_started_from_its_file() {
        return UNKNOWN_MAX;
    }
    Sbd::of_this_machine()
        .and_then(Sbd::reset_max)
        .unwrap_or(UNKNOWN_MAX)
}

fn eviction_max() -> Duration {
    configuration().map_or(UNKNOWN_MAX, |it| it.executive.links.peer_timeout)
}

fn configuration() -> Option<Config> {
    config::load(&config::find(Path::new("/etc/corosync"))).ok()
}

fn had_pacemaker(ended: Duration) -> Result<bool, Failure> {
    Ok(!ended.is_zero()
        && (!PACEMAKER.is_inactive()? || time_of(PACEMAKER, "InactiveEnter")? > ended))
}

fn has_sbd_outlived(ended: Duration) -> Result<bool, Failure> {
    Ok(SBD.is_active()? && time_of(SBD, "ActiveEnter")? < ended)
}

/// Zero if the event has not happened since the boot.
fn time_of(unit: Unit<'_>, event: &str) -> Result<Duration, Failure> {
    let micros = unit.property(&format!("{event}TimestampMonotonic"))?;
    Ok(Duration::from_micros(micros.parse().map_err(Failure::new)?))
}
