//! Checks the section `quorum`. Most rules are those of [`votes::Options`]; this module adds the positions in the
//! file.
//!
//! It also checks what depends on the file: keys without an effect, nodes that are not in the list, vote counts that can
//! never be reached, and settings that corosync-qdevice rejects. Where features exclude each other, the one that gives
//! quorum to fewer partitions stays on: tools write such files temporarily, and corosync runs with them.

use std::{collections::BTreeMap, time::Duration};

use protocol::{NodeId, links::FailureDetection};
use votes::{Caution, Contradiction, DeviceOptions, Options, Voter};

use crate::{
    arbiters::{self, ListedArbiter},
    diagnostic::{Location, Report},
    parser::{document::Document, setting::Found},
    settings::{ClusterSettings, DeviceSettings, QuorumSettings, TieBreaker},
};

/// Checks the section. `None` if there is no provider, or after an error was reported.
pub(crate) fn check(
    document: &Document,
    cluster: &ClusterSettings,
    report: &mut Report,
) -> Option<QuorumSettings> {
    let section = document.once("quorum");
    let device = document.repeated("quorum.device").first();
    if !section.has("provider") {
        if let Some((key, location, _)) = section.given().next() {
            let message = format!(
                "{} has no effect: without a provider every partition counts as quorate; set provider to \
                 \"corosync_votequorum\"",
                key.name
            );
            report.warning(location, message);
        }
        if let Some(device) = device {
            report.warning(
                &device.location,
                "the quorum device has no effect without a quorum provider",
            );
        }
        return None;
    }
    let net = document.repeated("quorum.device.net").first();
    let arbiters = listed_arbiters(&section, device, report)?;
    let detection = super::detection(document);
    Checker {
        cluster,
        section: &section,
        device,
        net,
        arbiters,
        detection,
        report,
    }
    .check()
}

/// The default of `timeout` with fast failure detection. With corosync's 10 s, two nodes would fail over after 15 s.
const FAST_DEVICE_TIMEOUT: Duration = Duration::from_secs(3);

/// `None` after an error was reported.
fn listed_arbiters(
    section: &Found,
    device: Option<&Found>,
    report: &mut Report,
) -> Option<Vec<ListedArbiter>> {
    if section.has_invalid() {
        return None;
    }
    let listed = section.text("arbiters");
    let Some(at) = listed.location() else {
        if let Some(location) = section.integer("preferred_node").location() {
            report.warning(location, "preferred_node has no effect without arbiters");
        }
        return Some(Vec::new());
    };
    let error = match arbiters::parse(&listed.value) {
        Ok(_) if device.is_some() => {
            "arbiters cannot be combined with a quorum device: remove one of the two; see `corosyncctl arbiter remove`".into()
        }
        Ok(listed) => {
            if listed.len() % 2 == 0 {
                let (count, needed) = (listed.len(), listed.len() / 2 + 1);
                report.warning(
                    at,
                    format!("the vote needs {needed} of these {count} arbiters: use an odd number of them"),
                );
            }
            return Some(listed);
        }
        Err(error) => error,
    };
    report.error(at, error);
    None
}

/// The special features that are enabled, with conflicts resolved.
struct Features {
    two_node: bool,
    wait_for_all: Option<bool>,
    last_man_standing: bool,
    tie_breaker: Option<TieBreaker>,
    allow_downscale: bool,
}

struct Checker<'a> {
    cluster: &'a ClusterSettings,
    section: &'a Found,
    device: Option<&'a Found>,
    net: Option<&'a Found>,
    arbiters: Vec<ListedArbiter>,
    detection: FailureDetection,
    report: &'a mut Report,
}

impl Checker<'_> {
    fn check(&mut self) -> Option<QuorumSettings> {
        if self.section.has_invalid() || self.device.is_some_and(Found::has_invalid) {
            return None;
        }
        let features = self.features();
        let options = self.options(&features);
        let (settings, cautions) = match options.check() {
            Ok(checked) => checked,
            Err(wrong) => {
                for contradiction in wrong {
                    let location = self.location_of_contradiction(&contradiction);
                    self.report.error(&location, contradiction.to_string());
                }
                return None;
            }
        };
        for caution in cautions {
            self.caution(caution);
        }
        self.reachable(&settings, &options);
        self.without_effect(&features);
        let votes: BTreeMap<NodeId, u32> = self
            .cluster
            .nodes
            .iter()
            .map(|node| (node.node, node.votes))
            .collect();
        Some(QuorumSettings {
            expected_votes: settings.voter_set.expected(),
            votes,
            two_node: settings.voter_set.rules().two_node,
            wait_for_all: settings.wait_for_all,
            last_man_standing: settings.last_man_standing.is_some(),
            last_man_standing_window: self.section.integer("last_man_standing_window").duration(),
            auto_tie_breaker: features.tie_breaker,
            allow_downscale: options.allow_downscale,
            expected_votes_tracking: settings.expected_votes_tracking,
            device: self
                .arbiter_settings(&settings)
                .or_else(|| self.qdevice_settings(&settings)),
            settings,
        })
    }

    /// Resolves which features are on.
    fn features(&mut self) -> Features {
        let tie_breaker = self.tie_breaker();
        let flag = |name| self.section.boolean(name).value;
        let wait_for_all = self.section.boolean("wait_for_all");
        let mut features = Features {
            two_node: flag("two_node"),
            wait_for_all: wait_for_all.is_given().then_some(wait_for_all.value),
            last_man_standing: flag("last_man_standing"),
            tie_breaker,
            allow_downscale: flag("allow_downscale"),
        };
        if self.device.is_some() || !self.arbiters.is_empty() {
            self.turned_off("two_node", &mut features.two_node, "a quorum device");
            self.turned_off(
                "last_man_standing",
                &mut features.last_man_standing,
                "a quorum device",
            );
            self.turned_off(
                "allow_downscale",
                &mut features.allow_downscale,
                "a quorum device",
            );
            let mut has_tie_breaker = features.tie_breaker.is_some();
            self.turned_off("auto_tie_breaker", &mut has_tie_breaker, "a quorum device");
            features.tie_breaker = None;
        }
        if features.two_node && self.cluster.nodes.len() == 2 {
            if features.tie_breaker.is_some() {
                // As in corosync, which also keeps the wait_for_all that two_node has enabled.
                self.turned_off("two_node", &mut features.two_node, "auto_tie_breaker");
                features.wait_for_all = features.wait_for_all.or(Some(true));
            } else {
                self.turned_off(
                    "last_man_standing",
                    &mut features.last_man_standing,
                    "two_node",
                );
                self.turned_off("allow_downscale", &mut features.allow_downscale, "two_node");
            }
        }
        if self.cluster.nodes.iter().any(|node| node.votes != 1) {
            let others = "nodes that have more or fewer than one vote";
            self.turned_off("last_man_standing", &mut features.last_man_standing, others);
        }
        features
    }

    /// Turns a feature off, because it cannot be combined with another one.
    fn turned_off(&mut self, key: &'static str, feature: &mut bool, other: &str) {
        if std::mem::take(feature)
            && let Some(location) = self.location(key)
        {
            self.report
                .warning(&location, format!("{key} has no effect with {other}"));
        }
    }

    /// Converts the keys of the file to the options of the `votes` crate.
    fn options(&mut self, features: &Features) -> Options {
        let flag = |name| self.section.boolean(name).value;
        let (lease, tracking) = (
            flag("lease"),
            flag("expected_votes_tracking") || features.allow_downscale,
        );
        let window = self.section.integer("last_man_standing_window");
        let voters = self.cluster.nodes.iter().map(|node| Voter {
            node: node.node.get(),
            votes: node.votes,
        });
        let qdevice = self.device.map(|device| DeviceOptions {
            // A single voter could not have a majority without the device.
            votes: if self.has_one_voter() {
                Some(0)
            } else {
                device.integer("votes").given()
            },
            timeout: match device.integer("timeout") {
                timeout if timeout.is_given() => Some(timeout.duration()),
                _ => (self.detection == FailureDetection::Fast).then_some(FAST_DEVICE_TIMEOUT),
            },
            arbiters: 0,
            sync_timeout: Some(device.integer("sync_timeout").duration()),
            master_wins: device.boolean("master_wins").value,
        });
        let device = qdevice.or_else(|| self.arbiter_options());
        Options {
            node: self.cluster.local.node.get(),
            nodes: voters.collect(),
            expected_votes: self.expected_votes(features, device),
            votes: None,
            two_node: features.two_node,
            wait_for_all: features.wait_for_all,
            last_man_standing: features.last_man_standing,
            last_man_standing_window: Some(window.duration()),
            tie_breaker: features.tie_breaker.as_ref().map(|breaker| match breaker {
                TieBreaker::Lowest => votes::TieBreaker::Lowest,
                TieBreaker::Highest => votes::TieBreaker::Highest,
                TieBreaker::List(nodes) => {
                    votes::TieBreaker::List(nodes.iter().map(|node| node.get()).collect())
                }
            }),
            allow_downscale: features.allow_downscale,
            expected_votes_tracking: tracking,
            device,
            no_lease: !lease,
        }
    }

    fn arbiter_options(&self) -> Option<DeviceOptions> {
        if self.arbiters.is_empty() {
            return None;
        }
        // Arbiters break ties. With an odd sum there are none, and one more vote would only raise quorum.
        Some(DeviceOptions {
            votes: Some(1 - self.node_votes() % 2),
            arbiters: arbiters::id(&self.arbiters),
            ..DeviceOptions::default()
        })
    }

    /// The votes of all nodes together.
    fn node_votes(&self) -> u32 {
        self.cluster.nodes.iter().map(|node| node.votes).sum()
    }

    /// Whether all nodes together have one vote: a cluster that is just being set up.
    fn has_one_voter(&self) -> bool {
        self.node_votes() == 1
    }

    /// `expected_votes`, but at least the sum of all votes: with fewer, two partitions could both have a majority.
    /// crmsh adds a node to the list first and corrects `expected_votes` later.
    fn expected_votes(
        &mut self,
        features: &Features,
        device: Option<DeviceOptions>,
    ) -> Option<u32> {
        let setting = self.section.integer("expected_votes");
        let expected: u32 = setting.given()?;
        let nodes = self.cluster.nodes.len();
        let usual = u32::try_from(nodes).unwrap_or(u32::MAX).saturating_sub(1);
        let device_votes = device.map_or(0, |device| device.votes.unwrap_or(usual));
        let total: u32 = self.node_votes() + device_votes;
        let why = if expected < total && !features.allow_downscale {
            "with fewer, two partitions could both have quorum"
        } else if expected > total && features.two_node && nodes == 2 {
            "the cluster would wait for more nodes than it has"
        } else {
            return Some(expected);
        };
        let message = format!(
            "expected_votes is {expected}, but the sum of all votes, {total}, is used instead: {why}"
        );
        setting.warn(self.report, message);
        Some(total)
    }

    /// The half that stays quorate after an even split, if `auto_tie_breaker` is on.
    fn tie_breaker(&mut self) -> Option<TieBreaker> {
        if !self.section.boolean("auto_tie_breaker").value {
            return None;
        }
        let nodes = self.section.text("auto_tie_breaker_node");
        match nodes.value.as_str() {
            "lowest" => Some(TieBreaker::Lowest),
            "highest" => Some(TieBreaker::Highest),
            list => self.tie_breaker_list(list, nodes.location()?),
        }
    }

    /// The nodes of a list that can break a tie. `None` if there are none.
    fn tie_breaker_list(&mut self, text: &str, location: &Location) -> Option<TieBreaker> {
        let mut list = Vec::new();
        for number in text
            .split(' ')
            .filter_map(|word| word.parse().ok())
            .filter_map(NodeId::new)
        {
            if !self.cluster.nodes.iter().any(|node| node.node == number) {
                let message = format!(
                    "auto_tie_breaker_node names nodeid {number}, but no node of the list has it"
                );
                self.report.warning(location, message);
            } else if !list.contains(&number) {
                list.push(number);
            }
        }
        let has_votes = |number: &NodeId| {
            self.cluster
                .nodes
                .iter()
                .any(|node| node.node == *number && node.votes > 0)
        };
        if !list.iter().any(has_votes) {
            let message = "auto_tie_breaker has no effect: auto_tie_breaker_node names no node that has votes";
            self.report.warning(location, message);
            return None;
        }
        Some(TieBreaker::List(list))
    }

    fn arbiter_settings(&mut self, settings: &votes::Settings) -> Option<DeviceSettings> {
        let location = self.location("arbiters")?;
        let checked = settings.device?;
        if checked.votes == 0 {
            self.report.note(
                &location,
                "the arbiters have no vote as long as the nodes' votes cannot be split evenly",
            );
        }
        let setting = self.section.integer("preferred_node");
        let prefer = setting.given().and_then(NodeId::new);
        if let Some(node) = prefer
            && self.cluster.nodes.iter().all(|listed| listed.node != node)
        {
            let message =
                format!("preferred_node is {node}, but no node of the list has that nodeid");
            setting.warn(self.report, message);
        }
        Some(DeviceSettings {
            arbiters: self.arbiters.clone(),
            prefer,
            model: arbiters::MODEL.to_owned(),
            timeout: checked.timeout,
            sync_timeout: checked.sync_timeout,
            votes: checked.votes,
            master_wins: false,
        })
    }

    fn qdevice_settings(&mut self, settings: &votes::Settings) -> Option<DeviceSettings> {
        let (device, checked) = (self.device?, settings.device?);
        let model = device.text("model");
        if self.has_one_voter() {
            self.report.note(
                &device.location,
                "the quorum device has no vote as long as only one node has one",
            );
        } else if checked.votes == 0 {
            let message = "the quorum device has 0 votes and no effect; remove [quorum.device] or set its votes";
            self.report.warning(&device.location, message);
        }
        if let Some(location) = model.location().filter(|_| model.value == "net") {
            let votes = device.integer("votes").given().unwrap_or(checked.votes);
            self.check_net(location, votes);
        }
        Some(DeviceSettings {
            arbiters: Vec::new(),
            prefer: None,
            model: model.value,
            timeout: checked.timeout,
            sync_timeout: checked.sync_timeout,
            votes: checked.votes,
            master_wins: device.boolean("master_wins").value,
        })
    }

    /// Warns about settings that corosync-qdevice rejects. `location` is the position of `model`.
    fn check_net(&mut self, location: &Location, votes: u32) {
        let Some(net) = self.net.filter(|net| net.has("host")) else {
            let message = "model \"net\" has no `host` in [quorum.device.net]; corosync-qdevice does not start \
                           without it";
            return self.report.warning(location, message);
        };
        let algorithm = net.text("algorithm");
        if algorithm.value == "ffsplit" && votes != 1 {
            let message = format!(
                "algorithm ffsplit needs a device with 1 vote, but it has {votes}; corosync-qdevice does not start"
            );
            algorithm.warn(self.report, message);
        }
    }

    /// Reports vote counts with which the cluster could never be quorate.
    fn reachable(&mut self, settings: &votes::Settings, options: &Options) {
        let expected = settings.voter_set.expected();
        let total = settings.voter_set.total() + settings.device.map_or(0, |device| device.votes);
        let majority = expected / 2 + 1;
        let remedy = format!("remove expected_votes, or set it to {total}");
        let Some(location) = self.location("expected_votes").filter(|_| expected > total) else {
            return;
        };
        if majority > total {
            let message = format!(
                "expected_votes is {expected} and quorum is {majority}, but there are only {total} votes: the \
                 cluster could never be quorate; {remedy}"
            );
            self.report.error(&location, message);
        } else if settings.wait_for_all {
            let key = if options.wait_for_all.is_some() {
                "wait_for_all"
            } else {
                "two_node"
            };
            let line = self.location(key).map_or(0, |location| location.line);
            let message = format!(
                "expected_votes is {expected}, but there are only {total} votes, and wait_for_all (line {line}) \
                 waits for all of them: the cluster could never be quorate; {remedy}"
            );
            self.report.error(&location, message);
        }
    }

    /// Reports keys that have no effect because of another key.
    fn without_effect(&mut self, features: &Features) {
        for (key, needs) in [
            ("last_man_standing_window", "last_man_standing"),
            ("auto_tie_breaker_node", "auto_tie_breaker"),
        ] {
            if let (Some(location), false) = (self.location(key), self.section.boolean(needs).value)
            {
                self.report
                    .note(&location, format!("{key} has no effect without {needs}"));
            }
        }
        let tracking = self.section.boolean("expected_votes_tracking");
        if features.allow_downscale && !tracking.value {
            let message = "expected_votes_tracking stays on, because allow_downscale needs it";
            tracking.note(self.report, message);
        }
    }

    fn caution(&mut self, caution: Caution) {
        let (key, is_note) = match caution {
            Caution::TwoNodeIgnored(_) | Caution::TwoNode => ("two_node", true),
            Caution::TwoNodeWithoutWaiting => ("wait_for_all", false),
            Caution::TieBreakerOdd(_) => ("auto_tie_breaker", true),
            Caution::LastManStanding => ("last_man_standing", false),
            Caution::DownscaleIgnored => ("allow_downscale", true),
            Caution::Downscale => ("allow_downscale", false),
            Caution::NoLease => ("lease", false),
            Caution::MasterBesideMajority { .. } => ("master_wins", false),
            Caution::NoVotes => ("provider", true),
        };
        let location = self
            .location(key)
            .unwrap_or_else(|| self.section.location.clone());
        if is_note {
            self.report.note(&location, caution.to_string());
        } else {
            self.report.warning(&location, caution.to_string());
        }
    }

    fn location_of_contradiction(&self, contradiction: &Contradiction) -> Location {
        let device = || self.device.map(|device| device.location.clone());
        let location = match contradiction {
            Contradiction::ExpectedTooFew { .. } => self.location("expected_votes"),
            Contradiction::TwoNodeAnd(key) | Contradiction::DeviceAnd(key) => self.on(key),
            Contradiction::DeviceVotesMissing(_) => device(),
            Contradiction::DeviceVotesTooMany { .. } => {
                self.location("expected_votes").or_else(device)
            }
            Contradiction::LastManStandingVotes { .. } => self.location("last_man_standing"),
            Contradiction::TieBreakerWithoutVotes => self
                .location("auto_tie_breaker_node")
                .or_else(|| self.location("auto_tie_breaker")),
            Contradiction::Votes(_) | Contradiction::NotListed(_) => None,
        };
        location.unwrap_or_else(|| self.section.location.clone())
    }

    /// The position of a key, if this section or the device section has it.
    fn location(&self, name: &str) -> Option<Location> {
        let location = self.section.location_of(name);
        location.or_else(|| self.device?.location_of(name)).cloned()
    }

    /// The position of a boolean key, if the section has it and it is true.
    fn on(&self, name: &'static str) -> Option<Location> {
        self.location(name)
            .filter(|_| self.section.boolean(name).value)
    }
}
