//! The daemon's side of a query of all members: asks, and answers. An answer is a [`NodeState`] as
//! JSON, compressed with DEFLATE: it grows with the cluster, and the ring carries it to all members.

use std::{sync::Arc, time::Duration};

use api::{Check, Disk, Error, Files, Members, NodeState};
use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec_with_limit};
use protocol::NodeId;
use services::executive::{ANSWER_BYTES_MAX, Asked, Question, Right};
use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, sleep_until, timeout, timeout_at},
};

use super::{Call, Loop, answer::Answer, stalled};
use crate::observe::{HistoryWriter, Since};

/// What the tasks of all queries share.
#[derive(Clone)]
pub(super) struct Queries {
    main_loop: Loop,
    history: HistoryWriter,
    /// Held during a query, because a new one would end it.
    turn: Arc<Mutex<()>>,
    /// When the next query of a user other than root may start. Queries put load on all nodes.
    rest: Arc<Mutex<Instant>>,
    checked: Arc<Mutex<Option<CheckResults>>>,
}

/// When the last checks were started, and their results.
#[derive(Clone)]
struct CheckResults {
    began: Instant,
    disk: Option<Disk>,
    files: Option<Files>,
}

/// The rest after a user's query, as a multiple of its duration, and its maximum. One that writes
/// to all disks has a minimum.
const REST_FACTOR: u32 = 9;
const REST_MAX: Duration = Duration::from_secs(3);
const REST_CHECKED_MIN: Duration = Duration::from_millis(300);

/// How long an answer waits for the checks, and for the history.
const CHECK_MAX: Duration = Duration::from_millis(500);
const HISTORY_MAX: Duration = Duration::from_millis(1_500);

/// The limit for the history in an answer to this node itself, in bytes. Other nodes get half of
/// [`ANSWER_BYTES_MAX`].
const OWN_HISTORY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The limit for the objects in a member's answer. Each takes far more memory than `{}` does.
const OBJECTS_MAX: usize = 20_000;

impl Queries {
    pub(super) fn new(main_loop: Loop, history: HistoryWriter) -> Self {
        let rest = Arc::new(Mutex::new(Instant::now()));
        Self {
            main_loop,
            history,
            turn: Arc::default(),
            rest,
            checked: Arc::default(),
        }
    }

    /// Asks all members, once it is the caller's turn. `since_ms`: the start of the history, by
    /// this machine's clock.
    pub(super) async fn ask(
        self,
        right: Right,
        with_checks: bool,
        since_ms: Option<u64>,
    ) -> Result<Answer, Error> {
        let mut rest = None;
        if right < Right::Own {
            sleep_until(**rest.insert(Arc::clone(&self.rest).lock_owned().await)).await;
        }
        // A stalled loop would never end the query before this one.
        self.main_loop.state().await?;
        let turn = Arc::clone(&self.turn).lock_owned().await;
        // It continues if the client disconnects, because the members answer anyway.
        let query = tokio::spawn(async move {
            let history_ms =
                since_ms.map(|since_ms| crate::clock::unix_ms().saturating_sub(since_ms));
            let began = Instant::now();
            let members = self
                .collect(Question {
                    with_checks,
                    history_ms,
                })
                .await;
            let answer = members.map(|members| Answer::json(&members));
            drop(turn);
            if let Some(rest) = &mut rest {
                let least = if with_checks {
                    REST_CHECKED_MIN
                } else {
                    Duration::ZERO
                };
                **rest = Instant::now() + (began.elapsed() * REST_FACTOR).clamp(least, REST_MAX);
            }
            answer
        });
        query.await.unwrap_or_else(|_| Err(stalled()))
    }

    async fn collect(&self, question: Question) -> Result<Members, Error> {
        let result = self
            .main_loop
            .call(|reply| Call::Ask(question, reply))
            .await?;
        let (own, _) = self.main_loop.state().await?;
        let mut local = None;
        let mut members = Members::default();
        members
            .missing
            .extend(result.missing.into_iter().map(NodeId::get));
        for (node, parts) in result.answers {
            match parse(node.get(), &parts.concat(), node.get() == own.node) {
                state if node.get() == own.node => local = state,
                Some(state) => members.others.push(state),
                None => members.missing.push(node.get()),
            }
            // Other requests do not wait for all of them.
            tokio::task::yield_now().await;
        }
        members.missing.sort_unstable();
        members.local = match local {
            Some(local) => local,
            None => self.complete(own, question, OWN_HISTORY_BYTES_MAX).await,
        };
        Ok(members)
    }

    /// Answers a member's question with this state.
    pub(super) async fn answer(self, asked: Asked, mut state: NodeState) {
        let mut bytes_max = OWN_HISTORY_BYTES_MAX;
        if asked.by.get() != state.node {
            // The right to see a machine's processes is given on that machine.
            state.host.clients.clear();
            bytes_max = ANSWER_BYTES_MAX / 2;
        }
        let json = Answer::json(&self.complete(state, asked.question, bytes_max).await).body;
        let answer = compress_to_vec(&json, 3).into();
        drop(self.main_loop.0.send(Call::Answer(asked, answer)).await);
    }

    /// Adds what takes time.
    async fn complete(
        &self,
        mut state: NodeState,
        question: Question,
        bytes_max: usize,
    ) -> NodeState {
        let history = question
            .history_ms
            .map(|age_ms| self.history.read(Since::new(&state, age_ms), bytes_max));
        let until = Instant::now() + HISTORY_MAX;
        if question.with_checks {
            let CheckResults { disk, files, .. } = self.check().await;
            let host = &mut state.host;
            host.late.extend(disk.is_none().then_some(Check::Disk));
            host.late.extend(files.is_none().then_some(Check::Files));
            host.disk = disk;
            host.files = files;
        }
        if let Some(history) = history {
            match timeout_at(until, history).await {
                Ok(Ok(log)) => {
                    state.events = log.events();
                    state.events_omitted = log.is_cut;
                }
                // The latest events are still useful.
                _ => state.events_omitted = true,
            }
        }
        state
    }

    /// Checks only this node's files. `None`: that has not ended in time.
    pub(super) async fn own_files(&self) -> Option<Files> {
        let check = async {
            let _turn = self.checked.lock().await;
            // Without a receiver, the disk is not tested.
            let disk = oneshot::channel().0;
            self.main_loop.call(|files| Call::Check(disk, files)).await
        };
        timeout(CHECK_MAX, check).await.ok()?.ok()
    }

    /// The results of checks that start after this call. Questions that come during one round share
    /// the next.
    async fn check(&self) -> CheckResults {
        let asked = Instant::now();
        let mut last = self.checked.lock().await;
        if let Some(checked) = last.as_ref().filter(|last| last.began >= asked) {
            return checked.clone();
        }
        let began = Instant::now();
        let (disk, has_disk) = oneshot::channel();
        let (files, has_files) = oneshot::channel();
        drop(self.main_loop.0.send(Call::Check(disk, files)).await);
        let (disk, files) =
            tokio::join!(timeout(CHECK_MAX, has_disk), timeout(CHECK_MAX, has_files));
        last.insert(CheckResults {
            began,
            disk: disk.ok().and_then(Result::ok),
            files: files.ok().and_then(Result::ok),
        })
        .clone()
    }
}

/// The state in the answer of `node`. `None` if it is malformed, or speaks for another node.
fn parse(node: u32, answer: &[u8], is_own: bool) -> Option<NodeState> {
    let bytes_max = if is_own { usize::MAX } else { ANSWER_BYTES_MAX };
    let answer = &decompress_to_vec_with_limit(answer, bytes_max).ok()?;
    let is_small = is_own || answer.split(|byte| *byte == b'{').count() <= OBJECTS_MAX;
    let mut state: NodeState = is_small.then(|| serde_json::from_slice(answer).ok())??;
    // A machine that had another id before keeps its history.
    state.events.retain(|event| event.node == node);
    (state.node == node).then_some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_speaks_only_for_itself_and_cannot_fill_the_memory() {
        let parsed = |answer: &str| {
            parse(2, &compress_to_vec(answer.as_bytes(), 1), false).map(|state| state.events.len())
        };
        let later =
            r#"{"node":2,"new":1,"events":[{"node":2,"kind":"new","cause":"new"},{"node":3}]}"#;
        assert_eq!(parsed(later), Some(1));
        assert_eq!(parsed(&(" ".repeat(ANSWER_BYTES_MAX) + later)), None);
        let huge = format!(
            r#"{{"node":2,"events":[{}{{}}]}}"#,
            "{},".repeat(OBJECTS_MAX)
        );
        assert_eq!(
            [r#"{"node":3}"#, r#"{"node":2,"ring":7}"#, "", &huge].map(parsed),
            [None; 4]
        );
    }
}
