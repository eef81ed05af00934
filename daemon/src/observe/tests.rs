//! Events in the log.

use std::{fs, path::Path};

use protocol::{
    NodeId,
    crypto::Fingerprint,
    links::{DatagramError, DownCause},
};
use services::event::{DeviceLoss, PeerLink, PreviousRun, SocketObstacle, WaitEnd};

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
    let (node, link) = (
        NodeId::new(2).expect("not zero"),
        protocol::links::LinkId::default(),
    );
    let (address, time) = (
        "192.0.2.9:5405".parse().expect("an address"),
        Duration::from_secs(1),
    );
    let (peer_link, files) = (
        PeerLink {
            node,
            link,
            address: Some(address),
        },
        StoredFiles::State,
    );
    vec![
        NodeEvent::Started {
            version: "1.0",
            previous: PreviousRun::Crashed,
            last_seen_ms: None,
        },
        Exit::DuplicateNode.event(),
        NodeEvent::Ring {
            members: vec![node],
            joined: Vec::new(),
            lost: Vec::new(),
            cause: None,
        },
        NodeEvent::QuorumLost { reason: None },
        NodeEvent::QuorumMissing(votes::Reason::Nobody),
        NodeEvent::QuorumGained(votes::Reason::Majority),
        NodeEvent::QuorumForced {
            by: node,
            absent: vec![node],
        },
        NodeEvent::VotesWait(votes::Obstacle::NoQuorum),
        NodeEvent::PeerUp {
            node,
            address: Some(address),
        },
        NodeEvent::PeerDown {
            node,
            cause: DownCause::Silent,
            waited: std::time::Duration::ZERO,
        },
        NodeEvent::LinkUp(peer_link),
        NodeEvent::LinkDown(peer_link),
        NodeEvent::PathMtu {
            node,
            link,
            mtu: 1_420,
            before: 1_500,
        },
        NodeEvent::NoSocket {
            link,
            address,
            cause: SocketObstacle::NoAddress,
            has_other_links: false,
        },
        NodeEvent::Network(api::LocalLink {
            link: 0,
            address: address.ip(),
            interface: Some("eth0".to_owned()),
            fault: Some(api::NetworkFault::NoCarrier),
        }),
        NodeEvent::Losses {
            node,
            link,
            percent: [30, 0],
        },
        NodeEvent::LossesOver(node, link),
        NodeEvent::PeerPoor {
            node,
            percent: [80, 0],
            rtt: time,
        },
        NodeEvent::PeerGood(node),
        NodeEvent::Remedied(protocol::wire::Remedy {
            sender: node,
            receiver: node,
            way: protocol::wire::Way::Alone,
        }),
        NodeEvent::Stalled {
            seq: Some(protocol::wire::Seq(7)),
            lacking: vec![node],
            holders: vec![node],
        },
        NodeEvent::Damped { node, wait: time },
        NodeEvent::Admitted { node, by: node },
        NodeEvent::Paused { late: time },
        NodeEvent::PauseExpected { node, lasts: time },
        NodeEvent::PauseOver {
            node,
            cause: WaitEnd::Returned,
        },
        NodeEvent::Slow { percent: 40 },
        NodeEvent::SlowToken {
            rotation: time,
            limit: time,
            slowest: Some(node),
        },
        NodeEvent::DeviceLost(DeviceLoss::Silent),
        NodeEvent::DeviceVotes,
        NodeEvent::Arbiter {
            address,
            status: api::ArbiterStatus::Silent,
        },
        NodeEvent::Arbiter {
            address,
            status: api::ArbiterStatus::Votes,
        },
        // A client chooses its name, and must not be able to choose the id.
        NodeEvent::ClientCutOff {
            program: ProcessName::new(b"\nMESSAGE_ID=0"),
            pid: 7,
            uid: 0,
            cause: "x".to_owned(),
        },
        NodeEvent::ClockSet { by_ms: -5_000 },
        NodeEvent::ReloadApplied { by: node },
        NodeEvent::ReloadRefused {
            by: node,
            nodes: vec![node],
            reason: "a typo".to_owned(),
        },
        NodeEvent::KeyChanged {
            fingerprint: Fingerprint(7),
            is_adopted: true,
        },
        NodeEvent::Rejected {
            node,
            source: address,
            cause: DatagramError::UnknownSender { node },
        },
        NodeEvent::DuplicateNode {
            node,
            source: address,
        },
        NodeEvent::AddressTaken(node),
        NodeEvent::InvitationReused {
            name: "delta".to_owned(),
            first: address.ip(),
            time: "2026-11-20T12:03:18Z".to_owned(),
            second: address.ip(),
        },
        NodeEvent::Cloned,
        NodeEvent::DiskFailed {
            files,
            directory: "/state".into(),
            error: "full".to_owned(),
        },
        NodeEvent::DiskWorks(files),
        NodeEvent::EventsMissing(3),
    ]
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
        assert!(
            entry.contains(&format!("\nMESSAGE=event: {}", event.facts().text)),
            "{entry}"
        );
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
