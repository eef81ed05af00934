//! The package `corosync-arbiter` on a third machine, with Debian's pacemaker and pcs on two nodes.

use lab::{containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(PACKAGES)] pacemaker_moves_a_virtual_ip_to_the_survivor_of_two_nodes,
    ]
}

fn pacemaker_moves_a_virtual_ip_to_the_survivor_of_two_nodes() {
    let mut machines = Containers::boot(3, 1, PACKAGES);
    machines.run_on(&[1, 2], "dpkg --install /opt/ours.deb");
    machines.run(3, "dpkg --install /opt/arbiter.deb");
    machines.run(1, "corosyncctl init shop 10.77.0.1");
    let invitation =
        |command: &str| machines.run(1, &format!("corosyncctl {command} 2>/dev/null")).trim().to_owned();
    machines.run(2, &format!("echo {} | corosync-rs join", invitation("node add node2")));
    machines.wait_ring(&[1, 2]);
    machines.run(3, &format!("echo {} | corosync-arbiter join", invitation("arbiter add node3")));
    machines.run_on(&[1, 2], "systemctl start pacemaker");
    for number in [1, 2] {
        machines.wait(number, "pcs quorum status | grep -c ' A,V,NMW node' | grep -x 2");
    }
    machines.run(1, "corosync-quorumtool -s | grep 'Flags: .*Quorate Qdevice'");
    machines.run(1, "pcs quorum config | grep 'Model: arbiter'");

    machines.wait(1, "pcs status nodes | grep 'Online: node1 node2'");
    machines.run(1, "pcs property set stonith-enabled=false");
    machines.run(1, "pcs resource create vip ocf:heartbeat:IPaddr2 ip=10.77.0.100 cidr_netmask=24");
    machines.wait(1, HAS_ADDRESS);
    machines.run(2, &format!("! {HAS_ADDRESS}"));
    machines.cut_power(1);
    machines.wait(2, HAS_ADDRESS);
    machines.run(2, "crm_mon -1 | grep 'partition with quorum'");
}

const PACKAGES: &[&str] = &["pcs", "resource-agents"];
const HAS_ADDRESS: &str = "ip -brief address show to 10.77.0.100 | grep UP";
