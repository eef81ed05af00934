//! C programs that use libevs with real daemons: order, configurations, and wrong uses of the
//! interface.

use std::{
    ffi::OsStr,
    fs::{self, File},
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

use lab::{
    Cluster, Ended, EvsClient, EvsLibrary, EvsReport, Flavour, HANG, Process, Spec, sandbox,
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{CCompiler, Valgrind};
    system_tests![
        [CCompiler] the_library_has_its_name_and_its_symbols_their_version,
        [CCompiler] c_programs_on_three_nodes_see_one_order_whatever_they_ask_for,
        [CCompiler] survivors_of_a_killed_node_see_the_same_messages_and_configurations_and_its_return,
        [CCompiler] limits_are_as_documented,
        [CCompiler] messages_of_no_bytes_of_the_most_and_of_one_more,
        [CCompiler] multicasts_do_not_wait_for_the_daemon_and_keep_their_order,
        [CCompiler] a_handle_that_was_finalised_is_a_bad_handle,
        [CCompiler] each_way_to_dispatch_does_what_it_says,
        [CCompiler] callbacks_may_finalise_their_own_handle_and_call_everything,
        [CCompiler] a_child_has_its_own_handles_and_the_parents_go_on,
        [CCompiler] signals_do_not_disturb,
        [CCompiler] threads_share_a_handle_and_its_end_ends_a_wait,
        [CCompiler] a_daemon_that_dies_is_a_library_error_and_the_next_one_is_as_good,
        [CCompiler] the_static_library_does_as_well,
        [CCompiler, Valgrind] valgrind_finds_no_fault_in_any_of_it,
        [CCompiler, Valgrind] valgrind_finds_no_fault_when_the_daemon_dies,
    ]
}

fn the_library_has_its_name_and_its_symbols_their_version() {
    let prefix = EvsLibrary::installed().prefix();
    let library = prefix.join("lib/libevs.so.4.0.0");
    let symbols = said(
        Command::new("nm")
            .args(["-D", "--defined-only", "--with-symbol-versions"])
            .arg(&library),
    );
    let mut functions: Vec<&str> = symbols
        .lines()
        .filter_map(|line| line.split_whitespace().nth(2))
        .filter(|&symbol| symbol != "COROSYNC_EVS_2.0")
        .collect();
    functions.sort_unstable();
    let mut expected: Vec<String> = FUNCTIONS
        .iter()
        .map(|name| format!("{name}@@COROSYNC_EVS_2.0"))
        .collect();
    expected.sort_unstable();
    assert_eq!(
        functions, expected,
        "the functions of the manual and nothing else"
    );
    let dynamic = said(Command::new("readelf").arg("-d").arg(&library));
    assert!(
        dynamic.contains("Library soname: [libevs.so.4]"),
        "{dynamic}"
    );
    for function in FUNCTIONS.iter().chain(&["evs_overview"]) {
        let page = prefix.join(format!("share/man/man3/{function}.3"));
        assert!(page.exists(), "{function} has a manual page");
    }
}

fn c_programs_on_three_nodes_see_one_order_whatever_they_ask_for() {
    let cluster = Cluster::start(spec(3));
    let mut clients = joined_everywhere(&cluster);
    for client in &mut clients {
        let first = client.wait_after(0, "conf");
        assert!(
            first.starts_with("conf regular ring=1.") && first.contains(" members=1,2,3 "),
            "{first}"
        );
    }
    for (client, guarantee) in clients.iter_mut().zip([UNORDERED, AGREED, SAFE]) {
        client.command(&format!("send {guarantee} {MESSAGES} 500"));
    }
    let reports: Vec<EvsReport> = clients
        .iter_mut()
        .map(|client| client.wait_delivered(3 * MESSAGES))
        .collect();
    assert!(
        reports.iter().all(|report| *report == reports[0]),
        "{reports:?}"
    );

    // The largest messages, sent as safe by all clients.
    for client in &mut clients {
        client.command(&format!("send {SAFE} 5 1046528"));
    }
    let reports: Vec<EvsReport> = clients
        .iter_mut()
        .map(|client| client.wait_delivered(3 * MESSAGES + 15))
        .collect();
    assert!(
        reports.iter().all(|report| *report == reports[0]),
        "{reports:?}"
    );

    // A client that has left the group receives no messages, but still receives configurations.
    clients[0].command("leave order");
    assert_eq!(clients[0].wait_after(0, "left"), "left 1");
    clients[1].command(&format!("send {SAFE} 10 100"));
    let more = clients[1].wait_delivered(3 * MESSAGES + 25);
    assert_eq!(clients[2].wait_delivered(3 * MESSAGES + 25), more);
    assert_eq!(clients[0].report(), reports[0]);
    clients.into_iter().for_each(EvsClient::quit);
}

fn survivors_of_a_killed_node_see_the_same_messages_and_configurations_and_its_return() {
    let mut cluster = Cluster::start(spec(3));
    let mut clients = joined_everywhere(&cluster);
    for (client, guarantee) in clients.iter_mut().zip([SAFE, AGREED, SAFE]) {
        client.command(&format!("send {guarantee} 20000 200"));
    }
    clients[2].wait_delivered(3000);
    let marks: Vec<usize> = clients.iter_mut().map(EvsClient::mark).collect();
    cluster.node_mut(3).kill();
    let mut orphan = clients.pop().expect("a client on node 3");
    assert_eq!(
        orphan.process().wait(HANG),
        Some(Ended::Exit(3)),
        "its program sees that it died"
    );

    let mut changes = Vec::new();
    for (client, mark) in clients.iter_mut().zip(&marks) {
        client.wait_after(*mark, "conf regular");
        let change = client.configurations(*mark);
        let [transitional, regular] = &change[..] else {
            panic!("one change is two configurations: {change:?}")
        };
        assert!(
            transitional.starts_with("conf transitional ring=1."),
            "{transitional}"
        );
        assert!(
            transitional.contains(" members=1,2 left=3 joined= "),
            "{transitional}"
        );
        assert!(regular.contains(" members=1,2 left= joined= "), "{regular}");
        assert_ne!(ring(transitional), ring(regular));
        changes.push(change);
    }
    assert_eq!(changes[0], changes[1], "after the same messages");
    // All messages of the survivors, and the same ones of the lost node.
    settle(&mut clients);

    let marks: Vec<usize> = clients.iter_mut().map(EvsClient::mark).collect();
    cluster.start_node(3);
    cluster.node_mut(3).wait_ready();
    for (client, mark) in clients.iter_mut().zip(&marks) {
        let regular = client.wait_after(*mark, "conf regular");
        assert!(
            regular.contains(" members=1,2,3 left= joined=3 "),
            "{regular}"
        );
        let transitional = client.configurations(*mark).remove(0);
        assert!(
            transitional.contains(" members=1,2 left= joined= "),
            "{transitional}"
        );
    }
    let mut late = joined(&cluster, 3);
    clients[0].command(&format!("send {SAFE} 100 200"));
    late.wait_delivered(100);
    settle(&mut clients);
}

fn limits_are_as_documented() {
    hostile("limits");
}

fn messages_of_no_bytes_of_the_most_and_of_one_more() {
    hostile("sizes");
}

fn multicasts_do_not_wait_for_the_daemon_and_keep_their_order() {
    hostile("streams");
}

fn a_handle_that_was_finalised_is_a_bad_handle() {
    hostile("finalized");
}

fn each_way_to_dispatch_does_what_it_says() {
    hostile("dispatches");
}

fn callbacks_may_finalise_their_own_handle_and_call_everything() {
    hostile("in_callbacks");
}

fn a_child_has_its_own_handles_and_the_parents_go_on() {
    hostile("forks");
}

fn signals_do_not_disturb() {
    hostile("signalled");
}

fn threads_share_a_handle_and_its_end_ends_a_wait() {
    hostile("threads");
}

fn a_daemon_that_dies_is_a_library_error_and_the_next_one_is_as_good() {
    restart(&[]);
}

fn the_static_library_does_as_well() {
    let cluster = Cluster::start(spec(1));
    let program = EvsLibrary::installed().compile_static("evs_hostile");
    let needed = said(Command::new("readelf").arg("-d").arg(&program));
    assert!(!needed.contains("libevs"), "{needed}");
    for case in ["dispatches", "forks", "threads"] {
        check(case, &patiently(&cluster, &program, [case]));
    }
}

fn valgrind_finds_no_fault_in_any_of_it() {
    let cluster = Cluster::start(spec(1));
    let program = EvsLibrary::installed().compile("evs_hostile");
    let program = program.to_str().expect("a path of ours");
    for case in CASES {
        check(
            case,
            &patiently(
                &cluster,
                "valgrind".as_ref(),
                VALGRIND.into_iter().chain([program, case]),
            ),
        );
    }
}

fn valgrind_finds_no_fault_when_the_daemon_dies() {
    restart(&[&["valgrind"][..], &VALGRIND].concat());
}

/// Runs one case of `evs_hostile` on a cluster of one node.
fn hostile(case: &str) {
    let cluster = Cluster::start(spec(1));
    let program = EvsLibrary::installed().compile("evs_hostile");
    check(case, &patiently(&cluster, &program, [case]));
}

/// Runs the case in which the daemon is killed and started again. `wrapper` is the command that
/// runs the program.
fn restart(wrapper: &[&str]) {
    let mut cluster = Cluster::start(spec(1));
    let log = sandbox::root().join("clients.log");
    let output = sandbox::root().join("restart.out");
    let program = EvsLibrary::installed().compile("evs_hostile");
    let words: Vec<&OsStr> = wrapper
        .iter()
        .map(OsStr::new)
        .chain([program.as_os_str(), OsStr::new("restart")])
        .collect();
    let mut command = cluster.command(1, words[0]);
    command
        .args(&words[1..])
        .stdout(File::create(&output).expect("make a file"));
    let mut process = Process::start(&mut command, &log);
    wait_for_line(&mut process, &output, "ready");
    cluster.node_mut(1).kill();
    wait_for_line(&mut process, &output, "dead");
    cluster.start_node(1);
    assert_eq!(
        process.wait(HANG),
        Some(Ended::Exit(0)),
        "{}",
        process.log()
    );
}

/// Waits for a line in a file. A file has no event for that, so this function polls, and also
/// detects the end of the process.
fn wait_for_line(process: &mut Process, file: &Path, line: &str) {
    let deadline = Instant::now() + HANG;
    while !fs::read_to_string(file).is_ok_and(|text| text.lines().any(|has| has == line)) {
        assert!(
            process.wait(Duration::from_millis(20)).is_none(),
            "{}",
            process.log()
        );
        assert!(
            Instant::now() < deadline,
            "no \"{line}\": {}",
            process.log()
        );
    }
}

/// A cluster of our daemons, because Debian's corosync has no evs service. The token timeout is
/// long, so that a busy machine does not break the ring.
fn spec(nodes: u8) -> Spec {
    Spec {
        flavour: Flavour::Ours,
        nodes,
        token_ms: Some(5000),
        ..Spec::default()
    }
}

fn joined(cluster: &Cluster, number: u8) -> EvsClient {
    let mut client = cluster.evs_client(number);
    client.command("join order");
    client.wait_after(0, "joined");
    client
}

fn joined_everywhere(cluster: &Cluster) -> Vec<EvsClient> {
    (1..=cluster.spec().nodes)
        .map(|number| joined(cluster, number))
        .collect()
}

/// Waits until all messages that these clients had to send are delivered to all of them in one
/// order. No other client may send.
fn settle(clients: &mut [EvsClient]) {
    for client in &mut *clients {
        client.drain();
    }
    // This message is ordered after all others. A client that has delivered it has delivered
    // everything.
    clients[0].command(&format!("send {AGREED} 1 100"));
    let end = clients[0].drain();
    for client in &mut clients[1..] {
        assert_eq!(client.wait_delivered(end.delivered), end);
    }
}

/// Returns `1.24` for `conf regular ring=1.24 ..`.
fn ring(line: &str) -> &str {
    line.split(' ')
        .find_map(|word| word.strip_prefix("ring="))
        .expect("a configuration names its ring")
}

/// Runs a program on the first node with a time limit.
fn patiently<'a>(
    cluster: &Cluster,
    program: &'a Path,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Output {
    let program = program.to_str().expect("a path of ours");
    cluster.run_on(
        1,
        "timeout",
        ["--kill-after=5", "300", program]
            .into_iter()
            .chain(arguments),
    )
}

fn check(case: &str, output: &Output) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{case}: {}: {errors}",
        output.status
    );
}

fn said(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

const FUNCTIONS: [&str; 11] = [
    "evs_initialize",
    "evs_finalize",
    "evs_fd_get",
    "evs_dispatch",
    "evs_join",
    "evs_leave",
    "evs_mcast_joined",
    "evs_mcast_groups",
    "evs_membership_get",
    "evs_context_get",
    "evs_context_set",
];
const CASES: [&str; 8] = [
    "limits",
    "sizes",
    "finalized",
    "dispatches",
    "in_callbacks",
    "forks",
    "signalled",
    "threads",
];
const VALGRIND: [&str; 4] = [
    "--quiet",
    "--error-exitcode=99",
    "--leak-check=full",
    "--errors-for-leak-kinds=definite",
];
const UNORDERED: u32 = 0;
const AGREED: u32 = 2;
const SAFE: u32 = 3;
const MESSAGES: u64 = 2000;
