//! Pacemaker's view of the cluster, from `crm_mon` and the CIB.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::mpsc::{self, Receiver},
    thread,
    time::{Duration, Instant},
};

use diagnosis::{Fencing, Pacemaker, PacemakerNode, ResourceStart};
use jiff::Timestamp;
use roxmltree::{Document, Node};

use crate::{
    local_daemon::Daemon,
    pacemaker::{self, FencingSettings},
    program::Program,
};

/// Where Debian and Red Hat install it.
const CRM_MON: &str = "/usr/sbin/crm_mon";

/// How long to wait for pacemaker.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A query that runs in the background.
pub(in crate::ctl) struct Query {
    answer: Receiver<Option<Pacemaker>>,
    until: Instant,
}

/// Whether pacemaker may run on this daemon.
pub(in crate::ctl) fn is_expected(daemon: &Daemon) -> bool {
    daemon.is_the_systems() && Path::new(CRM_MON).exists()
}

pub(in crate::ctl) fn ask(daemon: &Daemon) -> Query {
    let (sender, answer) = mpsc::channel();
    if is_expected(daemon) {
        thread::spawn(move || sender.send(run()));
    }
    Query {
        answer,
        until: Instant::now() + ANSWER_MAX,
    }
}

impl Query {
    /// `None` if pacemaker is not running, is too slow, or this user may not query it.
    pub(in crate::ctl) fn wait(self) -> Option<Pacemaker> {
        let rest = self.until.saturating_duration_since(Instant::now());
        self.answer.recv_timeout(rest).ok().flatten()
    }
}

fn run() -> Option<Pacemaker> {
    let output = |words: &[&str]| Program::new(words).within(ANSWER_MAX).run().ok();
    let report = output(&[
        CRM_MON,
        "--one-shot",
        "--output-as=xml",
        "--fence-history=3",
    ])?;
    let mut found = parse(&report)?;
    add_cib(&output(&["cibadmin", "--query"])?, &mut found)?;
    found.is_own_maintenance = found.is_in_maintenance && pacemaker::is_in_own_maintenance();
    Some(found)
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
    let ids = nodes
        .clone()
        .filter_map(|node| Some((node.attribute("name")?, node.attribute("id")?.parse().ok()?)));
    let ids = ids.collect();
    let node = |element: Node<'_, '_>| {
        let is = |name: &'static str| element.attribute(name) == Some("true");
        // A member of the ring on which pacemaker has not joined is shown as online and in standby.
        let has_joined = !is("pending");
        let state = PacemakerNode {
            is_online: is("online") && has_joined,
            is_unclean: is("unclean"),
            is_set_aside: (is("standby") || is("maintenance")) && has_joined,
        };
        Some((element.attribute("id")?.parse().ok()?, state))
    };
    Some(Pacemaker {
        nodes: nodes.filter_map(node).collect(),
        has_dc: first("current_dc", "present") == Some("true"),
        has_quorum: first("current_dc", "with_quorum") == Some("true"),
        fences: all("cluster_options").all(pacemaker::is_fencing_enabled),
        is_in_maintenance: first("cluster_options", "maintenance-mode") == Some("true"),
        ignores_quorum: first("cluster_options", "no-quorum-policy") == Some("ignore"),
        failures: all("failure").count(),
        fencings: all("fence_event")
            .filter_map(|it| fencing(it, &ids))
            .collect(),
        ..Pacemaker::default()
    })
}

/// `None` for one that is pending, for a remote node, and for unfencing.
fn fencing(event: Node<'_, '_>, ids: &BTreeMap<&str, u32>) -> Option<Fencing> {
    let id = |name| ids.get(event.attribute(name)?).copied();
    let failure = match event.attribute("status")? {
        "success" => None,
        "failed" => Some(
            event
                .attribute("exit-reason")
                .unwrap_or("no reason is given"),
        ),
        _ => return None,
    };
    if event.attribute("action")? == "on" {
        return None;
    }
    // Such as `2026-11-20 02:13:09 +01:00`.
    let time = event.attribute("completed")?.replacen(' ', "T", 1);
    let time: Timestamp = time.replace(' ', "").parse().ok()?;
    // The name of the program ends with its process id.
    let client = event.attribute("client")?.split('.').next()?;
    Some(Fencing {
        target: id("target")?,
        by: id("delegate"),
        client: client.to_owned(),
        failure: failure.map(str::to_owned),
        time_ms: time.as_millisecond().try_into().ok()?,
    })
}

/// Adds how nodes would be fenced, and where resources have started.
fn add_cib(text: &str, found: &mut Pacemaker) -> Option<()> {
    let document = Document::parse(text).ok()?;
    let settings = FencingSettings::of(&document);
    found.lacks_fence_device = !settings.has_device && !settings.always_waits_for_watchdog();
    found.fences_without_delay = settings.has_device && settings.delays == Some(Duration::ZERO);
    found.starts = document.descendants().filter_map(start).collect();
    Some(())
}

/// `None` unless the element is a successful start or promotion of a service.
fn start(operation: Node<'_, '_>) -> Option<ResourceStart> {
    let is_promotion = match operation.attribute("operation")? {
        "start" => false,
        "promote" => true,
        _ => return None,
    };
    let resource = operation.parent()?;
    if operation.attribute("rc-code")? != "0" || resource.attribute("class")? == "stonith" {
        return None;
    }
    let node = operation
        .ancestors()
        .find(|it| it.has_tag_name("node_state"))?;
    let number = |name| operation.attribute(name)?.parse::<u64>().ok();
    Some(ResourceStart {
        resource: resource.attribute("id")?.to_owned(),
        node: node.attribute("id")?.parse().ok()?,
        is_promotion,
        began_ms: number("last-rc-change")?.checked_mul(1_000)?,
        lasted_ms: number("exec-time").unwrap_or(0),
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
    <node name="gamma" id="3" online="true" standby="true" maintenance="false" pending="true" unclean="false" type="member"/>
    <node name="far" id="far" online="true" standby="false" maintenance="false" unclean="false" type="remote"/>
  </nodes>
  <resources><resource id="ip"><node name="alpha" id="1" cached="true"/></resource></resources>
  <failures><failure op_key="ip_start_0" node="beta"/></failures>
  <fence_history>
    <fence_event action="reboot" target="beta" client="pacemaker-controld.71" origin="alpha" status="success" delegate="alpha" completed="1970-01-01 01:00:09 +01:00"/>
    <fence_event action="on" target="beta" client="pacemaker-controld.71" origin="alpha" status="success" completed="1970-01-01 00:00:20Z"/>
    <fence_event action="off" target="beta" client="stonith_admin.8" origin="alpha" status="failed" exit-reason="no route" completed="1970-01-01 00:00:30.5Z"/>
    <fence_event action="off" target="beta" client="stonith_admin.8" origin="alpha" status="pending"/>
  </fence_history>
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
            nodes: [(1, online), (2, unclean), (3, PacemakerNode::default())].into(),
            has_dc: true,
            has_quorum: true,
            failures: 1,
            fencings: vec![
                Fencing {
                    target: 2,
                    by: Some(1),
                    client: "pacemaker-controld".to_owned(),
                    failure: None,
                    time_ms: 9_000,
                },
                Fencing {
                    target: 2,
                    by: None,
                    client: "stonith_admin".to_owned(),
                    failure: Some("no route".to_owned()),
                    time_ms: 30_500,
                },
            ],
            ..Pacemaker::default()
        };
        assert_eq!(parse(report), Some(expected));
        assert_eq!(parse("crm_mon: Connection to cluster failed"), None);
    }
}
