//! The texts and the advice for faults of single nodes.

use api::{
    ArbiterLoss, ArbiterStatus, DeviceLoss, NetworkFaultKind, NodeEvent, NodeState, Remedy,
    StopCause,
};

use crate::{
    cause::Cause,
    group::Group,
    problem::{Nodes, Problem},
    symptom::{Detail, Symptom},
    time::{Delta, End, SLACK},
    timeline::{Timeline, is_refused},
};

/// Sets the text and the advice of the group's problem.
pub(super) fn describe(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    let who = timeline.names.list(&group.nodes);
    match (group.cause(), group.detail()) {
        (Cause::Loopback, _) => {
            let link = problem.link.unwrap_or_default();
            problem.text = format!(
                "{who} {} a loopback address for link {link}, which connects no two machines",
                group.tense("uses", "used")
            );
            problem.check_there("look for the node's name beside 127.0.1.1 or ::1 in /etc/hosts");
        }
        (_, Detail::Network(fault)) => host_network(timeline, group, fault, problem),
        (_, Detail::Device(loss)) => device(timeline, &who, group, loss, problem),
        (_, Detail::Arbiter(address, loss)) => {
            let address = address.map(|it| it.to_string()).unwrap_or_default();
            arbiter(timeline, &who, group, &address, loss, problem);
        }
        (_, Detail::Stop(StopCause::Restarts)) => {
            problem.text = format!("corosync on {who} was restarted on request");
            problem.text += one_at_a_time(group);
        }
        (Cause::Stopped | Cause::Crashed | Cause::Restarted | Cause::Exited, _) => {
            exit(timeline, group, problem);
        }
        (Cause::Rebooted, _) => {
            problem.text = format!("{who} rebooted or lost power");
            let mut check = String::new();
            if group.nodes.len() > 1 {
                check += "check the power supply or the host that they share; ";
            }
            check += "`journalctl -b -1 -e` shows the last messages before it; check for fencing \
                      and watchdogs";
            problem.check_there(check);
        }
        (Cause::LogEnds, _) => {
            problem.text = format!(
                "the event log of {who} ends without a stop, as after a crash, a kill or a reset"
            );
            problem.check("see `uptime -s`, `journalctl -u corosync` and `journalctl -b -1 -e`");
        }
        (Cause::Paused, _) => paused(timeline, group, problem),
        _ => as_reported(timeline, group, problem),
    }
}

fn host_network(
    timeline: &Timeline<'_>,
    group: &Group<'_>,
    fault: NetworkFaultKind,
    problem: &mut Problem,
) {
    let who = timeline.names.list(&group.nodes);
    let peers = timeline.names.list(&group.peers);
    let link = problem.link.unwrap_or_default();
    let is = group.tense("is", "was");
    let is_shared = group.nodes.len() > 1;
    let (interface, has, are) = if is_shared {
        (
            "their interfaces",
            group.tense("have", "had"),
            group.tense("are", "were"),
        )
    } else {
        ("its interface", group.tense("has", "had"), is)
    };
    let state = match group.peers.len() {
        0 => format!("link {link} of {who} {is} down"),
        // Other peers may still be reachable over the link.
        _ => format!("link {link} of {who} {is} faulty"),
    };
    let check = match fault {
        NetworkFaultKind::Filtered => {
            let blocks = group.tense("blocks", "blocked");
            problem.text = format!(
                "the packet filter of {who} {blocks} its packets to {peers} on link {link}"
            );
            "compare `nft list ruleset` with the UDP ports that `ss -ulnp` shows for corosync"
        }
        NetworkFaultKind::InterfaceDown => {
            problem.text = format!("{state}: {interface} {are} down");
            "see `ip -br addr`"
        }
        NetworkFaultKind::NoCarrier => {
            problem.text = format!("{state}: {interface} {has} no carrier");
            if is_shared {
                "see `ip -br link`; check first the switch or the cable that they share"
            } else {
                "see `ip -br link`; check its cable and its switch port"
            }
        }
        NetworkFaultKind::NoRoute => {
            problem.text = format!("{state}: it {has} no route to {peers}");
            "compare `ip route` with the addresses in the node list"
        }
        NetworkFaultKind::NoAddress => {
            let has = group.tense("has", "had");
            let address = if is_shared {
                "their addresses"
            } else {
                "its address"
            };
            problem.text = format!("{state}: no interface {has} {address}");
            "compare `ip -br addr` with the address in the node list; the link starts when the \
             address is there, or when a reload brings the right one"
        }
        NetworkFaultKind::Unknown => {
            problem.text = format!("{state}: {interface} {are} not usable");
            "see `corosyncctl doctor`; that node runs a later release"
        }
    };
    problem.check_there(check);
}

fn device(
    timeline: &Timeline<'_>,
    who: &str,
    group: &Group<'_>,
    loss: DeviceLoss,
    problem: &mut Problem,
) {
    let does = group.tense("does", "did");
    let mut withheld = |cause| {
        problem.text = format!("the vote of corosync-qdevice {does} not count on {who}: {cause}");
        problem.check_there("see `corosyncctl quorum explain`");
    };
    let state = match loss {
        DeviceLoss::Outdated => return withheld("absent nodes may have changed /etc/pve"),
        DeviceLoss::Evicted => return withheld("absent nodes may have counted on a reset by sbd"),
        // A daemon cannot tell a program that has just started from one that does not run.
        DeviceLoss::Stopped => group.tense(
            "is not running there, or has not registered yet",
            "was not running there",
        ),
        DeviceLoss::NoVote => group.tense(
            "is registered, but casts no vote",
            "was registered, but cast no vote",
        ),
        DeviceLoss::Silent | DeviceLoss::Unknown => group.tense(
            "is registered, but does not poll",
            "was registered, but did not poll",
        ),
    };
    problem.text = format!("the quorum device {does} not vote for {who}: corosync-qdevice {state}");
    let mut check =
        "`journalctl -u corosync-qdevice` shows whether it reaches corosync-qnetd".to_owned();
    if loss == DeviceLoss::NoVote && timeline.local.view.members.len() < timeline.local.nodes.len()
    {
        check += "; if it does, that may have chosen another partition";
    }
    problem.check_there(check);
    problem.propose((loss == DeviceLoss::Stopped).then_some(Remedy::StartQdevice));
}

fn arbiter(
    timeline: &Timeline<'_>,
    who: &str,
    group: &Group<'_>,
    address: &str,
    loss: ArbiterLoss,
    problem: &mut Problem,
) {
    let check = match loss {
        ArbiterLoss::Duplicate => {
            let answer = group.tense("answer", "answered");
            problem.text = format!("two machines {answer} {who} as the arbiter {address}");
            "look for a copy of the arbiter's machine"
        }
        ArbiterLoss::NoSecret => {
            let is = group.tense("is", "was");
            problem.text = format!("the secret of the arbiter {address} {is} missing on {who}");
            "see `corosync -t` and `journalctl -u corosync`"
        }
        ArbiterLoss::Outdated => return outdated(timeline, who, group, address, problem),
        ArbiterLoss::NoRecord => {
            let has = group.tense("has", "had");
            problem.text = format!(
                "the arbiter {address} {has} no record of which nodes have the latest changes, \
                 which a failover needs"
            );
            "nodes with quorum restore it, on Proxmox VE once pmxcfs runs; \
             `journalctl -u corosync-arbiter` on its machine shows whether it was damaged"
        }
        ArbiterLoss::CannotStore => {
            let can = group.tense("cannot", "could not");
            problem.text =
                format!("the arbiter {address} {can} store its record, which a failover needs");
            "on its machine, check `journalctl -u corosync-arbiter`, and the disk of its state \
             directory"
        }
        ArbiterLoss::Silent | ArbiterLoss::Unknown => {
            let does = group.tense("does", "did");
            problem.text = format!("the arbiter {address} {does} not answer {who}");
            // It ignores a key that it does not have. Its replacement has to reach all nodes.
            if timeline.is_whole() && group.nodes.len() == timeline.local.nodes.len() {
                let address = address.to_owned();
                problem.propose(Remedy::ReinviteArbiter { address });
            }
            "on its machine, check `systemctl status corosync-arbiter`, `corosync-arbiter list` \
             and the firewall; during an upgrade, its log shows whether it has another release"
        }
    };
    problem.check(check);
}

fn outdated(
    timeline: &Timeline<'_>,
    who: &str,
    group: &Group<'_>,
    address: &str,
    problem: &mut Problem,
) {
    let mut current = Nodes::new();
    let mut times = Vec::new();
    for symptom in &group.symptoms {
        if let Some(NodeEvent::ArbiterLost {
            current: then,
            behind_since_ms,
            ..
        }) = symptom.event.map(|it| &it.what)
        {
            current.extend(then);
            times.extend(*behind_since_ms);
        } else if let Some(state) = timeline.state(symptom.from) {
            let refusing = state
                .arbiters()
                .iter()
                .filter(|it| it.status == ArbiterStatus::Outdated);
            current.extend(refusing.flat_map(|it| &it.current));
            times.extend(state.quorum.as_ref().and_then(|it| it.behind_since_ms));
        }
    }
    let one_of = if current.len() > 1 { "one of " } else { "" };
    let nodes = format!("{one_of}{}", timeline.names.list(&current));
    let waits = group.tense("waits", "waited");
    problem.text = format!("the arbiter {address} {waits} for {nodes}, ");
    if !group.end().is_open() {
        problem.text += &format!("which may have made changes without {who}");
        return;
    }
    // The partition has the changes of the member that was up to date last.
    let since_ms = times.into_iter().max();
    let subject = match group.nodes.len() {
        1 => who.to_owned(),
        _ => format!("the partition of {who}"),
    };
    problem.text += &api::missed_changes(&subject, since_ms);
    problem.check(format!(
        "{}; {}",
        Remedy::BringBackVoters { nodes },
        Remedy::ForceQuorum
    ));
}

fn exit(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    let who = timeline.names.list(&group.nodes);
    let symptoms = || group.symptoms.iter();
    let open = symptoms().filter(|symptom| symptom.end.is_open());
    let absent: Nodes = open.map(|symptom| symptom.from).collect();
    let is_startable = symptoms().all(|it| it.end.is_open() && lacks_daemon(timeline, it.from));
    // Other nodes have seen the end of a daemon, but cannot see a start whose packets do not reach
    // them.
    let is_witnessed = symptoms().any(|it| it.event.is_some_and(|event| event.node != it.from));
    let since = if is_startable || !is_witnessed {
        ""
    } else if group.nodes.is_subset(&absent) {
        ", and is still down or unreachable"
    } else {
        ", and then was down or unreachable"
    };
    match group.cause() {
        Cause::Stopped => {
            let order = one_at_a_time(group);
            problem.text = format!("corosync on {who} was stopped{order}{since}");
        }
        Cause::Crashed if group.detail() == Detail::FellSilent => {
            problem.text = format!("{who} fell silent, and its daemon then crashed or was killed");
        }
        Cause::Crashed => problem.text = format!("corosync on {who} crashed or was killed{since}"),
        Cause::Restarted => problem.text = format!("corosync on {who} restarted"),
        _ => as_reported(timeline, group, problem),
    }
    problem.check_there("see `journalctl -u corosync`");
    // Pacemaker fences a node whose daemon has failed, and a start must not come before that.
    let awaits_fencing = group.cause() != Cause::Stopped && timeline.local.is_shutdown_tracked;
    if !is_startable && !absent.is_empty() {
        problem.check_there("check that it is up and connected; see `systemctl status corosync`");
    } else if is_startable && !awaits_fencing {
        problem.propose(Remedy::StartDaemon);
    }
}

/// The end of a sentence about several nodes that were not stopped at the same moment.
fn one_at_a_time(group: &Group<'_>) -> &'static str {
    let mut stops = group.symptoms.clone();
    stops.sort_by_key(|stop| stop.start);
    let follows = |pair: &[&Symptom<'_>]| pair[0].end <= End::At(pair[1].start);
    if group.nodes.len() > 1 && stops.windows(2).all(follows) {
        ", one node at a time"
    } else if group.nodes.len() > 1 && stops[stops.len() - 1].start > group.start() + SLACK {
        ", at different times"
    } else {
        ""
    }
}

/// Only a machine that rejects packets is known to be up without its daemon.
fn lacks_daemon(timeline: &Timeline<'_>, node: u32) -> bool {
    // A node whose ring has not answered may just have been frozen, so what it knows may be old.
    let has_answered = |member: &u32| timeline.state(*member).is_some();
    let is_current = |state: &&NodeState| state.ring.members.iter().all(has_answered);
    let mut witnesses = timeline.states().filter(is_current);
    witnesses.any(|state| is_refused(state, node))
}

/// The daemon's own sentence says it best.
fn as_reported(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    use Cause::*;
    let reported = group.symptoms.iter().filter(|it| it.event.is_some());
    let text = match reported.max_by_key(|it| it.start).and_then(|it| it.event) {
        Some(event) => timeline.names.complete(&event.text),
        // Of these faults, only a missing socket is also taken from the present state.
        None => format!("no socket on link {}", problem.link.unwrap_or_default()),
    };
    problem.evidence.clear();
    problem.text = match group.cause() {
        // These sentences name their nodes.
        Duplicate | ReloadRefused | QuorumForced => text,
        // Only the refusal of a rejoin reports an exit without its reason.
        Exited if group.detail() == Detail::None => text,
        _ => format!("{}: {text}", timeline.names.list(&group.nodes)),
    };
    match group.cause() {
        NoSocket => problem.check_there("see `ip -br addr`; `ss -ulnp` shows who uses the port"),
        SlowMachine => problem.check_there("look for CPU load, a quota, swapping and steal time"),
        ClientDropped => problem.check_there("see the log of that process"),
        StateDir => problem.check_there("see `df -h`, `findmnt` and `dmesg`"),
        Duplicate => problem.check("compare the configuration files of the two machines"),
        _ => problem,
    };
}

/// A daemon that runs for less between two pauses may not get to answer its peers.
const RESUMED_MIN: Delta = Delta::millis(100);

fn paused(timeline: &Timeline<'_>, group: &Group<'_>, problem: &mut Problem) {
    let length = |pause: &Symptom<'_>| pause.end.time().unwrap_or(timeline.now) - pause.start;
    let pauses = || group.symptoms.iter().copied();
    let longest = pauses().map(length).max().unwrap_or_default();
    let mut who = timeline.names.list(&group.nodes);
    let check = if group.nodes.len() > 1 {
        if group.nodes.len() == timeline.local.nodes.len() {
            who = "all nodes".to_owned();
        }
        let is_shared = |one: &Symptom<'_>| {
            let overlaps =
                |it: &Symptom<'_>| it.covers(one.start, SLACK) || one.covers(it.start, SLACK);
            let has_it = |node: &u32| pauses().any(|it| it.from == *node && overlaps(it));
            group.nodes.iter().all(has_it)
        };
        let when = if pauses().all(is_shared) {
            " at the same moment"
        } else {
            ", not always together"
        };
        problem.text = format!("{who} were paused{when}, for up to {longest}");
        "look at what they share: their host, its storage, or a backup job"
    } else {
        let up_to = if pauses().count() > 1 { "up to " } else { "" };
        problem.text = format!("corosync on {who} was not scheduled for {up_to}{longest}");
        "look for CPU load, a CPU quota, swapping, snapshots and live migrations at that time"
    };
    // A longer timeout slows down every failover, so it is proposed only for a length that one node
    // has had twice.
    let recurs = |one: &&Symptom<'_>| {
        pauses().any(|it| it.from == one.from && it.start != one.start && length(it) >= length(one))
    };
    // Pauses without a gap between them are one silence to the other nodes.
    let is_resumed = |one: &Symptom<'_>| {
        let end = one.start + length(one);
        let follows = |it: &Symptom<'_>| it.start > one.start && it.start < end + RESUMED_MIN;
        pauses().any(|it| it.from == one.from && follows(it))
    };
    if let Some(lasted) = pauses().filter(recurs).map(length).max()
        && !pauses().any(is_resumed)
    {
        problem.propose(timeline.longer_timeout(lasted));
    }
    problem.check(check);
}
