//! Which keys clients may write.
//!
//! A write takes effect or fails. Most keys of the configuration can change only by a reload of its file, on all nodes at
//! once. So a client that writes such a key learns immediately that this has no effect.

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

/// Keys that clients may set nevertheless. An entry with a dot at its end is a prefix.
const SETTABLE: [&str; 11] = [
    "cfg.shutdown_timeout",
    "logging.debug",
    "logging.logger_subsys.QDEVICE.",
    "quorum.cancel_wait_for_all",
    "quorum.device.heuristics.",
    "quorum.device.net.",
    "quorum.expected_votes",
    "quorum.force",
    "runtime.force_gather",
    "uidgid.gid.",
    "uidgid.uid.",
];

/// The subset that clients may delete, too: the default applies then.
const DELETABLE: [&str; 6] = [
    "cfg.shutdown_timeout",
    // corosync-qdevice reads these keys, and tracks their changes.
    "logging.logger_subsys.QDEVICE.",
    "quorum.device.heuristics.",
    "quorum.device.net.",
    "uidgid.gid.",
    "uidgid.uid.",
];

/// Keys of parts of corosync that do not exist here: its flight recorder, resource monitor, watchdog and load test.
const ABSENT: [&str; 4] = ["pload.", "resources.system.", "resources.watchdog_", "runtime.blackbox."];

/// Checks that a client may set this key.
///
/// # Errors
/// `Access`: only the node writes the key. `NotSupported`: it belongs to a part that does not exist here.
pub(super) fn check_set(key: &str) -> Result<(), CsError> {
    check(key, &SETTABLE)
}

/// Checks that a client may delete this key.
///
/// # Errors
/// As [`check_set`].
pub(super) fn check_delete(key: &str) -> Result<(), CsError> {
    check(key, &DELETABLE)
}

fn check(key: &str, allowed: &[&str]) -> Result<(), CsError> {
    let is_among = |names: &[&str]| {
        names.iter().any(|name| if name.ends_with('.') { key.starts_with(name) } else { key == *name })
    };
    if ABSENT.iter().any(|prefix| key.starts_with(prefix)) {
        Err(CsError::NotSupported)
    } else if is_among(&RESERVED) && !is_among(allowed) {
        Err(CsError::Access)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_sets_its_own_keys_and_those_that_take_effect() {
        for key in
            ["totem.token", "quorum.two_node", "logging.to_syslog", "runtime.members.1.status", "system.x"]
        {
            assert_eq!(check_set(key), Err(CsError::Access), "{key}");
            assert_eq!(check_delete(key), Err(CsError::Access), "{key}");
        }
        for key in
            ["quorum.expected_votes", "cfg.shutdown_timeout", "quorum.device.net.host", "my.key", "totem"]
        {
            assert_eq!(check_set(key), Ok(()), "{key}");
        }
        assert_eq!(check_set("runtime.blackbox.dump_state"), Err(CsError::NotSupported));
        assert_eq!(check_delete("uidgid.gid.7"), Ok(()));
        assert_eq!(check_delete("quorum.expected_votes"), Err(CsError::Access), "this has no effect");
    }
}
