//! Calls that need several requests.

use bytes::Bytes;
use ipc::{
    client::Urgency,
    message::{
        CsError,
        cpg::{
            ATOMIC_MESSAGE_BYTES_MAX, Address, Fragment, GroupName, IterationKind, Reply, Request,
        },
    },
};

use super::Cpg;
use crate::{
    Error, Guarantee,
    dialogue::{Dialogue, Step, step},
};

/// Reads a whole iteration into a list.
pub(super) struct Iterate {
    request: Request,
    entries: Vec<(GroupName, Address)>,
    outcome: Result<(), CsError>,
}

impl Iterate {
    pub(super) fn new(kind: IterationKind, group: Option<GroupName>) -> Self {
        let group = group.or_else(|| GroupName::new(b""));
        let request = Request::IterationInitialize {
            group,
            kind: Some(kind),
        };
        Self {
            request,
            entries: Vec::new(),
            outcome: Ok(()),
        }
    }
}

impl Dialogue<Cpg> for Iterate {
    type Output = Vec<(GroupName, Address)>;

    fn request(&self) -> &Request {
        &self.request
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<Self::Output>, Error> {
        step(reply.and_then(|reply| {
            match (&self.request, reply) {
                (Request::IterationInitialize { .. }, Reply::IterationInitialize(handle)) => {
                    self.request = Request::IterationNext { handle: handle? };
                    Ok(Step::Again)
                }
                (Request::IterationNext { .. }, Reply::IterationNext(Ok(entry))) => {
                    self.entries.push(entry);
                    Ok(Step::Again)
                }
                (&Request::IterationNext { handle }, Reply::IterationNext(Err(code))) => {
                    self.outcome = if code == CsError::NoSections {
                        Ok(())
                    } else {
                        Err(code)
                    };
                    self.request = Request::IterationFinalize { handle };
                    Ok(Step::Again)
                }
                (Request::IterationFinalize { .. }, Reply::IterationFinalize(_)) => self
                    .outcome
                    .map(|()| Step::Done(std::mem::take(&mut self.entries))),
                _ => Err(CsError::Library),
            }
        }))
    }
}

/// How often a large message is started.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Attempts {
    One,
    UntilDelivered,
}

/// Sends a large message in fragments.
pub(super) struct Fragments {
    attempts: Attempts,
    guarantee: Guarantee,
    message: Bytes,
    message_bytes: u32,
    /// Offset of the current fragment in the message.
    start: usize,
    request: Request,
}

impl Fragments {
    /// For messages larger than [`ATOMIC_MESSAGE_BYTES_MAX`].
    pub(super) fn new(
        guarantee: Guarantee,
        message: Bytes,
        attempts: Attempts,
    ) -> Result<Self, Error> {
        let too_big = |_| Error::TooBig {
            bytes: message.len(),
            max: u32::MAX as usize,
        };
        let message_bytes = u32::try_from(message.len()).map_err(too_big)?;
        let request = fragment(guarantee, &message, message_bytes, 0);
        Ok(Self {
            attempts,
            guarantee,
            message,
            message_bytes,
            start: 0,
            request,
        })
    }

    fn go_to(&mut self, start: usize) {
        self.start = start;
        self.request = fragment(self.guarantee, &self.message, self.message_bytes, start);
    }
}

impl Dialogue<Cpg> for Fragments {
    type Output = ();

    fn request(&self) -> &Request {
        &self.request
    }

    fn urgency(&self) -> Urgency {
        Urgency::Multicast
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<()>, Error> {
        let code = match reply {
            Ok(Reply::PartialMulticast(code)) | Err(code) => code,
            Ok(_) => CsError::Library,
        };
        match code {
            CsError::Ok => {
                let next = self.start + ATOMIC_MESSAGE_BYTES_MAX;
                if next >= self.message.len() {
                    return Ok(Step::Done(()));
                }
                self.go_to(next);
                Ok(Step::Again)
            }
            // The membership has changed, so receivers drop the fragments. Start again with the
            // first.
            CsError::Interrupt if self.attempts == Attempts::UntilDelivered => {
                self.go_to(0);
                Ok(Step::Again)
            }
            // The daemon may be waiting for this client to read.
            CsError::TryAgain if self.attempts == Attempts::One && self.start == 0 => {
                Err(code.into())
            }
            code => step(Err(code)),
        }
    }
}

fn fragment(guarantee: Guarantee, message: &Bytes, message_bytes: u32, start: usize) -> Request {
    let end = message.len().min(start + ATOMIC_MESSAGE_BYTES_MAX);
    let kind = match start {
        0 => Fragment::First,
        _ if end == message.len() => Fragment::Last,
        _ => Fragment::Continued,
    };
    Request::PartialMulticast {
        guarantee: guarantee as u32,
        message_bytes,
        kind: Some(kind),
        fragment: message.slice(start..end),
    }
}
