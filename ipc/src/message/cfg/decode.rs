//! Decoding of cfg messages.

use std::net::IpAddr;

use bytes::Bytes;

use super::{
    ADDRESS_BYTES, Event, INTERFACES_MAX, Interface, Invitation, InvitationSecret, LinkStatus, NodeStatus,
    REASON_BYTES_MAX, Reply, Request, beginning, family, id, invite, kill_node, ring_status,
};
use crate::message::{CsError, Incoming, MessageError, REQUEST_HEADER_BYTES, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::RING_STATUS_GET => Request::RingStatusGet,
        id::RING_REENABLE => Request::RingReenable,
        id::KILL_NODE => {
            let fields = fields.need(kill_node::BYTES)?;
            Request::KillNode { nodeid: fields.u32(kill_node::NODEID), reason: fields.reason()? }
        }
        id::TRY_SHUTDOWN => Request::TryShutdown { flags: fields.need(24)?.u32(16) },
        // Only 1 means consent: a client that sends an invalid answer does not stop a node.
        id::REPLY_TO_SHUTDOWN => Request::ReplyToShutdown { agrees: fields.need(24)?.u32(16) == 1 },
        id::GET_NODE_ADDRS => Request::GetNodeAddrs { nodeid: fields.need(24)?.u32(16) },
        id::LOCAL_GET => Request::LocalGet,
        id::RELOAD_CONFIG => Request::ReloadConfig,
        id::REOPEN_LOG_FILES => Request::ReopenLogFiles,
        id::NODE_STATUS_GET => {
            let fields = fields.need(32)?;
            Request::NodeStatusGet { nodeid: fields.u32(16), version: fields.u32(24) }
        }
        id::TRACK_START => Request::TrackStart { flags: fields.need(24)?.u8(16) },
        id::TRACK_STOP => Request::TrackStop,
        id::INSPECT => Request::Inspect,
        id::EXPECT_PAUSE => {
            let fields = fields.need(32)?;
            Request::ExpectPause { nodeid: fields.u32(16), seconds: fields.u32(24) }
        }
        id::RESTART_NODE => Request::RestartNode { nodeid: fields.need(24)?.u32(16) },
        id::ROTATE_KEY => Request::RotateKey { allows_absent: fields.need(24)?.u32(16) == 1 },
        id::REPLACE_CONFIG => Request::ReplaceConfig { text: message.slice(REQUEST_HEADER_BYTES..) },
        id::INVITE => Request::Invite(fields.need(invite::TEXT)?.invitation(message.len())),
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Cfg(request)))
}

impl Reply {
    /// Decodes the reply to `request`. The caller has checked the size.
    pub(in crate::message) fn decode(request: &Request, message: &Bytes) -> Result<Self, MessageError> {
        let fields = Fields::new(message).need(24)?;
        let error = fields.error()?;
        if let Some(command) = request.command() {
            return Ok(Self::Command(command, error));
        }
        Ok(match request {
            Request::RingStatusGet => Self::RingStatusGet(fields.need(ring_status::BYTES)?.interfaces()),
            Request::GetNodeAddrs { .. } => Self::GetNodeAddrs(match error {
                CsError::Ok => Ok(fields.need(32)?.addresses()?),
                error => Err(error),
            }),
            Request::NodeStatusGet { .. } => Self::NodeStatusGet(match error {
                CsError::Ok => Ok(fields.need(NodeStatus::BYTES)?.node_status()?),
                error => Err(error),
            }),
            _ => Self::LocalGet { nodeid: fields.need(32)?.u32(24) },
        })
    }
}

impl Event {
    /// Decodes an event. The caller has checked the size.
    pub(in crate::message) fn decode(message: &Bytes) -> Result<Self, MessageError> {
        let fields = Fields::new(message);
        match fields.id {
            id::EVENT_SHUTDOWN_TEST => Ok(Self::ShutdownTest { flags: fields.need(32)?.u32(24) }),
            id => Err(MessageError::UnknownId { id }),
        }
    }
}

impl Fields<'_> {
    fn reason(self) -> Result<String, MessageError> {
        let [low, high] = [self.u8(kill_node::REASON_LENGTH), self.u8(kill_node::REASON_LENGTH + 1)];
        let bytes = u16::from_ne_bytes([low, high]);
        if usize::from(bytes) > kill_node::REASON_BYTES {
            let value = bytes.into();
            return Err(MessageError::Value { id: self.id, field: "length of a reason", value });
        }
        Ok(cut(self.text(kill_node::REASON, bytes.into()), REASON_BYTES_MAX))
    }

    /// The invitation in a message of this length.
    fn invitation(self, bytes: usize) -> Invitation {
        let text = self.text(invite::TEXT, bytes.saturating_sub(invite::TEXT));
        let (name, addresses) = text.split_once('\n').unwrap_or((&text, ""));
        let secret = self.bytes(invite::SECRET, 16).first_chunk().copied().unwrap_or_default();
        Invitation {
            seconds: self.u32(invite::SECONDS),
            secret: InvitationSecret(secret),
            name: name.to_owned(),
            addresses: addresses.to_owned(),
        }
    }

    fn interfaces(self) -> Vec<Interface> {
        use ring_status::{NAME_BYTES, NAMES, STATUS_BYTES, STATUSES};
        let count = self.u32(24).min(INTERFACES_MAX as u32) as usize;
        (0..count)
            .map(|index| Interface {
                name: self.text(NAMES + index * NAME_BYTES, NAME_BYTES),
                status: self.text(STATUSES + index * STATUS_BYTES, STATUS_BYTES),
            })
            .collect()
    }

    fn addresses(self) -> Result<Vec<IpAddr>, MessageError> {
        let (family, count) = (self.u32(24), self.u32(28));
        let bytes = usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(ADDRESS_BYTES);
        let end = bytes.saturating_add(32);
        self.need(end)?;
        (32..end).step_by(ADDRESS_BYTES).map(|offset| self.address(family, offset)).collect()
    }

    fn address(self, family: u32, offset: usize) -> Result<IpAddr, MessageError> {
        let bytes: [u8; ADDRESS_BYTES] =
            self.bytes(offset, ADDRESS_BYTES).first_chunk().copied().unwrap_or_default();
        let [a, b, c, d, ..] = bytes;
        match family {
            family::IPV4 => Ok([a, b, c, d].into()),
            family::IPV6 => Ok(bytes.into()),
            value => Err(MessageError::Value { id: self.id, field: "address family", value }),
        }
    }

    fn node_status(self) -> Result<NodeStatus, MessageError> {
        let link = |index| self.link_status(40 + index * LinkStatus::BYTES);
        let mut links = (0..NodeStatus::LINKS_MAX).map(link).collect::<Result<Vec<_>, _>>()?;
        let used = links.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        links.truncate(used);
        Ok(NodeStatus { nodeid: self.u32(28), reachable: self.flag(32), links })
    }

    fn link_status(self, offset: usize) -> Result<Option<LinkStatus>, MessageError> {
        if !self.flag(offset) {
            return Ok(None);
        }
        let address = |offset| {
            let invalid = |_| MessageError::Value { id: self.id, field: "address", value: self.u32(offset) };
            self.text(offset, 256).parse().map_err(invalid)
        };
        Ok(Some(LinkStatus {
            connected: self.flag(offset + 1),
            mtu: self.u32(offset + 4),
            source: address(offset + 8)?,
            destination: address(offset + 264)?,
        }))
    }
}

/// Truncates a text to this many bytes. Text that was not valid UTF-8 became longer when it was decoded.
fn cut(mut text: String, bytes_max: usize) -> String {
    text.truncate(beginning(&text, bytes_max).len());
    text
}
