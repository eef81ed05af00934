//! Reads and checks the configuration file in a separate thread, and keeps the result until the cluster has decided.

mod agreement;
mod candidate;
mod distribution;
mod installation;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Weak, mpsc as std_mpsc},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use config::{Config, Delta, FileChoice, LogLevel, LoggingSettings, replace};
use protocol::crypto::ClusterKey;
use services::executive::{
    Agreement, CheckId, Checked, ExecutiveSettings, FileProposal, InstalledFile, KeyProposal,
};
use tokio::sync::mpsc;
use tracing::{error, info, warn};

pub(crate) use self::candidate::Found;
use self::{
    candidate::{Candidate, problems, validate},
    installation::Installation,
};
use crate::{cluster_key, worker::Worker};

/// The active configuration, and checks of a new one.
pub(crate) struct Reload {
    read: Arc<Read>,
    running: Arc<Config>,
    done: mpsc::Sender<(CheckId, Found)>,
    outcomes: mpsc::Receiver<(CheckId, Found)>,
    /// Checks this node's own files.
    checks: Worker,
    /// Checks and stores what a member distributes. A slow check must not store its text over that of a later one.
    proposals: Worker,
    /// Checks and writes a newer file from another node.
    newer: Worker,
    installs: Worker,
    records: Worker,
    /// The check that the node waits for. Results of all others are dropped.
    wanted: Option<CheckId>,
    /// A valid configuration that the cluster has not decided on yet.
    candidate: Option<(CheckId, Box<Candidate>)>,
    /// The last cluster key that another node has distributed, and that is stored here, until the key changes.
    proposed: Option<ClusterKey>,
    installations: Installations,
    /// This node was removed from the cluster.
    is_retired: bool,
    /// The configuration file, once the installations are finished.
    file: InstalledFile,
    /// Stands for the last change to the files. The thread that writes it holds a weak reference.
    change: Arc<()>,
    /// Dropping it ends the pause of a failed installation.
    retries: Option<std_mpsc::Sender<()>>,
    writes: mpsc::Sender<Write>,
    written: mpsc::Receiver<Write>,
}

/// What a check uses instead of this node's files.
pub(crate) enum Source {
    Key(KeyProposal),
    File(FileProposal, Agreement),
}

/// What a thread has written.
enum Write {
    /// This change, and all before it.
    Change(Weak<()>),
    Newer,
}

/// What the node must learn about its files.
pub(crate) enum Written {
    /// This file and the key in use are on the disk.
    Installed(InstalledFile),
    /// A newer configuration from another node is in the file. A reload must apply it.
    Newer,
}

/// Reads and checks the configuration file.
type Read = dyn Fn() -> Result<Config, Checked> + Send + Sync;

/// Checks the file once, and returns the active configuration with the result. It may block forever.
pub(crate) type Preview = Box<dyn FnOnce() -> (Arc<Config>, Found) + Send>;

/// The last distributed file and key, while they are being written to this node's files.
#[derive(Clone, Debug, Default)]
struct Installations {
    /// A configuration file.
    file: Option<(Arc<Installation>, InstalledFile)>,
    /// A cluster key.
    key: Option<Arc<Installation>>,
}

impl Installations {
    /// Waits until both are in their files, because a reload reads them. If the key cannot be written, it is returned: it is
    /// newer than the one in the key file.
    ///
    /// # Errors
    /// The configuration cannot be written. The old file must not be used again.
    fn finish(&self, running: &Config) -> Result<Option<ClusterKey>, Checked> {
        let install_key = |installation: &Arc<Installation>| {
            installation
                .finish(&running.key_file, || cluster_key::install(running))
                .is_ok()
        };
        let has_key = self.key.as_ref().is_none_or(install_key);
        let file = &running.file;
        if let Some((installation, stored)) = &self.file
            && let Err(error) = installation.finish(file, || distribution::install(file, stored))
        {
            return Err(Checked::Bad(vec![format!(
                "{}: the file is older than the configuration that all nodes agreed on, and cannot be replaced: \
                 {error}; free disk space, or copy the file from another node",
                file.display()
            )]));
        }
        Ok(running
            .executive
            .links
            .protection
            .key()
            .filter(|_| !has_key)
            .cloned())
    }
}

impl Reload {
    /// Starts with the configuration `running`, which was read from `file`.
    pub(crate) fn new(file: PathBuf, running: Config) -> Self {
        let choice = running.choice;
        Self::with(Arc::new(move || read(&file, choice)), running)
    }

    fn with(read: Arc<Read>, running: Config) -> Self {
        let (done, outcomes) = mpsc::channel(RESULTS_MAX);
        let (writes, written) = mpsc::channel(RESULTS_MAX);
        Self {
            read,
            file: agreement::file_of(&running),
            change: Arc::new(()),
            running: Arc::new(running),
            done,
            outcomes,
            checks: Worker::overtaking("reload"),
            proposals: Worker::serial("proposal"),
            newer: Worker::serial("catch-up"),
            installs: Worker::serial("install"),
            records: Worker::serial("record"),
            retries: None,
            wanted: None,
            candidate: None,
            proposed: None,
            installations: Installations::default(),
            is_retired: false,
            writes,
            written,
        }
    }

    /// The active configuration.
    pub(crate) fn running(&self) -> &Config {
        &self.running
    }

    /// The configuration file.
    pub(crate) fn file(&self) -> &InstalledFile {
        &self.file
    }

    /// The log settings of the active configuration with another level. `None`: the level without debugging, at most
    /// `info`.
    pub(crate) fn logging(&self, level: Option<LogLevel>) -> LoggingSettings {
        let settings = self.running.logging.clone();
        LoggingSettings {
            level: level.unwrap_or(settings.level.min(LogLevel::Info)),
            ..settings
        }
    }

    /// A dry run for another thread. It checks the file that the next start would read.
    #[expect(
        clippy::disallowed_methods,
        reason = "the result runs on another thread"
    )]
    pub(crate) fn preview(&self) -> Preview {
        let (read, running) = (Arc::clone(&self.read), Arc::clone(&self.running));
        Box::new(move || {
            let file = match config::next_file(&running.file, running.choice) {
                Some(next) => config::load(&next).map_err(|found| Checked::Bad(problems(&found))),
                None => read(),
            };
            let found = file.and_then(|config| validate(&running, config));
            (running, found)
        })
    }

    /// Starts a check. Results of earlier checks are discarded. `proposal`: a new cluster key or configuration file, which
    /// the check stores.
    pub(crate) fn check(&mut self, check: CheckId, proposal: Option<Source>) {
        self.candidate = None;
        self.wanted = Some(check);
        let (read, running, done) = (
            Arc::clone(&self.read),
            Arc::clone(&self.running),
            self.done.clone(),
        );
        let installations = self.installations.clone();
        let worker = if proposal.is_some() {
            &self.proposals
        } else {
            &self.checks
        };
        worker.run(move || {
            let found = installations.finish(&running).and_then(|newer_key| {
                let decide = |mut config: Config| {
                    if let Some(key) = newer_key {
                        config.set_key(key);
                    }
                    validate(&running, config)
                };
                match &proposal {
                    Some(Source::Key(proposal)) => {
                        read().and_then(decide)?.with_key(&running, proposal)
                    }
                    Some(Source::File(proposal, agreement)) => {
                        distribution::check_and_store(&running, (proposal, *agreement), decide)
                    }
                    None => read().and_then(decide),
                }
            });
            drop(done.blocking_send((check, found)));
        });
    }

    /// Discards the result of this check.
    pub(crate) fn forget(&mut self, check: CheckId) {
        self.wanted.take_if(|wanted| *wanted == check);
        self.candidate.take_if(|(found, _)| *found == check);
    }

    /// Activates the configuration that this check found. `None` if there is none.
    pub(crate) fn apply(&mut self, check: CheckId) -> Option<(Arc<Config>, Delta)> {
        let (_, candidate) = self.candidate.take_if(|(found, _)| *found == check)?;
        let Candidate {
            config,
            delta,
            proposed,
            file,
            has_new_file,
        } = *candidate;
        if config.executive.links.cluster_key() != self.running.executive.links.cluster_key() {
            self.proposed = None;
        }
        self.running = Arc::new(config);
        if proposed.is_some() {
            self.installations.key = Some(Arc::new(Installation::new()));
        }
        self.change_file(file, has_new_file);
        Some((Arc::clone(&self.running), delta))
    }

    /// Installs the file that this check has found, but does not activate it.
    pub(crate) fn keep(&mut self, check: CheckId) {
        if let Some((_, candidate)) = self.candidate.take_if(|(found, _)| *found == check) {
            self.change_file(candidate.file, candidate.has_new_file);
        }
    }

    /// `is_stored`: the text is beside the configuration file, and must replace it.
    fn change_file(&mut self, mut file: InstalledFile, is_stored: bool) {
        if is_stored {
            self.installations.file = Some((Arc::new(Installation::new()), file.clone()));
        } else if file.digest == self.file.digest {
            // The check may have read the record too early, or it could not be written.
            file.agreement = file.agreement.max(self.file.agreement);
        }
        self.file = file;
        self.install();
    }

    /// Finishes the installations in a separate thread. It logs failures, and retries until a later change takes over.
    fn install(&mut self) {
        self.change = Arc::new(());
        let change = Arc::downgrade(&self.change);
        let (retries, superseded) = std_mpsc::channel();
        self.retries = Some(retries);
        self.write(&self.installs, move |installations, running| {
            let mut pause = RETRY_MIN;
            while change.strong_count() > 0 {
                if matches!(installations.finish(running), Ok(None)) {
                    return Some(Write::Change(change));
                }
                let _ = superseded.recv_timeout(pause);
                pause = RETRY_MAX.min(2 * pause);
            }
            None
        });
    }

    /// Writes a newer configuration from another node to this node's file, in a separate thread.
    pub(crate) fn take_newer(&self, text: Bytes, agreement: Agreement) {
        // An older one must not replace it later.
        self.write(&self.newer, move |installations, running| {
            (installations.finish(running).is_ok() && distribution::take(running, &text, agreement))
                .then_some(Write::Newer)
        });
    }

    /// Stores the agreement of this file, in a separate thread.
    pub(crate) fn record(&mut self, file: InstalledFile) {
        if file.digest == self.file.digest {
            self.file.agreement = file.agreement;
        }
        self.write(&self.records, move |_, running| {
            if let Err(error) = agreement::record(&running.file, &file) {
                warn!(
                    file = %running.file.display(), %error,
                    "cannot record next to the file that the cluster has agreed on it: after a restart, this node hands it \
                     to outdated nodes only when it is in a quorate ring"
                );
            }
            None
        });
    }

    /// Runs `write` in a separate thread. [`Self::poll_written`] reports its result.
    fn write(
        &self,
        worker: &Worker,
        write: impl FnOnce(&Installations, &Config) -> Option<Write> + Send + 'static,
    ) {
        let (installations, running, writes) = (
            self.installations.clone(),
            Arc::clone(&self.running),
            self.writes.clone(),
        );
        worker.run(move || {
            drop(write(&installations, &running).map(|written| writes.blocking_send(written)))
        });
    }

    /// What was written to this node's files.
    pub(crate) fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<Written> {
        loop {
            match ready!(self.written.poll_recv(cx)) {
                Some(Write::Newer) => return Poll::Ready(Written::Newer),
                Some(Write::Change(change)) if change.strong_count() > 0 => {
                    return Poll::Ready(Written::Installed(self.file.clone()));
                }
                // A later change is not written yet.
                Some(Write::Change(_)) => {}
                None => return Poll::Pending,
            }
        }
    }

    /// The node was removed from the cluster: [`Self::finish`] moves its configuration file away.
    pub(crate) fn retire(&mut self) {
        self.is_retired = true;
    }

    /// Completes pending writes before the daemon exits. Call this after the node has left the ring. Blocks on the disk.
    #[expect(clippy::disallowed_methods, reason = "runs after the loop")]
    pub(crate) fn finish(&self) {
        // Failures are logged there.
        let _ = self.installations.finish(&self.running);
        if !self.is_retired {
            return;
        }
        let file = &self.running.file;
        let (old, file_name) = (replace::old(file), file.display());
        match replace::retire(file, &self.running.cluster.name) {
            Ok(()) => {
                info!(file = %file_name, old = %old.display(), "renamed the configuration file because this node was \
                    removed");
            }
            Err(error) => error!(
                file = %file_name, %error,
                "cannot rename the configuration file of this removed node: delete it, or the node will start again on \
                 its own"
            ),
        }
    }

    /// Generates a new cluster key and encrypts it for the other nodes. `None` if the cluster has no key.
    pub(crate) fn draw_key(&self, force: bool) -> Option<KeyProposal> {
        cluster_key::draw(&self.running).map(|wrapped| KeyProposal { wrapped, force })
    }

    /// The settings with the pending cluster key that is stored next to the key file. It exists if this node exited
    /// before it learned whether the others use it. Blocks on the disk.
    pub(crate) fn stored_proposal(&mut self) -> Option<ExecutiveSettings> {
        let key = cluster_key::stored(&self.running)?;
        info!("found a pending cluster key: this node will switch to it if another node uses it");
        self.proposed = Some(key.clone());
        let mut config = Config::clone(&self.running);
        config.set_key(key);
        Some(config.executive)
    }

    /// Whether the result of this check has a cluster key that another node has distributed.
    pub(crate) fn has_proposal(&self, check: CheckId) -> bool {
        self.candidate
            .as_ref()
            .is_some_and(|(found, candidate)| *found == check && candidate.proposed.is_some())
    }

    /// Uses the distributed cluster key from now on, without a reload. `None` if there is none.
    pub(crate) fn adopt_key(&mut self) -> Option<Arc<Config>> {
        let key = self.proposed.take()?;
        let mut config = Config::clone(&self.running);
        config.set_key(key);
        self.running = Arc::new(config);
        self.installations.key = Some(Arc::new(Installation::new()));
        self.install();
        Some(Arc::clone(&self.running))
    }

    /// The result of the check that the node waits for.
    pub(crate) fn poll_checked(&mut self, cx: &mut Context<'_>) -> Poll<(CheckId, Checked)> {
        loop {
            // `self` holds a sender, so the channel is never closed.
            let Some((check, found)) = ready!(self.outcomes.poll_recv(cx)) else {
                return Poll::Pending;
            };
            if self.wanted.take_if(|wanted| *wanted == check).is_none() {
                continue;
            }
            let checked = match found {
                Ok(candidate) => {
                    let settings = Box::new(candidate.config.executive.clone());
                    if candidate.proposed.is_some() {
                        self.proposed.clone_from(&candidate.proposed);
                    }
                    self.candidate = Some((check, candidate));
                    Checked::Good(settings)
                }
                Err(checked) => checked,
            };
            return Poll::Ready((check, checked));
        }
    }
}

/// How many results wait for the loop. Further ones hold up their threads.
const RESULTS_MAX: usize = 4;

/// The first and the longest pause before a failed installation is retried. Each attempt logs an error.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);

#[expect(clippy::disallowed_methods, reason = "runs on a thread of the reload")]
fn read(file: &Path, choice: FileChoice) -> Result<Config, Checked> {
    config::load_for_reload(file, choice).map_err(|found| Checked::Bad(problems(&found)))
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        future::poll_fn,
        os::unix::fs::PermissionsExt,
        sync::{
            Mutex,
            atomic::{AtomicBool, Ordering},
        },
        thread,
    };

    use config::keyfile;

    use super::*;

    struct File(tempfile::TempDir);

    impl File {
        fn new() -> Self {
            let this = Self(tempfile::tempdir().expect("a temporary directory"));
            this.write("token = 1000");
            this
        }

        fn path(&self) -> PathBuf {
            self.0.path().join("corosync.toml")
        }

        fn write(&self, totem: &str) {
            self.write_with(totem, "");
        }

        /// `home`: more lines for the only node.
        fn write_with(&self, totem: &str, home: &str) {
            let text = format!(
                "[totem]\ncrypto_cipher = \"none\"\ncrypto_hash = \"none\"\ninsecure_cleartext = true\n{totem}\n\
                 [system]\nlocal_nodeid = 1\n[[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n{home}\n"
            );
            fs::write(self.path(), text).expect("written");
        }

        fn reload(&self) -> Reload {
            let running = config::load(&self.path()).expect("a good file");
            Reload::new(self.path(), running)
        }

        /// The node has a cluster key. Each check reads the key file, and nothing else.
        fn reload_with_key(&self) -> Reload {
            let key_file = self.0.path().join("authkey");
            fs::write(&key_file, [7; 64]).expect("written");
            fs::set_permissions(&key_file, fs::Permissions::from_mode(0o400))
                .expect("the file is ours");
            let text = "[totem]\ncluster_name = \"test\"\nkeyfile = \"authkey\"\n[[nodelist.node]]\nnodeid = 1\n\
                        ring0_addr = \"127.0.0.1\"\n";
            fs::write(self.path(), text).expect("written");
            let running = config::load(&self.path()).expect("a good file");
            let base = running.clone();
            let read = move || -> Result<Config, Checked> {
                let mut config = base.clone();
                config.set_key(keyfile::read(&base.key_file).expect("a key").key);
                Ok(config)
            };
            Reload::with(Arc::new(read), running)
        }
    }

    async fn checked(reload: &mut Reload) -> (u64, Result<u128, Vec<String>>) {
        match poll_fn(|cx| reload.poll_checked(cx)).await {
            (CheckId(id), Checked::Good(settings)) => {
                (id, Ok(settings.ring.token_timeout.as_millis()))
            }
            (CheckId(id), Checked::Bad(lines)) => (id, Err(lines)),
            (_, Checked::Unlisted) => panic!("only a distributed file can lack this node"),
        }
    }

    #[tokio::test]
    async fn what_a_check_finds_is_in_force_when_it_is_applied() {
        let file = File::new();
        let mut reload = file.reload();
        file.write("token = 2000");
        reload.check(CheckId(1), None);
        assert_eq!(checked(&mut reload).await, (1, Ok(2_000)));
        assert!(reload.apply(CheckId(2)).is_none(), "of another check");
        let (config, delta) = reload.apply(CheckId(1)).expect("it was found");
        assert_eq!(config.executive.ring.token_timeout.as_millis(), 2_000);
        assert!(
            delta
                .lines()
                .iter()
                .any(|line| line.contains("totem.token")),
            "{:?}",
            delta.lines()
        );
        assert!(reload.apply(CheckId(1)).is_none(), "only once");

        // The next check compares with the new configuration.
        reload.check(CheckId(3), None);
        assert_eq!(checked(&mut reload).await, (3, Ok(2_000)));
        let (_, delta) = reload.apply(CheckId(3)).expect("it was found");
        assert!(delta.lines().is_empty(), "{:?}", delta.lines());
    }

    #[tokio::test]
    async fn a_reload_right_after_a_new_cluster_key_does_not_bring_the_old_one_back() {
        let file = File::new();
        let mut reload = file.reload_with_key();
        for check in (1..20).step_by(2) {
            let key = reload.draw_key(false).expect("the cluster has a key");
            reload.check(CheckId(check), Some(Source::Key(key)));
            checked(&mut reload).await.1.expect("a good key");
            let (config, _) = reload.apply(CheckId(check)).expect("it was found");
            reload.check(CheckId(check + 1), None);
            checked(&mut reload).await.1.expect("a good file");
            let (next, _) = reload.apply(CheckId(check + 1)).expect("it was found");
            let [key, next_key] =
                [&config, &next].map(|config| config.executive.links.cluster_key());
            assert_eq!(key, next_key, "check {check}");
        }
    }

    #[tokio::test]
    async fn a_new_cluster_key_that_the_disk_refuses_stays_in_use_and_is_written_later() {
        let file = File::new();
        let mut reload = file.reload_with_key();
        let in_file = || {
            keyfile::read(&file.0.path().join("authkey"))
                .expect("a key")
                .key
                .0
        };
        let (old, key) = (
            in_file(),
            reload.draw_key(false).expect("the cluster has a key"),
        );
        reload.check(CheckId(1), Some(Source::Key(key)));
        checked(&mut reload).await.1.expect("a good key");
        // The key file is replaced by way of this name.
        let obstacle = file.0.path().join("authkey.tmp");
        fs::create_dir(&obstacle).expect("the directory is ours");
        let (config, _) = reload.apply(CheckId(1)).expect("it was found");
        let new = config
            .executive
            .links
            .protection
            .key()
            .expect("the cluster has a key")
            .0
            .clone();
        assert_ne!(old, new);

        reload.check(CheckId(2), None);
        checked(&mut reload).await.1.expect("a good file");
        let (config, delta) = reload.apply(CheckId(2)).expect("it was found");
        assert_eq!(
            config.executive.links.protection.key().map(|key| &key.0),
            Some(&new)
        );
        assert_eq!((delta.lines(), in_file()), (Vec::new(), old));

        fs::remove_dir(&obstacle).expect("it is empty");
        reload.check(CheckId(3), None);
        checked(&mut reload).await.1.expect("a good file");
        assert_eq!(in_file(), new);
    }

    #[tokio::test]
    async fn a_new_configuration_that_the_disk_refuses_is_not_taken_back() {
        let file = File::new();
        let mut reload = file.reload();
        let text = fs::read_to_string(file.path()).expect("it is there");
        let text = text.replace("token = 1000", "token = 2000\nconfig_version = 1");
        let base = reload.running().executive.common_digest();
        reload.check(
            CheckId(1),
            Some(Source::File(
                FileProposal {
                    text: text.into(),
                    base,
                    force: false,
                },
                Agreement::default(),
            )),
        );
        assert_eq!(checked(&mut reload).await, (1, Ok(2_000)));
        // The last text would be kept under this name.
        let obstacle = replace::old(&file.path());
        fs::create_dir(&obstacle).expect("the directory is ours");
        reload.apply(CheckId(1)).expect("it was found");
        reload.check(CheckId(2), None);
        let lines = checked(&mut reload)
            .await
            .1
            .expect_err("the file has the old text");
        assert!(lines[0].contains("cannot be replaced"), "{lines:?}");

        fs::remove_dir(&obstacle).expect("it is empty");
        reload.check(CheckId(3), None);
        assert_eq!(checked(&mut reload).await, (3, Ok(2_000)));
    }

    #[tokio::test]
    async fn a_file_is_reported_when_it_is_on_the_disk() {
        let file = File::new();
        let mut reload = file.reload();
        let text = fs::read_to_string(file.path()).expect("it is there");
        let text = text.replace("token = 1000", "token = 2000\nconfig_version = 1");
        let proposal = FileProposal {
            text: text.clone().into(),
            base: reload.running().executive.common_digest(),
            force: false,
        };
        let agreement = Agreement {
            forced: 0,
            seq: 4,
            rep: 1,
            round: 1,
        };
        reload.check(CheckId(1), Some(Source::File(proposal, agreement)));
        assert_eq!(checked(&mut reload).await, (1, Ok(2_000)));
        // The report of an earlier change arrives late.
        reload
            .writes
            .try_send(Write::Change(Arc::downgrade(&reload.change)))
            .expect("there is room");
        reload.apply(CheckId(1)).expect("it was found");
        let Written::Installed(installed) = poll_fn(|cx| reload.poll_written(cx)).await else {
            panic!("nothing was taken")
        };
        assert_eq!(fs::read_to_string(file.path()).expect("it is there"), text);
        assert_eq!(
            (installed.version, installed.agreement),
            (1, Some(agreement))
        );
    }

    #[tokio::test]
    async fn a_failed_installation_is_retried_without_a_reload() {
        let file = File::new();
        let mut reload = file.reload_with_key();
        let key = reload.draw_key(false).expect("the cluster has a key");
        reload.check(CheckId(1), Some(Source::Key(key)));
        checked(&mut reload).await.1.expect("a good key");
        let obstacle = file.0.path().join("authkey.tmp");
        fs::create_dir(&obstacle).expect("the directory is ours");
        let (config, _) = reload.apply(CheckId(1)).expect("it was found");
        while !reload
            .installations
            .key
            .as_ref()
            .expect("it is due")
            .has_failed()
        {
            thread::yield_now();
        }
        fs::remove_dir(&obstacle).expect("it is empty");
        assert!(matches!(
            poll_fn(|cx| reload.poll_written(cx)).await,
            Written::Installed(_)
        ));
        let written = keyfile::read(&config.key_file).expect("a key").key;
        assert_eq!(
            config.executive.links.protection.key().map(|key| &key.0),
            Some(&written.0)
        );
    }

    #[tokio::test]
    async fn a_key_that_needs_a_restart_holds_up_no_reload() {
        let file = File::new();
        let mut reload = file.reload();
        for (check, token) in [(1, 2_000), (2, 3_000)] {
            file.write(&format!("window_size = 50\ntoken = {token}"));
            reload.check(CheckId(check), None);
            assert_eq!(checked(&mut reload).await, (check, Ok(token)));
            let (config, delta) = reload.apply(CheckId(check)).expect("it was found");
            assert_eq!(config.executive.ring.window_size, 512);
            assert_eq!(
                delta.at_restart().is_empty(),
                check == 2,
                "told by the first reload only"
            );
        }
    }

    #[tokio::test]
    async fn an_address_that_this_machine_lacks_is_refused_before_the_others_use_it() {
        let file = File::new();
        let mut reload = file.reload();
        file.write_with(
            "",
            "ring1_addr = \"127.77.3.1\"\nring2_addr = \"192.0.2.77\"",
        );
        reload.check(CheckId(1), None);
        let lines = checked(&mut reload)
            .await
            .1
            .expect_err("no interface has it");
        assert_eq!(lines.len(), 1, "{lines:?}");
        let wanted = "this node would have the address 192.0.2.77:5407 on link 2, but no interface of this node has it";
        assert!(lines[0].contains(wanted), "{lines:?}");
    }

    #[tokio::test]
    async fn a_bad_file_is_named_with_its_line() {
        let file = File::new();
        let mut reload = file.reload();
        file.write("tokn = 2000");
        reload.check(CheckId(1), None);
        let (_, found) = checked(&mut reload).await;
        let lines = found.expect_err("it is bad");
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(
            lines[0].contains("corosync.toml:5:1: unknown key `tokn`"),
            "{lines:?}"
        );
        assert!(reload.apply(CheckId(1)).is_none());
    }

    #[test]
    fn a_preview_is_about_the_file_that_the_next_start_reads() {
        // The daemon uses a corosync.conf, and this file has appeared beside it.
        let file = File::new();
        let conf = file.0.path().join("corosync.conf");
        let text = "totem {\n crypto_cipher: none\n crypto_hash: none\n failure_detection: fast\n}\n\
                    nodelist {\n node {\n nodeid: 1\n ring0_addr: 127.0.0.1\n }\n}\n";
        fs::write(&conf, text).expect("written");
        let running = config::load(&conf).expect("a good file");
        let reload = Reload::new(conf, running);
        let preview = || {
            reload.preview()()
                .1
                .map(|candidate| candidate.delta.lines())
        };
        assert!(
            matches!(preview(), Ok(changes) if changes.is_empty()),
            "a restart is possible"
        );
        file.write("tokn = 2000");
        let Err(Checked::Bad(lines)) = preview() else {
            panic!("the node would not start again")
        };
        assert!(
            lines[0].contains("corosync.toml:5:1: unknown key `tokn`"),
            "{lines:?}"
        );
    }

    #[tokio::test]
    async fn of_two_checks_in_a_row_the_later_one_is_answered() {
        let file = File::new();
        let mut reload = file.reload();
        reload.check(CheckId(1), None);
        reload.forget(CheckId(1));
        file.write("token = 3000");
        reload.check(CheckId(2), None);
        assert_eq!(checked(&mut reload).await, (2, Ok(3_000)));
        reload.forget(CheckId(2));
        assert!(reload.apply(CheckId(2)).is_none());
    }

    #[tokio::test]
    async fn checks_that_hang_hold_up_no_later_one_and_are_not_piled_up() {
        let file = File::new();
        let ((release, gate), (entered, entries)) =
            (std_mpsc::channel::<()>(), std_mpsc::channel());
        let (gate, path, hangs) = (
            Mutex::new(gate),
            file.path(),
            Arc::new(AtomicBool::new(true)),
        );
        let hanging = Arc::clone(&hangs);
        let read = move || {
            if hanging.load(Ordering::SeqCst) {
                entered.send(()).expect("the test listens");
                let _ = gate.lock().expect("no panic while locked").recv();
            }
            read(&path, FileChoice::Found)
        };
        let mut reload = Reload::with(
            Arc::new(read),
            config::load(&file.path()).expect("a good file"),
        );
        for check in 1..=4 {
            reload.check(CheckId(check), None);
            entries.recv().expect("it overtakes those that hang");
        }
        (5..=100).for_each(|check| reload.check(CheckId(check), None));
        hangs.store(false, Ordering::SeqCst);
        release.send(()).expect("a check waits");
        assert_eq!(checked(&mut reload).await, (100, Ok(1_000)));
        assert!(
            entries.try_recv().is_err(),
            "no further check has started meanwhile"
        );
    }

    #[tokio::test]
    async fn texts_from_other_nodes_are_checked_one_at_a_time_and_the_latest_waits() {
        let file = File::new();
        let mut reload = file.reload();
        let text = fs::read_to_string(file.path()).expect("it is there");
        let version =
            |version: u64| text.replace("token = 1000", &format!("config_version = {version}"));
        // Each check waits for this installation, as it might for a name server.
        let (installation, path) = (Arc::new(Installation::new()), file.path());
        reload.installations.file = Some((Arc::clone(&installation), InstalledFile::default()));
        let flood = || {
            (1..=200)
                .for_each(|number| reload.take_newer(version(number).into(), Agreement::default()));
            // Each job that runs or waits holds a sender.
            assert!(
                reload.writes.strong_count() <= 3,
                "{}",
                reload.writes.strong_count()
            );
            Ok(())
        };
        installation.finish(&path, flood).expect("it only waits");
        while fs::read_to_string(&path).expect("it is there") != version(200) {
            poll_fn(|cx| reload.poll_written(cx)).await;
        }
    }

    #[tokio::test]
    async fn a_deeply_nested_text_is_refused_on_the_threads_that_check_it() {
        let file = File::new();
        let mut reload = file.reload();
        let text = format!(
            "x = {}1{}\n",
            format!("{{{} = ", ["a"; 79].join(".")).repeat(79),
            "}".repeat(79)
        );
        let proposal = FileProposal {
            text: text.clone().into(),
            base: [0; 3],
            force: false,
        };
        let users = file.0.path().join("uidgid.d");
        fs::create_dir(&users).expect("the directory is ours");
        for (check, source, path) in [
            (
                1,
                Some(Source::File(proposal, Agreement::default())),
                file.0.path().join("unread"),
            ),
            (2, None, users.join("deep.toml")),
            (3, None, file.path()),
        ] {
            fs::write(&path, &text).expect("the directory is ours");
            reload.check(CheckId(check), source);
            let lines = checked(&mut reload).await.1.expect_err("it is too deep");
            assert!(lines[0].contains("nested more than 8 levels"), "{lines:?}");
            fs::remove_file(path).expect("it is there");
        }
    }
}
