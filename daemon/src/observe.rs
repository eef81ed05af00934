//! What the daemon keeps and shows of its node: the history of events, and metrics.
//!
//! The loop hands in events and takes snapshots. Threads of ordinary priority write the history and answer programs. The loop
//! never waits for them.

mod history;
mod keeper;
mod metrics;
mod openmetrics;
mod row;
mod server;
mod time_of_day;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs, io,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use bytes::Bytes;
use config::Config;
use protocol::{Instant, NodeId, links::LinkId};
use services::{
    Executive,
    event::{EventFacts, EventKind, EventPlace, NodeEvent, SocketObstacle, StopCause},
    executive::{Access, HistoryRequest, HistoryStep},
};
use throttle::Throttle;
use tokio::sync::mpsc;
use tracing::{field::display, info, warn};

pub(crate) use self::metrics::{HostFigures, Snapshot};
use self::{history::History, keeper::Keeper, metrics::Seen, server::Responder};
use crate::{cli::Exit, clock::unix_time};

/// The loop's side of the history and the metrics.
pub(crate) struct Observer {
    keeper: Keeper,
    seen: Seen,
    calls: mpsc::Receiver<Call>,
    caller: mpsc::Sender<Call>,
    access: Arc<Mutex<Access>>,
    /// Takes the histories that are being collected.
    collector: Option<mpsc::Sender<HistoryStep>>,
    /// The place of the last event. Events of the daemon itself have the same one.
    place: EventPlace,
    /// What cannot be written to the state directory.
    unwritten: BTreeSet<&'static str>,
    /// The links without a socket that were reported.
    no_socket: BTreeSet<LinkId>,
    cut_offs: Throttle<std::time::Instant>,
}

/// What a thread wants from the loop.
#[derive(Debug)]
pub(crate) enum Call {
    /// The present figures.
    Snapshot(mpsc::Sender<Box<Snapshot>>),
    /// The histories of the other members.
    Collect {
        /// The time of the oldest row, in milliseconds since 1970.
        since: u64,
        /// Takes them.
        steps: mpsc::Sender<HistoryStep>,
    },
    /// This node's history was read for another node.
    Read(HistoryRequest, Bytes),
    /// The history cannot be written, or can be again.
    Disk(Option<String>),
    /// The thread of the history has found this event, and keeps it already.
    Kept(NodeEvent),
}

/// Calls that wait for the loop. The threads wait when there are more.
const CALLS_MAX: usize = 8;

/// Bytes of this node's rows that go to another node. They pass through the ring.
const SENT_BYTES_MAX: usize = 512 * 1024;

impl Observer {
    /// Opens the history. Call this before any socket exists.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub(crate) fn start(config: &Config) -> io::Result<Self> {
        let node = config.cluster.local.node;
        let history = History::new(config.system.state_dir.join("history"), config.observe.history_bytes);
        let (caller, calls) = mpsc::channel(CALLS_MAX);
        let seen = Seen {
            node,
            started: unix_time(),
            names: names(config),
            members: Vec::new(),
            // A counter that appears with its first event would hide that event from alert rules. The thread itself keeps
            // the start.
            events: EventKind::ALL
                .iter()
                .map(|kind| (kind.name, u64::from(*kind == EventKind::STARTED)))
                .collect(),
            latest: BTreeMap::new(),
            cut_offs: 0,
            rows_lost: 0,
            is_state_written: true,
        };
        let teller = caller.clone();
        let tell = Box::new(move |call| drop(teller.try_send(call)));
        Ok(Self {
            keeper: Keeper::start(history, node, tell)?,
            seen,
            calls,
            caller,
            access: Arc::default(),
            collector: None,
            place: EventPlace::default(),
            unwritten: BTreeSet::new(),
            no_socket: BTreeSet::new(),
            cut_offs: Throttle::default(),
        })
    }

    /// Begins to write the history and to answer programs. Call this when the sockets of the other services are bound: they prove that no other
    /// daemon runs.
    pub(crate) fn serve(&self, config: &Config) {
        self.keeper.begin();
        let (keeper, calls) = (self.keeper.clone(), self.caller.clone());
        let responder = Responder::new(keeper, calls, Arc::clone(&self.access));
        responder.start(config.ipc.instance.as_deref(), config.observe.metrics_address);
    }

    /// Takes over the names of the nodes after a reload.
    pub(crate) fn configure(&mut self, config: &Config) {
        self.seen.names = names(config);
    }

    /// Sets which users may ask.
    pub(crate) fn authorise(&self, access: &Access) {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone_from(access);
    }

    /// Something has happened to the node: logs it if that is not done yet, counts it, and keeps it.
    pub(crate) fn note(&mut self, place: EventPlace, event: &NodeEvent) {
        self.place = place;
        if let NodeEvent::Ring { members, .. } = event {
            self.seen.members.clone_from(members);
        }
        let facts = self.tell(event);
        self.keeper.keep(row::row(self.seen.node, unix_time(), place, &facts));
    }

    /// Logs and counts an event, and does not keep it.
    pub(crate) fn tell(&mut self, event: &NodeEvent) -> EventFacts {
        let (facts, place) = (event.facts(), self.place);
        self.seen.count(&facts, unix_time());
        if facts.kind.line.is_empty() {
            let nodes: Vec<String> = facts.nodes.iter().map(NodeId::to_string).collect();
            let node = (!nodes.is_empty()).then(|| display(nodes.join(",")));
            let (event, ring) = (display(facts.kind.name), place.ring.map(display));
            let cause = facts.cause.map(display);
            if facts.is_warning {
                warn!(event, node, ring, cause, "{}", facts.text);
            } else {
                info!(event, node, ring, cause, "{}", facts.text);
            }
        }
        facts
    }

    /// These are all links without a socket, with the obstacles that are worth an event.
    pub(crate) fn note_sockets(&mut self, missing: &BTreeMap<LinkId, Option<SocketObstacle>>) {
        self.no_socket.retain(|link| missing.contains_key(link));
        for (&link, obstacle) in missing {
            if let Some(cause) = *obstacle
                && self.no_socket.insert(link)
            {
                self.note(self.place, &NodeEvent::NoSocket { link, cause });
            }
        }
    }

    /// The program with this process id was disconnected because of its own fault. It can repeat that without end, so not
    /// every time is worth an event.
    pub(crate) fn note_cut_off(&mut self, pid: u32, cause: &impl Display) {
        self.seen.cut_offs += 1;
        if self.cut_offs.admit(std::time::Instant::now(), ()).is_some() {
            let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            let (program, cause) = (program.trim_end().to_owned(), cause.to_string());
            self.note(self.place, &NodeEvent::ClientCutOff { program, pid, cause });
        }
    }

    /// This part of the state directory has this trouble, or none.
    pub(crate) fn note_disk(&mut self, part: &'static str, trouble: Option<&str>) {
        let was_written = self.unwritten.is_empty();
        let is_new =
            if trouble.is_some() { self.unwritten.insert(part) } else { self.unwritten.remove(part) };
        let event = match trouble {
            Some(trouble) if is_new && was_written => NodeEvent::DiskFailed(trouble.to_owned()),
            None if is_new && self.unwritten.is_empty() => NodeEvent::DiskWorks,
            _ => return,
        };
        self.note(self.place, &event);
    }

    /// The daemon ends. Waits until the history is on the disk, but not for long.
    pub(crate) fn end(&mut self, exit: Exit) {
        let cause = match exit {
            Exit::Done => StopCause::Asked,
            Exit::Killed => StopCause::Killed,
            Exit::DuplicateNode => StopCause::DuplicateNode,
            Exit::Copied => StopCause::Copied,
            Exit::Restart => StopCause::Restarts,
            Exit::Running => StopCause::PortTaken,
            Exit::Failed | Exit::Config | Exit::Ipc | Exit::System => StopCause::Failed,
        };
        self.note(self.place, &NodeEvent::Stopped(cause));
        self.keeper.end();
    }

    /// The next call of a thread.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Call> {
        // `self` has a sender, so the channel is never closed.
        self.calls.poll_recv(cx).map(|call| call.expect("the observer itself is a sender"))
    }

    /// Takes the present figures for a thread.
    pub(crate) fn take(&mut self, now: Instant, node: &Executive, host: HostFigures) -> Box<Snapshot> {
        self.seen.rows_lost = self.keeper.lost();
        self.seen.is_state_written = self.unwritten.is_empty();
        Box::new(Snapshot::take(now, node, host, self.seen.clone()))
    }

    /// From now on, histories go to this thread.
    pub(crate) fn collect(&mut self, steps: mpsc::Sender<HistoryStep>) {
        self.collector = Some(steps);
    }

    /// Carries out a step of a collection.
    pub(crate) fn carry_out(&mut self, step: HistoryStep) {
        if let HistoryStep::Read(request) = step {
            let caller = self.caller.clone();
            self.keeper.read(request.since, SENT_BYTES_MAX, move |rows| {
                drop(caller.blocking_send(Call::Read(request, rows.into())));
            });
            return;
        }
        let is_last = matches!(step, HistoryStep::Complete { .. });
        // A thread that does not take the parts loses the collection.
        let is_taken = self.collector.as_ref().is_some_and(|collector| collector.try_send(step).is_ok());
        if is_last || !is_taken {
            self.collector = None;
        }
    }
}

fn names(config: &Config) -> BTreeMap<NodeId, String> {
    config.cluster.nodes.iter().map(|node| (node.node, node.name.clone())).collect()
}

#[cfg(test)]
mod tests;
