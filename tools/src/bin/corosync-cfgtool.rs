//! `corosync-cfgtool` as a separate binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::compat::cfgtool::main()
}
