//! Configurations with errors, and the exact messages. Several are errors that earlier cluster
//! daemons silently accepted.

use std::{io, path::Path, time::Duration};

use super::{FakeHost, NODES, address, good, lines, on, parse, problems, warnings};
use crate::{LogLevel, parse_on};

#[test]
fn everything_is_reported_at_once_sorted_by_location() {
    let found = problems(
        "[totem]\ntokn = 5\nconsensus = 40\njoin = 50\n[quorum]\nprovider = \"x\"\n[logging]\nto_stderr = \"yes\"\n",
    );
    assert_eq!(
        found,
        [
            "c:10:1: unknown key `tokn`; did you mean `token`?",
            "c:11:13: note: consensus is raised to 4800 ms: 1.2 * token (4000 ms by default)",
            "c:14:12: provider is \"x\", but must be \"corosync_votequorum\"",
            "c:16:13: to_stderr must be true or false, not the string \"yes\"",
        ]
    );
}

#[test]
fn an_empty_user_is_not_root() {
    assert_eq!(
        problems("[[uidgid]]\nuid = \"\"\n"),
        ["c:10:7: uid must not be empty"]
    );
    assert_eq!(
        problems("[[uidgid]]\ngid = \"\"\n"),
        ["c:10:7: gid must not be empty"]
    );
    assert_eq!(
        warnings("[[uidgid]]\n"),
        ["c:9:1: warning: [[uidgid]] has no effect without `uid` or `gid`"]
    );
    assert_eq!(
        problems("[[uidgid]]\nuid = \"nobody7\"\n"),
        ["c:10:7: there is no user \"nobody7\" on this machine"]
    );
    assert_eq!(
        problems("[[uidgid]]\nuid = 4294967295\n"),
        ["c:10:7: uid is 4294967295, but must be between 0 and 4294967294"]
    );
    assert_eq!(
        problems("[[uidgid]]\nuid = -1\n"),
        ["c:10:7: uid is -1, but must be between 0 and 4294967294"]
    );
    assert_eq!(
        problems("[[uidgid]]\nuid = \"99999999999\"\n"),
        ["c:10:7: uid is 99999999999, but must be between 0 and 4294967294"]
    );
    assert_eq!(
        problems("[[uidgid]]\nuid = \"12x\"\n"),
        ["c:10:7: there is no user \"12x\" on this machine"]
    );
}

#[test]
fn numbers_out_of_range_are_refused_not_wrapped() {
    for (given, said) in [
        ("-1", "-1"),
        ("0", "0"),
        ("4294967295", "4294967295"),
        ("4294968296", "4294968296"),
        ("18446744073709551615", "18446744073709551615"),
        ("0xffffffffffffffffffffffffffffffffffff", "too large"),
    ] {
        let found = problems(&format!("[totem]\ntoken = {given}\n"));
        assert_eq!(
            found,
            [format!(
                "c:10:9: token is {said}, but must be between 30 and 600000 ms"
            )]
        );
    }
    assert_eq!(
        problems("[totem]\nversion = 1\n"),
        ["c:10:11: version is 1, but must be 2"]
    );
    assert_eq!(
        problems("[totem]\nnetmtu = 65536\n"),
        ["c:10:10: netmtu is 65536, but must be between 576 and 65535 bytes"]
    );
    assert_eq!(
        problems("[totem]\ntoken = 1000.0\n"),
        ["c:10:9: token must be a whole number of milliseconds, not a floating-point number"]
    );
    assert_eq!(
        problems("[totem]\ntoken = \"1000\"\n"),
        ["c:10:9: token must be a whole number of milliseconds, not the string \"1000\""]
    );
}

/// The messages about a list of one node with this number.
fn node(id: &str) -> Vec<String> {
    lines(parse(&format!(
        "[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"192.0.2.1\"\n"
    )))
}

#[test]
fn a_node_number_is_neither_zero_nor_cut_to_size() {
    assert_eq!(
        node("0"),
        ["c:2:10: nodeid is 0, but must be between 1 and 4294967295"]
    );
    assert_eq!(
        node("-1"),
        ["c:2:10: nodeid is -1, but must be between 1 and 4294967295"]
    );
    assert_eq!(
        node("4294967296"),
        ["c:2:10: nodeid is 4294967296, but must be between 1 and 4294967295"]
    );
    let large = parse("[[nodelist.node]]\nnodeid = 65537\nring0_addr = \"192.0.2.1\"\n")
        .expect("a legal number");
    assert_eq!(large.executive.ring.node.get(), 65537);
    assert_eq!(
        lines(parse("[[nodelist.node]]\nnodeid = 1\n")),
        ["c:1:1: [[nodelist.node]] has no `ring0_addr`"]
    );
}

#[test]
fn nodes_share_nothing() {
    let third = "[[nodelist.node]]\nnodeid = 2\nname = \"alpha\"\nring0_addr = \"192.0.2.2\"\n";
    assert_eq!(
        problems(third),
        [
            "c:10:10: nodeid 2 is already used by node \"beta\" on line 6",
            "c:11:8: name \"alpha\" is already used by node \"alpha\" on line 3",
            "c:12:14: ring0_addr 192.0.2.2 is already used by node \"beta\" on line 8",
        ]
    );
    let by_name = "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"beta\"\n";
    assert_eq!(
        problems(by_name),
        ["c:11:14: ring0_addr 192.0.2.2 (\"beta\") is already used by node \"beta\" on line 8"]
    );
}

#[test]
fn a_key_of_an_inner_section_never_counts_for_the_outer_one() {
    let text = "[[nodelist.node]]\nnodeid = 1\nring0_addr = \"192.0.2.1\"\n[nodelist.node.inner]\nnodeid = 7\n";
    assert_eq!(lines(parse(text)), ["c:4:16: unknown section `inner`"]);
    assert_eq!(
        problems("[[totem.interface]]\ntoken = 50\n"),
        ["c:10:1: unknown key `token`; it belongs to [totem]"]
    );
    assert_eq!(
        problems("[totem]\nring0_addr = 7\n"),
        ["c:10:1: unknown key `ring0_addr`; it belongs to [[nodelist.node]]"]
    );
    assert_eq!(
        good("[totem]\nnodeid = 7\n").cluster.local.node.get(),
        1,
        "an old name of corosync, without effect"
    );
}

#[test]
fn every_line_of_broken_syntax_is_reported() {
    assert_eq!(
        problems("}\n[totem]\ntoken = = 5\nmerge = 0\njoin 50\nhold = =\n"),
        [
            "c:9:1: this is the syntax of corosync.conf; corosync.toml uses `[section]` and `key = value`",
            "c:11:9: extra `=`, expected nothing",
            "c:12:9: merge is 0, but must be between 30 and 600000 ms",
            "c:13:6: key with no value, expected `=`",
            "c:14:8: extra `=`, expected nothing",
        ]
    );
}

#[test]
fn what_may_stand_in_a_broken_line_is_not_missed() {
    // There must be no message about a missing node or number, which would be a consequence of the
    // syntax error.
    assert_eq!(
        lines(parse("[totem]\njoin 50\n")),
        ["c:2:6: key with no value, expected `=`"]
    );
    assert_eq!(
        lines(parse("[[nodelist.node]]\nnodeid = = 1\n")),
        ["c:2:10: extra `=`, expected nothing"]
    );
}

#[test]
fn the_older_syntax_is_recognised() {
    let text = "totem {\n    version: 2\n    token: 1000\n}\n";
    let found = lines(parse_on(
        &FakeHost::default(),
        text,
        "c.toml",
        Path::new("/nonexistent"),
    ));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].starts_with("c.toml:1:1: this file has the syntax of corosync.conf"),
        "{found:?}"
    );
}

#[test]
fn a_node_with_one_bracket_too_few_is_told_so_once() {
    let node = |number: u32| {
        format!("[nodelist.node]\nnodeid = {number}\nring0_addr = \"192.0.2.{number}\"\n")
    };
    let found = lines(parse(
        &(node(1) + &node(2) + "[totem]\njoin = 1\njoin = 2\n"),
    ));
    let several = "this section can occur more than once: write each header as `[[nodelist.node]]`, with two \
                   brackets";
    assert_eq!(
        found,
        [
            format!("c:4:11: {several}"),
            "c:9:1: `join` is already defined above".to_owned()
        ]
    );
}

#[test]
fn a_key_twice_is_refused() {
    assert_eq!(
        problems("[totem]\ntoken = 1000\ntoken = 2000\n"),
        ["c:11:1: `token` is already defined above"]
    );
    assert_eq!(
        problems("[totem]\n[system]\n[totem]\n"),
        ["c:11:2: `totem` is already defined above"]
    );
}

#[test]
fn sections_have_their_shape() {
    assert_eq!(
        problems("[totem.interface]\nlinknumber = 0\n"),
        ["c:9:8: `interface` is a section: write [[totem.interface]] for each one"]
    );
    assert_eq!(
        problems("[[logging]]\n"),
        ["c:9:3: `logging` is a section: write [logging] once"]
    );
    assert_eq!(
        lines(parse("totem = 3\n"))[1],
        "c:1:1: there are no nodes: add a [[nodelist.node]] section for each node"
    );
}

#[test]
fn what_corosync_has_and_this_daemon_has_not_is_never_ignored_in_silence() {
    let notes = |more: &str| -> Vec<String> {
        good(more)
            .warnings
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    assert_eq!(
        notes(
            "[totem]\nsend_join = 80\ntransport = \"knet\"\n[logging]\nfunction_name = true\n[nozzle]\nname = 3\n\
             [resources]\nwatchdog_device = \"/dev/watchdog\"\n"
        ),
        [
            "c:10:1: note: `totem.send_join` has no effect here: joins are sent without a delay",
            "c:11:1: note: `totem.transport` has no effect here: the only transport is unicast UDP",
            "c:13:1: note: `logging.function_name` has no effect here: log lines contain the module name",
            "c:14:2: warning: [nozzle] has no effect here: nozzle network devices are not supported",
            "c:16:2: warning: [resources] has no effect here: watchdog devices and load monitoring are not \
             supported; systemd can monitor the daemon (WatchdogSec= in the unit file)",
        ]
    );
}

#[test]
fn an_error_is_not_crowded_out_by_notes() {
    let links: String = (1..=150)
        .map(|_| "[[totem.interface]]\nttl = 1\n")
        .collect();
    let found = problems(&format!("{links}[totem]\njoin = 0\n"));
    assert!(
        found.iter().any(|line| line.contains("join is 0")),
        "{found:?}"
    );
}

#[test]
fn of_two_sections_for_a_link_the_second_one_counts() {
    let text = "[[totem.interface]]\nmcastport = 5500\n[[totem.interface]]\nlinknumber = 0\nmcastport = 5501\n";
    assert_eq!(
        warnings(text),
        ["c:12:14: warning: link 0 already has a section on line 9: this one takes precedence"]
    );
    assert_eq!(
        good(text)
            .cluster
            .local
            .addresses
            .first()
            .expect("an address")
            .port(),
        5501
    );
}

#[test]
fn timers_that_contradict_each_other_are_corrected_and_name_both_locations() {
    assert_eq!(
        problems("[totem]\ntoken = 30\n"),
        ["c:10:9: join is 50 ms by default, but must be less than consensus (36 ms: 1.2 * token)"]
    );
    assert_eq!(
        warnings("[totem]\nconsensus = 1100\ntoken = 1000\n"),
        ["c:10:13: note: consensus is raised to 1200 ms: 1.2 * token (1000 ms, line 11)"]
    );
    assert_eq!(
        warnings("[totem]\nhold = 999\n"),
        [
            "c:10:8: note: hold is 999 ms, but must be less than token_retransmit (952 ms: computed from token): using 180 ms"
        ]
    );
    assert_eq!(
        warnings("[totem]\ntoken_retransmit = 4000\n"),
        [
            "c:10:20: note: token_retransmit is 4000 ms, but must be less than token (4000 ms by default): using 952 ms"
        ]
    );
    assert_eq!(
        problems("[totem]\nheartbeat = 100\npeer_timeout = 299\n"),
        [
            "c:11:16: peer_timeout is 299 ms, but must not be less than 3 * heartbeat (100 ms, line 10)"
        ]
    );
    assert_eq!(
        warnings("[totem]\nmax_messages = 60\nwindow_size = 50\n"),
        [
            "c:10:16: note: max_messages is 60 frames, but is limited to window_size (50 frames, line 11)"
        ]
    );
}

#[test]
fn consensus_that_fits_token_alone_is_raised() {
    // The most common pair of values there is, on three nodes.
    let three = "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"192.0.2.3\"\n[totem]\ntoken = 3000\nconsensus = 3600\n";
    let config = good(three);
    assert_eq!(
        config.executive.ring.consensus,
        Duration::from_millis(3_624)
    );
    let notes: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    assert!(
        notes[0].contains("note: consensus is raised to 3624 ms: 1.2 * token (3020 ms"),
        "{notes:?}"
    );
}

#[test]
fn a_value_that_is_wrong_already_breaks_no_further_rule() {
    assert_eq!(problems("[totem]\ntoken = -5\nconsensus = 100\n").len(), 1);
    assert_eq!(
        problems("[totem]\ntoken_coefficient = \"x\"\nconsensus = 100\n").len(),
        2
    );
}

#[test]
fn weak_protection_needs_the_right_words() {
    let both = "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\n";
    assert!(
        problems(both)[0].ends_with("set insecure_cleartext in the section totem on all nodes")
    );
    assert_eq!(
        warnings("[totem]\ncrypto_hash = \"none\"\n"),
        ["c:10:15: note: crypto_hash \"none\" has no effect: crypto_cipher always authenticates"]
    );
    assert_eq!(
        problems("[totem]\ncrypto_cipher = \"des\"\n"),
        [
            "c:10:17: crypto_cipher is \"des\", but must be \"aes256\" or \"aes192\" or \"aes128\" or \"none\" or \
             \"aes-256-cbc\" or \"aes-192-cbc\" or \"aes-128-cbc\" or \"aes-256-ctr\" or \"aes-192-ctr\" or \
             \"aes-128-ctr\" or \"aes256-ctr\" or \"aes192-ctr\" or \"aes128-ctr\""
        ]
    );
}

#[test]
fn a_key_file_that_cannot_be_used_is_a_problem_beside_the_others() {
    let host = FakeHost {
        key: Err(io::ErrorKind::NotFound),
        ..FakeHost::default()
    };
    let found = lines(on(
        &host,
        &format!("{NODES}[totem]\nkeyfile = \"/k\"\njoin = 0\n"),
    ));
    assert!(
        found[0].starts_with("c:10:11: the key file \"/k\" cannot be used: "),
        "{found:?}"
    );
    assert!(
        found[0].ends_with("run `corosync-keygen -k /k` on one node only"),
        "{found:?}"
    );
    assert!(found[1].starts_with("c:11:8: join is 0"), "{found:?}");
}

#[test]
fn a_missing_name_server_or_address_may_pass_and_nothing_else() {
    let may_pass = |text: &str| parse(text).expect_err("a fault").may_pass();
    let unknown = format!("{NODES}[[nodelist.node]]\nnodeid = 3\nring0_addr = \"gamma\"\n");
    assert!(may_pass(&unknown));
    assert!(!may_pass(&format!("{unknown}[totem]\ntoken = 1\n")));
    assert!(!may_pass(&format!("{NODES}[totem]\ntoken = 1\n")));

    // No node of the list has this machine's name, so only an address tells which one it is.
    let found = |addresses| {
        let host = FakeHost {
            addresses,
            name: "gamma",
            ..FakeHost::default()
        };
        on(&host, NODES).map(|config| config.cluster.local.node.get())
    };
    assert!(found(vec![]).expect_err("no address yet").may_pass());
    assert_eq!(found(vec![address(2)]), Ok(2));
    assert!(
        !found(vec![address(1), address(2)])
            .expect_err("of two nodes")
            .may_pass()
    );
}

#[test]
fn addresses_are_those_of_one_machine_each_and_of_one_kind() {
    let with = |address: &str| {
        problems(&format!(
            "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"{address}\"\n"
        ))
    };
    for address in ["0.0.0.0", "::", "224.0.0.1", "ff02::1", "255.255.255.255"] {
        assert_eq!(
            with(address),
            [format!(
                "c:11:14: ring0_addr \"{address}\" is not a unicast address"
            )]
        );
    }
    assert_eq!(
        with("gamma"),
        ["c:11:14: ring0_addr \"gamma\" cannot be resolved: no such host"]
    );
    assert_eq!(with(""), ["c:11:14: ring0_addr must not be empty"]);
    assert_eq!(
        with("2001:db8::3"),
        [
            "c:11:14: the address \"2001:db8::3\" is an IPv6 address, but that of node \"alpha\" on link 0 is an IPv4 \
             address (line 4)"
        ]
    );
    assert_eq!(
        problems(
            "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"beta\"\n[totem]\nip_version = \"ipv6\"\n"
        ),
        ["c:11:14: ring0_addr \"beta\" has no address that ip_version allows"]
    );
}

#[test]
fn this_node_has_to_be_in_the_list() {
    let nowhere = FakeHost {
        addresses: vec![],
        name: "gamma",
        ..FakeHost::default()
    };
    assert_eq!(
        lines(on(&nowhere, NODES)),
        [
            "c:1:1: cannot identify this node in the node list: no node has an address of this machine or its host \
             name \"gamma\", and [system] has no local_nodeid"
        ]
    );
    let twice = FakeHost {
        addresses: vec![address(1), address(2)],
        name: "gamma",
        ..FakeHost::default()
    };
    assert_eq!(
        lines(on(&twice, NODES)),
        [
            "c:1:1: cannot identify this node in the node list: nodes 1, 2 all have an address of this machine, \
             and its host name \"gamma\" does not decide between them, and [system] has no local_nodeid"
        ]
    );
    assert_eq!(
        problems("[system]\nlocal_nodeid = 9\n"),
        ["c:10:16: local_nodeid is 9, but no node of the list has that nodeid"]
    );
    assert_eq!(
        lines(parse("")),
        ["c:1:1: there are no nodes: add a [[nodelist.node]] section for each node"]
    );
}

#[test]
fn a_cluster_has_a_largest_size() {
    let nodes = |count: usize| -> String {
        (1..=count)
            .map(|id| format!("[[nodelist.node]]\nnodeid = {id}\nring0_addr = \"192.0.2.{id}\"\n"))
            .collect()
    };
    assert!(parse(&nodes(128)).is_ok());
    assert_eq!(
        lines(parse(&nodes(129))),
        ["c:385:1: there are 129 nodes, but a cluster has at most 128"]
    );
}

#[test]
fn texts_are_neither_empty_nor_endless_nor_unprintable() {
    assert_eq!(
        problems("[totem]\ncluster_name = \"\"\n"),
        ["c:10:16: cluster_name must not be empty"]
    );
    assert_eq!(
        problems("[totem]\ncluster_name = \"a\\nb\"\n"),
        ["c:10:16: cluster_name must not contain control characters"]
    );
    let long = "x".repeat(256);
    assert_eq!(
        problems(&format!("[totem]\ncluster_name = \"{long}\"\n")),
        ["c:10:16: cluster_name has 256 bytes, but must not have more than 255"]
    );
    assert_eq!(
        problems("[system]\nipc_instance = \"a/b\"\n"),
        ["c:10:16: ipc_instance must consist of letters, digits, \"_\" and \".\""]
    );
}

#[test]
fn level_counts_more_than_debug() {
    let text = "[logging]\ndebug = true\nlevel = \"warn\"\n";
    assert_eq!(
        warnings(text),
        [
            "c:11:9: warning: level is \"warn\", but debug is true on line 10: level takes precedence"
        ]
    );
    assert_eq!(good(text).logging.level, LogLevel::Warn);
}

#[test]
fn columns_count_characters() {
    let text = format!("totem = {{ cluster_name = \"äöü\", tokn = 1 }}\n{NODES}");
    assert_eq!(
        lines(parse(&text)),
        ["c:1:33: unknown key `tokn`; did you mean `token`?"]
    );
}

#[test]
fn a_log_file_is_named_and_parts_of_the_daemon_are_named_once() {
    assert_eq!(
        warnings("[logging]\nto_logfile = true\n"),
        ["c:10:14: warning: to_logfile has no effect without `logfile`, which names the file"]
    );
    let notes: Vec<String> =
        good("[logging]\nlogfile = \"/x\"\n[[logging.logger_subsys]]\nsubsys = \"QDEVICE\"\ndebug = true\n")
            .warnings
            .iter()
            .map(ToString::to_string)
            .collect();
    assert_eq!(
        notes,
        [
            "c:10:11: note: logfile has no effect without to_logfile",
            "c:12:10: note: the daemon has no subsystem \"QDEVICE\"; other programs can read this section with cmap",
        ]
    );
    assert_eq!(
        warnings(
            "[[logging.logger_subsys]]\nsubsys = \"CPG\"\n[[logging.logger_subsys]]\nsubsys = \"CPG\"\n"
        ),
        [
            "c:12:10: warning: subsys \"CPG\" is already defined on line 10: this section takes precedence"
        ]
    );
    assert_eq!(
        warnings("[[logging.logger_subsys]]\ndebug = true\n"),
        ["c:9:1: warning: [[logging.logger_subsys]] has no effect without `subsys`"]
    );
}
