//! Announced pauses: who gets which answer.

use super::*;

/// What has become of an announcement.
struct Outcome {
    replies: Vec<Result<(), ErrorKind>>,
    events: Vec<NodeEvent>,
    takes_effect: bool,
}

/// Node 2 in a ring of nodes 1 to 3.
struct Member2 {
    admin: Admin,
}

impl Member2 {
    fn new() -> Self {
        let mut admin = service();
        activate(&mut admin, &completion(&[1, 2, 3]));
        Self { admin }
    }

    /// A client of this node announces a pause. Returns its reply, if there is one already, and the
    /// messages.
    fn announce(
        &mut self,
        nodeid: u32,
        seconds: u32,
    ) -> (Option<Result<(), ErrorKind>>, Vec<Bytes>) {
        let out = run(
            &mut self.admin,
            Command::ExpectPause {
                node: nodeid,
                seconds,
            },
        );
        let reply = outcomes(&out).pop();
        (
            reply,
            out.messages()
                .into_iter()
                .map(|message| message.head)
                .collect(),
        )
    }

    fn deliver(&mut self, sender: u32, message: &Bytes, can_wait: bool) -> Outcome {
        let mut out = Outbox::default();
        let others = Others {
            is_needed: !can_wait,
            ..Others::default()
        };
        assert!(others.deliver(&mut self.admin, at(0), sender, message, &mut out));
        let takes_effect = !out
            .peek(|action| matches!(action, Action::ExpectPause(_)).then_some(()))
            .is_empty();
        Outcome {
            replies: outcomes(&out),
            events: out.reported(),
            takes_effect,
        }
    }
}

fn announcement(nodeid: u32, seconds: u32) -> Bytes {
    let target = Member {
        node: node(nodeid),
        boot: BootId(u64::from(nodeid) + 100),
    };
    AdminMessage::ExpectPause { target, seconds }.send().head
}

#[test]
fn a_client_is_answered_when_all_members_have_the_announcement() {
    let mut member = Member2::new();
    let (reply, messages) = member.announce(3, 30);
    assert_eq!(
        (reply, messages.as_slice()),
        (None, &[announcement(3, 30)][..])
    );
    let outcome = member.deliver(2, &messages[0], true);
    assert!(outcome.takes_effect);
    assert_eq!(outcome.replies, [Ok(())]);
    let lasts = Duration::from_secs(30);
    assert_eq!(
        outcome.events,
        [NodeEvent::PauseExpected { target: 3, lasts }]
    );

    let renewed = member.deliver(1, &announcement(3, 60), true);
    assert!(renewed.takes_effect && renewed.events.is_empty());

    assert_eq!(
        member.announce(1, 30).0,
        Some(Err(ErrorKind::InProgress)),
        "one at a time"
    );
    assert_eq!(
        member.announce(1, 0).0,
        Some(Err(ErrorKind::Refused)),
        "nobody waits for that node"
    );
    let (reply, messages) = member.announce(3, 0);
    assert_eq!(
        (reply, messages.as_slice()),
        (None, &[announcement(3, 0)][..])
    );
    let outcome = member.deliver(2, &messages[0], false);
    assert!(outcome.takes_effect, "the end of a wait needs no majority");
    assert_eq!(outcome.replies, [Ok(())]);
    member.admin.end_pause();
    assert_eq!(member.announce(1, 30).0, None);
}

#[test]
fn the_others_do_not_wait_for_a_node_that_they_need() {
    let mut member = Member2::new();
    let (_, messages) = member.announce(3, 30);
    let outcome = member.deliver(2, &messages[0], false);
    assert!(!outcome.takes_effect && outcome.events.is_empty());
    assert_eq!(outcome.replies, [Err(ErrorKind::NoQuorum)]);
}

#[test]
fn the_announcement_of_another_node_answers_no_client_here() {
    let mut member = Member2::new();
    let (_, messages) = member.announce(3, 30);
    assert!(
        member
            .deliver(1, &announcement(3, 20), true)
            .replies
            .is_empty()
    );
    let own = member.deliver(2, &messages[0], true);
    assert_eq!(
        (own.replies, own.takes_effect),
        (vec![Ok(())], true),
        "the last one counts"
    );
}

#[test]
fn what_cannot_be_announced_is_refused_at_once() {
    let mut member = Member2::new();
    assert_eq!(member.announce(9, 30).0, Some(Err(ErrorKind::Refused)));
    assert_eq!(
        member.announce(3, PAUSE_SECONDS_MAX + 1).0,
        Some(Err(ErrorKind::BadRequest))
    );
    assert_eq!(member.announce(3, 0).0, Some(Err(ErrorKind::Refused)));
    // An earlier incarnation is no member.
    let target = Member {
        node: node(3),
        boot: BootId(102),
    };
    let old = AdminMessage::ExpectPause {
        target,
        seconds: 30,
    };
    let outcome = member.deliver(1, &old.send().head, true);
    assert!(!outcome.takes_effect && outcome.events.is_empty());
}

#[test]
fn a_client_is_answered_although_the_ring_does_not_deliver_its_announcement() {
    for is_lost in [false, true] {
        let mut member = Member2::new();
        assert_eq!(member.announce(3, 30).1.len(), 1);
        let mut out = Outbox::default();
        if is_lost {
            member.admin.activate(&completion(&[1, 2]), &mut out);
        } else {
            assert_eq!(member.admin.poll_timeout(), Some(at(10_000)));
            member.admin.handle_timeout(at(10_000), &mut out);
        }
        assert_eq!(
            outcomes(&out),
            [Err(if is_lost {
                ErrorKind::Busy
            } else {
                ErrorKind::Failed
            })]
        );
        assert_eq!(member.admin.poll_timeout(), None);
    }
}
