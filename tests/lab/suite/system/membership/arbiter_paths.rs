//! The network between the nodes and their arbiters: NAT that keeps a dead flow, and network cards
//! that stop transmitting.

mod nightly;

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use lab::{
    HANG, LinkNumber, Nat, Network, NodeNumber,
    arbiter::{Arbiter, Fault, PORT, Pair},
    assert_stable, eventually, sandbox, system_tests,
};

use super::arbiter::wait_list;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libquorum;
    let sample = system_tests![
        [Libquorum] two_of_three_arbiters_vote_again_after_their_routers_have_rebooted,
        [Libquorum] a_node_that_is_alone_keeps_quorum_when_the_line_reconnects,
        [Libquorum] a_hung_card_of_the_arbiter_costs_no_vote,
        [Libquorum] a_hung_card_of_a_node_costs_no_vote,
    ];
    [sample, nightly::tests()].concat()
}

/// The third arbiter answers all the time. One of the others is reached by IPv6.
fn two_of_three_arbiters_vote_again_after_their_routers_have_rebooted() {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::start("");
        let network = pair.cluster.network();
        for number in [1, 2] {
            network.add_address(0, number, Network::ipv6_address_on(0, number).into());
        }
        let mut routers = [101, 102].map(|number| Nat::new(network, number));
        let addresses: [IpAddr; 2] = [
            Network::address(101).into(),
            Network::ipv6_address_on(0, 102).into(),
        ];
        let mut arbiters = vec![Arbiter::start(&pair.cluster, PORT)];
        for (router, address) in routers.iter().zip(addresses) {
            router.forward(PORT);
            let address = (address, PORT).into();
            arbiters.push(Arbiter::start_in(&pair.cluster, router.inside(), address));
        }
        for arbiter in &arbiters {
            arbiter.add_to(&pair.cluster, &[]);
            pair.cluster.wait_ring(&[1, 2]);
        }
        wait_all(&pair, &["votes"; 3]);

        for router in &mut routers {
            router.reboot(pair.cluster.network());
        }
        // By then, the routers have tracked the claims as flows that end at themselves.
        wait_all(&pair, &["votes", "silent", "silent"]);
        routers.iter().for_each(|router| router.forward(PORT));
        let late = late_votes(&pair, 3);
        pair.fail_over(Fault::PowerLoss, 2);
        (late, pair.cluster.longest_pause())
    });
}

fn a_node_that_is_alone_keeps_quorum_when_the_line_reconnects() {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::start("");
        let mut router = Nat::new(pair.cluster.network(), 101);
        router.forward(PORT);
        let address = (Network::address(101), PORT).into();
        let arbiter = Arbiter::start_in(&pair.cluster, router.inside(), address);
        arbiter.add_to(&pair.cluster, &[]);
        pair.wait_votes(3);
        pair.fail_over(Fault::Kill, 1);

        let mark = pair.watch(1).mark();
        router.reconnect();
        // The last grant from before has expired by the end of this time.
        let gap = eventually(RECOVERY, || pair.has_gap(1, mark).then_some("a gap"));
        (Vec::from_iter(gap), pair.cluster.longest_pause())
    });
}

fn a_hung_card_of_the_arbiter_costs_no_vote() {
    fill_queue(ARBITER, IPV4);
}

fn a_hung_card_of_a_node_costs_no_vote() {
    fill_queue(1, IPV4);
}

/// The first card of this machine hangs until its queue holds twice what fills a socket's buffer. The
/// arbiter has many addresses in that network, so that this takes only seconds.
fn fill_queue(machine: NodeNumber, address: AddressPlan) {
    assert_stable(Duration::ZERO, || {
        let (mut pair, _arbiter) = pair_on_two_networks(7, address);
        pair.cluster.network().hang_card(0, machine);
        let mut lost = Vec::new();
        let has_ended = eventually(HANG, || {
            lost = lost_votes(&pair);
            let is_full = pair.cluster.network().queued(0, machine) >= 600;
            (is_full || !lost.is_empty()).then_some(())
        });
        assert!(has_ended.is_some(), "the queue does not fill up");
        if lost.is_empty() {
            pair.fail_over(Fault::Kill, 1);
        }
        (lost, pair.cluster.longest_pause())
    });
}

/// A pair whose arbiter has `count` addresses in the first network, and one in the second.
fn pair_on_two_networks(count: u8, address: AddressPlan) -> (Pair, Arbiter) {
    let mut pair = Pair::with_links(2, "");
    let network = pair.cluster.network();
    let mut addresses = Vec::new();
    for (link, count) in [(0, count), (1, 1)] {
        for number in [1, 2] {
            network.add_address(link, number, Network::ipv6_address_on(link, number).into());
        }
        for number in 100..100 + count {
            network.add_address(link, ARBITER, address(link, number));
            addresses.push(address(link, number).to_string());
        }
    }
    let first = (address(0, 100), PORT).into();
    let arbiter = Arbiter::start_in(&pair.cluster, network.node(ARBITER), first);
    let others = Vec::from_iter(addresses[1..].iter().map(String::as_str));
    arbiter.add_to(&pair.cluster, &others);
    pair.wait_votes(3);
    (pair, arbiter)
}

/// The lines in which a node has reported that the arbiter is silent, since it has first answered.
fn lost_votes(pair: &Pair) -> Vec<String> {
    let mut lost = Vec::new();
    for number in [1, 2] {
        let log = pair.cluster.node(number).log();
        let (_, later) = log.split_once(" answers").expect("the arbiter has voted");
        let is_loss = |line: &&str| line.contains("arbiter") && line.contains("does not answer");
        lost.extend(later.lines().filter(is_loss).map(str::to_owned));
    }
    lost
}

/// Waits until all these arbiters vote for both nodes. Returns the time if that was too long.
fn late_votes(pair: &Pair, arbiters: usize) -> Vec<Duration> {
    let start = Instant::now();
    wait_all(pair, &vec!["votes"; arbiters]);
    let time = start.elapsed();
    println!("the votes are back after {time:.1?}");
    Vec::from_iter((time > RECOVERY).then_some(time))
}

fn wait_all(pair: &Pair, states: &[&str]) {
    (1..=2).for_each(|number| wait_list(pair, number, states));
}

/// Gives the address for a link and a number.
type AddressPlan = fn(LinkNumber, NodeNumber) -> IpAddr;
const IPV4: AddressPlan = |link, number| Network::address_on(link, number).into();
const IPV6: AddressPlan = |link, number| Network::ipv6_address_on(link, number).into();

/// The third machine of a pair's network.
const ARBITER: NodeNumber = 3;

/// The longest time from the repair of a path until the vote is back.
const RECOVERY: Duration = Duration::from_secs(10);
