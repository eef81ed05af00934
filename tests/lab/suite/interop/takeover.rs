//! `corosyncctl takeover` on nodes with Debian's corosync, pacemaker, systemd and SSH.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use lab::{
    Network, NodeNumber,
    containers::{CLUSTER_PACKAGES, Containers},
    sandbox, system_tests,
};

use super::package::IS_INTACT;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(CLUSTER_PACKAGES)] a_cluster_migrates_and_rolls_back_while_a_resource_keeps_running,
        [Machines(DEVICE_PACKAGES)] two_nodes_with_a_qdevice_get_corosync_rs_and_lose_it_again_without_restarting_a_resource,
        [Machines(CLUSTER_PACKAGES)] all_nodes_roll_back_if_the_new_daemon_does_not_start_on_one,
    ]
}

fn a_cluster_migrates_and_rolls_back_while_a_resource_keeps_running() {
    let mut nodes = Containers::boot_cluster(3, CIB);
    nodes.wait(2, IS_SUPERVISED);
    let process = nodes.run(2, PROCESS);
    assert_eq!(daemons(&nodes), ["corosync"; 3]);

    nodes.run_on(&[1, 2], INSTALL);
    let refusal = nodes.run(1, "! corosyncctl takeover");
    assert!(
        refusal.contains("node3: the package corosync-rs is not installed"),
        "{refusal}"
    );
    nodes.run(3, INSTALL);
    let report = nodes.run(1, "corosyncctl takeover --check");
    assert!(
        report.ends_with("all nodes can migrate to corosync-rs"),
        "{report}"
    );
    assert!(
        report.contains("a silent or paused node stays a member for"),
        "{report}"
    );
    nodes.run_on(&[1, 2, 3], IS_UNTOUCHED);
    let report = nodes.run(1, "corosyncctl takeover");
    assert!(report.ends_with("all nodes run corosync-rs"), "{report}");
    nodes.wait(2, IS_SUPERVISED);
    assert_eq!(daemons(&nodes), ["corosync-rs"; 3]);
    assert_eq!(
        nodes.run(2, PROCESS),
        process,
        "the resource must keep running"
    );

    // During the rollback, the leading node loses power when all nodes have stopped their daemon.
    let mut command = nodes.command(1, "corosyncctl takeover --back");
    let mut leader = command
        .stdout(Stdio::piped())
        .spawn()
        .expect("run nsenter, a part of util-linux");
    let report = BufReader::new(leader.stdout.take().expect("stdout is a pipe"));
    let stopped = report
        .lines()
        .map_while(Result::ok)
        .find(|line| line.contains("has been stopped"));
    assert!(
        stopped.is_some(),
        "the nodes do not change: {:?}",
        leader.wait()
    );
    nodes.cut_power(1);
    leader.wait().expect("wait for a child");
    nodes.power_on(&[1]);
    nodes.wait(2, IS_SUPERVISED);
    let daemons = daemons(&nodes);
    assert!(
        daemons.iter().all(|daemon| *daemon == daemons[0]),
        "{daemons:?}"
    );
    assert_eq!(
        nodes.run(2, PROCESS),
        process,
        "the resource must keep running"
    );
    assert_eq!(
        nodes.run(2, "crm_attribute --query --quiet --name dc-deadtime"),
        "2s"
    );
    nodes.run(2, &format!("kill {process}"));
    nodes.wait(
        2,
        &format!("now=$({PROCESS}) && [ $now -ne 0 ] && [ $now -ne {process} ]"),
    );
}

fn two_nodes_with_a_qdevice_get_corosync_rs_and_lose_it_again_without_restarting_a_resource() {
    let mut nodes = Containers::create_cluster(2, 1, CIB, DEVICE_PACKAGES);
    let host = Network::address(3);
    let device = format!(
        r"device {{\nmodel: net\nvotes: 1\nnet {{\nhost: {host}\ntls: off\nalgorithm: ffsplit\n}}\n}}"
    );
    for number in [1, 2] {
        let configure =
            format!(r"sed -i 's/corosync_votequorum/&\n{device}/' /etc/corosync/corosync.conf");
        nodes.prepare(
            number,
            &format!("{configure}; systemctl --quiet --root=/ enable corosync-qdevice"),
        );
    }
    nodes.prepare(3, "systemctl --quiet --root=/ disable corosync pacemaker");
    nodes.power_on(&[3]);
    nodes.run(
        3,
        "mkdir -p /run/corosync-qnetd && systemd-run corosync-qnetd -f -s off",
    );
    nodes.power_on(&[1, 2]);
    go_there_and_back(
        &nodes,
        &[1, 2],
        "corosync-quorumtool -s | grep '^Total votes: *3'",
    );
}

/// Installs the package, migrates, rolls back and purges the package. `condition` must hold on all
/// nodes after each step.
fn go_there_and_back(nodes: &Containers, numbers: &[NodeNumber], condition: &str) {
    let is_supervised = if numbers.len() == 2 {
        IS_SUPERVISED.replace(" node3", "")
    } else {
        IS_SUPERVISED.to_owned()
    };
    let settle = |daemon: &str| {
        nodes.wait(2, &is_supervised);
        for &number in numbers {
            nodes.wait(number, condition);
            assert_eq!(daemon_of(nodes, number), daemon);
        }
        nodes.run_on(numbers, IS_INTACT);
        nodes.run(2, PROCESS)
    };
    let process = settle("corosync");
    nodes.run_on(numbers, INSTALL);
    for (command, daemon) in [
        ("corosyncctl takeover", "corosync-rs"),
        ("corosyncctl takeover --back", "corosync"),
    ] {
        println!("{}", nodes.run(1, command));
        assert_eq!(settle(daemon), process, "the resource must keep running");
    }
    let ring = nodes.wait_ring(numbers);
    nodes.run_on(numbers, "dpkg --purge corosync-rs");
    assert_eq!(
        (settle("corosync"), nodes.wait_ring(numbers)),
        (process, ring)
    );
}

fn all_nodes_roll_back_if_the_new_daemon_does_not_start_on_one() {
    let nodes = Containers::boot_cluster(3, CIB);
    nodes.wait(2, IS_SUPERVISED);
    let process = nodes.run(2, PROCESS);
    nodes.run(3, OLD_DAEMON_ONLY);

    nodes.run_on(&[1, 2, 3], INSTALL);
    let output = nodes
        .command(1, "corosyncctl takeover")
        .output()
        .expect("run nsenter, a part of util-linux");
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert!(
        report.ends_with("the migration failed: all nodes run corosync, as before\n"),
        "{report}"
    );
    nodes.wait(2, IS_SUPERVISED);
    assert_eq!(daemons(&nodes), ["corosync"; 3]);
    assert_eq!(
        nodes.run(2, PROCESS),
        process,
        "the resource must keep running"
    );
}

/// The running daemon of each node.
fn daemons(nodes: &Containers) -> [&'static str; 3] {
    [1, 2, 3].map(|number| daemon_of(nodes, number))
}

fn daemon_of(nodes: &Containers, number: NodeNumber) -> &'static str {
    let version = nodes.run(
        number,
        "/proc/$(systemctl show --property MainPID --value corosync)/exe -v",
    );
    if version.contains("corosync-rs") {
        "corosync-rs"
    } else {
        "corosync"
    }
}

/// The process of the resource.
const PROCESS: &str = "systemctl show --property MainPID --value work";

/// Makes the service fail to start while this daemon is selected. `takeover --check` does not
/// detect that.
const OLD_DAEMON_ONLY: &str = r"
    mkdir -p /etc/systemd/system/corosync.service.d
    printf '[Service]\nExecStartPre=/usr/bin/test ! -L /usr/sbin/corosync\n' >/etc/systemd/system/corosync.service.d/old.conf
    systemctl daemon-reload
";

const INSTALL: &str = "dpkg --install /opt/ours.deb";

/// Whether corosync is selected, and nothing of a takeover is left.
const IS_UNTOUCHED: &str =
    "! test -e /var/lib/corosync-agent/takeover.json && test $(corosync-select) = corosync";

const DEVICE_PACKAGES: &[&str] = &[
    "openssh-server",
    "openssh-client",
    "corosync-qdevice",
    "corosync-qnetd",
];

/// Whether pacemaker runs on all nodes and supervises the resource, and no takeover is in progress.
const IS_SUPERVISED: &str = r#"
    crm_mon -1 | grep -q "Online: \[ node1 node2 node3 \]" && crm_mon -1 | grep -q "work.*Started node2$" &&
    ! cibadmin --query | grep corosync-maintenance
"#;

const CIB: &str = r#"<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-stonith" name="stonith-enabled" value="false"/>
        <nvpair id="options-deadtime" name="dc-deadtime" value="2s"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <primitive id="work" class="systemd" type="work">
        <operations><op id="work-monitor" name="monitor" interval="1s"/></operations>
      </primitive>
    </resources>
    <constraints><rsc_location id="place" rsc="work" node="node2" score="50"/></constraints>
    <rsc_defaults>
      <meta_attributes id="defaults"><nvpair id="defaults-stickiness" name="resource-stickiness" value="100"/></meta_attributes>
    </rsc_defaults>
  </configuration>
  <status/>
</cib>
"#;
