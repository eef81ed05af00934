//! Joins a group, sends a message, and prints the group's events. All members receive them in the same order.

use corosync_client::{
    Guarantee,
    cpg::{AsyncClient, Event, GroupName},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (client, mut events) = AsyncClient::connect(None).await?;
    client
        .join(GroupName::new(b"example").ok_or("too long")?)
        .await?;
    // The message comes back as an event when every node of the ring holds it.
    client
        .multicast(
            Guarantee::Safe,
            format!("hello from {}", std::process::id()),
        )
        .await?;
    while let Some(event) = events.next().await {
        match event? {
            Event::Deliver {
                nodeid,
                pid,
                message,
                ..
            } => {
                println!("{nodeid}:{pid} says {}", String::from_utf8_lossy(&message));
                if pid == std::process::id() {
                    break;
                }
            }
            Event::ConfigurationChange { members, .. } => println!("{} members", members.len()),
            Event::TotemConfigurationChange { members, .. } => println!("nodes {members:?}"),
        }
    }
    Ok(client.finalize().await?)
}
