//! The symptoms of single nodes: when a daemon did not run, and what it has reported about its own machine.

use api::{EventKind as Kind, NodeState};

use crate::{
    Cause, Measure,
    network::{Loss, partial},
    symptom::{RECONNECT_MS, SLACK_MS, Symptom},
    timeline::{OPEN, Row, Span, Timeline, heard, ms},
};

/// All symptoms of single nodes in the events.
pub(crate) fn symptoms<'a>(timeline: &Timeline<'a>, losses: &[Loss<'a>]) -> Vec<Symptom<'a>> {
    let mut symptoms = pauses(timeline);
    for log in timeline.logs.values() {
        for (index, &row) in log.iter().enumerate() {
            let node = [row.node; 2];
            symptoms.extend(match (row.kind, row.cause) {
                (Kind::Stopped, detail) => {
                    let is_asked = matches!(detail, Some(api::Cause::Asked | api::Cause::Restart));
                    let next = log[index..]
                        .iter()
                        .find(|next| next.run != row.run)
                        .map_or(OPEN, |next| next.at);
                    let cause = if is_asked {
                        Cause::Stopped
                    } else {
                        Cause::Exited
                    };
                    Some(Symptom {
                        detail,
                        ..Symptom::of(cause, node, row, next)
                    })
                }
                (Kind::Started, Some(detail)) => {
                    let cause = if detail == api::Cause::MachineRestart {
                        Cause::Rebooted
                    } else {
                        Cause::Crashed
                    };
                    let (start, is_vague) = death(row, log[..index].last().copied(), losses);
                    Some(Symptom {
                        start,
                        is_vague,
                        ..Symptom::of(cause, node, row, row.at)
                    })
                }
                _ => report(row).filter(|_| timeline.is_dated(row)),
            });
        }
    }
    add_witnessed(timeline, losses, &mut symptoms);
    // These last until the node reports their end. A fault of the network replaces the previous one.
    for (kind, ends) in [
        (Kind::Network, Kind::Network),
        (Kind::DeviceLost, Kind::DeviceVotes),
        (Kind::DiskFailed, Kind::DiskWorks),
    ] {
        for span in timeline.spans(kind, |span, event| {
            event.kind == ends && event.link == span.row.link
        }) {
            let Some(detail) = span.row.cause else {
                continue;
            };
            let cause = match (kind, detail) {
                (Kind::Network, api::Cause::Filtered) => Cause::PacketFilter,
                (Kind::Network, _) => Cause::Interface,
                (Kind::DeviceLost, api::Cause::NoVote) => Cause::DeviceNoVote,
                (Kind::DeviceLost, _) => Cause::DeviceClient,
                _ => Cause::StateDir,
            };
            let symptom = Symptom::of(cause, [span.row.node, span.about], span.row, span.end);
            symptoms.push(Symptom {
                detail: Some(detail),
                ..symptom
            });
        }
    }
    symptoms.extend(lost_arbiters(timeline));
    let is_bound = |link, event: &api::Event| event.kind == Kind::LinkUp && event.link == link;
    for span in timeline.spans(Kind::NoSocket, |span, event| is_bound(span.row.link, event)) {
        let sockets = timeline
            .state(span.about)
            .map_or(&[][..], |state| &state.host.sockets);
        let is_open = sockets
            .iter()
            .any(|socket| Some(socket.link) == span.row.link && socket.is_open);
        let connected = timeline
            .rows(Kind::PeerUp)
            .find(|row| row.node == span.about && row.at >= span.row.at);
        let end = if is_open && span.end == OPEN {
            connected.unwrap_or(span.row).at
        } else {
            span.end
        };
        symptoms.push(Symptom::of(Cause::NoSocket, [span.about; 2], span.row, end));
    }
    symptoms
}

/// When arbiters did not count.
fn lost_arbiters<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let spans = timeline.spans(Kind::ArbiterLost, |span, event| {
        event.arbiter == span.row.arbiter
    });
    let symptom = |span: &Span<'a>| {
        let Span { row, about, end } = *span;
        let is_listed =
            |state| arbiters(state).any(|it| it.addresses.first() == row.arbiter.as_ref());
        // An arbiter that was removed never answers again.
        let is_removed =
            end == OPEN && timeline.state(about).is_some_and(|state| !is_listed(state));
        let mut reloads = timeline
            .rows(Kind::Reloaded)
            .filter(|it| it.node == about && it.at >= row.at);
        let end = if is_removed {
            reloads.next().unwrap_or(row).at
        } else {
            end
        };
        Symptom {
            detail: row.cause,
            ..Symptom::of(Cause::ArbiterLost, [about; 2], row, end)
        }
    };
    spans.iter().map(symptom).collect()
}

pub(crate) fn arbiters(state: &NodeState) -> impl Iterator<Item = &api::Arbiter> {
    state
        .quorum
        .iter()
        .flat_map(|quorum| &quorum.device)
        .flat_map(|device| &device.arbiters)
}

/// The symptom of an event that says all by itself.
fn report(row: Row<'_>) -> Option<Symptom<'_>> {
    let about = row.nodes.first().copied().unwrap_or(row.node);
    let (cause, node) = match row.kind {
        Kind::Slow => (Cause::SlowMachine, row.node),
        Kind::ClientCutOff => (Cause::ClientDropped, row.node),
        Kind::ClockSet => (Cause::ClockSet, row.node),
        Kind::InvitationReused => (Cause::InvitationReused, row.node),
        Kind::QuorumForced => (Cause::QuorumForced, row.by.unwrap_or(row.node)),
        Kind::DuplicateNode => (Cause::Duplicate, about),
        Kind::ReloadRefused => (Cause::ReloadRefused, about),
        _ => return None,
    };
    let measure = row.clock_moved_ms.map(Measure::Milliseconds);
    Some(Symptom {
        measure,
        ..Symptom::of(cause, [node; 2], row, row.at)
    })
}

/// When the run before `started` has ended without a record: when others lost it, or else at its last sign of life, which
/// is vague.
fn death(started: Row<'_>, last: Option<Row<'_>>, losses: &[Loss<'_>]) -> (i64, bool) {
    // The clock may have been set between the runs.
    let clock = last.unwrap_or(started);
    let alive = started
        .last_seen_ms
        .map(|time| clock.at + ms(time) - ms(clock.time_ms));
    let earliest = last.map_or(-OPEN, |last| alive.unwrap_or(last.at).max(last.at));
    let is_witness = |loss: &&Loss<'_>| {
        let is_then = (earliest - SLACK_MS..=started.at + SLACK_MS).contains(&loss.start);
        loss.peer == started.node
            && loss.event.is_some()
            && partial(loss.cause).is_none()
            && is_then
            && loss.end >= started.at - SLACK_MS
    };
    let seen = losses
        .iter()
        .filter(is_witness)
        .map(|loss| loss.start)
        .min();
    (
        seen.or(alive)
            .unwrap_or(clock.at)
            .max(earliest)
            .min(started.at),
        seen.is_none(),
    )
}

/// The pauses that daemons have measured, and those that their clocks have missed.
fn pauses<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let announced = timeline.spans(Kind::PauseExpected, |span, event| {
        span.is_ended_by(&[Kind::PauseOver], event)
    });
    let measured = timeline.rows(Kind::Paused).map(|row| {
        let lasted = row.lasted_ms.map_or(0, ms);
        let start = row.at - lasted;
        let own = announced
            .iter()
            .filter(|span| span.row.node == row.node && span.about == row.node);
        let mut limits = own.filter(|span| span.row.at <= start + SLACK_MS && row.at <= span.end);
        let is_in_time = limits
            .next_back()
            .map(|span| row.at <= span.row.at + span.row.lasted_ms.map_or(0, ms));
        Symptom {
            start,
            measure: Some(Measure::Milliseconds(lasted)),
            detail: (is_in_time == Some(false)).then_some(api::Cause::TimeOver),
            ..Symptom::of(
                if is_in_time == Some(true) {
                    Cause::Awaited
                } else {
                    Cause::Paused
                },
                [row.node; 2],
                row,
                row.at,
            )
        }
    });
    let missed = timeline
        .freezes
        .iter()
        .map(|&(node, start, lasted)| Symptom {
            measure: Some(Measure::Milliseconds(lasted)),
            remark: Some("its clock has not counted that time, as in a live migration".to_owned()),
            ..Symptom::new(Cause::Paused, [node; 2], start, start + lasted)
        });
    measured.chain(missed).collect()
}

/// Adds the ends of daemons that only other nodes have recorded.
fn add_witnessed<'a>(
    timeline: &Timeline<'a>,
    losses: &[Loss<'a>],
    symptoms: &mut Vec<Symptom<'a>>,
) {
    let left = timeline
        .rows(Kind::Ring)
        .filter(|row| row.cause == Some(api::Cause::Left));
    let left = left.filter_map(|row| {
        Some((
            Cause::Stopped,
            row.by.filter(|by| row.nodes.contains(by))?,
            row.at,
            row.event,
        ))
    });
    let ended = |seen, cause| {
        let losses = losses.iter().filter(move |loss| loss.cause == Some(seen));
        losses.filter_map(move |loss| Some((cause, loss.peer, loss.seen, loss.event?)))
    };
    let all = left
        .chain(ended(api::Cause::Crashed, Cause::Crashed))
        .chain(ended(api::Cause::Restarted, Cause::Restarted));
    // When packets of a node have arrived. Those of a new run may be rejected before the end of the old one is recorded.
    let sign = |row: &Row<'_>| match row.kind {
        Kind::PeerUp => Some(row.at),
        Kind::Rejected => Some(row.at + SLACK_MS),
        Kind::PeerDown => partial(row.cause).map(|_| row.at - row.lasted_ms.map_or(0, ms)),
        _ => None,
    };
    let signs: Vec<_> = timeline
        .logs
        .values()
        .flatten()
        .filter_map(|row| Some((sign(row)?, row)))
        .collect();
    for (cause, node, at, event) in all {
        // The ring without a node that leaves, or the session of a new run, may come a little after its restart.
        let after = if cause == Cause::Crashed {
            SLACK_MS
        } else {
            timeline.timeout
        };
        let is_known = |known: &Symptom<'_>| {
            known.from == node
                && (Cause::Stopped..=Cause::Restarted).contains(&known.cause)
                && known.covers(at, after)
        };
        // A witness that was paused reads a notice late, when a new run has long begun.
        let has_run = Some(at) > timeline.unconfirmed_before
            && timeline
                .runs(node)
                .any(|(rows, until)| rows[0].at < at && at + RECONNECT_MS < until);
        if !has_run && !symptoms.iter().any(is_known) {
            let later = signs
                .iter()
                .filter(|(time, row)| *time >= at && row.nodes.contains(&node));
            let back = later.map(|(time, row)| row.at.min(*time).max(at)).min();
            let greets = |state: &NodeState| {
                let is_rejected = state
                    .nodes
                    .get(&node)
                    .is_some_and(|peer| peer.rejected.is_some());
                is_rejected
                    || heard(state, node).is_some_and(|ago| timeline.now - ago > at + SLACK_MS)
            };
            let end = back.unwrap_or(if timeline.states().any(greets) {
                timeline.now
            } else {
                OPEN
            });
            symptoms.push(Symptom {
                event: Some(event),
                ..Symptom::new(cause, [node; 2], at, end)
            });
        }
    }
}

/// The symptoms of single nodes in their present states.
pub(crate) fn present<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    for state in timeline.states() {
        let new = |cause, to, detail| Symptom {
            detail,
            ..Symptom::new(cause, [state.node, to], timeline.now, OPEN)
        };
        for own in &state.host.network {
            let Some(fault) = &own.fault else { continue };
            let cause = if fault.cause() == api::Cause::Filtered {
                Cause::PacketFilter
            } else {
                Cause::Interface
            };
            let interface = own
                .interface
                .as_ref()
                .map(|name| format!(" on {name}"))
                .unwrap_or_default();
            let remark = Some(format!("its address is {}{interface}", own.address));
            let peers = fault
                .nodes()
                .iter()
                .copied()
                .chain(fault.nodes().is_empty().then_some(state.node));
            let symptom = |to| Symptom {
                link: Some(own.link),
                remark: remark.clone(),
                ..new(cause, to, Some(fault.cause()))
            };
            symptoms.extend(peers.map(symptom));
        }
        let has_fault = |link| {
            state
                .host
                .network
                .iter()
                .any(|own| own.link == link && own.fault.is_some())
        };
        let closed = state
            .host
            .sockets
            .iter()
            .filter(|socket| !socket.is_open && !has_fault(socket.link));
        symptoms.extend(closed.map(|socket| Symptom {
            link: Some(socket.link),
            ..new(Cause::NoSocket, state.node, None)
        }));
        for arbiter in arbiters(state) {
            let detail = match arbiter.status {
                api::ArbiterStatus::Silent => api::Cause::Silent,
                api::ArbiterStatus::Duplicate => api::Cause::Duplicate,
                _ => continue,
            };
            let arbiter = arbiter.addresses.first().copied();
            symptoms.push(Symptom {
                arbiter,
                ..new(Cause::ArbiterLost, state.node, Some(detail))
            });
        }
        // Each ring asks the device again, and a state does not tell "no" from an answer that is still to come.
        let formed = timeline.logs[&state.node]
            .iter()
            .rfind(|row| row.kind == Kind::Ring);
        let is_settled = state.ring.waits_for.is_none()
            && formed
                .is_none_or(|row| ms(state.monotonic_ms) - ms(row.monotonic_ms) > RECONNECT_MS);
        symptoms.extend(
            match state
                .quorum
                .as_ref()
                .and_then(|quorum| quorum.device.as_ref())
            {
                Some(device) if !device.arbiters.is_empty() => None,
                Some(device) if device.name.is_none() => Some(new(
                    Cause::DeviceClient,
                    state.node,
                    Some(api::Cause::Stopped),
                )),
                Some(device) if !device.is_alive => Some(new(
                    Cause::DeviceClient,
                    state.node,
                    Some(api::Cause::Silent),
                )),
                Some(device) if !device.casts_vote && !device.master_wins && is_settled => Some(
                    new(Cause::DeviceNoVote, state.node, Some(api::Cause::NoVote)),
                ),
                _ => None,
            },
        );
    }
    symptoms
}
