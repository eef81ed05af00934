//! A member that stays in the ring, but never sends what the sync waits for.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_member_that_sends_no_parts_holds_the_others_for_half_a_minute_and_then_stops() {
    let mut cluster = Cluster::of(options(3));
    cluster.host(3).is_stuck = true;
    cluster.form(&[1, 2, 3]);
    cluster.settle();
    cluster.pass(29 * SECOND);
    assert!(
        cluster
            .nodes
            .values()
            .all(|host| !host.services.barrier.is_complete() && !host.is_killed)
    );
    cluster.pass(2 * SECOND);
    for node in [1, 2] {
        assert!(
            cluster.nodes[&node].services.barrier.is_complete() && !cluster.nodes[&node].is_killed
        );
        assert!(cluster.quorate(node));
    }
    assert!(cluster.nodes[&3].is_killed && !cluster.nodes[&3].services.barrier.is_complete());
}

#[test]
fn a_member_that_is_only_late_stays() {
    let mut cluster = Cluster::of(options(3));
    for _ in 0..3 {
        cluster.host(3).is_stuck = true;
        cluster.form(&[1, 2, 3]);
        cluster.settle();
        cluster.pass(29 * SECOND);
        cluster.host(3).is_stuck = false;
        cluster.settle();
    }
    cluster.pass(100 * SECOND);
    assert!(
        cluster
            .nodes
            .values()
            .all(|host| host.services.barrier.is_complete() && !host.is_killed)
    );
}

#[test]
fn a_member_that_never_reports_its_device_is_given_up_half_a_minute_after_the_sync_timeout() {
    let mut cluster = Cluster::of(Options {
        device: Some(DeviceOptions::default()),
        ..options(4)
    });
    let (device, name) = (
        cluster.connect(2, Service::Votequorum),
        DeviceName::new(b"Q"),
    );
    assert_eq!(
        cluster.ask(device, Request::QdeviceRegister { name: name.clone() }),
        CsError::Ok
    );
    let ring = cluster.ring(1);
    assert_eq!(
        cluster.ask(
            device,
            Request::QdevicePoll {
                name,
                cast_vote: true,
                ring
            }
        ),
        CsError::Ok
    );
    cluster.form(&[1, 2]);
    cluster.settle();
    cluster.host(2).is_stuck = true;
    cluster.pass(DeviceSettings::SYNC_TIMEOUT + 29 * SECOND);
    assert!(!cluster.nodes[&1].services.barrier.is_complete());
    cluster.pass(2 * SECOND);
    assert!(cluster.nodes[&1].services.barrier.is_complete() && !cluster.quorate(1));
}
