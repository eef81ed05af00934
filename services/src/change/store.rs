//! A node's configuration file and key file: what is read, what is written, and in which order.
//!
//! [`FileStore`] does no I/O. It takes the node's [`FileRequest`]s and emits [`Job`]s, which the
//! daemon runs on threads and the simulator on a simulated disk.
//!
//! # If power fails
//!
//! Each file is replaced by one rename, so it is the old or the new one. `plan.rs` has the steps.
//!
//! | power fails | the disk has | the node starts with |
//! |---|---|---|
//! | before [`Done::Checked`] | the old files | them; no node has applied anything |
//! | after that | also the proposal, as `.new` | the old files, or after the rename the new |
//! | after [`Done::Installed`] | the new files | them |
//!
//! A configuration that is still `.new` is ignored: if others have applied it, the node
//! fetches it from them. A proposed key could not be fetched, because the others no longer accept
//! the old one. So [`FileStore::new`] recovers it, and the node changes to it if a peer uses it.

mod agreements;
mod job;
mod keys;
mod plan;
mod versions;
mod writer;

use std::collections::VecDeque;

use bytes::Bytes;
use protocol::{
    Instant,
    crypto::{ClusterKey, noise::Key},
};
use tracing::{info, warn};

pub use self::{
    job::{
        DiskStep, FileKind, FileName, FileStamp, Job, JobDone, KeyInPlace, LoadedConfig,
        ParsedText, Suffix, TextOrigin, WriteError, WriteJob,
    },
    keys::propose_key,
    plan::SideFiles,
};
use self::{plan::FileWrite, writer::FileWriter};
use crate::node::{
    effect::{CheckId, CheckSubject, Checked, Done, FileRequest},
    installed_file::{Agreement, InstalledFile},
};

/// The configuration that a node uses, the one that may follow it, and their way to the disk.
///
/// Its outputs are [jobs](Self::poll_job) and [results for the node](Self::poll_done).
#[derive(Debug)]
pub struct FileStore<C> {
    running: C,
    /// The configuration file, once all is written. During a removal, it is ahead of `running`.
    file: InstalledFile,
    /// The node has not learnt yet that `file` and the key in use are on the disk.
    is_report_due: bool,
    /// The stored key that the node accepts besides the one in use.
    accepted_key: Option<ClusterKey>,
    check: Option<Check<C>>,
    /// The latest file from another node, until the one before it is dealt with.
    fetched: Option<FetchedFile>,
    is_parsing_fetched: bool,
    writer: FileWriter,
    entropy: fn() -> Key,
    reads: VecDeque<Job>,
    results: VecDeque<Done>,
}

/// The check of the current round. Results of earlier ones are dropped.
#[derive(Debug)]
struct Check<C> {
    id: CheckId,
    subject: CheckSubject,
    phase: CheckPhase<C>,
}

#[derive(Debug)]
enum CheckPhase<C> {
    /// The last change is being installed. Reading the files now would revert it.
    Waiting,
    Reading,
    /// The configuration is valid, and the proposal is being stored.
    Storing(C),
    /// The node has the result, and the members decide.
    Passed(C),
}

#[derive(Debug)]
struct FetchedFile {
    text: Bytes,
    agreement: Agreement,
}

impl<C: LoadedConfig> FileStore<C> {
    /// Recovers from whatever the last incarnation has left beside the files of `running`.
    pub fn new(running: C, found: SideFiles, entropy: fn() -> Key) -> Self {
        let stored_key = keys::open(&running.settings().links, &found.new_key);
        let mut this = Self {
            file: agreements::complete(&found.agreements, running.file()),
            running,
            is_report_due: true,
            accepted_key: None,
            check: None,
            fetched: None,
            is_parsing_fetched: false,
            writer: FileWriter::new(found),
            entropy,
            reads: VecDeque::new(),
            results: VecDeque::new(),
        };
        // The stored key is encrypted with the key that was in use then. So there is none if the
        // key file has been replaced since, by that rotation or by hand.
        if let Some(key) = stored_key {
            info!(
                "found a pending cluster key: this node will switch to it if another node uses it"
            );
            let mut config = this.running.clone();
            config.set_key(key);
            this.accept_key(&config);
        }
        this
    }

    /// The configuration in use.
    pub fn running(&self) -> &C {
        &self.running
    }

    /// Handles a request of the node. Returns whether another configuration was applied.
    pub fn handle_request(&mut self, request: FileRequest) -> bool {
        let mut is_applied = false;
        match request {
            FileRequest::Check(id, subject) => {
                let phase = CheckPhase::Waiting;
                self.check = Some(Check { id, subject, phase });
                // A check is refused while the last file could not be installed. The disk may have
                // been fixed since, so try again now instead of after the backoff.
                self.writer.retry();
            }
            FileRequest::DropCheck(id) => drop(self.take_check(id)),
            FileRequest::Install(id) => drop(self.install(id)),
            FileRequest::Apply(id) => {
                if let Some(config) = self.install(id) {
                    self.activate(config);
                    is_applied = true;
                }
            }
            FileRequest::AdoptKey => self.adopt_key(),
            FileRequest::TakeFile(text, agreement) => {
                self.fetched = Some(FetchedFile { text, agreement });
                self.writer.retry();
            }
            FileRequest::RecordAgreement(file) => {
                // The node names the last file that was reported to it. A newer one may be on its way
                // to the disk, and must not inherit the agreement.
                if file.digest == self.file.digest {
                    self.file.agreement = file.agreement;
                }
                self.writer.push(FileWrite::Agreement(file), None);
            }
            FileRequest::Retire => self.writer.retire_at_exit(&self.running),
        }
        self.advance();
        is_applied
    }

    /// A job has ended.
    pub fn handle_job(&mut self, now: Instant, done: JobDone<C>) {
        match done {
            JobDone::Loaded(id, loaded) => self.on_loaded(id, loaded),
            JobDone::Parsed(TextOrigin::Proposed(id), parsed) => self.on_proposed(id, parsed),
            JobDone::Parsed(TextOrigin::Fetched(agreement), parsed) => {
                self.on_fetched(agreement, parsed);
            }
            JobDone::Written(result) => self.on_written(now, result),
        }
        self.advance();
    }

    /// Repeats a failed installation when that is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_some_and(|at| at <= now) {
            self.writer.retry();
            self.advance();
        }
    }

    /// The node has stopped. The daemon may exit when nothing is [left](Self::has_vital_writes).
    pub fn shut_down(&mut self) {
        self.check = None;
        self.fetched = None;
        self.writer.shut_down();
        self.advance();
    }

    /// Whether a write is under way without which the next start would read outdated files.
    pub fn has_vital_writes(&self) -> bool {
        self.writer.has(FileWrite::is_vital)
    }

    /// When [`Self::handle_timeout`] has work.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.writer.poll_timeout()
    }

    /// The next job. Jobs may run at the same time, and at most one of them writes.
    pub fn poll_job(&mut self) -> Option<Job> {
        let read = self.reads.pop_front();
        read.or_else(|| self.writer.poll_job().map(Job::Write))
    }

    /// The next input for the node.
    pub fn poll_done(&mut self) -> Option<Done> {
        // Queued results go first: the node takes `Installed` to mean that the key it uses is on
        // the disk, so it must have seen `KeyAdopted`.
        if self.results.is_empty() && self.is_report_due && self.writer.is_installed() {
            self.is_report_due = false;
            return Some(Done::Installed(self.file.clone()));
        }
        self.results.pop_front()
    }

    /// Starts the reads that have waited for the disk.
    fn advance(&mut self) {
        if !self.has_vital_writes() {
            self.start_check();
            self.start_fetched();
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// A write has ended. For a proposal, that decides its check. Installations need nothing here:
    /// the writer retries them, and `poll_done` reports them.
    fn on_written(&mut self, now: Instant, result: Result<(), WriteError>) {
        let write = self.writer.finish(now, &result);
        write.log(&self.running, &result);
        let path = self.running.path(write.target()).display();
        match (write, result) {
            (FileWrite::NewConfig { check, .. } | FileWrite::NewKey { check, .. }, Ok(())) => {
                self.pass(check);
            }
            (FileWrite::NewConfig { check, .. }, Err(error)) => {
                let line =
                    format!("{path}: cannot store the new configuration next to it: {error}");
                self.refuse(check, Checked::Bad(vec![line]));
            }
            (FileWrite::NewKey { check, .. }, Err(error)) => {
                let line = format!("cannot store the new cluster key next to {path}: {error}");
                self.refuse(check, Checked::Bad(vec![line]));
            }
            (FileWrite::Fetched { file, .. }, Ok(())) => {
                self.results.push_back(Done::FileTaken(file));
            }
            _ => {}
        }
    }

    fn check_invariants(&self) {
        self.writer.check_invariants();
        match self.check.as_ref().map(|check| &check.phase) {
            Some(CheckPhase::Waiting) => assert!(self.has_vital_writes()),
            Some(CheckPhase::Storing(_)) => assert!(self.writer.has(FileWrite::is_proposal)),
            _ => {}
        }
        let is_reported_early = !self.is_report_due && !self.writer.is_installed();
        assert!(!is_reported_early, "only files on the disk are reported");
    }

    fn refusal(&self, reason: &str) -> Checked {
        let path = self.running.path(FileKind::Config).display();
        Checked::Bad(vec![format!("{path}: {reason}")])
    }

    /// The file with the agreement that the `.agreed` file records for its digest, if any.
    fn with_agreement(&self, file: &InstalledFile) -> InstalledFile {
        agreements::complete(self.writer.agreements(), file)
    }
}

/// A check, from the request to its result.
impl<C: LoadedConfig> FileStore<C> {
    /// Starts to read the files for a check that has waited for earlier writes.
    fn start_check(&mut self) {
        let Some(check) = &mut self.check else { return };
        if !matches!(check.phase, CheckPhase::Waiting) {
            return;
        }
        let id = check.id;
        // The last change could not be written, so reading the file now would revert it.
        if let Some(error) = self.writer.failure(FileKind::Config) {
            let reason = format!(
                "the file is older than the configuration that all nodes agreed on, and cannot be \
                 replaced: {error}"
            );
            return self.refuse(id, self.refusal(&reason));
        }
        // Likewise, the key file is outdated if the key in use could not be written to it.
        let key = self.writer.unwritten_key().cloned();
        check.phase = CheckPhase::Reading;
        self.reads.push_back(match &check.subject {
            CheckSubject::OwnFiles | CheckSubject::Key(_) => Job::Load { check: id, key },
            CheckSubject::File(proposal, _) => Job::Parse {
                origin: TextOrigin::Proposed(id),
                text: proposal.text.clone(),
                key,
            },
        });
    }

    /// This node's own files were read. A plain reload has nothing to store. For a key rotation,
    /// the proposed key is decrypted, and stored beside the key file.
    fn on_loaded(&mut self, id: CheckId, loaded: Result<C, Checked>) {
        let mut config = match loaded {
            Ok(config) => config,
            Err(checked) => return self.refuse(id, checked),
        };
        let Some(CheckSubject::Key(proposal)) = self.subject(id) else {
            return self.store(id, config, None);
        };
        let links = &self.running.settings().links;
        match keys::receive(links, self.writer.stored_key(), proposal) {
            Ok(key) => {
                let write = keys::store(links, id, &key, &(self.entropy)());
                config.set_key(key);
                self.store(id, config, write);
            }
            Err(line) => self.refuse(id, Checked::Bad(vec![line])),
        }
    }

    /// A proposed text was parsed. Stores it as `.new` if it is valid and reverts no other change.
    fn on_proposed(&mut self, id: CheckId, parsed: Result<Box<ParsedText<C>>, Checked>) {
        let Some(CheckSubject::File(proposal, _)) = self.subject(id) else {
            return;
        };
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(checked) => return self.refuse(id, checked),
        };
        if let Err(reason) = versions::check_proposed(&self.running, &parsed, proposal.base) {
            return self.refuse(id, self.refusal(&reason));
        }
        let text = parsed.file.text;
        match parsed.config {
            Ok(config) => self.store(id, config, Some(FileWrite::NewConfig { check: id, text })),
            Err(checked) => self.refuse(id, checked),
        }
    }

    /// The configuration is valid. Its check passes when the proposal is on stable storage, because
    /// the others may apply it as soon as they have this node's result.
    fn store(&mut self, id: CheckId, config: C, write: Option<FileWrite>) {
        if let Some(check) = &mut self.check
            && check.id == id
        {
            check.phase = CheckPhase::Storing(config);
            match write {
                Some(write) => self.writer.push(write, None),
                None => self.pass(id),
            }
        }
    }

    /// Reports a successful check, and keeps its configuration until the members have decided. Does
    /// nothing if the check was dropped or replaced meanwhile.
    fn pass(&mut self, id: CheckId) {
        let Some(mut check) = self.take_check(id) else {
            return;
        };
        let CheckPhase::Storing(config) = check.phase else {
            unreachable!("only a valid configuration is stored");
        };
        // Other members switch to the new key as soon as they have all results, which may be before
        // this node does. So it must accept that key before it sends its own result.
        if let CheckSubject::Key(_) = check.subject {
            self.accept_key(&config);
        }
        let checked = Checked::Good(Box::new(config.settings().clone()));
        self.results.push_back(Done::Checked(id, checked));
        check.phase = CheckPhase::Passed(config);
        self.check = Some(check);
    }

    fn refuse(&mut self, id: CheckId, checked: Checked) {
        if self.take_check(id).is_some() {
            self.results.push_back(Done::Checked(id, checked));
        }
    }

    fn subject(&self, id: CheckId) -> Option<&CheckSubject> {
        let check = self.check.as_ref()?;
        (check.id == id).then_some(&check.subject)
    }

    fn take_check(&mut self, id: CheckId) -> Option<Check<C>> {
        self.check.take_if(|check| check.id == id)
    }
}

/// Changes of the configuration and the key.
impl<C: LoadedConfig> FileStore<C> {
    /// Puts the proposal of a passed check in place, and returns its configuration.
    fn install(&mut self, id: CheckId) -> Option<C> {
        let check = self.take_check(id)?;
        let CheckPhase::Passed(config) = check.phase else {
            return None;
        };
        let mut file = self.with_agreement(config.file());
        if file.digest == self.file.digest {
            // The record of its agreement may not be written yet.
            file.agreement = file.agreement.max(self.file.agreement);
        }
        match check.subject {
            // A plain reload has read its files from the disk, so there is nothing to write.
            CheckSubject::OwnFiles => {}
            CheckSubject::Key(_) => self.writer.install_key(&config.settings().links),
            CheckSubject::File(_, mut agreement) => {
                // The round does not read the text, so it has assumed that versions are skipped.
                agreement
                    .skipped_from
                    .take_if(|from| file.version.saturating_sub(*from) <= 1);
                file.agreement = Some(agreement);
                self.writer.push(FileWrite::Config(file.clone()), None);
            }
        }
        self.file = file;
        self.is_report_due = true;
        Some(config)
    }

    /// Makes this the configuration in use. If that changes the key, no key is pending any more.
    fn activate(&mut self, config: C) {
        if config.settings().links.cluster_key() != self.running.settings().links.cluster_key() {
            self.accepted_key = None;
        }
        self.running = config;
    }

    /// Has the links accept the key of `config` besides the one in use, and keeps it for
    /// `adopt_key`.
    fn accept_key(&mut self, config: &C) {
        let settings = Box::new(config.settings().clone());
        self.accepted_key = settings.links.protection.key().cloned();
        self.results.push_back(Done::KeyStored(settings));
    }

    /// Switches to the stored key because a peer uses it. That shows that the rotation was decided,
    /// although this node has missed the decision.
    fn adopt_key(&mut self) {
        if let Some(key) = self.accepted_key.take() {
            self.running.set_key(key);
            let settings = Box::new(self.running.settings().clone());
            self.writer.install_key(&settings.links);
            self.is_report_due = true;
            self.results.push_back(Done::KeyAdopted(settings));
        }
    }

    /// Files from other nodes are taken one at a time, so that each is compared with the last.
    fn start_fetched(&mut self) {
        let is_fetched = |write: &FileWrite| matches!(write, FileWrite::Fetched { .. });
        if self.is_parsing_fetched || self.writer.has(is_fetched) {
            return;
        }
        // While the file cannot be replaced, the text is dropped. Its sender announces it again.
        if let Some(FetchedFile { text, agreement }) = self.fetched.take()
            && self.writer.failure(FileKind::Config).is_none()
        {
            self.is_parsing_fetched = true;
            self.reads.push_back(Job::Parse {
                origin: TextOrigin::Fetched(agreement),
                text,
                key: None,
            });
        }
    }

    fn on_fetched(&mut self, agreement: Agreement, parsed: Result<Box<ParsedText<C>>, Checked>) {
        self.is_parsing_fetched = false;
        match parsed.and_then(|parsed| self.take_file(agreement, *parsed)) {
            Ok(()) => {}
            Err(Checked::Bad(lines)) => {
                for line in lines {
                    warn!("cannot use a newer configuration from another node: {line}");
                }
            }
            // `Checked::Unlisted`: an error is never `Good`.
            Err(_) => warn!("a newer configuration from another node no longer lists this node"),
        }
    }

    /// Queues the write of a fetched file, if it is valid and the one on the disk does not outrank
    /// it.
    fn take_file(&mut self, agreement: Agreement, parsed: ParsedText<C>) -> Result<(), Checked> {
        // The node's file may have been edited, or replaced by a better one, since it was loaded.
        if let Some(own) = parsed.other_file() {
            versions::check_fetched(&self.with_agreement(own), parsed.file.version, agreement)
                .map_err(|reason| self.refusal(&reason))?;
        }
        let is_in_place = parsed.own.is_some() && parsed.other_file().is_none();
        // Only check that it is valid. It is applied later, by a reload.
        parsed.config?;
        let mut file = self.with_agreement(&parsed.file);
        file.agreement = file.agreement.max(Some(agreement));
        let write = FileWrite::Fetched { file, is_in_place };
        // The stamp makes the write fail if somebody has edited the file since it was read. That is
        // not needed if it has the fetched text already, and pmxcfs may rewrite it at any time.
        let expected = (!is_in_place).then_some(parsed.own_stamp);
        self.writer.push(write, expected);
        Ok(())
    }
}
