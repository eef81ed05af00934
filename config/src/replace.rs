//! Writes the configuration file of a new node, or of one that changes its format. A running daemon
//! changes it by `services::store`.

use std::{fs, io, path::Path};

use durable::{FileAccess, allow_missing, with_ending};

use crate::{
    neighbour::{CONF, NATIVE, is_placeholder},
    parser::file::read_text,
};

/// Permissions of a configuration file that does not exist yet.
pub const MODE: u32 = 0o644;

/// Writes the file of a new node. Files of both syntaxes in its directory become backups. A symlink
/// is renamed, not followed. The new file has the readers of the one that the node has used.
///
/// # Errors
/// If a file cannot be renamed or written.
pub fn create(path: &Path, text: &str) -> io::Result<()> {
    let others = [NATIVE, CONF].map(|name| path.with_file_name(name));
    let former = others.iter().find_map(|other| FileAccess::of(other).ok());
    for other in &others {
        put_aside(other)?;
    }
    match former {
        Some(access) => durable::replace_like(path, text.as_bytes(), &access),
        None => durable::replace(path, text.as_bytes(), MODE),
    }
}

/// Replaces the `corosync.toml` of a directory by a `corosync.conf` with this text. Both former
/// files become backups. If this is interrupted, the next start still reads `corosync.toml`.
///
/// # Errors
/// If a file cannot be renamed or written.
pub fn switch_to_conf(directory: &Path, text: &str) -> io::Result<()> {
    let [old, new] = [NATIVE, CONF].map(|name| directory.join(name));
    // The file may contain the cluster key.
    let access = FileAccess::of(&old)?;
    put_aside(&new)?;
    durable::replace_like(&new, text.as_bytes(), &access)?;
    fs::rename(&old, with_ending(&old, ".old"))?;
    durable::sync_directory(&old)
}

/// Makes a file the backup. A placeholder does not replace an earlier backup, which it may name.
fn put_aside(path: &Path) -> io::Result<()> {
    let backup = with_ending(path, ".old");
    if backup.exists() && read_text(path).is_ok_and(|text| is_placeholder(path, &text)) {
        return fs::remove_file(path);
    }
    allow_missing(fs::rename(path, backup))
}

/// Whether a directory has no configuration, only comments in its place, or the sample that
/// Debian's corosync package starts.
pub fn is_vacant(directory: &Path) -> bool {
    [NATIVE, CONF]
        .into_iter()
        .all(|name| match read_text(&directory.join(name)) {
            Ok(text) => is_placeholder(Path::new(name), &text),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_a_removed_node_does_not_replace_the_backup_that_it_names() {
        let directory = tempfile::tempdir().unwrap();
        let [file, backup] = [CONF, "corosync.conf.old"].map(|it| directory.path().join(it));
        fs::write(&file, "# See corosync.conf.old.\n").unwrap();
        fs::write(&backup, "totem {\n}\n").unwrap();
        create(&directory.path().join(NATIVE), "[totem]\n").unwrap();
        assert_eq!(fs::read_to_string(backup).unwrap(), "totem {\n}\n");
        assert!(!file.exists());
    }

    #[test]
    #[ignore = "needs root"]
    fn a_file_in_the_other_format_keeps_the_group_and_the_mode() {
        use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
        let directory = tempfile::tempdir().unwrap();
        let [toml, conf] = [NATIVE, CONF].map(|it| directory.path().join(it));
        let access = |path: &Path| {
            path.metadata()
                .map(|it| (it.gid(), it.mode() & 0o777))
                .unwrap()
        };
        fs::write(&conf, "totem {\n}\n").unwrap();
        chown(&conf, None, Some(4711)).unwrap();
        fs::set_permissions(&conf, fs::Permissions::from_mode(0o640)).unwrap();
        create(&toml, "[totem]\n").unwrap();
        assert_eq!(access(&toml), (4711, 0o640));
        switch_to_conf(directory.path(), "totem {\n}\n").unwrap();
        assert_eq!(access(&conf), (4711, 0o640));
    }

    #[test]
    fn the_sample_cluster_counts_as_none_until_it_has_a_real_address_or_name() {
        let sample = "totem {\ncluster_name: debian\n}\nnodelist {\nnode {\nnodeid: 1\nring0_addr: 127.0.0.1\n}\n}\n";
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert!(is_vacant(directory.path()));
        let texts = [
            sample.to_owned(),
            sample.replace("127.", "10."),
            sample.replace("debian", "shop"),
        ];
        let are_vacant = texts.map(|text| {
            fs::write(directory.path().join(CONF), text).expect("the directory is ours");
            is_vacant(directory.path())
        });
        assert_eq!(are_vacant, [true, false, false]);
    }
}
