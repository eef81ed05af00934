//! Replaces the configuration file atomically.
//!
//! | file                   | has                                                             |
//! |------------------------|-----------------------------------------------------------------|
//! | `corosync.toml.new`    | the next text, while the nodes decide about it                  |
//! | `corosync.toml.old`    | the last text                                                   |
//! | `corosync.toml.agreed` | digests of the last texts, each with the ring that agreed on it |

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use crate::edit::ConfigText;
use crate::{
    NATIVE,
    keyfile::{sync_directory, with_ending, write},
};

/// A change can start while the previous change's files are still being written.
static CHANGES: Mutex<()> = Mutex::new(());

/// Permissions of a configuration file that does not exist yet.
const MODE: u32 = 0o644;

/// The file with the previous text.
pub fn old(path: &Path) -> PathBuf {
    with_ending(path, ".old")
}

/// Stores the next text beside the file, on stable storage.
///
/// # Errors
/// If it cannot be written.
pub fn store(path: &Path, text: &str) -> io::Result<()> {
    let _changes = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
    let path = target(path);
    write(&with_ending(&path, ".new"), text.as_bytes(), mode(&path))
}

/// Installs the stored text as the file, and keeps the previous version beside it.
///
/// # Errors
/// If the file cannot be replaced. It is left unchanged.
pub fn install(path: &Path) -> io::Result<()> {
    let _changes = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
    let path = target(path);
    keep(&path)?;
    fs::rename(with_ending(&path, ".new"), &path)?;
    // This failure does not fail the installation, because a retry would find nothing left to install. If the machine
    // crashes now, this node may have the old text again, and then gets the new one from the others.
    let _ = sync_directory(&path);
    Ok(())
}

/// Writes this text to the file, and keeps the previous version beside it. The file need not exist.
///
/// # Errors
/// If the file cannot be replaced. It is left unchanged.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    let _changes = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
    let path = target(path);
    keep(&path)?;
    write(&path, text.as_bytes(), mode(&path))
}

/// Writes the file of a new node. Files of both syntaxes in its directory become backups. A symlink is renamed, not followed.
///
/// # Errors
/// If a file cannot be renamed or written.
pub fn create(path: &Path, text: &str) -> io::Result<()> {
    for other in [NATIVE, crate::CONF].map(|name| path.with_file_name(name)) {
        match fs::rename(&other, old(&other)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    write(path, text.as_bytes(), MODE)
}

/// The same as [`replace`], if the file still has the text `expected`. `None`: it cannot be read.
///
/// # Errors
/// If the file has changed, or cannot be replaced.
pub fn exchange(path: &Path, expected: Option<&str>, text: &str) -> io::Result<()> {
    let _changes = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
    let path = target(path);
    if crate::text_of(&path).ok().as_deref() != expected {
        return Err(io::Error::other("the file has changed meanwhile"));
    }
    keep(&path)?;
    write(&path, text.as_bytes(), mode(&path))
}

/// Stores a line about the text with this digest, on stable storage. Call this before that text replaces the file. The lines
/// about the last texts stay, so the file has its line whenever the machine crashes.
///
/// # Errors
/// If it cannot be written.
pub fn record(path: &Path, digest: u64, line: &str) -> io::Result<()> {
    const LINES_MAX: usize = 4;
    let _changes = CHANGES.lock().unwrap_or_else(PoisonError::into_inner);
    let (path, key) = (records(path), format!("{digest:016x} "));
    let before = crate::text_of(&path).unwrap_or_default();
    let others = before
        .lines()
        .filter(|line| !line.starts_with(&key))
        .take(LINES_MAX - 1);
    let text = others.fold(format!("{key}{line}\n"), |text, line| text + line + "\n");
    write(&path, text.as_bytes(), MODE)
}

/// What [`record`] has stored about the text with this digest.
pub fn recorded(path: &Path, digest: u64) -> Option<String> {
    let (text, key) = (
        crate::text_of(&records(path)).ok()?,
        format!("{digest:016x} "),
    );
    text.lines()
        .find_map(|line| line.strip_prefix(&key))
        .map(str::to_owned)
}

fn records(path: &Path) -> PathBuf {
    with_ending(path, ".agreed")
}

/// Replaces the file of a node that was removed from its cluster with comments that say so. The daemon does not start
/// with it, and [`is_vacant`] is true for it.
///
/// # Errors
/// If the file cannot be replaced. It is left unchanged.
pub fn retire(path: &Path, cluster_name: &str) -> io::Result<()> {
    let plain = |text: &str| text.replace(char::is_control, "");
    let note = format!(
        "# This node was removed from the cluster {:?}. Its last configuration is in {}.\n# `corosyncctl node add`, on a node \
         of the cluster, adds it back.\n",
        plain(cluster_name),
        plain(&old(path).to_string_lossy())
    );
    replace(path, &note)
}

/// Whether a directory has no configuration, only comments in its place, or the sample that Debian's corosync package starts.
pub fn is_vacant(directory: &Path) -> bool {
    [NATIVE, crate::CONF]
        .into_iter()
        .all(|name| match crate::read_text(&directory.join(name)) {
            Ok(text) => {
                crate::parser::conf_syntax::is_only_comments(&text) || is_sample(&text, name)
            }
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        })
}

/// The sample is a cluster named "debian" whose only node is on loopback.
fn is_sample(text: &str, name: &str) -> bool {
    ConfigText::new(text, Path::new(name)).is_ok_and(|text| {
        let addresses = text
            .nodes()
            .into_iter()
            .flat_map(|node| node.addresses.into_values());
        text.get("totem.cluster_name").as_deref() == Some("debian") && addresses.eq(["127.0.0.1"])
    })
}

/// The file itself, if `path` is a symlink to it.
fn target(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).map_or(MODE, |metadata| metadata.permissions().mode() & 0o777)
}

/// Hard-links the current file to its backup name.
fn keep(path: &Path) -> io::Result<()> {
    let old = old(path);
    match fs::remove_file(&old) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    match fs::hard_link(path, &old) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // Some file systems have no hard links.
        Err(_) => fs::copy(path, &old).map(drop),
        Ok(()) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(path: &Path) -> String {
        fs::read_to_string(path).expect("it is there")
    }

    #[test]
    fn the_new_text_replaces_the_file_and_the_old_one_stays_beside_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("corosync.conf");
        fs::write(&path, "first").expect("the directory is ours");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("the file is ours");
        store(&path, "second").expect("stored");
        assert_eq!(text_of(&path), "first");
        install(&path).expect("replaced");
        assert_eq!(
            (text_of(&path), text_of(&old(&path))),
            ("second".to_owned(), "first".to_owned())
        );
        assert!(install(&path).is_err(), "there is nothing to put in place");
        assert_eq!(text_of(&path), "second");
        replace(&path, "third").expect("replaced");
        assert_eq!(
            (text_of(&path), text_of(&old(&path))),
            ("third".to_owned(), "second".to_owned())
        );
        assert_eq!(mode(&path), 0o640);
    }

    #[test]
    fn a_file_that_was_replaced_is_no_failure() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("corosync.toml");
        fs::write(&path, "first").expect("the directory is ours");
        store(&path, "second").expect("stored");
        // The directory cannot be opened, except by root. So it cannot be put on stable storage.
        let set_mode =
            |mode| fs::set_permissions(directory.path(), fs::Permissions::from_mode(mode));
        set_mode(0o300).expect("the directory is ours");
        let installed = install(&path);
        set_mode(0o700).expect("the directory is ours");
        installed.expect("replaced");
        assert_eq!(text_of(&path), "second");
    }

    #[test]
    fn a_link_stays_one_and_its_target_changes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (link, file) = (
            directory.path().join("corosync.toml"),
            directory.path().join("shared.toml"),
        );
        fs::write(&file, "first").expect("the directory is ours");
        std::os::unix::fs::symlink(&file, &link).expect("the directory is ours");
        replace(&link, "second").expect("replaced");
        assert!(link.is_symlink());
        assert_eq!(
            (text_of(&file), text_of(&old(&file))),
            ("second".to_owned(), "first".to_owned())
        );
    }

    #[test]
    fn a_node_that_was_removed_does_not_start_and_can_join_again() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("corosync.toml");
        assert!(is_vacant(directory.path()));
        fs::write(&path, "[totem]\n").expect("the directory is ours");
        assert!(!is_vacant(directory.path()));
        retire(&path, "test").expect("replaced");
        assert!(is_vacant(directory.path()));
        assert_eq!(text_of(&old(&path)), "[totem]\n");
        assert!(crate::load(&path).is_err());
    }

    #[test]
    fn the_sample_cluster_counts_as_none_until_it_has_a_real_address_or_name() {
        let sample = "totem {\ncluster_name: debian\n}\nnodelist {\nnode {\nnodeid: 1\nring0_addr: 127.0.0.1\n}\n}\n";
        let directory = tempfile::tempdir().expect("a temporary directory");
        let texts = [
            sample.to_owned(),
            sample.replace("127.", "10."),
            sample.replace("debian", "shop"),
        ];
        let are_vacant = texts.map(|text| {
            fs::write(directory.path().join(crate::CONF), text).expect("the directory is ours");
            is_vacant(directory.path())
        });
        assert_eq!(are_vacant, [true, false, false]);
    }
}
