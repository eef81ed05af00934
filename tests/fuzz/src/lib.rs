//! Fuzz targets. Each module is one target: `run` takes the fuzzer's bytes and panics if a check
//! fails.
//!
//! | target | what it tests |
//! |---|---|
//! | [`wire`] | `protocol::wire::Frame`, all kinds |
//! | [`datagram`] | header, link frame, decryption with valid and invalid tags, replay window |
//! | [`handshake`] | sessions and Noise handshakes of the links, rewritten by a holder of the cluster key |
//! | [`assembly`] | packing into frames, entries, reassembly, frames in parts |
//! | [`config_text`] | `corosync.toml` |
//! | [`conf_text`] | `corosync.conf` in corosync's own syntax, and its conversion |
//! | [`keyfile`] | the cluster's key |
//! | [`join`] | the messages of `corosync join`, both sides |
//! | [`arbiter`](mod@arbiter) | the port of an arbiter with two clusters, and its invitations |
//! | [`ipc_setup`] | the set-up of a client's connection, both sides |
//! | [`ipc_message`] | requests, replies and events of all services |
//! | [`state_record`] | the file with the ring sequence |
//! | [`shm_ring`] | a ring in shared memory that the peer modifies between two steps |
//! | [`ordered`] | the messages between the services of different nodes |
//! | [`session`] | clients' requests to a whole node, in sequence |
//! | [`hostile_member`] | a whole node with hostile members that hold the cluster key |
//!
//! The last two targets also check the use of memory, see [`memory`]. The two targets for text also
//! check the time, see [`text`].

pub mod arbiter;
pub mod assembly;
pub mod conf_text;
pub mod config_host;
pub mod config_text;
pub mod datagram;
#[path = "../../../daemon/src/executive_settings.rs"]
mod executive_settings;
pub mod handshake;
pub mod hostile_member;
pub mod input;
pub mod ipc_message;
pub mod ipc_setup;
pub mod join;
pub mod keyfile;
pub mod memory;
pub mod mutation;
pub mod ordered;
pub mod session;
pub mod shm_ring;
pub mod state_record;
pub mod text;
pub mod wire;

/// A target: a function that panics if a check fails.
pub type Target = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Target); 16] = [
    ("arbiter", arbiter::run),
    ("assembly", assembly::run),
    ("conf_text", conf_text::run),
    ("config_text", config_text::run),
    ("datagram", datagram::run),
    ("handshake", handshake::run),
    ("hostile_member", hostile_member::run),
    ("ipc_message", ipc_message::run),
    ("ipc_setup", ipc_setup::run),
    ("join", join::run),
    ("keyfile", keyfile::run),
    ("ordered", ordered::run),
    ("session", session::run),
    ("shm_ring", shm_ring::run),
    ("state_record", state_record::run),
    ("wire", wire::run),
];

/// Counts all allocated bytes, so that a target can limit them.
#[global_allocator]
static MEMORY: memory::Counting = memory::Counting;
