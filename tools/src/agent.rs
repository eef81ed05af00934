//! `corosync-agent`: what root does on one node for the units and for `corosyncctl takeover`.
//! Administrators do not call it.
//!
//! The daemon is confined, and can reach neither systemd nor pacemaker. The agent can, so it trusts
//! no file that the daemon can write.
//!
//! **It never stops `corosync.service` after the daemon has failed under pacemaker.** That would
//! stop sbd, too, and so disarm the watchdog on which the other nodes rely.

mod journal;
mod restart;
mod start_delay;
pub(crate) mod takeover;
mod unit;

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use rustix::time::{ClockId, clock_gettime};

/// Carry out the steps of corosync-rs that need systemd or pacemaker. Its units and corosyncctl run
/// this.
#[derive(Debug, Parser)]
#[command(name = "corosync-agent", version)]
enum Task {
    /// Delay the start of the daemon or of pacemaker while this node may be about to be fenced.
    AwaitFencing,
    /// Delay the stop of sbd while it may have to reset this node.
    AwaitReset,
    /// Restart the daemon if it has asked for that, or finish such a restart.
    Restart,
    /// Answer the requests of `corosyncctl takeover` on standard input.
    ServeTakeover,
    /// Finish or roll back a takeover if that command is gone.
    FinishTakeover,
}

/// Runs the agent with the arguments of this process.
pub(crate) fn main() -> ExitCode {
    crate::run(|task: Task| {
        match task {
            Task::AwaitFencing if takeover::keeps_sbd_running() => {}
            Task::AwaitFencing => start_delay::await_fencing()?,
            Task::AwaitReset => start_delay::await_reset()?,
            Task::Restart => restart::run()?,
            Task::ServeTakeover => takeover::serve()?,
            Task::FinishTakeover => takeover::finish_alone()?,
        }
        Ok(0)
    })
}

/// The clock that all processes of this machine share, and that systemd calls monotonic.
fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic)
        .try_into()
        .unwrap_or_default()
}
