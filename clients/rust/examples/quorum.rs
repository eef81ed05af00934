//! Waits until this partition of the cluster has quorum, and stops as soon as it loses quorum.

use corosync_client::quorum::{AsyncClient, Event, TrackFlags};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (client, mut events) = AsyncClient::connect(None).await?;
    client.track_start(TrackFlags::CHANGES).await?;
    let mut quorate = false;
    while let Some(event) = events.next().await {
        match event? {
            Event::Quorum {
                quorate: now,
                members,
                ..
            } => {
                println!("nodes {members:?}: {}", if now { "go" } else { "stop" });
                if quorate && !now {
                    break;
                }
                quorate = now;
            }
            Event::NodeList { joined, left, .. } => println!("{joined:?} came, {left:?} went"),
        }
        // A real program works here while it has quorum.
        if quorate && std::env::args().any(|argument| argument == "--once") {
            break;
        }
    }
    Ok(())
}
