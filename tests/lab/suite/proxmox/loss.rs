//! One node [loses packets](lab::proxmox::trials::lose_packets), and the others keep writing.

use lab::{
    proxmox::{
        Setup,
        trials::{PATIENT_PINGS, lose_packets},
    },
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] one_of_3_nodes_does_not_block_the_others,
        [MACHINES] one_of_two_links_does_not_block_the_others,
        [MACHINES] a_node_with_patient_pings_does_not_block_the_others,
        [MACHINES] one_of_32_nodes_does_not_block_the_others,
    ]
}

fn one_of_3_nodes_does_not_block_the_others() {
    lose_packets(Setup::new(3));
}

fn one_of_two_links_does_not_block_the_others() {
    lose_packets(Setup {
        links: 2,
        ..Setup::new(3)
    });
}

fn a_node_with_patient_pings_does_not_block_the_others() {
    lose_packets(Setup {
        interface: PATIENT_PINGS,
        ..Setup::new(3)
    });
}

fn one_of_32_nodes_does_not_block_the_others() {
    lose_packets(Setup::new(32));
}
