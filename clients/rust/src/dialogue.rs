//! The requests and replies of a call, independent of how they are awaited.
//!
//! A [`Dialogue`] is one call: it determines the next request and evaluates the reply. Threads and
//! tasks run the same dialogues.

use bytes::Bytes;
use ipc::{
    client::Urgency,
    message::{CsError, Encode, MessageError, Service},
};

use crate::Error;

/// The message types of a service, and how to decode them.
pub(crate) trait Protocol: Send + Sync + 'static {
    const SERVICE: Service;
    type Request: Encode + Send;
    type Reply;
    type Event: Send;
    /// State that decoding needs between events, such as incomplete messages.
    type DecoderState: std::fmt::Debug + Default + Send;

    /// Decodes a reply. The inner error is the code of a general refusal, which is not a reply of
    /// the service itself. `None`: it is a reply of another service.
    fn decode_reply(
        request: &Self::Request,
        bytes: Bytes,
    ) -> Result<Answer<Self::Reply>, MessageError>;

    /// Decodes an event. `None`: it is a part of a message that is not complete yet.
    fn decode_event(
        memory: &mut Self::DecoderState,
        bytes: Bytes,
    ) -> Result<Option<Self::Event>, MessageError>;
}

/// What to do after a reply.
pub(crate) enum Step<T> {
    Done(T),
    /// Send the next request.
    Again,
    /// Send the next request after a pause, because the service is not ready now.
    Later,
}

/// One call, from its first request to its result.
pub(crate) trait Dialogue<P: Protocol>: Send {
    type Output: Send;

    /// The request to send now.
    fn request(&self) -> &P::Request;

    /// How flow control applies to the request.
    fn urgency(&self) -> Urgency {
        Urgency::Other
    }

    /// Evaluates a reply.
    fn handle_reply(
        &mut self,
        reply: Result<P::Reply, CsError>,
    ) -> Result<Step<Self::Output>, Error>;
}

/// A dialogue with one request and one reply. The request is repeated while the service returns
/// `CS_ERR_TRY_AGAIN`.
pub(crate) struct Ask<P: Protocol, T> {
    request: P::Request,
    read: fn(P::Reply) -> Answer<T>,
}

/// The result that a reply contains. `None`: the reply belongs to another kind of request.
pub(crate) type Answer<T> = Option<Result<T, CsError>>;

impl<P: Protocol, T> Ask<P, T> {
    pub(crate) fn new(request: P::Request, read: fn(P::Reply) -> Answer<T>) -> Self {
        Self { request, read }
    }
}

impl<P: Protocol, T: Send> Dialogue<P> for Ask<P, T> {
    type Output = T;

    fn request(&self) -> &P::Request {
        &self.request
    }

    fn handle_reply(&mut self, reply: Result<P::Reply, CsError>) -> Result<Step<T>, Error> {
        step(
            reply
                .and_then(|reply| (self.read)(reply).unwrap_or(Err(CsError::Library)))
                .map(Step::Done),
        )
    }
}

/// Converts `CS_ERR_TRY_AGAIN` to [`Step::Later`], and other codes to errors.
pub(crate) fn step<T>(result: Result<Step<T>, CsError>) -> Result<Step<T>, Error> {
    match result {
        Err(CsError::TryAgain) => Ok(Step::Later),
        result => result.map_err(Error::Service),
    }
}

/// Result of a reply that contains only a code.
pub(crate) fn done(code: CsError) -> Answer<()> {
    Some(match code {
        CsError::Ok => Ok(()),
        code => Err(code),
    })
}
