//! What an outlet holds, and what it knows of its reader.

use ipc::message::RingId;
use proptest::prelude::*;

use super::*;

const ONE: ClientId = ClientId(1);
const OTHER: ClientId = ClientId(2);

fn outlets() -> Outlets {
    let mut outlets = Outlets::default();
    outlets.connect(ONE);
    outlets.connect(OTHER);
    outlets
}

fn message(pid: u32) -> Event {
    Event::Cpg(cpg::Event::Deliver {
        group: cpg::GroupName::new(b"g").expect("short"),
        nodeid: 1,
        pid,
        message: vec![0; 100].into(),
    })
}

fn ring(seq: u64) -> Event {
    Event::Cpg(cpg::Event::TotemConfigurationChange {
        ring: RingId { nodeid: 1, seq },
        members: vec![1],
    })
}

fn verdict(quorate: bool) -> Event {
    Event::Quorum(quorum::Event::Notification {
        quorate,
        ring_seq: 4,
        members: [1].into(),
    })
}

fn released(outlets: &mut Outlets, release: Release) -> Vec<Event> {
    let mut events = Vec::new();
    outlets.release(release, |_, event| events.push(event));
    outlets.check_invariants();
    events
}

/// Runs a probe, which must be due.
fn probe(outlets: &mut Outlets, now: Instant, is_stalled: bool, unread: impl Fn(ClientId) -> u64) {
    let probe = outlets.poll_probe(now).expect("it is due");
    outlets.handle_positions(now, probe.answer(unread), is_stalled);
}

proptest! {
    #[test]
    fn whatever_is_held_and_released_a_client_gets_all_its_events_in_order(
        steps in prop::collection::vec(0..9_u8, 0..60)
    ) {
        let mut outlets = outlets();
        let mut given = Vec::new();
        let mut got = Vec::new();
        for (number, step) in (0..).zip(steps) {
            match step {
                0..=2 => {
                    let event = if step == 0 { ring(number.into()) } else { message(number) };
                    given.push(event.clone());
                    got.extend(outlets.push(ONE, event));
                }
                3 => outlets.await_verdict(),
                4 => got.extend(released(&mut outlets, Release::Verdict)),
                5 | 6 => {
                    got.extend(released(&mut outlets, Release::Client(ONE)));
                    outlets.hold(ONE, if step == 5 { Hold::All } else { Hold::Messages });
                }
                7 => got.extend(released(&mut outlets, Release::Hold(Hold::Messages))),
                _ => got.extend(released(&mut outlets, Release::Next(ONE))),
            }
            outlets.check_invariants();
            let bytes: usize = outlets.held_bytes().map(|(_, bytes)| bytes).sum();
            let held = given[got.len()..].iter().map(|it| size_of::<HeldEvent>() + it.encoded_bytes());
            prop_assert_eq!(bytes, held.sum::<usize>());
        }
        got.extend(released(&mut outlets, Release::Verdict));
        got.extend(released(&mut outlets, Release::Client(ONE)));
        prop_assert_eq!(got, given);
        prop_assert!(outlets.closed.is_empty());
    }
}

#[test]
fn a_change_of_membership_passes_held_messages_only_if_it_overtakes_none() {
    let mut outlets = outlets();
    outlets.hold(ONE, Hold::Messages);
    assert_eq!(outlets.push(ONE, ring(1)), Some(ring(1)));
    assert_eq!(outlets.push(ONE, message(1)), None);
    assert_eq!(outlets.push(ONE, ring(2)), None);
    assert_eq!(outlets.push(OTHER, message(1)), Some(message(1)));
    assert_eq!(released(&mut outlets, Release::Hold(Hold::Quorum)), []);
    let events = released(&mut outlets, Release::Hold(Hold::Messages));
    assert_eq!(events, [message(1), ring(2)]);
}

#[test]
fn only_the_messages_after_the_end_of_a_ring_wait_for_its_verdict() {
    let mut outlets = outlets();
    outlets.hold(ONE, Hold::Messages);
    outlets.push(ONE, message(1));
    outlets.await_verdict();
    assert!(!outlets.has_last_messages());
    outlets.push(ONE, message(2));
    assert!(outlets.has_last_messages());
    assert_eq!(outlets.push(OTHER, verdict(false)), Some(verdict(false)));
    let events = released(&mut outlets, Release::Hold(Hold::Messages));
    assert_eq!(events, [message(1)]);
    assert_eq!(released(&mut outlets, Release::Verdict), [message(2)]);
}

#[test]
fn a_held_verdict_comes_once_unless_a_newer_one_replaces_it() {
    for verdicts in [&[false][..], &[false, true]] {
        let mut outlets = outlets();
        outlets.hold(ONE, Hold::Quorum);
        for &quorate in verdicts {
            assert_eq!(outlets.push(ONE, verdict(quorate)), None);
        }
        let events = released(&mut outlets, Release::Hold(Hold::Quorum));
        assert_eq!(events, [verdict(verdicts.len() == 2)]);
        assert_eq!(released(&mut outlets, Release::Hold(Hold::Quorum)), []);
    }
}

#[test]
fn a_client_is_hung_if_it_reads_nothing_and_not_if_it_is_only_behind() {
    let mut outlets = outlets();
    for client in [ONE, OTHER].repeat(10) {
        outlets.push(client, message(1));
    }
    assert!(outlets.poll_probe(Instant::ZERO).is_none());
    for second in 1..=6 {
        assert_eq!(outlets.hung(), []);
        let now = Instant::ZERO + Duration::from_secs(second);
        let unread = |client| if client == ONE { 10 } else { 10 - second };
        probe(&mut outlets, now, false, unread);
    }
    assert_eq!(outlets.hung(), [(ONE, HUNG_AFTER)]);

    // Nobody waits for a client to read a change of the ring.
    outlets.push(ONE, ring(1));
    let now = outlets.poll_timeout().expect("events are unread");
    probe(&mut outlets, now, false, |client| (client == ONE).into());
    assert_eq!((outlets.hung(), outlets.poll_timeout()), (vec![], None));
    assert!(!outlets.has_read_all(ONE) && outlets.has_read_all(OTHER));
}

#[test]
fn neither_a_paused_machine_nor_a_stalled_ring_counts_against_a_client() {
    let mut outlets = outlets();
    outlets.push(ONE, message(1));
    assert!(outlets.poll_probe(Instant::ZERO).is_none());
    for minute in 1..20 {
        let now = Instant::ZERO + Duration::from_secs(60 * minute);
        probe(&mut outlets, now, minute > 2, |_| 1);
    }
    assert_eq!(outlets.hung(), []);
}
