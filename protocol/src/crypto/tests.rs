//! Tests of sealing and opening together.

mod speed;

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::identity::BootId;

const HELLO: &[u8] = b"hello, ring";

const SALT: Salt = Salt(0xf0e0_d0c0_b0a0_9080);

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn sender() -> Member {
    Member { node: node(3), boot: BootId(0x0123_4567_89ab_cdef) }
}

fn key(first: u8) -> ClusterKey {
    ClusterKey(Zeroizing::new((first..first + 32).collect()))
}

fn suites() -> [Protection; 3] {
    [Protection::Aes256Gcm(key(0)), Protection::HmacSha256(key(0)), Protection::Cleartext]
}

fn cluster(protection: &Protection) -> ClusterSecret {
    ClusterSecret::new(protection, "alpha")
}

pub(super) fn hex(digits: &str) -> Vec<u8> {
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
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
        let mut sealer = Sealer::new(&cluster, sender());
        let opener = Opener::after(&cluster, sender(), 0);
        sealer.skip_to(1);
        Self { cluster, sealer, opener }
    }

    fn seal(&mut self, to: Option<NodeId>) -> Vec<u8> {
        self.sealer.seal_alone(SALT, Class::Frame, to, HELLO)
    }

    fn open(&mut self, datagram: &[u8]) -> Result<Vec<u8>, OpenError> {
        let mut datagram = datagram.to_vec();
        let sealed = Sealed::parse(&mut datagram).expect("a header");
        self.opener.open(sealed, node(9)).map(|frame| frame.to_vec())
    }
}

#[test]
fn keys_are_derived_as_documented() {
    // Computed with an HMAC-SHA256 of another implementation.
    let secret = |protection| cluster(&protection).session(sender());
    let aes = secret(Protection::Aes256Gcm(key(0)));
    assert_eq!(
        aes.material(0).as_slice(),
        hex("68451a21df525c6a5bb3ef12d40d38b77f89ddd1e86b0bd347d7704c7a61a6935ebf5bc0a457cf48deb88cfb")
    );
    assert_eq!(
        aes.material(1).as_slice(),
        hex("75a48eb7201bfa6edfd3f4a77b49b4cb6dced2196e36363c2873035ac33cbf1e100d31540619392ca4f0a746")
    );
    let hmac = secret(Protection::HmacSha256(key(0)));
    assert_eq!(
        hmac.material(0).as_slice(),
        hex("9f1378e7b5f7e84aaedcc9eb66e5fe03519a1003258c0732b00885491d299e1b5700ba6dfa3333b783c3e537")
    );
}

#[test]
fn datagrams_are_these_bytes() {
    // Computed with AES, GHASH and HMAC of other implementations: key 00..1f, cluster "alpha", node 3.
    let mut aes = Sealer::new(&cluster(&Protection::Aes256Gcm(key(0))), sender());
    aes.skip_to((1 << 26) + 7);
    let datagram = aes.seal_alone(SALT, Class::Frame, Some(node(9)), HELLO);
    let header = "2101474b95010000000000030123456789abcdef0000000004000007f0e0d0c0b0a09080";
    assert_eq!(
        datagram,
        hex(&format!("{header}{}{}", "dff22a1e955f6c8ef40cdb", "fdca0c45800379ba5fb23b7a63c0fceb"))
    );

    let mut hmac = Sealer::new(&cluster(&Protection::HmacSha256(key(0))), sender());
    let datagram = hmac.seal_alone(SALT, Class::Frame, Some(node(9)), HELLO);
    let header = "2201474b95010000000000030123456789abcdef0000000000000000f0e0d0c0b0a09080";
    assert_eq!(datagram[..36], hex(header));
    assert_eq!(&datagram[36..47], HELLO);
    assert_eq!(datagram[47..], hex("c88e7dbaa3b18de64f1ba537428de77a"));

    let mut cleartext = Sealer::new(&cluster(&Protection::Cleartext), sender());
    let datagram = cleartext.seal_alone(SALT, Class::Link, None, HELLO);
    // The header MAC of a link frame is there without a key, too, but then everybody can make it.
    let header = "2000474b0000aa1d000000030123456789abcdef0000000000000000f0e0d0c0b0a09080";
    assert_eq!(datagram[..36], hex(header));
    assert_eq!(&datagram[36..47], HELLO);
    assert_eq!(datagram[47..], [0; 16]);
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
            assert_eq!(pair.open(&datagram), Err(OpenError::Replay(ReplayError::Seen { number })));
        }
    }
}

#[test]
fn empty_and_largest_frames_survive() {
    for protection in suites() {
        for length in [0, 1, 15, 16, 17, 1_428, 65_463] {
            let mut pair = Pair::new(&protection);
            let frame: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let datagram = pair.sealer.seal_alone(SALT, Class::Frame, None, &frame);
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
                    assert_eq!(pair.opener.open(sealed, node(9)), Err(OpenError::Forged), "{length}");
                }
            }
        }
        let longer: Vec<u8> = datagram.iter().copied().chain([0]).collect();
        assert_eq!(pair.open(&longer), Err(OpenError::Forged));
        assert_eq!(pair.open(&datagram).unwrap(), HELLO, "failures change nothing");
    }
}

#[test]
fn each_single_flipped_bit_is_noticed() {
    for protection in &suites()[..2] {
        let mut pair = Pair::new(protection);
        let datagram = pair.seal(None);
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let opened = match Sealed::parse(&mut flipped) {
                Err(_) => continue,
                Ok(sealed) => pair.opener.open(sealed, node(9)).map(|frame| frame.to_vec()),
            };
            assert!(opened.is_err(), "bit {bit} of {protection:?}");
        }
        assert_eq!(pair.open(&datagram).unwrap(), HELLO, "failures change nothing");
    }
}

#[test]
fn a_datagram_for_one_node_does_not_open_at_another() {
    for protection in &suites()[..2] {
        let mut pair = Pair::new(protection);
        let mut for_eight = pair.seal(Some(node(8)));
        assert_eq!(pair.open(&for_eight), Err(OpenError::Forged));
        // Marking it as a datagram for all does not help.
        for_eight[5] = 0;
        assert_eq!(pair.open(&for_eight), Err(OpenError::Forged));
    }
}

#[test]
fn other_keys_names_sessions_and_suites_do_not_open_it() {
    for (protection, other_key) in [
        (Protection::Aes256Gcm(key(0)), Protection::Aes256Gcm(key(1))),
        (Protection::HmacSha256(key(0)), Protection::HmacSha256(key(1))),
    ] {
        let datagram = Pair::new(&protection).seal(None);
        let alone = |secret: &ClusterSecret| {
            let mut datagram = datagram.clone();
            let sealed = Sealed::parse(&mut datagram).unwrap();
            sealed.open_once(secret, node(9)).map(|frame| frame.to_vec())
        };
        assert_eq!(alone(&cluster(&protection)).unwrap(), HELLO);
        assert_eq!(alone(&cluster(&other_key)), Err(OpenError::Forged));
        assert_eq!(alone(&ClusterSecret::new(&protection, "beta")), Err(OpenError::Forged));
        for other in suites().iter().filter(|other| other.suite() != protection.suite()) {
            assert_eq!(alone(&cluster(other)), Err(OpenError::Forged));
        }
        for other in [Member { node: node(4), ..sender() }, Member { boot: BootId(7), ..sender() }] {
            let mut datagram = datagram.clone();
            let sealed = Sealed::parse(&mut datagram).unwrap();
            let mut opener = Opener::after(&cluster(&protection), other, 0);
            assert_eq!(opener.open(sealed, node(9)), Err(OpenError::Forged));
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
    pair.sealer.skip_to((1 << 26) + 5);
    let far = pair.seal(None);
    let number = (1 << 26) + 5;
    assert_eq!(pair.open(&far), Err(OpenError::Replay(ReplayError::FarAhead { number, highest: 0 })));
    assert!(pair.opener.keys.ciphers.iter().all(Option::is_none));
}

#[test]
fn generations_change_under_loss_and_reordering() {
    for protection in suites() {
        let mut pair = Pair::new(&protection);
        let boundary = 1_u64 << 26;
        pair.opener = Opener::after(&pair.cluster, sender(), boundary - 1_000);
        pair.sealer.skip_to(boundary - 40);
        let datagrams: Vec<Vec<u8>> = (0..80).map(|_| pair.seal(None)).collect();
        // Every third datagram is lost. The others arrive around the boundary in blocks of seven, each in reverse
        // order.
        let arrived: Vec<usize> = (0..80).filter(|at| at % 3 != 0).collect();
        let order: Vec<usize> = arrived.chunks(7).flat_map(|block| block.iter().rev().copied()).collect();
        for at in &order {
            assert_eq!(pair.open(&datagrams[*at]).unwrap(), HELLO, "{at}");
        }
        for at in &order {
            assert!(matches!(pair.open(&datagrams[*at]), Err(OpenError::Replay(_))), "{at}");
        }
        // A datagram from before the boundary still opens long after it.
        assert_eq!(pair.open(&datagrams[0]).unwrap(), HELLO);
        // The generation after the next one uses the slot of the first one.
        for generation in 2..5 {
            let number = generation * boundary + 1;
            pair.opener = Opener { window: ReplayWindow::after(number - 1), ..pair.opener };
            pair.sealer.skip_to(number);
            let datagram = pair.seal(None);
            assert_eq!(pair.open(&datagram).unwrap(), HELLO);
        }
    }
}

#[test]
fn no_key_and_nonce_repeat() {
    // Across senders, incarnations, generations and recipients. The nonce is the one that the cipher receives.
    let cluster = cluster(&suites()[0]);
    let mut seen = BTreeSet::new();
    for id in 1..4 {
        for boot in 0..3 {
            let member = Member { node: node(id), boot: BootId(boot) };
            let secret = cluster.session(member);
            let mut sealer = Sealer::new(&cluster, member);
            for start in [0, (1 << 26) - 10, (2 << 26) - 10] {
                sealer.skip_to(start);
                for turn in 0..20 {
                    let to = (turn % 2 == 0).then(|| node(9));
                    let mut datagram = sealer.seal_alone(SALT, Class::Frame, to, HELLO);
                    let number = Sealed::parse(&mut datagram).unwrap().header.number;
                    let material = secret.material(number >> 26);
                    let nonce = aes_gcm::AesGcmCipher::new(&material).nonce(number, SALT);
                    assert!(seen.insert((material[..32].to_vec(), nonce)), "{member} packet {number}");
                }
            }
        }
    }
    assert_eq!(seen.len(), 3 * 3 * 3 * 20);
}

#[test]
fn no_key_and_nonce_repeat_when_the_cluster_key_changes_and_changes_back() {
    let secrets = [0, 1].map(|first| cluster(&Protection::Aes256Gcm(key(first))));
    let mut sealer = Sealer::new(&secrets[0], sender());
    let mut seen = BTreeSet::new();
    for turn in 0..6 {
        let secret = &secrets[turn % 2];
        sealer.change_key(secret);
        for _ in 0..20 {
            let mut datagram = sealer.seal_alone(SALT, Class::Frame, None, HELLO);
            let sealed = Sealed::parse(&mut datagram).unwrap();
            let number = sealed.header.number;
            let material = secret.session(sender()).material(number >> 26);
            let nonce = aes_gcm::AesGcmCipher::new(&material).nonce(number, SALT);
            assert!(seen.insert((material[..32].to_vec(), nonce)), "packet {number}");
            assert_eq!(sealed.open_once(secret, node(9)).unwrap(), HELLO);
        }
    }
}

/// The secrets of a cluster before and after a change from `key(0)` to `key(new)`, for each suite with a key.
fn changes(new: u8) -> [[ClusterSecret; 2]; 2] {
    let suites: [fn(ClusterKey) -> Protection; 2] = [Protection::Aes256Gcm, Protection::HmacSha256];
    suites.map(|suite| [0, new].map(|first| cluster(&suite(key(first)))))
}

/// `key` of this number has the same epoch as `key(0)`, by chance.
const SAME_EPOCH: u8 = 62;

#[test]
fn a_session_survives_a_change_of_the_cluster_key_under_reordering() {
    for [before, after] in changes(1) {
        let mut sealer = Sealer::new(&before, sender());
        let mut opener = Opener::after(&before, sender(), 0);
        sealer.skip_to((1 << 26) - 20);
        opener.window = ReplayWindow::after((1 << 26) - 100);
        opener.expect_change(&before, &after);
        let mut datagrams = Vec::new();
        for number in 0..60 {
            if number == 30 {
                sealer.change_key(&after);
            }
            datagrams.push(sealer.seal_alone(SALT, Class::Frame, None, HELLO));
        }
        // In blocks of seven, each in reverse order. One block contains the change.
        for block in datagrams.chunks(7) {
            for datagram in block.iter().rev() {
                let mut datagram = datagram.clone();
                assert_eq!(opener.open(Sealed::parse(&mut datagram).unwrap(), node(9)).unwrap(), HELLO);
            }
        }
        assert_eq!(opener.cluster_key(), after.fingerprint());
        for datagram in &mut datagrams {
            let again = opener.open(Sealed::parse(datagram).unwrap(), node(9));
            assert!(matches!(again, Err(OpenError::Replay(_))), "the replay window has survived: {again:?}");
        }
    }
}

#[test]
fn the_former_cluster_key_cannot_continue_a_session() {
    for [before, after] in changes(1) {
        let mut opener = Opener::after(&before, sender(), 0);
        opener.expect_change(&before, &after);
        let open = |opener: &mut Opener, secret: &ClusterSecret, number| {
            let mut sealer = Sealer::new(secret, sender());
            sealer.skip_to(number);
            let mut datagram = sealer.seal_alone(SALT, Class::Frame, None, HELLO);
            let sealed = Sealed::parse(&mut datagram).unwrap();
            opener.open(sealed, node(9)).map(|frame| frame.to_vec())
        };
        assert_eq!(open(&mut opener, &before, 5).unwrap(), HELLO);
        assert_eq!(open(&mut opener, &after, 10).unwrap(), HELLO);
        assert_eq!(open(&mut opener, &before, 11), Err(OpenError::Forged));
        assert_eq!(open(&mut opener, &before, 9).unwrap(), HELLO, "it was late");
        opener.end_change();
        assert_eq!(open(&mut opener, &before, 8), Err(OpenError::Forged));
        assert_eq!(open(&mut opener, &after, 12).unwrap(), HELLO);
    }
}

#[test]
fn two_cluster_keys_with_the_same_byte_in_headers_are_told_apart() {
    for [before, after] in changes(SAME_EPOCH) {
        assert_eq!(before.epoch(), after.epoch());
        let mut sealer = Sealer::new(&before, sender());
        let mut opener = Opener::after(&before, sender(), 0);
        sealer.skip_to(1);
        opener.expect_change(&before, &after);
        for secret in [&before, &after] {
            sealer.change_key(secret);
            let mut datagram = sealer.seal_alone(SALT, Class::Frame, None, HELLO);
            assert_eq!(opener.open(Sealed::parse(&mut datagram).unwrap(), node(9)).unwrap(), HELLO);
            assert_eq!(opener.cluster_key(), secret.fingerprint());
        }
    }
}

#[test]
fn a_batch_has_no_gaps_and_its_room_is_reused() {
    let mut pair = Pair::new(&suites()[0]);
    let mut batch = SealBuffer::default();
    let first = batch.lay_out(Class::Frame, None, HELLO);
    let second = batch.lay_out(Class::Link, Some(node(9)), HELLO);
    assert_eq!((first.start, first.end, second.end), (0, second.start, 2 * (HELLO.len() + OVERHEAD_BYTES)));
    pair.sealer.seal(SALT, &mut batch);
    // What follows in the same batch may get another salt, and leaves the rest as it is.
    let before = batch.bytes().to_vec();
    let third = batch.lay_out(Class::Frame, None, HELLO);
    pair.sealer.seal(Salt(1), &mut batch);
    assert_eq!(batch.bytes()[..second.end], before);
    for range in [first, second, third] {
        let datagram = batch.bytes()[range].to_vec();
        assert_eq!(pair.open(&datagram).unwrap(), HELLO);
    }
    let (range, room) = (batch.bytes().as_ptr(), batch.bytes.capacity());
    batch.clear();
    batch.lay_out(Class::Frame, None, HELLO);
    pair.sealer.seal(SALT, &mut batch);
    assert_eq!((batch.bytes().as_ptr(), batch.bytes.capacity()), (range, room));
}

#[test]
#[should_panic(expected = "sealed before they are read")]
fn nothing_is_read_in_clear() {
    let mut batch = SealBuffer::default();
    batch.lay_out(Class::Frame, None, HELLO);
    batch.bytes();
}

#[test]
fn a_key_changes_between_laying_out_and_sealing() {
    let secrets = [0, 1].map(|first| cluster(&Protection::Aes256Gcm(key(first))));
    let mut sealer = Sealer::new(&secrets[0], sender());
    let mut batch = SealBuffer::default();
    batch.lay_out(Class::Frame, None, HELLO);
    sealer.change_key(&secrets[1]);
    sealer.seal(SALT, &mut batch);
    let mut datagram = batch.bytes().to_vec();
    assert_eq!(Sealed::parse(&mut datagram).unwrap().open_once(&secrets[1], node(9)).unwrap(), HELLO);
}

/// Two datagrams with one number, as a node and its clone seal them.
fn twins(salts: [u64; 2], frames: [&[u8]; 2]) -> [Vec<u8>; 2] {
    let cluster = cluster(&suites()[0]);
    let mut twins = [0, 1].map(|_| Sealer::new(&cluster, sender()));
    [0, 1].map(|twin| twins[twin].seal_alone(Salt(salts[twin]), Class::Frame, None, frames[twin]))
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
    assert_eq!(shown(twins([1, 1], [&known, &secret])), 64, "this is what the salt prevents");
    // A clone that already has the salt has the whole batch, and seals the same bytes again.
    let [one, other] = twins([1, 1], [&secret, &secret]);
    assert_eq!(one, other);
}

#[test]
fn a_header_mac_belongs_to_one_key_and_one_header() {
    let ours = cluster(&suites()[0]);
    let good = Sealer::new(&ours, sender()).seal_alone(SALT, Class::Link, None, HELLO);
    let has_mac = |datagram: &[u8], secret: &ClusterSecret| {
        Sealed::parse(&mut datagram.to_vec()).unwrap().has_header_mac(secret)
    };
    assert!(has_mac(&good, &ours));
    assert!(!has_mac(&good, &cluster(&Protection::Aes256Gcm(key(1)))));
    assert!(!has_mac(&good, &ClusterSecret::new(&suites()[0], "beta")));
    // Epoch, sender, session, number and salt.
    for at in [4, 11, 12, 19, 20, 27, 28, 35] {
        let mut changed = good.clone();
        changed[at] ^= 1;
        assert!(!has_mac(&changed, &ours), "byte {at}");
    }
    let header = Sealed::parse(&mut good.clone()).unwrap().header;
    assert!(ours.sign().is_on(&header));
    assert!(!cluster(&Protection::Aes256Gcm(key(SAME_EPOCH))).sign().is_on(&header));
}

proptest! {
    #[test]
    fn any_bytes_are_refused_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let cluster = cluster(&suites()[0]);
        let mut opener = Opener::after(&cluster, sender(), 0);
        let mut bytes = bytes;
        if let Ok(sealed) = Sealed::parse(&mut bytes) {
            prop_assert!(opener.open(sealed, node(9)).is_err());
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
