//! The files of a node's history: JSON rows in a few segments. The oldest segment is removed when
//! the size limit is reached.
//!
//! Rows are only appended, so a crash can damage only the end of the last segment. A truncated row
//! is skipped on reading. Segments are opened for each access, because events are rare and an
//! administrator may remove the directory while the daemon runs.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on the history thread"
)]

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::PathBuf,
    time::Duration,
};

use api::{Event, NodeState};

/// The last time that a daemon has marked that it runs.
#[derive(Clone, Debug)]
pub(super) struct AliveMark {
    pub(super) uptime_ms: u64,
    pub(super) unix_ms: u64,
    /// The kernel's id of that boot. Empty if the daemon could not read it.
    pub(super) boot_id: String,
}

/// The directory with the segments.
#[derive(Debug)]
pub(super) struct HistoryFiles {
    directory: PathBuf,
    /// The size limit for all segments together.
    bytes_max: u64,
}

/// A range of the history.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct EventLog {
    /// Whole rows.
    pub(super) rows: Vec<u8>,
    /// Whether earlier rows are missing because of a size limit.
    pub(crate) is_cut: bool,
}

impl EventLog {
    pub(crate) fn events(&self) -> Vec<Event> {
        self.rows
            .split(|byte| *byte == b'\n')
            .filter_map(|row| serde_json::from_slice(row).ok())
            .collect()
    }
}

/// The start of a range of the history, by both clocks. The range starts with the first row that is
/// recent by one of them, so a clock that was set leaves no gap.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Since {
    time_ms: u64,
    run: u64,
    monotonic_ms: u64,
}

impl Since {
    /// So long before a state was taken.
    pub(crate) const fn new(state: &NodeState, age_ms: u64) -> Self {
        let time_ms = state.host.time_ms.saturating_sub(age_ms);
        let monotonic_ms = state.monotonic_ms.saturating_sub(age_ms);
        Self {
            time_ms,
            run: state.run,
            monotonic_ms,
        }
    }

    const fn includes(self, row: Self) -> bool {
        row.time_ms >= self.time_ms || row.run == self.run && row.monotonic_ms >= self.monotonic_ms
    }
}

/// Number of segments that the history is divided into.
const SEGMENTS: u64 = 8;

/// The size of one write. No segment exceeds its share by more than this.
const PIECE_BYTES: usize = 16 * 1024;

/// The longest row that is read.
const ROW_BYTES_MAX: u64 = 64 * 1024;

/// The file beside the segments that shows when the daemon last ran. `crm report` collects the
/// output of `corosync-blackbox` only if a file with `fdata` in its name has changed in its period.
const ALIVE: &str = "alive.fdata";

/// An empty file that changes less often. For crmsh 5, that period ends when the command starts,
/// and [`ALIVE`] has usually changed again before it looks.
const RECENT: &str = "recent.fdata";
const RECENT_INTERVAL: Duration = Duration::from_secs(600);

impl HistoryFiles {
    pub(super) fn new(directory: PathBuf, bytes_max: u64) -> Self {
        Self {
            directory,
            bytes_max,
        }
    }

    /// Appends whole rows. Returns how many bytes were written before the disk refused more; they
    /// are whole rows, too.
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
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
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
        let written = if is_cut {
            file.write_all(b"\n")
        } else {
            Ok(())
        };
        written
            .and_then(|()| file.write_all(rows.as_bytes()))
            .inspect_err(|_| {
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

    /// The rows from `since` on. If there are too many, the oldest are omitted: first those
    /// about locks, which clients cause at will.
    pub(super) fn read(&self, since: Since, bytes_max: usize) -> EventLog {
        // By whether they are about the cluster, and by their position.
        let mut rows = BTreeMap::new();
        let mut position = 0_u64;
        let mut bytes = 0;
        let segments = self.segments().unwrap_or_default();
        // If segments were removed, the remaining ones cover the range only if they contain an
        // earlier row.
        let mut is_late = segments.first().is_some_and(|first| *first > 1);
        let mut is_long = false;
        let mut has_begun = false;
        for number in segments {
            if !has_begun && self.ends_before(number, since) {
                is_late = false;
                continue;
            }
            for row in self.rows_of(number) {
                let Some(time) = time_of(&row) else { continue };
                has_begun |= since.includes(time);
                if !has_begun {
                    is_late = false;
                    continue;
                }
                bytes += row.len();
                position += 1;
                rows.insert((!is_about_claim(&row), position), row);
                while bytes > bytes_max
                    && let Some((_, oldest)) = rows.pop_first()
                {
                    bytes -= oldest.len();
                    is_long = true;
                }
            }
        }
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|((_, position), _)| *position);
        EventLog {
            rows: rows.into_iter().flat_map(|(_, row)| row).collect(),
            is_cut: is_late || is_long,
        }
    }

    /// Whether a segment has only rows before the range. That is unknown if the clock was set back
    /// between its ends.
    fn ends_before(&self, number: u64, since: Since) -> bool {
        let first = || {
            let mut row = Vec::new();
            let file = File::open(self.path(number)).ok()?.take(ROW_BYTES_MAX);
            BufReader::new(file).read_until(b'\n', &mut row).ok()?;
            time_of(&row)
        };
        let last = self.last_row_of(number).and_then(|row| time_of(&row));
        last.is_some_and(|last| {
            !since.includes(last) && first().is_some_and(|first| first.time_ms <= last.time_ms)
        })
    }

    /// The events from the last row for which `is_first` holds. Empty if there is none. Segments are
    /// read only as far as they are needed.
    pub(super) fn events_from_last(
        &self,
        is_first: fn(&[u8]) -> bool,
    ) -> impl Iterator<Item = Event> {
        let segments = self.segments().unwrap_or_default();
        let first = segments
            .iter()
            .enumerate()
            .rev()
            .find_map(|(index, number)| {
                let rows = self.rows_of(*number).enumerate();
                let (row, _) = rows.filter(|(_, row)| is_first(row)).last()?;
                Some((index, row))
            });
        let (index, row) = first.unwrap_or((segments.len(), 0));
        let rows = segments
            .into_iter()
            .skip(index)
            .flat_map(|number| self.rows_of(number));
        rows.skip(row)
            .filter_map(|row| serde_json::from_slice(&row).ok())
    }

    /// The whole rows of a segment. A crash can leave half a row.
    fn rows_of(&self, number: u64) -> impl Iterator<Item = Vec<u8>> + use<> {
        let mut reader = File::open(self.path(number)).ok().map(BufReader::new);
        let next = move || {
            let mut row = Vec::new();
            let mut rest = reader.as_mut()?.take(ROW_BYTES_MAX);
            matches!(rest.read_until(b'\n', &mut row), Ok(1..)).then_some(row)
        };
        std::iter::from_fn(next).filter(|row| row.ends_with(b"}\n"))
    }

    /// The last whole row, if there is one.
    pub(super) fn last_row(&self) -> Option<Vec<u8>> {
        let mut segments = self.segments().ok()?.into_iter().rev();
        segments.find_map(|number| self.last_row_of(number))
    }

    fn last_row_of(&self, number: u64) -> Option<Vec<u8>> {
        let mut file = File::open(self.path(number)).ok()?;
        let from = file.metadata().ok()?.len().saturating_sub(ROW_BYTES_MAX);
        file.seek(SeekFrom::Start(from)).ok()?;
        let mut end = Vec::new();
        file.take(ROW_BYTES_MAX).read_to_end(&mut end).ok()?;
        let mut rows = end.split_inclusive(|byte| *byte == b'\n').rev();
        rows.find(|row| row.ends_with(b"}\n") && time_of(row).is_some())
            .map(<[u8]>::to_vec)
    }

    /// Records that this run still lasts. The file is overwritten in place, so that it is never
    /// empty.
    pub(super) fn mark_alive(&self, run: u64, uptime_ms: u64, boot_id: &str) -> io::Result<()> {
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.directory.join(ALIVE))?;
        file.write_all(format!("{run:020} {uptime_ms:020} {boot_id:36}").as_bytes())?;
        self.mark_recent()
    }

    fn mark_recent(&self) -> io::Result<()> {
        let path = self.directory.join(RECENT);
        let modified = fs::metadata(&path).and_then(|it| it.modified()).ok();
        let age = modified.and_then(|time| time.elapsed().ok());
        if age.is_none_or(|age| age >= RECENT_INTERVAL) {
            File::create(path)?;
        }
        Ok(())
    }

    /// The last sign of life of this run.
    pub(super) fn last_alive(&self, run: u64) -> Option<AliveMark> {
        let file = File::open(self.directory.join(ALIVE)).ok()?;
        let modified = file.metadata().ok()?.modified().ok()?;
        let text = io::read_to_string(file.take(ROW_BYTES_MAX)).ok()?;
        let mut words = text
            .strip_prefix(&format!("{run:020} "))?
            .split_whitespace();
        Some(AliveMark {
            uptime_ms: words.next()?.parse().ok()?,
            boot_id: words.next().unwrap_or_default().to_owned(),
            unix_ms: api::milliseconds(modified.duration_since(std::time::UNIX_EPOCH).ok()?),
        })
    }

    /// The numbers of the segments, ascending.
    fn segments(&self) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let number = |entry: io::Result<fs::DirEntry>| {
            entry
                .ok()?
                .file_name()
                .to_str()?
                .strip_suffix(SUFFIX)?
                .parse()
                .ok()
        };
        let mut numbers: Vec<u64> = entries.filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn open(&self, number: u64) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW);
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
    let fitting = services::text::cut(rows, bytes_max)
        .rfind('\n')
        .map(|at| at + 1);
    let first = || rows.find('\n').map(|at| at + 1);
    fitting
        .or_else(first)
        .and_then(|end| rows.get(..end))
        .unwrap_or(rows)
}

/// No text in a row can match, because JSON escapes its quotes.
fn is_about_claim(row: &[u8]) -> bool {
    str::from_utf8(row).is_ok_and(|row| row.contains(r#""kind":"claim_"#))
}

fn ends_with_line_feed(file: &mut File) -> io::Result<bool> {
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

/// The time of a row, from its first fields: parsing whole rows would take much longer. `None` if
/// it is not a row.
fn time_of(row: &[u8]) -> Option<Since> {
    let numbers = row
        .strip_prefix(b"{\"time_ms\":")?
        .split(|byte| !byte.is_ascii_digit())
        .filter(|digits| !digits.is_empty());
    let mut numbers = numbers.map(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    Some(Since {
        time_ms: numbers.next()??,
        run: numbers.nth(1)??,
        monotonic_ms: numbers.next()??,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(time_ms: u64, run: u64, monotonic_ms: u64) -> String {
        let event = Event {
            time_ms,
            node: 1,
            run,
            monotonic_ms,
            ..Event::default()
        };
        serde_json::to_string(&event).expect("JSON") + "\n"
    }

    fn row(time: u64) -> String {
        line(time, 1, 0)
    }

    fn since(time_ms: u64) -> Since {
        Since {
            time_ms,
            ..Since::default()
        }
    }

    fn times(rows: &[u8]) -> Vec<u64> {
        rows.split_inclusive(|byte| *byte == b'\n')
            .filter_map(|row| Some(time_of(row)?.time_ms))
            .collect()
    }

    fn history(bytes_max: u64) -> (tempfile::TempDir, HistoryFiles) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let history = HistoryFiles::new(directory.path().join("history"), bytes_max);
        (directory, history)
    }

    fn bytes(history: &HistoryFiles) -> u64 {
        let files = fs::read_dir(&history.directory).expect("it exists");
        files
            .map(|file| file.expect("listed").metadata().expect("it exists").len())
            .sum()
    }

    #[test]
    fn the_second_mark_is_renewed_only_when_it_is_old() {
        let (_directory, history) = history(1 << 20);
        history.append(&row(1)).1.expect("written");
        history.mark_alive(1, 0, "").expect("written");
        let file = File::open(history.directory.join(RECENT)).expect("created");
        for (age, is_kept) in [(Duration::from_secs(10), true), (RECENT_INTERVAL, false)] {
            let modified = || file.metadata().and_then(|it| it.modified()).expect("known");
            file.set_modified(modified() - age).expect("set");
            let before = modified();
            history.mark_alive(1, 0, "").expect("written");
            assert_eq!(modified() == before, is_kept, "{age:?}");
        }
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
        let all = history.read(since(0), usize::MAX);
        let kept = times(&all.rows);
        assert!(all.is_cut, "older rows were removed");
        assert!(kept.is_sorted() && kept.last() == Some(&19_999));
        assert!(
            kept.len() as u64 > LIMIT / 2 / row(19_999).len() as u64,
            "{}",
            kept.len()
        );
        let latest = history.read(since(19_990), usize::MAX);
        assert_eq!(
            (times(&latest.rows), latest.is_cut),
            ((19_990..20_000).collect::<Vec<_>>(), false)
        );
        let latest = history.read(since(19_990), 3 * row(19_999).len());
        assert_eq!(
            (times(&latest.rows), latest.is_cut),
            (vec![19_997, 19_998, 19_999], true)
        );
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
            let expected: &[u64] = if len >= row(3).len() - 1 {
                &[1, 2, 3, 4]
            } else {
                &[1, 2, 4]
            };
            assert_eq!(
                times(&history.read(since(0), usize::MAX).rows),
                expected,
                "{len}"
            );
            assert_eq!(history.last_row(), Some(row(4).into_bytes()));
        }
    }

    #[test]
    fn a_clock_that_was_set_back_hides_no_recent_row() {
        let (_directory, history) = history(1 << 20);
        let rows = [
            (700, 6, 99),
            (800, 7, 10),
            (50, 7, 30),
            (950, 7, 40),
            (60, 8, 0),
        ];
        history
            .append(
                &rows
                    .map(|(time, run, monotonic)| line(time, run, monotonic))
                    .concat(),
            )
            .1
            .expect("written");
        let found = history
            .read(
                Since {
                    time_ms: 900,
                    run: 7,
                    monotonic_ms: 20,
                },
                usize::MAX,
            )
            .events();
        assert_eq!(
            found.iter().map(|event| event.time_ms).collect::<Vec<_>>(),
            [50, 950, 60]
        );
    }

    #[test]
    fn a_segment_that_ends_before_the_range_is_not_read_unless_its_clock_went_back() {
        let (_directory, history) = history(1 << 20);
        fs::create_dir(&history.directory).expect("created");
        // Reading the first segment would find the row at 9,000, and begin the range there.
        let segments = [[10, 9_000, 20], [30, 40, 50], [60, 70, 5], [6, 80, 90]];
        for (number, times) in (2..).zip(segments) {
            fs::write(history.path(number), times.map(row).concat()).expect("written");
        }
        for (from, expected) in [
            (50, &[50, 60, 70, 5, 6, 80, 90][..]),
            (65, &[70, 5, 6, 80, 90]),
            (91, &[]),
        ] {
            let log = history.read(since(from), usize::MAX);
            assert_eq!((&times(&log.rows)[..], log.is_cut), (expected, false));
        }
    }

    #[test]
    fn a_directory_that_is_removed_is_made_again() {
        let (_directory, history) = history(1 << 20);
        assert_eq!(
            (history.read(since(0), 100), history.last_row()),
            (EventLog::default(), None)
        );
        for time in 1..3 {
            history.append(&row(time)).1.expect("written");
            history.sync().expect("written");
            assert_eq!(times(&history.read(since(0), usize::MAX).rows), [time]);
            fs::remove_dir_all(&history.directory).expect("removed");
        }
    }
}
