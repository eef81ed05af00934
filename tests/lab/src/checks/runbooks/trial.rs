//! One runbook on one cluster of each daemon.

use std::{
    fmt, fs,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use super::{
    Runbook,
    file::{Feature, File, letter},
    script::{Round, Step, Tool},
    site::Site,
    status::Status,
    testbed::Testbed,
    verdict::{self, Partition, Symptom},
    wait::{History, Wait},
};
use crate::{Flavour, HANG, LOOK_PERIOD, NodeNumber, now_ns, sandbox};

/// What happened when a runbook was played.
#[derive(Debug, Default)]
pub struct Trial {
    /// How it ended.
    pub ending: Ending,
    /// Each time that our daemon was rightly stricter than corosync.
    pub forced: Vec<Forced>,
    /// The rounds, and what the tools showed after each.
    pub transcript: Vec<String>,
    /// All that our `corosync-quorumtool` showed at the ends of rounds.
    pub shown: Vec<Status>,
    /// Measurements, and why a trial that holds has ended early.
    remarks: Vec<String>,
}

/// The end of a trial.
#[derive(Debug, Default)]
pub enum Ending {
    /// Our daemon did at least as well as corosync.
    #[default]
    Holds,
    /// It did worse, with these details.
    Worse(Symptom, String),
    /// corosync crashed, hung or formed no ring, so there is nothing to compare with.
    NoReference(String),
}

/// A `corosync-quorumtool -e` that corosync did not need.
#[derive(Debug)]
pub struct Forced {
    /// Why the test allows it.
    pub reason: Wait,
    /// What the administrator saw.
    pub waiting: String,
}

impl Trial {
    pub(super) fn run(runbook: &Runbook, number: usize) -> Self {
        let mut player = Player::new(runbook);
        let mut rounds = runbook.script.rounds.iter();
        if let Err(ending) = rounds.try_for_each(|round| player.play(round)) {
            player.trial.ending = ending;
        }
        player.keep_logs(number);
        player.trial
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ending {
            Ending::Holds => f.write_str("holds")?,
            Ending::Worse(symptom, details) => write!(f, "WORSE, {symptom:?}: {details}")?,
            Ending::NoReference(details) => write!(f, "corosync fails: {details}")?,
        }
        for Forced { reason, waiting } in &self.forced {
            write!(f, "; stricter ({reason:?}): {waiting}")?;
        }
        self.remarks.iter().try_for_each(|it| write!(f, "; {it}"))
    }
}

impl Ending {
    pub(super) fn holds(&self) -> bool {
        matches!(self, Self::Holds)
    }

    /// Whether no race excuses it.
    pub(super) fn is_decisive(&self) -> bool {
        matches!(self, Self::Worse(Symptom::SplitBrain | Symptom::Crash, _))
    }

    pub(super) fn is_worse(&self) -> bool {
        matches!(self, Self::Worse(..))
    }
}

/// A trial that runs. An `Err` of its methods ends the trial.
struct Player<'a> {
    runbook: &'a Runbook,
    ours: Testbed,
    theirs: Testbed,
    site: Site,
    history: History,
    /// What our `corosync-cfgtool -R` has printed in this round.
    reload_answer: Option<String>,
    /// The hosts that our advice has forced, and all that have been in a partition with them since.
    forced_side: Vec<NodeNumber>,
    trial: Trial,
}

impl<'a> Player<'a> {
    fn new(runbook: &'a Runbook) -> Self {
        // One at a time, so that the trials do not all start their daemons at the same moment.
        static CPUS: Mutex<()> = Mutex::new(());
        let _cpus = CPUS.lock();
        Self {
            runbook,
            ours: Testbed::new(Flavour::under_test(), &runbook.script),
            theirs: Testbed::new(Flavour::Debian, &runbook.script),
            site: Site::default(),
            history: History::default(),
            reload_answer: None,
            forced_side: Vec::new(),
            trial: Trial::default(),
        }
    }

    fn play(&mut self, round: &Round) -> Result<(), Ending> {
        self.trial.transcript.push(round.text.clone());
        self.reload_answer = None;
        let began_ns = now_ns();
        for step in &round.steps {
            self.site.apply(step);
            self.history.apply(step);
            match step {
                Step::Run(host, tool) => self.run_on_both(*host, *tool)?,
                _ => self.play_on_both(step)?,
            }
        }
        let mut partitions = self.compare()?;
        if let Some((symptom, partition)) = verdict::worst(&partitions) {
            partitions = self.take_way_out(symptom, partition)?;
        }
        for partition in partitions.iter().filter(|it| it.ours.is_quorate) {
            self.history.record(partition);
            if self.knows_force(partition) {
                self.forced_side.extend(&partition.members);
            }
        }
        if round.steps.contains(&Step::Timed) {
            self.compare_times(began_ns)?;
        }
        Ok(())
    }

    fn knows_force(&self, partition: &Partition) -> bool {
        self.forced_side
            .iter()
            .any(|host| partition.members.contains(host))
    }

    fn play_on_both(&mut self, step: &Step) -> Result<(), Ending> {
        let site = &self.site;
        let [ours, theirs] = thread::scope(|scope| {
            [&mut self.ours, &mut self.theirs]
                .map(|testbed| scope.spawn(|| testbed.play(step, site)))
                .map(thread::ScopedJoinHandle::join)
        });
        ours.map_err(|_| Ending::Worse(Symptom::Unsettled, format!("{step:?} fails")))?;
        theirs.map_err(|_| Ending::NoReference(format!("{step:?} fails")))
    }

    /// A command that corosync refuses is no part of a procedure, so our daemon does not get it.
    fn run_on_both(&mut self, host: NodeNumber, tool: Tool) -> Result<(), Ending> {
        if !self.theirs.run(host, tool).status.success() {
            if tool == Tool::Reload {
                return Err(Ending::NoReference(format!("{tool} fails")));
            }
            self.note(format_args!("corosync refuses {tool}"));
            return Ok(());
        }
        let Err(refusal) = self.run_on_ours(host, tool) else {
            return Ok(());
        };
        let partitions = self.settle(now_ns())?;
        let justifies = |it: &Partition| {
            let is_rival = !it.members.contains(&host) && tool != Tool::Reload;
            let was_saved = it.members.contains(&host) && !it.theirs.is_quorate;
            it.ours.is_quorate && (is_rival || was_saved)
        };
        // corosync accepts an `-e` that gives no quorum, and ours names the value that does.
        let is_futile = |it: &Partition| it.members.contains(&host) && !it.theirs.is_quorate;
        // Its `-v` counts by a file that absent nodes may not know.
        let must_wait =
            |it: &Partition| it.members.contains(&host) && self.history.reason_for(it).is_some();
        let has_reason = match tool {
            Tool::Expected(_) => partitions.iter().any(is_futile),
            Tool::Votes(_) => partitions.iter().any(must_wait),
            Tool::Reload | Tool::Status => false,
        };
        let names_better = has_reason && refusal.contains("`corosync-quorumtool -e");
        if !names_better && !partitions.iter().any(justifies) {
            return Err(Ending::Worse(Symptom::Refused, refusal));
        }
        // The refusal has prevented a split brain or a loss of quorum. The clusters differ now.
        self.trial.remarks.push(format!("ends at {refusal}"));
        Err(Ending::Holds)
    }

    fn run_on_ours(&mut self, host: NodeNumber, tool: Tool) -> Result<(), String> {
        let output = self.ours.run(host, tool);
        let text = [output.stdout, output.stderr].concat();
        let answer = format!(
            "{tool} on {}: {:?}",
            letter(host),
            String::from_utf8_lossy(&text)
        );
        self.note(&answer);
        if tool == Tool::Reload {
            self.reload_answer = Some(answer.clone());
        }
        if output.status.success() {
            Ok(())
        } else {
            Err(answer)
        }
    }

    /// Follows the advice of our tool, if our daemon may be stricter. Returns the state after that.
    fn take_way_out(
        &mut self,
        symptom: Symptom,
        partition: &Partition,
    ) -> Result<Vec<Partition>, Ending> {
        let worse = |symptom| Ending::Worse(symptom, partition.to_string());
        // The script does not know of the force, and has started a node that it has declared off.
        if symptom == Symptom::SplitBrain
            && !self.forced_side.is_empty()
            && !self.knows_force(partition)
        {
            let remark =
                "ends in a SPLIT BRAIN: a node that force has declared off runs out of reach";
            self.trial.remarks.push(remark.to_owned());
            return Err(Ending::Holds);
        }
        if symptom == Symptom::SplitBrain && self.has_pair_met_sooner(partition) {
            let remark = "ends in a SPLIT BRAIN of two_node: corosync's pair had not met yet";
            self.trial.remarks.push(remark.to_owned());
            return Err(Ending::Holds);
        }
        if !matches!(symptom, Symptom::NoQuorum | Symptom::FewerVotes) {
            return Err(worse(symptom));
        }
        let reason = self.history.reason_for(partition);
        let was_refused = self.ours.has_qnetd_chosen_others();
        let reason = reason.or(was_refused.then_some(Wait::DeviceVote));
        let reason = reason.ok_or_else(|| worse(symptom))?;
        if self.trial.forced.len() == self.runbook.forces_max {
            return Err(worse(Symptom::NeedsForce));
        }
        let votes = partition
            .ours
            .way_out()
            .ok_or_else(|| worse(Symptom::NoWayOut))?;
        if let Some(answer) = &self.reload_answer
            && !answer.contains("corosync-quorumtool -e")
        {
            return Err(Ending::Worse(Symptom::NoWayOut, answer.clone()));
        }
        let waiting = partition.ours.waiting.clone().unwrap_or_default();
        self.forced_side = partition.members.iter().copied().collect();
        self.trial.forced.push(Forced { reason, waiting });

        // corosync gets the command, too, so that both run the same risk from now on.
        self.theirs.run(partition.first(), Tool::Expected(votes));
        self.run_on_ours(partition.first(), Tool::Expected(votes))
            .map_err(|refusal| Ending::Worse(Symptom::ForceFails, refusal))?;
        let partitions = self.compare()?;
        match verdict::worst(&partitions) {
            Some((_, partition)) => Err(Ending::Worse(Symptom::ForceFails, partition.to_string())),
            None => Ok(partitions),
        }
    }

    /// With `two_node`, a node has quorum alone once it has met the other one. Our daemon joins
    /// sooner, so a cut can come after our pair has met, and before corosync's has.
    fn has_pair_met_sooner(&self, partition: &Partition) -> bool {
        let host = partition.first();
        partition.file.has(Feature::TwoNode)
            && self.ours.has_met_another(host)
            && !self.theirs.has_met_another(host)
    }

    /// The state of both clusters as soon as ours is no worse, or else after [`PATIENCE`].
    fn compare(&mut self) -> Result<Vec<Partition>, Ending> {
        let mut partitions = self.settle(now_ns())?;
        let deadline = Instant::now() + PATIENCE;
        while verdict::worst(&partitions).is_some() && Instant::now() < deadline {
            partitions = self.settle(now_ns())?;
        }
        for partition in &partitions {
            self.note(partition);
            self.trial.shown.push(partition.ours.clone());
        }
        Ok(partitions)
    }

    /// Waits until both clusters have the expected rings, and have been quiet for a while.
    fn settle(&mut self, since_ns: u64) -> Result<Vec<Partition>, Ending> {
        let limit = if self.any_file(|it| it.has(Feature::LongToken)) {
            3 * HANG
        } else {
            HANG
        };
        let deadline = Instant::now() + limit;
        loop {
            self.ours
                .check_alive(&self.site)
                .map_err(|details| Ending::Worse(Symptom::Crash, details))?;
            self.theirs
                .check_alive(&self.site)
                .map_err(Ending::NoReference)?;
            // That is a fault which only one of the clusters has had.
            if self.ours.has_qnetd_crashed() || self.theirs.has_qnetd_crashed() {
                return Err(Ending::NoReference("corosync-qnetd has ended".to_owned()));
            }
            match self.look(since_ns) {
                Err(_) if Instant::now() < deadline => thread::sleep(LOOK_PERIOD),
                Err(Ending::Worse(..)) if self.ours.has_removed_member(&self.site) => {
                    return Err(self.end_with_removed_member());
                }
                result => return result,
            }
        }
    }

    /// Our daemon admits a removed host that still has its vote, and corosync does not. The rings
    /// differ from now on, so only their quorum is compared, for the last time.
    fn end_with_removed_member(&mut self) -> Ending {
        let [ours, theirs] = [&self.ours, &self.theirs].map(|it| it.quorate_rings(&self.site));
        let details =
            format!("a removed host is a member; rings with quorum: {ours}, corosync {theirs}");
        if ours > theirs.max(1) {
            Ending::Worse(Symptom::SplitBrain, details)
        } else if ours == 0 && theirs > 0 {
            Ending::Worse(Symptom::NoQuorum, details)
        } else {
            self.trial.remarks.push(format!("ends when {details}"));
            Ending::Holds
        }
    }

    fn look(&mut self, since_ns: u64) -> Result<Vec<Partition>, Ending> {
        let unsettled = |details| Ending::Worse(Symptom::Unsettled, details);
        let quiet_time = self.quiet_time();
        let [ours, theirs] = [&mut self.ours, &mut self.theirs].map(|testbed| {
            let changed_ns = testbed.settled_at(&self.site)?.max(since_ns);
            if Duration::from_nanos(now_ns() - changed_ns) < quiet_time {
                return Err("the views keep changing".to_owned());
            }
            Ok(())
        });
        theirs.map_err(Ending::NoReference)?;
        ours.map_err(unsettled)?;
        let mut partitions = Vec::new();
        for members in self.site.partitions() {
            let fails = || format!("{} fails", Tool::Status);
            let first = members.first().expect("a partition has a member");
            partitions.push(Partition {
                theirs: self
                    .theirs
                    .status(&members)
                    .ok_or_else(fails)
                    .map_err(Ending::NoReference)?,
                ours: self
                    .ours
                    .status(&members)
                    .ok_or_else(fails)
                    .map_err(unsettled)?,
                file: self.site.file(*first).clone(),
                members,
            });
        }
        Ok(partitions)
    }

    /// No event says that a partition will not gain quorum. This outlasts the timers that could
    /// still give it.
    fn quiet_time(&self) -> Duration {
        let is_split = self.site.partitions().len() > 1;
        let has_device = self.any_file(File::has_device);
        let seconds = if is_split && has_device {
            6
        } else if self.any_file(|it| it.has(Feature::LastManStanding)) {
            4
        } else if is_split || has_device {
            3
        } else {
            1
        };
        Duration::from_secs(seconds)
    }

    fn any_file(&self, matches: impl Fn(&File) -> bool) -> bool {
        self.site
            .active()
            .iter()
            .any(|&host| matches(self.site.file(host)))
    }

    fn compare_times(&mut self, began_ns: u64) -> Result<(), Ending> {
        let [ours, theirs] = [&mut self.ours, &mut self.theirs].map(|testbed| {
            let settled_ns = testbed.settled_at(&self.site).unwrap_or_else(|_| now_ns());
            Duration::from_nanos(settled_ns.saturating_sub(began_ns))
        });
        let times = format!("quorum after {ours:.1?}, with corosync {theirs:.1?}");
        if ours > theirs + SLACK {
            return Err(Ending::Worse(Symptom::LateQuorum, times));
        }
        self.trial.remarks.push(times);
        Ok(())
    }

    fn note(&mut self, line: impl fmt::Display) {
        self.trial.transcript.push(format!("    {line}"));
    }

    fn keep_logs(&self, number: usize) {
        let place = sandbox::target_dir().join("system-logs/runbooks");
        let parts = [
            self.runbook.script.to_string(),
            self.trial.to_string(),
            self.trial.transcript.join("\n"),
            self.ours.logs(),
            self.theirs.logs(),
        ];
        let name = format!("{}.{number}.log", self.runbook.name);
        drop(fs::create_dir_all(&place));
        drop(fs::write(place.join(name), parts.join("\n")));
    }
}

/// How long a symptom has to last. That is three times the longest lease with the short token.
const PATIENCE: Duration = Duration::from_secs(15);
/// What a busy machine may add to a time.
const SLACK: Duration = Duration::from_secs(3);
