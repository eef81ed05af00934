//! A slow name server, like one behind a high-latency link.

use std::{
    net::UdpSocket,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::{Namespace, Network};

/// Answers queries for `node1`, `node2` and so on, until it is dropped.
#[derive(Debug)]
pub(crate) struct SlowNames {
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SlowNames {
    /// Starts a server on the loopback address of a network namespace. Each answer comes `delay`
    /// after its query.
    pub(crate) fn start(network: &Namespace, delay: Duration) -> Self {
        let socket = network
            .enter(|| UdpSocket::bind("127.0.0.1:53").expect("bind the port of name servers"));
        socket
            .set_read_timeout(Some(END_PERIOD))
            .expect("set a timeout");
        let ends = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let ends = Arc::clone(&ends);
            move || serve(&socket, delay, &ends)
        });
        Self {
            ends,
            thread: Some(thread),
        }
    }
}

impl Drop for SlowNames {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        let ended = self
            .thread
            .take()
            .is_none_or(|thread| thread.join().is_ok());
        assert!(ended || thread::panicking(), "the name server ends well");
    }
}

fn serve(socket: &UdpSocket, delay: Duration, ends: &AtomicBool) {
    let mut query = [0; QUERY_MAX];
    thread::scope(|scope| {
        while !ends.load(Ordering::Relaxed) {
            // An error is the timeout, or an asker that has gone.
            let Ok((len, asker)) = socket.recv_from(&mut query) else {
                continue;
            };
            let Some(answer) = answer(&query[..len]) else {
                continue;
            };
            // A resolver sends several queries at once, and their delays run at the same time.
            scope.spawn(move || {
                thread::sleep(delay);
                drop(socket.send_to(&answer, asker));
            });
        }
    });
}

/// The answer to a query for a name without dots (RFC 1035, section 4): one IPv4 address, or no
/// record.
fn answer(query: &[u8]) -> Option<Vec<u8>> {
    let len = usize::from(*query.get(HEADER)?);
    // The length, the name, an empty label, the type and the class.
    let question = query.get(HEADER..HEADER + len + 6)?;
    let name = std::str::from_utf8(&question[1..=len]).ok()?;
    let number = name
        .strip_prefix("node")
        .and_then(|number| number.parse().ok());
    let is_for_ipv4 = question[len + 1..=len + 3] == [0, 0, 1];
    let address = number.filter(|_| is_for_ipv4).map(Network::address);

    let mut answer = query[..2].to_vec();
    answer.extend([0x81, 0x80, 0, 1, 0, u8::from(address.is_some()), 0, 0, 0, 0]);
    answer.extend(question);
    if let Some(address) = address {
        // The name as a reference to the question, type A, class IN, no time to live, and four
        // bytes.
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        answer.extend(address.octets());
    }
    Some(answer)
}

/// The length of a message's header in bytes.
const HEADER: usize = 12;
/// The longest query in bytes.
const QUERY_MAX: usize = 512;
/// How long the server keeps running after it was told to stop.
const END_PERIOD: Duration = Duration::from_millis(100);
