//! The commands that `corosyncctl lock`, `elect` and `register` run.

use std::fs;

use lab::{Cluster, Ended, HANG, Spec, sandbox, system_tests};
use rustix::process::Signal;

use super::sessions::shell;
use crate::lock_examples::example;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] durations_take_units,
        [] the_child_of_a_command_gets_the_rest_of_the_session_to_shut_down,
        [] a_command_can_use_the_terminal,
        [] a_job_dies_of_an_interrupt_if_its_command_does,
        [] a_server_outlasts_its_entry_and_is_registered_again,
        [sandbox::Need::PythonPackage] a_python_server_is_registered_again,
    ]
}

pub(super) fn one_node() -> Cluster {
    Cluster::start(Spec {
        nodes: 1,
        ..Spec::with_quorum()
    })
}

fn durations_take_units() {
    let cluster = one_node();
    let holder = "corosyncctl lock --hold 1h --session-timeout 1m job -- echo ran";
    let mut holder = shell(&cluster, 1, holder);
    holder.wait_line("ran");
    for words in ["lock --timeout 200ms", "--timeout 0.2 lock"] {
        let script = format!("corosyncctl {words} job -- true; echo $?");
        shell(&cluster, 1, &script).wait_line("73");
    }
    let help = shell(&cluster, 1, "corosyncctl lock --help")
        .whole_output()
        .concat();
    assert!(
        help.contains("no limit") && !help.contains("busy daemon"),
        "{help}"
    );
}

fn the_child_of_a_command_gets_the_rest_of_the_session_to_shut_down() {
    let mut cluster = one_node();
    let worker =
        "trap 'sleep 1 && echo saved; exit' TERM; echo working; while :; do sleep 0.1; done";
    fs::write(sandbox::root().join("worker"), worker).expect("write a file");
    let start = |cluster: &Cluster| {
        let script = "exec corosyncctl lock --session-timeout 60 job -- sh -c 'sh worker; true'";
        let mut job = shell(cluster, 1, script);
        job.wait_line("working");
        job
    };
    let mut job = start(&cluster);
    job.process().signal(Signal::TERM);
    job.wait_line("saved");
    assert_eq!(job.process().wait(HANG), Some(Ended::Exit(128 + 15)));

    let mut job = start(&cluster);
    cluster.node_mut(1).terminate();
    job.wait_line("saved");
    assert_eq!(job.process().wait(HANG), Some(Ended::Exit(75)));
}

fn a_command_can_use_the_terminal() {
    let cluster = one_node();
    let mut terminal = shell(
        &cluster,
        1,
        // A test run in the background of a script inherits an ignored SIGINT.
        "PS1= TERM=dumb exec env --default-signal script -qc 'bash --norc --noediting' /dev/null",
    );
    terminal.say(example("terminal"));
    terminal.wait_line("Which version?");
    terminal.say("2");
    terminal.wait_line("upgrading to 2");

    let mut type_until = |keys: &str, text: &str| {
        terminal.say(keys);
        terminal.wait(text, |line| line.contains(text).then_some(()));
    };
    let job = "corosyncctl lock --session-timeout 1m job -- sed -u s/^/got:/";
    type_until(&format!("{job}\none"), "got:one");
    let [ctrl_c, ctrl_z] = ["\x03", "\x1a"];
    type_until(ctrl_z, "Stopped");
    type_until("PS1='status $?\\n'; fg\ntwo", "got:two");
    type_until(ctrl_c, "status 130");

    // A script must stop, too, and not go on with its next step.
    type_until(&format!("bash -c '{job}; true'\nthree"), "got:three");
    type_until(ctrl_c, "status 130");
}

/// The holder gets no signal here, as if its own came too late.
fn a_job_dies_of_an_interrupt_if_its_command_does() {
    let cluster = one_node();
    for (command, end) in [
        ("kill -INT $$", Ended::Signal(Signal::INT.as_raw())),
        ("exit 130", Ended::Exit(130)),
    ] {
        let script = format!("exec env --default-signal corosyncctl lock job -- sh -c '{command}'");
        let mut job = shell(&cluster, 1, &script);
        assert_eq!(job.process().wait(HANG), Some(end), "{command}");
    }
}

fn a_server_outlasts_its_entry_and_is_registered_again() {
    let mut cluster = one_node();
    let mut server = shell(
        &cluster,
        1,
        "exec corosyncctl register --session-timeout 2 web here -- cat",
    );
    let mut watch = shell(&cluster, 1, "corosyncctl claims --json --watch web");
    let mut wait_for = |text| watch.wait(text, |line| line.contains(text).then_some(()));
    let check = |server: &mut lab::Program| {
        server.say("alive");
        server.wait_line("alive");
    };
    check(&mut server);
    wait_for("\"here\"");

    server.process().signal(Signal::STOP);
    wait_for("[]");
    server.process().signal(Signal::CONT);
    check(&mut server);
    wait_for("\"here\"");

    cluster.node_mut(1).kill();
    wait_for("error");
    cluster.start_node(1);
    wait_for("\"here\"");
    check(&mut server);

    server.process().signal(Signal::KILL);
    wait_for("[]");
}

fn a_python_server_is_registered_again() {
    let mut cluster = one_node();
    let python = sandbox::python().expect("the test needs the package");
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../clients/python/examples/registry.py"
    );
    let mut server = lab::Program::start(cluster.command(1, python).args(["-u", file, "here"]));
    server.wait_line("servers: here");
    cluster.node_mut(1).kill();
    server.wait_word("unknown:");
    cluster.start_node(1);
    server.wait_line("servers: here");
}
