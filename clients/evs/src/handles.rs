//! The table of open handles.
//!
//! A handle consists of the process id and a counter, and is never reused. So a handle is invalid
//! if it was finalised, was never created, or was created by a parent process.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

/// The handles of one process and their values.
#[derive(Debug)]
pub(crate) struct HandleTable<T> {
    process: u32,
    handles: RwLock<Handles<T>>,
}

#[derive(Debug)]
struct Handles<T> {
    latest: u32,
    living: BTreeMap<u64, Arc<T>>,
}

impl<T> HandleTable<T> {
    /// An empty table for the process with this id.
    pub(crate) fn new(process: u32) -> Self {
        Self {
            process,
            handles: RwLock::new(Handles {
                latest: 0,
                living: BTreeMap::new(),
            }),
        }
    }

    /// Id of the process that owns the handles.
    pub(crate) fn process(&self) -> u32 {
        self.process
    }

    /// Creates a handle for a value. `None`: all 2^32 - 1 handles are used.
    pub(crate) fn insert(&self, value: T) -> Option<u64> {
        let mut handles = self.handles.write().unwrap_or_else(PoisonError::into_inner);
        handles.latest = handles.latest.checked_add(1)?;
        let handle = u64::from(self.process) << 32 | u64::from(handles.latest);
        handles.living.insert(handle, Arc::new(value));
        Some(handle)
    }

    /// The value of a handle. `None`: the handle is not open.
    pub(crate) fn find(&self, handle: u64) -> Option<Arc<T>> {
        self.handles
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .living
            .get(&handle)
            .cloned()
    }

    /// Closes a handle. Threads that have already called [`Self::find`] keep its value.
    pub(crate) fn remove(&self, handle: u64) -> Option<Arc<T>> {
        self.handles
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .living
            .remove(&handle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_never_given_twice() {
        let table = HandleTable::new(7);
        let first = table.insert("first").expect("there is room");
        assert_eq!(table.find(first).as_deref(), Some(&"first"));
        assert_eq!(table.remove(first).as_deref(), Some(&"first"));
        let second = table.insert("second").expect("there is room");
        assert_ne!(first, second);
        assert!(table.find(first).is_none() && table.remove(first).is_none());
        assert_eq!(table.find(second).as_deref(), Some(&"second"));
    }

    #[test]
    fn another_process_gives_other_handles() {
        let (parent, child) = (HandleTable::new(7), HandleTable::new(8));
        let handle = parent.insert(()).expect("there is room");
        assert_ne!(child.insert(()), Some(handle));
        assert!(child.find(handle).is_none());
    }

    #[test]
    fn zero_and_other_numbers_are_no_handles() {
        let table = HandleTable::new(7);
        table.insert(()).expect("there is room");
        for number in [0, 1, u64::MAX] {
            assert!(table.find(number).is_none());
        }
    }
}
