//! `corosync.service` beside pmxcfs.

use lab::{
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{FREEZE_PMXCFS, MACHINES, THAW_PMXCFS};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] the_daemon_neither_sees_nor_needs_the_cluster_file_system,
        [MACHINES] a_missing_address_does_not_hold_up_the_boot,
    ]
}

fn the_daemon_neither_sees_nor_needs_the_cluster_file_system() {
    let mut bed = Testbed::start(Setup::new(1));
    bed.mark_faulty(1);
    for history in [
        "true",
        "systemctl restart pve-cluster",
        "systemctl stop pve-cluster && systemctl restart corosync && systemctl start pve-cluster",
    ] {
        bed.run(1, &format!("systemctl reset-failed && {history}"));
        bed.await_condition(1, "test -d /etc/pve/priv");
        bed.run(1, IS_HIDDEN);
    }

    bed.run(1, FREEZE_PMXCFS);
    // Until then, the kernel answers from its cache.
    bed.await_condition(1, "! timeout 1 stat /etc/pve");
    bed.run(1, "systemctl reset-failed && systemctl restart corosync");
    bed.run(1, &format!("{THAW_PMXCFS} && {IS_HIDDEN}"));
    bed.recover();
}

fn a_missing_address_does_not_hold_up_the_boot() {
    let mut bed = Testbed::start(Setup::new(1));
    bed.mark_faulty(1);
    bed.run(
        1,
        "set -- $(ip -4 -brief address show scope global | sed 's/@[^ ]*//') &&
         ip address del $3 dev $1 && systemctl restart corosync &&
         systemctl status corosync | grep waiting && ip address add $3 dev $1",
    );
    bed.recover();
}

const IS_HIDDEN: &str = "cd /proc/$(systemctl show --property=MainPID --value corosync)/root/etc &&
    test -e corosync/authkey && ! test -e pve/priv && ! test -e pve/corosync.conf";
