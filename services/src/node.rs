//! What all services of a node share: settings, client rights, time limits, the sync barrier, and
//! the types of their output.

pub(crate) mod codec;
pub(crate) mod counters;
pub(crate) mod dependents;
pub(crate) mod effect;
pub(crate) mod installed_file;
pub(crate) mod key_access;
pub(crate) mod outbox;
pub(crate) mod outlet;
pub(crate) mod question;
pub(crate) mod rights;
pub(crate) mod settings;
pub(crate) mod sync;
pub(crate) mod time_limits;
pub(crate) mod view;
