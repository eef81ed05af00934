//! The settings that must be equal on all nodes.
//!
//! A reload compares them in full, so that a refusal names each key with its values. When a ring forms, the nodes
//! compare a hash of each section only.
//!
//! The previous release does not have the keys that are new in this one. So leave out a new key as long as it has its
//! default value: then nodes of both releases agree, and if it has another value, the refusal names the nodes that lack it.

use std::{collections::BTreeMap, hash::Hasher as _, time::Duration};

use fnv::FnvHasher;
use protocol::NodeId;
use serde::{Deserialize, Serialize};
use votes::TieBreaker;

use super::ExecutiveSettings;

/// The common settings of one node, as human-readable names and values.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct CommonSettings {
    /// The nodes of the node list, ascending.
    pub(crate) nodes: Vec<NodeId>,
    /// Name and value of each setting, such as `totem.token` and `1000 ms`.
    pub(crate) values: BTreeMap<String, String>,
}

/// One hash for each section of the configuration. Equal sections have equal hashes. Different sections may collide,
/// but rarely. That is enough to detect mistakes; the digest does not protect against attacks, because members trust
/// each other.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Digest([u64; SECTIONS.len()]);

const SECTIONS: [&str; 3] = ["nodelist", "totem", "quorum"];

impl CommonSettings {
    pub(crate) fn of(settings: &ExecutiveSettings) -> Self {
        let nodes = settings.nodes();
        let mut this = Self {
            nodes: nodes.keys().copied().collect(),
            values: BTreeMap::new(),
        };
        for (node, addresses) in nodes {
            for (link, address) in addresses.iter() {
                // The zone and the flow label of an IPv6 address are local to each node, so they are left out.
                let (ip, port) = (address.ip(), address.port());
                this.add(
                    format!("nodelist.node {node} ring{link}_addr"),
                    format!("{ip} port {port}"),
                );
            }
        }
        this.totem(settings);
        this.quorum(settings);
        this
    }

    fn totem(&mut self, settings: &ExecutiveSettings) {
        let (ring, links) = (&settings.ring, &settings.links);
        let times = [
            ("token", ring.token_timeout),
            ("token_retransmit", ring.token_retransmit),
            ("hold", ring.token_hold),
            ("join", ring.join),
            ("consensus", ring.consensus),
            ("merge", ring.merge),
            ("heartbeat", links.heartbeat),
            ("peer_timeout", links.peer_timeout),
        ];
        times
            .into_iter()
            .for_each(|(key, time)| self.add(format!("totem.{key}"), milliseconds(time)));
        self.add(
            "totem.failure_detection".to_owned(),
            links.detection.name().to_owned(),
        );
        self.add(
            "totem.cluster_name".to_owned(),
            format!("{:?}", links.cluster_name),
        );
        // The key cannot be derived from its fingerprint.
        self.add(
            "totem.keyfile".to_owned(),
            format!("a key with fingerprint {:016x}", links.cluster_key().0),
        );
    }

    fn quorum(&mut self, settings: &ExecutiveSettings) {
        let Some(quorum) = &settings.quorum else {
            return;
        };
        let mut add = |key: &str, value: String| self.add(format!("quorum.{key}"), value);
        add("expected_votes", quorum.voter_set.expected().to_string());
        for voter in quorum.voter_set.seats() {
            add(
                &format!("votes of node {}", voter.node),
                voter.votes.to_string(),
            );
        }
        add("two_node", quorum.voter_set.rules().two_node.to_string());
        add("wait_for_all", quorum.wait_for_all.to_string());
        add(
            "expected_votes_tracking",
            quorum.expected_votes_tracking.to_string(),
        );
        add("lease", quorum.lease.to_string());
        let tie_breaker = match &quorum.voter_set.rules().tie_breaker {
            None => "none".to_owned(),
            Some(TieBreaker::Lowest) => "lowest".to_owned(),
            Some(TieBreaker::Highest) => "highest".to_owned(),
            Some(TieBreaker::List(nodes)) => format!("{nodes:?}"),
        };
        add("auto_tie_breaker", tie_breaker);
        let off = || "off".to_owned();
        add(
            "last_man_standing",
            quorum.last_man_standing.map_or_else(off, milliseconds),
        );
        add(
            "allow_downscale",
            quorum
                .downscale_floor
                .map_or_else(off, |floor| format!("down to {floor}")),
        );
        add(
            "device",
            quorum
                .device
                .map_or_else(off, |device| format!("{} votes", device.votes)),
        );
        if let Some(device) = quorum.device.filter(|device| device.arbiters != 0) {
            add(
                "arbiters",
                format!("a list with hash {:016x}", device.arbiters),
            );
        }
        settings
            .arbiters
            .preferred
            .iter()
            .for_each(|node| add("preferred_node", node.to_string()));
    }

    fn add(&mut self, name: String, value: String) {
        self.values.insert(name, value);
    }

    /// The settings that differ, one line for each. `theirs` are those of `node`.
    pub(crate) fn differences(&self, node: NodeId, theirs: &Self) -> Vec<String> {
        let mut names: Vec<&String> = self.values.keys().chain(theirs.values.keys()).collect();
        names.sort_unstable();
        names.dedup();
        let value =
            |of: &Self, name: &String| of.values.get(name).cloned().unwrap_or("missing".to_owned());
        let line = |name| {
            let (own, other) = (value(self, name), value(theirs, name));
            (own != other)
                .then(|| format!("{name} is {own}, but {other} in the file of node {node}"))
        };
        names.into_iter().filter_map(line).collect()
    }
}

fn milliseconds(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

impl Digest {
    /// The digest of a node's settings.
    pub(crate) fn of(settings: &ExecutiveSettings) -> Self {
        let common = CommonSettings::of(settings);
        Self(SECTIONS.map(|section| {
            let values = common
                .values
                .iter()
                .filter(|(name, _)| name.starts_with(section));
            hash(values.flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]))
        }))
    }

    pub(crate) fn parts(self) -> [u64; SECTIONS.len()] {
        self.0
    }

    #[cfg(test)]
    pub(crate) fn from_parts(parts: [u64; SECTIONS.len()]) -> Self {
        Self(parts)
    }

    /// The sections in which two configurations differ.
    pub(crate) fn differences(self, other: Self) -> Vec<&'static str> {
        let pairs = self.0.into_iter().zip(other.0);
        SECTIONS
            .into_iter()
            .zip(pairs)
            .filter(|(_, (ours, theirs))| ours != theirs)
            .map(|(name, _)| name)
            .collect()
    }
}

/// FNV-1a with 64 bits. Unlike the standard library's hasher, it gives the same value in every release.
pub(super) fn hash<'a>(texts: impl Iterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = FnvHasher::default();
    for text in texts {
        hasher.write(text);
        // Without a separator, "ab", "c" and "a", "bc" would have the same hash.
        hasher.write_u8(0xff);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_named_by_their_section() {
        let ours = Digest::from_parts([1, 2, 3]);
        assert_eq!(ours.differences(ours), [""; 0]);
        assert_eq!(ours.differences(Digest::from_parts([1, 0, 3])), ["totem"]);
        assert_eq!(
            ours.differences(Digest::from_parts([0, 2, 0])),
            ["nodelist", "quorum"]
        );
    }

    #[test]
    fn a_difference_names_the_key_and_both_values() {
        let with = |pairs: &[(&str, &str)]| CommonSettings {
            nodes: Vec::new(),
            values: pairs
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        };
        let ours = with(&[("totem.token", "1000 ms"), ("totem.join", "50 ms")]);
        let theirs = with(&[
            ("totem.token", "3000 ms"),
            ("totem.join", "50 ms"),
            ("nodelist.node 4", "there"),
        ]);
        let node = NodeId::new(2).expect("not zero");
        assert_eq!(
            ours.differences(node, &theirs),
            [
                "nodelist.node 4 is missing, but there in the file of node 2",
                "totem.token is 1000 ms, but 3000 ms in the file of node 2"
            ]
        );
        assert_eq!(ours.differences(node, &ours), [""; 0]);
    }

    #[test]
    fn where_a_text_ends_matters() {
        let fold = |texts: &[&str]| hash(texts.iter().map(|text| text.as_bytes()));
        assert_ne!(fold(&["ab", "c"]), fold(&["a", "bc"]));
        assert_eq!(fold(&["ab", "c"]), fold(&["ab", "c"]));
    }

    #[test]
    fn the_settings_of_earlier_releases_have_the_same_names_and_digests() {
        let settings = crate::executive::fixtures::voting(1, 3, Duration::from_secs(1));
        let digest = Digest::of(&settings).parts().map(u64::to_be_bytes);
        samples::check_equal("wire/settings-digest", digest);
        let values = CommonSettings::of(&settings).values;
        samples::check_words(
            "wire/settings",
            values
                .iter()
                .map(|(name, value)| format!("{name} = {value}")),
        );
    }
}
