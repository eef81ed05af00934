//! Valid configurations and their settings.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::{NodeId, crypto::Protection};
use services::executive::Right;

use super::{FakeHost, NODES, address, good, on, parse};
use crate::{IpcTransport, LogLevel, Subsystem, Timestamp, TypedValue};

#[test]
fn the_shortest_file_comes_to_the_documented_defaults() {
    let config = good("");
    let ring = config.executive.ring;
    assert_eq!(ring.node, NodeId::new(1).expect("not zero"));
    assert_eq!(ring.token_timeout, Duration::from_millis(4000));
    assert_eq!(ring.token_retransmit, Duration::from_millis(952));
    assert_eq!(ring.token_hold, Duration::from_millis(180));
    assert_eq!(ring.join, Duration::from_millis(50));
    assert_eq!(ring.consensus, Duration::from_millis(4800));
    assert_eq!(ring.merge, Duration::from_millis(200));
    assert_eq!(
        (
            ring.window_size,
            ring.max_messages,
            ring.seqno_unchanged_const
        ),
        (512, 256, 1)
    );
    assert_eq!(ring.peers, 1);

    let links = config.executive.links;
    assert!(matches!(links.protection, Protection::Aes256Gcm(_)));
    assert_eq!(links.cluster_name, "");
    assert_eq!(links.netmtu, 9216);
    assert_eq!(links.heartbeat, Duration::from_millis(100));
    assert_eq!(links.peer_timeout, Duration::from_millis(7949));
    assert_eq!(links.peers.len(), 1);
    assert_eq!(links.peers[0].node.get(), 2);
    assert_eq!(
        links.peers[0].addresses.first(),
        Some((address(2), 5405).into())
    );

    assert_eq!(
        config.cluster.local.addresses,
        SocketAddr::new(address(1), 5405).into()
    );
    assert_eq!(config.cluster.local.bound, config.cluster.local.addresses);
    assert_eq!(config.cluster.local.name, "alpha");
    assert_eq!(config.cluster.nodes.len(), 2);
    assert_eq!(config.ipc.transport, IpcTransport::SharedMemory);
    assert_eq!(config.ipc.instance, None);
    assert!(config.ipc.uids.is_empty() && config.ipc.gids.is_empty());
    assert_eq!(config.logging.level, LogLevel::Info);
    assert_eq!(config.logging.timestamp, Timestamp::Hires);
    assert!(config.logging.to_stderr && !config.logging.to_syslog);
    assert_eq!(config.system.state_dir, PathBuf::from("/var/lib/corosync"));
    assert_eq!(config.warnings, vec![]);
}

#[test]
fn the_default_patience_hardly_grows_with_the_cluster() {
    for (count, patience_ms) in [(3, 7_989), (64, 10_441)] {
        let nodes: String = (3..=count)
            .map(|id| format!("[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"192.0.2.{id}\"\n"))
            .collect();
        let timeout = good(&nodes).executive.links.peer_timeout;
        assert_eq!(timeout, Duration::from_millis(patience_ms));
    }
}

#[test]
fn the_token_timeout_grows_with_each_node_above_two() {
    let nodes: String = (3..=5)
        .map(|id| format!("[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"192.0.2.{id}\"\n"))
        .collect();
    let executive = good(&format!("{nodes}[totem]\nfailure_detection = \"fast\"\n")).executive;
    assert_eq!(executive.links.peer_timeout, executive.ring.token_timeout);
    let ring = executive.ring;
    assert_eq!(ring.token_timeout, Duration::from_millis(1000 + 3 * 20));
    assert_eq!(ring.consensus, Duration::from_millis(1272));
    assert_eq!(ring.token_retransmit, Duration::from_millis(252));
    let fixed = good(&format!("{nodes}[totem]\ntoken_coefficient = 0\n"))
        .executive
        .ring;
    assert_eq!(fixed.token_timeout, Duration::from_millis(4000));
}

#[test]
fn timers_derived_from_token_follow_it() {
    let ring = good("[totem]\ntoken = 420\n").executive.ring;
    assert_eq!(ring.token_retransmit, Duration::from_millis(100));
    assert_eq!(ring.token_hold, Duration::from_millis(70));
    assert_eq!(ring.consensus, Duration::from_millis(504));
    let ring = good("[totem]\ntoken = 100\n").executive.ring;
    assert_eq!(ring.token_hold, Duration::from_millis(11));
}

#[test]
fn a_window_smaller_than_the_default_share_bounds_the_share() {
    let ring = good("[totem]\nwindow_size = 50\n").executive.ring;
    assert_eq!((ring.window_size, ring.max_messages), (50, 50));
    assert!(!ring.adapts_to_long_paths);
    assert!(good("[totem]\n").executive.ring.adapts_to_long_paths);
}

#[test]
fn ports_come_from_totem_or_from_link_0() {
    let port = |more| {
        good(more)
            .cluster
            .local
            .addresses
            .first()
            .expect("an address")
            .port()
    };
    assert_eq!(port("[totem]\nmcastport = 6000\n"), 6000);
    assert_eq!(port("[[totem.interface]]\nmcastport = 7000\n"), 7000);
    assert_eq!(
        port("[totem]\nmcastport = 6000\n[[totem.interface]]\nlinknumber = 0\n"),
        6000
    );
    assert_eq!(
        port("[totem]\nmcastport = 6000\n[[totem.interface]]\nmcastport = 7000\n"),
        7000
    );
}

#[test]
fn protection_is_weakened_only_in_as_many_words() {
    let hashed = good("[totem]\ncrypto_cipher = \"none\"\n");
    assert!(matches!(
        hashed.executive.links.protection,
        Protection::HmacSha256(_)
    ));
    assert_eq!(hashed.warnings.len(), 1);
    let clear = good(
        "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true\n",
    );
    assert!(matches!(
        clear.executive.links.protection,
        Protection::Cleartext
    ));
    assert_eq!(
        clear.warnings[0].to_string(),
        "c:12:22: warning: cluster traffic is not authenticated: any machine that can send packets to a node can join it"
    );
    let useless = good("[totem]\ninsecure_cleartext = true\n");
    assert!(matches!(
        useless.executive.links.protection,
        Protection::Aes256Gcm(_)
    ));
    assert!(useless.warnings[0].message.contains("no effect"));
}

#[test]
fn cleartext_needs_no_key_file() {
    let host = FakeHost {
        key: Err(io::ErrorKind::NotFound),
        ..FakeHost::default()
    };
    let text =
        "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true\n";
    assert!(on(&host, &format!("{NODES}{text}")).is_ok());
}

#[test]
fn the_key_is_never_printed() {
    let config = good("");
    let Protection::Aes256Gcm(key) = &config.executive.links.protection else {
        panic!("encrypted by default")
    };
    assert_eq!(*key.0, vec![1; 256]);
    // The links have eight priorities of 1.
    assert!(!format!("{config:?}").contains(&"1, ".repeat(9)));
}

#[test]
fn users_and_groups_are_numbers_or_names() {
    let ipc =
        good("[[uidgid]]\nuid = \"hacluster\"\ngid = \"haclient\"\n[[uidgid]]\nuid = 1000\ngid = \"1001\"\n")
            .ipc;
    assert_eq!(
        ipc.uids,
        BTreeMap::from([(189, Right::Use), (1000, Right::Use)])
    );
    assert_eq!(
        ipc.gids,
        BTreeMap::from([(190, Right::Use), (1001, Right::Use)])
    );
}

#[test]
fn a_section_gives_a_right_and_the_highest_one_counts() {
    let section = |uid: u32, may: &str| format!("[[uidgid]]\nuid = {uid}\nmay = \"{may}\"\n");
    let text = [
        section(7, "read"),
        section(8, "manage"),
        section(9, "manage"),
        section(9, "read"),
    ]
    .concat();
    let config = good(&text);
    let rights = [(7, Right::Read), (8, Right::Manage), (9, Right::Manage)];
    assert_eq!(config.ipc.uids, BTreeMap::from(rights));
    let entries: Vec<_> = config
        .cmap_entries()
        .filter(|(key, _)| key.starts_with("uidgid.config."))
        .collect();
    let text = |text: &str| TypedValue::String(text.to_owned());
    let expected = [text("read"), text("manage"), text("manage")];
    assert!(
        entries.iter().map(|(_, value)| *value).eq(&expected),
        "{entries:?}"
    );
}

#[test]
fn the_other_sections_are_read() {
    let config = good(
        "[logging]\nto_stderr = false\nto_syslog = true\nlevel = \"warn\"\ntimestamp = \"off\"\n\
         [system]\nqb_ipc_type = \"socket\"\nipc_instance = \"second\"\nstate_dir = \"state\"\n",
    );
    assert_eq!(config.logging.level, LogLevel::Warn);
    assert_eq!(config.logging.timestamp, Timestamp::Off);
    assert!(!config.logging.to_stderr && config.logging.to_syslog);
    assert_eq!(config.ipc.transport, IpcTransport::Socket);
    assert_eq!(config.ipc.instance.as_deref(), Some("second"));
    assert_eq!(config.system.state_dir, PathBuf::from("/nonexistent/state"));
    assert_eq!(
        good("[logging]\ndebug = true\n").logging.level,
        LogLevel::Debug
    );
    assert_eq!(
        good("[logging]\ndebug = true\nlevel = \"trace\"\n")
            .logging
            .level,
        LogLevel::Trace
    );
}

#[test]
fn dotted_keys_and_inline_tables_mean_the_same() {
    let text = "totem.token = 420\nnodelist.node = [{ nodeid = 1, ring0_addr = \"alpha\" }]\n";
    let config = parse(text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(
        config.executive.ring.token_timeout,
        Duration::from_millis(420)
    );
    assert_eq!(config.executive.ring.peers, 0);
    assert_eq!(config.cluster.local.name, "alpha");
}

#[test]
fn host_names_are_resolved_and_the_preferred_version_is_taken() {
    let text = "[[nodelist.node]]\nnodeid = 1\nring0_addr = \"alpha\"\n\
                [[nodelist.node]]\nnodeid = 3\nring0_addr = \"both\"\n[totem]\nip_version = \"ipv4-6\"\n";
    let config = parse(text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(
        config.executive.links.peers[0].addresses.first(),
        Some((address(3), 5405).into())
    );
}

/// The node that a machine with these addresses and this host name identifies as its own.
fn local(addresses: &[u8], name: &'static str, more: &str) -> Option<u32> {
    let addresses = addresses.iter().map(|last| address(*last)).collect();
    let host = FakeHost {
        addresses,
        name,
        ..FakeHost::default()
    };
    on(&host, &format!("{NODES}{more}"))
        .ok()
        .map(|config| config.cluster.local.node.get())
}

#[test]
fn a_node_finds_itself_by_number_address_or_name() {
    assert_eq!(
        local(&[2], "alpha", ""),
        Some(2),
        "the only local address decides, whatever the name"
    );
    assert_eq!(
        local(&[1, 2], "beta", ""),
        Some(2),
        "of several local addresses the name picks one"
    );
    assert_eq!(
        local(&[], "BETA", ""),
        Some(2),
        "without a local address the name decides"
    );
    assert_eq!(
        local(&[], "beta.example.org", ""),
        Some(2),
        "short names count"
    );
    assert_eq!(
        local(&[1], "alpha", "[system]\nlocal_nodeid = 2\n"),
        Some(2),
        "the file has the last word"
    );
    assert_eq!(local(&[1, 2], "gamma", ""), None, "no guess among several");
    assert_eq!(local(&[], "gamma", ""), None, "no guess without a hint");
    let third = "[[nodelist.node]]\nnodeid = 3\nname = \"gamma\"\nring0_addr = \"192.0.2.3\"\n";
    assert_eq!(
        local(&[1, 2], "gamma", third),
        None,
        "the name never picks a node whose address is elsewhere"
    );
    assert_eq!(
        local(&[], "", ""),
        None,
        "a machine without a name matches no node"
    );
}

/// A directory with a key and the configuration of one node on the loopback interface.
fn directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let text = "[totem]\nkeyfile = \"authkey\"\n[[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n";
    fs::write(directory.path().join("corosync.toml"), text).expect("the directory is ours");
    let key = directory.path().join("authkey");
    fs::write(&key, [9; 128]).expect("the directory is ours");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o400)).expect("the file is ours");
    directory
}

#[test]
fn a_file_on_disk_is_loaded_with_its_key_and_its_uidgid_directory() {
    let directory = directory();
    let more = directory.path().join("uidgid.d");
    fs::create_dir(&more).expect("the directory is ours");
    fs::write(more.join("a.toml"), "[[uidgid]]\nuid = 1000\n").expect("the directory is ours");
    fs::write(more.join("old"), "uidgid {\n uid: 1001\n}\n").expect("the directory is ours");
    fs::write(more.join("old~"), "uidgid {\n uid: 1002\n}\n").expect("the directory is ours");
    fs::create_dir(more.join("saved")).expect("the directory is ours");
    std::os::unix::fs::symlink("nowhere", more.join("gone")).expect("the directory is ours");
    let config =
        crate::load(&directory.path().join("corosync.toml")).unwrap_or_else(|p| panic!("{p}"));
    assert!(config.ipc.uids.contains_key(&1000));
    assert!(
        config.ipc.uids.contains_key(&1001),
        "a file in the syntax of corosync.conf is read as well"
    );
    let warnings: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    for name in ["gone", "old~", "saved"] {
        let said = format!("uidgid.d/{name}:1:1: warning: not read");
        assert!(
            warnings.iter().any(|warning| warning.contains(&said)),
            "{warnings:?}"
        );
    }

    fs::write(
        more.join("b.toml"),
        "[totem]\ntoken = 1\n[[uidgid]]\nuid = \"\"\n",
    )
    .expect("the directory is ours");
    let problems = crate::load(&directory.path().join("corosync.toml"))
        .expect_err("b.toml is wrong")
        .to_string();
    assert!(
        problems.contains("uidgid.d/b.toml:1:2: unknown section `totem`"),
        "{problems}"
    );
    assert!(
        problems.contains("uidgid.d/b.toml:4:7: uid must not be empty"),
        "{problems}"
    );
}

#[test]
fn a_file_that_all_users_may_write_is_warned_about() {
    let directory = directory();
    let (file, more) = (
        directory.path().join("corosync.toml"),
        directory.path().join("uidgid.d"),
    );
    fs::create_dir(&more).expect("the directory is ours");
    fs::write(more.join("a.toml"), "[[uidgid]]\nuid = 1000\n").expect("the directory is ours");
    for path in [&file, &more.join("a.toml")] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o666)).expect("the file is ours");
    }
    let config = crate::load(&file).unwrap_or_else(|problems| panic!("{problems}"));
    let warnings: Vec<_> = config
        .warnings
        .iter()
        .filter(|warning| warning.message == crate::parser::file::EXPOSED)
        .collect();
    assert_eq!(warnings.len(), 2, "{:?}", config.warnings);
}

#[test]
fn a_file_that_only_switches_standard_error_off_has_a_log() {
    let to_syslog = |more: &str| good(&format!("[logging]\n{more}")).logging.to_syslog;
    assert!(to_syslog("to_stderr = false\n"));
    assert!(!to_syslog("") && !to_syslog("to_stderr = false\nto_syslog = false\n"));
}

#[test]
fn a_file_that_cannot_be_read_is_a_problem_with_a_location() {
    let directory = directory();
    let path = directory.path().join("corosync.toml");
    let first_line = |path: &std::path::Path| {
        let problems = crate::load(path).expect_err("it cannot be used");
        let line = problems
            .to_string()
            .lines()
            .next()
            .map(str::to_owned)
            .unwrap_or_default();
        line.replace(&*path.to_string_lossy(), "F")
    };
    fs::write(&path, vec![b'#'; (1 << 18) + 1]).expect("the directory is ours");
    assert_eq!(
        first_line(&path),
        "F:1:1: cannot read the configuration: it has more than 262144 bytes"
    );
    fs::write(&path, b"# \xff").expect("the directory is ours");
    assert_eq!(
        first_line(&path),
        "F:1:1: cannot read the configuration: it is not UTF-8 text: byte 3 is wrong"
    );
    assert_eq!(
        first_line(directory.path()),
        "F:1:1: cannot read the configuration: it is not a regular file"
    );
    let missing = directory.path().join("none");
    let line = first_line(&missing);
    assert!(line.starts_with("F:1:1: cannot read the configuration: No such file"));
    assert!(line.contains("`corosyncctl init`") && line.contains("`corosync-rs join`"));
}

#[test]
fn logging_has_locations_with_levels_and_parts_with_levels() {
    let logging = good(
        "[logging]\nto_logfile = true\nlogfile = \"log/x.log\"\nlogfile_priority = \"warning\"\nsyslog_priority = \"crit\"\n\
         syslog_facility = \"local3\"\nfileline = true\n\
         [[logging.logger_subsys]]\nsubsys = \"TOTEM\"\ndebug = true\n\
         [[logging.logger_subsys]]\nsubsys = \"cpg\"\nlevel = \"trace\"\n\
         [[logging.logger_subsys]]\nsubsys = \"QUORUM\"\ndebug = false\n\
         [[logging.logger_subsys]]\nsubsys = \"CMAP\"\n",
    )
    .logging;
    assert_eq!(
        logging.logfile,
        Some(PathBuf::from("/nonexistent/log/x.log"))
    );
    assert_eq!(
        (logging.logfile_level, logging.syslog_level),
        (LogLevel::Warn, LogLevel::Error)
    );
    assert_eq!((logging.syslog_facility, logging.fileline), (19, true));
    let levels: Vec<_> = logging.subsystems.into_iter().collect();
    assert_eq!(
        levels,
        [
            (Subsystem::Totem, LogLevel::Debug),
            (Subsystem::Cpg, LogLevel::Trace),
            (Subsystem::Quorum, LogLevel::Info)
        ]
    );
    let plain = good("").logging;
    assert_eq!(
        (plain.logfile, plain.syslog_facility, plain.fileline),
        (None, 3, false)
    );
    assert_eq!(
        (plain.logfile_level, plain.syslog_level),
        (LogLevel::Info, LogLevel::Info)
    );
}

#[test]
fn a_host_name_with_both_kinds_of_addresses_means_what_it_means_to_corosync() {
    let v6 = IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 3]);
    for (transport, expected) in [("udp", address(3)), ("udpu", v6)] {
        let host = FakeHost {
            addresses: vec![address(3), v6],
            ..FakeHost::default()
        };
        let text = format!(
            "totem {{\n version: 2\n transport: {transport}\n}}\nnodelist {{\n node {{\n  ring0_addr: both\n }}\n}}\n"
        );
        let config = crate::parse_on(&host, &text, "corosync.conf", Path::new("/nowhere"));
        let local = config
            .unwrap_or_else(|problems| panic!("{problems}"))
            .cluster
            .local;
        let found: Vec<IpAddr> = local
            .addresses
            .iter()
            .map(|(_, address)| address.ip())
            .collect();
        assert_eq!(found, [expected], "{transport}");
        assert_eq!(
            local.node.get(),
            0xC000_0203,
            "the number comes from the IPv4 address"
        );
    }
}

#[test]
fn a_comment_in_latin_1_and_its_white_space_are_read() {
    let directory = directory();
    let path = directory.path().join("corosync.conf");
    let mut text =
        b"# gr\xFC\xDFe\ntotem {\n\xA0version: 2\n\xA0cluster_name:\xA0c1\n secauth: off\n}\n"
            .to_vec();
    text.extend(b"nodelist {\n node {\n  nodeid: 1\n  ring0_addr: 127.0.0.1\n }\n}\n");
    fs::write(&path, text).expect("the directory is ours");
    let config = crate::load(&path).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(config.executive.links.cluster_name, "c1");
}
