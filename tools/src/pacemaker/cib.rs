//! What the maintenance needs from pacemaker's configuration and status, the CIB.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use roxmltree::{Document, Node};

use super::{
    FencingSettings, SET,
    properties::{Properties, TRANSITION_DELAY, parse_interval},
    xml::value,
};
use crate::{Failure, program::run};

/// Values by name.
pub(super) type Attributes = BTreeMap<String, String>;

/// Nodes by resource. The instances of a clone count as one resource.
pub(super) type Placement = BTreeMap<String, BTreeSet<String>>;

/// This node's copy at one moment.
#[derive(Debug, Default)]
pub(crate) struct Cib {
    /// Matches the root element only as long as nothing has changed.
    pub(super) version_xpath: String,
    pub(super) has_quorum: bool,
    /// The name of the designated controller.
    pub(super) controller: Option<String>,
    /// The cluster nodes on which pacemaker has joined, and is not shutting down.
    pub(crate) online: BTreeSet<String>,
    /// The nodes in the ring, with or without pacemaker.
    pub(crate) members: BTreeSet<String>,
    /// The nodes on which pacemaker was told to stop, and that it has not fenced since.
    pub(super) shut_down: BTreeSet<String>,
    /// Remote and guest nodes.
    pub(super) remote: BTreeSet<String>,
    /// The transient attributes of each node that are worth keeping.
    pub(super) attributes: BTreeMap<String, Attributes>,
    /// Where pacemaker knows the state of each resource.
    pub(super) probed: Placement,
    /// The state of each ticket.
    pub(super) tickets: BTreeMap<String, Attributes>,
    /// It has the property set of a takeover.
    pub(crate) has_maintenance: bool,
    /// `cib-bootstrap-options` turns the maintenance mode off. That set comes before all others,
    /// whatever their score.
    pub(super) overrides_maintenance: bool,
    pub(crate) fencing: FencingSettings,
    /// `transition-delay`: how long the controller stays idle after a change. Zero if it is not
    /// understood.
    pub(super) transition_delay: Duration,
    /// The whole text, as it will be after that maintenance.
    pub(super) without_maintenance: String,
}

/// Pacemaker sets these itself at each start, or they ask it to stop or fence the node.
const NOT_KEPT: [&str; 3] = ["#feature-set", "shutdown", "terminate"];

impl Cib {
    pub(crate) fn read() -> Result<Self, Failure> {
        Self::parse(&run(&["cibadmin", "--query"])?)
    }

    /// Pacemaker reconnects to such nodes only after the maintenance, so the scheduler could not
    /// tell what its end would do.
    pub(crate) fn objection_to_maintenance(&self) -> Option<String> {
        let node = self.remote.first()?;
        Some(format!(
            "pacemaker's connection to the remote or guest node {node} would end: migrate such \
             a cluster by hand"
        ))
    }

    fn parse(text: &str) -> Result<Self, Failure> {
        let document = parse_xml(text)?;
        let root = document.root_element();
        let version = ["admin_epoch", "epoch", "num_updates"]
            .map(|name| format!("[@{name}='{}']", value(root, name)));
        let mut cib = Self {
            version_xpath: format!("/cib{}", version.concat()),
            has_quorum: is_true(value(root, "have-quorum")),
            fencing: FencingSettings::of(&document),
            transition_delay: Properties::of(&document)
                .in_effect(TRANSITION_DELAY)
                .iter()
                .filter_map(|setting| parse_interval(setting.value.as_deref()?))
                .max()
                .unwrap_or_default(),
            without_maintenance: text.to_owned(),
            ..Self::default()
        };
        for element in root.descendants() {
            match element.tag_name().name() {
                "cluster_property_set" => cib.add_properties(element),
                "node_state" if is_deleted_remote(element) => {}
                "node_state" => cib.add_node(element, value(root, "dc-uuid")),
                "ticket_state" => {
                    let state = element
                        .attributes()
                        .map(|it| (it.name().to_owned(), it.value().to_owned()));
                    cib.tickets
                        .insert(value(element, "id").to_owned(), state.collect());
                }
                _ => {}
            }
        }
        Ok(cib)
    }

    fn add_properties(&mut self, set: Node<'_, '_>) {
        for pair in set.children() {
            match (value(set, "id"), value(pair, "name")) {
                (SET, "maintenance-mode") if !self.has_maintenance => {
                    self.has_maintenance = true;
                    self.without_maintenance.replace_range(set.range(), "");
                    // crm_attribute changes the property in the set where it finds it.
                    self.overrides_maintenance |= !is_true(value(pair, "value"));
                }
                ("cib-bootstrap-options", "maintenance-mode") => {
                    self.overrides_maintenance |= !is_true(value(pair, "value"));
                }
                _ => {}
            }
        }
    }

    fn add_node(&mut self, state: Node<'_, '_>, controller_id: &str) {
        let name = value(state, "uname").to_owned();
        let pairs = state
            .descendants()
            .filter(|element| element.has_tag_name("nvpair"));
        let mut attributes: Attributes = pairs
            .map(|pair| {
                (
                    value(pair, "name").to_owned(),
                    value(pair, "value").to_owned(),
                )
            })
            .collect();
        let is_leaving = attributes.get("shutdown").is_some_and(|time| time != "0");
        // Since pacemaker 2.1.7, this is the time at which its controller joined.
        let is_running = !matches!(value(state, "crmd"), "" | "offline" | "0");
        if is_true(value(state, "remote_node")) {
            self.remote.insert(name.clone());
        } else if value(state, "join") == "member" && is_running && !is_leaving {
            self.online.insert(name.clone());
        }
        if !matches!(value(state, "in_ccm"), "" | "false" | "0") {
            self.members.insert(name.clone());
        }
        // Fencing erases a node's resource history, and a shutdown does not.
        let has_history = state.children().any(|child| child.has_tag_name("lrm"));
        if is_leaving || (value(state, "expected") != "member" && has_history) {
            self.shut_down.insert(name.clone());
        }
        if value(state, "id") == controller_id {
            self.controller = Some(name.clone());
        }
        for resource in state
            .descendants()
            .filter(|element| element.has_tag_name("lrm_resource"))
        {
            self.probed
                .entry(resource_name(resource).to_owned())
                .or_default()
                .insert(name.clone());
        }
        attributes.retain(|name, value| !NOT_KEPT.contains(&name.as_str()) && !value.is_empty());
        self.attributes.insert(name, attributes);
    }
}

/// Whether this is the state of a remote or guest node that no resource defines. Pacemaker keeps it
/// until `crm_node --remove`.
fn is_deleted_remote(state: Node<'_, '_>) -> bool {
    let name = value(state, "uname");
    let defines_it = |element: Node<'_, '_>| match element.tag_name().name() {
        "primitive" => value(element, "id") == name,
        "nvpair" => value(element, "name") == "remote-node" && value(element, "value") == name,
        // Its nodes are BUNDLE-0, BUNDLE-1 and so on.
        "bundle" => name
            .rsplit_once('-')
            .is_some_and(|(bundle, _)| bundle == value(element, "id")),
        _ => false,
    };
    is_true(value(state, "remote_node")) && !state.document().descendants().any(defines_it)
}

pub(super) fn parse_xml(text: &str) -> Result<Document<'_>, Failure> {
    Document::parse(text)
        .map_err(|error| Failure::new(format_args!("cannot read pacemaker's answer: {error}")))
}

/// Without the number of a clone's instance.
pub(super) fn resource_name<'a>(resource: Node<'a, '_>) -> &'a str {
    value(resource, "id").split(':').next().unwrap_or_default()
}

pub(super) fn is_true(value: &str) -> bool {
    ["true", "on", "yes", "y", "1"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r##"<cib admin_epoch="0" epoch="7" num_updates="12" have-quorum="1" dc-uuid="2">
      <configuration><crm_config>
        <cluster_property_set id="cib-bootstrap-options"><nvpair id="a" name="maintenance-mode" value="Off"/></cluster_property_set>
        <cluster_property_set id="corosync-maintenance"><nvpair id="ours" name="maintenance-mode" value="true"/></cluster_property_set>
      </crm_config><resources><primitive id="far" type="remote"/></resources></configuration>
      <status>
        <node_state id="1" uname="alpha" crmd="online" join="member"><transient_attributes><instance_attributes>
          <nvpair name="site" value="a&amp;b"/><nvpair name="#feature-set" value="3"/><nvpair name="shutdown" value="0"/>
        </instance_attributes></transient_attributes></node_state>
        <node_state id="2" uname="beta" crmd="1798000000" join="member"/>
        <node_state id="3" uname="leaving" crmd="online" join="member"><nvpair name="shutdown" value="1798000000"/></node_state>
        <node_state id="4" uname="lost" crmd="0" in_ccm="0" join="member" expected="member"><lrm/></node_state>
        <node_state id="5" uname="stopped" crmd="offline" in_ccm="true" expected="down"><lrm/></node_state>
        <node_state id="6" uname="fenced" crmd="offline" in_ccm="false" expected="down"/>
        <node_state id="far" uname="far" remote_node="true"/>
        <tickets><ticket_state id="site" granted="true"/></tickets>
      </status></cib>"##;

    #[test]
    fn a_node_that_is_leaving_or_lost_is_not_online() {
        let cib = Cib::parse(TEXT).unwrap();
        assert_eq!(Vec::from_iter(cib.online), ["alpha", "beta"]);
        assert_eq!(Vec::from_iter(cib.shut_down), ["leaving", "stopped"]);
        assert_eq!(Vec::from_iter(cib.members), ["stopped"]);
        assert_eq!(Vec::from_iter(cib.remote), ["far"]);
        assert_eq!(cib.controller.as_deref(), Some("beta"));
    }

    #[test]
    fn a_remote_node_counts_only_while_a_resource_defines_it() {
        let guest = r#"<primitive id="vm"><meta_attributes>
            <nvpair name="remote-node" value="web-0"/></meta_attributes></primitive>"#;
        for (resources, is_defined) in [
            (
                r#"<group><primitive id="web-0" template="remote"/></group>"#,
                true,
            ),
            (guest, true),
            (r#"<bundle id="web"/>"#, true),
            (r#"<primitive id="web"/><bundle id="db"/>"#, false),
            ("", false),
        ] {
            let text = format!(
                r#"<cib><configuration><resources>{resources}</resources></configuration><status>
                <node_state id="web-0" uname="web-0" remote_node="true" in_ccm="true"/></status></cib>"#
            );
            let cib = Cib::parse(&text).unwrap();
            assert_eq!(
                cib.objection_to_maintenance().is_some(),
                is_defined,
                "{resources}"
            );
            assert_eq!(cib.members.contains("web-0"), is_defined, "{resources}");
        }
    }

    #[test]
    fn attributes_are_decoded_and_pacemakers_own_are_left_out() {
        let cib = Cib::parse(TEXT).unwrap();
        assert_eq!(
            cib.attributes["alpha"],
            [("site".to_owned(), "a&b".to_owned())].into()
        );
        assert_eq!(cib.tickets["site"]["granted"], "true");
    }

    #[test]
    fn only_our_own_maintenance_is_taken_out() {
        let cib = Cib::parse(TEXT).unwrap();
        assert!(cib.has_maintenance);
        let after = Cib::parse(&cib.without_maintenance).unwrap();
        assert!(!after.has_maintenance && after.overrides_maintenance);
    }
}
