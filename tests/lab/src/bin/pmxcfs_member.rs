//! `pmxcfs-member`: a member of the process group of pmxcfs, for tests of what the daemon does for
//! that group. It has no files, and keeps writing even without quorum. An argument sets the
//! milliseconds between two writes.
//!
//! Standard output has a line for each write that it reads: the sender's node, the times of sending
//! and of reading in nanoseconds, and whether it had quorum.

use std::{collections::BTreeSet, env, time::Duration};

use corosync_client::{
    Error, Guarantee,
    cpg::{self, GroupName},
    quorum,
};
use lab::{HANG, now_ns};

fn main() -> Result<(), Error> {
    let interval_ms: u64 = env::args()
        .nth(1)
        .map_or(50, |ms| ms.parse().expect("the argument is a number"));
    let read_timeout = READ_TIMEOUT.min(Duration::from_millis(interval_ms));
    let tracker = quorum::Client::connect_within(None, HANG)?;
    tracker.track_start(quorum::TrackFlags::CHANGES)?;
    let group = cpg::Client::connect_within(None, HANG)?;
    group.join(GroupName::new(GROUP).expect("it is short"))?;
    let this = group.local_get()?;
    let send = |kind: u16| {
        let message = [&kind.to_ne_bytes()[..], &now_ns().to_ne_bytes()].concat();
        group.multicast(Guarantee::Agreed, &message)
    };

    let mut is_quorate = false;
    // The members whose state is still to come, if this one has to end the synchronisation.
    let mut awaited = BTreeSet::new();
    let mut write_at_ns = 0;
    loop {
        if now_ns() >= write_at_ns {
            send(KIND_WRITE)?;
            write_at_ns = now_ns() + interval_ms * 1_000_000;
        }
        // Like pmxcfs, it reads all quorum events, and then one event of the group.
        while let Some(event) = tracker.dispatch(Some(Duration::ZERO))? {
            if let quorum::Event::Quorum { quorate, .. } = event {
                is_quorate = quorate;
            }
        }
        match group.dispatch(Some(read_timeout))? {
            Some(cpg::Event::ConfigurationChange { members, .. }) => {
                awaited.clear();
                if members.len() > 1 {
                    send(KIND_STATE)?;
                    if members[0].nodeid == this {
                        awaited.extend(members.iter().map(|member| member.nodeid));
                    }
                }
            }
            Some(cpg::Event::Deliver {
                nodeid, message, ..
            }) => {
                let (kind, time) = message.split_first_chunk().expect("it has a kind");
                let kind = u16::from_ne_bytes(*kind);
                if kind == KIND_WRITE {
                    let sent_ns = u64::from_ne_bytes(time.try_into().expect("it has a time"));
                    println!("{nodeid} {sent_ns} {} {is_quorate}", now_ns());
                } else if kind == KIND_STATE && awaited.remove(&nodeid) && awaited.is_empty() {
                    send(KIND_UPDATE_COMPLETE)?;
                }
            }
            Some(cpg::Event::TotemConfigurationChange { .. }) | None => {}
        }
    }
}

const GROUP: &[u8] = b"pve_dcdb_v1\0";

// The first two bytes of pmxcfs' messages (`dfsm.c` in pve-cluster 9.1.17).
const KIND_WRITE: u16 = 0;
const KIND_STATE: u16 = 2;
const KIND_UPDATE_COMPLETE: u16 = 4;

const READ_TIMEOUT: Duration = Duration::from_millis(10);
