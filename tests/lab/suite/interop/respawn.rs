//! Pacemaker respawns its daemons after a crash of `pacemaker-based` as often as on corosync.
//!
//! `pacemakerd` connects to the cluster once before each respawn, and the next child's `SIGCHLD`
//! fails that handshake. So the result depends on the priority with which a daemon answers. All run
//! as root without their units, because `LimitRTPRIO=` has no effect on a host that lacks
//! `CAP_SYS_RESOURCE`.
//!
//! `RESPAWN_TRIALS` sets the number of trials. `OTHER_DEB` adds a machine with that package.

use std::{env, path::Path};

use lab::{
    NodeNumber,
    containers::Containers,
    sandbox::{Need, Test},
    system_tests,
};

pub(crate) fn tests() -> Vec<Test> {
    system_tests![[Need::Machines(&[])] pacemaker_respawns_its_daemons_as_on_corosync]
}

fn pacemaker_respawns_its_daemons_as_on_corosync() {
    let trials: u32 = env::var("RESPAWN_TRIALS").map_or(40, |it| it.parse().expect("a number"));
    let other = env::var_os("OTHER_DEB");
    let machines = Containers::boot(if other.is_some() { 3 } else { 2 }, 1, &[]);
    let numbers = machines.numbers();
    if let Some(other) = &other {
        machines.copy(Path::new(other), OTHER, "/opt/ours.deb");
    }
    machines.run_on(
        &numbers[1..],
        "dpkg --install /opt/ours.deb && corosync-select corosync-rs",
    );
    for scheduling in machines.run_on(&numbers, START) {
        assert!(scheduling.contains("SCHED_RR"), "{scheduling}");
    }
    let mut misses = vec![0; numbers.len()];
    for trial in 1..=trials {
        machines.run_on(&numbers, "systemd-run --collect --unit trial pacemakerd");
        for &number in &numbers {
            machines.wait(number, IS_IDLE);
        }
        // Each daemon has each position in turn.
        let mut order = numbers.clone();
        order.rotate_left(trial as usize % numbers.len());
        for number in order {
            misses[usize::from(number) - 1] += u32::from(misses_a_respawn(&machines, number));
        }
        println!("of {trial} trials, a child stayed down in {misses:?} (corosync, this, other)");
    }
    // If both miss one in ten, 40 trials differ by more than this in under 1 % of the runs.
    let chance = 2 + trials / 8;
    assert!(misses[1] <= misses[0] + chance, "{misses:?}");
}

/// Crashes the CIB manager, and then ends Pacemaker, so that it does not disturb the next trial.
fn misses_a_respawn(machines: &Containers, number: NodeNumber) -> bool {
    machines.run(number, "kill -9 $(pidof pacemaker-based)");
    machines.wait(
        number,
        &format!("{DECISIONS} | grep -c . | grep -x '[4-9]'"),
    );
    let decisions = machines.run(number, DECISIONS);
    machines.run(number, STOP);
    decisions.contains("Not respawning")
}

const OTHER: NodeNumber = 3;

/// One line for each child that has exited with the CIB manager: itself, the fencer, the attribute
/// manager and the controller.
const DECISIONS: &str =
    "grep -E 'pacemakerd.*(Respawning|Not respawning)' /var/log/pacemaker/pacemaker.log";

const IS_IDLE: &str = "grep -e '-> S_IDLE' /var/log/pacemaker/pacemaker.log";

/// Killed daemons leave their shared memory behind.
const STOP: &str = "
    systemctl kill --signal=KILL trial; systemctl stop trial
    rm -rf /var/log/pacemaker/pacemaker.log /dev/shm/qb-[0-9]*";

/// Starts a cluster of one node, and prints how its daemon is scheduled.
const START: &str = r#"
cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: one
    crypto_cipher: aes256
    crypto_hash: sha256
}
nodelist {
    node {
        ring0_addr: 127.0.0.1
        name: $(uname -n)
        nodeid: 1
    }
}
quorum {
    provider: corosync_votequorum
}
END
install -o hacluster -g haclient -m 600 /dev/stdin /var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="pacemaker-3.0" admin_epoch="0" epoch="1" num_updates="0"><configuration>
  <crm_config><cluster_property_set id="options">
    <nvpair id="fencing" name="stonith-enabled" value="false"/>
    <nvpair id="election" name="dc-deadtime" value="1s"/>
  </cluster_property_set></crm_config>
  <nodes/><resources/><constraints/>
</configuration><status/></cib>
END
corosync-keygen && systemd-run --unit daemon --service-type notify corosync -f &&
    chrt --pid $(systemctl show --property MainPID --value daemon)
"#;
