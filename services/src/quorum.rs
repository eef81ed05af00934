//! The quorum service: whether this partition may act, and which nodes are its members.
//!
//! The service does not decide quorum itself. If a provider (votequorum) is configured, it passes
//! on what the provider announces. Without a provider, every partition is quorate, and a node that
//! was in no ring yet is not.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    quorum::{Event, QuorumType, Reply, Request},
};

use tracing::trace;

use crate::node::{
    effect::DisconnectCause,
    outbox::Outbox,
    sync::Completion,
    view::{QuorumView, View},
};

/// The service of one node.
#[derive(Debug)]
pub(crate) struct Quorum {
    kind: QuorumType,
    clients: BTreeMap<ClientId, Connection>,
    /// The last configuration that was synchronised.
    view: View,
}

/// A connected client.
#[derive(Clone, Copy, Debug, Default)]
struct Connection {
    model: Model,
    /// It has asked for notifications of changes, with `quorum_trackstart`.
    listens: bool,
    /// What it is told instead of the provider's verdict: see [`Quorum::overrule`].
    is_quorate: Option<bool>,
}

impl Connection {
    /// The notification of this view for this client.
    fn event(self, current: &QuorumView) -> Event {
        let is_quorate = self.is_quorate.unwrap_or(current.is_quorate);
        event(self.model, &current.view, is_quorate)
    }
}

/// The events that a client understands.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Model {
    #[default]
    V0,
    V1,
}

impl Quorum {
    /// A service without clients. `provided`: a quorum provider is configured.
    pub(crate) fn new(provided: bool) -> Self {
        let kind = if provided {
            QuorumType::Set
        } else {
            QuorumType::Free
        };
        Self {
            kind,
            clients: BTreeMap::new(),
            view: View::default(),
        }
    }

    /// A client has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client, Connection::default());
    }

    /// The connected clients.
    pub(crate) fn clients(&self) -> impl Iterator<Item = ClientId> {
        self.clients.keys().copied()
    }

    /// A client has disconnected.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.clients.remove(&client);
    }

    /// Disconnects all clients, because the node leaves.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        for client in std::mem::take(&mut self.clients).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// Notifies clients of the members of a new configuration. Whether it is quorate follows:
    /// without a provider from here, otherwise from the provider.
    pub(crate) fn activate(&mut self, completion: &Completion, out: &mut Outbox) {
        let before = std::mem::replace(&mut self.view, View::of(completion));
        // A node that has restarted, or was in another ring meanwhile, has both left and joined.
        let changed = |view: &View| {
            let members = view.members.iter().copied();
            members
                .filter(|node| !completion.has_stayed(*node))
                .collect()
        };
        let event = node_list(&self.view, changed(&self.view), changed(&before));
        for client in self.listeners(Model::V1) {
            out.notify(client, event.clone());
        }
        if self.kind == QuorumType::Free {
            self.announce(&self.free(), out);
        }
    }

    /// Notifies clients of an announcement by the provider.
    pub(crate) fn announce(&self, current: &QuorumView, out: &mut Outbox) {
        for model in [Model::V1, Model::V0] {
            for client in self.listeners(model) {
                // A client that is overruled as quorate learns of a loss through `overrule`, so
                // that the loss does not overtake its group's events.
                let connection = self.clients[&client];
                if current.is_quorate || connection.is_quorate != Some(true) {
                    out.notify(client, connection.event(current));
                }
            }
        }
    }

    /// From now on, these clients have this quorum, whatever the provider announces. Those for which
    /// it is news are notified.
    pub(crate) fn overrule(&mut self, clients: &[ClientId], is_quorate: bool, out: &mut Outbox) {
        for client in clients {
            if let Some(connection) = self.clients.get_mut(client)
                && connection.is_quorate.replace(is_quorate) != Some(is_quorate)
                && connection.listens
            {
                out.notify(*client, event(connection.model, &self.view, is_quorate));
            }
        }
    }

    /// Handles a client's request. A client that is not connected gets no reply.
    pub(crate) fn handle_request(
        &mut self,
        client: ClientId,
        request: Request,
        current: &QuorumView,
        out: &mut Outbox,
    ) {
        let kind = self.kind;
        let Some(connection) = self.clients.get_mut(&client) else {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to quorum"
            );
            return;
        };
        let reply = match request {
            Request::GetQuorate => Reply::GetQuorate {
                // An overruled "quorate" can lag behind the lease, so it is not enough here.
                quorate: current.is_quorate && connection.is_quorate != Some(false),
            },
            Request::TrackStart { flags } => {
                let known = connection.listens;
                connection.listens |= flags.wants_changes();
                if flags.wants_current() {
                    if connection.model == Model::V1 {
                        out.notify(client, node_list(&current.view, [].into(), [].into()));
                    }
                    out.notify(client, connection.event(current));
                }
                Reply::TrackStart(if known { CsError::Exist } else { CsError::Ok })
            }
            Request::TrackStop => {
                connection.listens = false;
                Reply::TrackStop(CsError::Ok)
            }
            Request::GetType => Reply::GetType(kind),
            Request::ModelGetType { model } => Reply::ModelGetType(match model {
                0 => {
                    connection.model = Model::V0;
                    Ok(kind)
                }
                1 => {
                    connection.model = Model::V1;
                    Ok(kind)
                }
                _ => Err(CsError::InvalidParam),
            }),
        };
        out.reply(client, AnyReply::Quorum(reply));
    }

    /// The state of quorum without a provider: quorate from the first configuration on.
    pub(crate) fn free(&self) -> QuorumView {
        QuorumView {
            view: self.view.clone(),
            is_quorate: self.view.ring.is_some(),
        }
    }

    fn listeners(&self, model: Model) -> impl Iterator<Item = ClientId> {
        let those = move |(client, connection): (&ClientId, &Connection)| {
            (connection.listens && connection.model == model).then_some(*client)
        };
        self.clients.iter().filter_map(those)
    }
}

fn node_list(view: &View, joined: Arc<[u32]>, left: Arc<[u32]>) -> Event {
    Event::NodeListNotification {
        ring: view.client_ring(),
        members: Arc::clone(&view.members),
        joined,
        left,
    }
}

fn event(model: Model, view: &View, quorate: bool) -> Event {
    let ring = view.client_ring();
    let members = Arc::clone(&view.members);
    match model {
        Model::V0 => Event::Notification {
            quorate,
            ring_seq: ring.seq,
            members,
        },
        Model::V1 => Event::QuorumNotification {
            quorate,
            ring,
            members,
        },
    }
}
