//! A map that is replicated to all members. All members can change it, even while the cluster is partitioned.
//!
//! ```text
//! replicated_map [GROUP]        then: set KEY VALUE | delete KEY | get KEY | dump | quit
//! ```
//!
//! The replicas stay equal because of three rules:
//!
//! - **One order.** A write is a message. All members apply the same writes in the same order, with no further coordination.
//! - **State transfer.** A membership change has the same position in the total order for all members that receive it.
//!   Members
//!   that continue together have equal maps, so one of them, the lowest, sends its map to new members. After a
//!   partition, each side does this for the other.
//! - **Concurrent writes** on two sides of a partition have logical timestamps. All members compare them and keep the same
//!   write.
//!
//! A membership change in cpg has no id, and a message may be delivered after a later change than the one it refers to.
//! So each member sends a greeting with a number after each change. All numbers together identify the membership.

use std::collections::{BTreeMap, BTreeSet};

use corosync_client::{
    Error, Guarantee,
    cpg::{AsyncClient, Event, Events, GroupName},
    reconnect::Backoff,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// Node id and process id.
type Member = (u32, u32);

#[derive(Deserialize, Serialize)]
enum Message {
    Write(Entry),
    Greeting(u64),
    State { greetings: Vec<(Member, u64)>, side: BTreeSet<Member>, entries: Vec<Entry> },
}

/// The last write to a key. `None`: the key was deleted.
#[derive(Clone, Deserialize, Serialize)]
struct Entry {
    key: String,
    value: Option<String>,
    stamp: Stamp,
}

/// Higher than the timestamps of all writes that the writer had received or sent. If two counters are equal, the higher
/// writer wins.
#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
struct Stamp {
    counter: u64,
    writer: Member,
}

#[derive(Default)]
struct Replica {
    me: Member,
    members: BTreeSet<Member>,
    /// The number in the last greeting of each current member.
    greetings: BTreeMap<Member, u64>,
    /// Members whose map equals this one.
    side: BTreeSet<Member>,
    /// Members whose maps were sent to all others since the last greeting.
    covered: BTreeSet<Member>,
    entries: BTreeMap<String, Entry>,
    greeted: u64,
    /// The counter in the timestamp of this member's last write, which may not be delivered yet.
    counter: u64,
}

impl Replica {
    /// Handles an event. Returns the message to send, if there is one.
    fn handle(&mut self, event: Event) -> Option<Message> {
        match event {
            Event::ConfigurationChange { members, joined, .. } => {
                self.members = members.iter().map(|member| (member.nodeid, member.pid)).collect();
                self.greetings.retain(|member, _| self.members.contains(member));
                self.side.retain(|member| self.members.contains(member));
                self.side.insert(self.me);
                self.covered.clear();
                println!("members {}", self.members.len());
                if joined.is_empty() {
                    // The member that should have sent the map may have left.
                    return self.state_if_it_is_mine();
                }
                self.greeted += 1;
                Some(Message::Greeting(self.greeted))
            }
            Event::Deliver { nodeid, pid, message, .. } => {
                let message = serde_json::from_slice(&message).ok()?;
                self.handle_message((nodeid, pid), message)
            }
            Event::TotemConfigurationChange { .. } => None,
        }
    }

    fn handle_message(&mut self, sender: Member, message: Message) -> Option<Message> {
        match message {
            Message::Write(entry) => self.merge(entry),
            Message::Greeting(number) => {
                self.greetings.insert(sender, number);
                self.covered.clear();
                return self.state_if_it_is_mine();
            }
            Message::State { greetings, side, entries } => {
                entries.into_iter().for_each(|entry| self.merge(entry));
                if self.greetings.iter().map(|(&member, &number)| (member, number)).eq(greetings) {
                    self.covered.extend(side);
                    if self.covered == self.members {
                        self.side = self.members.clone();
                        println!("synced {} members {} keys", self.members.len(), self.entries.len());
                    }
                }
            }
        }
        None
    }

    /// Sends the map, if all members have greeted, their maps may differ, and this member is the lowest of its side.
    fn state_if_it_is_mine(&self) -> Option<Message> {
        let complete = self.greetings.keys().eq(&self.members);
        (complete && self.side != self.members && self.side.first() == Some(&self.me)).then(|| {
            Message::State {
                greetings: self.greetings.iter().map(|(&member, &number)| (member, number)).collect(),
                side: self.side.clone(),
                entries: self.entries.values().cloned().collect(),
            }
        })
    }

    fn merge(&mut self, entry: Entry) {
        match self.entries.get(&entry.key) {
            Some(known) if known.stamp >= entry.stamp => {}
            _ => drop(self.entries.insert(entry.key.clone(), entry)),
        }
    }

    fn write(&mut self, key: &str, value: Option<&str>) -> Message {
        let newest = self.entries.values().map(|entry| entry.stamp.counter).max().unwrap_or(0);
        self.counter = newest.max(self.counter) + 1;
        let stamp = Stamp { counter: self.counter, writer: self.me };
        Message::Write(Entry { key: key.to_owned(), value: value.map(str::to_owned), stamp })
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key)?.value.as_deref()
    }

    fn dump(&self) -> String {
        let present = self.entries.values().filter_map(|entry| Some((&entry.key, entry.value.as_ref()?)));
        present.map(|(key, value)| format!(" {key}={value}")).collect()
    }
}

async fn session(group: GroupName) -> Result<(AsyncClient, Events), Error> {
    let (client, events) = AsyncClient::connect(None).await?;
    client.join(group).await?;
    Ok((client, events))
}

async fn send(client: &AsyncClient, message: &Message) -> Result<(), Error> {
    let bytes = serde_json::to_vec(message).expect("strings and numbers");
    client.multicast(Guarantee::Agreed, bytes).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let group = std::env::args().nth(1).unwrap_or_else(|| "map".to_owned());
    let group = GroupName::new(group.as_bytes()).ok_or("the group's name is too long")?;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    let mut replica = Replica::default();
    loop {
        // The map is kept when the connection ends. The list of members with an equal map is not.
        let (client, mut events) = Backoff::default().run_async(|| session(group)).await?;
        replica.me = (client.local_get().await?, std::process::id());
        replica.side.clear();
        let result: Result<(), Error> = async {
            loop {
                let message = tokio::select! {
                    event = events.next() => match event {
                        Some(event) => replica.handle(event?),
                        None => return Err(Error::Disconnected),
                    },
                    command = commands.next_line() => {
                        let command = command?.unwrap_or_else(|| "quit".to_owned());
                        match command.split_whitespace().collect::<Vec<_>>()[..] {
                            ["set", key, value] => Some(replica.write(key, Some(value))),
                            ["delete", key] => Some(replica.write(key, None)),
                            ["get", key] => {
                                println!("value {key} {}", replica.get(key).unwrap_or("-"));
                                None
                            }
                            ["dump"] => {
                                println!("map{}", replica.dump());
                                None
                            }
                            ["quit"] => return Ok(()),
                            _ => None,
                        }
                    }
                };
                if let Some(message) = message {
                    send(&client, &message).await?;
                }
            }
        }
        .await;
        match result {
            Err(Error::Disconnected) => println!("disconnected"),
            result => return Ok(result?),
        }
    }
}
