//! `corosync.service` beside pmxcfs.

use lab::{
    Network,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{FREEZE_PMXCFS, MACHINES, THAW_PMXCFS, idle_cluster};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] the_daemon_neither_sees_nor_needs_the_cluster_file_system,
        [MACHINES] the_daemon_starts_while_the_cluster_file_system_is_unmounted,
        [MACHINES] a_node_without_its_address_is_forced_and_its_file_repaired,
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

/// pmxcfs unmounts `/etc/pve` when it stops, and when it starts after a crash. systemd makes the unit's
/// mounts in the order of their paths, so one whose source hangs stops it at a chosen point.
fn the_daemon_starts_while_the_cluster_file_system_is_unmounted() {
    let mut bed = Testbed::start(Setup::new(1));
    bed.mark_faulty(1);
    for point in ["/dev/a", "/etc/a", "/etc/pve/a", "/var/a"] {
        start_during(&mut bed, point, UNMOUNT);
        start_during(&mut bed, point, &format!("{UNMOUNT} && {MOUNT_ANOTHER}"));
    }
    bed.recover();
}

/// Starts the daemon, and runs a script when systemd is about to mount something at this path.
fn start_during(bed: &mut Testbed, point: &str, script: &str) {
    let pause = format!("BindReadOnlyPaths=-/etc/pve/missing:{point}");
    let start = format!(
        r"systemctl stop corosync && mkdir -p {DROP_INS} &&
          printf '%s\n' [Service] ExecStartPre= {pause} >{DROP_INS}/pause.conf &&
          systemctl daemon-reload && systemctl reset-failed &&
          {FREEZE_PMXCFS} && systemctl start --no-block corosync"
    );
    bed.run(1, &start);
    bed.await_condition(1, WAITS_FOR_FUSE);
    bed.run(1, &format!("{script} && {THAW_PMXCFS}"));
    bed.await_condition(1, "[ $(systemctl is-active corosync) != activating ]");
    bed.run(1, &format!("systemctl status corosync && {IS_HIDDEN}"));

    bed.run(1, &format!("systemctl stop pve-cluster; {UNMOUNT} || true"));
    // FUSE refuses a directory that is not empty.
    bed.run(
        1,
        "! ls -A /etc/pve | grep . && systemctl start pve-cluster",
    );
    bed.await_condition(1, "test -d /etc/pve/priv");
    bed.run(1, IS_HIDDEN);
}

/// A new router has given both nodes other addresses.
fn a_node_without_its_address_is_forced_and_its_file_repaired() {
    let mut bed = idle_cluster(Setup::new(2));
    let moves = [1, 2].map(|node| [Network::address(node), Network::address(node + 100)]);
    bed.machines.run_on(&[1, 2], "systemctl stop corosync");
    for (node, [old, new]) in (1..).zip(moves) {
        let renumber =
            format!("ip address del {old}/24 dev eth0; ip address add {new}/24 dev eth0");
        bed.run(node, &format!("{renumber}; systemctl start corosync"));
    }

    bed.run(1, "pvecm expected 1");
    bed.await_condition(1, "touch /etc/pve/is_writable");
    let edits = moves.map(|[old, new]| format!("s/_addr: {old}$/_addr: {new}/"));
    bed.save_edit(1, &edits.join(";"));
    bed.await_condition(1, &format!("ss -uln | grep -F {}:", moves[0][1]));
    bed.run(1, "cat /etc/pve/corosync.conf >/shared/repaired.conf");
    bed.run(
        2,
        "cat /shared/repaired.conf >/etc/corosync/corosync.conf && corosync-cfgtool -R",
    );
    bed.await_condition(2, "diff /shared/repaired.conf /etc/pve/corosync.conf");
    bed.await_condition(2, "rm /etc/pve/is_writable");
}

const IS_HIDDEN: &str = "cd /proc/$(systemctl show --property=MainPID --value corosync)/root/etc &&
    test -e corosync/authkey && ! test -e pve/priv && ! test -e pve/corosync.conf";

const WAITS_FOR_FUSE: &str = "grep -E 'fuse|request_wait' \
    /proc/$(systemctl show --property=MainPID --value corosync)/wchan";

const DROP_INS: &str = "/run/systemd/system/corosync.service.d";

const UNMOUNT: &str = "umount --lazy --no-canonicalize /etc/pve";

/// It stands for the next pmxcfs, which cannot start beside the frozen one.
const MOUNT_ANOTHER: &str = "mount -t tmpfs next /etc/pve && mkdir /etc/pve/priv";
