//! A bank with tellers on all nodes. Money moves only in the partition with the majority of nodes, and a printed
//! receipt is final.
//!
//! ```text
//! bank [GROUP]        then: transfer NUMBER FROM TO AMOUNT | books | quit
//! ```
//!
//! No crash may revoke a receipt. So when may a teller print it?
//!
//! - Not when the transfer is **sent**: it may never be sequenced.
//! - Not when it is delivered as **Agreed**: this node may be the only one that holds it, and may fail.
//! - When it is delivered as **Safe**, every node of the ring holds it. There is one exception: the ring has just
//!   broken up, and the remaining nodes receive the transfer as one of its last messages. cpg does not mark such a
//!   message, but a membership change follows it. So the teller sends a second message after the delivery. If that
//!   message comes back before any membership change, the ring was complete when the transfer was delivered. Then the
//!   receipt is printed.
//!
//! The books are kept by the majority. After each membership change, the members exchange greetings. A greeting
//! contains the ring in which the member's books were last opened, and the number of their transfers. The members
//! continue with the newest books. Any two majorities have a node in common, so no receipt is lost. `replicated_map`
//! explains the greetings.

use std::collections::{BTreeMap, BTreeSet};

use corosync_client::{
    Error, Guarantee, cmap,
    cpg::{AsyncClient, Event, Events, GroupName, JOIN_INITIAL_TOTEM_CONF},
    reconnect::Backoff,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// Node id and process id.
type Member = (u32, u32);

#[derive(Deserialize, Serialize)]
enum Message {
    Greeting(Greeting),
    Books {
        greetings: Vec<(Member, Greeting)>,
        books: Books,
    },
    Transfer {
        opened: u64,
        transfer: Transfer,
    },
    /// The sender has received its own transfer with this number.
    Delivered {
        number: u64,
    },
}

#[derive(Clone, Copy, Deserialize, Eq, PartialEq, Serialize)]
struct Greeting {
    /// Increases with every greeting of a member, so that no two are equal.
    count: u64,
    opened: u64,
    transfers: u64,
}

#[derive(Clone, Deserialize, Serialize)]
struct Transfer {
    number: u64,
    from: String,
    to: String,
    amount: u64,
}

#[derive(Clone, Deserialize, Serialize)]
struct Books {
    /// Sequence number of the ring in which the books were last opened.
    opened: u64,
    /// Number of transfers in the books.
    transfers: u64,
    accounts: BTreeMap<String, u64>,
}

impl Books {
    /// The initial books of every teller.
    fn new() -> Self {
        let accounts = ["ann", "bob", "cem"].map(|name| (name.to_owned(), 1000));
        Self { opened: 0, transfers: 0, accounts: accounts.into() }
    }

    /// Executes a transfer. `false`: an account does not exist or has too little money.
    fn apply(&mut self, transfer: &Transfer) -> bool {
        let Transfer { from, to, amount, .. } = transfer;
        let Some(left) = self.accounts.get(from).and_then(|have| have.checked_sub(*amount)) else {
            return false;
        };
        if !self.accounts.contains_key(to) {
            return false;
        }
        self.accounts.insert(from.clone(), left);
        *self.accounts.entry(to.clone()).or_default() += amount;
        self.transfers += 1;
        true
    }
}

struct Teller {
    me: Member,
    /// Number of nodes in the cluster.
    nodes: usize,
    members: BTreeSet<Member>,
    greetings: BTreeMap<Member, Greeting>,
    greeted: u64,
    ring_seq: u64,
    books: Books,
    open: bool,
    /// This teller's transfers that have no receipt yet.
    pending: BTreeSet<u64>,
}

impl Teller {
    fn handle(&mut self, event: Event) -> Option<Message> {
        match event {
            Event::TotemConfigurationChange { ring, .. } => {
                self.ring_seq = ring.seq;
                None
            }
            Event::ConfigurationChange { members, .. } => {
                self.members = members.iter().map(|member| (member.nodeid, member.pid)).collect();
                self.greetings.retain(|member, _| self.members.contains(member));
                self.close();
                self.greeted += 1;
                let Books { opened, transfers, .. } = self.books;
                Some(Message::Greeting(Greeting { count: self.greeted, opened, transfers }))
            }
            Event::Deliver { nodeid, pid, message, .. } => {
                let message = serde_json::from_slice(&message).ok()?;
                self.handle_message((nodeid, pid), message)
            }
        }
    }

    fn handle_message(&mut self, sender: Member, message: Message) -> Option<Message> {
        match message {
            Message::Greeting(greeting) => {
                self.greetings.insert(sender, greeting);
                self.close();
                self.books_if_mine_are_best()
            }
            Message::Books { greetings, books } => {
                let are_for_us =
                    self.greetings.iter().map(|(&member, &greeting)| (member, greeting)).eq(greetings);
                if are_for_us {
                    self.books = books;
                    self.open = true;
                    println!("open {} members {} transfers", self.members.len(), self.books.transfers);
                }
                None
            }
            Message::Transfer { opened, transfer } => {
                // All members get the same result here, because they have the same books and the same order.
                let done = self.open && opened == self.books.opened && self.books.apply(&transfer);
                if sender != self.me || !self.pending.contains(&transfer.number) {
                    return None;
                }
                if done {
                    return Some(Message::Delivered { number: transfer.number });
                }
                self.pending.remove(&transfer.number);
                println!("refused {}", transfer.number);
                None
            }
            Message::Delivered { number } => {
                // A membership change would have emptied `pending`.
                if sender == self.me && self.pending.remove(&number) {
                    println!("receipt {number}");
                }
                None
            }
        }
    }

    /// Refuses transfers until the members have agreed on the newest books. A pending transfer may be in them or not.
    fn close(&mut self) {
        self.open = false;
        for number in std::mem::take(&mut self.pending) {
            println!("unknown {number}");
        }
    }

    /// Sends the books, if all members have greeted, they are on a majority of nodes, and this member is the lowest
    /// with the newest books.
    fn books_if_mine_are_best(&self) -> Option<Message> {
        let nodes: BTreeSet<u32> = self.members.iter().map(|member| member.0).collect();
        if !self.greetings.keys().eq(&self.members) || nodes.len() * 2 <= self.nodes {
            return None;
        }
        let extent = |greeting: &Greeting| (greeting.opened, greeting.transfers);
        let best = self.greetings.values().map(extent).max()?;
        let shows = self.greetings.iter().find(|(_, greeting)| extent(greeting) == best)?.0;
        (*shows == self.me).then(|| Message::Books {
            greetings: self.greetings.iter().map(|(&member, &greeting)| (member, greeting)).collect(),
            books: Books { opened: self.ring_seq, ..self.books.clone() },
        })
    }

    fn transfer(&mut self, transfer: Transfer) -> Option<Message> {
        if !self.open {
            println!("refused {}", transfer.number);
            return None;
        }
        self.pending.insert(transfer.number);
        Some(Message::Transfer { opened: self.books.opened, transfer })
    }

    fn show(&self) {
        let accounts: String =
            self.books.accounts.iter().map(|(name, money)| format!(" {name}={money}")).collect();
        println!("books {}{accounts}", self.books.transfers);
    }
}

async fn session(group: GroupName) -> Result<(AsyncClient, Events, usize), Error> {
    let (map, _) = cmap::AsyncClient::connect(None).await?;
    let keys = map.keys("nodelist.node.").await?;
    let nodes = keys.iter().filter(|entry| entry.key.as_str().ends_with(".nodeid")).count();
    let (client, events) = AsyncClient::connect(None).await?;
    client.join_with(group, JOIN_INITIAL_TOTEM_CONF).await?;
    Ok((client, events, nodes))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let group = std::env::args().nth(1).unwrap_or_else(|| "bank".to_owned());
    let group = GroupName::new(group.as_bytes()).ok_or("the group's name is too long")?;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    let (mut books, mut greeted) = (Books::new(), 0);
    loop {
        let (client, mut events, nodes) = Backoff::default().run_async(|| session(group)).await?;
        let mut teller = Teller {
            me: (client.local_get().await?, std::process::id()),
            nodes,
            members: BTreeSet::new(),
            greetings: BTreeMap::new(),
            greeted,
            ring_seq: 0,
            books,
            open: false,
            pending: BTreeSet::new(),
        };
        let result: Result<(), Error> = async {
            loop {
                let message = tokio::select! {
                    event = events.next() => teller.handle(event.unwrap_or(Err(Error::Disconnected))?),
                    command = commands.next_line() => {
                        let command = command?.unwrap_or_else(|| "quit".to_owned());
                        match command.split_whitespace().collect::<Vec<_>>()[..] {
                            ["transfer", number, from, to, amount] => match (number.parse(), amount.parse()) {
                                (Ok(number), Ok(amount)) => {
                                    let (from, to) = (from.to_owned(), to.to_owned());
                                    teller.transfer(Transfer { number, from, to, amount })
                                }
                                _ => None,
                            },
                            ["books"] => {
                                teller.show();
                                None
                            }
                            ["quit"] => return Ok(()),
                            _ => None,
                        }
                    }
                };
                if let Some(message) = message {
                    let bytes = serde_json::to_vec(&message).expect("strings and numbers");
                    client.multicast(Guarantee::Safe, bytes).await?;
                }
            }
        }
        .await;
        match result {
            Err(Error::Disconnected) => teller.close(),
            result => return Ok(result?),
        }
        (books, greeted) = (teller.books, teller.greeted);
    }
}
