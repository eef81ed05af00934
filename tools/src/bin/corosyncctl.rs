//! The multi-call binary: it runs the tool that it is invoked as.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::main()
}
