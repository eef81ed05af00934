//! Sends a message to an evs group, and prints messages and configurations in the order of the ring.

use corosync_client::{
    Guarantee,
    evs::{Client, ConfigurationKind, Event, Group},
};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(None)?;
    let group = Group::new(b"example").ok_or("too long")?;
    client.join(&[group])?;
    client.multicast(Guarantee::Safe, "hello")?;
    loop {
        match client.dispatch(None)? {
            Some(Event::Deliver { nodeid, message }) => {
                println!("node {nodeid} says {}", String::from_utf8_lossy(&message));
                return Ok(());
            }
            // The members that continue together from the old ring to the next. The last messages of the old ring
            // follow.
            Some(Event::Configuration(configuration))
                if configuration.kind == ConfigurationKind::Transitional =>
            {
                println!("from here on only {:?}", configuration.members);
            }
            Some(Event::Configuration(configuration)) => {
                println!("nodes {:?}", configuration.members);
            }
            None => {}
        }
    }
}
