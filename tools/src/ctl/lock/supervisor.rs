//! Runs a child process, and ends everything that it starts, in whatever process group or session
//! that is.

use std::{
    collections::HashMap,
    fs, io,
    os::unix::process::CommandExt as _,
    process::Command,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use procfs_core::{FromRead as _, process::Stat};
use rustix::{
    io::Errno,
    process::{self, Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus},
    time::{ClockId, clock_gettime},
};
use signal_hook::{
    consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2},
    iterator::{SignalsInfo, exfiltrator::WithRawSiginfo},
};

use crate::{Failure, say};

/// The owner of all descendants of this process. Orphans among them become its children.
pub(super) struct Supervisor {
    signals: Receiver<CaughtSignal>,
    /// Children from before `exec`, such as a shell's process substitutions.
    inherited: Vec<Pid>,
    child: Option<Pid>,
    /// The child's process group, which can outlast it.
    group: Option<Pid>,
    /// The group has other processes than descendants, too.
    is_group_shared: bool,
    has_children: bool,
    /// The last signal that has asked this process to end.
    ending: Option<Signal>,
    /// The child has died of SIGINT.
    was_interrupted: bool,
}

struct CaughtSignal {
    number: i32,
    /// The terminal sends Ctrl-C to the command itself, which must not get it twice.
    has_reached_command: bool,
}

/// A process as `/proc` shows it.
struct ProcessStat {
    pid: Pid,
    parent: Option<Pid>,
    /// `None` if it was made outside of this PID namespace.
    group: Option<Pid>,
    has_terminal: bool,
    is_zombie: bool,
}

/// What has happened to the child.
pub(super) enum Change {
    /// It was stopped.
    Stopped,
    /// It has ended, with this status as a shell reports it.
    Ended(u8),
}

/// How the descendants have ended.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum KillOutcome {
    Killed,
    /// Some could not be killed, as under sudo(8), and have ended in their own time.
    Refused,
}

impl Supervisor {
    pub(super) fn new() -> io::Result<Self> {
        if fs::read_link("/proc/self")?.as_os_str() != std::process::id().to_string().as_str() {
            return Err(io::Error::other("/proc belongs to another PID namespace"));
        }
        process::set_child_subreaper(Some(process::getpid()))?;
        // A handler would undo nohup(1) for the child.
        let own = Stat::from_file("/proc/self/stat").map_err(io::Error::other)?;
        let passed = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2]
            .into_iter()
            .filter(|n| (own.sigignore >> (n - 1)) & 1 == 0);
        let mut source = SignalsInfo::<WithRawSiginfo>::new(passed.chain([SIGCHLD]))?;
        let (sender, signals) = mpsc::channel();
        let shares_terminal = terminal_group(process::getpid()).is_some();
        thread::spawn(move || {
            source.forever().try_for_each(|info| {
                let is_typed = info.si_code == nix::libc::SI_KERNEL
                    && matches!(info.si_signo, SIGINT | SIGQUIT);
                sender.send(CaughtSignal {
                    number: info.si_signo,
                    has_reached_command: is_typed && shares_terminal,
                })
            })
        });
        let inherited = children()?.remove(&process::getpid()).unwrap_or_default();
        Ok(Self {
            signals,
            inherited: inherited.iter().map(|child| child.pid).collect(),
            child: None,
            group: None,
            is_group_shared: false,
            has_children: false,
            ending: None,
            was_interrupted: false,
        })
    }

    /// Starts the child in this process group, or else in one of its own.
    pub(super) fn spawn(&mut self, command: &mut Command, group: Option<Pid>) -> io::Result<()> {
        command.process_group(Pid::as_raw(group));
        self.child = Some(Pid::from_child(&command.spawn()?));
        self.group = group.or(self.child);
        self.is_group_shared = group.is_some();
        self.has_children = true;
        Ok(())
    }

    /// Waits for at most `time`, and passes signals on to the child's group.
    pub(super) fn wait(&mut self, time: Duration) -> Option<Change> {
        if let Ok(caught) = self.signals.recv_timeout(time)
            && let Some(signal) = Signal::from_named_raw(caught.number)
            && signal != Signal::CHILD
        {
            if !matches!(signal, Signal::USR1 | Signal::USR2) {
                self.ending = Some(signal);
            }
            if !caught.has_reached_command {
                self.signal_group(signal);
                // A stopped process would not handle it.
                self.signal_group(Signal::CONT);
            }
        }
        let status = self.reap()?;
        if status.stopped() {
            return Some(Change::Stopped);
        }
        self.was_interrupted = status.terminating_signal() == Some(SIGINT);
        let code = status
            .exit_status()
            .or(status.terminating_signal().map(|signal| 128 + signal))
            .and_then(|code| u8::try_from(code).ok());
        Some(Change::Ended(code.unwrap_or(1)))
    }

    /// Whether this process was asked to end.
    pub(super) fn was_signalled(&self) -> bool {
        self.ending.is_some()
    }

    /// Ends this process by SIGINT if the child has died of it. A shell stops its script at Ctrl-C
    /// only if the job ends in that way, whatever its exit status.
    ///
    /// This process's own SIGINT is no guide: another thread catches it, perhaps after the child is
    /// reaped.
    pub(super) fn pass_on_interrupt(&self) {
        if self.was_interrupted {
            drop(signal_hook::low_level::emulate_default_handler(SIGINT));
        }
    }

    /// Whether any descendant was left at the last [`Self::wait`].
    pub(super) fn has_children(&self) -> bool {
        self.has_children
    }

    /// Sends a signal to the descendants in the child's group.
    pub(super) fn signal_group(&self, signal: Signal) {
        if self.is_group_shared {
            // The child need not wait for the scan.
            let _ = self.child.map(|child| process::kill_process(child, signal));
            for found in self.descendants().into_iter().flatten() {
                if found.group == self.group && Some(found.pid) != self.child {
                    let _ = process::kill_process(found.pid, signal);
                }
            }
        } else if let Some(group) = self.group {
            let _ = process::kill_process_group(group, signal);
        }
    }

    /// Asks all descendants to end.
    pub(super) fn terminate_all(&self) {
        for found in self.descendants().into_iter().flatten() {
            // Many programs take a second SIGTERM as an order to skip their cleanup.
            if self.ending != Some(Signal::TERM) || found.group != self.group {
                let _ = process::kill_process(found.pid, Signal::TERM);
                let _ = process::kill_process(found.pid, Signal::CONT);
            }
        }
    }

    /// Kills all descendants, and waits until none is left.
    ///
    /// A scan can miss a process that forks meanwhile, but not its ancestor among the children:
    /// that stays until it is reaped.
    pub(super) fn kill_all(&mut self) -> KillOutcome {
        let mut outcome = KillOutcome::Killed;
        // The scan takes long on a machine with many processes.
        self.signal_group(Signal::KILL);
        loop {
            let left = self.descendants();
            if left.as_ref().is_ok_and(Vec::is_empty) {
                return outcome;
            }
            let mut survivors = Vec::new();
            for found in left.into_iter().flatten() {
                if process::kill_process(found.pid, Signal::KILL) == Err(Errno::PERM)
                    && !found.is_zombie
                {
                    survivors.push(found.pid.as_raw_pid());
                }
            }
            if !survivors.is_empty() && outcome == KillOutcome::Killed {
                outcome = KillOutcome::Refused;
                let text = format!(
                    "corosyncctl: cannot kill the command's processes {survivors:?}, which belong to \
                     another user: they keep running even if another holder begins. Run \
                     corosyncctl as that user or as root"
                );
                // Standard error may block, and this thread must not.
                thread::spawn(move || say(&text));
            }
            self.wait(POLL);
        }
    }

    /// Parents come before their children.
    fn descendants(&self) -> io::Result<Vec<ProcessStat>> {
        let mut children = children()?;
        let mut open = children.remove(&process::getpid()).unwrap_or_default();
        open.retain(|child| !self.inherited.contains(&child.pid));
        let mut descendants = Vec::new();
        while let Some(next) = open.pop() {
            open.extend(children.remove(&next.pid).unwrap_or_default());
            descendants.push(next);
        }
        Ok(descendants)
    }

    /// Reaps all children that have ended. Returns the latest status of the one that it has
    /// started.
    fn reap(&mut self) -> Option<WaitStatus> {
        let mut latest = None;
        self.has_children = loop {
            match process::wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) if Some(pid) == self.child => latest = Some(status),
                Ok(Some(_)) => {}
                Ok(None) => break true,
                Err(error) => break error != Errno::CHILD,
            }
        };
        // The id of a process or group that has ended may be given to another one.
        if latest.is_some_and(|status| !status.stopped()) {
            self.child = None;
        }
        self.group
            .take_if(|group| process::test_kill_process_group(*group) == Err(Errno::SRCH));
        latest
    }
}

impl ProcessStat {
    fn read(pid: Pid) -> Option<Self> {
        let stat = Stat::from_file(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        Some(Self {
            pid,
            parent: valid_pid(stat.ppid),
            group: valid_pid(stat.pgrp),
            has_terminal: stat.tty_nr != 0,
            is_zombie: stat.state == 'Z',
        })
    }
}

/// The process group of a process that has a controlling terminal.
pub(super) fn terminal_group(pid: Pid) -> Option<Pid> {
    ProcessStat::read(pid).filter(|it| it.has_terminal)?.group
}

/// The children of each process, including those that have ended and are not reaped. Empty if
/// this process has none: it then has no descendants, and the scan is slow on a large machine.
fn children() -> io::Result<HashMap<Pid, Vec<ProcessStat>>> {
    let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if matches!(process::waitid(WaitId::All, look), Err(Errno::CHILD)) {
        return Ok(HashMap::new());
    }
    let pids = fs::read_dir("/proc")?
        .filter_map(|entry| valid_pid(entry.ok()?.file_name().to_str()?.parse().ok()?));
    let mut children: HashMap<Pid, Vec<ProcessStat>> = HashMap::new();
    for found in pids.filter_map(ProcessStat::read) {
        if let Some(parent) = found.parent {
            children.entry(parent).or_default().push(found);
        }
    }
    Ok(children)
}

/// A process that is just being reaped has the group -1.
fn valid_pid(number: i32) -> Option<Pid> {
    Pid::from_raw(number.max(0))
}

pub(super) fn failed(error: io::Error) -> Failure {
    Failure::new(format_args!("cannot supervise the command: {error}"))
}

/// The time since the boot. Unlike `Instant`, it counts a suspend.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// How often the deadline and the descendants are checked.
pub(super) const POLL: Duration = Duration::from_millis(20);
