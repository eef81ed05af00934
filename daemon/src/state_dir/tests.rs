use std::{fs, os::unix::fs::PermissionsExt};

use super::*;

fn node(id: u32) -> NodeId {
    NodeId::new(id).expect("not 0")
}

fn fresh() -> (tempfile::TempDir, StateDir) {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let state = StateDir::new(&parent.path().join("lib/corosync"), node(2));
    state.disk.make().expect("created");
    (parent, state)
}

/// The lower limit for a sequence that is derived from the clock: its value for 1 January 2020.
const FAR: RingSeq = RingSeq(1_577_836_800 << 20);

#[test]
fn a_missing_directory_is_created_for_root_alone() {
    let (_parent, state) = fresh();
    let mode = fs::metadata(state.disk.as_ref())
        .expect("it is there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o7777, 0o700);
    assert_eq!(
        state.load(),
        Loaded {
            ring_seq: RingSeq(0),
            origin: Origin::Missing
        }
    );
}

#[test]
fn a_file_in_place_of_the_directory_is_an_error_and_no_reason_to_use_a_low_sequence() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let path = parent.path().join("state");
    fs::write(&path, "").expect("written");
    let state = StateDir::new(&path, node(1));
    assert!(state.store(RingSeq(4), None).is_err());
    assert!(matches!(
        state.load().origin,
        Origin::Unusable(Unusable::Unreadable(_))
    ));
    assert!(state.load().ring_seq > FAR);
}

#[test]
fn what_was_stored_is_loaded_again() {
    let (_parent, state) = fresh();
    for mark in [4, 1028, u64::MAX] {
        state.store(RingSeq(mark), None).expect("stored");
        assert_eq!(
            state.load(),
            Loaded {
                ring_seq: RingSeq(mark),
                origin: Origin::Stored
            }
        );
    }
    let mode = fs::metadata(state.ring_seq_file())
        .expect("it is there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o7777, 0o600);
    assert_eq!(
        fs::read_dir(state.disk.as_ref()).expect("listed").count(),
        1,
        "no temporary file stays"
    );
}

#[test]
fn no_part_of_a_file_leads_to_a_low_sequence() {
    let (_parent, state) = fresh();
    state.store(RingSeq(1 << 30), None).expect("stored");
    let whole = fs::read(state.ring_seq_file()).expect("it is there");
    for len in 0..whole.len() {
        // A crash may leave a prefix, a prefix followed by zeros, or only the end of the file.
        let mut zeros = whole[..len].to_vec();
        zeros.resize(whole.len(), 0);
        for part in [&whole[..len], &zeros, &whole[whole.len() - len..]] {
            fs::write(state.ring_seq_file(), part).expect("written");
            let loaded = state.load();
            assert!(
                matches!(loaded.origin, Origin::Unusable(_)),
                "{len}: {loaded:?}"
            );
            assert!(loaded.ring_seq > FAR, "{len}: {loaded:?}");
        }
    }
    fs::write(state.ring_seq_file(), [&whole[..], b"\n"].concat()).expect("written");
    assert!(matches!(state.load().origin, Origin::Unusable(_)));
}

#[test]
fn the_file_of_another_node_is_not_believed() {
    let (_parent, state) = fresh();
    let other = StateDir::new(state.disk.as_ref(), node(3));
    other.store(RingSeq(1 << 20), None).expect("stored");
    fs::rename(other.ring_seq_file(), state.ring_seq_file()).expect("renamed");
    let loaded = state.load();
    assert_eq!(loaded.origin, Origin::Unusable(Unusable::Foreign(node(3))));
    assert!(loaded.ring_seq > FAR);
}

#[test]
fn links_fifos_and_directories_are_not_followed() {
    let (parent, state) = fresh();
    let canary = parent.path().join("canary");
    fs::write(&canary, "canary").expect("written");
    std::os::unix::fs::symlink(&canary, state.ring_seq_file()).expect("linked");
    assert!(matches!(
        state.load().origin,
        Origin::Unusable(Unusable::Unreadable(_))
    ));
    // Storing replaces the link, not its target. The temporary file does not follow a link either.
    std::os::unix::fs::symlink(&canary, state.disk.path(".ringid_2.new")).expect("linked");
    state.store(RingSeq(8), None).expect("stored");
    assert_eq!(state.load().ring_seq, RingSeq(8));
    assert_eq!(fs::read(&canary).expect("it is there"), b"canary");

    fs::remove_file(state.ring_seq_file()).expect("removed");
    fs::create_dir(state.ring_seq_file()).expect("created");
    assert!(matches!(
        state.load().origin,
        Origin::Unusable(Unusable::Unreadable(_))
    ));
    fs::remove_dir(state.ring_seq_file()).expect("removed");
    let fifo = rustix::fs::mknodat(
        rustix::fs::CWD,
        state.ring_seq_file(),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR,
        0,
    );
    fifo.expect("made");
    assert!(matches!(
        state.load().origin,
        Origin::Unusable(Unusable::Record(_))
    ));
}

#[test]
fn a_write_that_fails_leaves_the_old_file_as_it_was() {
    let (_parent, state) = fresh();
    state.store(RingSeq(8), None).expect("stored");
    // A directory with the name of the temporary file: not even root can write to it.
    fs::create_dir(state.disk.path(".ringid_2.new")).expect("created");
    state.store(RingSeq(12), None).expect_err("not stored");
    assert_eq!(
        state.load(),
        Loaded {
            ring_seq: RingSeq(8),
            origin: Origin::Stored
        }
    );
}

#[test]
fn a_directory_that_was_removed_is_made_again() {
    let (_parent, state) = fresh();
    fs::remove_dir_all(state.disk.as_ref()).expect("removed");
    state.store(RingSeq(8), None).expect("stored");
    assert_eq!(state.load().ring_seq, RingSeq(8));
}

#[test]
fn votes_that_cannot_be_believed_are_named_as_such() {
    let (_parent, state) = fresh();
    assert_eq!(state.load_votes(), LoadedVotes::Missing);
    let votes = votes_file::tests::example(9);
    state.store_votes(&votes).expect("stored");
    assert_eq!(state.load_votes(), LoadedVotes::Stored(votes.clone()));
    let whole = fs::read(state.votes_file()).expect("it is there");
    for len in 0..whole.len() {
        fs::write(state.votes_file(), &whole[..len]).expect("written");
        assert!(
            matches!(
                state.load_votes(),
                LoadedVotes::Unusable(Unusable::Record(_))
            ),
            "{len}"
        );
    }
}

#[test]
fn votes_stay_with_the_directory_when_the_node_gets_another_id() {
    let (_parent, state) = fresh();
    let votes = votes_file::tests::example(9);
    state.store_votes(&votes).expect("stored");
    let renumbered = StateDir::new(state.disk.as_ref(), node(3));
    assert_eq!(renumbered.load_votes(), LoadedVotes::Stored(votes));
}

#[test]
fn only_the_next_start_reads_the_lease_holders_of_an_orderly_stop() {
    let (_parent, state) = fresh();
    let running = votes_file::tests::example(9);
    let stopped = StoredVotes {
        lease_holders: Some([].into()),
        ..running.clone()
    };
    state.store_votes(&stopped).expect("stored");
    assert_eq!(state.read().votes, LoadedVotes::Stored(stopped.clone()));
    assert_eq!(state.read().votes, LoadedVotes::Stored(running.clone()));

    state.store_votes(&stopped).expect("stored");
    fs::create_dir(state.path().join(".votes.new")).expect("it blocks writes");
    assert_eq!(state.read().votes, LoadedVotes::Stored(running));
}
