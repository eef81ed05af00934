//! A client process that uses Debian's unmodified libcpg: `tests/lab/c/cpg_order.c`.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
    time::Duration,
};

use serde::Deserialize;

use crate::{
    HANG, Process,
    clients::dialogue::{Dialogue, compile},
    cluster::process::Ended,
};

/// Processes in a group: (node, pid, reason). The reason is 0 in a list of members.
pub type Members = Vec<(u32, u32, u32)>;

/// A client's counters. Times are on the clock of [`now_ns`](crate::now_ns).
#[derive(Clone, Debug, Deserialize)]
pub struct Report {
    /// The time of this report.
    pub t_ns: u64,
    /// Messages that the daemon accepted from this client.
    pub sent: u64,
    /// Messages delivered to this client, including its own.
    pub delivered: u64,
    /// The total length of the delivered messages.
    pub bytes: u64,
    /// A hash over all delivered messages in order.
    pub hash: String,
    /// Time of the first attempt to send; 0 if there was none.
    pub first_send_ns: u64,
    /// Time of the first delivery; 0 if there was none.
    pub first_delivery_ns: u64,
    /// Time of the last delivery; 0 if there was none.
    pub last_delivery_ns: u64,
    /// The number of `CS_ERR_TRY_AGAIN` replies.
    pub try_again: u64,
    /// The longest time from such a reply to the next accepted message.
    pub try_again_longest_ns: u64,
    /// The longest time without a delivery since the last command `gap`.
    pub gap_longest_ns: u64,
}

/// An event that a client reports, as one line of JSON.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
#[expect(missing_docs, reason = "the fields are those of libcpg's callbacks")]
pub enum Event {
    /// The client has connected, and the daemon has accepted its join.
    Connected { t_ns: u64, node: u32, pid: u32 },
    /// The group has changed, after `delivered` messages with this hash.
    Confchg {
        t_ns: u64,
        delivered: u64,
        hash: String,
        members: Members,
        left: Members,
        joined: Members,
    },
    /// The ring has changed.
    Ring {
        t_ns: u64,
        rep: u32,
        seq: u64,
        members: BTreeSet<u32>,
    },
    /// Answer to `report`.
    Report(Report),
    /// The number of messages that `expect` named was delivered.
    Reached(Report),
    /// Answer to `drain`: all messages that the client had to send were delivered to itself.
    Drained(Report),
    /// The client has finalised its handle and exits.
    End(Report),
    /// Answer to `leave`.
    Left { t_ns: u64, error: i32 },
    /// Answer to `groups`: (group, node, pid).
    Groups {
        t_ns: u64,
        entries: Vec<(String, u32, u32)>,
    },
    /// A delivered message is wrong. The client exits.
    Fault {
        what: String,
        node: u32,
        pid: u32,
        counter: u64,
        have: u64,
        want: u64,
        delivered: u64,
    },
    /// A call failed permanently, for example because the daemon has died. The client exits.
    Lost {
        t_ns: u64,
        call: String,
        error: i32,
        delivered: u64,
    },
}

/// How and where in the order a process left a group.
#[derive(Clone, Debug)]
pub struct Departure {
    /// The time of the client's notification.
    pub t_ns: u64,
    /// libcpg's reason: 2 leave, 3 node down, 5 process down.
    pub reason: u32,
    /// The number of messages delivered before the departure, and the hash over them.
    pub place: (u64, String),
}

/// Options of a client process.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The group that the client joins.
    pub group: String,
    /// Determines sizes and contents of the messages. It must be equal for all clients of a group.
    pub seed: u64,
    /// Bytes in each message. `None`: mixed sizes, 1 byte to 1 MiB.
    pub size: Option<usize>,
    /// Whether the client verifies the content of delivered messages.
    pub verify: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            group: "order".into(),
            seed: 1,
            size: None,
            verify: true,
        }
    }
}

/// A running client process.
#[derive(Debug)]
pub struct Client(Dialogue<Event>);

impl Client {
    /// Starts a client with the command that `on_node` builds from the program's path. The client
    /// itself retries until the daemon accepts its connection.
    #[must_use]
    pub fn start(on_node: impl FnOnce(&Path) -> Command, options: &ClientOptions) -> Self {
        let mut command = on_node(client_program());
        command
            .arg("--group")
            .arg(&options.group)
            .arg("--seed")
            .arg(options.seed.to_string());
        if let Some(size) = options.size {
            command.arg("--size").arg(size.to_string());
        }
        if !options.verify {
            command.arg("--no-verify");
        }
        Self(Dialogue::start(&mut command))
    }

    /// The client's process.
    pub fn process(&mut self) -> &mut Process {
        self.0.process()
    }

    /// The client's pid.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// All events received from the client so far. [`mark`](Self::mark) and the waiting functions
    /// update this list.
    #[must_use]
    pub fn history(&self) -> &[Event] {
        self.0.history()
    }

    /// The number of events so far: a position for [`wait_after`](Self::wait_after).
    pub fn mark(&mut self) -> usize {
        self.0.mark()
    }

    /// Sends a command to the client; see `cpg_order.c`.
    pub fn command(&mut self, line: &str) {
        self.0.command(line);
    }

    /// Waits for an event, including those already received.
    pub fn wait_for<T>(&mut self, what: &str, choose: impl FnMut(&Event) -> Option<T>) -> T {
        self.wait_after(0, what, choose)
    }

    /// Waits for an event after the position `mark`.
    ///
    /// # Panics
    /// If the event does not arrive within [`HANG`], or the client reports a fault or exits first.
    pub fn wait_after<T>(
        &mut self,
        mark: usize,
        what: &str,
        mut choose: impl FnMut(&Event) -> Option<T>,
    ) -> T {
        match self.try_wait_after(mark, HANG, &mut choose) {
            Some(found) => found,
            None => panic!(
                "client {}: no {what}; last events: {:#?}",
                self.pid(),
                self.last_events()
            ),
        }
    }

    /// Waits for an event after the position `mark`. `None` if it does not arrive in time or the
    /// client has exited.
    pub fn try_wait_after<T>(
        &mut self,
        mark: usize,
        limit: Duration,
        mut choose: impl FnMut(&Event) -> Option<T>,
    ) -> Option<T> {
        let pid = self.pid();
        self.0.try_wait_after(mark, limit, |event| {
            let found = choose(event);
            assert!(
                found.is_some() || !matches!(event, Event::Fault { .. }),
                "client {pid}: {event:?}"
            );
            found
        })
    }

    /// Waits until the group has exactly one process on each of these nodes and no others.
    pub fn wait_members(&mut self, mark: usize, nodes: &[u32]) {
        self.wait_after(
            mark,
            &format!("group on nodes {nodes:?}"),
            |event| match event {
                Event::Confchg { members, .. } => members
                    .iter()
                    .map(|member| member.0)
                    .eq(nodes.iter().copied())
                    .then_some(()),
                _ => None,
            },
        );
    }

    /// Waits until the ring has exactly these nodes. Returns the time of the client's notification.
    pub fn wait_ring(&mut self, mark: usize, nodes: &[u32]) -> u64 {
        self.wait_after(
            mark,
            &format!("ring of nodes {nodes:?}"),
            |event| match event {
                Event::Ring { members, t_ns, .. } => members.iter().eq(nodes).then_some(*t_ns),
                _ => None,
            },
        )
    }

    /// Waits until the last ring that the client was notified of has exactly these nodes.
    pub fn wait_for_last_ring(&mut self, nodes: &[u32]) {
        let mark = self.mark();
        let newest = self.history()[..mark]
            .iter()
            .rposition(|event| matches!(event, Event::Ring { .. }));
        self.wait_ring(newest.unwrap_or(0), nodes);
    }

    /// Waits until the number of messages given to `expect` was delivered.
    pub fn wait_reached(&mut self, mark: usize) -> Report {
        self.wait_progress(mark, "end of the messages", |event| match event {
            Event::Reached(report) => Some(report.clone()),
            _ => None,
        })
    }

    /// Waits until all messages that the client had to send were delivered to itself.
    pub fn drain(&mut self) -> Report {
        let mark = self.mark();
        self.command("drain");
        self.wait_progress(mark, "return of its own messages", |event| match event {
            Event::Drained(report) => Some(report.clone()),
            _ => None,
        })
    }

    /// Like [`wait_after`](Self::wait_after), but continues to wait as long as messages are still
    /// delivered.
    fn wait_progress<T>(
        &mut self,
        mark: usize,
        what: &str,
        choose: impl Fn(&Event) -> Option<T>,
    ) -> T {
        let mut delivered_before = None;
        loop {
            if let Some(found) = self.try_wait_after(mark, HANG, &choose) {
                return found;
            }
            let report = self.report();
            let is_stuck = delivered_before == Some(report.delivered);
            assert!(
                !is_stuck,
                "client {}: no {what}: {report:?}; last: {:#?}",
                self.pid(),
                self.last_events()
            );
            delivered_before = Some(report.delivered);
        }
    }

    /// Waits for the group change with which a process left.
    pub fn wait_departure(&mut self, mark: usize, node: u32) -> Departure {
        self.wait_after(
            mark,
            &format!("departure of node {node}"),
            |event| match event {
                Event::Confchg {
                    t_ns,
                    delivered,
                    hash,
                    left,
                    ..
                } => {
                    let process = left.iter().find(|process| process.0 == node)?;
                    Some(Departure {
                        t_ns: *t_ns,
                        reason: process.2,
                        place: (*delivered, hash.clone()),
                    })
                }
                _ => None,
            },
        )
    }

    /// Requests the counters.
    pub fn report(&mut self) -> Report {
        let mark = self.mark();
        self.command("report");
        self.wait_after(mark, "report", |event| match event {
            Event::Report(report) => Some(report.clone()),
            _ => None,
        })
    }

    /// Requests all groups of the cluster.
    pub fn groups(&mut self) -> Vec<(String, u32, u32)> {
        let mark = self.mark();
        self.command("groups");
        self.wait_after(mark, "list of groups", |event| match event {
            Event::Groups { entries, .. } => Some(entries.clone()),
            _ => None,
        })
    }

    /// Tells the client to finalise its handle and exit. Returns its last counters.
    pub fn quit(mut self) -> Report {
        let mark = self.mark();
        self.command("quit");
        let report = self.wait_after(mark, "end", |event| match event {
            Event::End(report) => Some(report.clone()),
            _ => None,
        });
        assert_eq!(self.process().wait(HANG), Some(Ended::Exit(0)));
        report
    }

    fn last_events(&mut self) -> &[Event] {
        self.0.last_events()
    }
}

/// Waits until all messages that these clients had to send are delivered to all of them. Returns
/// the counters of each client at that moment. All clients must be members that reach each other,
/// and no other client may send.
pub fn settle(clients: &mut [Client]) -> Vec<Report> {
    for client in &mut *clients {
        client.drain();
    }
    // This message is ordered after all others. A client that has delivered it has delivered
    // everything.
    clients[0].command("send 1");
    let total = clients[0].drain().delivered;
    let reports = clients.iter_mut().map(|client| {
        let mark = client.mark();
        client.command(&format!("expect {total}"));
        client.wait_reached(mark)
    });
    reports.collect()
}

/// The compiled client program. It is compiled once in each run.
fn client_program() -> &'static PathBuf {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| compile("cpg_order", &["-lcpg"]))
}
