//! Runs the command line tools as separate processes.

mod cfgtool;
mod cmapctl;
mod corosyncctl;
mod cpgtool;
mod daemon;
mod init;
mod keygen;
mod programs;
mod quorumtool;
mod running;
mod samples;
