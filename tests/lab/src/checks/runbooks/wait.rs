//! Decides which rule of the guarantee lets a partition wait for absent nodes. That a node is absent
//! is not enough: otherwise a daemon without any failover would pass.
//!
//! It reasons from the steps, and from the partitions that have had quorum. It shares no code with
//! the daemon, and reads none of the daemon's reasons.

use std::collections::BTreeMap;

use super::{
    file::{Feature, File, Hosts},
    script::{Action, Step},
    verdict::Partition,
};
use crate::NodeNumber;

/// Why our daemon may withhold quorum or votes that corosync gives.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Wait {
    /// Rule 2: the absent nodes have a majority of earlier voters, and may still count by those.
    EarlierVotes,
    /// Rule 2: they have half of the earlier votes, so the members have no quorum by those.
    OtherHalf,
    /// Rule 3: too few members have their state, because they are new or reinstalled.
    LostState,
    /// Rule 4: all members have just started, and have no majority by their file.
    JustStarted,
    /// Rule 1: the absent half has the tie-breaker. corosync passes it on when its node fails.
    TieBreaker,
    /// Rule 2: at least half of the voters have failed within the window of `last_man_standing`.
    /// corosync notices that later, and has dropped the first of them by then.
    WithinWindow,
    /// Rule 1: the absent nodes had the vote of corosync-qnetd when the members asked for it. They
    /// got it before they failed, because our daemon notices a crash sooner.
    DeviceVote,
    /// Rules 1 and 2, in a rollout: the members have no quorum by the voters of the old file.
    OldVoters,
    /// Rules 1 and 2, in a rollout: the new voters may be stored, and give the members no quorum.
    NewVoters,
    /// "Other quorum options": a node of a stored `two_node` pair has started, and waits for the other.
    OtherOfPair,
    /// "Other quorum options": each member's file has `wait_for_all`, and lists an absent node.
    /// corosync counts votes instead, so a new node can stand in for a dead one.
    ForAll,
}

/// The ways of counting votes that a cluster has used.
#[derive(Debug, Default)]
pub(super) struct History {
    rules: Vec<Rule>,
    /// The hosts whose present state directories have been in a partition with quorum.
    informed: Hosts,
}

#[derive(Debug)]
struct Rule {
    file: File,
    /// Those of the file, unless a command or `last_man_standing` has changed them.
    votes: BTreeMap<NodeNumber, u32>,
    /// The hosts that know that nobody can win by this rule any more.
    witnesses: Hosts,
}

impl History {
    pub(super) fn apply(&mut self, step: &Step) {
        match step {
            // A new cluster owes nothing to the old one.
            Step::Setup(file) => {
                self.rules = vec![Rule::of(file)];
                self.informed.clear();
            }
            Step::Each(Action::Reinstall | Action::Restore, hosts) => {
                self.informed = &self.informed - hosts;
                for rule in &mut self.rules {
                    rule.witnesses = &rule.witnesses - hosts;
                }
            }
            _ => {}
        }
    }

    /// Notes that a partition has had quorum.
    pub(super) fn record(&mut self, partition: &Partition) {
        let members = &partition.members;
        let current = Rule::in_use(partition);
        for rule in &mut self.rules {
            if !rule.is_in_doubt(members) || rule.rivals(members, &partition.file).is_none() {
                rule.witnesses.extend(members);
            }
        }
        // Votes that were set at run time end with a restart, and do not bind absent nodes.
        let listed = Rule::of(&partition.file);
        // Force tells a new state directory nothing of what the absent nodes have decided.
        let is_forced = partition.theirs.expected < listed.total()
            && !partition.file.has(Feature::LastManStanding);
        // Nor does the device, whose vote the absent nodes may have had before.
        let has_rivals = partition.file.has_device() && listed.is_won_without(members);
        if !is_forced && !has_rivals {
            self.informed.extend(members);
        }
        self.rules.push(listed);
        self.rules.push(current);
    }

    /// Why the members cannot rule out that absent nodes have quorum.
    pub(super) fn reason_for(&self, partition: &Partition) -> Option<Wait> {
        // `-v` does not bind nodes that were absent, or have restarted since. They count by the file.
        let has_extra_votes = partition.theirs.members.values().any(|&votes| votes > 1);
        if has_extra_votes && Rule::of(&partition.file).is_won_without(&partition.members) {
            return Some(Wait::EarlierVotes);
        }
        let Partition { members, file, .. } = partition;
        let loses_tie = file.has(Feature::AutoTieBreaker) && Rule::of(file).is_won_without(members);
        let has_lost_half = |rule: &Rule| 2 * rule.votes_outside(members) >= rule.total();
        let is_too_soon =
            file.has(Feature::LastManStanding) && self.rules.last().is_some_and(has_lost_half);
        self.reason(members, file)
            .or(loses_tie.then_some(Wait::TieBreaker))
            .or(is_too_soon.then_some(Wait::WithinWindow))
    }

    /// The same for members that count by this file.
    fn reason(&self, members: &Hosts, file: &File) -> Option<Wait> {
        let informed = members & &self.informed;
        let judge = |rule: &Rule| {
            let is_anyone_absent = rule.votes_outside(members) > 0;
            let has_forgotten = rule.votes_outside(&informed) > rule.votes_outside(members);
            // A host that has had quorum alone by lowered votes may have admitted unknown nodes.
            let is_lowered = rule.votes.len() < rule.file.ids.len();
            let has_rivals = is_anyone_absent || is_lowered;
            let lost_state = has_rivals && has_forgotten && rule.is_won_without(&informed);
            rule.rivals(members, file)
                .or(lost_state.then_some(Wait::LostState))
        };
        let in_doubt = self.rules.iter().filter(|rule| rule.is_in_doubt(members));
        in_doubt.filter_map(judge).min()
    }
}

impl Rule {
    fn of(file: &File) -> Self {
        Self {
            file: file.clone(),
            votes: file.ids.keys().map(|&host| (host, 1)).collect(),
            witnesses: Hosts::new(),
        }
    }

    /// How corosync counts in this partition.
    fn in_use(partition: &Partition) -> Self {
        let Partition {
            members,
            file,
            theirs,
            ..
        } = partition;
        let mut rule = Self::of(file);
        for (&host, id) in &file.ids {
            if let Some(&votes) = theirs.members.get(id) {
                rule.votes.insert(host, votes);
            }
        }
        // Both last man standing and a lower `-e` leave the absent nodes out.
        if file.has(Feature::LastManStanding) || theirs.expected < Self::of(file).total() {
            rule.votes.retain(|host, _| members.contains(host));
        }
        rule
    }

    fn is_in_doubt(&self, members: &Hosts) -> bool {
        self.witnesses.is_disjoint(members)
    }

    /// Whether absent nodes could have quorum by this rule, beside members that count by `file`.
    fn rivals(&self, members: &Hosts, file: &File) -> Option<Wait> {
        let absent = self.votes_outside(members);
        // One rule gives quorum to one side, or with `two_node` to both by design.
        if absent == 0 || (self.file == *file && self.votes == Self::of(file).votes) {
            return None;
        }
        if self.is_won_without(members) {
            return Some(Wait::EarlierVotes);
        }
        let is_tie = 2 * absent == self.total() && !self.file.has(Feature::AutoTieBreaker);
        (is_tie && self.file != *file).then_some(Wait::OtherHalf)
    }

    /// Whether all other hosts and the device have quorum.
    fn is_won_without(&self, hosts: &Hosts) -> bool {
        let votes = self.votes_outside(hosts) + self.file.device_votes();
        let lowest = self.votes.keys().min_by_key(|host| self.file.ids[host]);
        let has_lowest = lowest.is_some_and(|host| !hosts.contains(host));
        let wins_tie = self.file.has(Feature::TwoNode)
            || (self.file.has(Feature::AutoTieBreaker) && has_lowest);
        2 * votes > self.total() || (2 * votes == self.total() && wins_tie)
    }

    fn votes_outside(&self, hosts: &Hosts) -> u32 {
        let outside = self.votes.iter().filter(|(host, _)| !hosts.contains(host));
        outside.map(|(_, votes)| votes).sum()
    }

    fn total(&self) -> u32 {
        self.votes.values().sum::<u32>() + self.file.device_votes()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::file::hosts, *};

    #[test]
    fn an_edit_is_excused_only_if_the_absent_nodes_could_win() {
        for (old, new, expected) in [
            ("abc", "ab", None),
            ("abc", "a", Some(Wait::EarlierVotes)),
            ("abc lms", "ab lms", Some(Wait::EarlierVotes)),
            ("ab two_node", "a", Some(Wait::EarlierVotes)),
            ("abcd", "ab", Some(Wait::OtherHalf)),
            ("abcd auto_tie_breaker", "ab", None),
            ("abcd auto_tie_breaker", "cd", Some(Wait::EarlierVotes)),
            ("acd ids=123", "abcd", None),
        ] {
            let found = founded(old).reason(&file(new).hosts(), &file(new));
            assert_eq!(found, expected, "{old} becomes {new}");
        }
    }

    #[test]
    fn a_failure_alone_is_no_excuse() {
        for text in ["ab two_node", "ab ffsplit", "abc lms"] {
            assert_eq!(founded(text).reason(&hosts("a"), &file(text)), None);
        }
    }

    #[test]
    fn a_lost_state_directory_is_an_excuse_only_while_a_node_is_absent() {
        let mut history = founded("abc");
        history.apply(&Step::Each(Action::Reinstall, hosts("bc")));
        let reason = |members| history.reason(&hosts(members), &file("abc"));
        assert_eq!(reason("ab"), Some(Wait::LostState));
        assert_eq!(reason("abc"), None);
    }

    fn founded(text: &str) -> History {
        History {
            rules: vec![Rule::of(&file(text))],
            informed: file(text).hosts(),
        }
    }

    fn file(text: &str) -> File {
        File::parse(&text.split(' ').collect::<Vec<_>>())
    }
}
