//! Observability: the event history and the metrics.
//!
//! The loop submits events and takes snapshots. Normal-priority threads write the history and serve HTTP requests. The
//! loop never waits for them.

mod history_files;
mod history_writer;
mod http_server;
mod metrics;
mod openmetrics;
mod row;
mod time_of_day;

use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use config::Config;
use ipc::{message::ProcessName, server::Credentials};
use protocol::{Instant, NodeId};
use services::{
    Executive,
    event::{EventFacts, EventKind, EventPosition, NodeEvent, StoredFiles},
    executive::{Access, HistoryRequest, HistoryStep},
};
use throttle::Throttle;
use tokio::sync::mpsc;

pub(crate) use self::metrics::{HostStats, Snapshot};
use self::{
    history_files::HistoryFiles, history_writer::HistoryWriter, http_server::Responder, metrics::EventCounts,
};
use crate::{cli::Exit, clock::unix_time, log::log_event};

/// The loop's side of the history and the metrics.
pub(crate) struct Observer {
    writer: HistoryWriter,
    seen: EventCounts,
    calls: mpsc::Receiver<Call>,
    caller: mpsc::Sender<Call>,
    access: Arc<Mutex<Access>>,
    /// Receives the histories that are being collected.
    collector: Option<mpsc::Sender<HistoryStep>>,
    /// The position of the last event. Events of the daemon itself have the same one.
    position: EventPosition,
    state_dir: PathBuf,
    /// The parts of the state directory that cannot be written, with the error and when it was logged.
    unwritten: BTreeMap<StoredFiles, (String, std::time::Instant)>,
    cut_offs: Throttle<std::time::Instant>,
    /// Disconnections since the last one that was logged.
    cut_offs_suppressed: u64,
    pauses: Throttle<std::time::Instant>,
}

/// A request from a thread to the loop.
#[derive(Debug)]
pub(crate) enum Call {
    /// The current metrics.
    Snapshot(mpsc::Sender<Box<Snapshot>>),
    /// The histories of the other members.
    Collect {
        /// The time of the oldest row, as Unix time in milliseconds.
        since: u64,
        /// The channel that receives them.
        steps: mpsc::Sender<HistoryStep>,
    },
    /// This node's history has been read on behalf of another node.
    Read(HistoryRequest, Bytes),
    /// Writing the history has failed, or has recovered.
    Disk(Option<String>),
    /// The history thread has detected this event, and has already recorded it.
    Kept(NodeEvent),
}

/// Interval between log lines about the same disk error.
const DISK_REMINDER: Duration = Duration::from_secs(600);

/// The capacity of the call queue. Threads wait when it is full.
const CALLS_MAX: usize = 8;

/// The maximum size of this node's rows for another node, in bytes. They are sent through the ring.
const SENT_BYTES_MAX: usize = 512 * 1024;

impl Observer {
    /// Opens the history. Call this before any socket exists.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub(crate) fn start(config: &Config) -> io::Result<Self> {
        let node = config.cluster.local.node;
        let history =
            HistoryFiles::new(config.system.state_dir.join("history"), config.observe.history_bytes);
        let (caller, calls) = mpsc::channel(CALLS_MAX);
        let seen = EventCounts {
            node,
            started: unix_time(),
            names: names(config),
            members: Vec::new(),
            // A counter that first appears with its first event would hide that event from alert rules. The history thread
            // records the start itself.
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
            writer: HistoryWriter::start(history, node, tell)?,
            seen,
            calls,
            caller,
            access: Arc::default(),
            collector: None,
            position: EventPosition::default(),
            state_dir: config.system.state_dir.clone(),
            unwritten: BTreeMap::new(),
            cut_offs_suppressed: 0,
            pauses: Throttle::default(),
            cut_offs: Throttle::default(),
        })
    }

    /// Starts to write the history and to serve requests. Call this once the IPC sockets are bound: they prove that no
    /// other daemon is running.
    pub(crate) fn serve(&self, config: &Config) {
        self.writer.begin();
        let (writer, calls) = (self.writer.clone(), self.caller.clone());
        let responder = Responder::new(writer, calls, Arc::clone(&self.access));
        responder.start(config.ipc.instance.as_deref(), config.observe.metrics_address);
    }

    /// Updates the node names after a reload.
    pub(crate) fn configure(&mut self, config: &Config) {
        self.seen.names = names(config);
    }

    /// Sets which users may send requests.
    pub(crate) fn authorise(&self, access: &Access) {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone_from(access);
    }

    /// Logs and counts an event, and adds it to the history.
    pub(crate) fn note(&mut self, position: EventPosition, event: &NodeEvent) {
        self.position = position;
        if let NodeEvent::Ring { members, .. } = event {
            self.seen.members.clone_from(members);
        }
        let facts = self.log_and_count(event);
        self.writer.keep(row::row(self.seen.node, unix_time(), position, &facts));
    }

    /// Like [`Self::note`], for an event of the daemon itself.
    pub(crate) fn note_own(&mut self, event: &NodeEvent) {
        self.note(self.position, event);
    }

    /// Logs and counts an event without adding it to the history.
    pub(crate) fn log_and_count(&mut self, event: &NodeEvent) -> EventFacts {
        let facts = event.facts();
        self.seen.count(&facts, unix_time());
        let suppressed = match event {
            // With a short token timeout, an overloaded machine has many pauses per second.
            NodeEvent::Paused { .. } => self.pauses.admit(std::time::Instant::now(), ()),
            NodeEvent::ClientCutOff { .. } => Some(std::mem::take(&mut self.cut_offs_suppressed)),
            _ => Some(0),
        };
        if let Some(suppressed) = suppressed {
            log_event(&facts, self.position.ring, suppressed);
        }
        facts
    }

    /// A client was disconnected for misbehaving. It can repeat that forever, so the events are rate-limited.
    pub(crate) fn note_cut_off(&mut self, client: Credentials, name: &ProcessName, cause: &impl Display) {
        self.seen.cut_offs += 1;
        if let Some(suppressed) = self.cut_offs.admit(std::time::Instant::now(), ()) {
            self.cut_offs_suppressed = suppressed;
            let (Credentials { pid, uid, .. }, program, cause) = (client, name.clone(), cause.to_string());
            self.note_own(&NodeEvent::ClientCutOff { program, pid, uid, cause });
        }
    }

    /// Updates the state of one part of the state directory: its current error, or `None` if it works.
    ///
    /// A failure is one event. Its log line is repeated when the error changes, and every [`DISK_REMINDER`].
    pub(crate) fn note_disk(&mut self, files: StoredFiles, error: Option<&str>) {
        let Some(error) = error else {
            if self.unwritten.remove(&files).is_some() {
                self.note_own(&NodeEvent::DiskWorks(files));
            }
            return;
        };
        let known = self.unwritten.get(&files);
        if known.is_some_and(|(known, logged)| known == error && logged.elapsed() < DISK_REMINDER) {
            return;
        }
        let event =
            NodeEvent::DiskFailed { files, directory: self.state_dir.clone(), error: error.to_owned() };
        match self.unwritten.insert(files, (error.to_owned(), std::time::Instant::now())) {
            None => self.note_own(&event),
            Some(_) => log_event(&event.facts(), self.position.ring, 0),
        }
    }

    /// Adds the daemon's exit to the history, and waits briefly until that is on disk. The caller logs it.
    pub(crate) fn end(&mut self, exit: Exit) {
        self.writer.keep(row::row(self.seen.node, unix_time(), self.position, &exit.event().facts()));
        self.writer.end();
    }

    /// The next request from a thread.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Call> {
        // `self` has a sender, so the channel is never closed.
        self.calls.poll_recv(cx).map(|call| call.expect("the observer itself is a sender"))
    }

    /// Takes a snapshot of the metrics for a thread.
    pub(crate) fn take(&mut self, now: Instant, node: &Executive, host: HostStats) -> Box<Snapshot> {
        self.seen.rows_lost = self.writer.lost();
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
            self.writer.read(request.since, SENT_BYTES_MAX, move |rows| {
                drop(caller.blocking_send(Call::Read(request, rows.into())));
            });
            return;
        }
        let is_last = matches!(step, HistoryStep::Complete { .. });
        // The collection is dropped if the thread does not keep up.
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
