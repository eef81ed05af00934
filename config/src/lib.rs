//! Reads `corosync.toml` or `corosync.conf`: returns either a valid configuration or all errors
//! with their positions.
//!
//! [`load`] reads a file and the files that belong to it: the key file and the directory
//! `uidgid.d`. It resolves names, and determines which entry is the local node. All problems are
//! reported at once, each with its position. A configuration with errors is never partly used.
//! [`keys`] is the table of all keys.

#![forbid(unsafe_code)]

pub mod address;
pub mod arbiters;
mod check;
mod cmap_entries;
pub mod convert;
mod delta;
mod detection;
pub mod diagnostic;
pub mod edit;
mod host_lookup;
pub mod invitation;
pub mod keyfile;
pub mod keys;
mod loader;
mod neighbour;
pub mod new_node;
mod parser;
mod pasted;
pub mod replace;
pub mod sbd;
pub mod selection;
mod settings;
#[cfg(test)]
mod tests;
pub mod unit;

pub use delta::{Delta, Refusal, common_values, reload};
pub use detection::FailureDetection;
pub use diagnostic::{Diagnostic, Diagnostics, Ignored, Location, Severity};
pub use host_lookup::Host;
pub use loader::{
    conflicting_file, find, load, load_for_reload, next_file, parse, parse_on, text_of,
};
pub use neighbour::{CONF, NATIVE, cluster_text, stray};
pub use parser::{document::FILE_BYTES_MAX, file::text_from};
pub use settings::{
    ClusterSettings, Config, ExecutiveConfig, FileChoice, IpcSettings, IpcTransport, LogLevel,
    LoggingSettings, NodeSettings, ObserveSettings, Subsystem, SystemSettings, Timestamp,
    TypedValue,
};

/// The corosync version whose files and interfaces this project is compatible with.
pub const COROSYNC_VERSION: &str = "3.1.10";

/// The history's place in the state directory. It is hidden, because crmsh fails unless `rm -f` can
/// delete all that is visible.
pub const HISTORY_DIRECTORY: &str = ".history";
