//! Reads clients' stream sockets and closes their sockets, without accepting file descriptors
//! passed over them.
//!
//! From Linux 6.16 on, the kernel refuses such descriptors. On older kernels, the server peeks
//! before it reads.

use std::{
    io::{self, IoSliceMut},
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    io::Errno,
    net::{RecvAncillaryBuffer, RecvFlags, ReturnFlags, Shutdown, recv, recvmsg, shutdown},
};

use crate::shm::server::close_without_waiting;

/// What happens to descriptors that a client passes with its bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Descriptors {
    /// The kernel refuses them.
    Refused,
    /// They can be in the socket's queue.
    Possible,
}

/// The result of reading a socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Received {
    /// The number of bytes. 0: the client has closed the connection.
    Bytes(usize),
    /// There are descriptors. Nothing was read.
    WithDescriptors,
}

/// Reads bytes from a stream without waiting.
pub(super) fn receive(
    socket: impl AsFd + Copy,
    into: &mut [u8],
    descriptors: Descriptors,
) -> Result<Received, Errno> {
    let clean = match descriptors {
        Descriptors::Refused => into.len(),
        Descriptors::Possible => {
            let mut pieces = [IoSliceMut::new(into)];
            let mut control = RecvAncillaryBuffer::default();
            let seen = recvmsg(
                socket,
                &mut pieces,
                &mut control,
                RecvFlags::DONTWAIT | RecvFlags::PEEK,
            )?;
            if seen.flags.contains(ReturnFlags::CTRUNC) {
                return Ok(Received::WithDescriptors);
            }
            // Descriptors may arrive at this moment, but only after the bytes that were peeked.
            seen.bytes
        }
    };
    if clean == 0 {
        return Ok(Received::Bytes(0));
    }
    let (bytes, _) = recv(socket, &mut into[..clean], RecvFlags::DONTWAIT)?;
    Ok(Received::Bytes(bytes))
}

/// Reads from a client that may have passed descriptors, without blocking. For servers of other
/// protocols on Unix sockets, which close them with [`close_untrusted`].
///
/// # Errors
/// There are descriptors, which are not received, or the socket has an error.
pub fn read_untrusted(socket: impl AsFd + Copy, into: &mut [u8]) -> io::Result<usize> {
    match receive(socket, into, Descriptors::Possible)? {
        Received::Bytes(bytes) => Ok(bytes),
        Received::WithDescriptors => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Closes clients' sockets without waiting for descriptors in their queues.
#[derive(Debug)]
pub(super) struct Closer {
    descriptors: Descriptors,
    /// Sockets with descriptors. They are closed together, because that takes a new thread.
    delayed: Vec<OwnedFd>,
}

impl Closer {
    pub(super) fn new(descriptors: Descriptors) -> Self {
        Self {
            descriptors,
            delayed: Vec::new(),
        }
    }

    /// Closes the connection, or delays that if there are descriptors in its queue.
    pub(super) fn close(&mut self, socket: OwnedFd) {
        if self.descriptors == Descriptors::Possible {
            // After this call, nothing more can be sent to the socket.
            let _ = shutdown(&socket, Shutdown::Both);
            if holds_descriptors(&socket) {
                self.delayed.push(socket);
            }
        }
    }

    /// Closes the datagram sockets of a connection. Descriptors can be
    /// anywhere in the queues, so this does not look for them.
    pub(super) fn close_datagrams(&mut self, sockets: [OwnedFd; 2]) {
        if self.descriptors == Descriptors::Possible {
            self.delayed.extend(sockets);
        }
    }

    /// Closes the sockets that were delayed.
    pub(super) fn finish(&mut self) {
        if !self.delayed.is_empty() {
            close_without_waiting(std::mem::take(&mut self.delayed));
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Closes the connection of a client that may have passed descriptors. The client controls how long
/// the kernel takes to close them, so this call does not wait for that. For servers of other
/// protocols on Unix sockets.
pub fn close_untrusted(socket: OwnedFd) {
    Closer::new(Descriptors::Possible).close(socket);
}

fn holds_descriptors(socket: &OwnedFd) -> bool {
    let mut bytes = [0; 4096];
    loop {
        match receive(socket, &mut bytes, Descriptors::Possible) {
            Ok(Received::Bytes(0)) => return false,
            Ok(Received::WithDescriptors) => return true,
            Ok(Received::Bytes(_)) | Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::IoSlice,
        mem::MaybeUninit,
        net::{TcpListener, TcpStream},
        os::{
            fd::AsFd,
            unix::net::{UnixDatagram, UnixStream},
        },
        time::{Duration, Instant},
    };

    use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg, sockopt};

    use super::*;

    /// A connection that cannot be closed before its timeout: its peer does not read what was sent.
    fn lingering() -> (TcpListener, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let stream =
            TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        stream.set_nonblocking(true).expect("a mode");
        while rustix::io::write(&stream, &[0; 65_536]).is_ok() {}
        stream.set_nonblocking(false).expect("a mode");
        sockopt::set_socket_linger(&stream, Some(LINGER)).expect("an option");
        (listener, stream)
    }

    fn send_along(socket: impl AsFd, descriptor: &TcpStream) {
        let descriptors = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(
            control.push(SendAncillaryMessage::ScmRights(&descriptors)),
            "there is room"
        );
        sendmsg(
            socket,
            &[IoSlice::new(b"x")],
            &mut control,
            SendFlags::empty(),
        )
        .expect("sent");
    }

    #[test]
    fn bytes_before_descriptors_are_read_and_closing_does_not_wait() {
        let (client, server) = UnixStream::pair().expect("sockets");
        let (listener, stream) = lingering();
        rustix::io::write(&client, b"ab").expect("room");
        let server = OwnedFd::from(server);
        let mut bytes = [0; 8];
        let read = |bytes: &mut [u8]| receive(&server, bytes, Descriptors::Possible);
        assert_eq!(read(&mut bytes), Ok(Received::Bytes(2)));
        assert_eq!(read(&mut bytes), Err(Errno::AGAIN));
        send_along(&client, &stream);
        drop(stream);
        assert_eq!(read(&mut bytes), Ok(Received::WithDescriptors));
        let start = Instant::now();
        close_untrusted(server);
        assert!(
            start.elapsed() < LINGER / 2,
            "it waited for {:?}",
            start.elapsed()
        );
        drop((client, listener));
    }

    #[test]
    fn closing_datagram_sockets_does_not_wait_for_what_their_queues_hold() {
        let [(client, requests), (_, events)] =
            [(); 2].map(|()| UnixDatagram::pair().expect("sockets"));
        let (listener, stream) = lingering();
        client.send(b"").expect("room");
        send_along(&client, &stream);
        drop(stream);
        let start = Instant::now();
        let mut closer = Closer::new(Descriptors::Possible);
        closer.close_datagrams([requests.into(), events.into()]);
        closer.finish();
        assert!(
            start.elapsed() < LINGER / 2,
            "it waited for {:?}",
            start.elapsed()
        );
        drop((client, listener));
    }

    const LINGER: Duration = Duration::from_secs(20);
}
