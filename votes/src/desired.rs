//! Wishes: which voter set the members would like to have. Nothing here can cause split brain,
//! because [`VoteState`](crate::VoteState) applies the same rule to every wish.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    Adjustment, KnownSets, Rules, Settings, Tally, VoteReport, Voter, VoterSet, VotesError,
    WaitForAll,
};

/// What a node's configuration file asks for.
#[derive(Clone, Debug, Eq, Hash, PartialEq, Deserialize, Serialize)]
pub struct DesiredVotes {
    /// The voter set of the file.
    pub file: Arc<VoterSet>,
    /// When the node waits for all nodes.
    pub wait_for_all: WaitForAll,
    /// With downscaling, the node gives up its votes when it leaves, unless fewer votes than these
    /// would be expected then.
    pub downscale_floor: Option<u32>,
}

impl DesiredVotes {
    /// The wish of a node with these settings.
    pub fn of(settings: &Settings) -> Self {
        let Settings {
            wait_for_all,
            downscale_floor,
            ..
        } = *settings;
        Self {
            file: Arc::clone(&settings.voter_set),
            wait_for_all,
            downscale_floor,
        }
    }

    /// Whether a node that starts waits for all. A file without `two_node` does not ask for that by
    /// default. But while `two_node` is active, nothing else keeps the node from having quorum
    /// beside the other one.
    pub(crate) fn waits_for_all(&self, known: &KnownSets) -> bool {
        let is_pair = known
            .decided
            .as_ref()
            .is_some_and(|set| set.rules().two_node);
        self.wait_for_all == WaitForAll::Always || is_pair && !self.file.rules().two_node
    }
}

/// The file with which a new cluster begins: the one that most members have.
pub(crate) fn commonest_file(members: &[VoteReport]) -> Option<&Arc<VoterSet>> {
    let mut files: Vec<&Arc<VoterSet>> =
        members.iter().map(|member| &member.desired.file).collect();
    files.sort_unstable();
    let commonest = files
        .chunk_by(|one, next| one == next)
        .max_by_key(|same| same.len())?;
    Some(commonest[0])
}

/// The file that the members agree on: all members that it lists have it. The others are being
/// removed, and tools often leave their files as they are.
pub(crate) fn agreed_file<'a>(tally: &Tally<'a>, latest: &VoterSet) -> Option<&'a VoterSet> {
    tally
        .members()
        .iter()
        .map(|member| &member.desired.file)
        .find(|file| {
            let mut listed = tally
                .members()
                .iter()
                .filter(|member| file.voter(member.node).is_some());
            listed.all(|member| member.desired.file == **file) && !overrules(tally, latest, file)
        })
        .map(Arc::as_ref)
}

/// Whether `file` takes seats from members, although those that stay are less than half of all
/// voters, by votes and by number. One stray file must not do that.
pub(crate) fn overrules(tally: &Tally<'_>, latest: &VoterSet, file: &VoterSet) -> bool {
    let latest = latest.adjusted();
    let is_present = |voter: &&Voter| tally.member(voter.node).is_some();
    let voters = latest
        .voters()
        .iter()
        .filter(|voter| voter.votes > 0 || is_present(voter));
    let present = latest.voters().iter().filter(is_present);
    let (staying, removed): (Vec<&Voter>, Vec<_>) =
        present.partition(|voter| file.voter(voter.node).is_some());
    let votes: u32 = staying.iter().map(|voter| voter.votes).sum();
    !removed.is_empty() && 2 * votes < latest.total() && 2 * staying.len() < voters.count()
}

/// The voter set that follows from `file`. A node gets a seat when it is a member, so that a node
/// that never arrives costs nothing.
pub(crate) fn of_file(
    tally: &Tally<'_>,
    latest: &VoterSet,
    file: &VoterSet,
) -> Result<VoterSet, VotesError> {
    let voter = |listed: &Voter| {
        let is_staying = tally
            .member(listed.node)
            .is_some_and(|member| !member.leaving);
        latest
            .voter(listed.node)
            .map(|voter| Voter {
                machine: voter.machine,
                ..*listed
            })
            .or(is_staying.then_some(*listed))
    };
    let voters: Vec<Voter> = file.voters().iter().filter_map(voter).collect();
    let has_same_nodes = voters
        .iter()
        .map(|voter| voter.node)
        .eq(latest.voters().iter().map(|voter| voter.node));

    let mut rules = file.rules().clone();
    if voters.len() < file.voters().len() {
        // The device's votes must not outweigh those of the nodes that have arrived.
        rules.device_votes = rules.device_votes.min(
            voters
                .iter()
                .map(|voter| voter.votes)
                .sum::<u32>()
                .saturating_sub(1),
        );
    }
    // Arbiters have no vote in a file with three nodes, but a pair needs them until the third one
    // arrives.
    if has_same_nodes
        && voters.len() < file.voters().len()
        && rules.device_votes == 0
        && latest.rules().arbiters != 0
    {
        rules.device_votes = latest.rules().device_votes;
        rules.arbiters = latest.rules().arbiters;
    }
    let is_asked_for = rules.master_wins
        || tally
            .members()
            .iter()
            .any(|member| member.device.master_wins);
    rules.master_wins = is_asked_for && rules.device_votes > 0 && rules.arbiters == 0;
    registered(tally, voters, rules)
}

/// The latest voter set, with seats for the members that all voters list. This is the wish if no
/// file is agreed or can apply.
pub(crate) fn unchanged(tally: &Tally<'_>, latest: &VoterSet) -> Result<VoterSet, VotesError> {
    let (voters, others): (Vec<&VoteReport>, Vec<_>) = tally
        .members()
        .iter()
        .partition(|member| latest.voter(member.node).is_some());
    let listed = |member: &&VoteReport| {
        voters
            .iter()
            .map(|voter| voter.desired.file.voter(member.node).copied())
            .min()?
    };
    let new = others
        .iter()
        .filter(|member| !member.leaving)
        .filter_map(listed);
    registered(
        tally,
        latest.voters().iter().copied().chain(new).collect(),
        latest.rules().clone(),
    )
}

/// The latest voter set, with a seat for each member that its own file lists.
pub(crate) fn with_all_members(
    tally: &Tally<'_>,
    latest: &VoterSet,
) -> Result<VoterSet, VotesError> {
    let new = tally
        .members()
        .iter()
        .filter(|member| latest.voter(member.node).is_none());
    let new = new.filter_map(|member| member.desired.file.voter(member.node));
    let voters = latest.voters().iter().chain(new).copied().collect();
    registered(tally, voters, latest.rules().clone())
}

/// Gives the seats to the machines that have their node ids now.
fn registered(
    tally: &Tally<'_>,
    mut voters: Vec<Voter>,
    rules: Rules,
) -> Result<VoterSet, VotesError> {
    voters.retain_mut(|voter| {
        if let Some(member) = tally.member(voter.node) {
            voter.machine = Some(member.machine);
            return true;
        }
        // The holder has another id now, perhaps after a reinstall. A machine that has taken this
        // one joins as a new node.
        let address = voter.machine.map(|holder| holder.address);
        !tally
            .members()
            .iter()
            .any(|member| address == Some(member.machine.address))
    });
    VoterSet::new(voters, rules)
}

/// For an [`Adjustment`] that expects only the members.
pub(crate) fn no_votes_for_absent(tally: &Tally<'_>, set: &VoterSet) -> BTreeMap<u32, u32> {
    let absent = set
        .voters()
        .iter()
        .filter(|voter| tally.member(voter.node).is_none());
    absent.map(|voter| (voter.node, 0)).collect()
}

/// The voter set `listed`, with what is left of an adjustment in this ring.
pub(crate) fn adjusted(
    tally: &Tally<'_>,
    listed: VoterSet,
    mut adjustment: Adjustment,
) -> Result<VoterSet, VotesError> {
    if tally.is_complete(&listed) {
        adjustment.force = None;
    }
    if adjustment.force.is_none() && !tally.members().iter().any(|member| member.is_overridden) {
        // All members have read their files again.
        adjustment.expected = 0;
        adjustment.votes.retain(|_, votes| *votes == 0);
    }
    // A node that returns has its votes again.
    for member in tally.members().iter().filter(|member| !member.leaving) {
        match member.given_votes {
            Some(votes) => adjustment.votes.insert(member.node, votes),
            None => adjustment.votes.remove(&member.node),
        };
    }
    let mut votes: BTreeMap<u32, u32> = BTreeMap::new();
    for voter in listed.voters() {
        votes.insert(
            voter.node,
            *adjustment.votes.get(&voter.node).unwrap_or(&voter.votes),
        );
    }
    for member in tally.members().iter().filter(|member| member.leaving) {
        let others = votes.iter().filter(|(node, _)| **node != member.node);
        let left: u64 = others.map(|(_, votes)| u64::from(*votes)).sum();
        if member
            .desired
            .downscale_floor
            .is_some_and(|floor| left >= floor.into())
        {
            votes.insert(member.node, 0);
        }
    }
    // Survivors that have no votes can be forced, too.
    if adjustment.force.is_some() && votes.values().all(|votes| *votes == 0) {
        votes.extend(tally.members().iter().map(|member| (member.node, 1)));
    }
    listed.with_adjustment(Adjustment {
        votes,
        ..adjustment
    })
}
