//! The simulated network of one link. Each ordered pair of nodes has its own delay, loss and other
//! faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::AddAssign,
    rc::Rc,
    time::Duration,
};

use protocol::Instant;

use crate::{rng::Rng, schedule::Trouble, selective::SelectiveLoss};

/// The quality of one direction of a path. Rates are per 1,000 datagrams.
#[derive(Clone, Copy, Debug)]
pub struct Quality {
    /// The shortest delay of a datagram.
    pub delay: Duration,
    /// The largest random addition to `delay`.
    pub jitter: Duration,
    /// Datagrams lost.
    pub loss: u32,
    /// Datagrams delivered twice; the second copy is later.
    pub duplicate: u32,
    /// Datagrams delayed by up to `reorder_delay`, so that others overtake them.
    pub reorder: u32,
    /// The longest additional delay of a reordered datagram.
    pub reorder_delay: Duration,
    /// Datagrams delivered with one bit changed.
    pub flip: u32,
    /// Datagrams delivered without their end.
    pub truncate: u32,
    /// The largest datagram in bytes that passes.
    pub size_max: Option<usize>,
    /// Datagrams larger than this many bytes are delayed by this much more. Smaller ones may
    /// overtake them.
    pub late_above: Option<(usize, Duration)>,
    /// Datagrams that are always lost.
    pub selective: Option<SelectiveLoss>,
}

impl Default for Quality {
    fn default() -> Self {
        Self {
            delay: Duration::from_micros(500),
            jitter: Duration::from_micros(50),
            loss: 0,
            duplicate: 0,
            reorder: 0,
            reorder_delay: Duration::from_millis(20),
            flip: 0,
            truncate: 0,
            size_max: None,
            late_above: None,
            selective: None,
        }
    }
}

impl Quality {
    /// This quality with additional faults.
    pub fn troubled(self, trouble: Trouble) -> Self {
        Self {
            loss: self.loss.max(trouble.loss),
            duplicate: self.duplicate.max(trouble.duplicate),
            reorder: self.reorder.max(trouble.reorder),
            flip: self.flip.max(trouble.flip),
            truncate: self.truncate.max(trouble.truncate),
            delay: self.delay + trouble.delay,
            size_max: trouble.size_max.or(self.size_max),
            selective: trouble.selective.or(self.selective),
            ..self
        }
    }
}

/// A rate-limited port between a node and the switch, with a queue in each direction.
#[derive(Clone, Copy, Debug)]
pub struct Port {
    /// The rate, including the headers of Ethernet, IP and UDP.
    pub bits_per_second: u64,
    /// A datagram that finds more bytes in the queue is dropped.
    pub queue_bytes: u64,
}

impl Port {
    /// Queues a datagram behind others that have left at `free`. Returns when it has left, unless
    /// it is dropped.
    fn pass(self, free: &mut Instant, at: Instant, len: usize) -> Option<Instant> {
        let time =
            |bytes: u64| Duration::from_nanos(bytes * 8 * 1_000_000_000 / self.bits_per_second);
        (free.since(at) <= time(self.queue_bytes)).then(|| {
            *free = at.max(*free) + time(len as u64 + HEADER_BYTES);
            *free
        })
    }
}

/// A recorded datagram, for replay.
#[derive(Clone, Debug)]
pub struct Captured {
    /// Index of the node that sent it.
    pub from: usize,
    /// Index of the node that it was sent to.
    pub to: usize,
    /// The content.
    pub datagram: Rc<[u8]>,
}

/// A datagram that will arrive.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// The time of arrival.
    pub at: Instant,
    /// The content.
    pub datagram: Rc<[u8]>,
}

/// Totals of the network, in datagrams.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct NetworkCounts {
    /// Datagrams that nodes sent.
    pub sent: u64,
    /// Datagrams lost at random, or at a full queue.
    pub lost: u64,
    /// Datagrams lost because the path was cut.
    pub cut: u64,
    /// Datagrams delivered twice.
    pub duplicated: u64,
    /// Datagrams delayed so that others overtook them.
    pub reordered: u64,
    /// Datagrams changed or truncated.
    pub damaged: u64,
    /// Datagrams lost because of their size.
    pub oversize: u64,
}

impl AddAssign for NetworkCounts {
    fn add_assign(&mut self, other: Self) {
        self.sent += other.sent;
        self.lost += other.lost;
        self.cut += other.cut;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.damaged += other.damaged;
        self.oversize += other.oversize;
    }
}

/// The paths between all nodes on one link.
#[derive(Debug)]
pub struct Network {
    rng: Rng,
    base: Quality,
    paths: BTreeMap<(usize, usize), Quality>,
    /// Long-lasting faults in addition to the path's quality. [`Self::heal`] does not end them.
    degraded: BTreeMap<(usize, usize), Trouble>,
    cuts: BTreeSet<(usize, usize)>,
    last_arrival: BTreeMap<(usize, usize), Instant>,
    link_free: BTreeMap<usize, Instant>,
    byte_time: Duration,
    /// For each node with a port: when its queues from and to the node are empty.
    ports: BTreeMap<usize, (Port, [Instant; 2])>,
    captured: Vec<Captured>,
    counts: NetworkCounts,
}

impl Network {
    /// A network in which all paths have the same quality.
    pub fn new(rng: Rng, base: Quality) -> Self {
        Self {
            rng,
            base,
            paths: BTreeMap::new(),
            degraded: BTreeMap::new(),
            cuts: BTreeSet::new(),
            last_arrival: BTreeMap::new(),
            link_free: BTreeMap::new(),
            byte_time: BYTE_TIME,
            ports: BTreeMap::new(),
            captured: Vec::new(),
            counts: NetworkCounts::default(),
        }
    }

    /// The totals so far.
    pub fn counts(&self) -> NetworkCounts {
        self.counts
    }

    /// The quality of all paths without an individual one.
    pub fn base(&self) -> Quality {
        self.base
    }

    /// Sets how long an interface needs for each byte: 8 ns with 1 Gb/s. Without this, 1 ns.
    pub fn set_byte_time(&mut self, time: Duration) {
        self.byte_time = time;
    }

    /// Limits the rate from and to a node until [`Self::heal`].
    pub fn set_port(&mut self, node: usize, port: Port) {
        self.ports.insert(node, (port, [Instant::ZERO; 2]));
    }

    /// When the queues of all ports are empty.
    pub fn drained_at(&self) -> Instant {
        self.ports
            .values()
            .flat_map(|(_, free)| *free)
            .max()
            .unwrap_or(Instant::ZERO)
    }

    /// Changes [`Self::base`].
    pub fn set_base(&mut self, quality: Quality) {
        self.base = quality;
    }

    /// Sets an individual quality for one direction.
    pub fn set_path(&mut self, from: usize, to: usize, quality: Quality) {
        self.paths.insert((from, to), quality);
    }

    /// Adds a fault to one direction that [`Self::heal`] does not end.
    pub fn degrade(&mut self, from: usize, to: usize, trouble: Trouble) {
        self.degraded.insert((from, to), trouble);
    }

    /// Ends all faults that [`Self::degrade`] added.
    pub fn cure(&mut self) {
        self.degraded.clear();
    }

    /// Drops all datagrams from `from` to `to` until the cut ends.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    /// Ends the cut from `from` to `to`.
    pub fn fix(&mut self, from: usize, to: usize) {
        self.cuts.remove(&(from, to));
    }

    /// Ends all cuts and gives all paths the quality `base`. Earlier datagrams may still be delayed
    /// for long, but new ones do not wait behind them.
    pub fn heal(&mut self, base: Quality) {
        self.cuts.clear();
        self.paths.clear();
        self.ports.clear();
        self.last_arrival.clear();
        self.base = base;
    }

    /// Whether the direction is not cut. Datagrams may still be lost.
    pub fn passes(&self, from: usize, to: usize) -> bool {
        !self.cuts.contains(&(from, to))
    }

    /// The current quality of one direction.
    pub fn quality(&self, from: usize, to: usize) -> Quality {
        let quality = *self.paths.get(&(from, to)).unwrap_or(&self.base);
        match self.degraded.get(&(from, to)) {
            Some(trouble) => quality.troubled(*trouble),
            None => quality,
        }
    }

    /// Sends a datagram. Adds its arrivals to `out`: none, one or two.
    pub fn send(
        &mut self,
        now: Instant,
        from: usize,
        to: usize,
        datagram: &Rc<[u8]>,
        out: &mut Vec<Arrival>,
    ) {
        self.counts.sent += 1;
        self.capture(from, to, datagram);
        let leaves = self.serialise(now, from, datagram.len());
        if !self.passes(from, to) {
            self.counts.cut += 1;
            return;
        }
        let quality = self.quality(from, to);
        if quality.size_max.is_some_and(|max| datagram.len() > max) {
            self.counts.oversize += 1;
            return;
        }
        if self.rng.chance(quality.loss) {
            self.counts.lost += 1;
            return;
        }
        let sent = self.through_port(from, 0, leaves, datagram.len());
        let Some(leaves) = sent.and_then(|at| self.through_port(to, 1, at, datagram.len())) else {
            self.counts.lost += 1;
            return;
        };
        let mut at = leaves + quality.delay + self.rng.duration(Duration::ZERO..quality.jitter);
        if let Some((_, late)) = quality
            .late_above
            .filter(|&(size, _)| datagram.len() > size)
        {
            at += late;
        } else if self.rng.chance(quality.reorder) {
            self.counts.reordered += 1;
            at += self.rng.duration(Duration::ZERO..quality.reorder_delay);
        } else {
            // Jitter alone does not reorder datagrams.
            let last = self.last_arrival.entry((from, to)).or_insert(at);
            at = at.max(*last);
            *last = at;
        }
        if self.rng.chance(quality.duplicate) {
            self.counts.duplicated += 1;
            let later = at + self.rng.duration(Duration::ZERO..quality.reorder_delay);
            out.push(Arrival {
                at: later,
                datagram: Rc::clone(datagram),
            });
        }
        let datagram = self.damage(quality, datagram);
        out.push(Arrival { at, datagram });
    }

    /// A random datagram of this run.
    pub fn pick_captured(&mut self) -> Option<Captured> {
        if self.captured.is_empty() {
            return None;
        }
        let index = self.rng.index(self.captured.len());
        self.captured.get(index).cloned()
    }

    /// The time at which the datagram has completely left the interface of `from`.
    fn serialise(&mut self, now: Instant, from: usize, len: usize) -> Instant {
        let free = self.link_free.entry(from).or_insert(now);
        *free = (*free).max(now) + self.byte_time * len as u32;
        *free
    }

    /// When a datagram has passed one queue of a node's port, unless that is full.
    fn through_port(
        &mut self,
        node: usize,
        queue: usize,
        at: Instant,
        len: usize,
    ) -> Option<Instant> {
        match self.ports.get_mut(&node) {
            Some((port, free)) => port.pass(&mut free[queue], at, len),
            None => Some(at),
        }
    }

    /// Keeps a random sample of all datagrams, old and new.
    fn capture(&mut self, from: usize, to: usize, datagram: &Rc<[u8]>) {
        let captured = Captured {
            from,
            to,
            datagram: Rc::clone(datagram),
        };
        if self.captured.len() < CAPTURED_MAX {
            self.captured.push(captured);
        } else if self.rng.chance(CAPTURE_RATE)
            && let index = self.rng.index(self.captured.len())
            && let Some(slot) = self.captured.get_mut(index)
        {
            *slot = captured;
        }
    }

    /// Returns the datagram or a damaged copy.
    fn damage(&mut self, quality: Quality, datagram: &Rc<[u8]>) -> Rc<[u8]> {
        if datagram.is_empty() {
            return Rc::clone(datagram);
        }
        if self.rng.chance(quality.flip) {
            self.counts.damaged += 1;
            let mut copy = datagram.to_vec();
            let index = self.rng.index(copy.len());
            let bit = self.rng.below(8);
            if let Some(byte) = copy.get_mut(index) {
                *byte ^= 1 << bit;
            }
            copy.into()
        } else if self.rng.chance(quality.truncate) {
            self.counts.damaged += 1;
            let len = self.rng.index(datagram.len());
            datagram.get(..len).unwrap_or_default().into()
        } else {
            Rc::clone(datagram)
        }
    }
}

/// The headers of Ethernet, IPv4 and UDP.
const HEADER_BYTES: u64 = 42;
/// The speed of all interfaces: 10 Gb/s.
const BYTE_TIME: Duration = Duration::from_nanos(1);
/// The number of datagrams that [`Network::pick_captured`] chooses from.
const CAPTURED_MAX: usize = 512;
/// Per 1,000 datagrams: how many replace an older one in the sample.
const CAPTURE_RATE: u32 = 50;

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(quality: Quality, count: usize) -> Vec<Arrival> {
        let mut network = Network::new(Rng::new(5), quality);
        let mut out = Vec::new();
        for index in 0..count {
            let datagram: Rc<[u8]> = index.to_le_bytes().into();
            network.send(
                Instant::from_nanos(index as u64 * 1000),
                0,
                1,
                &datagram,
                &mut out,
            );
        }
        out
    }

    fn order(arrivals: &[Arrival]) -> Vec<usize> {
        let mut sorted: Vec<&Arrival> = arrivals.iter().collect();
        sorted.sort_by_key(|arrival| arrival.at);
        sorted
            .iter()
            .map(|arrival| {
                usize::from_le_bytes(arrival.datagram.as_ref().try_into().expect("a usize"))
            })
            .collect()
    }

    #[test]
    fn a_good_path_keeps_everything_in_order() {
        assert_eq!(
            order(&arrivals(Quality::default(), 1000)),
            (0..1000).collect::<Vec<_>>()
        );
    }

    #[test]
    fn loss_and_duplication_come_at_their_rates() {
        let quality = Quality {
            loss: 300,
            duplicate: 0,
            ..Quality::default()
        };
        assert!((600..800).contains(&arrivals(quality, 1000).len()));
        let quality = Quality {
            duplicate: 100,
            ..Quality::default()
        };
        assert!((1050..1150).contains(&arrivals(quality, 1000).len()));
    }

    #[test]
    fn reordered_datagrams_are_overtaken() {
        let quality = Quality {
            reorder: 100,
            ..Quality::default()
        };
        let order = order(&arrivals(quality, 1000));
        assert!(!order.is_sorted());
        assert_eq!(order.len(), 1000);
    }

    #[test]
    fn a_cut_is_one_way() {
        let mut network = Network::new(Rng::new(5), Quality::default());
        let (datagram, mut out): (Rc<[u8]>, _) = (vec![1].into(), Vec::new());
        network.cut(0, 1);
        network.send(Instant::ZERO, 0, 1, &datagram, &mut out);
        assert!(out.is_empty());
        network.send(Instant::ZERO, 1, 0, &datagram, &mut out);
        assert_eq!(out.len(), 1);
        network.heal(Quality::default());
        network.send(Instant::ZERO, 0, 1, &datagram, &mut out);
        assert_eq!(out.len(), 2);
    }
}
