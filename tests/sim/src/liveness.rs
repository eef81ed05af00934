//! Liveness: after all faults have ended, connected nodes form one ring within a bounded virtual
//! time, complete its synchronisation, and deliver every accepted message (Amir et al. 1995,
//! section 5, on termination of the membership algorithm; without faults it must make progress).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    client::State,
    history::{Content, Fate, MessageId, Process, RingName, Seen, What},
    world::World,
};

/// The condition did not hold in time. Contains the reason, as far as it is visible.
#[derive(Clone, Debug)]
pub struct Failed(pub String);

/// For each node, the last ring that its watching client was notified of.
pub type Rings = BTreeMap<usize, Option<(RingName, Vec<u32>)>>;

/// Changes with every delivery.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
struct Progress {
    /// The number of events of all clients.
    events: usize,
    /// The number of frames that rings delivered, with whole messages or fragments.
    frames: u64,
}

impl World {
    /// Runs until every node is in a ring of exactly those nodes that it can exchange datagrams
    /// with, and its clients are in their groups. Returns how long that took.
    pub fn try_until_operational(&mut self) -> Result<Duration, Failed> {
        let start = self.now();
        let bound = self.settle_max() + self.held_off_max() + self.probation_max();
        self.wait_until("not operational", bound, Self::not_in_rings, |_| {
            Progress::default()
        })?;
        // A join waits behind all messages that are on their way, so its bound grows with progress.
        let rings = self.rings();
        let bound = self.settle_max();
        self.wait_until("not operational", bound, Self::not_operational, |world| {
            world.progress(&rings)
        })?;
        Ok(self.now().since(start))
    }

    /// Runs until all clients have sent their messages, and every message is delivered to all
    /// clients that must have it.
    pub fn try_until_delivered(&mut self) -> Result<(), Failed> {
        let rings = self.rings();
        let bound = self.settle_max();
        self.wait_until(
            "not everything is delivered",
            bound,
            |world| world.not_delivered().or_else(|| world.unsent()),
            |world| world.progress(&rings),
        )
    }

    /// Runs until all nodes have quorum and have notified their subscribed clients of it. All nodes
    /// must be present. Skipped if rotations are too long for the quorum lease: an idle ring would
    /// then be quorate only part of the time.
    pub fn try_until_quorate(&mut self) -> Result<(), Failed> {
        if !self.leases_last() {
            return Ok(());
        }
        let bound = self.settle_max();
        self.wait_until("no quorum", bound, Self::not_quorate, |_| {
            Progress::default()
        })
    }

    /// Whether rotations are short enough to renew the quorum lease without a break.
    pub(crate) fn leases_last(&self) -> bool {
        let timing = &self.options.timing;
        (self.rotation() + timing.token_hold) * 2 <= timing.token_timeout
    }

    /// Within this time, connected nodes are in one ring. The limit is longer if the commit token's
    /// two rotations barely fit the token timeout, against the rule in
    /// `docs/internals/protocol.md`. Attempts to form a ring may then fail, and each failure costs
    /// a consensus timeout.
    pub(crate) fn settle_max(&self) -> Duration {
        self.options.timing.settle_max() * if self.two_rotations_fit() { 1 } else { 3 }
    }

    fn two_rotations_fit(&self) -> bool {
        self.rotation() * 2 <= self.options.timing.token_timeout
    }

    /// The longest duration of a rotation without loss and without a held token.
    fn rotation(&self) -> Duration {
        let nodes = u32::try_from(self.nodes().len()).expect("few");
        (self.options.quality.delay + self.options.quality.jitter) * nodes
    }

    /// Runs until `problem` returns `None`. The time limit starts again with each progress, because
    /// large backlogs need time.
    fn wait_until(
        &mut self,
        what: &str,
        bound: Duration,
        problem: impl Fn(&Self) -> Option<String>,
        progress: impl Fn(&Self) -> Progress,
    ) -> Result<(), Failed> {
        let mut seen = progress(self);
        let mut start = self.now();
        while let Some(problem) = problem(self) {
            if progress(self) != seen {
                (seen, start) = (progress(self), self.now());
            }
            let waited = self.now().since(start);
            if waited >= bound {
                return Err(Failed(format!("{what} after {waited:?}: {problem}")));
            }
            self.run_for(STEP);
        }
        Ok(())
    }

    /// The longest time for which a ring keeps out a member that it has lost repeatedly
    /// (`protocol/src/ring/membership/damping.rs`): 600 ms after the third loss, twice as long
    /// after each further one, up to 20 s. A stall counts as several losses.
    pub(crate) fn held_off_max(&self) -> Duration {
        if self
            .repairs
            .iter()
            .any(|(_, event)| matches!(event, api::NodeEvent::Stalled { .. }))
        {
            return HELD_OFF_MOST;
        }
        // The counts outlive the incarnations that saw the losses.
        let watchers = self
            .history
            .clients
            .values()
            .filter(|client| client.watcher);
        let losses = losses_most(watchers.map(|client| &client.seen[..]));
        let Some(costly) = losses.checked_sub(HELD_OFF_LOSSES) else {
            return Duration::ZERO;
        };
        HELD_OFF_FIRST
            .saturating_mul(1_u32.checked_shl(costly).unwrap_or(u32::MAX))
            .min(HELD_OFF_MOST)
    }

    /// The longest probation of a link that was poor, before a ring relies on it again
    /// (`protocol/src/links/quality.rs`). It doubles after each relapse, and a relapse takes at
    /// least as long as the probation before it.
    pub(crate) fn probation_max(&self) -> Duration {
        let mut probation = PROBATION_FIRST;
        while probation * 2 - PROBATION_FIRST <= self.now().since(protocol::Instant::ZERO) {
            probation *= 2;
        }
        probation.min(PROBATION_MOST)
    }

    /// Measures how much the cluster has delivered. If many nodes send one fragment of a large
    /// message in each rotation, no whole message is delivered for a long time, so fragments count.
    /// They count only while the rings are those at the start of the wait, because a message that
    /// restarts in every new ring makes no progress.
    fn progress(&self, rings: &Rings) -> Progress {
        let events = self
            .history
            .clients
            .values()
            .map(|client| client.seen.len())
            .sum();
        Progress {
            events,
            frames: if self.rings() == *rings {
                self.frames_delivered
            } else {
                0
            },
        }
    }

    /// Lets the cluster converge: clients stop sending, all nodes are in one ring, and everything
    /// is delivered. The history then counts as settled.
    pub fn try_finish(&mut self) -> Result<(), Failed> {
        self.quiet();
        // Clients are notified only after a new ring is formed. A token that was lost just now
        // shows later.
        self.run_for(self.options.timing.token_timeout * 2);
        // The ring may change once more because of the last faults.
        for _ in 0..RINGS_TO_REST {
            self.try_until_operational()?;
            self.try_until_delivered()?;
            if self.not_operational().is_none() {
                break;
            }
        }
        // Wait for late datagrams, and for rings that do not last. One more change is allowed: a
        // link that was faulty may be left out, or become good again, after the faults have ended.
        let mut rings = self.rings();
        for is_last in [false, true] {
            self.run_for(self.options.timing.settle_max() / 2);
            let now = self.rings();
            if rings == now {
                break;
            }
            if is_last {
                return Err(Failed(format!(
                    "the ring changed at rest: {rings:?}, {now:?}"
                )));
            }
            self.try_until_operational()?;
            rings = self.rings();
        }
        if let Some(problem) = self.not_operational().or_else(|| self.not_delivered()) {
            return Err(Failed(format!("did not stay at rest: {problem}")));
        }
        self.history.settled = true;
        Ok(())
    }

    /// For each node, the last ring that its watching client was notified of.
    pub fn rings(&self) -> Rings {
        let watchers = self
            .clients()
            .filter(|client| client.watcher && client.state != State::Gone);
        watchers
            .map(|client| (client.node, client.ring.clone()))
            .collect()
    }

    /// Sets of running nodes that can exchange datagrams, directly or through other nodes.
    pub fn components(&self) -> Vec<BTreeSet<usize>> {
        let nodes = self.nodes();
        let up = |index: &usize| nodes[*index].is_up() && nodes[*index].identity.expected;
        let mut left: BTreeSet<usize> = (0..nodes.len()).filter(up).collect();
        let mut components = Vec::new();
        while let Some(first) = left.pop_first() {
            let (mut component, mut border) = (BTreeSet::from([first]), vec![first]);
            while let Some(one) = border.pop() {
                let near: Vec<usize> = left
                    .iter()
                    .copied()
                    .filter(|other| self.reach(one, *other))
                    .collect();
                for other in near {
                    left.remove(&other);
                    component.insert(other);
                    border.push(other);
                }
            }
            components.push(component);
        }
        components
    }

    /// Why connected nodes are not in one ring; `None` if they are.
    pub fn not_in_rings(&self) -> Option<String> {
        let rings = self.rings();
        for component in self.components() {
            let members: Vec<u32> = component
                .iter()
                .map(|index| self.nodes()[*index].identity.id.get())
                .collect();
            let mut name = None;
            for index in component {
                let node = &self.nodes()[index];
                let who = &node.identity.name;
                let Some(Some((ring, nodes))) = rings.get(&index) else {
                    return Some(format!("{who} has no ring yet (ready: {})", node.ready));
                };
                if *nodes != members {
                    return Some(format!(
                        "{who} is in ring {ring} of {nodes:?} instead of {members:?}"
                    ));
                }
                if *name.get_or_insert(*ring) != *ring {
                    return Some(format!("{who} is in ring {ring}, others are in another"));
                }
            }
        }
        None
    }

    /// Why the cluster does not work normally; `None` if it does.
    pub fn not_operational(&self) -> Option<String> {
        if let Some(problem) = self.not_in_rings() {
            return Some(problem);
        }
        for (index, node) in self
            .nodes()
            .iter()
            .enumerate()
            .filter(|(_, node)| node.is_up())
        {
            let who = &node.identity.name;
            if !node.is_open() && self.clients().all(|client| client.backlog() == 0) {
                return Some(format!("{who} lets no client send"));
            }
            let waits = |state| matches!(state, State::New | State::Joining | State::Accepted);
            let mut clients = self.clients().filter(|client| client.node == index);
            if let Some(client) = clients.find(|client| waits(client.state)) {
                return Some(format!(
                    "c{} at {who} is still {:?}",
                    client.id.0, client.state
                ));
            }
        }
        None
    }

    /// A message that is not sent or not delivered yet, as text; `None` if there is none.
    pub fn not_delivered(&self) -> Option<String> {
        let alive = |client: &&crate::client::Client| {
            client.state != State::Gone && self.nodes()[client.node].is_up()
        };
        for client in self.clients().filter(alive) {
            if client.backlog() > 0 || client.queued_bytes > 0 {
                return Some(format!(
                    "c{} has {} messages to send",
                    client.id.0,
                    client.backlog()
                ));
            }
            if matches!(client.state, State::Departing | State::Leaving) {
                return Some(format!("c{} has not left yet", client.id.0));
            }
        }
        self.undelivered()
            .map(|(message, process)| format!("{message} is not delivered to {process}"))
    }

    /// A node that has messages to send, as text. They may be those of a client that has ended.
    fn unsent(&self) -> Option<String> {
        self.nodes().iter().find_map(|node| {
            let bytes = node.executive.as_ref()?.inspect().ring().queued_bytes();
            (bytes > 0).then(|| format!("{} has {bytes} bytes to send", node.identity.name))
        })
    }

    /// The last message of a connected client that the client itself has not delivered.
    fn undelivered(&self) -> Option<(MessageId, Process)> {
        for client in self
            .history
            .clients
            .values()
            .filter(|client| client.fate == Fate::Alive)
        {
            if !self.nodes()[client.node].is_up() {
                continue;
            }
            let last = client.seen.iter().rev().find_map(|seen| match seen.what {
                What::Submitted(number) => Some(MessageId {
                    client: client.id,
                    number,
                })
                .filter(|message| self.history.accepted(*message).is_some()),
                _ => None,
            });
            let Some(last) = last else { continue };
            // Deliveries are in order. A client that has delivered the last message has delivered
            // all.
            let got = |process: Process| {
                self.history.client_of(process).is_some_and(|receiver| {
                    let mut seen = receiver.seen.iter().rev();
                    seen.any(|seen| {
                        matches!(seen.what, What::Delivered { content: Content::Sent(message), .. } if message == last)
                    })
                })
            };
            if !got(client.process) {
                return Some((last, client.process));
            }
        }
        None
    }
}

/// In how many rings the member that was lost most often went missing, according to these clients.
fn losses_most<'a>(clients: impl Iterator<Item = &'a [Seen]>) -> u32 {
    let mut losses: BTreeMap<u32, BTreeSet<RingName>> = BTreeMap::new();
    for seen in clients {
        let rings = seen.iter().filter_map(|seen| match &seen.what {
            What::Totem { ring, members, .. } => Some((ring, members)),
            _ => None,
        });
        for ((_, before), (ring, after)) in rings.clone().zip(rings.skip(1)) {
            for lost in before.iter().filter(|member| !after.contains(member)) {
                losses.entry(*lost).or_default().insert(*ring);
            }
        }
    }
    u32::try_from(losses.values().map(BTreeSet::len).max().unwrap_or_default()).unwrap_or(u32::MAX)
}

/// The first loss of a member after which a ring waits before it takes the member in again.
const HELD_OFF_LOSSES: u32 = 3;
/// The first waiting time.
const HELD_OFF_FIRST: Duration = Duration::from_millis(600);
/// The longest waiting time.
const HELD_OFF_MOST: Duration = Duration::from_secs(20);
/// The first probation of a poor link.
const PROBATION_FIRST: Duration = Duration::from_secs(10);
/// The longest probation.
const PROBATION_MOST: Duration = Duration::from_secs(20);
/// The most rings that the cluster may need until it settles.
const RINGS_TO_REST: usize = 3;
/// The interval at which the conditions are checked.
const STEP: Duration = Duration::from_millis(10);
