//! The files that the package's `corosync.service` lets the daemon see and write.
//!
//! This reads the unit's text instead of asking systemd, which has corosync's unit before a takeover.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use crate::{keyfile::SERVICE_KEY, parser::file::read_text, settings::Config};

/// The package's unit, followed by the administrator's drop-in files.
#[derive(Debug)]
pub struct UnitFile {
    text: String,
}

const PACKAGED: &str = "/usr/share/corosync-rs/corosync.service";
const DROP_INS: &str = "/etc/systemd/system/corosync.service.d";
/// `StateDirectory=` and `LogsDirectory=`.
const OWN_DIRECTORIES: [&str; 2] = ["/var/lib/corosync", "/var/log/corosync"];

impl UnitFile {
    /// `None` if the package is not installed. Blocks on the disk.
    pub fn of_this_machine() -> Option<Self> {
        let mut text = read_text(Path::new(PACKAGED)).ok()?;
        let entries = fs::read_dir(DROP_INS).into_iter().flatten().flatten();
        let mut drop_ins: Vec<_> = entries.map(|entry| entry.path()).collect();
        drop_ins.retain(|path| path.extension().is_some_and(|ending| ending == "conf"));
        drop_ins.sort();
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
                    "corosync.service cannot write to {key}: use the directory {usual}, or add \
                     BindPaths={} with `systemctl edit corosync`",
                    directory.display()
                ));
            }
        }
        warnings.extend(foreign_key());
        warnings
    }

    fn can_write(&self, directory: &Path) -> bool {
        let settings = self.settings(&["BindPaths", "ReadWritePaths"]);
        let added = settings.flat_map(|(_, paths)| paths.split_whitespace());
        // A path is `[-]SOURCE[:DESTINATION[:OPTIONS]]`.
        let mut writable = added
            .map(|path| {
                path.split(':')
                    .nth(1)
                    .unwrap_or(path)
                    .trim_start_matches('-')
            })
            .chain(OWN_DIRECTORIES);
        writable.any(|path| directory.starts_with(path))
    }
}

/// What to do if the service's key file is not root's. Without capabilities, root cannot read it then.
pub fn foreign_key() -> Option<String> {
    let uid = fs::metadata(SERVICE_KEY).ok()?.uid();
    (uid != 0)
        .then(|| format!("the cluster key belongs to user {uid}: run chown root {SERVICE_KEY}"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
