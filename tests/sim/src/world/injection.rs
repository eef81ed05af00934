//! Carries out the actions of a schedule.

use std::time::Duration;

use protocol::ring::TraceEvent;
use services::Executive;

use super::{Event, World};
use crate::{
    history::End,
    schedule::{Action, Timed},
};

impl World {
    /// Schedules all actions. Their times count from now.
    pub fn plan(&mut self, schedule: impl IntoIterator<Item = Timed>) {
        for Timed { at, action } in schedule {
            self.schedule(
                self.now + at,
                Event::Apply {
                    action: Box::new(action),
                },
            );
        }
    }

    /// Carries out an action now.
    pub fn apply(&mut self, action: Action) {
        if self.faults_over || !self.concerns_existing_nodes(&action) {
            return;
        }
        self.history.points.meet(action.name());
        if let Action::OnLink { action, .. } = &action {
            self.history.points.meet(action.name());
        }
        self.note_strike(&action);
        if self.verbose {
            eprintln!("{} !!! {action:?}", self.now);
        }
        match action {
            Action::Divide { .. }
            | Action::Cut { .. }
            | Action::CutPair { .. }
            | Action::Isolate { .. }
            | Action::Rejoin { .. }
            | Action::SwitchFails
            | Action::Fix
            | Action::Everywhere { .. }
            | Action::Path { .. }
            | Action::From { .. }
            | Action::Degraded { .. }
            | Action::DegradedPair { .. } => {
                (0..self.networks.len()).for_each(|link| self.strike_link(link, &action));
            }
            Action::OnLink { link, action } => self.strike_link(link, &action),
            Action::Heal => {
                self.heal();
                self.fix_disks();
                self.start_all();
            }
            Action::Crash { node } => self.stop(node, End::Crashed),
            Action::CrashAfter { node, effects } => self.crash_after_effects(node, effects),
            Action::CrashAtStore { node, moment } => self.nodes[node].crash_at_store = Some(moment),
            Action::Start { node } => {
                if self.nodes[node].executive.is_none() {
                    self.start(node);
                }
            }
            Action::Pause { node, duration } => self.pause_node(node, duration),
            Action::Stall { node, duration } => self.stall_node(node, duration),
            Action::ClockGap { node, by } => {
                self.nodes[node].clock_jumped = Some(self.now);
                self.history.clock_jumped(node, by);
                self.change_clock(node, by, self.nodes[node].clock.drift);
            }
            Action::ClockRate { node, ppm } => self.change_clock(node, Duration::ZERO, ppm),
            Action::Leave { node } => self.leave_node(node),
            Action::Replay { count } => (0..count).for_each(|_| self.replay()),
            Action::KillClient { node } => {
                let alive = |client: &&crate::client::Client| {
                    !client.watcher
                        && client.node == node
                        && client.state != crate::client::State::Gone
                };
                if let Some(id) = self
                    .clients
                    .values()
                    .filter(alive)
                    .map(|client| client.id)
                    .last()
                {
                    self.kill_client(id);
                }
            }
            Action::Connect { node } => {
                if let Some(&group) = self.options.groups.first()
                    && self.nodes[node].ready
                {
                    self.connect(node, group);
                }
            }
            Action::Burst { messages } => self.burst(|_| true, messages),
            Action::Flood { node, messages } => self.burst(|index| index == node, messages),
            Action::SlowDisk { max } => self.options.disk = Duration::from_millis(10)..max,
            Action::DiskFails { node, duration } => {
                let until = self.now + duration;
                self.nodes[node].disk_free = self.nodes[node].disk_free.max(until);
            }
            Action::DiskTakes { node, least, most } => {
                self.nodes[node].disk_takes = Some(least..most);
            }
            Action::Trap { .. } => self.traps.push(action),
        }
    }

    fn strike_link(&mut self, link: usize, action: &Action) {
        let (count, base) = (self.nodes.len(), self.options.quality);
        let network = &mut self.networks[link];
        let pairs = || {
            (0..count).flat_map(move |a| (0..count).filter(move |b| *b != a).map(move |b| (a, b)))
        };
        match *action {
            Action::Divide { sides } => {
                let side = |node: usize| sides >> (node % 64) & 1;
                pairs()
                    .filter(|(a, b)| side(*a) != side(*b))
                    .for_each(|(a, b)| network.cut(a, b));
            }
            Action::Cut { from, to } => network.cut(from, to),
            Action::CutPair { one, other } => {
                network.cut(one, other);
                network.cut(other, one);
            }
            Action::Isolate { node } => {
                pairs()
                    .filter(|(a, b)| *a == node || *b == node)
                    .for_each(|(a, b)| network.cut(a, b));
            }
            Action::Rejoin { node } => {
                pairs()
                    .filter(|(a, b)| *a == node || *b == node)
                    .for_each(|(a, b)| network.fix(a, b));
            }
            Action::SwitchFails => pairs().for_each(|(a, b)| network.cut(a, b)),
            Action::Fix => pairs().for_each(|(a, b)| network.fix(a, b)),
            Action::Everywhere { trouble } => network.set_base(base.troubled(trouble)),
            Action::Path { from, to, trouble } => {
                network.set_path(from, to, base.troubled(trouble));
            }
            Action::From { node, trouble } => {
                let quality = base.troubled(trouble);
                pairs()
                    .filter(|(a, _)| *a == node)
                    .for_each(|(a, b)| network.set_path(a, b, quality));
            }
            Action::Degraded {
                node,
                sends,
                receives,
            } => {
                for (a, b) in pairs().filter(|(a, b)| *a == node || *b == node) {
                    network.degrade(a, b, if a == node { sends } else { receives });
                }
            }
            Action::DegradedPair {
                one,
                other,
                trouble,
            } => {
                network.degrade(one, other, trouble);
                network.degrade(other, one, trouble);
            }
            _ => unreachable!("{action:?} does not act on a link"),
        }
    }

    /// Whether the nodes that an action names exist. A reduced run has fewer nodes.
    fn concerns_existing_nodes(&self, action: &Action) -> bool {
        let there = |node: usize| node < self.nodes.len();
        match *action {
            Action::Cut { from, to } | Action::Path { from, to, .. } => there(from) && there(to),
            Action::CutPair { one, other } | Action::DegradedPair { one, other, .. } => {
                there(one) && there(other)
            }
            Action::Isolate { node }
            | Action::Rejoin { node }
            | Action::From { node, .. }
            | Action::Crash { node }
            | Action::CrashAfter { node, .. }
            | Action::CrashAtStore { node, .. }
            | Action::Start { node }
            | Action::Pause { node, .. }
            | Action::Stall { node, .. }
            | Action::ClockGap { node, .. }
            | Action::ClockRate { node, .. }
            | Action::Leave { node }
            | Action::KillClient { node }
            | Action::Connect { node }
            | Action::Flood { node, .. }
            | Action::DiskFails { node, .. }
            | Action::DiskTakes { node, .. }
            | Action::Degraded { node, .. }
            | Action::Trap { node, .. } => there(node),
            Action::OnLink { ref action, .. } => self.concerns_existing_nodes(action),
            Action::Divide { .. }
            | Action::SwitchFails
            | Action::Fix
            | Action::Heal
            | Action::Everywhere { .. }
            | Action::Replay { .. }
            | Action::Burst { .. }
            | Action::SlowDisk { .. } => true,
        }
    }

    fn change_clock(&mut self, index: usize, gap: Duration, drift: i32) {
        let node = &mut self.nodes[index];
        node.clock.change(self.now, gap, drift);
        if let Some((timeout, _)) = node.executive.as_deref().and_then(Executive::poll_timeout) {
            node.wake_at = None;
            self.wake(index, timeout);
        }
    }

    /// Each client with a workload on a `wanted` node sends this many messages now.
    fn burst(&mut self, wanted: impl Fn(usize) -> bool, messages: usize) {
        let frame_bytes = usize::from(self.options.netmtu) - 100;
        let mut ids = Vec::new();
        for client in self
            .clients
            .values_mut()
            .filter(|client| wanted(client.node))
        {
            let Some(workload) = &client.workload else {
                continue;
            };
            if client.state != crate::client::State::Joined
                || client.backlog() > super::clients::BACKLOG_MAX
            {
                continue;
            }
            let wanted: Vec<_> = (0..messages)
                .map(|_| {
                    (
                        workload.sizes.draw(&mut self.rng, frame_bytes),
                        workload.guarantee(&mut self.rng),
                    )
                })
                .collect();
            wanted
                .into_iter()
                .for_each(|(len, guarantee)| client.wants(len, guarantee));
            ids.push(client.id);
        }
        for client in ids {
            self.schedule(self.now, Event::Act { client });
        }
    }

    /// Collects the trace events of a node's ring after its turn, and triggers the traps that wait
    /// for them.
    pub(super) fn take_records(&mut self, index: usize, executive: &mut Executive) {
        let mut records = std::mem::take(&mut self.records);
        executive.ring_trace().drain_into(&mut records);
        for record in records.drain(..) {
            if let TraceEvent::Entered(entered) = record
                && let Some(position) = self.traps.iter().position(
                    |trap| matches!(trap, Action::Trap { node, phase, .. } if *node == index && *phase == entered),
                )
                && let Action::Trap { after, then, .. } = self.traps.swap_remove(position)
            {
                self.history.points.meet("trap sprung");
                self.schedule(self.now + after, Event::Apply { action: then });
            }
            self.frames_delivered += u64::from(matches!(record, TraceEvent::Delivered { .. }));
            self.progress.entry(index).or_default().note(&record);
            self.nodes[index].visits +=
                u64::from(matches!(record, TraceEvent::TokenVisited { .. }));
            if self.verbose {
                eprintln!(
                    "{} {:>3} notes {record:?}",
                    self.now, self.nodes[index].identity.name
                );
            }
            self.history.ring_noted(index, record);
        }
        self.records = records;
    }
}
