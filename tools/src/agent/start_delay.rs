//! Keeps a daemon that has ended under Pacemaker from coming back before its node is fenced.
//!
//! Pacemaker cannot stop its resources without the daemon, so they keep running. There are two ways
//! in which the daemon can come back too soon:
//!
//! - **A start.** The units of corosync-qdevice, corosync-notifyd and Pacemaker restart by
//!   themselves, and start `corosync.service` within a second. sbd would reconnect and end its
//!   countdown. With power fencing, the node would be in the ring again when it is switched off,
//!   and the ring would wait for it. `corosync-start-delay.service` delays the start.
//! - **A stop or restart** by a script or an administrator. systemd would stop sbd, while the other
//!   nodes count on the reset. `corosync-sbd-guard.service` delays that stop.

use std::{fs, path::Path, thread, time::Duration};

use config::{Config, sbd::Sbd};

use super::{
    unit::{COROSYNC, PACEMAKER, SBD, Unit},
    uptime,
};
use crate::{Failure, pacemaker, say};

/// Enough for a fence agent and the usual delay in a pair.
const FENCE_AGENT_MAX: Duration = Duration::from_secs(30);

/// For a timeout that cannot be read. A wait that is too long delays a node that has failed anyway,
/// but one that is too short allows two writers.
const UNKNOWN_MAX: Duration = Duration::from_secs(300);

/// Pacemaker does not answer without the daemon, but keeps its configuration here.
const STORED_CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns when the daemon may start.
pub(super) fn await_fencing() -> Result<(), Failure> {
    let ended = time_of(COROSYNC, "ActiveExit")?;
    // An orderly stop ends both units, so neither is older than the end of the daemon.
    if has_outlived(SBD, ended)? {
        wait_while(SBD, ended, reset_max())
    } else if has_outlived(PACEMAKER, ended)? && is_being_fenced() {
        wait_while(PACEMAKER, ended, FENCE_AGENT_MAX)
    } else {
        Ok(())
    }
}

/// Returns when sbd may stop.
pub(super) fn await_reset() -> Result<(), Failure> {
    // In an orderly stop, the daemon is the last to end.
    if COROSYNC.is_active()? {
        return Ok(());
    }
    let ended = time_of(COROSYNC, "ActiveExit")?;
    let had_pacemaker = !PACEMAKER.is_inactive()? || time_of(PACEMAKER, "InactiveEnter")? > ended;
    if had_pacemaker && has_outlived(SBD, ended)? {
        wait_while(SBD, ended, reset_max())?;
    }
    Ok(())
}

/// Waits while `unit` runs, for at most `limit` after the daemon has `ended`.
fn wait_while(unit: Unit<'_>, ended: Duration, limit: Duration) -> Result<(), Failure> {
    let until = ended + limit;
    if uptime() < until {
        say(&format!(
            "the daemon has ended while {} was running: waiting up to {} s, so that this node can \
             be fenced",
            unit.0,
            until.saturating_sub(uptime()).as_secs()
        ));
    }
    while uptime() < until && has_outlived(unit, ended)? {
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

/// Whether another node has probably heard of the crash, and runs a fence agent. Safety does not
/// rest on the answer, because Pacemaker waits for that agent.
fn is_being_fenced() -> bool {
    configuration().is_some_and(|config| config.cluster.nodes.len() > 1)
        && fs::read_to_string(STORED_CIB).is_ok_and(|cib| pacemaker::uses_fence_device(&cib))
}

fn configuration() -> Option<Config> {
    config::load(&config::find(Path::new("/etc/corosync"))).ok()
}

fn has_outlived(unit: Unit<'_>, ended: Duration) -> Result<bool, Failure> {
    Ok(unit.is_active()? && time_of(unit, "ActiveEnter")? < ended)
}

/// Zero if the event has not happened since the boot.
fn time_of(unit: Unit<'_>, event: &str) -> Result<Duration, Failure> {
    let micros = unit.property(&format!("{event}TimestampMonotonic"))?;
    Ok(Duration::from_micros(micros.parse().map_err(Failure::new)?))
}
