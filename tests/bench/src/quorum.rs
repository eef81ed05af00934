//! `bench quorum`: checks that a daemon that was paused, and removed from the membership meanwhile,
//! never gives a client a stale "quorate"; and measures how long a change takes to reach a thousand
//! clients. All daemons have default settings.

use std::time::Duration;

use clap::Subcommand;
use lab::{
    quorum_trials::{Crowd, Pause, Pauses, Spread},
    trials::Summary,
};

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum QuorumTrial {
    /// Pause one daemon after the other (SIGSTOP) until the others have excluded it, then resume it
    /// (SIGCONT).
    Pause {
        /// Number of pauses.
        #[arg(long, default_value_t = 200)]
        trials: usize,
        /// Let the daemon reach the others at once. It may be in their ring again, and quorate,
        /// before it answers. So the answers are not checked.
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

/// Returns whether all results are within their limits.
pub(crate) fn run(trial: QuorumTrial) -> bool {
    match trial {
        QuorumTrial::Pause { trials, in_reach } => {
            // Start new daemons for each round: a ring damps peers that are lost repeatedly.
            let victims: Vec<_> = (1..=3).cycle().take(trials).collect();
            let rounds = victims.chunks(3).map(|round| (Pauses::new(), round));
            let pauses: Vec<_> = rounds
                .flat_map(|(mut cluster, round)| {
                    let pause = |&victim: &u8| {
                        if in_reach {
                            cluster.pause_in_reach(victim)
                        } else {
                            cluster.pause(victim)
                        }
                    };
                    round.iter().map(pause).collect::<Vec<_>>()
                })
                .collect();
            report_pauses(&pauses) || in_reach
        }
        QuorumTrial::Crowd { clients, trials } => {
            let mut crowd = Crowd::new(clients);
            let spreads: Vec<_> = (0..trials).flat_map(|_| crowd.change()).collect();
            println!(
                "resident memory of the daemon: {} MiB",
                crowd.resident() >> 20
            );
            report_spreads(clients, &spreads)
        }
    }
}

fn report_pauses(pauses: &[Pause]) -> bool {
    let stale = pauses.iter().filter(|pause| pause.stale > 0).count();
    let times =
        |time: fn(&Pause) -> Duration| Summary::new(&pauses.iter().map(time).collect::<Vec<_>>());
    println!(
        "{} pauses, {stale} with a first answer \"quorate\"",
        pauses.len()
    );
    println!(
        "from SIGCONT to the answers, {}",
        times(|pause| pause.answered)
    );
    println!(
        "from SIGCONT to the whole cluster, {}",
        times(|pause| pause.whole)
    );
    stale == 0
}

fn report_spreads(clients: u32, spreads: &[Spread]) -> bool {
    let times =
        |time: fn(&Spread) -> Duration| Summary::new(&spreads.iter().map(time).collect::<Vec<_>>());
    println!("{clients} clients, from the first to the last:");
    println!("  ring (libquorum), {}", times(|spread| spread.nodes));
    println!("  quorum (libquorum), {}", times(|spread| spread.quorum));
    println!("  keys (libcmap), {}", times(|spread| spread.keys));
    println!("  all of it, {}", times(|spread| spread.all));
    spreads.iter().all(|spread| spread.all <= SPREAD_MAX)
}

/// The longest time that a change may take to reach all clients.
const SPREAD_MAX: Duration = Duration::from_millis(100);
