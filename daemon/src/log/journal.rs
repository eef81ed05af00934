//! The fields of journal entries, such as `NODE=3`, `RING=1.4c` and `CAUSE=silent`, for
//! `journalctl NODE=3`.
//!
//! An entry has one line for each field (systemd's native journal protocol). A line with the field
//! `event` gets the `MESSAGE_ID` of that kind of event.

use std::{
    fmt::{self, Debug},
    io::{self, Write},
};

use api::EventKind;
use tracing::{
    Event,
    field::{Field, Visit},
};
use tracing_subscriber::fmt::format::Writer;

/// The two ways into the journal.
///
/// The unit mounts the journal's socket into the daemon's view of `/run`. After a restart of
/// `systemd-journald.socket`, that is still the old socket, and only the stream works.
#[derive(Debug)]
pub(super) struct Journal<Socket, Stream> {
    /// Takes whole entries.
    pub(super) socket: Socket,
    /// Standard error, which takes a priority and a message, but no fields.
    pub(super) stream: Stream,
}

impl<Socket: Write, Stream: Write> Write for Journal<Socket, Stream> {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        if self.socket.write_all(entry).is_err() {
            let entry = String::from_utf8_lossy(entry);
            let field = |name| entry.lines().find_map(|line| line.strip_prefix(name));
            let priority = field("PRIORITY=").unwrap_or_default();
            let message = field("MESSAGE=").unwrap_or_default();
            let line = format!("<{priority}>{message}\n");
            self.stream.write_all(line.as_bytes())?;
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The fields of a log line.
#[derive(Debug, Default)]
struct Fields {
    /// Journal field names with their values.
    others: Vec<(String, String)>,
    /// Representative and sequence of a ring, which have two fields in the log and one here.
    ring: [Option<String>; 2],
    kind: Option<EventKind>,
}

/// Adds the fields of a log line to its entry.
pub(super) fn write_fields(event: &Event<'_>, entry: &mut Writer<'_>) -> fmt::Result {
    let mut fields = Fields::default();
    event.record(&mut fields);
    if let [Some(rep), Some(seq)] = &fields.ring {
        fields
            .others
            .push(("RING".to_owned(), format!("{rep}.{seq}")));
    }
    for (name, value) in &fields.others {
        writeln!(entry, "{name}={}", api::escape(value, api::is_unprintable))?;
    }
    match fields.kind {
        Some(kind) => writeln!(entry, "MESSAGE_ID={}", message_id(kind)),
        None => Ok(()),
    }
}

impl Fields {
    fn add(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => {}
            "ring.rep" => self.ring[0] = Some(value),
            "ring.seq" => self.ring[1] = Some(value),
            name => {
                if name == "event" {
                    self.kind = EventKind::ALL
                        .iter()
                        .copied()
                        .find(|kind| kind.name() == value);
                }
                self.others
                    .push((name.to_ascii_uppercase().replace('.', "_"), value));
            }
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, format!("{value:?}"));
    }
}

/// `MESSAGE_ID` of a kind of event. It never changes, because scripts contain it.
pub(crate) const fn message_id(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Started => "fbcd525225664de4a68b008de05e7736",
        EventKind::Stopped => "974ba9d8bb8b477fb420643726e32bcc",
        EventKind::Ring => "5baa54a1a012417dbe67e39cf705aac3",
        EventKind::QuorumLost => "7f6826a134cc4c11a60b8dd1b082f9a5",
        EventKind::QuorumMissing => "3dc753bffb5b45adab277030a173838a",
        EventKind::QuorumGained => "e91a3253b8bf44a78bddc7ab843e8c2a",
        EventKind::QuorumKept => "5d1c8e47a3b94f62b07e9c2f61a4d835",
        EventKind::QuorumForced => "0b6f4e1c52a7483d9c3e8a71d5f2b904",
        EventKind::VotesWait => "c47d21e9836b4f05a1be70f9264d8c3a",
        EventKind::PeerUp => "ec1a5eb3206e48a49c2110f6ad089431",
        EventKind::PeerDown => "389e6aa5af0444f3b7492439334bf505",
        EventKind::LinkUp => "aa76b8e9d17d4e598e6123d6f814f50d",
        EventKind::LinkDown => "92b78259ad4a44cbae2661f7bf721da9",
        EventKind::PathMtu => "cdeca2f3d49648ce9393a6099136fb75",
        EventKind::NoSocket => "d06c2f6932cb41deb49595b21ca3d44a",
        EventKind::Network => "b83e5f1a07c24d69a5d1e4c92f6b7083",
        EventKind::Losses => "bdd85b28ba7441768a9bcb59223ea724",
        EventKind::LossesOver => "bdb5b782291c4b1d8f2fed90b7080b65",
        EventKind::PeerPoor => "5a4bb1a2cf624dd18395e263c3b27d8e",
        EventKind::PeerGood => "bc99e9506c884f6ca86822701f5a4a2b",
        EventKind::SelectiveLoss => "3f9a6c0e71d24b58b6e2a94d07c1f5e3",
        EventKind::Stalled => "a81d47f2c6e04935872b5fd3e90c6a14",
        EventKind::DeliveryStalled => "1f7c3a90d5b84e26b0e4c8a35d9f6172",
        EventKind::Damped => "6e0d5c93b1f74a28a4c7f2185be93d06",
        EventKind::Admitted => "92f8a4176cd04be3b5092e7ac61f84d5",
        EventKind::RejoinRefused => "c41e7b0a93d6485fa2b85d17e06c39f4",
        EventKind::Paused => "7ab40720fca14942b494d7ebbaa63227",
        EventKind::Slow => "8184ab0fb5364c6b822dee8119f526dd",
        EventKind::SlowToken => "d4367bc4617f4b448f0906a69d917898",
        EventKind::ArbiterLost => "6b0d52c7e3a94f1d8a27c94e05b6f318",
        EventKind::ArbiterAnswers => "d41e8f36097b4c5aa3f2b7c1586e9d04",
        EventKind::CaughtUp => "0c9e691824b043c38d637daa2cc6315d",
        EventKind::FellBehind => "ee5af4c9c86f4935b32224e6d84eb1a7",
        EventKind::DeviceLost => "af04b12158be4317b45ce97197b4bf65",
        EventKind::DeviceVotes => "589dbb09c1bd4dec91b1fe0c1ecc11de",
        EventKind::ClaimGranted => "5edc229de65a4a68b8e300948a2a1bca",
        EventKind::ClaimEnded => "86d9b3fb5c2b4f4fba8ba58e21f96d96",
        EventKind::ClientHung => "82bc48ee09054fb2b36a073abbb780df",
        EventKind::ClientCutOff => "8601c3cb51424c8aac459be601d17d46",
        EventKind::ClockSet => "1d32593e0700429d8f6d83808808a62b",
        EventKind::Reloaded => "fcf9d2c65929490a852cff0b3a400165",
        EventKind::ReloadRefused => "1a24cf0075944cada5d7c01619979b26",
        EventKind::KeyChanged => "4eb94149499a480ea9ffd19d370ee446",
        EventKind::Rejected => "71ccc82f5b4f4eb9b62141bfd8e945de",
        EventKind::DuplicateNode => "46fcca7996714236ae2c7cf911f301a6",
        EventKind::AddressTaken => "3034619ce7e148f9a7512410a15eed5b",
        EventKind::InvitationReused => "5d1c7be04f8a4e6b93a2c60d7e41f8b5",
        EventKind::UnrequestedKeys => "1a25045e8be44f79ad562e3c90dd2950",
        EventKind::Copied => "06ce07f2595a49dd99dd64d643e11e23",
        EventKind::DiskFailed => "eea8c13cf41646368324b3ed2a970841",
        EventKind::DiskWorks => "8f3cb1640a4e4db083cf1e5ae339c6ab",
        EventKind::EventsMissing => "c9aa73e8faa74af0b0ae124093bc394b",
        EventKind::Unknown => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::format::{Prefix, tests::logged};

    #[test]
    fn an_entry_that_the_socket_refuses_goes_to_the_stream_as_one_line() {
        let entry = logged(Prefix::Journal { facility: 3 }, || {
            tracing::warn!(node = 3, "a\nb\u{202e}c");
        });
        let mut journal = Journal {
            // Each write to an empty slice fails.
            socket: &mut [0u8; 0][..],
            stream: Vec::new(),
        };
        journal.write_all(entry.as_bytes()).expect("written");
        assert_eq!(journal.stream, b"<4>a\\nb\\u{202e}c node=3\n");
    }
}
