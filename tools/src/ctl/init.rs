//! `corosyncctl init`: makes this machine the first node of a new cluster.

use std::{
    fs,
    net::{IpAddr, ToSocketAddrs, UdpSocket},
    path::{Path, PathBuf},
};

use clap::Args;
use config::{
    edit::ConfigText,
    keyfile,
    new_node::{NewNode, SetupError, Start},
    replace,
};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use protocol::crypto::ClusterKey;
use serde_json::json;

use super::{
    Exit,
    addresses::are_those_of,
    command::{Outcome, await_quorum},
    config::{conflict, refused},
    print,
};
use crate::{Failure, join, local_daemon::Daemon, node_list, proxmox};

#[derive(Args, Debug)]
pub(crate) struct Init {
    /// The name of the cluster.
    name: String,

    /// The addresses of this node, one for each link. Default: the address of the host name, that
    /// of the default route, or the only one.
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<String>,

    /// The name of this node. Default: the host name, up to its first dot.
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,

    /// Write the files to this directory, and start no daemon.
    #[arg(long, value_name = "DIRECTORY")]
    directory: Option<PathBuf>,

    /// Leave the cluster that this machine belongs to, even if it has this name. Its files are kept as backups.
    #[arg(long)]
    force: bool,
}

const DIRECTORY: &str = "/etc/corosync";

/// Programs that read only `corosync.conf`.
pub(super) const MANAGERS: [&str; 4] = [
    "/usr/sbin/pcs",
    "/usr/bin/pcs",
    "/usr/sbin/crm",
    "/usr/bin/crm",
];

/// The beginning of a configuration file.
struct Template {
    file_name: &'static str,
    /// What a cluster needs besides names and addresses.
    text: &'static str,
}

const TOML: Template = Template {
    file_name: "corosync.toml",
    text: "[totem]\n\n[quorum]\nprovider = \"corosync_votequorum\"\n\n[[nodelist.node]]\nnodeid = \
           1\n",
};
const CONF: Template = Template {
    file_name: "corosync.conf",
    text: "totem {\n    version: 2\n    crypto_cipher: aes256\n    \
           crypto_hash: sha256\n    failure_detection: patient\n}\n\n\
           quorum {\n    provider: corosync_votequorum\n}\n\nlogging {\n    to_syslog: yes\n}\n\n\
           nodelist {\n    node {\n        nodeid: 1\n    }\n}\n",
};

pub(super) fn run(init: &Init, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let directory = init.directory.as_deref().unwrap_or(Path::new(DIRECTORY));
    if directory == Path::new(DIRECTORY) && proxmox::is_installed() {
        return Err(refused(
            "Proxmox VE manages the cluster of this machine with pvecm; see \"Create a cluster, \
             or add a node\" in /usr/share/doc/corosync-rs/proxmox.md",
        ));
    }
    if !init.force && !replace::is_vacant(directory) {
        return repeat(init, directory, daemon, as_json);
    }
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let name = init
        .node_name
        .clone()
        .unwrap_or_else(|| host.split('.').next().unwrap_or(&host).to_owned());
    let addresses = if init.addresses.is_empty() {
        vec![own_address(&host)?.to_string()]
    } else {
        init.addresses.clone()
    };
    let is_managed =
        init.directory.is_none() && MANAGERS.iter().any(|program| Path::new(program).exists());
    let template = if is_managed { CONF } else { TOML };
    let node = write(directory, &template, init, &name, &addresses)?;
    let start = node.start()?;
    let next = if start == Start::Manual {
        node.how_to_start()
    } else {
        await_quorum(daemon)?;
        "It is running. `corosyncctl node add NAME` invites the next node.".to_owned()
    };
    let text = format!(
        "This machine is node 1 {name:?} of the new cluster {:?}, at {}. Its configuration is \
         {}{}.\n{next}\n",
        init.name,
        addresses.join(" and "),
        node.file.display(),
        if is_managed {
            ", because pcs or crmsh is installed"
        } else {
            ""
        },
    );
    let json = json!({
        "outcome": Outcome::Applied,
        "name": name,
        "addresses": addresses,
        "file": node.file,
        "started": start == Start::Started,
    });
    print(as_json, &json, &text)?;
    Ok(Exit::Done)
}

/// On a machine that has a configuration: succeeds if that agrees with all that the command line
/// says, and starts the daemon if the first run has not got that far.
fn repeat(init: &Init, directory: &Path, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let occupied = |difference: String| {
        conflict(format_args!(
            "{} already contains a cluster configuration, {difference}\nNothing has changed; see \
             --force in `corosyncctl init --help`",
            directory.display()
        ))
    };
    let node = NewNode {
        file: config::find(directory),
        is_the_systems: init.directory.is_none(),
    };
    let config = config::load(&node.file)
        .map_err(|problems| occupied(format!("which cannot be used:\n{problems}")))?;
    let cluster = &config.cluster;
    let name = &cluster.local.name;
    let links = cluster.local.addresses.iter();
    let addresses: Vec<IpAddr> = links.map(|(_, address)| address.ip()).collect();
    let at = join(&addresses, " and ");
    if cluster.name != init.name {
        let text = format!("whose name is {:?}, not {:?}.", cluster.name, init.name);
        return Err(occupied(text));
    }
    if let Some(wanted) = init.node_name.as_ref().filter(|wanted| *wanted != name) {
        let text = format!("in which this node is {name:?}, not {wanted:?}.");
        return Err(occupied(text));
    }
    if !are_those_of(&init.addresses, &addresses) {
        let wanted = init.addresses.join(" and ");
        let text = format!("in which this node is at {at}, not at {wanted}.");
        return Err(occupied(text));
    }

    let running = || node_list::text(&daemon.cmap().ok()?, "totem.cluster_name").ok()?;
    let start = node.resume(&cluster.name, running)?;
    // In a larger cluster, quorum depends on the other machines.
    if start != Start::Manual && cluster.nodes.len() == 1 {
        await_quorum(daemon)?;
    }
    let (outcome, effect) = match start {
        Start::Started => (Outcome::Applied, "Its daemon was started.".to_owned()),
        Start::Running => (Outcome::Unchanged, "Nothing has changed.".to_owned()),
        Start::Manual => (
            Outcome::Unchanged,
            format!("Nothing has changed.\n{}", node.how_to_start()),
        ),
    };
    let text = format!(
        "This machine is already node {} {name:?} of the cluster {:?}, at {at}. {effect}\n",
        cluster.local.node, cluster.name
    );
    let json = json!({
        "outcome": outcome,
        "name": name,
        "addresses": addresses,
        "file": node.file,
        "started": start == Start::Started,
    });
    print(as_json, &json, &text)?;
    Ok(Exit::Done)
}

impl From<SetupError> for Failure {
    fn from(error: SetupError) -> Self {
        if error.is_conflict() {
            conflict(error)
        } else {
            Self::new(error)
        }
    }
}

/// Checks the configuration, and only then writes it with a new key.
fn write(
    directory: &Path,
    template: &Template,
    init: &Init,
    node: &str,
    addresses: &[String],
) -> Result<NewNode, Failure> {
    let file = directory.join(template.file_name);
    let mut text = ConfigText::new(template.text, &file).map_err(refused)?;
    text.set("totem.cluster_name", &init.name)
        .map_err(refused)?;
    text.change_node(0, "name", Some(node)).map_err(refused)?;
    for (link, address) in addresses.iter().enumerate() {
        text.change_node(0, &format!("ring{link}_addr"), Some(address))
            .map_err(refused)?;
    }
    if init.directory.is_some() {
        text.use_directory(true).map_err(refused)?;
    }
    let mut key = ClusterKey(vec![0; keyfile::KEY_BYTES].into());
    getrandom::fill(&mut key.0).map_err(Failure::new)?;
    let unwritten = |error| {
        Failure::new(format_args!(
            "cannot write to {}: {error}",
            directory.display()
        ))
    };
    fs::create_dir_all(directory).map_err(unwritten)?;
    if let Err(problems) = text
        .check_with_key(1, directory, Some(&key))
        .map_err(unwritten)?
    {
        let text =
            format!("nothing was written, because the configuration would be invalid:\n{problems}");
        return Err(refused(text));
    }
    let node = NewNode {
        file,
        is_the_systems: init.directory.is_none(),
    };
    node.write(text.as_str(), Some(&key), &[])?;
    Ok(node)
}

/// The address at which other machines probably reach this one.
fn own_address(host: &str) -> Result<IpAddr, Failure> {
    let is_up = |flags: InterfaceFlags| flags.contains(InterfaceFlags::IFF_UP);
    let own = getifaddrs()
        .map_err(Failure::new)?
        .filter(|interface| is_up(interface.flags))
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address
                .as_sockaddr_in()
                .map(|address| IpAddr::V4(address.ip()));
            v4.or(address
                .as_sockaddr_in6()
                .map(|address| IpAddr::V6(address.ip())))
        });
    let named = (host, 0)
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .map(|address| address.ip());
    // Connecting sends nothing, but makes the kernel choose a source address. The destination is
    // one for documentation.
    let routed = UdpSocket::bind("0.0.0.0:0")
        .and_then(|socket| socket.connect("203.0.113.1:9").and(socket.local_addr()));
    choose(own, named.chain(routed.map(|address| address.ip())))
}

/// The first preferred address that this machine has, or else its only one.
fn choose(
    own: impl Iterator<Item = IpAddr>,
    mut preferred: impl Iterator<Item = IpAddr>,
) -> Result<IpAddr, Failure> {
    let is_usable = |address: &IpAddr| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    };
    let own: Vec<IpAddr> = own.filter(is_usable).collect();
    match (
        preferred.find(|address| own.contains(address)),
        own.as_slice(),
    ) {
        (Some(address), _) | (None, &[address]) => Ok(address),
        (None, []) => Err(Failure::new(
            "this machine has no network address: configure one, or name 127.0.0.1",
        )),
        (None, _) => Err(Failure::new(format_args!(
            "this machine has several addresses: repeat the command with the one for the cluster \
             after its name ({})",
            join(&own, ", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_chosen_only_if_something_speaks_for_it() {
        let chosen = |own: &str, preferred: &str| {
            let parse = |list: &str| {
                list.split_whitespace()
                    .map(|address| address.parse().unwrap())
                    .collect::<Vec<_>>()
            };
            let found = choose(parse(own).into_iter(), parse(preferred).into_iter());
            found.map_or_else(|failure| failure.message, |address| address.to_string())
        };
        // Debian resolves the host name to a loopback address.
        assert_eq!(
            chosen("127.0.1.1 10.0.0.1 10.1.0.1", "127.0.1.1 10.9.9.9 10.1.0.1"),
            "10.1.0.1"
        );
        assert_eq!(chosen("127.0.0.1 fe80::1 10.0.0.1", ""), "10.0.0.1");
        assert!(chosen("10.0.0.1 2001:db8::1", "").ends_with("(10.0.0.1, 2001:db8::1)"));
        assert!(chosen("127.0.0.1 ::1", "127.0.0.1").contains("no network address"));
    }

    #[test]
    fn the_files_of_both_syntaxes_are_valid_and_replace_only_what_they_must() {
        for syntax in [TOML, CONF] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path();
            let (name, directory) = ("shop".to_owned(), Some(path.to_owned()));
            let init = Init {
                name,
                addresses: Vec::new(),
                node_name: None,
                directory,
                force: false,
            };
            let at = |address: &str| write(path, &syntax, &init, "alpha", &[address.to_owned()]);
            assert!(at("0.0.0.0").is_err());
            assert_eq!(fs::read_dir(path).unwrap().count(), 0);

            let config = config::load(&at("127.0.0.1").unwrap().file).unwrap();
            assert_eq!(
                (
                    config.cluster.name.as_str(),
                    config.executive.quorum.is_some()
                ),
                ("shop", true)
            );
            assert_eq!(config.executive.detection.name(), "patient");
            assert!(matches!(
                config.executive.links.protection,
                protocol::crypto::Protection::Aes256Gcm(_)
            ));
        }
    }
}
