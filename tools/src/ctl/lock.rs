//! `corosyncctl lock`, `elect` and `register`: run a command while a claim is held.
//!
//! ```text
//!   holder (has the session) --deadlines--> watchdog --> command --> its descendants
//! ```
//!
//! The holder is the shell's job, which Ctrl-Z can stop. So a second process ends the command at the
//! deadline. If one of the two dies, the other kills all descendants. Both have the session's socket
//! open, so the daemon frees a lock only after that.

mod supervisor;
pub(super) mod watchdog;

use std::{
    ffi::OsString,
    io,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use clap::Args;
use corosync_client::session::{
    ClaimKind, ClaimQuery, ClaimState, ErrorKind, Guard, Session, SessionError, SessionOptions,
};
use rustix::process::Signal;

use self::{
    supervisor::{Change, POLL, Supervisor, failed, now},
    watchdog::{Deadlines, LOST, OUTLIVED, Permit},
};
use super::Exit;
use crate::{
    Failure, duration,
    local_daemon::{BUSY, Daemon},
    say,
};

#[derive(Args, Debug)]
pub(crate) struct Lock {
    /// Exit with status 73 if another process has it.
    #[arg(short, long)]
    nonblock: bool,

    /// Keep it for at least so long, even if the command ends earlier.
    ///
    /// With --nonblock, a cron job that starts on all nodes within this time runs only once. The
    /// other nodes print nothing.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    hold: Duration,

    #[command(flatten)]
    job: GuardedJob,
}

#[derive(Args, Debug)]
pub(crate) struct GuardedJob {
    /// Give up if the command cannot start within this time [default: no limit].
    // It replaces the global option, which has another meaning and default.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    timeout: Option<Duration>,

    /// How long others wait if this process is frozen or its node is lost, 1s to 1m.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = session_timeout)]
    session_timeout: Duration,

    /// Use the names of this user instead of your own. Only for root.
    #[arg(long, value_name = "USER")]
    owner: Option<String>,

    /// The name, at most 255 bytes.
    name: String,

    /// What others can read, such as an address; at most 1,024 bytes.
    value: Option<String>,

    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// `EX_CANTCREAT` of sysexits.h, which lockf(1) uses for this, too.
const LOCKED: u8 = 73;

const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// Runs a command under a lock or as a leader.
pub(super) fn run(lock: &Lock, kind: ClaimKind, daemon: &Daemon) -> Result<Exit, Failure> {
    let wait = if lock.nonblock {
        Some(Duration::ZERO)
    } else {
        lock.job.timeout
    };
    let guard = match lock.job.acquire(kind, wait, daemon) {
        // This is the normal case on all nodes but one, and cron would mail each message.
        Err(Failure { code: LOCKED, .. }) if lock.nonblock && !lock.hold.is_zero() => {
            return exit_with(LOCKED);
        }
        result => result?,
    };
    lock.job.supervise(kind, guard, lock.hold)
}

/// Runs a command while it is registered.
pub(super) fn register(job: &GuardedJob, daemon: &Daemon) -> Result<Exit, Failure> {
    let entry = job
        .session(daemon)?
        .register_within(&job.name, job.value(), job.timeout)
        .wait()
        .map_err(failure)?;
    let permit = Permit::Unlimited {
        shutdown_time: job.session_timeout,
    };
    let mut supervisor = Supervisor::new().map_err(failed)?;
    let mut told = None;
    let code = job.execute(&mut supervisor, permit, || {
        let problem = entry.check().err().map(|error| error.to_string());
        if problem != told {
            let name = &job.name;
            say(&match &problem {
                Some(reason) => {
                    format!("corosyncctl: waiting to register {name:?} again: {reason}")
                }
                None => format!("corosyncctl: {name:?} is registered again"),
            });
            told = problem;
        }
    })?;
    drop(entry.release().wait());
    supervisor.pass_on_interrupt();
    exit_with(code)
}

impl GuardedJob {
    fn session(&self, daemon: &Daemon) -> io::Result<Session> {
        Session::with(SessionOptions {
            timeout: self.session_timeout,
            owner: self.owner.clone(),
            instance: daemon.instance().map(str::to_owned),
        })
    }

    fn value(&self) -> &str {
        self.value.as_deref().unwrap_or_default()
    }

    fn acquire(
        &self,
        kind: ClaimKind,
        wait: Option<Duration>,
        daemon: &Daemon,
    ) -> Result<Guard, Failure> {
        let session = self.session(daemon)?;
        let call = session.claim(kind, &self.name, self.value(), wait);
        let query = ClaimQuery {
            kind: Some(kind),
            name: Some(self.name.clone()),
            ..ClaimQuery::default()
        };
        let (_waiting, is_waiting) = mpsc::channel::<()>();
        thread::spawn(move || {
            let mut told = None;
            while is_waiting.recv_timeout(EXPLAIN_AFTER) == Err(RecvTimeoutError::Timeout) {
                let reason = why_waiting(&session, query.clone());
                if let Some(text) = &reason
                    && reason != told
                {
                    say(&format!("corosyncctl: waiting: {text}"));
                }
                told = reason;
            }
        });
        call.wait().map_err(failure)
    }

    fn supervise(&self, kind: ClaimKind, guard: Guard, hold: Duration) -> Result<Exit, Failure> {
        let keep_until = now() + hold;
        let mut supervisor = Supervisor::new().map_err(failed)?;
        let code = self.execute(&mut supervisor, Permit::Exclusive(&guard), || {})?;
        if let Err(reason) = guard.check()
            && matches!(code, LOST | OUTLIVED)
        {
            let effect = if code == LOST {
                "so the command was stopped"
            } else {
                "but the command could not be killed, and may have run beside the next holder"
            };
            let text = format!("lost the {kind} {:?}, {effect}: {reason}", self.name);
            return Err(Failure::with_code(text, code));
        }
        while now() < keep_until && guard.is_held() && !supervisor.was_signalled() {
            supervisor.wait(POLL);
        }
        if let Err(reason) = guard.check()
            && now() < keep_until
        {
            let name = &self.name;
            say(&format!(
                "corosyncctl: lost the {kind} {name:?} before the end of --hold: {reason}"
            ));
        }
        // Otherwise the next command of a script could still find it taken.
        drop(guard.release().wait());
        supervisor.pass_on_interrupt();
        exit_with(code)
    }

    /// Runs the command until all its processes have ended. Returns the watchdog's exit status.
    fn execute(
        &self,
        supervisor: &mut Supervisor,
        permit: Permit<'_>,
        mut on_poll: impl FnMut(),
    ) -> Result<u8, Failure> {
        let mut deadlines = Deadlines::start(supervisor, permit, &self.command).map_err(failed)?;
        let code = loop {
            match supervisor.wait(POLL) {
                Some(Change::Ended(code)) => break code,
                Some(Change::Stopped) => supervisor.signal_group(Signal::CONT),
                None => {}
            }
            deadlines.update(permit);
            on_poll();
        };
        supervisor.kill_all();
        Ok(code)
    }
}

fn exit_with(code: u8) -> Result<Exit, Failure> {
    match code {
        0 => Ok(Exit::Done),
        code => Err(Failure::with_code("", code)),
    }
}

fn session_timeout(text: &str) -> Result<Duration, String> {
    let (min, max) = api::SESSION_TIMEOUTS_MS.into_inner();
    duration::within(
        text,
        Duration::from_millis(min.into())..=Duration::from_millis(max.into()),
    )
}

fn why_waiting(session: &Session, query: ClaimQuery) -> Option<String> {
    let list = match session.claims(query).wait() {
        Ok(list) => list,
        Err(error) => return Some(error.to_string()),
    };
    if let Some(obstacle) = list.obstacle {
        return Some(obstacle.message);
    }
    let first = list
        .claims
        .first()
        .filter(|claim| claim.state != ClaimState::Waiting)?;
    Some(format!("{} {first} is {}", first.kind, first.state))
}

pub(super) fn failure(error: SessionError) -> Failure {
    let code = match &error {
        SessionError::Locked { .. } => LOCKED,
        SessionError::Refused(error) if error.kind == ErrorKind::NoQuorum => Exit::NotQuorate as u8,
        SessionError::Refused(error) if error.kind == ErrorKind::Busy => BUSY,
        _ => Exit::Failed as u8,
    };
    Failure::with_code(error, code)
}
