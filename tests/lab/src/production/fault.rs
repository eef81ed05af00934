//! The faults after which a node has to be fenced.

use super::Topology;
use crate::{NodeNumber, containers::Containers};

/// What happens to a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The daemon gets `SIGKILL`.
    Crash,
    /// The same, and an error in its file keeps it from starting again.
    CrashForGood,
    /// The same, and the node is cut off at that moment.
    CrashAndCut,
    /// The same as a crash, and a script stops its unit at once.
    CrashAndStop,
    /// The daemon gets `SIGTERM` behind systemd's back. It leaves the ring, and exits with
    /// status 0.
    Exit,
    /// The daemon gets `SIGSTOP`.
    Hang,
    /// The machine loses power.
    PowerLoss,
    /// The machine reaches no other one.
    Cut,
    /// The machine reaches no other node, but still the arbiter or corosync-qnetd.
    Split,
}

impl Fault {
    /// Those that differ from each other in such a cluster.
    #[must_use]
    pub fn all(topology: Topology) -> Vec<Self> {
        let mut faults = vec![
            Self::Crash,
            Self::CrashForGood,
            Self::CrashAndCut,
            Self::CrashAndStop,
            Self::Exit,
            Self::Hang,
            Self::PowerLoss,
            Self::Cut,
        ];
        if matches!(topology, Topology::Qdevice | Topology::Arbiter) {
            faults.push(Self::Split);
        }
        faults
    }

    /// Whether both nodes of a pair are equally healthy, so that either may lose.
    pub(super) fn is_symmetric(self, topology: Topology) -> bool {
        self == Self::Split || (self == Self::Cut && topology == Topology::TwoNode)
    }

    pub(super) fn inject(
        self,
        machines: &mut Containers,
        victim: NodeNumber,
        nodes: &[NodeNumber],
    ) {
        let signal = |name: &str| {
            // sbd or pacemaker may reset the machine before the command returns, so its status says
            // nothing.
            let script = format!("systemctl kill --kill-whom=main --signal={name} corosync");
            machines
                .command(victim, &script)
                .output()
                .expect("run nsenter");
        };
        let cut_from = |all: &[NodeNumber]| {
            let others: Vec<NodeNumber> = all
                .iter()
                .copied()
                .filter(|&other| other != victim)
                .collect();
            machines.network().cut(&[victim], &others);
        };
        match self {
            Self::Crash => signal("KILL"),
            Self::CrashForGood => {
                machines.run(victim, "echo } >>/etc/corosync/corosync.conf");
                signal("KILL");
            }
            Self::CrashAndCut => {
                cut_from(&machines.numbers());
                signal("KILL");
            }
            Self::CrashAndStop => {
                signal("KILL");
                let mut stop = machines.command(victim, "systemctl --no-block stop corosync");
                stop.output().expect("run nsenter");
            }
            Self::Exit => signal("TERM"),
            Self::Hang => signal("STOP"),
            Self::PowerLoss => machines.cut_power(victim),
            Self::Cut => cut_from(&machines.numbers()),
            Self::Split => cut_from(nodes),
        }
    }

    /// Undoes what a reboot does not.
    pub(super) fn repair(self, machines: &Containers, victim: NodeNumber) {
        if self == Self::CrashForGood {
            machines.prepare(victim, "sed -i '$d' /etc/corosync/corosync.conf");
        }
    }
}
