//! What Debian's corosync does with the faults that `tests/run proxmox writes` gives this daemon.

use lab::{
    Flavour, NodeNumber,
    proxmox::{
        PACKAGES, Setup,
        search::{ClusterShape, series::search},
        trials::{PATIENT_PINGS, lose_packets, start_large, survive_faults},
    },
    rounds::DISKS,
    sandbox::{Need, Test},
    system_tests,
};

pub(crate) fn measurements() -> Vec<Test> {
    const MACHINES: Need = Need::Machines(PACKAGES);
    system_tests![
        [MACHINES, DISKS] lost_writes_of_three_nodes,
        [MACHINES, DISKS] lost_writes_of_a_pair,
        [MACHINES] blocked_by_loss,
        [MACHINES] blocked_by_loss_on_one_of_two_links,
        [MACHINES] blocked_by_loss_with_patient_pings,
        [MACHINES] blocked_by_loss_among_32_nodes,
        [MACHINES] blocked_by_faults_among_32_nodes,
    ]
}

fn lost_writes_of_three_nodes() {
    search(Flavour::Debian, ClusterShape::Three);
}

fn lost_writes_of_a_pair() {
    search(Flavour::Debian, ClusterShape::Qdevice);
}

fn blocked_by_loss() {
    lose_packets(corosync(3));
}

fn blocked_by_loss_on_one_of_two_links() {
    lose_packets(Setup {
        links: 2,
        ..corosync(3)
    });
}

fn blocked_by_loss_with_patient_pings() {
    lose_packets(Setup {
        interface: PATIENT_PINGS,
        ..corosync(3)
    });
}

fn blocked_by_loss_among_32_nodes() {
    lose_packets(corosync(32));
}

fn blocked_by_faults_among_32_nodes() {
    start_large(Flavour::Debian, &["token_coefficient: 125"]).measure(survive_faults);
}

fn corosync(nodes: NodeNumber) -> Setup {
    Setup {
        flavour: Flavour::Debian,
        ..Setup::new(nodes)
    }
}
