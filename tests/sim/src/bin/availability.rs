//! Measures in virtual time how much quorum the healthy nodes have while one node or one link has a
//! long-lasting fault.
//!
//! ```text
//! cargo run --release -p sim --bin availability -- --nodes 3,5,8,16 --minutes 2
//! cargo run --release -p sim --bin availability -- --nodes 3 --only 'loses 70' --seeds 3
//! cargo run --release -p sim --bin availability -- --goings 200 --nodes 3,16,64
//! ```

use std::{process::ExitCode, sync::mpsc, thread, time::Duration};

use clap::Parser;
use sim::{
    availability::{Denials, Figures, GOINGS, Trial, deny},
    schedule::{DEGRADATIONS, Degradation},
    world::Seed,
};

/// Measures the availability of quorum during long-lasting faults, and while nodes are lost and
/// return.
#[derive(Parser)]
#[command(name = "availability")]
struct Arguments {
    /// Numbers of nodes.
    #[arg(long, value_delimiter = ',', default_value = "3,5,8,16")]
    nodes: Vec<usize>,
    /// Virtual minutes for each trial.
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// Run only trials whose names contain this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Number of seeds for each trial.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Run only trials with the fault at this node; 0 is the node with the lowest number.
    #[arg(long)]
    place: Option<usize>,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Instead of long-lasting faults, lose nodes one after the other; this is the total for each
    /// number of nodes.
    #[arg(long)]
    goings: Option<usize>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let good = match arguments.goings {
        Some(events) => goings(&arguments, events),
        None => degradations(&arguments),
    };
    if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn seed(value: u64) -> Seed {
    Seed {
        value,
        repeat: format!("with --from {value} --seeds 1"),
    }
}

/// Returns whether all figures reach the required availability.
fn degradations(arguments: &Arguments) -> bool {
    println!(
        "{:32} {:>5} {:>5} | {:>8} {:>9} | {:>8} {:>9} | {:>5} {:>8} {:>8} {:>8}",
        "one node (the others are healthy)",
        "nodes",
        "place",
        "polled %",
        "gap ms",
        "pushed %",
        "gap ms",
        "rings",
        "wait ms",
        "99 %",
        "longest"
    );
    let duration = Duration::from_secs_f64(arguments.minutes * 60.0);
    let mut trials = Vec::new();
    for (name, degradation) in DEGRADATIONS
        .iter()
        .filter(|(name, _)| name.contains(&arguments.only))
    {
        for &nodes in &arguments.nodes {
            let places = places(nodes, degradation, arguments.place).into_iter();
            trials.extend(places.map(|degraded| {
                (
                    *name,
                    Trial {
                        nodes,
                        degradation: degradation.clone(),
                        degraded,
                        duration,
                    },
                )
            }));
        }
    }
    let mut good = true;
    in_parallel(
        arguments.threads,
        &trials,
        |(_, trial)| {
            let mut figures = Figures::default();
            for value in arguments.from..arguments.from + arguments.seeds {
                figures += trial.run(seed(value));
            }
            figures
        },
        |(name, trial), figures| good &= row(name, trial.nodes, trial.degraded, &figures),
    );
    good
}

/// Runs the tasks on several threads and passes their results to `take` in the order of the tasks.
fn in_parallel<T: Sync, R: Send>(
    threads: usize,
    tasks: &[T],
    run: impl Fn(&T) -> R + Sync,
    mut take: impl FnMut(&T, R),
) {
    thread::scope(|scope| {
        let run = &run;
        // Thread n runs every task whose number modulo `threads` is n, so the results can be taken
        // from the threads in turn.
        let results: Vec<_> = (0..threads)
            .map(|first| {
                let (send, receive) = mpsc::channel();
                scope.spawn(move || {
                    for task in tasks.iter().skip(first).step_by(threads) {
                        send.send(run(task)).expect("the results are waited for");
                    }
                });
                receive
            })
            .collect();
        for (task, result) in tasks.iter().zip(results.iter().cycle()) {
            take(task, result.recv().expect("a result for each task"));
        }
    });
}

/// The nodes at which the fault is tried: the lowest, the middle and the highest one.
fn places(nodes: usize, degradation: &Degradation, only: Option<usize>) -> Vec<usize> {
    match only {
        Some(place) => vec![place],
        None if matches!(degradation, Degradation::Link(_)) => vec![0, nodes / 2],
        None => vec![0, nodes / 2, nodes - 1],
    }
}

fn row(name: &str, nodes: usize, place: usize, figures: &Figures) -> bool {
    let Figures {
        asked,
        heard,
        rings,
        broken,
        ..
    } = figures;
    let wait = |share| figures.wait(share).as_secs_f64() * 1e3;
    println!(
        "{name:32} {nodes:>5} {:>5} | {:>8.2} {:>9} | {:>8.2} {:>9} | {rings:>5} {:>8.2} {:>8.1} {:>8.0}",
        place + 1,
        asked.percent(),
        asked.gap_max.as_millis(),
        heard.percent(),
        heard.gap_max.as_millis(),
        wait(0.5),
        wait(0.99),
        wait(1.0),
    );
    broken.iter().for_each(|story| println!("  {story}"));
    let reached = [asked, heard].iter().all(|share| {
        share.percent() >= PERCENT_MIN && share.gap_max <= Duration::from_millis(GAP_MS_MAX)
    });
    reached && broken.is_empty()
}

/// Returns whether no node that stayed in the ring denied quorum.
fn goings(arguments: &Arguments, events: usize) -> bool {
    println!(
        "{:10} {:>5} {:>6} | {:>6} {:>9} | {:>6} | {:>12}",
        "one node", "nodes", "events", "polled", "max ms", "pushed", "not detected"
    );
    let mut good = true;
    for &nodes in &arguments.nodes {
        for going in GOINGS {
            let name = format!("{going:?}").to_lowercase();
            if !name.contains(&arguments.only) {
                continue;
            }
            let mut denials = Denials::default();
            // A ring damps members that are lost repeatedly, so each cluster loses only a few.
            let events = events.div_ceil(GOINGS.len());
            for (number, first) in (0..events).step_by(EVENTS_PER_CLUSTER).enumerate() {
                let value = arguments.from + number as u64;
                denials += deny(
                    seed(value),
                    nodes,
                    going,
                    EVENTS_PER_CLUSTER.min(events - first),
                );
            }
            let Denials {
                events,
                asked,
                asked_max,
                heard,
                not_noticed,
            } = denials;
            println!(
                "{name:10} {nodes:>5} {events:>6} | {asked:>6} {:>9} | {heard:>6} | {not_noticed:>12}",
                asked_max.as_millis()
            );
            good &= asked == 0 && heard == 0 && not_noticed == 0;
        }
    }
    good
}

/// The smallest share of time with quorum, in per cent.
const PERCENT_MIN: f64 = 99.9;
/// The longest time without quorum, in milliseconds.
const GAP_MS_MAX: u64 = 300;
/// Few enough that no member is lost twice within a short time.
const EVENTS_PER_CLUSTER: usize = 3;
