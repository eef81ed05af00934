//! The listening sockets of all services.
//!
//! The kernel cannot reject a user before the connection is accepted, and libqb's clients fail when
//! a backlog is full. So a flood is drained as fast as it comes: any pause would hit root's clients,
//! too. That costs CPU time as the flood itself does, and [mostly](crate::server::priority) at normal
//! priority.

use std::{
    collections::VecDeque,
    io,
    os::fd::OwnedFd,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::{
    event::epoll::{self, EventData, EventFlags},
    io::Errno,
};
use throttle::Throttle;
use tracing::{info, warn};

use crate::{
    message::Service,
    server::{
        listener::{BindError, Holder, Listener},
        stream::Descriptors,
    },
    setup::socket_name,
};

/// Each service is either in `bound` or in `taken`.
#[derive(Debug)]
pub(super) struct Listeners {
    epoll: Arc<OwnedFd>,
    instance: Option<String>,
    /// The index is the socket's epoll key.
    bound: Vec<Listener>,
    /// Services whose socket names other users have taken.
    taken: Vec<Service>,
    /// When to try again to bind these names.
    bind_at: Instant,
    /// Indexes of the sockets that have connections waiting.
    waiting: VecDeque<usize>,
    /// No connections are accepted until this time.
    paused_until: Option<Instant>,
    accept_log: Throttle<Instant>,
    taken_log: Throttle<Instant, Service>,
}

impl Listeners {
    /// Binds the sockets of these services, except those whose names other users have taken.
    pub(super) fn bind(
        epoll: Arc<OwnedFd>,
        instance: Option<&str>,
        services: &[Service],
    ) -> Result<Self, BindError> {
        let mut listeners = Self {
            epoll,
            instance: instance.map(str::to_owned),
            bound: Vec::new(),
            taken: Vec::new(),
            bind_at: Instant::now(),
            waiting: VecDeque::new(),
            paused_until: None,
            accept_log: Throttle::default(),
            taken_log: Throttle::default(),
        };
        let mut unknown = None;
        for &service in services {
            let name = || socket_name(instance, service);
            let socket = |error| BindError::Socket {
                name: name(),
                error,
            };
            match Listener::bind(instance, service) {
                Ok(listener) => listeners.add(listener).map_err(io::Error::from)?,
                Err(Errno::ADDRINUSE) => {
                    let holder = Holder::of(instance, service).map_err(socket)?;
                    let in_use = || BindError::InUse {
                        name: name(),
                        holder: holder.to_string(),
                    };
                    match holder.is_daemon() {
                        Some(true) => return Err(in_use()),
                        Some(false) => {}
                        None => unknown = Some(in_use()),
                    }
                    listeners.taken.push(service);
                }
                Err(error) => return Err(socket(error)),
            }
        }
        // Another daemon would hold all the names. If one was free, the unknown process is not a
        // daemon.
        match unknown {
            Some(in_use) if listeners.bound.is_empty() => Err(in_use),
            _ => Ok(listeners),
        }
    }

    pub(super) fn descriptors(&self) -> Descriptors {
        descriptors_of(&self.bound)
    }

    /// The socket with this epoll key has connections waiting.
    pub(super) fn handle_readable(&mut self, key: u64) {
        self.waiting.push_back(key as usize);
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let bind = (!self.taken.is_empty()).then_some(self.bind_at);
        self.paused_until.into_iter().chain(bind).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
            self.watch(EventFlags::IN);
        }
        if !self.taken.is_empty() && self.bind_at <= now {
            self.bind_at = now + BIND_RETRY;
            self.bind_taken(now);
        }
    }

    /// Accepts some connections from each socket that has any, so that a flood on one does not
    /// delay clients of the other services. The next wait reports those that have more.
    pub(super) fn accept_waiting(&mut self, now: Instant, mut enter: impl FnMut(OwnedFd, Service)) {
        while let Some(index) = self.waiting.pop_front() {
            self.accept_some(index, now, &mut enter);
        }
    }

    fn accept_some(
        &mut self,
        index: usize,
        now: Instant,
        enter: &mut impl FnMut(OwnedFd, Service),
    ) {
        let Some(listener) = self.bound.get(index) else {
            return;
        };
        for _ in 0..ACCEPTS_MAX {
            match listener.accept() {
                Ok(socket) => enter(socket, listener.service),
                Err(Errno::AGAIN) => return,
                Err(Errno::INTR | Errno::CONNABORTED) => {}
                Err(error) => {
                    if let Some(suppressed) = self.accept_log.admit(now, ()) {
                        warn!(%error, suppressed, "cannot accept clients; retrying shortly");
                    }
                    return self.pause(now + ACCEPT_PAUSE);
                }
            }
        }
    }

    /// Accepts no connections until this time. They wait in the listen backlogs.
    fn pause(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(Some(until));
        self.watch(EventFlags::empty());
    }

    fn watch(&self, flags: EventFlags) {
        for (index, listener) in self.bound.iter().enumerate() {
            let key = EventData::new_u64(index as u64);
            if let Err(error) = epoll::modify(&self.epoll, &listener.socket, key, flags) {
                warn!(%error, service = %listener.service, "cannot watch a listening socket");
            }
        }
    }

    fn add(&mut self, listener: Listener) -> Result<(), Errno> {
        let key = EventData::new_u64(self.bound.len() as u64);
        epoll::add(&self.epoll, &listener.socket, key, EventFlags::IN)?;
        self.bound.push(listener);
        Ok(())
    }

    /// Tries to bind the names that other users have taken.
    fn bind_taken(&mut self, now: Instant) {
        for service in std::mem::take(&mut self.taken) {
            let name = socket_name(self.instance.as_deref(), service);
            let listener = Listener::bind(self.instance.as_deref(), service);
            if listener.and_then(|listener| self.add(listener)).is_ok() {
                info!(
                    socket = name,
                    "socket name is free: clients can connect to the service"
                );
                continue;
            }
            if self.taken_log.admit(now, service).is_some() {
                tell_taken(&name, Holder::of(self.instance.as_deref(), service));
            }
            self.taken.push(service);
        }
    }
}

/// Which descriptors clients can pass. If another user has taken all names, there is no socket on
/// which the kernel's support was probed.
fn descriptors_of(listeners: &[Listener]) -> Descriptors {
    let refuse = |listener: &Listener| listener.descriptors == Descriptors::Refused;
    if !listeners.is_empty() && listeners.iter().all(refuse) {
        Descriptors::Refused
    } else {
        Descriptors::Possible
    }
}

fn tell_taken(name: &str, holder: Result<Holder, Errno>) {
    const WHAT: &str = "another process has bound an IPC socket name of this daemon: clients \
                        cannot connect to the service until that process exits";
    match holder {
        Ok(Holder {
            pid: Some(pid),
            uid,
            ..
        }) => {
            warn!(socket = name, pid, uid, "{WHAT}");
        }
        Ok(Holder { uid, .. }) => warn!(socket = name, uid, "{WHAT}; `ss -xap` shows its process"),
        Err(_) => warn!(socket = name, "{WHAT}; `ss -xap` shows its process"),
    }
}

/// Maximum number of connections accepted from one socket before moving to the next.
const ACCEPTS_MAX: usize = 64;
/// How long accepting pauses after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time between two attempts to bind a name that another process has taken.
const BIND_RETRY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_expected_if_no_socket_could_refuse_them() {
        assert_eq!(descriptors_of(&[]), Descriptors::Possible);
    }
}
