//! Reload of the configuration in two rounds: every node checks its own file, then all nodes apply theirs or none does.
//!
//! ```text
//!   client       A                  B                  C
//!     | request> | reload --------> | ---------------> |     ordered: the round starts at one position in the order
//!     |        check              check              check   in a worker thread, at most CHECK_MAX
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
//! A round belongs to the ring that delivered the request, and ends with that ring. Each node then repeats its own
//! request in the next ring. Verdicts are safe messages: a node that applies its file knows that all members hold all
//! verdicts. If a node loses the others at exactly that moment, it may apply its file while they refuse, or the
//! reverse. No number of rounds can exclude this. So the nodes compare their settings each time they form a ring (see
//! [`Digest`](crate::node::settings::Digest)).
//!
//! No node waits without limit. A node that cannot finish its check in time sends a negative verdict. A node that is
//! lost ends the configuration, and with it the round.
//!
//! A request can carry a [`Proposal`]: a new cluster key (`corosyncctl key rotate`) or a new configuration file
//! (`corosyncctl config`). Then each node stores that before its verdict, and uses it instead of its own file. Such a
//! request has a round of its own, because it can be refused although all current files are valid. For example, a node that
//! is absent would keep the old key, and could not rejoin.
//!
//! If a new configuration file lacks a member, that member is removed (`corosyncctl node remove`). It agrees, unless
//! its clients want to be asked before it stops. At the last verdict it leaves, and the others install the new
//! file. They apply it by a plain reload when it has left.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ipc::message::{ClientId, cfg::Command};
use protocol::{Instant, NodeId, RingId};

use super::message::{CfgMessage, CheckVerdict, RoundId};
use crate::node::{
    effect::{CheckId, Checked, Effect, Proposal},
    outbox::Outbox,
    settings::{CommonSettings, ExecutiveSettings},
};

/// Timeout for a node's check of its file. The check resolves host names, which can be slow.
const CHECK_MAX: Duration = Duration::from_secs(10);

/// Timeout for the delivery of a request, in each ring.
const ORDER_MAX: Duration = Duration::from_secs(10);

/// Why a cluster key is not replaced while nodes are absent.
const ABSENT: &str = "it is not in the ring, and could not rejoin with the old key: start it first, remove it from the node \
                      list, or use --force and copy the key file to it before it starts";

/// Why a member is not removed.
const TOO_MANY: &str =
    "the new list lacks this node and at least half of the members: remove nodes one at a time";

/// Why a request with a proposal is refused after a partition. Otherwise this node would change its configuration alone, and
/// report success.
const LOST_QUORUM: &str = "quorum was lost after the request: retry when the cluster has quorum";

/// A request is abandoned after membership changes have interrupted it this many times.
const ATTEMPTS_MAX: u8 = 5;

/// The local state of reloads: requests of this node, and the current round.
#[derive(Debug, Default)]
pub(super) struct Reload {
    /// Number of requests sent, for [`RoundId::number`].
    requests: u64,
    /// Number of checks started, for [`CheckId`].
    checks: u64,
    /// This node's request, until it is answered.
    asked: Option<PendingReload>,
    /// The clients of this node's next request. They arrived after the round for the current one began, or the current one
    /// has a proposal.
    next: Option<Vec<ClientId>>,
    round: Option<ReloadRound>,
    /// Requests that were delivered during the round, by node.
    queued: BTreeMap<NodeId, Delivered>,
    /// Members that the new node list lacks. The new configuration waits until one of them has left.
    leaving: BTreeSet<NodeId>,
    /// They have agreed to leave, so they have no quorum afterwards.
    leaving_agreed: bool,
    /// The members that have recorded that and have been in the ring since, ascending. The lowest one requests the reload
    /// that is due then.
    staying: Vec<NodeId>,
    /// Whether the members have quorum.
    quorate: bool,
    /// Nodes outside of the ring may have quorum.
    others_may_have_quorum: bool,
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
    clients: Vec<ClientId>,
    progress: RequestProgress,
    /// How often it was sent.
    attempts: u8,
    /// Whether quorum was lost since the request.
    lost_quorum: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RequestProgress {
    /// Sent, or waiting for the next ring. It times out at `until`.
    Sent { until: Instant },
    /// Delivered during the round of another request.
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
    pub(super) clients: Vec<ClientId>,
    /// Their command.
    pub(super) command: Command,
    /// The node that sent the request.
    pub(super) by: NodeId,
    pub(super) outcome: ReloadOutcome,
}

/// Result of a reload.
#[derive(Debug)]
pub(super) enum ReloadOutcome {
    /// All files are valid and agree. These settings apply from now on.
    Applied(Box<ExecutiveSettings>),
    /// All files are valid and agree, but their node list lacks these members. It applies when they have left.
    Postponed(BTreeSet<NodeId>),
    /// All nodes agree to a new configuration file that lacks these members. They leave now, and then it applies.
    Removed(BTreeSet<NodeId>),
    /// At least one file is not valid, or the files differ. Reasons by node.
    Refused(BTreeMap<NodeId, Vec<String>>),
    /// The membership changed repeatedly before all verdicts were delivered.
    Interrupted,
    /// The request was not delivered in time.
    GivenUp,
}

impl Reload {
    /// Requests a reload for a client, or for a signal. `false`: the client already waits for one, or this node has another
    /// request in progress and this one has a proposal.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        client: Option<ClientId>,
        proposal: Option<Proposal>,
        out: &mut Outbox,
    ) -> bool {
        let mut waiting =
            self.asked.iter().flat_map(|asked| &asked.clients).chain(self.next.iter().flatten());
        if client.is_some_and(|client| waiting.any(|&other| other == client)) {
            return false;
        }
        match &mut self.asked {
            None => self.send(now, (client.into_iter().collect(), proposal), 1, out),
            Some(_) if proposal.is_some() => return false,
            // The files are read later, so they already have what this client wants to apply.
            Some(asked) if asked.proposal.is_none() && asked.progress != RequestProgress::Checking => {
                asked.clients.extend(client);
            }
            Some(_) => self.next.get_or_insert_default().extend(client),
        }
        true
    }

    fn send(
        &mut self,
        now: Instant,
        (clients, proposal): (Vec<ClientId>, Option<Proposal>),
        attempts: u8,
        out: &mut Outbox,
    ) {
        self.requests += 1;
        let (number, progress) = (self.requests, RequestProgress::Sent { until: now + ORDER_MAX });
        self.asked = Some(PendingReload {
            number,
            proposal: proposal.clone(),
            clients,
            progress,
            attempts,
            lost_quorum: false,
        });
        out.messages.push_back(CfgMessage::Reload { number, proposal }.send());
    }

    /// Sends the request that has waited for the end of the last one.
    fn send_next(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(clients) = self.next.take() {
            self.send(now, (clients, None), 1, out);
        }
    }

    /// Removes a client that has disconnected. Its reload continues.
    pub(super) fn forget(&mut self, client: ClientId) {
        let lists = [self.asked.as_mut().map(|asked| &mut asked.clients), self.next.as_mut()];
        lists.into_iter().flatten().for_each(|clients| clients.retain(|other| *other != client));
    }

    /// Handles a delivered request: starts a round, or queues the request during one. `ring` is the current ring with
    /// its members; `None` if its configuration is ending.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        (by, request): (NodeId, Delivered),
        ring: Option<(RingId, &[NodeId])>,
        me: NodeId,
        out: &mut Outbox,
    ) {
        let (progress, starts) = match (&ring, &self.round) {
            (None, _) => (RequestProgress::Interrupted, false),
            (Some(_), Some(_)) => (RequestProgress::Queued, false),
            (Some(_), None) => (RequestProgress::Checking, true),
        };
        if let Some(asked) = self.asked.as_mut().filter(|asked| by == me && asked.number == request.number) {
            asked.progress = progress;
        }
        if let (Some((ring, members)), true) = (ring, starts) {
            let served = (BTreeMap::from([(by, request.number)]), request.proposal);
            self.begin(now, ring, members, served, (me, out));
        } else if progress == RequestProgress::Queued {
            self.queued.insert(by, request);
        }
    }

    /// Takes the queued requests that one round can serve: all without a proposal, or else the first one with a proposal.
    fn take_queued(&mut self) -> (BTreeMap<NodeId, u64>, Option<Proposal>) {
        let queued = std::mem::take(&mut self.queued).into_iter();
        let (plain, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            queued.partition(|(_, request)| request.proposal.is_none());
        let first = if plain.is_empty() { others.pop_first() } else { None };
        self.queued = others;
        match first {
            Some((node, request)) => (BTreeMap::from([(node, request.number)]), request.proposal),
            None => (plain.into_iter().map(|(node, request)| (node, request.number)).collect(), None),
        }
    }

    /// Starts a round that serves these requests, at least one.
    fn begin(
        &mut self,
        now: Instant,
        ring: RingId,
        members: &[NodeId],
        (served, proposal): (BTreeMap<NodeId, u64>, Option<Proposal>),
        (me, out): (NodeId, &mut Outbox),
    ) {
        let Some((&by, &number)) = served.first_key_value() else { return };
        // This node's clients were told that their request has failed, so it must not be applied for them alone.
        let own = served.get(&me).copied();
        let is_given_up =
            served.len() == 1 && own.is_some() && self.asked.as_ref().map(|asked| asked.number) != own;
        self.checks += 1;
        let check = CheckId(self.checks);
        self.round = Some(ReloadRound {
            id: RoundId { ring, by, number },
            served,
            proposal: proposal.clone(),
            check,
            verdicts: members.iter().map(|&member| (member, None)).collect(),
            until: Some(now + CHECK_MAX),
            settings: None,
        });
        let asked = self.asked.as_ref().filter(|asked| own == Some(asked.number));
        let refusal = match &proposal {
            Some(_) if asked.is_some_and(|asked| asked.lost_quorum) => LOST_QUORUM,
            _ if is_given_up => "the request was delivered after its timeout",
            Some(Proposal::Unknown(_)) => {
                "this node's version does not support the proposed change: upgrade it first"
            }
            _ => "",
        };
        if !refusal.is_empty() {
            return self.speak(CheckVerdict::Bad(vec![refusal.to_owned()]), out);
        }
        out.effects.push_back(match proposal {
            Some(Proposal::Key(key)) => Effect::CheckKey(check, key),
            Some(Proposal::File(file)) => Effect::CheckFile(check, file),
            Some(Proposal::Unknown(_)) | None => Effect::Check(check),
        });
    }

    /// Sends this node's verdict after the check. A result that comes after [`CHECK_MAX`] is ignored.
    pub(super) fn on_checked(&mut self, check: CheckId, checked: Checked, out: &mut Outbox) {
        let Some(round) = self.round.as_mut().filter(|round| round.check == check && round.until.is_some())
        else {
            return;
        };
        let verdict = match checked {
            Checked::Good(settings) => {
                let common = CommonSettings::of(&settings);
                round.settings = Some(settings);
                CheckVerdict::Good(common)
            }
            Checked::Bad(lines) => CheckVerdict::Bad(lines),
            // This node agrees to be removed.
            Checked::Unlisted => CheckVerdict::Good(CommonSettings::default()),
        };
        self.speak(verdict, out);
    }

    /// Records a delivered verdict. The last one ends the round, and starts one for the requests that came during it.
    pub(super) fn on_verdict(
        &mut self,
        now: Instant,
        sender: NodeId,
        (id, verdict): (RoundId, CheckVerdict),
        me: NodeId,
        out: &mut Outbox,
    ) -> Option<Finished> {
        let round = self.round.as_mut().filter(|round| round.id == id)?;
        let index = round.verdicts.get_mut(&sender).filter(|index| index.is_none())?;
        *index = Some(verdict);
        if round.verdicts.values().any(Option::is_none) {
            return None;
        }
        let round = self.round.take()?;
        let (check, served, has_proposal) = (round.check, round.served.clone(), round.proposal.is_some());
        let quorum = round.settings.as_ref().and_then(|settings| settings.quorum.as_ref());
        let listed = quorum.cloned();
        let members: Vec<NodeId> = round.verdicts.keys().copied().collect();
        let outcome = round.outcome();
        out.effects.push_back(match &outcome {
            ReloadOutcome::Applied(_) => Effect::Apply(check),
            ReloadOutcome::Removed(leaving) if leaving.contains(&me) => Effect::Retire { by: id.by },
            ReloadOutcome::Removed(_) => Effect::KeepFile(check),
            _ => Effect::DropCheck(check),
        });
        match &outcome {
            ReloadOutcome::Postponed(leaving) | ReloadOutcome::Removed(leaving) => {
                self.leaving.clone_from(leaving);
                self.leaving_agreed = matches!(outcome, ReloadOutcome::Removed(_));
                out.postponed = listed.filter(|_| !leaving.contains(&me));
                self.staying = members.iter().copied().filter(|node| !leaving.contains(node)).collect();
            }
            ReloadOutcome::Applied(_) => self.leaving.clear(),
            // A node list that waits for a member is in the files. A refused one is not.
            _ if has_proposal => {}
            _ => self.leaving.retain(|node| members.contains(node)),
        }
        let own = served.get(&me).copied();
        let asked = self.asked.take_if(|asked| Some(asked.number) == own);
        if asked.is_some() {
            self.send_next(now, out);
        }
        let queued = self.take_queued();
        let own = queued.0.get(&me).copied();
        if let Some(asked) = self.asked.as_mut().filter(|asked| Some(asked.number) == own) {
            asked.progress = RequestProgress::Checking;
        }
        self.begin(now, id.ring, &members, queued, (me, out));
        Some(Finished::new(asked, id.by, outcome))
    }

    /// Whether the current members have quorum, and whether others may have it.
    pub(super) fn set_quorum(&mut self, quorate: bool, others: bool) {
        self.others_may_have_quorum = others;
        if std::mem::replace(&mut self.quorate, quorate) && !quorate {
            self.asked.iter_mut().for_each(|asked| asked.lost_quorum = true);
        }
    }

    /// Ends the round, because the configuration of the ring ends. This node repeats its own request in the next ring.
    pub(super) fn interrupt(&mut self, out: &mut Outbox) {
        if let Some(round) = self.round.take() {
            out.effects.push_back(Effect::DropCheck(round.check));
        }
        self.queued.clear();
        // A request that was not delivered yet is still in transit.
        if let Some(asked) = self
            .asked
            .as_mut()
            .filter(|asked| [RequestProgress::Queued, RequestProgress::Checking].contains(&asked.progress))
        {
            asked.progress = RequestProgress::Interrupted;
            if asked.proposal.is_none() {
                asked.clients.extend(self.next.take().into_iter().flatten());
            }
        }
    }

    /// A ring with these members is complete: repeats an interrupted request. If a member has left that the postponed
    /// node list lacks, another reload is due, unless that member may have quorum elsewhere. `survivors`: the members
    /// that have been in the ring since the last call.
    pub(super) fn resume(
        &mut self,
        now: Instant,
        (members, survivors): (&[NodeId], &[NodeId]),
        me: NodeId,
        out: &mut Outbox,
    ) -> Option<Finished> {
        // Both stay until a round has ended: the member that requests the reload may be lost before that.
        let has_left = self.leaving.iter().any(|node| !members.contains(node));
        self.staying.retain(|node| survivors.contains(node));
        let mut finished = None;
        if let Some(asked) = self.asked.take_if(|asked| asked.progress == RequestProgress::Interrupted) {
            if asked.proposal.is_some() && asked.lost_quorum {
                self.send_next(now, out);
                let reasons = BTreeMap::from([(me, vec![LOST_QUORUM.to_owned()])]);
                finished = Some(Finished::new(Some(asked), me, ReloadOutcome::Refused(reasons)));
            } else if asked.attempts == ATTEMPTS_MAX {
                self.send_next(now, out);
                finished = Some(Finished::new(Some(asked), me, ReloadOutcome::Interrupted));
            } else {
                self.send(now, (asked.clients, asked.proposal), asked.attempts + 1, out);
            }
        }
        // Also after a repeated request, because that can be refused.
        let may_apply = self.leaving_agreed || !self.others_may_have_quorum;
        if has_left && may_apply && self.staying.first() == Some(&me) {
            self.ask(now, None, None, out);
        }
        finished
    }

    /// Handles an expired check or request.
    pub(super) fn handle_timeout(&mut self, now: Instant, me: NodeId, out: &mut Outbox) -> Option<Finished> {
        if self.round.as_ref().and_then(|round| round.until).is_some_and(|until| until <= now) {
            let line =
                format!("this node could not check its configuration within {} s", CHECK_MAX.as_secs());
            self.speak(CheckVerdict::Bad(vec![line]), out);
        }
        let is_late = |asked: &mut PendingReload| asked.until().is_some_and(|until| until <= now);
        let asked = self.asked.take_if(is_late)?;
        self.send_next(now, out);
        Some(Finished::new(Some(asked), me, ReloadOutcome::GivenUp))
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
        out.messages.push_back(CfgMessage::CheckVerdict { round: round.id, verdict }.send());
    }
}

impl Finished {
    /// `asked`: this node's request that has this outcome, if it is one of its own.
    fn new(asked: Option<PendingReload>, by: NodeId, outcome: ReloadOutcome) -> Self {
        let command = match asked.as_ref().and_then(|asked| asked.proposal.as_ref()) {
            Some(Proposal::Key(_)) => Command::RotateKey,
            Some(Proposal::File(_)) => Command::ReplaceConfig,
            Some(Proposal::Unknown(_)) | None => Command::ReloadConfig,
        };
        Self { clients: asked.map(|asked| asked.clients).unwrap_or_default(), command, by, outcome }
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
    /// Evaluates the verdicts. All members reach the same result, because they have the same verdicts. Each then applies its
    /// own settings.
    fn outcome(self) -> ReloadOutcome {
        let leaving = self.leaving();
        let objects = |node: &NodeId| matches!(self.verdicts.get(node), Some(Some(CheckVerdict::Bad(_))));
        match &self.proposal {
            _ if leaving.is_empty() => {}
            None => return ReloadOutcome::Postponed(leaving),
            // All nodes have the same file, so the verdicts of those that leave count, too.
            Some(Proposal::File(_)) if !leaving.iter().any(objects) => {
                return ReloadOutcome::Removed(leaving);
            }
            Some(_) => {}
        }
        let is_unlisted = |verdict: &&Option<CheckVerdict>| matches!(verdict, Some(CheckVerdict::Good(common)) if common.nodes.is_empty());
        let are_too_many = 2 * self.verdicts.values().filter(is_unlisted).count() > self.verdicts.len();
        let mut reasons = self.absent();
        let mut first: Option<(NodeId, CommonSettings)> = None;
        for (node, verdict) in self.verdicts {
            match (verdict, &first) {
                (Some(CheckVerdict::Bad(lines)), _) => {
                    reasons.insert(node, lines);
                }
                (Some(CheckVerdict::Good(common)), _) if common.nodes.is_empty() => {
                    // Otherwise another node has refused the file, and has its reasons.
                    if are_too_many {
                        reasons.insert(node, vec![TOO_MANY.to_owned()]);
                    }
                }
                (Some(CheckVerdict::Good(common)), None) => first = Some((node, common)),
                (Some(CheckVerdict::Good(common)), Some((other, expected))) if common != *expected => {
                    reasons.insert(node, common.differences(*other, expected));
                }
                (Some(CheckVerdict::Good(_)) | None, _) => {}
            }
        }
        match self.settings {
            Some(settings) if reasons.is_empty() => ReloadOutcome::Applied(settings),
            _ => ReloadOutcome::Refused(reasons),
        }
    }

    /// The nodes that would miss a new cluster key, each with the reason why they must not.
    fn absent(&self) -> BTreeMap<NodeId, Vec<String>> {
        if !matches!(&self.proposal, Some(Proposal::Key(key)) if !key.allows_absent) {
            return BTreeMap::new();
        }
        let listed = self.verdicts.values().filter_map(|verdict| match verdict {
            Some(CheckVerdict::Good(common)) => Some(&common.nodes),
            _ => None,
        });
        let absent = listed.flatten().filter(|node| !self.verdicts.contains_key(node));
        absent.map(|&node| (node, vec![ABSENT.to_owned()])).collect()
    }

    /// The members that the new node list lacks. Tools often change the files of the other nodes only, so the verdicts
    /// of these members do not count. At least half of the members must stay and agree: a node with a wrong file must
    /// not remove the others.
    fn leaving(&self) -> BTreeSet<NodeId> {
        let lacks = |common: &CommonSettings| -> BTreeSet<NodeId> {
            self.verdicts.keys().filter(|node| !common.nodes.contains(node)).copied().collect()
        };
        let agree = |common: &CommonSettings, leaving: &BTreeSet<NodeId>| {
            let mut staying = self.verdicts.iter().filter(|(node, _)| !leaving.contains(node));
            staying.all(|(_, verdict)| matches!(verdict, Some(CheckVerdict::Good(other)) if other == common))
        };
        let good = self.verdicts.values().filter_map(|verdict| match verdict {
            Some(CheckVerdict::Good(common)) => Some(common),
            _ => None,
        });
        good.map(|common| (common, lacks(common)))
            .find(|(common, leaving)| {
                !leaving.is_empty() && 2 * leaving.len() <= self.verdicts.len() && agree(common, leaving)
            })
            .map(|(_, leaving)| leaving)
            .unwrap_or_default()
    }
}
