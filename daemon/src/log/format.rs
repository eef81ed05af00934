//! The format of a log line.

use std::{
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use config::Timestamp;
use diagnosis::Names;
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::Writer,
        time::{FormatTime, SystemTime},
    },
    registry::LookupSpan,
};

use super::journal;

/// Formats a log line: `2026-11-20T12:03:18.123Z INFO node 3 (gamma) is reachable`. The journal adds
/// its own time. Lines for developers name their module: `DEBUG ring: entering GATHER ring.seq=4`.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) prefix: Prefix,
    /// Whether the line contains the source file and line number.
    pub(super) fileline: bool,
    pub(super) names: SharedNames,
}

/// The names of the nodes, which a reload can change.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedNames(Arc<RwLock<Names>>);

impl SharedNames {
    pub(super) fn set(&self, names: Names) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = names;
    }

    fn add_to(&self, text: &str) -> String {
        let names = self.0.read().unwrap_or_else(PoisonError::into_inner);
        names.add_to(text)
    }
}

/// The prefix of a log line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Prefix {
    /// Time and level.
    Time(Timestamp),
    /// The level alone, as a priority in angle brackets (sd-daemon(3)).
    Priority,
    /// The start of an entry with fields, see [`journal`]. The journal forwards the entry to a
    /// syslog daemon, if there is one.
    Journal {
        /// The syslog(3) facility number, 0 to 23.
        facility: u8,
    },
    /// Facility and priority in angle brackets, name and process (RFC 3164, section 4.1).
    Syslog {
        /// The syslog(3) facility number, 0 to 23.
        facility: u8,
    },
}

impl Prefix {
    /// The prefix of a warning that does not come from `tracing`.
    pub(super) fn warn(self) -> String {
        let mut line = String::new();
        // Writing to a String never fails.
        let _ = self.write(Level::WARN, &mut Writer::new(&mut line));
        line
    }

    fn write(self, level: Level, line: &mut Writer<'_>) -> fmt::Result {
        match self {
            Self::Time(timestamp) => {
                write_time(timestamp, line)?;
                write!(line, "{level:>5} ")
            }
            Self::Priority => write!(line, "<{}>", priority(level)),
            Self::Journal { facility } => write!(
                line,
                "PRIORITY={}\nSYSLOG_FACILITY={facility}\nSYSLOG_IDENTIFIER=corosync\nMESSAGE=",
                priority(level)
            ),
            Self::Syslog { facility } => {
                write!(
                    line,
                    "<{}>corosync[{}]: ",
                    facility << 3 | priority(level),
                    std::process::id()
                )
            }
        }
    }
}

impl<S, N> FormatEvent<S, N> for Line
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let meta = event.metadata();
        self.prefix.write(*meta.level(), &mut line)?;
        if let (true, Some(file), Some(number)) = (self.fileline, meta.file(), meta.line()) {
            write!(line, "{file}:{number}: ")?;
        }
        let mut text = String::new();
        if meta.fields().field("event").is_some() {
            // The sentence of an event says all. Its fields are for searching the journal.
            event.record(
                &mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
                    "message" => text.insert_str(0, &format!("{value:?}")),
                    "suppressed" => text += &format!(" suppressed={value:?}"),
                    _ => {}
                },
            );
        } else {
            ctx.format_fields(Writer::new(&mut text), event)?;
        }
        if *meta.level() > Level::INFO {
            write!(line, "{}: ", area(meta.target()))?;
        } else {
            text = self.names.add_to(&text);
        }
        // Names from clients and peers must not forge a line, or send commands to a terminal.
        writeln!(line, "{}", api::escape(&text, api::is_unprintable))?;
        if let Prefix::Journal { .. } = self.prefix {
            journal::write_fields(event, &mut line)
        } else {
            Ok(())
        }
    }
}

/// Writes the time in UTC, with seconds or milliseconds as configured.
fn write_time(timestamp: Timestamp, line: &mut Writer<'_>) -> fmt::Result {
    let chars = match timestamp {
        Timestamp::Off => return Ok(()),
        Timestamp::On => "2026-11-20T12:03:18".len(),
        Timestamp::Hires => "2026-11-20T12:03:18.123".len(),
    };
    let mut micros = String::new();
    SystemTime.format_time(&mut Writer::new(&mut micros))?;
    write!(line, "{}Z ", micros.get(..chars).unwrap_or(&micros))
}

/// The component that logs: a top-level module of the daemon, or the last part of another crate's
/// module path.
fn area(target: &str) -> &str {
    let mut parts = target.split("::");
    match (parts.next(), parts.next()) {
        (Some(env!("CARGO_BIN_NAME")), Some(module)) => module,
        _ => target.rsplit("::").next().unwrap_or(target),
    }
}

/// Converts a level to a syslog priority (RFC 3164, section 4.1.1).
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::{
        io,
        sync::{Arc, Mutex},
    };

    use tracing_subscriber::{fmt::Layer, layer::SubscriberExt};

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no panic while locked").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    pub(in crate::log) fn logged(prefix: Prefix, events: impl FnOnce()) -> String {
        logged_as(
            Line {
                prefix,
                fileline: false,
                names: SharedNames::default(),
            },
            events,
        )
    }

    fn logged_as(line: Line, events: impl FnOnce()) -> String {
        let lines = Lines::default();
        let made = lines.clone();
        let layer = Layer::new()
            .event_format(line)
            .with_writer(move || lines.clone());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), events);
        String::from_utf8(made.0.lock().expect("no panic while locked").clone()).expect("text")
    }

    #[test]
    fn lines_for_the_journal_carry_a_priority_and_no_time() {
        let lines = logged(Prefix::Priority, || {
            tracing::error!("one");
            tracing::warn!(node = 2, "two");
            tracing::info!(ring.seq = 4, "three");
            tracing::debug!("four");
        });
        assert_eq!(
            lines,
            "<3>one\n<4>two node=2\n<6>three ring.seq=4\n<7>log: four\n"
        );
    }

    #[test]
    fn entries_for_the_journal_have_fields_and_the_message_id_of_their_event() {
        let entry = logged(Prefix::Journal { facility: 22 }, || {
            tracing::info!(node = 3, ring.rep = 1, ring.seq = "4c", cause = ?"a\nb", "peer is down");
        });
        assert_eq!(
            entry,
            "PRIORITY=6\nSYSLOG_FACILITY=22\nSYSLOG_IDENTIFIER=corosync\nMESSAGE=peer is \
             down node=3 ring.rep=1 ring.seq=\"4c\" \
             cause=\"a\\nb\"\nNODE=3\nCAUSE=\"a\\nb\"\nRING=1.4c\n"
        );
        let prefix = Prefix::Journal { facility: 3 };
        let entry = logged(prefix, || tracing::warn!(event = "quorum_lost", "any text"));
        let id = crate::log::message_id(api::EventKind::QuorumLost);
        assert!(
            entry.ends_with(&format!("\nEVENT=quorum_lost\nMESSAGE_ID={id}\n")),
            "{entry}"
        );
    }

    #[test]
    fn nodes_have_their_names_and_an_event_is_only_its_sentence() {
        let line = Line {
            prefix: Prefix::Priority,
            fileline: false,
            names: SharedNames::default(),
        };
        line.names.set(Names::new([(3, "gamma".to_owned())].into()));
        let lines = logged_as(line, || {
            tracing::warn!(event = "peer_down", node = 3, "node 3 is unreachable");
            tracing::warn!(node = 3, "frame dropped");
        });
        assert_eq!(
            lines,
            "<4>node 3 (gamma) is unreachable\n<4>frame dropped node=3 (gamma)\n"
        );
    }

    #[test]
    fn lines_for_people_begin_with_the_time() {
        for (timestamp, len) in [
            (Timestamp::Off, 0),
            (Timestamp::On, 21),
            (Timestamp::Hires, 25),
        ] {
            let line = logged(Prefix::Time(timestamp), || tracing::info!("up"));
            let (time, rest) = line.split_at(len);
            assert!(
                time.is_empty() || time.starts_with("20") && time.ends_with("Z "),
                "{line}"
            );
            assert_eq!(rest, " INFO up\n");
        }
    }

    #[test]
    fn lines_for_syslog_name_the_program() {
        for (facility, priority) in [(3, 30), (16, 134), (23, 190)] {
            let line = logged(Prefix::Syslog { facility }, || tracing::info!("up"));
            assert_eq!(
                line,
                format!("<{priority}>corosync[{}]: up\n", std::process::id())
            );
        }
    }

    #[test]
    fn lines_name_their_place_in_the_source_if_they_are_to() {
        let line = Line {
            prefix: Prefix::Priority,
            fileline: true,
            names: SharedNames::default(),
        };
        let text = logged_as(line, || tracing::info!("up"));
        let number = line!() - 1;
        assert_eq!(text, format!("<6>{}:{number}: up\n", file!()));
    }

    #[test]
    fn nothing_that_a_client_says_can_forge_a_line() {
        let name = "a\n<0>forged\u{1b}[2J\r\u{7f}";
        let line = logged(Prefix::Priority, || tracing::info!(group = %name, "joined"));
        assert_eq!(line, "<6>joined group=a\\n<0>forged\\u{1b}[2J\\r\\u{7f}\n");
    }
}
