//! Calls that need several requests.

use ipc::message::{
    CsError,
    cmap::{Entry, Key, Reply, Request, Value},
};

use super::{Cmap, ROOM, value};
use crate::{
    Error,
    dialogue::{Dialogue, Step, step},
};

/// Reads the keys of an iteration into a list.
pub(super) struct Keys {
    request: Request,
    entries: Vec<Entry>,
    outcome: Result<(), CsError>,
}

impl Keys {
    pub(super) fn new(prefix: &str) -> Self {
        Self {
            request: Request::IterInit {
                prefix: prefix.into(),
            },
            entries: Vec::new(),
            outcome: Ok(()),
        }
    }

    fn go_on(&mut self, reply: Reply) -> Result<Step<Vec<Entry>>, CsError> {
        match (&self.request, reply) {
            (Request::IterInit { .. }, Reply::IterInit(handle)) => {
                self.request = Request::IterNext { handle: handle? };
                Ok(Step::Again)
            }
            (Request::IterNext { .. }, Reply::IterNext(Ok(entry))) => {
                self.entries.push(entry);
                Ok(Step::Again)
            }
            (&Request::IterNext { handle }, Reply::IterNext(Err(code))) => {
                self.outcome = if code == CsError::NoSections {
                    Ok(())
                } else {
                    Err(code)
                };
                self.request = Request::IterFinalize { handle };
                Ok(Step::Again)
            }
            (Request::IterFinalize { .. }, Reply::IterFinalize(_)) => self
                .outcome
                .map(|()| Step::Done(std::mem::take(&mut self.entries))),
            _ => Err(CsError::Library),
        }
    }
}

impl Dialogue<Cmap> for Keys {
    type Output = Vec<Entry>;

    fn request(&self) -> &Request {
        &self.request
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<Vec<Entry>>, Error> {
        step(reply.and_then(|reply| self.go_on(reply)))
    }
}

/// Reads the keys of an iteration, then the value of each key.
pub(super) struct Entries {
    keys: Keys,
    /// Keys whose values are not read yet, in descending order, so that the next one is at the end.
    left: Vec<Key>,
    /// The key whose value is requested now.
    current: Option<PendingGet>,
    entries: Vec<(Key, Value)>,
}

#[derive(Debug)]
struct PendingGet {
    key: Key,
    request: Request,
}

impl Entries {
    pub(super) fn new(prefix: &str) -> Self {
        Self {
            keys: Keys::new(prefix),
            left: Vec::new(),
            current: None,
            entries: Vec::new(),
        }
    }

    fn go_on(&mut self, reply: Reply) -> Result<Step<Vec<(Key, Value)>>, CsError> {
        match self.current.take() {
            None => match self.keys.go_on(reply)? {
                Step::Done(keys) => {
                    self.left = keys.into_iter().rev().map(|entry| entry.key).collect();
                }
                Step::Again => return Ok(Step::Again),
                Step::Later => return Ok(Step::Later),
            },
            Some(PendingGet { key, .. }) => match reply {
                // The key was deleted meanwhile.
                Reply::Get(Err(CsError::NotExist)) => {}
                Reply::Get(found) => {
                    let value = value(found).unwrap_or(Err(CsError::Library))?;
                    self.entries.push((key, value));
                }
                _ => return Err(CsError::Library),
            },
        }
        let Some(key) = self.left.pop() else {
            return Ok(Step::Done(std::mem::take(&mut self.entries)));
        };
        let request = Request::Get {
            key: (&key).into(),
            room: ROOM,
        };
        self.current = Some(PendingGet { key, request });
        Ok(Step::Again)
    }
}

impl Dialogue<Cmap> for Entries {
    type Output = Vec<(Key, Value)>;

    fn request(&self) -> &Request {
        self.current
            .as_ref()
            .map_or(self.keys.request(), |get| &get.request)
    }

    fn handle_reply(&mut self, reply: Result<Reply, CsError>) -> Result<Step<Self::Output>, Error> {
        step(reply.and_then(|reply| self.go_on(reply)))
    }
}
