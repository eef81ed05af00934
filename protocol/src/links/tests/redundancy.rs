//! Several links between the same nodes.

use super::*;

/// Settings of node `id` with links 0 to `links` - 1 to each peer.
fn linked(id: u32, nodes: u32, links: u8) -> LinkSettings {
    let mut settings = settings(id, nodes);
    for peer in &mut settings.peers {
        let home = peer.addresses.first().unwrap();
        peer.addresses = LinkId::all()
            .take(links.into())
            .map(|link| (link, on_link(home, link.get())))
            .collect();
    }
    settings
}

/// `nodes` nodes with two links, after all of them are connected.
fn doubled(nodes: u32, change: impl Fn(&mut LinkSettings)) -> World {
    let mut world = World::new();
    for id in 1..=nodes {
        let mut settings = linked(id, nodes, 2);
        change(&mut settings);
        world.start_with(settings, u64::from(id), home(id));
    }
    world.run(ms(4_000));
    for host in &mut world.hosts {
        assert_eq!(host.take_events().len(), nodes as usize - 1);
        assert!(host.links.links().all(|link| link.is_connected));
    }
    world
}

impl World {
    /// The links on which node `boot` sends frames to its first peer.
    fn used_by(&mut self, boot: u64) -> Vec<u8> {
        let peer = self.host(boot).links.peers().next().unwrap().node;
        let links = self
            .host(boot)
            .links
            .links()
            .filter(|link| link.node == peer && link.is_in_use);
        links.map(|link| link.link.get()).collect()
    }

    /// The token visits all nodes of a ring, and is held for 180 ms.
    fn rotate(&mut self) {
        self.visit(false);
        self.run(ms(180));
    }

    /// Node 1 sends a frame to node 2, and repeats it as the ring does. Returns the time until it
    /// arrives.
    fn ask_until_heard(&mut self) -> Duration {
        let start = self.now;
        self.host(2).frames.clear();
        self.send(1, Destination::Node(node(2)), b"token");
        for wait in [1, 2, 4, 8, 16, 32, 64, 128] {
            self.run(ms(wait));
            if !self.host(2).frames.is_empty() {
                break;
            }
            let now = self.now;
            self.host(1).links.send(
                now,
                Destination::Node(node(2)),
                Routing::Retransmitted,
                b"token",
            );
        }
        assert_ne!(self.host(2).frames, []);
        self.now.since(start)
    }
}

#[test]
fn a_cut_link_costs_no_session_and_is_avoided_within_a_tenth_of_a_second() {
    let mut world = doubled(2, |_| {});
    assert_eq!(world.used_by(1), [0]);
    world.link_loss[0] = 1_000;
    let took = world.ask_until_heard();
    assert!(took <= ms(20), "{took:?}");
    world.run(ms(120));
    assert_eq!(
        (world.used_by(1), world.used_by(2)),
        (vec![1], vec![1]),
        "both ends avoid it"
    );
    world.run(ms(10_000));
    assert_eq!(
        (world.host(1).take_events(), world.host(2).take_events()),
        (vec![], vec![])
    );
    let links: Vec<_> = world
        .host(1)
        .links
        .links()
        .map(|link| link.is_connected)
        .collect();
    assert_eq!(links, [false, true]);
    // The link comes back, and is used when it has been good for a while.
    world.link_loss[0] = 0;
    world.run(ms(1_000));
    assert_eq!(world.used_by(1), [1]);
    world.run(ms(20_000));
    assert_eq!((world.used_by(1), world.used_by(2)), (vec![0], vec![0]));
}

#[test]
fn a_peer_that_dies_is_down_on_all_links() {
    let mut world = doubled(2, |_| {});
    let dead = world.kill(2);
    world.run(ms(1_200));
    assert_eq!(
        world.host(1).take_events(),
        [down(dead.member, DownCause::Silent)]
    );
}

#[test]
fn a_session_begins_over_any_link() {
    let mut world = World::new();
    world.link_loss[0] = 1_000;
    for id in 1..=2 {
        world.start_with(linked(id, 2, 2), u64::from(id), home(id));
    }
    world.run(ms(100));
    assert_eq!(
        world.host(1).take_events(),
        [LinkEvent::PeerUp(member(2, 2))]
    );
    assert_eq!(world.used_by(1), [1]);
}

#[test]
fn a_link_that_loses_every_third_packet_is_avoided() {
    for seed in 0..5 {
        let mut world = doubled(2, |_| {});
        world.dice = Jitter::new(seed);
        world.link_loss[0] = 300;
        world.run(ms(15_000));
        assert_eq!(world.used_by(1), [1], "seed {seed}");
        assert_eq!(world.host(1).take_events(), []);
    }
}

#[test]
fn the_link_with_the_highest_priority_carries_the_frames() {
    let mut world = doubled(2, |settings| settings.priorities[1] = 9);
    assert_eq!(world.used_by(1), [1]);
}

#[test]
fn an_important_frame_takes_all_links_also_where_only_packets_of_the_base_size_pass() {
    let mut world = doubled(3, |settings| settings.netmtu = LinkSettings::NETMTU_MIN);
    world.link_loss[0] = 1_000;
    let now = world.now;
    world
        .host(1)
        .links
        .send(now, Destination::All, Routing::Redundant, b"join");
    world.run(ms(10));
    assert_eq!([2, 3].map(|boot| world.host(boot).frames.len()), [1, 1]);
}

#[test]
fn in_active_mode_each_frame_takes_all_links_and_arrives_once() {
    let mut world = doubled(3, |settings| settings.mode = LinkMode::Active);
    assert_eq!(world.used_by(1), [0, 1]);
    world.send(1, Destination::All, b"to all");
    world.send(1, Destination::Node(node(2)), b"to one");
    world.run(ms(10));
    assert_eq!(world.host(2).frames.len(), 2);
    assert_eq!(world.host(3).frames.len(), 1);
    assert_eq!(world.host(2).links.stats().dropped.replayed, 2);
}

#[test]
fn in_round_robin_mode_batches_take_the_links_in_turn() {
    let mut world = doubled(2, |settings| settings.mode = LinkMode::RoundRobin);
    world.captured.clear();
    for _ in 0..10 {
        world.send(1, Destination::All, &[7; 800]);
        world.run(ms(1));
    }
    // Not the larger ones that measure the path.
    let frames = |link| {
        let to = on_link(home(2), link);
        world
            .captured
            .iter()
            .filter(|packet| packet.to == to && (800..900).contains(&packet.bytes.len()))
            .count()
    };
    assert_eq!((frames(0), frames(1)), (5, 5));
}

#[test]
fn links_are_added_moved_and_removed_while_the_session_lasts() {
    let mut world = doubled(2, |_| {});
    let now = world.now;
    for id in [1, 2] {
        // Link 0 is removed, and link 2 is new.
        let mut settings = linked(id, 2, 3);
        let peer = &mut settings.peers[0];
        peer.addresses = peer
            .addresses
            .iter()
            .filter(|(link, _)| link.get() > 0)
            .collect();
        world.host(id.into()).links.reconfigure(now, &settings);
    }
    assert_eq!(world.used_by(1), [1]);
    world.run(ms(1_000));
    assert_eq!(world.host(1).take_events(), []);
    let links: Vec<_> = world
        .host(1)
        .links
        .links()
        .map(|link| (link.link.get(), link.is_connected))
        .collect();
    assert_eq!(links, [(1, true), (2, true)]);
}

#[test]
fn a_ring_with_suppressed_heartbeats_needs_few_packets_and_a_dead_member_is_found_in_time() {
    for nodes in [3, 8, 32] {
        let mut world = World::new();
        for id in 1..=nodes {
            world.start(id, nodes, id.into());
        }
        world.run(ms(5_000));
        (0..40).for_each(|_| world.rotate());
        let before = world.host(1).links.stats().sent.datagrams;
        (0..100).for_each(|_| world.rotate());
        let sent = world.host(1).links.stats().sent.datagrams - before;
        println!("{nodes} nodes: {sent} datagrams in 18 s");
        assert!(sent <= 18 * 5, "{nodes} nodes: {sent}");
        // The token stops with the death of a node.
        let died = world.now;
        let dead = world.kill(2);
        world.run(ms(1_100));
        for host in &mut world.hosts {
            let events: Vec<_> = host.events.iter().filter(|(at, _)| *at > died).collect();
            let [(_, event)] = events[..] else {
                panic!("{nodes} nodes: {events:?}")
            };
            assert_eq!(*event, down(dead.member, DownCause::Silent));
        }
    }
}

#[test]
fn a_member_that_pauses_after_the_token_hold_has_as_much_time_as_in_a_busy_ring() {
    let mut world = World::together(3);
    world.run(ms(5_000));
    (0..40).for_each(|_| world.rotate());
    // The token was held, and now it does not come.
    world.host(2).mute = true;
    world.run(ms(850));
    world.host(2).mute = false;
    world.run(ms(300));
    for host in &mut world.hosts {
        assert_eq!(host.take_events(), [], "node {}", host.member.node);
    }
}

#[test]
fn a_pair_whose_link_fails_in_a_ring_with_suppressed_heartbeats_changes_to_another_one_when_a_frame_is_missed()
 {
    // Node 1 sends only messages to node 3, and node 3 gets them from node 2.
    for cuts in [
        vec![(home(1), home(3))],
        vec![(home(1), home(3)), (home(3), home(1))],
    ] {
        let mut world = doubled(8, |_| {});
        (0..40).for_each(|_| world.rotate());
        world.cut_paths.clone_from(&cuts);
        let now = world.now;
        world.host(3).links.compare(now, node(1));
        world.run(ms(120));
        let in_use = |world: &mut World, from, to| {
            let links = world
                .host(from)
                .links
                .links()
                .filter(|link| link.node == node(to) && link.is_in_use);
            links.map(|link| link.link.get()).collect::<Vec<_>>()
        };
        assert_eq!(in_use(&mut world, 1, 3), [1], "{cuts:?}");
        assert_eq!(in_use(&mut world, 3, 1), [1], "{cuts:?}");
        assert_eq!(in_use(&mut world, 1, 2), [0], "{cuts:?}");
    }
}

#[test]
fn nodes_with_many_links_send_few_pings_also_while_frames_of_all_others_are_lost() {
    let mut world = World::new();
    for id in 1..=8 {
        world.start_with(linked(id, 8, 8), id.into(), home(id));
    }
    world.run(ms(5_000));
    (0..40).for_each(|_| world.rotate());
    let before = world.host(1).links.stats().sent.datagrams;
    for _ in 0..50 {
        let now = world.now;
        for peer in 2..=8 {
            world.host(1).links.compare(now, node(peer));
        }
        world.rotate();
    }
    let sent = (world.host(1).links.stats().sent.datagrams - before) / 9;
    println!("{sent} datagrams a second");
    // Two hundred over watched links, and occasionally one over each link to compare them.
    assert!(sent <= 320, "{sent}");
}

#[test]
fn pings_that_cross_after_a_suppression_end_no_session() {
    // All nodes ping all others at the same moment. Each ping echoes a challenge from before
    // heartbeats were suppressed.
    let mut world = World::together(8);
    world.run(ms(5_000));
    for visit in 0..300 {
        let at = world.now;
        world.visit(false);
        for host in &mut world.hosts {
            if visit % 15 == 0 {
                (0..7).for_each(|peer| host.ping(at, peer));
            }
        }
        world.run(ms(180));
    }
    for host in &mut world.hosts {
        assert_eq!(host.take_events(), []);
    }
}

#[test]
fn a_link_may_be_removed_while_a_restarted_peer_waits_to_replace_its_old_incarnation() {
    let mut world = doubled(2, |_| {});
    world.kill(2);
    // The new incarnation is heard over link 1 only.
    world.cut_paths.push((home(2), home(1)));
    world.start_with(linked(2, 2, 2), 22, home(2));
    while world.host(1).links.peers[0].session.contest.is_none() {
        world.run(LATENCY);
    }
    let mut settings = linked(1, 2, 2);
    let peer = &mut settings.peers[0];
    peer.addresses = peer
        .addresses
        .iter()
        .filter(|(link, _)| link.get() > 0)
        .collect();
    let now = world.now;
    world.host(1).links.reconfigure(now, &settings);
    world.run(ms(2_000));
    assert_eq!(world.host(1).session_of(2), Some(BootId(22)));
}

#[test]
fn outages_in_a_row_are_not_packet_loss() {
    let mut world = doubled(2, |_| {});
    for outage in [1_500, 2_500, 600, 1_500, 3_000, 600, 2_500, 1_500] {
        world.host(2).mute = true;
        world.run(ms(outage));
        world.host(2).mute = false;
        world.run(ms(700));
    }
    for host in &world.hosts {
        assert_eq!(host.loss_reports, 0, "node {}", host.member.node);
    }
}

#[test]
fn a_silent_peer_gets_few_pings_and_is_heard_again_just_before_its_timeout() {
    for outage in (29_000..29_800).step_by(70) {
        let mut world = doubled(2, |settings| settings.peer_timeout = ms(30_000));
        (world.link_loss[0], world.link_loss[1]) = (1_000, 1_000);
        world.run(ms(5_000));
        world.captured.clear();
        for _ in 0..200 {
            // The ring retransmits its token.
            let now = world.now;
            world.host(1).links.compare(now, node(2));
            world.run(ms(100));
        }
        let pings = world
            .captured
            .iter()
            .filter(|packet| packet.from == home(1))
            .count();
        assert!(
            (36..=44).contains(&pings),
            "{pings} pings over one link in 20 s"
        );
        world.run(ms(outage - 25_000));
        world.link_loss = [0; 8];
        world.run(ms(10_000));
        for host in &mut world.hosts {
            assert_eq!(host.take_events(), [], "after {outage} ms");
            assert!(
                host.links.links().all(|link| link.traffic.downs == 0),
                "after {outage} ms"
            );
        }
    }
}
