//! The format of the votes file: readable lines with a checksum.
//!
//! ```text
//! corosync-votes 1 node=00000002 highest=5 lease=2000
//! listed number=0 expected=3 1:1 2:1 3:1
//! goes number=1 expected=5 1:3 2:1 3:1
//! doubt number=2 expected=4 1:2 2:1 3:1
//! crc=5a0c9e3b
//! ```
//!
//! `lease` is the longest quorum lease that other nodes may hold when this node exits, in milliseconds. Earlier releases did not
//! write it. `listed` is the voter set of the configuration file. `goes` is the one in force. Each `doubt` line is a pending
//! one that may have replaced it. A voter set ends with its rule for an even split, if it has one: `two_node=1`, or
//! `tie_breaker=` and `lowest`, `highest` or a list of nodes. If a changed file waits until some nodes have stopped, a
//! `postponed` line has its voter set, and what is in force until then:
//!
//! ```text
//! postponed number=0 expected=2 2:1 3:1 tie_breaker=lowest wait_for_all=1 device_votes=0 master_wins=0
//! ```
//!
//! As in the ring sequence file, a later release may add lines, and words like `name=value`.

use std::{fmt::Write, time::Duration};

use protocol::NodeId;
use votes::{Postponed, StoredVotes, TieBreaker, VoteReport, Voter, VoterSet};

use super::ring_seq_file::{RecordError, checked, crc32};

/// The content of the votes file of `node`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct VoteReports {
    pub(super) node: NodeId,
    pub(super) votes: StoredVotes,
}

/// Maximum length of the file: all voter sets at their largest, with 22 bytes for each voter, and 11 bytes for each node in
/// the list of tie-breakers.
pub(super) const BYTES_MAX: usize =
    192 + (3 + VoteReport::PENDING_MAX) * (96 + (22 + 11) * VoterSet::VOTERS_MAX);

const MAGIC: &str = "corosync-votes ";
const VERSION: u32 = 1;

impl VoteReports {
    pub(super) fn encode(&self) -> String {
        let StoredVotes { voter_set, pending, listed, postponed, expected_max, lease } = &self.votes;
        let (node, lease) = (self.node.get(), lease.as_nanos().div_ceil(1_000_000));
        let mut text = format!("{MAGIC}{VERSION} node={node:08x} highest={expected_max} lease={lease}\n");
        put(&mut text, "listed", listed);
        put(&mut text, "goes", voter_set);
        pending.iter().for_each(|voter_set| put(&mut text, "doubt", voter_set));
        if let Some(postponed) = postponed.as_deref() {
            put(&mut text, "postponed", &postponed.listed);
            text.pop();
            let Postponed { device_votes, .. } = postponed;
            let [wait_for_all, master_wins] = [postponed.wait_for_all, postponed.master_wins].map(u8::from);
            let _ = write!(text, " wait_for_all={wait_for_all} device_votes={device_votes}");
            let _ = writeln!(text, " master_wins={master_wins}");
        }
        let crc = crc32(text.as_bytes());
        let _ = writeln!(text, "crc={crc:08x}");
        text
    }

    /// Reads a file of this release, or of a later one with the same version.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        vote_reports_of(checked(bytes, MAGIC, VERSION)?).ok_or(RecordError::Damaged)
    }
}

fn put(text: &mut String, name: &str, voter_set: &VoterSet) {
    let _ = write!(text, "{name} number={} expected={}", voter_set.number, voter_set.expected);
    for Voter { node, votes } in voter_set.voters() {
        let _ = write!(text, " {node}:{votes}");
    }
    if voter_set.two_node {
        text.push_str(" two_node=1");
    }
    match &voter_set.tie_breaker {
        None => {}
        Some(TieBreaker::Lowest) => text.push_str(" tie_breaker=lowest"),
        Some(TieBreaker::Highest) => text.push_str(" tie_breaker=highest"),
        Some(TieBreaker::List(nodes)) => {
            let nodes = nodes.iter().take(VoterSet::VOTERS_MAX).map(u32::to_string);
            let _ = write!(text, " tie_breaker={}", nodes.collect::<Vec<_>>().join(","));
        }
    }
    text.push('\n');
}

fn postponed_of(line: &str) -> Option<Postponed> {
    let is_set = |name| field(line, name).map(|value| value == "1");
    Some(Postponed {
        listed: voter_set_of(line)?,
        wait_for_all: is_set("wait_for_all")?,
        device_votes: field(line, "device_votes")?.parse().ok()?,
        master_wins: is_set("master_wins")?,
    })
}

fn vote_reports_of(text: &str) -> Option<VoteReports> {
    let head = text.lines().next()?;
    let node = u32::from_str_radix(field(head, "node")?, 16).ok()?;
    let expected_max = field(head, "highest")?.parse().ok()?;
    let lease = Duration::from_millis(field(head, "lease").map_or(Some(0), |ms| ms.parse().ok())?);
    let listed = voter_sets(text, "listed").next()??;
    let voter_set = voter_sets(text, "goes").next()??;
    let pending = voter_sets(text, "doubt").take(VoteReport::PENDING_MAX).collect::<Option<_>>()?;
    let postponed = match text.lines().find(|line| line.starts_with("postponed ")) {
        Some(line) => Some(Box::new(postponed_of(line)?)),
        None => None,
    };
    let votes = StoredVotes { voter_set, pending, listed, postponed, expected_max, lease };
    Some(VoteReports { node: NodeId::new(node)?, votes })
}

/// The value of a word `name=value`.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ')
        .filter_map(|word| word.split_once('='))
        .find(|(found, _)| *found == name)
        .map(|(_, value)| value)
}

/// The voter sets in the lines that begin with `name`. `None`: such a line is not valid.
fn voter_sets<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = Option<VoterSet>> + 'a {
    text.lines().filter(move |line| line.split(' ').next() == Some(name)).map(voter_set_of)
}

fn voter_set_of(line: &str) -> Option<VoterSet> {
    let (number, expected) = (field(line, "number")?.parse().ok()?, field(line, "expected")?.parse().ok()?);
    let voter =
        |(node, votes): (&str, &str)| Some(Voter { node: node.parse().ok()?, votes: votes.parse().ok()? });
    let voters = line.split(' ').filter_map(|word| word.split_once(':')).take(VoterSet::VOTERS_MAX);
    let mut voter_set = VoterSet::new(number, voters.map(voter).collect::<Option<_>>()?, expected).ok()?;
    voter_set.two_node = field(line, "two_node") == Some("1");
    voter_set.tie_breaker = match field(line, "tie_breaker") {
        None | Some("none") => None,
        Some("lowest") => Some(TieBreaker::Lowest),
        Some("highest") => Some(TieBreaker::Highest),
        Some(list) => {
            let nodes = list.split(',').take(VoterSet::VOTERS_MAX).map(|node| node.parse().ok());
            Some(TieBreaker::List(nodes.collect::<Option<_>>()?))
        }
    };
    Some(voter_set)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter_set(number: u64, votes: &[u32], expected: u32) -> VoterSet {
        let voters = (1..).zip(votes).map(|(node, &votes)| Voter { node, votes }).collect();
        VoterSet::new(number, voters, expected).expect("votes that can be counted")
    }

    fn vote_reports() -> VoteReports {
        let (mut listed, mut pair) = (voter_set(0, &[1, 1, 1], 3), voter_set(0, &[1, 1], 2));
        listed.tie_breaker = Some(TieBreaker::List([3, 1].into()));
        pair.two_node = true;
        let votes = StoredVotes {
            voter_set: voter_set(1, &[3, 1, 1], 5),
            pending: vec![voter_set(2, &[2, 1, 1], 4)],
            listed,
            postponed: Some(Box::new(Postponed {
                listed: pair,
                wait_for_all: true,
                device_votes: 1,
                master_wins: false,
            })),
            expected_max: 5,
            lease: Duration::from_secs(2),
        };
        VoteReports { node: NodeId::new(2).expect("not 0"), votes }
    }

    #[test]
    fn a_record_reads_like_this() {
        let text = vote_reports().encode();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[..5],
            [
                "corosync-votes 1 node=00000002 highest=5 lease=2000",
                "listed number=0 expected=3 1:1 2:1 3:1 tie_breaker=3,1",
                "goes number=1 expected=5 1:3 2:1 3:1",
                "doubt number=2 expected=4 1:2 2:1 3:1",
                "postponed number=0 expected=2 1:1 2:1 two_node=1 wait_for_all=1 device_votes=1 master_wins=0",
            ]
        );
        assert!(lines[5].starts_with("crc=") && lines.len() == 6);
        assert_eq!(VoteReports::decode(text.as_bytes()), Ok(vote_reports()));
    }

    #[test]
    fn each_tie_breaker_is_read_again() {
        for tie_breaker in [None, Some(TieBreaker::Lowest), Some(TieBreaker::Highest)] {
            let mut votes = vote_reports();
            votes.votes.voter_set.tie_breaker = tie_breaker;
            assert_eq!(VoteReports::decode(votes.encode().as_bytes()), Ok(votes));
        }
    }

    #[test]
    fn no_part_of_a_record_and_no_wrong_bit_is_taken_for_one() {
        let good = vote_reports().encode().into_bytes();
        for len in 0..good.len() {
            assert!(VoteReports::decode(&good[..len]).is_err(), "{len} bytes");
        }
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(VoteReports::decode(&bad).is_err(), "bit {bit}");
        }
        assert!(VoteReports::decode(&[&good[..], b"\n"].concat()).is_err());
    }

    #[test]
    fn a_later_version_is_named_as_such() {
        let later = vote_reports().encode().replacen(" 1 ", " 2 ", 1);
        assert_eq!(VoteReports::decode(later.as_bytes()), Err(RecordError::Version));
    }

    #[test]
    fn lines_and_fields_of_a_later_release_are_ignored() {
        let text = vote_reports().encode();
        let body =
            text[..text.len() - 13].replace(" expected=5 ", " expected=5 since=99 ") + "device votes=3\n";
        let later = format!("{body}crc={:08x}\n", crc32(body.as_bytes()));
        assert_eq!(VoteReports::decode(later.as_bytes()), Ok(vote_reports()));
    }

    #[test]
    fn a_file_of_an_earlier_release_has_no_lease() {
        let text = vote_reports().encode();
        let body = text[..text.len() - 13].replace(" lease=2000", "");
        let earlier = format!("{body}crc={:08x}\n", crc32(body.as_bytes()));
        let found = VoteReports::decode(earlier.as_bytes()).expect("it is whole");
        assert_eq!(found.votes, StoredVotes { lease: Duration::ZERO, ..vote_reports().votes });
    }

    #[test]
    fn the_largest_memory_fits() {
        let voters = || (0..1_024).map(|index| Voter { node: u32::MAX - index, votes: 1_000_000 }).collect();
        let tie_breaker = Some(TieBreaker::List(vec![u32::MAX; VoterSet::VOTERS_MAX].into()));
        let large = |number| {
            let mut large = VoterSet::new(number, voters(), i32::MAX as u32).expect("countable");
            large.tie_breaker.clone_from(&tie_breaker);
            large
        };
        let pending = vec![large(u64::MAX); VoteReport::PENDING_MAX];
        let votes = StoredVotes {
            voter_set: large(u64::MAX),
            pending,
            listed: large(u64::MAX),
            postponed: Some(Box::new(Postponed {
                listed: large(u64::MAX),
                wait_for_all: true,
                device_votes: u32::MAX,
                master_wins: true,
            })),
            expected_max: u32::MAX,
            lease: Duration::from_millis(u64::MAX),
        };
        let vote_reports = VoteReports { node: NodeId::new(u32::MAX).expect("not 0"), votes };
        let text = vote_reports.encode();
        assert!(text.len() <= BYTES_MAX, "{} bytes", text.len());
        assert_eq!(VoteReports::decode(text.as_bytes()), Ok(vote_reports));
    }
}
