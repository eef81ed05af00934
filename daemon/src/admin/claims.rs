//! `GET /v1/claims`: lists and watches locks, elections and the registry.
//!
//! A watcher gets the whole answer again when it has changed. So the loop does no work for any one
//! watcher, and a slow one only skips answers that are outdated anyway.

use std::{sync::Arc, time::Duration};

use api::{ClaimKind, ClaimQuery, ClaimState, Claims, ClaimsUpdate, Error, ErrorKind};
use bytes::Bytes;
use services::executive::{ClaimList, OrderedClaim, Right};
use tokio::{
    sync::{Mutex, mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    Call, Caller, Loop,
    answer::json_line,
    streams::{Lines, StreamSlot},
};

/// What all such requests share.
#[derive(Clone)]
pub(super) struct ClaimLists {
    main_loop: Loop,
    changes: watch::Receiver<()>,
    latest: Arc<Mutex<LatestList>>,
}

struct LatestList {
    list: ClaimList,
    /// Has a change if the list is outdated.
    changes: watch::Receiver<()>,
    /// Answers wait until then, so that they leave this thread time for renewals.
    rest_until: Instant,
}

/// The most claims in an answer to a user other than root. Each watch keeps up to three answers.
const USER_CLAIMS_MAX: usize = 4_096;

/// The same in bytes.
const USER_BYTES_MAX: usize = 1024 * 1024;

/// The least time between two answers of one watch.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// A watch is never silent for longer, so that its client can notice a frozen daemon.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

impl ClaimLists {
    pub(super) fn new(main_loop: Loop, mut changes: watch::Receiver<()>) -> Self {
        changes.mark_changed();
        let latest = LatestList {
            list: ClaimList::default(),
            changes: changes.clone(),
            rest_until: Instant::now(),
        };
        Self {
            main_loop,
            changes,
            latest: Arc::new(Mutex::new(latest)),
        }
    }

    pub(super) async fn ask(
        mut self,
        caller: Caller,
        slot: &StreamSlot,
        mut query: ClaimQuery,
    ) -> Result<Lines, Error> {
        if query.kind == Some(ClaimKind::Unknown) || query.state == Some(ClaimState::Unknown) {
            let text = "kind must be lock, election or entry, and state waiting, held or expiring";
            return Err(Error::new(ErrorKind::BadRequest, text));
        }
        query.owner = match query.owner {
            None => Some(slot.user_name(caller.process.uid).await?),
            Some(owner) if owner == "*" => None,
            Some(owner) if owner.parse::<u32>().is_ok() => {
                let text = "the owner must be the name of a user, not a number";
                return Err(Error::new(ErrorKind::BadRequest, text));
            }
            // It is not looked up, because the user may exist on other nodes only.
            Some(owner) => Some(owner),
        };
        let first = self.answer(caller, &query).await;
        if !query.watch {
            return Ok(Lines::new(first?).1);
        }
        let first = watch_line(first)?;
        let (lines, body) = Lines::new(first.clone());
        tokio::spawn(async move {
            let error = tokio::select! {
                () = lines.closed() => return,
                Err(error) = self.watch(caller, &query, first, &lines) => error,
            };
            drop(
                lines
                    .send(json_line(&ClaimsUpdate::Unknown { error }))
                    .await,
            );
        });
        Ok(body)
    }

    /// Sends each new answer, until the client is gone.
    async fn watch(
        &mut self,
        caller: Caller,
        query: &ClaimQuery,
        mut last: Bytes,
        lines: &mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        let mut sent = Instant::now();
        while let Ok(room) = lines.reserve().await {
            let quiet = HEARTBEAT_INTERVAL.saturating_sub(sent.elapsed());
            if quiet.is_zero() || timeout(quiet, self.changes.changed()).await.is_err() {
                // JSON may begin with spaces, so readers of lines need not know about this.
                room.send(Bytes::from_static(b" "));
                sent = Instant::now();
                continue;
            }
            let next = watch_line(self.answer(caller, query).await)?;
            if next != last {
                room.send(next.clone());
                sent = Instant::now();
                last = next;
            }
            sleep(WATCH_INTERVAL).await;
        }
        Ok(())
    }

    async fn answer(&mut self, caller: Caller, query: &ClaimQuery) -> Result<Bytes, Error> {
        let mut latest = self.latest.lock().await;
        if latest.rest_until > Instant::now() + WATCH_INTERVAL {
            sleep_until(latest.rest_until).await;
        }
        self.changes.mark_unchanged();
        if latest.changes.has_changed().unwrap_or(true) {
            latest.list = self.main_loop.call(Call::Claims).await?;
            latest.changes = self.changes.clone();
        }
        let start = Instant::now();
        let answer = select(&latest.list, caller, query);
        latest.rest_until = latest.rest_until.max(start) + 4 * start.elapsed();
        answer
    }
}

/// What a watch sends for an answer, or the error that ends it.
fn watch_line(answer: Result<Bytes, Error>) -> Result<Bytes, Error> {
    match answer {
        Err(error) if ClaimsUpdate::is_temporary(&error) => {
            Ok(json_line(&ClaimsUpdate::Unknown { error }))
        }
        answer => answer,
    }
}

fn select(list: &ClaimList, caller: Caller, query: &ClaimQuery) -> Result<Bytes, Error> {
    if let Some(error) = &list.unknown {
        return Err(error.clone());
    }
    let is_root = caller.right == Right::Own;
    let selected = list.claims.iter().filter(|claim| claim.matches(query));
    if is_root || selected.clone().count() <= USER_CLAIMS_MAX {
        let answer = json_line(&Claims {
            claims: selected.map(OrderedClaim::describe).collect(),
            obstacle: list.obstacle.clone(),
        });
        if is_root || answer.len() <= USER_BYTES_MAX {
            return Ok(answer);
        }
    }
    let text = format!(
        "the answer would have more than {USER_CLAIMS_MAX} claims or {USER_BYTES_MAX} bytes: ask \
         for a longer prefix"
    );
    Err(Error::new(ErrorKind::LimitExceeded, text))
}
