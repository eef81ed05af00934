//! Orders the writes of a node: one at a time, and an installation again until it succeeds.

use std::{
    collections::{BTreeMap, VecDeque},
    mem::discriminant,
    time::Duration,
};

use bytes::Bytes;
use protocol::{Instant, crypto::ClusterKey, links::LinkSettings};
use tracing::info;

use super::{
    job::{FileKind, FileStamp, LoadedConfig, WriteError, WriteJob},
    keys,
    plan::{FileWrite, SideFiles, WritePlan},
};

/// The only writer of a node's files.
#[derive(Debug, Default)]
pub(super) struct FileWriter {
    side_files: SideFiles,
    /// At most one write of each kind, however long the disk hangs.
    waiting: VecDeque<QueuedWrite>,
    started: Option<StartedWrite>,
    /// The installations that wait for another attempt, by their targets.
    failed: BTreeMap<FileKind, FailedWrite>,
    /// What replaces the configuration file when this node, which was removed, has left.
    retirement: Option<Bytes>,
}

#[derive(Debug)]
struct QueuedWrite {
    write: FileWrite,
    /// The stamp that the target must still have, so that an edit by hand is not overwritten.
    expected: Option<FileStamp>,
    /// The time from its next failure to the attempt after that.
    backoff: Duration,
}

#[derive(Debug)]
struct StartedWrite {
    queued: QueuedWrite,
    side_files: SideFiles,
}

#[derive(Debug)]
struct FailedWrite {
    queued: QueuedWrite,
    reason: String,
    retry_at: Instant,
}

impl FileWriter {
    pub(super) fn new(side_files: SideFiles) -> Self {
        Self {
            side_files,
            ..Self::default()
        }
    }

    /// The content of `authkey.new`.
    pub(super) fn stored_key(&self) -> &[u8] {
        &self.side_files.new_key
    }

    /// The records of agreements. Those of the write under way count, because a reload may read
    /// its text before it has ended.
    pub(super) fn agreements(&self) -> &str {
        match &self.started {
            Some(started) => &started.side_files.agreements,
            None => &self.side_files.agreements,
        }
    }

    /// Queues a write. It replaces an earlier one of its kind that is not under way.
    pub(super) fn push(&mut self, write: FileWrite, expected: Option<FileStamp>) {
        self.waiting.retain(|other| !other.is_like(&write));
        self.failed.retain(|_, other| !other.queued.is_like(&write));
        self.waiting.push_back(QueuedWrite {
            write,
            expected,
            backoff: RETRY_MIN,
        });
    }

    pub(super) fn install_key(&mut self, links: &LinkSettings) {
        if let Some(key) = keys::in_use(links) {
            self.push(FileWrite::Key(key), None);
        }
    }

    /// Prepares the note that `shut_down` writes over the configuration file, so that this removed
    /// node cannot start with it again.
    pub(super) fn retire_at_exit(&mut self, config: &impl LoadedConfig) {
        info!(
            "this node was removed: its configuration file will be renamed after it leaves the \
             ring"
        );
        // A line break would end the comment.
        let plain = |text: &str| text.replace(char::is_control, "");
        let note = format!(
            "# This node was removed from the cluster {:?}. Its last configuration is in {}.old.\n\
             # `corosyncctl node add`, on a node of the cluster, adds it back.\n",
            plain(&config.settings().links.cluster_name),
            plain(&config.path(FileKind::Config).to_string_lossy())
        );
        self.retirement = Some(note.into());
    }

    /// Queues the last writes of this incarnation.
    pub(super) fn shut_down(&mut self) {
        self.retry();
        if let Some(note) = self.retirement.take() {
            self.push(FileWrite::Retirement(note), None);
        }
    }

    /// Queues the failed installations again.
    pub(super) fn retry(&mut self) {
        let failed = std::mem::take(&mut self.failed).into_values();
        self.waiting.extend(failed.map(|failed| failed.queued));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.failed.values().map(|failed| failed.retry_at).min()
    }

    /// Starts the next write, unless one is under way.
    pub(super) fn poll_job(&mut self) -> Option<WriteJob> {
        if self.started.is_some() {
            return None;
        }
        let queued = self.waiting.pop_front()?;
        let plan = WritePlan::new(&queued.write, self.side_files.clone());
        let job = WriteJob {
            target: queued.write.target(),
            expected: queued.expected,
            steps: plan.steps,
            if_in_place: plan.if_in_place,
        };
        let side_files = plan.side_files;
        self.started = Some(StartedWrite { queued, side_files });
        Some(job)
    }

    /// Ends the write that is under way, and returns it.
    pub(super) fn finish(&mut self, now: Instant, result: &Result<(), WriteError>) -> FileWrite {
        let started = self.started.take().expect("each write job ends once");
        let mut queued = started.queued;
        let write = queued.write.clone();
        let is_replaced = self.waiting.iter().any(|other| other.is_like(&write));
        // Keep the agreements even after an error: a write may fail after the step that records
        // one. If the file is then copied by hand, it has that agreement.
        self.side_files.agreements = started.side_files.agreements;
        match result {
            Ok(()) => self.side_files.new_key = started.side_files.new_key,
            Err(WriteError::Failed { reason, stamp })
                if write.is_installation() && !is_replaced =>
            {
                let retry_at = now + queued.backoff;
                queued.backoff = RETRY_MAX.min(2 * queued.backoff);
                // If an administrator replaces the file meanwhile, as the log advises, that wins.
                queued.expected = Some(*stamp);
                let failed = FailedWrite {
                    queued,
                    reason: reason.clone(),
                    retry_at,
                };
                self.failed.insert(write.target(), failed);
            }
            // No retry: it is no installation, a newer one is queued, or the file was edited.
            Err(_) => {}
        }
        write
    }

    /// Whether such a write is queued or under way.
    pub(super) fn has(&self, is_it: impl Fn(&FileWrite) -> bool) -> bool {
        let started = self.started.iter().map(|started| &started.queued);
        started.chain(&self.waiting).any(|it| is_it(&it.write))
    }

    /// Whether the disk has all that the members have decided.
    pub(super) fn is_installed(&self) -> bool {
        self.failed.is_empty() && !self.has(FileWrite::is_installation)
    }

    /// Why the last attempt to install this file has failed.
    pub(super) fn failure(&self, target: FileKind) -> Option<&str> {
        Some(&self.failed.get(&target)?.reason)
    }

    /// The key in use, if the key file could not be replaced.
    pub(super) fn unwritten_key(&self) -> Option<&ClusterKey> {
        match &self.failed.get(&FileKind::Key)?.queued.write {
            FileWrite::Key(named) => Some(&named.key),
            _ => None,
        }
    }

    pub(super) fn check_invariants(&self) {
        let failed = self.failed.values().map(|failed| &failed.queued);
        let all = failed.chain(&self.waiting);
        for queued in all.clone() {
            let alike = all.clone().filter(|other| other.is_like(&queued.write));
            assert_eq!(alike.count(), 1, "an older write never follows a newer one");
        }
        if self.has(|write| matches!(write, FileWrite::NewConfig { .. })) {
            // The installation would put a text in place that nobody has decided on.
            assert!(!self.has(|write| matches!(write, FileWrite::Config(_))));
            assert!(self.failure(FileKind::Config).is_none());
        }
    }
}

impl QueuedWrite {
    fn is_like(&self, write: &FileWrite) -> bool {
        discriminant(&self.write) == discriminant(write)
    }
}

/// The first and the longest pause before a failed installation is retried. Each attempt is logged.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
