//! Votes of the nodes, votes needed for quorum, and the quorum device.
//!
//! # Example
//!
//! ```no_run
#![doc = include_str!("../examples/votequorum.rs")]
//! ```

use bytes::Bytes;
use ipc::message::{
    self, MessageError, Service,
    votequorum::{Reply, Request},
};

#[cfg(doc)]
use crate::CsError;
use crate::{
    dialogue::{Answer, Ask, Protocol, done},
    service::{calls, clients},
};

pub use ipc::message::{
    RingId,
    votequorum::{DeviceName, Event, Info, InfoFlags, Node, NodeState, TrackFlags},
};

clients! {
    Votequorum, "votequorum", Event,
    /// A connection to the votequorum service. The service exists only if the configuration selects
    /// it as quorum provider.
}

calls! {
    /// The votes and state of a node, and the cluster's votes as the local node counts them. 0 means
    /// the local node.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: the node has not been a member since the local daemon started.
    fn info(nodeid: u32) -> Info = Ask::new(Request::GetInfo { nodeid }, |reply| match reply {
        Reply::GetInfo(info) => Some(info),
        _ => None,
    });

    /// Sets the expected votes of the cluster. The change lasts until a reload, or until all
    /// members have restarted. Success means that it is sent: the members check it again when the
    /// ring delivers it. Without quorum, a value that is not below the file's and gives no quorum is
    /// accepted without effect.
    ///
    /// **Fewer votes than the file lists force quorum**, like `corosyncctl quorum force`.
    /// Make sure that the absent nodes are off, and stay off until they can
    /// reach this partition. Otherwise both sides can have quorum (split brain).
    ///
    /// # Errors
    /// [`CsError::InvalidParam`]: the value is below the votes that are present, this partition would
    /// have no quorum with it, or the arbiters vote for another one. Nothing has changed, and the
    /// cmap key `runtime.quorum.refusal` has the reason.
    fn set_expected(expected_votes: u32) -> ()
        = Ask::new(Request::SetExpected { expected_votes }, status);

    /// Sets the votes of a node. 0 means the local node. The change lasts until a reload, or
    /// until that node restarts.
    ///
    /// **Without quorum, or if the absent nodes would have to agree, this call forces quorum**:
    /// see [`set_expected`](Self::set_expected).
    ///
    /// # Errors
    /// [`CsError::NameNotFound`]: the node is neither a member nor a voter.
    /// [`CsError::InvalidParam`]: as for [`set_expected`](Self::set_expected).
    fn set_votes(nodeid: u32, votes: u32) -> ()
        = Ask::new(Request::SetVotes { nodeid, votes }, status);

    /// Subscribes to events for quorum, members and expected votes. `flags` select the current
    /// state, all changes, or both. Each event carries `context`.
    ///
    /// # Errors
    /// [`CsError::Exist`]: this client is already tracking, and keeps its earlier context. The current state is still sent,
    /// if `flags` request it.
    fn track_start(context: u64, flags: TrackFlags) -> ()
        = Ask::new(Request::TrackStart { context, flags }, status);

    /// Stops the events.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: this client is not tracking.
    fn track_stop() -> () = Ask::new(Request::TrackStop, status);

    /// Registers a quorum device on this node. Waits until the ring has delivered the
    /// registration, which outlasts this connection.
    ///
    /// # Errors
    /// [`CsError::Exist`]: a device with another name is registered. [`CsError::Access`], also for the
    /// other calls of a device: the configuration has arbiters, `two_node`, `auto_tie_breaker`,
    /// `last_man_standing` or `allow_downscale`.
    fn qdevice_register(name: DeviceName) -> ()
        = Ask::new(Request::QdeviceRegister { name: Some(name) }, status);

    /// Removes the registration of the device.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: no device is registered. [`CsError::InvalidParam`]: the registered device has another
    /// name.
    fn qdevice_unregister(name: DeviceName) -> ()
        = Ask::new(Request::QdeviceUnregister { name: Some(name) }, status);

    /// Renames the device.
    ///
    /// # Errors
    /// As [`Self::qdevice_unregister`].
    fn qdevice_update(old: DeviceName, new: DeviceName) -> ()
        = Ask::new(Request::QdeviceUpdate { old: Some(old), new: Some(new) }, status);

    /// Reports that the device is alive, and whether it votes for this node in this ring. Call it
    /// again before `quorum.device.timeout` has passed. **A device that votes for two partitions at
    /// a time causes split brain.**
    ///
    /// # Errors
    /// [`CsError::MessageError`]: `ring` is not the current ring; wait for the next [`Event::NodeList`].
    /// [`CsError::NotExist`], [`CsError::InvalidParam`], [`CsError::Access`]: as for the calls
    /// above.
    fn qdevice_poll(name: DeviceName, cast_vote: bool, ring: RingId) -> ()
        = Ask::new(Request::QdevicePoll { name: Some(name), cast_vote, ring }, status);

    /// Sets `master_wins`: whether the device's vote alone gives quorum. That can cause split brain
    /// if the other nodes have a majority without the device.
    ///
    /// # Errors
    /// As [`Self::qdevice_unregister`].
    fn qdevice_master_wins(name: DeviceName, allow: bool) -> ()
        = Ask::new(Request::QdeviceMasterWins { name: Some(name), allow }, status);
}

/// The message types of the votequorum service.
#[derive(Debug)]
pub(crate) enum Votequorum {}

impl Protocol for Votequorum {
    const SERVICE: Service = Service::Votequorum;
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type DecoderState = ();

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Reply>, MessageError> {
        Ok(match message::Reply::decode_votequorum(request, bytes)? {
            message::Reply::Votequorum(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event((): &mut (), bytes: Bytes) -> Result<Option<Event>, MessageError> {
        match message::Event::decode(Service::Votequorum, bytes)? {
            message::Event::Votequorum(event) => Ok(Some(event)),
            _ => Ok(None),
        }
    }
}

fn status(reply: Reply) -> Answer<()> {
    match reply {
        Reply::Status(code) => done(code),
        Reply::GetInfo(_) => None,
    }
}
