//! Daemonisation and the PID file.
//!
//! Without `-f`, `corosync` re-executes itself in a new session, and exits once that process has
//! started or failed, with its exit status. That tells an init script whether the start succeeded.
//!
//! The child's standard error is a pipe to the parent, which forwards it to the caller. The byte
//! [`END`] followed by the exit status terminates the output.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs before and after the loop, apart from opening /dev/null and writing the pid \
              file at the start"
)]

use std::{
    env,
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, Stdio},
};

use config::LoggingSettings;
use rustix::{process::setsid, stdio::dup2_stderr};
use tracing::warn;

use crate::{
    cli::DETACHED,
    exit::{Exit, tell},
    log,
};

/// The PID file, unless `-l` is given.
pub(crate) const PID_FILE: &str = "/run/corosync.pid";

/// Comes before the exit status.
const END: u8 = 0;

/// Starts the daemon in the background. Returns its exit status, or 0 once it has started.
/// `config_file` is set if an option or the environment names one.
pub(crate) fn start(config_file: Option<&Path>, pid_file: &Path) -> ExitCode {
    match try_start(config_file, pid_file) {
        Ok(status) => status.into(),
        Err(error) => {
            tell(format_args!(
                "corosync: cannot start the daemon in the background: {error}"
            ));
            Exit::System.into()
        }
    }
}

fn try_start(config_file: Option<&Path>, pid_file: &Path) -> io::Result<u8> {
    let mut command = Command::new(env::current_exe()?);
    command.arg(format!("--{DETACHED}")).arg("-l").arg(pid_file);
    if let Some(config_file) = config_file {
        command.arg("-c").arg(config_file);
    }
    // So that the caller's working directory can be unmounted later.
    command
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    exit_status(command.spawn()?)
}

/// The exit status of a daemon that has failed, or 0 as soon as it has started.
fn exit_status(mut daemon: Child) -> io::Result<u8> {
    if let Some(pipe) = daemon.stderr.take()
        && let Some(status) = forward(pipe, &mut io::stderr())?
    {
        return Ok(status);
    }
    // The daemon was killed, or has panicked.
    let status = daemon.wait()?.code();
    Ok(status
        .and_then(|code| u8::try_from(code).ok())
        .unwrap_or(Exit::System as u8))
}

/// Forwards the daemon's output until it has started or failed. Returns the exit status, or `None`
/// if the daemon exited without sending one.
fn forward(from: impl Read, to: &mut impl Write) -> io::Result<Option<u8>> {
    let mut from = BufReader::new(from);
    let mut text = Vec::new();
    from.read_until(END, &mut text)?;
    let is_complete = text.pop_if(|last| *last == END).is_some();
    // The caller may have closed its standard error; the exit status is enough.
    let _ = to.write_all(&text);
    let mut status = [0];
    let is_told = is_complete && from.read_exact(&mut status).is_ok();
    Ok(is_told.then_some(status[0]))
}

/// Reports the start of this process to the caller of the command and through the PID file.
#[derive(Debug)]
pub(crate) struct Launch {
    mode: Mode,
    /// The PID file, if any.
    pid_file: Option<PathBuf>,
    has_succeeded: bool,
}

/// Where the daemon runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Mode {
    Foreground,
    /// In the background. The parent process is waiting, and reads standard error.
    Awaited,
    /// In the background. Nothing reads standard error.
    Background,
}

impl Launch {
    /// The start of a daemon in the foreground.
    pub(crate) fn in_foreground(pid_file: Option<PathBuf>) -> Self {
        Self {
            mode: Mode::Foreground,
            pid_file,
            has_succeeded: false,
        }
    }

    /// The start of the process that [`start`] has created.
    pub(crate) fn in_background(pid_file: Option<PathBuf>) -> Self {
        // This fails only for a process group leader. Signals from the caller's terminal then reach
        // the daemon.
        let _ = setsid();
        Self {
            mode: Mode::Awaited,
            pid_file,
            has_succeeded: false,
        }
    }

    /// The log settings for this process: in the background, nobody reads standard error.
    pub(crate) fn log_settings(&self, configured: LoggingSettings) -> LoggingSettings {
        match self.mode {
            Mode::Foreground => configured,
            Mode::Awaited | Mode::Background => log::in_background(configured),
        }
    }

    /// Prints a line for the caller, if the log does not reach it.
    pub(crate) fn explain(&self, line: &str) {
        if self.mode == Mode::Awaited {
            tell(format_args!("corosync: {line}"));
        }
    }

    /// Reports a successful start: clients are served, and no other daemon has the address. Only
    /// the first call has an effect.
    pub(crate) fn succeed(&mut self) {
        if std::mem::replace(&mut self.has_succeeded, true) {
            return;
        }
        if let Some(file) = &self.pid_file
            && let Err(error) = write_pid(file)
        {
            warn!(file = %file.display(), %error, "cannot write the PID file");
            self.explain(&format!(
                "cannot write the PID file {}: {error}",
                file.display()
            ));
        }
        self.release(Exit::Done);
    }

    /// Reports that the daemon exits with this status.
    pub(crate) fn end(&mut self, exit: Exit) {
        // After a failed start, the file may be that of the daemon that runs already.
        if self.has_succeeded
            && let Some(file) = &self.pid_file
        {
            let _ = fs::remove_file(file);
        }
        self.release(exit);
    }

    /// Lets the parent process exit with this status.
    fn release(&mut self, exit: Exit) {
        if self.mode != Mode::Awaited {
            return;
        }
        // An error means that the parent has already exited.
        let _ = io::stderr().write_all(&[END, exit as u8]);
        if let Ok(null) = File::options().write(true).open("/dev/null") {
            let _ = dup2_stderr(null);
        }
        self.mode = Mode::Background;
    }
}

fn write_pid(file: &Path) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o644)
        .open(file)?;
    writeln!(file, "{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(bytes: &[u8]) -> (Option<u8>, String) {
        let mut told = Vec::new();
        let status = forward(bytes, &mut told).expect("a vector takes everything");
        (status, String::from_utf8_lossy(&told).into_owned())
    }

    #[test]
    fn the_caller_gets_what_the_daemon_says_and_then_its_status() {
        assert_eq!(forwarded(b"\0\0"), (Some(0), String::new()));
        assert_eq!(
            forwarded(b"no such file\n\0\x08later"),
            (Some(8), "no such file\n".to_owned())
        );
        assert_eq!(forwarded(b"panicked\n"), (None, "panicked\n".to_owned()));
        assert_eq!(forwarded(b"killed\0"), (None, "killed".to_owned()));
    }

    #[test]
    fn the_process_id_stands_in_its_file_while_the_daemon_runs() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("corosync.pid");
        fs::write(&file, "1234567890\n").expect("written");
        let mut launch = Launch::in_foreground(Some(file.clone()));
        launch.succeed();
        let text = fs::read_to_string(&file).expect("it was written");
        assert_eq!(text, format!("{}\n", std::process::id()));
        launch.end(Exit::Done);
        assert!(!file.exists());

        fs::write(&file, "of another daemon\n").expect("written");
        Launch::in_foreground(Some(file.clone())).end(Exit::Running);
        assert!(
            file.exists(),
            "a daemon that did not start leaves the file of the one that runs"
        );
    }
}
