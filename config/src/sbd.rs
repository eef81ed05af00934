//! The settings of sbd on this machine, and what it concludes from ours. The rules are those of sbd
//! 1.5.

use std::{path::Path, time::Duration};

use crate::{detection::FailureDetection, parser::file::read_text, settings::Config};

/// An sbd that starts with `corosync.service`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sbd {
    /// `SBD_WATCHDOG_TIMEOUT`, or the option `-1`. With a disk, sbd uses the value on the disk
    /// instead. `None` if it cannot be read or understood.
    pub watchdog: Option<Duration>,
    /// Without a disk, sbd resets the machine whenever it doubts the daemon, pacemaker or quorum.
    pub is_diskless: bool,
}

/// Each of these links makes sbd start.
const ENABLED: [&str; 3] = [
    "/etc/systemd/system/corosync.service.requires/sbd.service",
    "/etc/systemd/system/pacemaker.service.requires/sbd.service",
    "/etc/systemd/system/multi-user.target.wants/sbd.service",
];
/// It exists while sbd runs, however that was started. The confined daemon does not see it.
const PID_FILE: &str = "/run/sbd.pid";
/// Ordinary stalls of a virtual machine or a switch last this long.
const COMMON_STALL: Duration = Duration::from_secs(2);
const FILES: [&str; 2] = ["/etc/default/sbd", "/etc/sysconfig/sbd"];
const DEFAULT_WATCHDOG: Duration = Duration::from_secs(5);
/// sbd feeds the watchdog until a watcher has been silent for 4 s, and looks once a second.
const REACTION: Duration = Duration::from_secs(5);

impl Sbd {
    /// `None` if sbd is neither enabled nor running, or systemd does not run. If its settings
    /// cannot be read, it counts as diskless, which is the safe assumption. Blocks on the disk.
    pub fn of_this_machine() -> Option<Self> {
        // Of systemd's files in /run, the confined daemon sees this one.
        let has_systemd = Path::new("/run/systemd/notify").exists();
        let is_enabled = ENABLED.iter().any(|link| Path::new(link).is_symlink());
        if !(has_systemd && (is_enabled || Self::is_running())) {
            return None;
        }
        let text = match FILES.iter().map(Path::new).find(|path| path.exists()) {
            Some(path) => read_text(path).ok(),
            None => Some(String::new()),
        };
        let unknown = Self {
            watchdog: None,
            is_diskless: true,
        };
        Some(text.map_or(unknown, |text| Self::parse(&text)))
    }

    /// Whether sbd runs now. Always false in the confined daemon.
    pub fn is_running() -> bool {
        Path::new(PID_FILE).exists()
    }

    fn parse(text: &str) -> Self {
        let value = |name: &str| {
            let last = text.lines().rev().find_map(|line| {
                line.trim()
                    .strip_prefix(name)?
                    .trim_start()
                    .strip_prefix('=')
            });
            last.unwrap_or_default().trim_matches(['"', '\'', ' '])
        };
        let mut timeout = value("SBD_WATCHDOG_TIMEOUT");
        let mut options = value("SBD_OPTS").split_whitespace();
        while let Some(option) = options.next() {
            match option.strip_prefix("-1") {
                Some("") => timeout = options.next().unwrap_or(option),
                Some(attached) => timeout = attached,
                None => {}
            }
        }
        let has_option = value("SBD_OPTS")
            .split_whitespace()
            .any(|word| word.starts_with("-d"));
        Self {
            watchdog: if timeout.is_empty() {
                Some(DEFAULT_WATCHDOG)
            } else {
                parse_timeout(timeout)
            },
            is_diskless: !value("SBD_DEVICE").starts_with('/') && !has_option,
        }
    }

    /// The longest time from a hang of the daemon, or a membership without quorum, to the reset by
    /// a diskless sbd. `None` if its timeout is not known.
    pub fn reset_max(self) -> Option<Duration> {
        Some(self.watchdog? + REACTION)
    }

    /// Why the failure detection of this configuration is too fast for this sbd.
    pub fn objection_to_detection(self, config: &Config) -> Option<String> {
        let links = &config.executive.links;
        if !self.is_diskless {
            return None;
        }
        let setting = if config.executive.detection == FailureDetection::Fast {
            "totem.failure_detection is fast"
        } else if links.peer_timeout <= COMMON_STALL {
            "totem.token or totem.peer_timeout is below its default"
        } else {
            return None;
        };
        Some(format!(
            "a node that is silent for {} ms is evicted, and diskless sbd then resets it; a \
             network outage of that length can reset all nodes ({setting})",
            links.peer_timeout.as_millis()
        ))
    }

    /// Why sbd would reset a healthy node as soon as it has this configuration.
    pub fn objection_to(self, config: &Config) -> Option<String> {
        let device = config.qdevice()?;
        // An unknown timeout is a finding of its own, and no reason to refuse a reload.
        let watchdog = self.watchdog?;
        // sbd compares whole seconds, and does not see arbiters.
        if !self.is_diskless || device.sync_timeout.as_secs() <= watchdog.as_secs() {
            return None;
        }
        Some(format!(
            "diskless sbd resets a node whose quorum.device.sync_timeout ({} ms) exceeds \
             SBD_WATCHDOG_TIMEOUT ({} s)",
            device.sync_timeout.as_millis(),
            watchdog.as_secs()
        ))
    }
}

/// sbd reads a time with Pacemaker's units, and rounds it down to seconds.
fn parse_timeout(text: &str) -> Option<Duration> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let number = u64::from(digits.trim().parse::<u32>().ok()?);
    let seconds = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "ms" | "msec" => number / 1_000,
        "" | "s" | "sec" => number,
        "m" | "min" => number * 60,
        "h" | "hr" => number * 3_600,
        _ => return None,
    };
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_understood_or_unknown_but_never_taken_for_the_default() {
        for text in [
            "SBD_WATCHDOG_TIMEOUT=1min",
            "SBD_WATCHDOG_TIMEOUT = 60000ms",
            "SBD_OPTS=\"-v -1 60\"\nSBD_WATCHDOG_TIMEOUT=5",
            "SBD_OPTS=-160",
        ] {
            assert_eq!(
                Sbd::parse(text).watchdog,
                Some(Duration::from_secs(60)),
                "{text}"
            );
        }
        for text in [
            "SBD_WATCHDOG_TIMEOUT=$LONG",
            "SBD_WATCHDOG_TIMEOUT=60 # long",
        ] {
            assert_eq!(Sbd::parse(text).watchdog, None, "{text}");
        }
    }

    #[test]
    fn the_last_assignment_counts_and_a_comment_does_not() {
        let sbd = Sbd::parse(
            "#SBD_DEVICE=/dev/sdb\nSBD_WATCHDOG_TIMEOUT=5\nSBD_WATCHDOG_TIMEOUT=\"15\"\n",
        );
        assert_eq!(
            sbd,
            Sbd {
                watchdog: Some(Duration::from_secs(15)),
                is_diskless: true
            }
        );
        assert_eq!(
            Sbd::parse("SBD_DEVICE=\"\""),
            Sbd {
                watchdog: Some(DEFAULT_WATCHDOG),
                is_diskless: true
            }
        );
        for text in ["", "SBD_DEVICE=\"\" # none", "SBD_DEVICE=$DISK"] {
            assert!(Sbd::parse(text).is_diskless, "{text}");
        }
        for text in [
            "SBD_DEVICE=\"/dev/sdb;/dev/sdc\"",
            "SBD_OPTS=\"-n alpha -d /dev/sdb\"",
        ] {
            assert!(!Sbd::parse(text).is_diskless, "{text}");
        }
    }
}
