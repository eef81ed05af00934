//! The groups and their members: the state that all nodes of a configuration share.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Bound,
};

use ipc::message::{
    ClientId,
    cpg::{Address, GroupName, Reason},
};
use protocol::NodeId;

use super::process::{Process, ProcessId};

/// A group: members on all nodes, and the local connections that receive its events.
#[derive(Debug)]
pub(super) struct Group {
    name: GroupName,
    /// Ascending by node, then process id.
    members: Vec<Process>,
    /// Local connections that receive the group's messages and membership changes, ascending.
    listeners: Vec<ClientId>,
}

impl Group {
    fn new(name: GroupName) -> Self {
        Self {
            name,
            members: Vec::new(),
            listeners: Vec::new(),
        }
    }

    /// The name with its exact length: `crmd` and `crmd\0` are two groups.
    pub(super) fn name(&self) -> &GroupName {
        &self.name
    }

    /// Number of members.
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// The members, ascending by node, then process id.
    pub(super) fn members(&self) -> impl Iterator<Item = ProcessId> + '_ {
        self.members.iter().map(|process| process.id)
    }

    /// The entry of a member. `None`: the process is not in this group.
    pub(super) fn member_mut(&mut self, id: ProcessId) -> Option<&mut Process> {
        let index = self.index(id).ok()?;
        self.members.get_mut(index)
    }

    /// Whether the process is a member.
    pub(super) fn contains(&self, id: ProcessId) -> bool {
        self.index(id).is_ok()
    }

    /// The first `max` members, in the form that events use.
    pub(super) fn addresses(&self, max: usize) -> Vec<Address> {
        self.members()
            .take(max)
            .map(|id| id.address(Reason::Undefined))
            .collect()
    }

    /// Local connections that receive the group's events, ascending.
    pub(super) fn listeners(&self) -> &[ClientId] {
        &self.listeners
    }

    /// Adds a listener. Adding it a second time has no effect.
    pub(super) fn listen(&mut self, client: ClientId) {
        if let Err(index) = self.listeners.binary_search(&client) {
            self.listeners.insert(index, client);
        }
    }

    /// Cancels the messages of which only some fragments were delivered. Processes that have just
    /// joined lack those fragments, and a message reaches all members of a view or none.
    pub(super) fn cancel_unfinished(&mut self) {
        self.members
            .iter_mut()
            .for_each(|member| member.fragments = None);
    }

    /// Removes a listener, if it is there.
    pub(super) fn unlisten(&mut self, client: ClientId) {
        self.listeners.retain(|&listener| listener != client);
    }

    fn insert(&mut self, id: ProcessId) -> bool {
        match self.index(id) {
            Ok(_) => false,
            Err(index) => {
                self.members.insert(index, Process::new(id));
                true
            }
        }
    }

    fn remove(&mut self, id: ProcessId) -> bool {
        self.index(id)
            .map(|index| self.members.remove(index))
            .is_ok()
    }

    fn index(&self, id: ProcessId) -> Result<usize, usize> {
        self.members.binary_search_by_key(&id, |process| process.id)
    }
}

/// All groups that have members, by name.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The key is a boxed slice, so that a name inside a message finds its group without an
    /// allocation.
    groups: BTreeMap<Box<[u8]>, Group>,
    /// Number of memberships of each node, at most [`Groups::NODE_MEMBERSHIPS_MAX`].
    counts: BTreeMap<NodeId, usize>,
}

impl Groups {
    /// Maximum number of memberships of all processes of one node. All nodes ignore further joins
    /// in the same way. Each membership needs a connection, so a correct node does not reach this
    /// limit.
    pub(super) const NODE_MEMBERSHIPS_MAX: usize = 16_384;

    /// The group with this name. `None`: it has no members.
    pub(super) fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.get(name)
    }

    /// As [`group`](Self::group), but mutable.
    pub(super) fn group_mut(&mut self, name: &[u8]) -> Option<&mut Group> {
        self.groups.get_mut(name)
    }

    /// All groups, ascending by name.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// The groups whose names begin with `prefix`, ascending by name.
    pub(super) fn starting_with<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Group> {
        let rest = self
            .groups
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        rest.take_while(move |(name, _)| name.starts_with(prefix))
            .map(|(_, group)| group)
    }

    /// Number of memberships of one node.
    pub(super) fn memberships(&self, node: NodeId) -> usize {
        self.counts.get(&node).copied().unwrap_or(0)
    }

    /// Adds a member and returns its group. `None`: the process is a member already, or its node
    /// has reached [`Self::NODE_MEMBERSHIPS_MAX`].
    pub(super) fn insert(&mut self, name: &[u8], id: ProcessId) -> Option<&mut Group> {
        let count = self.counts.entry(id.node).or_insert(0);
        if *count >= Self::NODE_MEMBERSHIPS_MAX {
            return None;
        }
        let group = match self.groups.entry(name.into()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Group::new(GroupName::new(name)?)),
        };
        if !group.insert(id) {
            return None;
        }
        *count += 1;
        Some(group)
    }

    /// Removes a member and returns its group. `None`: the process was not a member. The group may
    /// be empty now: call [`Self::prune`] after handling it.
    pub(super) fn remove(&mut self, name: &[u8], id: ProcessId) -> Option<&mut Group> {
        let group = self.groups.get_mut(name)?;
        if !group.remove(id) {
            return None;
        }
        forget(&mut self.counts, id);
        Some(group)
    }

    /// Removes all members for which `gone` returns true. `each` is called for every group that
    /// lost members, in order of the names.
    pub(super) fn remove_all(
        &mut self,
        gone: impl Fn(&Group, ProcessId) -> bool,
        mut each: impl FnMut(&Group, &[ProcessId]),
    ) {
        for group in self.groups.values_mut() {
            let left: Vec<ProcessId> = group.members().filter(|&id| gone(group, id)).collect();
            if left.is_empty() {
                continue;
            }
            for &id in &left {
                group.remove(id);
                forget(&mut self.counts, id);
            }
            each(group, &left);
        }
        self.groups.retain(|_, group| !group.members.is_empty());
    }

    /// Removes the group if it has no members.
    pub(super) fn prune(&mut self, name: &[u8]) {
        if self
            .groups
            .get(name)
            .is_some_and(|group| group.members.is_empty())
        {
            self.groups.remove(name);
        }
    }
}

fn forget(counts: &mut BTreeMap<NodeId, usize>, id: ProcessId) {
    if let Entry::Occupied(mut count) = counts.entry(id.node) {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(node: u32, pid: u32) -> ProcessId {
        ProcessId {
            node: NodeId::new(node).expect("not zero"),
            pid,
        }
    }

    #[test]
    fn members_are_ordered_by_node_and_then_process() {
        let mut groups = Groups::default();
        for process in [id(2, 1), id(1, 9), id(2, 0), id(1, 10)] {
            assert!(groups.insert(b"g", process).is_some());
        }
        assert!(
            groups.insert(b"g", id(2, 1)).is_none(),
            "it is a member already"
        );
        let group = groups.group(b"g").expect("it has members");
        assert_eq!(
            group.members().collect::<Vec<_>>(),
            [id(1, 9), id(1, 10), id(2, 0), id(2, 1)]
        );
    }

    #[test]
    fn names_that_differ_in_their_length_are_different_groups() {
        let mut groups = Groups::default();
        for name in [&b""[..], b"crmd", b"crmd\0"] {
            assert!(groups.insert(name, id(1, 1)).is_some());
        }
        assert_eq!(groups.iter().count(), 3);
        assert_eq!(groups.memberships(id(1, 1).node), 3);
    }

    #[test]
    fn one_node_has_a_bounded_number_of_memberships() {
        let mut groups = Groups::default();
        for pid in 0..=u32::try_from(Groups::NODE_MEMBERSHIPS_MAX).expect("small") {
            groups.insert(b"g", id(1, pid));
        }
        assert_eq!(
            groups.memberships(id(1, 0).node),
            Groups::NODE_MEMBERSHIPS_MAX
        );
        assert!(
            groups.insert(b"g", id(2, 0)).is_some(),
            "another node has room"
        );
        assert!(groups.remove(b"g", id(1, 0)).is_some());
        assert!(groups.insert(b"h", id(1, 0)).is_some(), "room was made");
    }

    #[test]
    fn a_group_without_members_is_forgotten() {
        let mut groups = Groups::default();
        groups.insert(b"g", id(1, 1));
        assert!(groups.remove(b"g", id(1, 1)).is_some());
        groups.prune(b"g");
        assert!(groups.group(b"g").is_none());
        assert_eq!(groups.memberships(id(1, 1).node), 0);
    }
}
