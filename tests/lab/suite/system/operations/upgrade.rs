//! Upgrades with real daemons: a ring of two releases under load, and a restart of all nodes by one
//! command.
//!
//! `OTHER_DAEMON` names the daemon with which the ring starts. `tests/run upgrade` builds that of
//! the last release.

use std::{env, fs, path::PathBuf, process::Stdio};

use lab::{
    ClientOptions, Cluster, Ended, Flavour, HANG, NodeNumber, Program, Spec, eventually,
    order::{Entry, Log, check},
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] each_node_of_a_loaded_ring_is_upgraded_and_no_message_is_lost,
        [] one_command_restarts_all_nodes_one_after_the_other,
        [sandbox::Need::Libcpg] the_next_node_restarts_only_when_the_clients_of_the_last_one_are_back,
    ]
}

const NODES: NodeNumber = 5;

/// Exit status of a daemon that its service manager must start again.
const RESTART: Ended = Ended::Exit(33);

/// A ring with a client on each node, and the logs of all clients so far.
struct Load {
    cluster: Cluster,
    clients: Vec<(NodeNumber, Program)>,
    logs: Vec<PathBuf>,
}

fn each_node_of_a_loaded_ring_is_upgraded_and_no_message_is_lost() -> sandbox::Outcome {
    let Some(last) = env::var_os("OTHER_DAEMON") else {
        return sandbox::Outcome::Skipped(
            "it needs a second build: see tests/run upgrade".to_owned(),
        );
    };
    // The token timeout is long, so that the load does not break the ring. Nodes that leave do not
    // need it.
    let spec = Spec {
        flavour: Flavour::Ours,
        nodes: NODES,
        hosts: true,
        token_ms: Some(5000),
        build: Some(last.into()),
        ..Spec::default()
    };
    let mut load = Load {
        cluster: Cluster::start(spec),
        clients: Vec::new(),
        logs: Vec::new(),
    };
    (1..=NODES).for_each(|node| load.start_client(node));
    load.wait_whole();
    for node in 1..=NODES {
        load.end_client(node);
        load.cluster.node_mut(node).terminate();
        assert_eq!(load.cluster.node_mut(node).wait_end(), Ended::Exit(0));
        load.cluster.node_mut(node).install(None);
        load.cluster.start_node(node);
        load.cluster.node_mut(node).wait_ready();
        load.start_client(node);
        load.wait_whole();
    }
    (1..=NODES).for_each(|node| load.end_client(node));

    let logs = load.logs();
    let deliveries: usize = logs.iter().map(Log::deliveries).sum();
    println!("{deliveries} deliveries to {} clients", logs.len());
    assert!(
        logs.iter().all(|log| log.ended),
        "each client has got all its messages back"
    );
    let violations = check(&logs, NODES.into(), true);
    assert!(
        violations.is_empty(),
        "{:#?}",
        &violations[..violations.len().min(5)]
    );
    for log in &logs {
        let quorum = log.entries.iter().filter_map(|entry| match entry {
            Entry::Quorum { quorate, .. } => Some(*quorate),
            _ => None,
        });
        let told: Vec<bool> = quorum.skip_while(|quorate| !quorate).collect();
        assert!(
            !told.is_empty() && told.iter().all(|quorate| *quorate),
            "quorum at {:?}: {told:?}",
            log.me
        );
    }
    sandbox::Outcome::Holds
}

impl Load {
    fn start_client(&mut self, node: NodeNumber) {
        let log = sandbox::root().join(format!("upgrade.{}.log", self.logs.len()));
        let mut command = self.cluster.command(node, sandbox::program("order-client"));
        command.arg(&log).arg((self.logs.len() + 1).to_string());
        self.clients.push((node, Program::start(&mut command)));
        self.logs.push(log);
    }

    /// Ends the client of a node when all its messages have come back to it.
    fn end_client(&mut self, node: NodeNumber) {
        let place = self
            .clients
            .iter()
            .position(|(at, _)| *at == node)
            .expect("each node has a client");
        let (_, mut client) = self.clients.remove(place);
        client.say("stop");
        client.wait_line("drained");
        client.say("quit");
        assert_eq!(client.process().wait(HANG), Some(Ended::Exit(0)));
    }

    /// Waits until each client has those of all nodes in its group.
    fn wait_whole(&mut self) {
        let whole = format!("members {NODES}");
        for (node, client) in &mut self.clients {
            let told = eventually(HANG, || {
                (client.history().last() == Some(&whole)).then_some(())
            });
            assert!(
                told.is_some(),
                "node {node}: {:?}\n{}",
                client.history(),
                self.cluster.node(*node).log()
            );
        }
    }

    fn logs(&self) -> Vec<Log> {
        let read = |path: &PathBuf| {
            let text = fs::read_to_string(path).expect("read a log");
            Log::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        self.logs.iter().map(read).collect()
    }
}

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
