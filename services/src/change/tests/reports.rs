//! What a proposal needs, when its outcome is certain, and which files count as agreed.

use std::collections::BTreeSet;

use protocol::crypto::{ClusterKey, Protection};

use super::*;
use crate::change::message::MemberState;

const NOTHING: [&str; 0] = [];

/// The first reload of the first ring.
const FIRST: Agreement = Agreement {
    forced: 0,
    seq: 4,
    rep: 1,
    round: 1,
    skipped_from: None,
};

/// A file that lists nodes 1 to `nodes`.
fn file(
    text: &'static str,
    version: u64,
    nodes: u32,
    agreement: Option<Agreement>,
) -> InstalledFile {
    InstalledFile {
        agreement,
        ..InstalledFile::new(text.into(), version, (1..=nodes).map(node).collect())
    }
}

/// Settings with a cluster key.
fn with_key(number: u32) -> Box<ExecutiveSettings> {
    let mut settings = settings(number, 3, 1_000);
    settings.links.protection = Protection::Aes256Gcm(ClusterKey(vec![7; 64].into()));
    Box::new(settings)
}

impl Cluster {
    /// These nodes have written a file, and the `members` learn of it.
    fn install(&mut self, numbers: &[u32], file: &InstalledFile, members: &[u32]) {
        for &number in numbers {
            self.with(number, |changes, _| changes.handle_installed(file.clone()));
            self.advance(number);
        }
        self.order_at(members, Effectiveness::Certain);
    }

    /// Node 1 proposes a file, and these members send good results.
    fn propose(&mut self, members: &[u32], force: bool) {
        self.replace_with(1, force);
        self.order_at(members, Effectiveness::Certain);
        for &number in members {
            assert_eq!(self.take(number), ["check 1 with a file"]);
            self.find(number, 1, good(number));
        }
    }

    /// The same, and they apply it.
    fn apply(&mut self, members: &[u32], force: bool) {
        self.propose(members, force);
        self.order_at(members, Effectiveness::Certain);
        assert_eq!(self.take(1), ["apply 1", "token 2000"]);
    }

    /// The agreements that the nodes have found since the last call.
    fn agreed(&mut self) -> Vec<Option<Agreement>> {
        self.nodes
            .values_mut()
            .map(|(_, out)| {
                out.take(|action| match action {
                    Action::Agree(file) => Some(file),
                    _ => None,
                })
                .pop_back()?
                .agreement
            })
            .collect()
    }
}

#[test]
fn without_quorum_a_proposal_is_refused_before_it_is_stored_and_a_reload_is_not() {
    for is_key in [false, true] {
        let mut cluster = Cluster::new();
        if is_key {
            cluster.rotate(1, false);
        } else {
            cluster.replace(1);
        }
        cluster.quorate = false;
        cluster.order();
        cluster.order();
        assert_eq!(cluster.take(1), ["forget 1", "CS_ERR_FAILED_OPERATION"]);
        assert_eq!(cluster.take(2), ["forget 1"]);
        cluster.ask(1);
        cluster.order();
        assert_eq!(cluster.take(1), ["check 2"]);
    }
}

#[test]
fn votes_that_cannot_take_effect_refuse_a_change_unless_they_wait_or_are_forced() {
    for (force, can_wait, first) in [
        (Some(false), true, "forget 1"),
        (Some(true), false, "apply 1"),
        (None, true, "apply 1"),
        (None, false, "forget 1"),
    ] {
        let mut cluster = Cluster::new();
        match force {
            Some(force) => cluster.replace_with(1, force),
            None => cluster.ask(1),
        }
        cluster.order();
        for number in 1..=3 {
            let objection = Some(VotesObjection {
                text: "node 4 must return".to_owned(),
                can_wait,
            });
            cluster.with(number, |changes, out| {
                changes.handle_checked(
                    CheckId(1),
                    good(number),
                    None,
                    objection,
                    &Dependents::default(),
                    out,
                );
            });
        }
        cluster.order();
        assert_eq!(cluster.take(1)[1], first, "{force:?}");
    }
}

#[test]
fn a_command_succeeds_when_the_last_member_has_installed_the_file() {
    let (mut cluster, new) = (Cluster::new(), file("new", 1, 3, Some(FIRST)));
    cluster.apply(&[1, 2, 3], false);
    cluster.install(&[1, 2], &new, &[1, 2, 3]);
    assert_eq!(cluster.take(1), NOTHING);
    // The file of another ring is no confirmation.
    cluster.install(
        &[3],
        &file(
            "other",
            1,
            3,
            Some(Agreement {
                forced: 0,
                seq: 8,
                ..FIRST
            }),
        ),
        &[1, 2, 3],
    );
    assert_eq!(cluster.take(1), NOTHING);
    cluster.install(&[3], &new, &[1, 2, 3]);
    assert_eq!(cluster.take(1), ["CS_OK"]);
}

#[test]
fn a_rotation_succeeds_when_the_last_member_has_written_the_key() {
    let mut cluster = Cluster::new();
    cluster.rotate(1, false);
    cluster.order();
    for number in 1..=3 {
        cluster.find(number, 1, Checked::Good(with_key(number)));
    }
    cluster.order();
    cluster.install(&[1, 2], &InstalledFile::default(), &[1, 2, 3]);
    assert_eq!(
        cluster.take(1),
        ["check 1 with a key", "apply 1", "token 1000"]
    );
    cluster.install(&[3], &InstalledFile::default(), &[1, 2, 3]);
    assert_eq!(cluster.take(1), ["CS_OK"]);
}

#[test]
fn a_later_ring_confirms_a_command_only_if_it_has_quorum() {
    for (quorate, answer) in [(true, "CS_OK"), (false, "CS_ERR_INTERRUPT")] {
        let mut cluster = Cluster::new();
        cluster.apply(&[1, 2, 3], false);
        cluster.install(&[1, 2], &file("new", 1, 3, Some(FIRST)), &[1, 2]);
        cluster.quorate = quorate;
        cluster.form(&[1, 2], 2);
        assert_eq!(cluster.take(1), [answer]);
    }
}

#[test]
fn a_last_result_in_the_transitional_configuration_leaves_the_outcome_unknown() {
    let mut cluster = Cluster::new();
    cluster.propose(&[1, 2, 3], false);
    cluster.with(1, Changes::interrupt);
    cluster.order_at(&[1], Effectiveness::Uncertain);
    cluster.form(&[1, 2], 2);
    assert!(
        cluster.nodes[&1].1.messages().is_empty(),
        "it is not repeated"
    );
    assert_eq!(cluster.take(1), ["forget 1"]);
    assert_eq!(cluster.nodes[&1].0.poll_timeout(), Some(at(12_000)));
    cluster.with(1, |changes, out| {
        changes.handle_timeout(at(12_000), &mut Map::default(), out);
    });
    assert_eq!(cluster.take(1), ["CS_ERR_INTERRUPT"]);
}

#[test]
fn a_reload_in_doubt_is_repeated_and_then_never_reported_as_refused() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), good(2), good(3)]);
    cluster.with(1, Changes::interrupt);
    cluster.order_at(&[1], Effectiveness::Uncertain);
    cluster.form(&[1], 2);
    cluster.order_at(&[1], Effectiveness::Certain);
    cluster.find(1, 2, bad("edited again"));
    cluster.order_at(&[1], Effectiveness::Certain);
    assert_eq!(
        cluster.take(1),
        ["forget 1", "check 2", "forget 2", "CS_ERR_INTERRUPT"]
    );
}

#[test]
fn a_request_that_is_delivered_during_the_sync_is_repeated() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    cluster.with(1, |changes, out| {
        changes.handle_dropped(
            node(1),
            &out.take_messages().pop_front().expect("a request").head,
        );
    });
    cluster.form(&[1, 2, 3], 2);
    cluster.order();
    assert_eq!(cluster.take(2), ["check 1"]);
}

#[test]
fn force_follows_the_installation_and_only_in_the_ring_of_the_command() {
    let new = file(
        "new",
        1,
        3,
        Some(Agreement {
            forced: 1,
            seq: 8,
            ..FIRST
        }),
    );
    for stays in [true, false] {
        let mut cluster = Cluster::new();
        (cluster.quorate, cluster.needs_force) = (false, true);
        cluster.form(&[1, 2], 2);
        cluster.apply(&[1, 2], true);
        cluster.install(&[1], &new, &[1, 2]);
        assert!(cluster.forced.is_empty());
        if !stays {
            cluster.form(&[1], 3);
            assert_eq!(cluster.take(1), ["CS_ERR_INTERRUPT"]);
            assert!(cluster.forced.is_empty());
            continue;
        }
        cluster.install(&[2], &new, &[1, 2]);
        cluster.advance(1);
        assert_eq!(cluster.take(1), NOTHING);
        assert_eq!(cluster.forced, [1]);
        (cluster.quorate, cluster.needs_force) = (true, false);
        cluster.advance(1);
        assert_eq!(cluster.take(1), ["CS_OK"]);
    }
}

#[test]
fn a_forced_rotation_with_quorum_drops_no_voter() {
    let mut cluster = Cluster::new();
    cluster.needs_force = true;
    cluster.rotate(1, true);
    cluster.order();
    cluster.find_good(1);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a key", "apply 1", "CS_OK", "token 2000"]
    );
    assert!(cluster.forced.is_empty());
}

#[test]
fn no_key_is_stored_while_the_members_use_different_ones() {
    let mut cluster = Cluster::new();
    cluster.with(3, |changes, _| changes.handle_key_adopted(&with_key(3)));
    cluster.form(&[1, 2, 3], 2);
    cluster.rotate(1, true);
    cluster.order();
    cluster.order();
    assert_eq!(cluster.take(1), ["forget 1", "CS_ERR_INVALID_PARAM"]);
    assert_eq!(cluster.take(2), ["forget 1"]);
}

#[test]
fn no_change_is_made_from_a_file_that_a_later_ring_has_superseded() {
    let mut cluster = Cluster::new();
    cluster.install(&[1], &file("lost", 1, 3, Some(FIRST)), &[1, 2, 3]);
    cluster.install(
        &[2, 3],
        &file(
            "won",
            1,
            3,
            Some(Agreement {
                forced: 0,
                seq: 8,
                ..FIRST
            }),
        ),
        &[1, 2, 3],
    );
    cluster.replace(1);
    cluster.order();
    assert_eq!(cluster.take(2), NOTHING);
    cluster.find(1, 1, good(1));
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a file", "forget 1", "CS_ERR_INVALID_PARAM"]
    );
}

#[test]
fn a_removed_node_leaves_when_all_others_have_the_file_and_it_has_no_vote() {
    let new = file("new", 1, 2, Some(FIRST));
    for last in ["file", "vote", "quorum"] {
        let mut cluster = removing_node_3();
        cluster.voters = if last == "vote" { vec![3] } else { Vec::new() };
        cluster.install(&[1], &new, &[1, 2, 3]);
        cluster.quorate = last != "quorum";
        if last != "file" {
            cluster.install(&[2], &new, &[1, 2, 3]);
        }
        assert_eq!(cluster.take(3), NOTHING, "{last}");
        assert!(!cluster.take(1).contains(&"CS_OK".to_owned()), "{last}");
        (cluster.voters, cluster.quorate) = (Vec::new(), true);
        cluster.install(&[2], &new, &[1, 2, 3]);
        (1..=3).for_each(|number| cluster.advance(number));
        assert_eq!(cluster.take(3), ["retire", "leave"], "{last}");
        assert_eq!(cluster.take(1).is_empty(), last == "quorum", "{last}");
    }
}

#[test]
fn a_list_that_was_edited_by_hand_retires_no_node() {
    let mut cluster = Cluster::new();
    cluster.install(
        &[1, 2],
        &file("edited", 1, 2, Some(Agreement { round: 0, ..FIRST })),
        &[1, 2, 3],
    );
    assert_eq!(cluster.take(3), NOTHING);
}

#[test]
fn a_lost_node_stays_in_the_list_while_it_is_a_voter() {
    let mut cluster = removing_node_3();
    cluster.voters = vec![3];
    cluster.form(&[1, 2], 2);
    assert!(cluster.nodes[&1].1.messages().is_empty());
    cluster.voters.clear();
    cluster.advance(1);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    assert_eq!(cluster.take(2), ["check 2"]);
}

#[test]
fn an_edited_file_is_agreed_when_a_majority_with_quorum_uses_it() {
    let (mut cluster, edited) = (Cluster::new(), file("edited", 9, 3, None));
    cluster.install(&[3], &edited, &[1, 2, 3]);
    assert_eq!(cluster.agreed(), [None; 3], "one of three");
    cluster.quorate = false;
    cluster.form(&[3], 2);
    cluster.form(&[1, 2, 3], 3);
    cluster.install(&[2], &edited, &[1, 2, 3]);
    assert_eq!(cluster.agreed(), [None; 3], "no quorum");
    cluster.quorate = true;
    cluster.form(&[1, 2, 3], 4);
    let agreement = Some(Agreement {
        forced: 0,
        seq: 16,
        rep: 1,
        round: 0,
        skipped_from: None,
    });
    assert_eq!(cluster.agreed(), [None, agreement, agreement]);

    // A node that gets the same text later has the same agreement.
    cluster.form(&[1, 2, 3], 5);
    cluster.install(&[1], &edited, &[1, 2, 3]);
    assert_eq!(cluster.agreed(), [agreement, None, None]);
}

#[test]
fn a_file_is_agreed_if_all_members_of_a_quorate_half_use_it() {
    let mut cluster = Cluster::new();
    cluster.form(&[1], 2);
    cluster.install(&[1], &file("edited", 9, 2, None), &[1]);
    assert_eq!(
        cluster.agreed()[0],
        Some(Agreement {
            forced: 0,
            seq: 8,
            rep: 1,
            round: 0,
            skipped_from: None,
        })
    );
}

#[test]
fn a_text_that_differs_only_in_local_details_outranks_no_file_of_its_version() {
    let mut cluster = Cluster::new();
    cluster.install(&[1, 2], &file("distributed", 9, 3, Some(FIRST)), &[1, 2, 3]);
    cluster.install(&[3], &file("with a comment", 9, 3, None), &[1, 2, 3]);
    assert_eq!(cluster.agreed(), [None, None, Some(Agreement::default())]);
}

#[test]
fn a_minority_of_the_listed_nodes_agrees_on_no_file() {
    let mut cluster = Cluster::new();
    cluster.install(&[1, 2], &file("edited", 9, 5, None), &[1, 2, 3]);
    assert_eq!(
        cluster.agreed(),
        [None; 3],
        "two of three members, but of five nodes"
    );

    // Without a quorum provider, a node that is alone counts as quorate.
    cluster.quorate = false;
    cluster.form(&[1], 2);
    let votes = VoteFacts {
        decided: 0,
        stored: 0,
        forced: 0,
        quorate: None,
        needs_force: false,
        voters: &std::collections::BTreeSet::new(),
    };
    cluster.with(1, |changes, out| {
        assert!(!changes.advance(at(0), &votes, &Dependents::default(), out));
    });
    assert_eq!(cluster.agreed(), [None; 3]);
}

#[test]
fn an_edit_of_the_settings_is_not_agreed_because_its_version_is() {
    let mut cluster = Cluster::new();
    cluster.install(
        &[1, 2, 3],
        &file("distributed", 9, 3, Some(FIRST)),
        &[1, 2, 3],
    );
    cluster.with(3, |changes, _| {
        changes.handle_key_adopted(&settings(3, 3, 200));
    });
    cluster.install(&[3], &file("edited", 9, 3, None), &[1, 2, 3]);
    assert_eq!(cluster.agreed(), [None; 3]);
}

#[test]
fn a_former_file_does_not_count_for_the_present_one() {
    let mut cluster = Cluster::new();
    cluster.install(&[1, 3], &file("distributed", 9, 3, Some(FIRST)), &[1, 2, 3]);
    cluster.with(3, |changes, _| {
        changes.handle_installed(file("edited", 9, 3, None));
    });
    cluster.advance(3);
    assert_eq!(cluster.agreed(), [None; 3]);
}

#[test]
fn an_earlier_command_of_the_same_ring_confirms_no_later_one() {
    let mut cluster = Cluster::new();
    cluster.apply(&[1, 2, 3], false);
    cluster.install(&[1, 2, 3], &file("first", 1, 3, Some(FIRST)), &[1, 2, 3]);
    cluster.replace(1);
    cluster.order();
    cluster.find_good(2);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["CS_OK", "check 2 with a file", "apply 2", "token 2000"]
    );
}

#[test]
fn a_key_needs_the_nodes_that_only_the_files_list() {
    let mut cluster = Cluster::new();
    cluster.rotate(1, false);
    cluster.order();
    for number in 1..=3 {
        let checked = Checked::Good(Box::new(settings(number, 4, 1_000)));
        cluster.find(number, 1, checked);
    }
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a key", "forget 1", "CS_ERR_INVALID_PARAM"]
    );
}

#[test]
fn a_removed_node_stays_while_its_clients_want_to_be_asked() {
    let mut cluster = removing_node_3();
    cluster.tracked = Some(3);
    cluster.install(&[1, 2], &file("new", 1, 2, Some(FIRST)), &[1, 2, 3]);
    assert_eq!(cluster.take(3), NOTHING);
}

/// Node 3 has no vote, and its file is from before its removal, which node 1 has installed.
#[test]
fn a_node_retires_only_if_no_later_command_lists_it_again() {
    let second = Agreement { round: 2, ..FIRST };
    let own = file("old", 1, 3, None);
    let removal = file("removal", 2, 2, Some(FIRST));
    let voters = BTreeSet::from([node(1), node(2)]);
    let votes = VoteFacts {
        quorate: Some(true),
        forced: 0,
        decided: 0,
        stored: 0,
        needs_force: false,
        voters: &voters,
    };
    for (of_node_2, is_removed) in [
        (removal.clone(), true),
        (file("a setting", 3, 2, Some(second)), true),
        (file("added again", 3, 3, Some(second)), false),
    ] {
        let mut reports = MemberReports::new(&settings(3, 3, 1_000));
        reports.on_installed(own.clone());
        let state = reports.begin_sync();
        for (number, file) in (1..).zip([&removal, &of_node_2, &own]) {
            let file = file.clone();
            reports.on_report(
                node(number),
                MemberState {
                    file,
                    ..state.clone()
                },
            );
        }
        reports.on_ring(&completion(&[1, 2, 3]).members);
        assert_eq!(reports.is_removed(&votes), is_removed, "{of_node_2:?}");
    }
}
