//! One node's part of `corosyncctl restart`. It runs as `corosync-restart.service`, so it does not
//! depend on that command.
//!
//! The daemon asks for it by creating a file. `corosync-restart.path` starts the service as long as
//! that file or one of the agent's own exists, so the node also returns to service after a crash of
//! the agent or a reboot.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use corosync_client::admin::{Command, NodeState};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    journal,
    unit::{COROSYNC, PACEMAKER, SBD},
};
use crate::{
    Failure,
    local_daemon::Daemon,
    pacemaker::{
        self,
        standby::{self, Evacuation},
    },
    program::{self, poll},
    proxmox::{
        self,
        pmxcfs::{self, RECONNECT_MAX},
    },
    say, watchdog,
};

/// It is in the daemon's directory, so only its existence counts.
const REQUEST: &str = "/var/lib/corosync/restart";
const JOURNAL: &str = "/var/lib/corosync-agent/restart.json";
/// The daemon passes these two on to `corosyncctl`.
const STEP: &str = "/var/lib/corosync-agent/status/step";
const FAILURE: &str = "/var/lib/corosync-agent/status/failure";

/// The daemon's exit status after its machine was restored from a memory snapshot.
const EXIT_RESTORED: &str = "32";

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long resources may take to stop and start. Pacemaker's unit allows as much for a shutdown.
const TRANSITION_MAX: Duration = Duration::from_secs(30 * 60);
/// How long pacemaker may be idle before it acts on the standby, beyond its `transition-delay`.
const REACTION_MAX: Duration = Duration::from_secs(30);
/// After this time and a stall of the ring, pacemaker starts without quorum.
const QUORUM_MAX: Duration = Duration::from_secs(30);
/// How long a busy member may take to report its state.
const REPORT_MAX: Duration = Duration::from_secs(3);

/// What the agent has to undo. It is stored before the step.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
enum RestartPhase {
    InStandby,
    PacemakerStopped,
}

pub(super) fn run() -> Result<(), Failure> {
    // After a failure, a file that starts this service may still be there.
    serve().inspect_err(|_| thread::sleep(RETRY_INTERVAL))
}

fn serve() -> Result<(), Failure> {
    let exists = |path| fs::symlink_metadata(path).is_ok();
    if exists(JOURNAL) || exists(STEP) {
        conclude(Err(Failure::new("its agent was interrupted")))?;
    }
    // Only a compromised daemon would leave a directory there. It is no request.
    if Path::new(REQUEST).is_dir() {
        fs::remove_dir_all(REQUEST)?;
    }
    if exists(REQUEST) {
        // The step comes first, so that the tool never sees a moment without either.
        set_step("checking whether it can restart");
        journal::remove(REQUEST)?;
        conclude(restart())?;
    }
    start_after_snapshot()
}

/// Returns the node to service, however far the restart has come, and tells the tool the result.
fn conclude(mut result: Result<(), Failure>) -> Result<(), Failure> {
    if let Some(phase) = journal::load(JOURNAL)? {
        if let Err(failure) = &result {
            failure.tell();
        }
        result = result.and(resume(phase));
        journal::remove(JOURNAL)?;
        result = result.and_then(|()| await_resources());
    }
    if let Err(failure) = result {
        // This fails if the daemon is down, and then the other members are right to wait for it.
        drop(Daemon::default().admin().run(&Command::CancelRestart));
        report_failure(&failure.message);
    }
    journal::remove(STEP)
}

fn restart() -> Result<(), Failure> {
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
                "a client other than pacemaker must approve its shutdown",
            ));
        }
        if proxmox::is_installed() {
            return restart_under_pmxcfs(&daemon, &state);
        }
        set_step("restarting corosync");
        return COROSYNC.job("restart");
    }

    set_step("waiting for pacemaker to be idle");
    standby::check()?;
    journal::store(JOURNAL, &RestartPhase::InStandby)?;
    set_step("in standby, and its resources are moving");
    standby::begin()?;
    await_evacuation(&daemon, &state)?;

    // Each stop can take long. If another node fails meanwhile, this one is needed.
    check_dispensable(&daemon, &state)?;
    journal::store(JOURNAL, &RestartPhase::PacemakerStopped)?;
    set_step("stopping pacemaker");
    PACEMAKER.job("stop")?;
    check_dispensable(&daemon, &state)?;
    set_step("restarting corosync");
    // Unlike an exit of the daemon, this also stops sbd, so the node is not reset.
    COROSYNC
        .job("restart")
        .map_err(|_| Failure::new("corosync has failed to start: see journalctl -u corosync there"))
}

/// The node leaves only when the others have all its writes, and is back when it has all of theirs.
fn restart_under_pmxcfs(daemon: &Daemon, before: &NodeState) -> Result<(), Failure> {
    set_step("checking pmxcfs");
    poll(RECONNECT_MAX, || {
        pmxcfs::check_joined(daemon, before.view.members.clone())
    })?;
    pmxcfs::check_none_hung(daemon)?;
    pmxcfs::check_synchronised(before.node)?;
    check_dispensable(daemon, before)?;

    set_step("restarting corosync");
    COROSYNC.job("restart")?;
    set_step("waiting for pmxcfs to synchronise");
    await_quorum();
    poll(2 * RECONNECT_MAX, || {
        pmxcfs::check_joined(daemon, before.view.members.clone())?;
        pmxcfs::check_synchronised(before.node)
    })
}

fn await_evacuation(daemon: &Daemon, before: &NodeState) -> Result<(), Failure> {
    let start = Instant::now();
    let mut last_busy = start;
    while start.elapsed() < TRANSITION_MAX {
        let now = daemon.admin().node()?;
        check_members(before, |node| now.is_member(node))?;
        match standby::evacuation()? {
            Evacuation::Done => return Ok(()),
            Evacuation::Busy => last_busy = Instant::now(),
            Evacuation::Stuck {
                resource,
                transition_delay,
            } if last_busy.elapsed() >= transition_delay + REACTION_MAX => {
                return Err(Failure::new(format_args!(
                    "pacemaker does not move {resource} away: see crm_mon"
                )));
            }
            Evacuation::Stuck { .. } => {}
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(
        "pacemaker is still moving its resources: see crm_mon",
    ))
}

/// Succeeds if the cluster can do without this node now.
fn check_dispensable(daemon: &Daemon, before: &NodeState) -> Result<(), Failure> {
    let node = before.node.to_string();
    program::run(&["corosyncctl", "quorum", "what-if", "--lost", &node])
        .map_err(|_| Failure::new("the other nodes would now have no quorum without it"))?;
    // A node that has just lost power is still a member, so each one has to answer.
    poll(REPORT_MAX, || {
        let all = daemon.admin().members(None)?;
        check_members(before, |node| all.states().any(|state| state.node == node))
    })
}

fn check_members(before: &NodeState, is_present: impl Fn(u32) -> bool) -> Result<(), Failure> {
    if before.view.members.iter().copied().all(is_present) {
        return Ok(());
    }
    Err(Failure::new(
        "another node has failed or left in the meantime: see `corosyncctl status`",
    ))
}

/// Brings pacemaker on this node back online.
fn resume(phase: RestartPhase) -> Result<(), Failure> {
    if phase == RestartPhase::PacemakerStopped {
        set_step("waiting for corosync to start");
        while !COROSYNC.is_active()? {
            thread::sleep(POLL_INTERVAL);
        }
        // This waits for a restart that is under way.
        COROSYNC.job("start")?;
        await_quorum();
        set_step("starting pacemaker");
        PACEMAKER.job("start")?;
    } else {
        set_step("leaving standby");
    }
    await_pacemaker(standby::end)
}

/// If another node has just failed, the daemon is alone until that one is evicted. A pacemaker that
/// starts meanwhile never sees it leave. As controller, it would send it actions instead of fencing
/// it, and wait for their timeouts.
fn await_quorum() {
    let start = Instant::now();
    while let Ok(state) = Daemon::default().admin().node() {
        let stall_max = 2 * Duration::from_millis(state.ring.peer_timeout_ms);
        if state.view.is_quorate || start.elapsed() >= QUORUM_MAX + stall_max {
            return;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The next node's resources may need those that start here, such as an instance to promote.
fn await_resources() -> Result<(), Failure> {
    set_step("online, and its resources are starting");
    await_pacemaker(|| pacemaker::idle_cib().map(drop))
}

/// Repeats a step until it succeeds, as long as pacemaker runs.
fn await_pacemaker(step: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
    let start = Instant::now();
    while !PACEMAKER.is_inactive()? && !PACEMAKER.has_failed()? {
        let result = step();
        if result.is_ok() || start.elapsed() >= TRANSITION_MAX {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(
        "pacemaker does not run there: see systemctl status pacemaker",
    ))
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

fn set_step(text: &str) {
    publish(STEP, text);
}

fn report_failure(text: &str) {
    // With the time, so that the tool can tell it from an earlier one.
    publish(FAILURE, &format!("at {:.3}, {text}", Timestamp::now()));
}

fn publish(path: &str, text: &str) {
    say(text);
    // A full disk must not keep the node in standby.
    if let Err(failure) = journal::write(path, text) {
        failure.tell();
    }
}
