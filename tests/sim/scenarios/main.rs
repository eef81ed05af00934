//! Whole clusters in the simulator, in virtual time. All tests are in one target, because each target would compile the
//! simulator again.

mod administration;
mod asymmetry;
mod availability;
mod barrier;
mod calm;
mod control;
mod crash;
mod determinism;
mod disk;
mod executive;
mod expected_pause;
mod flapping;
mod hostile;
mod keys;
mod large;
mod leave;
mod links;
mod membership;
mod merge;
mod mtu;
mod obligations;
mod ordering;
mod pace;
mod partition;
mod pause;
mod quorum;
mod recovery;
mod restart;
mod rings;
mod rule_book;
mod scale;
mod scenarios;
mod start;
mod trains;
mod upgrade;
