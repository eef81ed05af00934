//! Daemon control: node ids and addresses, link status, reload and shutdown.
//!
//! # Example
//!
//! ```no_run
#![doc = include_str!("../examples/cfg.rs")]
//! ```

use std::net::IpAddr;

use bytes::Bytes;
use ipc::message::{
    self, MessageError, Service,
    cfg::{Command, Reply, Request},
};

#[cfg(doc)]
use crate::CsError;
use crate::{
    dialogue::{Answer, Ask, Protocol, done},
    service::{calls, clients},
};

pub use ipc::message::cfg::{Event, Interface, LinkStatus, NodeStatus, Shutdown};

clients! {
    Cfg, "cfg", Event,
    /// A connection to the cfg service. Its only event is the shutdown test, after
    /// [`track_start`](Self::track_start).
}

calls! {
    /// The id of the local node.
    fn local_get() -> u32 = Ask::new(Request::LocalGet, |reply| match reply {
        Reply::LocalGet { nodeid } => Some(Ok(nodeid)),
        _ => None,
    });

    /// The addresses of a node, one for each link that has the IP version of the first. 0 means
    /// the local node.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: the local configuration does not contain this node.
    fn node_addresses(nodeid: u32) -> Vec<IpAddr>
        = Ask::new(Request::GetNodeAddrs { nodeid }, |reply| match reply {
            Reply::GetNodeAddrs(addresses) => Some(addresses),
            _ => None,
        });

    /// Status of the links from the local node to another node.
    ///
    /// # Errors
    /// [`CsError::FailedOperation`]: the local configuration does not contain this node.
    fn node_status(nodeid: u32) -> NodeStatus = node_status(nodeid);

    /// Status of all links, in the short form of [`Interface::status`].
    fn ring_status() -> Vec<Interface> = Ask::new(Request::RingStatusGet, |reply| match reply {
        Reply::RingStatusGet(interfaces) => Some(Ok(interfaces)),
        _ => None,
    });

    /// Kills the daemon of a node. `reason` is written to its log, cut to 255 bytes. Success means
    /// that the command is sent; the daemon exits when the ring delivers it.
    ///
    /// # Errors
    /// [`CsError::NotExist`]: the node is not a member of the cluster now.
    fn kill_node(nodeid: u32, reason: &str) -> ()
        = Ask::new(Request::KillNode { nodeid, reason: reason.to_owned() }, |reply| {
            command(reply, Command::KillNode)
        });

    /// Asks the local daemon to leave the cluster and exit. Waits for the decision.
    ///
    /// # Errors
    /// The daemon keeps running. [`CsError::Busy`], only with [`Shutdown::Request`]: `dlm_controld`
    /// runs on this node, or a client objected or did not reply in time; pacemaker objects while it
    /// runs. [`CsError::Exist`]: another shutdown request is pending.
    fn shutdown(how: Shutdown) -> ()
        = Ask::new(Request::TryShutdown { flags: how as u32 }, |reply| {
            command(reply, Command::TryShutdown)
        });

    /// Reloads the configuration on all nodes. Waits for the result. If the membership changes
    /// meanwhile, the request is repeated.
    ///
    /// # Errors
    /// [`CsError::Interrupt`]: the outcome is unknown. With the other codes, the configuration is unchanged on all nodes.
    /// [`CsError::InvalidParam`]: the file of a node is not valid, or the files differ; the logs and
    /// the cmap key `config.reload_error_message` have the reasons.
    /// [`CsError::Busy`]: this connection already waits for a reload. [`CsError::Timeout`]: the ring did not deliver the request.
    fn reload() -> ()
        = Ask::new(Request::ReloadConfig, |reply| command(reply, Command::ReloadConfig));

    /// Reopens the log files of the local daemon, after they were rotated. This project's daemon
    /// reports success even if a file cannot be opened; `corosyncctl doctor` shows that.
    ///
    /// # Errors
    /// corosync's own daemon returns the code of the failure.
    fn reopen_log_files() -> ()
        = Ask::new(Request::ReopenLogFiles, |reply| command(reply, Command::ReopenLogFiles));

    /// Registers this client to be consulted before the local daemon shuts down. The client then
    /// receives [`Event::ShutdownTest`] and must call
    /// [`reply_to_shutdown`](Self::reply_to_shutdown) within five seconds, or the milliseconds in
    /// the cmap key `cfg.shutdown_timeout`. A missing answer counts as an objection, so this call
    /// needs the right `manage`.
    fn track_start() -> ()
        = Ask::new(Request::TrackStart { flags: 0 }, |reply| command(reply, Command::TrackStart));

    /// Stops the shutdown tests for this client.
    fn track_stop() -> ()
        = Ask::new(Request::TrackStop, |reply| command(reply, Command::TrackStop));

    /// Answers [`Event::ShutdownTest`].
    ///
    /// # Errors
    /// [`CsError::Access`]: no shutdown request is pending.
    fn reply_to_shutdown(agrees: bool) -> ()
        = Ask::new(Request::ReplyToShutdown { agrees }, |reply| {
            command(reply, Command::ReplyToShutdown)
        });
}

/// The message types of the cfg service.
#[derive(Debug)]
pub(crate) enum Cfg {}

impl Protocol for Cfg {
    const SERVICE: Service = Service::Cfg;
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type DecoderState = ();

    fn decode_reply(request: &Request, bytes: Bytes) -> Result<Answer<Reply>, MessageError> {
        Ok(match message::Reply::decode_cfg(request, bytes)? {
            message::Reply::Cfg(reply) => Some(Ok(reply)),
            message::Reply::Refused(code) => Some(Err(code)),
            _ => None,
        })
    }

    fn decode_event((): &mut (), bytes: Bytes) -> Result<Option<Event>, MessageError> {
        match message::Event::decode(Service::Cfg, bytes)? {
            message::Event::Cfg(event) => Ok(Some(event)),
            _ => Ok(None),
        }
    }
}

fn node_status(nodeid: u32) -> Ask<Cfg, NodeStatus> {
    Ask::new(
        Request::NodeStatusGet {
            nodeid,
            version: NodeStatus::VERSION,
        },
        |reply| match reply {
            Reply::NodeStatusGet(status) => Some(status),
            _ => None,
        },
    )
}

/// The result of a command. `None`: the reply belongs to another command.
fn command(reply: Reply, wanted: Command) -> Answer<()> {
    match reply {
        Reply::Command(command, code) if command == wanted => done(code),
        _ => None,
    }
}
