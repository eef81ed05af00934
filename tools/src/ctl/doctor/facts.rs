//! What a node has reported about itself. `daemon/src/inspector.rs` describes the text.

use std::collections::BTreeMap;

/// The facts of one node. A fact is missing if the node's version does not know it, or could not determine it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Facts {
    pub(crate) version: Option<String>,
    /// Milliseconds since 1970. All nodes have read their clocks at nearly the same moment.
    pub(crate) clock_ms: Option<u64>,
    /// CPU time of the daemon since its start.
    pub(crate) cpu_ms: Option<u64>,
    pub(super) token_ms: Option<u64>,
    /// The longest round trip to another node.
    pub(super) rtt_us: Option<u64>,
    pub(super) pause: Option<Pause>,
    /// Links for which the node has no socket.
    pub(super) no_socket: Vec<u32>,
    /// The largest path MTU in bytes, by link.
    pub(super) mtu: BTreeMap<u32, u64>,
    /// Links that are down or degraded.
    pub(super) links: Vec<Link>,
    pub(super) real_time: Option<RealTime>,
    pub(super) is_locked: Option<bool>,
    /// One hash for each of [`SECTIONS`]: of the settings in use, and of the file.
    pub(super) config: Option<Vec<String>>,
    pub(super) file: Option<Vec<String>>,
    /// The file that the next start reads, if it is not the one in use.
    pub(super) next_file: Option<String>,
    /// What a reload would change.
    pub(super) changes: Vec<String>,
    /// Errors in the configuration file.
    pub(super) errors: Vec<String>,
    /// What takes effect when the node restarts.
    pub(super) restart: Vec<String>,
    /// Fingerprint of the cluster key in use, or `none`.
    pub(super) key: Option<String>,
    pub(super) key_age_s: Option<u64>,
    pub(super) state_dir: Option<String>,
    /// Free space in the state directory, in bytes.
    pub(super) state_free: Option<u64>,
    /// How long it took to store a small file.
    pub(super) state_write_us: Option<u64>,
    pub(super) state_error: Option<String>,
    /// The checks that timed out: `state_dir`, `file`.
    pub(super) late: Vec<String>,
}

/// The sections of the configuration that have a hash each.
pub(super) const SECTIONS: [&str; 3] = ["nodelist", "totem", "quorum"];

/// The prefix of the reported change when the key file differs from the active key.
pub(super) const KEY_CHANGE: &str = "totem.keyfile ";

/// The most recent scheduling pause of a daemon.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Pause {
    pub(super) ms: u64,
    pub(super) seconds_ago: u64,
}

/// Whether a daemon has real-time scheduling priority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RealTime {
    Yes,
    No,
    /// Disabled in the configuration.
    Off,
}

/// A link from the reporting node to another one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Link {
    pub(super) node: u32,
    pub(super) number: u32,
    pub(super) is_up: bool,
    /// Lost packets, in percent: from the other node or to it, whichever is higher.
    pub(super) lost_percent: u64,
    /// Path MTU in bytes; 0 if it is not known.
    pub(super) mtu: u64,
    pub(super) quality: String,
}

impl Facts {
    /// Reads a report. Unknown and malformed lines are ignored.
    pub(crate) fn parse(report: &str) -> Self {
        let mut facts = Self::default();
        for (name, value) in report.lines().filter_map(|line| line.split_once(' ')) {
            facts.add(name, value);
        }
        facts
    }

    fn add(&mut self, name: &str, value: &str) {
        let text = || Some(value.to_owned());
        let number = || value.parse().ok();
        let words = || value.split_whitespace();
        match name {
            "version" => self.version = text(),
            "clock" => self.clock_ms = number(),
            "cpu" => self.cpu_ms = number(),
            "token" => self.token_ms = number(),
            "rtt" => self.rtt_us = number(),
            "pause" => {
                let numbers: Vec<u64> = words().filter_map(|word| word.parse().ok()).collect();
                if let [ms, seconds_ago] = numbers[..] {
                    self.pause = Some(Pause { ms, seconds_ago });
                }
            }
            "no_socket" => self.no_socket.extend(value.parse::<u32>()),
            "mtu" => {
                let pair = value.split_once(' ').map(|(link, mtu)| (link.parse::<u32>(), mtu.parse::<u64>()));
                if let Some((Ok(link), Ok(mtu))) = pair {
                    self.mtu.insert(link, mtu);
                }
            }
            "link" => self.links.extend(Link::parse(value)),
            "real_time" => {
                self.real_time = match value {
                    "yes" => Some(RealTime::Yes),
                    "no" => Some(RealTime::No),
                    "off" => Some(RealTime::Off),
                    _ => None,
                }
            }
            "locked" => self.is_locked = Some(value == "yes"),
            "config" => self.config = Some(words().map(str::to_owned).collect()),
            "file" => self.file = Some(words().map(str::to_owned).collect()),
            "next_file" => self.next_file = text(),
            "change" => self.changes.extend(text()),
            "error" => self.errors.extend(text()),
            "restart" => self.restart.extend(text()),
            "key" => self.key = text(),
            "key_age" => self.key_age_s = number(),
            "state_dir" => self.state_dir = text(),
            "state_free" => self.state_free = number(),
            "state_write" => self.state_write_us = number(),
            "state_error" => self.state_error = text(),
            "late" => self.late.extend(text()),
            _ => {}
        }
    }
}

impl Link {
    fn parse(value: &str) -> Option<Self> {
        let words: Vec<&str> = value.split_whitespace().collect();
        let [node, number, state, lost_from, lost_to, mtu, quality] = words[..] else { return None };
        let lost: [u64; 2] = [lost_from.parse().ok()?, lost_to.parse().ok()?];
        Some(Self {
            node: node.parse().ok()?,
            number: number.parse().ok()?,
            is_up: state == "up",
            lost_percent: lost[0].max(lost[1]),
            mtu: mtu.parse().ok()?,
            quality: quality.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_line_by_line_and_unknown_lines_are_ignored() {
        let facts = Facts::parse(
            "version 0.1.0\nclock 1767225600123\nfuture fact\npause 1200 30\nmtu 0 1500\nlink 3 0 up 0 12 1400 poor\n\
             link 3 0 up\nlocked no\nreal_time off\nerror f:1:2: no\nerror f:3:4: nor this\ntoken soon\nempty\n",
        );
        let link =
            Link { node: 3, number: 0, is_up: true, lost_percent: 12, mtu: 1400, quality: "poor".to_owned() };
        let expected = Facts {
            version: Some("0.1.0".to_owned()),
            clock_ms: Some(1_767_225_600_123),
            pause: Some(Pause { ms: 1200, seconds_ago: 30 }),
            mtu: BTreeMap::from([(0, 1500)]),
            links: vec![link],
            is_locked: Some(false),
            real_time: Some(RealTime::Off),
            errors: vec!["f:1:2: no".to_owned(), "f:3:4: nor this".to_owned()],
            ..Facts::default()
        };
        assert_eq!(facts, expected);
    }
}
