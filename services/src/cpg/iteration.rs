//! Iterations: a client reads a snapshot of the groups, one entry for each request.

use ipc::message::cpg::{Address, GroupName, IterationKind, Reason};

use super::{group::Groups, process::ProcessId};

/// Maximum number of iterations that one connection may have open.
pub(super) const ITERATIONS_MAX: usize = 16;

/// A snapshot of groups and the position of the next entry.
#[derive(Debug)]
pub(super) struct Iteration {
    names: Vec<GroupName>,
    /// Ascending. The first part is an index into `names`. The process is `None` if the client
    /// asked for names only.
    entries: Vec<(usize, Option<ProcessId>)>,
    index: usize,
}

impl Iteration {
    /// Takes a snapshot of `groups`. Only [`IterationKind::OneGroup`] uses `group`.
    pub(super) fn new(groups: &Groups, kind: IterationKind, group: Option<&GroupName>) -> Self {
        let mut iteration = Self {
            names: Vec::new(),
            entries: Vec::new(),
            index: 0,
        };
        match kind {
            IterationKind::NameOnly => {
                for group in groups.iter() {
                    iteration.entries.push((iteration.names.len(), None));
                    iteration.names.push(*group.name());
                }
            }
            IterationKind::OneGroup => {
                iteration.extend(group.and_then(|name| groups.group(name.as_bytes())));
            }
            IterationKind::All => iteration.extend(groups.iter()),
        }
        iteration
    }

    /// The next entry. `None`: the iteration is at its end. As in corosync, it then starts again.
    pub(super) fn next(&mut self) -> Option<(GroupName, Address)> {
        let Some(&(name, process)) = self.entries.get(self.index) else {
            self.index = 0;
            return None;
        };
        self.index += 1;
        let none = Address {
            nodeid: 0,
            pid: 0,
            reason: Reason::Undefined,
        };
        let address = process.map_or(none, |id| id.address(Reason::Undefined));
        Some((*self.names.get(name)?, address))
    }

    fn extend<'a>(&mut self, groups: impl IntoIterator<Item = &'a super::group::Group>) {
        for group in groups {
            self.entries
                .extend(group.members().map(|id| (self.names.len(), Some(id))));
            self.names.push(*group.name());
        }
    }
}

/// Generates iteration handles. The lower 32 bits are a counter; the upper 32 bits depend on the
/// secret seed. A handle is valid only on its own connection, so a guessed handle gives no access
/// to other clients' iterations.
#[derive(Debug)]
pub(super) struct HandleSource {
    seed: u64,
    count: u64,
}

impl HandleSource {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, count: 0 }
    }

    /// A handle that was not used before.
    pub(super) fn next(&mut self) -> u64 {
        self.count += 1;
        // The finaliser of SplitMix64 (Steele, Lea, Flood 2014), applied twice with the seed in
        // between. Only the upper half is used.
        let mixed = mix(mix(self.seed.wrapping_add(self.count)) ^ self.seed.rotate_left(32));
        (mixed & 0xffff_ffff_0000_0000) | (self.count & 0xffff_ffff)
    }
}

/// The number after `state` in the sequence of SplitMix64.
fn mix(mut state: u64) -> u64 {
    protocol::random::next(&mut state)
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;

    use super::*;

    fn groups() -> Groups {
        let node = NodeId::new(1).expect("not zero");
        let mut groups = Groups::default();
        for (name, pid) in [(b"a", 1), (b"b", 2), (b"b", 3)] {
            groups.insert(name, ProcessId { node, pid });
        }
        groups
    }

    fn walk(mut iteration: Iteration) -> Vec<(Vec<u8>, u32, u32)> {
        std::iter::from_fn(|| iteration.next())
            .map(|(name, address)| (name.as_bytes().to_vec(), address.nodeid, address.pid))
            .collect()
    }

    #[test]
    fn each_kind_walks_its_own_list() {
        let groups = groups();
        let b = GroupName::new(b"b").expect("short");
        let entry = |name: &[u8], node, pid| (name.to_vec(), node, pid);
        assert_eq!(
            walk(Iteration::new(&groups, IterationKind::NameOnly, None)),
            [entry(b"a", 0, 0), entry(b"b", 0, 0)]
        );
        assert_eq!(
            walk(Iteration::new(&groups, IterationKind::OneGroup, Some(&b))),
            [entry(b"b", 1, 2), entry(b"b", 1, 3)]
        );
        assert_eq!(
            walk(Iteration::new(&groups, IterationKind::All, None)),
            [entry(b"a", 1, 1), entry(b"b", 1, 2), entry(b"b", 1, 3)]
        );
    }

    #[test]
    fn a_snapshot_does_not_change() {
        let mut groups = groups();
        let iteration = Iteration::new(&groups, IterationKind::All, None);
        groups.insert(
            b"c",
            ProcessId {
                node: NodeId::new(9).expect("not zero"),
                pid: 9,
            },
        );
        assert_eq!(walk(iteration).len(), 3);
    }

    #[test]
    fn handles_differ_in_both_halves_and_between_seeds() {
        let (mut one, mut other) = (HandleSource::new(1), HandleSource::new(2));
        let (a, b, c) = (one.next(), one.next(), other.next());
        assert_eq!((a & 0xffff_ffff, b & 0xffff_ffff), (1, 2));
        assert_ne!(a >> 32, b >> 32);
        assert_ne!(a >> 32, c >> 32);
    }
}
