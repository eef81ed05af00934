//! The session with one peer: which incarnation has it, and what another one gets.
//!
//! A datagram may come from another incarnation of a node than the one with the proven session.
//! Three questions decide what happens:
//!
//! 1. *Is the new incarnation alive?* It is if it echoes a fresh challenge. Until then nothing is
//!    stored about it.
//! 2. *Does it send from the configured address of its node?* Otherwise it is never accepted.
//! 3. *Is the proven incarnation alive, too?* It is if it echoes a challenge that was issued after
//!    the new one appeared. Then two nodes use the same node id. The proven one stays; the new one
//!    receives a refusal and stops.
//!
//! An attacker without the key can delay or repeat datagrams, but cannot produce an echo. So it can
//! neither replace a node nor cause a node to be refused.
//!
//! "Port unreachable" messages (RFC 792, RFC 4443) never end a session, and shorten no timeout. A
//! machine sends them when no daemon runs, but so does a firewall that rejects packets for a
//! moment, and any machine on the path can forge them. They only name the cause when the peer
//! timeout has expired. The proof that a daemon has died is its [crash notice](super::CrashNotice).

use std::time::Duration;

use super::{
    DatagramError, LinkAddress, LinkEvent,
    bucket::UsedNumbers,
    endpoint::{Endpoint, Fault},
    frame::{Challenge, Echo, Kind, LinkFrame, Proof},
    key_exchange::{AnnouncedKey, KeyExchange},
    stats::VersionRefusal,
};
use crate::{
    crypto::{KeyId, Opener, Sealed, SenderKeys, replay::ReplayError},
    identity::{BootId, Member},
    time::Instant,
    version::Versions,
};

/// The session with one peer, proven or not.
#[derive(Debug)]
pub(super) struct Session {
    /// `None` while the peer is down. Otherwise at least one link is connected.
    pub(super) opener: Option<Opener>,
    pub(super) exchange: KeyExchange,
    /// [`LinkEvent::PeerUp`] was reported. That waits for the peer's first sender keys.
    is_reported: bool,
    pub(super) contest: Option<Contest>,
    /// Only challenges from this one on can prove a session. It is raised whenever a session ends,
    /// so that recorded datagrams of that session cannot prove it again.
    pub(super) floor: Challenge,
    /// The peer was last refused because it speaks only these versions, at this time.
    pub(super) refused: Option<VersionRefusal>,
    /// The incarnation that was last reported as unreachable, and when, unless it has echoed a
    /// later challenge.
    unreachable: Option<ClosedPort>,
    /// The last crash notice that ended a session: its incarnation and its packet number.
    crash_notice: Option<UsedNumbers>,
}

/// A "port unreachable" from the machine of this incarnation.
#[derive(Clone, Copy, Debug)]
struct ClosedPort {
    boot: BootId,
    at: Instant,
}

/// Two incarnations of one node that may both be alive. The links to the old one are checked. After
/// a restart it is silent, and the new one replaces it. If it answers, the new one is refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    /// The latest frame of the new incarnation.
    pub(super) received: ReceivedLinkFrame,
    /// An echo of this challenge or of a later one proves that the old incarnation is alive.
    pub(super) after: Challenge,
}

/// An authentic link frame. Unless its session is proven, it may be a replay, or come from a second
/// node with the same node id.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReceivedLinkFrame {
    pub(super) member: Member,
    /// The address to which answers go. Only over a configured link can it replace a session.
    pub(super) source: LinkAddress,
    pub(super) number: u64,
    /// The cluster key with which it was sealed.
    pub(super) cluster_key: KeyId,
    pub(super) frame: LinkFrame,
    /// Length of the frame in bytes, including its padding.
    pub(super) bytes: usize,
}

/// Why a link, or the session of a peer, has ended.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DownCause {
    /// No datagram arrived from the peer for
    /// [`LinkSettings::peer_timeout`](super::LinkSettings::peer_timeout).
    Silent,
    /// Datagrams arrive from the peer, but for longer than the peer timeout none echoed a challenge
    /// of this node. Only one direction of the path works.
    OneWay,
    /// The same as [`Silent`](Self::Silent), and the peer's machine reported "port unreachable"
    /// meanwhile.
    Unreachable,
    /// The peer's daemon has exited without leaving the ring: see
    /// [`CrashNotice`](super::CrashNotice).
    Crashed,
    /// Smaller datagrams pass in both directions, but for seconds none of the base size did. The
    /// cause is an MTU or a firewall on the path.
    BaseSizeLost,
    /// A newer incarnation of the same node replaced it.
    Replaced,
    /// The peer was removed from the configuration, or its address was changed.
    Reconfigured,
}

/// Datagrams of a daemon that has exited arrive within this time.
const LAST_MAX: Duration = Duration::from_secs(1);

impl Session {
    /// No session yet. Challenges below `floor` do not prove one.
    pub(super) const fn new(floor: Challenge) -> Self {
        Self {
            opener: None,
            exchange: KeyExchange::IDLE,
            is_reported: false,
            contest: None,
            floor,
            refused: None,
            unreachable: None,
            crash_notice: None,
        }
    }

    /// The incarnation that has the session.
    pub(super) fn member(&self) -> Option<Member> {
        self.opener.as_ref().map(Opener::member)
    }

    pub(super) fn boot(&self) -> Option<BootId> {
        self.member().map(|member| member.boot)
    }

    /// Opens a frame of the ring.
    pub(super) fn open<'d>(
        &mut self,
        local: &Endpoint,
        sealed: Sealed<'d>,
    ) -> Result<&'d [u8], DatagramError> {
        let Member { node, boot } = sealed.header.member();
        let opener = self
            .opener
            .as_mut()
            .filter(|opener| opener.member().boot == boot);
        let frame = opener
            .ok_or(DatagramError::Unproven { node })?
            .open(sealed, local.me.node);
        Ok(frame.map_err(|cause| DatagramError::Open { node, cause })?)
    }

    /// Checks that a link frame of the proven session is no replay.
    pub(super) fn accept(
        &mut self,
        now: Instant,
        received: &ReceivedLinkFrame,
    ) -> Result<(), DatagramError> {
        let node = received.member.node;
        let opener = self
            .opener
            .as_mut()
            .ok_or(DatagramError::Unproven { node })?;
        opener
            .accept(received.number)
            .map_err(|cause| DatagramError::Open { node, cause })?;
        self.exchange
            .on_announced(now, opener, received.announced());
        Ok(())
    }

    /// Starts the session of the frame's sender.
    pub(super) fn begin(&mut self, local: &Endpoint, received: &ReceivedLinkFrame) {
        let keys = (!local.is_protected()).then(SenderKeys::cleartext);
        if keys.is_none() {
            self.exchange = KeyExchange::new(local.now, received.announced());
        }
        self.opener = Some(Opener::after(received.member, received.number, keys));
        self.contest = None;
        tracing::debug!(
            node = %received.member.node, session = %received.member.boot,
            "session accepted"
        );
    }

    /// Reports the peer as up, as soon as its frames can be opened.
    pub(super) fn report_up(&mut self, local: &mut Endpoint) {
        if let Some(opener) = self.opener.as_ref().filter(|opener| opener.keys.is_some())
            && !std::mem::replace(&mut self.is_reported, true)
        {
            local.events.push_back(LinkEvent::PeerUp(opener.member()));
        }
    }

    /// Ends the session, if there is one.
    pub(super) fn end(&mut self, local: &Endpoint) -> Option<Opener> {
        let opener = self.opener.take()?;
        self.contest = None;
        self.floor = local.challenges.next();
        self.exchange = KeyExchange::IDLE;
        Some(opener)
    }

    /// Reports the end of the session of `member`, unless its beginning was never reported.
    pub(super) fn report_down(&mut self, local: &mut Endpoint, member: Member, cause: DownCause) {
        if std::mem::take(&mut self.is_reported) {
            local
                .events
                .push_back(LinkEvent::PeerDown { member, cause });
        }
    }

    /// A second incarnation has proven that it is alive. Returns whether a contest begins.
    pub(super) fn contend(&mut self, local: &Endpoint, received: ReceivedLinkFrame) -> bool {
        let Some(Contest { received: last, .. }) = &mut self.contest else {
            self.contest = Some(Contest {
                received,
                after: local.challenges.next(),
            });
            return true;
        };
        // One contest at a time is enough, because a third incarnation soon tries again.
        // Keep the contender's newest frame: a refusal must echo a fresh challenge.
        if last.member == received.member && last.number < received.number {
            *last = received;
        }
        false
    }

    /// The proven incarnation has echoed a challenge. Returns the frame that must be refused therefore,
    /// if there is one.
    pub(super) fn on_echo(&mut self, echoed: Challenge) -> Option<ReceivedLinkFrame> {
        // An answer to an older ping proves nothing: it was in flight when "port unreachable"
        // arrived.
        self.unreachable.take_if(|port| echoed.issued() >= port.at);
        self.contest
            .take_if(|contest| echoed >= contest.after)
            .map(|contest| contest.received)
    }

    /// Checks that this node speaks a version of a peer that has proven that it is alive.
    pub(super) fn check_versions(
        &mut self,
        now: Instant,
        ours: Versions,
        received: &ReceivedLinkFrame,
    ) -> Result<(), DatagramError> {
        let theirs = received.frame.versions;
        if ours.meet(theirs) {
            self.refused = None;
            return Ok(());
        }
        self.refused = Some(VersionRefusal { theirs, at: now });
        Err(DatagramError::OtherVersion {
            node: received.member.node,
            ours,
            theirs,
        })
    }

    /// The peer's machine has reported "port unreachable".
    pub(super) fn on_port_closed(&mut self, now: Instant) {
        // Keep the time of the first report, because `is_address_taken` counts from it.
        if !self.is_port_closed() {
            self.unreachable = self.boot().map(|boot| ClosedPort { boot, at: now });
        }
    }

    /// Whether "port unreachable" was reported for the proven incarnation since it last answered.
    pub(super) fn is_port_closed(&self) -> bool {
        self.unreachable
            .is_some_and(|port| Some(port.boot) == self.boot())
    }

    /// This incarnation still sends. Returns whether the machine at its address has reported long
    /// ago that no daemon runs there: then it is another machine.
    pub(super) fn is_address_taken(&mut self, now: Instant, boot: BootId) -> bool {
        self.unreachable
            .take_if(|port| port.boot == boot && now.since(port.at) > LAST_MAX)
            .is_some()
    }

    /// Checks that a crash notice is new, and comes from the proven incarnation.
    pub(super) fn accept_crash_notice(
        &mut self,
        received: &ReceivedLinkFrame,
    ) -> Result<(), DatagramError> {
        let Member { node, boot } = received.member;
        let number = received.number;
        if let Some(used) = self.crash_notice
            && used.contains(boot, number)
        {
            return Err(DatagramError::Open {
                node,
                cause: ReplayError::Seen { number }.into(),
            });
        }
        if self.boot() != Some(boot) {
            return Err(DatagramError::Unproven { node });
        }
        self.crash_notice = Some(UsedNumbers {
            session: boot,
            highest: number,
        });
        Ok(())
    }
}

impl ReceivedLinkFrame {
    /// Opens a link frame. Also returns what follows its fields.
    pub(super) fn open<'d>(
        local: &Endpoint,
        source: LinkAddress,
        sealed: Sealed<'d>,
    ) -> Result<(Self, &'d [u8]), DatagramError> {
        let header = sealed.header;
        let node = header.sender;
        let text = local.keyring.open(sealed)?;
        let frame =
            LinkFrame::decode(text).map_err(|cause| DatagramError::LinkFrame { node, cause })?;
        let received = Self {
            member: header.member(),
            source,
            number: header.number,
            cluster_key: header.key,
            frame,
            bytes: text.len(),
        };
        Ok((received, &text[LinkFrame::BYTES..]))
    }

    const fn announced(&self) -> AnnouncedKey {
        AnnouncedKey {
            packet: self.number,
            key: self.frame.sender_key,
        }
    }

    /// What its echo proves. Challenges below `floor` prove nothing.
    pub(super) fn proof(&self, local: &Endpoint, floor: Challenge) -> Proof {
        match local.fresh_echo(&self.frame, floor) {
            Some(echoed) if self.tests_base_size(local, echoed) => Proof::UsablePath(echoed),
            Some(echoed) => Proof::Alive(echoed),
            None => Proof::Nothing,
        }
    }

    /// Whether both this frame and the packet with the `echoed` challenge had the base size.
    fn tests_base_size(&self, local: &Endpoint, echoed: Challenge) -> bool {
        echoed.is_base() && self.bytes >= local.base_bytes(self.source.address)
    }

    /// The echo of its challenge.
    pub(super) const fn echo(&self) -> Echo {
        Echo {
            session: self.member.boot,
            challenge: self.frame.challenge,
        }
    }

    /// Answers a frame that has come over no configured link. The answer is not larger than the
    /// frame. All such answers share one rate limit.
    pub(super) fn answer(&self, local: &mut Endpoint, kind: Kind) {
        if !local.is_stopped && local.unknown_senders.take(local.now) {
            let base = local.base_bytes(self.source.address);
            let challenge = local.challenges.issue(local.now, self.bytes >= base);
            let frame = local.frame(kind, challenge);
            local.post(self.member.node, self.source, &frame, self.bytes.min(base));
        }
    }

    /// Its sender and `established` are both alive: refuses the sender.
    pub(super) fn refuse(&self, local: &mut Endpoint, established: Member) {
        Self {
            bytes: LinkFrame::BYTES,
            ..*self
        }
        .answer(local, Kind::Refused(self.echo()));
        if local.may_report(established.node, Fault::Duplicate) {
            local.events.push_back(LinkEvent::DuplicateNode {
                established,
                refused: self.member.boot,
                source: self.source.address,
            });
        }
    }

    /// Handles a frame with this node's own id. Of two nodes with one id, the one that has peers
    /// stays. `is_listed`: the frame comes from the address of a peer. No other can stop this node.
    pub(super) fn on_own_id(
        &self,
        local: &mut Endpoint,
        has_peers: bool,
        is_listed: bool,
    ) -> Result<(), DatagramError> {
        let me = local.me;
        match (self.frame.kind, local.fresh_echo(&self.frame, Challenge(0))) {
            // The other machine is in the cluster, and this one is not.
            (Kind::Refused(_), Some(_)) if !has_peers && is_listed => {
                local.stop(LinkEvent::Refused { by: self.member });
            }
            // It checks whether this one is alive, before it refuses it.
            (Kind::Probe(_), Some(_)) => self.answer(local, Kind::Pong(self.echo())),
            // This machine is in the cluster, and the other one has shown that it is alive.
            (Kind::Hello | Kind::Ping(_) | Kind::Pong(_), Some(_)) if has_peers => {
                self.refuse(local, me);
            }
            // It may be a replay of this node's last run, so its sender must echo a challenge first.
            (Kind::Hello | Kind::Ping(_), None) if has_peers => {
                self.answer(local, Kind::Probe(self.echo()));
            }
            // Neither machine has a better right to the id.
            (_, Some(_)) | (Kind::Hello | Kind::Ping(_), None) => {
                return Err(DatagramError::Unproven { node: me.node });
            }
            (_, None) => return Err(DatagramError::Stale { node: me.node }),
        }
        Ok(())
    }
}
