//! `bench regression`: compares the CPU time per message with that of an older build.
//!
//! Both clusters run at the same time and are measured alternately, so that other load on the machine affects them alike.
//! Each round gives one ratio, and the median of all rounds counts.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use lab::{Flavour, Spec};

use crate::candidate::{Candidate, ETHERNET_MTU, in_turn, median_by, median_ratio, streams};

/// What the clients send.
#[derive(Clone, Copy, Debug)]
enum Sending {
    /// One client sends messages of this size as fast as it can.
    Stream { bytes: usize },
    /// One client sends this number of small messages per second, one by one.
    Paced { per_second: u32 },
}

/// The CPU time of all daemons for one message, in microseconds. The two lists have one entry for each round.
struct Compared {
    sending: Sending,
    ours: Vec<f64>,
    reference: Vec<f64>,
}

/// Returns whether this build is within [`RATIO_MAX`] of the reference.
pub(crate) fn run(reference: &Path) -> bool {
    let start = Instant::now();
    let spec = |build| Spec { flavour: Flavour::Ours, token_ms: None, build, ..Spec::default() };
    let mut rings = [("this build", None), ("reference", Some(reference.into()))]
        .map(|(name, build)| Candidate::start(name, spec(build), ETHERNET_MTU));
    let mut all = SENDINGS.map(|sending| Compared { sending, ours: Vec::new(), reference: Vec::new() });
    all.iter_mut().for_each(|costs| costs.measure(&mut rings));
    // Other load may have caused a figure above the limit, so it gets more rounds.
    while start.elapsed() < AGAIN_UNTIL
        && let Some(costs) = all.iter_mut().find(|costs| costs.ratio() > RATIO_MAX)
    {
        costs.measure(&mut rings);
    }
    let lines: Vec<_> = all.iter().map(Compared::line).collect();
    println!("{}", lines.join("\n"));
    let above: Vec<_> = all.iter().filter(|costs| costs.ratio() > RATIO_MAX).map(Compared::line).collect();
    if !above.is_empty() {
        eprintln!("more than {RATIO_MAX} times the CPU time:\n{}", above.join("\n"));
    }
    above.is_empty()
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
            Sending::Stream { bytes } => format!("{bytes} bytes, as fast as one client can send"),
            Sending::Paced { per_second } => format!("64 bytes, {per_second} times per second"),
        };
        let [ours, reference] = [&self.ours, &self.reference].map(|all| median_by(all.clone(), |us| *us));
        let (ratio, rounds) = (self.ratio(), self.ours.len());
        format!(
            "{what}: {ours:.1} µs per message, reference {reference:.1} µs, ratio {ratio:.2} in {rounds} rounds"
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
