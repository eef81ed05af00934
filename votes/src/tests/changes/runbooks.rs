//! Procedures that administrators know from corosync.

use super::*;

impl Cluster {
    /// `corosync-cfgtool -R`. Returns whether the ring has quorum then.
    fn reload_by_hand(&mut self, options: &Options) -> bool {
        self.reload(options);
        self.send(&Change::Reloaded).expect("it is taken")
    }

    /// Gives each machine another id, and restarts all. The other listed nodes are new machines.
    fn renumber(&mut self, old_to_new: &[(u32, u32)], options: &Options) {
        let records = std::mem::take(&mut self.records);
        let addresses = self.addresses.clone();
        self.addresses = ids(options)
            .iter()
            .map(|node| (*node, 200 + node))
            .collect();
        for (old, new) in old_to_new {
            self.records.insert(*new, records[old].clone());
            self.addresses
                .insert(*new, *addresses.get(old).unwrap_or(old));
        }
        self.start(&ids(options), options);
    }

    fn force(&self) -> Option<Force> {
        self.state().known().force()
    }
}

/// Node 1 after `pvecm expected 1`.
fn forced_alone(options: &Options) -> Cluster {
    let mut cluster = Cluster::of(options);
    assert!(!cluster.ring(&[1]));
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
    assert_eq!(
        (cluster.expected(), cluster.force()),
        (1, Some(Force::Temporary))
    );
    cluster
}

#[test]
fn force_ends_with_a_restart_a_reload_or_an_undo() {
    let mut cluster = forced_alone(&options(3));
    cluster.start(&[1], &options(3));
    assert!(!cluster.ring(&[1]) && cluster.ring(&[1, 3]));

    for end in [Change::Reloaded, Change::UndoForce] {
        let mut cluster = forced_alone(&options(3));
        assert!(cluster.reload(&options(3)), "a command's reload keeps it");
        assert_eq!(cluster.send(&end), Ok(false));
        assert_eq!(
            (cluster.expected(), cluster.force(), cluster.waiting()),
            (3, None, None)
        );
        assert_eq!(
            cluster.send(&Change::Expected(1)),
            Ok(true),
            "it can be repeated"
        );
    }
}

#[test]
fn a_force_that_has_ended_outranks_no_later_change() {
    for end in [None, Some(Change::Reloaded), Some(Change::UndoForce)] {
        let mut cluster = forced_alone(&options(3));
        if end == Some(Change::UndoForce) {
            assert_eq!(cluster.send(&FORCE), Ok(true));
            cluster.start(&[1], &options(3));
            cluster.ring(&[1]);
        }
        match end {
            Some(end) => assert_eq!(cluster.send(&end), Ok(false)),
            None => cluster.start(&[1], &options(3)),
        }
        cluster.ring(&[2, 3]);
        assert_eq!(cluster.send(&Change::Votes { node: 3, votes: 5 }), Ok(true));
        cluster.start(&[2], &options(3));
        assert!(cluster.ring(&[3]) && !cluster.ring(&[1, 2]));
        assert_eq!(
            cluster.state().verdict().reason,
            Reason::AbsentMayHaveQuorum
        );
    }
}

#[test]
fn permanent_force_lasts_until_it_is_undone() {
    let mut cluster = forced_alone(&options(3));
    assert_eq!(cluster.send(&FORCE), Ok(true));
    cluster.start(&[1], &options(3));
    assert!(cluster.ring(&[1]) && cluster.reload_by_hand(&options(3)));
    assert_eq!(cluster.force(), Some(Force::Permanent));
    assert_eq!(cluster.send(&Change::UndoForce), Ok(false));
    cluster.start(&[1], &options(3));
    assert!(!cluster.ring(&[1]) && cluster.ring(&[1, 2]));
    assert_eq!((cluster.expected(), cluster.force()), (3, None));
}

#[test]
fn permanent_force_lasts_until_the_removal_of_the_absent_nodes_is_decided() {
    let mut cluster = forced_alone(&options(2));
    assert_eq!(cluster.send(&FORCE), Ok(true));
    let removal = Change::Desired(DesiredVotes::of(&settings(&options(1))));
    cluster.deliver(1, &removal).expect("it is taken");
    cluster.write(1);
    cluster.start(&[1], &options(1));
    assert!(cluster.ring(&[1]));
    assert_eq!((cluster.force(), cluster.waiting()), (None, None));
}

#[test]
fn a_member_that_restarts_learns_the_force_from_one_that_runs() {
    let mut cluster = forced_alone(&options(5));
    assert!(cluster.ring(&[1, 2]));
    for node in [1, 2] {
        cluster.start(&[node], &options(5));
        assert!(!cluster.ring(&[node]) && cluster.ring(&[1, 2]));
    }
}

#[test]
fn a_file_that_is_reloaded_under_force_stays() {
    let mut cluster = forced_alone(&options(5));
    assert!(!cluster.reload_by_hand(&options(3)));
    cluster.start(&[1, 2], &options(3));
    assert!(!cluster.ring(&[1]) && cluster.ring(&[1, 2]));

    let mut cluster = forced_alone(&options(3));
    assert!(cluster.reload_by_hand(&options(1)));
    cluster.start(&[1], &options(1));
    assert!(cluster.ring(&[1]));
    assert_eq!(cluster.force(), None);
}

#[test]
fn another_majority_has_quorum_when_the_forced_node_fails() {
    let mut cluster = forced_alone(&options(3));
    assert!(cluster.ring(&[1, 2]) && !cluster.ring(&[1]) && cluster.ring(&[2, 3]));
}

#[test]
fn the_last_men_start_with_a_file_in_which_they_are_a_majority() {
    let mut cluster = Cluster::of(&options(4));
    cluster.ring(&[1, 2, 4]);
    assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    cluster.start(&[1, 2], &options(4));
    assert!(!cluster.ring(&[1, 2]), "as with corosync");
    cluster.start(&[1, 2], &options(3));
    assert!(cluster.ring(&[1, 2]));
}

impl Cluster {
    /// These members are left, and the window of last man standing ends.
    fn shrink_to(&mut self, members: &[u32]) {
        assert!(self.ring(members));
        assert_eq!(self.send(&Change::Shrink), Ok(true));
    }
}

/// Nodes 1 and 2 of five, after last man standing.
fn last_men(file: &Options) -> Cluster {
    let mut cluster = Cluster::of(file);
    cluster.shrink_to(&[1, 2, 3]);
    cluster.shrink_to(&[1, 2]);
    cluster
}

#[test]
fn the_last_men_remove_the_other_nodes_by_a_reload() {
    for was_reloaded in [false, true] {
        let mut cluster = last_men(&options(5));
        assert!(!was_reloaded || cluster.reload_by_hand(&options(5)));
        assert!(cluster.reload_by_hand(&options(2)));
        assert_eq!((cluster.expected(), cluster.waiting()), (2, None));
    }
}

#[test]
fn failures_within_the_window_of_last_man_standing_leave_a_way_out() {
    let mut cluster = Cluster::of(&Options {
        last_man_standing: true,
        ..options(4)
    });
    assert!(cluster.ring(&[1, 2, 3]) && !cluster.ring(&[1, 2]));
    assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
}

#[test]
fn the_device_keeps_its_vote_for_its_return() {
    let mut cluster = Cluster::of(&with_device());
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(true));
    assert!(cluster.ring_with_device(&[2]));

    let mut cluster = forced_alone(&with_device());
    assert!(cluster.ring(&[1, 2]) && cluster.ring_with_device(&[2]));
}

#[test]
fn the_advised_expected_votes_end_each_wait() {
    let four = Cluster::of(&options(4));
    let mut reinstalled = Cluster::of(&options(3));
    reinstalled.reinstall(2, &options(3));
    let mut replaced = Cluster::of(&with_device());
    replaced.replace(2, &with_device());
    for (mut cluster, file, expected) in [
        (four, options(2), 2),
        (reinstalled, options(3), 2),
        (replaced, with_device(), 3),
    ] {
        cluster.start(&[1, 2], &file);
        cluster.ring_with_device(&[1, 2]);
        let advice = explain::with_remedy(cluster.state(), &cluster.waiting().expect("it waits"));
        assert!(advice.ends_with(&format!("-e {expected}`")), "{advice}");
        assert_eq!(cluster.send(&Change::Expected(expected)), Ok(true));
        assert_eq!(cluster.waiting(), None);
        cluster.start(&[1, 2], &file);
        assert!(cluster.ring(&[1, 2]), "{advice}");
    }
}

#[test]
fn the_listed_expected_votes_end_no_wait_for_all() {
    let mut cluster = Cluster::of(&pair());
    cluster.start(&[1], &pair());
    cluster.ring(&[1]);
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(false));
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
    cluster.start(&[1], &pair());
    assert!(!cluster.ring(&[1]));
}

#[test]
fn waiting_for_all_does_not_wait_for_the_device() {
    let options = Options {
        wait_for_all: Some(true),
        ..with_device()
    };
    let mut cluster = Cluster::of(&options);
    cluster.start(&[1, 2], &options);
    assert!(!cluster.ring_with_device(&[1]) && cluster.ring(&[1, 2]));
}

#[test]
fn a_reinstalled_node_gets_its_vote_beside_a_device() {
    for count in [2, 3] {
        let options = Options {
            device: Some(DeviceOptions::default()),
            ..options(count)
        };
        let mut cluster = Cluster::of(&options);
        cluster.reinstall(2, &options);
        assert!(cluster.ring(&ids(&options)));
        assert_eq!(cluster.waiting(), None);
        assert!(cluster.ring_with_device(&[2]));
    }
}

#[test]
fn a_reinstalled_node_and_one_that_never_ran_count_when_all_are_there() {
    let mut cluster = Cluster::blank(&options(3));
    cluster.ring(&[1, 2]);
    cluster.reinstall(2, &options(3));
    assert!(!cluster.ring(&[1, 2]) && cluster.ring(&[1, 2, 3]));
}

#[test]
fn a_new_cluster_does_not_wait_for_a_lost_directory_of_the_old_one() {
    let old = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(2)
    };
    for has_new_key in [false, true] {
        let mut cluster = Cluster::of(&old);
        cluster.reinstall(1, &options(2));
        cluster.start(&[2], &options(2));
        if has_new_key {
            cluster.nodes.get_mut(&2).expect("it runs").note_new_key();
        }
        assert_eq!(cluster.ring(&[1, 2]), has_new_key);
        assert_eq!(cluster.waiting().is_none(), has_new_key);
        assert!(!cluster.nodes[&2].own().has_new_key);
    }
}

#[test]
fn a_reinstalled_node_counts_beside_half_of_the_votes() {
    let mut cluster = Cluster::of(&options(4));
    cluster.reinstall(3, &options(4));
    assert!(!cluster.ring(&[1, 4]) && cluster.ring(&[1, 3, 4]));
    assert_eq!(cluster.waiting(), None);

    let mut cluster = Cluster::blank(&options(4));
    cluster.unblock(&[1, 2, 3]);
    assert!(cluster.ring(&[1, 3, 4]));
}

#[test]
fn a_new_state_directory_counts_only_beside_witnesses_and_at_the_old_address() {
    let mut cluster = Cluster::of(&options(4));
    cluster.replace(3, &options(4));
    assert!(!cluster.ring(&[1, 3, 4]), "the old node 3 may run");

    let mut cluster = Cluster::of(&options(4));
    cluster.reinstall(3, &options(4));
    cluster.reinstall(4, &options(4));
    assert!(!cluster.ring(&[1, 3, 4]), "node 2 may have gone on");
}

#[test]
fn a_voter_follows_its_machine_to_another_id() {
    let mut cluster = Cluster::of(&options(3));
    cluster.renumber(&[(1, 1), (2, 3), (3, 4)], &options(4));
    assert!(!cluster.ring(&[1, 2]) && cluster.ring(&[1, 2, 3, 4]));
    assert_eq!(
        (cluster.state().verdict().total, cluster.waiting()),
        (4, None)
    );
    cluster.renumber(&[(1, 1), (3, 2), (4, 3)], &options(3));
    assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]));
}

#[test]
fn a_new_node_from_the_image_of_another_does_not_have_its_vote() {
    let mut cluster = Cluster::of(&options(3));
    cluster.records.insert(4, cluster.records[&3].clone());
    cluster.start(&[1, 2, 3, 4], &options(4));
    assert!(!cluster.ring(&[1, 4]) && cluster.ring(&[1, 2, 3, 4]));
    assert!(cluster.ring(&[1, 3, 4]) && !cluster.ring(&[1, 4]));
}

#[test]
fn two_node_ends_with_the_reload_that_takes_it_out() {
    let mut cluster = Cluster::of(&pair());
    assert!(cluster.reload(&options(3)));
    assert!(!cluster.ring(&[1]) && !cluster.ring(&[2]));
    cluster.start(&[3], &options(3));
    assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]) && !cluster.ring(&[2]));
}

#[test]
fn a_reload_is_on_its_way_until_its_votes_are_delivered() {
    let mut cluster = Cluster::of(&options(1));
    let node = cluster.nodes.get_mut(&1).expect("it runs");
    let desired = node.set_desired(&settings(&options(3))).expect("a change");
    assert!(node.is_reloading());
    node.apply(1, &desired).expect("it is taken");
    assert!(!node.is_reloading());
    assert_eq!(node.waiting(), Some(Obstacle::NotJoined(vec![2, 3])));
}

#[test]
fn a_tie_breaker_that_boots_out_of_reach_has_no_quorum_beside_the_forced_half() {
    let file = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(2)
    };
    let mut cluster = Cluster::of(&file);
    assert!(cluster.ring(&[1]) && !cluster.ring(&[2]));
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
    cluster.start(&[1], &file);
    assert!(!cluster.ring(&[1]));
    assert_eq!(cluster.waiting(), Some(Obstacle::JustStarted));
    assert!(cluster.ring(&[1, 2]) && cluster.ring(&[1]));
}

#[test]
fn the_tie_breaker_starts_with_a_file_in_which_its_half_is_a_majority() {
    let with_tie_breaker = |count| Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(count)
    };
    let mut cluster = Cluster::of(&with_tie_breaker(4));
    cluster.start(&[1, 2], &with_tie_breaker(3));
    assert!(cluster.ring(&[1, 2]));
}

/// `count` nodes with corosync-qdevice, `ffsplit`, and the server `id`.
fn served(count: u32, id: u64) -> Options {
    let server = Some(DeviceServer {
        id,
        needs_half: true,
    });
    let device = Some(DeviceOptions {
        votes: Some(1),
        server,
        ..DeviceOptions::default()
    });
    Options {
        device,
        ..options(count)
    }
}

#[test]
fn a_file_must_not_cost_a_vote_of_qdevice_that_is_needed() {
    let mut cluster = Cluster::of(&served(2, 1));
    for (members, refused) in [(&[1, 2][..], [false; 3]), (&[1], [false, true, true])] {
        cluster.ring_with_device(members);
        let files = [served(2, 1), served(3, 1), served(2, 2)];
        let obstacles = files.map(|next| cluster.nodes[&1].device_obstacle(&settings(&next)));
        assert_eq!(obstacles.map(|it| it.is_some()), refused);
    }
}

#[test]
fn a_reinstalled_tie_breaker_of_a_forced_half_may_have_decided_alone() {
    let file = Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(4)
    };
    let mut cluster = Cluster::of(&file);
    assert!(!cluster.ring(&[2, 4]));
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(true));
    cluster.reinstall(2, &file);
    assert!(!cluster.ring(&[1, 2, 3, 4]));
    assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
    assert_eq!(cluster.send(&Change::Expected(4)), Ok(true));
    assert_eq!((cluster.expected(), cluster.waiting()), (4, None));
}

#[test]
fn a_node_that_qdevice_does_not_vote_for_is_told_the_way_out() {
    let mut cluster = Cluster::of(&Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    });
    cluster.ring(&[1]);
    for casts in [true, false] {
        assert_eq!(cluster.send(&Change::Device(device(casts))), Ok(casts));
        let advice = crate::explain::lost_tie(cluster.state());
        assert_eq!(advice.is_some_and(|it| it.contains("-e 1")), !casts);
    }
}

#[test]
fn expected_votes_are_not_advised_if_they_would_leave_the_change_without_quorum() {
    let mut cluster = Cluster::of(&Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    });
    cluster.ring(&[1]);
    assert_eq!(cluster.send(&Change::Device(device(true))), Ok(true));
    let without_device = Obstacle::LosesQuorum {
        total: 1,
        quorum: 2,
    };
    let advice = explain::with_remedy(cluster.state(), &without_device);
    assert!(advice.ends_with("`corosyncctl quorum force`"), "{advice}");
}

#[test]
fn a_forced_node_is_told_the_way_out_when_one_that_has_returned_fails_again() {
    let mut cluster = Cluster::of(&options(5));
    cluster.ring(&[1]);
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
    assert!(cluster.ring(&[1, 2]) && !cluster.ring(&[1]));
    assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
}

#[test]
fn a_node_that_returns_counts_only_when_a_ring_can_give_its_vote_back() {
    let device = Some(DeviceOptions {
        votes: Some(2),
        ..DeviceOptions::default()
    });
    let mut cluster = Cluster::of(&Options {
        device,
        ..options(3)
    });
    cluster.ring_with_device(&[3]);
    assert_eq!(cluster.send(&Change::Expected(4)), Ok(true));
    for (members, votes) in [(&[1, 3][..], &[0, 1][..]), (&[1, 2, 3], &[1, 1, 1])] {
        cluster.ring_with_device(members);
        let counted = explain::counted_votes(cluster.state());
        assert_eq!(Vec::from_iter(counted.into_values()), votes);
    }
}

#[test]
fn a_superseded_file_costs_no_quorum_whoever_has_the_majority_by_it() {
    let mut cluster = Cluster::of(&heavy(3));
    assert!(cluster.ring(&[1, 3]) && cluster.reload(&options(3)));
    cluster.start(&[2], &heavy(3));
    assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[1, 2]));
}

#[test]
fn only_a_file_that_was_read_has_to_be_restored() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    let obstacle = cluster.state().obstacle(&settings(&heavy(3)));
    let obstacle = obstacle.expect("it would cost quorum");
    assert!(!explain::with_remedy(cluster.state(), &obstacle).contains("restore"));
    cluster.reload(&heavy(3));
    assert!(explain::with_remedy(cluster.state(), &obstacle).contains("restore"));
}

#[test]
fn expected_votes_keep_a_quorum_that_rests_on_the_listed_votes() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    cluster.full = vec![1, 3];
    assert!(cluster.ring(&[1, 3]));
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(true));
}

#[test]
fn a_node_that_has_missed_the_end_of_two_node_does_not_wait_for_all() {
    let mut cluster = Cluster::of(&Options {
        two_node: true,
        ..options(2)
    });
    cluster.ring(&[1]);
    cluster.reload(&options(3));
    cluster.start(&[3], &options(3));
    assert!(cluster.ring(&[1, 3]));
    cluster.start(&[1, 2], &options(3));
    assert!(cluster.ring(&[1, 2]));
}

#[test]
fn one_of_a_pair_that_starts_under_the_id_of_the_other_still_waits_for_it() {
    let mut cluster = Cluster::of(&pair());
    cluster.renumber(&[(2, 1)], &options(1));
    assert!(!cluster.ring(&[1]));
    assert_eq!(cluster.send(&Change::Expected(1)), Ok(true));
}

#[test]
fn a_member_that_was_removed_does_not_wait_for_a_vote() {
    let mut cluster = Cluster::of(&options(3));
    assert!(cluster.reload(&options(2)));
    assert!(!cluster.ring(&[1, 3]));
    assert_eq!(explain::without_vote(cluster.state()), [0; 0]);
}

#[test]
fn a_rollout_by_restarts_does_not_wait_for_the_dead_node_that_it_removes() {
    let waiting = |nodes| Options {
        wait_for_all: Some(true),
        ..options(nodes)
    };
    for (old, new) in [
        (options(3), pair()),
        (waiting(3), pair()),
        (waiting(4), waiting(3)),
        (waiting(4), options(3)),
    ] {
        let mut cluster = Cluster::of(&old);
        let alive = ids(&new);
        assert!(cluster.ring(&alive));
        for &node in &alive {
            cluster.ring(&Vec::from_iter(
                alive.iter().copied().filter(|it| *it != node),
            ));
            cluster.start(&[node], &new);
            assert!(cluster.ring(&alive), "{old:?} to {new:?}, node {node}");
        }
        assert_eq!(cluster.state().verdict().expected as usize, alive.len());
    }
}

#[test]
fn wait_for_all_waits_while_the_file_of_each_member_asks_for_it() {
    let waiting = Options {
        wait_for_all: Some(true),
        ..options(3)
    };
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[2]);
    cluster.start(&[1], &waiting);
    assert!(cluster.ring(&[1, 2]));
    cluster.ring(&[1]);
    cluster.start(&[2], &waiting);
    assert!(!cluster.ring(&[1, 2]));
    let advice = explain::with_remedy(cluster.state(), &Obstacle::WaitsForAll);
    assert_eq!(cluster.waiting(), Some(Obstacle::WaitsForAll));
    assert!(
        advice.contains("node 3") && advice.contains("-e 2"),
        "{advice}"
    );
    assert_eq!(cluster.send(&Change::Expected(2)), Ok(true));
}

#[test]
fn a_member_with_the_old_file_also_says_why_a_rollout_has_no_quorum() {
    let mut cluster = Cluster::of(&options(4));
    cluster.start(&[2], &options(3));
    assert!(!cluster.ring(&[1, 2]));
    assert_eq!(cluster.nodes[&1].waiting(), Some(Obstacle::NoQuorum));
}
