//! Reachability: which nodes reach each other, as far as this node knows.
//!
//! Each row also carries its owner's [`RingReport`], so that all nodes choose the next ring from the same data.

use std::collections::{BTreeMap, BTreeSet};

use super::clique::{Graph, has_quorum};
use crate::{
    identity::{Member, NodeId},
    links::Quality,
    mutant,
    ring::rules,
    ring_id::RingSeq,
    time::Instant,
    wire::{InstalledRing, MEMBERS_MAX, Marks, ReachRow, ReachTable, Stake},
};

/// Maximum number of members whose rows are kept.
const ROWS_MAX: usize = 2 * MEMBERS_MAX;

/// The rows of all members, as far as this node has received them. A row lists the members that its owner reaches in both
/// directions. Two members are linked if neither of their rows denies it.
#[derive(Debug)]
pub(crate) struct Reach {
    me: Member,
    /// Peers with a proven session, and since when.
    peers: BTreeMap<Member, Instant>,
    /// The incarnation of each node that was up last, and the one before it, which has ended. Of any other incarnation this
    /// node cannot tell whether it has ended or has just begun.
    incarnations: BTreeMap<NodeId, (Member, Option<Member>)>,
    /// Peers that are up and did not participate when this node gathered. They are left out until the next ring is
    /// installed.
    unresponsive: BTreeSet<Member>,
    /// Peers in other rings that do not take part while this node gathers. Its row denies them, too.
    declined: BTreeSet<Member>,
    ring_report: Option<RingReport>,
    /// Nodes whose links to this one are not good. The entries outlive restarts of the nodes.
    quality: BTreeMap<NodeId, Quality>,
    /// Members of the last ring whose links were doubtful when this node began to gather: they may be why it broke.
    doubtful: BTreeSet<NodeId>,
    /// Members of the last installed ring.
    ring: Vec<Member>,
    is_installed: bool,
    /// The votes that this node brings into a ring.
    stake: Stake,
    /// Version of this node's own row.
    version: u32,
    /// The others' rows.
    rows: BTreeMap<Member, Row>,
    /// The last serial from each of them.
    serials: BTreeMap<Member, u32>,
    /// The last result of [`group`](Self::group), until something changes: most joins bring nothing new, and the computation
    /// is cubic in the number of members.
    grouped: Option<Grouped>,
}

/// The decisions of a node's installed ring; none if that has no quorum. They are no facts about links, and change none.
#[derive(Clone, Debug, Eq, PartialEq)]
struct RingReport {
    seq: RingSeq,
    /// Both are ascending.
    members: Vec<Member>,
    damped: Vec<Member>,
}

/// What a row reports about a bad link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mark {
    Poor,
    Doubtful,
}

#[derive(Debug)]
struct Grouped {
    /// Ascending.
    members: Vec<Member>,
    graph: Graph,
    /// Indices of the members that should form a ring with this node.
    group: Marks,
}

#[derive(Debug)]
struct Row {
    version: u32,
    /// The row came directly from its owner, which is up.
    first_hand: bool,
    stake: Stake,
    /// These are ascending.
    reaches: Vec<Member>,
    poor: Vec<Member>,
    doubtful: Vec<Member>,
    ring_report: Option<RingReport>,
}

impl Reach {
    /// `stake`: the votes that this node brings into a ring.
    pub(crate) fn new(me: Member, stake: Stake) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            unresponsive: BTreeSet::new(),
            declined: BTreeSet::new(),
            ring_report: None,
            quality: BTreeMap::new(),
            doubtful: BTreeSet::new(),
            ring: Vec::new(),
            is_installed: false,
            stake,
            version: 0,
            rows: BTreeMap::new(),
            serials: BTreeMap::new(),
            grouped: None,
        }
    }

    /// This node's own row has changed: raises its version and drops the last result.
    fn renew(&mut self) {
        self.version = self.version.saturating_add(1);
        self.grouped = None;
    }

    /// Frames flow both ways between `peer` and this node. Any earlier incarnation of it has ended.
    pub(crate) fn up(&mut self, peer: Member, now: Instant) {
        let (last, before) = self.incarnations.entry(peer.node).or_insert((peer, None));
        if *last != peer {
            *before = Some(std::mem::replace(last, peer));
        }
        self.peers.retain(|other, _| other.node != peer.node);
        self.rows
            .retain(|owner, _| owner.node != peer.node || *owner == peer);
        self.serials
            .retain(|owner, _| owner.node != peer.node || *owner == peer);
        self.peers.insert(peer, now);
        self.renew();
    }

    /// Frames do not flow both ways any more.
    pub(crate) fn down(&mut self, peer: Member) {
        self.peers.remove(&peer);
        if let Some(row) = self.rows.get_mut(&peer) {
            row.first_hand = false;
        }
        self.unresponsive.remove(&peer);
        self.renew();
    }

    /// `peer` is up and does not participate in forming a ring, or its frames do not arrive.
    pub(crate) fn set_unresponsive(&mut self, peer: Member) {
        if mutant!(SilentWaitedFor) {
            return;
        }
        let is_up = self.peers.contains_key(&peer);
        if is_up && self.unresponsive.insert(peer) {
            self.renew();
        }
    }

    /// A ring of `members` is installed. Rows of nodes that are neither members nor up are dropped, and unresponsive
    /// peers get another chance.
    pub(crate) fn on_installed(&mut self, members: &[Member]) {
        (self.ring, self.is_installed) = (members.to_vec(), true);
        let forgiven = std::mem::take(&mut self.unresponsive);
        if mutant!(UnresponsiveForGood) {
            self.unresponsive = forgiven;
        }
        self.doubtful.clear();
        self.declined.clear();
        self.renew();
        self.grouped = None;
        let peers = &self.peers;
        let keep = |member: &Member| peers.contains_key(member) || members.contains(member);
        self.rows.retain(|owner, _| keep(owner));
        self.serials.retain(|owner, _| keep(owner));
    }

    /// Peers with a proven session, ascending.
    pub(crate) fn peers(&self) -> impl Iterator<Item = Member> {
        self.peers.keys().copied()
    }

    /// Whether a newer incarnation of the node has replaced this one.
    pub(crate) fn is_over(&self, member: Member) -> bool {
        let replaced = self
            .incarnations
            .get(&member.node)
            .is_some_and(|&(_, before)| before == Some(member));
        replaced || (member.node == self.me.node && member != self.me)
    }

    /// The time since which frames flow both ways between `peer` and this node.
    pub(crate) fn up_since(&self, peer: Member) -> Option<Instant> {
        self.peers.get(&peer).copied()
    }

    /// Whether this node reaches `member`: its own row.
    pub(crate) fn reaches(&self, member: Member) -> bool {
        self.peers.contains_key(&member)
            && !self.unresponsive.contains(&member)
            && !self.declined.contains(&member)
    }

    /// Whether the row of `owner`, another node, is known and lists `member`.
    pub(crate) fn says(&self, owner: Member, member: Member) -> bool {
        self.rows
            .get(&owner)
            .is_some_and(|row| row.reaches.binary_search(&member).is_ok())
    }

    /// From now on these peers refuse to form a ring with this node, and no others.
    pub(crate) fn set_declined(&mut self, peers: BTreeSet<Member>) {
        if self.declined != peers {
            self.declined = peers;
            self.renew();
        }
    }

    /// The installed ring has this sequence number, and damps these peers, which are ascending. Once the ring has ended,
    /// whether it had quorum is not judged again: the rows of lost members may be gone.
    pub(crate) fn set_ring_report(&mut self, seq: RingSeq, damped: Vec<Member>) {
        let stakes = self.ring.iter().map(|member| self.stake_of(*member));
        let was_quorate = self
            .ring_report
            .as_ref()
            .is_some_and(|ring_report| !ring_report.members.is_empty());
        let is_quorate = if self.is_installed {
            has_quorum(stakes, true)
        } else {
            was_quorate
        };
        let (members, damped) = if is_quorate {
            (self.ring.clone(), damped)
        } else {
            Default::default()
        };
        let ring_report = Some(RingReport {
            seq,
            members,
            damped,
        });
        if self.ring_report != ring_report {
            self.ring_report = ring_report;
            self.renew();
        }
    }

    /// The peers that `owner` damps, ascending.
    pub(crate) fn damped_by(&self, owner: Member) -> &[Member] {
        self.ring_report_of(owner)
            .map_or(&[], |ring_report| &ring_report.damped)
    }

    fn ring_report_of(&self, owner: Member) -> Option<&RingReport> {
        if owner == self.me {
            self.ring_report.as_ref()
        } else {
            self.rows.get(&owner)?.ring_report.as_ref()
        }
    }

    /// This node begins to gather: the current state of its links counts until a ring is installed.
    pub(crate) fn on_gather(&mut self) {
        self.is_installed = false;
        let doubtful = |node: &NodeId| {
            self.quality
                .get(node)
                .is_some_and(|quality| *quality != Quality::Poor)
        };
        self.doubtful = self
            .ring
            .iter()
            .map(|member| member.node)
            .filter(doubtful)
            .collect();
        self.renew();
    }

    /// The links report another quality. Returns whether this node's row has changed.
    pub(crate) fn set_quality(&mut self, node: NodeId, quality: Quality) -> bool {
        let before = self.is_poor_to(node);
        match quality {
            Quality::Good => self.quality.remove(&node),
            _ => self.quality.insert(node, quality),
        };
        let changed = before != self.is_poor_to(node);
        if changed {
            self.renew();
        }
        changed
    }

    /// Whether a ring should not rely on the link to `node`. No ring is formed with a suspect link, but an installed
    /// ring is not given up for one.
    fn is_poor_to(&self, node: NodeId) -> bool {
        match self.quality.get(&node) {
            Some(Quality::Poor) => true,
            Some(Quality::Suspect) => {
                !self.is_installed || !self.ring.iter().any(|member| member.node == node)
            }
            _ => false,
        }
    }

    /// This node's votes have changed. Returns whether the row has, too.
    pub(crate) fn set_stake(&mut self, stake: Stake) -> bool {
        let changed = std::mem::replace(&mut self.stake, stake) != stake;
        if changed {
            self.renew();
        }
        changed
    }

    /// Peers whose links to this node are poor, or doubtful, ascending.
    fn own_marks(&self, mark: Mark) -> impl Iterator<Item = Member> {
        self.peers.keys().copied().filter(move |peer| match mark {
            Mark::Poor => self.is_poor_to(peer.node),
            Mark::Doubtful => self.doubtful.contains(&peer.node),
        })
    }

    /// Whether the link to `node` is currently doubtful, or worse.
    pub(crate) fn is_doubtful(&self, node: NodeId) -> bool {
        self.quality.contains_key(&node)
    }

    /// Whether either of two members reports that the link between them is poor.
    pub(crate) fn is_poor(&self, one: Member, other: Member) -> bool {
        let says = |owner: Member, other: Member| match self.rows.get(&owner) {
            _ if owner == self.me => self.is_poor_to(other.node),
            Some(row) => row.poor.binary_search(&other).is_ok(),
            None => false,
        };
        says(one, other) || says(other, one)
    }

    /// Whether `members` have quorum with their own votes, as far as is known. A quorum device may vote for other nodes.
    pub(crate) fn has_own_quorum(&self, members: &[Member]) -> bool {
        has_quorum(members.iter().map(|member| self.stake_of(*member)), false)
    }

    /// Whether any link between two of `members` is poor.
    pub(crate) fn has_poor_links(&self, members: &[Member]) -> bool {
        let listed = |other: &Member| members.binary_search(other).is_ok();
        let rows = members.iter().filter_map(|owner| self.rows.get(owner));
        self.own_marks(Mark::Poor).any(|peer| listed(&peer))
            || rows.into_iter().any(|row| row.poor.iter().any(listed))
    }

    /// The version of this node's row; it grows with each change.
    pub(crate) fn version(&self) -> u32 {
        self.version
    }

    /// Whether a frame with this serial is newer than all before it from the same sender. It is recorded as seen.
    pub(crate) fn is_news(&mut self, from: Member, serial: u32) -> bool {
        if !self.serials.contains_key(&from) && self.serials.len() >= ROWS_MAX {
            // Incarnations that came and went without ever being in a ring with this node.
            self.grouped = None;
            let peers = &self.peers;
            self.serials.retain(|member, _| peers.contains_key(member));
            self.rows.retain(|member, _| peers.contains_key(member));
        }
        let last = self.serials.entry(from).or_default();
        let news = serial > *last;
        *last = serial.max(*last);
        news
    }

    /// Merges newer rows. Returns whether that changed any link.
    pub(crate) fn learn(&mut self, from: Member, table: &ReachTable) -> bool {
        let mut changed = false;
        for row in &table.rows {
            let Some(&owner) = table.members.get(usize::from(row.owner)) else {
                continue;
            };
            let first_hand = owner == from;
            let room = self.rows.len() < ROWS_MAX || self.peers.contains_key(&owner);
            let members = |marks| table.marked(marks).collect::<Vec<_>>();
            let news = || Row {
                version: row.version,
                first_hand,
                stake: row.stake,
                reaches: members(row.reaches),
                poor: members(row.poor),
                doubtful: members(row.doubtful),
                ring_report: row.ring.map(|ring| RingReport {
                    seq: ring.seq,
                    members: members(ring.members),
                    damped: members(row.damped),
                }),
            };
            match self.rows.get_mut(&owner) {
                _ if owner == self.me => {}
                // A row from its owner counts, whatever version came through others.
                Some(known) if first_hand || (known.version < row.version && !known.first_hand) => {
                    (known.version, known.first_hand) = (row.version, first_hand);
                    if !known.says(table, row) {
                        *known = news();
                        (changed, self.grouped) = (true, None);
                    }
                }
                None if room => {
                    let news = news();
                    changed |= news.reaches.len() + 1 < table.members.len();
                    self.grouped = None;
                    self.rows.insert(owner, news);
                }
                _ => {}
            }
        }
        changed
    }

    /// The known rows of `members`, which are ascending. A row that lists other members does not fit into the table and
    /// is left out.
    pub(crate) fn table(&self, members: Vec<Member>) -> ReachTable {
        let mut table = ReachTable {
            members,
            rows: Vec::new(),
        };
        for (index, member) in table.members.iter().enumerate() {
            let Ok(owner) = u8::try_from(index) else {
                break;
            };
            let marks = |members: &[Member]| table.marks(members.iter().copied());
            let ring_report = self.ring_report_of(*member);
            let ring = ring_report.map(|ring| InstalledRing {
                seq: ring.seq,
                members: marks(&ring.members),
            });
            let damped = marks(self.damped_by(*member));
            if *member == self.me {
                let reaches = table.marks(self.peers().filter(|peer| self.reaches(*peer)));
                let poor = table.marks(self.own_marks(Mark::Poor));
                let doubtful = table.marks(self.own_marks(Mark::Doubtful));
                let (version, stake) = (self.version, self.stake);
                table.rows.push(ReachRow {
                    owner,
                    version,
                    stake,
                    reaches,
                    poor,
                    doubtful,
                    ring,
                    damped,
                });
            } else if let Some(row) = self.rows.get(member) {
                let (reaches, poor, doubtful) =
                    (marks(&row.reaches), marks(&row.poor), marks(&row.doubtful));
                if reaches.0.count_ones() as usize == row.reaches.len() {
                    let (version, stake) = (row.version, row.stake);
                    table.rows.push(ReachRow {
                        owner,
                        version,
                        stake,
                        reaches,
                        poor,
                        doubtful,
                        ring,
                        damped,
                    });
                }
            }
        }
        table
    }

    /// The members that should form a ring with this node. `members`: the candidates, ascending, this node among them.
    pub(crate) fn group(&mut self, members: &[Member]) -> Vec<Member> {
        let Grouped { members, group, .. } = self.grouped(members);
        group
            .indices()
            .filter_map(|index| members.get(index).copied())
            .collect()
    }

    /// The result of [`group`](Self::group) if that is a better ring than `ring`; otherwise `ring`. `members` contains
    /// `ring`.
    pub(crate) fn group_if_better(&mut self, members: &[Member], ring: &[Member]) -> Vec<Member> {
        let Grouped {
            members,
            graph,
            group,
        } = self.grouped(members);
        let indices = ring
            .iter()
            .filter_map(|member| members.binary_search(member).ok());
        let today = indices.fold(Marks::default(), |mut marks, index| {
            marks.insert(index);
            marks
        });
        if graph.rank(group.0) > graph.rank(today.0) {
            return group
                .indices()
                .filter_map(|index| members.get(index).copied())
                .collect();
        }
        ring.to_vec()
    }

    fn grouped(&mut self, members: &[Member]) -> &Grouped {
        let members = &members[..members.len().min(MEMBERS_MAX)];
        let known = self.grouped.take().filter(|known| known.members == members);
        debug_assert!(
            known
                .as_ref()
                .is_none_or(|known| known.group == self.compute_group(members).group),
            "every change drops the result"
        );
        let grouped = known.unwrap_or_else(|| self.compute_group(members));
        self.grouped.insert(grouped)
    }

    fn compute_group(&self, members: &[Member]) -> Grouped {
        let claims: Vec<u128> = members
            .iter()
            .map(|&owner| self.claims(owner, members))
            .collect();
        let claimed_by = |a: usize| {
            claims
                .iter()
                .enumerate()
                .fold(0, |row, (b, by)| row | (by >> a & 1) << b)
        };
        let links: Vec<u128> = claims
            .iter()
            .enumerate()
            .map(|(a, &row)| rules::links(row, claimed_by(a)))
            .collect();
        let me = members.binary_search(&self.me).unwrap_or_default();
        let stakes = members
            .iter()
            .map(|&member| self.stake_of(member))
            .collect();
        let [poor, doubtful] = [Mark::Poor, Mark::Doubtful].map(|mark| self.marked(members, mark));
        let incumbents = self.incumbents(members);
        // If one member damps a node, its ring does: that member's link to the node may have failed last.
        let damped = Marks(incumbents)
            .indices()
            .flat_map(|index| self.damped_by(members[index]));
        let damped = bits(members, damped) & !incumbents;
        let mut graph = Graph {
            links,
            poor,
            doubtful,
            stakes,
            incumbents,
            damped,
        };
        graph.distrust_common_ends();
        if mutant!(MembersDisplaced) {
            graph.incumbents = 0;
        }
        let mut group = graph.group_of(me);
        if mutant!(CliqueIgnored) {
            group = graph.links[me] | 1 << me;
        }
        Grouped {
            members: members.to_vec(),
            graph,
            group: Marks(group),
        }
    }

    /// Those of `members` that are in the ring that has quorum now, as bits.
    ///
    /// A node that has installed a later ring has left, and has no precedence over those that stayed. If the later ring has
    /// quorum, the earlier one is over, so a node that was away does not bring back its old one. Of rings that exist side by
    /// side, each counting on the quorum device, the larger one counts.
    fn incumbents(&self, members: &[Member]) -> u128 {
        let mut rings: Vec<_> = members
            .iter()
            .filter_map(|owner| self.ring_report_of(*owner))
            .collect();
        rings.sort_by_key(|ring| std::cmp::Reverse(ring.seq));
        rings.dedup_by(|one, other| one.seq == other.seq && one.members == other.members);
        let (mut in_later_ring, mut incumbents) = (0, 0_u128);
        for ring in rings {
            let has_stayed = |member: &&Member| {
                self.ring_report_of(**member)
                    .is_none_or(|own| own.seq <= ring.seq)
            };
            let (all, stayed) = (
                bits(members, &ring.members),
                bits(members, ring.members.iter().filter(has_stayed)),
            );
            if all & in_later_ring == 0 && stayed.count_ones() > incumbents.count_ones() {
                incumbents = stayed;
            }
            in_later_ring |= all;
        }
        incumbents
    }

    fn stake_of(&self, member: Member) -> Stake {
        if member == self.me {
            self.stake
        } else {
            self.rows
                .get(&member)
                .map_or_else(Stake::default, |row| row.stake)
        }
    }

    /// For each of `members`, the members to which it has such a link, as either end reports it.
    fn marked(&self, members: &[Member], kind: Mark) -> Vec<u128> {
        let mut marked = vec![0; members.len()];
        for (index, &owner) in members.iter().enumerate() {
            let mut mark = |other: Member| {
                if let Ok(other) = members.binary_search(&other) {
                    marked[index] |= 1_u128 << other;
                    marked[other] |= 1_u128 << index;
                }
            };
            if owner == self.me {
                self.own_marks(kind).for_each(&mut mark);
            } else if let Some(row) = self.rows.get(&owner) {
                let list = if kind == Mark::Poor {
                    &row.poor
                } else {
                    &row.doubtful
                };
                list.iter().copied().for_each(&mut mark);
            }
        }
        marked
    }

    /// The members that `owner` reaches, as bits; all of them if its row is not known. Two incarnations of one node are
    /// never linked.
    fn claims(&self, owner: Member, members: &[Member]) -> u128 {
        let others = members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.node != owner.node);
        let bits = |claimed: &mut dyn FnMut(Member) -> bool| {
            others.fold(0, |row, (index, &member)| {
                row | u128::from(claimed(member)) << index
            })
        };
        match self.rows.get(&owner) {
            _ if owner == self.me => bits(&mut |member| self.reaches(member)),
            Some(row) => {
                // Both are ascending.
                let mut reaches = row.reaches.iter();
                let mut next = reaches.next();
                bits(&mut |member| {
                    while next.is_some_and(|&reached| reached < member) {
                        next = reaches.next();
                    }
                    next == Some(&member)
                })
            }
            None => bits(&mut |_| true),
        }
    }
}

/// Those of `some` that are among the ascending `members`, as bits.
fn bits<'a>(members: &[Member], some: impl IntoIterator<Item = &'a Member>) -> u128 {
    let indices = some
        .into_iter()
        .filter_map(|member| members.binary_search(member).ok());
    indices.fold(0, |bits, index| bits | 1 << index)
}

impl Row {
    /// Whether a received row has the same content.
    fn says(&self, table: &ReachTable, row: &ReachRow) -> bool {
        let same = |known: &[Member], marks| table.marked(marks).eq(known.iter().copied());
        self.stake == row.stake
            && same(&self.reaches, row.reaches)
            && same(&self.poor, row.poor)
            && same(&self.doubtful, row.doubtful)
            && match (&self.ring_report, row.ring) {
                (Some(known), Some(ring)) => {
                    known.seq == ring.seq
                        && same(&known.members, ring.members)
                        && same(&known.damped, row.damped)
                }
                (known, ring) => known.is_none() && ring.is_none(),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::BootId;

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
        assert!(one.learn(member(2), &reach(3, &[1]).table(all(3))));
        assert_eq!(one.group(&all(3)), all(2), "3 does not reach 2");
        assert!(
            !one.learn(member(2), &reach(3, &[]).table(all(3))),
            "an older row"
        );
        assert!(one.learn(member(2), &reach(3, &[1, 2]).table(all(3))));
        assert_eq!(one.group(&all(3)), all(3));
    }

    #[test]
    fn rows_are_passed_on_whole_or_not_at_all() {
        let mut two = reach(2, &[1, 3]);
        two.learn(
            member(3),
            &reach(3, &[2, 9]).table(vec![member(2), member(3), member(9)]),
        );
        let owners =
            |table: &ReachTable| table.rows.iter().map(|row| row.owner).collect::<Vec<_>>();
        assert_eq!(
            owners(&two.table(all(3))),
            [1],
            "3 reaches 9, which has no place in the table"
        );
        let with_9 = [all(3), vec![member(9)]].concat();
        assert_eq!(owners(&two.table(with_9)), [1, 2]);
    }

    #[test]
    fn unresponsive_peers_get_another_chance_in_the_next_ring() {
        let mut one = reach(1, &[2, 3]);
        one.set_unresponsive(member(3));
        assert_eq!(one.group(&all(3)), all(2));
        one.on_installed(&all(2));
        assert_eq!(one.group(&all(3)), all(3));
        assert_eq!(one.version(), 4);
    }

    #[test]
    fn the_latest_ring_with_quorum_names_the_incumbents_and_the_damped_nodes() {
        let in_ring = |me, peers: &[u32], seq, ring: &[Member], damped: Vec<Member>| {
            let mut reach = reach(me, peers);
            reach.on_installed(ring);
            reach.set_ring_report(RingSeq(seq), damped);
            reach.table(all(3))
        };
        // Node 3 has just started. Node 1 was paused, and knows only the ring of all three.
        let mut three = reach(3, &[1, 2]);
        three.learn(member(1), &in_ring(1, &[2, 3], 4, &all(3), Vec::new()));
        assert_eq!(three.incumbents(&all(3)), 0b111);
        three.learn(
            member(2),
            &in_ring(2, &[1, 3], 8, &all(3)[1..], vec![member(1)]),
        );
        assert_eq!(three.incumbents(&all(3)), 0b110);
        assert_eq!(three.group(&all(3)), all(3)[1..]);
        assert!(three.says(member(2), member(1)), "the link is not denied");
    }

    #[test]
    fn a_node_that_has_installed_a_later_ring_without_quorum_is_no_incumbent() {
        let (mut one, mut two) = (reach(1, &[2, 3]), reach(2, &[1, 3]));
        one.on_installed(&all(3));
        one.set_ring_report(RingSeq(4), Vec::new());
        two.on_installed(&[member(2)]);
        two.set_ring_report(RingSeq(8), Vec::new());
        assert_eq!(one.incumbents(&all(3)), 0b111);
        one.learn(member(2), &two.table(all(3)));
        assert_eq!(one.incumbents(&all(3)), 0b101);
    }

    #[test]
    fn rows_and_serials_are_bounded() {
        let mut one = reach(1, &[]);
        for node in 2..1000 {
            one.learn(member(node), &reach(node, &[]).table(vec![member(node)]));
            one.is_news(member(node), 1);
        }
        assert!(one.rows.len() <= ROWS_MAX && one.serials.len() <= ROWS_MAX);
        assert!(
            one.is_news(member(5000), 1),
            "many senders do not block a new one"
        );
        one.on_installed(&all(1));
        assert_eq!((one.rows.len(), one.serials.len()), (0, 0));
    }
}
