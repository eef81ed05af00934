//! The sync barrier between a new configuration and the first client message in it.
//!
//! Nodes that come from different rings agree on the members, but not yet on the state of the
//! services. So each node multicasts the state of its services in parts, and then DONE. The last
//! DONE is the same message at all members. When it is delivered, they all activate the new state.
//! Client messages are sequenced only after it. If the votes are undecided until a quorum device
//! has voted, only votequorum is activated at that position, and the others when the device has
//! voted.
//!
//! A *round* is the sync of one configuration. All services share it, and all its messages carry
//! the ring's id, whose nonce makes it unique. A round is aborted by forgetting it: its late
//! messages name another ring and are ignored.
//!
//! If a peer leaves out a part or sends one twice, only the contribution of that peer is void. All
//! members receive the same messages, so they all reach this result.
//!
//! The same happens to a member that does not finish its contribution by the [`deadline`], and that
//! member stops. If a member does not report its quorum device's vote in time, its device counts as
//! dead.
//!
//! A message, with big-endian integers:
//!
//! | bytes  | field   | note                                                |
//! |--------|---------|-----------------------------------------------------|
//! | 0      | topic   | [`Topic::Sync`]                                     |
//! | 1      | kind    | 1 part, 2 done; reminder: 3 of parts, 4 of votes    |
//! | 2..10  | seq     | of the ring's id                                    |
//! | 10..14 | rep     | of the ring's id                                    |
//! | 14..18 | nonce   | of the ring's id                                    |
//! | 18..22 | count   | parts that this sender has sent before in the round |
//! |        |         | or the number of a reminder                         |
//! | 22     | service | of a part: its number                               |
//! | 23..   | data    | of a part: the service's own                        |

mod deadline;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::Service;
use protocol::{
    Instant, Member, NodeId, RingId, RingSeq, mutant,
    ring::{Class, Guarantee},
};
use tracing::{debug, error, trace, warn};

use self::deadline::Deadline;
use crate::node::outbox::{OrderedMessage, Outbox, Topic};

/// One node's side of the barrier.
#[derive(Debug)]
pub(crate) struct Barrier {
    node: NodeId,
    /// Members of the last completed round that have been in all configurations since. Only they
    /// have the same state as this node. Any other member of that round counts as gone, even if it
    /// is back: as a new incarnation, or after it was in another ring.
    survivors: Vec<Member>,
    configuration: Option<(RingId, usize)>,
    phase: SyncPhase,
    /// Limits the phases `Running` and `Deciding`, each by itself.
    deadline: Deadline,
}

/// A service that has a part in the sync. Those that corosync has, too, have its numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SyncService {
    Cmap = 0,
    Cfg = 1,
    Cpg = 2,
    Votequorum = 5,
    Sessions = 16,
    SelfFencing = 17,
    Pmxcfs = 18,
}

impl SyncService {
    const ALL: [Self; 7] = [
        Self::Cmap,
        Self::Cfg,
        Self::Cpg,
        Self::Votequorum,
        Self::Sessions,
        Self::SelfFencing,
        Self::Pmxcfs,
    ];
}

impl std::fmt::Display for SyncService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Whether all live members of the configuration have received a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Effectiveness {
    /// All live members have received it.
    Certain,
    /// The message was delivered while the configuration was ending. Some members, or even all
    /// others, may not have received it.
    Uncertain,
}

/// The progress of a configuration's sync.
#[derive(Debug)]
enum SyncPhase {
    /// Before the first configuration, or after an aborted round.
    Waiting,
    /// The members are sending their contributions.
    Running(SyncRound),
    /// All members have sent their contributions. The services have not activated this new state
    /// yet.
    Deciding(Completion),
    /// The current configuration's round has completed.
    Complete,
    /// The round has completed, and the configuration is ending. Messages that are delivered now
    /// still belong to it.
    Ending,
}

/// What a delivered message means to the services.
#[derive(Debug, Eq, PartialEq)]
#[must_use]
pub(crate) enum SyncOutput {
    Nothing,
    /// A part of the sender's state. The service keeps it until the round is complete.
    Part {
        service: SyncService,
        data: Bytes,
    },
    /// All members have sent their contributions. The votes can be counted.
    Completed(Completion),
    /// The members continue without this node's contribution. Its state differs from theirs now, so
    /// it must stop.
    Dropped,
    /// The members no longer wait for the votes of quorum devices.
    VotesOverdue,
}

/// The result of a completed round.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Completion {
    pub(crate) ring: RingId,
    /// Ascending by node.
    pub(crate) members: Vec<Member>,
    /// Members that also took part in the last completed round, and have been in every
    /// configuration since.
    pub(crate) survivors: Vec<Member>,
    /// Members that sent an incomplete contribution. It counts as empty.
    pub(crate) void: Vec<NodeId>,
}

impl Completion {
    /// Whether this node is one of the survivors.
    pub(crate) fn has_stayed(&self, node: u32) -> bool {
        self.survivors
            .iter()
            .any(|member| member.node.get() == node)
    }
}

#[derive(Debug)]
struct SyncRound {
    ring: RingId,
    /// The services in the order in which members send their parts.
    services: Vec<SyncService>,
    progress: Vec<Contribution>,
}

/// What one member has contributed so far.
#[derive(Debug)]
struct Contribution {
    member: Member,
    parts: u32,
    /// The service of the last part, so that the log can say where the member is stuck.
    last: Option<SyncService>,
    /// A part was missing or repeated, or the deadline has passed: all parts count as empty.
    void: bool,
    state: ContributionState,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ContributionState {
    Sending,
    Done,
    /// The member has to leave the ring, which aborts the round. If it stays, it misses the deadline.
    Refused,
}

impl Barrier {
    /// A barrier that waits for its first configuration.
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            survivors: Vec::new(),
            configuration: None,
            phase: SyncPhase::Waiting,
            deadline: Deadline::default(),
        }
    }

    /// Whether the round of the current configuration has completed, and no other is coming.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.phase, SyncPhase::Complete)
    }

    /// Whether a client message may be delivered now: after the round has completed, and until the
    /// next regular configuration.
    pub(crate) fn admits_clients(&self) -> bool {
        matches!(self.phase, SyncPhase::Complete | SyncPhase::Ending)
    }

    /// Whether changes of votes may be delivered now. That includes `Deciding`, which may be
    /// waiting for the vote of a quorum device.
    pub(crate) fn admits_votes(&self) -> bool {
        self.admits_clients() || matches!(self.phase, SyncPhase::Deciding(_))
    }

    /// Whether a message that is delivered now may not have reached all members, because the
    /// configuration is ending. Also true until all members have contributed to its round.
    pub(crate) fn is_ending(&self) -> bool {
        !matches!(self.phase, SyncPhase::Complete | SyncPhase::Deciding(_))
    }

    /// Ends the round, after all members have contributed. Returns the new state, which the
    /// services activate now.
    pub(crate) fn finish(&mut self) -> Option<Completion> {
        let SyncPhase::Deciding(completion) = &self.phase else {
            return None;
        };
        let completion = completion.clone();
        self.survivors.clone_from(&completion.members);
        self.phase = SyncPhase::Complete;
        Some(completion)
    }

    /// The last regular configuration's ring and number of members.
    pub(crate) fn configuration(&self) -> Option<(RingId, usize)> {
        self.configuration
    }

    /// Handles a transitional configuration: aborts a round that is in progress.
    pub(crate) fn interrupt(&mut self, members: &[Member]) {
        self.survivors.retain(|member| members.contains(member));
        self.phase = match self.phase {
            SyncPhase::Waiting => SyncPhase::Waiting,
            SyncPhase::Running(_) | SyncPhase::Deciding(_) => {
                debug!("sync aborted");
                SyncPhase::Waiting
            }
            SyncPhase::Complete | SyncPhase::Ending => SyncPhase::Ending,
        };
    }

    /// The members of the round, while they are sending their contributions.
    pub(crate) fn contributors(&self) -> Vec<Member> {
        match &self.phase {
            SyncPhase::Running(round) => round.progress.iter().map(|it| it.member).collect(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn survivors(&self) -> &[Member] {
        &self.survivors
    }

    /// Handles a regular configuration: starts its round. `out` gets this node's parts and its
    /// DONE.
    pub(crate) fn begin(
        &mut self,
        ring: RingId,
        members: Vec<Member>,
        parts: impl IntoIterator<Item = (SyncService, Bytes)>,
        out: &mut Outbox,
    ) {
        let mut count = 0u32;
        let mut services = Vec::new();
        for (service, data) in parts {
            services.push(service);
            out.send(ordered(encode(&ring, count, Some(service)), data));
            count += 1;
        }
        out.send(ordered(encode(&ring, count, None), Bytes::new()));

        services.dedup();
        self.configuration = Some((ring, members.len()));
        let progress = members.into_iter().map(Contribution::new).collect();
        self.phase = SyncPhase::Running(SyncRound {
            ring,
            services,
            progress,
        });
    }

    /// Keeps the round from completing with this member. All members call this at the same position
    /// in the total order. Returns whether that is news.
    pub(crate) fn refuse(&mut self, node: NodeId) -> bool {
        let SyncPhase::Running(round) = &mut self.phase else {
            return false;
        };
        let Some(progress) = round.progress.iter_mut().find(|it| it.member.node == node) else {
            return false;
        };
        std::mem::replace(&mut progress.state, ContributionState::Refused)
            != ContributionState::Refused
    }

    /// Limits the phase that has just begun. What the members owe in it is overdue from `start` on.
    pub(crate) fn start_deadline(&mut self, start: Instant) {
        self.deadline = Deadline::starting(start);
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        match self.phase {
            SyncPhase::Running(_) | SyncPhase::Deciding(_) => self.deadline.poll_timeout(),
            SyncPhase::Waiting | SyncPhase::Complete | SyncPhase::Ending => None,
        }
    }

    /// Logs who holds up the sync, and sends a reminder, if that is due. `devices`: the members
    /// that have not reported the vote of their quorum device.
    pub(crate) fn handle_timeout(&mut self, now: Instant, devices: &[NodeId], out: &mut Outbox) {
        let (ring, kind, awaited): (_, _, Vec<_>) = match &self.phase {
            SyncPhase::Running(round) => {
                (round.ring, KIND_PARTS_REMINDER, round.awaited().collect())
            }
            SyncPhase::Deciding(completion) => (
                completion.ring,
                KIND_VOTES_REMINDER,
                devices
                    .iter()
                    .map(|&node| (node, SyncService::Votequorum))
                    .collect(),
            ),
            SyncPhase::Waiting | SyncPhase::Complete | SyncPhase::Ending => return,
        };
        let Some(number) = self.deadline.handle_timeout(now, !awaited.is_empty()) else {
            return;
        };
        for (node, service) in awaited {
            warn!(%node, %service, "client messages are on hold: the node has not finished synchronisation; see its log");
        }
        out.send(ordered(
            encode_head(&ring, kind, number).freeze(),
            Bytes::new(),
        ));
    }

    /// A message of the barrier was delivered.
    pub(crate) fn handle_message(&mut self, sender: NodeId, message: &Bytes) -> SyncOutput {
        let (mut ring, frame) = match decode(message) {
            Ok(decoded) => decoded,
            Err(error) => {
                trace!(node = %sender, %error, "sync message dropped");
                return SyncOutput::Nothing;
            }
        };
        // A message that names another ring belongs to an aborted round: its sender had queued it
        // before the configuration changed.
        if let (SyncPhase::Deciding(completion), SyncMessage::VotesReminder { count }) =
            (&self.phase, &frame)
        {
            let is_over = completion.ring == ring && self.deadline.handle_reminder(*count);
            return if is_over {
                SyncOutput::VotesOverdue
            } else {
                SyncOutput::Nothing
            };
        }
        let SyncPhase::Running(round) = &mut self.phase else {
            return SyncOutput::Nothing;
        };
        if mutant!(AbortedRoundCounts) {
            ring = round.ring;
        }
        if round.ring != ring {
            return SyncOutput::Nothing;
        }
        // The last reminder ends the wait, at the same position in the order on all members.
        if let SyncMessage::PartsReminder { count } = frame
            && self.deadline.handle_reminder(count)
        {
            let is_dropped = round.awaited().any(|(node, _)| node == self.node);
            round.give_up();
            if is_dropped {
                self.phase = SyncPhase::Waiting;
                return SyncOutput::Dropped;
            }
        }
        let step = round.handle_frame(sender, frame);
        let done = |progress: &Contribution| progress.is_done();
        let mut is_complete = round.progress.iter().all(done);
        if mutant!(BarrierEndsEarly) {
            is_complete = round.progress.iter().any(done);
        }
        if !is_complete {
            return step;
        }
        let completion = round.complete(&self.survivors);
        self.phase = SyncPhase::Deciding(completion.clone());
        SyncOutput::Completed(completion)
    }
}

impl SyncRound {
    /// Counts a member's part or its DONE. Each says how many parts came before it, so a mismatch
    /// shows a missing or repeated part, and voids that member's contribution.
    /// A member that is done or refused is ignored, so that its DONE cannot undo a refusal.
    fn handle_frame(&mut self, sender: NodeId, frame: SyncMessage) -> SyncOutput {
        let Some(progress) = self
            .progress
            .iter_mut()
            .find(|p| p.member.node == sender && p.state == ContributionState::Sending)
        else {
            return SyncOutput::Nothing;
        };
        match frame {
            SyncMessage::Part {
                count,
                service,
                data,
            } => {
                progress.void |= count != progress.parts;
                progress.parts = progress.parts.saturating_add(1);
                progress.last = service.or(progress.last);
                match service {
                    Some(service) if !progress.void => SyncOutput::Part { service, data },
                    _ => SyncOutput::Nothing,
                }
            }
            SyncMessage::Done { count } => {
                progress.void |= count != progress.parts;
                progress.state = ContributionState::Done;
                SyncOutput::Nothing
            }
            SyncMessage::PartsReminder { .. } | SyncMessage::VotesReminder { .. } => {
                SyncOutput::Nothing
            }
        }
    }

    /// The members that have not finished, each with the service that it has got to. cpg is the
    /// last one, and may have any number of parts.
    fn awaited(&self) -> impl Iterator<Item = (NodeId, SyncService)> {
        self.progress
            .iter()
            .filter(|progress| !progress.is_done())
            .map(|progress| {
                let next = match progress.last {
                    None => self.services.first(),
                    Some(last) => self
                        .services
                        .iter()
                        .skip_while(|service| **service != last)
                        .nth(1),
                };
                (
                    progress.member.node,
                    next.copied().unwrap_or(SyncService::Cpg),
                )
            })
    }

    /// Ends the contributions that are not finished. They are void.
    fn give_up(&mut self) {
        for (node, service) in self.awaited() {
            error!(
                %node,
                %service,
                "the node did not finish synchronisation: continuing without its votes and its \
                 processes; check its log"
            );
        }
        for progress in self
            .progress
            .iter_mut()
            .filter(|progress| !progress.is_done())
        {
            progress.state = ContributionState::Done;
            progress.void = true;
        }
    }

    fn complete(&self, survivors: &[Member]) -> Completion {
        let members: Vec<Member> = self.progress.iter().map(|p| p.member).collect();
        let void: Vec<NodeId> = self
            .progress
            .iter()
            .filter(|p| p.void)
            .map(|p| p.member.node)
            .collect();
        for node in &void {
            warn!(%node, "incomplete sync data from the node: treated as empty");
        }
        let survivors = survivors
            .iter()
            .copied()
            .filter(|m| members.contains(m))
            .collect();
        Completion {
            ring: self.ring,
            members,
            survivors,
            void,
        }
    }
}

impl Contribution {
    fn is_done(&self) -> bool {
        self.state == ContributionState::Done
    }

    fn new(member: Member) -> Self {
        Self {
            member,
            parts: 0,
            last: None,
            void: false,
            state: ContributionState::Sending,
        }
    }
}

/// Bytes before the data of a part.
const HEAD_BYTES: usize = 23;
const KIND_PART: u8 = 1;
const KIND_DONE: u8 = 2;
const KIND_PARTS_REMINDER: u8 = 3;
const KIND_VOTES_REMINDER: u8 = 4;

enum SyncMessage {
    /// `service` is `None` if this version does not know the service. The part is counted and
    /// dropped.
    Part {
        count: u32,
        service: Option<SyncService>,
        data: Bytes,
    },
    Done {
        count: u32,
    },
    PartsReminder {
        count: u32,
    },
    VotesReminder {
        count: u32,
    },
}

/// `service` is `None` for DONE.
fn encode(ring: &RingId, count: u32, service: Option<SyncService>) -> Bytes {
    let mut head = encode_head(
        ring,
        if service.is_some() {
            KIND_PART
        } else {
            KIND_DONE
        },
        count,
    );
    if let Some(service) = service {
        head.put_u8(service as u8);
    }
    head.freeze()
}

/// The fields that all kinds have.
fn encode_head(ring: &RingId, kind: u8, count: u32) -> BytesMut {
    let mut head = BytesMut::with_capacity(HEAD_BYTES);
    head.put_u8(Topic::Sync as u8);
    head.put_u8(kind);
    head.put_u64(ring.seq.0);
    head.put_u32(ring.rep.get());
    head.put_u32(ring.nonce);
    head.put_u32(count);
    head
}

/// Why a message of the barrier was dropped.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
enum SyncMessageError {
    #[error("message is truncated")]
    Truncated(#[from] TryGetError),
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    #[error("invalid ring representative: node id 0")]
    NoRepresentative,
}

fn decode(message: &Bytes) -> Result<(RingId, SyncMessage), SyncMessageError> {
    let mut rest: &[u8] = message;
    rest.try_get_u8()?; // The topic, which the caller has checked.
    let kind = rest.try_get_u8()?;
    let seq = RingSeq(rest.try_get_u64()?);
    let rep = NodeId::new(rest.try_get_u32()?).ok_or(SyncMessageError::NoRepresentative)?;
    let nonce = rest.try_get_u32()?;
    let count = rest.try_get_u32()?;
    let frame = match kind {
        KIND_PART => {
            let service = rest.try_get_u8()?;
            SyncMessage::Part {
                count,
                service: SyncService::ALL.into_iter().find(|it| *it as u8 == service),
                data: message.slice(HEAD_BYTES..),
            }
        }
        KIND_DONE => SyncMessage::Done { count },
        KIND_PARTS_REMINDER => SyncMessage::PartsReminder { count },
        KIND_VOTES_REMINDER => SyncMessage::VotesReminder { count },
        _ => return Err(SyncMessageError::UnknownKind(kind)),
    };
    Ok((RingId { seq, rep, nonce }, frame))
}

/// The service to which a part belongs, for the counters. `None` if the message is not a part.
pub(crate) fn part_of(message: &[u8]) -> Option<Service> {
    if message.get(1) != Some(&KIND_PART) {
        return None;
    }
    Service::from_number(*message.get(HEAD_BYTES - 1)?)
}

fn ordered(head: Bytes, body: Bytes) -> OrderedMessage {
    OrderedMessage {
        body,
        ..OrderedMessage::own(Class::Sync, Guarantee::Agreed, head)
    }
}

#[cfg(fuzzing)]
pub(crate) mod fuzzing;
#[cfg(test)]
mod tests;
