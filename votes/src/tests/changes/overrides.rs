//! Expected votes, `-v`, last man standing and force, where they meet the rest of the rule.

use super::*;

fn expecting(votes: u32, count: u32) -> Options {
    Options {
        expected_votes: Some(votes),
        ..options(count)
    }
}

#[test]
fn expected_votes_of_the_file_count_until_a_reload_lowers_them() {
    let mut cluster = Cluster::of(&expecting(5, 3));
    assert!(!cluster.ring(&[1, 2]));
    assert!(cluster.reload(&options(3)));
}

#[test]
fn expected_votes_that_an_operator_has_raised_count() {
    let mut cluster = Cluster::of(&options(3));
    assert_eq!(cluster.send(&Change::Expected(5)), Ok(true));
    assert!(!cluster.ring(&[1, 2]));
}

#[test]
fn an_odd_vote_that_no_node_has_leaves_a_tie() {
    let file = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..expecting(5, 4)
    };
    let mut cluster = Cluster::of(&file);
    assert!(cluster.ring(&[1, 2]) && !cluster.ring(&[3, 4]));
}

#[test]
fn the_listed_votes_end_a_wait_for_all_only_if_all_listed_nodes_are_present() {
    let mut cluster = Cluster::of(&pair());
    cluster.start(&[1], &pair());
    cluster.ring(&[1]);
    let before = cluster.state().clone();
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(false));
    assert_eq!(*cluster.state(), before);

    cluster.start(&[1, 3], &listing(&[1, 3], &pair()));
    assert!(!cluster.ring(&[1, 3]));
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(true));
    assert_eq!(cluster.state().known().force(), None, "no voter is absent");
}

#[test]
fn the_listed_votes_are_force_if_they_make_a_reinstalled_node_count() {
    let mut cluster = Cluster::of(&options(3));
    cluster.reinstall(2, &options(3));
    assert!(!cluster.ring(&[1, 2]));
    assert_eq!(cluster.send(&Change::Expected(3)), Ok(true));
    assert_eq!(cluster.state().known().force(), Some(Force::Temporary));
}

#[test]
fn an_absent_voter_can_lose_its_votes() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    assert_eq!(cluster.send(&Change::Votes { node: 3, votes: 0 }), Ok(true));
    assert_eq!(cluster.nodes[&1].counted_set().total(), 2);
}

#[test]
fn given_votes_give_quorum_but_decide_no_change() {
    let mut cluster = Cluster::of(&options(3));
    assert_eq!(cluster.send(&Change::Votes { node: 1, votes: 3 }), Ok(true));
    assert!(cluster.ring(&[1]));
    let obstacle = Obstacle::AbsentCouldHaveQuorum(vec![2, 3]);
    assert_eq!(cluster.send(&Change::Shrink), Err(obstacle.into()));
}

#[test]
fn the_last_men_do_not_count_the_nodes_that_they_have_dropped() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    assert!(cluster.state().can_shrink());
    assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    assert!(!cluster.state().can_shrink());

    // Node 1 is half of the nodes that are left, although it has less than half of their votes.
    let mut cluster = Cluster::of(&heavy(2));
    cluster.ring(&[1, 2]);
    assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    assert_eq!(cluster.state().obstacle(&settings(&options(1))), None);
}

#[test]
fn an_adjustment_is_forgotten_when_it_is_replaced() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    assert!(cluster.ring(&[1, 2, 3]));
    assert!(!cluster.state().known().is_remembered);
}

#[test]
fn the_memory_of_an_earlier_adjustment_revives_no_later_force() {
    let knowing = |text: &str, is_remembered| KnownSets {
        decided: Some(Arc::new(text.parse().expect("a voter set"))),
        pending: Vec::new(),
        is_remembered,
    };
    let parts = [
        knowing("version=0.2 adjusted=0,3:0 1:1 2:1 3:1", true),
        knowing("version=0.3 adjusted=1,forced,2:0,3:0 1:1 2:1 3:1", false),
    ];
    assert_eq!(KnownSets::union(parts.iter()).force(), None);
}

#[test]
fn full_disks_hold_up_a_reload_that_ends_force_but_never_force_itself() {
    let mut cluster = Cluster::of(&options(3));
    cluster.full = vec![1, 2];
    cluster.ring(&[1, 2]);
    let refusal = (2..40).find_map(|votes| cluster.send(&Change::Votes { node: 1, votes }).err());
    assert_eq!(refusal, Some(Obstacle::TooManyPending.into()));
    assert_eq!(cluster.send(&Change::Force(Force::Temporary)), Ok(true));

    cluster.reload(&even());
    assert_eq!(cluster.send(&Change::Reloaded), Ok(true));
    assert!(cluster.nodes[&1].is_reloading());
}

#[test]
fn the_voters_of_a_running_majority_get_a_version_above_both_sides() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[3]);
    assert_eq!(cluster.send(&FORCE), Ok(true));
    cluster.start(&[3], &options(3));
    cluster.ring(&[1, 2]);
    assert!(cluster.reload(&heavy(1)) && cluster.reload(&options(3)));
    let [running, forced] = [1, 3].map(|node| cluster.nodes[&node].voter_set().version);

    assert!(cluster.ring(&[1, 2, 3]));
    let merged = cluster.nodes[&3].voter_set();
    assert_eq!(merged.force(), None);
    assert!(merged.version > forced && merged.version.number > running.number);
}
