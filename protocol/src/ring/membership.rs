//! The inputs of membership decisions: which nodes reach each other, the best ring among them, flap
//! damping, and the stored ring sequence number. The states that act on them are in `state`.

pub(super) mod clique;
pub(super) mod damping;
mod peer_state;
pub(super) mod reach;
pub(super) mod ring_seq_storage;
mod rows;
mod selection;
