//! `corosyncctl restart --rolling` upgrades a Proxmox pair with an arbiter.

use std::path::Path;

use lab::{
    NodeNumber,
    proxmox::{PACKAGES, Setup, Testbed},
    sandbox::{Need, Outcome, Test},
    system_tests,
};

use super::with_last_release;

pub(super) fn tests() -> Vec<Test> {
    system_tests![[Need::Machines(PACKAGES)] a_rolling_restart_upgrades_a_pair_with_an_arbiter]
}

fn a_rolling_restart_upgrades_a_pair_with_an_arbiter() -> Outcome {
    with_last_release(|spec| {
        let daemon = spec.build.expect("it is that of the last release");
        let mut bed = Testbed::start(Setup {
            spares: 1,
            ..Setup::new(2)
        });
        bed.add_arbiter();
        for node in [1, 2] {
            bed.mark_faulty(node);
            bed.run(node, "systemctl stop writer");
        }
        run_older(
            &mut bed,
            3,
            &daemon.with_file_name("corosync-arbiter"),
            ARBITER,
        );
        for node in [1, 2] {
            run_older(&mut bed, node, &daemon, DAEMON);
        }
        bed.await_device_vote();
        for node in [1, 2] {
            bed.await_condition(node, "mkdir /etc/pve/priv/$(date +%s%N)");
            bed.run(node, "systemctl start writer");
        }
        bed.recover();

        // From here on, the test bed checks that both nodes keep writing, and that no write is lost.
        let job = bed.spawn(1, "corosyncctl restart --rolling");
        bed.finish(job);
        bed.run(3, "systemctl restart corosync-arbiter");
        bed.await_device_vote();
        bed.await_health();

        bed.cut_power(1);
        bed.await_condition(2, "corosync-quorumtool -s | grep 'Nodes: *1$'");
        bed.await_health();
    })
}

/// Restarts a service with the program `older`. Its next start has the installed one again, as after
/// an upgrade of the package.
fn run_older(bed: &mut Testbed, machine: NodeNumber, older: &Path, path: &str) {
    let unit = path.rsplit('/').next().expect("a file has a name");
    bed.run(machine, &format!("mv {path} {path}.new"));
    bed.machines.copy(older, machine, path);
    let script = format!("chmod 755 {path} && systemctl restart {unit} && mv {path}.new {path}");
    bed.run(machine, &script);
}

const DAEMON: &str = "/usr/libexec/corosync-rs/corosync";
const ARBITER: &str = "/usr/sbin/corosync-arbiter";
