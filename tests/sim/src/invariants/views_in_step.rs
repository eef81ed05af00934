//! Views in step: cpg, quorum and votequorum tell the clients of a node one sequence of views, as
//! corosync does.
//!
//! dlm_controld relies on each of these rules:
//!
//! 1. Each view comes in all services with the same ring id, and none skips one. cpg may fall
//!    behind only from a view whose ring has already ended: its events then wait behind that ring's
//!    last messages (decision 0031).
//! 2. A member whose incarnation has ended is named as having left, even if the node is in the next
//!    view again.
//! 3. No group has a member on a node that the quorum service has not named.
//! 4. Of two nodes that merge, at most one had quorum without a gap. Otherwise each would kill the
//!    other.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use ipc::message::{Event, RingId, cpg, quorum, votequorum};
use protocol::Member;

/// The property's name in reports.
pub const PROPERTY: &str = "views in step";

/// What the clients of one incarnation of a node were told last.
#[derive(Debug, Default)]
pub struct Views {
    /// By the node list of the quorum service, with the incarnations of the members if they are
    /// known.
    listed: Option<(RingId, Arc<[u32]>, Vec<Member>)>,
    /// The nodes that have joined by that list.
    joined: Vec<u32>,
    /// By the quorum callback.
    quorum: Option<(RingId, bool)>,
    votequorum: Option<RingId>,
    cpg: Option<RingId>,
    /// The views before the listed one that cpg has yet to name, oldest first, with their members.
    cpg_owes: VecDeque<(RingId, Arc<[u32]>)>,
    /// The last view of cpg was one of those.
    is_cpg_late: bool,
    /// The view before the listed one, until cpg has named the listed one.
    former: Option<RingId>,
    /// The last event of cpg was the join of a process.
    has_join: bool,
}

/// For the sequence number and representative of each ring: pairs of a node that had quorum until
/// then, and one that joined it.
#[derive(Debug, Default)]
pub struct Merges(BTreeMap<(u64, u32), Vec<(u32, u32)>>);

impl Merges {
    /// Checks rule 4 for an event on `node`, before [`Views::check`] gets it.
    pub fn check(&mut self, node: u32, views: &Views, event: &Event) -> Result<(), String> {
        let Event::Quorum(quorum::Event::QuorumNotification {
            quorate: true,
            ring,
            ..
        }) = event
        else {
            return Ok(());
        };
        if views
            .quorum
            .is_some_and(|(former, quorate)| quorate && former != *ring)
        {
            let joined = &views.joined;
            let pairs = self.0.entry((ring.seq, ring.nodeid)).or_default();
            if let Some(other) = joined.iter().find(|other| pairs.contains(&(**other, node))) {
                return Err(format!(
                    "nodes {node} and {other} merge in {ring:?}, and both had quorum until then"
                ));
            }
            pairs.extend(joined.iter().map(|other| (node, *other)));
        }
        Ok(())
    }
}

impl Views {
    /// Checks rules 1 to 3 for the next event. `installed`: the ring that the node is in, with its
    /// members.
    pub fn check(
        &mut self,
        event: &Event,
        installed: Option<(RingId, &[Member])>,
    ) -> Result<(), String> {
        match event {
            Event::Quorum(quorum::Event::NodeListNotification {
                ring,
                members,
                joined,
                left,
            }) => {
                self.joined = joined.to_vec();
                let incarnations = installed
                    .filter(|(id, _)| id == ring)
                    .map_or(&[][..], |(_, members)| members);
                let before =
                    self.listed
                        .replace((*ring, Arc::clone(members), incarnations.to_vec()));
                let Some((last, former, former_incarnations)) = before else {
                    return Ok(());
                };
                self.former = Some(last);
                let mut told = [self.quorum.map(|(ring, _)| ring), self.cpg];
                // The incarnations of a ring of several are unknown only if it had ended.
                let had_ended = former_incarnations.is_empty() && former.len() > 1;
                if had_ended && told[1].take().is_some_and(|ring| ring != last) {
                    self.cpg_owes.push_back((last, Arc::clone(&former)));
                }
                if told.iter().flatten().any(|ring| *ring != last) {
                    return Err(format!(
                        "{last:?} was skipped: quorum and cpg have {told:?}"
                    ));
                }
                let has_ended = |node: u32| {
                    let of = |members: &[Member]| {
                        members.iter().find(|it| it.node.get() == node).copied()
                    };
                    !members.contains(&node)
                        || of(&former_incarnations)
                            .zip(of(incarnations))
                            .is_some_and(|(a, b)| a != b)
                };
                let is_new = |node: &&u32| !former.contains(node) || left.contains(node);
                if former
                    .iter()
                    .any(|node| has_ended(*node) && !left.contains(node))
                    || !members.iter().filter(is_new).eq(joined.iter())
                {
                    return Err(format!(
                        "{ring:?}: from {former:?} to {members:?}, {left:?} left and {joined:?} joined"
                    ));
                }
            }
            Event::Quorum(quorum::Event::QuorumNotification {
                quorate,
                ring,
                members,
            }) => {
                self.quorum = Some((*ring, *quorate));
                if self
                    .listed
                    .as_ref()
                    .is_some_and(|(id, listed, _)| id != ring || listed != members)
                {
                    return Err(format!(
                        "quorum names {ring:?} of {members:?}, the node list {:?}",
                        self.listed
                    ));
                }
                if self.listed.is_some() && self.votequorum.is_some_and(|id| id != *ring) {
                    return Err(format!(
                        "quorum names {ring:?}, votequorum {:?}",
                        self.votequorum
                    ));
                }
            }
            Event::Votequorum(votequorum::Event::NodeList { ring, .. }) => {
                let before = self.votequorum.replace(*ring);
                if before
                    .zip(self.listed.as_ref())
                    .is_some_and(|(before, (last, ..))| before != *last)
                {
                    return Err(format!("only votequorum has named {before:?}"));
                }
            }
            Event::Cpg(cpg::Event::TotemConfigurationChange { ring, .. })
                if self.listed.is_some() =>
            {
                // Each client gets the event. One whose join was among the last messages of a ring
                // gets that ring first, before those that are still owed.
                let has_ended = self
                    .listed
                    .iter()
                    .any(|(.., incarnations)| incarnations.is_empty());
                let has_join = std::mem::take(&mut self.has_join);
                if has_join && self.cpg_owes.is_empty() && self.former == Some(*ring) {
                    // The last messages have waited for a verdict of "no quorum" on the listed view.
                    self.cpg = Some(*ring);
                    return Ok(());
                }
                self.former
                    .take_if(|_| self.quorum.is_some_and(|(id, _)| id == *ring));
                let is_behind = self.is_cpg_late || has_ended || !self.cpg_owes.is_empty();
                let is_repeated = self.cpg.replace(*ring) == Some(*ring) && is_behind;
                let owed = if is_repeated {
                    None
                } else {
                    self.cpg_owes.pop_front()
                };
                self.is_cpg_late = is_repeated || owed.is_some();
                let next = owed
                    .map(|(ring, _)| ring)
                    .or(self.quorum.map(|(ring, _)| ring));
                if !is_repeated && next != Some(*ring) {
                    return Err(format!("cpg names {ring:?}, quorum {next:?}"));
                }
            }
            Event::Cpg(cpg::Event::ConfigurationChange { joined, .. }) => {
                self.has_join = !joined.is_empty();
                let owed = self.cpg_owes.front().map(|(_, named)| named);
                let named = owed.or(self.listed.as_ref().map(|(_, named, _)| named));
                let is_unnamed = |node| named.is_some_and(|named| !named.contains(&node));
                if joined.iter().any(|process| is_unnamed(process.nodeid)) {
                    return Err(format!(
                        "{joined:?} joined a group, but quorum has named {:?}",
                        self.listed
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A cpg client has gone, and perhaps the last one.
    pub fn forget_cpg(&mut self) {
        self.cpg = None;
        self.cpg_owes.clear();
    }
}
