//! The admin API of real daemons, as other programs than ours use it.

use std::{
    fs,
    process::{Command, Stdio},
};

use lab::{Cluster, HANG, NodeNumber, eventually, sandbox, system_tests};
use serde_json::{Value, json};

use super::history::cluster;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Prometheus;
    system_tests![
        [Prometheus] curl_gets_all_members_and_the_health_and_promtool_accepts_the_metrics,
    ]
}

fn curl(cluster: &Cluster, number: NodeNumber, path: &str) -> Vec<u8> {
    let url = format!("http://localhost{path}");
    cluster
        .run_on(
            number,
            "curl",
            ["-s", "--abstract-unix-socket", "corosync-admin", &url],
        )
        .stdout
}

/// Waits for an answer of node 1 that is as wanted.
fn wait(cluster: &Cluster, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let get = || serde_json::from_slice(&curl(cluster, 1, path)).unwrap_or(Value::Null);
    eventually(HANG, || Some(get()).filter(&is_wanted))
        .unwrap_or_else(|| panic!("{path}: {:#}", get()))
}

fn curl_gets_all_members_and_the_health_and_promtool_accepts_the_metrics() {
    let mut cluster = cluster();
    let _client = cluster
        .network()
        .node(2)
        .enter(|| corosync_client::cpg::Client::connect(None).expect("connected"));
    let is_whole = |state: &Value| {
        state["host"]["late"] == json!([]) && state["events_omitted"] == json!(false)
    };
    let members = wait(&cluster, "/v1/members?since_ms=0", |it| {
        (0..2).all(|at| is_whole(&it["others"][at]))
    });
    for (other, node) in members["others"]
        .as_array()
        .expect("a list")
        .iter()
        .zip([2, 3])
    {
        let host = &other["host"];
        assert_eq!(
            (&other["node"], &other["events"][0]["kind"]),
            (&json!(node), &json!("started"))
        );
        assert!(
            host["disk"]["write_us"].is_u64()
                && host["files"]["digest"] == host["config"]["digest"],
            "{host}"
        );
        assert_eq!(host["clients"], json!([]));
    }
    wait(&cluster, "/health", |health| {
        health["is_healthy"] == json!(true)
    });

    for (command, refusal) in [
        (
            json!({ "command": "reload", "dry_run": true }),
            "unknown field",
        ),
        (
            json!({ "command": "admit", "node": 77 }),
            "node 77 is not in the node list",
        ),
    ] {
        let (body, url) = (command.to_string(), "http://localhost/v1/commands");
        let said = cluster
            .run_on(
                1,
                "curl",
                [
                    "-s",
                    "--abstract-unix-socket",
                    "corosync-admin",
                    "-d",
                    &body,
                    url,
                ],
            )
            .stdout;
        let said = String::from_utf8_lossy(&said);
        assert!(said.contains(refusal), "{command}: {said}");
    }

    let file = sandbox::root().join("metrics");
    fs::write(&file, curl(&cluster, 2, "/metrics")).expect("written");
    assert!(
        fs::read_to_string(&file)
            .expect("text")
            .contains("\ncorosync_link_sent_bytes_total{")
    );
    let metrics = Stdio::from(fs::File::open(&file).expect("opened"));
    let checked = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(metrics)
        .output()
        .expect("it runs");
    assert!(checked.status.success(), "{checked:?}");

    for number in [2, 3] {
        cluster.node_mut(number).kill();
    }
    wait(&cluster, "/health", |health| {
        health["reason"] == json!("no quorum: 1 more vote is needed")
    });
    // Its machine rejects the hellos.
    wait(&cluster, "/v1/node", |state| {
        let lost = &state["nodes"]["3"];
        lost["down"].is_string() && lost["links"][0]["refused_ms_ago"].is_u64()
    });
}
