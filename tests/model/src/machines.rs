//! Groups of machines, and what the models of voter sets have in common.

use votes::{Options, Settings, VoteReport};

/// Machines, as bits. Machine 0 is node 1.
pub(crate) type Set = u8;

pub(crate) fn node(machine: usize) -> u32 {
    u32::try_from(machine + 1).expect("a few")
}

pub(crate) fn members(set: Set) -> impl Iterator<Item = usize> + Clone {
    (0..8).filter(move |machine| set & 1 << machine != 0)
}

/// The first one is empty.
pub(crate) fn subsets(of: Set) -> impl Iterator<Item = Set> {
    (0..=of).filter(move |set| set & !of == 0)
}

pub(crate) fn checked(file: &Options) -> Settings {
    let options = Options {
        node: file.nodes[0].node,
        ..file.clone()
    };
    options.check().expect("a valid file").0
}

/// The settings of a machine that is given `file`. One that is not listed there keeps another.
pub(crate) fn file_of(files: &[Settings], machine: usize, file: usize) -> Settings {
    let node = node(machine);
    let mut files = files[file..].iter().chain(files);
    let listing = files.find(|file| file.voter_set.voter(node).is_some());
    Settings {
        node,
        ..listing.expect("a file lists it").clone()
    }
}

/// The members whose state directories are missing from a voter set that the ring counts by.
pub(crate) fn without_state(ring: &[VoteReport]) -> Vec<u32> {
    let known = votes::KnownSets::union(ring.iter().map(|member| &member.known));
    let is_new = |member: &&VoteReport| {
        known.decided.is_none()
            || known.sets().any(|set| {
                let mut machines = set.voters().iter().filter_map(|voter| voter.machine);
                machines.all(|it| it.disk != member.machine.disk)
            })
    };
    ring.iter().filter(is_new).map(|it| it.node).collect()
}

/// Whether the files leave out all machines beyond the ring, and these members `without_state` have
/// the say by them. If voters run elsewhere, that is the last exception of the guarantee.
pub(crate) fn looks_like_new_cluster(ring: &[VoteReport], without_state: &[u32]) -> bool {
    ring.iter().all(|member| {
        let file = &member.desired.file;
        let listed = || file.voters().iter();
        let new = listed().filter(|voter| without_state.contains(&voter.node));
        let votes: u32 = new.map(|voter| voter.votes).sum();
        let half_suffices = file.rules().two_node || file.rules().tie_breaker.is_some();
        listed().all(|voter| ring.iter().any(|it| it.node == voter.node))
            && 2 * votes + u32::from(half_suffices) > file.total()
    })
}
