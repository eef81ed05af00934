//! Control messages during a flood. All clients send as fast as back-pressure permits. Changes of
//! votes, polls of a quorum device, joins and leaves of groups, and reloads must still be accepted,
//! and must reach all nodes within a few rotations.

use std::time::Duration;

use ipc::message::{
    CsError, Reply, Request, RingId, cfg,
    votequorum::{self, DeviceName, InfoFlags},
};
use protocol::ring::Guarantee;
use sim::{
    client::{Client, State},
    history::{Content, What},
    seed,
    world::{Options, Seed, World},
};

/// Rotations until an agreed message is delivered: it waits for the token, and then for the token's
/// way to all nodes. All of them send, so it also waits behind their own frames, until two more
/// visits prove that all nodes hold those. Frames that follow the token need a third.
const AGREED: u64 = 5;
/// Rotations until a safe message is delivered. While one waits, no frames follow the token.
const SAFE: u64 = 4;

/// A cluster whose clients have much more to send than the ring carries. All queues are full, and
/// back-pressure holds the clients.
fn flooded(seed: Seed, nodes: usize, len: usize) -> World {
    let names: Vec<String> = (1..=nodes).map(|number| format!("n{number}")).collect();
    let device = votes::DeviceOptions {
        votes: Some(1),
        ..votes::DeviceOptions::default()
    };
    let quorum = votes::Options {
        device: Some(device),
        ..votes::Options::default()
    };
    let options = Options {
        quorum: Some(quorum),
        ..Options::narrow()
    };
    let mut world = World::started(seed, names.iter().map(String::as_str), options);
    world.run_until_operational();
    let name = DeviceName::new(b"device");
    world.ask(
        "n1",
        Request::Votequorum(votequorum::Request::QdeviceRegister { name }),
    );
    world.run_for(Duration::from_millis(100));
    flood(&mut world, len);
    world
}

/// Queues 9 MiB of messages on each node, which is more than its send queue holds.
fn flood(world: &mut World, len: usize) {
    for name in names(world) {
        world.sends(&name, (9 << 20) / len, len, Guarantee::Agreed);
    }
    world.run_for(Duration::from_millis(100));
}

/// The names of the running nodes.
fn names(world: &World) -> Vec<String> {
    world
        .nodes()
        .iter()
        .filter(|node| node.is_up())
        .map(|node| node.identity.name.clone())
        .collect()
}

/// Runs until the condition holds on every node. Returns the rotations of the token since `start`.
fn rotations_until(
    world: &mut World,
    start: u64,
    what: &str,
    so: impl Fn(&mut World, &str) -> bool,
) -> u64 {
    for name in names(world) {
        while !so(world, &name) {
            let rotations = visits(world) - start;
            assert!(
                rotations < 100,
                "after {rotations} rotations, {name} has not received {what}"
            );
            world.run_for(Duration::from_micros(50));
        }
    }
    visits(world) - start
}

fn visits(world: &World) -> u64 {
    world.nodes()[0].visits
}

fn status(reply: Option<Reply>) -> CsError {
    match reply {
        Some(Reply::Votequorum(votequorum::Reply::Status(error)) | Reply::Refused(error)) => error,
        other => panic!("{other:?}"),
    }
}

/// Changes the votes of a node from another node.
fn votes_change(world: &mut World, votes: u32) {
    let start = visits(world);
    let change = votequorum::Request::SetVotes { nodeid: 1, votes };
    assert_eq!(
        status(world.ask("n2", Request::Votequorum(change))),
        CsError::Ok
    );
    let took = rotations_until(world, start, "the votes", |world, name| {
        world.info(name, 1).is_some_and(|info| info.votes == votes)
    });
    // The change takes effect after all nodes have reported that they have stored it.
    let disk = 2;
    assert!(took <= SAFE + disk + AGREED, "votes: {took} rotations");
}

/// A quorum device votes yes and no alternately, and no in the end.
fn device_polls(world: &mut World) {
    let (ring, _) = world.rings()[&0].clone().expect("there is a ring");
    let ring = RingId {
        nodeid: ring.rep,
        seq: ring.seq,
    };
    for round in 0..30 {
        let name = DeviceName::new(b"device");
        let cast_vote = round % 2 == 0;
        let poll = votequorum::Request::QdevicePoll {
            name,
            cast_vote,
            ring,
        };
        let start = visits(world);
        assert_eq!(
            status(world.ask("n1", Request::Votequorum(poll))),
            CsError::Ok,
            "poll {round}"
        );
        if round % 10 < 8 {
            continue;
        }
        let took = rotations_until(world, start, "the device's vote", |world, name| {
            let flags = world
                .info(name, 1)
                .map(|info| info.flags)
                .unwrap_or_default();
            (flags.0 & InfoFlags::QDEVICE_CAST_VOTE.0 != 0) == cast_vote
        });
        // One announcement may be on its way already.
        assert!(took <= 2 * AGREED, "device: {took} rotations");
    }
}

/// A client on node 2 joins the group of all others, and then leaves it or ends.
fn a_program_comes_and_goes(world: &mut World, leaves: bool) {
    let before = world.clients().count();
    world.connect(1, "alpha");
    while world.clients().count() == before {
        world.run_for(Duration::from_micros(50));
    }
    let start = visits(world);
    let newcomer = |client: &Client| (client.id, client.pid);
    let (id, pid) = world
        .clients()
        .last()
        .map(newcomer)
        .expect("it has connected");
    let took = rotations_until(world, start, "a join", |world, name| {
        listed(world, name, pid)
    });
    assert!(took <= AGREED, "join: {took} rotations");

    let start = visits(world);
    if leaves {
        world.depart(id);
    } else {
        world.kill_client(id);
    }
    let took = rotations_until(world, start, "a leave", |world, name| {
        !listed(world, name, pid)
    });
    assert!(took <= AGREED, "leave: {took} rotations");
}

/// Whether the other clients on a node have this process in their group.
fn listed(world: &World, name: &str, pid: u32) -> bool {
    let index = world.index(name);
    let here =
        |client: &&Client| client.node == index && client.state == State::Joined && !client.watcher;
    let mut here = world
        .clients()
        .filter(here)
        .filter(|client| client.pid != pid);
    here.any(|client| client.view.iter().any(|process| process.pid == pid))
}

fn reload(world: &mut World) {
    let reloads = |world: &World, name: &str| world.nodes()[world.index(name)].reloads;
    let before = reloads(world, "n1");
    let start = visits(world);
    // The reply comes after all nodes have applied the reload. The operator's client does not wait
    // for it.
    world.ask("n2", Request::Cfg(cfg::Request::ReloadConfig));
    let took = rotations_until(world, start, "a reload", |world, name| {
        reloads(world, name) > before
    });
    assert!(took <= AGREED + SAFE, "reload: {took} rotations");
}

fn steers(seed: Seed, nodes: usize, len: usize) {
    let mut world = flooded(seed, nodes, len);
    votes_change(&mut world, 2);
    device_polls(&mut world);
    a_program_comes_and_goes(&mut world, true);
    a_program_comes_and_goes(&mut world, false);
    reload(&mut world);
    votes_change(&mut world, 1);
    assert!(
        world
            .clients()
            .filter(|client| !client.watcher)
            .any(|client| client.backlog() > 0),
        "a flood"
    );
    world.check_invariants();
}

#[test]
fn three_nodes_are_steered_through_a_flood_of_short_messages() {
    steers(seed!(), 3, 400);
}

#[test]
fn three_nodes_are_steered_through_a_flood_of_the_largest_messages() {
    // Each message is on its way for many rotations.
    steers(seed!(), 3, 1_000_000);
}

#[test]
fn eight_nodes_are_steered_through_a_flood() {
    steers(seed!(), 8, 1_300);
}

#[test]
fn sixteen_nodes_are_steered_through_a_flood() {
    steers(seed!(), 16, 1_300);
}

#[test]
fn what_programs_sent_before_they_leave_or_end_is_delivered_before_that() {
    // A client's leave waits for its own messages, but not for those of other clients.
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    for name in ["a", "b", "c"] {
        world.sends(name, 2_000, 1_300, Guarantee::Agreed);
    }
    let all: Vec<_> = world
        .clients()
        .filter(|client| !client.watcher)
        .map(|client| client.id)
        .collect();
    let [one, other, stays] = all[..] else {
        panic!("a program on each node: {all:?}")
    };
    world.depart(one);
    while world
        .clients()
        .any(|client| client.id == other && client.backlog() > 0)
    {
        world.run_for(Duration::from_millis(10));
    }
    world.kill_client(other);
    world.finish();
    let heard = |from| {
        let seen = world.history.clients[&stays].seen.iter();
        let from = |what: &What| matches!(what, What::Delivered { content: Content::Sent(message), .. } if message.client == from);
        seen.filter(|seen| from(&seen.what)).count()
    };
    // The node may not have read all requests of the client that was killed.
    let accepted = |from| {
        world.history.clients[&from]
            .sent
            .iter()
            .filter(|sent| sent.accepted)
            .count()
    };
    assert_eq!([one, other].map(heard), [one, other].map(accepted));
    assert!(accepted(one) == 2_000 && accepted(other) > 1_000);
}

#[test]
fn a_ring_that_forms_during_a_flood_is_steered_at_once() {
    // The messages that waited in the old ring are still queued. Control messages are sequenced
    // before them.
    let mut world = flooded(seed!(), 4, 1_300);
    world.crash("n4");
    let three = [1, 2, 3];
    world.run_until_that("a ring of three", Duration::from_secs(5), |world| {
        world
            .rings()
            .values()
            .flatten()
            .all(|(_, members)| *members == three)
    });
    votes_change(&mut world, 3);
    device_polls(&mut world);
    a_program_comes_and_goes(&mut world, true);
    world.check_invariants();
}
