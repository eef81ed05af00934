//! What the admin API asks of the cluster.

pub(crate) mod query;
