//! Overlapping failures and dead links, timed beside Debian's corosync with the same file.
//! `tests/run differential` runs them.

use std::{
    env,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use lab::{
    ClientOptions, Cluster, Event, Flavour, HANG, LinkNumber, NodeNumber, Spec, eventually, now_ns,
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg};
    if env::var_os("DIFFERENTIAL").is_none_or(|selection| !selection.is_empty()) {
        return Vec::new();
    }
    system_tests![
        [DebianCorosync, Libcpg] delivery_resumes_no_later_after_two_failures,
        [DebianCorosync, Libcpg] a_dead_link_is_shown_no_later,
        [Libcpg] a_node_with_a_round_trip_of_seconds_stays_and_doctor_names_the_delay,
        [Libcpg] changes_outlast_a_silent_node_with_long_timeouts,
    ]
}

/// For starting a tool on a busy machine.
const SLACK: Duration = Duration::from_secs(1);

fn delivery_resumes_no_later_after_two_failures() {
    // The token timeouts of 5 nodes with `token: 10000`, and of 32 nodes without `token`.
    for (token_ms, apart) in [(11_950, 8), (11_950, 20), (22_500, 18)] {
        let [ours, theirs] = both(|flavour| {
            let mut cluster = start(flavour, 5, 1, token_ms, "");
            delivery_gap(&mut cluster, Duration::from_secs(apart))
        });
        println!("token {token_ms}, {apart} s apart: {ours:.1?}, corosync {theirs:.1?}");
        assert!(ours <= theirs);
    }
}

fn delivery_gap(cluster: &mut Cluster, apart: Duration) -> Duration {
    let options = ClientOptions {
        size: Some(100),
        ..ClientOptions::default()
    };
    let mut client = cluster.client(1, &options);
    client.wait_members(0, &[1]);
    // An idle corosync would count from a visit of the token that may be seconds ago.
    client.command("send 1");
    client.drain();
    let mark = client.mark();
    let began_ns = now_ns();
    cluster.node_mut(3).pause();
    thread::sleep(apart);
    cluster.node_mut(5).pause();
    let is_ring = |event: &Event| matches!(event, Event::Ring { .. }).then_some(());
    client.try_wait_after(mark, 2 * HANG, is_ring);
    client.wait_ring(mark, &[1, 2, 4]);
    client.command("send 1");
    client.drain();
    Duration::from_nanos(now_ns() - began_ns)
}

fn a_dead_link_is_shown_no_later() {
    let tuned = "  interface {\n    linknumber: 1\n    knet_ping_interval: 200\n    knet_ping_timeout: 5000\n  }\n";
    for (token_ms, totem, link) in [(3_650, "", 1), (10_650, tuned, 1), (30_650, "", 0)] {
        let [ours, theirs] = both(|flavour| {
            let cluster = start(flavour, 3, 2, token_ms, totem);
            let cfgtool = Path::new("/usr/sbin/corosync-cfgtool");
            wait_shown(&cluster, cfgtool, "-s", |text| {
                text.matches("\tconnected").count() == 4
            });
            // New links are pinged more often, so a failure is noticed latest after that.
            thread::sleep(Duration::from_secs(10));
            cluster.network().lose_on(link, 100);
            let began = Instant::now();
            wait_shown(&cluster, cfgtool, "-s", |text| {
                text.matches("disconnected").count() == 2
            });
            println!(
                "token {token_ms}, cfgtool of {flavour}: {:.1?}",
                began.elapsed()
            );
            if flavour == Flavour::Ours {
                wait_shown(
                    &cluster,
                    &sandbox::program("corosyncctl"),
                    "doctor",
                    |text| text.contains("another link carries"),
                );
                println!("token {token_ms}, doctor: {:.1?}", began.elapsed());
            }
            began.elapsed()
        });
        assert!(ours <= theirs + SLACK);
    }
}

fn a_node_with_a_round_trip_of_seconds_stays_and_doctor_names_the_delay() {
    let cluster = start(Flavour::Ours, 3, 1, 16_650, "");
    cluster.network().delay(3, Duration::from_secs(3));
    // Longer than all timeouts of the links.
    thread::sleep(Duration::from_secs(45));
    wait_shown(
        &cluster,
        &sandbox::program("corosyncctl"),
        "doctor",
        |text| text.contains("is slow: answers take") && !text.contains("MTU"),
    );
    let log = cluster.node(1).log();
    assert!(!log.contains("is unreachable"), "{log}");
}

fn changes_outlast_a_silent_node_with_long_timeouts() {
    let change = |token_ms, tool, arguments: &str| {
        let mut cluster = start(Flavour::Ours, 3, 1, token_ms, "");
        cluster.node_mut(3).pause();
        let began = Instant::now();
        let output = cluster.run_on(1, sandbox::program(tool), arguments.split(' '));
        println!(
            "token {token_ms}, {tool} {arguments}: {:.1?}",
            began.elapsed()
        );
        assert!(output.status.success(), "{output:?}");
    };
    thread::scope(|scope| {
        for token_ms in [30_000, 60_000] {
            for (tool, arguments) in [
                ("corosync-cfgtool", "-R"),
                ("corosyncctl", "reload"),
                ("corosyncctl", "config set totem.window_size 40"),
            ] {
                scope.spawn(move || change(token_ms, tool, arguments));
            }
        }
    });
}

fn wait_shown(cluster: &Cluster, tool: &Path, argument: &str, is_shown: impl Fn(&str) -> bool) {
    let mut text = String::new();
    let shown = eventually(HANG, || {
        text = String::from_utf8_lossy(&cluster.run_on(1, tool, [argument]).stdout).into_owned();
        is_shown(&text).then_some(())
    });
    assert!(shown.is_some(), "{text}");
}

/// Measures our daemon and corosync at the same time, and so under the same load.
fn both(measure: impl Fn(Flavour) -> Duration + Sync) -> [Duration; 2] {
    thread::scope(|scope| {
        let theirs = scope.spawn(|| measure(Flavour::Debian));
        [
            measure(Flavour::Ours),
            theirs.join().expect("corosync is measured"),
        ]
    })
}

fn start(
    flavour: Flavour,
    nodes: NodeNumber,
    links: LinkNumber,
    token_ms: u32,
    totem: &str,
) -> Cluster {
    let mut cluster = Cluster::new(Spec {
        flavour,
        nodes,
        links,
        token_ms: Some(token_ms),
        hosts: true,
        ..Spec::default()
    });
    let all: Vec<_> = (1..=nodes).collect();
    for &node in &all {
        cluster.node(node).edit_config(|text| {
            text.replace("totem {\n", &format!("totem {{\n{totem}"))
                .replace("system {\n", "system {\n  sched_rr: no\n")
        });
        cluster.start_node(node);
    }
    for &node in &all {
        cluster.node_mut(node).wait_ready();
    }
    let options = ClientOptions {
        group: "formed".to_owned(),
        ..ClientOptions::default()
    };
    let members: Vec<_> = (1..=u32::from(nodes)).collect();
    for client in &mut cluster.clients(&options) {
        client.wait_members(0, &members);
    }
    cluster.wait_quorum(&all);
    cluster
}
