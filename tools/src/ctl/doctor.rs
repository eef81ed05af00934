//! `corosyncctl doctor`: checks cluster health and suggests fixes.
//!
//! Each member reports its own state ([`facts`]), and pure functions derive findings from the reports ([`checks`]). If the
//! local daemon is not running, the command only looks for the reason ([`local`]).

mod checks;
mod cluster_facts;
mod facts;
mod finding;
mod local;
mod pacemaker;

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use corosync_client::Error;
use serde_json::{Value, json};

use self::{
    cluster_facts::Cluster,
    finding::{Finding, Level},
};
use super::{Exit, key::words, print, snapshot::label};
use crate::{Failure, local_daemon::Daemon};

/// How long to wait for a daemon or for pacemaker. Short, because the command is interactive.
const ANSWER_SECONDS: u32 = 2;

/// What was found.
struct Diagnosis {
    /// `None`: no daemon runs on this node.
    cluster: Option<Cluster>,
    /// Most severe first.
    findings: Vec<Finding>,
}

pub(super) fn run(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let diagnosis = Diagnosis::new(&daemon.within(ANSWER_SECONDS))?;
    print(as_json, &diagnosis.json(), &diagnosis.text())?;
    Ok(match diagnosis.worst() {
        None | Some(Level::Note) => Exit::Done,
        Some(Level::Warning) => Exit::Warned,
        Some(Level::Critical) => Exit::Critical,
    })
}

impl Diagnosis {
    fn new(daemon: &Daemon) -> Result<Self, Failure> {
        let until = Instant::now() + Duration::from_secs(ANSWER_SECONDS.into());
        let cfg = match daemon.cfg() {
            Ok(cfg) => cfg,
            Err(error @ (Error::NotRunning(_) | Error::NotReady | Error::System(_))) => {
                return Ok(Self { cluster: None, findings: local::findings(daemon, &error) });
            }
            Err(error) => return Err(error.into()),
        };
        let answer = pacemaker::ask();
        let mut cluster = Cluster::collect(daemon, &cfg)?;
        let wait = until.saturating_duration_since(Instant::now());
        cluster.pacemaker = pacemaker::finish(&answer, wait);
        let findings = checks::findings(&cluster);
        Ok(Self { cluster: Some(cluster), findings })
    }

    fn worst(&self) -> Option<Level> {
        self.findings.iter().map(|finding| finding.level).max()
    }

    fn label(&self, node: u32) -> String {
        self.cluster.as_ref().map_or_else(|| label(node, None), |cluster| cluster.label(node))
    }

    fn text(&self) -> String {
        // Writing to a string cannot fail.
        let mut out = String::new();
        for finding in &self.findings {
            let nodes: Vec<String> = finding.nodes.iter().map(|&node| self.label(node)).collect();
            let concerned = if nodes.is_empty() { String::new() } else { format!("{}: ", nodes.join(", ")) };
            let _ = writeln!(out, "{:<9} {concerned}{}", finding.level.name(), finding.text);
            let _ = writeln!(out, "{:<9} -> {}{}", "", self.run_on(finding), finding.remedy);
        }
        if !self.findings.is_empty() {
            out.push('\n');
        }
        let Some(cluster) = &self.cluster else {
            let _ =
                writeln!(out, "The other nodes were not checked: run `corosyncctl doctor` on one of them.");
            return out;
        };
        let (reported, all) = (cluster.facts().count(), cluster.nodes.len());
        let _ = write!(out, "{reported} of {all} nodes have reported.");
        if let Some((key, age)) = cluster.key() {
            let _ = write!(out, " Cluster key {key}, changed {} ago.", words(Duration::from_secs(age)));
        }
        out.push_str(if self.findings.is_empty() { " No problems found.\n" } else { "\n" });
        out
    }

    /// Where to run the command of a finding. Empty: here.
    fn run_on(&self, finding: &Finding) -> String {
        let own = self.cluster.as_ref().map(|cluster| cluster.own);
        match finding.nodes.iter().collect::<Vec<_>>()[..] {
            _ if !finding.is_local => String::new(),
            [node] if Some(*node) == own => String::new(),
            [node] => format!("on {}: ", self.label(*node)),
            _ => "on each of them: ".to_owned(),
        }
    }

    fn json(&self) -> Value {
        let finding = |finding: &Finding| {
            json!({
                "level": finding.level.name(),
                "code": finding.code,
                "nodes": finding.nodes,
                "text": finding.text,
                "remedy": finding.remedy,
                "run_on": finding.is_local.then_some(&finding.nodes),
            })
        };
        let cluster = self.cluster.as_ref();
        let nodes = cluster.iter().flat_map(|cluster| &cluster.nodes).map(|(number, node)| {
            json!({
                "nodeid": number,
                "name": node.name,
                "member": node.is_member,
                "reported": node.facts.is_some(),
            })
        });
        let key = cluster.and_then(Cluster::key);
        json!({
            "level": self.worst().map_or("good", Level::name),
            "findings": self.findings.iter().map(finding).collect::<Vec<Value>>(),
            "nodeid": cluster.map(|cluster| cluster.own),
            "nodes": nodes.collect::<Vec<Value>>(),
            "key": key.map(|(fingerprint, age)| json!({ "fingerprint": fingerprint, "age_seconds": age })),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finding_says_where_and_what_to_run() {
        let own = Finding::new(Level::Critical, "a", "it is broken", "fix it").at(1);
        let other = Finding::new(Level::Warning, "b", "it is slow", "speed it up").at(2);
        let all = Finding::new(Level::Note, "c", "all is old", "renew all");
        let cluster = Cluster { own: 1, ..Cluster::default() };
        let diagnosis = Diagnosis { cluster: Some(cluster), findings: vec![own, other, all] };
        let expected = "\
critical  node 1: it is broken
          -> fix it
warning   node 2: it is slow
          -> on node 2: speed it up
note      all is old
          -> renew all

0 of 0 nodes have reported.
";
        assert_eq!(diagnosis.text(), expected);
        assert_eq!(diagnosis.worst(), Some(Level::Critical));
        assert_eq!(diagnosis.json()["findings"][1]["run_on"], json!([2]));
    }
}
