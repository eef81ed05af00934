//! Wishes: which voter set the members would like to have. Nothing here can cause split brain,
//! because [`VoteState`](crate::VoteState) applies the same rule to every wish.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{KnownSets, Rules, Seat, Settings, Tally, VoteReport, VoterSet, VotesError};

/// What a node's configuration file asks for.
#[derive(Clone, Debug, Eq, Hash, PartialEq, Deserialize, Serialize)]
pub struct Wish {
    /// The voter set of the file.
    pub file: Arc<VoterSet>,
    /// Whether the node waits for all nodes whenever it starts or has lost quorum (`wait_for_all`).
    pub wait_for_all: bool,
    /// With downscaling, the node gives up its seat when it leaves, unless fewer votes than these
    /// would be expected then.
    pub downscale_floor: Option<u32>,
}

impl Wish {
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
    /// default. But while `two_node` is in force, nothing else keeps the node from having quorum
    /// beside the other one.
    pub(crate) fn waits_for_all(&self, known: &KnownSets) -> bool {
        let is_pair = known
            .decided
            .as_ref()
            .is_some_and(|set| set.rules().two_node);
        self.wait_for_all || is_pair && !self.file.rules().two_node
    }
}

/// The file that the members agree on: all members that it lists have it. The others are being
/// removed, and tools often leave their files as they are.
pub(crate) fn agreed_file<'a>(tally: &Tally<'a>, latest: &VoterSet) -> Option<&'a VoterSet> {
    tally
        .members()
        .iter()
        .map(|member| &*member.wish.file)
        .find(|file| {
            let mut listed = tally
                .members()
                .iter()
                .filter(|member| file.seat(member.node).is_some());
            listed.all(|member| *member.wish.file == **file) && !overrules(tally, latest, file)
        })
}

/// Whether `file` takes seats from members, although those that stay are less than half of all
/// voters, by votes and by number. One stray file must not do that.
pub(crate) fn overrules(tally: &Tally<'_>, latest: &VoterSet, file: &VoterSet) -> bool {
    let present = latest
        .seats()
        .iter()
        .filter(|seat| tally.member(seat.node).is_some());
    let (staying, removed): (Vec<&Seat>, Vec<_>) =
        present.partition(|seat| file.seat(seat.node).is_some());
    let votes: u32 = staying.iter().map(|seat| seat.votes).sum();
    !removed.is_empty() && 2 * votes < latest.total() && 2 * staying.len() < latest.seats().len()
}

/// The voter set that follows from `file`. A node gets a seat when it is a member, so that a node
/// that never arrives costs nothing. Votes that an operator has set stay until the seats change.
pub(crate) fn of_file(
    tally: &Tally<'_>,
    latest: &VoterSet,
    file: &VoterSet,
) -> Result<VoterSet, VotesError> {
    let seat = |listed: &Seat| {
        let is_staying = tally
            .member(listed.node)
            .is_some_and(|member| !member.leaving);
        latest
            .seat(listed.node)
            .map(|seat| Seat {
                disk: seat.disk,
                ..*listed
            })
            .or(is_staying.then_some(*listed))
    };
    let seats: Vec<Seat> = file.seats().iter().filter_map(seat).collect();
    let has_same_nodes = seats
        .iter()
        .map(|seat| seat.node)
        .eq(latest.seats().iter().map(|seat| seat.node));
    if has_same_nodes && tally.members().iter().any(|member| member.is_overridden) {
        return unchanged(tally, latest);
    }
    let mut rules = file.rules().clone();
    if seats.len() < file.seats().len() {
        // A pair stays a pair until its third node arrives, and the device's votes do not outweigh
        // those that are there.
        rules.two_node = latest.rules().two_node && rules.device_votes == 0;
        rules.device_votes = rules.device_votes.min(
            seats
                .iter()
                .map(|seat| seat.votes)
                .sum::<u32>()
                .saturating_sub(1),
        );
    }
    // Arbiters have no vote in a file with three nodes, but a pair needs them until the third one
    // arrives.
    if has_same_nodes
        && seats.len() < file.seats().len()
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
    seated(tally, seats, rules)
}

/// The latest voter set, with seats for the members that all voters list. This is the wish if no
/// file is agreed or can apply.
pub(crate) fn unchanged(tally: &Tally<'_>, latest: &VoterSet) -> Result<VoterSet, VotesError> {
    let (voters, others): (Vec<&VoteReport>, Vec<_>) = tally
        .members()
        .iter()
        .partition(|member| latest.seat(member.node).is_some());
    let listed = |member: &&VoteReport| {
        voters
            .iter()
            .map(|voter| voter.wish.file.seat(member.node).copied())
            .min()?
    };
    let new = others
        .iter()
        .filter(|member| !member.leaving)
        .filter_map(listed);
    seated(
        tally,
        latest.seats().iter().copied().chain(new).collect(),
        latest.rules().clone(),
    )
}

/// The voter set of the members alone: the wish of last man standing, and what an operator forces.
/// If none of them has a vote, each gets one.
pub(crate) fn of_members(
    tally: &Tally<'_>,
    latest: &VoterSet,
    rules: Rules,
) -> Result<VoterSet, VotesError> {
    let seat = |member: &&VoteReport| {
        latest
            .seat(member.node)
            .or(member.wish.file.seat(member.node))
            .copied()
    };
    let mut seats: Vec<Seat> = tally.members().iter().filter_map(seat).collect();
    if seats.iter().all(|seat| seat.votes == 0) {
        seats.iter_mut().for_each(|seat| seat.votes = 1);
    }
    seated(tally, seats, rules)
}

/// Gives the seats to the state directories that the members have now, and takes them from those
/// that leave with downscaling.
fn seated(tally: &Tally<'_>, mut seats: Vec<Seat>, rules: Rules) -> Result<VoterSet, VotesError> {
    let mut expected = seats.iter().fold(rules.extra_votes, |sum, seat| {
        sum.saturating_add(seat.votes)
    });
    seats.retain_mut(|seat| {
        let Some(member) = tally.member(seat.node) else {
            return true;
        };
        seat.disk = Some(member.disk);
        let is_given_up = member.leaving
            && member
                .wish
                .downscale_floor
                .is_some_and(|floor| expected - seat.votes >= floor);
        expected -= if is_given_up { seat.votes } else { 0 };
        !is_given_up
    });
    VoterSet::new(seats, rules)
}
