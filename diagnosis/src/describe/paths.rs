//! The texts and remedies for faults between nodes.

use api::RejectCause;

use crate::{
    cause::Cause,
    group::Group,
    problem::{
        Action::{Configure, FixNetwork, Investigate},
        Measure, Nodes, Problem,
    },
    symptom::Detail,
    timeline::Timeline,
};

/// Sets the text and the remedy of the group's problem.
pub(super) fn describe(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    problem.text = text(timeline, group, problem.measure);
    advise(timeline, group, problem);
}

fn text(timeline: &Timeline<'_>, group: &Group<'_>, measure: Option<Measure>) -> String {
    let who = timeline.names.list(&group.nodes);
    let whom = timeline.names.list(&group.peers);
    let place = match (group.nodes == group.peers, group.is_one_way) {
        (true, _) if group.nodes.len() == timeline.local.nodes.len() => "between all nodes".into(),
        (true, _) => format!("among {who}"),
        (false, true) => format!("from {who} to {whom}"),
        (false, false) => format!("between {who} and {whom}"),
    };
    let path = match group.symptoms[0].link {
        Some(link) => format!("link {link} {place}"),
        None => format!("the network {place}"),
    };
    let is = group.tense("is", "was");
    let are = group.tense("are", "were");
    let arrives = group.tense("arrives", "arrived");
    let carries = group.tense("carries", "carried");
    if let Detail::Rejected(cause) = group.detail() {
        return format!("packets {place} {are} rejected: {}", why_rejected(cause));
    }
    match (group.cause(), measure) {
        (Cause::AddressTaken, _) => format!(
            "packets {place} {} not arrive: another machine answers at that address, or a \
             firewall rejects them",
            group.tense("do", "did")
        ),
        (Cause::OneWay, _) => format!(
            "packets {place} {are} lost, while packets in the other direction {}",
            group.tense("arrive", "arrived")
        ),
        (Cause::PathMtu, Some(Measure::Bytes(mtu))) if mtu > 576 => format!(
            "{path} {} a reduced path MTU of {mtu} bytes",
            group.tense("has", "had")
        ),
        (Cause::PathMtu, _) => {
            format!("{path} {carries} only very small packets, up to 576 bytes (IPv6: 1280)")
        }
        (Cause::PacketLoss, Some(Measure::Percent(percent))) => format!(
            "{path} {} packets, up to {percent} %",
            group.tense("loses", "lost")
        ),
        (Cause::Disconnected, _) => {
            format!("{path} {is} down, although corosync {is} running on both sides")
        }
        (Cause::LinkDown, _) => format!("{path} {is} down; another link {carries} the traffic"),
        (Cause::Latency, _) => format!("answers {place} {are} late"),
        (Cause::PortClosed, _) => format!(
            "nothing {arrives} from {who}, and its machine {} packets: corosync {is} not running \
             there, or a firewall blocks it",
            group.tense("rejects", "rejected")
        ),
        (Cause::Silent, _) => format!(
            "nothing {arrives} from {who} at {whom}; the evidence does not decide between a power \
             failure, a hang and the network"
        ),
        _ => format!(
            "some frames {place} did not arrive in the usual way, although the links were up"
        ),
    }
}

fn advise(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    let Group { nodes, peers, .. } = group;
    let who = timeline.names.list(nodes);
    // One path does not show at which end the fault is. Several paths with one common end do.
    let common = match (nodes.len(), peers.len()) {
        (1, 2..) => Some(nodes),
        (2.., 1) => Some(peers),
        _ => None,
    };
    if let Detail::Rejected(cause) = group.detail() {
        let odd = common.unwrap_or(nodes).clone();
        return problem.remedy_on(odd, Configure, end_rejection(cause));
    }
    let parts = match common.map(|node| timeline.names.list(node)) {
        Some(node) => &format!("the interface, cable and switch port of {node}"),
        None if nodes.len() > 1 => "the switches and routers that these paths share",
        None => "the interfaces, cables and switch ports of both nodes",
    };
    let advice = match group.cause() {
        Cause::AddressTaken => {
            "ip neigh; look for a duplicate IP address, and for firewall rules that reject UDP"
        }
        Cause::OneWay => &format!(
            "check the firewall for incoming UDP on {} (nft list ruleset), and the routes and \
             filters on the way",
            timeline.names.list(peers)
        ),
        Cause::PathMtu => &same_mtu(timeline, common.unwrap_or(&(nodes | peers)), problem.link),
        Cause::PacketLoss => &format!("ip -s link; check {parts}"),
        Cause::Disconnected => &format!("check {parts}, and firewalls"),
        Cause::LinkDown => &format!("ip -br link; check {parts}, and firewalls"),
        Cause::Latency => &format!("check the load of these nodes, and {parts}"),
        Cause::PortClosed => {
            "systemctl status corosync; if it runs, open the UDP ports that `ss -ulnp` shows for it"
        }
        Cause::Silent if common == Some(peers) && peers.contains(&timeline.local.node) => {
            &format!("this node hears none of them, so check {parts} and its firewall first")
        }
        Cause::Silent if nodes.len() > 1 => &format!(
            "check the power of {who}, and the switch that they share; `corosyncctl doctor` there \
             tells more"
        ),
        Cause::Silent => &format!(
            "check that {who} is powered on and responds on its console; `corosyncctl doctor` \
             there tells more"
        ),
        _ => {
            "check network drivers, firewalls and packet inspection; try totem.udp_offload = false"
        }
    };
    match group.cause() {
        Cause::PortClosed => problem.remedy_there(Investigate, advice),
        // The evidence does not show that the network is at fault.
        Cause::AddressTaken | Cause::Latency | Cause::Silent | Cause::SelectiveLoss => {
            problem.remedy(Investigate, advice);
        }
        _ => problem.remedy(FixNetwork, advice),
    }
}

/// The advice on a small path MTU. `ends`: the nodes at which the fault can be.
fn same_mtu(timeline: &Timeline<'_>, ends: &Nodes, link: Option<u8>) -> String {
    let mut advice = String::new();
    for &node in ends {
        let label = timeline.names.label(node);
        advice += &match timeline.interface(node, link) {
            Some(name) => format!("on {label}: ip link show {name}; "),
            None => format!("on {label}: ip link show; "),
        };
    }
    advice + "all interfaces, tunnels and switch ports on the path need the same MTU"
}

const fn why_rejected(cause: RejectCause) -> &'static str {
    match cause {
        RejectCause::OtherKey | RejectCause::FormerKey => "the cluster keys differ",
        RejectCause::OtherCluster => "the cluster names differ",
        RejectCause::OtherCipher => "the ciphers differ",
        RejectCause::OtherVersion => {
            "the releases are incompatible, or one is the original corosync"
        }
        RejectCause::OtherAddress => "they come from an address that is not in the node list",
        RejectCause::NotListed => "the sender is not in the node list",
        RejectCause::Unknown => "they are invalid",
    }
}

/// What to do on the node that differs.
const fn end_rejection(cause: RejectCause) -> &'static str {
    match cause {
        RejectCause::OtherKey | RejectCause::FormerKey => {
            "copy the key file from a quorate node to the node that is outside, then there: \
             corosyncctl reload"
        }
        RejectCause::OtherCluster => {
            "if it belongs to this cluster, set totem.cluster_name as on the other nodes, then: \
             systemctl restart corosync"
        }
        RejectCause::OtherCipher => {
            "set totem.crypto_cipher and totem.crypto_hash as on the other nodes, then: systemctl \
             restart corosync"
        }
        RejectCause::OtherVersion => {
            "corosync -v; install the same release as on the other nodes, then: systemctl restart \
             corosync"
        }
        RejectCause::OtherAddress => {
            "compare its ring0_addr and further addresses with the source that the log shows; if \
             NAT changes the address, list the translated one, and set ring0_bind to the node's \
             own"
        }
        RejectCause::NotListed => {
            "if it was removed: systemctl disable --now corosync; otherwise add it with \
             corosyncctl node add"
        }
        RejectCause::Unknown => "journalctl -u corosync -n 30",
    }
}
