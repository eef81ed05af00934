//! Debian's unmodified `pcs` and `pcsd`, which set up and change whole clusters. They run on our
//! daemon, or with `DEBIAN_COROSYNC=1` in the environment on Debian's corosync, which checks the
//! tests themselves.

use lab::{NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(PACKAGES)] pcs_sets_up_a_cluster_changes_it_and_destroys_it,
        [Machines(PACKAGES)] pcs_changes_the_key_without_a_new_ring,
        [Machines(PACKAGES)] the_first_wait_explains_itself_and_pcs_unblocks_it_for_good,
    ]
}

fn pcs_sets_up_a_cluster_changes_it_and_destroys_it() {
    let machines = with_pcsd(3);
    machines.run(1, "pcs cluster setup test node1 node2");
    machines.run_on(&[1, 2], SHORT_ELECTION);
    machines.run(1, "pcs cluster start --all --wait=120");
    machines.wait_ring(&[1, 2]);

    machines.run(1, "pcs cluster node add node3 --start --wait=120");
    machines.wait_ring(&[1, 2, 3]);
    machines.run(1, "pcs cluster config update totem token=6000");
    for number in 1..=3 {
        let token: u32 = machines
            .key(number, "runtime.config.totem.token")
            .parse()
            .expect("milliseconds");
        assert!(
            token >= 6000,
            "node{number} still has a token timeout of {token} ms"
        );
    }
    machines.run(1, "pcs quorum expected-votes 3");
    machines.run(1, "pcs quorum status");

    machines.run(1, "pcs cluster node remove node3");
    machines.wait_ring(&[1, 2]);
    assert!(
        !machines.has_file(3, CONFIG),
        "node3 was removed, but still has its configuration"
    );

    machines.run(1, "pcs cluster stop --all");
    machines.run(1, "pcs quorum update wait_for_all=1");
    machines.run_on(&[1, 2], "systemctl start corosync");
    machines.wait_ring(&[1, 2]);
    machines.run(1, "corosync-quorumtool -s | grep WaitForAll");

    machines.run(1, "pcs cluster destroy --all");
    machines.run_on(&[1, 2], "! pgrep -x corosync");
    assert!(!machines.has_file(1, CONFIG) && !machines.has_file(2, CONFIG));
}

/// corosync has no such wait, so this one fails on it.
fn the_first_wait_explains_itself_and_pcs_unblocks_it_for_good() {
    let machines = with_pcsd(3);
    machines.run(1, "pcs cluster setup test node1 node2 node3");
    machines.run_on(&[1, 2], SHORT_ELECTION);
    machines.run(1, "pcs cluster start node1 node2");
    let waits = "a new cluster waits once.*start or connect node *3";
    // Only `doctor` takes into account that the machine of node 3 is running.
    let is_closed = "on node 3.*systemctl status corosync.*a new cluster waits once";
    for (command, explanation) in [
        ("corosync-quorumtool", waits),
        ("corosyncctl status", waits),
        ("corosyncctl doctor", is_closed),
        ("journalctl -u corosync", waits),
    ] {
        machines.wait(
            1,
            &format!("({command} || true) | tr -s ' \\n' ' ' | grep '{explanation}'"),
        );
    }
    machines.wait(1, "crm_mon -1 | grep 'WITHOUT quorum'");

    machines.run(1, "pcs quorum unblock --force");
    machines.wait(2, "corosync-quorumtool");
    machines.run(1, "pcs cluster stop node1 node2 --force");
    machines.run_on(&[1, 2], "systemctl start corosync");
    machines.wait(2, "corosync-quorumtool");
}

fn pcs_changes_the_key_without_a_new_ring() {
    let machines = with_pcsd(2);
    // The token timeout is long, so that a busy machine does not break the ring.
    machines.run(1, "pcs cluster setup test node1 node2 totem token=5000");
    machines.run_on(&[1, 2], "systemctl start corosync");
    let ring = machines.wait_ring(&[1, 2]);
    let old_key = machines.run(1, KEY_DIGEST);

    machines.run(1, "pcs cluster authkey corosync");
    let new_keys = machines.run_on(&[1, 2], KEY_DIGEST);
    assert!(
        new_keys[0] == new_keys[1] && new_keys[0] != old_key,
        "{old_key} becomes {new_keys:?}"
    );
    assert_eq!(machines.wait_ring(&[1, 2]), ring);

    // A node that starts with the new key is admitted.
    machines.run(2, "systemctl restart corosync");
    assert_ne!(machines.wait_ring(&[1, 2]), ring);
}

/// Machines whose `pcsd` accept commands from the first one.
fn with_pcsd(count: NodeNumber) -> Containers {
    let machines = Containers::boot(count, 1, PACKAGES);
    machines.install_daemon();
    let numbers: Vec<_> = (1..=count).collect();
    machines.run_on(
        &numbers,
        "echo hacluster:secret | chpasswd && systemctl start pcsd",
    );
    let names: String = numbers
        .iter()
        .map(|number| format!(" node{number}"))
        .collect();
    machines.run(1, &format!("pcs host auth{names} -u hacluster -p secret"));
    machines
}

const PACKAGES: &[&str] = &["pcs"];
const CONFIG: &str = "/etc/corosync/corosync.conf";
const KEY_DIGEST: &str = "sha256sum /etc/corosync/authkey";

/// Gives pacemaker a first configuration, with which it elects a coordinator after 5 s instead of
/// 20 s.
const SHORT_ELECTION: &str = r#"
cd /var/lib/pacemaker/cib
option='<nvpair id="options-deadtime" name="dc-deadtime" value="5s"/>'
options="<crm_config><cluster_property_set id=\"options\">$option</cluster_property_set></crm_config>"
cibadmin --empty | sed "s|<crm_config/>|$options|" >cib.xml
chown hacluster:haclient cib.xml
chmod 600 cib.xml
"#;
