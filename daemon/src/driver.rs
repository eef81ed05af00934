//! The main loop: waits for events, passes them to the node, and carries out the node's effects.
//!
//! The path of a datagram, and of what it causes:
//!
//! | where               | what                                                                    | system call |
//! |---------------------|-------------------------------------------------------------------------|-------------|
//! | `driver/wait.rs`    | sleeps until a source has input or a timer is due                       | `ppoll`     |
//! | `net/receive.rs`    | receives all datagrams that wait                                        | `recvmmsg`  |
//! | [`Executive`]       | authenticates, orders and delivers; its effects say what to do          |             |
//! | `driver/effects.rs` | draws a salt, with which the node seals what it sends                   | `getrandom` |
//! | `net/send.rs`       | sends the frames of a visit to all peers, and the token behind them     | `sendmmsg`  |
//! | `clients.rs`        | writes events into the memory of clients, and wakes each of them once   | `sendto`    |
//!
//! A turn takes a bounded amount of input from each source that is ready, in this order: results of other
//! threads, clients, the network, signals, timers. If a timer is due, the network comes before the clients. A turn
//! never blocks: helper threads write to the disk and the log, and messages to the service manager are sent without
//! waiting.
//!
//! A turn sends a bounded amount of events, too. A message for 60 clients is copied 60 times. While events are left, the
//! loop reads neither datagrams nor multicasts, so the token waits until the clients have what came before it. Queries of
//! other programs are answered meanwhile.
//!
//! Clients are served from the first turn on. [`entry`] says what the node waits for before it looks for a ring.

mod bell;
mod datagrams;
mod effects;
mod entry;
mod inspect;
mod port;
mod requests;
mod signals;
mod sockets;
mod threads;
mod timers;
mod wait;

use std::{collections::VecDeque, sync::Arc};

use ipc::server::Input;
use protocol::Instant;
use services::{Executive, executive::Done};
use throttle::Throttle;

use self::wait::Woken;
pub(crate) use self::{bell::Bell, entry::Entry, signals::Signals};
use crate::{
    background::Launch,
    cli::Exit,
    clients::Clients,
    clock::Clock,
    crash_notifier::CrashNotifier,
    facts::Inspector,
    join::Invitations,
    key,
    log::Log,
    net::{Endpoint, Pending},
    observe::Observer,
    readiness::Readiness,
    reload::Reload,
    state_dir::Store,
    systemd::Manager,
};

/// I/O handles that the driver owns.
pub(crate) struct DriverIo<'a> {
    pub(crate) clock: Clock,
    pub(crate) bell: Arc<Bell>,
    pub(crate) entry: Entry,
    pub(crate) launch: &'a mut Launch,
    pub(crate) clients: Clients,
    pub(crate) store: Store,
    pub(crate) reload: Reload,
    pub(crate) inspector: Inspector,
    pub(crate) signals: Signals,
    pub(crate) manager: Manager,
    pub(crate) observer: Observer,
    pub(crate) crash_notifier: CrashNotifier,
    pub(crate) log: &'a Log,
}

/// A node, its I/O handles, and the state of the loop.
pub(crate) struct Driver<'a> {
    node: Executive,
    clock: Clock,
    endpoint: Endpoint,
    /// What the node needs before it looks for a ring.
    entry: Entry,
    launch: &'a mut Launch,
    clients: Clients,
    /// When the loop looks for requests of clients.
    requests: Readiness,
    /// Other threads ring it when they have something for the loop.
    bell: Arc<Bell>,
    store: Store,
    reload: Reload,
    inspector: Inspector,
    invitations: Invitations,
    signals: Signals,
    manager: Manager,
    observer: Observer,
    crash_notifier: CrashNotifier,
    /// The node's current status line, and the line last sent to the service manager.
    status: String,
    status_told: String,
    log: &'a Log,
    /// Effects that were finished at once; the node is not yet notified of them.
    done: VecDeque<Done>,
    /// What clients have sent, and the node has not handled yet. Usually empty between two turns.
    inputs: Vec<Input>,
    /// Number of successive turns in which a due timer was deferred because more datagrams were waiting.
    put_off: u32,
    /// When the next keep-alive for the service manager's watchdog is due.
    alive_at: Option<Instant>,
    /// When the daemon exits even if the node has not left the ring.
    leave_until: Option<Instant>,
    /// SIGTERM, SIGINT or SIGQUIT was received.
    asked_to_end: bool,
    ending: Option<Exit>,
    /// The exit status after the node has left.
    after_leave: Exit,
    receive_log: Throttle<std::time::Instant>,
}

impl<'a> Driver<'a> {
    /// Takes over a node and its I/O handles.
    pub(crate) fn new(node: Executive, world: DriverIo<'a>) -> Self {
        let DriverIo {
            mut clock,
            bell,
            entry,
            launch,
            clients,
            store,
            reload,
            inspector,
            signals,
            manager,
            observer,
            crash_notifier,
            log,
        } = world;
        let now = clock.now();
        Self {
            node,
            clock,
            endpoint: Endpoint::new(),
            entry,
            launch,
            clients,
            requests: Readiness::default(),
            bell,
            store,
            invitations: Invitations::new(reload.running()),
            reload,
            inspector,
            signals,
            alive_at: manager.alive_interval().map(|_| now),
            manager,
            observer,
            crash_notifier,
            status: String::new(),
            status_told: String::new(),
            log,
            done: VecDeque::new(),
            inputs: Vec::new(),
            put_off: 0,
            leave_until: None,
            asked_to_end: false,
            ending: None,
            after_leave: Exit::Done,
            receive_log: Throttle::default(),
        }
    }

    /// Runs the loop until the node has left the ring or the daemon must exit.
    pub(crate) fn run(mut self) -> Exit {
        let now = self.clock.now();
        self.begin_entry(now);
        self.carry_out(now);
        self.clients.accept(true);
        let mut left = Pending::Drained;
        loop {
            let woken = self.wait(left);
            left = self.turn(woken);
            if let Some(exit) = self.ending {
                self.observer.end(exit);
                self.reload.finish();
                return exit;
            }
            if self.node.wants_crash_notice() || self.crash_notifier.wants_notice() {
                self.crash_notifier.keep(&self.node.crash_notice(key::salt()));
            }
        }
    }

    /// Handles what has woken the loop. Returns whether there is more that no descriptor shows.
    fn turn(&mut self, woken: Woken) -> Pending {
        let now = self.clock.now();
        if woken.threads {
            self.take_results(now);
        }
        self.continue_entry(now);
        let is_behind = self.clients.catch_up();
        // Clients' messages are read first, so that they go out with a token that has arrived. If a timer is due,
        // this process may have been paused: then the datagrams that arrived in the meantime are read first.
        let (due, asked) = (self.is_due(now), woken.clients || self.requests.wants_look());
        let mut clients = Pending::Drained;
        if asked && !due {
            clients = self.take_requests(now);
        }
        let network = if is_behind {
            Pending::More
        } else if woken.network || due {
            self.take_datagrams(now)
        } else {
            Pending::Drained
        };
        self.take_errors(now, network);
        if asked && due {
            clients = self.take_requests(now);
        }
        if woken.signals {
            self.take_signals(now);
        }
        self.on_time(now, network);
        self.requests.end_turn(now, self.node.is_streaming());
        self.clients.flush();
        let has_more = clients == Pending::More || self.clients.is_behind() || self.endpoint.has_reports();
        if has_more { Pending::More } else { network }
    }
}
