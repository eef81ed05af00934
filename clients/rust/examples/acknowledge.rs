//! Sends each line of its input to a group, and confirms those that have reached a majority.
//!
//! The optional argument is the time in milliseconds that storing a message takes.

use std::{
    env, process,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use corosync_client::{Guarantee, cpg, quorum};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Numbers the periods in which this node has had quorum without a gap.
struct Periods {
    events: quorum::Events,
    count: u64,
    is_quorate: bool,
}

/// The present period, after all quorum events that the daemon has sent. `None`: there is no quorum.
fn period(periods: &Mutex<Periods>) -> Result<Option<u64>> {
    let mut periods = periods.lock().unwrap_or_else(PoisonError::into_inner);
    while let Some(event) = periods.events.try_next()? {
        if let quorum::Event::Quorum { quorate, .. } = event {
            periods.count += u64::from(quorate && !periods.is_quorate);
            periods.is_quorate = quorate;
        }
    }
    Ok(periods.is_quorate.then_some(periods.count))
}

async fn send(group: &cpg::AsyncClient, periods: &Mutex<Periods>) -> Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(text) = lines.next_line().await? {
        match period(periods)? {
            Some(period) => {
                let message = format!("{period} {text}");
                group.multicast(Guarantee::Agreed, message).await?;
                println!("sent {text}");
            }
            None => println!("refused {text}"),
        }
    }
    Ok(())
}

async fn receive(mut events: cpg::Events, node: u32, periods: &Mutex<Periods>) -> Result<()> {
    let delay = env::args().nth(1).map_or(Ok(0), |text| text.parse())?;
    while let Some(event) = events.next().await {
        match event? {
            cpg::Event::Deliver {
                nodeid,
                pid,
                message,
                ..
            } => {
                let message = String::from_utf8_lossy(&message);
                let (sent_in, text) = message.split_once(' ').ok_or("a foreign message")?;
                println!("storing {text}");
                tokio::time::sleep(Duration::from_millis(delay)).await;
                if (nodeid, pid) != (node, process::id()) {
                    continue;
                }
                // Quorum is read now that the message is back. An earlier answer may be outdated.
                if period(periods)? == Some(sent_in.parse()?) {
                    println!("confirmed {text}");
                } else {
                    println!("unknown {text}");
                }
            }
            cpg::Event::ConfigurationChange { members, .. } => {
                println!("members {}", members.len());
            }
            cpg::Event::TotemConfigurationChange { .. } => {}
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (quorum, events) = quorum::AsyncClient::connect(None).await?;
    quorum.track_start(quorum::TrackFlags::CHANGES).await?;
    let periods = Mutex::new(Periods {
        events,
        count: 0,
        is_quorate: false,
    });
    let (group, events) = cpg::AsyncClient::connect(None).await?;
    let node = group.local_get().await?;
    let name = cpg::GroupName::new(b"acknowledge").ok_or("too long")?;
    group.join(name).await?;
    tokio::try_join!(send(&group, &periods), receive(events, node, &periods))?;
    Ok(())
}
