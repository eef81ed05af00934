//! One table for both directions: the layout and the id of each variant of an enum.

/// Implements `Encode` and `decode` for an enum of requests or events.
///
/// ```text
/// Join { group, pid, flags } as JoinRequest = 0;
/// ```
///
/// This says that the variant `Join` has the id 0 and the body `JoinRequest`. Each of its fields is
/// in the body's [`Field`](super::fields::Field) of the same name. The order of the fields in the
/// row is the order of their contents in the tail. `, checked by f` after the id names a function
/// that can reject a received body before its tail is read.
macro_rules! messages {
    ($enum:ident with $header:ty: $(
        $(#[$decoding:meta])*
        $variant:ident { $($field:ident),* } as $body:ty = $id:tt $(, checked by $check:ident)?;
    )*) => {
        impl $enum {
            pub(crate) fn decode(reader: &mut MessageReader) -> Result<Self, MessageError> {
                match reader.id {
                    $($(#[$decoding])* $id => {
                        let _body: &$body = reader.take()?;
                        $($check(_body, reader)?;)?
                        Ok(Self::$variant { $($field: _body.$field.load(reader)?),* })
                    })*
                    id => Err(MessageError::UnknownId { id }),
                }
            }
        }

        impl $crate::message::Encode for $enum {
            fn encode(&self, sink: &mut impl Sink) {
                use $crate::message::{ByteCount, layout::{Head, Header}};
                match self {
                    $(Self::$variant { $($field),* } => {
                        let mut head: Head<$header, $body> = zerocopy::FromZeros::new_zeroed();
                        $(head.body.$field.store($field);)*
                        let size = &mut ByteCount(size_of_val(&head));
                        $(head.body.$field.put_tail($field, size);)*
                        head.header = Header::new($id, size.0);
                        head.put(sink);
                        $(head.body.$field.put_tail($field, sink);)*
                    })*
                }
            }
        }
    };
}
pub(super) use messages;
