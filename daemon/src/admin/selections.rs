//! The answers to queries for claims, each encoded once for each change of its own claims.
//!
//! The loop hands out the changes of the whole list, so it does no work for any one client. Only the
//! selections that have one of the changed claims are outdated.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use api::{ClaimQuery, Claims, Error, ErrorKind};
use bytes::Bytes;
use services::executive::{ClaimList, OrderedClaim, Right};
use tokio::{
    sync::{Mutex, OnceCell, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{Call, Caller, Loop, answer::json_line};

/// The selections of all clients.
pub(super) struct Selections {
    latest: Mutex<LatestList>,
    /// Answers queue here to be encoded. Root does not wait for other users.
    root_turn: Mutex<WorkShare>,
    user_turn: Mutex<WorkShare>,
}

/// What the clients with the same query share.
pub(super) struct Selection {
    query: ClaimQuery,
    is_root: bool,
    /// An empty one replaces it when it is outdated.
    pub(super) answer: watch::Sender<LazyAnswer>,
}

/// The first client that has room for it fills it.
pub(super) type LazyAnswer = Arc<OnceCell<Result<Bytes, Error>>>;

struct LatestList {
    main_loop: Loop,
    list: ClaimList,
    /// Has a change if the list is outdated.
    changes: watch::Receiver<()>,
    /// The loop hands out each change once, so its reply must outlast a request that is cancelled.
    next: Option<oneshot::Receiver<ClaimList>>,
    selections: Vec<Weak<Selection>>,
    comparisons: WorkShare,
}

/// Limits one kind of work to a quarter of this thread's time, which leaves time for renewals.
struct WorkShare {
    rest_until: Instant,
}

/// The most claims in an answer to a user other than root. Each watch keeps up to three answers.
const USER_CLAIMS_MAX: usize = 4_096;

/// The same in bytes.
const USER_BYTES_MAX: usize = 1024 * 1024;

/// The least time between two answers of one watch.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(10);

impl Selections {
    pub(super) fn new(main_loop: Loop, mut changes: watch::Receiver<()>) -> Self {
        changes.mark_changed();
        let latest = LatestList {
            main_loop,
            list: ClaimList::default(),
            changes,
            next: None,
            selections: Vec::new(),
            comparisons: WorkShare::new(),
        };
        Self {
            latest: Mutex::new(latest),
            root_turn: Mutex::new(WorkShare::new()),
            user_turn: Mutex::new(WorkShare::new()),
        }
    }

    /// Keeps the list up to date while there are selections. It ends with the loop.
    pub(super) async fn follow(self: Arc<Self>) {
        let mut changes = self.latest.lock().await.changes.clone();
        while changes.changed().await.is_ok() {
            let mut latest = self.latest.lock().await;
            latest.forget_unused();
            if !latest.selections.is_empty() && latest.refresh().await.is_err() {
                return;
            }
            drop(latest);
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// The selection of a query. It is followed until it is dropped.
    pub(super) async fn select(
        &self,
        caller: Caller,
        query: ClaimQuery,
    ) -> Result<Arc<Selection>, Error> {
        let is_root = caller.right == Right::Own;
        let mut latest = self.latest.lock().await;
        latest.refresh().await?;
        latest.forget_unused();
        let mut present = latest.selections.iter().filter_map(Weak::upgrade);
        if let Some(same) = present.find(|it| it.query == query && it.is_root == is_root) {
            return Ok(same);
        }
        let selection = Arc::new(Selection {
            query,
            is_root,
            answer: watch::Sender::default(),
        });
        latest.selections.push(Arc::downgrade(&selection));
        Ok(selection)
    }

    /// The present answer, as a line of JSON.
    pub(super) async fn answer(&self, selection: &Selection) -> Result<Bytes, Error> {
        let answer = selection.answer.borrow().clone();
        answer
            .get_or_init(|| self.encode_in_turn(selection))
            .await
            .clone()
    }

    async fn encode_in_turn(&self, selection: &Selection) -> Result<Bytes, Error> {
        let turn = if selection.is_root {
            &self.root_turn
        } else {
            &self.user_turn
        };
        let mut share = turn.lock().await;
        share.rest().await;
        let latest = self.latest.lock().await;
        share.spend(|| encode(&latest.list, selection.is_root, &selection.query))
    }
}

impl LatestList {
    fn forget_unused(&mut self) {
        self.selections.retain(|it| it.strong_count() > 0);
    }

    /// The list stays outdated if this is cancelled.
    async fn refresh(&mut self) -> Result<(), Error> {
        if matches!(self.changes.has_changed(), Ok(false)) {
            return Ok(());
        }
        self.comparisons.rest().await;
        self.take_next().await?;
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        let (reply, next) = oneshot::channel();
        drop(self.main_loop.0.send(Call::Claims(reply)).await);
        self.next = Some(next);
        self.take_next().await?;
        self.changes = changes;
        Ok(())
    }

    /// Waits for the list that the loop was asked for, if any.
    async fn take_next(&mut self) -> Result<(), Error> {
        let Some(next) = &mut self.next else {
            return Ok(());
        };
        let next = next.await;
        self.next = None;
        let next = next.map_err(|_| super::stopping())?;
        self.comparisons
            .spend(|| update(&mut self.list, next, &self.selections));
        Ok(())
    }
}

impl WorkShare {
    fn new() -> Self {
        Self {
            rest_until: Instant::now(),
        }
    }

    async fn rest(&self) {
        // Timers are too coarse to rest after each small piece of work.
        if self.rest_until > Instant::now() + WATCH_INTERVAL {
            sleep_until(self.rest_until).await;
        }
    }

    fn spend<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let result = work();
        self.rest_until = self.rest_until.max(start) + 4 * start.elapsed();
        result
    }
}

fn update(list: &mut ClaimList, next: ClaimList, selections: &[Weak<Selection>]) {
    let concerns_all = list.obstacle != next.obstacle || list.unknown != next.unknown;
    let differences = list.update(next);
    for selection in selections.iter().filter_map(Weak::upgrade) {
        if concerns_all || differences.iter().any(|it| it.matches(&selection.query)) {
            selection.answer.send_replace(LazyAnswer::default());
        }
    }
}

fn encode(list: &ClaimList, is_root: bool, query: &ClaimQuery) -> Result<Bytes, Error> {
    if let Some(error) = &list.unknown
        && !query.partial
    {
        return Err(error.clone());
    }
    let selected = list.select(query);
    if is_root || selected.len() <= USER_CLAIMS_MAX {
        let answer = json_line(&Claims {
            claims: selected.into_iter().map(OrderedClaim::describe).collect(),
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
