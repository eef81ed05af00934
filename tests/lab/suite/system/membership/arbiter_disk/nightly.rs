//! The cases that take minutes, or need a block device.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use lab::{
    HANG, eventually,
    sandbox::{self, run},
    system_tests,
};

use super::{TEST_FILE, modified, pair_with_disk, wait_list};

pub(super) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Libquorum, Packages};
    system_tests![
        [Libquorum] a_read_only_disk_shows_long_before_the_next_test,
        [Libquorum, Packages(&["e2fsprogs"])] an_idle_arbiter_writes_nothing_between_its_tests,
        [Libquorum, Packages(&["e2fsprogs"])] a_day_of_hourly_tests_takes_200_writes_or_fewer,
    ]
}

fn a_read_only_disk_shows_long_before_the_next_test() {
    let (mut pair, arbiter) = pair_with_disk("-t tmpfs tmpfs", false);
    let remount = |options| {
        run(Command::new("mount")
            .args(["-o", options])
            .arg(arbiter.directory()))
    };
    remount("remount,ro");
    wait_list(&pair, 1, &["cannot_store"]);
    remount("remount,rw");
    pair.wait_votes(3);
}

fn an_idle_arbiter_writes_nothing_between_its_tests() {
    let (_pair, arbiter) = pair_with_disk(&ext4(), false);
    let before = writes(arbiter.directory());
    let log = arbiter.log().matches('\n').count();
    let is_busy = || arbiter.log().matches('\n').count() > log + 1;
    // After its start, it logs once whom it votes for.
    let busy = eventually(Duration::from_secs(120), || {
        is_busy().then(|| arbiter.log())
    });
    assert_eq!(busy, None);
    assert_eq!(writes(arbiter.directory()) - before, 0);
}

fn a_day_of_hourly_tests_takes_200_writes_or_fewer() {
    let (_pair, arbiter) = pair_with_disk(&ext4(), true);
    let file = arbiter.directory().join(TEST_FILE);
    let before = writes(arbiter.directory());
    let mut tested_at = SystemTime::now();
    for _ in 0..24 {
        let next = eventually(HANG, || Some(modified(&file)).filter(|at| *at > tested_at));
        tested_at = next.expect("the next test");
        // A real hour is long enough for the kernel to write all that the test has left dirty.
        writes(arbiter.directory());
    }
    let count = writes(arbiter.directory()) - before;
    println!("{count} writes in 24 tests");
    assert!((24..=200).contains(&count), "{count}");
}

/// The arguments of `mount` for a new file system with a journal.
fn ext4() -> String {
    let image = sandbox::root().join("arbiter.disk");
    run(Command::new("mkfs.ext4")
        .args(["-q", "-b", "4096", "-E"])
        .arg("lazy_itable_init=0,lazy_journal_init=0")
        .arg(&image)
        .arg("64M"));
    format!("-o loop,strictatime {}", image.display())
}

/// Syncs the file system of this directory. Returns the number of blocks of 4 KiB that were written
/// to its device so far. Each write has at least one.
fn writes(directory: &Path) -> u64 {
    run(Command::new("sync").arg("--file-system").arg(directory));
    let device = directory.metadata().expect("it exists").dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let text = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"));
    let text = text.expect("a block device");
    // The seventh field counts sectors of 512 bytes.
    let sectors = text.split_whitespace().nth(6).expect("a count");
    sectors.parse::<u64>().expect("a number") / 8
}
