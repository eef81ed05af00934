//! Tests of sealing and opening together.

mod speed;

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{noise::Key, *};
use crate::identity::BootId;

const HELLO: &[u8] = b"hello, ring";

const SALT: Salt = Salt(0xf0e0_d0c0_b0a0_9080);

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn sender() -> Member {
    Member {
        node: node(3),
        boot: BootId(0x0123_4567_89ab_cdef),
    }
}

fn key(first: u8) -> ClusterKey {
    ClusterKey(Zeroizing::new((first..first + 32).collect()))
}

fn suites() -> [Protection; 3] {
    [
        Protection::Aes256Gcm(key(0)),
        Protection::HmacSha256(key(0)),
        Protection::Cleartext,
    ]
}

fn cluster(protection: &Protection) -> ClusterSecret {
    ClusterSecret::new(protection, "alpha")
}

/// Sender keys 2 and 3, which consist of `byte` and of the byte after it.
fn keys(cluster: &ClusterSecret, byte: u8) -> SenderKeys {
    SenderKeys::new(
        cluster.suite(),
        2,
        [byte, byte + 1].map(|byte| Key::new([byte; 32])),
    )
}

pub(super) fn hex(digits: &str) -> Vec<u8> {
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

/// A sealer, and an opener at node 9 that accepts numbers above 0.
struct Pair {
    cluster: ClusterSecret,
    sealer: Sealer,
    opener: Opener,
}

impl Pair {
    fn new(protection: &Protection) -> Self {
        let cluster = cluster(protection);
        let mut sealer = Sealer::new(&cluster, sender(), keys(&cluster, 0x11));
        let opener = Opener::after(sender(), 0, Some(keys(&cluster, 0x11)));
        sealer.skip_to(1);
        Self {
            cluster,
            sealer,
            opener,
        }
    }

    fn seal(&mut self, to: Option<NodeId>) -> Vec<u8> {
        self.sealer
            .seal_alone(&self.cluster, SALT, Class::Frame, to, HELLO)
    }

    fn open(&mut self, datagram: &[u8]) -> Result<Vec<u8>, OpenError> {
        let mut datagram = datagram.to_vec();
        let sealed = Sealed::parse(&mut datagram).expect("a header");
        self.open_sealed(sealed)
    }

    fn open_sealed(&mut self, sealed: Sealed<'_>) -> Result<Vec<u8>, OpenError> {
        let frame = match sealed.header.class {
            Class::Frame => self.opener.open(sealed, node(9)),
            Class::Link => sealed.open_link(&self.cluster, node(9)),
        };
        frame.map(|frame| frame.to_vec())
    }
}

#[test]
fn datagrams_are_these_bytes() {
    // Computed from docs/internals/cryptography.md with other implementations of the ciphers:
    // cluster key 00..1f, cluster "alpha", sender key 11..11.
    let seal = |suite: usize, class, number| {
        let cluster = cluster(&suites()[suite]);
        let mut sealer = Sealer::new(&cluster, sender(), keys(&cluster, 0x11));
        sealer.skip_to(number);
        let datagram = sealer.seal_alone(&cluster, SALT, class, Some(node(9)), HELLO);
        [
            datagram[..Header::BYTES].to_vec(),
            datagram[Header::BYTES..].to_vec(),
        ]
    };
    let expected = [
        "2101474b01000002000000030123456789abcdef0000000004000007f0e0d0c0b0a09080",
        "b0aa26f3b06d39eda80c23d0425fdf877a12eee6b497a91d85cb53",
    ];
    assert_eq!(seal(0, Class::Frame, (1 << 26) + 7), expected.map(hex));
    let expected = [
        "2201474b01000002000000030123456789abcdef0000000000000000f0e0d0c0b0a09080",
        "68656c6c6f2c2072696e675652e59a57d7f5bfd2372e220853ad52",
    ];
    assert_eq!(seal(1, Class::Frame, 0), expected.map(hex));
    let expected = [
        "2100474b0195b597000000030123456789abcdef0000000000000000f0e0d0c0b0a09080",
        "42de77d189d8cff64fbbda302569ad6b08daed3568c4cb1bb8a756",
    ];
    assert_eq!(seal(0, Class::Link, 0), expected.map(hex));
    for class in [Class::Frame, Class::Link] {
        assert_eq!(seal(2, class, 0)[1], [HELLO, &[0; TAG_BYTES]].concat());
    }
}

#[test]
fn what_is_sealed_opens_once() {
    for protection in suites() {
        let mut pair = Pair::new(&protection);
        for to in [None, Some(node(9))] {
            let datagram = pair.seal(to);
            assert_eq!(datagram.len(), HELLO.len() + OVERHEAD_BYTES);
            assert_eq!(pair.open(&datagram).unwrap(), HELLO);
            let number = pair.opener.window.highest();
            assert_eq!(
                pair.open(&datagram),
                Err(OpenError::Replay(ReplayError::Seen { number }))
            );
        }
    }
}

#[test]
fn empty_and_largest_frames_survive() {
    for protection in suites() {
        for length in [0, 1, 15, 16, 17, 1_428, 65_463] {
            let mut pair = Pair::new(&protection);
            let frame: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let datagram = pair
                .sealer
                .seal_alone(&pair.cluster, SALT, Class::Frame, None, &frame);
            assert_eq!(datagram.len(), length + OVERHEAD_BYTES);
            assert_eq!(pair.open(&datagram).unwrap(), frame);
        }
    }
}

#[test]
fn only_the_aes_suite_hides_the_frame() {
    let hidden = suites().map(|protection| {
        let datagram = Pair::new(&protection).seal(None);
        !datagram.windows(HELLO.len()).any(|window| window == HELLO)
    });
    assert_eq!(hidden, [true, false, false]);
}

#[test]
fn truncation_at_every_length_is_noticed() {
    for protection in &suites()[..2] {
        let mut pair = Pair::new(protection);
        let datagram = pair.seal(Some(node(9)));
        for length in 0..datagram.len() {
            let mut cut = datagram[..length].to_vec();
            match Sealed::parse(&mut cut) {
                Err(error) => {
                    assert!(length < OVERHEAD_BYTES, "{length}");
                    assert_eq!(error, HeaderError::TooShort { have: length });
                }
                Ok(sealed) => {
                    assert_eq!(
                        pair.opener.open(sealed, node(9)),
                        Err(OpenError::Forged),
                        "{length}"
                    );
                }
            }
        }
        let longer: Vec<u8> = datagram.iter().copied().chain([0]).collect();
        assert_eq!(pair.open(&longer), Err(OpenError::Forged));
        assert_eq!(
            pair.open(&datagram).unwrap(),
            HELLO,
            "failures change nothing"
        );
    }
}

/// Each suite with a key, with each class of datagrams.
fn protected() -> impl Iterator<Item = (Pair, Class)> {
    [Class::Frame, Class::Link]
        .into_iter()
        .flat_map(|class| [0, 1].map(|suite| (Pair::new(&suites()[suite]), class)))
}

#[test]
fn each_single_flipped_bit_is_noticed() {
    for (mut pair, class) in protected() {
        let datagram = pair
            .sealer
            .seal_alone(&pair.cluster, SALT, class, None, HELLO);
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(sealed) = Sealed::parse(&mut flipped) {
                assert!(pair.open_sealed(sealed).is_err(), "bit {bit} of {class:?}");
            }
        }
        assert_eq!(
            pair.open(&datagram).unwrap(),
            HELLO,
            "failures change nothing"
        );
    }
}

#[test]
fn a_datagram_for_one_node_does_not_open_at_another() {
    for (mut pair, class) in protected() {
        let mut for_eight =
            pair.sealer
                .seal_alone(&pair.cluster, SALT, class, Some(node(8)), HELLO);
        assert_eq!(pair.open(&for_eight), Err(OpenError::Forged));
        // Marking it as a datagram for all does not help.
        for_eight[4] = 0;
        assert_eq!(pair.open(&for_eight), Err(OpenError::Forged));
    }
}

#[test]
fn other_keys_and_names_do_not_open_it() {
    for (mut pair, class) in protected() {
        let datagram = pair
            .sealer
            .seal_alone(&pair.cluster, SALT, class, None, HELLO);
        pair.opener.keys = Some(keys(&pair.cluster, 0x21));
        for other in [
            cluster(&Protection::Aes256Gcm(key(1))),
            ClusterSecret::new(&suites()[0], "beta"),
        ] {
            pair.cluster = other;
            assert_eq!(pair.open(&datagram), Err(OpenError::Forged));
        }
    }
}

#[test]
fn a_forged_far_number_does_not_move_the_window() {
    let mut pair = Pair::new(&suites()[0]);
    let first = pair.seal(None);
    let mut forged = first.clone();
    for ahead in [2, 70_000, 1 << 20, 1 << 26, u64::MAX] {
        forged[20..28].copy_from_slice(&u64::to_be_bytes(ahead));
        assert!(pair.open(&forged).is_err());
    }
    assert_eq!(pair.opener.window.highest(), 0);
    assert_eq!(pair.open(&first).unwrap(), HELLO);
}

#[test]
fn far_numbers_are_refused_before_a_key_is_derived() {
    let mut pair = Pair::new(&suites()[0]);
    // A look at the keys would give another error.
    pair.opener.keys = None;
    pair.sealer.skip_to((1 << 26) + 5);
    let far = pair.seal(None);
    let number = (1 << 26) + 5;
    assert_eq!(
        pair.open(&far),
        Err(OpenError::Replay(ReplayError::FarAhead {
            number,
            highest: 0
        }))
    );
}

#[test]
fn generations_change_under_loss_and_reordering() {
    for protection in suites() {
        let mut pair = Pair::new(&protection);
        let boundary = 1_u64 << 26;
        pair.opener.window = ReplayWindow::after(boundary - 1_000);
        pair.sealer.skip_to(boundary - 40);
        let datagrams: Vec<Vec<u8>> = (0..80).map(|_| pair.seal(None)).collect();
        // Every third datagram is lost. The others arrive around the boundary in blocks of seven,
        // each in reverse order.
        let arrived: Vec<usize> = (0..80).filter(|at| at % 3 != 0).collect();
        let order: Vec<usize> = arrived
            .chunks(7)
            .flat_map(|block| block.iter().rev().copied())
            .collect();
        for at in &order {
            assert_eq!(pair.open(&datagrams[*at]).unwrap(), HELLO, "{at}");
        }
        for at in &order {
            assert!(
                matches!(pair.open(&datagrams[*at]), Err(OpenError::Replay(_))),
                "{at}"
            );
        }
        // A datagram from before the boundary still opens long after it.
        assert_eq!(pair.open(&datagrams[0]).unwrap(), HELLO);
        // The generation after the next one uses the slot of the first one.
        for generation in 2..5 {
            let number = generation * boundary + 1;
            pair.opener = Opener {
                window: ReplayWindow::after(number - 1),
                ..pair.opener
            };
            pair.sealer.skip_to(number);
            let datagram = pair.seal(None);
            assert_eq!(pair.open(&datagram).unwrap(), HELLO);
        }
    }
}

#[test]
fn no_key_and_nonce_repeat() {
    // Across sender keys, generations and recipients. The nonce is the one that the cipher
    // receives.
    let mut seen = BTreeSet::new();
    for byte in [0x11, 0x21, 0x31] {
        let mut pair = Pair::new(&suites()[0]);
        pair.sealer.keys = keys(&pair.cluster, byte);
        for start in [1, (1 << 26) - 10, (2 << 26) - 10] {
            pair.sealer.skip_to(start);
            for turn in 0..20 {
                let mut datagram = pair.seal((turn % 2 == 0).then(|| node(9)));
                let number = Sealed::parse(&mut datagram).unwrap().header.number;
                let material = sender_keys::material(&Key::new([byte; 32]), number >> 26);
                let nonce = aes_gcm::AesGcmCipher::new(&material).nonce(number, SALT);
                assert!(
                    seen.insert((material[..32].to_vec(), nonce)),
                    "key {byte} packet {number}"
                );
            }
        }
    }
    assert_eq!(seen.len(), 3 * 3 * 20);
}

#[test]
fn link_frames_of_other_incarnations_numbers_and_salts_have_other_key_streams() {
    let cluster = cluster(&suites()[0]);
    let stream = |boot, number, salt| {
        let mut sealer = Sealer::new(
            &cluster,
            Member {
                boot: BootId(boot),
                ..sender()
            },
            keys(&cluster, 1),
        );
        sealer.skip_to(number);
        sealer.seal_alone(&cluster, Salt(salt), Class::Link, None, &[0; 16])[Header::BYTES..][..16]
            .to_vec()
    };
    assert_eq!(
        BTreeSet::from([
            stream(1, 1, 1),
            stream(2, 1, 1),
            stream(1, 2, 1),
            stream(1, 1, 2)
        ])
        .len(),
        4
    );
}

#[test]
fn a_session_survives_the_switch_to_the_next_key_under_reordering() {
    for protection in &suites()[..2] {
        let mut pair = Pair::new(protection);
        pair.sealer.skip_to((1 << 26) - 20);
        pair.opener.window = ReplayWindow::after((1 << 26) - 100);
        let mut datagrams: Vec<_> = (0..30).map(|_| pair.seal(None)).collect();
        pair.sealer.keys.advance(Key::new([0x13; 32]));
        datagrams.extend((0..30).map(|_| pair.seal(None)));
        // In blocks of seven, each in reverse order. One block contains the change.
        for datagram in datagrams.chunks(7).flat_map(|block| block.iter().rev()) {
            assert_eq!(pair.open(datagram).unwrap(), HELLO);
        }
        for datagram in &datagrams {
            assert!(
                matches!(pair.open(datagram), Err(OpenError::Replay(_))),
                "the replay window has survived"
            );
        }
        pair.sealer.keys.advance(Key::new([0x14; 32]));
        let datagram = pair.seal(None);
        assert_eq!(pair.open(&datagram), Err(OpenError::UnknownKey));
    }
}

#[test]
fn a_batch_has_no_gaps_and_its_room_is_reused() {
    let mut pair = Pair::new(&suites()[0]);
    let mut batch = SealBuffer::default();
    let first = batch.lay_out(Class::Frame, None, HELLO);
    let second = batch.lay_out(Class::Link, Some(node(9)), HELLO);
    assert_eq!(
        (first.start, first.end, second.end),
        (0, second.start, 2 * (HELLO.len() + OVERHEAD_BYTES))
    );
    pair.sealer.seal(SALT, &mut batch, |_| &pair.cluster);
    // What follows in the same batch may get another salt, and leaves the rest as it is.
    let before = batch.bytes().to_vec();
    let third = batch.lay_out(Class::Frame, None, HELLO);
    pair.sealer.seal(Salt(1), &mut batch, |_| &pair.cluster);
    assert_eq!(batch.bytes()[..second.end], before);
    for range in [first, second, third] {
        let datagram = batch.bytes()[range].to_vec();
        assert_eq!(pair.open(&datagram).unwrap(), HELLO);
    }
    let (range, room) = (batch.bytes().as_ptr(), batch.bytes.capacity());
    batch.clear();
    batch.lay_out(Class::Frame, None, HELLO);
    pair.sealer.seal(SALT, &mut batch, |_| &pair.cluster);
    assert_eq!(
        (batch.bytes().as_ptr(), batch.bytes.capacity()),
        (range, room)
    );
}

#[test]
#[should_panic(expected = "sealed before they are read")]
fn nothing_is_read_in_clear() {
    let mut batch = SealBuffer::default();
    batch.lay_out(Class::Frame, None, HELLO);
    batch.bytes();
}

/// Two datagrams with one number, as a node and its clone seal them.
fn twins(salts: [u64; 2], frames: [&[u8]; 2]) -> [Vec<u8>; 2] {
    let cluster = cluster(&suites()[0]);
    let mut twins = [0, 1].map(|_| Sealer::new(&cluster, sender(), keys(&cluster, 1)));
    [0, 1].map(|twin| {
        twins[twin].seal_alone(
            &cluster,
            Salt(salts[twin]),
            Class::Frame,
            None,
            frames[twin],
        )
    })
}

#[test]
fn a_memory_that_is_set_back_uses_no_nonce_twice() {
    // If both datagrams had one nonce, known text in one would show the text of the other.
    let (known, secret) = ([0; 64], [0x5a; 64]);
    let shown = |[one, other]: [Vec<u8>; 2]| {
        let text = Header::BYTES..Header::BYTES + 64;
        let both = one[text.clone()].iter().zip(&other[text]);
        both.filter(|(one, other)| *one ^ *other == 0x5a).count()
    };
    assert!(shown(twins([1, 2], [&known, &secret])) < 8);
    assert_eq!(
        shown(twins([1, 1], [&known, &secret])),
        64,
        "this is what the salt prevents"
    );
    // A clone that already has the salt has the whole batch, and seals the same bytes again.
    let [one, other] = twins([1, 1], [&secret, &secret]);
    assert_eq!(one, other);
}

proptest! {
    #[test]
    fn any_bytes_are_refused_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let mut pair = Pair::new(&suites()[0]);
        let mut bytes = bytes;
        if let Ok(sealed) = Sealed::parse(&mut bytes) {
            prop_assert!(pair.open_sealed(sealed).is_err());
        }
    }

    #[test]
    fn any_frame_behind_a_right_header_is_refused(
        text in proptest::collection::vec(any::<u8>(), 16..200),
        number in 0..100u64,
        addressed: bool,
    ) {
        for protection in &suites()[..2] {
            let mut pair = Pair::new(protection);
            let mut datagram = pair.seal(addressed.then(|| node(9)))[..Header::BYTES].to_vec();
            datagram[20..28].copy_from_slice(&number.to_be_bytes());
            datagram.extend_from_slice(&text);
            prop_assert!(pair.open(&datagram).is_err());
        }
    }

    #[test]
    fn each_opens_exactly_once_in_any_order(
        order in Just((0..40usize).collect::<Vec<_>>()).prop_shuffle(),
        again in Just((0..40usize).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let mut pair = Pair::new(&suites()[0]);
        let datagrams: Vec<Vec<u8>> = (0..40).map(|_| pair.seal(None)).collect();
        for at in order {
            prop_assert!(pair.open(&datagrams[at]).is_ok());
        }
        for at in again {
            prop_assert!(pair.open(&datagrams[at]).is_err());
        }
    }
}
