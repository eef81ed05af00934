//! Failures while a ring is being formed.

use sim::effort::sample;

use super::*;

#[test]
fn a_member_lost_at_any_moment_of_forming_a_ring_is_left_out_at_once() {
    // All nodes know that node 3 is down. So no node waits for the consensus timeout, and no other
    // node is left out.
    for step in 0..20 {
        let mut net = Net::new(3);
        net.run_for(HOP / 2 * step);
        let gone = net.crash(3);
        net.down(gone);
        let (start, limit) = (net.now(), Duration::from_millis(1100));
        while net.now().since(start) < limit
            && (net.members(1), net.members(2)) != (vec![1, 2], vec![1, 2])
        {
            net.run_for(Duration::from_millis(10));
        }
        for node in 1..=2 {
            assert_eq!(
                net.members(node),
                [1, 2],
                "node 3 lost after {step} half hops"
            );
            assert!(
                !net.seen(node).contains(&Seen::Regular(vec![node])),
                "after {step} half hops"
            );
        }
    }
}

#[test]
fn a_member_that_gives_up_a_ring_at_any_moment_stays_with_the_others() {
    for (node, steps) in (1..=3).flat_map(|node| (0..40).map(move |steps| (node, steps))) {
        let mut net = Net::new(3);
        net.run_for(Duration::from_millis(100));
        net.say(1, "before");
        net.with(1, Ring::gather);
        net.run_for(HOP / 2 * steps);
        net.with(node, Ring::gather);
        net.run_for(secs(1));
        for other in [2, 3] {
            assert_eq!(
                net.seen(1),
                net.seen(other),
                "node {node}, {steps} half hops"
            );
        }
    }
}

/// Partitions four nodes `steps` half hops after a membership change has begun, while messages of
/// both guarantees are on their way. Then the partition heals.
fn fall_apart(steps: u32, disorder: bool, lose: Option<u64>, side: fn(u32) -> u32) {
    let mut net = Net::new(4);
    net.run_for(Duration::from_millis(100));
    net.disorder(disorder);
    net.lose(lose);
    let mut said = 0;
    let mut say = |net: &mut Net| {
        for node in net.running() {
            said += 1;
            let guarantee = if said % 2 == 0 {
                Guarantee::Safe
            } else {
                Guarantee::Agreed
            };
            net.send(node, guarantee, format!("{node}:{said}").into());
        }
    };
    say(&mut net);
    net.run_for(HOP * 3);
    say(&mut net);
    // The change: node 4 announces its leave, and starts again as a new incarnation.
    net.with(4, Ring::leave);
    net.crash(4);
    net.start_with(4, RingSeq(8));
    net.run_for(HOP / 2 * steps);
    net.cut(move |a, b| side(a) != side(b));
    net.run_for(secs(6));
    say(&mut net);
    net.run_for(secs(1));
    net.cut(|_, _| false);
    net.run_for(secs(6));
    net.disorder(false);
    net.lose(None);
    net.run_for(secs(3));
    for node in 1..=4 {
        assert_eq!(
            net.members(node),
            [1, 2, 3, 4],
            "node {node}, {steps} half hops"
        );
        let own = net
            .messages(node)
            .into_iter()
            .filter(|(sender, _)| *sender == node);
        let own: Vec<_> = own.map(|(_, body)| body).collect();
        assert!(
            own.len() >= if node == 4 { 1 } else { 3 },
            "node {node}, {steps} half hops: {own:?}"
        );
    }
    // No message comes twice, and the messages that two nodes have in common are in the same order.
    for a in 1..=4 {
        let ours = net.messages(a);
        for b in 1..=4 {
            let theirs = net.messages(b);
            let both: Vec<_> = ours.iter().filter(|m| theirs.contains(m)).collect();
            assert!(
                theirs.iter().filter(|m| ours.contains(m)).eq(both),
                "{a}, {b}, {steps} half hops"
            );
        }
    }
}

#[test]
fn a_partition_at_any_moment_of_a_change_heals() {
    for steps in sample(0..60) {
        fall_apart(steps, false, None, |node| u32::from(node <= 2));
        fall_apart(steps, false, None, |node| u32::from(node == 1));
        fall_apart(steps, false, None, |node| node);
    }
}

#[test]
fn a_partition_heals_although_frames_are_lost_come_twice_and_overtake_each_other() {
    for steps in sample(0..60) {
        fall_apart(steps * 7, true, None, |node| u32::from(node <= 2));
        fall_apart(steps * 7, true, Some(u64::from(5 + steps % 7)), |node| {
            u32::from(node == 1)
        });
    }
}

#[test]
fn a_representative_that_dies_unnoticed_at_any_moment_is_left_out() {
    for steps in sample(0..60) {
        let mut net = Net::new(4);
        net.run_for(Duration::from_millis(100));
        net.with(4, Ring::leave);
        net.crash(4);
        net.run_for(HOP / 2 * steps);
        net.crash(1);
        net.run_for(secs(6));
        assert_eq!(
            (net.members(2), net.members(3)),
            (vec![2, 3], vec![2, 3]),
            "{steps} half hops"
        );
    }
}

#[test]
fn a_node_with_a_smaller_netmtu_brings_the_others_a_larger_frame() {
    // Node 1 sends a large frame and crashes. Only node 2, which sends smaller frames, has received
    // it.
    let mut net = Net::new(3);
    fixtures::settings_mut(net.ring_mut(2)).frame_bytes_max = 600;
    net.run_for(Duration::from_millis(100));
    net.cut(|a, b| a == 1 && b == 3);
    net.send(1, Guarantee::Agreed, vec![1; 1300].into());
    net.run_for(Duration::from_millis(1));
    net.crash(1);
    net.cut(|_, _| false);
    net.run_for(secs(6));
    assert_eq!(net.messages(3), [(1, vec![1; 1300].into())]);
    assert_eq!(net.seen(2), net.seen(3));
}
