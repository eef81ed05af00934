//! The state of each node over time: from its own events, or else as another node has seen it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use api::{Event, EventKind, NodeEvent};
use diagnosis::{Diagnosis, Facts};

/// What a bar shows. Later ones are drawn over earlier ones, so that a short outage stays visible.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum State {
    Unknown,
    Quorate,
    Stopped,
    Stalled,
    NoQuorum,
    Lost,
    Paused,
    NewRing,
}

impl State {
    /// Each with its class in the style sheet, which gives the colour to both bar and legend, and
    /// its words.
    pub(super) const ALL: [(Self, &str, &str); 8] = [
        (Self::Quorate, "quorum", "quorum"),
        (Self::NoQuorum, "no-quorum", "no quorum"),
        (Self::Lost, "lost", "crashed or out of reach"),
        (Self::Stalled, "stalled", "no delivery"),
        (Self::Paused, "paused", "paused"),
        (Self::Stopped, "stopped", "stopped on request"),
        (Self::Unknown, "unknown", "not known"),
        (Self::NewRing, "ring", "new ring"),
    ];
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Bar {
    pub(super) state: State,
    pub(super) from: i64,
    pub(super) to: i64,
}

/// What one node has recorded. Each value holds from its time until the next one.
struct Account {
    states: BTreeMap<i64, State>,
    rings: BTreeMap<i64, Vec<u32>>,
    silences: Vec<Silence>,
}

/// A member did not answer. A node that has lost power stays a member until the timeout.
struct Silence {
    node: u32,
    during: Range<i64>,
}

/// The bars of each node, from `begin` until the diagnosis was made.
pub(super) fn lanes(facts: &Facts, diagnosis: &Diagnosis, begin: i64) -> BTreeMap<u32, Vec<Bar>> {
    let events = &diagnosis.events;
    let named = events
        .iter()
        .flat_map(|event| event.what.members().iter().chain([&event.node]));
    let configured = facts.members.local.nodes.keys();
    let nodes: BTreeSet<u32> = named.chain(configured).copied().collect();
    let accounts: BTreeMap<u32, Account> = nodes
        .iter()
        .map(|&node| (node, Account::of(node, facts, diagnosis)))
        .collect();
    let changes = accounts.values().flat_map(Account::changes);
    let times: BTreeSet<i64> = changes
        .map(|time| time.max(begin))
        .filter(|&time| time < diagnosis.now_ms)
        .collect();
    let lane = |&node: &u32| {
        let mut bars = Vec::<Bar>::new();
        for (&from, &to) in times
            .iter()
            .zip(times.iter().skip(1).chain([&diagnosis.now_ms]))
        {
            let own = accounts
                .get(&node)
                .map(|own| own.state(from))
                .filter(|&state| state != State::Unknown);
            let state = own.unwrap_or_else(|| seen(node, from, &accounts, diagnosis));
            match bars.last_mut() {
                Some(last) if last.state == state => last.to = to,
                _ => bars.push(Bar { state, from, to }),
            }
        }
        for event in events.iter().filter(|event| event.node == node) {
            let to = time(event);
            let mut add = |state, from| bars.push(Bar { state, from, to });
            match event.what {
                NodeEvent::Paused { late } => add(
                    State::Paused,
                    to.saturating_sub_unsigned(api::milliseconds(late)),
                ),
                NodeEvent::DeliveryStalled { lasted, .. } => add(
                    State::Stalled,
                    to.saturating_sub_unsigned(api::milliseconds(lasted)),
                ),
                NodeEvent::Ring { .. } => add(State::NewRing, to),
                _ => {}
            }
        }
        bars.sort_unstable();
        (node, bars)
    };
    nodes.iter().map(lane).collect()
}

/// A member that answers has the quorum of its ring. Why a node is in no ring is for the diagnosis
/// to say.
fn seen(node: u32, time: i64, accounts: &BTreeMap<u32, Account>, diagnosis: &Diagnosis) -> State {
    let mut silences = accounts.values().flat_map(|account| &account.silences);
    if silences.any(|it| it.node == node && it.during.contains(&time)) {
        return State::Lost;
    }
    let running = accounts.values().filter_map(|account| {
        let state = Some(account.state(time))
            .filter(|state| matches!(state, State::Quorate | State::NoQuorum))?;
        Some((state, account.rings.range(..=time).next_back()?.1))
    });
    let mut found = State::Unknown;
    for (state, members) in running {
        if members.contains(&node) {
            return state;
        }
        found = State::Lost;
    }
    let latest = diagnosis
        .incidents
        .iter()
        .find(|it| it.start_ms <= time && it.problem.nodes.contains(&node));
    match latest {
        Some(incident) if found == State::Lost && incident.is_planned => State::Stopped,
        Some(_) => found,
        None => State::Unknown,
    }
}

impl Account {
    fn of(node: u32, facts: &Facts, diagnosis: &Diagnosis) -> Self {
        let events = &diagnosis.events;
        let own: Vec<&Event> = events.iter().filter(|event| event.node == node).collect();
        let now = facts
            .members
            .states()
            .find(|state| state.node == node && facts.no_daemon.is_none());
        let running = |is_quorate| {
            if is_quorate {
                State::Quorate
            } else {
                State::NoQuorum
            }
        };
        // The first change shows what was before it. Without any, it was as it is now.
        let first = own.iter().find_map(|event| match event.kind() {
            EventKind::QuorumLost => Some(State::Quorate),
            EventKind::QuorumGained | EventKind::QuorumMissing => Some(State::NoQuorum),
            EventKind::Started | EventKind::Stopped => Some(State::Unknown),
            _ => None,
        });
        let first = first
            .or(now.map(|now| running(now.view.is_quorate)))
            .unwrap_or(State::Unknown);
        let members = own
            .iter()
            .find_map(|event| members_before(&event.what))
            .or_else(|| now.map(|now| now.view.members.clone()));
        let mut states = BTreeMap::from([(i64::MIN, first)]);
        let mut rings = BTreeMap::from([(i64::MIN, members.unwrap_or_default())]);
        let mut silences = Vec::new();
        let mut last = i64::MIN;
        for event in own {
            let state = match &event.what {
                NodeEvent::Started { previous, .. } => {
                    if previous.is_unclean() {
                        // It has recorded no end. The others have, unless they were down, too.
                        let is_loss = |other: &&Event| {
                            other.kind() == EventKind::Ring && other.what.nodes().contains(&node)
                        };
                        let mut losses = events.iter().filter(is_loss).map(time);
                        let lost = losses.find(|lost| (last..=time(event)).contains(lost));
                        states.insert(last, State::Unknown);
                        states.extend(lost.map(|lost| (lost, State::Lost)));
                    }
                    rings.insert(time(event), vec![node]);
                    Some(running(now.is_some_and(|now| now.quorum.is_none())))
                }
                NodeEvent::Stopped { cause, .. } if cause.is_planned() => Some(State::Stopped),
                NodeEvent::Stopped { .. } => Some(State::Lost),
                NodeEvent::QuorumGained(_) => Some(State::Quorate),
                NodeEvent::QuorumLost(_) | NodeEvent::QuorumMissing(_) => Some(State::NoQuorum),
                NodeEvent::Ring { members, .. } => {
                    rings.insert(time(event), members.clone());
                    None
                }
                // A node that was paused names itself.
                NodeEvent::DeliveryStalled { lasted, silent, .. } if *silent != [node] => {
                    let from = time(event).saturating_sub_unsigned(api::milliseconds(*lasted));
                    silences.extend(silent.iter().map(|&node| Silence {
                        node,
                        during: from..time(event),
                    }));
                    None
                }
                _ => None,
            };
            last = time(event);
            states.extend(state.map(|state| (last, state)));
        }
        let mut account = Self {
            states,
            rings,
            silences,
        };
        // A stall is recorded only at its end. Until then, this node is no witness for the others.
        if let Some(stalled_ms) = now.and_then(|now| now.ring.stalled_ms) {
            let from = diagnosis.now_ms.saturating_sub_unsigned(stalled_ms);
            if account.state(from) == State::Quorate {
                account.states.insert(from, State::Stalled);
            }
        }
        account
    }

    fn changes(&self) -> impl Iterator<Item = i64> {
        let silences = self
            .silences
            .iter()
            .flat_map(|it| [it.during.start, it.during.end]);
        self.states
            .keys()
            .chain(self.rings.keys())
            .copied()
            .chain(silences)
    }

    fn state(&self, time: i64) -> State {
        self.states
            .range(..=time)
            .next_back()
            .map_or(State::Unknown, |(_, state)| *state)
    }
}

/// The members of the ring that an event has replaced.
fn members_before(event: &NodeEvent) -> Option<Vec<u32>> {
    let NodeEvent::Ring { joined, lost, .. } = event else {
        return None;
    };
    let stayed = event.members().iter().filter(|it| !joined.contains(it));
    Some(stayed.chain(lost).copied().collect())
}

fn time(event: &Event) -> i64 {
    event.time_ms.cast_signed()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corosync_client::admin::{Members, NodeState, Quorum, View};

    use super::{State::*, *};

    fn event(node: u32, time_ms: u64, what: NodeEvent) -> Event {
        Event {
            time_ms,
            node,
            what,
            ..Event::default()
        }
    }

    /// The states of a node from 0 to 1,000. Nodes 1 and 2 have quorum at the end, and node 3 has
    /// no event log.
    fn states(node: u32, events: Vec<Event>) -> Vec<(i64, State)> {
        states_with_ring(node, events, api::Ring::default())
    }

    fn states_with_ring(node: u32, events: Vec<Event>, ring: api::Ring) -> Vec<(i64, State)> {
        let view = View {
            is_quorate: true,
            ring: None,
            members: vec![1, 2, 3],
        };
        let nodes = [1, 2, 3]
            .map(|node| (node, corosync_client::admin::Node::default()))
            .into();
        let state = NodeState {
            view,
            nodes,
            ring,
            quorum: Some(Quorum::default()),
            ..NodeState::default()
        };
        let [local, other] = [1, 2].map(|node| NodeState {
            node,
            ..state.clone()
        });
        let members = Members {
            local,
            others: vec![other],
            missing: Vec::new(),
        };
        let diagnosis = Diagnosis {
            now_ms: 1_000,
            events,
            ..Diagnosis::default()
        };
        let bars = lanes(
            &Facts {
                members,
                ..Facts::default()
            },
            &diagnosis,
            0,
        )
        .remove(&node)
        .expect("a lane");
        let mut changes: Vec<_> = bars
            .iter()
            .filter(|bar| bar.state != NewRing)
            .map(|bar| (bar.from, bar.state))
            .collect();
        changes.sort_unstable();
        changes
    }

    #[test]
    fn a_node_that_had_quorum_all_the_time_has_a_bar_without_any_event() {
        assert_eq!(
            [states(1, Vec::new()), states(3, Vec::new())],
            [[(0, Quorate)]; 2]
        );
    }

    #[test]
    fn a_node_without_a_log_is_not_known_during_a_stall_that_has_not_ended() {
        let ring = api::Ring {
            stalled_ms: Some(300),
            ..api::Ring::default()
        };
        let [own, silent] = [1, 3].map(|node| states_with_ring(node, Vec::new(), ring.clone()));
        assert_eq!(own, [(0, Quorate), (700, Stalled)]);
        assert_eq!(silent, [(0, Quorate), (700, Unknown)]);
    }

    #[test]
    fn a_node_has_no_bar_of_quorum_while_the_others_wait_for_it() {
        let outage = |observer, dead| {
            let ring = NodeEvent::Ring {
                members: [1, 2, 3].into_iter().filter(|it| *it != dead).collect(),
                joined: Vec::new(),
                lost: vec![dead],
                left: Vec::new(),
                cause: None,
                by: None,
            };
            let stall = NodeEvent::DeliveryStalled {
                lasted: Duration::from_millis(410),
                limit: Duration::from_millis(400),
                silent: vec![dead],
                has_ring_changed: true,
            };
            vec![event(observer, 500, ring), event(observer, 510, stall)]
        };
        let still_off = states(3, [outage(1, 3), outage(2, 3)].concat());
        assert_eq!(still_off[..2], [(0, Quorate), (100, Lost)]);

        let started = NodeEvent::Started {
            version: String::new(),
            previous: api::PreviousRun::Crashed,
            last_seen_ms: None,
        };
        let mut back = vec![event(2, 0, NodeEvent::QuorumGained(Default::default()))];
        back.extend(outage(1, 2));
        back.push(event(2, 800, started));
        assert_eq!(
            states(2, back),
            [(0, Quorate), (100, Lost), (800, NoQuorum)]
        );
    }

    #[test]
    fn a_crash_begins_when_the_others_lose_the_node_and_a_stop_looks_different() {
        let lost = NodeEvent::Ring {
            members: vec![1, 3],
            joined: Vec::new(),
            lost: vec![2],
            left: Vec::new(),
            cause: None,
            by: None,
        };
        let lost = event(1, 500, lost);
        let stopped = NodeEvent::Stopped {
            cause: api::StopCause::Asked,
            status: 0,
        };
        let back = |previous| {
            let started = NodeEvent::Started {
                version: String::new(),
                previous,
                last_seen_ms: None,
            };
            [
                event(2, 800, started),
                event(2, 900, NodeEvent::QuorumGained(Default::default())),
            ]
        };
        let crash = [vec![lost.clone()], back(api::PreviousRun::Crashed).into()].concat();
        assert_eq!(
            states(2, crash),
            [(0, Quorate), (500, Lost), (800, NoQuorum), (900, Quorate)]
        );
        let stop = [
            vec![event(2, 490, stopped), lost],
            back(api::PreviousRun::Stopped).into(),
        ]
        .concat();
        assert_eq!(
            states(2, stop),
            [
                (0, Quorate),
                (490, Stopped),
                (800, NoQuorum),
                (900, Quorate)
            ]
        );
    }
}
