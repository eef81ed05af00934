//! The set-up of a connection: socket names, the client's hello (24 bytes) and the server's answer
//! (12,328 bytes).

use rustix::{io::Errno, net::SocketAddrUnix};
use zerocopy::{FromBytes, FromZeros, IntoBytes, native_endian::U32, transmute};

use crate::message::{
    MESSAGE_BYTES_MAX, Service,
    fields::{Chars, Field},
    layout::{Padded, RequestHead, RequestHeader, ResponseHead, ResponseHeader, layouts},
};

/// How messages are transmitted on a connection. The numbers are those in the server's answer.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Transport {
    /// Rings in shared memory. This is the faster transport, and pacemaker requires it.
    #[default]
    SharedMemory = 1,
    /// Datagram sockets.
    Socket = 0,
}

/// The address with this abstract name, padded with zeros to its full length as in libqb. The
/// padding is part of an abstract name.
///
/// # Errors
/// `ENAMETOOLONG` if the name is longer than an address.
pub(crate) fn abstract_address(name: &str) -> Result<SocketAddrUnix, Errno> {
    let mut padded = [0; ABSTRACT_NAME_BYTES];
    padded
        .get_mut(..name.len())
        .ok_or(Errno::NAMETOOLONG)?
        .copy_from_slice(name.as_bytes());
    SocketAddrUnix::new_abstract_name(&padded)
}

/// The name of a service's socket. The instance name distinguishes several daemons in one network
/// namespace.
pub(crate) fn socket_name(instance: Option<&str>, service: Service) -> String {
    match instance {
        Some(instance) => format!("{instance}-{service}"),
        None => service.to_string(),
    }
}

layouts! {
    /// `qb_ipc_connection_request`
    struct ConnectionRequest: 24 with RequestHeader {
        message_bytes_max: Padded<U32>,
    }

    /// `qb_ipc_connection_response`. The error in its header is 0 or a negative `errno`.
    struct ConnectionResponse: 12_328 with ResponseHeader {
        transport: U32,
        message_bytes_max: U32,
        _connection: [u8; 8],
        request: Chars<PATH_BYTES>,
        response: Chars<PATH_BYTES>,
        event: Chars<PATH_BYTES>,
    }
}

/// The first message of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Hello {
    /// The largest message that the client wants to send or receive, in bytes.
    pub(crate) message_bytes_max: u32,
}

impl Hello {
    pub(crate) const BYTES: usize = size_of::<RequestHead<ConnectionRequest>>();

    /// The hello that all corosync libraries send.
    pub(crate) const USUAL: Self = Self {
        message_bytes_max: MESSAGE_BYTES_MAX as u32,
    };

    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let message_bytes_max = Field::of(&self.message_bytes_max);
        let body = ConnectionRequest { message_bytes_max };
        transmute!(RequestHead::new(AUTHENTICATE, body, 0))
    }

    /// `None` if the bytes are not an authentication request.
    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let hello: RequestHead<ConnectionRequest> = transmute!(*bytes);
        if hello.header.id.value != AUTHENTICATE {
            return None;
        }
        let message_bytes_max = hello.body.message_bytes_max.value.get();
        Some(Self { message_bytes_max })
    }
}

/// The server's answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum HelloReply {
    /// The connection is accepted. The meaning of the paths depends on the transport.
    Granted {
        /// The transport that the client must use.
        transport: Transport,
        /// Shared memory: base of the request ring's files. Socket: the control file.
        request: String,
        /// Shared memory: base of the reply ring's files. Socket: base of the socket names.
        response: String,
        /// Shared memory: base of the event ring's files. Socket: empty.
        event: String,
    },
    /// The connection is refused, with this error.
    Refused(Errno),
}

impl HelloReply {
    pub(crate) const BYTES: usize = size_of::<ResponseHead<ConnectionResponse>>();

    /// The encoded answer. It must be sent in one piece.
    pub(crate) fn encode(&self) -> Box<[u8]> {
        let mut reply = ResponseHead::new(AUTHENTICATE, ConnectionResponse::new_zeroed(), 0);
        match self {
            Self::Granted {
                transport,
                request,
                response,
                event,
            } => {
                reply.header.error.set(0);
                reply.body.transport.set(*transport as u32);
                reply.body.message_bytes_max.store(&MESSAGE_BYTES_MAX);
                reply.body.request.fill(request.as_bytes());
                reply.body.response.fill(response.as_bytes());
                reply.body.event.fill(event.as_bytes());
            }
            // The number must be negative. The libraries treat a positive number as success.
            Self::Refused(errno) => reply.header.error.set(-errno.raw_os_error()),
        }
        reply.as_bytes().into()
    }

    /// `None` if the bytes are not a valid answer.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let reply = ResponseHead::<ConnectionResponse>::ref_from_bytes(bytes).ok()?;
        if reply.header.common.id.value != AUTHENTICATE {
            return None;
        }
        let error = reply.header.error.get();
        if error != 0 {
            let errno = error
                .checked_abs()
                .filter(|errno| (1..=ERRNO_MAX).contains(errno))?;
            return Some(Self::Refused(Errno::from_raw_os_error(errno)));
        }
        let path = |field: &Chars<PATH_BYTES>| String::from_utf8(field.text().to_vec()).ok();
        Some(Self::Granted {
            transport: match reply.body.transport.get() {
                0 => Transport::Socket,
                1 => Transport::SharedMemory,
                _ => return None,
            },
            request: path(&reply.body.request)?,
            response: path(&reply.body.response)?,
            event: path(&reply.body.event)?,
        })
    }
}

const AUTHENTICATE: i32 = -1;
/// The highest error number of Linux.
const ERRNO_MAX: i32 = 4095;
const PATH_BYTES: usize = 4096;
/// The length of `sun_path` without its first zero.
const ABSTRACT_NAME_BYTES: usize = 107;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abstract_name_fills_its_address() {
        let address = abstract_address("cpg").expect("short");
        let mut expected = [0; 107];
        expected[..3].copy_from_slice(b"cpg");
        assert_eq!(address.abstract_name(), Some(&expected[..]));
        assert!(abstract_address(&"x".repeat(108)).is_err());
    }

    #[test]
    fn instances_have_their_own_sockets() {
        assert_eq!(socket_name(None, Service::Cpg), "cpg");
        assert_eq!(socket_name(Some("b"), Service::Cpg), "b-cpg");
    }

    #[test]
    fn a_hello_is_24_bytes() {
        let mut expected = [0; 24];
        expected[..4].fill(0xFF);
        expected[8] = 24;
        expected[18] = 0x10;
        assert_eq!(Hello::USUAL.encode(), expected);
        assert_eq!(Hello::decode(&expected), Some(Hello::USUAL));
        expected[0] = 0;
        assert_eq!(Hello::decode(&expected), None);
    }

    #[test]
    fn a_refusal_is_a_negative_errno_and_zeros() {
        let bytes = HelloReply::Refused(Errno::ACCESS).encode();
        assert_eq!(bytes.len(), 12_328);
        assert_eq!(bytes[16..20], (-13_i32).to_le_bytes());
        assert!(bytes[20..].iter().all(|&byte| byte == 0));
        assert_eq!(
            HelloReply::decode(&bytes),
            Some(HelloReply::Refused(Errno::ACCESS))
        );
    }

    #[test]
    fn a_refusal_with_a_number_that_is_no_errno_is_no_answer() {
        for (error, known) in [
            (-1, true),
            (-4095, true),
            (-4096, false),
            (65_535, false),
            (i32::MIN, false),
        ] {
            let mut bytes = HelloReply::Refused(Errno::ACCESS).encode();
            bytes[16..20].copy_from_slice(&error.to_le_bytes());
            assert_eq!(HelloReply::decode(&bytes).is_some(), known, "{error}");
        }
    }

    #[test]
    fn a_welcome_names_three_paths() {
        let [request, response, event] = ["/d/a", "/d/b", "/d/c"].map(String::from);
        let welcome = HelloReply::Granted {
            transport: Transport::SharedMemory,
            request,
            response,
            event,
        };
        let bytes = welcome.encode();
        assert_eq!(bytes.len(), 12_328);
        assert_eq!(
            bytes[16..32],
            [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 16, 0]
        );
        assert_eq!(bytes[40..45], *b"/d/a\0");
        assert_eq!(bytes[4136..4141], *b"/d/b\0");
        assert_eq!(bytes[8232..8237], *b"/d/c\0");
        assert_eq!(HelloReply::decode(&bytes), Some(welcome));
        assert_eq!(HelloReply::decode(&bytes[1..]), None);
    }
}
