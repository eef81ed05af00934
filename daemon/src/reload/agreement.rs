//! Remembers which ring has agreed on the configuration file. The record is bound to the shared settings, so an edit of one voids it.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs before the loop, or on a thread of the reload"
)]

use std::{io, path::Path};

use bytes::Bytes;
use config::{Config, edit::ConfigText, replace};
use protocol::NodeId;
use services::executive::{Agreement, InstalledFile};

/// The file that this configuration was read from. Blocks on the disk.
pub(super) fn file_of(config: &Config) -> InstalledFile {
    let nodes = config
        .cluster
        .nodes
        .iter()
        .map(|listed| listed.node)
        .collect();
    let text = ConfigText::new(&config.text, &config.file);
    text.map(|text| describe(&config.file, &text, nodes))
        .unwrap_or_default()
}

/// A text of the file at `path`, with its recorded agreement. Blocks on the disk.
pub(super) fn describe(path: &Path, text: &ConfigText, nodes: Vec<NodeId>) -> InstalledFile {
    let file = InstalledFile::new(text.shared_settings().into(), text.version(), nodes);
    let agreement = replace::recorded(path, file.digest).and_then(|line| {
        let mut words = line.split(' ');
        let (forced, seq, rep, round) =
            (words.next()?, words.next()?, words.next()?, words.next()?);
        Some(Agreement {
            forced: forced.parse().ok()?,
            seq: seq.parse().ok()?,
            rep: rep.parse().ok()?,
            round: round.parse().ok()?,
        })
    });
    InstalledFile {
        agreement,
        text: Bytes::copy_from_slice(text.as_str().as_bytes()),
        ..file
    }
}

/// Stores the agreement of a text of the file at `path`. Blocks on the disk.
pub(super) fn record(path: &Path, file: &InstalledFile) -> io::Result<()> {
    let Some(Agreement {
        forced,
        seq,
        rep,
        round,
    }) = file.agreement
    else {
        return Ok(());
    };
    replace::record(path, file.digest, &format!("{forced} {seq} {rep} {round}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn agreements_of_earlier_releases_are_read() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [path, records] =
            ["corosync.toml", "corosync.toml.agreed"].map(|name| directory.path().join(name));
        let text = ConfigText::new("[totem]\ntoken = 900\n", &path).expect("valid");
        let agreement = Some(Agreement {
            forced: 1,
            seq: 2,
            rep: 3,
            round: 4,
        });
        record(
            &path,
            &InstalledFile {
                agreement,
                ..describe(&path, &text, Vec::new())
            },
        )
        .expect("written");
        for (_, sample) in samples::files("agreed.txt", &fs::read(&records).expect("it is there")) {
            fs::write(&records, sample).expect("written");
            assert_eq!(describe(&path, &text, Vec::new()).agreement, agreement);
        }
    }
}
