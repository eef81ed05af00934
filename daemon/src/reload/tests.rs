//! The store with real files and threads. Power losses are tested in the simulator.

use std::{
    collections::VecDeque,
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::{Condvar, Mutex},
};

use services::executive::{Agreement, CheckId, CheckSubject, InstalledFile};

use super::*;

mod keys;
mod texts;

const TEXT: &str = "\
[totem]
crypto_cipher = \"none\"
crypto_hash = \"none\"
insecure_cleartext = true
[system]
local_nodeid = 1
[[nodelist.node]]
nodeid = 1
ring0_addr = \"127.0.0.1\"
";

const CONF: &str = "\
totem {
 crypto_cipher: none
 crypto_hash: none
}
nodelist {
 node {
  nodeid: 1
  ring0_addr: 127.0.0.1
 }
}
";

/// [`TEXT`] with these lines in the section `totem`.
fn totem(lines: &str) -> String {
    TEXT.replacen("[totem]", &format!("[totem]\n{lines}"), 1)
}

/// A daemon in a directory of its own. The test plays its node.
struct Node {
    directory: tempfile::TempDir,
    reload: Reload,
    checks: u64,
    /// What the node has been told.
    told: VecDeque<Done>,
}

impl Node {
    fn new() -> Self {
        Self::with_file("corosync.toml", TEXT)
    }

    fn with_file(name: &str, text: &str) -> Self {
        Self::start(tempfile::tempdir().unwrap(), name, text)
    }

    fn start(directory: tempfile::TempDir, name: &str, text: &str) -> Self {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        let reload = Reload::new(config::load(&path).expect("a good file"));
        Self {
            directory,
            reload,
            checks: 0,
            told: VecDeque::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("it is there")
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    fn mode(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().permissions().mode() & 0o7777
    }

    fn edit(&self, text: &str) {
        fs::write(&self.reload.running().file, text).unwrap();
    }

    /// What a daemon that started now would tell its node.
    fn at_start(&self) -> Vec<Done> {
        let config = config::load(&self.reload.running().file).expect("a good file");
        let mut reload = Reload::new(config);
        std::iter::from_fn(|| reload.poll_done()).collect()
    }

    /// Waits for the result of one job.
    fn step(&mut self) {
        let done = self.reload.results.blocking_recv().unwrap();
        self.reload.store.handle_job(Instant::ZERO, done);
        self.reload.start_jobs();
    }

    /// Runs until no job is left. Each holds a sender.
    fn run(&mut self) {
        while self.reload.sender.strong_count() > 1 || !self.reload.results.is_empty() {
            let cx = &mut Context::from_waker(std::task::Waker::noop());
            self.reload.take_result(Instant::ZERO, cx);
            std::thread::yield_now();
        }
        self.told = std::iter::from_fn(|| self.reload.poll_done()).collect();
    }

    fn begin_check(&mut self, subject: CheckSubject) {
        self.checks += 1;
        self.reload
            .handle_request(FileRequest::Check(CheckId(self.checks), subject));
    }

    /// Waits for the result of the last check: the token timeout in milliseconds, or the reasons.
    fn checked(&mut self) -> Result<u128, String> {
        loop {
            match self.reload.poll_done() {
                Some(Done::Checked(check, checked)) => {
                    assert_eq!(check, CheckId(self.checks));
                    return match checked {
                        Checked::Good(settings) => Ok(settings.ring.token_timeout.as_millis()),
                        Checked::Bad(lines) => Err(lines.join("\n")),
                        Checked::Unlisted => Err("unlisted".to_owned()),
                    };
                }
                Some(_) => {}
                None => self.step(),
            }
        }
    }

    fn check(&mut self) -> Result<u128, String> {
        self.begin_check(CheckSubject::OwnFiles);
        self.checked()
    }

    fn apply(&mut self) -> Option<Candidate> {
        self.reload
            .handle_request(FileRequest::Apply(CheckId(self.checks)))
    }

    /// Completes all writes, and returns the file that is reported then.
    fn installed(&mut self) -> Option<InstalledFile> {
        self.run();
        match self.told.pop_back()? {
            Done::Installed(file) => Some(file),
            _ => None,
        }
    }
}

#[track_caller]
fn assert_refused(checked: Result<u128, String>, reason: &str) {
    let lines = checked.expect_err("it is refused");
    assert!(lines.contains(reason), "{lines}");
}

#[test]
fn what_a_check_finds_is_in_force_when_it_is_applied() {
    let mut node = Node::new();
    node.edit(&totem("token = 2000"));
    assert_eq!(node.check(), Ok(2_000));
    let other = FileRequest::Apply(CheckId(2));
    assert!(
        node.reload.handle_request(other).is_none(),
        "of another check"
    );
    let applied = node.apply().expect("it was found");
    assert_eq!(
        applied.config.executive.ring.token_timeout.as_millis(),
        2_000
    );
    let lines = applied.delta.lines();
    assert!(
        lines.iter().any(|line| line.contains("totem.token")),
        "{lines:?}"
    );
    assert!(node.apply().is_none(), "only once");

    // The next check compares with the new configuration.
    assert_eq!(node.check(), Ok(2_000));
    assert_eq!(node.apply().unwrap().delta.lines(), [""; 0]);
}

#[test]
fn a_key_that_needs_a_restart_holds_up_no_reload() {
    let mut node = Node::new();
    for token in [2_000, 3_000] {
        node.edit(&totem(&format!("window_size = 50\ntoken = {token}")));
        assert_eq!(node.check(), Ok(token));
        let applied = node.apply().expect("it was found");
        assert_eq!(applied.config.executive.ring.window_size, 512);
        assert_eq!(
            applied.delta.at_restart().is_empty(),
            token == 3_000,
            "told by the first reload only"
        );
    }
}

#[test]
fn an_address_that_this_machine_lacks_is_refused_only_on_a_link_in_use() {
    let mut node = Node::new();
    node.edit(&format!("{TEXT}ring2_addr = \"192.0.2.77\"\n"));
    node.check().unwrap();
    assert!(node.apply().is_some());
    node.edit(&format!("{TEXT}ring2_addr = \"192.0.2.78\"\n"));
    let wanted = "this node would have the address 192.0.2.78:5407 on link 2, but no interface of \
                  this node has it";
    assert_refused(node.check(), wanted);
    assert_eq!(node.check().unwrap_err().lines().count(), 1);
}

#[test]
fn a_bad_file_is_named_with_its_line() {
    let mut node = Node::new();
    node.edit(&totem("tokn = 2000"));
    assert_refused(node.check(), "corosync.toml:2:1: unknown key `tokn`");
    assert_eq!(node.check().unwrap_err().lines().count(), 1);
    assert!(node.apply().is_none());
}

#[test]
fn a_preview_is_about_the_file_that_the_next_start_reads() {
    // The daemon uses a corosync.conf, and this file has appeared beside it.
    let conf = CONF.replace("totem {", "totem {\n failure_detection: patient");
    let node = Node::with_file("corosync.conf", &conf);
    let preview = |lines| {
        fs::write(node.path("corosync.toml"), totem(lines)).unwrap();
        preview(node.reload.running()).map(|candidate| candidate.delta.lines())
    };
    assert_eq!(
        preview("token = 4000").expect("a restart is possible"),
        [""; 0]
    );
    let Err(Checked::Bad(lines)) = preview("tokn = 2000") else {
        panic!("the node would not start again")
    };
    assert!(
        lines[0].contains("corosync.toml:2:1: unknown key `tokn`"),
        "{lines:?}"
    );
}

#[test]
fn of_two_checks_in_a_row_the_later_one_is_answered() {
    let mut node = Node::new();
    node.begin_check(CheckSubject::OwnFiles);
    node.reload
        .handle_request(FileRequest::DropCheck(CheckId(1)));
    node.edit(&totem("token = 3000"));
    assert_eq!(node.check(), Ok(3_000));
    node.reload
        .handle_request(FileRequest::DropCheck(CheckId(2)));
    assert!(node.apply().is_none());
}

#[test]
fn checks_that_hang_hold_up_no_later_one_and_are_not_piled_up() {
    struct Gate {
        entered: u64,
        passes: u64,
    }
    static GATE: Mutex<Gate> = Mutex::new(Gate {
        entered: 0,
        passes: 0,
    });
    static CHANGED: Condvar = Condvar::new();
    let mut node = Node::with_file("corosync.toml", &totem("token = 1000"));
    node.reload.read = |running| {
        let mut gate = GATE.lock().unwrap();
        gate.entered += 1;
        CHANGED.notify_all();
        if gate.entered <= 4 {
            CHANGED
                .wait_while(gate, |gate| gate.passes == 0)
                .unwrap()
                .passes -= 1;
        }
        candidate::read(running)
    };
    let release = |passes| {
        GATE.lock().unwrap().passes += passes;
        CHANGED.notify_all();
    };
    for check in 1..=4 {
        node.begin_check(CheckSubject::OwnFiles);
        // It overtakes those that hang.
        drop(CHANGED.wait_while(GATE.lock().unwrap(), |gate| gate.entered < check));
    }
    (5..=100).for_each(|_| node.begin_check(CheckSubject::OwnFiles));
    release(1);
    assert_eq!(node.checked(), Ok(1_000));
    assert_eq!(GATE.lock().unwrap().entered, 5, "only the last has started");
    release(3);
}

#[test]
fn a_node_that_was_removed_does_not_start_and_can_join_again() {
    let mut node = Node::new();
    node.reload.handle_request(FileRequest::Retire);
    node.run();
    assert!(!config::replace::is_vacant(node.directory.path()));
    node.reload.finish(Instant::ZERO);
    assert!(config::replace::is_vacant(node.directory.path()));
    assert_eq!(node.read("corosync.toml.old"), TEXT);
    assert!(config::load(&node.path("corosync.toml")).is_err());
}
