//! Rollouts: configuration management gives one host after the other an edited file, and restarts
//! or reloads it.
//!
//! While the files differ, a host may talk to two that do not talk to each other, so no ring can be
//! predicted. The check therefore starts from the rings that have quorum with corosync. Where our
//! daemon has none, [`Rollout::reason_for`] must find the rule of the guarantee that withholds it.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::{
    file::{Feature, File, Hosts, hosts, letter, letters},
    script::{Action, Script, Step},
    site::Site,
    wait::Wait,
};
use crate::NodeNumber;

/// A file, an edit of it, a dead host or none, an order, late addresses, and a last fault that shows
/// whether the edit is in effect. It depends only on the seed.
#[must_use]
pub fn random_rollout(seed: u64) -> Script {
    let mut rng = Rng::with_seed(seed);
    let old = first_file(&mut rng);
    let dead = rng.choice(old.hosts()).filter(|_| rng.u8(..3) > 0);
    let mut new = old.clone();
    while new == old {
        for _ in 0..rng.u8(1..=2) {
            edit(&mut rng, &mut new, dead);
        }
        make_valid(&mut rng, &mut new);
    }
    let mut order = Vec::from_iter(&old.hosts() | &new.hosts());
    order.retain(|&host| Some(host) != dead);
    rng.shuffle(&mut order);
    let reloads_percent = rng.choice([0, 50, 50, 50, 100]).expect("five values");
    if rng.u8(..3) == 0 {
        new.links.insert(1);
    }
    let staying = Vec::from_iter(order.iter().copied().filter(|it| new.ids.contains_key(it)));
    let adds_link = !old.links.contains(&1) && new.links.len() == 2;
    let lacking = rng
        .choice(&staying)
        .filter(|_| adds_link && rng.u8(..4) > 0);
    let lacking = lacking.map(|&host| letter(host));

    let mut rounds = vec![format!("setup {old}, start {}", letters(&old.hosts()))];
    rounds.extend(dead.map(|host| format!("power-off {}", letter(host))));
    if let Some(at) = lacking {
        rounds[0] += &format!(", no-address {at} 1");
    }
    // A reload that would cut a peer off is refused, and the administrator restarts instead.
    let is_kept = |link: &u8| *link > 0 || new.moved.is_empty();
    let keeps_link =
        !new.has(Feature::OtherPort) && old.links.intersection(&new.links).any(is_kept);
    for host in order {
        let at = letter(host);
        if !new.ids.contains_key(&host) {
            rounds.push(format!("turn, stop {at}"));
            continue;
        }
        let mut turn = format!("turn, copy {at} {new}");
        if old.ids.contains_key(&host) {
            if rng.u8(..100) < reloads_percent {
                turn += &format!(", reload {at}");
                if keeps_link {
                    rounds.push(turn);
                    continue;
                }
            }
            turn += &format!(", stop {at}");
        }
        if rng.u8(..6) == 0 {
            rounds.push(format!("{turn}, no-address {at} 0, start {at}"));
            rounds.push(format!("turn, address {at} 0"));
        } else {
            rounds.push(format!("{turn}, start {at}"));
        }
    }
    let late = lacking.filter(|_| rng.bool());
    rounds.extend(late.map(|at| format!("turn, address {at} 1")));

    // corosync-qnetd is on link 0, and a `two_node` pair without a link is outside the promise.
    let has_two_node = old.has(Feature::TwoNode) || new.has(Feature::TwoNode);
    let may_split = has_two_node && late != lacking;
    if new.links.len() == 2 && !new.has_device() && !may_split {
        rounds.push("turn, link-down 0".to_owned());
    } else if staying.len() > 1 {
        let host = rng.choice(staying).expect("several hosts");
        rounds.push(format!("turn, power-off {}", letter(host)));
    }
    Script::parse(&rounds.join("; "))
}

fn first_file(rng: &mut Rng) -> File {
    let listed = rng.choice(["ab", "abc", "abc", "abcd", "abcd", "abcde"]);
    let mut file = File::parse(&[listed.expect("six lists")]);
    for _ in 0..rng.u8(..3) {
        toggle_option(rng, &mut file);
    }
    if rng.u8(..6) == 0 {
        change_votes(rng, &mut file);
    }
    if rng.u8(..4) == 0 {
        file.links.insert(1);
    }
    make_valid(rng, &mut file);
    file
}

fn edit(rng: &mut Rng, file: &mut File, dead: Option<NodeNumber>) {
    let host = rng.choice(file.hosts()).expect("a file lists a host");
    match rng.u8(..16) {
        0..5 if file.ids.len() > 1 => {
            let removed = dead.filter(|_| rng.u8(..4) > 0).unwrap_or(host);
            file.ids.remove(&removed);
        }
        5..7 => {
            let added = rng.choice(&hosts("abcdef") - &file.hosts());
            file.ids.extend(added.map(|host| (host, host.into())));
        }
        7 => change_votes(rng, file),
        8..11 => toggle_option(rng, file),
        11 => {
            let links = rng.choice([&[0][..], &[1], &[0, 1]]).expect("three sets");
            file.links = links.iter().copied().collect();
        }
        12 => file.moved.extend([host]),
        13 => file.moved = file.hosts(),
        14 => file.features.extend([Feature::OtherPort]),
        _ => file.features.extend([Feature::SlowerToken]),
    }
}

fn change_votes(rng: &mut Rng, file: &mut File) {
    let host = rng.choice(file.hosts()).expect("a file lists a host");
    if file.weights.remove(&host).is_none() {
        file.weights.insert(host, rng.u32(2..=3));
    }
}

fn toggle_option(rng: &mut Rng, file: &mut File) {
    let options = [
        Feature::WaitForAll,
        Feature::WaitForAll,
        Feature::NoWaitForAll,
        Feature::LastManStanding,
        Feature::AutoTieBreaker,
        Feature::Ffsplit,
    ];
    let option = rng.choice(options).expect("six options");
    if !file.features.remove(&option) {
        file.features.insert(option);
    }
}

/// Removes what corosync refuses or ignores, and gives most pairs `two_node`, as the tools do.
fn make_valid(rng: &mut Rng, file: &mut File) {
    let listed = file.hosts();
    file.weights.retain(|host, _| listed.contains(host));
    file.moved = &file.moved & &listed;
    if listed.len() % 2 == 1 || !file.weights.is_empty() {
        file.features.remove(&Feature::Ffsplit);
        file.features.remove(&Feature::AutoTieBreaker);
    }
    if file.has_device() {
        file.features.remove(&Feature::LastManStanding);
        file.features.remove(&Feature::AutoTieBreaker);
    }
    file.features.remove(&Feature::TwoNode);
    let has_third_vote =
        file.has_device() || file.has(Feature::AutoTieBreaker) || !file.weights.is_empty();
    if listed.len() == 2 && !has_third_vote && rng.u8(..5) > 0 {
        file.features.insert(Feature::TwoNode);
    }
    // A pair that does not wait is outside the promise.
    if file.has(Feature::WaitForAll) || file.has(Feature::TwoNode) {
        file.features.remove(&Feature::NoWaitForAll);
    }
}

/// What the rules need to know of a rollout. It follows the steps, and asks no daemon why it waits.
#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// The file whose voters are certainly stored.
    old: Option<File>,
    new: Option<File>,
    /// The hosts that have the new file on their disks.
    edited: Hosts,
    /// Those of them whose daemons have not started since.
    not_restarted: Hosts,
    /// Whether the edited hosts have had the majority that may store the new voters.
    may_be_stored: bool,
    /// The hosts that have not had quorum since their daemons started.
    just_started: Hosts,
    /// The hosts that had quorum after the last turn, and have not stopped since.
    staying: Hosts,
    /// The last partition that has had quorum.
    last_quorate: Hosts,
}

impl Rollout {
    /// Follows a step.
    pub(super) fn apply(&mut self, step: &Step) {
        match step {
            Step::Setup(file) => self.old = Some(file.clone()),
            Step::File(file, hosts) => {
                self.new = Some(file.clone());
                self.edited.extend(hosts);
                self.not_restarted.extend(hosts);
                self.may_be_stored |= self.old.as_ref().is_some_and(|old| {
                    // Hosts that are being removed need no new file.
                    let agreeing = &self.edited | &(&old.hosts() - &file.hosts());
                    wins(old, &agreeing, true)
                });
            }
            Step::Each(Action::Start, hosts) => {
                self.just_started.extend(hosts);
                self.not_restarted = &self.not_restarted - hosts;
            }
            Step::Each(Action::Stop | Action::PowerOff, hosts) => {
                self.staying = &self.staying - hosts;
            }
            _ => {}
        }
    }

    /// Ends a turn. The old voters are no excuse any more once a majority of both files has had
    /// quorum with the new one, whether it was reloaded or restarted.
    pub(super) fn settle(&mut self, site: &Site) {
        let (Some(old), Some(new)) = (&self.old, &self.new) else {
            return;
        };
        let members = &site.running;
        if *members == self.staying
            && members.is_subset(&self.edited)
            && (&new.hosts() - members).is_subset(&old.hosts())
            && old.is_majority(members)
            && new.is_majority(members)
        {
            self.old = self.new.take();
        }
    }

    /// Whether a member has reloaded the new file, and another one has yet to get it.
    pub(super) fn awaits_file(&self, members: &Hosts) -> bool {
        let is_lacking = |new: &File| !(members & &new.hosts()).is_subset(&self.edited);
        !self.not_restarted.is_disjoint(members) && self.new.as_ref().is_some_and(is_lacking)
    }

    /// The members of a ring of corosync, without new hosts that one of them does not list yet. Its
    /// token passes through those, whereas our rings have only members that reach each other.
    pub(super) fn without_strangers(&self, members: &Hosts, site: &Site) -> Hosts {
        let is_new = |host| {
            self.old
                .as_ref()
                .is_some_and(|it| !it.ids.contains_key(host))
        };
        let is_known = |host| {
            members
                .iter()
                .all(|&it| site.file(it).ids.contains_key(host))
        };
        let admitted = members
            .iter()
            .filter(|host| !is_new(*host) || is_known(*host));
        admitted.copied().collect()
    }

    /// Notes that these hosts have quorum with our daemon.
    pub(super) fn record(&mut self, quorate: &Hosts) {
        self.just_started = &self.just_started - quorate;
        self.staying.clone_from(quorate);
        if !quorate.is_empty() {
            self.last_quorate.clone_from(quorate);
        }
    }

    /// The rule by which these members have no quorum.
    pub(super) fn reason_for(&self, members: &Hosts, site: &Site) -> Option<Wait> {
        let old = self.old.as_ref()?;
        let files = || members.iter().map(|&host| site.file(host));
        let has_device = files().any(File::has_device);
        let has_just_started = members.is_subset(&self.just_started);
        let lacks_new_majority = |new: &File| !wins(new, members, has_device);
        let waits = |file: &File| file.has(Feature::WaitForAll) && !file.hosts().is_subset(members);
        let has_kept_quorum = files()
            .chain([old])
            .all(|it| wins(it, &self.staying, has_device));
        // `last_man_standing` leaves only the last partition with quorum as the voters.
        let lacks_survivors = |file: &File| {
            let (present, absent) = (&self.last_quorate & members, &self.last_quorate - members);
            file.has(Feature::LastManStanding) && file.votes_of(&absent) > file.votes_of(&present)
        };
        if !wins(old, members, has_device) {
            Some(Wait::OldVoters)
        } else if lacks_survivors(old) {
            Some(Wait::EarlierVotes)
        } else if self.may_be_stored && self.new.as_ref().is_some_and(lacks_new_majority) {
            Some(Wait::NewVoters)
        } else if has_just_started && old.has(Feature::TwoNode) && !old.hosts().is_subset(members) {
            Some(Wait::OtherOfPair)
        } else if !has_kept_quorum && files().all(waits) {
            Some(Wait::ForAll)
        } else if has_just_started
            && !files().any(|it| 2 * votes(it, members, has_device) > it.votes())
        {
            Some(Wait::JustStarted)
        } else {
            None
        }
    }
}

/// Whether the members have quorum if the hosts of this file are the voters.
fn wins(file: &File, members: &Hosts, has_device: bool) -> bool {
    let has_lowest = file.hosts().first().is_some_and(|it| members.contains(it));
    let wins_tie = file.has(Feature::TwoNode) || file.has(Feature::AutoTieBreaker) && has_lowest;
    2 * votes(file, members, has_device) + u32::from(wins_tie) > file.votes()
}

fn votes(file: &File, members: &Hosts, has_device: bool) -> u32 {
    let device = if has_device { file.device_votes() } else { 0 };
    file.votes_of(members) + device
}

/// The rings that have formed in one cluster, and whether each has quorum.
pub(super) type Rings = BTreeMap<Hosts, bool>;

/// Whether the members have no quorum by any of their own files.
pub(super) fn is_minority(members: &Hosts, site: &Site) -> bool {
    let mut files = members.iter().map(|&host| site.file(host));
    files.all(|file| !wins(file, members, file.has_device()))
}

/// The hosts that have quorum.
pub(super) fn quorate(rings: &Rings) -> Hosts {
    let quorate = rings.iter().filter(|(_, is_quorate)| **is_quorate);
    quorate.flat_map(|(members, _)| members).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_majority_or_partner_is_an_excuse() {
        for (old, new, members, expected) in [
            ("abc", "ab two_node", "ab", None),
            ("abcd wait_for_all", "abc wait_for_all", "abc", None),
            ("abc", "abc wait_for_all", "ab", None),
            ("abc", "a", "a", Some(Wait::OldVoters)),
            ("abc votes=113", "abc", "ab", Some(Wait::OldVoters)),
            ("ab two_node", "a", "a", Some(Wait::OtherOfPair)),
        ] {
            let all = old.split(' ').next().expect("hosts");
            let script = format!("setup {old}, start {all}; copy a {new}, stop a, start a");
            let (mut site, mut rollout) = (Site::default(), Rollout::default());
            for step in Script::parse(&script).steps() {
                site.apply(step);
                rollout.apply(step);
            }
            let found = rollout.reason_for(&hosts(members), &site);
            assert_eq!(found, expected, "{old} becomes {new}");
        }
    }

    #[test]
    fn a_majority_waits_only_for_most_survivors_of_last_man_standing() {
        for (file, members, expected) in [
            ("abcde last_man_standing", "ace", Some(Wait::EarlierVotes)),
            ("abcde last_man_standing", "abe", None),
            ("abcde", "ace", None),
        ] {
            let (mut site, mut rollout) = (Site::default(), Rollout::default());
            for step in Script::parse(&format!("setup {file}, start abcde")).steps() {
                site.apply(step);
                rollout.apply(step);
            }
            rollout.record(&hosts("bde"));
            let found = rollout.reason_for(&hosts(members), &site);
            assert_eq!(found, expected, "{members} of {file}");
        }
    }
}
