//! Random faults and administration for `SOAK_MINUTES`, once with each kind of fencing. `SEED`
//! repeats the sequence of rounds, though not their timing. The method is in
//! `tests/lab/README.md`.

mod clients;
mod usage;

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use fastrand::Rng;
use lab::{
    NodeNumber,
    faults::{FaultKind, Round},
    production::{
        Setup, Violation,
        search::{ClusterKind, FaultCost, FencingSearch, PlacedRound},
    },
    rounds::{self, DISKS, setting, time_of_day},
    sandbox::{Need, Test},
    system_tests,
};

use self::{clients::Clients, usage::LeakCheck};
use super::MACHINES;

pub(super) fn tests() -> Vec<Test> {
    if setting("SOAK_MINUTES").is_none() {
        return Vec::new();
    }
    system_tests![
        [MACHINES, DISKS, Need::Libcpg, Need::Libquorum] power_fencing_outlasts_random_rounds,
        [MACHINES, DISKS, Need::Libcpg, Need::Libquorum] diskless_sbd_outlasts_random_rounds,
        [MACHINES, DISKS, Need::Libcpg, Need::Libquorum] sbd_with_a_disk_outlasts_random_rounds,
    ]
}

fn power_fencing_outlasts_random_rounds() {
    soak("migrated power three");
}

fn diskless_sbd_outlasts_random_rounds() {
    soak("migrated sbd three");
}

fn sbd_with_a_disk_outlasts_random_rounds() {
    soak("migrated sbd-disk three");
}

fn soak(cluster: &str) {
    let kind: ClusterKind = cluster.parse().expect("a cluster");
    let seed = setting("SEED").unwrap_or(0);
    let length = Duration::from_secs(60 * setting("SOAK_MINUTES").expect("it is set"));
    let mut soak = Soak {
        kind,
        search: FencingSearch::start(Setup {
            links: 2,
            ..kind.setup()
        }),
        random: Rng::with_seed(seed),
    };
    soak.log(&format!("repeat: tests/run soak --seed {seed}"));
    // It panics while the machines exist, so that their logs are kept.
    if let Err(violation) = soak.run(length) {
        panic!("{kind}: {violation}");
    }
}

struct Soak {
    kind: ClusterKind,
    search: FencingSearch,
    random: Rng,
}

impl Soak {
    fn run(&mut self, length: Duration) -> Result<(), Violation> {
        let start = Instant::now();
        let mut leaks = LeakCheck::new(&self.search.testbed, ELDEST);
        for command in COMMANDS.into_iter().cycle() {
            let clients = Clients::start(&self.search.testbed);
            self.lose_a_link();
            self.play_amid_a_command();
            let node = self.random.u8(1..=3);
            self.search.testbed.operate(node, command)?;
            let deliveries = clients.finish(&mut self.search.testbed)?;

            let is_warm_up = start.elapsed() < length / 3;
            let usage = leaks.check(&mut self.search.testbed, is_warm_up)?;
            self.log(&format!("{deliveries} deliveries; node{ELDEST}: {usage}"));
            if start.elapsed() > length {
                break;
            }
        }
        // These restart all daemons, so they come last.
        let testbed = &mut self.search.testbed;
        testbed.machines.run(2, ROLLING_UPGRADE);
        testbed.await_health()?;
        testbed.operate(3, "corosyncctl takeover --back && corosyncctl takeover")?;
        testbed.outlast_watchdog()
    }

    /// The other link must hide it.
    fn lose_a_link(&mut self) {
        let kind = FaultKind::Link(self.random.u8(..2));
        let length = Duration::from_secs(self.random.u64(2..=12));
        let round = PlacedRound {
            writer: self.random.u8(1..=3),
            faults: Round::single(kind, 1, length),
        };
        assert_eq!(self.play(&round), FaultCost::Nothing, "{round}");
    }

    /// The fault may interrupt the command, so any outcome of that is right.
    fn play_amid_a_command(&mut self) {
        let round = loop {
            let round = self.search.draw(self.random.u64(..));
            if self.search.spares(&round.faults, ELDEST) {
                break round;
            }
        };
        let command = self.random.choice(COMMANDS).expect("there are commands");
        let script = format!("sleep {}; {command}", self.random.f64() * 10.0);
        let mut command = self.search.testbed.machines.command(ELDEST, &script);
        let mut child = command.stdout(Stdio::null()).spawn().expect("run nsenter");
        self.play(&round);
        child.wait().expect("wait for a child");
    }

    fn play(&mut self, round: &PlacedRound) -> FaultCost {
        let outcome = self.search.run(round);
        self.log(&format!("{round}: {outcome}"));
        let breaches = outcome.breaches(self.search.testbed.setup, &round.faults);
        assert_eq!(breaches, [], "{}: {round}: {outcome}", self.kind);
        outcome.cost(&round.faults)
    }

    fn log(&self, text: &str) {
        rounds::log("soak", &format!("{} {}: {text}", time_of_day(), self.kind));
    }
}

/// The machine that no fault may cost, so that a leak adds up.
const ELDEST: NodeNumber = 1;

/// Between two rounds, each must succeed and leave the resource alone.
const COMMANDS: [&str; 4] = [
    "corosyncctl key rotate",
    // The rounds get the default again.
    "corosyncctl config set totem.token 4000 && corosyncctl config set totem.token 3000",
    "corosyncctl node add guest >/dev/null && corosyncctl node revoke guest",
    "corosyncctl status && corosyncctl history && { corosyncctl doctor || true; }",
];

const ROLLING_UPGRADE: &str = "dpkg --install /opt/ours.deb && corosyncctl restart --rolling";
