//! A model of halves that corosync-qdevice lets work. It runs the real [`GroupRecord`] and [`KeptVote`].
//!
//! Invariant: **a group that may write has a node with the writes of all earlier groups.**
//!
//! An event is a new ring, the start or end of a pmxcfs, a power loss, a state directory that hangs, a
//! connection to the [`server`] that stalls, a restart of that server, or force. Between two events,
//! rings get quorum, nodes catch up, and faults end, in any order. The others stay in the ring that a
//! node has left, as they do until they learn of that.
//!
//! Of the leases, the model knows only that a ring gets one when no other ring has quorum, and that
//! those of the other nodes have ended by then. Members have each other's reports at once.

mod server;

use protocol::mutant::{self, Mutant};
use stateright::{Model, Property};
use votes::{GroupRecord, GroupReport, KeptVote, LastGroup};

pub use self::server::Algorithm;
use self::server::{Connection, Ring, Server};
use crate::Outcome;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Qdevice {
    /// The sets of nodes that may form a ring. The first has all nodes, which are numbered from 1.
    pub partitions: &'static [&'static [u32]],
    /// All nodes have worked together, and then these rings have formed.
    pub opening: &'static [&'static [u32]],
    /// That of the server.
    pub algorithm: Algorithm,
    /// The most events in a run, after its opening.
    pub events: u8,
}

/// One bit for each node, by its index.
type Nodes = u8;

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct State {
    events_left: u8,
    rings: u8,
    nodes: Vec<Node>,
    server: Server,
    /// The nodes that really have all writes. No node sees this.
    with_writes: Nodes,
    /// An administrator has declared these nodes off. They stay off until they can join the forced ones,
    /// and count as such until they have stored what they learn there.
    overruled: Nodes,
    /// The last half that has written.
    last_half: Nodes,
    has_changed_halves: bool,
    has_lost_writes: bool,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Node {
    /// `None` after a power loss, until it is in a ring again.
    ring: Option<Ring>,
    has_pmxcfs: bool,
    has_lease: bool,
    /// That ring has got quorum. Until then, a lease is one of an earlier ring.
    is_granted: bool,
    /// The device's vote for that ring.
    has_vote: bool,
    kept_vote: KeptVote,
    record: GroupRecord,
    reported: Option<GroupReport>,
    disk: LastGroup,
    is_disk_hung: bool,
}

/// Nodes are named by their indexes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Form(&'static [u32]),
    Force(&'static [u32]),
    PowerLoss(usize),
    TogglePmxcfs(usize),
    HangDisk(usize),
    Stall(usize),
    RestartServer,
    /// The ring of this node gets quorum, or renews its leases. The steps from here on are no events.
    Grant(usize),
    /// This node gets the database of its group.
    CatchUp(usize),
    /// Its group writes.
    Write(usize),
    ThawDisk(usize),
    /// The server gives up a stalled connection. The client notices that only when it resumes.
    TimeOut(usize),
    Resume(usize),
    /// A node's quorum has changed, so it asks the server again.
    Ask(usize),
}

struct Search {
    bounds: Qdevice,
    mutant: Option<Mutant>,
}

impl Qdevice {
    /// Explores all states, or stops at the first violation. A rule that is broken in this thread
    /// is broken in the search, too.
    pub fn check(self) -> Outcome {
        crate::search(Search {
            bounds: self,
            mutant: crate::broken_rule(),
        })
    }
}

impl Node {
    fn boot(index: usize, disk: LastGroup) -> Self {
        Self {
            ring: None,
            has_pmxcfs: false,
            has_lease: false,
            is_granted: false,
            has_vote: false,
            kept_vote: KeptVote::Lost,
            record: GroupRecord::new(id(index), disk.clone()),
            reported: None,
            disk,
            is_disk_hung: false,
        }
    }

    fn poll(&mut self, has_vote: bool) {
        self.has_vote = has_vote;
        if has_vote {
            self.kept_vote.note_vote();
        } else {
            self.kept_vote = KeptVote::Lost;
        }
        self.record.follow_quorum(self.has_lease, self.kept_vote);
    }
}

impl State {
    fn new(bounds: &Qdevice) -> Self {
        let all = bounds.partitions[0];
        let mut state = Self {
            events_left: u8::MAX,
            rings: 0,
            nodes: Vec::from_iter((0..all.len()).map(|it| Node::boot(it, LastGroup::Unrecorded))),
            server: Server::new(bounds.algorithm, all.len()),
            with_writes: mask(all),
            overruled: 0,
            last_half: 0,
            has_changed_halves: false,
            has_lost_writes: false,
        };
        state.nodes.iter_mut().for_each(|it| it.has_pmxcfs = true);
        state.apply(Step::Form(all));
        state.apply(Step::Grant(0));
        (0..all.len()).for_each(|node| state.apply(Step::CatchUp(node)));
        for members in bounds.opening {
            state.apply(Step::Form(members));
        }
        Self {
            events_left: bounds.events,
            ..state
        }
    }

    /// The members of a node's ring, unless one of them has left it. Only then do messages arrive.
    fn members(&self, node: usize) -> Option<Nodes> {
        let ring = self.nodes[node].ring?;
        indexes(ring.members)
            .all(|it| self.nodes[it].ring == Some(ring))
            .then_some(ring.members)
    }

    fn group(&self, members: Nodes) -> Nodes {
        let running = indexes(members).filter(|it| self.nodes[*it].has_pmxcfs);
        running.map(|it| 1 << it).sum()
    }

    fn has_votes(&self, nodes: Nodes) -> bool {
        let casts = |it: usize| self.nodes[it].has_vote && self.nodes[it].record.is_trusted();
        let device = self.server.votes();
        let votes = indexes(nodes).count() + if indexes(nodes).any(casts) { device } else { 0 };
        2 * votes > self.nodes.len() + device
    }

    /// The group of a node, if that may write.
    fn writers(&self, node: usize) -> Option<Nodes> {
        let group = self.group(self.members(node)?);
        let Node {
            has_pmxcfs,
            is_granted,
            ..
        } = self.nodes[node];
        (has_pmxcfs && is_granted && self.has_votes(group)).then_some(group)
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Form(members) => self.form(mask(members)),
            Step::Force(members) => self.force(mask(members)),
            Step::PowerLoss(node) => self.power_off(node),
            Step::TogglePmxcfs(node) => self.nodes[node].has_pmxcfs ^= true,
            Step::HangDisk(node) => self.nodes[node].is_disk_hung = true,
            Step::ThawDisk(node) => self.nodes[node].is_disk_hung = false,
            Step::Stall(node) => self.server.stall(node),
            Step::TimeOut(node) => self.server.drop_client(node),
            Step::Resume(node) => self.server.resume(node),
            Step::RestartServer => self.server.restart(),
            Step::Ask(node) => self.server.ask(node),
            Step::Grant(node) => self.grant(self.members(node).expect("it has a ring")),
            Step::CatchUp(node) => {
                self.with_writes |= 1 << node;
                self.nodes[node].record.note_caught_up();
            }
            Step::Write(node) => self.write(self.writers(node).expect("it may write")),
        }
        self.events_left -= u8::from(step.is_event());
        self.settle();
    }

    fn form(&mut self, members: Nodes) {
        self.rings += 1;
        let ring = Ring {
            number: self.rings,
            members,
        };
        let before = Vec::from_iter(self.nodes.iter().map(|it| it.ring));
        for index in indexes(members) {
            let has_newcomer = indexes(members).any(|it| before[it] != before[index]);
            let node = &mut self.nodes[index];
            node.ring = Some(ring);
            node.is_granted = false;
            node.has_vote = false;
            node.reported = None;
            node.kept_vote.begin_ring();
            node.record.begin_ring(has_newcomer, node.has_lease);
            self.server.set_ring(index, Some(ring));
        }
    }

    fn power_off(&mut self, node: usize) {
        self.nodes[node] = Node::boot(node, self.nodes[node].disk.clone());
        self.server.set_ring(node, None);
    }

    /// The group is what the administrator has chosen, and works until it has stored that.
    fn force(&mut self, members: Nodes) {
        self.overruled = ((1 << self.nodes.len()) - 1) & !members;
        indexes(self.overruled).for_each(|node| self.power_off(node));
        self.with_writes = members;
        self.last_half = 0;
        for _ in 0..2 {
            for node in indexes(members) {
                self.nodes[node].has_lease = true;
                self.nodes[node].record.note_caught_up();
            }
            self.exchange_reports();
        }
    }

    fn grant(&mut self, members: Nodes) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            node.has_lease = members & 1 << index != 0;
            node.is_granted = node.has_lease;
            if node.has_lease {
                node.kept_vote.note_renewal();
            }
        }
    }

    fn write(&mut self, group: Nodes) {
        self.with_writes = group;
        if 2 * indexes(group).count() <= self.nodes.len() {
            self.has_changed_halves |= self.last_half != 0 && self.last_half & group == 0;
            self.last_half = group;
        }
    }

    /// What takes no time in this model.
    fn settle(&mut self) {
        self.exchange_reports();
        while let Some((node, has_vote)) = self.server.next_poll() {
            self.nodes[node].poll(has_vote);
        }
        for index in 0..self.nodes.len() {
            let is_denied = self.members(index).is_some_and(|members| {
                let has_answer = |it| !self.server.is_awaited(it);
                indexes(members).all(has_answer) && !self.has_votes(members)
            });
            let node = &mut self.nodes[index];
            node.has_lease &= !is_denied;
            node.is_granted &= !is_denied;
            node.record.follow_quorum(node.has_lease, node.kept_vote);
            if node.disk == LastGroup::Outdated {
                self.overruled &= !(1 << index);
            }
        }
        let mut groups = (0..self.nodes.len()).filter_map(|node| self.writers(node));
        self.has_lost_writes |= groups.any(|group| group & self.with_writes == 0);
    }

    /// As in a sync, all members report before any of them hears of the others.
    fn exchange_reports(&mut self) {
        loop {
            let news = Vec::from_iter((0..self.nodes.len()).filter_map(|it| self.report(it)));
            if news.is_empty() {
                return;
            }
            for (sender, members, report) in news {
                for other in indexes(members).filter(|it| *it != sender) {
                    let record = &mut self.nodes[other].record;
                    record.handle_report(id(sender), Some(report.clone()));
                }
            }
        }
    }

    /// Lets a node store its record. Returns the node, its members and its report, if that is new.
    fn report(&mut self, index: usize) -> Option<(usize, Nodes, GroupReport)> {
        let members = self.members(index);
        let group = members.map(|it| self.group(it));
        let node = &mut self.nodes[index];
        if !node.is_disk_hung {
            node.disk = node.record.last().clone();
        }
        node.record.follow_group(indexes(group?).map(id));
        let report = node.record.report(node.disk == *node.record.last());
        let is_new = node.reported.replace(report.clone()).as_ref() != Some(&report);
        is_new.then_some((index, members?, report))
    }

    fn events(&self, bounds: &Qdevice, steps: &mut Vec<Step>) {
        let is_forced_side = |it: usize| {
            self.overruled & 1 << it == 0
                && self.with_writes & 1 << it != 0
                && self.nodes[it].record.is_current()
        };
        for &partition in bounds.partitions {
            let members = mask(partition);
            if members & self.overruled == 0 || indexes(members).any(is_forced_side) {
                steps.push(Step::Form(partition));
            }
            let first = partition[0] as usize - 1;
            let is_ready = |it: &Node| !it.is_disk_hung;
            if self.members(first) == Some(members)
                && self.group(members) == members
                && !self.has_votes(members)
                && self.nodes.iter().all(is_ready)
                && self.overruled == 0
            {
                steps.push(Step::Force(partition));
            }
        }
        for (index, node) in self.nodes.iter().enumerate() {
            steps.push(Step::TogglePmxcfs(index));
            if node.ring.is_some() {
                steps.push(Step::PowerLoss(index));
                steps.extend((!node.is_disk_hung).then_some(Step::HangDisk(index)));
                let is_healthy = self.server.connection(index) == Connection::Healthy;
                steps.extend(is_healthy.then_some(Step::Stall(index)));
            }
        }
        steps.push(Step::RestartServer);
    }

    fn progress(&self, index: usize, steps: &mut Vec<Step>) {
        steps.extend(
            self.nodes[index]
                .is_disk_hung
                .then_some(Step::ThawDisk(index)),
        );
        match self.server.connection(index) {
            Connection::Healthy => steps.push(Step::Ask(index)),
            Connection::Stalled => steps.extend([Step::Resume(index), Step::TimeOut(index)]),
            Connection::Dropped => steps.push(Step::Resume(index)),
        }
        let Some(members) = self.members(index) else {
            return;
        };
        let is_rival = |it: Nodes| it != members && self.has_votes(it);
        let mut rings = (0..self.nodes.len()).filter_map(|node| self.members(node));
        if self.has_votes(members) && !rings.any(is_rival) {
            steps.push(Step::Grant(index));
        }
        if self.writers(index).is_some() {
            steps.extend([Step::CatchUp(index), Step::Write(index)]);
        }
    }
}

impl Step {
    fn is_event(self) -> bool {
        use Step::{Force, Form, HangDisk, PowerLoss, RestartServer, Stall, TogglePmxcfs};
        matches!(
            self,
            Form(_)
                | Force(_)
                | PowerLoss(_)
                | TogglePmxcfs(_)
                | HangDisk(_)
                | Stall(_)
                | RestartServer
        )
    }
}

fn id(index: usize) -> u32 {
    u32::try_from(index + 1).expect("few nodes")
}

fn mask(nodes: &[u32]) -> Nodes {
    nodes.iter().map(|node| 1 << (node - 1)).sum()
}

fn indexes(nodes: Nodes) -> impl Iterator<Item = usize> {
    (0..8).filter(move |index| nodes & 1 << index != 0)
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![mutant::with(self.mutant, || State::new(&self.bounds))]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        mutant::with(self.mutant, || {
            if state.events_left > 0 {
                state.events(&self.bounds, steps);
            }
            (0..state.nodes.len()).for_each(|node| state.progress(node, steps));
        });
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        mutant::with(self.mutant, || next.apply(step));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a group has the writes", |_, state: &State| {
                !state.has_lost_writes
            }),
            // Four nodes need more events for a change of halves than a search can have.
            Property::sometimes("each half can work", |_, state: &State| {
                state.has_changed_halves || state.nodes.len() > 2 && state.last_half != 0
            }),
        ]
    }
}
