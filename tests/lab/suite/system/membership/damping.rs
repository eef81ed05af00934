//! Flap damping as an administrator sees it.

use std::time::{Duration, Instant};

use corosync_client::admin::Remedy;
use lab::{
    Cluster, Crypto, Flavour, HANG, NodeNumber, PORT, Spec, eventually,
    sandbox::{self, program},
    system_tests,
};
use protocol::{crypto::Header, wire::FrameKind};

use crate::remedies::follow;
use crate::system::monitoring::history::wait_metric;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] a_damped_node_is_shown_with_its_wait_and_a_command_admits_it,
    ]
}

pub(crate) fn a_damped_node_is_shown_with_its_wait_and_a_command_admits_it() {
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        crypto: Crypto::Off,
        ..Spec::default()
    });
    // The kind of a frame is its first byte, after the headers of UDP and of the links.
    let is_token = format!(
        "@th,{},8 {}",
        (8 + Header::BYTES) * 8,
        FrameKind::Token as u8
    );
    let drop_tokens = format!(
        "table inet stall {{ chain input {{ type filter hook input priority 0; udp dport {PORT} {is_token} drop; }}; }}"
    );
    let mut wait = 0;
    // On a busy machine a wait may end before everything was looked at. Then node 3 stalls again,
    // and waits longer.
    for _ in 0..30 {
        (1..=3).for_each(|number| wait_metric(&cluster, number, "corosync_ring_members 3"));
        filter_node_3(&cluster, &drop_tokens);
        wait_metric(&cluster, 1, "corosync_ring_members 2");
        wait_metric(&cluster, 3, "corosync_ring_members 1");
        filter_node_3(&cluster, "flush ruleset");
        let seen = eventually(HANG, || {
            let asked = Instant::now();
            let status = ctl(&cluster, 1, &["status"]);
            let seconds = status
                .split_once("flap damping: waits ")
                .and_then(|(_, rest)| rest.split_once(' '));
            let seconds = seconds.map(|(seconds, _)| seconds.parse::<u64>().expect("seconds"));
            seconds
                .or((!status.contains("not in the ring")).then_some(0))
                .map(|seconds| (asked, seconds))
        });
        let (asked, seconds) = seen.expect("node 3 neither joins nor is damped");
        wait = seconds;
        if wait >= 4 && is_shown_and_admitted(&cluster, asked + Duration::from_secs(wait - 1)) {
            cluster.node(2).wait_log(
                "node 3 (node3) was lost repeatedly or in a stall, so flap damping keeps it out of the ring for",
            );
            cluster.node(3).wait_log(
                "this node was lost repeatedly or in a stall, so flap damping keeps it out",
            );
            cluster
                .node(1)
                .wait_log("an administrator on node 2 (node2) ended flap damping for node 3");
            let is_told = || {
                ctl(&cluster, 1, &["history"])
                    .contains("flap damping set a wait of")
                    .then_some(())
            };
            assert!(
                eventually(HANG, is_told).is_some(),
                "{}",
                ctl(&cluster, 1, &["history"])
            );
            return;
        }
    }
    panic!("the wait was not shown or not ended; the last one was {wait} s");
}

fn filter_node_3(cluster: &Cluster, rules: &str) {
    let output = cluster.run_on(3, "nft", [rules]);
    assert!(output.status.success(), "{output:?}");
}

/// Whether both sides show the wait, and the command lets node 3 join before its wait would end.
fn is_shown_and_admitted(cluster: &Cluster, end: Instant) -> bool {
    let shows = |number, arguments: &[&str], text: &str| {
        let is_shown = || ctl(cluster, number, arguments).contains(text).then_some(());
        eventually(end.saturating_duration_since(Instant::now()), is_shown).is_some()
    };
    shows(3, &["status"], "this node, flap damping: waits")
        && shows(2, &["doctor"], "corosyncctl node admit 3")
        && shows(3, &["doctor"], "flap damping keeps it out of the ring")
        && shows(
            3,
            &["node", "admit", "3"],
            "this node itself waits for admission",
        )
        && is_admitted(cluster)
        && Instant::now() < end
}

fn is_admitted(cluster: &Cluster) -> bool {
    let remedy = Remedy::AdmitNode { node: 3 };
    let printed = ctl(cluster, 2, &["doctor"]);
    let admit = |command: &str| ctl(cluster, 2, &Vec::from_iter(command.split(' ').skip(1)));
    printed.contains(&remedy.to_string())
        && follow(Flavour::Ours, &printed, &remedy, admit).contains("has joined the ring")
}

/// Runs corosyncctl on a node, and returns all that it prints.
fn ctl(cluster: &Cluster, number: NodeNumber, arguments: &[&str]) -> String {
    let output = cluster.run_on(number, program("corosyncctl"), arguments);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}
