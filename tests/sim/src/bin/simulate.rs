//! Runs the randomised simulation with many seeds. Prints every violation with the command that
//! repeats it.
//!
//! A search is sized in seeds and has no time limit, so a busy machine checks as much as an idle one.
//!
//! ```text
//! cargo run --release -p sim --bin simulate -- --seeds 1000
//! cargo run --release -p sim --bin simulate -- --seed 17
//! cargo run --release -p sim --bin simulate -- --seed 17 --shrink
//! cargo run --release -p sim --bin simulate -- --administration --seeds 10000
//! ```

use std::{
    collections::BTreeMap,
    num::{NonZeroU64, NonZeroUsize},
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use clap::Parser;
use sim::{
    administration::{self, Tally},
    case::Case,
    invariants::Violation,
    points::{OF_DEGRADATION, POINTS, Points},
    randomised::{self, Counts, Outcome, Plan},
    shrink::shrink,
};

/// Runs random clusters with random faults in virtual time.
#[derive(Parser)]
struct Arguments {
    /// Run only this seed, twice, and compare the two runs.
    #[arg(long)]
    seed: Option<u64>,
    /// With `--seed`: print the schedule with the numbers of its actions.
    #[arg(long)]
    list: bool,
    /// Reduce failing cases, with at most this many runs for each.
    #[arg(long, default_missing_value = "300", num_args = 0..=1)]
    shrink: Option<usize>,
    /// Number of seeds.
    #[arg(long, default_value = "100")]
    seeds: NonZeroU64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of threads.
    #[arg(long, default_value = "2")]
    threads: NonZeroUsize,
    /// Fail if one of the rare situations did not occur. With `--degraded`, those of lasting faults
    /// count, and otherwise all others.
    #[arg(long, conflicts_with_all = ["seed", "administration"])]
    require_points: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
    /// Break this rule of the protocol, to test whether a property detects it.
    #[cfg(feature = "mutants")]
    #[arg(long)]
    mutant: Option<String>,
    #[command(flatten)]
    case: Case,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match arguments.seed {
        Some(seed) => one(&arguments, seed),
        None => many(&arguments),
    }
}

impl Arguments {
    /// Runs with the rule broken that `--mutant` names.
    #[cfg(feature = "mutants")]
    fn breaking<T>(&self, run: impl FnOnce() -> T) -> T {
        use protocol::mutant::{self, Mutant};
        let named = |name: &String| {
            Mutant::ALL
                .iter()
                .copied()
                .find(|mutant| format!("{mutant:?}") == *name)
        };
        mutant::with(self.mutant.as_ref().and_then(named), run)
    }

    #[cfg(not(feature = "mutants"))]
    #[expect(
        clippy::unused_self,
        reason = "with the feature it says which rule is broken"
    )]
    fn breaking<T>(&self, run: impl FnOnce() -> T) -> T {
        run()
    }
}

/// Runs one seed twice.
fn one(arguments: &Arguments, seed: u64) -> ExitCode {
    if arguments.list {
        let (cluster, actions) = plan(seed, &arguments.case);
        println!("{cluster}");
        let kept = |number| {
            arguments
                .case
                .keep
                .as_ref()
                .is_none_or(|kept| kept.0.contains(&number))
        };
        for (number, timed) in actions
            .iter()
            .enumerate()
            .filter(|(number, _)| kept(*number))
        {
            println!("{number:4} {timed}");
        }
    }
    let first = run(arguments, seed, &arguments.case);
    println!(
        "seed {seed}: {:?}, trace {:016x}",
        first.counts, first.digest
    );
    let second = run(arguments, seed, &arguments.case).digest;
    if second != first.digest {
        println!(
            "seed {seed} gave {:016x} first and then {second:016x}",
            first.digest
        );
        return ExitCode::FAILURE;
    }
    if first.violations.is_empty() {
        return ExitCode::SUCCESS;
    }
    tell(arguments, seed, &first.violations);
    ExitCode::FAILURE
}

/// The cluster of a seed and all its actions, as text.
fn plan(seed: u64, case: &Case) -> (String, Vec<String>) {
    if case.administration {
        let administration::Plan {
            file,
            steps,
            disk_max,
            loss,
            end,
        } = administration::Plan::draw(seed, case);
        let steps = steps.iter().map(|(at, step)| format!("{at:?} {step:?}"));
        return (
            format!("{file}, writes in {disk_max:?}, loss {loss}, until {end:?}"),
            steps.collect(),
        );
    }
    let plan = Plan::new(seed, case);
    let cluster = format!("{} nodes, {:?}", plan.nodes, plan.options);
    (
        cluster,
        plan.schedule.iter().map(ToString::to_string).collect(),
    )
}

/// The totals of all runs.
#[derive(Default)]
struct Total {
    seeds: u64,
    failed: Vec<u64>,
    properties: BTreeMap<&'static str, u64>,
    counts: Counts,
    points: Points,
    tally: Tally,
    told: Option<Instant>,
}

/// Runs many seeds, each once.
fn many(arguments: &Arguments) -> ExitCode {
    let (next, total) = (AtomicU64::new(0), Mutex::new(Total::default()));
    let start = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads.get() {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= arguments.seeds.get() {
                        break;
                    }
                    let seed = arguments.from.wrapping_add(index);
                    let outcome = run(arguments, seed, &arguments.case);
                    if !outcome.violations.is_empty() {
                        tell(arguments, seed, &outcome.violations);
                    }
                    let mut total = total.lock().expect("no thread panics with it");
                    total.add(seed, outcome);
                    total.progress(arguments, start);
                }
            });
        }
    });
    let mut total = total.into_inner().expect("all threads are done");
    total.failed.sort_unstable();
    // Degraded runs are slow, so there are too few of them for the rarest points of the others.
    let expected = |point: &&str| arguments.case.degraded == OF_DEGRADATION.contains(point);
    let missing: Vec<&str> = total.points.missing().filter(expected).collect();
    if arguments.json {
        println!("{}", total.json(start.elapsed()));
    } else if arguments.case.administration {
        total.print(start.elapsed());
        print!("{}", total.tally);
    } else {
        total.print(start.elapsed());
        for name in POINTS {
            println!("{:>12} {name}", total.points.count(name));
        }
        println!(
            "coverage points not reached: {}",
            if missing.is_empty() {
                "none".to_owned()
            } else {
                missing.join(", ")
            }
        );
    }
    let complete = !arguments.require_points || missing.is_empty();
    if total.failed.is_empty() && complete {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

impl Total {
    fn add(&mut self, seed: u64, outcome: Outcome) {
        self.seeds += 1;
        self.counts += outcome.counts;
        self.points += &outcome.points;
        self.tally += &outcome.tally;
        for violation in &outcome.violations {
            *self.properties.entry(violation.property).or_default() += 1;
        }
        if !outcome.violations.is_empty() {
            self.failed.push(seed);
        }
    }

    /// Prints the progress every [`PROGRESS`].
    fn progress(&mut self, arguments: &Arguments, start: Instant) {
        let now = Instant::now();
        if now.duration_since(*self.told.get_or_insert(start)) < PROGRESS {
            return;
        }
        self.told = Some(now);
        let rate = self.seeds as f64 / now.duration_since(start).as_secs_f64();
        let (seeds, failed) = (self.seeds, self.failed.len());
        eprintln!(
            "{seeds} of {} seeds from {}, {failed} failed, {rate:.1} seeds/s",
            arguments.seeds, arguments.from
        );
    }

    fn print(&self, wall: Duration) {
        let (counts, wall) = (&self.counts, wall.as_secs_f64());
        println!(
            "{} seeds, {} failed {:?}; {:.1} seeds/s, {:.2} cluster-hours, {} events ({:.0} k/s), {} memberships \
             (at most {} to rest), {} deliveries, {} actions, {:?}",
            self.seeds,
            self.failed.len(),
            self.properties,
            self.seeds as f64 / wall,
            counts.time.as_secs_f64() / 3600.0,
            counts.events,
            counts.events as f64 / wall / 1000.0,
            counts.memberships,
            counts.rings_to_rest,
            counts.deliveries,
            counts.actions,
            counts.network,
        );
    }

    fn json(&self, wall: Duration) -> serde_json::Value {
        let points: BTreeMap<&str, u64> = POINTS
            .iter()
            .map(|name| (*name, self.points.count(name)))
            .collect();
        serde_json::json!({
            "seeds": self.seeds,
            "failed": self.failed,
            "properties": self.properties,
            "wall_seconds": wall.as_secs_f64(),
            "cluster_hours": self.counts.time.as_secs_f64() / 3600.0,
            "events": self.counts.events,
            "memberships": self.counts.memberships,
            "deliveries": self.counts.deliveries,
            "actions": self.counts.actions,
            "rings_to_rest_max": self.counts.rings_to_rest,
            "points": points,
            "administration": self.tally.0,
        })
    }
}

/// Prints the violations of a run, and the commands that repeat it.
fn tell(arguments: &Arguments, seed: u64, violations: &[Violation]) {
    let mut text: String = violations
        .iter()
        .map(|violation| format!("seed {seed}: {violation}\n"))
        .collect();
    text += &format!("  repeat: {}\n", arguments.case.seed(seed).repeat);
    if let (Some(runs), Some(first)) = (arguments.shrink, violations.first()) {
        let (_, actions) = plan(seed, &arguments.case);
        let small = shrink(&arguments.case, actions.len(), runs, |case| {
            run(arguments, seed, case)
                .violations
                .iter()
                .any(|violation| violation.property == first.property)
        });
        text += &format!("  smaller: {}\n", small.seed(seed).repeat);
        let (_, actions) = plan(seed, &small);
        for number in small.keep.iter().flat_map(|kept| &kept.0) {
            text += &actions
                .get(*number)
                .map(|timed| format!("  {number:4} {timed}\n"))
                .unwrap_or_default();
        }
    }
    print!("{text}");
}

/// Runs a seed. A panic counts as a violation.
fn run(arguments: &Arguments, seed: u64, case: &Case) -> Outcome {
    let attempt = || arguments.breaking(|| randomised::run(case.seed(seed), case));
    catch_unwind(AssertUnwindSafe(attempt)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        let violation = Violation {
            property: "no panic",
            story: text.unwrap_or_default(),
        };
        Outcome {
            violations: vec![violation],
            digest: 0,
            counts: Counts::default(),
            points: Points::default(),
            tally: Tally::default(),
        }
    })
}

/// The time between two lines of progress.
const PROGRESS: Duration = Duration::from_secs(20);
