//! Large clusters with quorum and two links, on machines that charge for each datagram.

mod plans;

use std::time::Duration;

use ipc::message::{Request, cfg};
use sim::{
    effort::is_deep,
    network::Quality,
    seed,
    world::{Timing, World},
};

use self::plans::{assert_view_lasts, cluster, sizes, step};

#[test]
fn slow_hosts_send_no_more_and_keep_their_ring() {
    sizes(seed!(), if is_deep() { &[32, 64, 128] } else { &[64] }).play(|case| {
        let all = case.names();
        let (quarter, rest) = all.split_at(case.nodes / 4);
        let mut world = cluster(case, 32);
        step(&mut world, &[], all, World::start_all);
        step(&mut world, rest, rest, |world| {
            world.cut(quarter.iter().copied(), rest.iter().copied());
        });
        step(&mut world, rest, all, World::heal);
        step(&mut world, rest, all, |world| {
            quarter.iter().for_each(|name| world.crash(name));
            quarter.iter().for_each(|name| world.restart(name));
        });
        world.check_invariants();
    });
}

#[test]
fn slow_hosts_that_start_together_form_one_ring() {
    plans::slow_hosts_start_together();
}

#[test]
fn a_large_ring_keeps_its_other_links_while_it_waits_for_a_dead_member() {
    plans::a_dead_member_ends_no_link_between_the_others();
}

#[test]
fn a_token_that_moves_too_slowly_for_its_timeout_ends_no_ring() {
    plans::a_rotation_outlasts_the_token_timeout();
}

#[test]
fn a_reload_on_slow_hosts_with_packet_loss_ends_no_ring() {
    sizes(seed!(), &[32]).play(|case| {
        let mut world = cluster(case, 32);
        step(&mut world, &[], case.names(), World::start_all);
        world.quality(Quality {
            loss: 20,
            ..Quality::default()
        });
        let refused = world.ask(case.names()[0], Request::Cfg(cfg::Request::ReloadConfig));
        assert!(refused.is_none(), "{refused:?}");
        assert_view_lasts(&mut world, Duration::from_secs(15));
        assert!(world.nodes().iter().all(|node| node.reloads == 1));
        world.check_invariants();
    });
}

#[test]
fn failover_does_not_grow_with_the_size() {
    let mut times = Vec::new();
    sizes(seed!(), if is_deep() { &[48, 128] } else { &[48] }).play(|case| {
        let (victim, rest) = case.names().split_last().expect("nodes");
        let mut world = cluster(case, 1);
        step(&mut world, &[], case.names(), World::start_all);
        times.push(step(&mut world, rest, rest, |world| world.crash(victim)));
        world.check_invariants();
    });
    let with_three = Timing::shipped(3).peer_timeout;
    assert!(
        times.iter().all(|time| *time <= 2 * with_three),
        "{times:?}"
    );
}
