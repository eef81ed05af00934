//! A lock for the whole cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{
    Call, Error, Options, Wait,
    call::{Receiver, Sender, channel, lock},
    core::{Contender, LockEvent, Participant},
    driver::{Handle, Served, now},
};

/// A lock that has one holder in the cluster, in a partition with quorum. It also elects a leader: the holder.
///
/// Requests are served in the order in which the ring delivers them. The holder has a lease of 2 s, which the handle's thread
/// renews. After a membership change or the death of a holder, the next one gets the lock only after 3 s. So a holder that loses
/// the lock [learns of it](Guard::lost) a second earlier, even if its daemon hangs.
///
/// A process that is stopped keeps the lock, as with flock(2). It also delays new members and, after a membership change, new
/// holders.
///
/// ```no_run
#[doc = include_str!("../../examples/leader.rs")]
/// ```
#[derive(Clone)]
pub struct Lock {
    handle: Arc<Handle<Server>>,
    /// Locked while a request is submitted, so that the ids grow in the order of the jobs.
    requests: Arc<Mutex<u64>>,
}

/// The lock, while it is held. Dropping it releases the lock.
#[must_use = "dropping it releases the lock"]
pub struct Guard {
    handle: Arc<Handle<Server>>,
    id: u64,
    token: u128,
    lease: Arc<Lease>,
    /// Closes when the lock is lost or released.
    lost: Receiver<()>,
}

/// When a lease ends. Zero once it has ended.
type Lease = Mutex<Duration>;

impl Lock {
    /// Opens the lock `name`, in the background.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the name is empty, or has more than 100 bytes. [`Error::Client`]: no thread can be started.
    pub fn open(name: &str) -> Result<Self, Error> {
        Self::open_with(name, &Options::default())
    }

    /// As [`Self::open`], with options.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_with(name: &str, options: &Options) -> Result<Self, Error> {
        Ok(Self {
            handle: Handle::open("lock", name, options, Server::default())?,
            requests: Arc::default(),
        })
    }

    /// Waits for the lock without limit. Dropping the call leaves the queue. A request keeps its position through membership
    /// changes, but not through a restart of its own daemon.
    pub fn lock(&self) -> Call<Guard> {
        self.request(Duration::MAX, false)
    }

    /// As [`Self::lock`], but fails with [`Error::Locked`] or [`Error::Unavailable`] after `timeout`.
    pub fn lock_within(&self, timeout: Duration) -> Call<Guard> {
        self.request(timeout, false)
    }

    /// Fails with [`Error::Locked`] if another request is ahead, and with [`Error::Unavailable`] without quorum. It waits for
    /// the daemon and for the lease of a lost holder, up to [`Options::timeout`].
    pub fn try_lock(&self) -> Call<Guard> {
        self.request(self.handle.timeout, true)
    }

    /// Why requests wait at present, apart from those that are ahead.
    pub fn waits_for(&self) -> Option<Wait> {
        self.handle.waits_for()
    }

    fn request(&self, timeout: Duration, is_try: bool) -> Call<Guard> {
        let mut requests = lock(&self.requests);
        *requests += 1;
        let (id, lease, (held, lost)) = (*requests, Arc::<Lease>::default(), channel());
        let mut guard = Guard {
            handle: Arc::clone(&self.handle),
            id,
            token: 0,
            lease: Arc::clone(&lease),
            lost,
        };
        let acquired = self.handle.call(move |server, now, result| {
            server
                .contender
                .request(id, now.saturating_add(timeout), is_try);
            server.open.insert(
                id,
                OpenRequest {
                    result,
                    lease,
                    _held: held,
                },
            );
        });
        Call::new(async move {
            guard.set_token(acquired.await?);
            Ok(guard)
        })
    }
}

impl Guard {
    /// The fencing token: greater than that of every earlier holder of this lock.
    ///
    /// A holder can be paused at any moment, so its last write may arrive after it has lost the lock. Pass the token with each
    /// write, and let the receiver refuse a token that is lower than one that it has seen.
    pub fn token(&self) -> u128 {
        self.token
    }

    /// Whether the lease is valid now. Once it is not, it never is again.
    pub fn is_held(&self) -> bool {
        let until = lock(&self.lease);
        now() < *until
    }

    /// Completes when the lock is lost or released. Stop the work then: the next holder may begin a second later.
    pub fn lost(&self) -> Call<()> {
        let lost = self.lost.clone();
        Call::new(async {
            lost.receive().await;
            Ok(())
        })
    }

    fn set_token(&mut self, token: u128) {
        self.token = token;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let id = self.id;
        self.handle.run(move |server, _| {
            server.open.remove(&id);
            server.contender.release(id);
        });
    }
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lock")
    }
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guard")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Server {
    contender: Contender,
    open: BTreeMap<u64, OpenRequest>,
}

struct OpenRequest {
    result: Sender<Result<u128, Error>>,
    lease: Arc<Lease>,
    _held: Sender<()>,
}

impl OpenRequest {
    /// Fails if the program may have seen the lease end, because this thread was paused after the renewal.
    fn renew(&self, until: Duration) -> bool {
        let mut lease = lock(&self.lease);
        let is_valid = now() < *lease;
        if is_valid {
            *lease = until;
        }
        is_valid
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        *lock(&self.lease) = Duration::ZERO;
    }
}

impl Served for Server {
    fn participant(&mut self) -> &mut dyn Participant {
        &mut self.contender
    }

    fn finish(&mut self) {
        while let Some(event) = self.contender.poll_event() {
            match event {
                LockEvent::Acquired { id, token, until } => {
                    self.open.get(&id).into_iter().for_each(|open| {
                        *lock(&open.lease) = until;
                        open.result.send(Ok(token));
                    });
                }
                LockEvent::Renewed(id, until) => {
                    if self.open.get(&id).is_some_and(|open| !open.renew(until)) {
                        self.contender.give_up(now(), id);
                    }
                }
                LockEvent::Lost(id) => drop(self.open.remove(&id)),
                LockEvent::Failed(id, error) => {
                    self.open
                        .remove(&id)
                        .into_iter()
                        .for_each(|open| open.result.send(Err(error.clone())));
                }
            }
        }
    }
}
