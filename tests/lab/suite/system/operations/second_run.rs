//! The commands that set up a cluster, run again: after success, after an interruption, and on the
//! wrong machine.

use std::{
    fs,
    io::PipeReader,
    path::Path,
    process::{Command, Stdio},
};

use lab::{
    Cluster, Flavour, NodeNumber, Spec,
    arbiter::{Arbiter, PORT, Pair},
    sandbox::{self, program},
    system_tests,
};
use serde_json::Value;

use super::nodes::{input, three_and_a_machine, wait_members};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] a_node_is_added_and_removed_twice,
        [sandbox::Need::Libquorum] an_arbiter_is_added_and_removed_twice,
    ]
}

fn a_node_is_added_and_removed_twice() {
    let mut cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::with_quorum()
    });
    let own = cluster.node(4).directory().to_owned();
    let add = "node add node4";

    // The first run ends before the daemon has started.
    let first = ctl(&cluster, add).is("applied");
    join(&cluster, 4, &own, &first, "").is("applied");
    let before = files(&cluster, 4);
    let renewed = ctl(&cluster, add).is("applied");
    join(&cluster, 4, &own, &renewed, "").is("unchanged");
    cluster.start_node(4);
    wait_members(&cluster, &[1, 2, 3, 4]);

    let second = ctl(&cluster, add).is("unchanged");
    ctl(&cluster, "node add node4 10.77.0.4").is("unchanged");
    for (answer, options) in [(&first, ""), (&second, ""), (&second, "--force")] {
        join(&cluster, 4, &own, answer, options).is("unchanged");
    }

    ctl(&cluster, "node add node4 10.77.0.9").fails(
        8,
        "conflict",
        "at 10.77.0.4, not at 10.77.0.9",
    );
    let empty = sandbox::root().join("empty");
    join(&cluster, 3, &empty, &second, "--force").fails(1, "conflict", "does not have its files");
    let other = ctl(&cluster, "node add node5").is("applied");
    join(&cluster, 4, &own, &other, "").fails(1, "conflict", "this machine is \"node4\"");
    join(&cluster, 4, &own, &Value::Null, "").fails(1, "invalid_invitation", "incomplete");
    assert_eq!(files(&cluster, 4), before);
    let log = cluster.node(1).log();
    assert_eq!(log.matches("invitation used").count(), 1, "{log}");
    assert!(!log.contains("again from"), "{log}");

    ctl(&cluster, "node remove node4").is("applied");
    let before = files(&cluster, 1);
    ctl(&cluster, "node remove node4").is("unchanged");
    assert_eq!(files(&cluster, 1), before);
    let again = ctl(&cluster, add).is("applied");
    cluster.node_mut(4).wait_end();
    join(&cluster, 4, &own, &again, "").is("applied");

    // The file has lost a node that the daemon still has.
    let rename = |text: String| text.replace("name = \"node3\"", "name = \"other\"");
    cluster.node(1).edit_config(rename);
    ctl(&cluster, "node remove node3").fails(8, "conflict", "has not applied");
}

fn an_arbiter_is_added_and_removed_twice() {
    let pair = Pair::start("");
    let cluster = &pair.cluster;
    let arbiter = Arbiter::start(cluster, PORT);
    let join = |answer: &Value| Answer::of(arbiter.command("join").stdin(invitation(answer)));
    let address = arbiter.address();
    let add = format!("arbiter add {address} --prefer 2");

    // The first invitation does not arrive in time.
    let first = ctl(cluster, &add).is("applied");
    let before = files(cluster, 1);
    let second = ctl(cluster, &add).is("unchanged");
    join(&second).fails(1, "missing_key", "lacks its key");
    assert_eq!(join(&first).is("applied")["serving"], true);
    join(&first).is("unchanged");
    join(&second).is("unchanged");

    let replace = format!("arbiter add --replace 192.0.2.1 {address}");
    ctl(cluster, &replace).is("unchanged");
    ctl(cluster, "arbiter add --replace 192.0.2.1 192.0.2.2").fails(8, "not_found", "192.0.2.1");
    ctl(cluster, &format!("{add} 192.0.2.1")).fails(8, "conflict", "192.0.2.1");
    let prefer = format!("arbiter add {address} --prefer 1");
    ctl(cluster, &prefer).fails(8, "conflict", "quorum.preferred_node");
    assert_eq!(files(cluster, 1), before);

    let remove = format!("arbiter remove {address}");
    ctl(cluster, &remove).is("applied");
    let before = files(cluster, 1);
    ctl(cluster, &remove).is("unchanged");
    assert_eq!(files(cluster, 1), before);

    let odd = sandbox::root().join("a b");
    let mut join = Command::new(program("corosync-arbiter"));
    join.arg("join").arg("--state-dir").arg(&odd);
    let said = sandbox::run(join.stdin(invitation(&first)).stdout(Stdio::piped()));
    let command = format!("--state-dir '{}' serve", odd.display());
    assert!(said.contains(&command), "{said}");
}

/// What a command has answered with `--json`.
#[derive(Debug)]
#[must_use]
struct Answer {
    status: Option<i32>,
    json: Value,
}

impl Answer {
    fn of(command: &mut Command) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = command.arg("--json").output().expect("run a tool");
        let json: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{command:?}: {error}: {output:?}"));
        assert_eq!(json["format_version"], 1);
        let status = output.status.code();
        Self { status, json }
    }

    #[track_caller]
    fn is(self, outcome: &str) -> Value {
        assert!(
            self.status == Some(0) && self.json["outcome"] == outcome,
            "{self:?}"
        );
        self.json
    }

    #[track_caller]
    fn fails(self, status: i32, code: &str, text: &str) {
        let error = self.json["error"].as_str().unwrap_or_default();
        assert!(
            self.status == Some(status) && self.json["code"] == code && error.contains(text),
            "{self:?}"
        );
    }
}

/// Runs `corosyncctl` on node 1.
fn ctl(cluster: &Cluster, line: &str) -> Answer {
    let mut command = cluster.command(1, program("corosyncctl"));
    Answer::of(command.args(line.split(' ')))
}

/// Runs `corosync join` with the invitation in an answer of `node add`.
fn join(
    cluster: &Cluster,
    machine: NodeNumber,
    directory: &Path,
    answer: &Value,
    options: &str,
) -> Answer {
    let mut command = cluster.command(machine, program("corosync"));
    command.args(["join", "--directory"]).arg(directory);
    Answer::of(
        command
            .args(options.split_whitespace())
            .stdin(invitation(answer)),
    )
}

fn invitation(answer: &Value) -> PipeReader {
    input(answer["invitation"].as_str().unwrap_or_default())
}

/// A node's configuration and key.
fn files(cluster: &Cluster, number: NodeNumber) -> (String, Vec<u8>) {
    let node = cluster.node(number);
    (
        fs::read_to_string(node.config()).expect("read a configuration"),
        fs::read(node.directory().join("authkey")).expect("read a key"),
    )
}
