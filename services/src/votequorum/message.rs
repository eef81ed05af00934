//! Messages between nodes: each member's part of the sync, and changes of votes in the total order.
//!
//! Integers are big-endian. A vote report:
//!
//! | bytes  | field      | note                                                            |
//! |--------|------------|-----------------------------------------------------------------|
//! | 0..4   | node       |                                                                 |
//! | 4..12  | disk       | the id of its state directory                                   |
//! | 12..14 | flags      | see [`bit`]; with `ARBITERS`, their id (8) follows              |
//! | 14..   | wish       | `wait_for_all` (1), the floor of downscaling (4, 0: none), file |
//! | ..     | voter sets | a count (1), the decided one if flagged, then the pending ones  |
//!
//! A voter set is a length (2) and its text: see [`VoterSet`].
//!
//! A part of the sync consists of:
//!
//! - the vote report,
//! - the length of the sender's lease in milliseconds (4),
//! - the lease holders: a count (2), and for each the node (4), the incarnation (8) and its remaining lease time in
//!   milliseconds (4),
//! - the name of the sender's device: a count (1) and bytes.
//!
//! A change consists of the topic (1), the kind (1), the ring that it is for (seq 8, rep 4, nonce 4), and fields that
//! depend on the kind.
//!
//! A later version may append fields to all of them. What this version does not know is ignored. A kind that it does not
//! know is dropped, so a new kind of change needs a feature that all members support: `docs/internals/protocol.md`,
//! section 11.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::votequorum::DeviceName;
use protocol::{BootId, Member, NodeId, RingId, RingSeq, links::LinkId};
use votes::{
    Change, Device, DiskId, KnownSets, VoteReport, VoterSet, VotesError, Wish,
    lease::{LeaseHolder, MemberReport},
};

use crate::node::outbox::Topic;

/// Addresses by node and link.
pub(crate) type VoterAddresses = BTreeMap<(u32, u8), SocketAddr>;

/// What a member sends in the sync of a new configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct SyncPart {
    pub(crate) report: MemberReport,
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
    /// The sender knows that no lost node holds a lease any more.
    LeasesOver,
    /// A reload has given the sender's lease this length.
    LeaseLength(Duration),
    /// The addresses of voters that a member's file lacks: a count (2), and for each the node (4), the link (1), the IPv6 or
    /// IPv4-mapped address (16) and the port (2).
    Addresses(VoterAddresses),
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
    pub(super) const MAY_FOUND: u16 = 1 << 2;
    pub(super) const LEAVING: u16 = 1 << 3;
    pub(super) const OVERRIDDEN: u16 = 1 << 4;
    pub(super) const DECIDED: u16 = 1 << 5;
    pub(super) const REGISTERED: u16 = 1 << 6;
    pub(super) const ALIVE: u16 = 1 << 7;
    pub(super) const POLLED: u16 = 1 << 8;
    pub(super) const CASTS: u16 = 1 << 9;
    pub(super) const MASTER_WINS: u16 = 1 << 10;
    pub(super) const JOINING: u16 = 1 << 11;
    pub(super) const ARBITERS: u16 = 1 << 12;
}

/// The kinds of changes.
mod kind {
    pub(super) const DEVICE: u8 = 1;
    pub(super) const WISH: u8 = 2;
    pub(super) const SHRINK: u8 = 3;
    pub(super) const EXPECTED: u8 = 4;
    pub(super) const VOTES: u8 = 5;
    pub(super) const CANCEL_WAIT_FOR_ALL: u8 = 6;
    pub(super) const LEAVING: u8 = 7;
    pub(super) const REGISTER: u8 = 8;
    pub(super) const STORED: u8 = 9;
    pub(super) const FORCE: u8 = 10;
    pub(super) const LEASES_OVER: u8 = 11;
    pub(super) const LEASE_LENGTH: u8 = 12;
    pub(super) const ADDRESSES: u8 = 13;
}

impl SyncPart {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_vote_report(&mut out, &self.report.votes);
        out.put_u32(milliseconds(self.report.lease));
        let lease_holders = self
            .report
            .holders
            .get(..LEASE_HOLDERS_MAX)
            .unwrap_or(&self.report.holders);
        out.put_u16(count(lease_holders.len()));
        for LeaseHolder { member, remaining } in lease_holders {
            out.put_u32(member.node.get());
            out.put_u64(member.boot.0);
            out.put_u32(milliseconds(*remaining));
        }
        put_name(&mut out, self.device.as_ref());
        out.freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut rest = bytes;
        let vote_report = get_vote_report(&mut rest)?;
        let lease = Duration::from_millis(rest.try_get_u32()?.into());
        let count = rest.try_get_u16()?;
        let lease_holders = (0..count)
            .map(|_| get_lease_holder(&mut rest))
            .collect::<Result<_, _>>()?;
        let device = get_name(&mut rest)?;
        Ok(Self {
            report: MemberReport {
                votes: vote_report,
                lease,
                holders: lease_holders,
            },
            device,
        })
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
            Self::Change(Change::Device(device)) => put_flags(&mut out, 0, *device),
            Self::Change(Change::Wish(wish)) => put_wish(&mut out, wish),
            Self::Change(Change::Expected(expected)) => out.put_u32(*expected),
            Self::Change(Change::Votes { node, votes }) => {
                out.put_u32(*node);
                out.put_u32(*votes);
            }
            Self::Change(Change::Stored(voter_set)) => put_voter_set(&mut out, voter_set),
            Self::Change(
                Change::CancelWaitForAll | Change::Leaving | Change::Shrink | Change::Force,
            ) => {}
            Self::LeasesOver => {}
            Self::LeaseLength(length) => out.put_u32(milliseconds(*length)),
            Self::Register(name) => put_name(&mut out, Some(name)),
            Self::Addresses(addresses) => put_addresses(&mut out, addresses),
        }
        out.freeze()
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Change(Change::Device(_)) => kind::DEVICE,
            Self::Change(Change::Wish(_)) => kind::WISH,
            Self::Change(Change::Shrink) => kind::SHRINK,
            Self::Change(Change::Force) => kind::FORCE,
            Self::Change(Change::Expected(_)) => kind::EXPECTED,
            Self::Change(Change::Votes { .. }) => kind::VOTES,
            Self::Change(Change::CancelWaitForAll) => kind::CANCEL_WAIT_FOR_ALL,
            Self::Change(Change::Leaving) => kind::LEAVING,
            Self::Change(Change::Stored(_)) => kind::STORED,
            Self::LeasesOver => kind::LEASES_OVER,
            Self::LeaseLength(_) => kind::LEASE_LENGTH,
            Self::Register(_) => kind::REGISTER,
            Self::Addresses(_) => kind::ADDRESSES,
        }
    }

    /// Decodes a message of this service's topic.
    pub(crate) fn decode(message: &[u8]) -> Result<(RingId, Self), MessageError> {
        let mut rest = message;
        rest.try_get_u8()?; // The topic, which the caller has checked.
        let kind = rest.try_get_u8()?;
        let (seq, rep, nonce) = (
            RingSeq(rest.try_get_u64()?),
            get_node(&mut rest)?,
            rest.try_get_u32()?,
        );
        let message = match kind {
            kind::DEVICE => Self::Change(Change::Device(get_flags(&mut rest)?.1)),
            kind::WISH => Self::Change(Change::Wish(get_wish(&mut rest)?)),
            kind::SHRINK => Self::Change(Change::Shrink),
            kind::FORCE => Self::Change(Change::Force),
            kind::EXPECTED => Self::Change(Change::Expected(rest.try_get_u32()?)),
            kind::VOTES => Self::Change(Change::Votes {
                node: rest.try_get_u32()?,
                votes: rest.try_get_u32()?,
            }),
            kind::CANCEL_WAIT_FOR_ALL => Self::Change(Change::CancelWaitForAll),
            kind::LEAVING => Self::Change(Change::Leaving),
            kind::STORED => Self::Change(Change::Stored(get_voter_set(&mut rest)?)),
            kind::LEASES_OVER => Self::LeasesOver,
            kind::LEASE_LENGTH => {
                Self::LeaseLength(Duration::from_millis(rest.try_get_u32()?.into()))
            }
            kind::REGISTER => Self::Register(get_name(&mut rest)?.ok_or(MessageError::Value {
                field: "device name",
                value: 0,
            })?),
            kind::ADDRESSES => Self::Addresses(get_addresses(&mut rest)?),
            kind => {
                return Err(MessageError::Value {
                    field: "kind of change",
                    value: kind.into(),
                });
            }
        };
        Ok((RingId { seq, rep, nonce }, message))
    }
}

/// A count in two bytes. All counts here have much lower limits.
fn count(len: usize) -> u16 {
    u16::try_from(len).unwrap_or(u16::MAX)
}

fn put_vote_report(out: &mut BytesMut, vote_report: &VoteReport) {
    let KnownSets { decided, pending } = &vote_report.known;
    out.put_u32(vote_report.node);
    out.put_u64(vote_report.disk.0);
    let own = [
        (vote_report.quorate, bit::QUORATE),
        (vote_report.is_waiting, bit::WAITING),
        (vote_report.may_found, bit::MAY_FOUND),
        (vote_report.is_joining, bit::JOINING),
        (vote_report.leaving, bit::LEAVING),
        (vote_report.is_overridden, bit::OVERRIDDEN),
        (decided.is_some(), bit::DECIDED),
    ];
    put_flags(out, flags(&own), vote_report.device);
    put_wish(out, &vote_report.wish);
    out.put_u8(u8::try_from(pending.len()).unwrap_or(u8::MAX));
    decided
        .iter()
        .chain(pending)
        .for_each(|voter_set| put_voter_set(out, voter_set));
}

fn get_vote_report(rest: &mut &[u8]) -> Result<VoteReport, MessageError> {
    let (node, disk, (flags, device)) = (
        get_node(rest)?.get(),
        DiskId(rest.try_get_u64()?),
        get_flags(rest)?,
    );
    let is = |bit| flags & bit != 0;
    let (wish, count) = (get_wish(rest)?, rest.try_get_u8()?);
    if usize::from(count) > KnownSets::PENDING_MAX {
        return Err(MessageError::Value {
            field: "number of voter sets",
            value: count.into(),
        });
    }
    let decided = is(bit::DECIDED).then(|| get_voter_set(rest)).transpose()?;
    let pending = (0..count)
        .map(|_| get_voter_set(rest))
        .collect::<Result<_, _>>()?;
    Ok(VoteReport {
        node,
        disk,
        may_found: is(bit::MAY_FOUND),
        is_joining: is(bit::JOINING),
        known: KnownSets { decided, pending },
        wish,
        is_overridden: is(bit::OVERRIDDEN),
        quorate: is(bit::QUORATE),
        is_waiting: is(bit::WAITING),
        leaving: is(bit::LEAVING),
        device,
    })
}

fn put_wish(out: &mut BytesMut, wish: &Wish) {
    out.put_u8(wish.wait_for_all.into());
    out.put_u32(wish.downscale_floor.map_or(0, |floor| floor.max(1)));
    put_voter_set(out, &wish.file);
}

fn get_wish(rest: &mut &[u8]) -> Result<Wish, MessageError> {
    let (wait_for_all, floor) = (rest.try_get_u8()? != 0, rest.try_get_u32()?);
    let file = get_voter_set(rest)?;
    if file.version != votes::Version::default() {
        return Err(VotesError::Malformed.into());
    }
    Ok(Wish {
        wait_for_all,
        downscale_floor: Some(floor).filter(|floor| *floor > 0),
        file,
    })
}

fn flags(flags: &[(bool, u16)]) -> u16 {
    flags
        .iter()
        .filter(|(on, _)| *on)
        .fold(0, |sum, (_, bit)| sum | bit)
}

/// Writes the flags of a device together with `others`.
fn put_flags(out: &mut BytesMut, others: u16, device: Device) {
    let own = flags(&[
        (device.registered, bit::REGISTERED),
        (device.alive, bit::ALIVE),
        (device.polled, bit::POLLED),
        (device.casts, bit::CASTS),
        (device.master_wins, bit::MASTER_WINS),
        (device.arbiters != 0, bit::ARBITERS),
    ]);
    out.put_u16(own | others);
    if device.arbiters != 0 {
        out.put_u64(device.arbiters);
    }
}

fn get_flags(rest: &mut &[u8]) -> Result<(u16, Device), MessageError> {
    let flags = rest.try_get_u16()?;
    let is = |bit| flags & bit != 0;
    let device = Device {
        registered: is(bit::REGISTERED),
        alive: is(bit::ALIVE),
        polled: is(bit::POLLED),
        casts: is(bit::CASTS),
        master_wins: is(bit::MASTER_WINS),
        arbiters: if is(bit::ARBITERS) {
            rest.try_get_u64()?
        } else {
            0
        },
    };
    Ok((flags, device))
}

fn put_voter_set(out: &mut BytesMut, voter_set: &VoterSet) {
    const { assert!(VoterSet::TEXT_BYTES_MAX <= u16::MAX as usize) };
    let text = voter_set.to_string();
    out.put_u16(count(text.len()));
    out.put_slice(text.as_bytes());
}

fn get_voter_set(rest: &mut &[u8]) -> Result<Arc<VoterSet>, MessageError> {
    let len = rest.try_get_u16()?;
    let text = rest
        .split_off(..usize::from(len))
        .ok_or(MessageError::Truncated)?;
    Ok(Arc::new(
        std::str::from_utf8(text)
            .map_err(|_| VotesError::Malformed)?
            .parse()?,
    ))
}

fn put_name(out: &mut BytesMut, name: Option<&DeviceName>) {
    let bytes = name.map_or(&[][..], DeviceName::as_bytes);
    out.put_u8(u8::try_from(bytes.len()).unwrap_or(0));
    out.put_slice(bytes);
}

fn get_name(rest: &mut &[u8]) -> Result<Option<DeviceName>, MessageError> {
    let len = rest.try_get_u8()?;
    let (name, behind) = rest
        .split_at_checked(len.into())
        .ok_or(MessageError::Truncated)?;
    *rest = behind;
    if len == 0 {
        return Ok(None);
    }
    let name = DeviceName::new(name);
    name.map(Some).ok_or(MessageError::Value {
        field: "device name",
        value: len.into(),
    })
}

fn put_addresses(out: &mut BytesMut, addresses: &VoterAddresses) {
    out.put_u16(count(addresses.len()));
    for (&(node, link), address) in addresses {
        out.put_u32(node);
        out.put_u8(link);
        out.put_u128(match address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().into(),
            IpAddr::V6(ip) => ip.into(),
        });
        out.put_u16(address.port());
    }
}

fn get_addresses(rest: &mut &[u8]) -> Result<VoterAddresses, MessageError> {
    let entries = (0..rest.try_get_u16()?).map(|_| {
        let (node, link) = (get_node(rest)?.get(), rest.try_get_u8()?);
        LinkId::new(link).ok_or(MessageError::Value {
            field: "link",
            value: link.into(),
        })?;
        let ip = Ipv6Addr::from(rest.try_get_u128()?).to_canonical();
        Ok(((node, link), SocketAddr::new(ip, rest.try_get_u16()?)))
    });
    entries.collect()
}

fn get_node(rest: &mut &[u8]) -> Result<NodeId, MessageError> {
    let value = rest.try_get_u32()?;
    NodeId::new(value).ok_or(MessageError::Value {
        field: "node",
        value,
    })
}

fn get_lease_holder(rest: &mut &[u8]) -> Result<LeaseHolder, MessageError> {
    let member = Member {
        node: get_node(rest)?,
        boot: BootId(rest.try_get_u64()?),
    };
    Ok(LeaseHolder {
        member,
        remaining: Duration::from_millis(rest.try_get_u32()?.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::{super::inquiry, *};

    fn device(flags: u16) -> Device {
        get_flags(&mut &[&flags.to_be_bytes()[..], &[7; 8]].concat()[..])
            .unwrap()
            .1
    }

    fn voter_set(number: u64) -> Arc<VoterSet> {
        Arc::new(
            format!("version=0.{number} expected=7 tie_breaker=3,1 1:1:ab 2:2 3:3")
                .parse()
                .expect("a voter set"),
        )
    }

    fn wish() -> Wish {
        Wish {
            file: voter_set(0),
            wait_for_all: true,
            downscale_floor: Some(4),
        }
    }

    fn part() -> SyncPart {
        SyncPart {
            report: MemberReport {
                votes: VoteReport {
                    node: 2,
                    disk: DiskId(3),
                    may_found: true,
                    is_joining: false,
                    known: KnownSets {
                        decided: Some(voter_set(5)),
                        pending: vec![voter_set(6)],
                    },
                    wish: wish(),
                    is_overridden: false,
                    quorate: true,
                    is_waiting: false,
                    leaving: false,
                    device: device(bit::REGISTERED | bit::CASTS),
                },
                lease: Duration::from_millis(1_500),
                holders: vec![LeaseHolder {
                    member: Member {
                        node: NodeId::new(3).expect("not zero"),
                        boot: BootId(77),
                    },
                    remaining: Duration::from_millis(1_250),
                }],
            },
            device: DeviceName::new(b"Qdevice"),
        }
    }

    fn ring() -> RingId {
        RingId {
            seq: RingSeq(12),
            rep: NodeId::new(1).expect("not zero"),
            nonce: 0x0a0b_0c0d,
        }
    }

    fn all() -> Vec<VoteMessage> {
        let changes = [
            Change::Device(device(bit::ALIVE | bit::POLLED)),
            Change::Wish(wish()),
            Change::Shrink,
            Change::Force,
            Change::Expected(3),
            Change::Votes { node: 1, votes: 2 },
            Change::CancelWaitForAll,
            Change::Leaving,
            Change::Stored(voter_set(8)),
        ];
        let name = DeviceName::new(b"Qdevice").expect("a name");
        let addresses = [((4, 0), "192.0.2.4:5405"), ((4, 7), "[2001:db8::4]:5406")];
        changes
            .map(VoteMessage::Change)
            .into_iter()
            .chain([
                VoteMessage::Register(name),
                VoteMessage::LeasesOver,
                VoteMessage::LeaseLength(Duration::from_secs(7)),
                VoteMessage::Addresses(
                    addresses
                        .map(|(key, text)| (key, text.parse().expect("an address")))
                        .into(),
                ),
            ])
            .collect()
    }

    #[test]
    fn what_is_encoded_is_decoded_to_the_same() {
        assert_eq!(SyncPart::decode(&part().encode()), Ok(part()));
        for message in all() {
            assert_eq!(
                VoteMessage::decode(&message.encode(&ring())),
                Ok((ring(), message))
            );
        }
    }

    #[test]
    fn bytes_are_where_the_tables_say() {
        let bytes = VoteMessage::Change(Change::Votes { node: 1, votes: 2 }).encode(&ring());
        let hand = [
            3, 5, 0, 0, 0, 0, 0, 0, 0, 12, 0, 0, 0, 1, 0x0a, 0x0b, 0x0c, 0x0d, 0, 0, 0, 1, 0, 0, 0,
            2,
        ];
        assert_eq!(bytes[..], hand);
        let part = part().encode();
        assert_eq!(
            part[..19],
            [
                0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0x02, 0x65, 1, 0, 0, 0, 4
            ]
        );
        assert!(part[21..].starts_with(
            b"version=0.0 expected=7 tie_breaker=3,1 1:1:00000000000000ab 2:2 3:3\x01"
        ));
    }

    #[test]
    fn what_ends_too_early_is_refused_and_fields_of_a_later_version_are_ignored() {
        let whole = part().encode();
        for len in 0..whole.len() {
            assert_eq!(
                SyncPart::decode(&whole[..len]),
                Err(MessageError::Truncated),
                "{len}"
            );
        }
        assert_eq!(
            SyncPart::decode(&[&whole[..], b"more"].concat()),
            Ok(part())
        );
        for message in all() {
            let whole = message.encode(&ring());
            for len in 0..whole.len() {
                assert_eq!(
                    VoteMessage::decode(&whole[..len]),
                    Err(MessageError::Truncated),
                    "{message:?} {len}"
                );
            }
            assert_eq!(
                VoteMessage::decode(&[&whole[..], b"more"].concat()),
                Ok((ring(), message))
            );
        }
    }

    #[test]
    fn numbers_that_stand_for_nothing_are_refused() {
        let mut bytes = VoteMessage::Change(Change::Leaving)
            .encode(&ring())
            .to_vec();
        bytes[1] = 99;
        let error = MessageError::Value {
            field: "kind of change",
            value: 99,
        };
        assert_eq!(VoteMessage::decode(&bytes), Err(error));
        let mut bytes = part().encode().to_vec();
        bytes[3] = 0;
        assert_eq!(
            SyncPart::decode(&bytes),
            Err(MessageError::Value {
                field: "node",
                value: 0
            })
        );
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        samples::check_bytes(
            "wire/votes",
            &[1],
            all().iter().map(|message| message.encode(&ring())),
            |bytes| {
                VoteMessage::decode(bytes)
                    .ok()
                    .map(|(ring, message)| message.encode(&ring).into())
            },
        );
        let with_flag = |flag: u16| {
            let mut part = part();
            let (report, is) = (&mut part.report.votes, |bit| flag == bit);
            (report.node, report.device) = (flag.ilog2() + 1, device(flag));
            (report.quorate, report.is_waiting) = (is(bit::QUORATE), is(bit::WAITING));
            (report.may_found, report.leaving) = (is(bit::MAY_FOUND), is(bit::LEAVING));
            (report.is_overridden, report.is_joining) = (is(bit::OVERRIDDEN), is(bit::JOINING));
            part.encode()
        };
        samples::check_bytes(
            "wire/votes-sync",
            &[],
            (0..13).map(|bit| with_flag(1 << bit)),
            |bytes| Some(SyncPart::decode(bytes).ok()?.encode().into()),
        );
        let question = inquiry::question(&ring());
        samples::check_bytes(
            "wire/lease-inquiry",
            &[],
            [inquiry::answer(&question, &[1, 2]), question],
            |bytes| {
                inquiry::decode(bytes)
                    .map(|(question, members)| inquiry::answer(question, &members).into())
            },
        );
    }
}
