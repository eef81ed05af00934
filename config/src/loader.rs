//! Finds the configuration file, and passes it through the parser and the checks.

use std::{
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::{
    check, convert,
    diagnostic::{Diagnostic, Diagnostics, Ignored, Location, Report, Severity},
    host_lookup::{Host, ThisHost},
    keys,
    neighbour::{self, CONF, NATIVE},
    parser::{
        document::{Document, dialect_of},
        file::{EXPOSED, read_text},
        tree::Dialect,
        uidgid,
    },
    settings::{Config, FileChoice},
};

/// Reads and checks a configuration file for the start of a node. The syntax is determined by its
/// name, `.toml` or `.conf`. For any other name, the first line that is neither empty nor a comment
/// determines it.
///
/// Blocks on the file system, and on name resolution if the node list or the `uidgid` sections
/// contain names. Do not call it in the daemon's main loop.
///
/// # Errors
/// All problems, sorted by position. A problem of the whole file is reported at line 1.
pub fn load(path: &Path) -> Result<Config, Diagnostics> {
    let file_name = path.to_string_lossy();
    let text = read_text(path).map_err(|error| unreadable(&file_name, &error))?;
    let problem = |file: &Path, severity, message| Diagnostic {
        location: Location::start_of(file),
        severity,
        message,
        ignored: None,
    };
    let stray = neighbour::stray(path);
    let mut config = match parse(&text, &file_name, path.parent().unwrap_or(Path::new("."))) {
        Ok(config) => config,
        Err(mut problems) => {
            if let Some(message) = stray {
                problems.explain(problem(path, Severity::Error, message));
            }
            return Err(problems);
        }
    };
    let mut warn = |file: &Path, message, ignored| {
        config.warnings.push(Diagnostic {
            ignored,
            ..problem(file, Severity::Warning, message)
        });
    };
    if path
        .metadata()
        .is_ok_and(|metadata| metadata.mode() & 0o002 != 0)
    {
        warn(path, EXPOSED.to_owned(), None);
    }
    if let Some(message) = stray {
        warn(path, message, Some(Ignored::Unused));
    } else if let Some(other) = newer_conf(path) {
        warn(&other, format!("{OTHER_FILE}; {SEE_GUIDE}"), None);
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

/// The file in the other format that takes the place of the one in use at the next start. A stray
/// file and Debian's sample do not count. `choice`: how the daemon chose `path`.
pub fn next_file(path: &Path, choice: FileChoice) -> Option<PathBuf> {
    let next = find(path.parent()?);
    if choice == FileChoice::Named || next.file_name() == path.file_name() {
        return None;
    }
    let is_meant = if next.ends_with(NATIVE) {
        next.symlink_metadata().is_ok() && neighbour::stray(&next).is_none()
    } else {
        neighbour::cluster_text(&next).is_some()
    };
    is_meant.then_some(next)
}

/// Why the file in use must be neither reloaded nor replaced, if the daemon chose it by default.
///
/// A [`next_file`] or a stray one would undo the change. And a program that has changed a
/// `corosync.conf` after the `corosync.toml` in use would believe that the cluster has its change;
/// a new `corosync.toml` would hide that.
pub fn conflicting_file(path: &Path, choice: FileChoice) -> Option<Diagnostics> {
    if choice == FileChoice::Named {
        return None;
    }
    let mut report = Report::default();
    let native = path.with_file_name(NATIVE);
    if let Some(next) = next_file(path, choice) {
        let in_use = path.file_name()?.display();
        report.error(
            &Location::start_of(&next),
            format!(
                "the daemon still uses {in_use}, and switches to this file at its next restart: \
                 nothing changes until then; {SEE_GUIDE}"
            ),
        );
    } else if path.ends_with(CONF) {
        report.error(&Location::start_of(&native), neighbour::stray(&native)?);
    } else {
        let other = newer_conf(path)?;
        report.error(
            &Location::start_of(&other),
            format!("{OTHER_FILE}: nothing is reloaded; {SEE_GUIDE}"),
        );
    }
    Some(Diagnostics::from(report))
}

const OTHER_FILE: &str = "this file was changed after corosync.toml, which hides it: one of the \
    two is a stray file, and only corosync.toml is read";
const SEE_GUIDE: &str =
    "see \"Change the file format\" in /usr/share/doc/corosync-rs/operations.md";

/// The `corosync.conf` beside this `corosync.toml`, if it was changed later and is no placeholder.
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
    (is_newer && neighbour::cluster_text(&conf).is_some()).then_some(conf)
}

/// The configuration file of a directory: `corosync.toml`, or `corosync.conf` if the former does
/// not exist. If neither exists, `corosync.toml`, which [`load`] then reports as missing.
pub fn find(directory: &Path) -> PathBuf {
    let native = directory.join(NATIVE);
    let conf = directory.join(CONF);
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
    let start = Location::start_of(file_name);
    let hint = match error.kind() {
        io::ErrorKind::NotFound => {
            "; `corosyncctl init` creates a cluster, and `corosync-rs join` joins one"
        }
        _ => "",
    };
    report.error(
        &start,
        format!("cannot read the configuration: {error}{hint}"),
    );
    Diagnostics::from(report)
}

/// Checks the text of a configuration. Relative file names are resolved against `directory`, which
/// may also contain `uidgid.d`.
///
/// # Errors
/// As for [`load`].
pub fn parse(text: &str, file_name: &str, directory: &Path) -> Result<Config, Diagnostics> {
    parse_on(&ThisHost::default(), text, file_name, directory)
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
    match config {
        Some(config) if !report.has_errors() => Ok(Config {
            warnings: report.warnings(),
            text: text.into(),
            ..config
        }),
        _ => Err(Diagnostics::from(report)),
    }
}
