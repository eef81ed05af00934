//! `GET /v1/claims`: lists and watches locks, elections and the registry.
//!
//! A watcher gets the whole answer again when it has changed. So a slow one
//! only skips answers that are outdated anyway.

use std::{sync::Arc, time::Duration};

use api::{ClaimKind, ClaimQuery, ClaimState, ClaimsUpdate, Error, ErrorKind};
use bytes::Bytes;
use rustix::process::geteuid;
use services::executive::Access;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    Caller, Loop,
    answer::json_line,
    selections::{LazyAnswer, Selection, Selections, WATCH_INTERVAL},
    streams::{Lines, StreamSlot},
};

/// What all such requests share.
#[derive(Clone)]
pub(super) struct ClaimLists {
    pub(super) selections: Arc<Selections>,
    access: watch::Receiver<Access>,
}

/// A watch is never silent for longer, so that its client can notice a frozen daemon.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

impl ClaimLists {
    pub(super) fn new(
        main_loop: Loop,
        changes: watch::Receiver<()>,
        access: watch::Receiver<Access>,
    ) -> Self {
        Self {
            selections: Arc::new(Selections::new(main_loop, changes)),
            access,
        }
    }

    pub(super) async fn ask(
        self,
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
        let is_watch = std::mem::take(&mut query.watch);
        let selection = self.selections.select(caller, query).await?;
        let changes = selection.answer.subscribe();
        let first = self.selections.answer(&selection).await;
        if !is_watch {
            return Ok(Lines::new(first?).1);
        }
        let first = watch_line(first)?;
        let (lines, body) = Lines::new(first.clone());
        tokio::spawn(async move {
            let error = tokio::select! {
                biased;
                () = lines.closed() => return,
                error = self.loss_of_right(caller) => error,
                Err(error) = self.watch(&selection, changes, first, &lines) => error,
            };
            drop(
                lines
                    .send(json_line(&ClaimsUpdate::Unknown { error }))
                    .await,
            );
        });
        Ok(body)
    }

    async fn loss_of_right(&self, caller: Caller) -> Error {
        let own_uid = geteuid().as_raw();
        let is_lost = |access: &Access| access.right_of(caller.process, own_uid).is_none();
        match self.access.clone().wait_for(is_lost).await {
            Ok(_) => Error::new(ErrorKind::Forbidden, "this user has lost its right to read"),
            Err(_) => super::stopping(),
        }
    }

    /// Sends each new answer, until the client is gone.
    async fn watch(
        &self,
        selection: &Selection,
        mut changes: watch::Receiver<LazyAnswer>,
        mut last: Bytes,
        lines: &mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        let mut sent = Instant::now();
        while let Ok(room) = lines.reserve().await {
            let quiet = HEARTBEAT_INTERVAL.saturating_sub(sent.elapsed());
            if quiet.is_zero() || timeout(quiet, changes.changed()).await.is_err() {
                // JSON may begin with spaces, so readers of lines need not know about this.
                room.send(Bytes::from_static(b" "));
                sent = Instant::now();
                continue;
            }
            let next = watch_line(self.selections.answer(selection).await)?;
            if next != last {
                room.send(next.clone());
                sent = Instant::now();
                last = next;
            }
            sleep(WATCH_INTERVAL).await;
        }
        Ok(())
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
