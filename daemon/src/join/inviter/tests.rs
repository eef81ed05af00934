//! The listener on the loopback interface. The test plays the loop, the node list and the machines.

use std::sync::mpsc as blocking;

use api::InvitationSecret;
use protocol::crypto::ClusterKey;
use tokio::net::TcpSocket;

use super::*;
use crate::join::wire::{Greeting, REPLY_BYTES, Welcome};

struct Host {
    inviter: Inviter,
    address: SocketAddr,
    /// Keeps other tests from being given the same port.
    _reserved: TcpSocket,
    requests: mpsc::Sender<InvitationRequest>,
    outcomes: mpsc::Receiver<InvitationOutcome>,
    /// The names of the nodes for which a change of the list has begun.
    begun: mpsc::UnboundedReceiver<String>,
    /// A change of the list takes until this is dropped.
    delay: Option<blocking::Sender<()>>,
}

impl Host {
    fn start() -> Self {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let ((done, outcomes), (requests, queue)) = (mpsc::channel(8), mpsc::channel(8));
        let ((begin, begun), (delay, delayed)) = (mpsc::unbounded_channel(), blocking::channel());
        let enlist = move |applicant: &Applicant| {
            let _ = begin.send(applicant.name.clone());
            let _ = delayed.recv();
            let key = Some(ClusterKey(vec![7; 32].into()));
            Ok(Welcome {
                nodeid: 4,
                is_conf: false,
                text: String::new(),
                key,
                pending_key: Vec::new(),
            })
        };
        let inviter = Inviter::new(Box::new(enlist), done);
        tokio::spawn(inviter.clone().run(queue));
        let address = reserved.local_addr().unwrap();
        Self {
            inviter,
            address,
            _reserved: reserved,
            requests,
            outcomes,
            begun,
            delay: Some(delay),
        }
    }

    /// Returns the message of a refusal; it is empty after a success.
    async fn ask(&mut self, seconds: u32, secret: u8, name: &str) -> String {
        let (secret, name) = (InvitationSecret([secret; 16]), name.to_owned());
        let invitation = Invitation {
            seconds,
            secret,
            name,
            addresses: Vec::new(),
        };
        self.requests
            .send(InvitationRequest {
                command: CommandId(1),
                invitation,
                own: vec![self.address],
            })
            .await
            .unwrap();
        match self.outcomes.recv().await.unwrap() {
            InvitationOutcome::Reply(_, outcome) => outcome.err().unwrap_or_default().message,
            InvitationOutcome::Alarm(alarm) => panic!("{alarm:?}"),
        }
    }

    /// A node that has invited delta with the secret 1.
    async fn with_invitation() -> Self {
        let mut host = Self::start();
        assert_eq!(host.ask(3_600, 1, "delta").await, "");
        host
    }

    async fn end(&mut self, how: End) {
        match how {
            End::Revoked => assert_eq!(self.ask(0, 0, "delta").await, ""),
            End::Replaced => assert_eq!(self.ask(3_600, 2, "delta").await, ""),
            End::Expired => {
                self.inviter
                    .ledger()
                    .issued
                    .values_mut()
                    .for_each(|it| it.until = Instant::now());
            }
        }
    }

    /// Connects from 127.0.0.`from`.
    async fn connect(&self, from: u8) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, from], 0).into())?;
        socket.connect(self.address).await
    }

    /// Sends a hello, and returns the reply if there is one.
    async fn send(&self, from: u8, hello: &[u8]) -> Option<(TcpStream, [u8; REPLY_BYTES])> {
        let (mut stream, mut reply) = (self.connect(from).await.unwrap(), [0; REPLY_BYTES]);
        stream.write_all(hello).await.unwrap();
        stream
            .read_exact(&mut reply)
            .await
            .ok()
            .map(|_| (stream, reply))
    }

    async fn greet(&self, from: u8, secret: u8) -> Option<Greeted> {
        let (greeting, hello) = Credential::new(&[secret; 16]).hello(&ephemeral().unwrap());
        let (stream, reply) = self.send(from, &hello).await?;
        Some(Greeted {
            stream,
            greeting,
            hello,
            reply,
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum End {
    Revoked,
    Replaced,
    Expired,
}

/// A machine that has received the reply to its hello.
struct Greeted {
    stream: TcpStream,
    greeting: Greeting,
    hello: Vec<u8>,
    reply: [u8; REPLY_BYTES],
}

impl Greeted {
    async fn finish(mut self) -> Answer {
        let (machine, request) = self.greeting.request(&self.reply, &[]).unwrap();
        self.stream.write_all(&request).await.unwrap();
        let mut answer = Vec::new();
        self.stream.read_to_end(&mut answer).await.unwrap();
        machine.read_answer(&answer).unwrap()
    }
}

#[tokio::test]
async fn an_invitation_is_renewed_and_revoked_and_the_port_closes() {
    let mut host = Host::start();
    assert!(host.ask(0, 0, "delta").await.contains("no open invitation"));
    assert_eq!(host.ask(3_600, 1, "delta").await, "");
    host.end(End::Replaced).await;
    assert!(host.greet(2, 1).await.is_none() && host.greet(2, 2).await.is_some());
    host.end(End::Revoked).await;
    // The second answer comes after the first turn of the listener's loop has ended.
    assert!(host.ask(0, 0, "delta").await.contains("no open invitation"));
    assert!(
        host.connect(2).await.is_err(),
        "no port is open without an invitation"
    );

    for number in (0..).take(OPEN_MAX) {
        assert_eq!(host.ask(3_600, number, &number.to_string()).await, "");
    }
    assert!(host.ask(3_600, 99, "one more").await.contains("too many"));
    assert!(
        host.ask(3_600, 99, "two\nlines")
            .await
            .contains("not a valid")
    );
}

#[tokio::test]
async fn an_invitation_that_ends_after_the_handshake_changes_nothing() {
    for how in [End::Revoked, End::Replaced, End::Expired] {
        let mut host = Host::with_invitation().await;
        host.delay = None;
        let machine = host.greet(2, 1).await.unwrap();
        host.end(how).await;
        assert!(
            machine
                .finish()
                .await
                .unwrap_err()
                .contains("expired, or was revoked"),
            "{how:?}"
        );
        assert!(host.begun.is_empty(), "{how:?}");
    }
}

#[tokio::test]
async fn an_invitation_that_ends_while_the_list_changes_releases_no_key() {
    for how in [End::Revoked, End::Replaced, End::Expired] {
        let mut host = Host::with_invitation().await;
        let answer = tokio::spawn(host.greet(2, 1).await.unwrap().finish());
        assert_eq!(host.begun.recv().await.unwrap(), "delta");
        // This would never return if it waited for the admission.
        host.end(how).await;
        host.delay = None;
        assert!(
            answer
                .await
                .unwrap()
                .unwrap_err()
                .contains("did not get the cluster key"),
            "{how:?}"
        );
    }
}

#[tokio::test]
async fn the_second_of_two_simultaneous_users_raises_an_alarm_that_names_the_first() {
    let mut host = Host::with_invitation().await;
    let (first, second) = (
        host.greet(2, 1).await.unwrap(),
        host.greet(3, 1).await.unwrap(),
    );
    let first = tokio::spawn(first.finish());
    host.begun.recv().await.unwrap();
    let second = tokio::spawn(second.finish());
    host.delay = None;
    assert!(first.await.unwrap().unwrap().key.is_some());
    let told = second.await.unwrap().unwrap_err();
    assert!(
        told.contains("from 127.0.0.2 at 20") && told.contains("again from 127.0.0.3"),
        "{told}"
    );
    let Ok(InvitationOutcome::Alarm(alarm)) = host.outcomes.try_recv() else {
        panic!("no alarm")
    };
    assert_eq!(alarm.to_string(), told);
    assert!(host.begun.is_empty());

    // Neither a revocation nor a new invitation hides the first use.
    assert!(host.ask(0, 0, "delta").await.contains("already used"));
    host.end(End::Replaced).await;
    assert_eq!(
        host.greet(3, 1).await.unwrap().finish().await.unwrap_err(),
        told
    );
}

#[tokio::test]
async fn a_hello_alone_uses_nothing_and_a_replayed_one_gets_no_reply() {
    let mut host = Host::with_invitation().await;
    host.delay = None;
    let mut abandoned = host.greet(2, 1).await.unwrap();
    abandoned
        .stream
        .write_all(&[0; REQUEST_BYTES])
        .await
        .unwrap();
    assert_eq!(abandoned.stream.read(&mut [0]).await.unwrap(), 0);
    assert!(host.send(3, &abandoned.hello).await.is_none());

    let machine = host.greet(2, 1).await.unwrap();
    let hello = machine.hello.clone();
    assert_ne!(
        machine.reply[..32],
        abandoned.reply[..32],
        "each handshake has its own ephemeral key"
    );
    assert!(machine.finish().await.is_ok());
    assert!(host.send(3, &hello).await.is_none());
    assert!(host.greet(3, 1).await.is_some() && host.greet(3, 2).await.is_none());
    assert!(host.outcomes.is_empty(), "no alarm");
}

#[tokio::test]
async fn strangers_displace_each_other_and_not_a_machine_with_an_invitation() {
    let mut host = Host::with_invitation().await;
    host.delay = None;
    // Even a machine that has the same address as the strangers keeps its connection.
    let machine = host.greet(2, 1).await.unwrap();
    let mut strangers = Vec::new();
    for _ in 0..=STRANGERS_MAX {
        strangers.push(host.connect(2).await.unwrap());
    }
    assert!(host.greet(2, 1).await.is_some());
    assert!(machine.finish().await.is_ok());
    let closed = timeout(MESSAGE_MAX / 2, strangers[0].read(&mut [0]))
        .await
        .map(Result::unwrap);
    assert_eq!(
        closed,
        Ok(0),
        "the oldest one was closed long before its deadline"
    );
}
