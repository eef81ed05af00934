//! A partition cuts a cluster-wide change at its decision. The command says what it knows, and
//! after the heal the cluster has one ring, one file and one key without a repair.

use std::{fs, process::Stdio, thread, time::Duration};

use corosync_client::admin::{Client, ClientError, Command, Error, ErrorKind};
use lab::{Cluster, Ended, Flavour, HANG, NodeNumber, Spec, eventually, sandbox, system_tests};

use super::nodes::{ctl, prepare, start_nodes, succeed, wait_config, wait_members};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] a_repeated_rotation_keeps_the_key_that_a_lost_node_uses,
        [] a_node_that_alone_has_decided_its_removal_stays_in_the_cluster,
        [] a_removal_that_a_minority_has_installed_is_completed_after_the_heal,
        [] of_two_files_with_one_version_that_of_the_quorate_side_wins,
        [] the_edited_file_of_a_returning_node_replaces_no_other,
        [] an_outdated_node_gets_the_agreed_file_after_a_power_cut,
        [] a_node_without_quorum_changes_its_file_only_by_force,
    ]
}

const ALL: [NodeNumber; 5] = [1, 2, 3, 4, 5];

/// What a node logs when it has the last verdict.
const DECIDED: [&str; 3] = [
    "configuration reloaded",
    "are still running",
    "this node is removed",
];

/// The exit status of a command whose outcome is unknown.
const UNKNOWN: Option<i32> = Some(5);

fn a_repeated_rotation_keeps_the_key_that_a_lost_node_uses() {
    let (mut cluster, (code, said)) = cut_at_the_decision(&["key", "rotate"], &[5]);
    let key = |cluster: &Cluster, number| {
        fs::read(cluster.node(number).directory().join("authkey")).expect("a key")
    };
    cluster
        .node(5)
        .wait_log("wrote the new cluster key to the key file");
    let new = key(&cluster, 5);
    assert_ne!(key(&cluster, 1), new);
    let (again, refusal) = ctl(&cluster, 4, &["key", "rotate"]);
    assert_eq!(again, Some(8), "{refusal}");
    succeed(&cluster, 1, &["reload"]);
    restart(&mut cluster, 2);
    wait_members(&cluster, &[1, 2, 3, 4]);

    cluster.network().heal();
    wait_members(&cluster, &ALL);
    let have_it = || {
        ALL.iter()
            .all(|&number| key(&cluster, number) == new)
            .then_some(())
    };
    assert!(
        eventually(HANG, have_it).is_some(),
        "all key files have the new key"
    );
    assert_eq!(code, UNKNOWN, "{said}");
    succeed(&cluster, 1, &["key", "rotate"]);
}

fn a_node_that_alone_has_decided_its_removal_stays_in_the_cluster() {
    let (cluster, (code, said)) = cut_at_the_decision(&["node", "remove", "node5"], &[5]);
    assert!(
        code == UNKNOWN && !said.contains("nothing has changed"),
        "{code:?}: {said}"
    );
    cluster.network().heal();
    wait_members(&cluster, &ALL);
    for number in ALL {
        assert!(file(&cluster, number).contains("node5"), "node {number}");
    }
}

fn a_removal_that_a_minority_has_installed_is_completed_after_the_heal() {
    let (cluster, (code, said)) = cut_at_the_decision(&["node", "remove", "node3"], &[4, 5]);
    assert!(
        code == UNKNOWN && !said.contains("nothing has changed"),
        "{code:?}: {said}"
    );
    wait_config(&cluster, 5, |text| !text.contains("node3"));
    cluster.network().heal();
    wait_members(&cluster, &[1, 2, 4, 5]);
    for number in [1, 2, 4, 5] {
        wait_config(&cluster, number, |text| !text.contains("node3"));
        let is_applied = || {
            let (code, said) = ctl(&cluster, number, &["status"]);
            (code == Some(0) && !said.contains("node3")).then_some(())
        };
        assert!(
            eventually(HANG, is_applied).is_some(),
            "{}",
            ctl(&cluster, number, &["status"]).1
        );
    }
    assert_ne!(
        ctl(&cluster, 3, &["status"]).0,
        Some(0),
        "node 3 has left, or is outside without quorum"
    );
}

fn of_two_files_with_one_version_that_of_the_quorate_side_wins() {
    let (mut cluster, (code, said)) =
        cut_at_the_decision(&["config", "set", "totem.token", "3200"], &[4, 5]);
    wait_config(&cluster, 5, |text| text.contains("token = 3200"));
    cluster.wait_quorum(&[1]);
    succeed(&cluster, 1, &["config", "set", "totem.token", "4000"]);
    restart(&mut cluster, 5);
    cluster.network().heal();
    wait_members(&cluster, &ALL);
    for number in ALL {
        wait_config(&cluster, number, |text| {
            text.contains("token = 4000") && text.contains("config_version = 2\n")
        });
        wait_token(&cluster, number, 4000);
    }
    assert_eq!(code, UNKNOWN, "{said}");
}

fn the_edited_file_of_a_returning_node_replaces_no_other() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::default()
    });
    succeed(&cluster, 1, &["config", "set", "totem.token", "1500"]);
    wait_config(&cluster, 4, |text| text.contains("token = 1500"));
    let edit = |text: String| {
        text.replace("config_version = 2", "config_version = 9")
            .replace("= 1500", "= 2000")
    };
    cluster.node(4).edit_config(edit);
    restart(&mut cluster, 4);
    wait_members(&cluster, &[1, 2, 3, 4]);
    // A node logs this when it has compared the files. It would have fetched the other one by then.
    const WARNING: &str = "no quorate ring has agreed on its file";
    (1..=3).for_each(|number| cluster.node(number).wait_log(WARNING));

    // Nor does a node take it that starts beside it, without quorum.
    for number in 1..=3 {
        stop(&mut cluster, number);
    }
    let before = cluster.node(1).log().matches(WARNING).count();
    cluster.start_node(1);
    wait_members(&cluster, &[1, 4]);
    let has_warned = || (cluster.node(1).log().matches(WARNING).count() > before).then_some(());
    assert!(
        eventually(HANG, has_warned).is_some(),
        "{}",
        cluster.node(1).log()
    );
    for number in 1..=3 {
        assert!(
            file(&cluster, number).contains("token = 1500"),
            "node {number}"
        );
    }
    assert!(
        file(&cluster, 4).contains("token = 2000"),
        "the edit stays, too"
    );
}

fn an_outdated_node_gets_the_agreed_file_after_a_power_cut() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        nodes: 5,
        ..Spec::default()
    });
    stop(&mut cluster, 5);
    wait_members(&cluster, &[1, 2, 3, 4]);
    for number in 1..=4 {
        cluster.node(number).edit_config(|text| {
            text.replace("token = 1000", "token = 1500")
                .replace("config_version = 1", "config_version = 3")
        });
    }
    succeed(&cluster, 1, &["reload"]);
    let record = cluster.node(1).directory().join("corosync.toml.agreed");
    assert!(eventually(HANG, || record.exists().then_some(())).is_some());
    for number in 1..=4 {
        cluster.node_mut(number).kill();
    }
    // These two have no quorum.
    cluster.start_node(1);
    cluster.start_node(5);
    wait_token(&cluster, 5, 1500);
}

fn a_node_without_quorum_changes_its_file_only_by_force() {
    let cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    cluster.network().cut(&[3], &[1, 2]);
    wait_members(&cluster, &[3]);
    // As from a tool that has seen quorum just before the partition.
    let before = file(&cluster, 3);
    let text = before
        .replace("token = 1000", "token = 1500")
        .replace("config_version = 1", "config_version = 2");
    let replace = || Client::new(None, HANG).run(&Command::ReplaceConfig { text, force: false });
    let answer = cluster.network().node(3).enter(replace);
    assert!(
        matches!(
            answer,
            Err(ClientError::Daemon(Error {
                kind: ErrorKind::NoQuorum,
                ..
            }))
        ),
        "{answer:?}"
    );
    for command in [
        ["config", "set", "totem.token", "1500"].as_slice(),
        &["key", "rotate"],
        &["node", "remove", "node1"],
    ] {
        let (code, said) = ctl(&cluster, 3, command);
        assert!(
            code == Some(3) && said.contains("--force"),
            "{command:?}: {code:?} {said}"
        );
    }
    assert_eq!(file(&cluster, 3), before);
    for name in ["corosync.toml.new", "authkey.new"] {
        assert!(!cluster.node(3).directory().join(name).exists(), "{name}");
    }

    succeed(&cluster, 3, &["node", "remove", "node1", "--force"]);
    succeed(&cluster, 3, &["quorum", "explain"]);
    succeed(&cluster, 3, &["node", "remove", "node2"]);
}

/// Starts five nodes, runs a command on the first of the `minority`, and cuts that off when only it
/// knows that the last verdict is safe. Returns the command's exit status and output, too.
///
/// A node gets its own request last, so its verdict is the last one. Node 5's packets are delayed,
/// so the token that makes it safe reaches the majority late. If the cut misses that delay,
/// everything starts again.
fn cut_at_the_decision(
    command: &[&str],
    minority: &[NodeNumber],
) -> (Cluster, (Option<i32>, String)) {
    const ROTATION: Duration = Duration::from_millis(400);
    let majority: Vec<NodeNumber> = ALL
        .into_iter()
        .filter(|number| !minority.contains(number))
        .collect();
    for rotations in [3, 3, 2, 4, 3, 2, 4, 3] {
        let cluster = start(&Spec {
            flavour: Flavour::Ours,
            nodes: 5,
            token_ms: Some(3000),
            ..Spec::default()
        });
        let has_decided = |number| {
            let log = cluster.node(number).log();
            DECIDED.iter().any(|line| log.contains(line))
        };
        cluster.network().delay(5, ROTATION);
        let mut tool = cluster.command(minority[0], sandbox::program("corosyncctl"));
        let tool = tool
            .args(command)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("run a tool");
        // A sender decides after all others, or when its ring ends. Nothing shows the moment at which it
        // alone could, so that is counted in rotations from the members' checks.
        let is_sender = minority[0] == 5;
        let has_checked = || {
            ["corosync.toml.new", "authkey.new"]
                .iter()
                .any(|name| cluster.node(4).directory().join(name).exists())
        };
        let is_due = || (has_decided(5) || is_sender && has_checked()).then_some(());
        assert!(
            eventually(2 * HANG, is_due).is_some(),
            "{}",
            cluster.node(5).log()
        );
        if is_sender {
            thread::sleep(ROTATION * rotations + ROTATION / 3);
        }
        cluster.network().cut(minority, &majority);
        let output = tool.wait_with_output().expect("it ends");
        wait_members(&cluster, &majority);
        let is_decided = eventually(5 * ROTATION, || has_decided(5).then_some(())).is_some();
        if is_decided && !majority.iter().any(|&number| has_decided(number)) {
            let said =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            return (cluster, (output.status.code(), said));
        }
        println!(
            "the cut after {rotations} rotations has missed; node 5 has decided: {is_decided}"
        );
    }
    panic!("each cut has missed the decision");
}

/// Starts a cluster with a quorum provider.
fn start(spec: &Spec) -> Cluster {
    let (mut cluster, numbers): (_, Vec<NodeNumber>) = (prepare(spec), (1..=spec.nodes).collect());
    for &number in &numbers {
        cluster.node(number).edit_config(|text| {
            text.replace("[totem]", "[totem]\nconfig_version = 1")
                + "\n[quorum]\nprovider = \"corosync_votequorum\"\n"
        });
    }
    start_nodes(&mut cluster, &numbers);
    cluster
}

fn file(cluster: &Cluster, number: NodeNumber) -> String {
    fs::read_to_string(cluster.node(number).config()).expect("read a configuration")
}

fn stop(cluster: &mut Cluster, number: NodeNumber) {
    cluster.node_mut(number).terminate();
    assert_eq!(cluster.node_mut(number).wait_end(), Ended::Exit(0));
}

fn restart(cluster: &mut Cluster, number: NodeNumber) {
    stop(cluster, number);
    cluster.start_node(number);
}

/// Waits until a node uses this value of `totem.token`.
fn wait_token(cluster: &Cluster, number: NodeNumber, token_ms: u32) {
    let uses_it = || {
        let output = cluster.run_on(
            number,
            sandbox::program("corosync-cmapctl"),
            ["-g", "totem.token"],
        );
        String::from_utf8_lossy(&output.stdout)
            .ends_with(&format!(" = {token_ms}\n"))
            .then_some(())
    };
    assert!(
        eventually(2 * HANG, uses_it).is_some(),
        "node {number}:\n{}",
        cluster.node(number).log()
    );
}
