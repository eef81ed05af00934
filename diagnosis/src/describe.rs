//! The text and the remedy for a group of symptoms.

use api::Cause as Detail;

use crate::{
    Action::{
        self, Configure, FixClient, FixDevice, FixHost, FixNetwork, Investigate, StartDaemon,
    },
    Cause, Measure, Nodes, Problem, Remedy, checks, duration,
    incidents::Group,
    timeline::{OPEN, Timeline, is_refused},
};

/// More evidence repeats itself.
const EVIDENCE_MAX: usize = 2;

/// What a group is called, and what to do about it.
pub(crate) fn describe(timeline: &Timeline<'_>, group: &Group<'_>) -> Problem {
    let (first, names) = (group.symptoms[0], &timeline.names);
    let measures = group.symptoms.iter().filter_map(|symptom| symptom.measure);
    let mut problem = Problem {
        peers: group.peers.clone(),
        is_one_way: group.is_one_way,
        link: first.link,
        measure: if first.cause == Cause::PathMtu {
            measures.min()
        } else {
            measures.max()
        },
        ..Problem::new(first.cause, group.nodes.clone(), "")
    };
    for symptom in &group.symptoms {
        let report = symptom.event.map(|event| {
            format!(
                "{} reported: {}",
                names.label(event.node),
                names.complete(&event.text)
            )
        });
        let line = report.or_else(|| {
            symptom
                .remark
                .as_deref()
                .map(|remark| names.complete(remark))
        });
        let is_new = |line: &String| {
            problem.evidence.len() < EVIDENCE_MAX && !problem.evidence.contains(line)
        };
        problem.evidence.extend(line.filter(is_new));
    }
    let is_now = group.end() == OPEN;
    let (text, remedy) = if problem.peers.is_empty() || first.cause <= Cause::NoSocket {
        of_nodes(timeline, group, &mut problem, is_now)
    } else {
        of_paths(timeline, &problem, first.detail, is_now)
    };
    Problem {
        text,
        remedy,
        ..problem
    }
}

fn remedy(action: Action, on: &Nodes, text: impl Into<String>) -> Option<Remedy> {
    Some(Remedy {
        action,
        on: on.clone(),
        text: text.into(),
    })
}

fn of_nodes(
    timeline: &Timeline<'_>,
    group: &Group<'_>,
    problem: &mut Problem,
    is_now: bool,
) -> (String, Option<Remedy>) {
    let (first, names) = (group.symptoms[0], &timeline.names);
    let (who, peers, link) = (
        names.list(&group.nodes),
        names.list(&group.peers),
        first.link.unwrap_or_default(),
    );
    let tense = |now, past| if is_now { now } else { past };
    let there = |action, text: &str| remedy(action, &group.nodes, text);
    let while_open = |action, text: &str| there(action, text).filter(|_| is_now);
    // Only a machine that rejects packets is known to be up without its daemon. A node whose ring has not answered may just
    // have been frozen, so what it knows may be old.
    let current = timeline.states().filter(|state| {
        state
            .ring
            .members
            .iter()
            .all(|member| timeline.state(*member).is_some())
    });
    let is_startable = group
        .symptoms
        .iter()
        .all(|it| it.is_open() && current.clone().any(|state| is_refused(state, it.from)));
    let after_exit = |log: Option<&str>| match (is_now, is_startable) {
        (true, true) => there(
            StartDaemon,
            &(log.map(|log| format!("{log}; ")).unwrap_or_default() + "systemctl start corosync"),
        ),
        (true, false) => there(
            Investigate,
            "check that the machine is up and connected; systemctl status corosync",
        ),
        (false, _) => log.and_then(|log| there(Investigate, log)),
    };
    let log = Some("journalctl -u corosync shows why");
    // Other nodes have seen the end of a daemon, but cannot see a start whose packets do not reach them.
    let is_unseen = !is_startable
        && group
            .symptoms
            .iter()
            .any(|it| it.event.is_some_and(|event| event.node != it.from));
    let absent: crate::Nodes = group
        .symptoms
        .iter()
        .filter(|it| it.is_open())
        .map(|it| it.from)
        .collect();
    let ended = |how| match (is_unseen, is_now) {
        (false, _) => format!("corosync on {who} {how}"),
        (true, true) if !absent.is_empty() && !group.nodes.is_subset(&absent) => {
            format!(
                "corosync on {who} {how}, and is still down or unreachable on {}",
                timeline.names.list(&absent)
            )
        }
        (true, true) => format!("corosync on {who} {how}, and is still down or unreachable"),
        (true, false) => format!("corosync on {who} {how}, and then was down or unreachable"),
    };
    match (first.cause, first.detail) {
        (Cause::PacketFilter, _) => (
            format!(
                "the packet filter of {who} {} its packets to {peers} on link {link}",
                tense("blocks", "blocked")
            ),
            while_open(
                FixNetwork,
                "nft list ruleset; allow outgoing UDP to the ports that `ss -ulnp` shows for corosync",
            ),
        ),
        (Cause::Interface, detail) => {
            let (has, is) = (tense("has", "had"), tense("is", "was"));
            let up = format!(
                "ip link set {} up",
                device(timeline, first.from, first.link).unwrap_or("DEVICE")
            );
            let (what, fix) = match detail {
                Some(Detail::InterfaceDown) => (format!("its interface {is} down"), up.as_str()),
                Some(Detail::NoCarrier) => (
                    format!("its interface {has} no carrier"),
                    "ip -br link; check its cable and its switch port",
                ),
                Some(Detail::NoRoute) => (
                    format!("it {has} no route to {peers}"),
                    "ip route; restore the route",
                ),
                Some(Detail::Unknown) => (
                    format!("its interface {is} not usable"),
                    "corosyncctl doctor; that node runs a later release",
                ),
                _ => (
                    format!("no interface {has} its address"),
                    "ip -br addr; restore the address, a restart is not needed",
                ),
            };
            // A bad cable is still bad when the carrier is back.
            let remedy =
                there(FixNetwork, fix).filter(|_| is_now || detail == Some(Detail::NoCarrier));
            // Other peers may still be reachable over the link.
            let state = if group.peers.is_empty() {
                "down"
            } else {
                "faulty"
            };
            (format!("link {link} of {who} {is} {state}: {what}"), remedy)
        }
        (Cause::Stopped, Some(Detail::Restart)) => (
            format!("corosync on {who} was restarted by corosyncctl restart"),
            None,
        ),
        (Cause::Stopped, _) => (ended("was stopped"), after_exit(None)),
        (Cause::Crashed, _) => (ended("crashed or was killed"), after_exit(log)),
        (Cause::Restarted, _) => (format!("corosync on {who} restarted"), after_exit(log)),
        (Cause::Rebooted, _) => {
            let shared = if group.nodes.len() > 1 {
                "check the power supply or the host that they share; "
            } else {
                ""
            };
            let text = format!(
                "{shared}journalctl -b -1 -e shows the last messages before it; check for fencing and watchdogs"
            );
            (
                format!("{who} rebooted or lost power"),
                there(Investigate, &text),
            )
        }
        (Cause::Paused | Cause::Awaited, detail) => paused(timeline, group, problem, detail),
        (Cause::ArbiterLost, detail) => {
            let address = first
                .arbiter
                .map(|address| address.to_string())
                .unwrap_or_default();
            let replace = format!("corosyncctl arbiter add --replace {address} ADDRESS");
            if detail == Some(Detail::Duplicate) {
                let text = format!(
                    "two machines {} {who} as the arbiter {address}",
                    tense("answer", "answered")
                );
                (
                    text,
                    while_open(
                        FixDevice,
                        &format!("stop the copy, or give one of them a new key: {replace}"),
                    ),
                )
            } else {
                let fix = format!(
                    "on its machine, check `systemctl status corosync-arbiter`, `corosync-arbiter list` and the firewall; if it \
                     is lost: {replace}"
                );
                (
                    format!(
                        "the arbiter {address} {} not answer {who}",
                        tense("does", "did")
                    ),
                    while_open(FixDevice, &fix),
                )
            }
        }
        (Cause::DeviceClient, Some(Detail::Stopped)) => (
            format!(
                "the quorum device {} not vote for {who}: corosync-qdevice {} not running there",
                tense("does", "did"),
                tense("is", "was")
            ),
            while_open(
                FixDevice,
                "systemctl start corosync-qdevice; if it exits, journalctl -u corosync-qdevice shows why",
            ),
        ),
        (Cause::DeviceClient, _) => (
            format!(
                "the quorum device {} not vote for {who}: corosync-qdevice there has hung or died",
                tense("does", "did")
            ),
            while_open(
                FixDevice,
                "journalctl -u corosync-qdevice; systemctl restart corosync-qdevice",
            ),
        ),
        (Cause::DeviceNoVote, _) => (
            format!(
                "the quorum device {} not vote for {who}: corosync-qdevice is registered, but casts no vote",
                tense("does", "did")
            ),
            while_open(
                Investigate,
                "corosync-qdevice-tool -s shows whether it reaches corosync-qnetd, which may also vote for other nodes; check that \
                 machine and the network to it",
            ),
        ),
        (cause, _) => {
            // The daemon's own sentence says it best.
            let last = group
                .symptoms
                .iter()
                .filter(|symptom| symptom.event.is_some())
                .max_by_key(|symptom| symptom.start);
            let unbound = || {
                format!(
                    "no socket on link {link}: the address is not configured, or the port is in use"
                )
            };
            let text = last
                .and_then(|symptom| symptom.event)
                .map_or_else(unbound, |event| names.complete(&event.text));
            problem.evidence.clear();
            let remedy = match cause {
                Cause::NoSocket => while_open(
                    Investigate,
                    "ip -br addr; ss -ulnp shows the process that uses the port",
                ),
                Cause::Exited => after_exit(log),
                Cause::SlowMachine => {
                    there(FixHost, "top; look for CPU load, swapping and steal time")
                }
                Cause::ClientDropped => there(
                    FixClient,
                    "find out why that process misbehaved, and restart it if it has not reconnected",
                ),
                Cause::StateDir => while_open(
                    FixHost,
                    "df -h; findmnt; free space or repair the disk, a restart is not needed",
                ),
                Cause::Duplicate => remedy(
                    Configure,
                    &Nodes::new(),
                    "stop corosync on the other machine, or give it its own nodeid",
                ),
                _ => None,
            };
            let is_about_others = matches!(
                cause,
                Cause::Duplicate | Cause::ReloadRefused | Cause::QuorumForced
            );
            (
                if is_about_others {
                    text
                } else {
                    format!("{who}: {text}")
                },
                remedy,
            )
        }
    }
}

/// The interface of a node on a link, or else on its only link, if the node has told it.
fn device<'a>(timeline: &Timeline<'a>, node: u32, link: Option<u8>) -> Option<&'a str> {
    let all = &timeline.state(node)?.host.network;
    all.iter()
        .find(|own| link.map_or(all.len() == 1, |link| own.link == link))?
        .interface
        .as_deref()
}

fn paused(
    timeline: &Timeline<'_>,
    group: &Group<'_>,
    problem: &Problem,
    detail: Option<Detail>,
) -> (String, Option<Remedy>) {
    let Some(Measure::Milliseconds(longest)) = problem.measure else {
        return Default::default();
    };
    let (who, lasted, count) = (
        timeline.names.list(&problem.nodes),
        duration(longest),
        problem.nodes.len(),
    );
    if problem.cause == Cause::Awaited {
        return (format!("{who} was paused for {lasted}, as announced"), None);
    }
    let (text, check) = match (count, detail) {
        (1, Some(Detail::TimeOver)) => (
            format!("{who} was paused for {lasted}, longer than announced"),
            "announce more time",
        ),
        (1, _) => (
            format!("{who} was paused for up to {lasted}"),
            "look for CPU load, swapping, snapshots and live migrations at that time",
        ),
        _ => {
            let all = if count == timeline.facts.members.local.nodes.len() {
                "all nodes".to_owned()
            } else {
                who
            };
            let text = format!("{all} were paused at the same moment, for up to {lasted}");
            (
                text,
                "look at what they share: their host, its storage, or a backup job",
            )
        }
    };
    // A longer timeout slows down every failover, so it is proposed only for a length that one node has had twice.
    let all = || {
        group
            .symptoms
            .iter()
            .map(|pause| (pause.from, pause.start, pause.end - pause.start))
    };
    let recurs = |one: &(u32, i64, i64)| {
        all().any(|other| other.0 == one.0 && other.1 != one.1 && other.2 >= one.2)
    };
    let tolerate = match all().filter(recurs).map(|(.., lasted)| lasted).max() {
        Some(lasted) if (timeline.timeout..checks::INTERRUPTION_MAX_MS).contains(&lasted) => {
            format!(
                "; to tolerate the repeated pauses of up to {}, at the cost of a slower failover: {}",
                duration(lasted),
                checks::set_timeout(&timeline.facts.members.local, lasted * 3 / 2)
            )
        }
        _ => String::new(),
    };
    (
        text,
        remedy(FixHost, &Nodes::new(), format!("{check}{tolerate}")),
    )
}

fn of_paths(
    timeline: &Timeline<'_>,
    problem: &Problem,
    detail: Option<Detail>,
    is_now: bool,
) -> (String, Option<Remedy>) {
    let Problem { nodes, peers, .. } = problem;
    let (who, whom, own) = (
        timeline.names.list(nodes),
        timeline.names.list(peers),
        timeline.facts.members.local.node,
    );
    let tense = |now, past| if is_now { now } else { past };
    let place = match (nodes == peers, problem.is_one_way) {
        (true, _) if nodes.len() == timeline.facts.members.local.nodes.len() => {
            "between all nodes".to_owned()
        }
        (true, _) => format!("among {who}"),
        (false, true) => format!("from {who} to {whom}"),
        (false, false) => format!("between {who} and {whom}"),
    };
    let path = problem.link.map_or_else(
        || format!("the network {place}"),
        |link| format!("link {link} {place}"),
    );
    // One path does not show at which end the fault is. Several paths with one common end do.
    let common = [(nodes, peers), (peers, nodes)]
        .into_iter()
        .find(|(one, other)| one.len() == 1 && other.len() > 1);
    let common = common.map(|(one, _)| one.clone()).unwrap_or_default();
    let parts = match common.first() {
        Some(&node) => format!(
            "the interface, cable and switch port of {}",
            timeline.names.label(node)
        ),
        None if nodes.len() > 1 => "the switches and routers that these paths share".to_owned(),
        None => "the interfaces, cables and switch ports of both nodes".to_owned(),
    };
    let fix = |text: String| remedy(FixNetwork, &Nodes::new(), text);
    match (problem.cause, problem.measure) {
        (Cause::Rejected, _) => {
            let (why, fix) = rejected(detail);
            let odd = if common.is_empty() { nodes } else { &common };
            let text = format!("packets {place} {} rejected: {why}", tense("are", "were"));
            (text, remedy(Configure, odd, fix).filter(|_| is_now))
        }
        (Cause::AddressTaken, _) => (
            format!(
                "packets {place} {} not arrive: another machine answers at that address, or a firewall rejects them",
                tense("do", "did")
            ),
            remedy(
                Investigate,
                &Nodes::new(),
                "ip neigh; look for a duplicate IP address, and for firewall rules that reject UDP",
            ),
        ),
        (Cause::OneWay, _) => (
            format!(
                "packets {place} {} lost, while packets in the other direction {}",
                tense("are", "were"),
                tense("arrive", "arrived")
            ),
            fix(format!(
                "check the firewall for incoming UDP on {whom} (nft list ruleset), and the routes and filters on the way"
            )),
        ),
        (Cause::PathMtu, measure) => (
            match measure {
                Some(Measure::Bytes(mtu)) if mtu > 576 => {
                    format!("{path} {} a reduced path MTU of {mtu} bytes", tense("has", "had"))
                }
                _ => format!(
                    "{path} {} only very small packets, up to 576 bytes (IPv6: 1280)",
                    tense("carries", "carried")
                ),
            },
            fix(same_mtu(
                timeline,
                if common.is_empty() { nodes | peers } else { common.clone() },
                problem.link,
            )),
        ),
        (Cause::PacketLoss, Some(Measure::Percent(percent))) => (
            format!("{path} {} packets, up to {percent} %", tense("loses", "lost")),
            fix(format!("ip -s link; check {parts}")),
        ),
        (Cause::Disconnected, _) => (
            format!(
                "{path} {}, although corosync {} running on both sides",
                tense("is down", "was down"),
                tense("is", "was")
            ),
            fix(format!("check {parts}, and firewalls")),
        ),
        (Cause::LinkDown, _) => (
            format!(
                "{path} {} down; another link {} the traffic",
                tense("is", "was"),
                tense("carries", "carried")
            ),
            fix(format!("ip -br link; check {parts}, and firewalls")),
        ),
        (Cause::Latency, _) => (
            format!("answers {place} {} late", tense("are", "were")),
            remedy(Investigate, &Nodes::new(), format!("check the load of these nodes, and {parts}")),
        ),
        (Cause::PortClosed, _) => (
            format!(
                "nothing {} from {who}, and its machine {} packets: corosync {} not running there, or a firewall blocks it",
                tense("arrives", "arrived"),
                tense("rejects", "rejected"),
                tense("is", "was")
            ),
            remedy(
                Investigate,
                nodes,
                "systemctl status corosync; if it runs, open the UDP ports that `ss -ulnp` shows for it",
            )
            .filter(|_| is_now),
        ),
        (Cause::Silent, _) => {
            let text = format!(
                "nothing {} from {who} at {whom}; the evidence does not decide between a power failure, a hang and the network",
                tense("arrives", "arrived")
            );
            let check = if common.contains(&own) && peers.contains(&own) {
                format!("this node hears none of them, so check {parts} and its firewall first")
            } else if nodes.len() > 1 {
                format!(
                    "check the power of {who}, and the switch that they share; `corosyncctl doctor` there tells more"
                )
            } else {
                format!(
                    "check that {who} is powered on and responds on its console; `corosyncctl doctor` there tells more"
                )
            };
            (text, remedy(Investigate, &Nodes::new(), check).filter(|_| is_now))
        }
        _ => (
            format!("some frames {place} did not arrive in the usual way, although the links were up"),
            remedy(
                Investigate,
                &Nodes::new(),
                "check network drivers, firewalls and packet inspection; try totem.udp_offload = false",
            ),
        ),
    }
}

/// The advice on a small path MTU. `ends`: the nodes at which the fault can be.
fn same_mtu(timeline: &Timeline<'_>, ends: Nodes, link: Option<u8>) -> String {
    let show = |node| {
        let device = device(timeline, node, link)
            .map(|name| format!(" {name}"))
            .unwrap_or_default();
        format!("on {}: ip link show{device}; ", timeline.names.label(node))
    };
    ends.into_iter().map(show).collect::<String>()
        + "all interfaces, tunnels and switch ports on the path need the same MTU"
}

/// Why packets are rejected, and what to do on the node that differs.
fn rejected(detail: Option<Detail>) -> (&'static str, &'static str) {
    match detail {
        Some(Detail::OtherKey | Detail::FormerKey) => (
            "the cluster keys differ",
            "copy the key file from a quorate node to the node that is outside, then there: corosyncctl reload",
        ),
        Some(Detail::OtherCluster) => (
            "the cluster names differ",
            "if it belongs to this cluster, set totem.cluster_name as on the other nodes, then: systemctl restart corosync",
        ),
        Some(Detail::OtherCipher) => (
            "the ciphers differ",
            "set totem.crypto_cipher and totem.crypto_hash as on the other nodes, then: systemctl restart corosync",
        ),
        Some(Detail::OtherVersion) => (
            "the releases are incompatible, or one is the original corosync",
            "corosync -v; install the same release as on the other nodes, then: systemctl restart corosync",
        ),
        Some(Detail::OtherAddress) => (
            "they come from an address that is not in the node list",
            "compare its ring0_addr and further addresses with the source that the log shows; if NAT changes the address, \
             list the translated one, and set ring0_bind to the node's own",
        ),
        Some(Detail::NotListed) => (
            "the sender is not in the node list",
            "if it was removed: systemctl disable --now corosync; otherwise add it with corosyncctl node add",
        ),
        _ => ("they are invalid", "journalctl -u corosync -n 30"),
    }
}
