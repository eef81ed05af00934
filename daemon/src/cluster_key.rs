//! Random numbers for the node: packet salts, entropy for keys, and new cluster keys.

use config::{Config, keyfile::KEY_BYTES};
use protocol::crypto::{ClusterKey, ClusterSecret, Salt, noise::Key};
use services::{executive::KeyProposal, store};
use tracing::error;

use crate::sys;

/// A salt for a batch of packets.
///
/// If a virtual machine is restored from a snapshot and its hypervisor does not notify the kernel,
/// the kernel repeats its random numbers for a while. The time-stamp counter, which differs by
/// then, is therefore mixed in. If the kernel has no random numbers, that counter and the packet
/// numbers must suffice.
pub(crate) fn salt() -> Salt {
    Salt(getrandom::u64().unwrap_or_default() ^ sys::ticks().unwrap_or_default())
}

/// Random bytes for a sender key or an ephemeral key. The time-stamp counter is mixed in as for a
/// salt.
pub(crate) fn entropy() -> Key {
    let mut key = Key::default();
    getrandom::fill(&mut *key)
        .expect("the kernel has given random numbers before, for the boot id");
    key.iter_mut()
        .zip(sys::ticks().unwrap_or_default().to_le_bytes())
        .for_each(|(byte, tick)| *byte ^= tick);
    key
}

/// Generates a new key and encrypts it with the current one. `None` if the cluster has no key.
pub(crate) fn draw(running: &Config, force: bool) -> Option<KeyProposal> {
    let mut random = ClusterKey(vec![0; KEY_BYTES].into());
    if let Err(error) = getrandom::fill(&mut random.0) {
        error!(%error, "cannot get random numbers for a new cluster key");
        return None;
    }
    let wrapped = store::propose_key(&running.executive.links, random, &entropy())?;
    Some(KeyProposal { wrapped, force })
}

/// The cluster tag that all packets carry.
pub(crate) fn cluster_tag(config: &Config) -> u16 {
    let links = &config.executive.links;
    ClusterSecret::new(&links.protection, &links.cluster_name).tag()
}
