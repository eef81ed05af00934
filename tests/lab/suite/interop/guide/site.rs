//! The machines on which the guide is typed, with what other packages have left on them.
//!
//! The machines have the files of all packages from the start. This module does what else the
//! guide can notice of an installation: it shows pcs, and starts the services that Debian starts.

use std::fs;

use lab::{NodeNumber, containers::Containers};

/// When pcs is installed. That decides the format of the file that `corosyncctl init` writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Pcs {
    /// The cluster gets a `corosync.conf`.
    Before,
    /// When the guide says so, if ever.
    OnDemand,
}

/// The state of Debian's package corosync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Debian {
    Absent,
    /// As its installation leaves it: selected, and running with its sample.
    Running,
    /// Selected, but no package starts its service. That keeps the gate's sample short.
    Stopped,
}

pub(super) struct Site {
    pub(super) machines: Containers,
    /// The machines that `each#` means.
    pub(super) nodes: Vec<NodeNumber>,
    debian: Debian,
}

impl Site {
    pub(super) fn new(machines: Containers, nodes: NodeNumber, pcs: Pcs, debian: Debian) -> Self {
        let nodes: Vec<_> = (1..=nodes).collect();
        let hide = match pcs {
            Pcs::Before => "",
            Pcs::OnDemand => "[ ! -e /usr/sbin/pcs ] || mv /usr/sbin/pcs /opt/pcs",
        };
        let corosync = match debian {
            // The machine has Pacemaker, so apt works only while some package provides corosync.
            Debian::Absent => "dpkg --purge --force-depends corosync; dpkg --install /opt/ours.deb",
            Debian::Running => START_SAMPLE,
            Debian::Stopped => "",
        };
        let copy = "cp /opt/ours.deb /root/corosync-rs_1_amd64.deb";
        machines.run_on(&nodes, &format!("set -e\n{copy}\n{hide}\n{corosync}"));
        Self {
            machines,
            nodes,
            debian,
        }
    }

    /// Completes `apt install` of these packages.
    pub(super) fn install(&self, numbers: &[NodeNumber], command: &str) {
        let has = |package| command.split_whitespace().any(|word| word == package);
        if has("pcs") {
            let show = "[ ! -e /opt/pcs ] || mv /opt/pcs /usr/sbin/pcs";
            self.machines.run_on(numbers, show);
        }
        if has("pacemaker") && self.debian != Debian::Stopped {
            // The package's script ignores a failed start, as without a configuration.
            let start =
                "systemctl enable --quiet pacemaker && { systemctl start pacemaker || true; }";
            self.machines.run_on(numbers, start);
        }
        if has("ipmitool") {
            let script = include_str!("ipmitool");
            fs::write(self.machines.shared().join("ipmitool"), script).expect("write a file");
            let install = "install /shared/ipmitool /usr/bin/ipmitool";
            self.machines.run_on(numbers, install);
        }
    }

    /// Turns machines into new ones that have only the packages, and the backups of node 1.
    pub(super) fn replace(&self, numbers: &[NodeNumber]) {
        let copy =
            |from, to| format!("find {from} -maxdepth 1 -name '*.tar.*' -exec cp {{}} {to} ';'");
        self.machines.run(1, &copy("/root", "/shared"));
        let corosync = match self.debian {
            Debian::Absent => String::new(),
            Debian::Running => format!("corosync-select corosync\n{START_SAMPLE}"),
            Debian::Stopped => "corosync-select corosync".to_owned(),
        };
        // All are off before the first one is new.
        self.machines.run_on(numbers, ERASE);
        let script = format!("set -e\n{}\n{corosync}", copy("/shared", "/root"));
        self.machines.run_on(numbers, &script);
    }

    /// Does what the management controllers were asked to do. See the script `ipmitool`.
    pub(super) fn switch_power(&mut self) {
        for &node in &self.nodes {
            let file = |name| self.machines.shared().join(format!("{name}-{node}"));
            let [switch, off] = ["switch", "off"].map(file);
            if switch.exists() && !off.exists() {
                self.machines.cut_power(node);
                fs::write(off, "").expect("write a file");
            } else if off.exists() && !switch.exists() {
                fs::remove_file(off).expect("remove a file");
                // A container boots so fast that Pacemaker could start its resources on it again. A
                // second fencing would need this thread, so the wait has a limit.
                let other = self.nodes.iter().find(|other| **other != node);
                let settle = "timeout 30 crm_resource --wait || true";
                self.machines.run(*other.expect("it has fenced"), settle);
                self.machines.power_on(&[node]);
                // A machine's network namespace outlives it, and would keep a virtual IP.
                let flush = "ip -4 address flush dev eth0 secondary";
                self.machines.run(node, flush);
            }
        }
    }
}

/// Debian's sample, without the real-time priority with which it could take all CPUs of the host.
const START_SAMPLE: &str = "
cat >/etc/corosync/corosync.conf <<END
totem {
version: 2
cluster_name: debian
crypto_cipher: none
crypto_hash: none
}
quorum {
provider: corosync_votequorum
}
system {
sched_rr: no
allow_knet_handle_fallback: yes
}
nodelist {
node {
name: sample
nodeid: 1
ring0_addr: 127.0.0.1
}
}
END
systemctl enable --quiet --now corosync";

/// Pacemaker is killed, because a lost machine does not move its resources.
const ERASE: &str = "
systemctl kill --signal=KILL pacemaker
systemctl stop corosync && systemctl reset-failed || exit
systemctl disable --quiet corosync-qdevice pacemaker
rm -rf /etc/corosync/* /var/lib/corosync/* /var/lib/pacemaker/cib/*";
