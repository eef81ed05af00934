//! The remedies that `doctor` proposes for services, files, keys and votes.

use corosync_client::admin::Remedy;
use lab::{
    Flavour, Network, NodeNumber,
    containers::Containers,
    production::site::{self, CONF},
    sandbox::{Need::Machines, Test},
    system_tests,
};

use super::{follow, site::Site};
use crate::production::MACHINES;

pub(crate) fn tests() -> Vec<Test> {
    system_tests![
        [Machines(&[])] fresh_machines_become_a_cluster,
        [MACHINES] services_are_repaired_on_both_daemons,
        [MACHINES] files_are_repaired,
        [MACHINES] keys_are_repaired,
        [MACHINES] a_half_removed_node_is_removed_and_the_pair_survives_a_failure,
        [MACHINES] a_longer_timeout_tolerates_the_next_pause,
        [MACHINES] corosync_judges_its_own_file_and_its_counters_are_shown,
    ]
}

const ALL: &[NodeNumber] = &[1, 2, 3];
const NEW_KEY: &str = "head -c 256 /dev/urandom >/etc/corosync/authkey";

/// The first machine has only this daemon. On the second, Debian's corosync is still selected.
pub(super) fn fresh_machines_become_a_cluster() {
    let machines = Containers::boot(2, 1, &[]);
    machines.run(1, "dpkg --purge --force-depends corosync");
    machines.run_on(
        &[1, 2],
        "rm -f /etc/corosync/corosync.conf && dpkg --install /opt/ours.deb",
    );
    let doctor = |node| {
        let report = machines.run(node, "! corosyncctl doctor");
        assert_eq!(report.matches("critical").count(), 1, "{report}");
        report
    };
    follow(Flavour::Ours, &doctor(1), &Remedy::CreateOrJoin, |_| {
        machines.run(1, &format!("corosyncctl init shop {}", Network::address(1)))
    });
    follow(Flavour::Debian, &doctor(2), &Remedy::CreateOrJoin, |_| {
        machines.run(1, "corosyncctl node add node2 >/shared/invitation");
        machines.run(2, "corosync-rs join </shared/invitation")
    });
    machines.wait_ring(&[1, 2]);
}

pub(super) fn services_are_repaired_on_both_daemons() {
    for (daemon, name, other) in [
        (Flavour::Ours, "corosync-rs", "corosync"),
        (Flavour::Debian, "corosync", "corosync-rs"),
    ] {
        let mut site = Site::start(daemon);
        site.run(3, &format!("corosync-select --force {other}"));
        site.follow(3, &Remedy::SelectDaemon { name }, 3);

        // The node rejoins only if the right daemon is selected now.
        site.machines.cut_power(3);
        site.machines.power_on(&[3]);
        site.await_doctor(3, "corosync.service is not enabled");
        if daemon == Flavour::Ours {
            site.await_doctor(3, "ends without a stop");
            site.run(3, "corosyncctl history | grep 'ends without a stop'");
        }
        site.follow(3, &Remedy::StartDaemon, 3);
        site.assert_sound(ALL);
        if daemon == Flavour::Ours {
            site.run(2, "systemctl stop corosync");
            site.follow(1, &Remedy::StartDaemon, 2);
            site.assert_sound(ALL);
        }
        start_qdevice(&site);
    }
}

/// Turns the machines into a pair with corosync-qnetd, whose clients nobody has started.
fn start_qdevice(site: &Site) {
    site.run_on(
        ALL,
        "systemctl stop corosync && rm -f /var/lib/corosync/votes",
    );
    site.run(
        3,
        "mkdir -p /run/corosync-qnetd && systemd-run corosync-qnetd -f -s off",
    );
    let host = Network::address(3);
    let device = format!("device {{\nmodel: net\nvotes: 1\nnet {{\nhost: {host}\ntls: off\n}}\n}}");
    site::configure(site, &[1, 2], &device);
    site::start(site, &[1, 2]);
    site.run(2, "systemctl start corosync-qdevice");
    site.follow(1, &Remedy::StartQdevice, 1);
    site.wait(1, "corosync-quorumtool | grep 'Total votes: *3'");
    site.assert_sound(&[1, 2]);
}

pub(super) fn files_are_repaired() {
    let site = Site::start(Flavour::Ours);
    let assert_token = |token: &str| {
        site.assert_sound(ALL);
        for &node in ALL {
            assert_eq!(site.key(node, "totem.token"), token);
        }
    };
    site.edit(ALL, "s/token: 3000/token: 4000/");
    site.follow(1, &Remedy::ApplyFile, 1);
    assert_token("4000");

    // The correct file may be the old one, or the edited one.
    site.edit(&[2], "s/token: 4000/token: 5000/");
    site.follow(1, &Remedy::DistributeFile { version: 2 }, 1);
    assert_token("4000");
    site.edit(
        &[2],
        "s/token: 4000/token: 5000/; s/config_version: 2/config_version: 3/",
    );
    site.follow(1, &Remedy::DistributeFile { version: 4 }, 2);
    assert_token("5000");
    // Here, the edit is in use on its node.
    site.edit(&[2], "s/token: 5000/token: 6000/");
    site.run(2, "systemctl restart corosync");
    site.follow(1, &Remedy::DistributeFile { version: 6 }, 1);
    assert_token("5000");

    site.edit(&[3], "/sched_rr/d");
    site.follow(1, &Remedy::RestartNode { node: 3 }, 1);
    site.assert_sound(ALL);

    remove_a_stray_file(&site);
    restart_a_stale_daemon(&site);
    reopen_the_log(&site);
}

fn remove_a_stray_file(site: &Site) {
    let stray = "/etc/corosync/corosync.toml";
    site.run(3, &format!("echo '[quorum.device]' >>{stray}"));
    let remedy = Remedy::RemoveStrayFile;
    for printed in [
        site.run(1, "! corosyncctl reload"),
        site.run(3, "! corosync -t"),
    ] {
        assert!(printed.contains(&remedy.to_string()), "{printed}");
    }
    let report = site.await_doctor(1, "stray file");
    follow(Flavour::Ours, &report, &remedy, |_| {
        site.run(3, &format!("rm {stray}"))
    });
    site.run(1, "corosyncctl reload");
}

/// Node 3 has started with a sample file or a typo, and has got the cluster's file since.
fn restart_a_stale_daemon(site: &Site) {
    site.run(3, &format!("cp {CONF} /root/good"));
    for listed in [ALL, &[3]] {
        site.run(
            3,
            "systemctl stop corosync && rm -f /var/lib/corosync/votes",
        );
        if listed != ALL {
            site::configure(site, listed, "");
        }
        site.edit(&[3], "s/cluster_name: shop/cluster_name: debian/");
        site.run(
            3,
            &format!("systemctl start corosync && cp /root/good {CONF}"),
        );
        site.run(
            3,
            "! (corosyncctl doctor; corosyncctl status) | grep 'whole cluster'",
        );
        site.follow(3, &Remedy::RestartLoneDaemon, 3);
        site.assert_sound(ALL);
    }
}

fn reopen_the_log(site: &Site) {
    // The daemon creates one missing directory by itself.
    let log = "/var/log/corosync/shop/ring/corosync.log";
    let logging = format!("logging {{\nto_logfile: yes\nlogfile: {log}\n}}");
    site.run(
        1,
        &format!("echo '{logging}' >>{CONF} && systemctl restart corosync"),
    );
    site.await_doctor(1, &Remedy::ReopenLog.to_string());
    site.run(1, "mkdir -p /var/log/corosync/shop/ring");
    site.follow(1, &Remedy::ReopenLog, 1);
    site.assert_sound(ALL);
    site.run(1, "corosyncctl reload");
    site.wait(1, &format!("grep reloaded {log}"));
}

pub(super) fn keys_are_repaired() {
    let site = Site::start(Flavour::Ours);
    let fetch_key = "scp node1:/etc/corosync/authkey /etc/corosync/";
    let assert_can_rejoin = || {
        site.assert_sound(ALL);
        site.run(3, "systemctl reset-failed && systemctl restart corosync");
        site.wait_ring(ALL);
    };
    site.run(2, "chmod 644 /etc/corosync/authkey");
    site.await_doctor(1, "(node2): all users can read the cluster key");
    site.run(2, "chmod 400 /etc/corosync/authkey");
    site.run(3, "touch --date='2 years ago' /etc/corosync/authkey");
    site.run(1, "! corosyncctl doctor | grep 'key rotate'");
    site.run(3, NEW_KEY);
    site.follow(1, &Remedy::RotateKey, 1);
    assert_can_rejoin();

    site.run(3, &format!("{NEW_KEY} && systemctl restart corosync"));
    let printed = site.await_doctor(1, &Remedy::CopyKeyFile.to_string());
    follow(Flavour::Ours, &printed, &Remedy::CopyKeyFile, |command| {
        site.run(3, fetch_key);
        site.await_doctor(3, &Remedy::ApplyKeyFile.to_string());
        site.run(3, command);
    });
    assert_can_rejoin();

    site.run(1, NEW_KEY);
    site.run_on(&[2, 3], fetch_key);
    site.follow(1, &Remedy::ApplyKeyFile, 1);
    assert_can_rejoin();
}

/// `crm cluster remove` writes these keys, and can leave the node in the list.
pub(super) fn a_half_removed_node_is_removed_and_the_pair_survives_a_failure() {
    let mut site = Site::start(Flavour::Ours);
    let pair = &[1, 2];
    site.run(3, "systemctl stop corosync");
    site.edit(
        pair,
        r"s/^provider.*/&\nexpected_votes: 2\ntwo_node: 1\nwait_for_all: 0/",
    );
    site.run(1, "corosync-cfgtool -R");
    site.follow(1, &Remedy::RemoveAbsentNode { node: 3 }, 1);
    site.assert_sound(pair);
    site.run(1, "! corosyncctl doctor | grep -e 'node 3' -e 'was lost'");

    site.follow(1, &Remedy::RestoreWaitForAll, 1);
    site.assert_sound(pair);
    site.machines.cut_power(2);
    site.wait_ring(&[1]);
    site.run(1, "systemctl restart corosync");
    site.await_doctor(1, "there is no quorum: waiting for all");
}

pub(super) fn a_longer_timeout_tolerates_the_next_pause() {
    let site = Site::start(Flavour::Ours);
    // The length of the pause is what this is about.
    let pause = "pid=$(systemctl show -p MainPID --value corosync); kill -STOP $pid; sleep 4; kill -CONT $pid";
    site.run(1, "corosyncctl config set totem.token 1000");
    for _ in 0..2 {
        site.run(3, pause);
        site.assert_sound(ALL);
    }
    let key = "totem.peer_timeout";
    let printed = site.await_doctor(1, key);
    let (_, rest) = printed.split_once(key).expect("it is there");
    let ms = rest.split('`').next().and_then(|ms| ms.trim().parse().ok());
    let remedy = Remedy::RaiseTimeout {
        key,
        ms: ms.expect("a number"),
    };
    site.follow(1, &remedy, 1);
    let ring = site.wait_ring(ALL);
    site.run(3, pause);
    site.assert_sound(ALL);
    assert_eq!(site.wait_ring(ALL), ring);
}

/// Most real files have no encryption, which this daemon's own rules would refuse.
fn corosync_judges_its_own_file_and_its_counters_are_shown() {
    let site = Site::start(Flavour::Debian);
    site.edit(
        ALL,
        r"s/aes256/none/; s/sha256/none\ntokne: 1/; s/token: 3000/token: 1000/",
    );
    site.run_on(ALL, "systemctl restart corosync");
    site.wait_ring(ALL);
    let exits = "journalctl --sync; journalctl | grep -c 'Engine exiting'";
    let exits_before = site.run(1, exits);
    let text = site.await_doctor(1, "neither encrypted");
    assert!(text.contains("did you mean `token`?"), "{text}");
    for words in ["critical", "restart", "No problems"] {
        assert!(!text.contains(words), "{text}");
    }
    assert_eq!(site.run(1, exits), exits_before, "the check was logged");

    site.run(3, "pkill -STOP -x corosync");
    site.wait_ring(&[1, 2]);
    // knet may give up the link later than the ring gives up the node.
    site.wait(1, "corosync-cfgtool -s | grep disconnected");
    site.run(3, "pkill -CONT -x corosync");
    site.wait_ring(ALL);
    site.await_doctor(3, "warning   node 3 (node3): corosync was not scheduled");
    println!("{}", site.await_doctor(1, "failures of link 0 to node 3"));

    site.run(1, &format!("cp {CONF} /root/good"));
    for (edit, error) in [
        ("$d", "Missing closing brace"),
        ("s/cipher: none/cipher: aes256/", "requires crypto_hash"),
        (
            r"$a logging {\nto_logfile: yes\nlogfile: /missing/log\n}",
            "/missing/log",
        ),
    ] {
        site.edit(&[1], edit);
        println!("{}", site.await_doctor(1, error));
        site.run(1, &format!("cp /root/good {CONF}"));
    }
    site.run(1, "pkill -KILL -x corosync");
    site.follow(1, &Remedy::StartDaemon, 1);
    site.assert_sound(ALL);

    site.run(2, "ip link set eth0 down");
    site.await_doctor(2, "its interface is down");
}
