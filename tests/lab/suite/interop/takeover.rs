//! `corosyncctl takeover` on three nodes with Debian's corosync, pacemaker, systemd and SSH.

mod rounds;

use std::{
    env,
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use lab::{
    containers::{CLUSTER_PACKAGES, Containers},
    sandbox, system_tests,
};

use self::rounds::a_resource_keeps_running_through_many_changes_while_nodes_die;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    let mut tests = system_tests![
        [Machines(CLUSTER_PACKAGES)] a_cluster_migrates_and_rolls_back_while_a_resource_keeps_running,
    ];
    // They take half an hour. `tests/run takeover` runs them.
    if env::var_os(rounds::NUMBER).is_some() {
        tests.extend(system_tests![
            [Machines(CLUSTER_PACKAGES)] all_nodes_roll_back_if_the_new_daemon_does_not_start_on_one,
            [Machines(CLUSTER_PACKAGES)] a_resource_keeps_running_through_many_changes_while_nodes_die,
        ]);
    }
    tests
}

fn a_cluster_migrates_and_rolls_back_while_a_resource_keeps_running() {
    let mut nodes = Containers::boot_cluster(3, CIB);
    nodes.wait(2, IS_SUPERVISED);
    let process = nodes.run(2, PROCESS);
    assert_eq!(daemons(&nodes), ["corosync"; 3]);

    // The other nodes get the package from this one.
    nodes.run(1, "dpkg --install /opt/ours.deb");
    let report = nodes.run(1, "corosyncctl takeover --check");
    assert!(report.ends_with("all nodes can migrate to the new daemon"), "{report}");
    assert!(report.contains("a silent or paused node stays a member for"), "{report}");
    for number in [2, 3] {
        nodes.run(number, IS_UNTOUCHED);
    }
    let report = nodes.run(1, "corosyncctl takeover");
    assert!(report.ends_with("all nodes run the new daemon"), "{report}");
    nodes.wait(2, IS_SUPERVISED);
    assert_eq!(daemons(&nodes), ["corosync in Rust"; 3]);
    // Their copy of the package is complete.
    nodes.run(2, "test -e /etc/apparmor.d/corosync && test -e /etc/needrestart/conf.d/corosync.conf");
    assert_eq!(nodes.run(2, PROCESS), process, "the resource must keep running");

    // During the rollback, the leading node loses power when all nodes have stopped their daemon.
    let mut command = nodes.command(1, "corosyncctl takeover --back");
    let mut leader = command.stdout(Stdio::piped()).spawn().expect("run nsenter, a part of util-linux");
    let report = BufReader::new(leader.stdout.take().expect("stdout is a pipe"));
    let stopped = report.lines().map_while(Result::ok).find(|line| line.contains("has been stopped"));
    assert!(stopped.is_some(), "the nodes do not change: {:?}", leader.wait());
    nodes.cut_power(1);
    leader.wait().expect("wait for a child");
    nodes.power_on(&[1]);
    nodes.wait(2, IS_SUPERVISED);
    let daemons = daemons(&nodes);
    assert!(daemons.iter().all(|daemon| *daemon == daemons[0]), "{daemons:?}");
    assert_eq!(nodes.run(2, PROCESS), process, "the resource must keep running");
    assert_eq!(nodes.run(2, "crm_attribute --query --quiet --name dc-deadtime"), "2s");
    nodes.run(2, &format!("kill {process}"));
    nodes.wait(2, &format!("now=$({PROCESS}) && [ $now -ne 0 ] && [ $now -ne {process} ]"));
}

fn all_nodes_roll_back_if_the_new_daemon_does_not_start_on_one() {
    let nodes = Containers::boot_cluster(3, CIB);
    nodes.wait(2, IS_SUPERVISED);
    let process = nodes.run(2, PROCESS);
    nodes.run(3, OLD_DAEMON_ONLY);

    nodes.run(1, "dpkg --install /opt/ours.deb");
    let output =
        nodes.command(1, "corosyncctl takeover").output().expect("run nsenter, a part of util-linux");
    let report = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert!(report.ends_with("the migration failed: all nodes run corosync, as before\n"), "{report}");
    nodes.wait(2, IS_SUPERVISED);
    assert_eq!(daemons(&nodes), ["corosync"; 3]);
    assert_eq!(nodes.run(2, PROCESS), process, "the resource must keep running");
}

/// The running daemon of each node.
fn daemons(nodes: &Containers) -> [&'static str; 3] {
    [1, 2, 3].map(|number| {
        let version = nodes.run(number, "/proc/$(systemctl show --property MainPID --value corosync)/exe -v");
        if version.contains("corosync in Rust") { "corosync in Rust" } else { "corosync" }
    })
}

/// The process of the resource.
const PROCESS: &str = "systemctl show --property MainPID --value work";

/// Makes the service fail to start while this project's package is installed. `takeover --check` does not detect that.
const OLD_DAEMON_ONLY: &str = r"
    mkdir -p /etc/systemd/system/corosync.service.d
    printf '[Service]\nExecStartPre=/usr/bin/test ! -e /usr/sbin/corosyncctl\n' >/etc/systemd/system/corosync.service.d/old.conf
    systemctl daemon-reload
";

/// Whether a node has corosync's package, and nothing of a takeover. Only this project's package has a version with an epoch.
const IS_UNTOUCHED: &str = r"
    ! test -e /var/lib/corosync-takeover &&
    dpkg-query --show --showformat '${Version}\n' corosync | grep --quiet --invert-match :
";

/// Whether pacemaker runs on all nodes and supervises the resource, and no takeover is in progress.
const IS_SUPERVISED: &str = r#"
    crm_mon -1 | grep -q "Online: \[ node1 node2 node3 \]" && crm_mon -1 | grep -q "work.*Started node2$" &&
    ! crm_attribute --query --quiet --name corosync-takeover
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
