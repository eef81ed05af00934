//! The protocols as pure state machines: events and time go in, messages come out. The project's simulator runs them.
//!
//! Not a stable interface. `docs/decisions/0020-replicated-state.md` has the invariants and why they hold.

mod contender;
mod group;
mod history;
mod replica;

use std::time::Duration;

pub use self::{
    contender::{Contender, GRACE, LEASE, LockEvent},
    group::Group,
    replica::{Outcome, Replica},
};
pub use super::map::{MapCommand, MapState};
use super::{Error, Wait};
use crate::cpg;

/// One process's part in a protocol. Times count from any fixed moment, on a clock that runs during a suspend.
///
/// After inputs, here or to [`Self::group`], call [`Self::advance`]. Then send what the group has, and sleep until
/// [`Self::poll_timeout`]. After an error, the participant must not be used again.
pub trait Participant {
    /// The link to the daemon.
    fn group(&mut self) -> &mut Group;

    /// Handles an event of the connection. It must have joined with [`cpg::JOIN_INITIAL_TOTEM_CONF`].
    fn handle_event(&mut self, now: Duration, event: cpg::Event) -> Result<(), Error>;

    /// The connection has ended.
    fn handle_disconnect(&mut self, now: Duration);

    /// Does what is due.
    fn advance(&mut self, now: Duration) -> Result<(), Error>;

    /// When to call [`Self::advance`] at the latest.
    fn poll_timeout(&self) -> Duration;

    /// Why calls cannot complete at present.
    fn waits_for(&self) -> Option<Wait>;
}
