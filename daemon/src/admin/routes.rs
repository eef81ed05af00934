//! What each request does.

use std::{sync::Arc, time::Duration};

use api::{Command, Error, ErrorKind, Health, NodeState, Wait};
use bytes::Bytes;
use hyper::{Method, Request, StatusCode, body::Incoming, header::ACCEPT, http::request::Parts};
use services::executive::{Access, Right};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep_until},
};

use super::{
    Call, Caller, Loop,
    answer::Answer,
    claims::ClaimLists,
    exposition::Format,
    members::Queries,
    metrics,
    request_limit::RequestLimit,
    session,
    streams::{Lines, StreamSlot, StreamSlots, query},
};
use crate::observe::HistoryWriter;

/// What all requests share.
#[derive(Clone)]
pub(super) struct Routes {
    main_loop: Loop,
    pub(super) members: Queries,
    pub(super) claims: ClaimLists,
    pub(super) slots: StreamSlots,
    public: Arc<Mutex<Option<Public>>>,
    limit: Arc<Mutex<RequestLimit>>,
}

/// The answers that TCP clients can get. They are kept for a moment, so that strangers cannot keep
/// the loop busy.
struct Public {
    taken: Instant,
    health: Answer,
    /// In both formats.
    metrics: Result<[Bytes; 2], Error>,
}

/// A key follows this path.
const CONFIG: &str = "/v1/config/";

const PUBLIC_AGE_MAX: Duration = Duration::from_millis(500);

impl Routes {
    pub(super) fn new(
        main_loop: Loop,
        history: HistoryWriter,
        claim_changes: watch::Receiver<()>,
        access: watch::Receiver<Access>,
    ) -> Self {
        Self {
            claims: ClaimLists::new(main_loop.clone(), claim_changes, access),
            slots: StreamSlots::default(),
            members: Queries::new(main_loop.clone(), history),
            main_loop,
            public: Arc::default(),
            limit: Arc::default(),
        }
    }

    /// Whether a request is for [`Self::stream`].
    pub(super) fn is_stream(request: &Request<Incoming>) -> bool {
        matches!(
            (request.method().as_str(), request.uri().path()),
            ("POST", "/v1/session") | ("GET" | "HEAD", "/v1/claims")
        )
    }

    /// Answers a local client with lines, for as long as it stays.
    pub(super) async fn stream(
        self,
        caller: Caller,
        slot: &StreamSlot,
        request: Request<Incoming>,
    ) -> Result<Lines, Error> {
        self.wait_for_turn(caller).await;
        if request.method() == Method::POST {
            session::open(
                self.main_loop,
                caller,
                slot,
                query(request.uri())?,
                request.into_body(),
            )
            .await
        } else {
            self.claims.ask(caller, slot, query(request.uri())?).await
        }
    }

    /// Answers a local client.
    pub(super) async fn route(
        &self,
        caller: Caller,
        request: &Parts,
        body: Bytes,
    ) -> Result<Answer, Error> {
        self.wait_for_turn(caller).await;
        match target(request) {
            ("GET", "/v1/node") => Ok(Answer::json(&self.main_loop.state().await?.0)),
            ("GET", "/v1/files") => Ok(Answer::json(&self.members.own_files().await)),
            ("GET", "/v1/members") => {
                self.members
                    .clone()
                    .ask(caller.right, true, since(request)?)
                    .await
            }
            ("GET", "/v1/history") => {
                self.members
                    .clone()
                    .ask(caller.right, false, since(request)?.or(Some(0)))
                    .await
            }
            ("GET", path) if path.starts_with(CONFIG) => {
                let key = path[CONFIG.len()..].to_owned();
                Ok(Answer::json(
                    &self
                        .main_loop
                        .call(|reply| Call::Setting(key, reply))
                        .await?,
                ))
            }
            ("POST", "/v1/quorum") => self.predict_quorum(&body).await,
            ("POST", "/v1/commands") => {
                let command = command(&body).map_err(|error| {
                    Error::new(
                        ErrorKind::BadRequest,
                        format!("this is not a command: {error}"),
                    )
                })?;
                let outcome = self
                    .main_loop
                    .call(|reply| Call::Command(caller.process, command, reply))
                    .await;
                outcome.unwrap_or_else(|stopping| {
                    Err(Error {
                        kind: ErrorKind::OutcomeUnknown,
                        ..stopping
                    })
                })?;
                Ok(Answer::json(&serde_json::Map::new()))
            }
            _ => self.route_public(request).await,
        }
    }

    async fn wait_for_turn(&self, caller: Caller) {
        if caller.right >= Right::Own {
            return;
        }
        loop {
            let admitted = self
                .limit
                .lock()
                .await
                .admit(Instant::now(), caller.process.uid);
            match admitted {
                Ok(()) => return,
                Err(turn) => sleep_until(turn).await,
            }
        }
    }

    async fn predict_quorum(&self, body: &[u8]) -> Result<Answer, Error> {
        let scenario = serde_json::from_slice(body).map_err(|error| {
            Error::new(ErrorKind::BadRequest, format!("invalid scenario: {error}"))
        })?;
        let Some(predictor) = self.main_loop.call(Call::Votes).await? else {
            let text = "no quorum provider is configured, so every partition counts as quorate";
            return Err(Error::new(ErrorKind::Refused, text));
        };
        Ok(Answer::json(&predictor.predict(&scenario)?))
    }

    /// Answers anybody.
    pub(super) async fn route_public(&self, request: &Parts) -> Result<Answer, Error> {
        let ("GET", path @ ("/metrics" | "/health")) = target(request) else {
            let text = "no such request: GET /metrics or /health; on the Unix socket also \
                        /v1/node, /v1/members, /v1/history, /v1/claims, /v1/files \
                        or /v1/config/KEY, and POST /v1/commands, /v1/quorum or /v1/session";
            return Err(Error::new(ErrorKind::NotFound, text));
        };
        let mut public = self.public.lock().await;
        let public = match &mut *public {
            Some(public) if public.taken.elapsed() <= PUBLIC_AGE_MAX => public,
            public => public.insert(self.take_public().await),
        };
        if path == "/health" {
            return Ok(public.health.clone());
        }
        let format = Format::accepted(
            request
                .headers
                .get(ACCEPT)
                .and_then(|accept| accept.to_str().ok()),
        );
        let body = public.metrics.clone()?[format as usize].clone();
        Ok(Answer {
            status: StatusCode::OK,
            content_type: format.content_type(),
            body,
        })
    }

    async fn take_public(&self) -> Public {
        let taken = self.main_loop.state().await;
        let health = match &taken {
            Ok((state, _)) => health(state),
            Err(error) => Health {
                is_healthy: false,
                reason: error.to_string(),
            },
        };
        let status = if health.is_healthy {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        Public {
            health: Answer {
                status,
                ..Answer::json(&health)
            },
            metrics: taken
                .map(|(state, counts)| metrics::of(&state, &counts).encode().map(Bytes::from)),
            taken: Instant::now(),
        }
    }
}

fn health(state: &NodeState) -> Health {
    let is_healthy = state.view.is_quorate;
    let reason = match (&state.ring.waits_for, &state.quorum) {
        _ if is_healthy => "quorate".to_owned(),
        // Its text may name files.
        (Some(Wait::Start { .. }), _) => "no quorum: the node is starting".to_owned(),
        (Some(wait), _) => format!("no quorum: {wait}"),
        (None, quorum) => {
            format!(
                "no quorum: {}",
                quorum
                    .as_ref()
                    .and_then(|it| it.reason.as_deref())
                    .unwrap_or("no ring")
            )
        }
    };
    Health { is_healthy, reason }
}

/// Method and path. The server leaves out the body of a response to `HEAD`.
fn target(request: &Parts) -> (&str, &str) {
    (
        if request.method == Method::HEAD {
            "GET"
        } else {
            request.method.as_str()
        },
        request.uri.path(),
    )
}

/// Parses a command. serde lets a variant without fields ignore all, but `"dry_run": true` must not
/// cause a reload.
fn command(body: &[u8]) -> serde_json::Result<Command> {
    let fields: serde_json::Map<_, _> = serde_json::from_slice(body)?;
    let command: Command = serde_json::from_slice(body)?;
    let known = serde_json::to_value(&command)?;
    match fields.keys().find(|name| known.get(name).is_none()) {
        Some(name) => Err(serde::de::Error::custom(format_args!(
            "unknown field {name:?}"
        ))),
        None => Ok(command),
    }
}

fn since(request: &Parts) -> Result<Option<u64>, Error> {
    let value = request
        .uri
        .query()
        .unwrap_or_default()
        .split('&')
        .find_map(|pair| pair.strip_prefix("since_ms="));
    let malformed = |_| {
        Error::new(
            ErrorKind::BadRequest,
            "since_ms must be Unix time in milliseconds",
        )
    };
    value.map(str::parse).transpose().map_err(malformed)
}
