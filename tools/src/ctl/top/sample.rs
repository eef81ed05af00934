//! The state of the cluster and its counters at one moment.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use corosync_client::{
    CsError, Error,
    cmap::{self, MapId, Value},
};

use super::super::snapshot::{self, Snapshot};
use crate::{Failure, local_daemon::Daemon};

/// A link, by node and number.
pub(crate) type LinkKey = (u32, usize);

/// The values read in one sample.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) snapshot: Snapshot,
    /// Bytes of ring frames from and to the node, by link.
    pub(crate) links: BTreeMap<LinkKey, Bytes>,
    pub(crate) ring: RingCounters,
    /// Client connections, by key prefix.
    pub(crate) clients: BTreeMap<String, Client>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Bytes {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct RingCounters {
    /// Number of tokens received.
    pub(crate) tokens: u64,
    /// Frames with messages that this node has sent.
    pub(crate) frames: u64,
    /// Frames retransmitted because another node missed them.
    pub(crate) resent: u64,
}

/// A connection of a client on this node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) pid: u32,
    /// The service, for example `cpg`.
    pub(crate) service: String,
    pub(crate) requests: u64,
    pub(crate) events: u64,
    /// Events that it has not read yet.
    pub(crate) unread: u64,
}

impl Sample {
    pub(crate) fn take(daemon: &Daemon) -> Result<Self, Failure> {
        let mut snapshot = Snapshot::take(daemon)?;
        snapshot::add_links(daemon, &mut snapshot)?;
        let services = services(&daemon.cmap()?)?;
        let figures = daemon.cmap()?;
        figures.use_map(MapId::Stats)?;
        let count = |key: &str| count(&figures, key);
        let ring = RingCounters {
            tokens: count("stats.srp.orf_token_rx")?,
            frames: count("stats.srp.mcast_tx")?,
            resent: count("stats.srp.mcast_retx")?,
        };
        let mut links = BTreeMap::new();
        let others = snapshot.nodes.iter().filter(|(node, _)| **node != snapshot.node);
        for (node, link) in
            others.flat_map(|(node, listed)| listed.links.iter().map(move |link| (*node, link)))
        {
            let prefix = format!("stats.knet.node{node}.link{}", link.number);
            let bytes = Bytes {
                received: count(&format!("{prefix}.rx_data_bytes"))?,
                sent: count(&format!("{prefix}.tx_data_bytes"))?,
            };
            links.insert((node, link.number), bytes);
        }
        let clients = clients(&figures.entries("stats.ipcs.service")?, &services);
        Ok(Self { at: Instant::now(), snapshot, links, ring, clients })
    }

    /// The per-second rate of a counter. A counter that was reset counts from 0.
    pub(crate) fn rate(before: u64, now: u64, time: Duration) -> f64 {
        let growth = now.checked_sub(before).unwrap_or(now);
        if time.is_zero() { 0.0 } else { growth as f64 / time.as_secs_f64() }
    }
}

/// A counter; 0 if the daemon does not have it.
fn count(map: &cmap::Client, key: &str) -> Result<u64, Error> {
    match map.get(key) {
        Ok(value) => Ok(number(&value)),
        Err(Error::Service(CsError::NotExist)) => Ok(0),
        Err(error) => Err(error),
    }
}

fn number(value: &Value) -> u64 {
    match *value {
        Value::U64(number) => number,
        Value::U32(number) => number.into(),
        _ => 0,
    }
}

/// The names of the services by number, such as `cpg`.
fn services(map: &cmap::Client) -> Result<BTreeMap<String, String>, Error> {
    const PREFIX: &str = "internal_configuration.service.";
    let name = |(key, value): (cmap::Key, Value)| {
        let number = key.as_str().strip_prefix(PREFIX)?.strip_suffix(".name")?;
        Some((number.to_owned(), value.as_str()?.trim_start_matches("corosync_").to_owned()))
    };
    Ok(map.entries(PREFIX)?.into_iter().filter_map(name).collect())
}

/// Collects connections from keys such as `stats.ipcs.service2.4711.0x7f.requests`.
fn clients(entries: &[(cmap::Key, Value)], services: &BTreeMap<String, String>) -> BTreeMap<String, Client> {
    let mut clients = BTreeMap::<String, Client>::new();
    for (key, value) in entries {
        let Some((connection, field)) = key.as_str().rsplit_once('.') else { continue };
        let parts: Vec<&str> = connection.split('.').collect();
        let [_, _, service, pid, _] = parts[..] else { continue };
        let client = clients.entry(connection.to_owned()).or_default();
        let service = service.trim_start_matches("service");
        client.service = services.get(service).map_or(service, String::as_str).to_owned();
        client.pid = pid.parse().unwrap_or(0);
        match field {
            "procname" => client.name = value.as_str().unwrap_or_default().to_owned(),
            "requests" => client.requests = number(value),
            "dispatched" => client.events = number(value),
            "queued" => client.unread = number(value),
            _ => {}
        }
    }
    clients.retain(|_, client| client.pid != std::process::id());
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_what_the_keys_of_its_connection_say() {
        let entry = |name: &str, value: Value| {
            (cmap::Key::new(format!("stats.ipcs.service2.4711.0x7f.{name}")).expect("a key"), value)
        };
        let entries = [
            entry("procname", "attrd".into()),
            entry("requests", Value::U64(70)),
            entry("dispatched", Value::U64(900)),
            entry("queued", Value::U32(3)),
            entry("overload", Value::U64(1)),
        ];
        let services = BTreeMap::from([("2".to_owned(), "cpg".to_owned())]);
        let expected = Client {
            name: "attrd".to_owned(),
            pid: 4711,
            service: "cpg".to_owned(),
            requests: 70,
            events: 900,
            unread: 3,
        };
        assert_eq!(clients(&entries, &services).into_values().collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn a_counter_that_was_reset_counts_from_zero() {
        let second = Duration::from_secs(1);
        assert_eq!(Sample::rate(100, 150, second), 50.0);
        assert_eq!(Sample::rate(100, 20, second), 20.0);
        assert_eq!(Sample::rate(100, 150, Duration::ZERO), 0.0);
    }
}
