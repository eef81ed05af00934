//! While the ring waits for a queue, the silence of a member ends no session.

use super::*;

#[test]
fn the_silence_of_an_awaited_member_ends_no_session() {
    let mut world = World::together(3);
    world.run(ms(5_000));
    world.visit(true);
    world.host(3).mute = true;
    world.run(ms(25_000));
    world.host(3).mute = false;
    world.run(ms(1_000));
    world.visit(false);
    world.run(ms(5_000));
    for host in &mut world.hosts {
        assert_eq!(host.take_events(), [], "node {}", host.member.node);
    }
}

#[test]
fn a_silent_member_is_missed_at_once_when_the_ring_ends() {
    let mut world = World::together(3);
    world.run(ms(5_000));
    world.visit(true);
    world.host(3).mute = true;
    world.run(ms(10_000));
    // The ring ends.
    let now = world.now;
    world.host(1).links.handle_rotation(now, None);
    world.run(ms(1));
    assert_eq!(
        world.host(1).take_events(),
        [down(member(3, 3), DownCause::Silent)]
    );
}
