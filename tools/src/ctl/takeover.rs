//! `corosyncctl takeover`: migrates all nodes from corosync to this daemon, or rolls back, without stopping resources.
//!
//! A shell script does the work on each node, `packaging/takeover-agent`. This command sends it one step at a time over SSH,
//! and evaluates the replies. If the command is interrupted, the nodes converge on one daemon on their own; the script describes
//! how.

mod progress;
mod remote;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io, thread,
    time::{Duration, Instant},
};

use clap::Args;

use self::{
    progress::Progress,
    remote::{Answer, End, Node},
};
use super::Exit;
use crate::Failure;

#[derive(Args, Debug)]
pub(crate) struct Takeover {
    /// Run the preflight checks only.
    #[arg(long)]
    check: bool,

    /// Roll back to corosync.
    #[arg(long)]
    back: bool,
}

/// How long all nodes may take to confirm that the cluster is complete, before the first daemon stops.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);
/// How long pacemaker may take to start on all nodes, once they are in one ring. After that the takeover continues without
/// the attributes that are not restored yet.
const PACEMAKER_MAX: Duration = Duration::from_secs(20);
/// The same for a rollback. After that, the nodes have to converge on their own.
const RETURN_MAX: Duration = Duration::from_secs(60);
/// How often the nodes are asked for their state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One of the two daemons. Their units have the same name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Implementation {
    /// The corosync project's.
    Old,
    /// This project's.
    New,
}

impl Implementation {
    fn other(self) -> Self {
        match self {
            Self::Old => Self::New,
            Self::New => Self::Old,
        }
    }

    /// How long the nodes may take to form a ring with this daemon, before all roll back. Resources are unmanaged during
    /// this time.
    fn formation_max(self) -> Duration {
        match self {
            // Its links count as up after a few round trips, whose duration grows with the token timeout.
            Self::Old => Duration::from_secs(20),
            Self::New => Duration::from_secs(10),
        }
    }
}

impl fmt::Display for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Old => "corosync",
            Self::New => "corosync-rs",
        })
    }
}

/// Switches all nodes, or only checks whether they can be switched.
pub(crate) fn run(options: &Takeover, as_json: bool) -> Result<Exit, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new("only root can run a takeover"));
    }
    let target = if options.back { Implementation::Old } else { Implementation::New };
    let mut cluster = Cluster::connect(Progress::new(as_json))?;
    let Outcome { exit, word, text } = cluster.lead(target, options)?;
    let Cluster { nodes, progress } = cluster;
    // This waits until the script has exited on all nodes. After a check, it leaves nothing behind.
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
        Self { exit, word, text: text.into() }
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
        let cannot_run = |error: io::Error| Failure::new(format_args!("cannot run sh or ssh: {error}"));
        let mut here = Node::connect("", "this node", None).map_err(cannot_run)?;
        let answer = here.ask("nodes");
        if answer.end != End::Done || answer.lines.is_empty() {
            let advice =
                "corosync is not running on this node; start it, or use a node that is in the cluster";
            return Err(Failure::new(answer.lines.last().map_or(advice, String::as_str)));
        }
        let (mut here, mut nodes) = (Some(here), Vec::new());
        for line in &answer.lines {
            let words: Vec<&str> = line.split(' ').collect();
            let [id, name, host] = words[..] else {
                return Err(Failure::new(format_args!("cannot read the list of nodes: {line}")));
            };
            nodes.push(match here.take() {
                Some(node) => node.renamed(id, name),
                None => Node::connect(id, name, Some(host)).map_err(cannot_run)?,
            });
        }
        Ok(Self { nodes, progress })
    }

    /// Runs all steps in order.
    fn lead(&mut self, target: Implementation, options: &Takeover) -> Result<Outcome, Failure> {
        let states = self.ask("state");
        if let Some(names) = self.lost() {
            let text = format!(
                "cannot reach corosync-rs on {names}; its package must be installed on all nodes, and \"ssh root@NODE\" \
                 must work from here without a prompt"
            );
            return Err(Failure::new(text));
        }
        let members: BTreeSet<&str> = self.nodes.iter().map(|node| node.id.as_str()).collect();
        if states.iter().flat_map(|state| &state.lines).all(|state| has_joined(state, target, &members)) {
            return Ok(Outcome::new(Exit::Done, "unchanged", format!("all nodes already run {target}")));
        }
        if !self.check(target) {
            return Ok(Outcome::new(
                Exit::Config,
                "refused",
                "nothing was changed; fix these problems first",
            ));
        }
        if options.check {
            return Ok(Outcome::new(Exit::Done, "possible", format!("all nodes can migrate to {target}")));
        }
        let is_prepared = self.prepare(target);
        let has_changed = is_prepared && self.change(target);
        let daemon = if has_changed { target } else { target.other() };
        // Before the first daemon stops, there is nothing to roll back, so supervision need not wait for a rollback.
        let is_settled = has_changed || !is_prepared || self.go_back(daemon);
        if !is_settled || !self.end(daemon) {
            let text =
                "the nodes will finish on their own: all will run the same daemon within a few minutes";
            return Ok(Outcome::new(Exit::Unfinished, "unfinished", text));
        }
        let missing =
            self.lost().map_or_else(String::new, |names| format!("; {names} will follow when back"));
        Ok(if !has_changed {
            let text = format!("the migration failed: all nodes run {daemon}, as before{missing}");
            Outcome::new(Exit::Failed, "back", text)
        } else if missing.is_empty() {
            Outcome::new(Exit::Done, "changed", format!("all nodes run {daemon}"))
        } else {
            Outcome::new(Exit::Unfinished, "changed", format!("the other nodes run {daemon}{missing}"))
        })
    }

    /// Whether all nodes can be switched. Reports all findings at once.
    fn check(&mut self, target: Implementation) -> bool {
        let answers = self.ask(&format!("check {target} {}", self.nodes.len()));
        let checks: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).zip(&answers).collect();
        let mut is_possible = answers.iter().all(|answer| answer.end == End::Done);
        for finding in findings(&checks) {
            is_possible &= !finding.is_fault;
            self.progress.step(&finding.nodes, &finding.text);
        }
        is_possible
    }

    /// Does everything that is possible while the current daemon is running. Returns whether all nodes are alive and
    /// ready to switch.
    fn prepare(&mut self, target: Implementation) -> bool {
        let before = target.other();
        self.order(&format!("begin {}", self.nodes.len()), "prepared")
            && self.order(&format!("choose {target}"), &format!("{target} is selected, {before} still runs"))
            && self.order_one("maintain")
            && self.gather(before, CONFIRMATION_MAX)
            && self.lost().is_none()
            && self.order_one("confirm")
    }

    /// Switches the nodes. Returns whether all live nodes have switched.
    fn change(&mut self, target: Implementation) -> bool {
        let before = target.other();
        // A node on which this fails is missing from the ring.
        self.order(&format!("swap {target}"), &format!("{before} has been stopped and {target} started"));
        self.gather(target, target.formation_max())
    }

    /// Rolls back. Returns whether all live nodes have rolled back.
    fn go_back(&mut self, daemon: Implementation) -> bool {
        self.order(&format!("swap {daemon}"), &format!("back to {daemon}"));
        self.gather(daemon, RETURN_MAX)
    }

    /// Ends maintenance mode, and tells the nodes to keep this daemon.
    fn end(&mut self, daemon: Implementation) -> bool {
        self.order_one("supervise") && {
            // A node that is lost now ends maintenance mode on its own.
            self.order(&format!("finish {daemon}"), "finished");
            true
        }
    }

    /// Waits until all live nodes are members of one ring with quorum, and then for pacemaker.
    fn gather(&mut self, daemon: Implementation, limit: Duration) -> bool {
        let begin = Instant::now();
        loop {
            let answers = self.ask("state");
            let alive: Vec<_> = self.nodes.iter().zip(&answers).filter(|(node, _)| !node.is_lost).collect();
            let members: BTreeSet<&str> = alive.iter().map(|(node, _)| node.id.as_str()).collect();
            let missing = names(&alive, |state| !has_joined(state, daemon, &members));
            let failed = names(&alive, |state| state.starts_with("failed "));
            let is_whole = missing.is_empty();
            let is_ready = names(&alive, |state| !is_ready(state)).is_empty();
            let (nodes, text) = if is_whole && (is_ready || begin.elapsed() >= limit + PACEMAKER_MAX) {
                (names(&alive, |_| true), "in one ring, with quorum")
            } else if !failed.is_empty() {
                (failed, "the daemon failed; \"journalctl -u corosync\" there shows why")
            } else if !is_whole && begin.elapsed() >= limit {
                (missing, "not in a ring with all other nodes, or without quorum")
            } else {
                thread::sleep(POLL_INTERVAL);
                continue;
            };
            self.progress.step(&nodes, text);
            return is_whole;
        }
    }

    /// Sends a command to all nodes, and waits for all answers.
    fn ask(&mut self, command: &str) -> Vec<Answer> {
        let were_lost: Vec<bool> = self.nodes.iter().map(|node| node.is_lost).collect();
        let answers: Vec<Answer> = thread::scope(|scope| {
            let threads: Vec<_> =
                self.nodes.iter_mut().map(|node| scope.spawn(move || node.ask(command))).collect();
            threads.into_iter().map(|thread| thread.join().expect("no question panics")).collect()
        });
        for ((node, was_lost), answer) in self.nodes.iter().zip(were_lost).zip(&answers) {
            if node.is_lost && !was_lost {
                let reason = answer.lines.last().map_or("the connection was closed", String::as_str);
                self.progress.step(&[node.name.as_str()], reason);
            }
        }
        answers
    }

    /// Sends a command to all nodes. Returns whether all have carried it out.
    fn order(&mut self, command: &str, text: &str) -> bool {
        let answers = self.ask(command);
        let mut done = Vec::new();
        for (node, answer) in self.nodes.iter().zip(&answers) {
            match answer.end {
                End::Done => done.push(node.name.as_str()),
                End::Failed => self.progress.step(&[node.name.as_str()], &answer.lines.join("; ")),
                End::Lost => {}
            }
        }
        if !done.is_empty() {
            self.progress.step(&done, text);
        }
        done.len() == self.nodes.len()
    }

    /// Sends a cluster-wide command to one node. Returns whether it has been carried out.
    fn order_one(&mut self, command: &str) -> bool {
        while let Some(node) = self.nodes.iter_mut().find(|node| !node.is_lost) {
            let answer = node.ask(command);
            for line in &answer.lines {
                self.progress.step(&[node.name.as_str()], line);
            }
            match answer.end {
                End::Done => return true,
                End::Failed => return false,
                End::Lost => {}
            }
        }
        false
    }

    /// The names of the nodes whose connections have ended; `None` if there are none.
    fn lost(&self) -> Option<String> {
        let names: Vec<&str> =
            self.nodes.iter().filter(|node| node.is_lost).map(|node| node.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// The names of the nodes with such a state.
fn names<'a>(nodes: &[(&'a Node, &Answer)], accept: impl Fn(&str) -> bool) -> Vec<&'a str> {
    let accepted = nodes.iter().filter(|(_, answer)| accept(&answer.lines.concat()));
    accepted.map(|&(node, _)| node.name.as_str()).collect()
}

/// Whether a node is in one ring with all these nodes. The script prints its state in one line: the unit state, the
/// daemon, whether there is quorum, whether pacemaker has its attributes back, and the members.
fn has_joined(state: &str, daemon: Implementation, nodes: &BTreeSet<&str>) -> bool {
    let words: Vec<&str> = state.split(' ').collect();
    words.starts_with(&["active", &daemon.to_string(), "yes"])
        && nodes.iter().all(|node| words[3..].contains(node))
}

/// Whether pacemaker has restored the node's attributes.
fn is_ready(state: &str) -> bool {
    state.split(' ').nth(3) == Some("yes")
}

/// What the checks have found on these nodes.
#[derive(Debug, Eq, PartialEq)]
struct Finding<'a> {
    nodes: Vec<&'a str>,
    is_fault: bool,
    text: String,
}

/// Evaluates what the script has printed on each node: "fault TEXT", "note TEXT", or "same FILE DIGEST".
fn findings<'a>(checks: &[(&'a str, &'a Answer)]) -> Vec<Finding<'a>> {
    let mut said: BTreeMap<&str, Vec<&'a str>> = BTreeMap::new();
    for &(node, answer) in checks {
        for line in &answer.lines {
            said.entry(line).or_default().push(node);
        }
    }
    let finding = |(line, nodes): (&str, Vec<&'a str>)| {
        let (is_fault, text) = match line.split_once(' ') {
            Some(("same", _)) if nodes.len() == checks.len() => return None,
            Some(("same", file)) => {
                let file = file.split(' ').next().unwrap_or(file);
                (true, format!("{file} is not the same on all nodes"))
            }
            Some(("note", text)) => (false, text.to_owned()),
            Some(("fault", text)) => (true, text.to_owned()),
            _ => (true, line.to_owned()),
        };
        Some(Finding { nodes, is_fault, text })
    };
    said.into_iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(lines: &[&str]) -> Answer {
        Answer { end: End::Done, lines: lines.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn a_node_has_joined_when_it_is_ready_and_sees_all_others() {
        let nodes = BTreeSet::from(["1", "2"]);
        assert!(has_joined("active corosync-rs yes yes 1 2 3", Implementation::New, &nodes));
        for state in [
            "active corosync yes yes 1 2 3",
            "active corosync-rs yes yes 1 3",
            "active corosync-rs no yes 1 2 3",
            "activating none no yes ",
            "",
        ] {
            assert!(!has_joined(state, Implementation::New, &nodes), "{state}");
        }
        assert!(is_ready("active corosync-rs yes yes 1 2 3") && !is_ready("active corosync-rs yes no 1 2 3"));
    }

    #[test]
    fn findings_are_shown_once_and_files_must_be_the_same_everywhere() {
        let (one, two) = (
            answer(&["same /conf 11", "same /key 22", "note a note", "fault a fault"]),
            answer(&["same /conf 11", "same /key 23", "note a note", "sh: not a word of ours"]),
        );
        let found = findings(&[("one", &one), ("two", &two)]);
        let found: Vec<_> =
            found.iter().map(|it| (it.nodes.join(" "), it.is_fault, it.text.as_str())).collect();
        let expected = [
            ("one", true, "a fault"),
            ("one two", false, "a note"),
            ("one", true, "/key is not the same on all nodes"),
            ("two", true, "/key is not the same on all nodes"),
            ("two", true, "sh: not a word of ours"),
        ];
        assert_eq!(found, expected.map(|(nodes, is_fault, text)| (nodes.to_owned(), is_fault, text)));
    }
}
