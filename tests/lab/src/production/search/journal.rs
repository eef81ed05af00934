//! The events in the nodes' logs that can prove a limit of the guarantee.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::NodeNumber;

/// What the nodes have logged during a round. They are numbered as in that round.
#[derive(Clone, Debug, Default)]
pub(super) struct RoundJournal {
    entries: Vec<JournalEntry>,
}

#[derive(Clone, Copy, Debug)]
struct JournalEntry {
    time: SystemTime,
    node: NodeNumber,
    event: JournalEvent,
}

/// The meaning of a line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum JournalEvent {
    /// A signal has ended a child of `pacemakerd`.
    Killed(PacemakerChild),
    /// The controller has exited with an error. It also does that when it loses the daemon.
    ControllerFailed,
    /// The controller has completed a join.
    ControllerJoined,
    /// systemd has begun to stop Pacemaker.
    StopBegan,
    /// `pacemakerd` has ended, and a signal was the cause.
    MainKilled,
    /// systemd has stopped or started Pacemaker.
    StopEnded,
    /// The controller has asked for this node to be fenced.
    FencingRequested(NodeNumber),
    QuorumLost,
    /// A node has left the controller's view.
    PeerLost,
    NotRespawning,
    ReleasingDc,
    DelayingJoin,
}

/// The children of `pacemakerd` that the judge tells apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PacemakerChild {
    Controller,
    CibManager,
    /// The controller can exit with these, too.
    SchedulerOrExecutor,
    Other,
}

impl RoundJournal {
    /// Prints the lines for [`parse`](Self::parse), in a machine's `/var/log`. Only Pacemaker's own
    /// file has the size of a view.
    pub(super) fn script(since: SystemTime) -> String {
        let since = since.duration_since(UNIX_EPOCH).unwrap_or_default();
        format!(
            r#"journalctl --directory journal --quiet --output short-unix --since @{}
            grep -aE 'Quorum (acquired|retained)' pacemaker/pacemaker.log | tail -n 50 |
            while read -r month day time rest; do
                echo "$(date -d "$month $day $time" +%s.%6N) $rest"
            done"#,
            since.as_secs()
        )
    }

    /// Each line has Unix time, a host and a message. `node_of` gives a machine its number in the round.
    pub(super) fn parse(
        text: &str,
        since: SystemTime,
        node_of: impl Fn(NodeNumber) -> NodeNumber,
    ) -> Self {
        let node_named = |name: &str| Some(node_of(name.strip_prefix("node")?.parse().ok()?));
        let parse = |line: &str| {
            let (time, rest) = line.split_once(' ')?;
            let (host, message) = rest.split_once(' ')?;
            Some(JournalEntry {
                time: UNIX_EPOCH + Duration::try_from_secs_f64(time.parse().ok()?).ok()?,
                node: node_named(host)?,
                event: event_of(message, node_named)?,
            })
        };
        let entries = text.lines().filter_map(parse);
        Self {
            entries: entries.filter(|it| it.time >= since).collect(),
        }
    }

    /// When a node has logged an event.
    pub(super) fn times(
        &self,
        node: NodeNumber,
        event: JournalEvent,
    ) -> impl Iterator<Item = SystemTime> {
        let entries = self.entries.iter();
        entries.filter_map(move |it| (it.node == node && it.event == event).then_some(it.time))
    }
}

fn event_of(
    message: &str,
    node_named: impl Fn(&str) -> Option<NodeNumber>,
) -> Option<JournalEvent> {
    let (program, text) = message.split_once('[')?;
    let program = program.trim_end();
    let last_word = text.rsplit([' ', '=']).next()?;
    if program == "pacemakerd" && text.contains("] terminated with signal") {
        let child = CHILDREN.iter().find(|(name, _)| text.contains(name));
        let child = child.map_or(PacemakerChild::Other, |(_, child)| *child);
        return Some(JournalEvent::Killed(child));
    }
    if program == CONTROLLER && text.contains("Requesting fencing") {
        return node_named(last_word).map(JournalEvent::FencingRequested);
    }
    let has_all = |parts: &[&str]| parts.iter().all(|part| text.contains(part));
    let mut known = MESSAGES.into_iter();
    known.find_map(|(name, parts, event)| (name == program && has_all(parts)).then_some(event))
}

const CONTROLLER: &str = "pacemaker-controld";

const CHILDREN: [(&str, PacemakerChild); 4] = [
    (CONTROLLER, PacemakerChild::Controller),
    ("pacemaker-based", PacemakerChild::CibManager),
    ("pacemaker-schedulerd", PacemakerChild::SchedulerOrExecutor),
    ("pacemaker-execd", PacemakerChild::SchedulerOrExecutor),
];

/// A program, the parts of its message, and their meaning.
const MESSAGES: [(&str, &[&str], JournalEvent); 13] = {
    use JournalEvent as E;
    [
        (
            "pacemakerd",
            &[CONTROLLER, "] exited with status"],
            E::ControllerFailed,
        ),
        ("pacemakerd", &["Not respawning"], E::NotRespawning),
        (CONTROLLER, &["-> S_NOT_DC"], E::ControllerJoined),
        (CONTROLLER, &["-> S_IDLE"], E::ControllerJoined),
        (
            CONTROLLER,
            &["State transition", "S_RELEASE_DC"],
            E::ReleasingDc,
        ),
        (
            CONTROLLER,
            &["finalization while transition"],
            E::DelayingJoin,
        ),
        (CONTROLLER, &["state is now lost"], E::PeerLost),
        (CONTROLLER, &["Quorum lost"], E::QuorumLost),
        ("corosync", &["quorum lost: "], E::QuorumLost),
        ("systemd", &["Stopping pacemaker.service"], E::StopBegan),
        ("systemd", &["Stopped pacemaker.service"], E::StopEnded),
        ("systemd", &["Started pacemaker.service"], E::StopEnded),
        (
            "systemd",
            &["pacemaker.service: Main process exited, code=killed"],
            E::MainKilled,
        ),
    ]
};
