//! Makes untrusted text safe for a log line.

use std::fmt;

use api::is_unprintable;
use tracing_subscriber::fmt::format::Writer;

/// Escapes control characters. Fields contain names from clients and peers, which must not be able
/// to forge a log line or send commands to a terminal.
pub(super) fn escape(text: &str, line: &mut Writer<'_>) -> fmt::Result {
    for part in text.split_inclusive(is_unprintable) {
        match part.char_indices().next_back() {
            Some((end, control)) if is_unprintable(control) => {
                write!(
                    line,
                    "{}{}",
                    part.get(..end).unwrap_or_default(),
                    control.escape_default()
                )?;
            }
            _ => line.write_str(part)?,
        }
    }
    Ok(())
}
