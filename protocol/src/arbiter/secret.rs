//! What the nodes store for an arbiter, and how its key follows from that.
//!
//! ```text
//! key = Expand(Extract(salt = cluster name, secret), "totem arbiter 1", 32)
//! ```

use std::fmt;

use hkdf::Hkdf;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use super::ArbiterKey;

/// Random bytes that all nodes have for one arbiter. They are independent of the cluster key, and
/// the arbiter never sees them. `Debug` does not print them.
#[derive(Clone, Eq, PartialEq, Deserialize, Serialize, Zeroize, ZeroizeOnDrop)]
pub struct ArbiterSecret(pub [u8; 32]);

impl ArbiterSecret {
    /// The key of the cluster with this name. A copy of the cluster under another name gets another
    /// key, which the arbiter does not know.
    pub fn key(&self, cluster_name: &str) -> ArbiterKey {
        let mut key = Zeroizing::new([0; 32]);
        Hkdf::<Sha256>::new(Some(cluster_name.as_bytes()), &self.0)
            .expand(b"totem arbiter 1", &mut *key)
            .expect("32 bytes are within HKDF's limit");
        ArbiterKey::new(key)
    }
}

impl fmt::Debug for ArbiterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ArbiterSecret(..)")
    }
}
