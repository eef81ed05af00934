//! Extended virtual synchrony, a service closer to the ring than cpg. It offers messages to groups
//! without membership. It also reports every configuration of the ring, transitional and regular,
//! in order with the messages.
//!
//! A group is only an address here: a join is local to this client and is not announced.
//! Configurations list nodes, not processes.
//!
//! # Example
//!
//! ```no_run
#![doc = include_str!("../examples/evs.rs")]
//! ```

use bytes::Bytes;
use ipc::{
    client::Urgency,
    message::{
        self, CsError, MessageError, Service,
        evs::{Reply, Request},
    },
};

use crate::{
    Error, Guarantee,
    dialogue::{Answer, Ask, Dialogue, Protocol, Step, done},
    service::{calls, clients},
};

pub use ipc::message::{
    RingId,
    evs::{
        CALL_GROUPS_MAX, Configuration, ConfigurationKind, Event, Group, MEMBERS_MAX,
        PAYLOAD_BYTES_MAX,
    },
};

clients! {
    Evs, "evs", Event,
    /// A connection to the evs service. Its first event is the current configuration of the ring.
    /// corosync 3 has no such service.
}

/// The local node and the members of its latest configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Membership {
    /// Id of the local node.
    pub local: u32,
    /// Nodes of the configuration, ascending.
    pub members: Vec<u32>,
}

calls! {
    /// Joins groups: messages to them are then delivered as events. A message comes once, even if
    /// it names several joined groups. A group that is joined twice must be left twice.
    ///
    /// # Errors
    /// [`CsError::TooManyGroups`]: more than [`CALL_GROUPS_MAX`] in one call, or more than 1,024
    /// joins of this client. None of the groups was joined.
    fn join(groups: &[Group]) -> ()
        = Ask::new(Request::Join { groups: groups.to_vec() }, |reply| match reply {
            Reply::Join(code) => done(code),
            _ => None,
        });

    /// Leaves groups: messages to them are no longer delivered.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: one of the groups was not joined. The groups before it in the list were left.
    fn leave(groups: &[Group]) -> ()
        = Ask::new(Request::Leave { groups: groups.to_vec() }, |reply| match reply {
            Reply::Leave(code) => done(code),
            _ => None,
        });

    /// Sends a message to all groups that this client has joined. Waits until the daemon has
    /// accepted it. At most [`PAYLOAD_BYTES_MAX`] bytes. Without a joined group, the call succeeds,
    /// and the message is dropped.
    ///
    /// # Errors
    /// [`Error::TooBig`]: nothing was sent. [`Error::Disconnected`]: the result is unknown.
    fn multicast(guarantee: Guarantee, message: impl Into<Bytes> + Send) -> ()
        = Multicast::new(Request::MulticastJoined {
            guarantee: guarantee as u32,
            message: message.into(),
        })?;

    /// Sends a message to these groups, joined or not. Waits until the daemon has accepted it. At
    /// most [`PAYLOAD_BYTES_MAX`] bytes. Without any group, the call succeeds, and the message is
    /// dropped.
    ///
    /// # Errors
    /// As [`Self::multicast`]. [`CsError::TooManyGroups`]: more than [`CALL_GROUPS_MAX`]; nothing
    /// was sent.
    fn multicast_to(groups: &[Group], guarantee: Guarantee, message: impl Into<Bytes> + Send) -> ()
        = Multicast::new(Request::MulticastGroups {
            guarantee: guarantee as u32,
            groups: groups.to_vec(),
            message: message.into(),
        })?;

    /// The nodes of the latest configuration, transitional or regular. There are none before the
    /// first ring. This snapshot is not ordered relative to messages; use the events if the order
    /// matters.
    fn membership() -> Membership = Ask::new(Request::MembershipGet, |reply| match reply {
        Reply::MembershipGet { local, members } => Some(Ok(Membership { local, members })),
        _ => None,
    });
}

/// The message types of the evs service.
#[derive(Debug)]
pub(crate) enum Evs {}

impl Protocol for Evs {
    const SERVICE: Service = Service::Evs;
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type DecoderState = ();

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Reply>, MessageError> {
        Ok(match message::Reply::decode_evs(request, bytes)? {
            message::Reply::Evs(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event((): &mut (), bytes: Bytes) -> Result<Option<Event>, MessageError> {
        match message::Event::decode(Service::Evs, bytes)? {
            message::Event::Evs(event) => Ok(Some(event)),
            _ => Ok(None),
        }
    }
}

/// An [`Ask`] to which the flow control for multicasts applies.
struct Multicast(Ask<Evs, ()>);

impl Multicast {
    fn new(request: Request) -> Result<Self, Error> {
        let bytes = match &request {
            Request::MulticastJoined { message, .. } | Request::MulticastGroups { message, .. } => {
                message.len()
            }
            _ => 0,
        };
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(Error::TooBig {
                bytes,
                max: PAYLOAD_BYTES_MAX,
            });
        }
        Ok(Self(Ask::new(request, sent)))
    }
}

impl Dialogue<Evs> for Multicast {
    type Output = ();

    fn request(&self) -> &Request {
        self.0.request()
    }

    fn urgency(&self) -> Urgency {
        Urgency::Multicast
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<()>, Error> {
        self.0.handle_reply(reply)
    }
}

fn sent(reply: Reply) -> Answer<()> {
    match reply {
        Reply::MulticastJoined(code) | Reply::MulticastGroups(code) => done(code),
        _ => None,
    }
}
