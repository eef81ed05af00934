//! Compares the failure timeout with the delays that were measured.

use api::NodeState;

use crate::{
    Action::Configure,
    Cause, Finding, Incident, Measure, Problem, Severity, duration,
    incidents::DAY_MS,
    timeline::{Timeline, ms},
};

/// A timeout is safe if it is this many times the longest delay.
const MARGIN: i64 = 2;

/// No shorter timeout is proposed: it would leave room for only a few lost heartbeats.
const TIMEOUT_MIN_MS: i64 = 500;

/// A longer interruption is an outage, which no timeout should hide.
pub(crate) const INTERRUPTION_MAX_MS: i64 = 30_000;

/// Proposes a longer timeout if the network needs it, or a shorter one if that would have been safe.
pub(super) fn check(
    timeline: &Timeline<'_>,
    local: &NodeState,
    incidents: &[Incident],
) -> Option<Finding> {
    let in_use = timeline
        .states()
        .flat_map(NodeState::links)
        .filter(|(node, link)| link.is_in_use && local.is_member(*node));
    // An average far below the maximum may come from a few answers that have waited for a paused node.
    let steady =
        in_use.filter_map(|(_, link)| link.rtt_us.filter(|rtt| *rtt >= link.rtt_max_us / 2));
    let rtt_us = steady.max().map_or(0, ms);
    // The token needs half a round trip for each hop.
    let rotation = rtt_us / 2_000 * ms(local.view.members.len() as u64);
    let token = ms(local.ring.token_timeout_ms);
    // An answer that has waited for a paused node distorts the round-trip time for some seconds.
    let is_recent = |it: &Incident| {
        it.problem.cause != Cause::Latency
            && it
                .end_ms
                .is_none_or(|end| timeline.now - end < INTERRUPTION_MAX_MS)
    };
    if rotation * 4 > token && !incidents.iter().any(is_recent) {
        let text = format!(
            "a token rotation takes about {rotation} ms, so the token timeout of {token} ms leaves too little time for \
             retransmissions"
        );
        return Some(
            Problem::new(Cause::TokenTimeout, [], text)
                .remedy(Configure, set_timeout(local, rotation * 8))
                .is(Severity::Warning),
        );
    }
    // Load has a daily rhythm: backups and updates run at night.
    let observed = timeline
        .states()
        .map(|state| ms(state.counters.observed_ms))
        .max()
        .filter(|observed| *observed >= DAY_MS)?;
    let delay = |incident: &Incident| match (incident.problem.cause, incident.problem.measure) {
        (Cause::Paused, Some(Measure::Milliseconds(lasted))) => lasted,
        // Something has outlasted the timeout, and has passed by itself.
        (Cause::Disconnected | Cause::OneWay | Cause::Silent | Cause::Unexplained, _) => {
            let is_brief = incident
                .end_ms
                .is_some_and(|end| end - incident.start_ms < INTERRUPTION_MAX_MS);
            if is_brief || incident.count > 1 {
                timeline.timeout
            } else {
                0
            }
        }
        _ => 0,
    };
    let measured = timeline
        .states()
        .map(|state| ms(state.counters.longest_delay_ms));
    let longest = measured.chain(incidents.iter().map(delay)).max()?;
    let safe = (longest * MARGIN)
        .max(TIMEOUT_MIN_MS)
        .unsigned_abs()
        .next_multiple_of(100)
        .cast_signed();
    let text = format!(
        "the longest pause or delay in {} was {longest} ms: a failure timeout of {safe} ms instead of {} ms would have been \
         safe, and a failover after the loss of a machine would start {} sooner",
        duration(observed),
        timeline.timeout,
        duration(timeline.timeout - safe)
    );
    let fast = if local.ring.is_compatible {
        "; corosyncctl config set totem.failure_detection fast"
    } else {
        ""
    };
    let remedy =
        format!("if that time was typical: corosyncctl config set totem.token {safe}{fast}");
    let problem = Problem {
        measure: Some(Measure::Milliseconds(safe)),
        ..Problem::new(Cause::FasterFailover, [], text)
    };
    // The delays of an absent node are not known, and a small gain is not worth a change.
    let is_worth_it =
        timeline.states().count() == local.nodes.len() && safe * 4 <= timeline.timeout * 3;
    is_worth_it.then(|| problem.remedy(Configure, remedy).is(Severity::Note))
}

/// The command that raises the failure timeout of all nodes to this time, or a little more.
pub(crate) fn set_timeout(local: &NodeState, milliseconds: i64) -> String {
    let key = if local.ring.is_compatible {
        "peer_timeout"
    } else {
        "token"
    };
    format!(
        "corosyncctl config set totem.{key} {}",
        milliseconds
            .unsigned_abs()
            .next_multiple_of(500)
            .min(600_000)
    )
}
