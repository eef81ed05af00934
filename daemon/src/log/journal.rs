//! The fields of journal entries, such as `NODE=3`, `RING=1.4c` and `CAUSE=silent`, for `journalctl NODE=3`.
//!
//! An entry has one line for each field (systemd's native journal protocol). A line with the field `event` gets the
//! `MESSAGE_ID` of that kind of event.

use std::fmt::{self, Debug};

use services::event::EventKind;
use tracing::{
    Event,
    field::{Field, Visit},
};
use tracing_subscriber::fmt::format::Writer;

use super::escape::escape;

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
        fields.others.push(("RING".to_owned(), format!("{rep}.{seq}")));
    }
    for (name, value) in &fields.others {
        write!(entry, "{name}=")?;
        escape(value, entry)?;
        writeln!(entry)?;
    }
    match fields.kind {
        Some(kind) => writeln!(entry, "MESSAGE_ID={}", kind.message_id),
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
                    self.kind = EventKind::from_name(&value);
                }
                self.others.push((name.to_ascii_uppercase().replace('.', "_"), value));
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
