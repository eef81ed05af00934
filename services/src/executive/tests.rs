//! One node without peers. Tests with several nodes are in the simulator:
//! `tests/sim/scenarios/clients/executive.rs`.

mod refusals;
mod rights;

use ipc::message::{Service, cfg, cpg};
use protocol::{BootId, RingSeq};

use super::{
    fixtures::{join, replies, settings, voting},
    *,
};

/// A node alone, whose writes complete at once.
struct Single {
    executive: Executive,
    now: Instant,
    /// All effects except transmissions, writes and events, in order.
    effects: Vec<Effect>,
}

impl Single {
    fn new(settings: ExecutiveSettings) -> Self {
        let (boot, now) = (
            Boot {
                id: BootId(1 << 32),
                seed: 1,
                entropy: Default::default,
                ring_seq: RingSeq(0),
            },
            Instant::ZERO,
        );
        let mut single = Self {
            executive: Executive::new(settings, boot, now),
            now,
            effects: Vec::new(),
        };
        single.with(|_, _| {});
        single
    }

    fn with(&mut self, act: impl FnOnce(&mut Executive, Instant)) {
        act(&mut self.executive, self.now);
        while let Some(effect) = self.executive.poll_effect() {
            match effect {
                Effect::StoreRingSeq(seq) => self
                    .executive
                    .handle(self.now, NodeInput::Done(Done::RingSeqStored(seq))),
                Effect::StoreVotes { record, .. } => {
                    self.executive
                        .handle(self.now, NodeInput::Done(Done::VotesStored(record)));
                }
                Effect::Transmit | Effect::Event(..) | Effect::Probe(_) => {}
                other => self.effects.push(other),
            }
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some((at, _)) = self.executive.poll_timeout().filter(|(at, _)| *at <= end) {
            self.now = self.now.max(at);
            self.with(|node, now| node.handle(now, NodeInput::Timeout));
        }
        self.now = end;
    }

    fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }
}
