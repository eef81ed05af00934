//! The section "Quorum" of `docs/reference/guarantees.md`, as checks of the rings that could form.
//! They do their own arithmetic, and ask the daemons only for what they have stored and what they say.

use votes::{Change, Reason, VoteReport, VoteState, Voter, VoterSet, WaitForAll, explain};

use super::{Daemons, Site, ring};
use crate::machines::{Set, looks_like_new_cluster, members, without_state};

/// A ring that has just formed.
struct Probe {
    machines: Set,
    has_device: bool,
    has_had_quorum: bool,
    reports: Vec<VoteReport>,
    state: VoteState,
}

/// The error names a promise that some ring would break.
pub(super) fn check(model: &Daemons, site: &Site) -> Result<(), String> {
    let mut sides: Vec<Probe> = Vec::new();
    for (machines, has_device) in model.rings(site) {
        let probe = Probe::new(site, machines, has_device);
        model.coverage.note_ring(&probe.state);
        let fail = |promise| {
            format!(
                "{promise} (ring {machines:03b}, device: {has_device}, {:?})",
                probe.state.verdict().reason
            )
        };
        if !probe.state.verdict().is_quorate() {
            probe.may_lack_quorum().map_err(fail)?;
            continue;
        }
        probe.may_have_quorum().map_err(fail)?;
        if probe.is_new_cluster() {
            continue;
        }
        if sides.iter().any(|other| probe.is_rival_of(other)) {
            return Err(fail("at most one partition has quorum"));
        }
        sides.push(probe);
    }
    Ok(())
}

/// Whether nodes without state have `wait_for_all: 0`.
pub(super) fn waives_first_wait(ring: &[VoteReport]) -> bool {
    ring.iter()
        .all(|it| it.known.decided.is_none() && it.desired.wait_for_all == WaitForAll::Never)
}

impl Probe {
    fn new(site: &Site, machines: Set, has_device: bool) -> Self {
        let reports = ring::reports(site, machines);
        let mut state = VoteState::new(reports.clone());
        if has_device {
            let vote = ring::device_votes(&state);
            state.apply(reports[0].node, &vote).expect("a member");
        }
        Self {
            machines,
            has_device,
            has_had_quorum: members(machines).any(|it| site.hosts[it].has_had_quorum),
            reports,
            state,
        }
    }

    fn is_rival_of(&self, other: &Self) -> bool {
        let can_coexist =
            self.machines & other.machines == 0 && !(self.has_device && other.has_device);
        // With `two_node`, both nodes have quorum until one is fenced, but not after it has booted.
        let is_pair = [self, other]
            .iter()
            .any(|it| it.state.verdict().reason == Reason::TwoNode);
        can_coexist && !(is_pair && self.has_had_quorum && other.has_had_quorum)
    }

    fn is_new_cluster(&self) -> bool {
        waives_first_wait(&self.reports)
            || looks_like_new_cluster(&self.reports, &without_state(&self.reports))
    }

    fn may_have_quorum(&self) -> Result<(), &'static str> {
        let is_blank = self.stored().next().is_none();
        if is_blank && !waives_first_wait(&self.reports) && self.files().any(|it| !self.has_all(it))
        {
            return Err("3: all nodes of a new cluster must meet once");
        }
        let is_forced = self.reports.iter().any(|it| it.known.is_remembered);
        let gives_quorum = |file: &VoterSet| {
            self.has_majority(file)
                || file.rules().two_node
                || file.rules().master_wins && self.has_device
        };
        if !self.has_had_quorum && !is_forced && !self.files().any(gives_quorum) {
            return Err("4: nodes that have just started need quorum by their file");
        }
        Ok(())
    }

    fn may_lack_quorum(&self) -> Result<(), &'static str> {
        let may_wait = self.reports.iter().all(|it| {
            it.desired.wait_for_all == WaitForAll::Always && !self.has_all(&it.desired.file)
        });
        let is_plain = |set: &VoterSet| set.adjustment().is_none() && !set.rules().two_node;
        let has_voters = self.stored().next().is_some()
            && self
                .stored()
                .all(|set| is_plain(set) && self.has_majority(set));
        let may_start = self.has_had_quorum || self.files().any(|file| self.has_majority(file));
        if has_voters && may_start && !may_wait {
            return Err("1: a majority of the stored voters has quorum");
        }
        let file = &*self.reports[0].desired.file;
        // corosync follows an operator who raises the expected votes, too.
        let is_raised = self.state.known().is_remembered
            && self.stored().any(|set| {
                set.adjustment().is_some() && set.adjusted().expected() > file.expected()
            });
        let corosync_has_it =
            !is_raised && self.files().all(|it| it == file) && self.has_majority(file) && !may_wait;
        if corosync_has_it {
            self.names_way_out(file)
        } else {
            Ok(())
        }
    }

    fn names_way_out(&self, file: &VoterSet) -> Result<(), &'static str> {
        let obstacle = explain::waiting(&self.state, file).ok_or("the tool says why")?;
        let text = explain::with_remedy(&self.state, &obstacle);
        let voters = self.stored().chain([file]).flat_map(VoterSet::voters);
        let mut absent = voters.filter(|voter| self.state.member(voter.node).is_none());
        let is_named = absent.any(|voter| text.contains(&format!("node {}", voter.node)));
        if !is_named && !self.has_lost_deciding_disks() {
            return Err("quorum is withheld only for an absent node, which the tool names");
        }
        let value = text
            .rsplit_once("-e ")
            .and_then(|(_, rest)| rest.trim_end_matches('`').parse().ok());
        let command = Change::Expected(value.ok_or("5: the tool names a value for -e")?);
        match self.state.clone().apply(self.reports[0].node, &command) {
            Ok(verdict) if verdict.is_quorate() => Ok(()),
            _ => Err("5: one -e ends the wait"),
        }
    }

    /// The one state in which all nodes need force: reinstalled ones had quorum by themselves,
    /// although the file does not give it to them.
    fn has_lost_deciding_disks(&self) -> bool {
        let had_quorum = |set: &VoterSet| {
            let lost = set.voters().iter().filter(|voter| !self.has(voter));
            let votes: u32 = lost.map(|voter| voter.votes).sum();
            2 * votes + u32::from(set.rules().tie_breaker.is_some()) > set.total()
        };
        let file = &self.reports[0].desired.file;
        self.stored()
            .any(|set| had_quorum(&set.adjusted()) && !has_same_votes(&set.adjusted(), file))
    }

    fn files(&self) -> impl Iterator<Item = &VoterSet> {
        self.reports.iter().map(|member| &*member.desired.file)
    }

    /// Each voter set that some member knows, even a replaced one.
    fn stored(&self) -> impl Iterator<Item = &VoterSet> {
        self.reports
            .iter()
            .flat_map(|it| it.known.sets())
            .map(|set| &**set)
    }

    fn has(&self, voter: &Voter) -> bool {
        self.reports
            .iter()
            .any(|it| Some(it.machine) == voter.machine)
    }

    fn has_all(&self, file: &VoterSet) -> bool {
        file.voters()
            .iter()
            .all(|voter| self.state.member(voter.node).is_some())
    }

    /// A file knows node ids, and a stored voter set knows machines.
    fn has_majority(&self, set: &VoterSet) -> bool {
        let is_present = |voter: &&Voter| {
            self.has(voter) || set.is_file() && self.state.member(voter.node).is_some()
        };
        let votes: u32 = set
            .voters()
            .iter()
            .filter(is_present)
            .map(|it| it.votes)
            .sum();
        let device = if self.has_device {
            set.rules().device_votes
        } else {
            0
        };
        votes > 0 && 2 * (votes + device) > set.expected()
    }
}

fn has_same_votes(set: &VoterSet, file: &VoterSet) -> bool {
    let votes = |voter: &Voter| (voter.node, voter.votes);
    set.rules() == file.rules()
        && set
            .voters()
            .iter()
            .map(votes)
            .eq(file.voters().iter().map(votes))
}
