//! The timeouts and the window of simulated nodes. They come from the daemon's own parser, so that
//! no default exists twice.

use std::{
    collections::BTreeMap, fmt::Write as _, io, net::SocketAddr, path::Path, sync::Mutex,
    time::Duration,
};

use config::{
    ExecutiveConfig, FailureDetection, Host,
    keyfile::{KeyFile, KeyFileError},
};
use protocol::{crypto::ClusterKey, links::LinkPing, ring::RingSettings};

/// The timers; the names are those of `RingSettings` and `LinkSettings`.
#[expect(missing_docs, reason = "documented where they are used")]
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub token_timeout: Duration,
    pub token_retransmit: Duration,
    pub token_hold: Duration,
    pub join: Duration,
    pub consensus: Duration,
    pub merge: Duration,
    pub listen: Duration,
    pub heartbeat: Duration,
    pub peer_timeout: Duration,
    pub ping: LinkPing,
}

impl Timing {
    /// The timers of a file with so many nodes and these lines in its section `totem`.
    pub fn of_file(nodes: usize, totem: &str) -> Self {
        let ExecutiveConfig { ring, links, .. } = parse(nodes, totem);
        Self {
            token_timeout: ring.token_timeout,
            token_retransmit: ring.token_retransmit,
            token_hold: ring.token_hold,
            join: ring.join,
            consensus: ring.consensus,
            merge: ring.merge,
            listen: ring.listen,
            heartbeat: links.heartbeat,
            peer_timeout: links.peer_timeout,
            ping: links.pings[0],
        }
    }

    /// The defaults of a new cluster.
    pub fn shipped(nodes: usize) -> Self {
        Self::of_file(nodes, "")
    }

    /// The defaults of a `corosync.conf`.
    pub fn migrated(nodes: usize) -> Self {
        Self::of_file(nodes, "failure_detection = 'compatible'")
    }

    /// The defaults of `fast`.
    pub fn fast(nodes: usize) -> Self {
        Self::of_file(nodes, "failure_detection = 'fast'")
    }

    /// Short timeouts, with which a silent node is evicted after this time.
    pub fn for_token(token: Duration) -> Self {
        Self::with_token(FailureDetection::Fast, token)
    }

    /// The timers of a `corosync.conf` with this token timeout.
    pub fn compatible(token: Duration) -> Self {
        Self::with_token(FailureDetection::Compatible, token)
    }

    fn with_token(detection: FailureDetection, token: Duration) -> Self {
        let detection = detection.name();
        Self::of_file(
            2,
            &format!(
                "failure_detection = '{detection}'\ntoken = {}",
                token.as_millis()
            ),
        )
    }

    /// The shipped defaults, for one of the seeds 2n and 2n + 1. The choice is independent of the
    /// remainders by which the runs choose their other features.
    pub fn shipped_for(seed: u64, nodes: usize) -> Option<Self> {
        match seed.count_ones() % 4 {
            1 => Some(Self::shipped(nodes)),
            3 => Some(Self::migrated(nodes)),
            _ => None,
        }
    }

    /// A time that was chosen for a peer timeout of one second, in proportion to this one.
    pub fn scale(&self, time: Duration) -> Duration {
        time.mul_f64(self.peer_timeout.as_secs_f64().max(1.0))
    }

    /// Within this time, connected nodes are in one ring and synchronised, whatever happened
    /// before.
    pub fn settle_max(&self) -> Duration {
        (self.token_timeout + self.consensus + 2 * self.join + Duration::from_secs(1)) * 4
            + 2 * (self.merge + self.peer_timeout)
    }
}

/// Short timeouts, which keep a scenario cheap.
impl Default for Timing {
    fn default() -> Self {
        Self::fast(2)
    }
}

/// The ring's settings in a file that sets none.
pub fn default_ring() -> RingSettings {
    parse(2, "").ring
}

/// Gives a ring the window of such a file.
pub fn set_default_window(settings: &mut RingSettings) {
    let defaults = default_ring();
    settings.window_size = defaults.window_size;
    settings.max_messages = defaults.max_messages;
}

fn parse(nodes: usize, totem: &str) -> ExecutiveConfig {
    // A run asks again at each start of a node, and parsing is slower than that start.
    static PARSED: Mutex<BTreeMap<String, ExecutiveConfig>> = Mutex::new(BTreeMap::new());
    let mut text = format!("[totem]\n{totem}\n");
    for node in 1..=nodes {
        let _ = writeln!(
            text,
            "[[nodelist.node]]\nnodeid = {node}\nring0_addr = '10.0.0.{node}'"
        );
    }
    let mut parsed = PARSED.lock().expect("all files are valid");
    let config = parsed.entry(text).or_insert_with_key(|text| {
        let config = config::parse_on(&FirstNode, text, "corosync.toml", Path::new("/"));
        config.expect("a valid file").executive
    });
    config.clone()
}

/// The machine of node 1.
struct FirstNode;

impl Host for FirstNode {
    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![SocketAddr::new(
            name.parse().map_err(io::Error::other)?,
            port,
        )])
    }

    fn is_local(&self, address: SocketAddr) -> bool {
        address.ip() == std::net::Ipv4Addr::new(10, 0, 0, 1)
    }

    fn host_name(&self) -> String {
        String::new()
    }

    fn user(&self, _name: &str) -> io::Result<Option<u32>> {
        Ok(None)
    }

    fn group(&self, _name: &str) -> io::Result<Option<u32>> {
        Ok(None)
    }

    fn key(&self, _path: &Path) -> Result<KeyFile, KeyFileError> {
        Ok(KeyFile {
            key: ClusterKey(vec![1; 128].into()),
            exposure: None,
        })
    }
}
