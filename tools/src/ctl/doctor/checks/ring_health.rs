//! Checks membership, quorum, and pacemaker's view of the nodes.

use super::{
    super::{
        cluster_facts::Cluster,
        finding::{
            Finding,
            Level::{Critical, Note, Warning},
        },
    },
    list,
};
use crate::ctl::snapshot::FlapWait;

/// What to do if the cause is only in the log and in the history.
const LOG: &str = "corosyncctl history shows the cause; otherwise: journalctl -u corosync -n 30";

/// Nodes that are absent, or do not report.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    if let Some(what) = &cluster.quorum.waits_for {
        let remedy = if what.contains("UDP port") {
            "ss -ulnp shows the process that is using the port: stop it"
        } else if what.contains("address") {
            "ip -br addr; bring the interface with this address up, a restart is not needed"
        } else {
            LOG
        };
        let text = format!("not in a ring: {what}");
        return vec![Finding::new(Critical, "outside", text, remedy).at(cluster.own)];
    }
    let mut findings = damped(cluster);
    for (&node, state) in cluster.nodes.iter().filter(|(_, state)| !state.is_member) {
        // If this node is damped, that explains why the nodes that it reaches are not in its ring.
        if state.damped.is_some() || (cluster.is_damped() && state.is_reachable) {
            continue;
        }
        if let Some(refused) = &state.refused {
            let text = format!("its release is incompatible with this node's: {refused}");
            let remedy = "install the same release of corosync on both, and restart the one that was changed";
            findings.push(Finding::new(Warning, "other_version", text, remedy).about([node]));
            continue;
        }
        if let Some(rejected) = &state.rejected {
            let text = format!("not in the ring because its packets are dropped: {rejected}");
            let remedy = rejected_remedy(state.rejected_cause.as_deref());
            findings.push(Finding::new(Warning, "rejected", text, remedy).at(node));
            continue;
        }
        let (text, remedy) = if state.is_reachable {
            ("not in the ring, although a link is connected", LOG)
        } else {
            (
                "not in the ring, and unreachable on all links",
                "systemctl start corosync; if it is already running, check the network and open the UDP ports that `ss \
                 -ulnp` shows for corosync in the firewall",
            )
        };
        findings.push(Finding::new(Warning, "absent", text, remedy).at(node));
    }
    let is_silent = cluster.nodes.values().any(|state| state.is_member && state.facts.is_none());
    let awaited = cluster.nodes.iter().find_map(|(node, state)| Some((*node, state.pause_seconds?)));
    if let Some((node, seconds)) = awaited.filter(|_| is_silent) {
        let text = format!(
            "paused as announced: messages and reports from all nodes are delayed for up to {seconds} s"
        );
        findings.push(
            Finding::new(Note, "awaited", text, "wait until it is back; then: corosyncctl doctor")
                .about([node]),
        );
        return findings;
    }
    if cluster.facts().next().is_none() {
        let text = "no node sent a health report: files, clocks, disks and the links between other nodes were not checked";
        let remedy =
            "install this release on all nodes, then on one node at a time: systemctl restart corosync";
        findings.push(Finding::new(Note, "no_reports", text, remedy));
        return findings;
    }
    let silent = cluster.nodes.iter().filter(|(_, state)| state.is_member && state.facts.is_none());
    findings.extend(silent.map(|(&node, _)| {
        let text = "no health report received in time: the node is busy or runs an older version";
        Finding::new(
            Warning,
            "silent",
            text,
            "systemctl status corosync; if it hangs: systemctl restart corosync",
        )
        .at(node)
    }));
    findings
}

/// What to do on a node whose packets are rejected for this cause.
fn rejected_remedy(cause: Option<&str>) -> &'static str {
    match cause {
        Some("other_key" | "former_key") => {
            "if that lasts, copy the key file from a quorate node to the node that is outside, then there: systemctl \
             restart corosync"
        }
        Some("other_cluster") => {
            "if it belongs to this cluster, set totem.cluster_name as on the other nodes, then: systemctl restart corosync"
        }
        Some("other_cipher") => {
            "set totem.crypto_cipher and totem.crypto_hash as on the other nodes, then: systemctl restart corosync"
        }
        Some("other_version") => {
            "corosync -v; install the same release as on the other nodes, then: systemctl restart corosync"
        }
        Some("other_address") => {
            "compare its ring0_addr and further addresses with the source that `corosyncctl history` shows; if NAT \
             changes the address, list the translated one, and set ring0_bind to the node's own"
        }
        Some("not_listed") => {
            "if it was removed: systemctl disable --now corosync; otherwise add it with corosyncctl node add"
        }
        _ => LOG,
    }
}

/// Nodes that flap damping keeps out of a ring.
fn damped(cluster: &Cluster) -> Vec<Finding> {
    let waits = cluster.nodes.iter().filter_map(|(&node, state)| Some((node, state.damped?)));
    let finding = |(node, FlapWait { seconds, by })| {
        let text = format!(
            "lost repeatedly or in a stall, so flap damping keeps it out of the ring for {seconds} s more"
        );
        let place = if node == cluster.own { format!(" on {}", cluster.label(by)) } else { String::new() };
        let remedy = format!(
            "corosyncctl history shows the losses; to end the wait{place}: corosyncctl node admit {node}"
        );
        Finding::new(Warning, "damped", text, remedy).about([node])
    };
    waits.map(finding).collect()
}

/// Checks quorum now, and after one more node failure.
pub(super) fn check_quorum(cluster: &Cluster) -> Vec<Finding> {
    let quorum = &cluster.quorum;
    if quorum.waits_for.is_some() {
        return Vec::new();
    }
    let waiting = quorum.waiting.iter().map(|obstacle| {
        let text = format!("a change of the voters is waiting: {obstacle}");
        Finding::new(Warning, "votes_wait", text, "corosyncctl quorum explain")
    });
    check_votes(cluster).into_iter().chain(waiting).collect()
}

fn check_votes(cluster: &Cluster) -> Vec<Finding> {
    let quorum = &cluster.quorum;
    if !quorum.is_quorate {
        let reason = quorum.reason.as_deref().unwrap_or("this node is not in a ring yet");
        let text = format!("there is no quorum: {reason}");
        let remedy = if cluster.is_damped() {
            "other nodes have quorum, and this node waits for admission: corosyncctl status"
        } else {
            "corosyncctl quorum explain; if the missing nodes are certainly powered off: corosyncctl quorum force"
        };
        return vec![Finding::new(Critical, "no_quorum", text, remedy)];
    }
    if !quorum.has_provider && cluster.nodes.len() > 1 {
        let text = "no quorum provider is configured: a network partition would cause split brain";
        let remedy = "set quorum.provider = \"corosync_votequorum\" in the files; then stop all nodes, and on all: systemctl start corosync";
        return vec![Finding::new(Warning, "no_provider", text, remedy)];
    }
    if quorum.decisive.is_empty() {
        return Vec::new();
    }
    let lost = if cluster.members().all(|node| quorum.decisive.contains(&node)) {
        "any one node".to_owned()
    } else {
        list(quorum.decisive.iter().map(|&node| cluster.label(node)))
    };
    let absent = cluster.nodes.iter().filter(|(_, node)| !node.is_member);
    let absent: Vec<u32> = absent.map(|(node, _)| *node).collect();
    vec![if absent.is_empty() {
        let text = format!("quorum would be lost if {lost} failed");
        let remedy = "corosyncctl node add NAME, or add a quorum device: corosync-qdevice(8)";
        Finding::new(Note, "fragile_quorum", text, remedy)
    } else {
        let text = format!("no redundancy left: quorum would be lost if {lost} failed");
        let absent = list(absent.iter().map(|&node| cluster.label(node)));
        let remedy = format!("bring back {absent}: systemctl start corosync");
        Finding::new(Warning, "fragile_quorum", text, remedy)
    }]
}

/// Finds disagreements between pacemaker and the ring, and anything that blocks pacemaker.
pub(super) fn check_pacemaker(cluster: &Cluster) -> Vec<Finding> {
    let Some(pacemaker) = &cluster.pacemaker else { return Vec::new() };
    let mut findings = Vec::new();
    for (&node, state) in &pacemaker.nodes {
        if state.is_unclean {
            let text = "unclean: pacemaker will not fail over its resources until it is fenced";
            findings.push(
                Finding::new(Critical, "unclean", text, "stonith_admin --history '*' --verbose")
                    .about([node]),
            );
        } else if !state.is_online && cluster.members().any(|member| member == node) {
            let text = "in the ring, but pacemaker is not running there";
            findings
                .push(Finding::new(Warning, "without_pacemaker", text, "systemctl start pacemaker").at(node));
        } else if state.is_set_aside {
            let text = "pacemaker runs no resources there, because the node is in standby or maintenance";
            let remedy =
                "crm_standby --delete, or pcs node unstandby; for maintenance: pcs node unmaintenance";
            findings.push(Finding::new(Note, "set_aside", text, remedy).at(node));
        }
    }
    let of_all = [
        (
            cluster.quorum.is_quorate && !pacemaker.has_quorum,
            Warning,
            "pacemaker_quorum",
            "pacemaker has not noticed that there is quorum",
            "journalctl -u pacemaker -n 30",
        ),
        (
            !pacemaker.fences,
            Warning,
            "no_fencing",
            "fencing (STONITH) is disabled: a failed node may still write to shared data",
            "configure a fence device, then: crm_attribute --name stonith-enabled --update true",
        ),
        (
            pacemaker.is_in_maintenance,
            Note,
            "maintenance",
            "pacemaker is in maintenance mode and does not manage resources",
            "crm_attribute --name maintenance-mode --update false",
        ),
        (
            pacemaker.failures > 0,
            Warning,
            "failed_actions",
            "pacemaker has failed resource actions; crm_mon -1 lists them",
            "crm_resource --cleanup",
        ),
    ];
    let applies = of_all.into_iter().filter(|(is_so, ..)| *is_so);
    findings.extend(applies.map(|(_, level, code, text, remedy)| Finding::new(level, code, text, remedy)));
    findings
}
