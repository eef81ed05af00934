//! The cases that take minutes, or need a container engine.

use std::{thread, time::Duration};

use lab::{
    Network,
    arbiter::{Fault, Pair, ctl},
    assert_stable, eventually,
    podman::{self, Podman},
    sandbox, system_tests,
};

use super::{
    ARBITER, IPV4, IPV6, fill_queue, late_votes, lost_votes, pair_on_two_networks, wait_all,
};

pub(super) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Libquorum, Packages};
    system_tests![
        [Libquorum] a_hung_card_of_the_arbiter_costs_no_vote_with_ipv6,
        [Libquorum] ten_cards_hang_for_five_minutes_and_no_vote_is_lost,
        [Libquorum, Packages(podman::PACKAGES)] the_vote_is_back_after_each_new_container,
    ]
}

fn a_hung_card_of_the_arbiter_costs_no_vote_with_ipv6() {
    fill_queue(ARBITER, IPV6);
}

/// Six cards of arbiters and four of nodes, half of each with IPv6.
fn ten_cards_hang_for_five_minutes_and_no_vote_is_lost() {
    let hang = |machine, link, address| {
        assert_stable(Duration::ZERO, || {
            let (mut pair, _arbiter) = pair_on_two_networks(1, address);
            pair.cluster.network().hang_card(link, machine);
            let losses = || Some(lost_votes(&pair)).filter(|lost| !lost.is_empty());
            let lost = eventually(Duration::from_secs(300), losses).unwrap_or_default();
            println!(
                "card {link} of machine {machine}, arbiter at {}: {} packets queued, {} losses",
                address(0, 100),
                pair.cluster.network().queued(link, machine),
                lost.len()
            );
            if lost.is_empty() {
                pair.fail_over(Fault::Kill, machine.min(2));
            }
            (lost, pair.cluster.longest_pause())
        });
    };
    thread::scope(|scope| {
        for (machine, link) in [(ARBITER, 0), (ARBITER, 0), (ARBITER, 1), (1, 0), (2, 1)] {
            for address in [IPV4, IPV6] {
                scope.spawn(move || hang(machine, link, address));
            }
        }
    });
}

/// With the image and the commands of `packaging/Containerfile`.
fn the_vote_is_back_after_each_new_container() {
    const RUN: &str = "--detach --name arbiter --restart always --publish 5404:5404/udp \
                       --volume arbiter:/var/lib/corosync-arbiter corosync-arbiter";
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::start("");
        let engine = Podman::with_arbiter_image(&pair.cluster, ARBITER);
        engine.run(RUN);
        let address = Network::address(ARBITER).to_string();
        let invitation = ctl(&pair.cluster, 1, &["arbiter", "add", &address]);
        engine.feed(
            "exec --interactive arbiter corosync-arbiter join",
            &invitation,
        );
        wait_all(&pair, &["votes"]);

        let mut late = Vec::new();
        for _ in 0..3 {
            engine.feed("rm --force arbiter", "");
            wait_all(&pair, &["silent"]);
            engine.run(RUN);
            late.extend(late_votes(&pair, 1));
        }
        engine.feed("stop arbiter", "");
        wait_all(&pair, &["silent"]);
        engine.feed("start arbiter", "");
        late.extend(late_votes(&pair, 1));

        pair.fail_over(Fault::PowerLoss, 1);
        (late, pair.cluster.longest_pause())
    });
}
