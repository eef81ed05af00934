//! The files of a joining machine.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

use config::{
    Config,
    edit::{ConfigText, EditError, SCRATCH_FILE},
    new_node::{NewNode, SetupError},
};
use votes::{DiskId, StoredVotes};

use super::JoinError;
use crate::{cli::CONFIG_DIR, join::wire::Welcome, state_dir::StateDir};

/// The result of a join.
pub(super) struct Installed {
    pub(super) node: NewNode,
    pub(super) config: Config,
    /// The names of the local settings in the node's file.
    pub(super) left_out: Vec<String>,
    /// This run has written the files, and no earlier one.
    pub(super) is_new: bool,
}

/// Checks what the node has sent, and only then writes it. No path depends on it.
pub(super) fn install(directory: &Path, welcome: Welcome) -> Result<Installed, JoinError> {
    let Welcome {
        nodeid,
        is_conf,
        text,
        key,
        pending_key,
    } = welcome;
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| SetupError::File(path, error)
    };
    let unusable = |error: EditError| JoinError::Text(error.to_string());
    let file = directory.join(if is_conf {
        "corosync.conf"
    } else {
        "corosync.toml"
    });
    let mut text = ConfigText::new(&text, &file).map_err(unusable)?;
    let left_out = text.keep_local(None).map_err(unusable)?;
    let is_the_systems = directory == Path::new(CONFIG_DIR);
    if !is_the_systems {
        text.use_directory(key.is_some()).map_err(unusable)?;
    }
    let checked = text
        .check_with_key(nodeid, directory, key.as_ref())
        .map_err(failed(directory))?;
    let config = checked.map_err(|problems| JoinError::Text(problems.to_string()))?;
    if config.cluster.local.node.get() != nodeid {
        return Err(JoinError::Text(format!(
            "this machine cannot be its node {nodeid}"
        )));
    }

    if config.executive.quorum.is_some() {
        // The machine may have been a node of this cluster before. Its old votes must not count.
        let state = StateDir::new(&config.system.state_dir, config.cluster.local.node);
        let cluster = crate::executive_settings::of(&config).cluster_id();
        let record = |disk| StoredVotes::blank(cluster, DiskId(disk));
        let stored = getrandom::u64()
            .map_err(io::Error::other)
            .and_then(|disk| state.store_votes(&record(disk)));
        stored.map_err(failed(&state.votes_file()))?;
    }
    let node = NewNode {
        file,
        is_the_systems,
    };
    node.write(text.as_str(), key.as_ref(), &pending_key)?;
    Ok(Installed {
        node,
        config,
        left_out,
        is_new: true,
    })
}

/// Writes and removes a small file. The invitation is single-use, so it must not be spent on files
/// that cannot be written.
pub(super) fn try_to_write(directory: &Path) -> io::Result<()> {
    const PROBE_BYTES: usize = 4096;
    fs::create_dir_all(directory)?;
    let probe = directory.join(SCRATCH_FILE);
    let _ = fs::remove_file(&probe);
    let written = File::create_new(&probe).and_then(|mut file| file.write_all(&[0; PROBE_BYTES]));
    // On a full disk, the empty file may exist although the write failed.
    let removed = fs::remove_file(&probe);
    written.and(removed)
}
