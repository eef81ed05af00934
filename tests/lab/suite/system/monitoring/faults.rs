//! Faults that an administrator meets, one after the other in a running cluster. After each, a new
//! incident in `corosyncctl history` names the cause and the node, and a metric has moved.
//! Faults that need no kernel are played elsewhere.

use std::{
    fs,
    net::UdpSocket,
    path::Path,
    process::{Command, Output},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant, SystemTime},
};

use lab::{
    Cluster, Echo, Ended, Flavour, HANG, Network, NodeNumber, Spec, StateFault, eventually,
    sandbox::{self, program},
    system_tests,
};

use crate::system::monitoring::{
    history::{find_incident, wait_incident, wait_metric},
    outages,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] the_first_lines_of_the_history_name_cause_and_node_of_each_fault_and_a_metric_moves,
    ]
}

/// A fault, and what must show it.
struct Fault<'a> {
    name: &'a str,
    /// What the cause of its incident contains, in the history on node 1.
    words: &'a [&'a str],
    /// A node, and a sample in its metrics that moves.
    sample: (NodeNumber, &'a str),
}

/// A cluster, and the faults that it has had.
struct Trial {
    cluster: Cluster,
    faults: usize,
    /// What was not shown.
    missing: Vec<String>,
}

/// All nodes with quorum. Each pair has two links.
const NODES: NodeNumber = 4;

impl Trial {
    fn new() -> Self {
        let spec = Spec {
            flavour: Flavour::Ours,
            nodes: NODES,
            links: 2,
            ..Spec::default()
        };
        let mut cluster = Cluster::new(spec);
        // One dropped packet must not be a whole batch.
        cluster.network().split_batches();
        (2..=3).for_each(|number| cluster.node_mut(number).put_state_on_tmpfs());
        for number in 1..=NODES {
            let section = "\n[quorum]\nprovider = \"corosync_votequorum\"\n";
            cluster.node(number).edit_config(|text| text + section);
            cluster.start_node(number);
        }
        let mut trial = Self {
            cluster,
            faults: 0,
            missing: Vec::new(),
        };
        trial.wait_whole(NODES);
        trial
    }

    /// Injects a fault, and waits until the history and the metrics show it. If they do not, the
    /// others are played nevertheless. Returns the time of the injection.
    fn play(&mut self, fault: &Fault<'_>, inject: impl FnOnce(&mut Cluster)) -> SystemTime {
        let Fault {
            name,
            words,
            sample: (number, sample),
        } = *fault;
        let (begin, before) = (SystemTime::now(), value(&self.cluster, number, sample));
        inject(&mut self.cluster);
        let told = find_incident(&self.cluster, begin, words);
        let moves = || (value(&self.cluster, number, sample) != before).then_some(());
        if eventually(HANG, moves).is_none() {
            self.missing.push(format!(
                "{name}: on node {number}, {sample} stays at {before:?}"
            ));
        }
        self.faults += 1;
        let time = begin.elapsed().unwrap_or_default().as_secs_f64();
        match told {
            Ok(cause) => println!("{:2} {name}, {time:.1} s: {cause}", self.faults),
            Err(error) => self.missing.push(format!("{name}: {error}")),
        }
        begin
    }

    /// Waits until nodes 1 to `count` are one ring with quorum.
    fn wait_whole(&mut self, count: NodeNumber) {
        let numbers: Vec<NodeNumber> = (1..=count).collect();
        self.cluster.wait_ring(&numbers);
        self.cluster.wait_quorum(&numbers);
    }

    fn heal(&mut self, count: NodeNumber) {
        self.cluster.network().heal();
        self.wait_whole(count);
    }
}

fn the_first_lines_of_the_history_name_cause_and_node_of_each_fault_and_a_metric_moves() {
    let mut trial = Trial::new();
    pause(&mut trial);
    network(&mut trial);
    machines(&mut trial);
    outsiders(&mut trial);
    partition(&mut trial);
    assert!(trial.missing.is_empty(), "{}", trial.missing.join("\n\n"));
    println!(
        "{0} of {0} faults are named, and each has moved its metric",
        trial.faults
    );
}

/// It comes first, because the history would join it with an earlier pause of the whole host.
fn pause(trial: &mut Trial) {
    let pause = Fault {
        name: "a machine is paused",
        words: &["ode 3 (node3) was not scheduled for"],
        sample: (3, "corosync_pauses_total"),
    };
    trial.play(&pause, |cluster| {
        cluster.node_mut(3).pause();
        wait_metric(cluster, 1, "corosync_ring_member{node=\"3\"} 0");
        cluster.node_mut(3).resume();
    });
    trial.wait_whole(NODES);
}

/// Cables, switches and addresses.
fn network(trial: &mut Trial) {
    let link = Fault {
        name: "one of two links is cut",
        words: &["link 0 of node 2 (node2) is down"],
        sample: (1, "corosync_link_up{node=\"2\",link=\"0\"}"),
    };
    trial.play(&link, |cluster| {
        cluster.network().set_interface(0, 2, false);
    });
    trial.cluster.network().set_interface(0, 2, true);

    let narrow = Fault {
        name: "a path carries smaller packets",
        words: &["link 0 between node 3 (node3) and", "a reduced path MTU"],
        sample: (
            1,
            "corosync_last_event_timestamp_seconds{kind=\"path_mtu\",node=\"3\",cause=\"path_mtu\"}",
        ),
    };
    // An idle ring has no large packets that could be lost.
    let echo = Echo::join(&trial.cluster, 1);
    let (stop, stopped) = mpsc::channel::<()>();
    let load = thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout) {
            echo.round_trip(64 * 1024);
        }
    });
    trial.play(&narrow, |cluster| cluster.network().set_port_mtu(3, 1400));
    drop(stop);
    load.join().expect("large messages are delivered");
    trial.cluster.network().set_port_mtu(3, 1500);

    let losses = Fault {
        name: "30 % of the packets are lost",
        words: &["node 4 (node4)", " packets"],
        sample: (
            1,
            "corosync_last_event_timestamp_seconds{kind=\"losses\",node=\"4\",cause=\"losses\"}",
        ),
    };
    trial.play(&losses, |cluster| cluster.network().lose_of(4, 30));
    trial.heal(NODES);

    let one_way = Fault {
        name: "one direction is cut",
        words: &[
            "packets from node 2 (node2) to nodes",
            "in the other direction arrive",
        ],
        sample: (
            1,
            "corosync_last_event_timestamp_seconds{kind=\"peer_down\",node=\"2\",cause=\"silent\"}",
        ),
    };
    trial.play(&one_way, |cluster| {
        // The packet loss before may have caused such events, too.
        let events = [(2, 1, "one_way"), (2, 3, "one_way"), (1, 2, "silent")];
        let time = |(at, node, cause): (NodeNumber, NodeNumber, &str)| {
            let labels = format!("kind=\"peer_down\",node=\"{node}\",cause=\"{cause}\"");
            value(
                cluster,
                at,
                &format!("corosync_last_event_timestamp_seconds{{{labels}}}"),
            )
        };
        let before = events.map(time);
        cluster.network().cut_one_way(&[2], &[1, 3, 4]);
        for (event, before) in events.into_iter().zip(before) {
            let has_come = eventually(HANG, || (time(event) != before).then_some(()));
            assert!(has_come.is_some(), "no event {event:?}");
        }
        // A cut of both directions that ends at the timeout would look the same.
        outages::last(Instant::now(), Duration::from_secs(1));
        cluster.network().heal();
    });
    trial.wait_whole(NODES);

    let cable = Fault {
        name: "the cable is cut",
        words: &["nothing arrives from node 3 (node3)"],
        sample: (1, "corosync_peer_up{node=\"3\"}"),
    };
    let injected = trial.play(&cable, |cluster| {
        cluster.network().cut(&[3], &[1, 2, 4]);
        // Its own account tells a cut from a machine that has stopped.
        wait_metric(cluster, 3, "corosync_ring_members 1");
    });
    trial.heal(NODES);
    wait_incident(
        &trial.cluster,
        injected,
        &["the network between node 3 (node3) and", "was down"],
    );

    let address = Fault {
        name: "another machine has the address",
        words: &["to node 2 (node2) are answered with \"port unreachable\""],
        sample: (
            1,
            "corosync_last_event_timestamp_seconds{kind=\"address_taken\",node=\"2\",cause=\"address_taken\"}",
        ),
    };
    trial.play(&address, |cluster| {
        take_address(cluster, 2, &[1, 3, 4]);
        // The history names this fault before the ring changes. That change must not fall into
        // the next fault.
        wait_metric(cluster, 1, "corosync_ring_member{node=\"2\"} 0");
    });
    give_address_back(&trial.cluster, 2, &[1, 3, 4]);
    trial.wait_whole(NODES);
}

/// Daemons, disks and files.
fn machines(trial: &mut Trial) {
    let killed = Fault {
        name: "a daemon is killed",
        words: &["orosync on node 2 (node2) crashed"],
        sample: (
            1,
            "corosync_last_event_timestamp_seconds{kind=\"peer_down\",node=\"2\",cause=\"crashed\"}",
        ),
    };
    let injected = trial.play(&killed, |cluster| {
        cluster.node_mut(2).kill();
    });
    trial.cluster.start_node(2);
    trial.wait_whole(NODES);
    wait_incident(
        &trial.cluster,
        injected,
        &["orosync on node 2 (node2) crashed or was killed"],
    );

    let gone = Fault {
        name: "a machine loses its power",
        words: &["nothing arrives from node 3 (node3)"],
        sample: (1, "corosync_ring_member{node=\"3\"}"),
    };
    trial.play(&gone, |cluster| {
        cluster.network().cut(&[3], &[1, 2, 4]);
        cluster.node_mut(3).kill();
    });
    trial.cluster.network().heal();
    trial.cluster.start_node(3);
    trial.wait_whole(NODES);

    let differs = Fault {
        name: "a file differs at a reload",
        words: &[
            "reload was refused because of node 2 (node2)",
            "cluster_name",
        ],
        sample: (1, "corosync_events_total{kind=\"reload_refused\"}"),
    };
    trial.play(&differs, |cluster| {
        cluster
            .node(2)
            .edit_config(|text| text.replace("\"test\"", "\"other\""));
        assert!(!ctl(cluster, &["reload"]).status.success());
    });
    trial
        .cluster
        .node(2)
        .edit_config(|text| text.replace("\"other\"", "\"test\""));

    let disk = Fault {
        name: "a disk is read-only",
        words: &["ode 3 (node3)", "Read-only file system"],
        sample: (3, "corosync_state_directory_writable"),
    };
    trial.play(&disk, |cluster| {
        cluster.node_mut(3).break_state(StateFault::ReadOnly);
        // This is an event that the history has to write.
        assert!(ctl(cluster, &["reload"]).status.success());
    });
    trial.cluster.node_mut(3).fix_state(StateFault::ReadOnly);

    let full = Fault {
        name: "a disk is full",
        words: &["ode 2 (node2)", "No space left on device"],
        sample: (2, "corosync_state_directory_writable"),
    };
    trial.play(&full, |cluster| {
        cluster.node_mut(2).break_state(StateFault::Full);
        // The last block of the history has room for some more events.
        let is_noticed = || {
            ctl(cluster, &["reload"]);
            (value(cluster, 2, full.sample.1).as_deref() == Some("0")).then_some(())
        };
        eventually(HANG, is_noticed);
    });
    trial.cluster.node_mut(2).fix_state(StateFault::Full);
}

/// The machine of node 4 stops, comes back with various faults, and at last belongs to the cluster
/// no more.
fn outsiders(trial: &mut Trial) {
    let stopped = Fault {
        name: "a daemon is stopped",
        words: &["ode 4 (node4) was stopped"],
        sample: (1, "corosync_ring_member{node=\"4\"}"),
    };
    trial.play(&stopped, stop);

    // A node reports that once in ten minutes. On a busy machine, some may have done so already.
    let is_new = |number: &NodeNumber| value(&trial.cluster, *number, SLOW).as_deref() == Some("0");
    let number = [3, 2, 1].into_iter().find(is_new).unwrap_or(3);
    let words = format!("ode {number} (node{number}): corosync was scheduled late for");
    let slow = Fault {
        name: "a machine is slow",
        words: &[&words],
        sample: (number, "corosync_late_seconds_total"),
    };
    trial.play(&slow, |cluster| slow_down(cluster, number));

    let key = Fault {
        name: "a node has another key",
        words: &["packets from node 4 (node4) to", "the cluster keys differ"],
        sample: (1, "corosync_dropped_packets_total{reason=\"other_key\"}"),
    };
    let right = fs::read(trial.cluster.node(4).directory().join("authkey")).expect("read a key");
    trial.play(&key, |cluster| {
        cluster.node(4).set_key(&[7; 256]);
        cluster.start_node(4);
    });
    stop(&mut trial.cluster);
    trial.cluster.node(4).set_key(&right);

    let port = Fault {
        name: "another program has the UDP port",
        words: &[
            "ode 4 (node4)",
            "no socket on link 1",
            "its UDP port is in use",
        ],
        sample: (4, "corosync_socket_open{link=\"1\"}"),
    };
    let taken = trial.cluster.network().node(4).enter(|| {
        let address = (Network::address_on(1, 4), PORT + 1);
        UdpSocket::bind(address).expect("the port is free")
    });
    trial.play(&port, |cluster| {
        cluster.start_node(4);
    });
    drop(taken);
    stop(&mut trial.cluster);

    let removed = Fault {
        name: "a removed node runs again",
        words: &[
            "packets from node 4 to",
            "the sender is not in the node list",
        ],
        sample: (
            1,
            "corosync_dropped_packets_total{reason=\"unknown_sender\"}",
        ),
    };
    trial.play(&removed, |cluster| {
        // Each node of these tests has a key file of its own, so `corosyncctl node remove` is
        // refused.
        for number in 1..=3 {
            cluster.node(number).edit_config(|text| {
                let (others, last) = text
                    .rsplit_once("\n[[nodelist.node]]")
                    .expect("a list of nodes");
                let behind = last.find("\n[").map_or("", |at| &last[at..]);
                format!("{others}{behind}")
            });
        }
        let reloaded = ctl(cluster, &["reload"]);
        assert!(reloaded.status.success(), "{reloaded:?}");
        cluster.start_node(4);
    });
    stop(&mut trial.cluster);

    let number = Fault {
        name: "another machine has the number",
        words: &["nother machine, 10.77.", "claims to be node 2 (node2)"],
        sample: (1, "corosync_events_total{kind=\"duplicate_node\"}"),
    };
    trial.play(&number, |cluster| {
        cluster.node(4).edit_config(|text| {
            let mut text = text.split("\n[[nodelist.node]]").next().expect("a first part").to_owned();
            for (id, place) in [(1, 1), (2, 4)] {
                let [first, second] = [0, 1].map(|link| Network::address_on(link, place));
                text += &format!(
                    "\n[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"{first}\"\nring1_addr = \"{second}\"\n"
                );
            }
            text
        });
        cluster.start_node(4);
        assert!(matches!(cluster.node_mut(4).wait_end(), Ended::Exit(code) if code != 0));
    });
}

/// All nodes lose each other.
fn partition(trial: &mut Trial) {
    let quorum = Fault {
        name: "quorum is lost by a partition",
        words: &["nothing arrives from nodes 2 (node2) and 3 (node3) at node 1 (node1)"],
        sample: (1, "corosync_quorate"),
    };
    let injected = trial.play(&quorum, |cluster| {
        cluster.network().split(&[&[1], &[2], &[3]]);
        // Until then, two of them may still be one part.
        (1..=3).for_each(|number| wait_metric(cluster, number, "corosync_ring_members 1"));
    });
    trial.heal(3);
    wait_incident(
        &trial.cluster,
        injected,
        &["the network between all nodes was down"],
    );
}

/// Lets a daemon run for a tenth of the time, until it has noticed that.
fn slow_down(cluster: &mut Cluster, number: NodeNumber) {
    let begin = Instant::now();
    while value(cluster, number, SLOW).as_deref() == Some("0") && begin.elapsed() < HANG {
        // These sleeps are the fault itself. They do not wait for an event.
        cluster.node_mut(number).pause();
        thread::sleep(Duration::from_millis(180));
        cluster.node_mut(number).resume();
        thread::sleep(Duration::from_millis(20));
    }
}

/// Ends the daemon of node 4 in order.
fn stop(cluster: &mut Cluster) {
    cluster.node_mut(4).terminate();
    assert_eq!(cluster.node_mut(4).wait_end(), Ended::Exit(0));
}

/// A machine without corosync takes the addresses of a node: from now on, packets of `others` for
/// this node go to that machine.
fn take_address(cluster: &Cluster, node: NodeNumber, others: &[NodeNumber]) {
    for link in 0..2 {
        let address = Network::address_on(link, node);
        let machine = cluster.network().outside();
        let shown = machine.enter(|| {
            ip(&format!("address add {address}/24 dev br{link}"));
            ip(&format!("-oneline link show dev br{link}"))
        });
        let (_, hardware) = shown
            .split_once("link/ether ")
            .expect("a bridge has an address");
        let hardware = hardware.split(' ').next().expect("a word");
        for &other in others {
            let neighbour = format!("neigh replace {address} lladdr {hardware} dev eth{link}");
            cluster.network().node(other).enter(|| ip(&neighbour));
        }
    }
}

fn give_address_back(cluster: &Cluster, node: NodeNumber, others: &[NodeNumber]) {
    for link in 0..2 {
        let address = Network::address_on(link, node);
        cluster
            .network()
            .outside()
            .enter(|| ip(&format!("address del {address}/24 dev br{link}")));
        for &other in others {
            cluster
                .network()
                .node(other)
                .enter(|| ip(&format!("neigh del {address} dev eth{link}")));
        }
    }
}

/// Runs `ip` in the network namespace of this thread. Returns what it prints.
fn ip(arguments: &str) -> String {
    let output = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .expect("run ip");
    assert!(
        output.status.success(),
        "ip {arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs corosyncctl on node 1.
fn ctl(cluster: &Cluster, arguments: &[&str]) -> Output {
    cluster.run_on(1, Path::new(&program("corosyncctl")), arguments)
}

/// The value of a sample in the metrics of a node. `None`: it has no such sample, or no daemon.
fn value(cluster: &Cluster, number: NodeNumber, sample: &str) -> Option<String> {
    let text = cluster.metrics(number);
    text.lines().find_map(|line| {
        line.strip_prefix(sample)?
            .strip_prefix(' ')
            .map(str::to_owned)
    })
}

/// Counts how often a node has reported that its machine is slow.
const SLOW: &str = "corosync_events_total{kind=\"slow\"}";

/// The UDP port of link 0.
const PORT: u16 = 5405;
