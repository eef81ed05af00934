//! The shared storage: one file to which the resource appends a line twenty times a second.
//!
//! The order of the lines shows whether two processes have written at the same time. No clock is
//! needed for that.

use std::{
    fs::File,
    io::Read as _,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::Violation;
use crate::NodeNumber;

/// One process of the resource.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    /// Where it runs.
    pub node: NodeNumber,
    /// Together with the node, this identifies it.
    pub first_write: SystemTime,
    /// The latest write so far.
    pub last_write: SystemTime,
}

/// Follows the file.
#[derive(Debug)]
pub(super) struct SharedDisk {
    file: File,
    /// The beginning of a line that was being written during the last read.
    unfinished: String,
    writers: Vec<Writer>,
    downtime: Duration,
}

impl SharedDisk {
    pub(super) fn new(path: PathBuf) -> Self {
        let file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .expect("open the disk");
        Self {
            file,
            unfinished: String::new(),
            writers: Vec::new(),
            downtime: Duration::ZERO,
        }
    }

    /// All processes that have written, in that order.
    pub(super) fn writers(&self) -> &[Writer] {
        &self.writers
    }

    /// The sum of all gaps between two writes that are longer than [`GAP_MAX`].
    pub(super) fn downtime(&self) -> Duration {
        self.downtime
    }

    /// Reads the new lines.
    pub(super) fn read(&mut self) -> Result<(), Violation> {
        self.file
            .read_to_string(&mut self.unfinished)
            .expect("read the disk");
        let end = self.unfinished.rfind('\n').map_or(0, |index| index + 1);
        let lines: String = self.unfinished.drain(..end).collect();
        for line in lines.lines() {
            let write = parse(line).unwrap_or_else(|| panic!("not a write: {line}"));
            if let Some(previous) = self.writers.last()
                && let Ok(gap) = write.last_write.duration_since(previous.last_write)
                && gap > GAP_MAX
            {
                self.downtime += gap;
            }
            record(&mut self.writers, write)?;
        }
        Ok(())
    }
}

fn record(writers: &mut Vec<Writer>, write: Writer) -> Result<(), Violation> {
    let is_same =
        |known: &Writer| known.node == write.node && known.first_write == write.first_write;
    match writers.iter().rposition(is_same) {
        None => writers.push(write),
        Some(index) if index + 1 == writers.len() => writers[index] = write,
        Some(index) => return Err(Violation::TwoWriters(write, writers[index + 1])),
    }
    Ok(())
}

/// A line has the host name, the time of the process's first write, and the present time.
fn parse(line: &str) -> Option<Writer> {
    let time = |word: &str| Some(UNIX_EPOCH + Duration::from_secs_f64(word.parse().ok()?));
    let mut words = line.split(' ');
    Some(Writer {
        node: node_number(words.next()?)?,
        first_write: time(words.next()?)?,
        last_write: time(words.next()?)?,
    })
}

pub(super) fn node_number(name: &str) -> Option<NodeNumber> {
    name.strip_prefix("node")?.parse().ok()
}

/// After a longer time without a write, the service counts as down.
pub(super) const GAP_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_write_again_but_an_earlier_process_may_not() {
        let mut writers = Vec::new();
        let mut write = |line| record(&mut writers, parse(line).expect("a write"));
        for line in [
            "node1 1.0 1.0",
            "node1 1.0 2.0",
            "node2 3.0 3.0",
            "node1 4.0 4.0",
        ] {
            assert!(write(line).is_ok(), "{line}");
        }
        assert!(matches!(
            write("node2 3.0 5.0"),
            Err(Violation::TwoWriters(..))
        ));
    }
}
