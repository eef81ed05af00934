//! Waits for text in a log file.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::inotify,
};

/// Waits until the file contains `text`. inotify(7) reports each write, so the wait ends at once.
/// `false` if it takes longer than `limit`.
///
/// # Panics
/// If the file cannot be watched.
#[must_use]
pub(crate) fn wait_for(file: &Path, text: &str, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    let writes = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC)
        .expect("watch files for writes");
    inotify::add_watch(&writes, file, inotify::WatchFlags::MODIFY).expect("watch a log");
    loop {
        let bytes = fs::read(file).expect("read a log");
        if String::from_utf8_lossy(&bytes).contains(text) {
            return true;
        }
        let left = Timespec::try_from(deadline.saturating_duration_since(Instant::now()));
        let mut written = [PollFd::new(&writes, PollFlags::IN)];
        if poll(&mut written, Some(&left.expect("a limit of seconds"))).expect("poll a watch") == 0
        {
            return false;
        }
        // The new text is read above. This read only clears the event.
        let _coalesced = rustix::io::read(&writes, &mut [0; 4096]);
    }
}
