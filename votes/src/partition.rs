//! The members of a partition, with their files and their quorum device. This is all that corosync
//! counts by: nothing here depends on stored voters.

use std::{collections::BTreeSet, sync::Arc};

use protocol::mutant;

use crate::{
    Device, Reason, Verdict, VoteReport, VoterSet,
    count::{DeviceVote, count},
};

/// Some vote reports, ascending by node.
#[derive(Clone, Debug)]
pub(crate) struct Partition<'a>(Vec<&'a VoteReport>);

impl<'a> Partition<'a> {
    pub(crate) fn new(members: impl Iterator<Item = &'a VoteReport>) -> Self {
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|member| member.node);
        Self(members)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a VoteReport> + Clone {
        self.0.iter().copied()
    }

    pub(crate) fn get(&self, node: u32) -> Option<&'a VoteReport> {
        let index = self.0.binary_search_by_key(&node, |member| member.node);
        Some(self.0[index.ok()?])
    }

    pub(crate) fn contains(&self, node: u32) -> bool {
        self.get(node).is_some()
    }

    /// Whether each node id of `set` is that of a member.
    pub(crate) fn contains_all(&self, set: &VoterSet) -> bool {
        set.voters().iter().all(|voter| self.contains(voter.node))
    }

    /// Whether all nodes of `set` are members and have quorum, and so need no force.
    pub(crate) fn is_complete(&self, set: &VoterSet) -> bool {
        self.contains_all(set) && self.count_by_id(set).is_quorate()
    }

    pub(crate) fn have_all_just_started(&self) -> bool {
        !self.iter().any(|member| member.has_had_quorum)
    }

    /// The members' files. If all have the same one, it comes once.
    pub(crate) fn files(&self) -> impl Iterator<Item = &'a Arc<VoterSet>> {
        let alike = self.0.chunk_by(|a, b| a.desired.file == b.desired.file);
        alike.map(|members| &members[0].desired.file)
    }

    /// The file that most members have.
    pub(crate) fn commonest_file(&self) -> Option<&'a Arc<VoterSet>> {
        let users = |file| self.iter().filter(|it| &it.desired.file == file).count();
        self.files().max_by_key(|file| users(*file))
    }

    /// The absent nodes that the file of a member lists.
    pub(crate) fn absent_listed(&self) -> BTreeSet<u32> {
        let listed = self.files().flat_map(|file| file.voters());
        let nodes = listed.map(|voter| voter.node);
        nodes.filter(|node| !self.contains(*node)).collect()
    }

    /// Counts as corosync does, whatever the members have stored.
    pub(crate) fn count_by_id(&self, set: &VoterSet) -> Verdict {
        self.count_with(set, self.device_vote(set))
    }

    /// The same with this vote of the device.
    pub(crate) fn count_with(&self, set: &VoterSet, device: DeviceVote) -> Verdict {
        let mut verdict = count(set, |voter| self.contains(voter.node), device);
        // When the tie-breaker node dies, an administrator forces the other half. The node must
        // not have quorum too if it then boots out of reach.
        if matches!(verdict.reason, Reason::TieWon { .. }) && self.have_all_just_started() {
            verdict.reason = Reason::JustStarted;
        }
        verdict
    }

    /// What the device of `set` adds to the members now.
    pub(crate) fn device_vote(&self, set: &VoterSet) -> DeviceVote {
        // Each member needs a grant of its own from the arbiters. One that still waits for it would
        // lose its lease.
        let is_awaited = |device: Device| device.arbiters != 0 && device.alive && !device.polled;
        let is_open = self.devices(set).any(is_awaited);
        self.vote_if(set, |device| device.alive && device.casts && !is_open)
    }

    /// What it would add if it voted for them.
    pub(crate) fn possible_device_vote(&self, set: &VoterSet) -> DeviceVote {
        self.vote_if(set, |device| device.registered)
    }

    fn vote_if(&self, set: &VoterSet, is_casting: impl Fn(&Device) -> bool) -> DeviceVote {
        let devices = self.devices(set).filter(is_casting);
        match devices.map(|device| device.master_wins).max() {
            None => DeviceVote::None,
            Some(false) => DeviceVote::Votes,
            Some(true) => DeviceVote::Master,
        }
    }

    /// What the members report of the device that `set` names.
    fn devices(&self, set: &VoterSet) -> impl Iterator<Item = Device> {
        let is_named = |device: &Device| {
            if mutant!(AnyArbiterVotes) {
                return true;
            }
            device.arbiters == set.rules().arbiters
        };
        self.iter().map(|member| member.device).filter(is_named)
    }
}
