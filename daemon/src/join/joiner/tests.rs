use std::{collections::BTreeSet, fs, os::unix::fs::symlink};

use config::{edit::SCRATCH_FILE, keyfile};
use protocol::crypto::ClusterKey;

use super::*;
use crate::join::wire::Welcome;

const TEXT: &str = "\
[totem]
cluster_name = \"test\"
keyfile = \"authkey\"
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"127.0.0.1\"
[[nodelist.node]]
nodeid = 4
name = \"delta\"
ring0_addr = \"127.0.0.4\"
";

fn welcome(text: &str) -> Welcome {
    let (is_conf, key) = (
        text.starts_with("totem {"),
        Some(ClusterKey(vec![7; 256].into())),
    );
    Welcome {
        nodeid: 4,
        is_conf,
        text: text.to_owned(),
        key,
        pending_key: b"pending".to_vec(),
    }
}

fn names(directory: &Path) -> BTreeSet<String> {
    fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect()
}

#[test]
fn a_machine_gets_its_files_and_knows_which_node_it_is() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in [
        ("corosync.conf", "totem {\n}\n"),
        ("authkey", "of another cluster"),
    ] {
        fs::write(directory.path().join(name), text).expect("the directory is ours");
    }
    let installed = install(directory.path(), welcome(TEXT)).expect("written");
    assert_eq!(
        keyfile::stored(&directory.path().join("authkey")),
        Some(b"pending".to_vec())
    );
    // Both addresses are on this machine, so the node id must select one.
    let config = config::load(&installed.node.file).expect("a good configuration");
    assert_eq!((config.cluster.local.node.get(), config.version()), (4, 0));
    assert_eq!(
        config
            .executive
            .links
            .protection
            .key()
            .map(|key| key.0.len()),
        Some(256)
    );
    let wanted = [
        "authkey",
        "authkey.new",
        "authkey.old",
        "corosync.conf.old",
        "corosync.toml",
    ];
    assert_eq!(names(directory.path()), wanted.map(str::to_owned).into());
}

#[test]
fn the_node_chooses_no_path_no_command_and_no_user() {
    let (directory, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let there = outside.path().display();
    let conf = format!(
        "totem {{\nversion: 2\ncluster_name: test\ncrypto_cipher: aes256\ncrypto_hash: sha256\nkeyfile: {there}/key\n}}\n\
         logging {{\nto_logfile: yes\nlogfile: {there}/log\n}}\nsystem {{\nstate_dir: {there}\n}}\nuidgid {{\nuid: 4711\n}}\n\
         quorum {{\nprovider: corosync_votequorum\ndevice {{\nmodel: net\nvotes: 1\nnet {{\nhost: arbiter\n}}\n\
         heuristics {{\nexec_a: {there}/run\n}}\n}}\n}}\n\
         nodelist {{\nnode {{\nnodeid: 1\nring0_addr: 127.0.0.1\n}}\nnode {{\nnodeid: 4\nring0_addr: 127.0.0.4\n}}\n}}\n"
    );
    let toml = TEXT.replace("\"authkey\"", &format!("\"{there}/key\""));
    for text in [
        toml,
        format!("{conf}system.state_dir: state\ntotem.keyfile: authkey\n"),
        conf,
    ] {
        let installed = install(directory.path(), welcome(&text)).unwrap();
        assert!(
            installed
                .left_out
                .iter()
                .any(|name| name == "totem.keyfile"),
            "{text}"
        );
        let config = config::load(&installed.node.file).unwrap();
        assert!(
            !config.text.contains(&there.to_string()) && !config.text.contains("4711"),
            "{}",
            config.text
        );
        assert_eq!(config.key_file, directory.path().join(keyfile::NAME));
        assert_eq!(names(outside.path()), BTreeSet::new());
    }
}

#[test]
fn a_symlink_in_the_directory_is_not_followed() {
    let (directory, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let victim = outside.path().join("victim");
    fs::write(&victim, "# of root\n").unwrap();
    for name in [
        SCRATCH_FILE,
        keyfile::NAME,
        "authkey.new",
        "corosync.toml",
        "corosync.conf",
    ] {
        for ending in ["", ".old", ".tmp"] {
            symlink(&victim, directory.path().join(format!("{name}{ending}"))).unwrap();
        }
    }
    try_to_write(directory.path()).unwrap();
    install(directory.path(), welcome(TEXT)).unwrap();
    assert_eq!(fs::read_to_string(&victim).unwrap(), "# of root\n");
    assert_eq!(names(outside.path()).len(), 1);
}

#[test]
fn nothing_is_written_if_the_text_or_the_key_cannot_be_used() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(keyfile::NAME), "of another cluster").unwrap();
    for unusable in [
        welcome("[totem"),
        welcome(&TEXT.replace("cluster_name", "token")),
        Welcome {
            nodeid: 9,
            ..welcome(TEXT)
        },
        Welcome {
            key: Some(ClusterKey(b"chosen\n".to_vec().into())),
            ..welcome(TEXT)
        },
    ] {
        let refused = install(directory.path(), unusable).map(drop).unwrap_err();
        assert!(matches!(refused, JoinError::Text(_)), "{refused}");
        assert_eq!(names(directory.path()), [keyfile::NAME.to_owned()].into());
        assert_eq!(
            fs::read(directory.path().join(keyfile::NAME)).unwrap(),
            b"of another cluster"
        );
    }
}

#[test]
fn text_from_the_node_cannot_control_the_terminal() {
    assert_eq!(
        printable("\"ü\"\n\x1b[2J\r\u{9b}\u{202e}"),
        "\"ü\"\n\\u{1b}[2J\\r\\u{9b}\\u{202e}"
    );
}

fn line() -> InvitationLine {
    // Nothing listens there.
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    InvitationLine {
        secret: [1; 16].into(),
        addresses: vec![(0, address)],
    }
}

#[test]
fn an_invitation_is_not_used_if_the_files_cannot_be_written() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    // Not even root can make a directory where there is a file.
    let file = directory.path().join("file");
    fs::write(&file, "").expect("the directory is ours");
    let refused = join(|| Ok(line()), &file, true)
        .map(drop)
        .expect_err("it is no directory");
    assert!(matches!(refused, JoinError::Directory(..)), "{refused}");

    try_to_write(directory.path()).expect("the directory is ours");
    assert_eq!(names(directory.path()).len(), 1, "nothing but the file");
}

#[test]
fn a_node_of_a_cluster_stays_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let gone = join(|| Ok(line()), directory.path(), false)
        .map(drop)
        .expect_err("nothing answers");
    assert!(matches!(gone, JoinError::Unreachable(_)), "{gone}");
    fs::write(directory.path().join("corosync.toml"), TEXT).expect("the directory is ours");
    let occupied = join(|| Ok(line()), directory.path(), false)
        .map(drop)
        .expect_err("a node");
    assert!(matches!(occupied, JoinError::Occupied { .. }), "{occupied}");
}
