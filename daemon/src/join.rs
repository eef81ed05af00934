//! How a new machine joins a cluster: with a single-use invitation that an administrator copies to
//! it.
//!
//! ```text
//!   corosyncctl node add delta           corosync-rs join
//!     | invitation .......................  |      by an administrator, on standard input
//!   a node of the cluster                the new machine
//!     | <---------------------- connects    |      TCP, to the port of the cluster
//!     | <----- proves that it has the secret |
//!   all nodes get the new list              |      a reload that brings the file
//!     | configuration and cluster key ----> |      another use now raises an alarm
//!     |                                   starts the daemon
//! ```
//!
//! The daemon listens only until its invitations have expired ([`inviter`]). It requests the change
//! of the list like any other client ([`node_list`]). [`wire`] has the messages, and [`joiner`] is
//! the new machine's side.

mod inviter;
mod joiner;
mod node_list;
mod wire;

use std::io;

use protocol::crypto::noise::Key;

pub(crate) use self::{
    inviter::{InvitationOutcome, Invitations},
    joiner::run,
};

/// The private key of one side for one handshake.
fn ephemeral() -> io::Result<Key> {
    let mut key = Key::default();
    getrandom::fill(&mut *key).map_err(io::Error::other)?;
    Ok(key)
}
