//! Keys of the sections `nodelist` and `uidgid`: the nodes, and the local users that may connect.

use std::collections::BTreeMap;

use api::SettingValue;
use protocol::links::LinkId;

use super::{
    build::{account, address, choice, integer, link_address, local_address, rows, text},
    in_use::{InUse, ToValue},
    row::{ChangedBy, Section, Unit},
};
use crate::settings::{Config, NodeSettings};

pub(super) static NODELIST: Section = Section {
    doc: "The list of nodes.",
    sections: &[&NODE],
    ..Section::once("nodelist")
};

static NODE: Section = Section {
    doc: "A node of the cluster. The list must have one section for each node, including this \
          one, and must be the same on all nodes. At most 128 nodes.",
    keys: rows!(&[
        /// The number of the node, unique in the cluster.
        integer("nodeid", 1, 4_294_967_295, Unit::None)
            .derived(
                "the IPv4 address as a number; an IPv6 address requires a nodeid",
                "1"
            )
            .reloads_for_others()
            .common_indirectly()
            .any_number()
            .in_use(|it| it.cluster.local.node.to_value()),
        /// The name of the node, unique in the cluster. Usually its host name: a node can use it to
        /// identify itself in the list (see system.local_nodeid).
        text("name", 255)
            .shared()
            .absent("the address of the node", "\"alpha\"")
            .reloads(),
        /// The address of the node on link 0. A host name is resolved at the start and at each
        /// reload. A link is a network between the nodes. With redundant links, the cluster
        /// survives the failure of one network. Every pair of nodes needs at least one link on
        /// which both have an address. All addresses on a link must have the same IP version.
        address("ring0_addr")
            .absent("the node does not have link 0", "\"192.0.2.1\"")
            .reloads()
            .common_indirectly(),
        /// The address of the node on link 1, a second network.
        link_address("ring1_addr", "\"198.51.100.1\""),
        /// The address of the node on link 2.
        link_address("ring2_addr", "\"203.0.113.1\""),
        /// The address of the node on link 3.
        link_address("ring3_addr", "\"2001:db8:3::1\""),
        /// The address of the node on link 4.
        link_address("ring4_addr", "\"2001:db8:4::1\""),
        /// The address of the node on link 5.
        link_address("ring5_addr", "\"2001:db8:5::1\""),
        /// The address of the node on link 6.
        link_address("ring6_addr", "\"2001:db8:6::1\""),
        /// The address of the node on link 7.
        link_address("ring7_addr", "\"2001:db8:7::1\""),
        /// Only for a node behind a NAT router: its own address on link 0. ring0_addr is then the
        /// address at which the other nodes reach it, and from which its packets arrive there. The
        /// router must translate addresses in both directions, and leave the port as it is.
        /// "0.0.0.0" and "::" stand for all addresses of the machine.
        local_address("ring0_bind", "\"10.0.0.1\""),
        /// The same for link 1.
        local_address("ring1_bind", "\"10.1.0.1\""),
        /// The same for link 2.
        local_address("ring2_bind", "\"10.2.0.1\""),
        /// The same for link 3.
        local_address("ring3_bind", "\"fd00:3::1\""),
        /// The same for link 4.
        local_address("ring4_bind", "\"fd00:4::1\""),
        /// The same for link 5.
        local_address("ring5_bind", "\"fd00:5::1\""),
        /// The same for link 6.
        local_address("ring6_bind", "\"fd00:6::1\""),
        /// The same for link 7.
        local_address("ring7_bind", "\"fd00:7::1\""),
        /// The number of votes of the node. Only used with a quorum provider. The sum over all
        /// nodes must not be 0.
        integer("quorum_votes", 0, VOTES_MAX, Unit::None)
            .or("1")
            .reloads()
            .common_indirectly(),
    ]),
    in_use: InUse::Each(nodes),
    ..Section::repeated("nodelist.node")
};

/// Maximum votes of a node or a device. The sum over the largest cluster fits into 32 bits.
pub(super) const VOTES_MAX: u64 = 1_000_000;

pub(super) static UIDGID: Section = Section {
    doc: "A user or group that may connect to the daemon. Root and the daemon's own user always \
          have full access. The group haclient, to which pacemaker's daemons belong, needs no \
          section. A section has uid, gid or both; a client needs to match only one of them. Files \
          in the directory uidgid.d next to this file can contain further sections: in TOML if the \
          file name ends in .toml, otherwise in the syntax of corosync.conf.",
    keys: rows!(&[
        /// The name or number of the user.
        account("uid")
            .absent("no user", "\"hacluster\"")
            .reloads()
            .in_use(|it| it.ipc.uids.to_value()),
        /// The name or number of the group. Only the primary group of a process counts.
        account("gid")
            .absent("no group", "\"haclient\"")
            .reloads()
            .in_use(|it| it.ipc.gids.to_value()),
        /// The access level. "read": query members, links, quorum, keys and statistics, for
        /// monitoring. "use": also join groups, and send and receive messages. "manage": also stop
        /// nodes, reload, change votes, act as a quorum device, write cmap keys other than local
        /// settings, and join groups whose names begin with "sbd:", "dlm:" or "pve_". If several
        /// sections match, the highest level applies. If a reload lowers the level, the affected
        /// clients are disconnected.
        choice("may", &["read", "use", "manage"])
            .local()
            .or("\"use\"")
            .ours()
            .reloads(),
    ]),
    changed_by: ChangedBy::Root,
    ..Section::repeated("uidgid")
};

fn nodes(config: &Config) -> BTreeMap<u32, SettingValue> {
    let entry = |node: &NodeSettings| (node.node.get(), SettingValue::Text(describe(node)));
    config.cluster.nodes.iter().map(entry).collect()
}

/// For example `node 1 "alpha" at 10.0.0.1:5405 and 10.1.0.1:5406 (link 1) with votes 1`.
fn describe(node: &NodeSettings) -> String {
    let mut addresses = Vec::new();
    for (link, address) in node.addresses.iter() {
        let mut text = address.to_string();
        if link != LinkId::default() {
            text += &format!(" (link {link})");
        }
        if let Some(bound) = node.bound.on(link).filter(|bound| *bound != address) {
            text += &format!(", bound to {bound}");
        }
        addresses.push(text);
    }
    let addresses = addresses.join(" and ");
    format!(
        "node {} {:?} at {addresses} with votes {}",
        node.node, node.name, node.votes
    )
}
