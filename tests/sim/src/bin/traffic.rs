//! Fixed workloads for `tests/bench/instructions`, which counts the instructions that the nodes
//! execute in each.
//!
//! `traffic` lists their names, and `traffic NAME` runs one and prints its number of messages. The
//! counts of two revisions are compared by name, so a workload that changes needs a new name.

use std::{env, time::Duration};

use protocol::{
    crypto::{ClusterKey, Protection},
    ring::Guarantee,
};
use sim::{
    network::Quality,
    world::{Options, Seed, Timing, World},
};

struct Traffic {
    name: &'static str,
    nodes: usize,
    senders: usize,
    /// Lost datagrams, per 1,000.
    loss: u32,
    bytes: usize,
    /// Each sender sends `burst` messages in each of `steps` milliseconds.
    burst: usize,
    steps: usize,
}

fn main() {
    let Some(name) = env::args().nth(1) else {
        return ALL.iter().for_each(|traffic| println!("{}", traffic.name));
    };
    let traffic = ALL
        .iter()
        .find(|traffic| traffic.name == name)
        .expect("the name of a workload");
    traffic.run();
    println!("{}", traffic.senders * traffic.burst * traffic.steps);
}

impl Traffic {
    fn run(&self) {
        let options = Options {
            timing: Timing::shipped(self.nodes),
            protection: Protection::Aes256Gcm(ClusterKey(vec![42; 128].into())),
            quality: Quality {
                delay: Duration::from_micros(50),
                loss: self.loss,
                ..Quality::default()
            },
            ..Options::default()
        };
        let names = &["a", "b", "c", "d", "e", "f", "g", "h"][..self.nodes];
        let seed = Seed {
            value: 1,
            repeat: format!("traffic {}", self.name),
        };
        let mut world = World::started(seed, names.iter().copied(), options);
        // New links probe their paths for a while.
        world.run_for(Duration::from_secs(10));
        // Counting starts when this returns.
        world.run_until_operational();
        for _ in 0..self.steps {
            for name in &names[..self.senders] {
                world.sends(name, self.burst, self.bytes, Guarantee::Agreed);
            }
            world.run_for(Duration::from_millis(1));
        }
        world.run_until_delivered();
    }
}

/// The cost of a wake-up, of a message, of a byte, and of repairs in a larger ring.
const ALL: [Traffic; 4] = [
    Traffic {
        name: "one-paced",
        nodes: 3,
        senders: 1,
        loss: 0,
        bytes: 64,
        burst: 1,
        steps: 1000,
    },
    Traffic {
        name: "one-small",
        nodes: 3,
        senders: 1,
        loss: 0,
        bytes: 64,
        burst: 100,
        steps: 50,
    },
    Traffic {
        name: "one-large",
        nodes: 3,
        senders: 1,
        loss: 0,
        bytes: 65_536,
        burst: 2,
        steps: 40,
    },
    Traffic {
        name: "all-lossy",
        nodes: 8,
        senders: 8,
        loss: 10,
        bytes: 1024,
        burst: 2,
        steps: 60,
    },
];
