//! Asks the local daemon, with the calls that both implementations have.

use std::{collections::BTreeSet, net::ToSocketAddrs as _, time::Duration};

use api::QuorumCause;
use corosync_client::{cmap::Value, quorum};

use super::{Host, Implementation, State};
use crate::{
    Failure,
    agent::unit::COROSYNC,
    local_daemon::{Daemon, eviction_time},
    node_list,
    program::run,
    proxmox::{self, ssh},
};

const ANSWER_SECONDS: u32 = 2;

pub(super) fn daemon() -> Daemon {
    Daemon::default().within(ANSWER_SECONDS)
}

/// How long either daemon may need from its start to quorum, in a cluster of so many nodes: 15 s
/// for three with corosync's defaults. The waits of a takeover are multiples of it.
///
/// corosync's links come up after most of a token timeout. This daemon waits for the leases of
/// absent nodes.
pub(crate) fn start_time(nodes: usize) -> Result<Duration, Failure> {
    const PROCESS_START: Duration = Duration::from_secs(7);
    // This daemon may run with shorter defaults than corosync will after a rollback.
    let default_token = Duration::from_millis(3_000 + 650 * nodes.saturating_sub(2) as u64);
    let default_consensus = default_token * 12 / 10;
    let eviction = eviction_time(&Daemon::default().cmap()?);
    Ok(PROCESS_START + eviction.max(default_token + default_consensus))
}

/// The implementation that runs, whichever is selected.
pub(super) fn running() -> Result<Option<Implementation>, Failure> {
    Ok(named(&run(&["corosync-select", "--running"])?))
}

/// The implementation that the unit would start.
pub(super) fn selected() -> Result<Implementation, Failure> {
    named(&run(&["corosync-select"])?)
        .ok_or_else(|| Failure::new("corosync-select names no daemon"))
}

fn named(name: &str) -> Option<Implementation> {
    [Implementation::Corosync, Implementation::CorosyncRs]
        .into_iter()
        .find(|it| it.name() == name.trim())
}

pub(super) fn state() -> Result<State, Failure> {
    Ok(match COROSYNC.property("ActiveState")?.as_str() {
        "inactive" => State::Stopped,
        "failed" => State::Failed,
        "active" => match (running()?, quorate_members()) {
            (Some(daemon), Some(members)) => State::Quorate { daemon, members },
            _ => State::Waiting,
        },
        _ => State::Waiting,
    })
}

/// `None` without quorum, or without an answer.
pub(super) fn quorate_members() -> Option<BTreeSet<u32>> {
    let client = daemon().quorum().ok()?;
    client.track_start(quorum::TrackFlags::CURRENT).ok()?;
    loop {
        match client
            .dispatch(Some(Duration::from_secs(ANSWER_SECONDS.into())))
            .ok()??
        {
            quorum::Event::Quorum {
                quorate: true,
                members,
                ..
            } => {
                return Some(members.iter().copied().collect());
            }
            quorum::Event::Quorum { .. } => return None,
            _ => {}
        }
    }
}

/// Lets a majority have quorum, if this daemon waits for all nodes only because it has no stored
/// voters. That wait guards against absent nodes that are a cluster of their own. But the takeover has
/// just seen all nodes in one ring, with the same file.
pub(super) fn end_first_wait() -> Result<(), Failure> {
    // corosync has no admin API, and no such wait.
    let Some(votes) = daemon().admin().node().ok().and_then(|state| state.quorum) else {
        return Ok(());
    };
    if votes.cause == Some(QuorumCause::Bootstrap) && votes.total >= votes.needed {
        daemon()
            .cmap()?
            .set("quorum.cancel_wait_for_all", Value::U8(1))?;
    }
    Ok(())
}

/// The node list, with this node first.
pub(super) fn hosts() -> Result<Vec<Host>, Failure> {
    if running()?.is_none() {
        return Err(Failure::new(
            "corosync is not running on this node, and a takeover begins on a member",
        ));
    }
    let daemon = Daemon::default();
    let local = daemon.cfg()?.local_get()?;
    let mut hosts = Vec::new();
    for (id, node) in node_list::nodes(&daemon.cmap()?)? {
        let address = node.first_address().unwrap_or_default();
        let name = node.name.as_deref().unwrap_or(address);
        // SSH knows its hosts by their names, and the ring may have a network of its own.
        let address = if (name, 0).to_socket_addrs().is_ok() {
            name
        } else {
            address
        };
        hosts.push(Host {
            id,
            name: name.to_owned(),
            address: address.to_owned(),
            ssh_options: Vec::new(),
        });
    }
    if proxmox::is_installed() {
        let members = ssh::MemberList::read()?;
        for host in &mut hosts {
            host.ssh_options = ssh::options(&host.name)?;
            if let Some(address) = members.address(&host.name) {
                host.address = address.to_string();
            }
        }
    }
    hosts.sort_by_key(|host| host.id != local);
    if hosts.first().is_none_or(|host| host.id != local) {
        return Err(Failure::new("the node list has no nodeid for this node"));
    }
    Ok(hosts)
}
