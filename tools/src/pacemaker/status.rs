//! Pacemaker's own reading of the CIB, as `crm_mon` shows it.

use std::collections::BTreeSet;

use roxmltree::Node;
use serde::{Deserialize, Serialize};

use super::{
    cib::{parse_xml, resource_name},
    xml::value,
};
use crate::{Failure, program::run};

/// The cluster at one moment.
#[derive(Debug, Default)]
pub(super) struct ClusterStatus {
    pub(super) is_in_maintenance: bool,
    /// `stonith-enabled`.
    pub(super) fences: bool,
    /// The cluster nodes on which pacemaker may start resources.
    pub(super) available: BTreeSet<String>,
    /// Without fence devices, which work wherever they "run".
    pub(super) resources: Vec<ActiveResource>,
}

/// A resource on one node. The instances of a clone have the same name.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct ActiveResource {
    pub(super) name: String,
    pub(super) node: String,
    pub(super) is_managed: bool,
    pub(super) is_promoted: bool,
    pub(super) has_failed: bool,
}

impl ClusterStatus {
    pub(super) fn read() -> Result<Self, Failure> {
        Self::parse(&run(&["crm_mon", "--one-shot", "--output-as=xml"])?)
    }

    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        let mut status = Self::default();
        for element in parse_xml(text)?.descendants() {
            let is = |name| value(element, name) == "true";
            match element.tag_name().name() {
                "cluster_options" => {
                    status.is_in_maintenance = is("maintenance-mode");
                    status.fences = is_fencing_enabled(element);
                }
                "node" if value(element, "type") == "member" && is("online") => {
                    let obstacles = ["standby", "maintenance", "pending", "unclean", "shutdown"];
                    if !obstacles.into_iter().any(is) {
                        status.available.insert(value(element, "name").to_owned());
                    }
                }
                "resource" => status.add_resource(element),
                _ => {}
            }
        }
        Ok(status)
    }

    /// Whether a resource still runs on that node, and has kept its promotion.
    pub(super) fn still_runs(&self, before: &ActiveResource) -> bool {
        self.resources.iter().any(|now| {
            now.name == before.name
                && now.node == before.node
                && !now.has_failed
                && (now.is_promoted || !before.is_promoted)
        })
    }

    fn add_resource(&mut self, resource: Node<'_, '_>) {
        if value(resource, "resource_agent").starts_with("stonith:") {
            return;
        }
        for node in resource.children().filter(|it| it.has_tag_name("node")) {
            self.resources.push(ActiveResource {
                name: resource_name(resource).to_owned(),
                node: value(node, "name").to_owned(),
                is_managed: value(resource, "managed") == "true",
                is_promoted: matches!(value(resource, "role"), "Promoted" | "Master"),
                has_failed: value(resource, "failed") == "true",
            });
        }
    }
}

/// From the element `cluster_options`. Since Pacemaker 3.0.2 it has both names, and the old one is
/// deprecated.
pub(crate) fn is_fencing_enabled(options: Node<'_, '_>) -> bool {
    ["fencing-enabled", "stonith-enabled"]
        .into_iter()
        .any(|name| value(options, name) == "true")
}
