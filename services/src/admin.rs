//! Commands to all daemons, from the admin API and from libcfg. Each is an ordered message.
//!
//! Members restart one at a time ([`restart`]). Reloads are in [`crate::change`]. A command does not
//! depend on its client: each gets exactly one outcome, unless the node stops.

#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod message;
pub(crate) mod query;
mod restart;
#[cfg(test)]
pub(crate) mod tests;

use api::{Command, Error, ErrorKind, Invitation, NodeEvent};
use ipc::message::{ClientId, CsError, Reply, cfg};
use protocol::{Instant, Member, NodeId, links::LinkSettings};
use tracing::{info, warn};

pub use self::restart::Supervisor;
use self::{message::AdminMessage, restart::Restarts};
use crate::node::{
    codec,
    dependents::Dependents,
    effect::{CommandId, Effect},
    outbox::{Action, Outbox, RingNeed},
    sync::{Completion, Effectiveness},
    time_limits::stall_max,
};

/// The admin service of one node.
#[derive(Debug)]
pub(crate) struct Admin {
    node: NodeId,
    /// The other nodes of the node list.
    peers: Vec<NodeId>,
    restarts: Restarts,
    /// The configuration whose sync completed last.
    ring: Option<Completion>,
}

/// What the other services know at the position of a command in the total order.
pub(crate) struct CommandFacts<'a> {
    pub(crate) effectiveness: Effectiveness,
    pub(crate) dependents: &'a Dependents,
    /// Whether the other members keep quorum without this one.
    pub(crate) keeps_quorum_without: &'a dyn Fn(NodeId) -> bool,
}

/// Which part of the ring's queue a command needs.
pub(crate) fn ring_need(command: &Command) -> RingNeed {
    match command {
        Command::Invite(_) | Command::Revoke { .. } => RingNeed::Nothing,
        _ => RingNeed::Configuration,
    }
}

impl Admin {
    pub(crate) fn new(links: &LinkSettings) -> Self {
        Self {
            node: links.node,
            peers: links.peers.iter().map(|peer| peer.node).collect(),
            restarts: Restarts::new(stall_max(links)),
            ring: None,
        }
    }

    /// Declares what starts this daemon again.
    pub(crate) fn set_supervisor(&mut self, supervisor: Supervisor) {
        self.restarts.supervisor = supervisor;
    }

    /// The sync of a ring is complete.
    pub(crate) fn activate(&mut self, completion: &Completion, out: &mut Outbox) {
        self.ring = Some(completion.clone());
        self.restarts.on_ring(&completion.members, out);
    }

    /// Replaces the list of nodes and the timeouts after a reload.
    pub(crate) fn reconfigure(&mut self, links: &LinkSettings) {
        self.restarts.stall_max = stall_max(links);
        self.peers = links.peers.iter().map(|peer| peer.node).collect();
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        self.restarts.handle_timeout(now, out);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.restarts.poll_timeout()
    }
}

/// Handlers of commands.
impl Admin {
    /// Starts a command that no other service handles. [`Effect::Outcome`] follows.
    ///
    /// # Errors
    /// It is refused at once.
    pub(crate) fn handle_command(
        &mut self,
        now: Instant,
        id: CommandId,
        command: Command,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        let absent = |node| {
            Error::new(
                ErrorKind::Refused,
                format!("node {node} is not in the ring"),
            )
        };
        let member = |node| self.member(node).ok_or_else(|| absent(node));
        match command {
            Command::RotateKey { force } => {
                info!("key rotation requested by a client");
                out.effect(Effect::DrawKey { command: id, force });
            }
            Command::Invite(invitation) => out.effect(Effect::Invite(id, invitation)),
            // An invitation for 0 seconds only ends the earlier one for this name.
            Command::Revoke { name } => {
                out.effect(Effect::Invite(
                    id,
                    Invitation {
                        name,
                        ..Invitation::default()
                    },
                ));
            }
            Command::Restart { node } => {
                let target = member(node)?;
                self.restarts.ask(now, id, target, out)?;
            }
            Command::CancelRestart => Restarts::cancel(id, out),
            Command::Admit { node } => {
                let listed = self
                    .peers
                    .iter()
                    .chain([&self.node])
                    .find(|listed| listed.get() == node);
                let unknown = || {
                    Error::new(
                        ErrorKind::Refused,
                        format!("node {node} is not in the node list"),
                    )
                };
                let node = *listed.ok_or_else(unknown)?;
                out.send(AdminMessage::Admit(node).send());
                out.conclude(id, Ok(()));
            }
            Command::ForceQuorum { .. }
            | Command::UndoForce
            | Command::Reload
            | Command::ReplaceConfig { .. } => {
                unreachable!("another service handles it")
            }
        }
        Ok(())
    }

    /// Makes the daemon of a member exit, for a client of libcfg.
    pub(crate) fn kill(&self, client: ClientId, nodeid: u32, reason: String, out: &mut Outbox) {
        let code = self.member(nodeid).map_or(CsError::NotExist, |target| {
            info!(node = nodeid, reason, "node kill requested by a client");
            out.send(AdminMessage::Kill { target, reason }.send());
            CsError::Ok
        });
        out.reply(
            client,
            Reply::Cfg(cfg::Reply::Command(cfg::Command::KillNode, code)),
        );
    }
}

/// Handlers of delivered messages.
impl Admin {
    /// Handles a message that the ring has delivered. Returns `false` if it was dropped.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &[u8],
        facts: &CommandFacts<'_>,
        out: &mut Outbox,
    ) -> bool {
        let me = self.node;
        let Ok(message) = codec::decode(message) else {
            return false;
        };
        match message {
            AdminMessage::Kill { target, reason } => {
                return self.on_kill(sender, target, reason, out);
            }
            // If it is uncertain, members that lack the message could let another node restart,
            // too. A target that is no member would never answer, and would block other restarts.
            AdminMessage::Restart(target)
                if facts.effectiveness == Effectiveness::Uncertain || !self.has_member(target) => {}
            AdminMessage::Restart(target) => {
                info!(node = %target.node, by = %sender, "restart of a node requested");
                let is_needed = !(facts.keeps_quorum_without)(me);
                self.restarts
                    .on_request(now, target, me, facts.dependents, is_needed, out);
            }
            AdminMessage::RestartAnswer(answer) => self.restarts.on_answer(sender, answer, me, out),
            AdminMessage::Admit(node) => {
                out.push(Action::Admit(node));
                out.event(NodeEvent::Admitted {
                    target: node.get(),
                    by: sender.get(),
                });
            }
        }
        true
    }

    fn on_kill(&self, by: NodeId, target: Member, reason: String, out: &mut Outbox) -> bool {
        if !self.has_member(target) {
            return false;
        }
        warn!(node = %target.node, %by, reason, "node is killed");
        if target.node == self.node {
            out.effect(Effect::Killed { by, reason });
        }
        true
    }

    /// The member with this node id.
    fn member(&self, nodeid: u32) -> Option<Member> {
        let mut members = self.ring.iter().flat_map(|ring| &ring.members);
        members.find(|member| member.node.get() == nodeid).copied()
    }

    fn has_member(&self, member: Member) -> bool {
        self.ring
            .as_ref()
            .is_some_and(|ring| ring.members.contains(&member))
    }
}
