//! Runs `corosyncctl` against the real IPC server and a simulated cluster of three nodes; the third
//! one is lost.

use std::{fs, process::Output};

use api::{Command, Error, ErrorKind, Files, InvitationSecret};
use serde_json::json;

use crate::{
    daemon::{Daemon, outcome},
    running::start,
};

const TOOL: &str = env!("CARGO_BIN_EXE_corosyncctl");

fn run(daemon: &mut Daemon, arguments: &[&str]) -> Output {
    daemon.tool(TOOL, arguments)
}

/// Runs the tool with `--json`.
fn json(daemon: &mut Daemon, arguments: &[&str]) -> (i32, serde_json::Value) {
    let (code, text, said) = outcome(&run(daemon, &[arguments, &["--json"]].concat()));
    let value =
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text} {said}"));
    (code, value)
}

#[test]
fn a_status_names_ring_votes_and_links() {
    let mut daemon = Daemon::new("ctl_status");
    let state = &mut daemon.admin.local;
    let node = state.nodes.get_mut(&2).expect("it is listed");
    (
        node.links[0].is_in_use,
        node.links[0].rtt_us,
        node.links[0].changed_ms_ago,
    ) = (true, Some(240), 8_000_000);
    (node.links[1].lost_from_percent, node.links[1].quality) = (12, api::Quality::Poor);
    let rejected = api::Rejection {
        cause: api::RejectCause::OtherKey,
        text: "the node has another cluster key".into(),
    };
    state.nodes.get_mut(&3).expect("it is listed").rejected = Some(rejected);
    let device = api::Device {
        model: Some("net".into()),
        votes: 1,
        ..api::Device::default()
    };
    state.quorum.as_mut().expect("there is a provider").device = Some(device);
    state.host.config.file = "/etc/corosync/corosync.toml".into();
    for (link, fault) in [(0, None), (1, Some(api::NetworkFault::NoCarrier))] {
        let address = std::net::IpAddr::from([10, 77 + link, 0, 1]);
        state.host.sockets.push(api::Socket {
            link,
            address: Some((address, 5405).into()),
            is_open: true,
        });
        state.host.network.push(api::LocalLink {
            detour: None,
            link,
            address,
            interface: Some(format!("eth{link}")),
            fault,
        });
    }
    let (code, text, said) = outcome(&run(&mut daemon, &["status"]));
    assert_eq!((code, said.as_str()), (0, ""));
    for line in [
        "This node:  node 1 \"alpha\"",
        "Ring:       2 of 3 nodes",
        "Quorate:    yes",
        "Votes:      2 present, 3 expected, 2 needed",
        "Device:     corosync-qdevice is not running on this node (model net, 1 vote)",
        "Config:     /etc/corosync/corosync.toml",
        "  node 1 \"alpha\"      member, this node",
        "    link 0 10.77.0.1  open on eth0",
        "    link 1 10.78.0.1  eth1: the interface has no carrier",
        "  node 2 \"beta\"       member",
        "    link 0 10.77.0.2  connected, in use, 0.2 ms, for 2 h",
        "    link 1 10.78.0.2  connected, for 0 s, packet loss 12 % in, 0 % out, quality poor",
        "  node 3 \"gamma\"      not in the ring, its packets are dropped: the node has another cluster key",
        "    link 1 10.78.0.3  not connected, for 0 s",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
    assert!(
        text.lines()
            .any(|line| line.starts_with("warning") && line.contains("carrier")),
        "{text}"
    );
    let (code, value) = json(&mut daemon, &["status"]);
    assert_eq!(
        (
            code,
            &value["view"]["members"],
            &value["quorum"]["expected"]
        ),
        (0, &json!([1, 2]), &json!(3))
    );
    assert!(
        value["findings"]
            .as_array()
            .is_some_and(|findings| !findings.is_empty()),
        "{value}"
    );
}

#[test]
fn nodes_are_listed_and_keys_are_read() {
    let mut daemon = Daemon::new("ctl_list");
    let table = "\
ID  NAME   STATE            VOTES  ADDRESSES
1   alpha  this node        1      10.77.0.1
2   beta   member           1      10.77.0.2
3   gamma  not in the ring  1      10.77.0.3
";
    assert_eq!(outcome(&run(&mut daemon, &["node", "list"])).1, table);
    assert_eq!(
        json(&mut daemon, &["node", "list"]).1["nodes"][2]["member"],
        json!(false)
    );

    assert_eq!(
        outcome(&run(&mut daemon, &["config", "get", "totem.token"])).1,
        "1000\n"
    );
    assert_eq!(
        outcome(&run(&mut daemon, &["config", "get", "totem.transport"])).1,
        "knet\n"
    );
    let (code, _, said) = outcome(&run(&mut daemon, &["config", "get", "totem.tokn"]));
    assert!(code == 8 && said.contains("did you mean"), "{said}");
    assert_eq!(
        outcome(&run(&mut daemon, &["config", "get", "quorum.two_node"])).0,
        1
    );
}

#[test]
fn a_diagnosis_names_the_nodes_and_what_to_run() {
    let mut daemon = Daemon::new("ctl_doctor");
    let host = &mut daemon.admin.others[0].host;
    host.state_dir = "/state".into();
    host.disk = Some(api::Disk {
        error: Some("No space left on device".into()),
        ..api::Disk::default()
    });
    let (code, text, said) = outcome(&run(&mut daemon, &["doctor"]));
    assert_eq!((code, said.as_str()), (11, ""), "{text}");
    assert!(
        text.starts_with("critical  ") && text.contains("No space left on device\n"),
        "{text}"
    );
    assert!(
        text.contains("\n          -> on node 2 (beta): see `df -h /state`"),
        "{text}"
    );
    assert!(text.contains("\n2 of 3 nodes have reported.\n"), "{text}");

    let (code, value) = json(&mut daemon, &["doctor"]);
    assert_eq!((code, &value["severity"]), (11, &json!("critical")));
    let finding = &value["findings"][0];
    assert_eq!(
        (&finding["cause"], &finding["nodes"]),
        (&json!("state_dir"), &json!([2]))
    );
}

#[test]
fn one_table_shows_the_members_and_the_programs() {
    let mut daemon = Daemon::new("ctl_top");
    let (name, service) = ("attrd".into(), "cpg".into());
    let client = api::LocalClient {
        name,
        pid: 4711,
        service,
        unread_events: 3,
        ..api::LocalClient::default()
    };
    daemon.admin.local.host.clients.push(client);
    let (code, text, said) = outcome(&run(&mut daemon, &["top", "--once", "--interval", "0.1"]));
    assert_eq!((code, said.as_str()), (0, ""));
    for line in [
        "Votes:    2 present, 3 expected, 2 needed",
        "2 beta   0     10.77.0.2  connected  -        0 %   0 B   0 B",
        "3 gamma  1     10.78.0.3  not connected",
        "attrd   4711  cpg      0           0         3",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
    let (_, value) = json(&mut daemon, &["top", "--interval", "0.1"]);
    assert_eq!(
        (
            &value["view"]["members"],
            &value["host"]["clients"][0]["pid"]
        ),
        (&json!([1, 2]), &json!(4711))
    );
}

#[test]
fn without_a_daemon_the_diagnosis_says_how_to_start_it() {
    let tool = start(TOOL, &["doctor", "--instance", "no_such_instance"]);
    let (code, text, _) = outcome(&tool.wait_with_output().expect("our child"));
    assert_eq!(code, 11);
    assert!(
        text.starts_with(
            "critical  the daemon is not running on this node\n          -> see `systemctl status corosync` and \
             `journalctl -u corosync -n 30`; if it should be running, run `systemctl start corosync`"
        ),
        "{text}"
    );
}

#[test]
fn quorum_is_explained_with_the_votes_that_are_missing() {
    let mut daemon = Daemon::new("ctl_explain");
    let (code, text, _) = outcome(&run(&mut daemon, &["quorum", "explain"]));
    assert_eq!(code, 0);
    assert!(
        text.contains("Why:      a majority of the votes is present\n"),
        "{text}"
    );
    assert!(
        text.contains("  node 3 \"gamma\"  1 vote  missing\n"),
        "{text}"
    );

    daemon.quorate = false;
    let (code, value) = json(&mut daemon, &["quorum", "explain"]);
    assert_eq!(code, 3, "there is no quorum, whatever the arithmetic says");
    assert_eq!(value["quorate"], json!(false));
    assert_eq!(value["missing"], json!([3]));
}

#[test]
fn what_would_be_is_told_for_both_parts() {
    let mut daemon = Daemon::new("ctl_what_if");
    let (code, text, _) = outcome(&run(&mut daemon, &["quorum", "what-if", "--lost", "beta"]));
    assert_eq!(code, 3);
    assert!(
        text.starts_with("Remaining nodes: node 1 \"alpha\"\n  Quorate: no\n"),
        "{text}"
    );
    assert!(
        text.contains("only partitioned: node 2 \"beta\"\n"),
        "{text}"
    );
    assert!(
        text.contains("\nAssumptions:\n- everything is lost at the same time"),
        "{text}"
    );
    let (code, value) = json(
        &mut daemon,
        &["quorum", "what-if", "--lost", "1", "--back", "gamma"],
    );
    assert_eq!(code, 0);
    assert_eq!(value["rest"]["members"], json!([2, 3]));
    assert_eq!(value["rest"]["cause"], json!("majority"));
    assert_eq!(value["lost"]["quorate"], json!(false));
    assert_eq!(
        value["assumptions"],
        json!([
            "at_once",
            "connected",
            "same_configuration",
            "settled",
            "noticed"
        ])
    );
}

#[test]
fn nodes_that_are_not_there_cannot_be_lost() {
    let mut daemon = Daemon::new("ctl_wrong");
    for (arguments, wanted) in [
        (
            ["--lost", "delta"],
            "there is no node \"delta\" in the cluster",
        ),
        (["--lost", "gamma"], "node 3 \"gamma\" is already lost"),
        (["--back", "2"], "node 2 \"beta\" is already a member"),
    ] {
        let (code, _, said) = outcome(&run(
            &mut daemon,
            &[&["quorum", "what-if"], arguments.as_slice()].concat(),
        ));
        assert_eq!((code, said), (1, format!("corosyncctl: {wanted}\n")));
    }
    let (code, _, said) = outcome(&run(&mut daemon, &["quorum", "what-if", "--device-lost"]));
    assert_eq!(
        (code, said.as_str()),
        (1, "corosyncctl: the configuration has no quorum device\n")
    );
    let (code, _, _) = outcome(&run(&mut daemon, &["quorum", "what-if"]));
    assert_eq!(code, 2);
}

#[test]
fn a_reload_ends_as_the_cluster_says() {
    let mut daemon = Daemon::new("ctl_reload");
    let (code, value) = json(&mut daemon, &["reload"]);
    assert_eq!((code, &value["outcome"]), (0, &json!("applied")));
    daemon.admin.local.host.config.restart_needed =
        vec!["totem.netmtu".to_owned(), "system.state_dir".to_owned()];
    daemon.admin.local.removal_waits_for = vec![2, 3];
    let (_, value) = json(&mut daemon, &["reload"]);
    assert_eq!(
        value["restart_needed"],
        json!(["totem.netmtu", "system.state_dir"])
    );
    assert_eq!(value["waits_for"], json!([2, 3]));
    let (_, text, _) = outcome(&run(&mut daemon, &["reload"]));
    assert!(
        text.contains("has stopped on the removed nodes: 2, 3"),
        "{text}"
    );

    let rejections = [(
        2,
        vec!["f:1:2: no".to_owned(), "f:3:4: nor this".to_owned()],
    )]
    .into();
    daemon.outcome = Err(Error {
        rejections,
        ..Error::new(ErrorKind::Rejected, "nothing has changed on any node")
    });
    let (code, value) = json(&mut daemon, &["reload"]);
    assert_eq!((code, &value["outcome"]), (8, &json!("rejected")));
    assert_eq!(
        value["rejections"],
        json!({ "2": ["f:1:2: no", "f:3:4: nor this"] })
    );
    let (code, said, _) = outcome(&run(&mut daemon, &["reload"]));
    let expected = "node 2: f:1:2: no\nnode 2: f:3:4: nor this\na node rejected its configuration: nothing has \
                    changed on any node\n";
    assert_eq!((code, said.as_str()), (8, expected));
    daemon.outcome = Err(Error::new(ErrorKind::Busy, "no ring"));
    let (code, _, said) = outcome(&run(&mut daemon, &["reload", "--timeout", "0"]));
    assert!(
        code == 6 && said.contains("still busy after 0 s: no ring"),
        "{code}: {said}"
    );
    daemon.outcome = Err(Error::new(ErrorKind::Unknown, "a later reason"));
    let (code, _, said) = outcome(&run(&mut daemon, &["reload"]));
    assert_eq!((code, said.as_str()), (1, "corosyncctl: a later reason\n"));
}

#[test]
fn a_wrong_period_is_refused_also_as_json() {
    for period in [
        ["--since", "bla", "--until", "1h"],
        ["--since", "1h", "--until", "2h"],
    ] {
        let tool = start(TOOL, &[&["--json", "history"], period.as_slice()].concat());
        let (code, text, _) = outcome(&tool.wait_with_output().expect("our child"));
        let value: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert!(
            code == 2
                && value["code"] == "usage"
                && value["error"]
                    .as_str()
                    .is_some_and(|error| error.contains("--since")),
            "{value}"
        );
    }
}

#[test]
fn without_a_daemon_it_says_so() {
    let tool = start(
        TOOL,
        &["status", "--instance", "no_such_instance", "--json"],
    );
    let (code, text, said) = outcome(&tool.wait_with_output().expect("our child"));
    assert_eq!(code, 1);
    assert!(said.contains("the daemon is not running"), "{said}");
    let value: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(value["code"], "not_running");
    assert!(
        value["error"]
            .as_str()
            .is_some_and(|error| error.contains("the daemon is not running")),
        "{value}"
    );
}

#[test]
fn a_configuration_is_converted_and_never_written_over_another() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let (old, new, wrong) = (
        path("corosync.conf"),
        path("corosync.toml"),
        path("wrong.conf"),
    );
    fs::write(
        &old,
        "totem {\n  version: 2\n  transport: knet\n  token: 3000\n}\n",
    )
    .expect("the directory is ours");
    fs::write(&wrong, "totem {\n  tokn: 3000\n  token: soon\n}\n").expect("the directory is ours");
    let run = |arguments: &[&str]| {
        let tool = start(TOOL, &[&["convert"], arguments].concat());
        outcome(&tool.wait_with_output().expect("our child"))
    };

    let (code, text, account) = run(&[&old]);
    assert_eq!(code, 0);
    assert!(
        text.contains("\n[totem]\nfailure_detection = \"compatible\"\nversion = 2\n"),
        "{text}"
    );
    assert!(
        account.contains(&format!(
            "{old}:3:3: dropped: totem.transport: \"knet\" has no effect here"
        )),
        "{account}"
    );

    let (code, written, _) = run(&[&old, "-o", &new]);
    assert_eq!((code, written.as_str()), (0, ""));
    assert_eq!(fs::read_to_string(&new).expect("it is there"), text);
    let (code, _, said) = run(&[&old, "-o", &new]);
    assert_eq!(code, 1);
    assert!(said.contains("cannot write"), "{said}");

    let (code, text, said) = run(&[&wrong]);
    assert_eq!((code, text.as_str()), (8, ""));
    let expected = format!(
        "{wrong}:2:3: warning: unknown key `tokn` has no effect; did you mean `token`?\n\
         {wrong}:3:10: token must be a whole number of milliseconds, not \"soon\"\n"
    );
    assert_eq!(said, expected);
    let (code, text, _) = run(&[&old, "--json"]);
    let value: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (code, &value["changes"][0]["change"]),
        (0, &json!("dropped"))
    );
    assert!(
        value["text"]
            .as_str()
            .is_some_and(|text| text.contains("[totem]")),
        "{value}"
    );
    let (code, _, said) = run(&[&path("none.conf")]);
    assert_eq!(code, 1);
    assert!(said.contains("cannot read"), "{said}");
}

#[test]
fn the_old_file_can_become_a_pointer_to_the_new_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let (old, new, kept) = (
        path("corosync.conf"),
        path("corosync.toml"),
        path("corosync.conf.old"),
    );
    let text = "totem {\n  version: 2\n}\n";
    fs::write(&old, text).expect("the directory is ours");
    let run = |arguments: &[&str]| {
        let tool = start(TOOL, &[&["convert", &old], arguments].concat());
        outcome(&tool.wait_with_output().expect("our child"))
    };
    let (code, _, said) = run(&["-o", &new, "--pointer"]);
    assert_eq!(code, 0, "{said}");
    assert!(
        said.contains(&format!("the original is saved as {kept}")),
        "{said}"
    );
    assert_eq!(fs::read_to_string(&kept).expect("it is kept"), text);
    let pointer = fs::read_to_string(&old).expect("it is still there");
    assert!(
        pointer.contains(&new) && pointer.lines().all(|line| line.starts_with('#')),
        "{pointer}"
    );

    // The name for the old text is taken now, and no file is lost.
    let (code, _, said) = run(&["-o", &path("second.toml"), "--pointer"]);
    assert_eq!(code, 1);
    assert!(said.contains(&format!("{kept} already exists")), "{said}");
    assert_eq!(fs::read_to_string(&kept).expect("it is kept"), text);
    let files = fs::read_dir(directory.path()).expect("the directory is ours");
    assert_eq!(files.count(), 3, "nothing is half done");
    assert_eq!(run(&["--pointer"]).0, 2, "there is no new file to point to");
}

/// Runs `convert` in a directory.
fn convert_in(directory: &std::path::Path, arguments: &[&str]) -> (i32, String, String) {
    let in_directory = |word: &&str| match word.strip_prefix("./") {
        Some(name) => directory.join(name).to_string_lossy().into_owned(),
        None => (*word).to_owned(),
    };
    let words: Vec<String> = ["convert"]
        .iter()
        .chain(arguments)
        .map(in_directory)
        .collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    outcome(&start(TOOL, &words).wait_with_output().expect("our child"))
}

#[test]
fn a_toml_file_is_converted_to_corosync_conf() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = |arguments: &[&str]| convert_in(directory.path(), arguments);
    let path = |name: &str| directory.path().join(name);
    fs::write(path("corosync.toml"), "[totem]\ntoken = 3000\n").expect("the directory is ours");
    let (code, text, _) = run(&["./corosync.toml"]);
    assert!(code == 0 && text.contains("\n    token: 3000\n"), "{text}");

    let (code, _, said) = run(&["./corosync.toml", "-o", "./a b.conf"]);
    let command = format!("`corosync -t -c '{}'`", path("a b.conf").display());
    assert!(code == 0 && said.contains(&command), "{said}");
    let (_, _, said) = run(&["./corosync.toml", "-o", "./corosync.conf"]);
    assert!(said.contains("hides it"), "{said}");
    for (arguments, reason) in [
        (&["-o", "./new.toml"][..], "ends in .conf"),
        (&["-o", "./new.conf", "--pointer"], "would still hide"),
    ] {
        let (code, _, said) = run(&[&["./corosync.toml"], arguments].concat());
        assert!(code == 8 && said.contains(reason), "{said}");
        assert!(!path(arguments[1]).exists());
    }

    fs::write(path("large.conf"), "#".repeat(1 << 20)).expect("the directory is ours");
    for (file, reason) in [("./large.conf", "more than"), ("/dev/zero", "more than")] {
        let (code, _, said) = run(&[file]);
        assert!(code == 1 && said.contains(reason), "{said}");
    }
}

#[test]
fn a_node_switches_to_corosync_conf_once_and_never_from_a_stray_file() {
    use std::os::unix::fs::PermissionsExt as _;

    let directory = tempfile::tempdir().expect("a temporary directory");
    let switch = || convert_in(directory.path(), &["./corosync.toml", "--switch-to-conf"]);
    let path = |name: &str| directory.path().join(name);
    let read = |name: &str| fs::read_to_string(path(name)).expect(name);
    let toml = "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\n\
                [[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n";
    let outdated = "totem {\n}\n";
    fs::write(path("corosync.toml"), toml).expect("the directory is ours");
    fs::write(path("corosync.conf"), outdated).expect("the directory is ours");
    let private = fs::Permissions::from_mode(0o600);
    fs::set_permissions(path("corosync.toml"), private).expect("the file is ours");

    let (code, _, said) = switch();
    assert_eq!(code, 0, "{said}");
    assert_eq!(config::find(directory.path()), path("corosync.conf"));
    assert_eq!(read("corosync.toml.old"), toml);
    assert_eq!(read("corosync.conf.old"), outdated);
    let metadata = path("corosync.conf").metadata().expect("it is there");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    let converted = read("corosync.conf");

    let (code, text, _) = switch();
    assert!(code == 0 && text.contains("nothing has changed"), "{text}");
    fs::write(path("corosync.toml"), "[system]\n").expect("the directory is ours");
    let (code, _, said) = switch();
    assert!(code == 8 && said.contains("stray file"), "{said}");
    assert_eq!(read("corosync.conf"), converted);

    let elsewhere = toml.replace("[totem]", "[totem]\ncluster_name = \"other\"");
    fs::write(path("corosync.toml"), elsewhere).expect("the directory is ours");
    let (code, _, said) = switch();
    assert!(code == 8 && said.contains("stray file"), "{said}");

    fs::create_dir(path("node")).expect("the directory is ours");
    fs::write(path("node/corosync.toml"), toml).expect("the directory is ours");
    let switch = |name| convert_in(directory.path(), &[name, "--switch-to-conf"]).0;
    assert_eq!([switch("./missing"), switch("./node")], [8, 0]);
    assert_eq!(read("node/corosync.toml.old"), toml);
    assert_eq!(read("corosync.conf"), converted);
}

/// A file of the simulated cluster, and the daemon that names it.
pub(crate) fn with_file(name: &str) -> (Daemon, tempfile::TempDir, std::path::PathBuf) {
    let (mut daemon, directory) = (
        Daemon::new(name),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let file = directory.path().join("corosync.toml");
    let node = |number| {
        format!("[[nodelist.node]]\nnodeid = {number}\nring0_addr = \"127.0.0.{number}\"\n")
    };
    let text = format!(
        "[totem]\ntoken = 1000  # usual\nconfig_version = 4\n{}{}",
        node(1),
        node(2)
    );
    fs::write(&file, text).expect("the directory is ours");
    let config = &mut daemon.admin.local.host.config;
    (config.file, config.version) = (file.to_string_lossy().into_owned(), 4);
    (daemon, directory, file)
}

/// The texts that the tool has sent to all nodes.
fn sent(daemon: &Daemon) -> Vec<String> {
    let text = |command| {
        if let Command::ReplaceConfig { text, .. } = command {
            Some(text)
        } else {
            None
        }
    };
    daemon.received().into_iter().filter_map(text).collect()
}

#[test]
fn a_key_is_set_with_a_new_version_and_the_rest_stays() {
    let (mut daemon, _directory, file) = with_file("ctl_config");
    let (code, value) = json(&mut daemon, &["config", "set", "totem.token", "2000"]);
    assert_eq!((code, &value["outcome"]), (0, &json!("applied")), "{value}");
    let before = fs::read_to_string(file).expect("the tool writes no file");
    let wanted = before
        .replace("token = 1000", "token = 2000")
        .replace("version = 4", "version = 5");
    assert_eq!(sent(&daemon), [wanted]);

    let (code, said, _) = outcome(&run(&mut daemon, &["config", "set", "totem.token", "1000"]));
    assert_eq!(code, 0);
    assert!(
        said.starts_with("the file already has these settings: nothing has changed."),
        "{said}"
    );
    for (arguments, status, wanted) in [
        (
            ["set", "totem.tokn", "1"].as_slice(),
            8,
            "did you mean totem.token?",
        ),
        (
            &["set", "totem.token", "soon"],
            8,
            "token must be a whole number of milliseconds",
        ),
        (
            &["set", "totem.peer_timeout", "100"],
            8,
            "nothing has changed",
        ),
        (
            &["set", "quorum.device.heuristics.exec_x", "/bin/true"],
            8,
            "so it is not distributed",
        ),
        (
            &["set", "totem.keyfile", "/missing"],
            8,
            "only root on each machine can change totem.keyfile",
        ),
    ] {
        let (code, _, said) = outcome(&run(&mut daemon, &[&["config"], arguments].concat()));
        assert!(
            code == status && said.contains(wanted),
            "{arguments:?}: {code} {said}"
        );
    }
    assert_eq!(sent(&daemon).len(), 1);
    assert_eq!(
        outcome(&run(
            &mut daemon,
            &["config", "unset", "totem.token", "--force"]
        ))
        .0,
        0
    );
    assert!(
        !sent(&daemon)[1].contains("token = "),
        "{:?}",
        sent(&daemon)
    );
    let last = daemon.received().pop();
    assert!(
        matches!(last, Some(Command::ReplaceConfig { force: true, .. })),
        "{last:?}"
    );
}

#[test]
fn a_change_says_whether_it_was_refused_or_waits_or_its_outcome_is_unknown() {
    let (mut daemon, _directory, _file) = with_file("ctl_outcome");
    let set = ["config", "set", "totem.token", "2000"].as_slice();
    daemon
        .admin
        .local
        .quorum
        .as_mut()
        .expect("a provider")
        .obstacle = Some("node 3 must return".to_owned());
    for arguments in [set, &["reload"]] {
        let (code, value) = json(&mut daemon, arguments);
        assert_eq!(
            (code, &value["votes_wait_for"]),
            (0, &json!("node 3 must return")),
            "{value}"
        );
    }
    for arguments in [set, &["key", "rotate"]] {
        daemon.outcome = Err(Error::new(
            ErrorKind::NoQuorum,
            "no quorum: retry with --force",
        ));
        let (code, _, said) = outcome(&run(&mut daemon, arguments));
        assert!(
            code == 3 && said.contains("retry with --force"),
            "{code} {said}"
        );
        assert_eq!(json(&mut daemon, arguments).1["code"], "no_quorum");
        daemon.outcome = Err(Error::new(ErrorKind::OutcomeUnknown, "a node is lost"));
        let (code, value) = json(&mut daemon, arguments);
        assert_eq!(value["code"], "outcome_unknown");
        assert_eq!((code, &value["outcome"]), (5, &json!("unknown")));
        assert!(
            !value.to_string().contains("nothing has changed"),
            "{value}"
        );
    }
}

#[test]
fn a_new_machine_gets_one_line_and_scripts_get_nothing_else() {
    let (mut daemon, _directory, _file) = with_file("ctl_node");
    let (code, line, said) = outcome(&run(
        &mut daemon,
        &["node", "add", "delta", "--valid", "10m"],
    ));
    assert_eq!(code, 0, "{said}");
    assert!(
        config::invitation::InvitationLine::from_text(&line).is_ok() && line.lines().count() == 1,
        "{line}"
    );
    assert!(
        said.contains("expires in 10 minutes") && said.contains("TCP port 5405"),
        "{said}"
    );
    let Some(Command::Invite(invitation)) = daemon.received().pop() else {
        panic!("{line}")
    };
    assert_eq!(
        (invitation.seconds, invitation.name.as_str()),
        (600, "delta")
    );
    assert_ne!(invitation.secret, InvitationSecret::default());

    let (code, _, said) = outcome(&run(&mut daemon, &["node", "add", "delta", "127.0.0.2"]));
    assert!(
        code == 8 && said.contains("already used by"),
        "{code} {said}"
    );
    let (code, _, said) = outcome(&run(&mut daemon, &["node", "move", "delta", "127.0.0.9"]));
    assert!(
        code == 1 && said.contains("there is no node \"delta\""),
        "{code} {said}"
    );
    daemon.outcome = Err(Error::new(
        ErrorKind::Refused,
        "no open invitation for delta",
    ));
    let (code, _, said) = outcome(&run(&mut daemon, &["node", "revoke", "delta"]));
    assert!(
        code == 1 && said.contains("no open invitation for delta"),
        "{code} {said}"
    );
}

#[test]
fn a_node_that_the_others_need_for_quorum_is_not_restarted() {
    let mut daemon = Daemon::new("ctl_restart");
    daemon.admin.others[0].host.files = Some(Files::default());
    daemon.outcome = Err(Error::new(ErrorKind::NoQuorum, ""));
    for arguments in [["restart", "beta"], ["restart", "--rolling"]] {
        let (code, _, said) = outcome(&run(&mut daemon, &arguments));
        assert!(
            code == 3 && said.contains("would have no quorum without node 2 \"beta\""),
            "{code} {said}"
        );
    }
    let (code, _, said) = outcome(&run(&mut daemon, &["restart", "gamma"]));
    assert!(
        code == 1 && said.contains("node 3 \"gamma\" is not in the ring"),
        "{code} {said}"
    );
    assert_eq!(daemon.received().len(), 2);

    daemon.admin.others[0].host.files = Some(Files {
        has_other_key: true,
        ..Files::default()
    });
    let (code, _, said) = outcome(&run(&mut daemon, &["restart", "beta"]));
    assert!(
        code == 1 && said.contains("differs from the key in use"),
        "{code} {said}"
    );

    daemon.admin.others[0].host.files = Some(Files::default());
    daemon.admin.local.nodes.remove(&3);
    let (code, _, said) = outcome(&run(&mut daemon, &["restart", "--rolling"]));
    assert!(
        code == 3 && said.contains("needs a quorum device") && !said.contains("missing"),
        "{code} {said}"
    );
}
