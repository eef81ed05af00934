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

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::{ClientId, Event, RingId, cpg, quorum, votequorum};
use protocol::Member;

/// The property's name in reports.
pub const PROPERTY: &str = "views in step";

/// What the clients of one incarnation of a node were told last.
#[derive(Debug, Default)]
pub struct Views {
    /// All views, by the node lists of the quorum service.
    listed: Vec<ListedView>,
    /// The nodes that have joined by the last list.
    joined: Vec<u32>,
    /// By the quorum callback.
    quorum: Option<(RingId, bool)>,
    votequorum: Option<RingId>,
    /// For each client of cpg, an index into `listed`. Events that were held are released client by
    /// client, so one can be several views ahead of another.
    cpg: BTreeMap<ClientId, usize>,
    /// The last event of cpg was the join of a process.
    has_join: bool,
}

#[derive(Debug)]
struct ListedView {
    ring: RingId,
    members: Arc<[u32]>,
    /// Those of the members. Empty if the ring had already ended.
    incarnations: Vec<Member>,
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
    /// Checks rules 1 to 3 for the next event of a client. `installed`: the ring that the node is
    /// in, with its members.
    pub fn check(
        &mut self,
        client: ClientId,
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
                self.listed.push(ListedView {
                    ring: *ring,
                    members: Arc::clone(members),
                    incarnations: incarnations.to_vec(),
                });
                let [.., before, _] = &self.listed[..] else {
                    return Ok(());
                };
                let former = &before.members;
                let had_ended = before.incarnations.is_empty() && former.len() > 1;
                let foremost = self.cpg.values().max().filter(|_| !had_ended);
                let told = [
                    self.quorum.map(|(ring, _)| ring),
                    foremost.map(|index| self.listed[*index].ring),
                ];
                if told.iter().flatten().any(|ring| *ring != before.ring) {
                    return Err(format!(
                        "{:?} was skipped: quorum and cpg have {told:?}",
                        before.ring
                    ));
                }
                let has_ended = |node: u32| {
                    let of = |members: &[Member]| {
                        members.iter().find(|it| it.node.get() == node).copied()
                    };
                    !members.contains(&node)
                        || of(&before.incarnations)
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
                let listed = self.listed.last();
                if listed.is_some_and(|it| it.ring != *ring || it.members != *members) {
                    return Err(format!(
                        "quorum names {ring:?} of {members:?}, the node list {listed:?}"
                    ));
                }
                if listed.is_some() && self.votequorum.is_some_and(|id| id != *ring) {
                    return Err(format!(
                        "quorum names {ring:?}, votequorum {:?}",
                        self.votequorum
                    ));
                }
            }
            Event::Votequorum(votequorum::Event::NodeList { ring, .. }) => {
                let before = self.votequorum.replace(*ring);
                if before
                    .zip(self.listed.last())
                    .is_some_and(|(before, last)| before != last.ring)
                {
                    return Err(format!("only votequorum has named {before:?}"));
                }
            }
            Event::Cpg(_) if self.listed.is_empty() => {}
            Event::Cpg(cpg::Event::TotemConfigurationChange { ring, .. }) => {
                return self.check_cpg_ring(client, *ring);
            }
            Event::Cpg(cpg::Event::ConfigurationChange { joined, .. }) => {
                self.has_join = !joined.is_empty();
                let views = &self.listed[self.view_of(client)..];
                let is_unnamed = |node| views.iter().all(|view| !view.members.contains(&node));
                if joined.iter().any(|process| is_unnamed(process.nodeid)) {
                    return Err(format!(
                        "{joined:?} joined a group, but quorum has named {views:?}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A client gets its view again or the next one, and only after the quorum callback. Its first
    /// one, also after a join, can be any that it has not passed.
    fn check_cpg_ring(&mut self, client: ClientId, ring: RingId) -> Result<(), String> {
        let from = self.view_of(client);
        let begins = std::mem::take(&mut self.has_join) || !self.cpg.contains_key(&client);
        let is_announced = |view: &ListedView| {
            self.quorum
                .is_some_and(|(last, _)| view.ring.seq <= last.seq)
        };
        let possible = self.listed[from..]
            .iter()
            .take(if begins { usize::MAX } else { 2 })
            .take_while(|view| is_announced(view));
        let rings = Vec::from_iter(possible.map(|view| view.ring));
        let Some(steps) = rings.iter().position(|it| *it == ring) else {
            return Err(format!("cpg names {ring:?} to {client:?}, not {rings:?}"));
        };
        self.cpg.insert(client, from + steps);
        Ok(())
    }

    /// The index of the view that a cpg client is in. If it has not been told one, that is the
    /// earliest whose last messages may still be waiting.
    fn view_of(&self, client: ClientId) -> usize {
        self.cpg.get(&client).copied().unwrap_or_else(|| {
            let former = &self.listed[..self.listed.len() - 1];
            let was_current = |view: &ListedView| !view.incarnations.is_empty();
            former.iter().rposition(was_current).unwrap_or(0)
        })
    }

    /// A client has gone.
    pub fn forget(&mut self, client: ClientId) {
        self.cpg.remove(&client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two cpg clients know ring 1. Quorum then names rings 2 to 4, which have ended already, and
    /// cpg names these rings to these clients.
    fn check_late(events: &[(u64, u64)]) -> Result<(), String> {
        let ring = |seq| RingId { nodeid: 1, seq };
        let members: Arc<[u32]> = Arc::new([1, 2]);
        let name = |views: &mut Views, client, seq| {
            let change = cpg::Event::TotemConfigurationChange {
                ring: ring(seq),
                members: members.to_vec(),
            };
            views.check(ClientId(client), &Event::Cpg(change), None)
        };
        let mut views = Views::default();
        for seq in 1..=4 {
            let list = quorum::Event::NodeListNotification {
                ring: ring(seq),
                members: Arc::clone(&members),
                joined: Arc::new([]),
                left: Arc::new([]),
            };
            let verdict = quorum::Event::QuorumNotification {
                quorate: true,
                ring: ring(seq),
                members: Arc::clone(&members),
            };
            views.check(ClientId(0), &Event::Quorum(list), None)?;
            views.check(ClientId(0), &Event::Quorum(verdict), None)?;
            if seq == 1 {
                name(&mut views, 1, seq)?;
                name(&mut views, 2, seq)?;
            }
        }
        let mut events = events.iter();
        events.try_for_each(|&(client, seq)| name(&mut views, client, seq))
    }

    #[test]
    fn late_views_may_come_client_by_client_but_only_in_their_order() {
        assert_eq!(check_late(&[(1, 2), (2, 2), (1, 3), (2, 3)]), Ok(()));
        assert_eq!(check_late(&[(1, 2), (1, 3), (2, 2), (2, 3)]), Ok(()));
        assert_eq!(check_late(&[(1, 2), (1, 3), (9, 2), (9, 3)]), Ok(()));
        assert!(check_late(&[(1, 3)]).is_err());
        assert!(check_late(&[(1, 2), (1, 3), (1, 2)]).is_err());
        assert!(check_late(&[(1, 2), (1, 3), (2, 3)]).is_err());
        assert!(check_late(&[(9, 5)]).is_err());
    }
}
