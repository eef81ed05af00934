//! Connections: the handshake, descriptors, and what dead daemons leave behind.

use std::{
    fs,
    net::Shutdown,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
};

use corosync_client::Error;
use ipc::server::Server;
use rustix::{
    io::Errno,
    net::SocketFlags,
    process::{Resource, Rlimit, getrlimit, setrlimit},
    thread::set_thread_res_uid,
};

use super::*;

#[test]
fn clients_without_a_valid_hello_get_nothing() {
    let limits = Limits {
        handshake_timeout: Duration::from_secs(1),
        ..Limits::default()
    };
    let (_daemon, instance, good) = world("handshake", limits);
    let mut silent = Raw::dial(&instance);
    let mut slow = Raw::dial(&instance);
    slow.write_all(&Raw::hello(1_048_576)[..10]).expect("room");
    let mut wrong = Raw::dial(&instance);
    wrong.write_all(&[7; 24]).expect("room");
    for stream in [&mut silent, &mut slow, &mut wrong] {
        let mut rest = Vec::new();
        let closed = stream.read_to_end(&mut rest);
        assert!(
            closed.is_ok()
                || closed.is_err_and(|e| e.kind() == std::io::ErrorKind::ConnectionReset)
        );
        assert_eq!(rest, b"", "no answer");
    }
    works(&good);
}

#[test]
fn a_hello_may_come_in_pieces_but_not_ask_for_more_than_there_is() {
    let limits = Limits {
        handshake_timeout: Duration::from_secs(60),
        ..Limits::default()
    };
    let (daemon, instance, good) = world("pieces", limits);
    let huge = Raw::greet(Raw::dial(&instance), &Raw::hello(u32::MAX));
    assert_eq!(huge.welcome[16..20], (-90_i32).to_le_bytes(), "EMSGSIZE");
    assert!(huge.welcome[20..].iter().all(|byte| *byte == 0));
    // A hello in two pieces is accepted if it is complete before the timeout.
    let mut pieces = Raw::dial(&instance);
    let hello = Raw::hello(1_048_576);
    pieces.write_all(&hello[..5]).expect("room");
    works(&good);
    let mut pieces = Raw::greet(pieces, &hello[5..]);
    assert_eq!(pieces.welcome[16..20], [0; 4]);
    pieces.finish();
    drop((huge, pieces));
    daemon.gone();
    works(&good);
}

#[test]
fn leftovers_of_dead_daemons_are_removed_and_nothing_else() {
    let mut dead = Command::new("true").spawn().expect("it starts");
    let pid = dead.id();
    dead.wait().expect("it ends");
    let directory = |pid: u32, tail: &str| PathBuf::from(format!("/dev/shm/qb-{pid}-1-1-{tail}"));
    let (stale, foreign, alive) = (
        directory(pid, "aaaaaa"),
        directory(pid, "bbbbbb"),
        directory(std::process::id(), "cccccc"),
    );
    fs::create_dir(&alive).expect("made");
    // The servers of other tests remove leftovers, too, and a directory without files at once. So
    // it gets its name last.
    let unnamed = PathBuf::from(format!("/dev/shm/{}", instance("unnamed")));
    for (made, file) in [
        (&stale, "qb-request-cpg-header"),
        (&foreign, "qb-request-other-header"),
    ] {
        fs::create_dir(&unnamed).expect("made");
        fs::write(unnamed.join(file), b"x").expect("written");
        fs::rename(&unnamed, made).expect("renamed");
    }
    let _server =
        Server::bind(settings(&instance("leftovers"), Transport::SharedMemory)).expect("free");
    wait_until("the removal", || !stale.exists());
    let found = [&stale, &foreign, &alive].map(|made| made.exists());
    for made in [&stale, &foreign, &alive] {
        let _ = fs::remove_dir_all(made);
    }
    assert_eq!(found, [false, true, true]);
}

#[test]
fn descriptors_and_files_are_back_after_many_clients() {
    alone("descriptors_and_files_are_back_after_many_clients", || {
        let (daemon, instance, good) = world("churn", Limits::default());
        let prefix = format!("qb-{}-", std::process::id());
        let place = format!(
            "/dev/shm/corosync-{0}/{0}",
            rustix::process::geteuid().as_raw()
        );
        let used = || {
            let descriptors = fs::read_dir("/proc/self/fd").expect("there").count();
            let directories = fs::read_dir(&place).into_iter().flatten().flatten();
            let own = directories
                .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
            (descriptors, own.count())
        };
        works(&good);
        let before = used();
        for round in 0..200 {
            let mut bad = Raw::connect(&instance);
            match round % 4 {
                0 => bad.stream.shutdown(Shutdown::Both).expect("open"),
                1 => bad.open(Ring::Request, "header").set_len(0).expect("cut"),
                2 => bad.put(Ring::Request, "header", SEMAPHORE, 5),
                _ => bad.request(&Request::Join {
                    group: Some(group()),
                    pid: 7,
                    flags: 0,
                }),
            }
            let _ = bad.stream.write_all(&[0]);
            drop(bad);
            daemon.gone();
        }
        for _ in 0..100 {
            drop(Raw::dial(&instance));
        }
        works(&good);
        wait_until("the end of all connections", || used() == before);
    });
}

#[test]
fn without_descriptors_clients_wait_and_are_served_afterwards() {
    alone(
        "without_descriptors_clients_wait_and_are_served_afterwards",
        || {
            let instance = instance("descriptors");
            let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
            let socket = || rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None);
            let sockets: Vec<_> = (0..20).map(|_| socket().expect("a socket")).collect();
            let limit = getrlimit(Resource::Nofile);
            let used = fs::read_dir("/proc/self/fd").expect("there").count() as u64;
            setrlimit(
                Resource::Nofile,
                Rlimit {
                    current: Some(used + 3),
                    maximum: limit.maximum,
                },
            )
            .expect("less");
            for socket in &sockets {
                rustix::net::connect(socket, &address(&format!("{instance}-cpg")))
                    .expect("it listens");
            }
            setrlimit(Resource::Nofile, limit).expect("as before");
            for socket in sockets {
                let raw = Raw::greet(UnixStream::from(socket), &Raw::hello(1_048_576));
                assert_eq!(raw.welcome[16..20], [0; 4], "accepted");
            }
        },
    );
}

#[test]
#[ignore = "needs root"]
fn a_flood_of_connects_keeps_nobody_out() {
    const TEST: &str = "a_flood_of_connects_keeps_nobody_out";
    alone(TEST, || {
        let instance = instance("flood");
        let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
        let address = address(&format!("{instance}-cpg"));
        // As libqb's clients do, without waiting for room in the queue.
        let dial = || {
            let flags = SocketFlags::NONBLOCK;
            let socket =
                rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
            rustix::net::connect(&socket, &address).map(|()| socket)
        };
        let (stop, ready) = (AtomicBool::new(false), std::sync::Barrier::new(3));
        std::thread::scope(|scope| {
            let flood = || {
                let nobody = rustix::fs::Uid::from_raw(65_534);
                set_thread_res_uid(nobody, nobody, nobody).expect("root may do that");
                ready.wait();
                let mut connected = 0;
                while !stop.load(Ordering::Relaxed) {
                    connected += u64::from(dial().is_ok());
                }
                connected
            };
            let floods = [scope.spawn(flood), scope.spawn(flood)];
            ready.wait();
            let mut refused = 0;
            for _ in 0..3 {
                let socket = loop {
                    match dial() {
                        Ok(socket) => break socket,
                        // pacemaker tries again after a second.
                        Err(Errno::AGAIN) => refused += 1,
                        Err(error) => panic!("{error}"),
                    }
                    std::thread::yield_now();
                };
                let stream = UnixStream::from(socket);
                stream.set_nonblocking(false).expect("a mode");
                stream.set_read_timeout(SOON).expect("a time");
                let raw = Raw::greet(stream, &Raw::hello(1_048_576));
                assert_eq!(raw.welcome[16..20], [0; 4], "accepted");
            }
            // This project's clients wait for room in the queue, so one attempt is enough.
            let connect = |_| {
                let start = Instant::now();
                Client::connect(Some(&instance)).map(|_| start.elapsed())
            };
            let waits: Result<Vec<_>, _> = (0..3).map(connect).collect();
            stop.store(true, Ordering::Relaxed);
            let connected = floods
                .map(|flood| flood.join().expect("no panic"))
                .iter()
                .sum::<u64>();
            println!("{connected} connections; root was refused {refused} times");
            println!(
                "clients that wait connected in {:?}",
                waits.expect("accepted")
            );
        });
    });
}

#[test]
#[ignore = "needs root"]
fn roots_next_cpg_client_gets_files_that_exist_already_unless_they_were_deleted() {
    alone(
        "roots_next_cpg_client_gets_files_that_exist_already_unless_they_were_deleted",
        || {
            let (_daemon, instance, good) = world("spare", Limits::default());
            let prefix = format!("qb-{}-0-0-", std::process::id());
            // A client is admitted after the next one's files are complete.
            let spare = || {
                let entries = fs::read_dir("/dev/shm/corosync-0/0").expect("there");
                let mut found = entries.flatten().map(|entry| entry.path());
                let is_spare = |path: &PathBuf| path.to_string_lossy().contains(&prefix);
                found.find(is_spare).expect("a spare directory")
            };
            works(&good);
            fs::remove_file(spare().join("qb-event-cpg-data")).expect("there");
            let next = Client::connect(Some(&instance)).expect("connected");
            assert_eq!(next.local_get().expect("an answer"), 1);
            let ready = spare();
            let raw = Raw::greet(Raw::dial(&instance), &Raw::hello(1_048_576));
            assert_eq!(raw.directory(), ready);
        },
    );
}

#[test]
fn a_second_daemon_of_the_same_name_does_not_start() {
    let instance = instance("twice");
    let _first = Server::bind(settings(&instance, Transport::SharedMemory)).expect("free");
    let second = Server::bind(settings(&instance, Transport::SharedMemory));
    assert!(matches!(second, Err(ipc::server::BindError::InUse { .. })));
    drop(second);
    assert!(matches!(
        Client::connect(Some("no-such-instance")),
        Err(Error::NotRunning(_))
    ));
}

/// Runs a test in its own process, so that no other test opens descriptors.
fn alone(test: &str, body: impl FnOnce()) {
    const INSIDE: &str = "IPC_TEST_ALONE";
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    let output = Command::new(std::env::current_exe().expect("a path"))
        .args([
            "--exact",
            &format!("hostile::connections::{test}"),
            "--nocapture",
            "--include-ignored",
        ])
        .env(INSIDE, "1")
        .output()
        .expect("it runs");
    // Without the indentation, `tests/run` would count the result of this test twice.
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .for_each(|line| println!("    {line}"));
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
