//! `quorum-trials`: tests whether a daemon that was stopped, and excluded meanwhile, answers a client with outdated
//! "quorate"; and measures how long a change takes to reach a thousand clients. All daemons have default settings.
//!
//! ```text
//! cargo run --release -p bench --bin quorum-trials -- pause --trials 200
//! cargo run --release -p bench --bin quorum-trials -- crowd --clients 1000
//! ```
//!
//! The exit status is 1 if an answer was outdated or a figure exceeds its limit.

use std::{process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use lab::{
    quorum_trials::{Crowd, Pause, Pauses, Spread},
    sandbox::{self, Place},
    trials::Summary,
};

/// Tests the quorum information that clients receive.
#[derive(Clone, Debug, Parser)]
#[command(name = "quorum-trials")]
struct Arguments {
    #[command(subcommand)]
    trial: Trial,
}

#[derive(Clone, Copy, Debug, Subcommand)]
enum Trial {
    /// Stop one daemon after the other (SIGSTOP) until the others have excluded it, then continue it (SIGCONT).
    Pause {
        /// Number of pauses.
        #[arg(long, default_value_t = 200)]
        trials: usize,
        /// Let the daemon reach the others at once. It may be in their ring again, and quorate, before it answers. So
        /// the answers are not checked.
        #[arg(long)]
        in_reach: bool,
    },
    /// Stop and start a daemon while many clients of another one are subscribed to quorum and keys.
    Crowd {
        /// Number of clients.
        #[arg(long, default_value_t = 1000)]
        clients: u32,
        /// Number of restarts.
        #[arg(long, default_value_t = 5)]
        trials: usize,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match sandbox::enter() {
        Place::Inside if run(arguments.trial) => ExitCode::SUCCESS,
        Place::Inside => ExitCode::FAILURE,
        Place::Done(code) => code,
        Place::Refused(reason) => {
            eprintln!("quorum-trials: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all results are within their limits.
fn run(trial: Trial) -> bool {
    match trial {
        Trial::Pause { trials, in_reach } => {
            // Start new daemons for each round: a ring damps peers that are lost repeatedly.
            let victims: Vec<_> = (1..=3).cycle().take(trials).collect();
            let rounds = victims.chunks(3).map(|round| (Pauses::new(), round));
            let pauses: Vec<_> = rounds
                .flat_map(|(mut cluster, round)| {
                    let pause = |&victim: &u8| {
                        if in_reach { cluster.pause_in_reach(victim) } else { cluster.pause(victim) }
                    };
                    round.iter().map(pause).collect::<Vec<_>>()
                })
                .collect();
            report_pauses(&pauses) || in_reach
        }
        Trial::Crowd { clients, trials } => {
            let mut crowd = Crowd::new(clients);
            let spreads: Vec<_> = (0..trials).flat_map(|_| crowd.change()).collect();
            println!("resident memory of the daemon: {} MiB", crowd.resident() >> 20);
            report_spreads(clients, &spreads)
        }
    }
}

fn report_pauses(pauses: &[Pause]) -> bool {
    let stale = pauses.iter().filter(|pause| pause.stale > 0).count();
    let times = |time: fn(&Pause) -> Duration| Summary::new(&pauses.iter().map(time).collect::<Vec<_>>());
    println!("{} pauses, {stale} with a first answer \"quorate\"", pauses.len());
    println!("from SIGCONT to the answers, {}", times(|pause| pause.answered));
    println!("from SIGCONT to the whole cluster, {}", times(|pause| pause.whole));
    stale == 0
}

fn report_spreads(clients: u32, spreads: &[Spread]) -> bool {
    let times = |time: fn(&Spread) -> Duration| Summary::new(&spreads.iter().map(time).collect::<Vec<_>>());
    println!("{clients} clients, from the first to the last:");
    println!("  ring (libquorum), {}", times(|spread| spread.nodes));
    println!("  quorum (libquorum), {}", times(|spread| spread.quorum));
    println!("  keys (libcmap), {}", times(|spread| spread.keys));
    println!("  all of it, {}", times(|spread| spread.all));
    spreads.iter().all(|spread| spread.all <= SPREAD_MAX)
}

/// The longest time that a change may take to reach all clients.
const SPREAD_MAX: Duration = Duration::from_millis(100);
