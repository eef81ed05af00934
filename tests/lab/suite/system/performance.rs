//! The CPU time that the daemons need for a message, beside an older build of them.
//!
//! `REFERENCE_DAEMON` names that build; `tests/run performance` makes it. Both rings exist at the same time and are
//! measured in turn, so other programs disturb them alike. Each round gives one ratio, and the median of all rounds
//! counts.

use std::{
    env,
    time::{Duration, Instant},
};

use lab::{
    Flavour, Spec,
    bench::{Candidate, ETHERNET_MTU, in_turn, median_by, median_ratio, streams},
    sandbox::{self, Need},
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![[Need::Libcpg] a_message_costs_no_more_cpu_time_than_before]
}

/// What the programs of a ring send.
#[derive(Clone, Copy, Debug)]
enum Sending {
    /// One program sends messages of this size as fast as it can.
    Stream { bytes: usize },
    /// One program sends this number of small messages a second, one by one.
    Paced { per_second: u32 },
}

/// The CPU time of all daemons for one message, in microseconds. The two lists have one entry for each round.
struct Compared {
    sending: Sending,
    ours: Vec<f64>,
    reference: Vec<f64>,
}

fn a_message_costs_no_more_cpu_time_than_before() -> sandbox::Outcome {
    let Some(reference) = env::var_os("REFERENCE_DAEMON") else {
        return sandbox::Outcome::Skipped("no older build is named: see tests/run performance".to_owned());
    };
    let start = Instant::now();
    let spec = |build| Spec { flavour: Flavour::Ours, token_ms: None, build, ..Spec::default() };
    let mut rings = [("this build", None), ("reference", Some(reference.into()))]
        .map(|(name, build)| Candidate::start(name, spec(build), ETHERNET_MTU));
    let mut all = SENDINGS.map(|sending| Compared { sending, ours: Vec::new(), reference: Vec::new() });
    all.iter_mut().for_each(|costs| costs.measure(&mut rings));
    // Other programs may have caused a figure above the limit, so it gets more rounds.
    while start.elapsed() < AGAIN_UNTIL
        && let Some(costs) = all.iter_mut().find(|costs| costs.ratio() > RATIO_MAX)
    {
        costs.measure(&mut rings);
    }
    let lines: Vec<_> = all.iter().map(Compared::line).collect();
    println!("{}", lines.join("\n"));
    let above: Vec<_> = all.iter().filter(|costs| costs.ratio() > RATIO_MAX).map(Compared::line).collect();
    assert!(above.is_empty(), "more than {RATIO_MAX} times the CPU time:\n{}", above.join("\n"));
    sandbox::Outcome::Holds
}

impl Compared {
    /// Adds some rounds.
    fn measure(&mut self, rings: &mut [Candidate]) {
        let rounds: Vec<Vec<f64>> = match self.sending {
            Sending::Stream { bytes } => {
                let rates = streams(rings, bytes, 1, ROUNDS, ROUND).into_iter();
                rates.map(|rates| rates.iter().map(|rate| rate.cpu_us).collect()).collect()
            }
            Sending::Paced { per_second } => {
                in_turn(rings, ROUNDS, |_, ring| ring.cost(per_second, ROUND).cpu_us)
            }
        };
        self.ours.extend(&rounds[0]);
        self.reference.extend(&rounds[1]);
    }

    fn ratio(&self) -> f64 {
        median_ratio(&self.ours, &self.reference)
    }

    fn line(&self) -> String {
        let what = match self.sending {
            Sending::Stream { bytes } => format!("{bytes} bytes, as fast as one program can send"),
            Sending::Paced { per_second } => format!("64 bytes, {per_second} times a second"),
        };
        let [ours, reference] = [&self.ours, &self.reference].map(|all| median_by(all.clone(), |us| *us));
        let (ratio, rounds) = (self.ratio(), self.ours.len());
        format!(
            "{what}: {ours:.1} us a message, reference {reference:.1} us, ratio {ratio:.2} in {rounds} rounds"
        )
    }
}

/// Small and large messages, and single ones: the cost of a visit, of a byte, and of waking up.
const SENDINGS: [Sending; 3] =
    [Sending::Stream { bytes: 64 }, Sending::Stream { bytes: 65_536 }, Sending::Paced { per_second: 1000 }];
/// A regression is more than 15 % above the reference.
const RATIO_MAX: f64 = 1.15;
/// The number and duration of the measurements of one kind.
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);
/// No measurement is repeated after this time.
const AGAIN_UNTIL: Duration = Duration::from_secs(100);
