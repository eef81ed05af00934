//! This node's standby for a restart. Pacemaker moves its resources away, and recovers from
//! failures all the time.
//!
//! It is a transient attribute, which pacemaker erases when the node leaves. So it cannot outlast
//! the restart or a power loss. An administrator's standby is a permanent attribute, and stays.

use std::time::Duration;

use super::{Cib, cib::is_true, idle_cib, idle_cib_soon, local_name, status::ClusterStatus};
use crate::{Failure, program::run};

/// How far pacemaker has come with moving the resources away.
#[derive(Debug)]
pub(crate) enum Evacuation {
    Done,
    Busy,
    /// Pacemaker is idle, but this resource is still here. It acts only after `transition_delay`.
    Stuck {
        resource: String,
        transition_delay: Duration,
    },
}

/// Waits until pacemaker is idle, and checks that this node can go into standby.
pub(crate) fn check() -> Result<(), Failure> {
    let cib = idle_cib_soon()?;
    let node = local_name()?;
    if is_set(&cib, &node) {
        return Err(Failure::new(
            "it is in standby until its next start, so the restart would end that",
        ));
    }
    check_status(&ClusterStatus::read()?, &node)
}

pub(crate) fn begin() -> Result<(), Failure> {
    run(&["attrd_updater", "--name=standby", "--update=on"]).map(drop)
}

/// Fails if the standby has to end at once.
pub(crate) fn evacuation() -> Result<Evacuation, Failure> {
    let (Ok(cib), Ok(node)) = (idle_cib(), local_name()) else {
        return Ok(Evacuation::Busy);
    };
    let status = ClusterStatus::read()?;
    check_status(&status, &node)?;
    if !is_set(&cib, &node) {
        return Ok(Evacuation::Busy);
    }
    let remaining = status.resources.into_iter().find(|it| it.node == node);
    Ok(remaining.map_or(Evacuation::Done, |it| Evacuation::Stuck {
        resource: it.name,
        transition_delay: cib.transition_delay,
    }))
}

/// Fails until this node is online without the standby.
pub(crate) fn end() -> Result<(), Failure> {
    run(&["attrd_updater", "--name=standby", "--delete"])?;
    let node = local_name()?;
    let cib = Cib::read()?;
    if !cib.online.contains(&node) || is_set(&cib, &node) {
        return Err(Failure::new("pacemaker is not online there: see crm_mon"));
    }
    Ok(())
}

fn is_set(cib: &Cib, node: &str) -> bool {
    let value = cib.attributes.get(node).and_then(|it| it.get("standby"));
    value.is_some_and(|value| is_true(value))
}

fn check_status(status: &ClusterStatus, node: &str) -> Result<(), Failure> {
    if status.is_in_maintenance {
        return Err(Failure::new(
            "pacemaker is in maintenance mode, so it would move no resource: end that first",
        ));
    }
    // Pacemaker forgets what runs on a node that has left, and could start it a second time.
    let mut here = status.resources.iter().filter(|it| it.node == node);
    if let Some(resource) = here.find(|it| !it.is_managed) {
        return Err(Failure::new(format_args!(
            "pacemaker does not manage {} there, so it cannot move it",
            resource.name
        )));
    }
    if !status.resources.is_empty() && status.available.iter().all(|other| other == node) {
        return Err(Failure::new(
            "no other node could run the resources: see crm_mon",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_must_be_managed_and_have_a_node_to_go_to() {
        let may_restart = |node: &str, beta_standby: bool, managed: bool| {
            let text = format!(
                r#"<result>
                     <node name="alpha" type="member" online="true"/>
                     <node name="beta" type="member" online="true" standby="{beta_standby}"/>
                     <node name="far" type="remote" online="true"/>
                     <resource id="db" managed="{managed}"><node name="alpha"/></resource>
                   </result>"#
            );
            check_status(&ClusterStatus::parse(&text).unwrap(), node).is_ok()
        };
        assert!(may_restart("alpha", false, true));
        assert!(!may_restart("alpha", true, true));
        assert!(!may_restart("alpha", false, false));
        assert!(may_restart("beta", true, false));
    }
}
