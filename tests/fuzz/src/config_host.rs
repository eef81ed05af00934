//! The whole parser on a simulated machine, for the fuzz targets.

use std::{io, net::SocketAddr, path::Path};

use config::{
    Config, Diagnostics, Host,
    keyfile::{KeyFile, KeyFileError},
    parse_on,
};
use protocol::crypto::ClusterKey;
use zeroize::Zeroizing;

/// Parses a `corosync.toml` without access to this machine.
///
/// # Errors
/// As for [`parse`](config::parse).
pub fn parse(text: &str) -> Result<Config, Diagnostics> {
    parse_on(&Nowhere, text, "corosync.toml", Path::new("/nonexistent"))
}

/// Parses a `corosync.conf` without access to this machine.
///
/// # Errors
/// As for [`parse`](config::parse).
pub fn parse_conf(text: &str) -> Result<Config, Diagnostics> {
    parse_on(&Nowhere, text, "corosync.conf", Path::new("/nonexistent"))
}

/// A simulated machine without network, user database and files.
struct Nowhere;

impl Host for Nowhere {
    fn resolve(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        match name.parse() {
            Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
            Err(_) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn is_local(&self, address: SocketAddr) -> bool {
        matches!(address.ip(), std::net::IpAddr::V4(ip) if ip.octets()[3] == 1)
    }

    fn host_name(&self) -> String {
        "alpha".to_owned()
    }

    fn user(&self, name: &str) -> io::Result<Option<u32>> {
        Ok((name == "hacluster").then_some(189))
    }

    fn group(&self, name: &str) -> io::Result<Option<u32>> {
        Ok((name == "haclient").then_some(190))
    }

    fn key(&self, _path: &Path) -> Result<KeyFile, KeyFileError> {
        Ok(KeyFile {
            key: ClusterKey(Zeroizing::new(vec![1; 32])),
            exposure: None,
        })
    }
}
