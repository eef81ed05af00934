//! Messages that are malformed or out of date.

use super::*;

#[test]
fn a_vote_report_that_makes_no_sense_counts_for_nothing() {
    let mut cluster = Cluster::apart(options(3));
    cluster.form(&[1, 2]);
    // The part of node 2 is malformed, so its votes are not known to any member.
    let part = cluster.host(2).sync.front_mut().expect("its part");
    part.body = Bytes::from_static(&[1, 2, 3]);
    cluster.settle();
    let reader = cluster.connect(1, Service::Votequorum);
    assert_eq!(cluster.info(reader, 0).map(|info| info.total_votes), Ok(1));
    assert!(!cluster.quorate(1) && !cluster.quorate(2));
}

#[test]
fn a_message_of_another_configuration_changes_nothing() {
    let mut cluster = Cluster::of(options(3));
    let ring = cluster.nodes[&1].ring.expect("it is in one");
    let stale = VoteMessage::Change(Change::Expected(5)).encode(&RingId { nonce: 8, ..ring });
    let now = cluster.now;
    let host = cluster.host(1);
    let sender = host.member.node;
    let delivery = |message| Delivery {
        sender,
        guarantee: Guarantee::Safe,
        message,
        rest: Vec::new(),
    };
    host.services
        .handle_delivery(now, delivery(stale), &mut host.out);
    host.services
        .handle_delivery(now, delivery(Bytes::from_static(&[3, 99])), &mut host.out);
    host.turn(now);
    let reader = cluster.connect(1, Service::Votequorum);
    assert_eq!(
        cluster.info(reader, 0).map(|info| info.highest_expected),
        Ok(3)
    );
}

#[test]
fn a_device_with_more_votes_than_can_be_counted_breaks_no_other_node() {
    let mut cluster = Cluster::of(options(3));
    let ring = cluster.nodes[&1].ring.expect("it is in one");
    let text = b"version=0.0 expected=3 device=4294967295 1:1 2:1 3:1";
    let desired = (0_u8, 1_u8, &text[..], false, None::<u32>);
    let message = crate::node::codec::encode(3, &(desired, ring));
    let (now, sender) = (cluster.now, cluster.nodes[&2].member.node);
    let host = cluster.host(1);
    let delivery = Delivery {
        sender,
        guarantee: Guarantee::Agreed,
        message,
        rest: Vec::new(),
    };
    host.services.handle_delivery(now, delivery, &mut host.out);
    host.turn(now);
    let stake = host.services.votes().unwrap().stake();
    assert!(stake.needed > stake.votes, "{stake:?}");
}
