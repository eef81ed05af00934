//! Settings, frames and shortcuts for tests. The shortcuts set up states that would take days to
//! reach through the protocol.

use std::time::Duration;

use super::{Guarantee, Ring, RingSettings, State, common::Common, order::sort_queue::SortQueue};
use crate::{
    identity::{Member, NodeId},
    ring_id::{RingId, RingSeq},
    time::Instant,
    wire::{Entry, Join, Marks, ReachRow, ReachTable, RegularHead, Seq},
};

/// The settings of a node with this many peers.
pub fn settings(node: u32, peers: usize) -> RingSettings {
    RingSettings {
        node: NodeId::new(node).expect("node ids start at one"),
        token_timeout: Duration::from_millis(1000),
        stall_timeout: Duration::ZERO,
        token_retransmit: Duration::from_millis(238),
        token_hold: Duration::from_millis(180),
        join: Duration::from_millis(50),
        consensus: Duration::from_millis(1200),
        merge: Duration::from_millis(200),
        listen: Duration::from_millis(300),
        window_size: 50,
        max_messages: 17,
        adapts_to_long_paths: false,
        accelerated: true,
        seqno_unchanged_const: 1,
        frame_bytes_max: 1400,
        message_bytes_max: 1 << 20,
        send_queue_bytes_max: 8 << 20,
        peers,
    }
}

/// A join from the first member of `proc`, which reaches all others.
pub fn join(ring_seq: RingSeq, serial: u32, proc: &[Member], fail: &[Member]) -> bytes::BytesMut {
    let table = ReachTable {
        members: proc.to_vec(),
        rows: Vec::new(),
    };
    let fail = table.marks(fail.iter().copied());
    let chosen = Marks(table.marks(proc.iter().copied()).0 & !fail.0);
    let row = ReachRow {
        version: serial,
        reaches: table.marks(proc[1..].iter().copied()),
        ..ReachRow::default()
    };
    let reach = ReachTable {
        rows: vec![row],
        ..table
    };
    let mut frame = bytes::BytesMut::new();
    Join {
        ring_seq,
        serial,
        reach,
        fail,
        heard: chosen,
        chosen,
    }
    .encode(&mut frame);
    frame
}

/// A frame with one empty message.
pub fn empty_message(sender: NodeId, ring: RingId, seq: Seq) -> bytes::BytesMut {
    let mut frame = bytes::BytesMut::new();
    RegularHead {
        guarantee: Guarantee::Agreed,
        count: 1,
        sender,
        ring,
        seq,
    }
    .encode(&mut frame);
    Entry::encode_head(&mut frame, None, 0);
    frame
}

/// The settings of a running ring, including those that a reload cannot change.
pub fn settings_mut(ring: &mut Ring) -> &mut RingSettings {
    &mut ring.common.settings
}

/// Reserves a serial number for a frame that a test forges in this node's name.
pub fn next_serial(ring: &mut Ring) -> u32 {
    ring.common.next_serial()
}

/// The highest ring sequence number that the node knows.
pub fn ring_seq(ring: &Ring) -> RingSeq {
    ring.common.ring_seq
}

/// Whether the node still keeps the token that it passed on, to retransmit it.
pub fn retransmits_token(ring: &Ring) -> bool {
    matches!(&ring.state, State::Operational(operational) if operational.retransmitter.retains())
}

/// Sets an idle ring to the state after `base` frames that were all delivered and freed.
pub fn skip_to(ring: &mut Ring, base: Seq) {
    let installed = &mut ring.common.installed;
    assert_eq!(
        installed.queue.aru(),
        installed.high_seen,
        "no frame is in flight"
    );
    installed.queue = SortQueue::after(base);
    installed.high_seen = base;
    installed.delivered = base;
    installed.stable = base;
}

/// Makes the node forget which frames are stable. It then has to hold them again, so it gets empty
/// ones.
pub fn forget_stable(ring: &mut Ring) {
    let installed = &mut ring.common.installed;
    installed.stable = Seq(0);
    installed.queue = SortQueue::default();
    for seq in 1..=installed.delivered.0 {
        let head = RegularHead {
            guarantee: Guarantee::Agreed,
            count: 0,
            sender: installed.ring.rep,
            ring: installed.ring,
            seq: Seq(seq),
        };
        installed.insert(head, bytes::Bytes::new());
    }
}

/// Records on this node alone that a merge with `peer` has failed because the peer was lost.
pub fn record_flap(ring: &mut Ring, now: Instant, peer: Member) {
    let Common {
        damping, installed, ..
    } = &mut ring.common;
    let members = &installed.members[..];
    let records = damping.next_records(now, members, members, [peer].into_iter());
    damping.adopt(now, &records);
    damping.on_operational();
}
