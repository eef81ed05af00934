//! Fencing tokens and waiters after force, restores and partitions, and what an administrator sees.

use lab::{Cluster, HANG, NodeNumber, Program, Spec, eventually, sandbox, system_tests};

use super::lock_queue::queue;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] tokens_grow_after_force,
        [] tokens_grow_after_a_restore,
        [] a_waiter_keeps_its_place_across_a_partition,
        [] doctor_reports_blocked_locks_once_they_are_used,
        [] history_says_why_a_job_has_moved,
    ]
}

fn pair() -> Cluster {
    Cluster::start(Spec {
        nodes: 2,
        totem: Spec::with_quorum().totem + "two_node = true\n",
        ..Spec::default()
    })
}

/// A command that keeps the lock `job` until it reads a line.
fn job(cluster: &Cluster, node: NodeNumber) -> Program {
    let script = "echo token $COROSYNC_LOCK_TOKEN; read line";
    let mut command = cluster.command(node, sandbox::program("corosyncctl"));
    Program::start(command.args(["lock", "job", "--", "sh", "-c", script]))
}

/// Waits until the job has the lock, ends it, and returns its token.
fn finish(mut job: Program) -> u64 {
    let token = job.wait_word("token").parse().expect("a token");
    job.say("");
    job.process().wait(HANG).expect("it ends");
    token
}

fn ctl(cluster: &Cluster, node: NodeNumber, arguments: &str) -> String {
    let output = cluster.run_on(node, sandbox::program("corosyncctl"), arguments.split(' '));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Forces quorum on a node, as soon as its ring allows that.
pub(super) fn force(cluster: &Cluster, node: NodeNumber) {
    let forced = eventually(HANG, || {
        let output = cluster.run_on(node, sandbox::program("corosyncctl"), ["quorum", "force"]);
        output.status.success().then_some(())
    });
    assert!(forced.is_some(), "{}", cluster.node(node).log());
}

/// Waits until a node lists claims of these nodes, in this order.
fn wait_queue(cluster: &Cluster, node: NodeNumber, expected: &[u32]) {
    let mut nodes = Vec::new();
    eventually(HANG, || {
        let claims = cluster.network().node(node).enter(|| queue("job")).ok()?;
        nodes = claims.iter().map(|claim| claim.node).collect();
        (nodes.len() == expected.len()).then_some(())
    });
    assert_eq!(nodes, expected);
}

fn tokens_grow_after_force() {
    let mut cluster = pair();
    finish(job(&cluster, 1));
    cluster.node_mut(2).terminate();
    cluster.node_mut(2).wait_end();
    cluster.wait_ring(&[1]);
    let before = finish(job(&cluster, 1));
    cluster.node_mut(1).kill();
    cluster.start_node(2);
    cluster.node_mut(2).wait_ready();
    force(&cluster, 2);
    let after = finish(job(&cluster, 2));
    assert!(before < after, "{before}, then {after}");
}

fn tokens_grow_after_a_restore() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    let mut tokens = vec![finish(job(&cluster, 1))];
    for first in 1..=3 {
        for node in 1..=3 {
            cluster.node_mut(node).kill();
            cluster.node(node).lose_state();
        }
        cluster.start_node(first);
        cluster.node_mut(first).wait_ready();
        let waiter = job(&cluster, first);
        wait_queue(&cluster, first, &[first.into()]);
        for node in (1..=3).filter(|node| *node != first) {
            cluster.start_node(node);
        }
        tokens.push(finish(waiter));
    }
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

fn a_waiter_keeps_its_place_across_a_partition() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    let mut jobs = Vec::new();
    let mut claim = |cluster: &Cluster, node, expected: &[u32]| {
        jobs.push(job(cluster, node));
        wait_queue(cluster, node, expected);
    };
    // This reserves tokens, so that the next claim holds the lock as soon as it is listed.
    finish(job(&cluster, 1));
    wait_queue(&cluster, 1, &[]);
    claim(&cluster, 1, &[1]);
    claim(&cluster, 3, &[1, 3]);
    cluster.network().cut(&[1, 2], &[3]);
    cluster.wait_ring(&[1, 2]);
    cluster.wait_ring(&[3]);
    claim(&cluster, 2, &[1, 2]);
    claim(&cluster, 1, &[1, 2, 1]);
    claim(&cluster, 3, &[1, 3, 3]);
    cluster.network().heal();
    wait_queue(&cluster, 1, &[1, 3, 2, 1, 3]);
    let tokens: Vec<_> = jobs.into_iter().map(finish).collect();
    assert!(tokens.is_sorted(), "{tokens:?}");
}

fn doctor_reports_blocked_locks_once_they_are_used() {
    let mut cluster = pair();
    cluster.network().cut(&[1], &[2]);
    cluster.wait_ring(&[1]);
    cluster.wait_quorum(&[1]);
    let alarms = || {
        [
            ctl(&cluster, 1, "doctor --json").contains("\"locks_blocked\""),
            cluster.metrics(1).contains("\ncorosync_locks_blocked 1"),
        ]
    };
    assert_eq!(alarms(), [false; 2]);
    assert_eq!(ctl(&cluster, 1, "lock --nonblock job -- echo ran"), "");
    assert!(eventually(HANG, || (alarms() == [true; 2]).then_some(())).is_some());
}

fn history_says_why_a_job_has_moved() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    let mut first = job(&cluster, 1);
    let before = first.wait_word("token");
    cluster.node_mut(1).kill();
    let after = finish(job(&cluster, 2));
    let history = ctl(&cluster, 3, "history");
    for text in [
        format!("(node1) no longer holds lock \"job\" of root (token {before}): its node left"),
        format!("(node2) now holds lock \"job\" of root (token {after})"),
    ] {
        assert!(history.contains(&text), "{text}: {history}");
        cluster.node(2).wait_log(&text);
    }
}
