//! The cipher against published vectors.

use super::Aes256Gcm;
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

#[test]
fn the_cipher_is_aes_256_gcm() {
    for [key, nonce, associated, text, sealed, tag] in VECTORS.map(|vector| vector.map(hex)) {
        let cipher = Aes256Gcm::new(key.first_chunk().unwrap());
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
