//! An IPC server that simulates a small cluster: three nodes with two links, node 3 is lost.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Write as _},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    process::Output,
    sync::{Arc, Mutex},
    thread,
};

use api::{Members, NodeState};
use ipc::{
    message::{
        ClientId, CsError, Event, Reply, Request, RingId, Service,
        cfg::{self, Interface, LinkStatus, NodeStatus},
        cmap::{self, Change, Found, Key, MapId, Text, Value},
        cpg, quorum, votequorum,
    },
    server::{AccessRules, Input, Limits, Server, ServerSettings, Transport},
};

use crate::running::Running;

/// The simulated state, and the commands that were received.
pub(crate) struct Daemon {
    server: Server,
    instance: String,
    pub(crate) map: BTreeMap<String, Value>,
    /// What the admin API answers, except for `quorate`.
    pub(crate) admin: Members,
    /// The outcome of all its commands.
    pub(crate) outcome: Result<(), api::Error>,
    served: Arc<Mutex<Served>>,
    pub(crate) quorate: bool,
    pub(crate) device: Option<votequorum::DeviceName>,
    /// The node that has registered it.
    pub(crate) device_node: u32,
    /// The result of all commands.
    pub(crate) answer: CsError,
    /// The received commands, in order.
    pub(crate) commands: Vec<Request>,
    /// Iterations, each with its remaining keys.
    walks: BTreeMap<(ClientId, u64), Vec<Key>>,
    trackers: Vec<(ClientId, String, bool)>,
}

impl Daemon {
    pub(crate) fn new(name: &str) -> Self {
        let instance = format!("tools_{name}_{}", std::process::id());
        let mut server = Server::bind(ServerSettings {
            services: Service::ALL.to_vec(),
            instance: Some(instance.clone()),
            transport: Transport::SharedMemory,
            rules: AccessRules::default(),
            limits: Limits::default(),
        })
        .expect("the name is ours");
        server.set_accepting(true);
        Self {
            admin: Members {
                local: state(1),
                others: vec![state(2)],
                missing: Vec::new(),
            },
            outcome: Ok(()),
            served: serve_admin(&instance),
            server,
            instance,
            map: map(),
            quorate: true,
            device: None,
            device_node: 1,
            answer: CsError::Ok,
            commands: Vec::new(),
            walks: BTreeMap::new(),
            trackers: Vec::new(),
        }
    }

    /// Runs a tool and answers its requests until it ends.
    pub(crate) fn tool(&mut self, program: &str, arguments: &[&str]) -> Output {
        self.admin.local.view.is_quorate = self.quorate;
        let mut served = self.served.lock().expect("no panic");
        (served.members, served.outcome, served.map) = (
            self.admin.clone(),
            self.outcome.clone().err(),
            self.map.clone(),
        );
        drop(served);
        let tool = Running::start(program, &self.instance, arguments);
        self.serve(tool)
    }

    /// The number of connections so far.
    pub(crate) fn connections(&self) -> usize {
        let stats = self.server.stats();
        stats.clients.len() + stats.closed as usize
    }

    /// The commands that the admin API has received.
    pub(crate) fn received(&self) -> Vec<api::Command> {
        self.served.lock().expect("no panic").commands.clone()
    }

    /// Runs a tool with this standard input.
    pub(crate) fn tool_with(&mut self, program: &str, arguments: &[&str], input: &[u8]) -> Output {
        let mut tool = Running::start(program, &self.instance, arguments);
        tool.child
            .stdin
            .take()
            .expect("a pipe")
            .write_all(input)
            .expect("the tool reads");
        self.serve(tool)
    }

    fn serve(&mut self, mut tool: Running) -> Output {
        while let Some(inputs) = tool.inputs(&mut self.server) {
            for input in inputs {
                if let Input::Request { client, request } = input {
                    let reply = self.handle(client, request);
                    self.server.reply(client, &reply);
                }
            }
        }
        tool.output()
    }

    fn handle(&mut self, client: ClientId, request: Request) -> Reply {
        if let Request::Cfg(request) = &request
            && let Some(command) = request.command()
        {
            self.commands.push(Request::Cfg(request.clone()));
            return Reply::Cfg(cfg::Reply::Command(command, self.answer));
        }
        match request {
            Request::Cfg(request) => Reply::Cfg(cfg_reply(&request)),
            Request::Cmap(request) => Reply::Cmap(self.cmap(client, request)),
            Request::Cpg(request) => Reply::Cpg(cpg_reply(&request)),
            Request::Quorum(request) => Reply::Quorum(self.quorum(client, request)),
            Request::Votequorum(request) => Reply::Votequorum(self.votequorum(request)),
            other => panic!("a tool asked {other:?}"),
        }
    }

    fn quorum(&mut self, client: ClientId, request: quorum::Request) -> quorum::Reply {
        match request {
            quorum::Request::GetQuorate => quorum::Reply::GetQuorate {
                quorate: self.quorate,
            },
            quorum::Request::GetType => quorum::Reply::GetType(quorum::QuorumType::Set),
            quorum::Request::ModelGetType { .. } => {
                quorum::Reply::ModelGetType(Ok(quorum::QuorumType::Set))
            }
            quorum::Request::TrackStart { .. } => {
                let (ring, members) = (RING, [1, 2]);
                let list = quorum::Event::NodeListNotification {
                    ring,
                    members: members.into(),
                    joined: [].into(),
                    left: [].into(),
                };
                let quorum = quorum::Event::QuorumNotification {
                    quorate: self.quorate,
                    ring,
                    members: members.into(),
                };
                self.server.notify(client, &Event::Quorum(list));
                self.server.notify(client, &Event::Quorum(quorum));
                quorum::Reply::TrackStart(CsError::Ok)
            }
            other => panic!("a tool asked {other:?}"),
        }
    }

    fn votequorum(&mut self, request: votequorum::Request) -> votequorum::Reply {
        let votequorum::Request::GetInfo { nodeid } = request else {
            self.commands.push(Request::Votequorum(request));
            return votequorum::Reply::Status(self.answer);
        };
        let device = self
            .device
            .clone()
            .filter(|_| nodeid.max(1) == self.device_node);
        let flags = votequorum::InfoFlags::default()
            .with(votequorum::InfoFlags::QUORATE, self.quorate)
            .with(votequorum::InfoFlags::QDEVICE_REGISTERED, device.is_some());
        votequorum::Reply::GetInfo(Ok(votequorum::Info {
            nodeid: nodeid.max(1),
            state: votequorum::NodeState::Member,
            votes: 1,
            expected_votes: 3,
            highest_expected: 3,
            total_votes: 2,
            quorum: 2,
            flags,
            qdevice_votes: u32::from(device.is_some()),
            qdevice_name: device,
        }))
    }

    fn cmap(&mut self, client: ClientId, request: cmap::Request) -> cmap::Reply {
        use cmap::{Reply, Request};
        let text = |name: &cmap::Name| name.as_str().expect("text").to_owned();
        match request {
            Request::SetCurrentMap { map } => {
                assert_eq!(map, MapId::Stats as i32);
                Reply::SetCurrentMap(CsError::Ok)
            }
            Request::Get { key, .. } => {
                let value = self.map.get(&text(&key)).cloned();
                Reply::Get(value.map(Found::Value).ok_or(CsError::NotExist))
            }
            Request::Set { key, value } => {
                let (key, value) = (text(&key), value.expect("a value"));
                if ["internal_configuration.", "totem."]
                    .iter()
                    .any(|prefix| key.starts_with(prefix))
                {
                    return Reply::Set(CsError::Access);
                }
                let change = match self.map.insert(key.clone(), value.clone()) {
                    Some(old) => Change::Modified { old, new: value },
                    None => Change::Added(value),
                };
                self.tell(&key, &change);
                Reply::Set(CsError::Ok)
            }
            Request::Delete { key } => match self.map.remove(&text(&key)) {
                Some(old) => {
                    self.tell(&text(&key), &Change::Deleted(old));
                    Reply::Delete(CsError::Ok)
                }
                None => Reply::Delete(CsError::NotExist),
            },
            Request::IterInit { prefix } => {
                let prefix = text(&prefix);
                let keys = self.map.keys().rev().filter(|key| key.starts_with(&prefix));
                let keys = keys
                    .map(|key| Key::new(key.clone()).expect("a key"))
                    .collect();
                let handle = self.walks.len() as u64 + 1;
                self.walks.insert((client, handle), keys);
                Reply::IterInit(Ok(handle))
            }
            Request::IterNext { handle } => {
                let key = self.walks.get_mut(&(client, handle)).and_then(Vec::pop);
                Reply::IterNext(key.ok_or(CsError::NoSections).map(|key| {
                    let value = &self.map[key.as_str()];
                    cmap::Entry {
                        kind: value.kind(),
                        bytes: value.bytes() as u64,
                        key,
                    }
                }))
            }
            Request::IterFinalize { .. } => Reply::IterFinalize(CsError::Ok),
            Request::TrackAdd {
                name, track_type, ..
            } => {
                self.trackers
                    .push((client, text(&name), track_type & cmap::track::PREFIX != 0));
                // Two changes, so that the tool has something to print.
                for change in [Change::Added(Value::U32(1)), Change::Deleted(Value::U32(1))] {
                    self.tell("tr.one", &change);
                }
                Reply::TrackAdd(Ok(1))
            }
            other => panic!("a tool asked {other:?}"),
        }
    }

    fn tell(&mut self, key: &str, change: &Change) {
        for (client, name, is_prefix) in &self.trackers {
            if key == name || *is_prefix && key.starts_with(name.as_str()) {
                let key = Key::new(key.to_owned()).expect("a key");
                let event = cmap::Event {
                    instance: 0,
                    key,
                    change: change.clone(),
                };
                self.server.notify(*client, &Event::Cmap(event));
            }
        }
    }
}

/// What the thread of the admin API answers, and has received.
#[derive(Default)]
struct Served {
    members: Members,
    outcome: Option<api::Error>,
    map: BTreeMap<String, Value>,
    commands: Vec<api::Command>,
}

fn serve_admin(instance: &str) -> Arc<Mutex<Served>> {
    let address =
        SocketAddr::from_abstract_name(api::socket_name(Some(instance))).expect("a short name");
    let (listener, served) = (
        UnixListener::bind_addr(&address).expect("the name is ours"),
        Arc::default(),
    );
    let shared: Arc<Mutex<Served>> = Arc::clone(&served);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let head: String = (&mut reader)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let (mut served, mut status) = (shared.lock().expect("no panic"), "200 OK");
            let body = match head.split(' ').nth(1).unwrap_or_default() {
                "/v1/node" => serde_json::to_string(&served.members.local),
                "/v1/files" => serde_json::to_string(&served.members.local.host.files),
                "/v1/quorum" => {
                    let scenario = serde_json::Deserializer::from_reader(reader)
                        .into_iter()
                        .next();
                    serde_json::to_string(&prediction(&scenario.expect("a body").expect("JSON")))
                }
                "/v1/commands" => {
                    let command = serde_json::Deserializer::from_reader(reader)
                        .into_iter()
                        .next();
                    served
                        .commands
                        .push(command.expect("a body").expect("a command"));
                    status = if served.outcome.is_some() {
                        "409 Conflict"
                    } else {
                        status
                    };
                    serde_json::to_string(&served.outcome)
                }
                path => match path.strip_prefix("/v1/config/") {
                    Some(key) => serde_json::to_string(&served.map.get(key).map(Value::to_string)),
                    None => serde_json::to_string(&served.members),
                },
            };
            drop(write!(
                stream,
                "HTTP/1.1 {status}\r\n\r\n{}",
                body.expect("JSON")
            ));
        }
    });
    served
}

/// A plain majority of the three nodes.
fn prediction(scenario: &api::QuorumScenario) -> api::QuorumPrediction {
    let count = |members: Vec<u32>| api::PartitionVerdict {
        quorate: members.len() > 1,
        cause: if members.len() > 1 {
            api::QuorumCause::Majority
        } else {
            api::QuorumCause::VotesMissing
        },
        members,
        ..api::PartitionVerdict::default()
    };
    let nodes = [1, 2].iter().chain(&scenario.back).copied();
    let (lost, rest): (Vec<u32>, _) = nodes.partition(|node| scenario.lost.contains(node));
    api::QuorumPrediction {
        rest: count(rest),
        lost: (!lost.is_empty()).then(|| count(lost)),
        ..api::QuorumPrediction::default()
    }
}

/// The state of a member.
fn state(own: u32) -> NodeState {
    let node = |(id, name): (u32, &str)| {
        let link = |link: u8| api::Link {
            link,
            address: Some(([10, 77 + link, 0, id as u8], 5405).into()),
            is_up: id != 3,
            quality: api::Quality::Good,
            ..api::Link::default()
        };
        let links = (0..2).filter(|_| id != own).map(link).collect();
        let run = (id != 3).then_some(id.into());
        let addresses = vec![[10, 77, 0, id as u8].into()];
        (
            id,
            api::Node {
                name: Some(name.to_owned()),
                addresses,
                votes: 1,
                run,
                links,
                ..api::Node::default()
            },
        )
    };
    NodeState {
        node: own,
        run: own.into(),
        version: "1.0.0".to_owned(),
        view: api::View {
            is_quorate: true,
            ring: Some(RING),
            members: vec![1, 2],
        },
        ring: api::Ring {
            id: Some(RING),
            members: vec![1, 2],
            is_operational: true,
            ..api::Ring::default()
        },
        quorum: Some(api::Quorum {
            total: 2,
            expected: 3,
            needed: 2,
            cause: Some(api::QuorumCause::Majority),
            reason: Some("a majority of the votes is present".to_owned()),
            decisive: vec![1, 2],
            ..api::Quorum::default()
        }),
        nodes: (1..).zip(["alpha", "beta", "gamma"]).map(node).collect(),
        ..NodeState::default()
    }
}

/// Exit status, standard output and standard error.
pub(crate) fn outcome(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    (
        output.status.code().expect("no signal"),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// There are no process groups.
fn cpg_reply(request: &cpg::Request) -> cpg::Reply {
    match request {
        cpg::Request::IterationInitialize { .. } => cpg::Reply::IterationInitialize(Ok(1)),
        cpg::Request::IterationNext { .. } => cpg::Reply::IterationNext(Err(CsError::NoSections)),
        cpg::Request::IterationFinalize { .. } => cpg::Reply::IterationFinalize(CsError::Ok),
        other => panic!("a tool asked {other:?}"),
    }
}

fn cfg_reply(request: &cfg::Request) -> cfg::Reply {
    let address = |network: u8, nodeid: u32| [10, network, 0, nodeid as u8].into();
    match *request {
        cfg::Request::LocalGet => cfg::Reply::LocalGet { nodeid: 1 },
        cfg::Request::GetNodeAddrs {
            nodeid: nodeid @ 1..=3,
        } => cfg::Reply::GetNodeAddrs(Ok(vec![address(77, nodeid), address(78, nodeid)])),
        cfg::Request::GetNodeAddrs { .. } => cfg::Reply::GetNodeAddrs(Err(CsError::NotExist)),
        cfg::Request::NodeStatusGet { nodeid, .. } => {
            let connected = nodeid != 3;
            let link = |network| {
                let (source, destination) = (address(network, 1), address(network, nodeid));
                Some(LinkStatus {
                    connected,
                    mtu: 1446,
                    source,
                    destination,
                })
            };
            let links = vec![link(77), link(78)];
            cfg::Reply::NodeStatusGet(Ok(NodeStatus {
                nodeid,
                reachable: connected,
                links,
            }))
        }
        cfg::Request::RingStatusGet => {
            let interface = |number: u32| Interface {
                name: format!("{number} 10.{}.0.1", 77 + number),
                status: "n31".to_owned(),
            };
            cfg::Reply::RingStatusGet(vec![interface(0), interface(1)])
        }
        ref other => panic!("a tool asked {other:?}"),
    }
}

fn map() -> BTreeMap<String, Value> {
    let text = |text: &str| Value::String(Text::new(text.to_owned()));
    let mut map = BTreeMap::from([
        ("quorum.provider".to_owned(), text("corosync_votequorum")),
        ("runtime.votequorum.this_node_id".to_owned(), Value::U32(1)),
        ("totem.token".to_owned(), Value::U32(1000)),
        ("totem.transport".to_owned(), text("knet")),
    ]);
    for (position, name) in ["alpha", "beta", "gamma"].into_iter().enumerate() {
        map.insert(
            format!("nodelist.node.{position}.nodeid"),
            Value::U32(position as u32 + 1),
        );
        map.insert(format!("nodelist.node.{position}.name"), text(name));
        map.insert(
            format!("nodelist.node.{position}.ring0_addr"),
            text(&format!("10.77.0.{}", position + 1)),
        );
    }
    map
}

const RING: RingId = RingId { nodeid: 1, seq: 17 };
