//! The crash notice: a datagram that notifies the peers that a daemon has crashed.
//!
//! A dead daemon cannot send it. So it is sealed in advance, and the crash notifier keeps it. That process has no key.
//! It sends the notice when the daemon exits without having withdrawn it.
//!
//! ```text
//!   daemon                      crash notifier                  peers
//!     | notice, sealed ----------> |                         |
//!     | killed: its socket closes  |                         |
//!                                  | notice, three times --> |   the session ends: DownCause::Crashed
//! ```
//!
//! A notice ends one session of one incarnation, and only once. So a recorded one, or one of an earlier incarnation, has no
//! effect. If a machine was cloned while it ran, the death of the clone ends the sessions of the original, too. They are
//! re-established with the next hello.
//!
//! The daemon's port must be free for the next daemon. So a notice comes from another port, and its sender's address does
//! not matter. It is sealed long before it is sent, so its packet number is not compared with the replay window.

use super::{
    DatagramError, DownCause, LinkAddress, Links, Tally,
    frame::{Challenge, Kind, LinkFrame},
    link::Link,
};
use crate::{
    crypto::{Class, Header, Salt, SealBuffer, Sealed, replay::ReplayError},
    time::Instant,
};

/// A sealed crash notice of this incarnation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CrashNotice {
    /// The datagram, the same for all recipients.
    pub datagram: Vec<u8>,
    /// The recipients: all peers, over all links.
    pub to: Vec<LinkAddress>,
}

/// Length of the frame in bytes. No other frame to all peers is as long, so recorded ones cost no attempt to open them.
const NOTICE_BYTES: usize = LinkFrame::BYTES + 8;

impl Links {
    /// Whether the last [crash notice](Self::crash_notice) must be replaced, because peers, addresses or the cluster key
    /// have changed. At first there is none.
    pub fn wants_crash_notice(&self) -> bool {
        self.notice_due && !self.refused
    }

    /// Seals a crash notice. Nothing may send it while this node is running. `salt`: as for [`seal`](Self::seal).
    pub fn crash_notice(&mut self, salt: Salt) -> CrashNotice {
        self.notice_due = false;
        let (versions, challenge, tally) = (self.versions, Challenge::default(), Tally::default());
        let frame = LinkFrame { kind: Kind::Crashed, avoided: 0, versions, challenge, tally };
        let mut alone = SealBuffer::default();
        alone.lay_out(Class::Link, None, &frame.encode_padded(NOTICE_BYTES));
        self.sealer.seal(salt, &mut alone);
        let to = self.peers.iter().flat_map(|peer| peer.links.iter().map(Link::to)).collect();
        CrashNotice { datagram: alone.bytes().to_vec(), to }
    }

    /// Whether a datagram is probably a crash notice. This check is cheap.
    pub(super) fn is_crash_notice(&self, sealed: &Sealed<'_>) -> bool {
        sealed.header.class == Class::Link
            && !sealed.header.addressed
            && sealed.frame_bytes() == NOTICE_BYTES
            && self.keyring.check_header_mac(sealed).is_ok()
    }

    /// Handles a crash notice of peer `index`.
    pub(super) fn on_crash_notice(
        &mut self,
        now: Instant,
        index: usize,
        sealed: Sealed<'_>,
    ) -> Result<(), DatagramError> {
        let Header { sender: node, session: boot, number, epoch, .. } = sealed.header;
        let peer = &self.peers[index];
        if peer.crash_notice.is_some_and(|(known, last)| known == boot && number <= last) {
            return Err(DatagramError::Open { node, cause: ReplayError::Seen { number }.into() });
        }
        if peer.session.as_ref().is_none_or(|session| session.member().boot != boot) {
            return Err(DatagramError::Unproven { node });
        }
        // Any machine can send a recorded header with a different payload, and opening it takes some microseconds.
        if !self.unknown_senders.take(now) {
            return Err(DatagramError::Limited { node });
        }
        let secret = self.keyring.of_epoch(epoch).ok_or(DatagramError::OtherKey { node })?;
        let frame =
            sealed.open_once(secret, self.me.node).map_err(|cause| DatagramError::Open { node, cause })?;
        let frame = LinkFrame::decode(frame).map_err(|cause| DatagramError::LinkFrame { node, cause })?;
        if frame.kind != Kind::Crashed {
            return Err(DatagramError::Stale { node });
        }
        self.peers[index].crash_notice = Some((boot, number));
        self.end_session(now, index, DownCause::Crashed);
        self.schedule();
        Ok(())
    }
}
