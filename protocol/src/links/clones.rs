//! Clone detection: a virtual machine was rolled back to a snapshot with its memory, or was cloned while it ran.
//!
//! A clone continues an incarnation that has already run further, or that still runs elsewhere. Its packets are sealed
//! safely (see [`crate::crypto`]). But it reuses packet numbers, its ring has ended, and the others have seen messages that
//! it has not. So it must exit, and restart as a new incarnation.
//!
//! ```text
//!   A, restored                       B
//!     | ping -------------------------> |    a number that A has used before: dropped
//!     | <-- ping(echo of A's challenge) |    A has not issued this challenge yet: A exits
//!
//!   A, restored after B has lost it   B
//!     | ping -------------------------> |    a number that A has used, perhaps a replay
//!     | <-------------- pong(b, echo) - |
//!     | pong(echo of b) --------------> |    A is alive, and uses its numbers again
//!     | <---------- pong(echo of NEVER) |    A has not issued this challenge: A exits
//! ```
//!
//! No attacker without the key can cause either case: an echo of a challenge that this incarnation has not issued
//! exists only if a clone has issued it, and `NEVER` follows only after a fresh echo. In a cluster without a key, any
//! machine could, so there is no such check.

use std::collections::VecDeque;

use super::{
    DatagramError, LinkEvent, Links,
    frame::{Challenge, Echo, Kind},
    handshake::due,
    peer::Claim,
};
use crate::{crypto::replay::ReplayError, time::Instant};

/// No node issues this challenge. Its echo tells a node that it is a clone.
const NEVER: Challenge = Challenge(u64::MAX);

/// The challenges that were issued last. The clock may continue while the memory is rolled back. So a challenge of a
/// clone is not always above all that were issued.
#[derive(Debug, Default)]
pub(super) struct Issued(VecDeque<Challenge>);

impl Issued {
    /// With 128 peers, this covers one second.
    const MAX: usize = 1_024;

    /// Adds a challenge that is higher than all before.
    pub(super) fn add(&mut self, challenge: Challenge) {
        if self.0.len() == Self::MAX {
            self.0.pop_front();
        }
        self.0.push_back(challenge);
    }

    /// Whether another clone has issued this challenge. This is unknown for very old challenges.
    fn lacks(&self, challenge: Challenge) -> bool {
        self.0.front().is_none_or(|oldest| *oldest <= challenge) && self.0.binary_search(&challenge).is_err()
    }
}

impl Links {
    /// Ends this node's links if `echo`, from an authentic frame, shows that another clone of this incarnation exists.
    pub(super) fn detect_clone(&mut self, echo: Option<Echo>) {
        let is_foreign =
            |echo: Echo| echo.session == self.me.boot && self.challenges.issued.lacks(echo.challenge);
        if !self.refused && self.is_protected() && echo.is_some_and(is_foreign) {
            self.refused = true;
            self.events.push_back(LinkEvent::Cloned);
        }
    }

    /// Checks that an authentic datagram of an unproven session does not use the numbers of a session that has ended.
    /// It came over link `at`. `proof`: its sender is alive. It then learns that it is a clone.
    pub(super) fn check_numbers(
        &mut self,
        now: Instant,
        (index, at): (usize, usize),
        claim: &Claim,
        proof: Option<Challenge>,
    ) -> Result<(), DatagramError> {
        self.detect_clone(claim.frame.echo());
        let is_protected = self.is_protected();
        let peer = &mut self.peers[index];
        let (node, number) = (peer.node, claim.number);
        let attempts = &mut peer.links[at].attempts;
        if !attempts.has_used(claim.boot, number) {
            attempts.on_opened(claim.boot, number);
            return Ok(());
        }
        if proof.is_none() || !is_protected {
            // The usual answer follows. Only a sender that is alive can echo it.
            return Ok(());
        }
        if due(&mut peer.reported, now) {
            tracing::warn!(
                node = %node, session = %claim.boot,
                "the node's VM was restored from a snapshot or cloned: its daemon must restart"
            );
        }
        let echo = Echo { session: claim.boot, challenge: NEVER };
        self.say(now, node, claim.source, Kind::Pong(echo), claim.bytes);
        Err(DatagramError::Open { node, cause: ReplayError::Seen { number }.into() })
    }
}
