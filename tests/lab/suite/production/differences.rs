//! The worst case of each row of `docs/reference/differences.md`, on both daemons.
//!
//! A case says what has happened, and its test pins that for each daemon. If a result changes,
//! change that page, too.

use std::{fmt::Debug, time::Duration};

use lab::{
    Flavour, NodeNumber,
    containers::Containers,
    eventually,
    production::site::{self, CONF},
    sandbox::Test,
};

use super::rounds;

mod fencing;
mod files;
mod process;
mod votes;

pub(super) fn tests() -> Vec<Test> {
    if rounds().is_none() {
        return Vec::new();
    }
    [
        fencing::tests(),
        files::tests(),
        process::tests(),
        votes::tests(),
    ]
    .concat()
}

/// Runs a case on corosync and then on this daemon, and returns the results in that order.
fn on_both<T: Debug>(case: impl Fn(Flavour) -> T) -> [T; 2] {
    [Flavour::Debian, Flavour::Ours].map(|flavour| {
        let result = case(flavour);
        println!("result: {flavour}: {result:?}");
        result
    })
}

fn succeeds(machines: &Containers, node: NodeNumber, script: &str) -> bool {
    let output = machines.command(node, script).output();
    output.expect("run nsenter").status.success()
}

/// Whether a script succeeds before all timeouts of a small cluster have passed twice.
fn happens(machines: &Containers, node: NodeNumber, script: &str) -> bool {
    let look = || succeeds(machines, node, script).then_some(());
    eventually(Duration::from_secs(20), look).is_some()
}

/// A script that tests the size of a node's ring.
fn has_members(count: usize) -> String {
    format!("timeout 5 corosync-quorumtool -si | grep -x 'Nodes: *{count}'")
}

const IS_QUORATE: &str = "timeout 5 corosync-quorumtool -si | grep -x 'Quorate: *Yes'";
