//! The thread of a handle. It feeds a [`Participant`], and never waits for the daemon: timeouts and leases must also end
//! while that hangs.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use ipc::{
    client::{Connection, Sent, Urgency},
    message::{self, Service, cpg::Request},
};
use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, eventfd, poll},
    time::{ClockId, Timespec, clock_gettime},
};

use super::{
    Call, Error, Options, Wait,
    call::{Receiver, Sender, channel, lock},
    core::Participant,
};
use crate::{
    CsError, Guarantee,
    cpg::{self, GroupName, JOIN_INITIAL_TOTEM_CONF},
};

/// A participant, with the calls that wait for it.
pub(super) trait Served: Send + 'static {
    fn participant(&mut self) -> &mut dyn Participant;

    /// Completes calls.
    fn finish(&mut self);
}

/// The program's end. The thread leaves the group when this is dropped.
pub(super) struct Handle<S> {
    shared: Arc<Shared<S>>,
    process: u32,
    pub(super) timeout: Duration,
    /// Disconnects when the thread has ended.
    ended: Mutex<mpsc::Receiver<()>>,
}

struct Shared<S> {
    inbox: Mutex<Inbox<S>>,
    doorbell: OwnedFd,
}

type Job<S> = Box<dyn FnOnce(&mut S, Duration) + Send>;

struct Inbox<S> {
    jobs: Vec<Job<S>>,
    waits_for: Option<Wait>,
    /// Why the thread has ended, or must end.
    end: Option<Error>,
}

impl<S: Served> Handle<S> {
    pub(super) fn open(
        kind: &str,
        name: &str,
        options: &Options,
        mut served: S,
    ) -> Result<Arc<Self>, Error> {
        let group = GroupName::new(format!("{kind}/{name}").as_bytes())
            .filter(|_| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let group = group.ok_or_else(|| {
            Error::Invalid(format!(
                "a name has 1 to {NAME_BYTES_MAX} bytes, not {}",
                name.len()
            ))
        })?;
        let doorbell =
            eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).map_err(system)?;
        let inbox = Mutex::new(Inbox {
            jobs: Vec::new(),
            waits_for: Some(Wait::Daemon),
            end: None,
        });
        let shared = Arc::new(Shared { inbox, doorbell });
        let (running, ended) = mpsc::channel();
        let instance = options.instance.clone();
        let mut driver = Driver {
            shared: Arc::clone(&shared),
            instance,
            group,
            link: None,
            connecting: None,
        };
        let work = move || {
            let result = catch_unwind(AssertUnwindSafe(|| driver.run(&mut served)));
            let result = result.unwrap_or_else(|_| {
                Err(Error::Failed("the state machine has panicked".to_owned()))
            });
            let mut inbox = lock(&driver.shared.inbox);
            inbox.end = result.err().or(inbox.end.take());
            let jobs = std::mem::take(&mut inbox.jobs);
            drop(inbox);
            // This fails the open calls.
            drop((jobs, driver, served, running));
        };
        thread::Builder::new()
            .name(format!("corosync-{kind}"))
            .spawn(work)
            .map_err(system)?;
        Ok(Arc::new(Self {
            shared,
            process: std::process::id(),
            timeout: options.timeout,
            ended: Mutex::new(ended),
        }))
    }

    /// Runs `job` on the thread, with the present time.
    pub(super) fn run(&self, job: impl FnOnce(&mut S, Duration) + Send + 'static) {
        if std::process::id() != self.process {
            return;
        }
        let mut inbox = lock(&self.shared.inbox);
        if inbox.end.is_none() {
            inbox.jobs.push(Box::new(job));
            let is_first = inbox.jobs.len() == 1;
            drop(inbox);
            if is_first {
                self.shared.ring();
            }
        }
    }

    /// A call that `job` completes, now or later.
    pub(super) fn call<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut S, Duration, Sender<Result<T, Error>>) + Send + 'static,
    ) -> Call<T> {
        let (sender, receiver) = channel();
        self.run(move |served, now| job(served, now, sender));
        let result = self.receive(receiver);
        Call::new(async move { result.await? })
    }

    /// The next item from the thread, or why that has ended.
    pub(super) fn receive<T: Send + 'static>(self: &Arc<Self>, receiver: Receiver<T>) -> Call<T> {
        let this = Arc::clone(self);
        Call::new(async move {
            if std::process::id() != this.process {
                return Err(crate::Error::Forked.into());
            }
            receiver
                .receive()
                .await
                .ok_or_else(|| lock(&this.shared.inbox).end.clone().unwrap_or_else(closed))
        })
    }

    pub(super) fn waits_for(&self) -> Option<Wait> {
        lock(&self.shared.inbox).waits_for
    }
}

impl<S> Drop for Handle<S> {
    /// If the process exited without its leave, the next holder of a lock would have to wait for a lease.
    fn drop(&mut self) {
        if std::process::id() == self.process {
            lock(&self.shared.inbox).end.get_or_insert_with(closed);
            self.shared.ring();
            let _ = lock(&self.ended).recv_timeout(LEAVE_MAX);
        }
    }
}

impl<S> Shared<S> {
    fn ring(&self) {
        // It fails only if it has rung very often.
        let _ = rustix::io::write(&self.doorbell, &1_u64.to_ne_bytes());
    }
}

struct Driver<S> {
    shared: Arc<Shared<S>>,
    instance: Option<String>,
    group: GroupName,
    link: Option<Link>,
    connecting: Option<mpsc::Receiver<Result<Link, crate::Error>>>,
}

/// The connections to one daemon.
struct Link {
    member: cpg::Client,
    /// On the member's connection, a request would wait behind multicasts while the ring changes.
    status: Connection,
    is_asking: bool,
    must_ask: bool,
    /// A message that flow control has held back.
    held: Option<(Guarantee, Vec<u8>)>,
}

impl<S: Served> Driver<S> {
    fn run(&mut self, served: &mut S) -> Result<(), Error> {
        loop {
            let mut inbox = lock(&self.shared.inbox);
            let (jobs, is_closed) = (std::mem::take(&mut inbox.jobs), inbox.end.is_some());
            drop(inbox);
            let start = now();
            jobs.into_iter().for_each(|job| job(served, start));
            self.connect()?;
            let result = self.turn(served);
            let sleep = match result {
                Err(Error::Client(error)) if error.is_transient() => {
                    self.link = None;
                    served.participant().handle_disconnect(now());
                    Duration::ZERO
                }
                result => result?,
            };
            lock(&self.shared.inbox).waits_for = served.participant().waits_for();
            served.finish();
            if is_closed {
                // The leave follows the messages.
                return Ok(self
                    .link
                    .as_ref()
                    .map_or(Ok(()), |link| link.member.leave(self.group))?);
            }
            self.sleep(sleep)?;
        }
    }

    /// Connects on another thread, because a stopped daemon would block this one.
    fn connect(&mut self) -> Result<(), Error> {
        if self.link.is_none() && self.connecting.is_none() {
            let (sender, receiver) = mpsc::channel();
            let (shared, instance, group) =
                (Arc::clone(&self.shared), self.instance.clone(), self.group);
            let work = move || {
                let link = Link::open(instance.as_deref(), group);
                if link.as_ref().is_err_and(crate::Error::is_transient) {
                    thread::sleep(RECONNECT);
                }
                drop(sender.send(link));
                shared.ring();
            };
            thread::Builder::new().spawn(work).map_err(system)?;
            self.connecting = Some(receiver);
        }
        let Some(link) = self
            .connecting
            .as_ref()
            .and_then(|receiver| receiver.try_recv().ok())
        else {
            return Ok(());
        };
        self.connecting = None;
        match link {
            Ok(link) => self.link = Some(link),
            Err(error) if error.is_transient() => return self.connect(),
            Err(crate::Error::Service(CsError::Exist)) => {
                return Err(Error::Failed(
                    "this process has opened the name already: clone that handle".to_owned(),
                ));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Handles the inputs and sends the outputs. Returns how long the thread may sleep.
    fn turn(&mut self, served: &mut S) -> Result<Duration, Error> {
        let participant = served.participant();
        let Some(link) = &mut self.link else {
            participant.advance(now())?;
            return Ok(participant.poll_timeout().saturating_sub(now()));
        };
        let mut count = 0;
        while count < EVENTS_PER_TURN {
            let Some(event) = link.member.dispatch(Some(Duration::ZERO))? else {
                break;
            };
            participant.handle_event(now(), event)?;
            count += 1;
        }
        participant.advance(now())?;
        link.send(participant)?;
        link.must_ask |= participant.group().poll_request(now());
        if link.ask(self.group, participant)? {
            participant.advance(now())?;
            link.send(participant)?;
        }
        let is_busy = link.is_asking || link.must_ask || link.held.is_some();
        let limit = if count == EVENTS_PER_TURN {
            Duration::ZERO
        } else if is_busy {
            RETRY
        } else {
            Duration::MAX
        };
        Ok(participant.poll_timeout().saturating_sub(now()).min(limit))
    }

    fn sleep(&self, time: Duration) -> Result<(), Error> {
        let mut polled = vec![PollFd::new(&self.shared.doorbell, PollFlags::IN)];
        polled.extend(
            self.link
                .as_ref()
                .map(|link| PollFd::from_borrowed_fd(link.member.as_fd(), PollFlags::IN)),
        );
        // The timeout of `poll` does not count a suspend.
        let time = Timespec::try_from(time.min(SLEEP_MAX)).unwrap_or_default();
        match poll(&mut polled, Some(&time)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(system(errno)),
        }
        if !polled[0].revents().is_empty() {
            let _ = rustix::io::read(&self.shared.doorbell, &mut [0; 8]);
        }
        Ok(())
    }
}

impl Link {
    fn open(instance: Option<&str>, group: GroupName) -> Result<Self, crate::Error> {
        // If the daemon restarts in between, the first connection is dead. So all answers come from the member's daemon.
        let member = cpg::Client::connect(instance)?;
        let status = Connection::open(crate::instance(instance).as_deref(), Service::Cpg)?;
        member.join_with(group, JOIN_INITIAL_TOTEM_CONF)?;
        Ok(Self {
            member,
            status,
            is_asking: false,
            must_ask: false,
            held: None,
        })
    }

    fn send(&mut self, participant: &mut dyn Participant) -> Result<(), crate::Error> {
        while let Some((guarantee, message)) = self
            .held
            .take()
            .or_else(|| participant.group().poll_message())
        {
            match self.member.try_multicast(guarantee, &message) {
                Err(crate::Error::WouldBlock) => {
                    self.held = Some((guarantee, message));
                    break;
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Requests the status if that is due. Returns whether an answer has come.
    fn ask(&mut self, group: GroupName, participant: &mut dyn Participant) -> Result<bool, Error> {
        let request = Request::GroupStatus { group: Some(group) };
        let mut patience = Duration::ZERO;
        if self.must_ask
            && self
                .status
                .requests
                .try_send(&request, Urgency::Other)
                .map_err(client)?
                == Sent::Yes
        {
            // A reply wakes no descriptor, and it usually comes at once.
            (self.must_ask, self.is_asking, patience) = (false, true, RETRY);
        }
        if !self.is_asking {
            return Ok(false);
        }
        let Some(reply) = self.status.replies.wait(patience).map_err(client)? else {
            return Ok(false);
        };
        self.is_asking = false;
        // This connection is told of each ring, too.
        while self.status.events.try_next().map_err(client)?.is_some() {}
        match message::Reply::decode(&request, reply).map_err(client)? {
            message::Reply::Cpg(message::cpg::Reply::GroupStatus(Ok(status))) => {
                self.member.check_alive()?;
                participant.group().handle_status(status);
            }
            message::Reply::Refused(CsError::TryAgain) => self.must_ask = true,
            _ => {
                return Err(Error::Failed(
                    "the daemon has no quorum provider, or is too old".to_owned(),
                ));
            }
        }
        Ok(true)
    }
}

/// The time since the boot. Unlike `Instant`, it counts a suspend.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

fn client(error: impl Into<crate::Error>) -> Error {
    error.into().into()
}

fn system(error: impl Into<io::Error>) -> Error {
    client(error.into())
}

fn closed() -> Error {
    Error::Failed("the handle is closed".to_owned())
}

const NAME_BYTES_MAX: usize = 100;
const EVENTS_PER_TURN: usize = 256;
const RECONNECT: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_millis(1);
const SLEEP_MAX: Duration = Duration::from_millis(500);
const LEAVE_MAX: Duration = Duration::from_secs(1);
