//! Packing: many small messages share one frame, and one large message is split over many.

mod assembler;
mod packer;

pub use assembler::{Assembled, Assembler};
pub use packer::{Class, Packed, Packer, QueueFull};
