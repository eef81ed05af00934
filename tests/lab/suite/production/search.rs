//! The [search under Pacemaker](lab::production::search), and fixed rounds for known worst cases.
//!
//! Without `FULL`, this is a short sample of the fixed rounds. `FROM` and `SEEDS` select the random
//! rounds of each cluster. `FENCED` has a cluster and rounds to repeat, and `FENCED_ROUNDS` says how
//! often. It can also be `sweep`. Debian's corosync is only measured.

mod sweep;

use std::{
    cmp::Ordering,
    env,
    time::{Duration, Instant},
};

use lab::{
    Flavour,
    production::{
        Fencing, Setup, Topology, Tuning,
        search::{
            Breach, ClusterKind, FaultCost, FencingSearch, Overlap, PlacedRound,
            series::{PlayedRound, RoundSeries, assert_kept, log, parse, play},
        },
    },
    rounds::{DISKS, setting},
    sandbox::{Outcome, Test},
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    match env::var("FENCED").as_deref() {
        Ok("sweep") => sweep::tests(),
        Ok(_) => system_tests![[MACHINES, DISKS] the_given_rounds_break_no_promise],
        Err(_) if env::var_os("FULL").is_none() => sample(),
        Err(_) => [sweep::tests(), searches(), aimed(), sample()].concat(),
    }
}

fn sample() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] a_new_cluster_rides_out_short_faults,
        [MACHINES, DISKS] a_node_that_returns_while_it_is_being_fenced_harms_no_other,
        [MACHINES, DISKS] a_controller_that_returns_leaves_the_others_promotable,
        [MACHINES, DISKS] diskless_sbd_survives_a_sample_of_rounds,
        [MACHINES, DISKS] power_fencing_survives_a_sample_of_rounds,
    ]
}

fn searches() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] random_faults_under_diskless_sbd_break_no_promise,
        [MACHINES, DISKS] random_faults_under_sbd_with_a_disk_break_no_promise,
        [MACHINES, DISKS] random_faults_under_power_fencing_break_no_promise,
        [MACHINES, DISKS] random_faults_of_migrated_clusters_break_no_promise,
        [MACHINES, DISKS] random_faults_of_four_nodes_break_no_promise,
    ]
}

fn aimed() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] a_qdevice_allows_no_second_writer_when_ports_fail_in_turn,
        [MACHINES, DISKS] an_arbiter_allows_no_second_writer_when_ports_fail_in_turn,
        [MACHINES, DISKS] a_common_pause_costs_no_node_under_diskless_sbd,
        [MACHINES, DISKS] a_common_pause_costs_no_node_under_sbd_with_a_disk,
        [MACHINES, DISKS] a_common_pause_costs_no_node_under_power_fencing,
        [MACHINES, DISKS] a_stalled_daemon_that_stays_cut_off_is_reset_in_time,
        [MACHINES, DISKS] a_daemon_that_stalls_after_a_cut_is_reset_in_time,
        [MACHINES, DISKS] a_frozen_machine_that_stays_cut_off_is_reset_in_time,
        [MACHINES, DISKS] a_pacemaker_that_is_killed_and_restarted_gives_no_second_writer,
        [MACHINES, DISKS] a_controller_that_is_respawned_at_once_costs_no_node,
        [MACHINES, DISKS] a_controller_that_is_respawned_late_resets_its_node,
        [MACHINES, DISKS] a_fencing_request_that_has_lost_its_fencer_delays_no_recovery,
        [MACHINES, DISKS] a_scheduler_that_crashes_on_the_configuration_resets_no_node,
        [MACHINES, DISKS] a_controller_that_dies_after_a_lease_gap_harms_no_other,
        [MACHINES, DISKS] without_fencing_a_restart_after_a_crash_gives_no_second_writer,
        [MACHINES, DISKS] the_judge_notices_a_broken_fence_agent,
    ]
}

fn a_new_cluster_rides_out_short_faults() {
    let rounds = [
        "db:2 stall:2:3:0",
        "db:2 freeze:2:3:0",
        "db:2 cut:2:4:0",
        "db:2 switch:2:4:0",
        "db:1 cut:1:2:0 cut:1:2:3 cut:1:2:6",
    ];
    let series = play("sbd three", &rounds);
    for PlayedRound { round, outcome, .. } in &series.played {
        assert_eq!(outcome.cost(&round.faults), FaultCost::Nothing, "{round}");
    }
}

fn a_node_that_returns_while_it_is_being_fenced_harms_no_other() {
    let rounds = ["db:2 cut:2:9:0", "db:2 stall:2:8:0", "db:2 kill:2:2:0"];
    assert_kept(&[play("migrated sbd three", &rounds)]);
}

fn a_controller_that_returns_leaves_the_others_promotable() {
    assert_kept(&[play("migrated power three", &["db:1 stall:1:9:0"])]);
}

/// The samples stay seconds away from any timeout that could fail them on a busy host.
fn diskless_sbd_survives_a_sample_of_rounds() {
    let pause = "db:1 freeze:1:8.5:0 freeze:2:9.5:0 freeze:3:9.5:0";
    assert_kept(&[play("sbd three", &[pause])]);
}

fn power_fencing_survives_a_sample_of_rounds() {
    assert_kept(&[play("power three", &["db:2 disk:2:6:0 mute:2:16:1"])]);
}

fn random_faults_under_diskless_sbd_break_no_promise() {
    assert_kept(&["sbd three", "sbd five", "sbd arbiter", "sbd qdevice"].map(search));
}

fn random_faults_under_sbd_with_a_disk_break_no_promise() {
    assert_kept(&["sbd-disk two", "sbd-disk three"].map(search));
}

fn random_faults_under_power_fencing_break_no_promise() {
    assert_kept(&["power two", "power arbiter", "power three", "power five"].map(search));
}

fn random_faults_of_migrated_clusters_break_no_promise() {
    assert_kept(&["migrated sbd three", "migrated sbd-disk two"].map(search));
}

fn random_faults_of_four_nodes_break_no_promise() {
    assert_kept(&["sbd four arbiter", "power four qdevice"].map(search));
}

/// corosync-qnetd gives node 1 a turn. Under diskless sbd, it must not take that.
fn a_qdevice_allows_no_second_writer_when_ports_fail_in_turn() {
    let round = "db:1 cut:1:12:0 cut:2:12:11.9 cut:1:40:23.8";
    let all = ["sbd qdevice", "sbd-disk qdevice", "power qdevice"].map(|it| play(it, &[round]));
    assert_kept(&all);
    for PlayedRound { outcome, .. } in all.iter().flat_map(|series| &series.played) {
        assert!(outcome.overlap.is_none(), "{outcome}");
    }
}

/// If node 1 got a turn, that would end its sbd's countdown, but not the wait of node 2.
fn an_arbiter_allows_no_second_writer_when_ports_fail_in_turn() {
    let series = play(
        "sbd arbiter",
        &["db:1 cut:1:12:0 cut:2:12:11.9 cut:1:40:23.8"],
    );
    let outcome = &series.played[0].outcome;
    assert!(
        outcome.overlap.is_none() && outcome.lost.contains(&1),
        "{outcome}"
    );
    assert_kept(&[series]);
}

fn a_common_pause_costs_no_node_under_diskless_sbd() {
    assert_kept(&[
        play("sbd three", &PAUSES_OF_THREE),
        play("sbd arbiter", &PAUSES_OF_TWO),
    ]);
}

fn a_common_pause_costs_no_node_under_sbd_with_a_disk() {
    assert_kept(&[
        play("sbd-disk three", &PAUSES_OF_THREE),
        play("sbd-disk two", &PAUSES_OF_TWO),
    ]);
}

fn a_common_pause_costs_no_node_under_power_fencing() {
    assert_kept(&[
        play("power three", &PAUSES_OF_THREE),
        play("power two", &PAUSES_OF_TWO),
    ]);
}

fn a_stalled_daemon_that_stays_cut_off_is_reset_in_time() {
    pause_and_cut("stall");
}

/// Its lease expires during the stall.
fn a_daemon_that_stalls_after_a_cut_is_reset_in_time() {
    let rounds = [
        "db:1 cut:1:30:0 stall:1:5:6.3",
        "db:2 cut:2:30:0 stall:2:6.8:4",
    ];
    assert_kept(&[play("migrated sbd three", &rounds)]);
}

fn a_frozen_machine_that_stays_cut_off_is_reset_in_time() {
    pause_and_cut("freeze");
}

/// The others count from the start of the pause, but the node waits for them after its end. If the
/// cut begins late, it even finds packets from them when it resumes.
fn pause_and_cut(kind: &str) {
    let mut series = RoundSeries::new(parse("migrated sbd three"));
    for (seconds, node) in [(3.5, 1), (6.0, 2), (7.0, 1), (7.5, 2), (8.25, 1)] {
        for cut in [0.0, seconds - 0.5] {
            let round = format!("db:{node} {kind}:{node}:{seconds}:0 cut:{node}:22:{cut}");
            series.run(parse(&round));
        }
    }
    series.finish();
    let margins = series.played.iter().filter_map(|it| it.outcome.margin);
    let least = margins.min().expect("the resource has moved");
    log(&format!("{kind} and cut: the least margin is {least:.1?}"));
    assert_kept(&[series]);
}

fn a_pacemaker_that_is_killed_and_restarted_gives_no_second_writer() {
    let rounds = [
        "db:2 app-crash:2:1:0",
        "db:2 app-crash:2:3:0",
        "db:1 app-crash:1:2:0",
    ];
    assert_kept(&[play("migrated sbd three", &rounds)]);
}

fn a_controller_that_is_respawned_at_once_costs_no_node() {
    let rounds = ["db:2 controld:2:0:0", "db:1 controld:1:0:0"];
    let series = play("sbd three", &rounds);
    for PlayedRound { outcome, .. } in &series.played {
        assert!(
            outcome.lost.is_empty() && outcome.overlap.is_none(),
            "{outcome}"
        );
    }
    assert_kept(&[series]);
}

/// The others wait for a reset that sbd has called off. `fence-reaction=panic` then resets the node,
/// in a race with the start elsewhere.
fn a_controller_that_is_respawned_late_resets_its_node() {
    let rounds = ["db:2 controld:2:8:0", "db:1 controld:1:20:0"];
    let series = play("sbd three", &rounds);
    for PlayedRound { round, outcome, .. } in &series.played {
        assert_eq!(outcome.lost, [round.writer].into(), "{round}: {outcome}");
        // After this time, the test itself switches the node off.
        let is_ended_by_node = |it: Overlap| it.length < Overlap::LENGTH_MAX;
        assert!(outcome.overlap.is_none_or(is_ended_by_node), "{outcome}");
    }
    assert_kept(&[series]);
}

/// The DC's fencer dies while it waits for a reset. The third node keeps that request in its history.
fn a_fencing_request_that_has_lost_its_fencer_delays_no_recovery() {
    let round = "db:3 execd:3:6:0 fenced:1:0:2.9";
    assert_kept(&[play("migrated sbd three", &[round])]);
}

/// Pacemaker 2.1.3 to 2.1.7 crash on a utilization that is no number. Each new DC gets the same input.
fn a_scheduler_that_crashes_on_the_configuration_resets_no_node() -> Outcome {
    let mut kind: ClusterKind = parse("sbd three");
    kind.flavour = Flavour::under_test();
    let mut testbed = FencingSearch::start(kind.setup()).testbed;
    let set_value = |value| {
        format!(
            "crm_resource --resource dependent --utilization --set-parameter cpu --parameter-value {value}"
        )
    };
    // An election waits in vain for the vote of a controller that was respawned after it began. By
    // default that lasts 20 s, and sbd can reset a node meanwhile, as with corosync.
    let balance = "crm_attribute --name election-timeout --update 2s && \
                   crm_attribute --name placement-strategy --update balanced";
    testbed
        .machines
        .run(1, &format!("{balance} && {}", set_value("many")));
    let end = Instant::now() + Duration::from_secs(60);
    let result = testbed.wait("a minute has passed", |_| Instant::now() >= end);
    result.unwrap_or_else(|violation| panic!("{violation}"));

    // A CIB can refuse a change during an election.
    let result = testbed
        .await_condition(1, &set_value("0"))
        .and_then(|()| testbed.await_health())
        .and_then(|()| testbed.outlast_watchdog());
    result.unwrap_or_else(|violation| panic!("{violation}"));
    let count = "journalctl --unit pacemaker | grep 'schedulerd.* terminated with signal' | wc -l";
    let crashes = testbed.machines.run_on(&testbed.nodes, count);
    log(&format!(
        "{kind}: the schedulers have crashed {crashes:?} times"
    ));
    if crashes.iter().all(|count| count == "0") {
        return Outcome::Skipped("this Pacemaker does not crash on that value".to_owned());
    }
    Outcome::Holds
}

/// Stalls of these lengths usually end between the expiry of the lease and the eviction. A
/// controller that heard of the gap would need about a second to correct its "no quorum".
fn a_controller_that_dies_after_a_lease_gap_harms_no_other() {
    // sbd's longer timeout would hide the harm.
    let setup = Setup {
        tuning: Tuning::Defaults,
        ..parse::<ClusterKind>("sbd three").setup()
    };
    let mut search = FencingSearch::start(setup);
    let stalls = [7.98, 7.92, 7.96].into_iter().cycle();
    for (stall, delay) in stalls.zip([0.1, 0.7, 0.85, 1.05, 1.2, 1.4]) {
        let round = parse(&format!(
            "db:1 stall:1:{stall}:0 power:1:0:{}",
            stall + delay
        ));
        let outcome = search.run(&round);
        assert_eq!(
            outcome.breaches(setup, &round.faults),
            [],
            "{round}: {outcome}"
        );
    }
}

/// If the others heard of the crash at once, they would promote the resource before the node is back.
fn without_fencing_a_restart_after_a_crash_gives_no_second_writer() {
    let mut search = FencingSearch::start(Setup {
        flavour: Flavour::under_test(),
        // Nothing is promised after an eviction, and a busy host can need 7 s for the restart.
        totem: "token: 10000",
        ..Setup::new(Fencing::Power, Topology::ThreeNodes)
    });
    let disable = "crm_attribute --name stonith-enabled --update false";
    let result = search.testbed.operate(1, disable);
    result.unwrap_or_else(|violation| panic!("{violation}"));
    for round in ["db:2 kill:2:2:0", "db:1 kill:1:2:0"].repeat(5) {
        let round: PlacedRound = parse(round);
        let outcome = search.run(&round);
        let cost = outcome.cost(&round.faults);
        assert!(cost <= FaultCost::Resource, "{round}: {outcome}");
    }
}

fn the_judge_notices_a_broken_fence_agent() {
    let setup = parse::<ClusterKind>("power three").setup();
    let mut search = FencingSearch::start(setup);
    let wrong_outlet = "if mkdir /shared/once; then target=$(uname -n); fi";
    for (defect, round, breach) in [
        ("exit 0", "db:2 cut:2:20:0", Breach::TwoWriters),
        (wrong_outlet, "db:2 power:2:1:0", Breach::HealthyNodeLost),
        ("exit 1", "db:2 power:2:1:0", Breach::NoRecovery),
    ] {
        let edit =
            format!("sed '/reboot)/a {defect}' /shared/fence_switch >/usr/sbin/fence_switch");
        search.testbed.machines.run_on(&search.testbed.nodes, &edit);
        let round = parse(round);
        let outcome = search.run(&round);
        println!("{defect}: {outcome}");
        assert_eq!(outcome.breaches(setup, &round.faults), [breach]);
    }
}

/// The text is `CLUSTER [ROUND[; ROUND ...]]`. Without rounds, they are drawn.
fn the_given_rounds_break_no_promise() {
    let text = env::var("FENCED").expect("it is set");
    let Some(start) = text.find("db:") else {
        return assert_kept(&[search(&text)]);
    };
    let (cluster, rounds) = text.split_at(start);
    let repetitions = 0..setting("FENCED_ROUNDS").unwrap_or(1);
    let rounds: Vec<&str> = repetitions.flat_map(|_| rounds.split(';')).collect();
    assert_kept(&[play(cluster, &rounds)]);
}

fn search(cluster: &str) -> RoundSeries {
    let mut series = RoundSeries::new(parse(cluster));
    series.search();
    if series.kind.flavour == Flavour::Ours {
        compare_with_corosync(&series);
    }
    series
}

/// A worse outcome fails no test, because near a timeout the same round can end either way.
fn compare_with_corosync(ours: &RoundSeries) {
    let mut theirs = RoundSeries::new(ours.kind.on_corosync());
    for played in &ours.played {
        if played.outcome.lost.is_empty() && played.breaches.is_empty() {
            continue;
        }
        let word = match played
            .outcome
            .compare_harm(&theirs.run(played.round.clone()))
        {
            Ordering::Less => "better than",
            Ordering::Equal => "the same as",
            Ordering::Greater => "WORSE than",
        };
        log(&format!(
            "    {word} corosync: {} {}",
            ours.kind, played.round
        ));
    }
    theirs.finish();
}

/// Longer than the failure detection takes. In the second round, the first nodes have quorum.
const PAUSES_OF_THREE: [&str; 3] = [
    "db:1 freeze:1:9:0 freeze:2:10:0 freeze:3:11:0",
    "db:3 freeze:1:9:0 freeze:2:9:0 freeze:3:12:0",
    "db:2 freeze:1:12:0 freeze:2:9:0 freeze:3:12:0",
];
const PAUSES_OF_TWO: [&str; 2] = [
    "db:2 freeze:1:9:0 freeze:2:12:0",
    "db:1 freeze:1:12:0 freeze:2:9:0",
];
