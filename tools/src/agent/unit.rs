//! systemd's units.

use std::time::Duration;

use crate::{
    Failure,
    program::{Program, run},
};

/// A unit, by its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit<'a>(pub(super) &'a str);

pub(super) const COROSYNC: Unit<'_> = Unit("corosync.service");
pub(super) const PACEMAKER: Unit<'_> = Unit("pacemaker.service");
pub(super) const SBD: Unit<'_> = Unit("sbd.service");

impl Unit<'_> {
    /// A unit that is not installed has the defaults.
    pub(super) fn property(self, name: &str) -> Result<String, Failure> {
        Ok(
            run(&["systemctl", "show", "--value", "--property", name, self.0])?
                .trim()
                .to_owned(),
        )
    }

    pub(super) fn is_active(self) -> Result<bool, Failure> {
        Ok(self.property("ActiveState")? == "active")
    }

    /// It is neither running, starting nor stopping, and has not failed.
    pub(super) fn is_inactive(self) -> Result<bool, Failure> {
        Ok(self.property("ActiveState")? == "inactive")
    }

    pub(super) fn has_failed(self) -> Result<bool, Failure> {
        Ok(self.property("ActiveState")? == "failed")
    }

    /// Runs a job such as `stop`, and waits for it as long as the unit allows.
    pub(super) fn job(self, verb: &str) -> Result<(), Failure> {
        Program::new(&["systemctl", verb, self.0])
            .within(Duration::ZERO)
            .run()
            .map(drop)
    }

    /// Stops it, but no unit that requires it or is a part of it.
    pub(super) fn stop_alone(self) -> Result<(), Failure> {
        Program::new(&[
            "systemctl",
            "stop",
            "--job-mode=ignore-requirements",
            self.0,
        ])
        .within(Duration::ZERO)
        .run()
        .map(drop)
    }

    /// Starts it without waiting: a daemon may wait for its address, and sbd for `SBD_DELAY_START`.
    pub(super) fn begin_start(self) -> Result<(), Failure> {
        // Otherwise its limit of starts may apply. This fails for a unit that is not loaded, which
        // has no such count.
        drop(self.job("reset-failed"));
        run(&["systemctl", "start", "--no-block", self.0]).map(drop)
    }
}
