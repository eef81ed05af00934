//! The invitation string that a new machine uses to join a cluster: the addresses on which a node
//! listens, and a single-use secret.
//!
//! `corosyncctl node add` prints it, and `corosync-rs join` reads it. It consists of lower-case
//! letters and digits, 5 bits each, so that it can be pasted, or read over the phone:
//!
//! | bytes | field     | note                                                         |
//! |--------|-----------|--------------------------------------------------------------|
//! | 0      | format    | 1                                                            |
//! | 1..17  | secret    | 12 random bytes, and a tag of 4: see [`Invitee`]             |
//! | ..     | addresses | for each: link u8, 4 or 6, the address, and the TCP port u16 |
//! | last 2 | check     | detects mistakes; it is no protection                        |
//!
//! For a node that is a member already, the line has no addresses, and opens nothing. It only lets
//! `corosync-rs join` at the other end of a pipe check that it runs on that node.

use std::net::{IpAddr, SocketAddr};

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::Config;

/// The content of the line.
#[derive(Clone, Eq, PartialEq)]
pub struct InvitationLine {
    /// The secret that the joining machine must know.
    pub secret: Zeroizing<[u8; 16]>,
    /// The node's addresses by link. None if the invited node is a member already.
    pub addresses: Vec<(u8, SocketAddr)>,
}

impl std::fmt::Debug for InvitationLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InvitationLine")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// The node that an invitation is for.
///
/// The tag in the secret is a MAC of this under the cluster key. So a machine that has joined
/// recognises its invitations without presenting them, which would change the node list or raise the
/// alarm for a second use. Without the key, the tag looks like random bytes.
#[derive(Clone, Copy, Debug)]
pub struct Invitee<'a> {
    /// Its name.
    pub name: &'a str,
    /// The first `config_version` that can list it as invited, or 0 if the list has it so already.
    /// A machine that was removed, or whose addresses should change, has an older file.
    pub since: u64,
}

const RANDOM_BYTES: usize = 12;

/// For how many versions of the file a machine recognises the invitation with which it has joined.
const VERSIONS_MAX: usize = 256;

impl Invitee<'_> {
    /// Turns random bytes into the secret of an invitation into this cluster.
    pub fn tag(self, secret: &mut [u8; 16], cluster: &Config) {
        let key = cluster.executive.links.protection.key();
        let key = key.map_or(&[][..], |key| key.0.as_slice());
        let (random, tag) = secret.split_at_mut(RANDOM_BYTES);
        let mac = Hmac::<Sha256>::new_from_slice(key)
            .expect("HMAC takes keys of any length")
            .chain_update("corosync join tag")
            .chain_update(random)
            .chain_update(self.since.to_be_bytes())
            .chain_update(&cluster.cluster.name)
            .chain_update([0])
            .chain_update(self.name)
            .finalize()
            .into_bytes();
        tag.copy_from_slice(&mac[..tag.len()]);
    }
}

/// Why a string is not a valid invitation.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum InvitationError {
    /// It is incomplete or mistyped.
    #[error(
        "this invitation is incomplete or has a mistake: copy the whole line that `corosyncctl \
         node add` has printed, or with --json its field `invitation`"
    )]
    Damaged,
    /// It was created by a later version.
    #[error(
        "this invitation comes from a later version of corosync: install that version here, too"
    )]
    Later,
}

const FORMAT: u8 = 1;

impl InvitationLine {
    /// Whether the machine with this configuration is the node that the invitation is for.
    pub fn is_for(&self, own: &Config) -> bool {
        let name = &own.cluster.local.name;
        let recent = (0..=own.version()).rev().take(VERSIONS_MAX);
        recent.chain([0]).any(|since| {
            let mut secret = self.secret.clone();
            Invitee { name, since }.tag(&mut secret, own);
            secret == self.secret
        })
    }

    /// The text to type.
    pub fn to_text(&self) -> String {
        let mut bytes = Zeroizing::new(vec![FORMAT]);
        bytes.extend_from_slice(&*self.secret);
        for (link, address) in &self.addresses {
            match address.ip() {
                IpAddr::V4(ip) => bytes.extend([&[*link, 4][..], &ip.octets()].concat()),
                IpAddr::V6(ip) => bytes.extend([&[*link, 6][..], &ip.octets()].concat()),
            }
            bytes.extend(address.port().to_be_bytes());
        }
        invitation::encode(&bytes)
    }

    /// Parses the output of [`to_text`](Self::to_text). Upper-case letters are accepted, too.
    ///
    /// # Errors
    /// See [`InvitationError`].
    pub fn from_text(text: &str) -> Result<Self, InvitationError> {
        let damaged = InvitationError::Damaged;
        let content = invitation::decode(text).ok_or(damaged)?;
        let (format, rest) = content.split_first().ok_or(damaged)?;
        if *format != FORMAT {
            return Err(InvitationError::Later);
        }
        let (secret, rest) = rest.split_first_chunk::<16>().ok_or(damaged)?;
        let addresses = addresses(rest).ok_or(damaged)?;
        Ok(Self {
            secret: Zeroizing::new(*secret),
            addresses,
        })
    }
}

fn addresses(mut bytes: &[u8]) -> Option<Vec<(u8, SocketAddr)>> {
    let mut addresses = Vec::new();
    while let [link, family, rest @ ..] = bytes {
        let (ip, rest): (IpAddr, &[u8]) = match family {
            4 => rest
                .split_first_chunk::<4>()
                .map(|(ip, rest)| ((*ip).into(), rest))?,
            6 => rest
                .split_first_chunk::<16>()
                .map(|(ip, rest)| ((*ip).into(), rest))?,
            _ => return None,
        };
        let (port, rest) = rest.split_first_chunk::<2>()?;
        addresses.push((*link, SocketAddr::new(ip, u16::from_be_bytes(*port))));
        bytes = rest;
    }
    bytes.is_empty().then_some(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> InvitationLine {
        let addresses = [(0, "192.0.2.1:5405"), (1, "[2001:db8::1]:5406")];
        InvitationLine {
            secret: Zeroizing::new([0x5a; 16]),
            addresses: addresses
                .map(|(link, address)| (link, address.parse().expect("an address")))
                .to_vec(),
        }
    }

    #[test]
    fn a_line_comes_back_whole_and_does_not_print_its_secret() {
        let text = line().to_text();
        assert_eq!(
            text,
            "afpfwyu4mjpfwyu4mjpfwyu4mjpaabgaaabacfi7aedcaaipzaaaaaaaaaaaaaaaaaaacfi8fv9s"
        );
        assert!(
            text.bytes()
                .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit()),
            "{text}"
        );
        assert_eq!(InvitationLine::from_text(&text), Ok(line()));
        assert_eq!(
            InvitationLine::from_text(&format!(" {}\n", text.to_uppercase())),
            Ok(line())
        );
        assert!(!format!("{:?}", line()).contains("90"), "0x5a is 90");
    }

    #[test]
    fn only_the_invited_node_recognises_an_invitation() {
        let node = |cluster: &str, key: u8, name: &str, version: u64| {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("key"), [key; 128]).unwrap();
            let text = format!(
                "[totem]\ncluster_name = {cluster:?}\nkeyfile = \"key\"\nconfig_version = {version}\n\
                 [[nodelist.node]]\nnodeid = 1\nname = {name:?}\nring0_addr = \"127.0.0.1\"\n"
            );
            crate::parse(&text, "corosync.toml", directory.path()).unwrap()
        };
        let invite = |since| {
            let mut line = line();
            let name = "beta";
            Invitee { name, since }.tag(&mut line.secret, &node("shop", 1, "alpha", 4));
            line
        };
        assert!(invite(5).is_for(&node("shop", 1, "beta", 5)));
        assert!(invite(5).is_for(&node("shop", 1, "beta", 100)));
        assert!(invite(0).is_for(&node("shop", 1, "beta", 1 << 40)));
        for other in [
            node("mail", 1, "beta", 5),
            node("shop", 2, "beta", 5),
            node("shop", 1, "gamma", 5),
            // It was removed, and the key has stayed.
            node("shop", 1, "beta", 4),
        ] {
            assert!(!invite(5).is_for(&other), "{}", other.text);
        }
    }

    #[test]
    fn a_mistake_is_found() {
        let text = line().to_text();
        for place in 0..text.len() {
            let mut wrong = text.clone();
            let other = if text[place..].starts_with('a') {
                "b"
            } else {
                "a"
            };
            wrong.replace_range(place..place + 1, other);
            let read = InvitationLine::from_text(&wrong);
            assert!(read.is_err(), "{place}: {read:?}");
            assert_eq!(
                InvitationLine::from_text(&text[..place]),
                Err(InvitationError::Damaged),
                "{place}"
            );
        }
        for text in ["", "a", "l0", &"a".repeat(10_000)] {
            assert_eq!(
                InvitationLine::from_text(text),
                Err(InvitationError::Damaged),
                "{text}"
            );
        }
    }
}
