//! Checks whether one order exists of which every log is a part. All logs are merged message by
//! message. If the merge cannot continue, there is a cycle. A comparison of two logs at a time is
//! not enough: three logs with two of three messages each may form a cycle.

use std::collections::{BTreeMap, HashMap};

use super::{Entry, Log, Member, MessageId};

/// The first cycles that the merge finds. In each, every member delivered its message before the
/// message of the next entry; the last entry is followed by the first.
pub(super) fn circles(logs: &[Log]) -> Vec<Vec<(Member, MessageId)>> {
    let mut merge = Merge::new(logs);
    let mut found = Vec::new();
    loop {
        merge.run();
        let Some(circle) = merge.circle().filter(|_| found.len() < CIRCLES_MAX) else {
            return found;
        };
        // Continue without these messages: the others may still have an order.
        circle.iter().for_each(|&(_, message)| merge.take(message));
        let named = circle
            .into_iter()
            .map(|(log, message)| (logs[log].me, merge.names[message as usize]))
            .collect();
        found.push(named);
    }
}

/// The state of the merge. Messages are indices into `names`.
struct Merge {
    names: Vec<MessageId>,
    /// For each log, the delivered messages in order.
    logs: Vec<Vec<u32>>,
    /// For each log, the number of messages already merged.
    taken: Vec<usize>,
    /// For each message, the number of logs that contain it.
    copies: Vec<u32>,
    /// For each message, the logs in which it is the next one.
    next_in: Vec<Vec<u32>>,
    is_taken: Vec<bool>,
    /// Messages that are the next one in every log that contains them.
    ready: Vec<u32>,
}

impl Merge {
    fn new(logs: &[Log]) -> Self {
        let mut merge = Self {
            names: Vec::new(),
            logs: Vec::new(),
            taken: vec![0; logs.len()],
            copies: Vec::new(),
            next_in: Vec::new(),
            is_taken: Vec::new(),
            ready: Vec::new(),
        };
        let mut numbers = HashMap::new();
        // For each message, the last log that contains it, counted from one.
        let mut last_in: Vec<usize> = Vec::new();
        for (log, number_of_logs) in logs.iter().zip(1..) {
            let deliveries = log.entries.iter().filter_map(|entry| match entry {
                Entry::Delivered { message, .. } => Some(*message),
                _ => None,
            });
            let order = deliveries.map(|message| {
                let number = *numbers.entry(message).or_insert_with(|| {
                    merge.names.push(message);
                    merge.copies.push(0);
                    last_in.push(0);
                    u32::try_from(merge.names.len() - 1).expect("fewer messages than 2^32")
                });
                // A duplicate is a violation of its own. Here only the first copy counts.
                if last_in[number as usize] != number_of_logs {
                    last_in[number as usize] = number_of_logs;
                    merge.copies[number as usize] += 1;
                }
                number
            });
            merge.logs.push(order.collect());
        }
        merge.next_in = vec![Vec::new(); merge.names.len()];
        merge.is_taken = vec![false; merge.names.len()];
        (0..logs.len()).for_each(|log| merge.go_on(log));
        merge
    }

    /// Merges messages until none is ready.
    fn run(&mut self) {
        while let Some(message) = self.ready.pop() {
            self.take(message);
        }
    }

    fn take(&mut self, message: u32) {
        if std::mem::replace(&mut self.is_taken[message as usize], true) {
            return;
        }
        for log in std::mem::take(&mut self.next_in[message as usize]) {
            self.go_on(log as usize);
        }
    }

    /// Moves to the next message of a log that is not merged yet.
    fn go_on(&mut self, log: usize) {
        while let Some(message) = self.next(log) {
            if !self.is_taken[message as usize] {
                let next_in = &mut self.next_in[message as usize];
                next_in.push(u32::try_from(log).expect("fewer logs than messages"));
                if next_in.len() == self.copies[message as usize] as usize {
                    self.ready.push(message);
                }
                return;
            }
            self.taken[log] += 1;
        }
    }

    fn next(&self, log: usize) -> Option<u32> {
        self.logs[log].get(self.taken[log]).copied()
    }

    /// Finds a cycle when no message is ready. The next message of one log comes later in another
    /// log, whose own next message comes later in a third one, and so on, until a message repeats.
    /// `None` if all logs are merged.
    fn circle(&self) -> Option<Vec<(usize, u32)>> {
        let mut message = (0..self.logs.len()).find_map(|log| self.next(log))?;
        // Each log in the path has its own message before the message of the previous entry.
        let mut path: Vec<(usize, u32)> = Vec::new();
        let mut place_of = BTreeMap::new();
        loop {
            if let Some(start) = place_of.insert(message, path.len()) {
                let mut circle = path.split_off(start);
                circle.reverse();
                return Some(circle);
            }
            let log = self.log_with_later(message);
            message = self
                .next(log)
                .expect("a log that has something later has something next");
            path.push((log, message));
        }
    }

    /// A log that contains this message after its next one.
    fn log_with_later(&self, message: u32) -> usize {
        let has_it_later = |&log: &usize| {
            self.next(log) != Some(message) && self.logs[log][self.taken[log]..].contains(&message)
        };
        (0..self.logs.len())
            .find(has_it_later)
            .expect("a message that is not ready comes later in some log")
    }
}

/// More cycles add no information, and each search reads all logs.
const CIRCLES_MAX: usize = 16;
