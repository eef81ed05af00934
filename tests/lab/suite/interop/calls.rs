//! Random calls through Debian's client libraries, with corosync as the oracle.
//!
//! Three processes on two nodes make the same calls on both daemons. Each result and each callback must
//! be the same, unless `differences.md` lists the difference. `FROM` and `SEEDS` select the sequences.

mod accepted;
mod backlog;
mod sequence;
mod subject;

use std::{cell::RefCell, collections::BTreeSet, thread};

use lab::{Flavour, compile, rounds::setting, sandbox, system_tests};
use proptest::{
    strategy::{Strategy as _, ValueTree as _},
    test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner},
};

use self::{
    accepted::{AcceptedDifferences, Judgement},
    sequence::Call,
    subject::Subject,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcfg, Libcpg, Libquorum};
    let calls = system_tests![
        [DebianCorosync, Libcfg, Libcpg, Libquorum] random_calls_have_the_same_effects_as_on_corosync,
    ];
    [calls, backlog::tests()].concat()
}

fn random_calls_have_the_same_effects_as_on_corosync() {
    let comparison = RefCell::new(Comparison::start());
    let mut functions = BTreeSet::new();
    let from = setting("FROM").unwrap_or(0);
    for seed in from..from + setting("SEEDS").unwrap_or(30) {
        let mut runner = TestRunner::new(Config {
            rng_seed: RngSeed::Fixed(seed),
            failure_persistence: None,
            max_shrink_iters: 70,
            ..Config::default()
        });
        let tree = sequence::strategy()
            .new_tree(&mut runner)
            .expect("no filter");
        let Some(first) = comparison.borrow_mut().confirmed_mismatch(&tree.current()) else {
            continue;
        };
        println!("seed {seed}: {}", first.report);
        // Shrinking takes seconds, and most seeds find the same few differences.
        if !functions.insert(first.function.clone()) {
            continue;
        }
        let shrunk = runner.run_one(tree, |calls| {
            match comparison.borrow_mut().mismatch(&calls) {
                Some(it) if it.function == first.function => Err(TestCaseError::fail(it.report)),
                _ => Ok(()),
            }
        });
        if let Err(TestError::Fail(report, calls)) = shrunk {
            println!("shrunk to {calls:#?}\n{report}");
        }
        println!("repeat: tests/run calls --seed {seed} --seeds 1");
    }
    println!("{:?}", comparison.borrow().counts);
    assert!(functions.is_empty(), "these differ: {functions:?}");
}

struct Comparison {
    theirs: Subject,
    ours: Subject,
    accepted: AcceptedDifferences,
    counts: CallCounts,
}

#[derive(Debug, Default)]
struct CallCounts {
    same: usize,
    accepted: usize,
    /// After an accepted difference that leaves the daemons in different states.
    not_compared: usize,
    /// They differed once, but not in a repetition.
    races: usize,
}

/// The first call of a sequence whose effects differ.
struct Mismatch {
    function: String,
    report: String,
}

impl Comparison {
    fn start() -> Self {
        let libraries = [
            "-lcpg",
            "-lquorum",
            "-lvotequorum",
            "-lcmap",
            "-lcfg",
            "-lcorosync_common",
        ];
        let program = compile("client_calls", &libraries);
        Self {
            theirs: Subject::start(Flavour::Debian, &program),
            ours: Subject::start(Flavour::under_test(), &program),
            accepted: AcceptedDifferences::read(),
            counts: CallCounts::default(),
        }
    }

    /// No client can wait until corosync has noticed another one's exit, or has sent the last of the
    /// messages that a call causes. So a callback can come one call late, in either daemon.
    fn confirmed_mismatch(&mut self, calls: &[Call]) -> Option<Mismatch> {
        let first = self.mismatch(calls)?;
        if (0..3).all(|_| self.mismatch(calls).is_some()) {
            return Some(first);
        }
        println!("not repeatable: {}", first.report);
        self.counts.races += 1;
        None
    }

    fn mismatch(&mut self, calls: &[Call]) -> Option<Mismatch> {
        let (theirs, ours) = thread::scope(|scope| {
            let ours = scope.spawn(|| self.ours.play(calls));
            let theirs = self.theirs.play(calls);
            (theirs, ours.join().expect("our daemon answers"))
        });
        for (index, call) in calls.iter().enumerate() {
            let (theirs, ours) = (&theirs[index], &ours[index]);
            match self.accepted.judge(call, theirs, ours) {
                Judgement::Same => self.counts.same += 1,
                Judgement::Accepted => self.counts.accepted += 1,
                Judgement::Diverged => {
                    self.counts.not_compared += calls.len() - index;
                    return None;
                }
                Judgement::Unlisted => {
                    return Some(Mismatch {
                        function: call.function().to_owned(),
                        report: format!("{call:?}\n  corosync: {theirs:?}\n  ours:     {ours:?}"),
                    });
                }
            }
        }
        None
    }
}
