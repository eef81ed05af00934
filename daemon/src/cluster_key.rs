//! Packet salts, entropy for keys, and new cluster keys: generated on one node, encrypted for the others, and stored there.

use std::io;

use bytes::Bytes;
use config::{
    Config,
    keyfile::{self, KEY_BYTES, KEY_BYTES_MAX, KEY_BYTES_MIN},
};
use protocol::crypto::{ClusterKey, ClusterSecret, Fingerprint, Protection, Salt, noise::Key};
use services::executive::KEY_LASTING_BYTES;
use tracing::{error, info};

use crate::sys;

/// A salt for a batch of packets.
///
/// If a virtual machine is restored from a snapshot and its hypervisor does not notify the kernel, the kernel repeats its
/// random numbers for a while. The time-stamp counter, which differs by then, is therefore mixed in. If the kernel has no
/// random numbers, that counter and the packet numbers must suffice.
pub(crate) fn salt() -> Salt {
    Salt(getrandom::u64().unwrap_or_default() ^ sys::ticks().unwrap_or_default())
}

/// Random bytes for a sender key or an ephemeral key. The time-stamp counter is mixed in as for a salt.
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
pub(crate) fn draw(running: &Config) -> Option<Bytes> {
    let present = running.executive.links.protection.key()?;
    let mut key = ClusterKey(vec![0; KEY_BYTES].into());
    key.0
        .iter_mut()
        .zip(present.0.iter())
        .take(KEY_LASTING_BYTES)
        .for_each(|(new, old)| *new = *old);
    let wrapped =
        getrandom::fill(&mut key.0[KEY_LASTING_BYTES..]).and_then(|()| wrap(running, &key));
    wrapped
        .inspect_err(|error| error!(%error, "cannot get random numbers for a new cluster key"))
        .ok()
        .map(Bytes::from)
}

/// Encrypts a new key with the current one.
fn wrap(running: &Config, key: &ClusterKey) -> Result<Vec<u8>, getrandom::Error> {
    let mut nonce = [0; 12];
    getrandom::fill(&mut nonce)?;
    Ok(present(running).wrap_key(key, fingerprint(running, key), nonce))
}

/// Decrypts a key that another node has generated, and stores it next to the key file. Blocks on the disk.
///
/// # Errors
///
/// A message for the administrator.
#[expect(clippy::disallowed_methods, reason = "runs on a thread of the reload")]
pub(crate) fn receive(running: &Config, wrapped: &[u8]) -> Result<ClusterKey, String> {
    const OTHER_KEY: &str = "the new cluster key cannot be decrypted because this node and the sender use different \
        keys: first reload the configuration with the same key file on all nodes";
    let present = present(running);
    let own = running.executive.links.protection.key().ok_or(OTHER_KEY)?;
    if Fingerprint::of_wrapped(wrapped) == Some(present.fingerprint()) {
        return Ok(own.clone());
    }
    // If this node missed the last change, the key is encrypted with the key that it stored at that time.
    let key = present
        .unwrap_key(wrapped)
        .or_else(|| secret(running, stored(running)?).unwrap_key(wrapped))
        .ok_or(OTHER_KEY)?;
    if !(KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&key.0.len()) {
        return Err(format!("the new cluster key has {} bytes", key.0.len()));
    }
    let file = &running.key_file;
    wrap(running, &key)
        .map_err(io::Error::other)
        .and_then(|wrapped| keyfile::offer(file, (own, present.fingerprint()), &wrapped))
        .map_err(|error| {
            format!(
                "cannot store the new cluster key next to {}: {error}",
                file.display()
            )
        })?;
    Ok(key)
}

/// The new key that is stored beside the key file. `None` if there is none, or if the key file was replaced since then.
/// Blocks on the disk.
#[expect(clippy::disallowed_methods, reason = "runs before the loop")]
pub(crate) fn stored(running: &Config) -> Option<ClusterKey> {
    present(running).unwrap_key(&keyfile::stored(&running.key_file)?)
}

/// Writes the key in use to the key file. Blocks on the disk.
///
/// # Errors
/// If the file cannot be replaced. That is logged.
#[expect(clippy::disallowed_methods, reason = "runs on a thread of the reload")]
pub(crate) fn install(running: &Config) -> io::Result<()> {
    let (key, file) = (
        running.executive.links.protection.key(),
        running.key_file.display(),
    );
    key.map_or(Ok(()), |key| keyfile::install(&running.key_file, (key, present(running).fingerprint())))
        .inspect(|_| info!(%file, "wrote the new cluster key to the key file"))
        .inspect_err(|error| {
            error!(
                %file, %error,
                "cannot write the key file: free disk space; the daemon keeps trying, and a restart before that may keep \
                 this node from rejoining"
            );
        })
}

/// The cluster tag that all packets carry.
pub(crate) fn cluster_tag(config: &Config) -> u16 {
    present(config).tag()
}

fn present(running: &Config) -> ClusterSecret {
    let links = &running.executive.links;
    ClusterSecret::new(&links.protection, &links.cluster_name)
}

fn fingerprint(running: &Config, key: &ClusterKey) -> Fingerprint {
    secret(running, key.clone()).fingerprint()
}

/// The secret derived from another key in this cluster. Neither fingerprints nor encrypted keys depend on the cipher.
fn secret(running: &Config, key: ClusterKey) -> ClusterSecret {
    ClusterSecret::new(
        &Protection::Aes256Gcm(key),
        &running.executive.links.cluster_name,
    )
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    /// The configuration of a node with this key, in a directory of its own.
    fn node(key: u8) -> (tempfile::TempDir, Config) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (file, key_file) = (
            directory.path().join("corosync.toml"),
            directory.path().join("authkey"),
        );
        let text = "[totem]\ncluster_name = \"test\"\nkeyfile = \"authkey\"\n[[nodelist.node]]\nnodeid = 1\n\
                    ring0_addr = \"127.0.0.1\"\n";
        fs::write(&file, text).expect("the directory is ours");
        fs::write(&key_file, [key; 64]).expect("the directory is ours");
        fs::set_permissions(&key_file, fs::Permissions::from_mode(0o400))
            .expect("the file is ours");
        let config = config::load(&file).expect("a good file");
        (directory, config)
    }

    #[test]
    fn a_drawn_key_reaches_the_nodes_with_the_same_key_only() {
        let ((_one, here), (_two, there), (_three, other)) = (node(1), node(1), node(2));
        let wrapped = draw(&here).expect("the cluster has a key");
        let key = receive(&here, &wrapped).expect("its own key");
        assert_eq!(key.0.len(), KEY_BYTES);
        assert_eq!(receive(&there, &wrapped).expect("the same key").0, key.0);
        assert_eq!(stored(&there).expect("it is stored").0, key.0);
        assert_eq!(
            *keyfile::read(&there.key_file).expect("the old key").key.0,
            vec![1; 64]
        );
        let refused = receive(&other, &wrapped).expect_err("another key");
        assert!(refused.contains("use different keys"), "{refused}");

        // This node has switched keys, and the other one has missed that. The next key reaches both.
        let mut changed = here;
        changed.set_key(key.clone());
        let next = draw(&changed).expect("the cluster has a key");
        let next_key = receive(&changed, &next).expect("its own key");
        assert_eq!(
            keyfile::read(&changed.key_file)
                .expect("the first new key")
                .key
                .0,
            key.0
        );
        assert_eq!(
            receive(&there, &next).expect("the stored key opens it").0,
            next_key.0
        );
        assert_eq!(stored(&there).expect("it is stored").0, next_key.0);
        changed.set_key(next_key.clone());
        assert_eq!(
            receive(&changed, &next).expect("it has this key already").0,
            next_key.0
        );
        install(&changed).expect("replaced");
        assert_eq!(
            keyfile::read(&changed.key_file)
                .expect("the second new key")
                .key
                .0,
            next_key.0
        );

        // An administrator replaces the key file, which invalidates the stored key.
        let mut replaced = there;
        replaced.set_key(ClusterKey(vec![9; 64].into()));
        assert!(stored(&replaced).is_none());
    }
}
