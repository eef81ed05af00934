//! Clients of a whole node: requests of all services in any order, valid or invalid.
//!
//! Each input runs twice: as root, and as a user who may only `use` the cluster. That user must not
//! be able to end the daemon, or to keep root from ending it.

use std::collections::BTreeMap;

use ipc::message::{ClientId, Encode, Event, Incoming, Reply, Request, Service, cfg, cpg, evs};
use protocol::{BootId, Instant, RingSeq, crypto::Salt, ring::Boot};
use services::{
    Executive,
    executive::{ClientChange, ClientProcess, Done, Effect, NodeInput},
};

use crate::{input::Input, ipc_message::sized, memory};

/// Number of clients at the same time.
const CLIENTS: u64 = 4;

/// Memory limit for a node and its clients: several times the ring's send queue and the messages
/// that wait for it.
const MEMORY_MAX: usize = 64 << 20;

/// The services that clients connect to. The first and the fifth place are those of the first
/// inputs.
const SERVICES: [Service; 8] = [
    Service::Cpg,
    Service::Cmap,
    Service::Evs,
    Service::Quorum,
    Service::Cfg,
    Service::Votequorum,
    Service::Cpg,
    Service::Cmap,
];

/// Limit on the effects of one step. When a client ends, the few members of its group receive an
/// event.
const EFFECTS_MAX: usize = 1000;

/// The group root may use the cluster without a `uidgid` section.
const USER: ClientProcess = ClientProcess {
    pid: 4711,
    uid: 1000,
    gid: 0,
};

/// The groups by which the daemon recognises programs. The fuzzer would hardly find them.
const GROUPS: [&[u8]; 7] = [
    b"sbd:cluster\0",
    b"crmd\0",
    b"stonith-ng\0",
    b"dlm:controld\0",
    b"dlm:ls:x\0",
    b"pve_dcdb_v1\0",
    b"pve_kvstore_v1\0",
];

struct Node {
    executive: Executive,
    /// The process of all clients.
    process: ClientProcess,
    is_leaving: bool,
    now: Instant,
    /// The service and the number of each connected client.
    clients: [Option<(Service, ClientId)>; CLIENTS as usize],
    /// The number of pending replies of each client. The client libraries wait for a reply before
    /// they send the next request. Other clients may have several pending replies, because some
    /// requests take time.
    owed: BTreeMap<ClientId, usize>,
    next: u64,
    memory: usize,
}

/// Runs a cluster of one node, which has a ring at once.
pub fn run(bytes: &[u8]) {
    play(bytes, ClientProcess::ROOT);

    let mut node = play(bytes, USER);
    assert!(!node.is_leaving, "a user has ended the daemon");
    let state = node.executive.inspect().state(node.now);
    assert_eq!(state.fencing, Default::default());
    assert_eq!(state.pmxcfs_waits_for, [0; 0]);
    node.process = ClientProcess::ROOT;
    node.disconnect(0);
    let client = node.connect(0, Service::Cfg);
    node.owed.insert(client, 1);
    let stop = Request::Cfg(cfg::Request::TryShutdown { flags: 0 });
    node.handle(NodeInput::Request(client, stop));
    assert!(node.is_leaving, "root's shutdown was refused");
}

fn play(bytes: &[u8], process: ClientProcess) -> Node {
    let settings = crate::hostile_member::settings(1, 1);
    let memory = memory::live();
    let boot = Boot {
        id: BootId(1),
        seed: 1,
        entropy: Default::default,
        ring_seq: RingSeq(0),
    };
    let now = Instant::from_nanos(1);
    let executive = Executive::new(settings, boot, now);
    let mut node = Node {
        executive,
        process,
        is_leaving: false,
        now,
        clients: [None; CLIENTS as usize],
        owed: BTreeMap::new(),
        next: 1,
        memory,
    };
    node.drain();
    let mut input = Input(bytes);
    while !input.is_empty() {
        node.step(&mut input);
    }
    node
}

impl Node {
    fn step(&mut self, input: &mut Input<'_>) {
        let what = input.u8();
        let place = usize::from(what >> 6);
        match (what % 8, self.clients[place]) {
            (0, Some(_)) => self.disconnect(place),
            (7, _) => {
                if let Some((at, _)) = self.executive.poll_timeout() {
                    self.now = self.now.max(at);
                    self.handle(NodeInput::Timeout);
                }
            }
            (_, None) => {
                self.connect(place, SERVICES[usize::from(what >> 3 & 7)]);
            }
            (_, Some((service, client))) => self.request(place, service, client, input),
        }
    }

    fn handle(&mut self, input: NodeInput<'_, '_>) {
        self.executive.handle(self.now, input);
        self.drain();
    }

    fn connect(&mut self, place: usize, service: Service) -> ClientId {
        let client = ClientId(self.next);
        self.next += 1;
        self.clients[place] = Some((service, client));
        let joined = ClientChange::Joined(service, self.process);
        self.handle(NodeInput::Client(client, joined));
        client
    }

    fn disconnect(&mut self, place: usize) {
        if let Some((_, client)) = self.clients[place].take() {
            self.handle(NodeInput::Client(client, ClientChange::Gone));
        }
    }

    fn request(&mut self, place: usize, service: Service, client: ClientId, input: &mut Input<'_>) {
        let (id, shape) = (input.u8(), input.u8());
        let mut bytes = vec![0; 16];
        bytes[0] = id % 16;
        bytes.extend_from_slice(input.chunk());
        if shape & 0x80 == 0 {
            // Long enough for the fixed part of every request, and sometimes for a large payload.
            let len = bytes.len().max(288) << (shape % 12);
            bytes.resize(len, 0);
        }
        if id % 16 == 2 && shape & 0x40 == 0 && bytes.len() >= 40 {
            let len = u32::try_from(bytes.len() - 40).expect("short");
            bytes[32..36].copy_from_slice(&len.to_ne_bytes());
        }
        match Incoming::decode(service, sized(&bytes, 16, true)) {
            Ok(Incoming::Request(mut request)) => {
                if let Request::Cpg(cpg::Request::Join { group, .. }) = &mut request
                    && let Some(name) = GROUPS.get(usize::from(!id / 16))
                {
                    *group = cpg::GroupName::new(name);
                }
                let silent = !request.has_reply();
                // They wait for an ordered message, or for something that the daemon does.
                let later = matches!(
                    request,
                    Request::Votequorum(_)
                        | Request::Cpg(cpg::Request::PartialMulticast {
                            kind: Some(cpg::Fragment::Last),
                            ..
                        })
                        | Request::Evs(
                            evs::Request::MulticastJoined { .. }
                                | evs::Request::MulticastGroups { .. }
                        )
                        | Request::Cfg(
                            cfg::Request::TryShutdown { .. } | cfg::Request::ReloadConfig
                        )
                );
                let before = self.owed.get(&client).copied().unwrap_or(0);
                self.owed.insert(client, before + usize::from(!silent));
                self.handle(NodeInput::Request(client, request));
                let after = self.owed.get(&client).copied().unwrap_or(0);
                let connected = self.clients[place].is_some();
                assert!(
                    after <= before || later || !connected,
                    "{after} answers are owed, {before} were"
                );
            }
            // The IPC server handles these requests itself.
            Ok(Incoming::ZeroCopy(_)) => {}
            Err(_) => self.disconnect(place),
        }
    }

    /// Executes all effects that the node requests.
    fn drain(&mut self) {
        let mut effects = 0;
        while let Some(effect) = self.executive.poll_effect() {
            effects += 1;
            assert!(effects <= EFFECTS_MAX, "one step has no end");
            match effect {
                Effect::Transmit => self.executive.transmits(Salt::default()).clear(),
                Effect::StoreRingSeq(seq) => self
                    .executive
                    .handle(self.now, NodeInput::Done(Done::RingSeqStored(seq))),
                Effect::StoreVotes { record, .. } => {
                    self.executive
                        .handle(self.now, NodeInput::Done(Done::VotesStored(record)));
                }
                Effect::Reply { client, reply } => {
                    self.check_reply(client, &reply);
                    let owed = self.owed.get_mut(&client).filter(|owed| **owed > 0);
                    *owed.expect("a reply without a request") -= 1;
                }
                Effect::Notify { client, event } => self.check_event(client, &event),
                Effect::Disconnect { client, .. } => {
                    for place in &mut self.clients {
                        place.take_if(|(_, connected)| *connected == client);
                    }
                }
                Effect::Leaving | Effect::Evicted => self.is_leaving = true,
                _ => {}
            }
        }
        let held = memory::live().saturating_sub(self.memory);
        assert!(held <= MEMORY_MAX, "{held} bytes are held");
    }

    fn check_reply(&self, client: ClientId, reply: &Reply) {
        assert!(
            self.clients
                .iter()
                .flatten()
                .any(|&(_, connected)| connected == client),
            "it is gone"
        );
        let mut bytes = Vec::new();
        reply.encode(&mut bytes);
        assert_eq!(bytes.len(), reply.encoded_bytes());
    }

    fn check_event(&self, client: ClientId, event: &Event) {
        let to = self
            .clients
            .iter()
            .flatten()
            .find(|&&(_, connected)| connected == client);
        let &(service, _) = to.expect("it is gone");
        let mut bytes = Vec::new();
        event.encode(&mut bytes);
        assert_eq!(bytes.len(), event.encoded_bytes());
        let mut whole = event.clone();
        if let Event::CpgLong(long) = event {
            let mut joined = long.event.clone();
            if let cpg::Event::Deliver { message: first, .. }
            | cpg::Event::PartialDeliver {
                fragment: first, ..
            } = &mut joined
            {
                *first = [std::slice::from_ref(&*first), &long.rest]
                    .concat()
                    .concat()
                    .into();
            }
            whole = Event::Cpg(joined);
        }
        assert_eq!(
            Event::decode(service, bytes.into()),
            Ok(whole),
            "as the client reads it"
        );
    }
}
