//! Attacks and errors that must not disturb a ring: packets without the key, wrong nodes, invalid
//! files, misbehaving clients.

use std::{
    ffi::OsStr,
    fs,
    io::ErrorKind,
    net::{SocketAddrV4, UdpSocket},
    time::{Duration, Instant, SystemTime},
};

use lab::{
    Client, ClientOptions, Cluster, Datagram, Ended, Event, Flavour, HANG, Injector, Network,
    NodeNumber, PORT, Spec, eventually, joins::Joins, median, record, sandbox, settle,
    system_tests,
};
use rustix::process::Signal;

use crate::system::monitoring::history::{wait_incident, wait_metric};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libcpg;
    system_tests![
        [Libcpg] packets_without_the_key_leave_the_ring_alone,
        [Libcpg] a_recording_of_the_ring_means_nothing_to_a_restarted_node,
        [Libcpg] forged_first_packets_from_a_nodes_address_do_not_keep_it_out,
        [Libcpg] a_node_with_the_wrong_key_stays_alone,
        [Libcpg] a_second_node_with_the_same_id_is_refused_and_the_ring_stays,
        [Libcpg] a_client_that_stops_reading_is_cut_off_and_others_go_on,
        [Libcpg] nothing_of_a_half_sent_message_is_delivered,
        [] a_broken_configuration_ends_with_8_and_names_every_fault,
    ]
}

fn packets_without_the_key_leave_the_ring_alone() {
    let cluster = Cluster::start(patient());
    let mut clients = cluster.clients(&ClientOptions::default());
    let recorded = record(&cluster, &mut clients);
    let marks: Vec<_> = clients.iter_mut().map(Client::mark).collect();
    let lines_before: Vec<_> = (1..=3)
        .map(|number| cluster.node(number).log().lines().count())
        .collect();
    let start = Instant::now();

    for client in &mut clients {
        client.command("send 2000");
    }
    let outsider = cluster
        .network()
        .outside()
        .enter(|| UdpSocket::bind((Network::outsider(), PORT)));
    let outsider = outsider.expect("bind at the bridge");
    outsider.set_nonblocking(true).expect("set a socket's mode");
    let injector = Injector::new(cluster.network());
    let mut sent = 0;
    for datagram in &recorded {
        for attack in variations(datagram) {
            injector.send(&attack);
            sent += 1;
        }
    }
    for number in 1..=3 {
        sent += send_rubbish(&outsider, number);
    }

    let reports = settle(&mut clients);
    for report in &reports {
        assert_eq!(
            (report.delivered, &report.hash),
            (reports[0].delivered, &reports[0].hash)
        );
    }
    for (client, mark) in clients.iter_mut().zip(marks) {
        let disturbed =
            |event: &&Event| matches!(event, Event::Ring { .. } | Event::Confchg { .. });
        assert!(
            !client.history()[mark..]
                .iter()
                .any(|event| disturbed(&event)),
            "{:#?}",
            &client.history()[mark..]
        );
    }
    let answer = outsider.recv(&mut [0; 2048]).map_err(|error| error.kind());
    assert_eq!(
        answer,
        Err(ErrorKind::WouldBlock),
        "no node answers an outsider"
    );
    let seconds = start.elapsed().as_secs() + 1;
    for (number, before) in (1..).zip(lines_before) {
        let lines = (cluster.node(number).log().lines().count() - before) as u64;
        assert!(
            lines <= LINES_A_SECOND * seconds,
            "node {number} wrote {lines} lines in {seconds} s"
        );
    }
    println!("{sent} packets from {} recorded ones", recorded.len());
}

fn a_recording_of_the_ring_means_nothing_to_a_restarted_node() {
    let mut cluster = Cluster::start(Spec::default());
    let mut clients = cluster.clients(&ClientOptions::default());
    let recorded = record(&cluster, &mut clients);
    let injector = Injector::new(cluster.network());
    let replay = |to: NodeNumber| {
        for datagram in recorded
            .iter()
            .filter(|datagram| *datagram.target.ip() == Network::address(to))
        {
            injector.send(datagram);
        }
    };

    cluster.node_mut(3).kill();
    clients.truncate(2);
    for client in &mut clients {
        client.wait_departure(0, 3);
    }
    // The node is cut off from the others and has no record of earlier sessions. It receives only
    // the recording, and must stay alone.
    cluster.network().cut(&[1, 2], &[3]);
    cluster.start_node(3);
    let mut alone = cluster.client(3, &ClientOptions::default());
    replay(3);
    alone.wait_ring(0, &[3]);
    replay(3);
    assert!(settle(std::slice::from_mut(&mut alone))[0].delivered > 0);
    let rings = alone.history().iter().filter_map(|event| match event {
        Event::Ring { members, .. } => Some(members.clone()),
        _ => None,
    });
    assert!(
        rings.into_iter().all(|members| members == [3].into()),
        "{:#?}",
        alone.history()
    );

    let marks: Vec<_> = clients.iter_mut().map(Client::mark).collect();
    cluster.network().heal();
    replay(3);
    replay(1);
    for (client, mark) in clients.iter_mut().zip(marks) {
        client.wait_ring(mark, &[1, 2, 3]);
    }
}

fn forged_first_packets_from_a_nodes_address_do_not_keep_it_out() {
    let mut usual = Vec::new();
    let mut flooded = Vec::new();
    for _ in 0..3 {
        // A new cluster, because flap damping could delay a node that is lost again and again.
        let mut joins = Joins::new();
        usual.push(joins.join());
        let (took, rate) = joins.join_among_forgeries();
        println!("joins in {took:?} during {rate:.0} packets a second");
        flooded.push(took);
    }
    let limit = median(&usual) * 2 + Duration::from_secs(1);
    assert!(
        median(&flooded) < limit,
        "joins in {flooded:?} among forgeries, and in {usual:?} without them"
    );
}

fn a_node_with_the_wrong_key_stays_alone() {
    let mut cluster = Cluster::new(Spec::default());
    cluster.node(3).set_key(
        &(0..=255)
            .map(|byte: u8| byte.wrapping_mul(91) ^ 7)
            .collect::<Vec<_>>(),
    );
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let options = ClientOptions::default();
    let mut clients: Vec<_> = (1..=3)
        .map(|number| cluster.client(number, &options))
        .collect();
    for (client, nodes) in clients.iter_mut().zip([&[1, 2][..], &[1, 2], &[3]]) {
        client.wait_ring(0, nodes);
        client.command("send 500");
    }
    clients[0].drain();
    clients[2].drain();
    for client in &clients {
        let mixed = |event: &Event| match event {
            Event::Ring { members, .. } => members.contains(&3) && members.len() > 1,
            _ => false,
        };
        assert!(
            !client.history().iter().any(mixed),
            "{:#?}",
            client.history()
        );
    }
}

fn a_second_node_with_the_same_id_is_refused_and_the_ring_stays() {
    // The third machine runs a daemon with the node id 2 and the correct key.
    let mut cluster = Cluster::new(patient());
    for number in 1..=2 {
        cluster.start_node(number);
    }
    let mut clients: Vec<_> = (1..=2)
        .map(|number| cluster.client(number, &ClientOptions::default()))
        .collect();
    for client in &mut clients {
        client.wait_ring(0, &[1, 2]);
        client.wait_members(0, &[1, 2]);
    }
    let marks: Vec<_> = clients.iter_mut().map(Client::mark).collect();
    cluster.node(3).edit_config(|text| {
        let mut text = text
            .split("\n[[nodelist.node]]")
            .next()
            .expect("a first part")
            .to_owned();
        for (id, place) in [(1, 1), (2, 3)] {
            let address = Network::address(place);
            text.push_str(&format!(
                "\n[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"{address}\"\n"
            ));
        }
        text
    });
    cluster.start_node(3);

    let ended = cluster.node_mut(3).wait_end();
    assert!(
        matches!(ended, Ended::Exit(code) if code != 0),
        "the newcomer gives up: {ended:?}"
    );
    assert_order_alike(&mut clients);
    for (client, mark) in clients.iter_mut().zip(marks) {
        let rings = client.history()[mark..]
            .iter()
            .filter(|event| matches!(event, Event::Ring { .. }));
        assert_eq!(rings.count(), 0, "{:#?}", client.history());
    }
    let newcomer = cluster.node(3).log();
    assert!(
        newcomer.contains("another live node uses this node id"),
        "{newcomer}"
    );
    let refused = |number| {
        cluster
            .node(number)
            .log()
            .contains("duplicate node id: another machine")
    };
    assert!(
        eventually(HANG, || (refused(1) || refused(2)).then_some(())).is_some(),
        "a node refuses it"
    );
}

fn a_client_that_stops_reading_is_cut_off_and_others_go_on() {
    let cluster = Cluster::start(patient());
    let options = ClientOptions {
        size: Some(60_000),
        ..ClientOptions::default()
    };
    let mut clients = cluster.clients(&options);
    let mut sleeper = cluster.client(1, &options);
    sleeper.wait_for("its own membership", |event| {
        matches!(event, Event::Confchg { .. }).then_some(())
    });
    let sleeper_pid = sleeper.pid();
    let stopped = SystemTime::now();
    sleeper.process().signal(Signal::STOP);
    for client in &mut clients {
        client.command("send 1000000");
    }
    for client in &mut clients {
        let reason = client.wait_for("departure of the sleeper", |event| match event {
            Event::Confchg { left, .. } => left
                .iter()
                .find(|process| process.1 == sleeper_pid)
                .map(|process| process.2),
            _ => None,
        });
        assert_eq!(reason, 5, "it counts as a process that died");
        client.command("stop");
    }
    assert_order_alike(&mut clients);
    sleeper.process().signal(Signal::CONT);
    assert_eq!(
        sleeper.process().wait(HANG),
        Some(Ended::Exit(3)),
        "it finds its connection closed"
    );
    cluster.node(1).wait_log(&sleeper_pid.to_string());
    if cluster.spec().flavour == Flavour::Ours {
        let pid = format!("(process {sleeper_pid}) was disconnected");
        wait_incident(&cluster, stopped, &["ode 1 (node1)", &pid]);
        wait_metric(&cluster, 1, "corosync_client_cut_offs_total ");
    }
}

fn nothing_of_a_half_sent_message_is_delivered() {
    // Messages of 1 MiB need several requests. At whatever moment the sender is killed, the others
    // must receive only whole messages, and then its departure. Each client checks the contents.
    let cluster = Cluster::start(patient());
    let options = ClientOptions {
        size: Some(1 << 20),
        ..ClientOptions::default()
    };
    let mut clients = cluster.clients(&options);
    for round in 1..=5 {
        let mut victim = cluster.client(1, &options);
        let victim_pid = victim.pid();
        victim.command("send 1000000");
        victim.command(&format!("expect {}", 3 * round));
        victim.wait_reached(0);
        victim.process().signal(Signal::KILL);
        for client in &mut clients {
            client.wait_for("departure of the victim", |event| match event {
                Event::Confchg { left, .. } => left
                    .iter()
                    .any(|process| process.1 == victim_pid)
                    .then_some(()),
                _ => None,
            });
        }
    }
    assert_order_alike(&mut clients);
}

fn a_broken_configuration_ends_with_8_and_names_every_fault() {
    let cluster = Cluster::new(Spec::default());
    let node = cluster.node(1);
    node.edit_config(|text| {
        text.replace(
            "token = 1000",
            "tokn = 1000\nconsensus = \"long\"\njoin = 0",
        )
        .replace("nodeid = 3", "nodeid = 2")
    });
    let text = fs::read_to_string(node.config()).expect("read a configuration");
    for arguments in [&["-t"][..], &["-f"]] {
        let arguments = arguments
            .iter()
            .map(OsStr::new)
            .chain([OsStr::new("-c"), node.config().as_os_str()]);
        let output = cluster.run_on(1, sandbox::program("corosync"), arguments);
        let messages = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(8), "{messages}");
        for fault in ["tokn =", "consensus =", "join =", "nodeid = 2"] {
            let lines: Vec<_> = text.lines().collect();
            let line = 1 + lines
                .iter()
                .rposition(|line| line.starts_with(fault))
                .expect("the fault is there");
            assert!(
                messages.contains(&format!("corosync.toml:{line}:")),
                "no message about line {line}:\n{messages}"
            );
        }
    }
}

/// A long token timeout, so that a busy machine does not break the ring.
fn patient() -> Spec {
    Spec {
        token_ms: Some(5000),
        ..Spec::default()
    }
}

/// Returns copies of a datagram: unchanged, damaged in several ways, and with other addresses.
fn variations(datagram: &Datagram) -> Vec<Datagram> {
    let with = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut changed = datagram.clone();
        change(&mut changed.payload);
        changed
    };
    let len = datagram.payload.len();
    let bit = len * 7919 % (len * 8);
    let reflected = Datagram {
        source: datagram.target,
        target: datagram.source,
        payload: datagram.payload.clone(),
    };
    let from_outsider = Datagram {
        source: SocketAddrV4::new(Network::outsider(), PORT),
        ..datagram.clone()
    };
    [
        datagram.clone(),
        reflected,
        from_outsider,
        with(&|payload| payload[bit / 8] ^= 1 << (bit % 8)),
        with(&|payload| payload.truncate(len / 2)),
        with(&|payload| payload.truncate(len - 1)),
        with(&|payload| payload.insert(len / 3, 0)),
        with(&|payload| payload.clear()),
    ]
    .into_iter()
    .filter(|datagram| datagram.payload.len() <= PAYLOAD_MAX)
    .collect()
}

/// Sends datagrams of every length from 0 to more than a packet, and of the largest UDP length.
/// Returns their number.
fn send_rubbish(outsider: &UdpSocket, to: NodeNumber) -> usize {
    let target = (Network::address(to), PORT);
    let rubbish: Vec<u8> = (0..65_507_u32)
        .map(|index| ((index * index) >> 3).to_le_bytes()[0])
        .collect();
    let lengths = (0..1600).chain([8972, 9000, 30_000, 65_507]);
    // Some datagrams may be lost in the sender's queue. That does not matter here.
    lengths
        .filter(|&len| outsider.send_to(&rubbish[..len], target).is_ok())
        .count()
}

fn assert_order_alike(clients: &mut [Client]) {
    let reports = settle(clients);
    for report in &reports {
        assert_eq!(
            (report.delivered, &report.hash),
            (reports[0].delivered, &reports[0].hash),
            "{reports:#?}"
        );
    }
}

/// The largest UDP payload in one packet.
const PAYLOAD_MAX: usize = 1472;
/// The limit for log lines. It permits more than one line in each second for each kind of foreign
/// packet.
const LINES_A_SECOND: u64 = 10;
