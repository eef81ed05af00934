//! `corosyncctl lock`: runs a command while this process holds a cluster-wide lock.

use std::{
    ffi::OsString,
    io,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use clap::Args;
use corosync_client::replicated::{self, Error, Guard, Options, Wait};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM},
    iterator::Signals,
};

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

enum Happening {
    Signal(i32),
    Lost,
    Exited(io::Result<std::process::ExitStatus>),
}

pub(super) fn run(lock: &Lock, daemon: &Daemon) -> Result<Exit, Failure> {
    // The library would wait for a daemon that does not run.
    drop(daemon.cpg()?);
    let guard = acquire(lock, daemon).map_err(|error| {
        let code =
            if matches!(error, Error::Unavailable(Wait::Quorum)) { Exit::NotQuorate } else { Exit::Failed };
        Failure::with_code(format_args!("cannot lock {}: {error}", lock.name), code as u8)
    })?;
    match supervise(lock, &guard)? {
        0 => Ok(Exit::Done),
        code => Err(Failure::with_code("", code)),
    }
}

fn acquire(Lock { nonblock, name, .. }: &Lock, daemon: &Daemon) -> Result<Guard, Error> {
    let lock = replicated::Lock::open_with(name, &Options::default().instance(daemon.instance()))?;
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
                if let Some(wait) = wait.filter(|_| std::mem::replace(&mut told, wait) != wait) {
                    say(&format!("corosyncctl: {wait}"));
                }
            }
        }
    }
}

/// Runs the command, and returns its exit status as a shell does. No process of its group is left afterwards.
fn supervise(lock: &Lock, guard: &Guard) -> Result<u8, Failure> {
    let failed = |error: io::Error| Failure::new(format_args!("cannot supervise the command: {error}"));
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM]).map_err(failed)?;
    let mut watchdog = Command::new("/bin/sh");
    watchdog.args(["-c", WATCHDOG]).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut watchdog = watchdog.spawn().map_err(failed)?;
    watchdog
        .stdout
        .take()
        .map_or(Ok(0), |mut ready| io::copy(&mut ready, &mut io::sink()))
        .map_err(failed)?;
    let group = Pid::from_child(&watchdog);
    let lost =
        || Failure::with_code(format_args!("lost the lock {}; the command was stopped", lock.name), LOST);
    if !guard.is_held() {
        return Err(lost());
    }

    let mut command = Command::new(&lock.command[0]);
    command.args(&lock.command[1..]).env("COROSYNC_LOCK_TOKEN", format!("{:039}", guard.token()));
    let mut child = command.process_group(group.as_raw_nonzero().get()).spawn().map_err(|error| {
        let code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
        Failure::with_code(format_args!("cannot run {}: {error}", lock.command[0].display()), code)
    })?;

    let (sender, happenings) = mpsc::channel();
    let (on_signal, on_loss, loss) = (sender.clone(), sender.clone(), guard.lost());
    thread::spawn(move || signals.forever().try_for_each(|signal| on_signal.send(Happening::Signal(signal))));
    thread::spawn(move || loss.wait().map(|()| drop(on_loss.send(Happening::Lost))));
    thread::spawn(move || sender.send(Happening::Exited(child.wait())));
    // The watchdog is not reaped yet, so the id cannot be another group's.
    let signal = |signal| kill_process_group(group, signal).unwrap_or_default();
    let result = loop {
        match happenings.recv() {
            Ok(Happening::Signal(number)) => Signal::from_named_raw(number).into_iter().for_each(signal),
            Ok(Happening::Exited(status)) => {
                let code = status.map(|status| status.code().or(status.signal().map(|signal| 128 + signal)));
                break code
                    .map(|code| code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
                    .map_err(failed);
            }
            Ok(Happening::Lost) | Err(_) => {
                signal(Signal::TERM);
                drop(happenings.recv_timeout(KILL_AFTER));
                break Err(lost());
            }
        }
    };
    signal(Signal::KILL);
    drop(watchdog.wait());
    result
}

/// Leads the command's process group, and kills it if this process dies. It closes its output when it is ready.
const WATCHDOG: &str = "trap '' HUP INT QUIT TERM TTIN TTOU; exec >&-; read line; kill -KILL 0";
/// Half of the time until the next holder may begin.
const KILL_AFTER: Duration = Duration::from_millis(500);
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// `EX_TEMPFAIL` of sysexits.h.
const LOST: u8 = 75;
