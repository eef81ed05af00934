//! A lock that one process of the cluster can hold, and only with quorum.
//!
//! ```text
//! lock [NAME]        then: lock | unlock | quit
//! ```
//!
//! - **One queue.** Requests are messages. All members receive them in the same order, so they agree on the first one,
//!   which takes the lock. A process that exits, or whose node is lost, leaves the group and the queue.
//! - **Quorum.** If the network is partitioned, only the quorate side may take the lock. A holder on the other side
//!   loses it.
//! - **Fencing tokens.** A holder may learn too late that it has lost the lock: it was paused, or its last write is still on
//!   its way. So the protected resource should refuse a write if it has already seen a higher token. Tokens always
//!   increase: their upper part is the ring's sequence number, and the side that continues has a newer ring than the
//!   other one.
//!
//! As in `replicated_map`, members exchange greetings after each membership change. Here a greeting contains the
//! sender's token and whether it wants the lock.

use std::collections::{BTreeMap, BTreeSet};

use corosync_client::{
    Error, Guarantee,
    cpg::{self, AsyncClient, GroupName, JOIN_INITIAL_TOTEM_CONF},
    quorum::{self, TrackFlags},
    reconnect::Backoff,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// Node id and process id.
type Member = (u32, u32);

#[derive(Deserialize, Serialize)]
enum Message {
    Greeting {
        token: Option<u64>,
        /// The highest token that the sender has seen, of any holder.
        known: u64,
        wants: bool,
    },
    Request,
    /// Sent by the first in the queue. It holds the lock when this message comes back before any membership change.
    Take {
        token: u64,
    },
    Release,
}

#[derive(Default)]
struct Lock {
    me: Member,
    members: BTreeSet<Member>,
    /// State of the members that have greeted since the last membership change: the token that they hold, and whether
    /// they want the lock.
    greetings: BTreeMap<Member, (Option<u64>, bool)>,
    /// Number of this process's greetings that are not delivered yet.
    greetings_due: u32,
    /// The holder, then the waiting members. Complete when all members have greeted.
    queue: Vec<Member>,
    ring_seq: u64,
    /// The highest token that any member has reported.
    token: u64,
    quorate: bool,
    wants: bool,
    /// The token of a `Take` message that this process has sent and not received yet.
    taking: Option<u64>,
    held: Option<u64>,
}

impl Lock {
    fn handle(&mut self, event: cpg::Event) -> Vec<Message> {
        match event {
            cpg::Event::TotemConfigurationChange { ring, .. } => {
                self.ring_seq = ring.seq;
                Vec::new()
            }
            cpg::Event::ConfigurationChange { members, .. } => {
                self.members = members.iter().map(|member| (member.nodeid, member.pid)).collect();
                self.greetings.clear();
                self.queue.clear();
                self.taking = None;
                self.greetings_due += 1;
                vec![Message::Greeting { token: self.held, known: self.token, wants: self.wants }]
            }
            cpg::Event::Deliver { nodeid, pid, message, .. } => match serde_json::from_slice(&message) {
                Ok(message) => self.handle_message((nodeid, pid), message),
                Err(_) => Vec::new(),
            },
        }
    }

    fn handle_message(&mut self, sender: Member, message: Message) -> Vec<Message> {
        match message {
            Message::Greeting { token, known, wants } => {
                if sender == self.me {
                    self.greetings_due = self.greetings_due.saturating_sub(1);
                }
                self.token = self.token.max(known);
                self.greetings.insert(sender, (token, wants));
                self.queue.retain(|&member| member != sender);
                if self.is_complete() {
                    println!("members {}", self.members.len());
                    self.build_queue();
                }
            }
            Message::Request => {
                if !self.queue.contains(&sender) {
                    self.queue.push(sender);
                }
            }
            Message::Release => self.queue.retain(|&member| member != sender),
            Message::Take { token } => {
                self.token = self.token.max(token);
                // A membership change or a loss of quorum would have reset `taking`.
                if sender == self.me
                    && self.taking.take_if(|taking| *taking == token).is_some()
                    && self.quorate
                {
                    self.held = Some(token);
                    println!("locked {token}");
                }
            }
        }
        self.take_if_it_is_my_turn()
    }

    /// Whether all members have greeted, and this process has received its own last greeting.
    fn is_complete(&self) -> bool {
        self.greetings_due == 0 && self.greetings.keys().eq(&self.members)
    }

    /// Holders come first. There cannot be two valid ones, because only one side had quorum. But the other holder may
    /// have detected its loss late; then the higher token is valid.
    fn build_queue(&mut self) {
        let mut holders: Vec<_> =
            self.greetings.iter().filter_map(|(&member, &(token, _))| Some((token?, member))).collect();
        holders.sort_unstable();
        let waiting = self.greetings.iter().filter(|(_, (token, wants))| token.is_none() && *wants);
        let late: Vec<Member> = self.queue.clone();
        self.queue = holders
            .pop()
            .map(|(_, member)| member)
            .into_iter()
            .chain(waiting.map(|(&member, _)| member))
            .collect();
        self.queue.extend(late.into_iter().filter(|member| self.greetings.contains_key(member)));
        let mut seen = BTreeSet::new();
        self.queue.retain(|&member| seen.insert(member));
        if self.queue.first() != Some(&self.me) {
            self.lose();
        }
    }

    fn take_if_it_is_my_turn(&mut self) -> Vec<Message> {
        let is_first = self.queue.first() == Some(&self.me);
        if !(is_first && self.wants && self.quorate && self.is_complete())
            || self.held.or(self.taking).is_some()
        {
            return Vec::new();
        }
        let token = self.token.max(self.ring_seq << 20) + 1;
        self.taking = Some(token);
        vec![Message::Take { token }]
    }

    fn handle_quorum(&mut self, quorate: bool) -> Vec<Message> {
        self.quorate = quorate;
        if !quorate {
            self.taking = None;
            if self.held.is_some() {
                self.lose();
                return vec![Message::Release];
            }
        }
        self.take_if_it_is_my_turn()
    }

    /// This process no longer holds the lock. To get it again, it must send a new request.
    fn lose(&mut self) {
        if let Some(token) = self.held.take() {
            self.wants = false;
            println!("lost {token}");
        }
    }

    fn handle_command(&mut self, command: &str) -> Vec<Message> {
        match command {
            "lock" if !self.wants => {
                self.wants = true;
                vec![Message::Request]
            }
            "unlock" if self.wants => {
                self.wants = false;
                self.taking = None;
                self.held = None;
                println!("unlocked");
                vec![Message::Release]
            }
            _ => Vec::new(),
        }
    }
}

type Session = (AsyncClient, cpg::Events, quorum::AsyncClient, quorum::Events);

async fn session(group: GroupName) -> Result<Session, Error> {
    let (votes, quorum) = quorum::AsyncClient::connect(None).await?;
    votes.track_start(TrackFlags::CHANGES).await?;
    let (client, events) = AsyncClient::connect(None).await?;
    client.join_with(group, JOIN_INITIAL_TOTEM_CONF).await?;
    Ok((client, events, votes, quorum))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).unwrap_or_else(|| "lock".to_owned());
    let group = GroupName::new(name.as_bytes()).ok_or("the lock's name is too long")?;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    let mut wants = false;
    loop {
        let (client, mut events, _votes, mut quorum) =
            Backoff::default().run_async(|| session(group)).await?;
        let me = (client.local_get().await?, std::process::id());
        let mut lock = Lock { me, wants, ..Lock::default() };
        let result: Result<(), Error> = async {
            loop {
                let messages = tokio::select! {
                    event = events.next() => lock.handle(event.unwrap_or(Err(Error::Disconnected))?),
                    event = quorum.next() => match event.unwrap_or(Err(Error::Disconnected))? {
                        quorum::Event::Quorum { quorate, .. } => lock.handle_quorum(quorate),
                        quorum::Event::NodeList { .. } => Vec::new(),
                    },
                    command = commands.next_line() => match command? {
                        Some(command) if command.trim() != "quit" => lock.handle_command(command.trim()),
                        _ => return Ok(()),
                    },
                };
                for message in messages {
                    let bytes = serde_json::to_vec(&message).expect("strings and numbers");
                    client.multicast(Guarantee::Safe, bytes).await?;
                }
            }
        }
        .await;
        match result {
            // Without the daemon, this process cannot know which member holds the lock.
            Err(Error::Disconnected) => lock.lose(),
            result => return Ok(result?),
        }
        wants = lock.wants;
    }
}
