//! Outcomes of commands, and messages between nodes.

use bytes::Bytes;
use protocol::{BootId, RingId, RingSeq};

use super::*;
use crate::cfg::tests::{CLIENT, at, errors, links, node};

mod restart;

pub(crate) const COMMAND: CommandId = CommandId(7);

/// The service of node 2, in a cluster of nodes 1, 2, 3 and 10.
fn service() -> Admin {
    let peers = [(3, "10.0.0.3"), (10, "10.0.0.10"), (1, "10.0.0.1")];
    Admin::new(&links(2, &peers))
}

/// Starts a command as the executive does.
fn start(admin: &mut Admin, now: Instant, command: Command, out: &mut Outbox) {
    if let Err(error) = admin.handle_command(now, COMMAND, command, out) {
        out.conclude(COMMAND, Err(error));
    }
}

/// The same, and returns what the service has put out.
fn run(admin: &mut Admin, command: Command) -> Outbox {
    let mut out = Outbox::default();
    start(admin, Instant::ZERO, command, &mut out);
    out
}

/// The outcomes of commands.
pub(crate) fn outcomes(out: &Outbox) -> Vec<Result<(), ErrorKind>> {
    let outcome = |effect: &Effect| match effect {
        Effect::Outcome(COMMAND, outcome) => Some(outcome.clone().map_err(|error| error.kind)),
        _ => None,
    };
    out.effects().iter().filter_map(outcome).collect()
}

fn kill(admin: &Admin, nodeid: u32) -> Outbox {
    let mut out = Outbox::default();
    admin.kill(CLIENT, nodeid, "why".into(), &mut out);
    out
}

pub(crate) fn completion(nodes: &[u32]) -> Completion {
    let member = |&number: &u32| Member {
        node: node(number),
        boot: BootId(u64::from(number) + 100),
    };
    let members: Vec<Member> = nodes.iter().map(member).collect();
    let ring = RingId {
        seq: RingSeq(4),
        rep: members[0].node,
        nonce: 1,
    };
    Completion {
        ring,
        survivors: members.clone(),
        void: Vec::new(),
        members,
    }
}

/// Completes the sync of a ring.
fn activate(admin: &mut Admin, completion: &Completion) {
    admin.activate(completion, &mut Outbox::default());
}

/// What the other services of a node know.
#[derive(Default)]
struct Others {
    dependents: Dependents,
    /// The members need the target of a command for quorum.
    is_needed: bool,
}

impl Others {
    fn deliver(
        &self,
        admin: &mut Admin,
        now: Instant,
        sender: u32,
        message: &Bytes,
        out: &mut Outbox,
    ) -> bool {
        let facts = CommandFacts {
            effectiveness: Effectiveness::Certain,
            dependents: &self.dependents,
            keeps_quorum_without: &|_| !self.is_needed,
        };
        admin.handle_message(now, node(sender), message, &facts, out)
    }
}

#[test]
fn a_node_that_is_no_member_cannot_be_killed() {
    let mut admin = service();
    assert_eq!(
        errors(&kill(&admin, 1)),
        [(7, CsError::NotExist)],
        "there is no ring yet"
    );
    activate(&mut admin, &completion(&[1, 2]));
    for nodeid in [0, 3, 99] {
        let out = kill(&admin, nodeid);
        assert_eq!(errors(&out), [(7, CsError::NotExist)]);
        assert!(out.messages().is_empty());
    }
    assert_eq!(errors(&kill(&admin, 1)), [(7, CsError::Ok)]);
}

#[test]
fn only_the_life_that_was_meant_is_killed() {
    let mut admin = service();
    activate(&mut admin, &completion(&[1, 2]));
    let kill = kill(&admin, 2);
    let message = kill.messages().pop_front().expect("it is ordered").head;

    let mut out = Outbox::default();
    assert!(Others::default().deliver(&mut admin, at(0), 1, &message, &mut out));
    let [Effect::Killed { by, reason }] = &Vec::from(out.effects())[..] else {
        panic!("{:?}", out.effects())
    };
    assert_eq!((by.get(), reason.as_str()), (1, "why"));

    // The node has restarted since the message was sent.
    let mut later = completion(&[1, 2]);
    later.members[1].boot = BootId(999);
    activate(&mut admin, &later);
    let mut out = Outbox::default();
    assert!(!Others::default().deliver(&mut admin, at(0), 1, &message, &mut out));
    assert!(out.effects().is_empty());
}

#[test]
fn another_nodes_end_is_none_of_this_ones() {
    let mut admin = service();
    activate(&mut admin, &completion(&[1, 2]));
    let kill = kill(&admin, 1);
    let message = kill.messages().pop_front().expect("it is ordered").head;
    let mut out = Outbox::default();
    assert!(Others::default().deliver(&mut admin, at(0), 2, &message, &mut out));
    assert!(out.effects().is_empty());
}
