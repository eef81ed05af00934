//! A generated past for a node's history. It spans 20 days, and ends two hours ago.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

/// The history files of a running daemon, which opens them anew for each access. Dropping the value
/// removes the generated events.
pub(super) struct Past(PathBuf);

impl Past {
    /// A few long runs with many rings, of about this size.
    pub(super) fn of_size(state: &Path, mib: u32) -> Self {
        let rings = (u64::from(mib) << 20) / RING_BYTES;
        Self::write(state, SEGMENTS, rings / SEGMENTS).expect("write a history")
    }

    pub(super) fn of_restarts(state: &Path, runs: u32) -> Self {
        Self::write(state, runs.into(), 1).expect("write a history")
    }

    fn write(state: &Path, runs: u64, rings_per_run: u64) -> io::Result<Self> {
        let past = Self(state.join(".history"));
        // The daemon continues in the segment with the highest number.
        if !past.segment(SEGMENTS).exists() {
            fs::rename(past.segment(0), past.segment(SEGMENTS))?;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let end_ms = now.expect("a clock after 1970").as_millis() as u64 - 2 * HOUR_MS;
        for segment in 0..SEGMENTS {
            let mut file = BufWriter::new(File::create(past.segment(segment))?);
            for run in runs * segment / SEGMENTS..runs * (segment + 1) / SEGMENTS {
                let start_ms = end_ms - SPAN_MS + SPAN_MS / runs * run;
                write_run(&mut file, run + 1, start_ms, SPAN_MS / runs, rings_per_run)?;
            }
            file.flush()?;
        }
        Ok(past)
    }

    fn segment(&self, index: u64) -> PathBuf {
        self.0.join(format!("{:08}.jsonl", index + 1))
    }
}

impl Drop for Past {
    fn drop(&mut self) {
        for segment in 0..SEGMENTS {
            drop(fs::write(self.segment(segment), ""));
        }
    }
}

/// The daemon relies on the order of the first fields, so the rows are written as text.
fn write_run(
    file: &mut impl Write,
    run: u64,
    start_ms: u64,
    lasts_ms: u64,
    rings: u64,
) -> io::Result<()> {
    let step_ms = lasts_ms / (rings + 2);
    let mut row = |step: u64, rest: &str| {
        let monotonic_ms = step * step_ms;
        let time_ms = start_ms + monotonic_ms;
        write!(
            file,
            r#"{{"time_ms":{time_ms},"node":1,"run":{run},"monotonic_ms":{monotonic_ms},"#
        )?;
        if step > 0 {
            // Far from the numbers of the cluster's real rings.
            let seq = 1_000_000 + run * rings + step.min(rings);
            write!(file, r#""ring":{{"nodeid":1,"seq":{seq}}},"#)?;
        }
        writeln!(file, r#""message":0,{rest}}}"#)
    };
    row(0, STARTED)?;
    (1..=rings).try_for_each(|step| row(step, RING))?;
    row(rings + 1, STOPPED)
}

const STARTED: &str = r#""kind":"started","version":"0.1.0","previous":"none","last_seen_ms":null,"text":"corosync 0.1.0 started""#;
const RING: &str = r#""kind":"ring","members":[1],"joined":[],"lost":[],"left":[],"cause":"started","by":null,"text":"new ring of node 1: this node started""#;
const STOPPED: &str =
    r#""kind":"stopped","cause":"asked","status":0,"text":"corosync stopped: shutdown requested""#;

/// The length of a whole row with [`RING`].
const RING_BYTES: u64 = 250;

/// The daemon keeps eight segments, and needs one for the present.
const SEGMENTS: u64 = 7;

const HOUR_MS: u64 = 3_600_000;
const SPAN_MS: u64 = 20 * 24 * HOUR_MS;
