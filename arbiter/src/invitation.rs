//! The line that `corosyncctl arbiter add` prints and `corosync-arbiter join` reads. It is in
//! base32, like that for a node.
//!
//! | bytes  | field   | note                                        |
//! |--------|---------|---------------------------------------------|
//! | 0      | format  | 128; the invitations of nodes have less     |
//! | 1..33  | key     |                                             |
//! | ..     | cluster | its name, for people: 1 to 64 bytes         |
//! | last 2 | check   | CRC-16; detects mistakes, and is no defence |
//!
//! A [`Confirmation`] has the 8 bytes of the key's id in place of the key and the name.

use protocol::arbiter::{ArbiterKey, ArbiterKeyId};
use zeroize::Zeroizing;

/// All that an arbiter knows about a cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Invitation {
    cluster: String,
    /// The key that the cluster shares with this arbiter, and with no other.
    pub key: ArbiterKey,
}

/// What `corosyncctl arbiter add` prints for an arbiter that the cluster has already. It is no secret.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Confirmation(pub ArbiterKeyId);

impl Confirmation {
    /// The text, which looks like a short invitation.
    pub fn to_text(self) -> String {
        let Self(ArbiterKeyId(id)) = self;
        invitation::encode(&[&[FORMAT][..], &id.to_be_bytes()].concat())
    }

    /// Parses the output of [`to_text`](Self::to_text). `None` for any other text.
    pub fn from_text(text: &str) -> Option<Self> {
        let content = invitation::decode(text)?;
        let id = content.strip_prefix(&[FORMAT])?.try_into().ok()?;
        Some(Self(ArbiterKeyId(u64::from_be_bytes(id))))
    }
}

/// Why a text is not an invitation for an arbiter.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum InvitationError {
    /// It is incomplete or mistyped.
    #[error(
        "this invitation is incomplete or has a mistake: copy the whole line that `corosyncctl \
         arbiter add` has printed, or with --json its field `invitation`"
    )]
    Damaged,
    /// It comes from `corosyncctl node add`.
    #[error("this invitation is for a node: `corosyncctl arbiter add` prints one for an arbiter")]
    ForNode,
    /// It was created by a later version.
    #[error(
        "this invitation comes from a later version of corosync: install that version of \
         corosync-arbiter"
    )]
    Later,
}

const FORMAT: u8 = 128;
const NAME_BYTES_MAX: usize = 64;

impl Invitation {
    /// The name is made one word of at most 64 printable ASCII characters, because it appears in
    /// logs and on command lines.
    pub fn new(cluster: &str, key: ArbiterKey) -> Self {
        let printable = |letter: char| {
            if letter.is_ascii_graphic() {
                letter
            } else {
                '_'
            }
        };
        let cluster = if cluster.is_empty() {
            "unnamed"
        } else {
            cluster
        };
        Self {
            cluster: cluster
                .chars()
                .take(NAME_BYTES_MAX)
                .map(printable)
                .collect(),
            key,
        }
    }

    /// The name of the cluster. Several clusters may have the same.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The text to paste. It is a secret.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(invitation::TEXT_BYTES_MAX));
        bytes.push(FORMAT);
        bytes.extend(self.key.secret());
        bytes.extend(self.cluster.as_bytes());
        Zeroizing::new(invitation::encode(&bytes))
    }

    /// Parses the output of [`to_text`](Self::to_text), also in upper case.
    ///
    /// # Errors
    /// See [`InvitationError`].
    pub fn from_text(text: &str) -> Result<Self, InvitationError> {
        use InvitationError::{Damaged, ForNode, Later};
        let content = invitation::decode(text).ok_or(Damaged)?;
        match content.as_slice() {
            [] => Err(Damaged),
            [..FORMAT, ..] => Err(ForNode),
            [FORMAT, rest @ ..] => {
                let (secret, name) = rest.split_first_chunk().ok_or(Damaged)?;
                Ok(Self::new(
                    &String::from_utf8_lossy(name),
                    ArbiterKey::new(Zeroizing::new(*secret)),
                ))
            }
            _ => Err(Later),
        }
    }
}
