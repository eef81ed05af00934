//! The types of the admin API: what the daemon serves as JSON over HTTP, and `corosyncctl --json`
//! prints. `docs/reference/admin-api.md` describes the requests.
//!
//! The nodes of a cluster may run different releases. So readers ignore unknown fields, missing
//! fields take their defaults, and an unknown word of an enum becomes its variant `Unknown`.
//! Requests are the exception: the daemon refuses what it does not know in them.
//!
//! Names end with their unit. `_ms_ago` counts back from the moment at which a state was taken.

#![forbid(unsafe_code)]

/// Defines an enum without fields whose variants are words in JSON.
macro_rules! words {
    ($(#[$meta:meta])* enum $name:ident { $($(#[$doc:meta])* $variant:ident $word:literal)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
        #[derive(serde::Deserialize, serde::Serialize)]
        pub enum $name {
            $(#[doc = concat!("`", $word, "`.")] $(#[$doc])* #[serde(rename = $word)] $variant,)*
            /// A word of another release.
            #[default]
            #[serde(rename = "unknown", other)]
            Unknown,
        }

        impl $name {
            /// All variants but `Unknown`.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// The word in JSON, in metrics and in the journal.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Unknown => "unknown",
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

mod cause;
mod command;
mod dlm;
mod event;
mod event_text;
mod history;
mod holder;
mod host;
mod network;
mod prediction;
mod remedy;
mod rights;
mod ring_id;
mod session;
mod setting_value;
mod state;
mod terminal;
mod time;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::{
    cause::*, command::*, dlm::*, event::*, event_text::*, history::*, holder::*, host::*,
    network::*, prediction::*, remedy::*, rights::*, ring_id::*, session::*, setting_value::*,
    state::*, terminal::*, time::*,
};

/// The name of the API's abstract Unix socket. `instance` is `system.ipc_instance`.
pub fn socket_name(instance: Option<&str>) -> String {
    instance
        .map(|instance| format!("{instance}-"))
        .unwrap_or_default()
        + "corosync-admin"
}

/// The answers of all members to one query.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Members {
    /// The state of the node that was asked. It is there even without a ring.
    pub local: NodeState,
    /// The states of the other members that have answered, ascending by node.
    pub others: Vec<NodeState>,
    /// The members that have not answered in time, or not intelligibly. Nodes outside the ring are
    /// not asked.
    pub missing: Vec<u32>,
}

impl Members {
    /// All states, the local one first.
    pub fn states(&self) -> impl Iterator<Item = &NodeState> + Clone {
        std::iter::once(&self.local).chain(&self.others)
    }
}

/// The body of `/health`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Health {
    /// The daemon responds, and its clients have quorum.
    pub is_healthy: bool,
    /// Why, or why not.
    pub reason: String,
}

/// Why the daemon has not done what a request asks for: the body of each response with an error
/// status.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[error("{message}")]
#[serde(default)]
pub struct Error {
    /// For programs.
    pub kind: ErrorKind,
    /// For administrators: what is wrong, and what to do.
    pub message: String,
    /// With [`ErrorKind::Rejected`]: the reasons, by the node that they concern.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rejections: BTreeMap<u32, Vec<String>>,
}

impl Error {
    /// An error of this kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            rejections: BTreeMap::new(),
        }
    }
}

words! {
    /// The kinds of [`Error`].
    enum ErrorKind {
        /// The request is malformed.
        BadRequest "bad_request"
        /// The user lacks the right.
        Forbidden "forbidden"
        /// There is no such path, or not with this method.
        NotFound "not_found"
        /// The state of the cluster does not allow it. Nothing has changed.
        Refused "refused"
        /// Nodes cannot use the configuration or the key. Nothing has changed.
        Rejected "rejected"
        /// There is no quorum, or the command would end it. Nothing has changed.
        NoQuorum "no_quorum"
        /// Another command of this kind is under way. Nothing has changed.
        InProgress "in_progress"
        /// The command may or may not have taken effect.
        OutcomeUnknown "outcome_unknown"
        /// The daemon cannot do it now. The same request may succeed later.
        Busy "busy"
        /// It was attempted, and has failed or timed out. See [`Command`] for what may remain.
        Failed "failed"
        /// Another client has the lock or the leadership.
        Locked "locked"
        /// The user has too many sessions or claims, or the list of claims would be too long.
        LimitExceeded "limit_exceeded"
    }
}
