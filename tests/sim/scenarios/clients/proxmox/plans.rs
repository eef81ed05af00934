//! Rounds that each need one rule. The mutation tests run them, too.

use std::time::Duration;

use ipc::message::{
    ClientId, CsError, Event, Reply, Request, Service,
    cpg::{self, GroupName},
    quorum::{self, TrackFlags},
};
use sim::{
    proxmox::{Load, Round},
    seed,
    world::World,
};

/// Seeds for these clusters with the timeouts of Proxmox. Each eighth seed has as many nodes.
pub(crate) const THREE: u64 = 0;
pub(crate) const FIVE: u64 = 2;
pub(crate) const PAIR: u64 = 3;
pub(crate) const QDEVICE: u64 = 19;

/// Plays a round in which no write may be lost, with or without an excuse. Returns the longest gap
/// of each node, in whole seconds.
pub(crate) fn gaps(round: &Round) -> Vec<u64> {
    let result = round
        .play()
        .unwrap_or_else(|story| panic!("{story}\n{round}"));
    assert!(
        result.excuse.is_none(),
        "acknowledged writes: {result:?}\n{round}"
    );
    result.gaps.iter().map(Duration::as_secs).collect()
}

/// A round in which all nodes keep writing, so that a gap is an outage.
pub(crate) fn steady(seed: u64, faults: &str) -> Round {
    let mut round = Round::with_faults(seed, faults);
    round.load = Load::Steady;
    round
}

fn play(cluster: u64, times: u64, faults: &str) {
    for time in 0..times {
        gaps(&steady(cluster + 8 * time, faults));
    }
}

pub(crate) fn the_writer_is_cut_off() {
    play(THREE, 4, "cut:1:9:0");
    play(FIVE, 1, "split:1:9:0");
    play(PAIR, 2, "cut:2:9:0");
    // A steady writer seldom has a write in flight at the moment of the cut.
    for time in 0..8 {
        let mut round = Round::with_faults(THREE + 8 * time, "cut:1:9:0");
        round.load = Load::Burst;
        gaps(&round);
    }
}

/// Node 2 is away, and node 3 loses packets. It is cut off while a write of node 1 waits behind one
/// of its own, and goes on with node 2.
pub(crate) fn the_witness_is_cut_off_during_a_repair() {
    let faults = "restart:2:10.2:0 loss:3:6:4.9 cut:3:7.4:6.8 restart:1:8.1:13.8";
    for time in [108, 132] {
        gaps(&Round::with_faults(THREE + 8 * time, faults));
    }
}

/// Each node has formed a ring of its own, and still has its lease.
pub(crate) fn a_pair_merges_before_its_qdevice_has_chosen() {
    for faults in ["mute:1:6.4:0", "cut:2:7:0", "stall:1:8:0", "stall:2:8:0"] {
        for time in 0..4 {
            gaps(&steady(QDEVICE + 32 * time, faults));
        }
    }
}

/// Node 5 receives writes of node 4 that the other three never get.
pub(crate) fn a_minority_returns_to_an_idle_majority() {
    for time in 0..10 {
        let mut round = Round::with_faults(FIVE + 8 * time, "split:4:9:0");
        round.load = Load::Burst;
        gaps(&round);
    }
}

/// If the switch failed in between, the others would get it only after their quorum had ended.
pub(crate) fn a_safe_message_reaches_its_sender_last() {
    let (mut world, [_, sender]) = ordinary_client();
    let receiver = world.open(4, Service::Cpg, 7).expect("it runs");
    assert_eq!(join(&mut world, receiver), CsError::Ok);
    let message = vec![0].into();
    world.request(
        sender,
        Request::Cpg(cpg::Request::Multicast {
            guarantee: 3,
            message,
        }),
    );
    let has_got_it = |world: &mut World, client| {
        std::iter::from_fn(|| world.read_event(client))
            .any(|event| matches!(event, Event::Cpg(cpg::Event::Deliver { .. })))
    };
    let end = world.now() + Duration::from_millis(50);
    while !has_got_it(&mut world, sender) {
        assert!(world.now() < end, "the message has not come back");
        world.run_until_news(end);
    }
    assert!(
        has_got_it(&mut world, receiver),
        "acknowledgement: it is too early"
    );
}

/// Node 2 is outdated, and has quorum with node 3, whose pmxcfs is away.
pub(crate) fn an_outdated_pmxcfs_is_alone() {
    play(THREE, 1, "kill:3:30:0 restart:2:8:2 restart:1:16:9");
    play(THREE, 1, "kill:1:6:0 kill:2:10:3 kill:3:10:3");
    play(THREE, 1, "crash:2:11.4:0 cut:1:7.3:6.8");
}

/// Their daemons are back some seconds before their pmxcfs, and that ends the force.
pub(crate) fn the_others_return_to_a_forced_node() {
    let away = "kill:2:20:0 kill:3:20:0 restart:2:10:0 restart:3:10.5:0";
    for seed in [THREE, THREE + 8, THREE + 16] {
        let gaps = gaps(&steady(seed, &format!("{away} force:1:1:1")));
        assert!(gaps[0] < 9, "gaps: {gaps:?}");
    }
}

/// pmxcfs restarts on all nodes. On nodes 1 and 2, it has not read the last writes of node 3.
pub(crate) fn the_last_writer_returns_last() {
    play(
        THREE,
        2,
        "hang:1:2.5:0 hang:2:2.5:0 kill:1:1:2 kill:2:1:2 kill:3:8:2",
    );
}

/// When it wakes, its last write, the loss of quorum and the return all wait for it.
pub(crate) fn pmxcfs_sleeps_through_an_eviction() {
    play(THREE, 4, "cut:1:9:0 hang:1:12:1");
}

/// The token returns after the leases have expired, and before the ring ends. No pmxcfs may
/// discard a write then.
pub(crate) fn the_switch_returns_at_the_last_moment() {
    // A lease is a 65th shorter than the token timeout, so a long timeout makes that easy to hit.
    for faults in [
        "switch:1:128.7:0",
        "switch:1:128.9:0.01",
        "switch:1:129.1:0.02",
    ] {
        let mut round = steady(THREE, faults);
        let timing = &mut round.options.timing;
        timing.token_timeout = Duration::from_secs(130);
        timing.peer_timeout = Duration::from_secs(130);
        let result = round.play().unwrap_or_else(|story| panic!("{story}"));
        assert_eq!((result.excuse, result.discarded_writes), (None, 0));
        assert!(
            result.gaps.iter().all(|gap| gap.as_secs() < 132),
            "{result:?} after {faults}"
        );
    }
}

pub(crate) fn a_disk_hangs_and_another_node_restarts() {
    for (seed, faults) in [
        (THREE, "disk:3:40:0 restart:2:1:2"),
        (FIVE, "disk:3:40:0 hang:4:40:1 restart:2:1:2"),
        // Node 3 reads the change, and hangs while the synchronisation waits for node 1.
        (THREE, "hang:1:3:0 kill:2:0.2:0.1 hang:3:40:2.5"),
    ] {
        let gaps = gaps(&steady(seed, faults));
        assert!(
            gaps[..2].iter().all(|gap| *gap < 22),
            "gaps: {gaps:?} after {faults}"
        );
    }
}

/// Node 3 is minutes behind when pmxcfs restarts on node 2. The last fault only keeps it slow.
pub(crate) fn a_disk_is_slow_and_another_node_restarts() {
    let mut round = steady(THREE, "kill:2:1:60 cut:2:0.01:120");
    round.slow_databases = vec![2];
    let gaps = gaps(&round);
    assert!(gaps[0] < 22, "gaps: {gaps:?}");
}

/// Of the next group, only the hung pmxcfs was sent the last writes of node 1.
pub(crate) fn the_only_witness_hangs() {
    play(THREE, 1, "restart:2:40:0 hang:3:33:3 power:1:45:6");
    play(
        THREE,
        1,
        "hang:3:25:0 hang:1:28:2 hang:2:28:2 restart:2:1:3",
    );
}

/// A client on node a that is no pmxcfs, with its connections to quorum and to cpg.
fn ordinary_client() -> (World, [ClientId; 2]) {
    let mut world = World::started(
        seed!(),
        ["a", "b", "c", "d", "e"],
        Round::draw(FIVE).options,
    );
    world.run_for(Duration::from_secs(8));
    let [votes, group] =
        [Service::Quorum, Service::Cpg].map(|it| world.open(0, it, 7).expect("it runs"));
    let flags = TrackFlags::CHANGES;
    world.request(
        votes,
        Request::Quorum(quorum::Request::TrackStart { flags }),
    );
    assert_eq!(join(&mut world, group), CsError::Ok);
    (world, [votes, group])
}

fn join(world: &mut World, client: ClientId) -> CsError {
    let group = GroupName::new(b"ordinary");
    world.request(
        client,
        Request::Cpg(cpg::Request::Join {
            group,
            pid: 7,
            flags: 0,
        }),
    );
    world.run_for(Duration::from_millis(10));
    match std::iter::from_fn(|| world.read_reply(client)).last() {
        Some(Reply::Cpg(cpg::Reply::Join(result))) => result,
        other => panic!("{other:?}"),
    }
}

/// Node a holds the token after the join, and sends a message that reaches nobody.
fn send_in_vain(world: &mut World, client: ClientId) {
    world.cut(["a"], ["b", "c", "d", "e"]);
    let message = vec![0].into();
    world.request(
        client,
        Request::Cpg(cpg::Request::Multicast {
            guarantee: 2,
            message,
        }),
    );
    world.run_for(Duration::from_millis(1));
}

/// The client needs `delay` to wake up, and reads its quorum events first.
fn expect_message_without_quorum(
    world: &mut World,
    [votes, group]: [ClientId; 2],
    delay: Duration,
) {
    let end = world.now() + Duration::from_secs(30);
    let mut is_quorate = true;
    while world.now() < end {
        while let Some(event) = world.read_event(votes) {
            is_quorate = matches!(
                event,
                Event::Quorum(quorum::Event::Notification { quorate: true, .. })
            );
        }
        while let Some(event) = world.read_event(group) {
            if matches!(event, Event::Cpg(cpg::Event::Deliver { .. })) {
                return assert!(!is_quorate, "acknowledgement: no quorum has the message");
            }
        }
        world.run_until_news(end);
        world.run_for(delay);
    }
    panic!("the message has not come back");
}

pub(crate) fn an_ordinary_sender_is_cut_off() {
    let (mut world, clients) = ordinary_client();
    send_in_vain(&mut world, clients[1]);
    expect_message_without_quorum(&mut world, clients, Duration::ZERO);
}

/// Nodes a and b form their ring while their leases are still valid, because they see the others
/// crash.
pub(crate) fn a_ring_ends_before_the_lease() {
    let (mut world, clients) = ordinary_client();
    send_in_vain(&mut world, clients[1]);
    world.heal();
    ["c", "d", "e"]
        .into_iter()
        .for_each(|name| world.crash(name));
    expect_message_without_quorum(&mut world, clients, Duration::ZERO);
}

pub(crate) fn an_evicted_sender_resumes() {
    let (mut world, clients) = ordinary_client();
    send_in_vain(&mut world, clients[1]);
    world.pause("a", Duration::from_secs(10));
    world.heal();
    expect_message_without_quorum(&mut world, clients, Duration::from_millis(100));
}

pub(crate) fn a_client_joins_again_after_its_leave() {
    let (mut world, [_, client]) = ordinary_client();
    world.request(
        client,
        Request::Cpg(cpg::Request::Leave {
            group: None,
            pid: 7,
        }),
    );
    world.run_for(Duration::from_millis(10));
    assert_eq!(join(&mut world, client), CsError::Exist);
}

/// Both daemons stay in one ring.
pub(crate) fn the_pmxcfs_of_a_pair_restart_in_turn() {
    only_the_first_node_writes_alone("kill:2:12:0 kill:1:40:8");
}

/// The pmxcfs of node 2 is back in the group, but that of node 1 never sends it the database.
pub(crate) fn a_node_fails_before_it_has_updated_its_peer() {
    only_the_first_node_writes_alone("kill:2:10:0 hang:1:5:9.9 power:1:40:14");
}

pub(crate) fn the_ports_of_a_pair_fail_in_turn() {
    only_the_first_node_writes_alone("isolate:2:25:0 isolate:1:40:25");
}

/// Node 1 of a pair writes alone and fails. Node 2 returns without those writes.
pub(crate) fn only_the_first_node_writes_alone(faults: &str) {
    for cluster in [PAIR, QDEVICE] {
        let result = steady(cluster, faults).play();
        let result = result.unwrap_or_else(|story| panic!("{story}"));
        assert_eq!(result.excuse, None);
        assert_eq!(result.writing_halves, [[0]], "in the cluster {cluster}");
    }
}

/// Node 1 writes alone, and its pmxcfs is away when the nodes merge. That of node 2 has a write waiting,
/// and is alone in the group until the other one returns, which is before corosync-qdevice has voted.
pub(crate) fn an_outdated_pmxcfs_is_alone_until_the_qdevice_votes() {
    for time in 0..8 {
        let faults = "stall:2:25:0 qnetd:1:5:24.5 kill:1:3:24";
        gaps(&steady(QDEVICE + 32 * time, faults));
    }
}

/// The disk of node 1 still says that it works alone when node 2 has caught up, and so it starts alone.
pub(crate) fn a_lone_writer_cannot_store_that_its_peer_is_back() {
    let faults = "restart:2:15:0 state:1:30:13 power:1:35:25 power:2:60:50";
    gaps(&steady(QDEVICE, faults));
}

/// The pair merges before the device has voted, and node 1 keeps quorum. It stalls before its hung
/// pmxcfs has read of that turn.
pub(crate) fn the_half_that_has_won_a_merge_stalls() {
    let faults = "isolate:1:1.419:0 hang:1:1.035:0.872 stall:1:14.52:1.842";
    for cluster in [QDEVICE + 4, PAIR + 4] {
        for time in 0..10 {
            gaps(&steady(cluster + 32 * time, faults));
        }
    }
}
