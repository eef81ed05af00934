//! The files that the package's `corosync.service` lets the daemon see and write.
//!
//! This reads the unit's text instead of asking systemd, which has corosync's unit before a takeover.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use crate::{parser::file::read_text, settings::Config};

/// The package's unit, followed by the administrator's drop-in files.
#[derive(Debug)]
pub struct UnitFile {
    text: String,
}

const PACKAGED: &str = "/usr/share/corosync-rs/corosync.service";
/// corosync-select appends this to the unit if [`PMXCFS`] exists.
const FOR_PROXMOX: &str = "/usr/share/corosync-rs/proxmox.conf";
/// The program by which Proxmox VE is recognised.
pub const PMXCFS: &str = "/usr/bin/pmxcfs";
const DROP_INS: &str = "/etc/systemd/system/corosync.service.d";
const CONFIG_DIRECTORY: &str = "/etc/corosync";
/// `ProtectHome=`. Not even a bind mount makes a file in them visible.
const HOME_DIRECTORIES: [&str; 2] = ["/home", "/root"];
/// `TemporaryFileSystem=` and `PrivateTmp=`.
const EMPTY_DIRECTORIES: [&str; 4] = ["/etc/pve", "/run", "/tmp", "/var"];
/// For the state and the logs.
const OWN_DIRECTORIES: [&str; 2] = ["/var/lib/corosync", "/var/log/corosync"];

impl UnitFile {
    /// `None` if the package is not installed. Blocks on the disk.
    pub fn of_this_machine() -> Option<Self> {
        let mut text = read_text(Path::new(PACKAGED)).ok()?;
        let entries = fs::read_dir(DROP_INS).into_iter().flatten().flatten();
        let mut drop_ins: Vec<_> = entries.map(|entry| entry.path()).collect();
        drop_ins.retain(|path| path.extension().is_some_and(|ending| ending == "conf"));
        drop_ins.sort();
        if Path::new(PMXCFS).exists() {
            drop_ins.insert(0, FOR_PROXMOX.into());
        }
        for path in drop_ins {
            text.push('\n');
            text += &read_text(&path).unwrap_or_default();
        }
        let text = text.replace("\\\n", " ");
        Some(Self { text })
    }

    /// The names and values of these settings, in the order in which systemd applies them.
    pub fn settings(&self, names: &[&str]) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.text.lines().filter_map(|line| line.split_once('='));
        pairs
            .map(|(name, value)| (name.trim(), value.trim()))
            .filter(|(name, _)| names.contains(name))
    }

    /// What the service could not use with this configuration, and what to do.
    pub fn warnings(&self, config: &Config) -> Vec<String> {
        let log_directory = config.logging.logfile.as_deref().and_then(Path::parent);
        let mut warnings = Vec::new();
        for (key, directory, usual) in [
            (
                "system.state_dir",
                Some(&*config.system.state_dir),
                OWN_DIRECTORIES[0],
            ),
            ("logging.logfile", log_directory, OWN_DIRECTORIES[1]),
        ] {
            if let Some(directory) = directory.filter(|it| !self.can_write(it)) {
                warnings.push(format!(
                    "corosync.service cannot write to {key}: {} is neither in {usual} nor in its \
                     BindPaths=",
                    directory.display()
                ));
            }
        }
        if let Ok(key) = config.key_file.canonicalize()
            && self.hides(&key)
        {
            warnings.push(format!(
                "corosync.service cannot see the key file {}, because the file itself is outside \
                 of {CONFIG_DIRECTORY}",
                key.display()
            ));
        }
        warnings
    }

    fn can_write(&self, directory: &Path) -> bool {
        OWN_DIRECTORIES.iter().any(|own| directory.starts_with(own))
            || self.covers(&["BindPaths", "ReadWritePaths"], directory)
    }

    fn hides(&self, file: &Path) -> bool {
        let is_in = |directories: &[&str]| directories.iter().any(|it| file.starts_with(it));
        // The bind mount of all of /etc lies below the cover of /etc/pve.
        let is_bound = self.can_write(file)
            || self.covers(&["BindReadOnlyPaths"], file) && !file.starts_with("/etc");
        is_in(&HOME_DIRECTORIES)
            || self.covers(&["InaccessiblePaths"], file)
            || is_in(&EMPTY_DIRECTORIES) && !is_bound
    }

    /// Whether one of these settings names the path, or a directory above it.
    fn covers(&self, names: &[&str], path: &Path) -> bool {
        let settings = self.settings(names);
        let mut entries = settings.flat_map(|(_, entries)| entries.split_whitespace());
        // An entry is `[-]SOURCE[:DESTINATION[:OPTIONS]]`.
        entries.any(|entry| {
            let inside = entry.split(':').nth(1).unwrap_or(entry);
            path.starts_with(inside.trim_start_matches('-'))
        })
    }
}

/// Whether the unit will give a file to root before its next start. Until then, a process with the
/// daemon's rights cannot read that file.
pub fn has_foreign_files() -> bool {
    let is_foreign = |path: &Path| path.symlink_metadata().is_ok_and(|file| file.uid() != 0);
    [CONFIG_DIRECTORY, "/etc/corosync/uidgid.d"]
        .into_iter()
        .any(|directory| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let mut files = entries
                .map(|entry| entry.path())
                .filter(|path| path.is_file());
            is_foreign(Path::new(directory)) || files.any(|path| is_foreign(&path))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_hidden_where_the_unit_keeps_the_daemon_out() {
        let packaged = include_str!("../../packaging/corosync.service");
        let text = format!("{packaged}BindReadOnlyPaths=/var/keys\n");
        let unit = UnitFile { text };
        for path in ["/root/key", "/var/lib/key", "/etc/ssl/private/key"] {
            assert!(unit.hides(Path::new(path)), "{path}");
        }
        for path in [
            "/etc/corosync/key",
            "/srv/key",
            "/var/keys/key",
            "/var/lib/corosync/key",
        ] {
            assert!(!unit.hides(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn only_the_directories_of_the_unit_and_its_drop_ins_are_writable() {
        let packaged = include_str!("../../packaging/corosync.service");
        let text = format!("{packaged}#BindPaths=/var/log\nBindPaths = /mnt/a:/srv/a -/srv/b\n");
        let unit = UnitFile { text };
        for path in [
            "/var/log/corosync",
            "/var/log/cluster",
            "/srv/a",
            "/srv/b/logs",
        ] {
            assert!(unit.can_write(Path::new(path)), "{path}");
        }
        for path in ["/var/log", "/var/log/corosync2", "/mnt/a", "/tmp"] {
            assert!(!unit.can_write(Path::new(path)), "{path}");
        }
    }
}
