//! The Rust client with a real daemon: wrong and rare uses of the interface. Each call must return
//! the documented error, and nothing may crash or hang. `system_evs` tests the same for libevs.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    CsError, Error, Guarantee, cmap,
    cpg::{ATOMIC_MESSAGE_BYTES_MAX, AsyncClient, Client, Event, Events, GroupName},
    evs,
    reconnect::Backoff,
};
use lab::{Cluster, Flavour, HANG, Spec, sandbox, system_tests};
use rustix::process::{Pid, WaitOptions, waitpid};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] names_and_lists_beyond_the_limits_are_refused,
        [] messages_of_no_bytes_of_the_most_and_of_one_more,
        [] a_join_ends_a_single_attempt_at_a_large_message,
        [] what_one_clone_has_finalised_is_disconnected_for_all,
        [] a_client_may_end_its_own_connection_when_it_gets_an_event,
        [] a_child_is_told_that_the_connection_is_its_parents_and_may_have_its_own,
        [] signals_do_not_disturb_threads,
        [] signals_do_not_disturb_tasks,
        [] a_daemon_that_dies_is_a_disconnection_and_the_next_one_is_as_good,
        [] large_messages_for_many_clients_are_whole_and_let_queries_pass,
    ]
}

/// Runs `act` on the only node of a new cluster.
fn alone<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    let cluster = cluster();
    cluster.network().node(1).enter(act)
}

/// Always our daemon, because Debian's corosync has no evs service.
fn cluster() -> Cluster {
    Cluster::start(Spec {
        flavour: Flavour::Ours,
        nodes: 1,
        ..Spec::default()
    })
}

fn group() -> GroupName {
    GroupName::new(b"hostile").expect("short")
}

fn joined() -> Client {
    let client = Client::connect_within(None, HANG).expect("connected");
    client.join(group()).expect("joined");
    assert!(matches!(event(&client), Event::ConfigurationChange { .. }));
    client
}

async fn task_joined() -> (AsyncClient, Events) {
    let (client, mut events) = Backoff::within(HANG)
        .run_async(|| AsyncClient::connect(None))
        .await
        .expect("connected");
    client.join(group()).await.expect("joined");
    assert!(matches!(
        task_event(&mut events).await,
        Event::ConfigurationChange { .. }
    ));
    (client, events)
}

fn event(client: &Client) -> Event {
    client
        .dispatch(Some(HANG))
        .expect("alive")
        .expect("in time")
}

async fn task_event(events: &mut Events) -> Event {
    let next = tokio::time::timeout(HANG, events.next())
        .await
        .expect("in time");
    next.expect("not over").expect("alive")
}

fn message(event: Event) -> Vec<u8> {
    match event {
        Event::Deliver { message, .. } => message.to_vec(),
        other => panic!("{other:?}"),
    }
}

fn run(act: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(act);
}

fn names_and_lists_beyond_the_limits_are_refused() {
    alone(|| {
        assert!(GroupName::new(&[b'x'; GroupName::BYTES_MAX]).is_some());
        assert!(GroupName::new(&[b'x'; GroupName::BYTES_MAX + 1]).is_none());
        // The service accepts names of this length, which C programs can use.
        let longest = Client::connect(None).expect("connected");
        longest
            .join(GroupName::new(&[b'x'; GroupName::BYTES_MAX]).expect("short"))
            .expect("joined");

        let map = cmap::Client::connect(None).expect("connected");
        for key in [
            "",
            "ab",
            &"k".repeat(256),
            &"k".repeat(100_000),
            "no spaces",
        ] {
            let refused = map.set(key, cmap::Value::U8(1));
            assert!(
                matches!(refused, Err(Error::Service(CsError::NameTooLong))),
                "{key}: {refused:?}"
            );
            let found = map.get(key);
            assert!(
                matches!(found, Err(Error::Service(CsError::NotExist))),
                "{key}: {found:?}"
            );
        }

        let client = evs::Client::connect(None).expect("connected");
        let groups: Vec<evs::Group> = (0..1100_u32).map(numbered).collect();
        let too_many = |result| matches!(result, Err(Error::Service(CsError::TooManyGroups)));
        let most = evs::CALL_GROUPS_MAX;
        client.join(&[]).expect("nothing to do");
        assert!(too_many(client.join(&groups[..=most])));
        assert!(too_many(client.multicast_to(
            &groups[..=most],
            Guarantee::Safe,
            &b"x"[..]
        )));
        let endless: Vec<evs::Group> = (0..100_000).map(numbered).collect();
        assert!(matches!(client.join(&endless), Err(Error::TooBig { .. })));
        assert!(matches!(
            client.leave(&groups[..1]),
            Err(Error::Service(CsError::NotExist))
        ));
        let refused = groups
            .chunks(most)
            .position(|some| too_many(client.join(some)));
        assert_eq!(refused, Some(1000 / most), "a thousand, and none more");
        client.leave(&groups[..most]).expect("left");
        client
            .multicast(Guarantee::Agreed, &b"x"[..])
            .expect("as good as before");

        run(async {
            let (client, _events) = evs::AsyncClient::connect(None).await.expect("connected");
            assert!(too_many(client.join(&groups[..=most]).await));
            client
                .join(&groups[..most])
                .await
                .expect("as good as before");
        });
    });
}

fn numbered(number: u32) -> evs::Group {
    let mut bytes = [0; evs::Group::BYTES];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    evs::Group(bytes)
}

fn messages_of_no_bytes_of_the_most_and_of_one_more() {
    let most = ATOMIC_MESSAGE_BYTES_MAX;
    let pattern =
        |bytes: usize| -> Vec<u8> { (0..bytes).map(|place| (place % 251) as u8).collect() };
    alone(|| {
        let client = joined();
        for bytes in [0, 1, most - 1, most, most + 1] {
            client
                .multicast(Guarantee::Safe, &pattern(bytes))
                .expect("sent");
            assert!(message(event(&client)) == pattern(bytes), "{bytes} bytes");
        }
        let in_one_piece = client.try_multicast(Guarantee::Safe, &pattern(most + 1));
        assert!(
            matches!(in_one_piece, Err(Error::TooBig { max, .. }) if max == most),
            "{in_one_piece:?}"
        );

        client.finalize().expect("ended");

        let nodes = evs::Client::connect(None).expect("connected");
        nodes.join(&[numbered(1)]).expect("joined");
        for bytes in [0, evs::PAYLOAD_BYTES_MAX] {
            nodes
                .multicast(Guarantee::Safe, pattern(bytes))
                .expect("sent");
            let delivered = loop {
                match nodes.dispatch(Some(HANG)).expect("alive").expect("in time") {
                    evs::Event::Deliver { message, .. } => break message,
                    evs::Event::Configuration(_) => {}
                }
            };
            assert!(delivered == pattern(bytes), "{bytes} bytes");
        }
        let refused = nodes.multicast(Guarantee::Safe, pattern(evs::PAYLOAD_BYTES_MAX + 1));
        assert!(matches!(refused, Err(Error::TooBig { .. })), "{refused:?}");

        run(async {
            let (client, mut events) = task_joined().await;
            for bytes in [0, most, most + 1] {
                client
                    .multicast(Guarantee::Agreed, pattern(bytes))
                    .await
                    .expect("sent");
                assert!(
                    message(task_event(&mut events).await) == pattern(bytes),
                    "{bytes} bytes"
                );
            }
        });
    });
}

/// A member on another node joins and leaves until it has hit a message.
fn a_join_ends_a_single_attempt_at_a_large_message() {
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        nodes: 2,
        token_ms: Some(5_000),
        ..Spec::default()
    });
    let network = cluster.network();
    let client = network.node(1).enter(joined);
    let delivered = || loop {
        if let Event::Deliver { message, .. } = event(&client) {
            break message;
        }
    };
    let visit = || {
        let visitor = Client::connect_within(None, HANG).expect("connected");
        match visitor.join(group()) {
            Ok(()) => drop(event(&visitor)),
            // The daemon has not removed the previous visitor yet.
            Err(error) => assert_eq!(error.code(), CsError::Exist),
        }
    };
    let send_until_it_fails = || {
        let large = vec![1; 8_000_000];
        let start = Instant::now();
        loop {
            assert!(start.elapsed() < HANG, "no attempt has failed");
            match client.multicast_once(Guarantee::Agreed, &large) {
                Ok(()) => assert!(delivered() == large),
                Err(Error::Service(CsError::TryAgain)) => {}
                Err(error) => break error,
            }
        }
    };
    let error = thread::scope(|scope| {
        let sender = scope.spawn(send_until_it_fails);
        while !sender.is_finished() {
            network.node(2).enter(visit);
        }
        sender.join().expect("it ends")
    });
    assert_eq!(error.code(), CsError::Interrupt);
    client
        .multicast_once(Guarantee::Agreed, b"next")
        .expect("sent");
    assert_eq!(delivered(), &b"next"[..]);
}

fn large_messages_for_many_clients_are_whole_and_let_queries_pass() {
    // The daemon copies each message 60 times. All together are below its limit for unread events.
    const PROGRAMS: usize = 60;
    const MESSAGES: u8 = 4;
    alone(|| {
        let connect = || evs::Client::connect(None).expect("connected");
        let group = numbered(1);
        let programs: Vec<evs::Client> = (0..PROGRAMS).map(|_| connect()).collect();
        programs
            .iter()
            .for_each(|program| program.join(&[group]).expect("joined"));
        let (sender, map) = (connect(), cmap::Client::connect(None).expect("connected"));
        let longest = thread::scope(|scope| {
            let reader = scope.spawn(move || {
                for number in 0..MESSAGES {
                    let message = vec![number; 1_000_000];
                    sender
                        .multicast_to(&[group], Guarantee::Agreed, message)
                        .expect("sent");
                }
                let next = |program: &evs::Client| loop {
                    match program
                        .dispatch(Some(HANG))
                        .expect("alive")
                        .expect("in time")
                    {
                        evs::Event::Deliver { message, .. } => break message,
                        evs::Event::Configuration(_) => {}
                    }
                };
                for program in &programs {
                    assert!((0..MESSAGES).all(|number| next(program) == vec![number; 1_000_000]));
                }
            });
            let mut longest = Duration::ZERO;
            while !reader.is_finished() {
                let start = Instant::now();
                map.get("totem.version").expect("it is always there");
                longest = longest.max(start.elapsed());
            }
            longest
        });
        println!("the longest answer to another program took {longest:?}");
    });
}

fn what_one_clone_has_finalised_is_disconnected_for_all() {
    alone(|| {
        run(async {
            let (client, mut events) = task_joined().await;
            let clone = client.clone();
            client.finalize().await.expect("ended");
            assert!(matches!(clone.local_get().await, Err(Error::Disconnected)));
            assert!(matches!(
                clone.join(group()).await,
                Err(Error::Disconnected)
            ));
            let sent = clone.multicast(Guarantee::Agreed, &b"late"[..]).await;
            assert!(matches!(sent, Err(Error::Disconnected)), "{sent:?}");
            while events.next().await.expect("an end").is_ok() {}
            assert!(events.next().await.is_none());
            assert!(matches!(clone.finalize().await, Err(Error::Disconnected)));
        });
    });
}

fn a_client_may_end_its_own_connection_when_it_gets_an_event() {
    alone(|| {
        let client = joined();
        for number in 0..3_u8 {
            client
                .multicast(Guarantee::Agreed, &[number])
                .expect("sent");
        }
        assert_eq!(message(event(&client)), [0]);
        client.finalize().expect("ended with events unread");

        run(async {
            let (client, mut events) = task_joined().await;
            for number in 0..3_u8 {
                client
                    .multicast(Guarantee::Agreed, vec![number])
                    .await
                    .expect("sent");
            }
            let mut client = Some(client);
            let mut told = 0;
            while let Some(Ok(_)) = events.next().await {
                told += 1;
                if let Some(client) = client.take() {
                    client.finalize().await.expect("ended");
                }
            }
            assert!((1..=4).contains(&told), "{told} events and the end");
            // The program does not read its events any more.
            let (client, events) = task_joined().await;
            drop(events);
            client
                .multicast(Guarantee::Agreed, &b"unread"[..])
                .await
                .expect("sent");
            client.finalize().await.expect("ended");
        });
    });
}

fn a_child_is_told_that_the_connection_is_its_parents_and_may_have_its_own() {
    alone(|| {
        let client = joined();
        in_a_child(|| {
            assert!(matches!(client.local_get(), Err(Error::Forked)));
            assert!(matches!(
                client.multicast(Guarantee::Agreed, b"x"),
                Err(Error::Forked)
            ));
            assert!(matches!(
                client.try_multicast(Guarantee::Agreed, b"x"),
                Err(Error::Forked)
            ));
            assert!(matches!(client.dispatch(None), Err(Error::Forked)));
            assert_eq!(Error::Forked.code(), CsError::BadHandle);
            let own = Client::connect(None).expect("connected");
            own.join(group()).expect("joined");
            let Event::ConfigurationChange { members, .. } = event(&own) else {
                panic!("not joined")
            };
            assert_eq!(members.len(), 2, "parent and child");
            own.multicast(Guarantee::Safe, b"of the child")
                .expect("sent");
            assert_eq!(message(event(&own)), b"of the child");
        });
        assert!(
            matches!(event(&client), Event::ConfigurationChange { .. }),
            "it has joined"
        );
        assert_eq!(message(event(&client)), b"of the child");
        assert!(
            matches!(event(&client), Event::ConfigurationChange { .. }),
            "it has gone"
        );
        client
            .multicast(Guarantee::Safe, b"of the parent")
            .expect("sent");
        assert_eq!(message(event(&client)), b"of the parent");
        client.finalize().expect("ended");

        run(async {
            let (client, mut events) = task_joined().await;
            in_a_child(|| {
                let asked = poll_once(client.local_get());
                assert!(
                    matches!(asked, Poll::Ready(Err(Error::Forked))),
                    "{asked:?}"
                );
                let sent = poll_once(client.multicast(Guarantee::Agreed, &b"x"[..]));
                assert!(matches!(sent, Poll::Ready(Err(Error::Forked))), "{sent:?}");
                let next = poll_once(events.next());
                assert!(
                    matches!(next, Poll::Ready(Some(Err(Error::Forked)))),
                    "{next:?}"
                );
            });
            client
                .multicast(Guarantee::Safe, &b"of the parent"[..])
                .await
                .expect("sent");
            assert_eq!(message(task_event(&mut events).await), b"of the parent");
        });
    });
}

/// Runs `act` in a forked process, and waits until that has succeeded.
fn in_a_child(act: impl FnOnce()) {
    // SAFETY: the child has only this thread, so it must not wait for a lock that another thread
    // held at the fork. No other thread prints then, glibc makes its allocator usable after a fork,
    // and the child ends with `_exit`.
    let pid = unsafe { libc::fork() };
    assert!(pid >= 0, "fork");
    if pid == 0 {
        let went_well = catch_unwind(AssertUnwindSafe(act)).is_ok();
        // SAFETY: ends this process, with nothing of the parent's undone.
        unsafe { libc::_exit(i32::from(!went_well)) }
    }
    let (_, status) = waitpid(Pid::from_raw(pid), WaitOptions::empty())
        .expect("a child")
        .expect("it has ended");
    assert_eq!(status.exit_status(), Some(0), "the child's asserts");
}

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

fn signals_do_not_disturb_threads() {
    alone(|| {
        under_signals(|| {
            for round in 0..20_u32 {
                let client = joined();
                for number in 0..50_u32 {
                    let bytes = (round * 50 + number).to_le_bytes();
                    client.multicast(Guarantee::Safe, &bytes).expect("sent");
                    assert_eq!(message(event(&client)), bytes);
                    assert_eq!(client.local_get().expect("an answer"), 1);
                }
                assert_eq!(
                    client
                        .dispatch(Some(Duration::from_millis(5)))
                        .expect("alive"),
                    None
                );
                client.finalize().expect("ended");
            }
        });
    });
}

fn signals_do_not_disturb_tasks() {
    alone(|| {
        under_signals(|| {
            run(async {
                for round in 0..20_u32 {
                    let (client, mut events) = task_joined().await;
                    for number in 0..50_u32 {
                        let bytes = (round * 50 + number).to_le_bytes();
                        client
                            .multicast(Guarantee::Safe, bytes.to_vec())
                            .await
                            .expect("sent");
                        assert_eq!(message(task_event(&mut events).await), bytes);
                    }
                    assert_eq!(client.local_get().await.expect("an answer"), 1);
                    client.finalize().await.expect("ended");
                }
            });
        });
    });
}

/// Runs `act` on a thread that receives frequent signals. They interrupt every blocking system
/// call.
fn under_signals(act: impl FnOnce() + Send) {
    extern "C" fn count(_: libc::c_int) {
        SIGNALS.fetch_add(1, Ordering::Relaxed);
    }
    static SIGNALS: AtomicU32 = AtomicU32::new(0);
    let handler: extern "C" fn(libc::c_int) = count;
    // SAFETY: zeros are a valid `sigaction`: no flags, so no SA_RESTART. The handler does nothing
    // but count.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as libc::sighandler_t;
        assert_eq!(
            libc::sigaction(libc::SIGUSR1, &raw const action, std::ptr::null_mut()),
            0
        );
    }
    let before = SIGNALS.load(Ordering::Relaxed);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let (start, started) = std::sync::mpsc::channel();
        let is_over = &is_over;
        let disturber = scope.spawn(move || {
            let target: libc::pthread_t = started.recv().expect("a thread");
            while !is_over.load(Ordering::Acquire) {
                // SAFETY: the thread has not ended before this is over.
                unsafe { libc::pthread_kill(target, libc::SIGUSR1) };
                thread::sleep(Duration::from_micros(300));
            }
        });
        // SAFETY: this thread.
        start
            .send(unsafe { libc::pthread_self() })
            .expect("the disturber waits");
        let outcome = catch_unwind(AssertUnwindSafe(act));
        is_over.store(true, Ordering::Release);
        disturber.join().expect("it ends");
        if let Err(panic) = outcome {
            std::panic::resume_unwind(panic);
        }
    });
    assert!(
        SIGNALS.load(Ordering::Relaxed) > before,
        "there were signals"
    );
}

fn a_daemon_that_dies_is_a_disconnection_and_the_next_one_is_as_good() {
    let mut cluster = cluster();
    let connect = |cluster: &Cluster| cluster.network().node(1).enter(joined);
    let client = connect(&cluster);
    let waiting = cluster
        .network()
        .node(1)
        .enter(|| Client::connect(None).expect("connected"));
    let waiter = thread::spawn(move || waiting.dispatch(None));
    cluster.node_mut(1).kill();
    let waited = waiter.join().expect("no panic");
    assert!(matches!(waited, Err(Error::Disconnected)), "{waited:?}");
    for _ in 0..2 {
        assert!(matches!(client.dispatch(None), Err(Error::Disconnected)));
        assert!(matches!(client.local_get(), Err(Error::Disconnected)));
        assert!(matches!(client.leave(group()), Err(Error::Disconnected)));
        assert!(matches!(
            client.multicast(Guarantee::Agreed, b"x"),
            Err(Error::Disconnected)
        ));
        assert!(matches!(
            client.try_multicast(Guarantee::Agreed, b"x"),
            Err(Error::Disconnected)
        ));
    }
    let refused = cluster
        .network()
        .node(1)
        .enter(|| Client::connect(None).map(drop));
    assert!(matches!(refused, Err(Error::NotRunning(_))), "{refused:?}");

    cluster.start_node(1);
    let next = connect(&cluster);
    next.multicast(Guarantee::Safe, b"again").expect("sent");
    assert_eq!(message(event(&next)), b"again");
    // A connection to the old daemon is not valid for the new one.
    assert!(matches!(client.local_get(), Err(Error::Disconnected)));
    assert!(matches!(client.finalize(), Err(Error::Disconnected)));
}
