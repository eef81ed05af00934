//! Compares what the tools of the two clusters show.

use std::fmt;

use super::{
    file::{File, Hosts, letters},
    status::Status,
};

/// A way in which our daemon breaks the guarantee, or ends worse than corosync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Symptom {
    /// Clients have had quorum on two sides, and no exception applies.
    SplitBrain,
    /// An edit or a reload, applied or refused, has ended quorum.
    ReloadCostsQuorum,
    /// A partition has quorum where the rules give none.
    WrongQuorum,
    /// The rules promise quorum, or corosync gives it and no rule withholds it.
    NoQuorum,
    /// All listed nodes are members, and have fewer votes than with corosync.
    FewerVotes,
    /// The votes in the rows of `corosync-quorumtool` are not those that count.
    FalseRows,
    /// A command fails that corosync accepts.
    Refused,
    /// Quorum or votes are rightly withheld, but the tool names no `corosync-quorumtool -e N`.
    NoWayOut,
    /// The line `Waiting:` names no absent node.
    NamesNobody,
    /// That command does not help.
    ForceFails,
    /// The runbook needs force more often than it may.
    NeedsForce,
    /// Quorum comes later than with corosync, in a `timed` round.
    LateQuorum,
    /// A daemon ends by itself.
    Crash,
    /// A daemon hangs, a ring does not form, or its members disagree about quorum.
    Unsettled,
}

/// One partition, in both clusters.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) members: Hosts,
    /// The file of the first member.
    pub(super) file: File,
    pub(super) ours: Status,
    pub(super) theirs: Status,
}

/// The gravest difference from corosync, and a partition that has it.
pub(super) fn worst(partitions: &[Partition]) -> Option<(Symptom, &Partition)> {
    let ours = partitions.iter().filter(|it| it.ours.is_quorate).count();
    let theirs = partitions.iter().filter(|it| it.theirs.is_quorate).count();
    let find = |symptom, has_it: fn(&Partition) -> bool| {
        Some((symptom, partitions.iter().find(|it| has_it(it))?))
    };
    // Which partition has quorum may differ, because qnetd can vote for the first one that asks.
    if ours == 0 && theirs > 0 {
        return find(Symptom::NoQuorum, |it| it.theirs.is_quorate);
    }
    find(Symptom::FewerVotes, Partition::lacks_votes)
        .or_else(|| find(Symptom::NoWayOut, Partition::yields_silently))
        .or_else(|| {
            find(Symptom::FalseRows, |it| {
                it.theirs.adds_up() && !it.ours.adds_up()
            })
        })
}

impl Partition {
    pub(super) fn first(&self) -> crate::NodeNumber {
        *self.members.first().expect("a partition has a member")
    }

    /// Whether it leaves quorum to another partition, unlike corosync, and does not say why.
    fn yields_silently(&self) -> bool {
        self.is_withheld() && !self.file.has_device() && self.ours.waiting.is_none()
    }

    pub(super) fn is_withheld(&self) -> bool {
        self.theirs.is_quorate && !self.ours.is_quorate
    }

    fn lacks_votes(&self) -> bool {
        self.members == self.file.hosts() && self.ours.total < self.theirs.total
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = letters(&self.members);
        write!(f, "{members}: corosync {}; ours {}", self.theirs, self.ours)
    }
}
