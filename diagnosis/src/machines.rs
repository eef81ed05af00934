//! The symptoms of single nodes: when a daemon did not run, and what it has reported about its own
//! machine.

use std::{collections::BTreeMap, net::IpAddr};

use api::{
    DeviceLoss, EventKind as Kind, LocalLink, NetworkFault, NodeEvent, NodeState, PeerLoss,
    PreviousRun,
};

use crate::{
    cause::{Cause, Class},
    losses::{Loss, partial},
    periods::Periods,
    problem::Measure,
    symptom::{Detail, Symptom},
    time::{Delta, End, RECONNECT, SLACK, Time},
    timeline::{Row, Span, Timeline, heard},
};

/// All symptoms of single nodes in the events.
pub(crate) fn symptoms<'a>(timeline: &Timeline<'a>, losses: &[Loss<'a>]) -> Vec<Symptom<'a>> {
    let mut symptoms = pauses(timeline);
    symptoms.extend(end_of_log(timeline));
    let by_start = Periods::new(losses, |loss| (loss.start, End::At(loss.start)));
    for log in timeline.logs.values() {
        for (index, &row) in log.iter().enumerate() {
            if let Some(exit) = recorded_exit(timeline, log, index, &by_start) {
                symptoms.push(exit);
            } else if timeline.is_dated(row) {
                symptoms.extend(momentary(row));
            }
        }
    }
    let witnessed = further_exits(timeline, witnessed_exits(timeline, losses), &symptoms);
    symptoms.extend(witnessed);
    for kind in [
        Kind::Network,
        Kind::DeviceLost,
        Kind::DiskFailed,
        Kind::ArbiterLost,
        Kind::NoSocket,
    ] {
        let spans = timeline.spans(kind);
        symptoms.extend(spans.iter().filter_map(|span| lasting(timeline, span)));
    }
    symptoms
}

/// The local daemon is gone, and has not recorded a stop.
fn end_of_log<'a>(timeline: &Timeline<'a>) -> Option<Symptom<'a>> {
    let daemon = timeline.facts.no_daemon.as_ref()?;
    let rows = timeline.runs(timeline.local.node).last()?.rows;
    let last = rows.last()?;
    let has_stopped = rows.iter().any(|row| row.kind() == Kind::Stopped);
    let alive = last.at.max(Time::unix(daemon.last_alive_ms));
    (daemon.error.is_none() && !has_stopped).then(|| Symptom {
        is_vague: true,
        ..Symptom::new(Cause::LogEnds, last.node, alive, End::Open)
    })
}

/// The symptom of an event that says all by itself.
fn momentary(row: Row<'_>) -> Option<Symptom<'_>> {
    let on = |cause, node| Symptom::at(cause, row).on_path(node, node);
    Some(match row.what {
        NodeEvent::Slow { .. } => on(Cause::SlowMachine, row.node),
        NodeEvent::ClientCutOff { .. } => on(Cause::ClientDropped, row.node),
        NodeEvent::ClientHung(_) => on(Cause::ClientHung, row.node),
        NodeEvent::InvitationReused { .. } => on(Cause::InvitationReused, row.node),
        NodeEvent::UnrequestedKeys { .. } => on(Cause::UnrequestedKeys, row.node),
        NodeEvent::QuorumForced { by, .. } => on(Cause::QuorumForced, by),
        NodeEvent::DuplicateNode { target, .. } => on(Cause::Duplicate, target),
        NodeEvent::ReloadRefused { .. } => on(Cause::ReloadRefused, row.subjects()[0]),
        NodeEvent::ClockSet { by_ms } => Symptom {
            measure: Some(Measure::Milliseconds(by_ms)),
            ..on(Cause::ClockSet, row.node)
        },
        _ => return None,
    })
}

/// A fault that lasts until the node reports its end.
fn lasting<'a>(timeline: &Timeline<'a>, span: &Span<'a>) -> Option<Symptom<'a>> {
    let during = |cause| Symptom::during(cause, span);
    // For a fault that is gone from the present state, although no event has ended it.
    let end_at_next = |symptom: &mut Symptom<'_>, kind| {
        if span.end.is_open() {
            let mut rows = timeline.rows_of(span.about, kind);
            let next = rows.find(|row| row.at >= span.row.at);
            symptom.end = End::At(next.unwrap_or(span.row).at);
        }
    };
    let state = timeline.state(span.about).into_iter();
    Some(match span.row.what {
        NodeEvent::Network(ref local) => {
            let fault = local.fault.as_ref()?;
            during(network_cause(local)).with(Detail::Network(fault.kind()))
        }
        NodeEvent::DeviceLost { cause } => during(device_cause(cause)).with(Detail::Device(cause)),
        NodeEvent::DiskFailed { .. } => during(Cause::StateDir),
        NodeEvent::ArbiterLost { arbiter, cause, .. } => {
            let mut symptom = during(Cause::ArbiterLost);
            // An arbiter that was removed never answers again.
            let mut listed = state.flat_map(NodeState::arbiters);
            if !listed.any(|it| it.addresses.first() == Some(&arbiter)) {
                end_at_next(&mut symptom, Kind::Reloaded);
            }
            symptom.with(Detail::Arbiter(Some(arbiter), cause))
        }
        NodeEvent::NoSocket { link, .. } => {
            let mut symptom = during(Cause::NoSocket);
            // The first link to a peer comes up without an event of its own.
            let mut sockets = state.flat_map(|state| &state.host.sockets);
            if sockets.any(|socket| socket.link == link && socket.is_open) {
                end_at_next(&mut symptom, Kind::PeerUp);
            }
            symptom
        }
        _ => return None,
    })
}

const fn network_cause(own: &LocalLink) -> Cause {
    match own.fault {
        Some(NetworkFault::Filtered { .. }) => Cause::PacketFilter,
        Some(NetworkFault::NoRoute { .. }) if own.address.is_loopback() => Cause::Loopback,
        _ => Cause::Interface,
    }
}

const fn device_cause(loss: DeviceLoss) -> Cause {
    match loss {
        DeviceLoss::NoVote => Cause::DeviceNoVote,
        DeviceLoss::Outdated | DeviceLoss::Evicted => Cause::VoteWithheld,
        _ => Cause::DeviceClient,
    }
}

/// The time without a daemon that begins or ends with this row of a node's own log.
fn recorded_exit<'a>(
    timeline: &Timeline<'_>,
    log: &[Row<'a>],
    index: usize,
    losses: &Periods<&Loss<'_>>,
) -> Option<Symptom<'a>> {
    let row = log[index];
    match row.what {
        NodeEvent::Stopped { cause, .. } => {
            let mut symptom = Symptom::at(Cause::Exited, row).with(Detail::Stop(cause));
            if cause.is_planned() {
                symptom.cause = Cause::Stopped;
            }
            let restart = log[index..].iter().find(|next| next.run != row.run);
            symptom.end = restart.map_or(End::Open, |next| End::At(next.at));
            Some(symptom)
        }
        NodeEvent::Started { previous, .. } if previous.is_unclean() => {
            let last = log[..index].last();
            // If others have seen it leave, only the record of its stop is lost.
            let is_leave = |other: &Row<'_>| {
                matches!(&other.what, NodeEvent::Ring { left, .. } if left.contains(&row.node))
                    && other.at < row.at
            };
            let has_left = last.is_some_and(|last| {
                let meanwhile = timeline.all_between(last.at + SLACK, End::At(row.at));
                meanwhile.flatten().any(is_leave)
            });
            (!has_left).then(|| crash(row, previous, last, losses))
        }
        _ => None,
    }
}

/// The run before `started` has ended without a record: when others lost it, or else at its last
/// sign of life, which is vague. `last` is its last event.
fn crash<'a>(
    started: Row<'a>,
    previous: PreviousRun,
    last: Option<&Row<'a>>,
    losses: &Periods<&Loss<'_>>,
) -> Symptom<'a> {
    // The clock may have been set between the runs.
    let clock = last.unwrap_or(&started);
    let marked = started.last_seen();
    let alive = marked.map_or(clock.at, |time| time - clock.clock_error());
    let earliest = last.map_or(Time::MIN, |last| alive.max(last.at));
    let is_witness = |loss: &&Loss<'_>| {
        loss.peer == started.node
            && loss.event.is_some()
            && partial(loss.cause).is_none()
            && (loss.is_cut_short || End::At(started.at) <= loss.end + SLACK)
    };
    let from = last.map_or(Time::MIN, |_| earliest - SLACK);
    let mut witnesses = losses.during(from, End::At(started.at + SLACK));
    witnesses.retain(is_witness);
    let seen = witnesses.iter().map(|it| it.start).min();
    // After a crash notice, a reboot is what came later, such as fencing.
    let causes = || witnesses.iter().map(|it| it.cause);
    let fell_silent = seen.is_some() && causes().all(|it| it == Some(PeerLoss::Silent));
    let cause =
        if previous == PreviousRun::Crashed || causes().any(|it| it == Some(PeerLoss::Crashed)) {
            Cause::Crashed
        } else {
            Cause::Rebooted
        };
    Symptom {
        start: seen.unwrap_or(alive).max(earliest).min(started.at),
        is_vague: seen.is_none(),
        detail: if fell_silent && cause == Cause::Crashed {
            Detail::FellSilent
        } else {
            Detail::None
        },
        ..Symptom::at(cause, started)
    }
}

/// The pauses that daemons have measured.
fn pauses<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let mut pauses = Vec::new();
    for row in timeline.rows().filter(|row| row.kind() == Kind::Paused) {
        let mut pause = Symptom::at(Cause::Paused, row).since(row.began());
        pause.measure = Some(Measure::time(row.at - pause.start));
        pauses.push(pause);
    }
    pauses
}

/// The exits of daemons that other nodes have recorded, the most telling evidence first.
fn witnessed_exits<'a>(timeline: &Timeline<'a>, losses: &[Loss<'a>]) -> Vec<Symptom<'a>> {
    let mut exits = Vec::new();
    let mut absences = timeline.spans(Kind::Ring);
    absences.sort_by_key(|span| span.row.at);
    for (row, node) in absences.iter().map(|span| (span.row, span.about)) {
        if matches!(&row.what, NodeEvent::Ring { left, .. } if left.contains(&node)) {
            exits.push(match refusal_before(timeline, row, node) {
                Some(refusal) => Symptom::at(Cause::Exited, refusal).on_path(node, node),
                None => Symptom::at(Cause::Stopped, row).on_path(node, node),
            });
        }
    }
    let mut add = |evidence, cause| {
        let is_it = |loss: &&Loss<'_>| loss.cause == Some(evidence) && loss.event.is_some();
        exits.extend(losses.iter().filter(is_it).map(|loss| Symptom {
            event: loss.event,
            ..Symptom::new(cause, loss.peer, loss.seen, End::Open)
        }));
    };
    add(PeerLoss::Crashed, Cause::Crashed);
    add(PeerLoss::Restarted, Cause::Restarted);
    exits
}

/// The refusal that has made `node` leave, so that this `ring` followed. That was no planned stop.
fn refusal_before<'a>(timeline: &Timeline<'a>, ring: Row<'_>, node: u32) -> Option<Row<'a>> {
    let recent = timeline.between(ring.node, ring.at - RECONNECT, End::At(ring.at));
    let mut rows = recent.iter().copied();
    rows.find(|row| row.is(Kind::RejoinRefused, node))
}

/// The `witnessed` exits that are neither `recorded` in the node's own log nor contradicted by it,
/// each one once and with its end.
fn further_exits<'a>(
    timeline: &Timeline<'_>,
    witnessed: Vec<Symptom<'a>>,
    recorded: &[Symptom<'_>],
) -> Vec<Symptom<'a>> {
    let recorded = Symptom::index(recorded.iter().filter(|it| it.cause.class() == Class::Exit));
    // By node and start.
    let mut exits = BTreeMap::<(u32, Time), Symptom<'a>>::new();
    for mut exit in witnessed {
        let node = exit.from;
        let at = exit.start;
        // The ring without a node that leaves, or the session of a new run, may come a little after
        // its restart.
        let delay = match exit.cause {
            Cause::Crashed => SLACK,
            _ => timeline.timeout,
        };
        let mut known = recorded.during(at - delay, End::At(at + SLACK));
        let last = exits.range(..=(node, at + SLACK)).next_back();
        known.extend(last.map(|(_, it)| it));
        let is_known = known
            .iter()
            .any(|it| it.from == node && it.covers(at, delay));
        // A witness that was paused reads a notice late, when a new run has long begun.
        let has_run = timeline.unconfirmed_before.is_none_or(|limit| limit < at)
            && timeline.has_run(node, at, at + RECONNECT);
        if !is_known && !has_run {
            exit.end = next_sign_of_life(timeline, node, at);
            exit.may_have_lasted =
                timeline.facts.no_daemon.is_some() && exit.end == End::At(timeline.now);
            exits.insert((node, at), exit);
        }
    }
    let mut exits = Vec::from_iter(exits.into_values());
    exits.sort_by_key(|exit| exit.start);
    exits
}

/// When packets of a node have arrived again after its exit, or else when it was removed.
fn next_sign_of_life(timeline: &Timeline<'_>, node: u32, exit: Time) -> End {
    let sign = |row: Row<'_>| {
        let earliest = match row.what {
            NodeEvent::PeerUp { peer, .. } if peer == node => exit,
            NodeEvent::PeerDown { peer, .. }
                if peer == node && partial(row.peer_loss()).is_some() =>
            {
                exit
            }
            // Packets of a new run may be rejected before the end of the old one is recorded.
            NodeEvent::Rejected { peer, .. } if peer == node => exit - SLACK,
            _ if row.removes(node) => exit,
            _ => return None,
        };
        (row.began() >= earliest).then(|| row.began().max(exit))
    };
    let hears_it = |state: &NodeState| {
        let peer = state.nodes.get(&node);
        peer.is_some_and(|peer| peer.rejected.is_some())
            || heard(state, node).is_some_and(|ago| timeline.now - ago > exit + SLACK)
    };
    let logs = timeline.all_between(exit - SLACK, End::Open);
    match logs
        .filter_map(|log| log.iter().copied().find_map(sign))
        .min()
    {
        Some(time) => End::At(time),
        None if timeline.states().any(hears_it) => End::At(timeline.now),
        // A daemon that has ended cannot have seen a later return.
        None if timeline.facts.no_daemon.is_some() => End::At(timeline.now),
        None if timeline.is_listed(timeline.local.node, node) => End::Open,
        // It was removed before its exit, or by a restart with a new file.
        None => {
            let starts = timeline.rows().filter(|row| row.kind() == Kind::Started);
            let next = starts.map(|row| row.at).filter(|at| *at > exit).min();
            End::At(next.unwrap_or(exit))
        }
    }
}

/// The symptoms of single nodes in their present states.
pub(crate) fn present<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    for state in timeline.states() {
        let new = |cause| Symptom::new(cause, state.node, timeline.now, End::Open);
        let mut faulty_links = Vec::new();
        for own in &state.host.network {
            let Some(fault) = &own.fault else { continue };
            faulty_links.push(own.link);
            let remark = match &own.interface {
                Some(name) if *fault == api::NetworkFault::NoAddress => {
                    format!("the link uses {}, which was last on {name}", own.address)
                }
                Some(name) => format!("the link uses {} on {name}", own.address),
                None => format!("the link uses {}", own.address),
            };
            let peers = match fault.nodes() {
                [] => &[state.node],
                peers => peers,
            };
            symptoms.extend(peers.iter().map(|&to| Symptom {
                to,
                link: Some(own.link),
                remark: Some(remark.clone()),
                ..new(network_cause(own)).with(Detail::Network(fault.kind()))
            }));
        }
        for socket in &state.host.sockets {
            if !socket.is_open && !faulty_links.contains(&socket.link) {
                symptoms.push(Symptom {
                    link: Some(socket.link),
                    ..new(Cause::NoSocket)
                });
            }
        }
        symptoms.extend(loopbacks(state).map(|(to, link, address)| Symptom {
            to,
            link: Some(link),
            remark: Some(format!(
                "node {} has {address} as the address of node {to}",
                state.node
            )),
            ..new(Cause::Loopback)
        }));
        for arbiter in state.arbiters() {
            if let Some(loss) = arbiter.status.loss() {
                let address = arbiter.addresses.first().copied();
                symptoms.push(new(Cause::ArbiterLost).with(Detail::Arbiter(address, loss)));
            }
        }
        if let Some(loss) = qdevice_loss(state) {
            symptoms.push(new(device_cause(loss)).with(Detail::Device(loss)));
        }
    }
    symptoms
}

/// The nodes and links for which a daemon has a loopback address, while others on that link have
/// none. Its own address is left out if it reports the missing routes from there.
fn loopbacks(state: &NodeState) -> impl Iterator<Item = (u32, u8, IpAddr)> {
    let own = state.host.sockets.iter();
    let own = own.map(|socket| (state.node, socket.link, socket.address));
    let peers = state
        .links()
        .map(|(id, link)| (id, link.link, link.address));
    let all = own
        .chain(peers)
        .filter_map(|(id, link, address)| Some((id, link, address?.ip())));
    all.clone().filter(move |&(id, link, address)| {
        let is_reported = |it: &LocalLink| it.link == link && network_cause(it) == Cause::Loopback;
        address.is_loopback()
            && all
                .clone()
                .any(|other| other.1 == link && !other.2.is_loopback())
            && !(id == state.node && state.host.network.iter().any(is_reported))
    })
}

/// Why corosync-qdevice does not vote for a node at present.
fn qdevice_loss(state: &NodeState) -> Option<DeviceLoss> {
    let device = state.device().filter(|device| device.arbiters.is_empty())?;
    // Each ring asks the device again, and a state does not tell "no" from an answer that is still
    // to come.
    let ring = state.events.iter().rfind(|it| it.kind() == Kind::Ring);
    let age = ring.map(|ring| Delta::millis(state.monotonic_ms) - Delta::millis(ring.monotonic_ms));
    let has_answered = state.ring.waits_for.is_none() && age.is_none_or(|age| age > RECONNECT);
    if device.model.is_none() && device.votes == 0 {
        // `pvecm qdevice remove` can leave a registration behind, which counts for nothing.
        None
    } else if device.name.is_none() {
        Some(DeviceLoss::Stopped)
    } else if !device.is_alive {
        Some(DeviceLoss::Silent)
    } else if device.withheld.is_some() {
        // With quorum, the check of the current nodes reports that.
        if state.view.is_quorate {
            None
        } else {
            device.withheld
        }
    } else if has_answered && !device.casts_vote && !device.master_wins {
        Some(DeviceLoss::NoVote)
    } else {
        None
    }
}
