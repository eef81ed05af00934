//! The directory `uidgid.d` next to the configuration file. Packages install further `[[uidgid]]`
//! sections there, for clients that need access to the daemon.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use super::{
    document::Document,
    file::{EXPOSED, read_text},
    tree::Dialect,
};
use crate::{
    diagnostic::{Location, Report},
    keys,
};

/// Maximum number of files in the directory.
const FILES_MAX: usize = 100;

/// File name endings of backup files, which are skipped with a warning.
const LEFT_BEHIND: [&str; 6] = ["~", ".bak", ".orig", ".swp", ".rpmsave", ".dpkg-old"];

/// Reads all files of the directory, sorted by name. Names that end in `.toml` are read as TOML.
/// All others have the syntax of corosync.conf, which packages made for corosync use. A missing
/// directory counts as empty.
pub(crate) fn read_directory(directory: &Path, report: &mut Report) -> Vec<Document> {
    let start = Location::start_of(directory);
    let names = match names(directory) {
        Ok(names) => names,
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Vec::new();
        }
        Err(error) => {
            report.error(&start, format!("cannot read the directory: {error}"));
            return Vec::new();
        }
    };
    if names.len() > FILES_MAX {
        report.error(&start, format!("it has more than {FILES_MAX} files"));
        return Vec::new();
    }
    names
        .iter()
        .filter_map(|name| read_file(&directory.join(name), report))
        .collect()
}

fn names(directory: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)?.take(FILES_MAX + 1) {
        names.push(entry?.file_name());
    }
    names.sort();
    Ok(names)
}

fn read_file(path: &Path, report: &mut Report) -> Option<Document> {
    let start = Location::start_of(path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with('.') || LEFT_BEHIND.iter().any(|end| name.ends_with(end)) {
        report.warning(
            &start,
            "not read: it looks like a backup file of an editor or package manager",
        );
        return None;
    }
    // As corosync does.
    let Some(metadata) = fs::metadata(path).ok().filter(fs::Metadata::is_file) else {
        report.warning(&start, "not read: it is not a regular file");
        return None;
    };
    if metadata.mode() & 0o002 != 0 {
        report.warning(&start, EXPOSED);
    }
    match read_text(path) {
        Ok(text) => {
            let dialect = if path
                .extension()
                .is_some_and(|extension| extension == "toml")
            {
                Dialect::Toml
            } else {
                Dialect::Conf
            };
            Some(Document::read(
                &text,
                dialect,
                &start.file,
                &keys::UIDGID_ROOT,
                report,
            ))
        }
        Err(error) => {
            report.error(&start, format!("cannot read the file: {error}"));
            None
        }
    }
}
