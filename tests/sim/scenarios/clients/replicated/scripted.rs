//! Replicas and contenders with a scripted daemon, for cases that the random runs rarely or never reach.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use corosync_client::{
    Snapshot, StateMachine,
    cpg::{Address, Event, GroupName, Reason, RingId},
    replicated::{
        Error, Wait,
        core::{Contender, Participant as _, Replica},
    },
};
use ipc::message::cpg::GroupStatus;

#[test]
fn an_entry_is_not_committed_once_the_end_of_its_ring_has_begun() {
    // The daemon is in the transitional configuration, or in the next ring, whose event is not read yet.
    for (seq, stable_ms) in [(4, 0), (8, 1)] {
        let mut pair = Pair::active();
        pair.deliver_alone(0, b'x');
        pair.answer(
            0,
            GroupStatus {
                stable_ms,
                ..status(seq)
            },
        );
        assert!(
            pair.replicas[0].poll_outcome().is_none(),
            "the other node may lack the entry"
        );
        assert_eq!(pair.replicas[0].machine.0, b"");

        pair.enter(8);
        pair.settle([1, 0]);
        assert_eq!(
            pair.replicas
                .each_ref()
                .map(|replica| &replica.machine.0[..]),
            [b"x"; 2]
        );
    }
}

#[test]
fn a_replica_with_another_tail_takes_the_state_of_the_one_that_starts_the_epoch() {
    for (order, expected) in [([0, 1], b"xy"), ([1, 0], b"yx")] {
        // Each transitional configuration delivers another entry, so the logs have the same length.
        let mut pair = Pair::active();
        pair.deliver_alone(0, b'x');
        pair.deliver_alone(1, b'y');
        pair.enter(8);
        pair.settle(order);
        assert_eq!(
            pair.replicas
                .each_ref()
                .map(|replica| &replica.machine.0[..]),
            [expected; 2]
        );
        assert!(
            pair.replicas
                .iter_mut()
                .all(|replica| matches!(replica.poll_outcome(), Some((1, Ok(_)))))
        );
    }
}

#[test]
fn the_later_of_two_epochs_in_one_ring_has_the_newest_log() {
    // Either epoch can have the greater nonce.
    for first in [[0, 1], [1, 0]] {
        let mut pair = Pair::connected();
        pair.settle(first);
        pair.deliver_alone(0, b'x');
        // The first replica starts another epoch, and commits while the second has no connection.
        pair.reconnect();
        while pair.replicas[0].waits_for().is_some() {
            pair.rotate([0, 1]);
        }
        pair.replicas[1].handle_disconnect(pair.now);
        while pair.replicas[0].poll_outcome().is_none() {
            pair.answer(0, status(4));
            while let Some(event) = pair.poll_message(0) {
                pair.handle(0, event);
            }
        }
        pair.seq = 8;
        pair.reconnect();
        pair.settle([1, 0]);
        assert_eq!(
            pair.replicas
                .each_ref()
                .map(|replica| &replica.machine.0[..]),
            [b"x"; 2],
            "{first:?}"
        );
    }
}

#[test]
fn votes_of_another_voter_set_witness_nothing() {
    for (voter_set, expected) in [(0, None), (1, Some(Wait::Replicas))] {
        // The first replica has had a gap in its quorum, and its peer is absent.
        let mut pair = Pair::with_newcomer(b'x');
        pair.enter(8);
        for _ in 0..20 {
            pair.now += Duration::from_millis(50);
            for (index, voter_set) in [(0, 0), (1, voter_set)] {
                pair.answer(
                    index,
                    GroupStatus {
                        quorate_since: Some(8),
                        voter_set,
                        ..status(8)
                    },
                );
                pair.deliver_all(index);
            }
        }
        assert_eq!(pair.replicas[0].waits_for(), expected);
    }
}

#[test]
fn no_command_is_sent_while_the_same_ring_has_lost_its_quorum() {
    let mut pair = Pair::active();
    pair.now += Duration::from_secs(2);
    pair.answer(
        0,
        GroupStatus {
            quorate_since: None,
            stable_ms: 0,
            ..status(4)
        },
    );
    pair.replicas[0].submit(1, Some(vec![b'x']), Duration::MAX);
    pair.replicas[0].advance(pair.now).expect("no error");
    assert!(pair.poll_message(0).is_none());
    pair.settle([0, 1]);
    assert_eq!(pair.replicas[1].machine.0, b"x");
}

#[test]
fn a_force_that_has_failed_does_not_stay_armed_by_other_calls() {
    let mut pair = Pair::active();
    pair.replicas[1] = Replica::new(3, Letters(Vec::new()));
    pair.replicas[0].handle_disconnect(pair.now);
    pair.replicas[0].submit(1, None, pair.now);
    pair.replicas[0].force();
    pair.replicas[0].submit(2, None, Duration::MAX);
    pair.replicas[0].advance(pair.now).expect("no error");
    assert!(matches!(
        pair.replicas[0].poll_outcome(),
        Some((1, Err(Error::Unavailable(_))))
    ));
    pair.reconnect();
    pair.settle([0, 1]);
    assert_eq!(pair.replicas[0].waits_for(), Some(Wait::Replicas));
}

#[test]
fn a_snapshot_that_panics_ends_the_newcomer_and_not_the_donor() {
    let mut pair = Pair::with_newcomer(PANICS);
    pair.settle([0, 1]);
    assert!(
        matches!(&pair.failures[..], [(1, Error::Failed(why)), ..] if why.contains("snapshot has failed"))
    );
    assert_eq!(pair.replicas[0].waits_for(), None);

    let mut pair = Pair::with_newcomer(PANICS_LATER);
    pair.settle([0, 1]);
    assert_eq!(
        pair.replicas.each_ref().map(Replica::waits_for),
        [None, Some(Wait::Transfer)]
    );
}

#[test]
fn a_donor_that_needs_long_for_each_snapshot_is_waited_for() {
    let mut pair = Pair::with_newcomer(b'x');
    while pair.replicas[1].waits_for() != Some(Wait::Transfer) {
        pair.rotate([0, 1]);
    }
    for _ in 0..5 {
        pair.answer(0, status(4));
        pair.now += Duration::from_secs(12);
        pair.answer(1, status(4));
        (0..2).for_each(|index| pair.deliver_all(index));
    }
    assert_eq!(pair.replicas[1].machine.0, b"x");
}

#[test]
fn a_message_in_another_format_ends_only_processes_that_came_later() {
    let foreign = |nodeid| Event::Deliver {
        group: group(),
        nodeid,
        pid: 1,
        message: vec![2, 0].into(),
    };
    let mut pair = Pair::active();
    assert!(pair.replicas[0].handle_event(pair.now, foreign(3)).is_ok());
    assert!(
        pair.replicas[0].handle_event(pair.now, foreign(2)).is_err(),
        "a peer's entry cannot be skipped"
    );
    assert!(
        Pair::connected().replicas[0]
            .handle_event(pair.now, foreign(2))
            .is_err()
    );

    let mut contender = contender(1..=2);
    assert!(contender.handle_event(Duration::ZERO, foreign(3)).is_ok());
    assert!(contender.handle_event(Duration::ZERO, foreign(1)).is_err());
}

#[test]
fn one_process_too_many_ends_only_itself() {
    for (reason, survives) in [(Reason::Join, true), (Reason::NodeUp, false)] {
        let event = joined(1..=128, 1, reason);
        assert_eq!(
            contender(2..=128)
                .handle_event(Duration::ZERO, event)
                .is_ok(),
            survives
        );
    }
    assert!(
        Contender::default()
            .handle_event(Duration::ZERO, joined(1..=128, 1, Reason::Join))
            .is_err()
    );
}

/// The last member of a group, which has just joined.
fn contender(nodes: RangeInclusive<u32>) -> Contender {
    let mut contender = Contender::default();
    for event in [joined(nodes.clone(), *nodes.end(), Reason::Join), ring(4)] {
        contender
            .handle_event(Duration::ZERO, event)
            .expect("no error");
    }
    contender
}

/// Its snapshot panics if the first letter says so.
struct Letters(Vec<u8>);

const PANICS: u8 = b'!';
const PANICS_LATER: u8 = b'?';

impl StateMachine for Letters {
    type Command = u8;
    type Output = ();

    fn apply(&mut self, letter: u8) {
        self.0.push(letter);
    }

    fn snapshot(&self) -> Snapshot {
        assert_ne!(self.0.first(), Some(&PANICS));
        let parts = self
            .0
            .clone()
            .into_iter()
            .inspect(|letter| assert_ne!(*letter, PANICS_LATER));
        Snapshot::from_parts(parts.map(|letter| vec![letter]))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        self.0 = snapshot.to_vec();
        Ok(())
    }
}

/// The replicas on nodes 1 and 2.
struct Pair {
    replicas: [Replica<Letters>; 2],
    seq: u64,
    /// The number of events so far.
    position: u64,
    now: Duration,
    failures: Vec<(usize, Error)>,
}

impl Pair {
    /// Both have joined in ring 4, and have no state.
    fn connected() -> Self {
        let replicas = [1, 2].map(|id| Replica::new(id, Letters(Vec::new())));
        let mut pair = Self {
            replicas,
            seq: 4,
            position: 0,
            now: Duration::ZERO,
            failures: Vec::new(),
        };
        pair.reconnect();
        pair
    }

    /// Both follow an epoch of ring 4.
    fn active() -> Self {
        let mut pair = Self::connected();
        pair.settle([0, 1]);
        assert!(
            pair.replicas
                .iter()
                .all(|replica| replica.waits_for().is_none())
        );
        pair
    }

    /// The first replica has applied a letter, and the second has just replaced its peer.
    fn with_newcomer(letter: u8) -> Self {
        let mut pair = Self::active();
        pair.replicas[0].submit(1, Some(vec![letter]), Duration::MAX);
        pair.settle([0, 1]);
        pair.replicas[1] = Replica::new(3, Letters(Vec::new()));
        (0..2).for_each(|index| pair.handle(index, joined(1..=2, 2, Reason::Join)));
        pair.handle(1, ring(4));
        pair
    }

    fn reconnect(&mut self) {
        for (index, node) in [(0, 1), (1, 2)] {
            self.replicas[index].handle_disconnect(self.now);
            self.handle(index, joined(1..=2, node, Reason::Join));
        }
        self.enter(self.seq);
    }

    fn handle(&mut self, index: usize, event: Event) {
        self.position += 1;
        let replica = &mut self.replicas[index];
        let result = replica
            .handle_event(self.now, event)
            .and_then(|()| replica.advance(self.now));
        self.failures
            .extend(result.err().map(|error| (index, error)));
    }

    fn enter(&mut self, seq: u64) {
        self.seq = seq;
        (0..2).for_each(|index| self.handle(index, ring(seq)));
    }

    fn poll_message(&mut self, index: usize) -> Option<Event> {
        let message = Bytes::from(self.replicas[index].group().poll_message()?.1);
        Some(Event::Deliver {
            group: group(),
            nodeid: [1, 2][index],
            pid: 1,
            message,
        })
    }

    /// Submits a command, and delivers it to its sender only.
    fn deliver_alone(&mut self, index: usize, letter: u8) {
        self.replicas[index].submit(1, Some(vec![letter]), Duration::MAX);
        self.replicas[index].advance(self.now).expect("no error");
        let event = self.poll_message(index).expect("it sends the command");
        self.handle(index, event);
    }

    fn answer(&mut self, index: usize, status: GroupStatus) {
        let replica = &mut self.replicas[index];
        if replica.group().poll_request(self.now) {
            replica.group().handle_status(GroupStatus {
                position: self.position,
                ..status
            });
        }
        replica.advance(self.now).expect("no error");
    }

    /// Delivers the messages of one replica to both, unless it has failed.
    fn deliver_all(&mut self, index: usize) {
        while let Some(event) = self.poll_message(index) {
            if self.failures.iter().all(|(failed, _)| *failed != index) {
                self.handle(0, event.clone());
                self.handle(1, event);
            }
        }
    }

    /// The token visits the nodes in this order.
    fn rotate(&mut self, order: [usize; 2]) {
        self.now += Duration::from_millis(50);
        for index in order {
            self.answer(index, status(self.seq));
            self.deliver_all(index);
        }
    }

    fn settle(&mut self, order: [usize; 2]) {
        (0..20).for_each(|_| self.rotate(order));
    }
}

/// Each node has one process.
fn joined(nodes: RangeInclusive<u32>, new: u32, reason: Reason) -> Event {
    let address = |nodeid| Address {
        nodeid,
        pid: 1,
        reason,
    };
    let (members, joined) = (nodes.map(address).collect(), vec![address(new)]);
    Event::ConfigurationChange {
        group: group(),
        members,
        joined,
        left: Vec::new(),
    }
}

fn ring(seq: u64) -> Event {
    Event::TotemConfigurationChange {
        ring: status(seq).ring,
        members: vec![1, 2],
    }
}

fn group() -> GroupName {
    GroupName::new(b"letters").expect("a short name")
}

/// Both nodes have had quorum since ring 4.
fn status(seq: u64) -> GroupStatus {
    GroupStatus {
        ring: RingId { nodeid: 1, seq },
        quorate_since: Some(4),
        stable_ms: 5000,
        quiet_ms: u64::MAX,
        votes: 1,
        blocking_votes: 2,
        is_complete: true,
        ..GroupStatus::default()
    }
}
