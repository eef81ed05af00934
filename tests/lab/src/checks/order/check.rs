//! The guarantees, each checked over the logs of all clients.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{Entry, Log, Member, MessageId, Ring, View, total_order::circles};

/// A violated guarantee.
#[derive(Clone, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "the fields are named after what they hold")]
pub enum Violation {
    /// Integrity: a message is delivered at most once.
    Twice { at: Member, message: MessageId },
    /// Integrity: a delivered message was sent.
    NotSent { at: Member, message: MessageId },
    /// Integrity: the sender is a member of the group.
    Outsider { at: Member, message: MessageId },
    /// While a sender stays in the group, its messages are delivered in order and without gaps.
    Gap {
        at: Member,
        message: MessageId,
        expected: u64,
    },
    /// Total order: all clients deliver in one order. Each member of this cycle delivered its
    /// message before the message of the next entry.
    Order { circle: Vec<(Member, MessageId)> },
    /// Virtual synchrony: clients that go from one view to the next together have delivered the
    /// same messages between them.
    Synchrony { at: Member, and: Member, view: View },
    /// Clients that stay together are notified of the same views. After `view`, `at` was notified
    /// of `one` and `and` of `other`.
    Views {
        at: Member,
        and: Member,
        view: View,
        one: View,
        other: View,
    },
    /// A safe message that was delivered while the ring was complete is delivered by every
    /// surviving member.
    Safe {
        at: Member,
        by: Member,
        message: MessageId,
    },
    /// Self-delivery: a client delivers its own messages.
    NotReturned { at: Member, counter: u64 },
    /// A ring with quorum has a majority of all nodes, and all clients are notified of the same
    /// members of a ring.
    Quorum { ring: Ring },
}

/// All violations in the logs of one run. `nodes` is the number of nodes in the cluster.
#[must_use]
pub fn check(logs: &[Log], nodes: usize, safe_is_promised: bool) -> Vec<Violation> {
    let mut found = Vec::new();
    integrity(logs, &mut found);
    found.extend(
        circles(logs)
            .into_iter()
            .map(|circle| Violation::Order { circle }),
    );
    let histories: Vec<History<'_>> = logs.iter().map(History::new).collect();
    for together in by_view(&histories).values() {
        synchrony(together, &mut found);
        if safe_is_promised {
            safe_delivery(together, &mut found);
        }
    }
    quorum(logs, nodes, &mut found);
    found
}

fn integrity(logs: &[Log], found: &mut Vec<Violation>) {
    let tried: HashMap<Member, u64> = logs
        .iter()
        .filter(|log| log.ended)
        .map(|log| {
            let counters = log.entries.iter().filter_map(|entry| match entry {
                Entry::Tried { counter, .. } => Some(*counter),
                _ => None,
            });
            (log.me, counters.max().unwrap_or(0))
        })
        .collect();
    for log in logs {
        let at = log.me;
        let mut seen = HashSet::new();
        let mut members = BTreeSet::new();
        let mut next: HashMap<Member, u64> = HashMap::new();
        for entry in &log.entries {
            match entry {
                Entry::View(view) => {
                    members.clone_from(&view.members);
                    // A sender that was away may have sent messages that were not delivered here,
                    // so its count starts again.
                    next.retain(|sender, _| {
                        members.contains(sender) && !view.joined.contains(sender)
                    });
                }
                Entry::Delivered { message, .. } => {
                    let message = *message;
                    if !seen.insert(message) {
                        found.push(Violation::Twice { at, message });
                    }
                    // If a sender was killed, its log may lack the last messages that it sent, so
                    // only complete logs count.
                    if tried
                        .get(&message.sender)
                        .is_some_and(|&last| message.counter > last)
                    {
                        found.push(Violation::NotSent { at, message });
                    }
                    if !members.contains(&message.sender) {
                        found.push(Violation::Outsider { at, message });
                    }
                    let expected = *next.get(&message.sender).unwrap_or(&message.counter);
                    if message.counter != expected {
                        found.push(Violation::Gap {
                            at,
                            message,
                            expected,
                        });
                    }
                    next.insert(message.sender, message.counter + 1);
                }
                Entry::Tried { .. } | Entry::Quorum { .. } => {}
            }
        }
        if log.ended {
            let own = tried.get(&at).copied().unwrap_or(0);
            let missing = (1..=own).find(|&counter| {
                !seen.contains(&MessageId {
                    sender: at,
                    counter,
                })
            });
            found.extend(missing.map(|counter| Violation::NotReturned { at, counter }));
        }
    }
}

/// A log divided by its views.
struct History<'a> {
    me: Member,
    segments: Vec<Segment<'a>>,
}

/// The events from one view to the next.
struct Segment<'a> {
    view: &'a View,
    next: Option<&'a View>,
    entries: &'a [Entry],
}

impl<'a> History<'a> {
    fn new(log: &'a Log) -> Self {
        let views: Vec<(usize, &View)> = log
            .entries
            .iter()
            .enumerate()
            .filter_map(|(place, entry)| match entry {
                Entry::View(view) => Some((place, view)),
                _ => None,
            })
            .collect();
        let segments = views.iter().enumerate().map(|(index, &(place, view))| {
            let next = views.get(index + 1);
            let end = next.map_or(log.entries.len(), |&(place, _)| place);
            Segment {
                view,
                next: next.map(|&(_, view)| view),
                entries: &log.entries[place + 1..end],
            }
        });
        Self {
            me: log.me,
            segments: segments.collect(),
        }
    }
}

impl Segment<'_> {
    fn messages(&self) -> impl Iterator<Item = MessageId> {
        self.entries.iter().filter_map(|entry| match entry {
            Entry::Delivered { message, .. } => Some(*message),
            _ => None,
        })
    }

    /// Safe messages that were certainly delivered while the ring was complete: the client sent
    /// another message after them and delivered that before the view ended.
    fn surely_safe(&self, me: Member) -> Vec<MessageId> {
        let mut safe = Vec::new();
        // For each message sent: the number of safe messages delivered before it.
        let mut sent: BTreeMap<u64, usize> = BTreeMap::new();
        let mut sure = 0;
        for entry in self.entries {
            match entry {
                Entry::Tried { counter, .. } => drop(sent.insert(*counter, safe.len())),
                Entry::Delivered {
                    message,
                    safe: is_safe,
                } => {
                    if message.sender == me {
                        sure = sure.max(sent.get(&message.counter).copied().unwrap_or(0));
                    }
                    if *is_safe {
                        safe.push(*message);
                    }
                }
                Entry::View(_) | Entry::Quorum { .. } => {}
            }
        }
        safe.truncate(sure);
        safe
    }
}

/// For each view, every client's events in it.
fn by_view<'a>(histories: &'a [History<'a>]) -> BTreeMap<&'a View, Vec<(Member, &'a Segment<'a>)>> {
    let mut views: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for history in histories {
        for segment in &history.segments {
            views
                .entry(segment.view)
                .or_default()
                .push((history.me, segment));
        }
    }
    views
}

fn synchrony(together: &[(Member, &Segment<'_>)], found: &mut Vec<Violation>) {
    // One client represents all clients that went to the same next view.
    let mut chosen: BTreeMap<&View, (Member, Vec<MessageId>)> = BTreeMap::new();
    for &(me, segment) in together {
        let Some(next) = segment.next else { continue };
        match chosen.get(next) {
            None => drop(chosen.insert(next, (me, segment.messages().collect()))),
            Some((other, messages)) if !segment.messages().eq(messages.iter().copied()) => {
                found.push(Violation::Synchrony {
                    at: me,
                    and: *other,
                    view: segment.view.clone(),
                });
            }
            Some(_) => {}
        }
    }
    // If another client was notified that this one stayed, both must have been notified of the same
    // view.
    for &(me, segment) in together {
        let Some(next) = segment.next else { continue };
        for (other, (and, _)) in &chosen {
            let stayed = other.members.contains(&me) && !other.joined.contains(&me);
            if stayed && *other != next {
                let (view, one, other) = (segment.view.clone(), next.clone(), (*other).clone());
                found.push(Violation::Views {
                    at: me,
                    and: *and,
                    view,
                    one,
                    other,
                });
            }
        }
    }
}

fn safe_delivery(together: &[(Member, &Segment<'_>)], found: &mut Vec<Violation>) {
    let mut sure: BTreeMap<MessageId, Member> = BTreeMap::new();
    for &(me, segment) in together {
        sure.extend(
            segment
                .surely_safe(me)
                .into_iter()
                .map(|message| (message, me)),
        );
    }
    for &(me, segment) in together
        .iter()
        .filter(|(_, segment)| segment.next.is_some())
    {
        let seen: HashSet<MessageId> = segment.messages().collect();
        for (&message, &by) in sure.iter().filter(|(message, _)| !seen.contains(message)) {
            found.push(Violation::Safe {
                at: me,
                by,
                message,
            });
        }
    }
}

/// A ring with quorum must be a majority, so any two of them share a node. A node is in one ring at
/// a time.
fn quorum(logs: &[Log], nodes: usize, found: &mut Vec<Violation>) {
    let mut rings: BTreeMap<Ring, &BTreeSet<u32>> = BTreeMap::new();
    for entry in logs.iter().flat_map(|log| &log.entries) {
        let Entry::Quorum {
            ring,
            quorate,
            nodes: members,
        } = entry
        else {
            continue;
        };
        let known = *rings.entry(*ring).or_insert(members);
        let is_majority = members.len() * 2 > nodes;
        if known != members || (*quorate && !is_majority) {
            found.push(Violation::Quorum { ring: *ring });
        }
    }
}
