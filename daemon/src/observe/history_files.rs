//! The files of a node's history: JSON rows in a few segments. The oldest segment is removed when the size limit is
//! reached.
//!
//! Rows are only appended, so a crash can damage only the end of the last segment. A truncated row is skipped on reading.
//! Segments are opened for each access, because events are rare and an administrator may remove the directory while the
//! daemon runs.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "runs on the history thread")]

use std::{
    collections::VecDeque,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::PathBuf,
};

/// The directory with the segments.
#[derive(Debug)]
pub(super) struct HistoryFiles {
    directory: PathBuf,
    /// The size limit for all segments together.
    bytes_max: u64,
}

/// A range of the history.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct EventLog {
    /// Whole rows.
    pub(super) rows: Vec<u8>,
    /// Whether earlier rows are missing because of a size limit.
    pub(super) is_cut: bool,
}

/// Number of segments that the history is divided into.
const SEGMENTS: u64 = 8;

/// The size of one write. No segment exceeds its share by more than this.
const PIECE_BYTES: usize = 16 * 1024;

/// The longest row that is read.
const ROW_BYTES_MAX: u64 = 64 * 1024;

impl HistoryFiles {
    pub(super) fn new(directory: PathBuf, bytes_max: u64) -> Self {
        Self { directory, bytes_max }
    }

    /// Appends whole rows. Returns how many bytes were written before the disk refused more; they are whole rows, too.
    pub(super) fn append(&self, rows: &str) -> (usize, io::Result<()>) {
        let mut written = 0;
        while let Some(rest) = rows.get(written..).filter(|rest| !rest.is_empty()) {
            let piece = whole_rows(rest, PIECE_BYTES);
            if let Err(error) = self.append_piece(piece) {
                return (written, Err(error));
            }
            written += piece.len();
        }
        (written, Ok(()))
    }

    fn append_piece(&self, rows: &str) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let segments = self.segments()?;
        let share = self.bytes_max / SEGMENTS;
        let last = segments.last().copied().unwrap_or_default();
        let mut file = self.open(last.max(1))?;
        let mut bytes = file.metadata()?.len();
        if bytes > 0 && bytes + rows.len() as u64 >= share {
            file = self.open(last + 1)?;
            bytes = file.metadata()?.len();
            let kept = usize::try_from(SEGMENTS - 1).unwrap_or_default();
            for number in &segments[..segments.len().saturating_sub(kept)] {
                fs::remove_file(self.path(*number))?;
            }
        }
        let is_cut = bytes > 0 && !ends_with_line_feed(&mut file)?;
        let written = if is_cut { file.write_all(b"\n") } else { Ok(()) };
        written.and_then(|()| file.write_all(rows.as_bytes())).inspect_err(|_| {
            // A full disk may have accepted part of the rows.
            let _ = file.set_len(bytes);
        })
    }

    /// Waits until the last segment is on stable storage.
    pub(super) fn sync(&self) -> io::Result<()> {
        if let Some(last) = self.segments()?.last() {
            File::open(self.path(*last))?.sync_data()?;
        }
        File::open(&self.directory)?.sync_all()
    }

    /// The rows from `since` on (Unix time in milliseconds). If there are too many, the oldest are omitted.
    pub(super) fn read(&self, since: u64, bytes_max: usize) -> EventLog {
        let (mut rows, mut bytes) = (VecDeque::new(), 0);
        let segments = self.segments().unwrap_or_default();
        // If segments were removed, the remaining ones cover the range only if they contain an earlier row.
        let mut is_late = segments.first().is_some_and(|first| *first > 1);
        let mut is_long = false;
        for number in segments {
            let Ok(file) = File::open(self.path(number)) else { continue };
            let mut reader = BufReader::new(file);
            loop {
                let mut row = Vec::new();
                match reader.by_ref().take(ROW_BYTES_MAX).read_until(b'\n', &mut row) {
                    Ok(1..) => {}
                    Ok(0) | Err(_) => break,
                }
                let Some(time) = time_of(&row).filter(|_| row.ends_with(b"}\n")) else { continue };
                if time < since {
                    is_late = false;
                    continue;
                }
                bytes += row.len();
                rows.push_back(row);
                while bytes > bytes_max
                    && let Some(oldest) = rows.pop_front()
                {
                    bytes -= oldest.len();
                    is_long = true;
                }
            }
        }
        EventLog { rows: rows.into_iter().flatten().collect(), is_cut: is_late || is_long }
    }

    /// The last whole row, if there is one.
    pub(super) fn last_row(&self) -> Option<Vec<u8>> {
        self.segments().ok()?.into_iter().rev().find_map(|number| {
            let mut file = File::open(self.path(number)).ok()?;
            let from = file.metadata().ok()?.len().saturating_sub(ROW_BYTES_MAX);
            file.seek(SeekFrom::Start(from)).ok()?;
            let mut end = Vec::new();
            file.take(ROW_BYTES_MAX).read_to_end(&mut end).ok()?;
            let mut rows = end.split_inclusive(|byte| *byte == b'\n').rev();
            rows.find(|row| row.ends_with(b"}\n") && time_of(row).is_some()).map(<[u8]>::to_vec)
        })
    }

    /// The numbers of the segments, ascending.
    fn segments(&self) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let number = |entry: io::Result<fs::DirEntry>| {
            entry.ok()?.file_name().to_str()?.strip_suffix(SUFFIX)?.parse().ok()
        };
        let mut numbers: Vec<u64> = entries.filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn open(&self, number: u64) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        options.open(self.path(number))
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:08}{SUFFIX}"))
    }
}

/// The extension of segments: each line is a JSON object.
const SUFFIX: &str = ".jsonl";

/// The leading rows of a text made of whole rows: at most `bytes_max` bytes, but at least one row.
fn whole_rows(rows: &str, bytes_max: usize) -> &str {
    let end = |part: &str| part.rfind('\n').map(|at| at + 1);
    let fitting = rows.get(..rows.floor_char_boundary(bytes_max)).and_then(end);
    let first = || rows.find('\n').map(|at| at + 1);
    fitting.or_else(first).and_then(|end| rows.get(..end)).unwrap_or(rows)
}

fn ends_with_line_feed(file: &mut File) -> io::Result<bool> {
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

/// The time of a row, as Unix time in milliseconds. `None` if it is not a row.
pub(super) fn time_of(row: &[u8]) -> Option<u64> {
    let rest = row.strip_prefix(b"{\"time\":")?;
    let digits = rest.split(|byte| !byte.is_ascii_digit()).next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(time: u64) -> String {
        format!("{{\"time\":{time},\"on\":1,\"text\":\"{}\"}}\n", "x".repeat(80))
    }

    fn times(rows: &[u8]) -> Vec<u64> {
        rows.split_inclusive(|byte| *byte == b'\n').filter_map(time_of).collect()
    }

    fn history(bytes_max: u64) -> (tempfile::TempDir, HistoryFiles) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let history = HistoryFiles::new(directory.path().join("history"), bytes_max);
        (directory, history)
    }

    fn bytes(history: &HistoryFiles) -> u64 {
        let files = fs::read_dir(&history.directory).expect("it exists");
        files.map(|file| file.expect("listed").metadata().expect("it exists").len()).sum()
    }

    #[test]
    fn the_history_never_grows_above_its_limit_and_keeps_the_latest_rows() {
        const LIMIT: u64 = 256 * 1024;
        let (_directory, history) = history(LIMIT);
        for time in (0..20_000).step_by(100) {
            let rows: String = (time..time + 100).map(row).collect();
            assert!(matches!(history.append(&rows), (written, Ok(())) if written == rows.len()));
            assert!(bytes(&history) <= LIMIT, "{}", bytes(&history));
        }
        let all = history.read(0, usize::MAX);
        let kept = times(&all.rows);
        assert!(all.is_cut, "older rows were removed");
        assert!(kept.is_sorted() && kept.last() == Some(&19_999));
        assert!(kept.len() as u64 > LIMIT / 2 / row(19_999).len() as u64, "{}", kept.len());
        let latest = history.read(19_990, usize::MAX);
        assert_eq!((times(&latest.rows), latest.is_cut), ((19_990..20_000).collect::<Vec<_>>(), false));
        let latest = history.read(19_990, 3 * row(19_999).len());
        assert_eq!((times(&latest.rows), latest.is_cut), (vec![19_997, 19_998, 19_999], true));
    }

    #[test]
    fn a_row_that_a_crash_has_cut_costs_no_other_row() {
        let (_directory, history) = history(1 << 20);
        let whole = row(1) + &row(2);
        for len in 0..=row(3).len() {
            let _ = fs::remove_dir_all(&history.directory);
            history.append(&whole).1.expect("written");
            let mut file = history.open(1).expect("opened");
            file.write_all(&row(3).as_bytes()[..len]).expect("written");
            history.append(&row(4)).1.expect("written");
            let expected: &[u64] = if len >= row(3).len() - 1 { &[1, 2, 3, 4] } else { &[1, 2, 4] };
            assert_eq!(times(&history.read(0, usize::MAX).rows), expected, "{len}");
            assert_eq!(history.last_row().as_deref().and_then(time_of), Some(4));
        }
    }

    #[test]
    fn a_directory_that_is_removed_is_made_again() {
        let (_directory, history) = history(1 << 20);
        assert_eq!((history.read(0, 100), history.last_row()), (EventLog::default(), None));
        for time in 1..3 {
            history.append(&row(time)).1.expect("written");
            history.sync().expect("written");
            assert_eq!(times(&history.read(0, usize::MAX).rows), [time]);
            fs::remove_dir_all(&history.directory).expect("removed");
        }
    }
}
