//! A model of the files in `/etc/corosync`, and of the part of the daemon that reads and writes them
//! (`daemon/src/reload.rs`, `daemon/src/cluster_key.rs`).
//!
//! A configuration file is a small value, because parsing real ones would take most of a run's time. Keys are real.

use std::{collections::VecDeque, fmt, time::Duration};

use bytes::Bytes;
use protocol::{
    NodeId,
    crypto::{ClusterKey, ClusterSecret, Fingerprint, Protection},
};
use services::executive::{
    Agreement, CheckId, Checked, ExecutiveSettings, FileProposal, InstalledFile, KeyProposal,
};
use votes::{TieBreaker, Voter};

use crate::{
    node::Identity,
    rng::Rng,
    world::{self, Options, Timing},
};

/// The most machines of a cluster with files. A machine's node id is its index plus one.
pub const MACHINES: usize = 6;

/// The content of a configuration file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ConfigFile {
    /// Tells all edits of a run apart, as a comment would. It is no setting.
    pub serial: u8,
    /// `totem.config_version`.
    pub version: u8,
    /// `totem.token`, in tenths of a second.
    pub token_tenths: u8,
    /// `quorum.auto_tie_breaker`.
    pub tie: Tie,
    /// `quorum.last_man_standing`.
    pub last_man_standing: bool,
    /// The votes of each machine. `None`: it is not in the node list.
    pub votes: [Option<u8>; MACHINES],
}

/// The node that wins an even split.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tie {
    /// No half has quorum.
    Nobody,
    /// The one with the lowest id.
    Lowest,
    /// The one with the highest id.
    Highest,
}

impl ConfigFile {
    /// The machines in the node list.
    pub fn listed(&self) -> impl Iterator<Item = usize> + use<> {
        let votes = self.votes;
        (0..MACHINES).filter(move |machine| votes[*machine].is_some())
    }

    /// Whether the node list has this machine.
    pub fn lists(&self, machine: usize) -> bool {
        self.votes[machine].is_some()
    }

    /// The sum of all votes.
    pub fn total(&self) -> u32 {
        self.votes.iter().flatten().copied().map(u32::from).sum()
    }

    /// Whether the listed nodes can use the file.
    pub fn is_valid(&self) -> bool {
        self.listed()
            .next()
            .is_some_and(|machine| self.quorum(machine).check().is_ok())
    }

    /// The text that nodes exchange. It fills more than one frame, and every part of it depends on all of the content.
    pub fn text(&self) -> Bytes {
        let head = [
            self.serial,
            self.version,
            self.token_tenths,
            self.tie as u8,
            self.last_man_standing.into(),
        ];
        let votes = self.votes.map(|votes| votes.unwrap_or(u8::MAX));
        let digits: Vec<String> = head
            .iter()
            .chain(&votes)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        digits.concat().repeat(COPIES).into()
    }

    /// Reads a text. Fails the test if it is put together from two files.
    fn of(text: &[u8]) -> Self {
        let digits = std::str::from_utf8(text).expect("a file is text");
        let byte = |at: usize| u8::from_str_radix(&digits[2 * at..][..2], 16).expect("two digits");
        let file = Self {
            serial: byte(0),
            version: byte(1),
            token_tenths: byte(2),
            tie: [Tie::Nobody, Tie::Lowest, Tie::Highest][usize::from(byte(3))],
            last_man_standing: byte(4) == 1,
            votes: std::array::from_fn(|machine| {
                Some(byte(5 + machine)).filter(|votes| *votes != u8::MAX)
            }),
        };
        assert!(
            file.text() == text,
            "a node has received a mixture of two files"
        );
        file
    }

    fn quorum(&self, machine: usize) -> votes::Options {
        let voter = |machine: usize| {
            Some(Voter {
                node: nodeid(machine),
                votes: self.votes[machine]?.into(),
            })
        };
        votes::Options {
            node: nodeid(machine),
            nodes: (0..MACHINES).filter_map(voter).collect(),
            last_man_standing: self.last_man_standing,
            last_man_standing_window: Some(LAST_MAN_STANDING_WINDOW),
            tie_breaker: match self.tie {
                Tie::Nobody => None,
                Tie::Lowest => Some(TieBreaker::Lowest),
                Tie::Highest => Some(TieBreaker::Highest),
            },
            ..votes::Options::default()
        }
    }

    /// The timers.
    pub fn timing(&self) -> Timing {
        let timing = Timing::for_token(Duration::from_millis(100) * self.token_tenths.into());
        // Heartbeats are most of the datagrams of an idle cluster.
        Timing {
            heartbeat: timing.peer_timeout / 4,
            ..timing
        }
    }
}

impl fmt::Display for ConfigFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            serial,
            version,
            token_tenths,
            tie,
            ..
        } = self;
        write!(
            f,
            "#{serial} (version {version}, token {token_tenths}00, tie {tie:?}, "
        )?;
        write!(
            f,
            "{}votes",
            if self.last_man_standing {
                "last man standing, "
            } else {
                ""
            }
        )?;
        for (machine, votes) in self.votes.iter().enumerate() {
            votes
                .iter()
                .try_for_each(|votes| write!(f, " {}:{votes}", nodeid(machine)))?;
        }
        write!(f, ")")
    }
}

/// A configuration file and a cluster key, as a daemon uses them.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The file.
    pub file: ConfigFile,
    /// The key.
    pub key: ClusterKey,
}

impl Loaded {
    /// The settings of a machine that the file lists.
    pub fn settings(
        &self,
        options: &Options,
        identities: &[Identity],
        machine: usize,
    ) -> ExecutiveSettings {
        let protection = Protection::Aes256Gcm(self.key.clone());
        let options = Options {
            timing: self.file.timing(),
            protection,
            quorum: None,
            ..options.clone()
        };
        let listed: Vec<&Identity> = self
            .file
            .listed()
            .map(|machine| &identities[machine])
            .collect();
        let own = self
            .file
            .listed()
            .position(|other| other == machine)
            .expect("the file lists this node");
        let (quorum, _) = self
            .file
            .quorum(machine)
            .check()
            .expect("only valid files are written");
        ExecutiveSettings {
            quorum: Some(quorum),
            ..world::settings(&options, &listed, own)
        }
    }
}

/// The files of one machine.
#[derive(Clone, Debug)]
pub struct Files {
    /// The configuration file. `None` on a new machine, and after the node was removed.
    pub config: Option<ConfigFile>,
    /// The proposed configuration that is stored beside it.
    pub stored_config: Option<ConfigFile>,
    /// The key file.
    pub key: ClusterKey,
    /// The proposed key that is stored beside it, encrypted.
    pub stored_key: Option<Vec<u8>>,
    /// The digests of the last texts, the latest first, each with the ring that has agreed on it.
    pub agreements: Vec<(u64, Agreement)>,
    /// No file can be written.
    pub is_full: bool,
}

impl Files {
    /// A machine with these two files.
    pub fn new(config: Option<ConfigFile>, key: ClusterKey) -> Self {
        Self {
            config,
            stored_config: None,
            key,
            stored_key: None,
            agreements: Vec::new(),
            is_full: false,
        }
    }

    /// What a daemon reads. `None` if it cannot run with these files.
    pub fn load(&self, machine: usize) -> Option<Loaded> {
        Some(Loaded {
            file: self.config.filter(|file| file.lists(machine))?,
            key: self.key.clone(),
        })
    }

    /// The stored key, if this key opens it.
    pub fn open_stored_key(&self, key: &ClusterKey) -> Option<ClusterKey> {
        secret(key).unwrap_key(self.stored_key.as_ref()?)
    }

    /// A text with its recorded agreement.
    fn describe(&self, file: ConfigFile) -> InstalledFile {
        let nodes = file
            .listed()
            .filter_map(|machine| NodeId::new(nodeid(machine)))
            .collect();
        let file = InstalledFile::new(file.text(), file.version.into(), nodes);
        let recorded = self
            .agreements
            .iter()
            .find(|(digest, _)| *digest == file.digest);
        InstalledFile {
            agreement: recorded.map(|(_, agreement)| *agreement),
            ..file
        }
    }

    /// Stores the agreement of a text, if there is space.
    pub fn record(&mut self, file: &InstalledFile) {
        if let Some(agreement) = file.agreement.filter(|_| !self.is_full) {
            self.agreements.retain(|(digest, _)| *digest != file.digest);
            self.agreements.insert(0, (file.digest, agreement));
            self.agreements.truncate(AGREEMENTS_MAX);
        }
    }

    fn has_stored(&self, key: &ClusterKey) -> bool {
        self.stored_key.as_deref().and_then(Fingerprint::of_wrapped) == Some(fingerprint(key))
    }
}

/// Work that the daemon does outside its event loop.
#[derive(Clone, Debug)]
pub enum Job {
    /// Check the files, or a proposal.
    Check(CheckId, Source),
    /// Write the changes up to this number to the files.
    Install(u64),
    /// Write the newer file of another node.
    Take(Bytes, Agreement),
    /// Store the agreement of a file.
    Record(InstalledFile),
}

/// What a check is about.
#[derive(Clone, Debug)]
pub enum Source {
    /// The node's own files.
    Files,
    /// A proposed key.
    Key(KeyProposal),
    /// A proposed file.
    File(FileProposal, Agreement),
}

/// A valid configuration that the cluster has not decided on yet.
#[derive(Debug)]
pub struct Candidate {
    /// The check that has found it.
    pub check: CheckId,
    /// Its file and key.
    pub loaded: Loaded,
    /// Where it comes from.
    pub source: Source,
    installed: InstalledFile,
}

/// What a running daemon knows about its files.
#[derive(Debug)]
pub struct Reloader {
    machine: usize,
    /// The active configuration.
    pub running: Loaded,
    /// The configuration file, once all that is due is written.
    pub file: InstalledFile,
    /// Counts the changes to the files.
    pub changes: u64,
    /// The work in progress, oldest first.
    pub jobs: VecDeque<Job>,
    /// The check that the node waits for.
    pub wanted: Option<CheckId>,
    /// The result of that check.
    pub candidate: Option<Candidate>,
    /// The last key that another node has distributed.
    pub proposed: Option<ClusterKey>,
    /// The stored configuration, if it must replace the file.
    pub file_due: Option<InstalledFile>,
    /// The key in use must be written to the key file.
    is_key_due: bool,
    /// This node was removed from the cluster.
    pub is_retired: bool,
}

impl Reloader {
    /// A daemon that has just read its files.
    pub fn new(machine: usize, running: Loaded, files: &Files) -> Self {
        Self {
            machine,
            proposed: files.open_stored_key(&running.key),
            file: files.describe(running.file),
            changes: 0,
            running,
            jobs: VecDeque::new(),
            wanted: None,
            candidate: None,
            file_due: None,
            is_key_due: false,
            is_retired: false,
        }
    }

    /// Activates what a check has found, and returns the job that writes it.
    pub fn apply(&mut self, check: CheckId) -> Option<Job> {
        let candidate = self
            .candidate
            .as_ref()
            .filter(|candidate| candidate.check == check)?;
        self.running = candidate.loaded.clone();
        self.is_key_due |= matches!(candidate.source, Source::Key(_));
        self.keep(check)
    }

    /// Returns the job that writes what a check has found.
    pub fn keep(&mut self, check: CheckId) -> Option<Job> {
        let Candidate {
            source,
            mut installed,
            ..
        } = self
            .candidate
            .take_if(|candidate| candidate.check == check)?;
        if matches!(source, Source::File(..)) {
            self.file_due = Some(installed.clone());
        } else if installed.digest == self.file.digest {
            installed.agreement = installed.agreement.max(self.file.agreement);
        }
        self.file = installed;
        self.changes += 1;
        Some(Job::Install(self.changes))
    }

    /// Uses the proposed key, and returns the job that writes it.
    pub fn adopt_key(&mut self) -> Option<Job> {
        (self.running.key, self.is_key_due) = (self.proposed.clone()?, true);
        self.changes += 1;
        Some(Job::Install(self.changes))
    }

    /// Writes what is due. Returns whether nothing is left.
    pub fn install(&mut self, files: &mut Files) -> bool {
        if !files.is_full && std::mem::take(&mut self.is_key_due) {
            files.key = self.running.key.clone();
            if files.has_stored(&self.running.key) {
                files.stored_key = None;
            }
        }
        if let Some(file) = self.file_due.take_if(|_| !files.is_full) {
            files.record(&file);
            files.config = files.stored_config.take().or(files.config);
        }
        self.file_due.is_none() && !self.is_key_due
    }

    /// Checks the files or a proposal, and stores the proposal. `base`: the digest of the active settings.
    pub fn check(
        &mut self,
        files: &mut Files,
        (check, source): (CheckId, Source),
        base: [u64; 3],
    ) -> Result<Candidate, Checked> {
        self.install(files);
        if self.file_due.is_some() {
            return Err(bad("the file cannot be replaced"));
        }
        let key = if self.is_key_due {
            self.running.key.clone()
        } else {
            files.key.clone()
        };
        let read = files
            .load(self.machine)
            .map(|loaded| loaded.file)
            .ok_or(bad("the file lacks this node"));
        let loaded = match &source {
            Source::Files => Loaded { file: read?, key },
            Source::Key(proposal) => Loaded {
                file: read?,
                key: self.receive(files, proposal)?,
            },
            Source::File(proposal, _) => Loaded {
                file: self.store(files, proposal, base)?,
                key,
            },
        };
        let mut installed = files.describe(loaded.file);
        if let Source::File(_, agreement) = source {
            installed.agreement = Some(agreement);
        }
        Ok(Candidate {
            check,
            loaded,
            source,
            installed,
        })
    }

    /// Writes the newer file of another node. Returns whether a reload can apply it.
    pub fn take(&mut self, files: &mut Files, text: &[u8], agreement: Agreement) -> bool {
        self.install(files);
        let file = ConfigFile::of(text);
        let yields = |own| {
            own == file
                || files
                    .describe(own)
                    .yields_to(file.version.into(), agreement)
        };
        if files.is_full || !files.config.is_none_or(yields) || !file.lists(self.machine) {
            return false;
        }
        let taken = files.describe(file);
        files.record(&InstalledFile {
            agreement: taken.agreement.max(Some(agreement)),
            ..taken
        });
        files.config = Some(file);
        true
    }

    fn store(
        &self,
        files: &mut Files,
        proposal: &FileProposal,
        base: [u64; 3],
    ) -> Result<ConfigFile, Checked> {
        let (file, present) = (ConfigFile::of(&proposal.text), self.running.file.version);
        let in_file = files
            .config
            .filter(|own| *own != file)
            .map_or(0, |own| own.version);
        if file.version <= present.max(in_file)
            || file.version == present + 1 && proposal.base != base
        {
            return Err(bad("a concurrent change"));
        }
        if !file.lists(self.machine) {
            return Err(Checked::Unlisted);
        }
        if files.is_full {
            return Err(bad("cannot store the new configuration"));
        }
        files.stored_config = Some(file);
        Ok(file)
    }

    fn receive(&self, files: &mut Files, proposal: &KeyProposal) -> Result<ClusterKey, Checked> {
        let own = &self.running.key;
        if Fingerprint::of_wrapped(&proposal.wrapped) == Some(fingerprint(own)) {
            return Ok(own.clone());
        }
        let key = (secret(own).unwrap_key(&proposal.wrapped))
            .or_else(|| secret(&files.open_stored_key(own)?).unwrap_key(&proposal.wrapped))
            .ok_or(bad("the new key cannot be decrypted"))?;
        if files.is_full {
            return Err(bad("cannot store the new key"));
        }
        if files.has_stored(own) {
            files.key = own.clone();
        }
        files.stored_key = Some(wrap(own, &key));
        Ok(key)
    }
}

/// Generates a key, as a rotation of `present` does.
pub fn draw_key(rng: &mut Rng, present: Option<&ClusterKey>) -> ClusterKey {
    let mut key = ClusterKey(rng.next().to_be_bytes().repeat(4).into());
    if let Some(present) = present {
        key.0[..services::executive::KEY_LASTING_BYTES]
            .copy_from_slice(&present.0[..services::executive::KEY_LASTING_BYTES]);
    }
    key
}

/// Encrypts `key` with `present`.
pub fn wrap(present: &ClusterKey, key: &ClusterKey) -> Vec<u8> {
    secret(present).wrap_key(key, fingerprint(key), [0; 12])
}

/// The fingerprint of a key in the simulated cluster.
pub fn fingerprint(key: &ClusterKey) -> Fingerprint {
    secret(key).fingerprint()
}

/// The node id of a machine.
pub fn nodeid(machine: usize) -> u32 {
    u32::try_from(machine + 1).expect("few machines")
}

fn secret(key: &ClusterKey) -> ClusterSecret {
    ClusterSecret::new(&Protection::Aes256Gcm(key.clone()), world::CLUSTER_NAME)
}

fn bad(why: &str) -> Checked {
    Checked::Bad(vec![why.to_owned()])
}

/// How often a text repeats the file's content.
const COPIES: usize = 75;
const AGREEMENTS_MAX: usize = 4;
const LAST_MAN_STANDING_WINDOW: Duration = Duration::from_secs(2);
