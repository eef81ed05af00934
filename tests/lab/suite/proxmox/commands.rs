//! `corosyncctl` on a cluster whose configuration belongs to Proxmox.

use std::env;

use corosync_client::admin::Remedy;
use lab::{
    Flavour, Network,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, SET_MAX_MESSAGES};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_takeover_and_its_rollback_leave_the_guests_running,
        [MACHINES] rolling_restarts_lose_no_write,
        [MACHINES] our_changes_survive_an_edit_and_a_join,
        [MACHINES] the_arbiter_survives_an_edit_and_saves_the_last_node,
        [MACHINES] a_pair_switches_from_a_qdevice_to_the_arbiter_and_keeps_quorum,
        [MACHINES] doctor_names_a_token_that_outlasts_the_watchdog,
    ]
}

fn a_takeover_and_its_rollback_leave_the_guests_running() {
    let mut bed = Testbed::start(Setup {
        flavour: Flavour::Debian,
        has_guests: true,
        ..Setup::new(3)
    });
    // As `pvecm add` leaves it.
    bed.machines
        .run_on(&[2, 3], "chmod 644 /etc/corosync/authkey");
    bed.await_condition(1, IS_ARMED);
    for (on, command, daemon) in [
        (1, "corosyncctl takeover", "/usr/libexec/corosync-rs/"),
        (2, "corosyncctl takeover --back", "/usr/sbin/"),
    ] {
        println!("{}", bed.run(on, command));
        bed.await_health();
        bed.await_configuration();
        bed.await_condition(on, IS_ARMED);
        for node in bed.nodes() {
            let program = bed.run(node, &format!("readlink /proc/$({DAEMON_PID})/exe"));
            assert!(program.starts_with(daemon), "node{node} runs {program}");
            let guest = 100 + u32::from(node);
            bed.run(node, &format!("systemctl is-active guest@{guest}"));
            assert_eq!(bed.guest_starts(guest), [node]);
        }
    }
}

/// `RESTART_ROUNDS` sets their number. In the second half, the daemon starts so slowly that pmxcfs
/// fails to reconnect and waits 6 s. If the next nodes restart meanwhile, one pmxcfs writes alone,
/// and then another one continues from older data.
fn rolling_restarts_lose_no_write() {
    let rounds = env::var("RESTART_ROUNDS").map_or(2, |text| text.parse().expect("a number"));
    let mut bed = Testbed::start(Setup::new(3));
    let nodes = bed.nodes();
    for (round, &on) in nodes.iter().cycle().take(rounds).enumerate() {
        if round == rounds / 2 {
            bed.machines.run_on(&nodes, SLOW_DOWN_START);
        }
        let before = bed.machines.run_on(&nodes, DAEMON_PID);
        println!("{}", bed.run(on, "corosyncctl restart --rolling"));
        bed.await_health();
        let after = bed.machines.run_on(&nodes, DAEMON_PID);
        assert!(before.iter().zip(&after).all(|(old, new)| old != new));
    }
}

fn our_changes_survive_an_edit_and_a_join() {
    let mut bed = Testbed::start(Setup {
        spares: 2,
        ..Setup::new(2)
    });
    bed.run(1, "corosyncctl config set totem.token 4000");
    bed.run(2, "corosyncctl config set totem.window_size 40");
    bed.add_arbiter();
    bed.run(2, "corosyncctl key rotate");
    bed.run(2, "diff /etc/pve/corosync.conf /etc/corosync/corosync.conf");

    bed.edit(1, SET_MAX_MESSAGES);
    bed.join(3);
    bed.await_configuration();
    for node in bed.nodes() {
        assert_eq!(bed.machines.key(node, "totem.token"), "4000");
        assert_eq!(bed.machines.key(node, "totem.window_size"), "40");
        assert_eq!(bed.machines.key(node, "totem.max_messages"), "15");
        bed.run(
            node,
            &format!(
                "grep -F {} /etc/corosync/corosync.conf",
                Network::address(4)
            ),
        );
    }
}

fn the_arbiter_survives_an_edit_and_saves_the_last_node() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_arbiter();
    bed.edit(2, SET_MAX_MESSAGES);
    bed.cut_power(1);
    bed.await_condition(2, "pvecm status | grep 'Nodes: *1$'");
    bed.await_health();
    bed.recover();
}

/// The steps of the guide. The arbiter runs on the machine that has had corosync-qnetd.
fn a_pair_switches_from_a_qdevice_to_the_arbiter_and_keeps_quorum() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    bed.add_qdevice();
    bed.await_configuration();
    let nodes = bed.nodes();
    let losses_before = bed.machines.run_on(&nodes, COUNT_QUORUM_LOSSES);
    bed.take_longest_gap();

    bed.run(1, "pvecm qdevice remove");
    bed.add_arbiter();
    bed.run(3, "systemctl disable --now corosync-qnetd");
    bed.await_configuration();
    println!("{}", bed.run(1, "corosyncctl arbiter list; pvecm status"));
    bed.await_health();
    println!("longest gap: {:.1?}", bed.take_longest_gap());
    let losses = bed.machines.run_on(&nodes, COUNT_QUORUM_LOSSES);
    assert_eq!(losses, losses_before);

    bed.cut_power(1);
    bed.await_condition(2, "pvecm status | grep 'Nodes: *1$'");
    bed.await_health();
}

pub(crate) fn doctor_names_a_token_that_outlasts_the_watchdog() {
    for flavour in [Flavour::Ours, Flavour::Debian] {
        let mut bed = Testbed::start(Setup {
            flavour,
            has_guests: true,
            ..Setup::new(2)
        });
        let is_named = "corosyncctl doctor --json | grep proxmox_watchdog";
        bed.run(1, &format!("! {is_named}"));
        bed.edit(1, r"s/^totem {/&\n  token: 30000/");
        bed.await_condition(1, is_named);

        let report = bed.run(1, "! corosyncctl doctor");
        let remedy = Remedy::ShortenProxmoxFailover {
            coefficient_ms: 125,
        };
        let edit = r"/token/d; s/^totem {/&\n  token_coefficient: 125/";
        follow(flavour, &report, &remedy, |_| bed.edit(1, edit));
        bed.await_condition(1, &format!("! {is_named}"));
        bed.await_health();
    }
}

const SLOW_DOWN_START: &str = r"
    cd /run/systemd/system && mkdir -p corosync.service.d &&
    printf '[Service]\nExecStartPre=sleep 1.2\n' >corosync.service.d/slow.conf && systemctl daemon-reload
";
/// Fails unless the log also shows that the node has gained quorum.
const COUNT_QUORUM_LOSSES: &str = "
    journalctl --sync && journalctl --unit corosync --output cat |
        awk '/quorum gained/ { gained++ } /quorum lost/ { lost++ } END { print lost + 0; exit !gained }'
";
const IS_ARMED: &str = "ha-manager status | grep '^fencing armed'";
const DAEMON_PID: &str = "systemctl show --property=MainPID --value corosync";
