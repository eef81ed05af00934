//! The settings that must be equal on all nodes.
//!
//! A reload compares them in full, so that a refusal names each key with its values. When a ring
//! forms, the nodes compare a hash of each section only.
//!
//! The table of keys in the crate `config` says which keys these are. This module adds the node
//! list and the cluster key, which changes without a new file.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hasher as _,
    net::SocketAddr,
};

use api::SettingValue;
use fnv::FnvHasher;
use protocol::NodeId;
use serde::{Deserialize, Serialize};

use super::ExecutiveSettings;

/// The common settings of one node.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct CommonSettings {
    /// The nodes of the node list, ascending.
    pub(crate) nodes: Vec<NodeId>,
    /// The value of each setting, by a name such as `totem.token` that begins with its section.
    pub(crate) values: BTreeMap<String, SettingValue>,
}

/// One hash for each section of the configuration. Equal sections have equal hashes. Different
/// sections may collide, but rarely. That is enough to detect mistakes; the digest does not protect
/// against attacks, because members trust each other.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct Digest([u64; SECTIONS.len()]);

const SECTIONS: [&str; 3] = ["nodelist", "totem", "quorum"];

impl CommonSettings {
    pub(crate) fn of(settings: &ExecutiveSettings) -> Self {
        let nodes = settings.nodes();
        let mut values = settings.common_values.clone();
        for (node, addresses) in &nodes {
            for (link, address) in addresses.iter() {
                // The zone and the flow label of an IPv6 address are local to each node.
                let address = SocketAddr::new(address.ip(), address.port());
                let name = format!("nodelist.node.{node}.ring{link}_addr");
                values.insert(name, SettingValue::Address(address));
            }
        }
        for voter in settings.quorum.iter().flat_map(|it| it.voter_set.voters()) {
            let name = format!("quorum.node.{}.votes", voter.node);
            values.insert(name, SettingValue::Number(voter.votes.into()));
        }
        let key = SettingValue::KeyFingerprint(settings.links.cluster_key().0);
        values.insert("totem.keyfile".to_owned(), key);
        Self {
            nodes: nodes.into_keys().collect(),
            values,
        }
    }

    /// The settings that differ, one line for each. `theirs` are those of `node`.
    pub(crate) fn differences(&self, node: NodeId, theirs: &Self) -> Vec<String> {
        let names: BTreeSet<&String> = self.values.keys().chain(theirs.values.keys()).collect();
        let text =
            |value: Option<&SettingValue>| value.map_or("missing".to_owned(), ToString::to_string);
        let line = |name: &String| {
            let own = text(self.values.get(name));
            let other = text(theirs.values.get(name));
            format!("{name} is {own}, but {other} in the file of node {node}")
        };
        let differs = |name: &&String| self.values.get(*name) != theirs.values.get(*name);
        let warning = (self.nodes != theirs.nodes).then(|| NEW_NODES.to_owned());
        let lines = names.into_iter().filter(differs).map(line);
        lines.chain(warning).collect()
    }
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
            hash(values.map(|entry| postcard::to_stdvec(&entry).expect("its length is known")))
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

const NEW_NODES: &str = "this cluster ignores new nodes until a reload has succeeded";

/// FNV-1a with 64 bits. Unlike the standard library's hasher, it gives the same value in every
/// release.
pub(super) fn hash(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part.as_ref());
        // Without a separator, "ab", "c" and "a", "bc" would have the same hash.
        hasher.write_u8(0xff);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        let ms = |time| SettingValue::Time(Duration::from_millis(time));
        let with = |pairs: &[(&str, SettingValue)]| CommonSettings {
            nodes: Vec::new(),
            values: pairs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), value.clone()))
                .collect(),
        };
        let ours = with(&[("totem.token", ms(1000)), ("totem.join", ms(50))]);
        let theirs = with(&[
            ("totem.token", ms(3000)),
            ("totem.join", ms(50)),
            ("nodelist.node 4", SettingValue::Text("there".to_owned())),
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
        samples::check_words("wire/settings", values.keys());
    }
}
