//! A child process of a test. Its standard error goes to a file, and its end is an event.

use std::{
    fs::{self, File},
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open},
};

/// The way in which a process ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ended {
    /// It exited with this code.
    Exit(i32),
    /// This signal killed it.
    Signal(i32),
}

/// A child process and the file with its standard error. Dropping the value kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`; its standard error is appended to the file `log`.
    ///
    /// Standard input and output are those of the command.
    #[must_use]
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let file = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("open a log file");
        let child = command
            .stderr(file)
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self {
            child,
            log: log.to_path_buf(),
        }
    }

    /// The process id, also after the process has ended.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The piped standard input; only the first call returns it.
    pub fn stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// The piped standard output; only the first call returns it.
    pub fn stdout(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.raw_pid(), signal).expect("signal a child that was not waited for");
    }

    /// Waits until the process ends; `None` after `limit`.
    pub fn wait(&mut self, limit: Duration) -> Option<Ended> {
        let handle = pidfd_open(self.raw_pid(), PidfdFlags::empty()).ok();
        if let Some(handle) = handle {
            let limit = Timespec::try_from(limit).expect("a limit of seconds");
            let ready = poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&limit))
                .expect("poll a process");
            if ready == 0 {
                return None;
            }
        }
        let status = self.child.wait().expect("wait for a child");
        Some(match status.code() {
            Some(code) => Ended::Exit(code),
            None => Ended::Signal(status.signal().unwrap_or(0)),
        })
    }

    /// Whether the process has not ended yet.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("look at a child").is_none()
    }

    /// The content of the log file so far.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The CPU time that the process has used.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        // The fields are counted from the end of the program's name, because the name may contain
        // spaces.
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("read a child's stat");
        let fields: Vec<&str> = stat
            .rsplit(')')
            .next()
            .expect("a name in parentheses")
            .split_whitespace()
            .collect();
        let ticks: u64 = [11, 12]
            .iter()
            .map(|&field| fields[field].parse::<u64>().expect("a count of ticks"))
            .sum();
        Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
    }

    /// The time for which the process's threads have run. It is more exact than
    /// [`cpu_time`](Self::cpu_time), but leaves out threads that have ended.
    #[must_use]
    pub fn run_time(&self) -> Duration {
        let threads =
            fs::read_dir(format!("/proc/{}/task", self.pid())).expect("list a child's threads");
        // A thread that has just ended has no file any more.
        let texts = threads
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
        let times = texts.map(|text| {
            text.split(' ')
                .next()
                .and_then(|time| time.parse().ok())
                .unwrap_or(0)
        });
        Duration::from_nanos(times.sum())
    }

    /// The resident memory in bytes.
    #[must_use]
    pub fn resident(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()))
            .expect("read a child's status");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .expect("a process has memory");
        let kilobytes: u64 = line
            .trim()
            .trim_end_matches("kB")
            .trim()
            .parse()
            .expect("a size in kB");
        kilobytes * 1024
    }

    fn raw_pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A command with empty input and discarded output, unless the caller changes that.
#[must_use]
pub(crate) fn quiet(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}
