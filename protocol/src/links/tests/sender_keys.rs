//! Sender keys: how they are handed over and replaced, and what a listener with the cluster key can
//! do.

use std::collections::BTreeSet;

use super::{frame::Kind, keyring::with_key, *};
use crate::{
    crypto::{
        ClusterSecret, OpenError, Opener, SenderKeys, Suite,
        noise::{Key, Role},
    },
    links::{key_exchange::handshake, keyring::SENDER_KEY_TIME},
};

const SECRET: &[u8] = b"what the cluster says";

/// What a holder of the cluster key sees of the link frames in a recording: header, frame and the
/// rest.
fn link_frames(world: &World, cluster: &ClusterSecret) -> Vec<(Header, LinkFrame, Vec<u8>)> {
    let open = |packet: &Packet| {
        let mut bytes = packet.bytes.clone();
        let sealed = Sealed::parse(&mut bytes).unwrap();
        let (header, to) = (
            sealed.header,
            (1..=9).find(|id| home(*id) == packet.to).unwrap(),
        );
        let text = sealed.open_link(cluster, node(to)).ok()?;
        Some((
            header,
            LinkFrame::decode(text).unwrap(),
            text[LinkFrame::BYTES..].to_vec(),
        ))
    };
    world.captured.iter().filter_map(open).collect()
}

/// How many of the recorded frames of the ring open with these keys.
fn opened_with(world: &World, keys: &[u8]) -> usize {
    let opens = |packet: &&Packet| {
        let mut bytes = packet.bytes.clone();
        let sealed = Sealed::parse(&mut bytes).unwrap();
        let Header {
            number,
            key: crate::crypto::KeyId([a, b, c]),
            ..
        } = sealed.header;
        // The listener does not care which number the sender has given to a key.
        [4, 36].into_iter().any(|at| {
            let renamed = [&[0, a, b, c], &keys[at..at + 32], &[0; 32]].concat();
            let keys = SenderKeys::decode(Suite::Aes256Gcm, &renamed);
            let mut bytes = packet.bytes.clone();
            let mut opener = Opener::after(member(1, 1), number.saturating_sub(1), keys);
            opener
                .open(Sealed::parse(&mut bytes).unwrap(), node(2))
                .is_ok()
        })
    };
    world.captured.iter().filter(opens).count()
}

/// The keys of node `sender` that the host `boot` has.
fn keys_at(world: &mut World, boot: u64, sender: u32) -> Vec<u8> {
    let links = &world.host(boot).links;
    let opener = links.peers[links.index(node(sender)).unwrap()]
        .session
        .opener
        .as_ref()
        .unwrap();
    opener.keys.as_ref().unwrap().encode().to_vec()
}

#[test]
fn a_handshake_is_these_bytes() {
    // The tags were computed from docs/internals/cryptography.md, with another implementation of
    // Noise and its primitives.
    let (cluster, members) = (
        settings(1, 2).cluster_secret(),
        [member(1, 10), member(2, 20)],
    );
    let key = |byte| Key::new([byte; 32]);
    let tag = |message: &[u8]| {
        format!(
            "{:032x}",
            u128::from_be_bytes(*message.last_chunk().unwrap())
        )
    };
    let request = handshake(Role::Initiator, &cluster, members, &key(0x21))
        .write(&[0; 68])
        .unwrap();
    assert_eq!(tag(&request), "2a4539d5e0e96385f4279e3eae76412e");
    let mut responder = handshake(Role::Responder, &cluster, members, &key(0x42));
    responder.read(&request).unwrap();
    let grant = responder
        .write(&SenderKeys::new(Suite::Aes256Gcm, 2, [0x11, 0x12].map(key)).encode())
        .unwrap();
    assert_eq!(tag(&grant), "af076b441f1691cf96e3ebdf5c72d121");
    assert_eq!(grant.len(), request.len());
}

#[test]
fn a_recording_and_the_cluster_key_reveal_no_frame_and_no_key() {
    let mut world = World::together(3);
    (1..=3).for_each(|boot| world.send(boot, Destination::All, SECRET));
    world.run(ms(5));
    let cluster = settings(1, 3).cluster_secret();
    let frames = link_frames(&world, &cluster);
    let requests = || frames.iter().filter(|it| it.1.kind == Kind::KeyRequest);
    let grants = || {
        frames
            .iter()
            .filter(|it| matches!(it.1.kind, Kind::KeyGrant(_)))
    };
    assert_eq!((requests().count(), grants().count()), (6, 6));
    assert!(
        frames
            .iter()
            .all(|(header, ..)| header.class == Class::Link)
    );

    // The listener plays each side of each handshake with all that it knows. Only the private keys
    // are lacking.
    for (asker, _, request) in requests() {
        for (giver, _, grant) in grants() {
            let members = [asker, giver].map(|header| Member {
                node: header.sender,
                boot: header.session,
            });
            let public = |message: &[u8]| Key::new(*message.first_chunk().unwrap());
            for guess in [
                Key::default(),
                cluster.pre_shared_key().clone(),
                public(request),
                public(grant),
            ] {
                let mut initiator = handshake(Role::Initiator, &cluster, members, &guess);
                initiator.write(&[0; SenderKeys::BYTES]).unwrap();
                assert!(initiator.read(grant).is_err());
            }
        }
    }
    let keys = keys_at(&mut world, 2, 1);
    assert_eq!(opened_with(&world, &keys), 2, "a member reads both copies");
    let plain = frames
        .iter()
        .map(|(.., rest)| rest)
        .chain(world.captured.iter().map(|packet| &packet.bytes));
    for bytes in plain {
        for wanted in [&keys[4..20], &keys[36..52], SECRET] {
            assert!(!bytes.windows(wanted.len()).any(|window| window == wanted));
        }
    }
}

#[test]
fn sender_keys_do_not_follow_from_the_cluster_key_and_the_headers() {
    // The same cluster key, nodes, incarnations and times. Only the kernel's random numbers differ.
    let [mut one, mut other] = [World::together(2), World::together(2)];
    for world in [&mut one, &mut other] {
        world.kill(1);
        let index = world.start(1, 2, 11);
        world.hosts[index].links =
            Links::new(settings(1, 2), BootId(11), 11, changing_entropy, world.now);
        world.run(ms(2_000));
        world.send(11, Destination::All, SECRET);
        world.run(ms(5));
    }
    assert_eq!(opened_with(&one, &keys_at(&mut other, 2, 1)), 0);
    let own = keys_at(&mut one, 2, 1);
    assert_eq!(opened_with(&one, &own), 1);
}

fn changing_entropy() -> Key {
    SALTS.set(SALTS.get() + 1);
    Key::new(std::array::from_fn(|at| SALTS.get().to_be_bytes()[at % 8]))
}

#[test]
fn a_removed_node_reads_no_frame_that_is_sent_after_its_removal() {
    let mut world = World::together(3);
    let stolen = [1, 2].map(|id| keys_at(&mut world, 3, id));
    world.captured.clear();
    // This one is laid out before the removal, and sealed after it, together with later ones.
    world.send(1, Destination::Node(node(2)), b"the token");
    for id in 1..=2 {
        let now = world.now;
        world
            .host(id.into())
            .links
            .reconfigure(now, &settings(id, 2));
    }
    for _ in 0..100 {
        (1..=2).for_each(|boot| world.send(boot, Destination::All, SECRET));
        world.run(ms(1));
    }
    assert_eq!(stolen.map(|keys| opened_with(&world, &keys)), [1, 0]);
    assert_eq!(world.host(2).frames[0].1, b"the token");
    for boot in 1..=2 {
        let host = world.host(boot);
        assert!(
            host.frames.len() >= 97,
            "{}: only one round trip is lost",
            host.frames.len()
        );
        assert_eq!(
            host.take_events(),
            [down(member(3, 3), DownCause::Reconfigured)]
        );
    }
}

#[test]
fn retired_keys_open_nothing_once_their_owner_has_said_so() {
    let mut world = World::together(3);
    let (stolen, now) = (keys_at(&mut world, 3, 1), world.now);
    world.host(1).links.remove_peer(now, node(3));
    // The announcement arrives, and then nothing else.
    world.run(LATENCY);
    world.host(1).mute = true;
    let cluster = settings(1, 3).cluster_secret();
    let mut sealer = Sealer::new(
        &cluster,
        member(1, 1),
        SenderKeys::decode(Suite::Aes256Gcm, &stolen).unwrap(),
    );
    sealer.skip_to(1_000);
    let (forged, now) = (
        sealer.seal_alone(&cluster, Salt(1), Class::Frame, None, SECRET),
        world.now,
    );
    world.host(2).handle(now, home(1), &forged);
    let refused = DatagramError::Open {
        node: node(1),
        cause: OpenError::UnknownKey,
    };
    assert_eq!(world.host(2).errors.last(), Some(&refused));
}

#[test]
fn a_false_announcement_does_not_block_a_session() {
    let mut world = World::together(2);
    let (cluster, now) = (settings(1, 2).cluster_secret(), world.now);
    let highest = world.host(2).links.peers[0]
        .session
        .opener
        .as_ref()
        .unwrap()
        .highest();
    let mut sealer = drops::sealer(&cluster, member(1, 1));
    sealer.skip_to(highest + 3);
    let frame = LinkFrame {
        sender_key: u32::MAX,
        ..world.host(1).links.local.frame(Kind::Hello, Challenge(0))
    };
    world.host(2).handle(
        now,
        home(1),
        &sealer.seal_alone(&cluster, Salt(0), Class::Link, None, &frame.encode()),
    );
    world.run(ms(500));
    world.send(1, Destination::All, SECRET);
    world.run(LATENCY);
    assert_eq!(world.host(2).frames.len(), 1);
}

#[test]
fn sender_keys_change_regularly_without_a_lost_frame() {
    let mut world = World::together(2);
    world.host(2).errors.clear();
    let (first, mut seen, mut sent) = (keys_at(&mut world, 2, 1), BTreeSet::new(), 0);
    let end = world.now + SENDER_KEY_TIME * 3 + ms(5_000);
    while world.now < end {
        world.captured.clear();
        world.send(1, Destination::All, SECRET);
        world.run(ms(50));
        sent += 1;
        seen.insert(keys_at(&mut world, 2, 1));
    }
    assert_eq!((seen.len(), opened_with(&world, &first)), (4, 0));
    let host = world.host(2);
    assert_eq!(
        (host.frames.len(), host.take_events(), &host.errors),
        (sent, vec![], &vec![])
    );
}

#[test]
fn a_peer_is_up_only_with_its_keys_however_many_packets_are_lost() {
    for seed in 0..30 {
        let weather = Weather {
            loss: 300,
            duplication: 200,
            delay: ms(40),
            ..Weather::default()
        };
        let mut world = World::with_weather(weather, seed);
        (1..=2).for_each(|id| _ = world.start(id, 2, id.into()));
        let end = world.now + ms(5_000);
        while world.host(2).events.is_empty() {
            assert!(world.now < end, "seed {seed}");
            world.run(ms(1));
        }
        assert_eq!(
            keys_at(&mut world, 2, 1),
            *world.host(1).links.local.keyring.sender_keys().encode()
        );
    }
}

#[test]
fn recorded_requests_get_no_handshake() {
    let mut world = World::together(2);
    let recorded = std::mem::take(&mut world.captured);
    // First in the session to which they belong, then at a node that has restarted.
    for restarts in [false, true] {
        if restarts {
            world.kill(1);
            world.kill(2);
            world.start(1, 2, 11);
        }
        recorded.iter().for_each(|packet| world.fly(packet.clone()));
        world.run(ms(50));
        let frames = link_frames(&world, &settings(1, 2).cluster_secret());
        assert!(
            frames
                .iter()
                .all(|(_, frame, _)| !matches!(frame.kind, Kind::KeyRequest | Kind::KeyGrant(_)))
        );
    }
}

#[test]
fn a_request_in_the_name_of_a_node_raises_an_alarm_there_and_its_own_do_not() {
    let alarms = |world: &mut World| {
        let events = world.host(2).take_events();
        let alarm = LinkEvent::UnrequestedKeys { node: node(1) };
        events.iter().filter(|event| **event == alarm).count()
    };
    let mut world = World::together(2);
    world.run(SENDER_KEY_TIME + ms(5_000));
    assert_eq!(alarms(&mut world), 0);

    // A holder of the cluster key can produce the same packet.
    let (local, members) = (&mut world.host(2).links.local, [member(2, 2), member(1, 1)]);
    let mut forged = handshake(
        Role::Initiator,
        local.keyring.present(),
        members,
        &Key::new([9; 32]),
    );
    let request = forged.write(&[0; SenderKeys::BYTES]).unwrap();
    local.post_handshake(node(1), placed(home(1)), Kind::KeyRequest, &request);
    world.run(ms(1_000));
    assert_eq!(alarms(&mut world), 1);
}

#[test]
fn a_snapshot_that_repeats_its_random_numbers_repeats_no_ephemeral_key_for_another_message() {
    let grant_of_twin = |request_key: u8, rotates: bool| {
        let mut world = World::together(2);
        let (now, members) = (world.now, [member(2, 2), member(1, 1)]);
        let keyring = &mut world.host(1).links.local.keyring;
        if rotates {
            keyring.expire(now + SENDER_KEY_TIME, |_| true);
        } else {
            keyring.draw(&[]);
        }
        let mut initiator = handshake(
            Role::Initiator,
            keyring.present(),
            members,
            &Key::new([request_key; 32]),
        );
        key_exchange::grant(keyring, members, &initiator.write(&[]).unwrap()).unwrap()
    };
    assert_eq!(
        grant_of_twin(1, false),
        grant_of_twin(1, false),
        "the random numbers do repeat"
    );
    for other in [grant_of_twin(2, false), grant_of_twin(1, true)] {
        assert_ne!(grant_of_twin(1, false)[..32], other[..32]);
    }
}

#[test]
fn a_member_that_keeps_the_former_key_is_not_heard_from_the_change_on() {
    let mut world = World::together(3);
    let stolen = keys_at(&mut world, 3, 1);
    world.captured.clear();
    let changed_at = world.now;
    for id in 1..=2 {
        world
            .host(id.into())
            .links
            .reconfigure(changed_at, &with_key(id, 3, 8));
    }
    // It sends frames and heartbeats all the time, and so does the cluster.
    for _ in 0..2_000 {
        let now = world.now;
        world.host(3).ping(now, 0);
        [1, 3]
            .into_iter()
            .for_each(|boot| world.send(boot, Destination::All, SECRET));
        world.run(ms(1));
    }
    assert_eq!(
        (opened_with(&world, &stolen), world.host(3).frames.len()),
        (0, 0)
    );
    assert!(
        world
            .host(2)
            .frames
            .iter()
            .all(|(from, _)| *from == member(1, 1))
    );
    let host = world.host(1);
    assert_eq!(host.frames, []);
    let [(at, event)] = host.events[..] else {
        panic!("{:?}", host.events)
    };
    assert_eq!(event, down(member(3, 3), DownCause::Silent));
    assert!(at.since(changed_at) <= settings(1, 3).peer_timeout);
    assert_eq!(
        host.errors.last(),
        Some(&DatagramError::FormerKey { node: node(3) })
    );
}
