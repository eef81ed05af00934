//! Reload of the configuration in two rounds: every node checks its own file, then all nodes apply theirs or none does.
//!
//! ```text
//!   client       A                  B                  C
//!     | request> | reload --------> | ---------------> |     ordered: the round starts at one position in the order
//!     |        check              check              check   in a worker thread, at most ANSWER_MAX
//!     |          | verdict -------> | ---------------> |     ordered, safe
//!     |          | <--------------- | verdict          |
//!     |          | <---------------------------------- | verdict
//!     | <--- all nodes apply, or none does, when the last verdict is delivered
//! ```
//!
//! Tools often change the files of all nodes and then request a reload on each of them. A request that is delivered
//! during a round starts another round after it. That round serves all requests that were delivered until then, because
//! it reads the files later than they were made. Clients of one node share a request in the same way.
//!
//! A round belongs to the ring that delivered the request, and ends with that ring. Verdicts are safe messages: if one
//! node applies its file, every member gets all verdicts, at the latest in the transitional configuration. So a node that
//! lacks a verdict when the next ring begins knows that no node has applied anything, and repeats its request. A node
//! that got the last one in the transitional configuration does not apply, and does not know whether others have. No
//! number of rounds can exclude this; [`super::settlement`] deals with it.
//!
//! No node waits without limit. A node that cannot finish its check in time sends a negative verdict. A node that is
//! lost ends the configuration, and with it the round.
//!
//! A request can carry a [`Proposal`]: a new cluster key (`corosyncctl key rotate`) or a new configuration file
//! (`corosyncctl config`). It has a round of its own. Each node judges it when that round begins, before it stores
//! anything: it needs quorum, and a key needs all listed nodes, unless it is forced. Then the node stores the proposal,
//! and checks it instead of its own file.
//!
//! If a new configuration file lacks a member, that member is removed (`corosyncctl node remove`). It agrees, unless
//! that would harm its clients. The others install the new file, and apply it by a plain reload when
//! that member has lost its vote and left.

use std::collections::{BTreeMap, BTreeSet};

use api::{Error, ErrorKind};
use protocol::{Instant, NodeId, RingId, mutant};

use super::{
    message::{AdminMessage, CheckVerdict, RoundId},
    settlement::{Goal, UNCONFIRMED, Unconfirmed, VoteFacts},
};
use crate::node::{
    effect::{CheckId, Checked, Effect, Proposal},
    installed_file::Agreement,
    outbox::{Action, Outbox, Requester},
    settings::{CommonSettings, ExecutiveSettings},
    time_limits::ANSWER_MAX,
};

/// Why a cluster key is not replaced while nodes are absent.
const ABSENT: &str = "it is not in the ring, and could not rejoin with the old key: start it first, remove it from the node \
                      list, or use --force and copy the key file to it before it starts";

/// Why a member is not removed.
const TOO_MANY: &str =
    "the new list lacks this node and at least half of the members: remove nodes one at a time";

/// Why a proposal is refused without quorum.
const NO_QUORUM: &str = "this partition has no quorum, and the absent nodes could make a conflicting change: start them, or \
                         if they are certainly powered off, retry with --force, which gives quorum to the present nodes";

/// A request is abandoned after membership changes have interrupted it this many times.
const ATTEMPTS_MAX: u8 = 5;

/// The local state of reloads: requests of this node, and the current round.
#[derive(Debug, Default)]
pub(super) struct Reload {
    /// Number of requests sent, for [`RoundId::number`].
    requests: u64,
    /// Number of checks started, for [`CheckId`].
    checks: u64,
    /// Number of rounds in this ring. It is the same on all members.
    rounds: u32,
    /// This node's request, until it is answered.
    asked: Option<PendingReload>,
    /// The clients of this node's next request. They arrived after the round for the current one began, or the current one
    /// has a proposal.
    next: Option<Vec<Requester>>,
    round: Option<ReloadRound>,
    /// Requests that were delivered and wait for a round, by node.
    queued: BTreeMap<NodeId, Delivered>,
    /// Members that the new node list lacks. The new configuration waits until one of them has left.
    leaving: BTreeSet<NodeId>,
    /// The members that have recorded that and have been in the ring since, ascending. The lowest one requests the reload
    /// that is due then.
    staying: Vec<NodeId>,
    /// This node has requested that reload since the ring or a member's file last changed.
    is_resumed: bool,
}

/// A request that was delivered.
#[derive(Clone, Debug)]
pub(super) struct Delivered {
    /// Its number.
    pub(super) number: u64,
    /// The proposal that it distributes to all nodes.
    pub(super) proposal: Option<Proposal>,
}

/// A reload request of this node that has no result yet.
#[derive(Debug)]
struct PendingReload {
    number: u64,
    proposal: Option<Proposal>,
    /// The clients that wait for the result. A signal, or a client that has disconnected, is not among them.
    clients: Vec<Requester>,
    progress: RequestProgress,
    /// How often it was sent.
    attempts: u8,
    /// Other nodes may have applied an earlier attempt.
    is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RequestProgress {
    /// Sent, or waiting for the next ring. It times out at `until`.
    Sent { until: Instant },
    /// Delivered, and waiting for its round.
    Queued,
    /// The nodes check their files for it.
    Checking,
    /// The ring ended before the result. The request is sent again in the next ring.
    Interrupted,
}

/// The round in progress.
#[derive(Debug)]
struct ReloadRound {
    id: RoundId,
    /// The requests that get its result, by their numbers.
    served: BTreeMap<NodeId, u64>,
    proposal: Option<Proposal>,
    check: CheckId,
    /// The agreement of the file that it proposes.
    agreement: Agreement,
    /// Whether the members had quorum when it began.
    quorate: bool,
    /// Its configuration is ending. Verdicts are still recorded, but decide nothing.
    is_interrupted: bool,
    /// Verdict of each member, `None` until it is delivered.
    verdicts: BTreeMap<NodeId, Option<CheckVerdict>>,
    /// At this time the node sends a negative verdict, if its check is not finished. `None` after it has sent its
    /// verdict.
    until: Option<Instant>,
    /// This node's new settings, if its file is valid.
    settings: Option<Box<ExecutiveSettings>>,
}

/// The result of a request or a round.
#[derive(Debug)]
pub(super) struct Finished {
    /// The local clients that wait for the reply.
    pub(super) requesters: Vec<Requester>,
    /// The node that sent the request.
    pub(super) by: NodeId,
    pub(super) outcome: ReloadOutcome,
    /// This node's command, if the members' reports must show its outcome. It has the clients then.
    pub(super) unconfirmed: Option<Unconfirmed>,
}

/// Result of a reload.
#[derive(Debug)]
pub(super) enum ReloadOutcome {
    /// All files are valid and agree. These settings apply from now on.
    Applied(Box<ExecutiveSettings>),
    /// All files are valid and agree, but their node list lacks these members. It applies when they have left.
    Postponed(BTreeSet<NodeId>),
    /// At least one file is not valid, or the files differ. Reasons by node.
    Refused(BTreeMap<NodeId, Vec<String>>),
    /// The proposal needs more votes than the members have. The first node that says so, and its reason.
    NoQuorum(NodeId, String),
    /// The ring ended when all verdicts were good. This node has applied nothing, but others may have.
    InDoubt,
    /// The membership changed repeatedly before all verdicts were delivered.
    Interrupted,
    /// The request was not delivered in time.
    GivenUp,
}

impl Reload {
    /// Requests a reload for a client, or for a signal.
    ///
    /// # Errors
    /// The client already waits for one, or this node has another request in progress and this one has a proposal.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        client: Option<Requester>,
        proposal: Option<Proposal>,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        let busy = || {
            Err(Error::new(
                ErrorKind::InProgress,
                "another change is in progress: try again",
            ))
        };
        let mut waiting = self
            .asked
            .iter()
            .flat_map(|asked| &asked.clients)
            .chain(self.next.iter().flatten());
        if client.is_some_and(|client| waiting.any(|&other| other == client)) {
            return busy();
        }
        match &mut self.asked {
            None => self.send(now, (client.into_iter().collect(), proposal), out),
            Some(_) if proposal.is_some() => return busy(),
            // The files are read later, so they already have what this client wants to apply.
            Some(asked)
                if asked.proposal.is_none() && asked.progress != RequestProgress::Checking =>
            {
                asked.clients.extend(client);
            }
            Some(_) => self.next.get_or_insert_default().extend(client),
        }
        Ok(())
    }

    fn send(
        &mut self,
        now: Instant,
        (clients, proposal): (Vec<Requester>, Option<Proposal>),
        out: &mut Outbox,
    ) {
        let progress = RequestProgress::Interrupted;
        let asked = PendingReload {
            number: 0,
            proposal,
            clients,
            progress,
            attempts: 0,
            is_in_doubt: false,
        };
        self.attempt(now, asked, out);
    }

    fn attempt(&mut self, now: Instant, asked: PendingReload, out: &mut Outbox) {
        self.requests += 1;
        let (number, progress) = (
            self.requests,
            RequestProgress::Sent {
                until: now + ANSWER_MAX,
            },
        );
        out.send(
            AdminMessage::Reload {
                number,
                proposal: asked.proposal.clone(),
            }
            .send(),
        );
        self.asked = Some(PendingReload {
            number,
            progress,
            attempts: asked.attempts + 1,
            ..asked
        });
    }

    /// Ends this node's request, and sends the one that has waited for that.
    fn finish(&mut self, now: Instant, out: &mut Outbox) -> Option<PendingReload> {
        let asked = self.asked.take();
        if let Some(clients) = self.next.take() {
            self.send(now, (clients, None), out);
        }
        asked
    }

    /// Removes a client that has disconnected. Its reload continues.
    pub(super) fn forget(&mut self, client: Requester) {
        let lists = [
            self.asked.as_mut().map(|asked| &mut asked.clients),
            self.next.as_mut(),
        ];
        lists
            .into_iter()
            .flatten()
            .for_each(|clients| clients.retain(|other| *other != client));
    }

    /// Queues a delivered request for [`Self::begin`]. `is_current`: the ring is synchronised, and not ending.
    pub(super) fn on_request(
        &mut self,
        (by, request): (NodeId, Delivered),
        is_current: bool,
        me: NodeId,
    ) {
        if let Some(asked) = self
            .asked
            .as_mut()
            .filter(|asked| by == me && asked.number == request.number)
        {
            asked.progress = if is_current {
                RequestProgress::Queued
            } else {
                RequestProgress::Interrupted
            };
        }
        if is_current {
            self.queued.insert(by, request);
        }
    }

    /// Takes the queued requests that one round can serve: all without a proposal, or else the first one with a proposal.
    fn take_queued(&mut self) -> (BTreeMap<NodeId, u64>, Option<Proposal>) {
        let queued = std::mem::take(&mut self.queued).into_iter();
        let (plain, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            queued.partition(|(_, request)| request.proposal.is_none());
        let first = if plain.is_empty() {
            others.pop_first()
        } else {
            None
        };
        self.queued = others;
        match first {
            Some((node, request)) => (BTreeMap::from([(node, request.number)]), request.proposal),
            None => (
                plain
                    .into_iter()
                    .map(|(node, request)| (node, request.number))
                    .collect(),
                None,
            ),
        }
    }

    /// Starts a round if there is none and requests wait. `listed`: the voters, and the nodes of the active configuration. `objection`
    /// gives further reasons to refuse a node's proposal.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        (ring, members): (RingId, &[NodeId]),
        (quorate, forced, listed): (bool, u32, &[NodeId]),
        objection: impl Fn(NodeId, &Proposal) -> Option<CheckVerdict>,
        (me, out): (NodeId, &mut Outbox),
    ) {
        if self.round.is_some() {
            return;
        }
        let (served, proposal) = self.take_queued();
        let Some((&by, &number)) = served.first_key_value() else {
            return;
        };
        let own = served.get(&me).copied();
        let asked = self
            .asked
            .as_mut()
            .filter(|asked| Some(asked.number) == own);
        // This node's clients were told that their request has failed, so it must not be applied for them alone.
        let is_given_up = served.len() == 1 && own.is_some() && asked.is_none();
        asked
            .into_iter()
            .for_each(|asked| asked.progress = RequestProgress::Checking);
        self.checks += 1;
        self.rounds = self.rounds.saturating_add(1);
        let (check, agreement) = (
            CheckId(self.checks),
            Agreement::new(forced, ring, self.rounds),
        );
        let round = self.round.insert(ReloadRound {
            id: RoundId { ring, by, number },
            served,
            proposal: proposal.clone(),
            check,
            agreement,
            quorate: quorate || mutant!(PostponedWithoutQuorum),
            is_interrupted: false,
            verdicts: members.iter().map(|&member| (member, None)).collect(),
            until: Some(now + ANSWER_MAX),
            settings: None,
        });
        let bad = |line: &str| Some(CheckVerdict::Bad(vec![line.to_owned()]));
        let refusal = match &proposal {
            _ if is_given_up => bad("the request was delivered after its timeout"),
            None => None,
            Some(Proposal::Unknown(_)) => {
                bad("this node's version does not support the proposed change: upgrade it first")
            }
            Some(proposal)
                if !quorate && !proposal.is_forced() && !mutant!(ProposalWithoutQuorum) =>
            {
                Some(CheckVerdict::NoQuorum(NO_QUORUM.to_owned()))
            }
            Some(proposal) => round.absent(listed).or_else(|| objection(by, proposal)),
        };
        if let Some(verdict) = refusal {
            return self.speak(verdict, out);
        }
        out.effect(match proposal {
            Some(Proposal::Key(key)) => Effect::CheckKey(check, key),
            Some(Proposal::File(file)) => Effect::CheckFile(check, file, agreement),
            Some(Proposal::Unknown(_)) | None => Effect::Check(check),
        });
    }

    /// Sends this node's verdict after the check. A result that comes after [`ANSWER_MAX`] is ignored. `obstacle`: why the
    /// votes of the checked file cannot take effect in this ring.
    pub(super) fn on_checked(
        &mut self,
        check: CheckId,
        checked: Checked,
        obstacle: Option<String>,
        out: &mut Outbox,
    ) {
        let Some(round) = self
            .round
            .as_mut()
            .filter(|round| round.check == check && round.until.is_some())
        else {
            return;
        };
        // The votes of a file that is already on the disks wait instead.
        let obstacle =
            obstacle.filter(|_| matches!(&round.proposal, Some(Proposal::File(file)) if !file.force && !mutant!(ObstacleIgnored)));
        let verdict = match checked {
            Checked::Good(settings) => {
                let common = CommonSettings::of(&settings);
                round.settings = Some(settings);
                let refusal = obstacle
                    .map(CheckVerdict::NoQuorum)
                    .or_else(|| round.absent(&common.nodes));
                refusal.unwrap_or(CheckVerdict::Good(common))
            }
            Checked::Bad(lines) => CheckVerdict::Bad(lines),
            // This node agrees to be removed.
            Checked::Unlisted => CheckVerdict::Good(CommonSettings::default()),
        };
        self.speak(verdict, out);
    }

    /// Records a delivered verdict. The last one ends the round, unless its configuration is ending.
    pub(super) fn on_verdict(
        &mut self,
        now: Instant,
        sender: NodeId,
        (id, verdict): (RoundId, CheckVerdict),
        me: NodeId,
        out: &mut Outbox,
    ) -> Option<Finished> {
        let round = self.round.as_mut().filter(|round| round.id == id)?;
        *round
            .verdicts
            .get_mut(&sender)
            .filter(|index| index.is_none())? = Some(verdict);
        let outcome = round.outcome().filter(|_| !round.is_interrupted)?;
        let round = self.round.take()?;
        out.effect(match &outcome {
            ReloadOutcome::Applied(_) => Effect::Apply(round.check),
            ReloadOutcome::Postponed(leaving) if !leaving.contains(&me) => {
                Effect::KeepFile(round.check)
            }
            _ => Effect::DropCheck(round.check),
        });
        match &outcome {
            ReloadOutcome::Postponed(leaving) => {
                self.leaving.clone_from(leaving);
                let quorum = round
                    .settings
                    .as_ref()
                    .and_then(|settings| settings.quorum.as_ref());
                if let Some(quorum) = quorum
                    && !leaving.contains(&me)
                {
                    out.push(Action::Wish(Box::new(quorum.clone())));
                }
                self.staying = round
                    .verdicts
                    .keys()
                    .copied()
                    .filter(|node| !leaving.contains(node))
                    .collect();
            }
            ReloadOutcome::Applied(_) => self.leaving.clear(),
            _ => {}
        }
        let asked = if self.is_served(&round, me) {
            self.finish(now, out)
        } else {
            None
        };
        Some(Finished::new(asked, id.by, outcome, Some(&round)))
    }

    fn is_served(&self, round: &ReloadRound, me: NodeId) -> bool {
        self.asked
            .as_ref()
            .is_some_and(|asked| round.served.get(&me) == Some(&asked.number))
    }

    /// The configuration of the ring ends, so the round decides nothing any more.
    pub(super) fn interrupt(&mut self, out: &mut Outbox) {
        if let Some(round) = self.round.as_mut().filter(|round| !round.is_interrupted) {
            (round.is_interrupted, round.until) = (true, None);
            out.effect(Effect::DropCheck(round.check));
        }
        self.queued.clear();
        // A request that was not delivered yet is still in transit.
        if let Some(asked) = self.asked.as_mut().filter(|asked| asked.until().is_none()) {
            asked.progress = RequestProgress::Interrupted;
            if asked.proposal.is_none() {
                asked.clients.extend(self.next.take().into_iter().flatten());
            }
        }
    }

    /// A ring is complete: repeats an interrupted request. `survivors`: the members that have been in the ring since the last
    /// call.
    pub(super) fn resume(
        &mut self,
        now: Instant,
        survivors: &[NodeId],
        me: NodeId,
        out: &mut Outbox,
    ) -> Option<Finished> {
        self.staying.retain(|node| survivors.contains(node));
        (self.rounds, self.is_resumed) = (0, false);
        let round = self.round.take().filter(|round| self.is_served(round, me));
        let asked = self
            .asked
            .as_mut()
            .filter(|asked| asked.progress == RequestProgress::Interrupted)?;
        asked.is_in_doubt |= round
            .as_ref()
            .and_then(ReloadRound::outcome)
            .is_some_and(|outcome| outcome.is_good() && !mutant!(DoubtForgotten));
        // Nodes that have applied a proposal would refuse it the second time.
        let outcome = if asked.is_in_doubt && asked.proposal.is_some() {
            ReloadOutcome::InDoubt
        } else if asked.attempts == ATTEMPTS_MAX {
            ReloadOutcome::Interrupted
        } else {
            let asked = self.asked.take()?;
            self.attempt(now, asked, out);
            return None;
        };
        Some(Finished::new(
            self.finish(now, out),
            me,
            outcome,
            round.as_ref(),
        ))
    }

    /// Requests the reload that applies a postponed node list, if a member that it lacks has left and is no voter any more.
    pub(super) fn apply_postponed(
        &mut self,
        now: Instant,
        members: &[NodeId],
        votes: &VoteFacts<'_>,
        (me, out): (NodeId, &mut Outbox),
    ) {
        // `leaving` stays until a list is applied: that reload may be refused, or the member that requests it may be lost.
        let has_left = self
            .leaving
            .iter()
            .any(|node| !members.contains(node) && !votes.voters.contains(node));
        if has_left
            && self.staying.first() == Some(&me)
            && !std::mem::replace(&mut self.is_resumed, true)
        {
            // Only a client or a proposal can be refused.
            let _ = self.ask(now, None, None, out);
        }
    }

    /// A member has written another file, so a postponed node list that was refused may apply now.
    pub(super) fn on_state(&mut self) {
        self.is_resumed &= mutant!(PostponedListGivenUp);
    }

    /// Handles an expired check or request.
    pub(super) fn handle_timeout(
        &mut self,
        now: Instant,
        me: NodeId,
        out: &mut Outbox,
    ) -> Option<Finished> {
        if self
            .round
            .as_ref()
            .and_then(|round| round.until)
            .is_some_and(|until| until <= now)
        {
            let line = format!(
                "this node could not check its configuration within {} s",
                ANSWER_MAX.as_secs()
            );
            self.speak(CheckVerdict::Bad(vec![line]), out);
        }
        self.asked.as_ref()?.until().filter(|until| *until <= now)?;
        Some(Finished::new(
            self.finish(now, out),
            me,
            ReloadOutcome::GivenUp,
            None,
        ))
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let check = self.round.as_ref().and_then(|round| round.until);
        let order = self.asked.as_ref().and_then(PendingReload::until);
        [check, order].into_iter().flatten().min()
    }

    /// Sends this node's verdict.
    fn speak(&mut self, verdict: CheckVerdict, out: &mut Outbox) {
        let Some(round) = &mut self.round else { return };
        round.until = None;
        out.send(
            AdminMessage::CheckVerdict {
                round: round.id,
                verdict,
            }
            .send(),
        );
    }
}

impl Finished {
    /// `asked`: this node's request that has this outcome, if it is one of its own.
    fn new(
        mut asked: Option<PendingReload>,
        by: NodeId,
        outcome: ReloadOutcome,
        round: Option<&ReloadRound>,
    ) -> Self {
        let may_be_applied = outcome.is_good() || matches!(outcome, ReloadOutcome::InDoubt);
        let unconfirmed = asked
            .as_mut()
            .zip(round)
            .filter(|_| may_be_applied)
            .and_then(|(asked, round)| {
                let proposal = asked.proposal.as_ref()?;
                let goal = match proposal {
                    Proposal::Key(_) => Goal::Key(round.settings.as_ref()?.links.cluster_key()),
                    _ => Goal::File(round.agreement),
                };
                let (clients, force) = (std::mem::take(&mut asked.clients), proposal.is_forced());
                Some(Unconfirmed {
                    clients,
                    goal,
                    ring: round.id.ring,
                    force,
                    has_forced: false,
                })
            });
        let is_in_doubt =
            !outcome.is_good() && asked.as_ref().is_some_and(|asked| asked.is_in_doubt);
        let outcome = if is_in_doubt {
            ReloadOutcome::InDoubt
        } else {
            outcome
        };
        Self {
            requesters: asked.map(|asked| asked.clients).unwrap_or_default(),
            by,
            outcome,
            unconfirmed,
        }
    }
}

impl ReloadOutcome {
    /// What the clients are told.
    pub(super) fn result(&self) -> Result<(), Error> {
        let error = |kind, message: &str| Err(Error::new(kind, message));
        match self {
            Self::Applied(_) | Self::Postponed(_) => Ok(()),
            Self::Refused(reasons) => Err(Error {
                rejections: reasons
                    .iter()
                    .map(|(node, lines)| (node.get(), lines.clone()))
                    .collect(),
                ..Error::new(ErrorKind::Rejected, "nothing has changed on any node")
            }),
            Self::NoQuorum(_, reason) => error(
                ErrorKind::NoQuorum,
                &format!("nothing has changed: {reason}"),
            ),
            Self::InDoubt => error(ErrorKind::OutcomeUnknown, UNCONFIRMED),
            Self::Interrupted => error(ErrorKind::Busy, "the membership keeps changing"),
            Self::GivenUp => error(
                ErrorKind::Failed,
                "nothing has changed: the ring has not delivered the request in time",
            ),
        }
    }

    fn is_good(&self) -> bool {
        matches!(self, Self::Applied(_) | Self::Postponed(_))
    }
}

impl PendingReload {
    fn until(&self) -> Option<Instant> {
        match self.progress {
            RequestProgress::Sent { until } => Some(until),
            _ => None,
        }
    }
}

impl ReloadRound {
    /// Evaluates the verdicts; `None` while one is missing. All members reach the same result, because they have the same
    /// verdicts. Each then applies its own settings.
    fn outcome(&self) -> Option<ReloadOutcome> {
        if self.verdicts.values().any(Option::is_none) {
            return None;
        }
        let leaving = self.leaving();
        let agrees =
            |node: &NodeId| matches!(self.verdicts.get(node), Some(Some(CheckVerdict::Good(_))));
        let is_postponed = match &self.proposal {
            None => true,
            // All nodes have the same file, so the verdicts of those that leave count, too.
            Some(Proposal::File(_)) => leaving.iter().all(agrees),
            Some(_) => false,
        };
        if is_postponed && !leaving.is_empty() {
            // Without quorum there is nothing to wait for, and the new list may name the nodes that have it.
            let is_listed =
                |own: &&ExecutiveSettings| !self.quorate && !leaving.contains(&own.links.node);
            return Some(match self.settings.as_deref().filter(is_listed) {
                Some(settings) => ReloadOutcome::Applied(Box::new(settings.clone())),
                None => ReloadOutcome::Postponed(leaving),
            });
        }
        let is_unlisted = |verdict: &&Option<CheckVerdict>| matches!(verdict, Some(CheckVerdict::Good(common)) if common.nodes.is_empty());
        let are_too_many =
            2 * self.verdicts.values().filter(is_unlisted).count() > self.verdicts.len();
        let mut reasons = BTreeMap::new();
        let mut first: Option<(NodeId, &CommonSettings)> = None;
        for (&node, verdict) in &self.verdicts {
            match (verdict, first) {
                (Some(CheckVerdict::NoQuorum(reason)), _) => {
                    return Some(ReloadOutcome::NoQuorum(node, reason.clone()));
                }
                (Some(CheckVerdict::Absent(nodes)), _) => {
                    reasons.extend(nodes.iter().map(|&node| (node, vec![ABSENT.to_owned()])));
                }
                (Some(CheckVerdict::Bad(lines)), _) => {
                    reasons.insert(node, lines.clone());
                }
                (Some(CheckVerdict::Good(common)), _) if common.nodes.is_empty() => {
                    // Otherwise another node has refused the file, and has its reasons.
                    if are_too_many {
                        reasons.insert(node, vec![TOO_MANY.to_owned()]);
                    }
                }
                (Some(CheckVerdict::Good(common)), None) => first = Some((node, common)),
                (Some(CheckVerdict::Good(common)), Some((other, expected)))
                    if common != expected =>
                {
                    reasons.insert(node, common.differences(other, expected));
                }
                (Some(CheckVerdict::Good(_)) | None, _) => {}
            }
        }
        Some(match &self.settings {
            Some(settings) if reasons.is_empty() || mutant!(AppliedDespiteRefusal) => {
                ReloadOutcome::Applied(settings.clone())
            }
            _ => ReloadOutcome::Refused(reasons),
        })
    }

    /// The refusal of a new cluster key that some of these nodes would miss.
    fn absent(&self, listed: &[NodeId]) -> Option<CheckVerdict> {
        let absent: Vec<NodeId> = listed
            .iter()
            .filter(|node| !self.verdicts.contains_key(node))
            .copied()
            .collect();
        let needs_all = matches!(&self.proposal, Some(Proposal::Key(key)) if !key.force && !mutant!(KeyWithoutAll));
        (needs_all && !absent.is_empty()).then_some(CheckVerdict::Absent(absent))
    }

    /// The members that the new node list lacks. Tools often change the files of the other nodes only, so the verdicts
    /// of these members do not count. At least half of the members must stay and agree: a node with a wrong file must
    /// not remove the others.
    fn leaving(&self) -> BTreeSet<NodeId> {
        let lacks = |common: &CommonSettings| -> BTreeSet<NodeId> {
            self.verdicts
                .keys()
                .filter(|node| !common.nodes.contains(node))
                .copied()
                .collect()
        };
        let agree = |common: &CommonSettings, leaving: &BTreeSet<NodeId>| {
            let mut staying = self
                .verdicts
                .iter()
                .filter(|(node, _)| !leaving.contains(node));
            staying.all(|(_, verdict)| matches!(verdict, Some(CheckVerdict::Good(other)) if other == common))
        };
        let good = self.verdicts.values().filter_map(|verdict| match verdict {
            Some(CheckVerdict::Good(common)) => Some(common),
            _ => None,
        });
        good.map(|common| (common, lacks(common)))
            .find(|(common, leaving)| {
                !leaving.is_empty()
                    && 2 * leaving.len() <= self.verdicts.len()
                    && agree(common, leaving)
            })
            .map(|(_, leaving)| leaving)
            .unwrap_or_default()
    }
}
