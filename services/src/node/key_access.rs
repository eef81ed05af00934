//! Which keys of cmap clients may write.
//!
//! A write takes effect or fails. Most keys of the configuration can change only by a reload of its
//! file, on all nodes at once. So a client that writes such a key learns immediately that this has
//! no effect.

use api::Right;
use ipc::message::CsError;

/// Prefixes of keys that mean something to the node. All others belong to clients.
const RESERVED: [&str; 10] = [
    "cfg.",
    "config.",
    "internal_configuration.",
    "logging.",
    "nodelist.",
    "quorum.",
    "runtime.",
    "system.",
    "totem.",
    "uidgid.",
];

/// Keys that clients may set nevertheless, but not delete. The node acts on each.
const COMMANDS: [&str; 4] = [
    "logging.debug",
    "quorum.cancel_wait_for_all",
    "quorum.expected_votes",
    "runtime.force_gather",
];

/// A key that clients may delete, too: the default applies then.
const SHUTDOWN_TIMEOUT: &str = "cfg.shutdown_timeout";

/// Prefixes of local settings, which only root may set and delete. The table of configuration keys
/// says which settings are local, and a test there compares the two.
const LOCAL: [&str; 5] = [
    // corosync-qdevice tracks these keys, and runs the heuristics as root.
    "logging.logger_subsys.QDEVICE.",
    "quorum.device.heuristics.",
    "quorum.device.net.",
    "uidgid.gid.",
    "uidgid.uid.",
];

/// Keys of parts of corosync that do not exist here: its flight recorder, resource monitor,
/// watchdog and load test.
const ABSENT: [&str; 4] = [
    "pload.",
    "resources.system.",
    "resources.watchdog_",
    "runtime.blackbox.",
];

/// The right that a client needs to set this key. `None`: no client can.
pub fn right_to_set(key: &str) -> Option<Right> {
    check_set(key).ok().map(|()| {
        if is_under(key, &LOCAL) {
            Right::Own
        } else {
            Right::Manage
        }
    })
}

/// Checks that a client with [that right](right_to_set) may set this key.
///
/// # Errors
/// `Access`: only the node writes the key. `NotSupported`: it belongs to a part that does not exist
/// here.
pub(crate) fn check_set(key: &str) -> Result<(), CsError> {
    if COMMANDS.contains(&key) {
        Ok(())
    } else {
        check_delete(key)
    }
}

/// Checks that a client with the same right may delete this key.
///
/// # Errors
/// As [`check_set`].
pub(crate) fn check_delete(key: &str) -> Result<(), CsError> {
    if is_under(key, &ABSENT) {
        Err(CsError::NotSupported)
    } else if is_under(key, &RESERVED) && !is_under(key, &LOCAL) && key != SHUTDOWN_TIMEOUT {
        Err(CsError::Access)
    } else {
        Ok(())
    }
}

fn is_under(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_sets_its_own_keys_and_those_that_take_effect() {
        for key in [
            "totem.token",
            "quorum.two_node",
            "logging.to_syslog",
            "runtime.members.1.status",
            "system.x",
        ] {
            assert_eq!(check_set(key), Err(CsError::Access), "{key}");
            assert_eq!(check_delete(key), Err(CsError::Access), "{key}");
        }
        for key in [
            "quorum.expected_votes",
            "cfg.shutdown_timeout",
            "quorum.device.net.host",
            "my.key",
            "totem",
        ] {
            assert_eq!(check_set(key), Ok(()), "{key}");
        }
        assert_eq!(
            check_set("runtime.blackbox.dump_state"),
            Err(CsError::NotSupported)
        );
        assert_eq!(check_delete("uidgid.gid.7"), Ok(()));
        assert_eq!(
            check_delete("quorum.expected_votes"),
            Err(CsError::Access),
            "this has no effect"
        );
    }
}
