//! What the script `writer` of one node has reported.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead as _, BufReader},
    mem,
    path::Path,
    time::Duration,
};

use crate::{NodeNumber, now_ns};

/// A directory whose creation a node has acknowledged. The times are as in [`now_ns`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct AcknowledgedWrite {
    pub(super) node: NodeNumber,
    /// Relative to `/etc/pve`.
    pub(super) path: String,
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
}

/// The writes of one node.
#[derive(Debug)]
pub(super) struct WriteLog {
    node: NodeNumber,
    file: BufReader<File>,
    partial_line: String,
    /// The writes that must not be lost, by path.
    acknowledged: BTreeMap<String, AcknowledgedWrite>,
    /// The acknowledged writes that the node itself has missed later.
    pub(super) vanished: Vec<AcknowledgedWrite>,
    latest_write: Option<AcknowledgedWrite>,
    pub(super) latest_lock: Option<AcknowledgedWrite>,
    /// When the present gap began; `None` while the node is faulty.
    gap_start_ns: Option<u64>,
    longest_gap: Duration,
}

impl AcknowledgedWrite {
    pub(super) fn is_lock(&self) -> bool {
        self.path.starts_with("priv/lock/")
    }
}

impl WriteLog {
    /// The node counts as faulty at first.
    pub(super) fn open(node: NodeNumber, path: &Path) -> Self {
        Self {
            node,
            file: BufReader::new(File::open(path).expect("open the writer's log")),
            partial_line: String::new(),
            acknowledged: BTreeMap::new(),
            vanished: Vec::new(),
            latest_write: None,
            latest_lock: None,
            gap_start_ns: None,
            longest_gap: Duration::ZERO,
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.gap_start_ns.is_some()
    }

    pub(super) fn mark_healthy(&mut self) {
        self.gap_start_ns.get_or_insert_with(now_ns);
    }

    pub(super) fn mark_faulty(&mut self) {
        self.gap_start_ns = None;
    }

    pub(super) fn has_written_since(&self, time_ns: u64) -> bool {
        self.latest_write
            .as_ref()
            .is_some_and(|write| write.start_ns > time_ns)
    }

    /// How long the node has not written until now; zero while it is faulty.
    pub(super) fn present_gap(&self) -> Duration {
        let gap = |start_ns| Duration::from_nanos(now_ns().saturating_sub(start_ns));
        self.gap_start_ns.map_or(Duration::ZERO, gap)
    }

    pub(super) fn longest_gap(&self) -> Duration {
        self.longest_gap
    }

    pub(super) fn take_longest_gap(&mut self) -> Duration {
        mem::take(&mut self.longest_gap)
    }

    pub(super) fn acknowledged(&self) -> impl Iterator<Item = &AcknowledgedWrite> {
        self.acknowledged.values()
    }

    /// Returns the writes that began before this time. From now on, they may be deleted.
    pub(super) fn take_acknowledged(&mut self, before_ns: u64) -> Vec<AcknowledgedWrite> {
        let is_earlier = |write: &AcknowledgedWrite| write.start_ns < before_ns;
        let earlier = self.acknowledged().filter(|write| is_earlier(write));
        let earlier = earlier.cloned().collect();
        self.acknowledged.retain(|_, write| !is_earlier(write));
        earlier
    }

    /// Reads the new lines.
    pub(super) fn read(&mut self) {
        // Taken first, so that a pause of this process does not look like a gap.
        let now = now_ns();
        loop {
            self.file
                .read_line(&mut self.partial_line)
                .expect("read the writer's log");
            if !self.partial_line.ends_with('\n') {
                break;
            }
            let line = mem::take(&mut self.partial_line);
            let number = |word: &str| word.parse::<u64>().expect("the writer logs numbers");
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["wrote", path, start, end] => self.on_write(AcknowledgedWrite {
                    node: self.node,
                    path: path.to_owned(),
                    start_ns: number(start),
                    end_ns: number(end),
                }),
                ["lost", path] => self.vanished.extend(self.acknowledged.get(path).cloned()),
                _ => panic!("unknown line in the writer's log: {line}"),
            }
        }
        self.extend_gap(now);
    }

    fn on_write(&mut self, write: AcknowledgedWrite) {
        // After a reboot, a node may get a lock again that it has lost.
        let earlier = self.acknowledged.insert(write.path.clone(), write.clone());
        self.vanished.extend(earlier);
        if write.is_lock() {
            self.latest_lock = Some(write);
            return;
        }
        if self.is_healthy() {
            self.extend_gap(write.end_ns);
            self.gap_start_ns = Some(write.end_ns);
        }
        self.latest_write = Some(write);
    }

    fn extend_gap(&mut self, until_ns: u64) {
        if let Some(start_ns) = self.gap_start_ns {
            let gap = Duration::from_nanos(until_ns.saturating_sub(start_ns));
            self.longest_gap = self.longest_gap.max(gap);
        }
    }
}
