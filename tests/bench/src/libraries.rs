//! `bench libraries`: compares the self-delivery latency of the Rust client library with that of
//! Debian's libcpg, on the same daemons. The clients are measured alternately, so that other load
//! on the machine affects them alike.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use corosync_client::{
    Error, Guarantee,
    cpg::{AsyncClient, Client, Event, GroupName},
};
use lab::{Cluster, Spec, compile_file};

use crate::half_load::HalfLoad;

#[derive(Args, Debug)]
pub(crate) struct Libraries {
    /// Round trips in each turn.
    #[arg(long, default_value_t = 300)]
    count: u32,
    /// Turns of each client.
    #[arg(long, default_value_t = 45)]
    turns: usize,
    /// What else the ring carries.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = [Load::Idle, Load::Half, Load::Large])]
    loads: Vec<Load>,
}

/// What the ring carries besides the messages that are measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Load {
    /// Nothing.
    Idle,
    /// Messages of 1,024 bytes from the two other nodes, half as many as the ring can carry.
    Half,
    /// Messages of 1 MiB from another client on the same node, half as many as the ring can carry.
    Large,
}

/// The clients that are compared.
const CLIENTS: [&str; 3] = ["libcpg", "thread", "task"];

pub(crate) fn run(arguments: &Libraries) {
    let cluster = Cluster::start(Spec::default());
    let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/c/cpg_roundtrip.c"));
    let libcpg = compile_file(source, &["-lcpg"]);
    println!(
        "| load | client | median | p90 | p99 | ratio to libcpg | lower quartile | upper quartile |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|---:|");
    for load in &arguments.loads {
        let act = |name| take_turns(&cluster, &libcpg, arguments, name);
        let (name, mut half) = match load {
            Load::Idle => {
                act("idle");
                continue;
            }
            Load::Half => ("half", HalfLoad::of_others(&cluster)),
            Load::Large => ("large", HalfLoad::of_a_neighbour(&cluster)),
        };
        eprintln!(
            "{name}: half of the throughput is {:.0} messages per second",
            half.messages_per_s()
        );
        half.during(|| act(name));
    }
}

/// Prints a table of all clients. Each turn gives one ratio to libcpg's median, because the clients
/// of a turn run directly after each other. The table contains the median and the quartiles of
/// these ratios, since other load disturbs single turns.
fn take_turns(cluster: &Cluster, libcpg: &Path, arguments: &Libraries, load: &str) {
    let mut times: [Vec<u64>; 3] = Default::default();
    let mut ratios: [Vec<f64>; 3] = Default::default();
    for turn in 0..arguments.turns {
        let mut medians = [0; 3];
        for offset in 0..CLIENTS.len() {
            // A different client starts each turn.
            let client = (turn + offset) % CLIENTS.len();
            let mut round = turn_of(CLIENTS[client], cluster, libcpg, arguments.count);
            round.sort_unstable();
            medians[client] = at(&round, 50);
            times[client].append(&mut round);
        }
        for (ratios, median) in ratios.iter_mut().zip(medians) {
            ratios.push(median as f64 / medians[0] as f64);
        }
    }
    for ((kind, times), ratios) in CLIENTS.into_iter().zip(&mut times).zip(&mut ratios) {
        times.sort_unstable();
        ratios.sort_unstable_by(f64::total_cmp);
        let us = |percent| format!("{:.0} µs", at(times, percent) as f64 / 1000.0);
        let ratio = |percent| format!("{:.2}", at(ratios, percent));
        let (median, low, high) = (ratio(50), ratio(25), ratio(75));
        println!(
            "| {load} | {kind} | {} | {} | {} | {median} | {low} | {high} |",
            us(50),
            us(90),
            us(99)
        );
    }
}

/// The times of one client's turn, in nanoseconds.
fn turn_of(kind: &str, cluster: &Cluster, libcpg: &Path, count: u32) -> Vec<u64> {
    let count = count.to_string();
    if kind == "libcpg" {
        return round_trips(cluster, libcpg, &[&count]);
    }
    let own_path = std::env::current_exe().expect("own path");
    round_trips(cluster, &own_path, &["library-client", kind, &count])
}

/// Runs a client on node 1 that prints one time per line, in nanoseconds.
fn round_trips(cluster: &Cluster, client: &Path, arguments: &[&str]) -> Vec<u64> {
    let output = cluster.run_on(1, client, arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{}: {}: {errors}",
        client.display(),
        output.status
    );
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| line.parse().expect("nanoseconds"))
        .collect()
}

/// The value at this percentile.
fn at<T: Copy>(sorted: &[T], percent: usize) -> T {
    sorted[(sorted.len() - 1) * percent / 100]
}

/// Runs the measurement in a process on a node.
pub(crate) fn run_client(kind: &str, count: u32) -> Result<(), Error> {
    let group = GroupName::new(b"roundtrip").expect("short");
    let times = match kind {
        "thread" => {
            let client = Client::connect(None)?;
            client.join(group)?;
            (1..=2 * count)
                .map(|number| thread_roundtrip(&client, number))
                .collect::<Result<Vec<_>, _>>()?
        }
        _ => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                let (client, mut events) = AsyncClient::connect(None).await?;
                client.join(group).await?;
                let mut times = Vec::new();
                for number in 1..=2 * count {
                    let start = Instant::now();
                    client
                        .multicast(Guarantee::Agreed, message(number).to_vec())
                        .await?;
                    while !is(
                        events.next().await.unwrap_or(Err(Error::Disconnected))?,
                        number,
                    ) {}
                    times.push(start.elapsed());
                }
                Ok::<_, Error>(times)
            })?
        }
    };
    let half = times.len() / 2;
    times[half..]
        .iter()
        .for_each(|time| println!("{}", time.as_nanos()));
    Ok(())
}

fn thread_roundtrip(client: &Client, number: u32) -> Result<Duration, Error> {
    let start = Instant::now();
    client.multicast(Guarantee::Agreed, &message(number))?;
    loop {
        if let Some(event) = client.dispatch(None)?
            && is(event, number)
        {
            return Ok(start.elapsed());
        }
    }
}

fn message(number: u32) -> [u8; 64] {
    let mut message = [0; 64];
    message[..4].copy_from_slice(&number.to_le_bytes());
    message
}

fn is(event: Event, number: u32) -> bool {
    matches!(event, Event::Deliver { message, .. } if message[..4] == number.to_le_bytes())
}
