//! Incidents as an administrator meets them, each in a cluster of its own. `doctor` names the
//! cause, and all that `status`, `doctor` and `history` say on any node is held against what the
//! test has done.

use std::{
    cell::RefCell,
    fs,
    process::Command,
    time::{Duration, Instant},
};

use lab::{
    ClientOptions, Cluster, Event, Flavour, HANG, Network, NodeNumber, PORT, Spec, assert_stable,
    compile, eventually,
    sandbox::{self, program},
    system_tests,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::system::monitoring::{history::wait_metric, outages};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libcpg;
    system_tests![
        [] the_switch_isolates_all_nodes,
        [] a_node_is_shut_down_and_returns,
        [Libcpg] a_client_hangs,
        [Libcpg] a_client_stops_reading_for_a_while,
        [] a_firewall_rejects_incoming_packets,
        [] one_node_loses_power_and_another_is_paused,
        [] a_cable_flaps,
        [] a_daemon_restarts_while_its_cable_is_out,
        [] the_ring_waits_for_a_stalled_member,
        [] a_daemon_is_killed_and_restarts_at_once,
        [Libcpg] a_client_floods,
        [] one_direction_between_two_nodes_is_lost,
        [Libcpg] a_clock_is_set_back,
        [] a_host_loses_its_route_its_address_and_its_way_through_the_filter,
    ]
}

const ALL: [NodeNumber; 3] = [1, 2, 3];

/// Causes that are effects of any fault, or that the machine of the test can bring about by itself.
const ANY_TIME: &[&str] = &[
    "no_quorum",
    "fragile_quorum",
    "ring_waits",
    "outside",
    "damped",
    "no_answer",
    "no_real_time",
    "not_locked",
    "slow_machine",
    "state_dir_slow",
    "state_dir_space",
    "file_unchecked",
    "stall",
    "no_delivery",
    "state_dir_volatile",
];

/// A cluster, and the truth about it.
struct Scene {
    cluster: Cluster,
    /// Packets from the first node have not reached the second one at some time.
    cuts: Vec<(NodeNumber, NodeNumber)>,
    /// Causes that a node really has or had.
    faults: Vec<(&'static str, NodeNumber)>,
    /// The node whose daemon is not running now.
    down: Option<NodeNumber>,
    false_statements: RefCell<Vec<String>>,
}

/// Plays an incident. `prepare` comes before the daemons start.
fn play_with(prepare: impl Fn(&mut Cluster), incident: impl Fn(&mut Scene)) {
    assert_stable(Duration::ZERO, || {
        let totem = "\n[quorum]\nprovider = \"corosync_votequorum\"\n".to_owned();
        let mut cluster = Cluster::new(Spec {
            flavour: Flavour::Ours,
            totem,
            ..Spec::default()
        });
        prepare(&mut cluster);
        for number in ALL {
            cluster.start_node(number);
        }
        let (cuts, faults, false_statements) = Default::default();
        let mut scene = Scene {
            cluster,
            cuts,
            faults,
            down: None,
            false_statements,
        };
        scene.wait_whole();
        incident(&mut scene);
        scene.check_all();
        // A pause that belongs to the incident is no reason to play it again.
        let others = ALL
            .into_iter()
            .filter(|&number| !scene.faults.contains(&("paused", number)));
        let pause = others
            .map(|number| scene.cluster.node(number).longest_pause())
            .max();
        (scene.false_statements.take(), pause.unwrap_or_default())
    });
}

fn play(incident: impl Fn(&mut Scene)) {
    play_with(|_| {}, incident);
}

fn the_switch_isolates_all_nodes() {
    play(|scene| {
        ALL.into_iter().for_each(|number| scene.isolate(number));
        scene.cluster.network().lose(100);
        // No node can know more than that it hears nothing.
        scene.wait_finding(1, &["silent"], &[2, 3]);
        scene.wait_finding(3, &["silent"], &[1, 2]);
        scene.wait_rings(&[1, 1, 1]);
        scene.check_all();
        scene.heal();
        scene.wait(1, "history", &["disconnected"], &ALL);
    });
}

fn a_node_is_shut_down_and_returns() {
    play(|scene| {
        scene.faults.push(("stopped", 3));
        scene.cluster.node_mut(3).terminate();
        scene.cluster.node_mut(3).wait_end();
        scene.down = Some(3);
        scene.wait_finding(1, &["stopped"], &[3]);
        scene.wait_finding(3, &["no_daemon"], &[]);
        scene.check_all();
        scene.start(3);
        scene.wait(3, "history", &["stopped"], &[3]);
    });
}

fn a_client_hangs() {
    play(|scene| {
        scene
            .faults
            .extend([("client_dropped", 2), ("client_hung", 2)]);
        let options = ClientOptions {
            size: Some(60_000),
            verify: false,
            ..ClientOptions::default()
        };
        let (mut sender, mut sleeper) = (
            scene.cluster.client(1, &options),
            scene.cluster.client(2, &options),
        );
        sleeper.wait_for("its own membership", |event| {
            matches!(event, Event::Confchg { .. }).then_some(())
        });
        sleeper.process().signal(Signal::STOP);
        sender.command("send 1000000");
        wait_metric(&scene.cluster, 2, "corosync_client_cut_offs_total ");
        drop(sender);
        for number in [1, 2] {
            let finding = scene
                .wait_finding(number, &["client_dropped"], &[2])
                .to_string();
            assert!(
                finding.contains(&format!("process {}", sleeper.pid())),
                "{finding}"
            );
        }
    });
}

/// libqb shows its progress in another way for each transport, so nodes 1 and 2 use sockets.
fn a_client_stops_reading_for_a_while() {
    let use_sockets = |cluster: &mut Cluster| {
        for number in [1, 2] {
            let edit =
                |text: String| text.replace("[system]", "[system]\nqb_ipc_type = \"socket\"");
            cluster.node(number).edit_config(edit);
        }
    };
    play_with(use_sockets, |scene| {
        scene
            .faults
            .extend([("client_hung", 2), ("client_hung", 3)]);
        let mut clients = scene.cluster.clients(&ClientOptions::default());
        for client in &mut clients[1..] {
            client.process().signal(Signal::STOP);
        }
        clients[0].command("send 1");
        for (number, client) in (2..).zip(&mut clients[1..]) {
            wait_metric(&scene.cluster, number, "corosync_clients_hung 1");
            for command in ["doctor", "history"] {
                scene.wait(1, command, &["client_hung"], &[number]);
            }
            let text = scene.text(1, "doctor");
            assert!(text.contains(&format!(" {})", client.pid())), "{text}");
            client.process().signal(Signal::CONT);
            wait_metric(&scene.cluster, number, "corosync_clients_hung 0");
        }
    });
}

fn a_firewall_rejects_incoming_packets() {
    play(|scene| {
        scene.cuts = vec![(1, 3), (2, 3)];
        scene.firewall(3, "input", "reject");
        // The rejections look the same as those of another machine with its address.
        let finding = scene.wait_finding(1, &["address_taken"], &[1, 2]);
        assert_eq!(numbers(&finding["peers"]), [3], "{finding:#}");
        // It cannot see what its filter drops.
        scene.wait_finding(3, &["silent"], &[1, 2]);
        scene.check_all();
        scene.run(3, "nft", "flush ruleset");
        scene.wait_whole();
        scene.wait(3, "history", &["address_taken"], &[1, 2]);
    });
}

fn one_node_loses_power_and_another_is_paused() {
    play(|scene| {
        scene.isolate(3);
        scene.faults.push(("paused", 2));
        scene.cluster.network().cut(&[3], &[1, 2]);
        scene.cluster.node_mut(3).kill();
        scene.down = Some(3);
        scene.cluster.wait_ring(&[1, 2]);
        scene.cluster.wait_quorum(&[1, 2]);
        scene.cluster.node_mut(2).pause();
        wait_metric(&scene.cluster, 1, "corosync_ring_members 1");
        scene.check(1);
        scene.cluster.node_mut(2).resume();
        scene.cluster.wait_ring(&[1, 2]);
        scene.cluster.wait_quorum(&[1, 2]);
        for number in [1, 2] {
            scene.wait_finding(number, &["silent"], &[3]);
            scene.wait_finding(number, &["paused"], &[2]);
        }
    });
}

fn a_cable_flaps() {
    play(|scene| {
        scene.isolate(3);
        scene.faults.push(("interface", 3));
        for _ in 0..3 {
            scene.cluster.network().set_cable(3, false);
            scene.wait_rings(&[2, 2, 1]);
            scene.wait_finding(3, &["interface"], &[3]);
            scene.check_all();
            scene.cluster.network().set_cable(3, true);
            scene.wait_whole();
        }
        let finding = scene.wait_finding(1, &["interface"], &[3]).to_string();
        assert!(finding.contains("carrier"), "{finding}");
        let incident = scene.wait(1, "history", &["interface"], &[3]);
        assert_eq!(
            incident["count"], 3,
            "one cable is one incident: {incident:#}"
        );
    });
}

fn a_daemon_restarts_while_its_cable_is_out() {
    play(|scene| {
        scene.isolate(3);
        scene.faults = vec![("stopped", 3), ("interface", 3)];
        scene.cluster.node_mut(3).terminate();
        scene.cluster.node_mut(3).wait_end();
        scene.cluster.network().set_cable(3, false);
        scene.cluster.start_node(3);
        wait_metric(&scene.cluster, 3, "corosync_ring_members 1");
        scene.wait_finding(3, &["interface"], &[3]);
        let is_open = || {
            scene
                .text(1, "doctor")
                .contains("was stopped, and is still down or unreachable")
                .then_some(())
        };
        assert!(
            eventually(HANG, is_open).is_some(),
            "{}",
            scene.text(1, "doctor")
        );
        let started = scene.ask(3, &["status"])["host"]["time_ms"]
            .as_i64()
            .expect("a time");
        scene.cluster.network().set_cable(3, true);
        scene.wait_whole();
        scene.wait(1, "history", &["interface"], &[3]);
        let stop = scene.wait(1, "history", &["stopped"], &[3]);
        assert!(
            stop["end_ms"].as_i64().is_some_and(|end| end < started),
            "{stop:#}"
        );
    });
}

fn the_ring_waits_for_a_stalled_member() {
    let patient = |cluster: &mut Cluster| {
        for number in ALL {
            cluster
                .node(number)
                .edit_config(|text| text.replace("token = 1000", "token = 60000"));
        }
    };
    play_with(patient, |scene| {
        scene.cluster.node_mut(3).pause();
        let line = "the token is overdue; members that are silent: 3";
        let is_shown = || scene.text(1, "status").contains(line).then_some(());
        assert!(
            eventually(HANG, is_shown).is_some(),
            "{}",
            scene.text(1, "status")
        );
        scene.cluster.node_mut(3).resume();
    });
}

fn a_daemon_is_killed_and_restarts_at_once() {
    play(|scene| {
        scene.faults.push(("crash", 3));
        scene.cluster.node_mut(3).kill();
        scene.start(3);
        for number in [1, 3] {
            scene.wait_finding(number, &["crash"], &[3]);
        }
        let alert =
            "corosync_finding{cause=\"crash\",severity=\"warning\",node=\"3\",name=\"node3\"} 1";
        wait_metric(&scene.cluster, 3, alert);
    });
}

fn a_client_floods() {
    play(|scene| {
        let mut sender = scene.cluster.client(
            2,
            &ClientOptions {
                size: Some(64),
                ..ClientOptions::default()
            },
        );
        sender.command("send 1000000000");
        let is_named = || {
            let top = scene.ask(2, &["top", "--interval", "0.2"]);
            let busiest = &top["per_second"]["clients"][0];
            (busiest["client"]["pid"] == sender.pid() && busiest["requests"].as_f64() > Some(100.0))
                .then_some(())
        };
        assert!(
            eventually(HANG, is_named).is_some(),
            "{:#}",
            scene.ask(2, &["top"])
        );
        scene.check(1);
    });
}

fn one_direction_between_two_nodes_is_lost() {
    play(|scene| {
        scene.cuts = vec![(1, 3)];
        scene.cluster.network().cut_one_way(&[1], &[3]);
        let finding = scene.wait_finding(1, &["one_way"], &[1]);
        assert_eq!(numbers(&finding["peers"]), [3], "{finding:#}");
        scene.wait_finding(3, &["one_way", "silent"], &[1]);
        scene.wait_finding(2, &["one_way", "silent"], &[1]);
        scene.check_all();
        // A cut of both directions that ends at the timeout would look the same.
        outages::last(Instant::now(), Duration::from_secs(1));
        scene.heal();
        scene.wait(2, "history", &["one_way"], &[1]);
    });
}

fn a_clock_is_set_back() {
    let step = sandbox::root().join("step");
    let library = compile("clock_step", &["-shared", "-fPIC"]);
    let variables = [
        format!("LD_PRELOAD={}", library.display()),
        format!("CLOCK_STEP={}", step.display()),
    ];
    let prepare = |cluster: &mut Cluster| {
        cluster
            .node_mut(3)
            .start_through(["env", &variables[0], &variables[1]]);
    };
    play_with(prepare, |scene| {
        scene.faults = vec![("clock_set", 3), ("clocks", 3), ("stopped", 3)];
        let began = scene.ask(1, &["status"])["host"]["started_ms"]
            .as_u64()
            .expect("a time");
        fs::write(&step, "").expect("make a file");
        for number in [1, 3] {
            scene.wait_finding(number, &["clocks", "clock_set"], &[3]);
        }
        scene.check_all();
        // The clock is right again at the next start.
        scene.cluster.node_mut(3).terminate();
        scene.cluster.node_mut(3).wait_end();
        fs::remove_file(&step).expect("remove a file");
        scene.start(3);
        scene.wait(1, "history", &["clock_set"], &[3]);
        scene.wait(1, "history", &["stopped"], &[3]);
        let history = scene.ask(1, &["history"]);
        let is_right = |event: &Value| {
            event["time_ms"]
                .as_u64()
                .is_some_and(|time| time.abs_diff(began) < 1_800_000)
        };
        assert!(list(&history["events"]).all(is_right), "{history:#}");
    });
}

fn a_host_loses_its_route_its_address_and_its_way_through_the_filter() {
    play(|scene| {
        scene.isolate(3);
        scene.faults = vec![("interface", 3), ("packet_filter", 3)];
        let shows = |scene: &Scene, cause: &str, kind: &str| {
            let is_shown = || {
                (scene.ask(3, &["status"])["host"]["network"][0]["fault"]["kind"] == kind)
                    .then_some(())
            };
            assert!(
                eventually(HANG, is_shown).is_some(),
                "no {kind}: {:#}",
                scene.ask(3, &["status"])["host"]
            );
            scene.wait_finding(3, &[cause], &[3]);
            scene.check_all();
        };
        // Each fault hides the one before it.
        scene.firewall(3, "output", "drop");
        shows(scene, "packet_filter", "filtered");
        scene.run(3, "ip", "route flush dev eth0");
        shows(scene, "interface", "no_route");
        scene.run(3, "ip", "address flush dev eth0");
        shows(scene, "interface", "no_address");
        scene.run(3, "ip", "link set eth0 down");
        shows(scene, "interface", "interface_down");
        scene.run(3, "nft", "flush ruleset");
        scene.run(3, "ip", "link set eth0 up");
        scene.run(
            3,
            "ip",
            &format!("address add {}/24 dev eth0", Network::address(3)),
        );
        scene.wait_whole();
        let is_over = || {
            scene.ask(3, &["status"])["host"]["network"][0]["fault"]
                .is_null()
                .then_some(())
        };
        assert!(
            eventually(HANG, is_over).is_some(),
            "{:#}",
            scene.ask(3, &["status"])["host"]
        );
    });
}

impl Scene {
    /// Notes that no packet passes between this node and the others.
    fn isolate(&mut self, number: NodeNumber) {
        self.cuts.extend(
            ALL.into_iter()
                .flat_map(|other| [(number, other), (other, number)]),
        );
    }

    fn firewall(&self, number: NodeNumber, hook: &str, verdict: &str) {
        let chain = format!(
            "chain {hook} {{ type filter hook {hook} priority 0; udp dport {PORT} {verdict}; }}"
        );
        self.run(
            number,
            "nft",
            &format!("table inet firewall {{ {chain}; }}"),
        );
    }

    fn run(&self, number: NodeNumber, program: &str, arguments: &str) {
        let output = self
            .cluster
            .network()
            .node(number)
            .enter(|| Command::new(program).args(arguments.split(' ')).output());
        let output = output.expect("run a program");
        assert!(output.status.success(), "{program} {arguments}: {output:?}");
    }

    fn start(&mut self, number: NodeNumber) {
        self.cluster.start_node(number);
        self.down = None;
        self.wait_whole();
    }

    fn heal(&mut self) {
        self.cluster.network().heal();
        self.wait_whole();
    }

    fn wait_whole(&mut self) {
        self.cluster.wait_ring(&ALL);
        self.cluster.wait_quorum(&ALL);
    }

    /// Waits until the ring of each node has this size.
    fn wait_rings(&self, sizes: &[usize; 3]) {
        for (number, size) in ALL.into_iter().zip(sizes) {
            wait_metric(
                &self.cluster,
                number,
                &format!("corosync_ring_members {size}"),
            );
        }
    }

    fn ask(&self, number: NodeNumber, arguments: &[&str]) -> Value {
        let output = self.cluster.run_on(
            number,
            program("corosyncctl"),
            [arguments, &["--json"]].concat(),
        );
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    }

    fn text(&self, number: NodeNumber, command: &str) -> String {
        let output = self
            .cluster
            .run_on(number, program("corosyncctl"), [command]);
        format!(
            "node{number}# corosyncctl {command}\n{}",
            String::from_utf8_lossy(&output.stdout)
        )
    }

    fn wait_finding(&self, number: NodeNumber, causes: &[&str], nodes: &[NodeNumber]) -> Value {
        self.wait(number, "doctor", causes, nodes)
    }

    /// Waits until a command names one of these causes at these nodes. What it says until then must
    /// be true as well.
    fn wait(
        &self,
        number: NodeNumber,
        command: &str,
        causes: &[&str],
        nodes: &[NodeNumber],
    ) -> Value {
        let is_meant = |it: &Value| {
            causes.iter().any(|cause| it["cause"] == *cause)
                && nodes
                    .iter()
                    .all(|node| numbers(&it["nodes"]).contains(node))
        };
        let found = eventually(HANG, || {
            self.statements(number, command).into_iter().find(is_meant)
        });
        let found = found.unwrap_or_else(|| {
            panic!(
                "no {causes:?} of {nodes:?}:\n{}\n{}",
                self.text(number, "doctor"),
                self.text(number, "history")
            )
        });
        println!("{command} on node {number}: {}", words(&found));
        found
    }

    fn check(&self, number: NodeNumber) {
        for command in ["status", "doctor", "history"] {
            self.statements(number, command);
        }
    }

    fn check_all(&self) {
        ALL.into_iter()
            .filter(|&number| self.down != Some(number))
            .for_each(|number| self.check(number));
    }

    /// The findings or incidents that a command shows. Those that are false are noted.
    fn statements(&self, number: NodeNumber, command: &str) -> Vec<Value> {
        let answer = self.ask(number, &[command]);
        let statements: Vec<Value> = list(&answer["findings"])
            .chain(list(&answer["incidents"]))
            .cloned()
            .collect();
        let false_ones = statements
            .iter()
            .filter(|statement| !self.is_true(number, statement));
        for statement in false_ones.map(|it| format!("{command} on node {number}: {}", words(it))) {
            let mut noted = self.false_statements.borrow_mut();
            if !noted.contains(&statement) {
                noted.push(statement);
            }
        }
        statements
    }

    fn is_true(&self, asked: NodeNumber, statement: &Value) -> bool {
        let cause = statement["cause"].as_str().expect("a cause");
        let (nodes, peers) = (numbers(&statement["nodes"]), numbers(&statement["peers"]));
        let remedy = statement["advice"]["text"].as_str().unwrap_or_default();
        let concerned = if nodes.is_empty() {
            &[asked][..]
        } else {
            &nodes
        };
        let starts = remedy.contains("systemctl start corosync")
            || remedy.contains("systemctl restart corosync");
        if starts && !concerned.iter().all(|&node| self.down == Some(node)) {
            return false;
        }
        let all_paths = |is_so: &dyn Fn(NodeNumber, NodeNumber) -> bool| {
            nodes
                .iter()
                .all(|&node| peers.iter().all(|&peer| node == peer || is_so(node, peer)))
        };
        let is_cut = |from, to| self.cuts.contains(&(from, to));
        // The machine of the test may pause any daemon.
        let was_paused = |node| {
            self.cluster
                .node(node)
                .log()
                .contains("was not scheduled for")
        };
        let was_gone = |node| {
            was_paused(node)
                || ["paused", "crash", "stopped"]
                    .into_iter()
                    .any(|fault| self.faults.contains(&(fault, node)))
        };
        match cause {
            // Without a daemon, the file in /etc/corosync is checked. These nodes have none there.
            "no_daemon" | "bad_file" => self.down == Some(asked),
            "one_way" | "address_taken" => {
                all_paths(&|from, to| is_cut(from, to) && !is_cut(to, from))
            }
            "silent" => all_paths(&|from, to| is_cut(from, to) || was_gone(from)),
            "port_closed" => all_paths(&|at, from| is_cut(from, at) || was_gone(at)),
            "disconnected" | "packet_loss" => {
                all_paths(&|one, other| is_cut(one, other) || is_cut(other, one))
            }
            "not_connected" => all_paths(&|one, other| {
                is_cut(one, other) || is_cut(other, one) || was_gone(one) || was_gone(other)
            }),
            // It says no more than that something has happened.
            "unexplained" => !self.cuts.is_empty() || ALL.into_iter().any(was_gone),
            "paused" => nodes.iter().all(|&node| was_paused(node)),
            "restarted" => nodes.iter().all(|&node| was_gone(node)),
            _ => {
                ANY_TIME.contains(&cause)
                    || concerned
                        .iter()
                        .all(|&node| self.faults.contains(&(cause, node)))
            }
        }
    }
}

fn words(statement: &Value) -> String {
    format!("{} -> {}", statement["text"], statement["advice"]["text"])
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn numbers(value: &Value) -> Vec<NodeNumber> {
    list(value)
        .filter_map(|node| node.as_u64()?.try_into().ok())
        .collect()
}
