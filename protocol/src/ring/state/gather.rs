//! Gather: the nodes that reach each other agree on the members of the next ring.

use std::collections::{BTreeMap, BTreeSet};

use tracing::debug;

use super::stuck_token;
use crate::{
    identity::{Member, NodeId},
    links::{Destination, Routing},
    mutant,
    ring::{
        cause::{GatherCause, Step},
        common::Common,
        rules,
        timers::Timer,
    },
    ring_id::{RingId, RingSeq},
    time::Instant,
    wire::{
        CommitEntry, CommitToken, FlapTable, Join, MEMBERS_MAX, Marks, MergeDetect, ReachTable,
    },
};

/// Number of join intervals to wait for a node of another ring that would not admit this one: it
/// may not know yet that it reaches this node.
const DECLINE_JOINS: u32 = 8;
/// With this many considered members, two joins of one node are at least a join interval apart;
/// with fewer, proportionally less.
const CROWD_MAX: u32 = 128;
/// The lower bound on the number of members in that calculation.
const CROWD_MIN: u32 = 12;
/// Above this value, no frame raises the ring sequence number by more than [`SEQ_STEP_MAX`]: a
/// single frame must not use up all numbers. A node without a valid stored number starts from the
/// time of day, which is far below.
const SEQ_FREE: u64 = 1 << 62;
const SEQ_STEP_MAX: u64 = 1 << 32;
/// Maximum number of consensus timeouts to wait for missing links, or for changes to stop.
const LINKS_CONSENSUS: u32 = 4;
/// Join intervals without a change after which another choice counts as disagreement.
const SETTLED_JOINS: u32 = 2;
/// The join interval divided by this is the wait for other nodes that leave at the same time.
const LEAVE_DIVISOR: u32 = 5;

/// The sets of Amir et al. 1995, section 4.2. They only grow. The choice among nodes that do not
/// all reach each other is our own, see [`clique`](crate::ring::membership::clique).
///
/// This node proposes nothing before every considered peer that is up has answered or is kept out.
/// A silent peer is left out only after the consensus timeout, or when the links report it as down.
#[derive(Debug)]
pub(crate) struct Gather {
    /// No join is sent before this: see [`Self::await_peers`].
    began: Instant,
    /// When a link or a set last changed.
    changed: Instant,
    /// Members that are considered.
    proc: BTreeSet<Member>,
    /// Considered members that have left, were replaced by a newer incarnation, or have reported
    /// this node as failed. They are never chosen.
    fail: BTreeSet<Member>,
    /// Members that have participated, here or elsewhere. A member that has not, and that is not up
    /// here, counts as dead: stale reports of its links must not keep the others from forming a
    /// ring.
    heard: BTreeSet<Member>,
    /// The members that each of them has chosen, from its latest join.
    proposals: BTreeMap<Member, Vec<Member>>,
    /// Members of other rings, and whether they would admit this node.
    elsewhere: BTreeMap<Member, bool>,
    /// Members that have sent a join or merge-detect since the consensus timer was armed.
    fresh: BTreeSet<Member>,
    /// The members with which this node would form the ring, ascending.
    chosen: Vec<Member>,
    /// At the last consensus timeout, all members had answered and did not agree.
    disagreed: bool,
    /// What the last join contained, or the deferred one will.
    announced: Announced,
    /// When the last join was sent. `None` before the first.
    joined: Option<Instant>,
    /// How often the last join was repeated unchanged. Repetitions back off with it.
    repeats: u32,
    /// Nodes whose links have changed. Each delays the first join only once.
    peers_seen: BTreeSet<NodeId>,
    /// A deferred join is due.
    join_pending: bool,
    /// No ring is proposed before this, so that members that leave together cost one membership
    /// change, and a refused ring is not proposed again at once.
    not_before: Instant,
    /// Before this, no ring is proposed that has fewer members than the installed one: after a
    /// pause of this node, its links have to come up again.
    listens_until: Instant,
    /// The member whose restart has ended the installed ring.
    restarted: Option<NodeId>,
}

/// What a join contains. Any change must be announced to the others.
#[derive(Debug, Default, Eq, PartialEq)]
struct Announced {
    /// The two sets only grow, so their sizes show every change.
    proc: usize,
    fail: usize,
    /// The version of this node's row in the reach table.
    version: u32,
    chosen: Vec<Member>,
}

impl Gather {
    /// Starts with all members of the installed ring and all peers that are up. The incarnation
    /// `without` has ended.
    pub(crate) fn new(common: &mut Common, cause: GatherCause, without: Option<Member>) -> Self {
        common.timers.clear();
        common.reach.on_gather();
        let peers: Vec<_> = common.reach.peers().collect();
        let mut gather = Self {
            began: common.now,
            changed: common.now,
            proc: BTreeSet::from([common.me]),
            fail: without.into_iter().filter(|&m| m != common.me).collect(),
            heard: BTreeSet::from([common.me]),
            proposals: BTreeMap::new(),
            elsewhere: BTreeMap::new(),
            fresh: BTreeSet::new(),
            chosen: Vec::new(),
            disagreed: false,
            announced: Announced::default(),
            joined: None,
            repeats: 0,
            peers_seen: BTreeSet::new(),
            join_pending: false,
            not_before: common.now,
            listens_until: common.now,
            restarted: match cause {
                GatherCause::Restarted(node) => Some(node),
                _ => None,
            },
        };
        gather.consider(common, peers.into_iter().chain(without));
        gather.consider(common, common.installed.members.iter().copied());
        common.arm_after(Timer::Consensus, common.settings.consensus);
        gather.await_peers(common);
        if cause == GatherCause::Paused {
            gather.listens_until = common.now + common.settings.listen;
        }
        if without.is_some() {
            // Other members may be leaving, too.
            gather.not_before = common.now + common.settings.join / LEAVE_DIVISOR;
        }
        if let GatherCause::Refused(_) = cause {
            // The member that refused would refuse the same ring again at once.
            gather.not_before = common.now + common.settings.join;
        }
        gather
    }

    /// In a large cluster, delays the first join of a starting node until no more links come up.
    /// Each new link would make all joins outdated, and the flood of new joins would delay the
    /// remaining links, so that 64 nodes that start together never form a ring.
    fn await_peers(&mut self, common: &mut Common) {
        if common.formed || self.joined.is_some() {
            return;
        }
        // Its peers may be starting, too, so it waits twice as long as a ring does for them.
        self.began = common.now + common.wait_for_links() * 2;
        common
            .timers
            .arm(Timer::Consensus, self.began + common.settings.consensus);
    }

    /// The same as [`Self::update`], but a large cluster collects a burst of news first.
    pub(crate) fn update_soon(&mut self, common: &mut Common) -> Step {
        if common.defers_choice() {
            return Step::Stay;
        }
        self.update(common)
    }

    /// Considers more members, as far as there is room. A member that has ended is considered, too:
    /// a join can report a member as failed only if it also lists it.
    fn consider(&mut self, common: &Common, members: impl Iterator<Item = Member>) {
        for member in members {
            if self.proc.len() < MEMBERS_MAX {
                self.proc.insert(member);
            }
        }
        self.fail.extend(
            self.proc
                .iter()
                .filter(|member| common.reach.is_over(**member)),
        );
    }

    /// Chooses members, announces a new choice, and proposes the ring if all chosen members agree.
    pub(crate) fn update(&mut self, common: &mut Common) -> Step {
        // Start the write now, so that Commit rarely has to wait for the disk.
        common.store(common.ring_seq.next());
        if common.now < self.began {
            common.timers.arm(Timer::Choice, self.began);
            return Step::Stay;
        }
        let is_early = common.now.since(self.began) < common.settings.join * DECLINE_JOINS;
        let declined = self
            .elsewhere
            .iter()
            .filter(|&(_, &wants_me)| !wants_me && !is_early);
        let mut declined: BTreeSet<_> = declined.map(|(&member, _)| member).collect();
        // A member that has restarted may not know yet that its links are up. Once declined, it
        // would never choose this node, and the ring would wait for it in vain.
        if common.now < self.restart_deadline(common) {
            let installed = &common.installed;
            declined.retain(|&it| installed.has_member(it) || !installed.has_node(it.node));
        }
        // gamma resumes from a pause, and finds that alpha and beta have evicted it. In a direct
        // merge, its clients would have quorum again before they had read of its loss, and would
        // act on their last messages and on the others' departure as a part of the majority. So
        // gamma first forms a ring without them.
        let seq = common.installed.ring.seq;
        let has_gone_on = |member: &&Member| common.reach.rows.has_gone_on(**member, seq);
        let mut old_members = common.installed.members.iter();
        let mut is_evicted = old_members.any(|member| has_gone_on(&member));
        if mutant!(EvictedMergesAtOnce) {
            is_evicted = false;
        }
        if is_evicted {
            declined.extend(self.proc.iter().filter(has_gone_on));
        }
        common.reach.set_declined(declined);
        common.refresh_ring_report();
        let candidates: Vec<_> = self.candidates(common).collect();
        self.chosen = common.reach.group(&candidates);
        let announced = Announced {
            proc: self.proc.len(),
            fail: self.fail.len(),
            version: common.reach.version(),
            chosen: self.chosen.clone(),
        };
        if announced != self.announced {
            self.changed = common.now;
            self.announced = announced;
            self.repeats = 0;
            self.announce(common);
        }
        let step = self.check(common);
        if self.join_pending && matches!(step, Step::Commit(_)) {
            // Otherwise the others would continue with an outdated join of this node.
            self.send_join(common);
        }
        step
    }

    /// Considered members that participate or still may, and have not ended.
    fn candidates(&self, common: &Common) -> impl Iterator<Item = Member> {
        let present =
            |member: &Member| self.heard.contains(member) || common.reach.reaches(*member);
        self.proc.difference(&self.fail).copied().filter(present)
    }

    /// Sends a join, at once or soon: with many nodes, all learn of all at about the same time, and
    /// changes in quick succession go out in one join.
    fn announce(&mut self, common: &mut Common) {
        let crowd = u32::try_from(self.proc.len())
            .unwrap_or(u32::MAX)
            .max(CROWD_MIN);
        let pause = common.settings.join * crowd / CROWD_MAX + common.settings.pacing().news();
        self.join_pending = true;
        match self
            .joined
            .map(|last| last + pause)
            .filter(|&next| next > common.now)
        {
            Some(next) => common.timers.arm_earlier(Timer::Join, next),
            None => self.send_join(common),
        }
    }

    fn send_join(&mut self, common: &mut Common) {
        self.joined = Some(common.now);
        self.join_pending = false;
        common.arm_after(Timer::Join, common.settings.join);
        // `not_before` has no timer of its own. This one leads to `check`, too.
        if self.not_before > common.now {
            common.timers.arm_earlier(Timer::Join, self.not_before);
        }
        let reach = common.reach.table(self.proc.iter().copied().collect());
        let join = Join {
            ring_seq: common.ring_seq,
            serial: common.next_serial(),
            fail: reach.marks(self.fail.iter().copied()),
            heard: reach.marks(self.heard.iter().copied()),
            chosen: reach.marks(self.chosen.iter().copied()),
            reach,
        };
        let frame = common.build(|out| join.encode(out));
        common.send_large(Routing::Redundant, Destination::All, frame);
    }

    /// Without news, the joins of a large cluster become rarer.
    fn repeat_join(&mut self, common: &mut Common) {
        let wait = common.settings.pacing().backoff(self.repeats);
        // Several joins must fit into a consensus timeout, or peers leave this node out as silent.
        let is_due = |last| common.now.since(last) >= wait.min(common.settings.consensus / 4);
        if self.join_pending || self.joined.is_none_or(is_due) {
            self.repeats += u32::from(!self.join_pending);
            self.send_join(common);
        } else {
            common.arm_after(Timer::Join, common.settings.join);
        }
    }

    pub(crate) fn on_timeout(&mut self, common: &mut Common, timer: Timer) -> Step {
        match timer {
            Timer::Join => {
                self.repeat_join(common);
                self.update_soon(common)
            }
            Timer::Choice => self.update(common),
            Timer::Consensus => self.on_consensus_timeout(common),
            _ => Step::Stay,
        }
    }

    pub(crate) fn on_join(&mut self, common: &mut Common, from: Member, join: &Join) -> Step {
        if self.fail.contains(&from) {
            return Step::Stay;
        }
        learn_ring_seq(common, join.ring_seq);
        self.elsewhere.remove(&from);
        self.proposals
            .insert(from, join.reach.marked(join.chosen).collect());
        let known = self.proc.len();
        // Most joins list no new member.
        if !self.proc.contains(&from) || !self.proc.iter().eq(&join.reach.members) {
            self.consider(
                common,
                std::iter::once(from).chain(join.reach.members.iter().copied()),
            );
        }
        self.learn(common, from, &join.reach, join.heard);
        let failed: Vec<_> = join.reach.marked(join.fail).collect();
        if failed.contains(&common.me) {
            // The sender will accept no ring with this node, so do not wait for its agreement.
            self.fail.insert(from);
        } else if common.installed.has_member(from) {
            // Only members of the installed ring can report others as failed.
            self.fail
                .extend(failed.iter().filter(|failed| self.proc.contains(failed)));
        }
        if self.proc.len() > known {
            // The new members have had no time to answer yet.
            common.arm_after(Timer::Consensus, common.settings.consensus);
        }
        // Only a change is announced. Otherwise joins would answer joins endlessly.
        if mutant!(EveryJoinAnswered) {
            self.send_join(common);
        }
        self.update_soon(common)
    }

    /// The sender is up and in a ring. If this node is a member of that ring, even if it has not
    /// installed it, the sender does not know yet that this node gathers, and its join is awaited.
    pub(crate) fn on_merge_detect(
        &mut self,
        common: &mut Common,
        from: Member,
        notice: &MergeDetect,
    ) -> Step {
        let mut lists_me = notice.reach.is_marked(notice.members, common.me);
        if mutant!(OwnRingTakenForAnother) {
            lists_me = false;
        }
        if notice.ring != common.installed.ring && !lists_me && !self.fail.contains(&from) {
            let wants_me = notice.reach.is_marked(notice.chosen, common.me);
            self.proposals.remove(&from);
            self.elsewhere.insert(from, wants_me);
            let members = notice.reach.marked(notice.members);
            self.consider(common, std::iter::once(from).chain(members));
        }
        self.learn(common, from, &notice.reach, notice.members);
        self.update_soon(common)
    }

    /// Takes in what joins and merge-detects both show: that the sender responds, which members
    /// participate, and which reach each other.
    fn learn(&mut self, common: &mut Common, from: Member, reach: &ReachTable, heard: Marks) {
        self.fresh.insert(from);
        let known = self.heard.len();
        let proc = &self.proc;
        // `heard` is a subset of `proc`, so there is nothing to add once their sizes are equal.
        if known < proc.len() {
            self.heard.extend(
                reach
                    .marked(heard)
                    .chain([from])
                    .filter(|member| proc.contains(member)),
            );
        }
        if common.reach.learn(from, reach) || self.heard.len() > known {
            self.changed = common.now;
        }
    }

    /// The links report a change of a peer.
    pub(crate) fn on_peer(&mut self, common: &mut Common, member: Member) -> Step {
        self.consider(common, std::iter::once(member));
        // A peer that flaps must not keep this node silent.
        if self.peers_seen.insert(member.node) {
            self.await_peers(common);
        }
        self.update_soon(common)
    }

    /// The incarnation `member` has ended.
    pub(crate) fn on_gone(&mut self, common: &mut Common, member: Member) -> Step {
        if member != common.me && self.proc.contains(&member) {
            self.fail.insert(member);
        }
        self.update_soon(common)
    }

    /// Peers that are up and have not answered are left out. If all have answered and do not agree,
    /// they get one more timeout. Then those that disagree with this node are left out.
    fn on_consensus_timeout(&mut self, common: &mut Common) -> Step {
        common.stats.consensus_timeouts += 1;
        common.arm_after(Timer::Consensus, common.settings.consensus);
        let fresh = std::mem::take(&mut self.fresh);
        let mut left_out: Vec<_> = self
            .reached(common)
            .filter(|member| !fresh.contains(member))
            .collect();
        // Just after a change, such as a restart, the others differ only because their joins are on
        // the way. Leaving them out would isolate this healthy node. The second condition keeps
        // constant changes from postponing the decision for ever.
        let mut is_settled = common.now.since(self.changed) >= common.settings.join * SETTLED_JOINS
            || common.now.since(self.began) >= common.settings.consensus * LINKS_CONSENSUS;
        if mutant!(DissentJudgedAtOnce) {
            is_settled = true;
        }
        if left_out.is_empty() && is_settled && std::mem::take(&mut self.disagreed) {
            left_out = self.dissenters(common).collect();
        } else {
            self.disagreed = left_out.is_empty();
        }
        debug!(?left_out, "consensus timeout expired");
        left_out
            .iter()
            .for_each(|&member| common.reach.set_unresponsive(member));
        if left_out.is_empty() {
            self.send_join(common);
        }
        self.update(common)
    }

    /// Considered peers that are up and not kept out, but have sent neither a join nor a
    /// merge-detect of another ring.
    fn silent(&self, common: &Common) -> impl Iterator<Item = Member> {
        let heard = |m: &Member| self.proposals.contains_key(m) || self.elsewhere.contains_key(m);
        self.reached(common)
            .filter(move |member| !heard(member) && !self.is_kept_out(common, *member))
    }

    /// Whether a member is not chosen because it is damped or its links are poor. It is not waited
    /// for, because it may take long to answer.
    fn is_kept_out(&self, common: &Common, member: Member) -> bool {
        let objects = |&chosen: &Member| {
            common.reach.is_poor(chosen, member)
                || common.reach.rows.damped_by(chosen).contains(&member)
        };
        self.chosen.binary_search(&member).is_err() && self.chosen.iter().any(objects)
    }

    /// The candidates whose answers consensus waits for.
    fn reached(&self, common: &Common) -> impl Iterator<Item = Member> {
        self.candidates(common).filter(move |&member| {
            rules::is_waited_for(
                common.reach.reaches(member),
                common.installed.has_member(member),
            )
        })
    }

    /// Chosen members whose choice differs from this node's.
    fn dissenters(&self, common: &Common) -> impl Iterator<Item = Member> {
        let agrees = |proposal: &Vec<Member>| *proposal == self.chosen;
        let others = self
            .chosen
            .iter()
            .copied()
            .filter(|&member| member != common.me);
        others.filter(move |member| !self.proposals.get(member).is_some_and(agrees))
    }

    /// The lowest chosen member proposes the ring when all chosen members agree.
    fn check(&self, common: &mut Common) -> Step {
        if self.chosen.first() != Some(&common.me) {
            return Step::Stay;
        }
        let all = self.chosen.len() >= common.installed.members.len();
        let waits = common.now < self.not_before
            || (common.now < self.listens_until && !all)
            || self.silent(common).next().is_some()
            || self.may_still_be_linked(common);
        if waits || self.dissenters(common).next().is_some() {
            return Step::Stay;
        }
        let ring = RingId {
            seq: common.ring_seq.next(),
            rep: common.me.node,
            nonce: common.random(),
        };
        let entries = self
            .chosen
            .iter()
            .map(|&member| CommitEntry {
                member,
                report: None,
            })
            .collect();
        Step::Commit(CommitToken {
            ring,
            hop: 0,
            entries,
            flaps: FlapTable::default(),
        })
    }

    /// Whether the choice leaves out a node that gathers, too, and that this node or a chosen
    /// member reaches. Links come up and break pair by pair, so the missing ones get a short grace
    /// period.
    fn may_still_be_linked(&self, common: &Common) -> bool {
        if self.awaits_restarted(common) {
            return true;
        }
        let near = |member| {
            self.chosen
                .iter()
                .any(|&chosen| common.reach.rows.says(chosen, member))
        };
        // For unreachable members there is only indirect evidence: another member has received a
        // join from them.
        let gathers = |member| match common.reach.reaches(member) {
            true => self.proposals.contains_key(&member),
            false => {
                self.heard.contains(&member)
                    && !self.elsewhere.contains_key(&member)
                    && near(member)
            }
        };
        let mut left_out = self
            .candidates(common)
            .filter(|member| self.chosen.binary_search(member).is_err());
        // Each change restarts the grace period, so the second limit ends it if links keep
        // flapping. A member that is kept out would not be chosen with more links either.
        common.now.since(self.changed) < common.settings.listen
            && common.now.since(self.began) < common.settings.consensus * LINKS_CONSENSUS
            && left_out.any(|member| gathers(member) && !self.is_kept_out(common, member))
    }

    /// A restart shows before the new daemon's links are up. If the ring did not wait for them,
    /// clients would see a view without the node, and Pacemaker would start its resources elsewhere.
    fn awaits_restarted(&self, common: &Common) -> bool {
        let Some(node) = self.restarted else {
            return false;
        };
        let mut incarnations = self.candidates(common).filter(|member| member.node == node);
        let is_decided =
            incarnations.any(|it| self.chosen.contains(&it) || self.is_kept_out(common, it));
        !is_decided && common.now < self.restart_deadline(common)
    }

    /// A member that restarts gets as much time as if it had stayed silent.
    fn restart_deadline(&self, common: &Common) -> Instant {
        let eviction = common.visits.last + common.token_timeout();
        eviction.max(self.began + common.settings.listen)
    }

    /// Accepts a proposed ring if its members are the ones that this node has chosen. If this node
    /// still waits for a link, the proposer does not know that, and gets a join.
    pub(crate) fn on_commit_token(&mut self, common: &mut Common, token: CommitToken) -> Step {
        if !self.accepts(common, &token) {
            return Step::Stay;
        }
        if self.may_still_be_linked(common) {
            // A join with the proposed ring's number tells the proposer that its ring was refused.
            common.ring_seq = common.ring_seq.max(token.ring.seq);
            self.send_join(common);
            return Step::Stay;
        }
        Step::Commit(token)
    }

    /// `from` has given up this token, which has not come as far as this node.
    pub(crate) fn on_given_up(
        &mut self,
        common: &mut Common,
        from: Member,
        token: &CommitToken,
    ) -> Step {
        if self.accepts(common, token) && stuck_token::on_given_up(common, from, &self.chosen) {
            return self.update(common);
        }
        Step::Stay
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self, common: &Common) {
        assert!(
            self.proc.len() <= MEMBERS_MAX,
            "a join can list all considered members"
        );
        assert!(
            self.proc.contains(&common.me) && !self.fail.contains(&common.me),
            "a node always considers itself"
        );
        // The list is empty until the first choice, which a node that starts may defer.
        assert!(
            self.chosen.is_empty() || self.chosen.contains(&common.me),
            "a node chooses a ring that includes it"
        );
        assert!(
            self.chosen.is_sorted(),
            "choices are compared as lists, so they need one order"
        );
        assert!(
            common.timers.is_armed(Timer::Consensus),
            "a silent peer cannot hold up the next ring forever"
        );
    }

    /// Whether the token proposes the chosen members, with a sequence number that is new but does
    /// not jump too far (see [`SEQ_FREE`]).
    fn accepts(&self, common: &Common, token: &CommitToken) -> bool {
        token.ring.seq <= highest_accepted(common.ring_seq)
            && rules::is_ring_new(token.ring.seq, common.ring_seq)
            && token.members().eq(self.chosen.iter().copied())
    }
}

/// Another node has named this ring sequence number: the next ring's will be above it.
pub(crate) fn learn_ring_seq(common: &mut Common, heard: RingSeq) {
    common.ring_seq = common
        .ring_seq
        .max(heard.min(highest_accepted(common.ring_seq)));
}

/// The highest ring sequence number that one frame can establish when `known` is the highest known.
fn highest_accepted(known: RingSeq) -> RingSeq {
    RingSeq(known.0.saturating_add(SEQ_STEP_MAX).max(SEQ_FREE))
}
