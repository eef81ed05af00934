//! Real daemons: start, waiting for resources, refusal to start, and shutdown.

use std::{
    fs, io::Write, net::UdpSocket, os::unix::process::ExitStatusExt, process::Command,
    time::Instant,
};

use crate::node::{Cluster, PATIENCE};
use corosync_client::{
    Guarantee, cmap,
    cpg::{Client, Event, GroupName, IterationKind, JOIN_INITIAL_TOTEM_CONF},
};
use rustix::{
    process::{Resource, Rlimit, Signal, Uid, getrlimit, kill_process, setrlimit},
    thread::set_thread_res_uid,
};

fn group() -> GroupName {
    GroupName::new(b"test").expect("a short name")
}

fn next(client: &Client) -> Event {
    client
        .dispatch(Some(PATIENCE))
        .expect("connected")
        .expect("an event in time")
}

/// Waits until the client is notified of a ring with exactly these nodes.
fn wait_for_ring(client: &Client, nodes: &[u32]) {
    while !matches!(next(client), Event::TotemConfigurationChange { members, .. } if members == nodes)
    {
    }
}

#[test]
fn a_node_alone_serves_programs_and_leaves_when_asked() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    let client = daemon.client();
    client.join(group()).expect("joined");
    client
        .multicast(Guarantee::Agreed, b"to myself")
        .expect("sent");
    while !matches!(next(&client), Event::Deliver { nodeid: 1, message, .. } if &message[..] == b"to myself")
    {
    }
    let state = fs::read_to_string(directory.join("state/ringid_1"))
        .expect("stored before the ring formed");
    assert!(
        state.starts_with("corosync-ringid 1 node=00000001 mark="),
        "{state}"
    );

    daemon.signal(Signal::TERM);
    daemon.told("STOPPING=1");
    assert_eq!(daemon.wait().code(), Some(0));
}

#[test]
fn a_node_runs_on_corosync_conf_and_writes_the_log_file_that_it_names() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "conf");
    let (port, instance) = (cluster.port(), cluster.instance("conf"));
    let text = format!(
        "totem {{\n version: 2\n transport: knet\n keyfile: ../authkey\n interface {{\n  mcastport: {port}\n }}\n}}\n\
         logging {{\n to_stderr: no\n to_syslog: no\n to_logfile: yes\n logfile: logs/node.log\n logfile_priority: info\n}}\n\
         system {{\n local_nodeid: 1\n state_dir: state\n ipc_instance: {instance}\n}}\n\
         nodelist {{\n node {{\n  nodeid: 1\n  ring0_addr: 127.0.0.1\n }}\n}}\n"
    );
    fs::write(directory.join("corosync.conf"), text).expect("the directory is ours");
    let mut daemon = cluster.start_from("conf", "corosync.conf");
    daemon.told("READY=1");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    let log = fs::read_to_string(directory.join("logs/node.log"))
        .expect("its directory was created, too");
    for line in [
        " started\n",
        "`totem.transport` has no effect here",
        "corosync stopped: shutdown requested; exit status 0",
    ] {
        assert!(log.contains(line), "{line}\n{log}");
    }
    assert_eq!(daemon.log(), "", "nothing goes to standard error");
}

#[test]
fn debugging_that_a_program_turns_on_reaches_places_that_log_warnings_only() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let logging =
        "[logging]\nto_logfile = true\nlogfile = \"node.log\"\nlogfile_priority = \"warning\"\n";
    let mut file = fs::OpenOptions::new()
        .append(true)
        .open(directory.join("corosync.toml"))
        .expect("opened");
    file.write_all(logging.as_bytes()).expect("written");
    let daemon = cluster.start("one");
    daemon.told("READY=1");
    let log =
        || fs::read_to_string(directory.join("node.log")).expect("it was created at the start");
    assert!(!log().contains(" started\n"), "{}", log());
    let map = cmap::Client::connect(Some(&cluster.instance("one"))).expect("connected");
    map.set("logging.debug", "on".into()).expect("allowed");
    // Each connection is a line for debugging. The first ones may come before the file is opened
    // anew.
    let start = Instant::now();
    while !log().contains("client connected") {
        assert!(start.elapsed() < PATIENCE, "{}", log());
        daemon.client();
    }
}

#[test]
fn a_log_file_that_cannot_be_opened_is_a_warning_even_if_it_is_the_only_log() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let logging = "[logging]\nto_stderr = false\nto_syslog = false\nto_logfile = true\nlogfile = \"/dev/null/corosync.log\"\n";
    let mut file = fs::OpenOptions::new()
        .append(true)
        .open(directory.join("corosync.toml"))
        .expect("opened");
    file.write_all(logging.as_bytes()).expect("written");
    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    let log = daemon.log();
    let warnings = log
        .lines()
        .filter(|line| line.contains("cannot open the log file"))
        .count();
    assert_eq!(warnings, 1, "{log}");
    assert!(
        log.contains("/dev/null/corosync.log") && log.contains("corosync stopped"),
        "{log}"
    );
}

#[test]
fn three_nodes_form_a_ring_and_go_on_without_one_that_is_killed() {
    let cluster = Cluster::of(&["127.0.0.1", "127.0.0.2", "127.0.0.3"]);
    let mut daemons: Vec<_> = ["a", "b", "c"]
        .into_iter()
        .zip(1..)
        .map(|(name, node)| {
            cluster.prepare(node, name);
            cluster.start(name)
        })
        .collect();
    let clients: Vec<_> = daemons
        .iter()
        .map(|daemon| {
            daemon.told("READY=1");
            let client = daemon.client();
            client
                .join_with(group(), JOIN_INITIAL_TOTEM_CONF)
                .expect("joined");
            client
        })
        .collect();
    clients
        .iter()
        .for_each(|client| wait_for_ring(client, &[1, 2, 3]));
    daemons[0].signal(Signal::KILL);
    clients
        .iter()
        .skip(1)
        .for_each(|client| wait_for_ring(client, &[2, 3]));
    for daemon in &mut daemons[1..] {
        daemon.signal(Signal::TERM);
        assert_eq!(daemon.wait().code(), Some(0));
    }
}

#[test]
fn a_crash_notifier_that_is_killed_is_started_again() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    cluster.prepare(1, "one");
    let daemon = cluster.start("one");
    daemon.told("READY=1");
    let (start, mut killed) = (Instant::now(), None);
    for _ in 0..3 {
        let crash_notifier = loop {
            assert!(start.elapsed() < PATIENCE, "{}", daemon.log());
            if let Some(found) = daemon
                .crash_notifier()
                .filter(|found| Some(*found) != killed)
            {
                break found;
            }
        };
        kill_process(crash_notifier, Signal::KILL).expect("it runs");
        killed = Some(crash_notifier);
    }
    daemon
        .client()
        .join(group())
        .expect("the daemon keeps running");
}

#[test]
fn a_second_node_with_the_same_number_is_refused_and_the_ring_stays() {
    let mut cluster = Cluster::of(&["127.0.0.1", "127.0.0.2"]);
    cluster.prepare(1, "first");
    cluster.prepare(2, "second");
    let (first, second) = (cluster.start("first"), cluster.start("second"));
    first.told("READY=1");
    second.told("READY=1");
    let client = first.client();
    client
        .join_with(group(), JOIN_INITIAL_TOTEM_CONF)
        .expect("joined");
    wait_for_ring(&client, &[1, 2]);

    // A clone of the second node, with an address of its own.
    cluster.nodes[1].1 = "127.0.0.3".parse().expect("an address");
    cluster.prepare(2, "clone");
    let mut clone = cluster.start("clone");
    assert_eq!(clone.wait().code(), Some(30), "{}", clone.log());
    assert!(
        clone.log().contains("another live node uses this node id"),
        "{}",
        clone.log()
    );
    client
        .multicast(Guarantee::Agreed, b"still here")
        .expect("sent");
    loop {
        match next(&client) {
            Event::TotemConfigurationChange { ring, members } => {
                panic!("ring {ring:?} of {members:?}")
            }
            Event::Deliver { .. } => break,
            _ => {}
        }
    }
    // A log is complete once its daemon has ended. Either of the two may have refused the clone
    // first.
    let mut logs = String::new();
    for mut daemon in [first, second] {
        daemon.signal(Signal::TERM);
        daemon.wait();
        logs += &daemon.log();
    }
    assert!(
        logs.contains("127.0.0.3"),
        "the running nodes say where it came from: {logs}"
    );
}

#[test]
fn a_node_whose_state_cannot_be_written_forms_its_ring_and_says_what_is_wrong() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let trouble = "the state directory cannot be written: ";
    // Not even root can make a directory where there is a file.
    fs::write(directory.join("state"), "").expect("written");
    let mut daemon = cluster.start("one");
    let is_told = |status: &str| status.contains(" synchronised; ") && status.contains(trouble);
    while !is_told(&daemon.told("STATUS=1 of 1 nodes")) {}
    fs::remove_file(directory.join("state")).expect("removed");
    while daemon.told("STATUS=1 of 1 nodes").contains(trouble) {}
    assert!(directory.join("state/ringid_1").exists());
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    let log = daemon.log();
    let lines: Vec<_> = log.lines().filter(|line| line.contains(trouble)).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert!(
        lines[0].contains("/one/state") && lines[0].contains("a restart is not needed"),
        "{log}"
    );
}

/// The log of node `one` from its start to its end.
fn whole_log(cluster: &Cluster) -> String {
    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    daemon.log()
}

#[test]
fn a_damaged_state_file_is_named_and_never_believed() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    fs::create_dir(directory.join("state")).expect("created");
    fs::write(
        directory.join("state/ringid_1"),
        "corosync-ringid 1 node=0000",
    )
    .expect("written");
    let log = whole_log(&cluster);
    assert!(
        log.contains("state/ringid_1 cause=it is 27 bytes long instead of 67"),
        "{log}"
    );
}

#[test]
fn a_state_file_of_a_later_release_stops_the_daemon_and_stays_unchanged() {
    for (file, body) in [
        ("ringid_1", "corosync-ringid 7 new=1 "),
        ("votes", "corosync-votes 7 new=1\n"),
    ] {
        let cluster = Cluster::of(&["127.0.0.1"]);
        let state = cluster.prepare(1, "one").join("state");
        let sum = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC).checksum(body.as_bytes());
        let text = format!("{body}crc={sum:08x}\n");
        fs::create_dir(&state).expect("created");
        fs::write(state.join(file), &text).expect("written");
        let mut daemon = cluster.start("one");
        assert_eq!(daemon.wait().code(), Some(8));
        let log = daemon.log();
        assert!(
            log.contains(&format!(
                "state/{file}: a later release has written it in format 7"
            )),
            "{log}"
        );
        assert_eq!(
            fs::read_to_string(state.join(file)).expect("it is there"),
            text
        );
        assert!(!(state.join("ringid_1").exists() && state.join("votes").exists()));
    }
}

#[test]
fn a_state_file_of_corosync_is_a_note() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    fs::create_dir(directory.join("state")).expect("created");
    fs::write(directory.join("state/ringid_1"), 1028_u64.to_ne_bytes()).expect("written");
    let log = whole_log(&cluster);
    let line = log
        .lines()
        .find(|line| line.contains("state/ringid_1"))
        .unwrap_or_default();
    assert!(
        line.contains(" INFO ") && line.contains("corosync"),
        "{log}"
    );
}

#[test]
fn a_node_without_its_address_forms_a_ring_of_one() {
    // TEST-NET-3 (RFC 5737): never on an interface.
    let cluster = Cluster::of(&["203.0.113.9"]);
    cluster.prepare(1, "one");
    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    daemon.client().join(group()).expect("joined");
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
}

#[test]
fn what_another_program_uses_is_named() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let _other = UdpSocket::bind(("127.0.0.1", cluster.port())).expect("free");
    cluster.prepare(1, "one");
    let mut daemon = cluster.start("one");
    assert_eq!(daemon.wait().code(), Some(18));
    let log = daemon.log();
    assert!(
        log.contains(&format!(
            "address 127.0.0.1:{} is already in use",
            cluster.port()
        )),
        "{log}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_port_that_another_user_has_taken_is_waited_for() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    let port = cluster.port();
    let squat = move || {
        let nobody = 65_534;
        set_thread_res_uid(
            Uid::from_raw(nobody),
            Uid::from_raw(nobody),
            Uid::from_raw(nobody),
        )
        .expect("root can become another user");
        UdpSocket::bind(("127.0.0.1", port)).expect("free")
    };
    let squatter = std::thread::spawn(squat).join().expect("no panic");
    cluster.prepare(1, "one");
    let daemon = cluster.start("one");
    while !daemon.told("STATUS=").contains("no socket for link 0") {}
    assert!(
        daemon.client().iterate(IterationKind::All, None).is_ok(),
        "clients are served"
    );
    drop(squatter);
    while daemon.told("STATUS=").contains("no socket for link 0") {}
    let error = UdpSocket::bind(("127.0.0.1", port)).expect_err("the daemon has it now");
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
}

#[test]
#[ignore = "needs a machine that writes core files"]
fn a_crash_leaves_no_core_file() {
    // It would contain the cluster key.
    let limit = getrlimit(Resource::Core);
    setrlimit(
        Resource::Core,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    )
    .expect("it may grow");
    let cluster = Cluster::of(&["127.0.0.1"]);
    let directory = cluster.prepare(1, "one");
    let other = Command::new("sh")
        .args(["-c", "kill -s ABRT $$"])
        .current_dir(&directory)
        .status();
    assert!(
        other.expect("there is a shell").core_dumped(),
        "no program leaves a core file here: see `ulimit -Hc` and kernel.core_pattern"
    );
    let mut daemon = cluster.start("one");
    daemon.told("READY=1");
    daemon.signal(Signal::ABORT);
    let status = daemon.wait();
    assert!(
        status.signal().is_some() && !status.core_dumped(),
        "{status}"
    );
}

#[test]
fn a_second_daemon_under_one_name_does_not_disturb_the_first() {
    let cluster = Cluster::of(&["127.0.0.1"]);
    cluster.prepare(1, "one");
    let daemon = cluster.start("one");
    daemon.told("READY=1");
    let mut second = cluster.start("one");
    assert_eq!(second.wait().code(), Some(18), "{}", second.log());
    daemon.client().join(group()).expect("joined");
}
