//! The quorum service: whether this partition may act, and which nodes are its members.
//!
//! The service does not decide quorum itself. If a provider (votequorum) is configured, it passes on what the provider
//! announces. Without a provider, every partition is quorate, and a node that was in no ring yet is not.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use ipc::message::{
    ClientId, CsError, Reply as AnyReply, RingId,
    quorum::{Event, QuorumType, Reply, Request, TrackFlags},
};
use protocol::Member;
use tracing::trace;

use crate::{
    node::{effect::DisconnectCause, outbox::Outbox, sync::Completion},
    votequorum::{Announcement, client_ring},
};

/// The service of one node.
#[derive(Debug)]
pub(crate) struct Quorum {
    kind: QuorumType,
    clients: BTreeMap<ClientId, Connection>,
    /// The last configuration that was synchronised.
    members: Vec<Member>,
    ring: RingId,
}

/// A connected client.
#[derive(Clone, Copy, Debug, Default)]
struct Connection {
    model: Model,
    listens: bool,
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
            members: Vec::new(),
            ring: RingId::default(),
        }
    }

    /// A client has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client, Connection::default());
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

    /// Notifies clients of the members of a new configuration. Whether it is quorate follows: without a provider from
    /// here, otherwise from the provider.
    pub(crate) fn activate(&mut self, completion: &Completion, out: &mut Outbox) {
        let before = std::mem::replace(&mut self.members, completion.members.clone());
        let gone = |member: &&Member| !completion.survivors.contains(member);
        let members = numbers(&completion.members);
        let joined = numbers(
            &completion
                .members
                .iter()
                .filter(gone)
                .copied()
                .collect::<Vec<_>>(),
        );
        let left = numbers(&before.iter().filter(gone).copied().collect::<Vec<_>>());
        let ring = client_ring(&completion.ring);
        self.ring = ring;
        for client in self.listeners(Model::V1) {
            let (members, joined, left) =
                (Arc::clone(&members), Arc::clone(&joined), Arc::clone(&left));
            out.notify(
                client,
                Event::NodeListNotification {
                    ring,
                    members,
                    joined,
                    left,
                },
            );
        }
        if self.kind == QuorumType::Free {
            self.announce(&self.free(), out);
        }
    }

    /// Notifies clients of an announcement by the provider.
    pub(crate) fn announce(&self, announcement: &Announcement, out: &mut Outbox) {
        for model in [Model::V1, Model::V0] {
            for client in self.listeners(model) {
                out.notify(client, event(model, announcement));
            }
        }
    }

    /// Handles a client's request. `announcement`: the current state of quorum. A client that is not connected gets no
    /// reply.
    pub(crate) fn handle_request(
        &mut self,
        client: ClientId,
        request: Request,
        announcement: &Announcement,
        out: &mut Outbox,
    ) {
        let (kind, latest) = (self.kind, (self.ring, numbers(&self.members)));
        let Some(connection) = self.clients.get_mut(&client) else {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to quorum"
            );
            return;
        };
        let reply = match request {
            Request::GetQuorate => Reply::GetQuorate {
                quorate: announcement.quorate,
            },
            Request::TrackStart { flags } => {
                let known = connection.listens;
                connection.listens |= flags.wants_changes();
                let model = connection.model;
                tell_current(client, model, flags, latest, announcement, out);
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
    pub(crate) fn free(&self) -> Announcement {
        Announcement {
            quorate: !self.members.is_empty(),
            ring: self.ring,
            members: numbers(&self.members),
        }
    }

    fn listeners(&self, model: Model) -> impl Iterator<Item = ClientId> {
        let those = move |(client, connection): (&ClientId, &Connection)| {
            (connection.listens && connection.model == model).then_some(*client)
        };
        self.clients.iter().filter_map(those)
    }
}

fn numbers(members: &[Member]) -> Arc<[u32]> {
    members.iter().map(|member| member.node.get()).collect()
}

/// Sends a client the events that tracking clients have received last: the members of the latest configuration, and the
/// view that has quorum.
fn tell_current(
    client: ClientId,
    model: Model,
    flags: TrackFlags,
    (ring, members): (RingId, Arc<[u32]>),
    announcement: &Announcement,
    out: &mut Outbox,
) {
    if !flags.wants_current() {
        return;
    }
    if model == Model::V1 {
        let none: Arc<[u32]> = [].into();
        let (joined, left) = (Arc::clone(&none), none);
        out.notify(
            client,
            Event::NodeListNotification {
                ring,
                members,
                joined,
                left,
            },
        );
    }
    out.notify(client, event(model, announcement));
}

fn event(model: Model, announcement: &Announcement) -> Event {
    let (quorate, members) = (announcement.quorate, Arc::clone(&announcement.members));
    match model {
        Model::V0 => Event::Notification {
            quorate,
            ring_seq: announcement.ring.seq,
            members,
        },
        Model::V1 => Event::QuorumNotification {
            quorate,
            ring: announcement.ring,
            members,
        },
    }
}
