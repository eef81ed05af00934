//! Networks, machines and disks that are unusual or faulty.

use lab::sandbox::Test;

mod congestion;
mod links;
mod machine;
mod mtu;
mod old_kernel;
mod state_dir;

pub(crate) fn tests() -> Vec<Test> {
    [
        congestion::tests(),
        links::tests(),
        machine::tests(),
        mtu::tests(),
        old_kernel::tests(),
        state_dir::tests(),
    ]
    .concat()
}
