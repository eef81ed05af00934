//! Sessions of the admin API, as `docs/reference/sessions.md` describes them.

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedSender;

use super::{
    dialogue::Result,
    http::{Http, Server},
    store::{Kind, Query, Store},
};

pub(super) struct Session {
    events: Http,
    requests: UnboundedSender<Bytes>,
    last_id: u64,
}

impl Session {
    fn send(&self, request: &Value) -> Result {
        Ok(self.requests.send(format!("{request}\n").into())?)
    }

    fn send_claim(&mut self, kind: Kind, name: &str) -> Result {
        self.last_id += 1;
        let id = self.last_id;
        self.send(&json!({"request": "claim", "id": id, "kind": kind, "name": name, "value": "v"}))
    }

    fn await_event(&mut self, wanted: &str) -> Result {
        let event: Value = serde_json::from_slice(&self.events.line()?)?;
        if event["event"] == wanted {
            Ok(())
        } else {
            Err(format!("not {wanted}: {event}").into())
        }
    }
}

impl Store for Session {
    const SERVER: Server = Server::Admin;

    fn open() -> Result<Self> {
        let mut events = Http::new(Self::SERVER)?;
        let requests = events.begin_upload("/v1/session?timeout_ms=60000")?;
        let mut session = Self {
            events,
            requests,
            last_id: 0,
        };
        session.await_event("opened")?;
        Ok(session)
    }

    fn claim(&mut self, kind: Kind, name: &str) -> Result {
        self.send_claim(kind, name)?;
        self.await_event("granted")
    }

    fn release(&mut self) -> Result {
        self.send(&json!({"request": "release", "id": self.last_id}))?;
        self.await_event("released")
    }

    fn register(&mut self, names: &[String]) -> Result {
        for name in names {
            self.send_claim(Kind::Entry, name)?;
        }
        names.iter().try_for_each(|_| self.await_event("granted"))
    }

    fn renew(&mut self) -> Result {
        self.send(&json!({"request": "renew", "stamp": 0}))?;
        self.await_event("renewed")
    }

    /// The session ends with its connection.
    fn close(self) -> Result {
        Ok(())
    }

    fn request(query: Query<'_>) -> (String, Option<Value>) {
        let selection = match query {
            Query::Status => return ("/v1/node".to_owned(), None),
            Query::Leader(name) => format!("kind=election&owner=root&state=held&name={name}"),
            Query::Entry(name) => format!("kind=entry&owner=root&name={name}"),
            Query::Entries(prefix) => format!("kind=entry&owner=*&prefix={prefix}"),
            Query::Watch(prefix) => format!("kind=entry&owner=*&prefix={prefix}&watch=true"),
        };
        (format!("/v1/claims?{selection}"), None)
    }
}
