//! The settings and the log of the stages that play [rounds of faults](crate::faults).

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    process::Command,
};

use crate::sandbox::{self, Need};

/// For a disk that can hang.
pub const DISKS: Need = Need::Packages(&["e2fsprogs"]);

/// The command that repeats a round.
pub fn command_for(stage: &str, case: &str) -> String {
    let mut words = vec![format!("tests/run {stage} --only '{case}'")];
    for (variable, option) in [
        ("PROXMOX_DIR", "--proxmox"),
        ("COROSYNC_DEB", "--deb"),
        ("COROSYNC_BIN", "--daemon"),
    ] {
        if let Ok(path) = env::var(variable) {
            words.push(format!("{option} '{path}'"));
        }
    }
    words.join(" ")
}

/// Also appends to a file, because a test's output appears only at its end.
pub fn log(stage: &str, line: &str) {
    println!("{line}");
    let directory = sandbox::target_dir().join("system-logs");
    fs::create_dir_all(&directory).expect("create a directory");
    let file = File::options()
        .append(true)
        .create(true)
        .open(directory.join(format!("{stage}.log")));
    // In one call, because other tests append, too.
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()))
        .expect("write a file");
}

/// The number in an environment variable, if that is set.
pub fn setting(name: &str) -> Option<u64> {
    Some(env::var(name).ok()?.parse().expect("a number"))
}

/// As in the journals, which also have all earlier rounds.
pub fn time_of_day() -> String {
    let time = sandbox::run(Command::new("date").arg("+%T.%3N"));
    time.trim().to_owned()
}
