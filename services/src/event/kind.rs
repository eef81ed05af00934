//! The kinds of events, and their stable identifiers.

/// A kind of event. Its names never change, because alert rules and scripts contain them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct EventKind {
    /// The name in the history, in metrics and in the journal.
    pub name: &'static str,
    /// `MESSAGE_ID` in the journal.
    pub message_id: &'static str,
}

macro_rules! kinds {
    ($($kind:ident $name:literal $message_id:literal)*) => {
        impl EventKind {
            $(
                #[doc = concat!("The kind `", $name, "`.")]
                pub const $kind: Self = Self { name: $name, message_id: $message_id };
            )*

            /// All kinds.
            pub const ALL: &'static [Self] = &[$(Self::$kind),*];
        }
    };
}

kinds! {
    STARTED "started" "fbcd525225664de4a68b008de05e7736"
    STOPPED "stopped" "974ba9d8bb8b477fb420643726e32bcc"
    RING "ring" "5baa54a1a012417dbe67e39cf705aac3"
    QUORUM_LOST "quorum_lost" "7f6826a134cc4c11a60b8dd1b082f9a5"
    QUORUM_MISSING "quorum_missing" "3dc753bffb5b45adab277030a173838a"
    QUORUM_GAINED "quorum_gained" "e91a3253b8bf44a78bddc7ab843e8c2a"
    QUORUM_FORCED "quorum_forced" "0b6f4e1c52a7483d9c3e8a71d5f2b904"
    VOTES_WAIT "votes_wait" "c47d21e9836b4f05a1be70f9264d8c3a"
    PEER_UP "peer_up" "ec1a5eb3206e48a49c2110f6ad089431"
    PEER_DOWN "peer_down" "389e6aa5af0444f3b7492439334bf505"
    LINK_UP "link_up" "aa76b8e9d17d4e598e6123d6f814f50d"
    LINK_DOWN "link_down" "92b78259ad4a44cbae2661f7bf721da9"
    PATH_MTU "path_mtu" "cdeca2f3d49648ce9393a6099136fb75"
    NO_SOCKET "no_socket" "d06c2f6932cb41deb49595b21ca3d44a"
    LOSSES "losses" "bdd85b28ba7441768a9bcb59223ea724"
    LOSSES_OVER "losses_over" "bdb5b782291c4b1d8f2fed90b7080b65"
    PEER_POOR "peer_poor" "5a4bb1a2cf624dd18395e263c3b27d8e"
    PEER_GOOD "peer_good" "bc99e9506c884f6ca86822701f5a4a2b"
    SELECTIVE_LOSS "selective_loss" "3f9a6c0e71d24b58b6e2a94d07c1f5e3"
    STALLED "stalled" "a81d47f2c6e04935872b5fd3e90c6a14"
    DAMPED "damped" "6e0d5c93b1f74a28a4c7f2185be93d06"
    ADMITTED "admitted" "92f8a4176cd04be3b5092e7ac61f84d5"
    PAUSED "paused" "7ab40720fca14942b494d7ebbaa63227"
    PAUSE_EXPECTED "pause_expected" "e223a486ff664f79b5d706160b5799fa"
    PAUSE_OVER "pause_over" "be7c9b91e38e4869898883c412629490"
    SLOW "slow" "8184ab0fb5364c6b822dee8119f526dd"
    SLOW_TOKEN "slow_token" "d4367bc4617f4b448f0906a69d917898"
    DEVICE_LOST "device_lost" "af04b12158be4317b45ce97197b4bf65"
    DEVICE_VOTES "device_votes" "589dbb09c1bd4dec91b1fe0c1ecc11de"
    CLIENT_CUT_OFF "client_cut_off" "8601c3cb51424c8aac459be601d17d46"
    CLOCK_SET "clock_set" "1d32593e0700429d8f6d83808808a62b"
    RELOADED "reloaded" "fcf9d2c65929490a852cff0b3a400165"
    RELOAD_REFUSED "reload_refused" "1a24cf0075944cada5d7c01619979b26"
    KEY_CHANGED "key_changed" "4eb94149499a480ea9ffd19d370ee446"
    REJECTED "rejected" "71ccc82f5b4f4eb9b62141bfd8e945de"
    DUPLICATE_NODE "duplicate_node" "46fcca7996714236ae2c7cf911f301a6"
    ADDRESS_TAKEN "address_taken" "3034619ce7e148f9a7512410a15eed5b"
    INVITATION_REUSED "invitation_reused" "5d1c7be04f8a4e6b93a2c60d7e41f8b5"
    COPIED "copied" "06ce07f2595a49dd99dd64d643e11e23"
    DISK_FAILED "disk_failed" "eea8c13cf41646368324b3ed2a970841"
    DISK_WORKS "disk_works" "8f3cb1640a4e4db083cf1e5ae339c6ab"
    EVENTS_MISSING "events_missing" "c9aa73e8faa74af0b0ae124093bc394b"
}

impl EventKind {
    /// The kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name == name)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_and_message_ids_are_unique() {
        let names: BTreeSet<_> = EventKind::ALL.iter().map(|kind| kind.name).collect();
        let ids: BTreeSet<_> = EventKind::ALL.iter().map(|kind| kind.message_id).collect();
        assert_eq!([names.len(), ids.len()], [EventKind::ALL.len(); 2]);
        assert!(ids.iter().all(|id| id.len() == 32 && id.chars().all(|digit| digit.is_ascii_hexdigit())));
    }
}
