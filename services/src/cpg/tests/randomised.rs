//! Random histories.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::bus::Client;

/// One step of a random history.
#[derive(Clone, Debug)]
enum Act {
    Join { node: u32, name: u8, pid: u32 },
    Leave(usize),
    End(usize),
    Multicast(usize),
    Order { node: u32, count: usize },
    Form(u8),
    Restart(u32),
}

const NODES: [u32; 4] = [1, 2, 3, 4];

fn act() -> impl Strategy<Value = Act> {
    let node = || proptest::sample::select(&NODES[..]);
    prop_oneof![
        4 => (node(), 0..2u8, 1..4u32).prop_map(|(node, name, pid)| Act::Join { node, name, pid }),
        2 => any::<usize>().prop_map(Act::Leave),
        2 => any::<usize>().prop_map(Act::End),
        2 => any::<usize>().prop_map(Act::Multicast),
        6 => (node(), 1..5usize).prop_map(|(node, count)| Act::Order { node, count }),
        2 => any::<u8>().prop_map(Act::Form),
        1 => node().prop_map(Act::Restart),
    ]
}

/// Puts the nodes into one ring or two, according to the bits of `sides`.
fn form(bus: &mut Bus, sides: u8) {
    let (left, right): (Vec<u32>, Vec<u32>) =
        NODES.iter().partition(|&&node| sides >> node & 1 == 1);
    for side in [left, right] {
        if !side.is_empty() {
            bus.form(&side);
        }
    }
}

fn run(acts: Vec<Act>) {
    let mut bus = Bus::ring_of(&NODES);
    let mut clients: Vec<Client> = Vec::new();
    // One client on each node never leaves. It checks every event that it receives.
    let watchers = NODES.map(|node| bus.member(node, "n0", 100 + node));
    for act in acts {
        match act {
            Act::Join { node, name, pid } => {
                let client = bus.connect(node);
                clients.push(client);
                let _ = bus.join(client, &format!("n{name}"), pid);
            }
            Act::Leave(index) if !clients.is_empty() => {
                let _ = bus.leave(clients[index % clients.len()]);
            }
            Act::End(index) if !clients.is_empty() => {
                let client = clients.swap_remove(index % clients.len());
                bus.gone(client);
            }
            Act::Multicast(index) if !clients.is_empty() => {
                bus.multicast(clients[index % clients.len()], "m");
            }
            Act::Leave(_) | Act::End(_) | Act::Multicast(_) => {}
            Act::Order { node, count } => {
                let _ = (0..count).all(|_| bus.order(node));
            }
            Act::Form(sides) => form(&mut bus, sides),
            Act::Restart(node) => {
                bus.start(node);
                clients.retain(|client| client.node != node);
                // The node returns to a ring with all nodes, so that the watchers' views can be
                // compared.
                bus.form(&NODES);
                let again = bus.connect(node);
                assert_eq!(bus.join(again, "n0", 100 + node), CsError::Ok);
                clients.push(again);
            }
        }
    }
    bus.form(&NODES);
    bus.settle();

    for name in ["n0", "n1"] {
        let probe = NODES.map(|node| bus.connect(node));
        let views = probe.map(|client| bus.members(client, name));
        assert!(
            views.iter().all(|view| *view == views[0]),
            "all nodes know the same: {views:?}"
        );
        let truth: BTreeSet<(u32, u32)> = NODES
            .iter()
            .flat_map(|node| bus.truth(*node, name))
            .collect();
        assert!(
            views[0].iter().copied().eq(truth.clone()),
            "{:?} is not {truth:?}",
            views[0]
        );
    }
    for watcher in watchers {
        if let Some(view) = bus.view(watcher) {
            assert_eq!(
                view,
                bus.members(watcher, "n0"),
                "what {watcher:?} was told adds up"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn after_any_history_all_nodes_know_the_true_groups(acts in proptest::collection::vec(act(), 1..60)) {
        run(acts);
    }

    #[test]
    fn no_ordered_message_of_a_peer_makes_a_node_panic(
        messages in proptest::collection::vec(
            (0..4u8, proptest::collection::vec(any::<u8>(), 0..40), any::<bool>()), 1..40
        ),
    ) {
        let mut bus = Bus::ring_of(&[1, 2]);
        let a = bus.member(1, "g", 10);
        for (channel, bytes, sync) in messages {
            // Half of the messages start with a valid head, so that decoding gets further.
            let beginning: &[u8] = if sync { &[] } else { b"\0\0\0\x0a\x01g" };
            let kind = bytes.first().map_or(0, |byte| byte % 9);
            let message = [&[channel, kind], beginning, &bytes[..]].concat();
            bus.deliver(2, message.into());
        }
        bus.settle();
        prop_assert!(bus.members(a, "g").contains(&(1, 10)));
    }
}
