//! Works out from the steps which splits the guarantees list under "Outside the promise".
//!
//! An exception covers only certain hosts, and only for a time. For example, `expected a 1` while b
//! and c are off excuses a split between a and these two, until they return or a reloads or stops.

use std::{collections::BTreeSet, ops::Range};

use super::{
    file::{Feature, Hosts},
    script::{Action, Step, Tool},
    site::Site,
    voters::Voters,
};
use crate::NodeNumber;

/// A cause of split brain that is outside the promise.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Exception {
    /// A `two_node` pair has met, and is not fenced.
    TwoNode,
    /// `-e`, `-v` or `pcs quorum unblock`, while the absent nodes run or start out of reach.
    Force,
    /// With `wait_for_all: 0`, a majority of nodes without state has started a cluster.
    NoFirstWait,
    /// A state directory was set back.
    SetBack,
    /// Nodes without state have a file that leaves out the running voters.
    NewCluster,
}

/// The exceptions of one trial.
#[derive(Debug, Default)]
pub(super) struct Exceptions {
    open: BTreeSet<Risk>,
    open_since_ns: u64,
    /// A step takes time, during which the risks from before and after it both apply.
    past: Vec<(Range<u64>, BTreeSet<Risk>)>,
    /// The partitions that had quorum at the end of the last round.
    quorate: BTreeSet<Hosts>,
}

/// Two groups of hosts that may both have quorum.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Risk {
    exception: Exception,
    /// The hosts that have taken the risk, and those that have certainly joined them.
    inside: Hosts,
    /// These, and the hosts that may have joined them between two faults.
    reached: Hosts,
    outside: Hosts,
    /// Whether it outlasts reloads and restarts.
    is_stored: bool,
}

impl Exceptions {
    /// Follows a step that `site` and `voters` have applied. A refused command is no step.
    pub(super) fn apply(&mut self, step: &Step, time_ns: Range<u64>, site: &Site, voters: &Voters) {
        self.begin_period(time_ns);
        match step {
            Step::Run(host, Tool::Reload) => {
                let members = site.partition_of(*host);
                let has_new_file = voters.have_new_file(&members, site);
                self.update(|risk| risk.on_reload(&members, has_new_file));
            }
            Step::Run(host, tool) if self.is_force(*host, *tool, site) => {
                let members = site.partition_of(*host);
                self.open.insert(Risk {
                    is_stored: voters.have_new_file(&members, site),
                    ..Risk::new(Exception::Force, &members, voters.absent(&members, site))
                });
            }
            Step::Each(Action::Stop | Action::Kill | Action::PowerOff, hosts) => {
                self.update(|risk| risk.on_stop(hosts));
            }
            Step::Each(Action::Reinstall, hosts) => self.update(|risk| risk.leave(hosts)),
            Step::Each(Action::Restore, hosts) => {
                self.open
                    .insert(Risk::new(Exception::SetBack, hosts, &site.hosts() - hosts));
            }
            _ => {}
        }
        for members in site.partitions() {
            self.open.extend(Risk::of_pair(&members, site));
            self.open.extend(Risk::of_bootstrap(&members, site, voters));
            self.update(|risk| risk.on_contact(&members));
        }
    }

    /// Notes that each partition has become a ring, and which of them have quorum.
    pub(super) fn settle(&mut self, now_ns: u64, site: &Site, quorate: BTreeSet<Hosts>) {
        self.begin_period(now_ns..now_ns);
        for members in &quorate {
            self.update(|risk| risk.on_ring(members));
            self.open.extend(Risk::of_pair(members, site));
        }
        self.quorate = quorate;
    }

    /// Why these two hosts may have had quorum on different sides, during all of this time.
    pub(super) fn excuse(&self, hosts: [NodeNumber; 2], time_ns: &Range<u64>) -> Option<Exception> {
        let present = (self.open_since_ns..u64::MAX, self.open.clone());
        let mut first = None;
        let mut covered_ns = time_ns.start;
        for (period, risks) in self.past.iter().chain([&present]) {
            if period.contains(&covered_ns)
                && let Some(risk) = risks.iter().find(|it| it.separates(hosts))
            {
                first.get_or_insert(risk.exception);
                covered_ns = period.end;
            }
        }
        first.filter(|_| covered_ns >= time_ns.end)
    }

    /// See "What needs force".
    fn is_force(&self, host: NodeNumber, tool: Tool, site: &Site) -> bool {
        let members = site.partition_of(host);
        let file = site.file(host);
        let needs_absent = !self.quorate.contains(&members) || !file.is_majority(&members);
        match tool {
            Tool::Expected(votes) => votes < file.votes() || needs_absent,
            Tool::Votes(_) | Tool::Unblock => needs_absent,
            Tool::Reload | Tool::Status => false,
        }
    }

    fn begin_period(&mut self, step_ns: Range<u64>) {
        self.past
            .push((self.open_since_ns..step_ns.end, self.open.clone()));
        self.open_since_ns = step_ns.start;
    }

    fn update(&mut self, change: impl Fn(&mut Risk)) {
        for mut risk in std::mem::take(&mut self.open) {
            change(&mut risk);
            if !risk.reached.is_empty() && !risk.outside.is_empty() {
                self.open.insert(risk);
            }
        }
    }
}

impl Risk {
    fn new(exception: Exception, inside: &Hosts, outside: Hosts) -> Self {
        Self {
            exception,
            inside: inside.clone(),
            reached: inside.clone(),
            outside,
            is_stored: exception != Exception::TwoNode,
        }
    }

    /// `two_node` implies `wait_for_all`, so a node that starts out of reach has no excuse.
    fn of_pair(members: &Hosts, site: &Site) -> Option<Self> {
        let first = Hosts::from([*members.first()?]);
        let file = site.file(*members.first()?);
        let may_start = *members == file.hosts() || file.has(Feature::NoWaitForAll);
        (file.has(Feature::TwoNode) && may_start)
            .then(|| Self::new(Exception::TwoNode, &first, &file.hosts() - &first))
    }

    fn of_bootstrap(members: &Hosts, site: &Site, voters: &Voters) -> Option<Self> {
        let file = site.file(*members.first()?);
        if 2 * voters.without_state(members).len() <= file.ids.len() {
            return None;
        }
        let exception = if *members == file.hosts() {
            Exception::NewCluster
        } else if file.has(Feature::NoWaitForAll) {
            Exception::NoFirstWait
        } else {
            return None;
        };
        Some(Self::new(
            exception,
            members,
            &voters.with_state() - members,
        ))
    }

    fn separates(&self, [one, other]: [NodeNumber; 2]) -> bool {
        self.reached.contains(&one) && self.outside.contains(&other)
            || self.reached.contains(&other) && self.outside.contains(&one)
    }

    /// A reload ends force, but a change of the file that force has put into effect stays.
    fn on_reload(&mut self, members: &Hosts, has_new_file: bool) {
        if self.exception == Exception::Force && !self.reached.is_disjoint(members) {
            self.is_stored |= has_new_file;
            if !self.is_stored {
                self.leave(members);
            }
        }
    }

    fn on_stop(&mut self, hosts: &Hosts) {
        if !self.is_stored {
            self.leave(hosts);
        }
        if self.exception == Exception::TwoNode {
            self.outside = &self.outside - hosts;
        }
    }

    fn on_contact(&mut self, members: &Hosts) {
        if !self.reached.is_disjoint(members) {
            self.reached.extend(members);
        }
        if !self.outside.is_disjoint(members) {
            self.outside.extend(members - &self.inside);
        }
    }

    fn on_ring(&mut self, members: &Hosts) {
        if !self.inside.is_disjoint(members) || self.reached.is_subset(members) {
            self.inside.extend(members);
            self.outside = &self.outside - members;
        }
    }

    fn leave(&mut self, hosts: &Hosts) {
        self.inside = &self.inside - hosts;
        self.reached = &self.reached - hosts;
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Script, *};

    #[test]
    fn force_is_an_excuse_until_it_ends() {
        for (steps, expected) in [
            ("cut a, start bc", Some(Exception::Force)),
            ("start bc; cut a", None),
            ("reload a; cut a, start bc", None),
            ("stop a, cut a, start abc", None),
            (
                "file a, reload a; stop a, start abc",
                Some(Exception::Force),
            ),
        ] {
            let script = format!("setup abc, start abc; stop bc; expected a 1; {steps}");
            assert_eq!(excuse(&script), expected, "{steps}");
        }
    }

    #[test]
    fn force_is_no_excuse_for_a_split_among_the_forced_nodes() {
        assert_eq!(
            excuse("setup abcd, start abcd; stop cd; expected a 2; cut a"),
            None
        );
    }

    #[test]
    fn two_node_is_an_excuse_for_daemons_that_have_met_with_it() {
        for (steps, expected) in [
            ("cut a", Some(Exception::TwoNode)),
            ("cut a; file ab, reload a", Some(Exception::TwoNode)),
            ("file ab, reload a; cut a", None),
            ("stop a; cut a, start a", None),
            ("stop b; cut a, start b", None),
        ] {
            let script = format!("setup ab two_node, start ab; {steps}");
            assert_eq!(excuse(&script), expected, "{steps}");
        }
    }

    #[test]
    fn new_nodes_have_no_excuse_if_they_must_wait_for_a_voter() {
        for (file, expected) in [
            ("abc", None),
            ("bc", Some(Exception::NewCluster)),
            ("abc wait_for_all=0", Some(Exception::NoFirstWait)),
        ] {
            let script = format!("setup a, start a; file {file}, start bc");
            assert_eq!(excuse(&script), expected, "{file}");
        }
    }

    #[test]
    fn an_exception_does_not_excuse_a_split_that_began_before_it() {
        let exceptions = play("setup abc, start abc; cut a; expected a 1");
        assert_eq!(exceptions.excuse([1, 2], &(3..99)), None);
        assert_eq!(exceptions.excuse([1, 2], &(4..99)), Some(Exception::Force));
    }

    /// For a split between a and b after the script.
    fn excuse(script: &str) -> Option<Exception> {
        play(script).excuse([1, 2], &(98..99))
    }

    /// Step `n` happens at the time `n`, and all partitions have quorum.
    fn play(script: &str) -> Exceptions {
        let mut site = Site::default();
        let mut voters = Voters::default();
        let mut exceptions = Exceptions::default();
        let mut now_ns = 0;
        for round in Script::parse(script).rounds {
            for step in &round.steps {
                now_ns += 1;
                site.apply(step);
                voters.apply(step, &site);
                exceptions.apply(step, now_ns..now_ns, &site, &voters);
            }
            for host in site.active() {
                voters.activate(&Hosts::from([host]), site.file(host));
            }
            exceptions.settle(now_ns, &site, site.partitions());
        }
        exceptions
    }
}
