//! A whole node with hostile members that hold the cluster key.
//!
//! Three nodes form a ring in virtual time. Node 1 is under test. The fuzzer controls all frames
//! from nodes 2 and 3 to node 1. It can drop, duplicate, delay and replay them, change bytes or
//! fields, and create new frames. All three nodes may also restart, become silent, or have clients.
//!
//! None of the three nodes may panic. The effects, datagrams and memory that result from one input
//! must be bounded.

mod cluster;
mod lies;

use std::time::Duration;

use ipc::message::{Request, cpg};
use services::executive::ExecutiveSettings;

use self::cluster::Cluster;
pub use self::cluster::settings;
use crate::input::Input;

/// Limit on the steps of one run. Longer inputs only repeat what shorter ones do.
const STEPS_MAX: usize = 400;

/// Runs one sequence of steps.
pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    let mut cluster = Cluster::new();
    if input.u8() & 1 == 0 {
        cluster.form();
    }
    for _ in 0..STEPS_MAX {
        if input.is_empty() || cluster.is_over() {
            return;
        }
        step(&mut cluster, &mut input);
    }
}

fn step(cluster: &mut Cluster, input: &mut Input<'_>) {
    let what = input.u8();
    // The index of one of the two hostile nodes.
    let liar = 1 + usize::from(what >> 7);
    match what & 0x1f {
        0..=5 => cluster.run(usize::from(input.u8()) / 4 + 1),
        6 => drop(cluster.take_front()),
        7 => {
            // Duplicated, as two separate datagrams.
            if let Some(datagram) = cluster.take_front() {
                cluster.say(datagram.from, &datagram.frame);
                cluster.say(datagram.from, &datagram.frame);
            }
        }
        8 | 9 => {
            if let Some(datagram) = cluster.take_front() {
                let changed = lies::damage(&datagram.frame, input);
                cluster.say(datagram.from, &changed);
            }
        }
        10..=14 => {
            if let Some(datagram) = cluster.take_front() {
                let twisted = lies::twist(&datagram.frame, cluster.known(), input);
                cluster.say(datagram.from, &twisted.unwrap_or(datagram.frame));
            }
        }
        15 | 16 => {
            // A replay. The frame may come from an earlier ring or from the other node.
            if let Some(frame) = cluster.said(usize::from(input.u8())) {
                cluster.say(liar, &frame);
            }
        }
        17 => {
            if let Some(frame) = cluster.said(usize::from(input.u8())) {
                let twisted = lies::twist(&frame, cluster.known(), input);
                cluster.say(liar, &twisted.unwrap_or(frame));
            }
        }
        18..=21 => {
            let frame = lies::make_up(cluster.known(), input);
            cluster.say(liar, &frame);
        }
        22 => {
            if let Some(datagram) = cluster.take_front() {
                cluster.delay(datagram);
            }
        }
        23 => cluster.pass_time(Duration::from_micros(
            u64::from(input.u8()) * u64::from(input.u8()) * 40,
        )),
        24 => cluster.toggle_silence(liar),
        25 => cluster.restart(liar),
        26 | 27 => multicast(cluster, usize::from(what >> 5) % 3, input),
        28 => cluster.client_changes(usize::from(what >> 5) % 3),
        29 => cluster.hold_stores(input.u8() & 1 == 1),
        30 => cluster.say(liar, input.chunk()),
        _ => {
            if input.u8() == 0 {
                cluster.leave(usize::from(what >> 5) % 3);
            }
        }
    }
}

fn multicast(cluster: &mut Cluster, node: usize, input: &mut Input<'_>) {
    let (what, len) = (input.u8(), usize::from(input.u8()));
    let message = vec![what; len << (what >> 5)].into();
    let request = cpg::Request::Multicast {
        guarantee: u32::from(what % 4),
        message,
    };
    cluster.request(node, Request::Cpg(request));
}

/// The settings of node `node` in a cluster of `nodes`. There is no encryption, because the hostile
/// nodes hold the key anyway.
fn parsed(node: u32, nodes: u32) -> ExecutiveSettings {
    let mut text = format!(
        "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true\n\
         [quorum]\nprovider = \"corosync_votequorum\"\n\
         [system]\nlocal_nodeid = {node}\n"
    );
    for node in 1..=nodes {
        text += &format!("[[nodelist.node]]\nnodeid = {node}\nring0_addr = \"192.0.2.{node}\"\n");
    }
    let config = crate::config_host::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
    crate::executive_settings::of(&config)
}
