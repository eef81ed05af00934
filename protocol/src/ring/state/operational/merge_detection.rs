//! Merging: changing from an installed ring to a better one. Usually that is a larger ring, with
//! nodes that this one has detected. It can also be the same ring without a member whose links are
//! poor.
//!
//! A node that reaches others outside its ring sends merge-detects repeatedly: its ring, which
//! nodes reach each other, and which members it would choose. A ring is abandoned only when all
//! members of the better ring have chosen exactly that ring. So a node that reaches only some
//! members, or that flaps, costs no membership change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    identity::Member,
    links::{Destination, Routing},
    mutant,
    ring::{
        cause::{GatherCause, Step},
        common::Common,
        timers::Timer,
    },
    ring_id::{RingId, RingSeq},
    time::Instant,
    wire::{Join, MEMBERS_MAX, MergeDetect},
};

/// A notice of another node expires after this many merge intervals.
const NOTICE_INTERVALS: u32 = 5;
/// After a change, a ring sends this many merge-detects even if it reaches no node outside.
const ANNOUNCEMENTS: u32 = 3;
/// Join intervals from a ring's installation to the next merge, so that nodes that start one after
/// the other are admitted together.
const SPACING_JOINS: u32 = 4;
/// Time from a ring's installation to a merge with a node whose link is doubtful.
const DOUBTFUL_WAIT: Duration = Duration::from_secs(3);
/// Join intervals without a change before two rings merge.
const STABLE_JOINS: u32 = 3;
/// Join intervals after which they merge even if there are still changes.
const STABLE_MAX_JOINS: u32 = 20;
/// Time from a ring's installation after which clients no longer delay its return. Pacemaker's
/// controller is busy for a second at a time; a client that hangs must not keep the node out.
const CLIENT_WAIT_MAX: Duration = Duration::from_secs(3);

/// What a member of an installed ring knows of other rings.
#[derive(Debug)]
pub(crate) struct Merge {
    /// When the ring was installed. Several waits before a merge count from then.
    installed: Instant,
    /// The last notice of each peer, whether a member or not.
    notices: BTreeMap<Member, Notice>,
    /// The members with which this node would like to form a ring, ascending.
    chosen: Vec<Member>,
    /// The version of this node's row that the others know.
    row: u32,
    /// When a link or a peer's ring last changed: see [`STABLE_JOINS`].
    changed: Instant,
    /// Since when there are candidates outside the ring, or poor links in it. [`STABLE_MAX_JOINS`]
    /// counts from then.
    met: Option<Instant>,
    /// When the last merge-detect was sent.
    announced: Instant,
    /// Merge-detects that are still to be sent because of the last change.
    announcements_left: u32,
    /// Since when links have kept changing, and until when this node waits for more.
    quiet_since: Option<Instant>,
    quiet_until: Instant,
    /// No merge starts before this: see [`Merge::postpone`].
    postponed_until: Instant,
}

/// The content of a join or merge-detect.
#[derive(Debug)]
struct Notice {
    at: Instant,
    /// `None`: the sender gathers.
    ring: Option<RingId>,
    members: Vec<Member>,
    chosen: Vec<Member>,
}

impl Merge {
    /// A ring was installed just now.
    pub(crate) fn new(common: &mut Common) -> Self {
        let mut merge = Self {
            installed: common.now,
            notices: BTreeMap::new(),
            chosen: common.installed.members.clone(),
            row: common.reach.version(),
            changed: common.now,
            met: None,
            announced: Instant::ZERO,
            announcements_left: 0,
            quiet_since: None,
            quiet_until: Instant::ZERO,
            postponed_until: Instant::ZERO,
        };
        if merge.foreign_nodes(common).next().is_some() {
            merge.announce_soon(common);
        }
        merge
    }

    /// Peers that are up and not in the ring. An earlier incarnation of a member does not count.
    fn foreign_nodes(&self, common: &Common) -> impl Iterator<Item = Member> {
        common
            .reach
            .peers()
            .filter(|peer| !common.installed.has_node(peer.node))
    }

    /// A peer has come up or gone without ending the ring, or this node's own row has changed.
    pub(crate) fn on_peer(&mut self, common: &mut Common) -> Step {
        self.changed = common.now;
        // Each further link that comes up would outdate the merge-detects of a large cluster.
        let latest = *self.quiet_since.get_or_insert(common.now) + common.settings.consensus / 2;
        self.quiet_until = latest.min(common.now + common.wait_for_links());
        self.announce_soon(common);
        self.consider_soon(common)
    }

    pub(crate) fn on_merge_detect(
        &mut self,
        common: &mut Common,
        from: Member,
        detect: &MergeDetect,
    ) -> Step {
        let notice = Notice {
            at: common.now,
            ring: Some(detect.ring),
            members: detect.reach.marked(detect.members).collect(),
            chosen: detect.reach.marked(detect.chosen).collect(),
        };
        if common.reach.learn(from, &detect.reach)
            || self
                .notices
                .get(&from)
                .is_none_or(|old| old.ring != notice.ring)
        {
            self.changed = common.now;
        }
        self.notices.insert(from, notice);
        self.consider_soon(common)
    }

    /// A node outside the ring gathers. It is admitted at once if it has chosen the same members as
    /// this node.
    pub(crate) fn on_join(&mut self, common: &mut Common, from: Member, join: &Join) -> Step {
        common.reach.learn(from, &join.reach);
        let chosen: Vec<_> = join.reach.marked(join.chosen).collect();
        self.notices.insert(
            from,
            Notice {
                at: common.now,
                ring: None,
                members: vec![from],
                chosen,
            },
        );
        self.announce_soon(common);
        // The sender waits for this decision, so defer it only while the clique search is slow.
        let step = if common.reach.is_fragmented() {
            self.consider_soon(common)
        } else {
            self.consider(common)
        };
        let agrees = self
            .notices
            .get(&from)
            .is_some_and(|notice| notice.chosen == self.chosen);
        // Unlike `consider`, do not wait for the other members' choices: they follow this node's
        // join. If the choice is the installed ring, there is nothing to change.
        if matches!(step, Step::Stay) && agrees && self.chosen != common.installed.members {
            return Step::gather(GatherCause::Join(from.node));
        }
        step
    }

    /// See [`Ring::is_about_to_rejoin`](crate::ring::Ring::is_about_to_rejoin).
    pub(crate) fn is_about_to_rejoin(&self, common: &Common, now: Instant) -> bool {
        // With `RingSeq(0)`, any ring with quorum counts, even one that is older than this ring.
        now.since(self.installed) < CLIENT_WAIT_MAX
            && self
                .foreign_nodes(common)
                .any(|peer| common.reach.rows.has_gone_on(peer, RingSeq(0)))
    }

    /// A client has not read the view of this ring yet. The timer makes the caller look again well
    /// before the delay ends, so that the client also has time to act on the view.
    pub(crate) fn postpone(&mut self, common: &mut Common) {
        self.postponed_until = common.now + common.settings.join * SPACING_JOINS;
        common
            .timers
            .arm_earlier(Timer::Choice, common.now + common.settings.join);
    }

    /// Chosen nodes that are not in the ring. Flap damping counts a merge that ends without them.
    pub(crate) fn tries<'a>(&'a self, common: &'a Common) -> impl Iterator<Item = Member> + 'a {
        self.chosen
            .iter()
            .copied()
            .filter(|&member| !common.installed.has_member(member))
    }

    /// Timer `MergeDetect`.
    pub(crate) fn on_timeout(&mut self, common: &mut Common) -> Step {
        let step = self.consider(common);
        // Repeat while the last change may have been lost, a foreign node needs a notice that has
        // not expired, or a better ring still needs the agreement of its members.
        let has_news = self.announcements_left > 0
            || self.foreign_nodes(common).next().is_some()
            || self.chosen != common.installed.members;
        if matches!(step, Step::Stay) && has_news && common.now >= self.quiet_until {
            self.announce(common);
        }
        step
    }

    /// The same as [`Self::consider`], but a large cluster collects a burst of news first.
    fn consider_soon(&mut self, common: &mut Common) -> Step {
        if common.defers_choice() {
            return Step::Stay;
        }
        self.consider(common)
    }

    /// Chooses members, and starts to gather if all of them have chosen the same.
    pub(super) fn consider(&mut self, common: &mut Common) -> Step {
        if common.now < self.quiet_until {
            common
                .timers
                .arm_earlier(Timer::MergeDetect, self.quiet_until);
            return Step::Stay;
        }
        self.quiet_since = None;
        common.refresh_ring_report();
        // Choose again as soon as flap damping lets a node return.
        if let Some(freed) = common.damped().map(|damped| damped.until).min() {
            common.timers.arm_earlier(Timer::MergeDetect, freed);
        }
        if self.row != common.reach.version() {
            self.row = common.reach.version();
            self.announce_soon(common);
        }
        let chosen = self.choose(common);
        if chosen != self.chosen {
            self.chosen = chosen;
            self.announce_soon(common);
        }
        if self.chosen == common.installed.members {
            return Step::Stay;
        }
        let agrees = |m: &Member| {
            *m == common.me
                || self
                    .notices
                    .get(m)
                    .is_some_and(|notice| notice.chosen == self.chosen)
        };
        // Agree before giving up the ring, or a node that reaches only some members would break it
        // again and again.
        if !self.chosen.iter().all(agrees) {
            return Step::Stay;
        }
        // The rest only finds the cause to report. A better ring without a new node can only be one
        // that drops a member with a poor link.
        let foreign = self
            .chosen
            .iter()
            .find(|m| !common.installed.has_member(**m));
        let left_out = common
            .installed
            .members
            .iter()
            .find(|m| self.chosen.binary_search(m).is_err());
        let merge = foreign.map(|foreign| GatherCause::MergeDetected(foreign.node));
        let cause = merge.or(left_out.map(|left_out| GatherCause::PoorLink(left_out.node)));
        cause.map_or(Step::Stay, Step::gather)
    }

    /// The members of this ring, or of a better one that could be formed now. If it is too early
    /// for a merge, a timer is armed for the time from which it may start.
    fn choose(&mut self, common: &mut Common) -> Vec<Member> {
        let ring = &common.installed.members;
        let old = common.now - common.settings.merge * NOTICE_INTERVALS;
        self.notices.retain(|_, notice| notice.at >= old);
        // The two sides of a stall stay apart by themselves only while neither has quorum. Once one
        // has, its flap damping decides when they merge.
        let others = self
            .notices
            .values()
            .map(|notice| &notice.members)
            .filter(|other| !other.contains(&common.me));
        if others
            .chain([ring])
            .any(|members| common.reach.rows.has_own_quorum(members))
        {
            common.damping.on_quorate_side();
        }
        let damped = common.reach.rows.damped_by(common.me);
        let is_candidate = |m: &Member| {
            self.notices.contains_key(m)
                && !damped.contains(m)
                && !common.damping.stays_apart(*m, common.now)
        };
        let heard: Vec<_> = self.foreign_nodes(common).filter(is_candidate).collect();
        let poor = common.reach.rows.has_poor_links(ring);
        if heard.is_empty() && !poor {
            self.met = None;
            return ring.clone();
        }
        let met = *self.met.get_or_insert(common.now);
        let until = |member: &Member| self.doubtful_until(common, *member);
        let (ready, doubtful): (Vec<_>, Vec<_>) =
            heard.into_iter().partition(|m| until(m) <= common.now);
        let opens = self.opens(common, met, &ready).max(self.postponed_until);
        if common.now < opens {
            common.timers.arm_earlier(Timer::MergeDetect, opens);
            return ring.clone();
        }
        if ready.is_empty() && !poor {
            if let Some(freed) = doubtful.iter().map(until).min() {
                common.timers.arm_earlier(Timer::MergeDetect, freed);
            }
            return ring.clone();
        }
        // Include all members of the candidates' rings, so that those merge as a whole.
        let with = ready
            .iter()
            .filter_map(|m| self.notices.get(m))
            .flat_map(|notice| &notice.members);
        let mut all = first_distinct(ring.iter().chain(&ready).chain(with).copied());
        // A node with a doubtful link is excluded, even if another ring lists it.
        all.retain(|member| !doubtful.contains(member));
        let group = common.reach.group_if_better(&all, ring);
        let heard = |m: &Member| common.installed.has_member(*m) || ready.contains(m);
        // A node that is only known from another's notice has yet to be heard itself.
        if group.iter().all(heard) {
            return group;
        }
        ring.clone()
    }

    /// The time from which doubtful links no longer delay a merge with `foreign`. This is the
    /// latest time of all members of its ring that are up: admitting some of them now would cost
    /// another change for the rest.
    fn doubtful_until(&self, common: &Common, foreign: Member) -> Instant {
        let members = self
            .notices
            .get(&foreign)
            .map_or(&[][..], |notice| &notice.members);
        let up = |member: &Member| {
            common.reach.up_since(*member).is_some() && !common.installed.has_member(*member)
        };
        // A node with a doubtful link may have broken the last ring. After this time the link is
        // good, or poor. A doubt does not withdraw a choice, for which the others may already have
        // given up their ring.
        let is_chosen = |member: Member| {
            if mutant!(DoubtWithdrawsChoice) {
                return false;
            }
            self.chosen.contains(&member)
        };
        let is_delayed =
            |member: Member| common.reach.is_doubtful(member.node) && !is_chosen(member);
        let wait = |member: Member| match is_delayed(member) {
            true => self.installed + DOUBTFUL_WAIT,
            false => Instant::ZERO,
        };
        members
            .iter()
            .copied()
            .filter(up)
            .map(wait)
            .fold(wait(foreign), Instant::max)
    }

    /// The time from which a merge with `foreign_nodes` may start.
    fn opens(&self, common: &Common, met: Instant, foreign_nodes: &[Member]) -> Instant {
        let joins = |count| common.settings.join * count;
        let spaced = self.installed + joins(SPACING_JOINS);
        let gathering = |m: &Member| {
            self.notices
                .get(m)
                .is_some_and(|notice| notice.ring.is_none())
        };
        if mutant!(MergeAtOnce) {
            return Instant::ZERO;
        }
        // The list is empty if the change only drops a member with poor links.
        if !foreign_nodes.is_empty() && foreign_nodes.iter().all(gathering) {
            // They have no ring to lose.
            return spaced;
        }
        // If three partitions meet, the wait lets them merge at once, and not two by two.
        let stable = self.changed + joins(STABLE_JOINS);
        spaced.max(stable.min(met + joins(STABLE_MAX_JOINS)))
    }

    /// Something has changed: a merge-detect is due soon. Changes in quick succession go out in
    /// one.
    fn announce_soon(&mut self, common: &mut Common) {
        self.announcements_left = ANNOUNCEMENTS;
        let pause: Duration = common.settings.join / 10;
        let pacing = common.settings.pacing();
        // In a large cluster, the new peer's join and path MTU are known by then. Without them, a
        // second round of merge-detects would follow, and the first would be in small fragments.
        let due = (self.announced + pause + pacing.urgent())
            .max(common.now + pause / 10 + pacing.news() / 2);
        common.timers.arm_earlier(Timer::MergeDetect, due);
    }

    /// Sends a merge-detect to all peers. Members of this ring need it, too, because each waits
    /// until all have chosen the same next ring.
    fn announce(&mut self, common: &mut Common) {
        self.announced = common.now;
        self.announcements_left = self.announcements_left.saturating_sub(1);
        common
            .timers
            .arm_earlier(Timer::MergeDetect, common.now + common.settings.merge);
        let serial = common.next_serial();
        let ring = &common.installed.members;
        // A row is passed on only with all that it reaches. A peer without a member's row would
        // guess its votes, and might never choose the same ring as this node.
        let reached = ring.iter().flat_map(|it| common.reach.rows.reached_by(*it));
        let listed = ring.iter().copied().chain(common.reach.peers());
        let listed = first_distinct(listed.chain(reached.copied()));
        let reach = common.reach.table(listed);
        let notice = MergeDetect {
            ring: common.installed.ring,
            serial,
            members: reach.marks(ring.iter().copied()),
            chosen: reach.marks(self.chosen.iter().copied()),
            waits: common
                .damped()
                .map(|damped| damped.announcement(common.now))
                .take(MEMBERS_MAX)
                .collect(),
            reach,
        };
        let frame = common.build(|out| notice.encode(out));
        common.send_large(Routing::Redundant, Destination::All, frame);
    }
}

/// As many different members as a ring can have, ascending. The first ones take precedence.
fn first_distinct(members: impl Iterator<Item = Member>) -> Vec<Member> {
    let mut distinct = BTreeSet::new();
    for member in members {
        if distinct.len() < MEMBERS_MAX {
            distinct.insert(member);
        }
    }
    distinct.into_iter().collect()
}
