//! The HA manager of Proxmox VE. Armed nodes reset themselves when they have had no quorum for a
//! minute.

use std::{path::Path, time::Duration};

use super::pmxcfs::{self, AccessError};
use crate::{
    Failure,
    program::{poll, run},
};

#[derive(Debug)]
pub(crate) struct HaManager<'a> {
    program: &'a str,
    /// Exists while a takeover has disarmed it.
    marker: &'a str,
}

impl HaManager<'_> {
    pub(crate) fn of_this_machine() -> Self {
        // Proxmox copies that directory to all nodes, so each of them can arm the manager again.
        Self {
            program: "/usr/sbin/ha-manager",
            marker: "/etc/pve/corosync-takeover",
        }
    }

    /// Whether there are HA resources. Only then does a watchdog reset nodes.
    pub(crate) fn has_resources() -> Result<bool, AccessError> {
        let resources = pmxcfs::read("/etc/pve/ha/resources.cfg")?;
        Ok(resources.is_some_and(|text| !text.trim().is_empty()))
    }

    /// That is possible since pve-ha-manager 5.1.3.
    pub(crate) fn can_be_disarmed(&self) -> Result<bool, Failure> {
        self.shows("fencing ")
    }

    /// Returns whether it was armed. Versions that cannot be disarmed do not show this state, and a
    /// minute is enough for a takeover without failures.
    pub(crate) fn disarm(&self) -> Result<bool, Failure> {
        if !Path::new(self.program).exists() || !self.shows("fencing armed")? {
            return Ok(false);
        }
        pmxcfs::change(&["touch", self.marker])?;
        run(&[self.program, "crm-command", "disarm-ha", "freeze"])?;
        poll(Duration::from_secs(60), || {
            // If its services have just been stopped, it looks armed for half a minute, and then
            // nobody is there to carry out the command.
            if self.shows("fencing disarmed")? || self.shows("fencing standby")? {
                Ok(true)
            } else {
                Err(Failure::new("the HA manager is still armed after 60 s"))
            }
        })
    }

    /// Returns whether a takeover had disarmed it.
    pub(crate) fn arm(&self) -> Result<bool, Failure> {
        if pmxcfs::read(self.marker)?.is_none() {
            return Ok(false);
        }
        run(&[self.program, "crm-command", "arm-ha"])?;
        pmxcfs::change(&["rm", "--force", self.marker])?;
        Ok(true)
    }

    fn shows(&self, state: &str) -> Result<bool, Failure> {
        Ok(run(&[self.program, "status"])?
            .lines()
            .any(|line| line.starts_with(state)))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::program::Program;

    /// The answers of Proxmox VE 9.2.
    const STAND_IN: &str = r#"#!/bin/sh
        case $* in
            status) cat "$0.state" ;;
            "crm-command disarm-ha freeze") echo "fencing disarmed" >"$0.state" ;;
            "crm-command arm-ha") echo "fencing armed" >"$0.state" ;;
            *) exit 1 ;;
        esac"#;

    #[test]
    fn the_ha_manager_is_disarmed_during_the_change_if_it_can_be() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("ha-manager").display().to_string();
        // Another process writes it: a child of a concurrent test could inherit an open file, which
        // cannot be executed.
        Program::new(&["install", "/dev/stdin", &program])
            .input(STAND_IN)
            .run()
            .unwrap();
        let manager = HaManager {
            program: &program,
            marker: &directory.path().join("marker").display().to_string(),
        };

        fs::write(format!("{program}.state"), "fencing armed").unwrap();
        assert!(manager.disarm().unwrap() && manager.shows("fencing disarmed").unwrap());
        assert!(manager.arm().unwrap() && manager.shows("fencing armed").unwrap());

        fs::write(format!("{program}.state"), "quorum OK").unwrap();
        assert!(!manager.disarm().unwrap() && !manager.arm().unwrap());
    }
}
