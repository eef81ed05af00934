//! Real daemons with fast failure detection. One of them crashes, is cut off, or is only slow. The
//! times have generous bounds, which a daemon that waits for the wrong timeout misses in every
//! trial.

use std::time::Duration;

use lab::{
    Event, Flavour, assert_stable, median, sandbox, system_tests,
    trials::{Nuisance, PAUSE, Summary, Trials},
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libcpg;
    system_tests![
        [Libcpg] a_killed_daemon_is_replaced_and_comes_back,
        [Libcpg] a_node_that_is_cut_off_is_replaced_and_merges_back,
        [Libcpg] losing_a_tenth_of_all_packets_changes_no_membership,
        [Libcpg] pauses_of_600_ms_change_no_membership,
        [Libcpg] a_node_of_which_only_tiny_packets_pass_is_left_out_and_not_taken_back,
    ]
}

fn a_killed_daemon_is_replaced_and_comes_back() {
    let mut trials = Trials::new(3);
    // Each node once, including the representative, and two of them again.
    let kills = [1, 2, 3, 1, 2].map(|victim| trials.kill(victim));
    println!(
        "from kill -9 to the new configuration, {}",
        Summary::new(&kills.map(|kill| kill.replaced))
    );
    // Half of the failure timeout: the crash notice has made the others act.
    assert_median(&kills.map(|kill| kill.replaced), Duration::from_millis(500));
    // Debian's corosync does not say when it knows.
    if let Some(known) = kills
        .iter()
        .map(|kill| kill.known)
        .collect::<Option<Vec<_>>>()
    {
        println!(
            "from kill -9 until all others know, {}",
            Summary::new(&known)
        );
    }
}

fn a_node_that_is_cut_off_is_replaced_and_merges_back() {
    let mut trials = Trials::new(3);
    let cuts = [3, 1, 2].map(|victim| trials.cut(victim));
    println!(
        "from the cut to the new configuration, {}",
        Summary::new(&cuts.map(|cut| cut.replaced))
    );
    println!(
        "from the end of the cut to the whole group, {}",
        Summary::new(&cuts.map(|cut| cut.healed))
    );
    // corosync's default token timeout, after which it only starts to form a new ring.
    assert_median(&cuts.map(|cut| cut.replaced), Duration::from_secs(3));
}

fn assert_median(times: &[Duration], bound: Duration) {
    let holds = Flavour::under_test() == Flavour::Debian || median(times) < bound;
    assert!(holds, "the median is not below {bound:?}: {times:?}");
}

fn losing_a_tenth_of_all_packets_changes_no_membership() {
    no_change(Duration::ZERO, |trials| {
        trials.endure(Nuisance::Loss, Duration::from_secs(20))
    });
}

fn pauses_of_600_ms_change_no_membership() {
    // On a busy machine, a pause may end later than it should.
    no_change(PAUSE + PAUSE / 4, |trials| {
        trials.endure(Nuisance::Pauses, Duration::from_secs(20))
    });
}

fn a_node_of_which_only_tiny_packets_pass_is_left_out_and_not_taken_back() {
    // Both sides keep what they have.
    no_change(Duration::ZERO, |trials| {
        trials.narrow(3, Duration::from_secs(10))
    });
}

/// Asserts that clients on three nodes are not notified of any change. `pause`: see
/// [`assert_stable`].
fn no_change(pause: Duration, endure: impl Fn(&mut Trials) -> Vec<Event>) {
    assert_stable(pause, || {
        let mut trials = Trials::new(3);
        (endure(&mut trials), trials.cluster().longest_pause())
    });
}
