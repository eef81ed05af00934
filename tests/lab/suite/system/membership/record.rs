//! The arbiter's record of the current nodes, as administrators meet it, and hung disks beside it.

use std::{fs, path::PathBuf, time::Duration};

use corosync_client::admin::Remedy;
use lab::{
    Cluster, Flavour, HANG, Network, NodeNumber, Spec, StateFault, Watched,
    arbiter::{Arbiter, Fault, PORT, Pair, Tiebreaker},
    eventually,
    sandbox::{self, program, run},
    system_tests,
};

use crate::{
    remedies::follow,
    system::{monitoring::history::wait_metric, operations::nodes::follow_on},
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libquorum;
    system_tests![
        [Libquorum] an_outdated_node_says_whom_it_waits_for_and_force_takes_the_record,
        [Libquorum] a_survivor_waits_for_the_disk_of_the_arbiter_without_a_gap,
        [Libquorum] an_arbiter_that_cannot_store_is_reported_before_the_failover,
        [Libquorum] a_damaged_record_is_reported_and_restored,
        [Libquorum] a_hung_state_directory_gives_a_pair_no_second_side_with_quorum,
        [Libquorum] a_hung_state_directory_gives_four_nodes_no_second_side_with_quorum,
    ]
}

fn an_outdated_node_says_whom_it_waits_for_and_force_takes_the_record() {
    let began = utc_now();
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    pair.fail_over(Fault::Kill, 1);
    let failed_over = utc_now();
    pair.cluster.node_mut(1).kill();
    // The time must also outlast a run in which the node has had no quorum.
    pair.cluster.start_node(2);
    let status = wait_said(
        &pair.cluster,
        2,
        "corosyncctl",
        "status",
        &["waits for node 1"],
    );
    let status = Vec::from_iter(status.split_whitespace()).join(" ");
    let (_, since) = status.split_once("made changes since ").expect("a time");
    let since = &since[..began.len()];
    assert!(
        (&*began..=&*failed_over).contains(&since),
        "{began}: {since}"
    );
    let lacks = format!("since {since} that this node lacks; forced quorum gives them up");
    pair.cluster.node(2).wait_log(&lacks);
    pair.cluster.node_mut(2).kill();
    pair.cluster.start_node(2);
    let said = [
        ("corosyncctl", "status"),
        ("corosyncctl", "doctor"),
        ("corosyncctl", "history"),
        ("corosync-quorumtool", "-s"),
    ]
    .map(|(tool, command)| {
        wait_said(
            &pair.cluster,
            2,
            tool,
            command,
            &["waits for node 1", &lacks, "corosyncctl quorum force"],
        )
    });
    let mut watch = pair.cluster.watch(2, 1, false);
    assert!(!watch.info().quorate);
    follow_on(&pair.cluster, 2, &said[0], &Remedy::ForceQuorum);
    watch.wait_quorum(0, true, &[2]);

    let arbiter = pair.arbiter.as_ref().expect("an arbiter");
    let is_taken =
        || fs::read_to_string(record_file(arbiter)).is_ok_and(|it| it.contains("current=2 "));
    assert!(eventually(HANG, || is_taken().then_some(())).is_some());
    pair.cluster.node_mut(2).kill();
    pair.cluster.start_node(1);
    wait_said(
        &pair.cluster,
        1,
        "corosyncctl",
        "status",
        &["waits for node 2"],
    );
    assert!(!pair.cluster.watch(1, 1, false).info().quorate);
}

/// The present, as the daemon writes it. Such texts sort by their time.
fn utc_now() -> String {
    let now = run(std::process::Command::new("date").args(["-u", "+%F %T UTC"]));
    now.trim().to_owned()
}

fn a_survivor_waits_for_the_disk_of_the_arbiter_without_a_gap() {
    for survivor in [1, 2] {
        let failover = Pair::with(Tiebreaker::SlowArbiter).fail_over(Fault::Kill, survivor);
        assert!(failover.time >= Duration::from_millis(200), "{failover:?}");
        assert!(!failover.has_gap);
    }
}

pub(crate) fn an_arbiter_that_cannot_store_is_reported_before_the_failover() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let arbiter = pair.arbiter.take().expect("an arbiter");
    let file = record_file(&arbiter);
    // The arbiter runs as root here, so permissions would not stop it.
    let link = file.with_extension("link");
    std::os::unix::fs::symlink("/dev/full", &link).expect("make a link");
    fs::rename(link, &file).expect("replace the record");
    wait_said(
        &pair.cluster,
        1,
        "corosyncctl",
        "doctor",
        &["cannot store its record"],
    );
    wait_metric(&pair.cluster, 1, &record_fault(&arbiter));
    pair.wait_votes(2);
    assert!(
        arbiter.log().contains("No space left on device"),
        "{}",
        arbiter.log()
    );

    let mark = pair.watch(1).mark();
    pair.cluster.node_mut(2).kill();
    pair.watch(1).wait_quorum(mark, false, &[1]);
    let said = wait_said(
        &pair.cluster,
        1,
        "corosync-quorumtool",
        "-s",
        &["cannot store"],
    );
    follow(Flavour::Ours, &said, &Remedy::RepairArbiterDisk, |_| {
        fs::remove_file(&file).expect("remove the link");
    });
    pair.watch(1).wait_quorum(mark, true, &[1]);
}

fn a_damaged_record_is_reported_and_restored() {
    let mut pair = Pair::with(Tiebreaker::Arbiter);
    let mut arbiter = pair.arbiter.take().expect("an arbiter");
    let file = record_file(&arbiter);
    arbiter.kill();
    let text = fs::read_to_string(&file).expect("a record");
    fs::write(&file, text.replace("current=", "current=3,")).expect("write a file");
    assert!(run(&mut arbiter.command("list")).contains(".record: it is damaged"));
    // Without a grant to renew, the vote shows that the arbiter makes new ones.
    pair.wait_votes(2);
    arbiter.restart(pair.cluster.network().node(3));
    pair.wait_votes(3);
    assert!(
        arbiter.log().contains("the record is lost"),
        "{}",
        arbiter.log()
    );
    wait_said(
        &pair.cluster,
        1,
        "corosyncctl",
        "doctor",
        &["has lost its record"],
    );
    // The node that asks first sees the empty record, and may have filled it before the other asks.
    let fault = record_fault(&arbiter);
    let metrics = [1, 2].map(|number| pair.cluster.metrics(number)).concat();
    assert!(metrics.lines().any(|line| line == fault), "{metrics}");
    pair.fail_over(Fault::Kill, 2);
    assert!(!run(&mut arbiter.command("list")).contains("damaged"));
}

fn a_hung_state_directory_gives_a_pair_no_second_side_with_quorum() {
    cut_beside_a_hung_disk(&[1], &[2]);
}

fn a_hung_state_directory_gives_four_nodes_no_second_side_with_quorum() {
    cut_beside_a_hung_disk(&[1, 2], &[3, 4]);
}

/// The state directories of the `losers` hang, and the ring changes once, so that they stop waiting for
/// their disks. Then they are cut off.
fn cut_beside_a_hung_disk(winners: &[NodeNumber], losers: &[NodeNumber]) {
    let all = [winners, losers].concat();
    let ids = |nodes: &[NodeNumber]| Vec::from_iter(nodes.iter().copied().map(u32::from));
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Ours,
        nodes: all.len().try_into().expect("few nodes"),
        ..Spec::with_quorum()
    });
    for &number in &all {
        cluster.node_mut(number).put_state_on_tmpfs();
        cluster.start_node(number);
    }
    let mut watches = Vec::from_iter(losers.iter().map(|it| cluster.watch(*it, 1, false)));
    watches[0].wait_quorum(0, true, &ids(&all));
    let arbiter = Arbiter::start(&cluster, PORT);
    arbiter.add_to(&cluster, &[]);
    let wait_vote = |cluster: &Cluster| {
        let votes = format!("{}:{PORT} votes for this node", Network::outsider());
        for &number in &all {
            wait_said(cluster, number, "corosyncctl", "status", &[&votes]);
        }
    };
    wait_vote(&cluster);

    for &number in losers {
        cluster.node_mut(number).break_state(StateFault::Hanging);
    }
    cluster.node_mut(1).kill();
    cluster.start_node(1);
    cluster.wait_ring(&all);
    for &number in losers {
        cluster.node(number).wait_log("has not answered for");
    }
    wait_vote(&cluster);

    let mut winner = cluster.watch(1, 1, false);
    let mark = winner.mark();
    let marks = Vec::from_iter(watches.iter_mut().map(lab::Watch::mark));
    cluster.network().cut(winners, losers);
    let announced_at = winner.wait_quorum(mark, true, &ids(winners));
    for (watch, mark) in watches.iter_mut().zip(marks) {
        assert!(
            !watch.info().quorate,
            "both sides have quorum at {announced_at}"
        );
        let end = watch.mark();
        let is_loss = |event: &Watched| matches!(event, Watched::Quorum { quorate: false, .. });
        assert!(
            watch.history()[mark..end].iter().any(is_loss),
            "it has had quorum before"
        );
    }
}

pub(super) fn record_file(arbiter: &Arbiter) -> PathBuf {
    let listed = run(&mut arbiter.command("list"));
    let key = listed.split(' ').next().expect("a word");
    arbiter.directory().join(format!("{key}.record"))
}

fn record_fault(arbiter: &Arbiter) -> String {
    format!(
        "corosync_arbiter_record_fault{{address=\"{}\"}} 1",
        arbiter.address()
    )
}

/// Waits until the output of a tool on a node has all these words, however its lines are wrapped.
fn wait_said(
    cluster: &Cluster,
    number: NodeNumber,
    tool: &str,
    command: &str,
    words: &[&str],
) -> String {
    let mut text = String::new();
    let is_said = eventually(HANG, || {
        let output = cluster.run_on(number, program(tool), [command]).stdout;
        text = String::from_utf8_lossy(&output).into_owned();
        let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
        words.iter().all(|it| unwrapped.contains(it)).then_some(())
    });
    assert!(
        is_said.is_some(),
        "`{tool} {command}` lacks one of {words:?}:\n{text}"
    );
    println!("{tool} {command}:\n{text}");
    text
}
