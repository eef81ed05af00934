//! The probe of the Rust client. It does what `c/messages.h` does with libcpg.

use clap::Subcommand;
use corosync_client::{
    Guarantee,
    cpg::{AsyncClient, Client, Event, Events, GroupName},
};

use super::dialogue::{Result, serve, timed};

#[derive(Debug, Subcommand)]
pub(crate) enum Operation {
    /// Send messages, and receive them back.
    Messages { bytes: usize, count: usize },
    /// Ask for the members of the group `members`.
    Members,
}

/// The progress of one sample.
#[derive(Default)]
struct Stream {
    sent: usize,
    received: usize,
}

pub(super) fn run_blocking(operation: &Operation) -> Result {
    let client = Client::connect(None)?;
    client.join(group("rust"))?;
    let &Operation::Messages { bytes, count } = operation else {
        return serve(|| timed(|| Ok(client.membership_get(group("members"))?)));
    };
    let message = vec![0; bytes];
    serve(|| timed(|| stream_blocking(&client, &message, count)))
}

fn stream_blocking(client: &Client, message: &[u8], count: usize) -> Result {
    let mut stream = Stream::default();
    while stream.received < count {
        if stream.may_send(count) {
            client.multicast(Guarantee::Agreed, message)?;
            stream.sent += 1;
        } else {
            stream.receive(&client.dispatch(None)?.ok_or("no event")?);
        }
    }
    Ok(())
}

pub(super) fn run_async(operation: &Operation) -> Result {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (client, mut events) = runtime.block_on(AsyncClient::connect(None))?;
    runtime.block_on(client.join(group("rust")))?;
    let &Operation::Messages { bytes, count } = operation else {
        return serve(|| timed(|| Ok(runtime.block_on(client.membership_get(group("members")))?)));
    };
    let message = bytes::Bytes::from(vec![0; bytes]);
    serve(|| timed(|| runtime.block_on(stream_async(&client, &mut events, &message, count))))
}

async fn stream_async(
    client: &AsyncClient,
    events: &mut Events,
    message: &bytes::Bytes,
    count: usize,
) -> Result {
    let mut stream = Stream::default();
    while stream.received < count {
        if stream.may_send(count) {
            client.multicast(Guarantee::Agreed, message.clone()).await?;
            stream.sent += 1;
        } else {
            stream.receive(&events.next().await.ok_or("no event")??);
        }
    }
    Ok(())
}

impl Stream {
    fn may_send(&self, count: usize) -> bool {
        self.sent < count && self.sent - self.received < WINDOW
    }

    fn receive(&mut self, event: &Event) {
        self.received += usize::from(matches!(event, Event::Deliver { .. }));
    }
}

fn group(name: &str) -> GroupName {
    GroupName::new(name.as_bytes()).expect("a short name")
}

/// Messages under way.
const WINDOW: usize = 2000;
