//! Reads the configuration, then sets a key and tracks its changes.

use corosync_client::cmap::{Change, Client, Value, track};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(None)?;
    for (key, value) in client.entries("nodelist.node.")? {
        println!("{key} = {value}");
    }
    client.track(
        "example.",
        track::ADD | track::MODIFY | track::DELETE | track::PREFIX,
        0,
    )?;
    client.set("example.counter", Value::U32(41))?;
    client.adjust("example.counter", 1)?;
    client.delete("example.counter")?;
    while let Some(event) = client.dispatch(None)? {
        match event.change {
            Change::Added(new) => println!("{} is {new}", event.key),
            Change::Modified { old, new } => println!("{} was {old} and is {new}", event.key),
            Change::Deleted(old) => {
                println!("{} was {old} and is gone", event.key);
                break;
            }
        }
    }
    Ok(())
}
