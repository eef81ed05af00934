//! `corosyncctl lock`: runs a command while a cluster-wide lock is held.
//!
//! ```text
//!   front (the shell's job) -> holder (has the lock) -> command -> its descendants
//! ```
//!
//! Ctrl-Z must not stop the process that watches the lease, so the holder is a second process in a
//! group of its own. If one of the two dies, the other kills all descendants.

mod supervisor;

use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    os::unix::process::CommandExt as _,
    process::Command,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use clap::Args;
use corosync_client::replicated::{self, Error, Guard, Options, Wait};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};

use self::supervisor::{ABORT, Change, POLL, Supervisor, now};
use super::Exit;
use crate::{Failure, local_daemon::Daemon, say};

#[derive(Args, Debug)]
pub(crate) struct Lock {
    /// Fail if another process has the lock.
    #[arg(short, long)]
    nonblock: bool,

    /// The name of the lock, at most 100 bytes.
    name: String,

    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) fn run(lock: &Lock, daemon: &Daemon) -> Result<Exit, Failure> {
    let code = match env::var_os(FRONT) {
        Some(front) => hold(lock, daemon, &front)?,
        None => start_holder().map_err(failed)?,
    };
    if code == 0 {
        Ok(Exit::Done)
    } else {
        Err(Failure::with_code("", code))
    }
}

/// Runs this program again as the holder, and returns its exit status.
fn start_holder() -> io::Result<u8> {
    let mut supervisor = Supervisor::new()?;
    let mut arguments = env::args_os();
    let mut holder = Command::new("/proc/self/exe");
    holder
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments);
    supervisor.spawn(holder.env(FRONT, std::process::id().to_string()))?;
    loop {
        match supervisor.wait(Duration::MAX) {
            Some(Change::Ended(code)) => {
                supervisor.kill_all();
                return Ok(code);
            }
            Some(Change::Stopped(signal)) if signal == Signal::STOP.as_raw() => {
                supervisor.signal_group(Signal::CONT);
            }
            Some(Change::Aborted) => supervisor.signal_group(ABORT),
            Some(Change::Stopped(_)) | None => {}
        }
    }
}

fn hold(lock: &Lock, daemon: &Daemon, front: &OsStr) -> Result<u8, Failure> {
    set_parent_process_death_signal(Some(ABORT)).map_err(failed)?;
    if getppid().is_none_or(|parent| *front != *parent.as_raw_pid().to_string()) {
        return Err(failed(io::Error::other(format!(
            "the process in {FRONT} has ended"
        ))));
    }
    // The library would wait for a daemon that does not run.
    drop(daemon.cpg()?);
    let guard = acquire(lock, daemon).map_err(|error| {
        let code = if matches!(error, Error::Unavailable(Wait::Quorum)) {
            Exit::NotQuorate
        } else {
            Exit::Failed
        };
        Failure::with_code(
            format_args!("cannot lock {}: {error}", lock.name),
            code as u8,
        )
    })?;
    let mut supervisor = Supervisor::new().map_err(failed)?;
    let result = supervise(lock, &guard, &mut supervisor);
    supervisor.kill_all();
    result
}

fn acquire(Lock { nonblock, name, .. }: &Lock, daemon: &Daemon) -> Result<Guard, Error> {
    let mut options = Options::default().instance(daemon.instance());
    if let Some(timeout) = daemon.given_timeout().filter(|timeout| !timeout.is_zero()) {
        options = options.timeout(timeout);
    }
    let lock = replicated::Lock::open_with(name, &options)?;
    let call = match daemon.given_timeout() {
        timeout if *nonblock || timeout == Some(Duration::ZERO) => lock.try_lock(),
        timeout => lock.lock_within(timeout.unwrap_or(Duration::MAX)),
    };
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || drop(sender.send(call.wait())));
    let mut told = None;
    loop {
        match receiver.recv_timeout(EXPLAIN_AFTER) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(Error::Failed("a thread has panicked".to_owned()));
            }
            Err(RecvTimeoutError::Timeout) => {
                let wait = lock.waits_for();
                if let Some(reason) = wait
                    && wait != told
                {
                    told = wait;
                    say(&format!("corosyncctl: {reason}"));
                }
            }
        }
    }
}

/// Runs the command until it ends or must be killed. Returns its exit status as a shell does.
fn supervise(lock: &Lock, guard: &Guard, supervisor: &mut Supervisor) -> Result<u8, Failure> {
    let lost = || {
        Failure::with_code(
            format_args!("lost the lock {}; the command was stopped", lock.name),
            LOST,
        )
    };
    let held_at = || {
        // If the process is stopped between these lines, a later time would extend the lease.
        let time = now();
        guard.is_held().then_some(time)
    };
    let mut last_held = held_at().ok_or_else(lost)?;
    let mut command = Command::new(&lock.command[0]);
    command.args(&lock.command[1..]).env_remove(FRONT);
    supervisor
        .spawn(command.env("COROSYNC_LOCK_TOKEN", format!("{:039}", guard.token())))
        .map_err(|error| {
            let code = if error.kind() == io::ErrorKind::NotFound {
                127
            } else {
                126
            };
            Failure::with_code(
                format_args!("cannot run {}: {error}", lock.command[0].display()),
                code,
            )
        })?;
    while let Some(time) = held_at() {
        last_held = time;
        match supervisor.wait(POLL) {
            Some(Change::Ended(code)) => return Ok(code),
            Some(Change::Aborted) => return Ok(128 + 9),
            // Standard error may block, and this thread must not.
            Some(Change::Stopped(_)) => drop(thread::spawn(|| say(STOPPED))),
            None => {}
        }
    }
    // After a suspend, no time is left.
    let left = || (last_held + KILL_AFTER).checked_sub(now());
    if left().is_some() {
        supervisor.signal_all(Signal::TERM);
    }
    while left().is_some_and(|left| supervisor.wait(left.min(POLL)).is_none()) {}
    Err(lost())
}

fn failed(error: impl Into<io::Error>) -> Failure {
    Failure::new(format_args!(
        "cannot supervise the command: {}",
        error.into()
    ))
}

/// Tells the holder the process id of the front.
const FRONT: &str = "COROSYNC_LOCK_FRONT";
const STOPPED: &str =
    "corosyncctl: the command is stopped and keeps the lock; it cannot read from the terminal";
/// Half of the time until the next holder may begin.
const KILL_AFTER: Duration = Duration::from_millis(500);
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// `EX_TEMPFAIL` of sysexits.h.
const LOST: u8 = 75;
