//! A fault or a danger, with the command that fixes it.

use std::collections::BTreeSet;

/// How bad it is. The worst level determines the exit status.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Level {
    /// Nothing is wrong, but something could be better.
    Note,
    /// A fault that the cluster tolerates now, or that will cost a node later.
    Warning,
    /// The cluster or a node does not do its work, or will not start again.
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

/// The result of one judgement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Finding {
    pub(super) level: Level,
    /// Names the kind of the finding for programs.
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

    /// Takes over the node of another finding if the two differ in nothing else. Otherwise the other one is returned.
    pub(super) fn merge(&mut self, other: Self) -> Option<Self> {
        let is_same = (self.level, &self.text, &self.remedy) == (other.level, &other.text, &other.remedy);
        if !(is_same && self.is_local && other.is_local) {
            return Some(other);
        }
        self.nodes.extend(other.nodes);
        None
    }
}
