//! Debian's `dlm_controld`, with a stand-in for the kernel. Except for the refusals, the tests also
//! run on Debian's corosync, with `DEBIAN_COROSYNC=1` in the environment. `tests/guests` has the
//! real kernel.

use std::{fs, thread, time::Duration};

use corosync_client::admin::Remedy;
use lab::{
    Cluster, Ended, Flavour, Network, NodeNumber, Spec,
    arbiter::{self, Arbiter},
    dlm::Dlm,
    qdevice::{self, DeviceSpec, Qdevice, Qnetd},
    sandbox::{self, Need},
    system_tests,
};

use crate::remedies::follow;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    const DLM: Need = Need::Packages(&["dlm-controld", "gcc"]);
    system_tests![
        [DLM] a_crashed_node_is_fenced_and_the_lockspace_recovers,
        [DLM] a_node_that_returns_quickly_gets_new_connections_and_is_not_fenced,
        [DLM] a_node_joins_while_the_others_recover_from_a_crash,
        [DLM] a_node_joins_while_the_others_wait_for_a_silent_one,
        [DLM] a_joining_node_gets_all_posix_locks,
        [DLM] a_minority_stops_and_is_killed_when_it_returns,
        [DLM] a_pause_within_token_and_consensus_changes_nothing,
        [DLM] after_a_long_pause_only_the_paused_node_is_killed,
        [DLM] a_dlm_controld_that_resumes_after_its_daemon_kills_nobody,
        [DLM] the_paused_node_of_a_pair_with_an_arbiter_kills_nobody,
        [DLM, Need::Qdevice] the_paused_node_of_a_pair_with_qdevice_kills_nobody,
        [DLM] the_paused_node_of_a_pair_with_two_node_kills_nobody,
        [DLM] commands_that_would_break_the_dlm_are_refused,
        [DLM] rrp_mode_selects_the_protocol_of_the_dlm,
    ]
}

const ALL: [NodeNumber; 3] = [1, 2, 3];
const SPACE: &str = "shared";

/// Lines of the `totem` section for tests that wait until a silent node is evicted.
const SHORT: &str = "token: 3000";
/// For tests in which no timeout must expire.
const LONG: &str = "token: 20000";

/// Nodes with one lockspace.
struct Nodes {
    // Dropped before the cluster.
    dlm: Dlm,
    cluster: Cluster,
}

impl Nodes {
    /// Without a delay after a join, a node that returns from a partition would fence the others
    /// before it hears from them.
    fn three(totem: &str) -> Self {
        Self::start(Spec::default(), totem, Dlm::new(6), &ALL)
    }

    fn start(spec: Spec, totem: &str, dlm: Dlm, running: &[NodeNumber]) -> Self {
        let mut cluster = Cluster::new(Spec {
            hosts: true,
            token_ms: None,
            ..spec
        });
        // Commands distribute one file, so all nodes get the same. Each has a private
        // /var/lib/corosync.
        let state = cluster
            .node(1)
            .directory()
            .join("state")
            .display()
            .to_string();
        let system = if cluster.spec().flavour == Flavour::Debian {
            "system {\nsched_rr: no"
        } else {
            "system {"
        };
        let text = fs::read_to_string(cluster.node(1).config())
            .expect("read a configuration")
            .replace(&state, "/var/lib/corosync")
            .replace(
                "totem {",
                &format!("totem {{\n{totem}\ntoken_coefficient: 0"),
            )
            .replace("system {", system);
        for node in 1..=cluster.spec().nodes {
            cluster.node(node).edit_config(|_| text.clone());
        }
        for &node in running {
            cluster.start_node(node);
        }
        let mut nodes = Self { dlm, cluster };
        for &node in running {
            mount(&nodes.cluster, &mut nodes.dlm, node, running);
        }
        nodes.dlm.wait_running(SPACE, running);
        nodes
    }

    /// `quorum`: lines of that section.
    fn pair(flavour: Flavour, quorum: &str) -> Self {
        let spec = Spec {
            flavour,
            nodes: 2,
            quorum: quorum.to_owned(),
            ..Spec::default()
        };
        Self::start(spec, SHORT, Dlm::new(6), &[1, 2])
    }

    /// Waits until a node has quorum, with this many votes.
    fn wait_votes(&self, node: NodeNumber, total: u32) {
        let line = format!("Total votes:      {total}");
        self.dlm.wait(&line, || {
            let output = self
                .cluster
                .run_on(node, "/usr/sbin/corosync-quorumtool", ["-s"]);
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(&line)
        });
    }

    /// The daemon dies and says so. Then the rest of the node goes, too.
    fn crash(&mut self, node: NodeNumber) {
        let before = self.dlm.log(1).len();
        self.cluster.node_mut(node).kill();
        self.wait_lost(node, before);
        self.cluster.host(node).kill_all();
    }

    /// The node falls silent.
    fn power_off(&mut self, node: NodeNumber) {
        let others: Vec<_> = (1..=self.cluster.spec().nodes)
            .filter(|other| *other != node)
            .collect();
        self.cluster.network().cut(&[node], &others);
        self.cluster.node_mut(node).kill();
        self.cluster.host(node).kill_all();
    }

    /// Waits until `dlm_controld` on node 1 reports the loss of a node, after this position in its
    /// log.
    fn wait_lost(&self, node: NodeNumber, position: usize) {
        let line = format!("daemon remove {node} ");
        self.dlm.wait("the loss of a node", || {
            self.dlm.log(1)[position..].contains(&line)
        });
    }

    /// Proves that these nodes have handled all earlier events, and can still change lockspaces.
    fn assert_alive(&self, nodes: &[NodeNumber]) {
        for &node in nodes {
            self.dlm.join(node, "probe");
        }
        self.dlm.wait_running("probe", nodes);
        self.dlm.wait_running(SPACE, nodes);
    }

    /// Runs one of our tools. Returns its output, as an error if it fails.
    fn run(&self, node: NodeNumber, line: &str) -> Result<String, String> {
        let mut words = line.split(' ');
        let output = self.cluster.run_on(
            node,
            sandbox::program(words.next().expect("a program")),
            words,
        );
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(said)
        } else {
            Err(said)
        }
    }

    fn assert_refused(&self, node: NodeNumber, line: &str, reason: &str) {
        let said = self.run(node, line).expect_err(line);
        assert!(said.contains(reason), "{line}: {said}");
    }
}

/// Starts `dlm_controld` and joins the lockspace as soon as the node's daemon has these members,
/// without waiting for quorum.
fn mount(cluster: &Cluster, dlm: &mut Dlm, node: NodeNumber, members: &[NodeNumber]) {
    dlm.wait("a ring", || {
        let keys = cluster
            .run_on(node, "/usr/sbin/corosync-cmapctl", ["runtime.members."])
            .stdout;
        let keys = String::from_utf8_lossy(&keys);
        members
            .iter()
            .all(|member| keys.contains(&format!(".{member}.status (str) = joined")))
    });
    dlm.boot(cluster, node);
    dlm.join(node, SPACE);
}

fn a_crashed_node_is_fenced_and_the_lockspace_recovers() {
    let mut nodes = Nodes::start(Spec::default(), SHORT, Dlm::new(0), &ALL);
    nodes.crash(3);
    nodes.dlm.confirm_fencing(SPACE, &[1, 2]);
    nodes.dlm.wait_running(SPACE, &[1, 2]);
    assert_eq!(
        (nodes.dlm.fenced(), nodes.dlm.closed(1), nodes.dlm.closed(2)),
        (vec![3], vec![3], vec![3])
    );
}

/// With an old connection, the kernel would discard the messages of the new incarnation, and its
/// mount would hang.
fn a_node_that_returns_quickly_gets_new_connections_and_is_not_fenced() {
    let mut nodes = Nodes::start(Spec::default(), LONG, Dlm::new(600), &ALL);
    let mut closed = Vec::new();
    for fail in [Nodes::crash, Nodes::power_off] {
        fail(&mut nodes, 3);
        nodes.cluster.host(3).clear();
        nodes.cluster.network().heal();
        nodes.cluster.start_node(3);
        mount(&nodes.cluster, &mut nodes.dlm, 3, &ALL);
        nodes.dlm.wait_running(SPACE, &ALL);
        closed.push(3);
        assert_eq!(
            [nodes.dlm.closed(1), nodes.dlm.closed(2)],
            [closed.as_slice(); 2]
        );
    }
    assert!(nodes.dlm.fenced().is_empty(), "{:?}", nodes.dlm.fenced());
}

fn a_node_joins_while_the_others_recover_from_a_crash() {
    node_5_joins_after(Nodes::crash);
}

fn a_node_joins_while_the_others_wait_for_a_silent_one() {
    node_5_joins_after(Nodes::power_off);
}

/// `dlm_controld` ignores a node that was in the lockspace before the quorum service named it, and
/// then waits for it forever.
fn node_5_joins_after(fail: fn(&mut Nodes, NodeNumber)) {
    let mut nodes = Nodes::start(
        Spec {
            nodes: 5,
            // Node 5 starts for the first time during the fault.
            quorum: "  wait_for_all: 0\n".to_owned(),
            ..Spec::default()
        },
        SHORT,
        Dlm::new(0),
        &[1, 2, 3, 4],
    );
    fail(&mut nodes, 4);
    nodes.cluster.start_node(5);
    mount(&nodes.cluster, &mut nodes.dlm, 5, &[1, 2, 3, 5]);
    nodes.dlm.wait("node 5 in the lockspace", || {
        nodes.dlm.log(1).contains("joined nodeid 5")
    });
    nodes.dlm.confirm_fencing(SPACE, &[1, 2, 3]);
    nodes.dlm.wait_running(SPACE, &[1, 2, 3, 5]);
    assert_eq!(nodes.dlm.fenced(), [4]);
}

/// `dlm_controld` sends one message for each locked file, and reads nothing until it is done.
fn a_joining_node_gets_all_posix_locks() {
    const FILES: u64 = 100_000;
    let nodes = Nodes::three(LONG);
    nodes.dlm.leave(3, SPACE);
    nodes.dlm.wait_running(SPACE, &[1, 2]);
    assert_eq!(nodes.dlm.lock_files(1, SPACE, 0..FILES) as u64, FILES);
    let before = nodes.dlm.log(3).len();
    nodes.dlm.join(3, SPACE);
    nodes.dlm.wait("the locks to reach node 3", || {
        nodes.dlm.log(3)[before..].contains("receive_plocks_done")
    });
    assert_eq!(nodes.dlm.lock_files(3, SPACE, 0..FILES + 1), 1);
    nodes.assert_alive(&ALL);
}

fn a_minority_stops_and_is_killed_when_it_returns() {
    let mut nodes = Nodes::three(SHORT);
    nodes.cluster.network().cut(&[1], &[2, 3]);
    nodes.dlm.confirm_fencing(SPACE, &[2, 3]);
    nodes.dlm.wait_running(SPACE, &[2, 3]);
    nodes.dlm.wait("node 1 alone", || {
        nodes.dlm.closed(1).len() == 2 && nodes.dlm.members(1, SPACE).is_none()
    });
    nodes.cluster.network().heal();
    nodes.cluster.node_mut(1).wait_end();
    nodes.assert_alive(&[2, 3]);
    assert_eq!(nodes.dlm.fenced(), [1]);
}

fn a_pause_within_token_and_consensus_changes_nothing() {
    let mut nodes = Nodes::three("token: 2000\nconsensus: 30000");
    nodes.cluster.node_mut(3).pause();
    thread::sleep(Duration::from_secs(4));
    nodes.cluster.node_mut(3).resume();
    nodes.assert_alive(&ALL);
    assert_eq!(
        (nodes.dlm.fenced(), nodes.dlm.closed(1), nodes.dlm.closed(3)),
        (vec![], vec![], vec![])
    );
}

/// After a merge, `dlm_controld` kills the other side if it has had quorum since before it lost
/// that side.
fn after_a_long_pause_only_the_paused_node_is_killed() {
    let mut nodes = Nodes::three(SHORT);
    let before = nodes.dlm.log(3).len();
    nodes.cluster.node_mut(3).pause();
    nodes.wait_lost(3, 0);
    nodes.cluster.node_mut(3).resume();
    assert_only_node_3_is_killed(&mut nodes);
    let log = nodes.dlm.log(3).split_off(before);
    let first = log.lines().find(|line| line.contains("cluster quorum "));
    assert!(
        first.is_none_or(|line| line.contains("cluster quorum 0")),
        "node 3 kept quorum: {log}"
    );
}

/// It reads the return of quorum a second before the loss of the other nodes, and takes itself for
/// the majority.
fn a_dlm_controld_that_resumes_after_its_daemon_kills_nobody() {
    let mut nodes = Nodes::three(SHORT);
    nodes.dlm.pause(3);
    nodes.cluster.node_mut(3).pause();
    nodes.wait_lost(3, 0);
    nodes.cluster.node_mut(3).resume();
    // The others announce their state, and wait for that of node 3. They are paused so that they
    // lose the race to kill.
    for node in [1, 2] {
        nodes.dlm.wait("the merge", || {
            nodes
                .dlm
                .log(node)
                .contains("daemon joined 3 needs fencing")
        });
        nodes.dlm.pause(node);
    }
    nodes.wait_votes(3, 3);

    nodes.dlm.stall_before_groups(3);
    nodes.dlm.resume(3);
    let has_tried_both = || nodes.dlm.log(3).matches("tell corosync to remove").count() >= 2;
    nodes
        .dlm
        .wait("the attempts to kill nodes 1 and 2", has_tried_both);
    nodes.dlm.resume(1);
    nodes.dlm.resume(2);
    assert_only_node_3_is_killed(&mut nodes);
}

fn assert_only_node_3_is_killed(nodes: &mut Nodes) {
    let has_lost_it_twice = |node| {
        nodes
            .dlm
            .log(node)
            .matches("remove nodeid 3 reason")
            .count()
            == 2
    };
    nodes.dlm.wait("the second loss of node 3", || {
        for node in [1, 2] {
            assert!(
                nodes.cluster.node_mut(node).runs(),
                "node {node} was killed, although it had quorum"
            );
        }
        has_lost_it_twice(1) && has_lost_it_twice(2)
    });
    nodes.cluster.node_mut(3).wait_end();
    nodes.dlm.confirm_fencing(SPACE, &[1, 2]);
    nodes.assert_alive(&[1, 2]);
    assert_eq!(nodes.dlm.fenced(), [3]);
}

fn the_paused_node_of_a_pair_with_an_arbiter_kills_nobody() {
    let mut nodes = Nodes::pair(Flavour::Ours, "");
    let arbiter = Arbiter::start(&nodes.cluster, arbiter::PORT);
    arbiter.add_to(&nodes.cluster, &[]);
    assert_only_the_paused_one_is_killed(&mut nodes, 3);
}

fn the_paused_node_of_a_pair_with_qdevice_kills_nobody() {
    let settings = qdevice::settings(&DeviceSpec::default());
    let mut nodes = Nodes::pair(Flavour::under_test(), &settings);
    let _qnetd = Qnetd::start(&nodes.cluster);
    let _devices = [1, 2].map(|node| Qdevice::start(&nodes.cluster, node));
    assert_only_the_paused_one_is_killed(&mut nodes, 3);
}

fn the_paused_node_of_a_pair_with_two_node_kills_nobody() {
    let mut nodes = Nodes::pair(Flavour::under_test(), "two_node: 1\n");
    assert_only_the_paused_one_is_killed(&mut nodes, 2);
}

/// The worst case for a pair with so many votes: the paused node has the lower id, which
/// `dlm_controld` prefers, and acts first after the merge.
fn assert_only_the_paused_one_is_killed(nodes: &mut Nodes, votes: u32) {
    nodes.wait_votes(1, votes);
    nodes.wait_votes(2, votes);
    nodes.dlm.pause(1);
    nodes.cluster.node_mut(1).pause();
    nodes.dlm.confirm_fencing(SPACE, &[2]);
    nodes.dlm.wait_running(SPACE, &[2]);
    let before = nodes.dlm.log(2).len();
    nodes.cluster.node_mut(1).resume();
    nodes.dlm.wait("the merge", || {
        nodes.dlm.log(2)[before..].contains("daemon joined 1")
    });
    nodes.dlm.pause(2);
    nodes.wait_votes(1, votes);

    nodes.dlm.stall_before_groups(1);
    nodes.dlm.resume(1);
    // With two_node, it kills only a node that it has fenced, and it does not fence before its
    // post_join_delay.
    nodes.dlm.wait("the decision about node 2", || {
        let log = nodes.dlm.log(1);
        log.contains("tell corosync to remove") || log.contains("delay kill")
    });
    nodes.dlm.resume(2);
    nodes.dlm.wait("the end of node 1", || {
        assert!(nodes.cluster.node_mut(2).runs(), "node 2 was killed");
        !nodes.cluster.node_mut(1).runs()
    });
    nodes.assert_alive(&[2]);
    assert!(!nodes.dlm.fenced().contains(&2));
}

pub(crate) fn commands_that_would_break_the_dlm_are_refused() {
    let spec = Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    };
    let mut nodes = Nodes::start(spec, LONG, Dlm::new(0), &ALL);
    let (old, new) = (
        Network::address(2).to_string(),
        Network::address(22).to_string(),
    );
    assert!(
        nodes
            .cluster
            .run_on(2, "ip", ["address", "add", &new, "dev", "lo"])
            .status
            .success()
    );
    let move_node = format!("corosyncctl node move node2 {new}");
    let stops = [
        "corosyncctl restart node2",
        "corosyncctl restart --rolling",
        "corosyncctl node remove node2",
        "corosyncctl node remove node2 --force",
        "corosync-cfgtool -H",
    ];
    for line in stops.into_iter().chain([move_node.as_str()]) {
        nodes.assert_refused(2, line, SPACE);
    }
    let edit = |from: &str, to: &str| {
        for node in ALL {
            nodes
                .cluster
                .node(node)
                .edit_config(|text| text.replace(from, to));
        }
    };
    edit(&old, &new);
    nodes.assert_refused(1, "corosync-cfgtool -R", SPACE);
    edit(&new, &old);
    nodes
        .run(1, "corosyncctl config set totem.token 21000")
        .expect("other changes are possible");

    let said = nodes
        .run(2, "corosync-cfgtool -H")
        .expect_err("it has a lockspace");
    follow(Flavour::Ours, &said, &Remedy::StopDlm, |script| {
        assert_eq!(script, "systemctl stop dlm");
        nodes.dlm.leave(2, SPACE);
        nodes.assert_refused(
            1,
            "corosyncctl restart node2",
            "dlm_controld runs on that node",
        );
        nodes.dlm.stop(2);
    });
    nodes.dlm.wait("the end of dlm_controld", || {
        nodes.dlm.log(1).contains("daemon remove 2 ")
    });
    nodes.assert_refused(1, &move_node, "on nodes 1, 3");
    nodes
        .run(2, "corosync-cfgtool -H")
        .expect("the DLM is stopped there");
    assert_eq!(nodes.cluster.node_mut(2).wait_end(), Ended::Exit(0));
    nodes.cluster.wait_ring(&[1, 3]);
    nodes.run(1, &move_node).expect("the node is down");
    nodes.assert_alive(&[1, 3]);
    assert!(nodes.dlm.fenced().is_empty(), "{:?}", nodes.dlm.fenced());
}

fn rrp_mode_selects_the_protocol_of_the_dlm() {
    let spec = Spec {
        nodes: 1,
        ..Spec::default()
    };
    assert!(
        Nodes::start(spec, "rrp_mode: passive", Dlm::new(0), &[1])
            .dlm
            .uses_sctp(1)
    );
}
