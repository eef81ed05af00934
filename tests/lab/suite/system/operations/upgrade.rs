//! The rolling restart with which an upgrade ends: all nodes by one command.

use std::{fs, process::Stdio};

use lab::{
    ClientOptions, Cluster, Ended, Flavour, HANG, Program, Spec, eventually, sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] one_command_restarts_all_nodes_one_after_the_other,
        [sandbox::Need::Libcpg] the_next_node_restarts_only_when_the_clients_of_the_last_one_are_back,
    ]
}

/// Exit status of a daemon that its service manager must start again.
const RESTART: Ended = Ended::Exit(33);

pub(crate) fn one_command_restarts_all_nodes_one_after_the_other() {
    // The token timeout is long, so that a busy machine is not evicted.
    let spec = Spec {
        flavour: Flavour::Ours,
        hosts: true,
        token_ms: Some(5000),
        ..Spec::default()
    };
    let mut cluster = Cluster::start(spec);
    let are_together = || {
        let output = cluster.run_on(1, sandbox::program("corosyncctl"), ["status", "--json"]);
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        (status["view"]["members"] == serde_json::json!([1, 2, 3])
            && status["view"]["is_quorate"] == true)
            .then_some(())
    };
    assert!(
        eventually(HANG, are_together).is_some(),
        "{}",
        cluster.node(1).log()
    );

    // A node that would not come back keeps running.
    let good = fs::read_to_string(cluster.node(3).config()).expect("read a configuration");
    cluster.node(3).edit_config(|text| text + "totem {\n");
    let refused = cluster.run_on(1, sandbox::program("corosyncctl"), ["restart", "node3"]);
    cluster.node(3).edit_config(|_| good);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert!(
        said.contains("its configuration file cannot be used"),
        "{said}"
    );

    let mut command = cluster.command(1, sandbox::program("corosyncctl"));
    command
        .args(["restart", "--rolling", "--json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let tool = command.spawn().expect("run a tool");
    for node in [2, 3, 1] {
        // This test is the service manager of all nodes.
        assert_eq!(cluster.node_mut(node).wait_end(), RESTART);
        for other in (1..=3).filter(|other| *other != node) {
            assert!(
                cluster.node_mut(other).daemon().is_running(),
                "node {other} runs while node {node} restarts"
            );
        }
        cluster.start_node(node);
    }
    let output = tool.wait_with_output().expect("the tool ends");
    let said = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    println!("{result}");
    let restarted = result["restarted"].as_array().into_iter().flatten();
    assert!(
        restarted.map(|node| &node["nodeid"]).eq([2, 3, 1]),
        "{said}"
    );
}

fn the_next_node_restarts_only_when_the_clients_of_the_last_one_are_back() {
    let mut cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        hosts: true,
        token_ms: Some(5000),
        ..Spec::default()
    });
    let options = ClientOptions::default();
    let _clients = cluster.clients(&options);
    cluster.wait_quorum(&[1, 2, 3]);
    let restart = |cluster: &Cluster, arguments: &[&str]| {
        let mut command = cluster.command(1, sandbox::program("corosyncctl"));
        Program::start(command.arg("restart").args(arguments))
    };
    // This test is the service manager of all nodes.
    let start_again = |cluster: &mut Cluster, node| {
        assert_eq!(cluster.node_mut(node).wait_end(), RESTART);
        cluster.start_node(node);
    };

    let mut tool = restart(&cluster, &["2", "3"]);
    let mut new_clients = Vec::new();
    let mut group = String::new();
    for node in [2, 3] {
        start_again(&mut cluster, node);
        group = tool.wait("a wait for clients", |line| {
            let (_, name) = line.split_once("waits for its clients in the group ")?;
            Some(name.trim_matches('"').to_owned())
        });
        assert!(tool.process().is_running() && cluster.node_mut(3).runs());
        new_clients.push(cluster.client(node, &options));
    }
    assert_eq!(tool.process().wait(HANG), Some(Ended::Exit(0)));

    let mut tool = restart(&cluster, &["2", "--ignore-group", &group]);
    start_again(&mut cluster, 2);
    assert_eq!(tool.process().wait(HANG), Some(Ended::Exit(0)));
}
