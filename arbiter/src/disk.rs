//! Keeps the records on the disk, and finds a bad disk before a failover needs it.
//!
//! An arbiter often runs on an SD card or a NAS, so it writes little. A record that is stored is only
//! read, which finds a missing or damaged file and a read-only file system. What only a write can
//! show is left to an hourly test with a file of its own, one for all clusters.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use protocol::arbiter::{ArbiterKeyId, Side};

use crate::store::Store;

/// The state directory, for the one thread that writes records.
#[derive(Debug)]
pub(crate) struct Disk {
    store: Store,
    /// What this process has written last for each cluster, unless that has failed. Reading cannot
    /// tell that: after a failed sync, the cache has what the disk lacks.
    synced: BTreeMap<ArbiterKeyId, Side>,
    tests: Arc<Mutex<Tests>>,
}

/// Why a record is not stored, or why the next one would not be.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct DiskFault {
    pub(crate) file: PathBuf,
    pub(crate) error: String,
}

/// What the tests of the disk have shown.
#[derive(Debug, Default)]
struct Tests {
    /// The error of the last one that has ended.
    error: Option<String>,
    running_since: Option<Instant>,
}

impl Disk {
    /// Starts the thread for the tests. The first one is now, so that its file exists before the disk
    /// may fill up.
    pub(crate) fn start(store: Store) -> io::Result<Self> {
        let tests = Arc::<Mutex<Tests>>::default();
        let tested = store.clone();
        let results = Arc::clone(&tests);
        thread::Builder::new().spawn(move || test_regularly(&tested, &results))?;
        Ok(Self {
            store,
            synced: BTreeMap::new(),
            tests,
        })
    }

    /// Stores a record durably. If the disk has it already, the result is that of the last test.
    pub(crate) fn keep_record(
        &mut self,
        key: ArbiterKeyId,
        current: &Side,
    ) -> Result<(), DiskFault> {
        if self.synced.get(&key) == Some(current) && self.store.has_writable_record(key, current) {
            let tests = self.tests.lock().expect(NOT_POISONED);
            return tests.verdict(Instant::now()).map_err(|error| DiskFault {
                file: self.store.test_path(),
                error,
            });
        }
        self.synced.remove(&key);
        let written = self.store.write_record(key, current);
        written.map_err(|error| DiskFault {
            file: self.store.record_path(key),
            error: error.to_string(),
        })?;
        self.synced.insert(key, current.clone());
        Ok(())
    }
}

impl Tests {
    fn verdict(&self, now: Instant) -> Result<(), String> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        match self.running_since {
            Some(since) if now.duration_since(since) > TEST_TIME_MAX => Err(format!(
                "a write has not ended within {} s",
                TEST_TIME_MAX.as_secs()
            )),
            _ => Ok(()),
        }
    }
}

fn test_regularly(store: &Store, tests: &Mutex<Tests>) {
    loop {
        tests.lock().expect(NOT_POISONED).running_since = Some(Instant::now());
        let error = store.test_disk().err().map(|error| error.to_string());
        let pause = if error.is_some() {
            RETRY_PERIOD
        } else {
            TEST_PERIOD
        };
        *tests.lock().expect(NOT_POISONED) = Tests {
            error,
            running_since: None,
        };
        thread::sleep(pause);
    }
}

const TEST_PERIOD: Duration = Duration::from_secs(3600);

/// How soon a failed test is repeated, and so how soon a repair shows.
const RETRY_PERIOD: Duration = Duration::from_secs(5);

/// A disk that sleeps between the tests needs time to spin up, and is not bad for that.
const TEST_TIME_MAX: Duration = Duration::from_secs(30);

const NOT_POISONED: &str = "no thread panics with this lock";

#[cfg(test)]
mod tests {
    use std::{fs, time::SystemTime};

    use protocol::NodeId;

    use super::*;

    const KEY: ArbiterKeyId = ArbiterKeyId(7);

    fn side(nodes: &[u32]) -> Side {
        nodes.iter().copied().filter_map(NodeId::new).collect()
    }

    /// Whether the call has written the record, which must exist.
    fn writes(disk: &mut Disk, nodes: &[u32]) -> bool {
        let file = fs::File::open(disk.store.record_path(KEY)).expect("a record");
        file.set_modified(SystemTime::UNIX_EPOCH).expect("a time");
        assert_eq!(disk.keep_record(KEY, &side(nodes)), Ok(()));
        assert_eq!(disk.store.read_record(KEY).expect("intact"), side(nodes));
        file.metadata()
            .and_then(|it| it.modified())
            .expect("a time")
            != SystemTime::UNIX_EPOCH
    }

    #[test]
    fn a_record_is_written_only_if_the_disk_may_lack_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store(directory.path().to_owned());
        let path = store.record_path(KEY);
        store.write_record(KEY, &side(&[1, 2])).expect("stored");
        let mut disk = Disk {
            store: store.clone(),
            synced: BTreeMap::new(),
            tests: Arc::default(),
        };
        assert!(writes(&mut disk, &[1, 2]), "the last sync may have failed");
        assert!(!writes(&mut disk, &[1, 2]));
        assert!(writes(&mut disk, &[1]));
        fs::write(&path, "damage").expect("written");
        assert!(writes(&mut disk, &[1]));

        fs::remove_file(&path).expect("removed");
        fs::create_dir(&path).expect("created");
        assert!(disk.keep_record(KEY, &side(&[1, 2])).is_err());
        fs::remove_dir(&path).expect("removed");
        store.write_record(KEY, &side(&[1])).expect("stored");
        assert!(writes(&mut disk, &[1]), "the failed write may have arrived");
    }

    #[test]
    fn a_disk_that_spins_up_is_good_and_one_that_hangs_is_not() {
        let since = Instant::now();
        let tests = Tests {
            error: None,
            running_since: Some(since),
        };
        assert_eq!(tests.verdict(since + Duration::from_secs(20)), Ok(()));
        assert_eq!(
            tests.verdict(since + Duration::from_secs(31)),
            Err("a write has not ended within 30 s".to_owned())
        );
    }
}
