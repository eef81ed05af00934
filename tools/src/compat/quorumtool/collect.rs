//! Queries the daemon.

use std::{collections::BTreeMap, net::IpAddr};

use corosync_client::{
    Error, cfg, cmap, quorum,
    votequorum::{self, InfoFlags},
};

use super::display::{Device, Member, Report};
use crate::{
    Failure,
    compat::with_name,
    local_daemon::Daemon,
    node_list::{self, Node},
};

/// Connections to all services that are needed.
pub(crate) struct Services {
    /// Nodeid of this node.
    pub(crate) local: u32,
    cmap: cmap::Client,
    quorum: quorum::Client,
    cfg: cfg::Client,
    provider: Option<String>,
    votequorum: Option<votequorum::Client>,
}

impl Services {
    /// Connects to the services.
    pub(crate) fn connect(daemon: &Daemon) -> Result<Self, Failure> {
        let failed = |what: &'static str| {
            move |error: Error| {
                Failure::new(format_args!("Cannot initialize {what} service: {error}"))
            }
        };
        let cmap = daemon.cmap().map_err(failed("CMAP"))?;
        let quorum = daemon.quorum().map_err(failed("QUORUM"))?;
        let cfg = daemon.cfg().map_err(failed("CFG"))?;
        let provider = node_list::text(&cmap, "quorum.provider").map_err(failed("CMAP"))?;
        let votequorum = match provider.as_deref() {
            Some("corosync_votequorum") => Some(daemon.votequorum().map_err(failed("VOTEQUORUM"))?),
            _ => None,
        };
        let local = match cmap.get("runtime.votequorum.this_node_id") {
            Ok(cmap::Value::U32(nodeid)) => nodeid,
            _ => cfg.local_get().map_err(failed("CFG"))?,
        };
        Ok(Self {
            local,
            cmap,
            quorum,
            cfg,
            provider,
            votequorum,
        })
    }

    /// The votequorum service, in order to change `what`. Fails if it is not the quorum provider.
    pub(crate) fn votequorum(&self, what: &str) -> Result<&votequorum::Client, Failure> {
        let text = format!("You cannot change {what}, corosync is not using votequorum");
        self.votequorum.as_ref().ok_or_else(|| Failure::new(text))
    }

    /// The current state.
    pub(crate) fn report(&self) -> Result<Report, Failure> {
        self.track(quorum::TrackFlags::CURRENT)?;
        self.next_report()
    }

    /// Requests notifications.
    pub(crate) fn track(&self, flags: quorum::TrackFlags) -> Result<(), Failure> {
        self.quorum
            .track_start(flags)
            .map_err(with_name("Unable to start quorum status tracking:"))
    }

    /// The state at the next notification.
    pub(crate) fn next_report(&self) -> Result<Report, Failure> {
        let failed = with_name("Unable to dispatch quorum status:");
        loop {
            let event = self.quorum.dispatch(None).map_err(&failed)?;
            // After a change of members, the quorum notification comes last. A report at an earlier
            // event would be incomplete.
            if let Some(quorum::Event::Quorum {
                quorate,
                ring,
                members,
            }) = event
            {
                return self.report_of(quorate, ring, &members);
            }
        }
    }

    /// The current state, with these values from a quorum notification.
    fn report_of(
        &self,
        quorate: bool,
        ring: quorum::RingId,
        members: &[u32],
    ) -> Result<Report, Failure> {
        let failed = with_name("Unable to get node info:");
        let configured = node_list::nodes(&self.cmap).map_err(&failed)?;
        let votes = self
            .votequorum
            .as_ref()
            .map(|votequorum| votequorum.info(0))
            .transpose()
            .map_err(failed)?;
        let casts = votes
            .as_ref()
            .is_some_and(|own| own.flags.contains(InfoFlags::QDEVICE_CAST_VOTE));
        let mut device = votes.as_ref().and_then(|own| device_in(own, casts));
        let counted = self.counted_votes();
        let mut list = Vec::new();
        for &nodeid in members {
            let info = match &self.votequorum {
                // A node that has left in the meantime has no votes.
                Some(votequorum) => votequorum.info(nodeid).ok(),
                None => None,
            };
            device = device.or_else(|| device_in(info.as_ref()?, casts));
            list.push(Member {
                nodeid,
                votes: match &info {
                    Some(info) => counted.get(&nodeid).copied().unwrap_or(info.votes),
                    None => 0,
                },
                flags: info.map_or(InfoFlags::default(), |info| info.flags),
                node: configured
                    .get(&nodeid)
                    .cloned()
                    .unwrap_or_else(|| self.addresses(nodeid)),
                is_local: nodeid == self.local,
            });
        }
        if let Some(device) = &mut device
            && let Some(&votes) = counted.get(&0)
        {
            device.cast = votes;
        }
        Ok(Report {
            forced: self.text("forced"),
            waiting: ["pending", "waiting", "lost_tie"]
                .into_iter()
                .find_map(|name| self.text(name)),
            provider: self.provider.clone(),
            local: self.local,
            ring,
            quorate,
            device,
            votes,
            members: list,
        })
    }

    /// The votes that count, by node; 0 is the quorum device. libvotequorum reports the listed votes
    /// in place of none, because corosync-qdevice insists on that.
    fn counted_votes(&self) -> BTreeMap<u32, u32> {
        let parse = |part: &str| {
            let (node, votes) = part.split_once(':')?;
            Some((node.parse().ok()?, votes.parse().ok()?))
        };
        let text = self.text("counted_votes").unwrap_or_default();
        text.split(' ').filter_map(parse).collect()
    }

    /// A text below `runtime.quorum`, unless it is empty.
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        let text = node_list::text(&self.cmap, &format!("runtime.quorum.{name}")).ok()?;
        text.filter(|text| !text.is_empty())
    }

    /// Replaces host names in the node list by the addresses that the daemon uses.
    pub(crate) fn resolve(&self, member: &mut Member) {
        let is_name = |address: &String| address.parse::<IpAddr>().is_err();
        if member.node.addresses.values().any(is_name) {
            let Node { addresses, .. } = self.addresses(member.nodeid);
            if !addresses.is_empty() {
                member.node.addresses = addresses;
            }
        }
    }

    /// The addresses of a node that is not, or no longer, in the configuration.
    fn addresses(&self, nodeid: u32) -> Node {
        let addresses = self.cfg.node_addresses(nodeid).unwrap_or_default();
        let addresses = (0..)
            .zip(addresses.iter().map(ToString::to_string))
            .collect();
        Node {
            name: None,
            addresses,
        }
    }
}

/// The quorum device that a node has registered. `casts`: whether it votes for this node.
fn device_in(info: &votequorum::Info, casts: bool) -> Option<Device> {
    let name = info.qdevice_name.as_ref()?.to_string();
    let is_registered = info.flags.contains(InfoFlags::QDEVICE_REGISTERED);
    is_registered.then_some(Device {
        name,
        votes: info.qdevice_votes,
        cast: if casts { info.qdevice_votes } else { 0 },
        casts,
    })
}
