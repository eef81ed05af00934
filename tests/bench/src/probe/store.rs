//! What the admin API and etcd have in common: sessions with locks, elections and entries.

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use super::{dialogue::Result, http::Server};

/// A session. It has at most one claim that it will release.
pub(super) trait Store: Send + Sized {
    const SERVER: Server;

    fn open() -> Result<Self>;
    /// Waits until the claim is held.
    fn claim(&mut self, kind: Kind, name: &str) -> Result;
    /// Ends the last claim, and waits for the confirmation.
    fn release(&mut self) -> Result;
    /// Adds many entries, which end with the session.
    fn register(&mut self, names: &[String]) -> Result;
    fn renew(&mut self) -> Result;
    fn close(self) -> Result;

    /// The path and the body of a request. Each claim in its answer has a field `value`.
    fn request(query: Query<'_>) -> (String, Option<Value>);
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Lock,
    Election,
    Entry,
}

/// A request that changes nothing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query<'a> {
    /// The state of this node.
    Status,
    /// The leader of root's election with this name.
    Leader(&'a str),
    /// Root's entry with this name.
    Entry(&'a str),
    /// All entries with this prefix.
    Entries(&'a str),
    /// A line at once, and another for each change of an entry with this prefix.
    Watch(&'a str),
}
