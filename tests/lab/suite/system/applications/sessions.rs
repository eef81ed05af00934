//! Locks, elections and the registry on three real daemons.
//!
//! In the test with faults, `SESSIONS_SECONDS` sets the duration (one fault of each kind at
//! least), and `SESSIONS_SEED` the faults. `SESSIONS_CLIENTS` sets the clients of each node: with
//! 5, several runs fit on a small machine.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    net::Shutdown,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    admin::Remedy,
    session::{
        ClaimQuery, ClaimState, Claims, ErrorKind, Session, SessionError, SessionOptions, Watched,
    },
};
use histories::Tenure;
use lab::{
    Cluster, Ended, HANG, NodeNumber, Program, Spec, eventually, now_ns,
    sandbox::{self, Need},
    system_tests,
};

use crate::system::operations::nodes::follow_on;
use rustix::process::{Pid, Signal, kill_process};

use super::{lock_promises::force, lock_queue::QueueJudge};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] the_examples_elect_a_leader_and_share_a_registry,
        [Need::Packages(&["curl", "jq"])] the_shell_examples_of_the_documentation_work,
        [] a_job_that_starts_on_all_nodes_runs_once,
        [] a_command_ends_with_both_of_its_guards,
        [] a_command_runs_under_the_lock_and_is_killed_before_the_next_one,
        [] no_process_of_a_command_outlives_its_lock,
        [] signals_reach_a_stopped_command_unless_they_are_ignored,
        [Need::PythonPackage] python_and_rust_share_an_election_and_a_registry,
        [] names_belong_to_their_user,
        [] only_a_hang_up_ends_a_session_at_once,
        [] sessions_that_connect_in_a_burst_all_open,
        [] what_cannot_be_safe_is_refused_with_its_reason,
        [] limits_are_named_and_full_quotas_pass_through_the_sync,
        [] histories_of_100_contenders_are_linearizable,
    ]
}

fn cluster() -> Cluster {
    Cluster::start(Spec::with_quorum())
}

pub(super) fn open(cluster: &Cluster, node: NodeNumber, timeout: Duration) -> Session {
    // The session's thread inherits the namespace.
    let open = || {
        Session::with(SessionOptions {
            timeout,
            ..SessionOptions::default()
        })
    };
    cluster.network().node(node).enter(open).expect("a thread")
}

pub(super) const PATIENT: Duration = Duration::from_secs(60);

fn leader_token(job: &mut Program) -> u64 {
    job.wait_word("leading with token")
        .parse()
        .expect("a token")
}

/// Runs a script that finds `corosyncctl` on its path.
pub(super) fn shell(cluster: &Cluster, node: NodeNumber, script: &str) -> Program {
    let path = format!(
        "{}:/usr/bin",
        sandbox::program("corosyncctl")
            .parent()
            .expect("a directory")
            .display()
    );
    Program::start(
        cluster
            .command(node, "bash")
            .args(["-c", script])
            .env("PATH", path)
            .current_dir(sandbox::root()),
    )
}

fn the_examples_elect_a_leader_and_share_a_registry() {
    let readme = include_str!("../../../../../README.md");
    assert!(readme.contains(include_str!(
        "../../../../../clients/rust/examples/leader.rs"
    )));
    let mut cluster = cluster();
    let start = |node, example, argument| {
        Program::start(
            cluster
                .command(node, sandbox::example(example))
                .arg(argument),
        )
    };
    let mut leader = start(1, "leader", "");
    let before = leader_token(&mut leader);
    let mut standby = start(2, "leader", "");
    let mut one = start(1, "registry", "one");
    one.wait_line("servers: one");
    let mut three = start(3, "registry", "three");
    three.wait_line("servers: one three");

    cluster.node_mut(1).kill();
    leader.wait_line("no longer the leader");
    three.wait_line("servers: three");
    cluster.start_node(1);
    three.wait_line("servers: three one");
    let between = leader_token(&mut standby);
    let seen = open(&cluster, 2, PATIENT)
        .leader("job")
        .wait()
        .expect("an answer")
        .expect("a leader");
    assert_eq!(
        (seen.node, seen.token, &*seen.value),
        (2, Some(between), "my address")
    );
    drop(standby);
    assert!(before < between && between < leader_token(&mut leader));
}

fn the_shell_examples_of_the_documentation_work() {
    let cluster = cluster();
    let start = |node, name| shell(&cluster, node, crate::lock_examples::example(name));
    let mut leader = start(1, "leader");
    leader_token(&mut leader);
    start(2, "who leads").wait_line("10.0.0.1:80");
    start(3, "registry").wait_line("servers: 10.0.0.1:80");
    let has = |text: &'static str| move |line: &str| line.contains(text).then_some(());
    start(2, "watch").wait("the entry", has("10.0.0.1:80"));
    let mut curl = start(1, "session");
    curl.wait("the lock", has("granted"));
    curl.wait("a renewal", has("renewed"));
    curl.wait("the release", has("released"));
    let metrics = "curl -s --abstract-unix-socket corosync-admin http://localhost/metrics";
    shell(&cluster, 1, metrics).wait("the count", has("corosync_locks_granted_total 2"));
}

fn a_job_that_starts_on_all_nodes_runs_once() {
    let cluster = cluster();
    let job = "corosyncctl lock --nonblock --hold 1000 tick -- echo ran 2>&1; echo status $?";
    let mut first = shell(&cluster, 1, job);
    first.wait_line("ran");
    for node in [2, 3] {
        assert_eq!(shell(&cluster, node, job).whole_output(), ["status 73"]);
        let mut late = shell(&cluster, node, &job.replace("--hold 1000", ""));
        assert!(
            late.wait_word("corosyncctl: lock \"tick\" is held by")
                .ends_with("on node 1")
        );
        late.wait_line("status 73");
    }
}

fn a_command_ends_with_both_of_its_guards() {
    let cluster = cluster();
    let job = "exec corosyncctl lock job -- flock -n -F file sh -c 'echo watchdog $PPID; exec sleep 1000'";
    let mut first = shell(&cluster, 1, job);
    let watchdog = first
        .wait_word("watchdog")
        .parse()
        .ok()
        .and_then(Pid::from_raw)
        .expect("a process id");
    first.process().signal(Signal::STOP);
    kill_process(watchdog, Signal::KILL).expect("it runs");
    first.process().signal(Signal::KILL);
    shell(&cluster, 2, "flock file echo free").wait_line("free");
}

fn a_command_runs_under_the_lock_and_is_killed_before_the_next_one() {
    let mut cluster = cluster();
    let start = |cluster: &Cluster, node, options: &[&str], script: &str| {
        let mut command = cluster.command(node, sandbox::program("corosyncctl"));
        Program::start(
            command
                .args(["lock", "--session-timeout", "3"])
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
        Ended::Exit(73)
    );
    assert_eq!(
        end(start(&cluster, 2, &["--timeout", "1"], "exit 9")),
        Ended::Exit(73)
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
        let mut front = Program::start(command.args([
            "lock",
            "--session-timeout",
            "3",
            "job",
            "--",
            "sh",
            "-c",
            &job,
        ]));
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

fn python_and_rust_share_an_election_and_a_registry() {
    let cluster = cluster();
    let python = |example: &str| {
        let mut command =
            cluster.command(1, sandbox::python().expect("the test needs the package"));
        let file = format!(
            "{}/../../clients/python/examples/{example}.py",
            env!("CARGO_MANIFEST_DIR")
        );
        Program::start(command.args(["-u", &file, "Python"]))
    };
    let _entry = open(&cluster, 2, PATIENT)
        .register("web", "Rust")
        .wait()
        .expect("an entry");
    python("registry").wait_line("servers: Rust Python");

    let mut first = python("leader");
    let before = leader_token(&mut first);
    let mut second = Program::start(&mut cluster.command(2, sandbox::example("leader")));
    cluster.network().cut(&[1], &[2, 3]);
    first.wait_line("no longer the leader");
    let between = leader_token(&mut second);
    cluster.network().heal();
    drop(second);
    assert!(before < between && between < leader_token(&mut first));
}

fn connect(cluster: &Cluster) -> UnixStream {
    let address = SocketAddr::from_abstract_name("corosync-admin").expect("a name");
    let socket = cluster
        .network()
        .node(1)
        .enter(|| UnixStream::connect_addr(&address))
        .expect("a connection");
    socket.set_read_timeout(Some(HANG)).expect("an option");
    socket
}

/// Opens a session with a chunked body, and waits for a lock.
fn lock_by_hand(mut socket: &UnixStream, name: &str) {
    let claim = format!(r#"{{"request": "claim", "id": 1, "kind": "lock", "name": "{name}"}}"#);
    let head = "POST /v1/session?timeout_ms=60000 HTTP/1.1\r\ntransfer-encoding: chunked";
    let request = format!("{head}\r\n\r\n{:x}\r\n\n{claim}\n\r\n", claim.len() + 2);
    socket.write_all(request.as_bytes()).expect("sent");
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
    assert!(
        lines.any(|line| line.contains("granted")),
        "no grant of {name}"
    );
}

fn only_a_hang_up_ends_a_session_at_once() {
    let cluster = cluster();
    // A broken chunk, the end of the body, and bytes behind that.
    for tail in ["zz\r\n", "0\r\n\r\n", "0\r\n\r\n\r\n"] {
        let mut socket = connect(&cluster);
        lock_by_hand(&socket, "a");
        socket.write_all(tail.as_bytes()).expect("sent");
        socket.shutdown(Shutdown::Write).expect("half closed");
        let rival = |seconds| {
            shell(
                &cluster,
                2,
                &format!("corosyncctl lock --timeout {seconds} a -- true; echo status $?"),
            )
            .wait_word("status")
        };
        assert_eq!(rival(1), "73", "{tail:?}");
        drop(socket);
        assert_eq!(rival(25), "0", "{tail:?}");
    }
}

fn sessions_that_connect_in_a_burst_all_open() {
    let cluster = cluster();
    let sockets: Vec<_> = (0..60).map(|_| connect(&cluster)).collect();
    thread::scope(|scope| {
        for (index, socket) in sockets.iter().enumerate() {
            scope.spawn(move || lock_by_hand(socket, &index.to_string()));
        }
    });
}

fn names_belong_to_their_user() {
    let users = "[[uidgid]]\nuid = 65534\nmay = \"use\"\n[[uidgid]]\nuid = 1\nmay = \"read\"\n";
    let cluster = Cluster::start(Spec {
        totem: Spec::with_quorum().totem + users,
        ..Spec::with_quorum()
    });
    let run = |uid: u32, arguments: &str| {
        let user = format!("setpriv --reuid {uid} --regid {uid} --clear-groups");
        // The build directory may be closed to other users.
        let script =
            format!("exec {user} /proc/self/fd/3 {arguments} 2>&1 3<$(command -v corosyncctl)");
        shell(&cluster, 1, &script)
    };
    let mut user = run(65534, "lock job -- sh -c 'echo mine; exec sleep 1000'");
    user.wait_line("mine");
    let _own = open(&cluster, 2, PATIENT)
        .try_lock("job")
        .wait()
        .expect("root has another name");
    for (uid, arguments, answer) in [
        (65534, "lock --owner root other -- true", "only root may"),
        (
            0,
            "lock -n --owner nobody job -- true",
            "is held by process",
        ),
        (0, "lock -n --owner 65534 job -- true", "is held by process"),
        (0, "lock -n --owner nobdy job -- true", "is no user"),
        (1, "lock job -- true", "may not have a session"),
        (1, "claims --owner '*'", "nobody"),
        (4002, "lock job -- true", "may not ask the daemon"),
    ] {
        run(uid, arguments).wait(answer, |line| line.contains(answer).then_some(()));
    }
}

fn limits_are_named_and_full_quotas_pass_through_the_sync() {
    let cluster = cluster();
    let is_limit = |error: &SessionError| matches!(error, SessionError::Refused(it) if it.kind == ErrorKind::LimitExceeded);
    let sessions = [1, 2, 3].map(|node| open(&cluster, node, PATIENT));
    let mut guards = Vec::new();
    for (node, session) in sessions.iter().enumerate() {
        let calls: Vec<_> = (0..4_000)
            .map(|index| session.lock(&format!("{node}/{index}")))
            .collect();
        for call in calls {
            match call.wait() {
                Ok(guard) => guards.push(guard),
                Err(error) => assert!(is_limit(&error), "{error}"),
            }
        }
    }
    assert!((9_000..12_000).contains(&guards.len()), "{}", guards.len());
    let wait_for = |count| {
        let query = ClaimQuery {
            state: Some(ClaimState::Held),
            ..ClaimQuery::default()
        };
        let listed = || {
            sessions[1]
                .claims(query.clone())
                .wait()
                .ok()
                .filter(|list| list.claims.len() == count)
        };
        assert!(eventually(HANG, listed).is_some(), "{count} claims");
    };
    cluster.network().cut(&[1], &[2, 3]);
    wait_for(guards.len() / 3 * 2);
    cluster.network().heal();
    wait_for(guards.len());
    assert!(guards.iter().all(|guard| guard.is_held()));
    drop(guards);
    wait_for(0);
}

pub(crate) fn what_cannot_be_safe_is_refused_with_its_reason() {
    let without_provider = Cluster::start(Spec {
        nodes: 1,
        ..Spec::default()
    });
    let session = open(&without_provider, 1, PATIENT);
    let error = session.lock("job").wait().expect_err("no quorum provider");
    assert!(error.to_string().contains("quorum.provider"), "{error}");
    assert!(session.register("web", "").wait().is_ok());

    let mut pair = Cluster::start(Spec {
        nodes: 2,
        totem: Spec::with_quorum().totem + "two_node = true\n",
        ..Spec::default()
    });
    let session = open(&pair, 1, Duration::from_secs(3));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    let guard = runtime.block_on(session.lock("job")).expect("the lock");
    let before = guard.token();
    // Each node has quorum now.
    pair.network().cut(&[1], &[2]);
    guard.lost().wait().expect("no fork");
    drop(guard);
    let names_two_node = |list: Result<Watched<Claims>, _>| match list.expect("a list") {
        Watched::Known(list) => list
            .obstacle
            .is_some_and(|it| it.message.contains("two_node")),
        Watched::Unknown(_) => false,
    };
    assert!(
        session
            .watch_claims(ClaimQuery::default())
            .any(names_two_node)
    );
    shell(&pair, 1, "corosyncctl lock -n job -- true; echo $?").wait_line("3");
    pair.node_mut(2).kill();
    let said = shell(&pair, 1, "corosyncctl claims 2>&1").whole_output();
    follow_on(&pair, 1, &said.join("\n"), &Remedy::ForceLocks);
    assert!(
        session
            .lock_within("job", HANG)
            .wait()
            .expect("the lock")
            .token()
            > before
    );
}

/// A `session-client`.
struct Client {
    node: NodeNumber,
    program: Program,
}

struct Run {
    cluster: Cluster,
    clients: Vec<Client>,
    clients_per_node: u64,
    /// Faults last this many times as long, so that they reach the shipped timeouts.
    scale: u32,
    random: fastrand::Rng,

    tenures: Vec<Tenure>,
    losses: usize,
}

fn histories_of_100_contenders_are_linearizable() {
    let number = |name, default| {
        env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (seconds, seed) = (number("SESSIONS_SECONDS", 1), number("SESSIONS_SEED", 1));
    let random = fastrand::Rng::with_seed(seed);
    let is_shipped = seed.is_multiple_of(2);
    let mut run = Run {
        cluster: if is_shipped {
            Cluster::start(Spec::with_quorum().shipped())
        } else {
            cluster()
        },
        scale: if is_shipped { 2 } else { 1 },
        clients: Vec::new(),
        clients_per_node: number("SESSIONS_CLIENTS", 34),
        random,

        tenures: Vec::new(),
        losses: 0,
    };
    for _ in 0..run.clients_per_node {
        (1..=3).for_each(|node| run.start(node));
    }
    run.await_progress();
    let judge = QueueJudge::start(&run.cluster, "history");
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

    while let Some(client) = run.clients.pop() {
        run.kill(client);
    }
    let pairs = judge.finish();
    println!(
        "{faults} faults; {} holders, {} lost the lock; {pairs} pairs of waiters in order",
        run.tenures.len(),
        run.losses
    );
    let verdict = histories::check_lock(&run.tenures);
    verdict.unwrap_or_else(|story| panic!("seed {seed}: {story}"));
    assert!(run.losses > 0, "no fault has hit a holder");
    assert!(pairs > 0, "no waiters were seen");
}

const KINDS: u32 = 10;

impl Run {
    /// While this file exists, a holder on the node does not release the lock.
    fn mark(node: NodeNumber) -> PathBuf {
        sandbox::root().join(format!("fault.{node}"))
    }

    fn start(&mut self, node: NodeNumber) {
        let mut command = self
            .cluster
            .command(node, sandbox::program("session-client"));
        let program = Program::start(command.arg(Self::mark(node)));
        self.clients.push(Client { node, program });
    }

    /// Waits until each client has completed another call, so no waiter starves.
    fn await_progress(&mut self) {
        let before: Vec<_> = self
            .clients
            .iter_mut()
            .map(|client| client.program.history().len())
            .collect();
        for (client, before) in self.clients.iter_mut().zip(before) {
            let is_progress = |line: &String| line.starts_with("acquired");
            let progress = eventually(HANG, || {
                client.program.history()[before..]
                    .iter()
                    .any(is_progress)
                    .then_some(())
            });
            assert!(
                progress.is_some(),
                "a client on node {} starves: {}",
                client.node,
                client.program.process().log()
            );
        }
    }

    /// Causes a fault on the node of the holder, and ends it.
    fn strike(&mut self, kind: u32, is_long: bool) {
        let node = self.random.u8(1..=3);
        fs::write(Self::mark(node), "").expect("write a file");
        let marked = now_ns();
        let holds = |client: &mut Client| {
            // The last line of an earlier holder is older than the mark.
            let is_recent = |line: &String| {
                line.strip_prefix("held ")
                    .is_some_and(|time| time.parse::<u64>().is_ok_and(|time| time > marked))
            };
            client.node == node && client.program.history().last().is_some_and(is_recent)
        };
        let holder = eventually(HANG, || self.clients.iter_mut().position(holds))
            .expect("the node gets the lock");
        // There is no event to wait for: the checker examines this time.
        let length = Duration::from_millis(if is_long {
            5500
        } else {
            self.random.u64(50..7000)
        }) * self.scale;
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
                let client = self.clients.remove(holder);
                self.start(client.node);
                self.kill(client);
            }
            4 => {
                // The holder and ten others are frozen. All the rest must be served meanwhile.
                let mut frozen = vec![self.clients.remove(holder)];
                for _ in 0..10 {
                    let index = self.random.usize(..self.clients.len());
                    frozen.push(self.clients.remove(index));
                }
                frozen
                    .iter_mut()
                    .for_each(|it| it.program.process().signal(Signal::STOP));
                fs::remove_file(Self::mark(node)).expect("remove a file");
                self.await_progress();
                frozen
                    .iter_mut()
                    .for_each(|it| it.program.process().signal(Signal::CONT));
                return self.clients.extend(frozen);
            }
            5 => {
                for node in 1..=3 {
                    self.cluster.node_mut(node).kill();
                }
                for node in 1..=3 {
                    self.cluster.start_node(node);
                }
            }
            6 => self.replace_machines(&[node]),
            7 => self.replace_machines(&[1, 2, 3]),
            8 => {
                fs::remove_file(Self::mark(node)).expect("remove a file");
                return self.force_stale_node(node);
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

    /// Ends a daemon with its clients, as a power loss does.
    fn switch_off(&mut self, node: NodeNumber) {
        self.cluster.node_mut(node).kill();
        while let Some(index) = self.clients.iter().position(|client| client.node == node) {
            let client = self.clients.remove(index);
            self.kill(client);
        }
    }

    fn switch_on(&mut self, node: NodeNumber) {
        self.cluster.start_node(node);
        self.cluster.node_mut(node).wait_ready();
        (0..self.clients_per_node).for_each(|_| self.start(node));
    }

    /// These nodes lose their disks. If all do, that is a restore from a backup.
    fn replace_machines(&mut self, nodes: &[NodeNumber]) {
        for &node in nodes {
            self.switch_off(node);
            self.cluster.node(node).lose_state();
        }
        nodes.iter().for_each(|node| self.switch_on(*node));
        self.cluster.wait_ring(&[1, 2, 3]);
    }

    /// A node misses the grants of the others, and is forced when those are off.
    fn force_stale_node(&mut self, node: NodeNumber) {
        let others = [node % 3 + 1, (node + 1) % 3 + 1];
        self.switch_off(node);
        self.await_progress();
        for other in others {
            self.switch_off(other);
        }
        self.switch_on(node);
        force(&self.cluster, node);
        self.await_progress();
        // Together, they could form a second partition with quorum.
        let mut members = vec![node];
        for other in others {
            self.switch_on(other);
            members.push(other);
            self.cluster.wait_ring(&members);
        }
    }

    /// Kills a client, and takes its history.
    fn kill(&mut self, Client { mut program, .. }: Client) {
        assert!(
            program.process().is_running(),
            "a client has failed: {}",
            program.process().log()
        );
        program.process().signal(Signal::KILL);

        for line in program.whole_output() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["acquired", token, time] => {
                    let (token, start) = (
                        token.parse().expect("a token"),
                        time.parse().expect("a time"),
                    );
                    self.tenures.push(Tenure {
                        token,
                        start,
                        end: start,
                    });
                }
                ["lost"] => self.losses += 1,
                ["held", time] => {
                    self.tenures.last_mut().expect("a tenure").end = time.parse().expect("a time");
                }
                _ => panic!("a client has printed {line:?}"),
            }
        }
    }
}
