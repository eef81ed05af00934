//! Draws scripts: overlapping faults, repairs, and procedures of an administrator.
//!
//! The administrator does not lie: commands and edits happen only while all daemons that run are
//! one ring. Hosts that were off may return later, in any order and with their network late.

use fastrand::Rng;

use super::{
    file::{Feature, File, Hosts, hosts, letter, letters},
    script::{Script, Step},
    site::Site,
};
use crate::NodeNumber;

/// A script that depends only on the seed.
#[must_use]
pub fn random_script(seed: u64) -> Script {
    let mut rng = Rng::with_seed(seed);
    let file = new_file(&mut rng);
    let first = format!("setup {file}, start {}", letters(&file.hosts()));
    let mut author = Author {
        rng,
        file,
        site: Site::default(),
        text: String::new(),
    };
    author.append("", &first);
    while author.text.matches(';').count() < ROUNDS {
        author.extend();
    }
    author.finish();
    Script::parse(&author.text)
}

/// A script in the making. A method that draws steps returns `None` if they do not fit the state.
struct Author {
    rng: Rng,
    /// The latest one.
    file: File,
    site: Site,
    text: String,
}

impl Author {
    fn extend(&mut self) {
        if self.rng.bool() {
            if let Some(steps) = self.procedure() {
                self.append("; ", &steps);
            }
            return;
        }
        let mut separator = "; ".to_owned();
        while let Some(steps) = self.event() {
            if !self.append(&separator, &steps) || self.rng.u8(..5) < 3 {
                return;
            }
            // Up to a little more than it takes to give a node up.
            separator = format!(", wait {}, ", 100 * self.rng.u32(..26));
        }
    }

    /// Brings all listed hosts together, and then takes one away, which shows votes that do not
    /// count.
    fn finish(&mut self) {
        let listed = self.file.hosts();
        let repairs = [
            each("kill", &(&self.site.running - &listed)),
            each("resume", &(&self.site.paused & &listed)),
            self.site.is_qnetd_down.then(|| "qnetd-up".to_owned()),
            Some("heal".to_owned()),
            each("start", &(&listed - &self.site.running)),
        ];
        self.append("; ", &together(repairs));
        if let Some(step) = self.for_one("stop", &self.site.active()) {
            self.append("; ", &step);
        }
    }

    /// Appends the steps, unless they make the rings unpredictable.
    fn append(&mut self, separator: &str, steps: &str) -> bool {
        let script = Script::parse(steps);
        let mut site = self.site.clone();
        let is_predictable = |step: &Step| {
            site.apply(step);
            // Our daemon exits on purpose if it finds its node id in use.
            site.is_predictable() && !site.has_duplicate_id()
        };
        if !script.steps().all(is_predictable) {
            return false;
        }
        if let Some(file) = script.files().last() {
            self.file = file.clone();
        }
        self.site = site;
        self.text += separator;
        self.text += steps;
        true
    }

    /// A fault or a repair.
    fn event(&mut self) -> Option<String> {
        let site = self.site.clone();
        let active = site.active();
        let is_network_broken = !site.cuts.is_empty() || !site.unplugged.is_empty();
        match self.rng.u8(..22) {
            0..2 => each("stop", &self.some(&active)),
            2 => self.for_one("kill", &active),
            3..5 => each("power-off", &self.some(&site.running)),
            5 => self.for_one("pause", &active),
            6..8 => each("cut", &self.some(&active)),
            8 if self.file.has_device() && !site.is_qnetd_down => Some("qnetd-down".to_owned()),
            8..10 if site.is_qnetd_down => Some("qnetd-up".to_owned()),
            10..13 => each("start", &self.some(&site.stopped())),
            13..15 => {
                let late = self.for_one("unplug", &site.stopped())?;
                Some(format!("{late}, {}", each("start", &site.stopped())?))
            }
            15..18 => each("resume", &site.paused),
            18.. if is_network_broken => Some("heal".to_owned()),
            _ => None,
        }
    }

    fn procedure(&mut self) -> Option<String> {
        let members = self.site.running.clone();
        let host = self.rng.choice(members.iter().copied())?;
        if self.site.partition_of(host) != members || !members.is_subset(&self.file.hosts()) {
            return None;
        }
        let at = letter(host);
        let is_whole = members == self.file.hosts();
        match self.rng.u8(..26) {
            0..5 if !is_whole => Some(format!("expected {at} {}", members.len())),
            5 => Some(format!("expected {at} {}", self.rng.u8(1..=5))),
            // corosync-qdevice refuses to run with ffsplit beside a node with several votes.
            6 if !self.file.has(Feature::Ffsplit) => {
                Some(format!("votes {at} {}", self.rng.u8(1..=3)))
            }
            7 => Some(format!("reload {at}")),
            8 => Some(format!("stop {at}, start {at}")),
            9..11 => Some(format!("stop {at}, reinstall {at}; start {at}")),
            11..17 => self.change_nodes(),
            17 => {
                let file = if self.rng.bool() {
                    self.file.clone()
                } else {
                    new_file(&mut self.rng)
                };
                let listed = letters(&file.hosts());
                Some(format!(
                    "stop {}, setup {file}, start {listed}",
                    letters(&members)
                ))
            }
            18..21 => self.refused_reload(host),
            21..24 => self.grow(host),
            24.. => {
                let lost = &self.some(&members) | &self.some(&self.file.hosts());
                let steps = together([each("stop", &(&lost & &members)), each("reinstall", &lost)]);
                Some(format!("{steps}; {}", each("start", &self.some(&lost))?))
            }
            _ => None,
        }
    }

    /// Reloads a longer list that has a typo, or that only one member has, and puts the files back.
    fn refused_reload(&mut self, host: NodeNumber) -> Option<String> {
        let mut file = self.grown_file()?;
        let mut edited = self.site.running.clone();
        if edited.len() > 1 && self.rng.bool() {
            edited = Hosts::from([host]);
        } else {
            file.typo = self.rng.choice(edited.iter().copied());
        }
        let edited = letters(&edited);
        Some(format!(
            "copy {edited} {file}, reload {}, copy {edited} {}",
            letter(host),
            self.file
        ))
    }

    /// Lists more hosts. They start before the reload, or are left to later steps.
    fn grow(&mut self, host: NodeNumber) -> Option<String> {
        let file = self.grown_file()?;
        let added = letters(&(&file.hosts() - &self.file.hosts()));
        let at = letter(host);
        Some(if self.rng.u8(..3) == 0 {
            format!("file {file}, reload {at}")
        } else {
            format!("file {file}, start {added}; reload {at}")
        })
    }

    fn grown_file(&mut self) -> Option<File> {
        let mut file = self.file.clone();
        for host in self.some(&(&hosts("abcde") - &file.hosts())) {
            file.ids.insert(host, free_id(&file)?);
        }
        set_two_node(&mut file);
        (file.ids != self.file.ids).then_some(file)
    }

    /// Adds a host, or removes one or all that are off.
    fn change_nodes(&mut self) -> Option<String> {
        let running = self.site.running.clone();
        let mut file = self.file.clone();
        match self.rng.u8(..5) {
            0..2 => {
                let host = self.rng.choice(&hosts("abcde") - &file.hosts())?;
                file.ids.insert(host, free_id(&file)?);
            }
            2 => {
                file.ids.remove(&self.rng.choice(file.hosts())?);
            }
            _ => file.ids.retain(|host, _| running.contains(host)),
        }
        let listed = file.hosts();
        if file == self.file || (file.has_device() && listed.len() < 2) {
            return None;
        }
        set_two_node(&mut file);
        let staying = &running & &listed;
        let added = &listed - &self.file.hosts();
        let at = letter(*staying.first()?);
        if self.rng.bool() {
            let reload = format!("file {file}, reload {at}");
            let rounds = [
                each("stop", &(&running - &listed)),
                Some(reload),
                each("start", &added),
            ];
            return Some(Vec::from_iter(rounds.into_iter().flatten()).join("; "));
        }
        if self.rng.bool() {
            // Ansible's role ha_cluster numbers the hosts by their place in the inventory.
            file.ids = listed.into_iter().zip(1..).collect();
        }
        Some(together([
            each("stop", &running),
            Some(format!("file {file}")),
            each("start", &(&staying | &added)),
        ]))
    }

    /// At least one of the hosts, if there is one.
    fn some(&mut self, hosts: &Hosts) -> Hosts {
        let mut chosen = hosts.clone();
        chosen.retain(|_| self.rng.u8(..3) == 0);
        chosen.extend(self.rng.choice(hosts));
        chosen
    }

    fn for_one(&mut self, verb: &str, hosts: &Hosts) -> Option<String> {
        Some(format!("{verb} {}", letter(*self.rng.choice(hosts)?)))
    }
}

fn new_file(rng: &mut Rng) -> File {
    let setup = rng.choice(SETUPS).expect("there are set-ups");
    File::parse(&setup.split(' ').collect::<Vec<_>>())
}

fn free_id(file: &File) -> Option<u32> {
    (1..=5).find(|id| file.ids.values().all(|used| used != id))
}

/// As pcs does whenever the node list changes.
fn set_two_node(file: &mut File) {
    file.features.remove(&Feature::TwoNode);
    if file.ids.len() == 2 && !file.has_device() && !file.has(Feature::AutoTieBreaker) {
        file.features.insert(Feature::TwoNode);
    }
}

fn each(verb: &str, hosts: &Hosts) -> Option<String> {
    (!hosts.is_empty()).then(|| format!("{verb} {}", letters(hosts)))
}

fn together(steps: impl IntoIterator<Item = Option<String>>) -> String {
    Vec::from_iter(steps.into_iter().flatten()).join(", ")
}

/// The rounds between the first start and the final repair.
const ROUNDS: usize = 7;

const SETUPS: [&str; 17] = [
    "a",
    "ab",
    "ab two_node",
    "bc ids=12 two_node",
    "ab ffsplit",
    "ac ids=12 ffsplit",
    "ab lms",
    "ab auto_tie_breaker",
    "abc",
    "acd ids=123",
    "abc lms",
    "abc wait_for_all",
    "abcd",
    "abcd ffsplit",
    "abcd auto_tie_breaker",
    "abcd last_man_standing",
    "abcde",
];
