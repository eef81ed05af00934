//! Attacks from the network and by local users.

use lab::sandbox::Test;

mod hostile;
mod keys;
mod local_users;
mod rights;

pub(crate) fn tests() -> Vec<Test> {
    [
        hostile::tests(),
        keys::tests(),
        local_users::tests(),
        rights::tests(),
    ]
    .concat()
}
