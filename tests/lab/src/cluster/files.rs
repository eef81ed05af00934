//! The files of a node's directory: configuration and key, for our daemon and for Debian's
//! corosync.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

use crate::{LinkNumber, Network, NodeNumber};

/// The implementation of the daemon.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flavour {
    /// The daemon of this workspace.
    Ours,
    /// The corosync of Debian's package.
    Debian,
}

impl Flavour {
    /// Our daemon, or Debian's corosync if `DEBIAN_COROSYNC=1` is set in the environment. That
    /// checks the tests themselves: a general requirement must also hold for the daemon that has
    /// been in use for years.
    #[must_use]
    pub fn under_test() -> Self {
        if std::env::var_os("DEBIAN_COROSYNC").is_some() {
            Self::Debian
        } else {
            Self::Ours
        }
    }
}

impl fmt::Display for Flavour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ours => "this daemon",
            Self::Debian => "corosync",
        })
    }
}

/// Whether a cluster protects its packets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Crypto {
    /// Encrypted and authenticated. Ours: AES-256-GCM; Debian's knet: AES-256 with SHA-256.
    On,
    /// Sent in clear text.
    Off,
}

/// The specification of a cluster.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The implementation of the daemon.
    pub flavour: Flavour,
    /// The number of nodes in the configuration.
    pub nodes: NodeNumber,
    /// The number of networks that connect the nodes, 1 to 8.
    pub links: LinkNumber,
    /// The protection of packets.
    pub crypto: Crypto,
    /// Token timeout in milliseconds for any number of nodes; consensus is 1.2 times that. `None`
    /// keeps the daemon's defaults for both.
    pub token_ms: Option<u32>,
    /// `totem.failure_detection` in `corosync.toml`. It only selects timeouts, and most tests need short
    /// ones. `None` keeps the daemon's default.
    pub detection: Option<&'static str>,
    /// The path of another build of our daemon; `None` runs the one of this workspace.
    pub build: Option<PathBuf>,
    /// Additional lines of the `[totem]` section of `corosync.toml`.
    pub totem: String,
    /// Gives each node private files, as on a machine of its own, and a `corosync.conf` for either
    /// daemon. Debian's corosync always gets both.
    pub hosts: bool,
    /// Additional lines of the `quorum` section of `corosync.conf`.
    pub quorum: String,
}

impl Default for Spec {
    fn default() -> Self {
        Self {
            flavour: Flavour::under_test(),
            nodes: 3,
            links: 1,
            crypto: Crypto::On,
            token_ms: Some(1000),
            detection: Some("fast"),
            build: None,
            totem: String::new(),
            hosts: false,
            quorum: String::new(),
        }
    }
}

impl Spec {
    /// The same with the timeouts that the daemon has by default.
    #[must_use]
    pub fn shipped(self) -> Self {
        Self {
            token_ms: None,
            detection: None,
            ..self
        }
    }

    /// The default, with votequorum in its `corosync.toml`.
    #[must_use]
    pub fn with_quorum() -> Self {
        Self {
            totem: "[quorum]\nprovider = \"corosync_votequorum\"\n".to_owned(),
            ..Self::default()
        }
    }

    /// The name of the configuration file in a node's directory.
    #[must_use]
    pub fn file_name(&self) -> &'static str {
        if self.has_own_files() {
            "corosync.conf"
        } else {
            "corosync.toml"
        }
    }

    /// Whether each node has private files; see [`Spec::hosts`].
    pub(crate) fn has_own_files(&self) -> bool {
        self.hosts || self.flavour == Flavour::Debian
    }

    /// Writes a node's files into its directory.
    pub(crate) fn write(&self, directory: &Path) {
        fs::create_dir_all(directory.join("state")).expect("make a state directory");
        // All nodes share one key. The daemon refuses a key file that other users can read.
        write_private(&directory.join("authkey"), &KEY);
        let text = if self.has_own_files() {
            self.conf(directory)
        } else {
            self.toml(directory)
        };
        fs::write(directory.join(self.file_name()), text).expect("write a configuration");
    }

    fn toml(&self, directory: &Path) -> String {
        let directory = directory.display();
        let crypto = match self.crypto {
            Crypto::On => "crypto_cipher = \"aes256\"\ncrypto_hash = \"sha256\"",
            Crypto::Off => {
                "crypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true"
            }
        };
        let token = self.token_ms.map_or_else(String::new, |ms| {
            format!("token = {ms}\ntoken_coefficient = 0\n")
        });
        let detection = self.detection.map_or_else(String::new, |name| {
            format!("failure_detection = \"{name}\"\n")
        });
        // `DAEMON_LOG=debug` in the environment shows more of a failing test.
        let level = std::env::var("DAEMON_LOG").unwrap_or_else(|_| "info".into());
        let mut text = format!(
            "[totem]\ncluster_name = \"test\"\n{crypto}\nkeyfile = \"{directory}/authkey\"\n\
             {detection}{token}{}\n\
             [logging]\nto_stderr = true\nlevel = \"{level}\"\n\n[system]\nstate_dir = \"{directory}/state\"\n",
            self.totem
        );
        for number in 1..=self.nodes {
            text.push_str(&format!(
                "\n[[nodelist.node]]\nnodeid = {number}\nname = \"node{number}\"\n"
            ));
            for link in 0..self.links {
                text.push_str(&format!(
                    "ring{link}_addr = \"{}\"\n",
                    Network::address_on(link, number)
                ));
            }
        }
        text
    }

    fn conf(&self, directory: &Path) -> String {
        let directory = directory.display();
        let crypto = match self.crypto {
            Crypto::On => "crypto_cipher: aes256\n  crypto_hash: sha256",
            Crypto::Off => "crypto_cipher: none\n  crypto_hash: none",
        };
        let token = self.token_ms.map_or_else(String::new, |ms| {
            format!("token: {ms}\n  token_coefficient: 0\n")
        });
        let mut text = format!(
            "totem {{\n  version: 2\n  cluster_name: test\n  transport: knet\n  {crypto}\n  \
             keyfile: {directory}/authkey\n  {token}}}\n\
             logging {{\n  to_stderr: yes\n  to_syslog: no\n  timestamp: hires\n}}\n\
             quorum {{\n  provider: corosync_votequorum\n{}}}\n\
             system {{\n  state_dir: {directory}/state\n  allow_knet_handle_fallback: yes\n}}\nnodelist {{\n",
            self.quorum
        );
        for number in 1..=self.nodes {
            text.push_str(&format!(
                "  node {{\n    nodeid: {number}\n    name: node{number}\n"
            ));
            for link in 0..self.links {
                text.push_str(&format!(
                    "    ring{link}_addr: {}\n",
                    Network::address_on(link, number)
                ));
            }
            text.push_str("  }\n");
        }
        text.push_str("}\n");
        text
    }
}

/// The key of every test cluster. It protects nothing secret.
const KEY: [u8; 256] = {
    let mut key = [0; 256];
    let mut index = 0;
    while index < key.len() {
        key[index] = (index * index * 7 + index * 31 + 5).to_le_bytes()[0];
        index += 1;
    }
    key
};

/// Writes a file that only its owner may read.
pub(crate) fn write_private(path: &Path, content: &[u8]) {
    use std::{io::Write as _, os::unix::fs::OpenOptionsExt as _};
    drop(fs::remove_file(path));
    let mut file = fs::File::options()
        .create_new(true)
        .write(true)
        .mode(0o400)
        .open(path)
        .expect("make a key file");
    file.write_all(content).expect("write a key file");
}
