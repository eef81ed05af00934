//! Both implementations against published vectors, and against each other.

use super::{Aead, portable};
use crate::crypto::tests::hex;

/// Key, nonce, associated data, text, encrypted text and tag: cases 13, 14 and 16 of "The
/// Galois/Counter Mode of Operation" (McGrew and Viega 2005), appendix B.
const VECTORS: [[&str; 6]; 3] = [
    [
        "0000000000000000000000000000000000000000000000000000000000000000",
        "000000000000000000000000",
        "",
        "",
        "",
        "530f8afbc74536b9a963b4f1c4cb738b",
    ],
    [
        "0000000000000000000000000000000000000000000000000000000000000000",
        "000000000000000000000000",
        "",
        "00000000000000000000000000000000",
        "cea7403d4d606b6e074ec5d3baf39d18",
        "d0d1c8a799996bf0265b98b5d48ab919",
    ],
    [
        "feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308",
        "cafebabefacedbaddecaf888",
        "feedfacedeadbeeffeedfacedeadbeefabaddad2",
        "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525b16aedf5\
         aa0de657ba637b39",
        "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa8cb08e48590dbb3da7b08b1056828838c5f61e63\
         93ba7a0abcc9f662",
        "76fc6ece0f4e1768cddf8853bb2d551b",
    ],
];

fn check_vectors<A: Aead>() {
    for [key, nonce, associated, text, sealed, tag] in VECTORS.map(|vector| vector.map(hex)) {
        let cipher = A::new(key.first_chunk().unwrap());
        let nonce = *nonce.first_chunk().unwrap();
        let mut bytes = text.clone();
        let made = cipher.seal(nonce, &associated, &mut bytes);
        assert_eq!(
            (bytes.as_slice(), made.as_slice()),
            (sealed.as_slice(), tag.as_slice())
        );
        assert!(cipher.open(nonce, &associated, &mut bytes, &made));
        assert_eq!(bytes, text);
    }
}

#[test]
fn the_portable_cipher_is_aes_256_gcm() {
    check_vectors::<portable::Aes256Gcm>();
}

#[cfg(feature = "native-cipher")]
mod native {
    use proptest::prelude::*;

    use super::{
        super::{TAG_BYTES, native::Aes256Gcm},
        *,
    };

    #[test]
    fn the_native_cipher_is_aes_256_gcm() {
        check_vectors::<Aes256Gcm>();
    }

    #[test]
    fn a_wiped_key_is_gone() {
        let tag = |cipher: &Aes256Gcm| cipher.seal([0; 12], b"", &mut []).to_vec();
        let of_zeros = hex(VECTORS[0][5]);
        let mut cipher = Aes256Gcm::new(&[7; 32]);
        assert_ne!(tag(&cipher), of_zeros);
        cipher.wipe();
        assert_eq!(tag(&cipher), of_zeros);
    }

    /// Seals with one implementation and opens with the other one, which refuses the same with one
    /// bit changed. Returns the encrypted text and its tag.
    fn cross<S: Aead, O: Aead>(
        key: &[u8; 32],
        nonce: [u8; 12],
        associated: &[u8],
        text: &[u8],
        bit: usize,
    ) -> (Vec<u8>, [u8; TAG_BYTES]) {
        let (sealer, opener) = (S::new(key), O::new(key));
        let mut bytes = text.to_vec();
        let tag = sealer.seal(nonce, associated, &mut bytes);
        let sealed = bytes.clone();
        assert!(opener.open(nonce, associated, &mut bytes, &tag));
        assert_eq!(bytes, text);

        let mut changed = [associated, &sealed, &tag].concat();
        let bit = bit % (changed.len() * 8);
        changed[bit / 8] ^= 1 << (bit % 8);
        let (associated, rest) = changed.split_at_mut(associated.len());
        let (text, changed_tag) = rest.split_last_chunk_mut::<TAG_BYTES>().unwrap();
        assert!(
            !opener.open(nonce, associated, text, changed_tag),
            "bit {bit} was changed"
        );
        (sealed, tag)
    }

    proptest! {
        #[test]
        fn both_ciphers_write_the_same_bytes_and_open_them(
            key: [u8; 32],
            nonce: [u8; 12],
            associated in proptest::collection::vec(any::<u8>(), 0..80),
            // The assembler has code of its own for single blocks, for groups of them, and for the
            // rest.
            length in prop_oneof![0..300_usize, 1_300..1_500_usize, 0..9_000_usize],
            first: u8,
            bit: usize,
        ) {
            let text: Vec<u8> = (0..length).map(|at| (at % 251) as u8 ^ first).collect();
            let native = cross::<Aes256Gcm, portable::Aes256Gcm>(&key, nonce, &associated, &text, bit);
            let portable = cross::<portable::Aes256Gcm, Aes256Gcm>(&key, nonce, &associated, &text, bit);
            prop_assert!(native == portable, "{length} bytes");
        }
    }
}
