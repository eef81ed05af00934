//! Seeded runs for the choice of members, and their invariant: **members of a ring with a majority
//! that are undisturbed are together in the next ring**. So no node that flaps, restarts or waits
//! for admission takes a member's place.
//!
//! In each run one or two nodes flap, and one stalls the ring until it is damped. Meanwhile and afterwards, nodes are
//! cut off, killed, stopped and started, some of them without a link to one member. No client
//! sends, so that thousands of runs are cheap.
//!
//! There is one exception to the invariant. If the undisturbed members are no majority, and one of
//! them lacks a link to a node outside, a ring with quorum may need that node in its place.

use std::{collections::BTreeMap, time::Duration};

use protocol::{Instant, Member, ring::Configuration};

use crate::{
    ring_history::Happened,
    rng::Rng,
    world::{Options, Seed, Timing, World, matrix::NAMES},
};

/// What a run has checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Rings that followed a ring with a majority, counted on each undisturbed node.
    pub rings: u64,
    /// Those of them that were installed while a node outside was running and connected to all.
    pub rings_with_waiting_node: u64,
}

/// Plays the run of this seed.
///
/// # Errors
/// The first violation of the invariant.
pub fn run(seed: Seed) -> Result<Coverage, String> {
    let mut dice = Rng::new(!seed.value);
    let count = *dice.pick(&[3, 3, 4, 4, 4, 5, 5, 5, 5, 7]);
    let short = *dice.pick(&[Timing::compatible, Timing::for_token]);
    let timing =
        Timing::shipped_for(seed.value, count).unwrap_or_else(|| short(Duration::from_millis(400)));
    let options = Options {
        timing,
        groups: Vec::new(),
        quorum: dice.chance(500).then(votes::Options::default),
        crash_notifiers: dice.chance(500),
        ..Options::default()
    };
    let mut run = Run::new(
        World::started(seed, NAMES[..count].iter().copied(), options),
        dice,
    );
    run.play()?;
    Ok(run.coverage)
}

/// A cluster, and which of its nodes are disturbed.
struct Run {
    world: World,
    dice: Rng,
    nodes: Vec<Watched>,
    /// Two nodes without a link between them. They are never members of one ring.
    missing_link: Option<(usize, usize)>,
    /// By index of the incarnation: the number of its events that were checked, and the members of
    /// its last ring.
    seen: BTreeMap<usize, (usize, Vec<Member>)>,
    coverage: Coverage,
}

#[derive(Clone, Copy, Default)]
struct Watched {
    /// The incarnation, from its first ring until it is killed or asked to stop.
    member: Option<Member>,
    /// [`Instant::NEVER`] while the node is cut off.
    disturbed_until: Instant,
    /// When its last ring was last seen working.
    operational_at: Instant,
}

impl Run {
    fn new(world: World, dice: Rng) -> Self {
        let nodes = vec![Watched::default(); world.nodes().len()];
        let (seen, coverage) = Default::default();
        Self {
            world,
            dice,
            nodes,
            missing_link: None,
            seen,
            coverage,
        }
    }

    fn play(&mut self) -> Result<(), String> {
        let count = self.nodes.len();
        let mut flapping = vec![self.dice.index(count)];
        if count >= 5 && self.dice.chance(400) {
            flapping.push(self.dice.index(count));
        }
        self.await_ring()?;
        let timeout = self.timeout();
        for _ in 0..2 {
            flapping.iter().for_each(|&node| self.cut_off(node));
            self.wait(timeout..timeout * 3 / 2)?;
            if self.dice.chance(400) {
                let node = self.dice.index(count);
                self.restart(node)?;
            }
            flapping.iter().for_each(|&node| self.reconnect(node));
            self.await_ring()?;
        }
        self.nodes[flapping[0]].disturbed_until = Instant::NEVER;
        self.wait(timeout / 2..timeout)?;
        self.world.lose_tokens_to(flapping[0]);
        self.wait(timeout * 4..timeout * 5)?;
        self.reconnect(flapping[0]);
        for _ in 0..6 {
            self.disturb()?;
            self.wait(Duration::ZERO..timeout * 3 / 4)?;
        }
        self.wait(timeout * 3 / 2..timeout * 2)
    }

    /// The time after which a silent node is lost.
    fn timeout(&self) -> Duration {
        let timing = self.world.options.timing;
        timing.token_timeout.max(timing.peer_timeout)
    }

    /// One random fault or repair.
    fn disturb(&mut self) -> Result<(), String> {
        let node = self.dice.index(self.nodes.len());
        let is_off = !self.world.nodes()[node].is_up();
        match self.dice.below(10) {
            _ if self.is_cut_off(node) => self.reconnect(node),
            _ if is_off => self.world.start(node),
            0..=3 => self.restart(node)?,
            4..=6 => self.end(node)?,
            7 => self.cut_off(node),
            _ => {
                self.end(node)?;
                let other = self.dice.index(self.nodes.len());
                if other != node && self.missing_link.is_none() {
                    self.missing_link = Some((node, other));
                    self.apply_cuts();
                }
                self.world.start(node);
            }
        }
        Ok(())
    }

    fn restart(&mut self, node: usize) -> Result<(), String> {
        self.end(node)?;
        self.world.start(node);
        Ok(())
    }

    /// Kills a daemon, or stops it and waits until it has left.
    fn end(&mut self, node: usize) -> Result<(), String> {
        if self.dice.chance(500) {
            self.world.leave_node(node);
            let until = self.world.now() + self.timeout();
            while self.world.nodes()[node].is_up() && self.world.now() < until {
                self.step()?;
            }
        }
        self.world.crash(NAMES[node]);
        self.nodes[node].member = None;
        Ok(())
    }

    fn is_cut_off(&self, node: usize) -> bool {
        self.nodes[node].disturbed_until == Instant::NEVER
    }

    fn cut_off(&mut self, node: usize) {
        self.nodes[node].disturbed_until = Instant::NEVER;
        self.apply_cuts();
    }

    /// The node counts as disturbed until the others have noticed that it is back.
    fn reconnect(&mut self, node: usize) {
        self.nodes[node].disturbed_until = self.world.now() + self.timeout() * 2;
        self.apply_cuts();
    }

    fn apply_cuts(&mut self) {
        self.world.heal();
        let all = 0..self.nodes.len();
        let cut_off = all.clone().filter(|&node| self.is_cut_off(node));
        let pairs = cut_off.flat_map(|one| all.clone().map(move |other| (one, other)));
        for (one, other) in pairs.chain(self.missing_link).collect::<Vec<_>>() {
            self.world.cut([NAMES[one]], [NAMES[other]]);
        }
    }

    /// Waits until all nodes are in one ring.
    fn await_ring(&mut self) -> Result<(), String> {
        let until = self.world.now() + RETURN_MAX;
        let is_whole = |run: &Self| {
            let running = run
                .seen
                .iter()
                .filter(|(life, _)| !run.world.history.rings.lives[**life].ended);
            let all: Vec<_> = run.nodes.iter().filter_map(|node| node.member).collect();
            running.filter(|(_, (_, ring))| *ring == all).count() == run.nodes.len()
        };
        while !is_whole(self) {
            if self.world.now() >= until {
                return Err(format!(
                    "{}: the nodes are not in one ring after {RETURN_MAX:?}",
                    self.world.now()
                ));
            }
            self.step()?;
        }
        Ok(())
    }

    fn wait(&mut self, time: std::ops::Range<Duration>) -> Result<(), String> {
        let until = self.world.now() + self.dice.duration(time);
        while self.world.now() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Lets a moment pass, and checks the rings that were installed meanwhile.
    fn step(&mut self) -> Result<(), String> {
        self.world.run_for(STEP);
        let mut changes = Vec::new();
        let lives = self.world.history.rings.lives.iter().enumerate();
        for (index, life) in lives.filter(|(_, life)| !life.ended) {
            let (checked, last) = self.seen.entry(index).or_default();
            for (_, event) in &life.events[std::mem::replace(checked, life.events.len())..] {
                if let Happened::Configured(Configuration::Regular { members, .. }) = event {
                    self.nodes[life.node].member =
                        members.iter().copied().find(|m| m.node.get() == life.id);
                    changes.push((
                        life.node,
                        std::mem::replace(last, members.clone()),
                        members.clone(),
                    ));
                }
            }
        }
        changes
            .iter()
            .try_for_each(|(node, old, new)| self.check(*node, old, new))?;
        for (watched, machine) in self.nodes.iter_mut().zip(self.world.nodes()) {
            if machine
                .executive
                .as_ref()
                .is_some_and(|executive| executive.inspect().ring().is_operational())
            {
                watched.operational_at = self.world.now();
            }
        }
        Ok(())
    }

    /// The invariant, for a node that went from the ring `old` to the ring `new`.
    fn check(&mut self, node: usize, old: &[Member], new: &[Member]) -> Result<(), String> {
        // A node that was disturbed when the ring ended may be left out, however long the new one
        // takes.
        let (now, ended) = (self.world.now(), self.nodes[node].operational_at);
        let calm = |index: usize| {
            let (watched, machine) = (self.nodes[index], &self.world.nodes()[index]);
            watched
                .member
                .filter(|_| watched.disturbed_until <= ended && machine.is_up() && !machine.leaving)
        };
        let is_majority = |members: usize| 2 * members > self.nodes.len();
        if calm(node).is_none() || !is_majority(old.len()) {
            return Ok(());
        }
        let all = 0..self.nodes.len();
        let undisturbed: Vec<_> = all
            .clone()
            .filter_map(calm)
            .filter(|m| old.contains(m))
            .collect();
        if !is_majority(undisturbed.len()) && self.missing_link.is_some() {
            return Ok(());
        }
        let waits = |index: usize| {
            let member = self.nodes[index].member;
            !self.is_cut_off(index)
                && member.is_some_and(|m| !old.contains(&m) && !new.contains(&m))
        };
        let has_waiting_node = self.missing_link.is_none() && all.into_iter().any(waits);
        self.coverage.rings += 1;
        self.coverage.rings_with_waiting_node += u64::from(has_waiting_node);
        let ids = |members: &[Member]| {
            members
                .iter()
                .map(|member| member.node.get())
                .collect::<Vec<_>>()
        };
        match undisturbed.iter().find(|member| !new.contains(member)) {
            None => Ok(()),
            Some(lost) => Err(format!(
                "{now}: node {} went from the ring {:?} to {:?}, without the undisturbed node {}",
                node + 1,
                ids(old),
                ids(new),
                lost.node
            )),
        }
    }
}

/// The interval at which rings are checked.
const STEP: Duration = Duration::from_millis(10);
/// Longer than the longest wait of a damped node.
const RETURN_MAX: Duration = Duration::from_secs(40);
