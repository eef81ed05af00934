//! `POST /v1/session`: carries lines between a client and the session service.

use api::{Error, ErrorKind, SessionEvent, SessionQuery, SessionRequest};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use services::executive::{Right, SessionId, SessionInput, SessionOpening};
use tokio::sync::{mpsc, oneshot};

use super::{
    Call, Caller, Loop,
    answer::json_line,
    streams::{Lines, StreamSlot},
};

/// Enough for the longest name and value, even if each character is escaped.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// Opens a session.
pub(super) async fn open(
    main_loop: Loop,
    caller: Caller,
    slot: &StreamSlot,
    mut query: SessionQuery,
    body: Incoming,
) -> Result<Lines, Error> {
    // Other users may only name themselves, which the service checks without a lookup.
    if caller.right == Right::Own
        && let Some(owner) = query.owner.take()
    {
        query.owner = Some(slot.owner_name(owner).await?);
    }
    let opening = SessionOpening {
        process: caller.process,
        user: slot.user_name(caller.process.uid).await?,
        query,
    };
    // This future is dropped if the client goes away, but the service must learn of that.
    let (respond, response) = oneshot::channel();
    tokio::spawn(async move {
        let (sender, events) = mpsc::unbounded_channel();
        let opened = main_loop.call(|reply| Call::OpenSession(opening, sender, reply));
        let Ok(id) = opened.await else { return };
        let mut session = Relay {
            id,
            main_loop,
            events,
        };
        session.run(respond, Requests::new(body)).await;
        session.submit(SessionInput::Closed).await;
    });
    response.await.unwrap_or_else(|_| Err(super::stopping()))
}

struct Relay {
    id: SessionId,
    main_loop: Loop,
    /// It stays short: no request is read while an event waits, and each causes two at most.
    events: mpsc::UnboundedReceiver<SessionEvent>,
}

impl Relay {
    /// Returns when the client is gone or done, or the service has ended the session.
    async fn run(
        &mut self,
        respond: oneshot::Sender<Result<Lines, Error>>,
        mut requests: Requests,
    ) {
        let (lines, body) = match self.events.recv().await {
            Some(SessionEvent::Ended { error }) => return drop(respond.send(Err(error))),
            Some(opened) => Lines::new(json_line(&opened)),
            None => return,
        };
        drop(respond.send(Ok(body)));
        // The requests whose last event is still to come. Without any, and without a way to send
        // more, the session is over. curl could not end it otherwise.
        let mut open_requests = 0_usize;
        while open_requests > 0 || !requests.has_ended() {
            tokio::select! {
                biased;
                () = lines.closed() => return,
                event = self.events.recv() => {
                    let Some(event) = event else { return };
                    drop(lines.send(json_line(&event)).await);
                    match event {
                        SessionEvent::Ended { .. } => return,
                        SessionEvent::Refused { .. }
                        | SessionEvent::Lost { .. }
                        | SessionEvent::Released { .. } => open_requests -= 1,
                        _ => {}
                    }
                }
                input = requests.next(), if !requests.has_ended() => {
                    let Some(input) = input else { continue };
                    open_requests += usize::from(has_last_event(&input));
                    self.submit(input).await;
                }
            }
        }
    }

    async fn submit(&self, input: SessionInput) {
        drop(self.main_loop.0.send(Call::Session(self.id, input)).await);
    }
}

/// The lines of the request's body.
struct Requests {
    /// `None` after its end, which ends no claim.
    body: Option<Incoming>,
    buffer: BytesMut,
}

impl Requests {
    fn new(body: Incoming) -> Self {
        Self {
            body: Some(body),
            buffer: BytesMut::new(),
        }
    }

    fn has_ended(&self) -> bool {
        self.body.is_none()
    }

    /// `None` at the end. Nothing is lost if this is cancelled.
    async fn next(&mut self) -> Option<SessionInput> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(end + 1);
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return Some(input_of(&line));
            }
            if self.buffer.len() > LINE_BYTES_MAX {
                self.buffer.clear();
                return Some(malformed(format!(
                    "it is longer than {LINE_BYTES_MAX} bytes"
                )));
            }
            match self.body.as_mut()?.frame().await {
                Some(Ok(frame)) => {
                    self.buffer
                        .extend_from_slice(frame.data_ref().unwrap_or(&Bytes::new()));
                }
                // Only a hang-up frees the claims at once. Otherwise they time out.
                Some(Err(_)) => self.body = None,
                None => {
                    self.body = None;
                    if !self.buffer.is_empty() {
                        return Some(input_of(&self.buffer.split()));
                    }
                }
            }
        }
    }
}

/// Each claim ends with exactly one of `refused`, `lost` and `released`, and an abort with `ended`.
fn has_last_event(input: &SessionInput) -> bool {
    matches!(
        input,
        SessionInput::Request(SessionRequest::Claim(_)) | SessionInput::Abort(_)
    )
}

fn input_of(line: &[u8]) -> SessionInput {
    serde_json::from_slice::<SessionRequest>(line).map_or_else(malformed, SessionInput::Request)
}

fn malformed(reason: impl std::fmt::Display) -> SessionInput {
    let text = format!("a line is not a request: {reason}");
    SessionInput::Abort(Error::new(ErrorKind::BadRequest, text))
}
