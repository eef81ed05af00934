//! The crate `rust-corosync`, an independent client of all five services. The same calls must give
//! the same results with our daemon and with Debian's corosync.

use lab::{
    compare::{assert_same_lines, run_both},
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg, Libquorum, RustCorosync};
    system_tests![
        [DebianCorosync, Libcpg, Libquorum, RustCorosync] rust_corosync_sees_no_difference_to_corosync,
    ]
}

fn rust_corosync_sees_no_difference_to_corosync() {
    assert_same_lines(
        &run_both(sandbox::rust_corosync(), &[&[]]),
        str::to_owned,
        &[],
    );
}
