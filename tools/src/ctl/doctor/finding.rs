//! A problem or risk, with a suggested fix.

use std::collections::BTreeSet;

/// Severity. The highest level determines the exit status.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Level {
    /// Nothing is wrong, but something could be better.
    Note,
    /// A fault that the cluster tolerates now, or that will cause a node failure later.
    Warning,
    /// The cluster or a node is out of service, or will fail to restart.
    Critical,
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Finding {
    pub(super) level: Level,
    /// A stable identifier for scripts.
    pub(super) code: &'static str,
    /// The nodes that it concerns. Empty: the whole cluster.
    pub(super) nodes: BTreeSet<u32>,
    pub(super) text: String,
    /// A command, or an instruction where no command can do it.
    pub(super) remedy: String,
    /// The command must run on each of these nodes. Otherwise, any node will do.
    pub(super) is_local: bool,
}

impl Finding {
    /// A finding about the whole cluster.
    pub(super) fn new(
        level: Level,
        code: &'static str,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let (text, remedy) = (text.into(), remedy.into());
        Self { level, code, nodes: BTreeSet::new(), text, remedy, is_local: false }
    }

    /// Concerns these nodes. The command can run on any node.
    pub(super) fn about(self, nodes: impl IntoIterator<Item = u32>) -> Self {
        Self { nodes: nodes.into_iter().collect(), ..self }
    }

    /// Concerns this node, and the command must run there.
    pub(super) fn at(self, node: u32) -> Self {
        Self { nodes: BTreeSet::from([node]), is_local: true, ..self }
    }

    /// Merges a finding that differs only in its node. Returns `other` if it cannot be merged.
    pub(super) fn merge(&mut self, other: Self) -> Option<Self> {
        let is_same = (self.level, &self.text, &self.remedy) == (other.level, &other.text, &other.remedy);
        if !(is_same && self.is_local && other.is_local) {
            return Some(other);
        }
        self.nodes.extend(other.nodes);
        None
    }
}
