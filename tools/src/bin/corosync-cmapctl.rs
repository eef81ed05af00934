//! `corosync-cmapctl` as a program of its own.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::compat::cmapctl::main()
}
