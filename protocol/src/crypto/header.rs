//! The outer header: the data that a receiver needs before it can open a datagram.

use crate::identity::{BootId, Member, NodeId};

/// The protection of a datagram. It is part of the header so that a node with another suite is
/// distinguished from one with another key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Suite {
    /// No protection.
    Cleartext,
    /// AES-256-GCM.
    Aes256Gcm,
    /// HMAC-SHA256, its tag truncated to 128 bits.
    HmacSha256,
}

impl Suite {
    /// The suite's number in the header.
    pub const fn code(self) -> u8 {
        match self {
            Self::Cleartext => 0,
            Self::Aes256Gcm => 1,
            Self::HmacSha256 => 2,
        }
    }

    const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Cleartext),
            1 => Some(Self::Aes256Gcm),
            2 => Some(Self::HmacSha256),
            _ => None,
        }
    }
}

impl std::fmt::Display for Suite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Cleartext => "none",
            Self::Aes256Gcm => "aes256-gcm",
            Self::HmacSha256 => "hmac-sha256",
        })
    }
}

/// The layer that handles the frame inside.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Class {
    /// The links (a [`LinkFrame`](crate::links::frame::LinkFrame)).
    Link,
    /// The ring.
    Frame,
}

impl Class {
    const fn code(self) -> u8 {
        match self {
            Self::Link => 0,
            Self::Frame => 1,
        }
    }

    const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Link),
            1 => Some(Self::Frame),
            _ => None,
        }
    }
}

/// A random number that each datagram of a batch carries. It is part of the nonce.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Salt(pub u64);

/// The name of a key in headers, 24 bits: the beginning of a cluster key's fingerprint, or the end
/// of a sender key's number.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct KeyId(pub [u8; 3]);

impl KeyId {
    /// The name of the sender key with this number.
    pub(super) const fn of(number: u32) -> Self {
        let [_, id @ ..] = number.to_be_bytes();
        Self(id)
    }
}

/// The first bytes of every datagram, in clear and covered by its tag. Numbers are big-endian.
///
/// | bytes   | field       | note                                                       |
/// |---------|-------------|------------------------------------------------------------|
/// | 0       | version     | upper four bits, 2                                         |
/// | 0       | suite       | lower four bits, [`Suite`]                                 |
/// | 1       | class       | [`Class`]                                                  |
/// | 2..4    | cluster tag | derived from the cluster's name; a filter, not a secret    |
/// | 4       | flags       | 0x01: for one node only; the tag covers its number, too    |
/// |         |             | 0x02: to be forwarded along the ring                       |
/// | 5..8    | key         | [`KeyId`]                                                  |
/// | 8..12   | sender      | [`NodeId`], not zero                                       |
/// | 12..20  | session     | the sender's [`BootId`]                                    |
/// | 20..28  | number      | counts the sender's datagrams                              |
/// | 28..36  | salt        | [`Salt`]                                                   |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Header {
    /// The protection of the datagram.
    pub suite: Suite,
    /// The layer that handles the frame inside.
    pub class: Class,
    /// Tag of the cluster's name.
    pub cluster_tag: u16,
    /// Whether only one node can open the datagram.
    pub addressed: bool,
    /// Whether each member of the ring forwards the datagram to the next one.
    pub relayed: bool,
    /// The cluster key of a link frame, or the sender key of a frame of the ring.
    pub key: KeyId,
    /// The sending node, as claimed until the datagram is opened.
    pub sender: NodeId,
    /// The sender's incarnation.
    pub session: BootId,
    /// The number of the datagram within the session.
    pub number: u64,
    /// Random, and the same in a whole batch.
    pub salt: Salt,
}

/// Why a header was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum HeaderError {
    /// The datagram is shorter than header and tag.
    #[error("packet is too short ({have} bytes)")]
    TooShort {
        /// The datagram's length in bytes.
        have: usize,
    },
    /// The datagram has another version of this protocol, or belongs to another protocol.
    #[error("header version is {version}, expected {}", Header::VERSION)]
    Version {
        /// The version in the header.
        version: u8,
    },
    /// The suite is unknown.
    #[error("suite {code} is unknown")]
    Suite {
        /// The code in the header.
        code: u8,
    },
    /// The class is unknown.
    #[error("class {code} is unknown")]
    Class {
        /// The code in the header.
        code: u8,
    },
    /// Flags are set that must be zero in this version.
    #[error("reserved bits are set")]
    Reserved,
    /// The sender's number is zero, which no node has.
    #[error("the sender is node 0")]
    NoSender,
}

impl Header {
    /// Length of the header in bytes.
    pub const BYTES: usize = 36;
    /// The protocol version. It covers the header and everything inside the datagram.
    pub const VERSION: u8 = 2;

    const FLAG_ADDRESSED: u8 = 0x01;
    const FLAG_RELAYED: u8 = 0x02;

    /// The incarnation that the header names as its sender.
    pub const fn member(&self) -> Member {
        Member {
            node: self.sender,
            boot: self.session,
        }
    }

    /// Encodes the header.
    pub fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[0] = Self::VERSION << 4 | self.suite.code();
        bytes[1] = self.class.code();
        bytes[2..4].copy_from_slice(&self.cluster_tag.to_be_bytes());
        bytes[4] = if self.addressed {
            Self::FLAG_ADDRESSED
        } else {
            0
        };
        bytes[4] |= if self.relayed { Self::FLAG_RELAYED } else { 0 };
        bytes[5..8].copy_from_slice(&self.key.0);
        bytes[8..12].copy_from_slice(&self.sender.get().to_be_bytes());
        bytes[12..20].copy_from_slice(&self.session.0.to_be_bytes());
        bytes[20..28].copy_from_slice(&self.number.to_be_bytes());
        bytes[28..36].copy_from_slice(&self.salt.0.to_be_bytes());
        bytes
    }

    /// Decodes a header.
    ///
    /// # Errors
    /// If it is not a valid header of this version.
    pub fn decode(bytes: &[u8; Self::BYTES]) -> Result<Self, HeaderError> {
        let [
            version,
            class,
            tag0,
            tag1,
            flags,
            key0,
            key1,
            key2,
            a0,
            a1,
            a2,
            a3,
            rest @ ..,
        ] = bytes;
        let (session, rest) = rest.split_at(8);
        let (number, salt) = rest.split_at(8);
        if version >> 4 != Self::VERSION {
            return Err(HeaderError::Version {
                version: version >> 4,
            });
        }
        let suite = version & 0x0f;
        // This also rejects both flags together: a relayed datagram is for all members.
        if *flags > Self::FLAG_RELAYED {
            return Err(HeaderError::Reserved);
        }
        Ok(Self {
            suite: Suite::from_code(suite).ok_or(HeaderError::Suite { code: suite })?,
            class: Class::from_code(*class).ok_or(HeaderError::Class { code: *class })?,
            cluster_tag: u16::from_be_bytes([*tag0, *tag1]),
            addressed: flags & Self::FLAG_ADDRESSED != 0,
            relayed: flags & Self::FLAG_RELAYED != 0,
            key: KeyId([*key0, *key1, *key2]),
            sender: NodeId::new(u32::from_be_bytes([*a0, *a1, *a2, *a3]))
                .ok_or(HeaderError::NoSender)?,
            session: BootId(be_u64(session)),
            number: be_u64(number),
            salt: Salt(be_u64(salt)),
        })
    }
}

/// The number in up to eight bytes.
fn be_u64(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: [u8; 36] = [
        0x21, 0x01, 0xab, 0xcd, 0x01, 0x06, 0x07,
        0x08, // version 2 suite 1, class, tag, flags, key
        0x00, 0x00, 0x01, 0x02, // sender 258
        0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, // session
        0x00, 0x00, 0x00, 0x00, 0x04, 0x00, 0x00, 0x07, // number 2^26 + 7
        0xf0, 0xe0, 0xd0, 0xc0, 0xb0, 0xa0, 0x90, 0x80, // salt
    ];

    fn header() -> Header {
        Header {
            suite: Suite::Aes256Gcm,
            class: Class::Frame,
            cluster_tag: 0xabcd,
            addressed: true,
            relayed: false,
            key: KeyId([6, 7, 8]),
            sender: NodeId::new(258).unwrap(),
            session: BootId(0x0123_4567_89ab_cdef),
            number: (1 << 26) + 7,
            salt: Salt(0xf0e0_d0c0_b0a0_9080),
        }
    }

    #[test]
    fn a_header_is_these_bytes() {
        assert_eq!(header().encode(), BYTES);
        assert_eq!(Header::decode(&BYTES), Ok(header()));
    }

    #[test]
    fn what_means_nothing_is_named() {
        let with = |at: usize, byte: u8| {
            let mut bytes = BYTES;
            bytes[at] = byte;
            Header::decode(&bytes)
        };
        assert_eq!(with(0, 0x11), Err(HeaderError::Version { version: 1 }));
        assert_eq!(with(0, 0x2f), Err(HeaderError::Suite { code: 15 }));
        assert_eq!(with(1, 2), Err(HeaderError::Class { code: 2 }));
        assert_eq!(with(4, 0x03), Err(HeaderError::Reserved));
        let mut nobody = BYTES;
        nobody[8..12].fill(0);
        assert_eq!(Header::decode(&nobody), Err(HeaderError::NoSender));
    }

    #[test]
    fn every_suite_and_class_survives() {
        for suite in [Suite::Cleartext, Suite::Aes256Gcm, Suite::HmacSha256] {
            for class in [Class::Link, Class::Frame] {
                for (addressed, relayed) in [(false, false), (true, false), (false, true)] {
                    let header = Header {
                        suite,
                        class,
                        addressed,
                        relayed,
                        ..header()
                    };
                    assert_eq!(Header::decode(&header.encode()), Ok(header));
                }
            }
        }
    }
}
