//! Tests of the conversion between corosync.conf and corosync.toml.

use super::{CONF_NODES, EXAMPLE, NODES, as_conf, assert_same, parse, settings};
use crate::{
    TypedValue,
    convert::{Change, Fate, convert, to_conf},
};

/// A file with all kinds of keys.
const FULL: &str = "\
compatibility: whitetank
totem {
    version: 2
    cluster_name: ex\"am\\ple
    secauth: on
    crypto_hash: sha1
    token: 3000
    transport: knet
    interface {
        ringnumber: 0
        mcastport: 5500
        knet_link_priority: 5
    }
}
quorum {
    provider: corosync_votequorum
    expected_votes: 3
    device {
        model: net
        votes: 1
        net {
            host: qnetd
            port: 5403
            tls: off
            algorithm: ffsplit
        }
        heuristics {
            mode: sync
            exec_ping: /bin/ping -c 1 \"q\"
        }
    }
}
logging {
    to_stderr: no
    to_syslog: yes
    debug: trace
    blackbox: on
}
uidgid {
    uid: hacluster
    gid: 0190
}
nozzle {
    name: noz
    ipaddr: 192.168.1.0
}
";

fn changes(text: &str) -> Vec<Change> {
    convert(text, "c")
        .unwrap_or_else(|problems| panic!("{problems}"))
        .changes
}

#[test]
fn leaving_out_an_empty_section_changes_no_setting() {
    for device in [
        "",
        "net {\n}\n",
        "model: net\nvotes: 1\nnet {\n}\nheuristics {\n}\n",
    ] {
        let text = format!(
            "{CONF_NODES}totem {{\nsecauth: on\n}}\nlogging {{\n}}\nsystem {{\n}}\n\
             quorum {{\nprovider: corosync_votequorum\ndevice {{\n{device}}}\n}}\n"
        );
        let before = as_conf(&text).unwrap_or_else(|problems| panic!("{problems}"));
        let converted = convert(&text, "c").unwrap_or_else(|problems| panic!("{problems}"));
        let after = parse(&converted.text).unwrap_or_else(|problems| panic!("{problems}"));
        assert_same(&before, &after);
    }
}

#[test]
fn a_converted_file_has_the_same_settings() {
    let text = format!("{CONF_NODES}{FULL}");
    let before = as_conf(&text).unwrap_or_else(|problems| panic!("{problems}"));
    let converted = convert(&text, "c").unwrap_or_else(|problems| panic!("{problems}"));
    let after =
        parse(&converted.text).unwrap_or_else(|problems| panic!("{problems}\n{}", converted.text));
    assert_same(&before, &after);
    assert_eq!(
        after.warnings.len(),
        0,
        "what has no effect is a comment: {:?}",
        after.warnings
    );
    assert!(
        before
            .executive
            .quorum
            .expect("a provider")
            .device
            .is_some()
    );
}

#[test]
fn a_second_conversion_of_the_same_file_changes_nothing() {
    let once = convert(FULL, "c").expect("good").text;
    assert_eq!(convert(FULL, "c").expect("good").text, once);
}

#[test]
fn the_new_file_is_laid_out_like_the_old_one() {
    let conf = "# why\ntotem {\n token: 2000\n transport: knet\n join: 60\n}\nquorum {\n provider: corosync_votequorum\n \
                device {\n  model: net\n  net {\n   host: q\n   a.b: c\n  }\n }\n}\n";
    assert_eq!(
        convert(conf, "old\n.conf").expect("good").text,
        "\
# Converted from \"old.conf\". See corosync.toml(5).

[totem]
failure_detection = \"compatible\"
token = 2000
# transport = \"knet\"  # no effect: the only transport is unicast UDP
join = 60

[quorum]
provider = \"corosync_votequorum\"

[quorum.device]
model = \"net\"

[quorum.device.net]
host = \"q\"
\"a.b\" = \"c\"
"
    );
}

#[test]
fn every_key_that_is_changed_or_dropped_is_accounted_for() {
    let lines: Vec<String> = changes(FULL).iter().map(ToString::to_string).collect();
    for expected in [
        "c:1:1: dropped: compatibility: \"whitetank\" has no effect here: corosync removed it in version 2",
        "c:5:5: dropped: totem.secauth: \"on\" has no effect here: packets are encrypted by default; see \
         crypto_cipher and crypto_hash",
        "c:10:9: changed: totem.interface.ringnumber: \"0\" becomes totem.interface.linknumber = 0",
        "c:34:5: changed: logging.to_stderr: \"no\" becomes false",
        "c:36:5: changed: logging.debug: \"trace\" becomes logging.level = \"trace\"",
        "c:41:5: changed: uidgid.gid: \"0190\" becomes 190",
        "c:44:5: dropped: nozzle.name: \"noz\" has no effect here: nozzle network devices are not supported",
        "c:1:1: default: totem.window_size is not set: corosync's default is 50, here it is 512",
    ] {
        assert!(
            lines.contains(&expected.to_owned()),
            "{expected}\n{lines:#?}"
        );
    }
    let named = |name: &str| lines.iter().any(|line| line.contains(name));
    for unchanged in [
        "cluster_name",
        "totem.token:",
        "quorum.device.net",
        "provider",
        "heuristics",
    ] {
        assert!(!named(unchanged), "{unchanged}: {lines:#?}");
    }
}

#[test]
fn flags_and_lists_are_respelt() {
    let text = "quorum {\n two_node: 1\n auto_tie_breaker_node: 3 1\n}\n";
    let fates: Vec<Fate> = changes(text)
        .into_iter()
        .map(|change| change.fate)
        .take(2)
        .collect();
    assert_eq!(
        fates,
        [
            Fate::Respelt("true".to_owned()),
            Fate::Respelt("[3, 1]".to_owned())
        ]
    );
}

#[test]
fn what_is_wrong_is_not_converted() {
    let problems = convert("totem {\n token: 5x\n}\n", "c")
        .expect_err("it is wrong")
        .to_string();
    assert_eq!(
        problems,
        "c:2:9: token must be a whole number of milliseconds, not \"5x\""
    );
    let dropped = &changes("totem {\n tokn: 5\n}\n")[0];
    assert_eq!(
        (dropped.key.as_str(), &dropped.fate),
        ("totem.tokn", &Fate::Dropped("the key is unknown"))
    );
}

#[test]
fn a_key_that_another_program_reads_is_kept() {
    let conf = format!("totem {{\n rrp_mode: passive\n}}\n{CONF_NODES}");
    let conversion = convert(&conf, "c").expect("a good file");
    assert!(
        conversion
            .changes
            .iter()
            .all(|change| change.key != "totem.rrp_mode")
    );
    for config in [as_conf(&conf), parse(&conversion.text)] {
        let config = config.expect("a good file");
        let value = TypedValue::String("passive".to_owned());
        assert!(
            config
                .cmap_entries()
                .any(|entry| entry == ("totem.rrp_mode", &value))
        );
        assert!(
            config
                .warnings
                .iter()
                .any(|note| note.message.contains("dlm_controld reads it"))
        );
    }
}

#[test]
fn an_unknown_key_is_in_cmap_until_the_file_is_converted() {
    let conf = format!(
        "stray: 1\n{}",
        CONF_NODES.replace("name: beta", "name: beta\n site: east\n a.b: c")
    );
    let config = as_conf(&conf).expect("a good file");
    let value = TypedValue::String("east".to_owned());
    assert!(
        config
            .cmap_entries()
            .any(|entry| entry == ("nodelist.node.1.site", &value))
    );
    assert!(
        !config
            .cmap_entries()
            .any(|(key, _)| key == "stray" || key.ends_with("a.b"))
    );
    let conversion = convert(&conf, "c").expect("a good file");
    assert!(
        conversion
            .changes
            .iter()
            .any(|change| change.key == "nodelist.node.site")
    );
    parse(&conversion.text).expect("the result has no unknown key");
}

/// Converts to corosync.conf and back, and compares the settings and the cmap entries.
pub(super) fn assert_round_trip(toml: &str) {
    let before = parse(toml).unwrap_or_else(|problems| panic!("{problems}"));
    let conf = to_conf(toml, "c").unwrap_or_else(|problems| panic!("{problems}\n{toml}"));
    let conf = conf.text;
    let after = as_conf(&conf).unwrap_or_else(|problems| panic!("{problems}\n{conf}"));
    assert_eq!(settings(&before), settings(&after), "{conf}");
    for entry in before.cmap_entries() {
        assert!(after.cmap_entries().any(|it| it == entry), "{entry:?}");
    }
    let back = convert(&conf, "c").expect("a good file").text;
    assert_same(&after, &parse(&back).expect("a good file"));
}

#[test]
fn a_toml_file_keeps_its_settings_as_corosync_conf_and_back() {
    let full = convert(&format!("{CONF_NODES}{FULL}"), "c").expect("a good file");
    assert_round_trip(&full.text);
    assert_round_trip(EXAMPLE);
    for more in [
        "",
        "[totem]\nfailure_detection = \"fast\"\ncluster_name = \"a # b: c\"\ntoken = 0x400\n",
        "[totem]\ncrypto_cipher = \"none\"\ninterface = []\n",
        "[totem]\ninterface = [{ linknumber = 0, mcastport = 5500 }]\n",
        "[quorum]\nprovider = \"corosync_votequorum\"\nauto_tie_breaker = true\n\
         auto_tie_breaker_node = [2, 1]\n",
        "[[uidgid]]\nuid = \"hacluster\"\n[[uidgid]]\ngid = 7\nmay = \"read\"\n[nozzle]\nname = \"n\"\n",
    ] {
        assert_round_trip(&format!("{NODES}{more}"));
    }
}

#[test]
fn corosync_conf_gets_the_order_of_the_toml_file_and_the_defaults_that_differ() {
    let toml = "[quorum.device.net]\ntls = false\n[quorum]\ntwo_node = true\n[totem]\ntoken = 5000\n\
                crypto_hash = \"sha1\"\n[logging]\nto_syslog = true\n";
    assert_eq!(
        to_conf(toml, "c").expect("good").text,
        "\
# Converted from \"c\". See corosync.toml(5) for the keys.

quorum {
    two_node: 1
    device {
        net {
            tls: off
        }
    }
}

totem {
    failure_detection: patient
    version: 2
    crypto_cipher: aes256
    token: 5000
    crypto_hash: sha1
}

logging {
    to_syslog: yes
}
"
    );
}

#[test]
fn a_value_that_corosync_conf_cannot_hold_is_an_error_with_its_line() {
    for line in [
        "exec_a = \"sh -c 'ping ${HOST}'\"",
        "exec_a = \" true\"",
        "exec_a = \"\"",
        "\"exec_a:b\" = \"true\"",
    ] {
        let problems = to_conf(&format!("[quorum.device.heuristics]\n{line}\n"), "c");
        let problems = problems.expect_err(line).to_string();
        assert!(
            problems.contains("c:2:") && problems.contains("cannot be written to corosync.conf"),
            "{problems}"
        );
    }
}
