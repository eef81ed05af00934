//! Outages from public reports that the diagnosis once missed or explained wrongly.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use lab::{
    Cluster, Flavour, HANG, Network, NodeNumber, Spec, eventually,
    pacemaker::Pacemaker,
    sandbox::{self, program},
    system_tests,
};

use super::history::wait_metric;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Pacemaker};
    system_tests![
        [] a_dead_port_and_a_pause_that_the_ring_survives_are_near_misses,
        [] a_dead_switch_is_one_incident,
        [] a_switch_without_power_is_not_three_cables,
        [] an_outage_that_ends_in_a_reset_of_all_nodes_has_no_known_end,
        [] a_name_that_resolves_to_loopback_is_named,
        [] a_node_on_another_port_is_not_taken_for_one_that_is_off,
        [DebianCorosync] a_node_with_the_other_daemon_is_named_on_both_sides,
        [] nodes_that_are_stopped_together_are_one_incident,
        [] both_nodes_of_a_pair_have_had_quorum,
        [] a_device_that_has_never_voted_is_among_the_missing_votes,
        [Pacemaker] a_pacemaker_that_is_starting_has_no_unclean_nodes,
        [] misspelt_and_ignored_settings_are_findings,
    ]
}

fn with_conf(token_ms: u32) -> Spec {
    Spec {
        flavour: Flavour::Ours,
        hosts: true,
        token_ms: Some(token_ms),
        ..Spec::default()
    }
}

/// Starts two nodes with these further lines in the section `quorum`.
fn pair(quorum: &str) -> Cluster {
    let mut cluster = Cluster::new(Spec {
        nodes: 2,
        ..with_conf(1_000)
    });
    for number in [1, 2] {
        let edit = |text: String| text.replace("quorum {", &format!("quorum {{\n{quorum}"));
        cluster.node(number).edit_config(edit);
        cluster.start_node(number);
    }
    wait_for(&cluster, 1, "doctor", &["2 of 2 nodes have reported"]);
    for number in [1, 2] {
        cluster.node(number).wait_log("quorum gained");
    }
    cluster
}

/// Waits until the output of a command has all these words, and returns it.
fn wait_for(cluster: &Cluster, number: NodeNumber, command: &str, words: &[&str]) -> String {
    let mut text = String::new();
    let is_shown = eventually(HANG, || {
        let output = cluster.run_on(number, program("corosyncctl"), [command]);
        text = String::from_utf8_lossy(&output.stdout).into_owned();
        words.iter().all(|it| text.contains(it)).then_some(())
    });
    assert!(is_shown.is_some(), "no {words:?} in:\n{text}");
    println!("node{number}# corosyncctl {command}\n{text}");
    text
}

/// Lets a fault last. Its length is what the test is about.
pub(super) fn last(began: Instant, length: Duration) {
    thread::sleep(length.saturating_sub(began.elapsed()));
}

fn a_dead_port_and_a_pause_that_the_ring_survives_are_near_misses() {
    let mut cluster = Cluster::start(with_conf(30_000));
    let began = Instant::now();
    cluster.network().cut(&[3], &[1, 2]);
    wait_for(
        &cluster,
        1,
        "status",
        &[
            "members that are silent: 3",
            "no messages have been delivered for",
        ],
    );
    last(began, Duration::from_secs(4));
    cluster.network().heal();
    let words = [
        "while node 3 (node3) did not answer nodes 1 (node1) and 2 (node2)",
        "corosync on node 3 (node3) was running",
        "a near miss: ",
        "after which a silent node is evicted",
    ];
    wait_for(&cluster, 2, "history", &words);
    wait_metric(&cluster, 1, "corosync_near_misses_total ");
    cluster
        .node(1)
        .wait_log("while node 3 (node3) did not respond");

    let began = Instant::now();
    cluster.node_mut(2).pause();
    wait_for(&cluster, 1, "status", &["members that are silent: 2"]);
    last(began, Duration::from_secs(4));
    cluster.node_mut(2).resume();
    let words = [
        "orosync on node 2 (node2) was not scheduled for",
        "no messages were delivered for",
    ];
    wait_for(&cluster, 1, "doctor", &words);
}

fn a_dead_switch_is_one_incident() {
    let cluster = Cluster::start(Spec {
        nodes: 8,
        links: 2,
        ..with_conf(3_000)
    });
    let wait_for_all_paths = |value: u8| {
        for number in 1..=8 {
            for peer in (1..=8).filter(|peer| *peer != number) {
                let link = format!("corosync_link_up{{node=\"{peer}\",link=\"1\"}} {value}");
                wait_metric(&cluster, number, &link);
            }
        }
    };
    wait_for_all_paths(1);
    cluster.network().lose_on(1, 100);
    wait_for(&cluster, 1, "doctor", &["link 1 between all nodes is down"]);
    wait_for_all_paths(0);
    // If a link is back within half a second, its peer may only have been paused.
    last(Instant::now(), Duration::from_secs(1));
    cluster.network().heal();
    let text = wait_for(&cluster, 1, "history", &["between all nodes was down"]);
    assert_eq!(text.matches("was down; another link").count(), 1, "{text}");
    assert!(!text.contains("switch of node"), "{text}");
}

fn a_switch_without_power_is_not_three_cables() {
    let cluster = Cluster::start(with_conf(1_000));
    (1..=3).for_each(|number| cluster.network().set_cable(number, false));
    for number in 1..=3 {
        wait_for(
            &cluster,
            number,
            "doctor",
            &["no carrier", "there is no quorum"],
        );
    }
    (1..=3).for_each(|number| cluster.network().set_cable(number, true));
    let words = [
        "Event logs from nodes 1 (node1), 2 (node2) and 3",
        "had no carrier",
    ];
    let text = wait_for(&cluster, 1, "history", &words);
    assert!(
        text.contains("the switch or the cable that they share") && !text.contains("its cable"),
        "{text}"
    );
}

fn an_outage_that_ends_in_a_reset_of_all_nodes_has_no_known_end() {
    let mut cluster = Cluster::start(with_conf(1_000));
    cluster.network().lose_on(0, 100);
    for number in 1..=3 {
        wait_for(
            &cluster,
            number,
            "history",
            &["had no quorum", "othing arrives from"],
        );
    }
    for number in 1..=3 {
        cluster.node_mut(number).kill();
    }
    cluster.network().heal();
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let text = wait_for(&cluster, 1, "doctor", &["3 of 3 nodes have reported"]);
    let outage = text.lines().find(|line| line.contains("was down"));
    assert!(
        outage
            .is_some_and(|line| line.contains("may have lasted until the nodes were in one ring")),
        "{text}"
    );
}

fn a_name_that_resolves_to_loopback_is_named() {
    let mut cluster = Cluster::new(with_conf(1_000));
    let own = Network::address(3).to_string();
    cluster
        .node(3)
        .edit_config(|text| text.replace(&own, "127.0.1.1"));
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let words = [
        "node 3 (node3) uses a loopback address",
        "/etc/hosts",
        "a new cluster waits",
    ];
    let text = wait_for(&cluster, 3, "doctor", &words);
    assert!(!text.contains("route") && !text.contains("force"), "{text}");
}

fn a_node_on_another_port_is_not_taken_for_one_that_is_off() {
    let mut cluster = Cluster::new(with_conf(1_000));
    let port = "totem {\n  interface {\n    linknumber: 0\n    mcastport: 5415\n  }\n";
    cluster
        .node(3)
        .edit_config(|text| text.replace("totem {\n", port));
    for number in 1..=3 {
        cluster.start_node(number);
    }
    for (number, address) in [(1, ".3:5405"), (3, ":5415")] {
        let words = [
            &format!("{address}, which answers"),
            "compare `ss -ulnp`",
            "a new cluster waits",
        ];
        let text = wait_for(&cluster, number, "doctor", &words);
        assert!(
            !text.contains("force") && !text.contains("not running"),
            "{text}"
        );
    }
}

fn a_node_with_the_other_daemon_is_named_on_both_sides() {
    let mut cluster = Cluster::new(with_conf(1_000));
    let original = fs::canonicalize("/usr/sbin/corosync").expect("Debian's corosync");
    cluster.node_mut(3).install(Some(original));
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let words = ["packets from node 3 (node3)", "compare `corosync -v`"];
    wait_for(&cluster, 1, "doctor", &words);
    let words = ["the original corosync runs here", "compare `corosync -v`"];
    wait_for(&cluster, 3, "doctor", &words);
}

fn nodes_that_are_stopped_together_are_one_incident() {
    let mut cluster = Cluster::start(with_conf(30_000));
    for number in [2, 3] {
        cluster.node_mut(number).terminate();
    }
    let stopped = "corosync on nodes 2 (node2) and 3 (node3) was stopped";
    let text = wait_for(&cluster, 1, "doctor", &[stopped, "there is no quorum"]);
    assert!(
        !text.contains("reachable from") && !text.contains("ended"),
        "{text}"
    );
    wait_for(&cluster, 1, "history", &[&stopped[1..]]);
}

fn both_nodes_of_a_pair_have_had_quorum() {
    let cluster = pair("two_node: 1");
    cluster.network().cut(&[1], &[2]);
    for number in [1, 2] {
        cluster.node(number).wait_log("quorum kept");
    }
    last(Instant::now(), Duration::from_secs(2));
    cluster.network().heal();
    wait_for(
        &cluster,
        1,
        "doctor",
        &["critical  two partitions had quorum"],
    );
    wait_for(
        &cluster,
        2,
        "history",
        &["Two partitions had quorum", "for at least"],
    );
}

fn a_device_that_has_never_voted_is_among_the_missing_votes() {
    let mut cluster = pair("device {\nmodel: net\nvotes: 1\nnet {\nhost: 192.0.2.1\n}\n}");
    cluster.node_mut(2).terminate();
    let missing = "so far; missing votes: node 2 (node2), and the quorum device";
    wait_for(&cluster, 1, "history", &[missing]);
}

fn a_pacemaker_that_is_starting_has_no_unclean_nodes() {
    // The first election waits for `dc-deadtime`.
    let cib = r#"<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-deadtime" name="dc-deadtime" value="1h"/>
      </cluster_property_set>
    </crm_config>
    <nodes><node id="1" uname="node1"/><node id="2" uname="node2"/></nodes>
    <resources/>
    <constraints/>
  </configuration>
  <status/>
</cib>"#;
    let cluster = pair("two_node: 1");
    let _pacemaker = Pacemaker::start_with(&cluster, cib);
    let text = wait_for(&cluster, 1, "doctor", &["there is no fence device"]);
    assert!(
        text.contains("pacemaker has no DC yet")
            && !text.contains("unclean")
            && !text.contains("has not noticed"),
        "{text}"
    );
}

fn misspelt_and_ignored_settings_are_findings() {
    let cluster = pair("two_nodes: 1\nexpected_votes: 1");
    let words = ["did you mean `two_node`?", "expected_votes is 1, but"];
    wait_for(&cluster, 1, "doctor", &words);
}
