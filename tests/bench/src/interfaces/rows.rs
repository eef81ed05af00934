//! The types in which the [table](super::table) is written.
//!
//! A probe is a command line. Its first word is a C program of `c/`, `probe` for `bench probe`, or
//! `python` for `python/client_probe.py`. In the other words, `{n}` is the size of the input, `{bin}`
//! the directory of our programs, `{node}` the node's number and `{state}` its state directory.

/// Rows with the same input.
#[derive(Debug)]
pub(super) struct Section {
    /// What the sizes count.
    pub(super) unit: &'static str,
    /// The small and the large size for root.
    pub(super) sizes: [u32; 2],
    /// The large size for an ordinary user, if a documented limit forbids that of root.
    pub(super) user_max: Option<u32>,
    pub(super) load: Load,
    pub(super) rows: &'static [Row],
}

/// What is kept in the background, in the size of the input.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// The size is only an argument of the probes.
    None,
    /// A kind of `c/background.c`, on node 1.
    Background(&'static str),
    /// Entries of the registry, and a leader.
    Entries,
    /// MiB of node 1's history.
    HistoryMib,
    /// Earlier runs in node 1's history.
    Restarts,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) probe: &'static str,
    pub(super) peer: Option<(Peer, &'static str)>,
    /// Whether a user with the permission `use` may not do this.
    pub(super) needs_root: bool,
}

/// What a row is compared with.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Peer {
    /// Debian's daemon, on three nodes of its own.
    Corosync,
    /// etcd, on the nodes of this daemon.
    Etcd,
    /// Debian's library, with this daemon.
    Libcpg,
}

impl Row {
    /// A row without a peer.
    pub(super) const fn new(name: &'static str, probe: &'static str) -> Self {
        Self {
            name,
            probe,
            peer: None,
            needs_root: false,
        }
    }

    /// The same probe with this daemon and with corosync.
    pub(super) const fn on_both(name: &'static str, probe: &'static str) -> Self {
        Self::new(name, probe).beside(Peer::Corosync, probe)
    }

    pub(super) const fn beside(mut self, peer: Peer, probe: &'static str) -> Self {
        self.peer = Some((peer, probe));
        self
    }

    pub(super) const fn only_root(mut self) -> Self {
        self.needs_root = true;
        self
    }
}
