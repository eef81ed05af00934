//! The sentence for each event, as the log and the history have it.

use std::{fmt, net::SocketAddr};

use crate::{
    Remedy,
    cause::{ArbiterLoss, PreviousRun, QuorumReason, RejectCause},
    event::{LostPercent, NodeEvent, PeerLink, StoredFiles},
    time::utc,
};

impl fmt::Display for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&sentence(self))
    }
}

fn sentence(event: &NodeEvent) -> String {
    use NodeEvent::*;
    match event {
        Started {
            version, previous, ..
        } => {
            let after = match previous {
                PreviousRun::Crashed => "; the previous run crashed or was killed",
                PreviousRun::MachineRestarted => {
                    "; the machine rebooted without an orderly stop of corosync"
                }
                _ => "",
            };
            format!("corosync {version} started{after}")
        }
        Stopped { cause, .. } => format!("corosync stopped: {}", cause.clause()),
        Ring {
            members,
            joined,
            lost,
            cause,
            by,
            ..
        } => {
            let mut text = format!("new ring of {}", list_ids(members));
            if !lost.is_empty() {
                text += &format!(", without {}", list_ids(lost));
            }
            if !joined.is_empty() {
                text += &format!(", joined by {}", list_ids(joined));
            }
            if let Some(cause) = cause {
                let by = by.unwrap_or_default().to_string();
                text += &format!(": {}", cause.clause().replace("{by}", &by));
            }
            text
        }
        QuorumLost(why) => format!("quorum lost: {}{}", why.reason, missing_votes(why)),
        QuorumMissing(why) => format!("no quorum: {}{}", why.reason, missing_votes(why)),
        QuorumGained(why) => format!("quorum gained: {}", why.reason),
        QuorumKept(why) => format!("quorum kept: {}{}", why.reason, missing_votes(why)),
        QuorumForced { by, absent } => {
            let mut text = format!("an administrator on node {by} forced the members to continue");
            if !absent.is_empty() {
                text += &format!(" without {}", list_ids(absent));
            }
            text
        }
        VotesWait {
            reason,
            awaits_join: true,
        } => format!("waiting for nodes: {reason}"),
        VotesWait { reason, .. } => format!("a change of the voters is waiting: {reason}"),
        PeerUp { peer, .. } => format!("node {peer} is reachable"),
        PeerDown { peer, cause, .. } => format!("node {peer} is unreachable: {}", cause.clause()),
        LinkUp(PeerLink { peer, link, .. }) => format!("link {link} to node {peer} is up"),
        LinkDown(PeerLink { peer, link, .. }) => format!("link {link} to node {peer} is down"),
        PathMtu {
            peer,
            link,
            mtu,
            before,
        } => format!("path MTU to node {peer} on link {link} changed from {before} to {mtu} bytes"),
        NoSocket { link, reason, .. } => format!("corosync has no socket on link {link}: {reason}"),
        Network(local) => {
            let mut place = local.address.to_string();
            if let Some(name) = &local.interface {
                place += &format!(" on {}", name.escape_debug());
            }
            let end = format!("this node's end of link {} ({place})", local.link);
            match &local.fault {
                Some(fault) => format!("{end} cannot send: {fault}"),
                None => format!("{end} can send again"),
            }
        }
        Losses { peer, link, loss } => {
            let LostPercent { from, to } = loss;
            format!("packet loss on link {link}: {from} % from node {peer} and {to} % to it")
        }
        LossesOver { peer, link } => {
            format!("packet loss on link {link} to node {peer} has stopped")
        }
        PeerPoor { peer, loss, .. } if loss.is_high() => {
            format!("many packets from or to node {peer} are lost")
        }
        PeerPoor { peer, .. } => {
            format!("node {peer} answers late or not at all")
        }
        PeerGood { peer } => format!("the connection to node {peer} is good again"),
        SelectiveLoss { from, to, way } => format!(
            "frames from node {from} reach node {to} only {}, so they are now sent that way",
            way.clause()
        ),
        Stalled {
            seq,
            lacking,
            holders,
        } => format!(
            "{} does not get from {} to {}, however it is sent",
            seq.map_or("the token".to_owned(), |seq| format!("frame {seq}")),
            list_ids(holders),
            list_ids(lacking)
        ),
        DeliveryStalled {
            lasted,
            limit,
            silent,
            has_ring_changed,
        } => {
            let mut text = format!(
                "no messages were delivered for {:.1} s",
                lasted.as_secs_f64()
            );
            if !silent.is_empty() {
                text += &format!(", while {} did not respond", list_ids(silent));
            }
            if !has_ring_changed {
                let limit = limit.as_secs_f64();
                text += &format!("; a silent node is evicted after {limit:.1} s");
            }
            text
        }
        Damped { target, by, wait } => {
            let how = "was lost repeatedly or in a stall, so flap damping keeps it out of the ring";
            let seconds = wait.as_secs_f64();
            match by {
                Some(by) => format!("this node {how} of node {by} for {seconds:.1} s"),
                None => format!("node {target} {how} for {seconds:.1} s"),
            }
        }
        Admitted { target, by } => {
            format!("an administrator on node {by} ended flap damping for node {target}")
        }
        RejoinRefused { target } => format!(
            "node {target} returned after its eviction, and has to be reset by diskless sbd before \
             it can rejoin"
        ),
        // corosync's phrase, which administrators search for.
        Paused { late } => format!(
            "corosync main process was not scheduled for {} ms",
            late.as_millis()
        ),
        Slow { percent } => {
            format!("corosync was scheduled late for {percent} % of the last few seconds")
        }
        SlowToken {
            rotation,
            limit,
            slowest,
        } => {
            let mut text = format!(
                "token rotation takes {} ms, more than half of the token timeout of {} ms",
                rotation.as_millis(),
                limit.as_millis()
            );
            if let Some(node) = slowest {
                text += &format!("; node {node} has the highest latency");
            }
            text
        }
        DeviceLost { cause } => format!(
            "the quorum device no longer votes for this node: {}",
            cause.clause()
        ),
        DeviceVotes => "the quorum device votes for this node".to_owned(),
        ArbiterLost {
            arbiter,
            cause,
            current,
            behind_since_ms,
        } => arbiter_lost(*arbiter, *cause, current, *behind_since_ms),
        CaughtUp => "this node is up to date with the cluster's changes".to_owned(),
        FellBehind { since_ms } => format!(
            "this node may lack changes that other nodes have made since {}",
            utc(*since_ms)
        ),
        ArbiterAnswers { arbiter } => format!("the arbiter at {arbiter} answers"),
        ClientCutOff {
            program, pid, rule, ..
        } => format!("client \"{program}\" (process {pid}) was disconnected: {rule}"),
        ClientHung(client) => client.to_string(),
        ClaimGranted { holder, omitted } => holder.sentence("now holds") + &omissions(*omitted),
        ClaimEnded {
            holder,
            cause,
            omitted,
        } => format!(
            "{}: {}{}",
            holder.sentence("no longer holds"),
            cause.clause(),
            omissions(*omitted)
        ),
        ClockSet { by_ms } => {
            let way = if *by_ms < 0 { "back" } else { "forward" };
            let tenths = by_ms.unsigned_abs() / 100;
            format!(
                "the clock was set {way} by {}.{} s",
                tenths / 10,
                tenths % 10
            )
        }
        Reloaded { by, .. } => format!("configuration reloaded, requested by node {by}"),
        ReloadRefused { nodes, reason, .. } => format!(
            "a reload was refused because of {}: {reason}",
            list_ids(nodes)
        ),
        KeyChanged { .. } => "the cluster key changed".to_owned(),
        Rejected {
            peer,
            reason,
            cause: RejectCause::OtherAddress,
            ..
        } => {
            format!("packets in the name of node {peer} are rejected: {reason}")
        }
        Rejected { peer, reason, .. } => format!("packets from node {peer} are rejected: {reason}"),
        DuplicateNode { target, source } => format!(
            "duplicate node id: another machine, {}, claims to be node {target} and is refused",
            source.ip()
        ),
        AddressTaken { peer } => {
            format!("packets arrive from node {peer}, but its address answers \"port unreachable\"")
        }
        InvitationReused {
            name,
            first,
            time,
            second,
        } => format!(
            "the invitation for {name} was used from {first} at {time}, and now again from \
             {second}. Unless you ran both joins yourself, consider the cluster key known: {}; \
             then {}",
            Remedy::RemoveIntruder { name: name.clone() },
            Remedy::ReplaceLeakedKey
        ),
        UnrequestedKeys { peer } => format!(
            "node {peer} has sent its keys in answer to a request that this node has not made: a \
             machine with the cluster key poses as this node, and can read the traffic. Unless \
             that is a clone of this machine, {}",
            Remedy::ReplaceLeakedKey
        ),
        Copied => "this machine was restored from a memory snapshot, or cloned".to_owned(),
        DiskFailed { error, .. } => error.clone(),
        DiskWorks { files } => match files {
            StoredFiles::History => "the event history can be written again".to_owned(),
            _ => "the state directory can be written again".to_owned(),
        },
        EventsMissing { count } => {
            format!("{count} events are missing from the history because the disk was too slow")
        }
        Unknown => "an event of another release".to_owned(),
    }
}

fn arbiter_lost(
    arbiter: SocketAddr,
    cause: ArbiterLoss,
    current: &[u32],
    behind_since_ms: Option<u64>,
) -> String {
    match cause {
        ArbiterLoss::Duplicate => {
            format!("two machines answer as the arbiter at {arbiter}, so its vote does not count")
        }
        ArbiterLoss::NoSecret => format!(
            "this node lacks the secret of the arbiter at {arbiter}, and cannot ask for its vote"
        ),
        ArbiterLoss::Outdated => format!(
            "the arbiter at {arbiter} waits for {}, {}",
            any_of(current),
            missed_changes("this node", behind_since_ms)
        ),
        ArbiterLoss::NoRecord => {
            format!("the arbiter at {arbiter} has no record of which nodes have the latest changes")
        }
        ArbiterLoss::CannotStore => format!("the arbiter at {arbiter} cannot store its record"),
        ArbiterLoss::Silent | ArbiterLoss::Unknown => {
            format!("the arbiter at {arbiter} does not answer")
        }
    }
}

/// The clause after the nodes for which an arbiter waits. `node` is the outdated one, and `since_ms`
/// its [`behind_since_ms`](crate::Quorum::behind_since_ms).
pub fn missed_changes(node: &str, since_ms: Option<u64>) -> String {
    let changes = match since_ms {
        Some(time) => format!("since {} that {node} lacks", utc(time)),
        None => format!("that {node} lacks (its history does not show since when)"),
    };
    format!("which may have made changes {changes}; forced quorum gives them up")
}

/// "node 1", or "one of nodes 1 and 2".
pub fn any_of(ids: &[u32]) -> String {
    let one_of = if ids.len() > 1 { "one of " } else { "" };
    format!("{one_of}{}", list_ids(ids))
}

fn missing_votes(why: &QuorumReason) -> String {
    match (&why.absent[..], why.lacks_device) {
        ([], false) => String::new(),
        ([], true) => "; missing votes: the quorum device".to_owned(),
        (nodes, false) => format!("; missing votes: {}", list_ids(nodes)),
        (nodes, true) => format!(
            "; missing votes: {}, and the quorum device",
            list_ids(nodes)
        ),
    }
}

fn omissions(count: u64) -> String {
    if count == 0 {
        return String::new();
    }
    format!("; earlier events of this user that were not recorded: {count}")
}

/// A list of nodes with more entries than this is abbreviated.
pub const LISTED_MAX: usize = 6;

/// Like [`list_nodes`], for ascending ids. A long list has ranges: `nodes 1-40 and 42-64`.
pub fn list_ids(ids: &[u32]) -> String {
    if ids.len() <= LISTED_MAX {
        return list_nodes(ids);
    }
    let ranges = ids.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    let text = list_nodes(ranges.map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    }));
    text.replacen("node ", "nodes ", 1)
}

/// `node 3`, `nodes 1 and 2`, `nodes 1, 2 and 3`.
pub fn list_nodes(nodes: impl IntoIterator<Item = impl ToString>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    match &nodes[..] {
        [] => "no node".to_owned(),
        [node] => format!("node {node}"),
        [others @ .., last] => format!("nodes {} and {last}", others.join(", ")),
    }
}
