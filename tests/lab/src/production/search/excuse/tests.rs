//! Fixed journals with the messages of Pacemaker 2.1.5. Each entry is a second, a node and a message.

use std::time::UNIX_EPOCH;

use super::*;
use crate::production::search::{Breach, ClusterKind, RoundOutcome};

type Entries<'a> = &'a [(u64, NodeNumber, &'a str)];

const CONTROLLER_KILLED: &str =
    "pacemakerd[74]:  warning: pacemaker-controld[81] terminated with signal 9 (Killed)";
const CIB_KILLED: &str =
    "pacemakerd[74]:  warning: pacemaker-based[76] terminated with signal 9 (Killed)";
const ATTRD_KILLED: &str =
    "pacemakerd[74]:  warning: pacemaker-attrd[79] terminated with signal 9 (Killed)";
const CONTROLLER_FAILED: &str =
    "pacemakerd[74]:  error: pacemaker-controld[81] exited with status 1 (Error occurred)";
const NOT_RESPAWNING: &str =
    "pacemakerd[74]:  notice: Not respawning pacemaker-attrd subdaemon until cluster returns";
const JOINED: &str = "pacemaker-controld[392]:  notice: State transition S_PENDING -> S_NOT_DC";
const FENCING: &str = "pacemaker-controld[495]:  notice: Requesting fencing (reboot) of node node1";
const STOPPING: &str =
    "systemd[1]: Stopping pacemaker.service - Pacemaker High Availability Cluster Manager...";
const STOPPED: &str =
    "systemd[1]: Stopped pacemaker.service - Pacemaker High Availability Cluster Manager.";
const MAIN_KILLED: &str =
    "systemd[1]: pacemaker.service: Main process exited, code=killed, status=9/KILL";
const RELEASING: &str =
    "pacemaker-controld[495]:  notice: State transition S_ELECTION -> S_RELEASE_DC";
const DELAYING: &str =
    "pacemaker-controld[495]:  warning: Delaying join-1 finalization while transition in progress";
const PEER_LOST: &str = "pacemaker-controld[495]:  notice: Node node1 state is now lost";
const QUORUM_LOST: &str = "pacemaker-controld[495]:  warning: Quorum lost";

fn at(second: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(second)
}

fn setup(cluster: &str) -> Setup {
    cluster.parse::<ClusterKind>().unwrap().setup()
}

fn outcome(entries: Entries<'_>) -> RoundOutcome {
    let line = |(second, node, text): &(_, _, _)| format!("{second}.000000 node{node} {text}\n");
    let text: String = entries.iter().map(line).collect();
    RoundOutcome {
        journal: RoundJournal::parse(&text, at(0), |machine| machine),
        ..RoundOutcome::default()
    }
}

/// Node 2 begins to write at second 30, while node 1 still does.
fn with_two_writers(entries: Entries<'_>) -> RoundOutcome {
    RoundOutcome {
        overlap: Some(Overlap {
            old: 1,
            new: 2,
            old_since: at(0),
            began: at(30),
            length: Duration::from_secs(1),
        }),
        ..outcome(entries)
    }
}

fn excuse(cluster: &str, entries: Entries<'_>) -> Option<Excuse> {
    let faults = "cut:1:9:0 controld:1:0:0 dc:1:9:0".parse().unwrap();
    let outcome = with_two_writers(entries);
    let excuse = outcome.excuses(setup(cluster), &faults).pop();
    let breaches = outcome.breaches(setup(cluster), &faults);
    assert_eq!(breaches.is_empty(), excuse.is_some());
    excuse
}

#[test]
fn a_crash_of_the_attribute_manager_after_a_cut_excuses_no_second_writer() {
    let outcome = with_two_writers(&[(8, 2, FENCING), (60, 1, ATTRD_KILLED)]);
    let faults = "cut:1:9:0 attrd:1:0:60".parse().unwrap();
    let breaches = outcome.breaches(setup("sbd three"), &faults);
    assert_eq!(breaches, [Breach::TwoWriters]);
}

#[test]
fn a_controller_is_late_if_it_crashed_before_the_overlap_and_missed_the_fencing() {
    let late = Some(Excuse::LateController);
    let cases: [(Entries<'_>, _); 9] = [
        (&[(5, 1, CONTROLLER_KILLED), (12, 1, JOINED)], late),
        (&[(5, 1, CIB_KILLED), (5, 1, CONTROLLER_FAILED)], late),
        (&[], None),
        (&[(5, 3, CONTROLLER_KILLED)], None),
        (&[(31, 1, CONTROLLER_KILLED)], None),
        (&[(5, 1, CONTROLLER_KILLED), (8, 1, JOINED)], None),
        (&[(5, 1, ATTRD_KILLED)], None),
        (&[(5, 1, CONTROLLER_FAILED)], None),
        (&[(5, 1, CIB_KILLED), (20, 1, CONTROLLER_FAILED)], None),
    ];
    for (entries, expected) in cases {
        let entries = [entries, &[(10, 2, FENCING)]].concat();
        assert_eq!(excuse("sbd three", &entries), expected, "{entries:?}");
        assert_eq!(excuse("power three", &entries), None, "{entries:?}");
    }
    assert_eq!(excuse("sbd three", &[(5, 1, CONTROLLER_KILLED)]), None);
}

#[test]
fn a_kill_excuses_any_fencing_only_during_a_stop_on_that_node() {
    let killed = Some(Excuse::KilledDuringStop);
    let cases: [(Entries<'_>, _); 7] = [
        (&[(1, 1, STOPPING), (5, 1, CONTROLLER_KILLED)], killed),
        (
            &[(1, 1, STOPPING), (5, 1, MAIN_KILLED), (6, 1, STOPPED)],
            killed,
        ),
        (&[(1, 1, STOPPING), (5, 1, ATTRD_KILLED)], None),
        (&[(1, 2, STOPPING), (5, 1, MAIN_KILLED)], None),
        (&[(1, 2, STOPPING), (5, 2, MAIN_KILLED)], None),
        (&[(1, 1, STOPPING), (31, 1, MAIN_KILLED)], None),
        (
            &[(1, 1, STOPPING), (3, 1, STOPPED), (9, 1, MAIN_KILLED)],
            None,
        ),
    ];
    for (entries, expected) in cases {
        assert_eq!(excuse("power three", entries), expected, "{entries:?}");
    }
}

#[test]
fn a_stall_needs_its_cause_on_that_node_and_excuses_only_the_missing_recovery() {
    for (stall, cause, effect) in [
        (PacemakerStall::NotRespawned, CIB_KILLED, NOT_RESPAWNING),
        (PacemakerStall::ReleasingDc, FENCING, RELEASING),
        (PacemakerStall::FinalizingJoin, FENCING, DELAYING),
    ] {
        let breaches = |outcome| {
            let outcome = RoundOutcome {
                stuck: Some("the resource does not write".to_owned()),
                stall: Some((2, stall)),
                ..outcome
            };
            outcome.breaches(setup("power two"), &"based:2:0:0".parse().unwrap())
        };
        let known = [(5, 2, cause), (9, 2, effect)];
        assert_eq!(breaches(outcome(&known)), []);
        assert_eq!(breaches(with_two_writers(&known)), [Breach::TwoWriters]);
        for other in [(5, 2, JOINED), (5, 1, cause), (40, 2, cause)] {
            let found = breaches(outcome(&[other, known[1]]));
            assert_eq!(found, [Breach::NoRecovery], "{stall:?} {other:?}");
        }
    }
}

/// The node is lost at second 30.
#[test]
fn faults_of_most_nodes_cost_another_only_if_it_had_no_majority() {
    let two_faults = "cut:1:9:0 attrd:2:0:1";
    for (cluster, faults, entry, is_allowed) in [
        ("sbd three", two_faults, (9, 3, QUORUM_LOST), true),
        ("sbd three", two_faults, (9, 3, PEER_LOST), false),
        ("sbd three", two_faults, (9, 1, QUORUM_LOST), false),
        ("sbd three", two_faults, (31, 3, QUORUM_LOST), false),
        ("sbd three", "cut:1:9:0", (9, 3, QUORUM_LOST), false),
        ("sbd three", "switch:3:9:0", (9, 3, JOINED), false),
        (
            "sbd three",
            "cut:1:9:0 dc:1:9:0",
            (9, 3, CONTROLLER_KILLED),
            true,
        ),
        (
            "sbd three",
            "cut:1:9:0 dc:3:9:0",
            (9, 2, CONTROLLER_KILLED),
            false,
        ),
        (
            "power two",
            "cut:1:9:0 stall:1:2:0",
            (9, 2, PEER_LOST),
            true,
        ),
    ] {
        let last = setup(cluster).node_count();
        let outcome = RoundOutcome {
            lost: [last].into(),
            lost_at: [(last, at(30))].into(),
            ..outcome(&[entry])
        };
        let breaches = outcome.breaches(setup(cluster), &faults.parse().unwrap());
        assert_eq!(breaches.is_empty(), is_allowed, "{faults} {entry:?}");
    }
}
