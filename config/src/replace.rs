//! Writes the configuration file of a new node. A running daemon changes it by `services::store`.

use std::{fs, io, path::Path};

use crate::{
    durable::{self, allow_missing, with_ending},
    edit::ConfigText,
    loader::{CONF, NATIVE},
    parser::file::read_text,
};

/// Permissions of a configuration file that does not exist yet.
pub const MODE: u32 = 0o644;

/// Writes the file of a new node. Files of both syntaxes in its directory become backups. A symlink
/// is renamed, not followed.
///
/// # Errors
/// If a file cannot be renamed or written.
pub fn create(path: &Path, text: &str) -> io::Result<()> {
    for other in [NATIVE, CONF].map(|name| path.with_file_name(name)) {
        allow_missing(fs::rename(&other, with_ending(&other, ".old")))?;
    }
    durable::replace(path, text.as_bytes(), MODE)
}

/// Whether a directory has no configuration, only comments in its place, or the sample that
/// Debian's corosync package starts.
pub fn is_vacant(directory: &Path) -> bool {
    [NATIVE, CONF]
        .into_iter()
        .all(|name| match read_text(&directory.join(name)) {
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

#[cfg(test)]
mod tests {
    use super::*;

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
