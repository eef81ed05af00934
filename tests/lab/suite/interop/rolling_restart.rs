//! `corosyncctl restart` on three nodes with pacemaker and systemd.

use std::{env, time::Instant};

use lab::{NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    let mut tests =
        system_tests![[Machines(&[])] resources_move_and_only_the_standby_of_the_restart_ends];
    // They take ten minutes. `tests/run maintenance` runs them.
    if env::var_os(ROUNDS).is_some() {
        tests.extend(system_tests![
            [Machines(&[])] many_rolling_restarts_of_which_half_are_killed,
            [Machines(&[])] no_failure_leaves_a_node_in_standby,
        ]);
    }
    tests
}

fn resources_move_and_only_the_standby_of_the_restart_ends() {
    let cluster = Cluster::boot();
    let nodes = &cluster.nodes;
    // crmsh leaves this behind.
    nodes.run(1, "crm_standby --node node2 --update off");
    let report = nodes.run(1, "corosyncctl restart node2");
    assert!(report.ends_with("1 of 3 nodes have restarted"), "{report}");
    nodes.run(1, "grep -v node2 /shared/started");
    cluster.check();

    for (attribute, refusal) in [
        ("--name maintenance-mode", "is in maintenance mode"),
        ("--node node2 --name maintenance", "does not manage"),
        (
            "--node node2 --name standby --lifetime reboot",
            "would end that",
        ),
    ] {
        nodes.run(1, &format!("crm_attribute {attribute} --update true"));
        nodes.wait(2, &format!("crm_attribute {attribute} --query | grep true"));
        let report = nodes.run(1, "! corosyncctl restart node2");
        assert!(report.contains(refusal), "{report}");
        nodes.run(1, &format!("crm_attribute {attribute} --query | grep true"));
        nodes.run(1, &format!("crm_attribute {attribute} --delete"));
    }
    cluster.check();

    // The administrator's standby stays. The tool dies during the restart.
    nodes.run(1, "crm_standby --node node1 --update on");
    let daemon = nodes.run(1, DAEMON);
    nodes.run(
        3,
        "corosyncctl restart node1 >/dev/null 2>&1 & echo $! >/run/tool",
    );
    nodes.wait(1, &format!("[ -e {STEP} ] || [ $({DAEMON}) != {daemon} ]"));
    nodes.run(3, "kill -KILL $(cat /run/tool) || true");
    nodes.wait(1, &format!("[ ! -e {STEP} ]"));
    assert_ne!(nodes.run(1, DAEMON), daemon);
    nodes.run(1, "crm_mon -1 | grep 'node1: standby'");
    nodes.run(1, "crm_standby --node node1 --delete");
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

fn no_failure_leaves_a_node_in_standby() {
    let mut cluster = Cluster::boot();
    let hold_in_standby = |nodes: &Containers| {
        nodes.run(2, "touch /run/hold");
        nodes.run(
            1,
            "(corosyncctl restart node2; echo status $?) >/run/report 2>&1 &",
        );
        nodes.wait(1, "crm_mon -1 | grep 'node2: standby'");
    };
    hold_in_standby(&cluster.nodes);
    let report = cluster.nodes.run(1, "! corosyncctl restart node3");
    assert!(report.contains("another restart is under way"), "{report}");
    cluster.nodes.run(
        2,
        "systemctl kill --signal KILL corosync-restart && rm /run/hold",
    );
    cluster
        .nodes
        .wait(1, "grep 'its agent was interrupted' /run/report");
    cluster.check();

    // The daemon does not start again, and the agent dies, too.
    cluster.nodes.run(2, REFUSE_START);
    cluster
        .nodes
        .run(1, "corosyncctl restart node2 >/dev/null 2>&1 &");
    cluster.nodes.wait(2, "systemctl is-failed corosync");
    cluster
        .nodes
        .run(2, "systemctl kill --signal KILL corosync-restart");
    cluster
        .nodes
        .wait(1, "crm_mon -1 | grep 'single.*Started node[13]$'");
    cluster
        .nodes
        .run(2, "rm /etc/refuse && systemctl start corosync");
    cluster.check();

    // The node loses its power in standby. The fence agent here can switch nothing off.
    cluster
        .nodes
        .run(1, "crm_attribute --name stonith-enabled --update false");
    cluster.nodes.run(2, "systemctl enable corosync pacemaker");
    hold_in_standby(&cluster.nodes);
    cluster.nodes.cut_power(2);
    cluster.nodes.power_on(&[2]);
    cluster.check();
}

struct Cluster {
    nodes: Containers,
}

impl Cluster {
    fn boot() -> Self {
        let nodes = Containers::boot(3, 1, &[]);
        nodes.install_daemon();
        nodes.run_on(&ALL, START);
        nodes.wait(1, "crm_mon -1 | grep -q 'Online: . node1 node2 node3 .'");
        nodes.run(1, ADD_RESOURCES);
        nodes.wait(1, IS_SUPERVISED);
        Self { nodes }
    }

    /// Waits until no restart is under way, and pacemaker runs resources on all nodes again. No node
    /// may have been fenced, and `single` must never have run twice.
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
        self.nodes.run(1, "[ ! -e /shared/twice ]");
        self.nodes.run_on(&ALL, "[ ! -e /run/fenced ]");
    }
}

const ALL: [NodeNumber; 3] = [1, 2, 3];

/// The variable with the number of rolling restarts.
const ROUNDS: &str = "RESTART_ROUNDS";

/// It exists while a restart is under way.
const STEP: &str = "/var/lib/corosync-agent/status/step";

const DAEMON: &str = "systemctl show --property MainPID --value corosync";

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
printf '[Service]\nExecStart=sleep infinity\n' >/etc/systemd/system/everywhere.service
cat >/etc/systemd/system/single.service <<'END'
[Service]
ExecStart=sh -c 'uname -n >>/shared/started; exec 3>/shared/lock; flock --nonblock 3 || touch /shared/twice; exec sleep infinity'
ExecStop=sh -c 'while [ -e /run/hold ]; do sleep 0.1; done'
END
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

/// One resource on node 2 and one on each node, with fencing.
const ADD_RESOURCES: &str = r#"
cibadmin --modify --allow-create --xml-text '<configuration>
  <resources>
    <primitive id="fence" class="stonith" type="fence_record">
      <instance_attributes id="fence-options">
        <nvpair id="fence-hosts" name="pcmk_host_list" value="node1 node2 node3"/>
      </instance_attributes>
    </primitive>
    <primitive id="single" class="systemd" type="single">
      <operations><op id="single-monitor" name="monitor" interval="5s"/><op id="single-stop" name="stop" interval="0" timeout="90s"/></operations>
    </primitive>
    <clone id="clone"><primitive id="everywhere" class="systemd" type="everywhere"/></clone>
  </resources>
  <constraints>
    <rsc_location id="place" rsc="single" node="node2" score="50"/>
  </constraints>
</configuration>'
"#;
