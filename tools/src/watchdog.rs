//! What would make the watchdog of sbd or Proxmox reset a healthy node, or reset a failed one too
//! late.
//!
//! These checks read this machine's settings. Both programs need the same ones on all nodes.

use api::Remedy;
use config::sbd::Sbd;
use corosync_client::{CsError, Error, cmap::Value};
use diagnosis::Hazard;
use jiff::SignedDuration;

use crate::{local_daemon::Daemon, pacemaker::Cib, program};

/// The sbd that watches this daemon, if it has no disk.
pub(crate) fn diskless_sbd(daemon: &Daemon) -> Option<Sbd> {
    if !daemon.is_the_systems() {
        return None;
    }
    Sbd::of_this_machine().filter(|sbd| sbd.is_diskless)
}

/// The settings with which diskless sbd would not do its job at the next failure.
pub(crate) fn hazards(daemon: &Daemon) -> Vec<Hazard> {
    let Some(sbd) = diskless_sbd(daemon) else {
        return Vec::new();
    };
    let unknown = sbd.watchdog.is_none().then(|| {
        "SBD_WATCHDOG_TIMEOUT is not understood, so it is not known whether pacemaker waits long \
         enough"
            .to_owned()
    });
    let timeout = Cib::read().ok().and_then(|cib| cib.watchdog_timeout);
    let too_short = timeout.and_then(|timeout| short_fencing_timeout(sbd, &timeout));
    [
        unknown,
        automatic_restart(sbd),
        objection_to_leaving(daemon),
    ]
    .into_iter()
    .flatten()
    .map(|text| Hazard { text, remedy: None })
    .chain(too_short)
    .collect()
}

/// Whether a node under sbd would keep its resources running when it hears that it has been fenced.
pub(crate) fn lacks_fence_reaction(daemon: &Daemon) -> bool {
    daemon.is_the_systems()
        && Sbd::of_this_machine().is_some()
        && Cib::read().is_ok_and(|cib| !cib.panics_when_fenced)
}

/// Why no node of this cluster may stop, even in an orderly way.
pub(crate) fn objection_to_leaving(daemon: &Daemon) -> Option<String> {
    diskless_sbd(daemon)?;
    match daemon.cmap().and_then(|cmap| cmap.get("quorum.two_node")) {
        Ok(Value::U8(1)) => Some(TWO_NODE_RESETS.to_owned()),
        Ok(_) | Err(Error::Service(CsError::NotExist)) => None,
        Err(error) => Some(format!(
            "cannot check quorum.two_node, with which diskless sbd resets a lone node: {error}"
        )),
    }
}

pub(crate) const TWO_NODE_RESETS: &str = "with quorum.two_node, diskless sbd resets a node soon \
    after the other one has gone";

/// Pacemaker accepts any value from sbd's own timeout on. corosync's slow failure detection often
/// hides that this is too short.
fn short_fencing_timeout(sbd: Sbd, setting: &str) -> Option<Hazard> {
    let watchdog = sbd.watchdog?;
    let reset_max = sbd.reset_max()?;
    let Some(setting) = parse_time(setting) else {
        let text = format!(
            "stonith-watchdog-timeout is {setting:?}, which is not understood here; a reset by sbd \
             can take {} s",
            reset_max.as_secs()
        );
        return Some(Hazard { text, remedy: None });
    };
    // A negative value means twice sbd's timeout, and zero that pacemaker does not rely on the
    // watchdog.
    let timeout = if setting.is_negative() {
        2 * watchdog
    } else {
        setting.unsigned_abs()
    };
    if timeout.is_zero() || timeout >= reset_max {
        return None;
    }
    let text = format!(
        "pacemaker takes a node for fenced after {} s, but with SBD_WATCHDOG_TIMEOUT={} its reset \
         can take {} s",
        timeout.as_secs(),
        watchdog.as_secs(),
        reset_max.as_secs(),
    );
    let seconds = reset_max.max(2 * watchdog).as_secs();
    let remedy = Some(Remedy::RaiseWatchdogTimeout { seconds });
    Some(Hazard { text, remedy })
}

/// systemd restarts sbd together with the daemon, which ends its countdown.
fn automatic_restart(sbd: Sbd) -> Option<String> {
    let reset_max = sbd.reset_max()?;
    let property = |name| {
        program::run(&[
            "systemctl",
            "show",
            "--value",
            "--property",
            name,
            "corosync.service",
        ])
        .ok()
    };
    let delay = parse_time(&property("RestartUSec")?)?.unsigned_abs();
    (property("Restart")?.trim() != "no" && delay <= reset_max).then(|| {
        format!(
            "systemd restarts a failed daemon after {delay:?}, which disarms sbd before its reset \
             after up to {} s: see Restart= in `systemctl cat corosync`",
            reset_max.as_secs()
        )
    })
}

/// A time as pacemaker and systemd write it: seconds, or numbers with units.
fn parse_time(text: &str) -> Option<SignedDuration> {
    text.trim()
        .parse()
        .map(SignedDuration::from_secs)
        .or_else(|_| text.trim().parse())
        .ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn pacemaker_must_wait_for_the_watchdog_and_for_sbds_reaction() {
        let is_short = |watchdog, setting| {
            let sbd = Sbd {
                watchdog: Some(Duration::from_secs(watchdog)),
                is_diskless: true,
            };
            short_fencing_timeout(sbd, setting).is_some()
        };
        assert!(is_short(5, "soon"));
        for setting in ["10", "10s", "1min 10s", "-1", "0"] {
            assert!(!is_short(5, setting), "{setting}");
        }
        assert!(
            is_short(5, "9") && is_short(5, "6000ms") && is_short(60, "1min") && is_short(2, "-1")
        );
    }
}
