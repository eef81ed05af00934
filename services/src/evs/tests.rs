//! The service on a bus of several nodes. Some tests call it directly, for moments that the bus
//! cannot produce.

use ipc::message::{Event as AnyEvent, Request as AnyRequest, Service};
use protocol::{BootId, RingSeq};

use super::*;
use crate::{
    bus::{Bus, Client},
    node::effect::Effect,
};

fn group(name: &str) -> Group {
    Group::new(name.as_bytes()).expect("short enough")
}

fn groups(names: &[&str]) -> Vec<Group> {
    names.iter().map(|name| group(name)).collect()
}

fn ask(bus: &mut Bus, client: Client, request: Request) -> Reply {
    match bus
        .request(client, AnyRequest::Evs(request))
        .expect("it is answered at once")
    {
        AnyReply::Evs(reply) => reply,
        other => panic!("another service's answer: {other:?}"),
    }
}

fn join(bus: &mut Bus, client: Client, names: &[&str]) {
    let reply = ask(
        bus,
        client,
        Request::Join {
            groups: groups(names),
        },
    );
    assert_eq!(reply, Reply::Join(CsError::Ok));
}

fn leave(bus: &mut Bus, client: Client, names: &[&str]) -> CsError {
    match ask(
        bus,
        client,
        Request::Leave {
            groups: groups(names),
        },
    ) {
        Reply::Leave(error) => error,
        other => panic!("{other:?}"),
    }
}

fn say(bus: &mut Bus, client: Client, names: &[&str], text: &'static str) {
    let message = Bytes::from_static(text.as_bytes());
    let reply = ask(
        bus,
        client,
        Request::MulticastGroups {
            guarantee: 2,
            groups: groups(names),
            message,
        },
    );
    assert_eq!(reply, Reply::MulticastGroups(CsError::Ok));
}

fn say_joined(bus: &mut Bus, client: Client, guarantee: u32, message: Bytes) -> CsError {
    match ask(bus, client, Request::MulticastJoined { guarantee, message }) {
        Reply::MulticastJoined(error) => error,
        other => panic!("{other:?}"),
    }
}

/// Examples: `1: hello`, `regular 1.4 [1, 2] -[] +[1, 2]`.
fn describe(event: &Event) -> String {
    match event {
        Event::Deliver { nodeid, message } => format!("{nodeid}: {}", message.escape_ascii()),
        Event::Configuration(Configuration {
            kind,
            ring,
            members,
            left,
            joined,
        }) => {
            let kind = format!("{kind:?}").to_lowercase();
            format!(
                "{kind} {}.{} {members:?} -{left:?} +{joined:?}",
                ring.nodeid, ring.seq
            )
        }
    }
}

fn told(bus: &mut Bus, client: Client) -> Vec<String> {
    let evs = |event| match event {
        AnyEvent::Evs(event) => describe(&event),
        other => panic!("another service's event: {other:?}"),
    };
    bus.heard(client).into_iter().map(evs).collect()
}

fn connect(bus: &mut Bus, node: u32) -> Client {
    bus.connect_to(node, Service::Evs)
}

/// A client that has joined these groups and has read its first configuration.
fn listener(bus: &mut Bus, node: u32, names: &[&str]) -> Client {
    let client = connect(bus, node);
    join(bus, client, names);
    told(bus, client);
    client
}

#[test]
fn a_message_reaches_each_listener_of_its_groups_on_every_node_once() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let both = listener(&mut bus, 1, &["a", "b"]);
    let other = listener(&mut bus, 2, &["b"]);
    let deaf = listener(&mut bus, 2, &["c"]);
    say(&mut bus, both, &["b", "a", "b"], "hello");
    bus.settle();
    assert_eq!(
        told(&mut bus, both),
        ["1: hello"],
        "its own message, and once although by two groups"
    );
    assert_eq!(told(&mut bus, other), ["1: hello"]);
    assert_eq!(told(&mut bus, deaf), [""; 0]);
}

#[test]
fn a_message_to_several_groups_reaches_each_of_many_listeners_once() {
    let mut bus = Bus::ring_of(&[1]);
    let groups = ["a", "b", "c"];
    let clients: Vec<_> = (0..130)
        .map(|number| listener(&mut bus, 1, &groups[..=number % 3]))
        .collect();
    say(&mut bus, clients[0], &["b", "c"], "to most");
    bus.settle();
    for (number, client) in clients.iter().enumerate() {
        let expected = if number % 3 > 0 {
            &["1: to most"][..]
        } else {
            &[]
        };
        assert_eq!(told(&mut bus, *client), expected, "{number}");
    }
    // Clients that connect later do not hear what was meant for those that have gone.
    clients[..100].iter().for_each(|client| bus.gone(*client));
    let newcomers: Vec<_> = (0..100).map(|_| listener(&mut bus, 1, &["d"])).collect();
    say(&mut bus, newcomers[0], &["a"], "to the rest");
    bus.settle();
    assert!(
        newcomers
            .iter()
            .all(|client| told(&mut bus, *client).is_empty())
    );
    assert!(
        clients[100..]
            .iter()
            .all(|client| told(&mut bus, *client) == ["1: to the rest"])
    );
}

#[test]
fn a_sender_need_not_join_what_it_names() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let sender = listener(&mut bus, 1, &[]);
    let receiver = listener(&mut bus, 2, &["a"]);
    say(&mut bus, sender, &["a"], "hello");
    bus.settle();
    assert_eq!(told(&mut bus, sender), [""; 0]);
    assert_eq!(told(&mut bus, receiver), ["1: hello"]);
}

#[test]
fn a_message_to_joined_groups_goes_to_all_of_them_and_is_dropped_if_there_are_none() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let sender = listener(&mut bus, 1, &["a", "b"]);
    let receivers = [listener(&mut bus, 2, &["a"]), listener(&mut bus, 2, &["b"])];
    assert_eq!(
        say_joined(&mut bus, sender, 2, Bytes::from_static(b"x")),
        CsError::Ok
    );
    bus.settle();
    for receiver in receivers {
        assert_eq!(told(&mut bus, receiver), ["1: x"]);
    }
    let outsider = listener(&mut bus, 1, &[]);
    assert_eq!(say_joined(&mut bus, outsider, 2, Bytes::new()), CsError::Ok);
    assert!(!bus.order(1), "there is no group to send it to");
}

#[test]
fn groups_are_compared_by_all_of_their_bytes() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a"]);
    say(&mut bus, client, &["a\0b"], "not to a");
    say(&mut bus, client, &["a"], "to a");
    bus.settle();
    assert_eq!(told(&mut bus, client), ["1: to a"]);
}

#[test]
fn a_group_that_was_joined_twice_is_left_twice() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a", "a"]);
    assert_eq!(leave(&mut bus, client, &["a"]), CsError::Ok);
    say(&mut bus, client, &["a"], "one");
    bus.settle();
    assert_eq!(told(&mut bus, client), ["1: one"]);
    assert_eq!(leave(&mut bus, client, &["a"]), CsError::Ok);
    say(&mut bus, client, &["a"], "two");
    bus.settle();
    assert_eq!(told(&mut bus, client), [""; 0]);
    assert_eq!(leave(&mut bus, client, &["a"]), CsError::NotExist);
}

#[test]
fn a_leave_stops_at_the_first_group_that_was_not_joined() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a", "b"]);
    assert_eq!(leave(&mut bus, client, &["a", "x", "b"]), CsError::NotExist);
    say(&mut bus, client, &["a"], "to a");
    say(&mut bus, client, &["b"], "to b");
    bus.settle();
    assert_eq!(told(&mut bus, client), ["1: to b"]);
}

#[test]
fn fifty_groups_are_joined_or_sent_to_by_a_call_and_no_more() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &[]);
    let names: Vec<Group> = (0..51).map(|number| Group([number; 32])).collect();
    let message = Bytes::new();
    let too_many = Request::MulticastGroups {
        guarantee: 2,
        groups: names.clone(),
        message: message.clone(),
    };
    assert_eq!(
        ask(&mut bus, client, too_many),
        Reply::MulticastGroups(CsError::TooManyGroups)
    );
    let most = Request::MulticastGroups {
        guarantee: 2,
        groups: names[..50].to_vec(),
        message,
    };
    assert_eq!(
        ask(&mut bus, client, most),
        Reply::MulticastGroups(CsError::Ok)
    );
    let reply = ask(
        &mut bus,
        client,
        Request::Join {
            groups: names.clone(),
        },
    );
    assert_eq!(reply, Reply::Join(CsError::TooManyGroups));
    assert_eq!(
        leave_keys(&mut bus, client, &names[..1]),
        CsError::NotExist,
        "none was joined"
    );
    let reply = ask(
        &mut bus,
        client,
        Request::Join {
            groups: names[..50].to_vec(),
        },
    );
    assert_eq!(reply, Reply::Join(CsError::Ok));
    assert_eq!(
        leave_keys(&mut bus, client, &names),
        CsError::NotExist,
        "all but the last"
    );
}

fn leave_keys(bus: &mut Bus, client: Client, keys: &[Group]) -> CsError {
    match ask(
        bus,
        client,
        Request::Leave {
            groups: keys.to_vec(),
        },
    ) {
        Reply::Leave(error) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_client_listens_to_a_thousand_groups_and_not_to_ever_more() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &[]);
    let mut joined = 0;
    let refused = loop {
        let key = u8::try_from(joined / 50).expect("few");
        match ask(
            &mut bus,
            client,
            Request::Join {
                groups: vec![Group([key; 32]); 50],
            },
        ) {
            Reply::Join(CsError::Ok) => joined += 50,
            Reply::Join(error) => break error,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((joined, refused), (1_000, CsError::TooManyGroups));
    // The longest head is sent with the largest payload.
    assert_eq!(
        say_joined(&mut bus, client, 2, vec![1; PAYLOAD_BYTES_MAX].into()),
        CsError::Ok
    );
    let message = bus.nodes[&1].client.front().expect("it waits for its turn");
    assert!(message.len() <= crate::MESSAGE_BYTES_MAX);
}

#[test]
fn messages_have_their_limit_and_may_be_empty() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a"]);
    assert_eq!(
        say_joined(&mut bus, client, 2, vec![0; PAYLOAD_BYTES_MAX + 1].into()),
        CsError::TooBig
    );
    assert!(!bus.order(1));
    assert_eq!(say_joined(&mut bus, client, 2, Bytes::new()), CsError::Ok);
    assert_eq!(
        say_joined(&mut bus, client, 2, vec![0; PAYLOAD_BYTES_MAX].into()),
        CsError::Ok
    );
    bus.settle();
    let lengths: Vec<usize> = bus
        .heard(client)
        .into_iter()
        .map(|event| match event {
            AnyEvent::Evs(Event::Deliver { message, .. }) => message.len(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(lengths, [0, PAYLOAD_BYTES_MAX]);
}

#[test]
fn safe_is_asked_of_the_ring_and_everything_else_is_agreed() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a"]);
    for guarantee in 0..=3 {
        assert_eq!(
            say_joined(&mut bus, client, guarantee, Bytes::new()),
            CsError::Ok
        );
    }
    for wrong in [4, u32::MAX] {
        assert_eq!(
            say_joined(&mut bus, client, wrong, Bytes::new()),
            CsError::InvalidParam
        );
    }
    let asked: Vec<Guarantee> = bus.nodes[&1]
        .client
        .iter()
        .map(|message| message.assurance.guarantee)
        .collect();
    let [agreed, safe] = [Guarantee::Agreed, Guarantee::Safe];
    assert_eq!(asked, [agreed, agreed, agreed, safe]);
}

#[test]
fn a_client_is_told_the_latest_configuration_when_it_connects() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let client = connect(&mut bus, 2);
    assert_eq!(told(&mut bus, client), ["regular 1.4 [1, 2] -[] +[1, 2]"]);
    let reply = ask(&mut bus, client, Request::MembershipGet);
    assert_eq!(
        reply,
        Reply::MembershipGet {
            local: 2,
            members: vec![1, 2]
        }
    );
}

#[test]
fn clients_are_told_of_both_configurations_of_a_change_before_its_sync() {
    let mut bus = Bus::ring_of(&[1, 2, 3]);
    let client = listener(&mut bus, 1, &[]);
    bus.crash(3);
    bus.form(&[1, 2]);
    let change = [
        "transitional 1.4 [1, 2] -[3] +[]",
        "regular 1.8 [1, 2] -[] +[]",
    ];
    assert_eq!(told(&mut bus, client), change);
    bus.settle();
    assert_eq!(told(&mut bus, client), [""; 0]);
    bus.start(3);
    bus.form(&[1, 2, 3]);
    let change = [
        "transitional 1.8 [1, 2] -[] +[]",
        "regular 1.12 [1, 2, 3] -[] +[3]",
    ];
    assert_eq!(told(&mut bus, client), change);
}

#[test]
fn a_node_that_is_back_in_another_life_has_left_and_joined() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let client = listener(&mut bus, 1, &[]);
    bus.start(2);
    bus.form(&[1, 2]);
    let change = [
        "transitional 1.4 [1] -[2] +[]",
        "regular 1.8 [1, 2] -[] +[2]",
    ];
    assert_eq!(told(&mut bus, client), change);
}

#[test]
fn a_message_that_no_configuration_has_ordered_yet_belongs_to_the_next_one() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let client = listener(&mut bus, 1, &["a"]);
    say(&mut bus, client, &["a"], "late");
    bus.form(&[1, 2]);
    bus.settle();
    let expected = [
        "transitional 1.4 [1, 2] -[] +[]",
        "regular 1.8 [1, 2] -[] +[]",
        "1: late",
    ];
    assert_eq!(told(&mut bus, client), expected);
}

#[test]
fn a_message_of_a_client_that_is_gone_is_delivered_to_the_others() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let sender = listener(&mut bus, 1, &["a"]);
    let receiver = listener(&mut bus, 2, &["a"]);
    say(&mut bus, sender, &["a"], "last words");
    bus.gone(sender);
    bus.settle();
    assert_eq!(told(&mut bus, receiver), ["1: last words"]);
}

#[test]
fn messages_that_make_no_sense_are_dropped_and_counted() {
    let mut bus = Bus::ring_of(&[1]);
    let client = listener(&mut bus, 1, &["a"]);
    bus.deliver(1, Bytes::from_static(b"\x05"));
    bus.deliver(1, Bytes::from_static(b"\x05\x01\0\x01short"));
    assert_eq!(bus.nodes[&1].services.dropped.unfit, 2);
    assert_eq!(told(&mut bus, client), [""; 0]);
}

#[test]
fn what_the_ring_delivers_goes_on_at_once_whether_its_sync_has_completed_or_not() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let client = listener(&mut bus, 1, &["a"]);
    bus.form(&[1, 2]);
    told(&mut bus, client);
    // A survivor receives further messages between the regular and the transitional configuration:
    // other members have delivered them after a sync whose end this node did not see.
    let head = message::encode_head(&groups(&["a"]));
    bus.deliver(2, [&head[..], b"owed"].concat().into());
    assert_eq!(told(&mut bus, client), ["2: owed"]);
}

#[test]
fn a_client_that_is_not_connected_is_not_answered() {
    let mut evs = Evs::new(NodeId::new(1).expect("not zero"));
    let mut out = Outbox::default();
    evs.handle_request(ClientId(9), Request::MembershipGet, &mut out);
    assert!(out.effects().is_empty());
}

#[test]
fn before_the_first_configuration_there_is_nothing_to_tell() {
    let node = NodeId::new(1).expect("not zero");
    let mut evs = Evs::new(node);
    let mut out = Outbox::default();
    evs.connect(ClientId(9), &mut out);
    assert!(out.effects().is_empty());
    evs.handle_request(ClientId(9), Request::MembershipGet, &mut out);
    let Some(Effect::Reply { reply, .. }) = out.pop_first_effect() else {
        panic!("it is answered")
    };
    assert_eq!(
        reply,
        AnyReply::Evs(Reply::MembershipGet {
            local: 1,
            members: Vec::new()
        })
    );
    let member = Member {
        node,
        boot: BootId(1),
    };
    evs.handle_regular(
        RingId {
            seq: RingSeq(4),
            rep: node,
            nonce: 0,
        },
        &[member],
        &mut out,
    );
    let Some(Effect::Notify {
        event: AnyEvent::Evs(event),
        ..
    }) = out.pop_first_effect()
    else {
        panic!("it is told")
    };
    assert_eq!(describe(&event), "regular 1.4 [1] -[] +[1]");
}
