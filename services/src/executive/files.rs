//! Configuration files on their way to nodes that have an older one: see [`config_sync`].

use bytes::Bytes;
use protocol::{
    Instant, NodeId,
    links::{Destination, Routing},
};
use tracing::debug;

use super::{Effect, Executive, config_sync};

impl Executive {
    /// This node uses a configuration file with this text. `version`: its `totem.config_version`, 0 without one. Call
    /// this when the node starts, and when a reload is applied. Nodes with an older file get this one.
    pub fn keep_file(&mut self, now: Instant, version: u64, text: Bytes) {
        self.config_sync.keep(now, version, text);
        self.settle(now);
    }

    pub(super) fn on_note(&mut self, now: Instant, from: NodeId, frame: &[u8]) {
        if let Err(error) = self.config_sync.handle_frame(now, from, frame) {
            debug!(node = %from, %error, "frame about configuration files dropped");
            self.stats.frames_malformed += 1;
        }
    }

    pub(super) fn on_config_sync(&mut self, now: Instant, output: config_sync::Output) {
        match output {
            config_sync::Output::Send(node, frame) => {
                self.links.send(now, Destination::Node(node), Routing::Usual, &frame);
                self.announce_transmits();
            }
            config_sync::Output::Take(text) => self.out.effects.push_back(Effect::TakeFile(text)),
        }
    }
}
