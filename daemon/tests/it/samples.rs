//! A daemon starts with the state directory of each earlier release.

use std::{collections::BTreeMap, fs, io::Write as _, path::Path};

use corosync_client::admin::{self, EventKind, NodeState};
use rustix::process::Signal;

use crate::node::{Cluster, PATIENCE};

/// All files that the daemon of node 1 leaves behind.
const FILES: [&str; 5] = [
    ".history/00000001.jsonl",
    ".history/alive.fdata",
    ".history/recent.fdata",
    "ringid_1",
    "votes",
];

/// Runs a cluster of one node with these files, until it has quorum. Returns its state, its log,
/// and its files afterwards.
fn run(before: &[(&str, Vec<u8>)]) -> (NodeState, String, Vec<(String, Vec<u8>)>) {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let mut file = fs::OpenOptions::new()
        .append(true)
        .open(directory.join("corosync.toml"))
        .expect("opened");
    file.write_all(b"[quorum]\nprovider = \"corosync_votequorum\"\n")
        .expect("written");
    let state = directory.join("state");
    fs::create_dir_all(state.join(".history")).expect("created");
    before
        .iter()
        .for_each(|(name, content)| fs::write(state.join(name), content).expect("written"));

    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    let (client, start) = (
        admin::Client::new(Some(&cluster.instance("one")), PATIENCE),
        std::time::Instant::now(),
    );
    let local = loop {
        let local = client.history(0).expect("an answer").local;
        let is_stored = local
            .quorum
            .as_ref()
            .is_some_and(|quorum| !quorum.is_changing);
        let has_begun = local
            .events
            .iter()
            .any(|event| event.kind() == EventKind::Started && event.run == local.run);
        if local.view.is_quorate && is_stored && has_begun {
            break local;
        }
        assert!(start.elapsed() < PATIENCE, "{local:#?}");
    };
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    (local, daemon.log(), contents(&state, ""))
}

fn contents(directory: &Path, prefix: &str) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("listed").flatten() {
        let name = format!("{prefix}{}", entry.file_name().display());
        match fs::read(entry.path()) {
            Ok(content) => found.push((name, content)),
            Err(_) => found.extend(contents(&entry.path(), &format!("{name}/"))),
        }
    }
    found.sort();
    found
}

#[test]
fn state_directories_of_earlier_releases_are_used() {
    let (_, _, fresh) = run(&[]);
    assert_eq!(
        fresh.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        FILES,
        "each file needs a sample"
    );
    let samples: BTreeMap<_, _> = fresh
        .iter()
        .map(|(name, content)| (&name[..], samples::files(&format!("state/{name}"), content)))
        .collect();
    // Each release has this file.
    for (release, _) in &samples["ringid_1"] {
        let release = release.parent().expect("a directory");
        let of_release = FILES
            .into_iter()
            .filter_map(|name| Some((name, fs::read(release.join(name)).ok()?)));
        // A later format of the history has another ending, and is left alone.
        let later = (
            ".history/00000001.v2.jsonl",
            b"{\"time_ms\":1,\"node\":1,\"run\":1,\"monotonic_ms\":1}\n".to_vec(),
        );
        let (state, log, after) = run(&of_release.chain([later.clone()]).collect::<Vec<_>>());
        for line in ["loaded the ring sequence", "loaded the votes"] {
            assert!(
                log.contains(line) && !log.contains("ERROR"),
                "{}: {log}",
                release.display()
            );
        }
        assert!(
            state.view.ring.is_some_and(|ring| ring.seq > 1024),
            "{:?}",
            state.view
        );
        let kinds = state
            .events
            .iter()
            .filter(|event| event.run != state.run)
            .map(|event| event.kind());
        let kinds: Vec<EventKind> = kinds.collect();
        assert!(
            kinds.contains(&EventKind::Ring) && !kinds.contains(&EventKind::Unknown),
            "{kinds:?}"
        );
        assert!(after.contains(&(later.0.to_owned(), later.1)));
    }
}
