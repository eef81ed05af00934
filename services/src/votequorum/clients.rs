//! The clients of libvotequorum, and the events that they get. Nothing here decides anything.

mod roster;

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::{ClientId, CsError, votequorum::Event};

use self::roster::Roster;
use super::device::QuorumDevice;
use crate::node::{
    effect::DisconnectCause,
    outbox::Outbox,
    view::{QuorumView, View},
};

/// The connected clients, and what they were told.
#[derive(Debug, Default)]
pub(super) struct VoteClients {
    /// A client that tracks changes has a context, which each of its events carries.
    contexts: BTreeMap<ClientId, Option<u64>>,
    pub(super) roster: Roster,
    /// The last node list. With corosync-qdevice it can be ahead of the announced view.
    node_list: View,
    expected_votes: u32,
}

impl VoteClients {
    pub(super) fn connect(&mut self, client: ClientId) {
        self.contexts.insert(client, None);
    }

    pub(super) fn disconnect(&mut self, client: ClientId) {
        self.contexts.remove(&client);
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.contexts.contains_key(&client)
    }

    /// Disconnects all clients, because the node is leaving.
    pub(super) fn shut_down(&mut self, out: &mut Outbox) {
        for client in std::mem::take(&mut self.contexts).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// `votequorum_trackstart`. `context` is `None` if the client wants only the current state.
    pub(super) fn track(&mut self, client: ClientId, context: Option<u64>) -> CsError {
        match self.contexts.get_mut(&client) {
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
        match self.contexts.get_mut(&client).and_then(Option::take) {
            Some(_) => CsError::Ok,
            None => CsError::NotExist,
        }
    }

    /// The events for a client that starts to track. `next`: a view that is held back.
    pub(super) fn current(
        &self,
        context: u64,
        current: &QuorumView,
        next: Option<&View>,
        device: &QuorumDevice,
    ) -> [Event; 2] {
        let members = match next {
            // A quorum device that starts meanwhile has to vote for the installed ring.
            Some(next) if *next == self.node_list => next,
            _ => &current.view,
        };
        [
            node_list(context, members),
            self.quorum(context, current, device),
        ]
    }

    /// Sends the members of a view, unless clients have them.
    pub(super) fn announce_members(&mut self, view: &View, out: &mut Outbox) {
        if self.node_list != *view {
            self.node_list = view.clone();
            self.notify(out, |context| node_list(context, view));
        }
    }

    pub(super) fn announce_quorum(
        &self,
        view: &QuorumView,
        device: &QuorumDevice,
        out: &mut Outbox,
    ) {
        self.notify(out, |context| self.quorum(context, view, device));
    }

    /// The same for one client.
    pub(super) fn repeat_quorum(
        &self,
        client: ClientId,
        view: &QuorumView,
        device: &QuorumDevice,
        out: &mut Outbox,
    ) {
        if let Some(&Some(context)) = self.contexts.get(&client) {
            out.notify(client, self.quorum(context, view, device));
        }
    }

    /// Sends the expected votes, if they have changed.
    pub(super) fn announce_expected(&mut self, expected_votes: u32, out: &mut Outbox) {
        if self.expected_votes != expected_votes {
            self.expected_votes = expected_votes;
            self.confirm_expected(expected_votes, out);
        }
    }

    /// Sends the expected votes, if they have this value. As in corosync, a client that sets them
    /// gets its callback even if nothing changes.
    pub(super) fn confirm_expected(&self, expected_votes: u32, out: &mut Outbox) {
        if self.expected_votes == expected_votes {
            self.notify(out, |context| Event::ExpectedVotes {
                context,
                expected_votes,
            });
        }
    }

    fn quorum(&self, context: u64, view: &QuorumView, device: &QuorumDevice) -> Event {
        Event::Quorum {
            quorate: view.is_quorate,
            context,
            nodes: self.roster.entries(device),
        }
    }

    fn notify(&self, out: &mut Outbox, event: impl Fn(u64) -> Event) {
        for (&client, context) in &self.contexts {
            if let Some(context) = *context {
                out.notify(client, event(context));
            }
        }
    }
}

fn node_list(context: u64, view: &View) -> Event {
    Event::NodeList {
        context,
        ring: view.client_ring(),
        members: Arc::clone(&view.members),
    }
}
