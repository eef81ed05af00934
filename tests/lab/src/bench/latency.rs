//! How long a small message takes to return to its sender: alone, and while other nodes send.

use std::path::Path;

use super::{Candidate, ETHERNET_MTU, HalfLoad, chart::readable, in_turn, round_trips};
use crate::{compile, trials::percentile};

/// Round trips in microseconds, ascending, for each ring.
#[derive(Debug)]
pub struct Latency {
    pub(super) alone: Vec<Vec<f64>>,
    pub(super) loaded: Vec<Vec<f64>>,
    /// The same load, but the program has real-time priority. So it does not wait for the programs that make the load.
    pub(super) real_time: Vec<Vec<f64>>,
    /// On an idle ring like the first one, while that one has its load. Only the CPUs are shared, so this is the part
    /// of `loaded` that does not come from the token.
    pub(super) beside: Vec<f64>,
    /// Half of the messages a second that each ring carries.
    pub(super) loads: Vec<f64>,
}

impl Latency {
    /// Measures rings of at least three nodes in turn.
    pub fn measure(rings: &mut [Candidate]) -> Self {
        let program = compile("cpg_roundtrip", &["-lcpg"]);
        let alone = in_turn(rings, TURNS, |_, ring| ring.round_trips(&program, TRIPS));
        let mut loads: Vec<_> = rings.iter().map(Candidate::half_load).collect();
        let idle = Candidate::start("idle", rings[0].cluster.spec().clone(), ETHERNET_MTU);
        let mut beside = Vec::new();
        let loaded = in_turn(rings, TURNS, |index, ring| {
            if index == 0 {
                beside.push(loads[index].during(|| idle.round_trips(&program, TRIPS)));
            }
            loads[index].during(|| ring.round_trips(&program, TRIPS))
        });
        let real_time = in_turn(rings, TURNS, |index, ring| {
            let words = ["--rr", "1", &program.to_string_lossy(), "roundtrip", &TRIPS.to_string()];
            loads[index].during(|| round_trips(&ring.cluster, Path::new("chrt"), words))
        });
        let [alone, loaded, real_time] =
            [alone, loaded, real_time].map(|rings| rings.into_iter().map(ascending_us).collect());
        let loads = loads.iter().map(HalfLoad::messages_per_s).collect();
        Self { alone, loaded, real_time, beside: ascending_us(beside), loads }
    }

    /// A Markdown table. `names`: those of the rings.
    #[must_use]
    pub fn table(&self, names: &[&str]) -> String {
        let mut text =
            "| other load | daemon | median | 90 % | 99 % |\n|---|---|---:|---:|---:|\n".to_owned();
        let alone = self.alone.iter().map(|trips| ("none".to_owned(), trips));
        let loads = self.loads.iter().map(|load| format!("half: {} messages a second", readable(*load)));
        let real_time =
            self.real_time.iter().map(|trips| ("half; the program has real-time priority".to_owned(), trips));
        let beside = ("half, but on another ring of this machine".to_owned(), &self.beside);
        let rows = alone.chain(loads.zip(&self.loaded)).chain(real_time).chain([beside]);
        for ((load, trips), name) in rows.zip(names.iter().cycle()) {
            let [median, p90, p99] = PERCENTS.map(|percent| readable(percentile(trips, percent)));
            text += &format!("| {load} | {name} | {median} us | {p90} us | {p99} us |\n");
        }
        text
    }
}

/// All turns of one ring, from nanoseconds to microseconds.
fn ascending_us(turns: Vec<Vec<u64>>) -> Vec<f64> {
    let mut trips: Vec<f64> = turns.into_iter().flatten().map(|ns| ns as f64 / 1e3).collect();
    trips.sort_by(f64::total_cmp);
    trips
}

/// Turns of each ring, and the round trips in one turn.
const TURNS: usize = 30;
const TRIPS: u32 = 300;
pub(super) const PERCENTS: [usize; 3] = [50, 90, 99];
