//! A message for which a library has returned `CS_OK` is sent even if its process exits.

use std::env;

use lab::{
    Cluster, EvsLibrary, HANG, Program, Spec, compile,
    sandbox::{Need, Test},
    system_tests,
};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Need::CCompiler, Need::Packages(&["libcpg-dev"])] a_sender_that_exits_loses_no_message_on_any_transport,
    ]
}

/// Node 1 uses sockets, and node 2 shared memory. In every other round, the daemon reads nothing until
/// the sender has filled its channel and is gone.
fn a_sender_that_exits_loses_no_message_on_any_transport() {
    let mut cluster = Cluster::new(Spec {
        nodes: 2,
        token_ms: Some(10_000),
        ..Spec::default()
    });
    let use_sockets = |text: String| text.replace("[system]", "[system]\nqb_ipc_type = \"socket\"");
    cluster.node(1).edit_config(use_sockets);
    for node in [1, 2] {
        cluster.start_node(node);
    }
    cluster.wait_ring(&[1, 2]);
    let rounds = if env::var_os("FULL").is_some() { 50 } else { 2 };
    for program in [
        compile("last_words", &["-lcpg"]),
        EvsLibrary::installed().compile("last_words_evs"),
    ] {
        let start = |cluster: &Cluster, node, round: u8| {
            let mut member = Program::start(cluster.command(node, &program).arg(round.to_string()));
            member.wait_line("ready");
            member
        };
        let mut receiver = start(&cluster, 2, 0);
        let cases = [(1, true), (2, true), (1, false), (2, false)].repeat(rounds / 2);
        for (round, (node, is_paused)) in (1..).zip(cases) {
            let mut sender = start(&cluster, node, round);
            if is_paused {
                cluster.node_mut(node).pause();
            }
            sender.say("send");
            let sent: u32 = sender.wait_word("sent").parse().expect("a number");
            sender.process().wait(HANG).expect("it exits");
            if is_paused {
                cluster.node_mut(node).resume();
            }
            assert!(sent > 0, "nothing was sent on node {node}");
            receiver.wait_line(&format!("got {round} {sent}"));
        }
    }
}
