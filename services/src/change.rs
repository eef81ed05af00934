//! Changes the configuration file or the cluster key on all nodes.

pub(crate) mod published;
pub(crate) mod transfer;
