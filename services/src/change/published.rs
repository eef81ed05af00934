//! Writes the result of a reload to cmap, for clients of libcfg such as `corosync-cfgtool -R`.
//!
//! | key                           | type   | value                                                                  |
//! |-------------------------------|--------|------------------------------------------------------------------------|
//! | `config.reload_status`        | i32    | result of the last reload: the code that the reload call returned      |
//! | `config.reload_error_message` | string | all reasons for a refusal, one line each, with the node's number first |
//! | `config.reload_error.NODEID`  | string | this node's reasons for the refusal                                    |
//! | `config.reload_waits_for`     | string | running nodes that the new node list lacks; it applies when they stop  |
//! | `config.reload_differs_on`    | string | members that lacked this node's file, so that nothing was applied      |
//!
//! The reasons exist only if the last reload was refused.

use std::collections::{BTreeMap, BTreeSet};

use ipc::message::{
    CsError,
    cmap::{Key, Value},
};
use protocol::NodeId;
use tracing::{info, warn};

use crate::{
    cmap::{Map, well_known},
    text::cut,
};

/// Prefix of the keys for single nodes.
const ERROR_PREFIX: &str = "config.reload_error.";

const ERROR_MESSAGE: Key = Key::constant("config.reload_error_message");

const DIFFERS_ON: Key = Key::constant("config.reload_differs_on");

const WAITS_FOR: Key = Key::constant("config.reload_waits_for");

/// Maximum length of a text in bytes. Clients have buffers of [`Value::BYTES_MAX`], including the
/// final zero.
const TEXT_BYTES_MAX: usize = Value::BYTES_MAX - 1;

/// Writes the reasons of a refused reload. Clients see the start and the end of the reload, as for
/// one that is applied.
pub(super) fn refused(map: &mut Map, error: CsError, reasons: &BTreeMap<NodeId, Vec<String>>) {
    map.set(well_known::TOTEM_RELOADING, 1u8);
    map.set(well_known::RELOADING, 1u8);
    forget_reasons(map);
    let mut all = String::new();
    for (node, lines) in reasons {
        for line in lines {
            all += &format!("node {node}: {line}\n");
        }
        if let Ok(key) = Key::new(format!("{ERROR_PREFIX}{node}")) {
            map.set(key, text(&lines.join("\n")));
        }
    }
    if !all.is_empty() {
        map.set(ERROR_MESSAGE, text(all.trim_end()));
    }
    map.set(well_known::RELOAD_STATUS, error as i32);
    map.set(well_known::TOTEM_RELOADING, 0u8);
    map.set(well_known::RELOADING, 0u8);
}

/// Logs and writes that a valid configuration takes effect when these nodes have stopped.
pub(super) fn postponed(map: &mut Map, nodes: &BTreeSet<NodeId>) {
    let nodes = Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ");
    warn!(
        nodes,
        "reload: nodes that are not in the new node list are still running; the new configuration \
         takes effect when corosync has stopped on them"
    );
    forget(map);
    map.set(WAITS_FOR, text(&nodes));
    map.set(well_known::RELOAD_STATUS, CsError::Ok as i32);
}

/// Logs and writes that these nodes lack this node's file. Clients see no start of a reload,
/// because there is nothing to read again.
pub(super) fn files_differ(
    map: &mut Map,
    nodes: &BTreeSet<NodeId>,
    differences: &BTreeMap<NodeId, Vec<String>>,
) {
    for (node, lines) in differences {
        lines.iter().for_each(|line| info!(%node, "reload: {line}"));
    }
    let nodes = Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ");
    warn!(
        nodes,
        "reload: other nodes have a different file, so no node has applied it yet"
    );
    forget_reasons(map);
    map.set(DIFFERS_ON, text(&nodes));
    map.set(well_known::RELOAD_STATUS, CsError::Ok as i32);
}

/// Deletes what earlier reloads have written.
pub(super) fn forget(map: &mut Map) {
    forget_reasons(map);
    map.delete(WAITS_FOR.as_str());
}

/// Deletes the reasons of an earlier reload.
fn forget_reasons(map: &mut Map) {
    let old: Vec<Key> = map.iter(ERROR_PREFIX).map(|(key, _)| key.clone()).collect();
    for key in old {
        map.delete(key.as_str());
    }
    map.delete(ERROR_MESSAGE.as_str());
    map.delete(DIFFERS_ON.as_str());
}

/// Truncates a text to [`TEXT_BYTES_MAX`] and replaces zero bytes, which a text in cmap cannot
/// contain.
fn text(text: &str) -> String {
    cut(text, TEXT_BYTES_MAX).replace('\0', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(map: &Map) -> Vec<(String, String)> {
        let entry = |(key, value): (&Key, &Value)| {
            let value = match value {
                Value::U8(number) => number.to_string(),
                Value::I32(number) => number.to_string(),
                other => other.as_str().unwrap_or("?").to_owned(),
            };
            (key.as_str().to_owned(), value)
        };
        map.iter("config.reload_").map(entry).collect()
    }

    #[test]
    fn the_reasons_stand_there_until_the_next_reload() {
        let node = |number| NodeId::new(number).expect("not zero");
        let lines = |lines: &[&str]| {
            lines
                .iter()
                .map(|line| (*line).to_owned())
                .collect::<Vec<_>>()
        };
        let reasons = BTreeMap::from([(node(2), lines(&["a", "b"])), (node(10), lines(&["c"]))]);
        let mut map = Map::default();
        refused(&mut map, CsError::InvalidParam, &reasons);
        let expected = [
            ("config.reload_error.10", "c"),
            ("config.reload_error.2", "a\nb"),
            (
                "config.reload_error_message",
                "node 2: a\nnode 2: b\nnode 10: c",
            ),
            ("config.reload_in_progress", "0"),
            ("config.reload_status", "7"),
        ];
        assert_eq!(
            entries(&map),
            expected.map(|(key, value)| (key.to_owned(), value.to_owned()))
        );

        refused(&mut map, CsError::TryAgain, &BTreeMap::new());
        let left = [
            ("config.reload_in_progress", "0"),
            ("config.reload_status", "6"),
        ];
        assert_eq!(
            entries(&map),
            left.map(|(key, value)| (key.to_owned(), value.to_owned()))
        );

        refused(
            &mut map,
            CsError::InvalidParam,
            &BTreeMap::from([(node(3), lines(&[&"x".repeat(40_000)]))]),
        );
        let longest = entries(&map)
            .into_iter()
            .map(|(_, value)| value.len())
            .max();
        assert_eq!(longest, Some(TEXT_BYTES_MAX));
        forget(&mut map);
        assert!(entries(&map).iter().all(|(key, _)| !key.contains("error")));
    }
}
