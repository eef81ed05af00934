//! A client on one of the nodes, and the events that it has received.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use corosync_client::{
    Error, Guarantee,
    cpg::{Client, Event, GroupName, JOIN_INITIAL_TOTEM_CONF, Reason, RingId},
};

use super::DemoError;

/// A member of the demo's CPG group.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) node: u32,
    pub(super) client: Client,
    /// The nodes with a member in the group.
    pub(super) group: BTreeSet<u32>,
    /// The last ring that the client was notified of, and its nodes.
    pub(super) ring: Option<(RingId, Vec<u32>)>,
    /// The nodes whose members have left the group, with the reasons.
    pub(super) left: Vec<(u32, Reason)>,
    /// The messages delivered to the client in the current round.
    pub(super) seen: Delivered,
}

/// A summary of the delivered messages and their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Delivered {
    pub(super) messages: usize,
    pub(super) bytes: usize,
    /// Senders in order of delivery, from the first message on, each with its number of successive messages.
    runs: Vec<(u32, usize)>,
    order: DefaultHasher,
}

/// Number of runs that are printed.
const RUNS: usize = 2;

/// Maximum number of events taken in one call, so that other clients are not starved.
const DISPATCH_MAX: usize = 256;

impl Member {
    /// Joins the group on a node.
    pub(super) fn join(node: u32, client: Client) -> Result<Self, DemoError> {
        let group = GroupName::new(b"demo")
            .ok_or_else(|| DemoError::Wrong("no such group name".to_owned()))?;
        client
            .join_with(group, JOIN_INITIAL_TOTEM_CONF)
            .map_err(|error| DemoError::Client { node, error })?;
        let (group, seen) = (BTreeSet::new(), Delivered::default());
        Ok(Self {
            node,
            client,
            group,
            ring: None,
            left: Vec::new(),
            seen,
        })
    }

    /// Takes events that were delivered so far, at most [`DISPATCH_MAX`].
    pub(super) fn dispatch(&mut self) -> Result<(), DemoError> {
        for _ in 0..DISPATCH_MAX {
            match self.client.dispatch(Some(Duration::ZERO)) {
                Ok(Some(event)) => self.take(event),
                Ok(None) => return Ok(()),
                Err(error) => {
                    return Err(DemoError::Client {
                        node: self.node,
                        error,
                    });
                }
            }
        }
        Ok(())
    }

    /// Sends to the group. `false` if back-pressure delays the message: try again later.
    pub(super) fn send(&mut self, guarantee: Guarantee, message: &[u8]) -> Result<bool, DemoError> {
        match self.client.try_multicast(guarantee, message) {
            Ok(()) => Ok(true),
            Err(Error::WouldBlock) => Ok(false),
            Err(error) => Err(DemoError::Client {
                node: self.node,
                error,
            }),
        }
    }

    /// Whether its last ring has exactly these nodes.
    pub(super) fn is_in_ring_of(&self, nodes: &[u32]) -> bool {
        self.ring
            .as_ref()
            .is_some_and(|(_, members)| members == nodes)
    }

    /// Whether the group has members on exactly these nodes.
    pub(super) fn sees_group_of(&self, nodes: &[u32]) -> bool {
        self.group.iter().eq(nodes)
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Deliver {
                nodeid, message, ..
            } => self.seen.take(nodeid, &message),
            Event::ConfigurationChange { members, left, .. } => {
                self.group = members.iter().map(|member| member.nodeid).collect();
                self.left
                    .extend(left.iter().map(|gone| (gone.nodeid, gone.reason)));
            }
            Event::TotemConfigurationChange { ring, members } => self.ring = Some((ring, members)),
        }
    }
}

impl Delivered {
    fn take(&mut self, node: u32, message: &[u8]) {
        self.messages += 1;
        self.bytes += message.len();
        (node, message).hash(&mut self.order);
        // One run more than is printed, so that the count of the last printed run is complete.
        let full = self.runs.len() > RUNS;
        match self.runs.last_mut() {
            Some((sender, count)) if *sender == node => *count += 1,
            _ if full => {}
            _ => self.runs.push((node, 1)),
        }
    }

    /// Describes the first runs, for example `3 from node 1, 16 from node 2`.
    pub(super) fn runs(&self) -> String {
        let runs = self
            .runs
            .iter()
            .take(RUNS)
            .map(|(node, count)| format!("{count} from node {node}"));
        runs.collect::<Vec<_>>().join(", ")
    }

    /// A hash of all messages in their order. Two clients with equal hashes have received the same messages in the
    /// same order, except in the unlikely case of a collision.
    pub(super) fn order(&self) -> u64 {
        self.order.finish()
    }
}
