//! One ring, driven by hand. Tests with several rings are in the simulator:
//! `tests/sim/scenarios/delivery/rings`.

use super::{
    fixtures::{join, settings},
    retransmit::token_retransmitter::TokenRetransmitter,
    *,
};
use crate::{
    RingId,
    identity::BootId,
    wire::{CommitEntry, CommitReport, CommitToken, Held, Seq},
};

#[test]
fn a_node_forms_no_ring_before_it_is_started_and_none_with_a_stored_sequence() {
    let boot = Boot {
        id: BootId(1),
        seed: 7,
        entropy: Default::default,
        ring_seq: RingSeq(0),
    };
    let mut ring = Ring::outside(settings(1, 0), boot, Instant::ZERO);
    let now = Instant::ZERO + Duration::from_secs(60);
    ring.handle_timeout(now);
    assert!(ring.poll_output().is_none() && ring.poll_timeout().is_none());

    ring.start(now, RingSeq(40));
    let mut formed = Vec::new();
    while let Some(output) = ring.poll_output() {
        match output {
            Output::StoreRingSeq(seq) => ring.handle_stored(now, seq),
            Output::Configure(Configuration::Regular { ring, .. }) => formed.push(ring.seq),
            _ => {}
        }
    }
    assert!(matches!(formed[..], [RingSeq(41..)]), "{formed:?}");
}

#[test]
fn a_join_that_teaches_nothing_is_not_answered() {
    // Two rings detect each other just after each has lost a member. If every join were answered at
    // once, the answers would go on as fast as the network carries them. Found by the simulator,
    // random seed 24.
    let member = |node| Member {
        node: NodeId::new(node).unwrap(),
        boot: BootId(node.into()),
    };
    let boot = Boot {
        id: BootId(1),
        seed: 7,
        entropy: Default::default,
        ring_seq: RingSeq(0),
    };
    let mut ring = Ring::new(settings(1, 3), boot, Instant::ZERO);
    for node in 2..=3 {
        ring.handle_peer(Instant::ZERO, member(node), PeerChange::Up);
    }
    ring.handle_timeout(Instant::ZERO + Duration::from_millis(300));
    ring.handle_peer(
        Instant::ZERO + Duration::from_millis(300),
        member(2),
        PeerChange::Down,
    );
    let answers: Vec<usize> = (1..=3)
        .map(|serial| {
            let join = join(RingSeq(0), serial, &[member(3), member(4)], &[member(4)]);
            while ring.poll_output().is_some() {}
            let now = Instant::ZERO + Duration::from_millis(300 + 7 * u64::from(serial));
            ring.handle_frame(now, member(3), &join).unwrap();
            std::iter::from_fn(|| ring.poll_output()).count()
        })
        .collect();
    assert_eq!(answers, [1, 0, 0], "node 4 is news once");
}

#[test]
fn a_node_that_completes_a_recovery_takes_over_the_obligations_of_the_others() {
    // Node 1 recovers with node 2, which had completed an earlier attempt with node 3. If node 2
    // installs the ring now, it may deliver a message of node 3 beyond a hole. So node 1 has to
    // deliver it, too, even if this attempt fails for node 1.
    let boot = Boot {
        id: BootId(1),
        seed: 7,
        entropy: Default::default,
        ring_seq: RingSeq(0),
    };
    let mut common = Common::new(settings(1, 3), boot, Instant::ZERO);
    let member = |node: u32| Member {
        node: NodeId::new(node).unwrap(),
        boot: BootId(node.into()),
    };
    common.installed.members = (1..=4).map(member).collect();
    let old_ring = common.installed.ring;
    let terms = common.settings.terms();
    let report = |obligations: &[u32]| CommitReport {
        terms,
        old_ring,
        aru: Seq(0),
        delivered: Seq(0),
        stable: Seq(0),
        high_seen: Seq(0),
        obligations: obligations
            .iter()
            .map(|&node| NodeId::new(node).unwrap())
            .collect(),
        held: Held::default(),
        more: Vec::new(),
    };
    let entry = |node, obligations| CommitEntry {
        member: member(node),
        report: Some(report(obligations)),
    };
    let ring = RingId {
        seq: RingSeq(8),
        rep: member(1).node,
        nonce: 0,
    };
    let entries = vec![entry(1, &[]), entry(2, &[2, 3])];
    let retransmitter = TokenRetransmitter::new(ring, &[member(1), member(2)], member(1));
    let token = CommitToken {
        ring,
        hop: 3,
        entries,
        flaps: crate::wire::FlapTable::default(),
    };
    let mut recovery = Recovery::new(&mut common, retransmitter, token);
    let _ = recovery.visit(
        &mut common,
        Token {
            token_seq: 5,
            ..Token::first(ring)
        },
    );
    let obligations = common.installed.report(terms).obligations;
    assert_eq!(
        obligations
            .iter()
            .map(|node| node.get())
            .collect::<Vec<_>>(),
        [1, 2, 3]
    );
}
