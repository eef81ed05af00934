//! Debian's unmodified corosync-qdevice on the nodes of a cluster, and its corosync-qnetd in a
//! namespace beside them.

use std::{fs, process::Stdio, time::Duration};

use rustix::process::Signal;

use crate::{
    Cluster, HANG, Host, Network, NodeNumber, Process, cluster::host, eventually, sandbox::run,
};

/// The arbitrator, connected to the bridge. Its address is [`Network::outsider`].
#[derive(Debug)]
pub struct Qnetd {
    process: Process,
    host: Host,
}

/// The qdevice of one node.
#[derive(Debug)]
pub struct Qdevice(Process);

/// The configuration of a quorum device.
#[derive(Clone, Copy, Debug)]
pub struct DeviceSpec {
    /// The algorithm of corosync-qdevice.
    pub algorithm: &'static str,
    /// The value of `quorum.device.votes`; `None` leaves it out.
    pub votes: Option<u32>,
    /// Whether nodes and qnetd authenticate each other with certificates.
    pub tls: bool,
    /// Lines of the section `heuristics`.
    pub heuristics: &'static str,
}

impl Default for DeviceSpec {
    fn default() -> Self {
        Self {
            algorithm: "ffsplit",
            votes: Some(1),
            tls: false,
            heuristics: "",
        }
    }
}

impl Qnetd {
    /// Starts qnetd without TLS and waits until it answers.
    #[must_use]
    pub fn start(cluster: &Cluster) -> Self {
        Self::start_on(cluster, Host::new(NUMBER), "off")
    }

    /// Starts qnetd so that it requires TLS. Debian's unmodified scripts create the certificates
    /// for it and for the cluster's nodes.
    #[must_use]
    pub fn start_with_tls(cluster: &Cluster) -> Self {
        let host = Host::new(NUMBER);
        let shared = cluster.node(1).directory().join("certificates");
        fs::create_dir_all(&shared).expect("make a directory");
        let at_qnetd = |script: &str| {
            let mut command = host::enter(cluster.network().outside(), Some(&host));
            command.args(["bash", "-euc", script, "qnetd"]).arg(&shared);
            run(&mut command);
        };
        let at_node = |number, script: &str| {
            let mut command = cluster.command(number, "bash");
            command.args(["-euc", script, "node"]).arg(&shared);
            run(&mut command);
        };
        at_qnetd(
            "mkdir -p /etc/corosync/qnetd; corosync-qnetd-certutil -i
             cp /etc/corosync/qnetd/nssdb/qnetd-cacert.crt \"$1\"",
        );
        for number in 1..=cluster.spec().nodes {
            at_node(
                number,
                "mkdir -p /etc/corosync/qdevice/net; corosync-qdevice-net-certutil -i -c \"$1/qnetd-cacert.crt\"",
            );
        }
        at_node(
            1,
            "corosync-qdevice-net-certutil -r -n test
             cp /etc/corosync/qdevice/net/nssdb/qdevice-net-node.crq \"$1\"",
        );
        at_qnetd(
            "corosync-qnetd-certutil -s -c \"$1/qdevice-net-node.crq\" -n test
             cp /etc/corosync/qnetd/nssdb/cluster-test.crt \"$1\"",
        );
        at_node(
            1,
            "corosync-qdevice-net-certutil -M -c \"$1/cluster-test.crt\"
             cp /etc/corosync/qdevice/net/nssdb/qdevice-net-node.p12 \"$1\"",
        );
        for number in 2..=cluster.spec().nodes {
            at_node(
                number,
                "corosync-qdevice-net-certutil -m -c \"$1/qdevice-net-node.p12\"",
            );
        }
        Self::start_on(cluster, host, "req")
    }

    fn start_on(cluster: &Cluster, host: Host, tls: &str) -> Self {
        let mut command = host::enter(cluster.network().outside(), Some(&host));
        command.args(["corosync-qnetd", "-f", "-d", "-s", tls]);
        let log = cluster.node(1).directory().join("qnetd.log");
        let process = Process::start(&mut command, &log);
        let qnetd = Self { process, host };
        let is_up = eventually(HANG, || qnetd.clients(cluster).map(drop));
        assert!(
            is_up.is_some(),
            "corosync-qnetd does not start: {}",
            fs::read_to_string(log).unwrap_or_default()
        );
        qnetd
    }

    /// Waits until exactly `count` nodes are connected to qnetd.
    pub fn wait_clients(&self, cluster: &Cluster, count: usize) {
        let are_there = eventually(HANG, || (self.clients(cluster)? == count).then_some(()));
        assert!(
            are_there.is_some(),
            "corosync-qnetd has {:?} clients, not {count}",
            self.clients(cluster)
        );
    }

    /// Whether qnetd has not ended.
    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    /// Kills qnetd with SIGKILL.
    pub fn kill(&mut self) {
        self.process.signal(Signal::KILL);
        assert!(self.process.wait(HANG).is_some());
    }

    /// The number of connected nodes; `None` while qnetd does not answer.
    fn clients(&self, cluster: &Cluster) -> Option<usize> {
        let mut command = host::enter(cluster.network().outside(), Some(&self.host));
        let output = command
            .args(["corosync-qnetd-tool", "-s"])
            .stdout(Stdio::piped())
            .output()
            .ok()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("Connected clients:"))?;
        line.trim().parse().ok().filter(|_| output.status.success())
    }
}

impl Qdevice {
    /// Starts the qdevice of a node. It connects to qnetd as soon as that runs.
    #[must_use]
    pub fn start(cluster: &Cluster, number: NodeNumber) -> Self {
        let mut command = cluster.command(number, "corosync-qdevice");
        // Without `-d`: with it, the handler of SIGTERM writes a debug message. If the signal
        // arrives during another log call, the handler waits for its own lock forever.
        command.arg("-f");
        let directory = cluster.node(number).directory();
        if !cluster.spec().has_own_files() {
            let directory = directory.display();
            command.arg(format!(
                "-Slock_file={directory}/qdevice.pid,local_socket_file={directory}/qdevice.sock"
            ));
        }
        Self(Process::start(&mut command, &directory.join("qdevice.log")))
    }

    /// Whether the qdevice is running.
    pub fn is_running(&mut self) -> bool {
        self.0.is_running()
    }

    /// As its unit does: kills the qdevice if it has not exited in time.
    pub fn stop_within(mut self, limit: Duration) {
        self.0.signal(Signal::TERM);
        let _killed_on_drop = self.0.wait(limit);
    }

    /// Tells the qdevice to exit, which unregisters the device, and waits until it has exited.
    pub fn stop(mut self) {
        self.0.signal(Signal::TERM);
        assert!(
            self.0.wait(HANG).is_some(),
            "corosync-qdevice does not exit"
        );
    }
}

/// The device's section for [`Spec::quorum`](crate::Spec).
#[must_use]
pub fn settings(spec: &DeviceSpec) -> String {
    let DeviceSpec {
        algorithm,
        votes,
        tls,
        heuristics,
    } = *spec;
    let votes = votes.map_or_else(String::new, |votes| format!("    votes: {votes}\n"));
    let tls = if tls { "required" } else { "off" };
    let heuristics = match heuristics {
        "" => String::new(),
        lines => format!("    heuristics {{\n{lines}    }}\n"),
    };
    format!(
        "  device {{\n    model: net\n{votes}    timeout: 3000\n    sync_timeout: 6000\n{heuristics}    net {{\n      \
         tls: {tls}\n      host: {}\n      algorithm: {algorithm}\n    }}\n  }}\n",
        Network::outsider()
    )
}

/// The number in qnetd's host name. It differs from those of all nodes.
const NUMBER: NodeNumber = 254;
