//! The rule for changes: files, restarts, devices, lost and full disks, and force.

mod bootstrap;
mod devices;
mod overrides;
mod runbooks;

use super::*;

const FORCE: Change = Change::Force(Force::Permanent);

/// Nodes that are put into rings by hand.
struct Cluster {
    nodes: BTreeMap<u32, NodeVotes>,
    /// What each node has on its disk.
    records: BTreeMap<u32, VoteHistory>,
    /// The nodes that cannot write.
    full: Vec<u32>,
    ring: Vec<u32>,
    disks: u64,
    /// The address of each node, if it is not the node id.
    addresses: BTreeMap<u32, u32>,
}

impl Cluster {
    /// The nodes of this file, before their first ring.
    fn blank(options: &Options) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            records: BTreeMap::new(),
            full: Vec::new(),
            ring: Vec::new(),
            disks: 0,
            addresses: BTreeMap::new(),
        };
        cluster.start(&ids(options), options);
        cluster
    }

    /// The same in one ring.
    fn of(options: &Options) -> Self {
        let mut cluster = Self::blank(options);
        cluster.ring(&ids(options));
        cluster
    }

    /// Starts or restarts nodes with this file.
    fn start(&mut self, nodes: &[u32], options: &Options) {
        for &node in nodes {
            self.disks += 1;
            let history = self.records.get(&node).cloned().unwrap_or_default();
            self.nodes.insert(
                node,
                NodeVotes::new(
                    file(options, node),
                    history,
                    Machine {
                        disk: DiskId(self.disks),
                        address: *self.addresses.get(&node).unwrap_or(&node),
                    },
                ),
            );
            self.write(node);
        }
    }

    /// Starts a node on a new machine, with another address.
    fn replace(&mut self, node: u32, options: &Options) {
        self.addresses.insert(node, 100 + node);
        self.reinstall(node, options);
    }

    /// Starts a node with an empty state directory.
    fn reinstall(&mut self, node: u32, options: &Options) {
        self.records.remove(&node);
        self.start(&[node], options);
    }

    fn write(&mut self, node: u32) -> bool {
        let record = self.nodes[&node].stored_votes(ClusterId::default(), Duration::ZERO);
        let has_room = !self.full.contains(&node);
        self.records
            .extend(has_room.then_some((node, VoteHistory::Stored(record))));
        has_room
    }

    /// Forms a ring and lets it settle. Returns whether it has quorum.
    fn ring(&mut self, members: &[u32]) -> bool {
        self.ring = members.to_vec();
        let reports: Vec<VoteReport> = members
            .iter()
            .map(|node| self.nodes[node].vote_report())
            .collect();
        for node in members {
            self.nodes
                .get_mut(node)
                .expect("it runs")
                .assemble(reports.clone());
        }
        self.store()
    }

    /// Starts a new cluster without its other nodes.
    fn unblock(&mut self, members: &[u32]) {
        assert!(!self.ring(members));
        assert_eq!(self.send(&Change::CancelWaitForAll), Ok(true));
    }

    /// Forms a ring with the vote of the quorum device.
    fn ring_with_device(&mut self, members: &[u32]) -> bool {
        self.ring(members);
        self.send(&Change::Device(device(true)))
            .expect("it is taken")
    }

    fn store(&mut self) -> bool {
        let mut announced = Vec::new();
        loop {
            let writers: Vec<u32> = self
                .ring
                .clone()
                .into_iter()
                .filter(|node| self.write(*node))
                .collect();
            let proposal = self
                .state()
                .proposal()
                .filter(|proposal| !announced.contains(*proposal));
            let Some(proposal) = proposal.cloned() else {
                self.assert_votes_add_up();
                return self.state().verdict().is_quorate();
            };
            for node in writers {
                self.deliver(node, &Change::Stored(Arc::clone(&proposal)))
                    .expect("it is taken");
            }
            announced.push(proposal);
        }
    }

    /// The total is the votes of the members, and those of a device or none.
    fn assert_votes_add_up(&self) {
        let tally = self.state().tally();
        let of_members: u32 = explain::counted_votes(self.state()).values().sum();
        let rest = self.state().verdict().total - of_members;
        let is_device = |set: &Arc<VoterSet>| {
            rest == set.rules().device_votes || rest == set.adjusted().rules().device_votes
        };
        assert!(rest == 0 || tally.sets().iter().any(is_device));
    }

    fn deliver(&mut self, sender: u32, change: &Change) -> Result<Verdict, Refusal> {
        let members = self
            .nodes
            .iter_mut()
            .filter(|(node, _)| self.ring.contains(node));
        deliver(
            &mut members.map(|(_, votes)| votes).collect::<Vec<_>>(),
            sender,
            change,
        )
    }

    /// The first member sends a change. Returns whether the ring has quorum then.
    fn send(&mut self, change: &Change) -> Result<bool, Refusal> {
        self.deliver(self.ring[0], change)?;
        Ok(self.store())
    }

    /// The members that this file lists reload it. Returns whether the ring has quorum then.
    fn reload(&mut self, options: &Options) -> bool {
        for node in self
            .ring
            .clone()
            .into_iter()
            .filter(|node| ids(options).contains(node))
        {
            let votes = self.nodes.get_mut(&node).expect("it runs");
            let change = votes.set_desired(&file(options, node));
            votes.reconfigure(file(options, node));
            if let Some(change) = change {
                self.deliver(node, &change).expect("it is taken");
            }
        }
        self.store()
    }

    fn state(&self) -> &VoteState {
        self.nodes[&self.ring[0]].vote_state().expect("assembled")
    }

    fn expected(&self) -> u32 {
        self.state().verdict().expected
    }

    fn waiting(&self) -> Option<Obstacle> {
        self.nodes[&self.ring[0]].waiting()
    }
}

fn ids(options: &Options) -> Vec<u32> {
    options.nodes.iter().map(|voter| voter.node).collect()
}

/// The same options for these nodes.
fn listing(nodes: &[u32], options: &Options) -> Options {
    Options {
        nodes: nodes
            .iter()
            .map(|&node| ListedVotes { node, votes: 1 })
            .collect(),
        ..options.clone()
    }
}

/// Three nodes, of which one has five votes.
fn heavy(node: u32) -> Options {
    let mut options = options(3);
    options.nodes[node as usize - 1].votes = 5;
    options
}

/// Node 3 has half of the votes.
fn even() -> Options {
    let mut options = options(3);
    options.nodes[2].votes = 2;
    options
}

fn pair() -> Options {
    Options {
        two_node: true,
        ..options(2)
    }
}

#[test]
fn a_listed_node_becomes_a_voter_when_it_is_a_member() {
    let mut cluster = Cluster::of(&options(3));
    let six = Options { ..options(6) };
    assert!(cluster.reload(&six));
    assert_eq!(
        (cluster.expected(), cluster.waiting()),
        (3, Some(Obstacle::NotJoined(vec![4, 5, 6])))
    );
    assert!(cluster.ring(&[1, 2]), "a failure is survived as before");
    cluster.start(&[4], &six);
    assert!(!cluster.ring(&[3, 4]), "it has no vote yet");
    assert_eq!(explain::without_vote(cluster.state()), [4]);
    assert!(cluster.ring(&[1, 2, 3, 4]));
    assert_eq!(
        (cluster.expected(), explain::without_vote(cluster.state())),
        (4, vec![])
    );
    assert!(cluster.reload(&options(4)));
    assert_eq!(cluster.waiting(), None);
}

#[test]
fn a_single_node_does_not_depend_on_the_device_of_the_pair_that_it_will_be() {
    let mut cluster = Cluster::of(&options(1));
    cluster.ring_with_device(&[1]);
    cluster.reload(&with_device());
    assert_eq!(cluster.expected(), 1);
    cluster.start(&[2], &with_device());
    assert!(cluster.ring(&[1, 2]));
    assert_eq!(cluster.expected(), 3);
}

#[test]
fn a_file_that_would_end_quorum_waits_and_can_be_taken_back() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    let obstacle = Some(Obstacle::LosesQuorum {
        total: 2,
        quorum: 3,
    });
    assert_eq!(cluster.state().obstacle(&settings(&even())), obstacle);
    assert!(cluster.reload(&even()));
    assert_eq!((cluster.expected(), cluster.waiting()), (3, obstacle));
    assert!(cluster.reload(&options(3)));
    assert_eq!(cluster.waiting(), None);

    cluster.reload(&even());
    cluster.start(&[3], &even());
    assert!(cluster.ring(&[1, 2, 3]));
    assert_eq!(
        (cluster.expected(), cluster.waiting()),
        (4, None),
        "it applies as soon as it can"
    );
}

#[test]
fn a_partition_without_quorum_changes_nothing() {
    let tie_breaker = |node| Options {
        tie_breaker: Some(TieBreaker::List([node].into())),
        ..options(4)
    };
    let mut cluster = Cluster::of(&options(4));
    for half in [[1, 2], [3, 4]] {
        cluster.ring(&half);
        assert!(!cluster.reload(&tie_breaker(half[0])));
        assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
    }
    assert!(cluster.ring(&[1, 2, 3, 4]));
    assert_eq!(cluster.waiting(), Some(Obstacle::FilesDiffer(vec![3, 4])));
    cluster.reload(&tie_breaker(3));
    assert!(cluster.ring(&[3, 4]) && !cluster.ring(&[1, 2]));
}

#[test]
fn the_stored_voter_set_holds_at_a_start() {
    let mut cluster = Cluster::of(&options(5));
    let shorter = listing(&[3, 4, 5], &options(5));
    cluster.start(&[4, 5], &shorter);
    assert!(cluster.ring(&[1, 2, 3]) && !cluster.ring(&[4, 5]));
    cluster.start(&[3], &shorter);
    assert!(cluster.ring(&[3, 4, 5]));
    assert!(
        cluster.ring(&[4, 5]) && !cluster.ring(&[1, 2, 3]),
        "with quorum, the files are followed"
    );
}

#[test]
fn one_stray_file_changes_nothing() {
    let mut cluster = Cluster::of(&options(3));
    cluster.start(&[1], &heavy(1));
    assert!(cluster.ring(&[1, 2, 3]));
    assert_eq!(
        (cluster.expected(), cluster.waiting()),
        (3, Some(Obstacle::FilesDiffer(vec![2, 3])))
    );
    // Nor does a file that only lists the node that has it.
    cluster.start(&[1], &options(1));
    assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]));
}

#[test]
fn files_that_differ_keep_no_listed_member_from_its_vote() {
    let mut cluster = Cluster::of(&options(3));
    cluster.reload(&options(4));
    let mut stray = options(4);
    stray.nodes[3].votes = 9;
    cluster.start(&[4], &stray);
    cluster.ring(&[1, 2, 3, 4]);
    assert_eq!(cluster.expected(), 4, "the voters say how many");
    cluster.start(&[5], &options(5));
    cluster.ring(&[1, 2, 3, 4, 5]);
    assert_eq!(cluster.expected(), 4, "no voter lists it");
}

#[test]
fn running_nodes_are_removed_while_they_can_store_it() {
    for (count, staying) in [(2, &[1][..]), (4, &[3, 4]), (5, &[1, 2, 3])] {
        let mut cluster = Cluster::of(&options(count));
        assert!(cluster.reload(&listing(staying, &options(count))));
        assert!(cluster.ring(staying), "{count} nodes");
        assert_eq!(cluster.expected() as usize, staying.len());
    }
}

#[test]
fn a_proposal_is_in_force_beside_the_old_set_until_enough_disks_have_it() {
    let mut cluster = Cluster::of(&options(3));
    cluster.full = vec![2, 3];
    assert!(cluster.reload(&heavy(1)));
    assert_eq!(cluster.waiting(), Some(Obstacle::NotStored(vec![2, 3])));
    assert!(!cluster.ring(&[1]) && !cluster.ring(&[2, 3]) && cluster.ring(&[1, 2]));
    cluster.start(&[2, 3], &options(3));
    assert!(
        cluster.ring(&[2, 3]) && !cluster.ring(&[1]),
        "they have forgotten it"
    );
    cluster.start(&[2, 3], &heavy(1));

    // One full disk holds up nothing.
    cluster.full = vec![3];
    cluster.ring(&[1, 2, 3]);
    assert_eq!(cluster.waiting(), None);
    assert!(cluster.ring(&[1]) && !cluster.ring(&[2, 3]));
}

#[test]
fn proposals_that_no_disk_stores_do_not_pile_up() {
    let mut cluster = Cluster::of(&options(3));
    cluster.full = vec![1, 2, 3];
    let with = |votes| Change::Votes { node: 1, votes };
    for votes in (2..).take(KnownSets::PENDING_MAX) {
        assert_eq!(cluster.send(&with(votes)), Ok(true));
    }
    assert_eq!(
        cluster.send(&with(99)),
        Err(Obstacle::TooManyPending.into())
    );
    cluster.full.clear();
    assert!(cluster.ring(&[1, 2, 3]));
    assert_eq!(cluster.state().known().pending, []);
}

#[test]
fn the_device_is_no_witness() {
    let mut cluster = Cluster::of(&with_device());
    assert!(cluster.ring_with_device(&[1]));
    assert!(cluster.reload(&options(1)), "the survivor keeps quorum");
    assert_eq!(
        (cluster.expected(), cluster.waiting()),
        (3, Some(Obstacle::AbsentCouldHaveQuorum(vec![2])))
    );
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert_eq!((cluster.expected(), cluster.waiting()), (1, None));
}

#[test]
fn a_new_device_has_no_votes_in_the_old_voter_set() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring_with_device(&[3]);
    assert!(!cluster.reload(&Options {
        device: Some(DeviceOptions::default()),
        ..options(3)
    }));
}

#[test]
fn a_new_state_directory_has_no_vote_until_a_ring_with_quorum_gives_it_one() {
    let mut cluster = Cluster::of(&options(3));
    cluster.replace(2, &options(3));
    assert!(!cluster.ring(&[2, 3]));
    assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
    assert!(cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]));
}

#[test]
fn all_nodes_together_have_quorum_with_new_state_directories() {
    for (count, lost) in [(2, &[2][..]), (3, &[1, 2]), (4, &[3, 4])] {
        let mut cluster = Cluster::of(&options(count));
        lost.iter()
            .for_each(|node| cluster.reinstall(*node, &options(count)));
        assert!(cluster.ring(&ids(&options(count))), "{count} nodes");
        assert_eq!(cluster.waiting(), None);
    }
}

#[test]
fn new_machines_do_not_revive_the_voter_set_of_a_stale_node() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    cluster.reload(&options(7));
    cluster.start(&[4, 5, 6, 7], &options(7));
    cluster.ring(&[1, 2, 4, 5, 6, 7]);
    [1, 2]
        .into_iter()
        .for_each(|node| cluster.reinstall(node, &options(7)));
    assert!(cluster.ring(&[4, 5, 6, 7]) && !cluster.ring(&[1, 2, 3]));
}

#[test]
fn one_half_does_not_replace_the_other_without_force() {
    // Each half could do that at the same time, with the same node ids.
    let mut cluster = Cluster::of(&options(4));
    [3, 4]
        .into_iter()
        .for_each(|node| cluster.replace(node, &options(4)));
    assert!(!cluster.ring(&[1, 2, 3, 4]));
    assert_eq!(cluster.waiting(), Some(Obstacle::NoQuorum));
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert!(cluster.ring(&[2, 3, 4]));
}

#[test]
fn the_replaced_one_of_a_pair_with_a_device_may_still_run() {
    let mut cluster = Cluster::of(&with_device());
    cluster.replace(2, &with_device());
    assert!(!cluster.ring(&[1, 2]) && cluster.ring_with_device(&[1, 2]));
    assert_eq!(
        cluster.waiting(),
        Some(Obstacle::AbsentCouldHaveQuorum(vec![2]))
    );
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert!(cluster.ring_with_device(&[2]));
}

#[test]
fn the_device_does_not_help_a_blank_node_to_start_a_second_cluster() {
    let mut cluster = Cluster::of(&with_device());
    cluster.start(&[3], &options(3));
    cluster.reload(&options(3));
    cluster.ring(&[1, 2, 3]);
    cluster.replace(2, &with_device());
    assert!(cluster.ring(&[1, 3]) && !cluster.ring_with_device(&[2]));
    assert_eq!(cluster.waiting(), Some(Obstacle::Bootstrap));
    assert_eq!(cluster.send(&FORCE), Ok(true));
}

#[test]
fn a_node_that_missed_the_bootstrap_is_expected_and_votes_once_a_ring_with_quorum_has_seen_it() {
    let mut cluster = Cluster::blank(&options(3));
    cluster.unblock(&[1, 2]);
    assert_eq!((cluster.expected(), cluster.waiting()), (3, None));
    assert!(!cluster.ring(&[2, 3]));
    cluster.full = vec![1, 2, 3];
    assert!(
        cluster.ring(&[1, 2, 3]) && cluster.ring(&[2, 3]),
        "even before that is stored"
    );
}

#[test]
fn force_restores_quorum_in_one_step_and_ends_when_the_nodes_return() {
    let waits = Options {
        wait_for_all: Some(true),
        ..options(5)
    };
    for change in [
        FORCE,
        Change::Expected(2),
        Change::Expected(3),
        Change::Votes { node: 1, votes: 3 },
    ] {
        let mut cluster = Cluster::of(&waits);
        assert!(!cluster.ring(&[1, 2]));
        assert_eq!(cluster.send(&change), Ok(true));
        if let Change::Expected(expected) = change {
            assert_eq!(cluster.expected(), expected);
        }
        cluster.start(&[2], &waits);
        assert!(
            cluster.ring(&[1, 2]),
            "{change:?} survives the restart of one"
        );
        assert!(cluster.ring(&[1, 2, 3]));
        let given = if matches!(change, Change::Votes { .. }) {
            2
        } else {
            0
        };
        assert_eq!(cluster.expected(), 3 + given);
        assert!(
            cluster.ring(&[1, 2]) && !cluster.ring(&[3, 4, 5]),
            "{change:?}"
        );
        assert!(cluster.ring(&[1, 2, 3, 4, 5]));
        assert_eq!(cluster.expected(), 5 + given);
        assert_eq!(cluster.state().known().force(), None);
    }
}

#[test]
fn force_outranks_changes_that_only_the_absent_nodes_know() {
    let mut cluster = Cluster::of(&options(5));
    cluster.ring(&[2, 3, 4, 5]);
    [6, 7]
        .into_iter()
        .for_each(|expected| assert_eq!(cluster.send(&Change::Expected(expected)), Ok(true)));
    cluster.ring(&[1]);
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert!(cluster.ring(&[1, 2]));
}

#[test]
fn values_that_would_give_no_quorum_force_nothing() {
    let mut cluster = Cluster::of(&options(5));
    cluster.ring(&[1, 2]);
    let short = |total, quorum| Err(Obstacle::LosesQuorum { total, quorum }.into());
    assert_eq!(cluster.send(&Change::Expected(4)), short(2, 3));
    assert_eq!(
        cluster.send(&Change::Votes { node: 1, votes: 1 }),
        short(2, 3)
    );
    assert_eq!(cluster.send(&Change::Expected(6)), Ok(false));
    assert_eq!(cluster.send(&Change::Expected(5)), Ok(false));
}

#[test]
fn a_majority_lowers_the_expected_votes_without_force() {
    let mut cluster = Cluster::of(&options(5));
    cluster.ring(&[1, 2, 3]);
    assert_eq!(cluster.send(&Change::Expected(3)), Ok(true));
    assert_eq!(cluster.nodes[&1].voter_set().version.forced, 0);
    assert!(cluster.ring(&[1, 2]) && !cluster.ring(&[3, 4, 5]));
}

#[test]
fn votes_of_an_operator_last_until_the_next_reload() {
    for tracking in [false, true] {
        let options = Options {
            expected_votes_tracking: tracking,
            ..options(3)
        };
        let mut cluster = Cluster::of(&options);
        assert_eq!(cluster.send(&Change::Expected(5)), Ok(true));
        cluster.start(&[1, 2], &options);
        cluster.ring(&[1, 2, 3]);
        assert_eq!(cluster.expected(), 5);
        cluster.start(&[1, 2, 3], &options);
        assert_eq!(cluster.ring(&[1, 2]), !tracking);
        assert!(cluster.ring(&[1, 2, 3]));
        assert_eq!(
            cluster.expected(),
            if tracking { 5 } else { 3 },
            "all have read their files again"
        );
        assert_eq!(cluster.send(&Change::Expected(4)), Ok(true));
        assert_eq!(cluster.expected(), 4);
        cluster.reload(&options);
        assert_eq!(cluster.expected(), 3);
    }
}

#[test]
fn a_reload_takes_no_quorum_from_the_last_men() {
    let options = Options {
        last_man_standing: true,
        expected_votes_tracking: true,
        ..options(5)
    };
    let mut cluster = Cluster::of(&options);
    for members in [&[1, 2, 3][..], &[1, 2]] {
        cluster.ring(members);
        assert_eq!(cluster.send(&Change::Shrink), Ok(true));
    }
    assert!(cluster.reload(&options));
    cluster.start(&[2, 3, 4, 5], &options);
    assert!(
        cluster.ring(&[1, 2]) && !cluster.ring(&[3, 4, 5]),
        "nor does the restart of one"
    );
    cluster.start(&[1, 2], &options);
    assert!(
        !cluster.ring(&[1, 2]) && cluster.ring(&[2, 3, 4]),
        "a cold start counts by the file"
    );
    assert_eq!(cluster.expected(), 5);
}

#[test]
fn one_of_a_pair_goes_on_when_the_other_is_taken_from_the_list() {
    let mut cluster = Cluster::of(&pair());
    assert!(cluster.ring(&[1]) && cluster.reload(&options(1)));
    assert_eq!(cluster.state().verdict().reason, Reason::Majority);

    // After a start, the other node may have been running alone all the time.
    let mut cluster = Cluster::of(&pair());
    cluster.start(&[1], &options(1));
    assert!(!cluster.ring(&[1]) && !cluster.reload(&options(1)) && !cluster.ring(&[1]));
    assert_eq!(cluster.send(&Change::CancelWaitForAll), Ok(true));
}

#[test]
fn waiting_for_all_does_not_wait_for_nodes_that_no_file_lists() {
    let old = Options {
        wait_for_all: Some(true),
        ..options(5)
    };
    let mut cluster = Cluster::of(&old);
    cluster.start(&[3, 4, 5], &old);
    assert!(!cluster.ring(&[3, 4, 5]));
    assert!(cluster.reload(&listing(&[3, 4, 5], &old)));
}

#[test]
fn waiting_for_all_does_not_wait_for_votes_that_nobody_has() {
    let mut cluster = Cluster::of(&pair());
    assert_eq!(cluster.send(&Change::Expected(3)), Ok(true));
    cluster.start(&[1, 2], &pair());
    assert!(!cluster.ring(&[1]) && cluster.ring(&[1, 2]));
}

#[test]
fn one_of_three_nodes_does_not_remove_the_others() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    assert!(cluster.reload(&options(1)));
    assert_eq!(cluster.waiting(), Some(Obstacle::TooFewStay));
    assert!(cluster.ring(&[2, 3]));

    // Half of the nodes may, or half of the votes.
    for (staying, others) in [(&[1][..], [2, 3]), (&[2, 3], [1, 1])] {
        let mut cluster = Cluster::of(&heavy(1));
        cluster.reload(&listing(staying, &options(3)));
        assert!(cluster.ring(staying) && !cluster.ring(&others[..3 - staying.len()]));
    }
}

#[test]
fn the_votes_of_the_device_grow_with_the_nodes_that_have_joined() {
    let mut cluster = Cluster::of(&with_device());
    cluster.ring_with_device(&[1, 2]);
    cluster.reload(&Options {
        device: Some(DeviceOptions::default()),
        ..options(3)
    });
    assert!(cluster.ring(&[1, 2]), "without the device");
    assert_eq!(cluster.expected(), 3);
}

#[test]
fn a_survivor_without_votes_can_be_forced() {
    let mut options = options(3);
    options.nodes[2].votes = 0;
    let mut cluster = Cluster::of(&options);
    cluster.ring(&[3]);
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert!(
        cluster.ring(&[1, 2, 3]) && !cluster.ring(&[3]),
        "until voters return"
    );
}

#[test]
fn a_partition_with_quorum_is_not_overruled_by_a_node_that_returns() {
    // Node 3 has missed that quorum was forced before.
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1]);
    assert_eq!(cluster.send(&FORCE), Ok(true));
    cluster.ring(&[1, 2]);
    cluster.start(&[1, 2], &options(3));
    cluster.ring(&[3]);
    assert_eq!(cluster.send(&FORCE), Ok(true));
    assert!(cluster.ring(&[1, 3]));
    cluster.start(&[1, 2, 3], &options(3));
    assert!(!cluster.ring(&[1]) && !cluster.ring(&[3]));
    assert!(cluster.ring(&[1, 2, 3]));

    // Node 1 has the record of a former cluster with the same name and key.
    let new = listing(&[1, 4, 5], &options(3));
    cluster.start(&[1, 4, 5], &new);
    cluster.unblock(&[4, 5]);
    assert!(cluster.ring(&[1, 4, 5]) && cluster.ring(&[1, 4]));
}

#[test]
fn a_node_that_has_missed_a_change_follows_it_although_it_had_quorum() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[2, 3]);
    cluster.reload(&heavy(2));
    cluster.start(&[3], &heavy(2));
    assert!(!cluster.ring(&[1, 3]));
}

#[test]
fn a_cluster_is_the_same_until_its_name_or_both_its_key_and_its_nodes_change() {
    let id = |name, key, nodes| ClusterId { name, key, nodes };
    let same = [
        id(1, 1, 1),
        id(1, 2, 1),
        id(1, 1, 2),
        id(1, 2, 2),
        id(2, 1, 1),
    ]
    .map(|other| id(1, 1, 1).is_same(other));
    assert_eq!(same, [true, true, true, false, false]);
}

#[test]
fn a_voter_set_is_read_as_it_is_written() {
    for text in [
        "version=0.0 expected=3 1:1 2:1 3:1",
        "version=2.9 expected=9 device=2 master_wins=1 1:1:00000000000000ab:c 7:3",
        "version=1.2 expected=3 adjusted=1,forced,2:0,3:0 1:1 2:1 3:1",
        "version=0.1 expected=2 two_node=1 1:1 2:1",
        "version=0.1 expected=2 tie_breaker=lowest 1:1 2:1",
        "version=0.1 expected=2 tie_breaker=highest 1:1 2:1",
        "version=0.1 expected=2 tie_breaker=2,1 1:1 2:1",
    ] {
        assert_eq!(
            text.parse::<VoterSet>()
                .map(|set| set.to_string())
                .as_deref(),
            Ok(text)
        );
    }
    for text in [
        "",
        "1:1",
        "version=1 1:1",
        "version=0.1 1",
        "version=0.1 1:1:x",
        "version=0.1 adjusted=1,x 1:1",
        "version=0.1 device=-1 1:1",
    ] {
        assert_eq!(
            text.parse::<VoterSet>(),
            Err(VotesError::Malformed),
            "{text}"
        );
    }
    assert_eq!(
        "version=0.1 1:1 1:2".parse::<VoterSet>(),
        Err(VotesError::Twice(1))
    );
    let with_voters = |count: usize| {
        let voters: String = (1..=count)
            .flat_map(|node| [" ".to_owned(), node.to_string(), ":1".to_owned()])
            .collect();
        format!("version=0.1{voters}").parse::<VoterSet>().err()
    };
    assert_eq!(
        [with_voters(1_024), with_voters(1_025)],
        [None, Some(VotesError::TooLarge)]
    );
}

#[test]
fn a_forced_voter_set_depends_on_no_device_and_no_absent_votes() {
    let device = Some(DeviceOptions {
        master_wins: true,
        ..DeviceOptions::default()
    });
    for options in [
        Options {
            device,
            ..options(3)
        },
        Options {
            expected_votes: Some(5),
            ..options(3)
        },
    ] {
        let mut cluster = Cluster::of(&options);
        assert!(!cluster.ring(&[1]));
        cluster.deliver(1, &FORCE).expect("it is taken");
        let forced = cluster
            .state()
            .known()
            .decided
            .as_ref()
            .expect("it is decided");
        assert_eq!(forced.adjusted().rules(), &Rules::default());
    }
}

#[test]
fn a_new_ring_alone_changes_no_voter_set() {
    let mut cluster = Cluster::of(&options(3));
    let before = cluster.state().known().clone();
    cluster.ring(&[1, 2]);
    assert_eq!(
        (cluster.state().known(), cluster.state().members().len()),
        (&before, 2)
    );
}

#[test]
fn a_running_majority_outranks_all_changes_of_a_forced_node() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[3]);
    for change in [FORCE, Change::Votes { node: 3, votes: 2 }] {
        assert_eq!(cluster.send(&change), Ok(true));
    }
    cluster.start(&[3], &options(3));
    cluster.ring(&[1, 2]);
    cluster.full = vec![3];
    cluster.ring(&[1, 2, 3]);
    cluster.start(&[1, 2, 3], &options(3));
    cluster.full = vec![1, 2, 3];
    cluster.ring(&[1, 2, 3]);
    assert_eq!(
        cluster
            .state()
            .known()
            .decided
            .as_ref()
            .map(|set| set.voters().len()),
        Some(3)
    );
}

#[test]
fn a_decision_ends_the_proposals_of_its_version() {
    let set = |text: &str| Arc::new(text.parse::<VoterSet>().expect("valid"));
    let decided = KnownSets {
        decided: Some(set("version=0.2 1:1")),
        ..KnownSets::default()
    };
    let behind = KnownSets {
        decided: Some(set("version=0.1 1:1 2:1")),
        pending: vec![set("version=0.2 2:1")],
        is_remembered: false,
    };
    assert_eq!(KnownSets::union([&decided, &behind].into_iter()), decided);
    assert_eq!(
        (
            decided.decided_number(),
            KnownSets::default().decided_number()
        ),
        (2, 0)
    );
}

#[test]
fn a_file_waits_for_its_own_obstacle_while_another_one_is_not_stored() {
    let mut cluster = Cluster::of(&options(3));
    cluster.ring(&[1, 2]);
    cluster.full = vec![2];
    cluster.reload(&heavy(1));
    assert_eq!(cluster.waiting(), Some(Obstacle::NotStored(vec![2])));
    assert!(
        Obstacle::NotStored(vec![2, 3])
            .to_string()
            .contains("on nodes 2, 3;")
    );
    cluster.reload(&even());
    assert!(matches!(
        cluster.waiting(),
        Some(Obstacle::LosesQuorum { .. })
    ));
}

#[test]
fn a_node_remembers_its_file_before_the_others_have_heard_of_it() {
    let mut cluster = Cluster::of(&options(3));
    let (votes, larger) = (
        cluster.nodes.get_mut(&1).expect("it runs"),
        file(&options(4), 1),
    );
    let _unsent = votes.set_desired(&larger);
    votes.reconfigure(larger.clone());
    cluster
        .send(&Change::CancelWaitForAll)
        .expect("it is taken");
    let votes = &cluster.nodes[&1];
    assert_eq!(
        (votes.vote_report().desired, votes.settings()),
        (DesiredVotes::of(&larger), &larger)
    );
    assert_eq!(votes.expected_max(), 3);
}

#[test]
fn a_node_without_votes_does_not_lack_them() {
    let mut options = options(3);
    options.nodes[2].votes = 0;
    let mut cluster = Cluster::of(&options);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.replace(node, &options));
    cluster.ring(&[2, 3]);
    let reports = [1, 3].map(|node| cluster.nodes[&node].vote_report());
    assert_eq!(
        explain::without_vote(&VoteState::new(reports.into())),
        [0; 0]
    );
}

#[test]
fn a_special_reason_is_given_before_a_plain_majority() {
    let mut cluster = Cluster::of(&Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(4)
    });
    cluster.ring(&[1, 2]);
    cluster.full = vec![1, 2];
    cluster.reload(&options(3));
    assert_eq!(
        cluster.state().verdict().reason,
        Reason::TieWon { holder: 1 }
    );
}

#[test]
fn the_longest_voter_set_fits_its_limit() {
    let nodes = || {
        (0..)
            .map(|index| u32::MAX - index)
            .take(VoterSet::VOTERS_MAX)
    };
    let voters = nodes()
        .map(|node| Voter {
            node,
            votes: 2_000_000,
            machine: Some(Machine {
                disk: DiskId(u64::MAX),
                address: u32::MAX,
            }),
        })
        .collect();
    let rules = Rules {
        tie_breaker: Some(TieBreaker::List(nodes().collect())),
        ..Rules::default()
    };
    let bytes = VoterSet::new(voters, rules)
        .and_then(|set| {
            set.with_adjustment(Adjustment {
                votes: nodes().map(|node| (node, 1_000_000)).collect(),
                ..Adjustment::default()
            })
        })
        .expect("valid")
        .to_string()
        .len();
    assert!(
        (bytes..bytes * 11 / 10).contains(&VoterSet::TEXT_BYTES_MAX),
        "{bytes}"
    );
}

#[test]
fn exactly_half_of_the_votes_or_of_the_nodes_may_remove_the_others() {
    for (votes, staying) in [(&[3, 1, 1, 1][..], &[1][..]), (&[1, 1, 3, 3], &[1, 2])] {
        let nodes = (1..)
            .zip(votes)
            .map(|(node, &votes)| ListedVotes { node, votes })
            .collect();
        let mut cluster = Cluster::of(&Options {
            nodes,
            ..options(4)
        });
        cluster.reload(&listing(staying, &options(4)));
        assert!(cluster.ring(staying), "{votes:?}");
    }
}

#[test]
fn a_file_whose_nodes_are_all_there_has_its_own_rules() {
    let mut cluster = Cluster::of(&options(2));
    cluster.reload(&Options {
        two_node: true,
        ..options(2)
    });
    assert!(cluster.ring(&[1]));
}

#[test]
fn a_device_without_votes_is_no_master() {
    let mut cluster = Cluster::of(&options(3));
    cluster
        .send(&Change::Device(Device {
            master_wins: true,
            ..device(true)
        }))
        .expect("it is taken");
    assert!(!cluster.state().tally().sets()[0].rules().master_wins);
}

#[test]
fn a_node_without_votes_breaks_no_tie() {
    let set: VoterSet = "version=0.1 tie_breaker=lowest 1:0 2:1 3:1"
        .parse()
        .expect("valid");
    assert_eq!(set.tie_breaker_node(), Some(2));
}

#[test]
fn nodes_that_leave_together_stop_at_the_floor() {
    let options = Options {
        allow_downscale: true,
        expected_votes: Some(4),
        ..options(5)
    };
    let mut cluster = Cluster::of(&options);
    for node in [4, 5] {
        cluster
            .deliver(node, &Change::Leaving)
            .expect("it is taken");
    }
    cluster.store();
    assert_eq!(cluster.expected(), 4);
}
