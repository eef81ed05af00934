//! corosync's panels in the chart of short faults. `tests/run pacemaker --only sweep` adds ours.

use lab::{production::search::sweep, rounds::DISKS, sandbox::Test, system_tests};

use crate::MACHINES;

pub(crate) fn measurements() -> Vec<Test> {
    system_tests![
        [MACHINES, DISKS] diskless_sbd,
        [MACHINES, DISKS] sbd_with_a_disk,
        [MACHINES, DISKS] power_fencing,
    ]
}

fn diskless_sbd() {
    sweep::play("corosync migrated sbd three");
}

fn sbd_with_a_disk() {
    sweep::play("corosync migrated sbd-disk three");
}

fn power_fencing() {
    sweep::play("corosync migrated power three");
}
