//! Serves the metrics and the history: HTTP over a Unix socket, and metrics also over TCP if configured.
//!
//! Each of the two sockets has a normal-priority thread. It gets snapshots from the loop, which never waits for it. Each
//! connection is a task with its own timeouts, so a silent or slow client cannot block others. If there are too many
//! connections, the user or source address with the most loses one. Root has a separate connection limit.
//!
//! ```text
//! curl --abstract-unix-socket corosync-observe http://localhost/metrics
//! ```

use std::{
    collections::BTreeMap,
    io::{self, Write},
    net::SocketAddr,
    os::{
        fd::{AsFd, BorrowedFd},
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr as UnixAddress, UnixListener as StdUnixListener},
    },
    sync::{Arc, Mutex, PoisonError, mpsc::sync_channel},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use ipc::server::{close_untrusted, read_untrusted};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use protocol::NodeId;
use rustix::{
    net::{SendFlags, send},
    process::geteuid,
};
use services::executive::{Access, HistoryStep};
use tokio::{
    io::Interest,
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    runtime,
    sync::{Mutex as TaskMutex, mpsc},
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tracing::warn;

use super::{Call, history_writer::HistoryWriter};
use crate::net::{Connections, CpuBudget};

/// The state shared by all connections.
#[derive(Clone)]
pub(super) struct Responder {
    writer: HistoryWriter,
    calls: mpsc::Sender<Call>,
    /// Users and groups that have access, besides root and the daemon's own user.
    access: Arc<Mutex<Access>>,
    latest: Arc<TaskMutex<Latest>>,
    /// Held while histories are collected, because a new collection would cancel the current one.
    collection: Arc<TaskMutex<()>>,
    /// When the next collection for a non-root user may start. Collections put load on all nodes.
    rest: Arc<TaskMutex<Option<Instant>>>,
}

/// The cached metrics.
#[derive(Default)]
struct Latest {
    /// When the loop was asked for them.
    asked: Option<Instant>,
    /// `None`: the loop has not answered.
    text: Option<Bytes>,
}

/// The name of the abstract socket, which follows the instance name.
const NAME: &str = "corosync-observe";

/// A client must send its request within this time.
const REQUEST_MAX: Duration = Duration::from_secs(2);

/// A client must read the response within this time.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The loop answers within microseconds, unless it is stalled.
const LOOP_MAX: Duration = Duration::from_secs(5);

/// The timeout for each step of a collection. The ring times out earlier.
const STEP_MAX: Duration = Duration::from_secs(10);

/// Bytes of a request that are read.
const REQUEST_BYTES: usize = 4096;

/// The limit for the other members' rows in a response, in bytes. A collection stops when it exceeds this.
const COLLECTED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The cool-down after a collection, as a multiple of its duration, and its maximum.
const COOL_DOWN_FACTOR: u32 = 9;
const COOL_DOWN_MAX: Duration = Duration::from_secs(3);

/// The connection limit for root, and for all other users together. Each connection can hold a history in memory.
const LOCAL_MAX: usize = 8;

/// The limit for TCP connections. They share one copy of the metrics.
const NETWORK_MAX: usize = 64;

/// The limit for this node's own rows in a response, in bytes.
const OWN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The queue capacity for parts of histories. The loop drops the collection if the queue is full.
const STEPS_MAX: usize = 1024;

/// Metrics are cached for this long, so that clients cannot keep the loop busy.
const TEXT_AGE_MAX: Duration = Duration::from_millis(500);

/// Interval between attempts to bind an address.
const RETRY: Duration = Duration::from_secs(5);

impl Responder {
    pub(super) fn new(writer: HistoryWriter, calls: mpsc::Sender<Call>, access: Arc<Mutex<Access>>) -> Self {
        let (latest, collection, rest) = (Arc::default(), Arc::default(), Arc::default());
        Self { writer, calls, access, latest, collection, rest }
    }

    /// Starts the servers. A socket that cannot be bound disables only its own server.
    ///
    /// Clients can connect as soon as this returns. On a busy machine, the daemon can be ready before the threads have
    /// run.
    pub(super) fn start(self, instance: Option<&str>, address: Option<SocketAddr>) {
        let name = instance.map_or_else(|| NAME.to_owned(), |instance| format!("{instance}-{NAME}"));
        let shown = format!("@{name}");
        let bind_local = move || {
            let listener = StdUnixListener::bind_addr(&UnixAddress::from_abstract_name(&name)?)?;
            listener.set_nonblocking(true).map(|()| listener)
        };
        let (listener, responder) = (bind(shown, bind_local, UnixListener::from_std), self.clone());
        spawn("observe", async move { responder.serve_local(listener.await).await });
        let Some(address) = address else { return };
        let bind_network = move || crate::net::listen_tcp(address);
        let listener = bind(address.to_string(), bind_network, TcpListener::from_std);
        spawn("metrics", async move { self.serve_network(listener.await).await });
    }

    async fn serve_local(self, listener: UnixListener) {
        let (mut root, mut users) = (Connections::new(LOCAL_MAX), Connections::new(LOCAL_MAX));
        let mut budget = CpuBudget::new();
        loop {
            let accepted = listener.accept().await;
            // Responses have their own limits. Unauthorised users can cause only what follows.
            budget.skip();
            match accepted.map(|(stream, _)| (self.requester(&stream), stream)) {
                Ok((Requester::Root, stream)) => {
                    root.admit((), self.clone().answer(Connection::Local(Some(stream)), Requester::Root));
                }
                Ok((requester @ Requester::User(uid), stream)) => {
                    users.admit(uid, self.clone().answer(Connection::Local(Some(stream)), requester));
                }
                Ok((_, stream)) => forbid(stream),
                // The process is out of file descriptors.
                Err(_) => sleep(RETRY).await,
            }
            budget.limit().await;
        }
    }

    async fn serve_network(self, listener: TcpListener) {
        let (mut machines, mut budget) = (Connections::new(NETWORK_MAX), CpuBudget::new());
        loop {
            budget.limit().await;
            match listener.accept().await {
                Ok((stream, from)) => {
                    let answer = self.clone().answer(Connection::Network(stream), Requester::Machine);
                    machines.admit(from.ip().to_canonical(), answer);
                }
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Identifies the client.
    fn requester(&self, stream: &UnixStream) -> Requester {
        let Ok(peer) = getsockopt(stream, PeerCredentials) else { return Requester::Unauthorised };
        if peer.uid() == 0 || peer.uid() == geteuid().as_raw() {
            return Requester::Root;
        }
        let access = self.access.lock().unwrap_or_else(PoisonError::into_inner);
        let is_listed = access.uids.contains_key(&peer.uid()) || access.gids.contains_key(&peer.gid());
        if is_listed { Requester::User(peer.uid()) } else { Requester::Unauthorised }
    }

    /// Reads a request and responds. A client that is too slow is disconnected.
    async fn answer(self, connection: Connection, requester: Requester) {
        let Ok(Ok(line)) = timeout(REQUEST_MAX, connection.request()).await else { return };
        let answer = match target(&line) {
            Some("/metrics") => self.metrics().await,
            Some(_) if requester == Requester::Machine => {
                refusal("404 Not Found", "only /metrics is available over TCP\n")
            }
            Some(path) => match path.strip_prefix("/history?since=").map(str::parse) {
                Some(Ok(since)) => self.history(since, requester).await,
                _ => refusal("404 Not Found", "available paths: /metrics and /history?since=MILLISECONDS\n"),
            },
            None => refusal("400 Bad Request", "malformed HTTP request\n"),
        };
        let _ = timeout(ANSWER_MAX, connection.send(&answer)).await;
    }

    async fn metrics(&self) -> Vec<Bytes> {
        let mut latest = self.latest.lock().await;
        if latest.asked.is_none_or(|asked| asked.elapsed() > TEXT_AGE_MAX) {
            let (tell, mut told) = mpsc::channel(1);
            let ask = async {
                self.calls.send(Call::Snapshot(tell)).await.ok()?;
                told.recv().await
            };
            let snapshot = timeout(LOOP_MAX, ask).await.ok().flatten();
            latest.text = snapshot.map(|snapshot| snapshot.text().into());
            latest.asked = Some(Instant::now());
        }
        match &latest.text {
            Some(text) => {
                vec![
                    head("200 OK", "application/openmetrics-text; version=1.0.0; charset=utf-8"),
                    text.clone(),
                ]
            }
            None => refusal("503 Service Unavailable", "the daemon is not responding\n"),
        }
    }

    /// This node's rows, then those of the other members, and at the end the missing members.
    async fn history(&self, since: u64, requester: Requester) -> Vec<Bytes> {
        let (rows, missing) = self.collect(since, requester).await;
        let mut answer = vec![head("200 OK", "application/jsonl")];
        // The disk may not respond. The other members' rows are still useful.
        if let Some(own) = self.own_rows(since).await {
            answer.push(own.into());
        }
        let missing = missing.map(|nodes| nodes.iter().map(|node| node.get()).collect::<Vec<_>>());
        let end = serde_json::json!({ "is_complete": missing.is_some(), "missing": missing });
        answer.push(rows.into());
        answer.push(format!("{end}\n").into());
        answer
    }

    /// This node's rows. `None` if the disk does not respond.
    ///
    /// The history thread cannot wake a task, because its own descriptor table is older than this runtime. A helper thread
    /// therefore waits for it.
    async fn own_rows(&self, since: u64) -> Option<Vec<u8>> {
        let (tell, told) = sync_channel(1);
        self.writer.read(since, OWN_BYTES_MAX, move |rows| drop(tell.send(rows)));
        spawn_blocking(move || told.recv_timeout(LOOP_MAX).ok()).await.ok().flatten()
    }

    /// Collects the histories of the other members, once it is this client's turn.
    async fn collect(&self, since: u64, requester: Requester) -> Collected {
        let mut rest = match requester {
            Requester::Root => None,
            _ => Some(Arc::clone(&self.rest).lock_owned().await),
        };
        if let Some(until) = rest.as_deref().copied().flatten() {
            sleep(until.saturating_duration_since(Instant::now())).await;
        }
        let turn = Arc::clone(&self.collection).lock_owned().await;
        let calls = self.calls.clone();
        // It continues if the client disconnects, because the members keep sending until it is complete.
        let collection = tokio::spawn(async move {
            let (begin, (steps, parts)) = (Instant::now(), mpsc::channel(STEPS_MAX));
            let collected = match calls.send(Call::Collect { since, steps }).await {
                Ok(()) => collect(parts).await,
                Err(_) => Collected::default(),
            };
            drop(turn);
            if let Some(rest) = &mut rest {
                **rest = Some(Instant::now() + (begin.elapsed() * COOL_DOWN_FACTOR).min(COOL_DOWN_MAX));
            }
            collected
        });
        collection.await.unwrap_or_default()
    }
}

/// The rows of the other members, and the members that have not answered; `None` if the collection was dropped.
type Collected = (Vec<u8>, Option<Vec<NodeId>>);

async fn collect(mut steps: mpsc::Receiver<HistoryStep>) -> Collected {
    let mut whole = Vec::new();
    // The beginning of a row whose end comes with the next part.
    let mut cut: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
    while let Ok(Some(step)) = timeout(STEP_MAX, steps.recv()).await {
        match step {
            HistoryStep::Part { node, rows } => {
                let waiting = cut.entry(node).or_default();
                waiting.extend_from_slice(&rows);
                if let Some(end) = waiting.iter().rposition(|byte| *byte == b'\n') {
                    let rest = waiting.split_off(end + 1);
                    whole.append(&mut std::mem::replace(waiting, rest));
                }
                if whole.len() + waiting.len() > COLLECTED_BYTES_MAX {
                    break;
                }
            }
            HistoryStep::Complete { missing } => return (whole, Some(missing)),
            HistoryStep::Read(_) => {}
        }
    }
    (whole, None)
}

/// The identity of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Requester {
    /// Root, or the daemon's own user.
    Root,
    /// A user who may read the cluster's state.
    User(u32),
    /// A TCP client on any machine.
    Machine,
    /// A user without access.
    Unauthorised,
}

const FORBIDDEN: &str = "to permit it, add a uidgid section for this user with may = \"read\", and reload\n";

/// Refuses a client without reading its request.
fn forbid(stream: UnixStream) {
    let Ok(mut stream) = stream.into_std() else { return };
    for part in refusal("403 Forbidden", FORBIDDEN) {
        // The socket buffer has room for this short response.
        let _ = stream.write_all(&part);
    }
    close_untrusted(stream.into());
}

fn head(status: &str, kind: &str) -> Bytes {
    format!("HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nConnection: close\r\n\r\n").into()
}

fn refusal(status: &str, text: &'static str) -> Vec<Bytes> {
    vec![head(status, "text/plain; charset=utf-8"), Bytes::from_static(text.as_bytes())]
}

/// A client's connection.
enum Connection {
    /// `None` only while it is being closed.
    Local(Option<UnixStream>),
    Network(TcpStream),
}

impl Connection {
    /// Reads a request. Returns its first line.
    async fn request(&self) -> io::Result<String> {
        let mut request = Vec::new();
        while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < REQUEST_BYTES {
            let mut part = [0; 1024];
            let bytes =
                self.when_ready(Interest::READABLE, |socket| read_untrusted(socket, &mut part)).await?;
            if bytes == 0 {
                break;
            }
            request.extend_from_slice(part.get(..bytes).unwrap_or_default());
        }
        let text = String::from_utf8_lossy(&request);
        Ok(text.lines().next().unwrap_or_default().to_owned())
    }

    async fn send(&self, parts: &[Bytes]) -> io::Result<()> {
        for part in parts {
            let mut sent = 0;
            while let Some(rest) = part.get(sent..).filter(|rest| !rest.is_empty()) {
                sent += self
                    .when_ready(Interest::WRITABLE, |socket| Ok(send(socket, rest, SendFlags::NOSIGNAL)?))
                    .await?;
            }
        }
        Ok(())
    }

    /// Runs the operation as soon as the socket is ready.
    async fn when_ready<R>(
        &self,
        interest: Interest,
        mut act: impl FnMut(BorrowedFd<'_>) -> io::Result<R>,
    ) -> io::Result<R> {
        match self {
            Self::Local(Some(stream)) => stream.async_io(interest, || act(stream.as_fd())).await,
            Self::Local(None) => Err(io::ErrorKind::NotConnected.into()),
            Self::Network(stream) => stream.async_io(interest, || act(stream.as_fd())).await,
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Self::Local(stream) = self
            && let Some(Ok(stream)) = stream.take().map(UnixStream::into_std)
        {
            close_untrusted(stream.into());
        }
    }
}

/// The path in the first line of a request.
fn target(line: &str) -> Option<&str> {
    line.strip_prefix("GET ")?.split(' ').next()
}

/// Binds an address immediately. The future registers the socket with its runtime, or retries: the address may appear
/// later than the daemon starts, or be in use.
fn bind<S, T>(
    address: String,
    bind: impl Fn() -> io::Result<S>,
    register: fn(S) -> io::Result<T>,
) -> impl Future<Output = T> {
    let first = bind();
    async move {
        match first.and_then(register) {
            Ok(listener) => return listener,
            Err(error) => warn!(address, %error, "cannot bind the metrics and history server: retrying"),
        }
        loop {
            sleep(RETRY).await;
            if let Ok(listener) = bind().and_then(register) {
                return listener;
            }
        }
    }
}

/// Runs a server on a dedicated thread.
fn spawn(name: &str, server: impl Future<Output = ()> + Send + 'static) {
    let serve = move || match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(server),
        Err(error) => warn!(%error, "cannot start the metrics and history server"),
    };
    if let Err(error) = thread::Builder::new().name(name.to_owned()).spawn(serve) {
        warn!(%error, "cannot start the thread for the metrics and history server");
    }
}

#[cfg(test)]
mod tests {
    use std::{io::IoSlice, mem::MaybeUninit, net};

    use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, sendmsg, sockopt};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::observe::history_files::HistoryFiles;

    fn responder(directory: &tempfile::TempDir) -> Responder {
        let history = HistoryFiles::new(directory.path().join("history"), 1 << 20);
        let node = NodeId::new(1).expect("not zero");
        let writer = HistoryWriter::start(history, node, Box::new(|_| {})).expect("a thread");
        Responder::new(writer, mpsc::channel(1).0, Arc::default())
    }

    fn send_along(socket: &UnixStream, descriptor: &net::TcpStream) {
        let descriptors = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(&descriptors)), "there is room");
        sendmsg(socket, &[IoSlice::new(b"x")], &mut control, SendFlags::empty()).expect("sent");
    }

    #[test]
    fn programs_can_connect_before_the_thread_has_run() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let responder = responder(&directory);
        for round in 0..8 {
            let instance = format!("early-{}-{round}", std::process::id());
            let address =
                UnixAddress::from_abstract_name(format!("{instance}-{NAME}")).expect("a short name");
            responder.clone().start(Some(&instance), None);
            std::os::unix::net::UnixStream::connect_addr(&address).expect("it listens");
        }
    }

    #[test]
    fn each_program_that_asks_for_the_history_gets_the_rows_of_this_node() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let responder = responder(&directory);
        responder.writer.begin();
        // As in the daemon, the thread of the history is older, and does not have the descriptors of this runtime.
        let tasks = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        for _ in 0..3 {
            let answer = tasks.block_on(responder.history(0, Requester::Root));
            let has_row = |part: &Bytes| String::from_utf8_lossy(part).contains("\"started\"");
            assert!(answer.iter().any(has_row), "{answer:?}");
        }
    }

    #[tokio::test]
    async fn silent_connections_keep_no_other_waiting() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(responder(&directory).serve_network(listener));
        let begin = Instant::now();
        let mut silent = Vec::new();
        for _ in 0..2 * NETWORK_MAX {
            silent.push(TcpStream::connect(address).await.expect("connected"));
        }
        let mut client = TcpStream::connect(address).await.expect("connected");
        client.write_all(b"GET /other HTTP/1.1\r\n\r\n").await.expect("sent");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
        // One after the other, they would take twice as long.
        let elapsed = begin.elapsed();
        assert!(
            elapsed < REQUEST_MAX * u32::try_from(NETWORK_MAX).expect("few"),
            "it waited for {elapsed:?}"
        );
    }

    #[tokio::test]
    async fn a_descriptor_that_a_program_sends_along_keeps_no_other_waiting() {
        const LINGER: Duration = Duration::from_secs(20);
        // Its last bytes do not fit into the buffers, so closing it blocks for the linger time.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
        let lingering =
            net::TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        lingering.set_nonblocking(true).expect("a mode");
        while rustix::io::write(&lingering, &[0; 65_536]).is_ok() {}
        lingering.set_nonblocking(false).expect("a mode");
        sockopt::set_socket_linger(&lingering, Some(LINGER)).expect("an option");

        let (client, server) = UnixStream::pair().expect("sockets");
        send_along(&client, &lingering);
        drop(lingering);
        let begin = Instant::now();
        let connection = Connection::Local(Some(server));
        connection.request().await.expect_err("the descriptor is not received");
        drop(connection);
        assert!(begin.elapsed() < LINGER / 2, "it waited for {:?}", begin.elapsed());
        drop((client, listener));
    }

    #[test]
    fn only_requests_for_a_path_have_one() {
        assert_eq!(target("GET /metrics HTTP/1.1"), Some("/metrics"));
        assert_eq!(target("POST /metrics HTTP/1.1"), None);
        assert_eq!(target(""), None);
    }

    #[tokio::test]
    async fn rows_that_come_in_two_parts_are_collected_whole() {
        let (steps, parts) = mpsc::channel(8);
        let node = |number| NodeId::new(number).expect("not zero");
        let part = |number, rows: &'static [u8]| HistoryStep::Part { node: node(number), rows: rows.into() };
        for step in [
            part(2, b"{a}\n{b"),
            part(3, b"{c}\n"),
            part(2, b"}\n"),
            HistoryStep::Complete { missing: vec![node(4)] },
        ] {
            steps.send(step).await.expect("there is room");
        }
        assert_eq!(collect(parts).await, (b"{a}\n{c}\n{b}\n".to_vec(), Some(vec![node(4)])));
    }
}
