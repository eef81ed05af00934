//! The cluster key changes while the nodes run.

use super::*;

/// The key of [`settings`].
const FIRST: u8 = 7;

/// Settings of a node whose key file has this key.
pub(super) fn with_key(id: u32, nodes: u32, key: u8) -> LinkSettings {
    LinkSettings {
        protection: protection(key),
        ..settings(id, nodes)
    }
}

impl World {
    /// A node has found this key in its file.
    fn accept(&mut self, boot: u64, key: u8) {
        let (now, settings) = (self.now, self.settings_of(boot, key));
        self.host(boot).links.accept_key(now, &settings);
    }

    /// A node applies a reload with this key.
    fn apply(&mut self, boot: u64, key: u8) {
        let (now, settings) = (self.now, self.settings_of(boot, key));
        self.host(boot).links.reconfigure(now, &settings);
    }

    /// All nodes change to this key.
    fn change(&mut self, key: u8) {
        let boots: Vec<u64> = self.hosts.iter().map(|host| host.member.boot.0).collect();
        boots.iter().for_each(|&boot| self.accept(boot, key));
        boots.iter().for_each(|&boot| self.apply(boot, key));
    }

    fn settings_of(&mut self, boot: u64, key: u8) -> LinkSettings {
        let host = self.host(boot);
        let nodes = u32::try_from(host.links.peers.len()).unwrap() + 1;
        with_key(host.member.node.get(), nodes, key)
    }

    /// Each node sends a frame to all others.
    fn chatter(&mut self) {
        let now = self.now;
        for host in &mut self.hosts {
            host.links
                .send(now, Destination::All, Routing::Usual, b"a frame");
        }
    }

    /// Fails the test if a node has lost a session, has had a reason to warn of another key, or has
    /// not received this many frames. Then it forgets them.
    #[track_caller]
    fn assert_undisturbed(&mut self, frames: usize) {
        for host in &mut self.hosts {
            let name = host.member;
            assert_eq!(host.take_events(), [], "{name}");
            let is_of_key = |error: &&_| {
                matches!(
                    error,
                    DatagramError::OtherKey { .. } | DatagramError::FormerKey { .. }
                )
            };
            assert_eq!(host.errors.iter().find(is_of_key), None, "{name}");
            assert_eq!(host.frames.drain(..).count(), frames, "{name}");
        }
    }
}

/// Nodes that are up, without records of their start.
fn together(nodes: u32) -> World {
    let mut world = World::together(nodes);
    world.hosts.iter_mut().for_each(|host| host.errors.clear());
    world
}

/// Announcement, request and grant.
const HANDOVER: Duration = ms(3);

#[test]
fn frames_pass_again_one_handshake_after_each_node_has_changed() {
    let mut world = together(3);
    (1..=3).for_each(|boot| world.accept(boot, 8));
    for boot in 1..=3 {
        world.apply(boot, 8);
        world.run(HANDOVER * 2);
        world.chatter();
        world.run(ms(250));
    }
    world.assert_undisturbed(3 * 2);
    assert_eq!(world.sealing_with(8), 3);
}

#[test]
fn a_key_can_change_again_at_once_and_change_back() {
    let mut world = together(3);
    for key in [8, 9, FIRST, 8, FIRST] {
        world.change(key);
        world.run(HANDOVER);
        world.chatter();
        world.run(LATENCY);
    }
    world.run(ms(70_000));
    world.chatter();
    world.run(ms(5));
    world.assert_undisturbed(6 * 2);
}

#[test]
fn a_node_that_lags_behind_by_one_change_keeps_its_sessions() {
    let mut world = together(2);
    (1..=2).for_each(|boot| world.accept(boot, 8));
    world.apply(1, 8);
    world.accept(1, 9);
    world.run(ms(150));
    world.apply(2, 8);
    world.accept(2, 9);
    (1..=2).for_each(|boot| world.apply(boot, 9));
    world.run(ms(5_000));
    for host in &mut world.hosts {
        assert_eq!(host.take_events(), []);
    }
}

#[test]
fn a_node_with_the_former_key_is_recognised_and_gets_no_session() {
    let mut world = together(2);
    world.change(8);
    world.kill(2);
    world.start_with(with_key(2, 2, FIRST), 22, home(2));
    world.run(ms(70_000));
    let other_key = |id| DatagramError::OtherKey { node: node(id) };
    let host = world.host(1);
    assert!(
        host.errors
            .contains(&DatagramError::FormerKey { node: node(2) }),
        "it is recognised, not accepted"
    );
    assert_eq!(host.take_events(), [down(member(2, 2), DownCause::Silent)]);
    let late = world.host(22);
    assert!(
        late.errors.contains(&other_key(1)),
        "the node itself learns the reason, too"
    );
    assert_eq!(late.take_events(), []);

    // An administrator copies the key file to the node, and reloads the configuration there.
    world.change(8);
    world.run(ms(500));
    assert_eq!(world.host(1).session_of(2), Some(BootId(22)));
    assert_eq!(world.host(22).session_of(1), Some(BootId(1)));
}

#[test]
fn a_node_that_starts_with_the_next_key_is_up_after_the_change() {
    let mut world = together(3);
    world.kill(3);
    (1..=2).for_each(|boot| world.accept(boot, 8));
    world.start_with(with_key(3, 3, 8), 33, home(3));
    world.run(ms(2_000));
    (1..=2).for_each(|boot| world.apply(boot, 8));
    world.run(ms(500));
    for boot in [1, 2] {
        let events = world.host(boot).take_events();
        let [LinkEvent::PeerDown { member: old, .. }, up] = events[..] else {
            panic!("{events:?}")
        };
        assert_eq!((old, up), (member(3, 3), LinkEvent::PeerUp(member(3, 33))));
    }
    assert_eq!(world.host(33).take_events().len(), 2);
}

#[test]
fn a_next_key_that_is_never_applied_is_forgotten_after_a_minute() {
    let mut world = together(2);
    world.accept(1, 8);
    world.run(ms(61_000));
    world.chatter();
    world.run(ms(5));
    world.assert_undisturbed(1);
    assert_eq!(
        world.host(1).links.cluster_key(),
        settings(1, 2).cluster_key()
    );
    world.kill(2);
    world.start_with(with_key(2, 2, 8), 22, home(2));
    world.run(ms(50));
    assert!(
        world
            .host(1)
            .errors
            .contains(&DatagramError::OtherKey { node: node(2) })
    );
}

#[test]
fn nodes_that_a_reload_left_with_different_keys_stay_connected_until_the_next_one() {
    let mut world = together(2);
    (1..=2).for_each(|boot| world.accept(boot, 8));
    world.apply(1, 8);
    world.run(ms(200_000));
    world.chatter();
    world.run(ms(5));
    world.assert_undisturbed(1);
    world.change(8);
    world.run(ms(200_000));
    world.chatter();
    world.run(ms(5));
    world.assert_undisturbed(1);
}

#[test]
fn a_session_can_begin_between_a_node_that_has_changed_and_one_that_has_not() {
    let mut world = together(2);
    (1..=2).for_each(|boot| world.accept(boot, 8));
    world.apply(1, 8);
    world.host(2).mute = true;
    world.run(ms(1_500));
    world.host(2).mute = false;
    world.run(ms(1_000));
    assert_eq!(world.host(1).session_of(2), Some(BootId(2)));
    assert_eq!(world.host(1).take_events().len(), 2, "down and up");
    world.host(2).take_events();
    world.hosts.iter_mut().for_each(|host| host.errors.clear());
    world.apply(2, 8);
    world.run(HANDOVER);
    world.chatter();
    world.run(ms(1_000));
    world.assert_undisturbed(1);
}

impl World {
    /// A node has stored a key that another node has distributed.
    fn offer(&mut self, boot: u64, key: u8) {
        let (now, settings) = (self.now, self.settings_of(boot, key));
        self.host(boot).links.propose_key(now, &settings);
    }

    /// The keys with which the nodes seal, each with the number of nodes that have changed to it
    /// without a reload.
    fn sealing_with(&self, key: u8) -> usize {
        let fingerprint = with_key(1, 3, key).cluster_key();
        self.hosts
            .iter()
            .filter(|host| host.links.cluster_key() == fingerprint)
            .count()
    }
}

#[test]
fn a_node_that_was_restarted_during_the_change_adopts_the_key_that_it_has_stored() {
    // It comes back at once, and long after the others have dropped the former key.
    for away in [100, 100_000] {
        let mut world = together(3);
        (1..=3).for_each(|boot| world.offer(boot, 8));
        world.kill(3);
        (1..=2).for_each(|boot| world.apply(boot, 8));
        world.run(ms(away));
        world.start(3, 3, 33);
        world.offer(33, 8);
        world.run(ms(1_000));
        assert_eq!(world.sealing_with(8), 3, "after {away} ms");
        let events = world.host(33).take_events();
        assert_eq!(
            events
                .iter()
                .filter(|event| **event == LinkEvent::KeyAdopted)
                .count(),
            1
        );
        assert_eq!(world.host(1).session_of(3), Some(BootId(33)));
    }
}

#[test]
fn a_refused_reload_with_another_key_file_does_not_destroy_a_proposed_key() {
    let mut world = together(3);
    (1..=3).for_each(|boot| world.offer(boot, 8));
    world.kill(3);
    (1..=2).for_each(|boot| world.accept(boot, 9));
    world.run(ms(61_000));
    // The lost node had applied the proposed key.
    world.start(3, 3, 33);
    world.apply(33, 8);
    world.run(ms(2_000));
    assert_eq!(world.sealing_with(8), 3);
}

#[test]
fn a_node_that_was_cut_off_at_the_decision_adopts_the_key_and_keeps_its_session() {
    let mut world = together(3);
    (1..=3).for_each(|boot| world.offer(boot, 8));
    (1..=2).for_each(|boot| world.apply(boot, 8));
    world.run(ms(500));
    assert_eq!(world.sealing_with(8), 2, "the decision may still arrive");
    world.run(ms(1_000));
    assert_eq!(world.sealing_with(8), 3);
    assert_eq!(world.host(3).take_events(), [LinkEvent::KeyAdopted]);
    assert_eq!(world.host(1).take_events(), []);
}

#[test]
fn a_key_from_the_files_is_not_adopted_before_the_reload() {
    let mut world = together(3);
    (1..=3).for_each(|boot| world.accept(boot, 8));
    world.apply(1, 8);
    world.run(ms(500));
    assert_eq!(world.sealing_with(8), 1);
}

#[test]
fn the_former_key_neither_stops_a_node_nor_ends_a_session() {
    let mut world = together(2);
    world.change(8);
    world.run(ms(5));
    let (former, now) = (with_key(2, 2, FIRST).cluster_secret(), world.now);
    let mut sealer = drops::sealer(&former, member(2, 2));
    sealer.skip_to(1_000);
    let echo = frame::Echo {
        session: BootId(1),
        challenge: world.host(1).links.local.challenges.latest(),
    };
    for kind in [frame::Kind::Refused(echo), frame::Kind::Crashed] {
        let frame = world.host(2).links.local.frame(kind, Challenge(0)).encode();
        world.host(1).handle(
            now,
            home(2),
            &sealer.seal_alone(&former, Salt(0), Class::Link, None, &frame),
        );
    }
    assert_eq!(world.host(1).take_events(), []);
}

#[test]
fn a_report_that_quotes_a_datagram_from_before_the_change_still_counts() {
    let mut world = together(2);
    world.send(1, Destination::All, b"a frame");
    let sent = outgoing(&mut world.host(1).links, home(1));
    world.change(8);
    let now = world.now;
    let links = &mut world.host(1).links;
    links.handle_unreachable(now, home(2).into(), &sent[0].bytes);
    assert_eq!((links.stats().hints, links.stats().hints_ignored), (1, 0));
}
