//! Attacks from the network and by local users.

use lab::sandbox::Test;

pub(crate) mod cleartext;
mod hostile;
mod keys;
mod local_users;
mod priority;
mod rights;
mod snapshots;

pub(crate) fn tests() -> Vec<Test> {
    [
        cleartext::tests(),
        hostile::tests(),
        keys::tests(),
        local_users::tests(),
        priority::tests(),
        rights::tests(),
        snapshots::tests(),
    ]
    .concat()
}
