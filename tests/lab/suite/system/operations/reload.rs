//! Files that are edited by hand or by other tools, and do not take effect as they are written.

use std::{fs, time::Duration};

use lab::{Cluster, Flavour, HANG, NodeNumber, Spec, eventually, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::DebianCorosync;
    system_tests![
        [DebianCorosync] a_setting_is_reloaded_on_one_node_after_the_other,
        [] nodes_are_added_and_removed_on_one_node_after_the_other,
        [] files_that_differ_fail_corosyncctl_and_end_no_force,
        [] a_refused_file_with_more_nodes_and_a_long_timeout_costs_no_failover,
        [] one_reload_is_enough_although_the_file_arrives_later,
        [] status_shows_a_file_that_is_not_applied,
        [] doctor_says_that_a_new_cluster_name_needs_all_nodes_stopped,
        [] what_if_knows_that_restarted_nodes_need_quorum_by_their_file,
        [] doctor_names_the_keys_that_a_node_left_in_the_list_disables,
    ]
}

fn a_setting_is_reloaded_on_one_node_after_the_other() {
    let site = Site::start();
    let token = "corosyncctl config get totem.token";
    for number in ALL {
        assert_eq!(site.succeed(1, token), "1000\n");
        site.edit(number, "token = 1000", "token = 1500");
        let debian = site
            .cluster
            .run_on(number, "/usr/sbin/corosync-cfgtool", ["-R"]);
        assert!(debian.status.success(), "{debian:?}");
    }
    for number in ALL {
        site.wait_for(number, token, "1500");
    }
    let history = site.succeed(1, "corosyncctl history --json");
    assert!(!history.contains("reload_refused"), "{history}");
}

fn nodes_are_added_and_removed_on_one_node_after_the_other() {
    let mut site = Site::start();
    for (number, text) in [(1, "file: 2, 3."), (2, "file: 3."), (3, "Done")] {
        site.write(number, 4, 1);
        let said = site.succeed(number, RELOAD);
        assert!(said.contains(text), "{said}");
    }
    site.write(4, 4, 1);
    site.cluster.start_node(4);
    site.wait_for(1, STATUS, "4 present, 4 expected");

    // The removed node gets the file first, although it cannot use it.
    for number in [4, 1, 2, 3] {
        site.write(number, 3, 1);
        let said = site.succeed(number, RELOAD);
        assert_eq!(said.contains("Not applied"), number != 3, "{said}");
    }
    site.stop(4);
    site.wait_for(1, STATUS, "3 of 3 nodes");
}

fn files_that_differ_fail_corosyncctl_and_end_no_force() {
    let mut site = Site::start();
    site.stop(3);
    site.cluster.wait_ring(&[1, 2]);
    site.succeed(1, "corosync-quorumtool -e 2");
    site.wait_for(1, STATUS, "Forced:");
    site.edit(1, "token = 1000", "token = 1500");
    site.succeed(1, RELOAD);
    let (has_succeeded, said) = site.run(1, "corosyncctl reload");
    assert!(!has_succeeded && said.contains("totem.token is"), "{said}");
    assert!(site.succeed(1, STATUS).contains("Forced:"));
}

fn a_refused_file_with_more_nodes_and_a_long_timeout_costs_no_failover() {
    let mut site = Site::start();
    for number in ALL {
        site.write(number, 5, 2);
        site.edit(number, "token = 1000", "token = 300000");
    }
    site.edit(3, "nodeid = 5", "nodeid = 4");
    let (has_succeeded, said) = site.run(1, RELOAD);
    assert!(!has_succeeded && !said.contains("node 1:"), "{said}");
    for number in ALL {
        site.write(number, 3, 1);
    }
    site.succeed(1, "corosyncctl quorum what-if --lost 3");
    // The others wait for the lease of a silent node.
    site.cluster.network().cut(&[1, 2], &[3]);
    site.cluster.wait_ring(&[1, 2]);
    site.wait_for(1, STATUS, "2 of 3 nodes");
    site.cluster.wait_quorum(&[1, 2]);
}

/// As `pvecm add` while pmxcfs lags on two nodes.
fn one_reload_is_enough_although_the_file_arrives_later() {
    let mut site = Site::start();
    site.write(1, 4, 2);
    site.succeed(1, RELOAD);
    site.write(4, 4, 2);
    site.cluster.start_node(4);
    site.cluster.node(2).wait_log("no node has applied it");
    let lines = || site.cluster.node(2).log().matches("reload: ").count();
    let before = lines();
    let more = eventually(Duration::from_secs(5), || (lines() > before).then_some(()));
    assert!(more.is_none(), "{}", site.cluster.node(2).log());
    site.write(2, 4, 2);
    site.write(3, 4, 2);
    site.wait_for(3, STATUS, "4 present, 4 expected");

    // Only the version changes.
    site.write(1, 4, 3);
    site.succeed(1, RELOAD);
    for number in 2..=4 {
        site.write(number, 4, 3);
    }
    site.wait_for(3, "corosyncctl config get totem.config_version", "3\n");
}

fn status_shows_a_file_that_is_not_applied() {
    let site = Site::start();
    site.edit(1, "token = 1000", "token = 1500");
    site.wait_for(1, STATUS, "not applied: totem.");
    site.succeed(1, RELOAD);
    site.wait_for(2, STATUS, "the file differed on node 1");
    site.write(1, 3, 1);
    site.succeed(1, RELOAD);
    let said = site.succeed(1, STATUS);
    assert!(!said.contains("applied"), "{said}");
}

/// As after `crm cluster rename`.
fn doctor_says_that_a_new_cluster_name_needs_all_nodes_stopped() {
    let mut site = Site::start();
    for number in ALL {
        site.edit(number, "cluster_name = \"test\"", "cluster_name = \"shop\"");
    }
    site.wait_for(1, "corosyncctl doctor", "needs all nodes stopped");
    ALL.into_iter().for_each(|number| site.stop(number));
    for number in ALL {
        site.cluster.start_node(number);
    }
    site.wait_for(1, STATUS, "3 present, 3 expected");
    site.cluster.wait_quorum(&ALL);
}

fn what_if_knows_that_restarted_nodes_need_quorum_by_their_file() {
    let mut site = Site::start();
    for number in ALL {
        site.stop(number);
        site.write(number, 5, 1);
    }
    site.cluster.start_node(1);
    site.cluster.wait_ring(&[1]);
    site.wait_for(1, "corosyncctl quorum explain", "No single node would");
    for (number, is_enough) in [(2, false), (3, true)] {
        let question = format!("corosyncctl quorum what-if --back {number}");
        let (is_predicted, said) = site.run(1, &question);
        assert_eq!(is_predicted, is_enough, "{said}");
        site.cluster.start_node(number);
        site.cluster.wait_ring(&ALL[..usize::from(number)]);
        for name in ["Why:", "Votes:"] {
            let line = said.lines().find_map(|it| it.trim().strip_prefix(name));
            site.wait_for(1, "corosyncctl quorum explain", line.expect(name).trim());
        }
    }
}

/// As after `crm cluster remove`.
fn doctor_names_the_keys_that_a_node_left_in_the_list_disables() {
    let mut site = Site::start();
    site.stop(3);
    site.cluster.wait_ring(&[1, 2]);
    for number in [1, 2] {
        site.edit(
            number,
            "[quorum]\n",
            "[quorum]\nexpected_votes = 2\ntwo_node = true\n",
        );
    }
    site.succeed(1, RELOAD);
    let advice = "corosyncctl node remove 3";
    site.wait_for(
        1,
        "corosyncctl doctor",
        "expected_votes or two_node is set for a smaller cluster",
    );
    site.wait_for(1, "corosyncctl doctor", advice);
    site.succeed(1, advice);
    site.wait_for(1, STATUS, "2 expected, 1 needed");
}

/// Three running nodes with `config_version` 1. Two more machines are not listed.
struct Site {
    cluster: Cluster,
    /// The file of each machine, with all five nodes.
    files: Vec<String>,
}

impl Site {
    fn start() -> Self {
        let cluster = Cluster::new(Spec {
            flavour: Flavour::Ours,
            nodes: 5,
            ..Spec::with_quorum()
        });
        let read = |number| fs::read_to_string(cluster.node(number).config()).expect("a file");
        let files = (1..=5).map(read).collect();
        let mut site = Self { cluster, files };
        for number in ALL {
            site.write(number, 3, 1);
            site.cluster.start_node(number);
        }
        site.cluster.wait_ring(&ALL);
        site.cluster.wait_quorum(&ALL);
        site
    }

    /// Gives a machine a file that lists so many nodes.
    fn write(&self, number: NodeNumber, nodes: u32, version: u32) {
        let whole = &self.files[usize::from(number) - 1];
        let end = whole.find(&format!("\n[[nodelist.node]]\nnodeid = {}", nodes + 1));
        let totem = format!("[totem]\nconfig_version = {version}\n");
        let text = whole[..end.unwrap_or(whole.len())].replace("[totem]\n", &totem);
        self.cluster.node(number).edit_config(|_| text);
    }

    fn edit(&self, number: NodeNumber, from: &str, to: &str) {
        self.cluster.node(number).edit_config(|text| {
            assert!(text.contains(from), "{text}");
            text.replace(from, to)
        });
    }

    /// Runs one of our tools. Returns whether it succeeds, and all that it prints.
    fn run(&self, number: NodeNumber, line: &str) -> (bool, String) {
        let (tool, arguments) = line.split_once(' ').expect("a tool with arguments");
        let output = self
            .cluster
            .run_on(number, sandbox::program(tool), arguments.split(' '));
        let said = [output.stdout, output.stderr].concat();
        (
            output.status.success(),
            String::from_utf8_lossy(&said).into_owned(),
        )
    }

    #[track_caller]
    fn succeed(&self, number: NodeNumber, line: &str) -> String {
        let (has_succeeded, said) = self.run(number, line);
        assert!(has_succeeded, "{line}: {said}");
        said
    }

    #[track_caller]
    fn wait_for(&self, number: NodeNumber, line: &str, text: &str) {
        let found = eventually(HANG, || {
            self.run(number, line).1.contains(text).then_some(())
        });
        assert!(
            found.is_some(),
            "no {text:?} in {}",
            self.run(number, line).1
        );
    }

    fn stop(&mut self, number: NodeNumber) {
        self.cluster.node_mut(number).terminate();
        self.cluster.node_mut(number).wait_end();
    }
}

const ALL: [NodeNumber; 3] = [1, 2, 3];
const RELOAD: &str = "corosync-cfgtool -R";
const STATUS: &str = "corosyncctl status";
