//! The byte layouts of quorum messages.

use zerocopy::native_endian::{U32, U64};

use super::{Event, QuorumType, Reply, Request, TrackFlags};
use crate::message::{
    CsError, Encode, MessageError, Sink,
    fields::{
        Field, NodeCount, NumberReply, PaddedAfterTail, ResponseBody, RingField, number_field,
    },
    layout::{Padded, RequestHeader, ResponseHeader, layouts, put_status},
    reader::MessageReader,
    table::messages,
    variant,
};

messages! {
    Request with RequestHeader:
    GetQuorate {} as () = 0;
    TrackStart { flags } as TrackStartRequest = 1;
    TrackStop {} as () = 2;
    GetType {} as () = 3;
    ModelGetType { model } as ModelRequest = 4;
}

messages! {
    Event with ResponseHeader:
    Notification { quorate, ring_seq, members } as NotificationEvent = 3;
    QuorumNotification { quorate, ring, members } as QuorumEvent = 6;
    NodeListNotification { ring, members, joined, left } as NodeListEvent = 7;
}

layouts! {
    /// `req_lib_quorum_trackstart`
    struct TrackStartRequest: 24 with RequestHeader {
        flags: Padded<U32>,
    }

    /// `req_lib_quorum_model_gettype`
    struct ModelRequest: 24 with RequestHeader {
        model: Padded<U32>,
    }

    /// `res_lib_quorum_notification`
    struct NotificationEvent: 44 with ResponseHeader {
        quorate: Padded<U32>,
        ring_seq: U64,
        members: PaddedAfterTail<NodeCount>,
    }

    /// `res_lib_quorum_v1_quorum_notification`
    struct QuorumEvent: 52 with ResponseHeader {
        quorate: Padded<U32>,
        ring: RingField,
        members: PaddedAfterTail<NodeCount>,
    }

    /// `res_lib_quorum_v1_nodelist_notification`
    struct NodeListEvent: 60 with ResponseHeader {
        ring: RingField,
        members: Padded<NodeCount>,
        joined: Padded<NodeCount>,
        left: PaddedAfterTail<NodeCount>,
    }
}

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::GetQuorate { quorate } => NumberReply::put(0, quorate, sink),
            Self::TrackStart(error) => put_status(1, *error, sink),
            Self::TrackStop(error) => put_status(2, *error, sink),
            Self::GetType(kind) => NumberReply::put(4, kind, sink),
            Self::ModelGetType(kind) => NumberReply::put_result(5, kind, sink),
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
        Request::GetQuorate => Reply::GetQuorate {
            quorate: NumberReply::take(reader)?,
        },
        Request::TrackStart { .. } => Reply::TrackStart(error),
        Request::TrackStop => Reply::TrackStop(error),
        Request::GetType => Reply::GetType(NumberReply::take(reader)?),
        Request::ModelGetType { .. } => Reply::ModelGetType(NumberReply::take_result(reader)?),
    })
}

number_field!(TrackFlags as U32, |flags| flags.0, TrackFlags);
number_field!(QuorumType as U32, |kind| kind as u32, variant, else "quorum type");
