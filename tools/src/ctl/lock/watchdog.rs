//! The process that ends a command before its deadline, even if the holder is stopped or dead.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io::{self, PipeWriter, Read as _, Write as _},
    os::{
        fd::AsRawFd,
        unix::{fs::OpenOptionsExt as _, process::CommandExt as _},
    },
    process::Command,
    time::Duration,
};

use api::milliseconds;
use corosync_client::session::Guard;
use rustix::{
    fs::OFlags,
    io::{dup, ioctl_fionbio},
    process::{Signal, getppid, set_parent_process_death_signal},
};

use super::supervisor::{Change, KillOutcome, POLL, Supervisor, failed, now, terminal_group};
use crate::{Failure, join};

/// The exit status after a loss: `EX_TEMPFAIL` of sysexits.h.
pub(super) const LOST: u8 = 75;

/// The same if the command could not be killed: `EX_NOPERM`.
pub(super) const OUTLIVED: u8 = 77;

/// Tells this program that it is the watchdog, with the descriptors of the pipe and of a lock's
/// socket.
const WATCHDOG: &str = "COROSYNC_LOCK_WATCHDOG";

/// Tells it that it becomes the command, with the process id of the watchdog.
const PARENT: &str = "COROSYNC_LOCK_PARENT";

/// SIGKILL comes so long before the deadline.
const KILL_MARGIN: Duration = Duration::from_millis(80);

/// What the holder tells the watchdog to do with the command.
const STOP: u8 = 0;
const RUN_UNTIL_DEADLINE: u8 = 1;
const RUN: u8 = 2;

/// How long a command may run.
#[derive(Clone, Copy)]
pub(super) enum Permit<'a> {
    /// While this lock or leadership is held.
    Exclusive(&'a Guard),
    /// An entry excludes nobody, so its loss is no reason to stop.
    Unlimited {
        /// How long the command's children may outlast it.
        shutdown_time: Duration,
    },
}

/// The holder's end of the pipe. Each message is the time for SIGKILL in milliseconds of [`now`],
/// and an order such as [`STOP`].
pub(super) struct Deadlines(PipeWriter);

impl Deadlines {
    /// Starts the watchdog, which starts the command.
    pub(super) fn start(
        supervisor: &mut Supervisor,
        permit: Permit<'_>,
        command: &[OsString],
    ) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        ioctl_fionbio(&writer, true)?;
        let mut deadlines = Self(writer);
        deadlines.update(permit);
        let mut watchdog = this_program(command);
        // Unlike the originals, these stay open across `exec`.
        let mut descriptors = vec![dup(reader)?];
        if let Permit::Exclusive(guard) = permit {
            descriptors.push(dup(guard)?);
            watchdog.env("COROSYNC_LOCK_TOKEN", guard.token().to_string());
        }
        watchdog.env(
            WATCHDOG,
            join(descriptors.iter().map(AsRawFd::as_raw_fd), " "),
        );
        supervisor.spawn(&mut watchdog, None)?;
        Ok(deadlines)
    }

    pub(super) fn update(&mut self, permit: Permit<'_>) {
        // The clock is read first: a stop between the two must not move the deadline.
        let start = now();
        let (time_left, order) = match permit {
            Permit::Exclusive(guard) if guard.is_held() => (guard.time_left(), RUN_UNTIL_DEADLINE),
            Permit::Exclusive(guard) => (guard.time_left(), STOP),
            Permit::Unlimited { shutdown_time } => (shutdown_time, RUN),
        };
        let kill_at = milliseconds((start + time_left).saturating_sub(KILL_MARGIN));
        let message = [&kill_at.to_ne_bytes()[..], &[order]].concat();
        // This fails only if the watchdog has ended, or reads no more because it is killing.
        drop(self.0.write_all(&message));
    }
}

/// Runs the watchdog or the command, if this process was started for that. Returns its exit status.
pub(in crate::ctl) fn run_if_asked() -> Option<Result<u8, Failure>> {
    let descriptors = env::var(WATCHDOG).ok()?;
    let command: Vec<OsString> = env::args_os().skip(1).collect();
    let descriptors = descriptors.split(' ').map(|number| number.parse().ok());
    let descriptors: Vec<i32> = descriptors.collect::<Option<_>>()?;
    Some(match env::var(PARENT) {
        Ok(parent) => Err(become_command(&parent, descriptors, command.split_first()?)),
        Err(_) => watch(descriptors[0], &command).map_err(failed),
    })
}

fn watch(pipe: i32, command: &[OsString]) -> io::Result<u8> {
    let mut options = File::options();
    options
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let mut deadline = ReceivedDeadline {
        pipe: options.open(format!("/proc/self/fd/{pipe}"))?,
        kill_at: Duration::ZERO,
        order: STOP,
    };
    // Only the shell's job may read from the terminal, so the command joins the holder in that.
    let group = getppid().and_then(terminal_group);
    let mut supervisor = Supervisor::new()?;
    if !deadline.may_run() {
        return Ok(LOST);
    }
    supervisor.spawn(
        this_program(command).env(PARENT, std::process::id().to_string()),
        group,
    )?;
    let mut code = None;
    while code.is_none() && deadline.may_run() {
        if let Some(Change::Ended(ended)) = supervisor.wait(POLL) {
            code = Some(ended);
        }
    }
    shut_down(&mut supervisor, &mut deadline);
    let outcome = supervisor.kill_all();
    if code.is_some() {
        supervisor.pass_on_interrupt();
    }
    Ok(match outcome {
        KillOutcome::Killed => code.unwrap_or(LOST),
        KillOutcome::Refused => code.unwrap_or(OUTLIVED),
    })
}

/// Gives all processes the time that the session has left. The end of the command does not cut that
/// short: it is often a shell, which dies at once while its child does the cleanup.
fn shut_down(supervisor: &mut Supervisor, deadline: &mut ReceivedDeadline) {
    // Later renewals do not count, or a child that ignores SIGTERM would keep the claim for ever.
    let limit = deadline.kill_at;
    if supervisor.has_children() && now() < limit {
        supervisor.terminate_all();
    }
    while supervisor.has_children() && now() < limit.min(deadline.kill_at) {
        supervisor.wait(POLL);
        deadline.receive();
    }
}

/// The watchdog's end of the pipe.
struct ReceivedDeadline {
    pipe: File,
    kill_at: Duration,
    order: u8,
}

impl ReceivedDeadline {
    fn may_run(&mut self) -> bool {
        self.receive();
        self.order == RUN || (self.order == RUN_UNTIL_DEADLINE && now() < self.kill_at)
    }

    fn receive(&mut self) {
        let mut message = [0; 9];
        let error = loop {
            if let Err(error) = self.pipe.read_exact(&mut message) {
                break error;
            }
            let [time @ .., order] = message;
            self.kill_at = Duration::from_millis(u64::from_ne_bytes(time));
            self.order = order;
        };
        // The holder was killed, so the command is, too.
        if error.kind() != io::ErrorKind::WouldBlock {
            self.kill_at = Duration::ZERO;
            self.order = STOP;
        }
    }
}

/// Returns only if the command cannot be run.
fn become_command(
    parent: &str,
    descriptors: Vec<i32>,
    (program, arguments): (&OsString, &[OsString]),
) -> Failure {
    // A kill by name hits both the holder and the watchdog.
    let is_bound = set_parent_process_death_signal(Some(Signal::KILL)).is_ok()
        && getppid().is_some_and(|pid| pid.as_raw_pid().to_string() == parent);
    if !is_bound {
        return Failure::with_code("", LOST);
    }
    // The command may drop its privileges, and must not keep those of the session.
    for descriptor in descriptors {
        let _ = nix::unistd::close(descriptor);
    }
    let error = Command::new(program)
        .args(arguments)
        .env_remove(WATCHDOG)
        .env_remove(PARENT)
        .exec();
    let code = if error.kind() == io::ErrorKind::NotFound {
        127
    } else {
        126
    };
    Failure::with_code(
        format_args!("cannot run {}: {error}", program.display()),
        code,
    )
}

/// It has another name, so that `pkill corosyncctl` leaves it to clean up.
fn this_program(arguments: &[OsString]) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("lock-watchdog").args(arguments);
    command
}
