//! The client libraries, and the guarantees that their users rely on.

use lab::sandbox::Test;

mod acknowledgements;
mod clients;
mod cmap;
mod control;
mod evs;
mod examples;
mod jobs;
mod last_words;
mod lock_promises;
mod lock_queue;
mod lookups;
mod order;
pub(crate) mod pmxcfs_group;
mod receipts;
pub(crate) mod sessions;
mod tutorial;

pub(crate) fn tests() -> Vec<Test> {
    [
        acknowledgements::tests(),
        clients::tests(),
        cmap::tests(),
        control::tests(),
        evs::tests(),
        examples::tests(),
        jobs::tests(),
        last_words::tests(),
        lookups::tests(),
        lock_promises::tests(),
        order::tests(),
        receipts::tests(),
        sessions::tests(),
        tutorial::tests(),
    ]
    .concat()
}
