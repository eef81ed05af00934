//! The server with other users of the machine: some may not connect, others may. None of them
//! delays the server or its other clients. Most of these tests need root, because they change to
//! other users.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{ErrorKind, IoSlice},
    mem::MaybeUninit,
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::mpsc,
    thread::JoinHandle,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    fs::{Gid, Uid},
    io::{Errno, retry_on_intr},
    net::{
        self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
        SocketFlags, SocketType, sockopt,
    },
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

use super::*;
use crate::{
    client::{Connection as Client, ConnectionError, Sent, Urgency},
    message::{Service, cmap, cpg::GroupName},
    setup::{Hello, HelloReply, abstract_address},
    shm::{ClientRings, RingPaths},
    socket::{ClientSockets, SocketNames},
};

/// A user who may not connect.
const OTHER_USER: u32 = 65_534;
/// A user whom the access rules permit.
const FRIEND: u32 = 43_210;
/// Longer than anything takes that does not hang.
const LONG: Duration = Duration::from_secs(10);

/// A cpg service that only tells the number of its node. It ends when it is dropped.
struct Running {
    instance: String,
    commands: mpsc::Sender<Command>,
    inputs: mpsc::Receiver<Input>,
    thread: Option<JoinHandle<()>>,
}

/// What the service's thread does between two polls. `false` ends it.
type Command = Box<dyn FnOnce(&mut Server) -> bool + Send>;

impl Running {
    fn start(test: &str, transport: Transport, limits: Limits) -> Self {
        Self::start_as(
            format!("u{}-{test}", std::process::id()),
            Service::Cpg,
            transport,
            limits,
        )
    }

    fn start_as(instance: String, service: Service, transport: Transport, limits: Limits) -> Self {
        let mut server = Server::bind(ServerSettings {
            services: vec![service],
            instance: Some(instance.clone()),
            transport,
            rules: AccessRules {
                uids: BTreeSet::from([FRIEND]),
                ..AccessRules::default()
            },
            limits,
        })
        .expect("the sockets are free");
        server.set_accepting(true);
        let (commands, received) = mpsc::channel::<Command>();
        let (sender, inputs) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut found = Vec::new();
            loop {
                if let Ok(command) = received.try_recv() {
                    if !command(&mut server) {
                        return;
                    }
                }
                let soon = Timespec {
                    tv_sec: 0,
                    tv_nsec: 1_000_000,
                };
                let _ = poll(
                    &mut [PollFd::from_borrowed_fd(server.as_fd(), PollFlags::IN)],
                    Some(&soon),
                );
                let _ = server.poll(&mut found);
                for input in found.drain(..) {
                    if let Input::Request { client, .. } = &input {
                        server.reply(*client, &Reply::Cpg(cpg::Reply::LocalGet { nodeid: 1 }));
                    }
                    // Some tests do not look at them.
                    let _ = sender.send(input);
                }
                server.flush();
            }
        });
        Self {
            instance,
            commands,
            inputs,
            thread: Some(thread),
        }
    }

    /// Runs `act` in the service's thread.
    fn with<T: Send + 'static>(&self, act: impl FnOnce(&mut Server) -> T + Send + 'static) -> T {
        let (done, wait) = mpsc::channel();
        let command: Command = Box::new(move |server| done.send(act(server)).is_ok());
        self.commands.send(command).expect("it runs");
        wait.recv_timeout(LONG).expect("the server does not hang")
    }

    /// Connects a client and waits until the server has it.
    fn join(&self) -> (Client, ClientId) {
        let client = open(&self.instance).expect("accepted");
        (client, self.joined())
    }

    /// The next client that the server has.
    fn joined(&self) -> ClientId {
        loop {
            if let Input::Joined { client, .. } = self.next() {
                return client;
            }
        }
    }

    fn next(&self) -> Input {
        self.inputs.recv_timeout(LONG).expect("an input")
    }

    /// Sends a client this number of messages, of 100 kB each.
    fn deliver(&self, client: ClientId, count: usize) {
        let event = Event::Cpg(cpg::Event::Deliver {
            group: GroupName::new(b"g").expect("short"),
            nodeid: 1,
            pid: 1,
            message: vec![0; 100_000].into(),
        });
        self.with(move |server| (0..count).for_each(|_| server.notify(client, &event)));
        wait_until("no event is deferred", || {
            self.with(|server| !server.is_behind())
        });
    }

    /// Sends a multicast, and waits until the server has accepted it.
    fn multicast(&self, client: &mut Client, bytes: usize) {
        let request = cpg::Request::Multicast {
            guarantee: 0,
            message: vec![0; bytes].into(),
        };
        let sent = client.requests.try_send(&request, Urgency::Multicast);
        assert_eq!(sent.expect("connected"), Sent::Yes);
        assert!(matches!(self.next(), Input::Request { .. }));
    }

    /// Whether flow control holds back the multicasts of any client.
    fn is_held(&self) -> bool {
        let clients = self.with(|server| server.stats().clients);
        clients.iter().any(|client| client.is_held)
    }

    fn gone(&self) -> (ClientId, GoneCause) {
        loop {
            if let Input::Gone { client, cause, .. } = self.next() {
                return (client, cause);
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.commands.send(Box::new(|_| false));
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(
            ended.is_none_or(|ended| ended.is_ok()) || std::thread::panicking(),
            "the server panicked"
        );
    }
}

/// One client may queue 39 messages of [`Running::deliver`], and all together 99.
fn small_queue() -> Limits {
    Limits {
        unread_bytes_max: 10_000_000,
        ..Limits::default()
    }
}

fn open(instance: &str) -> Result<Client, ConnectionError> {
    Client::open(Some(instance), Service::Cpg)
}

/// Whether the client gets an answer.
fn is_answered(client: &mut Client) -> bool {
    let sent = client
        .requests
        .try_send(&cpg::Request::LocalGet, Urgency::Other);
    matches!(sent, Ok(Sent::Yes)) && matches!(client.replies.wait(LONG), Ok(Some(_)))
}

/// Runs `act` in a thread of another user.
fn as_user<T: Send>(uid: u32, act: impl FnOnce() -> T + Send) -> T {
    let run = move || {
        let (user, group) = (Uid::from_raw(uid), Gid::from_raw(uid));
        set_thread_groups(&[]).expect("the test runs as root");
        set_thread_res_gid(group, group, group).expect("root can change its group");
        set_thread_res_uid(user, user, user).expect("root can change its user");
        act()
    };
    std::thread::scope(|scope| scope.spawn(run).join().expect("no panic"))
}

fn stream(flags: SocketFlags) -> OwnedFd {
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    socket.expect("a socket")
}

/// A socket that sends to the server's one for the requests of this client.
fn datagrams_to(client: &SocketNames) -> OwnedFd {
    let socket = net::socket_with(
        AddressFamily::UNIX,
        SocketType::DGRAM,
        SocketFlags::empty(),
        None,
    );
    let (socket, address) = (
        socket.expect("a socket"),
        abstract_address(&format!("{}-request", client.base)),
    );
    net::connect(&socket, &address.expect("short")).expect("it is bound");
    socket
}

/// Connects without waiting for room in the accept queue, as libqb does.
fn dial(instance: &str) -> Result<OwnedFd, Errno> {
    let socket = stream(SocketFlags::NONBLOCK);
    net::connect(&socket, &abstract_address(&format!("{instance}-cpg"))?)?;
    Ok(socket)
}

/// Sends a hello and waits for the answer. Does not open any file.
fn greet(socket: &OwnedFd) -> Option<HelloReply> {
    net::send(socket, &Hello::USUAL.encode(), SendFlags::NOSIGNAL).ok()?;
    let mut data = vec![0; HelloReply::BYTES];
    let wait = Timespec::try_from(LONG).ok()?;
    retry_on_intr(|| poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&wait))).ok()?;
    let (bytes, _) = net::recv(socket, &mut data[..], RecvFlags::WAITALL).ok()?;
    HelloReply::decode(&data[..bytes])
}

/// Connects over the socket transport, as far as the server's answer.
fn half_open(instance: &str) -> (OwnedFd, SocketNames) {
    let stream = dial(instance).expect("it listens");
    let Some(HelloReply::Granted {
        request, response, ..
    }) = greet(&stream)
    else {
        panic!("refused")
    };
    (
        stream,
        SocketNames {
            control: request,
            base: response,
        },
    )
}

/// The next event of a client of cpg.
fn next_event(client: &mut Client) -> Event {
    loop {
        if let Some(event) = client.events.try_next().expect("alive") {
            return Event::decode(Service::Cpg, event).expect("an event");
        }
        client
            .events
            .readiness()
            .wait(Some(LONG))
            .expect("a descriptor");
    }
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < LONG, "waiting for {what}");
        std::thread::yield_now();
    }
}

/// A connection that the kernel closes only after [`LINGER`]: there is no room for its last bytes.
/// The thread that closes the last copy waits.
struct Lingering {
    _listener: TcpListener,
    stream: TcpStream,
}

const LINGER: Duration = Duration::from_secs(20);

impl Lingering {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let stream =
            TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        stream.set_nonblocking(true).expect("a mode");
        while rustix::io::write(&stream, &[0; 65_536]).is_ok() {}
        stream.set_nonblocking(false).expect("a mode");
        sockopt::set_socket_linger(&stream, Some(LINGER)).expect("an option");
        Self {
            _listener: listener,
            stream,
        }
    }

    /// Sends the only copy along with these bytes.
    fn send(self, socket: impl AsFd, bytes: &[u8]) {
        let descriptors = [self.stream.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(
            control.push(SendAncillaryMessage::ScmRights(&descriptors)),
            "there is room"
        );
        if net::sendmsg(
            socket,
            &[IoSlice::new(bytes)],
            &mut control,
            SendFlags::empty(),
        )
        .is_err()
        {
            // From Linux 6.16 on, the kernel refuses it. Then this process has the last copy.
            sockopt::set_socket_linger(&self.stream, None).expect("an option");
        }
    }
}

#[test]
fn a_client_is_served_over_both_transports() {
    for transport in [Transport::SharedMemory, Transport::Socket] {
        let running = Running::start("served", transport, Limits::default());
        let (mut client, id) = running.join();
        assert!(is_answered(&mut client) && is_answered(&mut client));
        drop(client);
        assert_eq!(running.gone(), (id, GoneCause::Closed));
    }
}

#[test]
fn a_multicast_fails_once_the_server_has_disconnected_its_sender() {
    let running = Running::start("closing", Transport::SharedMemory, Limits::default());
    let (mut client, id) = running.join();
    running.multicast(&mut client, 10);
    running.with(move |server| server.disconnect(id));
    let request = cpg::Request::Multicast {
        guarantee: 0,
        message: vec![0; 10].into(),
    };
    let sent = client.requests.try_send(&request, Urgency::Multicast);
    assert!(sent.is_err(), "{sent:?}");
}

#[test]
fn files_lose_their_names_when_the_client_has_mapped_them() {
    let running = Running::start("names", Transport::SharedMemory, Limits::default());
    let socket = dial(&running.instance).expect("it listens");
    let Some(HelloReply::Granted {
        request,
        response,
        event,
        ..
    }) = greet(&socket)
    else {
        panic!("refused")
    };
    let file = PathBuf::from(format!("{event}-data"));
    assert!(file.exists());
    let rings = ClientRings::attach(&RingPaths {
        request,
        response,
        event,
    })
    .expect("mapped");
    running.joined();
    assert!(!file.exists() && !file.parent().expect("a directory").exists());
    drop((socket, rings));
    assert_eq!(running.gone().1, GoneCause::Closed);
}

#[test]
#[ignore = "needs root"]
fn rules_apply_to_the_next_connection() {
    let running = Running::start("rules", Transport::SharedMemory, Limits::default());
    let connect = || open(&running.instance).map(|mut client| is_answered(&mut client));
    let refused = as_user(OTHER_USER, connect);
    assert!(
        matches!(refused, Err(ConnectionError::Refused(Errno::ACCESS))),
        "{refused:?}"
    );
    let rules = AccessRules {
        gids: BTreeSet::from([OTHER_USER]),
        ..AccessRules::default()
    };
    running.with(|server| server.set_rules(rules));
    assert!(matches!(as_user(OTHER_USER, connect), Ok(true)));
    let friend = as_user(FRIEND, connect);
    assert!(
        matches!(friend, Err(ConnectionError::Refused(Errno::ACCESS))),
        "{friend:?}"
    );
}

#[test]
#[ignore = "needs root"]
fn descriptors_that_others_send_along_delay_nobody() {
    let running = Running::start("descriptors", Transport::SharedMemory, Limits::default());
    let (mut good, _) = running.join();
    let other_user = as_user(OTHER_USER, || dial(&running.instance));
    let other_user = other_user.expect("it listens");
    let friend = as_user(FRIEND, || open(&running.instance).expect("permitted"));
    let (first, second) = (Lingering::new(), Lingering::new());
    let start = Instant::now();
    first.send(&other_user, &Hello::USUAL.encode()[..5]);
    second.send(friend.events.readiness().stream(), &[0]);
    assert!(is_answered(&mut good));
    drop((other_user, friend));
    assert!(is_answered(&mut good));
    assert!(is_answered(&mut open(&running.instance).expect("accepted")));
    assert!(
        start.elapsed() < LINGER / 2,
        "it took {:?}",
        start.elapsed()
    );
}

#[test]
#[ignore = "needs root"]
fn descriptors_that_a_client_sends_to_its_socket_delay_nobody_when_it_is_gone() {
    let running = Running::start("datagrams", Transport::Socket, Limits::default());
    let start = Instant::now();
    let abuse = || {
        let (_stream, names) = half_open(&running.instance);
        Lingering::new().send(datagrams_to(&names), b"x");
    };
    as_user(FRIEND, abuse);
    // When the first one is served, the server has surely seen that the other client is gone.
    for _ in 0..2 {
        assert!(is_answered(&mut open(&running.instance).expect("accepted")));
    }
    assert!(
        start.elapsed() < LINGER / 2,
        "it took {:?}",
        start.elapsed()
    );
}

#[test]
#[ignore = "needs root"]
fn what_others_send_to_a_clients_socket_is_dropped() {
    // They can do that until the client has bound its own sockets.
    let running = Running::start("foreign", Transport::Socket, Limits::default());
    let (_stream, names) = as_user(FRIEND, || half_open(&running.instance));
    let send = || {
        let mut bytes = Vec::new();
        cpg::Request::LocalGet.encode(&mut bytes);
        net::send(datagrams_to(&names), &bytes, SendFlags::empty()).is_ok()
    };
    assert!(as_user(OTHER_USER, send));
    let own = cpg::Request::MembershipGet {
        group: GroupName::new(b"g"),
    };
    let attach = || {
        let mut sockets = ClientSockets::attach(&names).expect("they are the client's");
        sockets.requests.write(&own).expect("room");
        sockets
    };
    let _sockets = as_user(FRIEND, attach);
    let client = running.joined();
    assert_eq!(
        running.next(),
        Input::Request {
            client,
            request: Request::Cpg(own)
        }
    );
}

#[test]
#[ignore = "needs root"]
fn no_user_can_open_the_files_of_another_one() {
    let running = Running::start("files", Transport::SharedMemory, Limits::default());
    let connect = || {
        let socket = dial(&running.instance).expect("it listens");
        let Some(HelloReply::Granted { event, .. }) = greet(&socket) else {
            panic!("refused")
        };
        (socket, format!("{event}-data"))
    };
    let (_socket, file) = as_user(FRIEND, connect);
    let read = || File::open(&file).map(drop).map_err(|error| error.kind());
    assert_eq!(as_user(FRIEND, read), Ok(()));
    assert_eq!(as_user(OTHER_USER, read), Err(ErrorKind::PermissionDenied));
}

#[test]
#[ignore = "needs root"]
fn a_client_can_neither_list_nor_change_the_directories_of_clients() {
    // A user who lists a directory can hold its lock for as long as he wants. Nothing can then be
    // created or deleted there.
    let running = Running::start("directory", Transport::SharedMemory, Limits::default());
    let errors = as_user(FRIEND, || {
        let socket = dial(&running.instance).expect("it listens");
        let Some(HelloReply::Granted { event, .. }) = greet(&socket) else {
            panic!("refused")
        };
        let file = PathBuf::from(format!("{event}-data"));
        assert!(
            File::options().read(true).write(true).open(&file).is_ok(),
            "it is the client's"
        );
        let directory = file.parent().expect("a directory");
        let place = directory.parent().expect("a directory");
        let refused = [
            std::fs::read_dir(directory).map(drop),
            File::create(directory.join("new")).map(drop),
            std::fs::remove_file(&file),
            std::fs::read_dir(place).map(drop),
            File::create(place.join("new")).map(drop),
            std::fs::read_dir(place.join("..")).map(drop),
        ];
        refused.map(|result| result.expect_err("refused").kind())
    });
    assert_eq!(errors, [ErrorKind::PermissionDenied; 6]);
}

#[test]
#[ignore = "needs root"]
fn a_name_that_another_user_has_taken_is_waited_for() {
    // The other client accepts connections, lets them wait forever, or does not even listen.
    for (number, backlog) in [Some(8), Some(0), None].into_iter().enumerate() {
        let instance = format!("u{}-taken{number}", std::process::id());
        let address = abstract_address(&format!("{instance}-cpg")).expect("short");
        let squat = || {
            let socket = stream(SocketFlags::empty());
            net::bind(&socket, &address).expect("free");
            let waiting = backlog.map(|backlog| {
                net::listen(&socket, backlog).expect("bound");
                dial(&instance).expect("there is room for one")
            });
            (socket, waiting)
        };
        let squatter = as_user(OTHER_USER, squat);
        let running = Running::start_as(
            instance.clone(),
            Service::Cpg,
            Transport::SharedMemory,
            Limits::default(),
        );
        drop(squatter);
        wait_until("the free name", || match open(&running.instance) {
            Ok(mut client) => is_answered(&mut client),
            Err(ConnectionError::NotRunning(_)) => false,
            Err(error) => panic!("{error}"),
        });
    }
}

#[test]
#[ignore = "needs root"]
fn one_user_with_many_busy_clients_delays_no_other_user() {
    const CLIENTS: usize = 30;
    let running = Running::start("turns", Transport::SharedMemory, Limits::default());
    let connect = || [(); CLIENTS].map(|()| open(&running.instance).expect("permitted"));
    let mut friends = as_user(FRIEND, connect);
    let friend_ids = friends.each_ref().map(|_| running.joined());
    let (mut root, root_id) = running.join();
    // The service is paused until all clients have sent their requests.
    let (standing, stands) = mpsc::channel();
    let (go_on, waits) = mpsc::channel();
    let (done, read) = mpsc::channel();
    let command: Command = Box::new(move |server| {
        standing.send(()).expect("the test waits for it");
        waits.recv_timeout(LONG).expect("all have sent");
        let mut inputs = Vec::new();
        while server.poll(&mut inputs) {}
        done.send(inputs).is_ok()
    });
    running.commands.send(command).expect("it runs");
    stands.recv_timeout(LONG).expect("it is paused");
    for client in friends.iter_mut().chain([&mut root]) {
        for _ in 0..100 {
            let sent = client
                .requests
                .try_send(&cpg::Request::LocalGet, Urgency::Other);
            assert!(matches!(sent, Ok(Sent::Yes)));
        }
    }
    go_on.send(()).expect("it waits");
    let inputs = read.recv_timeout(LONG).expect("all are read");
    let client = |input: &Input| match input {
        Input::Request { client, .. } => Some(*client),
        _ => None,
    };
    let order: Vec<_> = inputs.iter().filter_map(client).collect();
    assert_eq!(order.len(), (CLIENTS + 1) * 100);
    let last = order
        .iter()
        .rposition(|client| *client == root_id)
        .expect("it was served");
    let before = order[..last]
        .iter()
        .filter(|client| friend_ids.contains(client))
        .count();
    assert!(
        before < 500,
        "{before} requests of one user came before the last of root's 100"
    );
}

#[test]
#[ignore = "needs root"]
fn the_user_with_the_most_unread_events_makes_room_not_the_client() {
    let limits = Limits {
        unread_bytes_max: 5_000_000,
        ..Limits::default()
    };
    let running = Running::start("users", Transport::SharedMemory, limits);
    let (_root, root_id) = running.join();
    let connect = || [(); 10].map(|()| open(&running.instance).expect("permitted"));
    let friends = as_user(FRIEND, connect);
    let friend_ids = friends.each_ref().map(|_| running.joined());
    running.with(move |server| {
        let group = GroupName::new(b"g").expect("short");
        let event = cpg::Event::Deliver {
            group,
            nodeid: 1,
            pid: 1,
            message: vec![0; 100_000].into(),
        };
        let event = Event::Cpg(event);
        let mut send = |client, count| (0..count).for_each(|_| server.notify(client, &event));
        // Ten events fit into a ring, so 20 are queued for root's client.
        send(root_id, 30);
        // 30 are queued for the friend's ten clients. The limit is reached with the last one.
        friend_ids.iter().for_each(|id| send(*id, 13));
    });
    let (client, cause) = running.gone();
    assert!(matches!(cause, GoneCause::UnreadLimit { .. }), "{cause}");
    assert!(
        friend_ids.contains(&client),
        "root's client has the most, but its user has fewer"
    );
}

/// A client with 20 queued events, which has sent much and has just read one.
fn slowed(running: &Running) -> (Client, ClientId) {
    let (mut client, id) = running.join();
    // Ten events fit into the ring.
    running.deliver(id, 31);
    running.multicast(&mut client, 100_000);
    // It stays a reader, however late the server looks.
    wait_until("the client is slowed down", || {
        next_event(&mut client);
        running.deliver(id, 1);
        running.is_held()
    });
    (client, id)
}

#[test]
fn a_client_that_is_slowed_down_and_stops_reading_may_send_again() {
    let running = Running::start("behind", Transport::SharedMemory, small_queue());
    let (mut client, _) = slowed(&running);
    // That is more than the server lets pass while the client is slowed down.
    for _ in 0..30 {
        wait_until("the client may send", || !running.is_held());
        running.multicast(&mut client, 100_000);
    }
}

#[test]
fn a_client_that_reads_is_slowed_down_before_it_has_made_room() {
    let running = Running::start("room", Transport::SharedMemory, small_queue());
    let (mut client, id) = running.join();
    let deliver = |bytes| {
        Event::Cpg(cpg::Event::Deliver {
            group: GroupName::new(b"g").expect("short"),
            nodeid: 1,
            pid: 1,
            message: vec![0; bytes].into(),
        })
    };
    // The large one fits only into a ring that is nearly empty.
    let small = std::iter::repeat_n(deliver(1_000), 200);
    let events = Vec::from_iter(small.chain([deliver(1_000_000)]));
    running.with(move |server| events.iter().for_each(|event| server.notify(id, event)));
    running.multicast(&mut client, 100_000);
    for _ in 0..100 {
        next_event(&mut client);
        let retries = || running.with(|server| server.stats().clients[0].send_retries);
        let before = retries();
        wait_until("the server has looked", || retries() > before);
        if running.is_held() {
            return;
        }
    }
    panic!("it is not slowed down");
}

#[test]
fn a_client_that_never_reads_is_refused_nothing_until_the_limit() {
    let running = Running::start("transfer", Transport::SharedMemory, small_queue());
    let (mut client, id) = running.join();
    for _ in 0..100 {
        running.multicast(&mut client, 100_000);
        running.deliver(id, 1);
    }
    running.deliver(id, 20);
    assert_eq!(
        running.gone(),
        (id, GoneCause::UnreadLimit { max: 10_000_000 })
    );
}

#[test]
fn cancelled_messages_do_not_fill_the_queue_and_the_others_stay_whole() {
    use cpg::Fragment::{Continued, First, Last};
    let running = Running::start("cancelled", Transport::SharedMemory, small_queue());
    let (mut client, id) = running.join();
    let fragment = |pid, kind, bytes| {
        Event::Cpg(cpg::Event::PartialDeliver {
            group: GroupName::new(b"g").expect("short"),
            nodeid: 1,
            pid,
            message_bytes: 1_800_000,
            kind,
            fragment: vec![7; bytes].into(),
        })
    };
    let sent = |pid, kind| fragment(pid, kind, 600_000);
    // The ring holds one fragment. Process 1 needs 21 attempts, which is more than twice the limit.
    let mut events = vec![sent(2, First), sent(2, Continued)];
    let mut expected = events.clone();
    for _ in 0..20 {
        events.extend([sent(1, First), sent(1, Continued)]);
        expected.extend([fragment(1, Continued, 0), fragment(1, Continued, 0)]);
    }
    let whole = [First, Continued, Last].map(|kind| sent(1, kind));
    let rest = [&whole[..], &[sent(2, Last)], &whole].concat();
    events.extend(rest.clone());
    expected.extend(rest);
    running.with(move |server| events.iter().for_each(|event| server.notify(id, event)));
    wait_until("no event is deferred", || {
        running.with(|server| !server.is_behind())
    });
    let unread = running.with(move |server| server.unread_events(id));
    assert_eq!(unread, expected.len() as u64);
    for (index, event) in expected.iter().enumerate() {
        assert!(next_event(&mut client) == *event, "event {index}");
    }
    let clients = running.with(|server| server.stats().clients);
    assert_eq!(clients[0].queued_bytes, 0);
}

#[test]
#[ignore = "needs root"]
fn a_user_who_only_watches_has_one_small_queue_for_all_connections() {
    let limits = Limits {
        watcher_bytes_max: 2_000_000,
        ..Limits::default()
    };
    let running = Running::start_as(
        format!("u{}-watcher", std::process::id()),
        Service::Cmap,
        Transport::SharedMemory,
        limits,
    );
    let connect = || {
        [(); 3].map(|()| Client::open(Some(&running.instance), Service::Cmap).expect("permitted"))
    };
    let friends = as_user(FRIEND, connect);
    let ids = friends.each_ref().map(|_| running.joined());
    running.with(move |server| {
        let change = cmap::Change::Added(cmap::Value::Binary(vec![0; 100_000].into()));
        let event = Event::Cmap(cmap::Event {
            instance: 1,
            key: cmap::Key::constant("key"),
            change,
        });
        // Ten events fit into a ring, so eight would be queued for each client.
        ids.iter()
            .for_each(|id| (0..18).for_each(|_| server.notify(*id, &event)));
    });
    assert!(
        matches!(running.gone(), (id, GoneCause::WatcherLimit { max: 2_000_000, .. }) if id == ids[2])
    );
}

#[test]
fn the_number_of_unread_events_falls_with_each_one_that_is_read() {
    for transport in [Transport::SharedMemory, Transport::Socket] {
        let running = Running::start(&format!("at{transport:?}"), transport, Limits::default());
        let (mut client, id) = running.join();
        running.deliver(id, 3);
        for expected in [3, 2, 1] {
            assert_eq!(
                running.with(move |server| server.unread_events(id)),
                expected
            );
            next_event(&mut client);
        }
        assert_eq!(running.with(move |server| server.unread_events(id)), 0);
    }
}

#[test]
fn events_that_the_owner_holds_count_against_the_limit() {
    let running = Running::start("held", Transport::SharedMemory, small_queue());
    let (_behind, behind) = running.join();
    let (_held, held) = running.join();
    running.with(move |server| server.set_held_bytes([(held, 7_000_000)].into_iter()));
    // Ten events fit into the ring, so 4 MB are queued.
    running.deliver(behind, 50);
    assert!(matches!(running.gone(), (id, GoneCause::UnreadLimit { .. }) if id == held));
    running.with(move |server| server.set_held_bytes([(behind, 7_000_000)].into_iter()));
    assert!(matches!(running.gone(), (id, GoneCause::UnreadLimit { .. }) if id == behind));
}

#[test]
fn an_event_is_signalled_before_the_reply_that_follows_it() {
    let running = Running::start("signalled", Transport::SharedMemory, Limits::default());
    let (client, id) = running.join();
    let readiness = client.events.readiness();
    let socket = readiness
        .as_fd()
        .try_clone_to_owned()
        .expect("a descriptor");
    let ready = running.with(move |server| {
        let ring = Event::Cpg(cpg::Event::TotemConfigurationChange {
            ring: crate::message::RingId::default(),
            members: vec![1],
        });
        server.notify(id, &ring);
        server.reply(id, &Reply::Cpg(cpg::Reply::LocalGet { nodeid: 1 }));
        poll(
            &mut [PollFd::new(&socket, PollFlags::IN)],
            Some(&Timespec::default()),
        )
    });
    assert_eq!(ready, Ok(1));
}

#[test]
fn unread_events_of_clients_that_are_gone_are_freed_in_several_turns() {
    const EVENTS: usize = 3 * FREED_MAX;
    let running = Running::start("gone", Transport::SharedMemory, Limits::default());
    let (_client, id) = running.join();
    running.with(move |server| {
        let group = GroupName::new(b"g").expect("short");
        let event = Event::Cpg(cpg::Event::Deliver {
            group,
            nodeid: 1,
            pid: 1,
            message: vec![0; 8].into(),
        });
        (0..EVENTS).for_each(|_| server.notify(id, &event));
    });
    wait_until("the end of the copies", || {
        running.with(|server| !server.is_behind())
    });
    let polls = running.with(move |server| {
        server.remove(id);
        let (mut polls, mut inputs) = (0, Vec::new());
        while !server.unread.is_empty() {
            let has_more = server.poll(&mut inputs);
            assert!(
                has_more || server.unread.is_empty(),
                "nothing would wake the loop"
            );
            polls += 1;
        }
        polls
    });
    assert!(polls > 1, "all were freed in one turn");
}

#[test]
fn a_large_value_for_many_clients_is_copied_in_several_turns() {
    const CLIENTS: usize = 12;
    const EVENTS: usize = 30;
    let running = Running::start("values", Transport::SharedMemory, Limits::default());
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| running.join()).collect();
    let ids: Vec<_> = clients.iter().map(|(_, id)| *id).collect();
    let value = || cmap::Value::Binary(vec![1; cmap::Value::BYTES_MAX].into());
    let change = cmap::Change::Modified {
        old: value(),
        new: value(),
    };
    let key = cmap::Key::new("test.large").expect("a key");
    let event = Event::Cmap(cmap::Event {
        instance: 1,
        key,
        change,
    });
    let is_behind = running.with(move |server| {
        ids.iter()
            .for_each(|id| (0..EVENTS).for_each(|_| server.notify(*id, &event)));
        server.is_behind()
    });
    assert!(is_behind, "all were copied in one turn");
    for (client, _) in &mut clients {
        for _ in 0..EVENTS {
            while client.events.try_next().expect("alive").is_none() {
                client
                    .events
                    .readiness()
                    .wait(Some(LONG))
                    .expect("a descriptor");
            }
        }
    }
}

#[test]
fn messages_for_many_clients_are_sent_in_several_turns_and_queries_pass_them() {
    const CLIENTS: usize = 12;
    const MESSAGES: u32 = 30;
    let running = Running::start("messages", Transport::SharedMemory, Limits::default());
    let [(mut sender, _), (mut asker, _)] = [running.join(), running.join()];
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| running.join()).collect();
    let ids: Vec<_> = clients.iter().map(|(_, id)| *id).collect();
    let event = |number: u32| {
        let group = GroupName::new(b"g").expect("short");
        let message = [&number.to_ne_bytes()[..], &[0; 100_000]].concat().into();
        Event::Cpg(cpg::Event::Deliver {
            group,
            nodeid: 1,
            pid: 1,
            message,
        })
    };
    let (was_behind, requests) = running.with(move |server| {
        for number in 0..MESSAGES {
            let event = event(number);
            ids.iter().for_each(|id| server.notify(*id, &event));
        }
        let was_behind = server.is_behind();
        let multicast = cpg::Request::Multicast {
            guarantee: 2,
            message: b"x".to_vec().into(),
        };
        let _ = sender.requests.try_send(&multicast, Urgency::Multicast);
        let _ = asker
            .requests
            .try_send(&cpg::Request::LocalGet, Urgency::Other);
        let mut inputs = Vec::new();
        let _ = server.poll(&mut inputs);
        let request = |input| match input {
            Input::Request { request, .. } => Some(request),
            _ => None,
        };
        (
            was_behind,
            inputs.into_iter().filter_map(request).collect::<Vec<_>>(),
        )
    });
    assert!(was_behind, "all were sent in one turn");
    assert_eq!(
        requests,
        [Request::Cpg(cpg::Request::LocalGet)],
        "the multicast waits"
    );
    for (client, _) in &mut clients {
        assert!(
            (0..MESSAGES).all(|number| next_event(client) == event(number)),
            "each comes once and in order"
        );
    }
}

#[test]
fn a_large_message_waits_without_a_copy_and_a_small_one_holds_no_buffer() {
    let running = Running::start("copies", Transport::SharedMemory, Limits::default());
    let (_client, id) = running.join();
    let are_held = running.with(move |server| {
        [100_000, 100].map(|bytes| {
            let message = bytes::Bytes::from(vec![0; bytes]);
            let group = GroupName::new(b"g").expect("short");
            let deliver = cpg::Event::Deliver {
                group,
                nodeid: 1,
                pid: 1,
                message: message.clone(),
            };
            let event = Event::Cpg(deliver);
            // Ten large ones fit into the ring. All others wait behind them.
            (0..11).for_each(|_| server.notify(id, &event));
            drop(event);
            !message.is_unique()
        })
    });
    assert_eq!(are_held, [true, false]);
}

#[test]
fn a_client_that_ends_is_gone_although_its_zero_copy_buffer_takes_long() {
    let running = Running::start("buffer", Transport::SharedMemory, Limits::default());
    let (client, id) = running.join();
    // The thread for these buffers does not answer.
    running.with(move |server| {
        server.slots.get_mut(id).expect("connected").intake = RequestIntake::AwaitingBuffer;
    });
    drop(client);
    assert_eq!(running.gone(), (id, GoneCause::Closed));
}
