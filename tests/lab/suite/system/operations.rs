//! An administrator changes a running cluster.

use lab::sandbox::Test;

mod addresses;
mod cfg;
pub(crate) mod changes;
mod interrupted;
pub(crate) mod nodes;
mod releases;
mod reload;
mod second_run;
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
        second_run::tests(),
        upgrade::tests(),
    ]
    .concat()
}
