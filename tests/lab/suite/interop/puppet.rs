//! Debian's Puppet with its module for corosync. It writes the file and the key, and restarts the
//! daemon and Pacemaker whenever it has changed either.

use lab::{Flavour, Network, NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![[Machines(PACKAGES)] the_second_run_of_puppet_changes_nothing]
}

fn the_second_run_of_puppet_changes_nothing() {
    let mut machines = Containers::boot(4, 1, PACKAGES);
    machines.install_daemon();
    machines.run_on(&machines.numbers(), LINK_MODULES);
    roll_out(&machines, &[1, 2, 3], 3_000);
    if Flavour::under_test() == Flavour::Ours {
        machines.run(1, "corosyncctl config set totem.token 5000");
    }
    roll_out(&machines, &[1, 2, 3], 4_000);
    roll_out(&machines, &[1, 2, 3, 4], 4_000);
    machines.cut_power(3);
    machines.wait_ring(&[1, 2, 4]);
    roll_out(&machines, &[1, 2, 4], 4_000);
}

/// Applies the manifest on each node in turn, twice.
fn roll_out(machines: &Containers, nodes: &[NodeNumber], token_ms: u32) {
    let apply = |node, status| {
        let script = format!(
            "puppet apply --color false --detailed-exitcodes --execute '{}' && code=0 || code=$?; \
             test $code = {status}",
            manifest(nodes, token_ms)
        );
        machines.run(node, &script);
    };
    for &node in nodes {
        apply(node, CHANGED);
        // The files differ now, and the tool would undo any repair.
        machines.run(
            node,
            "! corosyncctl doctor | grep -e config_version -e 'key rotate'",
        );
    }
    let ring = machines.wait_ring(nodes);
    for &node in nodes {
        apply(node, UNCHANGED);
        assert_eq!(machines.key(node, "totem.token"), token_ms.to_string());
        let votes = nodes.len();
        machines.wait(
            node,
            &format!("corosync-quorumtool | grep 'Expected votes: *{votes}'"),
        );
    }
    assert_eq!(machines.wait_ring(nodes), ring, "no daemon has restarted");
}

fn manifest(nodes: &[NodeNumber], token_ms: u32) -> String {
    let addresses = Vec::from_iter(nodes.iter().map(|it| Network::address(*it).to_string()));
    let names = Vec::from_iter(nodes.iter().map(|node| format!("node{node}")));
    let key = "k".repeat(256);
    format!(
        r#"class {{ "corosync":
            cluster_name => "shop", token => {token_ms}, set_votequorum => true,
            quorum_members => {addresses:?}, quorum_members_ids => {nodes:?},
            quorum_members_names => {names:?},
            bind_address => "0.0.0.0", enable_totem_interface => false, log_file => false,
            authkey_source => "string", authkey => "{key}", package_crmsh => false,
        }}"#
    )
}

/// Exit statuses of `puppet apply`.
const UNCHANGED: u8 = 0;
const CHANGED: u8 = 2;

const PACKAGES: &[&str] = &[
    "puppet-agent",
    "puppet-module-voxpupuli-corosync",
    "puppet-module-puppetlabs-augeas-core",
];

/// The image of the machines is built without running the packages' scripts.
const LINK_MODULES: &str =
    "for script in /var/lib/dpkg/info/puppet-module-*.postinst; do $script configure; done";
