//! The cfg service.

pub(crate) mod node_table;
pub(crate) mod shutdown;
