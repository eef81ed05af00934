//! The byte layouts of votequorum messages.

use zerocopy::native_endian::{U32, U64};

use super::{DeviceName, Event, Info, InfoFlags, Node, NodeState, Reply, Request};
use crate::message::{
    CsError, Encode, MessageError, Sink,
    fields::{
        Chars, Field, ListLength, NodeCount, ResponseBody, RingField, number_field, struct_field,
    },
    layout::{Padded, RequestHeader, ResponseHeader, layouts, put_status},
    reader::MessageReader,
    table::messages,
    variant,
};

messages! {
    Request with RequestHeader:
    GetInfo { nodeid } as GetInfoRequest = 0;
    SetExpected { expected_votes } as SetExpectedRequest = 1;
    SetVotes { nodeid, votes } as SetVotesRequest = 2;
    TrackStart { context, flags } as TrackStartRequest = 3;
    TrackStop {} as () = 4;
    QdeviceRegister { name } as DeviceRequest = 5;
    QdeviceUnregister { name } as DeviceRequest = 6;
    QdeviceUpdate { old, new } as UpdateRequest = 7;
    QdevicePoll { name, cast_vote, ring } as PollRequest = 8;
    QdeviceMasterWins { name, allow } as MasterWinsRequest = 9;
}

messages! {
    Event with ResponseHeader:
    Quorum { quorate, context, nodes } as QuorumEvent = 3;
    ExpectedVotes { context, expected_votes } as ExpectedVotesEvent = 4;
    NodeList { context, ring, members } as NodeListEvent = 5;
}

layouts! {
    /// `req_lib_votequorum_getinfo`
    struct GetInfoRequest: 24 with RequestHeader {
        nodeid: Padded<U32>,
    }

    /// `req_lib_votequorum_setexpected`
    struct SetExpectedRequest: 24 with RequestHeader {
        expected_votes: Padded<U32>,
    }

    /// `req_lib_votequorum_setvotes`
    struct SetVotesRequest: 24 with RequestHeader {
        votes: U32,
        nodeid: U32,
    }

    /// `req_lib_votequorum_trackstart`
    struct TrackStartRequest: 32 with RequestHeader {
        context: U64,
        flags: Padded<U32>,
    }

    /// `req_lib_votequorum_qdevice_register` and `_unregister`
    struct DeviceRequest: 272 with RequestHeader {
        name: Padded<DeviceNameField, 1>,
    }

    /// `req_lib_votequorum_qdevice_update`
    struct UpdateRequest: 528 with RequestHeader {
        old: DeviceNameField,
        new: Padded<DeviceNameField, 2>,
    }

    /// `req_lib_votequorum_qdevice_poll`
    struct PollRequest: 296 with RequestHeader {
        name: Padded<DeviceNameField, 1>,
        cast_vote: Padded<U32>,
        ring: RingField,
    }

    /// `req_lib_votequorum_qdevice_master_wins`
    struct MasterWinsRequest: 280 with RequestHeader {
        name: Padded<DeviceNameField, 1>,
        allow: Padded<U32>,
    }

    /// `res_lib_votequorum_getinfo`
    struct InfoReply: 320 with ResponseHeader {
        nodeid: U32,
        state: U32,
        votes: U32,
        expected_votes: U32,
        highest_expected: U32,
        total_votes: U32,
        quorum: U32,
        flags: U32,
        qdevice_votes: U32,
        qdevice_name: Padded<DeviceNameField, 5>,
    }

    /// `res_lib_votequorum_quorum_notification`
    struct QuorumEvent: 48 with ResponseHeader {
        quorate: Padded<U32>,
        context: U64,
        nodes: Padded<ListLength<U32, NodeField>>,
    }

    /// `res_lib_votequorum_expectedvotes_notification`
    struct ExpectedVotesEvent: 40 with ResponseHeader {
        context: U64,
        expected_votes: Padded<U32>,
    }

    /// `res_lib_votequorum_nodelist_notification`
    struct NodeListEvent: 56 with ResponseHeader {
        context: U64,
        ring: RingField,
        members: Padded<NodeCount>,
    }

    /// `votequorum_node`
    struct NodeField: 8 {
        nodeid: U32,
        state: U32,
    }
}

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Status(error) => put_status(0, *error, sink),
            Self::GetInfo(info) => InfoReply::put_result(1, info, sink),
        }
    }
}

/// Decodes the reply to `request`, whose header has this error code.
pub(crate) fn decode_reply(
    request: &Request,
    error: CsError,
    reader: &mut MessageReader,
) -> Result<Reply, MessageError> {
    Ok(match request {
        Request::GetInfo { .. } => Reply::GetInfo(InfoReply::take_result(reader)?),
        _ => Reply::Status(error),
    })
}

number_field!(InfoFlags as U32, |flags| flags.0, InfoFlags);
number_field!(NodeState as U32, |state| state as u32, variant, else "node state");
struct_field!(Node { nodeid, state } as NodeField);
struct_field!(Info {
    nodeid,
    state,
    votes,
    expected_votes,
    highest_expected,
    total_votes,
    quorum,
    flags,
    qdevice_votes,
    qdevice_name
} as InfoReply);

type DeviceNameField = Chars<{ DeviceName::FIELD_BYTES }>;

impl Field<Option<DeviceName>> for DeviceNameField {
    fn store(&mut self, name: &Option<DeviceName>) {
        if let Some(name) = name {
            self.fill(name.as_bytes());
        }
    }

    fn load(&self, _: &mut MessageReader) -> Result<Option<DeviceName>, MessageError> {
        // A text without a terminating zero fills the field, and is too long for a name.
        Ok(DeviceName::new(self.text()))
    }
}
