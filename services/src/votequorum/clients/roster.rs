//! Every node that was ever a member, as votequorum reports it to clients.

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::votequorum::{Info, InfoFlags, Node as NodeEntry, NodeState};

use votes::{Device, NodeVotes, VoteReport};

use crate::{node::view::QuorumView, votequorum::device::QuorumDevice};

/// The last known state of each node. Entries are never removed: a lost node is reported as dead.
#[derive(Debug, Default)]
pub(in crate::votequorum) struct Roster {
    seen: BTreeMap<u32, SeenNode>,
}

#[derive(Debug)]
struct SeenNode {
    state: NodeState,
    report: VoteReport,
}

impl Roster {
    /// Records the state of each member; it is still reported when the member is gone.
    pub(in crate::votequorum) fn record_members(&mut self, node: &NodeVotes) {
        for seen in self.seen.values_mut() {
            seen.state = NodeState::Dead;
        }
        for report in node.members().iter().cloned() {
            let state = if report.leaving {
                NodeState::Leaving
            } else {
                NodeState::Member
            };
            self.seen.insert(report.node, SeenNode { state, report });
        }
    }

    /// All nodes ever seen, and the device if one is registered here.
    pub(in crate::votequorum) fn entries(&self, device: &QuorumDevice) -> Arc<[NodeEntry]> {
        let node = |seen: &SeenNode| NodeEntry {
            nodeid: seen.report.node,
            state: seen.state,
        };
        let alive = device.state().alive;
        let state = if alive {
            NodeState::Member
        } else {
            NodeState::Dead
        };
        let device = device.name().map(|_| NodeEntry { nodeid: 0, state });
        self.seen.values().map(node).chain(device).collect()
    }

    /// The reply to `votequorum_getinfo`. `nodeid` 0 means this node.
    pub(in crate::votequorum) fn info(
        &self,
        nodeid: u32,
        node: &NodeVotes,
        local_device: &QuorumDevice,
        view: &QuorumView,
    ) -> Option<Info> {
        let this = node.own().node;
        let nodeid = if nodeid == 0 { this } else { nodeid };
        let (state, vote_report) = match self.seen.get(&nodeid) {
            Some(seen) => (seen.state, &seen.report),
            // Before its first ring, a node knows its own votes only, and counts none as present.
            None if nodeid == this => (NodeState::Dead, node.own()),
            None => return None,
        };
        let verdict = node.count();
        let device = match state {
            NodeState::Dead => Device::default(),
            // A client on this node sees the effect of its calls immediately, not only when the
            // ring has delivered them.
            _ if nodeid == this => local_device.state(),
            _ => vote_report.device,
        };
        let settings = node.settings();
        let voter_set = node.voter_set();
        let flags = InfoFlags::default()
            .with(InfoFlags::TWO_NODE, voter_set.rules().two_node)
            .with(InfoFlags::QUORATE, view.is_quorate)
            .with(
                InfoFlags::WAIT_FOR_ALL,
                node.own().desired.wait_for_all == votes::WaitForAll::Always,
            )
            .with(
                InfoFlags::LAST_MAN_STANDING,
                settings.last_man_standing.is_some(),
            )
            .with(
                InfoFlags::AUTO_TIE_BREAKER,
                voter_set.rules().tie_breaker.is_some(),
            )
            .with(
                InfoFlags::ALLOW_DOWNSCALE,
                settings.downscale_floor.is_some(),
            )
            .with(InfoFlags::QDEVICE_REGISTERED, device.registered)
            .with(InfoFlags::QDEVICE_ALIVE, device.alive)
            .with(InfoFlags::QDEVICE_CAST_VOTE, device.casts)
            .with(InfoFlags::QDEVICE_MASTER_WINS, device.master_wins);
        // With ffsplit, corosync-qdevice exits unless each listed node and the device have one
        // vote. So a node or device whose votes do not count at the moment is reported with those
        // of the file.
        let voter = voter_set.voter(nodeid).or(settings.voter_set.voter(nodeid));
        let listed = voter
            .or(vote_report.desired.file.voter(nodeid))
            .map_or(0, |voter| voter.votes);
        let counted = node.counted_set();
        let adjusted = counted
            .voter(nodeid)
            .map(|voter| voter.votes)
            .filter(|votes| *votes > 0);
        // If its votes do not count, those that an operator has set go before those of the file.
        let votes = adjusted.or(vote_report.given_votes).unwrap_or(listed);
        let listed_device_votes = settings
            .device
            .map(|device| match device.server {
                // Beside a single node, the device has no vote. It would exit if it were told so,
                // and be missing when the cluster grows.
                Some(server) if server.needs_half => device.votes.max(1),
                _ => device.votes,
            })
            .filter(|votes| *votes > 0);
        Some(Info {
            nodeid,
            state,
            votes,
            expected_votes: counted.expected(),
            highest_expected: verdict.expected,
            total_votes: verdict.total,
            quorum: verdict.quorum,
            flags,
            qdevice_votes: listed_device_votes.unwrap_or(voter_set.rules().device_votes),
            qdevice_name: local_device.shared_name().cloned(),
        })
    }
}
