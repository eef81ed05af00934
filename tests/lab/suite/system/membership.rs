//! Rings and quorum while nodes start, fail and return.

use lab::sandbox::Test;

pub(crate) mod arbiter;
mod arbiter_disk;
mod arbiter_paths;
mod cluster;
pub(crate) mod damping;
mod failover;
mod quorum;
pub(crate) mod record;
mod start;
mod static_arbiter;

pub(crate) fn tests() -> Vec<Test> {
    [
        arbiter::tests(),
        arbiter_disk::tests(),
        arbiter_paths::tests(),
        cluster::tests(),
        damping::tests(),
        failover::tests(),
        quorum::tests(),
        record::tests(),
        start::tests(),
        static_arbiter::tests(),
    ]
    .concat()
}
