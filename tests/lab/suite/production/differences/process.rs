//! Differences of the unit and the process.

use std::time::{Duration, Instant};

use lab::{
    Flavour, Network, Program, compile,
    containers::Containers,
    sandbox::{
        Need::{Libcfg, Libcpg},
        Test,
    },
    system_tests,
};

use super::{CONF, IS_QUORATE, happens, on_both, site, succeeds};
use crate::production::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] the_address_is_missing_at_the_start,
        [MACHINES] pacemaker_is_started_without_a_configuration,
        [MACHINES, Libcfg] a_cfg_client_is_told_when_the_unit_stops,
        [MACHINES, Libcpg] a_user_allocates_a_zero_copy_buffer,
        [MACHINES] all_processes_of_the_binary_are_killed,
        [MACHINES] a_crash_has_to_be_debugged,
        [MACHINES] the_memory_of_a_daemon_is_rolled_back,
        [MACHINES] a_file_relies_on_the_reported_version,
    ]
}

fn the_address_is_missing_at_the_start() {
    let continues_boot = |machines: &Containers| {
        machines.run(
            1,
            "systemctl stop corosync && ip address del 10.77.9.1/24 dev eth0 && rm -f /run/later &&
             systemctl start --no-block corosync &&
             systemd-run --no-block --property After=corosync.service touch /run/later",
        );
        let has_continued = happens(machines, 1, "test -e /run/later");
        machines.run(1, "ip address add 10.77.9.1/24 dev eth0");
        machines.wait(1, &format!("test -e /run/later && {IS_QUORATE}"));
        has_continued
    };
    let has_continued = on_both(|flavour| {
        let machines = site::boot(flavour, 1);
        machines.run(
            1,
            &format!("sed -i s/{}/10.77.9.1/ {CONF}", Network::address(1)),
        );
        machines.run(1, "ip address add 10.77.9.1/24 dev eth0");
        continues_boot(&machines)
    });
    assert_eq!(has_continued, [true, true]);
}

fn pacemaker_is_started_without_a_configuration() {
    let has_started = on_both(|flavour| {
        let machines = site::boot(flavour, 1);
        machines.run(1, &format!("rm {CONF}"));
        succeeds(&machines, 1, "systemctl start pacemaker")
    });
    assert_eq!(has_started, [false, false]);
}

/// Its veto does not count.
fn a_cfg_client_is_told_when_the_unit_stops() {
    let lines = on_both(|flavour| {
        let machines = site::running(flavour, 1);
        install(&machines, "cfg_track", "-lcfg");
        let mut client = Program::start(&mut machines.command(1, "/opt/cfg_track no"));
        client.wait_line("tracking");
        machines.run(
            1,
            "systemctl stop corosync && ! systemctl is-failed corosync",
        );
        client.whole_output()
    });
    assert_eq!(lines, [["tracking", "asked 1", "gone"]; 2]);
}

fn a_user_allocates_a_zero_copy_buffer() {
    const SEND: &str = "setpriv --reuid 4711 --regid 4711 --clear-groups /opt/cpg_zero_copy";
    let works = on_both(|flavour| {
        let machines = site::boot(flavour, 1);
        machines.run(1, &format!("echo 'uidgid {{\nuid: 4711\n}}' >>{CONF}"));
        site::start(&machines, &[1]);
        install(&machines, "cpg_zero_copy", "-lcpg");
        let works = succeeds(&machines, 1, SEND);
        if flavour == Flavour::Ours {
            site::restart_with(&machines, "CapabilityBoundingSet=CAP_DAC_OVERRIDE");
            machines.run(1, SEND);
        }
        works
    });
    assert_eq!(works, [true, false]);
}

/// They are stopped first, so that the crash notifier certainly sends nothing.
fn all_processes_of_the_binary_are_killed() {
    let [theirs, ours] = on_both(|flavour| {
        let machines = site::running(flavour, 3);
        machines.run(
            3,
            "all=$(pidof $(realpath /usr/sbin/corosync)) && kill -STOP $all && kill -KILL $all",
        );
        let began = Instant::now();
        machines.wait_ring(&[1, 2]);
        began.elapsed()
    });
    // For polling with a tool on a busy machine.
    assert!(ours < theirs + Duration::from_secs(2));
}

fn a_crash_has_to_be_debugged() {
    let dumps_core = |machines: &Containers| {
        machines.run(1, "systemctl kill --kill-whom=main --signal=ABRT corosync");
        machines.wait(1, "systemctl is-failed corosync");
        machines.run(1, "systemctl show --value --property Result corosync") == "core-dump"
    };
    let has_core = on_both(|flavour| {
        let machines = site::boot(flavour, 1);
        site::restart_with(&machines, "LimitCORE=infinity");
        let has_core = dumps_core(&machines);
        if flavour == Flavour::Ours {
            site::restart_with(
                &machines,
                "LimitCORE=infinity\nEnvironment=COROSYNC_CORE_DUMPS=yes",
            );
            assert!(dumps_core(&machines));
        }
        has_core
    });
    assert_eq!(has_core, [true, false]);
}

/// The others have not missed the node, and it has forgotten messages that it had acknowledged.
fn the_memory_of_a_daemon_is_rolled_back() {
    let has_exited = on_both(|flavour| {
        let machines = site::running(flavour, 3);
        let ring = machines.wait_ring(&[1, 2, 3]);
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/suite/production/differences/roll_back.py"
        );
        machines.copy(script.as_ref(), 3, "/opt/roll_back.py");
        machines.run(
            3,
            "python3 /opt/roll_back.py $(systemctl show --value --property MainPID corosync)",
        );
        let began = Instant::now();
        machines.wait(
            1,
            &format!("corosync-quorumtool -si | grep '^Ring ID' | grep -vw {ring}"),
        );
        machines.wait_ring(&[1, 2, 3]);
        println!("a member again after {:.1?}", began.elapsed());
        succeeds(
            &machines,
            3,
            "journalctl -u corosync | grep 'exited, .*status=32'",
        )
    });
    assert_eq!(has_exited, [false, true]);
}

/// A program takes the daemon for corosync 3.1, and configures compression, which only that has.
fn a_file_relies_on_the_reported_version() {
    on_both(|flavour| {
        let machines = site::boot(flavour, 1);
        machines.run(1, "corosync -v | grep \"version '3.1\"");
        machines.run(
            1,
            &format!("sed -i '/^token/a knet_compression_model: zlib' {CONF}"),
        );
        site::start(&machines, &[1]);
        machines.run(1, "corosync -t")
    });
}

/// Compiles a client into `/opt` of node 1.
fn install(machines: &Containers, name: &str, library: &str) {
    machines.copy(&compile(name, &[library]), 1, &format!("/opt/{name}"));
    machines.run(1, &format!("chmod 755 /opt/{name}"));
}
