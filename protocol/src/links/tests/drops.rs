//! Dropped datagrams: their reasons and their costs.

use proptest::prelude::*;

use super::{
    frame::{Echo, Kind},
    *,
};
use crate::crypto::{ClusterSecret, HeaderError, OpenError, SenderKeys, replay::ReplayError};

/// A datagram as `sender` would seal it with these settings.
pub(super) fn forge(
    settings: &LinkSettings,
    sender: Member,
    class: Class,
    frame: &[u8],
) -> Vec<u8> {
    let cluster = ClusterSecret::new(&settings.protection, &settings.cluster_name);
    sealer(&cluster, sender).seal_alone(&cluster, Salt(0), class, None, frame)
}

/// The same with another key, under the name of the right one.
pub(super) fn forge_without_key(sender: Member, frame: &[u8]) -> Vec<u8> {
    let ours = settings(2, 2);
    let mut datagram = forge(
        &LinkSettings {
            protection: protection(8),
            ..ours.clone()
        },
        sender,
        Class::Link,
        frame,
    );
    datagram[5..8].copy_from_slice(&ours.cluster_secret().id().0);
    datagram
}

/// Its sender key has the number that a node begins with, but is another one.
pub(super) fn sealer(cluster: &ClusterSecret, sender: Member) -> Sealer {
    Sealer::new(
        cluster,
        sender,
        SenderKeys::new(cluster.suite(), 2, Default::default()),
    )
}

pub(super) fn hello() -> [u8; LinkFrame::BYTES] {
    let (challenge, tally) = (Challenge(5), Tally::default());
    LinkFrame {
        kind: Kind::Hello,
        avoided: 0,
        versions: Versions::OURS,
        challenge,
        tally,
        sender_key: 2,
    }
    .encode()
}

/// Passes a datagram to node 1 of two that are up. Returns the reason of the drop and the number of
/// datagrams in answer.
fn drop_at(world: &mut World, source: SocketAddr, datagram: &[u8]) -> (DatagramError, usize) {
    let now = world.now;
    let host = world.host(1);
    host.errors.clear();
    host.handle(now, source, datagram);
    let [error] = host.errors[..] else {
        panic!("{:?}", host.errors)
    };
    (error, outgoing(&mut host.links, home(1)).len())
}

/// Name of the case, source address, datagram, reason of the drop, and the counter that grows.
type Case = (
    &'static str,
    SocketAddr,
    Vec<u8>,
    DatagramError,
    fn(&mut Drops) -> &mut u64,
);

#[test]
fn each_reason_is_told_and_counted_and_nothing_is_answered() {
    let mut world = World::together(2);
    let ours = settings(2, 2);
    let two = node(2);
    let outsider = member(2, 99);
    let good = forge(&ours, outsider, Class::Link, &hello());
    let with = |at: usize, byte: u8| {
        let mut datagram = good.clone();
        datagram[at] = byte;
        datagram
    };
    let other_name = LinkSettings {
        cluster_name: "beta".to_owned(),
        ..ours.clone()
    };
    let hmac = Protection::HmacSha256(ClusterKey(Zeroizing::new(vec![7; 32])));
    let other_suite = LinkSettings {
        protection: hmac,
        ..ours.clone()
    };
    let cleartext = LinkSettings {
        protection: Protection::Cleartext,
        ..ours.clone()
    };
    let tag = |name: &str| ClusterSecret::new(&Protection::Cleartext, name).tag();
    let aes = crate::crypto::Suite::Aes256Gcm;
    let highest = world.host(1).links.peers[0]
        .session
        .opener
        .as_ref()
        .unwrap()
        .highest();
    let mut expected = Drops::default();

    let cases: Vec<Case> = vec![
        (
            "nothing",
            home(2),
            vec![],
            HeaderError::TooShort { have: 0 }.into(),
            |d| &mut d.too_short,
        ),
        (
            "half",
            home(2),
            good[..40].to_vec(),
            HeaderError::TooShort { have: 40 }.into(),
            |d| &mut d.too_short,
        ),
        (
            "noise",
            home(2),
            vec![0xff; 72],
            HeaderError::Version { version: 15 }.into(),
            |d| &mut d.header,
        ),
        (
            "another cluster",
            home(2),
            forge(&other_name, outsider, Class::Link, &hello()),
            DatagramError::OtherCluster {
                ours: tag("alpha"),
                theirs: tag("beta"),
            },
            |d| &mut d.other_cluster,
        ),
        (
            "another suite",
            home(2),
            forge(&other_suite, outsider, Class::Link, &hello()),
            DatagramError::OtherSuite {
                node: two,
                ours: aes,
                theirs: other_suite.protection.suite(),
            },
            |d| &mut d.other_suite,
        ),
        (
            "no protection",
            home(2),
            forge(&cleartext, outsider, Class::Link, &hello()),
            DatagramError::OtherSuite {
                node: two,
                ours: aes,
                theirs: cleartext.protection.suite(),
            },
            |d| &mut d.other_suite,
        ),
        (
            "name of the key",
            home(2),
            with(5, 1),
            DatagramError::OtherKey { node: two },
            |d| &mut d.other_key,
        ),
        (
            "unknown node",
            home(2),
            with(11, 9),
            DatagramError::UnknownSender { node: node(9) },
            |d| &mut d.unknown_sender,
        ),
        (
            "another address",
            home(3),
            forge_without_key(outsider, &hello()),
            DatagramError::UnlistedSource {
                node: two,
                source_address: home(3),
            },
            |d| &mut d.unlisted_source,
        ),
        (
            "unproven",
            home(2),
            forge(&ours, outsider, Class::Frame, b"data"),
            DatagramError::Unproven { node: two },
            |d| &mut d.unproven,
        ),
        (
            "length",
            home(2),
            forge(&ours, outsider, Class::Link, &[1; 43]),
            DatagramError::LinkFrame {
                node: two,
                cause: LinkFrameError::Length { have: 43 },
            },
            |d| &mut d.link_frame,
        ),
        (
            "kind",
            home(2),
            forge(&ours, outsider, Class::Link, &[10; 44]),
            DatagramError::LinkFrame {
                node: two,
                cause: LinkFrameError::Kind { kind: 10 },
            },
            |d| &mut d.link_frame,
        ),
        (
            "another key",
            home(2),
            forge_without_key(outsider, &hello()),
            DatagramError::Open {
                node: two,
                cause: OpenError::Forged,
            },
            |d| &mut d.forged,
        ),
        (
            "the cluster key, but no sender key",
            home(2),
            {
                let mut datagram = forge(&ours, member(2, 2), Class::Frame, b"data");
                datagram[27] = 200;
                datagram
            },
            DatagramError::Open {
                node: two,
                cause: OpenError::Forged,
            },
            |d| &mut d.forged,
        ),
        (
            "too far ahead",
            home(2),
            {
                let mut datagram = forge(&ours, member(2, 2), Class::Frame, b"data");
                datagram[20] = 1;
                datagram
            },
            DatagramError::Open {
                node: two,
                cause: ReplayError::FarAhead {
                    number: 1 << 56,
                    highest,
                }
                .into(),
            },
            |d| &mut d.far_ahead,
        ),
        (
            "too old",
            home(2),
            forge(&ours, member(2, 2), Class::Frame, b"data"),
            DatagramError::Open {
                node: two,
                cause: ReplayError::TooOld { number: 0, highest }.into(),
            },
            |d| &mut d.too_old,
        ),
        (
            "stale",
            home(2),
            forge(
                &ours,
                outsider,
                Class::Link,
                &LinkFrame {
                    kind: Kind::Pong(Echo {
                        session: BootId(1),
                        challenge: Challenge(0),
                    }),
                    avoided: 0,
                    versions: Versions::OURS,
                    challenge: Challenge(5),
                    tally: Tally::default(),
                    sender_key: 2,
                }
                .encode(),
            ),
            DatagramError::Stale { node: two },
            |d| &mut d.stale,
        ),
    ];
    for (name, source, datagram, reason, counter) in cases {
        assert_eq!(
            drop_at(&mut world, source, &datagram),
            (reason, 0),
            "{name}"
        );
        *counter(&mut expected) += 1;
        assert_eq!(world.host(1).links.stats().dropped, expected, "{name}");
    }
    assert_eq!(world.host(1).links.stats().dropped.total(), 17);
    assert_eq!(world.host(1).session_of(2), Some(BootId(2)));
}

#[test]
fn a_flood_with_a_peers_address_costs_no_attempts_and_does_not_hurt_the_peer() {
    let mut world = World::together(2);
    let now = world.now;
    for boot in 0..10_000 {
        let mut datagram = forge_without_key(member(2, 1_000 + boot), &hello());
        let host = world.host(1);
        assert!(
            host.links
                .handle_datagram(now, home(2).into(), &mut datagram)
                .is_err()
        );
        assert!(host.links.transmits().is_empty());
    }
    let dropped = world.host(1).links.stats().dropped;
    assert_eq!((dropped.forged, dropped.limited), (10_000, 0));
    world.send(2, Destination::All, b"unharmed");
    world.run(LATENCY);
    assert_eq!(world.host(1).frames, [(member(2, 2), b"unharmed".to_vec())]);
}

#[test]
fn a_flood_from_nowhere_is_hardly_looked_at() {
    let mut world = World::together(2);
    let now = world.now;
    // The worst case: authentic hellos, recorded long ago, now from many addresses.
    let recorded = forge(&settings(2, 2), member(2, 77), Class::Link, &hello());
    let mut answers = 0;
    for port in 1..10_000 {
        let source = SocketAddr::new(home(9).ip(), port);
        let host = world.host(1);
        assert!(
            host.links
                .handle_datagram(now, source.into(), &mut recorded.clone())
                .is_err()
        );
        answers += outgoing(&mut host.links, home(1)).len();
    }
    assert_eq!(answers, 100);
    assert_eq!(world.host(1).take_events(), []);
}

#[test]
fn one_node_with_a_wrong_key_stays_alone_and_does_not_disturb() {
    let mut world = World::together(2);
    for id in 1..=2_u32 {
        world.kill(u64::from(id));
        world.start(id, 3, u64::from(id) * 10);
    }
    let wrong = LinkSettings {
        protection: protection(8),
        ..settings(3, 3)
    };
    world.start_with(wrong, 3, home(3));
    world.run(ms(3_000));
    assert_eq!(world.host(3).events, []);
    for boot in [10, 20] {
        assert_eq!(world.host(boot).take_events().len(), 1);
        assert!(world.host(boot).links.stats().dropped.other_key > 20);
    }
}

/// Any link frame that a node with the key could send.
fn any_link_frame() -> impl Strategy<Value = LinkFrame> {
    // Most sessions and challenges are valid.
    let now = 3_600_060_000_000_u64;
    let session = prop_oneof![Just(1_u64), any::<u64>()];
    let echo = (
        session,
        prop_oneof![now - 100_000_000..now + 10, any::<u64>()],
    )
        .prop_map(|(session, challenge)| Echo {
            session: BootId(session),
            challenge: Challenge(challenge),
        });
    let numbers = (any::<u8>(), any::<u64>(), any::<[u32; 3]>());
    (0..7, echo, numbers).prop_map(|(kind, echo, (avoided, challenge, tally))| LinkFrame {
        kind: match kind {
            0 => Kind::Hello,
            1 => Kind::Ping(echo),
            2 => Kind::Pong(echo),
            3 => Kind::Probe(echo),
            4 => Kind::KeyRequest,
            5 => Kind::KeyGrant(frame::RequestId {
                session: echo.session,
                ephemeral: echo.challenge.0,
            }),
            _ => Kind::Refused(echo),
        },
        avoided,
        versions: Versions::OURS,
        challenge: Challenge(challenge),
        tally: Tally {
            sent: tally[0],
            seen: tally[1],
            received: tally[2],
        },
        sender_key: tally[0],
    })
}

proptest! {
    #[test]
    fn any_bytes_are_dropped_without_an_answer(
        bytes in proptest::collection::vec(any::<u8>(), 0..120),
        from in 1..4u32,
    ) {
        let mut world = World::together(2);
        let now = world.now;
        let host = world.host(1);
        let mut bytes = bytes;
        prop_assert!(host.links.handle_datagram(now, home(from).into(), &mut bytes).is_err());
        prop_assert!(host.links.transmits().is_empty());
        prop_assert_eq!(host.links.stats().dropped.total(), 1);
    }

    #[test]
    fn whatever_a_member_says_is_survived(
        frames in proptest::collection::vec((any_link_frame(), 1..4u32, 0..3u64, 1..4u32, 0..40u64), 1..60),
    ) {
        // A malicious node with the key uses the numbers of all nodes, from any address, in several
        // incarnations.
        let mut world = World::together(2);
        let settings = settings(2, 2);
        let cluster = ClusterSecret::new(&settings.protection, &settings.cluster_name);
        let mut sealers: BTreeMap<Member, Sealer> = BTreeMap::new();
        for (frame, id, life, from, wait) in frames {
            world.now += ms(wait);
            let now = world.now;
            let sender = member(id, u64::from(id) + life * 100);
            let sealer = sealers.entry(sender).or_insert_with(|| sealer(&cluster, sender));
            let datagram = sealer.seal_alone(&cluster, Salt(0), Class::Link, None, &frame.encode());
            let host = world.host(1);
            host.links.handle_timeout(now);
            host.links.transmits().clear();
            host.handle(now, home(from), &datagram);
            let said = outgoing(&mut host.links, home(1));
            prop_assert!(said.len() <= 2, "{said:?}");
            prop_assert!(host.events.len() <= 2 * 60);
        }
    }
}

/// Nodes 2 and 3 are behind one router, which forwards a port to each and changes the source port
/// of their datagrams.
#[test]
fn nodes_that_share_an_address_are_accepted_from_any_port_and_answered_at_their_own() {
    let address = |id: u32| {
        if id == 3 {
            SocketAddr::new(home(2).ip(), 5415)
        } else {
            home(id)
        }
    };
    let mut world = World::new();
    // Node 3 even gets the port at which node 2 is listed.
    world.translated = vec![
        (address(2), SocketAddr::new(home(2).ip(), 40_000)),
        (address(3), address(2)),
    ];
    let start = |world: &mut World, id: u32, boot: u64| {
        let mut settings = settings(id, 3);
        settings
            .peers
            .iter_mut()
            .for_each(|peer| peer.addresses = address(peer.node.get()).into());
        world.start_with(settings, boot, address(id));
    };
    (1..=3).for_each(|id| start(&mut world, id, id.into()));
    world.run(ms(100));
    assert_eq!(
        [2, 3].map(|id| world.host(1).session_of(id)),
        [Some(BootId(2)), Some(BootId(3))]
    );

    world.kill(3);
    start(&mut world, 3, 33);
    world.run(ms(3_000));
    assert_eq!(
        [2, 3].map(|id| world.host(1).session_of(id)),
        [Some(BootId(2)), Some(BootId(33))]
    );
    assert!(
        world
            .captured
            .iter()
            .all(|packet| (1..=3).any(|id| packet.to == address(id)))
    );
}
