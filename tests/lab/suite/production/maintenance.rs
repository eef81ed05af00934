//! Takeovers, upgrades and restarts: no node is fenced or reset, and in a takeover the resource
//! keeps its process.

use lab::{
    Flavour, NodeNumber, compile,
    production::{
        Fencing::{DisklessSbd, Power, SbdWithDisk},
        Setup, Testbed,
        Topology::{Qdevice, ThreeNodes, TwoNode},
        Violation,
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] three_nodes_with_diskless_sbd_migrate_upgrade_and_roll_back,
        [MACHINES] a_takeover_keeps_a_ticket_of_booth,
        [MACHINES] the_maintenance_lasts_as_long_as_its_end_would_stop_the_resource,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![
            [MACHINES] a_pair_with_qdevice_and_diskless_sbd_migrates_upgrades_and_rolls_back,
            [MACHINES] takeover_and_rollback_wait_as_long_as_the_token_timeout_needs,
            [MACHINES] two_node_with_an_sbd_disk_migrates_upgrades_and_rolls_back,
            [MACHINES] a_remote_node_prevents_a_takeover_until_it_is_deleted_and_no_restart,
            [MACHINES] a_node_that_does_not_return_from_its_restart_has_handed_the_resource_over,
        ]);
    }
    tests
}

fn three_nodes_with_diskless_sbd_migrate_upgrade_and_roll_back() {
    migrate_upgrade_and_roll_back(Setup::new(DisklessSbd, ThreeNodes));
}

fn a_pair_with_qdevice_and_diskless_sbd_migrates_upgrades_and_rolls_back() {
    migrate_upgrade_and_roll_back(Setup::new(DisklessSbd, Qdevice));
}

fn two_node_with_an_sbd_disk_migrates_upgrades_and_rolls_back() {
    migrate_upgrade_and_roll_back(Setup::new(SbdWithDisk, TwoNode));
}

fn migrate_upgrade_and_roll_back(setup: Setup) {
    on_testbed(
        Setup {
            flavour: Flavour::Debian,
            ..setup
        },
        |testbed| {
            let nodes = testbed.nodes.clone();
            // With this policy, a moment without quorum resets a node.
            testbed
                .machines
                .run(1, "crm_attribute --name no-quorum-policy --update suicide");
            testbed.operate(
                1,
                &format!("crm_ticket --ticket site --grant --force && {NEED_TICKET}"),
            )?;

            take_over(testbed, 1, "corosyncctl takeover")?;
            testbed
                .machines
                .run_on(&nodes, "[ $(corosync-select --running) = corosync-rs ]");
            testbed
                .machines
                .run_on(&nodes, "dpkg --install /opt/ours.deb");
            println!(
                "{}",
                testbed.machines.run(2, "corosyncctl restart --rolling")
            );
            testbed.await_health()?;
            testbed.machines.run_on(
                &nodes,
                "! readlink /proc/$(pidof -s corosync)/exe | grep deleted",
            );
            testbed
                .machines
                .run_on(&nodes, SBD_NEVER_MET_THE_OLD_DAEMON);
            take_over(testbed, 2, "corosyncctl takeover --back")?;
            testbed
                .machines
                .run_on(&nodes, "[ $(corosync-select --running) = corosync ]");
            testbed.outlast_watchdog()
        },
    );
}

/// Otherwise sbd can keep a dead connection to that daemon.
const SBD_NEVER_MET_THE_OLD_DAEMON: &str = "\
    [ $(systemctl show --value -p InactiveExitTimestampMonotonic sbd) -gt \
      $(systemctl show --value -p InactiveEnterTimestampMonotonic corosync) ]";

/// Transient node attributes must survive the command.
fn take_over(testbed: &mut Testbed, node: NodeNumber, command: &str) -> Result<(), Violation> {
    let nodes = testbed.nodes.clone();
    let query = "crm_attribute --lifetime reboot --name site --query --quiet";
    for &node in &nodes {
        testbed
            .machines
            .run(node, r#"attrd_updater --name site --update 'a&b <"c">'"#);
        testbed.await_condition(node, query)?;
    }
    // An sbd that restarts would miss a message on its disk.
    let sbd = "! test -e /dev/sbd || systemctl show --property MainPID sbd";
    let before = testbed.machines.run_on(&nodes, sbd);
    println!("{}", testbed.operate(node, command)?);
    assert_eq!(testbed.machines.run_on(&nodes, sbd), before);
    for &node in &nodes {
        testbed.await_condition(node, SBD_WATCHES_DAEMON)?;
    }
    for value in testbed.machines.run_on(&nodes, query) {
        assert_eq!(value, r#"a&b <"c">"#);
    }
    Ok(())
}

fn takeover_and_rollback_wait_as_long_as_the_token_timeout_needs() {
    for totem in ["token: 60000", "token: 30000"] {
        let setup = Setup {
            totem,
            ..Setup::new(Power, ThreeNodes)
        };
        on_testbed(setup, |testbed| {
            println!("{}", testbed.operate(1, "corosyncctl takeover --back")?);
            println!("{}", testbed.operate(1, "corosyncctl takeover")?);
            Ok(())
        });
    }
}

/// Node 1 has this site's booth, and the third machine an arbitrator. The other site is down.
fn a_takeover_keeps_a_ticket_of_booth() {
    let setup = Setup {
        flavour: Flavour::Debian,
        has_spare: true,
        ..Setup::new(Power, TwoNode)
    };
    on_testbed(setup, |testbed| {
        let library = compile("netlink_done", &["-shared", "-fPIC"]);
        testbed
            .machines
            .copy(&library, 1, "/shared/netlink_done.so");
        testbed.machines.run_on(&[1, 2, 3], WRAP_BOOTH);
        let configuration = r"site=10.77.0.1\nsite=10.77.9.1\narbitrator=10.77.0.3\nticket=site\n";
        testbed.machines.run_on(
            &[1, 2, 3],
            &format!("printf '{configuration}' >/etc/booth/booth.conf"),
        );
        testbed
            .machines
            .run_on(&[1, 3], "systemd-run booth daemon -S");
        testbed.await_condition(1, "timeout 5 booth list")?;
        testbed.machines.run(1, "booth grant -F site");
        testbed.await_condition(1, IS_GRANTED)?;
        testbed.operate(1, NEED_TICKET)?;

        println!("{}", testbed.operate(2, "corosyncctl takeover")?);
        testbed.machines.run(2, IS_GRANTED);

        // booth gives the ticket up while no pacemaker runs that it could tell. Another site may
        // have it from then on.
        testbed.machines.run_on(&[1, 2], HOLD_PACEMAKER);
        testbed.machines.run(
            2,
            "(corosyncctl takeover --back; echo status $?) >/run/report 2>&1 &",
        );
        testbed.await_condition(1, "test -e /shared/held")?;
        testbed.machines.run(1, "booth revoke site");
        testbed.await_condition(2, "rm -f /shared/held; grep ^status /run/report")?;
        let report = testbed.machines.run(2, "cat /run/report");
        assert!(
            report.contains("it would fence node") && report.ends_with("status 4"),
            "{report}"
        );
        testbed.machines.run(2, &format!("! {IS_GRANTED}"));
        testbed.operate(1, "booth grant -F site").map(drop)
    });
}

/// The scheduler is the judge, whatever the reason. Here, the resource is banned during the
/// maintenance.
fn the_maintenance_lasts_as_long_as_its_end_would_stop_the_resource() {
    on_testbed(
        Setup {
            flavour: Flavour::Debian,
            ..Setup::new(Power, TwoNode)
        },
        |testbed| {
            let writer = testbed.writer();
            let node = writer.node;
            let other = 3 - node;
            // One pacemaker is held, so that the ban certainly comes during the maintenance.
            testbed.machines.run(other, HOLD_PACEMAKER);
            testbed.machines.run(
                node,
                "(corosyncctl takeover; echo status $?) >/run/report 2>&1 &",
            );
            testbed.await_condition(node, "test -e /shared/held && cibadmin --query")?;
            testbed.machines.run(
                node,
                &format!("crm_resource --ban --resource db-clone --node node{node}"),
            );
            testbed.machines.run(node, "rm /shared/held");
            testbed.await_condition(node, "grep ^status /run/report")?;

            let report = testbed.machines.run(node, "cat /run/report");
            assert!(
                report.contains(&format!("it would demote db on node{node}, stop db")),
                "{report}"
            );
            assert!(report.ends_with("status 4"), "{report}");
            testbed.machines.run(node, IS_IN_MAINTENANCE);
            for view in ["status", "doctor"] {
                testbed
                    .await_condition(node, &format!("corosyncctl {view} | grep 'a takeover'"))?;
            }
            testbed.operate(node, "crm_resource --clear --resource db-clone")?;
            testbed
                .machines
                .run(node, "! corosyncctl status | grep maintenance");
            await_agents(testbed)?;

            // Without a probe, pacemaker would take the resource for stopped, and promote the other
            // instance.
            testbed.operate(
                node,
                "crm_attribute --name enable-startup-probes --update false",
            )?;
            let report = testbed.machines.run(other, "! corosyncctl takeover --back");
            assert!(
                report.contains("it may still run on node1, node2"),
                "{report}"
            );
            assert!(report.contains("that pacemaker does not probe"), "{report}");
            testbed.operate(node, "crm_attribute --name enable-startup-probes --delete")?;
            assert_eq!(testbed.writer().first_write, writer.first_write);
            Ok(())
        },
    );
}

fn a_node_that_does_not_return_from_its_restart_has_handed_the_resource_over() {
    on_testbed(Setup::new(DisklessSbd, ThreeNodes), |testbed| {
        let node = testbed.writer().node;
        let other = node % 3 + 1;
        testbed
            .machines
            .run(node, "chmod a-x /usr/libexec/corosync-rs/corosync");
        testbed.machines.run(
            other,
            &format!("corosyncctl restart {node} >/dev/null 2>&1 &"),
        );
        testbed.await_condition(node, "systemctl is-failed corosync")?;
        testbed
            .machines
            .run(node, "systemctl kill --signal KILL corosync-restart");
        testbed.outlast_watchdog()?;
        testbed
            .machines
            .run(other, &format!("! {IS_IN_MAINTENANCE}"));
        let writer = testbed.writer();
        assert_ne!(writer.node, node);

        testbed.operate(
            node,
            "chmod a+x /usr/libexec/corosync-rs/corosync && systemctl start corosync",
        )?;
        assert_eq!(testbed.writer().first_write, writer.first_write);
        await_agents(testbed)
    });
}

/// Nothing answers at the remote node's address, but the attempt to connect gives it a state in the
/// CIB.
fn a_remote_node_prevents_a_takeover_until_it_is_deleted_and_no_restart() {
    on_testbed(Setup::new(Power, TwoNode), |testbed| {
        let writer = testbed.writer();
        testbed.machines.run(1, ADD_REMOTE_NODE);
        testbed.await_condition(1, "cibadmin --query | grep remote_node=")?;
        testbed.await_health()?;
        let report = testbed.operate(1, "! corosyncctl takeover --back")?;
        assert!(report.contains("the remote or guest node far"), "{report}");
        assert_eq!(testbed.writer().first_write, writer.first_write);
        testbed.machines.run(1, "corosyncctl restart --rolling");
        // The unreachable remote node keeps the cluster from counting as healthy.
        testbed.await_condition(1, "crm_mon -1 | grep 'Online: . node1 node2 .'")?;
        testbed.wait("db has moved", |it| {
            it.writer().first_write > writer.first_write
        })?;
        await_agents(testbed)?;

        testbed.machines.run(
            1,
            "crm_resource --delete --resource far --resource-type primitive",
        );
        testbed.await_health()?;
        testbed
            .machines
            .run(1, "cibadmin --query | grep remote_node=");
        let writer = testbed.writer();
        testbed.operate(1, "corosyncctl takeover --back")?;
        assert_eq!(testbed.writer().first_write, writer.first_write);
        await_agents(testbed)
    });
}

fn await_agents(testbed: &mut Testbed) -> Result<(), Violation> {
    for node in testbed.nodes.clone() {
        testbed.await_condition(node, "! ls /var/lib/corosync-agent/*.json")?;
    }
    Ok(())
}

/// The node with the resource is fenced if the ticket is lost.
const NEED_TICKET: &str = r#"cibadmin --create --scope constraints \
    --xml-text '<rsc_ticket id="needs-site" rsc="db-clone" ticket="site" loss-policy="fence"/>'"#;

const ADD_REMOTE_NODE: &str = r#"cibadmin --create --scope resources --xml-text '
    <primitive id="far" class="ocf" provider="pacemaker" type="remote">
      <operations><op id="far-start" name="start" interval="0" timeout="2s"/></operations>
    </primitive>'"#;

/// Lets Debian 12's booth run on the host's kernel.
const WRAP_BOOTH: &str = r#"
    cd /usr/sbin && rm booth && printf '#!/bin/sh\nLD_PRELOAD=/shared/netlink_done.so exec boothd "$@"\n' >booth && chmod +x booth
"#;

/// Without that, sbd would reset the node when it loses its disk.
const SBD_WATCHES_DAEMON: &str = "! test -e /dev/sbd || journalctl -u sbd | grep 'Servant cluster is' | tail -n 1 | grep healthy";

const IS_GRANTED: &str = "crm_ticket --ticket site --get-attr granted | grep true";

const IS_IN_MAINTENANCE: &str = r#"crm_mon -1 --output-as=xml | grep -q 'maintenance-mode="true"'"#;

/// Makes the next start of pacemaker create `/shared/held`, and wait until that is removed. It
/// stands for a slow service that pacemaker's resources need, and stays active as such a service
/// does: the agent may ask for pacemaker's start again when the file is gone.
const HOLD_PACEMAKER: &str = r#"
    cat >/run/systemd/system/hold.service <<'END'
[Unit]
Before=pacemaker.service
After=corosync.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'touch /shared/held; while [ -e /shared/held ]; do sleep 0.1; done'
END
    systemctl add-wants --runtime pacemaker.service hold.service
    systemctl stop hold.service
"#;
