//! Two nodes with a quorum device: reply codes, its vote, and the loss of the vote if it does not
//! poll.

use ipc::message::cmap::{self, Found, Value};

use super::*;

fn name(name: &str) -> Option<DeviceName> {
    DeviceName::new(name.as_bytes())
}

fn poll(casts: bool, ring: ClientRingId) -> Request {
    Request::QdevicePoll {
        name: name("Q"),
        cast_vote: casts,
        ring,
    }
}

/// Two nodes, each with a client that is its quorum device.
fn with_device() -> (Cluster, Client, Client) {
    let mut cluster = Cluster::of(Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    });
    let devices = [1, 2].map(|node| cluster.connect(node, Service::Votequorum));
    for device in devices {
        assert_eq!(
            cluster.ask(device, Request::QdeviceRegister { name: name("Q") }),
            CsError::Ok
        );
        let ring = cluster.ring(1);
        assert_eq!(cluster.ask(device, poll(true, ring)), CsError::Ok);
    }
    (cluster, devices[0], devices[1])
}

#[test]
fn the_node_that_had_the_device_during_a_pause_of_the_other_is_remembered() {
    let (mut cluster, _, second) = with_device();
    cluster.form(&[2]);
    let ring = cluster.ring(2);
    assert_eq!(cluster.ask(second, poll(true, ring)), CsError::Ok);
    cluster.settle();
    cluster.form(&[1, 2]);
    cluster.settle();
    assert!(
        cluster.nodes[&1]
            .services
            .votes()
            .unwrap()
            .had_quorum_at_merge(2)
    );
    assert!(
        !cluster.nodes[&2]
            .services
            .votes()
            .unwrap()
            .had_quorum_at_merge(1)
    );
}

/// Whether each node is told "not quorate" before the view in which they merge.
fn gaps_in_merge(cluster: &mut Cluster, listeners: [Client; 2]) -> [bool; 2] {
    cluster.form(&[1, 2]);
    cluster.settle();
    listeners.map(|it| cluster.told(it)[0].starts_with("6 0"))
}

fn form_alone(cluster: &mut Cluster, nodes: &[u32]) {
    for &node in nodes {
        cluster.form(&[node]);
        cluster.settle();
    }
}

#[test]
fn in_a_merge_before_the_vote_only_the_lower_node_keeps_quorum() {
    let (mut cluster, ..) = with_device();
    let listeners = [1, 2].map(|node| cluster.listen(node).1);
    form_alone(&mut cluster, &[1, 2]);
    assert_eq!(gaps_in_merge(&mut cluster, listeners), [false, true]);
}

#[test]
fn in_a_merge_a_node_that_was_stalled_loses_quorum() {
    let (mut cluster, ..) = with_device();
    let listeners = [1, 2].map(|node| cluster.listen(node).1);
    form_alone(&mut cluster, &[2]);
    assert_eq!(gaps_in_merge(&mut cluster, listeners), [true, false]);
}

#[test]
fn in_a_merge_the_node_with_the_vote_keeps_quorum() {
    for is_first_sync_aborted in [false, true] {
        let (mut cluster, _, second) = with_device();
        form_alone(&mut cluster, &[1, 2]);
        let ring = cluster.ring(2);
        assert_eq!(cluster.ask(second, poll(true, ring)), CsError::Ok);
        cluster.settle();
        let listeners = [1, 2].map(|node| cluster.listen(node).1);
        if is_first_sync_aborted {
            cluster.form(&[1, 2]);
        }
        assert_eq!(gaps_in_merge(&mut cluster, listeners), [true, false]);
    }
}

#[test]
fn a_device_that_refuses_an_announced_ring_is_told_of_its_quorum_once_more() {
    let (mut cluster, ..) = with_device();
    let [device, bystander] = [1, 1].map(|node| cluster.listen(node).0);
    form_alone(&mut cluster, &[1, 2]);
    cluster.form(&[1, 2]);
    cluster.settle();
    let announced = cluster.told(bystander).pop().unwrap();
    assert!(announced.starts_with("3 1"), "{announced}");
    cluster.told(device);

    let ring = cluster.ring(1);
    for expected in [vec![announced], vec![]] {
        assert_eq!(cluster.ask(device, poll(false, ring)), CsError::Ok);
        cluster.settle();
        assert_eq!(cluster.told(device), expected);
        assert_eq!(cluster.told(bystander), [""; 0]);
    }
}

#[test]
fn a_device_has_its_codes() {
    let (mut cluster, first, second) = with_device();
    let (ring, old) = (cluster.ring(1), ClientRingId { nodeid: 1, seq: 1 });
    let master = |device, allow| Request::QdeviceMasterWins {
        name: name(device),
        allow,
    };
    let update = |old, new| Request::QdeviceUpdate {
        old: name(old),
        new: name(new),
    };
    let unregister = |device| Request::QdeviceUnregister { name: name(device) };
    let cases = [
        (Request::QdeviceRegister { name: name("Q") }, CsError::Ok),
        (Request::QdeviceRegister { name: name("R") }, CsError::Exist),
        (
            Request::QdeviceRegister { name: None },
            CsError::InvalidParam,
        ),
        (
            Request::QdevicePoll {
                name: name("R"),
                cast_vote: true,
                ring: old,
            },
            CsError::MessageError,
        ),
        (
            Request::QdevicePoll {
                name: name("R"),
                cast_vote: true,
                ring,
            },
            CsError::InvalidParam,
        ),
        (poll(true, ring), CsError::Ok),
        (master("R", true), CsError::InvalidParam),
        (master("Q", true), CsError::Ok),
    ];
    for (request, code) in cases {
        assert_eq!(cluster.ask(first, request.clone()), code, "{request:?}");
    }
    let info = cluster.info(second, 1).expect("it is here");
    assert_eq!(
        (info.flags.0, info.qdevice_votes, info.qdevice_name),
        (962, 1, name("Q"))
    );
    assert_eq!((info.total_votes, info.highest_expected), (3, 3));

    for (request, code) in [
        (update("R", "S"), CsError::InvalidParam),
        (update("Q", "S"), CsError::Ok),
        (unregister("Q"), CsError::InvalidParam),
        (unregister("S"), CsError::Ok),
        (unregister("S"), CsError::NotExist),
        (update("Q", "S"), CsError::NotExist),
        (master("Q", true), CsError::NotExist),
        (poll(true, ring), CsError::NotExist),
    ] {
        assert_eq!(cluster.ask(first, request.clone()), code, "{request:?}");
    }
    let other = Request::QdeviceRegister { name: name("R") };
    assert_eq!(
        cluster.ask(first, other),
        CsError::Exist,
        "the other node has another one"
    );

    let mut cluster = Cluster::of(Options {
        tie_breaker: Some(TieBreaker::Lowest),
        ..options(2)
    });
    let client = cluster.connect(1, Service::Votequorum);
    let register = Request::QdeviceRegister { name: name("Q") };
    assert_eq!(cluster.ask(client, register), CsError::Access);
}

#[test]
fn the_map_says_that_a_device_may_register_and_whether_its_vote_alone_is_enough() {
    let mut cluster = Cluster::of(Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    });
    let (map, device) = (
        cluster.connect(1, Service::Cmap),
        cluster.connect(1, Service::Votequorum),
    );
    let value = |cluster: &mut Cluster, name: &str| {
        let key = format!("runtime.votequorum.qdevice_{name}");
        let get = cmap::Request::Get {
            key: key.as_str().into(),
            room: 1,
        };
        match cluster.ask_any(map, AnyRequest::Cmap(get)).remove(0) {
            AnyReply::Cmap(cmap::Reply::Get(Ok(Found::Value(Value::U8(value))))) => Some(value),
            AnyReply::Cmap(cmap::Reply::Get(Err(CsError::NotExist))) => None,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(value(&mut cluster, "can_operate"), Some(1));
    assert_eq!(value(&mut cluster, "master_wins"), None);
    assert_eq!(
        cluster.ask(device, Request::QdeviceRegister { name: name("Q") }),
        CsError::Ok
    );
    assert_eq!(value(&mut cluster, "master_wins"), Some(0));
    let master_wins = Request::QdeviceMasterWins {
        name: name("Q"),
        allow: true,
    };
    assert_eq!(cluster.ask(device, master_wins), CsError::Ok);
    assert_eq!(value(&mut cluster, "master_wins"), Some(1));
}

#[test]
fn a_device_that_changes_its_vote_without_end_has_one_message_on_its_way() {
    let (mut cluster, first, second) = with_device();
    let ring = cluster.ring(1);
    for round in 0..101 {
        let answers = cluster.ask_any(first, AnyRequest::Votequorum(poll(round % 2 == 1, ring)));
        assert_eq!(answers, [AnyReply::Votequorum(Reply::Status(CsError::Ok))]);
    }
    assert_eq!(cluster.nodes[&1].client.len(), 1);
    cluster.settle();
    let flags = cluster.info(second, 1).expect("it is here").flags;
    assert!(
        !flags.contains(InfoFlags::QDEVICE_CAST_VOTE),
        "the last vote counts"
    );
    cluster.ask(first, poll(true, ring));
    let flags = cluster.info(second, 1).expect("it is here").flags;
    assert!(flags.contains(InfoFlags::QDEVICE_CAST_VOTE));
}

#[test]
fn a_new_configuration_waits_for_its_device_and_the_old_view_goes_on_meanwhile() {
    let (mut cluster, first, _) = with_device();
    let (votes, quorum) = cluster.listen(1);
    let old = cluster.ring(1);
    cluster.form(&[1]);
    cluster.settle();
    assert_eq!(cluster.told(votes), ["5 1.8 [1] 9"]);
    assert_eq!(
        cluster.ask(first, poll(true, old)),
        CsError::MessageError,
        "a vote for the old ring"
    );
    assert!(cluster.quorate(1), "for its lease");
    assert!(
        !cluster.nodes[&1].services.barrier.is_complete(),
        "process groups still have both nodes"
    );
    cluster.pass(milliseconds(500));
    let ring = cluster.ring(1);
    assert_eq!(cluster.ask(first, poll(true, ring)), CsError::Ok);
    assert!(
        cluster.quorate(1) && cluster.told(votes).is_empty(),
        "node 2 may still hold its lease"
    );
    assert!(!cluster.nodes[&1].services.barrier.is_complete());
    for _ in 0..2 {
        assert!(
            cluster.quorate(1) && cluster.told(votes).is_empty(),
            "its device may still have to vote, too"
        );
        cluster.pass(milliseconds(6_400));
        assert_eq!(cluster.ask(first, poll(true, ring)), CsError::Ok);
    }
    assert!(cluster.nodes[&1].services.barrier.is_complete());
    assert_eq!(cluster.told(votes), ["3 1 1M 2D 0M 9"]);
    assert_eq!(cluster.told(quorum), ["7 1.8 [1] [] [2]", "6 1 1.8 [1]"]);

    // The device does not poll: quorum ends with the lease, and the wait for the device ends with
    // its timeout.
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.told(votes);
    cluster.form(&[1]);
    cluster.settle();
    cluster.pass(milliseconds(12_900));
    assert_eq!(cluster.told(votes), ["5 1.10 [1] 9"]);
    cluster.pass(milliseconds(101));
    assert_eq!(cluster.told(votes), ["3 0 1M 2D 0M 9"]);
    assert!(!cluster.nodes[&1].services.barrier.is_complete());
    cluster.pass(milliseconds(17_000));
    assert_eq!(cluster.told(votes), ["3 0 1M 2D 0D 9"]);
    assert!(cluster.nodes[&1].services.barrier.is_complete());
    let ring = cluster.ring(1);
    assert_eq!(
        cluster.ask(first, poll(true, ring)),
        CsError::Ok,
        "late, but it counts"
    );
    assert!(cluster.quorate(1));
}

#[test]
fn a_device_that_is_not_heard_of_loses_its_vote() {
    let (mut cluster, first, _) = with_device();
    let ring = cluster.ring(1);
    for _ in 0..4 {
        cluster.pass(milliseconds(5_000));
        assert_eq!(cluster.ask(first, poll(true, ring)), CsError::Ok);
    }
    assert_eq!(
        cluster.info(first, 1).map(|info| info.flags.0 & 0x1c0),
        Ok(0x1c0)
    );
    assert_eq!(
        cluster.info(first, 2).map(|info| info.flags.0 & 0x1c0),
        Ok(0x40),
        "ten seconds"
    );
}

#[test]
fn a_device_sees_what_it_has_set_before_the_ring_delivers_it() {
    let (mut cluster, first, second) = with_device();
    let ring = cluster.ring(1);
    // Only one state is in transit at a time. The second change waits for the first.
    cluster.ask_any(first, AnyRequest::Votequorum(poll(false, ring)));
    let master_wins = Request::QdeviceMasterWins {
        name: name("Q"),
        allow: true,
    };
    cluster.ask_any(first, AnyRequest::Votequorum(master_wins));
    let has_changed = |info: Info| {
        info.flags.contains(InfoFlags::QDEVICE_MASTER_WINS)
            && !info.flags.contains(InfoFlags::QDEVICE_CAST_VOTE)
    };
    assert!(cluster.info(first, 1).is_ok_and(has_changed));
    assert!(
        !cluster.info(second, 1).is_ok_and(has_changed),
        "the other node does not know it yet"
    );
    cluster.settle();
    assert!(cluster.info(second, 1).is_ok_and(has_changed));
}
