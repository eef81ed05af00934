//! What an arbiter writes while nothing happens, and what it still notices of its disk.

mod nightly;

use std::{fs, path::Path, process::Command, time::Duration};

use lab::{
    HANG,
    arbiter::{Arbiter, Fault, Pair, Tiebreaker},
    compile, eventually,
    sandbox::{self, run},
    system_tests,
};

use super::{
    arbiter::{wait_list, wait_log},
    record::record_file,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libquorum;
    let sample = system_tests![
        [Libquorum] an_idle_arbiter_touches_no_file_and_still_restores_its_record,
        [Libquorum] the_hourly_test_finds_a_bad_disk_and_leaves_the_record_alone,
    ];
    [sample, nightly::tests()].concat()
}

/// With `strictatime`, as on some NAS, even reading a file writes to the disk.
fn an_idle_arbiter_touches_no_file_and_still_restores_its_record() {
    let (mut pair, arbiter) = pair_with_disk("-t tmpfs -o strictatime tmpfs", false);
    let file = record_file(&arbiter);
    let record = fs::read(&file).expect("a record");
    let mut stat = Command::new("stat");
    stat.arg("--format=%n %x %y").arg(arbiter.directory());
    let entries = fs::read_dir(arbiter.directory()).expect("list a directory");
    stat.args(entries.map(|entry| entry.expect("an entry").path()));
    let before = run(&mut stat);
    // Longer than the period in which the arbiter checks its records.
    let changed = eventually(Duration::from_secs(12), || {
        Some(run(&mut stat)).filter(|times| *times != before)
    });
    assert_eq!(changed, None, "before:\n{before}");

    fs::remove_file(&file).expect("remove a file");
    let is_back = || fs::read(&file).is_ok_and(|bytes| bytes == record);
    assert!(eventually(HANG, || is_back().then_some(())).is_some());
    pair.fail_over(Fault::Kill, 2);
}

fn the_hourly_test_finds_a_bad_disk_and_leaves_the_record_alone() {
    let (mut pair, arbiter) = pair_with_disk("-t tmpfs -o size=1M tmpfs", true);
    let file = record_file(&arbiter);
    let before = modified(&file);
    // The disk is full, and the test needs a new block, as it always does with copy-on-write.
    let filler = arbiter.directory().join("filler");
    let is_failing = eventually(HANG, || {
        fs::write(arbiter.directory().join(TEST_FILE), "").expect("empty a file");
        fs::write(&filler, vec![0; 2 << 20]).expect_err("the disk is too small");
        arbiter.log().contains("No space left").then_some(())
    });
    assert!(is_failing.is_some(), "{}", arbiter.log());
    wait_list(&pair, 1, &["cannot_store"]);
    wait_log(&arbiter, TEST_FILE);

    fs::remove_file(filler).expect("remove a file");
    pair.wait_votes(3);
    assert_eq!(modified(&file), before);
}

/// A pair whose arbiter votes, with its state directory on the file system that these arguments of
/// `mount` name. With `has_short_hours`, an hour takes 3 s for the test of the disk.
fn pair_with_disk(source: &str, has_short_hours: bool) -> (Pair, Arbiter) {
    const MOVE: &str = r#"mv "$1" "$1.old"; mkdir "$1"; mount $2 "$1"; cp -a "$1.old/." "$1""#;
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let mut arbiter = pair.arbiter.take().expect("an arbiter");
    arbiter.kill();
    run(Command::new("sh")
        .args(["-euc", MOVE, "sh"])
        .arg(arbiter.directory())
        .arg(source));
    arbiter.preload = has_short_hours.then(|| compile("short_hours", &["-shared", "-fPIC"]));
    let stored = |arbiter: &Arbiter| arbiter.log().matches("these nodes are current").count();
    let before = stored(&arbiter);
    arbiter.restart(pair.cluster.network().node(3));
    let is_ready = || stored(&arbiter) > before;
    assert!(eventually(HANG, || is_ready().then_some(())).is_some());
    pair.wait_votes(3);
    (pair, arbiter)
}

fn modified(file: &Path) -> std::time::SystemTime {
    let metadata = fs::metadata(file).expect("the file exists");
    metadata.modified().expect("a time")
}

const TEST_FILE: &str = "disk-test";
