//! What a node needs before it looks for a ring: its stored state, and the certainty that no other
//! daemon has its port. Until then it is outside any ring, but already serves clients.
//!
//! It needs no socket. A node whose address is wrong forms a ring of one, like a node whose cable is
//! pulled, because the repair of that address can need a reload or forced quorum.

use config::Config;
use protocol::Instant;
use services::executive::{NodeInput, Restored};
use tracing::{error, info};
use votes::VoteHistory;

use super::{executor::Executor, network::Network};
use crate::{
    clock::unix_time,
    start_error::StartError,
    state_dir::{
        Loaded, LoadedVotes, Origin, StateDir, Unusable,
        last_boot::{self, MachineBoot},
    },
};

/// Startup progress. Afterwards, it retries the sockets that are missing.
#[derive(Debug)]
pub(crate) struct Startup {
    state: StateDir,
    boot: MachineBoot,
    /// Votes are stored only with a quorum provider.
    has_votes: bool,
    step: Step,
}

/// The next thing that the node needs.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The state of its earlier incarnations. There is no time limit: a node that went on without
    /// its votes would overwrite them, and could help a second partition to quorum.
    State,
    /// The outcome of its first attempt to bind.
    Socket { restored: Restored },
    /// Nothing.
    Nothing,
}

impl Startup {
    /// Creates the startup state for a node with this configuration and state directory.
    pub(crate) fn new(config: &Config, state: StateDir) -> Self {
        Self {
            state,
            boot: MachineBoot::current(),
            has_votes: config.executive.quorum.is_some(),
            step: Step::Nothing,
        }
    }

    /// When to call [`Self::advance`] at the latest.
    pub(super) fn due(&self, network: &Network) -> Option<Instant> {
        match self.step {
            Step::State => None,
            Step::Socket { .. } | Step::Nothing => network.sockets.due(),
        }
    }

    /// Starts to read the stored state.
    pub(super) fn begin(&mut self, now: Instant, executor: &mut Executor<'_>) {
        executor.io.store.read();
        self.step = Step::State;
        let file = self.state.ring_seq_file();
        executor.node.handle(
            now,
            NodeInput::WaitFor(&format!("this node's stored state in {}", file.display())),
        );
    }

    /// Runs the startup steps that can proceed now.
    pub(super) fn advance(&mut self, now: Instant, executor: &mut Executor<'_>) {
        if matches!(self.step, Step::State) {
            if let Some((file, cause)) = executor
                .io
                .store
                .found()
                .and_then(|found| self.state.later_file(found))
            {
                let failed = StartError::LaterState(file, cause.to_string());
                return executor.shutdown.exit_now(failed.exit(executor.io.launch));
            }
            let Some(found) = executor.io.store.take_found() else {
                return;
            };
            log_loaded(&self.state, &found.ring_seq);
            let votes = if self.has_votes {
                history(&self.state, found.votes)
            } else {
                VoteHistory::FirstStart
            };
            let down_since = self
                .boot
                .down_since(&found.last_boot, last_boot::MARKER.as_ref());
            let restored =
                executor
                    .node
                    .restore(now, unix_time(), found.ring_seq.ring_seq, votes, down_since);
            self.step = Step::Socket { restored };
        }
        if executor
            .io
            .network
            .sockets
            .due()
            .is_some_and(|at| at <= now)
        {
            self.bind(now, executor);
        }
    }

    /// Binds the missing sockets. After the first attempt, the node looks for its ring.
    fn bind(&mut self, now: Instant, executor: &mut Executor<'_>) {
        executor.io.network.bind(now);
        let sockets = &mut executor.io.network.sockets;
        if let Step::Socket { restored } = self.step {
            if let Some(failed) = sockets.failure() {
                return executor.shutdown.exit_now(failed.exit(executor.io.launch));
            }
            if sockets.is_undecided() {
                return;
            }
            self.step = Step::Nothing;
            executor.node.handle(now, NodeInput::Enter(restored));
        }
        for event in sockets.report(now) {
            executor.io.observer.note_own(&event);
        }
        executor.carry_out(now);
        executor.publish_status();
        executor.io.launch.succeed();
    }
}

fn log_loaded(state: &StateDir, loaded: &Loaded) {
    let file = state.ring_seq_file();
    let file = file.display();
    match &loaded.origin {
        Origin::Stored => {
            info!(ring.seq = %loaded.ring_seq, "loaded the ring sequence from the state directory");
        }
        Origin::Missing => {
            info!(%file, "no ring sequence is stored: this is the first start of this node");
        }
        Origin::Unusable(Unusable::Corosync) => info!(
            %file, ring.seq = %loaded.ring_seq,
            "the stored ring sequence was written by the original corosync: continuing with a \
             number far above any that this node has used"
        ),
        Origin::Unusable(cause) => error!(
            %file, %cause, ring.seq = %loaded.ring_seq,
            "cannot use the stored ring sequence: continuing with a number far above any that \
             this node has used"
        ),
    }
}

/// Logs the votes that earlier incarnations of this node have stored, and converts them for the
/// node.
fn history(state: &StateDir, votes: LoadedVotes) -> VoteHistory {
    let file = state.votes_file();
    let file = file.display();
    match votes {
        LoadedVotes::Stored(votes) => {
            let voters = votes.known.decided.as_ref().map(|set| set.summary());
            let voters = voters.as_deref().unwrap_or("no voters yet");
            info!("loaded the votes from the state directory: {voters}");
            VoteHistory::Stored(votes)
        }
        LoadedVotes::Missing => {
            info!(
                %file,
                "no votes are stored: this node gets its vote from a partition with quorum, or \
                 when all nodes of a new cluster have met"
            );
            VoteHistory::FirstStart
        }
        LoadedVotes::Unusable(cause) => {
            error!(
                %file, %cause,
                "cannot use the stored votes: this node's vote counts again when all nodes are \
                 present or it joins a quorate partition"
            );
            VoteHistory::Unreadable
        }
    }
}
