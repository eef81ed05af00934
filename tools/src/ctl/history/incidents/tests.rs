//! EventLogs of faults, as daemons write them, and what is made of them.

use super::*;

/// Rows of one node, as `time kind nodes cause`.
fn row(on: u32, time: i64, kind: &str, nodes: &[u32], cause: &str) -> Row {
    let (nodes, kind) = (nodes.to_vec(), kind.to_owned());
    let cause = (!cause.is_empty()).then(|| cause.to_owned());
    let warning =
        !["peer_up", "peer_down", "quorum_missing", "quorum_gained", "stopped"].contains(&kind.as_str());
    Row { time, on, kind, nodes, cause, warning, text: "what: why".to_owned(), ..Row::default() }
}

fn ring(on: u32, time: i64, members: &[u32], lost: &[u32], cause: &str) -> Row {
    Row { members: members.to_vec(), ..row(on, time, "ring", lost, cause) }
}

/// The incidents as nodes and cause, newest first.
fn told(mut rows: Vec<Row>) -> Vec<(Vec<u32>, String)> {
    rows.sort_by_key(|row| row.time);
    let incidents = incidents(&rows, &Names::default());
    incidents.into_iter().map(|incident| (incident.nodes, incident.cause)).collect()
}

/// Node 3 is lost by nodes 1 and 2 at 10 s, for this reason as they see it.
fn lost_by_two(seen: &str) -> Vec<Row> {
    vec![
        row(1, 10_000, "peer_down", &[3], seen),
        row(2, 10_010, "peer_down", &[3], seen),
        ring(1, 10_300, &[1, 2], &[3], "unreachable"),
        ring(2, 10_310, &[1, 2], &[3], "unreachable"),
    ]
}

/// Node 3 is back at this time.
fn back(time: i64) -> Vec<Row> {
    (1..=3).map(|node| ring(node, time, &[1, 2, 3], &[], "merge")).collect()
}

fn one(node: u32, cause: &str) -> Vec<(Vec<u32>, String)> {
    vec![(vec![node], cause.to_owned())]
}

#[test]
fn a_node_of_which_nothing_is_known_is_silent() {
    assert_eq!(told(lost_by_two("silent")), one(3, "silent"));
    assert_eq!(told(lost_by_two("unreachable")), one(3, "unreachable"));
}

#[test]
fn a_node_that_restarts_before_it_is_missed_says_why() {
    let mut rows = lost_by_two("restarted");
    rows.push(row(3, 9_900, "started", &[], "crash"));
    rows.extend(back(10_500));
    assert_eq!(told(rows), one(3, "crash"));
}

#[test]
fn a_node_that_ran_meanwhile_was_cut_off_and_the_others_are_not_accused() {
    let mut rows = lost_by_two("silent");
    rows.extend([
        row(3, 10_050, "peer_down", &[1], "silent"),
        row(3, 10_050, "peer_down", &[2], "silent"),
        ring(3, 11_500, &[3], &[1, 2], "token_lost"),
        row(3, 11_510, "quorum_lost", &[], "votes_missing"),
        row(3, 40_100, "quorum_gained", &[], "majority"),
    ]);
    rows.extend(back(40_000));
    assert_eq!(told(rows.clone()), one(3, "cut_off"));
    rows.sort_by_key(|row| row.time);
    let incidents = incidents(&rows, &Names::default());
    assert_eq!(
        incidents[0].text,
        "Node 3 was cut off: it was running, but no packets passed between it and nodes 1 and 2."
    );
    assert_eq!(
        incidents[0].effects,
        ["Node 3 was out of the ring for 29 s.", "Node 3 had no quorum for 28 s: why."]
    );
}

#[test]
fn a_node_that_stood_still_for_a_minute_is_the_cause_although_it_has_lost_the_others_later() {
    let mut rows = lost_by_two("silent");
    rows.extend([
        Row { lasted_ms: Some(60_000), ..row(3, 69_000, "paused", &[], "paused") },
        row(3, 69_001, "peer_down", &[1], "silent"),
        ring(3, 69_500, &[3], &[1, 2], "paused"),
    ]);
    rows.extend(back(71_000));
    assert_eq!(told(rows), one(3, "paused"));
}

#[test]
fn a_crash_shows_when_the_node_is_back() {
    for cause in ["crash", "machine_restart"] {
        let mut rows = lost_by_two("unreachable");
        rows.push(row(3, 300_000, "started", &[], cause));
        rows.extend(back(301_000));
        assert_eq!(told(rows), one(3, cause));
    }
}

#[test]
fn a_node_that_is_stopped_is_no_riddle() {
    let mut rows = vec![row(3, 9_990, "stopped", &[], "asked")];
    rows.extend([ring(1, 10_000, &[1, 2], &[3], "left"), ring(2, 10_000, &[1, 2], &[3], "left")]);
    assert_eq!(told(rows), one(3, "stopped"));
}

#[test]
fn of_two_nodes_the_one_that_stood_still_is_named_and_otherwise_both() {
    let lost = || vec![ring(1, 10_000, &[1], &[2], "token_lost"), ring(2, 10_100, &[2], &[1], "token_lost")];
    assert_eq!(told(lost()), [(vec![1, 2], "split".to_owned())]);
    for node in [1, 2] {
        let mut rows = lost();
        rows.push(Row { lasted_ms: Some(4_000), ..row(node, 10_050, "paused", &[], "paused") });
        assert_eq!(told(rows), one(node, "paused"));
    }
}

#[test]
fn faults_without_a_loss_are_named_once() {
    let rejected = |on, time| row(on, time, "rejected", &[3], "other_key");
    assert_eq!(told(vec![rejected(1, 1_000), rejected(2, 1_200), rejected(1, 601_000)]), one(3, "other_key"));
    assert_eq!(told(vec![row(3, 1_000, "disk_failed", &[], "disk")]), one(3, "disk"));
    let losses = |on, about| row(on, 1_000, "losses", &[about], "losses");
    assert_eq!(told(vec![losses(1, 3), losses(3, 1), losses(2, 3), losses(3, 2)]), one(3, "losses"));
}

#[test]
fn a_stall_and_a_remedy_are_named() {
    let stall = || (1..=3).map(|on| row(on, 9_900, "stalled", &[1, 3], "stalled"));
    let mut rows: Vec<_> = stall().collect();
    rows.extend([ring(1, 10_000, &[1, 2], &[3], "stalled"), ring(2, 10_000, &[1, 2], &[3], "join")]);
    assert_eq!(told(rows), one(3, "stalled"));
    assert_eq!(told(stall().chain(lost_by_two("silent")).collect()), one(3, "silent"));
    let remedy = |on| row(on, 1_000, "selective_loss", &[1, 3], "offload");
    assert_eq!(told(vec![remedy(1), remedy(3)]), [(vec![1, 3], "offload".to_owned())]);
}

#[test]
fn the_wait_of_a_damped_node_is_told_once_with_its_loss() {
    let mut rows = lost_by_two("silent");
    let damped =
        |on, nodes: &[u32]| Row { lasted_ms: Some(30_000), ..row(on, 12_000, "damped", nodes, "flapping") };
    rows.extend([damped(1, &[3]), damped(2, &[3]), damped(3, &[])]);
    let incidents = incidents(&rows, &Names::default());
    let effects: Vec<_> = incidents.iter().flat_map(|incident| &incident.effects).collect();
    let wait = "Node 3 was lost repeatedly or in a stall, so flap damping set a wait of 30 s on its return.";
    assert_eq!(effects, ["Node 3 has not rejoined yet.", wait]);
}

#[test]
fn a_pause_that_was_announced_is_no_fault() {
    let paused = |time| Row { lasted_ms: Some(20_000), ..row(3, time, "paused", &[], "paused") };
    let announced = row(3, 1_000, "pause_expected", &[3], "announced");
    let mut rows = vec![announced, paused(25_000), row(3, 25_100, "pause_over", &[3], "returned")];
    assert!(told(rows.clone()).is_empty());
    rows.push(paused(90_000));
    assert_eq!(told(rows), one(3, "paused"));
}

#[test]
fn a_pause_beyond_the_announced_time_is_the_cause() {
    let mut rows = lost_by_two("silent");
    rows.extend([1, 2].map(|on| row(on, 9_000, "pause_over", &[3], "time_over")));
    rows.extend([
        row(3, 5_000, "pause_expected", &[3], "announced"),
        Row { lasted_ms: Some(14_000), ..row(3, 20_000, "paused", &[], "paused") },
        row(3, 20_001, "pause_over", &[3], "ring_ended"),
    ]);
    rows.extend(back(21_000));
    assert_eq!(told(rows.clone()), one(3, "paused"));
    assert_eq!(sentence(rows), "Node 3 was paused for 14 s, longer than announced.");
}

/// Node 3 is alone from 11.5 s on, and has lost the others for this reason.
fn alone(seen: &str) -> Vec<Row> {
    vec![
        row(3, 11_000, "peer_down", &[1], seen),
        row(3, 11_000, "peer_down", &[2], seen),
        ring(3, 11_500, &[3], &[1, 2], "token_lost"),
    ]
}

/// The first sentence about these rows.
fn sentence(mut rows: Vec<Row>) -> String {
    rows.sort_by_key(|row| row.time);
    incidents(&rows, &Names::default()).first().map(|incident| incident.text.clone()).unwrap_or_default()
}

#[test]
fn a_network_that_fails_in_one_direction_is_named_with_the_direction() {
    let sides = |others, own| [lost_by_two(others), alone(own), back(30_000)].concat();
    assert_eq!(
        sentence(sides("silent", "one_way")),
        "Packets passed from nodes 1 and 2 to node 3, but not back."
    );
    assert_eq!(
        sentence(sides("one_way", "silent")),
        "Packets passed from node 3 to nodes 1 and 2, but not back."
    );
    let mut taken = sides("unreachable", "silent");
    taken.push(row(1, 11_300, "address_taken", &[3], "address_taken"));
    assert_eq!(told(taken), one(3, "address_taken"));
}

#[test]
fn a_node_that_is_cut_off_does_not_accuse_the_others() {
    assert_eq!(told(alone("silent")), one(3, "isolated"));
    let only_one =
        vec![row(3, 11_000, "peer_down", &[1], "silent"), ring(3, 11_500, &[2, 3], &[1], "token_lost")];
    assert_eq!(told(only_one), one(1, "silent"));
}

#[test]
fn a_network_that_falls_into_many_parts_is_one_incident() {
    let part = |on: u32, others: &[u32]| ring(on, 10_000 + i64::from(on), &[on], others, "token_lost");
    let rows = vec![part(1, &[2, 3]), part(2, &[1, 3]), part(3, &[1, 2])];
    assert_eq!(told(rows.clone()), [(vec![1, 2, 3], "split".to_owned())]);
    assert_eq!(
        sentence(rows),
        "No packets passed between node 1 and node 2 and node 3: the network was partitioned."
    );
}

#[test]
fn what_has_happened_before_a_node_came_back_does_not_explain_its_next_loss() {
    let mut rows = lost_by_two("unreachable");
    rows.extend([row(3, 11_000, "started", &[], "crash"), row(2, 12_000, "losses", &[3], "losses")]);
    rows.extend(back(12_500));
    rows.extend([ring(1, 17_000, &[1, 2], &[3], "token_lost"), ring(2, 17_000, &[1, 2], &[3], "token_lost")]);
    assert_eq!(told(rows)[0], (vec![3], "silent".to_owned()));
}

#[test]
fn faults_that_follow_each_other_within_seconds_are_told_apart() {
    let cut = |time: i64, node: u32, others: [u32; 2]| {
        let seen = others.map(|other| row(other, time, "peer_down", &[node], "silent"));
        let rings = others.map(|other| ring(other, time + 10, &others, &[node], "token_lost"));
        let own = row(node, time + 20, "peer_down", &[others[0]], "silent");
        let alone = ring(node, time + 30, &[node], &others, "token_lost");
        let whole = (1..=3).map(|on| ring(on, time + 400, &[1, 2, 3], &[], "merge"));
        [seen.to_vec(), rings.to_vec(), vec![own, alone], whole.collect()].concat()
    };
    let rows = [cut(10_000, 3, [1, 2]), cut(12_000, 2, [1, 3]), cut(14_000, 3, [1, 2])].concat();
    let told = |rows| told(rows).into_iter().map(|(nodes, cause)| (nodes[0], cause)).collect::<Vec<_>>();
    let cut_off = |node| (node, "cut_off".to_owned());
    assert_eq!(told(rows.clone()), [cut_off(3), cut_off(2), cut_off(3)]);
    // Without its event log, a node is not accused of what it has seen, and accuses no other.
    let without_2 = told(rows.into_iter().filter(|row| row.on != 2).collect());
    assert_eq!(without_2.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [3, 2, 3]);
}

#[test]
fn a_node_that_loses_packets_does_not_explain_the_loss_of_its_neighbour() {
    let mut rows = vec![row(4, 9_000, "losses", &[3], "losses"), row(3, 9_000, "losses", &[4], "losses")];
    rows.extend([1, 2, 4].map(|on| ring(on, 10_300, &[1, 2, 4], &[3], "token_lost")));
    assert_eq!(told(rows), one(3, "silent"));
}

#[test]
fn a_link_is_named_with_the_node_at_its_bad_end() {
    let on_link =
        |on, about| Row { link: Some(1), ..row(on, 1_000 + i64::from(on), "link_down", &[about], "") };
    let failed = "failed; traffic moved to another link.";
    let cases = [
        (vec![on_link(1, 3), on_link(2, 3), on_link(3, 1)], "Link 1 of node 3"),
        (vec![on_link(1, 3)], "Link 1 between nodes 1 and 3"),
        (vec![on_link(1, 3), on_link(2, 3), on_link(2, 1)], "Link 1 between all nodes"),
    ];
    for (rows, place) in cases {
        assert_eq!(sentence(rows), format!("{place} {failed}"));
    }
    let slow = |on, about| row(on, 1_000, "slow_token", &[about], "slow_token");
    assert_eq!(told(vec![slow(1, 3), slow(2, 3), slow(3, 1)]), one(3, "slow_token"));
    let narrow = |on, about| Row { link: Some(0), ..row(on, 1_000, "path_mtu", &[about], "path_mtu") };
    assert_eq!(told(vec![narrow(1, 2), narrow(3, 2)]), one(2, "path_mtu"));
}

#[test]
fn a_fault_inside_a_node_is_named_with_the_node() {
    for (kind, cause) in [
        ("clock_set", "clock"),
        ("client_cut_off", "program"),
        ("copied", "copied"),
        ("device_lost", "no_vote"),
        ("disk_failed", "disk"),
        ("no_socket", "port_taken"),
        ("slow", "slow_machine"),
        ("started", "crash"),
        ("stopped", "port_taken"),
    ] {
        let fault = Row { warning: true, ..row(2, 1_000, kind, &[], cause) };
        assert_eq!(told(vec![fault.clone()]), one(2, cause));
        assert_eq!(sentence(vec![fault]), "Node 2: what: why.");
    }
}

#[test]
fn a_second_machine_with_the_number_of_a_node_is_one_incident() {
    let rows = vec![
        row(1, 1_000, "rejected", &[3], "other_address"),
        row(2, 1_300, "duplicate_node", &[3], "duplicate_node"),
        row(1, 1_400, "duplicate_node", &[3], "duplicate_node"),
    ];
    assert_eq!(told(rows), one(3, "duplicate_node"));
}

#[test]
fn the_latest_incident_comes_first() {
    let mut rows = lost_by_two("silent");
    rows.extend(back(20_000));
    rows.push(row(2, 900_000, "disk_failed", &[], "disk"));
    assert_eq!(told(rows), [(vec![2], "disk".to_owned()), (vec![3], "silent".to_owned())]);
}

#[test]
fn what_follows_a_loss_of_quorum_has_not_caused_it() {
    let mut rows = lost_by_two("silent");
    rows.push(row(1, 10_320, "quorum_lost", &[], "votes_missing"));
    // Programs without quorum stop their work, and one of them does not read any more.
    rows.push(row(1, 12_000, "client_cut_off", &[], "program"));
    rows.sort_by_key(|row| row.time);
    let incidents = incidents(&rows, &Names::default());
    let effects = |place: usize| (incidents[place].cause.as_str(), incidents[place].effects.join(" "));
    assert_eq!(effects(0), ("program", String::new()));
    let expected = "Node 3 has not rejoined yet. Node 1 has had no quorum since then: why.";
    assert_eq!(effects(1), ("silent", expected.to_owned()));
}
