//! Receives datagrams, one batch with each system call.

use std::{
    io::{self, IoSliceMut},
    task::Poll,
};

use protocol::links::LinkAddress;
use quinn_udp::{BATCH_SIZE, RecvMeta, UdpSockRef};
use services::executive::Received;

use super::{Socket, errors};

/// The receive buffers. They are reused for every batch.
pub(crate) struct Receiver {
    /// The buffers, and room to align them.
    bytes: Box<[u8]>,
    meta: [RecvMeta; BATCH_SIZE],
    /// Empty between two batches; kept to reuse its allocation.
    datagrams: Vec<Received<'static>>,
}

/// Bytes of one buffer. The kernel may coalesce datagrams of one sender, up to the largest UDP
/// payload.
const BUFFER_BYTES: usize = 1 << 16;

/// Buffers are page-aligned, as the kernel's copy of a large datagram often is. The allocator would
/// offset them by 16 bytes, and at that offset an AMD Zen 3 copies fifteen times slower
/// (`rep movsb`).
const ALIGNMENT: usize = 4096;

/// Whether a source has more input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Pending {
    /// All input was read; the kernel reports when more comes.
    Drained,
    /// There may be more.
    More,
}

impl Receiver {
    /// Allocates buffers for a full batch. The kernel provides their pages on first use.
    pub(crate) fn new() -> Self {
        Self {
            bytes: vec![0; BATCH_SIZE * BUFFER_BYTES + ALIGNMENT].into_boxed_slice(),
            meta: [RecvMeta::default(); BATCH_SIZE],
            datagrams: Vec::new(),
        }
    }

    /// Receives a batch and passes its datagrams to `deliver`, split as they were sent. Does not
    /// call `deliver` if there are none. Never blocks.
    ///
    /// # Errors
    ///
    /// An error of the socket. The socket remains usable, and counts as [`Pending::Drained`].
    pub(crate) fn receive(
        &mut self,
        socket: &Socket,
        deliver: impl FnOnce(&mut [Received<'_>]),
    ) -> io::Result<Pending> {
        let Poll::Ready(count) = self.fill(socket)? else {
            return Ok(Pending::Drained);
        };
        let mut datagrams = emptied(std::mem::take(&mut self.datagrams));
        for (buffer, meta) in buffers(&mut self.bytes).zip(&self.meta[..count]) {
            // A stride of zero cannot split the buffer; it occurs only with an empty datagram,
            // which is ignored.
            if meta.stride == 0 {
                continue;
            }
            let Some(filled) = buffer.get_mut(..meta.len) else {
                continue;
            };
            let cut = filled.chunks_mut(meta.stride);
            let source = LinkAddress {
                link: socket.bound.link,
                address: meta.addr,
            };
            datagrams.extend(cut.map(|datagram| Received { source, datagram }));
        }
        if !datagrams.is_empty() {
            deliver(&mut datagrams);
        }
        self.datagrams = emptied(datagrams);
        Ok(if (1..BATCH_SIZE).contains(&count) {
            Pending::Drained
        } else {
            Pending::More
        })
    }

    fn fill(&mut self, socket: &Socket) -> io::Result<Poll<usize>> {
        let mut buffers = buffers(&mut self.bytes);
        let mut slices: [IoSliceMut<'_>; BATCH_SIZE] =
            std::array::from_fn(|_| IoSliceMut::new(buffers.next().unwrap_or_default()));
        match socket
            .state
            .recv(UdpSockRef::from(&socket.io), &mut slices, &mut self.meta)
        {
            Ok(count) => Ok(Poll::Ready(count)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Poll::Pending),
            // An ICMP error about an earlier datagram. The next call returns another error, or
            // datagrams.
            Err(error) if errors::is_about_earlier(&error) => Ok(Poll::Ready(0)),
            Err(error) => Err(error),
        }
    }
}

impl std::fmt::Debug for Receiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receiver").finish_non_exhaustive()
    }
}

fn buffers(bytes: &mut [u8]) -> impl Iterator<Item = &mut [u8]> {
    let start = bytes.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    bytes[start..].chunks_exact_mut(BUFFER_BYTES)
}

/// Clears a vector and changes its lifetime. `collect` reuses the allocation of the emptied vector.
fn emptied<'a>(mut datagrams: Vec<Received<'_>>) -> Vec<Received<'a>> {
    datagrams.clear();
    datagrams
        .into_iter()
        .map(|_| unreachable!("the vector was emptied"))
        .collect()
}
