//! Limits for servers to which anyone can connect: on their connections, and on their CPU time.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use rustix::time::ClockId;
use throttle::Share;
use tokio::{task::AbortHandle, time::sleep};

use crate::clock;

/// The open connections, oldest first. `K` is the user or the source address.
pub(crate) struct Connections<K> {
    open: VecDeque<Served<K>>,
    max: usize,
}

struct Served<K> {
    from: K,
    task: AbortHandle,
}

impl<K: Ord> Connections<K> {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            open: VecDeque::new(),
            max,
        }
    }

    /// Serves one more connection. If there are too many, the source with the most connections
    /// loses its oldest one.
    pub(crate) fn admit(&mut self, from: K, answer: impl Future<Output = ()> + Send + 'static) {
        self.open.retain(|open| !open.task.is_finished());
        if self.open.len() >= self.max {
            let mut counts = BTreeMap::new();
            for open in &self.open {
                *counts.entry(&open.from).or_insert(0_usize) += 1;
            }
            let most = counts.values().max();
            let surplus = self.open.iter().position(|it| counts.get(&it.from) == most);
            if let Some(oldest) = surplus.and_then(|index| self.open.remove(index)) {
                oldest.task.abort();
            }
        }
        let task = tokio::spawn(answer).abort_handle();
        self.open.push_back(Served { from, task });
    }
}

/// Limits the CPU time of a thread that anyone can keep busy by connecting repeatedly.
pub(crate) struct CpuBudget {
    share: Share<Instant>,
    /// The CPU time that is already accounted for.
    counted: Duration,
}

impl CpuBudget {
    pub(crate) fn new() -> Self {
        Self {
            share: Share::new(Instant::now()),
            counted: cpu_time(),
        }
    }

    /// Waits if the thread has used more than its share.
    pub(crate) async fn limit(&mut self) {
        let total = cpu_time();
        let rest = self
            .share
            .spend(Instant::now(), total.saturating_sub(self.counted));
        self.counted = total;
        if !rest.is_zero() {
            sleep(rest).await;
        }
    }
}

/// The CPU time that this thread has used.
fn cpu_time() -> Duration {
    clock::read(ClockId::ThreadCPUTime)
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_user_with_the_most_connections_makes_room() {
        let mut connections = Connections::new(4);
        let mut admit = |user: char| {
            let (closes, closed) = oneshot::channel::<()>();
            connections.admit(user, async move {
                let _closes = closes;
                pending::<()>().await;
            });
            (
                connections
                    .open
                    .iter()
                    .map(|open| open.from)
                    .collect::<String>(),
                closed,
            )
        };
        admit('a');
        let (_, closed) = admit('b');
        admit('b');
        assert_eq!(admit('b').0, "abbb");
        assert_eq!(admit('c').0, "abbc");
        closed
            .await
            .expect_err("the oldest connection of this user is closed");
    }
}
