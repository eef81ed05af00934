//! The value of `quorum.arbiters`: a list of entries such as
//! `5f3a09c1d2e4b6770c11aa904be27d35@192.0.2.3:5404,198.51.100.3:5404`.
//!
//! It is not in `quorum.device`, because other programs take that section for corosync-qdevice: pcs
//! would start its unit, and sbd would apply its timeouts.

use std::{
    collections::BTreeSet,
    fmt,
    hash::Hasher as _,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use protocol::{
    arbiter::{ArbiterKey, ArbiterSettings, PORT},
    crypto::{KEY_LASTING_BYTES, Protection},
};

use crate::diagnostic::quoted;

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
    /// Random. With the cluster key it gives the arbiter's key; alone it is no secret.
    pub salt: [u8; 16],
    /// The addresses of one machine, at least one.
    pub addresses: Vec<SocketAddr>,
}

impl ListedArbiter {
    pub(crate) fn settings(&self, protection: &Protection) -> ArbiterSettings {
        let secret = protection
            .key()
            .map_or(&[][..], |key| &key.0[..key.0.len().min(KEY_LASTING_BYTES)]);
        ArbiterSettings {
            key: ArbiterKey::derive(secret, &self.salt),
            addresses: self.addresses.clone(),
        }
    }
}

impl fmt::Display for ListedArbiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(SocketAddr::to_string).collect();
        write!(f, "{}@{}", HEX.encode(&self.salt), addresses.join(","))
    }
}

impl FromStr for ListedArbiter {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let parsed = word.split_once('@').and_then(|(salt, addresses)| {
            let salt = HEX.decode(salt.as_bytes()).ok()?.try_into().ok()?;
            Some(Self {
                salt,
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
                    "{} is not an arbiter: expected 32 hexadecimal digits, @, and up to \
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
/// A message if a word is malformed, there are too many, or a salt or an address occurs twice.
pub fn parse(text: &str) -> Result<Vec<ListedArbiter>, String> {
    let arbiters: Vec<ListedArbiter> = text
        .split(SEPARATOR)
        .map(str::parse)
        .collect::<Result<_, _>>()?;
    let mut salts = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for arbiter in &arbiters {
        if !salts.insert(arbiter.salt) {
            return Err(format!(
                "the arbiter {} is listed twice",
                HEX.encode(&arbiter.salt)
            ));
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
        hasher.write(&arbiter.salt);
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

    const SALT: &str = "5f3a09c1d2e4b6770c11aa904be27d35";

    #[test]
    fn a_list_is_read_back_and_its_order_does_not_matter() {
        let (one, two) = (
            format!("{SALT}@192.0.2.3,[2001:db8::3]:7"),
            format!("{}@192.0.2.4", "0".repeat(32)),
        );
        let list = parse(&format!("{one};{two}")).unwrap();
        assert_eq!(
            list[0].to_string(),
            format!("{SALT}@192.0.2.3:5404,[2001:db8::3]:7")
        );
        assert_eq!(id(&list), id(&parse(&format!("{two};{one}")).unwrap()));
        assert_ne!(id(&list), id(&parse(&format!("{one};{two}0")).unwrap()));
    }

    #[test]
    fn mistakes_are_refused() {
        let twice = format!("{SALT}@192.0.2.3;{SALT}@192.0.2.4");
        let addresses = ["", "gamma", "0.0.0.0", "192.0.2.3:0", "192.0.2.3,192.0.2.3"]
            .map(|it| format!("{SALT}@{it}"));
        for text in addresses
            .iter()
            .map(String::as_str)
            .chain([SALT, "12@192.0.2.3", &twice])
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
