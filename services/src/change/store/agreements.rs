//! The `.agreed` file, which says which ring has agreed on the configuration file.
//!
//! Each line has a digest in hexadecimal, and the fields of its [`Agreement`]. An edit of a shared
//! setting changes the digest, and so voids the agreement.

use crate::node::installed_file::{Agreement, InstalledFile};

/// The file with the agreement that `records` has for it.
pub(super) fn complete(records: &str, file: &InstalledFile) -> InstalledFile {
    InstalledFile {
        agreement: find(records, file.digest),
        ..file.clone()
    }
}

fn find(records: &str, digest: u64) -> Option<Agreement> {
    let key = format!("{digest:016x} ");
    let line = records.lines().find_map(|line| line.strip_prefix(&key))?;
    let mut words = line.split(' ');
    Some(Agreement {
        forced: words.next()?.parse().ok()?,
        seq: words.next()?.parse().ok()?,
        rep: words.next()?.parse().ok()?,
        round: words.next()?.parse().ok()?,
        skipped_from: words.next().and_then(|word| word.parse().ok()),
    })
}

/// The records with one more. The last ones stay, because power may fail before the new text has
/// replaced the old one.
pub(super) fn add(records: &str, digest: u64, new: Agreement) -> String {
    let key = format!("{digest:016x} ");
    let skipped_from = new.skipped_from.map(|version| format!(" {version}"));
    let first = format!(
        "{key}{} {} {} {}{}\n",
        new.forced,
        new.seq,
        new.rep,
        new.round,
        skipped_from.unwrap_or_default()
    );
    let others = records.lines().filter(|line| !line.starts_with(&key));
    others
        .take(LINES_MAX - 1)
        .fold(first, |text, line| text + line + "\n")
}

const LINES_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_versions_are_remembered() {
        let agreement = Agreement {
            skipped_from: Some(5),
            ..Agreement::default()
        };
        assert_eq!(find(&add("", 7, agreement), 7), Some(agreement));
    }
}
