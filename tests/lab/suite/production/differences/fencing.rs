//! Differences that cost a node or a resource under pacemaker.

use std::time::Duration;

use lab::{
    Flavour, NodeNumber, eventually,
    production::{
        Fencing::{self, DisklessSbd},
        Setup, Testbed,
        Topology::{Qdevice, ThreeNodes},
        Tuning,
    },
    sandbox::Test,
    system_tests,
};

use super::{CONF, IS_QUORATE, on_both, succeeds};
use crate::production::{MACHINES, on_testbed};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_device_with_a_long_sync_timeout_is_added_under_diskless_sbd,
        [MACHINES] a_running_node_is_removed_by_a_reload_under_diskless_sbd,
        [MACHINES] the_qdevice_restarts_for_a_lone_survivor_under_diskless_sbd,
        [MACHINES] the_qdevice_restarts_for_a_node_that_has_booted_alone_under_diskless_sbd,
    ]
}

fn a_device_with_a_long_sync_timeout_is_added_under_diskless_sbd() {
    let reset = on_both(|flavour| {
        let device = r"device {\nmodel: net\nvotes: 1\nnet {\nhost: 10.77.0.9\n}\n}";
        let edit = format!("sed -i '/provider/a {device}' {CONF}");
        on_testbed(setup(flavour, DisklessSbd), |testbed| {
            Ok(reset_by_reload(testbed, &edit))
        })
    });
    assert_eq!(reset, [vec![1, 2, 3], vec![]]);
}

/// `corosyncctl node remove` would refuse, but an edit goes around it.
fn a_running_node_is_removed_by_a_reload_under_diskless_sbd() {
    let reset = on_both(|flavour| {
        let edit = format!(r"sed -i -z 's/node {{\nname: node3[^}}]*}}//' {CONF}");
        on_testbed(setup(flavour, DisklessSbd), |testbed| {
            Ok(reset_by_reload(testbed, &edit))
        })
    });
    assert_eq!(reset, [vec![3], vec![]]);
}

fn the_qdevice_restarts_for_a_lone_survivor_under_diskless_sbd() {
    assert_eq!(is_reset_by_restart_of_qnetd(&[2], &[]), [false, false]);
}

fn the_qdevice_restarts_for_a_node_that_has_booted_alone_under_diskless_sbd() {
    assert_eq!(is_reset_by_restart_of_qnetd(&[1, 2], &[1]), [false, true]);
}

/// Whether node 1 is reset, after some nodes of a pair have `failed`, and some have `booted` again.
fn is_reset_by_restart_of_qnetd(failed: &[NodeNumber], booted: &[NodeNumber]) -> [bool; 2] {
    on_both(|flavour| {
        let mut testbed = Testbed::start(Setup {
            flavour,
            tuning: Tuning::Guide,
            ..Setup::new(DisklessSbd, Qdevice)
        });
        let machines = &mut testbed.machines;
        failed.iter().for_each(|&node| machines.cut_power(node));
        machines.power_on(booted);
        machines.wait(1, "crm_mon -1 | grep 'DC: node1.*partition with quorum'");
        machines.wait(1, "crm_mon -1 | grep 'OFFLINE.*node2'");
        machines.run(3, "systemctl stop qnetd");
        machines.wait(1, &format!("! {IS_QUORATE}"));
        machines.run(3, Setup::START_QNETD);
        let is_off = || (!machines.is_running(1)).then_some(());
        let is_reset = eventually(Duration::from_secs(40), is_off).is_some();
        assert!(is_reset || succeeds(machines, 1, IS_QUORATE));
        is_reset
    })
}

fn setup(flavour: Flavour, fencing: Fencing) -> Setup {
    Setup {
        flavour,
        ..Setup::new(fencing, ThreeNodes)
    }
}

/// Edits all files and reloads. Returns the nodes that sbd resets in the time of a membership change
/// and two of its countdowns.
fn reset_by_reload(testbed: &mut Testbed, edit: &str) -> Vec<NodeNumber> {
    let machines = &mut testbed.machines;
    machines.run_on(&testbed.nodes, edit);
    let is_accepted = succeeds(machines, 1, "corosync-cfgtool -R");
    println!("the reload is accepted: {is_accepted}");
    let mut reset = Vec::new();
    eventually(Duration::from_secs(30), || {
        reset.clone_from(&testbed.nodes);
        reset.retain(|&node| !machines.is_running(node));
        (reset == testbed.nodes).then_some(())
    });
    if reset.is_empty() {
        // A node that is out, but not reset, would be worse than a reset.
        testbed.await_health().expect("all nodes are still members");
    }
    reset
}
