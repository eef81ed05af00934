//! The clusters of the search, and their names on the command line.

use std::{fmt, str::FromStr};

use crate::{
    Flavour, NodeNumber,
    production::{Fencing, Origin, Setup, Topology, Tuning},
};

/// A set-up for the search. The text form is `[corosync] [pings] [migrated] FENCING [four] TOPOLOGY`,
/// such as `sbd three`. A migrated cluster has Debian's settings, and any other those of the guide.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClusterKind {
    /// The daemon.
    pub flavour: Flavour,
    has_patient_pings: bool,
    tuning: Tuning,
    fencing: Fencing,
    nodes_per_half: NodeNumber,
    topology: Topology,
}

impl ClusterKind {
    /// The most similar cluster with Debian's corosync, which has no arbiter.
    #[must_use]
    pub fn on_corosync(mut self) -> Self {
        self.flavour = Flavour::Debian;
        if self.topology == Topology::Arbiter {
            self.topology = Topology::Qdevice;
        }
        self
    }

    /// What to install.
    #[must_use]
    pub fn setup(self) -> Setup {
        // The test bed sets these up only with the file of pcs.
        let needs_file = self.flavour == Flavour::Debian
            || self.has_patient_pings
            || matches!(self.topology, Topology::TwoNode | Topology::Qdevice);
        Setup {
            flavour: self.flavour,
            origin: if needs_file || self.tuning == Tuning::Defaults {
                Origin::Migrated
            } else {
                Origin::Guide
            },
            tuning: self.tuning,
            nodes_per_half: self.nodes_per_half,
            // A node can return while the agent is switching it off.
            agent_seconds: 5,
            totem: if self.has_patient_pings {
                PATIENT_PINGS
            } else {
                ""
            },
            has_dependent: true,
            has_state_disks: true,
            ..Setup::new(self.fencing, self.topology)
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace().peekable();
        let kind = Self {
            flavour: match words.next_if_eq(&"corosync") {
                Some(_) => Flavour::Debian,
                None => Flavour::Ours,
            },
            has_patient_pings: words.next_if_eq(&"pings").is_some(),
            tuning: match words.next_if_eq(&"migrated") {
                Some(_) => Tuning::Defaults,
                None => Tuning::Guide,
            },
            fencing: value_of(&FENCINGS, words.next()?)?,
            nodes_per_half: match words.next_if_eq(&"four") {
                Some(_) => 2,
                None => 1,
            },
            topology: value_of(&TOPOLOGIES, words.next()?)?,
        };
        words.next().is_none().then_some(kind)
    }
}

impl fmt::Display for ClusterKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.flavour == Flavour::Debian {
            f.write_str("corosync ")?;
        }
        if self.has_patient_pings {
            f.write_str("pings ")?;
        }
        if self.tuning == Tuning::Defaults {
            f.write_str("migrated ")?;
        }
        write!(f, "{} ", name_of(&FENCINGS, self.fencing))?;
        if self.nodes_per_half == 2 {
            f.write_str("four ")?;
        }
        f.write_str(name_of(&TOPOLOGIES, self.topology))
    }
}

impl FromStr for ClusterKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text)
            .ok_or_else(|| format!("{text:?} is not a cluster such as \"migrated sbd three\""))
    }
}

fn value_of<T: Copy>(table: &[(T, &str)], name: &str) -> Option<T> {
    let (value, _) = table.iter().find(|(_, known)| *known == name)?;
    Some(*value)
}

fn name_of<T: Copy + PartialEq>(table: &[(T, &'static str)], value: T) -> &'static str {
    let found = table.iter().find(|(known, _)| *known == value);
    let (_, name) = found.expect("each value has a name");
    name
}

/// With these, knet rarely takes a lossy link for dead, and uses a link again at its first answer.
const PATIENT_PINGS: &str = "interface {
linknumber: 0
knet_ping_interval: 200
knet_ping_timeout: 5000
knet_pong_count: 1
}";

const FENCINGS: [(Fencing, &str); 3] = [
    (Fencing::Power, "power"),
    (Fencing::DisklessSbd, "sbd"),
    (Fencing::SbdWithDisk, "sbd-disk"),
];

const TOPOLOGIES: [(Topology, &str); 5] = [
    (Topology::TwoNode, "two"),
    (Topology::Qdevice, "qdevice"),
    (Topology::Arbiter, "arbiter"),
    (Topology::ThreeNodes, "three"),
    (Topology::FiveNodes, "five"),
];
