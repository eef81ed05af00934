//! Replicated state and locks on three real daemons.
//!
//! In the test with faults, `REPLICATED_SECONDS` sets the duration (one fault of each kind at
//! least), and `REPLICATED_SEED` the faults.

use std::{
    env, fs,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Map, Replicated, Snapshot, StateMachine,
    replicated::{Change, Error, Options, Wait},
};
use histories::{KeyCall, KeyResult, Operation, Tenure};
use lab::{
    Cluster, Ended, HANG, NodeNumber, Program, Spec, eventually, now_ns,
    sandbox::{self, Need},
    system_tests,
};
use rustix::process::{Pid, Signal, kill_process};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] the_examples_share_a_counter_a_map_and_a_job,
        [] a_command_runs_under_the_lock_and_is_killed_before_the_next_one,
        [] no_process_of_a_command_outlives_its_lock,
        [] signals_reach_a_stopped_command_unless_they_are_ignored,
        [Need::PythonPackage] python_and_rust_share_a_map_and_a_job,
        [] a_stale_replica_waits_until_it_is_forced,
        [] what_cannot_be_safe_is_refused_with_its_reason,
        [] a_newcomer_joins_a_large_map_while_writers_go_on,
        [] histories_of_the_map_and_of_100_contenders_are_linearizable,
    ]
}

fn cluster() -> Cluster {
    Cluster::start(Spec::with_quorum())
}

fn open(cluster: &Cluster, node: NodeNumber, name: &str, timeout: Duration) -> Map {
    // The handle's threads inherit the namespace.
    let open = || Map::open_with(name, &Options::default().timeout(timeout));
    cluster
        .network()
        .node(node)
        .enter(open)
        .expect("a valid name")
}

fn the_examples_share_a_counter_a_map_and_a_job() {
    let (readme, example) = (
        include_str!("../../../../../README.md"),
        include_str!("../../../../../clients/rust/examples/map.rs"),
    );
    assert!(
        readme.contains(example),
        "the README must show the example that runs here"
    );
    let cluster = cluster();
    let start =
        |node, example| Program::start(&mut cluster.command(node, sandbox::example(example)));
    let (mut first, mut leader) = (start(1, "counter"), start(1, "leader"));
    first.wait_line("count 2");
    let mut second = start(2, "counter");
    let count =
        |counter: &mut Program| counter.wait_word("count").parse::<u64>().expect("a number");
    let joined = count(&mut second);
    drop(first);
    assert!(joined > 2 && count(&mut second) > joined);

    let mut maps = [start(1, "map"), start(3, "map")];
    for map in &mut maps {
        map.wait("a change", |line| line.starts_with("Put(").then_some(()));
    }

    let token = |job: &mut Program| {
        job.wait_word("working with token")
            .parse::<u128>()
            .expect("a token")
    };
    let before = token(&mut leader);
    let mut standby = start(2, "leader");
    cluster.network().cut(&[1], &[2, 3]);
    leader.wait_line("lost the lock");
    assert!(token(&mut standby) > before);
}

fn a_command_runs_under_the_lock_and_is_killed_before_the_next_one() {
    let mut cluster = cluster();
    let start = |cluster: &Cluster, node, options: &[&str], script: &str| {
        let mut command = cluster.command(node, sandbox::program("corosyncctl"));
        Program::start(
            command
                .arg("lock")
                .args(options)
                .args(["job", "--", "sh", "-c", script]),
        )
    };
    let end = |mut program: Program| program.process().wait(HANG).expect("it ends");
    // flock(1) fails if a process of an earlier command is left, and this one ignores SIGTERM.
    let file = sandbox::root().join("job");
    let job = format!(
        "trap '' TERM; flock -n {} sh -c 'echo token $COROSYNC_LOCK_TOKEN; sleep 1000'",
        file.display()
    );
    let token = |program: &mut Program| program.wait_word("token");

    // No process is left between the first two, so only the daemons can make the token grow.
    let mut once = start(
        &cluster,
        3,
        &["--nonblock"],
        "echo token $COROSYNC_LOCK_TOKEN; exit 7",
    );
    let mut tokens = vec![token(&mut once)];
    assert_eq!(end(once), Ended::Exit(7));
    let mut holder = start(&cluster, 1, &[], &job);
    tokens.push(token(&mut holder));
    assert_eq!(
        end(start(&cluster, 2, &["--nonblock"], "exit 9")),
        Ended::Exit(1)
    );
    assert_eq!(
        end(start(&cluster, 2, &["--timeout", "1"], "exit 9")),
        Ended::Exit(1)
    );

    let mut next = start(&cluster, 2, &[], &job);
    cluster.node_mut(1).pause();
    tokens.push(token(&mut next));
    assert_eq!(end(holder), Ended::Exit(75));
    cluster.node_mut(1).resume();

    next.process().signal(Signal::KILL);
    let mut last = start(
        &cluster,
        3,
        &[],
        "echo token $COROSYNC_LOCK_TOKEN; exec sleep 1000",
    );
    tokens.push(token(&mut last));
    last.process().signal(Signal::TERM);
    assert_eq!(end(last), Ended::Exit(128 + 15));

    for node in 1..=3 {
        cluster.node_mut(node).kill();
    }
    for node in 1..=2 {
        cluster.start_node(node);
    }
    cluster.node_mut(2).wait_ready();
    tokens.push(token(&mut start(&cluster, 2, &[], &job)));
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

fn no_process_of_a_command_outlives_its_lock() {
    let cluster = cluster();
    // flock(1) fails if a process of an earlier command is left. That one is an orphan in another
    // session, and ignores SIGTERM.
    let job = format!(
        "trap '' TERM; setsid -f flock -n {} sh -c \"echo holder $PPID; sleep 1000\"; exec timeout 1000 sleep 1000",
        sandbox::root().join("job").display()
    );
    let start = |node| {
        let mut command = cluster.command(node, sandbox::program("corosyncctl"));
        let mut front = Program::start(command.args(["lock", "job", "--", "sh", "-c", &job]));
        let holder = front
            .wait_word("holder")
            .parse()
            .ok()
            .and_then(Pid::from_raw)
            .expect("a process id");
        (front, holder)
    };
    let (mut front, _) = start(1);
    front.process().signal(Signal::STOP);
    cluster.network().cut(&[1], &[2, 3]);
    let (mut second, holder) = start(2);
    front.process().signal(Signal::CONT);
    assert_eq!(front.process().wait(HANG), Some(Ended::Exit(75)));

    kill_process(holder, Signal::STOP).expect("it runs");
    cluster.network().heal();
    cluster.network().cut(&[2], &[1, 3]);
    let (mut third, _) = start(3);
    assert_eq!(second.process().wait(HANG), Some(Ended::Exit(75)));

    third.process().signal(Signal::KILL);
    let (mut fourth, holder) = start(1);
    kill_process(holder, Signal::KILL).expect("it runs");
    assert_eq!(fourth.process().wait(HANG), Some(Ended::Exit(128 + 9)));
    start(3);
}

fn signals_reach_a_stopped_command_unless_they_are_ignored() {
    let cluster = cluster();
    let mut command = cluster.command(1, "nohup");
    command
        .arg(sandbox::program("corosyncctl"))
        .args(["lock", "job", "--", "sh", "-c"]);
    let mut front = Program::start(command.arg("echo command $$; kill -STOP $$; sleep 1000"));
    let stat = format!("/proc/{}/stat", front.wait_word("command"));
    let is_stopped = || {
        fs::read_to_string(&stat)
            .ok()
            .filter(|stat| stat.contains(") T "))
    };
    assert!(eventually(HANG, is_stopped).is_some());
    front.process().signal(Signal::HUP);
    front.process().signal(Signal::TERM);
    assert_eq!(front.process().wait(HANG), Some(Ended::Exit(128 + 15)));
}

fn python_and_rust_share_a_map_and_a_job() {
    let cluster = cluster();
    let python = |arguments: &[&str]| {
        let mut command =
            cluster.command(1, sandbox::python().expect("the test needs the package"));
        Program::start(command.arg("-u").args(arguments))
    };
    let map = open(&cluster, 2, "m", HANG);
    map.put("from", "Rust").wait().expect("a write");
    let script = "import corosync; print(corosync.Map('m', timeout=60).compare_and_set(b'from', b'Rust', b'Python').wait())";
    python(&["-c", script]).wait_line("True");
    assert_eq!(map.get("from").wait().ok(), Some(Some("Python".into())));

    let token = |job: &mut Program| {
        job.wait_word("working with token")
            .parse::<u128>()
            .expect("a token")
    };
    let mut first = python(&[concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../clients/python/examples/leader.py"
    )]);
    let before = token(&mut first);
    let mut second = Program::start(&mut cluster.command(2, sandbox::example("leader")));
    cluster.network().cut(&[1], &[2, 3]);
    first.wait_line("lost the lock");
    let between = token(&mut second);
    cluster.network().heal();
    drop(second);
    assert!(before < between && between < token(&mut first));
}

fn a_stale_replica_waits_until_it_is_forced() {
    let mut cluster = cluster();
    let (current, stale) = (open(&cluster, 1, "m", HANG), open(&cluster, 3, "m", HANG));
    let wait_for = |map: &Map, wait| {
        assert!(
            eventually(HANG, || (map.waits_for() == Some(wait)).then_some(())).is_some(),
            "{:?}",
            map.waits_for()
        );
    };
    let watch = stale.watch("").wait().expect("a watch");
    current.put("k", "old").wait().expect("a write");
    assert_eq!(watch.next().wait().ok(), Some(Change::Reset(Vec::new())));
    assert_eq!(
        watch.next().wait().ok(),
        Some(Change::Put("k".into(), "old".into()))
    );
    cluster.network().cut(&[1, 2], &[3]);
    wait_for(&stale, Wait::Quorum);
    current.put("k", "new").wait().expect("a write");

    let other = open(&cluster, 2, "other", Duration::from_millis(100));
    wait_for(&other, Wait::Nodes);
    assert!(matches!(
        other.put("k", "v").wait(),
        Err(Error::Unavailable(_))
    ));

    // Nodes 2 and 3 have quorum, but only the stale replica.
    cluster.node_mut(1).pause();
    cluster.network().heal();
    cluster.network().cut(&[1], &[2, 3]);
    cluster.node_mut(1).resume();
    wait_for(&stale, Wait::Replicas);
    stale.force().wait().expect("it has quorum");
    assert_eq!(stale.get("k").wait().ok(), Some(Some("old".into())));
    cluster.network().heal();
    assert!(matches!(current.get("k").wait(), Err(Error::StateLost)));
}

fn what_cannot_be_safe_is_refused_with_its_reason() {
    struct Undecodable;
    impl StateMachine for Undecodable {
        type Command = serde_json::Value;
        type Output = ();
        fn apply(&mut self, _: Self::Command) {}
        fn snapshot(&self) -> Snapshot {
            Vec::new().into()
        }
        fn restore(&mut self, _: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
            Ok(())
        }
    }
    let replica = Replicated::open("r", Undecodable).expect("a valid name");
    assert!(matches!(
        replica.apply(7.into()).wait(),
        Err(Error::Invalid(_))
    ));

    let is_failure = |result: Result<_, Error>, why| matches!(result, Err(Error::Failed(text)) if text.contains(why));
    let without_provider = Cluster::start(Spec {
        nodes: 1,
        ..Spec::default()
    });
    assert!(is_failure(
        open(&without_provider, 1, "m", HANG).get("k").wait(),
        "no quorum provider"
    ));

    let pair = Cluster::start(Spec {
        nodes: 2,
        totem: Spec::with_quorum().totem + "two_node = true\n",
        ..Spec::default()
    });
    let map = open(&pair, 1, "m", HANG);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    runtime
        .block_on(map.put("k", vec![1; 999_983]))
        .expect("the largest write");
    assert!(matches!(
        map.put("k", vec![1; 1_000_000]).wait(),
        Err(Error::Invalid(_))
    ));
    assert!(is_failure(
        open(&pair, 1, "m", HANG).get("k").wait(),
        "opened the name already"
    ));

    // Each node has quorum now.
    pair.network().cut(&[1], &[2]);
    assert!(
        eventually(HANG, || (map.waits_for() == Some(Wait::Quorum))
            .then_some(()))
        .is_some()
    );
    let locked = pair.run_on(
        1,
        sandbox::program("corosyncctl"),
        ["lock", "-n", "job", "--", "true"],
    );
    assert_eq!(locked.status.code(), Some(3));
    let put = map.put("k", "later");
    pair.network().heal();
    put.wait().expect("it waits for the other node");
}

fn a_newcomer_joins_a_large_map_while_writers_go_on() {
    const KEYS: u32 = 100_000;
    let cluster = cluster();
    let writers = [
        open(&cluster, 1, "large", HANG),
        open(&cluster, 2, "large", HANG),
    ];
    writers[1].get("").wait().expect("a read");
    for first in (0..KEYS).step_by(1000) {
        let puts: Vec<_> = (first..first + 1000)
            .map(|key| writers[0].put(key.to_le_bytes(), [key as u8; 1000]))
            .collect();
        puts.into_iter()
            .try_for_each(|put| put.wait())
            .expect("writes");
    }
    let mut pauses = Vec::new();
    let mut transfers = Vec::new();
    for _ in 0..3 {
        let is_done = AtomicBool::new(false);
        let write = |(writer, key): (&Map, &str)| {
            let (mut longest, mut count) = (Duration::ZERO, 0_u32);
            while !is_done.load(Ordering::Relaxed) {
                let start = Instant::now();
                count += 1;
                writer
                    .put(key, count.to_le_bytes())
                    .wait()
                    .expect("a write");
                longest = longest.max(start.elapsed());
            }
            (longest, count)
        };
        let (newcomer, transfer, results) = thread::scope(|scope| {
            let threads = [(&writers[0], "one"), (&writers[1], "two")]
                .map(|each| scope.spawn(move || write(each)));
            let (start, newcomer) = (Instant::now(), open(&cluster, 3, "large", HANG));
            let joined = newcomer.get("").wait();
            let transfer = start.elapsed();
            is_done.store(true, Ordering::Relaxed);
            joined.expect("a read");
            (
                newcomer,
                transfer,
                threads.map(|thread| thread.join().expect("no panic")),
            )
        });
        assert_eq!(
            newcomer.get("two").wait().ok(),
            Some(Some(results[1].1.to_le_bytes().into()))
        );
        assert!(
            newcomer.list("").wait().expect("a read")
                == writers[0].list("").wait().expect("a read")
        );
        let (pause, writes) = (results[0].0.max(results[1].0), results[0].1 + results[1].1);
        println!("100 MB in {transfer:?}; meanwhile {writes} writes, the longest took {pause:?}");
        pauses.push(pause);
        transfers.push(transfer);
    }
    assert!(
        lab::median(&pauses) < lab::median(&transfers) / 10,
        "writes waited {pauses:?} in {transfers:?}"
    );
}

/// A `replicated-client`.
struct Client {
    node: NodeNumber,
    kind: &'static str,
    program: Program,
}

struct Run {
    cluster: Cluster,
    clients: Vec<Client>,
    random: fastrand::Rng,
    operations: Vec<Operation>,
    tenures: Vec<Tenure>,
    losses: usize,
}

fn histories_of_the_map_and_of_100_contenders_are_linearizable() {
    let number = |name| {
        env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(1)
    };
    let (seconds, seed) = (number("REPLICATED_SECONDS"), number("REPLICATED_SEED"));
    let random = fastrand::Rng::with_seed(seed);
    let mut run = Run {
        cluster: cluster(),
        clients: Vec::new(),
        random,
        operations: Vec::new(),
        tenures: Vec::new(),
        losses: 0,
    };
    for index in 0..106 {
        run.start(index % 3 + 1, if index < 6 { "map" } else { "lock" });
    }
    run.await_progress();
    let (begin, mut faults) = (Instant::now(), 0);
    while faults < KINDS || begin.elapsed().as_secs() < seconds {
        let kind = if faults < KINDS {
            faults
        } else {
            run.random.u32(..KINDS)
        };
        run.strike(kind, faults < KINDS);
        faults += 1;
        run.await_progress();
    }

    // The end state belongs to the history, so that no write can be lost unnoticed.
    let reader = open(&run.cluster, 1, "history", HANG);
    reader.get("").wait().expect("a read");
    while let Some(client) = run.clients.pop() {
        run.kill(client);
    }
    let (start, number) = (now_ns(), |bytes: Vec<u8>| {
        u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
    });
    let entries = reader.list("").wait().expect("a read").into_iter();
    let values: std::collections::BTreeMap<_, _> = entries
        .map(|(key, value)| (number(key), number(value)))
        .collect();
    let keys: std::collections::BTreeSet<_> = run
        .operations
        .iter()
        .map(|operation| operation.key)
        .collect();
    let end = |key| Some((now_ns(), KeyResult::Value(values.get(&key).copied())));
    run.operations.extend(keys.into_iter().map(|key| Operation {
        key,
        call: KeyCall::Get,
        start,
        end: end(key),
    }));

    let unknown = run
        .operations
        .iter()
        .filter(|operation| operation.end.is_none())
        .count();
    let (calls, tenures, losses) = (run.operations.len(), run.tenures.len(), run.losses);
    println!(
        "{faults} faults; {calls} calls, {unknown} of unknown outcome; {tenures} holders, {losses} lost the lock"
    );
    let verdict = histories::check_map(&run.operations).and(histories::check_lock(&run.tenures));
    verdict.unwrap_or_else(|story| panic!("seed {seed}: {story}"));
    assert!(losses > 0, "no fault has hit a holder");
}

const KINDS: u32 = 5;

impl Run {
    /// While this file exists, a holder on the node does not release the lock.
    fn mark(node: NodeNumber) -> PathBuf {
        sandbox::root().join(format!("fault.{node}"))
    }

    fn start(&mut self, node: NodeNumber, kind: &'static str) {
        let mut command = self
            .cluster
            .command(node, sandbox::program("replicated-client"));
        let program = Program::start(command.arg(kind).env("FAULT_MARK", Self::mark(node)));
        self.clients.push(Client {
            node,
            kind,
            program,
        });
    }

    /// Waits until each client has completed another call, so no waiter starves.
    fn await_progress(&mut self) {
        let before: Vec<_> = self
            .clients
            .iter_mut()
            .map(|client| client.program.history().len())
            .collect();
        for (client, before) in self.clients.iter_mut().zip(before) {
            let is_progress =
                |line: &String| line.starts_with("done") || line.starts_with("acquired");
            let progress = eventually(HANG, || {
                client.program.history()[before..]
                    .iter()
                    .any(is_progress)
                    .then_some(())
            });
            assert!(
                progress.is_some(),
                "a {} client on node {} starves: {}",
                client.kind,
                client.node,
                client.program.process().log()
            );
        }
    }

    /// Causes a fault on the node of the holder, and ends it.
    fn strike(&mut self, kind: u32, is_long: bool) {
        let node = self.random.u8(1..=3);
        fs::write(Self::mark(node), "").expect("write a file");
        let holds = |client: &mut Client| {
            client.node == node
                && client
                    .program
                    .history()
                    .last()
                    .is_some_and(|line| line.starts_with("acquired"))
        };
        let holder = eventually(HANG, || self.clients.iter_mut().position(holds))
            .expect("the node gets the lock");
        // There is no event to wait for: the checker examines this time.
        let length = Duration::from_millis(if is_long {
            5500
        } else {
            self.random.u64(50..7000)
        });
        match kind {
            0 => {
                let others: Vec<_> = (1..=3).filter(|other| *other != node).collect();
                self.cluster.network().cut(&[node], &others);
                thread::sleep(length);
                self.cluster.network().heal();
            }
            1 => {
                self.cluster.node_mut(node).pause();
                thread::sleep(length);
                self.cluster.node_mut(node).resume();
            }
            2 => {
                self.cluster.node_mut(node).kill();
                thread::sleep(length / 4);
                self.cluster.start_node(node);
            }
            3 => {
                let mut maps = self
                    .clients
                    .iter()
                    .enumerate()
                    .filter(|(_, client)| client.kind == "map");
                let map = maps
                    .nth(self.random.usize(..6))
                    .map(|(index, _)| index)
                    .expect("six of them");
                for index in [holder.max(map), holder.min(map)] {
                    let client = self.clients.remove(index);
                    self.start(client.node, client.kind);
                    self.kill(client);
                }
            }
            _ => {
                fs::remove_file(Self::mark(node)).expect("remove a file");
                self.cluster.network().lose(self.random.u8(1..=20));
                thread::sleep(length / 4);
                return self.cluster.network().heal();
            }
        }
        fs::remove_file(Self::mark(node)).expect("remove a file");
    }

    /// Kills a client, and takes its history.
    fn kill(&mut self, Client { mut program, .. }: Client) {
        assert!(
            program.process().is_running(),
            "a client has failed: {}",
            program.process().log()
        );
        program.process().signal(Signal::KILL);
        let killed = now_ns();
        for line in program.whole_output() {
            let parse = |text| serde_json::from_str::<Operation>(text).expect("an operation");
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["call", operation] => self.operations.push(parse(operation)),
                ["done", operation] => {
                    *self.operations.last_mut().expect("a call") = parse(operation);
                }
                ["refused"] => self.operations.truncate(self.operations.len() - 1),
                ["acquired", token, time] => {
                    let (token, start) = (
                        token.parse().expect("a token"),
                        time.parse().expect("a time"),
                    );
                    self.tenures.push(Tenure {
                        token,
                        start,
                        end: killed.max(start),
                    });
                }
                ["ended", time, how] => {
                    self.tenures.last_mut().expect("a tenure").end = time.parse().expect("a time");
                    self.losses += usize::from(how == "lost");
                }
                _ => panic!("a client has printed {line:?}"),
            }
        }
    }
}
