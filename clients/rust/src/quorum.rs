//! Quorum: whether this partition of the cluster may act.
//!
//! # Example
//!
#![cfg_attr(feature = "async", doc = "```no_run")]
#![cfg_attr(feature = "async", doc = include_str!("../examples/quorum.rs"))]
#![cfg_attr(feature = "async", doc = "```")]

use std::sync::Arc;

use bytes::Bytes;
use ipc::message::{
    self, CsError, MessageError, Service,
    quorum::{Reply, Request},
};

use crate::{
    Error,
    dialogue::{Answer, Ask, Dialogue, Protocol, Step, done, step},
    service::{calls, clients},
};

pub use ipc::message::{
    RingId,
    quorum::{QuorumType, TrackFlags},
};

/// Events delivered while tracking.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// Sent when quorum or the members change. Also sent once at the start, if the flags request
    /// the current state.
    Quorum {
        /// Whether this partition has quorum.
        quorate: bool,
        /// Id of the ring.
        ring: RingId,
        /// Nodes of the ring, ascending.
        members: Arc<[u32]>,
    },
    /// The members have changed. [`Event::Quorum`] follows with the result for quorum. A node that
    /// has restarted, or was in another ring meanwhile, is in both `joined` and `left`. In the
    /// current state at the start, both are empty.
    NodeList {
        /// Id of the ring.
        ring: RingId,
        /// Nodes of the ring, ascending.
        members: Arc<[u32]>,
        /// Nodes that were not in the previous ring.
        joined: Arc<[u32]>,
        /// Nodes of the previous ring that are not in this one.
        left: Arc<[u32]>,
    },
}

clients! {
    Quorum, "quorum", Event,
    /// A connection to the quorum service.
}

calls! {
    /// Whether this partition has quorum now. The answer can be outdated at once; use tracking to
    /// be notified of changes.
    fn quorate() -> bool = Ask::new(Request::GetQuorate, |reply| match reply {
        Reply::GetQuorate { quorate } => Some(Ok(quorate)),
        _ => None,
    });

    /// The type of the quorum provider. Without a provider, every node is quorate from its first
    /// ring on.
    fn provider() -> QuorumType = Ask::new(Request::GetType, |reply| match reply {
        Reply::GetType(kind) => Some(Ok(kind)),
        _ => None,
    });

    /// Subscribes to quorum and membership events. `flags` select the current state, all changes,
    /// or both.
    ///
    /// # Errors
    /// [`CsError::Exist`]: this client is already tracking. The current state is still sent, if `flags` request it.
    fn track_start(flags: TrackFlags) -> () = TrackStart::new(flags);

    /// Stops the events.
    fn track_stop() -> () = Ask::new(Request::TrackStop, |reply| match reply {
        Reply::TrackStop(code) => done(code),
        _ => None,
    });
}

/// The message types of the quorum service.
#[derive(Debug)]
pub(crate) enum Quorum {}

impl Protocol for Quorum {
    const SERVICE: Service = Service::Quorum;
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type DecoderState = ();

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Reply>, MessageError> {
        Ok(match message::Reply::decode_quorum(request, bytes)? {
            message::Reply::Quorum(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event((): &mut (), bytes: Bytes) -> Result<Option<Event>, MessageError> {
        use message::quorum::Event as Told;
        let message::Event::Quorum(event) = message::Event::decode(Service::Quorum, bytes)? else {
            return Ok(None);
        };
        Ok(match event {
            Told::QuorumNotification {
                quorate,
                ring,
                members,
            } => Some(Event::Quorum {
                quorate,
                ring,
                members,
            }),
            Told::NodeListNotification {
                ring,
                members,
                joined,
                left,
            } => Some(Event::NodeList {
                ring,
                members,
                joined,
                left,
            }),
            // An event of model 0, which this client does not request.
            Told::Notification { .. } => None,
        })
    }
}

/// Dialogue that selects the model, then starts tracking. The model determines the kind of events,
/// so it comes first.
struct TrackStart {
    flags: TrackFlags,
    request: Request,
}

impl TrackStart {
    fn new(flags: TrackFlags) -> Self {
        Self {
            flags,
            request: Request::ModelGetType { model: MODEL },
        }
    }
}

impl Dialogue<Quorum> for TrackStart {
    type Output = ();

    fn request(&self) -> &Request {
        &self.request
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<()>, Error> {
        step(reply.and_then(|reply| match reply {
            Reply::ModelGetType(kind) => {
                kind?;
                self.request = Request::TrackStart { flags: self.flags };
                Ok(Step::Again)
            }
            Reply::TrackStart(CsError::Ok) => Ok(Step::Done(())),
            Reply::TrackStart(code) => Err(code),
            _ => Err(CsError::Library),
        }))
    }
}

/// The model whose events contain the ring id.
const MODEL: u32 = 1;
