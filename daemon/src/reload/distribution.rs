//! Checks configuration files received from another node, and installs them on this node.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on a thread of the reload"
)]

use std::{io, path::Path};

use config::{
    Config,
    edit::{ConfigText, EditError},
    replace,
};
use services::executive::{Agreement, Checked, FileProposal, InstalledFile};
use tracing::{error, info, warn};

use super::{
    agreement,
    candidate::{Found, problems, validate},
};

/// Checks a configuration from another node, and gives it this node's local settings. `own` is the text in this node's file. `is_next`
/// says why the new text must not follow it. Blocks on DNS.
fn check(
    running: &Config,
    (own, text): (Option<&ConfigText>, &[u8]),
    is_next: impl FnOnce(&ConfigText) -> Result<(), String>,
) -> Result<(ConfigText, Config), Checked> {
    let file = &running.file;
    let refuse = |why: String| Checked::Bad(vec![format!("{}: {why}", file.display())]);
    let text = std::str::from_utf8(text)
        .map_err(|_| refuse("the new configuration is not UTF-8".to_owned()))?;
    let mut text = ConfigText::new(text, file).map_err(|error| match error {
        EditError::Syntax(found) => Checked::Bad(problems(&found)),
        error => refuse(error.to_string()),
    })?;
    let in_use = || ConfigText::new(&running.text, file).ok();
    let kept = text.keep_local(own.cloned().or_else(in_use).as_ref());
    is_next(&text).map_err(refuse)?;
    if !text.lists(&running.cluster.local) {
        return Err(Checked::Unlisted);
    }
    if let Some(found) = config::conflicting_file(file, running.choice) {
        return Err(Checked::Bad(problems(&found)));
    }
    let mut kept = kept.map_err(|error| refuse(error.to_string()))?;
    let directory = file.parent().unwrap_or(Path::new("."));
    let config = text.check_as(running.cluster.local.node.get(), directory);
    let config = config.map_err(|found| Checked::Bad(problems(&found)))?;
    kept.retain(|name| name != "system.local_nodeid");
    if !kept.is_empty() {
        info!(
            file = %file.display(), settings = kept.join(", "),
            "the configuration from another node differs in local settings: this node keeps its own; to change them, edit \
             its file and reload"
        );
    }
    Ok((text, config))
}

/// Checks that a configuration was derived from this node's current one. Otherwise it would revert a concurrent change.
/// `base` is the digest of the settings that it was derived from.
///
/// # Errors
///
/// What has changed, and what to do.
fn check_version(
    running: &Config,
    own: Option<&ConfigText>,
    text: &ConfigText,
    base: [u64; 3],
) -> Result<(), String> {
    let (next, present) = (text.version(), running.version());
    if next <= present {
        return Err(format!(
            "the new configuration has config_version {next}, which is not above this node's {present}: if another change \
             came first, repeat yours"
        ));
    }
    // After the removal of a node, the file is newer than the active configuration, until that node has left. A text that is
    // already in the file may be received again.
    let in_file = own
        .filter(|own| !is_same(own, text))
        .map_or(0, ConfigText::version);
    if next <= in_file {
        return Err(format!(
            "the new configuration has config_version {next}, but this node's file already has version {in_file}: \
             repeat the change. If that file was edited by hand, apply it with `corosyncctl reload`, or overwrite it by \
             running `corosyncctl config set totem.config_version {in_file}` on another node"
        ));
    }
    // Each change raises the version by one, so this one was derived from the version that is active here.
    if next == present + 1 && base != running.executive.common_digest() {
        return Err(format!(
            "this node's settings differ from those of the node that made the change, but both have config_version \
             {present}: files were edited without raising the version, and the change would undo that. On a node with \
             the correct file, run `corosyncctl config set totem.config_version {next}` to distribute it, then repeat \
             the change"
        ));
    }
    Ok(())
}

fn is_same(own: &ConfigText, text: &ConfigText) -> bool {
    own.shared_settings() == text.shared_settings()
}

/// Checks a distributed configuration, and stores it next to the file. `validate` decides whether it may replace the
/// active one.
pub(crate) fn check_and_store(
    running: &Config,
    (proposal, agreement): (&FileProposal, Agreement),
    validate: impl FnOnce(Config) -> Found,
) -> Found {
    let own = config::text_of(&running.file)
        .ok()
        .and_then(|own| ConfigText::new(&own, &running.file).ok());
    let is_next = |text: &ConfigText| check_version(running, own.as_ref(), text, proposal.base);
    let (text, config) = check(running, (own.as_ref(), &proposal.text), is_next)?;
    let mut candidate = validate(config)?;
    replace::store(&running.file, text.as_str()).map_err(|error| {
        Checked::Bad(vec![format!(
            "{}: cannot store the new configuration next to it: {error}",
            running.file.display()
        )])
    })?;
    (candidate.has_new_file, candidate.file.agreement) = (true, Some(agreement));
    Ok(candidate)
}

/// Writes an agreed configuration from another node to this node's file. Returns whether a reload can apply it.
pub(crate) fn take(running: &Config, text: &[u8], agreement: Agreement) -> bool {
    let (path, file) = (&running.file, running.file.display());
    let before = config::text_of(path).ok();
    let own = before
        .as_ref()
        .and_then(|own| ConfigText::new(own, path).ok());
    // The file may have been edited, or replaced by a better one, since the node has read it.
    let is_next = |text: &ConfigText| match own.as_ref().filter(|own| !is_same(own, text)) {
        Some(own)
            if !agreement::describe(path, own, Vec::new()).yields_to(text.version(), agreement) =>
        {
            Err(format!(
                "it has config_version {}, and this node's file has version {} with another text: if that is an edit by hand, \
             put it on all nodes and run `corosyncctl reload`",
                text.version(),
                own.version()
            ))
        }
        _ => Ok(()),
    };
    let found = check(running, (own.as_ref(), text), is_next).and_then(|(text, config)| {
        validate(running, config).map(|candidate| (text, candidate.file))
    });
    match found {
        Ok((text, taken)) => {
            let agreement = taken.agreement.max(Some(agreement));
            let written = agreement::record(path, &InstalledFile { agreement, ..taken }).and_then(|()| {
                // The last reload has not applied it.
                if own.as_ref().is_some_and(|own| is_same(own, &text)) {
                    return Ok(());
                }
                replace::exchange(path, before.as_deref(), text.as_str())?;
                let (version, old) = (text.version(), replace::old(path));
                info!(%file, version, old = %old.display(), "wrote a newer configuration from another node");
                Ok(())
            });
            written
                .inspect_err(|error| {
                    error!(%file, %error, "cannot write a newer configuration from another node: copy the file to this node");
                })
                .is_ok()
        }
        Err(Checked::Bad(lines)) => {
            lines.iter().for_each(|line| {
                warn!("cannot use a newer configuration from another node: {line}")
            });
            false
        }
        Err(Checked::Unlisted | Checked::Good(_)) => {
            warn!("a newer configuration from another node no longer lists this node");
            false
        }
    }
}

/// Writes the stored text to the file. Blocks on the disk.
///
/// # Errors
/// If the file cannot be replaced. That is logged.
pub(crate) fn install(path: &Path, stored: &InstalledFile) -> io::Result<()> {
    let file = path.display();
    agreement::record(path, stored)
        .and_then(|()| replace::install(path))
        .inspect(|_| info!(%file, "wrote the new configuration file, and kept the previous one as a backup"))
        .inspect_err(|error| {
            error!(
                %file, %error,
                "cannot write the new configuration file: free disk space, or copy the file from another node; the daemon \
                 keeps trying, and refuses reloads until then"
            );
        })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;
    use config::FileChoice;

    use super::*;

    const TEXT: &str = "\
[totem]
crypto_cipher = \"none\"
crypto_hash = \"none\"
insecure_cleartext = true
[system]
local_nodeid = 1
[[nodelist.node]]
nodeid = 1
ring0_addr = \"127.0.0.1\"
";

    fn running(directory: &tempfile::TempDir) -> Config {
        let file = directory.path().join("corosync.toml");
        fs::write(&file, TEXT).expect("the directory is ours");
        config::load(&file).expect("a good file")
    }

    /// A command of the ring with this sequence.
    fn ring(seq: u64) -> Agreement {
        Agreement {
            forced: 0,
            seq,
            rep: 1,
            round: 1,
        }
    }

    /// Checks and stores a text that was made on a node with these settings.
    fn store_from(running: &Config, text: &str, base: [u64; 3]) -> Found {
        let proposal = FileProposal {
            text: Bytes::copy_from_slice(text.as_bytes()),
            base,
            force: false,
        };
        check_and_store(running, (&proposal, ring(4)), |config| {
            validate(running, config)
        })
    }

    /// The same, from a node with the same settings.
    fn store(running: &Config, text: &str) -> Found {
        store_from(running, text, running.executive.common_digest())
    }

    fn lines(found: Found) -> String {
        match found {
            Err(Checked::Bad(lines)) => lines.join("\n"),
            other => panic!("{other:?}"),
        }
    }

    /// The text with a version, and this line in the section `totem`.
    fn next(version: u64, line: &str) -> String {
        TEXT.replacen(
            "[totem]",
            &format!("[totem]\nconfig_version = {version}\n{line}"),
            1,
        )
    }

    #[test]
    fn a_new_text_is_adapted_stored_and_put_in_place() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        // The node that has made the change has another number.
        let text = next(3, "token = 2000").replace("local_nodeid = 1", "local_nodeid = 7");
        let candidate = store(&running, &text).expect("a good text");
        assert!(candidate.has_new_file && candidate.config.version() == 3);
        assert_eq!(fs::read_to_string(&running.file).expect("there"), TEXT);
        install(&running.file, &candidate.file).expect("it is stored");
        assert_eq!(
            fs::read_to_string(&running.file).expect("there"),
            next(3, "token = 2000")
        );
        assert_eq!(
            fs::read_to_string(replace::old(&running.file)).expect("kept"),
            TEXT
        );
    }

    #[test]
    fn a_text_that_does_not_fit_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        let refused = |text: &str| lines(store(&running, text));
        assert!(refused(TEXT).contains("has config_version 0, which is not above this node's 0"));
        assert!(refused(&next(1, "token = 1")).contains("corosync.toml:3:9: token is 1"));
        assert!(refused(&next(1, "cluster_name = \"b\"")).contains("a reload cannot change it"));
        assert!(refused("totem {\n}\n").contains("corosync.toml"));
        assert!(!directory.path().join("corosync.toml.new").exists());

        let other = next(1, "").replace("nodeid = 1\nring0", "nodeid = 2\nring0");
        assert!(matches!(store(&running, &other), Err(Checked::Unlisted)));
    }

    #[test]
    fn a_text_of_another_node_changes_no_local_setting_of_this_one() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("corosync.conf");
        let text = |version: u64, log: &str, more: &str| {
            format!(
                "totem {{\n config_version: {version}\n crypto_cipher: none\n crypto_hash: none\n}}\n\
                 logging {{\n to_logfile: yes\n logfile: {log}\n}}\n\
                 nodelist {{\n node {{\n nodeid: 1\n ring0_addr: 127.0.0.1\n }}\n}}\n{more}"
            )
        };
        fs::write(&file, text(1, "/var/log/own", "")).expect("the directory is ours");
        let running = config::load(&file).expect("a good file");
        let hostile = |version| {
            let more = "logging.logfile: /var/log/own\nuidgid {\n uid: 4711\n may: manage\n}\n\
                        quorum {\n device {\n heuristics {\n exec_x: /evil\n }\n }\n}\n";
            text(version, "/evil", more)
        };
        let is_unharmed = |version| {
            let config = config::load(&file).expect("a good file");
            assert_eq!(
                (config.version(), &config.logging, &config.ipc),
                (version, &running.logging, &running.ipc)
            );
            assert!(!config.text.contains("evil"), "{}", config.text);
        };
        let candidate = store(&running, &hostile(2)).expect("the shared settings are good");
        install(&file, &candidate.file).expect("it is stored");
        is_unharmed(2);
        let sent = ConfigText::new(&hostile(2), &file).expect("no syntax error");
        assert_eq!(
            candidate.file.digest,
            agreement::describe(&file, &sent, Vec::new()).digest,
            "one file for the cluster"
        );

        // Without a file, the configuration in use says what root has set.
        fs::remove_file(&file).expect("the directory is ours");
        assert!(take(&running, hostile(3).as_bytes(), ring(8)));
        is_unharmed(3);
    }

    #[test]
    fn a_change_does_not_take_back_what_is_in_the_file_and_not_in_use_yet() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        // After the removal of a node, the new list waits until that node has left.
        let candidate = store(&running, &next(1, "token = 2000")).expect("a good text");
        install(&running.file, &candidate.file).expect("it is stored");
        let refused = lines(store(&running, &next(1, "join = 60")));
        assert!(
            refused.contains("this node's file already has version 1"),
            "{refused}"
        );
        assert!(
            store(&running, &next(1, "token = 2000")).is_ok(),
            "the same again"
        );
        assert!(
            store(&running, &next(2, "token = 2000\njoin = 60")).is_ok(),
            "from the new text"
        );

        assert!(
            take(&running, next(1, "token = 2000").as_bytes(), ring(4)),
            "a reload can still apply it"
        );
        assert_eq!(
            fs::read_to_string(replace::old(&running.file)).expect("kept"),
            TEXT
        );
    }

    #[test]
    fn a_change_from_other_settings_with_the_same_version_is_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        let refused = lines(store_from(&running, &next(1, "token = 2000"), [1, 2, 3]));
        let remedy = "corosyncctl config set totem.config_version 1`";
        assert!(
            refused.contains("both have config_version 0") && refused.contains(remedy),
            "{refused}"
        );
        // What that command does on a node with version 0.
        assert!(store_from(&running, &next(2, "token = 2000"), [1, 2, 3]).is_ok());
    }

    #[test]
    fn a_file_that_the_next_start_will_not_read_stays_as_it_is() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("corosync.conf");
        let text = |version: u64| {
            format!(
                "totem {{\n config_version: {version}\n crypto_cipher: none\n crypto_hash: none\n}}\n\
                 nodelist {{\n node {{\n nodeid: 1\n ring0_addr: 127.0.0.1\n }}\n}}\n"
            )
        };
        fs::write(&file, text(1)).expect("the directory is ours");
        let running = config::load(&file).expect("a good file");
        assert!(store(&running, &text(2)).is_ok());
        fs::write(directory.path().join("corosync.toml"), TEXT).expect("the directory is ours");
        assert!(!take(&running, text(2).as_bytes(), ring(4)));
        let refused = lines(store(&running, &text(2)));
        assert!(
            refused.contains("corosync.toml:1:1: the daemon still uses corosync.conf"),
            "{refused}"
        );
        let mut named = running;
        named.choice = FileChoice::Named;
        assert!(
            store(&named, &text(2)).is_ok(),
            "the next start reads the same file"
        );
    }

    #[test]
    fn the_agreement_outlives_a_restart_but_not_an_edit() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        let at_start =
            || agreement::file_of(&config::load(&running.file).expect("a good file")).agreement;
        let first = store(&running, &next(1, "token = 2000")).expect("a good text");
        assert_eq!(at_start(), None);
        install(&running.file, &first.file).expect("it is stored");
        assert_eq!(at_start(), Some(ring(4)));
        // The machine crashes after the record of the next text.
        let second = store(&running, &next(2, "token = 3000")).expect("a good text");
        agreement::record(&running.file, &second.file).expect("the directory is ours");
        assert_eq!(at_start(), Some(ring(4)));
        fs::write(&running.file, next(1, "token = 2001")).expect("the directory is ours");
        assert_eq!(at_start(), None);
    }

    #[test]
    fn a_file_of_the_same_version_is_replaced_from_a_later_ring_unless_it_was_edited() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        let takes = |line: &str, seq| take(&running, next(1, line).as_bytes(), ring(seq));
        assert!(takes("token = 2000", 8));
        assert!(!takes("token = 3000", 4), "an earlier ring");
        assert!(takes("token = 3000", 12));
        fs::write(&running.file, next(1, "token = 3001")).expect("the directory is ours");
        assert!(!takes("token = 4000", 16));
        assert_eq!(
            fs::read_to_string(&running.file).expect("there"),
            next(1, "token = 3001")
        );
    }

    #[test]
    fn a_newer_text_replaces_the_file_at_once() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = running(&directory);
        assert!(!take(&running, next(1, "token = 1").as_bytes(), ring(4)));
        assert_eq!(fs::read_to_string(&running.file).expect("there"), TEXT);
        assert!(take(&running, next(9, "token = 2000").as_bytes(), ring(4)));
        assert_eq!(
            fs::read_to_string(&running.file).expect("there"),
            next(9, "token = 2000")
        );
    }
}
