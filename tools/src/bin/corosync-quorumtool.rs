//! `corosync-quorumtool` as a program of its own.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::compat::quorumtool::main()
}
