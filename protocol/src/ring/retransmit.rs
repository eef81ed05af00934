//! Retransmission of lost tokens and of requested frames.

pub(super) mod nack;
pub(super) mod request_list;
pub(super) mod token_retransmitter;
