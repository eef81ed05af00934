//! The clients of votequorum, and which of them track changes.

use std::collections::BTreeMap;

use ipc::message::{ClientId, CsError, votequorum::Event};

use crate::node::{effect::DisconnectCause, outbox::Outbox};

/// Connected clients. A client that tracks changes has a context, which each of its events carries.
#[derive(Debug, Default)]
pub(super) struct Trackers(BTreeMap<ClientId, Option<u64>>);

impl Trackers {
    pub(super) fn connect(&mut self, client: ClientId) {
        self.0.insert(client, None);
    }

    pub(super) fn disconnect(&mut self, client: ClientId) {
        self.0.remove(&client);
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.0.contains_key(&client)
    }

    /// `votequorum_trackstart`. `context` is `None` if the client wants only the current state.
    pub(super) fn track(&mut self, client: ClientId, context: Option<u64>) -> CsError {
        match self.0.get_mut(&client) {
            Some(Some(_)) => CsError::Exist,
            Some(tracking) => {
                *tracking = context;
                CsError::Ok
            }
            None => CsError::BadHandle,
        }
    }

    /// `votequorum_trackstop`.
    pub(super) fn untrack(&mut self, client: ClientId) -> CsError {
        self.0
            .get_mut(&client)
            .and_then(Option::take)
            .map_or(CsError::NotExist, |_| CsError::Ok)
    }

    /// Sends each tracking client the event for its context.
    pub(super) fn notify(&self, out: &mut Outbox, event: impl Fn(u64) -> Event) {
        for (&client, context) in &self.0 {
            if let Some(context) = *context {
                out.notify(client, event(context));
            }
        }
    }

    /// Disconnects all clients, because the node is leaving.
    pub(super) fn shut_down(&mut self, out: &mut Outbox) {
        for client in std::mem::take(&mut self.0).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }
}
