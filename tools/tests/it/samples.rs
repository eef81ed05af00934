//! The admin API's types, the tools' JSON and the invitations, against the samples of earlier
//! releases.

use std::{
    collections::BTreeSet,
    fmt::Debug,
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use api::{Command, Error, ErrorKind, Event, EventKind, Health, Members, NetworkFault, Wait};
use config::{edit::ConfigText, invitation::InvitationLine};
use protocol::arbiter::ArbiterKey;
use samples::{check_bytes, check_equal, check_words};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, from_value, json, to_value};
use zeroize::Zeroizing;

use crate::{
    corosyncctl::with_file,
    daemon::{Daemon, outcome},
    running::start,
};

const TOOL: &str = env!("CARGO_BIN_EXE_corosyncctl");

/// Checks a JSON document: `example` must have each field of each sample, with the same type. A
/// `null` in a sample says nothing about the type. Returns the samples.
fn check_json(name: &str, example: &Value) -> Vec<Value> {
    let check = |(path, text): (PathBuf, Vec<u8>)| {
        let sample = serde_json::from_slice(&text).expect("a sample is JSON");
        let (before, now) = (fields(&sample), fields(example));
        let lost: Vec<_> = before.difference(&now).collect();
        assert!(
            lost.is_empty(),
            "{}: removed, renamed or retyped: {lost:#?}",
            path.display()
        );
        sample
    };
    samples::files(&format!("{name}.json"), format!("{example:#}\n").as_bytes())
        .into_iter()
        .map(check)
        .collect()
}

/// Each path in a document, once alone and once with its type. The elements of an array share a
/// path.
fn fields(document: &Value) -> BTreeSet<String> {
    let (mut found, mut open) = (BTreeSet::new(), vec![(String::new(), document)]);
    while let Some((path, value)) = open.pop() {
        found.insert(path.clone());
        let kind = match value {
            Value::Null => continue,
            Value::Bool(_) => "boolean",
            Value::Number(number) if number.is_f64() => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(elements) => {
                open.extend(
                    elements
                        .iter()
                        .map(|element| (format!("{path}[]"), element)),
                );
                "array"
            }
            Value::Object(fields) => {
                open.extend(
                    fields
                        .iter()
                        .map(|(name, value)| (format!("{path}.{name}"), value)),
                );
                "object"
            }
        };
        found.insert(format!("{path}: {kind}"));
    }
    found
}

#[test]
fn a_field_may_be_added_but_not_removed_renamed_or_retyped() {
    let sample = fields(&json!({ "nodes": [{ "id": 1, "name": null }] }));
    let is_kept = |now| sample.is_subset(&fields(&now));
    assert!(is_kept(
        json!({ "nodes": [{ "id": 7, "name": "a", "votes": 1 }], "more": true })
    ));
    assert!(!is_kept(json!({ "nodes": [{ "id": 1 }] })));
    assert!(!is_kept(json!({ "members": [{ "id": 1, "name": null }] })));
    for id in [json!("1"), json!(1.5), json!(null), json!([1])] {
        assert!(!is_kept(json!({ "nodes": [{ "id": id, "name": null }] })));
    }
}

/// Checks a type by an example that leaves no field empty. A new field with a plain type is in it
/// by default, and another one has to be added.
fn check_type<T: Debug + DeserializeOwned + Serialize>(name: &str, example: Value) {
    let example: T = from_value(example).expect("the example has this type");
    let shown = format!("{example:#?}");
    let is_empty = |line: &&str| {
        // Only a change is rejected, so the errors of sessions have no such field.
        let is_unused = name != "error" && line.trim() == "rejections: {},";
        !is_unused
            && ["None,", "[],", "{},"]
                .iter()
                .any(|end| line.ends_with(end))
    };
    assert_eq!(
        shown.lines().find(is_empty),
        None,
        "{name}: a field needs an example"
    );
    for sample in check_json(&format!("api/{name}"), &to_value(example).expect("JSON")) {
        let read: T = from_value(sample.clone()).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(
            contains(&to_value(read).expect("JSON"), &sample),
            "{name}: a value is lost: {sample}"
        );
    }
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(_), Value::Object(part)) => {
            part.iter().all(|(name, it)| contains(&whole[name], it))
        }
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len()
                && whole
                    .iter()
                    .zip(part)
                    .all(|(whole, part)| contains(whole, part))
        }
        _ => whole == part,
    }
}

fn full_state() -> Value {
    let (ring, address, counts) = (
        json!({ "nodeid": 1, "seq": 2 }),
        "192.0.2.1:5405",
        json!({ "name": 1 }),
    );
    let link = json!({
        "address": address, "heard_ms_ago": 1, "refused_ms_ago": 2, "icmp_error": "prohibited", "rtt_us": 3, "mtu_bytes": 4, "quality": "good",
    });
    let node = json!({
        "name": "beta", "addresses": ["192.0.2.2"], "run": 1, "changed_ms_ago": 2, "down": "silent",
        "rejected": { "cause": "other_key" }, "damped": {}, "links": [link],
    });
    let quorum = json!({
        "cause": "majority", "reason": "text", "decisive": [1], "voter_sets": ["text"], "without_vote": [2],
        "force": "temporary", "is_adjusted": true,
        "obstacle": "text", "behind_since_ms": 1, "options": ["two_node"],
        "device": {
            "withheld": "outdated", "last_group": { "nodes": [1] },
            "model": "net", "name": "text", "arbiters": [{ "addresses": [address], "status": "votes", "round_trip_ms": 1, "current": [1], "record_lost_ms": 1 }],
        },
    });
    let files = json!({
        "next_file": "text", "digest": [1, 2, 3], "written": { "name": "text" }, "loaded": { "name": "text" },
        "ignored": ["text"], "refused_changes": ["text"],
        "errors": ["text"], "changes": ["text"], "restart_changes": ["text"], "exposed_key": "text", "key_age_s": 4, "restart_step": "text",
        "restart_failure": "text",
    });
    let host = json!({
        "is_real_time": true, "is_memory_locked": true, "sockets": [{ "address": address }],
        "network": [{ "link": 0, "address": "192.0.2.1", "interface": "eth0", "detour": "eth1", "fault": { "kind": "no_carrier" } }],
        "clients": [{}], "hung_clients": [{}], "state_error": "text", "votes_error": "text", "log_error": "text", "config": { "key": "text", "restart_needed": ["text"] },
        "disk": { "free_bytes": 1, "write_us": 2, "error": "text" }, "files": files, "late": ["disk"],
    });
    let event = json!({
        "ring": ring, "kind": "ring", "cause": "merge", "is_warning": true, "lost": [1], "left": [1], "by": 2,
        "members": [4], "joined": [5],
    });
    json!({
        "cluster_name": "sample", "view": { "ring": ring, "members": [1] },
        "ring": { "id": ring, "members": [1], "waits_for": { "kind": "sync" }, "stalled_ms": 1, "token_ms_ago": 1 },
        "quorum": quorum, "nodes": { "2": node }, "removal_waits_for": [3], "reload_differs_on": [2],
        "pmxcfs_waits_for": [2],
        "fencing": "pacemaker_with_diskless_sbd",
        "dlm": { "nodes": [1], "lockspaces": ["text"] },
        "counters": {
            "last_pause": {}, "token_losses": counts, "sent_frames": counts, "received_frames": counts,
            "dropped_messages": counts, "dropped_packets": counts,
        },
        "host": host, "events": [event],
    })
}

#[test]
fn answers_of_earlier_releases_are_read() {
    check_type::<Members>(
        "members",
        json!({ "local": full_state(), "others": [full_state()], "missing": [3] }),
    );
    check_type::<Health>("health", json!({}));
    check_type::<Error>(
        "error",
        json!({ "kind": "rejected", "rejections": { "2": ["text"] } }),
    );

    // A new variant does not compile here until it has an example.
    let waits = ["start", "ring", "token", "sync", "device", "leases"];
    let _ = |(Wait::Start { .. }
             | Wait::Ring
             | Wait::Token { .. }
             | Wait::Sync
             | Wait::Device
             | Wait::Leases { .. }
             | Wait::Unknown)| ();
    let faults = [
        "interface_down",
        "no_carrier",
        "no_address",
        "no_route",
        "filtered",
    ];
    let _ = |(NetworkFault::InterfaceDown
             | NetworkFault::NoCarrier
             | NetworkFault::NoAddress
             | NetworkFault::NoRoute { .. }
             | NetworkFault::Filtered { .. }
             | NetworkFault::Unknown)| ();
    let example = |kind: &str| json!({ "kind": kind, "what": "text", "nodes": [1], "wait_ms": 2 });
    check_type::<Vec<Wait>>("waits", waits.map(example).into());
    check_type::<Vec<NetworkFault>>("faults", faults.map(example).into());
    let statuses = json!([
        "votes",
        "idle",
        "taken",
        "starting",
        "duplicate",
        "silent",
        "no_secret",
        "behind",
        "outdated",
        "no_record",
        "cannot_store"
    ]);
    check_type::<Vec<api::ArbiterStatus>>("arbiter-statuses", statuses);

    let error = json!({ "kind": "locked", "message": "text" });
    let claim = json!({
        "kind": "lock", "owner": "root", "name": "x", "value": "v", "state": "held",
        "token": 1, "node": 2, "pid": 3, "timeout_ms": 4,
    });
    check_type::<api::Claims>("claims", json!({ "claims": [claim], "obstacle": error }));
    let requests = json!([
        { "request": "claim", "id": 1, "kind": "entry", "name": "x", "value": "v", "wait_ms": 2 },
        { "request": "release", "id": 1 },
        { "request": "renew", "stamp": 3 },
    ]);
    check_type::<Vec<api::SessionRequest>>("session-requests", requests);
    let events = json!([
        { "event": "opened", "owner": "root", "valid_ms": 1 },
        { "event": "granted", "id": 2, "token": 3 },
        { "event": "renewed", "stamp": 4 },
        { "event": "refused", "id": 2, "error": error, "holder": claim },
        { "event": "lost", "id": 2, "error": error },
        { "event": "released", "id": 2 },
        { "event": "ended", "error": error },
    ]);
    check_type::<Vec<api::SessionEvent>>("session-events", events);
    check_words("api/claim-kinds", api::ClaimKind::ALL);
    check_words("api/claim-states", api::ClaimState::ALL);

    check_words("api/event-kinds", EventKind::ALL);
    check_words("api/causes/arbiter-loss", api::ArbiterLoss::ALL);
    check_words("api/causes/socket-fault", api::SocketFault::ALL);
    check_words("api/causes/claim-end", api::ClaimEnd::ALL);
    check_words("api/causes/device-loss", api::DeviceLoss::ALL);
    check_words("api/causes/network-fault-kind", api::NetworkFaultKind::ALL);
    check_words("api/causes/peer-loss", api::PeerLoss::ALL);
    check_words("api/causes/previous-run", api::PreviousRun::ALL);
    check_words("api/causes/quorum-cause", api::QuorumCause::ALL);
    check_words("api/causes/reject-cause", api::RejectCause::ALL);
    check_words("api/causes/ring-end", api::RingEnd::ALL);
    check_words("api/causes/stop-cause", api::StopCause::ALL);
    check_words("api/causes/workaround", api::Workaround::ALL);
    check_words("api/error-kinds", ErrorKind::ALL);
    check_words("api/quorum-options", api::QuorumOption::ALL);
    check_words("api/qualities", api::Quality::ALL);
    check_words("api/checks", api::Check::ALL);
    check_words(
        "json/diagnosis-causes",
        diagnosis::Cause::ALL.iter().map(|cause| cause.code()),
    );
}

#[test]
fn a_state_with_the_words_and_fields_of_a_later_release_is_read() {
    fn make_later(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields.iter_mut() {
                    if ["kind", "cause", "down", "quality", "status"].contains(&name.as_str()) {
                        *value = "later".into();
                    }
                    make_later(value);
                }
                // The others are maps.
                if fields.len() > 1 {
                    fields.insert("later".to_owned(), json!({ "more": [1] }));
                }
            }
            Value::Array(elements) => elements.iter_mut().for_each(make_later),
            _ => {}
        }
    }
    let mut state = full_state();
    make_later(&mut state);
    let state: api::NodeState = from_value(state).expect("it is read");
    assert_eq!(
        (&state.host.network[0].fault, state.name(2)),
        (&Some(NetworkFault::Unknown), Some("beta"))
    );
}

#[test]
fn commands_of_earlier_releases_are_read() {
    let commands = json!([
        { "command": "reload" },
        { "command": "replace_config", "text": "text", "force": true },
        { "command": "rotate_key", "force": true },
        { "command": "invite", "name": "beta", "seconds": 1, "secret": vec![2; 16], "addresses": ["192.0.2.2"] },
        { "command": "revoke", "name": "beta" },
        { "command": "restart", "node": 1 },
        { "command": "admit", "node": 1 },
        { "command": "force_quorum", "permanent": true },
        { "command": "undo_force" },
        { "command": "cancel_restart" },
    ]);
    // The error lists all commands in backticks.
    let error = from_value::<Command>(json!({ "command": "" }))
        .expect_err("no command")
        .to_string();
    let all: BTreeSet<&str> = error.split('`').skip(3).step_by(2).collect();
    let named = commands
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|command| command["command"].as_str());
    assert_eq!(
        named.collect::<BTreeSet<_>>(),
        all,
        "each command needs an example"
    );
    check_type::<Vec<Command>>("commands", commands);
}

/// A cluster that has just lost its third node, and has a full disk, a client and an arbiter.
fn add_troubles(daemon: &mut Daemon) {
    let time_ms = u64::try_from(
        SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("a clock")
            .as_millis(),
    )
    .expect("this era");
    let Members { local, others, .. } = &mut daemon.admin;
    for state in std::iter::once(local).chain(others) {
        let (node, run, ring) = (state.node, state.run, state.view.ring);
        let event = |ago: u64, what| Event {
            time_ms: time_ms - ago,
            monotonic_ms: 100_000 - ago,
            node,
            run,
            ring,
            what,
            ..Event::default()
        };
        let down = api::NodeEvent::PeerDown {
            peer: 3,
            cause: api::PeerLoss::Silent,
            waited: std::time::Duration::from_secs(1),
        };
        let formed = api::NodeEvent::Ring {
            members: vec![1, 2],
            joined: Vec::new(),
            lost: vec![3],
            left: Vec::new(),
            cause: Some(api::RingEnd::Unreachable),
            by: Some(3),
        };
        state.events = vec![event(10_000, down), event(9_900, formed)];
        (state.host.time_ms, state.monotonic_ms) = (time_ms, 100_000);
        state.host.state_error = Some("No space left on device".into());
        state.host.disk = Some(api::Disk {
            error: state.host.state_error.clone(),
            ..api::Disk::default()
        });
        state.host.files = Some(api::Files {
            key_age_s: Some(1),
            ..api::Files::default()
        });
        state.host.config.key = Some("0123456789abcdef".into());
        state.host.clients.push(api::LocalClient::default());
        state.host.hung_clients.push(api::HungClient::default());
        let arbiter = api::Arbiter {
            round_trip_ms: Some(1),
            addresses: vec![([192, 0, 2, 9], 5403).into()],
            current: vec![1],
            record_lost_ms: Some(1),
            ..api::Arbiter::default()
        };
        let device = api::Device {
            arbiters: vec![arbiter],
            ..api::Device::default()
        };
        state.quorum.as_mut().expect("there is a provider").device = Some(device);
    }
}

#[test]
fn the_json_of_earlier_releases_is_still_printed() {
    let (mut daemon, directory, _) = with_file("samples");
    add_troubles(&mut daemon);
    let path = |name| directory.path().join(name).to_string_lossy().into_owned();
    // Otherwise `key status` would read this machine's key.
    assert!(
        start(
            env!("CARGO_BIN_EXE_corosync-keygen"),
            &["-k", &path("authkey")]
        )
        .wait()
        .expect("our child")
        .success()
    );
    daemon
        .map
        .insert("totem.keyfile".to_owned(), path("authkey").as_str().into());
    fs::write(
        path("old.conf"),
        "totem {\n version: 2\n transport: knet\n token: 900\n}\n",
    )
    .expect("written");
    let (report, convert) = (
        format!("report {}", path("report.html")),
        format!("convert {}", path("old.conf")),
    );
    let lines = [
        ("status", "status"),
        ("doctor", "doctor"),
        ("history", "history"),
        ("top", "top --interval 0.1"),
        ("report", &report),
        ("quorum-explain", "quorum explain"),
        ("quorum-what-if", "quorum what-if --lost beta"),
        ("node-list", "node list"),
        ("node-add", "node add delta"),
        ("arbiter-list", "arbiter list"),
        ("config-show", "config show"),
        ("config-get", "config get totem.token"),
        ("config-set", "config set totem.token 2000"),
        ("key-status", "key status"),
        ("reload", "reload"),
        ("convert", &convert),
        ("error", "node move nobody 192.0.2.9"),
    ];
    for (name, line) in lines {
        let arguments: Vec<&str> = line.split(' ').chain(["--json"]).collect();
        let (_, text, said) = outcome(&daemon.tool(TOOL, &arguments));
        let value: Value =
            serde_json::from_str(&text).unwrap_or_else(|_| panic!("{line}: {text}{said}"));
        assert_eq!(
            (&value["format_version"], value["error"].is_string()),
            (&json!(1), name == "error"),
            "{value}"
        );
        check_json(&format!("json/corosyncctl-{name}"), &value);
    }

    // These need real daemons or machines, or print no JSON.
    let without = [
        "init",
        "restart",
        "takeover",
        "lock",
        "elect",
        "register",
        "leader",
        "claims",
        "completions",
    ];
    let (_, help, _) = outcome(
        &start(TOOL, &["--help"])
            .wait_with_output()
            .expect("our child"),
    );
    let groups = help.split("\nOptions:").next().unwrap_or_default();
    let listed: BTreeSet<&str> = groups
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .collect();
    let covered = lines
        .iter()
        .filter_map(|(_, line)| line.split(' ').next())
        .chain(without);
    assert_eq!(listed, covered.collect(), "each command needs an example");

    let others = [
        (
            "cfgtool-links",
            env!("CARGO_BIN_EXE_corosync-cfgtool"),
            &["-s"][..],
        ),
        (
            "cfgtool-nodes",
            env!("CARGO_BIN_EXE_corosync-cfgtool"),
            &["-n"],
        ),
        (
            "cfgtool-addresses",
            env!("CARGO_BIN_EXE_corosync-cfgtool"),
            &["-a", "2"],
        ),
        (
            "cmapctl",
            env!("CARGO_BIN_EXE_corosync-cmapctl"),
            &["totem.tok"],
        ),
        (
            "quorumtool",
            env!("CARGO_BIN_EXE_corosync-quorumtool"),
            &["-s"],
        ),
    ];
    for (name, tool, arguments) in others {
        let (_, text, said) = outcome(&daemon.tool(tool, &[arguments, &["--json"]].concat()));
        check_json(
            &format!("json/{name}"),
            &serde_json::from_str(&text).unwrap_or_else(|_| panic!("{name}: {said}")),
        );
    }
}

#[test]
fn invitations_of_earlier_releases_are_read() {
    let addresses = [(0, "192.0.2.1:5405"), (1, "[2001:db8::1]:5406")];
    let addresses = addresses
        .map(|(link, address)| (link, address.parse().expect("an address")))
        .into();
    let node = InvitationLine {
        secret: Zeroizing::new([1; 16]),
        addresses,
    };
    check_bytes("join/invitations", &[], [node.to_text()], |text| {
        Some(
            InvitationLine::from_text(str::from_utf8(text).ok()?)
                .ok()?
                .to_text()
                .into(),
        )
    });
    // An arbiter's state directory has nothing but these.
    let arbiter = arbiter::Invitation::new("sample", ArbiterKey::new(Zeroizing::new([2; 32])));
    check_bytes(
        "arbiter/invitations",
        &[],
        [arbiter.to_text().as_bytes()],
        |text| {
            Some(
                arbiter::Invitation::from_text(str::from_utf8(text).ok()?)
                    .ok()?
                    .to_text()
                    .as_bytes()
                    .into(),
            )
        },
    );
}

/// Nodes compare their files by a hash of this text.
#[test]
fn the_shared_settings_of_earlier_releases_are_the_same_text() {
    let files = [
        (
            "corosync.toml",
            "[totem]\ntoken = 900\nkeyfile = \"k\"\n[[nodelist.node]]\nnodeid = 1\nring0_addr = \"a\"\n",
        ),
        (
            "corosync.conf",
            "totem {\ntoken: 900\nkeyfile: k\n}\nnodelist {\nnode {\nnodeid: 1\nring0_addr: a\n}\n}\n",
        ),
    ];
    let shared = files.map(|(name, text)| {
        ConfigText::new(text, Path::new(name))
            .expect("valid")
            .shared_settings()
    });
    check_equal("wire/shared-settings", shared);
}
