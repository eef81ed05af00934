//! One session in the daemon: its renewals, and the status of its claims.

use std::{
    collections::BTreeMap,
    os::fd::OwnedFd,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use api::{ClaimRequest, SessionEvent, SessionQuery, SessionRequest, milliseconds};
use hyper::Method;
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

use super::{
    error::SessionError,
    http::{Endpoint, RequestLines, ResponseLines, broken},
};

#[derive(Debug)]
pub(super) struct Connection {
    /// The daemon frees all locks when this closes, so it stays open as long as any guard.
    pub(super) socket: OwnedFd,
    requests: mpsc::UnboundedSender<SessionRequest>,
    /// How long the daemon lets a holder rely on a renewal.
    validity: Duration,
    state: Mutex<ConnectionState>,
}

#[derive(Debug, Default)]
struct ConnectionState {
    claims: BTreeMap<u64, watch::Sender<ClaimStatus>>,
    last_id: u64,
    has_ended: bool,
}

/// Times are those of [`now`].
#[derive(Clone, Debug)]
pub(super) struct ClaimStatus {
    pub(super) phase: ClaimPhase,
    /// No other holder begins before then.
    pub(super) deadline: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum ClaimPhase {
    Waiting,
    Held {
        token: u64,
    },
    /// Entries exclude nobody, so their renewals need no confirmation.
    Registered,
    Ended(SessionError),
}

impl Connection {
    pub(super) async fn open(
        endpoint: &Endpoint,
        query: &SessionQuery,
    ) -> Result<Arc<Self>, SessionError> {
        let (requests, body) = mpsc::unbounded_channel();
        let mut events = endpoint
            .request(Method::POST, "/v1/session", query, RequestLines(body))
            .await?;
        let SessionEvent::Opened { valid_ms, .. } = events.next().await? else {
            return Err(broken("the daemon has opened no session"));
        };
        let connection = Arc::new(Self {
            socket: events.socket.try_clone()?,
            requests,
            validity: Duration::from_millis(valid_ms.into()),
            state: Mutex::default(),
        });
        tokio::spawn(Arc::clone(&connection).run(events));
        Ok(connection)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.state().has_ended
    }

    /// A guard counts as lost so long before its deadline, which gives the program time to stop.
    pub(super) fn margin(&self) -> Duration {
        (self.validity / 8).min(Duration::from_secs(1))
    }

    /// Sends a claim. Returns its id and its status, whose sender is dropped with the last event.
    pub(super) fn claim(&self, request: ClaimRequest) -> (u64, watch::Receiver<ClaimStatus>) {
        let (sender, status) = watch::channel(ClaimStatus {
            phase: ClaimPhase::Waiting,
            deadline: now() + self.validity,
        });
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        if !state.has_ended {
            state.claims.insert(id, sender);
        }
        self.send(SessionRequest::Claim(ClaimRequest { id, ..request }));
        (id, status)
    }

    pub(super) fn send(&self, request: SessionRequest) {
        // If the connection has ended, `run` reports that.
        drop(self.requests.send(request));
    }

    async fn run(self: Arc<Self>, mut events: ResponseLines) {
        let mut renewals = interval(self.validity / 10);
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let error = loop {
            tokio::select! {
                _ = renewals.tick() => self.renew(),
                event = events.next() => match event {
                    Ok(SessionEvent::Ended { error }) => break broken(error),
                    Ok(event) => self.on_event(event),
                    Err(error) => break error,
                },
            }
        };
        let mut state = self.state();
        state.has_ended = true;
        for status in std::mem::take(&mut state.claims).into_values() {
            status.send_modify(|status| status.phase = ClaimPhase::Ended(error.clone()));
        }
    }

    fn renew(&self) {
        self.send(SessionRequest::Renew {
            stamp: milliseconds(now()),
        });
    }

    fn on_event(&self, event: SessionEvent) {
        match event {
            SessionEvent::Granted { id, token } => {
                if let Some(status) = self.state().claims.get(&id) {
                    status.send_modify(|status| match token {
                        Some(token) => status.phase = ClaimPhase::Held { token },
                        None => status.phase = ClaimPhase::Registered,
                    });
                }
            }
            SessionEvent::Renewed { stamp } => self.on_renewed(Duration::from_millis(stamp)),
            SessionEvent::Refused {
                id,
                error,
                holder: Some(holder),
            } => {
                let message = error.message;
                self.end(id, SessionError::Locked { holder, message });
            }
            SessionEvent::Refused { id, error, .. } => self.end(id, SessionError::Refused(error)),
            SessionEvent::Lost { id, error } => self.end(id, SessionError::Lost(error.message)),
            SessionEvent::Released { id } => {
                self.end(id, SessionError::Lost("it was released".to_owned()));
            }
            SessionEvent::Opened { .. } | SessionEvent::Ended { .. } | SessionEvent::Unknown => {}
        }
    }

    fn on_renewed(&self, sent: Duration) {
        for status in self.state().claims.values() {
            status.send_modify(|status| {
                // A guard that was seen as lost must not come back.
                if matches!(status.phase, ClaimPhase::Waiting) || self.remaining(status).is_ok() {
                    status.deadline = status.deadline.max(sent + self.validity);
                }
            });
        }
    }

    fn end(&self, id: u64, error: SessionError) {
        if let Some(status) = self.state().claims.remove(&id) {
            // The daemon has freed the name, so no time is left. After a split brain, for example,
            // another holder runs already.
            status.send_replace(ClaimStatus {
                phase: ClaimPhase::Ended(error),
                deadline: Duration::ZERO,
            });
        }
    }

    /// How long a claim counts as held without another renewal, or why it does not.
    pub(super) fn remaining(&self, status: &ClaimStatus) -> Result<Duration, SessionError> {
        match &status.phase {
            ClaimPhase::Waiting => Err(broken("the daemon has closed it")),
            ClaimPhase::Registered => Ok(Duration::MAX),
            ClaimPhase::Held { .. } => status
                .deadline
                .checked_sub(now() + self.margin())
                .ok_or_else(|| {
                    let text = "no renewal was confirmed in time: this process or the daemon was \
                            paused, or this node may not hold locks; see `corosyncctl claims`";
                    SessionError::Lost(text.to_owned())
                }),
            ClaimPhase::Ended(error) => Err(error.clone()),
        }
    }

    fn state(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The time since the boot. Unlike `Instant`, it counts a suspend.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).expect("the boot is in the past")
}
