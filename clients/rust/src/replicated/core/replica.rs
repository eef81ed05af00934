//! One replica of a state machine.
//!
//! ```text
//!   membership change -> Ask -> Hello from each -+-> Start, by a replica that can prove that it has all committed entries
//!                                                +-> Fetch, if another replica is active -> Chunks
//!   active: entries (Safe) -> status of the group -> apply
//! ```
//!
//! If the daemon is still in the regular configuration after it has delivered an entry, every node of the ring has that entry, and
//! it is committed.

use std::{
    collections::{BTreeMap, VecDeque},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{
    Participant,
    group::{Group, GroupEvent, Process, decode},
    history::{Applied, Entry, Epoch, History, LogEnd, Nonce, ReplicaId},
};
use crate::{
    Guarantee,
    cpg::{self, Reason},
    replicated::{Error, Snapshot, StateMachine, Wait},
};

/// A state machine, and its part in the protocol.
pub struct Replica<M> {
    /// It has all committed commands up to some position.
    pub machine: M,
    id: ReplicaId,
    nonces: u64,
    group: Group,
    /// `None` until it has a state.
    history: Option<History>,
    standing: Standing,
    /// The ring sequence number of the latest epoch that it has heard of.
    newest: u64,
    /// The number of the voter set while it was last active.
    voter_set: Option<u64>,
    /// `None` after a membership change, until the first Ask.
    exchange: Option<Exchange>,
    has_asked: bool,
    /// When it last joined, or saw a member leave that may have a state.
    absence_since: Duration,
    /// The open call that forces it.
    forcing: Option<u64>,
    download: Option<Download>,
    /// How long a donor may send nothing. It grows, because the donor may need longer for each snapshot.
    donor_silence: Duration,
    uploads: VecDeque<Upload>,
    chunks_in_flight: usize,
    calls: Calls,
}

/// The encoded result of a command; empty for a read.
pub type Outcome = Result<Vec<u8>, Error>;

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
enum Standing {
    /// It may lack committed entries of its last epoch.
    Behind,
    /// It has been connected since it was active, so it has all of them.
    Intact,
    /// It follows an epoch of this ring.
    Active,
}

/// What the members have said since the last membership change.
#[derive(Default)]
struct Exchange {
    nonce: Nonce,
    hellos: BTreeMap<Process, Hello>,
    has_answered: bool,
    probe: Probe,
    has_proposed: bool,
    /// Only the first Start counts.
    is_started: bool,
}

/// A ring can stall. A join that was requested in time is ordered before a later safe message is delivered.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
enum Probe {
    #[default]
    Unsent,
    Sent,
    Delivered,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
struct Hello {
    id: ReplicaId,
    standing: Standing,
    end: Option<LogEnd>,
    /// It has seen every epoch that its node was in after the ring `joined`, and the last one was in the ring `newest`.
    joined: u64,
    newest: u64,
    /// Its node's votes in this voter set.
    voter_set: u64,
    votes: u32,
    is_forcing: bool,
}

#[derive(Deserialize, Serialize)]
enum Message {
    Ask(Nonce),
    Hello(Nonce, Hello),
    /// An entry. For a Start, `base` is the end of the log that it continues.
    Entry {
        epoch: Epoch,
        base: Option<LogEnd>,
        entry: Entry,
    },
    /// A piece of the length of the [`Applied`], that itself, and the snapshot. An empty one ends the transfer.
    Chunk(Nonce, ByteBuf),
    Probe(Nonce),
}

struct Download {
    transfer: Nonce,
    donor: Process,
    /// The events after the own Fetch: a message, or a leave. `None` before it.
    backlog: Option<Vec<(Process, Option<Bytes>)>>,
    backlog_bytes: usize,
    snapshot: Vec<u8>,
    expires: Duration,
}

struct Upload {
    transfer: Nonce,
    receiver: Process,
    part: Bytes,
    rest: Snapshot,
}

#[derive(Default)]
struct Calls {
    open: BTreeMap<u64, OpenCall>,
    /// The highest number that was sent in this epoch, and in any.
    sent: u64,
    ever_sent: u64,
    batches_in_flight: usize,
    done: VecDeque<(u64, Outcome)>,
}

struct OpenCall {
    command: Option<ByteBuf>,
    deadline: Duration,
    /// The members were told of its force.
    has_forced: bool,
}

impl<M: StateMachine> Replica<M> {
    /// A replica that is not connected. `id` must be random.
    pub fn new(id: u64, machine: M) -> Self {
        Self {
            machine,
            id,
            nonces: 0,
            group: Group::default(),
            history: None,
            standing: Standing::Behind,
            newest: 0,
            voter_set: None,
            exchange: None,
            has_asked: false,
            absence_since: Duration::ZERO,
            forcing: None,
            download: None,
            donor_silence: DONOR_SILENCE,
            uploads: VecDeque::new(),
            chunks_in_flight: 0,
            calls: Calls::default(),
        }
    }

    /// Submits an encoded command. Without one, the outcome says that the machine can be read. Numbers must grow from 1, and
    /// deadlines must not fall.
    pub fn submit(&mut self, number: u64, command: Option<Vec<u8>>, deadline: Duration) {
        self.calls.open.insert(
            number,
            OpenCall {
                command: command.map(ByteBuf::from),
                deadline,
                has_forced: false,
            },
        );
    }

    /// The next call that is complete.
    pub fn poll_outcome(&mut self) -> Option<(u64, Outcome)> {
        self.calls.done.pop_front()
    }

    /// Lets the members go on from the newest state that they have. It lasts while the latest call is open.
    pub fn force(&mut self) {
        let latest = self.calls.open.last_key_value().map(|(number, _)| *number);
        self.forcing = latest.filter(|_| self.standing != Standing::Active);
        self.answer_again();
    }

    /// Identifies the history that the machine has. It changes when a state is created or forced.
    pub fn generation(&self) -> Option<(u64, u64, u64)> {
        let Epoch {
            ring_seq,
            position,
            exchange,
        } = self.history.as_ref()?.applied.generation;
        Some((ring_seq, position, exchange.0))
    }

    fn answer_again(&mut self) {
        if let Some(exchange) = &mut self.exchange {
            exchange.has_answered = false;
        }
    }

    fn nonce(&mut self) -> Nonce {
        self.nonces += 1;
        (self.id, self.nonces)
    }

    fn end(&self) -> Option<LogEnd> {
        self.history.as_ref().map(History::end)
    }

    /// The epoch that it follows.
    fn epoch(&self) -> Option<Epoch> {
        self.end()
            .filter(|_| self.standing == Standing::Active)
            .map(|end| end.epoch)
    }

    fn activate(&mut self, history: History) {
        self.newest = history.end().epoch.ring_seq;
        self.voter_set = self.group.status().map(|status| status.voter_set);
        (self.history, self.standing, self.download) = (Some(history), Standing::Active, None);
        (self.forcing, self.group.is_urgent, self.donor_silence) = (None, true, DONOR_SILENCE);
        // It is a donor now.
        self.answer_again();
        (self.calls.sent, self.calls.batches_in_flight) = (0, 0);
    }

    fn on_message(&mut self, now: Duration, sender: Process, bytes: &Bytes) -> Result<(), Error> {
        let is_own = Some(sender) == self.group.me;
        // A process with another format must not end the replicas that have the state. Only a peer can add to their log.
        let is_stranger = |history: &History| !history.peers().values().any(|peer| *peer == sender);
        let message = match decode(sender, bytes) {
            Err(_) if self.history.as_ref().is_some_and(is_stranger) => return Ok(()),
            message => message?,
        };
        match message {
            Message::Ask(nonce) if self.exchange.is_none() => {
                self.exchange = Some(Exchange {
                    nonce,
                    ..Exchange::default()
                });
            }
            Message::Ask(_) => {}
            Message::Probe(nonce) => {
                if let Some(exchange) = self
                    .exchange
                    .as_mut()
                    .filter(|own| is_own && own.nonce == nonce)
                {
                    exchange.probe = Probe::Delivered;
                }
            }
            Message::Hello(nonce, hello) => {
                if let Some(exchange) = self
                    .exchange
                    .as_mut()
                    .filter(|exchange| exchange.nonce == nonce)
                {
                    exchange.hellos.insert(sender, hello);
                    if hello.standing == Standing::Active {
                        self.newest = self.newest.max(hello.newest);
                    }
                }
            }
            Message::Entry {
                epoch,
                base,
                entry: entry @ Entry::Start { .. },
            } => {
                self.on_start(sender, epoch, base, entry);
            }
            Message::Chunk(transfer, chunk) => {
                self.chunks_in_flight = self.chunks_in_flight.saturating_sub(usize::from(is_own));
                self.on_chunk(now, sender, transfer, &chunk)?;
            }
            Message::Entry { epoch, entry, .. } if Some(epoch) == self.epoch() => {
                let is_batch = is_own && matches!(entry, Entry::Commands { .. });
                self.calls.batches_in_flight = self
                    .calls
                    .batches_in_flight
                    .saturating_sub(usize::from(is_batch));
                self.append(sender, entry);
            }
            Message::Entry {
                entry: Entry::Fetch { transfer, .. },
                ..
            } if self
                .download
                .as_ref()
                .is_some_and(|download| download.transfer == transfer) =>
            {
                self.download
                    .iter_mut()
                    .for_each(|download| download.backlog = Some(Vec::new()));
            }
            Message::Entry { .. } => self.defer(sender, Some(bytes.clone())),
        }
        Ok(())
    }

    fn on_start(&mut self, sender: Process, epoch: Epoch, base: Option<LogEnd>, entry: Entry) {
        let is_valid =
            |exchange: &&mut Exchange| exchange.nonce == epoch.exchange && !exchange.is_started;
        let Some(exchange) = self.exchange.as_mut().filter(is_valid) else {
            return;
        };
        exchange.is_started = true;
        let is_peer =
            matches!(&entry, Entry::Start { peers, .. } if peers.values().any(|id| *id == self.id));
        if is_peer && base == self.end() {
            let mut history = self.history.take().unwrap_or_default();
            history.append(sender, entry);
            self.activate(history);
        } else {
            self.newest = epoch.ring_seq;
        }
    }

    fn append(&mut self, sender: Process, entry: Entry) {
        // Nobody waits for the other entries here.
        self.group.is_urgent |= self.group.me
            == Some(if let Entry::Fetch { donor, .. } = entry {
                donor
            } else {
                sender
            });
        if let Some(history) = &mut self.history {
            history.append(sender, entry);
        }
    }

    fn commit(&mut self) -> Result<(), Error> {
        let Some(history) = &mut self.history else {
            return Ok(());
        };
        while history
            .tail
            .front()
            .is_some_and(|(.., end)| end.count <= self.group.committed)
        {
            let Some(next) = history.tail.pop_front() else {
                break;
            };
            history.applied.apply(&mut self.machine, &next)?;
            match next {
                (_, Entry::Commands { from, commands, .. }, _) if from == self.id => {
                    for (number, command) in commands {
                        if self.calls.open.remove(&number).is_some() {
                            let result = if command.is_some() {
                                history.applied.result(from, number)
                            } else {
                                Some(&[][..])
                            };
                            let outcome = result
                                .map(<[u8]>::to_vec)
                                .ok_or(Error::OutcomeUnknown(Wait::Ring));
                            self.calls.done.push_back((number, outcome));
                        }
                    }
                }
                (receiver, Entry::Fetch { transfer, donor }, end)
                    if Some(donor) == self.group.me
                        && Some(end.epoch.ring_seq) == self.group.ring.map(|ring| ring.seq) =>
                {
                    let applied = postcard::to_stdvec(&history.applied)
                        .expect("it has only numbers and bytes");
                    let head = [&(applied.len() as u64).to_le_bytes()[..], &applied].concat();
                    // A snapshot cannot change the state. If it panics, an empty transfer ends the receiver, and not each donor in turn.
                    let (part, rest) =
                        catch_unwind(AssertUnwindSafe(|| (head.into(), self.machine.snapshot())))
                            .unwrap_or_else(|_| (Bytes::new(), Vec::new().into()));
                    self.uploads.retain(|upload| upload.receiver != receiver);
                    self.uploads.push_back(Upload {
                        transfer,
                        receiver,
                        part,
                        rest,
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Keeps an event that follows the snapshot.
    fn defer(&mut self, sender: Process, message: Option<Bytes>) {
        if let Some(Download {
            backlog: Some(backlog),
            backlog_bytes,
            ..
        }) = &mut self.download
        {
            *backlog_bytes += message.as_ref().map_or(0, Bytes::len);
            // A slice would keep the connection's buffer, with the chunks in it.
            backlog.push((
                sender,
                message.map(|message| Bytes::copy_from_slice(&message)),
            ));
        }
    }

    fn on_chunk(
        &mut self,
        now: Duration,
        sender: Process,
        transfer: Nonce,
        chunk: &[u8],
    ) -> Result<(), Error> {
        let Some(download) = self
            .download
            .as_mut()
            .filter(|download| download.transfer == transfer)
        else {
            return Ok(());
        };
        download.expires = now + self.donor_silence;
        download.snapshot.extend_from_slice(chunk);
        let Some(download) = self.download.take_if(|_| chunk.is_empty()) else {
            return Ok(());
        };
        let parts = download
            .snapshot
            .split_first_chunk()
            .and_then(|(length, rest)| {
                let (applied, state) =
                    rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
                Some((postcard::from_bytes::<Applied>(applied).ok()?, state))
            });
        let failed = |why: &dyn std::fmt::Display| {
            Error::Failed(format!(
                "cannot restore the state from node {}: {why}",
                sender.0
            ))
        };
        let (applied, state) = parts.ok_or_else(|| failed(&"its snapshot has failed"))?;
        let own = self
            .history
            .as_ref()
            .map(|history| history.applied.generation)
            .filter(|own| *own != Epoch::default());
        let is_other = own.is_some_and(|own| own != applied.generation);
        if is_other && self.forcing.is_none() {
            return Err(Error::StateLost);
        }
        self.machine
            .restore(state)
            .map_err(|error| failed(&error))?;
        if is_other {
            // Sending them again could apply them twice.
            while self
                .calls
                .open
                .first_key_value()
                .is_some_and(|(number, _)| *number <= self.calls.ever_sent)
            {
                self.calls.fail_first(Wait::Transfer);
            }
        }
        self.activate(History {
            applied,
            tail: VecDeque::new(),
        });
        for (sender, message) in download.backlog.unwrap_or_default() {
            match message {
                Some(message) => self.on_message(now, sender, &message)?,
                None => self.append(sender, Entry::Left),
            }
        }
        Ok(())
    }

    /// Asks, answers, and starts or joins an epoch.
    fn negotiate(&mut self, now: Duration) {
        if self
            .download
            .take_if(|download| download.expires <= now)
            .is_some()
        {
            self.donor_silence *= 2;
        }
        self.download
            .take_if(|download| download.backlog_bytes > BACKLOG_BYTES_MAX);
        let is_idle = self.standing != Standing::Active && self.download.is_none();
        let (status, end) = (self.group.status(), self.end());
        let Some(exchange) = &mut self.exchange else {
            if is_idle && self.group.ring.is_some() && !std::mem::replace(&mut self.has_asked, true)
            {
                let nonce = self.nonce();
                self.group.send(Guarantee::Agreed, &Message::Ask(nonce));
            }
            return;
        };
        // Without quorum, the status has no votes.
        let status = status.filter(|status| status.quorate_since.is_some());
        if (status.is_some() || !is_idle) && !std::mem::replace(&mut exchange.has_answered, true) {
            let (id, standing, joined, newest, is_forcing) = (
                self.id,
                self.standing,
                self.group.joined,
                self.newest,
                self.forcing.is_some(),
            );
            let (voter_set, votes) =
                status.map_or((0, 0), |status| (status.voter_set, status.votes));
            let hello = Hello {
                id,
                standing,
                end,
                joined,
                newest,
                voter_set,
                votes,
                is_forcing,
            };
            self.group
                .send(Guarantee::Agreed, &Message::Hello(exchange.nonce, hello));
            if let Some(call) = self
                .forcing
                .and_then(|number| self.calls.open.get_mut(&number))
            {
                call.has_forced = true;
            }
        }
        if !is_idle {
            return;
        }
        let active = exchange
            .hellos
            .iter()
            .filter(|(_, hello)| hello.standing == Standing::Active);
        let donors: Vec<_> = active
            .filter_map(|(process, hello)| Some((*process, hello.end?.epoch)))
            .collect();
        if !donors.is_empty() {
            // If a donor does not answer, the next attempt has another one.
            let transfer = self.nonce();
            let (donor, epoch) = donors[(transfer.1 % donors.len() as u64) as usize];
            self.group.send(
                Guarantee::Safe,
                &Message::Entry {
                    epoch,
                    base: None,
                    entry: Entry::Fetch { transfer, donor },
                },
            );
            let expires = now + self.donor_silence;
            self.download = Some(Download {
                transfer,
                donor,
                backlog: None,
                backlog_bytes: 0,
                snapshot: Vec::new(),
                expires,
            });
        } else if let Some(is_new) = self.may_start(now) {
            self.start(is_new);
        } else if self.has_waited(now) {
            if let Some(exchange) = self
                .exchange
                .as_mut()
                .filter(|exchange| exchange.probe == Probe::Unsent)
            {
                exchange.probe = Probe::Sent;
                self.group
                    .send(Guarantee::Safe, &Message::Probe(exchange.nonce));
            }
        }
    }

    /// Whether replicas that have lost their connections have had the time to return.
    fn has_waited(&self, now: Duration) -> bool {
        self.group.status().is_some_and(|status| {
            // `quiet_ms` also counts processes without a state, and some other groups.
            let quiet =
                Duration::from_millis(status.quiet_ms).max(now.saturating_sub(self.absence_since));
            status.is_complete && quiet.min(Duration::from_millis(status.stable_ms)) >= ABSENCE_MAX
        })
    }

    /// Whether this replica may start an epoch, and whether that begins a new generation.
    fn may_start(&self, now: Duration) -> Option<bool> {
        let exchange = self
            .exchange
            .as_ref()
            .filter(|exchange| !exchange.has_proposed && !exchange.is_started)?;
        let status = self.group.status()?;
        let (quorate_since, end) = (status.quorate_since?, self.end());
        let hellos = || exchange.hellos.values();
        let has_all = self.group.is_listed()
            && self
                .group
                .members
                .iter()
                .all(|member| exchange.hellos.contains_key(member));
        let is_newest = has_all && hellos().all(|hello| hello.end <= end);
        let forced = (is_newest && hellos().any(|hello| hello.is_forcing)).then_some(true);
        let lacks_none = exchange.probe == Probe::Delivered && self.has_waited(now);
        let Some((history, LogEnd { epoch, .. })) = self.history.as_ref().zip(end) else {
            return (is_newest && lacks_none).then_some(true).or(forced);
        };
        let is_latest = |newest| newest <= epoch.ring_seq;
        let is_intact = self.standing == Standing::Intact && is_latest(self.newest);
        // No other partition has had quorum since its epoch.
        let is_continuous = quorate_since <= epoch.ring_seq;
        // Every partition with quorum has had a replica that is here, and would have seen a later epoch.
        let witnesses = exchange.hellos.iter().filter(|(_, hello)| {
            hello.joined <= epoch.ring_seq
                && is_latest(hello.newest)
                && hello.voter_set == status.voter_set
        });
        let votes: BTreeMap<u32, u64> = witnesses
            .map(|((node, _), hello)| (*node, hello.votes.into()))
            .collect();
        let is_witnessed = self.voter_set == Some(status.voter_set)
            && votes.values().sum::<u64>() >= status.blocking_votes.into();
        // All replicas that could have gone on are here. And no other state was created while they were disconnected.
        let is_whole = is_newest
            && history
                .peers()
                .keys()
                .all(|id| hellos().any(|hello| hello.id == *id))
            && (lacks_none
                || hellos().any(|hello| {
                    hello.standing == Standing::Intact
                        && hello.end.is_some_and(|end| end.epoch == epoch)
                }));
        (is_intact && (is_continuous || is_witnessed) || is_whole)
            .then_some(false)
            .or(forced)
    }

    fn start(&mut self, is_new: bool) {
        let base = self.end();
        let (Some(exchange), Some(status)) = (&mut self.exchange, self.group.status()) else {
            return;
        };
        exchange.has_proposed = true;
        // A known peer follows even if its Hello is late.
        let known = self
            .history
            .iter()
            .flat_map(History::peers)
            .map(|(id, process)| (process, id));
        let mut peers: BTreeMap<_, _> = known
            .filter(|(process, _)| self.group.members.contains(process))
            .collect();
        for (process, hello) in &exchange.hellos {
            peers.remove(process);
            peers.extend((hello.end == base).then_some((*process, hello.id)));
        }
        let epoch = Epoch {
            ring_seq: status.ring.seq,
            position: status.position,
            exchange: exchange.nonce,
        };
        self.group.send(
            Guarantee::Safe,
            &Message::Entry {
                epoch,
                base,
                entry: Entry::Start {
                    epoch,
                    peers,
                    is_new,
                },
            },
        );
    }

    /// Sends commands and chunks.
    fn serve(&mut self, epoch: Epoch) {
        while let Some(entry) = self.calls.batch(self.id) {
            self.group.send(
                Guarantee::Safe,
                &Message::Entry {
                    epoch,
                    base: None,
                    entry,
                },
            );
        }
        while self.chunks_in_flight < CHUNKS_IN_FLIGHT {
            let Some(mut upload) = self.uploads.pop_front() else {
                break;
            };
            // After a panic, the receiver asks again. An end would let it restore a part of the state.
            let Ok(chunk) = catch_unwind(AssertUnwindSafe(|| upload.next_chunk())) else {
                continue;
            };
            let (transfer, is_last) = (upload.transfer, chunk.is_empty());
            self.uploads.extend((!is_last).then_some(upload));
            self.group
                .send(Guarantee::Agreed, &Message::Chunk(transfer, chunk.into()));
            self.chunks_in_flight += 1;
        }
    }

    /// The epoch has ended.
    fn suspend(&mut self) {
        if self.standing == Standing::Active {
            self.standing = Standing::Intact;
        }
        (self.exchange, self.has_asked, self.download) = (None, false, None);
        self.uploads.clear();
    }
}

impl<M: StateMachine> Participant for Replica<M> {
    fn group(&mut self) -> &mut Group {
        &mut self.group
    }

    fn handle_event(&mut self, now: Duration, event: cpg::Event) -> Result<(), Error> {
        match self.group.handle(event)? {
            GroupEvent::Message(sender, message) => self.on_message(now, sender, &message)?,
            GroupEvent::Ring => self.suspend(),
            GroupEvent::Members { joined, left } => {
                // If a member has got a state since its Hello, its donor is still here or has just left, too.
                let hellos = self.exchange.take().unwrap_or_default().hellos;
                let may_have_state =
                    |member| hellos.get(member).is_none_or(|hello| hello.end.is_some());
                if left.iter().any(|(member, _)| may_have_state(member))
                    || self.group.me.is_some_and(|me| joined.contains(&me))
                {
                    self.absence_since = now;
                }
                self.has_asked = false;
                // A Start must rest on a status that is later than the change.
                self.group.refresh();
                for (member, reason) in left {
                    self.uploads.retain(|upload| upload.receiver != member);
                    self.download.take_if(|download| download.donor == member);
                    match (reason, self.standing) {
                        // It may go on in another partition.
                        (Reason::NodeDown, _) => {}
                        (_, Standing::Active) => self.append(member, Entry::Left),
                        _ => self.defer(member, None),
                    }
                }
            }
        }
        Ok(())
    }

    fn handle_disconnect(&mut self, _: Duration) {
        self.suspend();
        (self.group, self.standing, self.chunks_in_flight) =
            (Group::default(), Standing::Behind, 0);
    }

    fn advance(&mut self, now: Duration) -> Result<(), Error> {
        self.commit()?;
        while self
            .calls
            .open
            .first_key_value()
            .is_some_and(|(_, call)| call.deadline <= now)
        {
            let wait = self.waits_for().unwrap_or(Wait::Ring);
            self.calls.fail_first(wait);
        }
        if self
            .forcing
            .take_if(|number| !self.calls.open.contains_key(number))
            .is_some()
        {
            self.answer_again();
        }
        self.negotiate(now);
        let active = self.end().filter(|_| self.standing == Standing::Active);
        // Quorum can end without a new ring. Commands would then only fill the logs.
        let may_send = self.group.waits_for().is_none();
        if let Some(end) = active {
            let status = self
                .group
                .status()
                .filter(|status| status.quorate_since.is_some());
            self.voter_set = status.map(|status| status.voter_set).or(self.voter_set);
            self.group.delivered = end.count;
            if may_send {
                self.serve(end.epoch);
            }
        }
        self.group.set_interval(match active {
            Some(end) if end.count > self.group.committed => STATUS_UNCOMMITTED,
            Some(_) if may_send => STATUS_ACTIVE,
            _ => STATUS_WAITING,
        });
        Ok(())
    }

    fn poll_timeout(&self) -> Duration {
        let call = self
            .calls
            .open
            .first_key_value()
            .map(|(_, call)| call.deadline);
        let download = self.download.as_ref().map(|download| download.expires);
        call.into_iter()
            .chain(download)
            .fold(self.group.request_due(), Duration::min)
    }

    fn waits_for(&self) -> Option<Wait> {
        let wait = self.group.waits_for();
        if wait.is_some() || self.standing == Standing::Active {
            return wait;
        }
        if self.download.is_some() {
            return Some(Wait::Transfer);
        }
        let Some(Exchange { hellos, .. }) = &self.exchange else {
            return Some(Wait::Ring);
        };
        let silent = self
            .group
            .members
            .iter()
            .filter(|member| !hellos.contains_key(member));
        self.group
            .awaited(silent)
            .or(Some(if hellos.values().any(|hello| hello.end.is_some()) {
                Wait::Replicas
            } else if self.group.status().is_some_and(|status| status.is_complete) {
                Wait::Ring
            } else {
                Wait::Nodes
            }))
    }
}

impl Upload {
    /// Empty at the end.
    fn next_chunk(&mut self) -> Vec<u8> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES {
            if self.part.is_empty() {
                let Some(part) = self.rest.next() else { break };
                self.part = part.into();
            }
            chunk.extend_from_slice(
                &self
                    .part
                    .split_to(self.part.len().min(CHUNK_BYTES - chunk.len())),
            );
        }
        chunk
    }
}

impl Calls {
    /// The next calls that were not sent in this epoch. They wait while batches are on their way, so batches grow with the load.
    fn batch(&mut self, from: ReplicaId) -> Option<Entry> {
        let settled = *self
            .open
            .first_key_value()
            .filter(|_| self.batches_in_flight < BATCHES_IN_FLIGHT)?
            .0;
        let (mut commands, mut bytes) = (Vec::new(), 0);
        for (number, call) in self.open.range(self.sent + 1..) {
            bytes += call.command.as_ref().map_or(0, |command| command.len()) + 16;
            if bytes > BATCH_BYTES && !commands.is_empty() {
                break;
            }
            commands.push((*number, call.command.clone()));
        }
        self.sent = commands.last()?.0;
        let sent_before = self.ever_sent;
        self.ever_sent = sent_before.max(self.sent);
        self.batches_in_flight += 1;
        Some(Entry::Commands {
            from,
            settled,
            sent_before,
            commands,
        })
    }

    fn fail_first(&mut self, wait: Wait) {
        let Some((number, call)) = self.open.pop_first() else {
            return;
        };
        let is_unknown = call.has_forced || call.command.is_some() && number <= self.ever_sent;
        self.done.push_back((
            number,
            Err(if is_unknown {
                Error::OutcomeUnknown(wait)
            } else {
                Error::Unavailable(wait)
            }),
        ));
    }
}

const BATCH_BYTES: usize = 256 << 10;
const BATCHES_IN_FLIGHT: usize = 2;
/// Commands of the donor wait behind the chunks that are on their way.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT: usize = 4;
/// A transfer starts again if more entries come meanwhile, or if the donor sends nothing for this long.
const BACKLOG_BYTES_MAX: usize = 1 << 30;
const DONOR_SILENCE: Duration = Duration::from_secs(10);
/// A replica counts as ended if it is not in the group for this long while all nodes are in the ring.
const ABSENCE_MAX: Duration = Duration::from_secs(1);
/// The intervals at which it requests the status.
const STATUS_UNCOMMITTED: Duration = Duration::from_millis(10);
const STATUS_WAITING: Duration = Duration::from_millis(50);
const STATUS_ACTIVE: Duration = Duration::from_secs(2);

#[cfg(test)]
#[test]
fn messages_of_earlier_releases_are_read() {
    use super::group::check_samples;

    let epoch = Epoch {
        ring_seq: 1,
        position: 14,
        exchange: (2, 3),
    };
    let end = Some(LogEnd {
        epoch,
        count: 4,
        digest: 5,
    });
    let hellos = [
        (Standing::Behind, 10),
        (Standing::Intact, 11),
        (Standing::Active, 12),
    ]
    .map(|(standing, id)| {
        Message::Hello(
            (6, 7),
            Hello {
                id,
                standing,
                end,
                joined: 8,
                newest: 9,
                voter_set: 15,
                votes: 13,
                is_forcing: true,
            },
        )
    });
    let entries = || {
        [
            Entry::Start {
                epoch,
                peers: [((6, 7), 8)].into(),
                is_new: true,
            },
            Entry::Commands {
                from: 6,
                settled: 7,
                sent_before: 10,
                commands: vec![(8, None), (9, Some(b"command".to_vec().into()))],
            },
            Entry::Fetch {
                transfer: (6, 7),
                donor: (8, 9),
            },
            Entry::Left,
        ]
    };
    let examples = [
        Message::Ask((1, 2)),
        Message::Chunk((1, 2), b"chunk".to_vec().into()),
        Message::Probe((1, 2)),
    ]
    .into_iter()
    .chain(hellos);
    let examples = examples.chain(entries().map(|entry| Message::Entry {
        epoch,
        base: end,
        entry,
    }));
    check_samples("clients/replica", &[0, 1], &examples.collect::<Vec<_>>());
    check_samples("clients/entries", &[1], &entries());
}

#[cfg(test)]
#[test]
fn a_command_that_is_sent_again_is_not_applied_twice_after_its_sender_was_forgotten() {
    use crate::replicated::core::{MapCommand, MapState};

    let (mut applied, mut map, mut count) = (Applied::default(), MapState::default(), 0);
    let mut write = |id, calls: &mut Calls, value: Option<&[u8]>| {
        if let Some(value) = value {
            let set = MapCommand::Set(ByteBuf::new(), Some(value.to_vec().into()));
            let command = postcard::to_stdvec(&set).ok().map(ByteBuf::from);
            calls.open.insert(
                calls.ever_sent + 1,
                OpenCall {
                    command,
                    deadline: Duration::MAX,
                    has_forced: false,
                },
            );
        }
        count += 1;
        let entry = (
            (1, 1),
            calls.batch(id).expect("a call is open"),
            LogEnd {
                count,
                ..LogEnd::default()
            },
        );
        applied.apply(&mut map, &entry).expect("it is valid");
        map.get(b"").map(<[u8]>::to_vec).unwrap_or_default()
    };
    let mut calls = Calls::default();
    write(0, &mut calls, Some(b"first"));
    for id in 1..=2000 {
        assert_eq!(
            write(id, &mut Calls::default(), Some(&id.to_le_bytes())),
            id.to_le_bytes()
        );
    }
    // A new epoch begins before the sender has seen the commit.
    (calls.sent, calls.batches_in_flight) = (0, 0);
    assert_eq!(write(0, &mut calls, None), 2000u64.to_le_bytes());
    assert_eq!(write(0, &mut calls, Some(b"last")), b"last");
}
