//! How a node gets the secret of an arbiter: from the members that have it.
//!
//! ```text
//!   a member that lacks it                  members that have it
//!     | request: the id from the file ------> |
//!     | <----------------------------- secret |
//!   stores it, and then uses it
//! ```
//!
//! This one path serves a new arbiter, a node that was absent then, and a node whose files pcs has
//! copied. The id follows from the secret, so a node cannot take a wrong or an outdated one.

use std::time::Duration;

use protocol::{
    Instant,
    arbiter::{ArbiterKey, ArbiterKeyId, ArbiterSecret},
};

use crate::{
    node::outbox::Outbox,
    votequorum::{message::VoteMessage, route::Route},
};

/// What this node has of one arbiter's key.
#[derive(Debug)]
pub(super) struct Credential {
    id: ArbiterKeyId,
    held: Option<Held>,
    /// No request or answer is sent before this time. In a large cluster, all members ask at once,
    /// and one answer serves them all.
    quiet_until: Instant,
}

#[derive(Debug)]
struct Held {
    secret: ArbiterSecret,
    key: ArbiterKey,
}

/// Less than the interval of claims, whose timer also repeats a request.
const QUIET: Duration = Duration::from_millis(400);

impl Credential {
    pub(super) fn lacking(id: ArbiterKeyId) -> Self {
        Self {
            id,
            held: None,
            quiet_until: Instant::ZERO,
        }
    }

    pub(super) fn id(&self) -> ArbiterKeyId {
        self.id
    }

    pub(super) fn key(&self) -> Option<&ArbiterKey> {
        self.held.as_ref().map(|held| &held.key)
    }

    pub(super) fn secret(&self) -> Option<&ArbiterSecret> {
        self.held.as_ref().map(|held| &held.secret)
    }

    /// Whether this is the key that the node lacks.
    pub(super) fn lacks(&self, id: ArbiterKeyId) -> bool {
        self.held.is_none() && self.id == id
    }

    /// Takes the secret if it is the one that the node lacks. Returns whether it is.
    pub(super) fn take(&mut self, secret: &ArbiterSecret, cluster_name: &str) -> bool {
        let key = secret.key(cluster_name);
        let fits = self.lacks(key.id());
        if fits {
            let secret = secret.clone();
            self.held = Some(Held { secret, key });
        }
        fits
    }

    /// Asks the members for the secret, if the node lacks it.
    pub(super) fn request(&mut self, now: Instant, route: Route, out: &mut Outbox) {
        if self.held.is_none() {
            self.send(now, &VoteMessage::SecretRequest(self.id), route, out);
        }
    }

    /// Answers such a request, if the node can.
    pub(super) fn share(&mut self, now: Instant, route: Route, out: &mut Outbox) {
        if let Some(held) = &self.held {
            self.send(now, &VoteMessage::Secret(held.secret.clone()), route, out);
        }
    }

    fn send(&mut self, now: Instant, message: &VoteMessage, route: Route, out: &mut Outbox) {
        if now >= self.quiet_until && route.is_current() {
            self.quiet_until = now + QUIET;
            route.multicast(message, out);
        }
    }
}
