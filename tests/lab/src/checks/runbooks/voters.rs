//! What the hosts may have stored about their voters, by the section "Quorum" of the guarantees.
//!
//! It follows the steps and the ends of rounds, and reads no state directory. Faults race with
//! changes, so it keeps two bounds: who may be a voter, and who certainly is one.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    file::{Feature, File, Hosts},
    script::{Action, Step, Tool},
    site::Site,
    verdict::Partition,
};
use crate::NodeNumber;

#[derive(Debug, Default)]
pub(super) struct Voters {
    /// For each host that may have state: the hosts that it may know as voters.
    possible: BTreeMap<NodeNumber, Hosts>,
    /// For each host that certainly has state: the file whose votes it has last seen active.
    active: BTreeMap<NodeNumber, File>,
    /// The file with which all nodes have last met, while nothing has asked for other voters.
    certain: Option<File>,
    /// The hosts that have had quorum since their daemons started.
    had_quorum: Hosts,
    /// The hosts whose last quorum was by force or by `last_man_standing`.
    lowered: Hosts,
    /// Each node id that a host has had.
    ids: BTreeSet<(NodeNumber, u32)>,
}

impl Voters {
    /// Follows a step that `site` has applied.
    pub(super) fn apply(&mut self, step: &Step, site: &Site) {
        match step {
            Step::Setup(file) => {
                self.certain = None;
                // Another key with another node list discards the state.
                self.active.retain(|host, old| {
                    let is_same = old.ids == file.ids && site.file(*host).ids == file.ids;
                    is_same || !file.ids.contains_key(host)
                });
            }
            Step::Each(Action::Start, hosts) => self.had_quorum = &self.had_quorum - hosts,
            Step::Each(Action::Reinstall, hosts) => {
                self.possible.retain(|host, _| !hosts.contains(host));
                self.active.retain(|host, _| !hosts.contains(host));
            }
            Step::Each(Action::Restore, hosts) => {
                self.certain = None;
                self.possible
                    .extend(hosts.iter().map(|&host| (host, site.hosts())));
            }
            Step::Run(_, Tool::Expected(_) | Tool::Votes(_)) => self.certain = None,
            _ => {}
        }
        for members in site.partitions() {
            self.certain
                .take_if(|file| may_change(file, &members, site));
            let all = self.all_nodes(&members, site);
            for host in members {
                self.possible.insert(host, all.clone());
                self.ids.extend(site.file(host).ids.clone());
            }
        }
    }

    /// Notes that a partition has quorum at the end of a round.
    pub(super) fn record(&mut self, partition: &Partition, site: &Site) {
        let Partition {
            members,
            file,
            ours,
            ..
        } = partition;
        self.had_quorum.extend(members);
        self.lowered = &self.lowered - members;
        if ours.is_forced() || file.has(Feature::LastManStanding) && *members != file.hosts() {
            self.lowered.extend(members);
        }
        if ours.way_out().is_some() || members.iter().any(|&host| site.file(host) != file) {
            return;
        }
        self.activate(members, file);
        let has_listed_votes =
            ours.expected == file.votes() && ours.members.values().all(|&votes| votes == 1);
        if *members == file.hosts() && has_listed_votes && !file.has(Feature::LastManStanding) {
            self.certain = Some(file.clone());
        }
    }

    /// Notes that the members have stored the votes of this file.
    pub(super) fn activate(&mut self, members: &Hosts, file: &File) {
        // A removed host may remain the voter until the host that has got its node id joins.
        let mut voters = file.hosts();
        for absent in &file.hosts() - members {
            let holders = self.ids.iter().filter(|(_, id)| *id == file.ids[&absent]);
            voters.extend(holders.map(|(host, _)| host));
        }
        for &host in members {
            self.possible.insert(host, voters.clone());
            self.active.insert(host, file.clone());
        }
    }

    /// Whether rule 1 gives the members quorum, even without the device and the tie-breaker.
    pub(super) fn promise_quorum(&self, members: &Hosts, site: &Site) -> bool {
        self.certain.as_ref().is_some_and(|file| {
            let may_wait = file.has(Feature::WaitForAll) && *members != file.hosts();
            file.is_majority(&(members - &self.without_state(members)))
                && !may_wait
                && !self.wait_after_start(members, site)
        })
    }

    /// Rule 4, for members without the vote of a device.
    pub(super) fn wait_after_start(&self, members: &Hosts, site: &Site) -> bool {
        self.had_quorum.is_disjoint(members)
            && !members
                .iter()
                .any(|&host| site.file(host).is_majority(members))
    }

    /// Whether the members are in the one state that needs force although all nodes are present.
    pub(super) fn may_have_unknown_voters(&self, members: &Hosts) -> bool {
        !self.lowered.is_disjoint(&self.without_state(members))
    }

    /// The listed nodes and possible voters that are not members.
    pub(super) fn absent(&self, members: &Hosts, site: &Site) -> Hosts {
        &self.all_nodes(members, site) - members
    }

    /// The node ids by which a tool may name these hosts.
    pub(super) fn ids_of(&self, hosts: &Hosts) -> BTreeSet<u32> {
        let ids = self.ids.iter().filter(|(host, _)| hosts.contains(host));
        ids.map(|(_, id)| *id).collect()
    }

    /// Those of the hosts that may have no state.
    pub(super) fn without_state(&self, hosts: &Hosts) -> Hosts {
        hosts - &self.active.keys().copied().collect()
    }

    /// The hosts that may have state.
    pub(super) fn with_state(&self) -> Hosts {
        self.possible.keys().copied().collect()
    }

    /// Whether a member runs with a file whose votes it has not seen active.
    pub(super) fn have_new_file(&self, members: &Hosts, site: &Site) -> bool {
        members
            .iter()
            .any(|host| self.active.get(host) != Some(site.file(*host)))
    }

    fn all_nodes(&self, members: &Hosts, site: &Site) -> Hosts {
        let listed = members.iter().flat_map(|&host| site.file(host).hosts());
        let stored = members.iter().filter_map(|host| self.possible.get(host));
        listed.chain(stored.flatten().copied()).collect()
    }
}

/// Whether the members may replace the voters of `old`. Listing nodes that do not join changes none,
/// except that the votes of an `lms` device depend on the list.
fn may_change(old: &File, members: &Hosts, site: &Site) -> bool {
    (members & &old.hosts()).into_iter().any(|host| {
        let new = site.file(host);
        !members.is_subset(&old.hosts())
            || new.features != old.features
            || new.device_votes() != old.device_votes()
            || old
                .ids
                .iter()
                .any(|(host, id)| new.ids.get(host) != Some(id))
    })
}
