//! Checks the logs of clients of real daemons against the guarantees that clients rely on. The
//! checker reads only these logs and uses no code of the daemon, so it can check Debian's corosync,
//! too.
//!
//! A log is text. It has one line for each action or notification of its client, in order:
//!
//! ```text
//! J node pid                          the client's own process; it has joined
//! T counter a|s                       the client is about to send a message, agreed or safe
//! D node pid counter a|s              a message was delivered
//! V node:pid,.. node:pid,.. node:pid,..    the group: members, joined, left
//! R node seq node,..                  the ring and its nodes
//! Q node seq 0|1 node,..              whether this ring has quorum
//! E                                   the client has left and exits
//! ```

mod check;
#[cfg(test)]
mod tests;
mod total_order;

use std::collections::BTreeSet;

pub use check::{Violation, check};

/// A process, by node and pid. Pids are not reused during a run.
pub type Member = (u32, u32);

/// The group's name in every run.
pub const GROUP: &[u8] = b"order";

/// A ring, by representative and ring sequence.
pub type Ring = (u32, u64);

/// Identifies a message by its sender and the sender's counter.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct MessageId {
    /// The process that sent the message.
    pub sender: Member,
    /// Counts the sender's messages from 1.
    pub counter: u64,
}

/// The members of the group at one place in the order.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct View {
    /// The ring at that time.
    pub ring: Ring,
    /// All members of the group.
    pub members: BTreeSet<Member>,
    /// Members that were not in the previous view.
    pub joined: BTreeSet<Member>,
    /// Members of the previous view that are not in this one.
    pub left: BTreeSet<Member>,
}

/// An action or a notification of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "the module's documentation has them")]
pub enum Entry {
    Tried {
        counter: u64,
        safe: bool,
    },
    Delivered {
        message: MessageId,
        safe: bool,
    },
    View(View),
    Quorum {
        ring: Ring,
        quorate: bool,
        nodes: BTreeSet<u32>,
    },
}

/// The log of one client.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Log {
    /// The client's process.
    pub me: Member,
    /// All entries, in order.
    pub entries: Vec<Entry>,
    /// Whether the client left by itself. Otherwise the client or its daemon was killed.
    pub ended: bool,
}

impl Log {
    /// Reads a log. If the client was killed, the last line may be incomplete; it is ignored.
    ///
    /// # Errors
    /// An invalid line, with its number.
    pub fn parse(text: &str) -> Result<Self, String> {
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let mut log = Self::default();
        let mut ring = Ring::default();
        for (number, line) in whole.lines().enumerate() {
            log.read(line, &mut ring)
                .ok_or_else(|| format!("line {}: {line}", number + 1))?;
        }
        Ok(log)
    }

    /// The number of messages delivered to the client.
    #[must_use]
    pub fn deliveries(&self) -> usize {
        self.entries
            .iter()
            .filter(|entry| matches!(entry, Entry::Delivered { .. }))
            .count()
    }

    fn read(&mut self, line: &str, ring: &mut Ring) -> Option<()> {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["J", node, pid] => self.me = (node.parse().ok()?, pid.parse().ok()?),
            ["T", counter, guarantee] => {
                let counter = counter.parse().ok()?;
                self.entries.push(Entry::Tried {
                    counter,
                    safe: guarantee == "s",
                });
            }
            ["D", node, pid, counter, guarantee] => {
                let sender = (node.parse().ok()?, pid.parse().ok()?);
                let message = MessageId {
                    sender,
                    counter: counter.parse().ok()?,
                };
                self.entries.push(Entry::Delivered {
                    message,
                    safe: guarantee == "s",
                });
            }
            ["V", members, joined, left] => self.entries.push(Entry::View(View {
                ring: *ring,
                members: list(members, member)?,
                joined: list(joined, member)?,
                left: list(left, member)?,
            })),
            ["R", node, seq, _] => *ring = (node.parse().ok()?, seq.parse().ok()?),
            ["Q", node, seq, quorate, nodes] => self.entries.push(Entry::Quorum {
                ring: (node.parse().ok()?, seq.parse().ok()?),
                quorate: quorate == "1",
                nodes: list(nodes, |node| node.parse().ok())?,
            }),
            ["E"] => self.ended = true,
            _ => return None,
        }
        Some(())
    }
}

fn list<T: Ord>(text: &str, read: impl Fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    text.split(',')
        .filter(|word| !word.is_empty())
        .map(read)
        .collect()
}

fn member(text: &str) -> Option<Member> {
    let (node, pid) = text.split_once(':')?;
    Some((node.parse().ok()?, pid.parse().ok()?))
}
