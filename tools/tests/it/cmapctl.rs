//! Runs `corosync-cmapctl` against the real IPC server and a small map. The expected output was
//! recorded with corosync 3.1.7, except for the differences that the manual page lists.

use crate::{
    daemon::{Daemon, outcome},
    running::start,
};
use ipc::message::cmap::Value;

const TOOL: &str = env!("CARGO_BIN_EXE_corosync-cmapctl");

fn quiet() -> (i32, String, String) {
    (0, String::new(), String::new())
}

fn failure(said: &str) -> (i32, String, String) {
    (1, String::new(), said.to_owned())
}

#[test]
fn keys_are_listed_and_got() {
    let mut daemon = Daemon::new("cmap_get");
    let mut run = |arguments: &[&str]| outcome(&daemon.tool(TOOL, arguments));
    let both = "totem.token (u32) = 1000\ntotem.transport (str) = knet\n".to_owned();
    assert_eq!(run(&["totem."]), (0, both.clone(), String::new()));
    assert_eq!(
        run(&["-g", "totem.token", "totem.transport"]),
        (0, both, String::new())
    );
    assert_eq!(run(&["-q", "-g", "totem.token"]).1, "1000\n");
    assert_eq!(run(&["nosuch"]), (1, String::new(), String::new()));
    assert_eq!(run(&[]).1.lines().count(), 13);
    let missing = "Can't get key nosuch.key. Error CS_ERR_NOT_EXIST\n".to_owned();
    let found = "totem.token (u32) = 1000\n".to_owned();
    assert_eq!(
        run(&["-g", "totem.token", "nosuch.key"]),
        (1, found, missing)
    );
    assert_eq!(
        run(&["--json", "totem.tok"]).1,
        "{\"key\":\"totem.token\",\"type\":\"u32\",\"value\":1000}\n"
    );
}

#[test]
fn keys_are_set_and_deleted() {
    let mut daemon = Daemon::new("cmap_set");
    let mut run =
        |arguments: &[&str], input: &[u8]| outcome(&daemon.tool_with(TOOL, arguments, input));
    assert_eq!(run(&["-s", "a.b.i8", "i8", "-5"], b""), quiet());
    assert_eq!(run(&["-s", "a.b.str", "str", "hello world"], b""), quiet());
    assert_eq!(
        run(&["-s", "a.b.bin", "bin", "-"], b"a\x01\xffb\\\"c"),
        quiet()
    );
    let text = "a.b.bin (bin)\na.b.i8 (i8) = -5\na.b.str (str) = hello world\n";
    assert_eq!(run(&["a.b"], b"").1, text);
    assert_eq!(
        run(&["-b", "-g", "a.b.bin"], b"").1,
        "a.b.bin (bin) = a\\x01\\xFFb\\\\\"c\n"
    );
    assert_eq!(run(&["-d", "a.b.i8"], b""), quiet());
    assert_eq!(
        run(&["-d", "a.b.i8"], b""),
        failure("Can't delete key a.b.i8. Error CS_ERR_NOT_EXIST\n")
    );
    assert_eq!(run(&["-D", "a.b"], b""), quiet());
    assert_eq!(run(&["-D", "a.b"], b""), quiet());
    assert_eq!(run(&["a.b"], b""), failure(""));
    let access = "Failed to set key internal_configuration.x. Error CS_ERR_ACCESS\n";
    assert_eq!(
        run(&["-s", "internal_configuration.x", "u32", "7"], b""),
        failure(access)
    );
    let file = "Failed to set key totem.token. Error CS_ERR_ACCESS\nThis key comes from the \
        configuration file; see \"Change a setting\" in \
        /usr/share/doc/corosync-rs/operations.md\n";
    assert_eq!(run(&["-s", "totem.token", "u32", "7"], b""), failure(file));
}

#[test]
fn what_makes_no_sense_is_said() {
    let mut daemon = Daemon::new("cmap_wrong");
    let cases: [(&[&str], &str); 7] = [
        (&["-g"], "Expected key after options\n"),
        (&["-t"], "Expected key after options\n"),
        (
            &["-s", "a.b.x"],
            "At least 3 parameters are expected for set\n",
        ),
        (&["-s", "a.b.x", "u99", "1"], "Unknown type u99\n"),
        (
            &["-s", "a.b.x", "u32", "abc"],
            "abc is not valid u32 type value\n",
        ),
        (
            &["-m", "foo"],
            "invalid map name, must be 'default', 'icmap' or 'stats'\n",
        ),
        (
            &["-C", "foo"],
            "argument to -C should be 'knet', 'totem', 'ipc', 'schedmiss' or 'all'\n",
        ),
    ];
    for (arguments, wanted) in cases {
        assert_eq!(
            outcome(&daemon.tool(TOOL, arguments)),
            failure(wanted),
            "{arguments:?}"
        );
    }
}

#[test]
fn a_file_sets_and_deletes_line_by_line() {
    let mut daemon = Daemon::new("cmap_load");
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    let text = "x.y u32 5\n# comment\nx.z str hello world\n\n^x.q\n^totem.token\n^^nodelist.\n";
    std::io::Write::write_all(&mut file, text.as_bytes()).expect("written");
    let path = file.path().to_str().expect("a path").to_owned();
    let said = "Can't delete key x.q. Error CS_ERR_NOT_EXIST\n";
    assert_eq!(outcome(&daemon.tool(TOOL, &["-p", &path])), failure(said));
    assert_eq!(daemon.map.get("x.y"), Some(&Value::U32(5)));
    assert_eq!(daemon.map["x.z"].as_str(), Some("hello"));
    assert!(
        !daemon
            .map
            .keys()
            .any(|key| key == "totem.token" || key.starts_with("nodelist."))
    );

    std::io::Write::write_all(&mut file, b"foo\nx.w u8 3\n").expect("written");
    let (code, _, said) = outcome(&daemon.tool(TOOL, &["-p", &path]));
    assert!(
        code == 1 && said.ends_with("Both type and value for key foo are required\n"),
        "{said}"
    );
    assert!(!daemon.map.contains_key("x.w"));
}

#[test]
fn a_file_may_be_a_pipe_but_not_endless() {
    let mut daemon = Daemon::new("cmap_pipe");
    let piped = daemon.tool_with(
        TOOL,
        &["-p", "/dev/stdin"],
        "\u{feff}x.y u8 3\r\n".as_bytes(),
    );
    assert_eq!(outcome(&piped), quiet());
    assert_eq!(daemon.map.get("x.y"), Some(&Value::U8(3)));
    let said = "Couldn't read the file: it has more than 262144 bytes\n";
    assert_eq!(
        outcome(&daemon.tool(TOOL, &["-p", "/dev/zero"])),
        failure(said)
    );
}

#[test]
fn figures_are_cleared() {
    let mut daemon = Daemon::new("cmap_clear");
    assert_eq!(outcome(&daemon.tool(TOOL, &["-C", "ipc"])), quiet());
    assert!(daemon.map.contains_key("stats.clear.ipc"));
}

#[test]
fn changes_are_shown_until_q_is_typed() {
    let mut daemon = Daemon::new("cmap_track");
    let wanted =
        "Type \"q\" to finish\ncreate> tr.one (u32) = 1\ndelete> tr.one (u32) = 1\n".to_owned();
    for arguments in [["-t", "tr.one"], ["-T", "tr."]] {
        assert_eq!(
            outcome(&daemon.tool_with(TOOL, &arguments, b"xq\n")),
            (0, wanted.clone(), String::new())
        );
    }
}

#[test]
fn without_a_daemon_the_error_is_corosync_s() {
    let tool = start(TOOL, &["--instance", "no_such_instance"]);
    let (code, text, said) = outcome(&tool.wait_with_output().expect("our child"));
    assert_eq!((code, text.as_str()), (1, ""));
    assert!(
        said.starts_with("Failed to initialize the cmap API. Error CS_ERR_LIBRARY"),
        "{said}"
    );
}
