//! The figures of `docs/reference/performance.md`: this daemon beside Debian's corosync, with pictures.
//!
//! Everything between the marks of `ring-bench` is replaced. The pictures are in a directory beside the page, with its
//! name.

use std::{fs, path::Path, process::Command, thread, time::Duration};

use super::{
    Candidate, Cost, ETHERNET_MTU, Idle, Rate,
    chart::{Chart, Curve, grouped, readable},
    in_turn,
    latency::{Latency, PERCENTS},
    median_by, streams,
};
use crate::{
    Flavour, NodeNumber, Spec,
    figures::Load,
    marked_part::{self, MarkedPart},
    sandbox::run,
    trials::percentile,
};

/// How much to measure.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// Measurements of each figure.
    pub rounds: usize,
    /// The time of one measurement.
    pub duration: Duration,
    /// The time without traffic.
    pub idle: Duration,
}

/// Measures all figures, and writes them into the page. `daemon`: the build of our daemon to measure.
///
/// # Panics
/// If the page cannot be read or written or has no marks, or if Debian's corosync is not installed.
pub fn renew(page: &Path, effort: Effort, daemon: &Path) {
    let part = MarkedPart::new(page, marked_part::BENCH);
    let directory = page.with_extension("");
    let name = directory.file_name().expect("a file has a name").to_string_lossy();
    let measured = PageFigures::measure(effort, daemon);
    fs::create_dir_all(&directory).expect("make a directory for the pictures");
    for (picture, chart) in measured.charts() {
        fs::write(directory.join(picture), chart.svg()).expect("write a picture");
    }
    part.replace(&measured.text(&name));
}

/// All figures. Those of this daemon come first, and those of corosync second.
struct PageFigures {
    /// Versions, machine and method.
    setting: String,
    starts: Vec<(Duration, Vec<Idle>)>,
    streams: Vec<Throughput>,
    /// For each number of messages a second.
    costs: Vec<(u32, Vec<Cost>)>,
    latency: Latency,
}

struct Throughput {
    senders: NodeNumber,
    size: usize,
    rates: Vec<Rate>,
}

impl Throughput {
    fn ratio(&self) -> f64 {
        self.rates[0].messages_per_s / self.rates[1].messages_per_s
    }
}

impl PageFigures {
    fn measure(effort: Effort, daemon: &Path) -> Self {
        let Effort { rounds, duration, idle } = effort;
        let (mut rings, mut starts, mut busy_percent) = (Vec::new(), Vec::new(), 0.0);
        for (name, flavour) in DAEMONS.into_iter().zip(FLAVOURS) {
            eprintln!("{name}: start, then {} s without traffic", idle.as_secs());
            let build = (flavour == Flavour::Ours).then(|| daemon.to_owned());
            let spec = Spec { flavour, nodes: NODES, token_ms: None, build, ..Spec::default() };
            let mut ring = Candidate::start(name, spec, ETHERNET_MTU);
            let load = Load::now();
            starts.push((ring.start_to_ring(), ring.idle(idle)));
            busy_percent = load.busy_percent();
            rings.push(ring);
        }
        let mut throughputs = Vec::new();
        for senders in SENDERS {
            for size in SIZES {
                eprintln!("messages of {size} bytes, senders: {senders}");
                let rates = streams(&mut rings, size, senders, rounds, duration).into_iter();
                let rates = rates.map(|rates| median_by(rates, |rate| rate.messages_per_s)).collect();
                throughputs.push(Throughput { senders, size, rates });
            }
        }
        let mut costs = Vec::new();
        for per_second in PACES {
            eprintln!("{per_second} messages a second");
            let results = in_turn(&mut rings, rounds, |_, ring| ring.cost(per_second, duration)).into_iter();
            let results = results.map(|costs| median_by(costs, |cost| cost.cpu_percent)).collect();
            costs.push((per_second, results));
        }
        eprintln!("round trips");
        let latency = Latency::measure(&mut rings);
        Self { setting: setting(effort, busy_percent), starts, streams: throughputs, costs, latency }
    }

    /// The text between the marks. The pictures are in the directory `pictures`.
    fn text(&self, pictures: &str) -> String {
        let [throughput, cost, latency] =
            self.charts().map(|(file, chart)| format!("![{}]({pictures}/{file})\n\n", chart.title));
        let mut text = self.setting.clone();
        text += "\n| figure | this daemon | corosync | goal |\n|---|---:|---:|---:|\n";
        for (figure, ours, theirs, goal) in self.goals() {
            text += &format!("| {figure} | {ours} | {theirs} | {goal} |\n");
        }

        text += "\n### Messages a second\n\n";
        text += &throughput;
        text += "| senders | bytes | this daemon | corosync | ratio | CPU time a message | corosync's |\n\
                 |---:|---:|---:|---:|---:|---:|---:|\n";
        for result in &self.streams {
            let Throughput { senders, size, rates } = result;
            let [ours, theirs] = [0, 1].map(|index| readable(rates[index].messages_per_s));
            let [our_time, their_time] = [0, 1].map(|index| readable(rates[index].cpu_us));
            let (size, ratio) = (grouped(&size.to_string()), result.ratio());
            text += &format!(
                "| {senders} | {size} | {ours} | {theirs} | {ratio:.1} | {our_time} us | {their_time} us |\n"
            );
        }

        text += "\n### A few messages\n\n";
        text += &cost;
        text += "| messages a second | this daemon, of a core | corosync | packets a message | corosync's |\n\
                 |---:|---:|---:|---:|---:|\n";
        for (per_second, costs) in &self.costs {
            let [ours, theirs] = [0, 1].map(|index| readable(costs[index].cpu_percent));
            let [our_packets, their_packets] = [0, 1].map(|index| readable(costs[index].datagrams));
            text += &format!("| {per_second} | {ours} % | {theirs} % | {our_packets} | {their_packets} |\n");
        }

        text += "\n### The time of a message\n\n";
        text += &latency;
        text += &self.latency.table(&DAEMONS);

        text += "\n### Start and rest\n\n\
                 | daemon | start to ring | idle, of a core, each node | memory, each node |\n\
                 |---|---:|---:|---:|\n";
        for (daemon, (start, idle)) in DAEMONS.into_iter().zip(&self.starts) {
            let cpu: Vec<_> = idle.iter().map(|idle| format!("{:.2} %", idle.cpu_percent)).collect();
            let memory: Vec<_> = idle.iter().map(|idle| format!("{:.1} MiB", idle.resident_mib)).collect();
            let (start, cpu, memory) = (start.as_secs_f64(), cpu.join(", "), memory.join(", "));
            text += &format!("| {daemon} | {start:.2} s | {cpu} | {memory} |\n");
        }
        text
    }

    /// What the project wants to reach: a figure, its values with both daemons, and the goal.
    fn goals(&self) -> [(&'static str, String, String, &'static str); 6] {
        let lowest_ratio = |is_meant: fn(usize) -> bool| {
            let ratios = self.streams.iter().filter(|result| is_meant(result.size)).map(Throughput::ratio);
            format!("{:.1}", ratios.fold(f64::INFINITY, f64::min))
        };
        let full = self.streams.iter().rfind(|result| result.size == FULL_FRAMES).expect("it is measured");
        let frame = |index: usize| {
            let share = FRAME_BYTES / full.size as f64;
            format!("{} us", readable(full.rates[index].cpu_us * share))
        };
        let few = self.costs.iter().find(|(per_second, _)| *per_second == FEW).expect("it is measured");
        let few = |index: usize| format!("{} %", readable(few.1[index].cpu_percent));
        let alone = |index: usize| format!("{} us", readable(percentile(&self.latency.alone[index], 50)));
        let loaded = |index: usize| format!("{} us", readable(percentile(&self.latency.loaded[index], 99)));
        let (small, large) = (lowest_ratio(|size| size <= 1024), lowest_ratio(|size| size >= 8192));
        [
            ("messages a second, 64 bytes to 1 kB: lowest ratio", small, "1".to_owned(), "4"),
            ("messages a second, 8 kB and more: lowest ratio", large, "1".to_owned(), "10"),
            ("CPU time of all daemons for a full frame, 1,400 bytes", frame(0), frame(1), "5.6 us"),
            ("CPU time of all daemons at 100 messages a second, of a core", few(0), few(1), "5 %"),
            ("round trip of a message alone, median", alone(0), alone(1), "150 us"),
            ("round trip of a small message at half load, 99 %", loaded(0), loaded(1), "500 us"),
        ]
    }

    /// The pictures, with the names of their files.
    fn charts(&self) -> [(&'static str, Chart); 3] {
        let throughput = Chart {
            title: "Messages a second through three nodes",
            across: "bytes in a message",
            up: "messages a second",
            places: SIZES.map(|size| grouped(&size.to_string())).into(),
            curves: curves(&[", one sender", ", three senders"], |index, situation| {
                let results = self.streams.iter().filter(|result| result.senders == SENDERS[situation]);
                results.map(|result| result.rates[index].messages_per_s).collect()
            }),
        };
        let cost = Chart {
            title: "CPU time of three daemons for a few messages",
            across: "messages a second",
            up: "per cent of a core",
            places: PACES.map(|per_second| grouped(&per_second.to_string())).into(),
            curves: curves(&[""], |index, _| {
                self.costs.iter().map(|(_, costs)| costs[index].cpu_percent).collect()
            }),
        };
        let latency = Chart {
            title: "Round trip of a message of 64 bytes",
            across: "share of the messages that took no longer",
            up: "microseconds",
            places: PERCENTS.map(|percent| format!("{percent} %")).into(),
            curves: curves(&[", no other load", ", half load"], |index, situation| {
                let trips = [&self.latency.alone, &self.latency.loaded][situation];
                PERCENTS.map(|percent| percentile(&trips[index], percent)).into()
            }),
        };
        [("throughput.svg", throughput), ("cost.svg", cost), ("latency.svg", latency)]
    }
}

/// The curves of both daemons in one or two situations. `values` gets the index of the daemon and of the situation.
fn curves(situations: &[&str], values: impl Fn(usize, usize) -> Vec<f64>) -> Vec<Curve> {
    let mut curves = Vec::new();
    for (index, flavour) in FLAVOURS.into_iter().enumerate() {
        for (situation, name) in situations.iter().enumerate() {
            curves.push(Curve {
                name: format!("{}{name}", DAEMONS[index]),
                flavour,
                is_dashed: situation > 0,
                values: values(index, situation),
            });
        }
    }
    curves
}

/// Versions, machine and method, as the first lines of the figures. The machine was this busy while both rings were idle.
fn setting(effort: Effort, busy_percent: f64) -> String {
    format!(
        "{} It was {busy_percent:.0} % busy while the rings were idle.\n\
         Rates and CPU times are medians of {} measurements of {} s.\n",
        machine(),
        effort.rounds,
        effort.duration.as_secs_f64(),
    )
}

/// The versions, the date and the machine, in whole sentences.
///
/// # Panics
/// If Debian's corosync is not installed.
pub(crate) fn machine() -> String {
    let memory = field("/proc/meminfo", "MemTotal");
    let memory = memory.trim_end_matches("kB").trim().parse::<f64>().unwrap_or_default();
    let corosync = run(Command::new("/usr/sbin/corosync").arg("-v"));
    format!(
        "Version {}, beside corosync {}, measured on {}.\n\
         The machine: {} CPUs ({}), {:.0} GiB,\n\
         {}, Linux {}.",
        env!("CARGO_PKG_VERSION"),
        corosync.split('\'').nth(1).unwrap_or("of an unknown version"),
        run(Command::new("date").arg("+%F")).trim(),
        thread::available_parallelism().map_or(0, usize::from),
        field("/proc/cpuinfo", "model name"),
        memory / f64::from(1 << 20),
        field("/etc/os-release", "PRETTY_NAME"),
        rustix::system::uname().release().to_string_lossy(),
    )
}

/// What a file says after a name and `:` or `=`.
fn field(file: &str, name: &str) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("unknown");
    line.trim_start_matches([' ', '\t', ':', '=']).trim_matches('"').to_owned()
}

const FLAVOURS: [Flavour; 2] = [Flavour::Ours, Flavour::Debian];
const DAEMONS: [&str; 2] = ["this daemon", "corosync"];
const NODES: NodeNumber = 3;
const SENDERS: [NodeNumber; 2] = [1, NODES];
/// Bytes in a message. libcpg sends no larger one as a whole.
const SIZES: [usize; 5] = [64, 1024, 8192, FULL_FRAMES, 1_047_552];
/// The size at which the CPU time of a full frame is measured, and the bytes of a message in such a frame.
const FULL_FRAMES: usize = 65_536;
const FRAME_BYTES: f64 = 1400.0;
/// Messages a second for the cost of a few messages.
const PACES: [u32; 3] = [10, FEW, 1000];
const FEW: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    fn measured() -> PageFigures {
        let rate = |messages_per_s, cpu_us| Rate { messages_per_s, bytes_per_s: 0.0, cpu_us };
        let throughput = |senders, size: usize| {
            let cpu_us = size as f64 / 200.0;
            Throughput { senders, size, rates: vec![rate(48_000.0, cpu_us), rate(12_000.0, 4.0 * cpu_us)] }
        };
        let cost = |cpu_percent| Cost { cpu_percent, cpu_us: 1.0, datagrams: 4.0 };
        let idle = vec![Idle { cpu_percent: 0.1, resident_mib: 6.0 }; 3];
        PageFigures {
            setting: "The machine.\n".to_owned(),
            starts: vec![(Duration::from_millis(466), idle.clone()), (Duration::from_millis(2_666), idle)],
            streams: SENDERS
                .into_iter()
                .flat_map(|senders| SIZES.map(|size| throughput(senders, size)))
                .collect(),
            costs: PACES.map(|per_second| (per_second, vec![cost(4.0), cost(70.0)])).into(),
            latency: Latency {
                alone: vec![vec![150.0; 9], vec![400.0; 9]],
                loaded: vec![vec![450.0; 9], vec![4_000.0; 9]],
                real_time: vec![vec![300.0; 9], vec![900.0; 9]],
                beside: vec![350.0; 9],
                loads: vec![24_000.0, 6_000.0],
            },
        }
    }

    #[test]
    fn the_figures_show_each_picture_and_each_goal() {
        let text = measured().text("performance");
        let places = measured().charts().map(|(_, chart)| chart.places.join(" "));
        assert_eq!(places, ["64 1,024 8,192 65,536 1,047,552", "10 100 1,000", "50 % 90 % 99 %"]);
        for (file, chart) in measured().charts() {
            assert!(text.contains(&format!("![{}](performance/{file})", chart.title)), "{text}");
            assert!(chart.curves.iter().all(|curve| curve.values.len() == chart.places.len()), "{chart:?}");
        }
        for line in [
            "| messages a second, 64 bytes to 1 kB: lowest ratio | 4.0 | 1 | 4 |",
            "| CPU time of all daemons for a full frame, 1,400 bytes | 7.00 us | 28.0 us | 5.6 us |",
            "| CPU time of all daemons at 100 messages a second, of a core | 4.00 % | 70.0 % | 5 % |",
            "| round trip of a small message at half load, 99 % | 450 us | 4,000 us | 500 us |",
            "| half, but on another ring of this machine | this daemon | 350 us | 350 us | 350 us |",
            "| 1 | 64 | 48,000 | 12,000 | 4.0 | 0.32 us | 1.28 us |",
            "| 3 | 1,047,552 | 48,000 | 12,000 | 4.0 | 5,238 us | 20,951 us |",
        ] {
            assert!(text.lines().any(|have| have == line), "{line}\nis not in\n{text}");
        }
    }
}
