//! The cmap of a whole node: the state of the ring, counters, and keys that request an action.

use ipc::message::{
    ClientStats, ProcessName, ServerStats,
    cmap::{self, Found, Name, track},
};

use super::*;

const A: u64 = 1;
const B: u64 = 2;

/// Nodes in one ring, with clients A and B connected to cmap of node 1. B uses the statistics map.
fn world(nodes: u32) -> Net {
    let mut net = Net::new(nodes);
    net.run_for(Duration::from_secs(2));
    for client in [A, B] {
        net.with(1, |node, now| {
            node.handle(
                now,
                NodeInput::Client(
                    ClientId(client),
                    ClientChange::Joined(Service::Cmap, ClientProcess::ROOT),
                ),
            );
        });
    }
    net.ask_map(B, cmap::Request::SetCurrentMap { map: 1 });
    net.take(1);
    net
}

impl Net {
    /// Submits a request and returns the reply. Events for clients stay among the effects.
    fn ask_map(&mut self, client: u64, request: cmap::Request) -> cmap::Reply {
        self.with(1, |node, now| {
            node.handle(
                now,
                NodeInput::Request(ClientId(client), Request::Cmap(request)),
            );
        });
        let effects = self.effects.get_mut(&1).expect("node 1 exists");
        let place = effects
            .iter()
            .position(|effect| matches!(effect, Effect::Reply { .. }))
            .expect("a reply");
        match effects.remove(place) {
            Effect::Reply {
                reply: Reply::Cmap(reply),
                client: to,
            } if to == ClientId(client) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn get(&mut self, client: u64, key: &str) -> Option<Value> {
        match self.ask_map(
            client,
            cmap::Request::Get {
                key: key.into(),
                room: 16_384,
            },
        ) {
            cmap::Reply::Get(Ok(Found::Value(value))) => Some(value),
            cmap::Reply::Get(Err(CsError::NotExist)) => None,
            other => panic!("{other:?}"),
        }
    }

    fn count(&mut self, key: &str) -> u64 {
        match self.get(B, key) {
            Some(Value::U64(count)) => count,
            other => panic!("{key} is {other:?}"),
        }
    }

    fn set(&mut self, client: u64, key: &str, value: impl Into<Value>) -> CsError {
        match self.ask_map(
            client,
            cmap::Request::Set {
                key: key.into(),
                value: Ok(value.into()),
            },
        ) {
            cmap::Reply::Set(error) => error,
            other => panic!("{other:?}"),
        }
    }

    fn track(&mut self, client: u64, name: &str, track_type: i32) -> Result<u64, CsError> {
        match self.ask_map(
            client,
            cmap::Request::TrackAdd {
                name: name.into(),
                track_type,
                instance: 1,
            },
        ) {
            cmap::Reply::TrackAdd(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// The changes of keys that a client of node 1 was notified of.
    fn told(&mut self, client: u64) -> Vec<(String, cmap::Change)> {
        let event = |effect| match effect {
            Effect::Notify {
                client: to,
                event: Event::Cmap(event),
            } if to == ClientId(client) => Some((event.key.to_string(), event.change)),
            _ => None,
        };
        self.take(1).into_iter().filter_map(event).collect()
    }

    /// The users and groups that node 1 has authorised since the last call.
    fn allowed(&mut self) -> Vec<Access> {
        let access = |effect| {
            if let Effect::Authorise(access) = effect {
                Some(access)
            } else {
                None
            }
        };
        self.take(1).into_iter().filter_map(access).collect()
    }
}

#[test]
fn members_come_and_go_in_the_map() {
    let mut net = world(2);
    assert_eq!(
        net.get(A, "runtime.members.2.status"),
        Some("joined".into())
    );
    assert_eq!(
        net.get(A, "runtime.members.2.ip"),
        Some("r(0) ip(10.0.0.2) ".into())
    );
    net.track(A, "runtime.members.", track::ALL).unwrap();
    net.crash(2);
    net.run_for(Duration::from_secs(3));
    let left = cmap::Change::Modified {
        old: "joined".into(),
        new: "left".into(),
    };
    assert_eq!(net.told(A), [("runtime.members.2.status".to_owned(), left)]);
}

#[test]
fn versions_of_the_configuration_are_exchanged_when_a_ring_forms_and_after_a_reload() {
    let mut net = Net::new(2);
    for (node, version) in [(1, 7_u64), (2, 8)] {
        let key = Key::new("totem.config_version").unwrap();
        net.with(node, |node, now| {
            node.handle(
                now,
                NodeInput::Configure(ConfigureReason::Start, vec![(key, version.into())]),
            );
        });
    }
    net.run_for(Duration::from_secs(2));
    net.with(1, |node, now| {
        node.handle(
            now,
            NodeInput::Client(
                ClientId(A),
                ClientChange::Joined(Service::Cmap, ClientProcess::ROOT),
            ),
        );
    });
    assert_eq!(
        net.get(A, "runtime.members.1.config_version"),
        Some(7u64.into())
    );
    assert_eq!(
        net.get(A, "runtime.members.2.config_version"),
        Some(8u64.into())
    );
    // A reload on node 2, and no new ring.
    let key = Key::new("totem.config_version").unwrap();
    net.with(2, |node, now| {
        node.handle(
            now,
            NodeInput::Configure(ConfigureReason::Reload, vec![(key, 9_u64.into())]),
        );
    });
    net.run_for(Duration::from_secs(1));
    assert_eq!(
        net.get(A, "runtime.members.2.config_version"),
        Some(9u64.into())
    );
}

#[test]
fn a_program_lets_another_user_in_at_once_and_a_reload_keeps_him() {
    let mut net = world(1);
    assert_eq!(net.set(A, "uidgid.gid.189", 1u8), CsError::Ok);
    let access = |uids: &[u32]| Access {
        uids: uids.iter().map(|uid| (*uid, Right::Use)).collect(),
        gids: BTreeMap::from([(189, Right::Use)]),
    };
    assert_eq!(net.allowed(), [access(&[])]);
    let entry = (Key::new("uidgid.config.uid.7").unwrap(), Value::U8(1));
    net.with(1, |node, now| {
        node.handle(
            now,
            NodeInput::Configure(ConfigureReason::Reload, vec![entry]),
        );
    });
    assert_eq!(net.allowed(), [access(&[7])]);
    assert_eq!(net.set(A, "uidgid.config.uid.8", 1u8), CsError::Access);
    net.with(1, |node, now| {
        node.handle(now, NodeInput::Configure(ConfigureReason::Reload, vec![]));
    });
    assert_eq!(net.allowed(), [access(&[])]);
}

#[test]
fn a_right_applies_before_the_program_that_grants_it_gets_its_reply() {
    let mut net = world(1);
    let request = cmap::Request::Set {
        key: "uidgid.uid.7".into(),
        value: Ok(1u8.into()),
    };
    net.with(1, |node, now| {
        node.handle(now, NodeInput::Request(ClientId(A), Request::Cmap(request)));
    });
    let effects = net.take(1);
    assert!(
        matches!(effects[..], [Effect::Authorise(_), Effect::Reply { .. }]),
        "{effects:?}"
    );
}

#[test]
fn the_ring_forms_anew_when_a_program_asks_and_the_key_says_no_again() {
    let mut net = world(2);
    let before = net.count("stats.srp.operational_entered");
    assert_eq!(
        net.set(A, "runtime.force_gather", "maybe"),
        CsError::InvalidParam
    );
    assert_eq!(net.set(A, "runtime.force_gather", "yes"), CsError::Ok);
    net.run_for(Duration::from_secs(2));
    assert_eq!(net.get(A, "runtime.force_gather"), Some("no".into()));
    assert_eq!(net.count("stats.srp.operational_entered"), before + 1);
    assert_eq!(
        net.get(A, "runtime.members.2.join_count"),
        Some(1u32.into()),
        "no member has left"
    );
}

#[test]
fn logging_for_debugging_is_turned_on_and_off() {
    let mut net = world(1);
    for (text, verbosity) in [
        ("on", Verbosity::Debug),
        ("trace", Verbosity::Trace),
        ("off", Verbosity::Normal),
    ] {
        net.set(A, "logging.debug", text);
        let effects = net.take(1);
        assert!(
            matches!(effects[..], [Effect::LogLevel(level)] if level == verbosity),
            "{effects:?}"
        );
    }
    net.set(A, "logging.debug", "loud");
    assert!(net.take(1).is_empty());
}

#[test]
fn figures_are_true() {
    let mut net = world(2);
    assert_eq!(
        net.get(B, "totem.token"),
        None,
        "the other map's keys are not here"
    );
    assert_eq!(
        net.get(B, "stats.knet.node2.link0.connected"),
        Some(1u8.into())
    );
    assert_eq!(
        net.get(B, "stats.knet.node2.link0.up_count"),
        Some(1u32.into())
    );
    assert_eq!(
        net.get(B, "stats.knet.node2.link0.latency_ave"),
        Some(100u32.into()),
        "two hops"
    );
    assert_eq!(net.get(B, "stats.srp.continuous_gather"), Some(0u32.into()));
    for key in [
        "orf_token_tx",
        "orf_token_rx",
        "memb_join_rx",
        "memb_commit_token_tx",
        "mcast_tx",
    ] {
        assert_ne!(net.count(&format!("stats.srp.{key}")), 0, "{key}");
    }
    let sent = net.count("stats.knet.node2.link0.tx_total_bytes");
    let links = net.executive(1).inspect().links();
    let sum = links.links().next().unwrap().traffic.sent().bytes;
    assert!(
        sent <= sum && sum <= links.stats().sent.bytes,
        "{sent} {sum}"
    );
    let frames = net.count("stats.srp.mcast_rx");
    net.with(2, |node, now| {
        node.handle(
            now,
            NodeInput::Client(
                ClientId(5),
                ClientChange::Joined(Service::Cpg, ClientProcess::ROOT),
            ),
        );
    });
    net.with(2, |node, now| {
        node.handle(now, NodeInput::Request(ClientId(5), Request::Cpg(join())));
    });
    net.run_for(Duration::from_secs(1));
    assert_eq!(net.count("stats.srp.mcast_rx"), frames + 1);
}

#[test]
fn each_link_has_all_figures_that_corosync_has() {
    let mut net = world(2);
    let kinds = ["data", "ping", "pong", "pmtu", "total"];
    let of_all = kinds.iter().flat_map(|kind| {
        [
            ("tx", "packets"),
            ("rx", "packets"),
            ("tx", "bytes"),
            ("rx", "bytes"),
        ]
        .map(|(way, what)| format!("{way}_{kind}_{what}"))
    });
    let of_sent = kinds[..4]
        .iter()
        .flat_map(|kind| ["errors", "retries"].map(|what| format!("tx_{kind}_{what}")));
    let others = [
        "enabled",
        "connected",
        "mtu",
        "tx_total_errors",
        "rx_total_retries",
        "latency_min",
        "latency_max",
        "latency_ave",
        "latency_samples",
        "down_count",
        "up_count",
    ];
    let names: Vec<String> = of_all
        .chain(of_sent)
        .chain(others.map(str::to_owned))
        .collect();
    assert_eq!(names.len(), 39);
    for name in names {
        for node in [1, 2] {
            assert!(
                net.get(B, &format!("stats.knet.node{node}.link0.{name}"))
                    .is_some(),
                "{node} {name}"
            );
        }
    }
    assert_ne!(
        net.count("stats.knet.node2.link0.rx_pmtu_packets"),
        0,
        "the other node tests the path"
    );
}

#[test]
fn the_state_says_why_packets_of_a_node_are_dropped_until_it_is_connected() {
    let rejected = |net: &Net| {
        net.executive(1).inspect().state(net.now()).nodes[&2]
            .rejected
            .clone()
            .map(|it| it.text)
    };
    let mut net = world(2);
    assert_eq!(rejected(&net), None);
    for cluster in ["other", "test"] {
        let mut settings = settings(2, 2);
        settings.links.cluster_name = cluster.to_owned();
        net.start(2, settings);
        net.run_for(Duration::from_secs(20));
        let why =
            (cluster == "other").then(|| "the node has a different totem.cluster_name".into());
        assert_eq!(rejected(&net), why);
    }
}

#[test]
fn programs_can_clear_figures_and_cannot_set_them() {
    let mut net = world(2);
    assert_ne!(net.count("stats.srp.mcast_rx"), 0);
    assert_ne!(net.count("stats.knet.node2.link0.rx_data_packets"), 0);
    assert_eq!(net.set(B, "stats.clear.totem", "anything"), CsError::Ok);
    assert_eq!(net.count("stats.srp.mcast_rx"), 0);
    assert_ne!(
        net.count("stats.knet.node2.link0.rx_data_packets"),
        0,
        "only the requested counters"
    );
    assert_eq!(net.set(B, "stats.clear.all", 1u8), CsError::Ok);
    assert_eq!(net.count("stats.knet.node2.link0.rx_data_packets"), 0);
    assert_eq!(
        net.get(B, "stats.knet.node2.link0.connected"),
        Some(1u8.into()),
        "that is no count"
    );
    assert_eq!(
        net.set(B, "stats.clear.everything", 1u8),
        CsError::NotSupported
    );
    assert_eq!(net.set(B, "stats.srp.mcast_rx", 1u64), CsError::Access);
    let delete = cmap::Request::Delete {
        key: Name::from("stats.srp.mcast_rx"),
    };
    assert_eq!(net.ask_map(B, delete), cmap::Reply::Delete(CsError::Access));
    let adjust = cmap::Request::AdjustInt {
        key: Name::from("stats.srp.mcast_rx"),
        step: 1,
    };
    assert_eq!(
        net.ask_map(B, adjust),
        cmap::Reply::AdjustInt(CsError::Access)
    );
}

#[test]
fn tracked_figures_are_told_every_one_and_a_half_seconds() {
    let mut net = world(2);
    assert_eq!(
        net.track(B, "stats.srp.", track::MODIFY | track::PREFIX),
        Err(CsError::NotSupported)
    );
    net.track(B, "stats.srp.orf_token_rx", track::MODIFY)
        .unwrap();
    net.told(B);
    net.run_for(Duration::from_secs(6));
    let told = net.told(B);
    assert_eq!(told.len(), 4);
    for (key, change) in told {
        assert_eq!(key, "stats.srp.orf_token_rx");
        let (Some(Value::U64(old)), Some(Value::U64(new))) =
            (change.old_value(), change.new_value())
        else {
            panic!("{change:?}")
        };
        assert!(old < new, "the old value is the old one");
    }
}

/// Whether a step of an iteration by `B` needs new values from the daemon.
fn wants_host_stats(node: &Executive, now: Instant) -> bool {
    let step = Request::Cmap(cmap::Request::IterNext { handle: 1 });
    let wanted = node
        .inspect()
        .wanted_host_stats(now, Some((ClientId(B), &step)));
    wanted.is_some()
}

/// The statistics of a client.
fn program(client: u64) -> ClientStats {
    ClientStats {
        client: ClientId(client),
        service: Service::Cpg,
        pid: 77,
        name: ProcessName::new(b"prog"),
        requests: 5,
        replies: 4,
        events: 9,
        send_retries: 0,
        invalid_requests: 0,
        overloads: 0,
        is_held: true,
        holds: 2,
        queued_events: 3,
        queued_bytes: 300,
    }
}

#[test]
fn clients_appear_in_the_figures_while_they_are_connected() {
    let mut net = world(1);
    net.run_for(Duration::from_secs(1));
    assert!(wants_host_stats(net.executive(1), net.now()));
    let server = ServerStats {
        clients: vec![program(16)],
        active: 1,
        closed: 8,
    };
    net.with(1, |node, now| {
        node.set_host_stats(now, Duration::from_secs(1_000), server, Default::default());
    });
    assert!(!wants_host_stats(net.executive(1), net.now()));
    assert_eq!(
        net.get(B, "stats.ipcs.service2.77.0x10.procname"),
        Some("prog".into())
    );
    assert_eq!(
        net.get(B, "stats.ipcs.service2.77.0x10.sent"),
        Some(6u32.into())
    );
    assert_eq!(
        net.get(B, "stats.ipcs.service2.77.0x10.queueing"),
        Some(1i32.into())
    );
    assert_eq!(net.count("stats.ipcs.global.closed"), 8);
    net.run_for(Duration::from_secs(1));
    net.with(1, |node, now| {
        node.set_host_stats(
            now,
            Duration::from_secs(1_001),
            ServerStats::default(),
            Default::default(),
        );
    });
    assert_eq!(net.get(B, "stats.ipcs.service2.77.0x10.requests"), None);
    assert_eq!(net.count("stats.ipcs.global.active"), 0);
}

#[test]
fn a_client_that_selects_the_figures_again_and_again_does_not_refresh_them_more_often() {
    let mut net = world(1);
    let server = ServerStats {
        clients: vec![program(B)],
        active: 1,
        closed: 0,
    };
    net.with(1, |node, now| {
        node.set_host_stats(now, Duration::from_secs(1_000), server, Default::default());
    });
    assert_eq!(net.count("stats.ipcs.global.active"), 1);
    let read = Request::Cmap(cmap::Request::Get {
        key: "stats.srp.mcast_rx".into(),
        room: 8,
    });
    for map in [1, 1, 0, 1] {
        assert_eq!(
            net.ask_map(B, cmap::Request::SetCurrentMap { map }),
            cmap::Reply::SetCurrentMap(CsError::Ok)
        );
        let node = net.executive(1);
        assert!(!wants_host_stats(node, net.now()));
        assert!(!fixtures::refreshes_stats(
            node,
            net.now(),
            ClientId(B),
            &read
        ));
    }
}

#[test]
fn a_client_that_tracks_connections_hears_of_short_ones_and_of_none_that_was_there_before() {
    let mut net = world(1);
    let submit = |net: &mut Net, clients: Vec<ClientStats>| {
        net.with(1, |node, now| {
            assert!(wants_host_stats(node, now));
            let server = ServerStats {
                active: clients.len(),
                clients,
                closed: 0,
            };
            node.set_host_stats(now, Duration::from_secs(1_000), server, Default::default());
        });
    };
    submit(&mut net, vec![program(16)]);
    net.track(B, "stats.ipcs.", track::ALL).unwrap();
    assert!(net.told(B).is_empty());

    // Client 17 comes and goes within the same moment. Client 16 has sent requests meanwhile.
    let busy = || ClientStats {
        requests: 99,
        ..program(16)
    };
    net.with(1, |node, now| {
        node.handle(
            now,
            NodeInput::Client(
                ClientId(17),
                ClientChange::Joined(Service::Cpg, ClientProcess::ROOT),
            ),
        );
    });
    submit(&mut net, vec![busy(), program(17)]);
    let told = net.told(B);
    let name = |change| ("stats.ipcs.service2.77.0x11.procname".to_owned(), change);
    assert!(
        told.contains(&name(cmap::Change::Added("prog".into()))),
        "{told:?}"
    );
    assert!(
        told.iter().all(|(key, _)| key.contains(".0x11.")),
        "{told:?}"
    );
    net.with(1, |node, now| {
        node.handle(now, NodeInput::Client(ClientId(17), ClientChange::Gone));
    });
    submit(&mut net, vec![busy()]);
    assert!(
        net.told(B)
            .contains(&name(cmap::Change::Deleted("prog".into())))
    );

    net.run_for(Duration::from_secs(2));
    let requests = cmap::Change::Modified {
        old: 5_u64.into(),
        new: 99_u64.into(),
    };
    assert!(
        net.told(B)
            .contains(&("stats.ipcs.service2.77.0x10.requests".to_owned(), requests))
    );
}

#[test]
fn pauses_are_remembered_with_the_time_of_day() {
    let mut net = world(2);
    net.pause(1, Duration::from_millis(1_800));
    net.run_for(Duration::from_secs(2));
    net.with(1, |node, now| {
        node.set_host_stats(
            now,
            Duration::from_secs(1_000),
            ServerStats::default(),
            Default::default(),
        );
    });
    net.set(B, "stats.clear.knet", 1u8);
    let Some(Value::Float(delay)) = net.get(B, "stats.schedmiss.0.delay") else {
        panic!("no delay")
    };
    assert!((1_000.0..2_000.0).contains(&delay), "{delay}");
    let Some(Value::U64(timestamp)) = net.get(B, "stats.schedmiss.0.timestamp") else {
        panic!("no time")
    };
    assert!((997_000..=1_000_000).contains(&timestamp), "{timestamp}");
    net.set(B, "stats.clear.schedmiss", 1u8);
    assert_eq!(net.get(B, "stats.schedmiss.0.delay"), None);
}
