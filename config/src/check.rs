//! Turns the values of a file into a configuration, and checks the rules that involve several keys.
//!
//! Rules that report two locations are checked here. Settings with their own check
//! ([`LinkSettings::check`]) are checked by that as well, which catches everything else. Several
//! rules come from `corosync.conf(5)`.

mod interfaces;
mod logging;
mod nodelist;
mod quorum;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use api::{Remedy, Right};
use protocol::{
    Versions,
    arbiter::{ArbiterList, ArbiterSettings},
    crypto::{ClusterKey, Protection},
    links::{LinkSettings, PeerSettings},
    ring::RingSettings,
};

use self::interfaces::{Interfaces, link_mode};
use crate::{
    arbiters::ListedArbiter,
    cmap_entries,
    detection::FailureDetection,
    diagnostic::{Location, Report, quoted},
    host_lookup::Host,
    keyfile::{KEY_BYTES_MIN, KeyFileError},
    parser::{
        document::Document,
        scalar::{Account, absolute},
        setting::{Found, Setting},
    },
    settings::{
        ClusterSettings, Config, ExecutiveConfig, FileChoice, IpcSettings, IpcTransport,
        ObserveSettings, SystemSettings,
    },
};

/// Maximum backlog of messages that wait for the token, in bytes.
const SEND_QUEUE_BYTES_MAX: usize = 8 << 20;
/// The group of pacemaker's daemons, which may always connect.
const PACEMAKER_GROUP: &str = "haclient";
/// How long a starting node listens for frames from other nodes before it sends its first join.
const LISTEN: Duration = Duration::from_millis(300);

/// Checks the whole file. Returns `None` only if an error was reported.
pub(crate) fn check(
    document: &Document,
    uidgid_files: &[Document],
    directory: &Path,
    host: &dyn Host,
    report: &mut Report,
) -> Option<Config> {
    if !document.complete {
        // A key that seems to be missing may be in a line with a syntax error. Further checks would
        // report false errors.
        return None;
    }
    let totem = document.once("totem");
    let timers = Timers::check(document, report);
    let max_messages = max_messages(&totem, report);
    let nodes = document.repeated("nodelist.node").len();
    let ping_base = match timers.detection {
        FailureDetection::Patient => timers.token,
        _ => effective_token(&totem, FailureDetection::Compatible, nodes).duration(),
    };
    let interfaces = Interfaces::read(document, ping_base, report);
    let cluster = nodelist::check(document, &interfaces, host, report);
    let is_local = cluster.as_ref().is_some_and(is_local);
    let protection = protection(&totem, is_local, directory, host, report);
    let ipc = ipc(document, uidgid_files, host, report);
    let logging = logging::check(document, directory, report);
    let quorum = cluster
        .as_ref()
        .and_then(|cluster| quorum::check(document, cluster, report))
        .unwrap_or_default();
    let system = document.once("system");
    let observe = observe(&system, report);
    let system = SystemSettings {
        state_dir: absolute(directory, &system.text("state_dir").value),
        sched_rr: system.boolean("sched_rr").value,
        sched_rr_priority: system.integer("sched_rr_priority").narrow(),
        nice: nice(&system, report),
        lock_memory: system.boolean("lock_memory").value,
    };

    let cluster = cluster?;
    let links = links(&totem, &timers, &cluster, &interfaces, protection?);
    if !report.has_errors()
        && let Err(error) = links.check()
    {
        report.error(&totem.location, error.to_string());
    }
    let ring = ring(&totem, &timers, max_messages, &links);
    let key_file = absolute(directory, &totem.text("keyfile").value);
    let arbiters = ArbiterList {
        arbiters: with_secrets(&quorum.arbiters, document, &links, &key_file, host, report),
        cluster_name: cluster.name.clone(),
        preferred: quorum.preferred,
    };
    let mut config = Config {
        file: PathBuf::from(&*document.start.file),
        choice: FileChoice::default(),
        text: "".into(),
        executive: ExecutiveConfig {
            detection: timers.detection,
            ring,
            links,
            quorum: quorum.votes,
            arbiters,
        },
        pacemaker_gid: host.group(PACEMAKER_GROUP).ok().flatten(),
        cluster,
        device_model: quorum.device_model,
        arbiters: quorum.arbiters,
        ipc,
        logging,
        system,
        observe,
        key_file,
        ip_dscp: totem.integer("ip_dscp").narrow(),
        udp_offload: totem.boolean("udp_offload").value,
        warnings: Vec::new(),
        at_restart: Vec::new(),
        entries: BTreeMap::new(),
    };
    cmap_entries::fill(&mut config, document);
    Some(config)
}

/// Reads the secrets of the arbiters. A node can start without them, because it gets them from the
/// other members.
fn with_secrets(
    listed: &[ListedArbiter],
    document: &Document,
    links: &LinkSettings,
    key_file: &Path,
    host: &dyn Host,
    report: &mut Report,
) -> Vec<ArbiterSettings> {
    let key = document.once("quorum").text("arbiters");
    let Some(location) = key.location() else {
        return Vec::new();
    };
    if matches!(links.protection, Protection::HmacSha256(_)) {
        let message =
            "arbiters need crypto_cipher, because the nodes send their secrets to each other";
        report.error(location, message);
    }
    let mut arbiters = Vec::new();
    for arbiter in listed {
        let secret = arbiter.read_secret(host, key_file, &links.cluster_name);
        arbiters.push(ArbiterSettings {
            id: arbiter.id,
            secret: secret.unwrap_or_else(|message| {
                report.warning(location, message);
                None
            }),
            addresses: arbiter.addresses.clone(),
        });
    }
    arbiters
}

/// The timers of the section `totem` that depend on each other.
struct Timers {
    detection: FailureDetection,
    token: Duration,
    token_retransmit: Duration,
    hold: Duration,
    join: Duration,
    consensus: Duration,
    heartbeat: Duration,
    peer_timeout: Duration,
}

impl Timers {
    fn check(document: &Document, report: &mut Report) -> Self {
        let totem = &document.once("totem");
        let detection = document.detection();
        let nodes = document.repeated("nodelist.node").len();
        let token = effective_token(totem, detection, nodes);
        let retransmits = totem.integer("token_retransmits_before_loss_const");
        let token_retransmit = totem.integer("token_retransmit");
        let usual = token_retransmit.derived(
            (token.value * 10 / (retransmits.value * 10 + 2)).max(2),
            "computed from token",
            &[&retransmits, &token],
        );
        // corosync computes its hold time in the same way, but without a maximum.
        let retransmit_there = token_retransmit.given().unwrap_or(usual.value);
        let token_retransmit = below(token_retransmit, usual, &token, report);
        let hold = totem.integer("hold");
        let usual = hold.derived(
            (token_retransmit.value * 8 / 10)
                .saturating_sub(10)
                .max(token_retransmit.value / 2)
                .min(HOLD_MAX_MS),
            "computed from token_retransmit",
            &[&token_retransmit],
        );
        let hold_there = hold.given().unwrap_or(retransmit_there * 8 / 10);
        let hold = below(hold, usual, &token_retransmit, report);
        let consensus = totem.integer("consensus");
        let least = consensus.derived((token.value * 12).div_ceil(10), "1.2 * token", &[&token]);
        let consensus_there = consensus.given().unwrap_or(least.value);
        let consensus = at_least(consensus, least, &token, report);
        let join = below(
            totem.integer("join"),
            default(totem, "join"),
            &consensus,
            report,
        );
        if join.value >= consensus.value && !join.is_invalid() && !consensus.is_invalid() {
            let message = format!("{}, but must be less than {consensus}", join.statement());
            complain(&join, &consensus, &message, report);
        }
        let base = totem.integer_for("token", detection);
        let heartbeat = totem.integer("heartbeat");
        let (silence, how) = match detection {
            FailureDetection::Fast => (token.value, "computed from token and heartbeat"),
            // corosync counts from the last visit of the token, which may be a hold time before the
            // node fell silent. So only this much is certain there. Here, the time counts from the
            // end of a hold.
            FailureDetection::Compatible | FailureDetection::Patient => (
                (token.value + consensus_there)
                    .saturating_sub(hold_there + hold.value / 2)
                    .max(token.value),
                "computed from token and consensus",
            ),
        };
        let peer_timeout = totem.integer("peer_timeout").or_derived(
            silence.max(3 * heartbeat.value),
            how,
            &[&base, &heartbeat],
        );
        if peer_timeout.value < 3 * heartbeat.value
            && !peer_timeout.is_invalid()
            && !heartbeat.is_invalid()
        {
            let message = format!(
                "{}, but must not be less than 3 * {heartbeat}",
                peer_timeout.statement()
            );
            complain(&peer_timeout, &heartbeat, &message, report);
        }
        Self {
            detection,
            token: token.duration(),
            token_retransmit: token_retransmit.duration(),
            hold: hold.duration(),
            join: join.duration(),
            consensus: consensus.duration(),
            heartbeat: heartbeat.duration(),
            peer_timeout: peer_timeout.duration(),
        }
    }
}

/// `given`, or `usual` if the file has no value. corosync accepts a value that is not less than
/// `limit`; here `usual` then replaces it, with a note.
fn below(
    given: Setting<u64>,
    usual: Setting<u64>,
    limit: &Setting<u64>,
    report: &mut Report,
) -> Setting<u64> {
    let is_bad = given.value >= limit.value && !limit.is_invalid();
    if given.is_invalid() || given.is_given() && !is_bad {
        return given;
    }
    let message = format!(
        "{}, but must be less than {limit}: using {} ms",
        given.statement(),
        usual.value
    );
    given.note(report, message);
    usual
}

/// `given`, or `least` if the file has no value or a lower one. corosync accepts a `consensus` that
/// is too short for the token timeout, and such files are common: `token_coefficient` is easily
/// forgotten.
fn at_least(
    given: Setting<u64>,
    least: Setting<u64>,
    token: &Setting<u64>,
    report: &mut Report,
) -> Setting<u64> {
    if given.is_invalid() || given.is_given() && (given.value >= least.value || least.is_invalid())
    {
        return given;
    }
    let message = format!(
        "{} is raised to {} ms: 1.2 * {token}",
        given.name, least.value
    );
    given.note(report, message);
    least
}

/// The default of a key, regardless of the file.
fn default(section: &Found, name: &'static str) -> Setting<u64> {
    Found::new(section.location.clone(), section.section).integer(name)
}

/// The token timeout in use: `token` plus `token_coefficient` for each node above two.
fn effective_token(totem: &Found, detection: FailureDetection, nodes: usize) -> Setting<u64> {
    let [token, coefficient] = TOKEN_KEYS.map(|name| totem.integer_for(name, detection));
    let above_two = u64::try_from(nodes.min(nodelist::NODES_MAX))
        .unwrap_or(0)
        .saturating_sub(2);
    if above_two == 0 || coefficient.value == 0 {
        return token;
    }
    let value = token.value + above_two * coefficient.value;
    let how = format!(
        "{} ms + {above_two} * {} ms for {nodes} nodes",
        token.value, coefficient.value
    );
    token.derived(value, &how, &[&token, &coefficient])
}

/// `max_messages`, but at most `window_size`.
fn max_messages(totem: &Found, report: &mut Report) -> u32 {
    let window_size = totem.integer("window_size");
    let given = totem.integer("max_messages");
    if given.value <= window_size.value || window_size.is_invalid() {
        return given.narrow();
    }
    let message = format!("{}, but is limited to {window_size}", given.statement());
    given.note(report, message);
    window_size.narrow()
}

/// Reports a violated rule at the first of the two keys that the file contains.
fn complain(subject: &Setting<u64>, other: &Setting<u64>, message: &str, report: &mut Report) {
    if let Some(location) = subject.location().or(other.location()) {
        report.error(&location.clone(), message);
    } else {
        debug_assert!(false, "the defaults break a rule: {message}");
    }
}

/// Whether all nodes run on this machine, so that no packet leaves it.
fn is_local(cluster: &ClusterSettings) -> bool {
    let mut addresses = cluster
        .nodes
        .iter()
        .flat_map(|node| node.addresses.iter().chain(node.bound.iter()));
    addresses.all(|(_, address)| address.ip().is_loopback())
}

/// Determines the protection of packets, and reads the key file. `is_local`: no packet leaves this
/// machine.
fn protection(
    totem: &Found,
    is_local: bool,
    directory: &Path,
    host: &dyn Host,
    report: &mut Report,
) -> Option<Protection> {
    let cipher = totem.text("crypto_cipher");
    let hash = totem.text("crypto_hash");
    let cleartext = totem.boolean("insecure_cleartext");
    if cipher.is_invalid() || hash.is_invalid() || cleartext.is_invalid() {
        return None;
    }
    let location = hash
        .location()
        .or(cipher.location())
        .unwrap_or(&totem.location);
    let encrypted = cipher.value != "none";
    let hashed = hash.value != "none";
    if !encrypted && !hashed {
        return unprotected(location, &cleartext, is_local, report);
    }
    if encrypted && cipher.value != "aes256" {
        let name = &cipher.value;
        let message = format!("crypto_cipher {name} is treated as aes256 (AES-256-GCM)");
        cipher.note(report, message);
    }
    if !hashed {
        let message = "crypto_hash \"none\" has no effect: crypto_cipher always authenticates";
        hash.note(report, message);
    }
    if !encrypted && hash.value != "sha256" {
        let message = format!("crypto_hash {} is treated as sha256", hash.value);
        hash.note(report, message);
    }
    if cleartext.value {
        let message = "insecure_cleartext has no effect: packets are protected";
        cleartext.warn(report, message);
    }
    if !encrypted {
        report.warning(location, "packets are authenticated, but not encrypted");
    }
    let protect = if encrypted {
        Protection::Aes256Gcm
    } else {
        Protection::HmacSha256
    };
    with_key(protect, totem, is_local, directory, host, report)
}

/// Reads the key file, and passes the key to `protect`. `None` after an error was reported.
fn with_key(
    protect: fn(ClusterKey) -> Protection,
    totem: &Found,
    is_local: bool,
    directory: &Path,
    host: &dyn Host,
    report: &mut Report,
) -> Option<Protection> {
    let keyfile = totem.text("keyfile");
    if keyfile.is_invalid() {
        return None;
    }
    let location = keyfile.location().unwrap_or(&totem.location);
    let path = absolute(directory, &keyfile.value);
    let name = quoted(&path.to_string_lossy());
    let inline = totem.text("key");
    match host.key(&path) {
        Ok(file) => {
            // The file wins, because a key rotation writes only the file.
            inline.warn(
                report,
                format!("totem.key is ignored, because {name} exists"),
            );
            if let Some(exposure) = file.exposure {
                report.warning(location, format!("the key file {name} {exposure}"));
            }
            Some(protect(file.key))
        }
        Err(KeyFileError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
            if inline.is_given() {
                return inline_key(&inline, report).map(protect);
            }
            // A first test on a single machine works without a key.
            if is_local && !PROTECTION.iter().any(|key| totem.has(key)) {
                report.warning(
                    location,
                    format!(
                        "packets are neither encrypted nor authenticated: there is no key file; \
                         {ONLY_LOCAL}"
                    ),
                );
                return Some(Protection::Cleartext);
            }
            let mut hint = Remedy::ProvideKeyFile {
                path: path.to_string_lossy().into_owned(),
            }
            .to_string();
            if keyfile.is_given() && !path.starts_with(directory) {
                // A new key would be the wrong advice for a file that the unit merely hides.
                hint = format!(
                    "if it exists, corosync.service may hide it, because it is outside of \
                     /etc/corosync; otherwise {hint}"
                );
            }
            report.error(
                location,
                format!("the key file {name} cannot be used: {error}; {hint}"),
            );
            None
        }
        Err(error) => {
            report.error(
                location,
                format!("the key file {name} cannot be used: {error}"),
            );
            None
        }
    }
}

/// The key that `totem.key` contains. `None` after an error was reported.
fn inline_key(inline: &Setting<String>, report: &mut Report) -> Option<ClusterKey> {
    if inline.value.len() < KEY_BYTES_MIN {
        let message = format!("totem.key must have at least {KEY_BYTES_MIN} bytes");
        report.error(inline.location()?, message);
        return None;
    }
    inline.warn(
        report,
        "anyone who can read this file knows the cluster key; a key file avoids that, see \
         \"Rotate the cluster key\" in /usr/share/doc/corosync-rs/operations.md",
    );
    Some(ClusterKey(inline.value.clone().into_bytes().into()))
}

/// The maximum default for `hold`, regardless of cluster size. The links ping all nodes if the
/// token is absent for longer than 300 ms.
const HOLD_MAX_MS: u64 = 180;

/// The keys whose defaults depend on `failure_detection`.
const TOKEN_KEYS: [&str; 2] = ["token", "token_coefficient"];

/// The keys that decide how packets are protected.
const PROTECTION: [&str; 3] = ["crypto_cipher", "crypto_hash", "keyfile"];

/// Why a cluster may run without protection.
const ONLY_LOCAL: &str =
    "this is allowed because all nodes have loopback addresses, but not with a second machine";

/// A cluster without protection must opt in explicitly, unless no packet leaves the machine.
fn unprotected(
    location: &Location,
    cleartext: &Setting<bool>,
    is_local: bool,
    report: &mut Report,
) -> Option<Protection> {
    if cleartext.value {
        let message = "cluster traffic is not authenticated: any machine that can send packets to \
                       a node can join it";
        report.warning(cleartext.location().unwrap_or(location), message);
    } else if is_local {
        let message = format!("packets are neither encrypted nor authenticated; {ONLY_LOCAL}");
        report.warning(location, message);
    } else {
        let message = format!(
            "crypto_cipher and crypto_hash are \"none\": any machine in the network could join \
             the cluster; {}; or {}",
            Remedy::RemoveCryptoNone,
            Remedy::AllowCleartext
        );
        report.error(location, message);
        return None;
    }
    Some(Protection::Cleartext)
}

fn links(
    totem: &Found,
    timers: &Timers,
    cluster: &ClusterSettings,
    interfaces: &Interfaces,
    protection: Protection,
) -> LinkSettings {
    let local = cluster.local.node;
    let peers = cluster.nodes.iter().filter(|node| node.node != local);
    LinkSettings {
        node: local,
        protection,
        cluster_name: cluster.name.clone(),
        peers: peers
            .map(|peer| PeerSettings {
                node: peer.node,
                addresses: peer.addresses.clone(),
            })
            .collect(),
        netmtu: totem.integer("netmtu").narrow(),
        heartbeat: timers.heartbeat,
        peer_timeout: timers.peer_timeout,
        pings: interfaces.pings,
        mode: link_mode(&totem.text("link_mode").value),
        priorities: interfaces.priorities,
        versions: Versions::OURS,
    }
}

fn ring(totem: &Found, timers: &Timers, max_messages: u32, links: &LinkSettings) -> RingSettings {
    RingSettings {
        node: links.node,
        token_timeout: timers.token,
        stall_timeout: Duration::ZERO,
        token_retransmit: timers.token_retransmit,
        token_hold: timers.hold,
        join: timers.join,
        consensus: timers.consensus,
        merge: totem.integer("merge").duration(),
        listen: LISTEN,
        window_size: totem.integer("window_size").narrow(),
        max_messages,
        // Writing out the defaults changes nothing. Other values are an administrator's limits.
        adapts_to_long_paths: (totem.integer("window_size").value, max_messages) == (512, 256),
        accelerated: totem.boolean("accelerated_ring").value,
        seqno_unchanged_const: totem.integer("seqno_unchanged_const").narrow(),
        frame_bytes_max: links.frame_bytes_max(),
        message_bytes_max: SEND_QUEUE_BYTES_MAX,
        send_queue_bytes_max: SEND_QUEUE_BYTES_MAX,
        peers: links.peers.len(),
    }
}

/// The settings of the history and the metrics.
fn observe(system: &Found, report: &mut Report) -> ObserveSettings {
    let address = system.text("metrics_address");
    let metrics_address = address.value.parse().ok();
    if let Some(location) = address.location()
        && metrics_address.is_none()
    {
        report.error(
            location,
            "metrics_address must be an IP address with a port, for example \"127.0.0.1:9664\"",
        );
    }
    ObserveSettings {
        history_bytes: system.integer("history_bytes").value,
        metrics_address,
    }
}

/// The nice value of `system.priority`. As in corosync, a number outside the range counts as its
/// nearer end.
fn nice(system: &Found, report: &mut Report) -> i32 {
    let priority = system.text("priority");
    let nice = match priority.value.as_str() {
        "" => Some(0),
        "max" => Some(i32::MIN),
        "min" => Some(i32::MAX),
        number => number.parse().ok(),
    };
    if let Some(location) = priority.location()
        && nice.is_none()
    {
        report.error(
            location,
            "priority must be \"max\", \"min\" or a nice value from -20 to 19",
        );
    }
    nice.unwrap_or(0).clamp(-20, 19)
}

/// The settings of the IPC server: transport, socket names and access rules.
fn ipc(
    document: &Document,
    uidgid_files: &[Document],
    host: &dyn Host,
    report: &mut Report,
) -> IpcSettings {
    let system = document.once("system");
    let transport = match system.text("qb_ipc_type").value.as_str() {
        "socket" => IpcTransport::Socket,
        _ => IpcTransport::SharedMemory,
    };
    let instance = system.text("ipc_instance");
    let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '_' || letter == '.';
    if let Some(location) = instance.location()
        && !instance.value.chars().all(plain)
    {
        report.error(
            location,
            "ipc_instance must consist of letters, digits, \"_\" and \".\"",
        );
    }
    let mut uids = BTreeMap::new();
    let mut gids = BTreeMap::new();
    for section in [document]
        .into_iter()
        .chain(uidgid_files)
        .flat_map(|file| file.repeated("uidgid"))
    {
        if !section.has("uid") && !section.has("gid") {
            report.unused(
                &section.location,
                "[[uidgid]] has no effect without `uid` or `gid`",
            );
        }
        // An invalid access level has already been reported.
        let right = Right::from_name(&section.text("may").value).unwrap_or(Right::Read);
        let user = account(section, "uid", "user", &|name| host.user(name), report);
        let group = account(section, "gid", "group", &|name| host.group(name), report);
        for (id, rights) in [(user, &mut uids), (group, &mut gids)] {
            if let Some(id) = id {
                let held = rights.entry(id).or_insert(right);
                *held = right.max(*held);
            }
        }
    }
    let instance = Some(instance.value).filter(|name| !name.is_empty());
    IpcSettings {
        transport,
        instance,
        unread_bytes: system.integer("unread_bytes").value,
        uids,
        gids,
    }
}

/// A user or group id. `None` if the section has none, or after an error was reported.
fn account(
    section: &Found,
    key: &'static str,
    kind: &str,
    look_up: &dyn Fn(&str) -> io::Result<Option<u32>>,
    report: &mut Report,
) -> Option<u32> {
    let setting = section.account(key);
    let location: &Location = setting.location()?;
    let name = match setting.value.as_ref()? {
        Account::Number(number) => return Some(*number),
        Account::Name(name) => name,
    };
    match look_up(name) {
        Ok(Some(number)) => return Some(number),
        Ok(None) => report.error(
            location,
            format!("there is no {kind} {} on this machine", quoted(name)),
        ),
        Err(error) => report.error(
            location,
            format!("cannot look up {kind} {}: {error}", quoted(name)),
        ),
    }
    None
}
