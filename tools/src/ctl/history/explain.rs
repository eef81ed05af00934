//! Why a node was lost: from its own event log, or from those of the other nodes.

use std::collections::BTreeSet;

use super::{Names, Row, duration};

/// A node that a ring has lost.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Loss {
    pub(super) node: u32,
    /// When it joined the ring that lost it.
    pub(super) joined: i64,
    /// When the first and the last node detected the loss.
    pub(super) start: i64,
    pub(super) end: i64,
    /// The nodes that continued without it.
    pub(super) by: BTreeSet<u32>,
    /// When it rejoined them.
    pub(super) back: Option<i64>,
}

/// A cause in one word, and in a sentence that names the node.
pub(super) type Cause = (&'static str, String);

/// Events related to a loss precede it by at most this long: the peer timeout plus the token timeout.
const BEFORE_MS: i64 = 15_000;

/// Events related to a loss follow it within this time.
const AFTER_MS: i64 = 3_000;

/// Clocks that differ by less are not corrected.
const CLOCKS_MS: i64 = 1_000;

impl Loss {
    /// Whether this time is shortly before or after the loss. Events in the node's earlier and later rings belong to other
    /// losses.
    pub(super) fn is_near(&self, time: i64) -> bool {
        let end = self.back.unwrap_or(i64::MAX).min(self.end + AFTER_MS);
        time > self.joined && (self.start - BEFORE_MS..=end).contains(&time)
    }

    /// Whether the node was out of the ring at this time, or shortly before.
    pub(super) fn covers(&self, time: i64) -> bool {
        time >= self.start - AFTER_MS && self.back.is_none_or(|back| time <= back + CLOCKS_MS)
    }

    /// The cause in the node's own event log, from that time or from its return.
    pub(super) fn own_cause(&self, rows: &[Row], names: &Names) -> Option<Cause> {
        let node = names.label(self.node);
        let own = || rows.iter().filter(move |row| row.on == self.node);
        let last = own().rfind(|row| row.time <= self.start + CLOCKS_MS);
        if let Some(row) = last.filter(|row| row.kind == "stopped" && self.is_near(row.time)) {
            return Some(stopped(row.cause(), &node));
        }
        // The row is written when the node resumes.
        let is_meanwhile = |row: &&Row| {
            let began = row.time - row.lasted_ms.unwrap_or_default();
            row.kind == "paused" && began <= self.end && row.time >= self.start - CLOCKS_MS
        };
        if let Some(row) = own().find(is_meanwhile) {
            let lasted = duration(row.lasted_ms.unwrap_or_default());
            let text = if self.was_awaited(rows) {
                format!("{node} was paused for {lasted}, longer than announced.")
            } else {
                format!("{node} was paused for {lasted}: its host was suspended or overloaded.")
            };
            return Some(("paused", text));
        }
        // A node that restarts within the peer timeout is lost only by that.
        let is_restart = |row: &Row| row.kind == "started" && self.is_near(row.time);
        let next = own().find(|row| row.time > self.start || is_restart(row))?;
        match (next.kind.as_str(), next.cause()) {
            ("started", "crash") => {
                let text = format!("corosync on {node} crashed or was killed.");
                Some(("crash", text))
            }
            ("started", "machine_restart") => {
                let text = format!("{node} rebooted or lost power.");
                Some(("machine_restart", text))
            }
            _ => None,
        }
    }

    /// Whether the others had waited for the node, and the announced time had expired.
    fn was_awaited(&self, rows: &[Row]) -> bool {
        let is_end = |row: &&Row| row.kind == "pause_over" && row.cause() == "time_over";
        rows.iter().filter(is_end).any(|row| row.nodes.contains(&self.node) && self.is_near(row.time))
    }

    /// The cause as observed by the other nodes, or indirectly by the node itself.
    pub(super) fn seen_cause(&self, rows: &[Row], names: &Names) -> Cause {
        let (node, others) = (names.label(self.node), names.list(&self.by));
        let near = || rows.iter().filter(move |row| self.is_near(row.time));
        let about = || near().filter(move |row| row.on != self.node && row.nodes.contains(&self.node));
        let own = || near().filter(move |row| row.on == self.node && row.kind == "peer_down");
        let is_down = |cause: &str| about().any(|row| row.kind == "peer_down" && row.cause() == cause);
        if about().any(|row| row.kind == "ring" && row.cause() == "left") {
            return stopped("asked", &node);
        }
        // If only one of many nodes reports a problem with the node, the fault is at the reporter's end.
        let has = |kind: &str| {
            let reports = about().filter(|row| row.kind == kind && self.is_open(row, rows));
            reports.map(|row| row.on).collect::<BTreeSet<u32>>().len() * 2 > self.by.len()
        };
        let bad_link = |kind: &str| {
            let row = about().find(|row| row.kind == kind);
            let text = row.map(|row| names.complete(&row.text)).unwrap_or_default();
            ("poor_link", format!("the link to {node} was degraded: {text}."))
        };
        // A stall leaves the links up.
        let is_up = !about().chain(own()).any(|row| row.kind == "peer_down");
        if let Some(row) = near().find(|row| row.kind == "stalled" && is_up) {
            let text = names.complete(&row.text);
            ("stalled", format!("{node} was separated from {others} because a message did not pass: {text}."))
        } else if is_down("base_size_lost") {
            ("base_size_lost", format!("only small packets passed to and from {node}: check the path MTU."))
        } else if is_down("restarted") {
            ("restarted", format!("corosync on {node} was restarted."))
        } else if about().any(|row| row.kind == "address_taken") {
            let text = format!(
                "packets to {node} did not arrive: another machine answers at its address, or a firewall rejects them."
            );
            ("address_taken", text)
        } else if is_down("crashed") {
            ("crash", format!("corosync on {node} crashed or was killed."))
        } else if is_down("unreachable") {
            let text = format!(
                "the host of {node} rejected packets: corosync had exited, or a firewall blocked it."
            );
            ("unreachable", text)
        } else if has("losses") {
            bad_link("losses")
        } else if is_down("one_way") {
            ("one_way", format!("packets passed from {node} to {others}, but not back."))
        } else if own().any(|row| row.cause() == "one_way") {
            ("one_way", format!("packets passed from {others} to {node}, but not back."))
        } else if has("peer_poor") {
            bad_link("peer_poor")
        } else if own().next().is_some() {
            let text =
                format!("{node} was cut off: it was running, but no packets passed between it and {others}.");
            ("cut_off", text)
        } else {
            let text = format!("nothing was received from {node}: a network, host or power failure.");
            ("silent", text)
        }
    }

    /// Whether a fault was still active when the node was lost.
    fn is_open(&self, row: &Row, rows: &[Row]) -> bool {
        let end = match row.kind.as_str() {
            "peer_poor" => "peer_good",
            "losses" => "losses_over",
            _ => return true,
        };
        let is_end = |later: &Row| {
            let is_same = later.kind == end && later.on == row.on && later.nodes == row.nodes;
            is_same && (row.time..self.start).contains(&later.time)
        };
        !rows.iter().any(is_end)
    }
}

/// The cause of a clean exit of the daemon.
fn stopped(cause: &str, node: &str) -> Cause {
    match cause {
        "killed" => ("killed", format!("{node} was killed by a client (corosync-cfgtool -k).")),
        "duplicate_node" => ("duplicate_node", format!("{node} exited: another live node uses its nodeid.")),
        "restart" => ("stopped", format!("{node} was restarted by corosyncctl restart.")),
        "copied" => ("copied", format!("{node} had to restart: it was restored from a snapshot.")),
        "port_taken" => {
            ("port_taken", format!("corosync on {node} exited: another process is using its UDP port."))
        }
        "failed" => ("failed", format!("corosync on {node} failed: see its log.")),
        _ => ("stopped", format!("{node} was stopped.")),
    }
}
