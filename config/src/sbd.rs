//! The settings of sbd on this machine, and what it concludes from ours. The rules are those of sbd
//! 1.5.

use std::{path::Path, time::Duration};

use crate::{parser::file::read_text, settings::Config};

/// An sbd that starts with `corosync.service`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sbd {
    /// `SBD_WATCHDOG_TIMEOUT`. With a disk, sbd uses the value on the disk instead.
    pub watchdog: Duration,
    /// Without a disk, sbd resets the machine whenever it doubts the daemon, pacemaker or quorum.
    pub is_diskless: bool,
}

const ENABLED: &str = "/etc/systemd/system/corosync.service.requires/sbd.service";
const FILES: [&str; 2] = ["/etc/default/sbd", "/etc/sysconfig/sbd"];
const DEFAULT_WATCHDOG: Duration = Duration::from_secs(5);
/// sbd feeds the watchdog until a watcher has been silent for 4 s, and looks once a second.
const REACTION: Duration = Duration::from_secs(5);

impl Sbd {
    /// `None` if its unit is not enabled, or systemd does not run. Blocks on the disk.
    pub fn of_this_machine() -> Option<Self> {
        // Of systemd's files in /run, the confined daemon sees this one.
        if !Path::new("/run/systemd/notify").exists() || !Path::new(ENABLED).is_symlink() {
            return None;
        }
        FILES
            .iter()
            .find_map(|path| read_text(Path::new(path)).ok())
            .map(|text| Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        let value = |name: &str| {
            let last = text
                .lines()
                .rev()
                .find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
            last.unwrap_or_default().trim_matches(['"', '\'', ' '])
        };
        let seconds = value("SBD_WATCHDOG_TIMEOUT")
            .trim_end_matches('s')
            .parse::<u32>();
        let has_option = value("SBD_OPTS")
            .split_whitespace()
            .any(|word| word.starts_with("-d"));
        Self {
            watchdog: seconds.map_or(DEFAULT_WATCHDOG, |seconds| {
                Duration::from_secs(seconds.into())
            }),
            is_diskless: value("SBD_DEVICE").is_empty() && !has_option,
        }
    }

    /// The longest time from a hang of the daemon, or a membership without quorum, to the reset by
    /// a diskless sbd.
    pub fn reset_max(self) -> Duration {
        self.watchdog + REACTION
    }

    /// Why sbd would reset a healthy node as soon as it has this configuration, and what to do.
    pub fn objection_to(self, config: &Config) -> Option<String> {
        let device = config.qdevice()?;
        // sbd compares whole seconds, and does not see arbiters.
        if !self.is_diskless || device.sync_timeout.as_secs() <= self.watchdog.as_secs() {
            return None;
        }
        Some(format!(
            "diskless sbd resets a node whose quorum.device.sync_timeout ({} ms) exceeds \
             SBD_WATCHDOG_TIMEOUT ({} s): lower sync_timeout, raise sbd's timeout and restart the \
             cluster, or use an arbiter",
            device.sync_timeout.as_millis(),
            self.watchdog.as_secs()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_assignment_counts_and_a_comment_does_not() {
        let sbd = Sbd::parse(
            "#SBD_DEVICE=/dev/sdb\nSBD_WATCHDOG_TIMEOUT=5\nSBD_WATCHDOG_TIMEOUT=\"15\"\n",
        );
        assert_eq!(
            sbd,
            Sbd {
                watchdog: Duration::from_secs(15),
                is_diskless: true
            }
        );
        assert_eq!(
            Sbd::parse("SBD_DEVICE=\"\""),
            Sbd {
                watchdog: DEFAULT_WATCHDOG,
                is_diskless: true
            }
        );
        for text in [
            "SBD_DEVICE=\"/dev/sdb;/dev/sdc\"",
            "SBD_OPTS=\"-n alpha -d /dev/sdb\"",
        ] {
            assert!(!Sbd::parse(text).is_diskless, "{text}");
        }
    }
}
