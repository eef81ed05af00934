//! `corosyncctl takeover`: migrates all nodes from corosync to this daemon, or rolls back, without
//! stopping resources.
//!
//! An agent does the work on each node. This command sends it one step at a time over SSH, and
//! evaluates the replies. [`crate::agent::takeover`] has the steps, and how the nodes converge on
//! one daemon if the command is interrupted.

mod progress;
mod remote;

use std::{
    collections::{BTreeMap, BTreeSet},
    io, thread,
    time::{Duration, Instant},
};

use clap::Args;

use self::{progress::Progress, remote::Node};
use super::Exit;
use crate::{
    Failure,
    agent::takeover::{Finding, Implementation, Reply, Request, State, start_time},
    pacemaker::HOW_TO_END,
    proxmox,
};

#[derive(Args, Debug)]
pub(crate) struct Takeover {
    /// Run the preflight checks only.
    #[arg(long)]
    check: bool,

    /// Roll back to corosync.
    #[arg(long)]
    back: bool,
}

/// How long all nodes may take to confirm that the cluster is complete, before the first daemon
/// stops.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);
/// How long the nodes may take to form a ring with the other daemon, in units of [`start_time`].
/// After that, all roll back.
const FORMATION_STARTS: u32 = 2;
/// The same for a rollback. After that, the nodes have to converge on their own.
const RETURN_STARTS: u32 = 4;
/// How long pacemaker may take to start, and then to become idle. After that, the nodes wait for it
/// on their own.
const PACEMAKER_MAX: Duration = Duration::from_secs(120);
/// How often the nodes are asked for their state.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Switches all nodes, or only checks whether they can be switched.
pub(crate) fn run(options: &Takeover, as_json: bool) -> Result<Exit, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new("only root can run a takeover"));
    }
    let target = if options.back {
        Implementation::Corosync
    } else {
        Implementation::CorosyncRs
    };
    let mut cluster = Cluster::connect(Progress::new(as_json))?;
    let Outcome { exit, word, text } = cluster.lead(target, options)?;
    let Cluster { nodes, progress } = cluster;
    // This waits until the agent has exited on all nodes. After a check, it leaves nothing behind.
    drop(nodes);
    progress.finish(word, &text);
    Ok(exit)
}

/// The result of a takeover.
struct Outcome {
    exit: Exit,
    /// Machine-readable code.
    word: &'static str,
    /// Human-readable text.
    text: String,
}

impl Outcome {
    fn new(exit: Exit, word: &'static str, text: impl Into<String>) -> Self {
        Self {
            exit,
            word,
            text: text.into(),
        }
    }
}

/// All nodes of the cluster, this one first.
struct Cluster {
    nodes: Vec<Node>,
    progress: Progress,
}

impl Cluster {
    /// Connects to all nodes in the local daemon's node list.
    fn connect(progress: Progress) -> Result<Self, Failure> {
        let cannot_run =
            |error: io::Error| Failure::new(format_args!("cannot run sh or ssh: {error}"));
        let mut here = Node::connect(None).map_err(cannot_run)?;
        let hosts = match here.ask(Request::Hosts) {
            Reply::Hosts(hosts) => hosts,
            other => return Err(Failure::new(reason(&other))),
        };
        let (local, others) = hosts.split_first().expect("the agent lists its own node");
        here.id = local.id;
        here.name.clone_from(&local.name);
        let mut nodes = vec![here];
        for host in others {
            nodes.push(Node::connect(Some(host)).map_err(cannot_run)?);
        }
        Ok(Self { nodes, progress })
    }

    /// Runs all steps in order.
    fn lead(&mut self, target: Implementation, options: &Takeover) -> Result<Outcome, Failure> {
        let states = self.ask(Request::State);
        if let Some(names) = self.lost() {
            let mut text = format!(
                "cannot reach corosync-rs on {names}; its package must be installed on all nodes, \
                 and \"ssh root@NODE\" must work from here without a prompt"
            );
            if proxmox::is_installed() {
                text += ". A login also needs a working /etc/pve on that node";
            }
            return Err(Failure::new(text));
        }
        if states
            .iter()
            .all(|state| has_joined(&state.reply, target, &self.live()))
        {
            return Ok(Outcome::new(
                Exit::Done,
                "unchanged",
                format!("all nodes already run {target}"),
            ));
        }
        if !self.check(target) {
            return Ok(Outcome::new(
                Exit::Config,
                "refused",
                "nothing was changed; fix these problems first",
            ));
        }
        if options.check {
            return Ok(Outcome::new(
                Exit::Done,
                "possible",
                format!("all nodes can migrate to {target}"),
            ));
        }
        let start_time = start_time(self.nodes.len())?;
        if !self.order(
            Request::Begin {
                target,
                nodes: self.nodes.len(),
            },
            "prepared",
        ) {
            self.ask(Request::Finish);
            return Ok(Outcome::new(
                Exit::Failed,
                "back",
                "the migration has not begun: nothing was changed",
            ));
        }
        let before = target.other();
        // There is no rollback without a node. It may be back at any moment, find quorum, and stay.
        let daemon = if !self.suspend(before) {
            before
        } else if self.switch(target, FORMATION_STARTS * start_time) {
            target
        } else if self.lost().is_none() && self.switch(before, RETURN_STARTS * start_time) {
            before
        } else {
            let text = "the nodes will finish on their own: all will run the same daemon within a \
                        few minutes";
            return Ok(Outcome::new(Exit::Unfinished, "unfinished", text));
        };
        if let Err(reason) = self.resume() {
            let text = format!("the cluster runs {daemon}, but {}", not_resumed(&reason));
            return Ok(Outcome::new(Exit::Unfinished, "unfinished", text));
        }
        self.order(Request::Finish, "finished");
        let missing = self.lost().map_or_else(String::new, |names| {
            format!("; {names} will follow when back")
        });
        Ok(if daemon != target {
            let text = format!("the migration failed: all nodes run {daemon}, as before{missing}");
            Outcome::new(Exit::Failed, "back", text)
        } else if missing.is_empty() {
            Outcome::new(Exit::Done, "changed", format!("all nodes run {daemon}"))
        } else {
            Outcome::new(
                Exit::Unfinished,
                "changed",
                format!("the other nodes run {daemon}{missing}"),
            )
        })
    }

    /// Whether all nodes can be switched. Reports all findings at once.
    fn check(&mut self, target: Implementation) -> bool {
        let answers = self.ask(Request::Check {
            target,
            nodes: self.nodes.len(),
        });
        let mut is_possible = self.lost().is_none();
        for (finding, nodes) in merge_findings(&answers) {
            is_possible &= matches!(finding, Finding::Note(_));
            let text = match finding {
                Finding::Fault(text) | Finding::Note(text) => text,
                Finding::Shared { what, .. } => format!("{what} is not the same on all nodes"),
            };
            self.progress.step(&nodes, &text);
        }
        is_possible
    }

    /// Begins the maintenance, and stops pacemaker. Returns whether all nodes are alive and ready
    /// to switch.
    fn suspend(&mut self, daemon: Implementation) -> bool {
        match self.ask_one(Request::Maintain) {
            Reply::Done(_) => {}
            other => {
                self.progress.step(&[&self.nodes[0].name], reason(&other));
                return false;
            }
        }
        self.gather(daemon, CONFIRMATION_MAX)
            && self.lost().is_none()
            && self.order(Request::Save, "the state of the cluster manager is saved")
            && self.order(Request::Suspend, "ready to switch")
    }

    /// Returns whether all live nodes have formed a ring with this daemon.
    fn switch(&mut self, daemon: Implementation, limit: Duration) -> bool {
        // A node on which this fails is missing from the ring.
        self.order(
            Request::Switch(daemon),
            &format!("{} has been stopped and {daemon} started", daemon.other()),
        );
        self.gather(daemon, limit)
    }

    /// Starts pacemaker, and ends the maintenance. The error says why it continues.
    fn resume(&mut self) -> Result<(), String> {
        let start = Instant::now();
        for request in [Request::Resume, Request::Restore] {
            while let Some(late) = self
                .ask(request)
                .iter()
                .find(|answer| !matches!(answer.reply, Reply::Done(_)))
            {
                if start.elapsed() >= self.pacemaker_max() {
                    return Err(format!("of {}: {}", late.node, reason(&late.reply)));
                }
                thread::sleep(POLL_INTERVAL);
            }
        }
        let start = Instant::now();
        loop {
            match self.ask_one(Request::Supervise) {
                Reply::Done(_) => return Ok(()),
                Reply::Failed(_) if start.elapsed() < self.pacemaker_max() => {
                    thread::sleep(POLL_INTERVAL);
                    // Only a request shows that a connection has ended.
                    self.ask(Request::State);
                }
                other => return Err(reason(&other).to_owned()),
            }
        }
    }

    /// The nodes deal with a lost one on their own, but only when this command has ended.
    fn pacemaker_max(&self) -> Duration {
        if self.lost().is_some() {
            CONFIRMATION_MAX
        } else {
            PACEMAKER_MAX
        }
    }

    /// Waits until all live nodes are members of one ring with quorum.
    fn gather(&mut self, daemon: Implementation, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            if self.lost().is_some() {
                self.ask(Request::EndFirstWait);
            }
            let answers = self.ask(Request::State);
            let live = self.live();
            let missing = names(&answers, |state| !has_joined(state, daemon, &live));
            let failed = names(&answers, |state| {
                matches!(state, Reply::State(State::Failed))
            });
            if missing.is_empty() {
                self.progress
                    .step(&names(&answers, |_| true), "in one ring, with quorum");
                return true;
            }
            if !failed.is_empty() {
                self.progress.step(
                    &failed,
                    "the daemon failed; \"journalctl -u corosync\" there shows why",
                );
                return false;
            }
            if Instant::now() >= deadline {
                self.progress.step(
                    &missing,
                    "not in a ring with all other nodes, or without quorum",
                );
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends a request to all live nodes. Returns the answers of those that are still alive.
    fn ask(&mut self, request: Request) -> Vec<Answer> {
        let mut live: Vec<&mut Node> = self.nodes.iter_mut().filter(|node| !node.is_lost).collect();
        let replies: Vec<Reply> = thread::scope(|scope| {
            let threads: Vec<_> = live
                .iter_mut()
                .map(|node| scope.spawn(move || node.ask(request)))
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("no question panics"))
                .collect()
        });
        let mut answers = Vec::new();
        for (node, reply) in live.into_iter().zip(replies) {
            if node.is_lost {
                self.progress.step(&[&node.name], reason(&reply));
            } else {
                answers.push(Answer {
                    node: node.name.clone(),
                    reply,
                });
            }
        }
        answers
    }

    /// Sends a step to all nodes. Returns whether all have carried it out.
    fn order(&mut self, request: Request, text: &str) -> bool {
        let answers = self.ask(request);
        let mut done = Vec::new();
        for Answer { node, reply } in &answers {
            match reply {
                Reply::Done(_) => done.push(node.as_str()),
                other => self.progress.step(&[node], reason(other)),
            }
        }
        if !done.is_empty() {
            self.progress.step(&done, text);
        }
        done.len() == self.nodes.len()
    }

    /// Sends a step for the whole cluster to this node's agent.
    fn ask_one(&mut self, request: Request) -> Reply {
        let node = &mut self.nodes[0];
        let reply = node.ask(request);
        if let Reply::Done(lines) = &reply {
            for line in lines {
                self.progress.step(&[&node.name], line);
            }
        }
        reply
    }

    fn live(&self) -> BTreeSet<u32> {
        self.nodes
            .iter()
            .filter(|node| !node.is_lost)
            .map(|node| node.id)
            .collect()
    }

    /// The names of the nodes whose connections have ended; `None` if there are none.
    fn lost(&self) -> Option<String> {
        let names: Vec<&str> = self
            .nodes
            .iter()
            .filter(|node| node.is_lost)
            .map(|node| node.name.as_str())
            .collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// What is left to do if the cluster manager could not be resumed.
fn not_resumed(reason: &str) -> String {
    if proxmox::is_installed() {
        return format!(
            "/etc/pve may still be read-only and the HA manager disarmed, because {reason}.\nThe \
             nodes continue on their own: see journalctl -u corosync-takeover."
        );
    }
    format!(
        "pacemaker stays in maintenance mode, because {reason}.\nThe nodes continue on their own, \
         and fence a missing node where that is safe: see journalctl -u corosync-takeover.\n\
         {HOW_TO_END}"
    )
}

/// The reply of a node.
#[derive(Debug)]
struct Answer {
    node: String,
    reply: Reply,
}

/// The names of the nodes with such a reply.
fn names(answers: &[Answer], accept: impl Fn(&Reply) -> bool) -> Vec<&str> {
    answers
        .iter()
        .filter(|answer| accept(&answer.reply))
        .map(|answer| answer.node.as_str())
        .collect()
}

/// Why a request was not carried out.
fn reason(reply: &Reply) -> &str {
    match reply {
        Reply::Failed(reason) | Reply::WouldHarm(reason) => reason,
        _ => "the agent has answered another request",
    }
}

/// Whether a node has quorum with this daemon, in one ring with all these nodes.
fn has_joined(state: &Reply, wanted: Implementation, nodes: &BTreeSet<u32>) -> bool {
    match state {
        Reply::State(State::Quorate { daemon, members }) => {
            *daemon == wanted && members.is_superset(nodes)
        }
        _ => false,
    }
}

/// Each finding with the nodes that have it. What must be the same everywhere is left out if it is.
fn merge_findings(answers: &[Answer]) -> BTreeMap<Finding, Vec<&str>> {
    let mut merged: BTreeMap<Finding, Vec<&str>> = BTreeMap::new();
    let mut checked = 0;
    for Answer { node, reply } in answers {
        let Reply::Findings(findings) = reply else {
            merged
                .entry(Finding::Fault(reason(reply).to_owned()))
                .or_default()
                .push(node);
            continue;
        };
        checked += 1;
        for finding in findings {
            merged.entry(finding.clone()).or_default().push(node);
        }
    }
    merged.retain(|finding, nodes| {
        !matches!(finding, Finding::Shared { .. }) || nodes.len() < checked
    });
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_joined_when_it_has_quorum_and_sees_all_others() {
        let has_joined = |state| {
            has_joined(
                &Reply::State(state),
                Implementation::CorosyncRs,
                &[1, 2].into(),
            )
        };
        assert!(has_joined(State::Quorate {
            daemon: Implementation::CorosyncRs,
            members: [1, 2, 3].into()
        }));
        assert!(!has_joined(State::Quorate {
            daemon: Implementation::Corosync,
            members: [1, 2, 3].into()
        }));
        assert!(!has_joined(State::Quorate {
            daemon: Implementation::CorosyncRs,
            members: [1, 3].into()
        }));
        assert!(!has_joined(State::Waiting));
    }

    #[test]
    fn findings_are_shown_once_and_files_must_be_the_same_everywhere() {
        let shared = |what: &str, value: &str| Finding::Shared {
            what: what.to_owned(),
            value: value.to_owned(),
        };
        let note = Finding::Note("a note".to_owned());
        let answer = |node: &str, reply| Answer {
            node: node.to_owned(),
            reply,
        };
        let answers = [
            answer(
                "one",
                Reply::Findings(vec![shared("conf", "1"), shared("key", "2"), note.clone()]),
            ),
            answer(
                "two",
                Reply::Findings(vec![shared("conf", "1"), shared("key", "3"), note.clone()]),
            ),
            answer("three", Reply::Failed("no daemon".to_owned())),
        ];
        let expected = [
            (Finding::Fault("no daemon".to_owned()), vec!["three"]),
            (note, vec!["one", "two"]),
            (shared("key", "2"), vec!["one"]),
            (shared("key", "3"), vec!["two"]),
        ];
        assert_eq!(merge_findings(&answers), expected.into());
    }
}
