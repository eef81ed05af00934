//! Every node that was ever a member, as votequorum reports it to clients.

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::votequorum::{DeviceName, Info, InfoFlags, Node as NodeEntry, NodeState};
use protocol::NodeId;
use votes::{Device, NodeVotes, Verdict, VoteReport};

use super::device::LocalDevice;

/// The last known state of each node. Entries are never removed: a lost node is reported as dead.
#[derive(Debug)]
pub(super) struct Roster {
    this: NodeId,
    seen: BTreeMap<u32, (NodeState, VoteReport)>,
    /// The quorum devices that the members have registered.
    names: BTreeMap<NodeId, DeviceName>,
}

impl Roster {
    pub(super) fn new(this: NodeId) -> Self {
        Self {
            this,
            seen: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }

    /// Records the state of each member; it is still reported when the member is gone.
    pub(super) fn record_members(&mut self, node: &NodeVotes) {
        for (state, _) in self.seen.values_mut() {
            *state = NodeState::Dead;
        }
        let members = node
            .vote_state()
            .map_or(&[][..], |vote_state| vote_state.members());
        for vote_report in members {
            let state = if vote_report.leaving {
                NodeState::Leaving
            } else {
                NodeState::Member
            };
            self.seen
                .insert(vote_report.node, (state, vote_report.clone()));
        }
    }

    /// Replaces the registered devices with those that the members reported in a sync.
    pub(super) fn set_devices(&mut self, names: impl Iterator<Item = (NodeId, DeviceName)>) {
        self.names = names.collect();
    }

    /// Registers the device of `sender`. `false`: another node has registered a different one.
    pub(super) fn register_device(&mut self, sender: NodeId, name: &DeviceName) -> bool {
        let taken = self
            .names
            .iter()
            .any(|(node, known)| *node != sender && known != name);
        if !taken {
            self.names.insert(sender, name.clone());
        }
        !taken
    }

    pub(super) fn unregister_own_device(&mut self) {
        self.names.remove(&self.this);
    }

    /// All nodes ever seen, and the device if one is registered here.
    pub(super) fn entries(&self, device: &LocalDevice) -> Arc<[NodeEntry]> {
        let node = |(nodeid, (state, _)): (&u32, &(NodeState, VoteReport))| NodeEntry {
            nodeid: *nodeid,
            state: *state,
        };
        let alive = device.state().alive;
        let state = if alive {
            NodeState::Member
        } else {
            NodeState::Dead
        };
        let device = device.name().map(|_| NodeEntry { nodeid: 0, state });
        self.seen.iter().map(node).chain(device).collect()
    }

    /// The reply to `votequorum_getinfo`. `nodeid` 0 means this node.
    pub(super) fn info(
        &self,
        nodeid: u32,
        node: &NodeVotes,
        local_device: &LocalDevice,
        is_quorate: bool,
    ) -> Option<Info> {
        let nodeid = if nodeid == 0 { self.this.get() } else { nodeid };
        let (state, vote_report) = match self.seen.get(&nodeid) {
            Some((state, vote_report)) => (*state, vote_report),
            // Before its first ring, a node knows its own votes only, and counts none as present.
            None if nodeid == self.this.get() => (NodeState::Dead, node.own()),
            None => return None,
        };
        let verdict = match node.vote_state() {
            Some(vote_state) => vote_state.verdict(),
            None => Verdict {
                total: 0,
                ..votes::evaluate(std::slice::from_ref(node.own()))
            },
        };
        let device = match state {
            NodeState::Dead => Device::default(),
            // A client on this node sees the effect of its calls immediately, not only when the ring has delivered them.
            _ if nodeid == self.this.get() => local_device.state(),
            _ => vote_report.device,
        };
        let (settings, voter_set) = (node.settings(), node.voter_set());
        let flags = InfoFlags::default()
            .with(InfoFlags::TWO_NODE, voter_set.rules().two_node)
            .with(InfoFlags::QUORATE, is_quorate)
            .with(InfoFlags::WAIT_FOR_ALL, settings.wait_for_all)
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
        // With ffsplit, corosync-qdevice exits unless each listed node and the device have one vote. So a node or device whose
        // votes do not count at the moment is reported with those of the file.
        let seat = voter_set.seat(nodeid).or(settings.voter_set.seat(nodeid));
        let votes = seat
            .or(vote_report.wish.file.seat(nodeid))
            .map_or(0, |seat| seat.votes);
        let listed_device_votes = settings
            .device
            .map(|device| device.votes)
            .filter(|votes| *votes > 0);
        let name = if nodeid == self.this.get() {
            local_device.name()
        } else {
            NodeId::new(nodeid).and_then(|id| self.names.get(&id))
        };
        Some(Info {
            nodeid,
            state,
            votes,
            expected_votes: voter_set.expected(),
            highest_expected: verdict.expected,
            total_votes: verdict.total,
            quorum: verdict.quorum,
            flags,
            qdevice_votes: listed_device_votes.unwrap_or(voter_set.rules().device_votes),
            qdevice_name: name.cloned(),
        })
    }
}
