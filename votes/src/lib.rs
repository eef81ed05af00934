//! Quorum calculation.
//!
//! This crate is pure arithmetic. [`evaluate`] computes a [`Verdict`] with its reason from the vote reports of the
//! members that are present. [`VoteState`] is the state that the members of one configuration agree on. [`NodeVotes`]
//! is the state that one node keeps from one configuration to the next. None of them handles rings, messages or
//! clients. The service votequorum collects the vote reports. A client can also build vote reports itself, to compute
//! the result of a planned change.
//!
//! To prevent split brain, two partitions of a cluster must never both have quorum. With a fixed number of votes, a
//! majority ensures that. Most features change the number of votes; the additional rules for them are described at
//! [`VoterSet`].

#![forbid(unsafe_code)]

mod node_votes;
mod settings;
#[cfg(test)]
mod tests;
mod verdict;
mod vote_report;
mod vote_state;
mod voter_set;

pub use node_votes::{NodeVotes, Postponed, StoredVotes, VoteHistory};
pub use settings::{Caution, Contradiction, DeviceOptions, DeviceSettings, Options, Settings};
pub use verdict::{Reason, Verdict, evaluate};
pub use vote_report::{Device, VoteReport};
pub use vote_state::{Change, Effectiveness, Refusal, VoteState};
pub use voter_set::{TieBreaker, Voter, VoterSet, VotesError};
