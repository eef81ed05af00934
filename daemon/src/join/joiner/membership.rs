//! What a joining machine asks its own daemon.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use config::Config;
use corosync_client::{
    cmap,
    quorum::{self, TrackFlags},
};

use super::JoinError;

/// How long the daemon may take to join the ring and get its vote.
const START_MAX: Duration = Duration::from_secs(30);

/// How long to wait for one answer of the daemon.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// How often to ask the daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The name of the daemon's cluster. `None` if no daemon answers.
pub(super) fn running_cluster() -> Option<String> {
    let map = cmap::Client::connect(None).ok()?;
    Some(map.get("totem.cluster_name").ok()?.as_str()?.to_owned())
}

/// Waits until the node is a member of the cluster with its vote.
pub(super) fn await_membership(config: &Config) -> Result<(), JoinError> {
    // The next ring may have to wait for a silent member, and for its lease.
    let limit = START_MAX + 2 * config.executive.links.peer_timeout;
    let until = Instant::now() + limit;
    let mut lack = Lack::Ring;
    while Instant::now() < until {
        match Lack::ask(config) {
            Ok(None) => return Ok(()),
            Ok(Some(found)) => lack = found,
            // The daemon is busy while its ring changes.
            Err(_) => {}
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(JoinError::NoMember {
        seconds: limit.as_secs(),
        lack: lack.explain(config),
        node: config.cluster.local.node.get(),
    })
}

/// What a machine whose daemon was started still lacks.
enum Lack {
    /// It is in no ring with another node.
    Ring,
    /// Its ring has not given it a vote, for this reason.
    Vote(String),
}

impl Lack {
    /// Asks the local daemon. `None`: the machine has joined.
    fn ask(config: &Config) -> Result<Option<Self>, corosync_client::Error> {
        let quorum = quorum::Client::connect_within(None, ANSWER_MAX)?;
        quorum.track_start(TrackFlags::CURRENT)?;
        let Some(quorum::Event::NodeList { members, .. }) = quorum.dispatch(Some(ANSWER_MAX))?
        else {
            return Ok(Some(Self::Ring));
        };
        if members.len() < config.cluster.nodes.len().min(2) {
            return Ok(Some(Self::Ring));
        }
        if config.executive.quorum.is_none() {
            return Ok(None);
        }
        let map = cmap::Client::connect_within(None, ANSWER_MAX)?;
        let text = |key: &str| {
            Some(map.get(key).ok()?.as_str()?.to_owned()).filter(|text| !text.is_empty())
        };
        let own = config.cluster.local.node.to_string();
        if quorum.quorate()?
            && map.get("runtime.quorum.changing")? == cmap::Value::U8(0)
            && !text("runtime.quorum.without_vote")
                .is_some_and(|nodes| nodes.split(' ').any(|node| node == own))
        {
            return Ok(None);
        }
        let why = ["waiting", "pending", "reason"]
            .iter()
            .find_map(|key| text(&format!("runtime.quorum.{key}")));
        Ok(Some(Self::Vote(why.unwrap_or_default())))
    }

    fn explain(&self, config: &Config) -> String {
        match self {
            Self::Ring => {
                let ports = config
                    .cluster
                    .local
                    .addresses
                    .iter()
                    .map(|(_, address)| address.port());
                let ports: Vec<String> = ports
                    .collect::<BTreeSet<u16>>()
                    .iter()
                    .map(u16::to_string)
                    .collect();
                format!(
                    "is not in a ring with the other nodes. Check that no firewall blocks UDP \
                     port {} between them, in either direction",
                    ports.join(" and ")
                )
            }
            Self::Vote(why) => {
                format!("is in a ring with other nodes, but its vote does not count yet: {why}")
            }
        }
    }
}
