//! What identifies a connection from `accept` until it is closed.

use std::os::fd::OwnedFd;

use super::{Credentials, quota::QuotaOwner};
use crate::message::Service;

/// An accepted socket and the process behind it. It counts for its owner's quota until the acceptor
/// has closed it.
#[derive(Debug)]
pub(super) struct LocalPeer {
    /// The acceptor's number for the connection. It is never reused.
    pub(super) number: u64,
    pub(super) service: Service,
    pub(super) credentials: Credentials,
    pub(super) owner: QuotaOwner,
    pub(super) socket: OwnedFd,
}
