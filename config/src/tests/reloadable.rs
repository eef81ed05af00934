//! Compares the table of keys with what a reload does.

use std::collections::BTreeSet;

use super::{CONF_NODES, as_conf};
use crate::{
    Config, Delta,
    keys::{Key, Kind, ROOT, Reloadable, Section, Support},
};

const ARBITER: &str = "5f3a09c1d2e4b677@192.0.2.9";

/// Two values that a key can have, in the syntax of corosync.conf. `None`: the key is missing.
fn two_values(key: &Key) -> [Option<String>; 2] {
    let both = |one: &str, other: &str| [Some(one.to_owned()), Some(other.to_owned())];
    match key.kind {
        Kind::Integer { min, max, .. } if min == max => [Some(min.to_string()), None],
        Kind::Integer { min, .. } => {
            let example: u64 = key.example().parse().expect("the example is a number");
            both(
                &example.to_string(),
                &(if example > min {
                    example - 1
                } else {
                    example + 1
                })
                .to_string(),
            )
        }
        Kind::Boolean => both("yes", "no"),
        Kind::Choice([only]) => [Some((*only).to_owned()), None],
        Kind::Choice(choices) => both(choices[0], choices[1]),
        Kind::Dscp => both("0", "46"),
        Kind::TieBreaker => both("lowest", "highest"),
        Kind::Account => both("1", "2"),
        Kind::Any if key.name == "priority" => both("max", "min"),
        Kind::Text { .. } if key.name == "metrics_address" => both("127.0.0.1:9664", "[::1]:9664"),
        Kind::Text { .. } if key.name == "arbiters" => both(ARBITER, &format!("{ARBITER}0")),
        Kind::Text { .. } | Kind::Path | Kind::Address | Kind::Any => both("a", "b"),
    }
}

/// A file with this value, and all that the key needs to have an effect.
fn with(section: &Section, key: &Key, value: Option<&str>) -> String {
    let line = value
        .map(|value| format!("{}: {value}\n", key.name))
        .unwrap_or_default();
    let quorum = "quorum {\nprovider: corosync_votequorum\n}\n";
    let beside = match (section.path, key.name) {
        ("totem", "token_coefficient") => {
            "nodelist {\nnode {\nnodeid: 3\nring0_addr: 192.0.2.3\n}\n}\n".to_owned()
        }
        ("quorum", "provider") => String::new(),
        ("quorum", "auto_tie_breaker_node") => {
            format!("{quorum}quorum {{\nauto_tie_breaker: 1\n}}\n")
        }
        ("quorum", "last_man_standing_window") => {
            format!("{quorum}quorum {{\nlast_man_standing: 1\n}}\n")
        }
        ("quorum", "preferred_node") => format!("{quorum}quorum {{\narbiters: {ARBITER}\n}}\n"),
        ("quorum", _) => quorum.to_owned(),
        (path, _) if path.starts_with("quorum.") => {
            format!("{quorum}quorum {{\ndevice {{\nmodel: net\n}}\n}}\n")
        }
        _ => String::new(),
    };
    let name = if section.path == "logging.logger_subsys" {
        "subsys: CPG\n"
    } else {
        ""
    };
    let (open, close): (String, String) = section
        .path
        .split('.')
        .map(|part| (format!("{part} {{\n"), "}\n"))
        .unzip();
    format!("{CONF_NODES}{beside}{open}{name}{line}{close}")
}

/// [`CONF_NODES`] with another value for the second node.
fn with_other_node(key: &Key) -> String {
    if key.kind == Kind::Address && key.name != "ring0_addr" {
        let home = "ring0_addr: 192.0.2.2";
        return CONF_NODES.replace(home, &format!("{home}\n{}: 198.51.100.2", key.name));
    }
    let (before, after) = match key.name {
        "nodeid" => ("nodeid: 2", "nodeid: 4"),
        "name" => ("name: beta", "name: gamma"),
        "ring0_addr" => ("ring0_addr: 192.0.2.2", "ring0_addr: 192.0.2.22"),
        "quorum_votes" => ("name: beta", "name: beta\nquorum_votes: 2"),
        name => panic!("nodelist.node.{name} is new: give it another value here"),
    };
    CONF_NODES.replace(before, after)
}

/// For each supported key: its full name, and two configurations that differ in it.
fn pairs() -> Vec<(String, &'static Key, Config, Config)> {
    let quorum = "quorum {\nprovider: corosync_votequorum\n}\n";
    let mut pairs = Vec::new();
    for section in ROOT
        .all()
        .into_iter()
        .filter(|section| section.support == Support::Now)
    {
        for key in section
            .keys
            .iter()
            .filter(|key| key.support == Support::Now)
        {
            let name = format!("{}.{}", section.path, key.name);
            let [one, other] = if section.path == "nodelist.node" {
                [
                    format!("{CONF_NODES}{quorum}"),
                    format!("{}{quorum}", with_other_node(key)),
                ]
            } else {
                two_values(key).map(|value| with(section, key, value.as_deref()))
            };
            let read = |text: &str| {
                as_conf(text).unwrap_or_else(|problems| panic!("{name}: {problems}\n{text}"))
            };
            let (one, other) = (read(&one), read(&other));
            pairs.push((name, key, one, other));
        }
    }
    pairs
}

#[test]
fn each_key_survives_a_conversion_to_toml_and_back() {
    for (_, _, one, other) in pairs() {
        for config in [one, other] {
            let toml = crate::convert::convert(&config.text, "c").expect("a good file");
            super::convert::assert_round_trip(&toml.text);
        }
    }
}

#[test]
fn a_reload_compares_the_keys_that_must_be_the_same_on_all_nodes() {
    for (name, key, one, other) in pairs() {
        let differs =
            super::executive(&one).common_digest() != super::executive(&other).common_digest();
        assert_eq!(differs, key.is_common(), "{name}");
        // Otherwise nodes that have restarted would refuse each reload of the others.
        assert!(
            !key.is_common() || key.reload != Reloadable::AtRestart,
            "{name}"
        );
    }
}

#[test]
fn a_reload_changes_the_keys_that_the_table_says() {
    for (name, key, one, other) in pairs() {
        let in_use = all_fields(&one);
        match (key.reload, crate::reload(&one, other)) {
            // The two configurations never differ in this node's own entry.
            (Reloadable::Always | Reloadable::ForOthers, Ok((_, delta))) => {
                assert_eq!(delta.at_restart(), [""; 0], "{name}");
            }
            (Reloadable::AtRestart, Ok((next, delta))) => {
                assert_eq!(delta.lines(), [""; 0], "{name}");
                assert_eq!(all_fields(&next), in_use, "{name}");
            }
            // Some pairs of values have the same meaning.
            (Reloadable::Never(_), Ok((_, delta))) => assert_eq!(delta, Delta::default(), "{name}"),
            (Reloadable::Never(_), Err(_)) => {}
            (_, Err(refusals)) => panic!("{name}: {refusals:?}"),
        }
    }
}

#[test]
fn a_reload_notices_each_key_that_changes_a_field() {
    for (name, _, one, other) in pairs() {
        let differs = all_fields(&one) != all_fields(&other);
        if let Ok((_, delta)) = crate::reload(&one, other) {
            assert_eq!(
                delta != Delta::default(),
                differs,
                "the row of {name} must name its field; see keys.rs"
            );
        }
    }
}

#[test]
fn the_common_keys_of_earlier_releases_have_the_same_names_and_digests() {
    // Together, these files give a value to each key that the nodes compare.
    let configs = [
        "",
        "auto_tie_breaker: 1\nauto_tie_breaker_node: 2 1\nlast_man_standing: 1\nwait_for_all: 1",
        "auto_tie_breaker: 1\nallow_downscale: 1\nexpected_votes: 1",
        &format!("arbiters: {ARBITER}\npreferred_node: 2"),
    ]
    .map(|lines| {
        let quorum = format!("quorum {{\nprovider: corosync_votequorum\n{lines}\n}}\n");
        let text = format!("{CONF_NODES}totem {{\ncluster_name: test\n}}\n{quorum}");
        super::executive(&as_conf(&text).expect("a valid file"))
    });
    let digests = configs.iter().flat_map(|it| it.common_digest());
    samples::check_equal("wire/common-keys-digest", digests.map(u64::to_be_bytes));
    let names: BTreeSet<_> = configs
        .iter()
        .flat_map(|it| it.common_values.keys())
        .collect();
    samples::check_words("wire/common-keys", names);
}

#[test]
fn nodes_agree_if_their_settings_are_equal_in_either_syntax() {
    let digest = |config: Config| super::executive(&config).common_digest();
    let conf = digest(as_conf(CONF_NODES).expect("a valid file"));
    let same = "[totem]\nfailure_detection = \"compatible\"\ntoken = 3000\n";
    assert_eq!(conf, digest(super::good(same)));
    assert_ne!(conf, digest(super::good("")));
}

/// All that the daemon acts on, as text. It includes the fields that are added later.
fn all_fields(config: &Config) -> String {
    let mut config = config.clone();
    config.text = "".into();
    config.warnings.clear();
    config.entries.clear();
    config.at_restart.clear();
    // Another file with the same key changes nothing.
    config.key_file.clear();
    format!("{config:#?}")
}
