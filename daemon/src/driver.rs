//! The main loop: waits for input, passes it to the node, and carries out the node's effects.
//!
//! The path of a datagram, and of what it causes:
//!
//! | where                | what                                                                    | system call |
//! |----------------------|-------------------------------------------------------------------------|-------------|
//! | `driver/wait.rs`     | sleeps until a source has input or a timer is due                       | `ppoll`     |
//! | `net/receive.rs`     | receives all pending datagrams                                          | `recvmmsg`  |
//! | [`Executive`]        | authenticates, orders and delivers; its effects say what to do          |             |
//! | `driver/executor.rs` | draws a salt, with which the node encrypts what it sends                | `getrandom` |
//! | `net.rs`             | sends the frames of a token visit to all peers, followed by the token   | `sendmmsg`  |
//! | `clients.rs`         | writes events into the clients' shared memory, and wakes each one once  | `sendto`    |
//!
//! A *turn* is one iteration of the loop. It takes a bounded amount of input from each source that
//! is ready, in this order: results of other threads, clients, the network, signals, timers. If a
//! timer is due, the network comes before the clients. A turn never blocks: helper threads write to
//! the disk and the log, and notifications to the service manager are non-blocking.
//!
//! A turn also sends a bounded number of events, because a message for 60 clients is copied 60
//! times. While events are pending, the loop reads neither datagrams nor multicasts, so the token
//! waits until the clients have everything that came before it. Queries from other clients are
//! still answered.
//!
//! Clients are served from the first turn. [`startup`] describes what the node waits for before it
//! looks for a ring.
//!
//! The loop is not a tokio task: see docs/decisions/0013-main-loop-without-tokio.md.

mod executor;
mod intake;
mod network;
mod port;
mod service_status;
mod shutdown;
mod signals;
mod sockets;
mod startup;
mod wait;
mod wakeup;

use std::{os::fd::AsFd, sync::Arc, time::Duration};

use protocol::Instant;
use services::{Executive, executive::NodeInput};
use tracing::{info, trace};

use self::{
    executor::Executor, intake::Intake, service_status::ServiceStatus, signals::SignalRequest,
    wait::Woken,
};
pub(crate) use self::{
    executor::Handles, network::Network, signals::Signals, startup::Startup, wakeup::Wakeup,
};
use crate::{
    clock::{Clock, unix_time},
    exit::Exit,
    net::{Pending, Reason},
    systemd::Manager,
};

/// The main loop and its sources of input.
pub(crate) struct Driver<'a> {
    executor: Executor<'a>,
    clock: Clock,
    startup: Startup,
    intake: Intake,
    signals: Signals,
    wakeup: Arc<Wakeup>,
    /// Consecutive turns in which a due timer was deferred because more datagrams were pending.
    deferred: u32,
}

/// For how many turns a due timer is deferred while datagrams are pending. After a pause of this
/// process, the datagrams that prove other nodes alive must be read before timeouts expire. The
/// limit keeps a flood of datagrams from blocking timers.
const DEFERRED_MAX: u32 = 16;

/// Interval between checks of a write that has not completed.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<'a> Driver<'a> {
    /// Takes ownership of a node and its I/O handles.
    pub(crate) fn new(
        node: Executive,
        handles: Handles<'a>,
        manager: Manager,
        mut clock: Clock,
        startup: Startup,
        signals: Signals,
        wakeup: Arc<Wakeup>,
    ) -> Self {
        let executor = Executor::new(node, handles, ServiceStatus::new(manager, clock.now()));
        Self {
            executor,
            clock,
            startup,
            intake: Intake::default(),
            signals,
            wakeup,
            deferred: 0,
        }
    }

    /// Runs the loop until the node has left the ring or the daemon must exit.
    pub(crate) fn run(mut self) -> Exit {
        let now = self.clock.now();
        self.startup.begin(now, &mut self.executor);
        self.executor.carry_out(now);
        self.executor.io.clients.accept(true);
        let mut left = Pending::Drained;
        loop {
            let woken = self.wait(left);
            left = self.turn(woken);
            if let Some(exit) = self.executor.shutdown.exit() {
                self.executor.io.observer.end(exit);
                self.executor.io.admin.finish();
                self.executor.io.reload.finish(self.clock.now());
                // Wait for the state directory only after an orderly stop. After a kill request or
                // a fault, the other nodes wait for this process to end, and a slow disk must not
                // delay it.
                if matches!(exit, Exit::Done | Exit::Restart) {
                    self.executor.io.store.finish();
                }
                return exit;
            }
            self.executor.refresh_crash_notice();
        }
    }

    /// Sleeps until a source has input or a timer is due. If work is `left` over, it only polls.
    fn wait(&mut self, left: Pending) -> Woken {
        let timeout = match left {
            Pending::More => Some(Duration::ZERO),
            Pending::Drained => {
                let now = self.clock.now();
                self.next_due(now).map(|at| at.since(now))
            }
        };
        let Handles {
            clients, network, ..
        } = &mut self.executor.io;
        // While clients stream, their requests do not wake the loop. At real-time priority, it
        // would preempt a client for each message, and each token visit would carry almost nothing.
        let clients = (!self.intake.readiness.is_paused()).then(|| clients.server().as_fd());
        wait::wait(
            self.signals.as_fd(),
            self.wakeup.as_fd(),
            clients,
            network,
            timeout,
        )
    }

    /// When the loop must wake up even if no source has input.
    fn next_due(&self, now: Instant) -> Option<Instant> {
        let Executor {
            node,
            io,
            service,
            shutdown,
            ..
        } = &self.executor;
        let timers = [
            node.poll_timeout().map(|(at, _)| at),
            service.watchdog_due(),
            shutdown.deadline(),
            io.reload.poll_timeout(),
            self.intake.readiness.paused_until(),
            io.store.is_busy().then(|| now + DISK_CHECK_INTERVAL),
            self.startup.due(&io.network),
        ];
        timers.into_iter().flatten().min()
    }

    /// Handles what has woken the loop. Returns whether there is more work that no descriptor
    /// signals.
    fn turn(&mut self, woken: Woken) -> Pending {
        let now = self.clock.now();
        self.executor.io.observer.set_time(now);
        // Fencing tokens are derived from the wall clock, which may be set after the daemon's
        // start.
        self.executor.node.set_unix_time(unix_time());
        if woken.threads {
            self.executor.take_results(now, &self.wakeup.reset());
        }
        self.startup.advance(now, &mut self.executor);
        let is_behind = self.executor.io.clients.catch_up();
        // Clients' messages are read first, so that they go out with a token that has arrived. If a
        // timer is due, this process may have been paused: then the datagrams that arrived in the
        // meantime are read first.
        let due = self.is_due(now);
        let asked = woken.clients || self.intake.readiness.wants_poll();
        let mut requests = Pending::Drained;
        if asked && !due {
            requests = self.intake.take_requests(now, &mut self.executor);
        }
        let datagrams = if is_behind {
            // New datagrams would add to the events that are still waiting, and that queue has no
            // limit.
            Pending::More
        } else if woken.network || due {
            self.take_datagrams(now)
        } else {
            Pending::Drained
        };
        self.take_errors(now, datagrams);
        if woken.arbiters {
            let Executor { node, io, .. } = &mut self.executor;
            io.network
                .arbiters
                .receive(|datagram| node.handle(now, NodeInput::ArbiterDatagram(datagram)));
            self.executor.carry_out(now);
        }
        if asked && due {
            requests = self.intake.take_requests(now, &mut self.executor);
        }
        if woken.signals {
            for request in self.signals.take() {
                self.on_signal(now, request);
            }
        }
        self.on_time(now, datagrams);
        self.intake
            .readiness
            .end_turn(now, self.executor.node.inspect().is_streaming());
        let Handles {
            clients, network, ..
        } = &mut self.executor.io;
        clients.flush();
        let has_more = requests == Pending::More
            || clients.server().is_behind()
            || network.endpoint.has_reports();
        if has_more { Pending::More } else { datagrams }
    }

    /// Passes a batch of datagrams from each socket to the node. Returns whether there may be more.
    fn take_datagrams(&mut self, now: Instant) -> Pending {
        self.executor.submit_host_stats(now, None);
        let Executor { node, io, .. } = &mut self.executor;
        let left = io
            .network
            .receive(|batch| node.handle(now, NodeInput::Datagrams(batch)));
        self.executor.carry_out(now);
        left
    }

    /// Reports undelivered datagrams to the node. All received datagrams are handled first:
    /// otherwise the last datagrams of a peer that has exited would make it look alive again.
    fn take_errors(&mut self, now: Instant, datagrams: Pending) {
        let endpoint = &mut self.executor.io.network.endpoint;
        endpoint.read_errors();
        if datagrams == Pending::More {
            return;
        }
        for report in endpoint.take_reports() {
            let node = &mut self.executor.node;
            let peer = report.peer;
            trace!(peer = %peer.address, reason = ?report.reason, "datagram was not delivered");
            match report.reason {
                Reason::PortClosed => node.handle(
                    now,
                    NodeInput::Unreachable {
                        address: peer,
                        quoted: report.quoted(),
                    },
                ),
                Reason::Undelivered(error) => {
                    let network = &mut self.executor.io.network;
                    network.note_icmp_error(now, peer.address, error);
                }
                Reason::PacketTooBig { mtu } => {
                    node.handle(
                        now,
                        NodeInput::PacketTooBig {
                            address: peer,
                            mtu,
                            quoted: report.quoted(),
                        },
                    );
                }
                Reason::Interface { mtu } => {
                    node.handle(now, NodeInput::InterfaceMtu { address: peer, mtu });
                }
            }
            self.executor.carry_out(now);
        }
    }

    fn on_signal(&mut self, now: Instant, request: SignalRequest) {
        let executor = &mut self.executor;
        match request {
            SignalRequest::Reload => {
                info!(
                    "SIGHUP received: reopening the log and reloading the configuration on all \
                     nodes"
                );
                executor.io.log.reopen();
                executor.node.handle(now, NodeInput::Reload);
                executor.carry_out(now);
            }
            SignalRequest::Report => {
                info!(
                    status = %executor.service.node_status,
                    "SIGUSR2 received: reporting the state"
                );
            }
            SignalRequest::Terminate => {
                if executor.shutdown.on_signal() {
                    executor.node.handle(now, NodeInput::Leave);
                    executor.carry_out(now);
                }
            }
        }
    }

    /// Whether a timer of the node is due.
    fn is_due(&self, now: Instant) -> bool {
        self.executor
            .node
            .poll_timeout()
            .is_some_and(|(at, _)| at <= now)
    }

    /// Handles the timers that are due: the node's, the watchdog, and the deadline for leaving the
    /// ring.
    fn on_time(&mut self, now: Instant, datagrams: Pending) {
        if self.is_due(now) {
            if datagrams == Pending::More && self.deferred < DEFERRED_MAX {
                self.deferred += 1;
            } else {
                self.deferred = 0;
                self.executor.submit_host_stats(now, None);
                self.executor.node.handle(now, NodeInput::Timeout);
                self.executor.carry_out(now);
            }
        }
        if self.executor.io.store.is_busy() {
            // The write may never complete: this reports a disk that does not respond.
            self.executor.publish_status();
        }
        let Executor { node, io, .. } = &mut self.executor;
        io.network.confirm_neighbours(now, node.inspect().links());
        self.executor.io.reload.handle_timeout(now);
        self.executor.service.handle_timeout(now);
        self.executor.shutdown.handle_timeout(now);
    }
}
