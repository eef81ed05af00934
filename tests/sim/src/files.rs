//! The files in `/etc/corosync`, on which a simulated daemon runs the jobs of the real
//! [`FileStore`].
//!
//! A configuration file is a small value, because parsing real ones would take most of a run's
//! time. Keys are real.

mod directory;

use std::{fmt, path::Path, time::Duration};

use bytes::Bytes;
use protocol::{
    NodeId,
    crypto::{ClusterKey, ClusterSecret, Fingerprint, Protection},
};
use services::{
    executive::{Checked, ExecutiveSettings, InstalledFile},
    store::{
        DiskStep, FileKind, FileName, FileStore, Job, JobDone, LoadedConfig, ParsedText, SideFiles,
        Suffix, WriteError, WriteJob,
    },
};
use votes::{ListedVotes, TieBreaker};

pub use self::directory::Directory;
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
    /// `totem.token`, in tenths of a second. With 0, the file has the shipped timeouts.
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

    /// Whether these machines have more than half of the votes.
    pub fn is_majority(&self, machines: &[usize]) -> bool {
        let votes = machines.iter().filter_map(|machine| self.votes[*machine]);
        2 * votes.map(u32::from).sum::<u32>() > self.total()
    }

    /// Whether the listed nodes can use the file.
    pub fn is_valid(&self) -> bool {
        self.listed()
            .next()
            .is_some_and(|machine| self.quorum(machine).check().is_ok())
    }

    /// The text that nodes exchange. It fills more than one frame, and every part of it depends on
    /// all of the content.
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

    /// Reads a text. Fails the test if it is cut short, or put together from two files.
    fn of(text: &[u8]) -> Self {
        let file = Self::of_start(text);
        assert!(
            file.text() == text,
            "a node has read a part or a mixture of files"
        );
        file
    }

    fn of_start(text: &[u8]) -> Self {
        let digits = std::str::from_utf8(text).expect("a file is text");
        let byte = |at: usize| u8::from_str_radix(&digits[2 * at..][..2], 16).expect("two digits");
        Self {
            serial: byte(0),
            version: byte(1),
            token_tenths: byte(2),
            tie: [Tie::Nobody, Tie::Lowest, Tie::Highest][usize::from(byte(3))],
            last_man_standing: byte(4) == 1,
            votes: std::array::from_fn(|machine| {
                Some(byte(5 + machine)).filter(|votes| *votes != u8::MAX)
            }),
        }
    }

    fn describe(&self) -> InstalledFile {
        let nodes = self
            .listed()
            .filter_map(|machine| NodeId::new(nodeid(machine)));
        InstalledFile::new(self.text(), self.version.into(), nodes.collect())
    }

    fn quorum(&self, machine: usize) -> votes::Options {
        let voter = |machine: usize| {
            Some(ListedVotes {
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
        if self.token_tenths == 0 {
            return Timing::shipped(self.listed().count());
        }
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
    settings: ExecutiveSettings,
    installed: InstalledFile,
}

impl LoadedConfig for Loaded {
    fn settings(&self) -> &ExecutiveSettings {
        &self.settings
    }

    fn file(&self) -> &InstalledFile {
        &self.installed
    }

    fn path(&self, kind: FileKind) -> &Path {
        match kind {
            FileKind::Key => Path::new("authkey"),
            FileKind::Config | FileKind::Agreements => Path::new("corosync.toml"),
        }
    }

    fn set_key(&mut self, key: ClusterKey) {
        self.settings.links.protection = Protection::Aes256Gcm(key.clone());
        self.key = key;
    }
}

/// What the settings of a machine depend on besides its files.
#[derive(Debug)]
pub struct Site {
    pub(crate) options: Options,
    pub(crate) identities: Vec<Identity>,
    pub(crate) machine: usize,
}

impl Site {
    /// `None` if the file does not list this machine.
    fn load(&self, file: ConfigFile, key: ClusterKey) -> Option<Loaded> {
        let own = file.listed().position(|other| other == self.machine)?;
        let options = Options {
            timing: file.timing(),
            protection: Protection::Aes256Gcm(key.clone()),
            quorum: None,
            ..self.options.clone()
        };
        let listed: Vec<&Identity> = file
            .listed()
            .map(|machine| &self.identities[machine])
            .collect();
        let (quorum, _) = file
            .quorum(self.machine)
            .check()
            .expect("only valid files are written");
        let settings = world::with_common_values(ExecutiveSettings {
            quorum: Some(quorum),
            ..world::settings(&options, &listed, own)
        });
        Some(Loaded {
            file,
            key,
            settings,
            installed: file.describe(),
        })
    }
}

/// The files of one machine.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// Their bytes.
    pub directory: Directory,
    /// No file can be written.
    pub is_full: bool,
}

impl Files {
    /// A machine with these two files.
    pub fn new(config: Option<ConfigFile>, key: ClusterKey) -> Self {
        let mut files = Self::default();
        files.set_key(&key);
        if let Some(config) = config {
            files.set_config(config);
        }
        files
    }

    /// The files of a machine that this one has invited.
    pub fn for_joiner(&self, config: ConfigFile) -> Self {
        let mut files = Self::new(Some(config), self.key());
        files.directory.put(NEW_KEY, self.stored_key());
        files
    }

    /// The configuration file. `None` on a new machine, and after the node was removed.
    pub fn config(&self) -> Option<ConfigFile> {
        self.text().map(|text| ConfigFile::of_start(text))
    }

    /// Writes the configuration file by hand.
    pub fn set_config(&mut self, file: ConfigFile) {
        self.directory.put(CONFIG, file.text());
    }

    /// The key file.
    pub fn key(&self) -> ClusterKey {
        let key = self
            .directory
            .read(KEY)
            .expect("each machine has a key file");
        ClusterKey(key.to_vec().into())
    }

    /// Writes the key file by hand.
    pub fn set_key(&mut self, key: &ClusterKey) {
        self.directory.put(KEY, key.0.to_vec().into());
    }

    /// The encrypted key that is stored beside the key file. Empty if there is none.
    pub fn stored_key(&self) -> Bytes {
        self.directory.read(NEW_KEY).cloned().unwrap_or_default()
    }

    /// The stored key, if the key file opens it.
    pub fn open_stored_key(&self) -> Option<ClusterKey> {
        secret(&self.key()).unwrap_key(&self.stored_key())
    }

    /// The store of a daemon that starts now. `None` if it cannot run with these files.
    pub fn start(&self, site: &Site) -> Option<FileStore<Loaded>> {
        let agreements = self.directory.read(AGREEMENTS).cloned().unwrap_or_default();
        let found = SideFiles {
            agreements: String::from_utf8_lossy(&agreements).into_owned(),
            new_key: self.stored_key(),
        };
        Some(FileStore::new(
            self.load(site, self.key())?,
            found,
            Default::default,
        ))
    }

    /// Takes the next step of a job. Returns its result if that was the last one.
    pub fn step(&mut self, site: &Site, job: &mut Job) -> Option<JobDone<Loaded>> {
        Some(match job {
            Job::Load { check, key } => {
                let loaded = self.load(site, key.take().unwrap_or_else(|| self.key()));
                let unlisted = Checked::Bad(vec!["the file lacks this node".to_owned()]);
                JobDone::Loaded(*check, loaded.ok_or(unlisted))
            }
            Job::Parse { origin, text, key } => {
                let file = ConfigFile::of(text);
                let loaded = site.load(file, key.take().unwrap_or_else(|| self.key()));
                let parsed = ParsedText {
                    file: file.describe(),
                    config: loaded.ok_or(Checked::Unlisted),
                    own: self.config().map(|own| own.describe()),
                    own_stamp: self.directory.stamp(FileKind::Config),
                };
                JobDone::Parsed(*origin, Ok(Box::new(parsed)))
            }
            Job::Write(job) => JobDone::Written(self.write(job)?),
        })
    }

    fn write(&mut self, job: &mut WriteJob) -> Option<Result<(), WriteError>> {
        let stamp = self.directory.stamp(job.target);
        if job
            .expected
            .take()
            .is_some_and(|expected| expected != stamp)
        {
            return Some(Err(WriteError::Changed));
        }
        if let Some(other) = job.if_in_place.take()
            && self
                .directory
                .read(KEY)
                .is_some_and(|key| key[..] == other.key.0[..])
        {
            job.steps = other.steps;
        }
        match job.steps.first() {
            None => Some(Ok(())),
            Some(DiskStep::Write(..) | DiskStep::WriteKey(..)) if self.is_full => {
                let reason = "the disk is full".to_owned();
                Some(Err(WriteError::Failed { reason, stamp }))
            }
            Some(_) => {
                self.directory.take(&job.steps.remove(0));
                None
            }
        }
    }

    fn load(&self, site: &Site, key: ClusterKey) -> Option<Loaded> {
        site.load(ConfigFile::of(self.text()?), key)
    }

    /// The file of a removed node has only comments.
    fn text(&self) -> Option<&Bytes> {
        self.directory
            .read(CONFIG)
            .filter(|text| !text.starts_with(b"#"))
    }
}

/// Generates a key.
pub fn draw_key(rng: &mut Rng) -> ClusterKey {
    ClusterKey(rng.next().to_be_bytes().repeat(4).into())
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

const CONFIG: FileName = FileKind::Config.with(Suffix::None);
const AGREEMENTS: FileName = FileKind::Agreements.with(Suffix::None);
const KEY: FileName = FileKind::Key.with(Suffix::None);
const NEW_KEY: FileName = FileKind::Key.with(Suffix::New);

/// How often a text repeats the file's content.
const COPIES: usize = 75;
const LAST_MAN_STANDING_WINDOW: Duration = Duration::from_secs(2);
