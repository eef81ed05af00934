//! Reloads on several nodes. The test orders their messages.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use ipc::message::Reply;
use protocol::{RingSeq, ring::RingSettings};

use super::*;
use crate::{
    admin::tests::{COMMAND, completion, outcomes},
    cfg::tests::{at, ip, links, node},
    node::{
        effect::{Accounts, CheckSubject, FileRequest},
        installed_file::Agreement,
        outbox::OrderedMessage,
    },
};

mod reports;
mod retry;

const ASKER: ClientId = ClientId(7);
const OTHER: ClientId = ClientId(8);

/// The services of nodes that are in one ring.
struct Cluster {
    nodes: BTreeMap<u32, (Changes, Outbox)>,
    now: Instant,
    /// The votes, as all nodes see them.
    quorate: bool,
    needs_force: bool,
    voters: Vec<u32>,
    /// The nodes that have forced quorum.
    forced: Vec<u32>,
    /// The node on which a client must approve a shutdown.
    tracked: Option<u32>,
}

fn settings(node_number: u32, nodes: u32, token_ms: u64) -> ExecutiveSettings {
    let ms = Duration::from_millis;
    let addresses: Vec<_> = (1..=nodes)
        .map(|number| (number, format!("10.0.0.{number}")))
        .collect();
    let peers: Vec<_> = addresses
        .iter()
        .filter(|(number, _)| *number != node_number)
        .map(|(number, address)| (*number, address.as_str()))
        .collect();
    let links = links(node_number, &peers);
    let ring = RingSettings {
        node: node(node_number),
        token_timeout: ms(token_ms),
        stall_timeout: Duration::ZERO,
        token_retransmit: ms(token_ms / 4),
        token_hold: ms(token_ms / 5),
        join: ms(50),
        consensus: ms(token_ms * 2),
        merge: ms(200),
        listen: ms(300),
        window_size: 50,
        max_messages: 17,
        adapts_to_long_paths: false,
        accelerated: false,
        seqno_unchanged_const: 30,
        frame_bytes_max: links.frame_bytes_max(),
        message_bytes_max: 1 << 20,
        send_queue_bytes_max: 8 << 20,
        peers: peers.len(),
    };
    let address = SocketAddr::new(ip(&format!("10.0.0.{node_number}")), 5405);
    let token = api::SettingValue::Time(ring.token_timeout);
    ExecutiveSettings {
        config_version: 0,
        common_values: [("totem.token".to_owned(), token)].into(),
        ring,
        links,
        quorum: None,
        arbiters: Default::default(),
        addresses: address.into(),
        bound: address.into(),
        accounts: Accounts::default(),
    }
}

fn good(node: u32) -> Checked {
    Checked::Good(Box::new(settings(node, 3, 2_000)))
}

/// A good file without node 3.
fn short(node: u32) -> Checked {
    Checked::Good(Box::new(settings(node, 2, 1_000)))
}

fn bad(line: &str) -> Checked {
    Checked::Bad(vec![line.to_owned()])
}

impl Cluster {
    /// Nodes 1 to 3, and a client of node 1.
    fn new() -> Self {
        Self::of(3)
    }

    fn of(count: u32) -> Self {
        let mut nodes = BTreeMap::new();
        for number in 1..=count {
            let own = settings(number, count, 1_000);
            let changes = Changes::new(&own);
            nodes.insert(number, (changes, Outbox::default()));
        }
        let mut this = Self {
            nodes,
            now: Instant::ZERO,
            quorate: true,
            needs_force: false,
            voters: Vec::new(),
            forced: Vec::new(),
            tracked: None,
        };
        this.form(&Vec::from_iter(1..=count), 1);
        this
    }

    /// The current ring ends, and these nodes form another one.
    fn form(&mut self, members: &[u32], nonce: u32) {
        self.form_with(members, nonce, members);
    }

    /// The same. Of the members, only the `survivors` were in the ring before.
    fn form_with(&mut self, members: &[u32], nonce: u32, survivors: &[u32]) {
        let mut completion = completion(members);
        completion.ring.nonce = nonce;
        completion.ring.seq = RingSeq(4 * u64::from(nonce));
        completion
            .survivors
            .retain(|member| survivors.contains(&member.node.get()));
        let mut parts = Vec::new();
        for &number in members {
            self.with(number, |changes, out| {
                changes.interrupt(out);
                parts.push((node(number), changes.begin_sync()));
            });
        }
        for &number in members {
            self.with(number, |changes, out| {
                parts
                    .iter()
                    .for_each(|(sender, part)| changes.stage(*sender, part));
                changes.activate(at(0), &completion, &mut Map::default(), out);
            });
            self.advance(number);
        }
    }

    /// A node takes the steps that are due.
    fn advance(&mut self, number: u32) {
        let dependents = self.dependents(number);
        let voters = &self.voters.iter().copied().map(node).collect();
        let votes = VoteFacts {
            decided: 0,
            stored: 0,
            forced: 0,
            quorate: Some(self.quorate),
            needs_force: self.needs_force,
            voters,
        };
        let (changes, out) = self.nodes.get_mut(&number).expect("it is there");
        if changes.advance(self.now, &votes, &dependents, out) {
            self.forced.push(number);
        }
    }

    fn dependents(&self, number: u32) -> Dependents {
        Dependents {
            trackers: usize::from(self.tracked == Some(number)),
            ..Dependents::default()
        }
    }

    /// The check of a node ends.
    fn find(&mut self, number: u32, check: u64, checked: Checked) {
        let dependents = self.dependents(number);
        self.with(number, |changes, out| {
            changes.handle_checked(CheckId(check), checked, None, None, &dependents, out);
        });
    }

    /// The checks of all nodes find good files.
    fn find_good(&mut self, check: u64) {
        for number in 1..=3 {
            self.find(number, check, good(number));
        }
    }

    /// Node 3 has gone. The others form a ring, and apply the file without it in a second round.
    #[track_caller]
    fn apply_without_node_3(&mut self) {
        self.form(&[1, 2], 2);
        self.order_at(&[1, 2], Effectiveness::Certain);
        for number in [1, 2] {
            self.find(number, 2, short(number));
        }
        self.order_at(&[1, 2], Effectiveness::Certain);
        for number in [1, 2] {
            assert_eq!(self.take(number), ["check 2", "apply 2", "token 1000"]);
        }
    }

    fn ask(&mut self, number: u32) {
        self.ask_as(number, ASKER);
    }

    fn ask_as(&mut self, number: u32, client: ClientId) {
        let now = self.now;
        self.with(number, |changes, out| {
            changes.reload(now, Some(Requester::Cfg(client)), out);
        });
    }

    /// The daemon of a node has generated a new cluster key for the client.
    fn rotate(&mut self, number: u32, force: bool) {
        let (now, key) = (
            self.now,
            KeyProposal {
                wrapped: Bytes::from_static(b"a key"),
                force,
            },
        );
        self.with(number, |changes, out| {
            changes.propose_key(now, COMMAND, Some(key), out);
        });
    }

    /// A client of the node replaces the configuration files of all nodes.
    fn replace(&mut self, number: u32) {
        self.replace_with(number, false);
    }

    fn replace_with(&mut self, number: u32, force: bool) {
        let (now, text) = (self.now, "a file".to_owned());
        self.with(number, |changes, out| {
            changes.propose_file(now, COMMAND, text, force, out);
        });
    }

    fn with(&mut self, number: u32, act: impl FnOnce(&mut Changes, &mut Outbox)) {
        let (changes, out) = self.nodes.get_mut(&number).expect("it is there");
        act(changes, out);
    }

    /// Orders all pending messages and delivers them to the nodes in `at`.
    fn order_at(&mut self, at: &[u32], effectiveness: Effectiveness) {
        let said: VecDeque<(u32, OrderedMessage)> = self
            .nodes
            .iter_mut()
            .flat_map(|(&number, (_, out))| {
                out.take_messages()
                    .into_iter()
                    .map(move |message| (number, message))
            })
            .collect();
        for (sender, message) in said {
            for number in at {
                let (changes, out) = self.nodes.get_mut(number).expect("it is there");
                assert!(changes.handle_message(
                    self.now,
                    node(sender),
                    &message.head,
                    effectiveness,
                    &mut Map::default(),
                    out
                ));
                if effectiveness == Effectiveness::Certain {
                    self.advance(*number);
                }
            }
        }
    }

    fn order(&mut self) {
        self.order_at(&[1, 2, 3], Effectiveness::Certain);
    }

    /// Whether a node has announced an administrator's reload since the last call.
    fn ends_force(&mut self, number: u32) -> bool {
        let (_, out) = self.nodes.get_mut(&number).expect("it is there");
        !out.take(|action| matches!(action, Action::Reloaded).then_some(()))
            .is_empty()
    }

    /// Effects of a node since the last call, as text.
    fn take(&mut self, number: u32) -> Vec<String> {
        let (_, out) = self.nodes.get_mut(&number).expect("it is there");
        let mut done: Vec<String> = out
            .take_effects()
            .into_iter()
            .map(|effect| match effect {
                Effect::File(FileRequest::Check(CheckId(id), CheckSubject::OwnFiles)) => {
                    format!("check {id}")
                }
                Effect::File(FileRequest::Check(CheckId(id), CheckSubject::Key(key))) => {
                    assert_eq!(key.wrapped, b"a key"[..]);
                    format!("check {id} with a key")
                }
                Effect::File(FileRequest::Check(CheckId(id), CheckSubject::File(file, _))) => {
                    assert_eq!(file.text, b"a file"[..]);
                    format!("check {id} with a file")
                }
                Effect::File(FileRequest::Install(CheckId(id))) => format!("keep {id}"),
                Effect::File(FileRequest::Retire) => "retire".to_owned(),
                Effect::File(FileRequest::Apply(CheckId(id))) => format!("apply {id}"),
                Effect::File(FileRequest::DropCheck(CheckId(id))) => format!("forget {id}"),
                Effect::Reply {
                    reply: Reply::Cfg(ipc::message::cfg::Reply::Command(_, error)),
                    ..
                } => error.to_string(),
                Effect::Outcome(
                    _,
                    Err(Error {
                        kind: ErrorKind::Refused,
                        message,
                        ..
                    }),
                ) => message,
                Effect::Outcome(_, outcome) => cs_error(&outcome).to_string(),
                other => panic!("{other:?}"),
            })
            .collect();
        if !out
            .take(|action| matches!(action, Action::Leave).then_some(()))
            .is_empty()
        {
            done.push("leave".to_owned());
        }
        if let Some(settings) = out
            .take(|action| match action {
                Action::Reconfigure(settings) => Some(settings),
                _ => None,
            })
            .pop_back()
        {
            done.push(format!("token {}", settings.ring.token_timeout.as_millis()));
        }
        done
    }

    /// Starts a round in which the nodes' checks have these results.
    fn round(&mut self, found: [Checked; 3]) {
        self.ask(1);
        self.order();
        for (number, checked) in (1..).zip(found) {
            assert_eq!(
                self.take(number).last().map(String::as_str),
                Some("check 1")
            );
            self.find(number, 1, checked);
        }
    }
}

#[test]
fn where_all_are_good_all_apply_and_the_asker_is_told() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), good(2), good(3)]);
    assert_eq!(
        cluster.take(1),
        [""; 0],
        "no node applies before all have sent their results"
    );
    cluster.order();
    assert_eq!(cluster.take(1), ["apply 1", "CS_OK", "token 2000"]);
    for other in [2, 3] {
        assert_eq!(cluster.take(other), ["apply 1", "token 2000"]);
    }
    assert_eq!(cluster.nodes[&1].0.poll_timeout(), None);
}

#[test]
fn one_bad_file_keeps_everything_as_it_is_everywhere() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), bad("corosync.toml:3:1: no"), good(3)]);
    cluster.order();
    assert_eq!(cluster.take(1), ["forget 1", "CS_ERR_INVALID_PARAM"]);
    for other in [2, 3] {
        assert_eq!(cluster.take(other), ["forget 1"]);
    }
}

#[test]
fn a_command_gets_the_reasons_of_each_node() {
    let mut cluster = Cluster::new();
    cluster.with(1, |changes, out| {
        changes.reload(at(0), Some(COMMAND.into()), out);
    });
    cluster.order();
    for (number, checked) in [(1, good(1)), (2, bad("no")), (3, bad("nor this"))] {
        cluster.find(number, 1, checked);
    }
    cluster.order();
    let Some(Effect::Outcome(COMMAND, Err(error))) = cluster.nodes[&1].1.effects().pop_back()
    else {
        panic!("no outcome")
    };
    assert_eq!(error.kind, ErrorKind::Rejected);
    assert_eq!(
        error.rejections,
        [(2, vec!["no".to_owned()]), (3, vec!["nor this".to_owned()])].into()
    );
}

#[test]
fn valid_files_that_differ_are_not_applied_and_no_error_for_libcfg() {
    let mut cluster = Cluster::new();
    let other = |nodes, token_ms| Checked::Good(Box::new(settings(3, nodes, token_ms)));
    for different in [other(4, 2_000), other(3, 2_001), Checked::Unlisted] {
        let mut cluster = Cluster::new();
        cluster.round([good(1), good(2), different]);
        cluster.order();
        assert!(!cluster.ends_force(1));
        assert_eq!(cluster.take(1), ["forget 1", "CS_OK"]);
        assert_eq!(cluster.nodes[&1].0.differing, [node(3)].into());
        assert_eq!(cluster.nodes[&3].0.differing, [node(1), node(2)].into());
    }
    cluster.round([good(1), good(2), other(3, 2_000)]);
    cluster.order();
    assert_eq!(cluster.take(3), ["apply 1", "token 2000"]);
}

#[test]
fn in_a_large_ring_the_members_refer_to_the_first_result() {
    let all = Vec::from_iter(1..=20);
    for odd in [None, Some(1), Some(7)] {
        let mut cluster = Cluster::of(20);
        cluster.ask(1);
        cluster.order_at(&all, Effectiveness::Certain);
        for &number in &all {
            let token_ms = if odd == Some(number) { 3_000 } else { 2_000 };
            let file = settings(number, 20, token_ms);
            cluster.find(number, 1, Checked::Good(Box::new(file)));
        }
        cluster.order_at(&all, Effectiveness::Certain);
        cluster.with(2, |_, out| {
            let result = out
                .take_messages()
                .pop_back()
                .expect("it has waited for node 1");
            assert_eq!(result.head.len() < 20, odd != Some(1));
            out.send(result);
        });
        cluster.order_at(&all, Effectiveness::Certain);
        let has_applied = cluster.take(2).iter().any(|step| step == "apply 1");
        assert_eq!(has_applied, odd.is_none());
        assert!(
            cluster.nodes[&2]
                .0
                .differing
                .iter()
                .copied()
                .eq(odd.map(node))
        );
    }
}

#[test]
fn a_request_that_a_change_of_the_membership_interrupts_is_repeated() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), good(2), good(3)]);
    cluster.form(&[1, 2], 2);
    assert_eq!(cluster.take(1), ["forget 1"]);
    // The results of the earlier round are delivered, too, and do not count.
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    for number in [1, 2] {
        cluster.find(number, 1, bad("of the old check"));
        cluster.find(number, 2, good(number));
    }
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    assert_eq!(
        cluster.take(1),
        ["check 2", "apply 2", "CS_OK", "token 2000"]
    );
    assert_eq!(
        cluster.take(2),
        ["forget 1", "check 2", "apply 2", "token 2000"]
    );
}

#[test]
fn a_request_that_comes_when_the_configuration_ends_begins_its_round_in_the_next_one() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    cluster.order_at(&[1, 2], Effectiveness::Uncertain);
    assert_eq!(cluster.take(1), [""; 0]);
    cluster.form(&[1, 2], 2);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    assert_eq!(
        (cluster.take(1), cluster.take(2)),
        (vec!["check 1".to_owned()], vec!["check 1".to_owned()])
    );
}

#[test]
fn a_ring_that_changes_again_and_again_ends_the_request() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    for nonce in 2..7 {
        cluster.order();
        assert_eq!(cluster.take(1).len(), 1, "one more check");
        cluster.form(&[1, 2, 3], nonce);
        cluster.take(2);
        cluster.take(3);
        if nonce < 6 {
            assert_eq!(cluster.take(1), [format!("forget {}", nonce - 1)]);
        }
    }
    assert_eq!(cluster.take(1), ["forget 5", "CS_ERR_TRY_AGAIN"]);
}

#[test]
fn requests_that_come_during_a_round_share_the_next_one() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    cluster.ask_as(1, OTHER);
    cluster.ask(1);
    assert_eq!(
        cluster.take(1),
        ["CS_ERR_BUSY"],
        "one request for each client"
    );
    cluster.order();
    // The files are read from here on. What follows may be about newer files.
    cluster.ask(2);
    cluster.ask(3);
    cluster.order();
    cluster.find_good(1);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        [
            "check 1",
            "apply 1",
            "CS_OK",
            "CS_OK",
            "check 2",
            "token 2000"
        ]
    );
    assert_eq!(
        cluster.take(2),
        ["check 1", "apply 1", "check 2", "token 2000"]
    );
    cluster.find_good(2);
    cluster.order();
    assert_eq!(cluster.take(1), ["apply 2", "token 2000"]);
    for asker in [2, 3] {
        let told = cluster.take(asker);
        assert_eq!(
            told[told.len() - 3..],
            ["apply 2", "CS_OK", "token 2000"],
            "node {asker}"
        );
    }
    assert!(
        cluster
            .nodes
            .values()
            .all(|(changes, out)| changes.poll_timeout().is_none() && out.messages().is_empty())
    );
}

#[test]
fn a_client_that_asks_during_its_nodes_round_gets_the_result_of_the_next_one() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), good(2), good(3)]);
    cluster.ask_as(1, OTHER);
    cluster.order();
    assert_eq!(cluster.take(1), ["apply 1", "CS_OK", "token 2000"]);
    cluster.order();
    cluster.find_good(2);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 2", "apply 2", "CS_OK", "token 2000"]
    );
}

#[test]
fn a_node_that_is_taken_from_the_list_while_it_runs_goes_when_it_stops() {
    // Nodes 1 and 2 have the new list. The file of node 3 is the old one, as `pcs` leaves it, or
    // lacks this node.
    for third in [good(3), bad("this node is not in the list")] {
        let mut cluster = Cluster::new();
        cluster.round([short(1), short(2), third]);
        cluster.order();
        assert_eq!(cluster.take(1), ["keep 1", "CS_OK"], "it waits");
        assert_eq!(cluster.take(2), ["keep 1"]);

        cluster.apply_without_node_3();
    }
}

#[test]
fn a_list_that_waits_applies_although_the_lowest_node_has_restarted_meanwhile() {
    let mut cluster = Cluster::new();
    cluster.round([short(1), short(2), good(3)]);
    cluster.order();
    assert_eq!(cluster.take(2), ["keep 1"]);
    // The new incarnation of node 1 does not know that a list waits.
    let own = settings(1, 2, 1_000);
    let changes = Changes::new(&own);
    cluster.nodes.insert(1, (changes, Outbox::default()));
    cluster.form_with(&[1, 2, 3], 2, &[2, 3]);
    cluster.form(&[1, 2], 3);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    assert_eq!(
        (cluster.take(1), cluster.take(2)),
        (vec!["check 1".to_owned()], vec!["check 2".to_owned()])
    );
}

#[test]
fn a_list_that_waits_applies_although_the_node_that_requests_it_is_lost() {
    let mut cluster = Cluster::new();
    cluster.round([short(1), short(2), good(3)]);
    cluster.order();
    cluster.form(&[1, 2], 2);
    // The request of node 1 has not been ordered.
    cluster.nodes.remove(&1);
    cluster.form(&[2], 3);
    cluster.order_at(&[2], Effectiveness::Certain);
    assert_eq!(cluster.take(2), ["keep 1", "check 2"]);
}

#[test]
fn a_node_with_a_wrong_list_removes_no_others() {
    let mut cluster = Cluster::new();
    let alone = Checked::Good(Box::new(settings(1, 1, 1_000)));
    cluster.round([alone, good(2), good(3)]);
    cluster.order();
    assert_eq!(cluster.take(1), ["forget 1", "CS_OK"]);
}

#[test]
fn a_node_that_cannot_check_in_time_says_so() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    cluster.order();
    for number in [1, 3] {
        cluster.find(number, 1, good(number));
    }
    assert_eq!(cluster.nodes[&2].0.poll_timeout(), Some(at(10_000)));
    cluster.with(2, |changes, out| {
        changes.handle_timeout(at(10_000), &mut Map::default(), out);
    });
    // The result of the late check is ignored.
    cluster.find(2, 1, good(2));
    assert_eq!(cluster.nodes[&2].1.messages().len(), 1);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1", "forget 1", "CS_ERR_INVALID_PARAM"]
    );
}

#[test]
fn a_request_that_is_not_ordered_in_time_is_given_up_and_never_applied() {
    let mut cluster = Cluster::new();
    cluster.ask(1);
    // Ten seconds, and two peer timeouts.
    assert_eq!(cluster.nodes[&1].0.poll_timeout(), Some(at(12_000)));
    cluster.with(1, |changes, out| {
        changes.handle_timeout(at(12_000), &mut Map::default(), out);
    });
    assert_eq!(cluster.take(1), ["CS_ERR_TIMEOUT"]);
    cluster.order();
    for number in [2, 3] {
        cluster.find(number, 1, good(number));
    }
    cluster.order();
    assert_eq!(cluster.take(1), ["forget 1"]);
    assert_eq!(cluster.take(2), ["check 1", "forget 1"]);
}

#[test]
fn an_asker_that_goes_away_changes_nothing_for_the_others() {
    let mut cluster = Cluster::new();
    cluster.round([good(1), good(2), good(3)]);
    cluster.with(1, |changes, _| changes.disconnect(ASKER));
    cluster.order();
    assert_eq!(cluster.take(1), ["apply 1", "token 2000"]);
}

#[test]
fn a_signal_reloads_as_a_client_does() {
    let mut cluster = Cluster::new();
    cluster.with(2, |changes, out| changes.reload(at(0), None, out));
    cluster.order();
    for number in 1..=3 {
        assert_eq!(cluster.take(number), ["check 1"]);
    }
}

#[test]
fn a_new_cluster_key_has_a_round_of_its_own() {
    let mut cluster = Cluster::new();
    cluster.rotate(1, false);
    cluster.rotate(1, false);
    assert_eq!(cluster.take(1), ["CS_ERR_BUSY"], "one at a time");
    cluster.order();
    cluster.ask(2);
    cluster.rotate(3, false);
    cluster.ask_as(1, OTHER);
    cluster.order();
    cluster.find_good(1);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        [
            "check 1 with a key",
            "apply 1",
            "CS_OK",
            "check 2",
            "token 2000"
        ]
    );
    // The request of the other client was sent when the first one of its node was answered.
    cluster.order();
    cluster.find_good(2);
    cluster.order();
    assert_eq!(cluster.take(1), ["apply 2", "check 3", "token 2000"]);
    cluster.find_good(3);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["apply 3", "CS_OK", "check 4 with a key", "token 2000"]
    );
    cluster.take(3);
    cluster.find_good(4);
    cluster.order();
    assert_eq!(cluster.take(3), ["apply 4", "CS_OK", "token 2000"]);
    assert!(
        cluster
            .nodes
            .values()
            .all(|(changes, out)| changes.poll_timeout().is_none() && out.messages().is_empty())
    );
}

#[test]
fn a_key_is_not_replaced_while_a_listed_node_is_absent_unless_that_is_allowed() {
    for (force, expected) in [
        (false, ["forget 1", "CS_ERR_INVALID_PARAM"].as_slice()),
        (
            true,
            &["check 1 with a key", "apply 1", "CS_OK", "token 2000"],
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.form(&[1, 2], 2);
        cluster.rotate(1, force);
        cluster.order_at(&[1, 2], Effectiveness::Certain);
        for number in [1, 2] {
            cluster.find(number, 1, good(number));
        }
        cluster.order_at(&[1, 2], Effectiveness::Certain);
        assert_eq!(cluster.take(1), expected);
    }
}

#[test]
fn a_key_that_a_loss_interrupts_is_not_replaced_without_the_lost_node() {
    let mut cluster = Cluster::new();
    cluster.rotate(1, false);
    cluster.order();
    cluster.find_good(1);
    cluster.form(&[1, 2], 2);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    for number in [1, 2] {
        cluster.find(number, 2, good(number));
    }
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    let told = [
        "check 1 with a key",
        "forget 1",
        "forget 2",
        "CS_ERR_INVALID_PARAM",
    ];
    assert_eq!(cluster.take(1), told);
}

#[test]
fn a_key_is_not_replaced_while_a_member_is_missing_from_its_own_file() {
    let mut cluster = Cluster::new();
    cluster.rotate(1, false);
    cluster.order();
    cluster.find(3, 1, Checked::Unlisted);
    cluster.find_good(1);
    cluster.order();
    assert_eq!(cluster.take(2), ["check 1 with a key", "forget 1"]);
}

#[test]
fn a_cluster_without_a_key_gets_none() {
    let mut cluster = Cluster::new();
    cluster.with(1, |changes, out| {
        changes.propose_key(at(0), COMMAND, None, out);
    });
    assert!(matches!(&cluster.take(1)[..], [said] if said.starts_with("the cluster has no key")));
}

#[test]
fn a_new_file_reaches_all_nodes_in_a_round_of_its_own() {
    let mut cluster = Cluster::new();
    cluster.replace(1);
    cluster.replace(1);
    assert_eq!(cluster.take(1), ["CS_ERR_BUSY"], "one at a time");
    cluster.order();
    cluster.ask(2);
    cluster.order();
    cluster.find_good(1);
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a file", "apply 1", "check 2", "token 2000"]
    );
    cluster.find_good(2);
    cluster.order();
    for number in [1, 3] {
        assert_eq!(
            cluster.take(number).last().map(String::as_str),
            Some("token 2000")
        );
    }
}

#[test]
fn a_new_file_comes_with_the_settings_that_it_is_to_change() {
    let mut cluster = Cluster::new();
    cluster.replace(1);
    cluster.order();
    let base = settings(1, 3, 1_000).common_digest();
    for (_, out) in cluster.nodes.values() {
        let effect = out.effects().pop_back();
        assert!(
            matches!(&effect, Some(Effect::File(FileRequest::Check(_, CheckSubject::File(file, _)))) if file.base == base),
            "{effect:?}"
        );
    }
}

/// A new file lacks node 3, which has not left yet.
fn removing_node_3() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.replace(1);
    cluster.order();
    for (number, checked) in [(1, short(1)), (2, short(2)), (3, Checked::Unlisted)] {
        cluster.find(number, 1, checked);
    }
    cluster.order();
    assert_eq!(cluster.take(1), ["check 1 with a file", "keep 1"]);
    assert_eq!(cluster.take(2), ["check 1 with a file", "keep 1"]);
    assert_eq!(cluster.take(3), ["check 1 with a file", "forget 1"]);
    cluster
}

#[test]
fn a_member_that_a_new_file_lacks_leaves_and_then_the_file_applies() {
    removing_node_3().apply_without_node_3();
}

#[test]
fn a_change_that_is_refused_while_a_member_leaves_does_not_keep_that_member_in_the_list() {
    let refuse = |cluster: &mut Cluster, check| {
        for number in [1, 2] {
            cluster.find(number, check, bad("an older text"));
        }
    };
    let mut cluster = removing_node_3();
    cluster.replace(1);
    cluster.order();
    refuse(&mut cluster, 2);
    cluster.find(3, 2, good(3));
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 2 with a file", "forget 2", "CS_ERR_INVALID_PARAM"]
    );
    cluster.form(&[1, 2], 2);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    assert_eq!(cluster.take(1), ["check 3"]);

    // The same if the member leaves before the change is refused.
    let mut cluster = removing_node_3();
    cluster.replace(1);
    cluster.order();
    cluster.form(&[1, 2], 2);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    refuse(&mut cluster, 3);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    cluster.order_at(&[1, 2], Effectiveness::Certain);
    let told = [
        "check 2 with a file",
        "forget 2",
        "check 3 with a file",
        "forget 3",
        "CS_ERR_INVALID_PARAM",
        "check 4",
    ];
    assert_eq!(cluster.take(1), told);
}

#[test]
fn a_node_whose_clients_want_to_be_asked_is_not_removed() {
    let mut cluster = Cluster::new();
    cluster.tracked = Some(3);
    cluster.replace(1);
    cluster.order();
    for (number, checked) in [(1, short(1)), (2, short(2)), (3, Checked::Unlisted)] {
        cluster.find(number, 1, checked);
    }
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a file", "forget 1", "CS_ERR_INVALID_PARAM"]
    );
    assert_eq!(cluster.take(3), ["check 1 with a file", "forget 1"]);
}

#[test]
fn a_new_file_does_not_remove_most_of_the_members() {
    let mut cluster = Cluster::new();
    let alone = Checked::Good(Box::new(settings(1, 1, 1_000)));
    cluster.replace(1);
    cluster.order();
    for (number, checked) in [(1, alone), (2, Checked::Unlisted), (3, Checked::Unlisted)] {
        cluster.find(number, 1, checked);
    }
    cluster.order();
    assert_eq!(
        cluster.take(1),
        ["check 1 with a file", "forget 1", "CS_ERR_INVALID_PARAM"]
    );
    assert_eq!(cluster.take(2), ["check 1 with a file", "forget 1"]);
}

#[test]
fn a_file_that_fits_into_no_message_is_refused() {
    let replace = |bytes| {
        let mut out = Outbox::default();
        Changes::new(&settings(1, 3, 1_000)).propose_file(
            at(0),
            COMMAND,
            "#".repeat(bytes),
            false,
            &mut out,
        );
        out
    };
    assert!(replace(TEXT_BYTES_MAX).messages()[0].len() <= crate::MESSAGE_BYTES_MAX);
    let out = replace(TEXT_BYTES_MAX + 1);
    assert_eq!(
        (outcomes(&out), out.messages().len()),
        (vec![Err(ErrorKind::BadRequest)], 0)
    );
}
