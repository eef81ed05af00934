//! Pacemaker's view of the cluster, as `crm_mon` reports it.

use std::{
    io::Read as _,
    process::{Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
};

use diagnosis::{Pacemaker, PacemakerNode};
use roxmltree::Document;

use crate::pacemaker::Cib;

/// Where Debian and Red Hat install it.
const CRM_MON: &str = "/usr/sbin/crm_mon";

/// Size limit for its output.
const REPORT_BYTES_MAX: u64 = 16 << 20;

/// Queries pacemaker in the background. The answer is `None` if it is not running, or this user may
/// not query it.
pub(super) fn ask() -> Receiver<Option<Pacemaker>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(run()));
    receiver
}

fn run() -> Option<Pacemaker> {
    let mut command = Command::new(CRM_MON);
    command.args(["--one-shot", "--output-as=xml"]);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let mut report = String::new();
    let read = child
        .stdout
        .take()?
        .take(REPORT_BYTES_MAX)
        .read_to_string(&mut report);
    let status = child.wait().ok()?;
    if read.is_err() || !status.success() {
        return None;
    }
    let mut pacemaker = parse(&report)?;
    pacemaker.is_own_maintenance =
        pacemaker.is_in_maintenance && Cib::read().is_ok_and(|cib| cib.maintenance.is_some());
    Some(pacemaker)
}

fn parse(report: &str) -> Option<Pacemaker> {
    let document = Document::parse(report).ok()?;
    let all = |name: &'static str| {
        document
            .descendants()
            .filter(move |element| element.has_tag_name(name))
    };
    let first =
        |name: &'static str, attribute: &'static str| all(name).next()?.attribute(attribute);
    // Resources have elements with this name, too. Those have no state.
    let nodes = all("node").filter(|node| node.has_attribute("online"));
    let node = |element: roxmltree::Node<'_, '_>| {
        let is = |name: &'static str| element.attribute(name) == Some("true");
        let state = PacemakerNode {
            is_online: is("online"),
            is_unclean: is("unclean"),
            is_set_aside: is("standby") || is("maintenance"),
        };
        Some((element.attribute("id")?.parse().ok()?, state))
    };
    Some(Pacemaker {
        nodes: nodes.filter_map(node).collect(),
        has_quorum: first("current_dc", "with_quorum") == Some("true"),
        fences: first("cluster_options", "stonith-enabled") != Some("false"),
        is_in_maintenance: first("cluster_options", "maintenance-mode") == Some("true"),
        is_own_maintenance: false,
        failures: all("failure").count(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_crm_mon_is_understood() {
        let report = r#"<?xml version="1.0"?>
<pacemaker-result api-version="2.25" request="crm_mon --output-as=xml">
  <summary>
    <current_dc present="true" name="alpha" id="1" with_quorum="true"/>
    <cluster_options stonith-enabled="false" maintenance-mode="false"/>
  </summary>
  <nodes>
    <node name="alpha" id="1" online="true" standby="false" maintenance="false" unclean="false" type="member"/>
    <node name="beta" id="2" online="false" standby="false" maintenance="false" unclean="true" type="member"/>
    <node name="far" id="far" online="true" standby="false" maintenance="false" unclean="false" type="remote"/>
  </nodes>
  <resources><resource id="ip"><node name="alpha" id="1" cached="true"/></resource></resources>
  <failures><failure op_key="ip_start_0" node="beta"/></failures>
</pacemaker-result>"#;
        let online = PacemakerNode {
            is_online: true,
            ..PacemakerNode::default()
        };
        let unclean = PacemakerNode {
            is_unclean: true,
            ..PacemakerNode::default()
        };
        let expected = Pacemaker {
            nodes: [(1, online), (2, unclean)].into(),
            has_quorum: true,
            fences: false,
            is_in_maintenance: false,
            is_own_maintenance: false,
            failures: 1,
        };
        assert_eq!(parse(report), Some(expected));
        assert_eq!(parse("crm_mon: Connection to cluster failed"), None);
    }
}
