//! An administrator changes a running cluster.

use lab::sandbox::Test;

mod cfg;
mod changes;
mod interrupted;
pub(crate) mod nodes;
mod upgrade;

pub(crate) fn tests() -> Vec<Test> {
    [
        cfg::tests(),
        changes::tests(),
        interrupted::tests(),
        nodes::tests(),
        upgrade::tests(),
    ]
    .concat()
}
