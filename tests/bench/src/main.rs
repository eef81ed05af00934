//! Benchmarks of real daemons in network namespaces, beside Debian's corosync.
//!
//! `tests/bench/figures` regenerates the published figures, and `tests/bench/interfaces` times
//! each interface. The other subcommands print single tables:
//!
//! ```text
//! cargo run --release -p bench -- matrix --only "rtt=20 senders=1"
//! cargo run --release -p bench -- scale
//! ```

mod candidate;
mod cpu_load;
mod figures;
mod interfaces;
mod matrix;
mod probe;
mod scale;
mod sweep_chart;
mod units;

use std::process::ExitCode;

use clap::Parser;
use lab::sandbox::{self, Place};

/// Benchmarks of real daemons.
///
/// The daemon is built with the profile of this binary, unless COROSYNC_BIN names another one. The
/// exit status is 1 if a figure exceeds its limit or is missing, and 3 if this machine does not
/// allow namespaces.
#[derive(Debug, Parser)]
#[command(name = "bench")]
enum Benchmark {
    /// Regenerate the benchmarks of measurements.md. Run it through tests/bench/figures.
    Figures(figures::FigureOptions),
    /// Time each interface beside corosync or etcd. Run it through tests/bench/interfaces.
    Interfaces(interfaces::Interfaces),
    /// Measure latency and throughput on networks with delay, loss and slow ports, beside Debian's
    /// corosync.
    Matrix(matrix::Matrix),
    /// What `interfaces` runs on a node.
    #[command(hide = true, subcommand)]
    Probe(probe::Probe),
    /// Measure start, join and failover against the size of the cluster.
    Scale(scale::Scale),
    /// Draw the results of `tests/run pacemaker --only sweep`.
    SweepChart(sweep_chart::SweepChart),
}

fn main() -> ExitCode {
    let benchmark = Benchmark::parse();
    let place = match &benchmark {
        // A list needs neither a daemon nor namespaces.
        Benchmark::Interfaces(options) if options.list => Place::Inside,
        // A probe is started inside the sandbox, on a node.
        Benchmark::Probe(_) => Place::Inside,
        _ => sandbox::enter(),
    };
    match place {
        Place::Inside if run(&benchmark) => ExitCode::SUCCESS,
        Place::Inside => ExitCode::FAILURE,
        Place::Done(code) => code,
        Place::Refused(reason) => {
            eprintln!("bench: {reason}");
            ExitCode::from(3)
        }
    }
}

/// Returns whether all figures were measured and are within their limits.
fn run(benchmark: &Benchmark) -> bool {
    match benchmark {
        Benchmark::Figures(options) => figures::run(options),
        Benchmark::SweepChart(options) => {
            sweep_chart::run(options);
            true
        }
        Benchmark::Interfaces(options) => interfaces::run(options),
        Benchmark::Probe(probe) => probe::run(probe)
            .inspect_err(|error| eprintln!("{error}"))
            .is_ok(),
        Benchmark::Matrix(options) => matrix::run(options),
        Benchmark::Scale(options) => scale::run(options),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_options_of_all_subcommands_are_consistent() {
        Benchmark::command().debug_assert();
    }
}
