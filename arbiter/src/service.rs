//! `corosync-arbiter serve`: one thread answers claims, and another watches the state directory, so
//! that a slow disk delays no answer.

use std::{
    convert::Infallible,
    env,
    io::{self, IoSliceMut},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::{Arc, Mutex},
    thread,
    time::{self, Duration},
};

use arbiter::{Arbiter, Invitation};
use protocol::{Instant, arbiter::PORT};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::event::{PollFd, PollFlags, poll};
use socket2::{Domain, Socket, Type};
use tracing::{info, warn};
use zeroize::Zeroizing;

use crate::store::Store;

/// Further invitations, separated by white space, for containers without a volume.
const VARIABLE: &str = "COROSYNC_ARBITER_INVITATIONS";

/// How soon `join` and `leave` take effect.
const SCAN_PERIOD: Duration = Duration::from_secs(1);

/// The arbiter with its clock. The clock is read under the lock, so that the arbiter never sees it
/// go backwards.
struct Service {
    arbiter: Mutex<Arbiter>,
    origin: time::Instant,
}

impl Service {
    fn with<T>(&self, act: impl FnOnce(&mut Arbiter, Instant) -> T) -> T {
        let mut arbiter = self
            .arbiter
            .lock()
            .expect("no thread panics with this lock");
        act(&mut arbiter, Instant::from_nanos(0) + self.origin.elapsed())
    }

    fn serve(&self, invitations: &[Invitation]) -> Result<(), String> {
        let instance =
            getrandom::u64().map_err(|error| format!("cannot get a random number: {error}"))?;
        self.with(|arbiter, now| arbiter.serve(now, instance, invitations));
        Ok(())
    }
}

pub(crate) fn run(store: Store, listen: Option<SocketAddr>) -> Result<Infallible, String> {
    let text = Zeroizing::new(
        env::var_os(VARIABLE)
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
    );
    let given: Result<Vec<_>, _> = text.split_whitespace().map(Invitation::from_text).collect();
    let given = given.map_err(|error| format!("{VARIABLE}: {error}"))?;
    let directory = store.0.display();
    let lock = store.lock().map_err(|error| store.explain(&error))?;
    let _lock =
        lock.ok_or_else(|| format!("another corosync-arbiter already serves {directory}"))?;
    let socket = match listen {
        Some(address) => bind(address),
        // The kernel may have no IPv6.
        None => bind((Ipv6Addr::UNSPECIFIED, PORT).into())
            .or_else(|_| bind((Ipv4Addr::UNSPECIFIED, PORT).into())),
    };
    let port = listen.map_or_else(|| format!("UDP port {PORT}"), |address| address.to_string());
    let socket = socket.map_err(|error| format!("cannot listen on {port}: {error}"))?;
    info!(version = env!("CARGO_PKG_VERSION"), "listening on {port}");

    let service = Arc::new(Service {
        arbiter: Mutex::default(),
        origin: time::Instant::now(),
    });
    service.serve(&given)?;
    let watched = Arc::clone(&service);
    thread::Builder::new()
        .spawn(move || watch(&store, &given, &watched))
        .and_then(|_| answer(&socket, &service))
        .map_err(|error| format!("cannot serve {port}: {error}"))
}

fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn watch(store: &Store, given: &[Invitation], service: &Service) {
    let mut served = given.to_vec();
    let mut logged = Vec::new();
    loop {
        let errors = match store.read() {
            Ok(mut stored) => {
                stored.invitations.extend_from_slice(given);
                // A failing disk must not cost a cluster its vote.
                if !stored.errors.is_empty() {
                    served.retain(|old| !stored.invitations.contains(old));
                    stored.invitations.append(&mut served);
                }
                served = stored.invitations;
                stored.errors.extend(service.serve(&served).err());
                stored.errors
            }
            Err(error) => vec![format!("{}: {error}", store.0.display())],
        };
        for error in errors.iter().filter(|error| !logged.contains(*error)) {
            warn!(%error, "cannot read all invitations: no cluster is dropped until that is fixed");
        }
        logged = errors;
        thread::sleep(SCAN_PERIOD);
    }
}

fn answer(socket: &UdpSocket, service: &Service) -> io::Result<Infallible> {
    let state = UdpSocketState::new(socket.into())?;
    // The kernel may merge the datagrams of one sender.
    let mut buffer = vec![0; 1 << 16];
    let mut received = [RecvMeta::default()];
    loop {
        if state
            .recv(
                socket.into(),
                &mut [IoSliceMut::new(&mut buffer)],
                &mut received,
            )
            .is_err()
        {
            match poll(&mut [PollFd::new(socket, PollFlags::IN)], None) {
                Ok(_) | Err(rustix::io::Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            }
        }
        let RecvMeta {
            addr: destination,
            len,
            stride,
            dst_ip: src_ip,
            ..
        } = received[0];
        let from = SocketAddr::new(destination.ip().to_canonical(), destination.port());
        for datagram in buffer[..len].chunks(stride.max(1)) {
            if let Some(contents) =
                &service.with(|arbiter, now| arbiter.handle_datagram(now, from, datagram))
            {
                let answer = Transmit {
                    destination,
                    ecn: None,
                    contents,
                    segment_size: None,
                    src_ip,
                };
                // The node asks again.
                let _ = state.try_send(socket.into(), &answer);
            }
        }
    }
}
