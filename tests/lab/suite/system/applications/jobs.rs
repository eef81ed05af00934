//! The commands that `corosyncctl lock`, `elect` and `register` run.

use lab::{Cluster, Spec, sandbox, system_tests};

use super::sessions::shell;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] durations_take_units,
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
