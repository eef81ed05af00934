//! Judges the order of the waiters for one lock, from the queues that the nodes list.
//!
//! A claim *precedes* another one if it was listed before the other one was sent.

use std::collections::BTreeMap;

/// A claim in a list.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueuedClaim {
    /// The node of its client.
    pub node: u32,
    /// Tells the clients of a node apart.
    pub client: u64,
    /// When the client has sent it.
    pub sent: u64,
}

impl QueuedClaim {
    /// The value with which a client must claim the lock.
    pub fn value(client: u64, sent: u64) -> String {
        format!("{client} {sent}")
    }

    /// `None`: the claim has no such [value](Self::value).
    pub fn parse(node: u32, value: &str) -> Option<Self> {
        let (client, sent) = value.split_once(' ')?;
        Some(Self {
            node,
            client: client.parse().ok()?,
            sent: sent.parse().ok()?,
        })
    }
}

/// What the nodes have listed so far.
#[derive(Debug, Default)]
pub struct WaiterOrder {
    /// How far the nodes' clocks differ at most. `None`: by any amount, so that only the lists of a
    /// claim's own node show what precedes it.
    pub clock_error: Option<u64>,
    /// How often two waiters were listed of which one precedes the other.
    pub pairs: u64,
    /// When each node has first listed each claim.
    listed: BTreeMap<u32, BTreeMap<QueuedClaim, u64>>,
}

impl WaiterOrder {
    /// A node has listed these waiters, at `time` or before.
    ///
    /// # Errors
    /// One is ahead of another one that precedes it.
    pub fn observe(&mut self, node: u32, time: u64, waiters: &[QueuedClaim]) -> Result<(), String> {
        for (place, behind) in waiters.iter().enumerate() {
            self.listed
                .entry(node)
                .or_default()
                .entry(*behind)
                .or_insert(time);
            for ahead in &waiters[..place] {
                if self.precedes(behind, ahead) {
                    return Err(format!(
                        "waiters out of order on node {node}: {ahead:?} is ahead of {behind:?}"
                    ));
                }
                self.pairs += u64::from(self.precedes(ahead, behind));
            }
        }
        Ok(())
    }

    /// The daemon of a node has restarted, and knows nothing of what it has listed.
    pub fn forget(&mut self, node: u32) {
        self.listed.remove(&node);
    }

    fn precedes(&self, first: &QueuedClaim, second: &QueuedClaim) -> bool {
        self.listed.iter().any(|(node, times)| {
            let error = if *node == second.node {
                Some(0)
            } else {
                self.clock_error
            };
            times
                .get(first)
                .zip(error)
                .is_some_and(|(listed, error)| listed + error < second.sent)
        })
    }
}
