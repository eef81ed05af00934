//! Pacemaker's maintenance mode, in which the daemon and pacemaker can stop while resources keep
//! running. The takeover uses it. A restart uses [`standby`].
//!
//! ```text
//! prepare -> begin -> save -> (pacemaker stops and starts) -> restore -> try_end, until it has ended
//! ```
//!
//! **The maintenance ends only if that harms nothing.** Every node that was online is online again,
//! and the scheduler would stop, demote, move and fence nothing, and start only what a probe has
//! found dead. So state that [`Snapshot`] does not know of costs an administrator's attention, but
//! no resource.
//!
//! **After a failure, it ends as soon as nothing can run twice.** Recovery may have to restart
//! healthy resources, so that no longer counts as harm. A missing node is fenced first.
//!
//! The maintenance is a property set of its own in the CIB, so deleting it ends no maintenance of
//! an administrator. It covers the whole cluster: pacemaker forgets the resources of a node that
//! restarts in single-node maintenance, and would start them on other nodes, too.

mod cib;
mod fencing;
mod properties;
mod scheduler;
mod snapshot;
pub(crate) mod standby;
mod status;
mod xml;

use std::{collections::BTreeSet, time::Duration};

use config::sbd::Sbd;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    cib::Cib,
    fencing::{FencingSettings, WatchdogWait},
    status::is_fencing_enabled,
};
use self::{
    cib::Placement,
    scheduler::Veto,
    snapshot::Snapshot,
    status::{ActiveResource, ClusterStatus},
};
use crate::{
    Failure, join,
    program::{Program, poll, run},
    say,
};

/// One node's record of a maintenance. Its caller stores it before [`begin`](Self::begin), and
/// whenever it has changed.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Maintenance {
    /// The nodes that were online. Pacemaker takes the resources of a node that has left for
    /// stopped, so while one of these is missing, it would start them a second time.
    nodes: BTreeSet<String>,
    /// Those of them that have been fenced since, or that have failed without resources.
    given_up: BTreeSet<String>,
    /// What was running.
    resources: Vec<ActiveResource>,
    /// [`save`](Self::save) has succeeded. Until it has on all nodes, pacemaker stops on none.
    is_saved: bool,
    /// Fencing is enabled, and no maintenance of an administrator suspends it.
    may_fence: bool,
    /// `Some` from the stop of pacemaker until it has all of that back.
    snapshot: Option<Snapshot>,
}

/// The result of an attempt to end the maintenance.
#[derive(Debug)]
pub(crate) enum Ending {
    Ended,
    /// Pacemaker is still starting or busy, or a node is missing.
    Waits(String),
    /// Pacemaker would do this.
    WouldHarm(String),
}

/// The id of the property set.
const SET: &str = "corosync-maintenance";

/// What an administrator can do about a maintenance that does not end.
pub(crate) const HOW_TO_END: &str = "The maintenance ends by itself when that is resolved. Ending \
    it by hand can start a resource twice, if it runs on a node that is missing or that pacemaker \
    does not probe; see \"If the maintenance does not end\" in \
    /usr/share/doc/corosync-rs/migrating-from-corosync.md";

const IDLE_MAX: Duration = Duration::from_secs(60);
/// Only against a hang: pacemaker has a timeout for each fence device.
const FENCING_MAX: Duration = Duration::from_secs(600);

impl Maintenance {
    /// Waits until pacemaker is idle. It changes nothing.
    pub(crate) fn prepare() -> Result<Self, Failure> {
        let cib = idle_cib_soon()?;
        if let Some(objection) = cib.objection_to_maintenance() {
            return Err(Failure::new(objection));
        }
        let status = ClusterStatus::read()?;
        Ok(Self {
            nodes: cib.online,
            given_up: BTreeSet::new(),
            resources: status.resources,
            is_saved: false,
            may_fence: status.fences && !status.is_in_maintenance,
            snapshot: None,
        })
    }

    /// Puts the cluster into maintenance mode. It may be in that mode after a failure, too.
    pub(crate) fn begin() -> Result<(), Failure> {
        // A pacemaker that starts waits for dc-deadtime before it elects a controller. No latecomer
        // is fenced in this mode.
        let set = format!(
            r#"<cluster_property_set id="{SET}" score="INFINITY">
                 <nvpair id="{SET}-mode" name="maintenance-mode" value="true"/>
                 <nvpair id="{SET}-deadtime" name="dc-deadtime" value="2s"/>
               </cluster_property_set>"#
        );
        let cib = idle_cib_soon()?;
        if !cib.has_maintenance {
            run(&[
                "cibadmin",
                "--create",
                "--scope",
                "crm_config",
                "--xml-text",
                &set,
            ])?;
        }
        if cib.overrides_maintenance {
            // pcs and crmsh leave this behind. It is the default, but it would take precedence.
            let path = "//cluster_property_set[@id='cib-bootstrap-options']\
                        /nvpair[@name='maintenance-mode']";
            run(&["cibadmin", "--delete", "--xpath", path])?;
        }
        idle_cib_soon()?;
        Self::confirm()
    }

    /// Succeeds if pacemaker can stop now without stopping a resource.
    pub(crate) fn confirm() -> Result<(), Failure> {
        if !Cib::read()?.has_maintenance {
            return Err(Failure::new(
                "pacemaker has left the maintenance mode in the meantime",
            ));
        }
        if !ClusterStatus::read()?.is_in_maintenance {
            return Err(Failure::new(
                "another setting of maintenance-mode in the CIB takes precedence",
            ));
        }
        Ok(())
    }

    /// Remembers what pacemaker forgets when it stops on this node.
    pub(crate) fn save(&mut self) -> Result<(), Failure> {
        let cib = Cib::read()?;
        // A node that has come online before the maintenance began may have resources.
        self.nodes.extend(cib.online.iter().cloned());
        if let Some(node) = self.missing(&cib).first() {
            return Err(Failure::new(format_args!("pacemaker has lost {node}")));
        }
        self.resources = ClusterStatus::read()?.resources;
        self.is_saved = true;
        self.snapshot = Some(Snapshot::take(&cib, &local_name()?));
        Ok(())
    }

    /// Whether [`restore`](Self::restore) has nothing left to do.
    pub(crate) fn is_restored(&self) -> bool {
        self.snapshot.is_none()
    }

    /// Gives that back to pacemaker. Fails until the CIB has all of it.
    pub(crate) fn restore(&mut self) -> Result<(), Failure> {
        if let Some(snapshot) = &self.snapshot {
            let cib = Cib::read()
                .map_err(|_| Failure::new("pacemaker has not started on this node yet"))?;
            snapshot.restore_attributes(&cib)?;
            // After the end, an absent ticket is one that an administrator has removed.
            if cib.has_maintenance {
                snapshot.restore_tickets(&cib)?;
            }
        }
        self.snapshot = None;
        Ok(())
    }

    /// Fences the nodes that are not in the ring, so that the maintenance can end without them.
    /// Only the designated controller does, or a node would be fenced once by each survivor.
    pub(crate) fn give_up_absent_nodes(&mut self) -> Result<(), Failure> {
        let cib = idle_cib()?;
        if !self.is_saved
            || !cib.has_maintenance
            || cib.overrides_maintenance
            || cib.controller != Some(local_name()?)
        {
            return Ok(());
        }
        for node in self.missing(&cib).difference(&cib.members) {
            if self.resources.iter().any(|it| it.node == *node) {
                self.fence(&cib, node)?;
            }
            self.given_up.insert(node.clone());
        }
        Ok(())
    }

    /// Ends the maintenance if that harms nothing.
    pub(crate) fn try_end(&self) -> Ending {
        self.end()
            .unwrap_or_else(|failure| Ending::Waits(failure.message))
    }

    fn end(&self) -> Result<Ending, Failure> {
        let cib = idle_cib()?;
        if !cib.has_maintenance {
            return Ok(Ending::Ended);
        }
        // With maintenance-mode=false, an administrator has ended it already.
        if !cib.overrides_maintenance
            && let Some(obstacle) = self.obstacle(&cib)?
        {
            return Ok(obstacle);
        }
        // Only from the version that the scheduler has seen: a node may have begun to leave since.
        let path = format!(
            "{}/configuration/crm_config/cluster_property_set[@id='{SET}']",
            cib.version_xpath
        );
        run(&["cibadmin", "--delete", "--xpath", &path])?;
        if Cib::read()?.has_maintenance {
            return Ok(Ending::Waits("the CIB is still changing".to_owned()));
        }
        Ok(Ending::Ended)
    }

    /// Why the maintenance has to continue.
    fn obstacle(&self, cib: &Cib) -> Result<Option<Ending>, Failure> {
        let missing = self.missing(cib);
        if !missing.is_empty() {
            // Pacemaker still knows what ran there, and sbd is armed: an ordinary failure.
            if !self.is_saved && missing.is_disjoint(&cib.shut_down) {
                return Ok(None);
            }
            return Ok(Some(Ending::Waits(format!(
                "pacemaker is not back on {}, where resources may still run",
                join(&missing, ", ")
            ))));
        }
        let status = ClusterStatus::read()?;
        let mut needs_recovery = !self.given_up.is_empty();
        let mut placement = Placement::new();
        for resource in self.resources.iter().filter(|it| !it.has_failed) {
            let nodes = placement.entry(resource.name.clone()).or_default();
            if !self.given_up.contains(&resource.node) {
                nodes.insert(resource.node.clone());
            }
            let probed = cib.probed.get(&resource.name);
            let is_probed = probed.is_some_and(|nodes| nodes.contains(&resource.node));
            needs_recovery |= is_probed && !status.still_runs(resource);
        }
        let veto = if needs_recovery {
            Veto::SecondStart
        } else {
            Veto::AnyInterruption
        };
        let harm = scheduler::harmful_actions(cib, &placement, veto)?;
        Ok((!harm.is_empty()).then(|| Ending::WouldHarm(format!("it would {}", harm.join(", ")))))
    }

    /// The nodes for which the maintenance waits.
    fn missing(&self, cib: &Cib) -> BTreeSet<String> {
        let awaited = self.nodes.difference(&self.given_up);
        awaited
            .filter(|node| !cib.online.contains(*node))
            .cloned()
            .collect()
    }

    /// Returns when a node is certainly off, although its pacemaker may have been stopped.
    fn fence(&self, cib: &Cib, node: &str) -> Result<(), Failure> {
        let refusal = |why: &str| {
            Err(Failure::new(format_args!(
                "{node} is missing and may still run resources, but {why}. {HOW_TO_END}"
            )))
        };
        if !self.may_fence {
            return refusal("fencing was disabled, or suspended by your own maintenance");
        }
        // Pacemaker would report success after a mere wait, even beside a device that has failed.
        let trusts_watchdog = cib.fencing.may_wait_for_watchdog();
        if trusts_watchdog || Sbd::of_this_machine().is_some_and(|sbd| sbd.is_diskless) {
            return refusal("sbd's watchdog does not reset a node whose pacemaker has stopped");
        }
        say(&format!(
            "fencing {node}, which has failed during the takeover"
        ));
        let action = if cib.fencing.powers_off {
            "--fence"
        } else {
            "--reboot"
        };
        Program::new(&["stonith_admin", action, node])
            .within(FENCING_MAX)
            .run()
            .map(drop)
    }
}

/// The CIB at a moment when this node is a member of a quorate partition, and pacemaker has nothing
/// to do.
pub(crate) fn idle_cib() -> Result<Cib, Failure> {
    // Read first: a node that has joined by now has also been probed when the controller is idle
    // afterwards.
    let before = Cib::read()?;
    if !before.has_quorum || !before.online.contains(&local_name()?) {
        return Err(Failure::new(
            "pacemaker on this node has not joined a quorate cluster",
        ));
    }
    let controller = before
        .controller
        .ok_or_else(|| Failure::new("pacemaker is electing its controller"))?;
    let state = Program::new(&["crmadmin", "--status", &controller])
        .within(ANSWER_MAX)
        .run()?;
    let cib = Cib::read()?;
    if !state.contains("S_IDLE") || cib.online != before.online {
        return Err(Failure::new("pacemaker is busy: see crm_mon"));
    }
    Ok(cib)
}

/// Whether a takeover has pacemaker in maintenance mode. `false` if pacemaker does not
/// answer this user at once.
pub(crate) fn is_in_own_maintenance() -> bool {
    let path = format!("//cluster_property_set[@id='{SET}']");
    Program::new(&["cibadmin", "--query", "--xpath", &path])
        .within(Duration::from_secs(1))
        .run()
        .is_ok()
}

fn idle_cib_soon() -> Result<Cib, Failure> {
    poll(IDLE_MAX, idle_cib)
}

fn local_name() -> Result<String, Failure> {
    Ok(Program::new(&["crm_node", "--name"])
        .within(ANSWER_MAX)
        .run()?
        .trim()
        .to_owned())
}

/// The controller does not answer during an election, nor afterwards.
const ANSWER_MAX: Duration = Duration::from_secs(5);
