//! The voter set, and its text form for the state directory and for tools:
//!
//! ```text
//! version=0.3 expected=4 device=1 1:1:5f3a09c1d2e4b677:7e01a3c4 2:1:0c11aa904be27d35:19b2 3:1
//! ```
//!
//! A voter is the node, its votes and its [`Machine`]. The other words are `master_wins=1`,
//! `two_node=1`, `arbiters=` with their id, `adjusted=` with an [`Adjustment`], and `tie_breaker=`
//! with `lowest`, `highest` or a list of nodes. Unknown words with `=` are ignored.

use std::{borrow::Cow, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{Adjustment, Force};

/// Identifies the content of a state directory. A node that loses its stored votes gets a new id,
/// because it no longer knows the voter sets that it has witnessed.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub struct DiskId(pub u64);

/// What identifies a voter. A node id would not do: tools number the nodes anew when they add or remove
/// one.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub struct Machine {
    /// Its state directory.
    pub disk: DiskId,
    /// A hash of its first address. Two running machines never have the same one.
    pub address: u32,
}

/// A node in a voter set.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Voter {
    /// The node's id.
    pub node: u32,
    /// Its votes; may be 0.
    pub votes: u32,
    /// The machine that has these votes. `None` in a configuration file, and for a node that has
    /// been absent since the cluster was bootstrapped.
    pub machine: Option<Machine>,
}

/// The order of voter sets. That of a configuration file has the default, which is the lowest.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Version {
    /// How often quorum was forced. A forced voter set outranks the changes that only the absent
    /// nodes know.
    pub forced: u32,
    /// Grows with each proposal.
    pub number: u64,
}

impl Version {
    pub(crate) fn next(self) -> Self {
        let number = self.number.saturating_add(1);
        Self { number, ..self }
    }
}

/// The rule that selects the half that keeps quorum after an even split: the half with a certain
/// node.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum TieBreaker {
    /// The node with the lowest id that has votes.
    Lowest,
    /// The node with the highest id that has votes.
    Highest,
    /// The first of these nodes that has votes.
    List(Arc<[u32]>),
}

/// What the verdict depends on besides the voters.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Rules {
    /// By how much the expected votes exceed those of the voters and the device.
    pub extra_votes: u32,
    /// The votes of the quorum device; 0 without one.
    pub device_votes: u32,
    /// Identifies the arbiters that the device consists of; 0 for corosync-qdevice. Other arbiters
    /// know nothing of their grants, so replacing them is a change of the voter set.
    pub arbiters: u64,
    /// The device may give quorum to any one voter (`master_wins`).
    pub master_wins: bool,
    /// One of two nodes has quorum alone (`two_node`). Has no effect with another number of voters.
    pub two_node: bool,
    /// Without it, no half has quorum after an even split.
    pub tie_breaker: Option<TieBreaker>,
}

/// Everything that the verdict depends on. Two partitions that count by the same voter set never
/// both have quorum, except with `two_node`, or with `master_wins` beside a majority.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct VoterSet {
    /// Its place in the order of voter sets.
    pub version: Version,
    voters: Vec<Voter>,
    rules: Rules,
    adjustment: Option<Adjustment>,
}

/// Why a voter set is invalid.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, thiserror::Error)]
pub enum VotesError {
    /// The sum of all votes exceeds [`VoterSet::VOTES_MAX`].
    #[error("the total of all votes exceeds {}", VoterSet::VOTES_MAX)]
    TooMany,
    /// No node has a vote, so no partition could ever have quorum.
    #[error("no node has a vote")]
    None,
    /// A node is listed twice.
    #[error("node {0} is listed twice")]
    Twice(u32),
    /// There are more than [`VoterSet::VOTERS_MAX`] nodes.
    #[error("more than {} nodes", VoterSet::VOTERS_MAX)]
    TooLarge,
    /// The text is not that of a voter set.
    #[error("the voter set is malformed")]
    Malformed,
}

impl VoterSet {
    /// Maximum of the expected votes. Twice this value still fits a `u32`.
    pub const VOTES_MAX: u32 = i32::MAX as u32;

    /// Maximum number of voters, and of tie-breakers.
    pub const VOTERS_MAX: usize = 1_024;

    /// Maximum length of the text form in bytes.
    pub const TEXT_BYTES_MAX: usize = 224 + (48 + 11 + 22) * Self::VOTERS_MAX;

    /// A voter set with the default version.
    ///
    /// # Errors
    /// If the votes or the voters exceed their limits, or a node is listed twice.
    pub fn new(mut voters: Vec<Voter>, mut rules: Rules) -> Result<Self, VotesError> {
        let listed = if let Some(TieBreaker::List(nodes)) = &rules.tie_breaker {
            nodes.len()
        } else {
            0
        };
        if voters.len().max(listed) > Self::VOTERS_MAX {
            return Err(VotesError::TooLarge);
        }
        voters.sort_unstable();
        if let Some(pair) = voters.windows(2).find(|pair| pair[0].node == pair[1].node) {
            return Err(VotesError::Twice(pair[0].node));
        }
        let total: u64 = voters.iter().map(|voter| u64::from(voter.votes)).sum();
        if total + u64::from(rules.device_votes) + u64::from(rules.extra_votes)
            > Self::VOTES_MAX.into()
        {
            return Err(VotesError::TooMany);
        }
        if total == 0 {
            return Err(VotesError::None);
        }
        rules.two_node &= voters.len() == 2;
        rules.arbiters = if rules.device_votes == 0 {
            0
        } else {
            rules.arbiters
        };
        Ok(Self {
            version: Version::default(),
            voters,
            rules,
            adjustment: None,
        })
    }

    /// The same voters and rules with this adjustment, as far as it makes a difference.
    ///
    /// # Errors
    /// If the votes would exceed their limit, or no node would have one.
    pub fn with_adjustment(mut self, mut adjustment: Adjustment) -> Result<Self, VotesError> {
        adjustment
            .votes
            .retain(|node, votes| self.voter(*node).is_some_and(|voter| voter.votes != *votes));
        let adjusted = self.apply(&adjustment)?;
        let is_void = adjustment == Adjustment::default()
            || adjustment.force.is_none() && adjusted.is_like(&self.listed());
        self.adjustment = if is_void { None } else { Some(adjustment) };
        Ok(self)
    }

    /// The votes that were set at run time. The other methods report the listed ones.
    pub fn adjustment(&self) -> Option<&Adjustment> {
        self.adjustment.as_ref()
    }

    /// Whether it is that of a configuration file, which no ring has proposed.
    pub fn is_file(&self) -> bool {
        self.version == Version::default()
    }

    /// The force in that adjustment.
    pub fn force(&self) -> Option<Force> {
        self.adjustment()?.force
    }

    /// The same voter set without its adjustment.
    #[must_use]
    pub fn listed(&self) -> Self {
        Self {
            adjustment: None,
            ..self.clone()
        }
    }

    /// For the log: `nodes 1, 2 and 3; expected votes: 3`.
    pub fn summary(&self) -> String {
        let nodes: Vec<u32> = self.voters.iter().map(|voter| voter.node).collect();
        let mut text = api::list_ids(&nodes);
        if self.rules.device_votes > 0 {
            text += ", and the quorum device";
        }
        format!("{text}; expected votes: {}", self.adjusted().expected())
    }

    /// The same voter set without the votes that an operator has given to nodes, if there are any.
    pub(crate) fn without_given_votes(&self) -> Option<Self> {
        let mut adjustment = self.adjustment.clone()?;
        if adjustment.votes.values().all(|votes| *votes == 0) {
            return None;
        }
        adjustment.votes.retain(|_, votes| *votes == 0);
        adjustment.expected = 0;
        self.clone().with_adjustment(adjustment).ok()
    }

    /// The voter set that has the adjusted votes in place of the listed ones.
    pub fn adjusted(&self) -> Cow<'_, Self> {
        match &self.adjustment {
            Some(adjustment) => {
                Cow::Owned(self.apply(adjustment).expect("checked when it was set"))
            }
            None => Cow::Borrowed(self),
        }
    }

    fn apply(&self, adjustment: &Adjustment) -> Result<Self, VotesError> {
        let mut voters = self.voters.clone();
        for voter in &mut voters {
            voter.votes = *adjustment.votes.get(&voter.node).unwrap_or(&voter.votes);
        }
        let mut set = Self::new(voters, self.rules.clone())?;
        set.version = self.version;
        // The nodes that are left outweigh the device, which may be gone as well, unless the
        // operator expects its votes. It gets them back as the nodes return.
        let expected_of_device = adjustment.expected.saturating_sub(set.total());
        let device_votes_max = expected_of_device.max(set.total() - 1);
        set.rules.device_votes = set.rules.device_votes.min(device_votes_max);
        // With other votes, some nodes could have a majority beside the one that the device chooses.
        set.rules.master_wins &= set.rules.device_votes > 0 && adjustment.votes.is_empty();
        Ok(set.expecting(adjustment.expected))
    }

    /// The same voter set with `expected` expected votes, but at least those of the voters and the
    /// device.
    #[must_use]
    pub fn expecting(&self, expected: u32) -> Self {
        let extra_votes = expected
            .min(Self::VOTES_MAX)
            .saturating_sub(self.total() + self.rules.device_votes);
        Self {
            rules: Rules {
                extra_votes,
                ..self.rules.clone()
            },
            ..self.clone()
        }
    }

    /// The voters, ascending by node.
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }

    /// The voter with this node id.
    pub fn voter(&self, node: u32) -> Option<&Voter> {
        self.voters.get(
            self.voters
                .binary_search_by_key(&node, |voter| voter.node)
                .ok()?,
        )
    }

    /// The rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The votes of all voters, without the device's.
    pub fn total(&self) -> u32 {
        self.voters.iter().map(|voter| voter.votes).sum()
    }

    /// The expected votes, of which quorum requires more than half.
    pub fn expected(&self) -> u32 {
        self.total() + self.rules.device_votes + self.rules.extra_votes
    }

    /// Whether the device could give quorum to either of two partitions without a common node. An odd
    /// number of nodes and a device with one vote have no such halves.
    pub fn has_halves(&self) -> bool {
        let Rules {
            device_votes,
            master_wins,
            ..
        } = self.rules;
        let needed = (self.expected() / 2 + 1).saturating_sub(device_votes);
        device_votes > 0 && (master_wins || needed <= self.total() / 2)
    }

    /// The node whose half keeps quorum after an even split. `None` if there is no tie-breaker, or
    /// none of its candidates has votes.
    pub fn tie_breaker_node(&self) -> Option<u32> {
        let mut voters = self
            .voters
            .iter()
            .filter(|voter| voter.votes > 0)
            .map(|voter| voter.node);
        match self.rules.tie_breaker.as_ref()? {
            TieBreaker::Lowest => voters.next(),
            TieBreaker::Highest => voters.next_back(),
            TieBreaker::List(nodes) => nodes
                .iter()
                .copied()
                .find(|node| voters.clone().any(|voter| voter == *node)),
        }
    }

    /// Whether it lists the same votes and rules as a file. The machines are ignored.
    pub(crate) fn has_votes_of(&self, file: &Self) -> bool {
        let votes = |voter: &Voter| (voter.node, voter.votes);
        self.rules == file.rules
            && self
                .voters
                .iter()
                .map(votes)
                .eq(file.voters.iter().map(votes))
    }

    /// Whether both are equal except for their versions.
    pub fn is_like(&self, other: &Self) -> bool {
        self.voters == other.voters
            && self.rules == other.rules
            && self.adjustment == other.adjustment
    }
}

impl VoterSet {
    /// Writes the text form up to the voters.
    fn write_head(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        let Rules {
            device_votes,
            master_wins,
            two_node,
            ref tie_breaker,
            ..
        } = self.rules;
        write!(
            f,
            "version={}.{} expected={}",
            self.version.forced,
            self.version.number,
            self.expected()
        )?;
        let words = [
            ("device", device_votes),
            ("master_wins", master_wins.into()),
            ("two_node", two_node.into()),
        ];
        words
            .iter()
            .filter(|(_, value)| *value > 0)
            .try_for_each(|(name, value)| write!(f, " {name}={value}"))?;
        if self.rules.arbiters != 0 {
            write!(f, " arbiters={}", self.rules.arbiters)?;
        }
        match tie_breaker {
            None => {}
            Some(TieBreaker::Lowest) => f.write_str(" tie_breaker=lowest")?,
            Some(TieBreaker::Highest) => f.write_str(" tie_breaker=highest")?,
            Some(TieBreaker::List(nodes)) => {
                write!(
                    f,
                    " tie_breaker={}",
                    nodes
                        .iter()
                        .map(u32::to_string)
                        .collect::<Vec<_>>()
                        .join(",")
                )?;
            }
        }
        if let Some(adjustment) = &self.adjustment {
            write!(f, " adjusted={adjustment}")?;
        }
        Ok(())
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_head(f)?;
        for voter in &self.voters {
            write!(f, " {}:{}", voter.node, voter.votes)?;
            if let Some(Machine { disk, address }) = voter.machine {
                write!(f, ":{:016x}:{address:x}", disk.0)?;
            }
        }
        Ok(())
    }
}

/// A voter set between nodes. In each new ring, every member sends two of them to all others, so
/// the voters are packed. The rest is the text form, to which a later release can add words.
#[derive(Deserialize, Serialize)]
struct WireSet {
    head: String,
    voters: Vec<WireVoter>,
}

#[derive(Deserialize, Serialize)]
struct WireVoter {
    node: u32,
    votes: u32,
    /// The fields of [`Machine`], big-endian. They are random, so a varint would be longer.
    machine: Option<([u8; 8], [u8; 4])>,
}

impl Serialize for VoterSet {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut head = String::new();
        self.write_head(&mut head)
            .map_err(serde::ser::Error::custom)?;
        let pack = |voter: &Voter| WireVoter {
            node: voter.node,
            votes: voter.votes,
            machine: voter
                .machine
                .map(|it| (it.disk.0.to_be_bytes(), it.address.to_be_bytes())),
        };
        let voters = self.voters.iter().map(pack).collect();
        WireSet { head, voters }.serialize(to)
    }
}

impl<'a> Deserialize<'a> for VoterSet {
    fn deserialize<D: Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
        let WireSet { head, voters } = WireSet::deserialize(from)?;
        if head.len() > usize::from(u16::MAX) {
            return Err(D::Error::custom(VotesError::TooLarge));
        }
        let unpack = |voter: WireVoter| Voter {
            node: voter.node,
            votes: voter.votes,
            machine: voter.machine.map(|(disk, address)| Machine {
                disk: DiskId(u64::from_be_bytes(disk)),
                address: u32::from_be_bytes(address),
            }),
        };
        Self::parse_with(&head, voters.into_iter().map(unpack).collect()).map_err(D::Error::custom)
    }
}

impl FromStr for VoterSet {
    type Err = VotesError;

    fn from_str(text: &str) -> Result<Self, VotesError> {
        Self::parse_with(text, Vec::new())
    }
}

impl VoterSet {
    /// Reads the text form, with further voters. The result has passed [`Self::new`].
    fn parse_with(text: &str, mut voters: Vec<Voter>) -> Result<Self, VotesError> {
        let mut rules = Rules::default();
        let mut version = None;
        let mut expected = 0;
        let mut adjustment = Adjustment::default();
        for word in text.split(' ') {
            match word.split_once('=') {
                Some(("version", value)) => version = value.split_once('.'),
                Some(("expected", value)) => expected = parse(value)?,
                Some(("adjusted", value)) => adjustment = parse(value)?,
                Some(("device", value)) => rules.device_votes = parse(value)?,
                Some(("arbiters", value)) => rules.arbiters = parse(value)?,
                Some(("master_wins", value)) => rules.master_wins = value == "1",
                Some(("two_node", value)) => rules.two_node = value == "1",
                Some(("tie_breaker", "lowest")) => rules.tie_breaker = Some(TieBreaker::Lowest),
                Some(("tie_breaker", "highest")) => rules.tie_breaker = Some(TieBreaker::Highest),
                Some(("tie_breaker", list)) => {
                    let nodes = list
                        .split_terminator(',')
                        .map(parse)
                        .collect::<Result<_, _>>()?;
                    rules.tie_breaker = Some(TieBreaker::List(nodes));
                }
                Some(_) => {}
                None => voters.push(parse_voter(word).ok_or(VotesError::Malformed)?),
            }
        }
        let (forced, count) = version.ok_or(VotesError::Malformed)?;
        let version = Version {
            forced: parse(forced)?,
            number: parse(count)?,
        };
        Ok(Self {
            version,
            ..Self::new(voters, rules)?
                .expecting(expected)
                .with_adjustment(adjustment)?
        })
    }
}

fn parse_voter(word: &str) -> Option<Voter> {
    let mut parts = word.split(':');
    let mut voter = Voter {
        node: parts.next()?.parse().ok()?,
        votes: parts.next()?.parse().ok()?,
        machine: None,
    };
    if let Some(disk) = parts.next() {
        voter.machine = Some(Machine {
            disk: DiskId(u64::from_str_radix(disk, 16).ok()?),
            address: u32::from_str_radix(parts.next().unwrap_or("0"), 16).ok()?,
        });
    }
    Some(voter)
}

fn parse<T: FromStr>(text: &str) -> Result<T, VotesError> {
    text.parse().map_err(|_| VotesError::Malformed)
}
