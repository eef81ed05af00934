//! `runtime.members`: the current and former members, and the version of each one's configuration
//! file.

use std::{collections::BTreeMap, net::SocketAddr};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ipc::message::cmap::Value;
use protocol::{Member, NodeId, links::Addresses};
use tracing::warn;

use super::{map::Map, well_known};
use crate::node::{outbox::Topic, sync::Completion};

/// State of all nodes that were in a ring with this one.
#[derive(Debug, Default)]
pub(super) struct Members {
    addresses: BTreeMap<NodeId, Addresses>,
    seen: BTreeMap<NodeId, KnownMember>,
    /// Versions that members have sent in the current sync. They reach cmap only if it completes.
    staged: BTreeMap<NodeId, u64>,
}

/// The only kind of message with [`Topic::Cmap`].
const VERSION: u8 = 1;

#[derive(Debug)]
struct KnownMember {
    /// Its incarnation in the current ring. `None`: the node is not a member.
    life: Option<Member>,
    joins: u32,
}

impl Members {
    /// No node has been in a ring yet. `addresses` are those of the configured nodes.
    pub(super) fn new(addresses: BTreeMap<NodeId, Addresses>) -> Self {
        Self {
            addresses,
            ..Self::default()
        }
    }

    /// Replaces the addresses of the configured nodes, after a reload.
    pub(super) fn reconfigure(&mut self, addresses: BTreeMap<NodeId, Addresses>, map: &mut Map) {
        for (&node, addresses) in addresses
            .iter()
            .filter(|(node, _)| self.seen.contains_key(node))
        {
            map.set(well_known::member(node, "ip"), links(addresses));
        }
        self.addresses = addresses;
    }

    /// Records the members of a new ring.
    pub(super) fn handle_ring(&mut self, members: &[Member], map: &mut Map) {
        self.staged.clear();
        for (&node, seen) in &mut self.seen {
            if seen.life.is_some() && !members.iter().any(|member| member.node == node) {
                seen.life = None;
                map.set(well_known::member(node, "status"), "left");
            }
        }
        for &member in members {
            self.join(member, map);
        }
    }

    fn join(&mut self, member: Member, map: &mut Map) {
        let node = member.node;
        let seen = self.seen.entry(node).or_insert_with(|| {
            if let Some(addresses) = self.addresses.get(&node) {
                map.set(well_known::member(node, "ip"), links(addresses));
            }
            map.set(well_known::member(node, "config_version"), 0u64);
            KnownMember {
                life: None,
                joins: 0,
            }
        });
        // A node may restart so fast that the others never lost it. Its new incarnation is a new
        // member and is counted.
        if seen.life != Some(member) {
            seen.life = Some(member);
            seen.joins = seen.joins.saturating_add(1);
            map.set(well_known::member(node, "join_count"), seen.joins);
            map.set(well_known::member(node, "status"), "joined");
        }
    }

    /// This node's part of the sync: the version of its configuration file. `None`: the file has no
    /// version.
    pub(super) fn part(map: &Map) -> Option<Bytes> {
        let version = version(map);
        (version != 0).then(|| Bytes::copy_from_slice(&version.to_be_bytes()))
    }

    /// Stores the version that a member has sent in the sync.
    pub(super) fn stage(&mut self, sender: NodeId, mut part: &[u8]) {
        if let Ok(version) = part.try_get_u64() {
            self.staged.insert(sender, version);
        }
    }

    /// The message after a reload: topic, kind, and version as a big-endian `u64`.
    pub(super) fn message(map: &Map) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(Topic::Cmap as u8);
        out.put_u8(VERSION);
        out.put_u64(version(map));
        out.freeze()
    }

    /// Records the version that a member has sent after a reload. `false`: the message is
    /// malformed.
    pub(super) fn handle_message(&mut self, sender: NodeId, message: &[u8], map: &mut Map) -> bool {
        let [_, VERSION, told @ ..] = message else {
            return false;
        };
        let Some(told) = told.first_chunk() else {
            return false;
        };
        // Only nodes that have been members have keys under `runtime.members`.
        if self.seen.contains_key(&sender) {
            map.set(
                well_known::member(sender, "config_version"),
                u64::from_be_bytes(*told),
            );
        }
        true
    }

    /// Completes a sync: writes the members' versions to cmap, and warns if they differ.
    pub(super) fn activate(&mut self, completion: &Completion, map: &mut Map) {
        let own = version(map);
        let staged = std::mem::take(&mut self.staged);
        for member in &completion.members {
            let node = member.node;
            let told = match staged.get(&node) {
                Some(version) if !completion.void.contains(&node) => *version,
                _ => 0,
            };
            map.set(well_known::member(node, "config_version"), told);
            // 0 means that the version is not set or not known, so there is nothing to compare.
            if told != own && told != 0 && own != 0 {
                warn!(%node, version = told, own, "node has a different totem.config_version: see `corosyncctl doctor`");
            }
        }
    }
}

/// corosync's format for a list of links. It counts them, whatever their numbers are.
fn links(addresses: &Addresses) -> String {
    let link = |(index, (_, address)): (usize, (_, SocketAddr))| {
        format!("r({index}) ip({}) ", address.ip())
    };
    addresses.iter().enumerate().map(link).collect()
}

/// The value of `totem.config_version`; 0 if there is none.
fn version(map: &Map) -> u64 {
    match map.get(well_known::CONFIG_VERSION.as_str()) {
        Some(Value::U64(version)) => *version,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use protocol::{BootId, RingId, RingSeq, links::LinkId};

    use super::*;

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn life(number: u32, boot: u64) -> Member {
        Member {
            node: node(number),
            boot: BootId(boot),
        }
    }

    fn world() -> (Members, Map) {
        let address = |number| {
            (
                node(number),
                SocketAddr::from(([10, 0, 0, number as u8], 5405)).into(),
            )
        };
        (Members::new([1, 2].map(address).into()), Map::default())
    }

    fn changes(map: &mut Map) -> Vec<String> {
        let line = |(key, value): (_, Option<Value>)| match value {
            Some(value) => format!("{key} {value}"),
            None => format!("{key} gone"),
        };
        let records = map.take_journal().into_iter();
        records
            .map(|record| line((record.key, record.change.new_value().cloned())))
            .collect()
    }

    #[test]
    fn a_node_that_returns_is_counted_before_it_is_shown_as_joined() {
        let (mut members, mut map) = world();
        members.handle_ring(&[life(1, 1), life(2, 1)], &mut map);
        assert_eq!(
            changes(&mut map)[4..],
            [
                "runtime.members.2.ip r(0) ip(10.0.0.2) ",
                "runtime.members.2.config_version 0",
                "runtime.members.2.join_count 1",
                "runtime.members.2.status joined",
            ]
        );
        members.handle_ring(&[life(1, 1)], &mut map);
        assert_eq!(changes(&mut map), ["runtime.members.2.status left"]);
        members.handle_ring(&[life(1, 1), life(2, 1)], &mut map);
        let back = [
            "runtime.members.2.join_count 2",
            "runtime.members.2.status joined",
        ];
        assert_eq!(changes(&mut map), back);
        members.handle_ring(&[life(1, 1), life(2, 7)], &mut map);
        assert_eq!(
            changes(&mut map),
            ["runtime.members.2.join_count 3"],
            "another life of it"
        );
    }

    #[test]
    fn the_addresses_of_a_node_are_those_on_all_links() {
        let address = |link, net| {
            (
                LinkId::new(link).expect("a link"),
                SocketAddr::from(([10, net, 0, 1], 5405)),
            )
        };
        let addresses: Addresses = [address(1, 77), address(4, 78)].into_iter().collect();
        assert_eq!(links(&addresses), "r(0) ip(10.77.0.1) r(1) ip(10.78.0.1) ");
    }

    #[test]
    fn versions_are_what_the_nodes_told_in_this_round() {
        let (mut members, mut map) = world();
        assert_eq!(
            Members::part(&map),
            None,
            "without a version there is nothing to tell"
        );
        map.configure([(well_known::CONFIG_VERSION, Value::U64(7))]);
        members.handle_ring(&[life(1, 1), life(2, 1)], &mut map);
        let part = Members::part(&map).expect("there is a version");
        members.stage(node(1), &part);
        members.stage(node(2), &[1, 2, 3]);
        let ring = RingId {
            seq: RingSeq(4),
            rep: node(1),
            nonce: 0,
        };
        let all = vec![life(1, 1), life(2, 1)];
        let completion = Completion {
            ring,
            members: all.clone(),
            survivors: all,
            void: vec![],
        };
        members.activate(&completion, &mut map);
        assert_eq!(
            map.get("runtime.members.1.config_version"),
            Some(&Value::U64(7))
        );
        assert_eq!(
            map.get("runtime.members.2.config_version"),
            Some(&Value::U64(0)),
            "it was no number"
        );
    }

    #[test]
    fn a_version_that_comes_after_a_reload_is_the_senders() {
        let (mut members, mut map) = world();
        map.configure([(well_known::CONFIG_VERSION, Value::U64(9))]);
        members.handle_ring(&[life(1, 1), life(2, 1)], &mut map);
        let message = Members::message(&map);
        assert_eq!(message[..], [6, 1, 0, 0, 0, 0, 0, 0, 0, 9]);
        assert!(members.handle_message(node(2), &message, &mut map));
        assert_eq!(
            map.get("runtime.members.2.config_version"),
            Some(&Value::U64(9))
        );
        assert!(
            members.handle_message(node(3), &message, &mut map),
            "a node that is not known yet"
        );
        assert_eq!(map.get("runtime.members.3.config_version"), None);
        for wrong in [&message[..9], &[6, 2, 0], &[6]] {
            assert!(!members.handle_message(node(2), wrong, &mut map));
        }
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let mut sender = Map::default();
        sender.set(well_known::CONFIG_VERSION, 7u64);
        samples::check_equal("wire/cmap-sync", Members::part(&sender));
        samples::check_bytes("wire/cmap", &[1], [Members::message(&sender)], |bytes| {
            let (mut members, mut map) = world();
            members.handle_ring(&[life(2, 1)], &mut map);
            members
                .handle_message(node(2), bytes, &mut map)
                .then_some(())?;
            let told = map
                .get(well_known::member(node(2), "config_version").as_str())?
                .clone();
            map.set(well_known::CONFIG_VERSION, told);
            Some(Members::message(&map).into())
        });
    }
}
