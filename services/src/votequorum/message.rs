//! Messages between nodes: each member's part of the sync, and changes of votes in the total order.
//!
//! Integers are big-endian. A vote report:
//!
//! | bytes  | field      | note                                                      |
//! |--------|------------|-----------------------------------------------------------|
//! | 0..4   | node       |                                                           |
//! | 4..8   | votes      | used if it joins a voter set that does not contain it yet |
//! | 8..10  | flags      | see [`bit`]                                               |
//! | 10..14 | device     | the device's votes                                        |
//! | 14..   | voter sets | a count (1), then the voter sets                          |
//!
//! A voter set has a number (8), the expected votes (4), a count of voters (2), for each voter the node (4) and its votes
//! (4), and the rule for an even split (1): 0 none, 1 lowest, 2 highest, 3 list, 4 `two_node`. A list has a count (2) and
//! nodes (4 each). The first voter set of a vote report is in force, the others are pending.
//!
//! A part of the sync consists of:
//!
//! - the vote report,
//! - the length of the sender's lease in milliseconds (4),
//! - the lease holders: a count (2), and for each the node (4), the incarnation (8) and its remaining lease time in
//!   milliseconds (4),
//! - the view in which the sender's clients have quorum (seq 8, rep 4, nonce 4; all zero if there is none),
//! - the name of the sender's device: a count (1) and bytes.
//!
//! A change consists of the topic (1), the kind (1), the ring that it is for (seq 8, rep 4, nonce 4), and fields that
//! depend on the kind.
//!
//! A later version may append fields to all of them. What this version does not know is ignored. A kind that it does not
//! know is dropped, so a new kind of change needs a feature that all members support: `docs/internals/protocol.md`,
//! section 11.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::votequorum::DeviceName;
use protocol::{BootId, Member, NodeId, RingId, RingSeq};
use votes::{Change, Device, TieBreaker, VoteReport, Voter, VoterSet, VotesError};

use crate::node::outbox::Topic;

/// What a member sends in the sync of a new configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SyncPart {
    pub(crate) vote_report: VoteReport,
    /// The length of its quorum lease in the new configuration.
    pub(crate) lease: Duration,
    /// Lost members that may still hold a lease, and the remaining time of each lease. If the sender's own lease is valid,
    /// the sender is listed, too.
    pub(crate) lease_holders: Vec<(Member, Duration)>,
    /// The view in which its clients have quorum.
    pub(crate) view: Option<RingId>,
    /// The name of its device.
    pub(crate) device: Option<DeviceName>,
}

/// A message in the total order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum VoteMessage {
    /// A change of votes.
    Change(Change),
    /// The sender's device wants to be registered under this name.
    Register(DeviceName),
}

/// Maximum number of lease holders in a part. No cluster has that many members.
const LEASE_HOLDERS_MAX: usize = 4_096;

/// Why a message was dropped.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("message is truncated")]
    Truncated,
    #[error("{value} is not a valid {field}")]
    Value { field: &'static str, value: u32 },
    #[error(transparent)]
    Votes(#[from] VotesError),
}

impl From<TryGetError> for MessageError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}

/// The flags of a vote report, and those of a device.
mod bit {
    pub(super) const QUORATE: u16 = 1;
    pub(super) const WAITING: u16 = 1 << 1;
    pub(super) const HISTORY_LOST: u16 = 1 << 2;
    pub(super) const LEAVING: u16 = 1 << 3;
    pub(super) const WAIT_FOR_ALL: u16 = 1 << 5;
    pub(super) const REGISTERED: u16 = 1 << 6;
    pub(super) const ALIVE: u16 = 1 << 7;
    pub(super) const POLLED: u16 = 1 << 8;
    pub(super) const CASTS: u16 = 1 << 9;
    pub(super) const MASTER_WINS: u16 = 1 << 10;
}

/// The kinds of changes.
mod kind {
    pub(super) const DEVICE: u8 = 1;
    pub(super) const RECONFIGURED: u8 = 2;
    pub(super) const ELECT: u8 = 3;
    pub(super) const EXPECTED: u8 = 4;
    pub(super) const VOTES: u8 = 5;
    pub(super) const CANCEL_WAIT_FOR_ALL: u8 = 6;
    pub(super) const LEAVING: u8 = 7;
    pub(super) const REGISTER: u8 = 8;
    pub(super) const STORED: u8 = 9;
}

impl SyncPart {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_vote_report(&mut out, &self.vote_report);
        out.put_u32(milliseconds(self.lease));
        let lease_holders = self.lease_holders.get(..LEASE_HOLDERS_MAX).unwrap_or(&self.lease_holders);
        out.put_u16(count(lease_holders.len()));
        for (member, longer) in lease_holders {
            out.put_u32(member.node.get());
            out.put_u64(member.boot.0);
            out.put_u32(milliseconds(*longer));
        }
        out.put_u64(self.view.map_or(0, |view| view.seq.0));
        out.put_u32(self.view.map_or(0, |view| view.rep.get()));
        out.put_u32(self.view.map_or(0, |view| view.nonce));
        put_name(&mut out, self.device.as_ref());
        out.freeze()
    }

    /// Whether the sender lists itself as a lease holder: its own lease is valid. Then it knows all lease holders, and
    /// a node that it does not list cannot hold a lease.
    pub(crate) fn is_informed(&self) -> bool {
        self.lease_holders.iter().any(|(member, _)| member.node.get() == self.vote_report.node)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut rest = bytes;
        let vote_report = get_vote_report(&mut rest)?;
        let lease = Duration::from_millis(rest.try_get_u32()?.into());
        let count = rest.try_get_u16()?;
        let lease_holders = (0..count).map(|_| get_lease_holder(&mut rest)).collect::<Result<_, _>>()?;
        let (seq, rep, nonce) = (RingSeq(rest.try_get_u64()?), rest.try_get_u32()?, rest.try_get_u32()?);
        let view = NodeId::new(rep).map(|rep| RingId { seq, rep, nonce });
        let device = get_name(&mut rest)?;
        Ok(Self { vote_report, lease, lease_holders, view, device })
    }
}

/// Rounds up, so that a lease never looks shorter than it is.
fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

impl VoteMessage {
    pub(crate) fn encode(&self, ring: &RingId) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(Topic::Votequorum as u8);
        out.put_u8(self.kind());
        out.put_u64(ring.seq.0);
        out.put_u32(ring.rep.get());
        out.put_u32(ring.nonce);
        match self {
            Self::Change(Change::Device(device)) => {
                out.put_u16(device_flags(device));
                out.put_u32(device.votes);
            }
            Self::Change(Change::Reconfigured { listed, wait_for_all, device_votes }) => {
                out.put_u16(flags(&[(*wait_for_all, bit::WAIT_FOR_ALL)]));
                out.put_u32(*device_votes);
                put_voter_set(&mut out, listed);
            }
            Self::Change(Change::Elect(voter_set)) => put_voter_set(&mut out, voter_set),
            Self::Change(Change::Expected(expected)) => out.put_u32(*expected),
            Self::Change(Change::Votes { node, votes }) => {
                out.put_u32(*node);
                out.put_u32(*votes);
            }
            Self::Change(Change::Stored(number)) => out.put_u64(*number),
            Self::Change(Change::CancelWaitForAll | Change::Leaving) => {}
            Self::Register(name) => put_name(&mut out, Some(name)),
        }
        out.freeze()
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Change(Change::Device(_)) => kind::DEVICE,
            Self::Change(Change::Reconfigured { .. }) => kind::RECONFIGURED,
            Self::Change(Change::Elect(_)) => kind::ELECT,
            Self::Change(Change::Expected(_)) => kind::EXPECTED,
            Self::Change(Change::Votes { .. }) => kind::VOTES,
            Self::Change(Change::CancelWaitForAll) => kind::CANCEL_WAIT_FOR_ALL,
            Self::Change(Change::Leaving) => kind::LEAVING,
            Self::Change(Change::Stored(_)) => kind::STORED,
            Self::Register(_) => kind::REGISTER,
        }
    }

    /// Decodes a message of this service's topic.
    pub(crate) fn decode(message: &[u8]) -> Result<(RingId, Self), MessageError> {
        let mut rest = message;
        rest.try_get_u8()?; // The topic, which the caller has checked.
        let kind = rest.try_get_u8()?;
        let (seq, rep, nonce) = (RingSeq(rest.try_get_u64()?), get_node(&mut rest)?, rest.try_get_u32()?);
        let change = match kind {
            kind::DEVICE => Change::Device(get_device(rest.try_get_u16()?, rest.try_get_u32()?)),
            kind::RECONFIGURED => {
                let wait_for_all = rest.try_get_u16()? & bit::WAIT_FOR_ALL != 0;
                let device_votes = rest.try_get_u32()?;
                Change::Reconfigured { listed: get_voter_set(&mut rest)?, wait_for_all, device_votes }
            }
            kind::ELECT => Change::Elect(get_voter_set(&mut rest)?),
            kind::EXPECTED => Change::Expected(rest.try_get_u32()?),
            kind::VOTES => Change::Votes { node: rest.try_get_u32()?, votes: rest.try_get_u32()? },
            kind::CANCEL_WAIT_FOR_ALL => Change::CancelWaitForAll,
            kind::LEAVING => Change::Leaving,
            kind::STORED => Change::Stored(rest.try_get_u64()?),
            kind::REGISTER => {
                let name = get_name(&mut rest)?;
                let name = name.ok_or(MessageError::Value { field: "device name", value: 0 })?;
                return Ok((RingId { seq, rep, nonce }, Self::Register(name)));
            }
            kind => return Err(MessageError::Value { field: "kind of change", value: kind.into() }),
        };
        Ok((RingId { seq, rep, nonce }, Self::Change(change)))
    }
}

/// A count in two bytes. All counts here have much lower limits.
fn count(len: usize) -> u16 {
    u16::try_from(len).unwrap_or(u16::MAX)
}

fn put_vote_report(out: &mut BytesMut, vote_report: &VoteReport) {
    out.put_u32(vote_report.node);
    out.put_u32(vote_report.votes);
    let own = [
        (vote_report.quorate, bit::QUORATE),
        (vote_report.is_waiting, bit::WAITING),
        (vote_report.history_lost, bit::HISTORY_LOST),
        (vote_report.leaving, bit::LEAVING),
        (vote_report.wait_for_all, bit::WAIT_FOR_ALL),
    ];
    out.put_u16(flags(&own) | device_flags(&vote_report.device));
    out.put_u32(vote_report.device.votes);
    let pending = vote_report.pending.get(..VoteReport::PENDING_MAX).unwrap_or(&vote_report.pending);
    out.put_u8(u8::try_from(1 + pending.len()).unwrap_or(u8::MAX));
    put_voter_set(out, &vote_report.voter_set);
    pending.iter().for_each(|voter_set| put_voter_set(out, voter_set));
}

fn get_vote_report(rest: &mut &[u8]) -> Result<VoteReport, MessageError> {
    let (node, votes) = (get_node(rest)?.get(), rest.try_get_u32()?);
    let flags = rest.try_get_u16()?;
    let device = get_device(flags, rest.try_get_u32()?);
    let voter_sets = rest.try_get_u8()?;
    if voter_sets == 0 || usize::from(voter_sets) > 1 + VoteReport::PENDING_MAX {
        return Err(MessageError::Value { field: "number of voter sets", value: voter_sets.into() });
    }
    let voter_set = Arc::new(get_voter_set(rest)?);
    let pending =
        (1..voter_sets).map(|_| get_voter_set(rest).map(Arc::new)).collect::<Result<Vec<_>, _>>()?;
    let is = |bit| flags & bit != 0;
    Ok(VoteReport {
        node,
        votes,
        voter_set,
        pending,
        quorate: is(bit::QUORATE),
        is_waiting: is(bit::WAITING),
        history_lost: is(bit::HISTORY_LOST),
        leaving: is(bit::LEAVING),
        device,
        wait_for_all: is(bit::WAIT_FOR_ALL),
    })
}

fn flags(flags: &[(bool, u16)]) -> u16 {
    flags.iter().filter(|(on, _)| *on).fold(0, |sum, (_, bit)| sum | bit)
}

fn device_flags(device: &Device) -> u16 {
    flags(&[
        (device.registered, bit::REGISTERED),
        (device.alive, bit::ALIVE),
        (device.polled, bit::POLLED),
        (device.casts, bit::CASTS),
        (device.master_wins, bit::MASTER_WINS),
    ])
}

fn get_device(flags: u16, votes: u32) -> Device {
    let is = |bit| flags & bit != 0;
    Device {
        registered: is(bit::REGISTERED),
        alive: is(bit::ALIVE),
        polled: is(bit::POLLED),
        casts: is(bit::CASTS),
        master_wins: is(bit::MASTER_WINS),
        votes,
    }
}

fn put_split_rule(out: &mut BytesMut, voter_set: &VoterSet) {
    match &voter_set.tie_breaker {
        None => out.put_u8(if voter_set.two_node { 4 } else { 0 }),
        Some(TieBreaker::Lowest) => out.put_u8(1),
        Some(TieBreaker::Highest) => out.put_u8(2),
        Some(TieBreaker::List(nodes)) => {
            let nodes = nodes.get(..VoterSet::VOTERS_MAX).unwrap_or(nodes);
            out.put_u8(3);
            out.put_u16(count(nodes.len()));
            nodes.iter().for_each(|node| out.put_u32(*node));
        }
    }
}

fn get_tie_breaker(rule: u8, rest: &mut &[u8]) -> Result<Option<TieBreaker>, MessageError> {
    Ok(match rule {
        0 | 4 => None,
        1 => Some(TieBreaker::Lowest),
        2 => Some(TieBreaker::Highest),
        3 => {
            let count = rest.try_get_u16()?;
            if count == 0 || usize::from(count) > VoterSet::VOTERS_MAX {
                return Err(MessageError::Value { field: "number of tie-breakers", value: count.into() });
            }
            let nodes = (0..count).map(|_| rest.try_get_u32()).collect::<Result<Arc<[u32]>, _>>()?;
            Some(TieBreaker::List(nodes))
        }
        value => return Err(MessageError::Value { field: "rule for an even split", value: value.into() }),
    })
}

fn put_voter_set(out: &mut BytesMut, voter_set: &VoterSet) {
    out.put_u64(voter_set.number);
    out.put_u32(voter_set.expected);
    out.put_u16(count(voter_set.voters().len()));
    for voter in voter_set.voters() {
        out.put_u32(voter.node);
        out.put_u32(voter.votes);
    }
    put_split_rule(out, voter_set);
}

fn get_voter_set(rest: &mut &[u8]) -> Result<VoterSet, MessageError> {
    let (number, expected) = (rest.try_get_u64()?, rest.try_get_u32()?);
    let voters = rest.try_get_u16()?;
    let mut voter = || Ok(Voter { node: rest.try_get_u32()?, votes: rest.try_get_u32()? });
    let voters = (0..voters).map(|_| voter()).collect::<Result<Vec<_>, MessageError>>()?;
    let mut voter_set = VoterSet::new(number, voters, expected)?;
    let rule = rest.try_get_u8()?;
    voter_set.two_node = rule == 4;
    voter_set.tie_breaker = get_tie_breaker(rule, rest)?;
    Ok(voter_set)
}

fn put_name(out: &mut BytesMut, name: Option<&DeviceName>) {
    let bytes = name.map_or(&[][..], DeviceName::as_bytes);
    out.put_u8(u8::try_from(bytes.len()).unwrap_or(0));
    out.put_slice(bytes);
}

fn get_name(rest: &mut &[u8]) -> Result<Option<DeviceName>, MessageError> {
    let len = rest.try_get_u8()?;
    let (name, behind) = rest.split_at_checked(len.into()).ok_or(MessageError::Truncated)?;
    *rest = behind;
    if len == 0 {
        return Ok(None);
    }
    let name = DeviceName::new(name);
    name.map(Some).ok_or(MessageError::Value { field: "device name", value: len.into() })
}

fn get_node(rest: &mut &[u8]) -> Result<NodeId, MessageError> {
    let value = rest.try_get_u32()?;
    NodeId::new(value).ok_or(MessageError::Value { field: "node", value })
}

fn get_lease_holder(rest: &mut &[u8]) -> Result<(Member, Duration), MessageError> {
    let member = Member { node: get_node(rest)?, boot: BootId(rest.try_get_u64()?) };
    Ok((member, Duration::from_millis(rest.try_get_u32()?.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter_set(number: u64) -> VoterSet {
        let voters = (1..=3).map(|node| Voter { node, votes: node }).collect();
        let mut voter_set = VoterSet::new(number, voters, 7).expect("a voter set");
        match number {
            5 => voter_set.tie_breaker = Some(TieBreaker::List([3, 1].into())),
            6 => voter_set.tie_breaker = Some(TieBreaker::Lowest),
            8 => voter_set.tie_breaker = Some(TieBreaker::Highest),
            _ => voter_set.two_node = true,
        }
        voter_set
    }

    fn part() -> SyncPart {
        SyncPart {
            vote_report: VoteReport {
                node: 2,
                votes: 3,
                voter_set: Arc::new(voter_set(5)),
                pending: vec![Arc::new(voter_set(6))],
                quorate: true,
                is_waiting: false,
                history_lost: true,
                leaving: false,
                device: get_device(bit::REGISTERED | bit::CASTS, 9),
                wait_for_all: true,
            },
            lease: Duration::from_millis(1_500),
            lease_holders: vec![(
                Member { node: NodeId::new(3).expect("not zero"), boot: BootId(77) },
                Duration::from_millis(1_250),
            )],
            view: Some(ring()),
            device: DeviceName::new(b"Qdevice"),
        }
    }

    fn ring() -> RingId {
        RingId { seq: RingSeq(12), rep: NodeId::new(1).expect("not zero"), nonce: 0x0a0b_0c0d }
    }

    fn all() -> Vec<VoteMessage> {
        let reconfigured = Change::Reconfigured { listed: voter_set(0), wait_for_all: true, device_votes: 4 };
        let changes = [
            Change::Device(get_device(bit::ALIVE | bit::POLLED, 1)),
            reconfigured,
            Change::Elect(voter_set(8)),
            Change::Expected(3),
            Change::Votes { node: 1, votes: 2 },
            Change::CancelWaitForAll,
            Change::Leaving,
            Change::Stored(8),
        ];
        let name = DeviceName::new(b"Qdevice").expect("a name");
        changes.map(VoteMessage::Change).into_iter().chain([VoteMessage::Register(name)]).collect()
    }

    #[test]
    fn what_is_encoded_is_decoded_to_the_same() {
        assert_eq!(SyncPart::decode(&part().encode()), Ok(part()));
        for message in all() {
            assert_eq!(VoteMessage::decode(&message.encode(&ring())), Ok((ring(), message)));
        }
    }

    #[test]
    fn bytes_are_where_the_tables_say() {
        let bytes = VoteMessage::Change(Change::Votes { node: 1, votes: 2 }).encode(&ring());
        let hand =
            [3, 5, 0, 0, 0, 0, 0, 0, 0, 12, 0, 0, 0, 1, 0x0a, 0x0b, 0x0c, 0x0d, 0, 0, 0, 1, 0, 0, 0, 2];
        assert_eq!(bytes[..], hand);
        let part = part().encode();
        assert_eq!(part[..15], [0, 0, 0, 2, 0, 0, 0, 3, 0x02, 0x65, 0, 0, 0, 9, 2]);
    }

    #[test]
    fn what_ends_too_early_is_refused_and_fields_of_a_later_version_are_ignored() {
        let whole = part().encode();
        for len in 0..whole.len() {
            assert_eq!(SyncPart::decode(&whole[..len]), Err(MessageError::Truncated), "{len}");
        }
        assert_eq!(SyncPart::decode(&[&whole[..], b"more"].concat()), Ok(part()));
        for message in all() {
            let whole = message.encode(&ring());
            for len in 0..whole.len() {
                assert_eq!(
                    VoteMessage::decode(&whole[..len]),
                    Err(MessageError::Truncated),
                    "{message:?} {len}"
                );
            }
            assert_eq!(VoteMessage::decode(&[&whole[..], b"more"].concat()), Ok((ring(), message)));
        }
    }

    #[test]
    fn numbers_that_stand_for_nothing_are_refused() {
        let mut bytes = VoteMessage::Change(Change::Leaving).encode(&ring()).to_vec();
        bytes[1] = 99;
        let error = MessageError::Value { field: "kind of change", value: 99 };
        assert_eq!(VoteMessage::decode(&bytes), Err(error));
        let mut bytes = part().encode().to_vec();
        bytes[3] = 0;
        assert_eq!(SyncPart::decode(&bytes), Err(MessageError::Value { field: "node", value: 0 }));
    }
}
