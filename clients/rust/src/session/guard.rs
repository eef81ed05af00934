//! A claim that is held.

use std::{
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
    time::Duration,
};

use api::{ClaimRequest, SessionRequest};
use tokio::{sync::watch, time::timeout};

use super::{
    call::{Background, Call},
    connection::{ClaimPhase, ClaimStatus, Connection, now},
    error::SessionError,
};

/// A lock or a leadership. Dropping the guard releases it.
///
/// It is lost if the daemon ends, or if this process is frozen for the session's timeout. A lock or
/// a leadership is also lost if the node has no quorum for so long. The guard shows that early
/// enough to stop: a tenth of the timeout, or 1 s if that is less, before another holder can begin.
#[derive(Debug)]
#[must_use = "dropping a guard releases it"]
pub struct Guard {
    background: Background,
    connection: Arc<Connection>,
    id: u64,
    token: u64,
    status: watch::Receiver<ClaimStatus>,
}

/// A ring that runs orders a release within milliseconds.
const RELEASE_MAX: Duration = Duration::from_secs(1);

impl Guard {
    /// The guard exists from the request on, so that a cancelled call releases its claim.
    pub(super) async fn acquire(
        background: Background,
        connection: Arc<Connection>,
        request: ClaimRequest,
    ) -> Result<Self, SessionError> {
        let (id, status) = connection.claim(request);
        let mut guard = Self {
            background,
            connection,
            id,
            token: 0,
            status,
        };
        let is_decided = |status: &ClaimStatus| !matches!(status.phase, ClaimPhase::Waiting);
        drop(guard.status.wait_for(is_decided).await);
        if let ClaimPhase::Held { token } = guard.status.borrow().phase {
            guard.token = token;
        }
        guard.check()?;
        Ok(guard)
    }

    /// The fencing token: below 2^53, and higher than that of each earlier holder. 0 for an entry.
    /// After forced quorum or the loss of state directories, that needs clocks that are about right.
    ///
    /// A holder can be paused just before a write. So send the token with each write, and let the
    /// receiver refuse one that is lower than the highest that it has seen.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether it is still held. Once this is false, it stays so.
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// The same with the reason.
    ///
    /// # Errors
    /// Why it is lost.
    pub fn check(&self) -> Result<(), SessionError> {
        if self.background.is_forked() {
            return Err(SessionError::Forked);
        }
        self.connection.remaining(&self.status.borrow()).map(drop)
    }

    /// No other holder of this lock or leadership begins within this time, unless it is released.
    pub fn time_left(&self) -> Duration {
        self.status.borrow().deadline.saturating_sub(now())
    }

    /// Completes when it is lost or released.
    pub fn lost(&self) -> Call<()> {
        let connection = Arc::clone(&self.connection);
        let mut status = self.status.clone();
        self.background.spawn(async move {
            loop {
                let Ok(remaining) = connection.remaining(&status.borrow_and_update()) else {
                    return Ok(());
                };
                // Timers do not count a suspend.
                let _ = timeout(remaining.min(connection.margin()), status.changed()).await;
            }
        })
    }

    /// Releases it now. The call completes when a claim on any node would find it free, or fails
    /// with [`SessionError::NoAnswer`] after a second. The release takes effect in either case.
    pub fn release(self) -> Call<()> {
        let mut status = self.status.clone();
        self.background.spawn(async move {
            let ended = status.wait_for(|status| matches!(status.phase, ClaimPhase::Ended(_)));
            timeout(RELEASE_MAX, ended)
                .await
                .map(drop)
                .map_err(|_| SessionError::NoAnswer)
        })
    }
}

/// The socket of the session. If this process is killed, a child that has inherited the socket
/// delays the next holder until it exits, or until the deadline.
impl AsFd for Guard {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.socket.as_fd()
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.background.is_forked() {
            self.connection
                .send(SessionRequest::Release { id: self.id });
        }
    }
}
