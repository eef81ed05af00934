//! Settings of each link that are the same for all nodes: the sections `[[totem.interface]]`.

use std::{array, collections::BTreeMap, time::Duration};

use protocol::links::{LinkId, LinkMode, LinkPing, LinkSettings};

use crate::{
    detection::FailureDetection,
    diagnostic::{Location, Report},
    parser::document::Document,
};

/// Ports, priorities and timeouts of all links, whether they exist or not.
#[derive(Debug)]
pub(crate) struct Interfaces {
    /// The UDP port of each link, by number.
    pub(crate) ports: [u16; LinkId::COUNT],
    /// The priority of each link, by number.
    pub(crate) priorities: [u8; LinkId::COUNT],
    /// When each link is down, by number.
    pub(crate) pings: [LinkPing; LinkId::COUNT],
    /// The position of each link's section in the file.
    pub(crate) locations: BTreeMap<LinkId, Location>,
}

impl Interfaces {
    /// Reads the sections. Invalid values have already been reported; in that case the result is
    /// not used. `token`: the token timeout that corosync would have with this file.
    pub(crate) fn read(document: &Document, token: Duration, report: &mut Report) -> Self {
        let first = document.once("totem").integer("mcastport").value;
        let usual = LinkPing::for_token(token);
        let unset = match document.detection() {
            // Its peer timeout is short enough, and costs no further pings.
            FailureDetection::Fast => LinkPing::SLOWEST,
            FailureDetection::Compatible | FailureDetection::Patient => usual,
        };
        let mut interfaces = Self {
            ports: array::from_fn(|link| u16::try_from(first + link as u64).unwrap_or(u16::MAX)),
            priorities: [LinkSettings::PRIORITY_DEFAULT; LinkId::COUNT],
            pings: [unset; LinkId::COUNT],
            locations: BTreeMap::new(),
        };
        for section in document.repeated("totem.interface") {
            let number = section.integer("linknumber");
            if number.is_invalid() {
                continue;
            }
            let link = LinkId::new(number.narrow()).expect("the table of keys limits linknumber");
            let location = number.location().unwrap_or(&section.location).clone();
            if let Some(earlier) = interfaces.locations.insert(link, location.clone()) {
                let line = earlier.line;
                let message = format!(
                    "link {link} already has a section on line {line}: this one takes precedence"
                );
                report.unused(&location, message);
            }
            let index = usize::from(link.get());
            if section.has("mcastport") {
                interfaces.ports[index] = section.integer("mcastport").narrow();
            }
            if section.has("knet_link_priority") {
                interfaces.priorities[index] = section.integer("knet_link_priority").narrow();
            }
            // As in corosync, 0 stands for the default.
            let given = |key| {
                section
                    .integer(key)
                    .given()
                    .filter(|ms| *ms > 0)
                    .map(Duration::from_millis)
            };
            let [interval, timeout] = ["knet_ping_interval", "knet_ping_timeout"].map(given);
            if interval.is_some() || timeout.is_some() {
                interfaces.pings[index] = LinkPing {
                    interval: interval.unwrap_or(usual.interval),
                    timeout: timeout.unwrap_or(usual.timeout),
                };
            }
        }
        interfaces
    }

    /// The port of a link.
    pub(crate) fn port(&self, link: LinkId) -> u16 {
        self.ports[usize::from(link.get())]
    }
}

/// The links that carry frames, as `totem.link_mode` names them.
pub(crate) fn link_mode(name: &str) -> LinkMode {
    match name {
        "active" => LinkMode::Active,
        "rr" => LinkMode::RoundRobin,
        _ => LinkMode::Passive,
    }
}
