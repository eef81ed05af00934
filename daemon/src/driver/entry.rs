//! How a node comes to look for its ring: its stored state is read, and then an interface has one of its addresses. Until
//! then it is outside any ring, and programs are answered.

use std::time::Duration;

use config::Config;
use protocol::{Instant, RingSeq};
use tracing::{error, info};
use votes::VoteHistory;

use super::{Driver, sockets::Sockets};
use crate::{
    key,
    state_dir::{Loaded, LoadedVotes, Origin, StateDir, Unusable},
};

/// What a node needs before it looks for a ring.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(super) sockets: Sockets,
    /// The differentiated services code point of all packets.
    dscp: u8,
    /// The cluster's tag in all packets.
    cluster_tag: u16,
    state: StateDir,
    /// Votes are stored only with a quorum provider.
    has_votes: bool,
    step: Step,
}

/// The next thing that the node needs.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The state of its earlier incarnations. If the disk does not respond by `until`, that state counts as unusable.
    State { until: Instant },
    /// A socket on one of its links.
    Socket { stored: RingSeq },
    /// Nothing.
    Nothing,
}

/// How long a node waits until its state directory is read.
const READ_MAX: Duration = Duration::from_secs(3);

impl Entry {
    /// The entry of a node with this configuration and state directory.
    pub(crate) fn new(config: &Config, state: StateDir) -> Self {
        Self {
            sockets: Sockets::new(config.cluster.local.bound.clone()),
            dscp: config.ip_dscp,
            cluster_tag: key::cluster_tag(config),
            state,
            has_votes: config.quorum.is_some(),
            step: Step::Nothing,
        }
    }

    /// When to go on, at the latest.
    pub(super) fn due(&self) -> Option<Instant> {
        match self.step {
            Step::State { until } => Some(until),
            Step::Socket { .. } | Step::Nothing => self.sockets.due(),
        }
    }
}

impl Driver<'_> {
    /// Begins to read the stored state.
    pub(super) fn begin_entry(&mut self, now: Instant) {
        self.store.read();
        self.entry.step = Step::State { until: now + READ_MAX };
        let file = self.entry.state.ring_seq_file();
        self.node.wait_for(now, &format!("this node's stored state in {}", file.display()));
    }

    /// Gives all packets this differentiated services code point, also if the socket does not exist yet.
    pub(super) fn mark(&mut self, dscp: u8) {
        if self.entry.dscp != dscp {
            self.entry.dscp = dscp;
            self.endpoint.mark(dscp);
        }
    }

    /// Takes the next steps, as far as they are possible now.
    pub(super) fn continue_entry(&mut self, now: Instant) {
        if let Step::State { until } = self.entry.step {
            let found = match self.store.take_found() {
                Some(found) => found,
                None if until <= now => self.store.give_up(),
                None => return,
            };
            tell_loaded(&self.entry.state, &found.ring_seq);
            if self.entry.has_votes {
                self.node.restore_votes(history(&self.entry.state, found.votes));
            }
            self.entry.step = Step::Socket { stored: found.ring_seq.ring_seq };
        }
        if self.entry.sockets.due().is_some_and(|at| at <= now) {
            self.bind(now);
        }
    }

    /// Uses the addresses of a new configuration from the next turn on.
    pub(super) fn move_sockets(&mut self, now: Instant, config: &Config) {
        // Until then, the other nodes use the old addresses.
        let until = self.node.next_move().unwrap_or(now);
        self.entry.sockets.change(now, config.cluster.local.bound.clone(), until);
    }

    /// Binds to the node's addresses, as far as possible. With the first one, the node looks for its ring.
    fn bind(&mut self, now: Instant) {
        let Entry { sockets, dscp, cluster_tag, .. } = &mut self.entry;
        sockets.open(now, &mut self.endpoint, |socket| {
            socket.mark(*dscp);
            socket.filter(*cluster_tag);
        });
        if let Step::Socket { stored } = self.entry.step {
            if let Some(failed) = self.entry.sockets.failure() {
                self.ending = Some(failed.exit(self.launch));
                return;
            }
            if self.entry.sockets.any_open() {
                self.entry.step = Step::Nothing;
                self.node.enter(now, stored);
            } else {
                self.node.wait_for(now, &self.entry.sockets.awaited());
            }
        }
        for event in self.entry.sockets.report(now) {
            self.observer.note_own(&event);
        }
        self.carry_out(now);
        self.tell_status();
        self.launch.succeed();
    }
}

fn tell_loaded(state: &StateDir, loaded: &Loaded) {
    let file = state.ring_seq_file();
    let file = file.display();
    match &loaded.origin {
        Origin::Stored => {
            info!(ring.seq = %loaded.ring_seq, "ring sequence is read from the state directory");
        }
        Origin::Missing => info!(%file, "no ring sequence is stored: this is the first start of this node"),
        Origin::Unusable(Unusable::Corosync) => info!(
            %file, ring.seq = %loaded.ring_seq,
            "the stored ring sequence is corosync's: continuing with a number far above any that this node has used"
        ),
        Origin::Unusable(cause) => error!(
            %file, %cause, ring.seq = %loaded.ring_seq,
            "cannot use the stored ring sequence: continuing with a number far above any that this node has used"
        ),
    }
}

/// Logs the votes that earlier incarnations of this node have stored, and converts them for the node.
fn history(state: &StateDir, votes: LoadedVotes) -> VoteHistory {
    let file = state.votes_file();
    let file = file.display();
    match votes {
        LoadedVotes::Stored(memory) => {
            let (number, expected) = (memory.voter_set.number, memory.voter_set.expected);
            info!(
                changes = number,
                expected,
                highest = memory.expected_max,
                "votes are read from the state directory"
            );
            VoteHistory::Stored(memory)
        }
        LoadedVotes::Missing => {
            info!(%file, "no votes are stored: using the votes of the configuration file");
            VoteHistory::FirstStart
        }
        LoadedVotes::Unusable(cause) => {
            error!(
                %file, %cause,
                "cannot use the stored votes: this node's vote counts again when all nodes are present or it joins a \
                 quorate partition"
            );
            VoteHistory::Unreadable
        }
    }
}
