//! A `corosync.conf`, as far as scripts vary it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::Ipv4Addr,
    path::Path,
};

use crate::{
    LinkNumber, Network, NodeNumber, PORT,
    qdevice::{self, DeviceSpec},
};

/// Machines, by the last byte of their addresses. Scripts name them by letters, because their node
/// ids can change.
pub(super) type Hosts = BTreeSet<NodeNumber>;

/// Parses letters such as `abd`.
pub(super) fn hosts(letters: &str) -> Hosts {
    let is_valid = letters.bytes().all(|letter| letter.is_ascii_lowercase());
    assert!(is_valid, "{letters:?} names no hosts");
    letters.bytes().map(|letter| letter - b'a' + 1).collect()
}

pub(super) fn letter(host: NodeNumber) -> char {
    char::from(b'a' + host - 1)
}

pub(super) fn letters(hosts: &Hosts) -> String {
    hosts.iter().copied().map(letter).collect()
}

/// The node list and the options of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct File {
    /// The node id of each listed host.
    pub(super) ids: BTreeMap<NodeNumber, u32>,
    pub(super) features: BTreeSet<Feature>,
    /// The host whose address is mistyped.
    pub(super) typo: Option<NodeNumber>,
    /// The votes of the hosts that have more than one.
    pub(super) weights: BTreeMap<NodeNumber, u32>,
    pub(super) links: BTreeSet<LinkNumber>,
    /// The hosts that are listed with their second address on link 0.
    pub(super) moved: Hosts,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Feature {
    TwoNode,
    WaitForAll,
    NoWaitForAll,
    LastManStanding,
    AutoTieBreaker,
    Ffsplit,
    Lms,
    LongToken,
    SlowerToken,
    OtherPort,
}

impl File {
    /// Parses words such as `acd ids=123 wait_for_all`. Without `ids`, a is 1, b is 2, and so on.
    pub(super) fn parse(words: &[&str]) -> Self {
        let listed = hosts(words[0]);
        let mut file = Self {
            ids: listed.iter().map(|&host| (host, host.into())).collect(),
            features: BTreeSet::new(),
            typo: None,
            weights: BTreeMap::new(),
            links: BTreeSet::from([0]),
            moved: Hosts::new(),
        };
        for word in &words[1..] {
            let for_each_host = |digits: &str| -> BTreeMap<_, _> {
                assert_eq!(
                    digits.len(),
                    listed.len(),
                    "{word}: one digit for each host"
                );
                let numbers = digits.chars().map(|it| it.to_digit(10).expect("a digit"));
                listed.iter().copied().zip(numbers).collect()
            };
            if let Some(digits) = word.strip_prefix("ids=") {
                file.ids = for_each_host(digits);
            } else if let Some(digits) = word.strip_prefix("votes=") {
                file.weights = for_each_host(digits);
                file.weights.retain(|_, votes| *votes != 1);
            } else if let Some(digits) = word.strip_prefix("links=") {
                file.links = digits.bytes().map(|digit| digit - b'0').collect();
            } else if let Some(moved) = word.strip_prefix("moved=") {
                file.moved = hosts(moved);
            } else if let Some(host) = word.strip_prefix("typo=") {
                file.typo = hosts(host).pop_first();
            } else {
                let known = FEATURES.iter().find(|(name, _)| name == word);
                let (_, feature) = known.unwrap_or_else(|| panic!("no such option: {word}"));
                file.features.insert(*feature);
            }
        }
        file
    }

    pub(super) fn hosts(&self) -> Hosts {
        self.ids.keys().copied().collect()
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(super) fn has_device(&self) -> bool {
        self.has(Feature::Ffsplit) || self.has(Feature::Lms)
    }

    fn weight(&self, host: NodeNumber) -> u32 {
        self.weights.get(&host).copied().unwrap_or(1)
    }

    /// The votes of those of the hosts that are listed.
    pub(super) fn votes_of(&self, hosts: &Hosts) -> u32 {
        let listed = hosts & &self.hosts();
        listed.into_iter().map(|host| self.weight(host)).sum()
    }

    pub(super) fn node_votes(&self) -> u32 {
        self.votes_of(&self.hosts())
    }

    pub(super) fn device_votes(&self) -> u32 {
        if self.has(Feature::Lms) {
            self.node_votes() - 1
        } else {
            self.has(Feature::Ffsplit).into()
        }
    }

    /// Those of the nodes and of the device.
    pub(super) fn votes(&self) -> u32 {
        self.node_votes() + self.device_votes()
    }

    /// Whether these hosts have more than half of the votes, without help from the device.
    pub(super) fn is_majority(&self, hosts: &Hosts) -> bool {
        2 * self.votes_of(hosts) > self.votes()
    }

    /// The text for a node that has its key and its state in `directory`.
    pub(super) fn text(&self, directory: &Path) -> String {
        let directory = directory.display();
        let token_ms = if self.has(Feature::LongToken) {
            30_000
        } else if self.has(Feature::SlowerToken) {
            1500
        } else {
            1000
        };
        let quorum: String = self.features.iter().map(|it| it.quorum_lines()).collect();
        let node = |(&host, id): (&NodeNumber, &u32)| {
            let mut lines = format!("    nodeid: {id}\n    name: node{host}\n");
            for &link in &self.links {
                lines += &format!("    ring{link}_addr: {}\n", self.address(host, link));
            }
            if let Some(votes) = self.weights.get(&host) {
                lines += &format!("    quorum_votes: {votes}\n");
            }
            format!("  node {{\n{lines}  }}\n")
        };
        let interface = |link: &LinkNumber| {
            let port = PORT + 10 + u16::from(*link);
            format!("  interface {{\n    linknumber: {link}\n    mcastport: {port}\n  }}\n")
        };
        let with_other_port = self.links.iter().filter(|_| self.has(Feature::OtherPort));
        let interfaces: String = with_other_port.map(interface).collect();
        let nodes: String = self.ids.iter().map(node).collect();
        // Dozens of daemons with real-time priority could starve the machine.
        format!(
            "totem {{\n  version: 2\n  cluster_name: test\n  transport: knet\n  \
             crypto_cipher: aes256\n  crypto_hash: sha256\n  keyfile: {directory}/authkey\n  \
             token: {token_ms}\n  token_coefficient: 0\n{interfaces}}}\n\
             logging {{\n  to_stderr: yes\n  to_syslog: no\n  timestamp: hires\n}}\n\
             quorum {{\n  provider: corosync_votequorum\n{quorum}}}\n\
             system {{\n  sched_rr: no\n  state_dir: {directory}/state\n  \
             allow_knet_handle_fallback: yes\n}}\n\
             nodelist {{\n{nodes}}}\n"
        )
    }

    fn address(&self, host: NodeNumber, link: LinkNumber) -> Ipv4Addr {
        if self.typo == Some(host) {
            Network::address_on(link, host + 100)
        } else if link == 0 && self.moved.contains(&host) {
            second_address(host)
        } else {
            Network::address_on(link, host)
        }
    }
}

/// Another address of a host on link 0.
pub(super) fn second_address(host: NodeNumber) -> Ipv4Addr {
    Network::address(host + 50)
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&letters(&self.hosts()))?;
        if self.ids.iter().any(|(&host, &id)| id != u32::from(host)) {
            let ids: String = self.ids.values().map(u32::to_string).collect();
            write!(f, " ids={ids}")?;
        }
        if let Some(host) = self.typo {
            write!(f, " typo={}", letter(host))?;
        }
        if !self.weights.is_empty() {
            let votes = self.ids.keys().map(|&host| self.weight(host).to_string());
            write!(f, " votes={}", String::from_iter(votes))?;
        }
        if self.links != BTreeSet::from([0]) {
            let links = self.links.iter().map(LinkNumber::to_string);
            write!(f, " links={}", String::from_iter(links))?;
        }
        if !self.moved.is_empty() {
            write!(f, " moved={}", letters(&self.moved))?;
        }
        for (name, feature) in FEATURES {
            if self.has(feature) {
                write!(f, " {name}")?;
            }
        }
        Ok(())
    }
}

impl Feature {
    fn quorum_lines(self) -> String {
        match self {
            Self::TwoNode => "  two_node: 1\n".to_owned(),
            Self::WaitForAll => "  wait_for_all: 1\n".to_owned(),
            Self::NoWaitForAll => "  wait_for_all: 0\n".to_owned(),
            Self::LastManStanding => {
                "  last_man_standing: 1\n  last_man_standing_window: 3000\n".to_owned()
            }
            Self::AutoTieBreaker => "  auto_tie_breaker: 1\n".to_owned(),
            Self::Ffsplit => qdevice::settings(&DeviceSpec::default()),
            Self::Lms => qdevice::settings(&DeviceSpec {
                algorithm: "lms",
                votes: None,
                ..DeviceSpec::default()
            }),
            Self::LongToken | Self::SlowerToken | Self::OtherPort => String::new(),
        }
    }
}

const FEATURES: [(&str, Feature); 10] = [
    ("two_node", Feature::TwoNode),
    ("wait_for_all", Feature::WaitForAll),
    ("wait_for_all=0", Feature::NoWaitForAll),
    ("last_man_standing", Feature::LastManStanding),
    ("auto_tie_breaker", Feature::AutoTieBreaker),
    ("ffsplit", Feature::Ffsplit),
    ("lms", Feature::Lms),
    ("long_token", Feature::LongToken),
    ("slower_token", Feature::SlowerToken),
    ("other_port", Feature::OtherPort),
];
