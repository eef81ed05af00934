//! `ring-trials`: measures how quickly a ring of real daemons replaces a member that died or was cut off, and how
//! quickly two halves merge. It also tests whether loss and pauses cause unnecessary changes of membership, and what
//! one faulty node costs the others, compared with Debian's corosync. All daemons have default settings.
//!
//! ```text
//! cargo run --release -p bench --bin ring-trials -- kill --nodes 5 --trials 100
//! cargo run --release -p bench --bin ring-trials -- --json cut
//! cargo run --release -p bench --bin ring-trials -- quiet --minutes 10
//! cargo run --release -p bench --bin ring-trials -- announced --seconds 25
//! cargo run --release -p bench --bin ring-trials -- sick --seconds 60
//! cargo run --release -p bench --bin ring-trials -- figures --page docs/reference/performance.md
//! cargo run --release -p bench --bin ring-trials -- figures --only links,idle --nodes 3,8 --trials 20 --minutes 2
//! cargo run --release -p bench --bin ring-trials -- security --only keys
//! ```
//!
//! The exit status is 1 if a figure exceeds its limit.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Parser, Subcommand};
use lab::{
    Event, Flavour, NodeNumber,
    figures::{self, FigureOptions, Part},
    sandbox::{self, Place},
    security::{self, SecurityPart},
    sick_node::{self, Sickness, Told},
    trials::{Nuisance, Summary, Trials},
};
use serde_json::json;

/// Measures how a ring of real daemons handles failures.
#[derive(Clone, Debug, Parser)]
#[command(name = "ring-trials")]
struct Arguments {
    /// Print one JSON object for each figure.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    trial: Trial,
}

#[derive(Clone, Debug, Subcommand)]
enum Trial {
    /// Kill one daemon after the other (SIGKILL), and start it again.
    Kill {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Number of kills.
        #[arg(long, default_value_t = 100)]
        trials: usize,
    },
    /// Drop all packets of one node after the other, and let them pass again.
    Cut {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Number of cuts.
        #[arg(long, default_value_t = 50)]
        trials: usize,
    },
    /// Lose 10 % of all packets for a while, then stop one daemon after the other for 600 ms every 5 s.
    Quiet {
        /// Number of nodes.
        #[arg(long, default_value_t = 3)]
        nodes: NodeNumber,
        /// Duration of each of the two parts, in minutes.
        #[arg(long, default_value_t = 10.0)]
        minutes: f64,
    },
    /// Announce a pause of one node, and stop its daemon for that long. Then the same, and another daemon is killed
    /// meanwhile.
    Announced {
        /// Number of nodes.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(NodeNumber).range(4..))]
        nodes: NodeNumber,
        /// Length of the pause.
        #[arg(long, default_value_t = 25)]
        seconds: u64,
    },
    /// Measure the quorum of the healthy nodes while node 3 of three is faulty: it loses 70 % of its packets, then is
    /// late by 600 ms, then has a full disk while node 2 restarts. Debian's corosync is measured as well if it is
    /// installed.
    Sick {
        /// Duration of each fault, in seconds.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// Print a table: faults of one of two links, the cost of idle nodes, failures, the bytes that large messages cost, and
    /// changes of the membership because of loss and pauses, each with the load of the machine.
    Figures {
        /// Measure only these parts.
        #[arg(long, value_delimiter = ',', value_enum,
            default_values_t = [Part::Links, Part::Idle, Part::Kill, Part::Cut, Part::Rack, Part::Bytes,
                Part::Quiet])]
        only: Vec<Part>,
        /// Numbers of nodes for idle rings and failures.
        #[arg(long, value_delimiter = ',', default_values_t = [3, 8, 32, 64])]
        nodes: Vec<NodeNumber>,
        /// Number of trials of each kind and size.
        #[arg(long, default_value_t = 100)]
        trials: usize,
        /// Begin no further trial of a kind and size after this time. The part "quiet" takes twice as long.
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// Measure Debian's corosync as well, with up to eight nodes.
        #[arg(long)]
        with_corosync: bool,
        /// Measure Debian's corosync as well, and write the table into this page.
        #[arg(long, value_name = "FILE")]
        page: Option<PathBuf>,
    },
    /// Print a table: what attacks of local users and from the network cost, and what changes of the cluster key under load do.
    /// It needs root.
    Security {
        /// Measure only these parts.
        #[arg(long, value_delimiter = ',', value_enum, default_values_t = SecurityPart::ALL)]
        only: Vec<SecurityPart>,
        /// Number of trials of each part; for `stalls`, the seconds of each attack.
        #[arg(long)]
        trials: Option<usize>,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match sandbox::enter() {
        Place::Inside if run(&arguments) => ExitCode::SUCCESS,
        Place::Inside => ExitCode::FAILURE,
        Place::Done(code) => code,
        Place::Refused(reason) => {
            eprintln!("ring-trials: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all figures are within their limits.
fn run(arguments: &Arguments) -> bool {
    match arguments.trial.clone() {
        Trial::Kill { nodes, trials } => {
            let mut cluster = Trials::new(nodes);
            let kills: Vec<_> = victims(nodes).take(trials).map(|victim| cluster.kill(victim)).collect();
            let known: Vec<_> = kills.iter().filter_map(|kill| kill.known).collect();
            let replaced: Vec<_> = kills.iter().map(|kill| kill.replaced).collect();
            let is_known = known.is_empty() || report(arguments, "detect", nodes, &known, DETECT_MAX);
            report(arguments, "kill", nodes, &replaced, KILL_MAX) && is_known
        }
        Trial::Cut { nodes, trials } => {
            // Start new daemons for each round: a ring damps peers that are lost repeatedly.
            let victims: Vec<_> = victims(nodes).take(trials).collect();
            let rounds = victims.chunks(usize::from(nodes)).map(|round| (Trials::new(nodes), round));
            let cuts: Vec<_> = rounds
                .flat_map(|(mut cluster, round)| {
                    round.iter().map(|&victim| cluster.cut(victim)).collect::<Vec<_>>()
                })
                .collect();
            let replaced: Vec<_> = cuts.iter().map(|cut| cut.replaced).collect();
            let healed: Vec<_> = cuts.iter().map(|cut| cut.healed).collect();
            let in_time = report(arguments, "cut", nodes, &replaced, CUT_MAX);
            report(arguments, "heal", nodes, &healed, HEAL_MAX) && in_time
        }
        Trial::Quiet { nodes, minutes } => {
            let duration = Duration::from_secs_f64(minutes * 60.0);
            let nuisances = [("loss", Nuisance::Loss), ("pauses", Nuisance::Pauses)];
            let quiet = nuisances.map(|(name, nuisance)| quiet(arguments, name, nuisance, nodes, duration));
            quiet == [true, true]
        }
        Trial::Announced { nodes, seconds } => {
            let lasts = Duration::from_secs(seconds);
            let changes = Trials::new(nodes).stand_still(nodes, lasts);
            let is_calm = report_changes(arguments, "announced", nodes, lasts, &changes);
            let told = Trials::new(nodes).kill_during_standstill(1, nodes, lasts);
            report(arguments, "kill during an announced pause", nodes, &[told], CUT_MAX) && is_calm
        }
        Trial::Sick { seconds } => {
            let debian = Path::new("/usr/sbin/corosync").exists().then_some(Flavour::Debian);
            let mut good = true;
            for sickness in Sickness::ALL {
                for flavour in [Some(Flavour::Ours), debian].into_iter().flatten() {
                    let told = sick_node::endure(flavour, sickness, Duration::from_secs(seconds));
                    good &= report_sick(arguments, flavour, sickness, told) || flavour == Flavour::Debian;
                }
            }
            good
        }
        Trial::Figures { only, nodes, trials, minutes, with_corosync, page } => {
            let (limit, json) = (Duration::from_secs_f64(minutes * 60.0), arguments.json);
            let with_corosync = with_corosync || page.is_some();
            figures::measure(&FigureOptions {
                parts: only,
                sizes: nodes,
                trials,
                limit,
                with_corosync,
                json,
                page,
            })
        }
        Trial::Security { only, trials } => security::measure(&only, trials, arguments.json),
    }
}

fn victims(nodes: NodeNumber) -> impl Iterator<Item = NodeNumber> {
    (1..=nodes).cycle()
}

fn report(
    arguments: &Arguments,
    trial: &str,
    nodes: NodeNumber,
    samples: &[Duration],
    bound: Duration,
) -> bool {
    let summary = Summary::new(samples);
    let bound_ms = bound.as_secs_f64() * 1e3;
    let within = summary.p99_ms <= bound_ms;
    if arguments.json {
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
    arguments: &Arguments,
    name: &str,
    nuisance: Nuisance,
    nodes: NodeNumber,
    duration: Duration,
) -> bool {
    let changes = Trials::new(nodes).endure(nuisance, duration);
    report_changes(arguments, name, nodes, duration, &changes)
}

/// Returns whether there were no changes.
fn report_changes(
    arguments: &Arguments,
    name: &str,
    nodes: NodeNumber,
    duration: Duration,
    changes: &[Event],
) -> bool {
    let seconds = duration.as_secs();
    if arguments.json {
        let ok = changes.is_empty();
        println!(
            "{}",
            json!({ "trial": name, "nodes": nodes, "seconds": seconds, "changes": changes.len(), "ok": ok })
        );
    } else {
        println!("{name}, {nodes} nodes, {seconds} s: {} changes notified to clients", changes.len());
        changes.iter().take(CHANGES_SHOWN).for_each(|change| println!("  {change:?}"));
    }
    changes.is_empty()
}

/// Returns whether the healthy nodes had the required quorum.
fn report_sick(arguments: &Arguments, flavour: Flavour, sickness: Sickness, told: Told) -> bool {
    let Told { asked, denied, rings, .. } = told;
    let (percent, gap) = (asked.percent(), asked.gap_max);
    let ok = percent >= QUORATE_MIN && gap <= GAP_MAX;
    if arguments.json {
        let (flavour, sickness) = (format!("{flavour:?}"), format!("{sickness:?}"));
        println!(
            "{}",
            json!({ "trial": "sick", "daemon": flavour, "sickness": sickness, "quorate_percent": percent,
                "gap_ms": gap.as_millis() as u64, "denied": denied, "rings": rings, "ok": ok })
        );
    } else {
        println!(
            "{sickness:?}, {flavour:?}: quorate {percent:.2} % of the time, longest gap {} ms; {denied} notifications that \
             there is no quorum, {rings} changes of the ring",
            gap.as_millis()
        );
    }
    ok
}

/// The smallest share of time in which healthy nodes must have quorum, in per cent.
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
