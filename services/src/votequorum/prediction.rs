//! Answers `corosyncctl quorum what-if` and `explain`.
//!
//! Nothing here counts votes. It gives the rule the reports that a real sync would bring, so that
//! a prediction cannot disagree with the daemon.

use std::{collections::BTreeSet, time::Duration};

use api::{Error, ErrorKind, PartitionVerdict, QuorumPrediction, QuorumScenario};
use votes::{
    Change, ClusterId, DiskId, Machine, NodeVotes, StoredVotes, Verdict, VoteHistory, VoteReport,
    VoteState, evaluate,
};

/// A copy of one node's votes, so that predictions take no time from its main loop.
#[derive(Clone, Debug)]
pub struct QuorumPredictor(pub(crate) NodeVotes);

impl QuorumPredictor {
    /// Runs the rule for both partitions, and at most once more for each absent node.
    ///
    /// # Errors
    /// The scenario names an unknown node, or leaves none.
    pub fn predict(&self, scenario: &QuorumScenario) -> Result<QuorumPrediction, Error> {
        let members = self.members();
        let mut absent = self.nodes();
        if let Some(node) = scenario
            .lost
            .union(&scenario.back)
            .find(|it| !absent.contains(it))
        {
            let text = format!("node {node} is neither listed nor a voter");
            return Err(Error::new(ErrorKind::BadRequest, text));
        }
        absent.retain(|node| members.iter().all(|member| member.node != *node));
        let (lost, mut rest): (Vec<_>, Vec<_>) = members
            .into_iter()
            .partition(|it| scenario.lost.contains(&it.node));
        rest.extend(
            absent
                .intersection(&scenario.back)
                .map(|node| self.started(*node)),
        );
        if rest.is_empty() {
            return Err(Error::new(ErrorKind::Refused, "no node would remain"));
        }
        if let Some(casts) = scenario.device {
            rest = self.with_device(rest, casts);
        }
        // The device votes for one side at most. The lost nodes keep its vote only if the rest has
        // none, for example because the arbiters know that it has not caught up.
        let is_left = scenario.device.is_none() && rest.iter().all(|it| !it.device.casts);
        let lost = if is_left {
            lost
        } else {
            self.with_device(lost, false)
        };
        // Without a change, no new ring forms, so the present verdict is the answer.
        let verdict = if *scenario == QuorumScenario::default() {
            self.0.count()
        } else {
            settled(&rest)
        };
        let would_help =
            |reports: &[VoteReport]| !verdict.is_quorate() && evaluate(reports).is_quorate();
        let would_suffice = absent
            .difference(&scenario.back)
            .copied()
            .filter(|node| would_help(&[&rest[..], &[self.started(*node)]].concat()))
            .collect();
        Ok(QuorumPrediction {
            rest: describe(&rest, verdict),
            lost: (!lost.is_empty()).then(|| describe(&lost, settled(&lost))),
            would_suffice,
            device_would_suffice: would_help(&self.with_device(rest, true)),
        })
    }

    /// What the members would report in the next sync. They all know the same voter sets.
    fn members(&self) -> Vec<VoteReport> {
        let own = self.0.own();
        let report = |member: &VoteReport| VoteReport {
            known: own.known.clone(),
            ..member.clone()
        };
        match self.0.members() {
            [] => vec![own.clone()],
            members => members.iter().map(report).collect(),
        }
    }

    /// The members, the voters, and the nodes that a file lists.
    fn nodes(&self) -> BTreeSet<u32> {
        let members = self.0.members();
        let files = members.iter().map(|member| &member.desired.file);
        let sets = files
            .chain([&self.0.settings().voter_set])
            .chain(self.0.own().known.sets());
        let voters = sets.flat_map(|set| set.voters()).map(|voter| voter.node);
        voters.chain(members.iter().map(|it| it.node)).collect()
    }

    /// The report of an absent node after its start.
    fn started(&self, node: u32) -> VoteReport {
        let mut settings = self.0.settings().clone();
        settings.node = node;
        let mut sets = self.0.own().known.sets().rev();
        let Some(machine) = sets.find_map(|set| set.voter(node)?.machine) else {
            // It has never joined. Real ids are random or hashes, so these match no voter.
            let machine = Machine {
                disk: DiskId(!u64::from(node)),
                address: node,
            };
            return NodeVotes::new(settings, VoteHistory::FirstStart, machine).vote_report();
        };
        // Its record cannot be read from here. Assume that it equals ours, and that the node has
        // missed any force. The cluster id and the lease do not affect a report.
        let record = StoredVotes {
            disk: machine.disk,
            forced: None,
            ..self.0.stored_votes(ClusterId::default(), Duration::ZERO)
        };
        NodeVotes::new(settings, VoteHistory::Stored(record), machine).vote_report()
    }

    /// The reports after the quorum device has voted for these nodes, or has refused to.
    fn with_device(&self, mut reports: Vec<VoteReport>, casts: bool) -> Vec<VoteReport> {
        for VoteReport { device, .. } in &mut reports {
            // The scenario assumes a working device, and only the voter set's arbiters count.
            if casts && !device.registered {
                device.registered = true;
                device.arbiters = self.0.voter_set().rules().arbiters;
            }
            device.alive |= casts;
            device.polled = true;
            device.casts = casts;
        }
        reports
    }
}

/// The verdict of a new ring, after its members have stored the voter set that it proposes.
fn settled(reports: &[VoteReport]) -> Verdict {
    let mut state = VoteState::new(reports.to_vec());
    if let Some(stored) = state.proposal().cloned().map(Change::Stored) {
        for report in reports {
            state.apply(report.node, &stored).expect("it is a member");
        }
    }
    state.verdict()
}

fn describe(reports: &[VoteReport], verdict: Verdict) -> PartitionVerdict {
    let mut members: Vec<u32> = reports.iter().map(|report| report.node).collect();
    members.sort_unstable();
    PartitionVerdict {
        members,
        quorate: verdict.is_quorate(),
        total: verdict.total,
        expected: verdict.expected,
        needed: verdict.quorum,
        cause: verdict.reason.cause(),
        reason: verdict.reason.to_string(),
        device_decides: verdict.device_decides,
    }
}
