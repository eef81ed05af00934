//! The clusters of `bench interfaces`, and the commands that run probes and loads on them.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    process::Command,
};

use lab::{
    Cluster, Flavour, HANG, Network, NodeNumber, Process, Spec, compile_file, eventually, sandbox,
};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::{
    cases::{Case, User},
    history::Past,
    report::Figures,
    rows::{Load, Peer},
    sampling::{self, Probe},
};
use crate::candidate::Candidate;

pub(super) struct Site {
    /// Started for the first row that needs it, so that it does not disturb the earlier ones.
    etcd: Vec<Process>,
    ours: Candidate,
    corosync: Option<Candidate>,
    compiled: BTreeMap<&'static str, PathBuf>,
    last_uid: u32,
}

/// A [`Load`] that is in place.
pub(super) enum Running {
    Programs(Vec<Probe>),
    History(Past),
}

impl Site {
    /// Starts corosync only if a case needs it.
    pub(super) fn start(cases: &[Case]) -> Self {
        // For 1,000 connections, in a client and in corosync.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).expect("raise a soft limit");
        Self {
            etcd: Vec::new(),
            ours: start_cluster(Flavour::Ours),
            corosync: needs(cases, Peer::Corosync).then(|| start_cluster(Flavour::Debian)),
            compiled: BTreeMap::new(),
            last_uid: 0,
        }
    }

    /// The cases share their load.
    pub(super) fn start_load(&mut self, cases: &[Case]) -> Result<Running, String> {
        let Case { section, size, .. } = cases[0];
        let mut commands = Vec::new();
        match section.load {
            Load::None => {}
            // An array in C cannot be empty.
            Load::Background(_) if size == 0 => {}
            Load::Background(kind) => {
                let peers = needs(cases, Peer::Corosync).then_some(Some(Peer::Corosync));
                for peer in peers.into_iter().chain([None]) {
                    let mut command = self.command(peer, 1, User::Root, "background", size);
                    command.arg(kind).arg(size.to_string());
                    commands.push(command);
                }
            }
            Load::Entries => {
                for node in NODES {
                    for (peer, line) in [
                        (None, "probe admin background {n} {node}"),
                        (Some(Peer::Etcd), "probe etcd background {n} {node}"),
                    ] {
                        commands.push(self.command(peer, node, User::Root, line, size));
                    }
                }
            }
            Load::HistoryMib => return Ok(Running::History(Past::of_size(&self.state(), size))),
            Load::Restarts => return Ok(Running::History(Past::of_restarts(&self.state(), size))),
        }
        let mut programs: Vec<_> = commands.into_iter().map(Probe::start).collect();
        programs.iter_mut().try_for_each(Probe::wait_ready)?;
        Ok(Running::Programs(programs))
    }

    pub(super) fn measure(&mut self, case: &Case, rounds: u8) -> Result<Figures, String> {
        // The limits of a user refill slowly, so a case must not inherit what the last one has used.
        self.last_uid = self.last_uid % UID_MAX + 1;
        let mut commands = vec![self.command(None, 1, case.user, case.row.probe, case.size)];
        if let Some((peer, line)) = case.row.peer {
            commands.push(self.command(Some(peer), 1, case.user, line, case.size));
        }
        Ok(Figures {
            medians: sampling::measure(commands, rounds)?,
            resident_bytes: self.ours.resident(1),
        })
    }

    fn command(
        &mut self,
        peer: Option<Peer>,
        node: NodeNumber,
        user: User,
        line: &'static str,
        size: u32,
    ) -> Command {
        if peer == Some(Peer::Etcd) && self.etcd.is_empty() {
            self.etcd = start_etcd(self.ours.cluster());
        }
        let mut words = line.split(' ');
        let program = self.program(words.next().expect("a line has a word"));
        let candidate = match peer {
            Some(Peer::Corosync) => self.corosync.as_ref().expect("it was started"),
            _ => &self.ours,
        };
        let mut command = candidate.cluster().command(node, "setpriv");
        if user == User::Ordinary {
            command.arg(format!("--reuid={}", self.last_uid));
            command.args([&format!("--regid={GID}"), "--clear-groups"]);
            // The programs may be in root's home directory. The daemons look only at the ids.
            command.args([
                "--inh-caps=+dac_read_search",
                "--ambient-caps=+dac_read_search",
            ]);
        }
        let daemon = sandbox::program("corosync");
        let bin = daemon.parent().expect("a file has a directory");
        command.args(program).args(words.map(|word| {
            word.replace("{n}", &size.to_string())
                .replace("{node}", &node.to_string())
                .replace("{bin}", &bin.to_string_lossy())
                .replace("{state}", &self.state().to_string_lossy())
        }));
        command
    }

    /// What the first word of a probe stands for.
    fn program(&mut self, name: &'static str) -> Vec<PathBuf> {
        match name {
            "probe" => vec![env::current_exe().expect("own path"), name.into()],
            "python" => vec![
                sandbox::python().expect("COROSYNC_PYTHON names no Python with the client"),
                Path::new(SOURCES).join("python/client_probe.py"),
            ],
            _ => vec![
                self.compiled
                    .entry(name)
                    .or_insert_with(|| compile(name))
                    .clone(),
            ],
        }
    }

    fn state(&self) -> PathBuf {
        self.ours.cluster().node(1).directory().join("state")
    }
}

impl Running {
    pub(super) fn end(self) -> Result<(), String> {
        match self {
            Self::Programs(programs) => programs.into_iter().try_for_each(Probe::end),
            Self::History(past) => {
                drop(past);
                Ok(())
            }
        }
    }
}

fn needs(cases: &[Case], peer: Peer) -> bool {
    cases.iter().any(|case| case.peer() == Some(peer))
}

fn compile(name: &str) -> PathBuf {
    let source = Path::new(SOURCES).join(format!("c/{name}.c"));
    if name != "evs_messages" {
        let libraries = [
            "-lcpg",
            "-lcmap",
            "-lquorum",
            "-lvotequorum",
            "-lcfg",
            "-pthread",
        ];
        return compile_file(&source, &libraries);
    }
    let headers = format!("-I{SOURCES}/../../clients/evs/include");
    let library = sandbox::program("libevs.a");
    compile_file(
        &source,
        &[
            &headers,
            &library.to_string_lossy(),
            "-pthread",
            "-lm",
            "-ldl",
        ],
    )
}

fn start_cluster(flavour: Flavour) -> Candidate {
    let cluster = Cluster::new(Spec {
        flavour,
        hosts: true,
        ..Spec::default().shipped()
    });
    for node in NODES {
        cluster.node(node).edit_config(|mut text| {
            if flavour == Flavour::Ours {
                text = text.replace("system {\n", "system {\n  history_bytes: 1073741824\n");
            }
            format!("{text}uidgid {{\n  gid: {GID}\n}}\n")
        });
    }
    Candidate::start_in(cluster)
}

/// Its data is on a tmpfs, because this daemon's claims are only in memory, too.
fn start_etcd(cluster: &Cluster) -> Vec<Process> {
    assert!(
        Path::new("/usr/bin/etcd").exists() && Path::new("/usr/bin/etcdctl").exists(),
        "Debian's packages etcd-server and etcd-client are not installed"
    );
    let url = |node| format!("http://{}:2380", Network::address(node));
    let members = NODES.map(|node| format!("node{node}={}", url(node)));
    let start = |node| {
        let mut command = cluster.command(node, "/usr/bin/etcd");
        command.args([
            format!("--name=node{node}"),
            format!("--listen-peer-urls={}", url(node)),
            format!("--initial-advertise-peer-urls={}", url(node)),
            format!("--initial-cluster={}", members.join(",")),
        ]);
        command.args([
            "--listen-client-urls=http://127.0.0.1:2379",
            "--advertise-client-urls=http://127.0.0.1:2379",
            "--data-dir=/dev/shm/etcd",
        ]);
        Process::start(
            &mut command,
            &cluster.node(node).directory().join("etcd.log"),
        )
    };
    let servers = NODES.map(start);
    for (node, server) in NODES.into_iter().zip(&servers) {
        let health = || cluster.run_on(node, "etcdctl", ["endpoint", "health"]);
        let is_healthy = eventually(HANG, || health().status.success().then_some(()));
        assert!(
            is_healthy.is_some(),
            "etcd does not start: {}",
            server.log()
        );
    }
    servers.into()
}

const SOURCES: &str = env!("CARGO_MANIFEST_DIR");
const NODES: [NodeNumber; 3] = [1, 2, 3];

/// The ordinary users are those from 1 on that every Debian system has, because a session needs a
/// user with a name. Their group is `nogroup`.
const UID_MAX: u32 = 10;
const GID: u32 = 65534;
