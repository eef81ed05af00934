//! Nodes with Pacemaker and diskless sbd: an evicted one exits, and all others merge.

use ipc::message::{quorum, votequorum};
use sim::world::Timing;

use super::*;

const SBD: u64 = 1;
const SBD_VOTES: ClientId = ClientId(2);
const PACEMAKER: ClientId = ClientId(3);
const FENCER: u64 = 4;
const CONTROLLER: ClientId = ClientId(5);
const CONTROLLER_CPG: ClientId = ClientId(6);
const OTHER_TRACKER: ClientId = ClientId(7);
const SETTLED: Duration = Duration::from_secs(5);

fn cluster(nodes: u32) -> Net {
    let mut net = Net::of(nodes, patient);
    net.run_for(Duration::from_secs(2));
    for node in 1..=nodes {
        start_clients(&mut net, node);
    }
    net.run_for(SETTLED);
    net.effects.values_mut().for_each(Vec::clear);
    net
}

fn patient(node: u32, nodes: u32) -> ExecutiveSettings {
    let timing = Timing::compatible(Duration::from_millis(3_650));
    let mut settings = voting(node, nodes, timing.token_timeout);
    settings.ring.token_retransmit = timing.token_retransmit;
    settings.ring.token_hold = timing.token_hold;
    settings.ring.consensus = timing.consensus;
    settings.links.peer_timeout = timing.peer_timeout;
    settings
}

fn join_group(net: &mut Net, node: u32, client: u64, name: &[u8]) {
    let mut request = join();
    if let cpg::Request::Join { group, .. } = &mut request {
        *group = Some(cpg::GroupName::new(name).expect("a short name"));
    }
    net.connect(node, client);
    net.ask(node, client, request);
}

fn start_clients(net: &mut Net, node: u32) {
    join_group(net, node, SBD, b"sbd:cluster\0");
    net.with(node, |executive, now| {
        for (client, service) in [(SBD_VOTES, Service::Votequorum), (PACEMAKER, Service::Cfg)] {
            let joined = ClientChange::Joined(service, ClientProcess::ROOT);
            executive.handle(now, NodeInput::Client(client, joined));
        }
        let track = cfg::Request::TrackStart { flags: 0 };
        executive.handle(now, NodeInput::Request(PACEMAKER, Request::Cfg(track)));
    });
}

fn cut(net: &mut Net, nodes: &[u32], ms: u64) {
    nodes.iter().for_each(|&node| net.isolate(node));
    net.run_for(Duration::from_millis(ms));
    net.world.heal();
    net.run_for(SETTLED);
}

fn evicted(net: &Net) -> Vec<u32> {
    let is_evicted = |node: &u32| {
        net.effects[node]
            .iter()
            .any(|it| matches!(it, Effect::Evicted))
    };
    net.running().into_iter().filter(is_evicted).collect()
}

/// The size of sbd's group after each of its changes.
fn group_sizes(net: &mut Net, node: u32) -> Vec<usize> {
    let size = |event| match event {
        cpg::Event::ConfigurationChange { members, .. } => Some(members.len()),
        _ => None,
    };
    net.heard(node).into_iter().filter_map(size).collect()
}

fn assert_whole(net: &Net, case: &str) {
    assert_eq!(evicted(net), [0; 0], "{case}");
    for node in net.running() {
        let view = net.executive(node).inspect().state(net.now()).view;
        assert!(
            view.is_quorate && view.members == net.running(),
            "{case}: {view:?}"
        );
    }
}

/// Milliseconds, in small steps around the timeout.
fn lengths() -> impl Iterator<Item = u64> {
    (6_900..8_000).step_by(37).chain([9_000, 12_000, 60_000])
}

#[test]
fn the_others_never_see_a_node_return_that_they_have_lost() {
    for ms in lengths() {
        for (victim, is_pause) in [(1, false), (3, false), (1, true), (3, true)] {
            let case = format!("node {victim}, {ms} ms, pause: {is_pause}");
            let mut net = cluster(3);
            if is_pause {
                net.pause(victim, Duration::from_millis(ms));
                net.run_for(SETTLED);
            } else {
                cut(&mut net, &[victim], ms);
            }
            let evicted = evicted(&net);
            let sizes = group_sizes(&mut net, 2);
            if sizes.is_empty() {
                assert_whole(&net, &case);
            } else {
                assert_eq!((sizes, evicted), (vec![2], vec![victim]), "{case}");
            }
            let is_gap = |(node, event): &(u32, NodeEvent)| {
                *node != victim && matches!(event, NodeEvent::QuorumLost(_))
            };
            assert!(!net.events.iter().any(is_gap), "{case}");
            assert!(net.executive(2).inspect().is_synchronised(), "{case}");
        }
    }
}

#[test]
fn all_nodes_merge_after_a_dead_switch() {
    for nodes in [3, 4] {
        for ms in lengths() {
            let mut net = cluster(nodes);
            cut(&mut net, &Vec::from_iter(1..=nodes), ms);
            assert_whole(&net, &format!("{nodes} nodes, {ms} ms"));
        }
    }
}

#[test]
fn the_first_nodes_after_a_dead_switch_wait_a_little_for_the_last() {
    for late_ms in [300, 1_000, 3_000, 6_000] {
        let mut net = cluster(3);
        (1..=3).for_each(|node| net.isolate(node));
        net.run_for(Duration::from_secs(10));
        net.world.heal();
        cut(&mut net, &[3], late_ms);
        if late_ms <= 3_000 {
            assert_whole(&net, &format!("{late_ms} ms late"));
            assert_eq!(group_sizes(&mut net, 1), [1, 3], "one split, one merge");
        } else {
            assert_eq!(evicted(&net), [3]);
        }
    }
}

#[test]
fn an_eviction_stands_after_a_second_failure_and_a_new_incarnation_is_admitted() {
    let mut net = cluster(3);
    net.isolate(3);
    net.run_for(Duration::from_secs(11));
    net.crash(2);
    cut(&mut net, &[3], 9_000);
    assert_eq!(evicted(&net), [3]);

    net.start(3, patient(3, 3));
    net.run_for(SETTLED * 3);
    assert_whole(&net, "after the reset");
}

#[test]
fn a_paused_node_gives_sbd_no_sign_of_life_if_it_finds_no_quorum() {
    let mut net = cluster(3);
    net.isolate(3);
    net.pause(3, Duration::from_secs(9));
    net.with(3, |executive, now| {
        let request = votequorum::Request::GetInfo { nodeid: 0 };
        executive.handle(
            now,
            NodeInput::Request(SBD_VOTES, Request::Votequorum(request)),
        );
    });
    let is_refusal = |effect: &Effect| {
        matches!(
            effect,
            Effect::Reply {
                reply: Reply::Refused(CsError::TryAgain),
                ..
            }
        )
    };
    assert!(net.effects[&3].iter().any(is_refusal));
    net.run_for(SETTLED * 2);
    assert_eq!(evicted(&net), [3]);
    assert_eq!(group_sizes(&mut net, 3), [0; 0]);
}

#[test]
fn a_node_merges_if_sbd_has_a_disk_or_either_program_is_absent() {
    for absent in [None, Some(ClientId(SBD)), Some(PACEMAKER)] {
        let mut net = cluster(3);
        net.with(3, |executive, now| match absent {
            Some(client) => executive.handle(now, NodeInput::Client(client, ClientChange::Gone)),
            None => executive.handle(now, NodeInput::Host(HostFact::SbdHasDisk)),
        });
        net.run_for(SETTLED);
        cut(&mut net, &[3], 9_000);
        assert_whole(&net, &format!("{absent:?}"));
    }
}

#[test]
fn a_paused_node_with_pacemaker_is_alone_before_it_merges() {
    for (victim, ms) in [1, 3]
        .into_iter()
        .flat_map(|node| [8_000, 9_037, 60_000].map(|ms| (node, ms)))
    {
        let mut net = cluster(3);
        net.with(victim, |executive, now| {
            executive.handle(now, NodeInput::Host(HostFact::SbdHasDisk));
        });
        net.events.clear();
        net.pause(victim, Duration::from_millis(ms));
        net.run_for(SETTLED);
        let rings = net.events.iter().filter_map(|(node, event)| match event {
            NodeEvent::Ring { members, .. } if *node == victim => Some(members.len()),
            _ => None,
        });
        assert_eq!(Vec::from_iter(rings), [1, 3], "node {victim}, {ms} ms");
        assert_whole(&net, "after the pause");
    }
}

fn cluster_with_fencers() -> Net {
    let mut net = cluster(3);
    for node in 1..=3 {
        join_group(&mut net, node, FENCER, b"stonith-ng\0");
    }
    net.run_for(SETTLED);
    net.effects.values_mut().for_each(Vec::clear);
    net
}

/// Whether a client on node 2 was told that `victim` has left its group.
fn has_heard_of_loss(net: &Net, listener: u64, victim: u32) -> bool {
    net.effects[&2].iter().any(|effect| match effect {
        Effect::Notify {
            client,
            event: Event::Cpg(cpg::Event::ConfigurationChange { left, .. }),
        } => client.0 == listener && left.iter().any(|process| process.nodeid == victim),
        _ => false,
    })
}

/// The fencer of node 2 sends a query. Returns whether it gets one back at once, which would start
/// its wait.
fn can_start_fencing(net: &mut Net) -> bool {
    let query = cpg::Request::Multicast {
        guarantee: 2,
        message: b"query".to_vec().into(),
    };
    net.ask(2, FENCER, query);
    net.run_for(Duration::from_millis(50));
    net.effects[&2].iter().any(|effect| match effect {
        Effect::Notify {
            client,
            event: Event::Cpg(cpg::Event::Deliver { .. }),
        } => client.0 == FENCER,
        _ => false,
    })
}

/// sbd starts to count only when its Pacemaker has the new view.
#[test]
fn a_node_that_loses_its_paths_one_by_one_is_alone_well_before_a_fencer_waits() {
    for (victim, first) in [(1, 2), (1, 3), (3, 1), (3, 2)] {
        for ms in (0..=7_000).step_by(500) {
            let case = format!("node {victim} lost node {first} first, by {ms} ms");
            let mut net = cluster_with_fencers();
            net.world.cut([NAMES[index(victim)]], [NAMES[index(first)]]);
            net.run_for(Duration::from_millis(ms));
            net.isolate(victim);
            while net
                .executive(victim)
                .inspect()
                .state(net.now())
                .view
                .members
                != [victim]
            {
                net.run_for(Duration::from_millis(50));
            }
            net.run_for(Duration::from_millis(1_500));
            let is_quorate = net.executive(2).inspect().quorate_in(net.now()).is_some();
            assert!(
                !(is_quorate
                    && has_heard_of_loss(&net, FENCER, victim)
                    && can_start_fencing(&mut net)),
                "{case}"
            );
            net.run_for(SETTLED * 3);
            assert!(has_heard_of_loss(&net, FENCER, victim), "{case}");
            assert!(can_start_fencing(&mut net), "{case}");
        }
    }
}

/// sbd resets a healthy node whose Pacemaker stalls for about 9 s in an election or a shutdown.
#[test]
fn other_clients_than_the_fencer_stall_no_longer_than_token_and_consensus() {
    let mut net = cluster_with_fencers();
    net.isolate(3);
    net.run_for(Duration::from_millis(3_650 + 4_380));
    assert!(has_heard_of_loss(&net, SBD, 3));
    assert!(has_heard_of_loss(&net, FENCER, 3));
    assert!(!can_start_fencing(&mut net));
}

/// The controller also exits when the scheduler crashes, and that can happen on each node in turn.
#[test]
fn a_respawned_controller_joins_again_and_ends_no_daemon() {
    let mut net = cluster(3);
    for node in 1..=3 {
        join_group(&mut net, node, CONTROLLER_CPG.0, b"crmd\0");
        net.run_for(SETTLED);
        net.ask(node, CONTROLLER_CPG.0, cpg::Request::Finalize);
        net.run_for(Duration::from_secs(1));
        join_group(&mut net, node, 8, b"crmd\0");
        net.run_for(SETTLED);
    }
    assert_whole(&net, "after the respawns");
    assert_eq!(group_sizes(&mut net, 3).last(), Some(&3));
}

/// Only root's sbd runs on node 3. But a controller that outlives its main process does count.
#[test]
fn a_user_who_poses_as_the_controller_ends_no_daemon() {
    for (has_outlived_pacemaker, expected) in [(false, &[][..]), (true, &[3])] {
        let mut net = cluster(3);
        let stop_pacemaker = |node: &mut Executive, now| {
            node.handle(now, NodeInput::Client(PACEMAKER, ClientChange::Gone));
        };
        if !has_outlived_pacemaker {
            net.with(3, stop_pacemaker);
        }
        join_group(&mut net, 3, CONTROLLER_CPG.0, b"crmd\0");
        net.run_for(SETTLED);
        net.with(3, stop_pacemaker);
        cut(&mut net, &[3], 9_000);
        assert_eq!(evicted(&net), expected);
    }
}

#[test]
fn an_orderly_stop_delays_nothing() {
    let mut net = cluster(3);
    net.with(3, |node, now| node.handle(now, NodeInput::Leave));
    net.run_for(Duration::from_millis(500));
    assert_eq!(
        net.executive(1).inspect().state(net.now()).view.members,
        [1, 2]
    );
}

#[test]
fn an_evicted_node_merges_when_its_pacemaker_has_read_of_the_loss() {
    const STEP_MS: u64 = 10;
    // When the controller reads, and when the node must be back. The last one hangs.
    for (reader, reads_ms, expected_ms) in [
        (CONTROLLER, 0, 0..1_000),
        (CONTROLLER, 1_000, 1_100..1_500),
        (CONTROLLER_CPG, 1_000, 1_100..1_500),
        (CONTROLLER, u64::MAX, 3_000..4_000),
    ] {
        let mut net = with_trackers();
        net.world.set_reading(reader, reads_ms == 0);
        net.pause(1, Duration::from_secs(9));
        let mut elapsed_ms = 0;
        while net
            .executive(2)
            .inspect()
            .state(net.now())
            .view
            .members
            .len()
            < 3
            && elapsed_ms < expected_ms.end
        {
            net.world.set_reading(reader, elapsed_ms >= reads_ms);
            net.run_for(Duration::from_millis(STEP_MS));
            elapsed_ms += STEP_MS;
        }
        assert!(
            expected_ms.contains(&elapsed_ms),
            "read after {reads_ms} ms, merged after {elapsed_ms} ms"
        );
    }
}

/// A cluster in which Pacemaker's controller and another process track the quorum of node 1.
fn with_trackers() -> Net {
    let mut net = cluster(3);
    net.with(1, |executive, now| {
        executive.handle(now, NodeInput::Host(HostFact::SbdHasDisk));
        for (client, service, pid) in [
            (CONTROLLER_CPG, Service::Cpg, 50),
            (CONTROLLER, Service::Quorum, 50),
            (OTHER_TRACKER, Service::Quorum, 51),
        ] {
            let process = ClientProcess {
                pid,
                ..ClientProcess::ROOT
            };
            executive.handle(
                now,
                NodeInput::Client(client, ClientChange::Joined(service, process)),
            );
        }
        for client in [CONTROLLER, OTHER_TRACKER] {
            let track = quorum::Request::TrackStart {
                flags: quorum::TrackFlags::CHANGES_ONLY,
            };
            executive.handle(now, NodeInput::Request(client, Request::Quorum(track)));
        }
    });
    let join = cpg::Request::Join {
        group: Some(cpg::GroupName::new(b"crmd\0").expect("a short name")),
        pid: 50,
        flags: 0,
    };
    net.ask(1, CONTROLLER_CPG.0, join);
    net.run_for(SETTLED);
    net
}

/// The quorum and the number of members in each notification to this client of node 1.
fn notifications(net: &Net, tracker: ClientId) -> Vec<(bool, usize)> {
    let of_tracker = |effect: &Effect| match effect {
        Effect::Notify {
            client,
            event:
                ipc::message::Event::Quorum(quorum::Event::Notification {
                    quorate, members, ..
                }),
        } if *client == tracker => Some((*quorate, members.len())),
        _ => None,
    };
    net.effects[&1].iter().filter_map(of_tracker).collect()
}

#[test]
fn the_controller_hears_of_a_lasting_loss_of_quorum_with_the_new_view() {
    let mut net = with_trackers();
    net.isolate(1);
    let deadline = net.now() + 2 * SETTLED;
    while notifications(&net, OTHER_TRACKER) != [(false, 3), (false, 1)] {
        assert!(net.now() < deadline);
        net.run_for(Duration::from_millis(1));
    }
    assert_eq!(notifications(&net, CONTROLLER), [(false, 1)]);
}

#[test]
fn the_controller_hears_of_each_view_but_not_of_a_gap_in_the_lease() {
    for is_pause in [false, true] {
        let mut gaps = 0;
        for ms in lengths() {
            let mut net = with_trackers();
            if is_pause {
                net.pause(1, Duration::from_millis(ms));
                net.run_for(SETTLED);
            } else {
                cut(&mut net, &[1], ms);
            }
            let mut expected = notifications(&net, OTHER_TRACKER);
            gaps += usize::from(expected == [(false, 3), (true, 3)]);
            expected.retain(|&notification| notification != (false, 3));
            assert_eq!(notifications(&net, CONTROLLER), expected, "{ms} ms");
        }
        assert!(
            gaps > 0,
            "no fault ended between the lease and the eviction"
        );
    }
}
