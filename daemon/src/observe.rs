//! What becomes of an event: a log line, a row of the history, and a count for the metrics.
//!
//! A normal-priority thread writes and reads the history. The loop never waits for it.

mod history_files;
mod history_writer;
mod time_of_day;
mod up_to_date;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Display,
    io,
    path::PathBuf,
    task::{Context, Poll},
    time::Duration,
};

use api::{Event, EventKind, NodeEvent, NodeState, StoredFiles};
use config::Config;
use ipc::{message::ProcessName, server::Credentials};
use protocol::{BootId, Instant};
use services::event::EventPosition;
use throttle::Throttle;
use tokio::sync::mpsc;

use self::{history_files::HistoryFiles, history_writer::News};
pub(crate) use self::{history_files::Since, history_writer::HistoryWriter};
use crate::{
    clock::{unix_ms, uptime},
    exit::Exit,
    log::{EventContext, log_event_in, node_names},
};

/// The loop's side of the events.
pub(crate) struct Observer {
    writer: HistoryWriter,
    news: mpsc::Receiver<News>,
    counts: EventCounts,
    /// The latest events, and whether earlier ones of this run were dropped.
    recent: VecDeque<Event>,
    has_dropped: bool,
    /// The position of the last event, with the present time. Events of the daemon itself get it.
    position: EventPosition,
    state_dir: PathBuf,
    /// The nodes that have names.
    names: BTreeMap<u32, String>,
    /// The parts of the state directory that cannot be written.
    unwritten: BTreeMap<StoredFiles, DiskError>,
    /// Clients that were disconnected for misbehaving.
    cut_off_count: u64,
    cut_offs: Throttle<std::time::Instant>,
    /// Disconnections since the last one that was logged.
    cut_offs_suppressed: u64,
    pauses: Throttle<std::time::Instant>,
    /// Only with a quorum device can a node be outdated.
    has_device: bool,
    /// What the history thread has found, until the loop takes it.
    up_to_date_ms: Option<u64>,
}

/// The events of this run, for the metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventCounts {
    /// Their number, by kind.
    pub(crate) events: BTreeMap<EventKind, u64>,
    /// When one last occurred, as Unix time in milliseconds.
    pub(crate) latest: BTreeMap<EventLabels, u64>,
    /// The total length of the stalls of delivery.
    pub(crate) stalled: Duration,
    /// The stalls that the ring has survived.
    pub(crate) near_misses: u64,
    /// The length of the last one, divided by the silence that evicts a node.
    pub(crate) last_near_miss: f64,
}

/// What tells the timestamps of events apart.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct EventLabels {
    pub(crate) kind: EventKind,
    pub(crate) node: u32,
    pub(crate) cause: Option<&'static str>,
}

struct DiskError {
    text: String,
    logged: std::time::Instant,
}

/// The maximum number of event timestamps. Forged packets can contain any node id.
const LATEST_MAX: usize = 256;

/// The number of events that a node's state has.
const RECENT_MAX: usize = 128;

/// Interval between log lines about the same disk error.
const DISK_REMINDER: Duration = Duration::from_secs(600);

/// The capacity of the queue from the history thread.
const NEWS_MAX: usize = 8;

impl Observer {
    /// Opens the history. Call this before any socket exists.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub(crate) fn start(config: &Config, run: BootId) -> io::Result<Self> {
        let position = EventPosition {
            node: config.cluster.local.node.get(),
            run: run.0,
            at: Instant::ZERO + uptime(),
            ..EventPosition::default()
        };
        let history = HistoryFiles::new(
            config.system.state_dir.join(config::HISTORY_DIRECTORY),
            config.observe.history_bytes,
        );
        let (tell, news) = mpsc::channel(NEWS_MAX);
        // A counter that first appears with its first event would hide that event from alert rules.
        let events = EventKind::ALL.iter().map(|kind| (*kind, 0)).collect();
        Ok(Self {
            writer: HistoryWriter::start(history, position, tell)?,
            news,
            counts: EventCounts {
                events,
                ..EventCounts::default()
            },
            recent: VecDeque::new(),
            has_dropped: false,
            position,
            state_dir: config.system.state_dir.clone(),
            names: node_names(config),
            unwritten: BTreeMap::new(),
            cut_off_count: 0,
            cut_offs_suppressed: 0,
            pauses: Throttle::default(),
            cut_offs: Throttle::default(),
            has_device: config.executive.quorum.iter().any(|it| it.device.is_some()),
            up_to_date_ms: None,
        })
    }

    /// Starts to write the history, and returns a handle for reading it. Call this once the IPC
    /// sockets are bound: they prove that no other daemon is running.
    pub(crate) fn begin(&self) -> HistoryWriter {
        self.writer.begin();
        if self.has_device {
            self.writer.find_up_to_date();
        }
        self.writer.clone()
    }

    /// Updates the node names after a reload.
    pub(crate) fn configure(&mut self, config: &Config) {
        self.names = node_names(config);
    }

    /// A turn of the loop starts.
    pub(crate) const fn set_time(&mut self, now: Instant) {
        self.position.at = now;
    }

    /// Logs and counts an event, and adds it to the history.
    pub(crate) fn note(&mut self, position: EventPosition, event: &NodeEvent) {
        self.position = position;
        let row = position.row(event, unix_ms());
        self.writer.keep(row.clone());
        self.log(event);
        self.count(row);
    }

    /// Like [`Self::note`], for an event of the daemon itself.
    pub(crate) fn note_own(&mut self, event: &NodeEvent) {
        self.note(self.position, event);
    }

    fn log(&mut self, event: &NodeEvent) {
        let suppressed = match event.kind() {
            // With a short token timeout, an overloaded machine has many pauses per second.
            EventKind::Paused => self.pauses.admit(std::time::Instant::now(), ()),
            EventKind::ClientCutOff => Some(std::mem::take(&mut self.cut_offs_suppressed)),
            _ => Some(0),
        };
        let Some(suppressed) = suppressed else { return };
        // The names stand beside the ids, so they are given for all nodes or for none.
        let name = |node| self.names.get(&node).cloned();
        let names: Option<_> = event.nodes().into_iter().map(name).collect();
        let context = EventContext {
            ring: self.position.ring,
            names: names.unwrap_or_default(),
            suppressed,
        };
        log_event_in(event, &context);
    }

    fn count(&mut self, row: Event) {
        if let NodeEvent::DeliveryStalled {
            lasted,
            limit,
            has_ring_changed,
            ..
        } = row.what
        {
            self.counts.stalled += lasted;
            if !has_ring_changed {
                self.counts.near_misses += 1;
                self.counts.last_near_miss = lasted.div_duration_f64(limit);
            }
        }
        let EventCounts { events, latest, .. } = &mut self.counts;
        let kind = row.kind();
        let cause = row.what.cause_label();
        *events.entry(kind).or_default() += 1;
        // Clients cause these at will, and must not displace the events that the diagnosis needs.
        if matches!(kind, EventKind::ClaimGranted | EventKind::ClaimEnded) {
            return;
        }
        for node in row.subjects() {
            latest.insert(EventLabels { kind, node, cause }, row.time_ms);
        }
        while latest.len() > LATEST_MAX
            && let Some((&oldest, _)) = latest.iter().min_by_key(|(_, time)| **time)
        {
            latest.remove(&oldest);
        }
        // The events of the history thread come late.
        let is_earlier = |other: &Event| other.monotonic_ms <= row.monotonic_ms;
        let index = self.recent.partition_point(is_earlier);
        self.recent.insert(index, row);
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
            self.has_dropped = true;
        }
    }

    /// A client was disconnected for misbehaving. It can repeat that forever, so the events are
    /// rate-limited.
    pub(crate) fn note_cut_off(
        &mut self,
        client: Credentials,
        name: &ProcessName,
        cause: &impl Display,
    ) {
        self.cut_off_count += 1;
        if let Some(suppressed) = self.cut_offs.admit(std::time::Instant::now(), ()) {
            self.cut_offs_suppressed = suppressed;
            self.note_own(&NodeEvent::ClientCutOff {
                program: name.to_string(),
                pid: client.pid,
                uid: client.uid,
                rule: cause.to_string(),
            });
        }
    }

    /// Updates the state of one part of the state directory: its current error, or `None` if it
    /// works.
    ///
    /// A failure is one event. Its log line is repeated when the error changes, and every
    /// [`DISK_REMINDER`].
    pub(crate) fn note_disk(&mut self, files: StoredFiles, error: Option<&str>) {
        let Some(error) = error else {
            if self.unwritten.remove(&files).is_some() {
                self.note_own(&NodeEvent::DiskWorks { files });
            }
            return;
        };
        let known = self.unwritten.get(&files);
        if known.is_some_and(|it| it.text == error && it.logged.elapsed() < DISK_REMINDER) {
            return;
        }
        let event = NodeEvent::DiskFailed {
            files,
            directory: self.state_dir.display().to_string(),
            error: error.to_owned(),
        };
        let error = DiskError {
            text: error.to_owned(),
            logged: std::time::Instant::now(),
        };
        match self.unwritten.insert(files, error) {
            None => self.note_own(&event),
            Some(_) => self.log(&event),
        }
    }

    /// Adds the daemon's exit to the history, and waits briefly until that is on disk. The caller
    /// logs it.
    pub(crate) fn end(&mut self, exit: Exit) {
        self.writer
            .keep(self.position.row(&exit.event(), unix_ms()));
        self.writer.end();
    }

    /// Handles one message from the history thread, if there is any.
    pub(crate) fn take_news(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(Some(news)) = self.news.poll_recv(cx) else {
            return false;
        };
        match news {
            News::Disk(error) => self.note_disk(StoredFiles::History, error.as_deref()),
            News::WasUpToDate(until_ms) => self.up_to_date_ms = Some(until_ms),
            // The start was logged before the history was read.
            News::Kept(row) if row.kind() == EventKind::Started => self.count(*row),
            News::Kept(row) => {
                self.log(&row.what);
                self.count(*row);
            }
        }
        true
    }

    /// The Unix time until which earlier runs have had all changes, once the history has shown it.
    pub(crate) const fn take_up_to_date(&mut self) -> Option<u64> {
        self.up_to_date_ms.take()
    }

    /// Adds the latest events, and what is known of the state directory.
    pub(crate) fn describe(&self, state: &mut NodeState) {
        state.events = self.recent.iter().cloned().collect();
        state.events_omitted = self.has_dropped;
        state.host.events_lost = self.writer.lost();
        state.host.clients_cut_off = self.cut_off_count;
        state.host.state_error = self.unwritten.values().next().map(|it| it.text.clone());
    }

    pub(crate) fn counts(&self) -> EventCounts {
        self.counts.clone()
    }
}

#[cfg(test)]
pub(crate) mod tests;
