//! A node behind a slow port. The ring must not fill the port's queue so far that the node seems to
//! have failed.

use std::time::Duration;

use lab::{
    ClientOptions, Cluster, Event, Flavour, HANG, Spec, assert_stable, sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [sandbox::Need::Libcpg] full_load_does_not_evict_a_node_behind_a_slow_port_with_a_deep_queue,
    ]
}

fn full_load_does_not_evict_a_node_behind_a_slow_port_with_a_deep_queue() {
    assert_stable(Duration::ZERO, || {
        let cluster = Cluster::start(Spec {
            flavour: Flavour::Ours,

            ..Spec::default().shipped()
        });
        // A full queue takes 1.2 s, which is longer than the failure timeout.
        cluster.network().limit_port(3, 6.7, 1_000_000);
        let mut clients = cluster.clients(&ClientOptions {
            size: Some(BYTES),
            ..ClientOptions::default()
        });
        let marks: Vec<_> = clients.iter_mut().map(lab::Client::mark).collect();
        clients
            .iter_mut()
            .for_each(|client| client.command(&format!("expect {}", 2 * MESSAGES)));
        clients[..2]
            .iter_mut()
            .for_each(|client| client.command(&format!("send {MESSAGES}")));
        let ends = clients.iter_mut().zip(marks).map(|(client, mark)| {
            let end = client.try_wait_after(mark, HANG, |event| {
                matches!(event, Event::Ring { .. } | Event::Reached(_)).then(|| event.clone())
            });
            end.expect("all messages are delivered, or the ring changes")
        });
        (
            ends.filter(|end| matches!(end, Event::Ring { .. }))
                .collect(),
            cluster.longest_pause(),
        )
    });
}

/// Each of two clients sends 2.4 MB.
const MESSAGES: usize = 300;
const BYTES: usize = 8000;
