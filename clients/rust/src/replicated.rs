//! Replicated state machines, a replicated map, and locks with fencing tokens.
//!
//! ```no_run
#![doc = include_str!("../examples/counter.rs")]
//! ```
//!
//! | type | purpose |
//! |---|---|
//! | [`Replicated`] | your own [`StateMachine`], with linearizable commands and reads |
//! | [`Map`] | keys and values, with compare-and-set and watches |
//! | [`Lock`] | mutual exclusion and leader election |
//!
//! Each call returns a [`Call`]: a thread calls [`wait`](Call::wait), and a task of any runtime awaits it. Each handle has a
//! thread that connects to the local daemon, and connects again when that restarts. Clones share it. A process can open a name
//! once, and at most 127 processes can (64 if they are not root's).
//!
//! **State lives in memory**, and is gone when the last replica ends. If the library cannot prove that going on is safe, it waits,
//! and [`Wait`] says for what. It needs this project's daemon, with a quorum provider.

mod call;
#[doc(hidden)]
pub mod core;
mod driver;
mod error;
mod lock;
mod machine;
mod map;

use std::time::Duration;

pub use serde_bytes::ByteBuf;

pub use self::{
    call::Call,
    error::{Error, Wait},
    lock::{Guard, Lock},
    machine::{COMMAND_BYTES_MAX, Replicated, Snapshot, StateMachine},
    map::{Change, Map, Watch},
};

/// How to open a handle.
#[derive(Clone, Debug)]
pub struct Options {
    instance: Option<String>,
    timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            instance: None,
            timeout: Duration::from_secs(10),
        }
    }
}

impl Options {
    /// Uses the daemon with this `system.ipc_instance`.
    #[must_use]
    pub fn instance(self, instance: Option<&str>) -> Self {
        Self {
            instance: instance.map(str::to_owned),
            ..self
        }
    }

    /// How long a call may wait: 10 s by default, and without limit for [`Duration::MAX`]. It does not apply to
    /// [`Lock::lock`].
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}
