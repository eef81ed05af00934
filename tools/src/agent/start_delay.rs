//! `corosync-start-delay.service`: keeps a daemon that has ended under pacemaker from coming back
//! before its node is fenced.
//!
//! `corosync.service` does not restart by itself. But the units of corosync-qdevice,
//! corosync-notifyd and pacemaker do, and they start it within a second. sbd would reconnect and
//! end its countdown, while the other nodes already count on the reset. With power fencing, the
//! node would be in the ring again when it is switched off, and the ring would wait for it.

use std::{thread, time::Duration};

use config::sbd::Sbd;

use super::{
    unit::{COROSYNC, PACEMAKER, SBD, Unit},
    uptime,
};
use crate::{Failure, say};

/// Enough for a fence agent and the usual delay in a pair. Safety does not rest on it, because
/// pacemaker waits for the agent.
const FENCE_AGENT_MAX: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns when the daemon may start.
pub(super) fn run() -> Result<(), Failure> {
    let ended = time_of(COROSYNC, "ActiveExitTimestampMonotonic")?;
    let reset_max = Sbd::of_this_machine().map_or(Duration::ZERO, Sbd::reset_max);
    let until = ended + reset_max + FENCE_AGENT_MAX;
    let mut has_explained = false;
    // An orderly stop ends both units, so neither is older than the end of the daemon.
    while uptime() < until && (has_outlived(PACEMAKER, ended)? || has_outlived(SBD, ended)?) {
        if !has_explained {
            say(&format!(
                "the daemon has ended while pacemaker or sbd was running: waiting up to {} s \
                 before it starts again, so that this node can be fenced",
                until.saturating_sub(uptime()).as_secs()
            ));
            has_explained = true;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn has_outlived(unit: Unit<'_>, ended: Duration) -> Result<bool, Failure> {
    Ok(unit.is_active()? && time_of(unit, "ActiveEnterTimestampMonotonic")? < ended)
}

/// Zero if the event has not happened since the boot.
fn time_of(unit: Unit<'_>, event: &str) -> Result<Duration, Failure> {
    Ok(Duration::from_micros(
        unit.property(event)?.parse().map_err(Failure::new)?,
    ))
}
