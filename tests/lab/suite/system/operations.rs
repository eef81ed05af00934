//! An administrator changes a running cluster.

use lab::sandbox::Test;

mod addresses;
mod cfg;
pub(crate) mod changes;
mod interrupted;
pub(crate) mod nodes;
mod releases;
mod reload;
pub(crate) mod upgrade;

pub(crate) fn tests() -> Vec<Test> {
    [
        addresses::tests(),
        cfg::tests(),
        changes::tests(),
        interrupted::tests(),
        nodes::tests(),
        releases::tests(),
        reload::tests(),
        upgrade::tests(),
    ]
    .concat()
}
