//! A node whose disk hangs installs a ring of its own in the turn in which it gives up the last one.
//! The invariant *one quorate side* is checked after every turn.

use std::time::Duration;

use sim::{
    arbitration::{cluster, fail_over, options},
    seed,
    world::{Options, Timing},
};

#[test]
fn a_node_with_a_hung_disk_loses_quorum_before_the_other_half_goes_on() {
    let clusters: [(&[&str], &[&str]); 2] = [(&["a"], &["b"]), (&["a", "b", "c"], &["d"])];
    for (others, hung) in clusters {
        let all = [others, hung].concat();
        for timing in [
            Timing::fast(all.len()),
            Timing::compatible(Duration::from_secs(3)),
        ] {
            let mut options = Options {
                timing,
                ..options(all.len(), &[0])
            };
            // With these votes of the arbiter, the verdict on any single node waits for it.
            let quorum = options.quorum.as_mut().expect("votequorum");
            quorum.device.as_mut().expect("a device").votes = u32::try_from(others.len()).ok();
            let mut world = cluster(seed!(), all.len(), options);

            // Only after a write has timed out does the node stop waiting for its disk.
            world.hang_disk(hung[0]);
            world.crash("a");
            world.run_for(Duration::from_secs(1));
            world.restart("a");
            world.run_until_quorate(&all, Duration::from_secs(60));
            world.run_for(Duration::from_secs(6));
            assert!(world.nodes()[world.index(hung[0])].disk.pending() > 0);

            world.cut(others.iter().copied(), hung.iter().copied());
            fail_over(&mut world, others);
            assert!(!world.is_quorate(hung[0]));
            world.check_invariants();
        }
    }
}
