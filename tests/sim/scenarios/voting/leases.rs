//! Quorum leases that only some members know of.

mod plans;

#[test]
fn a_restarted_node_waits_for_a_lease_that_only_its_last_incarnation_knew() {
    plans::a_restarted_node_waits_for_a_lease_that_only_its_last_incarnation_knew();
}

#[test]
fn a_long_lease_ends_when_the_members_assume_a_short_one() {
    plans::a_long_lease_ends_when_the_members_assume_a_short_one();
}
