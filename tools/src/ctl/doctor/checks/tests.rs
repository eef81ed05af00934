//! Facts in, findings out.

use std::collections::BTreeSet;

use super::{
    super::{
        cluster_facts::{Node, Quorum},
        facts::Facts,
        finding::Level::{self, Critical, Note, Warning},
        pacemaker::{Pacemaker, PacemakerNode},
    },
    *,
};

/// What a node in perfect order reports.
const GOOD: &str = "version 1.10.0\nclock 1000000\ntoken 1000\nrtt 200\nmtu 0 1500\nreal_time yes\nlocked yes\n\
                    config a b c\nfile a b c\nkey 00ff\nkey_age 100\nstate_dir /state\nstate_free 1000000000\n\
                    state_write 900\n";

/// A quorate cluster of three nodes in perfect order, except for these facts.
fn cluster(faults: &[(u32, &str)]) -> Cluster {
    let node = |number: u32| {
        let faults = faults.iter().filter(|(node, _)| *node == number).map(|(_, fault)| format!("{fault}\n"));
        let facts = Facts::parse(&(GOOD.to_owned() + &faults.collect::<String>()));
        (number, Node { is_member: true, is_reachable: true, facts: Some(facts), ..Node::default() })
    };
    let quorum = Quorum { is_quorate: true, has_provider: true, ..Quorum::default() };
    Cluster { own: 1, nodes: (1..=3).map(node).collect(), quorum, pacemaker: None }
}

/// What an administrator can type. Each remedy has one of these.
const COMMANDS: [&str; 12] = [
    "corosyncctl ",
    "systemctl ",
    "journalctl ",
    "corosync -t",
    "corosync-keygen",
    "ip ",
    "ss ",
    "df ",
    "dmesg ",
    "iostat ",
    "timedatectl ",
    "crm_",
];

type Brief = (&'static str, Level, Vec<u32>);

fn brief(cluster: &Cluster) -> Vec<Brief> {
    let brief = |finding: Finding| (finding.code, finding.level, finding.nodes.into_iter().collect());
    findings(cluster).into_iter().map(brief).collect()
}

#[test]
fn a_cluster_in_perfect_order_has_no_findings() {
    assert_eq!(findings(&cluster(&[])), []);
}

#[test]
fn a_fault_of_one_node_is_found_with_its_node() {
    let cases: [(&str, &'static str, Level); 19] = [
        ("state_error No space left on device", "state_dir", Critical),
        ("late state_dir", "state_dir", Critical),
        ("state_free 65536", "state_dir_space", Warning),
        ("state_write 350000", "state_dir_slow", Warning),
        ("real_time no", "no_real_time", Warning),
        ("real_time off", "no_real_time", Note),
        ("locked no", "not_locked", Warning),
        ("clock 1004300", "clocks", Warning),
        ("version 1.9.0", "old_version", Warning),
        ("error corosync.toml:3:1: unknown key `tokn`", "bad_file", Critical),
        ("next_file corosync.toml\nchange totem.token changes from 1000 ms to 3000 ms", "next_file", Warning),
        ("late file", "file_unchecked", Warning),
        ("restart totem.window_size", "restart_needed", Note),
        ("change totem.keyfile changes from the key in use to another key", "key_file_differs", Warning),
        ("key 0000", "key_differs", Critical),
        ("config a x c", "config_differs", Warning),
        ("no_socket 1", "no_socket", Warning),
        ("pause 1200 300", "pause", Warning),
        ("pause 600 300", "pause", Note),
    ];
    for (fault, code, level) in cases {
        let cluster = cluster(&[(2, fault)]);
        assert_eq!(brief(&cluster), [(code, level, vec![2])], "{fault}");
        let remedy = &findings(&cluster)[0].remedy;
        assert!(COMMANDS.iter().any(|command| remedy.contains(command)), "{fault}: {remedy}");
        assert!(!remedy.contains("apt "), "it has no newer version, and not all systems have it: {remedy}");
    }
    assert_eq!(findings(&cluster(&[(2, "pause 1200 90000")])), [], "yesterday");
}

#[test]
fn a_fault_that_several_nodes_have_is_listed_once() {
    let two = cluster(&[(1, "locked no"), (3, "locked no"), (2, "real_time no")]);
    assert_eq!(brief(&two), [("not_locked", Warning, vec![1, 3]), ("no_real_time", Warning, vec![2])]);
}

#[test]
fn a_file_that_one_node_has_alone_differs_and_one_that_all_have_is_not_applied() {
    let changed = "file a x c\nchange totem.token changes from 1000 ms to 3000 ms";
    let one = cluster(&[(3, changed)]);
    assert_eq!(brief(&one), [("file_differs", Warning, vec![3])]);
    assert!(findings(&one)[0].text.contains("totem.token changes from 1000 ms to 3000 ms"));
    let all = cluster(&[(1, changed), (2, changed), (3, changed)]);
    assert_eq!(brief(&all), [("not_applied", Warning, vec![1, 2, 3])]);
}

#[test]
fn files_that_differ_and_are_in_use_need_a_choice() {
    let remedy = |facts| findings(&cluster(&[(2, facts)]))[0].remedy.clone();
    assert_eq!(remedy("config a x c"), "corosyncctl reload");
    assert!(remedy("config a x c\nfile a x c").starts_with("corosyncctl config set totem.config_version "));
}

#[test]
fn a_node_with_several_bad_links_is_named_and_a_single_bad_link_has_two_ends() {
    let lossy = |node, to| (node, format!("link {to} 0 up 0 30 1500 good"));
    let checked = |links: &[(u32, String)]| {
        let faults: Vec<(u32, &str)> = links.iter().map(|(node, link)| (*node, link.as_str())).collect();
        brief(&cluster(&faults))
    };
    assert_eq!(checked(&[lossy(1, 2), lossy(3, 2), lossy(2, 1)]), [("link_loses", Warning, vec![2])]);
    assert_eq!(checked(&[lossy(1, 3)]), [("link_loses", Warning, vec![1, 3])]);
    assert_eq!(checked(&[lossy(1, 2), lossy(1, 3), lossy(2, 3)]), [("link_loses", Warning, vec![])]);

    let narrow = [(1, "link 2 0 up 0 0 1400 good"), (3, "link 2 0 up 0 0 1400 good"), (2, "mtu 0 1400")];
    assert_eq!(brief(&cluster(&narrow)), [("path_mtu", Warning, vec![2])]);
    assert_eq!(brief(&cluster(&[(1, "link 2 1 down 0 0 0 good")])), [("link_down", Warning, vec![1, 2])]);
    assert_eq!(brief(&cluster(&[(1, "link 2 0 up 3 0 1500 doubtful")])), [], "a few packets are always lost");
}

#[test]
fn clocks_of_two_nodes_are_both_named() {
    let mut two = cluster(&[(2, "clock 998000")]);
    two.nodes.remove(&3);
    assert_eq!(brief(&two), [("clocks", Warning, vec![1, 2])]);
}

#[test]
fn a_token_timeout_that_the_network_hardly_meets_comes_with_a_better_one() {
    let slow = cluster(&[(1, "rtt 200000")]);
    assert_eq!(brief(&slow), [("token_timeout", Warning, vec![])]);
    assert_eq!(findings(&slow)[0].remedy, "corosyncctl config set totem.token 2500");
}

#[test]
fn an_absent_node_makes_quorum_fragile_and_its_links_are_not_judged() {
    let mut two_of_three = cluster(&[(1, "link 3 0 down 0 0 0 poor")]);
    let gone = Node { is_reachable: false, is_member: false, ..Node::default() };
    two_of_three.nodes.insert(3, gone);
    two_of_three.quorum.decisive = BTreeSet::from([1, 2]);
    assert_eq!(brief(&two_of_three), [("absent", Warning, vec![3]), ("fragile_quorum", Warning, vec![])]);
    let findings = findings(&two_of_three);
    assert!(
        findings[0].remedy.contains("ss -ulnp"),
        "each link has a port of its own: {}",
        findings[0].remedy
    );
    assert!(
        findings[1].text.contains("any one node")
            && findings[1].remedy == "bring back node 3: systemctl start corosync"
    );

    let refused = Some("it speaks version 3".to_owned());
    let foreign = Node { refused, ..Node::default() };
    two_of_three.nodes.insert(3, foreign);
    assert_eq!(brief(&two_of_three)[0], ("other_version", Warning, vec![3]));

    let rejected = Some("the node has another cluster key".to_owned());
    two_of_three.nodes.insert(3, Node { rejected, ..Node::default() });
    assert_eq!(brief(&two_of_three)[0], ("rejected", Warning, vec![3]));
    for (cause, word) in [
        ("other_key", "key file"),
        ("former_key", "key file"),
        ("other_cluster", "cluster_name"),
        ("other_cipher", "crypto_cipher"),
        ("other_version", "release"),
        ("other_address", "ring0_bind"),
        ("not_listed", "node add"),
    ] {
        two_of_three.nodes.get_mut(&3).expect("listed").rejected_cause = Some(cause.to_owned());
        let remedy = ring_health::check(&two_of_three).remove(0).remedy;
        assert!(
            remedy.contains(word) && remedy.contains("key file") == (word == "key file"),
            "{cause}: {remedy}"
        );
    }

    let mut whole = cluster(&[]);
    whole.quorum.decisive = BTreeSet::from([2]);
    assert_eq!(brief(&whole), [("fragile_quorum", Note, vec![])], "it is built that way");
}

#[test]
fn a_node_in_no_ring_says_what_it_waits_for() {
    let mut alone = cluster(&[]);
    alone.nodes.retain(|node, _| *node == 1);
    alone.quorum = Quorum { waits_for: Some("waiting for an address".to_owned()), ..Quorum::default() };
    assert_eq!(brief(&alone), [("outside", Critical, vec![1])]);
    alone.quorum.waits_for = None;
    assert_eq!(brief(&alone), [("no_quorum", Critical, vec![])]);
}

#[test]
fn daemons_that_cannot_report_are_named_once_if_none_can() {
    let mut old = cluster(&[]);
    old.nodes.insert(2, Node { facts: None, is_member: true, ..Node::default() });
    assert_eq!(brief(&old), [("silent", Warning, vec![2])]);
    old.nodes.values_mut().for_each(|node| node.facts = None);
    assert_eq!(brief(&old), [("no_reports", Note, vec![])]);
}

#[test]
fn a_damped_node_is_named_on_both_sides() {
    for (own, outside) in [(1, vec![3]), (3, vec![1, 2])] {
        let mut cluster = Cluster { own, ..cluster(&[]) };
        for (number, node) in &mut cluster.nodes {
            node.is_member = !outside.contains(number);
            node.damped = (*number == 3).then_some(crate::ctl::snapshot::FlapWait { seconds: 9, by: 2 });
        }
        assert_eq!(brief(&cluster), [("damped", Warning, vec![3])]);
        let remedy = findings(&cluster).remove(0).remedy;
        assert_eq!(remedy.contains("on node 2"), own == 3, "{remedy}");
    }
}

#[test]
fn nodes_that_wait_for_an_announced_pause_need_no_restart() {
    let mut waiting = cluster(&[]);
    for node in [2, 3] {
        waiting.nodes.get_mut(&node).expect("there are three").facts = None;
    }
    waiting.nodes.get_mut(&3).expect("there are three").pause_seconds = Some(30);
    assert_eq!(brief(&waiting), [("awaited", Note, vec![3])]);
    let mut announced = cluster(&[]);
    announced.nodes.get_mut(&3).expect("there are three").pause_seconds = Some(30);
    assert_eq!(brief(&announced), [], "it has not begun");
}

#[test]
fn pacemaker_is_compared_with_the_ring() {
    let online = PacemakerNode { is_online: true, ..PacemakerNode::default() };
    let good = Pacemaker {
        nodes: [(1, online), (2, online), (3, online)].into(),
        has_quorum: true,
        fences: true,
        ..Pacemaker::default()
    };
    let checked = |pacemaker: Pacemaker| brief(&Cluster { pacemaker: Some(pacemaker), ..cluster(&[]) });
    assert_eq!(checked(good.clone()), []);
    let mut bad = Pacemaker { has_quorum: false, fences: false, is_in_maintenance: true, ..good };
    bad.nodes.insert(2, PacemakerNode::default());
    bad.nodes.insert(3, PacemakerNode { is_unclean: true, ..PacemakerNode::default() });
    let expected: [Brief; 5] = [
        ("unclean", Critical, vec![3]),
        ("without_pacemaker", Warning, vec![2]),
        ("pacemaker_quorum", Warning, vec![]),
        ("no_fencing", Warning, vec![]),
        ("maintenance", Note, vec![]),
    ];
    assert_eq!(checked(bad), expected);
}
