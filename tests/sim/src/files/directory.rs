//! A directory that loses what was not synced.
//!
//! It promises less than ext4 or XFS do: of the changes of names since the last sync of the
//! directory, a power loss may keep any, and a file that was not synced is cut short.

use std::collections::BTreeMap;

use bytes::Bytes;
use services::store::{DiskStep, FileKind, FileName, FileStamp, Suffix};

/// `/etc/corosync` of one machine.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    inodes: Vec<Inode>,
    /// The names as processes see them.
    names: BTreeMap<FileName, usize>,
    /// The names on stable storage.
    durable: BTreeMap<FileName, usize>,
    unsynced: Vec<NameChange>,
}

#[derive(Clone, Debug)]
struct Inode {
    content: Bytes,
    is_synced: bool,
}

/// An atomic change: the inode that each of these names gets, if any.
type NameChange = Vec<(FileName, Option<usize>)>;

impl Directory {
    /// The content of a file.
    pub fn read(&self, name: FileName) -> Option<&Bytes> {
        Some(&self.inodes[*self.names.get(&name)?].content)
    }

    /// Tells this file from all others that have had its name.
    pub fn stamp(&self, kind: FileKind) -> FileStamp {
        let inode = self.names.get(&kind.with(Suffix::None));
        FileStamp(inode.map_or(u64::MAX, |inode| *inode as u64))
    }

    /// Replaces a file at once and durably, as a careful administrator does.
    pub fn put(&mut self, name: FileName, content: Bytes) {
        self.create(name, content);
        self.inodes[self.names[&name]].is_synced = true;
        self.sync_names();
    }

    /// Takes a step of a daemon.
    ///
    /// # Panics
    /// If a real file system would refuse it.
    pub fn take(&mut self, step: &DiskStep) {
        match step {
            DiskStep::Write(name, content) => {
                assert!(!self.names.contains_key(name), "{name:?} exists");
                self.create(*name, content.clone());
            }
            DiskStep::WriteKey(name, key) => {
                self.take(&DiskStep::Write(*name, key.0.to_vec().into()));
            }
            DiskStep::Sync(name) => self.inodes[self.names[name]].is_synced = true,
            DiskStep::Backup(kind) => {
                let inode = self.names.get(&kind.with(Suffix::None)).copied();
                self.change(vec![(kind.with(Suffix::Old), inode)]);
            }
            DiskStep::Rename(from, to) => {
                self.change(vec![(*from, None), (*to, Some(self.names[from]))]);
            }
            DiskStep::Remove(name) if self.names.contains_key(name) => {
                self.change(vec![(*name, None)]);
            }
            DiskStep::Remove(_) => {}
            DiskStep::SyncDirectory(_) | DiskStep::TrySyncDirectory(_) => self.sync_names(),
        }
    }

    /// How many changes of names a power loss could undo.
    pub fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Power fails. `kept` has a bit for each [unsynced](Self::unsynced) change that survives.
    pub fn lose_power(&mut self, mut kept: u64) {
        self.names = self.durable.clone();
        for change in std::mem::take(&mut self.unsynced) {
            if kept & 1 == 1 {
                self.change(change);
            }
            kept >>= 1;
        }
        self.sync_names();
        for inode in self.inodes.iter_mut().filter(|inode| !inode.is_synced) {
            inode.content.truncate(inode.content.len() / 3);
            inode.is_synced = true;
        }
    }

    fn create(&mut self, name: FileName, content: Bytes) {
        self.change(vec![(name, Some(self.inodes.len()))]);
        self.inodes.push(Inode {
            content,
            is_synced: false,
        });
    }

    fn change(&mut self, change: NameChange) {
        for &(name, inode) in &change {
            match inode {
                Some(inode) => self.names.insert(name, inode),
                None => self.names.remove(&name),
            };
        }
        self.unsynced.push(change);
    }

    fn sync_names(&mut self) {
        self.durable = self.names.clone();
        self.unsynced.clear();
    }
}
