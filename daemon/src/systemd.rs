//! Notifications to the service manager (sd_notify(3)).
//!
//! If the manager's socket is full, the notification is dropped, because the loop must never block.
//! Only the readiness notification must arrive: the start of this unit and of its dependents waits
//! for it.

use std::{
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::PathBuf,
    time::Duration,
};

use services::executive::Supervisor;
use tracing::{error, warn};

use crate::worker::Worker;

/// The connection to the service manager, if the daemon was started by one.
#[derive(Debug)]
pub(crate) struct Manager {
    socket: Option<NotifySocket>,
    watchdog: Option<Duration>,
}

#[derive(Debug)]
struct NotifySocket {
    socket: UnixDatagram,
    manager: SocketAddr,
}

impl Manager {
    /// Reads `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID` from the environment.
    pub(crate) fn from_env() -> Self {
        let socket = std::env::var_os("NOTIFY_SOCKET").and_then(|name| match open(&name) {
            Ok(socket) => Some(socket),
            Err(error) => {
                warn!(
                    %error,
                    "cannot open NOTIFY_SOCKET: the service manager gets no notifications"
                );
                None
            }
        });
        let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
        let for_us = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
        let watchdog = number("WATCHDOG_USEC").filter(|&micros| for_us && micros > 0);
        Self {
            socket,
            watchdog: watchdog.map(Duration::from_micros),
        }
    }

    /// What starts the daemon again. Without the agent, the service manager has to do so after
    /// [`Exit::Restart`](crate::exit::Exit).
    pub(crate) fn supervisor(&self) -> Supervisor {
        match (&self.socket, restart_file()) {
            (None, _) => Supervisor::None,
            (Some(_), None) => Supervisor::Manager,
            (Some(_), Some(_)) => Supervisor::Agent,
        }
    }

    /// How often the watchdog expects [`alive`](Self::alive). `None` if the watchdog is off.
    pub(crate) fn alive_interval(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    /// Reports that the node is in a ring. If the manager's socket is full, a thread waits for
    /// room.
    pub(crate) fn ready(&self) {
        const READY: &[u8] = b"READY=1";
        let Some(NotifySocket { socket, manager }) = &self.socket else {
            return;
        };
        let Err(error) = socket.send_to_addr(READY, manager) else {
            return;
        };
        let manager = manager.clone();
        Worker::serial("ready").run(move || {
            let sent = match error.kind() {
                io::ErrorKind::WouldBlock => {
                    UnixDatagram::unbound().and_then(|socket| socket.send_to_addr(READY, &manager))
                }
                _ => Err(error),
            };
            if let Err(error) = sent {
                warn!(%error, "cannot notify the service manager that the node is ready");
            }
        });
    }

    /// The node list needs DNS or an address of this machine, perhaps for ever. If the unit asks for
    /// it, this ends the start, so that the units after it do not wait, too.
    pub(crate) fn waits_for_address(&self) {
        if std::env::var_os("COROSYNC_READY_WITHOUT_ADDRESS").is_some_and(|value| value == "yes") {
            self.ready();
        }
    }

    /// Sets the line that `systemctl status` shows.
    pub(crate) fn status(&self, line: &str) {
        self.tell(&format!(
            "STATUS={}",
            line.replace(api::is_unprintable, " ")
        ));
    }

    /// Reports that the node is leaving the cluster.
    pub(crate) fn stopping(&self) {
        self.tell("STOPPING=1");
    }

    /// Resets the watchdog: the main loop is running.
    pub(crate) fn alive(&self) {
        self.tell("WATCHDOG=1");
    }

    fn tell(&self, message: &str) {
        let Some(NotifySocket { socket, manager }) = &self.socket else {
            return;
        };
        // Errors are ignored: the node works without the service manager.
        let _ = socket.send_to_addr(message.as_bytes(), manager);
    }
}

/// The file that makes `corosync-restart.service` restart the daemon together with pacemaker. The
/// daemon itself can reach neither systemd nor pacemaker.
pub(crate) fn restart_file() -> Option<PathBuf> {
    std::env::var_os("COROSYNC_RESTART_FILE").map(PathBuf::from)
}

/// Where that service reports on the restart. The daemon can only read there.
pub(crate) const RESTART_STATUS: &str = "/var/lib/corosync-agent/status";

/// Creates the [`restart_file`], unless a restart is under way. Blocks on the disk.
#[expect(clippy::disallowed_types, reason = "runs on a worker")]
pub(crate) fn request_restart() {
    let Some(path) = restart_file() else { return };
    if let Err(error) = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
    {
        error!(file = %path.display(), %error, "cannot request the restart");
    }
}

fn open(name: &OsStr) -> io::Result<NotifySocket> {
    let manager = match name.as_bytes() {
        [b'@', rest @ ..] => SocketAddr::from_abstract_name(rest)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok(NotifySocket { socket, manager })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(name: &OsStr, manager: &UnixDatagram) -> String {
        let this = Manager {
            socket: Some(open(name).expect("opened")),
            watchdog: None,
        };
        this.ready();
        this.status("two\nlines");
        let mut told = Vec::new();
        for _ in 0..2 {
            let mut message = [0; 64];
            let len = manager.recv(&mut message).expect("a message");
            told.push(String::from_utf8_lossy(&message[..len]).into_owned());
        }
        told.join(" ")
    }

    #[test]
    fn messages_reach_the_manager_by_path_and_by_abstract_name() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("bound");
        assert_eq!(told(path.as_os_str(), &manager), "READY=1 STATUS=two lines");

        let name = format!("corosync-test-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("a short name");
        let manager = UnixDatagram::bind_addr(&address).expect("bound");
        assert_eq!(
            told(OsStr::new(&format!("@{name}")), &manager),
            "READY=1 STATUS=two lines"
        );
    }

    #[test]
    fn a_manager_that_does_not_listen_delays_nothing_and_learns_that_the_node_is_ready() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("bound");
        let this = Manager {
            socket: Some(open(path.as_os_str()).expect("opened")),
            watchdog: None,
        };
        (0..10_000).for_each(|_| this.alive());
        this.ready();
        let mut message = [0; 64];
        while !message.starts_with(b"READY=1") {
            manager.recv(&mut message).expect("a message");
        }
        drop(manager);
        this.alive();
    }
}
