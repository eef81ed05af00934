//! The output of `corosync-quorumtool -p -s`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;

/// What the tool shows on one node.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    pub(super) text: String,
    pub(super) is_quorate: bool,
    pub(super) expected: u32,
    pub(super) total: u32,
    pub(super) quorum: u32,
    /// The votes in each member's row, by node id.
    pub(super) members: BTreeMap<u32, u32>,
    /// The votes in the device's row.
    pub(super) device: u32,
    pub(super) waiting: Option<String>,
}

impl Status {
    /// `None` if the output is incomplete, as it can be while a ring forms.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| {
            text.lines()
                .find_map(|line| Some(line.strip_prefix(name)?.trim()))
        };
        let number = |name: &str| field(name)?.split(' ').next()?.parse().ok();
        let row = |line: &str| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
        };
        let (_, table) = text.split_once("Membership information")?;
        let mut members: BTreeMap<u32, u32> = table.lines().filter_map(row).collect();
        Some(Self {
            text: text.to_owned(),
            is_quorate: field("Quorate:")? == "Yes",
            expected: number("Expected votes:")?,
            total: number("Total votes:")?,
            quorum: number("Quorum:")?,
            device: members.remove(&0).unwrap_or(0),
            members,
            waiting: field("Waiting:").map(str::to_owned),
        })
    }

    /// The `N` of the `corosync-quorumtool -e N` that the tool advises.
    pub(super) fn way_out(&self) -> Option<u32> {
        let (_, rest) = self
            .waiting
            .as_ref()?
            .split_once("corosync-quorumtool -e ")?;
        rest.split(|it: char| !it.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    }

    /// The ids in each `node 2` and `nodes 2, 3` of the line `Waiting:`.
    pub(super) fn named_nodes(&self) -> BTreeSet<u32> {
        let waiting = self.waiting.as_deref().unwrap_or_default();
        let lists = waiting.split("node").skip(1);
        lists
            .flat_map(|list| {
                let words = list.trim_start_matches('s').split_whitespace();
                words.map_while(|word| {
                    word.trim_end_matches([',', ';', ':', ')'])
                        .parse::<u32>()
                        .ok()
                })
            })
            .collect()
    }

    pub(super) fn is_forced(&self) -> bool {
        self.text.lines().any(|line| line.starts_with("Forced:"))
    }

    /// Whether the members would have no quorum without the device.
    pub(super) fn needs_device(&self) -> bool {
        self.device > 0 && self.total < self.quorum + self.device
    }

    /// Whether the rows add up to the total. pcs adds them to tell whether a node may stop.
    pub(super) fn adds_up(&self) -> bool {
        self.members.values().sum::<u32>() + self.device == self.total
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_quorate {
            "quorate"
        } else {
            "blocked"
        };
        write!(
            f,
            "{verdict} with {} of {} votes {:?}",
            self.total, self.expected, self.members
        )?;
        if self.device > 0 {
            write!(f, " + {}", self.device)?;
        }
        if let Some(waiting) = &self.waiting {
            write!(f, " (Waiting: {waiting})")?;
        }
        Ok(())
    }
}
