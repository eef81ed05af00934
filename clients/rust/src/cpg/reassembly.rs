//! Reassembles large messages from their fragments.

use std::collections::BTreeMap;

use bytes::Bytes;
use ipc::message::cpg::{self, Fragment};

use super::Event;

/// Incomplete messages, by node and process id of the sender.
#[derive(Debug, Default)]
pub(crate) struct Reassembly {
    messages: BTreeMap<SendingProcess, Message>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct SendingProcess {
    nodeid: u32,
    pid: u32,
}

/// An incomplete message: its announced length and the bytes so far.
#[derive(Debug)]
struct Message {
    bytes: usize,
    data: Vec<u8>,
}

impl Reassembly {
    /// Stores fragments. Returns complete messages and all other events.
    pub(super) fn handle(&mut self, event: cpg::Event) -> Option<Event> {
        match event {
            cpg::Event::PartialDeliver {
                group,
                nodeid,
                pid,
                message_bytes,
                kind,
                fragment,
            } => {
                let sender = SendingProcess { nodeid, pid };
                let message = self.add(sender, message_bytes as usize, kind, &fragment)?;
                Some(Event::Deliver {
                    group,
                    nodeid,
                    pid,
                    message,
                })
            }
            cpg::Event::Deliver {
                group,
                nodeid,
                pid,
                message,
            } => Some(Event::Deliver {
                group,
                nodeid,
                pid,
                message,
            }),
            cpg::Event::ConfigurationChange {
                group,
                members,
                joined,
                left,
            } => {
                for &cpg::Address { nodeid, pid, .. } in &left {
                    self.messages.remove(&SendingProcess { nodeid, pid });
                }
                Some(Event::ConfigurationChange {
                    group,
                    members,
                    joined,
                    left,
                })
            }
            cpg::Event::TotemConfigurationChange { ring, members } => {
                Some(Event::TotemConfigurationChange { ring, members })
            }
        }
    }

    /// Adds a fragment. Returns the message if it is complete. A sender that was interrupted starts
    /// again with a first fragment.
    fn add(
        &mut self,
        sender: SendingProcess,
        bytes: usize,
        kind: Fragment,
        fragment: &[u8],
    ) -> Option<Bytes> {
        if kind == Fragment::First {
            self.messages.insert(
                sender,
                Message {
                    bytes,
                    data: Vec::new(),
                },
            );
        }
        // Without a first fragment, this client joined in the middle of the message.
        let message = self.messages.get_mut(&sender)?;
        message.data.extend_from_slice(fragment);
        let have = message.data.len();
        if kind != Fragment::Last && have <= message.bytes {
            return None;
        }
        let message = self.messages.remove(&sender)?;
        (have == message.bytes).then(|| Bytes::from(message.data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENDER: SendingProcess = SendingProcess { nodeid: 1, pid: 9 };
    const OTHER: SendingProcess = SendingProcess { nodeid: 2, pid: 9 };

    #[test]
    fn a_message_is_whole_or_not_there() {
        let mut reassembly = Reassembly::default();
        assert_eq!(reassembly.add(SENDER, 5, Fragment::Last, b"late"), None);
        assert_eq!(reassembly.add(SENDER, 5, Fragment::First, b"ab"), None);
        // The sender was interrupted and starts again.
        assert_eq!(reassembly.add(SENDER, 5, Fragment::First, b"ab"), None);
        assert_eq!(reassembly.add(OTHER, 9, Fragment::First, b"xy"), None);
        assert_eq!(reassembly.add(SENDER, 5, Fragment::Continued, b"cd"), None);
        assert_eq!(
            reassembly.add(SENDER, 5, Fragment::Last, b"e").as_deref(),
            Some(&b"abcde"[..])
        );
        assert_eq!(reassembly.add(OTHER, 9, Fragment::Last, b"z"), None);
    }

    #[test]
    fn more_than_was_announced_is_dropped() {
        let mut reassembly = Reassembly::default();
        assert_eq!(reassembly.add(SENDER, 3, Fragment::First, b"ab"), None);
        assert_eq!(reassembly.add(SENDER, 3, Fragment::Continued, b"cd"), None);
        assert_eq!(reassembly.add(SENDER, 3, Fragment::Last, b""), None);
    }
}
