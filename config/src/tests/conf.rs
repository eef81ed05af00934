//! Tests of the syntax of corosync.conf.

use std::{fs, path::Path, time::Duration};

use super::{CONF_NODES, FakeHost, NODES, as_conf, assert_same, good, lines};
use crate::{
    Config, Diagnostics, FileChoice, LogLevel, Severity, TypedValue, convert::convert, find, load,
    load_for_reload, parse_on,
};

/// The messages about [`CONF_NODES`] followed by `more`, which starts at line 13. Without the one
/// about defaults, which every file gets.
fn said(more: &str) -> Vec<String> {
    let lines: Vec<String> = match as_conf(&format!("{CONF_NODES}{more}")) {
        Ok(config) => config.warnings.iter().map(ToString::to_string).collect(),
        Err(problems) => problems.iter().map(ToString::to_string).collect(),
    };
    let lines = lines
        .into_iter()
        .filter(|line| !line.contains("whose defaults differ"));
    lines.map(|line| line.replace("c.conf:", "c:")).collect()
}

#[test]
fn both_syntaxes_come_to_the_same_settings() {
    let conf = "\
# a comment
totem {
    version: 2
    cluster_name: example
    token:5000
    interface {
        linknumber: 0
        mcastport: 5500
    }
}
\t
quorum {
    provider: corosync_votequorum
    two_node: 1
    wait_for_all: 0
}
uidgid {
    uid: hacluster
    gid: 1000
}
logging {
    to_stderr: no
    to_syslog: yes
    debug: on
    timestamp: off
}
system {
    qb_ipc_type: socket
    sched_rr: no
}
";
    let toml = "\
[totem]
version = 2
cluster_name = \"example\"
failure_detection = \"compatible\"
token = 5000
[[totem.interface]]
linknumber = 0
mcastport = 5500
[quorum]
provider = \"corosync_votequorum\"
two_node = true
wait_for_all = false
[[uidgid]]
uid = \"hacluster\"
gid = 1000
[logging]
to_stderr = false
to_syslog = true
debug = true
timestamp = \"off\"
[system]
qb_ipc_type = \"socket\"
sched_rr = false
";
    let before =
        as_conf(&format!("{CONF_NODES}{conf}")).unwrap_or_else(|problems| panic!("{problems}"));
    let after = good(toml);
    assert_same(&before, &after);
    assert_same(&after, &before);
    let warnings = before
        .warnings
        .iter()
        .filter(|line| line.severity == Severity::Warning);
    assert_eq!(
        warnings.count(),
        1,
        "two_node without wait_for_all: {:?}",
        before.warnings
    );
}

#[test]
fn sections_go_on_where_they_are_there_again() {
    let config = as_conf(&format!(
        "totem {{\n token: 2000\n}}\n{CONF_NODES}totem {{\n join: 60\n}}\nnodelist {{\n node {{\n nodeid: 3\n \
         ring0_addr: 192.0.2.3\n }}\n}}\n"
    ))
    .unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(config.executive.ring.token_timeout.as_millis(), 2650);
    assert_eq!(config.executive.ring.join.as_millis(), 60);
    assert_eq!(config.cluster.nodes.len(), 3);
}

#[test]
fn faults_have_the_same_words_as_in_the_other_syntax_at_their_location() {
    assert_eq!(
        said(
            "totem {\n\ttokn: 5\n  token: 1x\n  join: 0\n}\nlogging {\n to_stderr: maybe\n}\nquorun {\n a: 1\n}\n"
        ),
        [
            "c:14:2: warning: unknown key `tokn` has no effect; did you mean `token`?",
            "c:15:10: token must be a whole number of milliseconds, not \"1x\"",
            "c:16:9: note: join is 0, which selects the default",
            "c:19:13: to_stderr must be \"yes\" or \"no\", not \"maybe\"",
            "c:21:1: warning: unknown section `quorun` has no effect; did you mean `quorum`?",
        ]
    );
    assert_eq!(
        said("totem {\n token: 5000\n token: 6000\n}\n"),
        [
            "c:15:2: warning: `token` is already defined above, with a different value: this one takes precedence"
        ]
    );
    assert_eq!(
        said("totem: 5\n"),
        ["c:13:1: `totem` is a section: write totem {"]
    );
    assert_eq!(
        said("totem {\n token {\n }\n}\n"),
        ["c:14:2: `totem.token` is a key, not a section"]
    );
    // A cluster that runs on corosync must start, whatever its file has besides.
    assert_eq!(
        said("token: 5\n"),
        ["c:13:1: warning: unknown key `token` has no effect; it belongs to [totem]"]
    );
    assert_eq!(
        said("totem {\n token: 5000\n token: 5000\n}\n"),
        ["c:15:2: note: `token` is already defined above, with the same value"]
    );
    assert_eq!(
        said("totem {\n cluster_uuid: 2e4f\n}\n"),
        [""; 0],
        "pcs writes it"
    );
    assert_eq!(
        said("totem {\n token: -1\n}\n"),
        ["c:14:9: token is -1, but must be between 30 and 600000 ms"]
    );
    assert_eq!(
        said("totem {\n token: 99999999999999999999999999999999999999999\n}\n"),
        ["c:14:9: token is too large, but must be between 30 and 600000 ms"]
    );
    assert_eq!(
        said("uidgid {\n uid:\n}\n"),
        ["c:14:6: uid must not be empty"]
    );
    assert_eq!(
        said("nodelist {\n node {\n  ring0_addr: 192.0.2.3\n }\n}\n"),
        [
            "c:15:15: note: the node on line 14 has no `nodeid`: 3221225987 is computed from its address"
        ]
    );
    assert_eq!(
        said(
            "nodelist {\n node {\n  nodeid: 3\n  ring0_addr: 192.0.2.3\n  inner {\n   nodeid: 1\n  }\n }\n}\n"
        ),
        ["c:17:3: warning: unknown section `inner` has no effect"]
    );
}

#[test]
fn every_line_of_broken_syntax_is_reported_and_the_rest_is_read_all_the_same() {
    assert_eq!(
        said(
            "}\ntotem {\n what is this\n token = 5\n : 7\n more { token: 5\n }\n merge: 0\n\nend {\n"
        ),
        [
            "c:13:1: unexpected `}`: no section is open",
            "c:14:1: section `totem` is not closed: missing `}`",
            "c:15:2: expected `section {`, `key: value` or `}`",
            "c:16:2: this is the syntax of corosync.toml; corosync.conf uses `section {` and `key: value`",
            "c:17:2: missing key name before `:`",
            "c:18:2: warning: unknown section `more` has no effect",
            "c:18:9: unexpected \"token: 5\" after `{`, which must end its line",
            "c:20:9: note: merge is 0, which selects the default",
            "c:22:1: section `end` is not closed: missing `}`",
            "c:22:1: warning: unknown section `end` has no effect",
        ]
    );
    assert_eq!(
        said("a b {\n}\n")[0],
        "c:13:1: \"a b\" is not a valid section name"
    );
    assert_eq!(
        said("[totem]\n"),
        [
            "c:13:1: this is the syntax of corosync.toml; corosync.conf uses `section {` and `key: value`"
        ]
    );
}

#[test]
fn sections_are_not_inside_each_other_without_end() {
    let deep = format!("{}{}", "x {\n".repeat(100_000), "}\n".repeat(100_000));
    let said = said(&deep);
    assert!(
        said.contains(&"c:21:1: sections are nested more than 8 levels deep".to_owned()),
        "{said:?}"
    );
}

#[test]
fn a_value_is_all_that_stands_behind_the_first_colon() {
    let config = as_conf(&format!(
        "{CONF_NODES}totem {{\r\n  cluster_name :  a b: {{c}} # d  \r\n}}\r\nnodelist {{\n node {{\n nodeid: 3\n ring0_addr: \
         192.0.2.3\n name: n::3\n }}\n}}\n"
    ))
    .unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(config.cluster.name, "a b: {c} # d");
    assert_eq!(config.cluster.nodes[2].name, "n::3");
}

#[test]
fn names_that_corosync_takes_for_others_are_taken_for_them() {
    let level = |debug: &str| {
        as_conf(&format!("{CONF_NODES}logging {{\n debug: {debug}\n}}\n"))
            .expect("good")
            .logging
            .level
    };
    assert_eq!(level("trace"), LogLevel::Trace);
    assert_eq!(level("on"), LogLevel::Debug);
    assert_eq!(level("off"), LogLevel::Info);
    let port = "totem {\n interface {\n ringnumber: 0\n mcastport: 6000\n }\n}\n";
    let config = as_conf(&format!("{CONF_NODES}{port}")).expect("good");
    assert_eq!(
        config
            .cluster
            .local
            .addresses
            .first()
            .expect("an address")
            .port(),
        6000
    );
}

#[test]
fn a_list_of_tie_breakers_has_blanks_between() {
    let text = "quorum {\n provider: corosync_votequorum\n auto_tie_breaker: 1\n auto_tie_breaker_node:  2  1 \n}\n";
    let config =
        as_conf(&format!("{CONF_NODES}{text}")).unwrap_or_else(|problems| panic!("{problems}"));
    let entry = config
        .cmap_entries()
        .find(|(key, _)| *key == "quorum.auto_tie_breaker_node");
    assert_eq!(
        entry.map(|(_, value)| value.clone()),
        Some(TypedValue::String("2 1".to_owned()))
    );
}

#[test]
fn old_and_foreign_keys_are_noted_and_never_errors() {
    let said = said(
        "compatibility: whitetank\ntotem {\n secauth: off\n vsftype: none\n knet_mtu: 0\n transport: udpu\n interface {\n \
         bindnetaddr: 192.0.2.0\n mcastaddr: 239.1.1.1\n member {\n memberaddr: 192.0.2.1\n }\n }\n}\nservice {\n name: \
         pacemaker\n ver: 0\n}\nnozzle {\n name: noz\n ipaddr: 192.168.1.0\n}\nresources {\n watchdog_device: off\n \
         system {\n memory_used {\n max: 80\n }\n }\n}\nsystem {\n move_to_root_cgroup: auto\n}\n",
    );
    assert_eq!(said.len(), 12, "{said:?}");
    assert!(
        said.iter()
            .all(|line| line.contains(" has no effect here: ")),
        "{said:?}"
    );
    assert_eq!(
        said.iter()
            .filter(|line| line.contains(": warning: "))
            .count(),
        2,
        "{said:?}"
    );
}

#[test]
fn priority_is_a_nice_value_as_in_corosync() {
    for (text, nice) in [
        ("max", -20),
        ("min", 19),
        ("-5", -5),
        ("+3", 3),
        ("-100", -20),
    ] {
        let config =
            as_conf(&format!("{CONF_NODES}system {{\n priority: {text}\n}}\n")).expect("valid");
        assert_eq!(
            (config.system.nice, config.system.sched_rr_priority),
            (nice, 99),
            "{text}"
        );
    }
    assert!(said("system {\n priority: high\n}\n")[0].contains("priority must be"));
}

#[test]
fn without_any_protection_a_file_has_to_say_so() {
    let none = "totem {\n crypto_cipher: none\n crypto_hash: none\n";
    assert!(
        said(&format!("{none}}}\n"))[0]
            .starts_with("c:15:15: crypto_cipher and crypto_hash are \"none\"")
    );
    assert!(
        said(&format!("{none} insecure_cleartext: yes\n}}\n"))[0]
            .contains("warning: cluster traffic is not authenticated")
    );
    let weaker = "totem {\n crypto_cipher: aes128\n crypto_hash: sha1\n}\n";
    assert_eq!(
        said(weaker),
        ["c:14:17: note: crypto_cipher aes128 is treated as aes256 (AES-256-GCM)"]
    );
}

#[test]
fn the_name_of_a_file_or_else_its_text_says_how_it_is_written() {
    let read = |text: &str, name: &str| {
        parse_on(&FakeHost::default(), text, name, Path::new("/nonexistent"))
    };
    for name in ["c.toml", "c", "c.bak"] {
        assert!(read(NODES, name).is_ok(), "{name}");
    }
    for name in ["c.conf", "c", "c.bak"] {
        assert!(
            read(&format!("# comment\n\n{CONF_NODES}"), name).is_ok(),
            "{name}"
        );
    }
    assert!(lines(read(NODES, "c.conf"))[0].contains("the syntax of corosync.toml"));
    assert!(lines(read(CONF_NODES, "c.toml"))[0].contains("the syntax of corosync.conf"));
}

#[test]
fn corosync_conf_is_found_only_where_there_is_no_corosync_toml() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (native, conf) = (
        directory.path().join("corosync.toml"),
        directory.path().join("corosync.conf"),
    );
    assert_eq!(
        find(directory.path()),
        native,
        "the file that is reported as missing"
    );
    fs::write(&conf, "").expect("the directory is ours");
    assert_eq!(find(directory.path()), conf);
    fs::write(&native, "").expect("the directory is ours");
    assert_eq!(find(directory.path()), native);
    fs::remove_file(&native).expect("it is there");
    std::os::unix::fs::symlink("nowhere", &native).expect("the directory is ours");
    assert_eq!(
        find(directory.path()),
        native,
        "a broken link is an error, not a missing file"
    );
}

#[test]
fn a_value_is_understood_where_its_meaning_is_clear() {
    let notes = said(
        "totem {\n token: 5000 # as the storage needs it\n join: 60ms\n consensus: 99999999\n netmtu: 0\n cluster_name:\n \
         keyfile: /etc/key#1\n}\nquorum {\n provider: corosync_votequorum\n auto_tie_breaker: 2\n auto_tie_breaker_node: \
         first\n}\nlogging {\n to_syslog: True\n syslog_priority: WARN\n to_file: no\n}\n",
    );
    assert_eq!(
        notes,
        [
            "c:14:9: note: the comment after the value is ignored; corosync accepts only whole-line comments",
            "c:16:13: note: consensus is reduced from 99999999 to 720000 ms",
            "c:17:10: note: netmtu is 0, which selects the default",
            "c:18:15: note: cluster_name has no value and is ignored",
            "c:19:11: note: keyfile: only whole lines are comments, so `#` is part of the value",
            "c:24:25: note: auto_tie_breaker_node must be \"lowest\", \"highest\" or nodeids, not \"first\": the node with the \
             lowest nodeid decides",
        ]
    );
    // In doubt, it is an error.
    assert_eq!(said("totem {\n token: 5 s\n}\n").len(), 1);
    assert_eq!(
        said("quorum {\n provider:\n}\n"),
        ["c:14:11: provider is \"\", but must be \"corosync_votequorum\""]
    );
}

#[test]
fn a_code_point_is_a_number_or_a_name() {
    let dscp = |value: &str| {
        as_conf(&format!("{CONF_NODES}totem {{\n ip_dscp: {value}\n}}\n")).map(|c| c.ip_dscp)
    };
    for (value, expected) in [
        ("0", 0),
        ("46", 46),
        ("0x2e", 46),
        ("056", 46),
        ("ef", 46),
        ("cs6", 48),
        ("af11", 10),
        ("af43", 38),
    ] {
        assert_eq!(dscp(value).ok(), Some(expected), "{value}");
    }
    for value in ["64", "-1", "cs8", "af14", "best", ""] {
        assert!(dscp(value).is_err(), "{value}");
    }
    assert_eq!(good("[totem]\nip_dscp = \"af21\"\n").ip_dscp, 18);
    assert_eq!(good("").ip_dscp, 0);
}

#[test]
fn nodes_without_a_number_get_it_from_their_address() {
    let numbers = |more: &str| -> Vec<u32> {
        let node = |last| format!("nodelist {{\n node {{\n ring0_addr: 192.0.2.{last}\n }}\n}}\n");
        let config =
            as_conf(&format!("{}{}{more}", node(1), node(2))).unwrap_or_else(|p| panic!("{p}"));
        let listed = config
            .cmap_entries()
            .filter(|(key, _)| key.ends_with(".nodeid"));
        assert_eq!(listed.count(), 2, "the tools read them in the map");
        config
            .cluster
            .nodes
            .iter()
            .map(|node| node.node.get())
            .collect()
    };
    assert_eq!(numbers(""), [0xc000_0201, 0xc000_0202]);
    assert_eq!(
        numbers("totem {\n clear_node_high_bit: yes\n}\n"),
        [0x4000_0201, 0x4000_0202]
    );
    let taken = "nodelist {\n node {\n ring0_addr: 192.0.2.3\n }\n node {\n nodeid: 3221225987\n ring0_addr: \
                 192.0.2.4\n }\n}\n";
    let claimed = "nodeid 3221225987 is already used by the node on line 14";
    assert!(
        said(taken).iter().any(|line| line.contains(claimed)),
        "{:?}",
        said(taken)
    );
}

#[test]
fn what_a_file_leaves_to_other_defaults_is_said_once() {
    let first = |text: &str| {
        as_conf(text)
            .expect("good")
            .warnings
            .first()
            .map(ToString::to_string)
    };
    let note = first(CONF_NODES).expect("there is a note");
    assert!(!note.contains("totem.token"), "{note}");
    assert!(
        note.starts_with("c.conf:1:1: note: the file omits keys whose defaults differ")
            && note.contains("logging.to_syslog false (true)"),
        "{note}"
    );
    let note = first(&format!("{CONF_NODES}logging {{\n to_syslog: no\n}}\n"));
    assert!(note.is_some_and(|note| !note.contains("to_syslog")));
    let ours = format!("{CONF_NODES}totem {{\n failure_detection: fast\n}}\n");
    assert_eq!(first(&ours), None, "corosync does not have that key");
    assert_eq!(
        good("").warnings,
        vec![],
        "TOML files are written for this daemon"
    );
}

#[test]
fn a_silent_node_stays_as_long_as_with_corosync() {
    // corosync keeps no node for longer than token + consensus - token / 4, and has no new view
    // before token + consensus - hold.
    for (totem, token, consensus) in [
        ("", 3_000, 3_600),
        ("token: 10000", 10_000, 12_000),
        ("token: 30000\nconsensus: 36000", 30_000, 36_000),
        ("token: 5000\nconsensus: 20000", 5_000, 20_000),
    ] {
        let config = as_conf(&format!("{CONF_NODES}totem {{\n{totem}\n}}\n")).expect("good");
        let (waits, ring) = (
            config.executive.links.peer_timeout,
            super::executive(&config).ring_in_use(),
        );
        let window = token + consensus - token / 4..=token + consensus - token * 19 / 100;
        assert!(window.contains(&waits.as_millis()), "{totem}: {waits:?}");
        assert!(
            ring.token_timeout == waits && ring.consensus >= waits,
            "{totem}"
        );
        let shown = config
            .cmap_entries()
            .find(|(key, _)| *key == "runtime.config.totem.token");
        assert_eq!(
            shown.map(|(_, value)| value),
            Some(&TypedValue::U32(u32::try_from(token).expect("small")))
        );
    }
    let fast = as_conf(&format!(
        "{CONF_NODES}totem {{\nfailure_detection: fast\n}}\n"
    ))
    .expect("good");
    assert_eq!(
        super::executive(&fast).ring_in_use(),
        super::executive(&good("[totem]\nfailure_detection = \"fast\"\n")).ring_in_use()
    );
    assert_eq!(fast.executive.links.peer_timeout, Duration::from_secs(1));
}

#[test]
fn comments_may_have_any_character_set() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("corosync.conf");
    fs::write(&file, b"# f\xfcr den Cluster\ntotem {\n token: 5x\n}\n")
        .expect("the directory is ours");
    let problems = load(&file).expect_err("the token is wrong").to_string();
    assert!(
        problems.contains("corosync.conf:3:9: token must be"),
        "{problems}"
    );
}

/// A reload by a daemon that has found the file by itself.
fn reload(path: &Path) -> Result<Config, Diagnostics> {
    load_for_reload(path, FileChoice::Found)
}

#[test]
fn of_two_files_the_one_that_is_not_read_must_not_be_the_newer_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (native, conf) = (
        directory.path().join("corosync.toml"),
        directory.path().join("corosync.conf"),
    );
    let node = "[[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n";
    fs::write(
        &native,
        format!(
            "[totem]\nkeyfile = \"none\"\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\n{node}"
        ),
    )
    .expect("the directory is ours");
    let write = |text: &str, seconds: u64| {
        fs::write(&conf, text).expect("the directory is ours");
        let native = native
            .metadata()
            .and_then(|metadata| metadata.modified())
            .expect("it has a time");
        let file = fs::File::options()
            .write(true)
            .open(&conf)
            .expect("the directory is ours");
        file.set_modified(native + Duration::from_secs(seconds))
            .expect("the directory is ours");
    };
    let stale = |config: &Config| {
        config
            .warnings
            .iter()
            .any(|line| line.message.contains("was changed after"))
    };
    write("totem {\n}\n", 0);
    assert!(!stale(
        &reload(&native).unwrap_or_else(|problems| panic!("{problems}"))
    ));
    write("totem {\n}\n", 1);
    assert!(
        stale(&load(&native).unwrap_or_else(|problems| panic!("{problems}"))),
        "a start only warns"
    );
    let refused = reload(&native)
        .expect_err("a program has changed the wrong file")
        .to_string();
    assert!(
        refused.contains("corosync.conf:1:1: this file was changed after corosync.toml"),
        "{refused}"
    );
    assert!(
        crate::conflicting_file(&native, FileChoice::Found).is_some(),
        "nor may it be replaced"
    );
    assert!(
        load_for_reload(&native, FileChoice::Named).is_ok(),
        "the other file can be that of another daemon"
    );
    // What `corosyncctl convert --pointer` leaves.
    write("# see corosync.toml\n\n", 1);
    assert!(!stale(
        &reload(&native).unwrap_or_else(|problems| panic!("{problems}"))
    ));
}

#[test]
fn a_daemon_that_will_read_the_other_file_after_its_next_start_changes_nothing_before() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (native, conf) = (
        directory.path().join("corosync.toml"),
        directory.path().join("corosync.conf"),
    );
    let text = "totem {\n crypto_cipher: none\n crypto_hash: none\n}\n\
                nodelist {\n node {\n nodeid: 1\n ring0_addr: 127.0.0.1\n }\n}\n";
    fs::write(&conf, text).expect("the directory is ours");
    assert!(reload(&conf).is_ok());
    // What `corosyncctl convert -o` does while the daemon runs.
    fs::write(&native, convert(text, "c").expect("a good file").text)
        .expect("the directory is ours");
    let refused = reload(&conf)
        .expect_err("the next start reads the other file")
        .to_string();
    assert!(
        refused.contains("corosync.toml:1:1: the daemon still uses corosync.conf"),
        "{refused}"
    );
    assert!(reload(&native).is_ok());
    assert!(
        load_for_reload(&conf, FileChoice::Named).is_ok(),
        "the next start reads the same file"
    );
}

#[test]
fn the_pings_of_a_link_follow_its_keys_or_else_the_token_timeout() {
    let link = "interface {\nlinknumber: 0\nknet_ping_interval: 0\nknet_ping_timeout: 7000\n}";
    let config =
        as_conf(&format!("{CONF_NODES}totem {{\ntoken: 10000\n{link}\n}}\n")).expect("good");
    let pings = config
        .executive
        .links
        .pings
        .map(|it| [it.interval.as_millis(), it.timeout.as_millis()]);
    assert_eq!(pings[..2], [[2_500, 7_000], [2_500, 5_000]]);
}

#[test]
fn the_printed_failover_time_includes_the_wait_for_the_quorum_device() {
    let quorum = "quorum {\nprovider: corosync_votequorum\ndevice {\nmodel: net\n}\n}\n";
    let text = as_conf(&format!("{CONF_NODES}{quorum}"))
        .expect("good")
        .failure_detection();
    assert!(text.contains("failover starts within 13.2 s;"), "{text}");
}

#[test]
fn a_link_local_address_without_an_interface_gets_a_warning() {
    let nodes = CONF_NODES.replace("ring0_addr: 192.0.2.", "ring0_addr: fe80::");
    let text = match as_conf(&nodes) {
        Ok(config) => format!("{:?}", config.warnings),
        Err(problems) => problems.to_string(),
    };
    assert!(text.contains("fe80::2%eth0"), "{text}");
}
