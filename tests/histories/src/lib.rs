//! What clients of the replicated map and of a lock have seen, and stateright's verdict on it.
//!
//! The simulator and the lab record the same types. Times are nanoseconds on one clock.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use serde::{Deserialize, Serialize};
use stateright::semantics::{ConsistencyTester as _, LinearizabilityTester, SequentialSpec};

/// A call on one key. `None` is an absent key.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum KeyCall {
    /// Returns [`KeyResult::Value`].
    Get,
    /// Returns [`KeyResult::Done`].
    Put(u64),
    /// Returns whether the key has existed.
    Delete,
    /// With the expected and the new value. Returns whether it was set.
    CompareAndSet(Option<u64>, Option<u64>),
}

/// What a [`KeyCall`] has returned.
#[expect(missing_docs, reason = "see the calls")]
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum KeyResult {
    Value(Option<u64>),
    Done,
    Whether(bool),
}

/// One call on the map. A call that has failed without effect is not recorded.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Operation {
    /// Its key.
    pub key: u64,
    /// The call.
    pub call: KeyCall,
    /// When it was made.
    pub start: u64,
    /// When it has returned, and what. `None`: the outcome is unknown.
    pub end: Option<(u64, KeyResult)>,
}

/// The time for which a client has believed that it holds the lock.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Tenure {
    /// Its fencing token.
    pub token: u128,
    /// When it has got the lock.
    pub start: u64,
    /// When it has released the lock, learnt of its loss, or died.
    pub end: u64,
}

/// Checks that the calls on each key are linearizable.
///
/// # Errors
/// The calls on the first key that fails. The checker keeps no cache, so a key should have a few
/// dozen at most.
pub fn check_map(operations: &[Operation]) -> Result<(), String> {
    let mut keys: BTreeMap<u64, Vec<Timed<Register>>> = BTreeMap::new();
    for Operation {
        key,
        call,
        start,
        end,
    } in operations.iter().copied()
    {
        if end.is_some() || call != KeyCall::Get {
            keys.entry(key).or_default().push((start, call, end));
        }
    }
    keys.into_iter().try_for_each(|(key, mut calls)| {
        calls.sort_by_key(|(start, ..)| *start);
        let steps = Rc::new(Cell::new(0));
        if is_linearizable(
            Register {
                value: None,
                steps: Rc::clone(&steps),
            },
            &calls,
        ) {
            return Ok(());
        }
        let verdict = if steps.get() > STEPS_MAX {
            "the checker has given up"
        } else {
            "not linearizable"
        };
        Err(format!(
            "key {key}: {verdict}: {}",
            calls
                .iter()
                .map(|call| format!("\n{call:?}"))
                .collect::<String>()
        ))
    })
}

/// Checks that the lock had one holder at a time, and that the tokens have grown.
///
/// # Errors
/// Two successive holders that show the fault.
pub fn check_lock(tenures: &[Tenure]) -> Result<(), String> {
    let mut tenures = tenures.to_vec();
    tenures.sort_by_key(|tenure| (tenure.start, tenure.token));
    // The calls count as instants, which is stricter than their true durations. So it is enough to
    // check each pair.
    tenures.windows(2).try_for_each(|pair| {
        let calls = pair.iter().flat_map(|tenure| {
            // In the simulator, a holder can come and go within one instant.
            let (start, end) = (2 * tenure.start, 2 * tenure.end + 1);
            [
                (start, LockCall::Acquire(tenure.token), Some((start, true))),
                (end, LockCall::Release, Some((end, true))),
            ]
        });
        let is_legal = is_linearizable(FencedLock::default(), &calls.collect::<Vec<_>>());
        if is_legal {
            Ok(())
        } else {
            Err(format!("the lock is not linearizable: {pair:?}"))
        }
    })
}

type Timed<S> = (
    u64,
    <S as SequentialSpec>::Op,
    Option<(u64, <S as SequentialSpec>::Ret)>,
);

fn is_linearizable<S>(spec: S, calls: &[Timed<S>]) -> bool
where
    S: Clone + SequentialSpec<Op: Copy + std::fmt::Debug, Ret: Copy + std::fmt::Debug>,
{
    // At the same time, calls come before returns.
    let mut moments = Vec::new();
    for (index, (start, _, end)) in calls.iter().enumerate() {
        moments.push((*start, false, index));
        moments.extend(end.map(|(end, _)| (end, true, index)));
    }
    moments.sort_unstable();
    // The checker wants threads with one call at a time, and is faster with few. It tries calls of
    // unknown outcome last.
    let (mut tester, mut threads) = (LinearizabilityTester::new(spec), Vec::new());
    for (_, is_return, index) in moments {
        let (_, call, end) = calls[index];
        let wanted = is_return.then_some(index);
        let thread = threads
            .iter()
            .position(|open| *open == wanted)
            .unwrap_or(threads.len());
        let recorded = match end {
            None => tester.on_invoke(calls.len() + index, call),
            Some((_, result)) => {
                threads.resize(threads.len().max(thread + 1), None);
                threads[thread] = (!is_return).then_some(index);
                if is_return {
                    tester.on_return(thread, result)
                } else {
                    tester.on_invoke(thread, call)
                }
            }
        };
        recorded.expect("each thread has one call at a time");
    }
    tester.is_consistent()
}

#[derive(Clone)]
struct Register {
    value: Option<u64>,
    steps: Rc<Cell<u64>>,
}

impl SequentialSpec for Register {
    type Op = KeyCall;
    type Ret = KeyResult;

    fn invoke(&mut self, call: &KeyCall) -> KeyResult {
        match *call {
            KeyCall::Get => KeyResult::Value(self.value),
            KeyCall::Put(value) => {
                self.value = Some(value);
                KeyResult::Done
            }
            KeyCall::Delete => KeyResult::Whether(self.value.take().is_some()),
            KeyCall::CompareAndSet(expected, new) => {
                let is_expected = self.value == expected;
                self.value = if is_expected { new } else { self.value };
                KeyResult::Whether(is_expected)
            }
        }
    }

    fn is_valid_step(&mut self, call: &KeyCall, result: &KeyResult) -> bool {
        self.steps.set(self.steps.get() + 1);
        self.steps.get() <= STEPS_MAX && self.invoke(call) == *result
    }
}

/// The search takes exponential time if there is no solution. Giving up counts as a failure.
const STEPS_MAX: u64 = 300_000;

#[derive(Clone, Copy, Debug)]
enum LockCall {
    Acquire(u128),
    Release,
}

#[derive(Clone, Default)]
struct FencedLock {
    is_held: bool,
    token: Option<u128>,
}

impl SequentialSpec for FencedLock {
    type Op = LockCall;
    /// Whether the call is allowed.
    type Ret = bool;

    fn invoke(&mut self, call: &LockCall) -> bool {
        match *call {
            LockCall::Acquire(token) => {
                !std::mem::replace(&mut self.is_held, true)
                    && self.token.replace(token) < Some(token)
            }
            LockCall::Release => std::mem::take(&mut self.is_held),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_read_is_caught_and_an_unknown_write_may_happen_late_or_never() {
        let put = |end| Operation {
            key: 1,
            call: KeyCall::Put(7),
            start: 1,
            end,
        };
        let get = |start, value| Operation {
            key: 1,
            call: KeyCall::Get,
            start,
            end: Some((start + 1, KeyResult::Value(value))),
        };
        let done = put(Some((4, KeyResult::Done)));
        assert!(check_map(&[done, get(2, None), get(5, Some(7))]).is_ok());
        assert!(check_map(&[done, get(5, None)]).is_err());
        assert!(check_map(&[put(None), get(5, None), get(9, Some(7))]).is_ok());
        assert!(check_map(&[put(None), get(5, Some(7)), get(9, None)]).is_err());
    }

    #[test]
    fn two_holders_and_a_token_that_does_not_grow_are_caught() {
        let tenure = |token, start, end| Tenure { token, start, end };
        assert!(check_lock(&[tenure(1, 1, 1), tenure(2, 3, 4)]).is_ok());
        assert!(check_lock(&[tenure(1, 1, 5), tenure(2, 3, 4)]).is_err());
        assert!(check_lock(&[tenure(2, 1, 2), tenure(2, 3, 4)]).is_err());
    }
}
