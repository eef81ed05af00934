//! Runs `corosync-quorumtool` against the real IPC server and a simulated cluster. The expected
//! output was recorded with corosync 3.1.7, except for the date.

use std::process::Output;

use crate::{
    daemon::{Daemon, outcome},
    running::start,
};
use ipc::message::{
    CsError, Request,
    votequorum::{self, DeviceName},
};

const TOOL: &str = env!("CARGO_BIN_EXE_corosync-quorumtool");

const MEMBERS: &str = "\nMembership information\n----------------------\n    Nodeid      Votes Name\n\
                       \x20        1          1 alpha (local)\n         2          1 beta\n";

fn run(daemon: &mut Daemon, arguments: &[&str]) -> Output {
    daemon.tool(TOOL, arguments)
}

#[test]
fn a_status_is_what_corosync_prints_and_quorum_the_exit_code() {
    let mut daemon = Daemon::new("quorum_status");
    for arguments in [[].as_slice(), &["-s"], &["-l", "-s"]] {
        let (code, text, _) = outcome(&run(&mut daemon, arguments));
        let (head, rest) = text.split_once("Quorum provider:").expect("a provider");
        assert!(
            head.starts_with("Quorum information\n------------------\nDate:             "),
            "{head}"
        );
        let wanted = "  corosync_votequorum\nNodes:            2\nNode ID:          1\nRing ID:          1.11\n\
                      Quorate:          Yes\n\nVotequorum information\n----------------------\n\
                      Expected votes:   3\nHighest expected: 3\nTotal votes:      2\nQuorum:           2  \n\
                      Flags:            Quorate \n";
        assert_eq!((code, rest), (0, format!("{wanted}{MEMBERS}").as_str()));
    }
    daemon.quorate = false;
    let (code, text, _) = outcome(&run(&mut daemon, &["-s"]));
    assert_eq!(code, 2);
    assert!(
        text.contains("Quorum:           2 Activity blocked\nFlags:            \n"),
        "{text}"
    );
}

#[test]
fn members_are_listed_in_every_form() {
    let mut daemon = Daemon::new("quorum_list");
    assert_eq!(
        outcome(&run(&mut daemon, &["-l"])),
        (0, MEMBERS.to_owned(), String::new())
    );
    let (_, text, _) = outcome(&run(&mut daemon, &["-pHl", "-i", "-oi"]));
    assert!(
        text.ends_with("0x00000002          1         NR 10.77.0.2\n"),
        "{text}"
    );
    let (_, text, _) = outcome(&run(&mut daemon, &["-l", "--json"]));
    let members: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (&members[1]["name"], &members[1]["votes"]),
        (&"beta".into(), &1.into())
    );
    let (_, text, _) = outcome(&run(&mut daemon, &["--json"]));
    let report: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (&report["quorate"], &report["votequorum"]["flags"][0]),
        (&true.into(), &"Quorate".into())
    );
}

#[test]
fn a_node_without_a_name_is_shown_with_the_host_name_of_its_address() {
    let mut daemon = Daemon::new("quorum_names");
    daemon.map.remove("nodelist.node.1.name");
    daemon
        .map
        .insert("nodelist.node.1.ring0_addr".to_owned(), "127.0.0.1".into());
    let (_, text, _) = outcome(&run(&mut daemon, &["-l"]));
    assert!(text.ends_with(" 1 localhost\n"), "{text}");
    let (_, text, _) = outcome(&run(&mut daemon, &["-l", "-i"]));
    assert!(text.ends_with(" 1 127.0.0.1\n"), "{text}");
    daemon.map.insert(
        "nodelist.node.1.ring0_addr".to_owned(),
        "beta.example.org".into(),
    );
    let (_, text, _) = outcome(&run(&mut daemon, &["-l", "-i"]));
    assert!(text.ends_with(" 1 10.77.0.2\n"), "{text}");
}

#[test]
fn a_device_that_only_another_node_has_registered_is_shown() {
    let mut daemon = Daemon::new("quorum_device");
    (daemon.device, daemon.device_node) = (DeviceName::new(b"Qdevice"), 2);
    let (_, text, _) = outcome(&run(&mut daemon, &["-l"]));
    let wanted = "    Nodeid      Votes    Qdevice Name\n         1          1         NR alpha (local)\n\
                  \x20        2          1  NA,NV,NMW beta\n         0          0            Qdevice (votes 1)\n";
    assert!(text.ends_with(wanted), "{text}");
}

#[test]
fn votes_are_changed_or_refused_with_the_service_s_code() {
    let mut daemon = Daemon::new("quorum_change");
    let quiet = (0, String::new(), String::new());
    assert_eq!(outcome(&run(&mut daemon, &["-e", "3"])), quiet);
    assert_eq!(outcome(&run(&mut daemon, &["-v", "2"])), quiet);
    assert_eq!(outcome(&run(&mut daemon, &["-n", "2", "-v", "0"])), quiet);
    assert_eq!(outcome(&run(&mut daemon, &["-f"])), quiet);
    daemon.device = DeviceName::new(b"Qdevice");
    assert_eq!(outcome(&run(&mut daemon, &["-f"])), quiet);
    let wanted = [
        votequorum::Request::SetExpected { expected_votes: 3 },
        votequorum::Request::SetVotes {
            nodeid: 1,
            votes: 2,
        },
        votequorum::Request::SetVotes {
            nodeid: 2,
            votes: 0,
        },
        votequorum::Request::QdeviceUnregister {
            name: DeviceName::new(b"Qdevice"),
        },
    ];
    assert_eq!(daemon.commands, wanted.map(Request::Votequorum));

    daemon.answer = CsError::InvalidParam;
    let (code, _, said) = outcome(&run(&mut daemon, &["-e", "2"]));
    assert_eq!(
        (code, said.as_str()),
        (1, "Unable to set expected votes: CS_ERR_INVALID_PARAM\n")
    );
    daemon.answer = CsError::TryAgain;
    let (code, _, said) = outcome(&run(&mut daemon, &["-e", "2", "--timeout", "0"]));
    let busy =
        "Unable to set expected votes: CS_ERR_TRY_AGAIN\nthe daemon is still busy after 0 s: ";
    assert!(code == 6 && said.starts_with(busy), "{code}: {said}");
    daemon.answer = CsError::NameNotFound;
    let (code, _, said) = outcome(&run(&mut daemon, &["-n", "77", "-v", "1"]));
    assert_eq!(
        (code, said.as_str()),
        (
            1,
            "Unable to set votes 1 for nodeid: 77: CS_ERR_NAME_NOT_FOUND\n"
        )
    );
}

#[test]
fn invalid_arguments_are_refused_before_the_daemon_is_asked() {
    let mut daemon = Daemon::new("quorum_wrong");
    let cases: [(&[&str], &str); 6] = [
        (
            &["-e", "0"],
            "New expected votes value was not valid, try a positive number\n",
        ),
        (
            &["-e", "x"],
            "New expected votes value was not valid, try a positive number\n",
        ),
        (
            &["-v", "-1"],
            "New votes value was not valid, try a positive number or zero\n",
        ),
        (
            &["-n", "0", "-v", "1"],
            "The nodeid was not valid, try a positive number\n",
        ),
        (
            &["-ox"],
            "Invalid ordering option. valid orders are a(address), i(node ID) or n(name)\n",
        ),
        (&["-z"], "error: unexpected argument '-z' found"),
    ];
    for (arguments, wanted) in cases {
        let (code, text, said) = outcome(&run(&mut daemon, arguments));
        assert_eq!((code, text.as_str()), (1, ""), "{arguments:?}");
        assert!(said.starts_with(wanted), "{said}");
    }
    let (code, text, _) = outcome(&run(&mut daemon, &["-V"]));
    assert!(
        code == 0 && text.starts_with("corosync-quorumtool version: "),
        "{text}"
    );
}

#[test]
fn without_a_daemon_the_error_is_corosync_s() {
    let tool = start(TOOL, &["--instance", "no_such_instance"]);
    let (code, text, said) = outcome(&tool.wait_with_output().expect("our child"));
    assert_eq!((code, text.as_str()), (1, ""));
    assert!(
        said.starts_with("Cannot initialize CMAP service: no daemon listens"),
        "{said}"
    );
}
