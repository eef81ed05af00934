//! Registers the address in its argument, and prints those of all running instances.

use corosync_client::session::{Session, Watched};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("usage: registry ADDRESS")?;
    let session = Session::new()?;
    let _own = session.register("web", &address).wait()?;
    for entries in session.watch_entries("web") {
        match entries? {
            Watched::Known(entries) => {
                let addresses: Vec<_> = entries.into_iter().map(|entry| entry.value).collect();
                println!("servers: {}", addresses.join(" "));
            }
            Watched::Unknown(reason) => println!("unknown: {reason}"),
        }
    }
    Ok(())
}
