//! What the steps so far have done to hosts, files and cables. It knows nothing of quorum, and asks
//! no daemon.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    file::{File, Hosts},
    script::{Action, Step, Tool},
};
use crate::NodeNumber;

#[derive(Clone, Debug, Default)]
pub(super) struct Site {
    /// The number of keys that were made.
    pub(super) keys: u8,
    /// The hosts whose daemons were started and have not ended. They may be paused.
    pub(super) running: Hosts,
    pub(super) paused: Hosts,
    pub(super) unplugged: Hosts,
    pub(super) cuts: Vec<Hosts>,
    pub(super) is_qnetd_down: bool,
    on_disk: BTreeMap<NodeNumber, Configuration>,
    /// What each daemon has read last.
    loaded: BTreeMap<NodeNumber, Configuration>,
}

#[derive(Clone, Debug)]
struct Configuration {
    file: File,
    key: u8,
}

impl Site {
    pub(super) fn apply(&mut self, step: &Step) {
        match step {
            Step::Setup(file) => {
                self.keys += 1;
                self.write(file, &file.hosts());
            }
            Step::File(file, hosts) => self.write(file, hosts),
            Step::Each(action, hosts) => self.act(*action, hosts),
            Step::Cut(hosts) => self.cuts.push(hosts.clone()),
            Step::Heal => {
                self.cuts.clear();
                self.unplugged.clear();
            }
            Step::QnetdDown => self.is_qnetd_down = true,
            Step::QnetdUp => self.is_qnetd_down = false,
            Step::Run(host, Tool::Reload) if self.can_reload(*host) => {
                self.load(&self.partition_of(*host));
            }
            Step::Run(..)
            | Step::NoAddress(..)
            | Step::Address(..)
            | Step::LinkDown(_)
            | Step::Wait(_)
            | Step::Timed
            | Step::Turn
            | Step::Quorate(_)
            | Step::Blocked(_) => {}
        }
    }

    /// A reload in a rollout has found different files. corosync applies each of them, and our
    /// daemon does so later.
    pub(super) fn defer_reload(&mut self, host: NodeNumber) {
        self.load(&self.partition_of(host));
    }

    /// Whether all members of this host's partition have the same valid file.
    pub(super) fn can_reload(&self, host: NodeNumber) -> bool {
        let file = &self.on_disk[&host].file;
        let members = self.partition_of(host);
        file.typo.is_none() && members.iter().all(|it| self.on_disk[it].file == *file)
    }

    /// The hosts that have a file.
    pub(super) fn hosts(&self) -> Hosts {
        self.on_disk.keys().copied().collect()
    }

    /// The hosts whose daemons run and are not paused.
    pub(super) fn active(&self) -> Hosts {
        &self.running - &self.paused
    }

    /// The hosts that have a file, and no daemon.
    pub(super) fn stopped(&self) -> Hosts {
        &self.hosts() - &self.running
    }

    /// The file that a host's daemon runs with.
    pub(super) fn file(&self, host: NodeNumber) -> &File {
        &self.loaded[&host].file
    }

    pub(super) fn id(&self, host: NodeNumber) -> u32 {
        self.file(host).ids[&host]
    }

    /// The rings that have to form.
    pub(super) fn partitions(&self) -> BTreeSet<Hosts> {
        let active = self.active().into_iter();
        active.map(|host| self.partition_of(host)).collect()
    }

    /// False if a host talks to two that do not talk to each other. Then any ring may form.
    pub(super) fn is_predictable(&self) -> bool {
        self.partitions().iter().map(Hosts::len).sum::<usize>() == self.active().len()
    }

    /// Whether two daemons run with the same key and the same node id.
    pub(super) fn has_duplicate_id(&self) -> bool {
        let identity = |&host: &NodeNumber| (self.loaded[&host].key, self.id(host));
        let identities: BTreeSet<_> = self.running.iter().map(identity).collect();
        identities.len() < self.running.len()
    }

    pub(super) fn partition_of(&self, host: NodeNumber) -> Hosts {
        let mut members = self.active();
        members.retain(|&it| it == host || (self.hears(host, it) && self.hears(it, host)));
        members
    }

    fn hears(&self, host: NodeNumber, sender: NodeNumber) -> bool {
        let is_between = |cut: &Hosts| cut.contains(&host) != cut.contains(&sender);
        !self.unplugged.contains(&host)
            && !self.cuts.iter().any(is_between)
            && self.loaded[&host].key == self.loaded[&sender].key
            && self.file(host).ids.get(&sender) == Some(&self.id(sender))
    }

    fn act(&mut self, action: Action, hosts: &Hosts) {
        match action {
            Action::Start => {
                self.running.extend(hosts);
                self.load(hosts);
            }
            Action::Stop | Action::Kill | Action::PowerOff => {
                self.running = &self.running - hosts;
                self.paused = &self.paused - hosts;
            }
            Action::Pause => self.paused.extend(hosts),
            Action::Resume => self.paused = &self.paused - hosts,
            Action::Unplug => self.unplugged.extend(hosts),
            Action::Reinstall | Action::Snapshot | Action::Restore => {}
        }
    }

    fn write(&mut self, file: &File, hosts: &Hosts) {
        for &host in hosts {
            let configuration = Configuration {
                file: file.clone(),
                key: self.keys,
            };
            self.on_disk.insert(host, configuration);
        }
    }

    fn load(&mut self, hosts: &Hosts) {
        for host in hosts {
            self.loaded.insert(*host, self.on_disk[host].clone());
        }
    }
}
