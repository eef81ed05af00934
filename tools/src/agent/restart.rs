//! One node's part of `corosyncctl restart`. It runs as `corosync-restart.service`, so it does not
//! depend on that command.
//!
//! The daemon asks for it by creating a file. `corosync-restart.path` starts the service as long as
//! that file or the journal exists, so a maintenance also ends after a crash of the agent or a
//! reboot.

use std::{fs, thread, time::Duration};

use corosync_client::admin::Command;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    journal,
    unit::{COROSYNC, PACEMAKER, SBD},
};
use crate::{
    Failure,
    local_daemon::Daemon,
    pacemaker::{Ending, HOW_TO_END, Maintenance},
    program, say, watchdog,
};

/// It is in the daemon's directory, so only its existence counts.
const REQUEST: &str = "/var/lib/corosync/restart";
const JOURNAL: &str = "/var/lib/corosync-agent/restart.json";
/// The daemon passes these two on to `corosyncctl`.
const STEP: &str = "/var/lib/corosync-agent/status/step";
const FAILURE: &str = "/var/lib/corosync-agent/status/failure";

/// The daemon's exit status after its machine was restored from a memory snapshot.
const EXIT_RESTORED: &str = "32";

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The interval while only an administrator can help.
const HELD_INTERVAL: Duration = Duration::from_secs(2);

/// A restart under pacemaker whose maintenance may have begun.
#[derive(Debug, Deserialize, Serialize)]
struct Restart {
    maintenance: Maintenance,
    /// The agent has stopped pacemaker, and still has to start it.
    owes_pacemaker: bool,
}

pub(super) fn run() -> Result<(), Failure> {
    if fs::symlink_metadata(REQUEST).is_ok() {
        // The step comes first, so that the tool never sees a moment without either.
        set_step("checking whether it can restart");
        journal::remove(REQUEST)?;
        if let Err(failure) = restart() {
            // This fails if the daemon is down, and then the other members are right to wait for
            // it.
            drop(Daemon::default().admin().run(&Command::CancelRestart));
            report_failure(&failure.message);
        }
    }
    if let Some(restart) = journal::load(JOURNAL)? {
        finish(restart)?;
    }
    journal::remove(STEP)?;
    start_after_snapshot()
}

fn restart() -> Result<(), Failure> {
    if fs::exists(JOURNAL).unwrap_or(true) {
        return Err(Failure::new(
            "its previous restart has not ended pacemaker's maintenance yet",
        ));
    }
    let daemon = Daemon::default();
    if let Some(objection) = watchdog::objection_to_leaving(&daemon) {
        return Err(Failure::new(objection));
    }
    let state = daemon.admin().node()?;
    if !PACEMAKER.is_active()? {
        // A pacemaker that has failed may have left resources running, for which sbd must reset
        // this node.
        if !PACEMAKER.is_inactive()? {
            return Err(Failure::new(
                "pacemaker is starting, stopping or has failed: see systemctl status pacemaker",
            ));
        }
        if state.is_shutdown_tracked {
            return Err(Failure::new(
                "a client other than pacemaker must approve its shutdown: stop that first",
            ));
        }
        set_step("restarting corosync");
        return COROSYNC.job("restart");
    }

    set_step("waiting for pacemaker to be idle");
    let maintenance = Maintenance::prepare(&format!("node-{}", state.node))?;
    let mut restart = Restart {
        maintenance,
        owes_pacemaker: false,
    };
    journal::store(JOURNAL, &restart)?;
    set_step("beginning pacemaker's maintenance");
    restart.maintenance.begin()?;
    restart.maintenance.save()?;
    // The daemons have checked this, but that may be minutes ago.
    program::run(&[
        "corosyncctl",
        "quorum",
        "what-if",
        "--lost",
        &state.node.to_string(),
    ])
    .map_err(|_| Failure::new("the other nodes would now have no quorum without it"))?;
    restart.owes_pacemaker = true;
    journal::store(JOURNAL, &restart)?;
    set_step("restarting corosync and pacemaker");
    restart.maintenance.confirm()?;
    // Unlike an exit of the daemon, this stops pacemaker and sbd first, so the node is neither
    // fenced nor reset.
    COROSYNC.job("restart").map_err(|_| {
        Failure::new(
            "corosync has not started again: see journalctl -u corosync there. Pacemaker stays in \
             maintenance mode until you have started it",
        )
    })
}

/// Waits without a limit until the maintenance has ended.
fn finish(mut restart: Restart) -> Result<(), Failure> {
    if restart.owes_pacemaker {
        set_step("waiting for corosync to start");
        while !COROSYNC.is_active()? {
            thread::sleep(POLL_INTERVAL);
        }
        // This waits for a restart that is under way. It also starts pacemaker if the daemon's
        // first start has failed.
        COROSYNC.job("start")?;
        PACEMAKER.job("start")?;
        restart.owes_pacemaker = false;
        journal::store(JOURNAL, &restart)?;
    }
    loop {
        let ending = match restart.maintenance.restore() {
            Ok(()) => restart.maintenance.try_end(),
            Err(failure) => Ending::Waits(failure.message),
        };
        match ending {
            Ending::Ended => break,
            Ending::Waits(reason) => {
                set_step(&format!("in maintenance mode, because {reason}"));
                thread::sleep(POLL_INTERVAL);
            }
            Ending::WouldHarm(harm) => {
                if set_step(&format!("in maintenance mode, because {harm}")) {
                    report_failure(&format!(
                        "pacemaker stays in maintenance mode, because {harm}"
                    ));
                    say(HOW_TO_END);
                }
                thread::sleep(HELD_INTERVAL);
            }
        }
    }
    say("pacemaker's maintenance has ended");
    journal::remove(JOURNAL)
}

/// corosync rejoins after a memory snapshot, whereas this daemon has to become a new incarnation.
/// Under pacemaker, fencing does that.
fn start_after_snapshot() -> Result<(), Failure> {
    let was_restored =
        COROSYNC.has_failed()? && COROSYNC.property("ExecMainStatus")? == EXIT_RESTORED;
    if was_restored && PACEMAKER.is_inactive()? && SBD.is_inactive()? {
        say("starting the daemon again, because its machine was restored from a memory snapshot");
        program::run(&["systemctl", "start", "--no-block", COROSYNC.0])?;
    }
    Ok(())
}

/// Returns whether it differs from the previous step.
fn set_step(text: &str) -> bool {
    let is_new = !fs::read_to_string(STEP).is_ok_and(|last| last.trim_end() == text);
    if is_new {
        publish(STEP, text);
    }
    is_new
}

fn report_failure(text: &str) {
    // With the time, so that the tool can tell it from an earlier one.
    publish(FAILURE, &format!("at {:.3}, {text}", Timestamp::now()));
}

fn publish(path: &str, text: &str) {
    say(text);
    // A full disk must not keep the cluster in maintenance mode.
    if let Err(failure) = journal::write(path, text) {
        failure.tell();
    }
}
