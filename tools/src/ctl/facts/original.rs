//! The facts about a node that runs the original corosync, from what it tells any client. Nothing is
//! changed.
//!
//! It keeps no events and does not tell since when a link is down, so the rules say less about it.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use api::{
    Device, Disk, Link, LocalLink, NetworkFault, Node, NodeState, Pause, Quality, Quorum,
    QuorumCause, QuorumForce, QuorumOption, Socket,
};
use corosync_client::{
    Error, cfg,
    cmap::{self, MapId, Value},
    quorum,
    votequorum::{Info, InfoFlags},
};
use diagnosis::Original;
use jiff::Timestamp;
use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::InterfaceFlags,
};
use procfs_core::{FromRead as _, process::Stat};

use super::original_file::FILE;
use crate::{Failure, local_daemon::Daemon, node_list};

const PID_FILE: &str = "/run/corosync.pid";
pub(super) const STATE_DIR: &str = "/var/lib/corosync";

/// The UDP port of link 0. Each further link has the next one.
const PORT: u64 = 5405;

/// Its state, as this daemon would report it.
pub(super) fn state(daemon: &Daemon) -> Result<(NodeState, Original), Failure> {
    read(daemon).map_err(|error| match error {
        Error::Refused(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Failure::new("the original corosync runs here, and refuses this user: run this as root")
        }
        error => Failure::new(format_args!(
            "the original corosync has not answered: {error}"
        )),
    })
}

fn read(daemon: &Daemon) -> Result<(NodeState, Original), Error> {
    let cmap = daemon.cmap()?;
    let cfg = daemon.cfg()?;
    let listed = node_list::nodes(&cmap)?;
    let mut keys = Keys::default();
    keys.add(&cmap)?;
    cmap.use_map(MapId::Stats)?;
    keys.add(&cmap)?;

    let mut state = NodeState {
        node: cfg.local_get()?,
        cluster_name: keys.text("totem.cluster_name").map(str::to_owned),
        view: if keys.text("quorum.provider").is_some() {
            view(daemon)?
        } else {
            keys.view_without_provider()
        },
        ..NodeState::default()
    };
    let token = keys.number("runtime.config.totem.token").unwrap_or(0);
    state.ring.id = state.view.ring;
    state.ring.is_operational = !state.view.members.is_empty();
    state.ring.members.clone_from(&state.view.members);
    state.ring.token_timeout_ms = token;
    state.ring.peer_timeout_ms = token + keys.number("runtime.config.totem.consensus").unwrap_or(0);
    for (id, node) in listed {
        state.nodes.entry(id).or_default().name = node.name;
        add_links(&mut state, id, &cfg, &keys);
    }
    add_host(&mut state, &keys);
    if keys.text("quorum.provider") == Some("corosync_votequorum") {
        let votequorum = daemon.votequorum()?;
        for (id, node) in &mut state.nodes {
            // It knows only the nodes that it has met.
            let info = votequorum.info(*id);
            node.votes = info.map_or_else(|_| keys.listed_votes(*id), |info| info.votes);
        }
        state.quorum = Some(votes(&state, &votequorum.info(0)?, &keys));
    }
    add_counters(&mut state, &keys);
    let original = Original {
        is_ready_for_takeover: None,
        pauses: (0..)
            .map_while(|index| keys.pause(index, state.host.time_ms))
            .collect(),
        ring_changed_ms_ago: ring_changed_ms_ago(&state),
        ignores: None,
    };
    Ok((state, original))
}

fn add_counters(state: &mut NodeState, keys: &Keys) {
    let count = |name: &str| keys.number(&format!("stats.srp.{name}")).unwrap_or(0);
    let counters = &mut state.counters;
    for phase in ["operational", "gather", "commit", "recovery"] {
        let lost = count(&format!("{phase}_token_lost"));
        counters.token_losses.insert(phase.to_owned(), lost);
    }
    counters.consensus_timeouts = count("consensus_timeouts");
    counters.retransmitted_frames = count("mcast_retx");
}

/// Its counters have no times, but it writes this file for each ring.
fn ring_changed_ms_ago(state: &NodeState) -> Option<u64> {
    let file = Path::new(&state.host.state_dir).join(format!("ringid_{}", state.node));
    let changed = file.metadata().ok()?.modified().ok()?;
    Some(api::milliseconds(changed.elapsed().ok()?))
}

/// What the kernel says about this node's end of a link.
fn local_link(socket: &Socket) -> Option<LocalLink> {
    let address = socket.address?.ip();
    let has_address = |interface: &InterfaceAddress| {
        interface.address.is_some_and(|own| match address {
            IpAddr::V4(ip) => own.as_sockaddr_in().is_some_and(|it| it.ip() == ip),
            IpAddr::V6(ip) => own.as_sockaddr_in6().is_some_and(|it| it.ip() == ip),
        })
    };
    let fault = |interface: &InterfaceAddress| {
        if !interface.flags.contains(InterfaceFlags::IFF_UP) {
            return Some(NetworkFault::InterfaceDown);
        }
        (!interface.flags.contains(InterfaceFlags::IFF_LOWER_UP)).then_some(NetworkFault::NoCarrier)
    };
    // In a routed mesh, several interfaces have the address, and one that works is enough.
    let interface = getifaddrs().ok()?.filter(has_address).min_by_key(fault);
    // All of 127.0.0.0/8 is local, although no interface lists it.
    let missing = (!address.is_loopback()).then_some(NetworkFault::NoAddress);
    Some(LocalLink {
        link: socket.link,
        address,
        fault: interface.as_ref().map_or(missing, fault),
        interface: interface.map(|it| it.interface_name),
        detour: None,
    })
}

fn view(daemon: &Daemon) -> Result<api::View, Error> {
    let client = daemon.quorum()?;
    client.track_start(quorum::TrackFlags::CURRENT)?;
    while let Some(event) = client.dispatch(Some(daemon.timeout()))? {
        if let quorum::Event::Quorum {
            quorate,
            ring,
            members,
        } = event
        {
            return Ok(api::View {
                is_quorate: quorate,
                ring: Some(ring),
                members: members.to_vec(),
            });
        }
    }
    Err(Error::Service(corosync_client::CsError::TryAgain))
}

/// Adds the links to a listed node. Before corosync 3.1, and without knet, they are not known.
fn add_links(state: &mut NodeState, id: u32, cfg: &cfg::Client, keys: &Keys) {
    let mut is_reachable = state.is_member(id);
    let mut links = Vec::new();
    let mut found = Vec::new();
    if id != state.node {
        found = cfg.node_status(id).unwrap_or_default().links;
    }
    for (number, link) in (0..).zip(found) {
        let Some(link) = link else { continue };
        let port = keys.number(&format!("totem.interface.{number}.mcastport"));
        let port = u16::try_from(port.unwrap_or(PORT + u64::from(number))).unwrap_or(0);
        if !state.host.sockets.iter().any(|own| own.link == number) {
            state.host.sockets.push(Socket {
                link: number,
                address: Some(SocketAddr::new(link.source, port)),
                is_open: true,
            });
        }
        let stat = |name| keys.number(&format!("stats.knet.node{id}.link{number}.{name}"));
        is_reachable |= link.connected;
        // Its own down_count also counts the time before the first connection.
        let ups = u32::try_from(stat("up_count").unwrap_or(0)).unwrap_or(u32::MAX);
        links.push(Link {
            ups,
            downs: ups.saturating_sub(link.connected.into()),
            link: number,
            address: Some(SocketAddr::new(link.destination, port)),
            is_up: link.connected,
            quality: Quality::Good,
            // knet's latency is half of the round trip.
            rtt_us: stat("latency_ave").map(|us| 2 * us),
            rtt_max_us: 2 * stat("latency_max").unwrap_or(0),
            ..Link::default()
        });
    }
    let node = state.nodes.entry(id).or_default();
    *node = Node {
        name: node.name.take(),
        run: is_reachable.then_some(0),
        addresses: Vec::from_iter(links.iter().filter_map(|it| Some(it.address?.ip()))),
        links,
        ..Node::default()
    };
}

fn add_host(state: &mut NodeState, keys: &Keys) {
    let host = &mut state.host;
    host.time_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
    host.network = host.sockets.iter().filter_map(local_link).collect();
    host.config.file = FILE.to_owned();
    let is_on = |key| {
        keys.text(key)
            .is_some_and(|it| !matches!(it, "none" | "off"))
    };
    let protections = ["totem.crypto_cipher", "totem.crypto_hash", "totem.secauth"];
    host.config.key = protections.into_iter().any(is_on).then(String::new);
    if keys.text("system.sched_rr") != Some("no") {
        // A process that cannot be found is not accused.
        host.is_real_time = Some(is_real_time().unwrap_or(true));
    }
    host.state_dir = keys
        .text("system.state_dir")
        .unwrap_or(STATE_DIR)
        .to_owned();
    host.disk = Some(Disk {
        is_volatile: durable::is_volatile(Path::new(&host.state_dir)),
        ..Disk::default()
    });
}

/// `None` if its process is not found.
fn is_real_time() -> Option<bool> {
    let pid: u32 = fs::read_to_string(PID_FILE).ok()?.trim().parse().ok()?;
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
    (stat.comm == "corosync").then_some(stat.rt_priority? != 0)
}

fn votes(state: &NodeState, info: &Info, keys: &Keys) -> Quorum {
    // A reload changes the key, and only the next start the flag.
    let will_not_wait = keys.0.get("quorum.wait_for_all") == Some(&Value::U8(0));
    let has =
        |flag| info.flags.contains(flag) && !(flag == InfoFlags::WAIT_FOR_ALL && will_not_wait);
    let options = [
        (InfoFlags::TWO_NODE, QuorumOption::TwoNode),
        (InfoFlags::WAIT_FOR_ALL, QuorumOption::WaitForAll),
        (InfoFlags::LAST_MAN_STANDING, QuorumOption::LastManStanding),
        (InfoFlags::AUTO_TIE_BREAKER, QuorumOption::AutoTieBreaker),
        (InfoFlags::ALLOW_DOWNSCALE, QuorumOption::AllowDownscale),
    ];
    let is_decisive = |member: &&u32| {
        let votes = state.nodes.get(member).map_or(0, |node| node.votes);
        let left = info.total_votes.saturating_sub(votes);
        let may_win_tie = has(InfoFlags::AUTO_TIE_BREAKER) && 2 * left == info.highest_expected;
        left < info.quorum && !may_win_tie
    };
    let listed: u32 = state.nodes.keys().map(|id| keys.listed_votes(*id)).sum();
    let shrinks = has(InfoFlags::LAST_MAN_STANDING) || has(InfoFlags::ALLOW_DOWNSCALE);
    let is_forced = info.highest_expected < listed && !shrinks;
    let (cause, reason) = match info.quorum.saturating_sub(info.total_votes) {
        _ if state.view.is_quorate => (QuorumCause::Majority, "enough votes are present".into()),
        0 => (
            QuorumCause::WaitsForAll,
            "not all nodes have been seen yet".into(),
        ),
        1 => (QuorumCause::VotesMissing, "1 more vote is needed".into()),
        missing => (
            QuorumCause::VotesMissing,
            format!("{missing} more votes are needed"),
        ),
    };
    let model = keys.text("quorum.device.model");
    let name = match &info.qdevice_name {
        Some(name) if has(InfoFlags::QDEVICE_REGISTERED) => Some(name.to_string()),
        _ => None,
    };
    Quorum {
        total: info.total_votes,
        expected: info.highest_expected,
        needed: info.quorum,
        cause: Some(cause),
        reason: Some(reason),
        decisive: state
            .view
            .members
            .iter()
            .filter(is_decisive)
            .copied()
            .collect(),
        force: is_forced.then_some(QuorumForce::Temporary),
        options: Vec::from_iter(options.into_iter().filter(|it| has(it.0)).map(|it| it.1)),
        device: model.map(|model| Device {
            model: Some(model.to_owned()),
            name,
            votes: info.qdevice_votes,
            is_alive: has(InfoFlags::QDEVICE_ALIVE),
            casts_vote: has(InfoFlags::QDEVICE_CAST_VOTE),
            withheld: None,
            last_group: None,
            master_wins: has(InfoFlags::QDEVICE_MASTER_WINS),
            arbiters: Vec::new(),
        }),
        ..Quorum::default()
    }
}

/// The contents of cmap.
#[derive(Default)]
struct Keys(BTreeMap<String, Value>);

impl Keys {
    fn add(&mut self, cmap: &cmap::Client) -> Result<(), Error> {
        for (key, value) in cmap.entries("")? {
            self.0.insert(key.as_str().to_owned(), value);
        }
        Ok(())
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.as_str()
    }

    fn number(&self, key: &str) -> Option<u64> {
        match *self.0.get(key)? {
            Value::U16(number) => Some(number.into()),
            Value::U32(number) => Some(number.into()),
            Value::U64(number) => Some(number),
            _ => None,
        }
    }

    /// Without a provider, libquorum reports no members, and each partition is quorate.
    fn view_without_provider(&self) -> api::View {
        let member = |(key, value): (&String, &Value)| -> Option<u32> {
            let id = key
                .strip_prefix("runtime.members.")?
                .strip_suffix(".status")?;
            if value.as_str() != Some("joined") {
                return None;
            }
            id.parse().ok()
        };
        let mut members: Vec<u32> = self.0.iter().filter_map(member).collect();
        members.sort_unstable();
        api::View {
            is_quorate: true,
            ring: None,
            members,
        }
    }

    /// One of the last times at which it was not scheduled. 0 is the latest.
    fn pause(&self, index: u32, now_ms: u64) -> Option<Pause> {
        let Value::Float(delay_ms) = self.0.get(&format!("stats.schedmiss.{index}.delay"))? else {
            return None;
        };
        let ended_ms = self.number(&format!("stats.schedmiss.{index}.timestamp"))?;
        Some(Pause {
            lasted_ms: *delay_ms as u64,
            ended_ms_ago: now_ms.saturating_sub(ended_ms),
        })
    }

    /// The votes that the node list gives a node.
    fn listed_votes(&self, id: u32) -> u32 {
        let entry = |(key, value): (&String, &Value)| {
            let place = key
                .strip_prefix("nodelist.node.")?
                .strip_suffix(".nodeid")?;
            (*value == Value::U32(id)).then(|| format!("nodelist.node.{place}.quorum_votes"))
        };
        let votes = self
            .0
            .iter()
            .find_map(entry)
            .and_then(|key| self.number(&key));
        u32::try_from(votes.unwrap_or(1)).unwrap_or(u32::MAX)
    }
}
