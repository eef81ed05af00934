//! Keys that the node itself reads or writes.

use ipc::message::{Service, cmap::Key};
use protocol::NodeId;

/// Version of the configuration file, which its author maintains.
pub(crate) const CONFIG_VERSION: Key = Key::constant("totem.config_version");

/// The `u8` value 1 cancels `wait_for_all` on all nodes.
pub(crate) const CANCEL_WAIT_FOR_ALL: Key = Key::constant("quorum.cancel_wait_for_all");

/// The value "yes" makes the node form its ring again.
pub(crate) const FORCE_GATHER: Key = Key::constant("runtime.force_gather");

/// Sum of all nodes' votes when all nodes are present.
pub(crate) const EXPECTED_VOTES: Key = Key::constant("quorum.expected_votes");

/// "on", "off" or "trace": whether debug messages are logged.
pub(crate) const LOGGING_DEBUG: Key = Key::constant("logging.debug");

/// Milliseconds that clients have to object to a shutdown.
pub(crate) const SHUTDOWN_TIMEOUT: Key = Key::constant("cfg.shutdown_timeout");

/// 1 while cmap applies a new configuration. qdevice waits until it is 0 again.
pub(crate) const TOTEM_RELOADING: Key = Key::constant("config.totemconfig_reload_in_progress");

/// Always has the same value as [`TOTEM_RELOADING`].
pub(crate) const RELOADING: Key = Key::constant("config.reload_in_progress");

/// Result of the last reload: the code that the reload call returned.
pub(crate) const RELOAD_STATUS: Key = Key::constant("config.reload_status");

/// Why there is no verdict on quorum yet. Empty if there is one.
pub(crate) const QUORUM_PENDING: Key = Key::constant("runtime.quorum.pending");

/// A key for a node that is or was in a ring with this one.
pub(crate) fn member(node: NodeId, name: &str) -> Key {
    built(format!("runtime.members.{node}.{name}"))
}

/// A key for the statistics of a service.
pub(super) fn service(service: Service, name: &str) -> Key {
    built(format!("runtime.services.{service}.{name}"))
}

/// Builds a key from numbers and fixed names, which are always valid.
pub(super) fn built(name: String) -> Key {
    Key::new(name).expect("numbers and fixed names form a valid key")
}
