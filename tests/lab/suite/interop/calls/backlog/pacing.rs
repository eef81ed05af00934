//! A member that sends more than the limit for unread events, and reads slowly all the time. It
//! finishes only if the daemon slows it down, whatever the sizes of its messages are.

use lab::{Flavour, rounds::setting, sandbox, system_tests};

use super::{
    Bed, MB, Member, SMALL_LIMIT, plain,
    sizes::{Series, Sizes},
};

pub(super) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg};
    system_tests![
        [Libcpg] small_messages_after_a_large_one_are_slowed_down,
        [DebianCorosync, Libcpg] random_members_are_slowed_down_in_time,
    ]
}

const TOTAL: u64 = 3 * SMALL_LIMIT;

/// One node, because a ring of three may be slower than the reader.
fn bed() -> Bed {
    let mut bed = Bed::with_nodes(Flavour::Ours, 1);
    bed.lower_limit();
    bed
}

fn slow_member(style: &'static str, sizes: Sizes) -> Member {
    let count = sizes.count_within(TOTAL);
    Member {
        node: 1,
        style,
        count,
        sizes,
        // It needs up to 4 s for all messages, and never so long for one that it seems not to read.
        work_us: (4_000_000 / count).min(100_000),
        // A single node takes the whole limit in a few milliseconds, in which nobody can tell
        // whether a client reads.
        send_ns: 10,
    }
}

fn small_messages_after_a_large_one_are_slowed_down() {
    let series = |count, bytes| Series { count, bytes };
    let sizes = Sizes([series(1, 2 * MB), series(750, 64_000), series(750, 70_000)]);
    bed().play(&plain([slow_member("thread", sizes)]));
}

/// `FROM` and `SEEDS` select the rounds, as in the search with several members.
fn random_members_are_slowed_down_in_time() {
    let from = setting("FROM").unwrap_or(0);
    let rounds = (setting("SEEDS").unwrap_or(20) * 3).div_ceil(20);
    let mut ours = bed();
    for seed in from..from + rounds {
        let mut dice = fastrand::Rng::with_seed(seed);
        let sizes = Sizes::draw(&mut dice, 4 * MB, TOTAL);
        let style = ["thread", "single"][dice.usize(..2)];
        let round = plain([slow_member(style, sizes)]);
        println!("seed {seed}: {style} {sizes}");
        ours.play(&round);
        if seed % 10 == 9 {
            println!("seed {seed} on corosync");
            Bed::with_nodes(Flavour::Debian, 1).play(&round);
        }
    }
    println!("{rounds} members were slowed down in time");
}
