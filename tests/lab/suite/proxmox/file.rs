//! `/etc/pve/corosync.conf` and its copies, when something goes wrong.

use corosync_client::admin::Remedy;
use lab::{
    Flavour,
    proxmox::{Setup, Testbed},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, SET_MAX_MESSAGES};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [MACHINES] a_change_that_is_refused_or_rejected_leaves_the_settings_as_they_were,
        [MACHINES] a_cluster_moves_over_a_second_link_and_back_by_restarts,
        [MACHINES] doctor_finds_a_copy_that_has_overtaken_its_original,
        [MACHINES] a_change_does_not_end_forced_quorum,
    ]
}

fn a_change_that_is_refused_or_rejected_leaves_the_settings_as_they_were() {
    let mut bed = Testbed::start(Setup::new(3));
    let settings = "grep -v config_version /etc/pve/corosync.conf";
    let before = bed.run(1, settings);
    let lock = "/etc/pve/priv/lock/file-corosync_conf";
    let while_locked =
        format!("mkdir -p {lock} && ! corosyncctl config set totem.token 4000 && rmdir {lock}");
    for (script, reason) in [
        // Only node 2 can know that it lacks this address.
        ("! corosyncctl node move node2 192.0.2.99", "was rejected"),
        (
            "! corosyncctl config set totem.mcastport 5415",
            "add a second link",
        ),
        (
            "! corosyncctl config set logging.logfile '/var/log/corosync/a b'",
            "pvecm could not read",
        ),
        (
            "! EDITOR='sed -i s/node3/node9/' corosyncctl config edit",
            "with pvecm",
        ),
        (
            "! corosyncctl node move node1 10.77.0.1 10.77.1.1",
            "linknumber: 1",
        ),
        ("! corosyncctl node add 192.0.2.4", "with pvecm"),
        ("! corosyncctl node remove node3", "with pvecm"),
        ("! corosyncctl init other --force", "with pvecm"),
        (
            "! corosyncctl convert -o /etc/corosync/corosync.toml",
            "only corosync.conf",
        ),
        (&while_locked, "holds the lock"),
    ] {
        let output = bed.run(1, script);
        assert!(output.contains(reason), "{script}: {output}");
        bed.await_configuration();
        assert_eq!(bed.run(2, settings), before, "{script}");
    }
}

/// The two procedures of "Move the cluster to another network" in the guide.
fn a_cluster_moves_over_a_second_link_and_back_by_restarts() {
    let mut bed = Testbed::start(Setup {
        links: 2,
        ..Setup::new(3)
    });
    let await_link = |bed: &mut Testbed, network: &str| {
        let script = format!("[ $(corosyncctl status | grep -c '{network}.* connected') = 2 ]");
        for node in bed.nodes() {
            bed.await_condition(node, &script);
        }
    };
    await_link(&mut bed, "10.77.0.");
    let without_link =
        |link| format!("/ring{link}_addr/d; /interface {{/{{N; /linknumber: {link}/{{N; d}}}}");
    bed.edit(1, &without_link(1));

    // Without the link's section, the daemons accept the file, and pvecm does not.
    let addresses = r"s/ring0_addr: 10.77.0.\(.*\)/&\n    ring1_addr: 10.77.1.\1/";
    let edit = |script| format!("EDITOR=\"sed -i '{script}'\" corosyncctl config edit");
    let refusal = bed.run(
        1,
        &format!("! {} && rm /etc/corosync/edit.*", edit(addresses)),
    );
    assert!(refusal.contains("`linknumber: 1`"), "{refusal}");
    bed.edit(1, addresses);
    assert_pvecm_accepts(&mut bed, false);
    bed.run(
        1,
        &edit(r"s/^totem {/&\n  interface {\n    linknumber: 1\n  }/"),
    );
    assert_pvecm_accepts(&mut bed, true);
    await_link(&mut bed, "10.77.1.");
    bed.edit(1, &without_link(0));
    assert_pvecm_accepts(&mut bed, true);
    bed.machines.network().lose_on(0, 100);
    bed.await_health();

    bed.machines.network().heal();
    bed.save_edit(
        1,
        "s/ring1_addr: 10.77.1./ring0_addr: 10.77.0./; s/linknumber: 1/linknumber: 0/",
    );
    for node in bed.nodes() {
        bed.await_condition(node, "grep ring0_addr /etc/corosync/corosync.conf");
    }
    let refusal = bed.run(1, "! corosyncctl reload");
    assert!(refusal.contains("add a second link"), "{refusal}");
    bed.await_health();
    let nodes = bed.nodes();
    bed.machines.run_on(&nodes, "systemctl stop corosync");
    bed.machines.network().lose_on(1, 100);
    bed.machines.run_on(&nodes, "systemctl start corosync");
    bed.await_configuration();
    bed.await_health();
}

/// Asks `doctor`, and if the machine has the real pvecm also the check that `pvecm add` makes.
fn assert_pvecm_accepts(bed: &mut Testbed, expected: bool) {
    let report = bed.run(1, "corosyncctl doctor || true");
    assert_eq!(!report.contains("pvecm needs"), expected, "{report}");
    if bed.machines.has_file(1, "/usr/share/perl5/PVE/Corosync.pm") {
        let errors = bed.run(1, VERIFY);
        assert_eq!(errors.is_empty(), expected, "{errors}");
    }
}

const VERIFY: &str = r#"perl -0777 -MPVE::Corosync -ne '
    print @{(PVE::Corosync::verify_conf(PVE::Corosync::parse_conf("", $_)))[0]}
' /etc/pve/corosync.conf"#;

pub(crate) fn doctor_finds_a_copy_that_has_overtaken_its_original() {
    let mut bed = Testbed::start(Setup {
        spares: 1,
        ..Setup::new(2)
    });
    let standalone = bed.run(3, "corosyncctl doctor");
    assert!(standalone.contains("in no cluster"), "{standalone}");

    let set_version = |version| format!("sed 's/config_version:.*/config_version: {version}/'");
    let in_copies = format!("{} -i /etc/corosync/corosync.conf", set_version(7));
    bed.machines.run_on(&[1, 2], &in_copies);
    bed.run(
        1,
        "corosyncctl reload && ! corosyncctl config set totem.token 4000",
    );
    let report = bed.run(1, "! corosyncctl doctor");
    let remedy = Remedy::RaiseProxmoxVersion { version: 8 };
    let repair = format!(
        "cd /etc/pve && {} corosync.conf >new && mv new corosync.conf",
        set_version(8)
    );
    follow(Flavour::Ours, &report, &remedy, |_| bed.run(1, &repair));
    bed.await_configuration();
    bed.edit(2, SET_MAX_MESSAGES);
    bed.run(1, "! corosyncctl doctor --json | grep proxmox_file");
}

pub(crate) fn a_change_does_not_end_forced_quorum() {
    let mut bed = Testbed::start(Setup::new(2));
    bed.cut_power(2);
    bed.await_condition(1, "pvecm status | grep 'Nodes: *1$'");
    bed.await_condition(1, "pvecm status | grep 'Quorate: *No'");
    let set = "corosyncctl config set totem.token 4000";
    let refusal = bed.run(1, &format!("! {set}"));
    follow(
        Flavour::Ours,
        &refusal,
        &Remedy::ForcePermanently,
        |script| bed.run(1, script),
    );
    bed.await_health();
    bed.run(1, "corosyncctl config set totem.token 3500");
    bed.run(1, "corosyncctl quorum force --undo");

    bed.run(1, "pvecm expected 1");
    bed.await_health();
    let refusal = bed.run(1, &format!("! {set}"));
    follow(
        Flavour::Ours,
        &refusal,
        &Remedy::ForcePermanently,
        |script| bed.run(1, &format!("{script} && {set}")),
    );
    bed.await_health();
    bed.recover();
    bed.await_configuration();
}
