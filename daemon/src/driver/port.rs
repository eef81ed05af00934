//! Finds the user whose process has bound a UDP port.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on a thread of its own"
)]

use std::{
    fs::File,
    io::Read,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::mpsc,
};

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
            text.lines().find_map(|line| user_in(line, address))
        })
}

/// The user in one line of the kernel's table, if the line is about this address.
fn user_in(line: &str, wanted: SocketAddr) -> Option<u32> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    let address = parse_address(address)?.to_canonical();
    let is_meant = address == wanted.ip() || address.is_unspecified();
    if !is_meant || u16::from_str_radix(port, 16) != Ok(wanted.port()) {
        return None;
    }
    fields.nth(5)?.parse().ok()
}

/// An address as the kernel prints it: 32-bit words in hexadecimal, in host byte order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let word = |index: usize| {
        let digits = text.get(index * 8..index * 8 + 8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes())
    };
    match text.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let words = [word(0)?, word(1)?, word(2)?, word(3)?];
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            Some(Ipv6Addr::from(bytes).into())
        }
        _ => None,
    }
}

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
        let line = " 7: 0100007F:151D 00000000:0000 07 00000000:00000000 00:00000000 00000000  65534        0 1 2 0 0";
        assert_eq!(
            user_in(line, "127.0.0.1:5405".parse().expect("an address")),
            Some(65_534)
        );
        assert_eq!(
            user_in(line, "127.0.0.2:5405".parse().expect("an address")),
            None
        );
        assert_eq!(
            user_in(line, "127.0.0.1:5406".parse().expect("an address")),
            None
        );
        let all = "8: 00000000000000000000000000000000:151D 0:0 07 0:0 0:0 0 33 0 1 2 0 0";
        assert_eq!(
            user_in(all, "10.0.0.1:5405".parse().expect("an address")),
            Some(33)
        );
        assert_eq!(
            user_in(
                "  sl  local_address rem_address   st",
                "10.0.0.1:5405".parse().expect("an address")
            ),
            None
        );
    }
}
