//! A new cluster key is encrypted with the one in use, in the ring and beside the key file.

use bytes::Bytes;
use protocol::{
    crypto::{ClusterKey, ClusterSecret, Fingerprint, Protection, noise::Key},
    links::LinkSettings,
};

use super::plan::{FileWrite, NamedKey};
use crate::node::{
    effect::{CheckId, KeyProposal},
    settings::KEY_LASTING_BYTES,
};

/// Makes `random` the successor of the key in use, and encrypts it for the other nodes. `None` if
/// the cluster has no key.
pub fn propose_key(links: &LinkSettings, mut random: ClusterKey, entropy: &Key) -> Option<Bytes> {
    // The first bytes stay, so that stored votes are still recognised as this cluster's.
    let lasting = &links.protection.key()?.0[..KEY_LASTING_BYTES];
    random.0[..KEY_LASTING_BYTES].copy_from_slice(lasting);
    Some(wrap(links, &random, entropy))
}

/// Decrypts a proposed key. The error is a message for the administrator.
pub(super) fn receive(
    links: &LinkSettings,
    stored: &[u8],
    proposal: &KeyProposal,
) -> Result<ClusterKey, String> {
    let own = in_use(links).ok_or(OTHER_KEY)?;
    // This node has the proposed key already, and may lack the old one that would decrypt it.
    if Fingerprint::of_wrapped(&proposal.wrapped) == Some(own.fingerprint) {
        return Ok(own.key);
    }
    // If this node missed the last change, the sender uses the key that was stored at that time.
    let key = open(links, &proposal.wrapped)
        .or_else(|| secret(links, &open(links, stored)?).unwrap_key(&proposal.wrapped))
        .ok_or(OTHER_KEY)?;
    if !(LinkSettings::KEY_BYTES_MIN..=LinkSettings::KEY_BYTES_MAX).contains(&key.0.len()) {
        return Err(format!("the new cluster key has {} bytes", key.0.len()));
    }
    Ok(key)
}

/// The write that stores a proposed key. `None` if the node uses that key already.
pub(super) fn store(
    links: &LinkSettings,
    check: CheckId,
    key: &ClusterKey,
    entropy: &Key,
) -> Option<FileWrite> {
    Some(FileWrite::NewKey {
        check,
        in_use: in_use(links).filter(|own| own.key.0 != key.0)?,
        wrapped: wrap(links, key, entropy),
    })
}

pub(super) fn in_use(links: &LinkSettings) -> Option<NamedKey> {
    Some(NamedKey {
        key: links.protection.key()?.clone(),
        fingerprint: links.cluster_key(),
    })
}

/// Decrypts a key with the one in use.
pub(super) fn open(links: &LinkSettings, wrapped: &[u8]) -> Option<ClusterKey> {
    secret(links, links.protection.key()?).unwrap_key(wrapped)
}

fn wrap(links: &LinkSettings, key: &ClusterKey, entropy: &Key) -> Bytes {
    let nonce = *entropy.first_chunk().expect("a key is longer than a nonce");
    let fingerprint = secret(links, key).fingerprint();
    let present = ClusterSecret::new(&links.protection, &links.cluster_name);
    present.wrap_key(key, fingerprint, nonce).into()
}

/// Neither fingerprints nor encrypted keys depend on the cipher.
fn secret(links: &LinkSettings, key: &ClusterKey) -> ClusterSecret {
    ClusterSecret::new(&Protection::Aes256Gcm(key.clone()), &links.cluster_name)
}

const OTHER_KEY: &str = "the new cluster key cannot be decrypted because this node and the sender \
    use different keys, or another rotation came first: see `corosyncctl key status`";
