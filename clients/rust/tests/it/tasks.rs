//! Tests of `AsyncClient` and its events.

use std::time::Duration;

use corosync_client::{
    Error, Guarantee,
    cpg::{ATOMIC_MESSAGE_BYTES_MAX, AsyncClient, Event, Events, GroupName},
    reconnect::Backoff,
};
use ipc::server::Transport;
use tokio::time::timeout;

use crate::daemon::{Daemon, instance, settings};

const BOTH: [Transport; 2] = [Transport::SharedMemory, Transport::Socket];
const SOON: Duration = Duration::from_secs(20);

fn group() -> GroupName {
    GroupName::new(b"g").expect("short")
}

async fn joined(instance: &str) -> (AsyncClient, Events) {
    let (client, mut events) = AsyncClient::connect(Some(instance))
        .await
        .expect("it listens");
    client.join(group()).await.expect("a fresh client joins");
    assert!(matches!(
        next(&mut events).await,
        Event::ConfigurationChange { .. }
    ));
    (client, events)
}

async fn next(events: &mut Events) -> Event {
    timeout(SOON, events.next())
        .await
        .expect("in time")
        .expect("not over")
        .expect("alive")
}

async fn message(events: &mut Events) -> Vec<u8> {
    match next(events).await {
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

#[test]
fn a_task_joins_sends_receives_and_leaves() {
    run(async {
        for transport in BOTH {
            let instance = instance("task life");
            let daemon = Daemon::start(settings(&instance, transport));
            let (client, mut events) = joined(&instance).await;
            assert_eq!(client.local_get().await.expect("an answer"), 1);
            client
                .multicast(Guarantee::Safe, &b"hello"[..])
                .await
                .expect("sent");
            assert_eq!(message(&mut events).await, b"hello");
            let large = vec![7; 3 * ATOMIC_MESSAGE_BYTES_MAX];
            if transport == Transport::SharedMemory {
                client
                    .multicast(Guarantee::Agreed, large.clone())
                    .await
                    .expect("sent");
                assert!(message(&mut events).await == large);
            }
            client.leave(group()).await.expect("left");
            assert!(matches!(
                next(&mut events).await,
                Event::ConfigurationChange { .. }
            ));
            client.finalize().await.expect("an answer");
            let last = timeout(SOON, events.next()).await.expect("in time");
            assert!(matches!(last, Some(Err(Error::Disconnected))), "{last:?}");
            drop(daemon);
        }
    });
}

#[test]
fn a_multicast_waits_for_flow_control_and_is_not_sent_when_dropped() {
    run(async {
        let instance = instance("task flow");
        let daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
        let (client, mut events) = joined(&instance).await;
        daemon.with(|server| server.set_flow_control(2));
        {
            let dropped = client.multicast(Guarantee::Agreed, &b"dropped"[..]);
            tokio::pin!(dropped);
            // The multicast has tried to send and now waits. Other calls must still work.
            assert!(futures_poll_once(dropped.as_mut()).await.is_none());
        }
        let sender = client.clone();
        let later =
            tokio::spawn(async move { sender.multicast(Guarantee::Agreed, &b"later"[..]).await });
        tokio::task::yield_now().await;
        daemon.with(|server| server.set_flow_control(0));
        later.await.expect("no panic").expect("sent in the end");
        assert_eq!(message(&mut events).await, b"later");
    });
}

/// Polls a future once. `None`: it is pending.
async fn futures_poll_once<F: Future>(mut future: std::pin::Pin<&mut F>) -> Option<F::Output> {
    std::future::poll_fn(|context| match future.as_mut().poll(context) {
        std::task::Poll::Ready(output) => std::task::Poll::Ready(Some(output)),
        std::task::Poll::Pending => std::task::Poll::Ready(None),
    })
    .await
}

#[test]
fn a_task_that_sends_before_it_reads_loses_nothing() {
    run(async {
        let instance = instance("task eager");
        let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
        let (client, mut events) = joined(&instance).await;
        for number in 0..200_u32 {
            let mut large = vec![0; 100_000];
            large[..4].copy_from_slice(&number.to_le_bytes());
            timeout(SOON, client.multicast(Guarantee::Agreed, large))
                .await
                .expect("in time")
                .expect("sent");
        }
        for number in 0..200_u32 {
            assert_eq!(message(&mut events).await[..4], number.to_le_bytes());
        }
    });
}

#[test]
fn calls_of_one_task_do_not_take_events_from_another() {
    // The reader sleeps while the calls wait, and must be woken.
    run(async {
        let instance = instance("task waits");
        let daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
        let (client, mut events) = joined(&instance).await;
        let reader = tokio::spawn(async move {
            for number in 0..500_u32 {
                assert_eq!(message(&mut events).await, number.to_le_bytes());
            }
        });
        for number in 0..500_u32 {
            if number % 50 == 0 {
                daemon.with(|server| server.set_flow_control(2));
            }
            let sent = client.multicast(Guarantee::Agreed, number.to_le_bytes().to_vec());
            tokio::pin!(sent);
            if futures_poll_once(sent.as_mut()).await.is_none() {
                daemon.with(|server| server.set_flow_control(0));
                sent.await.expect("sent");
            }
        }
        timeout(SOON, reader)
            .await
            .expect("in time")
            .expect("all came in order");
    });
}

#[test]
fn a_call_that_is_dropped_does_not_confuse_the_next() {
    run(async {
        let instance = instance("task dropped");
        let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
        let (client, _events) = joined(&instance).await;
        for _ in 0..50 {
            {
                let dropped = client.membership_get(group());
                tokio::pin!(dropped);
                let _ = futures_poll_once(dropped.as_mut()).await;
            }
            assert_eq!(client.local_get().await.expect("its own answer"), 1);
        }
    });
}

#[test]
fn the_end_of_the_daemon_ends_the_events_and_a_new_session_begins() {
    run(async {
        for transport in BOTH {
            let instance = instance("task end");
            let daemon = Daemon::start(settings(&instance, transport));
            let (client, mut events) = joined(&instance).await;
            client
                .multicast(Guarantee::Agreed, &b"last words"[..])
                .await
                .expect("sent");
            assert_eq!(message(&mut events).await, b"last words");
            drop(daemon);
            let last = timeout(SOON, events.next()).await.expect("in time");
            assert!(matches!(last, Some(Err(Error::Disconnected))), "{last:?}");
            assert!(events.next().await.is_none());
            assert!(matches!(client.local_get().await, Err(Error::Disconnected)));
            assert!(matches!(
                client.multicast(Guarantee::Agreed, &b"x"[..]).await,
                Err(Error::Disconnected)
            ));

            let again = tokio::spawn({
                let instance = instance.clone();
                async move {
                    Backoff::default()
                        .run_async(|| AsyncClient::connect(Some(&instance)))
                        .await
                        .map(drop)
                }
            });
            tokio::task::yield_now().await;
            let _daemon = Daemon::start(settings(&instance, transport));
            timeout(SOON, again)
                .await
                .expect("in time")
                .expect("no panic")
                .expect("connected");
        }
    });
}
