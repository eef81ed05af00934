//! The byte layouts of cfg messages.

use std::net::IpAddr;

use zerocopy::native_endian::{U16, U32};

use super::{
    Event, INTERFACES_MAX, Interface, LinkStatus, NodeStatus, REASON_BYTES_MAX, Reply, Request,
};
use crate::message::{
    CsError, Encode, MessageError, Sink,
    fields::{Chars, Field, NumberReply, ResponseBody, first},
    layout::{Padded, RequestHeader, ResponseHeader, layouts, put_error, put_status},
    reader::MessageReader,
    table::messages,
};

messages! {
    Request with RequestHeader:
    RingStatusGet {} as () = 0;
    RingReenable {} as () = 1;
    KillNode { nodeid, reason } as KillNodeRequest = 2;
    TryShutdown { flags } as ShutdownRequest = 3;
    ReplyToShutdown { agrees } as ConsentRequest = 4;
    GetNodeAddrs { nodeid } as AddressesRequest = 5;
    LocalGet {} as () = 6;
    ReloadConfig {} as () = 7;
    ReopenLogFiles {} as () = 8;
    NodeStatusGet { nodeid, version } as NodeStatusRequest = 9;
    TrackStart { flags } as TrackStartRequest = 10;
    TrackStop {} as () = 11;
}

messages! {
    Event with ResponseHeader:
    ShutdownTest { flags } as ShutdownEvent = 10;
}

layouts! {
    /// `req_lib_cfg_killnode`
    struct KillNodeRequest: 288 with RequestHeader {
        nodeid: Padded<U32>,
        reason: Padded<ReasonField, 6>,
    }

    /// `req_lib_cfg_tryshutdown`
    struct ShutdownRequest: 24 with RequestHeader {
        flags: Padded<U32>,
    }

    /// `req_lib_cfg_replytoshutdown`
    struct ConsentRequest: 24 with RequestHeader {
        agrees: Padded<ConsentField>,
    }

    /// `req_lib_cfg_get_node_addrs`
    struct AddressesRequest: 24 with RequestHeader {
        nodeid: Padded<U32>,
    }

    /// `req_lib_cfg_nodestatusget`
    struct NodeStatusRequest: 32 with RequestHeader {
        nodeid: Padded<U32>,
        version: Padded<U32>,
    }

    /// `req_lib_cfg_trackstart`
    struct TrackStartRequest: 24 with RequestHeader {
        flags: Padded<u8, 7>,
    }

    /// `res_lib_cfg_ringstatusget`
    struct RingStatusReply: 10_272 with ResponseHeader {
        count: Padded<U32>,
        names: [Chars<128>; INTERFACES_MAX],
        statuses: [Chars<512>; INTERFACES_MAX],
    }

    /// `res_lib_cfg_get_node_addrs`. Each address in the tail has 16 bytes, in both families.
    struct AddressesReply: 32 with ResponseHeader {
        family: U32,
        count: U32,
    }

    /// `res_lib_cfg_nodestatusget_v1`
    struct NodeStatusReply: 4200 with ResponseHeader {
        version: U32,
        nodeid: U32,
        reachable: u8,
        /// knet's routing and protocol version. This daemon does not use knet.
        _knet: [u8; 7],
        links: [LinkField; NodeStatus::LINKS_MAX],
    }

    /// `res_lib_cfg_testshutdown`
    struct ShutdownEvent: 32 with ResponseHeader {
        flags: Padded<U32>,
    }

    /// `corosync_knet_link_status_v1`
    struct LinkField: 520 {
        enabled: u8,
        connected: u8,
        _unused: [u8; 2],
        mtu: U32,
        source: Chars<256>,
        destination: Chars<256>,
    }

    /// `cs_name_t`
    struct ReasonField: 258 {
        /// Includes the terminating zero.
        length: U16,
        text: Chars<{ REASON_BYTES_MAX + 1 }>,
    }

    struct ConsentField: 4 {
        answer: U32,
    }
}

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::RingStatusGet(interfaces) => RingStatusReply::put(0, interfaces, sink),
            Self::GetNodeAddrs(addresses) => AddressesReply::put_result(11, addresses, sink),
            Self::LocalGet { nodeid } => NumberReply::put(12, nodeid, sink),
            Self::NodeStatusGet(Ok(status)) => NodeStatusReply::put(16, status, sink),
            // Without the version, the library would replace this error by its own.
            Self::NodeStatusGet(Err(error)) => {
                put_error(16, *error, NumberReply::of(&NodeStatus::VERSION), sink);
            }
            Self::Command(command, error) => put_status(command.reply_id(), *error, sink),
        }
    }
}

/// Decodes the reply to `request`, whose header has this error code.
pub(crate) fn decode_reply(
    request: &Request,
    error: CsError,
    reader: &mut MessageReader,
) -> Result<Reply, MessageError> {
    if let Some(command) = request.command() {
        return Ok(Reply::Command(command, error));
    }
    Ok(match request {
        Request::RingStatusGet => Reply::RingStatusGet(RingStatusReply::take(reader)?),
        Request::GetNodeAddrs { .. } => Reply::GetNodeAddrs(AddressesReply::take_result(reader)?),
        Request::NodeStatusGet { .. } => {
            Reply::NodeStatusGet(NodeStatusReply::take_result(reader)?)
        }
        _ => Reply::LocalGet {
            nodeid: NumberReply::take(reader)?,
        },
    })
}

impl Field<bool> for ConsentField {
    fn store(&mut self, agrees: &bool) {
        self.answer.store(agrees);
    }

    fn load(&self, _: &mut MessageReader) -> Result<bool, MessageError> {
        // Only 1 means consent: a client that sends an invalid answer does not stop a node.
        Ok(self.answer.get() == 1)
    }
}

impl Field<String> for ReasonField {
    fn store(&mut self, reason: &String) {
        let reason = beginning(reason, REASON_BYTES_MAX);
        self.length.set(reason.len() as u16 + 1);
        self.text.fill(reason.as_bytes());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<String, MessageError> {
        let length = usize::from(self.length);
        if length > size_of_val(&self.text) {
            return Err(reader.invalid("length of a reason", self.length.into()));
        }
        let reason = String::from_utf8_lossy(first(self.text.text(), length));
        // Invalid UTF-8 has become longer through its replacement characters.
        Ok(beginning(&reason, REASON_BYTES_MAX).to_owned())
    }
}

impl Field<Vec<Interface>> for RingStatusReply {
    fn store(&mut self, interfaces: &Vec<Interface>) {
        let interfaces = first(interfaces, INTERFACES_MAX);
        self.count.store(&interfaces.len());
        for (index, interface) in interfaces.iter().enumerate() {
            store_text(&mut self.names[index], &interface.name);
            store_text(&mut self.statuses[index], &interface.status);
        }
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Vec<Interface>, MessageError> {
        let count: usize = self.count.load(reader)?;
        let interface = |index: usize| Interface {
            name: String::from_utf8_lossy(self.names[index].text()).into_owned(),
            status: String::from_utf8_lossy(self.statuses[index].text()).into_owned(),
        };
        Ok((0..count.min(INTERFACES_MAX)).map(interface).collect())
    }
}

impl Field<Vec<IpAddr>> for AddressesReply {
    fn store(&mut self, addresses: &Vec<IpAddr>) {
        // A message has one family. The list ends before the first address of the other one.
        let family = addresses.first().map_or(0, family_of);
        let same = addresses.iter().take_while(|one| family_of(one) == family);
        self.family.set(family);
        self.count.store(&same.count());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Vec<IpAddr>, MessageError> {
        let entries = reader.take_array(self.count.get() as usize)?;
        let address = |bytes: &[u8; 16]| match self.family.get() {
            AF_INET => Ok(IpAddr::from([bytes[0], bytes[1], bytes[2], bytes[3]])),
            AF_INET6 => Ok(IpAddr::from(*bytes)),
            other => Err(reader.invalid("address family", other)),
        };
        entries.iter().map(address).collect()
    }

    fn put_tail(&self, addresses: &Vec<IpAddr>, sink: &mut impl Sink) {
        for address in first(addresses, self.count.get() as usize) {
            match address {
                IpAddr::V4(address) => {
                    sink.put(&address.octets());
                    sink.put(&[0; 12]);
                }
                IpAddr::V6(address) => sink.put(&address.octets()),
            }
        }
    }
}

impl Field<NodeStatus> for NodeStatusReply {
    fn store(&mut self, status: &NodeStatus) {
        self.version.set(NodeStatus::VERSION);
        self.nodeid.set(status.nodeid);
        self.reachable = status.reachable.into();
        for (field, link) in self.links.iter_mut().zip(&status.links) {
            field.store(link);
        }
    }

    fn load(&self, reader: &mut MessageReader) -> Result<NodeStatus, MessageError> {
        let links = self.links.iter().map(|link| link.load(reader));
        let mut links = links.collect::<Result<Vec<_>, _>>()?;
        while links.last() == Some(&None) {
            links.pop();
        }
        Ok(NodeStatus {
            nodeid: self.nodeid.get(),
            reachable: self.reachable != 0,
            links,
        })
    }
}

impl Field<Option<LinkStatus>> for LinkField {
    fn store(&mut self, link: &Option<LinkStatus>) {
        let Some(link) = link else { return };
        self.enabled = 1;
        self.connected = link.connected.into();
        self.mtu.set(link.mtu);
        store_text(&mut self.source, &link.source.to_string());
        store_text(&mut self.destination, &link.destination.to_string());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Option<LinkStatus>, MessageError> {
        if self.enabled == 0 {
            return Ok(None);
        }
        let address = |field: &Chars<256>| {
            let [a, b, c, d, ..] = field.0;
            let address = String::from_utf8_lossy(field.text()).parse();
            address.map_err(|_| reader.invalid("address", u32::from_ne_bytes([a, b, c, d])))
        };
        Ok(Some(LinkStatus {
            connected: self.connected != 0,
            mtu: self.mtu.get(),
            source: address(&self.source)?,
            destination: address(&self.destination)?,
        }))
    }
}

/// Stores the part of a string that fits together with its terminating zero.
fn store_text<const N: usize>(field: &mut Chars<N>, text: &str) {
    field.fill(beginning(text, N - 1).as_bytes());
}

/// The longest prefix of a string that fits into this many bytes without splitting a character.
fn beginning(text: &str, bytes_max: usize) -> &str {
    let fits = (0..=bytes_max.min(text.len()))
        .rev()
        .find_map(|end| text.get(..end));
    fits.unwrap_or_default()
}

fn family_of(address: &IpAddr) -> u32 {
    if address.is_ipv4() { AF_INET } else { AF_INET6 }
}

const AF_INET: u32 = libc::AF_INET as u32;
const AF_INET6: u32 = libc::AF_INET6 as u32;
