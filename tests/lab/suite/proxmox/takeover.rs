//! A takeover at its worst moments.

use lab::{
    Flavour,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] no_write_is_lost_if_the_node_that_stops_first_also_reconnects_first,
        [MACHINES] the_nodes_write_again_if_the_command_fails_or_is_killed,
    ]
}

/// Nodes 2 and 3 could write without node 1, and later node 1 without them.
fn no_write_is_lost_if_the_node_that_stops_first_also_reconnects_first() {
    let mut bed = on_corosync();
    bed.machines.run_on(&[2, 3], STOP_AND_RECONNECT_LATE);
    println!("{}", bed.run(1, "corosyncctl takeover"));
    bed.await_health();
}

fn the_nodes_write_again_if_the_command_fails_or_is_killed() {
    let mut bed = on_corosync();
    let output = bed.run(1, "exec 9>/etc/pve/draft && ! corosyncctl takeover");
    assert!(
        output.contains("open for writing") && output.contains("as before"),
        "{output}"
    );
    bed.await_health();

    bed.run(
        1,
        "corosyncctl takeover & until grep ' /etc/pve [^ ]* ro,' /proc/mounts; do sleep 0.02; done; kill -KILL $!",
    );
    for node in bed.nodes() {
        bed.await_condition(node, "! test -e /var/lib/corosync-agent/takeover.json");
    }
    bed.await_health();
}

fn on_corosync() -> Testbed {
    Testbed::start(Setup {
        flavour: Flavour::Debian,
        ..Setup::new(3)
    })
}

/// The daemon stops 3 s late, and pmxcfs then does nothing for 11 s.
const STOP_AND_RECONNECT_LATE: &str = r"
    cd /run/systemd/system && mkdir -p corosync.service.d &&
    printf '%s\n' [Service] ExecStop= 'ExecStop=+sleep 3' \
        'ExecStopPost=+systemctl kill --signal=STOP pve-cluster' \
        'ExecStopPost=+systemd-run --on-active=11 --timer-property=AccuracySec=1ms systemctl kill --signal=CONT pve-cluster' \
        >corosync.service.d/late.conf && systemctl daemon-reload
";
