//! Node events: ring changes, quorum, link state, pauses, reloads and so on, as one enum.
//!
//! The executive creates events from what the links, the ring and the services report, and the daemon adds its own. Code
//! that reports an event does not log it: the daemon derives the log line, the history row and the metrics from the value.
//!
//! To add an event, add a variant to [`NodeEvent`], one to [`EventKind`], and an arm to [`NodeEvent::facts`].

mod lateness;
mod reporter;
mod words;

use std::{
    fmt::Display,
    net::{IpAddr, SocketAddr},
    ops::Deref,
    path::PathBuf,
    time::Duration,
};

pub use api::EventKind;
use api::{Cause, Event, LocalLink};
use ipc::message::ProcessName;
use protocol::{
    Instant, NodeId, RingId,
    crypto::Fingerprint,
    links::{DatagramError, DownCause, LinkId},
    ring::GatherCause,
    wire::{Remedy, Seq},
};
use tracing::Level;
use votes::{Obstacle, Reason};

pub use self::words::verdict;
use self::words::{gather, list, refusal};
pub(crate) use self::{
    lateness::DELAY_MIN,
    reporter::{REFUSAL_MAX, Reporter},
    words::down,
};

/// Something that happened to a node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NodeEvent {
    /// The daemon started.
    Started {
        /// Its version.
        version: &'static str,
        /// How the previous run ended.
        previous: PreviousRun,
        /// When it was last known to be running, in Unix time.
        last_seen_ms: Option<u64>,
    },
    /// The daemon is exiting.
    Stopped {
        /// The reason.
        cause: StopCause,
        /// The exit status.
        status: u8,
    },
    /// A ring was installed.
    Ring {
        /// All members, ascending.
        members: Vec<NodeId>,
        /// Members that are new or have restarted. Empty in the first ring.
        joined: Vec<NodeId>,
        /// Members of the previous ring that are missing.
        lost: Vec<NodeId>,
        /// Why the previous ring ended.
        cause: Option<GatherCause>,
    },
    /// Clients were told that quorum is lost.
    QuorumLost {
        /// The verdict on the new ring. `None`: no new ring formed in time.
        reason: Option<Reason>,
    },
    /// There is still no quorum, for a new reason.
    QuorumMissing(Reason),
    /// Clients were told that there is quorum.
    QuorumGained(Reason),
    /// An administrator has stated that the absent nodes are off.
    QuorumForced {
        /// The node on which the command was run.
        by: NodeId,
        /// The voters that were absent.
        absent: Vec<NodeId>,
    },
    /// The votes in this node's configuration file are not in force.
    VotesWait(Obstacle),
    /// A peer is reachable.
    PeerUp {
        /// The peer.
        node: NodeId,
        /// Its address on the connected link, unless that link is already down again.
        address: Option<SocketAddr>,
    },
    /// A peer is no longer reachable.
    PeerDown {
        /// The peer.
        node: NodeId,
        /// The evidence.
        cause: DownCause,
        /// For how long it has been so, at least.
        waited: Duration,
    },
    /// An additional link to a peer is up.
    LinkUp(PeerLink),
    /// One of several links to a peer is down.
    LinkDown(PeerLink),
    /// The path MTU to a peer changed. Sizes are bytes of IP packets.
    PathMtu {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The new path MTU.
        mtu: usize,
        /// The previous path MTU.
        before: usize,
    },
    /// This node cannot bind the socket for one of its links.
    NoSocket {
        /// The link.
        link: LinkId,
        /// This node's address on it.
        address: SocketAddr,
        /// The reason.
        cause: SocketObstacle,
        /// Whether another link has a socket.
        has_other_links: bool,
    },
    /// What the kernel says about this node's end of a link has changed.
    Network(LocalLink),
    /// A link has been losing packets for several seconds.
    Losses {
        /// The peer.
        node: NodeId,
        /// The link to it.
        link: LinkId,
        /// The loss from the peer and to it, in per cent.
        percent: [u32; 2],
    },
    /// The packet loss on a link has stopped.
    LossesOver(NodeId, LinkId),
    /// All links to a peer are so poor that the ring excludes it if it can.
    PeerPoor {
        /// The peer.
        node: NodeId,
        /// The loss from the peer and to it on its best link, in per cent.
        percent: [u32; 2],
        /// The round-trip time on that link.
        rtt: Duration,
    },
    /// A link to that peer is good again.
    PeerGood(NodeId),
    /// Frames from or to this node arrive only in a certain way, which is used from now on.
    Remedied(Remedy),
    /// A frame has not reached a member in any way, so the ring ends.
    Stalled {
        /// The frame; `None` for a token.
        seq: Option<Seq>,
        /// The members that lack it.
        lacking: Vec<NodeId>,
        /// The members that hold it.
        holders: Vec<NodeId>,
    },
    /// Flap damping keeps a reachable node out of this node's ring.
    Damped {
        /// The node.
        node: NodeId,
        /// The rest of its wait.
        wait: Duration,
    },
    /// Flap damping keeps this node out of another ring.
    DampedHere {
        /// This node.
        node: NodeId,
        /// A member of that ring.
        by: NodeId,
        /// The rest of the wait.
        wait: Duration,
    },
    /// An administrator has ended flap damping for a node.
    Admitted {
        /// The node.
        node: NodeId,
        /// The node on which the command was run.
        by: NodeId,
    },
    /// The daemon was not scheduled for at least half of the token timeout.
    Paused {
        /// For how long.
        late: Duration,
    },
    /// A member's pause was announced, and the other members will wait for it.
    PauseExpected {
        /// The member.
        node: NodeId,
        /// How long they wait at most.
        lasts: Duration,
    },
    /// The ring has stopped waiting for that member.
    PauseOver {
        /// The member.
        node: NodeId,
        /// The reason.
        cause: WaitEnd,
    },
    /// The daemon is repeatedly scheduled late.
    Slow {
        /// The delays as a share of the last few seconds, in per cent.
        percent: u32,
    },
    /// The token rotates so slowly that the ring may break.
    SlowToken {
        /// The rotation time.
        rotation: Duration,
        /// The token timeout.
        limit: Duration,
        /// The member with the highest latency, if that explains it.
        slowest: Option<NodeId>,
    },
    /// The quorum device has stopped voting for this node.
    DeviceLost(DeviceLoss),
    /// The quorum device votes for this node.
    DeviceVotes,
    /// An arbiter has begun to answer, or its vote cannot be had any more.
    Arbiter {
        /// Its first address.
        address: std::net::SocketAddr,
        /// What it says now.
        status: api::ArbiterStatus,
    },
    /// A client was disconnected because it broke a rule.
    ClientCutOff {
        /// The name of its process.
        program: ProcessName,
        /// Its process id.
        pid: u32,
        /// Its user id.
        uid: u32,
        /// The rule that it broke.
        cause: String,
    },
    /// The system clock was stepped. The ring does not depend on it.
    ClockSet {
        /// The step in milliseconds; negative if the clock was set back.
        by_ms: i64,
    },
    /// All nodes applied their configuration files.
    ReloadApplied {
        /// The node that requested the reload.
        by: NodeId,
    },
    /// A reload was refused, and no node applied its configuration file.
    ReloadRefused {
        /// The node that requested the reload.
        by: NodeId,
        /// The nodes whose files are the reason.
        nodes: Vec<NodeId>,
        /// The first of the reasons.
        reason: String,
    },
    /// This node switched to a new cluster key.
    KeyChanged {
        /// The fingerprint of the new key.
        fingerprint: Fingerprint,
        /// Whether the other nodes had switched without this one.
        is_adopted: bool,
    },
    /// Packets from a node of this cluster are rejected. Reported at most every ten minutes for each node and cause.
    Rejected {
        /// The node, judging by its address or its packets.
        node: NodeId,
        /// The source address of the packets.
        source: SocketAddr,
        /// The reason.
        cause: DatagramError,
    },
    /// Another machine uses the id of a running node, and is refused.
    DuplicateNode {
        /// The node that keeps its id.
        node: NodeId,
        /// The address of the other machine.
        source: SocketAddr,
    },
    /// A peer sends packets, but packets to its address reach a machine without a daemon.
    AddressTaken(NodeId),
    /// A machine has proved that it has an invitation that was already used.
    InvitationReused {
        /// The name of the invited node.
        name: String,
        /// The address of the machine that has received the cluster key.
        first: IpAddr,
        /// When that was, as in the log.
        time: String,
        /// The address of the machine that was refused.
        second: IpAddr,
    },
    /// This machine was restored from a memory snapshot, or cloned.
    Cloned,
    /// Part of the state directory cannot be written.
    DiskFailed {
        /// The part.
        files: StoredFiles,
        /// The state directory.
        directory: PathBuf,
        /// A sentence that describes the failure.
        error: String,
    },
    /// That part can be written again.
    DiskWorks(StoredFiles),
    /// This many events are missing from the history, because the disk was too slow.
    EventsMissing(u64),
}

/// One link to one peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerLink {
    /// The peer.
    pub node: NodeId,
    /// The link to it.
    pub link: LinkId,
    /// The peer's address on the link, unless a reload has removed it.
    pub address: Option<SocketAddr>,
}

/// How the previous run of the daemon ended, according to its history.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PreviousRun {
    /// Unknown: there is no history, or it has not been read yet.
    None,
    /// A clean shutdown.
    Stopped,
    /// A crash or SIGKILL.
    Crashed,
    /// The machine rebooted while the daemon was running.
    MachineRestarted,
}

/// Why a node has no socket on a link.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SocketObstacle {
    /// Another process uses the UDP port.
    PortTaken {
        /// Its user id, if that is neither root nor the daemon's user.
        uid: Option<u32>,
    },
    /// No interface has the address.
    NoAddress,
    /// Another error, in the operating system's words.
    Refused(String),
}

/// The parts of the state directory. Each has its own writer thread.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum StoredFiles {
    /// The ring sequence number and the votes.
    State,
    /// The event history.
    History,
}

/// Why a quorum device does not vote for this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DeviceLoss {
    /// Its client on this node has shut down.
    Stopped,
    /// Its client on this node has stopped polling.
    Silent,
    /// Its client polls, but casts no vote.
    NoVote,
}

/// Why a ring has stopped waiting for a member whose pause was announced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WaitEnd {
    /// It is back.
    Returned,
    /// The announcement was revoked.
    Revoked,
    /// The announced time has expired.
    TimeOver,
    /// Votes have changed: without it, the others have no majority.
    Needed,
    /// The ring has ended, for example because another member was lost.
    RingEnded,
}

/// Why the daemon exits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StopCause {
    /// An administrator, the service manager or a client requested it.
    Asked,
    /// A client killed the node through the cfg service.
    Killed,
    /// A client requested a restart.
    Restarts,
    /// Another live node uses this node's id.
    DuplicateNode,
    /// The machine was restored from a memory snapshot, or cloned.
    Cloned,
    /// Another process uses its address and port, or its IPC sockets.
    PortTaken,
    /// An error, which the log describes.
    Failed,
}

/// Where and when an event happened, and its position in the total order.
///
/// All members of a ring deliver the same messages in the same order, so this orders the events of different nodes in one
/// ring regardless of their clocks.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EventPosition {
    /// The node.
    pub node: u32,
    /// The boot id of its incarnation.
    pub run: u64,
    /// The time by its clock.
    pub at: Instant,
    /// The last ring that was installed; `None` before the first one.
    pub ring: Option<RingId>,
    /// The number of messages that were delivered in this ring before the event.
    pub message: u64,
}

/// The description of an event for the log, the history and the metrics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EventFacts {
    /// Its row of the history, without its position.
    event: Event,
    /// The level of its log line.
    pub level: Level,
    /// Details and remedies. The log line has them after the text; the history omits them.
    pub notes: Vec<String>,
    /// The names of the nodes that it concerns, for the log line. The daemon adds them.
    pub names: Vec<String>,
}

impl Deref for EventFacts {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.event
    }
}

impl EventFacts {
    fn new(kind: EventKind, text: impl Into<String>) -> Self {
        Self {
            event: Event {
                kind,
                text: text.into(),
                ..Event::default()
            },
            level: Level::INFO,
            notes: Vec::new(),
            names: Vec::new(),
        }
    }

    /// The row of the history. `time_ms` is Unix time.
    pub fn row(&self, position: EventPosition, time_ms: u64) -> Event {
        let EventPosition {
            node,
            run,
            at,
            ring,
            message,
        } = position;
        let (monotonic_ms, ring) = (
            milliseconds(at.since(Instant::ZERO)),
            ring.as_ref().map(client_ring),
        );
        Event {
            time_ms,
            node,
            run,
            monotonic_ms,
            ring,
            message,
            ..self.event.clone()
        }
    }

    fn with(mut self, set: impl FnOnce(&mut Event)) -> Self {
        set(&mut self.event);
        self
    }

    fn about(self, nodes: &[NodeId]) -> Self {
        self.with(|event| event.nodes = numbers(nodes))
    }

    fn by(self, node: NodeId) -> Self {
        self.with(|event| event.by = Some(node.get()))
    }

    fn on(self, link: LinkId) -> Self {
        self.with(|event| event.link = Some(link.get()))
    }

    fn because(self, cause: Cause) -> Self {
        self.with(|event| event.cause = Some(cause))
    }

    fn lasting(self, time: Duration) -> Self {
        self.with(|event| event.lasted_ms = Some(milliseconds(time)))
    }

    fn losing(self, percent: [u32; 2]) -> Self {
        self.with(|event| event.lost_percent = Some(percent))
    }

    fn warns(self) -> Self {
        self.with(|event| event.is_warning = true)
            .logged_at(Level::WARN)
    }

    fn warns_if(self, is_warning: bool) -> Self {
        if is_warning { self.warns() } else { self }
    }

    fn logged_at(self, level: Level) -> Self {
        Self { level, ..self }
    }

    fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    fn detail(mut self, name: &str, value: Option<impl Display>) -> Self {
        self.notes
            .extend(value.map(|value| format!("{name} {value}")));
        self
    }
}

impl NodeEvent {
    /// The row of the history. `time_ms` is Unix time.
    pub fn row(&self, position: EventPosition, time_ms: u64) -> Event {
        self.facts().row(position, time_ms)
    }

    /// Describes the event.
    pub fn facts(&self) -> EventFacts {
        use EventKind as Kind;
        match self {
            Self::Started { version, previous, last_seen_ms } => {
                started(version, *previous).with(|event| event.last_seen_ms = *last_seen_ms)
            }
            Self::Stopped { cause, status } => stopped(*cause, *status),
            Self::Ring { members, joined, lost, cause } => ring(members, joined, lost, *cause),
            Self::QuorumLost { reason: Some(reason) } => {
                EventFacts::new(Kind::QuorumLost, format!("quorum lost: {reason}")).because(verdict(*reason)).warns()
            }
            Self::QuorumLost { reason: None } => {
                let text = "quorum lost: the ring broke, and no new one formed in time";
                EventFacts::new(Kind::QuorumLost, text).because(Cause::NoRing).warns()
            }
            Self::QuorumMissing(reason) => {
                EventFacts::new(Kind::QuorumMissing, format!("no quorum: {reason}")).because(verdict(*reason))
            }
            Self::QuorumGained(reason) => {
                EventFacts::new(Kind::QuorumGained, format!("quorum gained: {reason}")).because(verdict(*reason))
            }
            Self::QuorumForced { by, absent } => {
                let without = if absent.is_empty() { String::new() } else { format!(" without {}", list(absent)) };
                let text = format!("an administrator on node {by} forced the members to continue{without}");
                let facts = EventFacts::new(Kind::QuorumForced, text).about(absent).because(Cause::Forced).warns();
                facts.by(*by).note("absent nodes that run or start out of reach can cause split brain")
            }
            Self::VotesWait(obstacle) => {
                let facts = EventFacts::new(Kind::VotesWait, format!("a change of the voters is waiting: {obstacle}"));
                facts.because(Cause::Configuration).warns_if(!matches!(obstacle, Obstacle::NotJoined(_)))
            }
            Self::PeerUp { node, address } => {
                let text = format!("node {node} is reachable");
                EventFacts::new(Kind::PeerUp, text).about(&[*node]).detail("address", *address)
            }
            Self::PeerDown { node, cause, waited } => {
                let (word, clause) = down(*cause);
                let level = if *cause == DownCause::BaseSizeLost { Level::WARN } else { Level::INFO };
                let text = format!("node {node} is unreachable: {clause}");
                EventFacts::new(Kind::PeerDown, text).about(&[*node]).because(word).lasting(*waited).logged_at(level)
            }
            Self::LinkUp(PeerLink { node, link, address }) => {
                let text = format!("link {link} to node {node} is up");
                EventFacts::new(Kind::LinkUp, text).about(&[*node]).on(*link).detail("address", *address)
            }
            Self::LinkDown(PeerLink { node, link, address }) => {
                let text = format!("link {link} to node {node} is down");
                let facts = EventFacts::new(Kind::LinkDown, text).about(&[*node]).on(*link).warns();
                facts.detail("address", *address).note("check interfaces, cables and switch ports")
            }
            Self::PathMtu { node, link, mtu, before } => {
                let text = format!("path MTU to node {node} on link {link} changed from {before} to {mtu} bytes");
                let facts = EventFacts::new(Kind::PathMtu, text).about(&[*node]).on(*link).because(Cause::PathMtu);
                facts.with(|event| event.mtu_bytes = Some([*before, *mtu])).warns_if(mtu < before).logged_at(Level::INFO)
            }
            Self::NoSocket { link, address, cause, has_other_links } => {
                let (word, clause) = words::obstacle(cause);
                let text = format!("corosync has no socket on link {link}: {clause}");
                let facts = EventFacts::new(Kind::NoSocket, text).on(*link).because(word).warns();
                facts.detail("address", Some(address)).note(if *has_other_links {
                    "continuing with the other links"
                } else {
                    "waiting outside the ring"
                })
            }
            Self::Network(local) => network(local),
            Self::Losses { node, link, percent: [from, to] } => {
                let text = format!("packet loss on link {link}: {from} % from node {node} and {to} % to it");
                let facts = EventFacts::new(Kind::Losses, text).about(&[*node]).on(*link).because(Cause::Losses).warns();
                facts.losing([*from, *to]).note("check interfaces, cables, switch ports and socket buffers on the path")
            }
            Self::LossesOver(node, link) => {
                let text = format!("packet loss on link {link} to node {node} has stopped");
                EventFacts::new(Kind::LossesOver, text).about(&[*node]).on(*link)
            }
            Self::PeerPoor { node, percent: [from, to], rtt } => {
                // Loss and round-trip time are measured on the packets that arrive. If none does, they look good.
                let (what, figures) = if *from.max(to) >= POOR_PERCENT_MIN {
                    ("loses many packets", format!("{from} % loss from it, {to} % to it"))
                } else {
                    ("answers late or not at all", format!("round-trip time of earlier answers {} ms", rtt.as_millis()))
                };
                let text = format!("node {node} {what}, so the ring avoids it");
                EventFacts::new(Kind::PeerPoor, text)
                    .losing([*from, *to])
                    .lasting(*rtt)
                    .about(&[*node])
                    .because(Cause::PoorLink)
                    .warns()
                    .note(figures)
                    .note("it stays outside the ring while the others have quorum without it")
                    .note("check its load, interfaces, cables and switch ports")
            }
            Self::PeerGood(node) => {
                EventFacts::new(Kind::PeerGood, format!("the connection to node {node} is good again")).about(&[*node])
            }
            Self::Remedied(remedy) => remedied(*remedy),
            Self::Stalled { seq, lacking, holders } => stalled(*seq, lacking, holders),
            Self::Damped { node, wait } => damped(&format!("node {node}"), "the ring", *wait)
                .about(&[*node])
                .note(format!("check its network and its log; `corosyncctl node admit {node}` ends the wait")),
            Self::DampedHere { node, by, wait } => damped("this node", &format!("the ring of node {by}"), *wait)
                .by(*by)
                .note(format!("check this node's network; `corosyncctl node admit {node}` on node {by} ends the wait")),
            Self::Admitted { node, by } => {
                let text = format!("an administrator on node {by} ended flap damping for node {node}");
                EventFacts::new(Kind::Admitted, text).about(&[*node]).by(*by)
            }
            Self::Paused { late } => {
                // corosync's phrase, which administrators search for.
                let text = format!(
                    "corosync main process was not scheduled for {} ms: it was stopped, or the machine was paused or overloaded",
                    late.as_millis()
                );
                EventFacts::new(Kind::Paused, text).because(Cause::Paused).lasting(*late).warns()
            }
            Self::PauseExpected { node, lasts } => {
                let text = format!("pause of node {node} announced: the ring waits for it for up to {} s", lasts.as_secs());
                EventFacts::new(Kind::PauseExpected, text).about(&[*node]).because(Cause::Announced).lasting(*lasts)
            }
            Self::PauseOver { node, cause } => {
                let (word, clause) = words::wait_end(*cause);
                let text = format!("the ring stopped waiting for node {node}: {clause}");
                let facts = EventFacts::new(Kind::PauseOver, text).about(&[*node]).because(word);
                facts.warns_if(*cause == WaitEnd::RingEnded)
            }
            Self::Slow { percent } => {
                let text = format!(
                    "corosync was delayed for {percent} % of the last few seconds: the machine is overloaded or gets too \
                     little CPU time"
                );
                EventFacts::new(Kind::Slow, text).because(Cause::SlowMachine).warns()
            }
            Self::SlowToken { rotation, limit, slowest } => slow_token(*rotation, *limit, *slowest),
            Self::DeviceLost(cause) => {
                let (word, clause) = words::device(*cause);
                let text = format!("the quorum device no longer votes for this node: {clause}");
                EventFacts::new(Kind::DeviceLost, text).because(word).warns()
            }
            Self::DeviceVotes => EventFacts::new(Kind::DeviceVotes, "the quorum device votes for this node"),
            Self::Arbiter { address, status } => {
                let lost = |cause, text: String| EventFacts::new(Kind::ArbiterLost, text).because(cause).warns();
                let facts = match status {
                    api::ArbiterStatus::Silent => lost(Cause::Silent, format!("the arbiter at {address} does not answer")),
                    api::ArbiterStatus::Duplicate => lost(
                        Cause::Duplicate,
                        format!("two machines answer as the arbiter at {address}, so its vote does not count"),
                    ),
                    _ => EventFacts::new(Kind::ArbiterAnswers, format!("the arbiter at {address} answers")),
                };
                facts.with(|event| event.arbiter = Some(*address))
            }
            Self::ClientCutOff { program, pid, uid, cause } => {
                let text = format!("client \"{program}\" (process {pid}) was disconnected: {cause}");
                EventFacts::new(Kind::ClientCutOff, text).because(Cause::Program).warns().detail("uid", Some(*uid))
            }
            Self::ClockSet { by_ms } => {
                let (by, way) = (by_ms.unsigned_abs(), if *by_ms < 0 { "back" } else { "forward" });
                let text = format!("the clock was set {way} by {}.{} s", by / 1_000, by % 1_000 / 100);
                let facts = EventFacts::new(Kind::ClockSet, text).because(Cause::Clock).warns();
                facts.with(|event| event.clock_moved_ms = Some(*by_ms))
            }
            Self::ReloadApplied { by } => {
                EventFacts::new(Kind::Reloaded, format!("configuration reloaded, requested by node {by}")).by(*by)
            }
            Self::ReloadRefused { by, nodes, reason } => {
                let text = format!("a reload was refused because of {}: {reason}", list(nodes));
                let facts = EventFacts::new(Kind::ReloadRefused, text).about(nodes).because(Cause::Configuration).warns();
                facts.by(*by).detail("requested by node", Some(by)).note("nothing has changed on any node")
            }
            Self::KeyChanged { fingerprint, is_adopted } => {
                let facts = EventFacts::new(Kind::KeyChanged, "the cluster key changed");
                let facts = facts.detail("fingerprint", Some(fingerprint));
                if *is_adopted { facts.note("the other nodes had already switched to it") } else { facts }
            }
            Self::Rejected { node, source, cause } => {
                let (word, clause) = refusal(cause);
                let text = format!("packets from node {node} are rejected: {clause}");
                let facts = EventFacts::new(Kind::Rejected, text).about(&[*node]).because(word).warns();
                facts.detail("source", Some(source)).note(match cause {
                    // Their own text would repeat the remedy.
                    DatagramError::OtherKey { .. } | DatagramError::FormerKey { .. } => {
                        "reload the configuration after copying the key".to_owned()
                    }
                    _ => cause.to_string(),
                })
            }
            Self::DuplicateNode { node, source } => {
                let source = source.ip();
                let text = format!("duplicate node id: another machine, {source}, claims to be node {node} and is refused");
                EventFacts::new(Kind::DuplicateNode, text).about(&[*node]).because(Cause::DuplicateNode).warns()
            }
            Self::AddressTaken(node) => {
                let text = format!(
                    "packets arrive from node {node}, but another machine answers at its address, or a firewall rejects \
                     packets to it"
                );
                EventFacts::new(Kind::AddressTaken, text).about(&[*node]).because(Cause::AddressTaken).warns()
            }
            Self::InvitationReused { name, first, time, second } => {
                let text = format!(
                    "the invitation for {name} was used from {first} at {time}, and now again from {second}. Unless you ran \
                     both joins yourself, consider the cluster key known: disconnect that machine, run `corosyncctl node remove {name}`, copy a new key \
                     from corosync-keygen to all nodes over SSH, and run `corosyncctl reload`"
                );
                EventFacts::new(Kind::InvitationReused, text).because(Cause::Invitation).warns().logged_at(Level::ERROR)
            }
            Self::Cloned => {
                let text = "this machine was restored from a memory snapshot, or cloned";
                let facts = EventFacts::new(Kind::Copied, text).because(Cause::Copied).warns().logged_at(Level::ERROR);
                facts.note("corosync exits, and has to start again as a new member")
            }
            Self::DiskFailed { files, directory, error } => EventFacts::new(Kind::DiskFailed, error)
                .because(Cause::Disk)
                .warns()
                .detail("path", Some(directory.display()))
                .note(match files {
                    StoredFiles::State => {
                        "this node stays in the cluster, but until votes can be stored, vote changes need a majority of \
                         both the old and the new votes: free space or repair the disk, a restart is not needed"
                    }
                    StoredFiles::History => "events are kept in memory until the disk accepts them",
                }),
            Self::DiskWorks(StoredFiles::State) => {
                EventFacts::new(Kind::DiskWorks, "the state directory can be written again")
            }
            Self::DiskWorks(StoredFiles::History) => {
                EventFacts::new(Kind::DiskWorks, "the event history can be written again")
            }
            Self::EventsMissing(count) => {
                let text = format!("{count} events are missing from the history because the disk was too slow");
                EventFacts::new(Kind::EventsMissing, text).because(Cause::Disk).warns()
            }
        }
    }
}

/// Less packet loss cannot be the reason why a link is poor.
const POOR_PERCENT_MIN: u32 = 10;

fn network(
    LocalLink {
        link,
        address,
        interface,
        fault,
    }: &LocalLink,
) -> EventFacts {
    let interface = interface
        .as_ref()
        .map(|name| format!(" on {}", name.escape_debug()))
        .unwrap_or_default();
    let end = format!("this node's end of link {link} ({address}{interface})");
    let facts = match fault {
        None => EventFacts::new(EventKind::Network, format!("{end} can send again")),
        Some(fault) => EventFacts::new(EventKind::Network, format!("{end} cannot send: {fault}"))
            .with(|event| event.nodes = fault.nodes().to_vec())
            .because(fault.cause())
            .warns(),
    };
    facts.with(|event| event.link = Some(*link))
}

fn started(version: &str, previous: PreviousRun) -> EventFacts {
    let started = |after: &str| {
        EventFacts::new(
            EventKind::Started,
            format!("corosync {version} started{after}"),
        )
    };
    match previous {
        PreviousRun::None | PreviousRun::Stopped => started(""),
        PreviousRun::Crashed => started("; the previous run crashed or was killed")
            .because(Cause::Crash)
            .warns(),
        PreviousRun::MachineRestarted => {
            started("; the machine rebooted while corosync was running")
                .because(Cause::MachineRestart)
                .warns()
        }
    }
}

fn stopped(cause: StopCause, status: u8) -> EventFacts {
    let (word, clause) = words::stop(cause);
    let facts =
        EventFacts::new(EventKind::Stopped, format!("corosync stopped: {clause}")).because(word);
    let facts = facts
        .warns_if(cause != StopCause::Asked)
        .detail("exit status", Some(status));
    match cause {
        StopCause::DuplicateNode => facts
            .logged_at(Level::ERROR)
            .note("give this node its own nodeid, or correct local_nodeid"),
        // If there was an error, it has its own log line.
        _ => facts.logged_at(Level::INFO),
    }
}

fn ring(
    members: &[NodeId],
    joined: &[NodeId],
    lost: &[NodeId],
    cause: Option<GatherCause>,
) -> EventFacts {
    let mut text = format!("new ring of {}", list(members));
    if !lost.is_empty() {
        text += &format!(", without {}", list(lost));
    }
    if !joined.is_empty() {
        text += &format!(", joined by {}", list(joined));
    }
    let by = cause.and_then(|cause| {
        use GatherCause::{Join, Left, MergeDetected, PoorLink, Refused, Restarted, Unreachable};
        let (Join(node) | Left(node) | MergeDetected(node) | PoorLink(node) | Refused(node)
        | Restarted(node) | Unreachable(node)) = cause
        else {
            return None;
        };
        Some(node.get())
    });
    let cause = cause.map(gather);
    if let Some((_, clause)) = &cause {
        text += &format!(": {clause}");
    }
    let word = cause.map(|(word, _)| word);
    // A node that shuts down cleanly has announced it.
    let facts = EventFacts::new(EventKind::Ring, text)
        .about(lost)
        .warns_if(!lost.is_empty() && word != Some(Cause::Left));
    facts.with(|event| {
        (event.cause, event.by, event.members, event.joined) =
            (word, by, numbers(members), numbers(joined));
    })
}

fn damped(node: &str, ring: &str, wait: Duration) -> EventFacts {
    let seconds = wait.as_secs_f64();
    let text = format!(
        "{node} was lost repeatedly or in a stall, so flap damping keeps it out of {ring} for {seconds:.1} s"
    );
    let facts = EventFacts::new(EventKind::Damped, text)
        .lasting(wait)
        .because(Cause::Flapping)
        .warns();
    facts.note("the wait starts again if a link fails, and ends if quorum needs the node")
}

fn remedied(
    Remedy {
        sender,
        receiver,
        way,
    }: Remedy,
) -> EventFacts {
    let (word, clause, advice) = words::way(way);
    let text = format!(
        "frames from node {sender} reach node {receiver} only {clause}, so they are now sent that way"
    );
    EventFacts::new(EventKind::SelectiveLoss, text)
        .about(&[sender, receiver])
        .because(word)
        .warns()
        .note(advice)
}

fn stalled(seq: Option<Seq>, lacking: &[NodeId], holders: &[NodeId]) -> EventFacts {
    let frame = seq.map_or("the token".to_owned(), |seq| format!("frame {seq}"));
    let text = format!(
        "{frame} does not get from {} to {}, however it is sent",
        list(holders),
        list(lacking)
    );
    EventFacts::new(EventKind::Stalled, text)
        .about(lacking)
        .with(|event| event.members = numbers(holders))
        .because(Cause::Stalled)
        .warns()
        .note("the next ring separates the nodes that lack it from those that have it")
        .note("check network drivers, firewalls and packet inspection between them, and try totem.udp_offload = false")
}

fn slow_token(rotation: Duration, limit: Duration, slowest: Option<NodeId>) -> EventFacts {
    let (lasted, rotation, limit) = (rotation, rotation.as_millis(), limit.as_millis());
    let mut text = format!(
        "token rotation takes {rotation} ms, more than half of the token timeout of {limit} ms"
    );
    if let Some(node) = slowest {
        text += &format!("; node {node} has the highest latency");
    }
    let facts = EventFacts::new(EventKind::SlowToken, text)
        .about(slowest.as_slice())
        .because(Cause::SlowToken);
    facts.lasting(lasted).warns().note(format!(
        "the ring may break: set totem.token to {} or more",
        rotation * 4
    ))
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

/// A time as the admin API has it.
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A ring id as clients see it.
pub(crate) fn client_ring(ring: &RingId) -> ipc::message::RingId {
    ipc::message::RingId {
        nodeid: ring.rep.get(),
        seq: ring.seq.0,
    }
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
        let facts = NodeEvent::Ring {
            members,
            joined: Vec::new(),
            lost,
            cause,
        }
        .facts();
        assert_eq!(
            facts.text,
            "new ring of nodes 1 and 2, without node 3: node 3 is unreachable"
        );
        assert!(facts.is_warning);
        assert_eq!(
            (&facts.nodes[..], facts.cause, facts.by),
            (&[3][..], Some(Cause::Unreachable), Some(3))
        );
    }

    #[test]
    fn a_poor_peer_is_described_by_the_figures_that_make_it_poor() {
        let facts = |percent| {
            NodeEvent::PeerPoor {
                node: node(3),
                percent,
                rtt: Duration::ZERO,
            }
            .facts()
        };
        assert_eq!(
            facts([0, 0]).text,
            "node 3 answers late or not at all, so the ring avoids it"
        );
        assert!(!facts([0, 0]).notes.concat().contains('%'));
        assert_eq!(facts([55, 0]).notes[0], "55 % loss from it, 0 % to it");
    }

    #[test]
    fn a_loss_of_quorum_warns_with_its_reason() {
        let facts = NodeEvent::QuorumLost {
            reason: Some(Reason::TooFew { missing: 1 }),
        }
        .facts();
        assert_eq!(facts.text, "quorum lost: 1 more vote is needed");
        assert!(facts.is_warning);
    }
}
