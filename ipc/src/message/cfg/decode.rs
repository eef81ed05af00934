//! Decoding of cfg messages.

use std::net::IpAddr;

use bytes::Bytes;

use super::{
    ADDRESS_BYTES, Event, INTERFACES_MAX, Interface, LinkStatus, NodeStatus, REASON_BYTES_MAX,
    Reply, Request, beginning, family, id, kill_node, ring_status,
};
use crate::message::{CsError, Incoming, MessageError, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::RING_STATUS_GET => Request::RingStatusGet,
        id::RING_REENABLE => Request::RingReenable,
        id::KILL_NODE => {
            let fields = fields.need(kill_node::BYTES)?;
            Request::KillNode {
                nodeid: fields.u32(kill_node::NODEID),
                reason: reason_in(fields)?,
            }
        }
        id::TRY_SHUTDOWN => Request::TryShutdown {
            flags: fields.need(24)?.u32(16),
        },
        // Only 1 means consent: a client that sends an invalid answer does not stop a node.
        id::REPLY_TO_SHUTDOWN => Request::ReplyToShutdown {
            agrees: fields.need(24)?.u32(16) == 1,
        },
        id::GET_NODE_ADDRS => Request::GetNodeAddrs {
            nodeid: fields.need(24)?.u32(16),
        },
        id::LOCAL_GET => Request::LocalGet,
        id::RELOAD_CONFIG => Request::ReloadConfig,
        id::REOPEN_LOG_FILES => Request::ReopenLogFiles,
        id::NODE_STATUS_GET => {
            let fields = fields.need(32)?;
            Request::NodeStatusGet {
                nodeid: fields.u32(16),
                version: fields.u32(24),
            }
        }
        id::TRACK_START => Request::TrackStart {
            flags: fields.need(24)?.u8(16),
        },
        id::TRACK_STOP => Request::TrackStop,
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Cfg(request)))
}

/// Decodes the reply to `request`. The caller has checked the size.
pub(in crate::message) fn decode_reply(
    request: &Request,
    message: &Bytes,
) -> Result<Reply, MessageError> {
    let fields = Fields::new(message).need(24)?;
    let error = fields.error()?;
    if let Some(command) = request.command() {
        return Ok(Reply::Command(command, error));
    }
    Ok(match request {
        Request::RingStatusGet => {
            Reply::RingStatusGet(interfaces_in(fields.need(ring_status::BYTES)?))
        }
        Request::GetNodeAddrs { .. } => Reply::GetNodeAddrs(match error {
            CsError::Ok => Ok(addresses_in(fields.need(32)?)?),
            error => Err(error),
        }),
        Request::NodeStatusGet { .. } => Reply::NodeStatusGet(match error {
            CsError::Ok => Ok(node_status_in(fields.need(NodeStatus::BYTES)?)?),
            error => Err(error),
        }),
        _ => Reply::LocalGet {
            nodeid: fields.need(32)?.u32(24),
        },
    })
}

/// Decodes an event. The caller has checked the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    match fields.id {
        id::EVENT_SHUTDOWN_TEST => Ok(Event::ShutdownTest {
            flags: fields.need(32)?.u32(24),
        }),
        id => Err(MessageError::UnknownId { id }),
    }
}

fn reason_in(fields: Fields<'_>) -> Result<String, MessageError> {
    let [low, high] = [
        fields.u8(kill_node::REASON_LENGTH),
        fields.u8(kill_node::REASON_LENGTH + 1),
    ];
    let bytes = u16::from_ne_bytes([low, high]);
    if usize::from(bytes) > kill_node::REASON_BYTES {
        let value = bytes.into();
        return Err(MessageError::Value {
            id: fields.id,
            field: "length of a reason",
            value,
        });
    }
    Ok(cut(
        fields.text(kill_node::REASON, bytes.into()),
        REASON_BYTES_MAX,
    ))
}

fn interfaces_in(fields: Fields<'_>) -> Vec<Interface> {
    use ring_status::{NAME_BYTES, NAMES, STATUS_BYTES, STATUSES};
    let count = fields.u32(24).min(INTERFACES_MAX as u32) as usize;
    (0..count)
        .map(|index| Interface {
            name: fields.text(NAMES + index * NAME_BYTES, NAME_BYTES),
            status: fields.text(STATUSES + index * STATUS_BYTES, STATUS_BYTES),
        })
        .collect()
}

fn addresses_in(fields: Fields<'_>) -> Result<Vec<IpAddr>, MessageError> {
    let (family, count) = (fields.u32(24), fields.u32(28));
    let bytes = usize::try_from(count)
        .unwrap_or(usize::MAX)
        .saturating_mul(ADDRESS_BYTES);
    let end = bytes.saturating_add(32);
    fields.need(end)?;
    (32..end)
        .step_by(ADDRESS_BYTES)
        .map(|offset| address_in(fields, family, offset))
        .collect()
}

fn address_in(fields: Fields<'_>, family: u32, offset: usize) -> Result<IpAddr, MessageError> {
    let bytes: [u8; ADDRESS_BYTES] = fields
        .bytes(offset, ADDRESS_BYTES)
        .first_chunk()
        .copied()
        .unwrap_or_default();
    let [a, b, c, d, ..] = bytes;
    match family {
        family::IPV4 => Ok([a, b, c, d].into()),
        family::IPV6 => Ok(bytes.into()),
        value => Err(MessageError::Value {
            id: fields.id,
            field: "address family",
            value,
        }),
    }
}

fn node_status_in(fields: Fields<'_>) -> Result<NodeStatus, MessageError> {
    let link = |index| link_status_in(fields, 40 + index * LinkStatus::BYTES);
    let mut links = (0..NodeStatus::LINKS_MAX)
        .map(link)
        .collect::<Result<Vec<_>, _>>()?;
    let used = links
        .iter()
        .rposition(Option::is_some)
        .map_or(0, |last| last + 1);
    links.truncate(used);
    Ok(NodeStatus {
        nodeid: fields.u32(28),
        reachable: fields.flag(32),
        links,
    })
}

fn link_status_in(fields: Fields<'_>, offset: usize) -> Result<Option<LinkStatus>, MessageError> {
    if !fields.flag(offset) {
        return Ok(None);
    }
    let address = |offset| {
        let invalid = |_| MessageError::Value {
            id: fields.id,
            field: "address",
            value: fields.u32(offset),
        };
        fields.text(offset, 256).parse().map_err(invalid)
    };
    Ok(Some(LinkStatus {
        connected: fields.flag(offset + 1),
        mtu: fields.u32(offset + 4),
        source: address(offset + 8)?,
        destination: address(offset + 264)?,
    }))
}

/// Truncates a string to this many bytes. Text that was not valid UTF-8 became longer when it was decoded.
fn cut(mut text: String, bytes_max: usize) -> String {
    text.truncate(beginning(&text, bytes_max).len());
    text
}
