//! Runs `corosync-cfgtool` against the real IPC server and a simulated cluster. The expected output
//! was recorded with corosync 3.1.7.

use crate::{
    daemon::{Daemon, outcome},
    running::start,
};
use ipc::message::{CsError, Request, cfg};

const TOOL: &str = env!("CARGO_BIN_EXE_corosync-cfgtool");

#[test]
fn links_and_nodes_are_what_corosync_prints() {
    let mut daemon = Daemon::new("cfg_status");
    let head = "Local node ID 1, transport knet\n";
    let link = |number: u32| {
        let address = format!("10.{}.0.1", 77 + number);
        format!(
            "LINK ID {number} udp\n\taddr\t= {address}\n\tstatus:\n\t\tnodeid:          1:\tlocalhost\n\
             \t\tnodeid:          2:\tconnected\n\t\tnodeid:          3:\tdisconnected\n"
        )
    };
    for status in ["-s", "--status"] {
        let wanted = format!("{head}{}{}", link(0), link(1));
        assert_eq!(
            outcome(&daemon.tool(TOOL, &[status])),
            (0, wanted, String::new())
        );
    }
    let wanted = format!("{head}{}", link(1));
    for option in ["-i", "--if"] {
        let filtered = outcome(&daemon.tool(TOOL, &[option, "10.78.0.1", "-s"]));
        assert_eq!(filtered, (0, wanted.clone(), String::new()));
    }
    let brief = "LINK ID 0 udp\n\taddr\t= 10.77.0.1\n\tstatus\t= n31\n\
                 LINK ID 1 udp\n\taddr\t= 10.78.0.1\n\tstatus\t= n31\n";
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-bs"])),
        (0, format!("{head}{brief}"), String::new())
    );
    let nodes = "nodeid: 2 reachable\n   LINK: 0 udp (10.77.0.1->10.77.0.2) enabled connected mtu: 1446\n   \
                 LINK: 1 udp (10.78.0.1->10.78.0.2) enabled connected mtu: 1446\n\n";
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-n"])),
        (0, format!("{head}{nodes}"), String::new())
    );
    let (_, text, _) = outcome(&daemon.tool(TOOL, &["-s", "--json"]));
    let status: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(status["links"][1]["nodes"][2]["status"], "disconnected");
}

#[test]
fn addresses_are_listed_and_unknown_nodes_are_a_failure() {
    let mut daemon = Daemon::new("cfg_address");
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-a", "2"])).1,
        "10.77.0.2 10.78.0.2\n"
    );
    let (code, text, said) = outcome(&daemon.tool(TOOL, &["-a", "9"]));
    assert_eq!((code, text.as_str()), (1, ""));
    assert_eq!(said, "Could not get node address for nodeid 9\n");
    for wrong in ["0", "x"] {
        let (code, _, said) = outcome(&daemon.tool(TOOL, &["-a", wrong]));
        assert_eq!(
            (code, said.as_str()),
            (1, "The nodeid was not valid, try a positive number\n")
        );
    }
}

#[test]
fn commands_are_given_and_their_codes_are_told() {
    let mut daemon = Daemon::new("cfg_command");
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-R"])).1,
        "Reloading corosync.conf...\nDone\n"
    );
    assert_eq!(daemon.connections(), 2, "one to cfg and one to cmap");
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-L"])),
        (0, String::new(), String::new())
    );
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-k", "2"])).1,
        "Killing node 2\n"
    );
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-H"])).1,
        "Shutting down corosync\n"
    );
    assert_eq!(outcome(&daemon.tool(TOOL, &["-H", "--force"])).0, 0);
    let reason = "Killed by corosync-cfgtool".to_owned();
    let wanted = [
        cfg::Request::ReloadConfig,
        cfg::Request::ReopenLogFiles,
        cfg::Request::KillNode { nodeid: 2, reason },
        cfg::Request::TryShutdown { flags: 0 },
        cfg::Request::TryShutdown { flags: 1 },
    ];
    assert_eq!(daemon.commands, wanted.map(Request::Cfg));

    daemon.answer = CsError::InvalidParam;
    let (code, text, said) = outcome(&daemon.tool(TOOL, &["-R"]));
    assert_eq!((code, text.as_str()), (7, "Reloading corosync.conf...\n"));
    let refused = "Could not reload configuration. Error CS_ERR_INVALID_PARAM\n";
    assert_eq!(said, refused);
    for (node, reasons) in [
        (2, "f:1:2: no\nf:3:4: nor this"),
        (3, "totem.token is 5 ms"),
    ] {
        daemon
            .map
            .insert(format!("config.reload_error.{node}"), reasons.into());
    }
    let (code, _, said) = outcome(&daemon.tool(TOOL, &["-R"]));
    let reasons = "node 2: f:1:2: no\nnode 2: f:3:4: nor this\nnode 3: totem.token is 5 ms\n";
    assert_eq!((code, said), (7, format!("{refused}{reasons}")));
    daemon.answer = CsError::NotExist;
    let (code, text, said) = outcome(&daemon.tool(TOOL, &["-k", "2"]));
    assert_eq!((code, text.as_str()), (1, "Killing node 2\n"));
    assert_eq!(said, "Could not kill node (error = CS_ERR_NOT_EXIST)\n");
    daemon.answer = CsError::Busy;
    let (code, _, said) = outcome(&daemon.tool(TOOL, &["-H"]));
    assert_eq!(
        (code, said.as_str()),
        (1, "Could not shutdown (error = 10)\n")
    );
}

#[test]
fn a_daemon_that_stays_busy_is_given_up_with_what_its_node_waits_for() {
    let mut daemon = Daemon::new("cfg_busy");
    daemon.answer = CsError::TryAgain;
    let busy = "Could not reload configuration. Error CS_ERR_TRY_AGAIN\nthe daemon is still busy after 0 s: ";
    let (code, _, said) = outcome(&daemon.tool(TOOL, &["-R", "--timeout", "0"]));
    assert!(
        code == 6 && said.starts_with(&format!("{busy}the nodes are forming a ring")),
        "{code}: {said}"
    );

    let awaited = "this node's stored state in /var/lib/corosync/ringid_1";
    daemon.admin.local.ring.waits_for = Some(api::Wait::Start {
        what: awaited.to_owned(),
    });
    let (code, _, said) = outcome(&daemon.tool(TOOL, &["-R", "--timeout", "0"]));
    assert_eq!((code, said), (6, format!("{busy}waiting for {awaited}\n")));
}

#[test]
fn without_anything_to_do_it_helps() {
    for arguments in [[].as_slice(), &["-b"], &["--force"], &["-h"]] {
        let tool = start(TOOL, arguments);
        let (code, text, _) = outcome(&tool.wait_with_output().expect("our child"));
        assert!(
            code == 0 && text.contains("Usage: corosync-cfgtool"),
            "{text}"
        );
    }
    for wrong in [["-z"].as_slice(), &["-k"]] {
        let tool = start(TOOL, wrong);
        assert_eq!(outcome(&tool.wait_with_output().expect("our child")).0, 1);
    }
}

#[test]
fn without_a_daemon_the_error_is_corosync_s() {
    let tool = start(TOOL, &["--instance", "no_such_instance", "-s"]);
    let (code, text, said) = outcome(&tool.wait_with_output().expect("our child"));
    assert_eq!((code, text.as_str()), (1, ""));
    assert!(
        said.starts_with("Could not initialize corosync configuration API error 2"),
        "{said}"
    );
}
