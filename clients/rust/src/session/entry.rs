//! A registry entry that outlasts its session in the daemon.

use std::{
    convert::Infallible,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use api::ClaimRequest;
use tokio::time::sleep;

use super::{
    Session,
    call::{Background, Call},
    error::SessionError,
    guard::Guard,
    http::RETRY_INTERVAL,
};

/// An entry of the registry. Dropping it removes it.
///
/// It is missing from the registry while its daemon is down, and if this process is frozen for the
/// session's timeout. It then registers again by itself.
#[derive(Debug)]
#[must_use = "dropping an entry removes it"]
pub struct Entry {
    background: Background,
    current: Arc<CurrentClaim>,
    keeper: Call<Infallible>,
}

/// The latest claim, or why the latest attempt has failed.
type CurrentClaim = Mutex<Result<Guard, SessionError>>;

/// The pause after a refusal. Even that can pass, for example when the name service is back.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(1);

impl Entry {
    /// `guard` is the first result of `request`.
    pub(super) fn new(session: Session, request: ClaimRequest, guard: Guard) -> Self {
        let background = session.background.clone();
        let current = Arc::new(Mutex::new(Ok(guard)));
        Self {
            keeper: background.spawn(keep(session, request, Arc::clone(&current))),
            background,
            current,
        }
    }

    /// Whether it is registered at present.
    pub fn is_registered(&self) -> bool {
        self.check().is_ok()
    }

    /// The same with the reason.
    ///
    /// # Errors
    /// Why it is not registered.
    pub fn check(&self) -> Result<(), SessionError> {
        if self.background.is_forked() {
            return Err(SessionError::Forked);
        }
        lock(&self.current).as_ref().map_err(Clone::clone)?.check()
    }

    /// Removes it now, like [`Guard::release`].
    pub fn release(self) -> Call<()> {
        let Self {
            background,
            current,
            keeper,
        } = self;
        drop(keeper);
        background.spawn(async move {
            let released = SessionError::Lost("it was released".to_owned());
            let last = mem::replace(&mut *lock(&current), Err(released));
            match last {
                Ok(guard) => guard.release().await,
                Err(_) => Ok(()),
            }
        })
    }
}

async fn keep(
    session: Session,
    request: ClaimRequest,
    current: Arc<CurrentClaim>,
) -> Result<Infallible, SessionError> {
    loop {
        let lost = lock(&current)
            .as_ref()
            .map(Guard::lost)
            .map_err(Clone::clone);
        match lost {
            Ok(lost) => lost.await?,
            Err(error) if session.shared.endpoint.may_recover(&error) => {
                sleep(RETRY_INTERVAL).await;
            }
            Err(_) => sleep(REFUSAL_INTERVAL).await,
        }
        let next = session.attempt(request.clone()).await;
        *lock(&current) = next;
    }
}

fn lock(current: &CurrentClaim) -> MutexGuard<'_, Result<Guard, SessionError>> {
    current.lock().unwrap_or_else(PoisonError::into_inner)
}
