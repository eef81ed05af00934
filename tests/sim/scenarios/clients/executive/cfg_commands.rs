//! Commands to whole nodes: reloads, shutdowns, kills.

use bytes::Bytes;

use services::executive::{Agreement, CheckSubject, FileRequest, InstalledFile};

use super::*;

const ADMIN: ClientId = ClientId(50);

impl Net {
    /// Nodes in a ring, each with a client that is connected to cfg.
    fn administered(nodes: u32) -> Self {
        Self::administered_as(nodes, settings)
    }

    fn administered_as(nodes: u32, settings: impl Fn(u32, u32) -> ExecutiveSettings) -> Self {
        let mut net = Self::of(nodes, settings);
        net.run_for(Duration::from_secs(1));
        for node in 1..=nodes {
            net.with(node, |executive, now| {
                executive.handle(
                    now,
                    NodeInput::Client(
                        ADMIN,
                        ClientChange::Joined(Service::Cfg, ClientProcess::ROOT),
                    ),
                );
            });
            net.take(node);
        }
        net
    }

    fn command(&mut self, node: u32, request: cfg::Request) {
        self.with(node, |executive, now| {
            executive.handle(now, NodeInput::Request(ADMIN, Request::Cfg(request)));
        });
    }

    /// Each node that was asked to check its configuration submits the result `found`.
    fn check(&mut self, found: impl Fn(u32) -> Checked) {
        for node in self.running() {
            let check = self.effects[&node]
                .iter()
                .rev()
                .find_map(|effect| match effect {
                    Effect::File(FileRequest::Check(check, CheckSubject::OwnFiles)) => Some(*check),
                    _ => None,
                });
            let Some(check) = check else { continue };
            self.with(node, |executive, now| {
                executive.handle(now, NodeInput::Done(Done::Checked(check, found(node))));
            });
        }
    }

    /// How the reload ended on a node: applied, not applied, or `None` if it has not ended.
    fn applied(&mut self, node: u32) -> Option<bool> {
        self.take(node).iter().find_map(|effect| match effect {
            Effect::File(FileRequest::Apply(_)) => Some(true),
            Effect::File(FileRequest::DropCheck(_)) => Some(false),
            _ => None,
        })
    }

    fn members(&mut self, node: u32) -> usize {
        self.members.get(&node).copied().unwrap_or_default()
    }
}

fn good(node: u32, nodes: u32) -> Checked {
    valid(settings(node, nodes))
}

fn valid(settings: ExecutiveSettings) -> Checked {
    Checked::Good(Box::new(sim::world::with_common_values(settings)))
}

fn answered(effects: &[Effect], command: cfg::Command) -> Option<CsError> {
    replies(effects).into_iter().find_map(|reply| match reply {
        Reply::Cfg(cfg::Reply::Command(answered, error)) if *answered == command => Some(*error),
        _ => None,
    })
}

#[test]
fn a_program_that_commands_without_end_is_refused_until_the_token_comes() {
    let mut net = Net::administered(2);
    // In this test, node 2 does not carry out the kill.
    let kill = || cfg::Request::KillNode {
        nodeid: 2,
        reason: String::new(),
    };
    let refused = |net: &mut Net| {
        (0..100).for_each(|_| net.command(1, kill()));
        let effects = net.take(1);
        replies(&effects)
            .into_iter()
            .filter(|reply| **reply == Reply::Refused(CsError::TryAgain))
            .count()
    };
    // Sixteen commands wait for the token. A held token may have taken some before.
    assert!((80..=84).contains(&refused(&mut net)));
    net.run_for(Duration::from_millis(100));
    assert!((80..=84).contains(&refused(&mut net)));
}

#[test]
fn a_reload_takes_a_new_node_into_the_ring_and_another_one_out_of_the_list() {
    let mut net = Net::administered(2);
    net.start(3, settings(3, 3));
    net.run_for(Duration::from_secs(3));
    assert_eq!(net.members(1), 2, "node 3 is not configured there yet");
    // The others have dropped its datagrams so far. After the reload, its first datagram counts.
    net.crash(3);
    net.command(1, cfg::Request::ReloadConfig);
    net.run_for(Duration::from_millis(200));
    net.check(|node| good(node, 3));
    net.run_for(Duration::from_millis(200));
    let effects = net.take(1);
    assert!(
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::File(FileRequest::Apply(_))))
    );
    assert_eq!(
        answered(&effects, cfg::Command::ReloadConfig),
        Some(CsError::Ok)
    );
    assert!(
        statuses(&effects)
            .last()
            .is_some_and(|status| status.starts_with("2 of 3 nodes"))
    );
    net.start(3, settings(3, 3));
    net.run_for(Duration::from_secs(3));
    assert_eq!([net.members(1), net.members(2), net.members(3)], [3; 3]);

    // Node 3 ends, and then a reload removes it from the configuration of the others.
    net.crash(3);
    net.run_for(Duration::from_secs(5));
    net.take(1);
    net.take(2);
    net.command(2, cfg::Request::ReloadConfig);
    net.run_for(Duration::from_millis(200));
    net.check(|node| good(node, 2));
    net.run_for(Duration::from_millis(200));
    assert_eq!([net.applied(1), net.applied(2)], [Some(true); 2]);
    net.start(3, settings(3, 3));
    net.run_for(Duration::from_secs(5));
    assert_eq!(
        [net.members(1), net.members(2), net.members(3)],
        [2, 2, 1],
        "it does not disturb the others"
    );
}

#[test]
fn a_node_alone_becomes_a_ring_of_two_by_a_reload() {
    let mut net = Net::administered(1);
    net.command(1, cfg::Request::ReloadConfig);
    net.check(|node| good(node, 2));
    assert_eq!(net.applied(1), Some(true));
    net.start(2, settings(2, 2));
    net.run_for(Duration::from_secs(3));
    assert_eq!([net.members(1), net.members(2)], [2, 2]);
}

/// A file that a quorate ring has agreed on.
fn agreed(version: u64, text: &Bytes) -> InstalledFile {
    InstalledFile {
        agreement: Some(Agreement::default()),
        ..InstalledFile::new(text.clone(), version, Vec::new())
    }
}

#[test]
fn a_node_that_was_away_gets_the_newer_file_although_it_does_not_know_all_nodes() {
    let text = Bytes::from("# version 9\n".repeat(500));
    // Nodes 1 and 3 are a ring. The file of node 2 is older than node 3.
    let mut net = Net::administered_as(1, |node, _| settings(node, 3));
    net.start(3, settings(3, 3));
    for node in [1, 3] {
        net.with(node, |executive, now| {
            executive.handle(now, NodeInput::Done(Done::Installed(agreed(9, &text))));
        });
    }
    net.run_for(Duration::from_secs(3));
    net.start(2, settings(2, 2));
    net.with(2, |executive, now| {
        executive.handle(
            now,
            NodeInput::Done(Done::Installed(agreed(8, &Bytes::new()))),
        );
    });
    net.run_for(Duration::from_secs(5));
    let files = |effects: Vec<Effect>| {
        let file = |effect| match effect {
            Effect::File(FileRequest::TakeFile(text, _)) => Some(text),
            _ => None,
        };
        effects.into_iter().filter_map(file).collect::<Vec<Bytes>>()
    };
    assert_eq!(files(net.take(2)), [text]);
    assert!(files(net.take(1)).is_empty() && files(net.take(3)).is_empty());
}

#[test]
fn a_node_with_an_outdated_configuration_joins_and_gets_the_newer_file() {
    let text = Bytes::from("# version 9\n");
    let configure = |net: &mut Net, node, version: u64, text: &Bytes| {
        net.with(node, |executive, now| {
            let key = Key::new("totem.config_version").unwrap();
            executive.handle(
                now,
                NodeInput::Configure(ConfigureReason::Start, vec![(key, version.into())]),
            );
            executive.handle(now, NodeInput::Done(Done::Installed(agreed(version, text))));
        });
    };
    let mut net = Net::of(2, |node, _| settings(node, 3));
    configure(&mut net, 1, 9, &text);
    configure(&mut net, 2, 9, &text);
    net.run_for(Duration::from_secs(3));
    net.events.clear();
    net.start(3, settings(3, 3));
    configure(&mut net, 3, 8, &Bytes::from("# version 8\n"));
    net.run_for(Duration::from_secs(5));

    assert_eq!([net.members(1), net.members(2), net.members(3)], [3; 3]);
    let rings = net
        .events
        .iter()
        .filter(|(id, event)| *id == 1 && matches!(event, NodeEvent::Ring { .. }));
    assert_eq!(
        rings.count(),
        1,
        "it costs the others one change, like any node that starts"
    );
    for node in 1..=3 {
        let taken = net.take(node).into_iter().find_map(|effect| match effect {
            Effect::File(FileRequest::TakeFile(text, _)) => Some(text),
            _ => None,
        });
        assert_eq!(taken, (node == 3).then(|| text.clone()), "node {node}");
    }
}

#[test]
fn times_that_a_reload_changes_hold_in_the_ring_that_stands() {
    let mut net = Net::administered(3);
    net.command(3, cfg::Request::ReloadConfig);
    net.run_for(Duration::from_millis(200));
    net.check(|node| {
        let mut settings = settings(node, 3);
        settings.links.peer_timeout = Duration::from_secs(4);
        settings.ring.token_timeout = Duration::from_secs(4);
        settings.ring.consensus = Duration::from_secs(5);
        valid(settings)
    });
    net.run_for(Duration::from_millis(500));
    assert_eq!(
        [net.applied(1), net.applied(2), net.applied(3)],
        [Some(true); 3]
    );
    net.crash(3);
    net.run_for(Duration::from_millis(3_500));
    assert_eq!(net.members(1), 3, "the old timeouts have passed");
    net.run_for(Duration::from_secs(8));
    assert_eq!(net.members(1), 2);
}

#[test]
fn a_shorter_timeout_applies_to_the_first_failover() {
    let second = Duration::from_secs(1);
    let mut net = Net::administered_as(3, |node, nodes| voting(node, nodes, second * 8));
    net.run_for(second * 20);
    net.command(1, cfg::Request::ReloadConfig);
    net.run_for(second / 5);
    net.check(|node| valid(voting(node, 3, second)));
    net.run_for(second * 2);
    let before = net
        .executive(1)
        .inspect()
        .quorate_in(net.now())
        .expect("quorum");
    net.isolate(3);
    net.run_for(second * 2);
    assert!(
        net.executive(1)
            .inspect()
            .quorate_in(net.now())
            .is_some_and(|view| view != before)
    );
}

#[test]
fn a_ring_keeps_its_quorum_whatever_becomes_of_its_times() {
    let second = Duration::from_secs(1);
    for (before, after) in [(second, second * 8), (second * 8, second), (second, second)] {
        let mut net = Net::administered_as(3, |node, nodes| voting(node, nodes, before));
        net.run_for(second * 20);
        net.command(1, cfg::Request::ReloadConfig);
        net.run_for(second / 5);
        net.check(|node| valid(voting(node, 3, after)));
        net.run_for(second / 2);
        assert_eq!(
            [net.applied(1), net.applied(2), net.applied(3)],
            [Some(true); 3]
        );
        // The ring is idle, so the token is held for as long as it may be.
        for _ in 0..400 {
            net.run_for(second / 20);
            for node in 1..=3 {
                let now = net.now();
                assert!(
                    net.executive(node).inspect().quorate_in(now).is_some(),
                    "node {node}"
                );
            }
        }
        // A node that is cut off loses quorum no later than the others announce quorum without it.
        net.take(1);
        net.take(3);
        net.isolate(3);
        let (mut lost, mut formed) = (None, None);
        for _ in 0..3_000 {
            net.run_for(second / 100);
            let now = net.now();
            if net.executive(3).inspect().quorate_in(now).is_none() {
                lost.get_or_insert(now);
            }
            if net.members(1) == 2 && net.executive(1).inspect().quorate_in(now).is_some() {
                formed.get_or_insert(now);
            }
        }
        let (lost, formed) = (
            lost.expect("it loses quorum"),
            formed.expect("the others keep it"),
        );
        assert!(
            lost <= formed,
            "{before:?} to {after:?}: lost at {lost:?}, formed at {formed:?}"
        );
    }
}

#[test]
fn a_member_that_dies_during_a_reload_leaves_all_others_as_they_were() {
    // Node 3 is lost at each moment from the request to the end of the reload.
    for millis in 0..40 {
        let mut net = Net::administered(3);
        net.command(1, cfg::Request::ReloadConfig);
        net.run_for(Duration::from_millis(10));
        net.check(|node| good(node, 3));
        net.run_for(Duration::from_micros(millis * 100));
        net.crash(3);
        net.run_for(Duration::from_secs(15));
        let ends = [net.applied(1), net.applied(2)];
        assert!(
            ends[0].is_some() && ends[0] == ends[1],
            "after {millis}00 microseconds: {ends:?}"
        );
    }
}

#[test]
fn a_partition_during_a_reload_never_divides_nodes_that_stay_together() {
    let mut divided = 0;
    for millis in 0..40 {
        let mut net = Net::administered(3);
        net.command(1, cfg::Request::ReloadConfig);
        net.run_for(Duration::from_millis(10));
        net.check(|node| good(node, 3));
        net.run_for(Duration::from_micros(millis * 100));
        net.isolate(3);
        net.run_for(Duration::from_secs(15));
        let ends = [net.applied(1), net.applied(2), net.applied(3)];
        assert!(
            ends.iter().all(Option::is_some),
            "after {millis}00 microseconds: {ends:?}"
        );
        assert_eq!(ends[0], ends[1], "after {millis}00 microseconds");
        divided += u32::from(ends[0] != ends[2]);

        // Whatever the result was, the next reload has the same result on all nodes.
        net.world.heal();
        net.run_for(Duration::from_secs(5));
        assert_eq!([net.members(1), net.members(2), net.members(3)], [3; 3]);
        net.command(3, cfg::Request::ReloadConfig);
        net.run_for(Duration::from_millis(200));
        net.check(|node| good(node, 3));
        net.run_for(Duration::from_millis(200));
        assert_eq!(
            [net.applied(1), net.applied(2), net.applied(3)],
            [Some(true); 3]
        );
    }
    assert!(
        divided <= 1,
        "{divided} of 40 moments divided the two sides, which should be next to none"
    );
}

#[test]
fn a_member_that_never_finds_out_ends_the_reload_by_saying_so() {
    let mut net = Net::administered(2);
    net.command(1, cfg::Request::ReloadConfig);
    net.run_for(Duration::from_millis(10));
    let check = CheckId(1);
    net.with(1, |executive, now| {
        executive.handle(now, NodeInput::Done(Done::Checked(check, good(1, 2))));
    });
    net.run_for(Duration::from_secs(9));
    assert_eq!(answered(&net.take(1), cfg::Command::ReloadConfig), None);
    net.run_for(Duration::from_secs(2));
    assert_eq!(
        answered(&net.take(1), cfg::Command::ReloadConfig),
        Some(CsError::InvalidParam)
    );
    assert_eq!(net.applied(2), Some(false));
}

#[test]
fn a_program_makes_the_node_leave_if_no_other_objects() {
    let mut net = Net::administered(2);
    net.command(2, cfg::Request::TryShutdown { flags: 0 });
    net.run_for(Duration::from_millis(100));
    let effects = net.take(2);
    let place = |wanted: fn(&Effect) -> bool| effects.iter().position(wanted).expect("it happens");
    let replied = place(|effect| matches!(effect, Effect::Reply { .. }));
    let leaving = place(|effect| matches!(effect, Effect::Leaving));
    let cut_off = place(|effect| matches!(effect, Effect::Disconnect { client: ADMIN, .. }));
    let left = place(|effect| matches!(effect, Effect::Left));
    assert!(
        replied < leaving && leaving < cut_off && cut_off < left,
        "{effects:?}"
    );
    assert_eq!(
        answered(&effects, cfg::Command::TryShutdown),
        Some(CsError::Ok)
    );
    net.run_for(Duration::from_millis(100));
    assert_eq!(net.members(1), 1, "without a timeout");
}

#[test]
fn a_node_is_killed_from_another_one() {
    let mut net = Net::administered(3);
    net.command(
        1,
        cfg::Request::KillNode {
            nodeid: 3,
            reason: "enough".into(),
        },
    );
    net.run_for(Duration::from_millis(200));
    assert_eq!(
        answered(&net.take(1), cfg::Command::KillNode),
        Some(CsError::Ok)
    );
    let killed = |effects: Vec<Effect>| {
        effects.into_iter().find_map(|effect| match effect {
            Effect::Killed { by, reason } => Some((by.get(), reason)),
            _ => None,
        })
    };
    assert_eq!(killed(net.take(2)), None);
    assert_eq!(killed(net.take(3)), Some((1, "enough".to_owned())));
}
