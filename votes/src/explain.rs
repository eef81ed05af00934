//! What an administrator is told about the votes. Nothing here decides anything.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use api::Remedy;

use crate::{
    Basis, Obstacle, Reason, Tally, VoteReport, VoteState, VoterSet, desired, obstacle::list,
    overrides,
};

/// Why the members wait for quorum, or why the votes of `file`, which is that of a member, are not
/// active. `None` if they are, and any lack of quorum is that of an ordinary minority.
pub fn waiting(state: &VoteState, file: &VoterSet) -> Option<Obstacle> {
    let tally = state.tally();
    let is_quorate = state.verdict().is_quorate();
    // With corosync, a member that has quorum by its own file passes that on to the others.
    let is_expected = || {
        tally
            .members
            .files()
            .any(|it| corosync_has_quorum(&tally, it))
    };
    match state.verdict().reason {
        Reason::Bootstrap { .. } => return Some(Obstacle::Bootstrap),
        Reason::JustStarted => return Some(Obstacle::JustStarted),
        Reason::WaitingForAll { .. } if is_expected() => return Some(Obstacle::WaitsForAll),
        // An administrator who knows corosync expects quorum here, and needs to be told what to do.
        _ if !is_quorate && is_expected() => return Some(Obstacle::NoQuorum),
        _ => {}
    }
    let latest = state.known().latest()?;
    let next = match desired::with_file(&tally, file) {
        Ok(next) => next,
        Err(obstacle) => return Some(obstacle),
    };
    // The file differs from the voter set only by run-time votes, such as a force that has ended.
    // No change is waiting then: the members are an ordinary minority.
    if !is_quorate && latest.adjustment().is_some() && next.is_like(&latest.listed()) {
        return None;
    }
    if let Some((proposal, witnesses)) = state.reconfiguration().proposal()
        && next.is_like(proposal)
    {
        let slow = members_where(state, |member| !witnesses.contains(&member.node));
        return Some(Obstacle::NotStored(slow));
    }
    match state.reconfiguration().check(state.members(), next) {
        Err(obstacle) => Some(obstacle),
        Ok(Some(_)) => {
            // The ring could propose this file's votes. It has not, so the members do not agree on
            // it.
            let others = members_where(state, |member| *member.desired.file != *file);
            Some(Obstacle::FilesDiffer(others))
        }
        Ok(None) => {
            let mut new: Vec<u32> = file.voters().iter().map(|voter| voter.node).collect();
            new.retain(|node| latest.voter(*node).is_none());
            // Without quorum, they would get no vote by joining.
            (is_quorate && !new.is_empty()).then_some(Obstacle::NotJoined(new))
        }
    }
}

fn members_where(state: &VoteState, is_so: impl Fn(&VoteReport) -> bool) -> Vec<u32> {
    let members = state.members().iter().filter(|member| is_so(member));
    members.map(|member| member.node).collect()
}

/// Whether corosync could give the members quorum with this file. Its `wait_for_all` does not count:
/// a reload does not turn that on, and the vote of a quorum device can end the wait.
fn corosync_has_quorum(tally: &Tally<'_>, file: &VoterSet) -> bool {
    let members = &tally.members;
    let ours = tally.verdict();
    // With `-v`, corosync expects more votes only when more are present.
    let has_given_votes = members.iter().any(|member| member.given_votes.is_some());
    // It also counts a node that returns, without expecting its votes again.
    let theirs = members.count_by_id(file);
    theirs.is_quorate()
        || has_given_votes && ours.total > file.expected() / 2
        || theirs.total > ours.expected / 2
}

/// The members that have no vote in an active voter set, although the file gives them one.
pub fn without_vote(state: &VoteState) -> Vec<u32> {
    let tally = state.tally();
    // A member that is being removed may still have the old file.
    let agreed = state.agreed_file();
    let attendances = Vec::from_iter(tally.sets().iter().map(|set| tally.attendance(set)));
    members_where(state, |member| {
        let listed = agreed.unwrap_or(&member.desired.file).voter(member.node);
        let is_counted = attendances
            .iter()
            .all(|it| it.voter_of(member.node).is_some());
        !is_counted && listed.is_some_and(|voter| voter.votes > 0)
    })
}

/// What each member adds to [`Verdict::total`](crate::Verdict::total). The rest of it is from the
/// quorum device.
pub fn counted_votes(state: &VoteState) -> BTreeMap<u32, u32> {
    let tally = state.tally();
    let mut votes: BTreeMap<u32, u32> = tally.members.iter().map(|it| (it.node, 0)).collect();
    if let Some((set, _)) = tally.strictest_set(&|set| tally.members.device_vote(set)) {
        let adjusted = set.adjusted();
        let counted = match tally.basis(set) {
            Basis::Current => &adjusted,
            Basis::Listed | Basis::Expired => set,
        };
        for member in tally.attendance(set).counted {
            votes.extend(
                counted
                    .voter(member.voter)
                    .map(|it| (member.node, it.votes)),
            );
        }
    }
    votes
}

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
    let without_vote = without_vote(state);
    if !without_vote.is_empty() {
        let _ = write!(
            text,
            "; no votes are stored for {} (new, reinstalled, or its file `votes` is damaged)",
            list(&without_vote)
        );
    }
    let mut absent = absent_voters(&tally);
    // The nodes that are needed may be only in the files, and not among the stored voters.
    let lacks_nodes = matches!(obstacle, Obstacle::NoQuorum | Obstacle::WaitsForAll);
    if *obstacle == Obstacle::JustStarted || lacks_nodes && absent.is_empty() {
        absent = tally.members.absent_listed();
    }
    let name = |node: u32| match state.member(node) {
        // The id is present, but on another machine than the one that has the vote.
        Some(_) => format!("any machine that was node {node} before"),
        None => format!("node {node}"),
    };
    if !absent.is_empty() {
        let names: Vec<String> = absent.into_iter().map(name).collect();
        let nodes = names.join(", ");
        let remedy = if *obstacle == Obstacle::Bootstrap {
            Remedy::CompleteNewCluster { nodes }
        } else {
            Remedy::BringBackVoters { nodes }
        };
        let _ = write!(text, "; {remedy}");
    }
    // Advise restoring the file only if one was edited. A refused command has changed none.
    let is_active = |file| tally.sets().iter().any(|set| set.has_votes_of(file));
    let is_changed = !tally.members.files().all(|file| is_active(file));
    let can_restore = match obstacle {
        Obstacle::LosesQuorum { .. } | Obstacle::TooFewStay => is_changed,
        Obstacle::LosesDevice => true,
        _ => false,
    };
    if can_restore {
        let _ = write!(text, "; {}", Remedy::RestoreVotes);
    }
    if *obstacle == Obstacle::LosesDevice {
        // The change itself would end an ordinary force, just when the device withdraws its vote.
        return format!("{text}; {}", Remedy::ForcePermanently);
    }
    // `-e` cannot go below the votes that are present, which the change may take away.
    let expected = overrides::expected_min(&tally).unwrap_or(1);
    if matches!(*obstacle, Obstacle::LosesQuorum { total, .. } if total <= expected / 2) {
        return format!("{text}; {}", Remedy::ForceQuorum);
    }
    format!("{text}; {}", how_to_force(state))
}

/// The voters that are missing in an active voter set.
pub fn absent_voters(tally: &Tally<'_>) -> BTreeSet<u32> {
    let sets = tally.sets().iter();
    sets.flat_map(|set| tally.attendance(set).awaited())
        .collect()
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
        format!("the other half has tie-breaker node {holder}, and may have quorum")
    } else if verdict.device_decides && state.members().iter().all(is_refused) {
        format!(
            "corosync-qdevice does not vote for this partition, see `corosync-qdevice-tool -s`; {}",
            Remedy::AskQnetdAgain
        )
    } else {
        return None;
    };
    let nodes = list(&Vec::from_iter(absent_voters(&state.tally())));
    let remedy = Remedy::BringBackVoters { nodes };
    Some(format!("{cause}; {remedy}; {}", how_to_force(state)))
}

/// The commands that give the members quorum at once.
pub fn how_to_force(state: &VoteState) -> String {
    force_or(state, |votes| Remedy::LowerExpectedVotes { votes })
}

/// The same with the tool of Proxmox VE.
pub fn how_to_force_on_proxmox(state: &VoteState) -> String {
    force_or(state, |votes| Remedy::ForceOnProxmox { votes })
}

fn force_or(state: &VoteState, lower_expected: impl Fn(u32) -> Remedy) -> String {
    let votes = overrides::expected_min(&state.tally()).unwrap_or(1);
    format!("{} {}", Remedy::ForceQuorum, lower_expected(votes))
}
