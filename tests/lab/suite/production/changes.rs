//! Nodes and arbiters come and go under sbd, pcs and crmsh.

use corosync_client::admin::Remedy;
use lab::{
    Flavour, NodeNumber,
    faults::FaultKind,
    production::{
        CONFINE_SBD,
        Fencing::{DisklessSbd, Power},
        Setup, Testbed,
        Topology::{Arbiter, ThreeNodes, TwoNode},
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] pcs_and_crmsh_manage_a_cluster_with_an_arbiter,
        [MACHINES] an_arbiter_is_added_and_removed_under_diskless_sbd,
        [MACHINES] sbd_resets_are_avoided_while_a_node_is_removed_and_added,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![[MACHINES] pcs_enables_sbd_beside_an_arbiter]);
    }
    tests
}

/// sbd has started with `two_node`, as pcs and crmsh write it, and must forget that.
fn an_arbiter_is_added_and_removed_under_diskless_sbd() {
    on_testbed(
        Setup {
            has_spare: true,
            ..Setup::new(DisklessSbd, TwoNode)
        },
        |testbed| {
            // Node 2 has agreed before its agent refuses. That must not count as a restart under
            // way.
            for command in ["corosyncctl restart node2", "corosyncctl restart node1"] {
                assert_refused(
                    testbed,
                    command,
                    "resets a node soon after the other one has gone",
                );
            }
            assert_refused(
                testbed,
                "corosyncctl doctor",
                "with quorum.two_node, diskless sbd resets",
            );
            testbed.machines.run(3, "dpkg --install /opt/arbiter.deb");
            testbed.operate(
                1,
                "corosyncctl arbiter add node3 | ssh node3 corosync-arbiter join",
            )?;
            testbed.outlast_watchdog()?;
            testbed.fail_over(&[FaultKind::PowerLoss])?;

            testbed.machines.run(1, "corosyncctl restart --rolling");
            testbed.await_health()?;
            assert_refused(
                testbed,
                "corosyncctl takeover --back",
                "corosync cannot use arbiters",
            );
            testbed.operate(1, "corosyncctl arbiter remove node3")?;
            assert_refused(
                testbed,
                "corosyncctl config set quorum.two_node true",
                "diskless sbd resets a node soon",
            );
            testbed.outlast_watchdog()
        },
    );
}

pub(crate) fn sbd_resets_are_avoided_while_a_node_is_removed_and_added() {
    on_testbed(Setup::new(DisklessSbd, ThreeNodes), |testbed| {
        let numbers = "sync_timeout (30000 ms) exceeds SBD_WATCHDOG_TIMEOUT (5 s)";
        assert_refused(
            testbed,
            "corosyncctl config set quorum.device.model net",
            numbers,
        );
        testbed.machines.run(
            1,
            "crm_attribute --name stonith-watchdog-timeout --update 6",
        );
        assert_refused(
            testbed,
            "corosyncctl doctor",
            "after 6 s, but with SBD_WATCHDOG_TIMEOUT=5 it must wait 10 s",
        );
        testbed.machines.run(
            1,
            "crm_attribute --name stonith-watchdog-timeout --update 10",
        );

        let leaver = if testbed.writer().node == 3 { 2 } else { 3 };
        let remove = format!("corosyncctl node remove node{leaver}");
        let said = testbed.machines.run(1, &format!("! {remove}"));
        follow(Flavour::Ours, &said, &Remedy::StopBeforeRemoval, |script| {
            testbed.machines.run(leaver, script)
        });
        testbed.nodes.retain(|&node| node != leaver);
        testbed.operate(
            1,
            &format!("{remove} && crm_node --force --remove node{leaver}"),
        )?;

        testbed.machines.run(
            leaver,
            "rm /etc/corosync/corosync.conf /etc/corosync/authkey /var/lib/pacemaker/cib/*",
        );
        testbed.machines.run(
            1,
            &format!("corosyncctl node add node{leaver} | ssh node{leaver} corosync-rs join"),
        );
        testbed.nodes.push(leaver);
        testbed.operate(leaver, "systemctl enable --now pacemaker")?;
        testbed.outlast_watchdog()
    });
}

fn pcs_and_crmsh_manage_a_cluster_with_an_arbiter() {
    on_testbed(Setup::new(Power, Arbiter), |testbed| {
        let node = testbed.writer().node;
        let other = 3 - node;
        start_pcsd(testbed, node);
        for command in [
            "pcs cluster disable --all",
            "pcs cluster enable --all",
            "pcs status",
            "pcs cluster config show",
            "pcs quorum config",
            "pcs quorum status | grep -c ' A,V,NMW node' | grep -x 2",
            "crm cluster enable",
            "crm cluster status",
            "crm corosync status quorum",
        ] {
            let output = testbed.machines.run(node, command);
            assert!(
                !output.to_lowercase().contains("error"),
                "{command}: {output}"
            );
        }
        testbed.operate(
            node,
            &format!("pcs cluster stop node{other} && pcs cluster start node{other}"),
        )?;
        testbed.operate(other, "crm cluster stop && crm cluster start")?;

        // pcs writes two_node into the file here, and the arbiter must still decide.
        testbed.machines.run(
            node,
            "pcs cluster stop --all && pcs quorum update wait_for_all=0",
        );
        testbed.machines.run(
            node,
            "grep 'two_node: 1' /etc/corosync/corosync.conf && pcs cluster start --all",
        );
        testbed.await_health()?;
        testbed.machines.run(
            node,
            "corosync-quorumtool -s | grep '^Flags: *Quorate Qdevice'",
        );
        assert_eq!(testbed.machines.key(node, "quorum.two_node"), "0");
        Ok(())
    });
}

/// pcs does not see the arbiter, so it turns on `auto_tie_breaker`. With that, node 2 would not
/// outlive node 1.
fn pcs_enables_sbd_beside_an_arbiter() {
    const ENABLE: &str = "pcs stonith sbd enable watchdog=/dev/null --no-watchdog-validation";
    on_testbed(Setup::new(Power, Arbiter), |testbed| {
        start_pcsd(testbed, 1);
        assert_refused(testbed, ENABLE, "auto_tie_breaker");
        testbed
            .machines
            .run(1, &format!("pcs cluster stop --all && {ENABLE}"));
        testbed.machines.run_on(&[1, 2], CONFINE_SBD);
        testbed.machines.run(1, "pcs cluster start --all");
        testbed.await_health()?;
        testbed.operate(
            1,
            "pcs property set stonith-watchdog-timeout=10 && pcs stonith delete fence",
        )?;
        testbed.fail(1, &[FaultKind::PowerLoss]).map(drop)
    });
}

/// Lets pcs on one node of a pair manage both.
fn start_pcsd(testbed: &Testbed, node: NodeNumber) {
    let machines = &testbed.machines;
    machines.run_on(
        &[1, 2],
        "echo hacluster:secret | chpasswd && systemctl start pcsd",
    );
    machines.run(node, "pcs host auth node1 node2 -u hacluster -p secret");
}

/// Runs a command on node 1, which must fail with these words.
fn assert_refused(testbed: &Testbed, command: &str, words: &str) {
    let output = testbed.machines.run(1, &format!("! {command}"));
    assert!(output.contains(words), "{command}: {output}");
}
