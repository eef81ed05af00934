//! What votequorum publishes in cmap and in the admin API.

use api::{Device, NodeState, Quorum, QuorumOption, Wait};
use ipc::message::cmap::Key;
use protocol::{Instant, NodeId};
use votes::{NodeVotes, Verdict, VoteState};

use super::{
    arbiters::Arbiters, device::LocalDevice, holders::LeaseHolders, wait_report::WaitReport,
};
use crate::{
    cmap::{Map, well_known::QUORUM_PENDING},
    event::{self, milliseconds},
};

/// The state that the keys show.
pub(super) struct QuorumKeys<'a> {
    pub(super) this: NodeId,
    pub(super) node: &'a NodeVotes,
    pub(super) device: &'a LocalDevice,
    pub(super) arbiters: Option<&'a Arbiters>,
    /// Ascending.
    pub(super) members: &'a [u32],
    /// Clients were told that there is quorum.
    pub(super) is_quorate: bool,
    /// The current votes have a verdict.
    pub(super) is_decided: bool,
    pub(super) wait: &'a WaitReport,
    /// The lost nodes whose leases delay the verdict, if it is delayed.
    pub(super) delayed_by: Option<&'a LeaseHolders>,
}

impl QuorumKeys<'_> {
    /// Why a verdict is not announced yet.
    fn pending(&self, now: Instant) -> Option<Wait> {
        if !self.is_decided && self.node.vote_state().is_some() {
            return Some(Wait::Device);
        }
        let holders = self.delayed_by?;
        let wait_ms = holders
            .expire_at(now)
            .map_or(0, |until| milliseconds(until.since(now)));
        Some(Wait::Leases {
            nodes: holders.nodes().map(NodeId::get).collect(),
            wait_ms,
        })
    }

    pub(super) fn describe(&self, now: Instant, state: &mut NodeState) {
        let (settings, voter_set, vote_state) = (
            self.node.settings(),
            self.node.voter_set(),
            self.node.vote_state(),
        );
        // The later one counts.
        for seat in settings.voter_set.seats().iter().chain(voter_set.seats()) {
            state.nodes.entry(seat.node).or_default().votes = seat.votes;
        }
        for member in vote_state.map_or(&[][..], VoteState::members) {
            state.nodes.entry(member.node).or_default().has_device_vote =
                member.device.alive && member.device.casts;
        }
        state.ring.waits_for = state.ring.waits_for.take().or_else(|| self.pending(now));

        let (tally, verdict) = (
            vote_state.map(VoteState::tally),
            vote_state.map(VoteState::verdict),
        );
        // Before its first ring, a node counts no vote as present.
        let Verdict {
            total,
            expected,
            quorum: needed,
            ..
        } = verdict.unwrap_or_else(|| Verdict {
            total: 0,
            ..votes::evaluate(std::slice::from_ref(self.node.own()))
        });
        let is_decisive = |node: &u32| {
            let tally = tally
                .as_ref()
                .filter(|_| verdict.is_some_and(|verdict| verdict.is_quorate()));
            tally.is_some_and(|tally| {
                !tally
                    .only(|member| member.node != *node)
                    .verdict()
                    .is_quorate()
            })
        };
        let options = [
            (QuorumOption::TwoNode, voter_set.rules().two_node),
            (QuorumOption::WaitForAll, settings.wait_for_all),
            (
                QuorumOption::LastManStanding,
                settings.last_man_standing.is_some(),
            ),
            (
                QuorumOption::AutoTieBreaker,
                voter_set.rules().tie_breaker.is_some(),
            ),
            (
                QuorumOption::AllowDownscale,
                settings.downscale_floor.is_some(),
            ),
        ];
        let device = self.device.state();
        let listed_votes = settings
            .device
            .map(|device| device.votes)
            .filter(|votes| *votes > 0);
        state.quorum = Some(Quorum {
            total,
            expected,
            needed,
            cause: verdict.map(|verdict| event::verdict(verdict.reason)),
            reason: verdict.map(|verdict| verdict.reason.to_string()),
            decisive: state
                .ring
                .members
                .iter()
                .copied()
                .filter(is_decisive)
                .collect(),
            voter_sets: tally
                .iter()
                .flat_map(votes::Tally::sets)
                .map(ToString::to_string)
                .collect(),
            forced: voter_set.version.forced,
            without_vote: tally.iter().flat_map(votes::Tally::without_vote).collect(),
            is_changing: self.wait.poll_timeout().is_some(),
            obstacle: self.wait.reported().map(ToString::to_string),
            options: options
                .into_iter()
                .filter_map(|(option, is_set)| is_set.then_some(option))
                .collect(),
            device: (settings.device.is_some() || device.registered).then(|| Device {
                model: settings.device.map(|_| String::new()),
                name: self.device.name().map(ToString::to_string),
                votes: listed_votes.unwrap_or(voter_set.rules().device_votes),
                is_alive: device.alive,
                casts_vote: device.alive && device.casts,
                master_wins: device.master_wins,
                arbiters: self
                    .arbiters
                    .map_or_else(Vec::new, |arbiters| arbiters.describe(now)),
            }),
        });
    }

    /// Updates the keys in `runtime.votequorum`, which corosync has, too, and in `runtime.quorum`, which explain the
    /// verdict.
    pub(super) fn write(&self, map: &mut Map) {
        const THIS_NODE: Key = Key::constant("runtime.votequorum.this_node_id");
        const TWO_NODE: Key = Key::constant("runtime.votequorum.two_node");
        const FLOOR: Key = Key::constant("runtime.votequorum.ev_barrier");
        const TRACKED: Key = Key::constant("runtime.votequorum.ev_tracking_barrier");
        const LOWEST: Key = Key::constant("runtime.votequorum.lowest_node_id");
        const HIGHEST: Key = Key::constant("runtime.votequorum.highest_node_id");
        const WAITING: Key = Key::constant("runtime.votequorum.wait_for_all_status");
        const DEVICE_ALLOWED: Key = Key::constant("runtime.votequorum.qdevice_can_operate");
        const DEVICE_MASTER: Key = Key::constant("runtime.votequorum.qdevice_master_wins");
        const QUORATE: Key = Key::constant("runtime.quorum.quorate");
        const REASON: Key = Key::constant("runtime.quorum.reason");
        const MISSING: Key = Key::constant("runtime.quorum.missing_votes");
        const WITHOUT_VOTE: Key = Key::constant("runtime.quorum.without_vote");
        const OBSTACLE: Key = Key::constant("runtime.quorum.waiting");
        const CHANGING: Key = Key::constant("runtime.quorum.changing");

        let settings = self.node.settings();
        map.set(THIS_NODE, self.this.get());
        map.set(TWO_NODE, u8::from(self.node.voter_set().rules().two_node));
        if settings.expected_votes_tracking {
            map.set(TRACKED, self.node.expected_max());
        }
        map.set(
            FLOOR,
            settings
                .downscale_floor
                .unwrap_or(settings.voter_set.expected()),
        );
        if let (Some(lowest), Some(highest)) = (self.members.first(), self.members.last()) {
            map.set(LOWEST, *lowest);
            map.set(HIGHEST, *highest);
        }
        if settings.wait_for_all {
            map.set(WAITING, u8::from(self.node.own().is_waiting));
        }
        // A configuration in which a device is not allowed is refused.
        if settings.device.is_some() {
            map.set(DEVICE_ALLOWED, 1_u8);
        }
        if self.device.name().is_some() {
            map.set(DEVICE_MASTER, u8::from(self.device.state().master_wins));
        }
        map.set(QUORATE, u8::from(self.is_quorate));
        if let Some(vote_state) = self.node.vote_state() {
            let verdict = vote_state.verdict();
            map.set(REASON, verdict.reason.to_string().as_str());
            map.set(MISSING, verdict.quorum.saturating_sub(verdict.total));
            let tally = vote_state.tally();
            map.set(
                WITHOUT_VOTE,
                tally
                    .without_vote()
                    .iter()
                    .map(u32::to_string)
                    .collect::<Vec<_>>()
                    .join(" "),
            );
        }
        map.set(
            OBSTACLE,
            self.wait
                .reported()
                .map(ToString::to_string)
                .unwrap_or_default(),
        );
        map.set(CHANGING, u8::from(self.wait.poll_timeout().is_some()));
        map.set(
            QUORUM_PENDING,
            self.pending(Instant::ZERO)
                .map(|wait| wait.to_string())
                .unwrap_or_default(),
        );
    }
}
