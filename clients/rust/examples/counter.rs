//! A counter that all processes share. Each one counts once a second.

use corosync_client::{Replicated, Snapshot, StateMachine};

struct Counter(u64);

#[rustfmt::skip]
impl StateMachine for Counter {
    type Command = u64;
    type Output = u64;
    fn apply(&mut self, step: u64) -> u64 { self.0 += step; self.0 }
    fn snapshot(&self) -> Snapshot { self.0.to_le_bytes().to_vec().into() }
    fn restore(&mut self, bytes: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        self.0 = u64::from_le_bytes(bytes.try_into()?);
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let counter = Replicated::open("counter", Counter(0))?;
    loop {
        println!("count {}", counter.apply(1).wait()?);
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}
