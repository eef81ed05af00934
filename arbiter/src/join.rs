//! `corosync-arbiter join`: stores an invitation, unless this machine has its key already.

use std::io::{self, Write as _};

use arbiter::{Confirmation, Invitation, InvitationError};
use protocol::arbiter::ArbiterKeyId;
use serde_json::json;

use crate::store::Store;

/// Why this machine is no arbiter of the cluster.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error("cannot read the invitation: {0}")]
    Input(io::Error),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error(
        "the cluster already has this arbiter, but this machine lacks its key {0}, and an \
         invitation cannot be printed again; see \"Replace or remove an arbiter\" in \
         /usr/share/doc/corosync-rs/two-nodes.md on a node"
    )]
    MissingKey(ArbiterKeyId),
    #[error("{0}")]
    Store(String),
}

impl JoinError {
    /// docs/reference/stability.md promises these names.
    const fn code(&self) -> &'static str {
        match self {
            Self::Input(_) | Self::Invitation(_) => "invalid_invitation",
            Self::MissingKey(_) => "missing_key",
            Self::Store(_) => "failed",
        }
    }
}

/// The result of a join.
struct Joined {
    invitation: Invitation,
    is_new: bool,
    /// The other keys for clusters with this name.
    namesakes: Vec<ArbiterKeyId>,
}

/// Returns the output.
pub(crate) fn run(store: &Store, as_json: bool) -> Result<String, String> {
    let joined = join(store).map_err(|error| {
        if as_json {
            let json =
                json!({ "format_version": 1, "error": error.to_string(), "code": error.code() });
            // Standard error gets the text in any case.
            let _ = writeln!(io::stdout(), "{json:#}");
        }
        error.to_string()
    })?;
    let cluster = joined.invitation.cluster();
    if as_json {
        let json = json!({
            "format_version": 1,
            "outcome": if joined.is_new { "applied" } else { "unchanged" },
            "cluster": cluster,
            "key_id": joined.invitation.key.id().to_string(),
            "serving": store.is_served(),
        });
        return Ok(format!("{json:#}\n"));
    }
    let mut text = if joined.is_new {
        format!("This machine is now an arbiter of the cluster \"{cluster}\".\n")
    } else {
        format!(
            "This machine is already an arbiter of the cluster \"{cluster}\". Nothing has changed.\n"
        )
    };
    for id in joined.namesakes {
        text += &format!("It has another key for that name, {id}: see `corosync-arbiter list`.\n");
    }
    if !store.is_served() {
        let directory = store.0.to_string_lossy();
        // Only a NUL cannot be quoted, and no path has one.
        let directory = shlex::try_quote(&directory).unwrap_or_default();
        text += &format!(
            "The service is not running: see `systemctl status corosync-arbiter`, or run \
             `corosync-arbiter --state-dir {directory} serve`.\n"
        );
    }
    Ok(text)
}

fn join(store: &Store) -> Result<Joined, JoinError> {
    let failed = |error| JoinError::Store(store.explain(&error));
    let known = store.read().map_err(failed)?.invitations;
    let line = invitation::read_hidden().map_err(JoinError::Input)?;
    let line = str::from_utf8(&line).unwrap_or_default();
    let invitation = match Confirmation::from_text(line) {
        Some(Confirmation(id)) => {
            let stored = known.iter().find(|it| it.key.id() == id);
            stored.ok_or(JoinError::MissingKey(id))?.clone()
        }
        None => Invitation::from_text(line)?,
    };
    let is_new = !known.contains(&invitation);
    if is_new {
        store.add(&invitation).map_err(failed)?;
    }
    let namesakes = known
        .iter()
        .filter(|it| it.cluster() == invitation.cluster() && **it != invitation)
        .map(|it| it.key.id())
        .collect();
    Ok(Joined {
        invitation,
        is_new,
        namesakes,
    })
}
