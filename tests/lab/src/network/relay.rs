//! A slow switch: carries frames between interfaces with a delay, because not every kernel has
//! netem.
//!
//! The delay counts from the kernel's time stamp of a frame, so it does not include the time until
//! the relay reads it.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    mem::{size_of, size_of_val},
    os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};

/// Carries frames until it is dropped.
#[derive(Debug)]
pub(crate) struct Relay {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// Starts a relay between interfaces of the calling thread's network namespace.
    pub(crate) fn start(interfaces: &[String], delay: Duration, loss_percent: u8) -> Self {
        let open =
            |name: &String| packet_socket(name).unwrap_or_else(|error| panic!("{name}: {error}"));
        let ports = interfaces.iter().map(|name| Port {
            socket: open(name),
            last_due: Instant::now(),
        });
        let mut switch = Switch {
            ports: ports.collect(),
            delay,
            loss_percent,
            seen_at: BTreeMap::new(),
            way: VecDeque::new(),
        };
        let ends = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let ends = Arc::clone(&ends);
            move || switch.run(&ends)
        });
        Self {
            ends,
            thread: Some(thread),
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        let ended = self
            .thread
            .take()
            .is_none_or(|thread| thread.join().is_ok());
        assert!(ended || thread::panicking(), "the relay ends well");
    }
}

struct Switch {
    ports: Vec<Port>,
    delay: Duration,
    loss_percent: u8,
    /// The port behind which each Ethernet address is.
    seen_at: BTreeMap<[u8; 6], usize>,
    /// Ordered by the time at which the frames are due.
    way: VecDeque<Frame>,
}

struct Port {
    socket: OwnedFd,
    /// When the last frame from this port is due. No later one may overtake it.
    last_due: Instant,
}

/// A frame that waits for its delivery.
struct Frame {
    due: Instant,
    from: usize,
    bytes: Vec<u8>,
}

impl Switch {
    fn run(&mut self, ends: &AtomicBool) {
        // A relay that waits for a CPU adds to the delay, and daemons evict the node behind it.
        // This needs a privilege.
        let priority = libc::sched_param { sched_priority: 99 };
        // SAFETY: the parameter outlives the call.
        unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const priority) };
        let mut buffer = vec![0; FRAME_MAX];
        while !ends.load(Ordering::Relaxed) {
            for from in self.wait() {
                for _ in 0..READS_MAX {
                    let Ok(length) = rustix::io::read(&self.ports[from].socket, &mut buffer) else {
                        break;
                    };
                    self.take(from, &buffer[..length]);
                }
            }
            while self
                .way
                .front()
                .is_some_and(|frame| frame.due <= Instant::now())
                && let Some(frame) = self.way.pop_front()
            {
                self.deliver(&frame);
            }
        }
    }

    /// Waits until a frame arrives or is due. Returns the ports at which frames have arrived.
    fn wait(&self) -> Vec<usize> {
        let wait = self.way.front().map_or(LOOK_PERIOD, |frame| {
            frame.due.saturating_duration_since(Instant::now())
        });
        let wait = Timespec::try_from(wait.min(LOOK_PERIOD)).expect("a short time");
        let mut polled: Vec<_> = self
            .ports
            .iter()
            .map(|port| PollFd::new(&port.socket, PollFlags::IN))
            .collect();
        match poll(&mut polled, Some(&wait)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => panic!("poll: {error}"),
        }
        (0..polled.len())
            .filter(|&port| !polled[port].revents().is_empty())
            .collect()
    }

    fn take(&mut self, from: usize, bytes: &[u8]) {
        let port = &mut self.ports[from];
        port.last_due = port
            .last_due
            .max(Instant::now() + self.delay.saturating_sub(age(&port.socket)));
        let frame = Frame {
            due: port.last_due,
            from,
            bytes: bytes.to_vec(),
        };
        self.seen_at.insert(address(bytes, SOURCE_AT), from);
        if fastrand::u8(..100) >= self.loss_percent {
            self.way.insert(
                self.way.partition_point(|other| other.due <= frame.due),
                frame,
            );
        }
    }

    fn deliver(&self, frame: &Frame) {
        let known = self.seen_at.get(&address(&frame.bytes, DESTINATION_AT));
        for to in known
            .map_or(0..self.ports.len(), |&port| port..port + 1)
            .filter(|&to| to != frame.from)
        {
            // A full queue drops frames, as a real network does.
            let _ = rustix::io::write(&self.ports[to].socket, &frame.bytes);
        }
    }
}

fn address(frame: &[u8], at: usize) -> [u8; 6] {
    *frame[at..]
        .first_chunk()
        .expect("a frame has an Ethernet header")
}

/// How long ago the frame arrived that was last read from this socket.
fn age(socket: &OwnedFd) -> Duration {
    let mut stamp = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: this request writes one `timespec`, and that outlives the call.
    if unsafe { libc::ioctl(socket.as_raw_fd(), SIOCGSTAMPNS, &raw mut stamp) } < 0 {
        return Duration::ZERO;
    }
    let since_epoch = Duration::new(stamp.tv_sec as u64, stamp.tv_nsec as u32);
    (SystemTime::UNIX_EPOCH + since_epoch)
        .elapsed()
        .unwrap_or_default()
}

fn set_option(
    socket: &OwnedFd,
    level: libc::c_int,
    option: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    let length = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the value is an int that outlives the call, and the length is its own.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const value).cast(),
            length,
        )
    };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// A packet socket for whole frames. Each has a header with the work that was left to the
/// interface: checksums and segmentation.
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
        set_option(&socket, libc::SOL_PACKET, option, 1)?;
    }
    // Only the real root user may exceed the system's limits.
    for (forced, limited) in [
        (libc::SO_RCVBUFFORCE, libc::SO_RCVBUF),
        (libc::SO_SNDBUFFORCE, libc::SO_SNDBUF),
    ] {
        set_option(&socket, libc::SOL_SOCKET, forced, BUFFER_BYTES)
            .or_else(|_| set_option(&socket, libc::SOL_SOCKET, limited, BUFFER_BYTES))?;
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
    // SAFETY: the address is one of the socket's family and outlives the call, and the length is
    // its own.
    let result = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(socket)
    }
}

/// The largest frame before segmentation, with its header, in bytes.
const FRAME_MAX: usize = 1 << 17;
/// Where the Ethernet addresses are, after the `virtio_net_hdr` of `PACKET_VNET_HDR`.
const DESTINATION_AT: usize = 10;
const SOURCE_AT: usize = 16;
/// Room for a burst of any daemon, and for the queue of a slow port.
const BUFFER_BYTES: libc::c_int = 16 << 20;
/// Frames read from one port before those that are due are delivered.
const READS_MAX: usize = 32;
/// The request for the time stamp of the last packet; see socket(7).
const SIOCGSTAMPNS: libc::Ioctl = 0x8907;
/// The interval at which the thread checks whether the relay was dropped.
const LOOK_PERIOD: Duration = Duration::from_millis(50);
