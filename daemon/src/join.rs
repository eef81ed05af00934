//! How a new machine joins a cluster: with a single-use invitation that an administrator copies to it.
//!
//! ```text
//!   corosyncctl node add delta           corosync join LINE
//!     | line with a secret ................ |      by an administrator
//!   a node of the cluster                the new machine
//!     | <---------------------- connects    |      TCP, to the port of the cluster
//!     | <----- proves that it has the secret |
//!   all nodes get the new list              |      a reload that brings the file
//!     | configuration and cluster key ----> |      the secret is now invalid
//!     |                                   starts the daemon
//! ```
//!
//! The daemon listens only while an invitation is open. A normal-priority thread does that, and requests the change from
//! its own daemon like any other client ([`inviter`]). [`secure_channel`] encrypts the connection, and [`joiner`] is the
//! new machine's side.

mod inviter;
mod joiner;
mod secure_channel;

use std::net::IpAddr;

use bytes::{Buf, BufMut, TryGetError};
use protocol::crypto::ClusterKey;

pub(crate) use self::{inviter::Invitations, joiner::run};

/// What the new machine reports: its address on each link. The first one is that of the connection.
type Addresses = Vec<(u8, IpAddr)>;

/// What the cluster sends to a joining machine.
#[derive(Debug)]
struct Welcome {
    /// Its node id.
    nodeid: u32,
    /// The name of the configuration file, which determines its syntax.
    file_name: String,
    text: String,
    /// `None`: the cluster has no key.
    key: Option<ClusterKey>,
    /// The encrypted key of an interrupted rotation. Empty: there is none.
    pending_key: Vec<u8>,
}

/// Why a message cannot be decoded. It was authentic, so the other side runs a different version.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("unexpected message from the other machine: install the same version of corosync on both")]
struct OtherVersion;

impl From<TryGetError> for OtherVersion {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

fn encode_addresses(addresses: &[(u8, IpAddr)]) -> Vec<u8> {
    let lines = addresses.iter().map(|(link, address)| format!("{link} {address}\n"));
    lines.collect::<String>().into_bytes()
}

fn decode_addresses(bytes: &[u8]) -> Result<Addresses, OtherVersion> {
    let text = std::str::from_utf8(bytes).map_err(|_| OtherVersion)?;
    let address = |line: &str| {
        let (link, address) = line.split_once(' ')?;
        Some((link.parse().ok()?, address.parse().ok()?))
    };
    text.lines().map(|line| address(line).ok_or(OtherVersion)).collect()
}

/// The reply to a machine: what it needs, or why it is refused. Integers are big-endian.
fn encode_answer(answer: &Result<Welcome, String>) -> Vec<u8> {
    let mut out = Vec::new();
    match answer {
        Err(reason) => {
            out.put_u8(0);
            out.put_slice(reason.as_bytes());
        }
        Ok(Welcome { nodeid, file_name, text, key, pending_key }) => {
            out.put_u8(1);
            out.put_u32(*nodeid);
            for part in [file_name.as_bytes(), text.as_bytes(), pending_key] {
                out.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
                out.put_slice(part);
            }
            if let Some(key) = key {
                out.put_slice(&key.0);
            }
        }
    }
    out
}

fn decode_answer(mut data: &[u8]) -> Result<Result<Welcome, String>, OtherVersion> {
    let text = |data: &[u8]| String::from_utf8(data.to_vec()).map_err(|_| OtherVersion);
    match data.try_get_u8()? {
        0 => return Ok(Err(text(data)?)),
        1 => {}
        _ => return Err(OtherVersion),
    }
    let nodeid = data.try_get_u32()?;
    let mut part = || {
        let bytes = usize::try_from(data.try_get_u32()?).unwrap_or(usize::MAX);
        let (part, rest) = data.split_at_checked(bytes).ok_or(OtherVersion)?;
        data = rest;
        Ok::<_, OtherVersion>(part)
    };
    let (file_name, text, pending_key) = (text(part()?)?, text(part()?)?, part()?.to_vec());
    let key = (!data.is_empty()).then(|| ClusterKey(data.to_vec().into()));
    Ok(Ok(Welcome { nodeid, file_name, text, key, pending_key }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_two_sides_say_comes_over_whole() {
        let addresses =
            vec![(0, "192.0.2.4".parse().expect("an address")), (1, "::4".parse().expect("an address"))];
        assert_eq!(decode_addresses(&encode_addresses(&addresses)), Ok(addresses));
        assert_eq!(decode_addresses(b"0 nowhere\n"), Err(OtherVersion));

        let welcome = Welcome {
            nodeid: 4,
            file_name: "corosync.toml".to_owned(),
            text: "[totem]\n".to_owned(),
            key: Some(ClusterKey(vec![7; 64].into())),
            pending_key: vec![8; 3],
        };
        let bytes = encode_answer(&Ok(welcome));
        let answer = decode_answer(&bytes).expect("of this version").expect("welcome");
        assert_eq!(
            (answer.nodeid, answer.file_name.as_str(), answer.text.as_str()),
            (4, "corosync.toml", "[totem]\n")
        );
        assert_eq!(answer.key.map(|key| key.0.to_vec()), Some(vec![7; 64]));
        assert_eq!(answer.pending_key, [8; 3]);
        for length in 0..bytes.len() - 64 {
            assert!(decode_answer(&bytes[..length]).is_err(), "{length}");
        }
        let refusal = decode_answer(&encode_answer(&Err("no room".to_owned()))).expect("of this version");
        assert_eq!(refusal.err().as_deref(), Some("no room"));
    }
}
