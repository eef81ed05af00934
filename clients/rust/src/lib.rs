//! A client library for corosync: closed process groups with totally ordered messaging, quorum,
//! cmap, and daemon control.
//!
//! The library connects to the local daemon through shared memory and uses corosync's own client
//! protocol. So the same program works with this project's daemon and with corosync 3.
//!
//! # One module for each service
//!
//! | module | purpose |
//! |---|---|
//! | [`cpg`] | process groups: membership and totally ordered messages, Agreed or Safe |
//! | [`evs`] | the ring itself: messages to groups without membership, and every configuration |
//! | [`quorum`] | whether this partition of the cluster is quorate |
//! | [`votequorum`] | the votes of each node, and quorum devices |
//! | [`cmap`] | configuration and statistics, as keys and values that can be tracked |
//! | [`cfg`](mod@cfg) | addresses and links of nodes, reload, shutdown |
//!
//! Each module has a `Client` for threads. With the feature `async` it also has an `AsyncClient`
//! for tasks of a tokio runtime, whose events are a [`Stream`](futures_core::Stream). Both offer
//! the same requests.
//!
//! With the feature `session`, the module `session` has locks, leader elections and a service
//! registry. Start there unless you need your own protocol.
//!
//! With the feature `admin`, the module `admin` is a client of the admin API of this project's
//! daemon.
//!
//! # Behaviour of calls
//!
//! - **Calls wait.** Where corosync's C libraries return `CS_ERR_TRY_AGAIN`, these calls wait and
//!   retry. This happens while the membership changes, while the daemon's queues are full, and
//!   while this client sends much faster than it reads. `with_busy_timeout` limits the wait for
//!   blocking clients.
//! - **An error is final** for its call. [`Error`] describes how to handle each kind; each call
//!   lists its codes.
//! - **Calls need a right** of the program's user (`uidgid` in the configuration): `read` to ask
//!   and to track, `use` to join and to send, and `manage` to control the daemon, to change votes
//!   and to write to cmap. Without it, a call fails with [`CsError::Access`] and has no effect.
//! - **Events must be read** with [`dispatch`](cpg::Client::dispatch) or from the stream. If a
//!   client does not read its events, the daemon disconnects it at its memory limit.
//! - **A lost connection is not restored.** [`reconnect`] describes how to start a new one.
//! - **A connection belongs to one process.** After a fork, the child gets [`Error::Forked`] and
//!   must open its own.
//! - **Signals** do not interrupt a call.
//!
//! # Agreed and Safe
//!
//! With both guarantees, all members of a group receive the same messages in the same order. An
//! [`Agreed`](Guarantee::Agreed) message is delivered as soon as it is sequenced and all earlier
//! messages are delivered. If a node fails right after the delivery, it may have been the only node
//! that held the message.
//!
//! A [`Safe`](Guarantee::Safe) message is delivered when every node of the ring holds it, about one
//! token rotation later. A program that receives it knows that the other nodes will deliver it too,
//! unless they fail. For the last messages before a membership change, that holds only for the nodes
//! that stay together. Neither guarantee stores a message on a disk. (corosync's own daemon delivers
//! Safe messages as Agreed.)
//!
//! ```no_run
//! # fn main() -> Result<(), corosync_client::Error> {
//! use corosync_client::{Guarantee, cpg};
//!
//! let client = cpg::Client::connect(None)?;
//! client.join(cpg::GroupName::new(b"example").expect("at most 128 bytes"))?;
//! client.multicast(Guarantee::Safe, b"hello")?;
//! while let Some(event) = client.dispatch(None)? {
//!     println!("{event:?}");
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

#[cfg(feature = "admin")]
pub mod admin;
#[cfg(feature = "async")]
mod asynchronous;
pub mod cfg;
pub mod cmap;
mod core;
pub mod cpg;
mod dialogue;
mod error;
pub mod evs;
#[cfg(feature = "admin")]
mod http;
pub mod quorum;
pub mod reconnect;
mod service;
#[cfg(feature = "session")]
pub mod session;
pub mod votequorum;

pub use error::{Error, InvalidData};
pub use ipc::{client::Impostor, message::CsError};
#[cfg(feature = "session")]
pub use session::Session;

/// The `system.ipc_instance` of the daemon that a client connects to: `given`, or else the
/// environment variable `COROSYNC_INSTANCE`. An empty name, or none, means the system's daemon.
pub fn instance(given: Option<&str>) -> Option<String> {
    given
        .map(str::to_owned)
        .or_else(|| std::env::var("COROSYNC_INSTANCE").ok())
        .filter(|name| !name.is_empty())
}

/// When a message is delivered. The order of messages is the same with both guarantees.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[repr(u32)]
pub enum Guarantee {
    /// As soon as all earlier messages are delivered.
    #[default]
    Agreed = 2,
    /// As `Agreed`, but not before every node of the ring holds the message.
    Safe = 3,
}
