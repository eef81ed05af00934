//! `corosyncctl restart` on three nodes with pacemaker and systemd.

use std::{env, time::Instant};

use lab::{NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    let mut tests = system_tests![[Machines(&[])] resources_keep_running_and_the_maintenance_ends];
    // They take ten minutes. `tests/run restarts` runs them.
    if env::var_os(ROUNDS).is_some() {
        tests.extend(system_tests![
            [Machines(&[])] many_rolling_restarts_of_which_half_are_killed,
            [Machines(&[])] the_maintenance_lasts_until_the_node_is_back,
        ]);
    }
    tests
}

fn resources_keep_running_and_the_maintenance_ends() {
    let cluster = Cluster::boot();
    // pcs and crmsh leave this behind, and it would take precedence.
    cluster
        .nodes
        .run(1, "crm_attribute --name maintenance-mode --update false");
    let report = cluster.nodes.run(1, "corosyncctl restart node2");
    assert!(report.ends_with("1 of 3 nodes have restarted"), "{report}");
    cluster.nodes.run(1, &format!("! {IS_IN_MAINTENANCE}"));
    cluster.check();

    // The administrator's maintenance stays. The tool dies during that of the restart.
    cluster
        .nodes
        .run(1, "crm_attribute --name maintenance-mode --update true");
    let daemon = cluster.nodes.run(1, DAEMON);
    cluster.nodes.run(
        3,
        "corosyncctl restart node1 >/dev/null 2>&1 & echo $! >/run/tool",
    );
    cluster
        .nodes
        .wait(1, &format!("[ -e {STEP} ] || [ $({DAEMON}) != {daemon} ]"));
    cluster.nodes.run(3, "kill -KILL $(cat /run/tool) || true");
    cluster.nodes.wait(1, &format!("[ ! -e {STEP} ]"));
    assert_ne!(cluster.nodes.run(1, DAEMON), daemon);
    assert_eq!(
        cluster
            .nodes
            .run(1, "crm_attribute --name maintenance-mode --query --quiet"),
        "true"
    );
    cluster
        .nodes
        .run(1, "crm_attribute --name maintenance-mode --delete");
    cluster.check();
}

fn many_rolling_restarts_of_which_half_are_killed() {
    let rounds: u32 = env::var(ROUNDS)
        .ok()
        .and_then(|rounds| rounds.parse().ok())
        .expect("a number");
    let cluster = Cluster::boot();
    let mut seconds = 0.0;
    for (round, on) in (0..rounds).zip(ALL.into_iter().cycle()) {
        let (start, before) = (Instant::now(), cluster.nodes.run_on(&ALL, DAEMON));
        if round % 2 == 0 {
            cluster.nodes.run(on, "corosyncctl restart --rolling");
            seconds = start.elapsed().as_secs_f64();
        } else {
            let after = seconds * f64::from(round) / f64::from(rounds);
            let killed =
                format!("timeout -s KILL {after:.2} corosyncctl restart --rolling; status=$?");
            let status = cluster
                .nodes
                .run(on, &format!("{killed} >/dev/null; echo; echo $status"));
            assert!(
                matches!(status.lines().last(), Some("0" | "137")),
                "{status}"
            );
            println!("killed after {after:.1} s: {status:?}");
            // This query follows a request that was on its way.
            cluster.nodes.wait(on, "corosyncctl key status");
        }
        cluster.check();
        let after = cluster.nodes.run_on(&ALL, DAEMON);
        let restarted = before
            .iter()
            .zip(&after)
            .filter(|(before, after)| before != after)
            .count();
        println!(
            "round {round}: {restarted} nodes have restarted in {:.0?}",
            start.elapsed()
        );
        assert!(round % 2 == 1 || restarted == 3);
    }
}

fn the_maintenance_lasts_until_the_node_is_back() {
    let mut cluster = Cluster::boot();
    let fail_restart = |nodes: &Containers| {
        nodes.run(2, REFUSE_START);
        nodes.run(1, "corosyncctl restart node2 >/dev/null 2>&1 &");
        nodes.wait(2, "systemctl is-failed corosync");
    };
    fail_restart(&cluster.nodes);
    cluster
        .nodes
        .run(2, "systemctl kill --signal KILL corosync-restart");
    cluster.nodes.wait(1, "crm_mon -1 | grep -q 'OFFLINE.*node2' && timeout 5 crmadmin -S $(crmadmin -Dq 2>&1) | grep -q S_IDLE");
    cluster.nodes.run(1, IS_IN_MAINTENANCE);
    cluster
        .nodes
        .run(2, "rm /etc/refuse && systemctl start corosync");
    cluster.check();

    // A refusal of the node's service reaches the tool.
    cluster.nodes.run(
        1,
        &format!("cibadmin --create --scope crm_config --xml-text '{FOREIGN_SET}'"),
    );
    let report = cluster.nodes.run(1, "! corosyncctl restart node3");
    assert!(report.contains("another restart or takeover"), "{report}");
    cluster
        .nodes
        .run(1, &format!("cibadmin --delete --xml-text '{FOREIGN_SET}'"));
    cluster.check();
    cluster.nodes.run(1, "corosyncctl restart node3");

    // The node loses its power in the middle.
    fail_restart(&cluster.nodes);
    cluster
        .nodes
        .run(2, "rm /etc/refuse && systemctl enable corosync");
    cluster.nodes.cut_power(2);
    cluster.nodes.run(1, IS_IN_MAINTENANCE);
    cluster.nodes.power_on(&[2]);
    cluster.nodes.wait(2, &format!("[ ! -e {STEP} ]"));
    cluster
        .nodes
        .run(1, "! cibadmin --query | grep corosync-maintenance");
}

struct Cluster {
    nodes: Containers,
    /// The processes of the resources on each node.
    processes: Vec<String>,
}

impl Cluster {
    fn boot() -> Self {
        let nodes = Containers::boot(3, 1, &[]);
        nodes.install_daemon();
        nodes.run_on(&ALL, START);
        nodes.wait(1, "crm_mon -1 | grep -q 'Online: . node1 node2 node3 .'");
        nodes.run_on(&ALL, "attrd_updater --name ready --update 'yes & \"no\"'");
        nodes.wait(1, "[ $(cibadmin --query | grep -c 'name=\"ready\"') = 3 ]");
        nodes.run(1, ADD_RESOURCES);
        nodes.wait(1, IS_SUPERVISED);
        let processes = nodes.run_on(&ALL, PROCESSES);
        Self { nodes, processes }
    }

    /// Waits until no restart is under way. Then pacemaker must supervise the same processes as
    /// before.
    fn check(&self) {
        for node in ALL {
            self.nodes.wait(
                node,
                &format!("[ ! -e /var/lib/corosync/restart ] && [ ! -e {STEP} ]"),
            );
        }
        self.nodes
            .run(1, "! cibadmin --query | grep corosync-maintenance");
        self.nodes.wait(1, IS_SUPERVISED);
        assert_eq!(self.nodes.run_on(&ALL, PROCESSES), self.processes);
        self.nodes.run_on(&ALL, "[ ! -e /run/fenced ]");
    }
}

const ALL: [NodeNumber; 3] = [1, 2, 3];

/// The variable with the number of rolling restarts.
const ROUNDS: &str = "RESTART_ROUNDS";

/// It exists while a restart is under way.
const STEP: &str = "/var/lib/corosync-agent/status/step";

const FOREIGN_SET: &str = r#"<cluster_property_set id="corosync-maintenance">
    <nvpair id="of-another-node" name="maintenance-mode" value="true"/></cluster_property_set>"#;

const DAEMON: &str = "systemctl show --property MainPID --value corosync";

/// With a list of all starts, so that a resource that has run briefly on a second node shows, too.
const PROCESSES: &str = "systemctl show --property MainPID single everywhere; cat /run/started";

const IS_IN_MAINTENANCE: &str = r#"crm_mon -1 --output-as=xml | grep -q 'maintenance-mode="true"'"#;

/// Whether pacemaker manages all resources, and has nothing to do.
const IS_SUPERVISED: &str = r#"
    status=$(crm_mon -1) && echo "$status" | grep -q 'single.*Started node2$' &&
    echo "$status" | grep -q 'Started: . node1 node2 node3 .' && ! echo "$status" | grep -i -e unmanaged -e maintenance &&
    timeout 5 crmadmin -S $(timeout 5 crmadmin -Dq 2>&1) | grep -q S_IDLE
"#;

/// Makes the daemon's next start fail for good, as a configuration that only the former release
/// accepts would.
const REFUSE_START: &str = r#"
    touch /etc/refuse
    mkdir -p /etc/systemd/system/corosync.service.d
    printf '[Service]\nExecStartPre=/usr/bin/test ! -e /etc/refuse\n' >/etc/systemd/system/corosync.service.d/refuse.conf
    systemctl daemon-reload
"#;

const START: &str = r#"
set -e
(umask 077; seq 1000 | gzip | tail -c 256 >/etc/corosync/authkey)
{
    printf '[totem]\ncluster_name = "test"\ntoken = 20000\n[quorum]\nprovider = "corosync_votequorum"\n'
    for node in 1 2 3; do
        printf '[[nodelist.node]]\nnodeid = %s\nname = "node%s"\nring0_addr = "node%s"\n' $node $node $node
    done
} >/etc/corosync/corosync.toml
touch /run/started
for name in single everywhere; do
    printf '[Service]\nExecStartPre=sh -c "echo %s >>/run/started"\nExecStart=sleep infinity\n' $name >/etc/systemd/system/$name.service
done
cat >/usr/sbin/fence_record <<'END'
#!/bin/sh
case ${2:-$(sed -n 's/^action=//p')} in
    metadata) echo '<resource-agent name="fence_record"><parameters/><actions/></resource-agent>' ;;
    off | reboot) touch /run/fenced; exit 1 ;;
esac
END
chmod +x /usr/sbin/fence_record
cat >/var/lib/pacemaker/cib/cib.xml <<'END'
<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="deadtime" name="dc-deadtime" value="2s"/>
      </cluster_property_set>
    </crm_config>
    <nodes/><resources/><constraints/>
  </configuration>
  <status/>
</cib>
END
chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml
systemctl daemon-reload
systemctl start pacemaker
"#;

/// One resource on node 2 and one on each node, with fencing. Both stop on a node that lacks a
/// transient attribute.
const ADD_RESOURCES: &str = r#"
cibadmin --modify --allow-create --xml-text '<configuration>
  <resources>
    <primitive id="fence" class="stonith" type="fence_record">
      <instance_attributes id="fence-options">
        <nvpair id="fence-hosts" name="pcmk_host_list" value="node1 node2 node3"/>
      </instance_attributes>
    </primitive>
    <primitive id="single" class="systemd" type="single">
      <operations><op id="single-monitor" name="monitor" interval="5s"/></operations>
    </primitive>
    <clone id="clone"><primitive id="everywhere" class="systemd" type="everywhere"/></clone>
  </resources>
  <constraints>
    <rsc_location id="place" rsc="single" node="node2" score="50"/>
    <rsc_location id="needs" rsc-pattern="single|clone">
      <rule id="needs-rule" score="-INFINITY">
        <expression id="needs-ready" attribute="ready" operation="ne" value="yes &amp; &quot;no&quot;"/>
      </rule>
    </rsc_location>
  </constraints>
</configuration>'
"#;
