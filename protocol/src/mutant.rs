//! Mutants: protocol rules that a test can break on purpose, one at a time, to check the
//! simulator's invariants.
//!
//! An invariant that never fails proves nothing. So each rule named here can be switched off for
//! the current thread. Then `tests/run mutants` shows that the simulator detects the fault. The
//! switch is an `if` statement of its own beside the real code, which reads the same without it:
//!
//! ```text
//! if mutant!(OneVisitStability) {
//!     return returned;
//! }
//! sent.min(returned)
//! ```
//!
//! Without the cargo feature `mutants` the condition is the constant `false`, and the compiler
//! removes it. With the feature, the switch is a thread-local variable. It is the only exception to
//! the rule that a node's whole state is in its value.

/// Whether the rule is currently broken. The name is one of [`Mutant`](crate::mutant::Mutant)'s
/// variants.
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutant::is_on($crate::mutant::Mutant::$name)
    };
}

macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The rules that can be broken. Each line describes the broken behaviour and the source of
        /// the rule or of the bug. "corosync" with a year means a bug that was once found in
        /// corosync.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutant {
            /// All mutants, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

mutants! {
    // Ordering.
    /// A frame counts as stable after one visit of the token with a sufficient aru (Amir et al.
    /// 1995, section 3, requires two visits).
    OneVisitStability,
    /// A frame counts as stable up to the aru that the token had when it left this node, although
    /// another member has lowered the aru since.
    LoweredAruIgnored,
    /// A duplicate token counts as a second visit (corosync 2010: a resent token moved the last
    /// aru).
    DuplicateTokenCounts,
    /// Any member raises the token's aru to its own, even if another member lowered it.
    AruRaisedByOthers,
    /// A member that has lowered the token's aru raises it again while it holds the token.
    AruRaisedInTheSameVisit,
    /// Frames are freed as soon as this node has delivered them, although other members may still
    /// miss them.
    FreedWhenDelivered,
    /// Frames are requested as soon as the token names them, although they may still be in flight.
    AsksForTheYoungest,
    /// The representative holds the token although frames are being requested (corosync 2014: 450 s
    /// until a loss was detected).
    HeldDespiteRequests,
    /// When a gap closes, the aru moves by one sequence number only (corosync 2011: after a long
    /// gap the aru never caught up).
    AruGoesOneStep,
    /// A safe message is delivered as soon as it is received, like an agreed one (corosync to this
    /// day).
    SafeLikeAgreed,
    /// Frames of another ring are accepted as frames of this one.
    ForeignDataTaken,
    /// Tokens are accepted from any member, not only from the predecessor.
    TokenFromAnyMember,
    /// Token acknowledgements are accepted from any member, not only from the successor.
    AckFromAnyMember,
    /// Hold-cancel frames are accepted from any node, not only from members.
    HoldCancelledByStrangers,
    /// A member keeps holding the token although another one has requested it.
    HoldCancelIgnored,
    /// A request for the token is sent once, even if no token comes.
    HoldCancelNotRepeated,
    /// Frames that a visit has sequenced are not sent if the node enters Gather before they have
    /// left.
    VisitCutShort,
    /// A member sends frames after the token although another member has not offered acceleration.
    AcceleratedAlone,

    // Membership.
    /// A join that is older than the installed ring makes a member of that ring enter Gather.
    StaleJoinCounts,
    /// Joins are dropped in Operational (corosync 2011).
    JoinDiscarded,
    /// A join without new information is answered.
    EveryJoinAnswered,
    /// A large cluster repeats its frames as quickly as a small one.
    PacingIgnored,
    /// In a stall of a large cluster, the pause before the next ping counts as silence of the peer.
    PauseBetweenPingsCounts,
    /// A large ring gives up a token that is still moving.
    SlowTokenLost,
    /// Nodes that are known to be down are waited for.
    KnownDownWaitedFor,
    /// A member that has announced its leave is waited for (corosync 2011: a leave with a wrong
    /// id).
    LeaveIgnored,
    /// A commit token of an older attempt is accepted (corosync 2010-11: a stale one led to a
    /// failed assertion).
    StaleCommitToken,
    /// A duplicate commit token starts the regular token a second time (corosync 2015).
    FirstTokenTwice,
    /// The commit token is forwarded before the ring's sequence is on stable storage (Amir et al.
    /// 1995, section 5).
    RingSeqNotStored,
    /// A starting node ignores the stored ring sequence number (corosync 2011, 2019: ring ids were
    /// reused).
    RingSeqRestarts,
    /// The regular token starts although the last rotation did not find all members complete.
    CompletionNotReset,
    /// Commit tokens are accepted from any member, not only from the predecessor.
    CommitTokenFromAnyMember,
    /// All reachable nodes are chosen for the ring, although some of them do not reach each other
    /// (corosync to this day: such rings form and break again endlessly).
    CliqueIgnored,
    /// Two nodes count as linked if only one of them reports the link.
    OneEndMakesALink,
    /// A node that is reachable but never sends a join is waited for.
    SilentWaitedFor,
    /// A node that was silent once is left out of all later rings.
    UnresponsiveForGood,
    /// A link stays denied although the token that was given up has gone round.
    LateTokenNotForgiven,
    /// A consensus timeout leaves out members whose answers to the last change are still on the way.
    DissentJudgedAtOnce,
    /// A node that gathers takes a ring that lists it for another one, unless it has installed it.
    OwnRingTakenForAnother,
    /// Rings merge as soon as they detect each other, even while other changes are in progress (the
    /// paper, and corosync to this day: when many partitions detect each other at once, they merge
    /// two by two).
    MergeAtOnce,
    /// A node that has announced a merge stays away from it if a link becomes doubtful.
    DoubtWithdrawsChoice,
    /// The wait for a missing link begins again whenever a member doubts other links.
    DoubtsProlongGather,
    /// The choice of a ring gives no weight to who is a member now.
    MembersDisplaced,
    /// A node that has left for a ring without quorum counts as a member of the ring before.
    LeaverKeepsPrecedence,
    /// A node that is lost repeatedly is admitted at once each time.
    FlappingNotDamped,

    // Recovery and delivery.
    /// A failed attempt to form a ring replaces the id of the old ring.
    OldRingForgotten,
    /// Recovery handles only the first 206 frames (corosync 2009-10: it locked up above that).
    RecoveryBringsFew,
    /// In recovery, a frame that is larger than this node's datagrams is not retransmitted
    /// (corosync 2019: a full message plus recovery's own header was always too large).
    LargeFrameNotResent,
    /// All messages beyond a hole are delivered, regardless of their sender (Moser et al. 1994).
    HoleWithoutSenderFilter,
    /// A member's record that frames are stable does not count for the members that continue with
    /// it.
    PlanIgnoresOthers,
    /// Safe messages that no member has recorded as stable are delivered in the old regular
    /// configuration.
    UnprovenSafeInRegular,
    /// The plan does not merge the obligations of all members.
    ObligationsNotUnited,
    /// A member that completes a recovery does not take over the obligations.
    ObligationsForgotten,
    /// A fragmented message that was incomplete at a change of the ring is continued after it
    /// (corosync 2009, 2012-21: fragments from before the change were joined with others).
    SplitMessageCrosses,
    /// A fragment is appended to any incomplete message of its sender (corosync 2018: two messages
    /// became one).
    AnyPieceContinues,

    // The barrier and the groups.
    /// Clients' messages do not wait for the sync barrier (corosync 2012-21: whole clusters were
    /// fenced).
    ClientsNotHeld,
    /// The sync barrier ends when one member has sent its state.
    BarrierEndsEarly,
    /// State received in an aborted sync is kept for the next one (corosync 2026: a member that had
    /// ended was listed forever).
    StagingKept,
    /// Messages of an aborted sync count in the next one (corosync 2010).
    AbortedRoundCounts,
    /// Processes of lost nodes stay in their groups (corosync 2012-18, down lists).
    LostNodesStay,
    /// A process's leave overtakes its own messages, which are then dropped.
    LeaveOvertakesMessages,

    // Datagrams and links.
    /// Timers are handled before received datagrams (corosync 2009-10: a pause broke the
    /// membership).
    TimersBeforeInputs,
    /// The replay window moves before a datagram is authenticated.
    WindowMovedUnopened,
    /// The replay window rejects numbers inside it and accepts numbers below it (knet until 2026:
    /// the distance was computed backwards).
    WindowBackwards,
    /// Replayed datagrams are accepted (corosync and knet to this day).
    ReplayAccepted,
    /// The replay window does not clear old marks when it moves: after one window length, new
    /// datagrams count as replays.
    WindowNotCleared,
    /// The heartbeats that go to one peer on several links share a packet number and so a nonce, as
    /// they would with one counter for each link.
    NonceSharedByLinks,
    /// Links that lose most datagrams, or answer late, count as good.
    PoorLinksIgnored,

    // Voter sets.
    /// A ring proposes a voter set that it does not win.
    UnwinnableProposal,
    /// A node that starts takes its edited file for the active voter set.
    FileWinsAtStart,
    /// A voter set is replaced although the other voters could still win it with the quorum device.
    DeviceIsWitness,
    /// A node that has lost its state directory keeps its vote.
    BlankDiskVotes,
    /// A machine is taken to be off when another one has its node id.
    ReplacedMachineIsOff,
    /// Votes that were set at run time give quorum after all members have restarted.
    ForceSurvivesRestart,
    /// Restarted nodes count by their files, although others may count by adjusted votes.
    AdjustmentIgnored,
    /// A partition without quorum follows its files (corosync to this day).
    ChangeWithoutQuorum,
    /// A proposal is decided as soon as one member has stored it.
    OneWitnessDecides,
    /// A proposal does not count before it is known to be decided.
    ProposalIgnored,

    // Quorum and clients.
    /// Quorum is announced for a new view while lost nodes may still hold their quorum leases.
    AnnouncedAtOnce,
    /// The wait for the lease of a lost node has no margin for clock drift.
    LeaseWithoutMargin,
    /// A quorum lease counts from the last visit of the token, not from the one before.
    LeaseFromLastVisit,
    /// If the next ring is installed in the turn in which one ends, the lease counts from that turn.
    LeaseFromRingEnd,
    /// A lease keeps its end although the members now assume a shorter length.
    LongLeaseKept,
    /// In a sync, members that come from another ring renew the lease for the old view.
    StrangersBridgeLease,
    /// The wait for the lease of a lost node ignores the promises in the roll call.
    PromiseForgotten,
    /// A restarted node assumes that no other node holds a lease.
    RestartAssumesNoHolders,
    /// A restarted node does not wait for the lease of a node that was removed from its file.
    UnlistedHolderForgotten,
    /// A member with a lease does not list a lost node whose lease it believes to be over.
    LostHolderUnlisted,
    /// A majority of nodes without stored votes starts a new cluster.
    MajorityBootstraps,
    /// Nodes that have just started need no quorum by their file.
    FileIgnoredAtStart,
    /// A restarted node does not wait for all nodes (`wait_for_all`).
    RestartForgetsToWait,
    /// A message that fits the queue overtakes messages that wait because the queue was full.
    FullQueueOvertaken,

    // Reload.
    /// A node applies its valid file although another node has refused the reload.
    AppliedDespiteRefusal,
    /// A partition without quorum accepts a new file or key.
    ProposalWithoutQuorum,
    /// A new file is accepted although its votes cannot take effect.
    ObstacleIgnored,
    /// A command whose last answer came in the transitional configuration is repeated, and may then
    /// be refused.
    DoubtForgotten,
    /// A command succeeds before the members have installed its file or key.
    SuccessUnconfirmed,
    /// A removed node leaves for good before it has lost its vote.
    RetiresWithVote,
    /// A node leaves for good because of a file that is no later than its own.
    RetiresForAnyFile,
    /// The reload that applies a postponed node list is not repeated.
    PostponedListGivenUp,
    /// A ring without quorum postpones a node list, too.
    PostponedWithoutQuorum,
    /// A node does not reach the voters that its file lacks.
    UnlistedVotersDropped,

    // The arbiter.
    /// An arbiter that starts does not wait for the grants from before.
    ArbiterForgets,
    /// A claim replaces the grant for a later one of the same node.
    LateClaimCounts,
    /// A node relies on its grant although it has claimed another side since.
    ReplacedGrantKept,
    /// A node accepts the renewal of a grant that has expired meanwhile.
    LateRenewalCounts,
    /// A node counts on a grant for as long as the arbiter does, without a margin for clock drift.
    GrantWithoutMargin,
    /// The quorum lease of a ring that needs the arbiters outlasts their grants.
    LeaseOutlastsGrant,
    /// The vote of one set of arbiters counts in a voter set that names another.
    AnyArbiterVotes,
    /// An arbiter keeps the absent nodes in its record when a half begins to work.
    AbsentNodesStayCurrent,
    /// A half works before the arbiter has stored that.
    HalfWorksBeforeStored,
    /// An arbiter adds a node to its record although a half has begun since that node caught up.
    OldCatchUpCounts,
    /// A ring that is a half needs only the arbiters' grants.
    RingNeedsNoRecord,
    /// A group of pmxcfs that is a half needs only the arbiters' vote for its ring.
    GroupNeedsNoRecord,
    /// The vote of corosync-qdevice counts on every node, as with corosync.
    OutdatedNodeTakesVote,
    /// The nodes of an intact record need only be in the ring, and not in the group.
    RecordNeedsNoGroup,
    /// A member's record counts before it is on its disk.
    UnstoredRecordCounts,
    /// A node without a lease stays current when it merges with nodes that may have had a turn.
    MergeWithoutLeaseStaysCurrent,
    /// A node stays current when the last writes of the other half survive a merge.
    LosingHalfStaysCurrent,
    /// A node trusts its own record although a member has worked without it.
    ForcedGroupOutdatesNobody,
    /// A node stays current while the group works without its pmxcfs.
    AbsentCopyStaysCurrent,
    /// A node stays current although it has lost both its lease and the vote of corosync-qdevice.
    CurrentWithoutVote,
    /// The vote of corosync-qdevice counts as kept across a ring for which it has not voted.
    UnansweredRingKeepsVote,
    /// A gap in that vote is forgotten as soon as the vote returns.
    RegainedVoteIsKept,
    /// An outdated pmxcfs that was alone before the device had voted gets the quorum of the next group.
    UndecidedGroupGetsQuorum,
    /// Under diskless sbd, both halves may regain quorum through corosync-qdevice.
    EvictedHalfTakesVote,
    /// Under diskless sbd, not even the half that has gone on alone regains it.
    SurvivorRefusesVote,
    /// A node is current as soon as its pmxcfs has joined the group.
    CurrentBeforeUpdate,
    /// A node is current before it has stored the last reservation of fencing tokens.
    CurrentBeforeTokens,

    // Config sync.
    /// A file that no quorate ring has agreed on is handed to other nodes.
    UnagreedFileSpreads,
    /// Of two files with one version, neither replaces the other.
    EqualVersionsStay,
    /// Of two files with one version, that of the earlier ring wins.
    EarlierRingWins,

    // Key rotation.
    /// A key is replaced while a listed node is absent.
    KeyWithoutAll,
    /// A key is replaced while a voter is absent that the file lacks.
    KeyWithoutVoters,
    /// Stored votes name their cluster by the whole key, not by the part that a rotation keeps.
    WholeKeyNamesCluster,
    /// A node that missed the decision does not change to the stored key when a peer uses it.
    StoredKeyNotAdopted,

    // Acknowledged writes.
    /// A cpg connection may join again after its leave.
    SecondJoinAccepted,
    /// A node delivers its own message before the other members have it.
    OwnMessageAtOnce,
    /// An evicted node merges at once, without a ring of its own in between.
    EvictedMergesAtOnce,
    /// A node that has left Recovery never installs that ring, even if the other members have.
    RingNotInstalledLate,
    /// Clients get the last messages of a ring before they hear that they have lost quorum.
    LastMessagesAtOnce,
    /// A node's vote counts for pmxcfs although its own pmxcfs is not in the group.
    AbsentPmxcfsVotes,
    /// pmxcfs stores the last writes of a ring although its side has lost quorum.
    LastWritesKeepQuorum,
    /// Two halves that merge before their quorum device has chosen one both keep quorum.
    BothHalvesKeepQuorum,
    /// pmxcfs gets a quorum event while it has earlier writes to read.
    QuorumOvertakesWrites,
    /// pmxcfs loses quorum when the lease expires, although the ring may go on.
    PmxcfsHearsLeaseGap,
    /// The group of pmxcfs loses its forced quorum as soon as other daemons return.
    JoinEndsGroupQuorum,
    /// The group of pmxcfs regains quorum without the members that have just left it.
    LeaversNotAwaited,
    /// pmxcfs gets another node's write before a quorum has it.
    MinorityStoresWrites,
    /// A sender gets its safe message back before the others know that it is stable.
    OwnSafeMessageFirst,
    /// pmxcfs gets its write back while another member still holds it behind one of its own.
    WriteNeedsNoReceipt,
    /// The ring goes on beyond the queue of a member that waits for receipts.
    ReceiptsLagWithoutLimit,
    /// A hung pmxcfs is never disconnected.
    HungPmxcfsStays,
    /// A slow pmxcfs stays for as long as it reads writes from before the change of its group.
    OldWritesAreProgress,
    /// A hung pmxcfs is disconnected although the members that read have no quorum.
    NeededPmxcfsDisconnected,

    // Pacemaker and sbd.
    /// The other nodes are told at once of a crash under Pacemaker.
    CrashNoticeUnderPacemaker,
    /// A daemon that has crashed under Pacemaker contacts its peers before its controller is back.
    RestartBeforeController,
    /// The controller hears of an expired lease while the ring cannot deliver.
    ControllerHearsLeaseGap,
    /// An evicted node merges before its controller has read of the eviction.
    RejoinBeforeRead,
    /// An evicted node is admitted again under diskless sbd.
    EvictedNodeRejoins,
    /// sbd gets signs of life from a daemon that may have been evicted during its pause.
    SbdReassuredAfterPause,
    /// The deadline for a view counts from the planned end of a lease that has ended early.
    DeadlineFromPlannedEnd,
    /// The fencer hears of an eviction at once.
    FencerNotDelayed,
    /// The first majority after a dead switch does not wait for the other nodes.
    StragglersEvicted,
    /// A node counts its own pause as silence of its peers.
    PauseCountsAsSilence,

    // Sessions.
    /// A lock is granted before all members have the message that causes it.
    GrantWhenAgreed,
    /// A node without quorum confirms renewals.
    RenewedWithoutQuorum,
    /// The lock of a lost node is handed on without a wait.
    AbsentHolderIgnored,
    /// Each ring starts that wait again.
    HolderWaitRestarts,
    /// Nodes that have restarted do not wait for earlier holders.
    RestartForgetsHolders,
    /// Fencing tokens are used before their reservation is stored.
    TokensBeforeStored,
    /// A reservation of fencing tokens follows the clock of the member that asks first.
    FirstClockCounts,
    /// Each reservation skips the unused tokens of the last one, so that they outrun the clocks.
    TokensOutrunClocks,
    /// A new ring continues the tickets of waiters from the claims that are left.
    TicketsRestart,
    /// The ticket of a waiter does not depend on the time of its claim.
    TicketsIgnoreClocks,
    /// A partition that may have missed a reservation grants locks.
    StaleSideGrants,
    /// With `two_node`, both nodes go on granting after a partition.
    PairGrantsApart,
}

#[cfg(not(feature = "mutants"))]
#[doc(hidden)]
pub const fn is_on(_: Mutant) -> bool {
    false
}

/// Runs `run`. Without the feature, no rule can be broken.
#[cfg(not(feature = "mutants"))]
pub fn with<T>(_: Option<Mutant>, run: impl FnOnce() -> T) -> T {
    run()
}

#[cfg(feature = "mutants")]
pub use switch::{is_on, with};

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Whether `mutant` is switched on in this thread.
    pub fn is_on(mutant: Mutant) -> bool {
        ON.get() == Some(mutant)
    }

    /// Runs `run` with one rule broken, or with none. The rule is restored afterwards, also after a
    /// panic.
    pub fn with<T>(mutant: Option<Mutant>, run: impl FnOnce() -> T) -> T {
        struct Fix(Option<Mutant>);
        impl Drop for Fix {
            fn drop(&mut self) {
                ON.set(self.0);
            }
        }
        let _fix = Fix(ON.replace(mutant));
        run()
    }
}
