//! `corosync-arbiter serve`: one thread answers claims, one watches the state directory, one writes the
//! records, and one tests the disk. So a slow disk delays no answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    env, io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
    time::{self, Duration},
};

use arbiter::{Arbiter, Invitation, RecordWrite};
use protocol::{
    Instant,
    arbiter::{ArbiterKeyId, PORT, Side},
};
use throttle::Throttle;
use tracing::{error, info, warn};
use zeroize::Zeroizing;

use crate::{
    disk::{Disk, DiskFault},
    port::Port,
    record_file::RecordError,
    store::{RecordFault, Store, Stored},
};

/// Further invitations, separated by white space, for containers.
const VARIABLE: &str = "COROSYNC_ARBITER_INVITATIONS";

/// How soon `join` and `leave` take effect.
const SCAN_PERIOD: Duration = Duration::from_secs(1);

/// The arbiter with its clock and its port. The clock is read under the lock, so that the arbiter
/// never sees it go backwards.
struct Service {
    arbiter: Mutex<Arbiter>,
    write_due: Condvar,
    origin: time::Instant,
    port: Port,
}

const NOT_POISONED: &str = "no thread panics with this lock";

impl Service {
    fn lock(&self) -> MutexGuard<'_, Arbiter> {
        self.arbiter.lock().expect(NOT_POISONED)
    }

    fn now(&self) -> Instant {
        Instant::from_nanos(0) + self.origin.elapsed()
    }

    fn with<T>(&self, act: impl FnOnce(&mut Arbiter, Instant) -> T) -> T {
        let mut arbiter = self.lock();
        let result = act(&mut arbiter, self.now());
        if arbiter.take_new_write() {
            self.write_due.notify_one();
        }
        result
    }

    fn next_write(&self) -> RecordWrite {
        let mut arbiter = self.lock();
        loop {
            let now = self.now();
            let wait = match arbiter.begin_write(now) {
                Ok(write) => return write,
                Err(due) => due.since(now),
            };
            arbiter = self
                .write_due
                .wait_timeout(arbiter, wait)
                .expect(NOT_POISONED)
                .0;
        }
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
    let port = match listen {
        Some(address) => Port::bind(address),
        // The kernel may have no IPv6.
        None => Port::bind((Ipv6Addr::UNSPECIFIED, PORT).into())
            .or_else(|_| Port::bind((Ipv4Addr::UNSPECIFIED, PORT).into())),
    };
    let name = listen.map_or_else(|| format!("UDP port {PORT}"), |address| address.to_string());
    let port = port.map_err(|error| format!("cannot listen on {name}: {error}"))?;
    info!(version = env!("CARGO_PKG_VERSION"), "listening on {name}");

    serve(store, given, port).map_err(|error| format!("cannot serve {name}: {error}"))
}

fn serve(store: Store, given: Vec<Invitation>, port: Port) -> io::Result<Infallible> {
    let service = Arc::new(Service {
        arbiter: Mutex::default(),
        write_due: Condvar::new(),
        origin: time::Instant::now(),
        port,
    });
    let disk = Disk::start(store.clone())?;
    let writer = Arc::clone(&service);
    thread::Builder::new().spawn(move || write_records(disk, &writer))?;
    let watched = Arc::clone(&service);
    thread::Builder::new().spawn(move || watch(&store, &given, &watched))?;
    answer(&service)
}

fn watch(store: &Store, given: &[Invitation], service: &Service) {
    let mut served: Vec<Invitation> = Vec::new();
    let mut logged = Vec::new();
    loop {
        let mut stored = store.read().unwrap_or_else(|error| Stored {
            invitations: Vec::new(),
            errors: vec![format!("{}: {error}", store.0.display())],
        });
        stored.invitations.extend_from_slice(given);
        // A failing disk must not cost a cluster its vote.
        if !stored.errors.is_empty() {
            let unread = served
                .iter()
                .filter(|old| !stored.invitations.contains(old));
            stored
                .invitations
                .extend(unread.cloned().collect::<Vec<_>>());
        }
        match getrandom::u64() {
            Ok(instance) => {
                let records = read_new_records(store, &served, &mut stored);
                served = stored.invitations;
                service.with(|arbiter, now| arbiter.serve(now, instance, &served, records));
            }
            Err(error) => stored
                .errors
                .push(format!("cannot get a random number: {error}")),
        }
        for error in stored
            .errors
            .iter()
            .filter(|error| !logged.contains(*error))
        {
            warn!(%error, "cannot read all clusters: none is dropped until that is fixed");
        }
        logged = stored.errors;
        thread::sleep(SCAN_PERIOD);
    }
}

/// The records of the clusters that are not `served` yet. One that a later release has written must
/// not be overwritten, so its cluster is left out.
fn read_new_records(
    store: &Store,
    served: &[Invitation],
    stored: &mut Stored,
) -> BTreeMap<ArbiterKeyId, Side> {
    let known: BTreeSet<_> = served.iter().map(|it| it.key.id()).collect();
    let mut records = BTreeMap::new();
    stored.invitations.retain(|invitation| {
        let key = invitation.key.id();
        if known.contains(&key) {
            return true;
        }
        let path = store.record_path(key);
        match store.read_record(key) {
            Ok(current) => records.extend([(key, current)]),
            Err(RecordFault::Content(later @ RecordError::Later(_))) => {
                stored.errors.push(format!("{}: {later}", path.display()));
                return false;
            }
            Err(error) => error!(
                cluster = invitation.cluster(), file = %path.display(), %error,
                "the record is lost: no half of the cluster gets the vote until nodes with quorum \
                 have restored it"
            ),
        }
        true
    });
    records
}

fn write_records(mut disk: Disk, service: &Service) {
    // The last result for each cluster, so that the log has only the changes.
    let mut logged = BTreeMap::new();
    loop {
        let RecordWrite { key, current } = service.next_write();
        let result = disk.keep_record(key, &current);
        let has_succeeded = result.is_ok();
        for (path, answer) in
            service.with(|arbiter, now| arbiter.end_write(now, key, has_succeeded))
        {
            // The node asks again.
            let _ = service.port.send(path, &answer);
        }
        let result = result.map(|()| current);
        if logged.insert(key, result.clone()).as_ref() == Some(&result) {
            continue;
        }
        match result {
            Ok(current) => info!(%key, nodes = ?arbiter::ids(&current), "these nodes are current"),
            Err(DiskFault { file, error }) => error!(
                %key, file = %file.display(), %error,
                "cannot store the record: no half of the cluster can take over"
            ),
        }
    }
}

fn answer(service: &Service) -> io::Result<Infallible> {
    let port = &service.port;
    let mut log = Throttle::<time::Instant>::default();
    // The kernel may merge the datagrams of one sender.
    let mut buffer = vec![0; 1 << 16];
    loop {
        let (path, datagrams) = port.receive(&mut buffer)?;
        for datagram in datagrams {
            let Some(answer) =
                service.with(|arbiter, now| arbiter.handle_datagram(now, path, datagram))
            else {
                continue;
            };
            // After other errors, the node asks again.
            let sent = port.send(path, &answer);
            if sent.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                let result = port.renew().and_then(|()| port.send(path, &answer));
                if let Some(suppressed) = log.admit(time::Instant::now(), ()) {
                    warn!(
                        error = result.err().map(tracing::field::display),
                        suppressed,
                        "replacing the socket, because its answers are stuck in this machine: check \
                         the network cards with `tc -s qdisc`"
                    );
                }
            }
        }
    }
}
