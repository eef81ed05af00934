//! What the daemons say about members and quorum, and whether they have finished deciding.

use std::{fmt, time::Duration};

use corosync_client::{
    CsError, Error, cmap,
    cpg::{self, GroupName},
    quorum::{self, RingId, TrackFlags},
    votequorum::{self, InfoFlags},
};
use lab::{Network, NodeNumber};

/// The answers of one machine's daemon.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct View {
    pub(super) machine: NodeNumber,
    node: u32,
    ring: RingId,
    pub(super) members: Vec<u32>,
    pub(super) quorate: bool,
    present: usize,
    expected: usize,
    pub(super) device_votes: bool,
    /// Whether a verdict or a change of votes is on its way.
    is_deciding: bool,
    /// What the votes of the file wait for; empty if nothing waits.
    pub(super) waiting: String,
}

/// A ring that a story expects. `None` accepts any value.
#[derive(Debug, Default)]
pub(super) struct Ring {
    machines: Vec<NodeNumber>,
    quorate: Option<bool>,
    present: Option<usize>,
    expected: Option<usize>,
    waits: Option<bool>,
}

/// The views of these machines, and whether they are settled: all members of each ring agree,
/// nothing is on its way, and nothing has changed while a message of each member has gone round its
/// ring.
pub(super) fn look(network: &Network, machines: &[NodeNumber]) -> (Vec<View>, bool) {
    let ask = || -> Vec<View> {
        let view =
            |&machine: &NodeNumber| network.node(machine).enter(|| View::take(machine).ok()?);
        machines.iter().filter_map(view).collect()
    };
    let views = ask();
    let is_shared = |view: &View| {
        let members = views
            .iter()
            .filter(|other| other.ring == view.ring && other.members == view.members);
        members.count() == view.members.len()
    };
    let is_settled = views.len() == machines.len()
        && views
            .iter()
            .all(|view| !view.is_deciding && is_shared(view))
        && machines
            .iter()
            .all(|&machine| network.node(machine).enter(round_trip).unwrap_or(false))
        && ask() == views;
    (views, is_settled)
}

/// Joins a group. The change comes back after all that this node has sent before.
fn round_trip() -> Result<bool, Error> {
    let client = cpg::Client::connect_within(None, ANSWER_MAX)?.with_busy_timeout(ANSWER_MAX);
    client.join(GroupName::new(b"round trip").expect("a short name"))?;
    Ok(client.dispatch(Some(ANSWER_MAX))?.is_some())
}

impl View {
    /// `None` or an error while the daemon starts or its ring changes.
    fn take(machine: NodeNumber) -> Result<Option<Self>, Error> {
        let quorum =
            quorum::Client::connect_within(None, ANSWER_MAX)?.with_busy_timeout(ANSWER_MAX);
        quorum.track_start(TrackFlags::CURRENT)?;
        let Some(quorum::Event::NodeList { ring, members, .. }) =
            quorum.dispatch(Some(ANSWER_MAX))?
        else {
            return Ok(None);
        };
        let map = cmap::Client::connect_within(None, ANSWER_MAX)?;
        let get = |key: &str| match map.get(key) {
            Err(Error::Service(CsError::NotExist)) => Ok(None),
            found => found.map(Some),
        };
        let text = |key: &str| {
            get(key).map(|value| {
                value
                    .as_ref()
                    .and_then(cmap::Value::as_str)
                    .unwrap_or_default()
                    .to_owned()
            })
        };
        let is_deciding = !text("runtime.quorum.pending")?.is_empty()
            || get("runtime.quorum.changing")? == Some(cmap::Value::U8(1));
        let info = votequorum::Client::connect_within(None, ANSWER_MAX)?.info(0)?;
        Ok(Some(Self {
            machine,
            node: info.nodeid,
            ring,
            members: members.to_vec(),
            quorate: info.flags.contains(InfoFlags::QUORATE),
            present: info.total_votes as usize,
            expected: info.highest_expected as usize,
            device_votes: info.flags.contains(InfoFlags::QDEVICE_CAST_VOTE),
            is_deciding,
            waiting: text("runtime.quorum.waiting")?,
        }))
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            machine,
            members,
            quorate,
            present,
            expected,
            is_deciding,
            waiting,
            ..
        } = self;
        write!(
            f,
            "machine {machine}: members {members:?}, quorate {quorate}, {present} of {expected} votes, deciding \
             {is_deciding}, waiting {waiting:?}"
        )
    }
}

impl Ring {
    pub(super) fn quorate(machines: &[NodeNumber]) -> Self {
        Self {
            quorate: Some(true),
            ..Self::of(machines)
        }
    }

    pub(super) fn inquorate(machines: &[NodeNumber]) -> Self {
        Self {
            quorate: Some(false),
            ..Self::of(machines)
        }
    }

    /// With or without quorum.
    pub(super) fn of(machines: &[NodeNumber]) -> Self {
        Self {
            machines: machines.to_vec(),
            ..Self::default()
        }
    }

    pub(super) fn votes_present(self, present: usize) -> Self {
        Self {
            present: Some(present),
            ..self
        }
    }

    pub(super) fn votes(self, present: usize, expected: usize) -> Self {
        Self {
            expected: Some(expected),
            ..self.votes_present(present)
        }
    }

    /// Whether the votes of the file wait for something.
    pub(super) fn waits(self, waits: bool) -> Self {
        Self {
            waits: Some(waits),
            ..self
        }
    }

    pub(super) fn has(&self, machine: NodeNumber) -> bool {
        self.machines.contains(&machine)
    }

    pub(super) fn matches(&self, views: &[View]) -> bool {
        let own: Vec<&View> = views.iter().filter(|view| self.has(view.machine)).collect();
        let is_right = |view: &&View| {
            view.ring == own[0].ring
                && view.members.len() == own.len()
                && self.quorate.is_none_or(|quorate| quorate == view.quorate)
                && self.present.is_none_or(|present| present == view.present)
                && self
                    .expected
                    .is_none_or(|expected| expected == view.expected)
                && self
                    .waits
                    .is_none_or(|waits| waits != view.waiting.is_empty())
        };
        own.len() == self.machines.len() && own.iter().all(is_right)
    }
}

/// After this time, a daemon is asked anew.
const ANSWER_MAX: Duration = Duration::from_secs(2);
