//! Everyday faults in a cluster of 32 nodes, where the timeouts come near the watchdog's.

use lab::{
    Flavour,
    proxmox::trials::{report, start_large, survive_faults},
    sandbox::Test,
    system_tests,
};

use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] healthy_nodes_keep_writing_with_coefficient_125,
    ]
}

/// The cluster begins with the timeouts of older Proxmox versions, and follows our advice.
fn healthy_nodes_keep_writing_with_coefficient_125() {
    let mut bed = start_large(Flavour::Ours, &["token_coefficient: 650"]);
    let advice = "token_coefficient: 125";
    for command in ["doctor", "takeover --back --check"] {
        let findings = bed.run(1, &format!("corosyncctl {command} || true"));
        assert!(findings.contains(advice), "{command}: {findings}");
    }
    bed.edit(1, &format!("s/token_coefficient: 650/{advice}/"));
    report(&mut bed, "the file is edited");
    survive_faults(&mut bed);
}
