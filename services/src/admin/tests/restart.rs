//! Restarts that a client requests: one member at a time.

use std::collections::VecDeque;

use super::*;
use api::DlmUse;

type Outcomes = Vec<(u32, Result<(), ErrorKind>)>;

/// Nodes 1 to 3 in a ring. Each has a client, and messages are delivered to all members in the
/// order in which they are sent.
struct Ring {
    members: Vec<Admin>,
    others: [Others; 3],
    now: Instant,
    /// The nodes that have asked for a restart under pacemaker.
    delegated: Vec<u32>,
}

impl Ring {
    fn new() -> Self {
        let member = |number: u32| {
            let mut admin = Admin::new(&links(number, &[]));
            admin.set_supervisor(Supervisor::Manager);
            activate(&mut admin, &completion(&[1, 2, 3]));
            admin
        };
        Self {
            members: (1..=3).map(member).collect(),
            others: Default::default(),
            now: at(0),
            delegated: Vec::new(),
        }
    }

    fn others(&mut self, number: u32) -> &mut Others {
        &mut self.others[number as usize - 1]
    }

    fn member(&mut self, number: u32) -> &mut Admin {
        &mut self.members[number as usize - 1]
    }

    /// Clients request restarts at the same time: each pair is a node and the node that it names.
    /// Returns the replies, and the nodes that leave for a restart.
    fn restart(&mut self, requests: &[(u32, u32)]) -> (Outcomes, Vec<u32>) {
        let commands = requests
            .iter()
            .map(|&(from, node)| (from, Command::Restart { node }));
        self.run(commands)
    }

    fn run(&mut self, commands: impl IntoIterator<Item = (u32, Command)>) -> (Outcomes, Vec<u32>) {
        let (now, mut queue) = (self.now, VecDeque::new());
        let (mut replies, mut leaving, mut delegated) = (Vec::new(), Vec::new(), Vec::new());
        let mut take = |number: u32, out: Outbox, queue: &mut VecDeque<_>| {
            replies.extend(outcomes(&out).into_iter().map(|outcome| (number, outcome)));
            let restarts = out
                .effects()
                .iter()
                .any(|effect| matches!(effect, Effect::Restart));
            assert_eq!(restarts, out.leaves());
            leaving.extend(restarts.then_some(number));
            let delegates = out
                .effects()
                .iter()
                .any(|effect| matches!(effect, Effect::RestartByAgent));
            delegated.extend(delegates.then_some(number));
            queue.extend(
                out.messages()
                    .into_iter()
                    .map(|message| (number, message.head)),
            );
        };
        for (from, command) in commands {
            let mut out = Outbox::default();
            start(self.member(from), now, command, &mut out);
            take(from, out, &mut queue);
        }
        while let Some((from, message)) = queue.pop_front() {
            for number in 1..=3 {
                let mut out = Outbox::default();
                let index = number as usize - 1;
                let fits = self.others[index].deliver(
                    &mut self.members[index],
                    now,
                    from,
                    &message,
                    &mut out,
                );
                assert!(fits);
                take(number, out, &mut queue);
            }
        }
        self.delegated.append(&mut delegated);
        (replies, leaving)
    }

    /// A ring of these members is synchronised; `restarted` has a new incarnation.
    fn form(&mut self, nodes: &[u32], restarted: Option<u32>) {
        let mut ring = completion(nodes);
        for member in ring
            .members
            .iter_mut()
            .filter(|member| Some(member.node.get()) == restarted)
        {
            member.boot.0 += 1_000;
        }
        self.members
            .iter_mut()
            .for_each(|admin| activate(admin, &ring));
    }
}

#[test]
fn of_two_that_are_requested_at_once_only_the_first_restarts() {
    let mut ring = Ring::new();
    let (replies, leaving) = ring.restart(&[(1, 2), (3, 1)]);
    assert_eq!(
        (replies, leaving),
        (vec![(1, Ok(())), (3, Err(ErrorKind::InProgress))], vec![2])
    );
    // Node 2 is away.
    ring.form(&[1, 3], None);
    assert_eq!(
        ring.restart(&[(1, 3)]),
        (vec![(1, Err(ErrorKind::InProgress))], vec![])
    );
    assert_eq!(
        ring.restart(&[(1, 2)]),
        (vec![(1, Err(ErrorKind::Refused))], vec![])
    );
    ring.form(&[1, 2, 3], Some(2));
    assert_eq!(
        ring.restart(&[(1, 1)]),
        (vec![(1, Ok(()))], vec![1]),
        "it may be the program's own node"
    );
}

#[test]
fn a_member_that_never_comes_back_is_waited_for_one_minute() {
    let mut ring = Ring::new();
    assert_eq!(ring.restart(&[(1, 2)]).1, [2]);
    ring.form(&[1, 3], None);
    ring.now = at(61_000);
    assert_eq!(ring.restart(&[(1, 3)]).0, [(1, Err(ErrorKind::InProgress))]);
    ring.now = at(62_000);
    assert_eq!(ring.restart(&[(1, 3)]).1, [3]);
}

#[test]
fn a_member_that_must_not_stop_or_would_not_come_back_stays() {
    let mut ring = Ring::new();
    ring.member(2).restarts = Restarts::default();
    assert_eq!(
        ring.restart(&[(1, 2)]),
        (vec![(1, Err(ErrorKind::Refused))], vec![])
    );
    ring.others(3).dependents.trackers = 1;
    assert_eq!(
        ring.restart(&[(1, 3)]),
        (vec![(1, Err(ErrorKind::Refused))], vec![]),
        "pacemaker wants to be asked"
    );
    assert_eq!(
        ring.restart(&[(2, 1)]).1,
        [1],
        "a refusal keeps no other member from a restart"
    );
}

#[test]
fn a_member_with_an_agent_leaves_its_restart_to_it() {
    let mut ring = Ring::new();
    ring.member(2).set_supervisor(Supervisor::Agent);
    let dlm = DlmUse::of(2, [(b"dlm:controld\0".as_slice(), 2)]);
    for dependents in [
        Dependents {
            trackers: 2,
            ..Dependents::default()
        },
        Dependents {
            trackers: 1,
            application: Box::new(dlm),
        },
    ] {
        ring.others(2).dependents = dependents;
        assert_eq!(
            ring.restart(&[(1, 2)]),
            (vec![(1, Err(ErrorKind::Refused))], vec![])
        );
    }
    ring.others(2).dependents = Dependents {
        trackers: 1,
        ..Dependents::default()
    };
    // The first attempt fails before the daemon stops.
    for _ in 0..2 {
        assert_eq!(ring.restart(&[(1, 2)]), (vec![(1, Ok(()))], vec![]));
        assert_eq!(ring.restart(&[(1, 3)]).0, [(1, Err(ErrorKind::InProgress))]);
        ring.run([(2, Command::CancelRestart)]);
    }
    assert_eq!(ring.delegated, [2, 2]);
    ring.others(2).dependents = Dependents::default();
    assert_eq!(ring.restart(&[(1, 2)]), (vec![(1, Ok(()))], vec![]));
    assert_eq!(ring.delegated, [2, 2, 2], "also without pacemaker");
}

#[test]
fn a_restart_that_its_member_cancels_blocks_no_other() {
    let mut ring = Ring::new();
    ring.member(2).set_supervisor(Supervisor::Agent);
    assert_eq!(ring.restart(&[(1, 2)]).0, [(1, Ok(()))]);
    ring.run([(1, Command::CancelRestart)]);
    for node in [2, 3] {
        assert_eq!(
            ring.restart(&[(1, node)]).0,
            [(1, Err(ErrorKind::InProgress))]
        );
    }
    ring.run([(2, Command::CancelRestart)]);
    assert_eq!(ring.restart(&[(1, 3)]).1, [3]);
}

#[test]
fn a_member_with_dlm_controld_stays() {
    let mut ring = Ring::new();
    ring.others(2).dependents.application =
        Box::new(DlmUse::of(2, [(b"dlm:controld\0".as_slice(), 2)]));
    assert_eq!(
        ring.restart(&[(1, 2)]),
        (vec![(1, Err(ErrorKind::Refused))], vec![])
    );
    ring.others(2).dependents = Dependents::default();
    assert_eq!(ring.restart(&[(1, 2)]).1, [2]);
}

#[test]
fn a_member_that_the_others_need_for_quorum_stays() {
    let mut ring = Ring::new();
    ring.others(2).is_needed = true;
    assert_eq!(
        ring.restart(&[(1, 2)]),
        (vec![(1, Err(ErrorKind::NoQuorum))], vec![])
    );
    ring.others(2).is_needed = false;
    assert_eq!(ring.restart(&[(1, 2)]).1, [2]);
}

#[test]
fn a_client_is_answered_although_the_member_does_not_answer() {
    for leaves in [false, true] {
        let mut admin = service();
        activate(&mut admin, &completion(&[1, 2, 3]));
        let out = run(&mut admin, Command::Restart { node: 3 });
        assert_eq!(out.messages().len(), 1);
        let mut out = Outbox::default();
        if leaves {
            admin.activate(&completion(&[1, 2]), &mut out);
        } else {
            assert_eq!(admin.poll_timeout(), Some(at(12_000)));
            admin.handle_timeout(at(12_000), &mut out);
        }
        assert_eq!(
            outcomes(&out),
            [if leaves {
                Ok(())
            } else {
                Err(ErrorKind::Failed)
            }]
        );
        assert_eq!(admin.poll_timeout(), None);
    }
}
