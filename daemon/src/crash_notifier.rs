//! The crash notifier: a small process that notifies the other nodes when the daemon has crashed.
//!
//! The daemon sends it an encrypted [`CrashNotice`] over a socket. When the daemon exits, the
//! kernel closes that socket, and the notifier sends the last notice that it received. A daemon
//! that leaves the ring cleanly withdraws the notice first. The other nodes thus learn of a crash
//! within milliseconds; without the notifier, they must first probe the dead node's machine.
//!
//! A thread of the daemon starts the notifier and restarts it whenever it exits. The main loop
//! receives the socket of each new process, and never waits.
//!
//! The notifier has no key and makes no decisions. It is the same binary under another name, with
//! the same service manager restrictions.

use std::{
    env,
    io::{self, Write as _},
    iter,
    net::{SocketAddr, UdpSocket},
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Child, Command, Stdio},
    task::{Context, Poll},
    thread,
    time::{Duration, Instant},
};

use protocol::links::{Addresses, CrashNotice};
use rustix::{
    io::Errno,
    net::{AddressFamily, SendFlags, SocketFlags, SocketType, send, socketpair},
    stdio::stdin,
    thread::set_name,
};
use tokio::sync::mpsc;
use tracing::warn;

use crate::{exit::Exit, sys};

/// The process name. `pkill corosync` does not match it, and `ps` shows what it is for.
const NAME: &str = "crash-notifier";

/// The delay before each copy of a notice. If all are lost, the other nodes wait for the peer
/// timeout.
const COPIES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(2),
    Duration::from_millis(8),
];

/// The longest message to the crash notifier, in bytes: 127 peers with eight IPv6 addresses each.
const MESSAGE_BYTES_MAX: usize = 1 << 16;

/// Separates the addresses of a message from the datagram.
const END: u8 = 0;

/// The delay before the crash notifier is restarted. It doubles each time, up to the maximum.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The daemon's side.
#[derive(Debug)]
pub(crate) struct CrashNotifier {
    /// The socket to the process. `None` if there is no process.
    socket: Option<OwnedFd>,
    /// The process has just been started, or its notice is suspended.
    wants_notice: bool,
    /// The socket of each process that the thread starts.
    started: mpsc::Receiver<OwnedFd>,
}

/// A new process, and the daemon's end of the socket to it.
struct Started {
    process: Child,
    socket: OwnedFd,
}

impl CrashNotifier {
    /// Starts the thread that supervises the process. Failures are logged, and the daemon works
    /// without it.
    pub(crate) fn start() -> Self {
        let (sockets, started) = mpsc::channel(1);
        let supervise = move || supervise(start, &sockets);
        if let Err(error) = thread::Builder::new()
            .name("crash-notifier".to_owned())
            .spawn(supervise)
        {
            warn!(
                %error,
                "cannot start the crash notifier: the other nodes will take longer to detect a \
                 crash of this daemon"
            );
        }
        Self {
            socket: None,
            wants_notice: false,
            started,
        }
    }

    /// Adopts a newly started process. Returns whether there is one.
    pub(crate) fn poll_started(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(Some(socket)) = self.started.poll_recv(cx) else {
            return false;
        };
        self.socket = Some(socket);
        self.wants_notice = true;
        true
    }

    /// Whether the process lacks a notice.
    pub(crate) fn wants_notice(&self) -> bool {
        self.wants_notice
    }

    /// Replaces the notice that the crash notifier sends if the daemon exits now. `bound`: the
    /// addresses of the daemon's sockets.
    pub(crate) fn keep(&mut self, notice: &CrashNotice, bound: &Addresses) {
        self.wants_notice = false;
        self.tell(&message(notice, bound));
    }

    /// Makes the crash notifier send nothing when the daemon exits.
    pub(crate) fn withdraw(&mut self) {
        self.tell(&[END]);
    }

    /// The same until the next [`keep`](Self::keep), which is then wanted at once.
    pub(crate) fn suspend(&mut self) {
        if !std::mem::replace(&mut self.wants_notice, true) {
            self.withdraw();
        }
    }

    fn tell(&mut self, message: &[u8]) {
        let Some(socket) = &self.socket else { return };
        // If the notifier is stopped and its queue is full, the next notice follows soon enough. If
        // it has exited, its successor gets a notice.
        let _ = send(socket, message, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}

/// Restarts the crash notifier whenever it exits, until the main loop has finished. The loop gets
/// its sockets.
fn supervise(start: impl Fn() -> io::Result<Started>, sockets: &mpsc::Sender<OwnedFd>) {
    let mut pause = Duration::ZERO;
    loop {
        let began = Instant::now();
        let started = start().map(|mut started| {
            let _ = sockets.blocking_send(started.socket);
            let _ = started.process.wait();
        });
        if sockets.is_closed() {
            return;
        }
        pause = next_pause(pause, began.elapsed());
        let pause_ms = pause.as_millis();
        match started {
            Ok(()) => warn!(
                pause_ms,
                "the crash notifier exited and will be restarted: until then, the other nodes \
                 would take longer to detect a crash of this daemon"
            ),
            Err(error) => warn!(
                %error, pause_ms,
                "cannot start the crash notifier, retrying: until then, the other nodes would \
                 take longer to detect a crash of this daemon"
            ),
        }
        thread::sleep(pause);
    }
}

/// The restart delay for a process that ran this long. `last` is the previous delay.
fn next_pause(last: Duration, ran: Duration) -> Duration {
    if ran >= PAUSE_MAX {
        PAUSE_FIRST
    } else {
        (last * 2).clamp(PAUSE_FIRST, PAUSE_MAX)
    }
}

fn start() -> io::Result<Started> {
    let (ours, theirs) = socketpair(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )?;
    // This binary, even if an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    // The daemon's PID is there only for `ps`.
    command
        .arg0(NAME)
        .arg(std::process::id().to_string())
        .env_clear()
        .current_dir("/");
    command
        .stdin(theirs)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    Ok(Started {
        process: command.spawn()?,
        socket: ours,
    })
}

/// A notice as one message: a line for each link with this node's address and the recipients, then
/// [`END`] and the datagram.
fn message(notice: &CrashNotice, bound: &Addresses) -> Vec<u8> {
    let mut message = Vec::new();
    for (link, own) in bound.iter() {
        let recipients = notice.to.iter().filter(|to| to.link == link);
        for address in iter::once(own).chain(recipients.map(|to| to.address)) {
            write!(message, "{address} ").expect("a vector takes everything");
        }
        message.push(b'\n');
    }
    message.push(END);
    message.extend_from_slice(&notice.datagram);
    message
}

/// Whether this process was started as a crash notifier.
pub(crate) fn is_wanted() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs a crash notifier until its daemon has exited.
pub(crate) fn run() -> Exit {
    // The service manager sends its signals to all processes of the daemon.
    sys::ignore_signals();
    let _ = set_name(c"crash-notifier");
    if let Some(notice) = parse(&last_message(stdin())) {
        deliver(&notice);
    }
    Exit::Done
}

/// Waits until the other end of the socket is closed. Returns the last message received.
fn last_message(socket: impl AsFd) -> Vec<u8> {
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    let mut last = Vec::new();
    loop {
        match rustix::io::read(&socket, buffer.as_mut_slice()) {
            Err(Errno::INTR) => {}
            Ok(0) | Err(_) => return last,
            Ok(len) => last = buffer[..len].to_vec(),
        }
    }
}

/// A message as the notifier reads it.
#[derive(Debug, PartialEq)]
struct Notice<'a> {
    links: Vec<Recipients>,
    datagram: &'a [u8],
}

/// The peers on one link, and this node's address there.
#[derive(Debug, PartialEq)]
struct Recipients {
    from: SocketAddr,
    to: Vec<SocketAddr>,
}

fn parse(message: &[u8]) -> Option<Notice<'_>> {
    let end = message.iter().position(|byte| *byte == END)?;
    let mut links = Vec::new();
    for line in str::from_utf8(&message[..end]).ok()?.lines() {
        let mut addresses = line.split_whitespace().filter_map(|it| it.parse().ok());
        links.push(Recipients {
            from: addresses.next()?,
            to: addresses.collect(),
        });
    }
    Some(Notice {
        links,
        datagram: &message[end + 1..],
    })
}

/// Sends the datagram several times. Errors do not matter, because nothing else can be done.
fn deliver(notice: &Notice<'_>) {
    let mut sockets: Vec<(UdpSocket, &[SocketAddr])> = Vec::new();
    for link in &notice.links {
        // Peers believe only the listed address. The port must stay free for the next daemon.
        let mut from = link.from;
        from.set_port(0);
        if let Ok(socket) = crate::net::bind_udp(from) {
            sockets.push((socket, &link.to));
        }
    }
    for wait in COPIES {
        thread::sleep(wait);
        for (socket, recipients) in &sockets {
            for address in *recipients {
                let _ = socket.send_to(notice.datagram, address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use protocol::links::{LinkAddress, LinkId};

    use super::*;

    #[test]
    fn the_last_notice_reaches_all_when_the_socket_closes() {
        let peers =
            [0; 2].map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback is there"));
        let to: Vec<LinkAddress> = peers
            .iter()
            .map(|peer| peer.local_addr().expect("bound").into())
            .collect();
        let (ours, theirs) = socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )
        .expect("a pair");
        // The kernel's routes would choose 127.0.0.1.
        let own = SocketAddr::from(([127, 0, 0, 7], 5405));
        for datagram in [b"old".to_vec(), b"new\0\0".to_vec()] {
            let notice = CrashNotice {
                datagram,
                to: to.clone(),
            };
            let message = message(&notice, &own.into());
            send(&ours, &message, SendFlags::empty()).expect("there is room");
        }
        drop(ours);
        let last = last_message(theirs);
        deliver(&parse(&last).expect("a notice"));
        for peer in &peers {
            for _ in COPIES {
                let mut bytes = [0; 16];
                let (len, from) = peer.recv_from(&mut bytes).expect("it was sent before");
                assert_eq!(from.ip(), own.ip());
                assert_eq!(&bytes[..len], b"new\0\0");
            }
        }
    }

    #[test]
    fn a_crash_notifier_that_ends_is_started_again_and_wants_a_notice() {
        fn start() -> io::Result<Started> {
            let (ours, _) = socketpair(
                AddressFamily::UNIX,
                SocketType::SEQPACKET,
                SocketFlags::CLOEXEC,
                None,
            )?;
            Ok(Started {
                process: Command::new("true").spawn()?,
                socket: ours,
            })
        }
        let (sockets, started) = mpsc::channel(1);
        let thread = thread::spawn(move || supervise(start, &sockets));
        let mut crash_notifier = CrashNotifier {
            socket: None,
            wants_notice: false,
            started,
        };
        let notice = CrashNotice {
            datagram: vec![7],
            to: Vec::new(),
        };
        for _ in 0..3 {
            let socket = crash_notifier
                .started
                .blocking_recv()
                .expect("it is started again");
            (crash_notifier.socket, crash_notifier.wants_notice) = (Some(socket), true);
            // The process at the other end is gone, which must not affect the loop.
            crash_notifier.keep(&notice, &Addresses::default());
            assert!(!crash_notifier.wants_notice());
        }
        drop(crash_notifier);
        thread.join().expect("the thread ends with the loop");
    }

    #[test]
    fn the_pause_grows_while_the_crash_notifier_ends_again_and_again() {
        let (mut pause, mut pauses) = (Duration::ZERO, Vec::new());
        for _ in 0..14 {
            pause = next_pause(pause, Duration::from_secs(1));
            pauses.push(pause.as_millis());
        }
        assert_eq!(
            (pauses[0], pauses[1], pauses[2], pauses[13]),
            (100, 200, 400, 300_000)
        );
        assert_eq!(next_pause(pause, PAUSE_MAX), PAUSE_FIRST);
    }

    #[test]
    fn a_withdrawn_notice_has_no_recipients() {
        assert_eq!(
            parse(&[END]),
            Some(Notice {
                links: Vec::new(),
                datagram: &[]
            })
        );
        assert_eq!(parse(b""), None, "the daemon ended before it had a notice");
    }

    #[test]
    fn the_largest_cluster_fits_into_a_message() {
        let longest = "[1111:2222:3333:4444:5555:6666:7777:8888%4294967295]:65535";
        let address: SocketAddr = longest.parse().expect("an address");
        assert_eq!(address.to_string(), longest);
        let links = (0..8).map(|link| LinkId::new(link).expect("there are eight"));
        let bound: Addresses = links.clone().map(|link| (link, address)).collect();
        let to = links.flat_map(|link| [LinkAddress { link, address }; 127]);
        let notice = CrashNotice {
            datagram: vec![7; 100],
            to: to.collect(),
        };
        assert!((60_000..=MESSAGE_BYTES_MAX).contains(&message(&notice, &bound).len()));
    }
}
