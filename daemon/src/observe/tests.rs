//! The metrics of whole nodes, and the files that use them.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use ipc::message::{ClientId, ClientStats, ProcessName, ServerStats, Service};
use protocol::{
    BootId, RingSeq,
    crypto::Fingerprint,
    links::{DatagramError, DownCause},
    ring::Boot,
};
use services::{
    event::{DeviceLoss, PeerLink, PreviousRun, SocketObstacle, WaitEnd},
    executive::{Done, Effect, SocketStats},
};

use super::*;

/// The metrics of the first of so many nodes. If there is one, it has a ring and quorum.
fn metrics(nodes: u32) -> String {
    metrics_after(nodes, &[])
}

/// The configuration of the first of so many nodes.
fn configure(directory: &Path, nodes: u32) -> Config {
    let file = directory.join("corosync.toml");
    let node = |node| format!("[[nodelist.node]]\nnodeid = {node}\nring0_addr = \"127.0.0.{node}\"\n");
    let nodes: String = (1..=nodes).map(node).collect();
    let text = format!(
        "[quorum]\nprovider = \"corosync_votequorum\"\n[system]\nlocal_nodeid = 1\nstate_dir = \"state\"\n{nodes}"
    );
    fs::write(&file, text).expect("written");
    config::load(&file).unwrap_or_else(|problems| panic!("{problems}"))
}

/// The metrics after these events.
fn metrics_after(nodes: u32, events: &[NodeEvent]) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let config = configure(directory.path(), nodes);
    let mut observer = Observer::start(&config).expect("a thread");
    let boot = Boot { id: BootId(7), seed: 7, entropy: Default::default, ring_seq: RingSeq::default() };
    let mut node = Executive::new(config.executive.clone(), boot, Instant::ZERO);
    while let Some(effect) = node.poll_effect() {
        match effect {
            Effect::StoreRingSeq(seq) => node.handle_done(Instant::ZERO, Done::RingSeqStored(seq)),
            Effect::StoreVotes { record, .. } => node.handle_done(Instant::ZERO, Done::VotesStored(record)),
            Effect::Event(position, event) => observer.note(position, &event),
            _ => {}
        }
    }
    for event in events {
        observer.note(EventPosition::default(), event);
    }
    let links = [(protocol::links::LinkId::default(), true)].into();
    let client = ClientStats {
        client: ClientId(1),
        service: Service::Cpg,
        pid: 1,
        name: ProcessName::default(),
        requests: 0,
        replies: 0,
        events: 0,
        send_retries: 0,
        invalid_requests: 0,
        overloads: 0,
        is_held: false,
        holds: 0,
        queued_events: 0,
        queued_bytes: 0,
    };
    let host = HostStats {
        server: ServerStats { clients: vec![client], closed: 0 },
        sockets: SocketStats { links, unsent: Vec::new() },
    };
    let text = observer.take(Instant::ZERO, &node, host).text();
    // The thread writes into the directory until then.
    observer.end(Exit::Done);
    text
}

/// All words of a text that begin as a metric does.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("corosync_")).collect()
}

#[test]
fn there_are_at_least_forty_families_and_each_has_a_help_text() {
    let text = metrics(3);
    let families = |mark: &str| text.lines().filter(|line| line.starts_with(mark)).count();
    assert!(families("# TYPE ") >= 40, "{text}");
    assert_eq!(families("# TYPE "), families("# HELP "));
    assert!(text.ends_with("# EOF\n"));
    assert!(text.contains("\ncorosync_link_up{node=\"2\",link=\"0\"} 0\n"), "{text}");
}

#[test]
fn a_node_alone_has_its_ring_and_its_quorum_among_the_metrics() {
    let text = metrics(1);
    for line in ["corosync_ring_members 1", "corosync_quorate 1", "corosync_events_total{kind=\"ring\"} 1"] {
        assert!(text.lines().any(|other| other == line), "{line}: {text}");
    }
}

#[test]
fn each_fault_moves_a_metric_that_names_its_cause_and_its_node() {
    let node = |number| NodeId::new(number).expect("not zero");
    let link = protocol::links::LinkId::default();
    let source = "192.0.2.9:5405".parse().expect("an address");
    let faults = [
        (NodeEvent::PeerDown { node: node(3), cause: DownCause::Silent }, ["peer_down", "3", "silent"]),
        (NodeEvent::PeerDown { node: node(3), cause: DownCause::OneWay }, ["peer_down", "3", "one_way"]),
        (NodeEvent::AddressTaken(node(2)), ["address_taken", "2", "address_taken"]),
        (
            NodeEvent::PathMtu { node: node(2), link, mtu: 1_400, before: 1_500 },
            ["path_mtu", "2", "path_mtu"],
        ),
        (NodeEvent::Losses { node: node(2), link, percent: [30, 0] }, ["losses", "2", "losses"]),
        (NodeEvent::Paused { late: Duration::from_secs(1) }, ["paused", "1", "paused"]),
        (NodeEvent::Slow { percent: 40 }, ["slow", "1", "slow_machine"]),
        (NodeEvent::DuplicateNode { node: node(3), source }, ["duplicate_node", "3", "duplicate_node"]),
        (NodeEvent::DeviceLost(DeviceLoss::Silent), ["device_lost", "1", "silent"]),
        (NodeEvent::ClockSet { by_ms: -5_000 }, ["clock_set", "1", "clock"]),
        (
            NodeEvent::NoSocket {
                link,
                address: source,
                cause: SocketObstacle::PortTaken { uid: None },
                has_other_links: true,
            },
            ["no_socket", "1", "port_taken"],
        ),
        (
            NodeEvent::DiskFailed {
                files: StoredFiles::State,
                directory: "/state".into(),
                error: "full".to_owned(),
            },
            ["disk_failed", "1", "disk"],
        ),
        (NodeEvent::Cloned, ["copied", "1", "copied"]),
    ];
    let events: Vec<NodeEvent> = faults.iter().map(|(event, _)| event.clone()).collect();
    let text = metrics_after(3, &events);
    for (_, [kind, node, cause]) in faults {
        let name = "corosync_last_event_timestamp_seconds";
        let line = format!("{name}{{kind=\"{kind}\",node=\"{node}\",cause=\"{cause}\"}} 1");
        assert!(text.contains(&line), "{line}: {text}");
    }
}

/// One event of each kind, in the order of [`EventKind::ALL`].
fn one_of_each_kind() -> Vec<NodeEvent> {
    let (node, link) = (NodeId::new(2).expect("not zero"), protocol::links::LinkId::default());
    let (address, time) = ("192.0.2.9:5405".parse().expect("an address"), Duration::from_secs(1));
    let (peer_link, files) = (PeerLink { node, link, address: Some(address) }, StoredFiles::State);
    vec![
        NodeEvent::Started { version: "1.0", previous: PreviousRun::Crashed },
        Exit::DuplicateNode.event(),
        NodeEvent::Ring { members: vec![node], joined: Vec::new(), lost: Vec::new(), cause: None },
        NodeEvent::QuorumLost { reason: None },
        NodeEvent::QuorumMissing(votes::Reason::Nobody),
        NodeEvent::QuorumGained(votes::Reason::Majority),
        NodeEvent::QuorumForced { by: node, absent: vec![node] },
        NodeEvent::VotesWait(votes::Obstacle::NoQuorum),
        NodeEvent::PeerUp { node, address: Some(address) },
        NodeEvent::PeerDown { node, cause: DownCause::Silent },
        NodeEvent::LinkUp(peer_link),
        NodeEvent::LinkDown(peer_link),
        NodeEvent::PathMtu { node, link, mtu: 1_420, before: 1_500 },
        NodeEvent::NoSocket { link, address, cause: SocketObstacle::NoAddress, has_other_links: false },
        NodeEvent::Losses { node, link, percent: [30, 0] },
        NodeEvent::LossesOver(node, link),
        NodeEvent::PeerPoor { node, percent: [80, 0], rtt: time },
        NodeEvent::PeerGood(node),
        NodeEvent::Remedied(protocol::wire::Remedy {
            sender: node,
            receiver: node,
            way: protocol::wire::Way::Alone,
        }),
        NodeEvent::Stalled { seq: Some(protocol::wire::Seq(7)), lacking: vec![node], holders: vec![node] },
        NodeEvent::Damped { node, wait: time },
        NodeEvent::Admitted { node, by: node },
        NodeEvent::Paused { late: time },
        NodeEvent::PauseExpected { node, lasts: time },
        NodeEvent::PauseOver { node, cause: WaitEnd::Returned },
        NodeEvent::Slow { percent: 40 },
        NodeEvent::SlowToken { rotation: time, limit: time, slowest: Some(node) },
        NodeEvent::DeviceLost(DeviceLoss::Silent),
        NodeEvent::DeviceVotes,
        // A client chooses its name, and must not be able to choose the id.
        NodeEvent::ClientCutOff {
            program: ProcessName::new(b"\nMESSAGE_ID=0"),
            pid: 7,
            uid: 0,
            cause: "x".to_owned(),
        },
        NodeEvent::ClockSet { by_ms: -5_000 },
        NodeEvent::ReloadApplied { by: node },
        NodeEvent::ReloadRefused { by: node, nodes: vec![node], reason: "a typo".to_owned() },
        NodeEvent::KeyChanged { fingerprint: Fingerprint(7), is_adopted: true },
        NodeEvent::Rejected { node, source: address, cause: DatagramError::UnknownSender { node } },
        NodeEvent::DuplicateNode { node, source: address },
        NodeEvent::AddressTaken(node),
        NodeEvent::InvitationReused {
            name: "delta".to_owned(),
            first: address.ip(),
            time: "2026-11-20T12:03:18Z".to_owned(),
            second: address.ip(),
        },
        NodeEvent::Cloned,
        NodeEvent::DiskFailed { files, directory: "/state".into(), error: "full".to_owned() },
        NodeEvent::DiskWorks(files),
        NodeEvent::EventsMissing(3),
    ]
}

#[test]
fn each_kind_of_event_is_one_journal_entry_with_its_message_id() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut observer = Observer::start(&configure(directory.path(), 2)).expect("a thread");
    let events = one_of_each_kind();
    assert_eq!(events.len(), EventKind::ALL.len(), "a kind has no example");
    for (event, kind) in events.iter().zip(EventKind::ALL) {
        let entries = crate::log::journal_entries(|| observer.note_own(event));
        let [entry] = &entries[..] else { panic!("{event:?} is logged as {entries:#?}") };
        let ids: Vec<_> = entry.lines().filter_map(|line| line.strip_prefix("MESSAGE_ID=")).collect();
        assert_eq!(ids, [kind.message_id], "{entry}");
        assert!(entry.contains(&format!("\nMESSAGE=event: {}", event.facts().text)), "{entry}");
    }
}

#[test]
fn a_lasting_disk_error_is_logged_once_and_so_is_the_recovery() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut observer = Observer::start(&configure(directory.path(), 2)).expect("a thread");
    let logged = [None, Some("full"), Some("full"), Some("read-only"), None, None]
        .map(|error| crate::log::journal_entries(|| observer.note_disk(StoredFiles::State, error)).len());
    assert_eq!(logged, [0, 1, 0, 1, 1, 0]);
}

#[test]
fn dashboard_and_alert_rules_use_only_metrics_that_exist() {
    let (alone, three) = (metrics(1), metrics(3));
    // The lines with samples, because the names of families lack some endings.
    let samples = alone.lines().chain(three.lines()).filter(|line| !line.starts_with('#'));
    let there: BTreeSet<&str> = samples.flat_map(names).collect();
    for file in ["grafana/corosync.json", "alerts/corosync.yml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging").join(file);
        let text = fs::read_to_string(path).expect("text");
        // Only clusters with a quorum device have this one.
        let missing: Vec<_> = names(&text)
            .difference(&there)
            .filter(|name| **name != "corosync_quorum_device_votes")
            .copied()
            .collect();
        assert!(missing.is_empty() && !names(&text).is_empty(), "{file} uses {missing:?}");
    }
}
