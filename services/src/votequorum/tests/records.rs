//! Votes on stable storage, after a restart.

use super::*;

#[test]
fn nodes_that_start_again_without_the_others_go_by_the_votes_that_they_had() {
    let mut cluster = Cluster::of(options(3));
    let (votes, _) = cluster.listen(1);
    assert_eq!(
        cluster.ask(
            votes,
            Request::SetVotes {
                nodeid: 1,
                votes: 3
            }
        ),
        CsError::Ok
    );
    cluster.form(&[1]);
    [2, 3].into_iter().for_each(|node| cluster.restart(node));
    cluster.form(&[2, 3]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(1), "three of five");
    assert!(
        !cluster.quorate(2) && !cluster.quorate(3),
        "two of five, be it two of the three in the file"
    );
}

#[test]
fn a_node_whose_memory_cannot_be_read_counts_when_all_are_there() {
    let mut cluster = Cluster::of(options(3));
    cluster.host(3).disk.damaged = true;
    cluster.restart(3);
    cluster.restart(2);
    cluster.form(&[2, 3]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(!cluster.quorate(2));
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    cluster.form(&[2, 3]);
    cluster.settle();
    cluster.pass(milliseconds(2_100));
    assert!(cluster.quorate(2) && cluster.quorate(3));
}

#[test]
fn a_memory_that_cannot_be_read_is_missed_however_often_the_node_starts() {
    let mut cluster = Cluster::of(options(3));
    let (votes, _) = cluster.listen(1);
    assert_eq!(
        cluster.ask(
            votes,
            Request::SetVotes {
                nodeid: 1,
                votes: 3
            }
        ),
        CsError::Ok
    );
    cluster.form(&[1]);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.host(node).disk.damaged = true);
    for start in 1..=3 {
        [2, 3].into_iter().for_each(|node| cluster.restart(node));
        cluster.form(&[2, 3]);
        cluster.settle();
        cluster.pass(milliseconds(2_100));
        assert!(
            !cluster.quorate(2),
            "start {start}: two of the three in the file, and node 1 has three of five"
        );
    }
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    cluster.restart(3);
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    assert_eq!(
        cluster
            .host(3)
            .disk
            .stored
            .as_ref()
            .and_then(|votes| Some(votes.known.decided.as_ref()?.adjusted().total())),
        Some(5)
    );
}
