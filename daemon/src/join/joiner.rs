//! `corosync join`: the new machine's side. It fetches its files from a node, checks them, and starts the daemon.

use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use config::{
    Config,
    edit::ConfigText,
    invitation::{InvitationError, InvitationLine},
    keyfile, replace,
};
use corosync_client::{
    cmap,
    quorum::{self, TrackFlags},
};
use protocol::crypto::ClusterKey;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use votes::{DiskId, StoredVotes};

use super::{Addresses, OtherVersion, Welcome, decode_answer, encode_addresses, secure_channel::Channel};
use crate::{
    cli::{CONFIG_DIR, Exit, tell},
    net,
    state_dir::StateDir,
    validate,
};

/// The connect timeout for each address of the cluster.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// How long the daemon may take to start, join the ring and get its vote.
const START_MAX: Duration = Duration::from_secs(30);

/// How long to wait for one answer of the daemon.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// How often to ask the daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The key file, unless the configuration names another.
const KEY_FILE: &str = "/etc/corosync/authkey";

/// The names of configuration files.
const FILES: [&str; 2] = ["corosync.toml", "corosync.conf"];

/// Why a machine cannot join.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error(
        "{} already contains a cluster configuration. To leave that cluster, repeat the command with --force; the old \
         files are kept as backups",
        .0.display()
    )]
    Occupied(PathBuf),
    #[error(
        "no node answers:{0}\nEither the invitation is no longer valid (create a new one with `corosyncctl node add`), \
         or a firewall blocks the TCP port"
    )]
    Unreachable(String),
    #[error(
        "the node at {0} does not know this invitation: it was used, revoked or has expired. Create a new one with \
         `corosyncctl node add`"
    )]
    Unknown(SocketAddr),
    #[error("the connection to {0} failed: {1}")]
    Broken(SocketAddr, io::Error),
    #[error(transparent)]
    OtherVersion(#[from] OtherVersion),
    #[error("the cluster refused this machine: {0}")]
    Refused(String),
    #[error("cannot write {path}: {why}", path = .0.display(), why = .1)]
    File(PathBuf, io::Error),
    #[error(
        "cannot write to {path}: {why}. The invitation was not used: repeat the command as root, or free disk space",
        path = .0.display(),
        why = .1
    )]
    Directory(PathBuf, io::Error),
    #[error("the cluster's configuration cannot be used on this machine: {0}")]
    Text(String),
}

/// Makes this machine a node. With `force`, even if it belongs to another cluster.
pub(crate) fn run(line: &str, directory: &Path, force: bool) -> Exit {
    // As in the daemon: the key must not end up in a core dump.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let joined = join(line, directory, force);
    let (file, config) = match joined {
        Ok(joined) => joined,
        Err(failed) => {
            tell(format_args!("corosync: {failed}"));
            return Exit::Failed;
        }
    };
    let Some(config) = config else {
        validate::check(&file);
        tell(format_args!(
            "corosync: this machine is in the node list, but cannot use the configuration yet: fix {} and start the daemon",
            file.display()
        ));
        return Exit::Config;
    };
    tell(format_args!(
        "This machine is node {} {:?} of the cluster {:?}. Its configuration is {}.",
        config.cluster.local.node,
        config.cluster.local.name,
        config.cluster.name,
        file.display()
    ));
    start(directory, &file, &config)
}

/// Fetches and writes the files. The configuration is `None` if it has errors on this machine.
fn join(line: &str, directory: &Path, force: bool) -> Result<(PathBuf, Option<Config>), JoinError> {
    let line = InvitationLine::from_text(line)?;
    if !force && !replace::is_vacant(directory) {
        return Err(JoinError::Occupied(directory.to_owned()));
    }
    try_to_write(directory).map_err(|error| JoinError::Directory(directory.to_owned(), error))?;
    let Welcome { nodeid, file_name, text, key, pending_key } = ask(&line)?;
    // The node may use another name, but here the daemon must find the file.
    let file_name = FILES[usize::from(file_name.ends_with(".conf"))];
    write(directory, file_name, (nodeid, &text), (key, &pending_key))
}

/// Writes and removes a small file. The invitation is single-use, so it must not be spent on files that cannot be
/// written.
fn try_to_write(directory: &Path) -> io::Result<()> {
    const PROBE_BYTES: usize = 4096;
    fs::create_dir_all(directory)?;
    let probe = directory.join(".join");
    let written = fs::write(&probe, [0_u8; PROBE_BYTES]);
    // On a full disk, the empty file may exist although the write failed.
    let removed = fs::remove_file(&probe);
    written.and(removed)
}

/// Tries the node's addresses in turn.
fn ask(line: &InvitationLine) -> Result<Welcome, JoinError> {
    let own = own_addresses(&line.addresses);
    let mut faults = String::new();
    for (_, address) in &line.addresses {
        let stream = match net::connect_tcp(*address, CONNECT_MAX) {
            Ok(stream) => stream,
            Err(error) => {
                faults += &format!("\n  {address}: {error}");
                continue;
            }
        };
        let broken = |error: io::Error| JoinError::Broken(*address, error);
        let mut channel = Channel::connect(stream, &line.secret).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => JoinError::Unknown(*address),
            _ => broken(error),
        })?;
        channel.send(&encode_addresses(&own)).map_err(broken)?;
        let answer = channel.receive().map_err(broken)?;
        return decode_answer(&answer)?.map_err(JoinError::Refused);
    }
    Err(JoinError::Unreachable(faults))
}

/// The addresses from which this machine reaches those of the cluster, by link. A link without its own network is
/// omitted, because its packets would follow another link's route.
fn own_addresses(cluster: &[(u8, SocketAddr)]) -> Addresses {
    let mut own = Addresses::new();
    for (link, address) in cluster {
        // This sends nothing, but makes the kernel choose a source address.
        let chosen = net::bind_udp_for(*address).and_then(|socket| {
            socket.connect(address)?;
            socket.local_addr()
        });
        if let Ok(chosen) = chosen.map(|chosen| chosen.ip())
            && !own.iter().any(|(_, known)| *known == chosen)
        {
            own.push((*link, chosen));
        }
    }
    own
}

fn write(
    directory: &Path,
    file_name: &str,
    (nodeid, text): (u32, &str),
    (key, pending_key): (Option<ClusterKey>, &[u8]),
) -> Result<(PathBuf, Option<Config>), JoinError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| JoinError::File(path, error)
    };
    fs::create_dir_all(directory).map_err(failed(directory))?;
    // With both files present, it would be unclear which one is in effect.
    for other in FILES.into_iter().filter(|other| *other != file_name).map(|other| directory.join(other)) {
        if other.exists() {
            fs::rename(&other, replace::old(&other)).map_err(failed(&other))?;
        }
    }
    let file = directory.join(file_name);
    let unusable = |error: config::edit::EditError| JoinError::Text(error.to_string());
    let mut text = ConfigText::new(text, &file).map_err(unusable)?;
    if let Some(key) = key {
        let path = directory.join(text.get("totem.keyfile").unwrap_or_else(|| KEY_FILE.to_owned()));
        keyfile::create(&path, &key, pending_key).map_err(failed(&path))?;
    }
    let config = text.check_as(nodeid, directory).ok();
    if let Some(config) = config.as_ref().filter(|config| config.quorum.is_some()) {
        // Without a record, several new machines could found a second cluster.
        let state = StateDir::new(&config.system.state_dir, config.cluster.local.node);
        let record = |disk| StoredVotes::joining(config.executive.cluster_id(), DiskId(disk));
        let stored =
            getrandom::u64().map_err(io::Error::other).and_then(|disk| state.store_votes(&record(disk)));
        stored.map_err(failed(&state.votes_file()))?;
    }
    replace::replace(&file, text.as_str()).map_err(failed(&file))?;
    Ok((file, config))
}

/// Starts the daemon through the service manager, and waits until its node is a member of the cluster with its vote.
fn start(directory: &Path, file: &Path, config: &Config) -> Exit {
    if directory != Path::new(CONFIG_DIR) {
        // The service's daemon would read a different configuration.
        tell(format_args!("To make it a member, start the daemon with `corosync -c {}`.", file.display()));
        return Exit::Done;
    }
    if !Path::new("/run/systemd/system").exists() {
        tell(
            "To make it a member, start the daemon, for example with `service corosync start` or `corosync`.",
        );
        return Exit::Done;
    }
    let failed = |why: &dyn std::fmt::Display| {
        tell(format_args!(
            "corosync: `systemctl restart corosync` failed: {why}; see `journalctl -u corosync`"
        ));
        Exit::Failed
    };
    let mut starting = match Command::new("systemctl").args(["restart", "corosync"]).spawn() {
        Ok(starting) => starting,
        Err(error) => return failed(&error),
    };
    let (until, mut lack) = (Instant::now() + START_MAX, Lack::Ring);
    while Instant::now() < until {
        match starting.try_wait() {
            // Until then, the daemon of another cluster may answer.
            Ok(Some(status)) if status.success() => match Lack::ask(config) {
                Ok(None) => {
                    tell("It is a member now. `corosyncctl status` shows the cluster.");
                    return Exit::Done;
                }
                Ok(Some(found)) => lack = found,
                // The daemon is busy while its ring changes.
                Err(_) => {}
            },
            Ok(Some(status)) => return failed(&status),
            Ok(None) => {}
            Err(error) => return failed(&error),
        }
        thread::sleep(POLL_INTERVAL);
    }
    tell(format_args!(
        "corosync: after {} s, this machine {}.\nThe daemon keeps trying; see `corosyncctl status`. To undo the join, run \
         `systemctl stop corosync` here, and `corosyncctl node remove {}` on a member.",
        START_MAX.as_secs(),
        lack.explain(config),
        config.cluster.local.name
    ));
    Exit::Failed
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
        let Some(quorum::Event::NodeList { members, .. }) = quorum.dispatch(Some(ANSWER_MAX))? else {
            return Ok(Some(Self::Ring));
        };
        if members.len() < 2 {
            return Ok(Some(Self::Ring));
        }
        if config.quorum.is_none() {
            return Ok(None);
        }
        let map = cmap::Client::connect_within(None, ANSWER_MAX)?;
        let text = |key: &str| Some(map.get(key).ok()?.as_str()?.to_owned()).filter(|text| !text.is_empty());
        let own = config.cluster.local.node.to_string();
        if quorum.quorate()?
            && map.get("runtime.quorum.changing")? == cmap::Value::U8(0)
            && !text("runtime.quorum.without_vote")
                .is_some_and(|nodes| nodes.split(' ').any(|node| node == own))
        {
            return Ok(None);
        }
        let why =
            ["waiting", "pending", "reason"].iter().find_map(|key| text(&format!("runtime.quorum.{key}")));
        Ok(Some(Self::Vote(why.unwrap_or_default())))
    }

    fn explain(&self, config: &Config) -> String {
        match self {
            Self::Ring => {
                let ports = config.cluster.local.addresses.iter().map(|(_, address)| address.port());
                let ports: Vec<String> =
                    ports.collect::<BTreeSet<u16>>().iter().map(u16::to_string).collect();
                format!(
                    "is not in a ring with the other nodes. Check that no firewall blocks UDP port {} between them, in \
                     either direction",
                    ports.join(" and ")
                )
            }
            Self::Vote(why) => {
                format!("is in a ring with other nodes, but its vote does not count yet: {why}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
[totem]
cluster_name = \"test\"
keyfile = \"authkey\"
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"127.0.0.1\"
[[nodelist.node]]
nodeid = 4
name = \"delta\"
ring0_addr = \"127.0.0.4\"
";

    #[test]
    fn a_machine_gets_its_files_and_knows_which_node_it_is() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let key = ClusterKey(vec![7; 64].into());
        for (name, text) in [("corosync.conf", "totem {\n}\n"), ("authkey", "of another cluster")] {
            fs::write(directory.path().join(name), text).expect("the directory is ours");
        }
        let written =
            write(directory.path(), "corosync.toml", (4, TEXT), (Some(key), b"pending")).expect("written");
        assert_eq!(keyfile::stored(&directory.path().join("authkey")), Some(b"pending".to_vec()));
        // Both addresses are on this machine, so the node id must select one.
        let config = written.1.expect("a good configuration");
        assert_eq!((config.cluster.local.node.get(), config.version()), (4, 0));
        assert_eq!(config.executive.links.protection.key().map(|key| key.0.len()), Some(64));
        let has = |name: &str| directory.path().join(name).exists();
        assert!(!has("corosync.conf") && has("corosync.conf.old") && has("authkey.old"));
    }

    fn line() -> InvitationLine {
        // Nothing listens there.
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        InvitationLine { secret: [1; 16].into(), addresses: vec![(0, address)] }
    }

    #[test]
    fn an_invitation_is_not_used_if_the_files_cannot_be_written() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        // Not even root can make a directory where there is a file.
        let file = directory.path().join("file");
        fs::write(&file, "").expect("the directory is ours");
        let refused = join(&line().to_text(), &file, true).map(drop).expect_err("it is no directory");
        assert!(matches!(refused, JoinError::Directory(..)), "{refused}");

        try_to_write(directory.path()).expect("the directory is ours");
        let left = fs::read_dir(directory.path()).expect("the directory is ours").count();
        assert_eq!(left, 1, "nothing but the file");
    }

    #[test]
    fn a_node_of_a_cluster_stays_one_and_a_wrong_line_is_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let wrong = join("abc", directory.path(), false).map(drop).expect_err("no invitation");
        assert!(matches!(wrong, JoinError::Invitation(InvitationError::Damaged)));
        let line = line();
        let gone = join(&line.to_text(), directory.path(), false).map(drop).expect_err("nothing answers");
        assert!(matches!(gone, JoinError::Unreachable(_)), "{gone}");
        fs::write(directory.path().join("corosync.toml"), TEXT).expect("the directory is ours");
        let occupied = join(&line.to_text(), directory.path(), false).map(drop).expect_err("a node");
        assert!(matches!(occupied, JoinError::Occupied(_)), "{occupied}");
    }
}
