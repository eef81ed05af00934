//! Clients that do not read, and clients that ask without end.

use std::os::fd::AsFd;

use ipc::server::{GoneCause, Server};

use super::*;

#[test]
fn a_client_that_never_reads_its_events_is_cut_off() {
    let limits = Limits {
        unread_bytes_max: 4_000_000,
        ..Limits::default()
    };
    let (daemon, instance, good) = world("unread", limits);
    let mut bad = Raw::connect(&instance);
    bad.request(&Request::Join {
        group: Some(group()),
        pid: 7,
        flags: 0,
    });
    good.dispatch(SOON).expect("alive").expect("the join");
    let mut sent = 0;
    let cut_off = loop {
        good.multicast(Guarantee::Agreed, &[3; 100_000])
            .expect("sent");
        sent += 1;
        match good.dispatch(SOON).expect("alive").expect("an event") {
            Event::Deliver { .. } => assert!(sent < 60, "the bound is reached"),
            Event::ConfigurationChange { left, .. } => break left,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(cut_off[0].pid, 7);
    assert!(matches!(
        daemon.gone(),
        GoneCause::UnreadLimit { max: 4_000_000 }
    ));
    // 10 events fit into the ring, and 39 are queued.
    assert!((49..=52).contains(&sent), "{sent}");
    assert!(bad.is_cut_off());
    works(&good);
}

#[test]
fn all_clients_together_have_a_bound() {
    let limits = Limits {
        unread_bytes_max: 1_000_000,
        ..Limits::default()
    };
    let (daemon, instance, good) = world("together", limits);
    let mut bad = [Raw::connect(&instance), Raw::connect(&instance)];
    for raw in &mut bad {
        raw.request(&Request::Join {
            group: Some(group()),
            pid: 7,
            flags: 0,
        });
        good.dispatch(SOON).expect("alive").expect("the join");
    }
    for _ in 0..25 {
        good.multicast(Guarantee::Agreed, &[3; 100_000])
            .expect("sent");
        while !matches!(
            good.dispatch(SOON).expect("alive").expect("an event"),
            Event::Deliver { .. }
        ) {}
    }
    for _ in &bad {
        assert!(matches!(
            daemon.gone(),
            GoneCause::UnreadLimit { max: 1_000_000 }
        ));
    }
    works(&good);
}

#[test]
fn the_client_that_leaves_the_most_unread_makes_room_for_the_others() {
    let limits = Limits {
        unread_bytes_max: 1_000_000,
        ..Limits::default()
    };
    let (daemon, instance, good) = world("hoarder", limits);
    let join = Request::Join {
        group: Some(group()),
        pid: 7,
        flags: 0,
    };
    let send = |count| {
        for _ in 0..count {
            good.multicast(Guarantee::Agreed, &[3; 100_000])
                .expect("sent");
            while !matches!(
                good.dispatch(SOON).expect("alive").expect("an event"),
                Event::Deliver { .. }
            ) {}
        }
    };
    // Ten events fit into the ring, and eight are queued.
    let mut hoarder = Raw::connect(&instance);
    hoarder.request(&join);
    good.dispatch(SOON).expect("alive").expect("the join");
    send(18);
    // When the limit is reached, only two events of this client are queued.
    let mut slow = Raw::connect(&instance);
    slow.request(&Request::Join {
        group: Some(group()),
        pid: 8,
        flags: 0,
    });
    good.dispatch(SOON).expect("alive").expect("the join");
    send(12);
    assert!(matches!(
        daemon.gone(),
        GoneCause::UnreadLimit { max: 1_000_000 }
    ));
    assert!(hoarder.is_cut_off() && slow.is_open());
    works(&good);
}

#[test]
fn a_client_that_never_reads_its_replies_is_cut_off() {
    let (daemon, instance, good) = world("replies", Limits::default());
    let mut bad = Raw::connect(&instance);
    // A membership reply has 9,248 bytes, so 200 unread replies do not fit into the reply ring.
    let mut bytes = Vec::new();
    Request::MembershipGet {
        group: Some(group()),
    }
    .encode(&mut bytes);
    let words = 2 + bytes.len() as u32 / 4;
    let data = bad.open(Ring::Request, "data");
    for number in 0..200_u32 {
        let start = u64::from(number * words * 4);
        data.write_all_at(&bytes, start + 8).expect("written");
        data.write_all_at(&(bytes.len() as u32).to_le_bytes(), start)
            .expect("written");
        data.write_all_at(&COMMITTED.to_le_bytes(), start + 4)
            .expect("written");
    }
    bad.put(Ring::Request, "header", WRITE_INDEX, 200 * words);
    bad.put(Ring::Request, "header", SEMAPHORE, 200);
    bad.ring();
    assert_eq!(daemon.gone(), GoneCause::RepliesUnread);
    assert!(bad.is_cut_off());
    works(&good);
}

#[test]
fn one_busy_client_does_not_keep_others_waiting() {
    // The busy client has more requests in its ring than one turn allows. The same poll must also
    // return the other client's request.
    let instance = instance("fair");
    let mut server = Server::bind(settings(&instance, Transport::SharedMemory)).expect("free");
    server.set_accepting(true);
    let mut inputs = Vec::new();
    let connect = |server: &mut Server, inputs: &mut Vec<_>| {
        let mut raw = Raw::greet(Raw::dial(&instance), &Raw::hello(1_048_576));
        raw.open_files();
        raw.attach();
        let before = server.stats().clients.len();
        while server.stats().clients.len() == before {
            let mut polled = [PollFd::from_borrowed_fd(server.as_fd(), PollFlags::IN)];
            poll(&mut polled, None).expect("poll");
            while server.poll(inputs) {}
        }
        raw
    };
    let mut busy = connect(&mut server, &mut inputs);
    let mut other = connect(&mut server, &mut inputs);
    inputs.clear();
    let data = busy.open(Ring::Request, "data");
    for number in 0..1000_u64 {
        data.write_all_at(&16_u32.to_le_bytes(), number * 24)
            .expect("written");
        data.write_all_at(&COMMITTED.to_le_bytes(), number * 24 + 4)
            .expect("written");
        data.write_all_at(&local_get(), number * 24 + 8)
            .expect("written");
    }
    busy.put(Ring::Request, "header", WRITE_INDEX, 6000);
    busy.put(Ring::Request, "header", SEMAPHORE, 1000);
    busy.ring();
    other.request(&Request::LocalGet);
    assert!(server.poll(&mut inputs), "more is left");
    assert!(inputs.len() <= 64 + 1, "{}", inputs.len());
    assert_eq!(
        inputs.len(),
        65,
        "a turn of the busy one, and the other's request"
    );
    let mut polled = [PollFd::from_borrowed_fd(server.as_fd(), PollFlags::IN)];
    let now = rustix::time::Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    assert_eq!(
        poll(&mut polled, Some(&now)).expect("poll"),
        1,
        "what is left keeps it readable"
    );
    while server.poll(&mut inputs) {}
    assert_eq!(inputs.len(), 1001);
    let mut polled = [PollFd::from_borrowed_fd(server.as_fd(), PollFlags::IN)];
    assert_eq!(
        poll(&mut polled, Some(&now)).expect("poll"),
        0,
        "and nothing more"
    );
}
