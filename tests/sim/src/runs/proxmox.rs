//! Rounds of faults on a Proxmox cluster, judged by the history of a model of pmxcfs.
//!
//! After a round, all nodes must write again, have the same database, and lack no write that any
//! of them has acknowledged. A lock of Proxmox is such a write, so it cannot have had two holders.

mod cluster;
mod excuse;
mod ledger;
mod process;
mod replica;

use std::{fmt, time::Duration};

pub use self::excuse::Excuse;
use self::{
    cluster::{Cluster, START},
    excuse::Fork,
    ledger::{Database, Ledger},
};
use crate::{
    arbitration,
    faults::TimedFault,
    rng::Rng,
    world::{Options, Seed, Timing},
};

/// A cluster and its faults.
#[derive(Clone, Debug)]
pub struct Round {
    seed: u64,
    nodes: usize,
    /// The settings of the daemons.
    pub options: Options,
    faults: Vec<TimedFault>,
    /// The longest time that pmxcfs needs for one event, and that a writer waits between two writes.
    event_time_max: Duration,
    write_pause_max: Duration,
    /// Who writes, and when.
    pub load: Load,
    /// The indices of the nodes whose pmxcfs needs half a second to store a write, until the last
    /// fault ends.
    pub slow_databases: Vec<usize>,
}

/// How the nodes write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Load {
    /// Each node has one writer, which never rests.
    Steady,
    /// The node of the first fault has several writers when that fault strikes. Afterwards there is
    /// only one write until the group is whole again, so a few unacknowledged ones outnumber it.
    Burst,
}

/// A round that has kept the promise.
#[derive(Debug)]
pub struct RoundResult {
    /// Why a write was lost all the same.
    pub excuse: Option<Excuse>,
    /// For each Proxmox host, the longest time between two acknowledged writes.
    pub gaps: Vec<Duration>,
    /// The time in which a daemon ran, and none had quorum.
    pub without_quorum: Duration,
    /// The groups of half of the nodes that have acknowledged writes, in their order.
    pub writing_halves: Vec<Vec<usize>>,
    /// How often a pmxcfs has read a write without quorum, which makes it leave its group.
    pub discarded_writes: usize,
}

/// All nodes must write again within this time after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

impl Round {
    /// The round of a seed. Four seeds in a row have three, four, five and two nodes. The even clusters have
    /// a further vote: an arbiter in the first 16 of 32 seeds, and corosync-qdevice in the rest. The
    /// first four of eight have the timeouts of the file that pvecm writes.
    pub fn draw(seed: u64) -> Self {
        let mut dice = Rng::new(seed);
        let nodes = [3, 4, 5, 2][(seed % 4) as usize];
        let mut options = arbitration::options(nodes, &[0]);
        if nodes % 2 == 1 {
            options.quorum = Some(votes::Options::default());
        }
        if nodes % 2 == 1 || seed % 32 >= 16 {
            options.arbiters.clear();
        }
        if seed % 8 < 4 {
            options.timing = Timing::of_file(
                nodes,
                "failure_detection = 'compatible'\ntoken_coefficient = 125",
            );
        }
        options.groups.clear();
        options.proxmox_hosts = nodes;
        let timeouts = [
            options.timing.token_timeout,
            options.timing.peer_timeout,
            options.timing.peer_timeout + process::RECONNECT,
            process::RECONNECT,
            Duration::from_secs(15),
        ];
        let mut round = Self {
            seed,
            nodes,
            options,
            faults: TimedFault::draw(&mut dice, nodes, &timeouts),
            event_time_max: Duration::from_micros(*dice.pick(&[50, 500, 5_000])),
            write_pause_max: Duration::from_millis(*dice.pick(&[120, 400, 1_000])),
            load: *dice.pick(&[Load::Steady, Load::Steady, Load::Burst]),
            slow_databases: Vec::new(),
        };
        TimedFault::draw_further(&mut round.faults, &mut dice, nodes, &timeouts);
        TimedFault::draw_state_dirs(&mut round.faults, &mut dice, nodes);
        round
    }

    /// The cluster of a seed with other faults, in their [text form](crate::faults).
    pub fn with_faults(seed: u64, faults: &str) -> Self {
        let round = Self::draw(seed);
        Self {
            faults: TimedFault::parse_all(faults, round.nodes),
            ..round
        }
    }

    /// The size of its cluster and the further voter, in words.
    pub fn cluster_name(&self) -> String {
        let voter = if self.has_qdevice() {
            " and corosync-qdevice"
        } else if self.options.arbiters.is_empty() {
            ""
        } else {
            " and an arbiter"
        };
        format!("{} nodes{voter}", self.nodes)
    }

    /// Whether it has one fault at most. Those of state directories do not count.
    pub fn has_single_fault(&self) -> bool {
        let faults = self.faults.iter();
        faults.filter(|it| !it.kind.is_of_state_dir()).count() < 2
    }

    fn has_qdevice(&self) -> bool {
        self.nodes.is_multiple_of(2) && self.options.arbiters.is_empty()
    }

    fn repetition(&self) -> Seed {
        Seed {
            value: self.seed,
            repeat: self.to_string(),
        }
    }

    /// Plays the round.
    ///
    /// # Errors
    /// The promise is broken. The text begins with the name of the property.
    pub fn play(&self) -> Result<RoundResult, String> {
        let mut cluster = Cluster::start(self);
        let last = self.faults.iter().map(|fault| fault.end()).max();
        cluster.run_for(START + last.unwrap_or_default());
        await_writes(&mut cluster)?;
        cluster.are_writers_on = false;
        let database =
            |cluster: &Cluster<'_>, node: usize| cluster.hosts[node].process.replica.database;
        let hosts = 0..cluster.hosts.len();
        let are_equal = (0..RECOVERY_MAX.as_secs()).any(|_| {
            cluster.run_for(Duration::from_secs(1));
            // pmxcfs may store the writes of different nodes in different orders after a sync.
            let files = |node| cluster.around.ledger.writes(database(&cluster, node));
            hosts.clone().all(|node| files(node) == files(0))
        });
        if !are_equal {
            return Err("same files: the databases differ".to_owned());
        }
        cluster.around.world.check_invariants();

        let ledger = &cluster.around.ledger;
        let kept = database(&cluster, 0);
        let mut excuse = None;
        if let Some([first, newer]) = ledger.fork(kept, &cluster.around.world.history) {
            // An excuse for the first write does not cover those that its group made afterwards.
            for older in ledger.missed_writes(first, newer, kept) {
                let story =
                    || format!("acknowledged writes: only one is left of {older:?} and {newer:?}");
                let fork = Fork {
                    older,
                    newer,
                    ledger,
                };
                excuse = excuse.max(Some(self.excuse(&fork, kept).ok_or_else(story)?));
            }
        }
        let groups = ledger.acknowledged.iter().map(|it| &it.group);
        let halves = groups.filter(|group| 2 * group.len() == self.nodes);
        let mut writing_halves: Vec<_> = halves.cloned().collect();
        writing_halves.dedup();
        Ok(RoundResult {
            excuse,
            gaps: hosts.map(|node| longest_gap(ledger, node)).collect(),
            without_quorum: cluster.without_quorum,
            writing_halves,
            discarded_writes: ledger.discarded.len(),
        })
    }

    /// Why the history was allowed to fork, so that only the database `kept` is left.
    fn excuse(&self, fork: &Fork<'_>, kept: Database) -> Option<Excuse> {
        if self.has_single_fault() {
            return None;
        }
        // A member that runs is at most a few events behind the writer.
        let lag = 20 * self.event_time_max;
        let have_failed_writes_won = fork.ledger.have_failed_writes_won(kept);
        fork.excuse_of_members(lag)
            .or(have_failed_writes_won.then_some(Excuse::FailedWritesWon))
    }

    /// A round that fails like this one, with fewer and shorter faults if possible.
    #[must_use]
    pub fn shrink(self, story: &str) -> Self {
        let property = story.split(':').next().unwrap_or_default();
        let mut smaller = Vec::new();
        for (index, fault) in self.faults.iter().enumerate() {
            let mut without = self.clone();
            without.faults.remove(index);
            smaller.insert(0, without);
            let seconds = fault.lasts.as_secs() * 3 / 4;
            if seconds > 0 {
                let mut shorter = self.clone();
                shorter.faults[index].lasts = Duration::from_secs(seconds);
                smaller.push(shorter);
            }
        }
        let fails = |round: &Self| round.play().is_err_and(|it| it.starts_with(property));
        smaller
            .into_iter()
            .find(fails)
            .map_or(self, |it| it.shrink(story))
    }
}

/// The command that repeats it.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(ToString::to_string).collect();
        write!(
            f,
            "FROM={} SEEDS=1 FAULTS='{}' cargo test --profile gate --workspace --test simulator -- proxmox::random",
            self.seed,
            faults.join(" ")
        )
    }
}

/// Runs until each node has completed a new write in a group of all.
fn await_writes(cluster: &mut Cluster<'_>) -> Result<(), String> {
    let since = cluster.around.world.now();
    let hosts = cluster.hosts.len();
    loop {
        let acknowledged = cluster.around.ledger.acknowledged.iter().rev();
        let new = acknowledged.take_while(|it| it.at > since);
        let new = new.filter(|it| it.write.sent > since && it.group.len() == hosts);
        let Some(node) = (0..hosts).find(|node| new.clone().all(|it| it.write.node != *node))
        else {
            return Ok(());
        };
        if cluster.around.world.now().since(since) >= RECOVERY_MAX {
            return Err(format!(
                "recovery: node {} does not write with all others",
                node + 1
            ));
        }
        cluster.run_for(Duration::from_millis(500));
    }
}

fn longest_gap(ledger: &Ledger, node: usize) -> Duration {
    let own = ledger
        .acknowledged
        .iter()
        .filter(|it| it.write.node == node);
    let gaps = own
        .clone()
        .zip(own.skip(1))
        .map(|(one, next)| next.at.since(one.at));
    gaps.max().unwrap_or_default()
}
