//! The guide on machines with other packages than in the gate's sample, and its longer recipes.

use corosync_client::admin::Remedy;
use lab::{
    Flavour,
    containers::Containers,
    sandbox::{Need::Machines, Test},
    system_tests,
};

use super::{
    BACKUP, CONVERT, DEVICE_PACKAGES, PACEMAKER_PACKAGES, Reader, page, pair_with_third_machine,
    sections,
    site::{Debian, Pcs, Site},
    virtual_ip_with_sbd, without,
};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Machines(PCS)] operations_with_corosync_conf_and_without_debians_corosync,
        [Machines(PCS)] operations_after_pcs_is_installed_late,
        [Machines(DEVICE_PACKAGES)] two_nodes_are_restored_with_toml_beside_debians_corosync,
        [Machines(DEVICE_PACKAGES)] two_nodes_are_restored_with_conf_without_debians_corosync,
        [Machines(AGENT_PACKAGES)] a_fenced_pair_with_pcs_first_beside_debians_corosync,
        [Machines(AGENT_PACKAGES)] a_fenced_pair_with_pcs_late_without_debians_corosync,
        [Machines(PACEMAKER_PACKAGES)] sbd_on_machines_where_debian_has_started_pacemaker,
    ]
}

const PCS: &[&str] = &["pcs"];
const AGENT_PACKAGES: &[&str] = &["pcs", "resource-agents", "fence-agents", "ipmitool"];

const METRICS: &str = "Export metrics to Prometheus";

/// The guide's numbers are only examples, so this asks for the third vote.
const HAS_THIRD_VOTE: &str = "
```console
each# corosyncctl status | grep -q 'Votes: *3 present, 3 expected'
```
";

fn four_nodes(pcs: Pcs, debian: Debian) -> Reader {
    let machines = Containers::boot(4, 2, PCS);
    let mut reader = Reader::new(Site::new(machines, 4, pcs, debian));
    reader.follow(&page("getting-started"));
    reader
}

fn operations_with_corosync_conf_and_without_debians_corosync() {
    let mut reader = four_nodes(Pcs::Before, Debian::Absent);
    reader.follow(&page("operations"));
    reader.follow(&page("troubleshooting"));
    export_metrics(&mut reader);
}

pub(crate) fn operations_after_pcs_is_installed_late() {
    let mut reader = four_nodes(Pcs::OnDemand, Debian::Running);
    export_metrics(&mut reader);
    let Site { machines, .. } = &reader.site;
    let nodes = &[1, 2, 3];
    let is_content = "! corosyncctl doctor --json | grep -E 'file_format|bad_file'";
    machines.run(1, is_content);
    reader.site.install(&reader.site.nodes, "pcs");
    let report = machines.run(1, "! pcs quorum config && ! corosyncctl doctor");
    follow(Flavour::Ours, &report, &Remedy::ConvertToConf, |command| {
        machines.run_on(nodes, command);
    });
    machines.run(1, is_content);
    machines.run(1, "corosyncctl restart --rolling && pcs quorum config");
    machines.run(
        1,
        "! corosyncctl doctor --json | grep -E 'next_file|_differs'",
    );
    reader.follow(&page("operations"));
}

/// The fourth machine is no member before or after the page on operations.
fn export_metrics(reader: &mut Reader) {
    let all = std::mem::replace(&mut reader.site.nodes, vec![1, 2, 3]);
    reader.follow(&sections("monitoring", &[METRICS]));
    let listens = "ss -Hltn sport 9664 | grep .";
    reader.site.machines.run_on(&reader.site.nodes, listens);
    reader.site.nodes = all;
}

fn two_nodes_are_restored_with_toml_beside_debians_corosync() {
    let reader = restore_each_kind_of_third_vote(Pcs::OnDemand, Debian::Running);
    forget_the_selection(&reader, "ignores corosync.toml");
}

fn two_nodes_are_restored_with_conf_without_debians_corosync() {
    restore_each_kind_of_third_vote(Pcs::Before, Debian::Absent);
}

fn restore_each_kind_of_third_vote(pcs: Pcs, debian: Debian) -> Reader {
    let mut reader = pair_with_third_machine(pcs, debian);
    let restore = sections("operations", &[BACKUP]);
    let start_qdevice = "```console\neach# systemctl enable --quiet --now corosync-qdevice\n```\n";
    let mut rest = page("two-nodes");
    for (next, more) in [("## Test it", ""), ("To remove the device", start_qdevice)] {
        let after = rest.split_off(rest.find(next).expect("the page has these words"));
        reader.follow(&[&rest, &restore, more, HAS_THIRD_VOTE].concat());
        rest = after;
    }
    reader.follow(&rest);
    reader
}

/// Restores node 1 without `corosync-select`.
fn forget_the_selection(reader: &Reader, finding: &str) {
    reader.site.replace(&reader.site.nodes);
    let machines = &reader.site.machines;
    machines.run(1, "tar -xzf /root/corosync.tar.gz -C /etc");
    machines.wait(1, &format!("corosyncctl doctor | grep '{finding}'"));
}

fn a_fenced_pair_with_pcs_first_beside_debians_corosync() {
    let mut reader = pair_for_pacemaker(Debian::Running);
    reader.follow(&for_two(&sections("pacemaker", &["Create the cluster"])));
    reader.follow(&sections("two-nodes", &["Add an arbiter"]));
    fence_and_restore(&mut reader);
    forget_the_selection(&reader, "ignores the arbiter");
}

fn a_fenced_pair_with_pcs_late_without_debians_corosync() {
    let mut reader = pair_for_pacemaker(Debian::Absent);
    reader.follow(&sections(
        "two-nodes",
        &["Create the cluster", "Add an arbiter"],
    ));
    reader.follow("```console\neach# apt install --yes pacemaker pcs resource-agents\n...\n```");
    reader.follow(&sections("operations", &[CONVERT]));
    fence_and_restore(&mut reader);
}

fn pair_for_pacemaker(debian: Debian) -> Reader {
    let machines = Containers::boot(3, 1, AGENT_PACKAGES);
    machines.run(3, "cp /opt/arbiter.deb /root/corosync-arbiter_1_amd64.deb");
    Reader::new(Site::new(machines, 2, Pcs::OnDemand, debian))
}

fn fence_and_restore(reader: &mut Reader) {
    let rest = without("pacemaker", &["Create the cluster", "Fence with sbd"]);
    reader.follow(&for_two(&rest));
    reader.follow(HAS_THIRD_VOTE);
}

/// The text without what it does for gamma, which is the arbiter of a pair.
fn for_two(text: &str) -> String {
    let text = text.replace("beta gamma", "beta");
    let lines = text.lines().filter(|line| !line.contains("gamma"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn sbd_on_machines_where_debian_has_started_pacemaker() {
    virtual_ip_with_sbd(Debian::Running);
}
