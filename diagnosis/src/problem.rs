//! The output of a diagnosis. Programs decide on the typed fields; the texts say the same to
//! people.

use std::{collections::BTreeSet, fmt};

use api::Remedy;
use serde::{Serialize, Serializer};

use crate::{
    cause::Cause,
    time::{Delta, End, Time},
};

/// Node ids.
pub type Nodes = BTreeSet<u32>;

/// Something that is or was wrong.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Problem {
    /// What is wrong.
    pub cause: Cause,
    /// Where. Empty: in the whole cluster.
    pub nodes: Nodes,
    /// For a fault in the network: it is on each path between one of `nodes` and one of these. The
    /// two sets are equal if it is on all paths among them.
    pub peers: Nodes,
    /// If the fault is not on each of these paths: the number of pairs of nodes that have it.
    pub paths: Option<usize>,
    /// The fault is only known for packets from `nodes` to `peers`.
    pub is_one_way: bool,
    /// The link. `None`: all links, or the fault is not in the network.
    pub link: Option<u8>,
    /// How large it is.
    pub measure: Option<Measure>,
    /// A sentence that names the nodes, in lower case and without a full stop.
    pub text: String,
    /// The observations that it rests on, in the same form.
    pub evidence: Vec<String>,
    /// What to do.
    pub advice: Advice,
}

/// A problem that needs attention now.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Finding {
    /// How urgent it is.
    pub severity: Severity,
    /// The problem.
    #[serde(flatten)]
    pub problem: Problem,
    /// When it began, in milliseconds since 1970, if it is an incident of the history.
    pub start_ms: Option<i64>,
    /// When it ended or was last observed, if it is only reported because it was recent.
    pub end_ms: Option<i64>,
    /// It is over, and has cost a member or quorum.
    #[serde(skip)]
    pub(crate) was_outage: bool,
}

/// A problem in the history, with what followed from it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Incident {
    /// When it began, in milliseconds since 1970.
    pub start_ms: i64,
    /// It may have begun this much earlier, because a node with many links seldom probes a path
    /// without traffic. Otherwise 0.
    pub unnoticed_ms: i64,
    /// When it ended, or was last observed if another fault has hidden its end. `None`: it
    /// continues, as far as is known.
    pub end_ms: Option<i64>,
    /// No node has seen its end, so `end_ms` is only the last record of it. The daemon of its witness
    /// has ended first, for example.
    pub may_have_lasted: bool,
    /// How often it occurred in this time.
    pub count: u32,
    /// An administrator or a client has asked for it, and no fencing is known.
    pub is_planned: bool,
    /// The problem.
    #[serde(flatten)]
    pub problem: Problem,
    /// What happened to the ring, to quorum and to Pacemaker's resources meanwhile.
    pub effects: Vec<Effect>,
}

/// A consequence of an incident.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Effect {
    /// What happened.
    pub kind: EffectKind,
    /// To which nodes.
    pub nodes: Nodes,
    /// When it began, in milliseconds since 1970.
    pub start_ms: i64,
    /// For how long in total, so far. Of several stalls, the longest.
    pub lasted_ms: i64,
    /// Whether it continues.
    pub is_ongoing: bool,
    /// A sentence that names the nodes, in lower case and without a full stop.
    pub text: String,
}

/// The kinds of [`Effect`].
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    /// The nodes delivered no messages until they had a new ring.
    Stall,
    /// The nodes delivered no messages for a while, and kept their ring.
    NearMiss,
    /// No node was running.
    Outage,
    /// The nodes were not in the ring of this node.
    OutOfRing(u32),
    /// The nodes had no quorum.
    NoQuorum,
    /// Flap damping has set this wait for the nodes.
    Damped,
    /// Pacemaker has fenced the nodes.
    Fenced,
    /// It has tried that in vain.
    FencingFailed,
    /// It has started or promoted a resource on the nodes.
    Recovered,
}

/// How urgent a finding is. The highest one determines the exit status of `corosyncctl doctor`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is wrong now, but something could be better.
    Note,
    /// A fault that the cluster tolerates now, or that will cause a failure later.
    Warning,
    /// The cluster or a node is out of service, or will fail to restart.
    Critical,
}

/// The size of a problem.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    /// The longest pause, stall or round trip, or a clock's error.
    Milliseconds(i64),
    /// The highest packet loss.
    Percent(u32),
    /// A path MTU.
    Bytes(usize),
}

/// What to do about a problem.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Advice {
    /// Where to do it. Empty: on any node.
    pub on: Nodes,
    /// The changes that are proposed. All other advice only says what to look at.
    #[serde(serialize_with = "as_kinds")]
    pub remedies: Vec<Remedy>,
    /// The place, if that is another node, what to look at, and the remedies. Empty if there is
    /// nothing to do.
    pub text: String,
}

fn as_kinds<S: Serializer>(remedies: &[Remedy], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(remedies.iter().map(Remedy::kind))
}

impl Problem {
    /// A problem of these nodes, without evidence or advice.
    pub(crate) fn new(
        cause: Cause,
        nodes: impl IntoIterator<Item = u32>,
        text: impl Into<String>,
    ) -> Self {
        Self {
            cause,
            nodes: nodes.into_iter().collect(),
            peers: Nodes::new(),
            paths: None,
            is_one_way: false,
            link: None,
            measure: None,
            text: text.into(),
            evidence: Vec::new(),
            advice: Advice::default(),
        }
    }

    pub(crate) fn involves(&self, node: u32) -> bool {
        self.nodes.contains(&node) || self.peers.contains(&node)
    }

    /// Says what to look at. That must change nothing: only [`Self::propose`] may ask for a change.
    pub(crate) fn check(&mut self, text: impl Into<String>) -> &mut Self {
        self.advice.text = text.into();
        self
    }

    /// The same, on the nodes that have the problem.
    pub(crate) fn check_there(&mut self, text: impl Into<String>) -> &mut Self {
        self.advice.on.clone_from(&self.nodes);
        self.check(text)
    }

    /// Proposes a change. It is dropped later if no test has followed it on this platform.
    pub(crate) fn propose(&mut self, remedy: impl Into<Option<Remedy>>) -> &mut Self {
        self.advice.remedies.extend(remedy.into());
        self
    }

    pub(crate) const fn is(self, severity: Severity) -> Finding {
        Finding {
            severity,
            problem: self,
            start_ms: None,
            end_ms: None,
            was_outage: false,
        }
    }
}

impl Incident {
    /// A problem that has occurred once, without effects.
    pub(crate) fn new(problem: Problem, start: Time, end: End) -> Self {
        Self {
            start_ms: start.0,
            unnoticed_ms: 0,
            end_ms: end.time().map(|end| end.0),
            may_have_lasted: false,
            count: 1,
            is_planned: problem.cause.is_planned(),
            problem,
            effects: Vec::new(),
        }
    }

    pub(crate) const fn start(&self) -> Time {
        Time(self.start_ms)
    }

    pub(crate) fn end(&self) -> End {
        self.end_ms.map(Time).map_or(End::Open, End::At)
    }
}

impl Measure {
    pub(crate) const fn time(time: Delta) -> Self {
        Self::Milliseconds(time.as_millis())
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
