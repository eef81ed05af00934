//! Collects the facts for a diagnosis. All commands that say what is wrong get them here, and leave
//! the judgement to the crate `diagnosis`.

mod no_daemon;
mod original;
mod original_file;
pub(super) mod pacemaker;

use std::{ffi::OsStr, fs, io, path::Path, time::UNIX_EPOCH};

use config::sbd::Sbd;
use corosync_client::admin::{ClientError, Event, Members, NodeState, Remedy};
use diagnosis::{Facts, Hazard, NoDaemon, Original};
use jiff::Timestamp;

use super::init::MANAGERS;
use crate::{Failure, agent::takeover, local_daemon::Daemon, program, proxmox, watchdog};

/// How much is collected.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope<'a> {
    /// What this node's daemon has in memory. It answers at once, whatever its ring does.
    Node,
    /// The states and the event logs of all members. Without a daemon, this node's event log in
    /// `state_dir`.
    History {
        since: Timestamp,
        state_dir: &'a Path,
    },
    /// Those, with the disks and files of all members, and pacemaker. Without a daemon, the reasons
    /// for that.
    Everything,
}

/// The age of the oldest events for [`Scope::Everything`], in milliseconds.
const EVENTS_MS: u64 = 7 * 24 * 3_600 * 1_000;

pub(super) fn gather(daemon: &Daemon, scope: Scope<'_>) -> Result<Facts, Failure> {
    let mut facts = of_cluster(daemon, scope)?;
    facts.has_sbd = daemon.is_the_systems() && Sbd::of_this_machine().is_some();
    if proxmox::uses(daemon) {
        facts.proxmox = Some(match scope {
            Scope::Everything => proxmox::facts(daemon),
            // The advice differs there, even if nothing more is known.
            _ => diagnosis::Proxmox::default(),
        });
    }
    Ok(facts)
}

fn of_cluster(daemon: &Daemon, scope: Scope<'_>) -> Result<Facts, Failure> {
    let client = daemon.admin();
    let unix_ms = |time: Timestamp| u64::try_from(time.as_millisecond()).unwrap_or(0);
    match scope {
        Scope::Node => match client.node() {
            Err(error) if runs_original(daemon, &error) => of_original(daemon),
            state => Ok(local(state?)),
        },
        Scope::History { since, state_dir } => match client.history(unix_ms(since)) {
            Err(error) if runs_original(daemon, &error) => of_original(daemon),
            Err(ClientError::NotRunning { .. }) => {
                let directory = state_dir.join(config::HISTORY_DIRECTORY);
                if !directory.exists() && daemon.is_the_systems() && original_file::is_selected() {
                    return Err(Failure::new(
                        "the original corosync is not running, and keeps no event log: see `journalctl -u corosync`",
                    ));
                }
                let state = stored(&directory, unix_ms(since)).map_err(|error| {
                    let directory = directory.display();
                    Failure::new(format_args!(
                        "the daemon does not answer, and {directory} cannot be read: {error}"
                    ))
                })?;
                Ok(Facts {
                    no_daemon: Some(NoDaemon {
                        last_alive_ms: last_alive_ms(&directory).unwrap_or(0),
                        ..no_daemon::listener(daemon)
                    }),
                    ..local(state)
                })
            }
            members => Ok(members?.into()),
        },
        Scope::Everything => {
            let pacemaker = pacemaker::ask(daemon);
            let since_ms = unix_ms(Timestamp::now()).saturating_sub(EVENTS_MS);
            let mut facts = match client.members(Some(since_ms)) {
                Ok(members) => members.into(),
                // It runs, and has refused.
                Err(error @ ClientError::Daemon(_)) => return Err(error.into()),
                Err(error) if runs_original(daemon, &error) => of_original(daemon)?,
                Err(error) => {
                    return Ok(without_daemon(daemon, &error, since_ms));
                }
            };
            add_machine(daemon, &mut facts);
            facts.pacemaker = pacemaker.wait();
            Ok(facts)
        }
    }
}

fn without_daemon(daemon: &Daemon, error: &ClientError, since_ms: u64) -> Facts {
    let mut state = NodeState::default();
    let is_original = daemon.is_the_systems() && original_file::is_selected();
    // A log that is left from before a rollback says nothing about the original corosync.
    if daemon.is_the_systems() && !is_original {
        let directory = Path::new(original::STATE_DIR).join(config::HISTORY_DIRECTORY);
        state = stored(&directory, since_ms).unwrap_or_default();
    }
    Facts {
        no_daemon: Some(no_daemon::reasons(daemon, error, is_original)),
        original: is_original.then(Original::default),
        ..local(state)
    }
}

/// The daemon writes a file in this directory every few seconds.
fn last_alive_ms(directory: &Path) -> Option<u64> {
    let files = fs::read_dir(directory).ok()?.flatten();
    let times = files.filter_map(|file| file.metadata().ok()?.modified().ok());
    Some(api::milliseconds(
        times.max()?.duration_since(UNIX_EPOCH).ok()?,
    ))
}

/// corosync has no admin socket, so any user can take that name.
fn runs_original(daemon: &Daemon, error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::NotRunning { .. } | ClientError::Impostor(_)
    ) && daemon.is_original()
}

fn of_original(daemon: &Daemon) -> Result<Facts, Failure> {
    let (state, original) = original::state(daemon)?;
    Ok(Facts {
        original: Some(original),
        ..local(state)
    })
}

/// Adds what the daemon's neighbours on this machine are set up to do.
fn add_machine(daemon: &Daemon, facts: &mut Facts) {
    let local = &facts.members.local;
    facts.sbd_hazards = [watchdog::hazards(daemon), objections_of_sbd(daemon, facts)].concat();
    facts.runs_diskless_sbd = watchdog::diskless_sbd(daemon).is_some() && Sbd::is_running();
    facts.has_sbd_file_changed = facts.runs_diskless_sbd && Sbd::has_file_changed();
    facts.fence_reaction_remedies = watchdog::fence_reaction_remedies(daemon);
    if daemon.is_the_systems() {
        // Both are empty without the package or without systemd.
        let ask = |words: &[&str]| program::run(words).unwrap_or_default();
        let running = ask(&["corosync-select", "--running"]);
        facts.is_other_daemon_selected =
            !running.trim().is_empty() && ask(&["corosync-select"]) != running;
        facts.has_conf_manager = MANAGERS.iter().any(|program| Path::new(program).exists());
    }
    if let Some(original) = &mut facts.original {
        let is_whole = local.view.is_quorate && local.view.members.len() == local.nodes.len();
        original.is_ready_for_takeover = Some(takeover::preview(is_whole).is_empty());
        original.ignores = original_file::ignored();
        facts.members.local.host.files = original_file::check();
    }
}

/// What diskless sbd cannot work with in this node's file.
fn objections_of_sbd(daemon: &Daemon, facts: &Facts) -> Vec<Hazard> {
    let Some(sbd) = watchdog::diskless_sbd(daemon) else {
        return Vec::new();
    };
    // A file with errors has a finding of its own.
    let Ok(config) = config::load(Path::new(&facts.members.local.host.config.file)) else {
        return Vec::new();
    };
    let mut objections = Vec::from_iter(
        sbd.objection_to(&config)
            .map(|text| Hazard { text, remedy: None }),
    );
    // corosync ignores the keys that this is about.
    if facts.original.is_none() {
        let is_fast = config.executive.detection == config::FailureDetection::Fast;
        let remedy = is_fast.then_some(Remedy::DetectPatiently);
        objections.extend(
            sbd.objection_to_detection(&config)
                .map(|text| Hazard { text, remedy }),
        );
    }
    objections
}

fn local(local: NodeState) -> Facts {
    Facts::from(Members {
        local,
        ..Members::default()
    })
}

/// This node's event log, from its files. Anything but an event is skipped, such as a last line
/// that a crash has truncated.
fn stored(directory: &Path, since_ms: u64) -> io::Result<NodeState> {
    let mut paths: Vec<_> = fs::read_dir(directory)?
        .flatten()
        .map(|entry| entry.path())
        .collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "jsonl")
    });
    paths.sort_unstable();
    let mut events = Vec::<Event>::new();
    for path in &paths {
        let text = String::from_utf8_lossy(&fs::read(path)?).into_owned();
        events.extend(
            text.lines()
                .filter_map(|line| serde_json::from_str(line).ok())
                .filter(|event: &Event| event.node > 0),
        );
    }
    let is_whole = paths
        .first()
        .is_none_or(|first| first.file_stem() == Some(OsStr::new("00000001")));
    let node = events.last().map_or(0, |event| event.node);
    // Later events may have earlier times, if the clock was set back. The last one is always
    // needed, because it shows how the daemon has ended.
    let first = events
        .iter()
        .position(|event| event.time_ms >= since_ms)
        .unwrap_or(events.len().saturating_sub(1));
    Ok(NodeState {
        node,
        events: events.split_off(first),
        events_omitted: !is_whole && first == 0,
        ..NodeState::default()
    })
}
