//! What happens to a node, as one kind of value.
//!
//! The executive makes an event of what the links, the ring and the services report, and the daemon adds its own. The
//! daemon turns each event into a log line, a row of the node's history and a count. Tools read rows by the names here.
//!
//! To add an event, add a variant to [`NodeEvent`], a row to [`EventKind`], and an arm to [`NodeEvent::facts`].

mod kind;
mod lateness;
mod reporter;
mod words;

use std::{net::SocketAddr, time::Duration};

use protocol::{
    NodeId, RingId,
    links::{DatagramError, DownCause, LinkId},
    ring::GatherCause,
};
use votes::Reason;

pub use self::kind::EventKind;
use self::words::{down, gather, list, refusal, verdict};
pub(crate) use self::{lateness::DELAY_MIN, reporter::Reporter};

/// Something that has happened to a node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NodeEvent {
    /// The daemon has started.
    Started {
        /// Its version.
        version: &'static str,
        /// How its last run has ended.
        previous: PreviousRun,
    },
    /// The daemon ends.
    Stopped(StopCause),
    /// A ring was installed.
    Ring {
        /// All members, ascending.
        members: Vec<NodeId>,
        /// Members that are new or have restarted. Empty in the first ring.
        joined: Vec<NodeId>,
        /// Members of the last ring that are missing.
        lost: Vec<NodeId>,
        /// Why the last ring was given up.
        cause: Option<GatherCause>,
    },
    /// Programs had quorum and have it no longer.
    QuorumLost {
        /// The verdict on the new ring. `None`: no new ring has formed in time.
        reason: Option<Reason>,
    },
    /// There is no quorum, for a reason that was not known before.
    QuorumMissing(Reason),
    /// Programs have quorum.
    QuorumGained(Reason),
    /// Packets pass between this node and a peer.
    PeerUp(NodeId),
    /// A peer is not reached any more.
    PeerDown {
        /// The peer.
        node: NodeId,
        /// The evidence.
        cause: DownCause,
    },
    /// A further link to a peer works.
    LinkUp(NodeId, LinkId),
    /// One of several links to a peer has failed.
    LinkDown(NodeId, LinkId),
    /// Another size of packets passes on the path to a peer than before. Sizes are bytes of IP packets.
    PathMtu {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The largest size that passes now.
        mtu: usize,
        /// The largest size that has passed before.
        before: usize,
    },
    /// This node has no socket on one of its links.
    NoSocket {
        /// The link.
        link: LinkId,
        /// What prevents it.
        cause: SocketObstacle,
    },
    /// For some seconds, packets have been lost on a link.
    Losses {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The share of packets from the peer and to it that are lost, in per cent.
        percent: [u32; 2],
    },
    /// They are no longer lost.
    LossesOver(NodeId, LinkId),
    /// The links to a peer are so poor that a ring goes on without it if it can.
    PeerPoor(NodeId),
    /// A link to that peer is good again.
    PeerGood(NodeId),
    /// The daemon did not run although it had to.
    Paused {
        /// For how long.
        late: Duration,
    },
    /// A member will stand still, and the others wait for it.
    PauseExpected {
        /// The member.
        node: NodeId,
        /// How long they wait at most.
        lasts: Duration,
    },
    /// They no longer wait.
    PauseOver {
        /// The member.
        node: NodeId,
        /// The reason.
        cause: WaitEnd,
    },
    /// The daemon runs, but again and again later than it had to.
    Slow {
        /// The share of the last seconds for which it was late, in per cent.
        percent: u32,
    },
    /// The token comes round so slowly that the ring may break.
    SlowToken {
        /// The time of a rotation.
        rotation: Duration,
        /// The token timeout.
        limit: Duration,
        /// The member that answers last, if that explains it.
        slowest: Option<NodeId>,
    },
    /// The quorum device has voted for this node, and does not any more.
    DeviceLost(DeviceLoss),
    /// The quorum device votes for this node.
    DeviceVotes,
    /// A local program was disconnected because of its own fault.
    ClientCutOff {
        /// The name of the program. It chooses that itself.
        program: String,
        /// Its process.
        pid: u32,
        /// The fault.
        cause: String,
    },
    /// The time of day of this machine was changed. The ring does not depend on it.
    ClockSet {
        /// By how many milliseconds it is later than before; negative if it is earlier.
        by_ms: i64,
    },
    /// All nodes have applied their configuration files.
    ReloadApplied {
        /// The node that has requested it.
        by: NodeId,
    },
    /// No node has applied its configuration file.
    ReloadRefused {
        /// The nodes whose files are the reason.
        nodes: Vec<NodeId>,
        /// The first of the reasons.
        reason: String,
    },
    /// This node uses another cluster key from now on.
    KeyChanged,
    /// The packets of a node of this cluster are refused. Reported at most every ten minutes for each node and cause.
    Rejected {
        /// The node, as far as its address or its packets tell.
        node: NodeId,
        /// The reason.
        cause: DatagramError,
    },
    /// Another machine uses the number of a node, and is refused.
    DuplicateNode {
        /// The node that keeps its number.
        node: NodeId,
        /// The address of the other machine.
        source: SocketAddr,
    },
    /// A peer sends packets, but those to its address reach a machine on which no daemon runs.
    AddressTaken(NodeId),
    /// The memory of this machine was set back to a snapshot, or copied.
    Copied,
    /// The state directory cannot be written.
    DiskFailed(String),
    /// The state directory can be written again.
    DiskWorks,
    /// So many events are missing in the history, because the disk was too slow for them.
    EventsMissing(u64),
}

/// How the last run of a daemon has ended, as far as its history tells.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PreviousRun {
    /// There is no history of one.
    None,
    /// In order.
    Stopped,
    /// It ended without notice: a crash or SIGKILL.
    Crashed,
    /// The machine was restarted while the daemon ran.
    MachineRestarted,
}

/// Why a node has no socket on a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SocketObstacle {
    /// Another program has taken the UDP port.
    PortTaken,
    /// No interface has the address.
    NoAddress,
    /// The system refuses the socket. The log has the reason.
    Refused,
}

/// Why a quorum device does not vote for this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DeviceLoss {
    /// Its program on this node has ended in order.
    Stopped,
    /// Its program on this node does not poll.
    Silent,
    /// Its program polls, and casts no vote.
    NoVote,
}

/// Why the members of a ring no longer wait for one whose pause was announced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WaitEnd {
    /// It is back.
    Returned,
    /// The announcement was revoked.
    Revoked,
    /// The announced time is over.
    TimeOver,
    /// Votes have changed: without it, the others have no majority.
    Needed,
    /// The ring has ended, for example because another member was lost.
    RingEnded,
}

/// Why a daemon ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StopCause {
    /// An administrator, the service manager or a program has requested it.
    Asked,
    /// A program has killed the node through the cfg service.
    Killed,
    /// A program has requested that it starts again.
    Restarts,
    /// Another live node uses this node's number.
    DuplicateNode,
    /// Its memory was set back to a snapshot, or copied.
    Copied,
    /// Another program has its address and port.
    PortTaken,
    /// An error. The log names it.
    Failed,
}

/// The place of an event in the total order.
///
/// All members of a ring deliver the same messages in the same order. So this orders the events of different nodes in one
/// ring, whatever their clocks show.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EventPlace {
    /// The last ring that was installed; `None` before the first one.
    pub ring: Option<RingId>,
    /// The number of messages that were delivered in this ring before the event.
    pub message: u64,
}

/// An event in parts, for all that show it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EventFacts {
    /// What kind of event it is.
    pub kind: EventKind,
    /// Whether an administrator should act.
    pub is_warning: bool,
    /// The nodes that it is about, other than the one to which it has happened.
    pub nodes: Vec<NodeId>,
    /// The link that it is about.
    pub link: Option<LinkId>,
    /// The cause in one word, for filters.
    pub cause: Option<&'static str>,
    /// Of a ring: its members.
    pub members: Vec<NodeId>,
    /// Of a pause: its length. Of an announced one: the longest length.
    pub lasted: Option<Duration>,
    /// Of a change of the time of day: by how many milliseconds it is later than before.
    pub clock_moved_ms: Option<i64>,
    /// The event as a sentence without its subject, which is the node to which it has happened.
    pub text: String,
}

impl EventKind {
    fn says(self, text: impl Into<String>) -> EventFacts {
        EventFacts {
            kind: self,
            is_warning: false,
            nodes: Vec::new(),
            link: None,
            cause: None,
            members: Vec::new(),
            lasted: None,
            clock_moved_ms: None,
            text: text.into(),
        }
    }
}

impl EventFacts {
    fn about(self, nodes: &[NodeId]) -> Self {
        Self { nodes: nodes.to_vec(), ..self }
    }

    fn on(self, link: LinkId) -> Self {
        Self { link: Some(link), ..self }
    }

    fn because(self, cause: &'static str) -> Self {
        Self { cause: Some(cause), ..self }
    }

    fn warns(self) -> Self {
        Self { is_warning: true, ..self }
    }
}

impl NodeEvent {
    /// The event in parts.
    pub fn facts(&self) -> EventFacts {
        match self {
            Self::Started { version, previous } => {
                let text = format!("corosync {version} has started");
                match previous {
                    PreviousRun::None | PreviousRun::Stopped => EventKind::STARTED.says(text),
                    PreviousRun::Crashed => {
                        let text = format!("{text}; its last run had ended without notice");
                        EventKind::STARTED.says(text).because("crash").warns()
                    }
                    PreviousRun::MachineRestarted => {
                        let text = format!("{text}; the machine was restarted while corosync ran");
                        EventKind::STARTED.says(text).because("machine_restart").warns()
                    }
                }
            }
            Self::Stopped(cause) => {
                let (word, clause) = words::stop(*cause);
                let facts = EventKind::STOPPED.says(format!("corosync ends: {clause}")).because(word);
                EventFacts { is_warning: *cause != StopCause::Asked, ..facts }
            }
            Self::Ring { members, joined, lost, cause } => ring(members, joined, lost, *cause),
            Self::QuorumLost { reason: Some(reason) } => {
                let text = format!("quorum is lost: {reason}");
                EventKind::QUORUM_LOST.says(text).because(verdict(*reason)).warns()
            }
            Self::QuorumLost { reason: None } => {
                let text = "quorum is lost: the ring has ended, and no new one has formed in time";
                EventKind::QUORUM_LOST.says(text).because("no_ring").warns()
            }
            Self::QuorumMissing(reason) => {
                let text = format!("there is no quorum: {reason}");
                EventKind::QUORUM_MISSING.says(text).because(verdict(*reason))
            }
            Self::QuorumGained(reason) => {
                let text = format!("there is quorum: {reason}");
                EventKind::QUORUM_GAINED.says(text).because(verdict(*reason))
            }
            Self::PeerUp(node) => EventKind::PEER_UP.says(format!("node {node} is reached")).about(&[*node]),
            Self::PeerDown { node, cause } => {
                let (word, clause) = down(*cause);
                let text = format!("node {node} is not reached any more: {clause}");
                EventKind::PEER_DOWN.says(text).about(&[*node]).because(word)
            }
            Self::LinkUp(node, link) => {
                EventKind::LINK_UP.says(format!("link {link} to node {node} works")).about(&[*node]).on(*link)
            }
            Self::LinkDown(node, link) => {
                let text = format!("link {link} to node {node} has failed; another link reaches the node");
                EventKind::LINK_DOWN.says(text).about(&[*node]).on(*link).warns()
            }
            Self::PathMtu { node, link, mtu, before } => {
                let text = format!(
                    "packets of up to {mtu} bytes pass to node {node} on link {link}, and {before} bytes before"
                );
                let facts = EventKind::PATH_MTU.says(text).about(&[*node]).on(*link).because("path_mtu");
                EventFacts { is_warning: mtu < before, ..facts }
            }
            Self::NoSocket { link, cause } => {
                let (word, clause) = words::obstacle(*cause);
                let text = format!("corosync has no socket on link {link}: {clause}");
                EventKind::NO_SOCKET.says(text).on(*link).because(word).warns()
            }
            Self::Losses { node, link, percent: [from, to] } => {
                let text = format!(
                    "{from} % of the packets from node {node} and {to} % of the packets to it are lost on link {link}"
                );
                EventKind::LOSSES.says(text).about(&[*node]).on(*link).because("losses").warns()
            }
            Self::LossesOver(node, link) => {
                let text = format!("packets from node {node} and to it are no longer lost on link {link}");
                EventKind::LOSSES_OVER.says(text).about(&[*node]).on(*link)
            }
            Self::PeerPoor(node) => {
                let text = format!("node {node} loses most packets or answers late: the ring avoids it");
                EventKind::PEER_POOR.says(text).about(&[*node]).because("poor_link").warns()
            }
            Self::PeerGood(node) => {
                let text = format!("packets reach node {node} in time again");
                EventKind::PEER_GOOD.says(text).about(&[*node])
            }
            Self::Paused { late } => {
                let text = format!(
                    "corosync did not run for {} ms: the machine was paused, or too busy",
                    late.as_millis()
                );
                let facts = EventKind::PAUSED.says(text).because("paused").warns();
                EventFacts { lasted: Some(*late), ..facts }
            }
            Self::PauseExpected { node, lasts } => {
                let text = format!(
                    "a pause of node {node} was announced: the others wait for it for {} s at most",
                    lasts.as_secs()
                );
                let facts = EventKind::PAUSE_EXPECTED.says(text).about(&[*node]).because("announced");
                EventFacts { lasted: Some(*lasts), ..facts }
            }
            Self::PauseOver { node, cause } => {
                let (word, clause) = words::wait_end(*cause);
                let text = format!("the others no longer wait for node {node}: {clause}");
                let facts = EventKind::PAUSE_OVER.says(text).about(&[*node]).because(word);
                EventFacts { is_warning: *cause == WaitEnd::RingEnded, ..facts }
            }
            Self::Slow { percent } => {
                let text = format!(
                    "corosync was late for {percent} % of the last seconds: the machine is too busy, or gets too little \
                     CPU time"
                );
                EventKind::SLOW.says(text).because("slow_machine").warns()
            }
            Self::SlowToken { rotation, limit, slowest } => {
                let (rotation, limit) = (rotation.as_millis(), limit.as_millis());
                let mut text =
                    format!("the token takes {rotation} ms to come round, and its timeout is {limit} ms");
                if let Some(node) = slowest {
                    text += &format!("; node {node} answers last");
                }
                EventKind::SLOW_TOKEN.says(text).about(slowest.as_slice()).because("slow_token").warns()
            }
            Self::DeviceLost(cause) => {
                let (word, clause) = words::device(*cause);
                let text = format!("the quorum device does not vote for this node any more: {clause}");
                EventKind::DEVICE_LOST.says(text).because(word).warns()
            }
            Self::DeviceVotes => EventKind::DEVICE_VOTES.says("the quorum device votes for this node"),
            Self::ClientCutOff { program, pid, cause } => {
                let program = program.escape_debug();
                let text = format!("the program \"{program}\" (process {pid}) was disconnected: {cause}");
                EventKind::CLIENT_CUT_OFF.says(text).because("program").warns()
            }
            Self::ClockSet { by_ms } => {
                let (by, way) = (by_ms.unsigned_abs(), if *by_ms < 0 { "back" } else { "forward" });
                let text = format!("the clock was set {way} by {}.{} s", by / 1_000, by % 1_000 / 100);
                let facts = EventKind::CLOCK_SET.says(text).because("clock").warns();
                EventFacts { clock_moved_ms: Some(*by_ms), ..facts }
            }
            Self::ReloadApplied { by } => EventKind::RELOADED
                .says(format!("the configuration was reloaded, as node {by} has requested")),
            Self::ReloadRefused { nodes, reason } => {
                let text = format!("a reload was refused because of {}: {reason}", list(nodes));
                EventKind::RELOAD_REFUSED.says(text).about(nodes).because("configuration").warns()
            }
            Self::KeyChanged => EventKind::KEY_CHANGED.says("the cluster key has changed"),
            Self::Rejected { node, cause } => {
                let (word, clause) = refusal(cause);
                let text = format!("the packets of node {node} are refused: {clause}");
                EventKind::REJECTED.says(text).about(&[*node]).because(word).warns()
            }
            Self::DuplicateNode { node, source } => {
                let source = source.ip();
                let text =
                    format!("another machine, {source}, uses the number of node {node}, and is refused");
                EventKind::DUPLICATE_NODE.says(text).about(&[*node]).because("duplicate_node").warns()
            }
            Self::AddressTaken(node) => {
                let text = format!(
                    "packets come from node {node}, but another machine answers at its address, or a firewall rejects \
                     packets to it"
                );
                EventKind::ADDRESS_TAKEN.says(text).about(&[*node]).because("address_taken").warns()
            }
            Self::Copied => {
                let text = "the memory of the machine was set back to a snapshot, or copied";
                EventKind::COPIED.says(text).because("copied").warns()
            }
            Self::DiskFailed(error) => EventKind::DISK_FAILED.says(error.as_str()).because("disk").warns(),
            Self::DiskWorks => EventKind::DISK_WORKS.says("the state directory can be written again"),
            Self::EventsMissing(count) => {
                let text = format!("{count} events are missing here: the disk was too slow for them");
                EventKind::EVENTS_MISSING.says(text).because("disk").warns()
            }
        }
    }
}

fn ring(members: &[NodeId], joined: &[NodeId], lost: &[NodeId], cause: Option<GatherCause>) -> EventFacts {
    let mut text = format!("new ring of {}", list(members));
    if !lost.is_empty() {
        text += &format!(", without {}", list(lost));
    }
    if !joined.is_empty() {
        text += &format!(", joined by {}", list(joined));
    }
    let cause = cause.map(gather);
    if let Some((_, clause)) = &cause {
        text += &format!(": {clause}");
    }
    let word = cause.map(|(word, _)| word);
    let facts = EventKind::RING.says(text).about(lost);
    // A node that leaves in order has announced that.
    let is_warning = !lost.is_empty() && word != Some("left");
    EventFacts { cause: word, members: members.to_vec(), is_warning, ..facts }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    #[test]
    fn a_ring_without_a_node_names_it_and_the_cause() {
        let (members, lost) = (vec![node(1), node(2)], vec![node(3)]);
        let cause = Some(GatherCause::Unreachable(node(3)));
        let facts = NodeEvent::Ring { members, joined: Vec::new(), lost, cause }.facts();
        assert_eq!(facts.text, "new ring of nodes 1 and 2, without node 3: node 3 is not reached any more");
        assert!(facts.is_warning);
        assert_eq!((facts.nodes, facts.cause), (vec![node(3)], Some("unreachable")));
    }

    #[test]
    fn a_loss_of_quorum_warns_with_its_reason() {
        let facts = NodeEvent::QuorumLost { reason: Some(Reason::TooFew { missing: 1 }) }.facts();
        assert_eq!(facts.text, "quorum is lost: 1 more vote is needed");
        assert!(facts.is_warning);
    }
}
