//! Prints the votes of each node and the votes that are needed for quorum.

use corosync_client::votequorum::{Client, Event, NodeState, TrackFlags};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(None)?;
    client.track_start(0, TrackFlags::CURRENT)?;
    loop {
        // The first event contains the ring. This one contains the nodes, including former members.
        if let Some(Event::Quorum { quorate, nodes, .. }) = client.dispatch(None)? {
            for node in nodes
                .iter()
                .filter(|node| node.state == NodeState::Member && node.nodeid != 0)
            {
                println!(
                    "node {} has {} votes",
                    node.nodeid,
                    client.info(node.nodeid)?.votes
                );
            }
            let own = client.info(0)?;
            let verdict = if quorate { "enough" } else { "not enough" };
            println!(
                "{} of {} votes, {} needed: {verdict}",
                own.total_votes, own.expected_votes, own.quorum
            );
            return Ok(());
        }
    }
}
