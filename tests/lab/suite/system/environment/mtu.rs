//! Real daemons on interfaces with various MTUs. They must form a ring at once, and find the path
//! MTU of each path.

use std::time::Duration;

use lab::{
    Client, ClientOptions, Cluster, Event, HANG, NodeNumber, Spec, assert_stable, eventually,
    now_ns, sandbox, settle, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libcpg;
    system_tests![
        [Libcpg] nodes_on_a_vxlan_form_a_ring,
        [Libcpg] nodes_on_the_smallest_ipv6_links_form_a_ring,
        [Libcpg] nodes_on_jumbo_frames_form_a_ring_and_use_them,
        [Libcpg] nodes_on_different_links_form_a_ring,
        [Libcpg] nodes_whose_switch_carries_less_than_their_interfaces_form_a_ring,
        [Libcpg] a_path_that_shrinks_under_load_changes_no_membership,
        [Libcpg] an_interface_that_shrinks_under_load_is_named_and_changes_no_membership,
    ]
}

fn nodes_on_a_vxlan_form_a_ring() {
    form([1450, 1450, 1450]);
}

fn nodes_on_the_smallest_ipv6_links_form_a_ring() {
    form([1280, 1280, 1280]);
}

fn nodes_on_jumbo_frames_form_a_ring_and_use_them() {
    form([9000, 9000, 9000]);
}

fn nodes_on_different_links_form_a_ring() {
    form([1450, 1280, 9000]);
}

fn nodes_whose_switch_carries_less_than_their_interfaces_form_a_ring() {
    start([9000, 9000, 9000], |cluster| {
        (1..=3).for_each(|number| cluster.network().set_port_mtu(number, 1450));
        [1450, 1450, 1450]
    });
}

/// Three nodes with these MTUs must form a ring, find their path MTUs, and deliver large messages
/// in order.
fn form(mtus: [u32; 3]) {
    start(mtus, |_| mtus);
}

/// Like [`form`], but `change` modifies the network before the start and returns the expected MTUs.
fn start(mtus: [u32; 3], change: impl FnOnce(&Cluster) -> [u32; 3]) -> (Cluster, Vec<Client>) {
    let mut cluster = Cluster::new(Spec {
        ..Spec::default().shipped()
    });
    cluster.network().split_batches();
    for (number, mtu) in (1..).zip(mtus) {
        cluster.network().set_mtu(number, mtu);
    }
    let expected = change(&cluster);
    let started_at = now_ns();
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let options = ClientOptions::default();
    let mut clients: Vec<_> = (1..=3)
        .map(|number| cluster.client(number, &options))
        .collect();
    let ring_at = clients
        .iter_mut()
        .map(|client| client.wait_ring(0, &[1, 2, 3]))
        .max()
        .expect("a client");
    println!(
        "{mtus:?}: from the first start to a ring of three: {} ms",
        (ring_at - started_at) / 1_000_000
    );
    for number in 1..=3 {
        for peer in (1..=3).filter(|peer| *peer != number) {
            wait_mtu(
                &cluster,
                number,
                peer,
                expected[place(number)].min(expected[place(peer)]),
            );
        }
    }
    // A client misses what is sent before its join.
    clients
        .iter_mut()
        .for_each(|client| client.wait_members(0, &[1, 2, 3]));
    clients
        .iter_mut()
        .for_each(|client| client.command("send 300"));
    let reports = settle(&mut clients);
    assert!(
        reports.iter().all(|report| report.hash == reports[0].hash),
        "{reports:?}"
    );
    (cluster, clients)
}

/// Waits until a node has logged this path MTU to `peer`, or up to 16 bytes less.
fn wait_mtu(cluster: &Cluster, number: NodeNumber, peer: NodeNumber, mtu: u32) {
    let node = cluster.node(number);
    let is_mtu = |found: &u32| (mtu - 16..=mtu).contains(found);
    let found = eventually(HANG, || logged_mtu(&node.log(), peer).filter(is_mtu));
    assert!(
        found.is_some(),
        "node {number} does not find that the path to node {peer} carries {mtu}:\n{}",
        node.log()
    );
}

/// The path MTU in the last log line about the path to `peer`.
fn logged_mtu(log: &str, peer: NodeNumber) -> Option<u32> {
    let about = format!("{peer} (node{peer})");
    let line = log
        .lines()
        .rfind(|line| line.contains("path MTU") && line.contains(&about))?;
    let value = match line.split_once(" bytes") {
        Some((changed, _)) => changed.rsplit(' ').next()?,
        None => line.split_once(" mtu=")?.1.split_whitespace().next()?,
    };
    value.parse().ok()
}

fn place(number: NodeNumber) -> usize {
    usize::from(number) - 1
}

/// While all nodes send large messages, `change` reduces path MTUs. The nodes must find these new
/// ones, without a change of the membership.
fn shrink(change: impl Fn(&Cluster), expected: [u32; 3]) -> Cluster {
    let mut shrunk = None;
    assert_stable(Duration::ZERO, || {
        drop(shrunk.take());
        let (cluster, mut clients) = start([9000, 9000, 9000], |_| [9000, 9000, 9000]);
        let marks: Vec<_> = clients.iter_mut().map(Client::mark).collect();
        clients
            .iter_mut()
            .for_each(|client| client.command("send 3000"));
        change(&cluster);
        for number in 1..=3 {
            for peer in (1..=3).filter(|peer| *peer != number) {
                wait_mtu(
                    &cluster,
                    number,
                    peer,
                    expected[place(number)].min(expected[place(peer)]),
                );
            }
        }
        let mut changes = Vec::new();
        for (client, mark) in clients.iter_mut().zip(marks) {
            client.drain();
            let is_change =
                |event: &&Event| matches!(event, Event::Ring { .. } | Event::Confchg { .. });
            changes.extend(client.history()[mark..].iter().filter(is_change).cloned());
        }
        if changes.is_empty() {
            let reports = settle(&mut clients);
            assert!(
                reports.iter().all(|report| report.hash == reports[0].hash),
                "{reports:?}"
            );
        }
        let pause = cluster.longest_pause();
        shrunk = Some(cluster);
        (changes, pause)
    });
    shrunk.expect("a trial has ended")
}

fn a_path_that_shrinks_under_load_changes_no_membership() {
    shrink(
        |cluster| cluster.network().set_port_mtu(3, 1450),
        [9000, 9000, 1450],
    );
}

fn an_interface_that_shrinks_under_load_is_named_and_changes_no_membership() {
    let cluster = shrink(
        |cluster| cluster.network().set_mtu(2, 1400),
        [9000, 1400, 9000],
    );
    let reason = "the interface refuses datagrams";
    cluster.node(2).wait_log(reason);
    let log = cluster.node(2).log();
    let line = log
        .lines()
        .find(|line| line.contains(reason))
        .expect("the log has the line");
    assert!(line.contains("eth0") && line.contains("mtu=1400"), "{line}");
}
