//! Frames that travel in several datagrams: a good network gets them, and a bad one does not pay for them.

use std::time::Duration;

use protocol::{
    NodeId,
    crypto::{ClusterKey, Protection},
    ring::{Guarantee, RingSettings},
};
use sim::{
    network::Quality,
    seed,
    world::{Options, Release, Seed, World},
};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The datagrams of [`stream`], to one node.
const DATAGRAMS: u64 = 6_000;

/// A ring with the daemon's default window, whose paths are found.
fn ring(seed: Seed, nodes: usize, options: Options) -> World {
    // Without a seal, a damaged datagram would be delivered.
    let protection = Protection::Aes256Gcm(ClusterKey(vec![7; 32].into()));
    let options = Options { protection, netmtu: 1500, window_size: 512, max_messages: 256, ..options };
    let mut world = World::started(seed, NAMES[..nodes].iter().copied(), options);
    world.run_until_operational();
    world.run_for(Duration::from_secs(1));
    world
}

/// Frames that node A has sequenced so far.
fn frames(world: &World) -> u64 {
    world.nodes()[0].executive.as_ref().expect("it runs").ring().stats().sent.regulars
}

/// What it took to deliver a stream.
#[derive(Debug)]
struct Cost {
    frames: u64,
    /// Of all nodes.
    datagrams: u64,
    time: Duration,
}

/// Node A sends messages of this size until they fill about [`DATAGRAMS`].
fn stream(world: &mut World, bytes: usize) -> Cost {
    let (start, frames_before, sent) = (world.now(), frames(world), world.network_counts().sent);
    world.sends("a", DATAGRAMS as usize * 1_400 / bytes, bytes, Guarantee::Agreed);
    world.run_until_delivered();
    let (frames, datagrams) = (frames(world) - frames_before, world.network_counts().sent - sent);
    Cost { frames, datagrams, time: world.now().since(start) }
}

#[test]
fn a_stream_on_a_good_network_needs_few_frames_and_no_more_datagrams() {
    for (nodes, bytes) in [(3, 1_000), (3, 8_192), (3, 1_000_000), (4, 100_000)] {
        let [single, trains] = [u32::MAX, RingSettings::SEGMENTATION_AFTER].map(|segmentation_after| {
            let mut world = ring(seed!(), nodes, Options { segmentation_after, ..Options::default() });
            let cost = stream(&mut world, bytes);
            world.finish();
            cost
        });
        println!("{nodes} nodes, {bytes} bytes: {trains:?} instead of {single:?}");
        assert!(trains.frames * 5 < single.frames && trains.datagrams <= single.datagrams);
    }
}

#[test]
fn where_the_wire_is_the_limit_trains_are_no_slower() {
    // Five members relay their frames, and trains would make that an eighth slower.
    for nodes in [2, 4, 5] {
        let [single, trains] = [u32::MAX, RingSettings::SEGMENTATION_AFTER].map(|segmentation_after| {
            let (delay, jitter) = (Duration::from_micros(50), Duration::from_micros(5));
            let quality = Quality { delay, jitter, ..Quality::default() };
            let mut world =
                ring(seed!(), nodes, Options { segmentation_after, quality, ..Options::default() });
            // 1 Gb/s
            world.network().set_byte_time(Duration::from_nanos(8));
            let time: Duration = (0..3).map(|_| stream(&mut world, 100_000).time).sum();
            world.finish();
            time
        });
        println!("{nodes} nodes: {trains:?} instead of {single:?}");
        assert!(trains * 100 <= single * 103, "{nodes} nodes");
    }
}

#[test]
fn a_network_that_loses_or_reorders_is_about_as_fast_as_without_trains() {
    let good = Quality::default();
    let bad = [
        Quality { loss: 1, ..good },
        Quality { loss: 10, ..good },
        Quality { loss: 100, ..good },
        Quality { reorder: 100, reorder_delay: Duration::from_micros(100), ..good },
        Quality { flip: 10, duplicate: 100, ..good },
    ];
    for quality in bad {
        let [single, trains] = [u32::MAX, RingSettings::SEGMENTATION_AFTER].map(|segmentation_after| {
            let mut world = ring(seed!(), 3, Options { segmentation_after, ..Options::default() });
            // The faults begin while trains are in use.
            stream(&mut world, 100_000);
            let told = world.rings_told();
            world.quality(quality);
            let costs = [(); 3].map(|()| stream(&mut world, 100_000));
            assert_eq!(world.most_rings_since(&told, NAMES[..3].iter().copied()), 0, "{quality:?}");
            world.finish();
            costs.iter().fold((0, Duration::ZERO), |sum, cost| (sum.0 + cost.datagrams, sum.1 + cost.time))
        });
        println!("{quality:?}: {trains:?} instead of {single:?}");
        assert!(trains.0 * 4 <= single.0 * 5 && trains.1 * 4 <= single.1 * 5);
    }
}

#[test]
fn trains_come_back_when_the_losses_have_ended() {
    let mut world = ring(seed!(), 3, Options::default());
    world.quality(Quality { loss: 50, ..Quality::default() });
    assert!(stream(&mut world, 100_000).frames > DATAGRAMS * 9 / 10);
    world.quality(Quality::default());
    assert!(stream(&mut world, 100_000).frames < DATAGRAMS / 3);
    world.finish();
}

#[test]
fn a_ring_with_a_member_of_an_older_release_has_no_trains() {
    let older = Release { accelerated: false, ..Release::default() };
    let releases = NodeId::new(3).into_iter().map(|node| (node, older)).collect();
    let mut world = ring(seed!(), 3, Options { releases, ..Options::default() });
    assert!(stream(&mut world, 100_000).frames > DATAGRAMS * 9 / 10);
    world.finish();
}

#[test]
fn trains_that_a_crashed_sender_has_left_with_one_member_are_recovered() {
    for (nodes, after_us) in [(3, 700), (3, 2_000), (4, 1_500), (4, 4_000)] {
        let mut world = ring(seed!(), nodes, Options { segmentation_after: 0, ..Options::default() });
        world.cut_one_way("a", "c");
        world.sends("a", 20, 100_000, Guarantee::Agreed);
        world.sends("b", 20, 30_000, Guarantee::Safe);
        world.run_for(Duration::from_micros(after_us));
        world.crash("a");
        world.run_until_rings(&[&NAMES[1..nodes]], Duration::from_secs(10));
        world.finish();
    }
}
