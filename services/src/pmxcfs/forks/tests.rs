//! Histories as the daemon of node 1 sees them. A group is a list of nodes with their versions.

use super::*;

const EPOCH: Epoch = [1; 16];

/// The longer of two databases has the older last write.
fn database(version: u8) -> Database {
    Database {
        version: version.into(),
        details: [u8::MAX - version; 24],
    }
}

/// Starts an exchange, and delivers the states of all other nodes.
fn start(forks: &mut Forks, group: &[(u32, u8)]) {
    forks.handle_change(&group.iter().map(|it| it.0).collect::<Vec<_>>());
    forks.handle_message(group[0].0, Message::Start(EPOCH));
    for &(node, version) in group.iter().filter(|it| it.0 != 1) {
        forks.handle_message(node, Message::State(EPOCH, database(version)));
    }
}

/// These groups have quorum in turn. A node that is alone sends a write.
fn after(groups: &[&[(u32, u8)]]) -> Forks {
    let mut forks = Forks::new(1);
    for group in groups {
        if let [(node, _)] = **group {
            forks.handle_change(&[node]);
            forks.handle_message(node, Message::Write);
        } else {
            start(&mut forks, group);
        }
        if let [(1, version), _, ..] = **group {
            let mut own = database(version);
            if forks.must_demote(EPOCH, own) {
                own.version = DEMOTED;
            }
            forks.handle_message(1, Message::State(EPOCH, own));
        }
        assert!(forks.record(true));
    }
    forks
}

fn is_demoted(forks: &mut Forks, own: u8, of_node_2: u8) -> bool {
    start(forks, &[(1, own), (2, of_node_2)]);
    forks.must_demote(EPOCH, database(own))
}

const ALL: &[(u32, u8)] = &[(1, 10), (2, 10), (3, 10)];
const OTHERS: &[(u32, u8)] = &[(2, 20), (3, 20)];

#[test]
fn only_a_slightly_longer_branch_is_demoted() {
    let forks = &mut after(&[ALL, OTHERS]);
    assert!(is_demoted(forks, 28, 21));
    assert!(is_demoted(forks, 121, 21));
    assert!(!is_demoted(forks, 122, 21));
    assert!(!is_demoted(forks, 20, 21), "it loses anyway");
    assert!(!is_demoted(forks, 21, 21), "it is the same database");
    assert!(!is_demoted(forks, 28, 20), "the others have not written");
    assert!(!is_demoted(forks, 28, 1), "their database is new");
}

#[test]
fn a_state_is_not_demoted_before_one_that_beats_it() {
    let mut forks = after(&[ALL, OTHERS]);
    forks.handle_change(&[1, 2]);
    assert!(!forks.awaits_states(), "node 1 has to start the exchange");
    forks.handle_message(1, Message::Start(EPOCH));
    forks.handle_message(2, Message::State([0; 16], database(21)));
    assert!(forks.awaits_states());
    assert!(!forks.must_demote(EPOCH, database(28)));
    forks.handle_message(2, Message::State(EPOCH, database(21)));
    assert!(!forks.awaits_states());
    assert!(!forks.must_demote([0; 16], database(28)));
}

#[test]
fn a_fork_outlasts_later_groups_that_write_nothing() {
    assert!(is_demoted(
        &mut after(&[ALL, OTHERS, &[(2, 21), (3, 21)]]),
        28,
        21
    ));
}

#[test]
fn writes_that_the_group_has_copied_are_no_fork() {
    let forks = &mut after(&[ALL, OTHERS, &[(2, 20), (3, 20), (4, 25)]]);
    assert!(!is_demoted(forks, 28, 25));
    assert!(is_demoted(forks, 28, 26));
}

#[test]
fn a_database_stays_demoted_until_it_is_replaced() {
    let forks = &mut after(&[ALL, OTHERS, &[(1, 28), (2, 21)]]);
    assert!(is_demoted(forks, 28, 21));
    assert!(!is_demoted(forks, 30, 29));
}

/// The last write of node 1 has the time that `database` gives to the version `time`.
fn is_demoted_after_restart(stored: &[u8], time: u8) -> bool {
    let mut forks = Forks::new(1);
    forks.restore(stored);
    forks.learn(after(&[ALL, OTHERS]).last.expect("it was recorded"));
    start(&mut forks, &[(1, 28), (2, 21)]);
    let own = Database {
        version: 28,
        ..database(time)
    };
    forks.must_demote(EPOCH, own)
}

#[test]
fn a_record_demotes_only_the_database_with_the_older_write() {
    let stored = after(&[ALL]).to_stored();
    let results = [22, 21, 20].map(|time| is_demoted_after_restart(&stored, time));
    assert_eq!(results, [true, false, false]);
}

#[test]
fn a_restarted_daemon_knows_from_its_disk_what_it_has_missed() {
    let is_demoted_with = |stored: &[u8]| is_demoted_after_restart(stored, 28);
    assert!(is_demoted_with(&after(&[ALL]).to_stored()));
    let later = &[(1, 20), (3, 21)];
    assert!(!is_demoted_with(&after(&[ALL, OTHERS, later]).to_stored()));
    assert!(!is_demoted_with(&[]));
    let renumbered = Forks {
        node: 3,
        ..after(&[ALL])
    };
    assert!(!is_demoted_with(&renumbered.to_stored()));
}

#[test]
fn a_node_of_a_pair_keeps_what_it_has_written_alone() {
    let (both, first, second) = (&[(1, 10), (2, 10)], &[(1, 20)], &[(2, 20)]);
    assert!(is_demoted(&mut after(&[both, second]), 28, 21));
    assert!(!is_demoted(&mut after(&[both, first, second]), 28, 21));
    let interrupted = &[(1, 28), (2, 20)];
    assert!(!is_demoted(
        &mut after(&[both, first, interrupted, second]),
        28,
        21
    ));
}
