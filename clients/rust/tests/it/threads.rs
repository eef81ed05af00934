//! Tests of one `Client` in several threads.

use std::{thread, time::Duration};

use corosync_client::{
    Guarantee,
    cpg::{Client, Event, GroupName},
};
use ipc::server::Transport;

use crate::daemon::{Daemon, instance, settings};

#[test]
fn threads_share_a_client_and_every_event_is_read_once() {
    let instance = instance("threads");
    let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
    let client = Client::connect(Some(&instance)).expect("it listens");
    client
        .join(GroupName::new(b"g").expect("short"))
        .expect("joined");
    let (senders, each) = (4_u32, 500_u32);
    let mut seen: Vec<u32> = thread::scope(|scope| {
        for sender in 0..senders {
            let client = &client;
            scope.spawn(move || {
                for number in 0..each {
                    let message = (sender * each + number).to_le_bytes();
                    client.multicast(Guarantee::Agreed, &message).expect("sent");
                    // Calls with replies in between. Each reply must reach the thread that sent the
                    // request.
                    if number % 50 == 0 {
                        assert_eq!(client.local_get().expect("an answer"), 1);
                    }
                }
            });
        }
        let reader = scope.spawn(|| {
            let mut seen = Vec::new();
            while seen.len() < (senders * each) as usize {
                let event = client
                    .dispatch(Some(Duration::from_secs(20)))
                    .expect("alive")
                    .expect("in time");
                if let Event::Deliver { message, .. } = event {
                    seen.push(u32::from_le_bytes(
                        message[..].try_into().expect("four bytes"),
                    ));
                }
            }
            seen
        });
        reader.join().expect("no panic")
    });
    for sender in 0..senders {
        let of_it: Vec<u32> = seen
            .iter()
            .copied()
            .filter(|number| number / each == sender)
            .collect();
        assert!(of_it.is_sorted(), "a thread's messages keep their order");
    }
    seen.sort_unstable();
    assert!(seen.into_iter().eq(0..senders * each));
}
