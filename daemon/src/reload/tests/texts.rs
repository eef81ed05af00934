//! Configuration files from other nodes.

use config::{FileChoice, edit::ConfigText};
use services::executive::FileProposal;

use super::*;

const FILE: &str = "corosync.toml";
const OLD: &str = "corosync.toml.old";

/// A command of the ring with this sequence.
fn ring(seq: u64) -> Agreement {
    Agreement {
        forced: 0,
        seq,
        rep: 1,
        round: 1,
        skipped_from: None,
    }
}

/// The text with a version, and this line in the section `totem`.
fn next(version: u64, line: &str) -> String {
    totem(&format!("config_version = {version}\n{line}"))
}

fn conf(version: u64) -> String {
    CONF.replace("totem {", &format!("totem {{\n config_version: {version}"))
}

impl Node {
    /// Checks and stores a text that was made on a node with these settings.
    fn store_from(&mut self, text: &str, base: [u64; 3]) -> Result<u128, String> {
        let proposal = FileProposal {
            text: text.to_owned().into(),
            base,
            force: false,
        };
        self.begin_check(CheckSubject::File(proposal, ring(4)));
        self.checked()
    }

    /// The same, from a node with the same settings.
    fn store(&mut self, text: &str) -> Result<u128, String> {
        self.store_from(
            text,
            crate::executive_settings::of(self.reload.running()).common_digest(),
        )
    }

    /// Puts the stored text in place, and does not apply it.
    fn install(&mut self) -> Option<InstalledFile> {
        self.reload
            .handle_request(FileRequest::Install(CheckId(self.checks)));
        self.installed()
    }

    /// Whether a fetched text is in the file afterwards, so that a reload can apply it.
    fn take(&mut self, text: &str, seq: u64) -> bool {
        self.reload
            .handle_request(FileRequest::TakeFile(text.to_owned().into(), ring(seq)));
        self.run();
        self.told
            .iter()
            .any(|done| matches!(done, Done::FileTaken(_)))
    }

    fn agreement_at_start(&self) -> Option<Agreement> {
        match &self.at_start()[..] {
            [Done::Installed(file)] => file.agreement,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_new_text_is_adapted_stored_and_put_in_place_and_the_old_one_stays_beside_it() {
    let mut node = Node::new();
    node.set_mode(FILE, 0o640);
    // The node that has made the change has another number.
    let text = next(3, "token = 2000").replace("local_nodeid = 1", "local_nodeid = 7");
    node.store(&text).expect("a good text");
    assert_eq!(node.read(FILE), TEXT);
    assert_eq!(node.install().expect("it is stored").version, 3);
    assert_eq!(node.read(FILE), next(3, "token = 2000"));
    assert_eq!(node.read(OLD), TEXT);

    assert!(node.take(&next(4, ""), 8));
    assert_eq!(node.read(OLD), next(3, "token = 2000"));
    assert_eq!(node.mode(FILE), 0o640);

    node.store(&next(5, "")).expect("a good text");
    fs::remove_file(node.path("corosync.toml.new")).unwrap();
    assert_eq!(node.install(), None, "there is nothing to put in place");
    assert_eq!(node.read(FILE), next(4, ""));
}

#[test]
fn a_text_in_the_other_format_is_named_as_such_and_not_as_a_fault_of_this_file() {
    let mut node = Node::new();
    let refusal = node.store(&conf(3)).expect_err("this node has TOML");
    assert!(refusal.contains("has the other format"), "{refusal}");
    assert_eq!(refusal.lines().count(), 1, "{refusal}");
}

#[test]
fn a_link_stays_one_and_a_target_that_was_replaced_is_no_failure() {
    let mut node = Node::new();
    fs::create_dir(node.path("shared")).unwrap();
    fs::rename(node.path(FILE), node.path("shared/file")).unwrap();
    std::os::unix::fs::symlink(node.path("shared/file"), node.path(FILE)).unwrap();
    node.store(&next(1, "")).expect("a good text");
    // The directory cannot be opened, except by root. So it cannot be put on stable storage.
    node.set_mode("shared", 0o300);
    let installed = node.install();
    node.set_mode("shared", 0o700);
    installed.expect("replaced");
    assert!(node.path(FILE).is_symlink());
    assert_eq!(node.read("shared/file"), next(1, ""));
    assert_eq!(node.read("shared/file.old"), TEXT);
}

#[test]
fn a_file_is_reported_when_it_is_on_the_disk() {
    let mut node = Node::new();
    assert_eq!(node.store(&next(1, "token = 2000")), Ok(2_000));
    // An earlier write ends after the decision.
    node.reload
        .handle_request(FileRequest::RecordAgreement(InstalledFile::default()));
    node.apply().expect("it was found");
    node.step();
    assert!(node.reload.poll_done().is_none());
    let installed = node.installed().expect("it is written");
    assert_eq!(node.read(FILE), next(1, "token = 2000"));
    assert_eq!((installed.version, installed.agreement), (1, Some(ring(4))));
}

#[test]
fn a_new_configuration_that_the_disk_refuses_is_taken_back_only_by_an_edit() {
    for is_edited in [false, true] {
        let mut node = Node::new();
        assert_eq!(node.store(&next(1, "token = 2000")), Ok(2_000));
        fs::create_dir(node.path(OLD)).unwrap();
        node.apply().expect("it was found");
        assert_refused(node.check(), "cannot be replaced");
        assert_refused(node.check(), "cannot be replaced");
        if is_edited {
            node.edit(&next(1, "token = 4000"));
        }
        fs::remove_dir(node.path(OLD)).unwrap();
        for _ in 0..2 {
            assert_eq!(node.check(), Ok(if is_edited { 4_000 } else { 2_000 }));
        }
    }
}

#[test]
fn a_text_that_does_not_fit_is_refused_with_the_reason() {
    let mut node = Node::new();
    assert_refused(
        node.store(TEXT),
        "has config_version 0, which is not above this node's 0",
    );
    assert_refused(
        node.store(&next(1, "token = 1")),
        "corosync.toml:3:9: token is 1",
    );
    assert_refused(
        node.store(&next(1, "cluster_name = \"b\"")),
        "a reload cannot change it",
    );
    assert_refused(node.store("totem {\n}\n"), FILE);
    assert!(!node.path("corosync.toml.new").exists());

    let other = next(1, "").replace("nodeid = 1\nring0", "nodeid = 2\nring0");
    assert_eq!(node.store(&other), Err("unlisted".to_owned()));
}

#[test]
fn a_text_of_another_node_changes_no_local_setting_of_this_one() {
    let text = |version, log: &str| {
        conf(version) + &format!("logging {{\n to_logfile: yes\n logfile: {log}\n}}\n")
    };
    let mut node = Node::with_file("corosync.conf", &text(1, "/var/log/own"));
    let running = Arc::clone(node.reload.running());
    let hostile = |version| {
        let more = "logging.logfile: /var/log/own\nuidgid {\n uid: 4711\n may: manage\n}\n\
                    quorum {\n device {\n heuristics {\n exec_x: /evil\n }\n }\n}\n";
        text(version, "/evil") + more
    };
    let is_unharmed = |version| {
        let config = config::load(&running.file).expect("a good file");
        assert_eq!(
            (config.version(), &config.logging, &config.ipc),
            (version, &running.logging, &running.ipc)
        );
        assert!(!config.text.contains("evil"), "{}", config.text);
    };
    node.store(&hostile(2))
        .expect("the shared settings are good");
    let installed = node.install().expect("it is stored");
    is_unharmed(2);
    let sent = ConfigText::new(&hostile(2), &running.file).expect("no syntax error");
    assert_eq!(
        installed.digest,
        candidate::describe(&sent, Vec::new()).digest,
        "one file for the cluster"
    );

    // Without a file, the configuration in use says what root has set.
    fs::remove_file(&running.file).unwrap();
    assert!(node.take(&hostile(3), 8));
    is_unharmed(3);
}

#[test]
fn a_change_does_not_take_back_what_is_in_the_file_and_not_in_use_yet() {
    let mut node = Node::new();
    // After the removal of a node, the new list waits until that node has left.
    node.store(&next(1, "token = 2000")).expect("a good text");
    node.install().expect("it is stored");
    assert_refused(
        node.store(&next(1, "join = 60")),
        "this node's file already has version 1",
    );
    node.store(&next(1, "token = 2000"))
        .expect("the same again");
    node.store(&next(2, "token = 2000\njoin = 60"))
        .expect("from the new text");
    assert!(
        node.take(&next(1, "token = 2000"), 4),
        "a reload can still apply it"
    );
    assert_eq!(node.read(OLD), TEXT);
}

#[test]
fn a_change_from_other_settings_with_the_same_version_is_refused() {
    let mut node = Node::new();
    let refused = node.store_from(&next(1, "token = 2000"), [1, 2, 3]);
    assert_refused(refused.clone(), "both have config_version 0");
    assert_refused(refused, "corosyncctl config set totem.config_version 1`");
    // What that command does on a node with version 0.
    assert!(node.store_from(&next(2, "token = 2000"), [1, 2, 3]).is_ok());
}

#[test]
fn a_file_that_the_next_start_will_not_read_stays_as_it_is() {
    let mut node = Node::with_file("corosync.conf", &conf(1));
    assert!(node.store(&conf(2)).is_ok());
    fs::write(node.path(FILE), TEXT).unwrap();
    assert!(!node.take(&conf(2), 4));
    assert_refused(
        node.store(&conf(2)),
        "corosync.toml:1:1: the daemon still uses corosync.conf",
    );
    let mut named = Config::clone(node.reload.running());
    named.choice = FileChoice::Named;
    node.reload = Reload::new(named);
    node.store(&conf(2))
        .expect("the next start reads the same file");
}

#[test]
fn the_agreement_outlives_a_restart_but_not_an_edit() {
    let mut node = Node::new();
    node.store(&next(1, "token = 2000")).expect("a good text");
    assert_eq!(node.agreement_at_start(), None);
    node.install().expect("it is stored");
    assert_eq!(node.agreement_at_start(), Some(ring(4)));
    // The next text gets no further than its record.
    node.store(&next(2, "token = 3000")).expect("a good text");
    fs::remove_file(node.path("corosync.toml.new")).unwrap();
    assert_eq!(node.install(), None);
    assert_eq!(node.agreement_at_start(), Some(ring(4)));
    node.edit(&next(1, "token = 2001"));
    assert_eq!(node.agreement_at_start(), None);
}

#[test]
fn a_file_of_the_same_version_is_replaced_from_a_later_ring_unless_it_was_edited() {
    let mut node = Node::with_file(FILE, &next(1, ""));
    assert!(node.take(&next(2, "token = 2000"), 8));
    assert!(!node.take(&next(2, "token = 3000"), 4), "an earlier ring");
    assert!(node.take(&next(2, "token = 3000"), 12));
    node.edit(&next(2, "token = 3001"));
    assert!(!node.take(&next(2, "token = 4000"), 16));
    assert_eq!(node.read(FILE), next(2, "token = 3001"));
}

#[test]
fn a_newer_text_replaces_the_file_at_once() {
    let mut node = Node::with_file(FILE, &next(1, ""));
    assert!(!node.take(&next(2, "token = 1"), 4));
    assert_eq!(node.read(FILE), next(1, ""));
    assert!(node.take(&next(9, "token = 2000"), 4));
    assert_eq!(node.read(FILE), next(9, "token = 2000"));
}

#[test]
fn texts_from_other_nodes_are_checked_one_at_a_time_and_the_latest_waits() {
    let mut node = Node::with_file(FILE, &next(1, ""));
    for version in 2..=200 {
        node.reload
            .handle_request(FileRequest::TakeFile(next(version, "").into(), ring(4)));
    }
    // Each job that runs or waits holds a sender.
    assert!(node.reload.sender.strong_count() <= 2);
    node.run();
    assert_eq!(node.read(OLD), next(2, ""));
    assert_eq!(node.read(FILE), next(200, ""));
}

#[test]
fn a_file_without_a_version_stays_although_the_running_one_has_one() {
    let mut node = Node::with_file(FILE, &next(1, ""));
    node.edit(TEXT);
    assert!(!node.take(&next(9, "token = 2000"), 4));
    assert_eq!(node.read(FILE), TEXT);
}

#[test]
fn a_deeply_nested_text_is_refused_on_the_threads_that_check_it() {
    let mut node = Node::new();
    let opening = format!("{{{} = ", ["a"; 79].join("."));
    let text = format!("x = {}1{}\n", opening.repeat(79), "}".repeat(79));
    assert_refused(node.store(&text), "nested more than 8 levels");
    fs::create_dir(node.path("uidgid.d")).unwrap();
    for name in ["uidgid.d/deep.toml", FILE] {
        fs::write(node.path(name), &text).unwrap();
        assert_refused(node.check(), "nested more than 8 levels");
        fs::remove_file(node.path(name)).unwrap();
    }
}

#[test]
fn agreements_of_earlier_releases_are_read() {
    check_agreement("agreed.txt", None);
    check_agreement("agreed-skipped.txt", Some(5));
}

fn check_agreement(name: &str, skipped_from: Option<u64>) {
    let mut node = Node::new();
    let mut config = Config::clone(node.reload.running());
    config.text = "[totem]\ntoken = 900\n".into();
    let restart = |node: &mut Node| {
        node.reload = Reload::new(config.clone());
        node.installed().expect("it is reported at the start")
    };
    let agreement = Some(Agreement {
        forced: 1,
        seq: 2,
        rep: 3,
        round: 4,
        skipped_from,
    });
    let file = InstalledFile {
        agreement,
        ..restart(&mut node)
    };
    node.reload
        .handle_request(FileRequest::RecordAgreement(file));
    node.run();
    let records = node.path("corosync.toml.agreed");
    for (_, sample) in samples::files(name, &fs::read(&records).unwrap()) {
        fs::write(&records, sample).unwrap();
        assert_eq!(restart(&mut node).agreement, agreement);
    }
}
