//! Differences in who has quorum, and when.

use std::time::{Duration, Instant};

use lab::{Flavour, Network, sandbox::Test, system_tests};

use super::{IS_QUORATE, happens, has_members, on_both, site};
use crate::production::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] the_tie_breaker_fails_and_later_another_node,
        [MACHINES] the_last_of_three_nodes_gets_a_file_of_its_own,
        [MACHINES] a_pair_with_two_node_loses_its_arbiter_and_its_link,
        [MACHINES] two_of_three_nodes_boot_after_a_power_cut,
    ]
}

/// The seconds from the start of the daemons to quorum, with the token timeout that clouds use.
fn two_of_three_nodes_boot_after_a_power_cut() {
    const BOOT_TIME: Duration = Duration::from_secs(40);
    let [_, [after_boot, after_crash]] = on_both(|flavour| {
        let mut machines = site::boot(flavour, 3);
        let all = machines.numbers();
        let edit = format!("sed -i 's/token: 3000/token: 30000/' {}", site::CONF);
        machines.run_on(&all, &edit);
        site::start(&machines, &all);
        machines.run_on(&all, "systemctl --quiet disable corosync");
        all.iter().for_each(|&node| machines.cut_power(node));
        let powered = Instant::now();
        machines.power_on(&[1, 2]);
        std::thread::sleep(BOOT_TIME.saturating_sub(powered.elapsed()));
        [(); 2].map(|()| {
            let started = Instant::now();
            site::start(&machines, &[1, 2]);
            let seconds = started.elapsed().as_secs_f64();
            machines.run_on(
                &[1, 2],
                "systemctl kill -s KILL corosync; systemctl stop corosync",
            );
            seconds
        })
    });
    // A lease lasts for about 62 s. The daemons that crashed may have renewed one.
    assert!(after_boot < 60.0 && after_crash > 60.0);
}

/// Both were only cut off, and then reach each other.
fn the_tie_breaker_fails_and_later_another_node() {
    let quorate = on_both(|flavour| {
        let machines = site::boot(flavour, 4);
        site::configure(&machines, &[1, 2, 3, 4], "auto_tie_breaker: 1");
        site::start(&machines, &[1, 2, 3, 4]);
        let route = format!("blackhole {}", Network::address(4));
        machines.run(1, &format!("ip route add {route}"));
        let back = format!("blackhole {}", Network::address(1));
        machines.run(4, &format!("ip route add {back}"));
        machines.network().cut(&[1], &[2, 3]);
        machines.wait_ring(&[2, 3, 4]);
        machines.network().cut(&[4], &[2, 3]);
        machines.wait(2, &has_members(2));
        machines.run_on(&[1, 4], "ip route flush type blackhole");
        machines.wait(1, &has_members(2));
        Vec::from_iter(
            [1, 2]
                .into_iter()
                .filter(|&node| happens(&machines, node, IS_QUORATE)),
        )
    });
    assert_eq!(quorate, [vec![1, 2], vec![1]]);
}

/// The administrator takes the other two for dead, but they are only out of reach.
fn the_last_of_three_nodes_gets_a_file_of_its_own() {
    let has_quorum = on_both(|flavour| {
        let machines = site::running(flavour, 3);
        machines.network().cut(&[1], &[2, 3]);
        machines.wait_ring(&[2, 3]);
        site::configure(&machines, &[1], "");
        machines.run(1, "systemctl restart corosync");
        let has_quorum = happens(&machines, 1, IS_QUORATE);
        machines.run(2, IS_QUORATE);

        // As after `pcs cluster destroy` and `setup`: a new key beside the old state directory.
        machines.run(
            1,
            "systemctl stop corosync && rm /etc/corosync/authkey && corosync-keygen",
        );
        site::start(&machines, &[1]);
        has_quorum
    });
    assert_eq!(has_quorum, [true, false]);
}

/// pcs has written `two_node`, because it does not see the arbiter. corosync has only that setting.
fn a_pair_with_two_node_loses_its_arbiter_and_its_link() {
    let quorate = on_both(|flavour| {
        let mut machines = site::boot(flavour, 3);
        site::configure(&machines, &[1, 2], "two_node: 1");
        site::start(&machines, &[1, 2]);
        if flavour == Flavour::Ours {
            machines.run(3, "dpkg --install /opt/arbiter.deb");
            machines.run(
                1,
                "corosyncctl arbiter add node3 | ssh node3 corosync-arbiter join",
            );
            machines.wait(1, "corosync-quorumtool -si | grep -x 'Total votes: *3'");
            machines.run_on(
                &[1, 2],
                r"sed -i '/two_node/d; /provider/a two_node: 1' /etc/corosync/corosync.conf",
            );
            machines.run(1, "corosync-cfgtool -R");
            assert_eq!(machines.key(1, "quorum.two_node"), "0");
        }
        machines.cut_power(3);
        machines.network().cut(&[1], &[2]);
        Vec::from_iter([1, 2].into_iter().filter(|&node| {
            machines.wait(node, &has_members(1));
            happens(&machines, node, IS_QUORATE)
        }))
    });
    assert_eq!(quorate, [vec![1, 2], vec![]]);
}
