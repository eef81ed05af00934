//! Asks pacemaker's scheduler what it would do with a CIB.

use std::{collections::BTreeSet, fs};

use roxmltree::Node;

use super::cib::{parse_xml, value};
use crate::{Failure, program::Program};

/// What would interrupt a service, such as `stop db on alpha`.
pub(super) fn harmful_actions(cib: &str) -> Result<Vec<String>, Failure> {
    let failed = |error| Failure::new(format_args!("cannot get the scheduler's plan through /run: {error}"));
    // The plan has the resources' passwords. Only the file's owner can read it.
    let graph = tempfile::NamedTempFile::with_prefix_in("corosync-maintenance.", "/run").map_err(failed)?;
    let path = graph.path().to_string_lossy();
    Program::new(&["crm_simulate", "--xml-pipe", "--run", "--quiet", "--save-graph", &path])
        .input(cib)
        .run()?;
    harm_in(&fs::read_to_string(graph.path()).map_err(failed)?)
}

fn harm_in(graph: &str) -> Result<Vec<String>, Failure> {
    let graph = parse_xml(graph)?;
    // The same elements also stand below `trigger`, as the conditions of other actions.
    let sets = graph.descendants().filter(|element| element.has_tag_name("action_set"));
    let harm: BTreeSet<String> = sets.flat_map(|set| set.children()).filter_map(harm_of).collect();
    Ok(Vec::from_iter(harm))
}

/// A start is no harm: all nodes have been probed, so the resource runs nowhere.
fn harm_of(action: Node<'_, '_>) -> Option<String> {
    let child = |name: &str| action.children().find(|child| child.has_tag_name(name));
    let node = value(action, "on_node");
    let verb = match value(action, "operation") {
        "stonith" => {
            let is_unfencing =
                child("attributes").is_some_and(|it| value(it, "CRM_meta_stonith_action") == "on");
            return if is_unfencing { None } else { Some(format!("fence {node}")) };
        }
        "stop" => "stop",
        "demote" => "demote",
        "migrate_to" => "migrate",
        _ => return None,
    };
    // Groups and clones have no such element, and their members have actions of their own.
    let resource = child("primitive")?;
    // A fence device works wherever it "runs". Those of a restarted node count as stopped, and all may be placed anew.
    if value(resource, "class") == "stonith" {
        return None;
    }
    Some(format!("{verb} {} on {node}", value(resource, "id")))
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
        let harm = harm_in(&format!("<graph><action_set>{}</action_set></graph>", actions.concat())).unwrap();
        assert_eq!(harm, ["demote db on alpha", "fence beta", "migrate vm on alpha", "stop ip on alpha"]);
        assert!(harm_in("").is_err(), "no plan is not an empty plan");
    }
}
