//! Order, recovery and flow control of messages.

mod barrier;
mod calm;
mod control;
mod obligations;
mod ordering;
mod pace;
mod progress;
mod recovery;
mod rings;
