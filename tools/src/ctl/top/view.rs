//! What `top` shows: the difference of two samples, as text, as JSON and as tables for the terminal.

use serde_json::{Value, json};

use super::{
    super::snapshot::{self, Snapshot},
    sample::{Bytes, Client, Sample},
};

/// The state of the cluster, with rates per second.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// The lines above the tables.
    pub(super) summary: Vec<String>,
    tokens: f64,
    frames: f64,
    resent: f64,
    snapshot: Snapshot,
    links: Vec<LinkRow>,
    clients: Vec<ClientRow>,
}

/// A link to another node, or this node itself.
#[derive(Clone, Debug)]
struct LinkRow {
    node: u32,
    /// Number and address of the link. `None` for a node without links, and for this node.
    link: Option<(usize, String)>,
    state: &'static str,
    latency_us: u32,
    lost_percent: u32,
    /// Bytes of messages and tokens that the node sends per second.
    sends: f64,
}

#[derive(Clone, Debug)]
struct ClientRow {
    client: Client,
    requests: f64,
    events: f64,
}

/// Cells under their headings.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Table {
    pub(super) heading: Vec<&'static str>,
    pub(super) rows: Vec<Vec<String>>,
}

/// Maximum number of clients shown; the busiest come first.
const CLIENTS_MAX: usize = 40;

impl View {
    pub(super) fn new(before: &Sample, now: &Sample) -> Self {
        let time = now.at.saturating_duration_since(before.at);
        let rate = |before, now| Sample::rate(before, now, time);
        let (ring, earlier) = (now.ring, before.ring);
        let [tokens, frames, resent] = [
            rate(earlier.tokens, ring.tokens),
            rate(earlier.frames, ring.frames),
            rate(earlier.resent, ring.resent),
        ];
        let clients = now.clients.iter().map(|(connection, client)| {
            // A new connection has no rate yet.
            let known = before.clients.get(connection).unwrap_or(client);
            ClientRow {
                requests: rate(known.requests, client.requests),
                events: rate(known.events, client.events),
                client: client.clone(),
            }
        });
        let mut clients: Vec<ClientRow> = clients.collect();
        clients.sort_by(|one, other| {
            let traffic = |row: &ClientRow| row.requests + row.events;
            traffic(other).total_cmp(&traffic(one)).then(one.client.pid.cmp(&other.client.pid))
        });
        clients.truncate(CLIENTS_MAX);
        Self {
            summary: vec![
                members(&now.snapshot),
                format!("token {tokens:.0}/s, frames sent {frames:.0}/s, retransmitted {resent:.0}/s"),
            ],
            tokens,
            frames,
            resent,
            links: links(before, now),
            clients,
            snapshot: now.snapshot.clone(),
        }
    }

    /// The links to all nodes.
    pub(super) fn nodes(&self) -> Table {
        let row = |row: &LinkRow| {
            let (number, address) = row.link.clone().map_or_else(
                || ("-".to_owned(), "-".to_owned()),
                |(number, address)| (number.to_string(), address),
            );
            let latency = match row.latency_us {
                0 => "-".to_owned(),
                latency => format!("{:.1} ms", f64::from(latency) / 1_000.0),
            };
            vec![
                snapshot::label(row.node, self.name(row.node)),
                number,
                address,
                row.state.to_owned(),
                latency,
                format!("{} %", row.lost_percent),
                amount(row.sends),
            ]
        };
        Table {
            heading: vec!["NODE", "LINK", "ADDRESS", "STATE", "LATENCY", "LOSS", "SENT/S"],
            rows: self.links.iter().map(row).collect(),
        }
    }

    /// The clients of this node.
    pub(super) fn clients(&self) -> Table {
        let row = |row: &ClientRow| {
            vec![
                row.client.name.escape_debug().to_string(),
                row.client.pid.to_string(),
                row.client.service.clone(),
                format!("{:.0}", row.requests),
                format!("{:.0}", row.events),
                row.client.unread.to_string(),
            ]
        };
        Table {
            heading: vec!["CLIENT", "PID", "SERVICE", "REQUESTS/S", "EVENTS/S", "UNREAD"],
            rows: self.clients.iter().map(row).collect(),
        }
    }

    pub(super) fn text(&self) -> String {
        format!("{}\n\n{}\n{}", self.summary.join("\n"), self.nodes().text(), self.clients().text())
    }

    pub(super) fn json(&self) -> Value {
        let link = |row: &LinkRow| {
            json!({
                "nodeid": row.node,
                "name": self.name(row.node),
                "link": row.link.as_ref().map(|(number, _)| number),
                "address": row.link.as_ref().map(|(_, address)| address),
                "state": row.state,
                "latency_us": row.latency_us,
                "lost_percent": row.lost_percent,
                "sent_bytes_per_second": row.sends,
            })
        };
        let client = |row: &ClientRow| {
            json!({
                "name": row.client.name,
                "pid": row.client.pid,
                "service": row.client.service,
                "requests_per_second": row.requests,
                "events_per_second": row.events,
                "unread_events": row.client.unread,
            })
        };
        json!({
            "quorate": self.snapshot.quorate,
            "members": self.snapshot.members,
            "tokens_per_second": self.tokens,
            "frames_per_second": self.frames,
            "retransmitted_per_second": self.resent,
            "links": self.links.iter().map(link).collect::<Vec<Value>>(),
            "clients": self.clients.iter().map(client).collect::<Vec<Value>>(),
        })
    }

    fn name(&self, node: u32) -> Option<&str> {
        self.snapshot.nodes.get(&node)?.name.as_deref()
    }
}

fn members(snapshot: &Snapshot) -> String {
    let name = snapshot.cluster_name.as_deref().unwrap_or("(no name)");
    let quorum = if snapshot.quorate { "quorate" } else { "NO QUORUM" };
    let (members, all) = (snapshot.members.len(), snapshot.nodes.len());
    format!("cluster {}: {members} of {all} nodes, {quorum}", name.escape_debug())
}

fn links(before: &Sample, now: &Sample) -> Vec<LinkRow> {
    let time = now.at.saturating_duration_since(before.at);
    let rates = |node: u32, link: usize| {
        let bytes = now.links.get(&(node, link)).copied().unwrap_or_default();
        let earlier: Bytes = before.links.get(&(node, link)).copied().unwrap_or(bytes);
        let rate = |before, now| Sample::rate(before, now, time);
        (rate(earlier.received, bytes.received), rate(earlier.sent, bytes.sent))
    };
    let mut rows = Vec::new();
    for (&number, node) in &now.snapshot.nodes {
        let presence = if now.snapshot.is_here(number) { "member" } else { "not in the ring" };
        let alone =
            LinkRow { node: number, link: None, state: presence, latency_us: 0, lost_percent: 0, sends: 0.0 };
        if number == now.snapshot.node {
            // It sends the same to each node, so the fastest link shows it.
            let sends = now.links.keys().map(|&(node, link)| rates(node, link).1).fold(0.0, f64::max);
            rows.push(LinkRow { state: "this node", sends, ..alone });
            continue;
        }
        if node.links.is_empty() {
            rows.push(alone);
            continue;
        }
        rows.extend(node.links.iter().map(|link| LinkRow {
            link: Some((link.number, link.destination.to_string())),
            state: match (link.is_connected, now.snapshot.is_here(number)) {
                (false, _) => "not connected",
                (true, false) => "not in the ring",
                (true, true) if link.is_in_use => "in use",
                (true, true) => "connected",
            },
            latency_us: link.latency_us,
            lost_percent: link.lost_from_percent.max(link.lost_to_percent),
            sends: rates(number, link.number).0,
            ..alone.clone()
        }));
    }
    rows
}

/// Formats a byte count with its unit.
pub(crate) fn amount(bytes: f64) -> String {
    let units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    let fits = units.into_iter().find(|(size, _)| bytes >= *size);
    fits.map_or_else(|| format!("{bytes:.0} B"), |(size, unit)| format!("{:.1} {unit}", bytes / size))
}

impl Table {
    /// The width of each column.
    pub(super) fn widths(&self) -> Vec<usize> {
        let widest = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
            cells.chain(self.heading.get(column).map(|name| name.len())).max().unwrap_or(0)
        };
        (0..self.heading.len()).map(widest).collect()
    }

    fn text(&self) -> String {
        let widths = self.widths();
        let line = |cells: Vec<&str>| {
            let cells = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
        };
        let rows = self.rows.iter().map(|row| line(row.iter().map(String::as_str).collect()));
        std::iter::once(line(self.heading.clone())).chain(rows).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let table = Table { heading: vec!["A", "LONG"], rows: vec![row(["one", "1"]), row(["b", "2"])] };
        assert_eq!(table.text(), "A    LONG\none  1\nb    2\n");
    }

    #[test]
    fn an_amount_has_a_unit_of_its_size() {
        assert_eq!(
            [0.0, 999.0, 1_500.0, 2.5e6, 3e9].map(amount),
            ["0 B", "999 B", "1.5 kB", "2.5 MB", "3.0 GB"]
        );
    }
}
