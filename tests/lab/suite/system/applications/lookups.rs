//! Lists and watches of claims, and the users whom they belong to.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use corosync_client::session::Watched;
use lab::{
    Cluster, Ended, HANG, Program, Spec, median,
    sandbox::{self, Need},
    system_tests,
};

use super::{
    jobs::one_node,
    sessions::{PATIENT, open, shell},
};
use crate::lock_examples::example;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] a_user_without_a_name_is_refused,
        [Need::Packages(&["curl"])] a_users_lists_are_paced,
        [Need::Packages(&["curl"])] a_hanging_name_service_costs_a_user_only_its_own_slots,
        [Need::Packages(&["curl"])] a_node_that_cannot_know_says_so_and_gives_no_list,
        [Need::Packages(&["curl"])] a_change_costs_nothing_for_the_watchers_of_other_names,
        [] a_watch_ends_with_the_right_of_its_user,
        [] a_lookup_is_exact_and_sees_only_its_users_names,
        [Need::CCompiler, Need::Packages(&["curl"])] the_curl_examples_work_on_a_development_cluster,
    ]
}

const NOBODY: u32 = 65534;

const CURL: &str = "curl -sN --abstract-unix-socket corosync-admin";

fn grant(cluster: &Cluster, uid: u32, right: &str) {
    let script = format!("corosync-cmapctl -s uidgid.uid.{uid} str {right}; echo $?");
    shell(cluster, 1, &script).wait_line("0");
}

/// Runs a command line on node 1. Its errors are part of its output.
fn as_user(cluster: &Cluster, uid: u32, line: &str) -> Program {
    let (program, arguments) = line.split_once(' ').expect("arguments");
    let user = format!("setpriv --reuid {uid} --regid {uid} --clear-groups");
    // The build directory may be closed to other users.
    let script = format!("exec {user} /proc/self/fd/3 {arguments} 2>&1 3<$(command -v {program})");
    shell(cluster, 1, &script)
}

fn wait_text(program: &mut Program, text: &str) {
    program.wait(text, |line| line.contains(text).then_some(()));
}

fn a_user_without_a_name_is_refused() {
    let cluster = one_node();
    grant(&cluster, 20001, "use");
    for (uid, line) in [
        (20001, "corosyncctl lock job -- echo ran"),
        (0, "corosyncctl lock --owner 20001 job -- echo ran"),
    ] {
        wait_text(&mut as_user(&cluster, uid, line), "user 20001 has no name");
    }
}

fn a_users_lists_are_paced() {
    let cluster = one_node();
    grant(&cluster, NOBODY, "read");
    let start = Instant::now();
    // The first thousand are the burst.
    let line = format!("{CURL} 'http://localhost/v1/claims?name=[1-1200]'");
    assert_eq!(as_user(&cluster, NOBODY, &line).whole_output().len(), 1200);
    assert!(start.elapsed() >= Duration::from_secs(2));
}

fn a_hanging_name_service_costs_a_user_only_its_own_slots() {
    let mut cluster = Cluster::new(Spec {
        nodes: 1,
        ..Spec::with_quorum()
    });
    cluster.node_mut(1).start_through(["unshare", "--mount"]);
    cluster.start_node(1);
    cluster.node_mut(1).wait_ready();
    cluster.wait_quorum(&[1]);
    grant(&cluster, NOBODY, "read");
    // For the daemon alone, the file becomes a pipe without a writer, which blocks each lookup.
    let daemon = cluster.node_mut(1).daemon().pid().to_string();
    let script = r#"mkfifo "$0" && mount --bind "$0" /etc/passwd"#;
    sandbox::run(
        Command::new("nsenter")
            .args(["--mount", "--target", &daemon, "sh", "-c", script])
            .arg(sandbox::root().join("passwd")),
    );

    let foreign = format!("{CURL} http://localhost/v1/claims?owner=stranger");
    wait_text(&mut as_user(&cluster, NOBODY, &foreign), r#""claims":[]"#);
    let impatient = format!("{CURL} --max-time 0.05 'http://localhost/v1/claims?name=[1-9999]'");
    wait_text(
        &mut as_user(&cluster, NOBODY, &impatient),
        "this user has 64",
    );
    shell(&cluster, 1, "corosyncctl lock job -- echo ran").wait_line("ran");
}

fn a_node_that_cannot_know_says_so_and_gives_no_list() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    let _entry = open(&cluster, 2, PATIENT)
        .register("web", "two")
        .wait()
        .expect("an entry");
    let request = format!("{CURL} http://localhost/v1/claims");
    let mut http = shell(&cluster, 1, &format!("{request}?watch=true"));
    wait_text(&mut http, "two");
    let mut watch = shell(&cluster, 1, "corosyncctl claims --json --watch web");
    wait_text(&mut watch, "two");

    cluster.network().cut(&[1], &[2, 3]);
    wait_text(&mut watch, "no quorum");
    shell(&cluster, 1, "corosyncctl claims web; echo $?").wait_line("3");
    wait_text(&mut http, r#"{"error":{"kind":"no_quorum""#);
    shell(&cluster, 1, &format!("{request} -w '%{{http_code}}'")).wait_line("409");
    wait_text(
        &mut shell(&cluster, 1, &format!("{request}?partial=true")),
        r#"{"claims":"#,
    );
    cluster.network().heal();
    wait_text(&mut http, "two");
    wait_text(&mut watch, "two");

    cluster.node_mut(1).kill();
    wait_text(&mut watch, "error");
    cluster.start_node(1);
    wait_text(&mut watch, "two");

    cluster.node_mut(1).pause();
    wait_text(&mut watch, "does not answer");
    cluster.node_mut(1).resume();
    wait_text(&mut watch, "two");
    let lines = watch.history();
    assert!(!lines.concat().contains("[]"), "{lines:#?}");
}

/// It judges the daemon's CPU time, which other load on the machine hardly changes. The delays are
/// only printed.
fn a_change_costs_nothing_for_the_watchers_of_other_names() {
    let mut cluster = one_node();
    let session = open(&cluster, 1, PATIENT);
    let mut watch = session.watch_entries("probe");
    let mut wait_for = |count| {
        watch.any(
            |list| matches!(list.expect("a list"), Watched::Known(list) if list.len() == count),
        )
    };
    let mut measure = |cluster: &mut Cluster| {
        let before = cluster.node_mut(1).daemon().cpu_time();
        let mut delays = Vec::new();
        for _ in 0..50 {
            let start = Instant::now();
            let entry = session.register("probe", "").wait().expect("an entry");
            wait_for(1);
            delays.push(start.elapsed());
            drop(entry);
            wait_for(0);
        }
        let cost = cluster.node_mut(1).daemon().cpu_time() - before;
        println!("median delay {:?}, CPU time {cost:?}", median(&delays));
        cost
    };
    let idle = measure(&mut cluster);

    // Each watcher has another prefix of this name, so they cannot share their answers.
    let name = "w".repeat(100);
    let register = |_| session.register(&name, "").wait().expect("an entry");
    let _entries: Vec<_> = (0..300).map(register).collect();
    let start_watcher = |length| {
        let url = format!(
            "http://localhost/v1/claims?watch=true&prefix={}",
            &name[..length]
        );
        shell(&cluster, 1, &format!("exec {CURL} '{url}'"))
    };
    let mut watchers: Vec<_> = (1..=100).map(start_watcher).collect();
    for watcher in &mut watchers {
        wait_text(watcher, &name);
    }
    // To encode their answers again would cost hundreds of times as much. The kernel counts in
    // steps of 10 ms.
    assert!(measure(&mut cluster) < 10 * (idle + Duration::from_millis(50)));
}

fn a_watch_ends_with_the_right_of_its_user() {
    let cluster = one_node();
    grant(&cluster, NOBODY, "read");
    let mut watch = as_user(&cluster, NOBODY, "corosyncctl claims --watch");
    watch.wait_word("KIND");
    let revoke = format!("corosync-cmapctl -d uidgid.uid.{NOBODY}; echo $?");
    shell(&cluster, 1, &revoke).wait_line("0");
    wait_text(&mut watch, "has lost its right");
    assert_eq!(watch.process().wait(HANG), Some(Ended::Exit(1)));
}

fn a_lookup_is_exact_and_sees_only_its_users_names() {
    let cluster = one_node();
    grant(&cluster, NOBODY, "use");
    let _leaders =
        [(NOBODY, "job foreign"), (0, "job own"), (0, "job2 longer")].map(|(uid, claim)| {
            let job = "sh -c 'echo leading; exec sleep 1000'";
            let mut leader = as_user(
                &cluster,
                uid,
                &format!("corosyncctl elect {claim} -- {job}"),
            );
            leader.wait_line("leading");
            leader
        });
    for (arguments, last_words) in [
        ("claims job", "VALUE own"),
        ("claims --prefix job", "VALUE own longer"),
        ("claims --owner '*' job", "VALUE foreign own"),
        ("leader job", "own"),
        ("leader --owner nobody job", "foreign"),
        ("leader jo; echo $?", "69"),
    ] {
        let lines = shell(&cluster, 1, &format!("corosyncctl {arguments}")).whole_output();
        let found: Vec<_> = lines
            .iter()
            .filter_map(|it| it.rsplit(' ').next())
            .collect();
        assert_eq!(found.join(" "), last_words, "{arguments}");
    }
}

fn the_curl_examples_work_on_a_development_cluster() {
    // It provides only the network namespace.
    let machine = Cluster::new(Spec {
        nodes: 1,
        ..Spec::default()
    });
    let start = |script: &str| {
        let script = script.replace("curl ", "corosync dev run 1 curl ");
        shell(
            &machine,
            1,
            &format!("export TMPDIR=$PWD; {script}; echo status $?"),
        )
    };
    let mut cluster = start("corosync dev --nodes 1");
    wait_text(&mut cluster, "The cluster is running");
    wait_text(&mut start(example("watch")), r#""claims":[]"#);
    let mut session = start(example("session"));
    for text in ["granted", "renewed", "released", "status 0"] {
        wait_text(&mut session, text);
    }
    cluster.say("quit");
    cluster.wait_line("status 0");
}
