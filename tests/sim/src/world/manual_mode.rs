//! A simulation in which the test plays the daemon and the clients.

use std::time::Duration;

use protocol::{Instant, crypto::Salt};
use services::executive::{Effect, Executive, NodeInput};

use super::{Options, Seed, World};
use crate::{disk::Write, network::Quality, node::Clock, rings::HOP};

impl World {
    /// A cluster whose nodes are all off. Every datagram takes exactly [`HOP`], clocks are exact,
    /// and neither work nor writes take time. There are no clients: the test calls the nodes with
    /// [`with`](Self::with), and gets all effects except transmissions and writes from
    /// [`take_effects`](Self::take_effects).
    pub fn manual<'a>(seed: Seed, names: impl IntoIterator<Item = &'a str>) -> Self {
        let quality = Quality {
            delay: HOP,
            jitter: Duration::ZERO,
            ..Quality::default()
        };
        let mut world = Self::with_options(
            seed,
            names,
            Options {
                quality,
                closed_ports: false,
                ..Options::default()
            },
        );
        world.is_manual = true;
        world.network().set_byte_time(Duration::ZERO);
        for node in &mut world.nodes {
            node.clock = Clock {
                offset: Duration::ZERO,
                drift: 0,
            };
        }
        world
    }

    /// Calls a running node, and handles its effects.
    pub fn with(&mut self, index: usize, act: impl FnOnce(&mut Executive, Instant)) {
        assert!(self.is_manual, "the simulated daemon owns the node");
        let mut executive = self.nodes[index].executive.take().expect("the node runs");
        self.nodes[index].latest = self.now;
        act(&mut executive, self.now);
        self.keep_effects(index, &mut executive);
        let timeout = executive.poll_timeout();
        self.nodes[index].executive = Some(executive);
        if let Some((at, _)) = timeout {
            self.wake(index, at);
        }
    }

    /// The effects of a node since the last call, in order.
    pub fn take_effects(&mut self, index: usize) -> Vec<Effect> {
        std::mem::take(&mut self.nodes[index].effects)
    }

    /// Carries out transmissions and writes, and keeps all other effects for the test.
    pub(super) fn keep_effects(&mut self, index: usize, executive: &mut Executive) {
        while let Some(effect) = executive.poll_effect() {
            let node = &mut self.nodes[index];
            match effect {
                Effect::Transmit => {
                    assert!(
                        !executive.transmits(Salt::default()).is_empty(),
                        "an announced transmission is empty"
                    );
                    self.transmit(index, executive);
                }
                Effect::StoreRingSeq(seq) => node.disk.store(Write::RingSeq(seq)),
                Effect::StoreVotes { record, votes } => {
                    node.disk.store(Write::Votes(record, votes));
                }
                Effect::Probe(probe) => self.answer_probe(probe, executive, self.now),
                Effect::Hung(_) => {}
                other => node.effects.push(other),
            }
            if let Some(done) = self.nodes[index].disk.complete() {
                executive.handle(self.now, NodeInput::Done(done));
            }
        }
        assert!(
            executive.transmits(Salt::default()).is_empty(),
            "datagrams wait without an announcement"
        );
    }
}
