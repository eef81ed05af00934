//! One node's part of `corosyncctl takeover`. That command, the *leader*, runs an agent on each
//! node and sends it requests.
//!
//! ```text
//! Check -> Begin -> Maintain* -> Save -> Suspend -> Switch -> Resume -> Supervise* -> Finish     (* on one node)
//!                                                   ^    |
//!                                                   +----+ roll back
//! ```
//!
//! Each step ends on all nodes before the next one begins. So no pacemaker sees a loss of quorum,
//! for which sbd or `no-quorum-policy` would reset its node. If the leader is gone,
//! [`finish_alone`] continues.
//!
//! One party at a time decides on the daemon: the leader while it reaches all nodes, and otherwise
//! quorum.

mod check;
mod follower;
mod leader_lease;
mod message;
mod plan;
mod ring;

use std::{
    io::{self, Write as _},
    sync::mpsc,
    thread,
};

use self::plan::Plan;
pub(crate) use self::{
    check::preview,
    message::{Finding, Host, Implementation, Reply, Request, State},
    ring::start_time,
};
pub(super) use self::{follower::finish_alone, plan::keeps_sbd_running};
use crate::Failure;

/// Answers each line of the standard input with one line, until the input ends. An empty line only
/// shows that the leader lives.
pub(super) fn serve() -> Result<(), Failure> {
    // Ctrl-C and a lost connection end the input, but no step that has begun. This fails under SSH,
    // which has done it already.
    let _ = rustix::process::setsid();
    let _only_leader = leader_lease::acquire()?;
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            leader_lease::renew();
            if !line.is_empty() && sender.send(line).is_err() {
                return;
            }
        }
    });
    for line in requests {
        let request = serde_json::from_str(&line)
            .map_err(|_| Failure::new("this node has another version of the package corosync-rs"));
        let reply = request
            .and_then(answer)
            .unwrap_or_else(|failure| Reply::Failed(failure.message));
        writeln!(
            io::stdout(),
            "{}",
            serde_json::to_string(&reply).map_err(Failure::new)?
        )?;
    }
    Ok(())
}

fn answer(request: Request) -> Result<Reply, Failure> {
    match request {
        Request::Hosts => return ring::hosts().map(Reply::Hosts),
        Request::State => return ring::state().map(Reply::State),
        Request::Check { target, nodes } => return check::run(target, nodes).map(Reply::Findings),
        Request::Begin { target, nodes } => Plan::begin(target, nodes)?,
        Request::Maintain => return Plan::with(|plan| plan.maintain()).map(Reply::Done),
        Request::Save => Plan::with(Plan::save)?,
        Request::Suspend => Plan::with(Plan::suspend)?,
        Request::Switch(daemon) => Plan::with(|plan| plan.switch(daemon))?,
        Request::EndFirstWait => ring::end_first_wait()?,
        Request::Resume => Plan::with(Plan::resume)?,
        Request::Restore => Plan::with(Plan::restore)?,
        Request::Supervise => return Plan::with(|plan| plan.supervise()),
        Request::Finish => Plan::with(|plan| plan.finish())?,
    }
    Ok(Reply::Done(Vec::new()))
}
