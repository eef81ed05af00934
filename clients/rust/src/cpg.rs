//! Closed process groups: processes join named groups and send messages to them. All members
//! receive the same messages and membership changes in the same order.
//!
//! # Example
//!
#![cfg_attr(feature = "async", doc = "```no_run")]
#![cfg_attr(feature = "async", doc = include_str!("../examples/cpg.rs"))]
#![cfg_attr(feature = "async", doc = "```")]

mod dialogues;
mod reassembly;

use bytes::Bytes;
use ipc::{
    client::{Sent, Urgency},
    message::{self, CsError, Encode, MessageError, Service, Sink, cpg::Request},
};

use crate::{
    Error, Guarantee,
    dialogue::{Answer, Ask, Protocol, done},
    service::{calls, clients},
};
use dialogues::{Attempts, Fragments, Iterate};
use reassembly::Reassembly;

pub use ipc::message::{
    RingId,
    cpg::{
        ATOMIC_MESSAGE_BYTES_MAX, Address, GroupName, IterationKind, JOIN_INITIAL_TOTEM_CONF,
        MEMBERS_MAX, Reason,
    },
};

/// Events of a group. All members receive them in the same order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A message to the group. Members also receive their own messages.
    Deliver {
        /// Name of the group.
        group: GroupName,
        /// Node of the sender.
        nodeid: u32,
        /// Process id of the sender.
        pid: u32,
        /// The complete payload, also if it was sent in fragments.
        message: Bytes,
    },
    /// Processes have joined or left the group.
    ConfigurationChange {
        /// Name of the group.
        group: GroupName,
        /// All current members, ascending. At most [`MEMBERS_MAX`] are listed.
        members: Vec<Address>,
        /// Processes that have joined.
        joined: Vec<Address>,
        /// Processes that have left, with the reason.
        left: Vec<Address>,
    },
    /// Nodes have joined or left the ring. The resulting changes of the group come before it.
    /// Clients in no group receive it, too.
    TotemConfigurationChange {
        /// Id of the ring.
        ring: RingId,
        /// Nodes of the ring, ascending. At most 128 are listed.
        members: Vec<u32>,
    },
}

clients! {
    Cpg, "cpg", Event,
    /// A connection to the cpg service. It can be in one group at a time.
}

calls! {
    /// Joins a group with the id of this process. The join is reported as a configuration change.
    /// All messages that are ordered after it are delivered as events.
    ///
    /// # Errors
    /// [`CsError::Exist`]: this process is already in the group, or this client is in a group. To join several groups,
    /// use several clients. [`CsError::NoResources`]: this node's processes have 16,384 memberships,
    /// or the group has 64 members and the user has neither the right `manage` nor pacemaker's group.
    fn join(group: GroupName) -> () = join(group, 0);

    /// As [`Self::join`], with flags. [`JOIN_INITIAL_TOTEM_CONF`] requests an event with the
    /// current ring.
    ///
    /// # Errors
    /// As [`Self::join`].
    fn join_with(group: GroupName, flags: u32) -> () = join(group, flags);

    /// Leaves the group of this client. The last event of the group is the configuration change for
    /// this leave.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: this client is in no group.
    fn leave(group: GroupName) -> () = leave(group);

    /// The members of any group, at most 384; empty if the group does not exist. This snapshot is
    /// not ordered relative to messages, so members should use the events instead.
    fn membership_get(group: GroupName) -> Vec<Address> = membership_get(group);

    /// The id of the local node.
    fn local_get() -> u32 = local_get();

    /// A snapshot of all groups or of their members. `group` is used only with
    /// [`IterationKind::OneGroup`].
    ///
    /// # Errors
    /// [`CsError::NoResources`] or [`CsError::NoMemory`]: too many iterations are open; try again
    /// later.
    fn iterate(kind: IterationKind, group: Option<GroupName>) -> Vec<(GroupName, Address)>
        = Iterate::new(kind, group);
}

impl Client {
    /// Sends a message to the group, and waits while flow control blocks it. It must be smaller than
    /// 4 GiB. A user with neither the right `manage` nor pacemaker's group may send 64 MiB.
    ///
    /// Success means that the message is queued for the daemon. It has been sequenced once it comes
    /// back as an event. If the connection ends before that, the result is unknown. Without a group,
    /// the message is dropped silently.
    ///
    /// A message above [`ATOMIC_MESSAGE_BYTES_MAX`] is sent in fragments, which the receivers
    /// reassemble. The call then waits until the ring has delivered it, and starts again if a process
    /// joins the group meanwhile. To read events between the attempts, use [`Self::multicast_once`].
    ///
    /// # Errors
    /// [`Error::Disconnected`]. With the other errors, no member receives the message:
    /// [`Error::TooBig`] from 4 GiB on; [`CsError::TooBig`] above the user's limit;
    /// [`CsError::NotExist`] or [`CsError::Access`] for fragments without a group or the right.
    pub fn multicast(&self, guarantee: Guarantee, message: &[u8]) -> Result<(), Error> {
        self.send(guarantee, message, Attempts::UntilDelivered)
    }

    /// As [`Self::multicast`], but makes only one attempt at a message in fragments.
    ///
    /// # Errors
    /// As [`Self::multicast`]. After two more, no member receives the message: read events, then
    /// send it again. [`CsError::Interrupt`]: a process has joined meanwhile.
    /// [`CsError::TryAgain`]: the daemon is busy, or this client is far behind with its events.
    pub fn multicast_once(&self, guarantee: Guarantee, message: &[u8]) -> Result<(), Error> {
        self.send(guarantee, message, Attempts::One)
    }

    fn send(&self, guarantee: Guarantee, message: &[u8], attempts: Attempts) -> Result<(), Error> {
        if message.len() > ATOMIC_MESSAGE_BYTES_MAX {
            let fragments = Fragments::new(guarantee, Bytes::copy_from_slice(message), attempts)?;
            return self.core.converse(fragments);
        }
        self.core
            .send(&Multicast { guarantee, message }, Urgency::Multicast)
    }

    /// As [`Self::multicast`], but never waits and never uses fragments.
    ///
    /// # Errors
    /// [`Error::WouldBlock`]: nothing was sent; read events, then try again. [`Error::TooBig`].
    /// [`Error::Disconnected`].
    pub fn try_multicast(&self, guarantee: Guarantee, message: &[u8]) -> Result<(), Error> {
        let bytes = message.len();
        let max = ATOMIC_MESSAGE_BYTES_MAX;
        if bytes > max {
            return Err(Error::TooBig { bytes, max });
        }
        match self
            .core
            .try_send(&Multicast { guarantee, message }, Urgency::Multicast)?
        {
            Sent::Yes => Ok(()),
            Sent::NotNow => Err(Error::WouldBlock),
        }
    }

    /// Closes the connection. The other members see that this process has left, as they do if the
    /// client is dropped.
    ///
    /// # Errors
    /// The connection had already ended.
    pub fn finalize(self) -> Result<(), Error> {
        self.core.converse(finalize())
    }
}

#[cfg(feature = "async")]
impl AsyncClient {
    /// Sends a message to the group, and waits while flow control blocks it. It must be smaller than
    /// 4 GiB. A user with neither the right `manage` nor pacemaker's group may send 64 MiB.
    ///
    /// Success means that the message is queued for the daemon. It has been sequenced once it comes
    /// back as an event. If the connection ends before that, the result is unknown. Without a group,
    /// the message is dropped silently.
    ///
    /// A message above [`ATOMIC_MESSAGE_BYTES_MAX`] is sent in fragments, which the receivers
    /// reassemble. The call then waits until the ring has delivered it, and starts again if a process
    /// joins the group meanwhile. If the future is dropped, the message may still be sent.
    ///
    /// # Errors
    /// As [`Client::multicast`].
    pub async fn multicast(
        &self,
        guarantee: Guarantee,
        message: impl Into<Bytes>,
    ) -> Result<(), Error> {
        self.send(guarantee, message.into(), Attempts::UntilDelivered)
            .await
    }

    /// As [`Self::multicast`], but makes only one attempt at a message in fragments.
    ///
    /// # Errors
    /// As [`Client::multicast_once`].
    pub async fn multicast_once(
        &self,
        guarantee: Guarantee,
        message: impl Into<Bytes>,
    ) -> Result<(), Error> {
        self.send(guarantee, message.into(), Attempts::One).await
    }

    async fn send(
        &self,
        guarantee: Guarantee,
        message: Bytes,
        attempts: Attempts,
    ) -> Result<(), Error> {
        if message.len() > ATOMIC_MESSAGE_BYTES_MAX {
            let fragments = Fragments::new(guarantee, message, attempts)?;
            return crate::asynchronous::converse(&self.core, fragments).await;
        }
        let request = Multicast {
            guarantee,
            message: &message,
        };
        crate::asynchronous::send(&self.core, &request, Urgency::Multicast).await
    }

    /// Closes the connection for all clones of this client. The other members see that this process
    /// has left, as they do if all clones and their [`Events`] are dropped.
    ///
    /// # Errors
    /// The connection had already ended.
    pub async fn finalize(self) -> Result<(), Error> {
        crate::asynchronous::converse(&self.core, finalize()).await
    }
}

/// The message types of the cpg service.
#[derive(Debug)]
pub(crate) enum Cpg {}

impl Protocol for Cpg {
    const SERVICE: Service = Service::Cpg;
    type Request = Request;
    type Reply = message::cpg::Reply;
    type Event = Event;
    type DecoderState = Reassembly;

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Self::Reply>, MessageError> {
        Ok(match message::Reply::decode(request, bytes)? {
            message::Reply::Cpg(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event(memory: &mut Reassembly, bytes: Bytes) -> Result<Option<Event>, MessageError> {
        match message::Event::decode(Service::Cpg, bytes)? {
            message::Event::Cpg(event) => Ok(memory.handle(event)),
            _ => Ok(None),
        }
    }
}

fn join(group: GroupName, flags: u32) -> Ask<Cpg, ()> {
    let request = Request::Join {
        group: Some(group),
        pid: std::process::id(),
        flags,
    };
    Ask::new(request, |reply| match reply {
        message::cpg::Reply::Join(code) => done(code),
        _ => None,
    })
}

fn leave(group: GroupName) -> Ask<Cpg, ()> {
    Ask::new(
        Request::Leave {
            group: Some(group),
            pid: std::process::id(),
        },
        |reply| match reply {
            // The join is not delivered yet, so the leave must be repeated.
            message::cpg::Reply::Leave(CsError::Busy) => done(CsError::TryAgain),
            message::cpg::Reply::Leave(code) => done(code),
            _ => None,
        },
    )
}

fn membership_get(group: GroupName) -> Ask<Cpg, Vec<Address>> {
    Ask::new(
        Request::MembershipGet { group: Some(group) },
        |reply| match reply {
            message::cpg::Reply::MembershipGet(members) => Some(Ok(members)),
            _ => None,
        },
    )
}

fn local_get() -> Ask<Cpg, u32> {
    Ask::new(Request::LocalGet, |reply| match reply {
        message::cpg::Reply::LocalGet { nodeid } => Some(Ok(nodeid)),
        _ => None,
    })
}

fn finalize() -> Ask<Cpg, ()> {
    Ask::new(Request::Finalize, |reply| match reply {
        message::cpg::Reply::Finalize(code) => done(code),
        _ => None,
    })
}

/// A multicast request that borrows its payload, to avoid a copy.
struct Multicast<'a> {
    guarantee: Guarantee,
    message: &'a [u8],
}

impl Encode for Multicast<'_> {
    fn encoded_bytes(&self) -> usize {
        Request::multicast_bytes(self.message)
    }

    fn encode(&self, sink: &mut impl Sink) {
        Request::put_multicast(self.guarantee as u32, self.message, sink);
    }
}
