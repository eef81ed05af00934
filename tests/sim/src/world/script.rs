//! Actions that a test can carry out on a cluster, by node name.

use std::time::Duration;

use ipc::message::{ClientId, Request, votequorum};
use protocol::{Instant, ring::Guarantee, wire::FrameKind};

use super::{Options, Release, Seed, World};
use crate::{
    history::End,
    liveness::Failed,
    network::Quality,
    node::ClientInput,
    rng::Rng,
    selective::SelectiveLoss,
    workload::{Sizes, Workload},
};

impl World {
    /// A cluster with default options and all nodes started.
    pub fn new<'a>(seed: Seed, names: impl IntoIterator<Item = &'a str>) -> Self {
        Self::started(seed, names, Options::default())
    }

    /// Starts every node that is off.
    pub fn start_all(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].executive.is_none() {
                self.start(index);
            }
        }
    }

    /// Drops all datagrams between the two sides, in both directions.
    #[track_caller]
    pub fn cut<'a>(
        &mut self,
        one: impl IntoIterator<Item = &'a str>,
        other: impl IntoIterator<Item = &'a str>,
    ) {
        let other: Vec<usize> = other.into_iter().map(|name| self.index(name)).collect();
        for name in one {
            let one = self.index(name);
            for &other in &other {
                self.cut_path(one, other);
                self.cut_path(other, one);
            }
        }
    }

    /// Drops all datagrams from `from` to `to`. The other direction works.
    #[track_caller]
    pub fn cut_one_way(&mut self, from: &str, to: &str) {
        let (from, to) = (self.index(from), self.index(to));
        self.cut_path(from, to);
    }

    /// Loses all tokens on their way to a node, although its links work. That stalls the ring, until
    /// the node is excluded and damped.
    pub fn lose_tokens_to(&mut self, node: usize) {
        let quality = Quality {
            selective: Some(SelectiveLoss::Kind(FrameKind::Token)),
            ..self.options.quality
        };
        for from in 0..self.nodes.len() {
            self.network().set_path(from, node, quality);
        }
    }

    /// Restores all paths to the quality in the options.
    pub fn heal(&mut self) {
        let quality = self.options.quality;
        self.networks
            .iter_mut()
            .for_each(|network| network.heal(quality));
    }

    /// Sets the quality of all paths from now on.
    pub fn quality(&mut self, quality: Quality) {
        self.networks
            .iter_mut()
            .for_each(|network| network.set_base(quality));
    }

    /// Kills a node's process.
    #[track_caller]
    pub fn crash(&mut self, name: &str) {
        let index = self.index(name);
        self.stop(index, End::Crashed);
    }

    /// Starts a node with the disk of its previous incarnation.
    #[track_caller]
    pub fn restart(&mut self, name: &str) {
        let index = self.index(name);
        self.start(index);
    }

    /// Pauses a node's process. When it continues, all datagrams of that time are in its socket
    /// buffer.
    #[track_caller]
    pub fn pause(&mut self, name: &str, duration: Duration) {
        let index = self.index(name);
        self.pause_node(index, duration);
    }

    /// Asks a node to leave the cluster gracefully.
    #[track_caller]
    pub fn leave(&mut self, name: &str) {
        let index = self.index(name);
        self.leave_node(index);
    }

    /// From now on, a node's disk completes no write. Reads still work.
    #[track_caller]
    pub fn hang_disk(&mut self, name: &str) {
        let index = self.index(name);
        self.nodes[index].disk_free = Instant::NEVER;
    }

    /// Sets the time of a node's further disk writes. `None` is the usual time.
    pub(crate) fn set_disk_time(&mut self, index: usize, time: Option<std::ops::Range<Duration>>) {
        self.nodes[index].disk_takes = time;
    }

    /// Disks that hang complete their pending writes.
    pub fn fix_disks(&mut self) {
        self.fix_disks_except(&[]);
    }

    pub(crate) fn fix_disks_except(&mut self, indices: &[usize]) {
        for index in (0..self.nodes.len()).filter(|it| !indices.contains(it)) {
            let node = &mut self.nodes[index];
            if node.disk_free == Instant::NEVER {
                node.disk_free = self.now;
                let life = node.life;
                for _ in 0..node.disk.pending() {
                    self.schedule(self.now, super::Event::Stored { node: index, life });
                }
            }
        }
    }

    /// Empties the disk of a node that is off.
    #[track_caller]
    pub fn lose_disk(&mut self, name: &str) {
        let index = self.index(name);
        self.nodes[index].disk.roll_back(protocol::RingSeq(0));
    }

    /// Deletes the stored votes of a node that is off.
    #[track_caller]
    pub fn lose_votes(&mut self, name: &str) {
        let index = self.index(name);
        self.nodes[index].disk.lose_votes();
    }

    /// An operator on a node sets the node's votes.
    #[track_caller]
    pub fn set_votes(&mut self, name: &str, votes: u32) {
        self.operate(
            name,
            Request::Votequorum(votequorum::Request::SetVotes { nodeid: 0, votes }),
        );
    }

    /// An operator on a node sets the expected votes.
    #[track_caller]
    pub fn set_expected(&mut self, name: &str, expected_votes: u32) {
        self.operate(
            name,
            Request::Votequorum(votequorum::Request::SetExpected { expected_votes }),
        );
    }

    /// An operator sends a request to a node, and does not wait for the reply.
    #[track_caller]
    pub fn operate(&mut self, name: &str, request: Request) {
        let index = self.index(name);
        // The server reads clients in turn, so an operator's request does not wait behind a busy
        // client's requests.
        self.nodes[index]
            .inputs
            .push_front(ClientInput::Operator(request));
        self.wants_turn(index);
    }

    /// A client leaves its group after it has sent all its pending messages.
    pub fn depart(&mut self, client: ClientId) {
        if let Some(client) = self.clients.get_mut(&client) {
            client.departs();
        }
        self.schedule(self.now, super::Event::Act { client });
    }

    /// Replaces a node's key file. A node that runs reads it at the next reload.
    #[track_caller]
    pub fn set_key(&mut self, name: &str, key: u8) {
        let index = self.index(name);
        self.nodes[index].identity.key = key;
    }

    /// Changes the cluster key of a node that is off. The node is no longer expected in the ring.
    #[track_caller]
    pub fn change_key(&mut self, name: &str, key: u8) {
        let index = self.index(name);
        let identity = &mut self.nodes[index].identity;
        (identity.key, identity.expected) = (key, false);
    }

    /// Installs another release on a node that is off. If it has no version of the protocol in
    /// common with that of another node, the node is no longer expected in the ring.
    #[track_caller]
    pub fn install(&mut self, name: &str, release: Release) {
        let index = self.index(name);
        let id = self.nodes[index].identity.id;
        let mut others = self
            .nodes
            .iter()
            .map(|node| node.identity.id)
            .filter(|other| *other != id);
        let fits = others.all(|other| {
            self.options
                .release_of(other)
                .versions
                .meet(release.versions)
        });
        self.nodes[index].identity.expected = fits;
        self.options.releases.insert(id, release);
    }

    /// Each client sends `count` messages of mixed sizes.
    pub fn each_sends(&mut self, count: usize, guarantee: Guarantee) {
        let mut rng = self.rng.fork();
        let frame_bytes = usize::from(self.options.netmtu) - 100;
        self.sends_if(
            |_| true,
            count,
            guarantee,
            || Sizes::Mixed.draw(&mut rng, frame_bytes),
        );
    }

    /// Each client on a node sends `count` messages of `len` bytes.
    #[track_caller]
    pub fn sends(&mut self, name: &str, count: usize, len: usize, guarantee: Guarantee) {
        let index = self.index(name);
        self.sends_if(|node| node == index, count, guarantee, || len);
    }

    fn sends_if(
        &mut self,
        wanted: impl Fn(usize) -> bool,
        count: usize,
        guarantee: Guarantee,
        mut len: impl FnMut() -> usize,
    ) {
        let clients = self
            .clients
            .values_mut()
            .filter(|client| !client.watcher && wanted(client.node));
        let mut ids = Vec::new();
        for client in clients {
            (0..count).for_each(|_| client.wants(len(), guarantee));
            ids.push(client.id);
        }
        for client in ids {
            self.schedule(self.now, super::Event::Act { client });
        }
    }

    /// Stops the workloads of all clients.
    pub fn quiet(&mut self) {
        self.options.workload = None;
        for client in self.clients.values_mut() {
            client.workload = None;
        }
    }

    /// All clients send with this workload from now on.
    pub fn all_send(&mut self, workload: &Workload) {
        self.options.workload = Some(workload.clone());
        let clients = self.clients.values_mut().filter(|client| !client.watcher);
        let clients = clients.filter(|client| client.state != crate::client::State::Gone);
        let working = clients.map(|client| {
            client.workload = Some(workload.clone());
            client.id
        });
        for client in working.collect::<Vec<_>>() {
            self.schedule(self.now, super::Event::Compose { client });
        }
    }

    /// Fails the test if any invariant is violated.
    #[track_caller]
    pub fn check_invariants(&self) {
        let violations = crate::invariants::check(&self.history);
        let stories: Vec<String> = violations.iter().map(ToString::to_string).collect();
        assert!(stories.is_empty(), "{}", stories.join("\n"));
    }

    /// Stops all workloads and waits until everything is delivered. Fails the test if that takes
    /// too long or if any invariant is violated.
    #[track_caller]
    pub fn finish(&mut self) {
        if let Err(Failed(story)) = self.try_finish() {
            // A violated invariant usually explains why the run did not settle, so report it first.
            self.check_invariants();
            panic!("liveness: {story}");
        }
        self.check_invariants();
    }

    /// Runs until connected nodes are in one ring. Fails the test if that takes too long.
    #[track_caller]
    pub fn run_until_operational(&mut self) -> Duration {
        match self.try_until_operational() {
            Ok(took) => took,
            Err(Failed(story)) => {
                self.check_invariants();
                panic!("liveness: {story}");
            }
        }
    }

    /// Runs until all sent messages are delivered. Fails the test if that takes too long.
    #[track_caller]
    pub fn run_until_delivered(&mut self) {
        if let Err(Failed(story)) = self.try_until_delivered() {
            self.check_invariants();
            panic!("liveness: {story}");
        }
    }

    /// A cluster with all nodes started.
    pub fn started<'a>(
        seed: Seed,
        names: impl IntoIterator<Item = &'a str>,
        options: Options,
    ) -> Self {
        let mut world = Self::with_options(seed, names, options);
        world.start_all();
        world
    }

    /// A generator derived from the seed, for tests that vary with it.
    pub fn dice(&mut self) -> Rng {
        self.rng.fork()
    }
}
