//! The command line tools, and what they have in common.
//!
//! Cargo builds one binary per tool. Because they share most of their code, packages ship only
//! `corosyncctl`, a multi-call binary, and the other names are links to it.

#![forbid(unsafe_code)]

mod agent;
pub mod compat;
pub mod ctl;
mod duration;
mod error_code;
mod local_daemon;
mod node_list;
mod pacemaker;
mod program;
mod proxmox;
mod watchdog;

use std::{
    env,
    ffi::OsStr,
    fmt::Display,
    io::{self, Write as _},
    path::Path,
    process::ExitCode,
};

use clap::Parser;
use corosync_client::{
    Error,
    admin::{ClientError, ErrorKind},
};

use self::{error_code::ErrorCode, local_daemon::Daemon};

/// Runs the tool that `argv[0]` names, or `corosyncctl` by default.
pub fn main() -> ExitCode {
    let called = env::args_os().next().unwrap_or_default();
    match Path::new(&called).file_name().and_then(OsStr::to_str) {
        Some("corosync-agent") => agent::main(),
        Some("corosync-cfgtool") => compat::cfgtool::main(),
        Some("corosync-cmapctl") => compat::cmapctl::main(),
        Some("corosync-cpgtool") => compat::cpgtool::main(),
        Some("corosync-keygen") => compat::keygen::main(),
        Some("corosync-quorumtool") => compat::quorumtool::main(),
        _ => ctl::main(),
    }
}

/// A fatal error.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Message for standard error; empty for none.
    pub(crate) message: String,
    /// Exit status of the process.
    pub(crate) code: u8,
    pub(crate) kind: ErrorCode,
}

impl Failure {
    /// A failure with exit status 1.
    pub(crate) fn new(message: impl Display) -> Self {
        Self::with_code(message, 1)
    }

    /// A failure with this exit status.
    pub(crate) fn with_code(message: impl Display, code: u8) -> Self {
        Self {
            message: message.to_string(),
            code,
            kind: ErrorCode::of_status(code),
        }
    }

    /// The same failure, with a kind that says more than its exit status.
    pub(crate) fn of_kind(self, kind: ErrorCode) -> Self {
        Self { kind, ..self }
    }

    /// Writes the message to standard error.
    pub(crate) fn tell(&self) {
        if !self.message.is_empty() {
            say(&self.message);
        }
    }
}

impl From<io::Error> for Failure {
    /// The output cannot be written. If its reader has closed the pipe, as in
    /// `corosync-cmapctl | head -1`, the tool exits quietly.
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::with_code("", 0);
        }
        Self::new(format_args!("cannot write: {error}"))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::NotRunning(_) => Self::new(format_args!("{error}; see `corosyncctl doctor`"))
                .of_kind(ErrorCode::NotRunning),
            error => Self::new(error),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::NotRunning { socket }
                if *socket == api::socket_name(None)
                    && Daemon::default().within(1).is_original() =>
            {
                Self::new(
                    "the original corosync runs on this node, and this command needs corosync-rs; \
                     status, doctor, history and takeover work with both",
                )
                .of_kind(ErrorCode::NotRunning)
            }
            ClientError::NotRunning { socket }
                if *socket == api::socket_name(None)
                    && Daemon::default().within(1).cmap().is_ok() =>
            {
                Self::new(local_daemon::WITHOUT_ADMIN_SOCKET)
            }
            ClientError::NotRunning { .. } => {
                Self::new(format_args!("{error}; see `corosyncctl doctor`"))
                    .of_kind(ErrorCode::NotRunning)
            }
            ClientError::Daemon(refusal) if refusal.kind == ErrorKind::Forbidden => {
                Self::new(error).of_kind(ErrorCode::Forbidden)
            }
            ClientError::Daemon(refusal) if refusal.kind == ErrorKind::Busy => {
                Self::with_code(error, local_daemon::BUSY)
            }
            _ => Self::new(error),
        }
    }
}

/// Parses the options and runs the tool. `--help` is not an error; invalid options exit with 1, as
/// in corosync's tools.
fn run<O: Parser>(act: impl FnOnce(O) -> Result<u8, Failure>) -> ExitCode {
    let result = O::try_parse().map_or_else(
        |error| {
            // A failed write cannot be reported anywhere.
            let _ = error.print();
            Ok(u8::from(error.use_stderr()))
        },
        act,
    );
    result.map_or_else(
        |failure| {
            failure.tell();
            ExitCode::from(failure.code)
        },
        ExitCode::from,
    )
}

/// Writes a line to standard error.
fn say(line: &str) {
    // A failed write cannot be reported anywhere.
    let _ = writeln!(io::stderr(), "{line}");
}

/// The items as text, with `separator` between them.
fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(separator)
}
