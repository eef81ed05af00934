//! The state of all nodes, and the events that change it.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{Hash, Hasher},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use votes::{
    Change, Device, Effectiveness, NodeVotes, Options, Postponed, Settings, StoredVotes, VoteHistory,
    VoteReport, VoteState, Voter, VoterSet,
};

use crate::{Careless, Cluster, Fast};

/// The state of a node.
#[derive(Clone)]
pub(crate) enum Place {
    /// The node is a member of a partition.
    In(Rc<VoteState>),
    /// The node is in no partition, and has this vote report.
    Out(Rc<VoteReport>),
}

/// The state of all nodes at one moment.
#[derive(Clone)]
pub(crate) struct World {
    places: Vec<Place>,
    /// For each node, the index of the configuration file that it has applied.
    files: Vec<usize>,
    /// For each node, the index of a file that is applied when removed nodes have stopped.
    postponed: Vec<Option<usize>>,
    /// For each node, the votes that it last had to store, with raised expected votes: its voter set and the pending
    /// ones.
    stored: Vec<Knowledge>,
    /// Nodes that have announced their leave.
    gone: BTreeSet<u32>,
}

/// The voter sets of a node: the one in force, and the pending ones.
type Knowledge = (Arc<VoterSet>, Vec<Arc<VoterSet>>);

fn knowledge(vote_report: &VoteReport) -> Knowledge {
    (Arc::clone(&vote_report.voter_set), vote_report.pending.clone())
}

/// An event.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// The nodes form these partitions; all others are in none.
    Regroup(Vec<Vec<u32>>),
    /// A node restarts. `late`: it only has the votes that it last had to store; otherwise it has all that it received.
    Restart { node: u32, late: bool },
    /// An operator gives a node two more votes.
    Votes(u32),
    /// A partition delivers the proposal of its lowest member. `None`: all members receive it. Otherwise the partition
    /// ends with it: the first set of members has it as certain, the second as pending.
    Elect { first: u32, shrink: bool, broken: Option<(u32, u32)> },
    /// These nodes of one partition get the next configuration file. If `broken`, the partition ends with it.
    Reload { first: u32, nodes: u32, broken: bool },
    /// The next configuration file lacks some members of a partition, and is applied when they have stopped.
    Postpone(u32),
    /// A node announces its leave.
    Leave(u32),
    /// The device votes for the partition with this node, and for no other.
    Device(u32),
}

impl World {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let vote_reports = (1..=cluster.nodes).map(|node| fresh(cluster, node, 0, VoteHistory::FirstStart));
        let vote_reports: Vec<VoteReport> = vote_reports.collect();
        let stored = vote_reports.iter().map(knowledge).collect();
        let places = vote_reports.into_iter().map(|vote_report| Place::Out(Rc::new(vote_report))).collect();
        let (files, postponed) = (vec![0; cluster.nodes as usize], vec![None; cluster.nodes as usize]);
        Self { places, files, postponed, stored, gone: BTreeSet::new() }
    }

    fn place(&self, node: u32) -> &Place {
        &self.places[node as usize - 1]
    }

    /// A node's vote report for a new partition.
    fn vote_report(&self, node: u32) -> VoteReport {
        let mut vote_report = match self.place(node) {
            Place::In(part) => part.member(node).expect("a member").clone(),
            Place::Out(vote_report) => VoteReport::clone(vote_report),
        };
        vote_report.device = Device { polled: false, casts: false, ..vote_report.device };
        vote_report
    }

    fn put(&mut self, node: u32, place: Place) {
        self.places[node as usize - 1] = place;
    }

    fn put_out(&mut self, node: u32) {
        let vote_report = self.vote_report(node);
        self.put(node, Place::Out(Rc::new(vote_report)));
    }

    /// All partitions, each once.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Rc<VoteState>> {
        self.places.iter().zip(1..).filter_map(|(place, node)| match place {
            Place::In(part) if part.members()[0].node == node => Some(part),
            _ => None,
        })
    }

    pub(crate) fn hash(&self) -> u64 {
        let mut hasher = Fast::default();
        self.files.hash(&mut hasher);
        self.postponed.hash(&mut hasher);
        self.gone.hash(&mut hasher);
        self.stored.hash(&mut hasher);
        for (place, node) in self.places.iter().zip(1..) {
            match place {
                Place::In(part) if part.members()[0].node == node => part.members().hash(&mut hasher),
                Place::In(part) => part.members()[0].node.hash(&mut hasher),
                Place::Out(vote_report) => (0, vote_report).hash(&mut hasher),
            }
        }
        hasher.finish()
    }

    /// All events that are possible next, except regroupings.
    pub(crate) fn steps(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        let downscales = cluster.files[0].allow_downscale;
        for node in 1..=cluster.nodes {
            steps.push(Step::Restart { node, late: false });
            let knows_more = self.stored[node as usize - 1] != knowledge(&self.vote_report(node));
            if knows_more && cluster.careless != Careless::InDoubt {
                steps.push(Step::Restart { node, late: true });
            }
            if downscales && matches!(self.place(node), Place::In(_)) && !self.gone.contains(&node) {
                steps.push(Step::Leave(node));
            }
        }
        for part in self.parts() {
            let first = part.members()[0].node;
            let all: u32 = part.members().iter().map(|vote_report| 1 << vote_report.node).sum();
            for shrink in [false, true] {
                if self.proposal(cluster, part, shrink).is_some() {
                    steps.push(Step::Elect { first, shrink, broken: None });
                    steps.extend(subsets(all).map(|certain| {
                        let pending = all & !certain;
                        Step::Elect { first, shrink, broken: Some((certain, pending)) }
                    }));
                    // No member has it as certain, and any of them as pending.
                    steps.extend(subsets(all).map(|pending| Step::Elect {
                        first,
                        shrink,
                        broken: Some((0, pending)),
                    }));
                }
            }
            let quorate = part.verdict().is_quorate();
            if cluster.weighs && quorate {
                steps.extend(part.members().iter().map(|vote_report| Step::Votes(vote_report.node)));
            }
            if quorate
                && part.members().iter().any(|b| self.files[b.node as usize - 1] + 1 < cluster.files.len())
            {
                steps.push(Step::Reload { first, nodes: all, broken: false });
                steps.extend(subsets(all).map(|nodes| Step::Reload { first, nodes, broken: true }));
            }
            if !self.staying(cluster, part).1.is_empty() {
                steps.push(Step::Postpone(first));
            }
            if cluster.files[0].device.is_some() {
                steps.push(Step::Device(first));
            }
        }
    }

    fn proposal(&self, cluster: &Cluster, part: &VoteState, shrink: bool) -> Option<Change> {
        let proposer = part.proposer()?;
        let settings = settings(cluster, self.files[proposer as usize - 1], proposer);
        let next = if shrink {
            settings.last_man_standing.and_then(|_| part.shrunk())
        } else {
            part.successor(&self.gone, settings.downscale_floor, &settings.voter_set)
                .or_else(|| self.removal(cluster, part))
        };
        next.map(Change::Elect)
    }

    /// The voter set without absent nodes that a postponed file lacks.
    fn removal(&self, cluster: &Cluster, part: &VoteState) -> Option<VoterSet> {
        let mut members = part.members().iter().map(|vote_report| vote_report.node);
        let (file, node) = members.find_map(|node| Some((self.postponed[node as usize - 1]?, node)))?;
        let removed = part.removed(&settings(cluster, file, node).voter_set);
        let listed = &settings(cluster, self.files[node as usize - 1], node).voter_set;
        if removed.is_empty() { None } else { part.successor(&removed, Some(1), listed) }
    }

    pub(crate) fn take(&mut self, cluster: &Cluster, step: &Step) {
        match step {
            Step::Regroup(parts) => self.regroup(parts),
            Step::Restart { node, late } => self.restart(cluster, *node, *late),
            Step::Votes(node) => {
                let Place::In(part) = self.place(*node).clone() else { return };
                let before = part.voter_sets().last().and_then(|voter_set| voter_set.votes(*node));
                let votes = before.unwrap_or(0) + 2;
                self.change(cluster, *node, *node, &Change::Votes { node: *node, votes });
            }
            Step::Elect { first, shrink, broken } => self.elect(cluster, *first, *shrink, *broken),
            Step::Reload { first, nodes, broken } => self.reload(cluster, *first, *nodes, *broken),
            Step::Postpone(first) => {
                let Place::In(part) = self.place(*first).clone() else { return };
                let (file, staying) = self.staying(cluster, &part);
                staying.iter().for_each(|node| self.postponed[*node as usize - 1] = Some(file));
            }
            Step::Leave(node) => {
                self.gone.insert(*node);
                self.change(cluster, *node, *node, &Change::Leaving);
            }
            Step::Device(first) => self.vote(cluster, *first),
        }
    }

    fn restart(&mut self, cluster: &Cluster, node: u32, late: bool) {
        let index = node as usize - 1;
        let known = knowledge(&self.vote_report(node));
        let (voter_set, pending) = if late { &self.stored[index] } else { &known };
        let postponed = self.postponed[index];
        let listed = |file| VoterSet::clone(&settings(cluster, file, node).voter_set);
        let history = match cluster.careless {
            Careless::Stores => VoteHistory::FirstStart,
            _ => VoteHistory::Stored(StoredVotes {
                voter_set: VoterSet::clone(voter_set),
                pending: pending.iter().map(|voter_set| VoterSet::clone(voter_set)).collect(),
                listed: listed(self.files[index]),
                postponed: postponed.filter(|_| cluster.careless != Careless::Postpones).map(|file| {
                    Box::new(Postponed {
                        listed: listed(file),
                        wait_for_all: settings(cluster, self.files[index], node).wait_for_all,
                        device_votes: 0,
                        master_wins: false,
                    })
                }),
                expected_max: 0,
                lease: Duration::ZERO,
            }),
        };
        self.leave_part(node);
        self.gone.remove(&node);
        let vote_report = fresh(cluster, node, postponed.unwrap_or(self.files[index]), history);
        self.stored[index] = knowledge(&vote_report);
        self.put(node, Place::Out(Rc::new(vote_report)));
    }

    fn store(&mut self, vote_report: &VoteReport) {
        self.stored[vote_report.node as usize - 1] = knowledge(vote_report);
    }

    fn regroup(&mut self, parts: &[Vec<u32>]) {
        let mut next: Vec<Option<Place>> = vec![None; self.places.len()];
        for part in parts {
            let place = match self.place(part[0]) {
                Place::In(old)
                    if old.members().iter().map(|vote_report| vote_report.node).eq(part.iter().copied()) =>
                {
                    Place::In(Rc::clone(old))
                }
                _ => Place::In(Rc::new(VoteState::new(
                    part.iter().map(|node| self.vote_report(*node)).collect(),
                ))),
            };
            part.iter().for_each(|node| next[*node as usize - 1] = Some(place.clone()));
        }
        for (node, place) in (1..).zip(next) {
            match place {
                Some(place) => {
                    self.places[node as usize - 1] = place;
                }
                None => self.put_out(node),
            }
        }
        let present: Vec<u32> = parts.iter().flatten().copied().collect();
        self.gone.retain(|node| !present.contains(node));
    }

    /// Ends the partition of a node; all its members are then in none.
    fn leave_part(&mut self, node: u32) {
        if let Place::In(part) = self.place(node).clone() {
            part.members().iter().for_each(|vote_report| self.put_out(vote_report.node));
        }
    }

    /// Delivers a change to all members of a partition.
    fn change(&mut self, cluster: &Cluster, first: u32, sender: u32, change: &Change) {
        let Place::In(part) = self.place(first).clone() else { return };
        let mut next = VoteState::clone(&part);
        let _ = next.apply(sender, change, Effectiveness::Certain);
        if cluster.careless != Careless::Waits && next.elected().is_some() {
            next.members().iter().for_each(|vote_report| self.store(vote_report));
        }
        let next = Rc::new(settled(next));
        next.members().iter().for_each(|vote_report| self.put(vote_report.node, Place::In(Rc::clone(&next))));
    }

    fn elect(&mut self, cluster: &Cluster, first: u32, shrink: bool, broken: Option<(u32, u32)>) {
        let Place::In(part) = self.place(first).clone() else { return };
        let Some(change) = self.proposal(cluster, &part, shrink) else { return };
        let Some((certain, pending)) = broken else { return self.change(cluster, first, first, &change) };
        let after = |effectiveness| {
            let mut next = VoteState::clone(&part);
            let _ = next.apply(first, &change, effectiveness);
            next
        };
        let (sure, unsure) = (settled(after(Effectiveness::Certain)), after(Effectiveness::Uncertain));
        for vote_report in part.members() {
            let node = vote_report.node;
            // A member has received the confirmation that all have stored it. So all have.
            if certain != 0 && cluster.careless != Careless::Waits {
                self.store(unsure.member(node).expect("a member"));
            }
            let known = if certain & 1 << node != 0 {
                &sure
            } else if pending & 1 << node != 0 && cluster.careless != Careless::InDoubt {
                &unsure
            } else {
                &*part
            };
            self.put(node, Place::In(Rc::new(known.clone())));
            self.put_out(node);
        }
    }

    /// The next file, and the members that it lists. These are none if it lists all members, or less than half of them.
    fn staying(&self, cluster: &Cluster, part: &VoteState) -> (usize, Vec<u32>) {
        let members: Vec<u32> = part.members().iter().map(|vote_report| vote_report.node).collect();
        let file = 1 + members.iter().map(|node| self.files[*node as usize - 1]).max().unwrap_or(0);
        let is_listed = |node: &u32| {
            cluster.files.get(file).is_some_and(|file| file.nodes.iter().any(|voter| voter.node == *node))
        };
        let staying: Vec<u32> = members.iter().copied().filter(is_listed).collect();
        let waits = staying.len() < members.len() && 2 * staying.len() >= members.len();
        (file, if waits { staying } else { Vec::new() })
    }

    fn reload(&mut self, cluster: &Cluster, first: u32, nodes: u32, broken: bool) {
        let Place::In(part) = self.place(first).clone() else { return };
        let members: Vec<u32> = part.members().iter().map(|vote_report| vote_report.node).collect();
        let newest = members.iter().map(|node| self.files[*node as usize - 1]).max().unwrap_or(0);
        let file = (newest + 1).min(cluster.files.len() - 1);
        let hit = || members.iter().copied().filter(|node| nodes & 1 << node != 0);
        let change = |node| {
            let settings = settings(cluster, file, node);
            Change::Reconfigured {
                listed: votes::VoterSet::clone(&settings.voter_set),
                wait_for_all: settings.wait_for_all,
                device_votes: settings.device.map_or(0, |device| device.votes),
            }
        };
        for node in hit() {
            self.files[node as usize - 1] = file;
            self.postponed[node as usize - 1] = None;
        }
        if !broken {
            hit().for_each(|node| self.change(cluster, first, node, &change(node)));
            // The changed file itself is on the disk, so the change counts as stored.
            members.iter().for_each(|node| self.store(&self.vote_report(*node)));
            return;
        }
        // Each node has only applied its own change.
        for node in hit() {
            let mut next = VoteState::clone(&part);
            let _ = next.apply(node, &change(node), Effectiveness::Certain);
            let mut vote_report = next.member(node).expect("a member").clone();
            vote_report.quorate = part.member(node).expect("a member").quorate;
            self.store(&vote_report);
            self.put(node, Place::Out(Rc::new(vote_report)));
        }
        members.iter().filter(|node| nodes & 1 << **node == 0).for_each(|node| self.put_out(*node));
    }

    fn vote(&mut self, cluster: &Cluster, first: u32) {
        let parts: Vec<Rc<VoteState>> = self.parts().cloned().collect();
        // The device withdraws its vote before it votes for another partition.
        let (mine, others): (Vec<_>, Vec<_>) =
            parts.into_iter().partition(|part| part.members()[0].node == first);
        for (part, casts) in
            others.iter().map(|part| (part, false)).chain(mine.iter().map(|part| (part, true)))
        {
            for vote_report in part.members() {
                let votes = settings(cluster, 0, vote_report.node).device.map_or(0, |device| device.votes);
                let device =
                    Device { registered: true, alive: true, polled: true, casts, master_wins: false, votes };
                self.change(cluster, vote_report.node, vote_report.node, &Change::Device(device));
            }
        }
    }
}

/// Delivers the reports of all members that they have stored the agreed voter set.
fn settled(mut part: VoteState) -> VoteState {
    let members: Vec<u32> = part.members().iter().map(|vote_report| vote_report.node).collect();
    for node in members {
        if let Some(number) = part.elected() {
            let _ = part.apply(node, &Change::Stored(number), Effectiveness::Certain);
        }
    }
    part
}

fn subsets(of: u32) -> impl Iterator<Item = u32> {
    let mut next = Some(of);
    std::iter::from_fn(move || {
        let subset = next.filter(|subset| *subset != 0)?;
        next = Some((subset - 1) & of);
        Some(subset)
    })
}

fn settings(cluster: &Cluster, file: usize, node: u32) -> Settings {
    thread_local! {
        static KNOWN: std::cell::RefCell<HashMap<(*const Cluster, usize, u32), Settings>> = Default::default();
    }
    KNOWN.with_borrow_mut(|known| {
        let make = || {
            let mut options = Options { node, ..cluster.files[file].clone() };
            // A node that was removed from the list still runs with a file that lists it.
            if !options.nodes.iter().any(|voter| voter.node == node) {
                options.nodes.push(Voter { node, votes: 0 });
            }
            options.check().expect("options that fit").0
        };
        known.entry((std::ptr::from_ref(cluster), file, node)).or_insert_with(make).clone()
    })
}

fn fresh(cluster: &Cluster, node: u32, file: usize, history: VoteHistory) -> VoteReport {
    NodeVotes::new(settings(cluster, file, node), history).vote_report()
}
