//! Contenders that judge the order of a lock's waiters while a test causes faults.
//!
//! They speak HTTP themselves. The library repeats a lost claim without telling its caller, which
//! would look like a waiter that has lost its place.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use corosync_client::session::{Claim, ClaimState, Claims};
use histories::{QueuedClaim, WaiterOrder};
use lab::{Cluster, HANG, now_ns};
use serde_json::json;

/// Three contenders and an observer on each node.
pub(super) struct QueueJudge {
    order: Arc<Mutex<WaiterOrder>>,
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

const INTERVAL: Duration = Duration::from_millis(250);

/// The nodes share a clock, but a daemon reads it only once in each turn of its loop.
const CLOCK_ERROR_NS: u64 = 500_000_000;

impl QueueJudge {
    pub(super) fn start(cluster: &Cluster, name: &'static str) -> Self {
        let mut order = WaiterOrder::default();
        order.clock_error = Some(CLOCK_ERROR_NS);
        let mut judge = Self {
            order: Arc::new(Mutex::new(order)),
            is_over: Arc::default(),
            threads: Vec::new(),
        };
        for node in 1..=cluster.spec().nodes {
            // The threads inherit the namespace.
            cluster.network().node(node).enter(|| {
                for client in 0..3 {
                    judge.repeat(move || contend(name, client));
                }
                let order = Arc::clone(&judge.order);
                judge.repeat(move || observe(name, node.into(), &order));
            });
        }
        judge
    }

    fn repeat(&mut self, step: impl Fn() -> io::Result<()> + Send + 'static) {
        let is_over = Arc::clone(&self.is_over);
        self.threads.push(thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                // It fails while the daemon is down.
                drop(step());
                thread::sleep(INTERVAL);
            }
        }));
    }

    /// Returns how many pairs of waiters were judged. Panics if one was out of order.
    pub(super) fn finish(self) -> u64 {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("the waiters were in order");
        }
        self.order.lock().expect("no thread has failed").pairs
    }
}

fn connect(timeout: Duration) -> io::Result<UnixStream> {
    let socket = UnixStream::connect_addr(&SocketAddr::from_abstract_name("corosync-admin")?)?;
    socket.set_read_timeout(Some(timeout))?;
    Ok(socket)
}

/// Claims the lock once, and hangs up when it waits no more.
fn contend(name: &str, client: u64) -> io::Result<()> {
    let socket = connect(INTERVAL)?;
    let send = |request: serde_json::Value| {
        let line = format!("{request}\n");
        (&socket).write_all(format!("{:x}\r\n{line}\r\n", line.len()).as_bytes())
    };
    let head = "POST /v1/session?timeout_ms=2000 HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n";
    (&socket).write_all(head.as_bytes())?;
    let value = QueuedClaim::value(client, now_ns());
    send(json!({"request": "claim", "id": 1, "kind": "lock", "name": name, "value": value}))?;
    for line in BufReader::new(&socket).lines() {
        match line {
            Ok(line) if line.contains("granted") || line.contains("message") => break,
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                send(json!({"request": "renew", "stamp": 0}))?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn observe(name: &str, node: u32, order: &Mutex<WaiterOrder>) -> io::Result<()> {
    let mut claims = queue(name)?;
    claims.retain(|claim| claim.state == ClaimState::Waiting);
    let waiters: Vec<_> = claims
        .iter()
        .filter_map(|claim| QueuedClaim::parse(claim.node, &claim.value))
        .collect();
    let verdict = order
        .lock()
        .expect("no thread fails with it")
        .observe(node, now_ns(), &waiters);
    assert_eq!(verdict, Ok(()));
    Ok(())
}

/// The claims of a name, as the daemon in this thread's namespace lists them, even without quorum.
pub(super) fn queue(name: &str) -> io::Result<Vec<Claim>> {
    let mut socket = connect(HANG)?;
    socket.write_all(
        format!("GET /v1/claims?name={name}&partial=true HTTP/1.0\r\n\r\n").as_bytes(),
    )?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;
    let (_, body) = response
        .split_once("\r\n\r\n")
        .ok_or(ErrorKind::UnexpectedEof)?;
    Ok(serde_json::from_str::<Claims>(body)?.claims)
}
