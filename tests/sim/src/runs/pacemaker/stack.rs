//! Pacemaker and sbd on one node, as the daemon sees them, from their start to the node's reset.

use std::{collections::VecDeque, time::Duration};

use ipc::message::{
    ClientId, CsError, Event, Reply, Request, Service, cfg,
    cpg::{self, GroupName},
    quorum::{self, TrackFlags},
    votequorum,
};
use protocol::Instant;

use super::excuse::Absence;
use crate::world::World;

/// sbd asks the daemon once in this time. A request that was refused is repeated as often.
const TICK: Duration = Duration::from_secs(1);

/// The longest times for which sbd goes on feeding the watchdog: after the last answer of the daemon,
/// after the controller has read of a lost quorum, and after the end of the daemon.
const AFTER_SILENCE: Duration = Duration::from_secs(5);
const AFTER_NO_QUORUM: Duration = Duration::from_millis(5_050);
const AFTER_EXIT: Duration = Duration::from_secs(1);

/// What the controller has read.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) ring: u64,
    pub(super) members: Vec<usize>,
    pub(super) is_quorate: bool,
}

/// The children of Pacemaker's main process that the daemon recognises.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Child {
    Controller,
    Fencer,
}

#[derive(Debug)]
pub(super) struct Stack {
    /// Tells it from all other stacks of its node.
    pub(super) started: Instant,
    pub(super) tick_at: Instant,
    tracker: ClientId,
    controller_group: ClientId,
    controller_quorum: ClientId,
    fencer: ClientId,
    sbd_group: ClientId,
    sbd_votes: ClientId,
    last_pid: u32,
    /// The children that have not been respawned yet.
    crashed: Vec<Child>,
    /// The deaths of children that could delay a reset or shorten the wait for one.
    pub(super) absences: Vec<Absence>,
    /// The requests of its start that have not succeeded yet.
    startup: VecDeque<(ClientId, Request)>,
    awaits_reply: bool,
    is_tracking_quorum: bool,
    pub(super) view: View,
    /// The last view with quorum. From the first one on, resources may run.
    pub(super) quorate_view: Option<View>,
    last_answer: Instant,
    quorum_lost: Option<Instant>,
    pub(super) daemon_ended: Option<Instant>,
}

impl Stack {
    /// Connects all programs, if the daemon runs.
    pub(super) fn start(world: &mut World, node: usize, has_sbd: bool) -> Option<Self> {
        let [main, controller, fencer, sbd] = [1, 2, 3, 4].map(|number| 2_000_000 + number);
        let now = world.now();
        let mut stack = Self {
            started: now,
            tick_at: now,
            tracker: world.open(node, Service::Cfg, main)?,
            controller_group: world.open(node, Service::Cpg, controller)?,
            controller_quorum: world.open(node, Service::Quorum, controller)?,
            fencer: world.open(node, Service::Cpg, fencer)?,
            sbd_group: world.open(node, Service::Cpg, sbd)?,
            sbd_votes: world.open(node, Service::Votequorum, sbd)?,
            last_pid: sbd,
            crashed: Vec::new(),
            absences: Vec::new(),
            startup: VecDeque::new(),
            awaits_reply: false,
            is_tracking_quorum: false,
            view: View::default(),
            quorate_view: None,
            last_answer: now,
            quorum_lost: None,
            daemon_ended: None,
        };
        if has_sbd {
            stack
                .startup
                .push_back((stack.sbd_group, join(b"sbd:cluster\0", sbd)));
        }
        stack.startup.extend([
            (
                stack.tracker,
                Request::Cfg(cfg::Request::TrackStart { flags: 0 }),
            ),
            (stack.fencer, join(b"stonith-ng\0", fencer)),
            (stack.controller_group, join(b"crmd\0", controller)),
        ]);
        Some(stack)
    }

    /// Ends all programs in an orderly way.
    pub(super) fn stop(self, world: &mut World) {
        for client in [
            self.controller_quorum,
            self.controller_group,
            self.fencer,
            self.tracker,
            self.sbd_votes,
            self.sbd_group,
        ] {
            world.close(client);
        }
    }

    /// Kills a child of Pacemaker, or respawns it. sbd keeps what it knows of the quorum.
    pub(super) fn set_running(
        &mut self,
        world: &mut World,
        node: usize,
        child: Child,
        is_running: bool,
    ) {
        if self.daemon_ended.is_some() || self.crashed.contains(&child) != is_running {
            return;
        }
        if is_running {
            self.respawn(world, node, child);
            return;
        }
        self.crashed.push(child);
        // Once sbd counts down, it needs no controller.
        if child == Child::Fencer || self.quorum_lost.is_none() {
            self.absences.push(Absence {
                stack: (node, self.started),
                child,
                since: world.now(),
                until: Instant::NEVER,
            });
        }
        let clients = match child {
            Child::Controller => vec![self.controller_quorum, self.controller_group],
            Child::Fencer => vec![self.fencer],
        };
        if self
            .startup
            .front()
            .is_some_and(|(it, _)| clients.contains(it))
        {
            self.awaits_reply = false;
        }
        self.startup.retain(|(it, _)| !clients.contains(it));
        for client in clients {
            world.close(client);
        }
    }

    fn respawn(&mut self, world: &mut World, node: usize, child: Child) -> Option<()> {
        self.last_pid += 1;
        let pid = self.last_pid;
        let client = world.open(node, Service::Cpg, pid)?;
        let group: &[u8] = match child {
            Child::Controller => {
                self.controller_quorum = world.open(node, Service::Quorum, pid)?;
                self.controller_group = client;
                self.is_tracking_quorum = false;
                self.view = View::default();
                b"crmd\0"
            }
            Child::Fencer => {
                self.fencer = client;
                b"stonith-ng\0"
            }
        };
        self.startup.push_back((client, join(group, pid)));
        self.crashed.retain(|it| *it != child);
        Some(())
    }

    /// Whether the daemon to which the programs have connected still runs. They may not have noticed
    /// its end yet.
    pub(super) fn has_daemon(&self, world: &World) -> bool {
        world.is_open(self.sbd_votes)
    }

    /// Runs the start and sbd. Returns whether the timer was due.
    pub(super) fn run(&mut self, world: &mut World) -> bool {
        let now = world.now();
        if !self.has_daemon(world) {
            self.daemon_ended.get_or_insert(now);
        }
        while let Some(reply) = world.read_reply(self.sbd_votes) {
            if !matches!(reply, Reply::Refused(_)) {
                self.last_answer = now;
            }
        }
        while world.read_event(self.sbd_group).is_some() {
            self.last_answer = now;
        }
        let is_due = self.tick_at <= now;
        if is_due {
            self.tick_at = now + TICK;
            let query = votequorum::Request::GetInfo { nodeid: 0 };
            world.request(self.sbd_votes, Request::Votequorum(query));
        }
        self.continue_start(world, is_due);
        is_due
    }

    fn continue_start(&mut self, world: &mut World, mut may_send: bool) {
        if let Some((client, _)) = self.startup.front()
            && let Some(reply) = world.read_reply(*client)
        {
            self.awaits_reply = false;
            if matches!(
                reply,
                Reply::Cfg(_) | Reply::Cpg(cpg::Reply::Join(CsError::Ok))
            ) {
                self.startup.pop_front();
                may_send = true;
            }
        }
        if let Some((client, request)) = self.startup.front()
            && may_send
            && !self.awaits_reply
        {
            self.awaits_reply = true;
            world.request(*client, request.clone());
        }
    }

    fn end_absence(&mut self, child: Child, now: Instant) {
        for absence in self.absences.iter_mut().filter(|it| it.child == child) {
            absence.until = absence.until.min(now);
        }
    }

    /// The controller reads its next view. It asks for them once it is in its group.
    pub(super) fn read_view(&mut self, world: &mut World) -> Option<View> {
        while let Some(event) = world.read_event(self.controller_group) {
            let is_change = matches!(event, Event::Cpg(cpg::Event::ConfigurationChange { .. }));
            if is_change && !std::mem::replace(&mut self.is_tracking_quorum, true) {
                let track = quorum::Request::TrackStart {
                    flags: TrackFlags::CHANGES,
                };
                world.request(self.controller_quorum, Request::Quorum(track));
            }
        }
        let Event::Quorum(quorum::Event::Notification {
            quorate,
            ring_seq,
            members,
        }) = world.read_event(self.controller_quorum)?
        else {
            return None;
        };
        Some(View {
            ring: ring_seq,
            members: members.iter().map(|id| *id as usize - 1).collect(),
            is_quorate: quorate,
        })
    }

    pub(super) fn adopt(&mut self, now: Instant, view: View) {
        self.end_absence(Child::Controller, now);
        if view.is_quorate {
            self.quorate_view = Some(view.clone());
            self.quorum_lost = None;
        } else if self.quorate_view.is_some() {
            self.quorum_lost.get_or_insert(now);
        }
        self.view = view;
    }

    /// The controller asks for a node to be fenced, which the fencers tell each other.
    pub(super) fn request_fencing(&self, world: &mut World, eviction: usize) {
        let message = eviction.to_be_bytes().to_vec().into();
        let request = cpg::Request::Multicast {
            guarantee: 2,
            message,
        };
        world.request(self.fencer, Request::Cpg(request));
    }

    /// The fencer reads the next such request.
    pub(super) fn read_fencing(&mut self, world: &mut World) -> Option<usize> {
        loop {
            match world.read_event(self.fencer)? {
                Event::Cpg(cpg::Event::Deliver { message, .. }) => {
                    return Some(usize::from_be_bytes(message[..].try_into().ok()?));
                }
                // The reply to its join comes earlier, also while the ring delivers nothing.
                Event::Cpg(cpg::Event::ConfigurationChange { .. }) => {
                    self.end_absence(Child::Fencer, world.now());
                }
                _ => {}
            }
        }
    }

    /// When sbd feeds the watchdog for the last time, unless something changes.
    pub(super) fn feeds_until(&self) -> Instant {
        let ends = [
            self.quorum_lost.map(|at| at + AFTER_NO_QUORUM),
            self.daemon_ended.map(|at| at + AFTER_EXIT),
        ];
        ends.into_iter()
            .flatten()
            .fold(self.last_answer + AFTER_SILENCE, Instant::min)
    }
}

fn join(name: &[u8], pid: u32) -> Request {
    Request::Cpg(cpg::Request::Join {
        group: GroupName::new(name),
        pid,
        flags: 0,
    })
}
