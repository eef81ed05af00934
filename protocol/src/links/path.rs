//! Path MTU discovery for each peer.
//!
//! A session is proven with packets of the base size, which every path must carry. From then on
//! this node searches for larger sizes as in RFC 8899. It sends pings that are padded to several
//! sizes at once; an answer proves that a packet of that size arrived. Each sender searches its own
//! direction of the path.
//!
//! A lost ping counts against its size only if the next small ping, its *control*, was answered.
//! So on a path that loses all sizes alike, an answer is always more likely than a counted loss. A
//! ping is repeated only after a later one was answered: if it waits in the queue of a slow port,
//! more large pings would lengthen that queue.
//!
//! The size in use is tested with every fifth heartbeat, and at once if the ring loses a frame
//! repeatedly. A larger size is tried every ten seconds. MTU reports from the local interface or a
//! router shorten the search.

use std::{net::SocketAddr, time::Duration};

use super::frame::Challenge;
use crate::{crypto::OVERHEAD_BYTES, time::Instant};

/// The packet size that every IPv4 host must accept (RFC 791), and that every IPv6 link must carry
/// (RFC 8200).
const IPV4_BASE: usize = 576;
const IPV6_BASE: usize = 1_280;

/// The MTU of most paths. It is tried first, together with the largest size.
const USUAL: usize = 1_500;

/// Common path MTUs where [`USUAL`] does not pass or is exceeded: tunnels, DSL, clouds, jumbo
/// frames. Other sizes are found by dividing the remaining interval.
const COMMON: [usize; 13] = [
    1_280, 1_400, 1_420, 1_450, 1_480, 1_492, 1_500, 2_000, 4_000, 8_000, 8_896, 8_950, 9_000,
];

/// Number of sizes that are tried at once when no size of [`COMMON`] is left.
const DIVISIONS: usize = 4;

/// The search stops when the remaining interval is this small, in bytes.
const GRAIN: usize = 8;

/// After this many counted losses, a larger size counts as too large.
const LOSSES_SEARCH: u32 = 3;

/// The same for the size in use. The limit is higher, because smaller frames reduce throughput. On
/// a path that loses every tenth datagram, this happens by chance once in days. At any rate of
/// loss, it happens in less than one of 128 tests.
const LOSSES_IN_USE: u32 = 7;

/// Time between two attempts to raise the size in use.
pub const RAISE_EVERY: Duration = Duration::from_secs(10);

/// State of the search on the path to one peer. Sizes are bytes of IP packets.
#[derive(Debug, Default)]
pub(super) struct PathMtu {
    base: usize,
    /// `netmtu`: the largest size to probe.
    most: usize,
    /// The size in use; packets of this size pass.
    mtu: usize,
    /// The size in use that the ring knows.
    reported: usize,
    /// The smallest size that is known not to pass; above `most` while none is known.
    limit: usize,
    /// Sizes with a pending ping.
    asked: Vec<Asked>,
    /// A small ping has followed all of them.
    is_followed: bool,
    /// Time at which to evaluate `asked` and to send the next pings.
    due: Instant,
    raise_at: Instant,
}

/// A size that is being tried.
#[derive(Clone, Copy, Debug)]
struct Asked {
    size: usize,
    /// The challenge of the last ping; `None` before the first one.
    challenge: Option<Challenge>,
    /// The challenge of the first small ping after it.
    control: Option<Challenge>,
    is_control_answered: bool,
    losses: u32,
}

/// The pings that are due.
pub(super) struct Probes {
    pub(super) sizes: Vec<usize>,
    /// A small ping must follow them.
    pub(super) must_follow: bool,
}

impl PathMtu {
    /// The path is only known to carry the base size. The search starts at once.
    pub(super) fn restart(&mut self, now: Instant, address: SocketAddr, netmtu: usize) {
        let base = base(address, netmtu);
        let due = if netmtu > base { now } else { Instant::NEVER };
        *self = Self {
            base,
            reported: base,
            most: netmtu,
            mtu: base,
            limit: netmtu + 1,
            asked: Vec::new(),
            is_followed: false,
            due,
            raise_at: now + RAISE_EVERY,
        };
    }

    /// The largest packet size that is known to pass, in bytes.
    pub(super) fn mtu(&self) -> usize {
        self.mtu
    }

    /// Whether the size in use has changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::replace(&mut self.reported, self.mtu) != self.mtu
    }

    /// The next time at which [`step`](Self::step) has work to do.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Starts a test of the size in use, and every ten seconds one of a larger size.
    ///
    /// Returns whether it has started the former. It has not if probes are pending, or if the base
    /// size is in use, which the caller tests itself.
    pub(super) fn check(&mut self, now: Instant) -> bool {
        if !self.asked.is_empty() {
            return false;
        }
        let in_use = self.mtu > self.base;
        if in_use {
            self.ask(self.mtu);
        }
        if self.raise_at <= now {
            self.raise_at = now + RAISE_EVERY;
            if self.limit <= self.most {
                self.ask(self.limit);
            }
        }
        if !self.asked.is_empty() {
            self.due = now;
        }
        in_use
    }

    /// Evaluates the pending pings. Returns the sizes to send now, and whether a small ping must
    /// follow. `echoed` is the latest challenge that the peer has echoed, and `wait` the time that
    /// it has to answer.
    pub(super) fn step(&mut self, now: Instant, echoed: Challenge, wait: Duration) -> Probes {
        self.evaluate();
        self.search();
        self.due = if self.asked.is_empty() {
            Instant::NEVER
        } else {
            now + wait
        };
        // Repeat a probe only after a later ping was answered. Until then it may be queued at a
        // slow port.
        let is_due = |asked: &&Asked| asked.challenge.is_none_or(|challenge| challenge < echoed);
        let sizes: Vec<_> = self
            .asked
            .iter()
            .filter(is_due)
            .map(|asked| asked.size)
            .collect();
        // A probe counts as lost only if a small ping after it is answered. The first attempt
        // usually succeeds, so that ping is added only once a probe has gone unanswered.
        self.is_followed &= sizes.is_empty();
        let must_follow =
            !self.is_followed && self.asked.iter().any(|asked| asked.challenge.is_some());
        self.is_followed |= must_follow;
        Probes { sizes, must_follow }
    }

    /// Records the ping of this size.
    pub(super) fn on_sent(&mut self, size: usize, challenge: Challenge) {
        if let Some(asked) = self.asked.iter_mut().find(|asked| asked.size == size) {
            asked.challenge = Some(challenge);
            asked.control = None;
        }
    }

    /// Records a ping of at most the base size.
    pub(super) fn on_small_sent(&mut self, challenge: Challenge) {
        for asked in &mut self.asked {
            if asked.challenge.is_some() {
                asked.control.get_or_insert(challenge);
            }
        }
    }

    fn ask(&mut self, size: usize) {
        if self.asked.iter().all(|asked| asked.size != size) {
            self.asked.push(Asked {
                size,
                challenge: None,
                control: None,
                is_control_answered: false,
                losses: 0,
            });
        }
    }

    /// Counts losses when the time to answer is over.
    fn evaluate(&mut self) {
        for asked in &mut self.asked {
            asked.losses += u32::from(std::mem::take(&mut asked.is_control_answered));
        }
        let in_use = |asked: &Asked| asked.size == self.mtu && asked.losses >= LOSSES_IN_USE;
        if self.asked.iter().any(in_use) {
            // The path has shrunk without an MTU report. Only the base size is known to pass, so
            // the search starts again from there.
            self.limit = self.mtu;
            self.mtu = self.base;
        }
        // Only larger sizes fail this early. The size in use has the higher threshold above.
        let lost = self
            .asked
            .iter()
            .filter(|asked| asked.losses >= LOSSES_SEARCH && asked.size > self.mtu);
        self.limit = lost
            .map(|asked| asked.size)
            .min()
            .unwrap_or(self.limit)
            .min(self.limit);
        // A size at or above the limit is tried only once.
        self.asked
            .retain(|asked| asked.size < self.limit || asked.challenge.is_none());
    }

    /// Adds sizes between the size in use and the smallest size that is already being tried.
    fn search(&mut self) {
        // The size in use is itself being tested, so there is no range above it to search yet.
        if self.asked.iter().any(|asked| asked.size == self.mtu) {
            return;
        }
        let lowest = self
            .asked
            .iter()
            .map(|asked| asked.size)
            .min()
            .unwrap_or(self.limit);
        for size in self.between(self.mtu, lowest) {
            self.ask(size);
        }
    }

    /// Sizes to try between `low`, which passes, and `high`, which may not.
    fn between(&self, low: usize, high: usize) -> Vec<usize> {
        let inside = |size: &usize| low < *size && *size < high;
        // Nothing is known yet: try the two likeliest sizes before all others.
        if low == self.base && high > self.most {
            return [USUAL, self.most].into_iter().filter(inside).collect();
        }
        let common: Vec<_> = COMMON
            .into_iter()
            .chain([self.most])
            .filter(inside)
            .collect();
        if !common.is_empty() || high - low <= GRAIN {
            return common;
        }
        (1..=DIVISIONS)
            .map(|part| low + (high - low) * part / (DIVISIONS + 1))
            .collect()
    }

    /// Whether the search is finished: no ping is pending, and no size is left to try.
    pub(super) fn is_found(&self) -> bool {
        self.asked.is_empty() && self.between(self.mtu, self.limit).is_empty()
    }

    /// Schedules the next step after an answer or an MTU report.
    fn go_on(&mut self, now: Instant) {
        // Step at once to send a new size, or to choose the next ones. Otherwise the pings in
        // flight keep their time for an answer.
        let unsent = self.asked.iter().any(|asked| asked.challenge.is_none());
        if self.is_found() {
            self.due = Instant::NEVER;
        } else if unsent || self.asked.is_empty() {
            self.due = now;
        }
    }

    /// Handles the answer to a ping.
    pub(super) fn on_echo(&mut self, now: Instant, challenge: Challenge) {
        for asked in &mut self.asked {
            asked.is_control_answered |= asked.control == Some(challenge);
        }
        let Some(size) = self
            .asked
            .iter()
            .find(|asked| asked.challenge == Some(challenge))
            .map(|asked| asked.size)
        else {
            return;
        };
        // If this size passes, smaller ones need no test.
        self.asked.retain(|asked| asked.size > size);
        self.mtu = self.mtu.max(size);
        // A size that failed earlier passes now. The path has changed, so its limit is unknown.
        if size >= self.limit {
            self.limit = self.most + 1;
        }
        self.go_on(now);
    }

    /// Handles a report that no packet above `mtu` passes. A forged report can lower the size at
    /// most to the base size.
    pub(super) fn on_report(&mut self, now: Instant, mtu: usize) {
        let mtu = mtu.max(self.base);
        self.limit = self.limit.min(mtu + 1);
        self.asked.retain(|asked| asked.size <= mtu);
        // A report describes one hop. That is enough to lower the size, but a larger one must be
        // probed, because a later hop may carry less.
        if mtu < self.mtu {
            self.mtu = mtu;
        } else if mtu > self.mtu && mtu <= self.most {
            self.ask(mtu);
        }
        self.go_on(now);
    }
}

/// The base size for this address family, in bytes of the IP packet.
pub(super) fn base(address: SocketAddr, netmtu: usize) -> usize {
    netmtu.min(if address.is_ipv6() {
        IPV6_BASE
    } else {
        IPV4_BASE
    })
}

/// The frame size in bytes whose sealed datagram fills an IP packet of `mtu` bytes.
pub(super) fn frame_bytes(mtu: usize, address: SocketAddr) -> usize {
    datagram_bytes(mtu, address).saturating_sub(OVERHEAD_BYTES)
}

/// The UDP payload of an IP packet of `mtu` bytes, without the IP and UDP headers.
pub(super) fn datagram_bytes(mtu: usize, address: SocketAddr) -> usize {
    mtu.saturating_sub(if address.is_ipv6() { 48 } else { 28 })
}
