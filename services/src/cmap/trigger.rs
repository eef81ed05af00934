//! Keys that trigger an action when their value changes.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::cmap::{Key, Value};

use super::{
    map::{Author, JournalEntry, Map},
    well_known,
};
use crate::node::{
    effect::Verbosity,
    rights::{Access, Right, raise},
};

/// An action that a change of cmap has triggered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Trigger {
    /// Update the users and groups that may connect; see [`access`].
    Authorise,
    /// Form the ring again.
    Gather,
    /// Change the log level.
    LogLevel(Verbosity),
    /// Cancel `wait_for_all` on all nodes.
    CancelWaitForAll,
    /// Set the expected votes on all nodes.
    ExpectedVotes(u32),
    /// Set how long clients may take to object to a shutdown. `None`: the default.
    ShutdownTimeout(Option<Duration>),
}

/// The action that a client requests by this value. It is carried out even if the key has this
/// value already: expected votes, for example, may have changed in another way meanwhile.
pub(super) fn requested(key: &str, value: &Value) -> Option<Trigger> {
    let is = |known: &Key| key == known.as_str();
    match value {
        Value::U8(1) if is(&well_known::CANCEL_WAIT_FOR_ALL) => Some(Trigger::CancelWaitForAll),
        Value::U32(votes) if is(&well_known::EXPECTED_VOTES) => {
            Some(Trigger::ExpectedVotes(*votes))
        }
        value if is(&well_known::FORCE_GATHER) => {
            (value.as_str() == Some("yes")).then_some(Trigger::Gather)
        }
        value if is(&well_known::LOGGING_DEBUG) => match value.as_str()? {
            "off" => Some(Trigger::LogLevel(Verbosity::Normal)),
            "on" => Some(Trigger::LogLevel(Verbosity::Debug)),
            "trace" => Some(Trigger::LogLevel(Verbosity::Trace)),
            _ => None,
        },
        _ => None,
    }
}

/// The action that a change triggers, including a change from the configuration file.
pub(super) fn of(record: &JournalEntry) -> Option<Trigger> {
    let key = record.key.as_str();
    if key.starts_with("uidgid.") && record.author != Author::Node {
        return Some(Trigger::Authorise);
    }
    (key == well_known::SHUTDOWN_TIMEOUT.as_str()).then(|| {
        Trigger::ShutdownTimeout(match record.change.new_value() {
            Some(Value::U32(timeout_ms)) => Some(Duration::from_millis(u64::from(*timeout_ms))),
            _ => None,
        })
    })
}

/// Whether this value of a key has a meaning for the node. If not, the client has to learn that it
/// has no effect.
pub(super) fn accepts(key: &str, value: &Value) -> bool {
    let is = |known: &Key| key == known.as_str();
    if is(&well_known::EXPECTED_VOTES) || is(&well_known::SHUTDOWN_TIMEOUT) {
        matches!(value, Value::U32(_))
    } else if is(&well_known::CANCEL_WAIT_FOR_ALL) {
        matches!(value, Value::U8(_))
    } else if is(&well_known::FORCE_GATHER) {
        matches!(value.as_str(), Some("yes" | "no"))
    } else if is(&well_known::LOGGING_DEBUG) {
        requested(key, value).is_some()
    } else {
        let user = key
            .strip_prefix("uidgid.uid.")
            .or_else(|| key.strip_prefix("uidgid.gid."));
        // Any `u8` is accepted, but only 1 gives a right. Other keys than these take any value.
        let gives = matches!(value, Value::U8(_)) || right_of(value).is_some();
        user.is_none_or(|user| id_of(user).is_some() && gives)
    }
}

/// Whether a change of this key affects all nodes. Then it is sent through the ring, and refused if
/// the ring's queue is full.
pub(super) fn is_ordered(key: &[u8]) -> bool {
    [well_known::CANCEL_WAIT_FOR_ALL, well_known::EXPECTED_VOTES]
        .iter()
        .any(|ordered| ordered.as_str().as_bytes() == key)
}

/// Reads the allowed users and groups from cmap. Their keys end in the id. The value is the name of
/// a right, or corosync's `u8` value 1, which stands for [`Right::Use`]. Keys under
/// `uidgid.config.` come from the configuration file; root may add others. If an id has two keys,
/// the higher right counts.
pub(super) fn access(map: &Map) -> Access {
    let rights = |prefixes: [&str; 2]| {
        let mut rights = BTreeMap::new();
        for prefix in prefixes {
            for (key, value) in map.iter(prefix) {
                let id = key.as_str().strip_prefix(prefix).and_then(id_of);
                if let (Some(id), Some(right)) = (id, right_of(value)) {
                    raise(&mut rights, id, right);
                }
            }
        }
        rights
    };
    Access {
        uids: rights(["uidgid.config.uid.", "uidgid.uid."]),
        gids: rights(["uidgid.config.gid.", "uidgid.gid."]),
    }
}

/// The id at the end of a key. `None` if it is not written in the usual way.
fn id_of(name: &str) -> Option<u32> {
    name.parse().ok().filter(|id: &u32| id.to_string() == name)
}

fn right_of(value: &Value) -> Option<Right> {
    if *value == Value::U8(1) {
        Some(Right::Use)
    } else {
        Right::from_name(value.as_str()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_without_a_meaning_is_not_accepted() {
        let text = |text: &str| Value::from(text);
        for (key, good, bad) in [
            ("logging.debug", text("trace"), text("loud")),
            ("runtime.force_gather", text("yes"), text("maybe")),
            ("quorum.expected_votes", Value::U32(3), Value::U8(3)),
            ("quorum.cancel_wait_for_all", Value::U8(1), Value::U32(1)),
            ("cfg.shutdown_timeout", Value::U32(3), text("3")),
            ("uidgid.uid.7", Value::U8(1), Value::U32(1)),
        ] {
            assert!(accepts(key, &good) && !accepts(key, &bad), "{key}");
        }
        assert!(
            !accepts("uidgid.gid.haclient", &Value::U8(1)),
            "groups have numbers here"
        );
        assert!(accepts("my.key", &text("anything")));
    }

    #[test]
    fn only_the_byte_one_or_a_right_behind_a_plain_number_lets_a_user_in() {
        let mut map = Map::default();
        for (name, value) in [
            ("uidgid.config.uid.189", Value::U8(1)),
            ("uidgid.uid.7", Value::U8(1)),
            ("uidgid.uid.8", Value::U32(1)),
            ("uidgid.uid.9", Value::U8(2)),
            ("uidgid.uid.010", Value::U8(1)),
            ("uidgid.uid.", Value::U8(1)),
            ("uidgid.uid.5000000000", Value::U8(1)),
            ("uidgid.gid.190", Value::U8(1)),
            ("uidgid.gid.-1", Value::U8(1)),
            ("uidgid.gid.191", Value::from("read")),
            ("uidgid.gid.192", Value::from("everything")),
            ("uidgid.config.gid.193", Value::from("manage")),
            ("uidgid.gid.193", Value::from("read")),
        ] {
            map.set(Key::new(name).expect("a key"), value);
        }
        let access = access(&map);
        assert_eq!(
            access.uids,
            BTreeMap::from([(7, Right::Use), (189, Right::Use)])
        );
        let groups = BTreeMap::from([(190, Right::Use), (191, Right::Read), (193, Right::Manage)]);
        assert_eq!(access.gids, groups, "the higher of two rights counts");
    }
}
