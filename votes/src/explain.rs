//! What an administrator is told when quorum or a change is withheld.

use std::{collections::BTreeSet, fmt::Write as _};

use crate::{Obstacle, Reason, VoteReport, VoteState, obstacle::list};

const RESTORE: &str = "; or restore the file and reload";

/// The obstacle and the way out, in one line.
pub fn with_remedy(state: &VoteState, obstacle: &Obstacle) -> String {
    let mut text = obstacle.to_string();
    if !obstacle.yields_to_force() {
        return text;
    }
    let tally = state.tally();
    let has_device = tally.sets().iter().any(|set| set.rules().device_votes > 0);
    if has_device && matches!(obstacle, Obstacle::AbsentCouldHaveQuorum(_)) {
        text += " and the quorum device";
    }
    let without_vote = tally.without_vote();
    if !without_vote.is_empty() {
        let _ = write!(
            text,
            "; no votes are stored for {} (new or reinstalled)",
            list(&without_vote)
        );
    }
    let mut absent: BTreeSet<u32> = tally
        .sets()
        .iter()
        .flat_map(|set| tally.absent_from(set))
        .collect();
    if *obstacle == Obstacle::JustStarted || *obstacle == Obstacle::NoQuorum && absent.is_empty() {
        absent = tally.absent_listed();
    }
    let name = |node: u32| match state.member(node) {
        Some(_) => format!("the machine that was node {node} before"),
        None => format!("node {node}"),
    };
    if !absent.is_empty() {
        let names: Vec<String> = absent.into_iter().map(name).collect();
        let verb = if *obstacle == Obstacle::Bootstrap {
            "start or connect"
        } else {
            "bring back"
        };
        let _ = write!(text, "; {verb} {}", names.join(", "));
    }
    // A command that is refused has changed no file.
    let is_changed = tally.has_changed_file();
    text += match obstacle {
        Obstacle::LosesQuorum { .. } | Obstacle::TooFewStay if is_changed => RESTORE,
        Obstacle::LosesDevice => RESTORE,
        _ => "",
    };
    let _ = write!(text, "; {}", how_to_force(state));
    if *obstacle == Obstacle::LosesDevice {
        text += "; a reload ends that force, unless it is `corosyncctl quorum force --permanent`";
    }
    text
}

/// Why the tie-breaker or corosync-qdevice gives no quorum to the members, and the way out. An
/// administrator may expect quorum here if the other side has failed.
pub fn lost_tie(state: &VoteState) -> Option<String> {
    let verdict = state.verdict();
    let is_refused = |member: &VoteReport| {
        let device = member.device;
        device.arbiters == 0 && device.alive && device.polled && !device.casts
    };
    let cause = if let Reason::TieLost {
        holder: Some(holder),
    } = verdict.reason
    {
        // corosync moves the tie-breaker when its node fails.
        format!(
            "the other half has tie-breaker node {holder}, and may have quorum; bring back one of \
             its nodes"
        )
    } else if verdict.device_decides && state.members().iter().all(is_refused) {
        // corosync-qnetd does not reconsider a refusal when the other side disconnects.
        "corosync-qdevice does not vote for this partition, see `corosync-qdevice-tool -s`; if \
         corosync-qnetd has chosen nodes that have failed since, restart corosync-qdevice"
            .to_owned()
    } else {
        return None;
    };
    Some(format!("{cause}; {}", how_to_force(state)))
}

/// The commands that give the members quorum at once.
pub fn how_to_force(state: &VoteState) -> String {
    format!(
        "if all absent machines are certainly powered off, run `corosyncctl quorum force` or \
         `corosync-quorumtool -e {}`",
        state.expected_min().unwrap_or(1)
    )
}
