//! Debian's unmodified corosync-notifyd, which turns events into log lines, SNMP traps and D-Bus
//! signals. Only its log is read.

use lab::{ClientOptions, Cluster, Network, Program, Spec, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Libcpg, Packages};
    system_tests![[Libcpg, Packages(&["corosync-notifyd"])] notifyd_reports_clients_links_members_and_quorum]
}

fn notifyd_reports_clients_links_members_and_quorum() {
    let mut cluster = Cluster::start(Spec {
        links: 2,
        hosts: true,
        ..Spec::default()
    });
    let mut command = cluster.command(1, "sh");
    let notifyd =
        &mut Program::start(command.args(["-c", "exec /usr/sbin/corosync-notifyd -f -o -n 2>&1"]));
    // It asks for quorum last, so it tracks everything by then.
    reports(notifyd, &["[1] is now quorate"]);

    let client = cluster.client(1, &ClientOptions::default());
    let pid = client.pid();
    reports(
        notifyd,
        &[&format!(".{pid}.* is now connected to corosync")],
    );
    client.quit();
    reports(
        notifyd,
        &[&format!(".{pid}.* is now disconnected from corosync")],
    );

    cluster.network().lose_on(1, 100);
    reports(
        notifyd,
        &[
            "link 1 to node 2 is now disconnected",
            "link 1 to node 3 is now disconnected",
        ],
    );
    cluster.network().heal();
    reports(
        notifyd,
        &[
            "link 1 to node 2 is now operational",
            "link 1 to node 3 is now operational",
        ],
    );

    let member =
        |number, state| format!("[{number}] ip:{} {state}", Network::address_on(1, number));
    cluster.node_mut(3).kill();
    reports(
        notifyd,
        &[&member(3, "left"), "link 0 to node 3 is now disconnected"],
    );
    cluster.node_mut(2).kill();
    reports(notifyd, &[&member(2, "left"), "[1] has lost quorum"]);
    cluster.start_node(3);
    reports(
        notifyd,
        &[
            &member(3, "joined"),
            "link 0 to node 3 is now operational",
            "[1] is now quorate",
        ],
    );
}

/// Waits for lines with these texts, in any order. `*` stands for anything.
fn reports(notifyd: &mut Program, texts: &[&str]) {
    let mut missing = texts.to_vec();
    notifyd.wait(&texts.join("; "), |line| {
        missing.retain(|text| !text.split('*').all(|part| line.contains(part)));
        missing.is_empty().then_some(())
    });
}
