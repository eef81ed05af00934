//! One node's `FileStore` on a simulated directory. After each disk step, power fails in every way
//! that the directory allows, and a new daemon starts with what is left.

use protocol::{Instant, crypto::ClusterKey};
use services::{
    executive::{
        Agreement, CheckId, CheckSubject, Checked, Done, FileProposal, FileRequest, KeyProposal,
    },
    store::{self, DiskStep, FileKind, FileStore, Job, JobDone, LoadedConfig, Suffix},
};
use sim::{
    administration::Plan,
    files::{ConfigFile, Files, Loaded, Site},
    seed,
    world::World,
};

const AGREEMENT: Agreement = Agreement {
    forced: 0,
    seq: 4,
    rep: 1,
    round: 1,
    skipped_from: None,
};

fn file(version: u8) -> ConfigFile {
    ConfigFile {
        version,
        ..Plan::of(3, &[]).file
    }
}

fn key(number: u8) -> ClusterKey {
    ClusterKey([[0; 16], [number; 16]].concat().into())
}

/// A daemon that starts with file 1 and key 1.
struct Trial {
    site: Site,
    files: Files,
    store: FileStore<Loaded>,
    /// The number of the sync that is left out.
    dropped: Option<usize>,
    syncs: usize,
    /// The lowest version and key that a new daemon may use: the store has reported them.
    version_min: u8,
    key_min: u8,
    /// The keys that other nodes may use, so that a new daemon must know them.
    needed_keys: Vec<u8>,
    violations: Vec<&'static str>,
}

impl Trial {
    fn run(story: fn(&mut Self), dropped: Option<usize>) -> Self {
        let site = World::new(seed!(), ["a", "b", "c"]).site(0);
        let files = Files::new(Some(file(1)), key(1));
        let mut trial = Self {
            store: files.start(&site).expect("the file lists the node"),
            site,
            files,
            dropped,
            syncs: 0,
            version_min: 1,
            key_min: 1,
            needed_keys: Vec::new(),
            violations: Vec::new(),
        };
        story(&mut trial);
        trial
    }

    fn request(&mut self, request: FileRequest) {
        self.store.handle_request(request);
        self.run_jobs();
    }

    fn run_jobs(&mut self) {
        while let Some(job) = self.store.poll_job() {
            let done = self.run_job(job);
            self.store.handle_job(Instant::ZERO, done);
        }
        while let Some(done) = self.store.poll_done() {
            match done {
                Done::Installed(file) => {
                    self.version_min = file.version.try_into().expect("a small version");
                    self.key_min = self.store.running().key.0[16];
                }
                Done::FileTaken(_) => self.version_min += 1,
                Done::KeyStored(new) => self
                    .needed_keys
                    .push(new.links.protection.key().expect("a key").0[16]),
                Done::Checked(_, Checked::Good(_)) => {}
                other => panic!("{other:?}"),
            }
        }
        self.cut_power();
    }

    fn run_job(&mut self, mut job: Job) -> JobDone<Loaded> {
        if let Job::Write(write) = &mut job {
            write.steps.retain(|step| {
                let is_sync = matches!(
                    step,
                    DiskStep::Sync(_) | DiskStep::SyncDirectory(_) | DiskStep::TrySyncDirectory(_)
                );
                self.syncs += usize::from(is_sync);
                !is_sync || self.dropped != Some(self.syncs)
            });
        }
        loop {
            let done = self.files.step(&self.site, &mut job);
            self.cut_power();
            if let Some(done) = done {
                // The disk is full for one write.
                self.files.is_full = false;
                return done;
            }
        }
    }

    fn cut_power(&mut self) {
        for kept in 0..1 << self.files.directory.unsynced() {
            let mut files = self.files.clone();
            files.directory.lose_power(kept);
            self.violations.extend(self.violation(&files));
        }
    }

    fn violation(&self, files: &Files) -> Option<&'static str> {
        let content = |kind: FileKind| {
            files
                .directory
                .read(kind.with(Suffix::None))
                .map(|it| it.to_vec())
        };
        let Some(version) =
            (1..=3).find(|it| content(FileKind::Config) == Some(file(*it).text().into()))
        else {
            return Some("the configuration is not whole");
        };
        let Some(in_file) = (1..=3).find(|it| content(FileKind::Key) == Some(key(*it).0.to_vec()))
        else {
            return Some("the key is not whole");
        };
        if version < self.version_min || in_file < self.key_min {
            return Some("a reported change is lost");
        }
        let mut store = files.start(&self.site).expect("the file lists the node");
        let mut known = vec![in_file];
        while let Some(done) = store.poll_done() {
            match done {
                Done::KeyStored(new) => {
                    known.push(new.links.protection.key().expect("a key").0[16]);
                }
                Done::Installed(file) if version > 1 && file.agreement != Some(AGREEMENT) => {
                    return Some("the agreement is lost");
                }
                _ => {}
            }
        }
        let lacks_key = self.needed_keys.iter().any(|key| !known.contains(key));
        lacks_key.then_some("the node cannot rejoin")
    }

    fn propose_key(&mut self, number: u8) {
        let links = &self.store.running().settings().links;
        let wrapped = store::propose_key(links, key(number), &Default::default()).expect("a key");
        let subject = CheckSubject::Key(KeyProposal {
            wrapped,
            force: false,
        });
        self.request(FileRequest::Check(CheckId(number.into()), subject));
    }
}

fn set_file(trial: &mut Trial) {
    let version = trial.version_min + 1;
    let proposal = FileProposal {
        text: file(version).text(),
        base: trial.store.running().settings().common_digest(),
        force: false,
    };
    let check = CheckId(version.into());
    trial.request(FileRequest::Check(
        check,
        CheckSubject::File(proposal, AGREEMENT),
    ));
    trial.request(FileRequest::Apply(check));
    assert_eq!(trial.version_min, version);
}

fn set_file_twice(trial: &mut Trial) {
    set_file(trial);
    set_file(trial);
}

fn fetch_file(trial: &mut Trial) {
    trial.run_jobs();
    trial.request(FileRequest::TakeFile(file(2).text(), AGREEMENT));
    assert_eq!(trial.version_min, 2);
}

fn rotate_key(trial: &mut Trial) {
    trial.propose_key(2);
    trial.request(FileRequest::Apply(CheckId(2)));
    assert_eq!(trial.key_min, 2);
}

/// The next key is stored while the one in use has not reached the key file.
fn overtake_rotation(trial: &mut Trial) {
    trial.propose_key(2);
    trial.files.is_full = true;
    trial.request(FileRequest::Apply(CheckId(2)));
    trial.files.is_full = true;
    trial.propose_key(3);
    assert_eq!(trial.needed_keys, [2, 3]);
    assert_eq!(trial.key_min, 1);
}

#[test]
fn a_power_loss_at_any_step_leaves_files_with_which_the_node_can_rejoin() {
    for story in [set_file_twice, fetch_file, rotate_key, overtake_rotation] {
        assert_eq!(Trial::run(story, None).violations, [""; 0]);
    }
}

#[test]
fn a_sync_that_is_left_out_is_noticed() {
    let without_each_sync = |story: fn(&mut Trial)| -> Vec<_> {
        let first = |sync| Trial::run(story, Some(sync)).violations.first().copied();
        (1..=Trial::run(story, None).syncs).map(first).collect()
    };
    let expected = [
        Some("the configuration is not whole"),
        // No start reads a proposed configuration, so its name need not be durable.
        None,
        Some("the agreement is lost"),
        Some("the agreement is lost"),
        Some("a reported change is lost"),
    ];
    assert_eq!(without_each_sync(set_file), expected);
    for story in [fetch_file, rotate_key] {
        let violations = without_each_sync(story);
        assert!(
            violations.len() == 4 && !violations.contains(&None),
            "{violations:?}"
        );
    }
}
