//! Reachability: which nodes reach each other, as far as this node knows.
//!
//! ```text
//! the links, Gather ----> PeerState, one for each node --> own row --+
//!                                                                    +--> Rows --> MemberSelection
//! joins, merge-detects -------------------------> the others' rows --+
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::{
    clique::has_quorum,
    peer_state::PeerState,
    rows::{ROWS_MAX, RingReport, Rows},
    selection::MemberSelection,
};
use crate::{
    identity::{Member, NodeId},
    links::Quality,
    mutant,
    pacing::SMALL_CLUSTER_MAX,
    ring_id::RingSeq,
    time::Instant,
    wire::{MEMBERS_MAX, Marks, ReachTable, Stake},
};

/// The one writer of the peers' states and of the rows. After each call, this node's row agrees
/// with those states.
#[derive(Debug)]
pub(crate) struct Reach {
    me: Member,
    peers: BTreeMap<NodeId, PeerState>,
    /// Members of other rings that do not take part while this node gathers. Its row denies them.
    /// They need not be up, and two may be incarnations of one node.
    declined: BTreeSet<Member>,
    /// Members of the last installed ring.
    ring: Vec<Member>,
    /// `ring` has not ended: this node has not begun to gather since.
    is_installed: bool,
    pub(crate) rows: Rows,
    /// The serial of each sender's last join or merge-detect.
    serials: BTreeMap<Member, u32>,
    /// The last one is kept, because most joins bring nothing new.
    selection: Option<MemberSelection>,
}

impl Reach {
    /// `stake`: the votes that this node brings into a ring.
    pub(crate) fn new(me: Member, stake: Stake) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            declined: BTreeSet::new(),
            ring: Vec::new(),
            is_installed: false,
            rows: Rows::new(me, stake),
            serials: BTreeMap::new(),
            selection: None,
        }
    }

    /// Frames flow both ways between `peer` and this node. Any earlier incarnation of it has ended.
    pub(crate) fn up(&mut self, peer: Member, now: Instant) {
        self.peer_mut(peer.node).on_up(peer, now);
        self.retain(|owner| owner.node != peer.node || owner == peer);
        self.write_own_row();
    }

    /// Frames do not flow both ways any more.
    pub(crate) fn down(&mut self, peer: Member) {
        self.peer_mut(peer.node).on_down(peer);
        self.rows.on_down(peer);
        self.write_own_row();
    }

    /// `peer` is up and does not participate in forming a ring, or its frames do not arrive.
    pub(crate) fn set_unresponsive(&mut self, peer: Member) {
        if mutant!(SilentWaitedFor) {
            return;
        }
        if self.peer_mut(peer.node).on_unresponsive(peer) {
            self.write_own_row();
        }
    }

    /// Undoes [`Self::set_unresponsive`].
    pub(crate) fn set_responsive(&mut self, node: NodeId) {
        self.peer_mut(node).on_responsive();
        self.write_own_row();
    }

    /// From now on these peers refuse to form a ring with this node, and no others.
    pub(crate) fn set_declined(&mut self, peers: BTreeSet<Member>) {
        if self.declined != peers {
            self.declined = peers;
            self.write_own_row();
        }
    }

    /// The links report another quality. Returns whether this node's row has changed.
    pub(crate) fn set_quality(&mut self, node: NodeId, quality: Quality) -> bool {
        let peer = self.peer_mut(node);
        let was_poor = peer.is_poor();
        peer.quality = quality;
        let changed = was_poor != peer.is_poor();
        if changed {
            self.write_own_row();
        }
        changed
    }

    /// This node's votes have changed. Returns whether the row has, too.
    pub(crate) fn set_stake(&mut self, stake: Stake) -> bool {
        let changed = self.rows.own().stake != stake;
        if changed {
            self.rows.change_own().stake = stake;
        }
        changed
    }

    /// This node begins to gather: the current state of its links counts until a ring is installed.
    pub(crate) fn on_gather(&mut self) {
        self.is_installed = false;
        for (&node, peer) in &mut self.peers {
            let was_member = self.ring.iter().any(|member| member.node == node);
            peer.on_gather(was_member);
        }
        self.write_own_row();
    }

    /// A ring of `members` is installed.
    pub(crate) fn on_installed(&mut self, members: &[Member]) {
        self.ring = members.to_vec();
        self.is_installed = true;
    }

    /// The gathering has ended with a ring of `members`. Rows of nodes that are neither members nor
    /// up are dropped, and unresponsive peers get another chance.
    pub(crate) fn on_operational(&mut self, members: &[Member]) {
        self.declined.clear();
        for (&node, peer) in &mut self.peers {
            peer.on_operational(members.iter().any(|member| member.node == node));
        }
        let up: Vec<_> = self.peers().collect();
        self.retain(|owner| up.contains(&owner) || members.contains(&owner));
        self.write_own_row();
    }

    /// The installed ring has this sequence number, and damps these peers, which are ascending.
    /// Once the ring has ended, whether it had quorum is not judged again: the rows of lost members
    /// may be gone.
    pub(crate) fn set_ring_report(&mut self, seq: RingSeq, damped: Vec<Member>) {
        let before = self.rows.ring_of(self.me);
        let is_quorate = if self.is_installed {
            has_quorum(self.rows.stakes(&self.ring), true)
        } else {
            before.is_some_and(|ring| !ring.members.is_empty())
        };
        let mut report = RingReport {
            seq,
            ..RingReport::default()
        };
        if is_quorate {
            report.members = self.ring.clone();
            report.damped = damped;
        }
        if before != Some(&report) {
            self.rows.change_own().ring = Some(report);
        }
    }

    /// Whether a frame with this serial is newer than all before it from the same sender. It is
    /// recorded as seen.
    pub(crate) fn is_news(&mut self, from: Member, serial: u32) -> bool {
        if !self.serials.contains_key(&from) && self.serials.len() >= ROWS_MAX {
            // Incarnations that came and went without ever being in a ring with this node.
            let up: Vec<_> = self.peers().collect();
            self.retain(|owner| up.contains(&owner));
        }
        let last = self.serials.entry(from).or_default();
        let news = serial > *last;
        *last = serial.max(*last);
        news
    }

    /// Merges newer rows. Returns whether they had news, as defined by `Rows::learn`.
    pub(crate) fn learn(&mut self, from: Member, table: &ReachTable) -> bool {
        let up = |node| self.peers.get(&node).and_then(PeerState::member);
        self.rows
            .learn(from, table, |owner| up(owner.node) == Some(owner))
    }

    /// The table for a join or merge-detect. In a large one, a row is passed on only to peers that its
    /// owner does not reach, and only by the lowest node that reaches both. With all rows, the traffic
    /// would grow with the fourth power of the size.
    pub(crate) fn table(&self, members: Vec<Member>) -> ReachTable {
        let mut table = self.rows.table(members);
        if table.members.len() <= SMALL_CLUSTER_MAX {
            return table;
        }
        let Marks(peers) = table.marks(self.peers());
        let me = table.members.binary_search(&self.me).unwrap_or_default();
        let mut lower_peers = table.rows.clone();
        lower_peers.retain(|row| usize::from(row.owner) < me && peers & 1 << row.owner != 0);
        table.rows.retain(|row| {
            let owner = 1 << row.owner;
            // The nodes that get this row from its owner, or from a lower node.
            let mut served = owner | row.reaches.0;
            for relay in &lower_peers {
                if relay.reaches.0 & owner != 0 {
                    served |= relay.reaches.0;
                }
            }
            usize::from(row.owner) == me || peers & !served != 0
        });
        table
    }

    /// Peers with a proven session, ascending.
    pub(crate) fn peers(&self) -> impl Iterator<Item = Member> {
        self.peers.values().filter_map(PeerState::member)
    }

    /// Whether a newer incarnation of the node has replaced this one. Any other incarnation of this
    /// node itself counts as replaced.
    pub(crate) fn is_over(&self, member: Member) -> bool {
        self.peer_is(member.node, |peer| peer.has_replaced(member))
            || (member.node == self.me.node && member != self.me)
    }

    /// The time since which frames flow both ways between `peer` and this node.
    pub(crate) fn up_since(&self, peer: Member) -> Option<Instant> {
        self.peers.get(&peer.node)?.up_since(peer)
    }

    /// Whether this node reaches `member`: its own row.
    pub(crate) fn reaches(&self, member: Member) -> bool {
        self.rows.says(self.me, member)
    }

    /// Whether the link to `node` is currently doubtful, or worse.
    pub(crate) fn is_doubtful(&self, node: NodeId) -> bool {
        self.peer_is(node, |peer| peer.quality != Quality::Good)
    }

    /// Whether either of two members reports that the link between them is poor.
    pub(crate) fn is_poor(&self, one: Member, other: Member) -> bool {
        let says = |owner: Member, other: Member| match self.rows.get(owner) {
            // This node's row lists only peers that are up.
            _ if owner == self.me => self.peer_is(other.node, PeerState::is_poor),
            Some(row) => row.poor.binary_search(&other).is_ok(),
            None => false,
        };
        says(one, other) || says(other, one)
    }

    /// The version of this node's row; it grows with each change.
    pub(crate) fn version(&self) -> u32 {
        self.rows.own().version
    }

    /// The members that should form a ring with this node. `members`: the candidates, ascending,
    /// this node among them.
    pub(crate) fn group(&mut self, members: &[Member]) -> Vec<Member> {
        self.select(members).members()
    }

    /// The result of [`group`](Self::group) if that is a better ring than `ring`; otherwise `ring`.
    /// `members` contains `ring`.
    pub(crate) fn group_if_better(&mut self, members: &[Member], ring: &[Member]) -> Vec<Member> {
        let selection = self.select(members);
        if selection.is_better_than(ring) {
            return selection.members();
        }
        ring.to_vec()
    }

    /// See [`MemberSelection::is_fragmented`].
    pub(crate) fn is_fragmented(&self) -> bool {
        self.selection
            .as_ref()
            .is_some_and(|last| last.is_fragmented)
    }

    /// The selection among `members`. The clique search is repeated only if they or the rows have
    /// changed.
    fn select(&mut self, members: &[Member]) -> &MemberSelection {
        let members = &members[..members.len().min(MEMBERS_MAX)];
        let select = || MemberSelection::new(&self.rows, self.me, members);
        let selection = match self.selection.take() {
            Some(last) if last.is_for(&self.rows, members) => {
                debug_assert_eq!(last.members(), select().members());
                last
            }
            _ => select(),
        };
        self.selection.insert(selection)
    }

    /// Derives this node's row from the peers' states. It gets a new version, so that it replaces
    /// the copies at other nodes.
    fn write_own_row(&mut self) {
        let list = |is_listed: fn(&PeerState) -> bool| {
            let peers = self.peers.values().filter(|peer| is_listed(peer));
            peers.filter_map(PeerState::member).collect()
        };
        let row = self.rows.change_own();
        row.reaches = list(PeerState::is_responsive);
        row.reaches.retain(|peer| !self.declined.contains(peer));
        row.poor = list(PeerState::is_poor);
        row.doubtful = list(PeerState::is_doubted);
    }

    /// Forgets the rows and serials of the senders that `keep` rejects.
    fn retain(&mut self, keep: impl Fn(Member) -> bool) {
        self.serials.retain(|&owner, _| keep(owner));
        self.rows.retain(keep);
    }

    fn peer_is(&self, node: NodeId, test: impl FnOnce(&PeerState) -> bool) -> bool {
        self.peers.get(&node).is_some_and(test)
    }

    fn peer_mut(&mut self, node: NodeId) -> &mut PeerState {
        self.peers.entry(node).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::BootId, ring::membership::selection::incumbents};

    fn member(node: u32) -> Member {
        Member {
            node: NodeId::new(node).unwrap(),
            boot: BootId(node.into()),
        }
    }

    fn reach(me: u32, peers: &[u32]) -> Reach {
        let mut reach = Reach::new(member(me), Stake::equal(3));
        peers
            .iter()
            .for_each(|&peer| reach.up(member(peer), Instant::ZERO));
        reach
    }

    fn all(nodes: u32) -> Vec<Member> {
        (1..=nodes).map(member).collect()
    }

    #[test]
    fn a_link_counts_unless_one_of_its_ends_denies_it() {
        let mut one = reach(1, &[2, 3]);
        assert_eq!(
            one.group(&all(3)),
            all(3),
            "nothing is known of the others yet"
        );
        assert!(one.learn(member(2), &reach(3, &[1]).rows.table(all(3))));
        assert_eq!(one.group(&all(3)), all(2), "3 does not reach 2");
        assert!(
            !one.learn(member(2), &reach(3, &[]).rows.table(all(3))),
            "an older row"
        );
        assert!(one.learn(member(2), &reach(3, &[1, 2]).rows.table(all(3))));
        assert_eq!(one.group(&all(3)), all(3));
    }

    #[test]
    fn rows_are_passed_on_whole_or_not_at_all() {
        let mut two = reach(2, &[1, 3]);
        two.learn(
            member(3),
            &reach(3, &[2, 9])
                .rows
                .table(vec![member(2), member(3), member(9)]),
        );
        let owners =
            |table: &ReachTable| table.rows.iter().map(|row| row.owner).collect::<Vec<_>>();
        assert_eq!(
            owners(&two.rows.table(all(3))),
            [1],
            "3 reaches 9, which has no place in the table"
        );
        let with_9 = [all(3), vec![member(9)]].concat();
        assert_eq!(owners(&two.rows.table(with_9)), [1, 2]);
    }

    #[test]
    fn unresponsive_peers_get_another_chance_in_the_next_ring() {
        let mut one = reach(1, &[2, 3]);
        one.set_unresponsive(member(3));
        assert_eq!(one.group(&all(3)), all(2));
        one.on_operational(&all(2));
        one.on_installed(&all(2));
        assert_eq!(one.group(&all(3)), all(3));
        assert_eq!(one.version(), 4);
    }

    #[test]
    fn the_latest_ring_with_quorum_names_the_incumbents_and_the_damped_nodes() {
        let in_ring = |me, peers: &[u32], seq, ring: &[Member], damped: Vec<Member>| {
            let mut reach = reach(me, peers);
            reach.on_operational(ring);
            reach.on_installed(ring);
            reach.set_ring_report(RingSeq(seq), damped);
            reach.rows.table(all(3))
        };
        // Node 3 has just started. Node 1 was paused, and knows only the ring of all three.
        let mut three = reach(3, &[1, 2]);
        three.learn(member(1), &in_ring(1, &[2, 3], 4, &all(3), Vec::new()));
        assert_eq!(incumbents(&three.rows, &all(3)), 0b111);
        three.learn(
            member(2),
            &in_ring(2, &[1, 3], 8, &all(3)[1..], vec![member(1)]),
        );
        assert_eq!(incumbents(&three.rows, &all(3)), 0b110);
        assert_eq!(three.group(&all(3)), all(3)[1..]);
        assert!(
            three.rows.says(member(2), member(1)),
            "the link is not denied"
        );
    }

    #[test]
    fn a_node_that_has_installed_a_later_ring_without_quorum_is_no_incumbent() {
        let (mut one, mut two) = (reach(1, &[2, 3]), reach(2, &[1, 3]));
        one.on_operational(&all(3));
        one.on_installed(&all(3));
        one.set_ring_report(RingSeq(4), Vec::new());
        two.on_operational(&[member(2)]);
        two.on_installed(&[member(2)]);
        two.set_ring_report(RingSeq(8), Vec::new());
        assert_eq!(incumbents(&one.rows, &all(3)), 0b111);
        one.learn(member(2), &two.rows.table(all(3)));
        assert_eq!(incumbents(&one.rows, &all(3)), 0b101);
    }

    #[test]
    fn rows_and_serials_are_bounded() {
        let mut one = reach(1, &[]);
        for node in 2..1000 {
            one.learn(
                member(node),
                &reach(node, &[]).rows.table(vec![member(node)]),
            );
            one.is_news(member(node), 1);
        }
        assert!(one.rows.len() <= ROWS_MAX && one.serials.len() <= ROWS_MAX);
        assert!(
            one.is_news(member(5000), 1),
            "many senders do not block a new one"
        );
        one.on_operational(&all(1));
        one.on_installed(&all(1));
        assert_eq!((one.rows.len(), one.serials.len()), (0, 0));
    }
}
