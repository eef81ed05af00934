//! `tests/lab/c/view_watch.c` beside a daemon. Polling with the tools would take more CPU time than
//! all else, and would miss what happens in between.

use std::{collections::BTreeSet, ops::Range, path::PathBuf, sync::OnceLock};

use rustix::process::Signal;
use serde::Deserialize;

use super::split::{ClientRecord, QuorumView};
use crate::{Cluster, HANG, NodeNumber, clients::dialogue::Dialogue, compile, now_ns};

pub(super) struct Watcher {
    dialogue: Dialogue<Callback>,
    host: NodeNumber,
    id: u32,
    /// The times before each pause.
    awake_ns: Vec<Range<u64>>,
    /// `None` during a pause.
    awake_since_ns: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Callback {
    #[serde(rename = "callback")]
    kind: String,
    pub(super) t_ns: u64,
    pub(super) ring: Option<(u32, u64)>,
    pub(super) quorate: Option<bool>,
    pub(super) members: BTreeSet<u32>,
}

impl Watcher {
    pub(super) fn start(cluster: &Cluster, host: NodeNumber, id: u32) -> Self {
        static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
        let program =
            PROGRAM.get_or_init(|| compile("view_watch", &["-lcpg", "-lquorum", "-lvotequorum"]));
        Self {
            awake_since_ns: Some(now_ns()),
            dialogue: Dialogue::start(&mut cluster.command(host, program)),
            host,
            id,
            awake_ns: Vec::new(),
        }
    }

    /// Takes in the callbacks that have arrived.
    pub(super) fn read(&mut self) {
        self.dialogue.mark();
    }

    /// The callbacks of libquorum that were read.
    pub(super) fn views(&self) -> impl DoubleEndedIterator<Item = &Callback> {
        self.dialogue
            .history()
            .iter()
            .filter(|it| it.kind == "quorum")
    }

    pub(super) fn note_pause(&mut self) {
        if let Some(since_ns) = self.awake_since_ns.take() {
            self.awake_ns.push(since_ns..now_ns());
        }
    }

    pub(super) fn note_resume(&mut self) {
        self.awake_since_ns.get_or_insert_with(now_ns);
    }

    /// The record up to now.
    pub(super) fn record(&mut self) -> ClientRecord {
        let mut awake_ns = self.awake_ns.clone();
        awake_ns.extend(self.awake_since_ns.map(|since_ns| since_ns..now_ns()));
        self.read();
        let views = self.views().map(|it| QuorumView {
            at_ns: it.t_ns,
            ring_seq: it.ring.expect("libquorum names the ring").1,
            members: it.members.clone(),
            is_quorate: it.quorate == Some(true),
        });
        ClientRecord {
            host: self.host,
            id: self.id,
            views: views.collect(),
            awake_ns,
        }
    }

    /// Ends the client, and reads its output to the end.
    pub(super) fn finish(mut self) -> ClientRecord {
        self.note_pause();
        self.dialogue.process().signal(Signal::KILL);
        self.dialogue.try_wait_after(0, HANG, |_| None::<()>);
        self.record()
    }
}
