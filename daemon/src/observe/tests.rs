//! Events in the log.

use std::{fs, path::Path};

use api::{DeviceLoss, PeerLink, PreviousRun};

use super::*;

/// The configuration of the first of so many nodes.
pub(crate) fn configure(directory: &Path, nodes: u32) -> Config {
    let file = directory.join("corosync.toml");
    let node = |node| {
        format!(
            "[[nodelist.node]]\nnodeid = {node}\nname = \"n{node}\"\nring0_addr = \"127.0.0.{node}\"\n"
        )
    };
    let nodes: String = (1..=nodes).map(node).collect();
    let text = format!(
        "[quorum]\nprovider = \"corosync_votequorum\"\n[system]\nlocal_nodeid = 1\nstate_dir = \"state\"\n{nodes}"
    );
    fs::write(&file, text).expect("written");
    config::load(&file).unwrap_or_else(|problems| panic!("{problems}"))
}

/// One event of each kind, in the order of [`EventKind::ALL`].
fn one_of_each_kind() -> Vec<NodeEvent> {
    let node = 2;
    let link = 0;
    let (address, time) = (
        "192.0.2.9:5405".parse().expect("an address"),
        Duration::from_secs(1),
    );
    let (peer_link, files) = (
        PeerLink {
            peer: node,
            link,
            address: Some(address),
        },
        StoredFiles::State,
    );
    vec![
        NodeEvent::Started {
            version: "1.0".to_owned(),
            previous: PreviousRun::Crashed,
            last_seen_ms: None,
        },
        Exit::DuplicateNode.event(),
        NodeEvent::Ring {
            members: vec![node],
            joined: Vec::new(),
            lost: Vec::new(),
            left: Vec::new(),
            cause: None,
            by: None,
        },
        NodeEvent::QuorumLost(api::QuorumReason::no_ring()),
        NodeEvent::QuorumMissing(votes::Reason::Nobody.into()),
        NodeEvent::QuorumGained(votes::Reason::Majority.into()),
        NodeEvent::QuorumKept(votes::Reason::Majority.into()),
        NodeEvent::QuorumForced {
            by: node,
            absent: vec![node],
        },
        NodeEvent::VotesWait {
            reason: "why".to_owned(),
            awaits_join: false,
        },
        NodeEvent::PeerUp {
            peer: node,
            address: Some(address),
        },
        NodeEvent::PeerDown {
            peer: node,
            cause: api::PeerLoss::Silent,
            waited: std::time::Duration::ZERO,
        },
        NodeEvent::LinkUp(peer_link),
        NodeEvent::LinkDown(peer_link),
        NodeEvent::PathMtu {
            peer: node,
            link,
            mtu: 1_420,
            before: 1_500,
        },
        NodeEvent::NoSocket {
            link,
            address,
            cause: api::SocketFault::NoAddress,
            reason: "why".to_owned(),
            has_other_links: false,
        },
        NodeEvent::Network(api::LocalLink {
            detour: None,
            link: 0,
            address: address.ip(),
            interface: Some("eth0".to_owned()),
            fault: Some(api::NetworkFault::NoCarrier),
        }),
        NodeEvent::Losses {
            peer: node,
            link,
            loss: api::LostPercent { from: 30, to: 0 },
        },
        NodeEvent::LossesOver { peer: node, link },
        NodeEvent::PeerPoor {
            peer: node,
            loss: api::LostPercent { from: 80, to: 0 },
            rtt: time,
        },
        NodeEvent::PeerGood { peer: node },
        NodeEvent::SelectiveLoss {
            from: node,
            to: node,
            way: api::Workaround::NoOffload,
        },
        NodeEvent::Stalled {
            seq: Some(7),
            lacking: vec![node],
            holders: vec![node],
        },
        NodeEvent::DeliveryStalled {
            lasted: time,
            limit: time,
            silent: vec![node],
            has_ring_changed: false,
        },
        NodeEvent::Damped {
            target: node,
            by: None,
            wait: time,
        },
        NodeEvent::Admitted {
            target: node,
            by: node,
        },
        NodeEvent::RejoinRefused { target: node },
        NodeEvent::Paused { late: time },
        NodeEvent::Slow { percent: 40 },
        NodeEvent::SlowToken {
            rotation: time,
            limit: time,
            slowest: Some(node),
        },
        NodeEvent::DeviceLost {
            cause: DeviceLoss::Silent,
        },
        NodeEvent::DeviceVotes,
        NodeEvent::ArbiterLost {
            arbiter: address,
            cause: api::ArbiterLoss::Silent,
            current: Vec::new(),
            behind_since_ms: None,
        },
        NodeEvent::ArbiterAnswers { arbiter: address },
        // A client chooses its name, and must not be able to choose the id.
        NodeEvent::ClientCutOff {
            program: ProcessName::new(b"\nMESSAGE_ID=0").to_string(),
            pid: 7,
            uid: 0,
            rule: "x".to_owned(),
        },
        NodeEvent::ClientHung(api::HungClient {
            program: "pmxcfs".to_owned(),
            pid: 7,
            uid: 0,
            unread_ms: 5_000,
        }),
        NodeEvent::ClaimGranted {
            holder: holder(),
            omitted: 0,
        },
        NodeEvent::ClaimEnded {
            holder: holder(),
            cause: api::ClaimEnd::NodeLeft,
            omitted: 3,
        },
        NodeEvent::ClockSet { by_ms: -5_000 },
        NodeEvent::Reloaded {
            by: node,
            removed: Vec::new(),
        },
        NodeEvent::ReloadRefused {
            by: node,
            nodes: vec![node],
            reason: "a typo".to_owned(),
        },
        NodeEvent::KeyChanged {
            fingerprint: "07".to_owned(),
            is_adopted: true,
        },
        NodeEvent::Rejected {
            peer: node,
            source: address,
            cause: api::RejectCause::NotListed,
            reason: "why".to_owned(),
            error: "what".to_owned(),
        },
        NodeEvent::DuplicateNode {
            target: node,
            source: address,
        },
        NodeEvent::AddressTaken { peer: node },
        NodeEvent::InvitationReused {
            name: "delta".to_owned(),
            first: address.ip(),
            time: "2026-11-20T12:03:18Z".to_owned(),
            second: address.ip(),
        },
        NodeEvent::UnrequestedKeys { peer: node },
        NodeEvent::Copied,
        NodeEvent::DiskFailed {
            files,
            directory: "/state".into(),
            error: "full".to_owned(),
        },
        NodeEvent::DiskWorks { files },
        NodeEvent::EventsMissing { count: 3 },
        NodeEvent::CaughtUp,
        NodeEvent::FellBehind { since_ms: 1 },
    ]
}

fn holder() -> api::ClaimHolder {
    api::ClaimHolder {
        kind: api::ClaimKind::Election,
        owner: "root".to_owned(),
        name: "job".to_owned(),
        node: 2,
        pid: 7,
        token: 9,
    }
}

#[test]
fn events_of_locks_displace_no_others_from_the_state_or_from_an_answer() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut observer =
        Observer::start(&configure(directory.path(), 2), BootId(7)).expect("a thread");
    let writer = observer.begin();
    observer.note_own(&NodeEvent::DeviceVotes);
    for omitted in 0..200 {
        observer.note_own(&NodeEvent::ClaimGranted {
            holder: holder(),
            omitted,
        });
    }
    observer.note_own(&NodeEvent::Copied);
    assert_eq!(observer.recent.len(), 2);
    let log = writer
        .read(Since::default(), 2_000)
        .blocking_recv()
        .expect("an answer");
    let mut kinds: Vec<_> = log.events().iter().map(Event::kind).collect();
    kinds.dedup();
    assert!(log.is_cut);
    assert_eq!(
        kinds,
        [
            EventKind::Started,
            EventKind::DeviceVotes,
            EventKind::ClaimGranted,
            EventKind::Copied
        ]
    );
}

#[test]
fn each_kind_of_event_is_one_journal_entry_with_its_message_id() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut observer =
        Observer::start(&configure(directory.path(), 2), BootId(7)).expect("a thread");
    let (events, mut seen) = (one_of_each_kind(), std::collections::BTreeSet::new());
    assert_eq!(events.len(), EventKind::ALL.len(), "a kind has no example");
    for (event, kind) in events.iter().zip(EventKind::ALL) {
        let entries = crate::log::journal_entries(|| observer.note_own(event));
        let [entry] = &entries[..] else {
            panic!("{event:?} is logged as {entries:#?}")
        };
        let ids: Vec<_> = entry
            .lines()
            .filter_map(|line| line.strip_prefix("MESSAGE_ID="))
            .collect();
        assert_eq!(ids, [crate::log::message_id(*kind)], "{entry}");
        assert_eq!(
            entry.contains("\nNODE=2\n"),
            entry.contains("\nNAME=n2\n"),
            "{entry}"
        );
        assert!(
            ids[0].len() == 32 && seen.insert(ids[0].to_owned()),
            "{kind}"
        );
        assert!(entry.contains(&format!("\nMESSAGE={event}")), "{entry}");
    }
}

#[test]
fn events_of_earlier_releases_are_read_as_they_were_stored() {
    let mut rows = String::new();
    for event in one_of_each_kind() {
        let row = EventPosition::default().row(&event, 1);
        let line = serde_json::to_string(&row).expect("JSON");
        assert_eq!(serde_json::from_str(&line).ok(), Some(row), "{line}");
        rows += &(line + "\n");
    }
    for (_, sample) in samples::files("api/events.jsonl", rows.as_bytes()) {
        for line in String::from_utf8_lossy(&sample).lines() {
            let row: Event = serde_json::from_str(line).expect("a row");
            let again = serde_json::to_value(row).expect("JSON");
            let fields: serde_json::Map<_, _> = serde_json::from_str(line).expect("an object");
            for (name, value) in &fields {
                assert_eq!(again.get(name), Some(value), "{name} in {line}");
            }
        }
    }
}

#[test]
fn an_event_that_cannot_be_understood_keeps_its_time_and_its_text() {
    for what in [r#""kind":"later""#, r#""kind":"peer_down","peer":[]"#] {
        let line = format!(r#"{{"time_ms":7,{what},"is_warning":true,"text":"news"}}"#);
        let expected = Event {
            time_ms: 7,
            is_warning: true,
            text: "news".to_owned(),
            ..Event::default()
        };
        assert_eq!(serde_json::from_str(&line).ok(), Some(expected));
    }
}

#[test]
fn a_lasting_disk_error_is_logged_once_and_so_is_the_recovery() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut observer =
        Observer::start(&configure(directory.path(), 2), BootId(7)).expect("a thread");
    let logged = [
        None,
        Some("full"),
        Some("full"),
        Some("read-only"),
        None,
        None,
    ]
    .map(|error| {
        crate::log::journal_entries(|| observer.note_disk(StoredFiles::State, error)).len()
    });
    assert_eq!(logged, [0, 1, 0, 1, 1, 0]);
}
