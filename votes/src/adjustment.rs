//! Votes that were set at run time: by an operator, by last man standing or by downscaling.
//!
//! corosync keeps such votes in memory, and administrators rely on a restart to end them. Here they
//! are part of a voter set, so that the rule covers them. A ring that no longer
//! [remembers](crate::KnownSets::is_remembered) them asks for the listed votes again. Force ends at
//! once then.

use std::{collections::BTreeMap, fmt, num::ParseIntError, str::FromStr};

use serde::{Deserialize, Serialize};

/// How the votes in a voter set differ from those that the file has listed.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Adjustment {
    /// An operator has stated that the absent nodes are off.
    pub force: Option<Force>,
    /// The expected votes that an operator has set, or 0. They rise with the nodes that return.
    pub expected: u32,
    /// The nodes that have other votes than the listed ones. 0: the node is not expected.
    pub votes: BTreeMap<u32, u32>,
}

/// How long force lasts, unless all voters return or an operator undoes it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub enum Force {
    /// Until a reload, or until all members have restarted, as with corosync.
    Temporary,
    /// Also across reloads and restarts.
    Permanent,
}

impl From<Force> for api::QuorumForce {
    fn from(force: Force) -> Self {
        match force {
            Force::Temporary => Self::Temporary,
            Force::Permanent => Self::Permanent,
        }
    }
}

/// For example `1,forced,2:0,3:0`: the expected votes, the force, and nodes with their votes.
impl fmt::Display for Adjustment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.expected)?;
        match self.force {
            None => {}
            Some(Force::Temporary) => f.write_str(",forced")?,
            Some(Force::Permanent) => f.write_str(",permanent")?,
        }
        for (node, votes) in &self.votes {
            write!(f, ",{node}:{votes}")?;
        }
        Ok(())
    }
}

impl FromStr for Adjustment {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let mut adjustment = Self::default();
        for word in text.split(',') {
            match word.split_once(':') {
                Some((node, votes)) => {
                    adjustment.votes.insert(node.parse()?, votes.parse()?);
                }
                None if word == "forced" => adjustment.force = Some(Force::Temporary),
                None if word == "permanent" => adjustment.force = Some(Force::Permanent),
                None => adjustment.expected = word.parse()?,
            }
        }
        Ok(adjustment)
    }
}
