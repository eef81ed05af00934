//! Prints the address and the state of each configured node.

use corosync_client::{cfg::Client, cmap};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(None)?;
    println!("this is node {}", client.local_get()?);
    for (key, value) in cmap::Client::connect(None)?.entries("nodelist.node.")? {
        let cmap::Value::U32(nodeid) = value else {
            continue;
        };
        if !key.as_str().ends_with(".nodeid") {
            continue;
        }
        let status = client.node_status(nodeid)?;
        for link in status.links.iter().flatten() {
            let state = if link.connected {
                "answers"
            } else {
                "does not answer"
            };
            println!("node {nodeid} {state} at {}", link.destination);
        }
    }
    Ok(())
}
