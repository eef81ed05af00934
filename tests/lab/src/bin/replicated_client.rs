//! Uses the replicated map or a lock without end, and prints its history for
//! `system::applications::replicated`.
//!
//! ```text
//! replicated-client map      call OPERATION | done OPERATION | refused
//! replicated-client lock     acquired TOKEN TIME | ended TIME
//! ```

use std::{
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Lock, Map,
    replicated::{Error, Options},
};
use histories::{KeyCall, KeyResult, Operation};
use lab::now_ns;

fn main() -> Result<(), Error> {
    match std::env::args().nth(1).as_deref() {
        Some("map") => use_map(),
        _ => use_lock(),
    }
}

fn use_map() -> Result<(), Error> {
    // Some faults last longer.
    let map = Map::open_with(
        "history",
        &Options::default().timeout(Duration::from_millis(1500)),
    )?;
    let json = |operation: &Operation| serde_json::to_string(operation).expect("plain data");
    let mut seen = None;
    loop {
        // The checker needs short histories, so keys change with the time. Calls on older keys span
        // the faults.
        let age = if fastrand::bool() {
            0
        } else {
            fastrand::u64(..200)
        };
        let (key, value) = ((now_ns() / KEY_NS).saturating_sub(age), fastrand::u64(..));
        let calls = [
            KeyCall::Get,
            KeyCall::Get,
            KeyCall::Put(value),
            KeyCall::Delete,
            KeyCall::CompareAndSet(seen, Some(value)),
        ];
        let mut operation = Operation {
            key,
            call: calls[fastrand::usize(..calls.len())],
            start: now_ns(),
            end: None,
        };
        println!("call {}", json(&operation));
        let key = key.to_le_bytes();
        let result = match operation.call {
            KeyCall::Get => map.get(key).wait().map(|value| {
                seen =
                    value.map(|value| u64::from_le_bytes(value.try_into().expect("eight bytes")));
                KeyResult::Value(seen)
            }),
            KeyCall::Put(value) => map
                .put(key, value.to_le_bytes())
                .wait()
                .map(|()| KeyResult::Done),
            KeyCall::Delete => map.delete(key).wait().map(KeyResult::Whether),
            KeyCall::CompareAndSet(expected, _) => {
                let expected = expected.map(u64::to_le_bytes);
                let expected = expected.as_ref().map(|bytes| &bytes[..]);
                map.compare_and_set(key, expected, Some(&value.to_le_bytes()))
                    .wait()
                    .map(KeyResult::Whether)
            }
        };
        match result {
            Ok(result) => {
                operation.end = Some((now_ns(), result));
                println!("done {}", json(&operation));
            }
            Err(Error::Unavailable(_)) => println!("refused"),
            Err(Error::OutcomeUnknown(_)) => {}
            Err(error) => return Err(error),
        }
        thread::sleep(Duration::from_millis(fastrand::u64(..20)));
    }
}

fn use_lock() -> Result<(), Error> {
    let lock = Lock::open("history")?;
    loop {
        let guard = lock.lock().wait()?;
        let start = now_ns();
        if !guard.is_held() {
            continue;
        }
        println!("acquired {} {start}", guard.token());
        // A holder whose node has a fault stays until it loses the lock, or the fault ends.
        let since = Instant::now();
        let is_hit = || {
            std::env::var_os("FAULT_MARK").is_some_and(|mark| std::path::Path::new(&mark).exists())
        };
        while guard.is_held() && (since.elapsed() < Duration::from_millis(10) || is_hit()) {
            thread::sleep(Duration::from_millis(5));
        }
        println!(
            "ended {} {}",
            now_ns(),
            if guard.is_held() { "released" } else { "lost" }
        );
    }
}

const KEY_NS: u64 = 40_000_000;
