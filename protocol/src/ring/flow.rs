//! Flow control: how much a node sends in one visit of the token, in which form, and how long it
//! holds the token.

pub(super) mod congestion;
pub(super) mod drain;
pub(super) mod frame_size;
pub(super) mod pacing;
pub(super) mod progress;
pub(super) mod relaying;
pub(super) mod window;
