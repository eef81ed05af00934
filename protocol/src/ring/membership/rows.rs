//! What each node reports about its links and its ring. Joins and merge-detects spread these rows,
//! so that all nodes choose the next ring from the same data.

use std::collections::BTreeMap;

use super::clique::has_quorum;
use crate::{
    identity::Member,
    mutant,
    ring_id::RingSeq,
    wire::{InstalledRing, MEMBERS_MAX, Marks, ReachRow, ReachTable, Stake},
};

/// Maximum number of other members whose rows are kept.
pub(super) const ROWS_MAX: usize = 2 * MEMBERS_MAX;

/// This node's row, and those of the others as far as it has received them.
#[derive(Debug)]
pub(crate) struct Rows {
    me: Member,
    own: Row,
    others: BTreeMap<Member, Row>,
    /// Grows with each change in the content of a row.
    revision: u64,
}

/// What one member reports. The lists are ascending.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) version: u32,
    /// The row came directly from its owner, which is up.
    first_hand: bool,
    pub(super) stake: Stake,
    /// The members that the owner reaches in both directions.
    pub(super) reaches: Vec<Member>,
    pub(super) poor: Vec<Member>,
    pub(super) doubtful: Vec<Member>,
    pub(super) ring: Option<RingReport>,
}

/// The decisions of a node's installed ring. They are no facts about links, and change none.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct RingReport {
    pub(super) seq: RingSeq,
    /// Both are ascending, and empty if the ring has no quorum.
    pub(super) members: Vec<Member>,
    pub(super) damped: Vec<Member>,
}

impl Rows {
    pub(super) fn new(me: Member, stake: Stake) -> Self {
        Self {
            me,
            own: Row {
                stake,
                ..Row::default()
            },
            others: BTreeMap::new(),
            revision: 0,
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn get(&self, owner: Member) -> Option<&Row> {
        if owner == self.me {
            return Some(&self.own);
        }
        self.others.get(&owner)
    }

    pub(super) fn own(&self) -> &Row {
        &self.own
    }

    /// Begins the next version of this node's row.
    pub(super) fn change_own(&mut self) -> &mut Row {
        self.revision += 1;
        self.own.version = self.own.version.saturating_add(1);
        &mut self.own
    }

    /// The row of `owner` can only come through others from now on.
    pub(super) fn on_down(&mut self, owner: Member) {
        if let Some(row) = self.others.get_mut(&owner) {
            row.first_hand = false;
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(Member) -> bool) {
        self.revision += 1;
        self.others.retain(|&owner, _| keep(owner));
    }

    /// Merges newer rows; those of peers that are up even beyond [`ROWS_MAX`]. Returns whether the
    /// facts in a known row have changed, or a new row denies a link.
    ///
    /// Doubts are no such news. Their owner samples them each time it begins to gather, so a node
    /// that refused rings while it waited for news to stop would cause more of them.
    pub(super) fn learn(
        &mut self,
        from: Member,
        table: &ReachTable,
        is_up: impl Fn(Member) -> bool,
    ) -> bool {
        let mut changed = false;
        for row in &table.rows {
            let Some(&owner) = table.members.get(usize::from(row.owner)) else {
                continue;
            };
            let first_hand = owner == from;
            let has_room = self.others.len() < ROWS_MAX || is_up(owner);
            match self.others.get_mut(&owner) {
                // A row from its owner counts, whatever version came through others.
                // A relayed one counts only if it is newer, and the owner is not heard directly.
                Some(known) if first_hand || (known.version < row.version && !known.first_hand) => {
                    known.version = row.version;
                    known.first_hand = first_hand;
                    let has_facts = known.has_facts(table, row);
                    if has_facts && is_marked(&known.doubtful, table, row.doubtful) {
                        continue;
                    }
                    changed |= !has_facts;
                    if mutant!(DoubtsProlongGather) {
                        changed = true;
                    }
                }
                // Without a row, the owner was assumed to reach all others.
                None if has_room && owner != self.me => {
                    changed |= table.marked(row.reaches).count() + 1 < table.members.len();
                }
                _ => continue,
            }
            self.revision += 1;
            self.others.insert(owner, Row::new(table, row, first_hand));
        }
        changed
    }

    /// The known rows of `members`, which are ascending.
    pub(crate) fn table(&self, members: Vec<Member>) -> ReachTable {
        let mut rows = Vec::new();
        for (owner, &member) in (0..=u8::MAX).zip(&members) {
            let Some(row) = self.get(member) else {
                continue;
            };
            let reaches = Marks::of(&members, &row.reaches);
            // Passed on in part, the row would deny links that its owner has.
            if member != self.me && reaches.0.count_ones() as usize != row.reaches.len() {
                continue;
            }
            rows.push(ReachRow {
                owner,
                version: row.version,
                stake: row.stake,
                reaches,
                poor: Marks::of(&members, &row.poor),
                doubtful: Marks::of(&members, &row.doubtful),
                ring: row.ring.as_ref().map(|ring| InstalledRing {
                    seq: ring.seq,
                    members: Marks::of(&members, &ring.members),
                }),
                damped: Marks::of(&members, self.damped_by(member)),
            });
        }
        ReachTable { members, rows }
    }

    /// Whether the row of `owner` is known and lists `member`.
    pub(crate) fn says(&self, owner: Member, member: Member) -> bool {
        self.reached_by(owner).binary_search(&member).is_ok()
    }

    /// The members that the row of `owner` lists, ascending.
    pub(crate) fn reached_by(&self, owner: Member) -> &[Member] {
        self.get(owner).map_or(&[], |row| &row.reaches)
    }

    /// The peers that `owner` damps, ascending.
    pub(crate) fn damped_by(&self, owner: Member) -> &[Member] {
        self.ring_of(owner).map_or(&[], |ring| &ring.damped)
    }

    /// Whether `owner` is in a ring with quorum that is later than `seq`, and lacks this node.
    pub(crate) fn has_gone_on(&self, owner: Member, seq: RingSeq) -> bool {
        self.ring_of(owner).is_some_and(|ring| {
            ring.seq > seq && !ring.members.is_empty() && !ring.members.contains(&self.me)
        })
    }

    pub(super) fn ring_of(&self, owner: Member) -> Option<&RingReport> {
        self.get(owner)?.ring.as_ref()
    }

    pub(super) fn stakes(&self, members: &[Member]) -> impl Iterator<Item = Stake> {
        let rows = members.iter().map(|&owner| self.get(owner));
        rows.map(|row| row.map_or_else(Stake::default, |row| row.stake))
    }

    /// Whether `members` have quorum with their own votes, as far as is known. A quorum device may
    /// vote for other nodes.
    pub(crate) fn has_own_quorum(&self, members: &[Member]) -> bool {
        has_quorum(self.stakes(members), false)
    }

    /// Whether any link between two of `members` is poor.
    pub(crate) fn has_poor_links(&self, members: &[Member]) -> bool {
        let is_listed = |other: &Member| members.binary_search(other).is_ok();
        let mut rows = members.iter().filter_map(|&owner| self.get(owner));
        rows.any(|row| row.poor.iter().any(is_listed))
    }

    /// The number of the others' rows.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.others.len()
    }
}

impl Row {
    fn new(table: &ReachTable, row: &ReachRow, first_hand: bool) -> Self {
        let members = |marks| table.marked(marks).collect();
        Self {
            version: row.version,
            first_hand,
            stake: row.stake,
            reaches: members(row.reaches),
            poor: members(row.poor),
            doubtful: members(row.doubtful),
            ring: row.ring.map(|ring| RingReport {
                seq: ring.seq,
                members: members(ring.members),
                damped: members(row.damped),
            }),
        }
    }

    /// Whether a received row has the same content, apart from its doubts.
    fn has_facts(&self, table: &ReachTable, row: &ReachRow) -> bool {
        let same = |known: &[Member], marks| is_marked(known, table, marks);
        self.stake == row.stake
            && same(&self.reaches, row.reaches)
            && same(&self.poor, row.poor)
            && match (&self.ring, row.ring) {
                (Some(known), Some(ring)) => {
                    known.seq == ring.seq
                        && same(&known.members, ring.members)
                        && same(&known.damped, row.damped)
                }
                (known, ring) => known.is_none() && ring.is_none(),
            }
    }
}

/// Whether `marks` stand for exactly these members.
fn is_marked(members: &[Member], table: &ReachTable, marks: Marks) -> bool {
    table.marked(marks).eq(members.iter().copied())
}
