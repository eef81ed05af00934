//! One node's services on top of the ring, as pure state machines.
//!
//! [`Executive`] is the state machine of a whole node: datagrams, client requests and time go in,
//! one ordered stream of effects comes out. The daemon carries the effects out; the simulator keeps
//! dozens of executives in one process.
//!
//! The modules form layers, and each imports only from those below it:
//!
//! | layer | modules |
//! |---|---|
//! | connects the links, the ring and the services | [`executive`] |
//! | routes deliveries and requests to the services | `dispatch` |
//! | what the daemon does for particular programs | `applications` |
//! | the services | `admin`, `cfg`, `change`, `cmap`, `cpg`, `evs`, `quorum`, `sessions`, `votequorum` |
//! | what all services share | `current`, `node`, [`event`], [`text`] |

#![forbid(unsafe_code)]

mod admin;
mod applications;
#[cfg(test)]
mod bus;
mod cfg;
mod change;
mod cmap;
mod cpg;
mod current;
mod dispatch;
pub mod event;
mod evs;
pub mod executive;
#[cfg(fuzzing)]
pub mod fuzzing;
mod node;
mod quorum;
mod sessions;
pub mod text;
mod votequorum;

pub use change::store;
pub use executive::Executive;

/// Largest ordered message of a service in bytes. The ring's `message_bytes_max` must not be lower.
pub const MESSAGE_BYTES_MAX: usize = if cpg::MESSAGE_BYTES_MAX > evs::MESSAGE_BYTES_MAX {
    cpg::MESSAGE_BYTES_MAX
} else {
    evs::MESSAGE_BYTES_MAX
};
