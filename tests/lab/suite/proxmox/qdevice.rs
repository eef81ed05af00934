//! A pair with corosync-qdevice goes on with any node that is current, and says why another one waits.
//! `writes` has the halves that must not write.

use corosync_client::admin::Remedy;
use lab::{
    Flavour,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{
    MACHINES,
    arbiter::{await_write_alone, recover},
};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_node_that_has_worked_alone_starts_alone_and_the_other_waits,
        [MACHINES] after_a_common_power_loss_one_force_lasts_across_reboots,
        [MACHINES] a_node_takes_over_a_second_after_it_has_caught_up,
        [MACHINES] a_takeover_a_rolling_restart_and_the_way_back_keep_quorum,
    ]
}

fn a_node_that_has_worked_alone_starts_alone_and_the_other_waits() {
    let mut bed = start_pair(Flavour::Ours);
    // As a UPS stops them.
    bed.mark_faulty(2);
    bed.run(2, "systemctl stop corosync pve-cluster");
    bed.cut_power(2);
    await_write_alone(&mut bed, 1);
    bed.await_condition(1, "corosyncctl doctor | grep 'node2.*must not start alone'");
    bed.cut_power(1);
    bed.power_on(1);
    await_write_alone(&mut bed, 1);

    bed.run(3, "systemctl stop corosync-qnetd");
    bed.await_condition(1, IS_BLOCKED);
    bed.run(3, "systemctl start corosync-qnetd");
    await_write_alone(&mut bed, 1);

    bed.cut_power(1);
    bed.power_on(2);
    await_explanation(&mut bed, 2, "waits for node 1.*since 2");
    bed.run(2, IS_BLOCKED);
    recover(&mut bed);
    let history = bed.run(2, "corosyncctl history");
    assert!(history.contains("did not count on node 2"), "{history}");
}

pub(crate) fn after_a_common_power_loss_one_force_lasts_across_reboots() {
    let mut bed = start_pair(Flavour::Ours);
    bed.cut_power(1);
    bed.cut_power(2);
    bed.power_on(2);
    let said = await_explanation(&mut bed, 2, "waits for node 1");
    let remedy = Remedy::ForceOnProxmox { votes: 1 };
    follow(Flavour::Ours, &said, &remedy, |script| bed.run(2, script));
    await_write_alone(&mut bed, 2);
    bed.await_condition(2, "grep -x 'group 2' /var/lib/corosync/votes");
    bed.cut_power(2);
    bed.power_on(2);
    await_write_alone(&mut bed, 2);
    // Node 1 may have had the last write, which the force has given up.
    bed.tolerate_losses();
    recover(&mut bed);
}

fn a_node_takes_over_a_second_after_it_has_caught_up() {
    let mut bed = start_pair(Flavour::Ours);
    bed.mark_faulty(2);
    bed.run(2, "systemctl stop pve-cluster");
    bed.await_condition(
        1,
        "corosyncctl doctor | grep 'node2.*could not take over yet'",
    );
    let refusal = bed.run(1, "! corosyncctl restart node1");
    assert!(refusal.contains("could not take over yet"), "{refusal}");
    bed.run(2, "systemctl start pve-cluster");
    bed.run(
        2,
        "until mkdir /etc/pve/priv/caught-up; do sleep 0.05; done",
    );
    bed.observe(std::time::Duration::from_secs(1));
    bed.cut_power(1);
    await_write_alone(&mut bed, 2);
    recover(&mut bed);
}

/// No node may be without a write for long, as the test bed checks.
fn a_takeover_a_rolling_restart_and_the_way_back_keep_quorum() {
    let mut bed = start_pair(Flavour::Debian);
    let notes = bed.run(1, "corosyncctl takeover --check");
    assert!(notes.contains("those need forced quorum"), "{notes}");
    for command in [
        "takeover",
        "restart --rolling",
        "takeover --back",
        "takeover",
    ] {
        bed.run(1, &format!("corosyncctl {command}"));
        recover(&mut bed);
    }
    bed.cut_power(1);
    await_write_alone(&mut bed, 2);
}

fn start_pair(flavour: Flavour) -> Testbed {
    let mut bed = Testbed::start(Setup {
        flavour,
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_qdevice();
    bed
}

/// Waits until `doctor` explains why a node has no quorum, and returns all that it says.
fn await_explanation(bed: &mut Testbed, node: u8, pattern: &str) -> String {
    let doctor =
        "{ corosyncctl doctor || true; corosyncctl quorum explain || true; } | tr -s '\\n ' ' '";
    let said = bed.await_condition(node, &format!("{doctor} | grep '{pattern}'"));
    for blame in ["casts no vote", "or the vote of the quorum device"] {
        assert!(!said.contains(blame), "{said}");
    }
    said
}

const IS_BLOCKED: &str = "pvecm status | grep 'Activity blocked'";
