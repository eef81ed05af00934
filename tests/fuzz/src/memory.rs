//! Counts the allocated bytes.
//!
//! This needs a `static`, because an allocator is global. Fuzzing uses one thread, so the counter
//! needs no locked instructions, which would take longer than most allocations.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    sync::atomic::{AtomicUsize, Ordering},
};

static LIVE: AtomicUsize = AtomicUsize::new(0);

/// The system's allocator with a counter.
#[derive(Debug)]
pub struct Counting;

/// Bytes allocated and not yet freed.
#[must_use]
pub fn live() -> usize {
    LIVE.load(Ordering::Relaxed)
}

fn add(bytes: usize) {
    LIVE.store(live().wrapping_add(bytes), Ordering::Relaxed);
}

fn remove(bytes: usize) {
    LIVE.store(live().wrapping_sub(bytes), Ordering::Relaxed);
}

// SAFETY: passes all calls to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        add(layout.size());
        // SAFETY: the caller fulfils the requirements of `GlobalAlloc::alloc`, which are the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        add(layout.size());
        // SAFETY: the caller fulfils the requirements of `GlobalAlloc::alloc_zeroed`, which are the
        // same.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, place: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        add(bytes);
        remove(layout.size());
        // SAFETY: the caller fulfils the requirements of `GlobalAlloc::realloc`, which are the
        // same.
        unsafe { System.realloc(place, layout, bytes) }
    }

    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        remove(layout.size());
        // SAFETY: the caller fulfils the requirements of `GlobalAlloc::dealloc`, which are the
        // same.
        unsafe { System.dealloc(place, layout) }
    }
}
