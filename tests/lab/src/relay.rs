//! A slow cable: carries frames from one interface to another with a delay.

use std::{
    collections::VecDeque,
    io,
    mem::{size_of, size_of_val},
    os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};

/// Carries frames in both directions until it is dropped.
#[derive(Debug)]
pub(crate) struct Relay {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// Starts a relay between two interfaces of the calling thread's network namespace.
    pub(crate) fn start(interfaces: [&str; 2], delay: Duration) -> Self {
        let sockets =
            interfaces.map(|name| packet_socket(name).unwrap_or_else(|error| panic!("{name}: {error}")));
        let ends = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let ends = Arc::clone(&ends);
            move || carry(&sockets, delay, &ends)
        });
        Self { ends, thread: Some(thread) }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        let ended = self.thread.take().is_none_or(|thread| thread.join().is_ok());
        assert!(ended || thread::panicking(), "the relay ends well");
    }
}

/// A frame that waits for its delivery.
struct Frame {
    due: Instant,
    to: usize,
    bytes: Vec<u8>,
}

fn carry(sockets: &[OwnedFd; 2], delay: Duration, ends: &AtomicBool) {
    let mut way: VecDeque<Frame> = VecDeque::new();
    let mut buffer = vec![0; FRAME_MAX];
    while !ends.load(Ordering::Relaxed) {
        let wait =
            way.front().map_or(LOOK_PERIOD, |frame| frame.due.saturating_duration_since(Instant::now()));
        let wait = Timespec::try_from(wait.min(LOOK_PERIOD)).expect("a short time");
        let mut polled = sockets.each_ref().map(|socket| PollFd::new(socket, PollFlags::IN));
        match poll(&mut polled, Some(&wait)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("poll: {error}"),
        }
        for (from, socket) in sockets.iter().enumerate() {
            while let Ok(length) = rustix::io::read(socket, &mut buffer) {
                way.push_back(Frame {
                    due: Instant::now() + delay,
                    to: 1 - from,
                    bytes: buffer[..length].to_vec(),
                });
            }
        }
        while let Some(frame) = way.pop_front_if(|frame| frame.due <= Instant::now()) {
            // A full queue drops frames, as a real network does.
            let _ = rustix::io::write(&sockets[frame.to], &frame.bytes);
        }
    }
}

/// A packet socket for whole frames. Each has a header with the work that was left to the interface: checksums and
/// segmentation.
fn packet_socket(interface: &str) -> io::Result<OwnedFd> {
    let every_protocol = (libc::ETH_P_ALL as u16).to_be();
    // SAFETY: no pointers.
    let socket = unsafe {
        libc::socket(
            libc::AF_PACKET,
            libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK,
            i32::from(every_protocol),
        )
    };
    if socket < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just made it for us.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    for option in [libc::PACKET_VNET_HDR, libc::PACKET_IGNORE_OUTGOING] {
        let on: libc::c_int = 1;
        // SAFETY: the value is an int that outlives the call, and the length is its own.
        let result = unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::SOL_PACKET,
                option,
                (&raw const on).cast(),
                size_of_val(&on) as libc::socklen_t,
            )
        };
        if result < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    let index = rustix::net::netdevice::name_to_index(&socket, interface)?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: every_protocol,
        sll_ifindex: i32::try_from(index).expect("the kernel counts interfaces from 1"),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the address is one of the socket's family and outlives the call, and the length is its own.
    let result = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(socket) }
}

/// The largest frame before segmentation, with its header, in bytes.
const FRAME_MAX: usize = 1 << 17;
/// The interval at which the thread checks whether the relay was dropped.
const LOOK_PERIOD: Duration = Duration::from_millis(50);
