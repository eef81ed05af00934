//! A reload never takes the last working link between two nodes, and both ways around that work.

use std::{fs, path::PathBuf};

use lab::{Cluster, Flavour, HANG, Network, NodeNumber, Spec, eventually, sandbox, system_tests};
use rustix::process::Signal;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] no_kind_of_reload_moves_the_only_link,
        [] all_addresses_change_over_a_second_link_in_one_ring,
        [] a_node_moves_as_soon_as_it_is_stopped_or_evicted,
    ]
}

fn no_kind_of_reload_moves_the_only_link() {
    let mut site = Site::start();
    site.cluster.network().lose_on(1, 100);
    let before = (site.ring(), site.files());
    site.refuse("corosyncctl node move node3 10.77.1.3");
    site.refuse("corosyncctl node move node3 10.77.1.3 --force");
    site.refuse("corosyncctl config set totem.mcastport 5415");
    assert_eq!(site.files(), before.1);

    for (from, to) in [
        ("ring0_addr: name", "ring0_addr: 10.77.1."),
        ("ring0_addr: name", "ring1_addr: 10.77.1."),
        (
            "totem {\n",
            "totem {\n  interface {\n    mcastport: 5415\n  }\n",
        ),
        ("name: node3\n", "name: node3\n    ring0_bind: 10.77.1.3\n"),
    ] {
        site.edit(from, to);
        site.refuse("corosync-cfgtool -R");
        site.edit(to, from);
    }

    site.resolve_names_to(1);
    site.refuse("corosyncctl reload");
    site.refuse("corosyncctl config set totem.token 6000");
    site.refuse("corosyncctl key rotate");
    let refusals = |site: &Site| {
        site.cluster
            .node(2)
            .log()
            .matches("a reload was refused")
            .count()
    };
    let count = refusals(&site);
    site.cluster.node_mut(2).daemon().signal(Signal::HUP);
    let is_refused = eventually(HANG, || (refusals(&site) > count).then_some(()));
    assert!(is_refused.is_some(), "{}", site.cluster.node(2).log());

    site.resolve_names_to(0);
    assert_eq!(site.files(), before.1);
    site.succeed("corosyncctl config set totem.token 6000");
    assert_eq!(site.ring(), before.0);
}

fn all_addresses_change_over_a_second_link_in_one_ring() {
    let site = Site::start();
    let before = site.ring();
    site.cluster.network().lose_on(1, 100);
    for number in ALL {
        let name = format!("name: node{number}\n");
        site.edit(&name, &format!("{name}    ring1_addr: 10.77.1.{number}\n"));
    }
    site.succeed("corosyncctl reload");
    // A link that is only listed is not enough.
    site.edit("ring0_addr: name", "ring2_addr: name");
    site.refuse("corosyncctl reload");

    site.cluster.network().heal();
    let is_applied = eventually(HANG, || site.run("corosyncctl reload").ok());
    assert!(is_applied.is_some(), "{:?}", site.run("corosyncctl status"));
    site.cluster.network().lose_on(0, 100);
    site.succeed("corosyncctl config set totem.token 6000");
    assert_eq!(site.ring(), before);
}

fn a_node_moves_as_soon_as_it_is_stopped_or_evicted() {
    let mut site = Site::start();
    for (address, is_orderly) in [("10.77.0.33", true), ("10.77.0.34", false)] {
        let add = ["address", "add", &format!("{address}/24"), "dev", "eth0"];
        assert!(site.cluster.run_on(3, "ip", add).status.success());
        let node = site.cluster.node_mut(3);
        if is_orderly {
            node.terminate();
            node.wait_end();
        } else {
            node.pause();
        }
        site.cluster.wait_ring(&[1, 2]);
        site.succeed(&format!("corosyncctl node move node3 {address}"));
        if !is_orderly {
            site.cluster.node_mut(3).kill();
        }
        let [first, ..] = site.files();
        let [own, other] = [3, 1].map(|it| site.cluster.node(it).directory().display().to_string());
        site.cluster
            .node(3)
            .edit_config(|_| first.replace(&other, &own));
        site.cluster.start_node(3);
        site.cluster.wait_ring(&ALL);
        site.cluster.wait_quorum(&ALL);
    }
}

/// Three nodes on two networks. Their files have only link 0, and host names, as pcs writes them.
struct Site {
    cluster: Cluster,
    /// Their `/etc/hosts`.
    names: PathBuf,
}

impl Site {
    fn start() -> Self {
        let cluster = Cluster::new(Spec {
            flavour: Flavour::Ours,
            hosts: true,
            links: 2,
            // Long, so that a busy machine does not break the ring.
            token_ms: Some(5000),
            ..Spec::default()
        });
        let names = sandbox::root().join("hosts");
        let mut site = Self { cluster, names };
        site.resolve_names_to(0);
        site.edit("ring0_addr: 10.77.0.", "ring0_addr: name");
        for number in ALL {
            site.edit(&format!("    ring1_addr: 10.77.1.{number}\n"), "");
        }
        for number in ALL {
            let bind = ["--bind", &site.names.to_string_lossy(), "/etc/hosts"];
            assert!(site.cluster.run_on(number, "mount", bind).status.success());
            site.cluster.start_node(number);
        }
        site.cluster.wait_ring(&ALL);
        site.cluster.wait_quorum(&ALL);
        site
    }

    fn resolve_names_to(&self, network: u8) {
        let lines = ALL.map(|it| format!("{} name{it}\n", Network::address_on(network, it)));
        fs::write(&self.names, lines.concat()).expect("write a file");
    }

    fn files(&self) -> [String; 3] {
        ALL.map(|it| fs::read_to_string(self.cluster.node(it).config()).expect("read a file"))
    }

    fn edit(&self, from: &str, to: &str) {
        for number in ALL {
            self.cluster.node(number).edit_config(|text| {
                assert!(text.contains(from), "{text}");
                text.replace(from, to)
            });
        }
    }

    /// Runs one of our tools on node 1, and returns all that it prints.
    fn run(&self, line: &str) -> Result<String, String> {
        let (tool, arguments) = line.split_once(' ').expect("a tool with arguments");
        let output = self
            .cluster
            .run_on(1, sandbox::program(tool), arguments.split(' '));
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(said)
        } else {
            Err(said)
        }
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        self.run(line).expect(line)
    }

    #[track_caller]
    fn refuse(&self, line: &str) {
        let said = self.run(line).expect_err(line);
        let ways = "add a second link first, or stop the node";
        assert!(said.contains(ways), "{line}: {said}");
    }

    fn ring(&self) -> serde_json::Value {
        let status = self.succeed("corosyncctl status --json");
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        status["view"]["ring"].clone()
    }
}

const ALL: [NodeNumber; 3] = [1, 2, 3];
