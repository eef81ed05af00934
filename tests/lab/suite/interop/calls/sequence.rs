//! Draws sequences of calls. `c/client_calls.c` has the meaning of their arguments.

use std::fmt;

use lab::NodeNumber;
use proptest::{
    bool::weighted,
    collection::vec,
    prelude::{Strategy, any},
};

/// What one process does with one of its handles.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) process: usize,
    pub(super) slot: usize,
    /// Calls that are joined by "; " follow each other without a wait.
    pub(super) text: String,
}

/// Sequences of 30 calls, which shrink by leaving calls out.
pub(super) fn strategy() -> impl Strategy<Value = Vec<Call>> {
    let steps = vec((weighted(1.0), any::<u64>().no_shrink()), 30);
    ((0..LIBRARIES.len()).no_shrink(), steps).prop_map(|(focus, steps)| {
        let kept = steps.into_iter().filter(|(is_kept, _)| *is_kept);
        kept.map(|(_, seed)| Call::draw(seed, focus)).collect()
    })
}

impl Call {
    /// Most calls go to one library and to one handle, or few would depend on an earlier one.
    fn draw(seed: u64, focus: usize) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let library = match rng.u8(..20) {
            0 => &[EXIT],
            1..4 => LIBRARIES[rng.usize(..LIBRARIES.len())],
            _ => LIBRARIES[focus],
        };
        let pattern = library[rng.usize(..library.len())];
        let choose = |word: &'static str| {
            let choices: Vec<&str> = word.split('|').collect();
            choices[rng.usize(..choices.len())]
        };
        let words: Vec<&str> = pattern.split(' ').map(choose).collect();
        let handle = if rng.bool() { 0 } else { rng.usize(..6) };
        Self {
            process: handle / 2,
            slot: handle % 2,
            text: words.join(" "),
        }
    }

    pub(super) fn function(&self) -> &str {
        self.text.split([' ', ';']).next().unwrap_or_default()
    }

    pub(super) fn uses_ring(&self) -> bool {
        let calls = [
            EXIT,
            "join",
            "cpg_leave",
            "cpg_initialize",
            "cpg_finalize",
            "qdevice",
        ];
        self.changes_votes() || calls.iter().any(|call| self.text.contains(call))
    }

    pub(super) fn changes_votes(&self) -> bool {
        let calls = ["votequorum_set", "_register", "cfg_reload"];
        calls.iter().any(|call| self.text.contains(call))
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "process {} handle {}: {}",
            self.process, self.slot, self.text
        )
    }
}

pub(super) const NODE_OF_PROCESS: [NodeNumber; 3] = [1, 1, 2];

/// The process is killed, and another one takes its place.
pub(super) const EXIT: &str = "exit";

/// If a sequence had such a call, these calls undo it on each node.
pub(super) const CLEANUP: [(&str, &str); 4] = [
    (
        "cmap_set",
        "cmap_initialize 0; cmap_delete t.a; cmap_delete t.b; cmap_delete t.a.x; \
         cmap_delete #255; cmap_delete totem.t",
    ),
    (
        "votequorum_qdevice_register",
        "votequorum_initialize; votequorum_qdevice_unregister d; \
         votequorum_qdevice_unregister e; votequorum_qdevice_unregister #254",
    ),
    (
        "votequorum_setvotes",
        "votequorum_initialize; votequorum_setvotes 1 1",
    ),
    (
        "votequorum_set",
        "votequorum_initialize; votequorum_setexpected 2",
    ),
];

/// One of the alternatives of each word is drawn.
const LIBRARIES: [&[&str]; 8] = [CPG, CPG, CMAP, CMAP, VOTEQUORUM, DEVICE, QUORUM, CFG];

const CPG: &[&str] = &[
    "cpg_initialize 0|1",
    "cpg_finalize|cpg_local_get|cpg_max_atomic_msgsize_get",
    "cpg_join a",
    "cpg_join a|b",
    "cpg_join a|b|ab|#128|#129",
    "cpg_join a; cpg_mcast_joined 2 10",
    "cpg_join a; cpg_leave",
    "cpg_leave",
    "cpg_mcast_joined 2 10; cpg_leave",
    "cpg_mcast_joined 0|1|2|3|9 0|1|2000|70000",
    "cpg_mcast_joined 2 1|10|100|1000|1400|1500|9000|1100000",
    "cpg_zcb_mcast_joined 0|100|70000",
    "cpg_membership_get a|a|b|-|#128|#129",
    "cpg_iteration_initialize 0|1|2|3|4",
    "cpg_iteration_initialize 1|2|2|2 a|b|-|#129",
    "cpg_iteration_initialize 1;|3; cpg_iteration_next",
    "cpg_iteration_next|cpg_iteration_next|cpg_iteration_finalize",
];

const CMAP: &[&str] = &[
    "cmap_initialize 0|0|0|0|1|2",
    "cmap_finalize|cmap_iter_finalize|cmap_track_delete|cmap_track_delete",
    "cmap_set t.a|t.b|t.a.x 1|2 1 0|127|128|255",
    "cmap_set t.a|t.b|t.a.x 5|6|9|11|12 4 0|65|255",
    "cmap_set t.a|t.b 0|3|4|7|8|10|11|12|13 0|1|2|8|16383|16384|16385 0|65",
    "cmap_set -|t.|t.!|#255|#256|totem.t|totem.cluster_name|runtime.config.t 2 1 1",
    "cmap_get t.a|t.b|t.a.x|-|t.!|#255|#256|totem.cluster_name|runtime.config.totem.token",
    "cmap_get t.a|t.b|nodelist.node.1.nodeid|totem.cluster_name 0|1|4|8|20000",
    "cmap_delete t.a|t.a|t.b|-|t.!|#255|#256|totem.cluster_name|runtime.config.t",
    "cmap_inc|cmap_dec t.a|t.a|t.b|t.b|-|t.!|#256|runtime.config.totem.token",
    "cmap_iter_init t.|t.a|t.c|t.!|nodelist.node.1|#256",
    "cmap_iter_init t.;|t.a; cmap_iter_next; cmap_iter_next",
    "cmap_iter_next",
    "cmap_track_add t.|t.a 7|15",
    "cmap_track_add t.|t.a|t.b|t.!|#256 0|1|2|4|8|9|10|12|16",
];

const QUORUM: &[&str] = &[
    "quorum_initialize 0|1|2",
    "quorum_finalize|quorum_getquorate|quorum_getquorate",
    "quorum_trackstart 0|1|2|3|4|5|8",
    "quorum_trackstart 2|4",
    "quorum_trackstop",
];

const VOTEQUORUM: &[&str] = &[
    "votequorum_initialize|votequorum_initialize|votequorum_finalize",
    "votequorum_getinfo 0|1|2|9",
    "votequorum_trackstart 7|8 0|1|2|3|4|5|8",
    "votequorum_trackstop",
    "votequorum_setexpected 0|1|2|3|100",
    "votequorum_setvotes 1|1|9 0|1|2",
];

const DEVICE: &[&str] = &[
    "votequorum_getinfo 0|1|2",
    "votequorum_trackstart 7 2",
    "votequorum_qdevice_register d",
    "votequorum_qdevice_register|votequorum_qdevice_unregister d|d|e|-|#254|#255",
    "votequorum_qdevice_update d|e d|e|-",
    "votequorum_qdevice_master_wins d|d|e 0|1|2",
    "votequorum_qdevice_poll d|d|e 0|1|2 0|0|1",
];

const CFG: &[&str] = &[
    "cfg_initialize|cfg_initialize|cfg_finalize",
    "cfg_local_get|cfg_ring_status_get|cfg_reopen_log_files|cfg_reload_config",
    "cfg_get_node_addrs 0|1|2|9",
    "cfg_node_status_get 0|1|2|9 0|1|1|2",
    "cfg_trackstart 0|1|2",
    "cfg_trackstop",
    "cfg_replyto_shutdown 0|1|2",
    "cfg_kill_node 0|9 -|why|#255|#256",
];
