//! The soak's libcpg clients. They come and go all the time, and write logs for [`lab::order`].

use std::{fs, path::PathBuf};

use lab::{
    compile,
    order::{Log, check},
    production::{Testbed, Violation},
};

/// The clients of one round. A machine that reboots gets no new ones, because they could have the
/// process ids of earlier ones.
pub(super) struct Clients {
    directory: PathBuf,
}

impl Clients {
    pub(super) fn start(testbed: &Testbed) -> Self {
        let directory = testbed.machines.shared().join("clients");
        fs::create_dir_all(directory.join("logs")).expect("create a directory");
        let program = compile("cpg_paced", &["-lcpg", "-lquorum"]);
        fs::copy(program, directory.join("cpg_paced")).expect("copy the client");
        fs::write(directory.join("churn"), CHURN).expect("write a file");
        let start = "systemd-run --collect --unit clients sh /shared/clients/churn";
        testbed.machines.run_on(&testbed.nodes, start);
        Self { directory }
    }

    /// Ends the clients, and checks their logs. Returns the number of deliveries.
    pub(super) fn finish(self, testbed: &mut Testbed) -> Result<usize, Violation> {
        fs::remove_file(self.directory.join("churn")).expect("remove a file");
        for node in testbed.nodes.clone() {
            testbed.await_condition(node, "! systemctl is-active clients")?;
        }
        let wrong = fs::read_to_string(self.directory.join("wrong")).ok();
        assert_eq!(wrong, None, "a client has got a damaged message");

        let mut logs = Vec::new();
        for entry in fs::read_dir(self.directory.join("logs")).expect("list the logs") {
            let text = fs::read_to_string(entry.expect("list the logs").path());
            logs.push(Log::parse(&text.expect("read a log")).expect("a client's log"));
        }
        let violations = check(&logs, testbed.nodes.len(), true);
        assert!(violations.is_empty(), "{violations:#?}");
        let deliveries = logs.iter().map(Log::deliveries).sum();
        assert!(deliveries > 0, "no message was delivered");
        fs::remove_dir_all(&self.directory).expect("remove the logs");
        Ok(deliveries)
    }
}

/// Runs until it is removed. One client in each pair leaves cleanly, and the other is killed.
const CHURN: &str = r#"
    cd /shared/clients
    run() {
        timeout --foreground --preserve-status --signal $1 $2 ./cpg_paced $(mktemp logs/XXXXXXXX) 100 >/dev/null 2>errors.$1
        [ $? != 1 ] || cat errors.$1 >>wrong
    }
    while [ -e churn ]; do
        run TERM 9 &
        run KILL 6 &
        # Without a daemon, the clients end at once.
        sleep 9 &
        wait
    done
"#;
