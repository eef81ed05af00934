use super::*;

fn member(node: u32, boot: u64) -> Member {
    Member {
        node: id(node),
        boot: protocol::BootId(boot),
    }
}

fn id(node: u32) -> NodeId {
    NodeId::new(node).expect("not zero")
}

fn ring(seq: u64) -> RingId {
    RingId {
        seq: RingSeq(seq),
        rep: id(1),
        nonce: 0x0102_0304,
    }
}

fn begin(
    barrier: &mut Barrier,
    seq: u64,
    members: &[Member],
    parts: &[&'static [u8]],
) -> Vec<Bytes> {
    let mut out = Outbox::default();
    let parts = parts
        .iter()
        .map(|part| (SyncService::Cpg, Bytes::from_static(part)));
    barrier.begin(ring(seq), members.to_vec(), parts, &mut out);
    assert!(
        out.messages()
            .iter()
            .all(|message| message.class == Class::Sync && message.origin.is_none())
    );
    out.messages()
        .iter()
        .map(|message| [&message.head[..], &message.body[..]].concat().into())
        .collect()
}

fn done(seq: u64, count: u32) -> Bytes {
    encode(&ring(seq), count, None)
}

fn part(seq: u64, count: u32, data: &[u8]) -> Bytes {
    [&encode(&ring(seq), count, Some(SyncService::Cpg))[..], data]
        .concat()
        .into()
}

/// Delivers the last message of a round, and ends the round.
fn complete(barrier: &mut Barrier, sender: NodeId, message: &Bytes) -> Completion {
    match barrier.handle_message(sender, message) {
        SyncOutput::Completed(completion) => {
            assert!(barrier.admits_votes() && !barrier.is_ending() && !barrier.is_complete());
            assert_eq!(barrier.finish(), Some(completion.clone()));
            completion
        }
        other => panic!("{other:?} does not complete the round"),
    }
}

#[test]
fn layouts_are_as_documented() {
    assert_eq!(
        part(0x18, 5, b"xy"),
        &b"\x01\x01\0\0\0\0\0\0\0\x18\0\0\0\x01\x01\x02\x03\x04\0\0\0\x05\x02xy"[..]
    );
    assert_eq!(
        done(0x18, 6),
        &b"\x01\x02\0\0\0\0\0\0\0\x18\0\0\0\x01\x01\x02\x03\x04\0\0\0\x06"[..]
    );
}

#[test]
fn a_round_sends_all_parts_and_then_done() {
    let mut barrier = Barrier::new(id(1));
    let sent = begin(&mut barrier, 4, &[member(1, 1)], &[b"a", b"b"]);
    assert_eq!(sent, [part(4, 0, b"a"), part(4, 1, b"b"), done(4, 2)]);
    assert!(!barrier.is_complete());
}

#[test]
fn the_last_done_completes_the_round_and_no_earlier_one() {
    let mut barrier = Barrier::new(id(1));
    let members = [member(1, 1), member(2, 2), member(3, 3)];
    begin(&mut barrier, 4, &members, &[]);
    assert_eq!(
        barrier.handle_message(id(2), &done(4, 0)),
        SyncOutput::Nothing
    );
    assert_eq!(
        barrier.handle_message(id(2), &done(4, 0)),
        SyncOutput::Nothing,
        "it was done before"
    );
    assert_eq!(
        barrier.handle_message(id(9), &done(4, 0)),
        SyncOutput::Nothing,
        "it is no member"
    );
    assert_eq!(
        barrier.handle_message(id(3), &part(4, 0, b"x")),
        SyncOutput::Part {
            service: SyncService::Cpg,
            data: Bytes::from_static(b"x")
        }
    );
    assert_eq!(
        barrier.handle_message(id(3), &done(4, 1)),
        SyncOutput::Nothing
    );
    assert!(!barrier.is_complete());
    let completed = complete(&mut barrier, id(1), &done(4, 0));
    assert_eq!(completed.members, members);
    assert!(completed.survivors.is_empty(), "this is the first round");
    assert!(completed.void.is_empty());
    assert!(barrier.is_complete());
}

#[test]
fn messages_of_another_ring_are_ignored() {
    let mut barrier = Barrier::new(id(1));
    begin(&mut barrier, 4, &[member(1, 1)], &[]);
    begin(&mut barrier, 8, &[member(1, 1)], &[]);
    assert_eq!(
        barrier.handle_message(id(1), &part(4, 0, b"old")),
        SyncOutput::Nothing
    );
    assert_eq!(
        barrier.handle_message(id(1), &done(4, 1)),
        SyncOutput::Nothing
    );
    let mut other_nonce = done(8, 0).to_vec();
    other_nonce[17] ^= 1;
    assert_eq!(
        barrier.handle_message(id(1), &other_nonce.into()),
        SyncOutput::Nothing
    );
    assert_eq!(complete(&mut barrier, id(1), &done(8, 0)).ring, ring(8));
}

#[test]
fn a_transitional_configuration_aborts_a_round_and_ends_a_completed_one_softly() {
    let mut barrier = Barrier::new(id(1));
    begin(&mut barrier, 4, &[member(1, 1)], &[]);
    barrier.interrupt(&[member(1, 1)]);
    assert_eq!(
        barrier.handle_message(id(1), &done(4, 0)),
        SyncOutput::Nothing
    );
    assert!(!barrier.is_complete() && !barrier.admits_clients());

    begin(&mut barrier, 8, &[member(1, 1)], &[]);
    complete(&mut barrier, id(1), &done(8, 0));
    barrier.interrupt(&[member(1, 1)]);
    assert!(!barrier.is_complete());
    assert!(
        barrier.admits_clients(),
        "messages of the old configuration are still delivered"
    );
    begin(&mut barrier, 12, &[member(1, 1)], &[]);
    assert!(!barrier.admits_clients());
}

#[test]
fn a_round_that_ends_while_the_services_wait_for_a_device_was_none() {
    let (a, b) = (member(1, 1), member(2, 2));
    let mut barrier = Barrier::new(id(1));
    begin(&mut barrier, 4, &[a], &[]);
    complete(&mut barrier, id(1), &done(4, 0));
    begin(&mut barrier, 8, &[a, b], &[]);
    let _ = barrier.handle_message(id(1), &done(8, 0));
    assert!(matches!(
        barrier.handle_message(id(2), &done(8, 0)),
        SyncOutput::Completed(_)
    ));
    assert!(!barrier.admits_clients());
    barrier.interrupt(&[a, b]);
    assert!(!barrier.admits_votes() && barrier.finish().is_none());
    begin(&mut barrier, 12, &[a, b], &[]);
    let _ = barrier.handle_message(id(1), &done(12, 0));
    assert_eq!(
        complete(&mut barrier, id(2), &done(12, 0)).survivors,
        [a],
        "node 2 was never in a completed round"
    );
}

#[test]
fn survivors_are_the_members_of_every_configuration_in_between() {
    let (a, b, c) = (member(1, 1), member(2, 2), member(3, 3));
    let mut barrier = Barrier::new(id(1));
    begin(&mut barrier, 4, &[a, b, c], &[]);
    for node in [1, 2] {
        let _ = barrier.handle_message(id(node), &done(4, 0));
    }
    complete(&mut barrier, id(3), &done(4, 0));
    // C drops out of a round that never completes, and is back in the next one. B restarts as a new
    // incarnation.
    barrier.interrupt(&[a, b]);
    begin(&mut barrier, 8, &[a, b], &[]);
    barrier.interrupt(&[a]);
    let reborn = member(2, 22);
    begin(&mut barrier, 12, &[a, reborn, c], &[]);
    let _ = barrier.handle_message(id(1), &done(12, 0));
    let _ = barrier.handle_message(id(2), &done(12, 0));
    let completed = complete(&mut barrier, id(3), &done(12, 0));
    assert_eq!(completed.survivors, [a]);
    assert_eq!(completed.members, [a, reborn, c]);
}

#[test]
fn a_contribution_with_a_gap_is_void_and_does_not_stop_the_round() {
    let mut barrier = Barrier::new(id(1));
    begin(
        &mut barrier,
        4,
        &[member(1, 1), member(2, 2), member(3, 3)],
        &[],
    );
    assert_eq!(
        barrier.handle_message(id(2), &part(4, 1, b"x")),
        SyncOutput::Nothing,
        "part 0 is missing"
    );
    assert_eq!(
        barrier.handle_message(id(2), &part(4, 1, b"x")),
        SyncOutput::Nothing
    );
    assert_eq!(
        barrier.handle_message(id(2), &done(4, 2)),
        SyncOutput::Nothing
    );
    let _ = barrier.handle_message(id(3), &part(4, 0, b"x"));
    assert_eq!(
        barrier.handle_message(id(3), &done(4, 2)),
        SyncOutput::Nothing,
        "one part is missing"
    );
    assert_eq!(
        complete(&mut barrier, id(1), &done(4, 0)).void,
        [id(2), id(3)]
    );
}

#[test]
fn cut_messages_are_ignored() {
    let mut barrier = Barrier::new(id(1));
    begin(&mut barrier, 4, &[member(1, 1)], &[]);
    for message in [part(4, 0, b""), done(4, 0)] {
        for len in 0..message.len() {
            assert_eq!(
                barrier.handle_message(id(1), &message.slice(..len)),
                SyncOutput::Nothing,
                "{len} bytes"
            );
        }
    }
    let mut unknown = done(4, 0).to_vec();
    unknown[1] = 3;
    assert_eq!(
        barrier.handle_message(id(1), &unknown.into()),
        SyncOutput::Nothing
    );
    complete(&mut barrier, id(1), &done(4, 0));
}

#[test]
fn a_member_that_does_not_finish_is_named_with_the_service_that_it_has_got_to() {
    let mut barrier = Barrier::new(id(1));
    let parts = [SyncService::Votequorum, SyncService::Cfg].map(|service| (service, Bytes::new()));
    barrier.begin(
        ring(4),
        (1..=4).map(|node| member(node, 1)).collect(),
        parts,
        &mut Outbox::default(),
    );
    let _ = barrier.handle_message(id(1), &done(4, 0));
    for (node, count, service) in [
        (3, 0, SyncService::Votequorum),
        (4, 0, SyncService::Votequorum),
        (4, 1, SyncService::Cfg),
    ] {
        let _ = barrier.handle_message(id(node), &encode(&ring(4), count, Some(service)));
    }
    let SyncPhase::Running(round) = &barrier.phase else {
        panic!("it still runs")
    };
    let expected = [
        (id(2), SyncService::Votequorum),
        (id(3), SyncService::Cfg),
        (id(4), SyncService::Cpg),
    ];
    assert_eq!(round.awaited().collect::<Vec<_>>(), expected);
}

#[test]
fn messages_of_earlier_releases_are_read() {
    let whole = |(ring, message): (RingId, SyncMessage)| match message {
        SyncMessage::Part {
            count,
            service,
            data,
        } => Some([encode(&ring, count, Some(service?)), data].concat()),
        SyncMessage::Done { count } => Some(encode(&ring, count, None).into()),
        SyncMessage::PartsReminder { count } => {
            Some(encode_head(&ring, KIND_PARTS_REMINDER, count).into())
        }
        SyncMessage::VotesReminder { count } => {
            Some(encode_head(&ring, KIND_VOTES_REMINDER, count).into())
        }
    };
    let part = |service: SyncService| SyncMessage::Part {
        count: 1,
        service: Some(service),
        data: service.to_string().into(),
    };
    let others = [
        SyncMessage::Done { count: 2 },
        SyncMessage::PartsReminder { count: 3 },
        SyncMessage::VotesReminder { count: 4 },
    ];
    let examples = others
        .into_iter()
        .chain(SyncService::ALL.map(part))
        .filter_map(|it| whole((ring(5), it)));
    samples::check_bytes("wire/sync", &[1], examples, |bytes| {
        whole(decode(&Bytes::copy_from_slice(bytes)).ok()?)
    });

    // A new topic needs a test like this one.
    samples::check_bytes(
        "wire/topics",
        &[0],
        [1, 2, 3, 4, 5, 6, 7, 9, 10, 11].map(|topic| [topic]),
        |bytes| Some(vec![Topic::of(bytes)? as u8]),
    );
}
