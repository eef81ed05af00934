//! Asks pacemaker's scheduler what it would do with a CIB.

use std::{collections::BTreeSet, fs};

use roxmltree::Node;

use super::{
    cib::{Cib, Placement, parse_xml, resource_name},
    xml::value,
};
use crate::{Failure, join, program::Program};

/// Which actions keep the maintenance from ending.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Veto {
    /// All services run, so none may be interrupted.
    AnyInterruption,
    /// A node or resource has failed. Its recovery may stop, move or fence others, but it must not
    /// run anything twice.
    SecondStart,
}

/// What would interrupt a service or run it twice after the maintenance, such as
/// `stop db on alpha`.
pub(super) fn harmful_actions(
    cib: &Cib,
    before: &Placement,
    veto: Veto,
) -> Result<Vec<String>, Failure> {
    let failed = |error| {
        Failure::new(format_args!(
            "cannot get the scheduler's plan through /run: {error}"
        ))
    };
    // The plan has the resources' passwords. Only the file's owner can read it.
    let graph =
        tempfile::NamedTempFile::with_prefix_in("corosync-maintenance.", "/run").map_err(failed)?;
    let path = graph.path().to_string_lossy();
    Program::new(&[
        "crm_simulate",
        "--xml-pipe",
        "--run",
        "--quiet",
        "--save-graph",
        &path,
    ])
    .input(&cib.without_maintenance)
    .run()?;
    harm_in(
        &fs::read_to_string(graph.path()).map_err(failed)?,
        before,
        &cib.probed,
        veto,
    )
}

fn harm_in(
    graph: &str,
    before: &Placement,
    probed: &Placement,
    veto: Veto,
) -> Result<Vec<String>, Failure> {
    let graph = parse_xml(graph)?;
    // The same elements also stand below `trigger`, as the conditions of other actions.
    let sets = graph
        .descendants()
        .filter(|element| element.has_tag_name("action_set"));
    let harm: BTreeSet<String> = sets
        .flat_map(|set| set.children())
        .filter_map(|action| harm_of(action, before, probed, veto))
        .collect();
    Ok(Vec::from_iter(harm))
}

fn harm_of(
    action: Node<'_, '_>,
    before: &Placement,
    probed: &Placement,
    veto: Veto,
) -> Option<String> {
    let child = |name: &str| action.children().find(|child| child.has_tag_name(name));
    let node = value(action, "on_node");
    let verb = match value(action, "operation") {
        "start" => "start",
        "promote" => "promote",
        _ if veto == Veto::SecondStart => return None,
        "stonith" => {
            let is_unfencing =
                child("attributes").is_some_and(|it| value(it, "CRM_meta_stonith_action") == "on");
            return if is_unfencing {
                None
            } else {
                Some(format!("fence {node}"))
            };
        }
        "stop" => "stop",
        "demote" => "demote",
        "migrate_to" => "migrate",
        _ => return None,
    };
    // Groups and clones have no such element, and their members have actions of their own.
    let resource = child("primitive")?;
    // A fence device works wherever it "runs". Those of a restarted node count as stopped, and all
    // may be placed anew.
    if value(resource, "class") == "stonith" {
        return None;
    }
    let name = resource_name(resource);
    if matches!(verb, "start" | "promote") {
        return objection_to_start(name, before, probed, veto)
            .map(|why| format!("{verb} {name} on {node} ({why})"));
    }
    Some(format!("{verb} {name} on {node}"))
}

/// A start or promotion is harmless only if the resource was running, and pacemaker has looked for
/// it there since.
fn objection_to_start(
    resource: &str,
    before: &Placement,
    probed: &Placement,
    veto: Veto,
) -> Option<String> {
    let Some(nodes) = before.get(resource) else {
        if veto == Veto::SecondStart && probed.contains_key(resource) {
            return None;
        }
        // With on-fail=stop, only a failed action kept it down, and pacemaker forgets those when it
        // stops.
        return Some("it was stopped or had failed".to_owned());
    };
    let is_probed = |node: &String| probed.get(resource).is_some_and(|it| it.contains(node));
    let unprobed = join(nodes.iter().filter(|node| !is_probed(node)), ", ");
    if unprobed.is_empty() {
        return None;
    }
    Some(format!(
        "it may still run on {unprobed}: let enable-startup-probes and resource-discovery allow a \
         probe there"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_interrupts_a_service_is_harm() {
        let on_resource = |operation: &str, id: &str, class: &str| {
            format!(
                r#"<rsc_op operation="{operation}" on_node="alpha"><primitive id="{id}" class="{class}"/></rsc_op>"#
            )
        };
        let on_node = |action: &str, node: &str| {
            format!(
                r#"<crm_event operation="stonith" on_node="{node}"><attributes CRM_meta_stonith_action="{action}"/></crm_event>"#
            )
        };
        let actions = [
            on_resource("start", "web", "ocf"),
            on_resource("monitor", "web", "ocf"),
            on_resource("stop", "ipmi", "stonith"),
            on_resource("stop", "ip", "ocf"),
            on_resource("demote", "db", "ocf"),
            on_resource("migrate_to", "vm", "ocf"),
            on_node("on", "alpha"),
            on_node("reboot", "beta"),
        ];
        let graph = format!(
            "<graph><action_set>{}</action_set></graph>",
            actions.concat()
        );
        let harm = harm_in(
            &graph,
            &web_on("beta"),
            &web_on("beta"),
            Veto::AnyInterruption,
        )
        .unwrap();
        assert_eq!(
            harm,
            [
                "demote db on alpha",
                "fence beta",
                "migrate vm on alpha",
                "stop ip on alpha"
            ]
        );
        let in_recovery =
            |probed| harm_in(&graph, &web_on("beta"), &web_on(probed), Veto::SecondStart).unwrap();
        assert!(in_recovery("beta").is_empty());
        assert!(in_recovery("alpha")[0].contains("may still run on beta"));
        assert!(
            harm_in("", &web_on("beta"), &web_on("beta"), Veto::AnyInterruption).is_err(),
            "no plan is not an empty plan"
        );
    }

    #[test]
    fn a_resource_starts_only_if_it_was_running_and_has_been_probed_there() {
        assert!(
            objection_to_start(
                "web",
                &web_on("beta"),
                &web_on("alpha"),
                Veto::AnyInterruption
            )
            .is_some()
        );
        assert!(
            objection_to_start(
                "web",
                &web_on("beta"),
                &Placement::new(),
                Veto::AnyInterruption
            )
            .is_some()
        );
        assert!(
            objection_to_start(
                "web",
                &Placement::new(),
                &web_on("beta"),
                Veto::AnyInterruption
            )
            .is_some()
        );
    }

    fn web_on(node: &str) -> Placement {
        [("web".to_owned(), [node.to_owned()].into())].into()
    }
}
