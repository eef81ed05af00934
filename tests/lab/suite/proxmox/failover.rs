//! Guests under HA. Each test takes minutes, because a lock of Proxmox expires only after 120 s.

use std::time::Instant;

use lab::{
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_guest_runs_again_after_a_power_loss,
        [MACHINES] a_node_that_is_cut_off_is_reset_before_its_guest_moves,
    ]
}

fn a_guest_runs_again_after_a_power_loss() {
    fail_node3(|bed| bed.cut_power(3));
}

fn a_node_that_is_cut_off_is_reset_before_its_guest_moves() {
    fail_node3(|bed| {
        bed.mark_faulty(3);
        bed.machines.network().cut(&[3], &[1, 2]);
    });
}

fn fail_node3(fault: fn(&mut Testbed)) {
    let mut bed = Testbed::start(Setup {
        has_guests: true,
        ..Setup::new(3)
    });
    fault(&mut bed);
    let start = Instant::now();
    bed.wait("the guest runs again", |bed| {
        bed.guest_starts(103).len() > 1
    });
    println!("the guest runs again after {:.0?}", start.elapsed());
    assert!(bed.is_down(3));

    // Node 3 boots with a database in which the guest is still its own.
    bed.recover();
    bed.await_condition(3, "systemctl is-active pve-ha-lrm");
    let starts = [101, 102, 103].map(|guest| bed.guest_starts(guest).len());
    assert_eq!(starts, [1, 1, 2]);
}
