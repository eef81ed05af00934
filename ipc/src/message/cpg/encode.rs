//! Encoding of cpg messages.

use super::{
    Address, Event, GroupName, LongEvent, MEMBERS_MAX, MEMBERSHIP_ADDRESSES_MAX, Reply, Request,
    ZeroCopy, id,
};
use crate::message::{
    CsError, Encode, RESPONSE_HEADER_BYTES, Sink, bare,
    layout::{Fixed, length},
};

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Join(_)
            | Self::Leave(_)
            | Self::IterationFinalize(_)
            | Self::Finalize(_)
            | Self::ZeroCopyBuffer(_)
            | Self::ZeroCopyExecute(_)
            | Self::PartialMulticast(_)
            | Self::GroupStatus(Err(_)) => RESPONSE_HEADER_BYTES,
            Self::GroupStatus(Ok(_)) => 96,
            Self::MembershipGet(_) => 32 + MEMBERSHIP_ADDRESSES_MAX * Address::BYTES,
            Self::LocalGet { .. } | Self::IterationInitialize(_) => 32,
            Self::IterationNext(_) => 168,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::Join(error) => bare(0, *error).put(sink),
            Self::Leave(error) => bare(1, *error).put(sink),
            Self::MembershipGet(addresses) => {
                let addresses = first(addresses, MEMBERSHIP_ADDRESSES_MAX);
                Fixed::<32>::response(3, bytes, CsError::Ok)
                    .u32(24, length(addresses.len()))
                    .put(sink);
                put_addresses(sink, addresses);
                // The library copies `count` entries out of an array that must have its full size.
                for _ in addresses.len()..MEMBERSHIP_ADDRESSES_MAX {
                    sink.put(&[0; Address::BYTES]);
                }
            }
            Self::LocalGet { nodeid } => {
                Fixed::<32>::response(7, bytes, CsError::Ok)
                    .u32(24, *nodeid)
                    .put(sink);
            }
            Self::IterationInitialize(result) => {
                let (error, handle) =
                    result.map_or_else(|error| (error, 0), |handle| (CsError::Ok, handle));
                Fixed::<32>::response(9, bytes, error)
                    .u64(24, handle)
                    .put(sink);
            }
            Self::IterationNext(Ok((group, address))) => {
                Fixed::<168>::response(10, bytes, CsError::Ok)
                    .group_name(24, group.as_bytes())
                    .u32(160, address.nodeid)
                    .u32(164, address.pid)
                    .put(sink)
            }
            Self::IterationNext(Err(error)) => Fixed::<168>::response(10, bytes, *error).put(sink),
            Self::IterationFinalize(error) => bare(11, *error).put(sink),
            Self::Finalize(error) => bare(12, *error).put(sink),
            Self::ZeroCopyBuffer(error) => bare(0, *error).put(sink),
            Self::ZeroCopyExecute(error) => bare(2, *error).put(sink),
            Self::PartialMulticast(error) => bare(18, *error).put(sink),
            Self::GroupStatus(Err(error)) => bare(id::GROUP_STATUS, *error).put(sink),
            Self::GroupStatus(Ok(status)) => {
                Fixed::<96>::response(id::GROUP_STATUS, bytes, CsError::Ok)
                    .u32(24, status.ring.nodeid)
                    .u64(32, status.ring.seq)
                    .u64(40, status.position)
                    .u64(48, status.quorate_since.unwrap_or_default())
                    .u64(56, status.stable_ms)
                    .u64(64, status.quiet_ms)
                    .u64(72, status.voter_set)
                    .u32(80, status.votes)
                    .u32(84, status.blocking_votes)
                    .bytes(
                        88,
                        &[
                            status.quorate_since.is_some().into(),
                            status.is_complete.into(),
                            status.may_be_behind.into(),
                        ],
                    )
                    .put(sink)
            }
        }
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Deliver { message, .. } => 184 + message.len(),
            Self::PartialDeliver { fragment, .. } => 200 + fragment.len(),
            Self::ConfigurationChange {
                members,
                joined,
                left,
                ..
            } => {
                let entries = [members, joined, left].map(|list| first(list, MEMBERS_MAX).len());
                184 + entries.iter().sum::<usize>() * Address::BYTES
            }
            Self::TotemConfigurationChange { members, .. } => {
                48 + first(members, MEMBERS_MAX).len() * 4
            }
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        encode_before(self, 0, sink);
    }
}

impl Encode for LongEvent {
    fn encoded_bytes(&self) -> usize {
        self.event.encoded_bytes() + self.rest.iter().map(|piece| piece.len()).sum::<usize>()
    }

    fn encode(&self, sink: &mut impl Sink) {
        encode_before(
            &self.event,
            self.encoded_bytes() - self.event.encoded_bytes(),
            sink,
        );
        self.rest.iter().for_each(|piece| sink.put(piece));
    }
}

/// Writes the event. `more` bytes of its payload will follow.
fn encode_before(event: &Event, more: usize, sink: &mut impl Sink) {
    let bytes = event.encoded_bytes() + more;
    match event {
        Event::Deliver {
            group,
            nodeid,
            pid,
            message,
        } => {
            Fixed::<184>::response(id::EVENT_DELIVER, bytes, CsError::Ok)
                .group_name(24, group.as_bytes())
                .u32(160, length(message.len() + more))
                .u32(168, *nodeid)
                .u32(176, *pid)
                .put(sink);
            sink.put(message);
        }
        Event::PartialDeliver {
            group,
            nodeid,
            pid,
            message_bytes,
            kind,
            fragment,
        } => {
            Fixed::<200>::response(id::EVENT_PARTIAL_DELIVER, bytes, CsError::Ok)
                .group_name(24, group.as_bytes())
                .u32(160, *message_bytes)
                .u32(168, length(fragment.len() + more))
                .u32(176, *nodeid)
                .u32(184, *pid)
                .u32(192, *kind as u32)
                .put(sink);
            sink.put(fragment);
        }
        Event::ConfigurationChange {
            group,
            members,
            joined,
            left,
        } => {
            let [members, joined, left] =
                [members, joined, left].map(|list| first(list, MEMBERS_MAX));
            Fixed::<184>::response(id::EVENT_CONFIGURATION_CHANGE, bytes, CsError::Ok)
                .group_name(24, group.as_bytes())
                .u32(160, length(members.len()))
                .u32(168, length(joined.len()))
                .u32(176, length(left.len()))
                .put(sink);
            // The order of the lists differs from that of the counts.
            put_addresses(sink, members);
            put_addresses(sink, left);
            put_addresses(sink, joined);
        }
        Event::TotemConfigurationChange { ring, members } => {
            let members = first(members, MEMBERS_MAX);
            Fixed::<44>::response(id::EVENT_TOTEM_CONFIGURATION_CHANGE, bytes, CsError::Ok)
                .u32(24, ring.nodeid)
                .u64(32, ring.seq)
                .u32(40, length(members.len()))
                .put(sink);
            for member in members {
                sink.put(&member.to_ne_bytes());
            }
            // The list starts in the padding of corosync's structure. corosync sends the padding as well, so
            // there are 4 more bytes.
            sink.put(&[0; 4]);
        }
    }
}

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Join { .. } => 168,
            Self::Leave { .. } | Self::IterationInitialize { .. } => 160,
            Self::Multicast { message, .. } | Self::ZeroCopyExecute { message, .. } => {
                Self::multicast_bytes(message)
            }
            Self::MembershipGet { .. } | Self::GroupStatus { .. } => 152,
            Self::LocalGet | Self::Finalize => 16,
            Self::IterationNext { .. } | Self::IterationFinalize { .. } => 24,
            Self::PartialMulticast { fragment, .. } => 56 + fragment.len(),
        }
    }

    /// A [`Request::ZeroCopyExecute`] contains its payload and is encoded as a plain multicast.
    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::Join { group, pid, flags } => {
                group_request::<168>(id::JOIN, group.as_ref())
                    .u32(152, *pid)
                    .u32(160, *flags)
                    .put(sink);
            }
            Self::Leave { group, pid } => {
                group_request::<160>(id::LEAVE, group.as_ref())
                    .u32(152, *pid)
                    .put(sink);
            }
            Self::Multicast { guarantee, message }
            | Self::ZeroCopyExecute { guarantee, message } => {
                Self::put_multicast(*guarantee, message, sink);
            }
            Self::MembershipGet { group } => {
                group_request::<152>(id::MEMBERSHIP_GET, group.as_ref()).put(sink);
            }
            Self::GroupStatus { group } => {
                group_request::<152>(id::GROUP_STATUS, group.as_ref()).put(sink)
            }
            Self::LocalGet => Fixed::<16>::request(id::LOCAL_GET, bytes).put(sink),
            Self::IterationInitialize { group, kind } => {
                group_request::<160>(id::ITERATION_INITIALIZE, group.as_ref())
                    .u32(152, kind.map_or(0, |kind| kind as u32))
                    .put(sink);
            }
            Self::IterationNext { handle } => {
                Fixed::<24>::request(id::ITERATION_NEXT, bytes)
                    .u64(16, *handle)
                    .put(sink);
            }
            Self::IterationFinalize { handle } => {
                Fixed::<24>::request(id::ITERATION_FINALIZE, bytes)
                    .u64(16, *handle)
                    .put(sink);
            }
            Self::Finalize => Fixed::<16>::request(id::FINALIZE, bytes).put(sink),
            Self::PartialMulticast {
                guarantee,
                message_bytes,
                kind,
                fragment,
            } => {
                Fixed::<56>::request(id::PARTIAL_MULTICAST, bytes)
                    .u32(24, *guarantee)
                    .u32(32, *message_bytes)
                    .u32(40, length(fragment.len()))
                    .u32(48, kind.map_or(0, |kind| kind as u32))
                    .put(sink);
                sink.put(fragment);
            }
        }
    }
}

impl Encode for ZeroCopy {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Allocate { .. } => 152,
            Self::Free { .. } => 32,
            Self::Execute { .. } => 24,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::Allocate { map_bytes, path } => {
                Fixed::<152>::request(id::ZERO_COPY_ALLOCATE, bytes)
                    .u64(16, *map_bytes)
                    .bytes(24, first(path, 127))
                    .put(sink)
            }
            Self::Free { token } => {
                Fixed::<32>::request(id::ZERO_COPY_FREE, bytes)
                    .u64(24, *token)
                    .put(sink);
            }
            Self::Execute { token } => {
                Fixed::<24>::request(id::ZERO_COPY_EXECUTE, bytes)
                    .u64(16, *token)
                    .put(sink);
            }
        }
    }
}

/// The fixed part of a request with a group's name after the header. If there is no name, the length field gets a
/// value that is invalid for a name.
fn group_request<const N: usize>(id: i32, group: Option<&GroupName>) -> Fixed<N> {
    let fixed = Fixed::request(id, N);
    match group {
        Some(group) => fixed.group_name(16, group.as_bytes()),
        None => fixed.u32(16, u32::MAX),
    }
}

fn put_addresses(sink: &mut impl Sink, addresses: &[Address]) {
    for address in addresses {
        Fixed::<{ Address::BYTES }>::new()
            .u32(0, address.nodeid)
            .u32(8, address.pid)
            .u32(16, address.reason as u32)
            .put(sink);
    }
}

/// At most the first `max` entries, because the libraries' arrays have that size.
fn first<T>(list: &[T], max: usize) -> &[T] {
    list.get(..max).unwrap_or(list)
}
