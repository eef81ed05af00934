//! Real daemons in network namespaces, with Debian's programs and libraries.
//!
//! ```text
//! cargo test --workspace --test lab [-- NAME ...]
//! ```

use std::process::ExitCode;

use lab::sandbox;

mod interop;
mod system;

fn main() -> ExitCode {
    sandbox::run_tests([system::tests(), interop::tests()].concat())
}
