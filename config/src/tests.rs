//! Tests of the whole crate: configuration texts in, settings or messages out.

mod cmap_entries;
mod conf;
mod convert;
mod corpus;
mod example;
mod fuzz;
mod good;
mod links;
mod quorum;
mod real_world;
mod reloadable;
mod typed;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use protocol::crypto::ClusterKey;
use services::executive::{Accounts, ExecutiveSettings};
use zeroize::Zeroizing;

use crate::{
    Config, Diagnostics, ExecutiveConfig,
    host_lookup::Host,
    keyfile::{KeyExposure, KeyFile, KeyFileError},
    parse_on,
};

/// A simulated machine without a network: its address is 192.0.2.1, its name "alpha.example.org".
struct FakeHost {
    addresses: Vec<IpAddr>,
    name: &'static str,
    key: Result<u32, io::ErrorKind>,
    arbiter_secret: Option<[u8; 32]>,
}

impl Default for FakeHost {
    fn default() -> Self {
        Self {
            addresses: vec![address(1)],
            name: "alpha.example.org",
            key: Ok(0o400),
            arbiter_secret: None,
        }
    }
}

impl Host for FakeHost {
    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let found: Vec<IpAddr> = match name {
            "alpha" => vec![address(1)],
            "beta" => vec![address(2)],
            "both" => vec![address(3), IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 3])],
            _ => return Err(io::Error::new(io::ErrorKind::NotFound, "no such host")),
        };
        Ok(found
            .into_iter()
            .map(|address| SocketAddr::new(address, port))
            .collect())
    }

    fn is_local(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address.ip())
    }

    fn host_name(&self) -> String {
        self.name.to_owned()
    }

    fn user(&self, name: &str) -> io::Result<Option<u32>> {
        Ok((name == "hacluster").then_some(189))
    }

    fn group(&self, name: &str) -> io::Result<Option<u32>> {
        Ok((name == "haclient").then_some(190))
    }

    fn key(&self, path: &Path) -> Result<KeyFile, KeyFileError> {
        if path.to_string_lossy().contains(".arbiter-") {
            let secret = self
                .arbiter_secret
                .ok_or(io::Error::from(io::ErrorKind::NotFound))?;
            return Ok(KeyFile {
                key: ClusterKey(Zeroizing::new(secret.to_vec())),
                exposure: None,
            });
        }
        let mode = self.key.map_err(io::Error::from)?;
        let key = ClusterKey(Zeroizing::new(vec![1; 256]));
        Ok(KeyFile {
            key,
            exposure: KeyExposure::of(mode, 0),
        })
    }
}

fn address(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, last))
}

const EXAMPLE: &str = include_str!("../../corosync.toml.example");

/// A list of two nodes; the first one is this node. Occupies lines 1 to 8 of a test file.
const NODES: &str = "\
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"192.0.2.1\"
[[nodelist.node]]
nodeid = 2
name = \"beta\"
ring0_addr = \"192.0.2.2\"
";

fn on(host: &FakeHost, text: &str) -> Result<Config, Diagnostics> {
    // The directory does not exist, so no file of this machine affects the result.
    parse_on(host, text, "c", Path::new("/nonexistent"))
}

/// Parses a text on the simulated machine.
pub(crate) fn parse(text: &str) -> Result<Config, Diagnostics> {
    on(&FakeHost::default(), text)
}

/// The configuration of [`NODES`] followed by `more`.
fn good(more: &str) -> Config {
    parse(&format!("{NODES}{more}")).unwrap_or_else(|problems| panic!("{problems}"))
}

/// The problems of [`NODES`] followed by `more`, one per line.
fn problems(more: &str) -> Vec<String> {
    lines(parse(&format!("{NODES}{more}")))
}

/// The warnings and notes about [`NODES`] followed by `more`.
fn warnings(more: &str) -> Vec<String> {
    good(more)
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn lines(result: Result<Config, Diagnostics>) -> Vec<String> {
    match result {
        Ok(config) => panic!("accepted: {config:?}"),
        Err(problems) => problems.to_string().lines().map(str::to_owned).collect(),
    }
}

/// [`NODES`] in the syntax of corosync.conf. Occupies lines 1 to 12 of a test file.
const CONF_NODES: &str = "\
nodelist {
  node {
    nodeid: 1
    name: alpha
    ring0_addr: 192.0.2.1
  }
  node {
    nodeid: 2
    name: beta
    ring0_addr: 192.0.2.2
  }
}
";

/// Parses a text as corosync.conf on the simulated machine.
fn as_conf(text: &str) -> Result<Config, Diagnostics> {
    parse_on(
        &FakeHost::default(),
        text,
        "c.conf",
        Path::new("/nonexistent"),
    )
}

/// All settings for the parts of a node, as text.
fn settings(config: &Config) -> String {
    let Config {
        executive,
        cluster,
        device_model,
        ipc,
        logging,
        system,
        observe,
        ..
    } = config;
    format!(
        "{executive:#?} {cluster:#?} {device_model:#?} {ipc:#?} {logging:#?} {system:#?} {observe:#?}"
    )
}

/// Checks that two configurations are equal, except for keys without an effect.
fn assert_same(before: &Config, after: &Config) {
    assert_eq!(settings(before), settings(after));
    // A conversion adds this key, because its default depends on the syntax.
    for (key, value) in after
        .cmap_entries()
        .filter(|(key, _)| *key != "totem.failure_detection")
    {
        assert!(
            before.cmap_entries().any(|entry| entry == (key, value)),
            "{key} = {value:?} is new"
        );
    }
}

/// The settings of the node's state machine, as the daemon assembles them.
pub(crate) fn executive(config: &Config) -> ExecutiveSettings {
    let ExecutiveConfig {
        mut ring,
        links,
        quorum,
        arbiters,
        detection: _,
    } = config.executive.clone();
    ring.message_bytes_max = services::MESSAGE_BYTES_MAX;
    ExecutiveSettings {
        ring,
        links,
        quorum,
        arbiters,
        config_version: config.version(),
        common_values: crate::common_values(&config.executive),
        addresses: config.cluster.local.addresses.clone(),
        bound: config.cluster.local.bound.clone(),
        accounts: Accounts {
            own_uid: 0,
            pacemaker_gid: config.pacemaker_gid,
        },
    }
}
