//! The part of a node report that only the main loop can provide: see [`crate::inspector`].

use std::collections::BTreeMap;

use config::Config;
use protocol::{
    Instant,
    links::{LinkId, LinkStatus, Quality},
};
use services::Executive;

use super::sockets::Sockets;
use crate::{clock, inspector::Facts};

/// The maximum number of links in a report. With eight links to each of 63 nodes, a report would be too long.
const LINKS_MAX: usize = 64;

/// The initial facts of a report about this node. `running`: the active configuration.
pub(super) fn collect(now: Instant, node: &Executive, sockets: &Sockets, running: &Config) -> Facts {
    let mut facts = Facts::default();
    facts.add("version", env!("CARGO_PKG_VERSION"));
    facts.add("clock", clock::unix_time().as_millis());
    if let Some((at, delay)) = node.stats().last_pause {
        facts.add("pause", format_args!("{} {}", delay.as_millis(), now.since(at).as_secs()));
    }
    for (link, _) in sockets.links().into_iter().filter(|(_, is_open)| !is_open) {
        facts.add("no_socket", link);
    }
    let links: Vec<LinkStatus> = node.links().links().collect();
    add_links(&mut facts, &links);
    facts.add("token", running.executive.ring_in_use().token_timeout.as_millis());
    if !running.system.sched_rr {
        facts.add("real_time", "off");
    }
    facts
}

fn add_links(facts: &mut Facts, links: &[LinkStatus]) {
    let rtt = links.iter().filter(|link| link.is_in_use).filter_map(|link| link.srtt).max();
    if let Some(rtt) = rtt {
        facts.add("rtt", rtt.as_micros());
    }
    let mut largest = BTreeMap::<LinkId, usize>::new();
    for link in links {
        let mtu = largest.entry(link.link).or_default();
        *mtu = link.path_mtu.unwrap_or(0).max(*mtu);
    }
    largest.iter().for_each(|(link, mtu)| facts.add("mtu", format_args!("{link} {mtu}")));
    let is_perfect = |link: &&LinkStatus| {
        let lost = link.lost_from_percent.max(link.lost_to_percent);
        let is_wide = link.path_mtu.as_ref() == largest.get(&link.link);
        link.is_connected && lost == 0 && link.quality == Quality::Good && is_wide
    };
    for link in links.iter().filter(|link| !is_perfect(link)).take(LINKS_MAX) {
        let state = if link.is_connected { "up" } else { "down" };
        let (from, to) = (link.lost_from_percent, link.lost_to_percent);
        let (mtu, quality) = (link.path_mtu.unwrap_or(0), format!("{:?}", link.quality).to_lowercase());
        facts.add("link", format_args!("{} {} {state} {from} {to} {mtu} {quality}", link.node, link.link));
    }
}
