//! Locks, leader elections and a service registry. They need this project's daemon.
//!
//! ```no_run
//! # fn main() -> Result<(), corosync_client::session::SessionError> {
//! let session = corosync_client::Session::new()?;
//! let guard = session.lock("backup").wait()?; // or .await
//! println!("my fencing token is {}", guard.token());
//! # Ok(())
//! # }
//! ```
//!
//! Nothing outlives its [`Guard`] or [`Entry`], or its process.
//! Names belong to the user that runs the program:
//! the lock `backup` of root is another one than that of `www-data`.

mod call;
mod connection;
mod entry;
mod error;
mod guard;
mod http;
mod watch;

use std::{
    io,
    sync::{Arc, Weak},
    time::Duration,
};

pub use api::{Claim, ClaimKind, ClaimQuery, ClaimState, Claims, ErrorKind};
use api::{ClaimRequest, SessionQuery, milliseconds};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use self::{
    call::Background,
    connection::Connection,
    http::{Endpoint, RETRY_INTERVAL},
};
pub use self::{
    call::Call,
    entry::Entry,
    error::SessionError,
    guard::Guard,
    watch::{Watch, Watched},
};

/// A client's session with the local daemon. Clones share it, also between threads.
///
/// It connects when it is first used, and a thread of its own renews it. If the daemon restarts,
/// guards are lost, while entries, watches and calls that wait go on with the new daemon.
#[derive(Clone, Debug)]
pub struct Session {
    background: Background,
    shared: Arc<SharedSession>,
}

#[derive(Debug)]
struct SharedSession {
    endpoint: Arc<Endpoint>,
    query: SessionQuery,
    connection: Mutex<Weak<Connection>>,
}

/// The choices for a [`Session`].
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// How long this process delays others if it is frozen, or if its node is lost: 1 to 60 s, by
    /// default 10 s. Guards survive a pause of two thirds of that.
    pub timeout: Duration,
    /// The user whose names are meant; by default, that of this process. Any user with the right
    /// `read` may list and watch the names of another one, but only root may claim them.
    pub owner: Option<String>,
    /// The daemon: see [`instance`](crate::instance).
    pub instance: Option<String>,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_millis(api::SESSION_TIMEOUT_MS.into()),
            owner: None,
            instance: None,
        }
    }
}

/// A daemon that runs refuses a claim in time by itself, and names the reason.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// How long a claim that waits for no other one waits for the ring. After the loss of a node, that
/// can stall for longer than a session timeout, and a cron job must not be skipped on all nodes.
const STALL_MAX: Duration = Duration::from_secs(120);

impl Session {
    /// A session with the default options. It does not block.
    ///
    /// # Errors
    /// Its thread cannot be started.
    pub fn new() -> io::Result<Self> {
        Self::with(SessionOptions::default())
    }

    /// A session with these options. The daemon checks them at the first claim.
    ///
    /// # Errors
    /// Its thread cannot be started.
    pub fn with(options: SessionOptions) -> io::Result<Self> {
        let timeout_ms = u32::try_from(options.timeout.as_millis()).unwrap_or(u32::MAX);
        let shared = SharedSession {
            endpoint: Arc::new(Endpoint::new(options.instance.as_deref())),
            query: SessionQuery {
                timeout_ms: Some(timeout_ms),
                owner: options.owner,
            },
            connection: Mutex::default(),
        };
        Ok(Self {
            background: Background::start()?,
            shared: Arc::new(shared),
        })
    }

    /// Waits for a lock, also while there is no quorum. It is not reentrant. [`Self::claim`] has
    /// the limits and the errors.
    pub fn lock(&self, name: &str) -> Call<Guard> {
        self.claim(ClaimKind::Lock, name, "", None)
    }

    /// Takes a lock if it is free, and fails with [`SessionError::Locked`] otherwise.
    pub fn try_lock(&self, name: &str) -> Call<Guard> {
        self.lock_within(name, Duration::ZERO)
    }

    /// Waits for a lock for at most this time. The error names the holder, or what else is in the
    /// way.
    pub fn lock_within(&self, name: &str, wait: Duration) -> Call<Guard> {
        self.claim(ClaimKind::Lock, name, "", Some(wait))
    }

    /// Waits until this session leads an election. Others can then read `value`.
    pub fn campaign(&self, election: &str, value: &str) -> Call<Guard> {
        self.claim(ClaimKind::Election, election, value, None)
    }

    /// Adds an entry to the registry. Several entries may have one name. It needs no quorum.
    pub fn register(&self, name: &str, value: &str) -> Call<Entry> {
        self.register_within(name, value, None)
    }

    /// The same with a time limit for the first registration, as for [`Self::claim`].
    pub fn register_within(&self, name: &str, value: &str, wait: Option<Duration>) -> Call<Entry> {
        let first = self.claim(ClaimKind::Entry, name, value, wait);
        let request = ClaimRequest {
            kind: ClaimKind::Entry,
            name: name.to_owned(),
            value: value.to_owned(),
            ..ClaimRequest::default()
        };
        let session = self.clone();
        self.background
            .spawn(async move { Ok(Entry::new(session, request, first.await?)) })
    }

    /// Makes one claim of any kind. Unlike [`Self::register`], it does not repeat a lost entry.
    ///
    /// A name has 1 to 255 bytes without control characters,
    /// and a value up to 1,024. Without `wait`, there is no time limit. With zero, the call waits
    /// only for the ring, at most for two minutes.
    ///
    /// # Errors
    /// [`SessionError::Locked`]: another client has it when the time is over.
    /// [`SessionError::Refused`]: the name, the value or an option is not valid
    /// ([`ErrorKind::BadRequest`]); the user lacks the right `use` ([`ErrorKind::Forbidden`]) or has
    /// too many claims ([`ErrorKind::LimitExceeded`]); there is no quorum provider, or its lease is
    /// off ([`ErrorKind::Refused`]); or this node still grants nothing when the time is over
    /// ([`ErrorKind::NoQuorum`], [`ErrorKind::Busy`]). [`SessionError::Disconnected`] or
    /// [`SessionError::NoAnswer`]: the daemon has never answered this session, or is not back in time.
    pub fn claim(
        &self,
        kind: ClaimKind,
        name: &str,
        value: &str,
        wait: Option<Duration>,
    ) -> Call<Guard> {
        let request = ClaimRequest {
            id: 0,
            kind,
            name: name.to_owned(),
            value: value.to_owned(),
            wait_ms: wait.map(milliseconds),
        };
        let limit = match request.wait_ms {
            None => Duration::MAX,
            Some(0) => STALL_MAX,
            Some(wait_ms) => Duration::from_millis(wait_ms) + REFUSAL_MAX,
        };
        let acquisition = self.clone().acquire(request);
        self.background.spawn(async move {
            timeout(limit, acquisition)
                .await
                .unwrap_or(Err(SessionError::NoAnswer))
        })
    }

    /// Claims again after a restart of the daemon, or after this process was frozen.
    async fn acquire(self, mut request: ClaimRequest) -> Result<Guard, SessionError> {
        // The daemon would end the whole session for a line that is too long.
        api::check_claim(&request.name, &request.value).map_err(SessionError::Refused)?;
        let start = Instant::now();
        let wait_ms = request.wait_ms;
        loop {
            let error = match self.attempt(request.clone()).await {
                Ok(guard) => return Ok(guard),
                Err(error) => error,
            };
            request.wait_ms = wait_ms.map(|it| it.saturating_sub(milliseconds(start.elapsed())));
            if request.wait_ms == Some(0) || !self.shared.endpoint.may_recover(&error) {
                return Err(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn attempt(&self, request: ClaimRequest) -> Result<Guard, SessionError> {
        let mut current = self.shared.connection.lock().await;
        let connection = match current.upgrade().filter(|it| it.is_open()) {
            Some(connection) => connection,
            None => Connection::open(&self.shared.endpoint, &self.shared.query).await?,
        };
        *current = Arc::downgrade(&connection);
        drop(current);
        Guard::acquire(self.background.clone(), connection, request).await
    }

    /// The leader of an election, if it has one. [`Self::claims`] has the errors.
    pub fn leader(&self, election: &str) -> Call<Option<Claim>> {
        self.watch_leader(election).once()
    }

    /// The same now, and after each change.
    pub fn watch_leader(&self, election: &str) -> Watch<Option<Claim>> {
        let query = ClaimQuery {
            kind: Some(ClaimKind::Election),
            state: Some(ClaimState::Held),
            name: Some(election.to_owned()),
            ..ClaimQuery::default()
        };
        self.watch(query, |list| {
            list.claims.into_iter().max_by_key(|claim| claim.token)
        })
    }

    /// The registry entries with exactly this name. [`Self::claims`] has the errors.
    pub fn entries(&self, name: &str) -> Call<Vec<Claim>> {
        self.watch_entries(name).once()
    }

    /// The same now, and after each change.
    pub fn watch_entries(&self, name: &str) -> Watch<Vec<Claim>> {
        let query = ClaimQuery {
            kind: Some(ClaimKind::Entry),
            name: Some(name.to_owned()),
            ..ClaimQuery::default()
        };
        self.watch(query, |list| list.claims)
    }

    /// The registry entries whose names begin with `prefix`, by name.
    pub fn entries_with_prefix(&self, prefix: &str) -> Call<Vec<Claim>> {
        self.watch_entries_with_prefix(prefix).once()
    }

    /// The same now, and after each change.
    pub fn watch_entries_with_prefix(&self, prefix: &str) -> Watch<Vec<Claim>> {
        let query = ClaimQuery {
            kind: Some(ClaimKind::Entry),
            prefix: prefix.to_owned(),
            ..ClaimQuery::default()
        };
        self.watch(query, |list| list.claims)
    }

    /// Who holds and waits for what, and why this node grants no lock, if that is so.
    ///
    /// # Errors
    /// A node that cannot know gives no list: [`SessionError::Refused`] with [`ErrorKind::NoQuorum`],
    /// or with [`ErrorKind::Busy`] while it joins or leaves a ring; [`SessionError::Disconnected`]
    /// without a daemon.
    pub fn claims(&self, query: ClaimQuery) -> Call<Claims> {
        self.watch_claims(query).once()
    }

    /// The same now, and after each change.
    pub fn watch_claims(&self, query: ClaimQuery) -> Watch<Claims> {
        self.watch(query, |list| list)
    }

    fn watch<T>(&self, mut query: ClaimQuery, select: fn(Claims) -> T) -> Watch<T> {
        query.owner = query.owner.or_else(|| self.shared.query.owner.clone());
        Watch::new(
            self.background.clone(),
            Arc::clone(&self.shared.endpoint),
            query,
            select,
        )
    }
}
