//! A stand-in for corosync-qdevice that votes for its node in every ring. It has no server, so the
//! story decides which side has the vote.

use std::{
    sync::mpsc::{self, TryRecvError},
    thread::{self, JoinHandle},
    time::Duration,
};

use corosync_client::votequorum::{Client, DeviceName, Event, TrackFlags};
use lab::{HANG, Namespace, eventually};

/// Dropping the value unregisters the device.
pub(super) struct Device(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Device {
    /// Registers at the daemon in this namespace, as soon as that runs.
    pub(super) fn start(node: &Namespace) -> Self {
        let name = DeviceName::new(b"stand-in").expect("a short name");
        let client = eventually(HANG, || {
            let client = node.enter(|| Client::connect(None)).ok()?;
            client.qdevice_register(name.clone()).ok()?;
            client.track_start(0, TrackFlags::CHANGES).ok()?;
            Some(client)
        });
        let client = client.expect("the daemon accepts a device");
        let (alive, dropped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut latest = None;
            while dropped.try_recv() == Err(TryRecvError::Empty) {
                match client.dispatch(Some(POLL_INTERVAL)) {
                    Ok(Some(Event::NodeList { ring, .. })) => latest = Some(ring),
                    Ok(_) => {}
                    Err(_) => return,
                }
                // A vote for a ring that has ended is refused. The next ring is among the events
                // then.
                drop(latest.map(|ring| client.qdevice_poll(name.clone(), true, ring)));
            }
            // The daemon may have ended.
            drop(client.qdevice_unregister(name));
        });
        Self(Some((alive, thread)))
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.0.take() {
            drop(alive);
            drop(thread.join());
        }
    }
}

/// Far below `quorum.device.timeout`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
