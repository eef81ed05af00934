//! Which symptom explains or hides which. [`RULES`] is the whole table.

use api::NodeEvent;

use crate::{
    cause::{Cause, Class},
    periods::Periods,
    symptom::Symptom,
    time::{Delta, End, RECONNECT, SLACK},
    timeline::Timeline,
};

/// A symptom with one of the causes `effect` is dropped if there is another one with one of the
/// causes `by`, and all conditions hold.
struct Rule {
    effect: &'static [Cause],
    by: &'static [Cause],
    when: &'static [Condition],
}

/// Any cause but that of the effect.
const OTHER: &[Cause] = &[];

#[rustfmt::skip]
const RULES: &[Rule] = {
    use Cause::*;
    use Condition::*;
    &[
        // The second machine with a node's id sends from an address that is not listed.
        Rule { effect: &[Rejected], by: &[Duplicate], when: &[SameNode] },
        // Taking an interface down is several steps.
        Rule { effect: &[Interface], by: &[Interface], when: &[SameNode, SamePath, GivesWay] },
        // The node that still receives knows more than the one that hears nothing.
        Rule { effect: &[Disconnected, Silent], by: &[OneWay, PathMtu], when: &[CutsPath, Overlaps] },
        Rule { effect: &[Silent], by: &[PortClosed], when: &[SameNode, Overlaps, LastsAsLong] },
        Rule { effect: &[AddressTaken], by: &[PacketFilter], when: &[SamePath, Overlaps] },
        // Heavy packet loss looks like brief cuts, and misleads the search for the path MTU.
        Rule { effect: &[OneWay, Disconnected, Silent, LinkDown], by: &[PacketLoss], when: &[SamePath, Brief] },
        Rule { effect: &[PathMtu], by: &[PacketLoss], when: &[SamePath, StillConnects] },
        // A peer is poor because its link is.
        Rule { effect: &[PacketLoss], by: &[PacketLoss], when: &[SamePath, NamesLink] },
        // What is measured across an interruption measures that.
        Rule { effect: &[PacketLoss, Latency, LinkDown, PathMtu], by: &[PathMtu], when: &[CutsPath, StillConnects] },
        Rule { effect: &[PathMtu], by: OTHER, when: &[SamePath, StillConnects, Brief] },
        Rule { effect: &[Latency], by: OTHER, when: &[CutsPath, CameFirst] },
        Rule { effect: &[PacketLoss, Latency], by: OTHER, when: &[CutsPath, Overlaps, OfNode] },
        // The links to a peer go down one after the other, or because of their host.
        Rule { effect: &[LinkDown], by: OTHER, when: &[CutsPath, Overlaps, Brief] },
        Rule { effect: &[LinkDown], by: OTHER, when: &[CutsPath, Overlaps, OfLink] },
        // Any fault can lose some frames and not others.
        Rule { effect: &[SelectiveLoss], by: OTHER, when: &[SharesNode, CanBreakRing, NotLongAbsent] },
        // The device votes for one partition only.
        Rule { effect: &[DeviceNoVote], by: OTHER, when: &[PartitionsMeanwhile, LastsAsLong, OthersGotVote] },
    ]
};

/// A relation between an effect and the symptom that may explain it, which is "it" here. The two
/// are always close in time.
#[derive(Clone, Copy)]
enum Condition {
    /// Both are about the packets of the same node.
    SameNode,
    /// It concerns one end of the effect's path.
    SharesNode,
    /// It is on the effect's path and link, or at one of its ends.
    SamePath,
    /// The same, and it allows no connection there.
    CutsPath,
    /// They were there at the same time.
    Overlaps,
    /// The effect began during it, or right after it.
    CameFirst,
    /// The effect has not outlasted it by much.
    LastsAsLong,
    /// It has replaced the effect within a moment.
    GivesWay,
    /// The effect was as short as a reconnection.
    Brief,
    /// The effect leaves the path usable.
    StillConnects,
    /// It names a link, and the effect does not.
    NamesLink,
    /// It is a fault of one link.
    OfLink,
    /// It is a fault of a node that began before the effect was measured. A cut would not do,
    /// because heavy packet loss itself looks like one.
    OfNode,
    /// It can cost frames.
    CanBreakRing,
    /// It has divided the cluster when the effect began.
    PartitionsMeanwhile,
    /// It is not the silence of a third node that the ring has long left behind.
    NotLongAbsent,
    /// A partition without the effect's node has recorded the device's vote at that time. An absent
    /// node alone does not show that: it may be off, and corosync-qnetd unreachable.
    OthersGotVote,
}

/// The symptoms that no other one of them explains.
pub(crate) fn without_consequences<'a>(
    timeline: &Timeline<'_>,
    all: &[Symptom<'a>],
) -> Vec<Symptom<'a>> {
    let index = Symptom::index(all);
    let kept = all.iter().filter(|it| !is_explained(timeline, it, &index));
    kept.cloned().collect()
}

/// Whether `symptom` is a mere consequence of one of the `others`.
pub(crate) fn is_explained(
    timeline: &Timeline<'_>,
    symptom: &Symptom<'_>,
    others: &Periods<&Symptom<'_>>,
) -> bool {
    let near = RECONNECT + timeline.timeout * 2;
    let close = others.during(
        symptom.start - near,
        symptom.end + Delta::of(api::LOSS_WINDOW) + near,
    );
    let explains = |rule: &Rule, other: &Symptom<'_>| {
        let has_cause =
            rule.by.contains(&other.cause) || rule.by == OTHER && other.cause != symptom.cause;
        let holds = |it: &Condition| it.holds(timeline, symptom, other, near);
        has_cause && rule.when.iter().all(holds)
    };
    let mut rules = RULES.iter().filter(|it| it.effect.contains(&symptom.cause));
    rules.any(|rule| close.iter().any(|other| explains(rule, other)))
}

impl Condition {
    /// `near`: the time that nodes need to notice a change, and to connect again.
    fn holds(
        self,
        timeline: &Timeline<'_>,
        effect: &Symptom<'_>,
        it: &Symptom<'_>,
        near: Delta,
    ) -> bool {
        let is_same_link = it.link.is_none() || effect.link.is_none() || it.link == effect.link;
        let is_on_path = is_same_link && it.is_between(effect.from, effect.to);
        match self {
            Self::SameNode => it.from == effect.from,
            Self::SharesNode => it.involves(effect.from) || it.involves(effect.to),
            Self::SamePath => is_on_path,
            Self::CutsPath => is_on_path && it.separates(),
            Self::Overlaps => End::At(it.start) < effect.end && End::At(effect.start) < it.end,
            Self::CameFirst => it.start < effect.start && it.covers(effect.start, RECONNECT),
            Self::LastsAsLong => effect.end <= it.end + near,
            Self::GivesWay => {
                effect.end == End::At(it.start)
                    && (effect.start + Delta::millis(1)..effect.start + SLACK).contains(&it.start)
            }
            Self::Brief => timeline.lasted(effect.start, effect.end) < near,
            Self::StillConnects => !effect.separates(),
            Self::NamesLink => it.link.is_some() && effect.link.is_none(),
            Self::OfLink => it.link.is_some(),
            Self::OfNode => {
                it.cause.class() != Class::Cut
                    && it.start <= effect.start + Delta::of(api::LOSS_WINDOW)
            }
            Self::CanBreakRing => it.cause.can_break_ring(),
            Self::PartitionsMeanwhile => it.separates() && it.covers(effect.start, near),
            Self::NotLongAbsent => {
                !matches!(it.cause, Cause::Silent | Cause::PortClosed)
                    || effect.involves(it.from)
                    || !(End::At(it.start + near * 2)..it.end).contains(&End::At(effect.start))
            }
            Self::OthersGotVote => {
                let then = timeline.all_between(effect.start - near, End::At(effect.start + near));
                then.flatten().any(|row| match &row.what {
                    NodeEvent::QuorumKept(count) | NodeEvent::QuorumGained(count) => {
                        !count.lacks_device && count.absent.contains(&effect.from)
                    }
                    _ => false,
                })
            }
        }
    }
}
