//! This daemon in network namespaces, with Debian's client libraries.

use lab::sandbox::Test;

pub(crate) mod applications;
mod environment;
pub(crate) mod membership;
pub(crate) mod monitoring;
pub(crate) mod operations;
pub(crate) mod security;

pub(crate) fn tests() -> Vec<Test> {
    [
        applications::tests(),
        environment::tests(),
        membership::tests(),
        monitoring::tests(),
        operations::tests(),
        security::tests(),
    ]
    .concat()
}
