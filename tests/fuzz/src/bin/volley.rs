//! Runs one target as often as possible: `volley TARGET SECONDS SEED ARTIFACTS DIRECTORY...`
//!
//! libFuzzer finds inputs that reach new code, but most of its time is the search itself. This
//! program only changes the inputs that were found, and is many times faster. The same seed gives
//! the same inputs in the same order. The input of a failure is saved in the directory ARTIFACTS.

use std::{
    env, fs, io,
    panic::catch_unwind,
    process::ExitCode,
    time::{Duration, Instant},
};

use fuzz::{TARGETS, mutation::Mutator};

/// Inputs between two looks at the clock.
const BATCH: u64 = 64;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [name, seconds, seed, artifacts, directories @ ..] = &arguments[..] else {
        return usage();
    };
    let target = TARGETS.iter().find(|(known, _)| known == name);
    let (Some((_, run)), Ok(seconds), Ok(seed)) = (target, seconds.parse(), seed.parse()) else {
        return usage();
    };
    let kept: Vec<_> = directories
        .iter()
        .flat_map(|directory| inputs(directory))
        .flatten()
        .collect();
    let mut mutator = Mutator::new(kept, seed);
    let (start, mut input, mut executions) = (Instant::now(), Vec::new(), 0);
    while start.elapsed() < Duration::from_secs(seconds) {
        for _ in 0..BATCH {
            mutator.next(&mut input);
            executions += 1;
            if catch_unwind(|| run(&input)).is_err() {
                let file = format!("{artifacts}/volley-{seed}-{executions}");
                let saved = fs::write(&file, &input);
                eprintln!("{name} fails with {file} ({saved:?})");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{executions}");
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    eprintln!("volley TARGET SECONDS SEED ARTIFACTS DIRECTORY...");
    ExitCode::from(2)
}

/// The files of a directory.
fn inputs(directory: &str) -> io::Result<Vec<Vec<u8>>> {
    let mut paths = fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    // The order of a directory is arbitrary.
    paths.sort_unstable();
    paths.iter().map(fs::read).collect()
}
