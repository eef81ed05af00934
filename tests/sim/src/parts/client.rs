//! A simulated cpg client: it joins one group, sends messages, and records its notifications.
//!
//! It behaves like libcpg over shared memory. It checks the flow control before a multicast,
//! handles `TRY_AGAIN`, sends large messages in fragments, and reassembles fragments.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Event, Reply, Request,
    cpg::{self, ATOMIC_MESSAGE_BYTES_MAX, Fragment, GroupName, JOIN_INITIAL_TOTEM_CONF, Reason},
};
use protocol::ring::Guarantee;
use services::executive::FlowControl;

use crate::{
    history::{History, Process, RingName, What},
    workload::Workload,
};

/// The state of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    /// It has not sent its join yet.
    New,
    /// It has sent its join and waits for the reply.
    Joining,
    /// The reply was OK, but the join has not been delivered yet.
    Accepted,
    /// It is a member of the group.
    Joined,
    /// It will leave after it has sent all its messages.
    Departing,
    /// It has sent its request to leave.
    Leaving,
    /// It is disconnected.
    Gone,
}

/// An entry of a client's request ring.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The request itself.
    pub request: Request,
    /// The number of the message that this request completes.
    pub message: Option<u64>,
}

/// The client's next step after a reply or an event.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Next {
    /// No step is necessary.
    Wait,
    /// It may have requests to send now.
    Act,
    /// The request was refused for now. The client repeats it later.
    Retry,
    /// Its leave was delivered, so it closes the connection.
    Close,
}

/// An outgoing message that is sent in fragments.
#[derive(Debug)]
struct Partial {
    number: u64,
    guarantee: u32,
    payload: Bytes,
    sent: usize,
    waiting: bool,
}

/// An incoming message of which some fragments are missing.
#[derive(Debug, Default)]
struct Assembly {
    bytes: Vec<u8>,
    straddled: bool,
}

/// One connection and its client.
#[derive(Debug)]
pub struct Client {
    /// Identifies the connection.
    pub id: ClientId,
    /// Index of the client's node.
    pub node: usize,
    /// The client's process id.
    pub pid: u32,
    /// The group that the client joins.
    pub group: GroupName,
    /// The current state.
    pub state: State,
    /// Messages that the client sends automatically.
    pub workload: Option<Workload>,
    /// The client only records rings and never sends.
    pub watcher: bool,
    /// Bytes in the request ring that the node has not read.
    pub queued_bytes: usize,
    /// The last ring that the client was notified of, with its members.
    pub ring: Option<(RingName, Vec<u32>)>,
    /// The last group view that the client was notified of.
    pub view: Vec<Process>,
    outbox: VecDeque<(usize, Guarantee)>,
    partial: Option<Partial>,
    assemblies: BTreeMap<Process, Assembly>,
}

impl Client {
    /// A client that has just connected.
    pub fn new(id: ClientId, node: usize, pid: u32, group: GroupName, watcher: bool) -> Self {
        Self {
            id,
            node,
            pid,
            group,
            state: State::New,
            workload: None,
            watcher,
            queued_bytes: 0,
            ring: None,
            view: Vec::new(),
            outbox: VecDeque::new(),
            partial: None,
            assemblies: BTreeMap::new(),
        }
    }

    /// Queues a message of this size.
    pub fn wants(&mut self, len: usize, guarantee: Guarantee) {
        self.outbox.push_back((len, guarantee));
    }

    /// The number of messages that are not sent completely.
    pub fn backlog(&self) -> usize {
        self.outbox.len() + usize::from(self.partial.is_some())
    }

    /// Makes the client leave after it has sent its messages.
    pub fn departs(&mut self) {
        if matches!(self.state, State::Joined | State::Accepted) {
            self.state = State::Departing;
        }
    }

    /// The next request, if there is one and flow control permits it.
    pub fn poll_request(&mut self, flow: FlowControl, history: &mut History) -> Option<Asked> {
        if self.queued_bytes >= REQUEST_RING_BYTES {
            return None;
        }
        let asked = match self.state {
            State::New => {
                self.state = State::Joining;
                let (group, pid) = (Some(self.group), self.pid);
                let join = cpg::Request::Join {
                    group,
                    pid,
                    flags: JOIN_INITIAL_TOTEM_CONF,
                };
                Asked {
                    request: Request::Cpg(join),
                    message: None,
                }
            }
            State::Accepted | State::Joined => self.message(flow, history)?,
            State::Departing if self.backlog() > 0 => self.message(flow, history)?,
            State::Departing => {
                self.state = State::Leaving;
                history.saw(self.id, What::LeaveAsked);
                let leave = cpg::Request::Leave {
                    group: Some(self.group),
                    pid: self.pid,
                };
                Asked {
                    request: Request::Cpg(leave),
                    message: None,
                }
            }
            State::Joining | State::Leaving | State::Gone => return None,
        };
        self.queued_bytes += request_bytes(&asked.request);
        Some(asked)
    }

    /// The node has read a request from the ring.
    pub fn taken(&mut self, request: &Request) {
        self.queued_bytes = self.queued_bytes.saturating_sub(request_bytes(request));
    }

    /// Handles a reply of the node.
    pub fn handle_reply(&mut self, reply: &Reply, history: &mut History) -> Next {
        if self.state == State::Gone {
            return Next::Wait;
        }
        match reply {
            Reply::Cpg(cpg::Reply::Join(CsError::Ok)) => {
                history.saw(self.id, What::JoinAccepted);
                if self.state == State::Joining {
                    self.state = State::Accepted;
                }
                Next::Act
            }
            Reply::Cpg(cpg::Reply::Join(CsError::TryAgain)) | Reply::Refused(CsError::TryAgain)
                if self.state == State::Joining =>
            {
                self.state = State::New;
                Next::Retry
            }
            Reply::Cpg(cpg::Reply::Leave(CsError::TryAgain | CsError::Busy))
            | Reply::Refused(CsError::TryAgain)
                if self.state == State::Leaving =>
            {
                self.state = State::Departing;
                Next::Retry
            }
            Reply::Cpg(cpg::Reply::Leave(CsError::Ok)) => Next::Wait,
            Reply::Cpg(cpg::Reply::PartialMulticast(result)) => {
                self.fragment_answered(*result, history)
            }
            Reply::Refused(CsError::TryAgain) if self.partial.is_some() => {
                self.fragment_answered(CsError::TryAgain, history)
            }
            unexpected => panic!(
                "c{} in state {:?} was answered {unexpected:?}",
                self.id.0, self.state
            ),
        }
    }

    /// Handles an event that the node sent.
    pub fn handle_event(&mut self, event: Event, history: &mut History) -> Next {
        let event = match event {
            Event::Cpg(event) => event,
            Event::CpgLong(event) => event.joined(),
            _ => panic!("c{} is a cpg client and received {event:?}", self.id.0),
        };
        if self.state == State::Gone {
            return Next::Wait;
        }
        match event {
            cpg::Event::Deliver {
                nodeid,
                pid,
                message,
                ..
            } => {
                history.delivered(self.id, Process { node: nodeid, pid }, &message, false);
                Next::Wait
            }
            cpg::Event::PartialDeliver {
                nodeid,
                pid,
                kind,
                fragment,
                message_bytes,
                ..
            } => {
                self.fragment_delivered(
                    Process { node: nodeid, pid },
                    kind,
                    &fragment,
                    message_bytes,
                    history,
                );
                Next::Wait
            }
            cpg::Event::ConfigurationChange {
                members,
                joined,
                left,
                ..
            } => self.changed(&members, &joined, &left, history),
            cpg::Event::TotemConfigurationChange { ring, members } => {
                let name = RingName {
                    seq: ring.seq,
                    rep: ring.nodeid,
                };
                self.ring = Some((name, members.clone()));
                history.saw(
                    self.id,
                    What::Totem {
                        ring: name,
                        members,
                    },
                );
                Next::Wait
            }
        }
    }

    /// The next multicast or fragment.
    fn message(&mut self, flow: FlowControl, history: &mut History) -> Option<Asked> {
        if flow != FlowControl::Open {
            return None;
        }
        if self.partial.is_none() {
            let (len, guarantee) = self.outbox.pop_front()?;
            let (number, payload) = history.made(self.id, guarantee, len);
            // cpg has four guarantees: unordered, fifo and agreed are all delivered as agreed.
            let guarantee = match guarantee {
                Guarantee::Safe => 3,
                Guarantee::Agreed => u32::try_from(number % 3).expect("below three"),
            };
            if len <= ATOMIC_MESSAGE_BYTES_MAX {
                let request = Request::Cpg(cpg::Request::Multicast {
                    guarantee,
                    message: payload,
                });
                return Some(Asked {
                    request,
                    message: Some(number),
                });
            }
            self.partial = Some(Partial {
                number,
                guarantee,
                payload,
                sent: 0,
                waiting: false,
            });
        }
        self.fragment()
    }

    fn fragment(&mut self) -> Option<Asked> {
        let partial = self.partial.as_mut().filter(|partial| !partial.waiting)?;
        let end = (partial.sent + ATOMIC_MESSAGE_BYTES_MAX).min(partial.payload.len());
        let kind = match (partial.sent, end == partial.payload.len()) {
            (0, _) => Fragment::First,
            (_, true) => Fragment::Last,
            (_, false) => Fragment::Continued,
        };
        let fragment = partial.payload.slice(partial.sent..end);
        partial.sent = end;
        partial.waiting = true;
        let message_bytes = u32::try_from(partial.payload.len()).expect("payloads are small");
        let (guarantee, kind) = (partial.guarantee, Some(kind));
        let request = cpg::Request::PartialMulticast {
            guarantee,
            message_bytes,
            kind,
            fragment,
        };
        let message = (end == partial.payload.len()).then_some(partial.number);
        Some(Asked {
            request: Request::Cpg(request),
            message,
        })
    }

    /// Continues with the next fragment, or gives the message up after an error, as libcpg does.
    fn fragment_answered(&mut self, result: CsError, history: &mut History) -> Next {
        let Some(partial) = self.partial.as_mut() else {
            return Next::Wait;
        };
        partial.waiting = false;
        let complete = partial.sent == partial.payload.len();
        if complete {
            history.answered(self.id, partial.number, result);
        }
        match result {
            CsError::Ok if complete => self.partial = None,
            CsError::Ok => {}
            CsError::TryAgain | CsError::Interrupt => self.partial = None,
            unexpected => panic!("c{}: a fragment was answered {unexpected}", self.id.0),
        }
        Next::Act
    }

    fn fragment_delivered(
        &mut self,
        from: Process,
        kind: Fragment,
        fragment: &[u8],
        message_bytes: u32,
        history: &mut History,
    ) {
        if kind == Fragment::First {
            self.assemblies.insert(from, Assembly::default());
        }
        let Some(assembly) = self.assemblies.get_mut(&from) else {
            return;
        };
        assembly.bytes.extend_from_slice(fragment);
        if kind == Fragment::Last
            && let Some(assembly) = self.assemblies.remove(&from)
        {
            assert_eq!(
                assembly.bytes.len(),
                message_bytes as usize,
                "c{}: fragments add up",
                self.id.0
            );
            history.delivered(self.id, from, &assembly.bytes, assembly.straddled);
        }
    }

    fn changed(
        &mut self,
        members: &[cpg::Address],
        joined: &[cpg::Address],
        left: &[cpg::Address],
        history: &mut History,
    ) -> Next {
        let processes =
            |list: &[cpg::Address]| list.iter().map(|entry| Process::from(*entry)).collect();
        let reasons = |list: &[cpg::Address]| -> Vec<(Process, Reason)> {
            list.iter()
                .map(|entry| (Process::from(*entry), entry.reason))
                .collect()
        };
        let (joined, left) = (reasons(joined), reasons(left));
        self.view = processes(members);
        history.saw(
            self.id,
            What::View {
                members: self.view.clone(),
                joined: joined.clone(),
                left: left.clone(),
            },
        );
        for assembly in self.assemblies.values_mut() {
            assembly.straddled = true;
        }
        for (gone, _) in &left {
            self.assemblies.remove(gone);
        }
        let me =
            |list: &[(Process, Reason)]| list.iter().any(|(process, _)| process.pid == self.pid);
        if me(&left) {
            return Next::Close;
        }
        if me(&joined) && matches!(self.state, State::Joining | State::Accepted) {
            self.state = State::Joined;
        }
        Next::Act
    }
}

/// The space of a request in the ring, in bytes.
fn request_bytes(request: &Request) -> usize {
    let payload = match request {
        Request::Cpg(cpg::Request::Multicast { message, .. }) => message.len(),
        Request::Cpg(cpg::Request::PartialMulticast { fragment, .. }) => fragment.len(),
        _ => 0,
    };
    payload + 200
}

/// The size of libqb's request ring for a cpg connection.
const REQUEST_RING_BYTES: usize = 1 << 20;
