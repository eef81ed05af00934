//! `corosync-quorumtool` as a separate binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::compat::quorumtool::main()
}
