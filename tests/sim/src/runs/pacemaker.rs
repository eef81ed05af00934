//! Rounds of faults under models of Pacemaker and sbd, with the shipped timeouts.
//!
//! | property | what holds |
//! |---|---|
//! | evicted for good | The sentence of decision 0027. |
//! | two writers | sbd has reset an evicted node before a fencer's wait for that is over, unless there is an [`Excuse`]. |
//! | healthy node | Faults of one node make no other exit or reset. |
//! | common fault | No node exits after a dead switch that has evicted none, nor after a pause of all that they leave within 3 s. |
//! | inside Pacemaker | Crashes of its daemons alone make no node exit. |
//! | recovery | In the end, all controllers have quorum together. |

mod cluster;
mod excuse;
mod stack;
mod stacks;

use std::{collections::BTreeSet, fmt, time::Duration};

use self::cluster::Cluster;
pub use self::{excuse::Excuse, stacks::Stacks};
use crate::{
    arbitration,
    faults::{FaultKind, TimedFault},
    rng::Rng,
    world::{Options, Seed, Timing},
};

/// A cluster and its faults.
#[derive(Clone, Debug)]
pub struct Round {
    seed: u64,
    nodes: usize,
    options: Options,
    /// The timeout of diskless sbd; the fencers wait twice as long. `None`: there is no fencing.
    watchdog: Option<Duration>,
    faults: Vec<TimedFault>,
}

/// What has happened in a round that has kept all properties.
#[derive(Debug)]
pub struct RoundResult {
    /// The nodes whose daemon has exited, or that sbd has reset.
    pub lost: BTreeSet<usize>,
    /// How often a controller with quorum has lost a node on which resources could run.
    pub evictions: usize,
    /// How often one has read of a lost quorum without a new view.
    pub lease_gaps: usize,
    /// How often one has read of a lost quorum when its node was in a majority again.
    pub late_reads: usize,
    /// Why a victim still ran when the wait for its reset was over.
    pub excuse: Option<Excuse>,
}

/// Machines that were paused together resume within this time.
const STAGGER_MAX: Duration = Duration::from_secs(3);

/// Enough for a reset, the delay of the next start, and a merge.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

impl Round {
    /// The round of a seed. Its remainders choose the cluster: by 8 the number of nodes, by 5 the
    /// fencing, and by 3 a new or a migrated file. An even cluster has an arbiter in the first 120 of
    /// 240 seeds, and corosync-qdevice in the rest.
    pub fn draw(seed: u64) -> Self {
        let mut dice = Rng::new(seed);
        let nodes = [3, 3, 5, 2, 3, 3, 5, 4][(seed % 8) as usize];
        let mut watchdog = [Some(5), Some(15), None, Some(5), Some(15)][(seed % 5) as usize]
            .map(Duration::from_secs);
        let mut options = arbitration::options(nodes, &[0]);
        if nodes % 2 == 1 {
            options.quorum = Some(votes::Options::default());
            options.arbiters.clear();
        } else if seed % 240 >= 120 {
            options.arbiters.clear();
            // sbd refuses a timeout below the device's `sync_timeout`.
            watchdog = watchdog.and(Some(votes::DeviceSettings::SYNC_TIMEOUT));
        }
        options.timing = if seed.is_multiple_of(3) {
            Timing::shipped(nodes)
        } else {
            Timing::migrated(nodes)
        };
        options.groups.clear();
        let Timing {
            token_timeout,
            peer_timeout,
            ..
        } = options.timing;
        let timeouts = [
            token_timeout,
            peer_timeout,
            peer_timeout,
            peer_timeout + watchdog.unwrap_or_default(),
        ];
        let mut faults = TimedFault::draw(&mut dice, nodes, &timeouts);
        TimedFault::draw_further(&mut faults, &mut dice, nodes, &timeouts);
        for fault in &mut faults {
            // A hang or the end of all of Pacemaker is for sbd alone to handle.
            if matches!(fault.kind, FaultKind::Hang | FaultKind::Kill) {
                fault.kind = *dice.pick(&FaultKind::INSIDE_PACEMAKER);
            }
        }
        if dice.chance(150) {
            let first = faults[0];
            let pause = |node| TimedFault {
                kind: FaultKind::Freeze,
                node,
                lasts: first.lasts
                    + Duration::from_millis(dice.below(api::milliseconds(STAGGER_MAX))),
                ..first
            };
            faults = (0..nodes).map(pause).collect();
        } else if let [first, second, ..] = &mut faults[..]
            && dice.chance(300)
        {
            // A sick node often has two faults. The first one stays, so only a reset ends it in time.
            second.node = first.node;
            first.lasts *= 3;
        }
        TimedFault::draw_state_dirs(&mut faults, &mut dice, nodes);
        Self {
            seed,
            nodes,
            options,
            watchdog,
            faults,
        }
    }

    /// The cluster of a seed with other faults, in their [text form](crate::faults).
    pub fn with_faults(seed: u64, faults: &str) -> Self {
        let round = Self::draw(seed);
        Self {
            faults: TimedFault::parse_all(faults, round.nodes),
            ..round
        }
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
    /// A property is broken. The text begins with its name.
    pub fn play(&self) -> Result<RoundResult, String> {
        let mut cluster = Cluster::start(self);
        cluster.run_until(cluster.start)?;
        let end = cluster.start + self.length();
        cluster.run_until(end + self.options.timing.peer_timeout)?;
        while !cluster.is_whole() {
            if cluster.world.now() > end + RECOVERY_MAX {
                return Err("recovery: not all controllers have quorum".to_owned());
            }
            cluster.run_until(cluster.world.now() + Duration::from_secs(1))?;
        }
        cluster.world.check_invariants();
        let result = RoundResult {
            lost: &cluster.resets | &cluster.world.evicted,
            evictions: cluster.stacks.evictions.len(),
            lease_gaps: cluster.stacks.lease_gaps,
            late_reads: cluster.stacks.late_reads,
            excuse: cluster.excuse,
        };
        if self
            .sick_node()
            .is_some_and(|sick| result.lost.iter().any(|node| *node != sick))
        {
            return Err(format!("healthy node: {result:?}"));
        }
        let is_inside = |it: &TimedFault| FaultKind::INSIDE_PACEMAKER.contains(&it.kind);
        if self.harmful_faults().all(is_inside) && !result.lost.is_empty() {
            return Err(format!("inside Pacemaker: {result:?}"));
        }
        let is_dead_switch = self.harmful_faults().all(|it| it.kind == FaultKind::Switch);
        let is_needless =
            is_dead_switch && result.evictions == 0 && !cluster.world.evicted.is_empty();
        if is_needless
            || self.is_short_common_pause() && (result.evictions > 0 || !result.lost.is_empty())
        {
            return Err(format!("common fault: {result:?}"));
        }
        Ok(result)
    }

    fn length(&self) -> Duration {
        self.faults
            .iter()
            .map(|it| it.end())
            .max()
            .unwrap_or_default()
    }

    /// The faults that can justify the loss of a node.
    fn harmful_faults(&self) -> impl Iterator<Item = &TimedFault> {
        self.faults.iter().filter(|it| !it.kind.is_of_state_dir())
    }

    /// The node that has all faults, if there is one. A pair cannot tell which end of its path is bad.
    fn sick_node(&self) -> Option<usize> {
        let node = self.harmful_faults().next()?.node;
        let is_own = |it: &TimedFault| {
            let is_shared = matches!(
                it.kind,
                FaultKind::Split | FaultKind::Switch | FaultKind::Dc | FaultKind::Qnetd
            ) || self.nodes == 2 && it.kind.is_of_network();
            it.node == node && !is_shared
        };
        self.harmful_faults().all(is_own).then_some(node)
    }

    /// Whether all machines pause together, and resume in time for their watchdogs and each other.
    fn is_short_common_pause(&self) -> bool {
        let last = self.length();
        let is_part = |it: &TimedFault| {
            it.kind == FaultKind::Freeze && it.start.is_zero() && last <= it.end() + STAGGER_MAX
        };
        self.harmful_faults().count() == self.nodes
            && self.harmful_faults().all(is_part)
            && self.watchdog.is_none_or(|it| last < it)
    }
}

/// The command that repeats it.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(ToString::to_string).collect();
        write!(
            f,
            "FROM={} SEEDS=1 FAULTS='{}' cargo test --profile gate --workspace --test simulator -- pacemaker::random",
            self.seed,
            faults.join(" ")
        )
    }
}
