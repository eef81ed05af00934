//! The texts and the advice for faults between nodes.

use api::{IcmpError, Link, RejectCause, Remedy};

use crate::{
    cause::Cause,
    group::Group,
    problem::{Measure, Problem},
    symptom::{Detail, Symptom},
    timeline::Timeline,
    words::guide,
};

/// Sets the text and the advice of the group's problem.
pub(super) fn describe(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    problem.text = text(timeline, group, problem.measure);
    advise(timeline, group, problem);
    if group.end().is_open()
        && let Some(link) = prohibited(timeline, group)
    {
        let address = link.address.map(|it| it.to_string()).unwrap_or_default();
        problem.text += &format!("; a firewall rejects packets to {address}");
        problem.check("see `nft list ruleset` on both nodes, and the firewalls on the way");
    }
}

/// A link of the group's paths for which the network answers "administratively prohibited".
fn prohibited<'a>(timeline: &Timeline<'a>, group: &Group<'_>) -> Option<&'a Link> {
    let ends = |it: &&Symptom<'_>| [(it.from, it.to), (it.to, it.from)];
    let paths = group.symptoms.iter().flat_map(ends);
    let peers = paths.filter_map(|(node, peer)| timeline.peer(node, peer));
    peers.flat_map(|peer| &peer.links).find(|link| {
        link.icmp_error == Some(IcmpError::Prohibited)
            && group.symptoms[0].link.is_none_or(|it| it == link.link)
    })
}

fn text(timeline: &Timeline<'_>, group: &Group<'_>, measure: Option<Measure>) -> String {
    let who = timeline.names.list(&group.nodes);
    let whom = timeline.names.others(&group.peers, &group.nodes);
    let mut place = match (group.nodes == group.peers, group.is_one_way) {
        (true, _) if group.nodes.len() == timeline.local.nodes.len() => "between all nodes".into(),
        (true, _) => format!("among {who}"),
        (false, true) => format!("from {who} to {whom}"),
        (false, false) if group.nodes.is_subset(&group.peers) => {
            let rest = timeline
                .names
                .others(&(&group.peers - &group.nodes), &group.nodes);
            format!("among {who}, and between them and {rest},")
        }
        (false, false) => format!("between {who} and {whom}"),
    };
    if let Some(count) = group.path_count {
        let all = group.nodes.len() * (group.nodes.len() - 1) / 2;
        place = format!("on at least {count} of the {all} paths {place}");
    }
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
            "packets {place} {are} answered with \"port unreachable\", although corosync {is} \
             running there"
        ),
        (Cause::OneWay, _) => format!(
            "packets {place} {} no answer in time, while packets in the other direction {}",
            group.tense("get", "got"),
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
            "{path} {} packets, measured at {percent} %",
            group.tense("loses", "lost")
        ),
        (Cause::Disconnected, _) => {
            format!("{path} {is} down, although corosync {is} running on both sides")
        }
        (Cause::LinkDown, _) => format!("{path} {is} down; another link {carries} the traffic"),
        (Cause::Latency, Some(Measure::Milliseconds(ms))) => {
            format!(
                "{path} {is} slow: answers {} up to {ms} ms",
                group.tense("take", "took")
            )
        }
        (Cause::PortClosed, _) => format!(
            "nothing {arrives} from {who}, and packets to there {are} answered with \"port \
             unreachable\""
        ),
        (Cause::NotConnected, _) => {
            format!("there {is} no connection {place} after an earlier fault had ended")
        }
        (Cause::Silent, _) => format!("nothing {arrives} from {who} at {whom}"),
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
        let mut check = format!("compare {} on both sides", what_differs(cause));
        if cause == RejectCause::OtherAddress {
            check += "; if that address is to stay, ";
            check += &guide("Change a node's address", "operations");
        }
        problem.check(check);
        let is_key = matches!(cause, RejectCause::OtherKey | RejectCause::FormerKey);
        problem.propose(is_key.then_some(Remedy::CopyKeyFile));
        return;
    }
    let parts = match common.map(|node| timeline.names.list(node)) {
        Some(node) => &format!("the interface, cable and switch of {node}"),
        None if nodes.len() > 1 => "the switches and routers that these paths share",
        None => "the interfaces, cables and switches of both nodes",
    };
    let advice = match group.cause() {
        Cause::AddressTaken => {
            "see `ip neigh`; look for a duplicate IP address, and for firewall rules that reject UDP"
        }
        // It is unlikely that several firewalls begin to drop the packets of one node together.
        Cause::OneWay if common == Some(nodes) => &format!(
            "several nodes do not answer {who}, so check first whether it can send: see `ip -s \
             link`, `dmesg` and `ip route` there, and its switch port"
        ),
        Cause::OneWay => &format!(
            "check the firewall and `corosyncctl doctor` on {}, the routes, and {parts}",
            timeline.names.list(peers)
        ),
        Cause::PathMtu => &format!("see `ip link`; compare the MTU of {parts}, and of tunnels"),
        Cause::PacketLoss => {
            &format!("see `ip -s link`; check {parts}, and the other traffic there")
        }
        Cause::Disconnected => &format!("check {parts}, and firewalls"),
        Cause::NotConnected => "the cause is not known; see the events of these nodes, in order",
        Cause::LinkDown => &format!("see `ip -br link`; check {parts}, and firewalls"),
        Cause::Latency => &format!("check the load of these nodes, and {parts}"),
        Cause::PortClosed => {
            "see `systemctl status corosync`; if it runs, compare `ss -ulnp` with the address above, and \
             check the firewall"
        }
        Cause::Silent if common == Some(peers) && peers.contains(&timeline.local.node) => &format!(
            "this node hears none of them, so check {parts} first, and its firewall for incoming \
             UDP; compare the addresses and ports with theirs"
        ),
        Cause::Silent => &format!(
            "see the console of {who}, and `corosyncctl doctor` there; check the address above, \
             firewalls, and {parts}"
        ),
        _ => "check network drivers, firewalls and packet inspection",
    };
    match group.cause() {
        Cause::PortClosed => problem.check_there(advice),
        _ => problem.check(advice),
    };
}

const fn why_rejected(cause: RejectCause) -> &'static str {
    match cause {
        RejectCause::OtherKey | RejectCause::FormerKey => "the cluster keys differ",
        RejectCause::OtherCluster => "the cluster names differ",
        RejectCause::OtherCipher => "the ciphers differ",
        RejectCause::OtherVersion => "the releases are incompatible",
        RejectCause::OtherProtocol => {
            "they have another format, as those of the original corosync do"
        }
        RejectCause::OtherAddress => "they come from an address that is not in the node list",
        RejectCause::NotListed => "the sender is not in the node list",
        RejectCause::Unknown => "they are invalid",
    }
}

const fn what_differs(cause: RejectCause) -> &'static str {
    match cause {
        RejectCause::OtherKey | RejectCause::FormerKey => "`corosyncctl key status`",
        RejectCause::OtherCluster => "totem.cluster_name",
        RejectCause::OtherCipher => "totem.crypto_cipher and totem.crypto_hash",
        RejectCause::OtherVersion | RejectCause::OtherProtocol => "`corosync -v`",
        RejectCause::OtherAddress => "the node list with ring0_bind, name resolution and NAT rules",
        RejectCause::NotListed => "the node list",
        RejectCause::Unknown => "`journalctl -u corosync -n 30`",
    }
}
