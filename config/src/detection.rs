//! The values of `totem.failure_detection`.

/// A set of defaults for the timeouts. The failure detector is the same for all, and evicts a node
/// that has been silent for `peer_timeout`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FailureDetection {
    /// `peer_timeout` is `token`, which is about a second.
    Fast,
    /// `peer_timeout` is about `token` plus `consensus`, with corosync's defaults for both.
    Compatible,
    /// The same sum, with defaults that hardly grow with the cluster.
    Patient,
}

impl FailureDetection {
    /// The value in the configuration file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fast => "fast",
            Self::Compatible => "compatible",
            Self::Patient => "patient",
        }
    }
}
