//! Rings without services, on a network whose faults are defined for each frame: the scenarios of
//! ordering, safe delivery and the accelerated ring.

mod acceleration;
mod exact;
mod flow;
mod hostile;
mod interactive;
mod large;
mod networks;
mod receipts;
mod repair;
mod safe;
mod stale;
mod token;

use std::time::Duration;

use protocol::ring::Guarantee;
use sim::rings::Rings;

/// Every node sends `count` messages of 100 bytes.
fn each_sends(rings: &mut Rings, count: usize, guarantee: Guarantee) {
    for _ in 0..count {
        for node in rings.running() {
            rings.send(node, 100, guarantee);
        }
    }
}

/// For `duration`, keeps the senders' queues filled with messages that need a frame each.
fn saturate(rings: &mut Rings, senders: &[u32], duration: Duration) {
    let end = rings.now() + duration;
    while rings.now() < end {
        for &sender in senders {
            while rings.queued_bytes(sender) < QUEUE_BYTES {
                rings.send(sender, FRAME_BYTES, Guarantee::Agreed);
            }
        }
        rings.run_for(Duration::from_millis(1));
    }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A message that fills a frame: two of them do not fit.
const FRAME_BYTES: usize = 1200;
/// More than a node can send in a millisecond, in bytes.
const QUEUE_BYTES: usize = 400_000;
