//! One runbook on one cluster of each daemon.

use std::{
    collections::BTreeSet,
    fmt, fs,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use super::{
    Runbook,
    exception::{Exception, Exceptions},
    file::{Feature, File, Hosts, letter, letters},
    rollout::{self, Rings, Rollout},
    script::{Round, Step, Tool},
    site::Site,
    status::Status,
    testbed::Testbed,
    verdict::{self, Partition, Symptom},
    voters::Voters,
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
    /// The rules by which it has withheld quorum in the turns of a rollout.
    pub withheld: BTreeSet<Wait>,
    /// The exceptions under which clients have had quorum on two sides.
    pub excused: BTreeSet<Exception>,
    /// The longest overlap without an exception that was short enough to be a late callback.
    pub latency: Duration,
    /// The rounds, and what the tools showed after each.
    pub transcript: Vec<String>,
    /// All that our `corosync-quorumtool` showed at the ends of rounds.
    pub shown: Vec<Status>,
    /// Measurements, and why the comparison has ended early.
    remarks: Vec<String>,
}

/// The end of a trial.
#[derive(Debug, Default)]
pub enum Ending {
    /// Our daemon kept the guarantee.
    #[default]
    Holds,
    /// It did not, with these details.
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
            if !player.trial.ending.is_worse()
                && let Err(ending) = player.finish_alone()
            {
                player.trial.ending = ending;
            }
        }
        // A split takes the place of any ending that another trial could outvote.
        if !player.trial.ending.is_decisive()
            && let Err(ending) = player.check_sides()
        {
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
            Ending::Worse(symptom, details) => write!(f, "FAILS, {symptom:?}: {details}")?,
            Ending::NoReference(details) => write!(f, "corosync fails: {details}")?,
        }
        for Forced { reason, waiting } in &self.forced {
            write!(f, "; stricter ({reason:?}): {waiting}")?;
        }
        for rule in &self.withheld {
            write!(f, "; withheld ({rule:?})")?;
        }
        for exception in &self.excused {
            write!(f, "; excused split ({exception:?})")?;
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
    rollout: Rollout,
    voters: Voters,
    exceptions: Exceptions,
    /// The number of steps that our cluster has been through.
    played: usize,
    /// The partitions at the end of the last round.
    before: Vec<Partition>,
    /// The hosts that had quorum with our daemon then.
    quorate: Hosts,
    /// What our `corosync-cfgtool -R` has printed in this round, if it had to apply the files.
    reload_answer: Option<String>,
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
            rollout: Rollout::default(),
            reload_answer: None,
            voters: Voters::default(),
            exceptions: Exceptions::default(),
            played: 0,
            before: Vec::new(),
            quorate: Hosts::new(),
            trial: Trial::default(),
        }
    }

    fn play(&mut self, round: &Round) -> Result<(), Ending> {
        self.trial.transcript.push(round.text.clone());
        self.reload_answer = None;
        let began_ns = now_ns();
        let is_turn = round.steps.contains(&Step::Turn);
        for step in &round.steps {
            self.played += 1;
            match step {
                // Either daemon may refuse. The comparison shows what that has cost.
                Step::Run(host, tool) if is_turn => {
                    let status = self.theirs.run(*host, *tool).status;
                    self.note(format_args!("{tool} with corosync: {status}"));
                    if self.run_on_ours(*host, *tool).is_err() {
                        self.site.defer_reload(*host);
                    }
                }
                Step::Run(host, tool) => self.run_on_both(*host, *tool)?,
                _ => self.play_on_both(step)?,
            }
        }
        if is_turn {
            return self.end_turn(round, began_ns);
        }
        if !self.site.is_predictable() {
            return self.watch();
        }
        for step in &round.steps {
            if let Step::Quorate(hosts) | Step::Blocked(hosts) = step {
                assert!(
                    self.site.partitions().contains(hosts),
                    "{step:?} names no partition"
                );
            }
        }
        let mut partitions = self.compare(round)?;
        if round.only_reloads() {
            self.check_quorum_kept(began_ns)?;
        }
        if let Some((symptom, partition)) = self.broken_promise(round, &partitions) {
            return Err(Ending::Worse(symptom, partition.to_string()));
        }
        if let Some((symptom, partition)) = difference(round, &partitions) {
            partitions = self.take_way_out(round, symptom, partition)?;
        }
        // corosync-qnetd may choose another side in each of the two clusters.
        for partition in partitions.iter().filter(|it| !it.file.has_device()) {
            if partition.is_withheld() {
                self.check_waiting(partition)?;
            }
        }
        self.record(partitions);
        if round.steps.contains(&Step::Timed) {
            self.compare_times(began_ns)?;
        }
        Ok(())
    }

    /// Compares quorum after one host's turn in a rollout.
    fn end_turn(&mut self, round: &Round, began_ns: u64) -> Result<(), Ending> {
        let (since_ns, deadline) = (now_ns(), Instant::now() + PATIENCE);
        let (ours, theirs, rules) = loop {
            self.check_alive()?;
            let [(ours, our_ns), (theirs, their_ns)] =
                [&mut self.ours, &mut self.theirs].map(|it| it.rings(&self.site));
            let quiet = Duration::from_nanos(now_ns() - since_ns.max(our_ns).max(their_ns));
            let is_late = Instant::now() > deadline;
            if is_late || quiet > self.quiet_time().max(TURN_QUIET) {
                let rules = self.rules_for_withheld(&ours, &theirs);
                if is_late || rules.is_ok() {
                    break (ours, theirs, rules);
                }
            }
            thread::sleep(LOOK_PERIOD);
        };
        let show = |rings: &Rings| {
            Vec::from_iter(
                rings
                    .iter()
                    .map(|(members, has_it)| (letters(members), *has_it)),
            )
        };
        self.note(format_args!(
            "quorum: corosync {:?}; ours {:?}",
            show(&theirs),
            show(&ours)
        ));
        self.check_sides()?;
        self.trial.withheld.extend(rules?);
        let quorate = rollout::quorate(&ours);
        // Rule 2. Only corosync-qdevice may end quorum after a reload.
        if round.only_reloads() && !self.runbook.script.files().any(File::has_device) {
            let has_lost = |host: &&NodeNumber| self.ours.has_lost_quorum(**host, began_ns);
            if let Some(host) = self.quorate.iter().find(has_lost) {
                let details = format!("on {}", letter(*host));
                return Err(Ending::Worse(Symptom::ReloadCostsQuorum, details));
            }
        }
        self.record(Vec::new());
        self.rollout.record(&quorate);
        self.rollout.settle(&self.site);
        self.quorate = quorate;
        Ok(())
    }

    /// A rule for each ring that has quorum with corosync, and none with our daemon.
    fn rules_for_withheld(&self, ours: &Rings, theirs: &Rings) -> Result<Vec<Wait>, Ending> {
        let quorate = rollout::quorate(ours);
        let mut steps_left = self.runbook.script.steps().skip(self.played);
        let is_complete = !steps_left.any(Step::is_part_of_rollout);
        let mut rules = Vec::new();
        for (members, _) in theirs.iter().filter(|(_, is_quorate)| **is_quorate) {
            // Until the last host has had its turn, the two daemons may leave out different hosts.
            if members.is_subset(&quorate) || !is_complete && !members.is_disjoint(&quorate) {
                continue;
            }
            let members = &self.rollout.without_strangers(members, &self.site);
            let status = self.ours.status(members);
            let worse = |symptom| {
                let shown = status
                    .as_ref()
                    .map_or("another ring".to_owned(), Status::to_string);
                Ending::Worse(
                    symptom,
                    format!("{}: corosync quorate; ours {shown}", letters(members)),
                )
            };
            let rule = self.rollout.reason_for(members, &self.site);
            rules.push(rule.ok_or_else(|| worse(Symptom::NoQuorum))?);
            // Force would apply to the old file, so the reload has named the nodes to edit instead.
            let is_silent = status.as_ref().is_some_and(|it| it.way_out().is_none());
            // corosync can keep lower expected votes from another node's file. Our daemon cannot know
            // that, and advises no force to an ordinary minority.
            let is_minority = rollout::is_minority(members, &self.site);
            if is_silent && !is_minority && !self.rollout.awaits_file(members) {
                return Err(worse(Symptom::NoWayOut));
            }
        }
        Ok(rules)
    }

    /// Plays the steps that are left when the comparison has ended. They must not split our cluster,
    /// whatever has become of corosync's.
    fn finish_alone(&mut self) -> Result<(), Ending> {
        let mut skipped = self.played;
        for round in &self.runbook.script.rounds {
            let Some(steps) = round.steps.get(skipped..) else {
                skipped -= round.steps.len();
                continue;
            };
            skipped = 0;
            for step in steps {
                self.note(format_args!("without corosync: {step:?}"));
                if let Step::Run(host, tool) = step {
                    let _may_be_refused = self.run_on_ours(*host, *tool);
                } else {
                    let began_ns = now_ns();
                    self.site.apply(step);
                    let result = thread::scope(|scope| {
                        scope.spawn(|| self.ours.play(step, &self.site)).join()
                    });
                    self.follow(step, began_ns);
                    result.map_err(|_| {
                        Ending::Worse(Symptom::Unsettled, format!("{step:?} fails"))
                    })?;
                }
            }
            self.watch()?;
        }
        Ok(())
    }

    /// Ends a round whose rings may not be the predicted ones, and checks only for two sides.
    fn watch(&mut self) -> Result<(), Ending> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE
            && (self.ours.settled_at(&self.site).is_err() || began.elapsed() < self.quiet_time())
        {
            thread::sleep(LOOK_PERIOD);
        }
        self.record(Vec::new());
        self.ours
            .check_alive(&self.site)
            .map_err(|details| Ending::Worse(Symptom::Crash, details))?;
        self.check_sides()
    }

    /// Notes a step that has taken effect in our cluster.
    fn follow(&mut self, step: &Step, began_ns: u64) {
        self.history.apply(step);
        self.rollout.apply(step);
        self.voters.apply(step, &self.site);
        self.exceptions
            .apply(step, began_ns..now_ns(), &self.site, &self.voters);
    }

    /// Notes how a round has ended.
    fn record(&mut self, partitions: Vec<Partition>) {
        let mut quorate = BTreeSet::new();
        for partition in partitions.iter().filter(|it| it.ours.is_quorate) {
            self.history.record(partition);
            self.voters.record(partition, &self.site);
            quorate.insert(partition.members.clone());
        }
        self.quorate = quorate.iter().flatten().copied().collect();
        self.rollout.record(&self.quorate);
        self.exceptions.settle(now_ns(), &self.site, quorate);
        self.before = partitions;
    }

    /// Fails if clients have had quorum on two sides at any time so far, without an exception.
    fn check_sides(&mut self) -> Result<(), Ending> {
        for overlap in self.ours.overlaps() {
            let Some(time_ns) = overlap.certain_ns() else {
                if self
                    .exceptions
                    .excuse(overlap.hosts, &overlap.time_ns)
                    .is_none()
                {
                    self.trial.latency = self.trial.latency.max(overlap.duration());
                }
                continue;
            };
            let exception = self.exceptions.excuse(overlap.hosts, &time_ns);
            let Some(exception) = exception.filter(|_| self.runbook.may_split) else {
                return Err(Ending::Worse(Symptom::SplitBrain, overlap.to_string()));
            };
            self.trial.excused.insert(exception);
        }
        Ok(())
    }

    /// Rule 2: a file only asks for other voters, and a refusal changes nothing.
    fn check_quorum_kept(&self, since_ns: u64) -> Result<(), Ending> {
        for partition in self.before.iter().filter(|it| it.ours.is_quorate) {
            let Partition { members, ours, .. } = partition;
            // A reload that is applied ends force, and corosync-qdevice votes by the new file.
            let may_end = self.reload_answer.is_some() && (ours.is_forced() || ours.needs_device());
            let may_have_left = !members.is_subset(&self.site.partition_of(partition.first()));
            if !may_end
                && !may_have_left
                && members
                    .iter()
                    .any(|&host| self.ours.has_lost_quorum(host, since_ns))
            {
                return Err(Ending::Worse(
                    Symptom::ReloadCostsQuorum,
                    format!("before it, {partition}"),
                ));
            }
        }
        Ok(())
    }

    /// What the rules or the script demand, whatever corosync does.
    fn broken_promise<'p>(
        &self,
        round: &Round,
        partitions: &'p [Partition],
    ) -> Option<(Symptom, &'p Partition)> {
        partitions.iter().find_map(|partition| {
            let members = &partition.members;
            if partition.ours.is_quorate {
                return round
                    .blocks(members)
                    .then_some((Symptom::WrongQuorum, partition));
            }
            let is_promised = round.steps.contains(&Step::Quorate(members.clone()))
                || self.voters.promise_quorum(members, &self.site);
            is_promised.then_some((Symptom::NoQuorum, partition))
        })
    }

    /// Quorum is withheld only while a listed node or a stored voter is absent, and the tool names
    /// such a node. Returns the `N` of the `-e N` that it advises.
    fn check_waiting(&self, partition: &Partition) -> Result<u32, Ending> {
        let worse = |symptom| Ending::Worse(symptom, partition.to_string());
        let absent = self.voters.absent(&partition.members, &self.site);
        let is_named = !self
            .voters
            .ids_of(&absent)
            .is_disjoint(&partition.ours.named_nodes());
        if is_named || self.voters.may_have_unknown_voters(&partition.members) {
            partition
                .ours
                .way_out()
                .ok_or_else(|| worse(Symptom::NoWayOut))
        } else if absent.is_empty() {
            Err(worse(Symptom::NoQuorum))
        } else {
            Err(worse(Symptom::NamesNobody))
        }
    }

    fn play_on_both(&mut self, step: &Step) -> Result<(), Ending> {
        let began_ns = now_ns();
        self.site.apply(step);
        let site = &self.site;
        let [ours, theirs] = thread::scope(|scope| {
            [&mut self.ours, &mut self.theirs]
                .map(|testbed| scope.spawn(|| testbed.play(step, site)))
                .map(thread::ScopedJoinHandle::join)
        });
        self.follow(step, began_ns);
        ours.map_err(|_| Ending::Worse(Symptom::Unsettled, format!("{step:?} fails")))?;
        theirs.map_err(|_| Ending::NoReference(format!("{step:?} fails")))
    }

    /// A command that corosync refuses is no part of a procedure, so our daemon does not get it.
    fn run_on_both(&mut self, host: NodeNumber, tool: Tool) -> Result<(), Ending> {
        // This reload must change nothing, so the reference is a cluster that has not had it.
        if tool == Tool::Reload && !self.site.can_reload(host) {
            let _not_applied = self.run_on_ours(host, tool);
            return Ok(());
        }
        if !self.theirs.run(host, tool).status.success() {
            if tool == Tool::Reload {
                let _may_be_refused = self.run_on_ours(host, tool);
                return Err(Ending::NoReference(format!("{tool} fails")));
            }
            self.note(format_args!("corosync refuses {tool}"));
            return Ok(());
        }
        let began_ns = now_ns();
        let Err(refusal) = self.run_on_ours(host, tool) else {
            return Ok(());
        };
        if tool == Tool::Reload {
            return self.end_with_refused_reload(host, began_ns, refusal);
        }
        let partitions = self.settle(now_ns())?;
        let justifies = |it: &Partition| {
            let is_rival = !it.members.contains(&host);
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
            Tool::Reload | Tool::Unblock | Tool::Status => false,
        };
        let names_better = has_reason && refusal.contains("`corosync-quorumtool -e");
        if !names_better && !partitions.iter().any(justifies) {
            return Err(Ending::Worse(Symptom::Refused, refusal));
        }
        // The refusal has prevented a split brain or a loss of quorum. The clusters differ now.
        self.trial.remarks.push(format!("ends at {refusal}"));
        Err(Ending::Holds)
    }

    /// Valid files are refused only to keep the vote of corosync-qdevice. corosync has applied them,
    /// so the clusters differ from now on.
    fn end_with_refused_reload(
        &mut self,
        host: NodeNumber,
        began_ns: u64,
        refusal: String,
    ) -> Result<(), Ending> {
        let own = self.before.iter().find(|it| it.members.contains(&host));
        if !own.is_some_and(|it| it.ours.needs_device()) {
            return Err(Ending::Worse(Symptom::Refused, refusal));
        }
        self.watch()?;
        if self.ours.has_lost_quorum(host, began_ns) {
            return Err(Ending::Worse(Symptom::ReloadCostsQuorum, refusal));
        }
        self.trial.remarks.push(format!("ends at {refusal}"));
        Err(Ending::Holds)
    }

    fn run_on_ours(&mut self, host: NodeNumber, tool: Tool) -> Result<(), String> {
        let began_ns = now_ns();
        let output = self.ours.run(host, tool);
        let text = [output.stdout, output.stderr].concat();
        let answer = format!(
            "{tool} on {}: {:?}",
            letter(host),
            String::from_utf8_lossy(&text)
        );
        self.note(&answer);
        if !output.status.success() || tool == Tool::Reload && !self.site.can_reload(host) {
            return Err(answer);
        }
        if tool == Tool::Reload {
            self.reload_answer = Some(answer);
        }
        let step = Step::Run(host, tool);
        self.site.apply(&step);
        self.follow(&step, began_ns);
        Ok(())
    }

    /// Follows the advice of our tool, if our daemon may be stricter. Returns the state after that.
    fn take_way_out(
        &mut self,
        round: &Round,
        symptom: Symptom,
        partition: &Partition,
    ) -> Result<Vec<Partition>, Ending> {
        let worse = |symptom| Ending::Worse(symptom, partition.to_string());
        if !matches!(symptom, Symptom::NoQuorum | Symptom::FewerVotes) {
            return Err(worse(symptom));
        }
        let reason = self.history.reason_for(partition);
        let was_refused = self.ours.has_qnetd_chosen_others();
        let reason = reason.or(was_refused.then_some(Wait::DeviceVote));
        let has_just_started = partition.theirs.device == 0
            && self.voters.wait_after_start(&partition.members, &self.site);
        let reason = reason.or(has_just_started.then_some(Wait::JustStarted));
        let reason = reason.ok_or_else(|| worse(symptom))?;
        if self.trial.forced.len() == self.runbook.forces_max {
            return Err(worse(Symptom::NeedsForce));
        }
        let votes = self.check_waiting(partition)?;
        // The answer to a reload cannot speak of a ring that forms after it.
        if let Some(answer) = &self.reload_answer
            && self.before.iter().any(|it| it.members == partition.members)
            && !answer.contains("corosync-quorumtool -e")
        {
            return Err(Ending::Worse(Symptom::NoWayOut, answer.clone()));
        }
        let waiting = partition.ours.waiting.clone().unwrap_or_default();
        self.trial.forced.push(Forced { reason, waiting });

        // Unlike at the end of the last round, the members may have no quorum.
        self.record(Vec::new());
        // corosync gets the command, too, so that both run the same risk from now on.
        self.theirs.run(partition.first(), Tool::Expected(votes));
        self.run_on_ours(partition.first(), Tool::Expected(votes))
            .map_err(|refusal| Ending::Worse(Symptom::ForceFails, refusal))?;
        let partitions = self.compare(round)?;
        match verdict::worst(&partitions) {
            Some((_, partition)) => Err(Ending::Worse(Symptom::ForceFails, partition.to_string())),
            None => Ok(partitions),
        }
    }

    /// The state of both clusters as soon as ours is as it should be, or else after [`PATIENCE`].
    /// There is no patience with two sides.
    fn compare(&mut self, round: &Round) -> Result<Vec<Partition>, Ending> {
        let mut partitions = self.settle(now_ns())?;
        let deadline = Instant::now() + PATIENCE;
        while self.check_sides().is_ok() && Instant::now() < deadline {
            match self
                .broken_promise(round, &partitions)
                .or_else(|| difference(round, &partitions))
            {
                None | Some((Symptom::WrongQuorum, _)) => break,
                Some(_) => partitions = self.settle(now_ns())?,
            }
        }
        for partition in &partitions {
            self.note(partition);
            self.trial.shown.push(partition.ours.clone());
        }
        self.check_sides()?;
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
            self.check_alive()?;
            match self.look(since_ns) {
                Err(_) if Instant::now() < deadline => thread::sleep(LOOK_PERIOD),
                Err(Ending::Worse(..)) if self.ours.has_removed_member(&self.site) => {
                    return Err(self.end_with_removed_member());
                }
                result => return result,
            }
        }
    }

    fn check_alive(&mut self) -> Result<(), Ending> {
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
        Ok(())
    }

    /// Our daemon admits a removed host that still has its vote, and corosync does not. The rings
    /// differ from now on, so only their quorum is compared, for the last time.
    fn end_with_removed_member(&mut self) -> Ending {
        let [ours, theirs] = [&self.ours, &self.theirs].map(|it| it.quorate_rings(&self.site));
        let details =
            format!("a removed host is a member; rings with quorum: {ours}, corosync {theirs}");
        if ours == 0 && theirs > 0 {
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

/// The gravest difference from corosync, unless the script expects it.
fn difference<'p>(round: &Round, partitions: &'p [Partition]) -> Option<(Symptom, &'p Partition)> {
    verdict::worst(partitions)
        .filter(|(symptom, it)| *symptom != Symptom::NoQuorum || !round.blocks(&it.members))
}

/// How long quorum may take. That is three times the longest lease with the short token.
const PATIENCE: Duration = Duration::from_secs(15);
/// What a busy machine may add to a time.
const SLACK: Duration = Duration::from_secs(3);
/// After this time without a new view, a turn of a rollout has ended. corosync needs a token timeout
/// and a consensus timeout to give up a host.
const TURN_QUIET: Duration = Duration::from_secs(4);
