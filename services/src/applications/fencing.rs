//! What the daemon does for Pacemaker and sbd. Nothing else in the daemon recognises these programs.
//! Decisions 0027 and 0030 have the reasons and the worst cases.
//!
//! | behaviour | trigger | harm prevented | tested with | mutation |
//! |---|---|---|---|---|
//! | peers do not learn of a crash early: no notice, and a restarted daemon is silent until its controller is back | Pacemaker or diskless sbd runs | Resources start elsewhere while they still run here. | Debian 12 | `CrashNoticeUnderPacemaker`, `RestartBeforeController` |
//! | the controller hears of a lost quorum later | the ring cannot deliver | Its outdated "no quorum" gets healthy nodes reset. | Debian 12 | `ControllerHearsLeaseGap` |
//! | a ring without the majority first; the ring does this for every client | this node was evicted | The controller acts on the others' loss with quorum. | Debian 12 | `EvictedMergesAtOnce` |
//! | the merge waits until that ring's events are read | the same | The controller erases the others' promotion scores. | Debian 12 | `RejoinBeforeRead` |
//! | a node that the others wait for exits: see [`evictions`] | diskless sbd, an eviction | Its return ends sbd's countdown, but not the others' wait. | Debian 12 | `EvictedNodeRejoins` |
//! | the vote of corosync-qdevice does not count: see [`Fencing::watch_vote`] | diskless sbd; neither lease nor vote | A turn ends sbd's countdown, but not the other half's wait. | Debian 12 | `EvictedHalfTakesVote`, `SurvivorRefusesVote` |
//! | sbd gets no sign of life, and a view without quorum is an exit | diskless sbd; the view is late, after a pause or a second failure | The countdown starts too late, and ends after that wait. | Debian 12 | `SbdReassuredAfterPause` |
//! | the fencer's messages wait: see [`FENCER_DELAY`] | diskless sbd, an eviction | With 5 s and 10 s, the wait ends before the reset. | Debian 12 | `FencerNotDelayed` |
//! | a returning quorum waits for stragglers | the same | After a dead switch, the last ports' nodes are reset. | Debian 12 | `StragglersEvicted` |
//!
//! Debian 12 has Pacemaker 2.1.5. Pacemaker 3 has run only random rounds, which need not have
//! reached each behaviour.

mod evictions;
mod view_deadline;

use std::time::Duration;

use api::FencingMode;
use bytes::Bytes;
use ipc::message::ClientId;
use protocol::{Instant, Member, NodeId, mutant};
use votes::lease::RingWatch;

use self::{
    evictions::Evictions,
    view_deadline::{ViewDeadline, ViewProgress},
};
use super::{HostFact, NodeFacts, Step, ViewDecision};
use crate::{
    current::Keeper,
    node::{
        outbox::Outbox,
        outlet::{Hold, Outlets, Release},
        time_limits::earlier,
    },
    votequorum::{VoteExchange, VoteOutcome},
};

/// The process groups of sbd, and of Pacemaker's controllers and fencers. Each name includes its
/// terminating zero.
const SBD_GROUP: &[u8] = b"sbd:cluster\0";
const CONTROLLER_GROUP: &[u8] = b"crmd\0";
const FENCER_GROUP: &[u8] = b"stonith-ng\0";

/// After a dead switch, the paths do not all return at the same moment. ARP retries once a second,
/// and a merge over a link that has just failed can take 3 s.
const STRAGGLER_WAIT: Duration = Duration::from_secs(4);

/// The head start that diskless sbd gets over Pacemaker's fencer.
///
/// With the usual timeouts of 5 s and 10 s, sbd needs all of the time for which the fencer waits.
/// And it starts to count only when its node has formed a ring and elected a controller. So after
/// an eviction, the fencer gets its messages a little late, which delays the start of its wait.
///
/// Only the fencer is delayed. If the whole view came later, a Pacemaker that is electing its
/// controller or shutting down would stall for so long that sbd resets its healthy node.
const FENCER_DELAY: Duration = Duration::from_secs(2);

/// Pacemaker needs about 2 s to start. It may not start at all.
const CONTROLLER_WAIT: Duration = Duration::from_secs(5);

/// One node's part in these rules.
#[derive(Debug)]
pub(super) struct Fencing {
    node: NodeId,
    /// The local sbd is known to have a disk, through which the others can reset this node.
    sbd_has_disk: bool,
    /// What [`Self::watch_clients`] has last seen.
    mode: FencingMode,
    evictions: Evictions,
    /// `None` once the token or a new view has shown what the others did meanwhile.
    pause: Option<Pause>,
    deadline: ViewDeadline,
    /// The end of the [`FENCER_DELAY`].
    fencer_waits_until: Option<Instant>,
    /// See [`Self::is_silent`].
    silent_until: Option<Instant>,
    /// See [`Self::watch_vote`].
    may_be_evicted: bool,
}

/// A time in which this daemon did not run.
#[derive(Clone, Copy, Debug)]
struct Pause {
    ended: Instant,
    /// When the others evict this node, unless they hear of it.
    eviction: Instant,
}

/// What runs on this node.
impl Fencing {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            sbd_has_disk: false,
            mode: FencingMode::None,
            evictions: Evictions::default(),
            pause: None,
            deadline: ViewDeadline::default(),
            fencer_waits_until: None,
            silent_until: None,
            may_be_evicted: false,
        }
    }

    pub(super) fn follow(&mut self, step: Step<'_>, node: &NodeFacts<'_>, out: &mut Outbox) {
        match step {
            Step::Host(HostFact::SbdHasDisk) => self.sbd_has_disk = true,
            Step::Host(HostFact::EndedUnderPacemaker) => self.handle_restart(node.now),
            Step::Pause { length, timeout } => self.handle_pause(node.now, length, timeout),
            Step::Quorum(view) => {
                if !view.is_quorate && node.is_stalled {
                    hold_quorum_loss(node, &mut out.outlets);
                }
                self.watch_clients(node);
                self.evictions.handle_view(view, self.has_pacemaker());
            }
            Step::Watch(ring) => {
                self.watch_clients(node);
                self.end_waits(node, out);
                self.watch_ring(ring, node);
                self.watch_vote(node);
            }
            _ => {}
        }
    }

    /// Pacemaker's main process tracks shutdowns, which needs the right to manage. Its controller
    /// and the resources can outlive it. A controller alone proves nothing, because it is not
    /// privileged, and any user of the cluster can join its group.
    fn watch_clients(&mut self, &NodeFacts { cpg, cfg, .. }: &NodeFacts<'_>) {
        let is_in = |group| cpg.nodes_in(group).any(|node| node == self.node);
        let has_pacemaker = cfg.trackers() > 0 || (self.has_pacemaker() && is_in(CONTROLLER_GROUP));
        let has_diskless_sbd = !self.sbd_has_disk && is_in(SBD_GROUP);
        self.mode = match (has_pacemaker, has_diskless_sbd) {
            (false, false) => FencingMode::None,
            (false, true) => FencingMode::DisklessSbd,
            (true, false) => FencingMode::Pacemaker,
            (true, true) => FencingMode::PacemakerWithDisklessSbd,
        };
    }

    pub(super) fn mode(&self) -> FencingMode {
        self.mode
    }

    fn has_pacemaker(&self) -> bool {
        matches!(
            self.mode,
            FencingMode::Pacemaker | FencingMode::PacemakerWithDisklessSbd
        )
    }

    /// Whether resources may run here that only a reset by diskless sbd would stop in time. A
    /// Pacemaker that never had quorum runs none.
    fn relies_on_reset(&self) -> bool {
        self.mode == FencingMode::PacemakerWithDisklessSbd && self.evictions.has_had_quorum()
    }

    /// Ends the fencer's delay and the [silence](Self::is_silent), if their time is up.
    fn end_waits(&mut self, &NodeFacts { now, cpg, .. }: &NodeFacts<'_>, out: &mut Outbox) {
        if self.fencer_waits_until.take_if(|at| *at <= now).is_some() {
            out.release(Release::Hold(Hold::Messages));
        }
        // A silent node is alone in its ring, so any controller in the group is its own.
        self.silent_until
            .take_if(|until| *until <= now || cpg.nodes_in(CONTROLLER_GROUP).next().is_some());
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        earlier(self.fencer_waits_until, self.silent_until)
    }
}

/// Evictions.
impl Fencing {
    /// Once this node has neither its lease nor the vote of corosync-qdevice, the other half may have
    /// both, and wait for its reset. If the vote then came back, it would end sbd's countdown, but not
    /// that wait. So only a merge gives this node quorum again, and the sync shows an eviction then.
    ///
    /// One of two halves can safely be exempt, and that is the one which has gone on alone. It would
    /// otherwise be reset whenever corosync-qnetd restarts.
    fn watch_vote(&mut self, node: &NodeFacts<'_>) {
        if mutant!(EvictedHalfTakesVote) {
            return;
        }
        let Some(votequorum) = node.votequorum else {
            return;
        };
        let support = votequorum.support(node.now);
        let members = votequorum.votes().node().members().iter();
        self.may_be_evicted = support.keeper == Keeper::Nodes
            && !support.has_lease
            && (self.may_be_evicted || !support.vote.is_kept())
            && self.relies_on_reset()
            && !self.evictions.is_remainder(members.map(|it| it.node));
    }

    pub(super) fn may_be_evicted(&self) -> bool {
        self.may_be_evicted
    }

    /// This node's part of a sync, if it relies on diskless sbd. `quorate_side`: the members that
    /// have stayed with it, if they still have quorum.
    pub(super) fn begin_sync(
        &mut self,
        node: &NodeFacts<'_>,
        quorate_side: Option<&[Member]>,
    ) -> Option<Bytes> {
        self.watch_clients(node);
        self.evictions.begin_sync();
        if !self.relies_on_reset() {
            return None;
        }
        self.evictions.report(quorate_side)
    }

    /// Takes a member's part of the sync. Returns the members that it shows to be evicted. They
    /// must exit, and the sync must not complete with them.
    pub(super) fn stage(&mut self, sender: NodeId, data: &[u8]) -> Vec<NodeId> {
        let evicted = self.evictions.stage(sender, data);
        if mutant!(EvictedNodeRejoins) {
            return Vec::new();
        }
        evicted
    }

    /// How long a ring of these members waits before it regains quorum, because the nodes that are
    /// missing then have to reset. All members get the same result.
    pub(super) fn straggler_wait(&self, members: &[Member]) -> Option<Duration> {
        if mutant!(StragglersEvicted) {
            return None;
        }
        self.evictions
            .would_evict(members)
            .then_some(STRAGGLER_WAIT)
    }

    /// Clients are about to get a view of these members, so none is overdue any more.
    pub(super) fn begin_view(
        &mut self,
        members: &[Member],
        node: &NodeFacts<'_>,
        outlets: &mut Outlets,
    ) -> ViewDecision {
        self.watch_clients(node);
        // This node is in a minority, and has found out late. The others may be waiting for its
        // reset. The new view would be a sign of life for sbd.
        let is_minority = node.votes().map(VoteExchange::outcome) == Some(VoteOutcome::TooFew);
        let mut decision = ViewDecision::Announce;
        if is_minority && self.must_not_reassure_sbd(node.now) {
            decision = ViewDecision::Exit;
        }
        self.pause = None;
        self.deadline = ViewDeadline::default();
        if self.evictions.would_evict(members) {
            self.delay_fencer(node, outlets);
        }
        decision
    }

    fn delay_fencer(&mut self, &NodeFacts { now, cpg, .. }: &NodeFacts<'_>, outlets: &mut Outlets) {
        if mutant!(FencerNotDelayed) {
            return;
        }
        self.fencer_waits_until = Some(now + FENCER_DELAY);
        // The fencer expects an answer from each peer that it knows of. If it still counted the lost
        // one, it could wait 72 s for a peer that has started since, and was never asked. So the
        // change of its group passes.
        for fencer in cpg.listeners_of(FENCER_GROUP) {
            outlets.hold(fencer, Hold::Messages);
        }
    }
}

/// A crash, and the restart after it.
impl Fencing {
    /// The last daemon has ended while Pacemaker was running, so resources may still run here.
    fn handle_restart(&mut self, now: Instant) {
        if mutant!(RestartBeforeController) {
            return;
        }
        self.silent_until = Some(now + CONTROLLER_WAIT);
    }

    /// Whether this node neither sends nor receives. The first contact tells the others that the last
    /// daemon has ended. Without fencing, they start its resources a second later, unless they find
    /// a controller here that they can ask. And alone, this node could win the arbiters' vote against
    /// a healthy partner.
    pub(super) fn is_silent(&self) -> bool {
        self.silent_until.is_some()
    }

    /// Whether the other nodes may be told at once if this daemon crashes. Its resources keep running
    /// then. The others' timeout is the margin for sbd's reset, or for a restart without fencing.
    pub(super) fn allows_crash_notice(&self) -> bool {
        if mutant!(CrashNoticeUnderPacemaker) {
            return true;
        }
        self.mode == FencingMode::None
    }
}

/// Views that come later here than on the nodes that have evicted this one.
impl Fencing {
    /// The daemon runs again after a pause of this `length`. The others wait for `timeout`.
    fn handle_pause(&mut self, now: Instant, length: Duration, timeout: Duration) {
        // The others count from the start of the pause. If this node has not seen a rotation since
        // an earlier pause, they may have been counting since that one.
        let eviction = self
            .pause
            .map_or(now + timeout - length, |first| first.eviction);
        self.pause = Some(Pause {
            ended: now,
            eviction,
        });
    }

    fn watch_ring(&mut self, ring: RingWatch, node: &NodeFacts<'_>) {
        if let Some(votequorum) = node.votequorum {
            let view = if node.barrier.is_complete() {
                ViewProgress::Announced
            } else if votequorum.holds_view() {
                ViewProgress::Held(ring)
            } else {
                ViewProgress::Syncing
            };
            self.deadline.follow(node.now, votequorum.lease(), view);
        }
        // A whole rotation of the ring that clients know shows that this node is still a member. One
        // visit does not, because that token may have waited in the socket. A ring of one has no
        // visits, and nobody to evict this node.
        if node.barrier.is_complete() && ring.operational {
            self.pause
                .take_if(|pause| ring.visits.is_none_or(|it| it.previous >= pause.ended));
        }
    }

    /// Whether sbd must get no sign of life: no answer, and no view without quorum.
    ///
    /// This node can wait longer for the others than they wait for it: after a pause, or if another
    /// node of its minority fails meanwhile. A countdown that began only with its own new view would
    /// end after they have started its resources.
    pub(super) fn must_not_reassure_sbd(&self, now: Instant) -> bool {
        if mutant!(SbdReassuredAfterPause) {
            return false;
        }
        let due = earlier(self.pause.map(|pause| pause.eviction), self.deadline.due());
        due.is_some_and(|due| due <= now) && self.relies_on_reset()
    }
}

/// The controller does not hear of a lost quorum while the ring cannot deliver. It acts on that by a
/// multicast, which would only wait now, and could be outdated and get healthy nodes reset later.
fn hold_quorum_loss(node: &NodeFacts<'_>, outlets: &mut Outlets) {
    if mutant!(ControllerHearsLeaseGap) {
        return;
    }
    let controllers = node.cpg.listeners_of(CONTROLLER_GROUP).into_iter();
    for pid in controllers.filter_map(|client| node.admission.pid_of(client)) {
        for client in node.trackers_of(pid) {
            outlets.hold(client, Hold::Quorum);
        }
    }
}

/// The ring's policy for a return after an eviction: these clients read their events first.
///
/// The controller erases the attributes of the nodes that it has lost. If it read of the loss only
/// after the merge, it would erase them on those nodes, too. It sleeps for a second whenever its
/// updates are pending, so it can read late. Pacemaker 3.0.2 does neither, so this can go with the
/// support of earlier versions.
pub(super) fn readers_before_rejoin(node: &NodeFacts<'_>) -> Vec<ClientId> {
    if mutant!(RejoinBeforeRead) {
        return Vec::new();
    }
    let mut readers = node.cpg.listeners_of(CONTROLLER_GROUP);
    readers.extend(
        node.quorum
            .clients()
            .filter(|it| node.admission.may_use(*it)),
    );
    readers
}
