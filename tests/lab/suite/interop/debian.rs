//! Debian's unmodified libcpg and tools with our daemon. For comparison, the same with Debian's
//! corosync.

use std::{env, process::Output};

use lab::{
    Client, ClientOptions, Cluster, Crypto, Flavour, Network, Report, Spec, sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg};
    system_tests![
        [Libcpg] libcpg_clients_on_three_nodes_see_one_total_order,
        [Libcpg] libcpg_clients_see_one_total_order_without_encryption,
        [Libcpg] libcpgs_iteration_lists_the_groups_of_all_nodes,
        [Libcpg] our_cpgtool_lists_the_groups_of_all_nodes,
        [Libcpg, DebianCorosync] debians_cpgtool_lists_the_groups_of_all_nodes,
        [DebianCorosync] debians_cfgtool_prints_node_addresses,
        [Libcpg, DebianCorosync] the_checking_client_finds_no_fault_in_debians_corosync,
    ]
}

/// Mixed sizes from 1 byte to 1 MiB, all nodes sending, every packet encrypted.
fn libcpg_clients_on_three_nodes_see_one_total_order() {
    let cluster = Cluster::start(Spec {
        crypto: Crypto::On,
        ..patient()
    });
    let total = message_count();
    let reports = all_send(&cluster, total);
    check_total_order(&reports, total);
    print_throughput("ours", &reports);
}

fn libcpg_clients_see_one_total_order_without_encryption() {
    let cluster = Cluster::start(Spec {
        crypto: Crypto::Off,
        ..patient()
    });
    let total = message_count() / 5;
    let reports = all_send(&cluster, total);
    check_total_order(&reports, total);
    print_throughput("ours, clear", &reports);
}

fn libcpgs_iteration_lists_the_groups_of_all_nodes() {
    let cluster = Cluster::start(Spec::default());
    let mut clients = cluster.clients(&ClientOptions {
        group: "one".into(),
        ..ClientOptions::default()
    });
    let others = cluster.clients(&ClientOptions {
        group: "another".into(),
        ..ClientOptions::default()
    });
    let mut expected: Vec<_> = (1..)
        .zip(&others)
        .map(|(node, it)| ("another".to_owned(), node, it.pid()))
        .collect();
    expected.extend(
        (1..)
            .zip(&clients)
            .map(|(node, it)| ("one".to_owned(), node, it.pid())),
    );
    for client in &mut clients {
        let mut groups = client.groups();
        groups.sort();
        assert_eq!(groups, expected);
    }
}

fn our_cpgtool_lists_the_groups_of_all_nodes() {
    let cluster = Cluster::start(Spec::default());
    let clients = cluster.clients(&ClientOptions {
        group: "listed".into(),
        ..ClientOptions::default()
    });
    let output = cluster.run_on(2, sandbox::program("corosync-cpgtool"), NO_ARGUMENTS);
    check_list(&output, &clients);
}

fn debians_cpgtool_lists_the_groups_of_all_nodes() {
    let cluster = Cluster::start(Spec::default());
    let clients = cluster.clients(&ClientOptions {
        group: "listed".into(),
        ..ClientOptions::default()
    });
    let output = cluster.run_on(2, "/usr/sbin/corosync-cpgtool", NO_ARGUMENTS);
    check_list(&output, &clients);
}

/// The table as corosync prints it: one line for the group, and one for each process with its pid,
/// node id and the node's address.
fn check_list(output: &Output, clients: &[Client]) {
    let mut expected = String::from("Group Name\t       PID\t   Node ID\nlisted\n");
    for (node, client) in (1..).zip(clients) {
        let (pid, address) = (client.pid(), Network::address(node));
        expected.push_str(&format!("\t\t{pid:>10}\t{node:>10} ({address})\n"));
    }
    assert_eq!(printed(output), (Some(0), expected, String::new()));
}

fn debians_cfgtool_prints_node_addresses() {
    let cluster = Cluster::start(Spec::default());
    for node in 1..=3 {
        let expected = (
            Some(0),
            format!("{}\n", Network::address(node)),
            String::new(),
        );
        assert_eq!(cfgtool(&cluster, &["-a", &node.to_string()]), expected);
    }
    let (code, _, errors) = cfgtool(&cluster, &["-a", "9"]);
    assert_eq!(
        (code, errors.as_str()),
        (Some(1), "Could not get node address for nodeid 9\n")
    );
}

fn cfgtool(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String, String) {
    printed(&cluster.run_on(2, "/usr/sbin/corosync-cfgtool", arguments))
}

/// A program's exit status, standard output and standard error.
fn printed(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// Tests the client and the harness: Debian's corosync must pass the same checks.
fn the_checking_client_finds_no_fault_in_debians_corosync() {
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Debian,
        crypto: Crypto::On,
        ..patient()
    });
    let total = message_count() / 5;
    let reports = all_send(&cluster, total);
    check_total_order(&reports, total);
    print_throughput("Debian's corosync", &reports);
}

/// A long token timeout, so that a busy machine does not break the ring. After a change of the
/// ring, some clients would miss messages.
fn patient() -> Spec {
    Spec {
        token_ms: Some(5000),
        ..Spec::default()
    }
}

/// The number of messages that all nodes send together: `MESSAGES`, or a default for every change.
fn message_count() -> u64 {
    let given = env::var("MESSAGES")
        .ok()
        .map(|text| text.parse().expect("MESSAGES is a number"));
    given.unwrap_or(50_000)
}

/// A client on each node sends its share of `total`. Returns each client's counters after the last
/// delivery.
fn all_send(cluster: &Cluster, total: u64) -> Vec<Report> {
    let mut clients = cluster.clients(&ClientOptions::default());
    let count = clients.len() as u64;
    for client in &mut clients {
        client.command(&format!("expect {total}"));
    }
    for (index, client) in (0..).zip(&mut clients) {
        let share = total / count + u64::from(index < total % count);
        client.command(&format!("send {share}"));
    }
    let reports = clients
        .iter_mut()
        .map(|client| client.wait_reached(0))
        .collect();
    clients.into_iter().map(Client::quit).for_each(drop);
    reports
}

/// Each client has already checked contents, gaps and duplicates.
fn check_total_order(reports: &[Report], total: u64) {
    for report in reports {
        assert_eq!(report.delivered, total, "each message exactly once");
        assert_eq!(report.hash, reports[0].hash, "one order everywhere");
    }
}

fn print_throughput(name: &str, reports: &[Report]) {
    let start = reports
        .iter()
        .map(|report| report.first_send_ns)
        .min()
        .expect("a client");
    let end = reports
        .iter()
        .map(|report| report.last_delivery_ns)
        .max()
        .expect("a client");
    let seconds = (end - start) as f64 / 1e9;
    let (messages, bytes) = (reports[0].delivered as f64, reports[0].bytes as f64);
    println!(
        "{name}: {:.0} messages/s, {:.1} MB/s of mixed sizes",
        messages / seconds,
        bytes / seconds / 1e6
    );
}

const NO_ARGUMENTS: [&str; 0] = [];
