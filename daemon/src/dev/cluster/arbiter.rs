//! The arbiter of a development cluster. Partitions do not cut it off. It lives as long as its
//! cluster, so it keeps its record in memory.

use std::{io, net::Ipv4Addr, thread, time};

use config::arbiters::ListedArbiter;
use protocol::{
    Instant,
    arbiter::{ArbiterKey, Claim, Grants, LEASE, Side},
};

use crate::net::bind_udp;

/// Answers the claims of the cluster with this key until the process exits.
pub(super) fn start(key: ArbiterKey) -> io::Result<ListedArbiter> {
    let socket = bind_udp((Ipv4Addr::LOCALHOST, 0).into())?;
    let listed = ListedArbiter {
        id: key.id(),
        addresses: vec![socket.local_addr()?],
    };
    let mut grants = Grants::new(1, Instant::ZERO, Side::new());
    let started = time::Instant::now();
    thread::Builder::new()
        .name("arbiter".to_owned())
        .spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            loop {
                let Ok((bytes, from)) = socket.recv_from(&mut buffer) else {
                    continue;
                };
                // The key is new, so there is no earlier grant to wait for.
                let now = Instant::ZERO + LEASE + started.elapsed();
                let claim = Claim::open(&key, &buffer[..bytes]);
                let answer = claim.and_then(|claim| grants.decide(now, &claim));
                grants.begin_write();
                // Only this claim can have waited for the write.
                for answer in answer.into_iter().chain(grants.end_write(now, true)) {
                    let _ = socket.send_to(&answer.seal(&key), from);
                }
            }
        })?;
    Ok(listed)
}
