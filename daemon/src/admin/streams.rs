//! Responses that last: sessions and watches. They are lines of JSON.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use api::{Error, ErrorKind};
use bytes::Bytes;
use hyper::body::{Body, Frame};
use nix::unistd::User;
use serde::de::DeserializeOwned;
use services::executive::Right;
use tokio::sync::mpsc;

use super::Caller;
use crate::worker::lock;

/// The body of such a response. It ends when its sender is dropped, and is dropped when the client
/// has closed the connection.
pub(super) struct Lines(mpsc::Receiver<Bytes>);

impl Lines {
    /// A body that begins with this line. The sender waits while the client does not read.
    pub(super) fn new(first: Bytes) -> (mpsc::Sender<Bytes>, Self) {
        let (sender, receiver) = mpsc::channel(1);
        sender.try_send(first).expect("there is room for one line");
        (sender, Self(receiver))
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0
            .poll_recv(cx)
            .map(|line| line.map(Frame::data).map(Ok))
    }
}

/// Counts the lasting connections. Unlike others, none of them ever makes room for a new one.
#[derive(Clone, Default)]
pub(super) struct StreamSlots {
    users: Arc<Mutex<BTreeMap<u32, Arc<()>>>>,
}

/// The permission for one lasting connection, until all its clones are dropped.
#[derive(Clone)]
pub(super) struct StreamSlot {
    _shared: Arc<CountedSlot>,
}

struct CountedSlot {
    _count: Arc<()>,
}

const ROOT_MAX: usize = 512;
const USER_MAX: usize = 64;
const USERS_MAX: usize = 320;

impl StreamSlots {
    pub(super) fn take(&self, caller: Caller) -> Result<StreamSlot, Error> {
        let taken = |slots: &Arc<()>| Arc::strong_count(slots) - 1;
        let mut users = lock(&self.users);
        users.retain(|_, slots| taken(slots) > 0);
        if caller.right == Right::Own {
            let slots = users.entry(0).or_default();
            check("root has", taken(slots), ROOT_MAX)?;
            return Ok(StreamSlot::new(slots));
        }
        let others = users.range(1..).map(|(_, slots)| taken(slots)).sum();
        check("the users other than root have", others, USERS_MAX)?;
        let slots = users.entry(caller.process.uid).or_default();
        check("this user has", taken(slots), USER_MAX)?;
        Ok(StreamSlot::new(slots))
    }
}

impl StreamSlot {
    fn new(count: &Arc<()>) -> Self {
        Self {
            _shared: Arc::new(CountedSlot {
                _count: Arc::clone(count),
            }),
        }
    }

    /// The name of a user. Claims belong to this, because a service's user often has another number
    /// on each node. The number is no substitute: `app` on one node and `20001` on another would
    /// both get the same lock.
    pub(super) async fn user_name(&self, uid: u32) -> Result<String, Error> {
        if uid == 0 {
            return Ok("root".to_owned());
        }
        let user = self.look_up(move || User::from_uid(uid.into())).await?;
        user.map(|user| user.name).ok_or_else(|| {
            let text = format!(
                "user {uid} has no name on this node, and claims belong to user names: check \
                 `getent passwd {uid}`"
            );
            Error::new(ErrorKind::Failed, text)
        })
    }

    /// The same for a user that root has named. Otherwise a number or a typo would be the owner of
    /// other locks than those of that user, and exclude nobody.
    pub(super) async fn owner_name(&self, owner: String) -> Result<String, Error> {
        if let Ok(uid) = owner.parse() {
            return self.user_name(uid).await;
        }
        let name = owner.clone();
        let Some(user) = self.look_up(move || User::from_name(&name)).await? else {
            let text = format!("the owner {owner:?} is no user of this node");
            return Err(Error::new(ErrorKind::BadRequest, text));
        };
        self.user_name(user.uid.as_raw()).await
    }

    /// The name service may be on the network, and a lookup cannot be cancelled. So it keeps the
    /// slot: a client that asks and hangs up in a loop could otherwise queue any number of them.
    async fn look_up(
        &self,
        find: impl FnOnce() -> nix::Result<Option<User>> + Send + 'static,
    ) -> Result<Option<User>, Error> {
        let slot = self.clone();
        let lookup = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            find()
        });
        lookup
            .await
            .map_err(|_| super::stopping())?
            .map_err(|error| {
                let text =
                    format!("the name service of this node fails to look up the user: {error}");
                Error::new(ErrorKind::Failed, text)
            })
    }
}

fn check(who_has: &str, count: usize, max: usize) -> Result<(), Error> {
    if count < max {
        return Ok(());
    }
    let text = format!(
        "{who_has} {max} sessions and watches on this node, which is the limit; one session can \
         have many claims"
    );
    Err(Error::new(ErrorKind::LimitExceeded, text))
}

/// Parses the part of a request's target after `?`.
pub(super) fn query<T: DeserializeOwned>(uri: &hyper::Uri) -> Result<T, Error> {
    serde_urlencoded::from_str(uri.query().unwrap_or_default())
        .map_err(|error| Error::new(ErrorKind::BadRequest, format!("invalid query: {error}")))
}
