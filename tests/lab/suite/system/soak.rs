//! The soak: random faults and administration on real daemons, with pacemaker and libcpg clients on
//! top. Its method is in `docs/internals/testing.md`, and `tests/run soak` runs it.
//!
//! `SOAK_MINUTES` sets the duration; without it, the test is skipped. `SEED` repeats a sequence of
//! rounds, though not their timing.

mod figures;
mod load;
mod testbed;
mod usage;

use std::{
    panic::{self, AssertUnwindSafe},
    time::Duration,
};

use lab::{
    Ended, NodeNumber,
    sandbox::{self, Need, Outcome},
    soak::{Soak, SoakPlan},
    system_tests,
};

use self::testbed::{ELDEST, GUEST, TOKEN_MS, Testbed};
use super::operations::nodes::input;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![[Need::Pacemaker, Need::Libcpg, Need::Libquorum] the_cluster_outlasts_random_faults_and_administration]
}

/// What happens in one round.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Round {
    Kill,
    PowerFailure,
    Stop,
    Pause,
    Partition,
    OneWayCut,
    LinkLoss,
    PacketLoss,
    Setting,
    KeyRotation,
    Restart,
    NodeChange,
}

/// Each is played once, in random order, before any is repeated.
const ROUNDS: [(Round, &str); 12] = [
    (Round::Kill, "`kill -9`"),
    (Round::PowerFailure, "power failure"),
    (Round::Stop, "clean stop"),
    (Round::Pause, "pause"),
    (Round::Partition, "partition"),
    (Round::OneWayCut, "one-way cut"),
    (Round::LinkLoss, "one of two links lost"),
    (Round::PacketLoss, "packet loss"),
    (Round::Setting, "setting changed"),
    (Round::KeyRotation, "key rotated"),
    (Round::Restart, "`corosyncctl restart`"),
    (Round::NodeChange, "node added or removed"),
];

struct Unfenced {
    testbed: Testbed,
    random: fastrand::Rng,
    /// The values that `totem.token` may have. There are two after a command whose outcome is
    /// unknown.
    tokens: Vec<u32>,
}

fn the_cluster_outlasts_random_faults_and_administration() -> Outcome {
    let Some(plan) = SoakPlan::from_env() else {
        return Outcome::Skipped("it takes an hour: see tests/run soak".to_owned());
    };
    let mut random = fastrand::Rng::with_seed(plan.seed);
    let mut soak = Unfenced {
        testbed: Testbed::start(plan.seed, random.fork()),
        random,
        tokens: vec![TOKEN_MS],
    };
    let result = panic::catch_unwind(AssertUnwindSafe(|| {
        soak.testbed.recover();
        soak.testbed.ban_eldest();
        plan.run(&mut soak);
    }));
    let table = soak.testbed.figures.table(result.is_ok());
    println!("\n{table}");
    if let Err(panic) = result {
        // The logs are kept while the cluster is dropped.
        panic::resume_unwind(panic);
    }
    Outcome::Holds
}

impl Soak for Unfenced {
    type Round = (Round, &'static str);

    fn rounds() -> Vec<Self::Round> {
        ROUNDS.to_vec()
    }

    fn random(&mut self) -> &mut fastrand::Rng {
        &mut self.random
    }

    fn play_round(&mut self, (round, name): Self::Round) {
        self.testbed.figures.begin_round(name);
        self.play(round);
        self.testbed.recover();
        self.check_token();
        let calm = self.time(2_000, 6_000);
        self.testbed.undisturbed(|testbed| testbed.rest(calm));
    }

    fn checkpoint(&mut self, is_warm_up: bool) {
        self.testbed.checkpoint(is_warm_up);
    }
}

impl Unfenced {
    /// Causes a fault and ends it, or runs a command.
    fn play(&mut self, round: Round) {
        let nodes = self.testbed.nodes.clone();
        let any = self.choose(&nodes);
        let mortal = self.choose(&without(&nodes, &[ELDEST]));
        let is_aimed = self.random.bool();
        let mortal = self
            .testbed
            .resource_on
            .filter(|_| is_aimed)
            .unwrap_or(mortal);
        let others = without(&nodes, &[mortal]);
        match round {
            Round::Kill => self.amid_a_command(&others, |soak| {
                soak.testbed.kill(mortal);
                // As an administrator might.
                soak.testbed.wait(Duration::from_secs(1));
                soak.testbed.start_daemon(mortal);
            }),
            Round::PowerFailure => self.amid_a_command(&others, |soak| {
                soak.testbed.power_off(mortal);
                soak.hold(&others);
                soak.testbed.boot(mortal);
            }),
            Round::Stop => {
                self.testbed.stop_pacemaker(mortal);
                self.testbed.terminate(mortal);
                self.amid_a_command(&others, |soak| soak.hold(&others));
                self.testbed.boot(mortal);
            }
            Round::Pause => self.amid_a_command(&without(&nodes, &[any]), |soak| {
                let time = soak.time(200, 12_000);
                soak.testbed.pause(any, time);
            }),
            Round::Partition => {
                let mut sides = nodes.clone();
                self.random.shuffle(&mut sides);
                let minority = sides[..self.random.usize(1..=2)].to_vec();
                let rest = without(&nodes, &minority);
                self.amid_a_command(&nodes, |soak| {
                    soak.testbed
                        .note(format_args!("cutting {minority:?} from {rest:?}"));
                    soak.testbed.cluster.network().cut(&minority, &rest);
                    soak.hold(&rest);
                    soak.testbed.cluster.network().heal();
                });
            }
            Round::OneWayCut => {
                let mut to = without(&nodes, &[any]);
                self.random.shuffle(&mut to);
                to.truncate(self.random.usize(1..=to.len()));
                self.amid_a_command(&nodes, |soak| {
                    soak.testbed
                        .note(format_args!("dropping packets from {any} to {to:?}"));
                    soak.testbed.cluster.network().cut_one_way(&[any], &to);
                    soak.wait_and_heal();
                });
            }
            Round::LinkLoss => {
                let (link, time) = (self.random.u8(..2), self.time(2_000, 12_000));
                self.testbed.note(format_args!("cutting link {link}"));
                self.testbed.undisturbed(|testbed| {
                    testbed.cluster.network().lose_on(link, 100);
                    testbed.wait(time);
                    testbed.cluster.network().heal();
                });
            }
            Round::PacketLoss => self.amid_a_command(&nodes, |soak| {
                let percent = soak.random.u8(1..=20);
                soak.testbed
                    .note(format_args!("dropping {percent} % of all packets"));
                soak.testbed.cluster.network().lose(percent);
                soak.wait_and_heal();
            }),
            Round::Setting => {
                let token = self.new_token();
                self.testbed.undisturbed(|testbed| {
                    testbed.succeed(any, &format!("config set totem.token {token}"));
                });
                self.tokens = vec![token];
            }
            Round::KeyRotation => {
                let before = self.testbed.key();
                self.testbed
                    .undisturbed(|testbed| drop(testbed.succeed(any, "key rotate")));
                assert_ne!(self.testbed.key(), before, "the key is new");
            }
            Round::Restart => {
                // In production, a unit does this with the node in standby.
                self.testbed.stop_pacemaker(mortal);
                let asked = self.choose(&others);
                let tool = self
                    .testbed
                    .start_tool(asked, &format!("restart node{mortal}"));
                self.testbed.await_exit(mortal, Ended::Exit(33));
                self.testbed.boot(mortal);
                self.testbed.finish_tool(tool, &[0]);
            }
            Round::NodeChange if nodes.contains(&GUEST) => {
                let asked = self.choose(&without(&nodes, &[GUEST]));
                self.testbed.remove_guest(asked);
            }
            Round::NodeChange => {
                let invitation = self.testbed.succeed(any, &format!("node add node{GUEST}"));
                self.testbed.add_guest(input(invitation.trim_end()));
            }
        }
    }

    /// Starts a command on one of these nodes at about the moment of a fault. A change may be
    /// refused or interrupted, but must then be on all nodes or on none.
    fn amid_a_command(&mut self, nodes: &[NodeNumber], fault: impl FnOnce(&mut Self)) {
        let (node, token, kind) = (self.choose(nodes), self.new_token(), self.random.usize(..6));
        let setting = format!("config set totem.token {token}");
        let line = [
            &setting,
            &setting,
            "key rotate",
            "doctor",
            "status",
            "history",
        ][kind];
        let tool = self.testbed.start_tool(node, line);
        std::thread::sleep(self.time(0, 150));
        fault(self);
        // Also a refusal, no quorum, an unfinished or unknown outcome, a timeout, and the findings
        // of `doctor`.
        let (status, _) = self
            .testbed
            .finish_tool(tool, &[0, 1, 3, 4, 5, 6, 8, 10, 11]);
        match status {
            _ if line != setting => {}
            0 => self.tokens = vec![token],
            4..=6 => self.tokens.push(token),
            _ => {}
        }
    }

    /// Lets a fault last: either for a random time, or until the rest of the cluster has taken the
    /// resource over.
    fn hold(&mut self, rest: &[NodeNumber]) {
        let time = self.time(300, 10_000);
        if self.random.bool() && 2 * rest.len() > self.testbed.nodes.len() {
            self.testbed.await_cluster(rest);
        } else {
            self.testbed.wait(time);
        }
    }

    fn wait_and_heal(&mut self) {
        let time = self.time(1_000, 12_000);
        self.testbed.wait(time);
        self.testbed.cluster.network().heal();
    }

    fn check_token(&mut self) {
        let token = self.testbed.token();
        assert!(
            self.tokens.contains(&token),
            "totem.token is {token}, but the commands say {:?}",
            self.tokens
        );
        self.tokens = vec![token];
    }

    fn new_token(&mut self) -> u32 {
        self.random.u32(TOKEN_MS..2 * TOKEN_MS)
    }

    fn time(&mut self, least_ms: u64, most_ms: u64) -> Duration {
        Duration::from_millis(self.random.u64(least_ms..=most_ms))
    }

    fn choose(&mut self, nodes: &[NodeNumber]) -> NodeNumber {
        *self.random.choice(nodes).expect("there are nodes")
    }
}

fn without(nodes: &[NodeNumber], left_out: &[NodeNumber]) -> Vec<NodeNumber> {
    nodes
        .iter()
        .copied()
        .filter(|node| !left_out.contains(node))
        .collect()
}
