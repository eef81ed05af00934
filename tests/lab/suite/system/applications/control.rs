//! Real daemons whose clients send as fast as back-pressure permits. Meanwhile a quorum device
//! votes, votes change, and all nodes reload their configuration. None of these requests may be
//! refused. `control.rs` checks the duration in rotations of the token; the times printed here
//! depend on the load of the machine.

use lab::{
    Client, ClientOptions, Cluster, HANG, Info, Report, Spec, Watch, eventually, now_ns,
    qdevice::{self, DeviceSpec},
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg, Libquorum};
    system_tests![
        [DebianCorosync, Libcpg, Libquorum] control_commands_work_while_every_client_floods,
    ]
}

fn control_commands_work_while_every_client_floods() {
    let quorum = qdevice::settings(&DeviceSpec::default());
    // The token timeout is long, so that the load does not break the ring.
    let cluster = Cluster::start(Spec {
        hosts: true,
        quorum,
        token_ms: Some(5000),
        ..Spec::default()
    });
    let mut watches: Vec<Watch> = (1..=3)
        .map(|number| cluster.watch(number, 1, false))
        .collect();
    assert_eq!(watches[0].change("register").0, OK);
    // With short messages, the clients limit the rate. With long ones, the queues are full and
    // back-pressure holds the clients.
    for (size, is_held) in [(200, false), (50_000, true)] {
        let mut clients = flood(&cluster, size, is_held);
        let before = clients[0].report().delivered;
        let one = &mut watches[0];
        // The device changes its vote repeatedly, and votes yes in the end: three nodes and the
        // device.
        for round in 0..30 {
            assert_eq!(
                one.change(if round % 2 == 0 { "no" } else { "yes" }).0,
                OK,
                "poll {round}"
            );
        }
        let polled = now_ns();
        known(&mut watches, polled, "the device's vote", |info| {
            info.total == 4
        });
        let (answer, changed) = watches[1].change("votes 2");
        assert_eq!(answer, OK);
        known(&mut watches, changed, "two votes of node 2", |info| {
            info.total == 5
        });
        let (answer, changed) = watches[1].change("votes 1");
        assert_eq!(answer, OK);
        known(&mut watches, changed, "one vote of node 2", |info| {
            info.total == 4
        });
        let asked = now_ns();
        let output = cluster.run_on(3, "/usr/sbin/corosync-cfgtool", ["-R"]);
        println!(
            "{size} bytes: a reload took {} ms",
            (now_ns() - asked) / 1_000_000
        );
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let during = clients[0].report().delivered - before;
        assert!(during > 100, "no flood: {during} messages");
    }
}

/// Starts a client on each node that has much more to send than the ring carries in this time.
fn flood(cluster: &Cluster, size: usize, is_held: bool) -> Vec<Client> {
    let options = ClientOptions {
        size: Some(size),
        verify: false,
        ..ClientOptions::default()
    };
    let mut clients = cluster.clients(&options);
    clients
        .iter_mut()
        .for_each(|client| client.command("send 1000000000"));
    for client in &mut clients {
        let floods = |report: Report| report.delivered > 100 && (report.try_again > 0 || !is_held);
        let found = eventually(HANG, || floods(client.report()).then_some(()));
        assert!(found.is_some(), "no flood: {:?}", client.report());
    }
    clients
}

/// Waits until the condition holds on every node. Meanwhile the device on node 1 votes, because it
/// loses its vote by silence.
fn known(watches: &mut [Watch], since: u64, what: &str, so: impl Fn(&Info) -> bool) {
    for place in [0, 1, 2] {
        let known = eventually(HANG, || {
            assert_eq!(watches[0].change("yes").0, OK);
            Some(watches[place].info()).filter(&so)
        });
        let info = known.unwrap_or_else(|| panic!("not {what}: {:?}", watches[place].info()));
        println!(
            "node {} has {what} after {} ms",
            info.node,
            info.t_ns.saturating_sub(since) / 1_000_000
        );
    }
}

/// `CS_OK`, the result code for success.
const OK: i32 = 1;
