//! The result of the last reload for `corosync-cfgtool`: libcfg returns only a code, and cmap has
//! the rest.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Error,
    cmap::{Client, Value},
};

use crate::{local_daemon::eviction_time, node_list::text};

/// The reasons of each node that has refused it, by nodeid.
///
/// # Errors
/// The errors of [`Client::entries`].
pub(crate) fn refusals(map: &Client) -> Result<BTreeMap<u32, Vec<String>>, Error> {
    const PREFIX: &str = "config.reload_error.";
    let entries = map.entries(PREFIX)?;
    let refusal = |key: &str, value: &Value| {
        let node = key.strip_prefix(PREFIX)?.parse().ok()?;
        Some((node, value.as_str()?.lines().map(str::to_owned).collect()))
    };
    Ok(entries
        .iter()
        .filter_map(|(key, value)| refusal(key.as_str(), value))
        .collect())
}

/// Waits for the end of a change of the votes, and returns what the votes of the file still wait
/// for, if anything.
///
/// # Errors
/// The errors of [`Client::get`].
pub(crate) fn votes_wait_for(map: &Client) -> Result<Option<String>, Error> {
    const CHANGE_MAX: Duration = Duration::from_secs(10);
    let until = Instant::now() + CHANGE_MAX + 2 * eviction_time(map);
    while matches!(map.get("runtime.quorum.changing"), Ok(Value::U8(1))) {
        if Instant::now() >= until {
            return Ok(Some(
                "the nodes have not stored the new votes yet: see `corosyncctl quorum explain`"
                    .to_owned(),
            ));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(text(map, "runtime.quorum.waiting")?.filter(|waiting| !waiting.is_empty()))
}
