//! `bench kill`, `cut`, `quiet`, `announced` and `faulty`: how quickly a cluster removes a failed
//! node and merges after a partition, whether packet loss and pauses cause needless membership
//! changes, and how one faulty node affects the others. All daemons have default settings. Ours has
//! a `corosync.toml`, and so fast failure detection, except in `faulty`, where both have the same
//! `corosync.conf`.

use std::{path::Path, time::Duration};

use clap::{Args, Subcommand};
use lab::{
    Event, Flavour, NodeNumber,
    degraded_node::{self, Degradation, Told},
    trials::{Nuisance, Summary, Trials},
};
use serde_json::json;

#[derive(Debug, Subcommand)]
pub(crate) enum Trial {
    /// Kill one daemon after the other (SIGKILL), and start it again.
    Kill {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Number of kills.
        #[arg(long, default_value_t = 100)]
        trials: usize,
        #[command(flatten)]
        output: Output,
    },
    /// Drop all packets of one node after the other, and let them pass again.
    Cut {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Number of cuts.
        #[arg(long, default_value_t = 50)]
        trials: usize,
        #[command(flatten)]
        output: Output,
    },
    /// Lose 10 % of all packets for a while, then pause one daemon after the other for 600 ms every
    /// 5 s.
    Quiet {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Duration of each of the two parts, in minutes.
        #[arg(long, default_value_t = 10.0)]
        minutes: f64,
        #[command(flatten)]
        output: Output,
    },
    /// Announce a pause of one node, and pause its daemon for that long. Then the same, and another
    /// daemon is killed meanwhile.
    Announced {
        /// Number of nodes.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(NodeNumber).range(4..))]
        nodes: NodeNumber,
        /// Length of the pause.
        #[arg(long, default_value_t = 25)]
        seconds: u64,
        #[command(flatten)]
        output: Output,
    },
    /// Measure the quorum of the healthy nodes while node 3 of three is faulty: it loses 70 % of
    /// its packets, then is delayed by 600 ms, then has a full disk while node 2 restarts. Debian's
    /// corosync is measured as well if it is installed.
    Faulty {
        /// Duration of each fault, in seconds.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Output {
    /// Print one JSON object for each figure.
    #[arg(long)]
    json: bool,
}

/// Returns whether all figures are within their limits.
pub(crate) fn run(trial: &Trial) -> bool {
    match *trial {
        Trial::Kill {
            nodes,
            trials,
            output,
        } => {
            let mut cluster = Trials::new(nodes);
            let kills: Vec<_> = victims(nodes)
                .take(trials)
                .map(|victim| cluster.kill(victim))
                .collect();
            let known: Vec<_> = kills.iter().filter_map(|kill| kill.known).collect();
            let replaced: Vec<_> = kills.iter().map(|kill| kill.replaced).collect();
            let is_known = known.is_empty() || report(output, "detect", nodes, &known, DETECT_MAX);
            report(output, "kill", nodes, &replaced, KILL_MAX) && is_known
        }
        Trial::Cut {
            nodes,
            trials,
            output,
        } => {
            // Start new daemons for each round: a ring damps peers that are lost repeatedly.
            let victims: Vec<_> = victims(nodes).take(trials).collect();
            let rounds = victims
                .chunks(usize::from(nodes))
                .map(|round| (Trials::new(nodes), round));
            let cuts: Vec<_> = rounds
                .flat_map(|(mut cluster, round)| {
                    round
                        .iter()
                        .map(|&victim| cluster.cut(victim))
                        .collect::<Vec<_>>()
                })
                .collect();
            let replaced: Vec<_> = cuts.iter().map(|cut| cut.replaced).collect();
            let healed: Vec<_> = cuts.iter().map(|cut| cut.healed).collect();
            let in_time = report(output, "cut", nodes, &replaced, CUT_MAX);
            report(output, "heal", nodes, &healed, HEAL_MAX) && in_time
        }
        Trial::Quiet {
            nodes,
            minutes,
            output,
        } => {
            let duration = Duration::from_secs_f64(minutes * 60.0);
            let nuisances = [("loss", Nuisance::Loss), ("pauses", Nuisance::Pauses)];
            let quiet =
                nuisances.map(|(name, nuisance)| quiet(output, name, nuisance, nodes, duration));
            quiet == [true, true]
        }
        Trial::Announced {
            nodes,
            seconds,
            output,
        } => {
            let lasts = Duration::from_secs(seconds);
            let changes = Trials::new(nodes).stand_still(nodes, lasts);
            let is_calm = report_changes(output, "announced", nodes, lasts, &changes);
            let told = Trials::new(nodes).kill_during_pause(1, nodes, lasts);
            report(
                output,
                "kill during an announced pause",
                nodes,
                &[told],
                CUT_MAX,
            ) && is_calm
        }
        Trial::Faulty { seconds, output } => {
            let debian = Path::new("/usr/sbin/corosync")
                .exists()
                .then_some(Flavour::Debian);
            let mut good = true;
            for degradation in Degradation::ALL {
                for flavour in [Some(Flavour::Ours), debian].into_iter().flatten() {
                    let told =
                        degraded_node::endure(flavour, degradation, Duration::from_secs(seconds));
                    good &= report_faulty(output, flavour, degradation, told)
                        || flavour == Flavour::Debian;
                }
            }
            good
        }
    }
}

fn victims(nodes: NodeNumber) -> impl Iterator<Item = NodeNumber> {
    (1..=nodes).cycle()
}

fn report(
    output: Output,
    trial: &str,
    nodes: NodeNumber,
    samples: &[Duration],
    bound: Duration,
) -> bool {
    let summary = Summary::new(samples);
    let bound_ms = bound.as_secs_f64() * 1e3;
    let within = summary.p99_ms <= bound_ms;
    if output.json {
        println!(
            "{}",
            json!({ "trial": trial, "nodes": nodes, "figures": summary, "bound_ms": bound_ms, "ok": within })
        );
    } else {
        let verdict = if within { "within" } else { "OVER" };
        println!("{trial}, {nodes} nodes, {summary}; p99 {verdict} {bound_ms:.0} ms");
    }
    within
}

fn quiet(
    output: Output,
    name: &str,
    nuisance: Nuisance,
    nodes: NodeNumber,
    duration: Duration,
) -> bool {
    let changes = Trials::new(nodes).endure(nuisance, duration);
    report_changes(output, name, nodes, duration, &changes)
}

/// Returns whether there were no changes.
fn report_changes(
    output: Output,
    name: &str,
    nodes: NodeNumber,
    duration: Duration,
    changes: &[Event],
) -> bool {
    let seconds = duration.as_secs();
    if output.json {
        let ok = changes.is_empty();
        println!(
            "{}",
            json!({ "trial": name, "nodes": nodes, "seconds": seconds, "changes": changes.len(), "ok": ok })
        );
    } else {
        println!(
            "{name}, {nodes} nodes, {seconds} s: {} changes notified to clients",
            changes.len()
        );
        changes
            .iter()
            .take(CHANGES_SHOWN)
            .for_each(|change| println!("  {change:?}"));
    }
    changes.is_empty()
}

/// Returns whether the healthy nodes had the required quorum.
fn report_faulty(output: Output, flavour: Flavour, degradation: Degradation, told: Told) -> bool {
    let Told {
        asked,
        denied,
        rings,
        ..
    } = told;
    let (percent, gap) = (asked.percent(), asked.gap_max);
    let ok = percent >= QUORATE_MIN && gap <= GAP_MAX;
    if output.json {
        let (flavour, degradation) = (format!("{flavour:?}"), format!("{degradation:?}"));
        println!(
            "{}",
            json!({ "trial": "faulty", "daemon": flavour, "fault": degradation, "quorate_percent": percent,
                "gap_ms": gap.as_millis() as u64, "denied": denied, "rings": rings, "ok": ok })
        );
    } else {
        println!(
            "{degradation:?}, {flavour:?}: quorate {percent:.2} % of the time, longest gap {} ms; {denied} notifications that \
             there is no quorum, {rings} changes of the ring",
            gap.as_millis()
        );
    }
    ok
}

/// The smallest share of time in which healthy nodes must have quorum, in percent.
const QUORATE_MIN: f64 = 99.9;
/// The longest time for which healthy nodes may be without quorum.
const GAP_MAX: Duration = Duration::from_millis(300);
/// Limits for the 99th percentile. `DETECT_MAX`: until all survivors know that a daemon has ended.
const DETECT_MAX: Duration = Duration::from_millis(50);
const KILL_MAX: Duration = Duration::from_millis(1_000);
const CUT_MAX: Duration = Duration::from_millis(2_000);
const HEAL_MAX: Duration = Duration::from_millis(1_000);
/// The most changes that are printed.
const CHANGES_SHOWN: usize = 10;
