//! The keys that votequorum publishes in cmap.

use ipc::message::cmap::{Key, Value};
use protocol::NodeId;
use votes::NodeVotes;

use super::{device::LocalDevice, holders::LeaseHolders, wait_report::WaitReport};
use crate::cmap::{Map, well_known::QUORUM_PENDING};

/// The state that the keys show.
pub(super) struct QuorumKeys<'a> {
    pub(super) this: NodeId,
    pub(super) node: &'a NodeVotes,
    pub(super) device: &'a LocalDevice,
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
    /// Why a verdict is not announced yet; empty if it is.
    fn pending(&self) -> String {
        if !self.is_decided && self.node.vote_state().is_some() {
            return "the quorum device has not voted for these members yet".to_owned();
        }
        let Some(holders) = self.delayed_by else { return String::new() };
        let nodes: Vec<String> = holders.nodes().map(|node| node.to_string()).collect();
        format!("the leases of lost nodes have not expired yet: {}", nodes.join(" "))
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
        const VOTER_SETS: Key = Key::constant("runtime.quorum.voter_sets");
        const WITHOUT_VOTE: Key = Key::constant("runtime.quorum.without_vote");
        const OBSTACLE: Key = Key::constant("runtime.quorum.waiting");
        const CHANGING: Key = Key::constant("runtime.quorum.changing");

        let settings = self.node.settings();
        map.set(THIS_NODE, self.this.get());
        map.set(TWO_NODE, u8::from(self.node.voter_set().rules().two_node));
        if settings.expected_votes_tracking {
            map.set(TRACKED, self.node.expected_max());
        }
        map.set(FLOOR, settings.downscale_floor.unwrap_or(settings.voter_set.expected()));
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
            let sets: Vec<String> = tally.sets().iter().map(ToString::to_string).collect();
            // Clients cannot read a longer value. Tools then count by the node list.
            map.set(
                VOTER_SETS,
                Some(sets.join("\n")).filter(|text| text.len() < Value::BYTES_MAX).unwrap_or_default(),
            );
            map.set(
                WITHOUT_VOTE,
                tally.without_vote().iter().map(u32::to_string).collect::<Vec<_>>().join(" "),
            );
        }
        map.set(OBSTACLE, self.wait.reported().map(ToString::to_string).unwrap_or_default());
        map.set(CHANGING, u8::from(self.wait.poll_timeout().is_some()));
        map.set(QUORUM_PENDING, self.pending().as_str());
    }
}
