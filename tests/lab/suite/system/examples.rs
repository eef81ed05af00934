//! The examples of `corosync-client` on three nodes, with faults. Users copy these examples, so they must be correct.
//!
//! Three of them exist in Python, too, and use the same messages. So they run with members in both languages.

use std::collections::BTreeSet;

use lab::{
    Cluster, HANG, NodeNumber, Program, Spec, eventually,
    sandbox::{self, Need},
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] the_example_of_each_service_runs,
        [] a_map_converges_after_partition_merge_and_restart,
        [] a_lock_is_held_by_one_and_only_with_quorum,
        [] a_receipt_of_the_bank_is_never_lost,
        [Need::PythonPackage] the_python_package_passes_its_own_tests,
        [Need::PythonPackage] a_map_with_members_in_python_converges,
        [Need::PythonPackage] a_lock_with_members_in_python_is_held_by_one,
        [Need::PythonPackage] a_receipt_of_a_bank_with_tellers_in_python_is_never_lost,
    ]
}

/// The nodes whose clients are in Python. The others run them in Rust.
type InPython = &'static [NodeNumber];

const NONE: InPython = &[];
/// The lowest member, which has most to do, and one on the other side of partitions.
const TWO: InPython = &[1, 3];
/// The directory of the Python package.
const PYTHON_PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python");

fn cluster() -> Cluster {
    // This configuration names a quorum provider. A busy machine does not break the ring so soon.
    Cluster::start(Spec { hosts: true, token_ms: Some(2000), ..Spec::default() })
}

fn start(cluster: &Cluster, node: NodeNumber, example: &str, in_python: InPython) -> Program {
    if !in_python.contains(&node) {
        return Program::start(&mut cluster.command(node, sandbox::example(example)));
    }
    let python = sandbox::python().expect("the test needs the package");
    Program::start(cluster.command(node, python).arg(format!("{PYTHON_PACKAGE}/examples/{example}.py")))
}

fn on_all(cluster: &Cluster, example: &str, in_python: InPython) -> Vec<Program> {
    (1..=3).map(|node| start(cluster, node, example, in_python)).collect()
}

fn the_python_package_passes_its_own_tests() {
    let cluster = cluster();
    let python = sandbox::python().expect("the test needs the package");
    let tests = format!("{PYTHON_PACKAGE}/tests");
    let mut program = cluster.command(2, python);
    let output =
        program.args(["-m", "unittest", "discover", "--verbose", &tests]).output().expect("run Python");
    // unittest reports on standard error.
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !report.contains("Ran 0 tests"), "{report}");
}

fn a_map_with_members_in_python_converges() {
    map_converges(TWO);
}

fn a_lock_with_members_in_python_is_held_by_one() {
    lock_is_held_by_one(TWO);
}

fn a_receipt_of_a_bank_with_tellers_in_python_is_never_lost() {
    no_receipt_is_lost(TWO);
}

fn the_example_of_each_service_runs() {
    let cluster = cluster();
    let run = |example: &str, arguments: &[&str]| {
        let output = cluster.run_on(2, sandbox::example(example), arguments);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{example}: {text}{}", String::from_utf8_lossy(&output.stderr));
        text
    };
    let said = run("cpg", &[]);
    assert!(said.contains("1 members") && said.contains("says hello from"), "{said}");
    assert!(run("evs", &[]).ends_with("node 2 says hello\n"));
    assert!(run("quorum", &["--once"]).contains(": go\n"));
    let said = run("votequorum", &[]);
    assert!(
        said.contains("node 3 has 1 votes\n") && said.ends_with("3 of 3 votes, 2 needed: enough\n"),
        "{said}"
    );
    let said = run("cmap", &[]);
    assert!(said.contains("nodelist.node.1.nodeid = 2\n"), "{said}");
    assert!(
        said.contains("example.counter was 41 and is 42\nexample.counter was 42 and is gone\n"),
        "{said}"
    );
    let said = run("cfg", &[]);
    assert!(said.starts_with("this is node 2\n") && said.contains("node 3 answers at 10.77.0.3\n"), "{said}");
}

fn a_map_converges_after_partition_merge_and_restart() {
    map_converges(NONE);
}

fn map_converges(in_python: InPython) {
    let mut cluster = cluster();
    let mut maps = on_all(&cluster, "replicated_map", in_python);
    let all_synced = |maps: &mut [Program], members: usize, keys: usize| {
        let wanted = format!("synced {members} members {keys} keys");
        maps.iter_mut().for_each(|map| map.wait_line(&wanted));
    };
    let dumps = |maps: &mut [Program]| {
        let dumps: BTreeSet<String> = maps
            .iter_mut()
            .map(|map| {
                map.say("dump");
                map.wait_word("map")
            })
            .collect();
        assert_eq!(dumps.len(), 1, "all have the same: {dumps:?}");
        dumps.into_iter().next().unwrap_or_default()
    };
    all_synced(&mut maps, 3, 0);
    for (place, map) in maps.iter_mut().enumerate() {
        map.say(&format!("set from{place} {place}"));
        map.say("set shared before");
    }
    for map in &mut maps {
        let mut found = String::new();
        let is_written = eventually(HANG, || {
            map.say("dump");
            found = map.wait_word("map");
            (found == "from0=0 from1=1 from2=2 shared=before").then_some(())
        });
        assert!(is_written.is_some(), "{found}");
    }

    // Both sides of a partition keep running, and then merge their maps.
    cluster.network().cut(&[1, 2], &[3]);
    for (map, members) in maps.iter_mut().zip([2, 2, 1]) {
        map.wait_line(&format!("members {members}"));
    }
    maps[0].say("set majority yes");
    maps[2].say("set minority yes");
    // The second write to a key counts, although the first one may not be delivered yet.
    maps[2].say("set from2 again");
    maps[2].say("delete from2");
    // With the answer, the writes before it are sent.
    for (place, key) in [(0, "majority"), (2, "minority")] {
        maps[place].say(&format!("get {key}"));
        maps[place].wait_word("value");
    }
    cluster.network().heal();
    all_synced(&mut maps, 3, 6);
    assert_eq!(dumps(&mut maps), "from0=0 from1=1 majority=yes minority=yes shared=before");

    // A client that was killed and starts again with an empty map receives all entries.
    maps[1] = start(&cluster, 2, "replicated_map", in_python);
    all_synced(&mut maps, 3, 6);
    dumps(&mut maps);

    // A client whose daemon ends reconnects by itself and keeps its entries.
    cluster.node_mut(1).kill();
    maps[0].wait_line("disconnected");
    maps[1].say("set later yes");
    maps[1].say("get later");
    maps[1].wait_word("value");
    cluster.start_node(1);
    all_synced(&mut maps, 3, 7);
    assert_eq!(dumps(&mut maps), "from0=0 from1=1 later=yes majority=yes minority=yes shared=before");
}

fn a_lock_is_held_by_one_and_only_with_quorum() {
    lock_is_held_by_one(NONE);
}

fn lock_is_held_by_one(in_python: InPython) {
    let cluster = cluster();
    let mut locks = on_all(&cluster, "lock", in_python);
    // A new token is higher than those that the members have reported. So all clients must be members before the first
    // one takes the lock.
    for lock in &mut locks {
        lock.wait_line("members 3");
    }
    let token = |lock: &mut Program| lock.wait_word("locked").parse::<u64>().expect("a token");
    locks[0].say("lock");
    let first = token(&mut locks[0]);
    locks[1].say("lock");
    locks[2].say("lock");

    // The holder ends, and one of the waiting clients gets the lock.
    drop(locks.remove(0));
    let next = race(&mut locks);
    let second = token(&mut locks[next]);
    assert!(second > first, "{second} after {first}");

    // The holder is cut off and loses the lock. The other side, which has quorum, takes it.
    let (holder, other) = (next, 1 - next);
    let node = |place: usize| NodeNumber::try_from(place + 2).expect("three nodes");
    cluster.network().cut(&[1, node(other)], &[node(holder)]);
    assert_eq!(locks[holder].wait_word("lost").parse(), Ok(second));
    let third = token(&mut locks[other]);
    assert!(third > second, "{third} after {second}");
    // Without quorum, no client gets the lock.
    locks[holder].say("lock");
    cluster.network().heal();
    // After the merge, the request waits for its turn.
    locks[other].say("unlock");
    locks[other].wait_line("unlocked");
    let fourth = token(&mut locks[holder]);
    assert!(fourth > third, "{fourth} after {third}");
}

/// The index of the first client that reports the lock.
fn race(locks: &mut [Program]) -> usize {
    let found = eventually(HANG, || {
        locks.iter_mut().position(|lock| lock.history().iter().any(|line| line.starts_with("locked ")))
    });
    found.expect("one of them gets it")
}

fn a_receipt_of_the_bank_is_never_lost() {
    no_receipt_is_lost(NONE);
}

fn no_receipt_is_lost(in_python: InPython) {
    // Tellers transfer money as fast as they can while daemons crash and the network is cut. Each printed receipt must
    // be in the books at the end. Each transfer moves one coin from ann to the teller's account, so the balances show
    // the number of transfers.
    let mut cluster = cluster();
    let mut tellers = on_all(&cluster, "bank", in_python);
    for teller in &mut tellers {
        teller.wait("open with all", |line| line.starts_with("open 3 members").then_some(()));
    }
    let mut number = 0;
    for round in 0..6_u8 {
        let victim = NodeNumber::from(round % 3 + 1);
        for _ in 0..30 {
            for teller in &mut tellers {
                number += 1;
                teller.say(&format!("transfer {number} ann bob 1"));
            }
        }
        // The fault happens while transfers are in progress.
        tellers[usize::from(victim) - 1].wait("an answer", |line| line.contains(' ').then_some(()));
        if round % 2 == 0 {
            cluster.node_mut(victim).kill();
        } else {
            let others: Vec<NodeNumber> = (1..=3).filter(|&node| node != victim).collect();
            cluster.network().cut(&others, &[victim]);
        }
        for (place, teller) in tellers.iter_mut().enumerate() {
            if place + 1 != usize::from(victim) {
                teller.wait("open without it", |line| line.starts_with("open 2 members").then_some(()));
            }
        }
        if round % 2 == 0 {
            cluster.start_node(victim);
        }
        cluster.network().heal();
        for teller in &mut tellers {
            teller.wait("open with all", |line| line.starts_with("open 3 members").then_some(()));
        }
    }
    // Each transfer gets one answer.
    let count = |teller: &mut Program, answers: &[&str]| {
        let is_one = |line: &&String| answers.iter().any(|answer| line.starts_with(answer));
        teller.history().iter().filter(is_one).count()
    };
    for teller in &mut tellers {
        let are_answered = eventually(HANG, || {
            (count(teller, &["receipt ", "refused ", "unknown "]) == number / 3).then_some(())
        });
        assert!(are_answered.is_some(), "{:#?}", teller.history());
    }
    let mut books = BTreeSet::new();
    // The last transfers may be on their way to some tellers.
    let are_alike = eventually(HANG, || {
        books.clear();
        for teller in &mut tellers {
            teller.say("books");
            books.insert(teller.wait_word("books"));
        }
        (books.len() == 1).then_some(())
    });
    assert!(are_alike.is_some(), "all have the same books: {books:?}");
    let receipts: usize = tellers.iter_mut().map(|teller| count(teller, &["receipt "])).sum();
    let books = books.into_iter().next().unwrap_or_default();
    let mut words = books.split(' ');
    let transfers: usize = words.next().and_then(|count| count.parse().ok()).expect("a count");
    assert!(receipts > 0 && receipts <= transfers, "{receipts} receipts, {transfers} transfers");
    let money = |word: &str| word.split_once('=').and_then(|(_, money)| money.parse::<usize>().ok());
    let accounts: Vec<usize> = words.filter_map(money).collect();
    assert_eq!(accounts, [1000 - transfers, 1000 + transfers, 1000], "{books}");
    println!("{receipts} receipts for {transfers} transfers in the books, of {number} that were asked for");
}
