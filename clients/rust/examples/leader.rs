//! A job that runs in one process of the cluster at a time. Start it on every node.

use corosync_client::Lock;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let lock = Lock::open("leader")?;
    loop {
        let guard = lock.lock().wait()?;
        while guard.is_held() {
            println!("working with token {}", guard.token());
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        println!("lost the lock");
    }
}
