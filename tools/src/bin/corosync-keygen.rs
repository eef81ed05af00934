//! `corosync-keygen` as a program of its own.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::compat::keygen::main()
}
