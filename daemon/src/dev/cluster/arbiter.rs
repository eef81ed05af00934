//! The arbiter of a development cluster. Partitions do not cut it off.

use std::{io, net::Ipv4Addr, thread, time};

use config::arbiters::ListedArbiter;
use protocol::{
    Instant,
    arbiter::{ArbiterKey, Claim, Grants, LEASE},
};

use crate::net::bind_udp;

/// Answers the claims of the cluster with this key until the process exits.
pub(super) fn start(key: ArbiterKey) -> io::Result<ListedArbiter> {
    let socket = bind_udp((Ipv4Addr::LOCALHOST, 0).into())?;
    let listed = ListedArbiter {
        id: key.id(),
        addresses: vec![socket.local_addr()?],
    };
    let mut grants = Grants::new(1, Instant::ZERO);
    let started = time::Instant::now();
    thread::Builder::new()
        .name("arbiter".to_owned())
        .spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            loop {
                // The key is new, so there is no earlier grant to wait for.
                if let Ok((bytes, from)) = socket.recv_from(&mut buffer)
                    && let Some(claim) = Claim::open(&key, &buffer[..bytes])
                    && let Some(answer) =
                        grants.decide(Instant::ZERO + LEASE + started.elapsed(), &claim)
                {
                    let _ = socket.send_to(&answer.seal(&key), from);
                }
            }
        })?;
    Ok(listed)
}
