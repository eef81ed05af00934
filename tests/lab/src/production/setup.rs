//! The kinds of cluster, and how an administrator installs each.

use std::{fmt, fs, process::Command, time::Duration};

use super::PACKAGES;
use crate::{
    Flavour, LinkNumber, Network, NodeNumber,
    containers::{Containers, image},
    sandbox::run,
};

/// What a cluster consists of.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The daemon that is selected at first. Both packages are installed.
    pub flavour: Flavour,
    /// How a failed node is stopped.
    pub fencing: Fencing,
    /// Who has votes.
    pub topology: Topology,
    /// With corosync-qnetd or an arbiter, the cluster has twice this number of nodes.
    pub nodes_per_half: NodeNumber,
    /// A further line for the section `totem` of `corosync.conf`.
    pub totem: &'static str,
    /// How long the fence agent needs to switch the power off.
    pub agent_seconds: u32,
    /// The number of networks.
    pub links: LinkNumber,
    /// Whether there is a machine beside the nodes even if the topology needs none.
    pub has_spare: bool,
    /// Where the daemon's configuration comes from.
    pub origin: Origin,
    /// The settings of Pacemaker and sbd.
    pub tuning: Tuning,
    /// Whether the daemon's state directory is on a disk that can hang.
    pub has_state_disks: bool,
    /// Whether a second resource depends on the writer. A [round](super::search) makes its stop
    /// slow, and the writer is demoted only after that.
    pub has_dependent: bool,
}

/// Where the daemon's configuration comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// The file that pcs writes for corosync.
    Migrated,
    /// `corosyncctl init`.
    Guide,
}

/// The settings of Pacemaker and sbd.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tuning {
    /// Debian's, which many migrated clusters have. sbd's timeouts are 5 s and 10 s.
    Defaults,
    /// Those of `docs/guide/pacemaker.md`. sbd's timeouts are 15 s and 30 s.
    Guide,
}

/// How a failed node is stopped.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fencing {
    /// Another node switches its power off.
    Power,
    /// It resets itself, and the others wait for `stonith-watchdog-timeout`.
    DisklessSbd,
    /// It resets itself when it finds a message on a shared disk.
    SbdWithDisk,
}

/// Who has votes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Topology {
    /// Three nodes.
    ThreeNodes,
    /// Five nodes.
    FiveNodes,
    /// Two nodes with `two_node`.
    TwoNode,
    /// Two halves and corosync-qnetd.
    Qdevice,
    /// Two halves and an arbiter.
    Arbiter,
}

impl Setup {
    /// Starts the server of corosync-qdevice without TLS, as the unit `qnetd`.
    pub const START_QNETD: &str = "mkdir -p /run/corosync-qnetd && systemd-run --collect --unit qnetd corosync-qnetd -f -s off";

    /// This daemon with the defaults of a `corosync.conf`.
    #[must_use]
    pub fn new(fencing: Fencing, topology: Topology) -> Self {
        Self {
            flavour: Flavour::Ours,
            fencing,
            topology,
            nodes_per_half: 1,
            totem: "",
            agent_seconds: 1,
            links: 1,
            has_spare: false,
            origin: Origin::Migrated,
            tuning: Tuning::Defaults,
            has_state_disks: false,
            has_dependent: false,
        }
    }

    pub(super) fn nodes(self) -> Vec<NodeNumber> {
        (1..=self.node_count()).collect()
    }

    pub(super) fn node_count(self) -> NodeNumber {
        match self.topology {
            Topology::TwoNode => 2,
            Topology::Qdevice | Topology::Arbiter => 2 * self.nodes_per_half,
            Topology::ThreeNodes => 3,
            Topology::FiveNodes => 5,
        }
    }

    /// The timeout of sbd's watchdog.
    pub(super) fn watchdog(self) -> Duration {
        match self.tuning {
            Tuning::Defaults => Duration::from_secs(5),
            Tuning::Guide => Duration::from_secs(15),
        }
    }

    /// sbd needs 4 s to find a watcher outdated, then the watchdog's timeout, and a second for each
    /// of two checks.
    pub(super) fn reset_max(self) -> Duration {
        self.watchdog() + Duration::from_secs(6)
    }

    /// How long the other nodes wait until they assume that sbd has reset a node.
    pub(super) fn reset_wait(self) -> Duration {
        2 * self.watchdog()
    }

    /// How much later a daemon that has crashed starts again if nobody fences its node, because an
    /// sbd with a disk may still get a message.
    pub(super) fn start_delay_max(self) -> Duration {
        match self.fencing {
            Fencing::SbdWithDisk => Duration::from_secs(300),
            Fencing::Power | Fencing::DisklessSbd => Duration::ZERO,
        }
    }

    pub(super) fn create_machines(self) -> Containers {
        let has_spare =
            self.has_spare || matches!(self.topology, Topology::Qdevice | Topology::Arbiter);
        let count = self.node_count() + NodeNumber::from(has_spare);
        let mut packages = PACKAGES.to_vec();
        // Pacemaker 3 needs it for sbd's fence agent, but does not depend on it. Debian 12 has none.
        let bindings = ["python3-pacemaker"];
        if image::missing(&bindings).is_empty() {
            packages.extend(bindings);
        }
        let mut machines = Containers::create(count, self.links, &packages);
        if self.has_state_disks {
            machines.add_state_disks(&["/var/lib/corosync"]);
        }
        machines.configure_cluster(&self.corosync_conf(), &self.cib());
        machines
    }

    /// Boots the machines, and starts the cluster.
    pub(super) fn install(self, machines: &mut Containers) {
        let all = machines.numbers();
        let nodes = self.nodes();
        for (name, text) in [
            ("writer", include_str!("writer")),
            ("slow_stop", include_str!("slow_stop")),
            ("stop-seconds", "0"),
            ("fence_switch", include_str!("fence_switch")),
        ] {
            fs::write(machines.shared().join(name), text).expect("write a file");
        }
        machines.power_on(&all);
        machines.run_on(&all, INSTALL);
        if self.origin == Origin::Guide {
            self.create_cluster(machines);
        } else if self.flavour == Flavour::Ours {
            machines.run_on(&all, "corosync-select corosync-rs");
        }
        let spare = self.node_count() + 1;
        match self.topology {
            Topology::ThreeNodes | Topology::FiveNodes | Topology::TwoNode => {}
            Topology::Qdevice => {
                machines.run(spare, Self::START_QNETD);
                machines.run_on(&nodes, "systemctl enable corosync-qdevice");
            }
            Topology::Arbiter => {
                machines.run(spare, "dpkg --install /opt/arbiter.deb");
                machines.run_on(&nodes, "systemctl start corosync");
                machines.wait_ring(&nodes);
                machines.run(
                    1,
                    &format!("corosyncctl arbiter add node{spare} | ssh node{spare} corosync-arbiter join"),
                );
            }
        }
        let watchdog = self.watchdog().as_secs();
        if self.fencing == Fencing::SbdWithDisk {
            let create = format!(
                "sbd -d /dev/sbd -1 {watchdog} -4 {} create && \
                 for node in 1 2 3 4 5; do sbd -d /dev/sbd allocate node$node; done",
                self.reset_wait().as_secs()
            );
            machines.run(1, &create);
            machines.run_on(&all, "echo SBD_DEVICE=/dev/sbd >>/etc/default/sbd");
        }
        if self.fencing != Fencing::Power {
            machines.run_on(&all, CONFINE_SBD);
            let edit =
                format!("sed -i '/^SBD_WATCHDOG_TIMEOUT=/s/=.*/={watchdog}/' /etc/default/sbd");
            machines.run_on(&all, &edit);
            // The daemon reads sbd's settings when it starts.
            if self.fencing == Fencing::SbdWithDisk {
                machines.run_on(&nodes, "systemctl stop corosync");
            }
            machines.run_on(&all, "systemctl enable sbd");
        }
        machines.run_on(
            &nodes,
            "systemctl enable corosync pacemaker && systemctl start corosync pacemaker",
        );
        if self.topology == Topology::Qdevice {
            machines.run_on(&nodes, "systemctl start corosync-qdevice");
        }
    }

    fn create_cluster(self, machines: &Containers) {
        let nodes = self.nodes();
        machines.run_on(&nodes, "cd /etc/corosync && rm corosync.conf authkey");
        machines.run(1, &format!("corosyncctl init shop {}", Network::address(1)));
        for node in &nodes[1..] {
            let add = format!("corosyncctl node add node{node} | ssh node{node} corosync-rs join");
            machines.run(1, &add);
        }
    }

    /// The same file for both daemons.
    fn corosync_conf(self) -> String {
        let quorum = match self.topology {
            Topology::ThreeNodes | Topology::FiveNodes | Topology::Arbiter => String::new(),
            Topology::TwoNode => "two_node: 1\n".to_owned(),
            Topology::Qdevice => {
                // sbd does not trust a device whose sync_timeout exceeds the watchdog's.
                let timeouts = if self.fencing == Fencing::DisklessSbd {
                    "timeout: 3000\nsync_timeout: 4000\n"
                } else {
                    ""
                };
                let host = Network::address(self.node_count() + 1);
                format!(
                    "device {{\nmodel: net\nvotes: 1\n{timeouts}net {{\nhost: {host}\ntls: off\nalgorithm: ffsplit\n}}\n}}\n"
                )
            }
        };
        let mut nodes = String::new();
        for number in self.nodes() {
            nodes += &format!("node {{\nname: node{number}\nnodeid: {number}\n");
            for link in 0..self.links {
                nodes += &format!("ring{link}_addr: {}\n", Network::address_on(link, number));
            }
            nodes += "}\n";
        }
        // With real-time priority, corosync can take all CPUs of the host.
        format!(
            "totem {{\nversion: 2\ncluster_name: shop\ntransport: knet\ncrypto_cipher: aes256\ncrypto_hash: sha256\n{}\n}}\n\
             system {{\nsched_rr: no\nallow_knet_handle_fallback: yes\n}}\n\
             nodelist {{\n{nodes}}}\n\
             quorum {{\nprovider: corosync_votequorum\n{quorum}}}\n",
            self.totem
        )
    }

    fn cib(self) -> String {
        let pair = |name: &str, value: &str| {
            format!(r#"<nvpair id="fence-{name}" name="{name}" value="{value}"/>"#)
        };
        let device = |agent: &str, options: &str| {
            let hosts = pair("pcmk_host_list", "node1 node2 node3 node4 node5");
            format!(
                r#"<primitive id="fence" class="stonith" type="{agent}">
                     <instance_attributes id="fence-options">{hosts}{options}</instance_attributes>
                   </primitive>"#
            )
        };
        let mut cib = include_str!("cib.xml").to_owned();
        if self.tuning == Tuning::Guide {
            let mut reactions = pair("fence-reaction", "panic");
            if self.fencing == Fencing::DisklessSbd {
                reactions += &pair("no-quorum-policy", "freeze");
            }
            cib = cib.replace("<!-- reaction -->", &reactions);
        }
        if self.has_dependent {
            cib = cib
                .replace("<!-- dependent -->", DEPENDENT)
                .replace("<constraints/>", DEPENDENCY);
        }
        match self.fencing {
            Fencing::DisklessSbd => {
                let wait = self.reset_wait().as_secs().to_string();
                cib.replace("<!-- option -->", &pair("stonith-watchdog-timeout", &wait))
            }
            Fencing::Power => {
                let seconds = pair("seconds", &self.agent_seconds.to_string());
                cib.replace("<!-- device -->", &device("fence_switch", &seconds))
            }
            Fencing::SbdWithDisk => {
                let mut options = pair("sbd_device", "/dev/sbd");
                if self.topology == Topology::TwoNode {
                    // Otherwise both nodes would write their message after a cut, and both would
                    // reset.
                    options += &pair("pcmk_delay_base", "node1:10s");
                }
                cib.replace("<!-- device -->", &device("external/sbd", &options))
            }
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {:?}, {:?}",
            self.flavour, self.fencing, self.topology
        )?;
        if self.tuning == Tuning::Guide {
            f.write_str(", as in the guide")?;
        }
        if !self.totem.is_empty() {
            write!(f, ", {}", self.totem)?;
        }
        Ok(())
    }
}

/// A loop device that all machines have as `/dev/sbd`. It exists as long as somebody has it open,
/// so it also ends with a test that is killed.
#[derive(Debug)]
pub(super) struct SbdDisk {
    _device: fs::File,
}

impl SbdDisk {
    pub(super) fn attach(machines: &mut Containers) -> Self {
        let image = machines.shared().join("sbd.img");
        fs::write(&image, vec![0; 2 << 20]).expect("write a file");
        let path = run(Command::new("losetup")
            .args(["--find", "--show"])
            .arg(image));
        let device = fs::File::open(path.trim()).expect("open the loop device");
        run(Command::new("losetup").args(["--detach", path.trim()]));
        machines.bind(path.trim(), "/dev/sbd");
        Self { _device: device }
    }
}

const DEPENDENT: &str = r#"
    <primitive id="dependent" class="ocf" provider="lab" type="slow_stop">
      <operations><op id="dependent-stop" name="stop" interval="0" timeout="60s"/></operations>
    </primitive>"#;

const DEPENDENCY: &str = r#"
    <constraints>
      <rsc_order id="after-db" first="db-clone" first-action="promote" then="dependent" then-action="start"/>
      <rsc_colocation id="with-db" rsc="dependent" with-rsc="db-clone" with-rsc-role="Promoted" score="INFINITY"/>
    </constraints>"#;

/// With `fence-reaction=panic`, Pacemaker would reset the host if it could reach its sysrq.
const INSTALL: &str = "
    [ ! -w /proc/sysrq-trigger ] &&
    install -D -t /usr/lib/ocf/resource.d/lab /shared/writer /shared/slow_stop && install /shared/fence_switch /usr/sbin/ &&
    dpkg --install /opt/ours.deb
";

/// A script that leaves sbd Debian's settings, with a watchdog timeout of 5 s, apart from what
/// would reach the host: its watchdog, its control groups, a flush of its disks, and its sysrq.
pub const CONFINE_SBD: &str = r"
    [ ! -w /proc/sysrq-trigger ] &&
    printf '%s\n' SBD_WATCHDOG_DEV=/dev/null SBD_MOVE_TO_ROOT_CGROUP=no SBD_TIMEOUT_ACTION=noflush,reboot >>/etc/default/sbd
";
