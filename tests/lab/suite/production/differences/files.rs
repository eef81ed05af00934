//! Differences in how the configuration changes.

use lab::{sandbox::Test, system_tests};

use super::{CONF, happens, has_members, on_both, site, succeeds};
use crate::production::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] one_node_is_edited_and_reloaded_before_the_other,
        [MACHINES] a_node_restarts_with_an_older_file,
        [MACHINES] crmsh_adds_a_node_without_a_reload,
    ]
}

fn one_node_is_edited_and_reloaded_before_the_other() {
    let is_applied = on_both(|flavour| {
        let machines = site::running(flavour, 2);
        machines.run(1, RAISE_TOKEN);
        assert!(succeeds(&machines, 1, "corosync-cfgtool -R"));
        let is_applied = happens(&machines, 1, HAS_RAISED_TOKEN);
        machines.run(2, &format!("{RAISE_TOKEN} && corosync-cfgtool -R"));
        machines.wait(1, HAS_RAISED_TOKEN);
        is_applied
    });
    assert_eq!(is_applied, [true, false]);
}

/// An administrator wants to undo a change, and begins on one node.
fn a_node_restarts_with_an_older_file() {
    let results = on_both(|flavour| {
        let machines = site::running(flavour, 3);
        machines.run_on(
            &[1, 2, 3],
            &format!("cp {CONF} /root/backup && {RAISE_TOKEN}"),
        );
        machines.run(1, "corosync-cfgtool -R");
        machines.wait(3, HAS_RAISED_TOKEN);
        machines.run(
            3,
            &format!("cp /root/backup {CONF}; systemctl restart corosync || true"),
        );
        machines.wait(
            3,
            &format!("systemctl is-failed corosync || {HAS_RAISED_TOKEN}"),
        );
        if succeeds(&machines, 3, "systemctl is-failed corosync") {
            return "exits";
        }
        machines.wait_ring(&[1, 2, 3]);
        machines.wait(3, &format!("cmp /root/backup {CONF}.old"));
        "joins with the newer file"
    });
    assert_eq!(results, ["exits", "joins with the newer file"]);
}

/// These are the keys that `crm corosync add-node` of version 4.4 writes, after the file.
fn crmsh_adds_a_node_without_a_reload() {
    let has_joined = on_both(|flavour| {
        let machines = site::boot(flavour, 2);
        site::configure(&machines, &[1], "");
        site::start(&machines, &[1]);
        site::configure(&machines, &[1, 2], "");
        machines.run(
            1,
            "for key in 'nodeid u32 2' 'ring0_addr str node2' 'name str node2'; do
                 corosync-cmapctl -s nodelist.node.1.$key || true
             done",
        );
        machines.run(2, "systemctl start corosync");
        let has_joined = happens(&machines, 1, &has_members(2));
        machines.run(1, "corosync-cfgtool -R");
        machines.wait_ring(&[1, 2]);
        has_joined
    });
    assert_eq!(has_joined, [false, false]);
}

const RAISE_TOKEN: &str =
    "sed -i '/token/s/3000/5000/; /config_version/s/1/2/' /etc/corosync/corosync.conf";
/// Each node above two adds 650 ms.
const HAS_RAISED_TOKEN: &str = "corosync-cmapctl -g runtime.config.totem.token | grep '= 5'";
