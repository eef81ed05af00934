//! Compares the failure timeout with the delays that were measured.

use api::NodeState;

use super::{found::Found, proxmox::CLUSTER_FILE};
use crate::{
    cause::Cause,
    problem::{Action::Configure, EffectKind, Incident, Measure, Severity::*},
    time::{DAY, Delta, End, RECONNECT},
    timeline::Timeline,
};

/// A timeout is safe if it is this many times the longest delay.
const MARGIN: i64 = 2;

/// No shorter timeout is proposed: it would leave room for only a few lost heartbeats.
const TIMEOUT_MIN: Delta = Delta::millis(500);
const TIMEOUT_MAX: Delta = Delta::seconds(600);

/// A longer interruption is an outage, which no timeout should hide.
pub(crate) const INTERRUPTION_MAX: Delta = Delta::seconds(30);

/// Proposes a longer timeout if the network needs it, or a shorter one if that would have been
/// safe.
pub(super) fn check(timeline: &Timeline<'_>, incidents: &[Incident], found: &mut Found) {
    let local = timeline.local;
    let rtt_us = timeline
        .states()
        .flat_map(NodeState::links)
        .filter(|(node, link)| link.is_in_use && local.is_member(*node))
        // A new link has too few answers for an average.
        .filter(|(_, link)| Delta::millis(link.changed_ms_ago) > RECONNECT)
        // An average far below the maximum may come from a few answers that have waited for a
        // paused node.
        .filter_map(|(_, link)| link.rtt_us.filter(|rtt| *rtt >= link.rtt_max_us / 2))
        .fold(0, u64::max);
    // The token needs half a round trip for each hop.
    let hops = local.view.members.len() as u64;
    let rotation = Delta::millis(hops.saturating_mul(rtt_us / 2_000));
    let token_ms = local.ring.token_timeout_ms;
    // An answer that has waited for a paused node distorts the round-trip time for some seconds.
    let distorts = |it: &Incident| {
        it.problem.cause != Cause::Latency && End::At(timeline.now) < it.end() + INTERRUPTION_MAX
    };
    if rotation * 4 > Delta::millis(token_ms) && !incidents.iter().any(distorts) {
        let text = format!(
            "a token rotation takes about {} ms, so the token timeout of {token_ms} ms leaves too \
             little time for retransmissions",
            rotation.as_millis()
        );
        found
            .add(Warning, Cause::TokenTimeout, [], text)
            .remedy(Configure, set_timeout(timeline, rotation * 8));
    } else if !local.ring.is_compatible && timeline.states().count() == local.nodes.len() {
        // The delays of an absent node are not known. And a quiet week says little about the next
        // stall, so this is only for a cluster that has chosen fast detection.
        faster_failover(timeline, incidents, found);
    }
}

fn faster_failover(timeline: &Timeline<'_>, incidents: &[Incident], found: &mut Found) {
    let timeout = timeline.timeout;
    let mut observed = Delta::ZERO;
    let mut longest = Delta::ZERO;
    for NodeState { counters, .. } in timeline.states() {
        observed = observed.max(Delta::millis(counters.observed_ms));
        longest = longest.max(Delta::millis(counters.longest_delay_ms));
    }
    for it in incidents {
        // The counters know only the present run of each daemon.
        for near_miss in it
            .effects
            .iter()
            .filter(|it| it.kind == EffectKind::NearMiss)
        {
            longest = longest.max(Delta::millis(near_miss.lasted_ms.unsigned_abs()));
        }
        let is_brief = it.count > 1 || it.end() < End::At(it.start() + INTERRUPTION_MAX);
        longest = longest.max(match (it.problem.cause, it.problem.measure) {
            (Cause::Paused, Some(Measure::Milliseconds(ms))) => Delta::millis(ms.unsigned_abs()),
            // Something has outlasted the timeout, and has passed by itself.
            (Cause::Disconnected | Cause::OneWay | Cause::Silent | Cause::Unexplained, _)
                if is_brief =>
            {
                timeout
            }
            _ => continue,
        });
    }
    let safe = (longest * MARGIN).max(TIMEOUT_MIN).round_up(100);
    // Load has a daily rhythm: backups and updates run at night. And a small gain is not worth a
    // change.
    if observed < DAY || safe * 4 > timeout * 3 {
        return;
    }
    let safe_ms = safe.as_millis();
    let text = format!(
        "the longest pause or delay in {observed} was {} ms: a failure timeout of {safe_ms} ms \
         instead of {} ms would have been safe, and a failover after the loss of a machine would \
         start {} sooner",
        longest.as_millis(),
        timeout.as_millis(),
        timeout - safe
    );
    let fix = format!("if that time was typical: corosyncctl config set totem.token {safe_ms}");
    let problem = found.add(Note, Cause::FasterFailover, [], text);
    problem.measure = Some(Measure::time(safe));
    problem.remedy(Configure, fix);
}

/// The command that raises the failure timeout of all nodes to this time, or a little more.
pub(crate) fn set_timeout(timeline: &Timeline<'_>, timeout: Delta) -> String {
    let ms = timeout.round_up(500).min(TIMEOUT_MAX).as_millis();
    if timeline.facts.original.is_some() && timeline.facts.proxmox.is_some() {
        format!("set totem.token to {ms} in {CLUSTER_FILE}, and raise its config_version")
    } else if timeline.facts.original.is_some() {
        format!("set totem.token to {ms} on all nodes, then: corosync-cfgtool -R")
    } else if timeline.local.ring.is_compatible {
        format!("corosyncctl config set totem.peer_timeout {ms}")
    } else {
        format!("corosyncctl config set totem.token {ms}")
    }
}
