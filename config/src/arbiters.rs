//! The value of `quorum.arbiters`: a list of entries such as
//! `5f3a09c1d2e4b677@192.0.2.3:5404,198.51.100.3:5404`.
//!
//! It is not in `quorum.device`, because other programs take that section for corosync-qdevice: pcs
//! would start its unit, and sbd would apply its timeouts.

use std::{
    collections::BTreeSet,
    fmt,
    hash::Hasher as _,
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    str::FromStr,
};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use protocol::arbiter::{ArbiterKeyId, ArbiterSecret, PORT};

use crate::{
    address,
    diagnostic::quoted,
    host_lookup::Host,
    keyfile::{self, KeyFileError},
};

/// The name of the quorum device that arbiters form, in the node's status.
pub const MODEL: &str = "arbiter";

/// Stands between the entries. Proxmox cannot read a value with spaces.
pub const SEPARATOR: &str = ";";

/// The most arbiters of a cluster.
pub const ARBITERS_MAX: usize = 5;

/// The most addresses of an arbiter.
pub const ADDRESSES_MAX: usize = 8;

/// An arbiter in the file.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ListedArbiter {
    /// Names its key, and the [file with its secret](secret_file). It is public.
    pub id: ArbiterKeyId,
    /// The addresses of one machine, at least one.
    pub addresses: Vec<SocketAddr>,
}

/// The file with an arbiter's secret. It is beside the cluster key, and as private.
pub fn secret_file(key_file: &Path, id: ArbiterKeyId) -> PathBuf {
    durable::with_ending(key_file, &format!(".arbiter-{id}"))
}

/// Writes that file, atomically and durably.
///
/// # Errors
/// If it cannot be written.
pub fn store_secret(file: &Path, secret: &ArbiterSecret) -> io::Result<()> {
    durable::replace(file, &secret.0, keyfile::MODE)
}

impl ListedArbiter {
    /// Reads its secret. `None`: there is no such file, which is usual on a new node.
    ///
    /// # Errors
    /// A message if the file cannot be used.
    pub(crate) fn read_secret(
        &self,
        host: &dyn Host,
        key_file: &Path,
        cluster_name: &str,
    ) -> Result<Option<ArbiterSecret>, String> {
        let path = secret_file(key_file, self.id);
        let name = quoted(&path.to_string_lossy());
        let file = match host.key(&path) {
            Ok(file) => file,
            Err(KeyFileError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            Err(error) => {
                return Err(format!(
                    "the arbiter's secret {name} cannot be used: {error}"
                ));
            }
        };
        match file.key.0[..].try_into().map(ArbiterSecret) {
            Ok(secret) if secret.key(cluster_name).id() == self.id => Ok(Some(secret)),
            _ => Err(format!(
                "the arbiter's secret {name} is damaged, or was made for a cluster with another \
                 name; see \"Replace or remove an arbiter\" in \
                 /usr/share/doc/corosync-rs/two-nodes.md"
            )),
        }
    }
}

impl fmt::Display for ListedArbiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(SocketAddr::to_string).collect();
        write!(f, "{}@{}", self.id, addresses.join(","))
    }
}

impl FromStr for ListedArbiter {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let (_, addresses) = word.split_once('@').unwrap_or_default();
        for text in addresses.split_terminator(',') {
            if parse_address(text).is_none() {
                address::check_with_port(text)?;
            }
        }
        let parsed = word.split_once('@').and_then(|(id, addresses)| {
            let id = HEX.decode(id.as_bytes()).ok()?.try_into().ok()?;
            Some(Self {
                id: ArbiterKeyId(u64::from_be_bytes(id)),
                addresses: addresses
                    .split(',')
                    .map(parse_address)
                    .collect::<Option<_>>()?,
            })
        });
        parsed
            .filter(|arbiter| arbiter.addresses.len() <= ADDRESSES_MAX)
            .ok_or_else(|| {
                format!(
                    "{} is not an arbiter: expected 16 hexadecimal digits, @, and up to \
                 {ADDRESSES_MAX} IP addresses with commas between them; `corosyncctl arbiter add` \
                 writes this key",
                    quoted(word)
                )
            })
    }
}

/// Parses the whole value.
///
/// # Errors
/// A message if a word is malformed, there are too many, or an id or an address occurs twice.
pub fn parse(text: &str) -> Result<Vec<ListedArbiter>, String> {
    let arbiters: Vec<ListedArbiter> = text
        .split(SEPARATOR)
        .map(str::parse)
        .collect::<Result<_, _>>()?;
    let mut ids = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for arbiter in &arbiters {
        if !ids.insert(arbiter.id) {
            return Err(format!("the arbiter {} is listed twice", arbiter.id));
        }
        if let Some(address) = arbiter
            .addresses
            .iter()
            .find(|address| !addresses.insert(**address))
        {
            return Err(format!("the arbiter address {address} is listed twice"));
        }
    }
    if arbiters.len() > ARBITERS_MAX {
        return Err(format!(
            "{} arbiters are listed, but at most {ARBITERS_MAX} are allowed",
            arbiters.len()
        ));
    }
    Ok(arbiters)
}

/// Parses the IP address of one machine, with or without a port.
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    let address: SocketAddr = text
        .parse()
        .ok()
        .or_else(|| Some((text.parse::<IpAddr>().ok()?, PORT).into()))?;
    let ip = address.ip().to_canonical();
    let address = if ip.is_ipv4() {
        (ip, address.port()).into()
    } else {
        address
    };
    (!ip.is_unspecified() && !ip.is_multicast() && address.port() != 0).then_some(address)
}

/// The value for [`votes::Rules::arbiters`]. It includes the addresses, because another machine may
/// answer at another one.
pub(crate) fn id(arbiters: &[ListedArbiter]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    for arbiter in arbiters.iter().collect::<BTreeSet<_>>() {
        hasher.write(&arbiter.id.0.to_be_bytes());
        for address in &arbiter.addresses {
            match address {
                SocketAddr::V4(address) => hasher.write(&address.ip().octets()),
                SocketAddr::V6(address) => {
                    hasher.write(&address.ip().octets());
                    hasher.write(&address.scope_id().to_be_bytes());
                }
            }
            hasher.write(&address.port().to_be_bytes());
        }
    }
    if arbiters.is_empty() {
        0
    } else {
        hasher.finish().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "5f3a09c1d2e4b677";

    #[test]
    fn a_list_is_read_back_and_its_order_does_not_matter() {
        let (one, two) = (
            format!("{ID}@192.0.2.3,[2001:db8::3]:7"),
            format!("{}@192.0.2.4", "0".repeat(16)),
        );
        let list = parse(&format!("{one};{two}")).unwrap();
        assert_eq!(
            list[0].to_string(),
            format!("{ID}@192.0.2.3:5404,[2001:db8::3]:7")
        );
        assert_eq!(id(&list), id(&parse(&format!("{two};{one}")).unwrap()));
        assert_ne!(id(&list), id(&parse(&format!("{one};{two}0")).unwrap()));
    }

    #[test]
    fn mistakes_are_refused() {
        let twice = format!("{ID}@192.0.2.3;{ID}@192.0.2.4");
        let addresses = ["", "gamma", "0.0.0.0", "192.0.2.3:0", "192.0.2.3,192.0.2.3"]
            .map(|it| format!("{ID}@{it}"));
        for text in addresses
            .iter()
            .map(String::as_str)
            .chain([ID, "12@192.0.2.3", &twice])
        {
            assert!(parse(text).is_err(), "{text}");
        }
        let error = parse(&format!("{ID}@192.0.2.3/24")).unwrap_err();
        assert!(error.contains("without a prefix"), "{error}");
    }
}
