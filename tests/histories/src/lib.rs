//! What clients of a lock have seen, and stateright's verdict on it.
//!
//! The simulator and the lab record the same types. Times are nanoseconds on one clock. Both also
//! judge their random searches by a [`SearchTally`].

mod tally;
mod waiters;

use stateright::semantics::{ConsistencyTester as _, LinearizabilityTester, SequentialSpec};

pub use self::{
    tally::{LimitedExcuse, SearchTally},
    waiters::{QueuedClaim, WaiterOrder},
};

/// The time for which a client has believed that it holds the lock.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    /// Its fencing token.
    pub token: u64,
    /// When it has got the lock.
    pub start: u64,
    /// When it has released the lock, learnt of its loss, or died.
    pub end: u64,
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
    match tenures.windows(2).find(|pair| !is_linearizable(pair)) {
        Some(pair) => Err(format!("the lock is not linearizable: {pair:?}")),
        None => Ok(()),
    }
}

fn is_linearizable(tenures: &[Tenure]) -> bool {
    let mut calls = Vec::new();
    for (thread, tenure) in tenures.iter().enumerate() {
        // In the simulator, a holder can come and go within one instant.
        calls.push((2 * tenure.start, thread, LockCall::Acquire(tenure.token)));
        calls.push((2 * tenure.end + 1, thread, LockCall::Release));
    }
    calls.sort_by_key(|(time, ..)| *time);
    let mut tester = LinearizabilityTester::new(FencedLock::default());
    for (_, thread, call) in calls {
        tester
            .on_invret(thread, call, true)
            .expect("each thread has one call at a time");
    }
    tester.is_consistent()
}

#[derive(Clone, Copy, Debug)]
enum LockCall {
    Acquire(u64),
    Release,
}

#[derive(Clone, Default)]
struct FencedLock {
    is_held: bool,
    token: Option<u64>,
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
    fn two_holders_and_a_token_that_does_not_grow_are_caught() {
        let tenure = |token, start, end| Tenure { token, start, end };
        assert!(check_lock(&[tenure(1, 1, 1), tenure(2, 3, 4)]).is_ok());
        assert!(check_lock(&[tenure(1, 1, 5), tenure(2, 3, 4)]).is_err());
        assert!(check_lock(&[tenure(2, 1, 2), tenure(2, 3, 4)]).is_err());
    }
}
