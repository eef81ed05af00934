//! Announced pauses. A member that is cut off stands for one that does not run: nothing comes from
//! it.

use super::*;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// All members wait for this one from now on, for so long at most.
fn announce(net: &mut Net, node: u32, lasts: Duration) {
    let member = net.member(node);
    for id in net.running() {
        let installed = net.installed(id);
        net.with(id, |ring, now| {
            ring.expect_pause(now, installed, member, lasts);
        });
    }
}

/// A ring of three. The others wait for this member, and it is cut off.
fn paused(node: u32, lasts: Duration) -> Net {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    announce(&mut net, node, lasts);
    net.run_for(ms(300));
    net.cut(move |a, b| a == node || b == node);
    net
}

fn rings(net: &Net, node: u32) -> usize {
    net.seen(node)
        .iter()
        .filter(|seen| matches!(seen, Seen::Regular(_)))
        .count()
}

/// When `node` last knew that `other` was in the ring, and when `other` last vouched for it.
fn presence(net: &Net, node: u32, other: u32) -> Visits {
    let visits = |node| net.ring(node).visits().expect("a ring of three");
    let answer = net
        .ring(node)
        .answers()
        .find(|(peer, _)| peer.get() == other)
        .map(|(_, promise)| promise.since);
    let promise = net
        .ring(other)
        .promised()
        .get(&net.member(node).node)
        .copied();
    let later = |visit: Instant, call: Option<Instant>| call.map_or(visit, |call| call.max(visit));
    Visits {
        previous: later(visits(node).previous, answer),
        last: later(visits(other).last, promise),
    }
}

#[test]
fn a_ring_waits_for_a_member_whose_pause_was_announced() {
    for (node, lose) in [(1, None), (2, None), (3, None), (1, Some(7)), (3, Some(7))] {
        let mut net = paused(node, secs(30));
        net.lose(lose);
        let others: Vec<u32> = (1..=3).filter(|other| *other != node).collect();
        net.say(others[0], "meanwhile");
        for _ in 0..250 {
            net.run_for(ms(100));
            let [one, other] = [
                presence(&net, others[0], others[1]),
                presence(&net, others[1], others[0]),
            ];
            // The quorum lease counts from the first time, and the wait for it from the second one
            // at another member.
            assert!(
                one.previous <= one.last && other.previous <= other.last,
                "{one:?} {other:?}"
            );
            if lose.is_none() {
                assert!(
                    net.now().since(one.previous.min(other.previous)) < ms(300),
                    "the lease is renewed"
                );
            }
        }
        net.cut(|_, _| false);
        net.run_for(secs(2));
        for id in 1..=3 {
            assert_eq!(rings(&net, id), 1, "node {id}, without {node}, {lose:?}");
            assert_eq!(
                net.messages(id).len(),
                1,
                "node {id}, without {node}, {lose:?}"
            );
            assert_eq!(
                net.ring(id).awaited(),
                None,
                "node {id}, without {node}, {lose:?}"
            );
        }
    }
}

#[test]
fn members_seldom_request_the_token_while_it_cannot_come() {
    let mut net = paused(3, secs(30));
    net.run_for(secs(2));
    net.say(1, "meanwhile");
    net.run_for(secs(2));
    let sent = |net: &Net| net.ring(1).stats().sent.hold_cancels;
    let before = sent(&net);
    net.run_for(secs(1));
    let requests = sent(&net) - before;
    assert!((1..=8).contains(&requests), "{requests} in a second");
}

#[test]
fn a_member_that_is_lost_meanwhile_ends_the_wait() {
    let mut net = paused(3, secs(60));
    net.run_for(secs(5));
    let gone = net.crash(2);
    net.run_for(secs(4));
    assert_eq!(
        net.members(1),
        [1],
        "nobody waits for node 3 without node 2"
    );
    net.cut(|_, _| false);
    net.down(gone);
    net.run_for(secs(2));
    assert_eq!((net.members(1), net.members(3)), (vec![1, 3], vec![1, 3]));
}

#[test]
fn a_wait_ends_with_the_announced_time_or_when_it_is_revoked() {
    for is_revoked in [false, true] {
        let mut net = paused(3, secs(10));
        net.run_for(secs(5));
        if is_revoked {
            announce(&mut net, 3, Duration::ZERO);
        } else {
            net.run_for(ms(4_600));
            assert_eq!(net.members(1), [1, 2, 3]);
        }
        net.run_for(secs(4));
        assert_eq!((net.members(1), net.members(2)), (vec![1, 2], vec![1, 2]));
    }
}

#[test]
fn an_announcement_for_another_ring_or_incarnation_has_no_effect() {
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let (member, installed) = (net.member(3), net.installed(3));
    net.with(1, |ring, now| {
        let other = RingId {
            nonce: installed.nonce ^ 1,
            ..installed
        };
        ring.expect_pause(now, other, member, secs(30));
        assert_eq!(ring.awaited(), None);
        ring.expect_pause(
            now,
            installed,
            Member {
                boot: BootId(99),
                ..member
            },
            secs(30),
        );
        assert_eq!(ring.awaited(), None);
    });
}

#[test]
fn the_awaited_member_believes_only_those_that_have_waited_for_it() {
    // Node 2 delivers the announcement a little later than the others.
    let mut net = Net::new(3);
    net.run_for(secs(1));
    let (member, installed) = (net.member(3), net.installed(3));
    let expect = |ring: &mut Ring, now| {
        ring.expect_pause(now, installed, member, secs(30));
    };
    net.with(1, expect);
    net.with(3, expect);
    net.run_for(ms(400));
    assert!(net.ring(3).awaited().is_some());
    net.with(2, expect);
    net.run_for(ms(400));
    net.with(2, |ring, now| {
        ring.expect_pause(now, installed, member, Duration::ZERO);
    });
    net.run_for(ms(400));
    assert_eq!(net.ring(3).awaited(), None);
}
