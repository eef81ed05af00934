//! A pmxcfs that is frozen, slow or stopped, while its daemon runs.

use std::time::Duration;

use corosync_client::admin::Remedy;
use lab::{
    Flavour, NodeNumber, compile,
    proxmox::{Setup, Testbed},
    sandbox::{Need, Test},
    system_tests,
};

use super::{FREEZE_PMXCFS, MACHINES, SET_MAX_MESSAGES, THAW_PMXCFS, await_lock_renewal};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_hung_disk_resets_no_other_node,
        [MACHINES] a_frozen_pmxcfs_costs_only_its_own_node,
        [MACHINES, Need::CCompiler] a_slow_pmxcfs_costs_only_its_own_node,
        [MACHINES] stalls_of_pmxcfs_lose_no_write,
        [MACHINES] doctor_names_a_frozen_pmxcfs_and_its_advice_frees_the_others,
        [MACHINES] no_command_hangs_or_does_harm_while_a_pmxcfs_is_sick,
        [MACHINES] the_vote_of_a_frozen_node_lets_no_other_one_write_alone,
    ]
}

fn a_hung_disk_resets_no_other_node() {
    let mut bed = Testbed::start(Setup {
        has_guests: true,
        has_state_disks: true,
        ..Setup::new(3)
    });
    bed.mark_faulty(3);
    bed.machines.set_disk_hung(3, true);
    bed.await_condition(3, HAS_HUNG_CLIENT);
    restart_daemon_beside_hung_node(&mut bed);
}

/// Nobody repairs node 3, so HA must move its guest.
fn a_frozen_pmxcfs_costs_only_its_own_node() {
    let mut bed = Testbed::start(Setup {
        has_guests: true,
        ..Setup::new(3)
    });
    freeze(&mut bed, 3);
    restart_daemon_beside_hung_node(&mut bed);
    bed.wait("the guest runs again", |bed| {
        bed.guest_starts(103).len() > 1
    });
    assert!(bed.is_down(3));
    bed.recover();
}

/// Node 3 stores two writes a second, and falls behind until it needs a minute to catch up. The gap
/// includes its return, because it is still slow then.
fn a_slow_pmxcfs_costs_only_its_own_node() {
    let mut bed = Testbed::start(Setup::new(3));
    bed.tolerate_outages();
    let library = compile("slow_database", &["-shared", "-fPIC"]);
    bed.machines.copy(&library, 3, "/opt/slow_database.so");
    bed.mark_faulty(3);
    bed.run(3, PRELOAD_SLOW_DATABASE);
    bed.recover();

    bed.mark_faulty(3);
    bed.run(3, "touch /run/slow-database");
    bed.observe(Duration::from_secs(15));
    // The real pmxcfs can take 10 s to stop, and its own node cannot write meanwhile.
    bed.mark_faulty(2);
    bed.take_longest_gap();
    bed.run(2, "systemctl restart pve-cluster");
    bed.await_health();
    bed.observe(2 * LONG_STALL);
    bed.await_health();
    let gap = bed.take_longest_gap();
    println!("gap beside a slow pmxcfs: {gap:.1?}");
    bed.run(3, "rm /run/slow-database");
    bed.recover();

    assert!(gap > Duration::from_secs(5), "node 3 has not been slow");
    assert!(gap <= Duration::from_secs(25) || Flavour::under_test() == Flavour::Debian);
}

/// The restart changes the group, so all writes wait until the hung pmxcfs is disconnected.
fn restart_daemon_beside_hung_node(bed: &mut Testbed) {
    bed.run(2, "systemctl restart corosync");
    bed.await_health();
    await_lock_renewal(bed);
}

fn stalls_of_pmxcfs_lose_no_write() {
    let mut bed = Testbed::start(Setup::new(3));
    freeze(&mut bed, 3);
    bed.run(2, "systemctl restart pve-cluster");
    bed.await_health();
    bed.run(3, THAW_PMXCFS);
    bed.recover();
    println!("gap beside a frozen pmxcfs: {:.1?}", bed.take_longest_gap());

    bed.run(1, SLOW_DOWN_NEXT_RELOAD);
    bed.edit(1, SET_MAX_MESSAGES);
    bed.run(1, "test ! -e /usr/local/sbin/corosync-cfgtool");
    bed.await_health();

    // Node 3 has the oldest data and wakes first. It must not find itself alone with quorum,
    // whether or not it has left a change of the group unread.
    for meanwhile in ["true", "systemctl restart pve-cluster"] {
        freeze(&mut bed, 3);
        bed.run(2, meanwhile);
        for node in [1, 2] {
            bed.mark_faulty(node);
            bed.run(node, FREEZE_PMXCFS);
        }
        bed.observe(LONG_STALL);
        bed.run(3, THAW_PMXCFS);
        bed.observe(LONG_STALL);
        bed.machines.run_on(&[1, 2], THAW_PMXCFS);
        bed.recover();
    }
}

/// The advice has a second command, for a process that cannot be killed.
pub(crate) fn doctor_names_a_frozen_pmxcfs_and_its_advice_frees_the_others() {
    let mut bed = Testbed::start(Setup::new(3));
    for remedy in [Remedy::KillPmxcfs, Remedy::IsolatePmxcfs] {
        let pid = bed.run(3, "systemctl show --property=MainPID --value pve-cluster");
        freeze(&mut bed, 3);
        // The group does not change, so the daemon leaves this process connected.
        let report = bed.run(1, "! corosyncctl doctor");
        let report = Vec::from_iter(report.split_whitespace()).join(" ");
        let culprit = format!("node 3 (node3): client \"pmxcfs\" (process {pid})");
        assert!(report.contains(&culprit), "{report}");

        let is_in_group = format!(r"corosync-cpgtool | grep -E '^\s+{pid}\s+3\s'");
        bed.run(1, &is_in_group);
        follow(Flavour::Ours, &report, &remedy, |command| {
            bed.run(3, command)
        });
        bed.await_condition(1, &format!("! {is_in_group}"));
        bed.await_health();
        bed.run(3, &format!("{THAW_PMXCFS}; systemctl start corosync"));
        bed.recover();
    }
}

fn no_command_hangs_or_does_harm_while_a_pmxcfs_is_sick() {
    let mut bed = Testbed::start(Setup::new(3));
    let set = "config set totem.token 4000";
    let expect_failure = |bed: &mut Testbed, node, command: &str, reason: &str| {
        let output = bed.run(node, &format!("! corosyncctl {command}"));
        assert!(output.contains(reason), "{command}: {output}");
    };
    freeze(&mut bed, 3);
    for command in ["history", "config show", "arbiter list", "key status"] {
        bed.run(3, &format!("corosyncctl {command}"));
    }
    expect_failure(&mut bed, 3, "doctor", "/etc/pve does not answer");
    expect_failure(&mut bed, 3, set, "/etc/pve has not answered");
    expect_failure(&mut bed, 3, "takeover --back", "/etc/pve has not answered");
    expect_failure(&mut bed, 1, set, "pmxcfs hangs on node 3");
    expect_failure(&mut bed, 1, "restart node2", "pmxcfs hangs on node 3");

    bed.run(3, &format!("{THAW_PMXCFS} && systemctl stop pve-cluster"));
    expect_failure(&mut bed, 1, "doctor", "(node3): pmxcfs is not connected");
    expect_failure(&mut bed, 1, set, "not connected on node 3");
    expect_failure(&mut bed, 1, "restart node2", "not connected on node 3");
    bed.run(3, "systemctl start pve-cluster");
    bed.recover();
}

/// Nodes 1 and 2 each have quorum with node 3, one after the other, and do not meet in between.
fn the_vote_of_a_frozen_node_lets_no_other_one_write_alone() {
    let mut bed = Testbed::start(Setup::new(3));
    bed.tolerate_outages();
    freeze(&mut bed, 3);
    bed.run(2, "systemctl stop corosync");
    bed.observe(LONG_STALL);
    bed.run(1, "systemctl stop corosync");
    bed.run(2, "systemctl start corosync");
    bed.observe(LONG_STALL);
    bed.run(1, "systemctl start corosync");
    bed.run(3, THAW_PMXCFS);
    bed.recover();
}

/// Returns when the node's daemon has noticed it.
fn freeze(bed: &mut Testbed, node: NodeNumber) {
    bed.mark_faulty(node);
    bed.run(node, FREEZE_PMXCFS);
    bed.await_condition(node, HAS_HUNG_CLIENT);
}

/// Longer than the 15 s after which a daemon may disconnect its pmxcfs, plus the 6 s that pmxcfs
/// needs to reconnect.
const LONG_STALL: Duration = Duration::from_secs(25);

const HAS_HUNG_CLIENT: &str = r#"corosyncctl status --json | grep '"cause": *"client_hung"'"#;

const PRELOAD_SLOW_DATABASE: &str = r"
    printf '[Service]\nEnvironment=LD_PRELOAD=/opt/slow_database.so\n' |
    install -D -m 644 /dev/stdin /etc/systemd/system/pve-cluster.service.d/slow.conf &&
    systemctl daemon-reload && systemctl restart pve-cluster
";

/// pmxcfs reads no message while it waits for this tool.
const SLOW_DOWN_NEXT_RELOAD: &str = r#"
    printf '#!/bin/sh\nrm $0; sleep 13; exec corosync-cfgtool "$@"\n' |
    install -D /dev/stdin /usr/local/sbin/corosync-cfgtool
"#;
