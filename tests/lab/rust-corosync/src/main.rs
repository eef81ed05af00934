//! Calls what `rust-corosync` has, one call after the other, and prints what comes of each on a
//! line. The test runs it with our daemon and with corosync, on node 2 of 3, and compares the
//! lines.
//!
//! What differs between any two runs is not printed: process numbers and ring sequences.

use std::fmt::Debug;

use rust_corosync::{
    DispatchFlags, NodeId, TrackFlags, cfg,
    cmap::{self, CmapIterStart, Data, TrackType},
    cpg::{self, CpgIterStart, CpgIterType},
    quorum, votequorum,
};

fn main() {
    use_cfg();
    use_cmap();
    use_cpg();
    use_quorum();
    use_votequorum();
}

fn use_cfg() {
    let callbacks = cfg::Callbacks {
        corosync_cfg_shutdown_callback_fn: None,
    };
    let handle = cfg::initialize(&callbacks).expect("cfg::initialize");
    show("cfg local_get", cfg::local_get(&handle).map(u32::from));
    for node in [1, 2, 3, 9] {
        let status = cfg::node_status_get(&handle, node.into(), cfg::NodeStatusVersion::V1);
        let shown = status.map(|status| {
            let links: Vec<_> = status
                .link_status
                .iter()
                .filter(|link| link.enabled)
                .collect();
            let links: Vec<_> = links
                .iter()
                .map(|link| (link.connected, &link.src_ipaddr, &link.dst_ipaddr))
                .collect();
            format!("{} {} {links:?}", status.nodeid, status.reachable)
        });
        show("cfg node_status_get", shown);
    }
    show(
        "cfg track_start",
        cfg::track_start(&handle, cfg::TrackFlags::None),
    );
    show("cfg track_stop", cfg::track_stop(&handle));
    show(
        "cfg reply_to_shutdown",
        cfg::reply_to_shutdown(&handle, cfg::ShutdownReply::Yes),
    );
    show("cfg reopen_log_files", cfg::reopen_log_files(&handle));
    show("cfg reload_cnfig", cfg::reload_cnfig(&handle));
    show(
        "cfg kill_node",
        cfg::kill_node(&handle, 9.into(), "no such node"),
    );
    show("cfg finalize", cfg::finalize(&handle));
}

fn use_cmap() {
    let handle = cmap::initialize(cmap::Map::Icmap).expect("cmap::initialize");
    let get = |key: &str| {
        show(
            &format!("cmap get {key}"),
            cmap::get(&handle, key).map(|data| data.to_string()),
        )
    };
    for key in [
        "totem.cluster_name",
        "nodelist.node.2.nodeid",
        "nodelist.local_node_pos",
        "nosuch.key",
    ] {
        get(key);
    }
    fn on_change(
        _: &cmap::Handle,
        _: &cmap::TrackHandle,
        event: TrackType,
        key: &str,
        new: &Data,
        old: &Data,
        user: u64,
    ) {
        println!(
            "cmap event {event}{key} {} {} {user}",
            readable(new),
            readable(old)
        );
    }
    let callback = cmap::NotifyCallback {
        notify_fn: Some(on_change),
    };
    let types = TrackType::ADD | TrackType::MODIFY | TrackType::DELETE | TrackType::PREFIX;
    let track = cmap::track_add(&handle, "test.", types, &callback, 77);
    let track = track.expect("cmap::track_add");
    let values = [
        ("test.i8", Data::Int8(-8)),
        ("test.u8", Data::UInt8(8)),
        ("test.i16", Data::Int16(-16)),
        ("test.u16", Data::UInt16(16)),
        ("test.i32", Data::Int32(-32)),
        ("test.u32", Data::UInt32(32)),
        ("test.i64", Data::Int64(-64)),
        ("test.u64", Data::UInt64(u64::MAX)),
        ("test.float", Data::Float(0.5)),
        ("test.double", Data::Double(0.25)),
        ("test.string", Data::String("words".into())),
        ("test.binary", Data::Binary(vec![0, 1, 255])),
    ];
    for (key, data) in &values {
        show(&format!("cmap set {key}"), cmap::set(&handle, key, data));
        get(key);
    }
    show("cmap inc", cmap::inc(&handle, "test.u8"));
    show("cmap dec", cmap::dec(&handle, "test.i32"));
    show("cmap inc a string", cmap::inc(&handle, "test.string"));
    show(
        "cmap set a read-only key",
        cmap::set(&handle, "totem.version", &Data::UInt32(3)),
    );
    show(
        "cmap set a bad name",
        cmap::set(&handle, "no spaces", &Data::UInt32(3)),
    );
    show("cmap dispatch", cmap::dispatch(&handle, DispatchFlags::All));
    show("cmap track_delete", cmap::track_delete(&handle, track));
    for prefix in ["test.", "nodelist.", "nosuch."] {
        for entry in CmapIterStart::new(&handle, prefix).expect("CmapIterStart::new") {
            println!("cmap {} {}", entry.key_name(), readable(entry.data()));
        }
    }
    show("cmap finalize", cmap::finalize(&handle));
    let stats = cmap::initialize(cmap::Map::Stats).expect("cmap::initialize");
    let entered = cmap::get(&stats, "stats.srp.operational_entered");
    show(
        "cmap stats",
        entered.map(|data| matches!(data, Data::UInt64(count) if count > 0)),
    );
    show(
        "cmap set a statistic",
        cmap::set(&stats, "stats.srp.mcast_tx", &Data::UInt64(0)),
    );
}

fn use_cpg() {
    fn on_message(
        _: &cpg::Handle,
        group: String,
        node: NodeId,
        pid: u32,
        message: &[u8],
        len: usize,
    ) {
        let own = pid == std::process::id();
        println!(
            "cpg message in {group} from {node}, own process {own}: {len} bytes of {:?}",
            message[0]
        );
    }
    fn on_change(
        _: &cpg::Handle,
        group: &str,
        members: Vec<cpg::Address>,
        left: Vec<cpg::Address>,
        joined: Vec<cpg::Address>,
    ) {
        let plain = |list: Vec<cpg::Address>| {
            let entries = list.into_iter();
            entries
                .map(|one| format!("{} {}", one.nodeid, one.reason))
                .collect::<Vec<_>>()
        };
        println!(
            "cpg change in {group}: {:?} {:?} {:?}",
            plain(members),
            plain(left),
            plain(joined)
        );
    }
    let model = cpg::ModelData::ModelV1(cpg::Model1Data {
        flags: cpg::Model1Flags::None,
        deliver_fn: Some(on_message),
        confchg_fn: Some(on_change),
        totem_confchg_fn: None,
    });
    let handle = cpg::initialize(&model, 99).expect("cpg::initialize");
    show("cpg local_get", cpg::local_get(&handle).map(u32::from));
    show("cpg join", cpg::join(&handle, "group"));
    show("cpg join again", cpg::join(&handle, "group"));
    show("cpg dispatch", cpg::dispatch(&handle, DispatchFlags::One));
    for (guarantee, len) in [
        (cpg::Guarantee::TypeAgreed, 5),
        (cpg::Guarantee::TypeSafe, 70_000),
        (cpg::Guarantee::TypeFifo, 1_000_000),
    ] {
        show(
            "cpg mcast_joined",
            cpg::mcast_joined(&handle, guarantee, &vec![7; len]),
        );
        // A dispatch may come back for something that is not a message, such as a ring change.
        show("cpg dispatch", cpg::dispatch(&handle, DispatchFlags::One));
    }
    let members = cpg::membership_get(&handle, "group");
    show("cpg membership_get", members.map(|members| members.len()));
    show(
        "cpg max_atomic_msgsize_get",
        cpg::max_atomic_msgsize_get(&handle),
    );
    show(
        "cpg flow_control_state_get",
        cpg::flow_control_state_get(&handle),
    );
    for kind in [
        CpgIterType::All,
        CpgIterType::NameOnly,
        CpgIterType::OneGroup,
    ] {
        match CpgIterStart::new(&handle, "group", kind) {
            Ok(iteration) => {
                // Groups and members come in any order.
                let mut lines: Vec<_> = iteration.into_iter().map(describe).collect();
                lines.sort();
                lines
                    .iter()
                    .for_each(|line| println!("cpg iteration: {line}"));
            }
            // Of names only: this version of the crate gives a group, which libcpg does not want
            // then.
            Err(error) => println!("cpg iteration: {error:?}"),
        }
    }
    show("cpg leave", cpg::leave(&handle, "group"));
    show("cpg dispatch", cpg::dispatch(&handle, DispatchFlags::One));
    show("cpg finalize", cpg::finalize(&handle));
}

fn describe(entry: cpg::CpgIter) -> String {
    format!(
        "{} on {}, own process {}",
        entry.group,
        entry.nodeid,
        entry.pid == std::process::id()
    )
}

fn use_quorum() {
    fn on_quorum(_: &quorum::Handle, quorate: bool, ring: quorum::RingId, members: Vec<NodeId>) {
        println!(
            "quorum event: {quorate}, ring of {}, {:?}",
            ring.nodeid,
            numbers(members)
        );
    }
    fn on_nodes(
        _: &quorum::Handle,
        ring: quorum::RingId,
        members: Vec<NodeId>,
        joined: Vec<NodeId>,
        left: Vec<NodeId>,
    ) {
        let lists = (numbers(members), numbers(joined), numbers(left));
        println!("quorum node list: ring of {}, {lists:?}", ring.nodeid);
    }
    let model = quorum::ModelData::ModelV1(quorum::Model1Data {
        flags: quorum::Model1Flags::None,
        quorum_notification_fn: Some(on_quorum),
        nodelist_notification_fn: Some(on_nodes),
    });
    let (handle, kind) = quorum::initialize(&model, 99).expect("quorum::initialize");
    println!("quorum type {}", matches!(kind, quorum::QuorumType::Set));
    show("quorum getquorate", quorum::getquorate(&handle));
    show(
        "quorum trackstart",
        quorum::trackstart(&handle, TrackFlags::Current),
    );
    show(
        "quorum dispatch",
        quorum::dispatch(&handle, DispatchFlags::All),
    );
    show(
        "quorum trackstart",
        quorum::trackstart(&handle, TrackFlags::Changes),
    );
    show(
        "quorum trackstart again",
        quorum::trackstart(&handle, TrackFlags::Changes),
    );
    show("quorum trackstop", quorum::trackstop(&handle));
    show("quorum trackstop again", quorum::trackstop(&handle));
    show("quorum finalize", quorum::finalize(&handle));
}

fn use_votequorum() {
    fn on_quorum(
        _: &votequorum::Handle,
        context: u64,
        quorate: bool,
        mut nodes: Vec<votequorum::Node>,
    ) {
        nodes.sort_by_key(|node| format!("{node:?}"));
        println!("votequorum event: {context} {quorate} {nodes:?}");
    }
    fn on_nodes(
        _: &votequorum::Handle,
        context: u64,
        ring: votequorum::RingId,
        nodes: Vec<NodeId>,
    ) {
        println!(
            "votequorum node list: {context}, ring of {}, {:?}",
            ring.nodeid,
            numbers(nodes)
        );
    }
    fn on_expected(_: &votequorum::Handle, context: u64, expected: u32) {
        println!("votequorum expected votes: {context} {expected}");
    }
    let callbacks = votequorum::Callbacks {
        quorum_notification_fn: Some(on_quorum),
        nodelist_notification_fn: Some(on_nodes),
        expectedvotes_notification_fn: Some(on_expected),
    };
    let handle = votequorum::initialize(&callbacks).expect("votequorum::initialize");
    let info = |node: u32| {
        let info = votequorum::get_info(&handle, node.into());
        let shown = info.map(|info| {
            let votes = (
                info.node_votes,
                info.node_expected_votes,
                info.highest_expected,
                info.quorum,
            );
            let device = (info.qdevice_votes, &info.qdevice_name);
            let flags = info.flags.bits();
            format!(
                "{} {:?} {votes:?} {flags} {device:?}",
                info.node_id, info.node_state
            )
        });
        show(&format!("votequorum get_info {node}"), shown);
    };
    [0, 1, 2, 3, 9].into_iter().for_each(info);
    show(
        "votequorum trackstart",
        votequorum::trackstart(&handle, 55, TrackFlags::Changes),
    );
    show(
        "votequorum trackstart again",
        votequorum::trackstart(&handle, 56, TrackFlags::ChangesOnly),
    );
    show(
        "votequorum dispatch",
        votequorum::dispatch(&handle, DispatchFlags::All),
    );
    show(
        "votequorum set_expected too few",
        votequorum::set_expected(&handle, 2),
    );
    show(
        "votequorum set_expected too many",
        votequorum::set_expected(&handle, 9),
    );
    show(
        "votequorum set_votes of an unknown node",
        votequorum::set_votes(&handle, 9.into(), 1),
    );
    show(
        "votequorum set_votes",
        votequorum::set_votes(&handle, 2.into(), 1),
    );
    show(
        "votequorum set_expected",
        votequorum::set_expected(&handle, 3),
    );

    let ring = votequorum::RingId {
        nodeid: 1.into(),
        seq: 1,
    };
    show(
        "votequorum poll without a device",
        votequorum::qdevice_poll(&handle, "device", true, &ring),
    );
    show(
        "votequorum unregister nothing",
        votequorum::qdevice_unregister(&handle, "device"),
    );
    show(
        "votequorum register",
        votequorum::qdevice_register(&handle, "device"),
    );
    show(
        "votequorum register again",
        votequorum::qdevice_register(&handle, "device"),
    );
    show(
        "votequorum register another",
        votequorum::qdevice_register(&handle, "another"),
    );
    show(
        "votequorum poll of an old ring",
        votequorum::qdevice_poll(&handle, "device", true, &ring),
    );
    show(
        "votequorum master_wins",
        votequorum::qdevice_master_wins(&handle, "device", true),
    );
    show(
        "votequorum master_wins of another",
        votequorum::qdevice_master_wins(&handle, "another", true),
    );
    show(
        "votequorum update",
        votequorum::qdevice_update(&handle, "device", "renamed"),
    );
    // It takes effect when the other nodes have heard of it, too.
    let is_renamed =
        || votequorum::get_info(&handle, 2.into()).is_ok_and(|info| info.qdevice_name == "renamed");
    let _ = (0..100_000).any(|_| is_renamed());
    info(2);
    show(
        "votequorum unregister an old name",
        votequorum::qdevice_unregister(&handle, "device"),
    );
    show(
        "votequorum unregister",
        votequorum::qdevice_unregister(&handle, "renamed"),
    );
    show("votequorum trackstop", votequorum::trackstop(&handle));
    show("votequorum trackstop again", votequorum::trackstop(&handle));
    show("votequorum finalize", votequorum::finalize(&handle));
}

fn show<T: Debug>(call: &str, result: rust_corosync::Result<T>) {
    println!("{call}: {result:?}");
}

/// What is not there has no type.
fn readable(data: &Data) -> String {
    data.to_string()
}

fn numbers(nodes: Vec<NodeId>) -> Vec<u32> {
    nodes.into_iter().map(u32::from).collect()
}
