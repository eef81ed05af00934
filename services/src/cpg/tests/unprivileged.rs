//! What clients of users other than root and pacemaker cannot do to the others.

use ipc::message::Service;

use super::*;
use crate::{bus::Client, node::effect::ClientProcess};

fn unprivileged(bus: &mut Bus) -> Client {
    bus.connect_as(
        1,
        Service::Cpg,
        ClientProcess {
            pid: 4711,
            uid: 1000,
            gid: 1000,
        },
    )
}

#[test]
fn unprivileged_clients_leave_room_in_the_list_of_members() {
    let mut bus = Bus::ring_of(&[1]);
    for pid in 0..u32::try_from(UNPRIVILEGED_GROUP_MAX).expect("small") {
        bus.member(1, "crmd", 10 + pid);
    }
    let unprivileged = unprivileged(&mut bus);
    assert_eq!(bus.join(unprivileged, "crmd", 4711), CsError::NoResources);
    bus.member(1, "crmd", 5);
    assert_eq!(bus.join(unprivileged, "other", 4711), CsError::Ok);
}

#[test]
fn unprivileged_clients_cannot_announce_a_message_that_exhausts_memory() {
    let mut bus = Bus::ring_of(&[1]);
    let unprivileged = unprivileged(&mut bus);
    assert_eq!(bus.join(unprivileged, "g", 4711), CsError::Ok);
    bus.settle();
    let mut send = |client, bytes| bus.call(client, fragment(Fragment::First, bytes, ""));
    assert_eq!(
        send(unprivileged, u32::MAX),
        Reply::PartialMulticast(CsError::TooBig)
    );
    assert_eq!(
        send(unprivileged, UNPRIVILEGED_MESSAGE_BYTES_MAX),
        Reply::PartialMulticast(CsError::Ok)
    );
}

#[test]
fn more_connections_give_an_unprivileged_user_no_more_iterations() {
    let mut bus = Bus::ring_of(&[1]);
    let open = |bus: &mut Bus, client| {
        let request = Request::IterationInitialize {
            group: None,
            kind: Some(IterationKind::All),
        };
        matches!(bus.call(client, request), Reply::IterationInitialize(Ok(_)))
    };
    let clients: Vec<Client> = (0..64).map(|_| unprivileged(&mut bus)).collect();
    assert_eq!(
        clients
            .into_iter()
            .filter(|client| open(&mut bus, *client))
            .count(),
        ITERATIONS_MAX
    );
    let root = bus.connect(1);
    assert!(open(&mut bus, root));
}
