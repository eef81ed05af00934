//! Reads `corosync.toml` or `corosync.conf`: returns either a valid configuration or all errors with their positions.
//!
//! [`load`] reads a file and the files that belong to it: the key file and the directory `uidgid.d`. It resolves names,
//! and determines which entry is the local node. All problems are reported at once, each with its position. A
//! configuration with errors is never partly used. [`keys`] is the table of all keys.

#![forbid(unsafe_code)]

pub mod arbiters;
mod check;
mod cmap_entries;
pub mod convert;
mod delta;
pub mod diagnostic;
pub mod edit;
mod host_lookup;
pub mod invitation;
pub mod keyfile;
pub mod keys;
mod parser;
pub mod replace;
pub mod sbd;
pub mod selection;
mod settings;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

pub use delta::{Delta, Refusal, reload};
pub use diagnostic::{Diagnostic, Diagnostics, Location, Severity};
pub use host_lookup::Host;
pub use settings::{
    ClusterSettings, Config, DeviceSettings, FileChoice, IpcSettings, IpcTransport, LogLevel,
    LoggingSettings, NodeSettings, ObserveSettings, QuorumSettings, Subsystem, SystemSettings,
    TieBreaker, Timestamp, TypedValue,
};

use diagnostic::Report;
use host_lookup::ThisHost;
use parser::{
    conf_syntax,
    document::{Document, FILE_BYTES_MAX, dialect_of},
    tree::Dialect,
    uidgid,
};

/// Reads and checks a configuration file for the start of a node. The syntax is determined by its name, `.toml` or
/// `.conf`. For any other name, the first line that is neither empty nor a comment determines it.
///
/// Blocks on the file system, and on name resolution if the node list or the `uidgid` sections contain names. Do not
/// call it in the daemon's main loop.
///
/// # Errors
/// All problems, sorted by position. A problem of the whole file is reported at line 1.
pub fn load(path: &Path) -> Result<Config, Diagnostics> {
    let file_name = path.to_string_lossy();
    let text = read_text(path).map_err(|error| unreadable(&file_name, &error))?;
    let mut config = parse(&text, &file_name, path.parent().unwrap_or(Path::new(".")))?;
    if path
        .metadata()
        .is_ok_and(|metadata| metadata.mode() & 0o002 != 0)
    {
        let warning = Diagnostic {
            location: start_of(path),
            severity: Severity::Warning,
            message: EXPOSED.to_owned(),
        };
        config.warnings.push(warning);
    }
    if let Some(other) = newer_conf(path) {
        let message = format!("{OTHER_FILE}; {WHAT_TO_DO}");
        config.warnings.push(Diagnostic {
            location: start_of(&other),
            severity: Severity::Warning,
            message,
        });
    }
    Ok(config)
}

/// The text of a configuration file.
///
/// # Errors
/// If it cannot be read, is too long, or is not text.
pub fn text_of(path: &Path) -> io::Result<String> {
    read_text(path)
}

/// Reads and checks a configuration file for a reload.
///
/// # Errors
/// As for [`load`], and a [`conflicting_file`].
pub fn load_for_reload(path: &Path, choice: FileChoice) -> Result<Config, Diagnostics> {
    conflicting_file(path, choice).map_or_else(|| load(path), Err)
}

/// The `corosync.toml` that has appeared beside a `corosync.conf` in use: the next start reads it. `choice`: how the daemon
/// chose `path`.
pub fn next_file(path: &Path, choice: FileChoice) -> Option<PathBuf> {
    let next = path.with_file_name(NATIVE);
    let is_read =
        choice == FileChoice::Found && path.file_name()? == CONF && next.symlink_metadata().is_ok();
    is_read.then_some(next)
}

/// Why the file in use must be neither reloaded nor replaced, if the daemon chose it by default.
///
/// A [`next_file`] would undo the change. And a program that has changed a `corosync.conf` after the `corosync.toml` in use
/// would believe that the cluster has its change; a new `corosync.toml` would hide that.
pub fn conflicting_file(path: &Path, choice: FileChoice) -> Option<Diagnostics> {
    let mut report = Report::default();
    if let Some(next) = next_file(path, choice) {
        report.error(
            &start_of(&next),
            "the daemon still uses corosync.conf, and switches to this file at its next restart: nothing changes until \
             then; restart the nodes one at a time, or remove this file",
        );
    } else {
        let other = newer_conf(path).filter(|_| choice == FileChoice::Found)?;
        report.error(
            &start_of(&other),
            format!("{OTHER_FILE}: nothing is reloaded; {WHAT_TO_DO}"),
        );
    }
    Some(Diagnostics::from(report))
}

const OTHER_FILE: &str =
    "this file was changed after corosync.toml, but only corosync.toml is read";
const WHAT_TO_DO: &str = "make the change in corosync.toml, which `corosyncctl convert` can regenerate, or remove one \
                          of the two files";

/// The `corosync.conf` beside this `corosync.toml`, if it was changed later. A file that has only comments is ignored:
/// `corosyncctl convert` leaves one that names the file in use.
fn newer_conf(path: &Path) -> Option<PathBuf> {
    if path.file_name()? != NATIVE {
        return None;
    }
    let conf = path.with_file_name(CONF);
    let changed = |path: &Path| {
        path.metadata()
            .and_then(|metadata| metadata.modified())
            .ok()
    };
    let is_newer = changed(&conf)? > changed(path)?;
    (is_newer && !conf_syntax::is_only_comments(&read_text(&conf).ok()?)).then_some(conf)
}

fn start_of(path: &Path) -> Location {
    Location {
        file: path.to_string_lossy().into(),
        line: 1,
        column: 1,
    }
}

/// The warning about a world-writable file.
const EXPOSED: &str =
    "this file is world-writable, so any user can grant themselves access: chmod o-w";

/// The corosync version whose files and interfaces this project is compatible with.
pub const COROSYNC_VERSION: &str = "3.1.10";

/// The history's place in the state directory. It is hidden, because crmsh fails unless `rm -f` can delete all that is visible.
pub const HISTORY_DIRECTORY: &str = ".history";

/// The name of a configuration file in TOML.
const NATIVE: &str = "corosync.toml";
/// The name of a configuration file in corosync's syntax.
const CONF: &str = "corosync.conf";

/// The configuration file of a directory: `corosync.toml`, or `corosync.conf` if the former does not exist. If
/// neither exists, `corosync.toml`, which [`load`] then reports as missing.
pub fn find(directory: &Path) -> PathBuf {
    let (native, conf) = (directory.join(NATIVE), directory.join(CONF));
    // A file that exists but cannot be read is not skipped, so that the error is reported.
    let missing = |path: &Path| {
        path.symlink_metadata()
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    };
    if missing(&native) && !missing(&conf) {
        conf
    } else {
        native
    }
}

fn unreadable(file_name: &str, error: &io::Error) -> Diagnostics {
    let mut report = Report::default();
    let start = start_of(Path::new(file_name));
    let hint = match error.kind() {
        io::ErrorKind::NotFound => {
            "; start with a copy of corosync.toml.example, or use an existing corosync.conf"
        }
        _ => "",
    };
    report.error(
        &start,
        format!("cannot read the configuration: {error}{hint}"),
    );
    Diagnostics::from(report)
}

/// Checks the text of a configuration. Relative file names are resolved against `directory`, which may also contain
/// `uidgid.d`.
///
/// # Errors
/// As for [`load`].
pub fn parse(text: &str, file_name: &str, directory: &Path) -> Result<Config, Diagnostics> {
    parse_on(&ThisHost, text, file_name, directory)
}

/// The same for another machine.
///
/// # Errors
/// As for [`load`].
pub fn parse_on(
    host: &dyn Host,
    text: &str,
    file_name: &str,
    directory: &Path,
) -> Result<Config, Diagnostics> {
    let mut report = Report::default();
    let dialect = dialect_of(Path::new(file_name), text);
    let document = Document::read(text, dialect, file_name, &keys::ROOT, &mut report);
    let uidgid_files = uidgid::read_directory(&directory.join("uidgid.d"), &mut report);
    let config = check::check(&document, &uidgid_files, directory, host, &mut report);
    if dialect == Dialect::Conf
        && !report.has_errors()
        && let Some(note) = convert::defaults_note(&document)
    {
        report.note(&document.start, note);
    }
    let Some(config) = config.filter(|_| !report.has_errors()) else {
        return Err(Diagnostics::from(report));
    };
    Ok(Config {
        warnings: report.warnings(),
        text: text.into(),
        ..config
    })
}

/// The text with a replacement for each byte that is not UTF-8, except for the non-breaking space of Latin-1: corosync reads
/// that as white space.
fn text_in_any_set(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        let replaced = |byte: &u8| {
            if *byte == 0xA0 {
                ' '
            } else {
                char::REPLACEMENT_CHARACTER
            }
        };
        text.extend(chunk.invalid().iter().map(replaced));
    }
    text
}

/// Reads a regular text file of limited size. `corosync.conf` may have comments in any character set, everything else
/// must be UTF-8.
fn read_text(path: &Path) -> io::Result<String> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let file = keyfile::open_regular(path)?
        .ok_or_else(|| invalid("it is not a regular file".to_owned()))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(invalid(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    String::from_utf8(bytes).or_else(|error| {
        let offset = error.utf8_error().valid_up_to();
        let text = text_in_any_set(error.as_bytes());
        match dialect_of(path, &text) {
            Dialect::Conf => Ok(text),
            Dialect::Toml => Err(invalid(format!(
                "it is not UTF-8 text: byte {} is wrong",
                offset + 1
            ))),
        }
    })
}
