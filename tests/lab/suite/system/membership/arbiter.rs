//! Two nodes with `corosync-arbiter`, as clients of libquorum and administrators see them.
use corosync_client::admin::Remedy;
use lab::{
    Cluster, Echo, Flavour, HANG, Network, Spec,
    arbiter::{Arbiter, Failover, Fault, PORT, Pair, Tiebreaker, ctl},
    assert_stable, eventually, median,
    sandbox::{self, Outcome, program, run},
    system_tests,
    trials::Summary,
};
use std::{
    env, fs,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, SystemTime},
};

use crate::{
    remedies::follow,
    system::{
        monitoring::{
            doctor::wait_finding,
            history::{wait_incident, wait_metric},
        },
        operations::nodes::run_script,
    },
};
use serde_json::Value;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libquorum, Qdevice};
    system_tests![
        [Libquorum] either_node_outlives_a_killed_daemon_without_a_gap,
        [Libquorum] either_node_outlives_a_power_loss_without_a_gap,
        [Libquorum] a_deaf_node_does_not_take_the_vote_from_the_other,
        [Libquorum] a_member_without_a_path_to_the_arbiter_has_quorum_with_its_half,
        [Libquorum] the_preferred_node_wins_a_cut_and_by_default_the_lowest,
        [Libquorum] a_lost_arbiter_is_a_warning_and_can_be_replaced_and_removed,
        [Libquorum] a_new_cluster_key_neither_disables_the_arbiter_nor_depends_on_its_secret,
        [Libquorum] a_node_without_the_secret_is_named_and_gets_it_from_a_member,
        [Libquorum] an_arbiter_that_has_lost_its_key_is_replaced_at_the_same_address,
        [Libquorum] a_copy_of_the_cluster_under_another_name_gets_no_vote,
        [Libquorum] two_of_three_arbiters_give_the_vote_and_one_does_not,
        [Libquorum] an_arbiter_replaces_two_node_and_not_corosync_qdevice,
        [Libquorum, Qdevice, DebianCorosync] failover_is_measured_beside_corosync_qdevice,
    ]
}

fn either_node_outlives_a_killed_daemon_without_a_gap() {
    outlive(Fault::Kill);
}

fn either_node_outlives_a_power_loss_without_a_gap() {
    outlive(Fault::PowerLoss);
}

fn a_deaf_node_does_not_take_the_vote_from_the_other() {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::with(Tiebreaker::Arbiter);
        let mut failovers = vec![pair.fail_over(Fault::Deaf, 2)];
        println!("{failovers:?}");
        failovers.retain(|failover| failover.has_gap);
        (failovers, pair.cluster.longest_pause())
    });
}

fn a_member_without_a_path_to_the_arbiter_has_quorum_with_its_half() {
    // The fifth machine is the arbiter's.
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Ours,
        nodes: 5,
        ..Spec::with_quorum()
    });
    for number in 1..=4 {
        cluster.node(number).edit_config(|text| {
            text.split("\n[[nodelist.node]]\nnodeid = 5")
                .take(1)
                .collect()
        });
        cluster.start_node(number);
    }
    let mut watches = [1, 2].map(|number| cluster.watch(number, 1, false));
    watches[0].wait_quorum(0, true, &[1, 2, 3, 4]);
    let network = cluster.network();
    let arbiter = Arbiter::start_in(
        &cluster,
        network.node(5),
        (Network::address(5), PORT).into(),
    );
    arbiter.add_to(&cluster, &[]);
    assert!(eventually(HANG, || (watches[0].info().total == 5).then_some(())).is_some());
    network.cut(&[2], &[5]);
    let is_reported = || ctl(&cluster, 2, &["arbiter", "list"]).contains("does not answer");
    assert!(eventually(HANG, || is_reported().then_some(())).is_some());
    let marks = watches.each_mut().map(lab::Watch::mark);
    network.cut(&[1, 2, 5], &[3, 4]);
    for (watch, mark) in watches.iter_mut().zip(marks) {
        watch.wait_quorum(mark, true, &[1, 2]);
    }
    assert!(is_reported());
}

fn outlive(fault: Fault) {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::with(Tiebreaker::Arbiter);
        let mut failovers = vec![pair.fail_over(fault, 1)];
        pair.recover();
        failovers.push(pair.fail_over(fault, 2));
        println!("{failovers:?}");
        failovers.retain(|failover| failover.has_gap);
        (failovers, pair.cluster.longest_pause())
    });
}

fn the_preferred_node_wins_a_cut_and_by_default_the_lowest() {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::with(Tiebreaker::Arbiter);
        let mut failovers = vec![pair.fail_over(Fault::Cut, 1)];
        wait_list(&pair, 2, &["taken"]);
        let doctor = pair
            .cluster
            .run_on(2, program("corosyncctl"), ["doctor"])
            .stdout;
        let doctor = String::from_utf8_lossy(&doctor);
        assert!(
            doctor.contains("no quorum") && !doctor.contains("quorum force"),
            "{doctor}"
        );
        assert!(!doctor.contains("qdevice"), "{doctor}");
        pair.recover();
        let address = pair.arbiter.as_ref().expect("an arbiter").address();
        let next = Arbiter::start(&pair.cluster, PORT);
        next.add_to(&pair.cluster, &["--replace", &address, "--prefer", "node2"]);
        wait_log(&next, "nodes=[1, 2]");
        // The sum of the votes does not tell the new arbiter from the old one.
        (1..=2).for_each(|number| wait_list(&pair, number, &["votes"]));
        pair.wait_votes(3);
        failovers.push(pair.fail_over(Fault::Cut, 2));
        wait_log(&next, "nodes=[2]");
        println!("{failovers:?}");
        failovers.retain(|failover| failover.has_gap);
        (failovers, pair.cluster.longest_pause())
    });
}

fn a_lost_arbiter_is_a_warning_and_can_be_replaced_and_removed() {
    assert_stable(Duration::ZERO, || {
        let mut pair = Pair::with(Tiebreaker::Arbiter);
        let mut first = pair.arbiter.take().expect("an arbiter");
        let (mark, address) = (pair.watch(1).mark(), first.address());
        let second_service = first.command("serve").output().expect("run it");
        assert!(String::from_utf8_lossy(&second_service.stderr).contains("already serves"));

        let killed = SystemTime::now();
        first.kill();
        pair.wait_votes(2);
        let finding = wait_finding(&pair.cluster, "arbiter_lost", 2).to_string();
        assert!(
            finding.contains(&address) && finding.contains("warning"),
            "{finding}"
        );
        wait_incident(&pair.cluster, killed, &["the arbiter", &address]);
        for (name, value) in [("up", 0), ("node_current", 1)] {
            let line = format!("corosync_arbiter_{name}{{address=\"{address}\"}} {value}");
            wait_metric(&pair.cluster, 1, &line);
        }
        for command in [
            &["status"][..],
            &["doctor"],
            &["quorum", "explain"],
            &["top", "--once"],
            &["history"],
        ] {
            let text = pair
                .cluster
                .run_on(1, program("corosyncctl"), command)
                .stdout;
            let text = String::from_utf8_lossy(&text);
            assert!(
                text.contains(&address) && !text.contains("qdevice") && !text.contains("qnetd"),
                "{text}"
            );
        }
        first.restart(pair.cluster.network().node(3));
        pair.wait_votes(3);

        first.kill();
        wait_list(&pair, 1, &["silent"]);
        let again = ctl(&pair.cluster, 1, &["arbiter", "add", &address, "--json"]);
        assert!(again.contains(r#""outcome": "unchanged""#), "{again}");
        let second = Arbiter::start(&pair.cluster, PORT);
        second.add_to(&pair.cluster, &["--replace", &address]);
        wait_list(&pair, 2, &["votes"]);
        pair.wait_votes(3);
        let history: Value =
            serde_json::from_str(&ctl(&pair.cluster, 1, &["history", "--json"])).expect("JSON");
        let mut incidents = history["incidents"].as_array().expect("a list").iter();
        assert!(
            !incidents
                .any(|it| it["text"].to_string().contains(&address) && it["end_ms"].is_null()),
            "{history:#}"
        );
        let listed = run(&mut second.command("list"));
        let key = listed.split(' ').next().expect("a word");
        assert!(
            listed.ends_with("  test\n")
                && ctl(&pair.cluster, 2, &["arbiter", "list"]).contains(key)
        );

        ctl(&pair.cluster, 2, &["arbiter", "remove", &second.address()]);
        assert!(eventually(HANG, || (pair.watch(1).info().expected == 2).then_some(())).is_some());
        assert!(!ctl(&pair.cluster, 1, &["config", "show"]).contains("device"));
        run(second.command("leave").arg("test"));
        wait_log(&second, "no longer serving");
        (
            Vec::from_iter(pair.has_gap(1, mark).then_some("a gap")),
            pair.cluster.longest_pause(),
        )
    });
}

pub(crate) fn an_arbiter_that_has_lost_its_key_is_replaced_at_the_same_address() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let arbiter = pair.arbiter.take().expect("an arbiter");
    run(arbiter.command("leave").arg("test"));
    let again = run(arbiter.command("leave").arg("test"));
    assert!(again.contains("Nothing has changed"), "{again}");
    pair.wait_votes(2);
    let address = arbiter.address();
    wait_list(&pair, 1, &["silent"]);
    wait_log(&arbiter, "arbiter add ADDRESS --replace ADDRESS");
    let add = ["arbiter", "add", &address];
    let output = pair.cluster.run_on(1, program("corosyncctl"), add);
    let said = String::from_utf8_lossy(&output.stderr);
    follow(
        Flavour::Ours,
        &said,
        &Remedy::ReplaceArbiter { address },
        |options| {
            arbiter.add_to(&pair.cluster, &Vec::from_iter(options.split(' ')));
        },
    );
    wait_list(&pair, 2, &["votes"]);
    pair.wait_votes(3);

    run(arbiter.command("leave").arg("test"));
    (1..=2).for_each(|number| wait_list(&pair, number, &["silent"]));
    let doctor = pair.cluster.run_on(1, program("corosyncctl"), ["doctor"]);
    let said = String::from_utf8_lossy(&doctor.stdout);
    let address = arbiter.address();
    let add = format!("corosyncctl arbiter add {address} ");
    let remedy = Remedy::ReinviteArbiter { address };
    follow(Flavour::Ours, &said, &remedy, |command| {
        let options = command.strip_prefix(&add).expect("what `add_to` runs");
        arbiter.add_to(&pair.cluster, &Vec::from_iter(options.split(' ')));
    });
    wait_list(&pair, 2, &["votes"]);
    pair.wait_votes(3);
}

/// The file with the secret of the only arbiter.
fn secret_file(pair: &Pair, number: u8) -> PathBuf {
    let list = ctl(&pair.cluster, 1, &["arbiter", "list", "--json"]);
    let list: Value = serde_json::from_str(&list).expect("JSON");
    let id = list["arbiters"][0]["key_id"].as_str().expect("an id");
    let directory = pair.cluster.node(number).directory();
    directory.join(format!("authkey.arbiter-{id}"))
}

fn a_new_cluster_key_neither_disables_the_arbiter_nor_depends_on_its_secret() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let files = [1, 2].map(|number| secret_file(&pair, number));
    let secrets = || files.each_ref().map(|it| fs::read(it).expect("a secret"));
    let before = secrets();
    assert_eq!(before[0], before[1]);
    assert_eq!(files[1].metadata().expect("a file").mode() & 0o777, 0o400);

    // "The cluster key has leaked" in the guide.
    (1..=2).for_each(|number| pair.cluster.node(number).set_key(&[0x5a; 128]));
    ctl(&pair.cluster, 1, &["reload"]);
    ctl(&pair.cluster, 2, &["key", "rotate"]);
    assert_eq!(secrets(), before);
    // Node 2 reads the secret from its own disk now.
    pair.fail_over(Fault::BootAlone, 2);
    // Both nodes were current, so node 1 has granted no lock that node 2 does not know of.
    run_script(&pair.cluster, 2, "timeout 60 corosyncctl lock job -- true");
}

fn a_node_without_the_secret_is_named_and_gets_it_from_a_member() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let file = secret_file(&pair, 2);
    let secret = fs::read(&file).expect("a secret");
    for number in [1, 2] {
        pair.cluster.node_mut(number).kill();
    }
    fs::remove_file(&file).expect("remove a file");
    pair.cluster.start_node(2);
    pair.cluster
        .node(2)
        .wait_log("lacks the secret of the arbiter");
    let doctor = pair.cluster.run_on(2, program("corosyncctl"), ["doctor"]);
    let doctor = String::from_utf8_lossy(&doctor.stdout);
    assert!(doctor.contains("the secret of the arbiter"), "{doctor}");

    pair.cluster.start_node(1);
    wait_list(&pair, 2, &["votes"]);
    assert_eq!(fs::read(&file).expect("it is back"), secret);

    fs::remove_file(&file).expect("remove a file");
    ctl(&pair.cluster, 2, &["reload"]);
    assert_eq!(eventually(HANG, || fs::read(&file).ok()), Some(secret));
}

fn a_copy_of_the_cluster_under_another_name_gets_no_vote() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    for number in [1, 2] {
        pair.cluster.node_mut(number).kill();
    }
    let rename = |text: &str| text.replace("cluster_name = \"test\"", "cluster_name = \"copy\"");
    pair.cluster.node(1).edit_config(|text| rename(&text));
    pair.cluster.start_node(1);
    pair.cluster
        .node(1)
        .wait_log("lacks the secret of the arbiter");
    pair.cluster
        .node(1)
        .wait_log("made for a cluster with another name");

    // With the copy's grant, the arbiter would refuse the real survivor.
    pair.cluster.start_node(2);
    pair.cluster.node_mut(2).wait_ready();
    wait_list(&pair, 2, &["votes"]);
}

fn two_of_three_arbiters_give_the_vote_and_one_does_not() {
    let mut pair = Pair::start("");
    let mut arbiters = [5501, 5502, 5503].map(|port| Arbiter::start(&pair.cluster, port));
    for arbiter in &arbiters {
        arbiter.add_to(&pair.cluster, &[]);
        pair.cluster.wait_ring(&[1, 2]);
    }
    wait_list(&pair, 2, &["votes"; 3]);
    pair.wait_votes(3);
    arbiters[0].kill();
    assert!(
        wait_finding(&pair.cluster, "arbiter_lost", 2)
            .to_string()
            .contains(":5501")
    );
    pair.fail_over(Fault::Kill, 2);

    let mark = pair.watch(2).mark();
    arbiters[1].kill();
    pair.watch(2).wait_quorum(mark, false, &[2]);
    let mark = pair.watch(2).mark();
    arbiters[0].restart(pair.cluster.network().outside());
    pair.watch(2).wait_quorum(mark, true, &[2]);
}

fn an_arbiter_replaces_two_node_and_not_corosync_qdevice() {
    let mut pair = Pair::start("two_node = true\n");
    Arbiter::start(&pair.cluster, PORT).add_to(&pair.cluster, &[]);
    assert!(!ctl(&pair.cluster, 2, &["config", "show"]).contains("two_node"));
    pair.wait_votes(2);
    assert!(
        ctl(&pair.cluster, 1, &["arbiter", "remove", "192.0.2.1"]).contains("has no arbiter at")
    );

    let pair = Pair::start("[quorum.device]\nmodel = \"net\"\nvotes = 1\n");
    assert!(refusal(&pair, &["arbiter", "add", "192.0.2.1"]).contains("uses corosync-qdevice"));
}

/// Prints a table. `ARBITER_TRIALS` is the number of failovers with the arbiter; each other row has
/// a sixth of that.
fn failover_is_measured_beside_corosync_qdevice() -> Outcome {
    let Some(trials) = env::var("ARBITER_TRIALS")
        .ok()
        .and_then(|text| text.parse::<usize>().ok())
    else {
        return Outcome::Skipped("`tests/run differential` runs it".to_owned());
    };
    let rows = [
        ("arbiter", Tiebreaker::Arbiter, trials),
        (
            "arbiter, 200 ms and 10 % loss each way",
            Tiebreaker::DistantArbiter,
            trials / 6,
        ),
        (
            "arbiter, 200 ms to sync its disk",
            Tiebreaker::SlowArbiter,
            trials / 6,
        ),
        ("corosync-qdevice", Tiebreaker::Qdevice, trials / 6),
        (
            "corosync-qdevice, corosync.conf",
            Tiebreaker::QdeviceConf(Flavour::Ours, ""),
            trials / 6,
        ),
        (
            "corosync-qdevice, corosync.conf, timeout 5000",
            Tiebreaker::QdeviceConf(Flavour::Ours, "timeout: 5000\n"),
            trials / 6,
        ),
        (
            "Debian's corosync, corosync-qdevice",
            Tiebreaker::QdeviceConf(Flavour::Debian, ""),
            trials / 6,
        ),
    ];
    println!("Milliseconds from the fault to the survivor's quorate view: median (min to max)\n");
    println!(
        "| device | power loss | cut | kill -9 | boot alone | trials | gaps |\n|---|---|---|---|---|---|---|"
    );
    let mut gaps = 0;
    for (name, tiebreaker, trials) in rows {
        let results = measure(tiebreaker, trials.max(FAULTS.len()));
        let cells = FAULTS.map(|fault| {
            let times: Vec<_> = results
                .iter()
                .filter(|it| it.0 == fault)
                .map(|it| it.1.time)
                .collect();
            let Summary {
                min_ms,
                median_ms,
                max_ms,
                ..
            } = Summary::new(&times);
            format!("{median_ms:.0} ({min_ms:.0} to {max_ms:.0})")
        });
        let count = results.iter().filter(|it| it.1.has_gap).count();
        println!(
            "| {name} | {} | {} | {count} |",
            cells.join(" | "),
            results.len()
        );
        gaps += if tiebreaker == Tiebreaker::Arbiter {
            count
        } else {
            0
        };
    }
    let without = round_trip(&Pair::start("")).as_micros();
    let distant = round_trip(&Pair::with(Tiebreaker::DistantArbiter)).as_micros();
    println!(
        "\nMedian round trip of a message: {without} µs without an arbiter, {distant} µs with the distant one"
    );
    assert_eq!(gaps, 0, "the survivor has lost quorum");
    Outcome::Holds
}

/// The median time from sending a safe message until both nodes have confirmed it.
fn round_trip(pair: &Pair) -> Duration {
    let echo = Echo::join(&pair.cluster, 1);
    let times: Vec<_> = (0..1000).map(|_| echo.round_trip(64)).collect();
    median(&times)
}

const FAULTS: [Fault; 4] = [Fault::PowerLoss, Fault::Cut, Fault::Kill, Fault::BootAlone];

/// Each trial has a new cluster. They mostly wait, so several run at a time.
fn measure(tiebreaker: Tiebreaker, trials: usize) -> Vec<(Fault, Failover)> {
    let next = AtomicUsize::new(0);
    let trial = |number: usize| {
        let fault = FAULTS[number % FAULTS.len()];
        let survivor = if fault == Fault::Cut || (number / FAULTS.len()).is_multiple_of(2) {
            1
        } else {
            2
        };
        let mut pair = Pair::with(tiebreaker);
        // Not a wait: the faults must come at all phases of the periodic timers.
        thread::sleep(Duration::from_millis(fastrand::u64(1_000..9_000)));
        (fault, pair.fail_over(fault, survivor))
    };
    let work = || -> Vec<_> {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        numbers
            .take_while(|number| *number < trials)
            .map(trial)
            .collect()
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..10).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("each trial ends in a failover"))
            .collect()
    })
}

/// Waits until `arbiter list` on a node shows these states.
pub(super) fn wait_list(pair: &Pair, number: u8, states: &[&str]) {
    let mut list = Value::Null;
    let is_shown = eventually(HANG, || {
        list = serde_json::from_str(&ctl(&pair.cluster, number, &["arbiter", "list", "--json"]))
            .ok()?;
        list["arbiters"]
            .as_array()?
            .iter()
            .filter_map(|it| it["status"].as_str())
            .eq(states.iter().copied())
            .then_some(())
    });
    assert!(is_shown.is_some(), "not {states:?}: {list:#}");
}

pub(super) fn wait_log(arbiter: &Arbiter, text: &str) {
    let is_logged = eventually(HANG, || arbiter.log().contains(text).then_some(()));
    assert!(is_logged.is_some(), "no {text:?}:\n{}", arbiter.log());
}

/// The message of a command that must change nothing.
fn refusal(pair: &Pair, arguments: &[&str]) -> String {
    let output = pair.cluster.run_on(1, program("corosyncctl"), arguments);
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(8), &[][..]),
        "{output:?}"
    );
    String::from_utf8_lossy(&output.stderr).into_owned()
}
