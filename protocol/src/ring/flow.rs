//! Flow control: how much a node sends in one visit of the token, in which form, and how long it holds the token.

pub(super) mod acceleration;
pub(super) mod demand;
pub(super) mod frame_size;
pub(super) mod hold;
pub(super) mod recent_frames;
pub(super) mod relaying;
pub(super) mod window;
