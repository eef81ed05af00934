//! `corosync-arbiter` beside a cluster, and failover trials on two nodes with any kind of quorum
//! device.

use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
    time::Duration,
};

use crate::{
    Cluster, Flavour, HANG, LinkNumber, Namespace, Network, NodeNumber, Process, Spec, Watch,
    Watched,
    cluster::host,
    compile, eventually, now_ns,
    qdevice::{Qdevice, Qnetd},
    sandbox::{program, run},
};

/// One arbiter with its state directory.
#[derive(Debug)]
pub struct Arbiter {
    address: SocketAddr,
    directory: PathBuf,
    process: Option<Process>,
    /// A library that the service loads first, from its next start.
    pub preload: Option<PathBuf>,
}

impl Arbiter {
    /// Starts an arbiter that serves no cluster yet, on this port of [`Network::outsider`].
    #[must_use]
    pub fn start(cluster: &Cluster, port: u16) -> Self {
        Self::start_in(
            cluster,
            cluster.network().outside(),
            (Network::outsider(), port).into(),
        )
    }

    /// Starts an arbiter on the machine that has this address.
    #[must_use]
    pub fn start_in(cluster: &Cluster, network: &Namespace, address: SocketAddr) -> Self {
        let directory = cluster
            .node(1)
            .directory()
            .join(format!("arbiter-{address}").replace(['.', ':'], "-"));
        let mut arbiter = Self {
            address,
            directory,
            process: None,
            preload: None,
        };
        arbiter.restart(network);
        arbiter
    }

    /// Its state directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Its address and port.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Runs `corosyncctl arbiter add` on node 1 with these options, and gives the invitation to
    /// `corosync-arbiter join`.
    ///
    /// # Panics
    /// If either fails.
    pub fn add_to(&self, cluster: &Cluster, options: &[&str]) {
        let invitation = ctl(
            cluster,
            1,
            &[&["arbiter", "add", &self.address()], options].concat(),
        );
        let mut join = self
            .command("join")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("run it");
        join.stdin
            .take()
            .expect("it is piped")
            .write_all(invitation.as_bytes())
            .expect("write to a pipe");
        assert!(join.wait().expect("wait for a child").success());
    }

    /// A command of `corosync-arbiter` for this arbiter's state directory.
    #[must_use]
    pub fn command(&self, name: &str) -> Command {
        let mut command = Command::new(program("corosync-arbiter"));
        command.arg(name).arg("--state-dir").arg(&self.directory);
        command
    }

    /// Kills the service with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the service if it runs, and starts it in this network.
    pub fn restart(&mut self, network: &Namespace) {
        self.kill();
        let mut command = host::enter(network, None);
        command
            .args(daemons_priority())
            .arg(program("corosync-arbiter"))
            .args(["serve", "--state-dir"])
            .arg(&self.directory);
        command.envs(self.preload.iter().map(|library| ("LD_PRELOAD", library)));
        if self.address.port() != PORT {
            command.arg(format!("--listen=0.0.0.0:{}", self.address.port()));
        }
        self.process = Some(Process::start(
            &mut command,
            &self.directory.with_extension("log"),
        ));
    }

    /// The log of all its runs.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.with_extension("log")).unwrap_or_default()
    }
}

/// The start of a command line that runs a program at the daemons' real-time priority, where that is
/// permitted. An arbiter has a machine of its own, so busy daemons of other tests must not starve it.
fn daemons_priority() -> &'static [&'static str] {
    const REAL_TIME: &[&str] = &["chrt", "--rr", "99"];
    let probe = Command::new(REAL_TIME[0])
        .args(&REAL_TIME[1..])
        .arg("true")
        .output();
    if probe.expect("run chrt").status.success() {
        REAL_TIME
    } else {
        &[]
    }
}

/// The default port.
pub const PORT: u16 = 5404;

/// Runs `corosyncctl` on a node. It must succeed. Returns its output.
pub fn ctl(cluster: &Cluster, number: NodeNumber, arguments: &[&str]) -> String {
    run(cluster
        .command(number, program("corosyncctl"))
        .args(arguments)
        .stdout(Stdio::piped()))
}

/// A kind of failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The node falls silent.
    PowerLoss,
    /// The nodes lose each other, and both reach the device.
    Cut,
    /// `kill -9` of the daemon.
    Kill,
    /// The node sends, but receives nothing from its peer or from an arbiter.
    Deaf,
    /// Both daemons are killed, and only one starts again. The time counts from its start.
    BootAlone,
}

/// What breaks the tie.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tiebreaker {
    /// An arbiter.
    Arbiter,
    /// An arbiter with 200 ms of delay and 10 % loss in each direction.
    DistantArbiter,
    /// An arbiter whose disk takes 200 ms to sync.
    SlowArbiter,
    /// corosync-qdevice.
    Qdevice,
    /// corosync-qdevice with a `corosync.conf`, which has these additional lines for the device.
    QdeviceConf(Flavour, &'static str),
}

/// What the clients have seen of a failover.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// From the fault until the survivor has its new quorate view.
    pub time: Duration,
    /// The survivor was told meanwhile that it has no quorum.
    pub has_gap: bool,
}

/// Two nodes with default timeouts, each with a client of libquorum.
#[derive(Debug)]
pub struct Pair {
    /// The arbiter, if [`with`](Self::with) has started one.
    pub arbiter: Option<Arbiter>,
    qdevice: Option<(Qnetd, Vec<Qdevice>)>,
    watches: [Watch; 2],
    /// The nodes are 1 and 2. Its network has a third machine.
    pub cluster: Cluster,
}

impl Pair {
    /// Starts the nodes with these additional lines in their `quorum` section.
    #[must_use]
    pub fn start(quorum: &str) -> Self {
        Self::with_links(1, quorum)
    }

    /// The same with this number of networks.
    #[must_use]
    pub fn with_links(links: LinkNumber, quorum: &str) -> Self {
        let totem = format!("[quorum]\nprovider = \"corosync_votequorum\"\n{quorum}");
        Self::of(Spec {
            flavour: Flavour::Ours,
            links,
            token_ms: None,
            totem,
            ..Spec::default()
        })
    }

    fn of(spec: Spec) -> Self {
        let mut cluster = Cluster::new(spec);
        for number in [1, 2] {
            cluster.node(number).edit_config(|text| {
                match text.split_once("  node {\n    nodeid: 3") {
                    // corosync's real-time priority can starve its qdevice on a small machine.
                    Some((pair, _)) => pair.replace("system {", "system {\n  sched_rr: no") + "}\n",
                    None => text
                        .split("\n[[nodelist.node]]\nnodeid = 3")
                        .take(1)
                        .collect(),
                }
            });
            cluster.start_node(number);
        }
        let mut watches = [1, 2].map(|number| cluster.watch(number, 1, false));
        for watch in &mut watches {
            watch.wait_quorum(0, true, &[1, 2]);
        }
        Self {
            arbiter: None,
            qdevice: None,
            watches,
            cluster,
        }
    }

    /// Starts the nodes, and waits until the device votes for both.
    #[must_use]
    pub fn with(tiebreaker: Tiebreaker) -> Self {
        let host = Network::outsider();
        let mut pair = match tiebreaker {
            Tiebreaker::Qdevice => Self::start(&format!(
                "[quorum.device]\nmodel = \"net\"\nvotes = 1\n[quorum.device.net]\ntls = \"off\"\nhost = \"{host}\"\n\
                     algorithm = \"ffsplit\"\n"
            )),
            Tiebreaker::QdeviceConf(flavour, lines) => Self::of(Spec {
                flavour,
                token_ms: None,
                hosts: true,
                quorum: format!(
                    "device {{\nmodel: net\nvotes: 1\n{lines}net {{\ntls: off\nhost: {host}\nalgorithm: ffsplit\n}}\n}}\n"
                ),
                ..Spec::default()
            }),
            Tiebreaker::Arbiter | Tiebreaker::DistantArbiter | Tiebreaker::SlowArbiter => {
                Self::start("")
            }
        };
        let (cluster, network) = (&pair.cluster, pair.cluster.network());
        if let Tiebreaker::Qdevice | Tiebreaker::QdeviceConf(..) = tiebreaker {
            let devices = (
                Qnetd::start(cluster),
                [1, 2].map(|number| Qdevice::start(cluster, number)).into(),
            );
            devices.0.wait_clients(cluster, 2);
            pair.qdevice = Some(devices);
        } else {
            if tiebreaker == Tiebreaker::DistantArbiter {
                network.delay(3, Duration::from_millis(200));
                network.lose_of(3, 10);
            }
            let mut arbiter =
                Arbiter::start_in(cluster, network.node(3), (Network::address(3), PORT).into());
            if tiebreaker == Tiebreaker::SlowArbiter {
                // Pairs start side by side, and the loader ignores a library that is being written.
                static SLOW_SYNC: LazyLock<PathBuf> =
                    LazyLock::new(|| compile("slow_sync", &["-shared", "-fPIC"]));
                arbiter.preload = Some(SLOW_SYNC.clone());
                arbiter.restart(network.node(3));
            }
            arbiter.add_to(cluster, &[]);
            pair.arbiter = Some(arbiter);
        }
        pair.wait_votes(3);
        pair
    }

    /// Waits until both nodes are quorate with `total` of 3 votes, and with 3 until the device
    /// votes on both.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait_votes(&mut self, total: u32) {
        const DEVICE_CASTS_VOTE: u32 = 256;
        let mut last = Vec::new();
        let counted = eventually(HANG, || {
            last = self.watches.iter_mut().map(Watch::info).collect();
            let mut all = last.iter().map(|it| {
                (
                    it.quorate,
                    it.total,
                    it.expected,
                    it.flags & DEVICE_CASTS_VOTE != 0,
                )
            });
            all.all(|votes| votes == (true, total, 3, total == 3))
                .then_some(())
        });
        assert!(counted.is_some(), "no {total} votes: {last:#?}");
    }

    /// The client on a node.
    pub fn watch(&mut self, number: NodeNumber) -> &mut Watch {
        &mut self.watches[usize::from(number) - 1]
    }

    /// Whether the client on a node was told of a loss of quorum after this position.
    pub fn has_gap(&mut self, number: NodeNumber, mark: usize) -> bool {
        let watch = self.watch(number);
        let end = watch.mark();
        watch.history()[mark..end]
            .iter()
            .any(|event| matches!(event, Watched::Quorum { quorate: false, .. }))
    }

    /// Lets the other node fail, and waits until `survivor` is quorate alone. After a cut, the
    /// other one must lose quorum.
    pub fn fail_over(&mut self, fault: Fault, survivor: NodeNumber) -> Failover {
        let victim = 3 - survivor;
        let (mark, victims_mark) = (self.watch(survivor).mark(), self.watch(victim).mark());
        let failed_at = match fault {
            Fault::PowerLoss => {
                self.cluster.network().set_cable(victim, false);
                self.cluster.node_mut(victim).kill()
            }
            Fault::Cut => {
                self.cluster.network().cut(&[1], &[2]);
                now_ns()
            }
            Fault::Kill => self.cluster.node_mut(victim).kill(),
            Fault::Deaf => {
                self.cluster
                    .network()
                    .cut_one_way(&[survivor, 3], &[victim]);
                now_ns()
            }
            Fault::BootAlone => return self.boot_alone(survivor),
        };
        let told_at = self
            .watch(survivor)
            .wait_quorum(mark, true, &[survivor.into()]);
        if fault == Fault::Cut {
            self.watch(victim)
                .wait_quorum(victims_mark, false, &[victim.into()]);
            assert!(!self.watch(victim).info().quorate && self.watch(survivor).info().quorate);
        }
        let time = Duration::from_nanos(told_at.saturating_sub(failed_at));
        Failover {
            time,
            has_gap: self.has_gap(survivor, mark),
        }
    }

    fn boot_alone(&mut self, survivor: NodeNumber) -> Failover {
        // Neither node may learn of the other's end.
        self.cluster.network().cut(&[1], &[2]);
        for number in [1, 2] {
            self.cluster.node_mut(number).kill();
        }
        if let Some((_, devices)) = &mut self.qdevice {
            devices.clear();
        }
        if self.cluster.spec().has_own_files() {
            self.cluster.host(survivor).kill_all();
            self.cluster.host(survivor).clear();
        }
        let started_at = now_ns();
        self.cluster.start_node(survivor);
        *self.watch(survivor) = self.cluster.watch(survivor, 1, false);
        if let Some((_, devices)) = &mut self.qdevice {
            devices.push(Qdevice::start(&self.cluster, survivor));
        }
        let told_at = self
            .watch(survivor)
            .wait_quorum(0, true, &[survivor.into()]);
        Failover {
            time: Duration::from_nanos(told_at.saturating_sub(started_at)),
            has_gap: false,
        }
    }

    /// Ends all faults of the network, starts the daemons that do not run, and waits until all
    /// votes count.
    pub fn recover(&mut self) {
        self.cluster.network().heal();
        for number in [1, 2] {
            if !self.cluster.node_mut(number).runs() {
                self.cluster.network().set_cable(number, true);
                self.cluster.start_node(number);
                *self.watch(number) = self.cluster.watch(number, 1, false);
            }
        }
        self.cluster.wait_ring(&[1, 2]);
        self.wait_votes(3);
    }
}
