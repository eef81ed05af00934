use std::path::Path;

use super::*;

const TOML: &str = "\
# The cluster of the second floor.
[totem]
cluster_name = \"test\"  # never changes
token = 1000

  # Quorum needs two of three.
  [quorum]
  provider = \"corosync_votequorum\"
  expected_votes = 3

[logging]
to_syslog = true

# All machines:
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"192.0.2.1\"

# Rack 7
[[nodelist.node]]
nodeid = 2
name = \"beta\"
ring0_addr = \"192.0.2.2\"
quorum_votes = 1

[[nodelist.node]]
nodeid = 7
name = \"gamma\"
ring0_addr = \"192.0.2.3\"
";

const CONF: &str = "\
# The cluster of the second floor.
totem {
    version: 2
    cluster_name: test
    token: 1000
    interface {
        linknumber: 0
    }
}
quorum {
\tprovider: corosync_votequorum
}
nodelist {
    # All machines:
    node {
        nodeid: 1
        name: alpha
        ring0_addr: 192.0.2.1
    }

    # Rack 7
    node {
        nodeid: 2
        name: beta
        ring0_addr: 192.0.2.2
    }
}
logging {
    to_file: yes
}
";

fn text(text: &str, file: &str) -> ConfigText {
    ConfigText::new(text, Path::new(file)).unwrap_or_else(|error| panic!("{error}"))
}

fn toml() -> ConfigText {
    text(TOML, "corosync.toml")
}

fn conf() -> ConfigText {
    text(CONF, "corosync.conf")
}

/// The lines that only one of the two texts has, with their sign.
fn difference(old: &str, new: &str) -> Vec<String> {
    let (mut old, mut new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    while !old.is_empty() && old.first() == new.first() {
        (old, new) = (old[1..].to_vec(), new[1..].to_vec());
    }
    while !old.is_empty() && old.last() == new.last() {
        old.pop();
        new.pop();
    }
    let removed = old.into_iter().map(|line| format!("-{line}"));
    removed
        .chain(new.into_iter().map(|line| format!("+{line}")))
        .collect()
}

fn changes(
    before: &ConfigText,
    edit: impl FnOnce(&mut ConfigText) -> Result<(), EditError>,
) -> Vec<String> {
    let mut after = before.clone();
    edit(&mut after).unwrap_or_else(|error| panic!("{error}"));
    difference(before.as_str(), after.as_str())
}

#[test]
fn a_value_changes_and_all_else_stays() {
    assert_eq!(
        changes(&toml(), |text| text.set("totem.token", "2000")),
        ["-token = 1000", "+token = 2000"]
    );
    let lines = changes(&toml(), |text| text.set("totem.cluster_name", "new name"));
    assert_eq!(lines[1], "+cluster_name = \"new name\"  # never changes");
    let lines = changes(&conf(), |text| text.set("totem.token", "2000"));
    assert_eq!(lines, ["-    token: 1000", "+    token: 2000"]);
    // An alternative name of corosync, and a boolean as corosync reads it.
    let lines = changes(&conf(), |text| text.set("logging.to_logfile", "false"));
    assert_eq!(lines, ["-    to_file: yes", "+    to_file: no"]);
    assert_eq!(
        changes(&conf(), |text| text.set("quorum.two_node", "true")),
        ["+\ttwo_node: 1"]
    );
}

#[test]
fn a_new_key_goes_behind_the_others_of_its_section() {
    assert_eq!(
        changes(&toml(), |text| text.set("quorum.two_node", "yes")),
        ["+  two_node = true"]
    );
    assert_eq!(
        changes(&conf(), |text| text.set("totem.join", "60")),
        ["+    join: 60"]
    );
    let mut after = conf();
    after.set("totem.join", "60").expect("a key");
    assert!(
        after
            .as_str()
            .contains("    token: 1000\n    join: 60\n    interface {\n"),
        "{}",
        after.as_str()
    );
}

#[test]
fn a_section_that_the_file_lacks_is_added() {
    let lines = changes(&toml(), |text| text.set("quorum.device.model", "net"));
    assert_eq!(lines, ["+", "+[quorum.device]", "+model = \"net\""]);
    let lines = changes(&conf(), |text| text.set("system.sched_rr", "off"));
    assert_eq!(lines, ["+system {", "+  sched_rr: no", "+}"]);
    let lines = changes(&conf(), |text| text.set("quorum.device.net.host", "q"));
    assert_eq!(
        lines,
        [
            "+  device {",
            "+    net {",
            "+      host: q",
            "+    }",
            "+  }"
        ]
    );
    let both = text("[quorum.device]\nmodel = \"net\"\n", "corosync.toml");
    let lines = changes(&both, |text| {
        text.set("quorum.provider", "corosync_votequorum")
    });
    assert_eq!(
        lines,
        ["+", "+[quorum]", "+provider = \"corosync_votequorum\""]
    );
}

#[test]
fn a_key_is_removed_with_its_line() {
    assert_eq!(
        changes(&toml(), |text| text.unset("totem.token")),
        ["-token = 1000"]
    );
    assert_eq!(
        changes(&conf(), |text| text.unset("totem.token")),
        ["-    token: 1000"]
    );
    assert_eq!(changes(&conf(), |text| text.unset("totem.join")), [""; 0]);
}

#[test]
fn a_section_is_removed_with_its_keys_and_subsections_but_cannot_be_set() {
    for before in [toml(), conf()] {
        let mut text = before.clone();
        for (key, value) in [
            ("quorum.device.model", "net"),
            ("quorum.device.net.host", "q"),
        ] {
            text.set(key, value).expect("a known key");
        }
        let refusal = text
            .set("quorum.device", "net")
            .expect_err("it has no value")
            .to_string();
        assert_eq!(
            refusal,
            "\"quorum.device\" is a section: name one of its keys"
        );
        text.unset("quorum.device").expect("a section");
        assert_eq!(text, before);
    }
}

#[test]
fn a_new_node_name_is_one_word() {
    let is_accepted = ["delta", "d-4.example.org", "del ta", "del\tta", ""]
        .map(|name| super::check_node_name(name).is_ok());
    assert_eq!(is_accepted, [true, true, false, false, false]);
}

#[test]
fn nodes_are_read_in_the_order_of_the_file() {
    let names = |text: &ConfigText| {
        text.nodes()
            .into_iter()
            .map(|node| (node.nodeid, node.name.unwrap_or_default()))
            .collect::<Vec<_>>()
    };
    let list = [(Some(1), "alpha"), (Some(2), "beta"), (Some(7), "gamma")];
    let list = list.map(|(nodeid, name)| (nodeid, name.to_owned()));
    assert_eq!(names(&toml()), list);
    assert_eq!(names(&conf()), list[..2]);
    assert_eq!(
        toml().nodes()[1].addresses,
        BTreeMap::from([(0, "192.0.2.2".to_owned())])
    );
}

fn delta() -> ListedNode {
    ListedNode {
        nodeid: Some(8),
        name: Some("delta".to_owned()),
        addresses: BTreeMap::from([(0, "192.0.2.8".to_owned()), (1, "2001:db8::8".to_owned())]),
        votes: 1,
    }
}

#[test]
fn a_node_is_added_behind_the_others() {
    let mut after = toml();
    after.add_node(&delta()).expect("a node");
    assert_eq!(after.nodes().last(), Some(&delta()));
    let block = "\n[[nodelist.node]]\nnodeid = 8\nname = \"delta\"\nring0_addr = \"192.0.2.8\"\nring1_addr = \
                 \"2001:db8::8\"\n";
    assert!(after.as_str().ends_with(block), "{}", after.as_str());
    assert_eq!(after.get("quorum.expected_votes").as_deref(), Some("4"));

    let lines = changes(&conf(), |text| text.add_node(&delta()));
    let block = [
        "+    node {",
        "+        nodeid: 8",
        "+        name: delta",
        "+        ring0_addr: 192.0.2.8",
        "+        ring1_addr: 2001:db8::8",
        "+    }",
    ];
    assert_eq!(lines, block);
}

#[test]
fn a_node_is_removed_with_what_is_said_about_it() {
    let mut after = toml();
    after.remove_node(1).expect("a node");
    let wanted = TOML.replace("expected_votes = 3", "expected_votes = 2");
    let (start, end) = (
        wanted.find("# Rack 7").expect("there"),
        wanted.rfind("[[").expect("there"),
    );
    assert_eq!(
        after.as_str(),
        format!("{}{}", &wanted[..start], &wanted[end..])
    );
    after.remove_node(0).expect("a node");
    assert!(
        after.as_str().contains("# All machines:\n"),
        "{}",
        after.as_str()
    );
    assert_eq!(after.nodes().len(), 1);

    let mut after = conf();
    after.remove_node(1).expect("a node");
    assert_eq!(after.nodes().len(), 1);
    assert!(
        after.as_str().contains("192.0.2.1\n    }\n\n}\n"),
        "{}",
        after.as_str()
    );
}

#[test]
fn nodes_are_moved_and_renamed() {
    let addresses = ["192.0.2.22".to_owned(), "198.51.100.2".to_owned()];
    let lines = changes(&toml(), |text| text.move_node(1, &addresses));
    let wanted = [
        "-ring0_addr = \"192.0.2.2\"",
        "-quorum_votes = 1",
        "+ring0_addr = \"192.0.2.22\"",
        "+quorum_votes = 1",
        "+ring1_addr = \"198.51.100.2\"",
    ];
    assert_eq!(lines, wanted);
    let lines = changes(&conf(), |text| text.change_node(0, "name", Some("first")));
    assert_eq!(lines, ["-        name: alpha", "+        name: first"]);
}

#[test]
fn versions_grow_and_a_file_is_given_the_number_of_its_node() {
    let mut file = conf();
    assert_eq!(file.version(), 0);
    file.raise_version(0).expect("a version");
    file.raise_version(7).expect("a version");
    assert_eq!(file.version(), 8);
    file.set_local_nodeid(Some("2")).expect("a number");
    assert_eq!(file.get("system.local_nodeid").as_deref(), Some("2"));
    file.set_local_nodeid(None).expect("no number");
    assert_eq!(file.get("system.local_nodeid"), None);
}

#[test]
fn what_cannot_be_changed_is_said() {
    let said = |key, value| toml().set(key, value).expect_err("refused").to_string();
    assert_eq!(
        said("totem.tokn", "1"),
        "there is no key \"totem.tokn\"; did you mean totem.token?"
    );
    assert_eq!(
        said("token", "1"),
        "there is no key \"token\"; did you mean totem.token?"
    );
    assert_eq!(
        said("nowhere.at.all", "1"),
        "there is no key \"nowhere.at.all\""
    );
    assert_eq!(
        said("totem.token", "soon"),
        "token must be a whole number of milliseconds, not \"soon\""
    );
    assert!(
        said("nodelist.node.name", "x")
            .starts_with("there can be several sections [[nodelist.node]]")
    );
    let error = ConfigText::new("[totem\n", Path::new("corosync.toml")).expect_err("no TOML");
    assert!(error.to_string().starts_with("corosync.toml:1:"), "{error}");
}

#[test]
fn an_unusual_layout_is_changed_rightly_or_not_at_all() {
    let inline = "totem = { token = 1000, join = 50 }\nnodelist.node = [{ nodeid = 1, ring0_addr = \"192.0.2.1\" }]\n";
    let mut file = text(inline, "corosync.toml");
    file.set("totem.token", "2000")
        .expect("the value has its place");
    assert!(
        file.as_str()
            .starts_with("totem = { token = 2000, join = 50 }\n"),
        "{}",
        file.as_str()
    );
    let before = file.clone();
    assert!(matches!(
        file.set("totem.merge", "300"),
        Err(EditError::Layout(_))
    ));
    assert!(matches!(file.remove_node(0), Err(EditError::Layout(_))));
    assert!(matches!(file.add_node(&delta()), Err(EditError::Layout(_))));
    assert_eq!(file, before);
    // No line break at the end, and a list over several lines.
    let mut file = text(
        "[quorum]\nauto_tie_breaker_node = [\n  1,\n  2\n]",
        "corosync.toml",
    );
    file.set("quorum.auto_tie_breaker", "true")
        .expect("there is room");
    file.set("quorum.auto_tie_breaker_node", "2 1")
        .expect("a list");
    assert_eq!(
        file.as_str(),
        "[quorum]\nauto_tie_breaker_node = [2, 1]\nauto_tie_breaker = true\n"
    );
}

#[test]
fn addresses_belong_to_the_links_that_exist() {
    let mut text = text(
        "[[nodelist.node]]\nname = \"a\"\nring1_addr = \"192.0.2.1\"\n[[nodelist.node]]\nname = \"b\"\nring1_addr = \
         \"192.0.2.2\"\n",
        "corosync.toml",
    );
    assert_eq!(
        (text.links(None, 1), text.links(Some(0), 2)),
        (vec![1], vec![1, 0])
    );
    text.move_node(0, &["192.0.2.9".to_owned()])
        .expect("it is in the list");
    assert_eq!(
        text.nodes()[0].addresses,
        BTreeMap::from([(1, "192.0.2.9".to_owned())])
    );
}

#[test]
fn a_node_is_found_by_its_number_name_or_address() {
    let listed = |entry: &str| text(&format!("[[nodelist.node]]\n{entry}\n"), "corosync.toml");
    let node = |name: &str| NodeSettings {
        is_named: true,
        node: protocol::NodeId::new(7).expect("not 0"),
        name: name.to_owned(),
        addresses: std::iter::once((
            protocol::links::LinkId::default(),
            "192.0.2.7:5405".parse().expect("an address"),
        ))
        .collect(),
        bound: std::iter::empty().collect(),
        votes: 1,
    };
    for (entry, name) in [
        ("nodeid = 7", "a"),
        ("name = \"a\"", "a"),
        ("ring0_addr = \"192.0.2.7\"", "a"),
        ("ring0_addr = \"beta\"", "beta"),
    ] {
        assert!(listed(entry).lists(&node(name)), "{entry}");
    }
    assert!(!listed("ring0_addr = \"beta\"").lists(&node("alpha")));
}
