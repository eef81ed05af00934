//! The facts in the form that the rules need: the events of each node on one clock, and the spans
//! between them.

mod clocks;

use std::{collections::BTreeMap, ops::Deref};

use api::{Event, EventKind, NodeEvent, NodeState, PEER_TIMEOUT_DEFAULT, PeerLoss, Remedy};

use self::clocks::Freeze;
use crate::{
    facts::Facts,
    problem::Nodes,
    time::{Delta, End, RECONNECT, SLACK, Time},
    words::Names,
};

/// Smaller errors of a clock make logs no harder to compare.
pub(crate) const CLOCK_ERROR: Delta = Delta::seconds(1);

/// A longer interruption is an outage, which no timeout should hide.
const INTERRUPTION_MAX: Delta = Delta::seconds(30);

/// All facts on one clock.
#[derive(Debug)]
pub(crate) struct Timeline<'a> {
    pub(crate) facts: &'a Facts,
    /// The state of the node that has collected the facts.
    pub(crate) local: &'a NodeState,
    pub(crate) names: Names,
    pub(crate) now: Time,
    /// The silence after which a peer is down.
    pub(crate) timeout: Delta,
    /// The events of each node, in the order of their times.
    pub(crate) logs: BTreeMap<u32, Vec<Row<'a>>>,
    freezes: Vec<Freeze>,
    pub(crate) unconfirmed_before: Option<Time>,
}

/// An event with its corrected time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) at: Time,
    pub(crate) event: &'a Event,
}

/// The time from an event until the one that ends it, or else until the end of its run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    pub(crate) row: Row<'a>,
    /// One of the nodes that the event concerns, or else its own.
    pub(crate) about: u32,
    pub(crate) end: End,
    /// Its run has ended first, or the connection on which it was measured, so it may have lasted
    /// longer.
    pub(crate) is_cut_short: bool,
}

/// The events of one run of a daemon.
pub(crate) struct Run<'t, 'a> {
    /// Never empty.
    pub(crate) rows: &'t [Row<'a>],
    /// It is known to have lasted until then.
    pub(crate) end: End,
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(facts: &'a Facts) -> Self {
        let local = &facts.members.local;
        let states: BTreeMap<_, _> = facts.members.states().map(|it| (it.node, it)).collect();
        let now = present(facts);
        let mut corrected = clocks::correct(states.values().copied(), now);
        let mut logs = BTreeMap::<u32, Vec<Row<'a>>>::new();
        for (node, state) in states {
            let times = corrected.times.remove(&node).unwrap_or_default();
            let rows = times.into_iter().zip(&state.events);
            // The machine may have had another node id before, as with a package's sample file.
            let rows = rows.filter(|(_, event)| event.node == node || now.is_none());
            logs.insert(node, rows.map(|(at, event)| Row { at, event }).collect());
        }
        // A log that begins with a start knows the time before it from the system clock only.
        let mut unconfirmed_before = corrected.unconfirmed_before;
        for first in logs.values().filter_map(|log| log.first()) {
            if first.last_seen().is_some() {
                unconfirmed_before = unconfirmed_before.max(Some(first.at));
            }
        }
        let last_event = logs.values().flatten().map(|row| row.at).max();
        Self {
            facts,
            local,
            names: Names::of(local),
            now: now.or(last_event).unwrap_or_default(),
            timeout: match local.ring.peer_timeout_ms {
                0 => Delta::of(PEER_TIMEOUT_DEFAULT),
                ms => Delta::millis(ms),
            },
            logs,
            freezes: corrected.freezes,
            unconfirmed_before,
        }
    }

    /// The time that nodes need to notice a change, and to form a ring again.
    pub(crate) fn settling(&self) -> Delta {
        self.timeout + RECONNECT
    }

    /// About how long one of several links has been dead when it is reported as down.
    pub(crate) fn link_timeout(&self) -> Delta {
        (self.timeout / 8).max(Delta::seconds(1)).min(self.timeout)
    }

    /// The present states, this node's first. None if its daemon has not answered.
    pub(crate) fn states(&self) -> impl Iterator<Item = &'a NodeState> + use<'a> {
        let has_answered = self.facts.no_daemon.is_none();
        let states = has_answered.then(|| self.facts.members.states());
        states.into_iter().flatten()
    }

    pub(crate) fn state(&self, node: u32) -> Option<&'a NodeState> {
        self.states().find(|state| state.node == node)
    }

    /// What `node` knows of `peer` at present.
    pub(crate) fn peer(&self, node: u32, peer: u32) -> Option<&'a api::Node> {
        self.state(node)?.nodes.get(&peer)
    }

    /// Whether `peer` is in the present node list of `node`.
    pub(crate) fn is_listed(&self, node: u32, peer: u32) -> bool {
        self.peer(node, peer).is_some_and(|peer| !peer.is_removed)
    }

    /// Whether `peer` was taken out of the node list after this row, without being a member again.
    fn has_left_for_good(&self, row: Row<'_>, peer: u32) -> bool {
        let has_it = |ring: &Row<'_>| ring.at > row.at && ring.what.members().contains(&peer);
        self.facts.no_daemon.is_none()
            && !self.is_listed(row.node, peer)
            && !self.between(row.node, row.at, End::Open).iter().any(has_it)
    }

    /// The addresses to which `node` sends its packets for `peer`, on one link or on all.
    pub(crate) fn addresses(&self, node: u32, peer: u32, link: Option<u8>) -> Option<String> {
        let links = self.peer(node, peer)?.links.iter();
        let links = links.filter(|it| link.is_none_or(|link| link == it.link));
        let addresses = Vec::from_iter(links.filter_map(|it| Some(it.address?.to_string())));
        (!addresses.is_empty()).then(|| addresses.join(" and "))
    }

    /// A reading of a node's system clock, on the common one.
    pub(crate) fn corrected(&self, node: u32, unix_ms: u64) -> Time {
        let clock = self.state(node).map(|it| Time::unix(it.host.time_ms));
        Time::unix(unix_ms) - (clock.unwrap_or(self.now) - self.now)
    }

    /// Whether there is quorum, and all listed nodes have reported. Otherwise a change of the
    /// configuration may be refused, end forced quorum, or leave an absent node behind.
    pub(crate) fn is_whole(&self) -> bool {
        self.local.view.is_quorate && self.states().count() == self.local.nodes.len()
    }

    /// The remedy for interruptions of this length that keep coming back.
    pub(crate) fn longer_timeout(&self, interruption: Delta) -> Option<Remedy> {
        let key = "totem.peer_timeout";
        // Their watchdogs depend on the timeout, so it cannot be raised alone.
        let has_watchdog = self.facts.proxmox.is_some() || self.facts.has_sbd;
        let ms = (interruption * 2).round_up(500).as_millis();
        let is_tolerable = interruption * 2 > self.timeout && interruption < INTERRUPTION_MAX;
        (is_tolerable && self.is_whole() && !has_watchdog)
            .then_some(Remedy::RaiseTimeout { key, ms })
    }

    /// How long a path without traffic can be dead before it is probed.
    pub(crate) fn probe_interval(&self) -> Delta {
        Delta::of(api::PROBE_SPACING) * self.local.links().count() as i64
    }

    /// The length of something so far.
    pub(crate) fn lasted(&self, start: Time, end: End) -> Delta {
        end.at_most(self.now) - start
    }

    /// How much time the clock of a node has missed between the two rings around this moment.
    pub(crate) fn freeze(&self, node: u32, at: Time) -> Option<Delta> {
        let mut own = self.freezes.iter().filter(|freeze| freeze.node == node);
        let freeze = own.find(|it| it.after < at && End::At(at + SLACK) < it.before)?;
        Some(freeze.lasted)
    }

    /// Whether the time of an event is known. It is not if a freeze came before or after it.
    pub(crate) fn is_dated(&self, row: Row<'_>) -> bool {
        self.freeze(row.node, row.at).is_none()
    }

    /// All events, node by node.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row<'a>> {
        self.logs.values().flatten().copied()
    }

    /// The events of one node. Empty if it has not answered.
    pub(crate) fn log(&self, node: u32) -> &[Row<'a>] {
        self.logs.get(&node).map_or(&[], Vec::as_slice)
    }

    /// The events of one node and kind.
    pub(crate) fn rows_of(&self, node: u32, kind: EventKind) -> impl Iterator<Item = Row<'a>> {
        let rows = self.log(node).iter();
        rows.filter(move |row| row.kind() == kind).copied()
    }

    /// The events that the node of a span has recorded during it.
    pub(crate) fn rows_during(&self, span: &Span<'_>) -> impl Iterator<Item = &Row<'a>> {
        self.between(span.row.node, span.row.at, span.end).iter()
    }

    /// The events of one node in a period, including its bounds.
    pub(crate) fn between(&self, node: u32, from: Time, to: End) -> &[Row<'a>] {
        let log = self.log(node);
        let rest = &log[log.partition_point(|row| row.at < from)..];
        &rest[..rest.partition_point(|row| End::At(row.at) <= to)]
    }

    /// The same for all nodes, one slice for each.
    pub(crate) fn all_between(&self, from: Time, to: End) -> impl Iterator<Item = &[Row<'a>]> {
        self.logs
            .keys()
            .map(move |node| self.between(*node, from, to))
    }

    /// Whether the log of a node shows one run from before `from` until after `to`.
    pub(crate) fn has_run(&self, node: u32, from: Time, to: Time) -> bool {
        let log = self.log(node);
        let before = log[..log.partition_point(|row| row.at < from)].last();
        let after = log.get(log.partition_point(|row| row.at <= to));
        let present = self.state(node).map(|state| state.run);
        before.is_some_and(|row| [after.map(|it| it.run), present].contains(&Some(row.run)))
    }

    /// The runs of a node's daemon, the oldest first.
    pub(crate) fn runs(&self, node: u32) -> impl Iterator<Item = Run<'_, 'a>> {
        let present = self.state(node).map(|state| state.run);
        let runs = self.log(node).chunk_by(|one, next| one.run == next.run);
        runs.map(move |rows| Run {
            rows,
            end: if Some(rows[0].run) == present {
                End::Open
            } else {
                End::At(rows[rows.len() - 1].at)
            },
        })
    }

    /// A span for each event of this kind and each node that it concerns.
    pub(crate) fn spans(&self, kind: EventKind) -> Vec<Span<'a>> {
        let mut spans = Vec::new();
        for Run { rows, end, .. } in self.logs.keys().flat_map(|node| self.runs(*node)) {
            let mut open: Vec<Span<'a>> = Vec::new();
            for &row in rows {
                for mut span in open.extract_if(.., |span| span.is_ended_by(&row)) {
                    span.end = End::At(row.at);
                    span.is_cut_short = row.kind() == EventKind::PeerDown && kind != row.kind();
                    spans.push(span);
                }
                if row.kind() == kind && self.is_dated(row) {
                    let subjects = row.subjects().into_iter();
                    open.extend(subjects.map(|about| Span {
                        row,
                        about,
                        end,
                        is_cut_short: !end.is_open(),
                    }));
                }
            }
            spans.append(&mut open);
        }
        // A node that is lost after its removal is not missed. Nor is one whose daemon ends just
        // before it, because `node remove` stops that, and `pvecm delnode` kills it.
        if matches!(kind, EventKind::Ring | EventKind::PeerDown) {
            spans.retain(|span| {
                !((span.end.is_open() || self.ends_after_an_exit(span))
                    && self.has_left_for_good(span.row, span.about))
            });
        }
        spans
    }

    /// Whether the daemon that a span is about has ended shortly before the span did.
    fn ends_after_an_exit(&self, span: &Span<'_>) -> bool {
        let End::At(end) = span.end else {
            return false;
        };
        let is_exit = |row: &Row<'_>| match &row.what {
            NodeEvent::Ring { left, .. } => left.contains(&span.about),
            NodeEvent::PeerDown { peer, cause, .. } => {
                *peer == span.about && matches!(cause, PeerLoss::Crashed | PeerLoss::Unreachable)
            }
            _ => false,
        };
        let recent = self.between(span.row.node, end - self.settling(), span.end);
        recent.iter().any(is_exit)
    }

    /// All events in one order.
    pub(crate) fn events(&self) -> Vec<Event> {
        let corrected = |row: Row<'_>| Event {
            time_ms: row.at.0.try_into().unwrap_or(0),
            ..row.event.clone()
        };
        let mut events: Vec<Event> = self.rows().map(corrected).collect();
        events.sort_by_key(|event| event.time_ms);
        events
    }

    /// What a reader must know about these events.
    pub(crate) fn notes(&self) -> Vec<String> {
        if self.facts.original.is_some() {
            let note =
                "The original corosync keeps no event log: showing only Pacemaker's fencings.";
            return vec![note.to_owned()];
        }
        let names = &self.names;
        let mut notes = vec![if self.facts.no_daemon.is_some() {
            "Corosync does not answer here: showing this node's event log only.".to_owned()
        } else {
            format!("Event logs from {}.", names.list(self.logs.keys()))
        }];
        let mut absent: Nodes = self.local.nodes.keys().copied().collect();
        absent.retain(|node| !self.logs.contains_key(node));
        if !absent.is_empty() {
            notes.push(format!(
                "No event log from {}: showing only what the others observed.",
                names.list(&absent)
            ));
        }
        let cut = self.facts.members.states().filter(|it| it.events_omitted);
        let cut: Nodes = cut.map(|state| state.node).collect();
        if !cut.is_empty() {
            notes.push(format!(
                "Earlier events of {} are missing here. `corosyncctl history` there may go back \
                 further, if its disk responds; system.history_bytes limits what it keeps.",
                names.list(&cut)
            ));
        }
        for (&node, log) in &self.logs {
            let errors = log.iter().map(Row::clock_error);
            let error = errors.max_by_key(|error| error.abs()).unwrap_or_default();
            if error.abs() > CLOCK_ERROR {
                notes.push(format!(
                    "Events of {} are shifted by up to {}, to fit the other logs and clocks.",
                    names.label(node),
                    error.abs()
                ));
            }
        }
        notes
    }
}

/// The present, by the clock that most others agree with. `None`: no daemon has answered.
fn present(facts: &Facts) -> Option<Time> {
    if facts.no_daemon.is_some() {
        return None;
    }
    let states = facts.members.states();
    let clocks: Vec<Time> = states.map(|state| Time::unix(state.host.time_ms)).collect();
    // The last one wins a tie, which after `rev` is this node's.
    clocks.iter().copied().rev().max_by_key(|&own| {
        let errors = clocks.iter().map(|&other| (other - own).abs());
        errors.filter(|error| *error <= CLOCK_ERROR).count()
    })
}

impl Row<'_> {
    /// Whether it has this kind, and is about this node.
    pub(crate) fn is(&self, kind: EventKind, about: u32) -> bool {
        self.kind() == kind && self.subjects().contains(&about)
    }

    /// Whether it is the reload that has taken this node out of the node list.
    pub(crate) fn removes(&self, node: u32) -> bool {
        matches!(&self.what, NodeEvent::Reloaded { removed, .. } if removed.contains(&node))
    }

    /// When the reported fault began. A silence and a pause are recorded only after they have
    /// lasted.
    pub(crate) fn began(&self) -> Time {
        match self.what {
            NodeEvent::PeerDown { waited, .. } => self.at - Delta::of(waited),
            NodeEvent::Paused { late } => self.at - Delta::of(late),
            _ => self.at,
        }
    }

    /// If a peer was lost: why.
    pub(crate) fn peer_loss(&self) -> Option<PeerLoss> {
        match self.what {
            NodeEvent::PeerDown { cause, .. } => Some(cause),
            _ => None,
        }
    }

    /// If a daemon has started: the last sign of life of its previous run, by the clock of that
    /// run.
    pub(crate) fn last_seen(&self) -> Option<Time> {
        match self.what {
            NodeEvent::Started { last_seen_ms, .. } => last_seen_ms.map(Time::unix),
            _ => None,
        }
    }

    /// How far the system clock of its node was ahead.
    pub(crate) fn clock_error(&self) -> Delta {
        Time::unix(self.time_ms) - self.at
    }
}

impl Deref for Row<'_> {
    type Target = Event;

    fn deref(&self) -> &Event {
        self.event
    }
}

impl Span<'_> {
    /// Which later event of the same run ends which.
    fn is_ended_by(&self, later: &Row<'_>) -> bool {
        use EventKind::*;
        let own_link = self.row.what.link();
        let is_same_link = later.what.link().is_none_or(|link| Some(link) == own_link);
        let is = |kind| is_same_link && later.is(kind, self.about);
        let arbiter = |event: &Event| match event.what {
            NodeEvent::ArbiterLost { arbiter, .. } => Some(arbiter),
            NodeEvent::ArbiterAnswers { arbiter } => Some(arbiter),
            _ => None,
        };
        match self.row.kind() {
            PeerDown => is(PeerUp) || is(PeerDown) || later.removes(self.about),
            Rejected => is(PeerUp) || is(Rejected),
            AddressTaken => is(PeerUp),
            LinkDown => is(LinkUp) || is(PeerDown),
            Losses => is(LossesOver) || is(PeerDown),
            PeerPoor => is(PeerGood) || is(PeerDown),
            PathMtu => is(PathMtu),
            QuorumLost => is(QuorumGained),
            QuorumGained | QuorumKept => later.what.quorum().is_some(),
            DeviceLost => is(DeviceVotes),
            DiskFailed => is(DiskWorks),
            // The next report on the host's end of a link replaces this one, whichever peers it
            // names.
            Network => later.kind() == Network && is_same_link,
            NoSocket => later.kind() == LinkUp && is_same_link,
            ArbiterLost => arbiter(later) == arbiter(&self.row),
            // The span of a ring is the absence of a member that it has lost.
            Ring => later.what.members().contains(&self.about) || later.removes(self.about),
            _ => true,
        }
    }
}

/// Kernels answer "port unreachable" about once a second, so several times in this interval.
const REFUSED_MAX: Delta = Delta::seconds(4);

/// How long ago the last packet of a peer arrived.
pub(crate) fn heard(state: &NodeState, peer: u32) -> Option<Delta> {
    let links = state.nodes.get(&peer)?.links.iter();
    let ago_ms = links.filter_map(|link| link.heard_ms_ago).min()?;
    Some(Delta::millis(ago_ms))
}

/// Whether the machine of a peer answers "port unreachable", and no daemon there has sent anything
/// since.
pub(crate) fn is_refused(state: &NodeState, peer: u32) -> bool {
    let is_gone = |node: &&api::Node| node.run.is_none() && node.rejected.is_none();
    let Some(node) = state.nodes.get(&peer).filter(is_gone) else {
        return false;
    };
    let refusals = node.links.iter().filter_map(|link| link.refused_ms_ago);
    refusals.map(Delta::millis).any(|ago| {
        // Rejected packets show only after the session has ended, so an earlier answer may be
        // outdated.
        let lost = node.changed_ms_ago.map(Delta::millis);
        ago < REFUSED_MAX
            && heard(state, peer).is_none_or(|heard| ago < heard)
            && lost.is_none_or(|lost| ago <= lost)
    })
}
