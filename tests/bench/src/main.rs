//! Benchmarks of real daemons in network namespaces, beside Debian's corosync.
//!
//! `tests/bench/figures` regenerates the published figures. The other subcommands print single
//! tables:
//!
//! ```text
//! cargo run --release -p bench -- matrix --only "rtt=20 senders=1"
//! cargo run --release -p bench -- kill --nodes 5 --trials 100
//! ```

mod candidate;
mod cpu_load;
mod failover;
mod figures;
mod flood;
mod half_load;
mod libraries;
mod matrix;
mod quorum;
mod resilience;
mod scale;
mod security;
mod sessions;
mod sweep_chart;
mod syscalls;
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
    /// Regenerate all figures and charts of README.md and performance.md. Run it through
    /// tests/bench/figures.
    Figures(figures::FigureOptions),
    /// Measure latency and throughput on networks with delay, loss and slow ports, beside Debian's
    /// corosync.
    Matrix(matrix::Matrix),
    /// Count the system calls of the last node's main loop per token visit. Needs strace.
    Syscalls(syscalls::Syscalls),
    /// Compare the latency of the Rust client library with that of libcpg.
    Libraries(libraries::Libraries),
    /// Measure lock handovers and failovers beside a three-node etcd, which must be on PATH.
    Sessions(sessions::Sessions),
    #[command(flatten)]
    Failover(failover::Trial),
    /// Measure link failures, idle cost, node failures and bandwidth for several cluster sizes.
    /// Takes about two hours.
    Resilience(resilience::Resilience),
    /// Measure start, join and failover against the size of the cluster.
    Scale(scale::Scale),
    /// Draw the results of `tests/run sweep`.
    SweepChart(sweep_chart::SweepChart),
    /// Measure the throughput of clients that fall behind.
    Flood(flood::Flood),
    /// Check the quorum information that clients receive.
    #[command(subcommand)]
    Quorum(quorum::QuorumTrial),
    /// Measure the effect of local and network attacks, and of key rotation under load. Needs root.
    Security(security::Security),
    /// The client process of `libraries`.
    #[command(hide = true)]
    LibraryClient { kind: String, count: u32 },
    /// The client process of `sessions`.
    #[command(hide = true)]
    LockClient {
        store: sessions::Store,
        node: lab::NodeNumber,
    },
}

fn main() -> ExitCode {
    let benchmark = Benchmark::parse();
    // That client is started on a node, so it is in the sandbox already.
    let is_client = matches!(
        benchmark,
        Benchmark::LibraryClient { .. } | Benchmark::LockClient { .. }
    );
    match if is_client {
        Place::Inside
    } else {
        sandbox::enter()
    } {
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
        Benchmark::Matrix(options) => matrix::run(options),
        Benchmark::Syscalls(options) => {
            syscalls::run(options);
            true
        }
        Benchmark::Libraries(options) => {
            libraries::run(options);
            true
        }
        Benchmark::Sessions(options) => sessions::run(options),
        Benchmark::LockClient { store, node } => {
            sessions::run_client(*store, *node);
            true
        }
        Benchmark::Flood(options) => {
            flood::run(options);
            true
        }
        Benchmark::Scale(options) => scale::run(options),
        Benchmark::Failover(trial) => failover::run(trial),
        Benchmark::Resilience(options) => resilience::run(options),
        Benchmark::Quorum(trial) => quorum::run(*trial),
        Benchmark::Security(options) => security::run(options),
        Benchmark::LibraryClient { kind, count } => libraries::run_client(kind, *count)
            .inspect_err(|error| eprintln!("{kind}: {error}"))
            .is_ok(),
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
