//! Checks the section `quorum`. Most rules are those of [`votes::Options`]; this module adds the
//! positions in the file.
//!
//! It also checks what depends on the file: keys without an effect, nodes that are not in the list,
//! vote counts that can never be reached, and settings that corosync-qdevice rejects. Where
//! features exclude each other, the one that gives quorum to fewer partitions stays on: tools write
//! such files temporarily, and corosync runs with them.

use std::{hash::BuildHasher as _, time::Duration};

use protocol::NodeId;
use votes::{
    Caution, Contradiction, DeviceOptions, DeviceServer, ListedVotes, Options, TieBreaker,
};

use crate::{
    arbiters::{self, ListedArbiter},
    detection::FailureDetection,
    diagnostic::{Location, Report, Severity},
    parser::{document::Document, setting::Found},
    settings::ClusterSettings,
};

/// The section `quorum`, with conflicts resolved. The default stands for no provider.
#[derive(Default)]
pub(crate) struct QuorumSettings {
    pub(crate) votes: Option<votes::Settings>,
    pub(crate) device_model: Option<String>,
    pub(crate) arbiters: Vec<ListedArbiter>,
    pub(crate) preferred: Option<NodeId>,
}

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
                "{} has no effect: without a provider every partition counts as quorate",
                key.name
            );
            report.unused(location, message);
        }
        if let Some(device) = device {
            report.unused(
                &device.location,
                "the quorum device has no effect without a quorum provider",
            );
        }
        return None;
    }
    let net = document.repeated("quorum.device.net").first();
    let arbiters = listed_arbiters(&section, device, report)?;

    Checker {
        cluster,
        section: &section,
        device,
        net,
        arbiters,
        detection: document.detection(),
        report,
    }
    .check()
}

/// The default of `timeout` with fast failure detection. With corosync's 10 s, two nodes would fail
/// over after 13 s.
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
            report.unused(location, "preferred_node has no effect without arbiters");
        }
        return Some(Vec::new());
    };
    let error = match arbiters::parse(&listed.value) {
        Ok(_) if device.is_some() => {
            "arbiters cannot be combined with a quorum device; see \"Replace or remove an \
             arbiter\" in /usr/share/doc/corosync-rs/two-nodes.md"
                .into()
        }
        Ok(listed) => {
            if listed.len() % 2 == 0 {
                let count = listed.len();
                let needed = listed.len() / 2 + 1;
                report.warning(
                    at,
                    format!(
                        "the vote needs {needed} of these {count} arbiters: use an odd number of \
                         them"
                    ),
                );
            }
            return Some(listed);
        }
        Err(error) => error,
    };
    report.error(at, error);
    None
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
    fn check(mut self) -> Option<QuorumSettings> {
        if self.device.is_some_and(Found::has_invalid) {
            return None;
        }
        let options = self.options();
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
        self.without_effect(&options);
        let mut quorum = QuorumSettings::default();
        if let Some(checked) = settings.device {
            if let Some(device) = self.device {
                self.check_qdevice(device, checked.votes);
                quorum.device_model = Some(device.text("model").value);
            } else {
                quorum.preferred = self.check_arbiters(checked.votes);
                quorum.device_model = Some(arbiters::MODEL.to_owned());
                quorum.arbiters = self.arbiters;
            }
        }
        quorum.votes = Some(settings);
        Some(quorum)
    }

    /// Converts the keys of the file to the options of the `votes` crate.
    fn options(&mut self) -> Options {
        let section = self.section;
        let flag = |name| section.boolean(name).value;
        let voters = self.cluster.nodes.iter().map(|node| ListedVotes {
            node: node.node.get(),
            votes: node.votes,
        });
        let mut options = Options {
            node: self.cluster.local.node.get(),
            nodes: voters.collect(),
            two_node: flag("two_node"),
            wait_for_all: section.has("wait_for_all").then(|| flag("wait_for_all")),
            last_man_standing: flag("last_man_standing"),
            last_man_standing_window: Some(section.integer("last_man_standing_window").duration()),
            tie_breaker: self.tie_breaker(),
            allow_downscale: flag("allow_downscale"),
            device: self.qdevice_options().or_else(|| self.arbiter_options()),
            no_lease: !flag("lease"),
            ..Options::default()
        };
        self.resolve_conflicts(&mut options);
        options.expected_votes = self.expected_votes(&options);
        options.expected_votes_tracking =
            flag("expected_votes_tracking") || options.allow_downscale;
        options
    }

    /// Turns off the features that another one excludes.
    fn resolve_conflicts(&mut self, options: &mut Options) {
        if options.device.is_some() {
            let other = "a quorum device";
            self.turn_off("two_node", &mut options.two_node, other);
            self.turn_off("last_man_standing", &mut options.last_man_standing, other);
            self.turn_off("allow_downscale", &mut options.allow_downscale, other);
            let mut has_tie_breaker = options.tie_breaker.take().is_some();
            self.turn_off("auto_tie_breaker", &mut has_tie_breaker, other);
        }
        if options.two_node && self.cluster.nodes.len() == 2 {
            if options.tie_breaker.is_some() {
                // As in corosync, which also keeps the wait_for_all that two_node has enabled.
                self.turn_off("two_node", &mut options.two_node, "auto_tie_breaker");
                options.wait_for_all = options.wait_for_all.or(Some(true));
            } else {
                let other = "two_node";
                self.turn_off("last_man_standing", &mut options.last_man_standing, other);
                self.turn_off("allow_downscale", &mut options.allow_downscale, other);
            }
        }
        if self.cluster.nodes.iter().any(|node| node.votes != 1) {
            let other = "nodes that have more or fewer than one vote";
            self.turn_off("last_man_standing", &mut options.last_man_standing, other);
        }
    }

    /// Turns a feature off, because it cannot be combined with another one.
    fn turn_off(&mut self, key: &'static str, feature: &mut bool, other: &str) {
        if std::mem::take(feature)
            && let Some(location) = self.location(key)
        {
            self.report
                .unused(&location, format!("{key} has no effect with {other}"));
        }
    }

    fn qdevice_options(&self) -> Option<DeviceOptions> {
        let device = self.device?;
        Some(DeviceOptions {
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
            server: self.device_server(),
            sync_timeout: Some(device.integer("sync_timeout").duration()),
            master_wins: device.boolean("master_wins").value,
        })
    }

    fn device_server(&self) -> Option<DeviceServer> {
        const KEYS: [&str; 3] = ["host", "port", "algorithm"];
        // An empty section means the same as none.
        let net = self.net.filter(|net| KEYS.iter().any(|key| net.has(key)))?;
        let values = KEYS.map(|key| net.text(key).value);
        Some(DeviceServer {
            id: fnv::FnvBuildHasher::default().hash_one(values),
            needs_half: net.text("algorithm").value != "lms",
        })
    }

    fn arbiter_options(&self) -> Option<DeviceOptions> {
        if self.arbiters.is_empty() {
            return None;
        }
        // Arbiters break ties. With an odd sum there are none, and one more vote would only raise
        // quorum.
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

    /// `expected_votes`, but at least the sum of all votes: with fewer, two partitions could both
    /// have a majority. crmsh adds a node to the list first and corrects `expected_votes` later.
    fn expected_votes(&mut self, options: &Options) -> Option<u32> {
        let setting = self.section.integer("expected_votes");
        let expected: u32 = setting.given()?;
        let nodes = self.cluster.nodes.len();
        let usual = u32::try_from(nodes).unwrap_or(u32::MAX).saturating_sub(1);
        let device_votes = options
            .device
            .map_or(0, |device| device.votes.unwrap_or(usual));
        let total: u32 = self.node_votes() + device_votes;
        let why = if expected < total && !options.allow_downscale {
            "with fewer, two partitions could both have quorum"
        } else if expected > total && options.two_node && nodes == 2 {
            "the cluster would wait for more nodes than it has"
        } else {
            return Some(expected);
        };
        let message = format!(
            "expected_votes is {expected}, but the sum of all votes, {total}, is used instead: \
             {why}"
        );
        setting.unused(self.report, message);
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
                self.report.unused(location, message);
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
            let message = "auto_tie_breaker has no effect: auto_tie_breaker_node names no node \
                           that has votes";
            self.report.unused(location, message);
            return None;
        }
        Some(TieBreaker::List(
            list.into_iter().map(NodeId::get).collect(),
        ))
    }

    /// Reports what has no effect with these arbiters, and returns `preferred_node`.
    fn check_arbiters(&mut self, votes: u32) -> Option<NodeId> {
        if votes == 0 {
            let message =
                "the arbiters have no vote as long as the nodes' votes cannot be split evenly";
            self.section.text("arbiters").note(self.report, message);
        }
        let setting = self.section.integer("preferred_node");
        let prefer = setting.given().and_then(NodeId::new);
        if let Some(node) = prefer
            && self.cluster.nodes.iter().all(|listed| listed.node != node)
        {
            let message =
                format!("preferred_node is {node}, but no node of the list has that nodeid");
            setting.unused(self.report, message);
        }
        prefer
    }

    fn check_qdevice(&mut self, device: &Found, votes: u32) {
        let model = device.text("model");
        if self.has_one_voter() {
            self.report.note(
                &device.location,
                "the quorum device has no vote as long as only one node has one",
            );
        } else if votes == 0 {
            let message = "the quorum device has 0 votes and no effect";
            self.report.warning(&device.location, message);
        }
        if let Some(location) = model.location()
            && model.value == "net"
        {
            let votes = device.integer("votes").given().unwrap_or(votes);
            self.check_net(location, votes);
        }
    }

    /// Warns about settings that corosync-qdevice rejects. `location` is the position of `model`.
    fn check_net(&mut self, location: &Location, votes: u32) {
        let Some(net) = self.net.filter(|net| net.has("host")) else {
            let message = "model \"net\" has no `host` in [quorum.device.net]; corosync-qdevice \
                           does not start without it";
            return self.report.warning(location, message);
        };
        let algorithm = net.text("algorithm");
        if algorithm.value == "ffsplit" && votes != 1 {
            let message = format!(
                "algorithm ffsplit needs a device with 1 vote, but it has {votes}; \
                 corosync-qdevice does not start"
            );
            algorithm.warn(self.report, message);
        }
    }

    /// Reports vote counts with which the cluster could never be quorate.
    fn reachable(&mut self, settings: &votes::Settings, options: &Options) {
        let expected = settings.voter_set.expected();
        let total = settings.voter_set.total() + settings.device.map_or(0, |device| device.votes);
        if expected <= total {
            return;
        }
        let majority = expected / 2 + 1;
        let Some(location) = self.location("expected_votes") else {
            return;
        };
        if majority > total {
            let message = format!(
                "expected_votes is {expected} and quorum is {majority}, but there are only \
                 {total} votes: the cluster could never be quorate"
            );
            self.report.error(&location, message);
        } else if settings.wait_for_all == votes::WaitForAll::Always {
            let key = if options.wait_for_all.is_some() {
                "wait_for_all"
            } else {
                "two_node"
            };
            let line = self.location(key).map_or(0, |location| location.line);
            let message = format!(
                "expected_votes is {expected}, but there are only {total} votes, and wait_for_all \
                 (line {line}) waits for all of them: the cluster could never be quorate"
            );
            self.report.error(&location, message);
        }
    }

    /// Reports keys that have no effect because of another key.
    fn without_effect(&mut self, options: &Options) {
        for (key, needs) in [
            ("last_man_standing_window", "last_man_standing"),
            ("auto_tie_breaker_node", "auto_tie_breaker"),
        ] {
            if let Some(location) = self.location(key)
                && !self.section.boolean(needs).value
            {
                self.report
                    .note(&location, format!("{key} has no effect without {needs}"));
            }
        }
        let tracking = self.section.boolean("expected_votes_tracking");
        if options.allow_downscale && !tracking.value {
            let message = "expected_votes_tracking stays on, because allow_downscale needs it";
            tracking.note(self.report, message);
        }
    }

    fn caution(&mut self, caution: Caution) {
        let (key, severity) = match caution {
            Caution::TwoNodeIgnored(_) => ("two_node", Severity::Warning),
            Caution::TwoNode => ("two_node", Severity::Note),
            Caution::TwoNodeWithoutWaiting => ("wait_for_all", Severity::Warning),
            Caution::TieBreakerOdd(_) => ("auto_tie_breaker", Severity::Note),
            Caution::LastManStanding => ("last_man_standing", Severity::Warning),
            Caution::DownscaleIgnored => ("allow_downscale", Severity::Note),
            Caution::Downscale => ("allow_downscale", Severity::Warning),
            Caution::NoLease => ("lease", Severity::Warning),
            Caution::MasterBesideMajority { .. } => ("master_wins", Severity::Warning),
            Caution::NoVotes => ("provider", Severity::Note),
        };
        let location = self
            .location(key)
            .unwrap_or_else(|| self.section.location.clone());
        if matches!(caution, Caution::TwoNodeIgnored(_)) {
            self.report.unused(&location, caution.to_string());
        } else if severity == Severity::Note {
            self.report.note(&location, caution.to_string());
        } else {
            self.report.warning(&location, caution.to_string());
        }
    }

    fn location_of_contradiction(&self, contradiction: &Contradiction) -> Location {
        let device = || self.device.map(|device| device.location.clone());
        let location = match contradiction {
            Contradiction::ExpectedTooFew { .. } => self.location("expected_votes"),
            Contradiction::TwoNodeAnd(key) | Contradiction::DeviceAnd(key) => self.location(key),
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
}
