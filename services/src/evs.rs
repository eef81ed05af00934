//! Extended virtual synchrony for clients: they receive messages and configurations in the order of
//! the ring.
//!
//! A client joins groups, which are only keys. A join is local to the node and is not announced to
//! other nodes or clients. A message names one or more groups. Each client that has joined at least
//! one of them receives it once. Configurations list nodes, not processes, and every client
//! receives them.
//!
//! The nodes share no state here, so there is nothing to synchronise when a ring forms. Messages
//! and configurations therefore do not wait for the sync, as those of cpg do: they are passed on
//! immediately. Between a regular and a transitional configuration, a client receives the messages
//! that all members of the ring have received or will receive. Between a transitional configuration
//! and the next regular one, it receives the last messages of the old ring that its remaining
//! members must still deliver. New messages are sequenced only after the sync, like those of all
//! clients. Until then, a multicast returns `CS_ERR_TRY_AGAIN`.
//!
//! Behaviour towards clients is that of corosync 1.4 (evs_overview(8) of its manual, and the pages
//! it names), with these differences:
//!
//! - Safe messages are delivered as safe messages.
//! - A configuration contains its kind and its ring id.
//! - An unknown guarantee is refused, and a connection has at most 1024 joins.

#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod message;
mod subscriptions;

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    evs::{
        CALL_GROUPS_MAX, Configuration, ConfigurationKind, Event, Group, PAYLOAD_BYTES_MAX, Reply,
        Request,
    },
};
use protocol::{
    Member, NodeId, RingId,
    ring::{Class, Guarantee},
};
use tracing::trace;

use self::subscriptions::Subscriptions;
use crate::{
    event::client_ring,
    node::{
        effect::DisconnectCause,
        outbox::{OrderedMessage, Outbox, RingNeed},
    },
};

/// Largest ordered message in bytes: the largest payload with the largest number of groups. The
/// ring's `message_bytes_max` must not be lower.
pub(crate) const MESSAGE_BYTES_MAX: usize =
    message::HEAD_BYTES + Subscriptions::ENTRIES_MAX * Group::BYTES + PAYLOAD_BYTES_MAX;

/// The evs service of one node.
#[derive(Debug)]
pub(crate) struct Evs {
    node: NodeId,
    subscriptions: Subscriptions,
    /// Members of the latest configuration, with their incarnations: a node that has restarted is a
    /// new member.
    members: Vec<Member>,
    /// The latest configuration, as clients receive it.
    latest: Option<Configuration>,
}

/// Which part of the ring's queue a request needs.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    if request.is_multicast() {
        RingNeed::Multicast
    } else {
        RingNeed::Nothing
    }
}

impl Evs {
    /// A service without clients and without a configuration.
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            subscriptions: Subscriptions::default(),
            members: Vec::new(),
            latest: None,
        }
    }

    /// Adds a client that has connected. Its first event is the latest configuration.
    pub(crate) fn connect(&mut self, client: ClientId, out: &mut Outbox) {
        self.subscriptions.insert(client);
        if let Some(configuration) = &self.latest {
            out.notify(client, Event::Configuration(configuration.clone()));
        }
    }

    /// Removes a client whose connection is gone. Messages that it sent before are still delivered.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.subscriptions.remove(client);
    }

    /// Disconnects all clients, because the node stops.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        for client in std::mem::take(&mut self.subscriptions).clients() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// Handles a client's request. A request of a client that is not connected to evs is dropped
    /// without a reply.
    pub(crate) fn handle_request(&mut self, client: ClientId, request: Request, out: &mut Outbox) {
        if !self.subscriptions.contains(client) {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to evs"
            );
            return;
        }
        let has_reply = request.has_reply();
        let reply = match request {
            Request::Join { groups } => Reply::Join(self.join(client, &groups)),
            Request::Leave { groups } => Reply::Leave(self.subscriptions.leave(client, &groups)),
            Request::StreamCheck => Reply::StreamCheck(CsError::Ok),
            Request::MulticastJoined { guarantee, message }
            | Request::StreamJoined { guarantee, message } => {
                let groups = self.subscriptions.groups(client);
                Reply::MulticastJoined(multicast(client, guarantee, groups, message, out))
            }
            Request::MulticastGroups { groups, .. } | Request::StreamGroups { groups, .. }
                if groups.len() > CALL_GROUPS_MAX =>
            {
                Reply::MulticastGroups(CsError::TooManyGroups)
            }
            Request::MulticastGroups {
                guarantee,
                mut groups,
                message,
            }
            | Request::StreamGroups {
                guarantee,
                mut groups,
                message,
            } => {
                groups.sort_unstable();
                groups.dedup();
                Reply::MulticastGroups(multicast(client, guarantee, groups, message, out))
            }
            Request::MembershipGet => Reply::MembershipGet {
                local: self.node.get(),
                members: self
                    .latest
                    .as_ref()
                    .map(|latest| latest.members.clone())
                    .unwrap_or_default(),
            },
        };
        if has_reply {
            out.reply(client, AnyReply::Evs(reply));
        }
    }

    /// Handles an evs message that the ring has delivered. `false`: the message was dropped.
    pub(crate) fn handle_message(
        &mut self,
        sender: NodeId,
        message: &Bytes,
        out: &mut Outbox,
    ) -> bool {
        let decoded = message::decode(message);
        let Ok((groups, payload)) =
            decoded.inspect_err(|error| trace!(node = %sender, %error, "dropped"))
        else {
            return false;
        };
        self.subscriptions.each_listener(groups, |client| {
            out.notify(
                client,
                Event::Deliver {
                    nodeid: sender.get(),
                    message: payload.clone(),
                },
            );
        });
        true
    }

    /// Sends the transitional configuration to all clients: the ring `old` ends, and `members`
    /// continue together.
    pub(crate) fn handle_transitional(
        &mut self,
        old: RingId,
        members: &[Member],
        out: &mut Outbox,
    ) {
        let left = without(&self.members, members);
        self.tell(
            ConfigurationKind::Transitional,
            old,
            members,
            left,
            Vec::new(),
            out,
        );
    }

    /// Sends the regular configuration of a new ring to all clients.
    pub(crate) fn handle_regular(&mut self, ring: RingId, members: &[Member], out: &mut Outbox) {
        let joined = without(members, &self.members);
        self.tell(
            ConfigurationKind::Regular,
            ring,
            members,
            Vec::new(),
            joined,
            out,
        );
    }

    /// Sends a configuration to all clients, and keeps it for those that connect later.
    fn tell(
        &mut self,
        kind: ConfigurationKind,
        ring: RingId,
        members: &[Member],
        left: Vec<u32>,
        joined: Vec<u32>,
        out: &mut Outbox,
    ) {
        self.members = members.to_vec();
        let configuration = Configuration {
            kind,
            ring: client_ring(&ring),
            members: without(members, &[]),
            left,
            joined,
        };
        for client in self.subscriptions.clients() {
            out.notify(client, Event::Configuration(configuration.clone()));
        }
        self.latest = Some(configuration);
    }

    fn join(&mut self, client: ClientId, groups: &[Group]) -> CsError {
        if groups.len() > CALL_GROUPS_MAX {
            return CsError::TooManyGroups;
        }
        self.subscriptions.join(client, groups)
    }
}

/// Sends a message. `groups` must be sorted and without duplicates. A message without groups is not
/// sent, because no client would receive it.
fn multicast(
    client: ClientId,
    guarantee: u32,
    groups: Vec<Group>,
    body: Bytes,
    out: &mut Outbox,
) -> CsError {
    let guarantee = match guarantee {
        // Unordered and fifo messages are sent as agreed.
        0..=2 => Guarantee::Agreed,
        3 => Guarantee::Safe,
        _ => return CsError::InvalidParam,
    };
    if body.len() > PAYLOAD_BYTES_MAX {
        return CsError::TooBig;
    }
    if !groups.is_empty() {
        let head = message::encode_head(&groups);
        out.send(OrderedMessage {
            origin: Some(client),
            body,
            ..OrderedMessage::own(Class::Client, guarantee, head)
        });
    }
    CsError::Ok
}

/// Node ids of the members that are not in `others`.
fn without(members: &[Member], others: &[Member]) -> Vec<u32> {
    members
        .iter()
        .filter(|member| !others.contains(member))
        .map(|member| member.node.get())
        .collect()
}

#[cfg(test)]
mod tests;
