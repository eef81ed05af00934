//! A client's payload as the ring has delivered it. A long one is in pieces, which are only joined
//! in the memory of each listener.

use std::sync::Arc;

use bytes::Bytes;
use ipc::message::{
    Event as AnyEvent,
    cpg::{Event, LongEvent},
};

/// The pieces. Events for all listeners share them.
#[derive(Debug)]
pub(super) struct Payload {
    first: Bytes,
    rest: Option<Arc<[Bytes]>>,
    len: usize,
}

impl Payload {
    pub(super) fn new(first: Bytes, rest: Vec<Bytes>) -> Self {
        let len = first.len() + rest.iter().map(Bytes::len).sum::<usize>();
        Self {
            first,
            rest: (!rest.is_empty()).then(|| rest.into()),
            len,
        }
    }

    /// Bytes of all pieces.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The first piece. An event that is made of it must be [completed](Self::complete).
    pub(super) fn first(&self) -> Bytes {
        self.first.clone()
    }

    /// Adds the other pieces to an event that has the first one.
    pub(super) fn complete(&self, event: Event) -> AnyEvent {
        match &self.rest {
            None => event.into(),
            Some(rest) => AnyEvent::CpgLong(Box::new(LongEvent {
                event,
                rest: Arc::clone(rest),
            })),
        }
    }
}
