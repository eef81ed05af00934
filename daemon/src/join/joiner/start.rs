//! Starts the daemon of a machine that has its files, and waits until it is a member.

use std::{
    collections::BTreeSet,
    fmt::Display,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use api::Remedy;
use config::Config;
use corosync_client::{
    cmap,
    quorum::{self, TrackFlags},
};

use super::tell;
use crate::{cli::CONFIG_DIR, exit::Exit};

/// How long the daemon may take to start, join the ring and get its vote.
const START_MAX: Duration = Duration::from_secs(30);

/// How long to wait for one answer of the daemon.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// How often to ask the daemon.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Starts the daemon through the service manager, and waits until its node is a member of the
/// cluster with its vote.
pub(super) fn start(directory: &Path, file: &Path, config: &Config) -> Exit {
    if directory != Path::new(CONFIG_DIR) {
        // The service's daemon would read a different configuration.
        tell(format_args!(
            "To make it a member, start the daemon with `corosync -c {}`.",
            file.display()
        ));
        return Exit::Done;
    }
    if let Err(error) = config::selection::select_this_daemon() {
        tell(format_args!(
            "corosync: the files were written, but {error}"
        ));
        return Exit::Failed;
    }
    if !Path::new("/run/systemd/system").exists() {
        tell(
            "To make it a member, start the daemon, for example with `service corosync start` or \
             `corosync`.",
        );
        return Exit::Done;
    }
    let failed = |why: &dyn Display| {
        tell(format_args!(
            "corosync: `systemctl restart corosync` failed: {why}; see `journalctl -u corosync`"
        ));
        Exit::Failed
    };
    let mut starting = match Command::new("systemctl")
        .args(["restart", "corosync"])
        .spawn()
    {
        Ok(starting) => starting,
        Err(error) => return failed(&error),
    };
    // The next ring may have to wait for a silent member, and for its lease.
    let limit = START_MAX + 2 * config.executive.links.peer_timeout;
    let until = Instant::now() + limit;
    let mut lack = Lack::Ring;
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
        "corosync: after {} s, this machine {}.\nThe daemon keeps trying (see `corosyncctl \
         status`); {}.",
        limit.as_secs(),
        lack.explain(config),
        Remedy::UndoJoin {
            node: config.cluster.local.node.get()
        }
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
        let Some(quorum::Event::NodeList { members, .. }) = quorum.dispatch(Some(ANSWER_MAX))?
        else {
            return Ok(Some(Self::Ring));
        };
        if members.len() < 2 {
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
