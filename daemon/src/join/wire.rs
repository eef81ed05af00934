//! The four messages of a join, without I/O. docs/internals/cryptography.md specifies them.
//!
//! | from    | message | bytes             | content                                         |
//! |---------|---------|-------------------|-------------------------------------------------|
//! | machine | hello   | [`HELLO_BYTES`]   | the invitation's id, and Noise's first message  |
//! | node    | reply   | [`REPLY_BYTES`]   | Noise's second message                          |
//! | machine | request | [`REQUEST_BYTES`] | encrypted: an IPv6 or mapped address, each link |
//! | node    | answer  | until it closes   | encrypted: a [`Welcome`], or a refusal          |
//!
//! A hello can be replayed. Only the request proves that its sender has the invitation.

use std::net::{IpAddr, Ipv6Addr};

use bytes::{Buf, BufMut};
use hkdf::Hkdf;
use protocol::{
    crypto::{
        ClusterKey, TAG_BYTES,
        noise::{
            HANDSHAKE_OVERHEAD_BYTES, Handshake, Key, MESSAGE_BYTES_MAX, NoiseError, Role,
            Transport,
        },
    },
    links::LinkId,
};
use sha2::Sha256;
use zeroize::Zeroizing;

/// Identifies an invitation without revealing its secret.
pub(super) type InvitationId = [u8; 8];

/// The address of the new machine on each link.
pub(super) type Addresses = Vec<(u8, IpAddr)>;

/// What a joining machine gets, or why it is refused.
pub(super) type Answer = Result<Welcome, String>;

pub(super) const HELLO_BYTES: usize = size_of::<InvitationId>() + HANDSHAKE_OVERHEAD_BYTES;
pub(super) const REPLY_BYTES: usize = HANDSHAKE_OVERHEAD_BYTES;
pub(super) const REQUEST_BYTES: usize = 16 * LinkId::COUNT + TAG_BYTES;

/// Twice the limit for a configuration file.
pub(super) const ANSWER_BYTES_MAX: u64 = 1 << 19;

pub(super) const PROLOGUE: &[u8] = b"corosync join 1";

/// What both sides derive from the secret of an invitation.
pub(super) struct Credential {
    pub(super) id: InvitationId,
    pub(super) psk: Key,
}

/// What the cluster sends to a joining machine.
#[derive(Debug)]
pub(super) struct Welcome {
    pub(super) nodeid: u32,
    /// Whether the text is a `corosync.conf`, and not a `corosync.toml`.
    pub(super) is_conf: bool,
    pub(super) text: String,
    /// `None`: the cluster has no key.
    pub(super) key: Option<ClusterKey>,
    /// The encrypted key of an interrupted rotation. Empty: there is none.
    pub(super) pending_key: Vec<u8>,
}

/// The machine's side after its hello.
pub(super) struct Greeting(Handshake);

/// The machine's side after its request.
pub(super) struct Machine(Transport);

/// The node's side after its reply.
pub(super) struct Node(Transport);

impl Credential {
    pub(super) fn new(secret: &[u8; 16]) -> Self {
        let mut id = InvitationId::default();
        let mut psk = Key::default();
        let hkdf = Hkdf::<Sha256>::new(None, secret);
        let expanded = hkdf
            .expand(b"corosync join id", &mut id)
            .and(hkdf.expand(b"corosync join psk", &mut *psk));
        expanded.expect("32 bytes are within HKDF's limit");
        Self { id, psk }
    }

    /// The machine's hello. `ephemeral` must be random.
    pub(super) fn hello(&self, ephemeral: &Key) -> (Greeting, Vec<u8>) {
        let mut handshake = Handshake::new(Role::Initiator, &self.psk, PROLOGUE, ephemeral);
        let first = handshake.write(&[]).expect("the initiator writes first");
        (Greeting(handshake), [&self.id[..], &first].concat())
    }

    /// The node's reply to a hello. `ephemeral` must be random.
    pub(super) fn reply(
        &self,
        hello: &[u8; HELLO_BYTES],
        ephemeral: &Key,
    ) -> Result<(Node, Vec<u8>), NoiseError> {
        let mut handshake = Handshake::new(Role::Responder, &self.psk, PROLOGUE, ephemeral);
        handshake.read(hello.strip_prefix(&self.id).ok_or(NoiseError)?)?;
        let reply = handshake.write(&[])?;
        Ok((Node(handshake.into_transport()?), reply))
    }
}

impl Greeting {
    /// Checks the node's reply, and makes the request.
    pub(super) fn request(
        mut self,
        reply: &[u8; REPLY_BYTES],
        addresses: &[(u8, IpAddr)],
    ) -> Result<(Machine, Vec<u8>), NoiseError> {
        self.0.read(reply)?;
        let mut slots = [[0; 16]; LinkId::COUNT];
        for (link, address) in addresses {
            if let Some(slot) = slots.get_mut(usize::from(*link)) {
                *slot = match address {
                    IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                    IpAddr::V6(address) => address.octets(),
                };
            }
        }
        let mut transport = self.0.into_transport()?;
        let request = transport.write(slots.as_flattened())?;
        Ok((Machine(transport), request))
    }
}

impl Machine {
    /// Decrypts and decodes all that the node has sent after its reply.
    pub(super) fn read_answer(mut self, bytes: &[u8]) -> Result<Answer, NoiseError> {
        // A buffer that grows would leave copies of the key in freed memory.
        let mut plain = Zeroizing::new(Vec::with_capacity(bytes.len()));
        for message in bytes.chunks(MESSAGE_BYTES_MAX) {
            plain.extend_from_slice(&self.0.read(message)?);
        }
        decode_answer(&plain).ok_or(NoiseError)
    }
}

impl Node {
    pub(super) fn read_request(
        &mut self,
        request: &[u8; REQUEST_BYTES],
    ) -> Result<Addresses, NoiseError> {
        let plain = self.0.read(request)?;
        let addresses = plain
            .as_chunks::<16>()
            .0
            .iter()
            .map(|slot| Ipv6Addr::from(*slot).to_canonical());
        Ok((0..)
            .zip(addresses)
            .filter(|(_, address)| !address.is_unspecified())
            .collect())
    }

    /// Encrypts an answer. All its Noise messages but the last have the maximum length.
    pub(super) fn answer(mut self, answer: &Answer) -> Vec<u8> {
        let plain = encode_answer(answer);
        let encrypt = |part: &[u8]| self.0.write(part).expect("the part fits into a message");
        plain
            .chunks(MESSAGE_BYTES_MAX - TAG_BYTES)
            .flat_map(encrypt)
            .collect()
    }
}

/// A kind, a node id, and three parts with their lengths. So an answer that was cut between two
/// Noise messages is invalid.
fn encode_answer(answer: &Answer) -> Zeroizing<Vec<u8>> {
    let (kind, nodeid, parts): (u8, u32, [&[u8]; 3]) = match answer {
        Err(reason) => (0, 0, [reason.as_bytes(), &[], &[]]),
        Ok(Welcome {
            nodeid,
            is_conf,
            text,
            key,
            pending_key,
        }) => {
            let key = key.as_ref().map_or(&[][..], |key| &key.0[..]);
            (
                1 + u8::from(*is_conf),
                *nodeid,
                [text.as_bytes(), pending_key, key],
            )
        }
    };
    let bytes = 5 + parts.iter().map(|part| 4 + part.len()).sum::<usize>();
    let mut out = Zeroizing::new(Vec::with_capacity(bytes));
    out.put_u8(kind);
    out.put_u32(nodeid);
    for part in parts {
        out.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
        out.put_slice(part);
    }
    out
}

pub(super) fn decode_answer(mut data: &[u8]) -> Option<Answer> {
    let kind = data.try_get_u8().ok()?;
    let nodeid = data.try_get_u32().ok()?;
    let mut part = || {
        let bytes = usize::try_from(data.try_get_u32().ok()?).ok()?;
        data.split_off(..bytes).map(<[u8]>::to_vec)
    };
    let text = String::from_utf8(part()?).ok()?;
    let pending_key = part()?;
    let key = Zeroizing::new(part()?);
    let key = (!key.is_empty()).then(|| ClusterKey(key));
    match kind {
        0 => Some(Err(text)),
        1 | 2 => Some(Ok(Welcome {
            nodeid,
            is_conf: kind == 2,
            text,
            key,
            pending_key,
        })),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: [u8; 16] = [1; 16];
    const CLUSTER_KEY: [u8; 32] = [7; 32];

    /// All bytes of a join in which the machine has the ephemeral key 2, and the node 3.
    struct Recording {
        hello: [u8; HELLO_BYTES],
        reply: [u8; REPLY_BYTES],
        request: [u8; REQUEST_BYTES],
        answer: Vec<u8>,
    }

    fn addresses() -> Addresses {
        vec![
            (0, "192.0.2.4".parse().unwrap()),
            (7, "::4".parse().unwrap()),
        ]
    }

    fn record(text: &str) -> Recording {
        let credential = Credential::new(&SECRET);
        let (greeting, hello) = credential.hello(&Key::new([2; 32]));
        let hello = hello.try_into().unwrap();
        let (mut node, reply) = credential.reply(&hello, &Key::new([3; 32])).unwrap();
        let reply = reply.try_into().unwrap();
        let request = greeting
            .request(&reply, &addresses())
            .unwrap()
            .1
            .try_into()
            .unwrap();
        assert_eq!(node.read_request(&request), Ok(addresses()));
        let key = Some(ClusterKey(CLUSTER_KEY.to_vec().into()));
        let welcome = Welcome {
            nodeid: 4,
            is_conf: true,
            text: text.into(),
            key,
            pending_key: vec![8; 3],
        };
        Recording {
            hello,
            reply,
            request,
            answer: node.answer(&Ok(welcome)),
        }
    }

    /// Reads the recorded answer in the role of the machine.
    fn read(recording: &Recording, psk: Key, ephemeral: u8) -> Result<Answer, NoiseError> {
        let (greeting, _) = Credential {
            psk,
            ..Credential::new(&SECRET)
        }
        .hello(&Key::new([ephemeral; 32]));
        greeting
            .request(&recording.reply, &[])?
            .0
            .read_answer(&recording.answer)
    }

    fn psk() -> Key {
        Credential::new(&SECRET).psk
    }

    #[test]
    fn a_long_answer_arrives_whole_or_not_at_all() {
        let text = "#".repeat(3 * MESSAGE_BYTES_MAX);
        let mut recording = record(&text);
        let welcome = read(&recording, psk(), 2).unwrap().unwrap();
        assert_eq!(
            (welcome.nodeid, welcome.is_conf, &welcome.text),
            (4, true, &text)
        );
        assert_eq!(
            (&welcome.key.unwrap().0[..], welcome.pending_key),
            (&CLUSTER_KEY[..], vec![8; 3])
        );
        for bytes in [
            recording.answer.len() - 1,
            3 * MESSAGE_BYTES_MAX,
            MESSAGE_BYTES_MAX,
            0,
        ] {
            recording.answer.truncate(bytes);
            assert!(read(&recording, psk(), 2).is_err(), "{bytes}");
        }
    }

    #[test]
    fn an_answer_has_this_layout() {
        let refusal = b"\0\0\0\0\0\0\0\0\x02no\0\0\0\0\0\0\0\0";
        assert_eq!(encode_answer(&Err("no".to_owned()))[..], refusal[..]);
        assert_eq!(decode_answer(refusal).unwrap().unwrap_err(), "no");
        let welcome = b"\x01\0\0\0\x04\0\0\0\x01t\0\0\0\x01p\0\0\0\x01k";
        assert_eq!(
            encode_answer(&decode_answer(welcome).unwrap())[..],
            welcome[..]
        );
        assert!((0..welcome.len()).all(|bytes| decode_answer(&welcome[..bytes]).is_none()));
    }

    #[test]
    fn a_recording_reveals_nothing_with_the_used_invitation_or_the_cluster_key() {
        let recording = record("the configuration");
        let Recording {
            hello,
            reply,
            request,
            answer,
        } = &recording;
        let all = [&hello[..], reply, request, answer].concat();
        for secret in [&SECRET[..], &psk()[..], &CLUSTER_KEY, b"configuration"] {
            assert!(!all.windows(secret.len()).any(|bytes| bytes == secret));
        }
        // The keys of the connection depend on private keys that are in no message, and are gone
        // after the join.
        assert!(read(&recording, psk(), 2).is_ok());
        assert!(read(&recording, psk(), 9).is_err());
        assert!(read(&recording, Key::new(CLUSTER_KEY), 9).is_err());
        let (mut node, _) = Credential::new(&SECRET)
            .reply(hello, &Key::new([9; 32]))
            .unwrap();
        assert_eq!(node.read_request(request), Err(NoiseError));
    }

    #[test]
    fn the_id_of_an_invitation_is_not_enough_for_either_side() {
        let recording = record("");
        let forged = Credential {
            psk: Key::default(),
            ..Credential::new(&SECRET)
        };
        let hello = forged.hello(&Key::new([2; 32])).1.try_into().unwrap();
        assert!(
            Credential::new(&SECRET)
                .reply(&hello, &Key::new([3; 32]))
                .is_err()
        );
        assert!(forged.reply(&recording.hello, &Key::new([3; 32])).is_err());
        assert!(read(&recording, Key::default(), 2).is_err());
    }

    #[test]
    fn joins_of_earlier_releases_have_the_same_bytes() {
        let Recording {
            hello,
            reply,
            request,
            answer,
        } = record("text");
        samples::check_equal("join/exchange", [&hello[..], &reply, &request, &answer]);
        let welcome = |is_conf: bool| {
            let key = is_conf.then(|| ClusterKey(b"key".to_vec().into()));
            Ok(Welcome {
                nodeid: 4,
                is_conf,
                text: "text".into(),
                key,
                pending_key: b"pending".into(),
            })
        };
        let examples = [Err("reason".to_owned()), welcome(false), welcome(true)]
            .map(|answer| encode_answer(&answer));
        samples::check_bytes("join/answers", &[0], examples, |bytes| {
            Some(encode_answer(&decode_answer(bytes)?).to_vec())
        });
    }
}
