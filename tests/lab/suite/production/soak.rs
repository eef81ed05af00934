//! Random faults and administration for `SOAK_MINUTES`, once with each kind of fencing. `SEED`
//! repeats the sequence of rounds, though not their timing. The method is in
//! `docs/internals/testing.md`.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use lab::{
    NodeNumber,
    production::{Fault, Fencing, Setup, Testbed, Topology, Violation},
    sandbox::Test,
    soak::{Soak, SoakPlan},
    system_tests,
};

use super::{MACHINES, on_testbed};

pub(super) fn tests() -> Vec<Test> {
    if SoakPlan::from_env().is_none() {
        return Vec::new();
    }
    system_tests![
        [MACHINES] power_fencing_outlasts_random_rounds,
        [MACHINES] diskless_sbd_outlasts_random_rounds,
        [MACHINES] sbd_with_a_disk_outlasts_random_rounds,
    ]
}

fn power_fencing_outlasts_random_rounds() {
    soak(Fencing::Power);
}

fn diskless_sbd_outlasts_random_rounds() {
    soak(Fencing::DisklessSbd);
}

fn sbd_with_a_disk_outlasts_random_rounds() {
    soak(Fencing::SbdWithDisk);
}

#[derive(Clone, Copy, Debug)]
enum Round {
    /// Its node is fenced.
    Failure(Fault),
    /// It moves the resource.
    RollingUpgrade,
    /// This and the following rounds must leave the nodes and the resource alone.
    LinkLoss,
    PacketLoss,
    Command(&'static str),
}

const COMMANDS: [&str; 4] = [
    "corosyncctl key rotate",
    // The other rounds get the default again.
    "corosyncctl config set totem.token 4000 && corosyncctl config set totem.token 3000",
    "daemon=$(pidof -s corosync); kill -STOP $daemon; sleep 2; kill -CONT $daemon",
    "corosyncctl takeover --back && corosyncctl takeover",
];

fn soak(fencing: Fencing) {
    let plan = SoakPlan::from_env().expect("SOAK_MINUTES is set");
    println!("repeat: tests/run soak --seed {}", plan.seed);
    let random = fastrand::Rng::with_seed(plan.seed);
    let setup = Setup {
        links: 2,
        has_dependent: true,
        ..Setup::new(fencing, Topology::ThreeNodes)
    };
    on_testbed(setup, |testbed| {
        plan.run(&mut Fenced { testbed, random });
        testbed.outlast_watchdog()
    });
}

struct Fenced<'a> {
    testbed: &'a mut Testbed,
    random: fastrand::Rng,
}

impl Soak for Fenced<'_> {
    type Round = Round;

    fn rounds() -> Vec<Round> {
        let mut rounds = vec![Round::RollingUpgrade, Round::LinkLoss, Round::PacketLoss];
        rounds.extend(COMMANDS.map(Round::Command));
        let faults = Fault::all(Topology::ThreeNodes);
        rounds.extend(faults.into_iter().map(Round::Failure));
        rounds
    }

    fn random(&mut self) -> &mut fastrand::Rng {
        &mut self.random
    }

    fn play_round(&mut self, round: Round) {
        let setup = self.testbed.setup;
        let any = self.random.u8(1..=3);
        let node = if self.random.bool() {
            self.testbed.writer().node
        } else {
            any
        };
        println!("round: {:?}: node{node}: {round:?}", setup.fencing);
        if let Err(violation) = play(self.testbed, round, node, &mut self.random) {
            panic!("{setup}: {violation}");
        }
    }
}

fn play(
    testbed: &mut Testbed,
    round: Round,
    node: NodeNumber,
    random: &mut fastrand::Rng,
) -> Result<(), Violation> {
    match round {
        Round::Command(command) => return testbed.operate(node, command).map(drop),
        Round::Failure(fault) => {
            // The fault may interrupt this change, so any outcome of it is right.
            let mut change = testbed
                .machines
                .command(node % 3 + 1, "corosyncctl key rotate");
            let mut change = change.stdout(Stdio::null()).spawn().expect("run nsenter");
            let result = testbed.fail(node, fault);
            change.wait().expect("wait for a child");
            return result.map(drop);
        }
        Round::RollingUpgrade => {
            let upgrade = "dpkg --install /opt/ours.deb && corosyncctl restart --rolling";
            testbed.machines.run(node, upgrade);
            return testbed.await_health();
        }
        Round::LinkLoss => testbed.machines.network().lose_on(random.u8(..2), 100),
        Round::PacketLoss => testbed.machines.network().lose(random.u8(1..=10)),
    }
    let writer = testbed.writer();
    let end = Instant::now() + Duration::from_secs(random.u64(5..20));
    testbed.wait("the end of the round", |_| Instant::now() >= end)?;
    testbed.recover()?;
    if testbed.writer().first_write != writer.first_write {
        return Err(Violation::ResourceStopped);
    }
    Ok(())
}
