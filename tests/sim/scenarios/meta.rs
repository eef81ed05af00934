//! Checks of the simulator itself, and of the documents that name its tests.

mod determinism;
mod rule_book;
mod scenarios;
