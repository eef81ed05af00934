//! Fixed facts, and what is made of them. The simulator tests the same on what nodes really
//! record.

mod arbiters;
mod history;
mod present;
mod restarts;
mod stories;
mod witnesses;

use std::time::Duration;

use api::{
    Event, Link, Members, Node, NodeEvent, NodeState, PeerLoss, PreviousRun, Quorum, RingId,
};

use crate::{Cause, Diagnosis, Facts, Problem, Severity, diagnose};

/// The present, in seconds since the daemons have started.
const NOW: f64 = 1_000.0;
const EPOCH_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// The states of all nodes. Node 1 asks.
struct Cluster(Vec<NodeState>);

fn ms(seconds: f64) -> u64 {
    u64::try_from(Duration::from_secs_f64(seconds).as_millis()).unwrap()
}

impl Cluster {
    /// Nodes in perfect order.
    fn new(count: u32) -> Self {
        let all: Vec<u32> = (1..=count).collect();
        let link = Link {
            is_up: true,
            is_in_use: true,
            quality: api::Quality::Good,
            changed_ms_ago: ms(NOW),
            mtu_bytes: Some(1_500),
            ..Link::default()
        };
        let state = |&own: &u32| {
            let links = |node| {
                if node == own {
                    Vec::new()
                } else {
                    vec![link.clone()]
                }
            };
            let mut state = NodeState {
                node: own,
                version: "1.10.0".to_owned(),
                monotonic_ms: ms(NOW),
                ..NodeState::default()
            };
            state.nodes = all
                .iter()
                .map(|&id| {
                    (
                        id,
                        Node {
                            run: Some(0),
                            links: links(id),
                            ..Node::default()
                        },
                    )
                })
                .collect();
            (
                state.view.is_quorate,
                state.view.members,
                state.ring.members,
            ) = (true, all.clone(), all.clone());
            (
                state.ring.token_timeout_ms,
                state.ring.peer_timeout_ms,
                state.quorum,
            ) = (1_000, 1_000, Some(Quorum::default()));
            (state.host.time_ms, state.host.is_real_time) = (EPOCH_MS + ms(NOW), Some(true));
            state.host.config.key = Some("00ff".to_owned());
            state.host.files = Some(api::Files {
                digest: Some([0; 3]),
                version: 1,
                ..api::Files::default()
            });
            state
        };
        let mut cluster = Self(all.iter().map(state).collect());
        cluster.ring(1.0, &all, &[]);
        cluster
    }

    fn on(&mut self, node: u32) -> &mut NodeState {
        self.0.iter_mut().find(|state| state.node == node).unwrap()
    }

    fn peer(&mut self, node: u32, peer: u32) -> &mut Node {
        self.on(node).nodes.get_mut(&peer).unwrap()
    }

    /// Adds an event to the present run of a node.
    fn add(&mut self, node: u32, at: f64, what: NodeEvent) -> &mut Event {
        let state = self.on(node);
        let (time_ms, ring) = (
            state.host.time_ms - ms(NOW) + ms(at),
            Some(RingId { nodeid: 1, seq: 0 }),
        );

        state.events.push(Event {
            time_ms,
            node,
            run: state.run,
            monotonic_ms: ms(at),
            ring,
            what,
            text: "what".to_owned(),
            ..Event::default()
        });
        state.events.last_mut().unwrap()
    }

    /// All members install a ring.
    fn ring(&mut self, at: f64, members: &[u32], lost: &[u32]) {
        for &node in members {
            let ring = NodeEvent::Ring {
                members: members.to_vec(),
                joined: Vec::new(),
                lost: lost.to_vec(),
                left: Vec::new(),
                cause: None,
                by: None,
            };
            self.add(node, at, ring).ring = Some(RingId {
                nodeid: members[0],
                seq: ms(at),
            });
        }
    }

    /// These nodes lose those, and form a ring.
    fn lose(&mut self, at: f64, nodes: &[u32], lost: &[u32], cause: PeerLoss) {
        for (&node, &peer) in nodes
            .iter()
            .flat_map(|node| lost.iter().map(move |peer| (node, peer)))
        {
            let waited = Duration::from_secs((cause == PeerLoss::Silent).into());
            self.add(
                node,
                at,
                NodeEvent::PeerDown {
                    peer,
                    cause,
                    waited,
                },
            );
            (
                self.peer(node, peer).run,
                self.peer(node, peer).links[0].is_up,
            ) = (None, false);
            (self.on(node).view.members, self.on(node).ring.members) =
                (nodes.to_vec(), nodes.to_vec());
        }
        self.ring(at, nodes, lost);
    }

    /// Both sides lose each other.
    fn cut(&mut self, at: f64, one: &[u32], other: &[u32]) {
        self.lose(at, one, other, PeerLoss::Silent);
        self.lose(at, other, one, PeerLoss::Silent);
    }

    /// All nodes connect and form a ring.
    fn heal(&mut self, at: f64) {
        let all: Vec<u32> = self.0.iter().map(|state| state.node).collect();
        for (&node, &peer) in all
            .iter()
            .flat_map(|node| all.iter().map(move |peer| (node, peer)))
        {
            if self.peer(node, peer).run.replace(0).is_none() {
                self.peer(node, peer).links[0].is_up = true;
                self.add(
                    node,
                    at,
                    NodeEvent::PeerUp {
                        peer,
                        address: None,
                    },
                );
            }
            (self.on(node).view.members, self.on(node).ring.members) = (all.clone(), all.clone());
        }
        self.ring(at, &all, &[]);
    }

    /// A daemon starts again.
    fn start(&mut self, node: u32, at: f64, previous: PreviousRun, last_seen: Option<f64>) {
        self.on(node).run += 1;
        self.on(node)
            .nodes
            .values_mut()
            .filter(|peer| !peer.links.is_empty())
            .for_each(|peer| peer.run = None);
        let started = NodeEvent::Started {
            version: String::new(),
            previous,
            last_seen_ms: last_seen.map(|at| EPOCH_MS + ms(at)),
        };
        self.add(node, at, started).ring = None;
    }

    /// The other nodes reload a file without this one.
    fn remove(&mut self, at: f64, removed: u32) {
        self.0.retain(|state| state.node != removed);
        for node in Vec::from_iter(self.0.iter().map(|state| state.node)) {
            self.on(node).nodes.remove(&removed);
            let removed = vec![removed];
            self.add(node, at, NodeEvent::Reloaded { by: 1, removed });
        }
    }

    fn pause(&mut self, node: u32, at: f64, lasts: f64) {
        let late = Duration::from_secs_f64(lasts);
        self.add(node, at + lasts, NodeEvent::Paused { late });
    }

    /// What a node can collect: the states of the members of its ring.
    fn facts(&mut self, node: u32) -> Facts {
        let local = self.on(node).clone();
        let others = self
            .0
            .iter()
            .filter(|state| state.node != node && local.is_member(state.node))
            .cloned()
            .collect();
        Members {
            local,
            others,
            missing: Vec::new(),
        }
        .into()
    }

    fn diagnose(&mut self) -> Diagnosis {
        diagnose(&self.facts(1))
    }

    /// The causes and places of the incidents, newest first.
    fn incidents(&mut self) -> Vec<(Cause, Vec<u32>, Vec<u32>)> {
        let place = |problem: Problem| {
            (
                problem.cause,
                problem.nodes.into_iter().collect(),
                problem.peers.into_iter().collect(),
            )
        };
        self.diagnose()
            .incidents
            .into_iter()
            .map(|incident| place(incident.problem))
            .collect()
    }

    /// The text of the newest incident, and of its effects.
    fn story(&mut self) -> Vec<String> {
        let incident = self.diagnose().incidents.remove(0);
        [incident.problem.text]
            .into_iter()
            .chain(incident.effects.into_iter().map(|effect| effect.text))
            .collect()
    }

    fn findings(&mut self) -> Vec<(Cause, Severity, Vec<u32>)> {
        brief(&self.facts(1))
    }
}

fn brief(facts: &Facts) -> Vec<(Cause, Severity, Vec<u32>)> {
    let findings = diagnose(facts).findings.into_iter();
    findings
        .map(|finding| {
            (
                finding.problem.cause,
                finding.severity,
                finding.problem.nodes.into_iter().collect(),
            )
        })
        .collect()
}

/// The advice of all findings.
fn remedies(facts: &Facts) -> String {
    let findings = diagnose(facts).findings.into_iter();
    let texts = findings.map(|finding| finding.problem.advice.text);
    texts.collect::<Vec<_>>().join("\n")
}
