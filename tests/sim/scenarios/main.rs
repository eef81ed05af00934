//! Whole clusters in the simulator, in virtual time. All tests are in one target, because each
//! target would compile the simulator again.

mod clients;
mod delivery;
mod meta;
mod network;
mod operations;
mod views;
mod voting;
