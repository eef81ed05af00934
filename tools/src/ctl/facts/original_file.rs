//! Lets the original corosync judge its own configuration file. The two daemons accept different
//! files, so our parser must not decide that.

use std::{fs, io::Write as _, path::Path, process::Output, time::Duration};

use api::Files;
use config::{Ignored, edit::ConfigText};

use crate::program::{self, Program};

/// The file that its unit reads, and that a takeover needs.
pub(super) const FILE: &str = "/etc/corosync/corosync.conf";

/// Name servers may not answer.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// Its own exit statuses end here. Higher ones mean that it was not run, or not to its end.
const STATUS_MAX: i32 = 123;

/// Whether the next start of the service runs the original corosync.
pub(super) fn is_selected() -> bool {
    // On systems without dpkg, ours is selected by a link in /usr/local.
    let mut daemons = ["/usr/local/sbin/corosync", "/usr/sbin/corosync"].into_iter();
    let version = daemons.find_map(|daemon| program::run(&[daemon, "-v"]).ok());
    version.is_some_and(|version| !version.contains("corosync-rs"))
}

/// The errors that `corosync -t` finds, and the keys that neither daemon knows. `None` if the check
/// could not be made.
pub(super) fn check() -> Option<Files> {
    // Other users cannot read the key, which would look like an error.
    if !rustix::process::geteuid().is_root() || !is_selected() {
        return None;
    }
    let output = test_quietly().or_else(|| test(FILE))?;
    let errors = match output.status.code()? {
        0 => Vec::new(),
        1..=STATUS_MAX => vec![reason(&String::from_utf8_lossy(&output.stderr))],
        _ => return None,
    };
    Some(Files {
        // After a missing brace, all sections look misplaced.
        ignored: if errors.is_empty() {
            unknown_keys()
        } else {
            Vec::new()
        },
        errors,
        exposed_key: config::load(Path::new(FILE))
            .ok()
            .and_then(|it| config::keyfile::path_if_exposed(&it.key_file)),
        ..Files::default()
    })
}

/// What a backup of a corosync-rs cluster has brought to this machine, and corosync ignores.
pub(super) fn ignored() -> Option<&'static str> {
    let conf = Path::new(FILE);
    let Some(text) = config::cluster_text(conf) else {
        return config::cluster_text(&conf.with_file_name(config::NATIVE)).map(|_| config::NATIVE);
    };
    let arbiters = ConfigText::new(&text, conf).ok()?.get("quorum.arbiters");
    arbiters.map(|_| "the arbiter in its file, so that vote is missing")
}

fn test(file: &str) -> Option<Output> {
    let words = ["corosync", "-t", "-c", file];
    Program::new(&words).within(CHECK_MAX).output().ok()?
}

/// `corosync -t` writes its errors to the configured log, and adds "exiting normally" there, which
/// would mislead the next reader. So it gets a copy of the file that logs to standard error.
fn test_quietly() -> Option<Output> {
    let text = fs::read_to_string(FILE).ok()?;
    // corosync does not start without the directory of its log, and the copy must not hide that.
    let mut logs = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix("logfile:"));
    let can_log = logs.all(|log| Path::new(log.trim()).parent().is_some_and(Path::is_dir));
    let no_file = if can_log { "to_logfile: no" } else { "" };
    let mut copy = tempfile::NamedTempFile::new().ok()?;
    let logging = format!("logging {{\nto_stderr: yes\nto_syslog: no\n{no_file}\n}}");
    writeln!(copy, "{text}\n{logging}").ok()?;
    let path = copy.path().to_str()?;
    // A syntax error names its file and line. It is found before any log is opened.
    test(path).filter(|output| !String::from_utf8_lossy(&output.stderr).contains(path))
}

/// The last message before the one about the exit, without its time and subsystem.
fn reason(log: &str) -> String {
    let is_reason = |line: &&str| !line.trim().is_empty() && !line.contains("exiting with status");
    let line = log
        .lines()
        .rfind(is_reason)
        .unwrap_or("corosync's log has the reason");
    line.split_once(" ] ")
        .map_or(line, |(_, message)| message)
        .to_owned()
}

fn unknown_keys() -> Vec<String> {
    let mut problems = match config::load(Path::new(FILE)) {
        Ok(config) => config.warnings,
        Err(problems) => problems.iter().cloned().collect(),
    };
    problems.retain(|it| it.ignored == Some(Ignored::Unknown));
    problems
        .iter()
        .map(|it| format!("{}: {}", it.location, it.message))
        .collect()
}
