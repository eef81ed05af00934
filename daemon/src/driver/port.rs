//! Finds the user whose process has bound a UDP port.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on a thread of its own"
)]

use std::{fs::File, io::Read, net::SocketAddr, sync::mpsc};

use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _, net::UdpNetEntries};

use crate::worker::Worker;

/// Starts to look up the user who has bound this address. That takes a thread, because any user can
/// hold the lock of `/proc`.
pub(super) fn look_up(address: SocketAddr) -> mpsc::Receiver<Option<u32>> {
    let (sender, user) = mpsc::channel();
    // Without a thread, the channel is closed, and the user is unknown.
    Worker::serial("port").run(move || {
        ipc::server::leave_descriptors(&[]);
        let _ = sender.send(user_of(address));
    });
    user
}

/// The user who has bound this address, or the wildcard address with its port. `None` if the kernel
/// does not report it.
fn user_of(address: SocketAddr) -> Option<u32> {
    ["/proc/self/net/udp", "/proc/self/net/udp6"]
        .iter()
        .find_map(|table| {
            let mut text = String::new();
            File::open(table)
                .and_then(|table| table.take(TABLE_BYTES_MAX).read_to_string(&mut text))
                .ok()?;
            user_in(&text, address)
        })
}

/// The user of this address in the kernel's table, whose last line may be cut off.
fn user_in(table: &str, wanted: SocketAddr) -> Option<u32> {
    let (lines, _) = table.rsplit_once('\n')?;
    let UdpNetEntries(sockets) = UdpNetEntries::from_buf_read(lines.as_bytes(), &HOST).ok()?;
    sockets.iter().find_map(|socket| {
        let address = socket.local_address.ip().to_canonical();
        let is_meant = address == wanted.ip() || address.is_unspecified();
        (is_meant && socket.local_address.port() == wanted.port()).then_some(socket.uid)
    })
}

/// Of these, the table depends only on the byte order.
const HOST: ExplicitSystemInfo = ExplicitSystemInfo {
    is_little_endian: cfg!(target_endian = "little"),
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
};

/// About four thousand sockets. Any user can make the table longer, and the time to read it grows
/// quadratically.
const TABLE_BYTES_MAX: u64 = 512 * 1024;

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn the_user_of_a_port_is_found_in_the_kernels_table() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(socket) = UdpSocket::bind(address) else {
                continue;
            };
            let address = socket.local_addr().expect("bound");
            assert_eq!(
                user_of(address),
                Some(rustix::process::geteuid().as_raw()),
                "{address}"
            );
        }
    }

    #[test]
    fn a_socket_is_found_by_its_address_or_the_wildcard_in_a_table_that_is_cut_off() {
        let rest = "00000000:0000 07 00000000:00000000 00:00000000 00000000";
        let table = format!(
            "  sl  local_address rem_address   st\n\
             7: 0100007F:151D {rest} 65534 0 1 2 0 0\n\
             8: 00000000000000000000000000000000:151F {rest} 33 0 1 2 0 0\n\
             9: 0100"
        );
        for (address, user) in [
            ("127.0.0.1:5405", Some(65_534)),
            ("127.0.0.2:5405", None),
            ("127.0.0.1:5406", None),
            ("10.0.0.1:5407", Some(33)),
        ] {
            let wanted = address.parse().expect("an address");
            assert_eq!(user_in(&table, wanted), user, "{address}");
        }
    }
}
