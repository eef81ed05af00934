//! Real daemons on machines and networks that differ from the usual ones.

use std::{fs, process::Command};

use corosync_client::{
    Guarantee,
    cpg::{self, Event, GroupName},
};
use lab::{
    Client, ClientOptions, Cluster, Flavour, HANG, Network, PORT, Spec, compile, eventually,
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{CCompiler, Libcpg};
    system_tests![
        [Libcpg] messages_are_intact_with_pages_of_16_and_64_kib,
        [] an_emptied_or_replaced_dev_shm_fails_no_connection,
        [] a_node_whose_source_port_is_rewritten_joins_and_one_whose_address_is_gets_advice,
        [CCompiler] the_daemon_takes_the_configured_priority_or_the_nearest_that_is_granted,
        [Libcpg] messages_arrive_although_a_driver_loses_offloaded_sends,
        [Libcpg] without_offload_such_a_driver_loses_nothing,
    ]
}

fn ours(nodes: u8) -> Spec {
    Spec {
        flavour: Flavour::Ours,
        nodes,
        ..Spec::default()
    }
}

/// Each client sends enough to go round its rings several times. The one that uses libcpg exits at
/// a wrong byte. The Rust client sees the machine's real page size, and must follow the daemon.
fn messages_are_intact_with_pages_of_16_and_64_kib() {
    const MESSAGES: u8 = 200;
    const BYTES: usize = 20_011;
    let library = compile("page_size", &["-shared", "-fPIC", "-ldl"]);
    for page_bytes in [16_384, 65_536] {
        let variables = [
            format!("LD_PRELOAD={}", library.display()),
            format!("PAGE_BYTES={page_bytes}"),
        ];
        let mut cluster = Cluster::new(ours(1));
        cluster
            .node_mut(1)
            .start_through(["env", &variables[0], &variables[1]]);
        cluster.start_node(1);
        cluster.node_mut(1).wait_ready();

        let on_node = |program: &std::path::Path| {
            let mut command = cluster.command(1, "env");
            command.args(&variables).arg(program);
            command
        };
        let mut client = Client::start(
            on_node,
            &ClientOptions {
                size: Some(BYTES),
                ..ClientOptions::default()
            },
        );
        client.wait_members(0, &[1]);
        client.command(&format!("send {MESSAGES}"));
        assert_eq!(
            client.drain().delivered,
            u64::from(MESSAGES),
            "pages of {page_bytes} bytes"
        );

        cluster.network().node(1).enter(|| {
            let client = cpg::Client::connect_within(None, HANG).expect("connected");
            client
                .join(GroupName::new(b"rust").expect("short"))
                .expect("joined");
            let next = || {
                client
                    .dispatch(Some(HANG))
                    .expect("connected")
                    .expect("in time")
            };
            assert!(matches!(next(), Event::ConfigurationChange { .. }));
            for number in 0..MESSAGES {
                let sent: Vec<u8> = (number..=u8::MAX).cycle().take(BYTES).collect();
                client.multicast(Guarantee::Agreed, &sent).expect("sent");
                assert!(
                    matches!(next(), Event::Deliver { message, .. } if message == sent),
                    "message {number}"
                );
            }
        });
    }
}

/// Three nodes with this line in the section `totem`, and their clients. The driver of node 1 loses
/// offloaded sends.
fn with_faulty_driver(setting: &str) -> (Cluster, Vec<Client>) {
    let library = format!(
        "LD_PRELOAD={}",
        compile("lost_offload", &["-shared", "-fPIC"]).display()
    );
    let mut cluster = Cluster::new(ours(3));
    cluster.node_mut(1).start_through(["env", &library]);
    for number in 1..=3 {
        cluster
            .node(number)
            .edit_config(|text| text.replace("[totem]\n", &format!("[totem]\n{setting}\n")));
        cluster.start_node(number);
    }
    (1..=3).for_each(|number| cluster.node_mut(number).wait_ready());
    cluster.wait_ring(&[1, 2, 3]);
    let clients = cluster.clients(&ClientOptions {
        size: Some(4_000),
        ..ClientOptions::default()
    });
    (cluster, clients)
}

fn messages_arrive_although_a_driver_loses_offloaded_sends() {
    let (cluster, mut clients) = with_faulty_driver("");
    let mut sent = 0;
    let is_logged = eventually(HANG, || {
        // Each round sends one message from node 1, and waits for it on all nodes.
        sent += 1;
        assert!(
            lab::settle(&mut clients)
                .iter()
                .all(|report| report.delivered == sent)
        );
        cluster
            .node(1)
            .log()
            .contains("only without UDP segmentation offload")
            .then_some(())
    });
    assert!(is_logged.is_some(), "{}", cluster.node(1).log());
}

fn without_offload_such_a_driver_loses_nothing() {
    let (cluster, mut clients) = with_faulty_driver("udp_offload = false");
    let resent = || {
        cluster.run_on(
            1,
            sandbox::program("corosync-cmapctl"),
            ["-m", "stats", "-g", "stats.srp.mcast_retx"],
        )
    };
    (0..50).for_each(|_| drop(lab::settle(&mut clients)));
    let output = String::from_utf8_lossy(&resent().stdout).into_owned();
    // With offload, each of the 50 messages needs six retransmissions.
    let count = output
        .split_whitespace()
        .last()
        .and_then(|count| count.parse::<u64>().ok());
    assert!(count.is_some_and(|count| count < 50), "{output}");
}

fn an_emptied_or_replaced_dev_shm_fails_no_connection() {
    let cluster = Cluster::start(ours(1));
    let connect = || {
        cluster
            .network()
            .node(1)
            .enter(|| cpg::Client::connect(None))
    };
    let earlier = cluster
        .network()
        .node(1)
        .enter(|| cpg::Client::connect_within(None, HANG))
        .expect("connected");
    assert_eq!(earlier.local_get().expect("a reply"), 1);
    // The test has a /dev/shm of its own.
    for script in [
        "rm -r /dev/shm/*",
        "mv /dev/shm/corosync-* /dev/shm/old",
        "mount -t tmpfs tmpfs /dev/shm",
    ] {
        assert!(
            Command::new("sh")
                .args(["-c", script])
                .status()
                .expect("run a shell")
                .success(),
            "{script}"
        );
        // One attempt only, as libqb's clients make. The reply shows that the daemon has finished
        // with the files.
        let client = connect().unwrap_or_else(|error| panic!("after `{script}`: {error}"));
        assert_eq!(client.local_get().expect("a reply"), 1);
    }
    assert_eq!(earlier.local_get().expect("a reply"), 1);
}

fn a_node_whose_source_port_is_rewritten_joins_and_one_whose_address_is_gets_advice() {
    let mut cluster = Cluster::new(ours(2));
    let rewrite = |cluster: &Cluster, how: &str| {
        let rules = format!(
            "add table ip rewrite; flush table ip rewrite; \
             add chain ip rewrite out {{ type filter hook postrouting priority 0; }}; \
             add rule ip rewrite out udp sport {PORT} {how}"
        );
        assert!(cluster.run_on(2, "nft", [rules]).status.success());
    };
    rewrite(&cluster, "udp sport set 40000");
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.wait_ring(&[1, 2]);

    rewrite(&cluster, &format!("ip saddr set {}", Network::address(77)));
    let mut diagnosis = String::new();
    let advised = eventually(HANG, || {
        let output = cluster.run_on(1, sandbox::program("corosyncctl"), ["doctor"]);
        diagnosis = String::from_utf8_lossy(&output.stdout).into_owned();
        diagnosis.contains("ring0_bind").then_some(())
    });
    assert!(
        advised.is_some() && !diagnosis.contains("key file"),
        "{diagnosis}"
    );
}

/// The daemons are idle, so their priority takes no CPU time from other tests.
fn the_daemon_takes_the_configured_priority_or_the_nearest_that_is_granted() {
    let succeeds = |script: &str| {
        Command::new("sh")
            .args(["-c", script])
            .output()
            .expect("run a shell")
            .status
            .success()
    };
    let (may_real_time, may_nice) = (
        succeeds("chrt --rr 99 true"),
        succeeds("test $(nice -n -40 nice) = -20"),
    );
    // This library refuses real-time scheduling, as a cgroup without a budget for it does.
    let refusal = format!(
        "LD_PRELOAD={}",
        compile("no_real_time", &["-shared", "-fPIC"]).display()
    );
    let inherited = i64::from(rustix::process::getpriority_process(None).expect("a nice value"));
    for (is_possible, launcher, setting, expected) in [
        (may_real_time, &[][..], "", (99, inherited)),
        (
            may_real_time,
            &[],
            "sched_rr_priority = 7\npriority = \"min\"",
            (7, inherited),
        ),
        (may_nice, &["env", &refusal], "", (0, -20)),
        (may_nice, &[], "sched_rr = false\npriority = -5", (0, -5)),
        (true, &[], "sched_rr = false\npriority = \"min\"", (0, 19)),
        (true, &[], "sched_rr = false", (0, inherited)),
    ] {
        if !is_possible {
            println!("not permitted here: {launcher:?} {setting}");
            continue;
        }
        let mut cluster = Cluster::new(ours(1));
        cluster
            .node(1)
            .edit_config(|text| text.replace("[system]\n", &format!("[system]\n{setting}\n")));
        cluster.node_mut(1).start_through(launcher.iter().copied());
        cluster.start_node(1);
        cluster.node_mut(1).wait_ready();
        let stat = fs::read_to_string(format!("/proc/{}/stat", cluster.node_mut(1).daemon().pid()))
            .expect("it runs");
        // The fields after the name start with the third: see proc_pid_stat(5).
        let fields: Vec<&str> = stat
            .rsplit_once(')')
            .expect("a name")
            .1
            .split_whitespace()
            .collect();
        let field = |number: usize| fields[number - 3].parse::<i64>().expect("a number");
        assert_eq!(
            (field(40), field(19)),
            expected,
            "real-time priority and nice: {launcher:?} {setting}"
        );
    }
}
