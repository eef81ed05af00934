//! What the script `writer` of one node has reported.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead as _, BufReader},
    mem,
    path::Path,
    time::Duration,
};

use crate::{NodeNumber, now_ns};

/// The writes of one node. Each is named after the time at which it began, as in [`now_ns`].
#[derive(Debug)]
pub(super) struct WriteLog {
    node: NodeNumber,
    file: BufReader<File>,
    partial_line: String,
    /// The writes that must not be lost. A node that has just been cut off may still acknowledge
    /// one that the others never get, so those of a faulty node are left out.
    acknowledged: BTreeSet<u64>,
    latest: u64,
    /// When the present gap began; `None` while the node is faulty.
    gap_start_ns: Option<u64>,
    longest_gap: Duration,
}

impl WriteLog {
    /// The node counts as faulty at first.
    pub(super) fn open(node: NodeNumber, path: &Path) -> Self {
        Self {
            node,
            file: BufReader::new(File::open(path).expect("open the writer's log")),
            partial_line: String::new(),
            acknowledged: BTreeSet::new(),
            latest: 0,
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
        self.latest > time_ns
    }

    pub(super) fn longest_gap(&self) -> Duration {
        self.longest_gap
    }

    pub(super) fn take_longest_gap(&mut self) -> Duration {
        mem::take(&mut self.longest_gap)
    }

    /// The paths that must exist in `/etc/pve/writes`.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = String> {
        self.acknowledged
            .iter()
            .map(|name| format!("node{}/{name}", self.node))
    }

    /// Reads the new lines, and panics if they report the loss of an acknowledged write.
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
                ["wrote", name, time] => self.on_write(number(name), number(time)),
                ["lost", name] => assert!(
                    !self.acknowledged.contains(&number(name)),
                    "node{} has lost its acknowledged write {name}",
                    self.node
                ),
                _ => panic!("unknown line in the writer's log: {line}"),
            }
        }
        self.extend_gap(now);
    }

    fn on_write(&mut self, name: u64, acknowledged_ns: u64) {
        self.latest = name;
        if self.is_healthy() {
            self.extend_gap(acknowledged_ns);
            self.gap_start_ns = Some(acknowledged_ns);
            self.acknowledged.insert(name);
        }
    }

    fn extend_gap(&mut self, until_ns: u64) {
        if let Some(start_ns) = self.gap_start_ns {
            let gap = Duration::from_nanos(until_ns.saturating_sub(start_ns));
            self.longest_gap = self.longest_gap.max(gap);
        }
    }
}
