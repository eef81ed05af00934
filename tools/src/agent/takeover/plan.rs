//! The steps of a takeover on this node, and their journal.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use config::sbd::Sbd;
use serde::{Deserialize, Serialize};

use super::{Implementation, Reply, leader_lease::lock, ring};
use crate::{
    Failure,
    agent::{
        journal,
        unit::{COROSYNC, PACEMAKER, Unit},
    },
    node_list,
    pacemaker::{Ending, Maintenance},
    program::{poll, run},
    proxmox::{self, HaManager, pmxcfs},
};

/// A takeover that has begun.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Plan {
    pub(super) target: Implementation,
    /// The size of the cluster.
    pub(super) nodes: usize,
    /// See [`ring::start_time`]. Later, there may be no daemon to ask.
    pub(super) start_time: Duration,
    /// The units beside pacemaker that stop with the daemon, and were running.
    services: BTreeSet<String>,
    state_dir: String,
    /// `None` if pacemaker was not running.
    maintenance: Option<Maintenance>,
    /// The agent has stopped pacemaker, and has not started it again.
    is_suspended: bool,
}

const JOURNAL: &str = "/var/lib/corosync-agent/takeover.json";
const LOCK: &str = "/run/corosync-takeover.lock";
const AT_BOOT: &str = "/etc/tmpfiles.d/corosync-takeover.conf";
const FOLLOWER: Unit<'_> = Unit("corosync-takeover.service");

impl Plan {
    pub(super) fn exists() -> bool {
        Path::new(JOURNAL).exists()
    }

    pub(super) fn begin(target: Implementation, nodes: usize) -> Result<(), Failure> {
        let _lock = lock(LOCK)?;
        let maintenance = if PACEMAKER.is_active()? {
            Some(Maintenance::prepare()?)
        } else {
            None
        };
        let state_dir = node_list::text(&ring::daemon().cmap()?, "system.state_dir")?;
        let state_dir = state_dir.unwrap_or_else(|| "/var/lib/corosync".to_owned());
        let at_boot = removal_at_boot(&state_dir)?;
        if ring::running()? == Some(Implementation::Corosync) {
            // They are from before a rollback, and the nodes may have changed since.
            journal::remove(Path::new(&state_dir).join("votes"))?;
        }
        let plan = Self {
            target,
            nodes,
            start_time: ring::start_time(nodes)?,
            services: running_services()?,
            state_dir,
            maintenance,
            is_suspended: false,
        };
        FOLLOWER.job("enable")?;
        plan.store()?;
        journal::write(AT_BOOT, &at_boot)?;
        // Without its link after a power failure, the node would stay with a daemon that the others
        // have left.
        run(&["sync", "/etc/systemd/system/multi-user.target.wants"])?;
        FOLLOWER.job("restart")
    }

    /// Runs a step. The leader's agent and the follower take turns.
    pub(super) fn with<T>(
        step: impl FnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let _lock = lock(LOCK)?;
        step(
            &mut journal::load(JOURNAL)?
                .ok_or_else(|| Failure::new("no takeover is under way on this node"))?,
        )
    }

    /// Returns what it has done.
    pub(super) fn maintain(&self) -> Result<Vec<String>, Failure> {
        let mut done = Vec::new();
        if HaManager::of_this_machine().disarm()? {
            done.push("the HA manager is disarmed: guests keep running unmanaged".to_owned());
        }
        if self.maintenance.is_some() {
            Maintenance::begin()?;
            done.push(
                "pacemaker is in maintenance mode: resources keep running unmanaged".to_owned(),
            );
        }
        Ok(done)
    }

    pub(super) fn save(&mut self) -> Result<(), Failure> {
        let Some(maintenance) = &mut self.maintenance else {
            return Ok(());
        };
        maintenance.save()?;
        self.store()
    }

    pub(super) fn suspend(&mut self) -> Result<(), Failure> {
        // The daemons do not stop at the same moment, and the pmxcfs that has missed the last
        // writes may be the first to reconnect.
        if proxmox::is_installed() {
            pmxcfs::block_writes()?;
        }
        if self.maintenance.is_none() {
            return Ok(());
        }
        // If the leader has paused for some seconds, the nodes have given the takeover up.
        Maintenance::confirm()?;
        self.is_suspended = true;
        self.store()?;
        PACEMAKER.job("stop")
    }

    /// Whether the daemon may stop. Once pacemaker runs again, the maintenance can end at any
    /// moment without this node's knowledge. If the node then fails, sbd must stay armed.
    pub(super) fn may_switch(&self) -> bool {
        self.maintenance.is_none() || self.is_suspended
    }

    /// Stops the daemon and all services that need it, and starts `daemon` with the same services,
    /// unless it runs already.
    pub(super) fn switch(&self, daemon: Implementation) -> Result<(), Failure> {
        if !self.may_switch() {
            return Err(Failure::new(
                "pacemaker has been started again in the meantime",
            ));
        }
        select(daemon)?;
        if ring::running()? == Some(daemon) {
            return Ok(());
        }
        // Writes are allowed again if the leader has paused, or the node has rebooted. It is too late
        // to refuse: the other nodes may have switched.
        if proxmox::is_installed()
            && let Err(failure) = pmxcfs::block_writes()
        {
            failure.tell();
        }
        self.stop_daemon()?;
        // Each daemon would misread the other one's files.
        for entry in fs::read_dir(&self.state_dir)
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with("ringid_") {
                journal::remove(entry.path())?;
            }
        }
        COROSYNC.begin_start()?;
        self.services
            .iter()
            .try_for_each(|service| Unit(service).begin_start())
    }

    fn stop_daemon(&self) -> Result<(), Failure> {
        if !self.needs_sbd() {
            return COROSYNC.job("stop");
        }
        // It runs if the node has rebooted.
        PACEMAKER.job("stop")?;
        for service in self.services.union(&running_services()?) {
            Unit(service).job("stop")?;
        }
        COROSYNC.stop_alone()
    }

    /// Whether sbd must keep running, because the other nodes may fence this one through its disk.
    /// An sbd that starts discards such a message. Without a disk, it would reset the node when the
    /// daemon stops.
    pub(super) fn needs_sbd(&self) -> bool {
        self.maintenance.is_some() && Sbd::of_this_machine().is_some_and(|sbd| !sbd.is_diskless)
    }

    pub(super) fn resume(&mut self) -> Result<(), Failure> {
        resume_pmxcfs()?;
        if !self.is_suspended {
            return Ok(());
        }
        PACEMAKER.begin_start()?;
        self.is_suspended = false;
        self.store()
    }

    pub(super) fn restore(&mut self) -> Result<(), Failure> {
        match &mut self.maintenance {
            Some(maintenance) if !maintenance.is_restored() => maintenance.restore()?,
            _ => return Ok(()),
        }
        self.store()
    }

    pub(super) fn give_up_absent_nodes(&mut self) -> Result<(), Failure> {
        let Some(maintenance) = &mut self.maintenance else {
            return Ok(());
        };
        let result = maintenance.give_up_absent_nodes();
        // After a failure, too: the nodes before that one must not be fenced again.
        self.store()?;
        result
    }

    pub(super) fn supervise(&self) -> Result<Reply, Failure> {
        let mut done = Vec::new();
        match self.maintenance.as_ref().map(Maintenance::try_end) {
            Some(Ending::Waits(reason)) => return Err(Failure::new(reason)),
            Some(Ending::WouldHarm(harm)) => return Ok(Reply::WouldHarm(harm)),
            Some(Ending::Ended) => {
                done.push(
                    "the maintenance has ended: pacemaker manages the resources again".to_owned(),
                );
            }
            None => {}
        }
        if HaManager::of_this_machine().arm()? {
            done.push("the HA manager is armed again".to_owned());
        }
        Ok(Reply::Done(done))
    }

    /// This node stays with the daemon that runs.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        // A switch may have been interrupted after the selection, or in the middle of it.
        if let Some(daemon) = ring::running()? {
            select(daemon)?;
        }
        if proxmox::is_installed() {
            pmxcfs::allow_writes()?;
        }
        journal::remove(AT_BOOT)?;
        // The follower ends when the journal is gone.
        journal::remove(JOURNAL)?;
        FOLLOWER.job("disable")
    }

    fn store(&self) -> Result<(), Failure> {
        journal::store(JOURNAL, self)
    }
}

/// Whether sbd has outlived the daemon because of a switch, and not because of a failure. It takes
/// no lock, because a step may be waiting for the daemon's start.
pub(crate) fn keeps_sbd_running() -> bool {
    let Ok(Some(plan)) = journal::load::<Plan>(JOURNAL) else {
        return false;
    };
    plan.is_suspended && plan.needs_sbd() && PACEMAKER.is_inactive().unwrap_or(false)
}

/// Allows writes to `/etc/pve` again, once the pmxcfs of all members have met. Until then, this one
/// may lack the latest data.
pub(super) fn resume_pmxcfs() -> Result<(), Failure> {
    if !proxmox::is_installed() {
        return Ok(());
    }
    let members = ring::quorate_members().ok_or_else(|| Failure::new("there is no quorum"))?;
    // One that stays away has failed, and the others must not be reset for it.
    if let Err(failure) = poll(pmxcfs::RECONNECT_MAX, || {
        pmxcfs::check_joined(&ring::daemon(), members.clone())
    }) {
        failure.tell();
    }
    pmxcfs::allow_writes()
}

/// Selects a daemon for the next start, and leaves the running one alone.
fn select(daemon: Implementation) -> Result<(), Failure> {
    run(&["corosync-select", "--force", daemon.name()]).map(drop)
}

fn running_services() -> Result<BTreeSet<String>, Failure> {
    let mut services = BTreeSet::new();
    for name in COROSYNC
        .property("RequiredBy,BoundBy,ConsistsOf")?
        .split_whitespace()
    {
        // Some, such as sbd, start with corosync and never on request.
        if name != PACEMAKER.0
            && Unit(name).is_active()?
            && Unit(name).property("RefuseManualStart")? == "no"
        {
            services.insert(name.to_owned());
        }
    }
    Ok(services)
}

/// A line for systemd-tmpfiles. A node that reboots in the middle of a switch may have the other
/// daemon's ring number.
fn removal_at_boot(state_dir: &str) -> Result<String, Failure> {
    // The path comes from the daemon, and a second line could write any file.
    if !state_dir
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "_./@+-".contains(letter))
    {
        return Err(Failure::new(
            "system.state_dir has other characters than letters, digits and _./@+-",
        ));
    }
    Ok(format!("r! {state_dir}/ringid_*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_daemon_cannot_add_an_instruction_for_the_next_boot() {
        assert_eq!(
            removal_at_boot("/srv/state").unwrap(),
            "r! /srv/state/ringid_*"
        );
        assert!(
            removal_at_boot("/x\nw /etc/passwd").is_err()
                && removal_at_boot("/etc/passwd ").is_err()
        );
    }
}
