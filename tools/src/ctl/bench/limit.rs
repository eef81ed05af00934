//! Finds out what limits the throughput: packet loss, an interface, a CPU, or the latency.

use std::{collections::BTreeMap, fmt, fs, path::Path, time::Instant};

use corosync_client::admin::Members;

use super::load::Streamed;
use crate::{Failure, local_daemon::Daemon};

/// What limits the throughput.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Limit {
    /// Packets are lost and retransmitted: the share of all frames, in percent.
    Losses(f64),
    /// An interface of this node is close to saturation. Carries its speed in Mb/s.
    Interface { name: String, mbit: u64 },
    /// A node's daemon is CPU-bound. Carries its usage of one CPU, in percent.
    Cpu { node: String, percent: u64 },
    /// The measurement had to wait because of its share of the window, in percent. A larger share
    /// may or may not help.
    Share(u32),
    /// None of these: messages wait for the token.
    Latency,
}

/// What was observed during a measurement.
#[derive(Clone, Debug, Default)]
struct Observed {
    frames: u64,
    resent: u64,
    interfaces: Vec<Usage>,
    cpus: Vec<Usage>,
    streamed: Streamed,
    share: u32,
}

/// How busy an interface, or the CPU of a daemon, has been.
#[derive(Clone, Debug)]
struct Usage {
    /// From 0 to 1.
    share: f64,
    /// What to report if this is the bottleneck.
    limit: Limit,
}

impl Usage {
    fn of_cpu(node: String, share: f64) -> Self {
        let percent = (share * 100.0).round() as u64;
        let limit = Limit::Cpu { node, percent };
        Self { share, limit }
    }
}

/// Counters before a measurement.
pub(super) struct Meter {
    at: Instant,
    sent: BTreeMap<String, u64>,
    members: Members,
}

/// Above this share, an interface or a CPU is the bottleneck.
const BUSY: f64 = 0.85;

/// Above this share, packet loss is the bottleneck: each loss costs a token rotation.
const RESENT: f64 = 0.01;

impl Meter {
    pub(super) fn start(daemon: &Daemon) -> Result<Self, Failure> {
        Ok(Self {
            members: members(daemon)?,
            sent: sent(),
            at: Instant::now(),
        })
    }

    /// Evaluates the measurement that has just ended.
    pub(super) fn stop(
        self,
        daemon: &Daemon,
        streamed: &Streamed,
        share: u32,
    ) -> Result<Limit, Failure> {
        let time = self.at.elapsed();
        let sent = sent();
        let members = members(daemon)?;
        let interfaces = sent.into_iter().filter_map(|(name, bytes)| {
            let mbit = speed(&name)?;
            let bytes = bytes.checked_sub(*self.sent.get(&name)?)?;
            Some(Usage {
                share: bytes as f64 * 8.0 / 1e6 / mbit as f64 / time.as_secs_f64(),
                limit: Limit::Interface { name, mbit },
            })
        });
        let cpus = members.states().filter_map(|now| {
            let before = self.members.states().find(|before| before.run == now.run)?;
            let time = now
                .monotonic_ms
                .checked_sub(before.monotonic_ms)
                .filter(|time| *time > 0)?;
            let share = now.host.cpu_ms.checked_sub(before.host.cpu_ms)? as f64 / time as f64;
            Some(Usage::of_cpu(now.label(now.node), share))
        });
        let before = &self.members.local.counters;
        let now = &members.local.counters;
        let [frames_before, frames] =
            [before, now].map(|it| it.sent_frames.get("regular").copied().unwrap_or(0));
        let observed = Observed {
            frames: frames.saturating_sub(frames_before),
            resent: now
                .retransmitted_frames
                .saturating_sub(before.retransmitted_frames),
            interfaces: interfaces.collect(),
            cpus: cpus.collect(),
            streamed: *streamed,
            share,
        };
        Ok(observed.limit())
    }
}

impl Observed {
    fn limit(&self) -> Limit {
        let resent = self.resent as f64 / self.frames.max(1) as f64;
        if resent > RESENT {
            return Limit::Losses(resent * 100.0);
        }
        let busiest = self
            .cpus
            .iter()
            .max_by(|one, other| one.share.total_cmp(&other.share));
        let mut candidates = self.interfaces.iter().chain(busiest);
        if let Some(usage) = candidates.find(|usage| usage.share > BUSY) {
            return usage.limit.clone();
        }
        if self.share < 100 && self.streamed.held_by_share > self.streamed.held_by_daemon {
            return Limit::Share(self.share);
        }
        Limit::Latency
    }
}

impl Limit {
    /// The name in the JSON output.
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Losses(_) => "losses",
            Self::Interface { .. } => "interface",
            Self::Cpu { .. } => "cpu",
            Self::Share(_) => "share",
            Self::Latency => "latency",
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Losses(percent) => {
                write!(
                    f,
                    "packet loss: {percent:.1} % of all frames were retransmitted"
                )
            }
            Self::Interface { name, mbit } => {
                write!(f, "interface {name} of this node ({mbit} Mb/s)")
            }
            Self::Cpu { node, percent } => {
                write!(f, "CPU: the daemon on {node} used {percent} % of a core")
            }
            Self::Share(share) => {
                write!(
                    f,
                    "probably this benchmark's limit of {share} % of the ring's window; try \
                     --share 100"
                )
            }
            Self::Latency => f.write_str("network latency: messages wait for the token"),
        }
    }
}

/// The states of all members, without a test of their disks, and without events.
fn members(daemon: &Daemon) -> Result<Members, Failure> {
    Ok(daemon.admin().history(u64::MAX)?)
}

/// Bytes that each interface of this node has sent.
fn sent() -> BTreeMap<String, u64> {
    let Ok(entries) = fs::read_dir(INTERFACES) else {
        return BTreeMap::new();
    };
    let names = entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter_map(|name| number(&name, "statistics/tx_bytes").map(|bytes| (name, bytes)))
        .collect()
}

/// The speed of an interface in Mb/s, if it has one.
fn speed(name: &str) -> Option<u64> {
    number(name, "speed").filter(|speed| *speed > 0)
}

fn number(interface: &str, file: &str) -> Option<u64> {
    fs::read_to_string(Path::new(INTERFACES).join(interface).join(file))
        .ok()?
        .trim()
        .parse()
        .ok()
}

const INTERFACES: &str = "/sys/class/net";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_what_is_exhausted() {
        let observed = Observed {
            frames: 10_000,
            resent: 10,
            share: 50,
            ..Observed::default()
        };
        assert_eq!(observed.limit(), Limit::Latency);
        let held = Streamed {
            held_by_share: 9,
            held_by_daemon: 1,
            ..Streamed::default()
        };
        let observed = Observed {
            streamed: held,
            ..observed
        };
        assert_eq!(observed.limit(), Limit::Share(50));
        assert_eq!(
            Observed {
                share: 100,
                ..observed.clone()
            }
            .limit(),
            Limit::Latency
        );
        let cpus = vec![
            Usage::of_cpu("node 1".to_owned(), 0.5),
            Usage::of_cpu("node 2".to_owned(), 0.97),
        ];
        let observed = Observed { cpus, ..observed };
        assert_eq!(
            observed.limit(),
            Limit::Cpu {
                node: "node 2".to_owned(),
                percent: 97
            }
        );
        let interfaces = vec![Usage {
            share: 0.93,
            limit: Limit::Interface {
                name: "eth0".to_owned(),
                mbit: 1_000,
            },
        }];
        let observed = Observed {
            interfaces,
            ..observed
        };
        assert_eq!(
            observed.limit(),
            Limit::Interface {
                name: "eth0".to_owned(),
                mbit: 1_000
            }
        );
        assert_eq!(
            Observed {
                resent: 300,
                ..observed
            }
            .limit(),
            Limit::Losses(3.0)
        );
    }
}
