//! The settings of sbd on this machine, and what it concludes from ours. The rules are those of sbd
//! 1.5.

use std::{path::Path, time::Duration};

use crate::{detection::FailureDetection, parser::file::read_text, settings::Config};

/// An sbd that starts with `corosync.service`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sbd {
    /// `SBD_WATCHDOG_TIMEOUT`. With a disk, sbd uses the value on the disk instead. `None` if it
    /// cannot be read or understood, or if an option may change the time to a reset.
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
/// sbd feeds the watchdog until a watcher has been silent for 4 s, and looks once a second. Only its
/// options `-I` and `-3` change that.
const REACTION: Duration = Duration::from_secs(5);

/// The options that leave the time to a reset alone: those without a value, and those with one.
const NEUTRAL_FLAGS: &str = "cDPRvWz";
const NEUTRAL_WITH_VALUE: &str = "245dFnprSstw";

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
        let text = match Self::file() {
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

    /// The file with its settings, if there is one.
    pub fn file() -> Option<&'static Path> {
        FILES.into_iter().map(Path::new).find(|path| path.exists())
    }

    /// Whether the running sbd has read an earlier version of its file.
    pub fn has_file_changed() -> bool {
        let modified = |path: &Path| path.metadata().ok()?.modified().ok();
        match (
            Self::file().and_then(modified),
            modified(Path::new(PID_FILE)),
        ) {
            (Some(edited), Some(started)) => edited > started,
            _ => false,
        }
    }

    /// Whether these options are all known to leave the time to a reset alone. `-1`, `-3` and `-I`
    /// set timeouts, for example, and with `-T` the watchdog keeps its own.
    pub fn are_neutral(options: &str) -> bool {
        neutral_letters(options).is_some()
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
        let options = value("SBD_OPTS");
        let letters = neutral_letters(options);
        let watchdog = match value("SBD_WATCHDOG_TIMEOUT") {
            _ if letters.is_none() || !text.lines().all(ends_its_value) => None,
            "" => Some(DEFAULT_WATCHDOG),
            // sbd rounds it down to seconds.
            timeout => parse_time(timeout).map(|time| Duration::from_secs(time.as_secs())),
        };
        let has_disk_option = letters.is_some_and(|letters| letters.contains('d'))
            || options.split_whitespace().any(|it| it.starts_with("-d"));
        Self {
            watchdog,
            is_diskless: !value("SBD_DEVICE").starts_with('/') && !has_disk_option,
        }
    }

    /// The longest time from a hang of the daemon, or a membership without quorum, to the reset by
    /// a diskless sbd. `None` if its timeout is not known.
    pub fn reset_max(self) -> Option<Duration> {
        Some(self.watchdog? + REACTION)
    }

    /// The least time for which Pacemaker must wait for a reset by a diskless sbd: twice its timeout,
    /// and at least 5 s more than that timeout.
    pub fn fencing_wait_min(self) -> Option<Duration> {
        Some(self.reset_max()?.max(2 * self.watchdog?))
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

/// A time as sbd and all versions of Pacemaker read it: a whole number, and at most one unit. They
/// accept more, but not as it is meant: `1min 30s` and `1.5min` can both be a minute.
pub fn parse_time(text: &str) -> Option<Duration> {
    let text = text.trim();
    let digits = text.trim_end_matches(char::is_alphabetic);
    let number = digits.trim_end().parse::<u32>().ok()?;
    let unit = match text[digits.len()..].to_ascii_lowercase().as_str() {
        _ if digits.starts_with('+') => return None,
        "ms" | "msec" => Duration::from_millis(1),
        "" | "s" | "sec" => Duration::from_secs(1),
        "m" | "min" => Duration::from_secs(60),
        "h" | "hr" => Duration::from_secs(3_600),
        _ => return None,
    };
    Some(unit * number)
}

/// The letters of these options. `None` unless each word is a neutral option or its value, so that no
/// other spelling, such as `-vI20` or a quoted word, can hide a timeout.
fn neutral_letters(options: &str) -> Option<String> {
    let mut letters = String::new();
    let mut words = options.split_whitespace();
    while let Some(word) = words.next() {
        let mut rest = word.strip_prefix('-')?.chars();
        while let Some(letter) = rest.next() {
            letters.push(letter);
            if NEUTRAL_WITH_VALUE.contains(letter) {
                if rest.as_str().is_empty() {
                    words.next()?;
                }
                break;
            }
            if !NEUTRAL_FLAGS.contains(letter) {
                return None;
            }
        }
    }
    Some(letters)
}

/// systemd continues a value on the next line after a backslash, and within quotes.
fn ends_its_value(line: &str) -> bool {
    let is_comment = line.trim_start().starts_with(['#', ';']);
    let is_closed = |quote| line.matches(quote).count().is_multiple_of(2);
    !line.ends_with('\\') && (is_comment || (is_closed('"') && is_closed('\'')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_understood_or_unknown_but_never_taken_for_the_default() {
        for text in [
            "SBD_WATCHDOG_TIMEOUT=1min",
            "SBD_WATCHDOG_TIMEOUT = 60000ms",
            "# sbd's own\nSBD_OPTS=\"-vW -n node-1 -S1 -5 3\"\nSBD_WATCHDOG_TIMEOUT=60",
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
            "SBD_WATCHDOG_TIMEOUT=1.5min",
            "SBD_OPTS=\"-v\n-I 20\"",
            "SBD_OPTS=-v \\\n-I 20",
        ] {
            assert_eq!(Sbd::parse(text).watchdog, None, "{text}");
        }
    }

    #[test]
    fn an_option_that_may_change_the_timing_makes_it_unknown() {
        for options in [
            "-1 30",
            "-130",
            "-v1 30",
            "-3 5",
            "-I 20",
            "-WvI20",
            "-n a -I 20",
            "-v '-I' 20",
            "-T",
            "-Z",
            "$MORE",
        ] {
            let sbd = Sbd::parse(&format!("SBD_WATCHDOG_TIMEOUT=5\nSBD_OPTS=\"{options}\""));
            assert_eq!(sbd.reset_max(), None, "{options}");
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
            "SBD_OPTS=\"-vd /dev/sdb\"",
            "SBD_OPTS=\"-I 20 -d /dev/sdb\"",
        ] {
            assert!(!Sbd::parse(text).is_diskless, "{text}");
        }
    }
}
