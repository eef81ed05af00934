//! The recipes of `docs/guide/locks.md` with the package, beside cron, systemd and sudo.

use lab::{
    HANG, NodeNumber, Program,
    containers::Containers,
    eventually,
    sandbox::{self, Need},
    system_tests,
};

use crate::lock_examples::example;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [Need::Machines(PACKAGES)] cron_jobs_servers_and_a_service_run_as_the_guide_says,
        [Need::Machines(PACKAGES)] a_job_under_sudo_is_killed_or_reported_as_running,
    ]
}

const PACKAGES: &[&str] = &["cron", "jq", "sudo"];

const ALL: [NodeNumber; 3] = [1, 2, 3];

fn boot(count: NodeNumber) -> Containers {
    let nodes = Containers::boot(count, 1, PACKAGES);
    nodes.install_daemon();
    nodes.run_on(&nodes.numbers(), &format!("count={count}\n{START}"));
    nodes.wait_ring(&nodes.numbers());
    nodes
}

/// Starts a script that ends with its machine. It becomes a child of that machine's systemd: an
/// orphan of the test would never be reaped, and keep the machine from shutting down.
fn detach(nodes: &Containers, node: NodeNumber, script: &str) -> Program {
    let mut program = Program::start(&mut nodes.command(node, &format!("({script}) &")));
    program.process().wait(HANG).expect("the shell ends");
    program
}

/// The three parts share their machines, because booting them takes most of the time.
fn cron_jobs_servers_and_a_service_run_as_the_guide_says() {
    let nodes = boot(3);
    cron_runs_a_job_once_and_sends_no_mail(&nodes);
    servers_stay_listed_in_a_rolling_restart(&nodes);
    a_service_shuts_down_and_moves_when_its_daemon_stops(&nodes);
}

fn cron_runs_a_job_once_and_sends_no_mail(nodes: &Containers) {
    nodes.run_on(
        &ALL,
        &format!("crontab - <<'END'\n{}\nEND", example("crontab")),
    );
    // The start of cron is the tick, so that the test need not wait for five minutes.
    nodes.run_on(
        &ALL,
        r"crontab -l | sed -E 's/^(\S+ ){5}/@reboot /' | crontab - && systemctl start cron",
    );
    let have_losers_ended = || {
        let ended = nodes.run_on(&ALL, "journalctl -t CRON | grep 'session closed' || true");
        (ended.iter().filter(|line| !line.is_empty()).count() >= 2).then_some(())
    };
    assert!(eventually(HANG, have_losers_ended).is_some());
    assert_eq!(nodes.run(1, "cat /shared/mail"), "");
    nodes.wait(1, "[ -s /shared/reports ]");
    assert_eq!(nodes.run(1, "wc -l </shared/reports"), "1");
}

fn servers_stay_listed_in_a_rolling_restart(nodes: &Containers) {
    let recipe = example("registry");
    let (_, watch_only) = recipe.split_once('\n').expect("two commands");
    // The only two servers are on nodes that restart directly after each other.
    let mut watches = [(1, watch_only), (2, recipe), (3, recipe)]
        .map(|(node, script)| detach(nodes, node, script));
    let both = "servers: 10.0.0.1:80 10.0.0.1:80";
    for watch in &mut watches {
        watch.wait_line(both);
    }
    let servers = || nodes.run_on(&[2, 3], "pgrep -xf 'sleep 1000'");
    for node in [2, 3] {
        nodes.wait(node, "pgrep -xf 'sleep 1000'");
    }
    let before = servers();
    println!("{}", nodes.run(1, "corosyncctl restart --rolling"));
    assert_eq!(servers(), before);

    // A watch that shows this entry has printed all that happened before.
    let _last = detach(nodes, 1, "corosyncctl register web last -- sleep 999");
    for watch in &mut watches {
        watch.wait("all three servers", |line| {
            println!("{line}");
            assert_ne!(line.trim(), "servers:");
            (line.contains(" last") && line.replace(" last", "") == both).then_some(())
        });
    }
}

fn a_service_shuts_down_and_moves_when_its_daemon_stops(nodes: &Containers) {
    let unit = example("unit");
    for node in [1, 2] {
        nodes.run(
            node,
            &format!("cat >/etc/systemd/system/job.service <<'END'\n{unit}\nEND"),
        );
        nodes.run(node, "systemctl enable --now job");
        nodes.wait(node, "grep 'node1 starts' /shared/job");
    }
    assert_eq!(nodes.run(3, example("who leads")), "node1");
    nodes.run(1, "systemctl stop corosync");
    nodes.wait(2, "grep 'node2 starts' /shared/job");
    assert_eq!(nodes.run(3, example("who leads")), "node2");

    nodes.run(
        1,
        "! systemctl is-active corosync && systemctl start corosync",
    );
    nodes.run(2, "systemctl stop job && ! systemctl is-failed job");
    nodes.wait(1, "tail -n 1 /shared/job | grep 'node1 starts'");
    assert_eq!(
        nodes.run(1, "paste -sd, /shared/job"),
        "node1 starts,node1 has saved,node2 starts,node2 has saved,node1 starts"
    );

    let worker = nodes.run(1, "pgrep -oxf '/bin/sh /usr/local/bin/worker'");
    let guards = "main=$(systemctl show -P MainPID job); guards=\"$main $(pgrep -P $main)\"";
    nodes.run(
        1,
        &format!("{guards}; kill -STOP $guards; kill -KILL $guards || true"),
    );
    nodes.wait(1, &format!("[ ! -e /proc/{worker} ]"));
}

fn a_job_under_sudo_is_killed_or_reported_as_running() {
    let nodes = boot(1);
    let start = |line: &str| {
        let user = "setpriv --reuid nobody --regid nogroup --clear-groups";
        let script = format!("USER=nobody; {user} {line}; echo status $?");
        let mut job = detach(&nodes, 1, &script);
        let pid = job.wait_word("process");
        (job, pid)
    };
    let (mut advised, advised_pid) = start(example("sudo"));
    let (mut inverted, inverted_pid) =
        start("corosyncctl lock other -- sudo /usr/local/bin/backup");
    nodes.run(1, "systemctl stop corosync");

    advised.wait_line("status 75");
    assert!(!nodes.has_file(1, &format!("/proc/{advised_pid}")));
    let warning = inverted.wait_word("corosyncctl: cannot kill");
    assert!(warning.contains(&inverted_pid), "{warning}");
    nodes.run(1, &format!("kill -KILL {inverted_pid}"));
    let verdict = inverted.wait_word("corosyncctl: lost");
    assert!(verdict.contains("could not be killed"), "{verdict}");
    inverted.wait_line("status 77");
}

/// Installs the programs that the recipes name, and starts a cluster of `$count` nodes.
const START: &str = r#"
set -e
mkdir -p /usr/local/bin /var/spool/cron/crontabs
touch /shared/mail /etc/environment /etc/default/locale
program() { printf '#!/bin/sh\n%s\n' "$2" >$1; chmod +x $1; }
program /usr/sbin/sendmail 'cat >>/shared/mail'
program /usr/local/bin/report 'uname -n >>/shared/reports'
program /usr/local/bin/backup 'trap "" TERM HUP; echo process $$; exec sleep 1000'
program /usr/local/bin/job '/usr/local/bin/worker >>/shared/job; true'
program /usr/local/bin/worker 'trap "sleep 1 && echo $(uname -n) has saved; exit" TERM
    echo $(uname -n) starts
    while :; do sleep 0.2; done'
echo 'nobody ALL=(ALL) NOPASSWD: ALL' >>/etc/sudoers
(umask 077; seq 1000 | gzip | tail -c 256 >/etc/corosync/authkey)
{
    printf '[totem]\ncluster_name = "test"\ntoken = 10000\n[quorum]\nprovider = "corosync_votequorum"\n'
    printf '[[uidgid]]\nuid = "nobody"\nmay = "use"\n'
    for node in $(seq $count); do
        printf '[[nodelist.node]]\nnodeid = %s\nname = "node%s"\nring0_addr = "node%s"\n' $node $node $node
    done
} >/etc/corosync/corosync.toml
systemctl start corosync
"#;
