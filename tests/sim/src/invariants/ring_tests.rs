//! Violates each property of the rings once, by hand, and expects that it is detected.

use protocol::{
    BootId, Member, NodeId, RingId, RingSeq,
    ring::{Configuration, Guarantee, TraceEvent},
    wire::Seq,
};

use super::{
    ring_agreement, ring_atomicity, ring_causality, ring_configurations, ring_origin, ring_safety,
    ring_self,
};
use crate::history::{End, History, NodeHistory};

/// A fixed ring history. Nodes 0, 1 and 2 have the node ids 1, 2 and 3.
struct Rings(History);

impl Rings {
    /// All three nodes are in ring 4.
    fn new() -> Self {
        let mut history = History::default();
        for node in 0..3 {
            let nodeid = id(node).get();
            history.nodes.push(NodeHistory {
                name: nodeid.to_string(),
                nodeid,
                lives: Vec::new(),
            });
            history.node_started(node, BootId(u64::from(nodeid)), RingSeq(0));
        }
        let mut rings = Self(history);
        (0..3).for_each(|node| rings.regular(node, 4, &[0, 1, 2]));
        rings
    }

    fn note(&mut self, node: usize, record: TraceEvent) {
        let now = protocol::Instant::from_nanos(self.0.step());
        self.0.begin_step(now);
        self.0.ring_noted(node, record);
    }

    fn regular(&mut self, node: usize, seq: u64, members: &[usize]) {
        let members = members.iter().map(|node| member(*node)).collect();
        self.note(
            node,
            TraceEvent::Configured(Configuration::Regular {
                ring: ring(seq),
                members,
            }),
        );
    }

    /// The node leaves ring 4 for the ring with sequence `seq`, together with these survivors.
    fn transitional(&mut self, node: usize, seq: u64, survivors: &[usize]) {
        let members = survivors.iter().map(|node| member(*node)).collect();
        let (old, new) = (ring(4), ring(seq));
        self.note(
            node,
            TraceEvent::Configured(Configuration::Transitional { old, new, members }),
        );
    }

    fn numbers(&mut self, node: usize, seq: u64, guarantee: Guarantee) {
        self.note(
            node,
            TraceEvent::Sequenced {
                ring: ring(4),
                seq: Seq(seq),
                guarantee,
            },
        );
    }

    fn holds(&mut self, nodes: &[usize], seq: u64) {
        nodes.iter().for_each(|node| {
            self.note(
                *node,
                TraceEvent::Held {
                    ring: ring(4),
                    seq: Seq(seq),
                },
            );
        });
    }

    fn delivers(&mut self, nodes: &[usize], seq: u64, sender: usize, guarantee: Guarantee) {
        for node in nodes {
            let (ring, seq, sender) = (ring(4), Seq(seq), id(sender));
            self.note(
                *node,
                TraceEvent::Delivered {
                    ring,
                    seq,
                    sender,
                    guarantee,
                },
            );
        }
    }

    fn visits(&mut self, node: usize, [seq, aru, own_aru, stable]: [u64; 4]) {
        let ring = ring(4);
        let [seq, aru, own_aru, stable] = [seq, aru, own_aru, stable].map(Seq);
        self.note(
            node,
            TraceEvent::TokenVisited {
                ring,
                seq,
                aru,
                own_aru,
                stable,
            },
        );
    }

    fn broken(&self) -> Vec<&str> {
        self.0
            .rings
            .broken
            .iter()
            .map(|(property, _)| *property)
            .collect()
    }
}

fn id(node: usize) -> NodeId {
    NodeId::new(u32::try_from(node).expect("few nodes") + 1).expect("above zero")
}

fn member(node: usize) -> Member {
    Member {
        node: id(node),
        boot: BootId(u64::from(id(node).get())),
    }
}

fn ring(seq: u64) -> RingId {
    RingId {
        seq: RingSeq(seq),
        rep: id(0),
        nonce: 7,
    }
}

fn noticed(check: fn(&History) -> Result<(), String>, rings: &Rings, words: &str) {
    let story = check(&rings.0).expect_err("this is wrong");
    assert!(story.contains(words), "{story}");
}

use Guarantee::{Agreed, Safe};

#[test]
fn a_change_with_everything_in_its_place_satisfies_all() {
    let mut rings = Rings::new();
    rings.numbers(0, 1, Safe);
    rings.holds(&[1, 2], 1);
    rings.numbers(1, 2, Agreed);
    rings.delivers(&[0, 1, 2], 1, 0, Safe);
    rings.holds(&[0], 2);
    for node in 0..2 {
        rings.delivers(&[node], 2, 1, Agreed);
        rings.transitional(node, 8, &[0, 1]);
        rings.regular(node, 8, &[0, 1]);
    }
    assert_eq!(super::check(&rings.0), []);
}

#[test]
fn origin_is_checked() {
    let mut rings = Rings::new();
    rings.delivers(&[0], 1, 1, Agreed);
    noticed(ring_origin::check, &rings, "never sequenced");
    let mut rings = Rings::new();
    rings.numbers(0, 1, Agreed);
    rings.delivers(&[1], 1, 2, Agreed);
    noticed(ring_origin::check, &rings, "of node 1 there");
    let mut rings = Rings::new();
    rings.numbers(0, 1, Agreed);
    rings.delivers(&[1, 1], 1, 0, Agreed);
    noticed(ring_origin::check, &rings, "comes after");
    let mut rings = Rings::new();
    rings.numbers(0, 1, Agreed);
    rings.numbers(1, 1, Agreed);
    assert_eq!(rings.broken(), ["B3 one number, one message"]);
}

#[test]
fn configurations_are_checked() {
    let mut rings = Rings::new();
    rings.regular(0, 8, &[0]);
    noticed(ring_configurations::check, &rings, "without a transitional");
    let mut rings = Rings::new();
    rings.transitional(0, 8, &[0]);
    rings.regular(0, 12, &[0]);
    noticed(ring_configurations::check, &rings, "another ring");
    let mut rings = Rings::new();
    for node in 0..2 {
        rings.transitional(node, 8, &[node]);
        rings.regular(node, 8, &[0, 1]);
    }
    noticed(ring_configurations::check, &rings, "survivors are");
    let mut rings = Rings::new();
    rings.transitional(0, 8, &[0]);
    rings.regular(0, 8, &[0, 1]);
    rings.transitional(1, 8, &[1]);
    rings.regular(1, 8, &[1]);
    noticed(ring_configurations::check, &rings, "has");
    let mut rings = Rings::new();
    rings.transitional(0, 8, &[0]);
    rings.regular(0, 8, &[0]);
    rings.0.settled = true;
    noticed(ring_configurations::check, &rings, "at rest");
}

#[test]
fn agreement_is_checked() {
    let mut rings = Rings::new();
    (1..4).for_each(|seq| rings.numbers(0, seq, Agreed));
    rings.delivers(&[1], 1, 0, Agreed);
    rings.delivers(&[1], 3, 0, Agreed);
    noticed(ring_agreement::check, &rings, "instead of 2");
    let mut rings = Rings::new();
    (1..3).for_each(|seq| rings.numbers(0, seq, Agreed));
    rings.transitional(1, 8, &[0, 1]);
    rings.delivers(&[1], 2, 0, Agreed);
    noticed(ring_agreement::check, &rings, "survivor 1 is missing");
}

#[test]
fn atomicity_is_checked() {
    let mut rings = Rings::new();
    rings.numbers(2, 1, Agreed);
    rings.delivers(&[1], 1, 2, Agreed);
    for node in 0..2 {
        rings.transitional(node, 8, &[0, 1]);
        rings.regular(node, 8, &[0, 1]);
    }
    noticed(ring_atomicity::check, &rings, "differ in the regular");
}

#[test]
fn safety_is_checked_also_for_nodes_that_part() {
    let mut rings = Rings::new();
    rings.numbers(2, 1, Safe);
    rings.transitional(0, 8, &[0, 1]);
    rings.delivers(&[0], 1, 2, Safe);
    rings.regular(0, 8, &[0, 1]);
    assert_eq!(rings.broken(), ["SF1-online stability"]);
    // The other node is separated and does not deliver the frame.
    rings.transitional(1, 12, &[1]);
    rings.regular(1, 12, &[1]);
    noticed(ring_safety::check, &rings, "does not");
    // This is allowed if the other node fails during the change.
    let mut rings = Rings::new();
    rings.numbers(2, 1, Safe);
    rings.holds(&[0, 1], 1);
    rings.transitional(0, 8, &[0, 1]);
    rings.delivers(&[0], 1, 2, Safe);
    rings.regular(0, 8, &[0, 1]);
    rings.0.node_ended(1, End::Crashed);
    assert_eq!(
        (ring_safety::check(&rings.0), rings.broken()),
        (Ok(()), vec![])
    );
}

#[test]
fn self_delivery_is_checked() {
    let mut rings = Rings::new();
    rings.numbers(0, 1, Agreed);
    rings.transitional(0, 8, &[0]);
    rings.regular(0, 8, &[0]);
    noticed(ring_self::check, &rings, "its own frame 1");
}

#[test]
fn causality_is_checked() {
    let mut rings = Rings::new();
    rings.numbers(2, 1, Agreed);
    rings.holds(&[1], 1);
    rings.delivers(&[1], 1, 2, Agreed);
    rings.numbers(1, 2, Agreed);
    rings.transitional(0, 8, &[0, 1]);
    rings.delivers(&[0], 2, 1, Agreed);
    noticed(ring_causality::check, &rings, "1 before it did not");
}

#[test]
fn tokens_are_checked_while_they_go_round() {
    let mut rings = Rings::new();
    rings.note(
        0,
        TraceEvent::TokenTaken {
            ring: ring(4),
            hop: 9,
        },
    );
    rings.note(
        1,
        TraceEvent::TokenTaken {
            ring: ring(4),
            hop: 9,
        },
    );
    rings.numbers(0, 1, Agreed);
    rings.visits(0, [1, 1, 1, 0]);
    rings.visits(1, [0, 0, 0, 0]);
    rings.visits(1, [1, 1, 0, 0]);
    rings.holds(&[2], 1);
    rings.visits(2, [1, 0, 1, 1]);
    let expected = [
        "U1 one token",
        "U2 seq never falls",
        "U3 aru is not above any member's",
        "U4 stable is everywhere",
    ];
    assert_eq!(rings.broken(), expected);
}
