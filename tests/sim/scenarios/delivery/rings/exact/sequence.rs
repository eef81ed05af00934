//! Very high sequence numbers: nothing special happens at 2^32 or 2^63.

use protocol::wire::Seq;

use super::*;

impl Net {
    fn set_idle_visits(&mut self, visits: u32) {
        for node in self.running() {
            fixtures::settings_mut(self.ring_mut(node)).seqno_unchanged_const = visits;
        }
    }
}

#[test]
fn places_pass_every_power_of_two_under_load_and_loss() {
    for (nodes, bits) in [(2, 16), (3, 32), (5, 32), (8, 63), (3, 63)] {
        let mut net = Net::new(nodes);
        // Until the sequence numbers are changed, the token must not be held.
        net.set_idle_visits(u32::MAX);
        net.run_for(Duration::from_millis(2));
        assert_eq!(net.members(1).len(), nodes as usize);
        net.skip_to(Seq((1 << bits) - 8));
        net.set_idle_visits(1);
        // Every tenth frame is lost.
        net.lose(Some(10));
        for round in 0..40_u8 {
            for node in 1..=nodes {
                let guarantee = if round % 3 == 0 {
                    Guarantee::Safe
                } else {
                    Guarantee::Agreed
                };
                net.send(node, guarantee, vec![round; 900].into());
            }
            net.run_for(Duration::from_millis(3));
        }
        net.run_for(secs(5));
        let first = net.messages(1);
        assert_eq!(first.len(), 40 * nodes as usize, "{nodes} nodes, 2^{bits}");
        for node in 1..=nodes {
            assert_eq!(net.messages(node), first);
            assert_eq!(
                net.seen(node)
                    .iter()
                    .filter(|s| matches!(s, Seen::Regular(_)))
                    .count(),
                1,
                "no change"
            );
            assert!(
                net.monitor.delivered_up_to(node) > Seq(1 << bits),
                "it was passed"
            );
        }
        // Such an old ring can also change its members.
        net.lose(None);
        net.crash(nodes);
        net.run_for(secs(4));
        net.say(1, "after");
        net.run_for(secs(1));
        assert!((1..nodes).all(|node| net.members(node).len() == nodes as usize - 1));
        assert!((1..nodes).all(|node| net.messages(node).len() == first.len() + 1));
    }
}

#[test]
fn a_node_that_could_send_nothing_in_its_visit_requests_the_token() {
    // Node 2 learns a rotation later than node 1 that ten thousand frames are stable. Until then it
    // may not send, and meanwhile the token comes to be held at node 1.
    let mut net = Net::new(2);
    net.set_idle_visits(u32::MAX);
    net.run_for(Duration::from_millis(10));
    while !net
        .in_flight()
        .any(|(_, to, frame)| to == 1 && frame[0] == 0)
    {
        net.run_for(HOP / 2);
    }
    net.skip_to(Seq(10_000));
    fixtures::forget_stable(net.ring_mut(2));
    net.set_idle_visits(1);
    net.say(1, "one");
    net.say(2, "two");
    net.run_for(Duration::from_millis(20));
    assert_eq!(net.messages(1).len(), 2);
}

#[test]
fn a_node_whose_record_went_back_gives_no_ring_a_number_that_it_hears_of() {
    // Found in a scenario with loss. Frames of the other nodes arrived here, but no frame of this
    // node arrived there. So its first ring had no other member, and had a ring id that the others
    // already knew.
    let mut net = Net::new(2);
    let second = net.member(2);
    net.boot(1, RingSeq(0));
    let ring = RingId {
        seq: RingSeq(400),
        rep: second.node,
        nonce: 3,
    };
    let reach = ReachTable {
        members: vec![second],
        rows: Vec::new(),
    };
    let mut frame = bytes::BytesMut::new();
    MergeDetect {
        ring,
        serial: 1,
        members: Marks(1),
        chosen: Marks(1),
        reach,
        waits: Vec::new(),
    }
    .encode(&mut frame);
    let now = net.now();
    net.with(1, |ring, _| ring.handle_frame(now, second, &frame).unwrap());
    net.cut(|_, _| true);
    net.run_for(secs(3));
    assert_eq!(net.members(1), [1]);
    assert!(net.installed(1).seq > RingSeq(400));
}
