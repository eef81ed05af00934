//! Nodes come, move, get other names and go while real daemons run, each by one command. A node
//! that was away gets the newer configuration, and an invitation works once.

use std::{
    fs,
    io::{self, PipeReader, Write as _},
    net::{Ipv4Addr, SocketAddr},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};

use corosync_client::admin::Remedy;
use lab::{
    Cluster, Ended, Flavour, HANG, Network, NodeNumber, Program, Spec, StateFault, eventually,
    sandbox, system_tests,
};

use crate::remedies::follow;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
    sync::oneshot,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] a_new_machine_is_a_member_after_two_commands,
        [] a_corosync_conf_is_changed_in_the_same_way,
        [] a_machine_joins_before_the_previous_one_has_started,
        [] an_invitation_works_once_and_not_for_ever,
        [] a_second_use_of_an_invitation_raises_an_alarm_on_both_sides,
        [] a_machine_joins_while_hundreds_of_strangers_keep_connecting,
        [] a_node_moves_and_is_renamed_and_removed_while_the_others_go_on,
        [] a_node_that_was_away_gets_the_newer_configuration_although_it_does_not_know_all_nodes,
        [] the_outage_of_a_dead_node_stays_in_the_history_after_its_removal,
        [] running_nodes_are_removed_down_to_one_that_has_quorum,
        [] a_removal_says_why_it_cannot_rotate_the_key,
        [] the_key_is_rotated_after_a_removal_whose_votes_are_stored_late,
        [] a_change_is_applied_everywhere_or_nowhere,
        [] a_node_whose_file_has_no_version_keeps_it_and_the_command_warns,
        [] nodes_keep_their_own_local_settings_through_changes_and_catching_up,
        [] a_change_is_made_neither_from_an_older_file_nor_without_quorum,
        [] a_change_does_not_undo_what_was_edited_while_its_node_was_away,
    ]
}

fn a_new_machine_is_a_member_after_two_commands() {
    let mut cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::default()
    });
    let begin = Instant::now();
    let line = invite(&cluster, &["node", "add", "node4"]);
    let said = join(&cluster, &line).expect("the invitation is valid");
    assert!(
        said.contains("This machine is node 4 \"node4\" of the cluster \"test\"."),
        "{said}"
    );
    cluster.start_node(4);
    wait_members(&cluster, &[1, 2, 3, 4]);
    println!(
        "from an installed package to a member: {:.1} s",
        begin.elapsed().as_secs_f64()
    );
    for number in 1..=4 {
        let texts = [
            "name = \"node4\"\nring0_addr = \"10.77.0.4\"\n",
            "config_version = 1\n",
        ];
        wait_config(&cluster, number, |text| {
            texts.iter().all(|part| text.contains(part))
        });
    }
    let key =
        |number| fs::read(cluster.node(number).directory().join("authkey")).expect("read a key");
    assert_eq!(key(4), key(1));
}

fn a_corosync_conf_is_changed_in_the_same_way() {
    let spec = Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        hosts: true,
        ..Spec::default()
    };
    let mut cluster = three_and_a_machine(&spec);
    // As in the files of pcs.
    let logging = "logging {\n  to_logfile: yes\n  logfile: /var/log/corosync/corosync.log\n";
    (1..=3).for_each(|number| {
        cluster
            .node(number)
            .edit_config(|text| text.replace("logging {\n", logging));
    });
    let line = invite(&cluster, &["node", "add", "node4"]);
    let said = join(&cluster, &line).expect("the invitation is valid");
    assert!(
        said.contains("were not copied") && said.contains("logging.logfile"),
        "{said}"
    );
    cluster.start_node(4);
    wait_members(&cluster, &[1, 2, 3, 4]);
    succeed(&cluster, 4, &["config", "set", "totem.token", "1500"]);
    succeed(&cluster, 1, &["node", "remove", "node4"]);
    assert_eq!(cluster.node_mut(4).wait_end(), Ended::Exit(0));
    wait_members(&cluster, &[1, 2, 3]);
    wait_config(&cluster, 2, |text| {
        text.contains("  token: 1500\n") && !text.contains("node4")
    });
    wait_config(&cluster, 2, |text| {
        text.contains("logfile: /var/log/corosync/corosync.log")
    });
}

fn a_machine_joins_before_the_previous_one_has_started() {
    let mut cluster = prepare(&Spec {
        flavour: Flavour::Ours,
        hosts: true,
        ..Spec::default()
    });
    cluster.node(1).edit_config(|text| {
        let start = text
            .find("  node {\n    nodeid: 2")
            .expect("there are three nodes");
        format!("{}}}\n", &text[..start])
    });
    for number in [2, 3] {
        for file in ["corosync.conf", "authkey"] {
            fs::remove_file(cluster.node(number).directory().join(file)).expect("remove a file");
        }
    }
    start_nodes(&mut cluster, &[1]);
    let [mut second, mut third] = [2, 3].map(|number| {
        let line = invite(&cluster, &["node", "add", &format!("node{number}")]);
        let mut command = cluster.command(number, sandbox::program("corosync"));
        command
            .args(["join", "--directory"])
            .arg(cluster.node(number).directory())
            .stdin(input(&line));
        command
    });
    assert!(second.status().expect("run the daemon's program").success());
    // The second node does not run yet, which costs the first one no quorum.
    let third = third.output().expect("run the daemon's program");
    assert!(
        third.status.success(),
        "{}",
        String::from_utf8_lossy(&third.stderr)
    );
    cluster.start_node(2);
    cluster.start_node(3);
    wait_members(&cluster, &[1, 2, 3]);
}

pub(crate) fn an_invitation_works_once_and_not_for_ever() {
    let cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::default()
    });
    let refused = |line: &str, wanted: &str| {
        let mut said = String::new();
        // A node that is busy may not answer at once, and one that has stopped to listen may just
        // do so.
        let is_refused = eventually(HANG, || {
            said = join(&cluster, line).expect_err("the invitation is not valid");
            said.contains(wanted).then_some(())
        });
        assert!(is_refused.is_some(), "{said}");
        let files = fs::read_dir(cluster.node(4).directory()).expect("a directory");
        let names: Vec<_> = files.flatten().map(|file| file.file_name()).collect();
        assert!(
            !names.iter().any(|name| name == "authkey"),
            "a refused machine gets no key: {names:?}"
        );
        said
    };
    let first = invite(&cluster, &["node", "add", "node4"]);
    let wrong = first.replace(&first[first.len() - 6..], "aaaaaa");
    refused(&wrong, "incomplete or has a mistake");

    // The second line renews the invitation. So the node listens, but does not know the first one.
    let second = invite(&cluster, &["node", "add", "node4"]);
    refused(&first, "closed without a reply");
    let for_node4 = |script: &str| run_script(&cluster, 1, &script.replace("NAME", "node4"));
    let disclosed = cluster.run_on(4, sandbox::program("corosync"), ["join", &second]);
    let said = String::from_utf8_lossy(&disclosed.stderr);
    follow(Flavour::Ours, &said, &Remedy::RevokeInvitation, for_node4);
    refused(&second, "no node answers");

    let short = invite(&cluster, &["node", "add", "node4", "--valid", "1s"]);
    cluster.node(1).wait_log("invitation expired");
    let said = refused(&short, "no node answers");

    let last = follow(Flavour::Ours, &said, &Remedy::InviteAgain, for_node4);
    join(&cluster, &last).expect("the invitation is valid");
    for file in ["corosync.toml", "authkey"] {
        fs::remove_file(cluster.node(4).directory().join(file)).expect("remove a file");
    }
    refused(&last, "was used from 10.77.0.4");
}

pub(crate) fn a_second_use_of_an_invitation_raises_an_alarm_on_both_sides() {
    let mut cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::with_quorum()
    });
    let line = invite(&cluster, &["node", "add", "node4"]);
    join(&cluster, &line).expect("the thief is first");
    let directory = sandbox::root().join("second");
    let mut command = cluster.command(3, sandbox::program("corosync"));
    let second = command
        .args(["join", "--directory"])
        .arg(&directory)
        .stdin(input(&line))
        .output();
    let said =
        String::from_utf8_lossy(&second.expect("run the daemon's program").stderr).into_owned();
    let alarm = "invitation for node4 was used from 10.77.0.4 at 20";
    for part in [
        alarm,
        "again from 10.77.0.3",
        "consider the cluster key known",
    ] {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 0);

    cluster.node(1).wait_log(alarm);
    let history = eventually(HANG, || {
        Some(ctl(&cluster, 2, &["history"]).1).filter(|said| said.contains(alarm))
    });
    let history = history.expect("the history of the cluster has the alarm");
    let (code, said) = ctl(&cluster, 1, &["node", "revoke", "node4"]);
    assert!(
        code == Some(1) && said.contains("was already used"),
        "{said}"
    );
    let map = cluster
        .run_on(1, sandbox::program("corosync-cmapctl"), ["-m", "icmap"])
        .stdout;
    for text in [
        history,
        cluster.node(1).log(),
        String::from_utf8_lossy(&map).into_owned(),
    ] {
        assert!(!text.is_empty() && !text.contains(&line[..24]), "{text}");
    }

    cluster.start_node(4);
    wait_members(&cluster, &[1, 2, 3, 4]);
    let name = "node4".to_owned();
    follow(
        Flavour::Ours,
        &said,
        &Remedy::RemoveIntruder { name },
        |script| {
            cluster.network().cut(&[4], &[1, 2, 3]);
            wait_members(&cluster, &[1, 2, 3]);
            run_script(&cluster, 1, script);
        },
    );
    let leaked = key_of(&cluster, 1);
    follow(Flavour::Ours, &said, &Remedy::ReplaceLeakedKey, |script| {
        let copy = "&& for node in n1 n2 n3; do cp -f new-key ../$node/authkey; done &&";
        run_script(&cluster, 1, &script.replace("&&", copy));
    });
    assert_ne!(key_of(&cluster, 2), leaked);
    succeed(&cluster, 2, &["key", "status"]);
    cluster.network().heal();
    // The stored votes have survived the new key, so two nodes can start without the third.
    for number in 1..=3 {
        cluster.node_mut(number).terminate();
        cluster.node_mut(number).wait_end();
    }
    start_nodes(&mut cluster, &[1, 2]);
}

fn a_machine_joins_while_hundreds_of_strangers_keep_connecting() {
    const STRANGERS: u8 = 200;
    // Each of the strangers' addresses has a silent connection, and one that sends a byte. The
    // first has many more.
    let sources = (0..STRANGERS).flat_map(|number| [(number, 0), (number, 1), (0, 0)]);
    let source = |number: u8| Ipv4Addr::new(10, 77, 0, 20 + number);
    let mut cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        ..Spec::default()
    });
    let script: String = (0..STRANGERS)
        .map(|it| format!("addr add {}/24 dev eth0\n", source(it)))
        .collect();
    sandbox::run(
        cluster
            .command(3, "ip")
            .args(["-batch", "-"])
            .stdin(input(script.trim_end())),
    );
    let line = invite(&cluster, &["node", "add", "node4"]);
    let table = format!("/proc/{}/fd", cluster.node_mut(1).daemon().pid());
    let descriptors = || fs::read_dir(&table).map(Iterator::count);
    let before = descriptors();

    let (connected, port) = (
        Arc::new(AtomicUsize::new(0)),
        SocketAddr::from((Network::address(1), 5405)),
    );
    let stranger = |(number, bytes): (u8, usize)| {
        let connected = Arc::clone(&connected);
        async move {
            loop {
                let socket = TcpSocket::new_v4().expect("a socket");
                let Ok(()) = socket.bind((source(number), 0).into()) else {
                    return;
                };
                let Ok(mut stream) = socket.connect(port).await else {
                    return;
                };
                connected.fetch_add(1, Ordering::Relaxed);
                let _ = stream.write_all(&[0][..bytes]).await;
                assert!(
                    !matches!(stream.read(&mut [0]).await, Ok(1)),
                    "a stranger gets no reply"
                );
            }
        }
    };
    thread::scope(|scope| {
        let ((_running, stopped), namespace) =
            (oneshot::channel::<()>(), cluster.network().node(3));
        scope.spawn(move || {
            namespace.enter(|| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                runtime.expect("a runtime").block_on(async {
                    sources
                        .map(stranger)
                        .for_each(|task| drop(tokio::spawn(task)));
                    let _ = stopped.await;
                });
            });
        });
        let are_back =
            || (connected.load(Ordering::Relaxed) > 4 * usize::from(STRANGERS)).then_some(());
        assert!(
            eventually(HANG, are_back).is_some(),
            "the strangers are not displaced"
        );
        // Only root can see the descriptors of a process that has disabled core dumps.
        if let (Ok(before), Ok(now)) = (before, descriptors()) {
            assert!(
                now < before + 100,
                "{before} descriptors before, and now {now}"
            );
        }
        join(&cluster, &line).expect("the invitation is valid");
    });
}

fn a_node_moves_and_is_renamed_and_removed_while_the_others_go_on() {
    // The token timeout is long, so that a busy machine does not break the ring.
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        token_ms: Some(5000),
        links: 2,
        ..Spec::default()
    });
    let before = ring(&cluster);
    let add = cluster.run_on(3, "ip", ["addr", "add", "10.77.0.33/24", "dev", "eth0"]);
    assert!(add.status.success(), "{add:?}");
    // It is refused until the second link is connected.
    let moved = || {
        ctl(&cluster, 1, &["node", "move", "node3", "10.77.0.33"])
            .0
            .filter(|it| *it == 0)
    };
    assert!(
        eventually(HANG, moved).is_some(),
        "{}",
        cluster.node(1).log()
    );
    succeed(&cluster, 2, &["node", "rename", "node3", "gamma"]);
    let shown = || {
        let (_, said) = ctl(&cluster, 1, &["status"]);
        let is_there = said.contains("node 3 \"gamma\"") && said.contains("10.77.0.33");
        (is_there && !said.contains("not in the ring")).then_some(())
    };
    assert!(
        eventually(HANG, shown).is_some(),
        "{}",
        ctl(&cluster, 1, &["status"]).1
    );
    assert_eq!(ring(&cluster), before, "the ring stays");

    succeed(&cluster, 1, &["node", "remove", "gamma"]);
    assert_eq!(cluster.node_mut(3).wait_end(), Ended::Exit(0));
    let key = |number| fs::read(cluster.node(number).directory().join("authkey")).expect("a key");
    assert!(key(1) == key(2) && key(1) != key(3), "the key is rotated");
    wait_members(&cluster, &[1, 2]);
    for command in ["doctor", "history"] {
        let (_, said) = ctl(&cluster, 1, &[command]);
        assert!(
            !said.contains("still down") && !said.contains("so far"),
            "{said}"
        );
    }
    let left = fs::read_to_string(cluster.node(3).config()).expect("read what is left");
    assert!(
        left.starts_with("# This node was removed from the cluster \"test\"."),
        "{left}"
    );
    let (code, said) = ctl(&cluster, 1, &["node", "remove", "gamma"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("nothing has changed"), "{said}");
}

fn the_outage_of_a_dead_node_stays_in_the_history_after_its_removal() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::with_quorum()
    });
    cluster.network().cut(&[1, 2], &[3]);
    wait_members(&cluster, &[1, 2]);
    cluster.node_mut(3).kill();
    succeed(&cluster, 1, &["node", "remove", "node3"]);
    let (_, said) = ctl(&cluster, 1, &["history", "--json"]);
    let history: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let mut incidents = history["incidents"].as_array().expect("a list").iter();
    let outage = incidents.find(|it| it["cause"] == "silent" && it["nodes"][0] == 3);
    println!(
        "{}{}",
        ctl(&cluster, 1, &["history"]).1,
        ctl(&cluster, 1, &["doctor"]).1
    );
    assert!(outage.is_some_and(|it| it["end_ms"].is_number()), "{said}");
}

fn running_nodes_are_removed_down_to_one_that_has_quorum() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        hosts: true,
        ..Spec::default()
    });
    // Node 3 removes itself.
    for (asker, removed) in [(3, 3), (1, 2)] {
        succeed(
            &cluster,
            asker,
            &["node", "remove", &format!("node{removed}")],
        );
        assert_eq!(cluster.node_mut(removed).wait_end(), Ended::Exit(0));
    }
    wait_members(&cluster, &[1]);
    succeed(&cluster, 1, &["config", "set", "totem.token", "1500"]);
    let (_, said) = ctl(&cluster, 1, &["history", "--json"]);
    let history: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let mut incidents = history["incidents"].as_array().expect("a list").iter();
    assert!(!incidents.any(|it| it["cause"] == "stopped"), "{said}");
}

pub(crate) fn a_removal_says_why_it_cannot_rotate_the_key() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        hosts: true,
        nodes: 5,
        ..Spec::default()
    });
    // This gives the files a version, without which node 4 does not catch up.
    succeed(&cluster, 1, &["config", "set", "totem.join", "60"]);
    cluster.node_mut(4).kill();
    cluster.node_mut(5).kill();
    wait_members(&cluster, &[1, 2, 3]);
    let (code, said) = ctl(&cluster, 1, &["node", "remove", "node5"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(
        said.contains("still has the cluster key") && said.contains("node 4"),
        "{said}"
    );
    cluster.start_node(4);
    wait_members(&cluster, &[1, 2, 3, 4]);
    follow_on(&cluster, 1, &said, &Remedy::RotateAfterRemoval);
    for number in 1..=4 {
        assert_ne!(key_of(&cluster, number), key_of(&cluster, 5));
        succeed(&cluster, number, &["key", "status"]);
    }
    wait_members(&cluster, &[1, 2, 3, 4]);
}

fn the_key_is_rotated_after_a_removal_whose_votes_are_stored_late() {
    let mut cluster = prepare(&Spec {
        flavour: Flavour::Ours,
        totem: "\n[quorum]\nprovider = \"corosync_votequorum\"\n".to_owned(),
        ..Spec::default()
    });
    cluster.node_mut(2).put_state_on_tmpfs();
    start_nodes(&mut cluster, &[1, 2, 3]);
    cluster.wait_quorum(&[1, 2, 3]);
    cluster.node_mut(3).kill();
    wait_members(&cluster, &[1, 2]);
    cluster.node_mut(2).break_state(StateFault::ReadOnly);
    let mut command = cluster.command(1, sandbox::program("corosyncctl"));
    let removal = Program::start(command.args(["node", "remove", "node3"]));
    cluster.node(2).wait_log("configuration reloaded");
    cluster.node(2).wait_log("Read-only");
    cluster.node_mut(2).fix_state(StateFault::ReadOnly);
    let said = removal.whole_output().join("\n");
    assert!(said.contains("The cluster key was rotated"), "{said}");
}

fn a_node_that_was_away_gets_the_newer_configuration_although_it_does_not_know_all_nodes() {
    let mut cluster = three_and_a_machine(&Spec {
        flavour: Flavour::Ours,
        nodes: 4,
        totem: "config_version = 1".to_owned(),
        ..Spec::default()
    });
    cluster.node_mut(2).terminate();
    assert_eq!(cluster.node_mut(2).wait_end(), Ended::Exit(0));
    wait_members(&cluster, &[1, 3]);
    let line = invite(&cluster, &["node", "add", "node4"]);
    join(&cluster, &line).expect("the invitation is valid");
    cluster.start_node(4);
    wait_members(&cluster, &[1, 3, 4]);
    succeed(&cluster, 3, &["config", "set", "totem.token", "1700"]);

    cluster.start_node(2);
    wait_members(&cluster, &[1, 2, 3, 4]);
    wait_config(&cluster, 2, |text| {
        text.contains("token = 1700") && text.contains("node4")
    });
    let old = cluster.node(2).directory().join("corosync.toml.old");
    let old = fs::read_to_string(old).expect("read a file");
    assert!(
        old.contains("token = 1000") && !old.contains("node4"),
        "{old}"
    );
    let mut said = String::new();
    let is_applied = eventually(HANG, || {
        let asked = ["-g", "runtime.config.totem.token"];
        let output = cluster.run_on(2, sandbox::program("corosync-cmapctl"), asked);
        said = String::from_utf8_lossy(&output.stdout).into_owned();
        (said == "runtime.config.totem.token (u32) = 1700\n").then_some(())
    });
    assert!(is_applied.is_some(), "{said}");
}

fn a_node_whose_file_has_no_version_keeps_it_and_the_command_warns() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    cluster.node_mut(3).kill();
    wait_members(&cluster, &[1, 2]);
    let (code, said) = ctl(&cluster, 1, &["config", "set", "totem.join", "60"]);
    assert!(
        code == Some(0) && said.contains("\"node3\" is absent"),
        "{said}"
    );
    cluster.start_node(3);
    wait_members(&cluster, &[1, 2, 3]);
    succeed(&cluster, 1, &["config", "set", "totem.config_version", "2"]);
    wait_config(&cluster, 3, |text| text.contains("join = 60"));
    assert!(
        !cluster
            .node(3)
            .log()
            .contains("has a newer configuration file")
    );
}

fn a_change_is_applied_everywhere_or_nowhere() {
    let cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    let (code, said) = ctl(&cluster, 1, &["config", "set", "totem.tokn", "1500"]);
    assert_eq!(code, Some(8), "{said}");
    assert!(said.contains("did you mean totem.token?"), "{said}");
    let (code, said) = ctl(
        &cluster,
        1,
        &["config", "set", "totem.cluster_name", "other"],
    );
    assert_eq!(code, Some(8), "{said}");
    assert!(said.contains("a reload cannot change it"), "{said}");
    // Only the machine of node 3 can know that.
    let (code, said) = ctl(&cluster, 1, &["node", "move", "node3", "10.77.0.99"]);
    assert_eq!(code, Some(8), "{said}");
    assert!(
        said.contains("node 3: ") && said.contains("no interface of this node has it"),
        "{said}"
    );
    for number in 1..=3 {
        let text = fs::read_to_string(cluster.node(number).config()).expect("read a configuration");
        assert!(!text.contains("config_version"), "node {number}: {text}");
    }

    // What a hangup in the editor leaves.
    let config = cluster.node(2).config();
    fs::copy(config, config.with_file_name("edit.corosync.toml")).expect("copy a configuration");
    let mut command = cluster.command(2, sandbox::program("corosyncctl"));
    let editor = "sed -i s/1000/1500/";
    let output = command
        .args(["config", "edit"])
        .env("EDITOR", editor)
        .env_remove("VISUAL")
        .output();
    let output = output.expect("run a tool");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    for number in 1..=3 {
        cluster
            .node(number)
            .wait_log("changed: totem.token changes from 1000 ms to 1500 ms");
        cluster
            .node(number)
            .wait_log("wrote the new configuration file");
        let text = fs::read_to_string(cluster.node(number).config()).expect("read a configuration");
        assert!(
            text.contains("token = 1500\n") && text.contains("config_version = 1\n"),
            "{text}"
        );
    }
}

fn nodes_keep_their_own_local_settings_through_changes_and_catching_up() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    // The local settings of a device leave a file together with the device, so all nodes have one.
    for number in 1..=3 {
        cluster
            .node(number)
            .edit_config(|text| text + "\n[quorum.device]\ntimeout = 10000\n");
    }
    for number in [1, 2] {
        let local = format!(
            "[quorum.device.heuristics]\nexec_{number} = \"/bin/of-{number}\"\n[[uidgid]]\nuid = 471{number}\n"
        );
        cluster
            .node(number)
            .edit_config(|text| format!("{text}\n{local}"));
    }
    succeed(&cluster, 1, &["reload"]);
    succeed(&cluster, 1, &["config", "set", "totem.token", "1500"]);
    cluster.node_mut(2).terminate();
    assert_eq!(cluster.node_mut(2).wait_end(), Ended::Exit(0));
    wait_members(&cluster, &[1, 3]);
    succeed(&cluster, 3, &["config", "set", "totem.token", "1700"]);
    cluster.start_node(2);
    wait_members(&cluster, &[1, 2, 3]);
    cluster
        .node(2)
        .wait_log("changed: totem.token changes from 1500 ms to 1700 ms");

    for number in 1..=3 {
        let asked = ["quorum.device.heuristics.", "uidgid.config."];
        let keys = cluster
            .run_on(number, sandbox::program("corosync-cmapctl"), asked)
            .stdout;
        let file = fs::read_to_string(cluster.node(number).config()).expect("read a configuration");
        assert!(file.contains("token = 1700"), "node {number}: {file}");
        for text in [String::from_utf8_lossy(&keys).as_ref(), &file] {
            for other in [1, 2] {
                let has = [format!("/bin/of-{other}"), format!("471{other}")]
                    .map(|part| text.contains(&part));
                assert_eq!(has, [other == number; 2], "node {number}: {text}");
            }
        }
    }
}

fn a_change_is_made_neither_from_an_older_file_nor_without_quorum() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        hosts: true,
        ..Spec::default()
    });
    let read = |cluster: &Cluster, number| {
        fs::read_to_string(cluster.node(number).config()).expect("read a configuration")
    };
    let older = read(&cluster, 1);
    succeed(&cluster, 1, &["config", "set", "totem.token", "1500"]);
    (1..=3).for_each(|number| {
        cluster
            .node(number)
            .wait_log("wrote the new configuration file");
    });
    // A program that manages files puts its own one back.
    cluster.node(1).edit_config(|_| older);
    let (code, said) = ctl(&cluster, 1, &["config", "set", "totem.join", "60"]);
    assert_eq!(code, Some(8), "{said}");
    assert!(said.contains("the file is outdated"), "{said}");
    let text = read(&cluster, 2);
    assert!(
        text.contains("token: 1500\n") && !text.contains("join: 60"),
        "{text}"
    );
    follow_on(&cluster, 2, &said, &Remedy::DistributeFile { version: 2 });
    succeed(&cluster, 1, &["config", "set", "totem.join", "60"]);
    wait_config(&cluster, 1, |text| text.contains("token: 1500\n"));

    for number in [1, 3] {
        cluster.node_mut(number).terminate();
        assert_eq!(cluster.node_mut(number).wait_end(), Ended::Exit(0));
    }
    wait_members(&cluster, &[2]);
    // An editor that is called nevertheless fails, and the status is 1.
    let mut command = cluster.command(2, sandbox::program("corosyncctl"));
    let output = command
        .args(["config", "edit"])
        .env("EDITOR", "false")
        .env_remove("VISUAL")
        .output();
    let output = output.expect("run a tool");
    assert_eq!(
        output.status.code(),
        Some(3),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn a_change_does_not_undo_what_was_edited_while_its_node_was_away() {
    let mut cluster = start(&Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    cluster.node_mut(3).terminate();
    assert_eq!(cluster.node_mut(3).wait_end(), Ended::Exit(0));
    wait_members(&cluster, &[1, 2]);
    for number in [1, 2] {
        cluster
            .node(number)
            .edit_config(|text| text.replace("token = 1000", "token = 1500"));
    }
    succeed(&cluster, 1, &["reload"]);
    cluster.start_node(3);
    wait_members(&cluster, &[1, 2, 3]);

    let (code, said) = ctl(&cluster, 3, &["config", "set", "totem.join", "60"]);
    assert_eq!(code, Some(8), "{said}");
    assert!(
        said.contains("node 1: ") && said.contains("but both have config_version 0"),
        "{said}"
    );
    follow_on(&cluster, 1, &said, &Remedy::DistributeFile { version: 1 });
    succeed(&cluster, 3, &["config", "set", "totem.join", "60"]);
    for number in 1..=3 {
        let text =
            || fs::read_to_string(cluster.node(number).config()).expect("read a configuration");
        let has_both = || text().contains("token = 1500\n") && text().contains("join = 60\n");
        assert!(
            eventually(HANG, || has_both().then_some(())).is_some(),
            "node {number}: {}",
            text()
        );
    }
}

/// A cluster whose files are the same on all nodes, as after an installation by this guide.
pub(crate) fn prepare(spec: &Spec) -> Cluster {
    let cluster = Cluster::new(spec.clone());
    for number in 1..=spec.nodes {
        let node = cluster.node(number);
        let directory = format!("{}/", node.directory().display());
        node.edit_config(|text| text.replace(&directory, ""));
    }
    cluster
}

fn start(spec: &Spec) -> Cluster {
    let mut cluster = prepare(spec);
    let numbers: Vec<NodeNumber> = (1..=spec.nodes).collect();
    start_nodes(&mut cluster, &numbers);
    cluster
}

/// Three nodes that run, and a fourth machine on which only the package is installed.
pub(super) fn three_and_a_machine(spec: &Spec) -> Cluster {
    let mut cluster = prepare(spec);
    for number in 1..=3 {
        cluster
            .node(number)
            .edit_config(|text| without_node4(&text));
    }
    for file in [spec.file_name(), "authkey"] {
        fs::remove_file(cluster.node(4).directory().join(file)).expect("remove a file");
    }
    start_nodes(&mut cluster, &[1, 2, 3]);
    cluster
}

/// The text without the section of node 4, which is the last one.
fn without_node4(text: &str) -> String {
    match text.find("\n[[nodelist.node]]\nnodeid = 4") {
        Some(start) => text[..start].to_owned(),
        None => {
            let start = text
                .find("  node {\n    nodeid: 4")
                .expect("there are four nodes");
            format!("{}}}\n", &text[..start])
        }
    }
}

pub(super) fn start_nodes(cluster: &mut Cluster, numbers: &[NodeNumber]) {
    for &number in numbers {
        cluster.start_node(number);
    }
    for &number in numbers {
        cluster.node_mut(number).wait_ready();
    }
    wait_members(cluster, numbers);
    cluster.wait_quorum(numbers);
}

/// Runs `corosyncctl node add` on node 1. Returns the invitation.
fn invite(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.run_on(1, sandbox::program("corosyncctl"), arguments);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{said}{errors}\n{}",
        cluster.node(1).log()
    );
    said.trim_end().to_owned()
}

/// A standard input that has this line.
pub(crate) fn input(line: &str) -> PipeReader {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    writeln!(writer, "{line}").expect("the pipe has room");
    reader
}

/// Runs `corosync join` on machine 4. Returns what it says.
fn join(cluster: &Cluster, invitation: &str) -> Result<String, String> {
    let mut command = cluster.command(4, sandbox::program("corosync"));
    command
        .args(["join", "--directory"])
        .arg(cluster.node(4).directory())
        .stdin(input(invitation));
    let output = command.output().expect("run the daemon's program");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        Ok(said)
    } else {
        Err(said)
    }
}

/// Runs corosyncctl. Returns its exit status and all that it prints.
pub(super) fn ctl(
    cluster: &Cluster,
    number: NodeNumber,
    arguments: &[&str],
) -> (Option<i32>, String) {
    let mut command = cluster.command(number, sandbox::program("corosyncctl"));
    let output = command
        .args(arguments)
        .stdout(Stdio::piped())
        .output()
        .expect("run a tool");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code(),
        text(&output.stdout) + &text(&output.stderr),
    )
}

pub(super) fn succeed(cluster: &Cluster, number: NodeNumber, arguments: &[&str]) {
    let (code, said) = ctl(cluster, number, arguments);
    assert_eq!(
        code,
        Some(0),
        "{arguments:?}: {said}\n{}",
        cluster.node(number).log()
    );
}

/// Runs a script with our tools in a node's directory. It must succeed. Returns its output.
pub(crate) fn run_script(cluster: &Cluster, number: NodeNumber, script: &str) -> String {
    let tools = sandbox::program("corosyncctl").with_file_name("");
    let mut command = cluster.command(number, "env");
    command
        .arg("--chdir")
        .arg(cluster.node(number).directory())
        .arg(format!("PATH={}:/usr/bin", tools.display()))
        .args(["sh", "-c", script])
        .stdout(Stdio::piped());
    sandbox::run(&mut command)
}

/// Follows a remedy that consists of commands for one node.
pub(crate) fn follow_on(cluster: &Cluster, number: NodeNumber, printed: &str, remedy: &Remedy) {
    follow(Flavour::Ours, printed, remedy, |script| {
        run_script(cluster, number, script)
    });
}

fn key_of(cluster: &Cluster, number: NodeNumber) -> Vec<u8> {
    fs::read(cluster.node(number).directory().join("authkey")).expect("read a key")
}

/// Waits until all these nodes are in one ring, without others, and have decided on quorum.
pub(super) fn wait_members(cluster: &Cluster, numbers: &[NodeNumber]) {
    let members = |number: NodeNumber| {
        let output = cluster.run_on(
            number,
            sandbox::program("corosyncctl"),
            ["status", "--json"],
        );
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        let members = status["view"]["members"]
            .as_array()?
            .iter()
            .filter_map(serde_json::Value::as_u64);
        Some(members.collect::<Vec<u64>>())
    };
    let wanted: Vec<u64> = numbers.iter().map(|number| u64::from(*number)).collect();
    let are_together = || {
        let all = numbers
            .iter()
            .all(|&number| members(number).as_ref() == Some(&wanted));
        (all && numbers.iter().all(|&number| cluster.has_decided(number))).then_some(())
    };
    let found = eventually(2 * HANG, are_together);
    assert!(
        found.is_some(),
        "{numbers:?} are not together:\n{}",
        cluster.node(numbers[0]).log()
    );
}

/// The identifier of node 1's ring.
fn ring(cluster: &Cluster) -> serde_json::Value {
    let output = cluster.run_on(1, sandbox::program("corosyncctl"), ["status", "--json"]);
    let status: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("the status of a ring");
    status["view"]["ring"].clone()
}

/// Waits until the configuration file of a node is as it should be. A daemon applies a change
/// before it has written it.
pub(super) fn wait_config(cluster: &Cluster, number: NodeNumber, is_right: impl Fn(&str) -> bool) {
    let read = || fs::read_to_string(cluster.node(number).config()).expect("read a configuration");
    let found = eventually(HANG, || is_right(&read()).then_some(()));
    assert!(found.is_some(), "node {number}: {}", read());
}
