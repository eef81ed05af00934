//! What would make the watchdog of sbd or Proxmox reset a healthy node, or reset a failed one too
//! late.
//!
//! These checks read this machine's settings. Both programs need the same ones on all nodes.

use std::{path::Path, time::Duration};

use api::Remedy;
use config::sbd::Sbd;
use corosync_client::{CsError, Error, cmap::Value};
use diagnosis::Hazard;
use jiff::SignedDuration;

use crate::{
    local_daemon::Daemon,
    pacemaker::{Cib, FencingSettings, WatchdogWait},
    program,
};

/// The sbd that watches this daemon, if it has no disk.
pub(crate) fn diskless_sbd(daemon: &Daemon) -> Option<Sbd> {
    if !daemon.is_the_systems() {
        return None;
    }
    Sbd::of_this_machine().filter(|sbd| sbd.is_diskless)
}

/// Whether systemd gives sbd the timeouts of its file, and no others. A drop-in file can do that.
pub(crate) fn is_sbd_started_from_its_file() -> bool {
    let properties = "--property=Environment,EnvironmentFiles,ExecStart";
    program::run(&["systemctl", "show", properties, "sbd.service"])
        .is_ok_and(|unit| starts_from(&unit, Sbd::file()))
}

/// `unit`: properties as `systemctl show` prints them.
fn starts_from(unit: &str, file: Option<&Path>) -> bool {
    let values = |name| unit.lines().filter_map(move |it| it.strip_prefix(name));
    let files = values("EnvironmentFiles=")
        .filter_map(|it| it.split(' ').next())
        .map(Path::new)
        .filter(|path| Some(*path) == file || path.exists());
    // Such as `{ path=/usr/sbin/sbd ; argv[]=/usr/sbin/sbd $SBD_OPTS -p /run/sbd.pid watch ; ... }`.
    let is_neutral = |command: &str| {
        let options = command
            .split_once("/sbd $SBD_OPTS ")
            .and_then(|(_, rest)| rest.split_once("watch ;"));
        options.is_some_and(|(options, _)| Sbd::are_neutral(options))
    };
    let sets_timeout = |it: &str| it.contains("SBD_OPTS=") || it.contains("SBD_WATCHDOG_TIMEOUT=");
    files.eq(file)
        && values("ExecStart=").all(is_neutral)
        && !values("Environment=").any(sets_timeout)
}

/// The settings with which diskless sbd would not do its job at the next failure.
pub(crate) fn hazards(daemon: &Daemon) -> Vec<Hazard> {
    let Some(mut sbd) = diskless_sbd(daemon) else {
        return Vec::new();
    };
    let unknown = if sbd.watchdog.is_none() {
        Some(
            "SBD_WATCHDOG_TIMEOUT is not a plain time, a value in sbd's file has several lines, or \
             SBD_OPTS has an option such as -1, -3 or -I",
        )
    } else if is_sbd_started_from_its_file() {
        None
    } else {
        sbd.watchdog = None;
        Some("sbd.service has settings of its own, see `systemctl cat sbd`")
    };
    let unknown = unknown.map(|why| {
        format!("sbd's timeouts are not known, so pacemaker may not wait long enough: {why}")
    });
    let too_short = Cib::read()
        .map(|cib| short_waits(sbd, &cib.fencing))
        .unwrap_or_default();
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

/// What keeps a node under sbd from leaving its resources running when it hears that it has been
/// fenced. Empty if nothing is needed.
pub(crate) fn fence_reaction_remedies(daemon: &Daemon) -> Vec<Remedy> {
    if !daemon.is_the_systems() || Sbd::of_this_machine().is_none() {
        return Vec::new();
    }
    let reactions = Cib::read().map(|cib| cib.fencing.other_reactions);
    reactions
        .unwrap_or_default()
        .into_iter()
        .map(|property| Remedy::PanicWhenFenced { property })
        .collect()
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
fn short_waits(sbd: Sbd, fencing: &FencingSettings) -> Vec<Hazard> {
    let (Some(watchdog), Some(wait_min)) = (sbd.watchdog, sbd.fencing_wait_min()) else {
        return Vec::new();
    };
    let seconds = wait_min.as_secs();
    let hazard = |(property, wait): &(String, WatchdogWait)| {
        let fault = match wait {
            WatchdogWait::Off => return None,
            WatchdogWait::Fixed(wait) if *wait >= wait_min => return None,
            WatchdogWait::TwiceSbds if 2 * watchdog >= wait_min => return None,
            WatchdogWait::Fixed(wait) => {
                format!(
                    "pacemaker takes a node for fenced after {} s",
                    wait.as_secs()
                )
            }
            WatchdogWait::TwiceSbds => {
                "pacemaker takes a node for fenced after twice sbd's timeout".to_owned()
            }
            WatchdogWait::Unknown(text) => {
                format!("pacemaker's watchdog timeout {text:?} is not understood here")
            }
        };
        Some(Hazard {
            text: format!(
                "{fault}, but with SBD_WATCHDOG_TIMEOUT={} it must wait {seconds} s for the reset",
                watchdog.as_secs()
            ),
            remedy: Some(Remedy::RaiseWatchdogTimeout {
                property: property.clone(),
                seconds,
            }),
        })
    };
    let repeated = fencing.repeated_watchdog_name.map(|name| Hazard {
        text: format!(
            "the CIB has {name} more than once, so pacemaker's fencer ignores all of its values"
        ),
        remedy: None,
    });
    let too_short = fencing.watchdog_waits.iter().filter_map(hazard);
    too_short.chain(repeated).collect()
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
    let delay = property("RestartUSec")?;
    // systemd writes zero without a unit.
    let delay = match delay.trim() {
        "0" => Duration::ZERO,
        time => time.parse::<SignedDuration>().ok()?.unsigned_abs(),
    };
    (property("Restart")?.trim() != "no" && delay <= reset_max).then(|| {
        format!(
            "systemd restarts a failed daemon after {delay:?}, which disarms sbd before its reset \
             after up to {} s: see Restart= in `systemctl cat corosync`",
            reset_max.as_secs()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pacemaker_must_wait_twice_the_timeout_and_for_sbds_reaction() {
        let is_short = |watchdog, setting| {
            let sbd = Sbd {
                watchdog: Some(Duration::from_secs(watchdog)),
                is_diskless: true,
            };
            let cib = format!(
                r#"<cib><nvpair name="stonith-watchdog-timeout" value="{setting}"/></cib>"#
            );
            let cib = roxmltree::Document::parse(&cib).unwrap();
            !short_waits(sbd, &FencingSettings::of(&cib)).is_empty()
        };
        for setting in ["10", "10s", "1min", "-1", "0"] {
            assert!(!is_short(5, setting), "{setting}");
        }
        // Pacemaker 2.1.5 reads the last one as a minute.
        for (watchdog, setting) in [
            (5, "soon"),
            (5, "9"),
            (5, "6000ms"),
            (15, "29"),
            (2, "-1"),
            (40, "1min 30s"),
        ] {
            assert!(is_short(watchdog, setting), "{watchdog}, {setting}");
        }
    }

    #[test]
    fn a_unit_with_settings_of_its_own_is_noticed() {
        const UNIT: &str = "\
            ExecStart={ path=/usr/sbin/sbd ; argv[]=/usr/sbin/sbd $SBD_OPTS -p /run/sbd.pid watch ; pid=0 }\n\
            Environment=\n\
            EnvironmentFiles=/etc/default/sbd (ignore_errors=yes)\n";
        let is_plain = |unit: &str| starts_from(unit, Some(Path::new("/etc/default/sbd")));
        assert!(is_plain(UNIT));
        for (old, new) in [
            ("-p", "-I 20 -p"),
            ("$SBD_OPTS", "-1 30 $SBD_OPTS"),
            ("Environment=", "Environment=SBD_OPTS=-I20"),
            (
                "Environment=",
                "EnvironmentFiles=/dev/null (ignore_errors=no)",
            ),
            ("/etc/default/sbd", "/nowhere"),
        ] {
            assert!(!is_plain(&UNIT.replace(old, new)), "{new}");
        }
    }
}
