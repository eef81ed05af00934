//! The points of the matrix: a network, and what clients send over it.
//!
//! A point is written as words such as `nodes=8 rtt=20 rate=50`. A word with several values,
//! `rtt=2,20`, stands for one point with each. Keys that are left out have the values of
//! [`Point::default`].

use std::{fmt, str::FromStr, time::Duration};

use lab::{LinkNumber, NodeNumber};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub(crate) network: Topology,
    pub(crate) senders: Senders,
    /// Bytes of a message.
    pub(crate) size: usize,
    pub(crate) rate: Sending,
    /// Messages that are sent together.
    pub(crate) burst: u32,
    /// What a client of another group sends meanwhile, from `stream_node`.
    pub(crate) stream: Sending,
    pub(crate) stream_node: NodeNumber,
    pub(crate) stream_size: usize,
}

/// The nodes and their network. Points with the same topology share a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Topology {
    pub(crate) nodes: NodeNumber,
    pub(crate) links: LinkNumber,
    pub(crate) rtt_ms: f64,
    pub(crate) loss_percent: u8,
    /// The rate of the switch's port to the last node; 0 is unlimited.
    pub(crate) port_mbit: f64,
    /// The rate of every node's interface in both directions; 0 is unlimited.
    pub(crate) wire_mbit: f64,
    /// The queue in front of each limited port or interface.
    pub(crate) queue_kb: u32,
    pub(crate) mtu: u32,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Senders {
    /// A client on each of the first nodes.
    First(NodeNumber),
    All,
}

/// How often each sender sends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Sending {
    PerSecond(u32),
    /// As fast as the daemon accepts messages.
    Max,
    /// As soon as it has received what it sent last.
    Wait,
}

/// The points that one line stands for.
#[derive(Clone, Debug)]
pub(crate) struct Points {
    pub(crate) all: Vec<Point>,
    keys: Vec<String>,
}

impl Default for Point {
    fn default() -> Self {
        Self {
            network: Topology {
                nodes: 3,
                links: 1,
                rtt_ms: 0.0,
                loss_percent: 0,
                port_mbit: 0.0,
                wire_mbit: 0.0,
                queue_kb: 1000,
                mtu: 1500,
            },
            senders: Senders::First(1),
            size: 64,
            rate: Sending::Max,
            burst: 1,
            stream: Sending::NEVER,
            stream_node: 2,
            stream_size: 8192,
        }
    }
}

impl Point {
    /// `None` if the key is unknown, or the value does not fit it.
    fn with(mut self, key: &str, value: &str) -> Option<Self> {
        let amount = || {
            value
                .parse()
                .ok()
                .filter(|amount: &f64| amount.is_finite() && *amount >= 0.0)
        };
        match key {
            "nodes" => self.network.nodes = value.parse().ok().filter(|nodes| *nodes >= 2)?,
            "links" => self.network.links = value.parse().ok().filter(|links| *links >= 1)?,
            "rtt" => self.network.rtt_ms = amount()?,
            "loss" => self.network.loss_percent = value.parse().ok()?,
            "port" => self.network.port_mbit = amount()?,
            "wire" => self.network.wire_mbit = amount()?,
            "queue" => self.network.queue_kb = value.parse().ok()?,
            "mtu" => self.network.mtu = value.parse().ok()?,
            "senders" if value == "all" => self.senders = Senders::All,
            "senders" => {
                self.senders = Senders::First(value.parse().ok().filter(|count| *count >= 1)?);
            }
            "size" => self.size = value.parse().ok().filter(|size| *size >= SIZE_MIN)?,
            "rate" => self.rate = Sending::parse(value).filter(|rate| *rate != Sending::NEVER)?,
            "burst" => self.burst = value.parse().ok().filter(|burst| *burst >= 1)?,
            "stream" => self.stream = Sending::parse(value)?,
            "stream_node" => self.stream_node = value.parse().ok().filter(|node| *node >= 1)?,
            "stream_size" => {
                self.stream_size = value.parse().ok().filter(|size| *size >= SIZE_MIN)?;
            }
            _ => return None,
        }
        Some(self)
    }

    fn words(&self) -> [(&'static str, String); 15] {
        let network = &self.network;
        [
            ("nodes", network.nodes.to_string()),
            ("links", network.links.to_string()),
            ("rtt", network.rtt_ms.to_string()),
            ("loss", network.loss_percent.to_string()),
            ("port", network.port_mbit.to_string()),
            ("wire", network.wire_mbit.to_string()),
            ("queue", network.queue_kb.to_string()),
            ("mtu", network.mtu.to_string()),
            ("senders", self.senders.to_string()),
            ("size", self.size.to_string()),
            ("rate", self.rate.to_string()),
            ("burst", self.burst.to_string()),
            ("stream", self.stream.to_string()),
            ("stream_node", self.stream_node.to_string()),
            ("stream_size", self.stream_size.to_string()),
        ]
    }
}

/// The rate, and the words that differ from the defaults.
impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.words().into_iter().zip(Self::default().words());
        let shown = pairs.filter(|(word, default)| word != default || word.0 == "rate");
        f.write_str(
            &shown
                .map(|((key, value), _)| format!("{key}={value}"))
                .collect::<Vec<_>>()
                .join(" "),
        )
    }
}

impl Topology {
    pub(crate) fn one_way(&self) -> Duration {
        Duration::from_secs_f64(self.rtt_ms / 2e3)
    }

    /// Whether the nodes have nothing but the host's bridge between them.
    pub(crate) fn is_ideal(&self) -> bool {
        self.rtt_ms == 0.0 && self.is_clean()
    }

    /// Whether the network neither loses packets nor limits their rate.
    pub(crate) fn is_clean(&self) -> bool {
        self.loss_percent == 0 && self.port_mbit == 0.0 && self.wire_mbit == 0.0
    }
}

impl fmt::Display for Senders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::First(count) => count.fmt(f),
            Self::All => f.write_str("all"),
        }
    }
}

impl Sending {
    pub(crate) const NEVER: Self = Self::PerSecond(0);

    fn parse(value: &str) -> Option<Self> {
        match value {
            "max" => Some(Self::Max),
            "wait" => Some(Self::Wait),
            _ => value.parse().ok().map(Self::PerSecond),
        }
    }
}

impl fmt::Display for Sending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PerSecond(rate) => rate.fmt(f),
            Self::Max => f.write_str("max"),
            Self::Wait => f.write_str("wait"),
        }
    }
}

impl Points {
    /// Whether the point has one of the given values for each key that this line names.
    pub(crate) fn selects(&self, point: &Point) -> bool {
        let named = |point: &Point| -> Vec<_> {
            point
                .words()
                .into_iter()
                .filter(|(key, _)| self.keys.iter().any(|named| named == key))
                .collect()
        };
        self.all.iter().any(|wanted| named(wanted) == named(point))
    }
}

impl FromStr for Points {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let (mut all, mut keys) = (vec![Point::default()], Vec::new());
        for word in line.split_whitespace() {
            let (key, values) = word.split_once('=').unwrap_or((word, ""));
            let next = all
                .iter()
                .flat_map(|point| values.split(',').map(|value| point.with(key, value)));
            all = next.collect::<Option<_>>().ok_or_else(|| {
                let defaults = Point::default()
                    .words()
                    .map(|(key, value)| format!("{key}={value}"));
                format!(
                    "cannot use `{word}`; the keys and their defaults are {}",
                    defaults.join(" ")
                )
            })?;
            keys.push(key.to_owned());
        }
        Ok(Self { all, keys })
    }
}

/// A message begins with a time stamp of this many bytes.
const SIZE_MIN: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn points(line: &str) -> Points {
        line.parse().expect("a valid line")
    }

    #[test]
    fn a_line_stands_for_each_combination_of_its_values() {
        let names: Vec<_> = points("rate=50,max rtt=0,2")
            .all
            .iter()
            .map(Point::to_string)
            .collect();
        assert_eq!(
            names,
            ["rate=50", "rtt=2 rate=50", "rate=max", "rtt=2 rate=max"]
        );
        for wrong in ["rtt", "rtt=-1", "rate=0", "size=4", "colour=red"] {
            assert!(wrong.parse::<Points>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_filter_compares_only_the_keys_that_it_names() {
        let filter = points("rtt=2,20 senders=1");
        let selects = |line| filter.selects(&points(line).all[0]);
        assert!(selects("nodes=8 rtt=20 rate=3"));
        assert!(!selects("rtt=200") && !selects("rtt=2 senders=all"));
    }
}
