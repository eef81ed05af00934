//! Signal handling.

use std::{
    collections::BTreeSet,
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::net::UnixStream,
    },
};

use signal_hook::{
    consts::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR2},
    iterator::{backend::SignalDelivery, exfiltrator::SignalOnly},
};

/// The signals that the daemon reacts to.
#[derive(Debug)]
pub(crate) struct Signals(SignalDelivery<UnixStream, SignalOnly>);

/// What a signal requests. Termination comes last, because no request is handled after it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum SignalRequest {
    /// SIGHUP.
    Reload,
    /// SIGUSR2. corosync writes its state to the log then.
    Report,
    /// SIGTERM, SIGINT, and SIGQUIT, with which Debian's init script for corosync stops the daemon.
    Terminate,
}

impl Signals {
    /// Installs the handlers. From now on these signals do not terminate the process by default.
    ///
    /// # Errors
    ///
    /// If a handler cannot be installed.
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        let signals = [SIGHUP, SIGUSR2, SIGTERM, SIGINT, SIGQUIT];
        SignalDelivery::with_pipe(reader, writer, SignalOnly, signals).map(Self)
    }

    /// What was requested since the last call.
    pub(super) fn take(&mut self) -> BTreeSet<SignalRequest> {
        let request = |signal| match signal {
            SIGHUP => SignalRequest::Reload,
            SIGUSR2 => SignalRequest::Report,
            _ => SignalRequest::Terminate,
        };
        self.0.pending().map(request).collect()
    }
}

impl AsFd for Signals {
    /// Readable when a signal has arrived.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.get_read().as_fd()
    }
}
