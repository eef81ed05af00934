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

use std::{fs, path::Path, thread, time::Duration};

use config::{Config, sbd::Sbd};

use super::{
    unit::{COROSYNC, PACEMAKER, SBD, Unit},
    uptime,
};
use crate::{Failure, say};

/// Enough for a fence agent and the usual delay in a pair.
const FENCE_AGENT_MAX: Duration = Duration::from_secs(30);

/// For a timeout that cannot be read. A wait that is too long delays a node that has failed anyway,
/// but one that is too short allows two writers.
const UNKNOWN_MAX: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// An environment file of `corosync.service`.
const START_ENVIRONMENT: &str = "/run/corosync-start.env";

/// Returns when the daemon may start, and tells it whether resources may have outlived the last one.
pub(super) fn await_fencing() -> Result<(), Failure> {
    let ended = time_of(COROSYNC, "ActiveExit")?;
    // An orderly stop ends both units, so sbd is not older than the end of the daemon.
    if has_sbd_outlived(ended)? {
        wait_for_sbd(ended)?;
    }
    let answer = if had_pacemaker(ended)? { "yes" } else { "no" };
    fs::write(
        START_ENVIRONMENT,
        format!("COROSYNC_ENDED_UNDER_PACEMAKER={answer}\n"),
    )
    .map_err(|error| Failure::new(format_args!("cannot write {START_ENVIRONMENT}: {error}")))
}

/// Returns when sbd may stop.
pub(super) fn await_reset() -> Result<(), Failure> {
    // In an orderly stop, the daemon is the last to end.
    if COROSYNC.is_active()? {
        return Ok(());
    }
    let ended = time_of(COROSYNC, "ActiveExit")?;
    if had_pacemaker(ended)? && has_sbd_outlived(ended)? {
        wait_for_sbd(ended)?;
    }
    Ok(())
}

/// Waits while sbd runs, until it must have reset the node whose daemon has `ended`.
fn wait_for_sbd(ended: Duration) -> Result<(), Failure> {
    let until = ended + reset_max();
    if uptime() < until {
        say(&format!(
            "the daemon has ended while {} was running: waiting up to {} s, so that this node can \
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

/// With a disk, sbd acts only when the others have missed this node and have written their message.
fn reset_max() -> Duration {
    let watchdog = Sbd::of_this_machine().and_then(Sbd::reset_max);
    let eviction = configuration().map(|it| it.executive.links.peer_timeout);
    eviction.unwrap_or(UNKNOWN_MAX) + watchdog.unwrap_or(UNKNOWN_MAX) + FENCE_AGENT_MAX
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
