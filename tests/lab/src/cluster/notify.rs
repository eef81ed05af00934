//! The receiving end of `sd_notify(3)`, with which a daemon reports readiness.

use std::{
    net::Shutdown,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

/// A notification socket and the messages received from it.
///
/// A thread reads the socket all the time. corosync reports readiness at every change of the
/// membership, and would block once the socket's buffer is full.
#[derive(Debug)]
pub(crate) struct NotifySocket {
    socket: UnixDatagram,
    lines: Receiver<String>,
    path: PathBuf,
    seen: Vec<String>,
}

impl NotifySocket {
    /// Creates the socket in `directory`.
    pub(crate) fn new(directory: &Path) -> Self {
        Self::at(directory.join("notify"))
    }

    fn at(path: PathBuf) -> Self {
        drop(std::fs::remove_file(&path));
        let socket = UnixDatagram::bind(&path).expect("bind the notification socket");
        let reader = socket
            .try_clone()
            .expect("another descriptor of the notification socket");
        let (sender, lines) = channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            // An empty message means that the socket was shut down.
            while let Ok(len @ 1..) = reader.recv(&mut buffer) {
                let message = String::from_utf8_lossy(&buffer[..len]);
                if message
                    .lines()
                    .any(|line| sender.send(line.to_owned()).is_err())
                {
                    return;
                }
            }
        });
        Self {
            socket,
            lines,
            path,
            seen: Vec::new(),
        }
    }

    /// The value for `NOTIFY_SOCKET`.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the socket before the daemon starts again, so that old messages do not count.
    pub(crate) fn clear(&mut self) {
        *self = Self::at(self.path.clone());
    }

    /// The status that the daemon has reported last.
    pub(crate) fn status(&mut self) -> Option<&str> {
        self.seen.extend(self.lines.try_iter());
        self.seen
            .iter()
            .rev()
            .find_map(|line| line.strip_prefix("STATUS="))
    }

    /// Waits for a line such as `READY=1`. `false` if it does not arrive within `limit`.
    pub(crate) fn wait_for(&mut self, line: &str, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        while !self.seen.iter().any(|seen| seen == line) {
            match self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(seen) => self.seen.push(seen),
                Err(_) => return false,
            }
        }
        true
    }
}

impl Drop for NotifySocket {
    fn drop(&mut self) {
        // Ends the reader thread. An error means that it has already ended.
        drop(self.socket.shutdown(Shutdown::Both));
    }
}
