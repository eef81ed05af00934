//! Plays the same faults and the same administration on Debian's corosync and on our daemon, side
//! by side, and compares what `corosync-quorumtool` shows after each round of a [`Script`].
//!
//! The checks come from `docs/reference/guarantees.md`, and share no code with the daemon:
//!
//! - Clients never have quorum on two sides, unless the steps make an [`Exception`].
//! - A majority of the voters has quorum, and neither a reload nor its refusal ends that.
//! - Quorum that corosync gives is withheld only by a rule ([`Wait`]), and while a node is absent.
//!   The tool names that node, and one `corosync-quorumtool -e` that ends the wait.

mod exception;
mod file;
mod random;
mod rollout;
mod script;
mod site;
mod split;
mod status;
pub(crate) mod testbed;
mod trial;
mod verdict;
mod voters;
mod wait;
pub(crate) mod watcher;

use std::{sync::Mutex, thread};

pub use self::{
    exception::Exception,
    random::random_script,
    rollout::random_rollout,
    script::Script,
    status::Status,
    trial::{Ending, Forced, Trial},
    verdict::Symptom,
    wait::Wait,
};
use crate::ATTEMPTS;

/// A script with its name.
#[derive(Clone, Debug)]
pub struct Runbook {
    /// Also names the file with the logs.
    pub name: String,
    /// What happens.
    pub script: Script,
    /// How often our daemon may need a `corosync-quorumtool -e` that corosync does not need. Each
    /// time takes a [`Wait`], too.
    pub forces_max: usize,
    /// Whether an [`Exception`] excuses a split. Otherwise the rules must prevent it even so.
    pub may_split: bool,
}

/// The trials of one runbook.
///
/// Overlapping faults race with the daemons' timers, so two clusters of the same daemon can end
/// differently. Unless the first trial holds, the runbook is played again, and two trials decide.
/// A split brain or a crash counts at first sight.
#[derive(Debug)]
pub struct Outcome {
    /// What was played.
    pub runbook: Runbook,
    /// At least one.
    pub trials: Vec<Trial>,
}

impl Outcome {
    fn new(runbook: Runbook) -> Self {
        let mut outcome = Self {
            runbook,
            trials: Vec::new(),
        };
        for number in 1..=ATTEMPTS {
            let trial = Trial::run(&outcome.runbook, number);
            println!("{}: {trial}", outcome.runbook.name);
            let is_decisive = trial.ending.is_decisive();
            outcome.trials.push(trial);
            if is_decisive || outcome.holds() || outcome.count(Ending::is_worse) > 1 {
                break;
            }
        }
        outcome
    }

    /// Whether more trials held than ended worse, and none had a split brain or a crash.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.count(Ending::is_decisive) == 0
            && self.count(Ending::holds) > self.count(Ending::is_worse)
    }

    /// Whether our daemon ended worse in some trial.
    #[must_use]
    pub fn was_worse(&self) -> bool {
        self.count(Ending::is_worse) > 0
    }

    fn count(&self, is_counted: fn(&Ending) -> bool) -> usize {
        let trials = self.trials.iter();
        trials.filter(|trial| is_counted(&trial.ending)).count()
    }
}

/// Plays the runbooks, `parallel` at a time, and prints a line after each trial.
#[must_use]
pub fn run(runbooks: Vec<Runbook>, parallel: usize) -> Vec<Outcome> {
    in_parallel(runbooks, parallel, Outcome::new)
}

/// Starts the jobs in their order, `parallel` at a time. The results are in no particular order.
pub(crate) fn in_parallel<J: Send, R: Send>(
    jobs: Vec<J>,
    parallel: usize,
    run: impl Fn(J) -> R + Sync,
) -> Vec<R> {
    let waiting = Mutex::new(jobs.into_iter());
    let next = || waiting.lock().expect("no panic with this lock").next();
    let work = || -> Vec<_> { std::iter::from_fn(next).map(&run).collect() };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..parallel).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("the clusters can be set up"))
            .collect()
    })
}
