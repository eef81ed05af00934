//! What an administrator is told when quorum or a change is withheld.

use std::{collections::BTreeSet, fmt::Write as _};

use crate::{Obstacle, Reason, VoteState, obstacle::list};

/// The obstacle and the way out, in one line.
pub fn explain(state: &VoteState, obstacle: &Obstacle) -> String {
    let mut text = obstacle.to_string();
    if !obstacle.yields_to_force() {
        return text;
    }
    let tally = state.tally();
    let without_vote = tally.without_vote();
    if !without_vote.is_empty() {
        let _ = write!(
            text,
            "; no votes are stored for {} (new or reinstalled)",
            list(&without_vote)
        );
    }
    let absent: BTreeSet<u32> = tally
        .sets()
        .iter()
        .flat_map(|set| tally.absent_from(set))
        .collect();
    let name = |node: u32| match state.member(node) {
        Some(_) => format!("the machine that was node {node} before"),
        None => format!("node {node}"),
    };
    if !absent.is_empty() {
        let names: Vec<String> = absent.into_iter().map(name).collect();
        let _ = write!(text, "; bring back {}", names.join(", "));
    }
    if matches!(
        obstacle,
        Obstacle::LosesQuorum { .. }
            | Obstacle::LosesDevice
            | Obstacle::TooFewStay
            | Obstacle::TwoNodeEnds
    ) {
        text += "; or restore the file and reload";
    }
    if let Obstacle::NewNodesCouldWin(_) = obstacle {
        text += "; or stop the new nodes, restore the file and reload";
    }
    format!("{text}; {}", how_to_force(state))
}

/// Why half of the votes are not enough, and the way out. corosync moves the tie-breaker when its
/// node fails, so an administrator may expect quorum here.
pub fn lost_tie(state: &VoteState) -> Option<String> {
    let Reason::TieLost {
        holder: Some(holder),
    } = state.verdict().reason
    else {
        return None;
    };
    Some(format!(
        "the other half has tie-breaker node {holder}, and may have quorum; bring back one of its \
         nodes; {}",
        how_to_force(state)
    ))
}

/// The commands that give the members quorum at once.
pub fn how_to_force(state: &VoteState) -> String {
    format!(
        "if all absent machines are certainly powered off, run `corosyncctl quorum force` or \
         `corosync-quorumtool -e {}`",
        state.expected_min().unwrap_or(1)
    )
}
