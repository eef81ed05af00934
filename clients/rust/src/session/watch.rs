//! Follows a leader, or a part of the registry.

use std::{convert::Infallible, sync::Arc, time::Duration};

use api::{ClaimKind, ClaimQuery, Claims, ClaimsUpdate};
use http_body_util::Empty;
use hyper::Method;
use tokio::{sync::watch, time::sleep};

use super::{
    call::{Background, Call, block_on},
    error::SessionError,
    http::{ANSWER_MAX, Endpoint, RETRY_INTERVAL, ResponseLines},
};

/// The present value, and then each one that differs from the last. A reader that is slower than the
/// changes gets only the latest.
///
/// A thread iterates over it, and a task calls [`changed`](Self::changed).
#[derive(Debug)]
pub struct Watch<T> {
    background: Background,
    source: Source,
    select: fn(Claims) -> T,
    last: Option<Watched<T>>,
    running: Option<Running>,
}

/// What a [`Watch`] reports.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Watched<T> {
    /// The present value.
    Known(T),
    /// Why this node cannot tell: its daemon is gone, has been silent for 10 s, has not joined a
    /// ring yet, or has no quorum. The last value may be outdated. The watch goes on.
    Unknown(String),
}

#[derive(Clone, Debug)]
struct Source {
    endpoint: Arc<Endpoint>,
    query: ClaimQuery,
}

#[derive(Debug)]
struct Running {
    lists: watch::Receiver<Watched<Claims>>,
    task: Call<Infallible>,
}

/// Servers try to register again every [`RETRY_INTERVAL`]. This leaves them ten attempts.
const REGISTRATION_MAX: Duration = Duration::from_secs(1);

impl<T> Watch<T> {
    pub(super) fn new(
        background: Background,
        endpoint: Arc<Endpoint>,
        query: ClaimQuery,
        select: fn(Claims) -> T,
    ) -> Self {
        let source = Source { endpoint, query };
        Self {
            background,
            source,
            select,
            last: None,
            running: None,
        }
    }
}

impl<T: Clone + PartialEq + Send + 'static> Watch<T> {
    /// Only the present value.
    pub(super) fn once(self) -> Call<T> {
        let Self {
            background,
            mut source,
            select,
            ..
        } = self;
        source.query.watch = false;
        background.spawn(async move { source.ask().await?.next().await.map(select) })
    }

    /// Waits for the next value, on any runtime. No value is lost if this is cancelled.
    ///
    /// # Errors
    /// The daemon refuses, or has never answered this session. The next call tries again.
    pub async fn changed(&mut self) -> Result<Watched<T>, SessionError> {
        if self.background.is_forked() {
            return Err(SessionError::Forked);
        }
        let running = self.running.get_or_insert_with(|| {
            let (sender, lists) = watch::channel(Watched::Unknown(String::new()));
            let task = self.background.spawn(self.source.clone().follow(sender));
            Running { lists, task }
        });
        while running.lists.changed().await.is_ok() {
            let value = match running.lists.borrow_and_update().clone() {
                Watched::Known(list) => Watched::Known((self.select)(list)),
                Watched::Unknown(reason) => Watched::Unknown(reason),
            };
            if self.last.as_ref() != Some(&value) {
                self.last = Some(value.clone());
                return Ok(value);
            }
        }
        let Err(error) = (&mut running.task).await;
        self.running = None;
        self.last = None;
        Err(error)
    }
}

/// It never ends.
impl<T: Clone + PartialEq + Send + 'static> Iterator for Watch<T> {
    type Item = Result<Watched<T>, SessionError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(block_on(self.changed()))
    }
}

impl Source {
    async fn ask(&self) -> Result<ResponseLines, SessionError> {
        self.endpoint
            .request(Method::GET, "/v1/claims", &self.query, Empty::new())
            .await
    }

    async fn follow(
        mut self,
        lists: watch::Sender<Watched<Claims>>,
    ) -> Result<Infallible, SessionError> {
        self.query.watch = true;
        loop {
            let Err(error) = self.follow_connection(&lists).await;
            if !self.endpoint.may_recover(&error) {
                return Err(error);
            }
            lists.send_replace(Watched::Unknown(error.to_string()));
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn lacks_entries(&self, update: &ClaimsUpdate) -> bool {
        self.query.kind.is_none_or(|kind| kind == ClaimKind::Entry)
            && matches!(update, ClaimsUpdate::Known(list) if list.claims.is_empty())
    }

    async fn follow_connection(
        &self,
        lists: &watch::Sender<Watched<Claims>>,
    ) -> Result<Infallible, SessionError> {
        let mut lines = self.ask().await?;
        loop {
            let mut update = lines.next_unless_silent(ANSWER_MAX).await?;
            let was_unknown = matches!(&*lists.borrow(), Watched::Unknown(why) if !why.is_empty());
            if was_unknown && self.lacks_entries(&update) {
                // After all daemons have restarted, a watch can be back before the servers are.
                drop(lines);
                sleep(REGISTRATION_MAX).await;
                lines = self.ask().await?;
                update = lines.next_unless_silent(ANSWER_MAX).await?;
            }
            lists.send_replace(match update {
                ClaimsUpdate::Known(list) => Watched::Known(list),
                ClaimsUpdate::Unknown { error } if ClaimsUpdate::is_temporary(&error) => {
                    Watched::Unknown(error.message)
                }
                ClaimsUpdate::Unknown { error } => return Err(SessionError::Refused(error)),
            });
        }
    }
}
